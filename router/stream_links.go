package router

import (
	"slices"

	"qdrouter/amqp"
)

// streamLinks is the pool of links to another router that this router attaches for streamed messages (RT F60, IR 1.8). Each link
// has its own session, because the other router closes a session's window when a message from it is blocked. If the peer allows
// only a few sessions, some links share one. The connection's mutex guards the pool.
type streamLinks struct {
	idle   []*outLink // links with nothing queued or unsettled, longest idle first
	shared *session
	own    *outLink // never idle; see ownStreamLink
}

// pooledLink is the state of a link in that pool.
type pooledLink struct {
	streaming bool // a streaming link whose current message is still arriving
	idle      bool // in streamLinks.idle
}

// remove removes a link from the idle list.
func (l *streamLinks) remove(out *outLink) {
	if i := slices.Index(l.idle, out); i >= 0 {
		l.idle = slices.Delete(l.idle, i, i+1)
	}
}

// take returns an idle link, or nil. It skips links whose session window the peer has closed: presettled messages from them may
// still be blocked at the peer.
func (l *streamLinks) take() *outLink {
	for range min(len(l.idle), 8) {
		out := l.idle[0]
		l.idle = l.idle[1:]
		switch {
		case out.closed: // the core has not removed it yet
		case out.sess.s.OutHeld():
			l.idle = append(l.idle, out)
		default:
			return out
		}
	}
	return nil
}

// acquireStreamLink reserves a link to another router for one streamed message: an idle one, or else a new one. It returns nil if
// the connection has ended or no session can be begun. near is nil on an edge connection. No connection may be locked.
func (c *Conn) acquireStreamLink(near *neighbour) *outLink {
	s := c.lock()
	defer s.unlock()
	return s.reserveStreamLink(near)
}

// ownStreamLink is acquireStreamLink for this router's own large messages, which the next router streams too (RT F60). No credit
// limits them, so they all use one link: its session window holds them back, and overload drops the excess.
func (c *Conn) ownStreamLink(near *neighbour) *outLink {
	s := c.lock()
	defer s.unlock()
	if l := &s.streams; l.own == nil || l.own.closed {
		l.own = s.reserveStreamLink(near)
	}
	return s.streams.own
}

func (c *lockedConn) reserveStreamLink(near *neighbour) *outLink {
	if c.dead {
		return nil
	}
	out := c.streams.take()
	if out == nil {
		sess := c.streamSession()
		if sess == nil {
			return nil
		}
		out = c.attachRouterLink(near, sess, amqp.RoleSender, linkStream)
	}
	out.pooled.streaming, out.pooled.idle = true, false
	return out
}

// streamSession returns the session for a new streaming link, or nil if none can be begun. Half of the connection's channels are
// left to the peer, which attaches such links too.
func (c *lockedConn) streamSession() *session {
	own := c.eng.FreeChannels() > c.eng.Channels()/2
	if l := &c.streams; !own && l.shared != nil && !l.shared.s.Ended() {
		return l.shared
	}
	sess, err := c.beginSession()
	if err != nil {
		return nil
	}
	if !own {
		c.streams.shared = sess
	}
	return sess
}

// maxIdleStreamLinks is the number of idle streaming links that a connection keeps. Each sweep closes at most ten of the excess (IR
// 1.8).
const maxIdleStreamLinks = 128

// closeIdleStreamLinks closes up to ten idle links beyond maxIdleStreamLinks on each connection to a router, longest idle first.
func (r *core) closeIdleStreamLinks() {
	keep := maxIdleStreamLinks
	if r.opts.TestHooks {
		keep = 2
	}
	for c := range r.open.routers {
		b := r.newBatch()
		snd := c.lock()
		for l, n := &snd.streams, 0; n < 10 && len(l.idle) > keep; n++ {
			out := l.idle[0]
			l.idle = l.idle[1:]
			snd.closeOut(out, b)
			out.l.Detach(true, nil) // RT E67
			if out.sess != l.shared {
				out.sess.s.End(nil)
			}
			r.postEvent(event{kind: eventLost, link: &out.link, lossText: "Link detached"})
		}
		snd.unlock()
		b.scheduleFlush(c)
		b.finish()
	}
}

// markIfIdle makes a streaming link available for reuse if it has nothing arriving, queued or unsettled.
func (c *lockedConn) markIfIdle(out *outLink) {
	if out.kind != linkStream || out.pooled.streaming || out.pooled.idle || out.closed || out.queue.n > 0 || out.counts.Unsettled > 0 {
		return
	}
	out.pooled.idle = true
	l := &out.conn.out.streams
	l.idle = append(l.idle, out)
}
