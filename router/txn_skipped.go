package router

import (
	"time"

	"qdrouter/amqp"
)

// Qpid JMS never settles the messages that it consumes between the loss of its routed coordinator
// and its next transaction. These skipped messages would stay unsettled on their private link, and
// they look the same as prefetched ones. This file returns them to their broker (QUEUE 12.7).

// skipPatience is how long the router waits for an acknowledgement that shows which messages a
// consumer has skipped.
const skipPatience = 2 * time.Second

// watchSkipped starts to look for the skipped messages of a session that has declared its first
// transaction since the loss of its coordinator. A consumer that acknowledges nothing within
// skipPatience may have skipped all that it had received, so all of those messages are released.
func (lc *lockedConn) watchSkipped(sess *session) {
	clear(sess.maySkipThrough) // leaves nothing for the timer of an earlier loss
	lastIDs := map[*outLink]amqp.Serial{}
	sess.out.All(func(_ amqp.Serial, dc *deliveryCopy) bool {
		if dc.mayBeSkipped() {
			lastIDs[dc.out] = dc.out.last.id
		}
		return true
	})
	if len(lastIDs) == 0 {
		return
	}
	sess.maySkipThrough = lastIDs
	lc.r.postCall(func(co *core) {
		co.after(skipPatience, func() {
			co.withConnLocked(sess.conn, func(lc *lockedConn, b *batch) {
				for out, last := range lastIDs {
					lc.releaseSkipped(out, last+1, b)
				}
			})
		})
	})
}

// releaseSkipped releases the messages before the delivery id next that a watched consumer may have
// skipped, and stops watching it. The library consumes in order, so if it has acknowledged next, it
// has skipped exactly these messages.
//
// The client is not notified, because Qpid JMS does not acknowledge a settled delivery, and would
// commit without it. If the client still acknowledges a released message, that commit fails.
func (lc *lockedConn) releaseSkipped(out *outLink, next amqp.Serial, b *batch) {
	last, isWatched := out.sess.maySkipThrough[out]
	if !isWatched {
		return
	}
	delete(out.sess.maySkipThrough, out)
	var run settleRun
	for dc := out.first; dc != nil && dc.id.Before(next) && !last.Before(dc.id); {
		following := dc.next
		if dc.mayBeSkipped() {
			out.sess.abandoned.Add(dc.id, nil)
			lc.handleReceiverDisposition(dc, amqp.StateReleased, amqp.CodeReleased, true, &run, b)
		}
		dc = following
	}
	lc.flushSettleRun(&run, b.second)
}

// mayBeSkipped reports whether a sent copy is from a private link and has no disposition.
func (dc *deliveryCopy) mayBeSkipped() bool { return dc.state == nil && dc.source().isPrivate() }
