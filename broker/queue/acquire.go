package queue

// Acquire hides a message from consumers, for a caller that moves it elsewhere. It fails if the
// message is not available. The caller must remove or release the message later, as a consumer
// does.
func (q *Queue) Acquire(s Seq) (Message, bool) {
	b, i := q.index.find(s)
	if b == nil || q.gone || !b.entries[i].available() {
		return Message{}, false
	}
	return q.acquire(b, i, s), true
}

// acquire marks the available message s, which is entry i of b, as acquired, counts it and returns
// it. The queue may evict its payload from memory.
func (q *Queue) acquire(b *block, i int, s Seq) Message {
	m := q.messageAt(b, i, s)
	q.makeUnavailable(b, i, s, acquired)
	q.stats.Acquired++
	q.stats.Acquires++
	q.maybeEvict(b, i)
	return m
}

// SetAside records that the acquired message s is held by the broker and not by a consumer,
// possibly for a long time. The message then blocks neither its group nor the next active consumer.
func (q *Queue) SetAside(s Seq) {
	if b, i := q.index.find(s); b == nil || b.entries[i].state&(acquired|dequeuing) != acquired {
		return
	}
	x := q.ensureExtras()
	if x.aside == nil {
		x.aside = map[Seq]bool{}
	}
	x.aside[s] = true
	if q.groups != nil {
		q.leaveGroup(s)
	}
}

// endAside stops counting message s as held by the broker instead of a consumer; see
// [Queue.SetAside].
func (q *Queue) endAside(s Seq) {
	if q.extras != nil {
		delete(q.extras.aside, s)
	}
}

// CountAside returns the number of messages that the broker holds instead of a consumer (see
// [Queue.SetAside]), and that are neither released nor removed.
func (q *Queue) CountAside() int {
	if q.extras == nil {
		return 0
	}
	return len(q.extras.aside)
}

// Release makes an acquired message available again at its original position, and ignores any other
// message. c is the consumer that returns it, or nil. With notHere, c does not get it again.
func (q *Queue) Release(s Seq, c *Consumer, notHere bool) {
	b, i := q.index.find(s)
	if b == nil || b.entries[i].state&acquired == 0 {
		return // it was dequeued meanwhile
	}
	q.uncountSettling(&b.entries[i])
	q.endAside(s)
	b.entries[i].state &^= acquired
	q.stats.Acquired--
	q.stats.Releases++
	if c != nil {
		b.entries[i].state |= returned
		if notHere {
			c.exclude(s)
		}
	}
	if q.groups != nil {
		q.returnToGroup(&b.entries[i], s, c != nil && notHere)
	}
	q.makeAvailable(b, i, s)
	q.returnLog.add(q, visit{seq: s})
	q.maybeEvict(b, i)
}

// Hold withholds message s, and the messages after it in delivery order, from consumers while s is
// being requeued, so that no later message overtakes it. Hold(0) lifts the hold.
func (q *Queue) Hold(s Seq) { q.heldFrom, q.heldLevel = s, int8(q.levelOf(s)) }

// Precedes reports whether message a is delivered before message b: by priority level, then by
// arrival.
func (q *Queue) Precedes(a, b Seq) bool {
	if x, y := q.levelOf(a), q.levelOf(b); x != y {
		return x > y
	}
	return a < b
}

// isHeld reports whether a message is withheld from consumers because it, or a message before it,
// is being requeued.
func (q *Queue) isHeld(s Seq, priority int) bool {
	if q.heldFrom == 0 {
		return false
	}
	level := int8(q.level(priority))
	return level < q.heldLevel || (level == q.heldLevel && s >= q.heldFrom)
}

// levelOf returns the priority level of a message. One that is gone has the level of the default
// priority.
func (q *Queue) levelOf(s Seq) int {
	if b, i := q.index.find(s); b != nil {
		return q.level(b.entries[i].priority())
	}
	return q.level(4)
}

// Held reports whether messages are withheld from consumers while an earlier message is being
// requeued; see [Queue.Hold].
func (q *Queue) Held() bool { return q.heldFrom > 0 }
