package queue

import (
	"math/bits"
	"slices"
)

// A delayed message has its place in the index like any other, and counts towards the limits. Its
// leaf keeps the due time, and every block the earliest time below it, so a message that waits
// takes 8 bytes more and no work.

// NextWake returns when to call Wake next, in Unix milliseconds. It returns 0 if no message is
// delayed.
func (q *Queue) NextWake() int64 {
	if q.stats.Scheduled == 0 {
		return 0
	}
	return q.index.root.nextWake
}

// Wake ends the delay of up to most messages, in arrival order, and returns their number. now is in
// Unix milliseconds. A delay ends when the message is due, or when it expires, so that
// [Queue.Expired] finds it.
func (q *Queue) Wake(now int64, most int) int {
	if q.stats.Scheduled == 0 {
		return 0
	}
	return q.wake(q.index.root, now, most)
}

// wake ends the delay of up to most due messages in block b, and returns their number. It makes
// nextWake exact again, since removing a message does not update it.
func (q *Queue) wake(b *block, now int64, most int) (woken int) {
	if b.nextWake > now {
		return 0
	}
	next := int64(never)
	for there := b.has[delayedSet]; there != 0; there &= there - 1 {
		if woken == most {
			return woken
		}
		slot := bits.TrailingZeros64(there)
		if b.shift > 0 {
			woken += q.wake(b.children[slot], now, most-woken)
			next = min(next, b.children[slot].nextWake)
			continue
		}
		s, i := b.first+Seq(slot), b.entryIndex(slot)
		if at := b.entries[i].wakeTime(b.due[b.dueIndex(s)]); at > now {
			next = min(next, at)
			continue
		}
		q.endDelay(b, i, s)
		woken++
	}
	b.nextWake = next
	return woken
}

// wakeTime returns when the message's delay ends: at due, or at its expiry if that is earlier.
func (e *entry) wakeTime(due int64) int64 {
	if e.expires != 0 {
		return min(due, e.expires)
	}
	return due
}

// dueIndex returns the index in a leaf's due of message s.
func (b *block) dueIndex(s Seq) int { return bits.OnesCount64(b.has[delayedSet] & (1<<b.slot(s) - 1)) }

// startDelay hides message s, entry i of leaf b, from consumers until d.Due, and blocks its group
// if d names one.
func (q *Queue) startDelay(b *block, i int, s Seq, d Delay) {
	q.makeUnavailable(b, i, s, delayed)
	b.due = slices.Insert(b.due, b.dueIndex(s), d.Due)
	b.add(delayedSet, s)
	at := b.entries[i].wakeTime(d.Due)
	for above := b; above != nil; above = above.parent {
		above.nextWake = min(above.nextWake, at)
	}
	q.stats.Scheduled++
	if d.Group != 0 {
		q.blockGroup(s, d.Group)
	}
}

// endDelay shows a delayed message to consumers, including those that have passed its position, and
// unblocks its group.
func (q *Queue) endDelay(b *block, i int, s Seq) {
	q.forgetDelay(b, s)
	b.entries[i].state &^= delayed
	q.makeAvailable(b, i, s)
	q.returnLog.add(q, visit{seq: s})
	if q.groups != nil {
		q.unblockGroup(s)
	}
}

// forgetDelay removes a message's due time from its leaf and stops counting it as scheduled. It
// leaves the delayed flag set.
func (q *Queue) forgetDelay(b *block, s Seq) {
	at := b.dueIndex(s)
	b.due = slices.Delete(b.due, at, at+1)
	if 4*len(b.due) <= cap(b.due) {
		b.due = append([]int64(nil), b.due...)
	}
	b.remove(delayedSet, s)
	q.stats.Scheduled--
}
