package router

import (
	"time"

	"qdrouter/amqp"
)

// A broker that applies a revocation late would send a returned message again to the consumer that has just left, and count a second
// attempt at the detach. So those outcomes wait until it has confirmed the revocation (QUEUE 12.5).

// revocationPatience bounds that wait.
const revocationPatience = time.Second

// A revocation is that state of a private link. The lock of the broker's connection guards it.
type revocation struct {
	unconfirmed bool
	returns     []inDisposition // that wait
	timer       *Timer          // runs while there are some; belongs to the core
}

// awaitsRevocation reports whether it has taken over the settlement of a delivery.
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

// reviewRevocation handles a flow of the broker.
func (x *brokerFlow) reviewRevocation(lc *lockedConn, f *amqp.Flow, b *batch) {
	switch {
	case len(x.revocation.returns) == 0:
	case f.Drain && !x.in.amqp.Draining: // it answers an earlier drain, and our next flow would replace the request
		x.in.amqp.RequestEcho()
		b.scheduleFlush(lc.Conn)
	case f.LinkCredit == amqp.Some[uint32](0):
		x.endRevocation(lc, b)
	}
}

// endRevocation sends the outcomes that have waited.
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

// holdsReturns reports whether the link's detach must wait for such outcomes.
func (be brokerEnd) holdsReturns() bool {
	if !be.private {
		return false
	}
	defer be.in.conn.lock().unlock()
	return len(be.revocation.returns) > 0
}
