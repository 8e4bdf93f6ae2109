package router

import (
	"fmt"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A copy is an orphan when the link on which it arrived has ended: no sender will ever settle it,
// and its outcome goes nowhere (RT F56).
//
// If that link came from another router or from a queue, the sender has been notified and may
// deliver the message again, so the router settles the copy at once and forgets it. Any other
// orphan is settled when its receiver gives an outcome. The settlement never repeats that outcome,
// because a receiver that settles second would take it for the sender's confirmation.

func (dc *deliveryCopy) isOrphan() bool { return dc.silence == copyOrphaned }

func (dc *deliveryCopy) setOrphaned() {
	if dc.silence == copyReported {
		dc.clearUnresponsive()
	}
	dc.silence = copyOrphaned
}

// maxOrphans is the most unsettled deliveries that a consumer may hold from links to its queue that
// have ended, and still be connected to a broker again. No broker counts these deliveries, so
// repeated takeovers or deletions of the queue could otherwise accumulate any number (QUEUE 3.14).
const maxOrphans = 10_000

var errTooManyOrphans = &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded,
	Description: fmt.Sprintf("the consumer has not settled over %d deliveries from before an outage, a takeover or a deletion of its queue", maxOrphans)}

// hasTooManyOrphans reports whether the consumer holds more than maxOrphans unsettled deliveries
// whose incoming link has ended. It locks the link's connection.
func (out *outLink) hasTooManyOrphans() bool {
	out.conn.lock()
	defer out.conn.unlock()
	count := 0
	for dc := out.first; dc != nil && count <= maxOrphans; dc = dc.next {
		count += oneIf(dc.isOrphan())
	}
	return count > maxOrphans
}

// orphanDeliveries removes the unsettled deliveries of an in-link and queues the orphaning of their
// copies; multicast copies are settled as modified instead. If the deliveries have copies, only the
// reader may call it.
func (lc *lockedConn) orphanDeliveries(in *inLink, b *batch) {
	for in.first != nil {
		d := in.first
		in.removeUnsettled(d, nil)
		if d.arriving || in.isRouted() { // the copies are aborted, or their link is detached
			continue
		}
		copies := d.copies()
		for i := range copies {
			end := senderDisposition{copy: &copies[i], orphan: true}
			if d.isMulticast {
				end = senderDisposition{copy: &copies[i], state: stateModifiedFailed, settled: true}
			}
			if out := copies[i].out; out != nil {
				b.addSenderDisposition(out.conn, end)
			}
		}
	}
}

// markOrphan marks a copy whose in-link has ended as an orphan, and reports whether the copy is to
// be settled now. A copy from a queue is dropped if it is unsent. If it was sent and is to be
// settled, its id is added to the session's abandoned ids.
func (lc *lockedConn) markOrphan(dc *deliveryCopy, b *batch) bool {
	in, out := dc.d.in, dc.out
	if dc.started && out.sess.out.Get(dc.id) != dc { // the receiver has settled it meanwhile
		return false
	}
	dc.setOrphaned()
	if in.brokerLink.isPrivate() { // an acknowledgement may not have reached the broker
		lc.failWork(dc.state, queuelink.AbandonedReason)
	}
	switch {
	case !in.leadsToBroker():
		return dc.terminal || (in.conn.opts.Role.OfRouters() && !out.usesQueue())
	case !dc.started:
		lc.dropUnsent(dc, b) // the queue delivers it again
		return false
	case out.usesQueue() && out.queueEnd.relay: // the client's router decides, when the link is detached
		return false
	case lc.transactions != nil && !dc.terminal:
		// Qpid JMS does not acknowledge a delivery that is settled, so its transaction would commit
		// without it.
		return false
	}
	out.sess.abandoned.Add(dc.id, nil)
	return true
}

// dropUnsent removes a copy from its link's queue, if it is there, and releases its memory and
// load. It reports no outcome. A delivery to a presettling consumer that has begun stays, because
// nothing else can follow its first frames.
func (lc *lockedConn) dropUnsent(dc *deliveryCopy, b *batch) {
	out := dc.out
	it := out.queue.find(uint32(dc.id))
	if it == nil || it.copy != dc || it.started {
		return
	}
	if s := it.stream; s != nil {
		lc.discardStream(s, b)
	}
	lc.releaseQueued(out, it, b)
	out.queue.remove(it)
	out.noteRemoved(true)
	out.counts.Undelivered--
	out.releaseLoad(dc)
	lc.refreshQueueEnd(&out.link, b)
}
