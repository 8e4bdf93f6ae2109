package broker

import (
	"time"
)

// suspend stops dispatch to the queue's consumers until resume is called, once and with the lock
// held. Suspensions nest.
func (n *node) suspend(k *core) (resume func()) {
	n.suspended++
	return func() {
		n.suspended--
		n.schedule(k)
	}
}

// With more than fewConsumers ready consumers, each gets its share of the available messages
// consecutively, up to maxRun. The shares are the same as with one message at a time, and
// consecutive deliveries can be settled as one range (QUEUE 3.8).
const (
	fewConsumers = 16
	maxRun       = 32
)

// runLength returns how many consecutive messages each consumer may get in the next round, given
// the number of ready consumers.
func (n *node) runLength(consumers int) int {
	if consumers <= fewConsumers {
		return 1
	}
	return int(min(max(n.q.Available()/int64(consumers), 1), maxRun))
}

// dispatch delivers messages to the ready consumers in turn, until no messages are left, no
// consumer can take one, or the rest of the work is deferred. It skips the idle consumers that no
// message has woken. It does nothing during a handover, a suspension or a burst of its topic.
func (n *node) dispatch(k *core) {
	if n.handoverDeadline != 0 || n.suspended > 0 || n.subscription.awaitsBurst(k) || !n.scanValues(k) || !n.wakeDelayed(k) || n.ready == nil {
		return
	}
	r := n.ready
	if single := n.q.Definition.SingleActiveConsumer; single != r.single { // the setting determines the consumers' pools, so all must be assigned again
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
	r.endIfUnused()
	if len(n.receivers) == 0 {
		n.ready = nil
	}
}

// serveAwake delivers in round-robin order to the consumers that may have a message to take, until
// none is left. It reports false if the work budget is used up first. After each consumer that got
// a message, it checks whether a new message is for an idle consumer with a selector or message
// group, so that those get their share.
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
			sent++
			if sent == run || l.consumer.HasGroups() { // further messages would make this consumer the owner of the next groups too
				break
			}
			result = l.deliver(k)
		}
		watches = sent > 0
		if watches {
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

// consumers returns the scheduler of the queue's consumers that have credit, which it allocates on
// first use.
func (n *node) consumers() *readyConsumers {
	if n.ready == nil {
		n.ready = &readyConsumers{}
	}
	return n.ready
}

// yieldSuspended briefly releases the broker's lock, if the work quantum is used up, while a run of
// messages is requeued. Dispatch is suspended meanwhile, because newer messages would overtake the
// rest of the run.
func (n *node) yieldSuspended(k *core, y yielder) {
	if y.due() {
		defer n.suspend(k)()
		y.yieldIfDue()
	}
}

// A wakeTimer schedules a queue when its next delayed message is due.
type wakeTimer struct {
	timer *time.Timer
	due   int64 // the due time that it is set for, in Unix milliseconds; 0 = it has fired
}

// maxWakeInterval is the longest wait of a wakeTimer, in milliseconds. A timer does not count the time
// for which the machine is suspended, so this bounds how late a delayed message is after a resume.
const maxWakeInterval = 10_000

// wakeDelayed makes the delayed messages that are due available, removes expired ones, and sets the
// timer for the next due time. If it reaches maxDispatchWork, it defers the node and reports false:
// dispatch must then wait, or later messages would overtake the remaining due ones.
func (n *node) wakeDelayed(k *core) bool {
	next := n.q.NextWake()
	if next != 0 && next <= k.now {
		woken := n.q.Wake(k.now, k.maxDispatchWork())
		k.work += woken / 8
		if woken == k.maxDispatchWork() {
			n.deferService(k)
			return false
		}
		n.discards.expire(k, n)
		next = n.q.NextWake()
	}
	if next != 0 && (n.wake == nil || n.wake.due == 0 || next < n.wake.due) {
		n.setWakeTimer(k, next)
	}
	return true
}

// setWakeTimer has the node scheduled at due, in Unix milliseconds, or after maxWakeInterval if
// that is sooner. It replaces the previous setting.
func (n *node) setWakeTimer(k *core, due int64) {
	wait := time.Duration(min(due-k.now, maxWakeInterval)) * time.Millisecond
	if n.wake != nil {
		n.wake.due = due
		n.wake.timer.Reset(wait)
		return
	}
	b := k.Broker
	n.wake = &wakeTimer{due: due, timer: time.AfterFunc(wait, func() {
		k := b.lock()
		defer k.unlock()
		n.wake.due = 0
		if !k.closed && !n.q.Gone() {
			n.schedule(k)
		}
	})}
}
