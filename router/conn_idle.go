package router

import (
	"time"

	"qdrouter/amqp"
)

// nextTick returns the connection's earliest deadline in nanoseconds on the router's clock, or 0 if
// it has none.
func (r *Router) nextTick(c *Conn) int64 {
	at := earlierDeadline(c.slowCheckDue.Load(), c.routed.laneDue.Load())
	if c.opts.IdleTimeout > 0 {
		awake := r.resumedAt.Load()
		at = earlierDeadline(at, max(c.lastRead.Load(), awake)+int64(c.opts.IdleTimeout))
		if since := c.partialFrameSince.Load(); since != 0 {
			at = earlierDeadline(at, max(since, awake)+frameIdleTimeouts*int64(c.opts.IdleTimeout))
		}
	}
	if hb := c.heartbeat.Load(); hb > 0 {
		at = earlierDeadline(at, c.lastWrite.Load()+hb)
	}
	return at
}

// tick handles the connection's deadlines: it closes a connection that has timed out, sends a
// heartbeat if one is due, checks for slow consumers and sends the dispositions and flows that have
// waited too long behind blocked transfers. It returns the next deadline, or 0 for none. Times are
// nanoseconds on the router's clock.
func (c *Conn) tick(now int64) (next int64) {
	if c.abortReason.Load() != nil {
		if at := c.cutAt.Load(); now < at { // another deadline has woken the connection
			return at
		}
		c.wire.Cut() // the close frame was not written or answered in time
		return 0
	}
	if why := c.idleTimeoutReason(now); why != "" {
		// Unread data means that this router is late, not the peer. The reader records the time
		// before it empties the socket, so the timeout is checked again after the socket is found
		// empty.
		if c.wire.Unread() {
			return now + int64(lateReaderGrace)
		}
		why = c.idleTimeoutReason(now)
		if why != "" {
			return c.closeTimedOut(why, now)
		}
	}
	if hb := c.heartbeat.Load(); hb > 0 && now-c.lastWrite.Load() >= hb {
		b := c.r.newBatch()
		lc := c.lock()
		if !lc.writing && !lc.dead && !lc.eng.CloseSent() {
			lc.eng.Heartbeat()
		}
		c.lastWrite.Store(now)
		lc.flushAndUnlock(b)
		b.finish()
	}
	c.checkSlowConsumers(now)
	c.expireLaneWaits(now)
	return c.r.nextTick(c)
}

// lateReaderGrace postpones the idle timeout of a connection whose socket has unread data.
const lateReaderGrace = 100 * time.Millisecond

// idleTimeoutReason returns why the connection has timed out, or "" if it has not (CFG L10). Time
// during which the router itself was suspended does not count.
func (c *Conn) idleTimeoutReason(now int64) string {
	idle := int64(c.opts.IdleTimeout)
	if idle == 0 {
		return ""
	}
	awake := c.r.resumedAt.Load()
	if c.paused.Load() {
		c.lastRead.Store(now)
	}
	if now-max(c.lastRead.Load(), awake) >= idle {
		return "local-idle-timeout expired"
	}
	if since := c.partialFrameSince.Load(); since != 0 && now-max(since, awake) >= frameIdleTimeouts*idle {
		return "frame not complete in time"
	}
	return ""
}

// frameIdleTimeouts is the number of idle timeouts within which a frame must be complete (CFG R33).
const frameIdleTimeouts = 10

// closeTimedOut sends a close frame and drops the socket without waiting for the peer's reply
// (CFG L10). It returns the deadline for writing that frame.
func (c *Conn) closeTimedOut(why string, now int64) (next int64) {
	e := &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: why}
	next = c.abortAt(now+int64(closeWait), e)
	b := c.r.newBatch()
	lc := c.lock()
	lc.eng.Close(e)
	stuck := lc.writing
	lc.cutAfterFlush = true
	lc.flushAndUnlock(b)
	b.finish()
	if stuck {
		c.wire.Cut()
	}
	return next
}

// abortAt records why the router ends the connection, and the time from which tick cuts its socket.
// It returns that time, for which the caller must set the connection's timer.
func (c *Conn) abortAt(at int64, why *amqp.Error) int64 {
	c.cutAt.Store(at) // first, because tick reads it once there is a reason
	c.abortReason.Store(why)
	return at
}
