package broker

import "slices"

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

// runLength is how many messages each consumer may get in its turn of the next round.
func (n *node) runLength() int {
	if len(n.readyConsumers) <= fewConsumers {
		return 1
	}
	return int(min(max(n.q.Available()/int64(len(n.readyConsumers)), 1), maxRun))
}

// dispatch delivers messages to the ready consumers round-robin, until no messages are left, no consumer can take one, or the rest
// of the work is deferred. Blocked consumers leave the ready list. It does nothing during a handover or a suspension.
func (n *node) dispatch(k *core) {
	if n.handoverDeadline != 0 || n.suspended > 0 || !n.wakeDelayed(k) {
		return
	}
	if n.hasDetachedConsumers {
		n.hasDetachedConsumers = false
		n.readyConsumers = slices.DeleteFunc(n.readyConsumers, func(l *outLink) bool { return l.detached })
	}
	run, turns := 1, 0 // turns counts down the current round
	for idle := 0; len(n.readyConsumers) > 0 && idle < len(n.readyConsumers); turns-- {
		if turns == 0 {
			run, turns = n.runLength(), len(n.readyConsumers)
		}
		if n.nextConsumer >= len(n.readyConsumers) {
			n.nextConsumer = 0
		}
		l := n.readyConsumers[n.nextConsumer]
		result := deliverSent
		for i := 0; i < run && result == deliverSent; i++ {
			if result = l.deliver(k); result == deliverSent {
				k.work += idle / 16 // polling many consumers with selectors counts as work
				idle = 0
			}
		}
		switch result {
		case deliverSent:
			n.nextConsumer++
		case deliverNoMessage:
			idle++
			n.nextConsumer++
		case deliverDeferred:
			n.nextConsumer++
			n.deferService(k)
			return
		case deliverBlocked:
			l.ready = false
			n.readyConsumers = slices.Delete(n.readyConsumers, n.nextConsumer, n.nextConsumer+1)
		}
	}
}
