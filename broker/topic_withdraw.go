package broker

import (
	"errors"

	"qdrouter/broker/internal/payload"
	"qdrouter/broker/queue"
)

// The target of a forwarding subscription keeps its own copy of a topic's retained values. If a value
// ends without a successor that reaches the target, the subscription therefore gets a deletion of its
// key (QUEUE 7.15).

// forwardsValues reports whether s is a subscription that forwards the values of a topic with retain. s
// may be nil.
func (s *subscription) forwardsValues() bool {
	return s != nil && s.n.q.Definition.Forward.To != "" && s.n.role == queue.Live && s.topic.node != nil && s.topic.node.q.Definition.Topic.Retain
}

// expireValue replaces an expired value in a subscription that forwards values by a deletion. The target may have
// an older value of its key, which would otherwise stay for ever. It reports false if m has no key. m has its payload.
func (s *subscription) expireValue(k *core, seq queue.Seq, m *queue.Message) (isValue bool) {
	switch n := s.n; {
	case !payload.ReadRetention(m.Payload, n.q.Definition.LastValueKey).HasValue:
		return false
	case n.q.Leaving(seq): // a newer value has replaced it
	case n.q.HasUnscanned(): // the deletion could replace a newer value that is not yet known to have this key
		n.q.Release(seq, nil, false)
	default:
		n.discardWithoutAddress(k, seq, m, causeExpired)
		s.placeDeletion(k, k.batchFor(n, true), m)
	}
	return true
}

// purgeValues is [Broker.PurgeSelected] for values, the queue of that name with a topic's retained values.
func (b *Broker) purgeValues(name string, values *node, s Selection, most int) (count int, err error) {
	return b.moveEach(name, s, most, func(k *core, _ *node) taker {
		forwarders := values.subscription.topic.valueForwarders(k)
		return func(k *core, n *node, seq queue.Seq, m *queue.Message) (bool, error) {
			if n != values {
				return false, errDeletedMeanwhile(name)
			}
			return purgeValue(k, values, forwarders, seq, m)
		}
	})
}

// valueForwarders returns the subscriptions that forward the topic's retained values.
func (t *topic) valueForwarders(k *core) (found []*node) {
	for n := range k.forwarders {
		if s := n.subscription; s.forwardsValues() && t.node != nil && t.reaches(k, s) {
			found = append(found, n)
		}
	}
	k.work += len(k.forwarders)
	return found
}

// purgeValue removes the retained value m, and deletes its key at the targets of those forwarders
// whose selectors match it.
func purgeValue(k *core, values *node, forwarders []*node, seq queue.Seq, m *queue.Message) (bool, error) {
	t := values.subscription.topic
	if t.retained.publishing > 0 {
		return false, errors.New("the topic is in the middle of a large publish: try again")
	}
	var forwarding []*node
	for _, n := range forwarders {
		if n.subscription.selectsValue(k, m) {
			forwarding = append(forwarding, n)
		}
	}
	k.work += len(forwarders)
	b := k.batchForAll(append(forwarding, values), true)
	for _, n := range forwarding {
		n.subscription.placeDeletion(k, b, new((&publication{topic: t.node, m: *m}).copyFor(k, n)))
	}
	values.removeMessage(k, seq, m.Durable, queue.Purged)
	return true, nil
}

// placeDeletion enqueues a deletion of the key of value, whatever the subscription's limits are. It
// does not expire.
func (s *subscription) placeDeletion(k *core, b *batch, value *queue.Message) {
	m, encoded := b.newMessage(), payload.AsDeletion(value.Payload)
	*m = queue.Message{Payload: encoded, Size: uint32(len(encoded)), Priority: value.Priority, Durable: true, Arrived: k.now}
	b.ops = s.n.q.Place(b.ops, s.n.q.Next(), m)
	s.n.schedule(k)
}
