package broker

import (
	"container/heap"
	"iter"
	"math"

	"qdrouter/broker/internal/payload"
	"qdrouter/broker/queue"
	"qdrouter/internal/selector"
)

// A ready consumer has credit, and space in its connection's output. It is in one of three places:
//
//   - awake: dispatch tries to deliver to it, in round-robin order.
//   - waiting: it got no message, and the next dispatch tries it again.
//   - asleep in a pool: it costs nothing until it is woken.
//
// The consumers of a pool can take the same messages, apart from those of their own groups, so
// dispatch need try only one of them. A woken consumer that gets a message, or leaves the pool,
// wakes the next. The first is woken by the watch, or is the pool's sentinel, which waits instead
// of sleeping.

// readyConsumers schedules the consumers of one queue that can be sent a message. It serves them in
// round-robin order, and avoids polling those for which no message is available.
type readyConsumers struct {
	count          int
	lastTurn       uint64
	awake, waiting turnHeap
	plain          pool // consumers without a selector
	standby        pool // consumers that wait to become the single active consumer; see [queue.Consumer.Standby]
	single         bool // the queue had a single active consumer at the last dispatch
	watch
}

// A pool groups idle consumers that are eligible for the same messages, so that dispatch need ask
// only one of them.
type pool struct {
	asleep   turnHeap
	sentinel *outLink        // the member that every dispatch asks on behalf of the pool; nil = none
	scout    *queue.Consumer // the member that has searched furthest through the queue; see [queue.Consumer.Follow]
}

// A seat is a consumer's scheduling state in its queue: its rank in the round-robin order, and
// whether dispatch tries it, or it is idle among the consumers that can take the same messages.
type seat struct {
	place    *turnHeap // the heap that contains the link; nil unless the link is ready
	position int       // the link's index in place
	turn     uint64    // the link's rank in the round-robin order; the lowest is served first
	pool     *pool     // the pool in which the link was last idle; nil once it has woken the next member
	watched  bool      // the link is idle until the queue's watch finds it a message; counted in watch.sleepers
}

// withoutSleepingSelectors yields the ready consumers, except those that are asleep with a selector
// or on standby. r may be nil.
func (r *readyConsumers) withoutSleepingSelectors() iter.Seq[*outLink] {
	return func(yield func(*outLink) bool) {
		if r == nil {
			return
		}
		for _, links := range [...]turnHeap{r.awake, r.waiting, r.plain.asleep} {
			for _, l := range links {
				if !yield(l) {
					return
				}
			}
		}
	}
}

// move transfers a link from its current heap, if any, to the heap to. If to is nil, the link is no
// longer ready.
func (r *readyConsumers) move(l *outLink, to *turnHeap) {
	if l.place != nil {
		heap.Remove(l.place, l.position)
		r.count--
	}
	r.setWatched(l, false)
	l.place = to
	if to != nil {
		heap.Push(to, l)
		r.count++
	}
}

// wake moves a link to the awake heap, so that dispatch tries to deliver to it. A link that was not
// ready joins the end of the round-robin order.
func (r *readyConsumers) wake(l *outLink) {
	if l.place == nil {
		r.lastTurn++
		l.turn = r.lastTurn
	}
	if l.place != &r.awake {
		r.move(l, &r.awake)
	}
}

// wakeFirst wakes the pool's sleeping consumer that is next in round-robin order, if there is one.
func (r *readyConsumers) wakeFirst(p *pool) {
	if len(p.asleep) > 0 {
		r.wake(p.asleep[0])
	}
}

// endTurn moves a consumer that has just been served to the end of the round-robin order, and wakes
// the next idle consumer that can take the same messages.
func (r *readyConsumers) endTurn(l *outLink) {
	r.lastTurn++
	l.turn = r.lastTurn
	heap.Fix(l.place, l.position)
	r.leavePool(l)
}

// remove takes a link out of the ready consumers, if it is one of them.
func (r *readyConsumers) remove(l *outLink) {
	if l.place != nil {
		r.move(l, nil)
		r.leavePool(l)
	}
}

// leavePool removes a link from its group of idle consumers that can take the same messages, and
// wakes the group's next consumer to look for messages in its place.
func (r *readyConsumers) leavePool(l *outLink) {
	if p := l.pool; p != nil {
		l.pool = nil
		if p.sentinel == l {
			p.sentinel = nil
		}
		r.wakeFirst(p)
	}
}

// rest makes a consumer that got no message idle. Either the next dispatch tries it again, or it
// sleeps until it is woken, in the pool of the consumers that can take the same messages. exhausted
// means that the queue has no message for the link. Otherwise the link waits for an event that the
// watcher does not see, such as a commit or the read of a payload.
func (r *readyConsumers) rest(l *outLink, exhausted bool) {
	p := r.poolOf(l)
	if l.pool != p {
		r.leavePool(l)
		l.pool = p
	}
	if p == nil {
		r.move(l, &r.waiting)
		return
	}
	selects := p != &r.plain && p != &r.standby
	if needsSentinel := !selects || !exhausted; needsSentinel && p.sentinel == nil {
		p.sentinel = l
	} else if !needsSentinel && p.sentinel == l {
		p.sentinel = nil
	}
	ownsGroups := l.consumer.HasGroups() && p != &r.standby
	if p.sentinel == l || l.e.Drain || (ownsGroups && !exhausted) {
		r.move(l, &r.waiting)
		return
	}
	r.move(l, &p.asleep)
	r.setWatched(l, selects || ownsGroups)
}

// poolOf returns the group of consumers that can take the same messages as the idle link l, so that
// dispatch need try only one of them. It returns nil if dispatch must ask the link itself, because
// another consumer's result would not apply to it.
func (r *readyConsumers) poolOf(l *outLink) *pool {
	c := &l.consumer
	switch {
	case c.Browse, c.HasExclusions(), c.IsActive(), l.expectsClaims, l.leaving, len(l.follows) > 0, l.isHeld(), l.mustSettle():
		return nil
	case l.forward != nil: // the other consumers of a forwarding queue get no messages
		return nil
	case c.Standby():
		return &r.standby
	}
	return r.poolBySelector(l)
}

// poolBySelector returns the pool of the consumers with the same selector as l, or the plain pool
// if l has no selector. The link must not be a browser.
func (r *readyConsumers) poolBySelector(l *outLink) *pool {
	if l.filter != nil {
		return &l.filter.pool.pool
	}
	return &r.plain
}

// followScout advances a link that is about to be served past the messages that other consumers
// with the same selector have already skipped.
func (r *readyConsumers) followScout(l *outLink) {
	if !l.consumer.Browse {
		p := r.poolBySelector(l)
		p.scout = l.consumer.Follow(p.scout)
	}
}

// forget removes a link that has detached.
func (r *readyConsumers) forget(l *outLink) {
	r.remove(l)
	if !l.consumer.Browse && r.poolBySelector(l).scout == &l.consumer {
		r.poolBySelector(l).scout = nil
	}
}

// A turnHeap is a [heap.Interface] of links in round-robin order, by seat.turn.
type turnHeap []*outLink

func (h *turnHeap) Len() int           { return len(*h) }
func (h *turnHeap) Less(i, j int) bool { return (*h)[i].turn < (*h)[j].turn }

func (h *turnHeap) Swap(i, j int) {
	a := *h
	a[i], a[j] = a[j], a[i]
	a[i].position, a[j].position = i, j
}

func (h *turnHeap) Push(x any) {
	l, _ := x.(*outLink)
	l.position, *h = len(*h), append(*h, l)
}

func (h *turnHeap) Pop() any {
	last := len(*h) - 1
	(*h)[last], *h = nil, (*h)[:last]
	return nil
}

// A watch wakes the sleeping consumers that have a selector or own message groups. It looks at each
// new message once, for all of them.
type watch struct {
	// watcher is the source of the queue's new messages. It is nil unless sleepers is above 0, or
	// was since the last dispatch.
	watcher   *queue.Watcher
	sleepers  int            // the number of sleeping consumers that have a selector or own message groups
	selecting int            // the number of idle consumers that have a selector
	loading   bool           // payloads are being read for the watcher
	selectors *selectorPools // the consumers grouped by selector; nil until a consumer has a selector
}

// selectorPools groups a queue's consumers by their selector, and indexes the selectors, so that a
// new message wakes only the groups that may want it.
type selectorPools struct {
	byText   map[string]*selectorPool
	index    selector.Index[*selectorPool]
	message  selector.Message // the message that the watcher returned last
	untested []*selectorPool  // the pools whose selectors may match message, and have yet to be tested
	seen     int              // messages examined since wakeLaggards was last called
}

// A selectorPool groups a queue's consumers that have the same selector, so that a new message is
// tested once for all those that are idle.
type selectorPool struct {
	pool
	selector *selector.Selector
	members  int    // attached consumers
	unindex  func() // removes the pool from selectorPools.index
	hasMasks bool   // the selector can skip messages without their payloads; see [queue.Consumer.Masks]
	// declined means that the selector has rejected a message, so wakeLaggards must wake an idle
	// consumer to skip it while its payload is still in memory.
	declined bool
}

// laggardInterval is the number of messages between two calls of wakeLaggards, which lets idle
// consumers skip the messages that their selectors reject.
const laggardInterval = 1024

// wakeLaggards wakes one idle consumer for each selector that may have to read unwanted messages in
// order to skip them. The consumers thus skip these messages while the payloads are still in
// memory, instead of reading them from disk when a wanted message arrives.
func (r *readyConsumers) wakeLaggards() {
	for _, p := range r.selectors.byText {
		if p.declined || !p.hasMasks {
			p.declined = false
			r.wakeFirst(&p.pool)
		}
	}
}

// join adds a consumer's filter to the group of the queue's consumers with the same selector, and
// creates that group if it is the first.
func (w *watch) join(f *filter, hasMasks bool) {
	if w.selectors == nil {
		w.selectors = &selectorPools{byText: map[string]*selectorPool{}}
	}
	x := w.selectors
	f.pool = x.byText[f.text]
	if f.pool == nil {
		f.pool = &selectorPool{selector: f.selector}
		f.pool.unindex, x.byText[f.text] = x.index.Add(f.pool, f.selector), f.pool
	}
	f.pool.members++
	f.pool.hasMasks = hasMasks
}

// leave removes a consumer's filter from the pool of the consumers with its selector.
func (w *watch) leave(f *filter) {
	f.pool.members--
	if f.pool.members == 0 {
		f.pool.unindex()
		delete(w.selectors.byText, f.text)
	}
}

// setWatched records whether a link is an idle consumer that must be woken when a message for it
// arrives.
func (w *watch) setWatched(l *outLink, watched bool) {
	if l.watched == watched {
		return
	}
	change := -1
	l.watched = watched
	if watched {
		change = 1
	}
	w.sleepers += change
	if l.filter != nil {
		w.selecting += change
	}
	if w.watcher == nil {
		w.watcher = l.n.q.Watch()
	}
}

// endIfUnused stops watching the queue for new messages if no consumer depends on it.
func (w *watch) endIfUnused() {
	if w.sleepers > 0 || w.watcher == nil {
		return
	}
	w.watcher.Close()
	w.watcher = nil
	if x := w.selectors; x != nil {
		x.message, x.untested = selector.Message{}, nil
	}
}

// watchNext wakes the consumers that may want the next new message, in about a work quantum at
// most. It reports whether there is more to do.
func (r *readyConsumers) watchNext(k *core, n *node) (more bool) {
	if r.sleepers == 0 {
		return false
	}
	x := r.selectors
	if x == nil || len(x.untested) == 0 {
		m, owner, ok := r.watcher.Next(r.selecting > 0)
		if !ok {
			if !r.watcher.Exhausted() && !k.state.Tired() {
				n.prefetch(k, r.watcher.Missing, &r.loading)
			}
			return !r.watcher.Exhausted() && k.state.Tired()
		}
		k.work++
		if owner != nil {
			if l, _ := owner.Owner.(*outLink); l.watched {
				r.wake(l)
			}
		}
		if owner != nil || r.selecting == 0 {
			return true
		}
		x.seen++
		if x.seen == laggardInterval {
			x.seen = 0
			r.wakeLaggards()
		}
		visits, _ := x.index.Read(&x.message, m.Payload, payload.ShownDeliveryCount(&m), m.Expires, math.MaxInt)
		x.untested = x.index.Candidates(x.untested)
		k.work += (x.message.Cost() + visits) / stepsPerMessage
	}
	r.testCandidates(k)
	return true
}

// stepsPerCandidate is the fixed cost of testing one pool's selector against a message, in selector
// steps.
const stepsPerCandidate = 8

// testCandidates tests the queue's next new message against the selectors that may match it, for
// about one work quantum. It wakes an idle consumer of each selector that matches, or needs too
// long to tell.
func (r *readyConsumers) testCandidates(k *core) {
	x, spent := r.selectors, 0
	for len(x.untested) > 0 && spent < k.workQuantum*stepsPerMessage {
		last := len(x.untested) - 1
		p := x.untested[last]
		x.untested[last], x.untested = nil, x.untested[:last]
		spent += stepsPerCandidate
		if len(p.asleep) == 0 {
			continue
		}
		wanted := p.selector.MatchRead(&x.message, simpleSelectorSteps)
		steps, budget := p.selector.Cost()
		spent += steps
		if wanted || steps > budget {
			r.wakeFirst(&p.pool)
		} else {
			p.declined = true
		}
	}
	k.work += spent / stepsPerMessage
	if len(x.untested) == 0 {
		x.message = selector.Message{} // it would keep the payload in memory
	}
}
