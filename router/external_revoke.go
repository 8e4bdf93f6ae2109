package router

import (
	"time"

	"qdrouter/amqp"
)

// revocationPatience is how long outcomes wait for an external broker to confirm that a link's
// credit is revoked.
const revocationPatience = time.Second

// A revocation delays the released and modified outcomes on a consumer's link to an external broker
// until the broker has confirmed that the link's credit is revoked (QUEUE 12.5). A broker that
// applies the revocation late would otherwise send a returned message again to the consumer that
// has just left, and count a second delivery attempt at the detach. The lock of the broker's
// connection guards it.
type revocation struct {
	unconfirmed bool
	returns     []inDisposition // the outcomes that wait for the confirmation
	timer       *Timer          // runs while returns is not empty; owned by the core
}

// awaitsRevocation defers the settlement of d with state if the revocation of its link's credit is
// unconfirmed, and reports whether it did.
func (lc *lockedConn) awaitsRevocation(d *delivery, state amqp.Raw) bool {
	bl := d.in.brokerLink
	if bl == nil || !bl.revocation.unconfirmed {
		return false
	}
	if len(bl.revocation.returns) == 0 {
		lc.r.postCall(func(co *core) {
			bl.revocation.timer = co.after(revocationPatience, func() { co.withConnLocked(bl.in.conn, bl.endRevocation) })
		})
	}
	bl.in.amqp.RequestEcho()
	bl.revocation.returns = append(bl.revocation.returns, inDisposition{sess: bl.in.sess, first: d.id, last: d.id, state: state, settled: true})
	return true
}

// reviewRevocation sends the deferred outcomes if the broker's flow f confirms that the link has no
// credit.
func (x *brokerFlow) reviewRevocation(lc *lockedConn, f *amqp.Flow, b *batch) {
	switch {
	case len(x.revocation.returns) == 0:
	case f.Drain && !x.in.amqp.Draining: // f answers an earlier drain, and our next flow would replace the echo request
		x.in.amqp.RequestEcho()
		b.scheduleFlush(lc.Conn)
	case f.LinkCredit == amqp.Some[uint32](0):
		x.endRevocation(lc, b)
	}
}

// endRevocation stops waiting for the broker's confirmation, and sends the deferred outcomes.
func (x *brokerFlow) endRevocation(lc *lockedConn, b *batch) {
	returns := x.revocation.returns
	x.revocation.unconfirmed = false
	x.revocation.returns = nil
	if len(returns) > 0 {
		lc.r.postCall(func(*core) { x.revocation.timer.Stop() })
	}
	for i := range returns {
		lc.applyInDisposition(&returns[i], b)
		b.scheduleFlush(lc.Conn)
	}
}

// holdsReturns reports whether released or modified outcomes on the link wait for an external
// broker to confirm that its credit is revoked. They must be sent before the link's detach.
func (be brokerEnd) holdsReturns() bool {
	if !be.private {
		return false
	}
	defer be.in.conn.lock().unlock()
	return len(be.revocation.returns) > 0
}
