package router

import (
	"math"

	"qdrouter/address"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/bindstate"
)

// A sendBuffer has no copy of a presettled message, nor of one whose sender has closed. Such messages can wait long in a broker link that
// lacks credit, because the queue is paused or full, or an interior router limits this router's rate. If the link ends first, they return to
// the buffer (QUEUE 9.3).

// An unsentMessage has been in the queue of a broker link that has ended. Its number is that of the last numbered message up to it.
type unsentMessage struct {
	*keptMessage
	orphan      bool // it is unsettled, and its sender's link has ended
	holdsCredit bool // of an anonymous sender
}

// saveUnsent copies the messages of a closing link that only takeBackUnsent can recover, and removes them from its queue.
func (c *lockedConn) saveUnsent(out *outLink) {
	x := out.brokerLink
	if out.onLoss != returnOnLoss || c.r.stopping.Load() {
		return
	}
	x.outClosed.Store(true)
	old, number := out.queue, out.queue.numberBefore()
	out.queue = linkQueue{}
	for it := range old.all() {
		if it.tag != nil {
			number, _ = queuelink.ParseNumber(it.tag)
		}
		if !out.isUnrecoverable(it) || it.started || it.stream != nil || isTransactional(it.state) {
			out.queue.push(*it)
			continue
		}
		k := newKept(len(it.data))
		k.content, k.format, k.group, k.via, k.number = append(k.content, it.data...), it.format, unknownGroup, x, number
		x.unsent = append(x.unsent, unsentMessage{k, !it.settled, it.creditTo != nil})
		c.releaseQueued(out, it)
		out.releaseLoad(it.copy)
	}
}

// numberBefore returns a number that no message exceeds which has left the queue, and all in the queue do.
func (q *linkQueue) numberBefore() uint64 {
	for it := range q.all() {
		if number, _ := queuelink.ParseNumber(it.tag); number > 0 {
			return number - 1
		}
	}
	return math.MaxUint64
}

// takeBackUnsent puts the saved messages of a link that has ended into the sendBuffer, each at its place among those that wait.
func (x *brokerLink) takeBackUnsent() {
	b := x.binding
	x.out.conn.lock()
	unsent := x.unsent
	x.unsent = nil
	x.out.conn.unlock()
	if len(unsent) == 0 {
		return
	}
	if b.State == bindstate.Closed && b.mayFlush() && mayPass(x.failure) && b.r.budget.HalfOfReserveFree() {
		b = b.successor()
		defer b.reconcile()
	}
	dropped := 0
	b.r.withConnLocked(b.client.conn, func(c *lockedConn, work *batch) {
		s := b.kept
		next, unpaid := s.first, b.flushing && s.first == nil
		for _, m := range unsent {
			if s.in.anonymous && !m.holdsCredit { // its sender has settled it, and must not get its credit twice
				s.in.advancedCredit++
			}
			if s.refusal != nil || (m.orphan && !s.in.leftInOrder()) || !c.mayKeep(s.in, len(m.content), true, false) {
				dropped++
				m.releaseBuffers()
				work.dropPresettled(s.in)
				continue
			}
			next = m.successorFrom(next)
			c.insertKept(s, m.keptMessage, next)
		}
		if unpaid && s.last != nil {
			c.chargeKept(s.last, flushOverhead)
		}
		s.hold()
	})
	if dropped > 0 {
		b.noteFailure(MessagesDropped, dropped, notSent)
	}
}

// successorFrom returns the entry before which the message belongs, which is k or a later one, or nil for the end of the buffer. It follows
// the earlier messages of its link, and precedes the later ones and those that have never been sent. An incomplete message stays the last.
func (m unsentMessage) successorFrom(k *keptMessage) *keptMessage {
	for later := k; later != nil && !later.incomplete; later = later.next {
		if later.via == m.via && later.number <= m.number {
			k = later.next
		}
	}
	for k != nil && !k.incomplete && k.via != nil && k.via != m.via {
		k = k.next
	}
	return k
}

// successor returns a binding for the unsent messages of b, which has ended with its client's link. It is leaving from the start.
func (b *queueBinding) successor() *queueBinding {
	next := b.r.newBinding(b.Kind, b.client, address.NameOf(b.name))
	next.State, next.Node, next.fed, next.flushing = bindstate.Leaving, b.Node, b.fed, true
	if b.Kind == bindstate.Anonymous {
		next.anonymous = &anonymousRoute{directEnd: directEnd{kept: next.kept}}
	}
	next.holdEntry()
	next.limitLeaving(true)
	return next
}
