package router

import (
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/timing"
)

// The timing of a graceful close.
const (
	drainWait         = time.Second            // for the client's senders to use up or return their credit
	settleWait        = timing.CloseSettle     // then, for all deliveries to be settled
	expirySettleWait  = time.Second            // the same for a client whose token has expired
	firstPollInterval = 20 * time.Millisecond  // first polling interval, which doubles each time
	maxPollInterval   = 500 * time.Millisecond // longest polling interval
	crossingWait      = time.Second            // replaces timing.CloseLinger if presettled messages may be in flight
)

// A gracefulClose closes a client's connection in three steps, because messages in flight are lost when a connection closes. First
// the client's senders are drained and get no more credit. Then its receivers get no more messages. When all deliveries are
// settled, or after a timeout, the connection is closed.
type gracefulClose struct {
	r            *core
	c            *Conn
	reason       string
	settleWait   time.Duration
	unbound      bool  // the second step has begun
	deadline     int64 // when the current step times out
	pollInterval time.Duration
}

// closeGracefully starts to close a client's connection, with as few messages in flight as possible, unless that has already
// started. reason is the description of the close frame's error; with "", the socket is cut without a close frame.
func (r *core) closeGracefully(c *Conn, reason string) { r.closeWithin(c, reason, settleWait) }

// closeWithin is closeGracefully with the time that deliveries have to be settled.
func (r *core) closeWithin(c *Conn, reason string, settleWait time.Duration) {
	s := c.lock()
	if s.leaving {
		c.unlock()
		return
	}
	s.leaving = true
	s.forEachLink(func(l *link) {
		if in := l.in; in != nil && in.pair == nil {
			in.withheld = true
			if !s.rejectsDrain && in.l.CreditOut() > 0 {
				in.l.Draining = true
				in.l.FlowDue()
			}
		}
	})
	c.unlock()
	r.scheduleFlush(c)
	x := &gracefulClose{r: r, c: c, reason: reason, settleWait: settleWait, deadline: r.now() + int64(drainWait)}
	x.poll()
}

// forEachLink calls f for each link of the connection.
func (c *lockedConn) forEachLink(f func(*link)) {
	c.eng.Sessions(func(s *amqp.Session) {
		s.Links(func(l *amqp.Link) {
			switch k := l.Owner.(type) {
			case *inLink:
				f(&k.link)
			case *outLink:
				f(&k.link)
			}
		})
	})
}

// poll moves to the next step if the current one is complete or has timed out, and otherwise schedules itself again.
func (x *gracefulClose) poll() {
	credit, busy := false, false
	var outs []*outLink
	s := x.c.lock()
	dead := s.dead || s.eng.CloseSent()
	if !dead {
		s.forEachLink(func(l *link) {
			if in := l.in; in != nil {
				credit = credit || (in.pair == nil && !in.closed && in.l.Announced() > 0)
				busy = busy || in.first != nil
			} else {
				outs = append(outs, l.out)
				busy = busy || l.out.first != nil || l.out.queue.n > 0
			}
		})
	}
	x.c.unlock()
	late := x.r.now() >= x.deadline
	switch {
	case dead:
		return
	case !x.unbound && (!credit || late):
		x.unbound, x.deadline = true, x.r.now()+int64(x.settleWait)
		x.unbindReceivers(outs)
		return
	case x.unbound && (!busy || late):
		x.closeConn()
		return
	}
	x.pollInterval = timing.Backoff{First: firstPollInterval, Max: maxPollInterval}.Next(x.pollInterval)
	x.r.after(min(x.pollInterval, time.Duration(x.deadline-x.r.now())), x.poll)
}

// unbindReceivers removes receivers from their addresses and pauses those of queues, linksPerTurn at a time, because there may be a
// hundred thousand. It then resumes poll. A receiver with a dynamic source stays bound: no other consumer can take its messages,
// and the client may still be waiting for replies.
func (x *gracefulClose) unbindReceivers(outs []*outLink) {
	n := min(len(outs), linksPerTurn)
	for _, out := range outs[:n] {
		if out.binding != nil {
			x.r.withConnLocked(x.c, func(s *lockedConn, b *batch) {
				if out.direct != nil {
					out.direct.paused = true
					s.refreshDirect(&out.link, b)
				}
			})
		}
		if out.bound && !out.removed && !out.addr.isDynamicSource() {
			out.bound = false
			x.r.removeConsumer(out.addr, out)
		}
	}
	x.r.postCall(func(*core) {
		if n < len(outs) {
			x.unbindReceivers(outs[n:])
		} else {
			x.poll()
		}
	})
}

// closeConn closes the connection with amqp:connection:forced and x.reason. If the reason is "", it cuts the socket without a close
// frame, once the output is flushed.
func (x *gracefulClose) closeConn() {
	c := x.c
	x.r.logf("ROUTER_CORE", Info, "[C%d] Connection closed to make the client reconnect", c.o.ID)
	c.closedForReconnect.Store(true)
	s := c.lock()
	if x.reason == "" {
		s.cutAfterFlush = true
	} else {
		e := &amqp.Error{Condition: amqp.ErrCondConnectionForced, Description: x.reason}
		s.eng.Dismiss(e)
		s.linger(e, s.lingerAfterDismissal())
	}
	c.unlock()
	x.r.scheduleFlush(c)
}

// lingerAfterDismissal returns for how long the connection is read after its close frame.
func (c *lockedConn) lingerAfterDismissal() time.Duration {
	wait := timing.CloseLinger
	c.forEachLink(func(l *link) {
		if in := l.in; in != nil && !in.closed && in.counts.Presettled > 0 && in.l.Announced() > 0 {
			wait = crossingWait
		}
	})
	return wait
}
