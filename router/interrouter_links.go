package router

import (
	"qdrouter/amqp"
	"qdrouter/router/linkstate"
)

// Link capabilities of inter-router links (IR 1.5). Both are sent as one bare symbol (IR 1.6).
const (
	capRouter     amqp.Symbol = "qd.router"
	capRouterData amqp.Symbol = "qd.router-data"
)

// capStreaming is offered by a peer that accepts new streaming links at any time (IR 1.3).
const capStreaming amqp.Symbol = "qd.streaming-links"

// routerCapacity is the credit window of each link from another router if linkCapacity is not configured (IR 1.7 has 250). Such a
// link carries the messages of many clients, and its credit is replenished on receipt.
const routerCapacity = 2000

// openNeighbour registers a new inter-router connection. The end that opened the connection attaches the links: control first, then
// data by priority, each pair in its own session (IR 1.5).
func (r *core) openNeighbour(c *Conn) {
	near := r.neighbourOf(c)
	if !c.o.Incoming {
		snd := c.lock()
		for i := -1; i < priorities; i++ {
			kind := linkData
			if i < 0 {
				kind = linkControl
			}
			s, err := snd.eng.Begin()
			if err != nil || snd.dead {
				break
			}
			sess := snd.newSession(s)
			snd.attachRouterLink(near, sess, amqp.RoleReceiver, kind)
			snd.attachRouterLink(near, sess, amqp.RoleSender, kind)
		}
		snd.unlock()
	}
	r.scheduleFlush(c)
}

// neighbourOf returns the neighbour of an inter-router connection, and creates it if necessary.
func (r *core) neighbourOf(c *Conn) *neighbour {
	if c.neighbour == nil {
		c.neighbour = &neighbour{c: c, link: linkstate.LinkID(c.o.ID)}
		r.neighbourByLink[c.neighbour.link] = c.neighbour
	}
	return c.neighbour
}

// attachRouterLink attaches one link to another router. It returns the out-link if role is sender, and otherwise nil. near is nil
// on an edge connection, which gets only outgoing streaming links this way.
func (c *lockedConn) attachRouterLink(near *neighbour, sess *session, role amqp.Role, kind linkKind) *outLink {
	capability := capRouterData
	if kind == linkControl {
		capability = capRouter
	}
	l := sess.s.NewLink(ownLinkPrefix+RandomName(), role)
	caps := amqp.Raw(amqp.AppendSymbol(nil, capability))
	if near == nil { // one end is an edge router
		caps = nil
	}
	term := func() (*amqp.Source, *amqp.Target) {
		return &amqp.Source{Durable: amqp.Some(uint32(0)), ExpiryPolicy: "link-detach", Timeout: amqp.Some(uint32(0)), Capabilities: caps},
			&amqp.Target{Durable: amqp.Some(uint32(0)), ExpiryPolicy: "link-detach", Timeout: amqp.Some(uint32(0)), Capabilities: caps}
	}
	a := &amqp.Attach{
		SndSettleMode:  amqp.Some(amqp.SndSettleModeMixed),
		RcvSettleMode:  amqp.Some(amqp.RcvSettleModeFirst),
		MaxMessageSize: amqp.Some(uint64(0)),
	}
	a.Source, a.Target = term()
	k := c.r.newLink(sess, l, c.r.now())
	if k.out != nil && kind == linkStream { // even where the peer has fewer data links (IR 1.5)
		k.neighbour, k.kind, k.priority = near, kind, defaultPriority
		sess.s.Express = true
	} else {
		c.initRouterLink(near, k, capability)
	}
	l.Attach(a)
	return k.out
}

// initRouterLink marks l as an inter-router link, and assigns its kind and priority.
func (c *lockedConn) initRouterLink(n *neighbour, l *link, capability amqp.Symbol) {
	if l.in != nil {
		c.initRouterInLink(n, l.in, capability)
	} else {
		c.initRouterOutLink(n, l.out, capability)
	}
}

func (c *lockedConn) initRouterInLink(n *neighbour, in *inLink, capability amqp.Symbol) {
	in.anonymous, in.fromRouter, in.neighbour = true, true, n
	in.sess.s.Express = true
	in.sess.routerLinks++
	in.sess.shared.Store(in.sess.routerLinks > 1)
	in.control = capability == capRouter
	in.kind = linkStream
	switch {
	case in.control:
		in.kind, in.priority = linkControl, priorities-1
	case n.ins < priorities:
		in.kind, in.priority = linkData, uint32(n.ins)
		n.ins++
	default:
		in.priority = defaultPriority
	}
}

// initRouterOutLink is initRouterLink for an out-link. Any link after the ten data links is a streaming link.
func (c *lockedConn) initRouterOutLink(n *neighbour, out *outLink, capability amqp.Symbol) {
	out.neighbour = n
	out.sess.s.Express = true
	switch {
	case capability == capRouter:
		out.kind, out.priority = linkControl, priorities-1
	case n.outs < priorities:
		out.kind, out.priority = linkData, uint32(n.outs)
		n.outs++
	default:
		out.kind, out.priority = linkStream, defaultPriority
	}
}

// activateRouterLink puts an inter-router link into service once both ends are attached.
func (r *core) activateRouterLink(l *link) {
	if l.in != nil {
		r.activateRouterInLink(l.in)
	} else {
		r.activateRouterOutLink(l.out)
	}
}

func (r *core) activateRouterInLink(in *inLink) {
	c := in.conn
	s := c.lock()
	if !in.closed {
		in.up = true
		s.grantCredit(in, c.routerCapacity)
	}
	c.unlock()
	r.scheduleFlush(c)
}

func (r *core) activateRouterOutLink(out *outLink) {
	c := out.conn
	s := c.lock()
	closed := out.closed
	if !closed {
		out.up = true
		out.credit.Store(int32(min(out.l.Credit(), 1<<30)))
	}
	s.unlock()
	if closed {
		return
	}
	near := out.neighbour
	switch out.kind {
	case linkControl:
		near.control.Store(out)
		near.up = true
		r.neighbours.Add(1)
		r.stepLinkState(linkstate.LinkUp{Link: near.link, Cost: int64(c.remote.Load().cost)})
	case linkData:
		near.data[out.priority].Store(out)
	case linkStream:
		b := r.newBatch()
		c.lock()
		s.sendQueued(out, b)
		s.unlock()
		b.finish()
	}
	r.scheduleFlush(c)
}

// removeRouterLink removes an out-link from its neighbour. The loss of the control link is reported to the link-state engine.
func (r *core) removeRouterLink(out *outLink) {
	near := out.neighbour
	switch out.kind {
	case linkControl:
		if near.control.CompareAndSwap(out, nil) && near.up {
			near.up = false
			r.neighbours.Add(-1)
			r.stepLinkState(linkstate.LinkDown{Link: near.link})
		}
	case linkData:
		near.data[out.priority].CompareAndSwap(out, nil)
	}
}

// closeNeighbour removes the neighbour of a connection that has ended.
func (r *core) closeNeighbour(c *Conn) {
	if c.neighbour == nil {
		return
	}
	if c.neighbour.up {
		c.neighbour.up = false
		r.neighbours.Add(-1)
		r.stepLinkState(linkstate.LinkDown{Link: c.neighbour.link})
	}
	delete(r.neighbourByLink, c.neighbour.link)
}
