package broker

import (
	"container/heap"
	"slices"

	"qdrouter/broker/selector"
)

// An audience is those subscriptions of one topic that get the publishes of the same topics. Each topic has one for its own publishes.
// A topic whose name is a wildcard has another for each grant under which clients have subscribed (QUEUE 7.11).
type audience struct {
	owner         *topic // has the settings of the subscriptions
	subscriptions roomHeap
	index         selector.Index[*node] // of the subscriptions
	stopped       int                   // subscriptions whose flow control has stopped publishers
	awaited       int32                 // the sum of node.awaited over the subscriptions

	wildcard *wildcardState // nil for a topic's own audience
}

// add registers a subscription.
func (a *audience) add(n *node) {
	s := n.subscription
	s.audience = a
	heap.Push(&a.subscriptions, n)
	s.indexSelector()
}

// remove undoes add.
func (a *audience) remove(s *subscription) {
	heap.Remove(&a.subscriptions, s.index)
	s.unindex()
	s.setStopped(false)
}

// indexSelector enters the subscription in its audience's index, with the selector that its definition has now.
func (s *subscription) indexSelector() {
	d := &s.n.q.Definition.Subscription
	if s.unindex != nil {
		s.unindex()
	}
	if s.selector, s.selectorText = nil, d.Selector; d.Selector != "" {
		s.selector, _ = selector.Parse(d.Selector) // it was checked when the subscription was created
	}
	s.unindex = s.audience.index.Add(s.n, s.selector)
}

func (a *audience) countAwaited(change int32) { a.awaited += change }

// drops reports whether a full subscription misses messages.
func (a *audience) drops() bool { return a.owner.node != nil && a.owner.node.q.Definition.Topic.Drop }

// setStopped records whether the subscription stops publishers, and updates its audience's count of such subscriptions.
func (s *subscription) setStopped(stopped bool) {
	if stopped && !s.stopped {
		s.audience.stopped++
	} else if !stopped && s.stopped {
		s.audience.stopped--
	}
	s.stopped = stopped
}

// all returns a new slice with the topic's subscriptions.
func (t *topic) all() []*node {
	all := slices.Clone(t.own.subscriptions)
	for _, a := range t.wildcards {
		all = append(all, a.subscriptions...)
	}
	return all
}

// count returns the number of the topic's subscriptions.
func (t *topic) count() int {
	count := len(t.own.subscriptions)
	for _, a := range t.wildcards {
		count += len(a.subscriptions)
	}
	return count
}

// isStoppedBySubscription reports whether n is a topic whose publishers must wait for a subscription. t may be nil.
func (t *topic) isStoppedBySubscription(k *core, n *node) bool {
	if t == nil || n.q.Gone() {
		return false
	}
	return n.parked.awaitedSubscription() != nil || slices.ContainsFunc(t.audiences(k, n), t.isStoppedBy)
}
