package router

import (
	"time"

	"qdrouter/amqp"
	"qdrouter/router/internal/edgeproto"
	"qdrouter/router/internal/gate"
)

// A link of a local client may match a link route elsewhere in the network. If the learned routes do not decide that, the edge
// router asks the interior router before it answers the attach (IR 6.6).

// Timeouts for address lookups and for link route management requests. A lookup also gets a multiple of the round-trip time.
const (
	lookupTimeout       = 3 * time.Second
	routeRequestTimeout = 10 * time.Second
)

// A pendingAttach is a client's link that waits for the interior router to say whether it is link-routed. Frames that the client
// sends in the meantime are kept (EDGE 2.2).
type pendingAttach struct {
	r         *core
	l         *link
	attach    *amqp.Attach
	permit    gate.Permit
	question  edgeproto.Question
	cancelled bool
}

// lookupUplink returns the connection on which the interior router is asked about the links of c, or nil if it is not asked (EDGE
// 2.1).
func (e *edge) lookupUplink(c *Conn) *Conn {
	if e == nil || c.o.Role == RoleEdge || !e.lookups.ready() {
		return nil
	}
	return e.active()
}

// startLookup asks the interior router whether a link to address is link-routed. The attach is answered when the reply arrives.
func (e *edge) startLookup(l *link, a *amqp.Attach, p gate.Permit, address string) {
	x := &pendingAttach{r: e.r, l: l, attach: a.Clone(), permit: p, question: edgeproto.Question{Address: address, Sends: l.in != nil}}
	l.own = &Link{r: e.r, owner: x, link: l}
	e.lookups.call(e.newLookup(x.question, e.lookupPatience(), x.resume))
}

func (e *edge) lookupPatience() time.Duration { return max(lookupTimeout, e.lookups.stallTimeout) }

// newLookup returns the request that asks q. Its answer is remembered.
func (e *edge) newLookup(q edgeproto.Question, timeout time.Duration, onReply func(*amqp.Message)) *rpcCall {
	return &rpcCall{timeout: timeout, encode: func(replyTo, id string) []byte {
		request := lookupRequest{replyTo: replyTo, id: id, address: q.Address, sends: q.Sends}
		return request.encode()
	}, onReply: func(m *amqp.Message) {
		if m != nil {
			known, _ := decodeLookupReply(m)
			if e.learned.Answered(q, known); known {
				e.r.linkRoutes.noteDestination()
			}
		}
		onReply(m)
	}}
}

// resume continues the attach with m, the reply to the lookup. It refuses the link if a link route matches but has no destination.
// If m is nil, the link is handled as if there were no uplink.
func (x *pendingAttach) resume(m *amqp.Message) {
	if x.cancelled {
		return
	}
	known, served := false, false
	if m != nil {
		known, served = decodeLookupReply(m)
	}
	r, l := x.r, x.l
	l.own = nil
	said := SaidPlain
	if served {
		said = SaidRouted
	}
	switch {
	case (m == nil || r.edge.learned.Doubts(x.question)) && r.edge.refusesUnanswered(r.edge.judge(x.question), x.attach):
		r.refuseAttach(l, x.attach, errRouteCutOff, "")
	case known && !served:
		r.refuseAttach(l, x.attach, errNoRoute, "")
	case !r.routed.attach(l, x.attach, x.permit, said):
		if m != nil {
			r.edge.answeredPlain = x.question
		}
		r.attachEndpoint(l, x.attach, x.permit)
		r.edge.answeredPlain = edgeproto.Question{}
	}
	r.scheduleFlush(l.conn)
}

// Attached implements LinkOwner.
func (x *pendingAttach) Attached(*amqp.Attach) {}

// Detached implements LinkOwner. The client has given up, and its attach must be answered before its detach.
func (x *pendingAttach) Detached(bool, *amqp.Error) {
	x.cancelled = true
	s := x.l.conn.lock()
	if !s.dead && !x.l.l.Session.Ended() {
		x.r.sendRefusal(s, x.l, x.attach, nil)
	}
	s.unlock()
	x.r.scheduleFlush(x.l.conn)
}

// Lost implements LinkOwner.
func (x *pendingAttach) Lost(bool) { x.cancelled = true }
