package router

import (
	"time"

	"qdrouter/amqp"
)

// A broker that applies a revocation late would send a failed message again to the consumer that has just crashed, and count a second
// attempt at the detach. So those outcomes wait until it has confirmed the revocation (QUEUE 12.5).

// revocationPatience bounds that wait.
const revocationPatience = time.Second

// A revocation is that state of a private link. The lock of the broker's connection guards it.
type revocation struct {
	unconfirmed bool
	failed      []amqp.Serial // deliveries whose outcome waits
}

// awaitsRevocation reports whether it has taken over the settlement of a delivery.
func (c *lockedConn) awaitsRevocation(d *delivery, state amqp.Raw) bool {
	x := d.in.brokerLink
	if x == nil || !x.revocation.unconfirmed || string(state) != string(stateModifiedFailed) {
		return false
	}
	if len(x.revocation.failed) == 0 {
		x.in.l.RequestEcho()
		c.r.postCall(func(r *core) {
			r.after(revocationPatience, func() { r.withConnLocked(x.in.conn, x.endRevocation) })
		})
	}
	x.revocation.failed = append(x.revocation.failed, d.id)
	return true
}

// endRevocation sends the outcomes that have waited.
func (x *brokerFlow) endRevocation(c *lockedConn, b *batch) {
	failed := x.revocation.failed
	x.revocation = revocation{}
	for _, id := range failed {
		c.applyInDisposition(&inDisposition{sess: x.in.sess, first: id, last: id, state: stateModifiedFailed, settled: true}, b)
		b.scheduleFlush(c.Conn)
	}
}

// holdsFailures reports whether the link's detach must wait for such outcomes.
func (e brokerEnd) holdsFailures() bool {
	if !e.private {
		return false
	}
	defer e.in.conn.lock().unlock()
	return len(e.revocation.failed) > 0
}
