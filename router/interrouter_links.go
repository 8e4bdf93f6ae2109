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
	r.touch(c)
}

// neighbourOf returns the neighbour of an inter-router connection, and creates it if necessary.
func (r *core) neighbourOf(c *Conn) *neighbour {
	if c.near == nil {
		c.near = &neighbour{c: c, link: linkstate.LinkID(c.o.ID)}
		r.near[c.near.link] = c.near
	}
	return c.near
}

// attachRouterLink attaches one link to another router. It returns the out-link if role is sender.
func (c *sender) attachRouterLink(near *neighbour, sess *session, role amqp.Role, kind linkKind) *outLink {
	capability := capRouterData
	if kind == linkControl {
		capability = capRouter
	}
	l := sess.s.NewLink("qdlink."+RandomName(), role)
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
		k.near, k.kind, k.priority = near, kind, defaultPriority
		sess.s.Express = true
	} else {
		c.adopt(near, k, capability)
	}
	l.Attach(a)
	return k.out
}

// initRouterLink marks l as an inter-router link, and assigns its kind and priority.
func (c *sender) adopt(n *neighbour, l *link, capability amqp.Symbol) {
	if l.in != nil {
		c.adoptIn(n, l.in, capability)
	} else {
		c.adoptOut(n, l.out, capability)
	}
}

func (c *sender) adoptIn(n *neighbour, in *inLink, capability amqp.Symbol) {
	in.anon, in.router, in.near = true, true, n
	in.sess.s.Express = true
	in.sess.feeds++
	in.sess.shared.Store(in.sess.feeds > 1)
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
func (c *sender) adoptOut(n *neighbour, out *outLink, capability amqp.Symbol) {
	out.near = n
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
func (r *core) serve(l *link) {
	if l.in != nil {
		r.serveIn(l.in)
	} else {
		r.serveOut(l.out)
	}
}

func (r *core) serveIn(in *inLink) {
	c := in.conn
	s := c.lock()
	if !in.closed {
		in.up = true
		s.grant(in, c.routerCapacity)
	}
	c.unlock()
	r.touch(c)
}

func (r *core) serveOut(out *outLink) {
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
	near := out.near
	switch out.kind {
	case linkControl:
		near.control.Store(out)
		near.up = true
		r.neighbours.Add(1)
		r.step(linkstate.LinkUp{Link: near.link, Cost: int64(c.remote.Load().cost)})
	case linkData:
		near.data[out.priority].Store(out)
	case linkStream:
		b := r.newBatch()
		c.lock()
		s.drain(out, b)
		s.unlock()
		b.run()
		b.done()
	}
	r.touch(c)
}

// removeRouterLink removes an out-link from its neighbour. The loss of the control link is reported to the link-state engine.
func (r *core) loseRouterLink(out *outLink) {
	near := out.near
	switch out.kind {
	case linkControl:
		if near.control.CompareAndSwap(out, nil) && near.up {
			near.up = false
			r.neighbours.Add(-1)
			r.step(linkstate.LinkDown{Link: near.link})
		}
	case linkData:
		near.data[out.priority].CompareAndSwap(out, nil)
	}
}

// closeNeighbour removes the neighbour of a connection that has ended.
func (r *core) closeNeighbour(c *Conn) {
	if c.near == nil {
		return
	}
	if c.near.up {
		c.near.up = false
		r.neighbours.Add(-1)
		r.step(linkstate.LinkDown{Link: c.near.link})
	}
	delete(r.near, c.near.link)
}
