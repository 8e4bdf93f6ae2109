package server

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"time"

	"qdrouter/address"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
	"qdrouter/web"
)

// The operator's queues and topics all have their own metrics. Those that clients create have them within these limits.
const (
	maxQueuesWithMetrics = 2000 // of one broker; the same again for topics
	maxNameInMetrics     = 1024 // bytes
)

// temporaryName matches the generated names of temporary queues and topics, from a router or from a listener of role broker. Such a
// name lets a client send to the node, and /metrics needs no login, so these nodes appear only in totals. A subscription's name starts
// with that of its topic.
var temporaryName = regexp.MustCompile(regexp.QuoteMeta(address.Temporary) + `|dynamic/[0-9a-f]{10,}-[0-9]`)

// isTemporary reports whether a node has a generated name. The name of one that an operator has declared may only look like that.
func isTemporary(q *broker.QueueInfo) bool {
	return temporaryName.MatchString(q.Definition.Name) && (!q.Declared() || q.Definition.Lifetime != queue.Manual)
}

// A nodeMetric is a metric of each queue or each topic.
type nodeMetric[T any] struct {
	name, help string
	counter    bool
	value      func(*T) float64 // negative = the node has no such series
}

var queueMetrics = []nodeMetric[broker.QueueInfo]{
	{"qdr_queue_messages", "messages in the queue, including unsettled and scheduled ones", false, func(q *broker.QueueInfo) float64 { return float64(q.Count) }},
	{"qdr_queue_bytes", "size of the messages in the queue", false, func(q *broker.QueueInfo) float64 { return float64(q.Size) }},
	{"qdr_queue_octets", "the former name of qdr_queue_bytes", false, func(q *broker.QueueInfo) float64 { return float64(q.Size) }},
	{"qdr_queue_limit_messages", "the queue's maxCount; absent if it has none", false, func(q *broker.QueueInfo) float64 { return float64(cmp.Or(q.Definition.MaxCount, -1)) }},
	{"qdr_queue_limit_bytes", "the queue's maxSize; absent if it has none", false, func(q *broker.QueueInfo) float64 { return float64(cmp.Or(q.Definition.MaxSize, -1)) }},
	{"qdr_queue_consumers", "client links that receive from the queue, at any router", false, func(q *broker.QueueInfo) float64 { return float64(q.Consumers) }},
	{"qdr_queue_unsettled_messages", "messages delivered to consumers and not yet settled", false, func(q *broker.QueueInfo) float64 { return float64(q.Acquired) }},
	{"qdr_queue_scheduled_messages", "messages that wait for their delivery time or redelivery delay", false, func(q *broker.QueueInfo) float64 { return float64(q.Scheduled) }},
	{"qdr_queue_oldest_message_age_seconds", "time since the oldest message was enqueued, even if it is unsettled or scheduled; 0 if the queue is empty", false, func(q *broker.QueueInfo) float64 {
		if q.Oldest == 0 {
			return 0
		}
		return max(0, float64(time.Now().UnixMilli()-q.Oldest)/1000)
	}},
	{"qdr_queue_groups", "message groups that are assigned to a consumer", false, func(q *broker.QueueInfo) float64 { return float64(q.Groups) }},
	{"qdr_queue_flow_stopped", "1 while flow control pauses the queue's senders", false, func(q *broker.QueueInfo) float64 { return oneIf(q.FlowStopped) }},
	{"qdr_queue_flow_stops_total", "times that flow control paused the queue's senders", true, func(q *broker.QueueInfo) float64 { return float64(q.FlowStoppedCount) }},
	{"qdr_queue_enqueued_total", "messages enqueued", true, func(q *broker.QueueInfo) float64 { return float64(q.Enqueued) }},
	{"qdr_queue_dead_lettered_total", "messages that were rejected or reached maxDeliveryAttempts", true, func(q *broker.QueueInfo) float64 { return float64(q.DeadLettered()) }},
	{"qdr_queue_expired_total", "messages whose TTL expired", true, func(q *broker.QueueInfo) float64 { return float64(q.Expired()) }},
	{"qdr_queue_replaced_total", "messages that a newer one with the same lastValueKey value has replaced", true, func(q *broker.QueueInfo) float64 { return float64(q.Replaced) }},
	{"qdr_queue_refused_total", "messages refused because the queue was full", true, func(q *broker.QueueInfo) float64 { return float64(q.Refused) }},
	{"qdr_queue_undeliverable_total", "messages lost because their dead-letter or expiry queue could not take them", true, func(q *broker.QueueInfo) float64 { return float64(q.Undeliverable) }},
	{"qdr_queue_dead_letters_waiting", "messages that wait because their dead-letter or expiry queue is full or missing", false, func(q *broker.QueueInfo) float64 { return float64(q.DeadLettersWaiting) }},
	{"qdr_queue_dequeued_total", "messages dequeued, for any reason", true, func(q *broker.QueueInfo) float64 {
		n := q.Replaced
		for _, of := range q.Dequeued {
			n += of
		}
		return float64(n)
	}},
}

var topicMetrics = []nodeMetric[broker.TopicInfo]{
	{"qdr_topic_subscriptions", "durable and non-durable subscriptions to the topic", false, func(t *broker.TopicInfo) float64 { return float64(t.Subscriptions) }},
	{"qdr_topic_messages", "messages in all subscriptions to the topic", false, func(t *broker.TopicInfo) float64 { return float64(t.Count) }},
	{"qdr_topic_retained", "values that the topic retains for new subscriptions", false, func(t *broker.TopicInfo) float64 { return float64(t.Retained) }},
	{"qdr_topic_flow_stopped", "1 while a subscription pauses the topic's publishers", false, func(t *broker.TopicInfo) float64 { return oneIf(t.FlowStopped) }},
	{"qdr_topic_published_total", "messages published to the topic", true, func(t *broker.TopicInfo) float64 { return float64(t.Published) }},
}

// appendQueueSamples appends the metrics of the named broker's queues and topics.
func appendQueueSamples(samples []web.Sample, name string, queues []broker.QueueInfo, topics []broker.TopicInfo) []web.Sample {
	var temporary, transient, lasting []*broker.QueueInfo
	for i := range queues {
		switch q := &queues[i]; {
		case q.Definition.Topic.Enabled, q.Definition.Subscription.Retained:
		case isTemporary(q):
			temporary, transient = append(temporary, q), append(transient, q)
		case q.Definition.Subscription.Topic != "" && !q.Definition.Subscription.Durable:
			transient = append(transient, q)
		default:
			lasting = append(lasting, q)
		}
	}
	shown, omitted := chooseForMetrics(lasting)
	samples = slices.Grow(samples, len(shown)*(len(queueMetrics)+1))
	for _, q := range shown {
		d := &q.Definition
		labels := [][2]string{{"broker", name}, {"queue", d.Name}, {"topic", d.Subscription.Topic}, {"durable", strconv.FormatBool(d.Durable)}, {"ring", strconv.FormatBool(d.Ring)}}
		samples = append(samples, web.Sample{Name: "qdr_queue_info", Help: "always 1; the label topic is empty unless the queue is a durable subscription, and ring is true for limitPolicy ring", Labels: labels, Value: 1})
		samples = appendNodeSamples(samples, queueMetrics, labels[:2], q)
	}

	var lastingTopics []*broker.QueueInfo
	topicOf := map[*broker.QueueInfo]*broker.TopicInfo{}
	for i := range topics {
		if t := &topics[i]; !isTemporary(&t.QueueInfo) {
			lastingTopics, topicOf[&t.QueueInfo] = append(lastingTopics, &t.QueueInfo), t
		}
	}
	shown, omittedTopics := chooseForMetrics(lastingTopics)
	for _, t := range shown {
		samples = appendNodeSamples(samples, topicMetrics, [][2]string{{"broker", name}, {"topic", t.Definition.Name}}, topicOf[t])
	}

	total := func(metric, help string, value int64) web.Sample {
		return web.Sample{Name: metric, Help: help, Labels: [][2]string{{"broker", name}}, Value: float64(value)}
	}
	return append(samples,
		total("qdr_broker_temporary_queues", "temporary queues and subscriptions to temporary topics", int64(len(temporary))),
		total("qdr_broker_temporary_messages", "messages in temporary queues and in subscriptions to temporary topics", messagesIn(temporary)),
		total("qdr_broker_transient_queues", "temporary queues and non-durable subscriptions, which have no series of their own", int64(len(transient))),
		total("qdr_broker_transient_messages", "messages in temporary queues and non-durable subscriptions", messagesIn(transient)),
		total("qdr_broker_omitted_queues", "queues and durable subscriptions of clients that have no series of their own because of a limit", int64(len(omitted))),
		total("qdr_broker_omitted_messages", "messages in the omitted queues", messagesIn(omitted)),
		total("qdr_broker_omitted_topics", "topics of clients that have no series of their own because of a limit", int64(len(omittedTopics))))
}

func appendNodeSamples[T any](samples []web.Sample, metrics []nodeMetric[T], labels [][2]string, node *T) []web.Sample {
	for _, m := range metrics {
		if value := m.value(node); value >= 0 {
			samples = append(samples, web.Sample{Name: m.name, Help: m.help, Counter: m.counter, Labels: labels, Value: value})
		}
	}
	return samples
}

func messagesIn(queues []*broker.QueueInfo) (n int64) {
	for _, q := range queues {
		n += q.Count
	}
	return n
}

// chooseForMetrics divides queues or topics into those that get their own metrics and the rest. Beyond the limit, tenants and other users
// take turns, so that none crowds out another. Each one's paused queues come first, and then its deepest.
func chooseForMetrics(all []*broker.QueueInfo) (shown, omitted []*broker.QueueInfo) {
	var ofClients []*broker.QueueInfo
	for _, q := range all {
		switch {
		case q.Declared():
			shown = append(shown, q)
		case len(q.Definition.Name) > maxNameInMetrics:
			omitted = append(omitted, q)
		default:
			ofClients = append(ofClients, q)
		}
	}
	if len(ofClients) > maxQueuesWithMetrics {
		slices.SortStableFunc(ofClients, func(a, b *broker.QueueInfo) int {
			return cmp.Or(cmp.Compare(oneIf(b.FlowStopped), oneIf(a.FlowStopped)), cmp.Compare(b.Count, a.Count))
		})
		turn, turns := make(map[*broker.QueueInfo]int, len(ofClients)), map[string]int{}
		for _, q := range ofClients {
			owner := cmp.Or(queuelink.TenantOf(q.ChargedTo), q.ChargedTo)
			turn[q] = turns[owner]
			turns[owner]++
		}
		slices.SortStableFunc(ofClients, func(a, b *broker.QueueInfo) int { return cmp.Compare(turn[a], turn[b]) })
		ofClients, omitted = ofClients[:maxQueuesWithMetrics], append(omitted, ofClients[maxQueuesWithMetrics:]...)
	}
	return append(shown, ofClients...), omitted
}
