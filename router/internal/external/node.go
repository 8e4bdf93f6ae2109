package external

import (
	"net/url"
	"strings"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A Node is the kind of AMQP node, such as a queue or a topic, that an external broker has at the
// source of an autolink.
type Node uint8

// The kinds of node.
const (
	Uninspected Node = iota
	Unknown          // the inspection did not reveal the kind
	Queue
	FragileQueue   // a queue that may be deleted when it has no consumer
	ExclusiveQueue // a queue that may serve only its first consumer, even one without credit
	Topic          // a topic or a stream: each link would get every message
)

// Facts describe an autolink on one connection. They decide whether each client gets a private link
// to the broker, or all clients share the autolink.
type Facts struct {
	Mode     string // the autolink's setting for sharing its link: "auto", "queue" or "shared"
	Waypoint bool   // the address's messages pass through one broker, without multicast or fallback
	Product  Product
	Node     Node
}

// WhyShared returns the reason why the autolink's clients must share it, or "" if each gets its own
// link to the broker. Management shows the result verbatim.
func (f Facts) WhyShared() string {
	switch {
	case f.Mode == "shared":
		return "mode"
	case !f.Waypoint:
		return "address"
	case f.Node == Topic:
		return "topic"
	case f.Mode == "queue":
	case f.Product.Inspection == Untested || f.Product.forgetsFailures:
		return "product"
	case f.Node == Unknown:
		return "node"
	}
	return ""
}

// NodeOf returns the kind of node, as far as a receiver's source and the broker's answering attach
// reveal it. answer may be nil.
func (p Product) NodeOf(source *amqp.Source, answer *amqp.Attach) Node {
	switch address := source.Address.V; {
	case p.Inspection == ByManagement && queueName(address) == "":
		return Topic
	case p.Inspection == ByManagement:
		return Uninspected
	case p.Inspection == ByProbe && (source.Capabilities.HasSymbol("queue") || strings.Contains(address, "::")):
		return Queue
	case source.Capabilities.HasSymbol("topic"):
		return Topic
	case p.Inspection == ByPrefix && strings.Contains(address, "topic://"):
		return Topic
	case p.Inspection == ByPrefix: // a policy can make every consumer exclusive
		return ExclusiveQueue
	case p.Inspection == ByProbe || answer == nil:
		return Uninspected
	case answer.OfferedCapabilities.HasSymbol(queuelink.ExclusiveNode):
		return ExclusiveQueue
	case answer.OfferedCapabilities.HasSymbol(queuelink.LastingNode):
		return Queue
	case answer.OfferedCapabilities.HasSymbol(queuelink.QueueNode):
		return FragileQueue
	case answer.Source.DistributionMode == "copy":
		return Topic
	}
	return Unknown
}

// ProbeAttach returns the attach of a receiver that tests whether an address is a queue or a topic;
// see [ByProbe].
func ProbeAttach(name, address string, capability amqp.Symbol) amqp.Attach {
	source := &amqp.Source{Address: amqp.Some(address), Capabilities: amqp.AppendValue(nil, []amqp.Symbol{capability})}
	return amqp.Attach{Name: name, Role: amqp.RoleReceiver, Source: source, Target: &amqp.Target{}}
}

// NodeOfProbe returns the kind of node, given the broker's refusal of a probe with the capability
// queue. refusal is nil if the probe was accepted.
func (p Product) NodeOfProbe(refusal *amqp.Error) Node {
	switch {
	case refusal == nil || p.IsConsumerLimit(refusal):
		return Queue
	case refusal.Condition == amqp.ErrCondIllegalState:
		return Topic
	}
	return Unknown
}

// NodeOfTopicProbe returns Queue if the refusal of a probe with the capability topic shows that a
// queue's address is not also a topic. At an address of both kinds, a sender with the capability
// queue would miss the subscribers. refusal may be nil.
func NodeOfTopicProbe(refusal *amqp.Error) Node {
	if refusal != nil && refusal.Condition == amqp.ErrCondIllegalState {
		return Queue
	}
	return Unknown
}

// queueName returns the percent-encoded name of the queue in an address of RabbitMQ, or "" for an
// exchange.
func queueName(address string) string {
	if name, ok := strings.CutPrefix(address, "/queues/"); ok {
		return name
	}
	name := strings.TrimPrefix(strings.TrimPrefix(address, "/amq"), "/queue/")
	if strings.HasPrefix(name, "/") {
		return ""
	}
	return strings.ReplaceAll(url.QueryEscape(strings.ReplaceAll(name, "%2F", "/")), "+", "%20")
}

// ManagementAttach returns the attach for one link of a pair to RabbitMQ's management node.
func ManagementAttach(name string, role amqp.Role) *amqp.Attach {
	node := amqp.Some("/management")
	return &amqp.Attach{
		Name: name, Role: role, Source: &amqp.Source{Address: node}, Target: &amqp.Target{Address: node},
		SndSettleMode: amqp.Some(amqp.SndSettleModeSettled), RcvSettleMode: amqp.Some(amqp.RcvSettleModeFirst),
		Properties: amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("paired"), Value: true}}),
	}
}

// QueueRequest returns the message that asks RabbitMQ's management node to describe the queue at an
// address.
func QueueRequest(address string) []byte {
	m := amqp.Message{BodyKind: amqp.BodyValue, Properties: &amqp.Properties{
		MessageID: "queue", To: amqp.Some("/queues/" + queueName(address)), Subject: amqp.Some("GET"), ReplyTo: amqp.Some("$me"),
	}}
	return m.Append(nil)
}

// NodeOfReply returns the kind of node from the reply to [QueueRequest]. A queue that is both
// exclusive and fragile is Unknown: it needs a permanent consumer to survive, and that consumer
// would exclude all others.
func NodeOfReply(reply []byte) Node {
	queue := queueOfReply(reply)
	arguments := get[amqp.Map](queue, "arguments")
	exclusive, fragile := get[bool](arguments, "x-single-active-consumer"), get[bool](queue, "auto_delete") || get[any](arguments, "x-expires") != nil
	switch kind := get[string](queue, "type"); {
	case kind == "stream":
		return Topic
	case kind != "classic" && kind != "quorum", exclusive && fragile:
		return Unknown
	case exclusive:
		return ExclusiveQueue
	case fragile:
		return FragileQueue
	}
	return Queue
}

// An Idleness says whether a RabbitMQ queue is at risk from an expiry policy. [QueueRequest] resets
// the expiry of a classic queue only, so any other queue is idle while it has no consumer.
type Idleness uint8

// The kinds of idleness.
const (
	InUse Idleness = iota
	IdleAndEmpty
	IdleWithMessages
)

// IdlenessOfReply returns a queue's idleness from the reply to [QueueRequest].
func IdlenessOfReply(reply []byte) Idleness {
	switch queue := queueOfReply(reply); {
	case get[string](queue, "type") == "classic", get[uint32](queue, "consumer_count") > 0:
		return InUse
	case get[uint64](queue, "message_count") > 0:
		return IdleWithMessages
	}
	return IdleAndEmpty
}

func queueOfReply(reply []byte) (queue amqp.Map) {
	if m, err := amqp.DecodeMessage(reply); err == nil {
		queue, _ = m.Body.(amqp.Map)
	}
	return queue
}
