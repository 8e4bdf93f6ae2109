package router

import (
	"qdrouter/amqp"
)

// A delivery is an unsettled delivery that the router has received and forwards as one or more
// copies. The incoming side holds it in session.in. The outgoing side holds each copy in a link
// queue or in session.out. Once both sides have let go of it, it is recycled or garbage collected.
//
// Life cycle: recordArrival registers it before any receiver can answer. outLink.addUnsettled
// registers a copy when sending starts, and removeUnsettled drops the copy when the receiver
// settles. A batch carries the outcome back, and applyInDisposition settles the delivery.
//
// A delivery with a single copy fills two cache lines, which move between CPUs as it is handled.
type delivery struct {
	in *inLink // the link on which it arrived; nil if this router created the message

	// Guarded by the in-link's connection.
	prev, next     *delivery // list of the link's unsettled deliveries
	id             amqp.Serial
	arrivedAt      uint32 // second of arrival, on the router's clock
	senderUpdated  bool   // a sender's disposition may be in flight to the receivers, so never recycle
	old            bool   // unsettled for long enough to count as stuck; counted in inLink.oldCount
	traced         bool   // the delivery has a span in lockedConn.spans
	isMulticast    bool   // the copies are in multicast, not in single
	creditAdvanced bool   // the sender has regained this delivery's credit before its settlement
	kept           bool   // the message is retained until its queue settles it; see sessionResumption.kept
	concluded      bool   // the external broker has this delivery's outcome, and gets no further disposition
	arriving       bool   // the message's last frame has yet to be handled

	account   *outcomeCounts // the address's counters for the sender's outcome, or nil; set by countOffered
	multicast *multicast     // combines the outcomes of several copies; retained when the delivery is recycled
	single    [1]deliveryCopy
}

// deferredSettlement records a settlement that occurred while the delivery was still arriving.
type deferredSettlement struct {
	receiverSettled bool
	senderSettled   bool
	state           amqp.Raw
}

// deferSettlement records that the sender or a receiver has settled a delivery that is arriving.
func (d *delivery) deferSettlement(by amqp.Role, state amqp.Raw) {
	if d.in.deferred == nil {
		d.in.deferred = map[*delivery]deferredSettlement{}
	}
	was := d.in.deferred[d]
	d.in.deferred[d] = deferredSettlement{was.receiverSettled || by == amqp.RoleReceiver, was.senderSettled || by == amqp.RoleSender, state}
}

// takeDeferred returns and forgets a settlement that occurred while the delivery was still
// arriving.
func (d *delivery) takeDeferred() deferredSettlement {
	was := d.in.deferred[d]
	delete(d.in.deferred, d)
	return was
}

// A deliveryCopy tracks a delivery on one outgoing link, so that the receiver's outcome can be
// passed to the sender. The lock of that link's connection guards it, except that the incoming
// link's reader initializes the copy before handing it over.
type deliveryCopy struct {
	d          *delivery
	out        *outLink
	prev, next *deliveryCopy // list of the link's unsettled copies
	inFlight   *remoteLoad   // counts this copy while it is unsettled (RT F25)
	state      amqp.Raw
	id         amqp.Serial // delivery id on the outgoing session; until started, the position in the link's queue
	started    bool
	terminal   bool // the receiver has sent an outcome
	old        bool // unsettled for long enough to count as stuck; counted in outLink.oldCount
	silence    copyResponse
}

func (d *delivery) copies() []deliveryCopy {
	if d.isMulticast {
		return d.multicast.copies
	}
	return d.single[:]
}

// isUnicast reports whether dc is the copy of a delivery that is not a multicast.
func (dc *deliveryCopy) isUnicast() bool { return dc == &dc.d.single[0] }

// maxFreeDeliveries limits the deliveries that a connection keeps for reuse.
const maxFreeDeliveries = 2048

// recycleDelivery puts a delivery to which neither side refers any more on the free list. It does
// nothing if the list is full, or if a sender's disposition in some batch may still refer to d.
func (lc *lockedConn) recycleDelivery(d *delivery) {
	if d.senderUpdated || len(lc.freeDeliveries) >= maxFreeDeliveries {
		return
	}
	many := d.multicast
	*d = delivery{}
	if many != nil && cap(many.copies) <= 64 {
		clear(many.copies)
		d.multicast = many
	}
	lc.freeDeliveries = append(lc.freeDeliveries, d)
}

// An unsettled delivery is both in its session's table, by id, and in its link's list. The list
// lets a closing link find its deliveries without scanning those of the whole session. The
// connection's mutex guards both.

// addUnsettled registers an unsettled copy whose transfer has started with this delivery id.
func (out *outLink) addUnsettled(id amqp.Serial, dc *deliveryCopy) {
	dc.id = id
	dc.started = true
	dc.prev = out.last
	if dc.prev == nil {
		out.first = dc
	} else {
		dc.prev.next = dc
	}
	out.last = dc
	out.counts.Unsettled++
	out.sess.outDispositionCache.invalidate(id)
	out.sess.out.Put(id, dc)
}

// removeUnsettled unregisters a copy that addUnsettled registered.
func (out *outLink) removeUnsettled(dc *deliveryCopy) {
	if out.hasReceipts {
		out.endReceipt(dc)
	}
	if dc.silence != copyAwaited {
		dc.clearUnresponsive()
	}
	if dc.old {
		dc.old = false
		out.oldCount--
		if out.lastOld == dc {
			out.lastOld = dc.prev
		}
	}
	if dc.prev == nil {
		out.first = dc.next
	} else {
		dc.prev.next = dc.next
	}
	if dc.next == nil {
		out.last = dc.prev
	} else {
		dc.next.prev = dc.prev
	}
	dc.prev = nil
	dc.next = nil
	out.counts.Unsettled--
	out.sess.out.Take(dc.id)
	if out.first == nil && out.usesQueue() {
		out.queueEnd.shards.turn.reviewIfAwaited()
	}
}

// removeUnsettled unregisters a delivery that recordArrival registered, ends its tracing span, and
// accounts for credit that was granted in advance. state is its outcome, or nil if it has none.
func (in *inLink) removeUnsettled(d *delivery, state amqp.Raw) {
	if d.kept {
		d.takeKept().Forget()
	}
	in.unregister(d, state)
}

// unregister removes an unsettled delivery from its link and session. Unlike removeUnsettled, it
// keeps a message that the router retains for sending to its queue again.
func (in *inLink) unregister(d *delivery, state amqp.Raw) {
	if d.traced {
		in.conn.locked.endSpan(d, state)
	}
	if d.creditAdvanced {
		in.credit.Remove(1)
		in.advancedUnsettled.Add(-1)
	}
	if d.old {
		d.old = false
		in.oldCount--
		if in.lastOld == d {
			in.lastOld = d.prev
		}
	}
	if d.prev == nil {
		in.first = d.next
	} else {
		d.prev.next = d.next
	}
	if d.next == nil {
		in.last = d.prev
	} else {
		d.next.prev = d.prev
	}
	d.prev = nil
	d.next = nil
	in.window.large.remove(d.id)
	in.counts.Unsettled--
	in.sess.in.Take(d.id)
}
