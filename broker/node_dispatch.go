package broker

// suspend stops dispatch to the queue's consumers until resume is called, once and with the lock held. Suspensions nest.
func (n *node) suspend(k *core) (resume func()) {
	n.suspended++
	return func() {
		n.suspended--
		n.schedule(k)
	}
}

// With more than fewConsumers ready, each gets its share of the available messages consecutively, up to maxRun. The shares are the
// same as with one message at a time, and settlements keep their ranges (QUEUE 3.8).
const (
	fewConsumers = 16
	maxRun       = 32
)

// runLength is how many messages each of so many consumers may get in its turn of the next round.
func (n *node) runLength(consumers int) int {
	if consumers <= fewConsumers {
		return 1
	}
	return int(min(max(n.q.Available()/int64(consumers), 1), maxRun))
}

// dispatch delivers messages to the ready consumers in turn, until no messages are left, no consumer can take one, or the rest of the work
// is deferred. It asks only the consumers that are awake or waiting. It does nothing during a handover or a suspension.
func (n *node) dispatch(k *core) {
	if n.handoverDeadline != 0 || n.suspended > 0 || !n.scanValues(k) || !n.wakeDelayed(k) || n.ready == nil {
		return
	}
	r := n.ready
	if single := n.q.Definition.SingleActiveConsumer; single != r.single { // that changes who can answer for whom
		r.single = single
		for l := range n.receivers {
			if l.place != nil {
				r.wake(l)
			}
		}
	}
	for len(r.waiting) > 0 {
		r.wake(r.waiting[len(r.waiting)-1])
	}
	if !r.serveAwake(k, n) {
		n.deferService(k)
	}
	if r.endIfUnused(); len(n.receivers) == 0 {
		n.ready = nil
	}
}

// serveAwake gives turns to the consumers until none is awake. It reports false if the work budget is used up first. The watch takes a step
// after each turn with a message, so that sleepers get their share.
func (r *readyConsumers) serveAwake(k *core, n *node) (done bool) {
	run, turns := 1, 0 // turns counts down the current round
	for watches := true; ; {
		if watches || len(r.awake) == 0 {
			more := r.watchNext(k, n)
			if len(r.awake) == 0 && (!more || k.work >= k.maxDispatchWork() || k.state.Tired()) {
				return !more
			}
		}
		if len(r.awake) == 0 {
			continue
		}
		if turns == 0 {
			run, turns = n.runLength(r.count), r.count
		}
		l, sent := r.awake[0], 0
		r.followScout(l)
		result := l.deliver(k)
		for result == deliverSent {
			if sent++; sent == run || l.consumer.HasGroups() { // a run would give it the next groups too
				break
			}
			result = l.deliver(k)
		}
		if watches = sent > 0; watches {
			turns--
		}
		if l.detached {
			continue
		}
		if sent > 0 || result == deliverDeferred {
			r.endTurn(l)
		}
		switch result {
		case deliverSent:
		case deliverExhausted, deliverLater:
			r.rest(l, result == deliverExhausted)
		case deliverBlocked:
			r.remove(l)
		case deliverDeferred:
			return false
		}
	}
}
