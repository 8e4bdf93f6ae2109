package router

import "qdrouter/amqp"

// A copy is an orphan when the link on which it arrived has ended: no sender will ever settle it, and its outcome goes nowhere (RT
// F56).
//
// If that link came from another router or from a queue, the sender has been notified and may deliver the message again, so the
// router settles the copy at once and forgets it. Any other orphan is settled when its receiver gives an outcome. The settlement
// never repeats that outcome, because a receiver that settles second would take it for the sender's confirmation.

func (st *copyState) orphan() bool { return st.silence == copyOrphaned }

// orphanDeliveries ends the unsettled deliveries of an in-link. If they have copies, only the reader may call it.
func (c *sender) orphanAll(in *inLink, b *batch) {
	for in.first != nil {
		d := in.first
		in.leave(d, nil)
		if d.arriving != nil || in.pair != nil { // the copies are aborted, or their link is detached
			continue
		}
		copies := d.copies()
		for i := range copies {
			end := senderEnd{copy: &copies[i], orphan: true}
			if d.spread {
				end = senderEnd{copy: &copies[i], state: stateModifiedFailed, settled: true}
			}
			if out := copies[i].out; out != nil {
				b.end(out.conn, end)
			}
		}
	}
}

// markOrphan handles a copy whose in-link has ended, and reports whether it is to be settled now.
func (c *sender) orphaned(st *copyState, b *batch) bool {
	in, out := st.d.in, st.out
	if st.started && out.sess.out.Get(st.id) != st { // the receiver has settled it meanwhile
		return false
	}
	if st.silence == copyReported {
		st.endSilence()
	}
	st.silence = copyOrphaned
	switch {
	case in.far == nil:
		return st.terminal || (in.conn.o.Role.OfRouters() && out.direct == nil)
	case !st.started:
		c.dropUnsent(st, b) // the queue delivers it again
		return false
	case out.direct != nil && out.direct.relay: // the client's router decides, when the link is detached
		return false
	case c.transactions != nil && !st.terminal:
		// Qpid JMS does not acknowledge a delivery that is settled, so its transaction would commit without it.
		return false
	}
	out.sess.forgotten.add(st.id)
	return true
}

// dropUnsent removes a copy from its link's queue.
func (c *sender) dropUnsent(st *copyState, b *batch) {
	out := st.out
	it := out.queue.find(uint32(st.id))
	if it == nil || it.copy != st {
		return
	}
	if s := it.stream; s != nil {
		s.dead = true
		c.drop(s, b)
	}
	c.discharge(out, it)
	out.queue.remove(it)
	out.counts.Undelivered--
	out.unload(st)
	c.refreshDirect(&out.link, b)
}

// An idRange is the smallest range that covers the delivery ids added to it. The zero value is empty.
type idRange struct {
	first, last amqp.Serial
	some        bool
}

func (r *idRange) add(id amqp.Serial) {
	if !r.some || id.Before(r.first) {
		r.first = id
	}
	if !r.some || r.last.Before(id) {
		r.last = id
	}
	r.some = true
}

func (r *idRange) overlaps(first, last amqp.Serial) bool {
	return r.some && !last.Before(r.first) && !r.last.Before(first)
}
