package router

import (
	"slices"

	"qdrouter/amqp"
)

// streamLinks is the pool of links to another router that this router attaches for streamed
// messages (RT F60, IR 1.8). Each link has its own session, because the other router closes a
// session's window when a message from it is blocked. If the peer allows only a few sessions, some
// links share one. The connection's mutex guards the pool.
type streamLinks struct {
	idle   []*outLink // links with nothing queued or unsettled, longest idle first
	shared *session
	own    *outLink // the link for the router's own large messages; never in idle

	orders map[orderKey]*senderOrder // the senders that have a stream queued (stream_order.go)
}

// pooledLink is the state of a link in a connection's streamLinks pool.
type pooledLink struct {
	streaming bool // a streaming link whose current message is still arriving
	idle      bool // in streamLinks.idle

	step *orderStep // the link's place in the order of its sender's messages; nil if it has none
}

// remove removes a link from the idle list.
func (l *streamLinks) remove(out *outLink) {
	if i := slices.Index(l.idle, out); i >= 0 {
		l.idle = slices.Delete(l.idle, i, i+1)
	}
}

// take returns an idle link, or nil. It skips links whose session window the peer has closed:
// presettled messages from them may still be blocked at the peer.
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

// acquireStreamLink reserves a link to another router for one streamed message: an idle one, or
// else a new one. It returns nil if the connection has ended or no session can be begun. near is
// nil on an edge connection. No connection may be locked.
func (c *Conn) acquireStreamLink(near *neighbour) *outLink {
	lc := c.lock()
	defer lc.unlock()
	return lc.reserveStreamLink(near)
}

// ownStreamLink returns the link to another router for this router's own large messages, which the
// next router streams too (RT F60). No credit limits them, so they all use one link: its session
// window holds them back, and overload drops the excess.
func (c *Conn) ownStreamLink(near *neighbour) *outLink {
	lc := c.lock()
	defer lc.unlock()
	if l := &lc.streams; l.own == nil || l.own.closed {
		l.own = lc.reserveStreamLink(near)
	}
	return lc.streams.own
}

func (lc *lockedConn) reserveStreamLink(near *neighbour) *outLink {
	if lc.dead {
		return nil
	}
	out := lc.streams.take()
	if out == nil {
		sess := lc.streamSession()
		if sess == nil {
			return nil
		}
		out = lc.attachRouterLink(near, sess, amqp.RoleSender, linkStream)
	}
	out.pooled.streaming = true
	out.pooled.idle = false
	return out
}

// streamSession returns the session for a new streaming link, or nil if none can be begun. Half of
// the connection's channels are left to the peer, which attaches such links too.
func (lc *lockedConn) streamSession() *session {
	own := lc.eng.FreeChannels() > lc.eng.Channels()/2
	if l := &lc.streams; !own && l.shared != nil && !l.shared.s.Ended() {
		return l.shared
	}
	sess, err := lc.beginSession()
	if err != nil {
		return nil
	}
	if !own {
		lc.streams.shared = sess
	}
	return sess
}

// maxIdleStreamLinks is the number of idle streaming links that a connection keeps. Each sweep
// closes at most ten of the excess (IR 1.8).
const maxIdleStreamLinks = 128

// closeIdleStreamLinks closes up to ten idle links beyond maxIdleStreamLinks on each connection to
// a router, longest idle first.
func (co *core) closeIdleStreamLinks() {
	keep := maxIdleStreamLinks
	if co.opts.TestHooks {
		keep = 2
	}
	for c := range co.open.routers {
		b := co.newBatch()
		lc := c.lock()
		for l, n := &lc.streams, 0; n < 10 && len(l.idle) > keep; n++ {
			out := l.idle[0]
			l.idle = l.idle[1:]
			lc.closeStreamLink(out, b)
		}
		lc.unlock()
		b.finish()
	}
}

// closeStreamLink closes a streaming link that is not in the idle list. Its message, if it has one, is
// released, or dropped if it is presettled.
func (lc *lockedConn) closeStreamLink(out *outLink, b *batch) {
	lc.closeOut(out, b)
	out.amqp.Detach(true, nil) // a streaming link is closed without an error (RT E67)
	if out.sess != lc.streams.shared {
		out.sess.s.End(nil)
	}
	lc.r.postEvent(event{kind: eventLost, link: &out.link, lossText: "Link detached"})
	b.scheduleFlush(lc.Conn)
}

// closeIfAbortWaits closes a streaming link whose aborted message cannot be ended, because the next
// router has closed the session window. That router would otherwise keep the fragment, and start to
// deliver it when its consumer continues.
func (lc *lockedConn) closeIfAbortWaits(out *outLink, b *batch) {
	hasNoOther := out.queue.n == 0 && out.counts.Unsettled == 0 && out.sess != lc.streams.shared
	if out.linkType == linkStream && hasNoOther && out.sess.s.AbortWaits() {
		lc.streams.remove(out)
		lc.closeStreamLink(out, b)
	}
}

// markIfIdle makes a streaming link available for reuse if it has nothing arriving, queued or
// unsettled.
func (lc *lockedConn) markIfIdle(out *outLink) {
	if out.linkType != linkStream || out.pooled.streaming || out.pooled.idle || out.closed || out.queue.n > 0 || out.counts.Unsettled > 0 {
		return
	}
	out.pooled.idle = true
	l := &out.conn.locked.streams
	l.idle = append(l.idle, out)
}
