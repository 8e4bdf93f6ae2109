package broker

import (
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/internal/payload"
	"qdrouter/broker/internal/quota"
	"qdrouter/broker/queue"
	"qdrouter/internal/problem"
	"qdrouter/internal/queuelink"
)

// A topic with Topic.Retain keeps the newest message of each key in a last-value subscription that
// has no consumers. Those retained values are therefore stored, replicated and limited as any
// subscription is (QUEUE 7.15). topic_catchup.go copies them to new subscriptions.

// retention is a topic's state for its retained values.
type retention struct {
	values *node // the subscription that holds them; nil until the topic has had a message to retain
	// publishing counts the publishes that have chosen their subscriptions, and have released the
	// lock before enqueuing their copies. No subscription reads the values meanwhile.
	publishing int
	readers    []*subscription // the subscriptions that wait to read the values
}

// A retainingTopic is an entry of topicIndex.retaining.
type retainingTopic struct{ *topic }

// Key implements ordered.Item.
func (t retainingTopic) Key() string { return t.name }

// holdsRetained reports whether n holds a topic's retained values.
func (n *node) holdsRetained() bool { return n.q.Definition.Subscription.Retained }

// ensureValues creates the subscription that holds the values of the topic n, if the topic retains
// values and has none yet. It is charged to the topic's user. t may be nil.
func (t *topic) ensureValues(k *core, n *node) *amqp.Error {
	if t == nil || !n.q.Definition.Topic.Retain || t.retained.values != nil || n.q.Gone() || n.role != queue.Live {
		return nil
	}
	k.classifyQueues()
	var creator *quota.Account
	if n.onDemand != nil {
		creator = new(quota.NewAccount(n.onDemand.User()))
	}
	d := n.q.Definition.ForSubscription(queuelink.RetainedName(t.name), queue.Subscription{Topic: t.name, Retained: true})
	if _, e := t.addSubscription(k, n, &d, creator); e != nil {
		return e
	}
	for _, a := range t.audiences(k, n) { // a position in earlier values of this name has no meaning in the new ones
		for _, s := range a.subscriptions {
			if at := s.q.Definition.CatchUp; at != nil && at.Topic == t.name && s.role == queue.Live {
				s.subscription.moveTo(k, k.batchFor(s, true), &queue.CatchUp{Topic: t.name})
			}
		}
	}
	return nil
}

// applyRetention removes from matched the subscriptions that are not to get a copy of the published
// message m now. The caller must enqueue the copies before it releases the lock, or else call
// holdReaders first. r saves reading the payload again; it may be the zero value.
func (t *topic) applyRetention(k *core, m *queue.Message, r payload.Retention, matched []*node) []*node {
	values := t.retained.values
	if values == nil || !slices.Contains(matched, values) {
		return matched
	}
	key := values.q.Definition.LastValueKey
	if r.Key != key {
		r = payload.ReadRetention(m.Payload, key)
	}
	switch {
	case !r.HasValue:
		if values.isEmpty() && values.mayLogLoss(k) {
			k.logIncident(values, problem.Configuration, problem.Info, "the topic %q retains nothing, because its messages lack the application property %q (lastValueKey)", t.name, key)
		}
		return slices.DeleteFunc(matched, func(s *node) bool { return s == values })
	case m.Duplicate != 0 && values.q.Remembers(m.Duplicate): // a later subscription does not remember the id, and would get an old value
		return slices.DeleteFunc(matched, func(s *node) bool { return s != values })
	case r.Deletes:
		return matched
	}
	return slices.DeleteFunc(matched, func(s *node) bool { return s.subscription.readsLater(t) })
}

// admitResentValue exempts a retained value that another topic has forwarded from the duplicate windows, if
// this topic has no value of its key. The windows still remember a value that was purged here.
func (t *topic) admitResentValue(m *queue.Message) {
	if values := t.retained.values; values != nil && m.Duplicate != 0 && values.q.Remembers(m.Duplicate) {
		if _, hasKey := values.q.Replaces(m); !hasKey {
			m.Duplicate = 0
		}
	}
}

// holdReaders keeps subscriptions from reading the topic's values until release is called. A
// subscription that is created meanwhile then gets the publish in progress from the values.
func (t *topic) holdReaders(k *core) (release func()) {
	t.retained.publishing++
	return func() {
		t.retained.publishing--
		for _, s := range t.retained.takeReaders() { // at once, because the next publish may start before they are serviced
			s.catchUp(k)
		}
	}
}

// isReadable reports whether subscriptions may read the values now, or learn that there are none.
func (r *retention) isReadable() bool {
	v := r.values
	return v == nil || (r.publishing == 0 && v.role == queue.Live && !v.q.HasUnscanned() && !v.loading)
}

// takeReaders returns the subscriptions that wait for the values, if those are readable.
func (r *retention) takeReaders() (readers []*subscription) {
	if r.isReadable() {
		readers, r.readers = r.readers, nil
	}
	for _, s := range readers {
		s.awaitsValues = false
	}
	return readers
}

// wakeReaders schedules the subscriptions that wait for the values, if those are readable.
func (r *retention) wakeReaders(k *core) {
	for _, s := range r.takeReaders() {
		s.n.schedule(k)
	}
}

// serviceValues follows a change of the topic's retained values.
func (t *topic) serviceValues(k *core) {
	t.retained.wakeReaders(k)
	if n := t.node; n != nil && n.q.Definition.Lifetime != queue.Manual && t.retained.values.isEmpty() {
		n.schedule(k)
	}
}

// lacksSpaceForValue reports whether a publish to the topic must wait, because the topic retains
// values and the subscription s is too full for the copy m. Other last-value queues refuse it.
func (t *topic) lacksSpaceForValue(s *node, m *queue.Message) bool {
	isNew := m.Duplicate == 0 || !s.q.Remembers(m.Duplicate)
	return t.retained.values != nil && s.q.KeepsLastValues() && isNew && s.q.FitsValue(m) != queue.OK && s.q.Fits(1, int64(m.Size), m.Size) == queue.OK
}

// pausesForValue reports whether s is a subscription for whose space the publishers of a topic with
// retained values wait. s may be nil.
func (s *subscription) pausesForValue() bool {
	if s == nil || s.topic.node == nil {
		return false
	}
	p := &s.topic.node.parked
	return p.awaitedSubscription() == s.n && s.topic.lacksSpaceForValue(s.n, &p.messages[0].m)
}

// countSubscribers returns the number of the topic's subscriptions, without that of its values.
func (t *topic) countSubscribers() int {
	if t.retained.values != nil {
		return t.count() - 1
	}
	return t.count()
}

// hasValues reports whether the topic may have retained values.
func (t *topic) hasValues(k *core) bool {
	v := t.retained.values
	return v != nil && (!v.isKnownEmpty(k) || v.transactions > 0)
}
