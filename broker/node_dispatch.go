package broker

import "slices"

// suspend stops dispatch to the queue's consumers until resume is called.
func (n *node) suspend(k *core) (resume func()) {
	n.suspended++
	return func() {
		n.suspended--
		n.touch(k)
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
	if len(n.hungry) <= fewConsumers {
		return 1
	}
	return int(min(max(n.q.Available()/int64(len(n.hungry)), 1), maxRun))
}

// dispatch delivers messages to the ready consumers round-robin, until no messages are left or no consumer can take one.
func (n *node) dispatch(k *core) {
	if n.leaves != 0 || n.suspended > 0 {
		return
	}
	if n.parted {
		n.parted = false
		n.hungry = slices.DeleteFunc(n.hungry, func(l *outLink) bool { return l.gone })
	}
	run, turns := 1, 0 // turns counts down the current round
	for idle := 0; len(n.hungry) > 0 && idle < len(n.hungry); turns-- {
		if turns == 0 {
			run, turns = n.runLength(), len(n.hungry)
		}
		if n.turn >= len(n.hungry) {
			n.turn = 0
		}
		l := n.hungry[n.turn]
		result := sent
		for i := 0; i < run && result == sent; i++ {
			if result = l.deliver(k); result == sent {
				k.work += idle / 16 // polling many consumers with selectors counts as work
				idle = 0
			}
		}
		switch result {
		case sent:
			n.turn++
		case nothing:
			idle++
			n.turn++
		case unfinished:
			n.turn++
			n.again(k)
			return
		case full:
			l.hungry = false
			n.hungry = slices.Delete(n.hungry, n.turn, n.turn+1)
		}
	}
}
