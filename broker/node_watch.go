package broker

import (
	"math"

	"qdrouter/broker/internal/payload"
	"qdrouter/broker/queue"
	"qdrouter/broker/selector"
)

// A watch wakes the sleeping consumers that have a selector or own message groups. It looks at each new message once, for all of them.
type watch struct {
	watcher   *queue.Watcher // nil unless sleepers is above 0, or was since the last dispatch
	sleepers  int            // with a selector or groups
	selecting int            // sleepers with a selector
	loading   bool           // payloads are being read for the watcher
	selectors *selectorPools // nil until a consumer has a selector
}

// selectorPools are the pools of the consumers with selectors.
type selectorPools struct {
	byText   map[string]*selectorPool
	index    selector.Index[*selectorPool]
	message  selector.Message // the one that the watcher has seen last
	untested []*selectorPool  // its candidates that are still to be tested
	seen     int              // messages, since wakeLaggards was last called
}

// A selectorPool is the pool of the consumers that have one selector.
type selectorPool struct {
	pool
	selector *selector.Selector
	members  int    // attached consumers
	unindex  func() // removes it from the index
	hasMasks bool   // see [queue.Consumer.Masks]
	declined bool   // it was tested for a message and has not wanted it, since wakeLaggards was last called
}

// laggardInterval is the number of messages between two calls of wakeLaggards.
const laggardInterval = 1024

// wakeLaggards wakes the pools that may have to read unwanted messages in order to skip them. They do so while the payloads are in memory,
// and not when a wanted message has arrived.
func (r *readyConsumers) wakeLaggards() {
	for _, p := range r.selectors.byText {
		if p.declined || !p.hasMasks {
			p.declined = false
			r.wakeFirst(&p.pool)
		}
	}
}

// join adds a consumer's filter to the pool of its selector.
func (w *watch) join(f *filter, hasMasks bool) {
	if w.selectors == nil {
		w.selectors = &selectorPools{byText: map[string]*selectorPool{}}
	}
	x := w.selectors
	if f.pool = x.byText[f.text]; f.pool == nil {
		f.pool = &selectorPool{selector: f.selector}
		f.pool.unindex, x.byText[f.text] = x.index.Add(f.pool, f.selector), f.pool
	}
	f.pool.members++
	f.pool.hasMasks = hasMasks
}

// leave undoes join.
func (w *watch) leave(f *filter) {
	if f.pool.members--; f.pool.members == 0 {
		f.pool.unindex()
		delete(w.selectors.byText, f.text)
	}
}

// setWatched records whether a link is a sleeper that the watch has to wake.
func (w *watch) setWatched(l *outLink, watched bool) {
	if l.watched == watched {
		return
	}
	change := -1
	if l.watched = watched; watched {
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

// endIfUnused stops watching if no consumer depends on it.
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

// watchNext wakes the consumers that may want the next new message, in about a work quantum at most. It reports whether there is more to do.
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
		if x.seen++; x.seen == laggardInterval {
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

// stepsPerCandidate is the cost of a test besides the selector's own steps.
const stepsPerCandidate = 8

// testCandidates wakes the pools whose selectors match the watcher's latest message, or need too long to tell.
func (r *readyConsumers) testCandidates(k *core) {
	x, spent := r.selectors, 0
	for len(x.untested) > 0 && spent < k.workQuantum*stepsPerMessage {
		last := len(x.untested) - 1
		p := x.untested[last]
		x.untested[last], x.untested = nil, x.untested[:last]
		if spent += stepsPerCandidate; len(p.asleep) == 0 {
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
