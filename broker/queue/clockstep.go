package queue

import (
	"cmp"
	"maps"
	"math/bits"
	"slices"
)

// Origins says which clocks a message's expiry and due times come from, which decides whether a step of the broker's
// clock moves them (QUEUE 13.11). It is not stored: the zero value means that the broker does not know.
type Origins uint8

const (
	OwnExpiry     Origins = 1 << iota // the expiry time is by this broker's clock
	ForeignExpiry                     // the expiry time is by another clock
	OwnDue                            // the due time is by this broker's clock

	originBits = 3
)

// SetExpiry sets the expiry time. own says whether that time is by this broker's clock.
func (m *Message) SetExpiry(at int64, own bool) {
	m.Expires, m.Origins = at, m.Origins&OwnDue|ForeignExpiry
	if own {
		m.Origins ^= ForeignExpiry | OwnExpiry
	}
}

// A ClockStep is a step of the wall clock, as it concerns one queue.
type ClockStep struct {
	By     int64    // milliseconds; negative for a step back
	Latest int64    // the latest time that the clock can have shown just before the step, in Unix milliseconds
	Until  Seq      // the first message that arrived after the step
	Kept   [][2]Seq `json:",omitempty"` // the first and last of each run of messages that keep their expiry times, in order
}

// move returns a time after the step. 0 stays 0, which means none.
func (s ClockStep) move(at int64) int64 {
	if at == 0 {
		return 0
	}
	return max(1, at+s.By)
}

// movesExpiry reports whether the step moves an expiry time. One of unknown origin only moves forward, so that its message
// cannot expire early. It stays if the message arrived in the future of the clock, which shows that it is not by this clock.
func (s ClockStep) movesExpiry(o Origins, arrived int64) bool {
	return o&OwnExpiry != 0 || (o&ForeignExpiry == 0 && s.By > 0 && arrived <= s.Latest)
}

// keeps reports whether a message is in s.Kept.
func (s ClockStep) keeps(seq Seq) bool {
	i, _ := slices.BinarySearchFunc(s.Kept, seq, func(run [2]Seq, seq Seq) int { return cmp.Compare(run[1], seq) })
	return i < len(s.Kept) && s.Kept[i][0] <= seq
}

// MoveTimes moves the times of a message that is in no queue yet.
func (s ClockStep) MoveTimes(m *Message) {
	if s.movesExpiry(m.Origins, m.Arrived) {
		m.Expires = s.move(m.Expires)
	}
	m.Arrived = s.move(m.Arrived)
	if m.Origins&OwnDue != 0 {
		m.Annotations = s.moveDelay(m.Annotations)
	}
}

// moveDelay returns annotations whose delay, if they have one, has moved.
func (s ClockStep) moveDelay(annotations []byte) []byte {
	d, rest := SplitDelay(annotations)
	return Delay{s.move(d.Due), d.Group}.Annotate(rest)
}

// movedArrival returns a message's arrival time, translated by the steps since. The stored time identifies the
// message, and never moves.
func (q *Queue) movedArrival(e *entry, s Seq) int64 {
	at := e.arrived()
	for _, step := range q.clockSteps {
		if s < step.Until && at <= step.Latest {
			at += step.By
		}
	}
	return at
}

// PlanStep returns a step that has just happened with its Until and Kept for this queue.
func (q *Queue) PlanStep(step ClockStep) ClockStep {
	step.Until, step.Kept = q.Next(), nil
	inRun := false
	q.index.root.retime(func(_ *block, e *entry, s Seq) {
		switch {
		case e.expires == 0:
		case step.movesExpiry(e.origins(), q.movedArrival(e, s)):
			inRun = false
		case inRun:
			step.Kept[len(step.Kept)-1][1] = s
		default:
			step.Kept, inRun = append(step.Kept, [2]Seq{s, s}), true
		}
	})
	return step
}

// FollowStep moves the expiry times by a result of PlanStep, and reports whether a message from before the step has
// one. No operation stores the move, so the caller must then repeat the call whenever it loads the queue.
func (q *Queue) FollowStep(step ClockStep) (matters bool) {
	oldest := step.Until
	q.index.root.retime(func(_ *block, e *entry, s Seq) {
		if e.expires == 0 || s >= step.Until {
			return
		}
		if oldest = min(oldest, s); !step.keeps(s) {
			e.expires = step.move(e.expires)
		}
	})
	step.Kept = nil // movedArrival does not need it
	q.clockSteps = slices.DeleteFunc(append(q.clockSteps, step), func(s ClockStep) bool { return s.Until <= oldest })
	return oldest < step.Until
}

// HasDelays reports whether a message is delayed, or will be once the proposed operations are applied.
func (q *Queue) HasDelays() bool {
	return q.stats.Scheduled > 0 || (q.extras != nil && len(q.extras.proposedDelays) > 0)
}

// MoveDelays moves the due times that are by this broker's clock, and appends the operations that store them.
func (q *Queue) MoveDelays(ops []Op, step ClockStep) []Op {
	q.index.root.retime(func(b *block, e *entry, s Seq) {
		if e.state&(delayed|dequeuing) == delayed && e.origins()&OwnDue != 0 {
			due := &b.due[b.dueIndex(s)]
			*due = step.move(*due)
			m, _ := q.Get(s)
			ops = append(ops, Op{Kind: Redeliver, Queue: q.ID, Seq: s, DeliveryCount: m.DeliveryCount, Suspect: m.Suspect, Annotations: m.Annotations})
		}
	})
	if x := q.extras; x != nil {
		for _, s := range slices.Sorted(maps.Keys(x.proposedDelays)) {
			op := x.proposedDelays[s]
			op.Annotations = step.moveDelay(op.Annotations)
			x.proposedDelays[s], ops = op, append(ops, op)
		}
	}
	return ops
}

// movedAnnotations returns the annotations of a Redeliver that is being applied. Its delay has moved with the
// steps of the clock since it was proposed.
func (q *Queue) movedAnnotations(op *Op) []byte {
	if x := q.extras; x != nil && parseDelay(op.Annotations).Due != 0 {
		if proposed, ok := x.proposedDelays[op.Seq]; ok {
			delete(x.proposedDelays, op.Seq)
			return proposed.Annotations
		}
	}
	return op.Annotations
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
