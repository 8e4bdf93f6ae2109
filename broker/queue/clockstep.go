package queue

import (
	"math/bits"
	"slices"
)

// A ClockStep is a step of the wall clock, as it concerns one queue. The times at which messages
// expire or are due move with the clock, so that their durations stay the same (QUEUE 13.11).
type ClockStep struct {
	By    int64 // milliseconds; negative for a step back
	Until Seq   // the first message that arrived after the step
	// Latest is the latest time that the clock can have shown just before the step, in Unix milliseconds. A
	// message that arrived later has its times from a clock that was ahead of this one, and keeps them.
	Latest int64
}

// Move returns a time after the step. 0 stays 0, which means none.
func (s ClockStep) Move(at int64) int64 {
	if at == 0 {
		return 0
	}
	return max(1, at+s.By)
}

// MoveTimes moves the times of a message that is in no queue yet.
func (s ClockStep) MoveTimes(m *Message) {
	m.Expires, m.Arrived = s.Move(m.Expires), s.Move(m.Arrived)
	if d, rest := SplitDelay(m.Annotations); d.Due != 0 {
		m.Annotations = Delay{s.Move(d.Due), d.Group}.Annotate(rest)
	}
}

// concerns reports whether a step moves the times of a message. The arrival time identifies a message and
// never moves, so it is first translated by the earlier steps.
func (q *Queue) concerns(step ClockStep, e *entry, s Seq) bool {
	at := e.arrived()
	for _, earlier := range q.clockSteps {
		if s < earlier.Until && at <= earlier.Latest {
			at += earlier.By
		}
	}
	return s < step.Until && at <= step.Latest
}

// FollowStep moves the expiry times of the queue's messages, and reports whether the step concerns a
// message that expires or is delayed. No operation stores that, so the caller must then repeat the call
// whenever it loads the queue.
func (q *Queue) FollowStep(step ClockStep) (matters bool) {
	oldest := step.Until
	q.index.root.retime(func(b *block, e *entry, s Seq) {
		if e.expires == 0 && e.state&delayed == 0 {
			return
		}
		if oldest = min(oldest, s); q.concerns(step, e, s) {
			e.expires, matters = step.Move(e.expires), true
		}
	})
	q.clockSteps = slices.DeleteFunc(q.clockSteps, func(earlier ClockStep) bool { return earlier.Until <= oldest })
	if matters {
		q.clockSteps = append(q.clockSteps, step)
	}
	return matters
}

// MoveDelays moves the due times of the delayed messages, and appends the operations that store them.
// A message that a consumer has returned has got its delay from this clock, whenever it arrived.
// It must precede FollowStep.
func (q *Queue) MoveDelays(ops []Op, step ClockStep) []Op {
	if q.stats.Scheduled == 0 {
		return ops
	}
	q.index.root.retime(func(b *block, e *entry, s Seq) {
		if e.state&(delayed|dequeuing) == delayed && (e.state&returned != 0 || q.concerns(step, e, s)) {
			due := &b.due[b.dueIndex(s)]
			*due = step.Move(*due)
			m, _ := q.Get(s)
			ops = append(ops, Op{Kind: Redeliver, Queue: q.ID, Seq: s, DeliveryCount: m.DeliveryCount, Suspect: m.Suspect, Annotations: m.Annotations})
		}
	})
	return ops
}

// retime lets change alter the times of each message in the block, and then recomputes soonest and
// nextWake. b may be nil.
func (b *block) retime(change func(leaf *block, e *entry, s Seq)) {
	if b == nil {
		return
	}
	b.soonest, b.nextWake = never, never
	for there := b.has[anyState]; there != 0; there &= there - 1 {
		slot := bits.TrailingZeros64(there)
		if b.shift > 0 {
			child := b.children[slot]
			child.retime(change)
			b.soonest, b.nextWake = min(b.soonest, child.soonest), min(b.nextWake, child.nextWake)
			continue
		}
		s, e := b.first+Seq(slot), &b.entries[b.entryIndex(slot)]
		change(b, e, s)
		if e.available() && e.expires != 0 {
			b.soonest = min(b.soonest, e.expires)
		}
		if e.state&delayed != 0 {
			b.nextWake = min(b.nextWake, e.wakeTime(b.due[b.dueIndex(s)]))
		}
	}
}
