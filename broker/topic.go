package broker

import (
	"container/heap"
	"container/list"
	"math"
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/base/ordered"
	"qdrouter/internal/selector"
)

// A topic is a node that holds no messages. Each subscription is an ordinary queue, whose
// definition names the topic (QUEUE 7).

// A topic is the set of subscriptions to one name. It can exist without its node, because a store
// or a bridge creates queues in any order. A deleted node still points to its topic, whose field
// node may have been replaced by then. Methods therefore take the caller's node as the parameter n.
type topic struct {
	name      string
	node      *node // the topic's own node; nil = none
	own       audience
	onlyOwn   [1]*audience // contains &own, so that topic.audiences can return it without allocating
	wildcards []*audience
	retained  retention
	limiter   *audience     // the wildcard subscriptions that the publishers wait for, or nil; see awaitWildcard
	place     *list.Element // the topic's position among those that wait for limiter, in limiter.wildcard.waiting
	// wokenBy holds the wildcard subscriptions that have space again and have let this waiting
	// topic retry, until the topic has tried to publish.
	wokenBy *audience
	// passes holds the wildcard subscriptions whose flow thresholds this topic may ignore until its
	// next publish, because two busy wildcards may never have space at the same moment.
	passes          []*audience
	publishedBefore uint64 // the value of published at the last call of awaitWildcard, to detect a publish since
	published       uint64 // the number of messages published
	subscribed      bool   // the topic has had a subscription since the broker was opened
	owesRefusals    bool   // waiting messages may have to be refused if the topic is full; see isKnownToBeFull
	separated       bool   // the topic is a wildcard whose replication differs from its template's
	hasJob          bool   // a background job is publishing the oldest waiting message
	burst           *burst // the publishes whose copies wait to be delivered together; nil = none
	proposing       bool   // a background job has enqueued a message in only some of its subscriptions; see proposeCopies
	retryAt         int64  // the tick before which a message that waits for memory is not tried again

	nextMissLog, nextShortageLog int64 // core.elapsed from which a missed message, or a lack of memory, is logged again
	nextOwnerLog                 int64 // the same for a client that asks for another user's subscription
}

// topicIndex finds a broker's topics and subscriptions.
type topicIndex struct {
	byName     map[string]*topic
	named      map[subscriptionKey]*node
	ending     map[subscriptionKey]*node // the durable subscriptions whose deletion is not stored yet
	wildcards  wildcardIndex
	retaining  ordered.Set[retainingTopic] // the topics that have retention.values
	bypassed   map[*node]bool              // declared subscriptions and wildcards that miss publishes routed to another broker
	lastSerial uint64                      // the latest subscription.serial that was assigned
	lastShared uint64                      // the last id given to a payload that subscriptions share (queue.Message.Shared)
	matched    []*node                     // reusable buffer for the result of topic.matchQuickly

	track func(client, name string, exists bool) // see Options.TrackSubscriptions; may be nil
}

// setNamed enters a subscription under its key, or removes the key if n is nil.
func (x *topicIndex) setNamed(key subscriptionKey, n *node) {
	if existed := x.named[key] != nil; x.track != nil && key.durable && existed != (n != nil) {
		x.track(key.client, key.name, !existed)
	}
	if x.named[key] = n; n == nil {
		delete(x.named, key)
	}
}

// ensure returns the topic of that name, and adds one without a node if there is none.
func (x *topicIndex) ensure(name string) *topic {
	if x.byName == nil {
		x.byName, x.named, x.ending = map[string]*topic{}, map[subscriptionKey]*node{}, map[subscriptionKey]*node{}
	}
	t := x.byName[name]
	if t == nil {
		t = &topic{name: name}
		t.own.owner, t.onlyOwn[0] = t, &t.own
		x.byName[name] = t
	}
	return t
}

// add registers a new node if it is a topic or a subscription, and sets n.topic or n.subscription.
func (x *topicIndex) add(k *core, n *node) {
	d := n.q.Definition
	if d.Topic.Enabled {
		n.topic = x.ensure(d.Name)
		n.topic.node = n
		n.topic.joinLine(nil) // an earlier node may not be removed yet
	}
	if s := &d.Subscription; s.Topic != "" {
		t := x.ensure(s.Topic)
		x.lastSerial++
		n.subscription = &subscription{n: n, topic: t, room: n.q.Room(), serial: x.lastSerial, payer: unknownPayer(s), createdAt: k.elapsed, publishedBefore: t.published}
		x.wildcards.audienceFor(t, s).add(n)
		t.subscribed = true
		if s.Name != "" && !s.Declared {
			x.setNamed(keyOf(s), n)
		}
		if s.Retained {
			t.retained.values = n
			x.retaining.Add(retainingTopic{t})
		}
	}
}

// remove unregisters the node of a topic or subscription. For a subscription, it also stops the
// expiry timer and schedules the topic's node. A topic that is left without node and subscriptions
// is dropped.
func (x *topicIndex) remove(k *core, n *node) {
	t := n.topic
	if t != nil && t.node == n {
		t.node = nil
		t.joinLine(nil)
		delete(x.wildcards.found, n)
	}
	if s := n.subscription; s != nil && s.index >= 0 {
		t = s.topic
		s.audience.remove(s)
		s.audience.wakeTopics(k)
		x.wildcards.dropIfEmpty(s.audience)
		s.stopExpiry()
		if key := keyOf(&n.q.Definition.Subscription); x.named[key] == n {
			x.setNamed(key, nil)
		}
		if t.retained.values == n {
			t.retained.values = nil
			x.retaining.Delete(t.name)
			t.retained.wakeReaders(k)
		}
		if t.node != nil {
			t.retryAt = 0
			t.node.schedule(k)
		}
	}
	if t != nil && t.node == nil && t.count() == 0 && x.byName[t.name] == t {
		delete(x.byName, t.name)
	}
}

// deleteSubscriptions deletes the subscriptions of a topic that is being deleted.
func (t *topic) deleteSubscriptions(k *core) {
	for _, s := range t.all() {
		s.delete(k)
	}
}

// updateSubscriptions gives a topic's subscriptions the settings of its new definition d, and
// restarts their expiry timers. It stops at the first update that fails or is not done. Unless it
// fails, call it again until it is done.
func (t *topic) updateSubscriptions(k *core, d *queue.Definition) (done bool, err error) {
	if values := t.retained.values; values != nil && !d.Topic.Retain {
		values.delete(k)
	}
	for _, s := range t.all() {
		s.subscription.stopExpiry()
		s.schedule(k)
		was := s.q.Definition
		next := d.ForSubscription(was.Name, was.Subscription)
		next.Forward, next.Access = was.Forward, was.Access
		next.Durable = was.Durable
		if done, err := s.update(k, next); !done || err != nil {
			return done, err
		}
	}
	return true, nil
}

// detachSubscribers ends the non-durable subscriptions of a topic that has moved to another site.
// The durable ones move with it. t may be nil.
func (t *topic) detachSubscribers(k *core, n *node) {
	e := n.checkRole(amqp.RoleReceiver, false)
	if t == nil || e == nil {
		return
	}
	for _, s := range t.all() {
		if s.q.Definition.Subscription.Durable {
			continue
		}
		for l := range s.receivers {
			l.detachWithError(k, asTemporary(e, l.forClient))
		}
	}
}

// An audience groups subscriptions that are offered the same published messages, so that selector
// matching and flow control can treat them together. Each topic has one audience for the messages
// published to it. A topic whose name is a wildcard has another for each policy grant under which
// clients have subscribed, because the grant limits the topics that match (QUEUE 7.11).
type audience struct {
	owner         *topic // the topic that the subscriptions belong to, and whose settings they have
	subscriptions roomHeap
	index         selector.Index[*node] // finds the subscriptions whose selectors may match a message
	stopped       int                   // subscriptions whose flow control has stopped publishers

	wildcard *wildcardState // the state of wildcard subscriptions; nil for a topic's own audience
}

// add registers a subscription.
func (a *audience) add(n *node) {
	s := n.subscription
	s.audience = a
	heap.Push(&a.subscriptions, n)
	s.indexSelector()
}

// remove unregisters a subscription.
func (a *audience) remove(s *subscription) {
	heap.Remove(&a.subscriptions, s.index)
	s.unindex()
	s.setStopped(false)
}

// indexSelector parses the subscription's current selector, and enters it in the index by which a
// publish finds the subscriptions that may match.
func (s *subscription) indexSelector() {
	d := &s.n.q.Definition.Subscription
	if s.unindex != nil {
		s.unindex()
	}
	s.selector = nil
	s.selectorText = d.Selector
	if d.Selector != "" {
		s.selector, _ = selector.Parse(d.Selector) // it was checked when the subscription was created
	}
	s.unindex = s.audience.index.Add(s.n, s.selector)
}

// drops reports whether these subscriptions miss messages when they are full, instead of making
// publishers wait (slowSubscriberPolicy drop).
func (a *audience) drops() bool { return a.owner.node != nil && a.owner.node.q.Definition.Topic.Drop }

// setStopped records whether the subscription stops publishers, and updates its audience's count of
// such subscriptions.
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

// isStoppedBySubscription reports whether n is a topic whose publishers must wait for a
// subscription. t may be nil.
func (t *topic) isStoppedBySubscription(k *core, n *node) bool {
	if t == nil || n.q.Gone() {
		return false
	}
	return n.parked.awaitedSubscription() != nil || slices.ContainsFunc(t.audiences(k, n), t.isStoppedBy)
}

// hasCountLimit reports whether publishers must wait while one of the subscriptions is at maxCount.
func (a *audience) hasCountLimit() bool {
	if a.owner.node == nil {
		return false
	}
	d := a.owner.node.q.Definition
	return d.MaxCount > 0 && !d.Ring && !d.Topic.Drop
}

// room returns how many more messages the fullest subscription takes.
func (a *audience) room() int64 {
	switch {
	case !a.hasCountLimit():
		return math.MaxInt64
	case len(a.subscriptions) == 0:
		return a.owner.node.q.Room()
	}
	return min(a.owner.node.q.Room(), a.subscriptions[0].subscription.room)
}

// updateRoom moves the subscription to its place in the heap that orders its topic's subscriptions
// by free space. Code that adds messages calls it at once, because the next publish may come before
// s is serviced. s may be nil.
func (s *subscription) updateRoom() {
	room := int64(math.MaxInt64)
	if s == nil || s.index < 0 {
		return
	}
	if s.n.role == queue.Live && !s.isAbandoned() {
		room = s.n.q.Room()
	}
	if room != s.room {
		s.room = room
		heap.Fix(&s.audience.subscriptions, s.index)
	}
}

// A roomHeap is a [heap.Interface] of subscriptions, with the fullest first. Their order changes
// whenever one is serviced.
type roomHeap []*node

func (h *roomHeap) Len() int { return len(*h) }

func (h *roomHeap) Less(i, j int) bool { return (*h)[i].subscription.room < (*h)[j].subscription.room }

func (h *roomHeap) Swap(i, j int) {
	a := *h
	a[i], a[j] = a[j], a[i]
	a[i].subscription.index, a[j].subscription.index = i, j
}

func (h *roomHeap) Push(x any) {
	n, _ := x.(*node)
	n.subscription.index, *h = len(*h), append(*h, n)
}

func (h *roomHeap) Pop() any {
	last := len(*h) - 1
	(*h)[last].subscription.index = -1
	(*h)[last], *h = nil, (*h)[:last]
	return nil
}
