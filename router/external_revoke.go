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
func (c *lockedConn) awaitsRevocation(d *delivery, state amqp.Raw) bool {
	x := d.in.brokerLink
	if x == nil || !x.revocation.unconfirmed {
		return false
	}
	if len(x.revocation.returns) == 0 {
		c.r.postCall(func(r *core) {
			x.revocation.timer = r.after(revocationPatience, func() { r.withConnLocked(x.in.conn, x.endRevocation) })
		})
	}
	x.in.l.RequestEcho()
	x.revocation.returns = append(x.revocation.returns, inDisposition{sess: x.in.sess, first: d.id, last: d.id, state: state, settled: true})
	return true
}

// reviewRevocation handles a flow of the broker.
func (x *brokerFlow) reviewRevocation(c *lockedConn, f *amqp.Flow, b *batch) {
	switch {
	case len(x.revocation.returns) == 0:
	case f.Drain && !x.in.l.Draining: // it answers an earlier drain, and our next flow would replace the request
		x.in.l.RequestEcho()
		b.scheduleFlush(c.Conn)
	case f.LinkCredit == amqp.Some[uint32](0):
		x.endRevocation(c, b)
	}
}

// endRevocation sends the outcomes that have waited.
func (x *brokerFlow) endRevocation(c *lockedConn, b *batch) {
	returns := x.revocation.returns
	x.revocation.unconfirmed, x.revocation.returns = false, nil
	if len(returns) > 0 {
		c.r.postCall(func(*core) { x.revocation.timer.Stop() })
	}
	for i := range returns {
		c.applyInDisposition(&returns[i], b)
		b.scheduleFlush(c.Conn)
	}
}

// holdsReturns reports whether the link's detach must wait for such outcomes.
func (e brokerEnd) holdsReturns() bool {
	if !e.private {
		return false
	}
	defer e.in.conn.lock().unlock()
	return len(e.revocation.returns) > 0
}
