package broker

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"qdrouter/broker/internal/payload"
	"qdrouter/broker/queue"
)

// The target of a forwarding subscription keeps its own copy of a topic's retained values. If a value
// ends without a successor that reaches the target, the subscription therefore gets a deletion of its
// key (QUEUE 7.15). A value that has reached the target with its time to live expires there without a deletion,
// which would remove a later value from another source.

// forwardsValues reports whether s is a subscription that forwards the values of a topic with retain. s
// may be nil.
func (s *subscription) forwardsValues() bool {
	return s != nil && s.n.q.Definition.Forward.To != "" && s.n.role == queue.Live && s.topic.node != nil && s.topic.node.q.Definition.Topic.Retain
}

// expireValue ends an expired message of a topic's retained values, or of a subscription that forwards them.
// It reports false if the caller is to discard the message as any other.
func (n *node) expireValue(k *core, seq queue.Seq, m *queue.Message) (isHandled bool) {
	var forwarders []*node
	if n.holdsRetained() {
		forwarders = slices.DeleteFunc(n.subscription.topic.valueForwarders(k), func(f *node) bool { return f.hasCopiedExpiry(m) })
	} else if n.subscription.forwardsValues() {
		forwarders = []*node{n}
	}
	switch {
	case len(forwarders) == 0:
		return false
	case n.discards.awaitsPayload(k, n, seq, m, causeExpired):
	case !payload.ReadRetention(m.Payload, n.q.Definition.LastValueKey).HasValue:
		return false
	case n.q.Leaving(seq): // a newer value has replaced it
	case n.mayHideNewerValue():
		n.q.Release(seq, nil, false)
	case n.holdsRetained():
		n.subscription.topic.deleteAtTargets(k, forwarders, m)
		n.discardWithoutAddress(k, seq, m, causeExpired)
	default:
		n.discardWithoutAddress(k, seq, m, causeExpired)
		n.subscription.placeDeletion(k, k.batchFor(n, true), m)
	}
	return true
}

// hasCopiedExpiry reports whether the forwarder n has had a copy of the retained value m that ends in time: either
// in n, or by its ttl at the target.
func (n *node) hasCopiedExpiry(m *queue.Message) bool {
	return n.q.Definition.CatchUp == nil && m.Expires-m.Arrived <= math.MaxUint32
}

// mayHideNewerValue reports whether n has or forwards retained values, of which one may have a successor that
// has not yet replaced it. No value expires meanwhile, because its deletion would replace that successor.
func (n *node) mayHideNewerValue() bool {
	if n.holdsRetained() {
		return n.q.HasUnscanned() || n.subscription.topic.retained.publishing > 0
	}
	return n.q.HasUnscanned() && n.subscription.forwardsValues()
}

// errKeepsChanges returns why an operator cannot take messages out of n, if that is a subscription that forwards
// retained values, or nil. Its target would stay outdated. Copying the values again would not restore the deletions.
func (n *node) errKeepsChanges() error {
	if !n.subscription.forwardsValues() {
		return nil
	}
	d := n.q.Definition
	return fmt.Errorf("%q forwards retained values, and %q would keep outdated ones without its messages: purge the topic to remove values, or delete the subscription", d.Name, d.Forward.To)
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

// purgeValue removes the retained value m, and deletes its key at the targets of the forwarders.
func purgeValue(k *core, values *node, forwarders []*node, seq queue.Seq, m *queue.Message) (bool, error) {
	t := values.subscription.topic
	if t.retained.publishing > 0 {
		return false, errors.New("the topic is in the middle of a large publish: try again")
	}
	t.deleteAtTargets(k, forwarders, m)
	values.removeMessage(k, seq, m.Durable, queue.Purged)
	return true, nil
}

// deleteAtTargets gives a deletion of the retained value m to those forwarders whose selectors match m. The
// caller's removal of the value joins the same batch.
func (t *topic) deleteAtTargets(k *core, forwarders []*node, m *queue.Message) {
	var forwarding []*node
	for _, n := range forwarders {
		if n.subscription.selectsValue(k, m) {
			forwarding = append(forwarding, n)
		}
	}
	k.work += len(forwarders)
	b := k.batchForAll(append(forwarding, t.retained.values), true)
	for _, n := range forwarding {
		n.subscription.placeDeletion(k, b, new((&publication{topic: t.node, m: *m}).copyFor(k, n)))
	}
}

// placeDeletion enqueues a deletion of the key of value, whatever the subscription's limits are. It
// does not expire.
func (s *subscription) placeDeletion(k *core, b *batch, value *queue.Message) {
	m, encoded := b.newMessage(), payload.AsDeletion(value.Payload)
	*m = queue.Message{Payload: encoded, Size: uint32(len(encoded)), Priority: value.Priority, Durable: true, Arrived: k.now}
	b.ops = s.n.q.Place(b.ops, s.n.q.Next(), m)
	s.n.schedule(k)
}
