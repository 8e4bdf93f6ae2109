package router

import (
	"time"

	"qdrouter/amqp"
)

// The timing of a graceful close.
const (
	stopWait     = time.Second            // for the client's senders to use up or return their credit
	settleWait   = 5 * time.Second        // then, for all deliveries to be settled
	lookFirst    = 20 * time.Millisecond  // first polling interval, which doubles each time
	lookLast     = 500 * time.Millisecond // longest polling interval
	farewellWait = 200 * time.Millisecond // after the close frame, until the socket is cut; some libraries wait for that
)

// A gracefulClose closes a client's connection in three steps, because messages in flight are lost when a connection closes. First
// the client's senders are drained and get no more credit. Then its receivers get no more messages. When all deliveries are
// settled, or after a timeout, the connection is closed.
type farewell struct {
	r      *core
	c      *Conn
	reason string
	off    bool  // the second step has begun
	until  int64 // when the current step times out
	pause  time.Duration
}

// closeGracefully starts to close a client's connection, with as few messages in flight as possible.
func (r *core) seeOff(c *Conn, reason string) {
	s := c.lock()
	if s.leaving {
		c.unlock()
		return
	}
	s.leaving = true
	s.links(func(l *link) {
		if in := l.in; in != nil && in.pair == nil {
			in.withheld = true
			if !s.undrained && in.l.CreditOut() > 0 {
				in.l.Draining = true
				in.l.FlowDue()
			}
		}
	})
	c.unlock()
	r.touch(c)
	x := &farewell{r: r, c: c, reason: reason, until: r.now() + int64(stopWait)}
	x.look()
}

// forEachLink calls f for each link of the connection.
func (c *sender) links(f func(*link)) {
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
func (x *farewell) look() {
	credit, busy := false, false
	var outs []*outLink
	s := x.c.lock()
	dead := s.dead || s.eng.CloseSent()
	if !dead {
		s.links(func(l *link) {
			if in := l.in; in != nil {
				credit = credit || (in.pair == nil && !in.closed && in.l.CreditOut() > 0)
				busy = busy || in.first != nil
			} else {
				outs = append(outs, l.out)
				busy = busy || l.out.first != nil || l.out.queue.n > 0
			}
		})
	}
	x.c.unlock()
	late := x.r.now() >= x.until
	switch {
	case dead:
		return
	case !x.off && (!credit || late):
		x.off, x.until = true, x.r.now()+int64(settleWait)
		x.takeOff(outs)
		return
	case x.off && (!busy || late):
		x.end()
		return
	}
	x.pause = min(max(2*x.pause, lookFirst), lookLast)
	(&Core{x.r}).After(x.pause, x.look)
}

// unbindReceivers removes receivers from their addresses, linksPerTurn at a time, because there may be a hundred thousand. A
// receiver with a dynamic source stays bound: no other consumer can take its messages, and the client may still be waiting for
// replies.
func (x *farewell) takeOff(outs []*outLink) {
	n := min(len(outs), straysAtOnce)
	for _, out := range outs[:n] {
		if out.binding != nil {
			x.r.locked(x.c, func(s *sender, b *batch) {
				if out.direct != nil {
					out.direct.paused = true
					s.refreshDirect(&out.link, b)
				}
			})
		}
		if out.bound && !out.removed && !out.addr.dynamicSource() {
			out.bound = false
			x.r.removeOut(out.addr, out)
		}
	}
	x.r.post(event{kind: eventCall, call: func(*core) {
		if n < len(outs) {
			x.takeOff(outs[n:])
		} else {
			x.look()
		}
	}})
}

// closeConn closes the connection.
func (x *farewell) end() {
	c := x.c
	x.r.logf("ROUTER_CORE", Info, "[C%d] Connection closed to make the client reconnect", c.o.ID)
	c.seenOff.Store(true)
	s := c.lock()
	if x.reason == "" {
		s.cutWhenOut = true
	} else {
		s.dismiss(&amqp.Error{Condition: amqp.ErrCondConnectionForced, Description: x.reason}, farewellWait)
	}
	c.unlock()
	x.r.touch(c)
}
