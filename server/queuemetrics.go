package server

import (
	"maps"
	"regexp"
	"slices"

	"qdrouter/address"
	"qdrouter/broker"
	"qdrouter/broker/cluster"
	"qdrouter/broker/store"
	"qdrouter/web"
)

// maxQueuesWithMetrics is how many queues get their own metrics. The first ones by broker name and queue name are chosen.
const maxQueuesWithMetrics = 200

// temporaryName matches the generated names of temporary queues and topics, from a router or from a listener of role broker. Such a
// name lets a client send to the node, and /metrics needs no login, so these nodes appear only in totals.
var temporaryName = regexp.MustCompile(regexp.QuoteMeta(address.Temporary) + `|dynamic/[0-9a-f]{10,}-[0-9]`)

// queueMetrics are the metrics of each queue.
var queueMetrics = []struct {
	name, help string
	counter    bool
	value      func(q *broker.QueueInfo) float64
}{
	{"qdr_queue_messages", "messages in the queue", false, func(q *broker.QueueInfo) float64 { return float64(q.Count) }},
	{"qdr_queue_octets", "bytes of the messages in the queue", false, func(q *broker.QueueInfo) float64 { return float64(q.Size) }},
	{"qdr_queue_scheduled_messages", "messages that wait for their delivery time or redelivery delay", false, func(q *broker.QueueInfo) float64 { return float64(q.Scheduled) }},
	{"qdr_queue_groups", "message groups that are assigned to a consumer", false, func(q *broker.QueueInfo) float64 { return float64(q.Groups) }},
	{"qdr_queue_flow_stopped", "1 while flow control pauses the queue's senders", false, func(q *broker.QueueInfo) float64 {
		if q.FlowStopped {
			return 1
		}
		return 0
	}},
	{"qdr_queue_flow_stops_total", "times that flow control paused the queue's senders", true, func(q *broker.QueueInfo) float64 { return float64(q.FlowStoppedCount) }},
	{"qdr_queue_enqueued_total", "messages enqueued", true, func(q *broker.QueueInfo) float64 { return float64(q.Enqueued) }},
	{"qdr_queue_dead_lettered_total", "messages that were rejected or reached maxDeliveryAttempts", true, func(q *broker.QueueInfo) float64 { return float64(q.DeadLettered()) }},
	{"qdr_queue_expired_total", "messages whose TTL expired", true, func(q *broker.QueueInfo) float64 { return float64(q.Expired()) }},
	{"qdr_queue_dequeued_total", "messages dequeued, for any reason", true, func(q *broker.QueueInfo) float64 {
		n := uint64(0)
		for _, of := range q.Dequeued {
			n += of
		}
		return float64(n)
	}},
}

// usageSamples returns the metrics of the named broker's memory use, on-demand queues and limits.
func usageSamples(name string, u broker.Usage) []web.Sample {
	labels := [][2]string{{"broker", name}}
	return []web.Sample{
		{Name: "qdr_broker_memory_used_bytes", Help: "memory that counts against the broker's maxMemory", Labels: labels, Value: float64(u.Memory)},
		{Name: "qdr_broker_memory_limit_bytes", Help: "the broker's maxMemory in force", Labels: labels, Value: float64(u.MemoryLimit)},
		{Name: "qdr_broker_on_demand_queues", Help: "dynamic and template queues", Labels: labels, Value: float64(u.Queues)},
		{Name: "qdr_broker_limit_refusals_total", Help: "requests refused at a limit on memory or on the number of queues", Counter: true, Labels: labels, Value: float64(u.Refusals)},
	}
}

// brokerSamples returns the metrics of the embedded brokers and their queues.
func (s *Server) brokerSamples() (samples []web.Sample) {
	brokers := map[string]*broker.Broker{}
	clusters := map[string]*cluster.Member{}
	s.mu.Lock()
	for name, m := range s.brokers {
		brokers[name] = m.Broker // read under the lock: a change of leader replaces it
		clusters[name] = m.cluster
		samples = append(samples, clusterSamples(m.cluster)...)
	}
	s.mu.Unlock()
	type measured struct {
		labels [][2]string
		broker.QueueInfo
	}
	var queues []measured
	names := slices.Sorted(maps.Keys(brokers))
	for _, name := range names {
		var stats store.Stats
		if c := clusters[name]; c != nil {
			stats = c.StoreStats() // a follower's broker has no store
		} else {
			stats = brokers[name].Info().Store
		}
		samples = append(samples, storeSamples(name, stats)...)
		failed := 0.0
		if stats.Failed != nil {
			failed = 1
		}
		samples = append(samples, web.Sample{Name: "qdr_broker_failed", Help: "1 when the disk of the broker has failed",
			Labels: [][2]string{{"broker", name}}, Value: failed})
		samples = append(samples, usageSamples(name, brokers[name].Usage())...)
		samples = append(samples, bridgeSamples(name, brokers[name])...)
		var temporary, messages float64
		for _, q := range brokers[name].Queues() {
			switch d := &q.Definition; {
			case d.Topic.Enabled:
			case temporaryName.MatchString(d.Name): // a subscription's name starts with that of its topic
				temporary, messages = temporary+1, messages+float64(q.Count)
			case len(queues) < maxQueuesWithMetrics:
				queues = append(queues, measured{[][2]string{{"broker", name}, {"queue", d.Name}}, q})
			}
		}
		labels := [][2]string{{"broker", name}}
		samples = append(samples,
			web.Sample{Name: "qdr_broker_temporary_queues", Help: "temporary queues and subscriptions to temporary topics", Labels: labels, Value: temporary},
			web.Sample{Name: "qdr_broker_temporary_messages", Help: "messages in temporary queues and in subscriptions to temporary topics", Labels: labels, Value: messages})
	}
	for _, m := range queueMetrics {
		for i := range queues {
			samples = append(samples, web.Sample{Name: m.name, Help: m.help, Counter: m.counter, Labels: queues[i].labels, Value: m.value(&queues[i].QueueInfo)})
		}
	}
	return samples
}
