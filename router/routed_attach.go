package router

import (
	"cmp"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/gate"
)

// linkChain is the control-plane state of a routed link. The near half is the link that a peer
// attached. The far half is the link that this router attached for it, to a container or to the
// next router (RT L7, L8). The core owns the chain.
//
// The router detaches each half once, with the closed flag and error of the other half's peer
// (RT L31): the first detach is passed on, and its answer is passed back.
type linkChain struct {
	core         *core
	near, far    chainHalf
	attach       *amqp.Attach // the near peer's attach; nil once the link is established
	answer       func(*amqp.Attach) *amqp.Attach
	answered     bool // the router's attach has been sent to the near peer
	refused      bool // the router's attach had no terminus, so the far end's detach will follow
	survives     bool
	trial        *trial            // a test attach, in a separate session, that preceded the onward link; or nil
	subscription *subscriptionHold // reserves the link name of a durable subscriber; otherwise nil
}

// chainHalf is one of the two links of a link route at this router: the link that a peer has
// attached, or the onward link towards the destination.
type chainHalf struct {
	chain        *linkChain
	link         *Link
	peerDetached bool // the peer's detach has arrived
	detachSent   bool // the router's detach has been sent, or waits behind queued transfers
	lost         bool // lost with its session or connection; the far half also counts as lost until it is attached
}

var errAttachTooLong = &amqp.Error{Condition: amqp.ErrCondFrameSizeTooSmall, Description: "Link attach does not fit into a frame of the next container"}

var errAnswerTooLong = &amqp.Error{Condition: amqp.ErrCondFrameSizeTooSmall, Description: "Link attach of the container does not fit into a frame of the peer"}

var errLinkLost = queuelink.ErrLinkLost

// attach handles an attach that matches a link route: it attaches the far half, refuses the link,
// or starts a lookup at the interior router. It returns false if the link is not routed, which the
// caller must then handle. said is the interior router's answer to a lookup.
func (rl *routedLinks) attach(l *link, a *amqp.Attach, p gate.Permit, said Said) (done bool) {
	c := l.conn
	if rl.routing == nil || !p.IsRoutable() || rl.skipsTemplateRoute(l, a, p) {
		return false
	}
	d, near := rl.queryPreferredRoute(l, a, p.Name(), said)
	switch {
	case d == nil:
		return false
	case d.Ask != "":
		rl.core.edge.startLookup(l, near, p, d.Ask)
		return true
	case p.DeniedIfRouted() != nil:
		c.logDenial(a.Role, p.DeniedIfRouted())
		rl.core.refuseAttach(l, a, p.DeniedIfRouted().Err, p.DeniedIfRouted().Setting)
		return true
	}
	x := &linkChain{core: rl.core, attach: near, answer: d.Answer, survives: d.Survives || namesSubscription(near)}
	x.near = chainHalf{chain: x, link: &Link{core: rl.core, owner: &x.near, link: l}}
	x.far = chainHalf{chain: x, lost: true}
	to, refusal := rl.destinationOf(d)
	if refusal == nil {
		refusal = to.checkFilters(near)
	}
	if refusal != nil {
		x.giveUp(refusal)
		return true
	}
	l.own = x.near.link
	rl.markOrigin(c, near, d)
	passTerms(to, d.Attach, near)
	x.nameSubscription(to, d, func() {
		x.trial = rl.tryAddress(to, d.Attach, x.hasPeerLeft, func(refusal *amqp.Error) {
			if refusal != nil || x.hasPeerLeft() {
				x.giveUp(refusal)
			} else {
				x.attachFar(to, d.Attach)
			}
		})
	})
	return true
}

// queryPreferredRoute returns the link-routing decision about an attach, like queryRoute. If
// several remote routers serve the route, a client's coordinator link prefers the router through
// which the client's other links reach an external broker.
func (rl *routedLinks) queryPreferredRoute(l *link, a *amqp.Attach, name address.Name, said Said) (*RoutedLink, *amqp.Attach) {
	if a.Coordinator != nil && l.conn.servesClients() && rl.core.catalog.HasExternal() {
		preferred, reachable := l.preferredRouter(), rl.query.Reachable
		rl.query.Reachable = func(router string) bool { return router == preferred && reachable(router) }
		d, near := rl.queryRoute(l.conn, a, name, said)
		rl.query.Reachable = reachable
		if d == nil || d.Refusal == nil {
			return d, near
		}
	}
	return rl.queryRoute(l.conn, a, name, said)
}

// queryRoute asks link routing whether an attach on c is link-routed, and where to. It returns the
// decision, or nil, and an attach that the caller may keep if it is routed.
func (rl *routedLinks) queryRoute(c *Conn, a *amqp.Attach, name address.Name, said Said) (*RoutedLink, *amqp.Attach) {
	q := &rl.query // reused, so that attaches that are not routed allocate nothing
	q.Attach, q.Name, q.Container, q.Tenant, q.InterRouter = a, name, c.ContainerID(), c.remote.Load().tenant, c.opts.Role == RoleInterRouter
	q.Uplink, q.Said, q.FromRouter, q.Broker = rl.core.edge.lookupUplink(c), said, c.opts.Role.OfRouters(), c.opts.Broker
	d := rl.routing.Route(q)
	near := q.Attach
	q.Attach = nil
	q.Uplink = nil
	if d == nil || d.Conn == nil {
		return d, near
	}
	who, matched := d.Conn.principal(), cmp.Or(d.Matched, name.String())
	if (d.IsPeersOwn || who.Trust.IsConfined()) && !who.MayServeRoute(matched, a.Role == amqp.RoleSender || a.Source == nil) {
		catalogConn{d.Conn}.NoteFailure(LinkRefused, "the peer's link route is ignored for an address that its policy does not allow", matched)
		return nil, a
	}
	return d, near
}

// destinationOf returns the connection on which to attach the onward link of a link route, or the
// error with which to refuse the peer's link.
func (rl *routedLinks) destinationOf(d *RoutedLink) (*Conn, *amqp.Error) {
	if d.Refusal != nil || d.Conn != nil {
		return d.Conn, d.Refusal
	}
	if to := rl.core.nextHop(d.Router); to != nil {
		return to, nil
	}
	return nil, errNoRoute
}

// hasPeerLeft reports whether the link that the peer has attached has ended, or is about to.
func (x *linkChain) hasPeerLeft() bool {
	return x.near.lost || x.near.peerDetached || x.near.detachSent
}

// giveUp ends a routed link for which no onward link was attached. It refuses the link, unless the
// peer has left.
func (x *linkChain) giveUp(refusal *amqp.Error) {
	if l := x.near.link.link; !x.hasPeerLeft() {
		l.own = nil
		x.refuse(true, refusal)
		x.core.noteRefused(l, x.attach, refusal, "")
		x.core.dropLink(l)
	}
	x.trial.end()
	x.releaseSubscription()
}

// refusalOfAttach returns the refusal of a link whose onward link to the destination cannot be
// attached.
func refusalOfAttach(err error) *amqp.Error {
	if err == errAttachSize {
		return errAttachTooLong
	}
	return errNoRoute
}

func (x *linkChain) farSession(lc *lockedConn) (*session, error) {
	return lc.routedSession(x.near.link.sess)
}

// routedCopies is the memory that a routed link needs in addition to the peer's link, counted in
// links: the onward link, and the attaches that the router keeps.
const routedCopies = 2

// attachFar attaches the onward link to the destination and pairs it with the peer's link, or
// refuses the peer's link.
func (x *linkChain) attachFar(to *Conn, onward *amqp.Attach) {
	near := x.near.link
	sess := near.sess
	near.conn.lock()
	if sess.s.LinkCount() == 1 { // this is the session's only link, so its earlier far sessions no longer matter
		sess.pairing.shares = nil
	}
	near.amqp.KeepCopies(routedCopies) // the peer's next attach or begin checks the total
	near.conn.unlock()
	far, err := x.core.attachAsGiven(to, x.farSession, onward, &x.far)
	if err != nil {
		x.giveUp(refusalOfAttach(err))
		return
	}
	x.far.link = far
	x.far.lost = false
	p := &linkPair{in: near.in, out: far.out, toCoordinator: x.attach.Coordinator != nil}
	if p.toCoordinator {
		near.conn.routed.routesCoordinator.Store(true)
		to.routed.coordinates.Store(true)
		x.core.linkRoutes.hadCoordinator.Store(true) // routeAppeared does not detect a tenant's coordinator
	}
	written := targetAddress(x.attach)
	if near.out != nil {
		p.in = far.in
		p.out = near.out
		p.toConsumer = true
		written = sourceAddress(x.attach)
	}
	if written != "" {
		p.owningAddr = string(address.MobileKey('0', written))
	}
	if near.in != nil { // pair the in-link first, because pairing the out-link passes credit to it
		x.core.routed.pairLink(near, p, false)
		x.core.routed.pairLink(far, p, true)
	} else {
		x.core.routed.pairLink(far, p, true)
		x.core.routed.pairLink(near, p, false)
	}
}

// pairLink makes l one half of p, and passes on any credit that its peer has already given
// (RT L13). far is true for the half that this router attached.
func (rl *routedLinks) pairLink(l *Link, p *linkPair, far bool) {
	b := rl.core.newBatch()
	c := l.conn
	lc := c.lock()
	l.sess.s.Ordered = true
	if l.in != nil {
		l.in.pair = p
		l.in.sess.routed.Store(true)
		if far {
			l.in.capacity = 0 // the overload limits do not apply to a routed link (RT L30)
		}
	} else {
		l.out.pair, p.creditLimit = p, l.out.amqp.DeliveryCount()
		if far {
			l.out.capacity = 0
		}
		if !l.out.closed {
			lc.passCredit(l.out, b)
		}
	}
	c.unlock()
	b.finish()
}

// refuse refuses the link that a peer has attached to a link route: it answers with an attach that
// lacks the requested terminus, and then detaches with closed and err (RT E18).
func (x *linkChain) refuse(closed bool, err *amqp.Error) {
	own := *x.attach
	near := x.near.link
	c := near.conn
	b := x.core.newBatch()
	lc := c.lock()
	if near.in != nil {
		own.Target = nil
		own.Coordinator = nil
		lc.markClosed(&near.in.link)
	} else {
		own.Source = nil
		lc.closeOut(near.out, b)
	}
	if l := near.amqp; !lc.dead && !l.Session.Ended() {
		l.Attach(x.core.attachReply(&own))
		l.Detach(closed, err)
		l.Owner = nil
	}
	lc.unlock()
	b.finish()
	x.core.scheduleFlush(c)
}

// Attached implements LinkOwner. The far end has answered, so the near peer is answered and the
// link enters service (RT L8). If the answer does not fit the near peer's frame size, both halves
// are detached. A client's link to an embedded broker's coordinator is taken over by the router
// instead.
func (h *chainHalf) Attached(a *amqp.Attach) {
	x := h.chain
	x.trial.end()
	x.far.link.noteTerms(a)
	x.far.link.putInService()
	if x.near.lost || x.near.detachSent {
		return
	}
	near := x.near.link
	c := near.conn
	host, _ := queuelink.ParseProperties(a.Properties)
	if host != "" && a.Coordinator != nil && c.servesClients() {
		x.takeOverCoordinator()
		return
	}
	reply := x.answer(a)
	answerTerms(reply, x.attach, a, near.maxMessageSize())
	reply.Unsettled = nil
	reply.IncompleteUnsettled = false
	near.recordTermini(x.attach)
	x.far.link.recordTermini(a)
	lc := c.lock()
	if lc.dead || near.amqp.Session.Ended() {
		lc.unlock()
		return
	}
	refused := (near.in != nil && reply.Target == nil && reply.Coordinator == nil) || (near.out != nil && reply.Source == nil)
	reply.Name = near.amqp.Name
	if near.isRouted() && near.pair.toCoordinator {
		near.pair.locateCoordinator(reply)
	}
	if !refused && !lc.eng.TakesAttach(reply) { // the answer exceeds the near peer's frame size
		lc.unlock()
		x.near.sendDetach(true, errAnswerTooLong)
		x.core.noteRefused(x.near.link.link, x.attach, errAnswerTooLong, "")
		x.far.sendDetach(true, errAnswerTooLong)
		return
	}
	near.queueHost = host
	near.amqp.Attach(reply)
	lc.unlock()
	x.answered = true
	x.refused = refused
	if near.isRouted() && !refused {
		x.core.followCoordinator(near.pair)
	}
	near.putInService()
	in, out := near, x.far.link
	if near.in == nil {
		in, out = out, in
	}
	x.core.noteAttached(in.link, x.attach)
	x.core.noteAttached(out.link, x.attach)
	x.answer = nil
	if !refused { // free the attach, which may be as large as a frame, because the link may live long
		x.attach = nil
	}
}

// Detached implements LinkOwner. It passes a detach on to the other half, or the answer to a detach
// back.
func (h *chainHalf) Detached(closed bool, err *amqp.Error) {
	h.peerDetached = true
	defer h.chain.noteEnd()
	if h.link.amqp.LocalDetached() {
		h.detachSent = true // the chain has sent it, or the engine after a protocol violation
		if h == &h.chain.near && !h.chain.answered {
			h.chain.refuse(true, nil) // that detach cannot be sent before an attach
		}
	}
	if h == &h.chain.far && !h.chain.near.detachSent && err != nil && h.chain.refused {
		h.chain.core.noteRefused(h.chain.near.link.link, h.chain.attach, err, "")
	}
	o := h.other()
	if !o.lost && !o.detachSent {
		o.sendDetach(closed, err)
	}
	switch {
	case h.detachSent:
		h.link.sendPendingDetach() // the peer no longer takes the transfers that were queued before the detach
	case o.lost:
		h.sendDetach(closed, nil)
	}
}

// Lost implements LinkOwner. It detaches the other half (RT L33).
func (h *chainHalf) Lost(bool) {
	x, o := h.chain, h.other()
	h.lost = true
	defer x.noteEnd()
	switch {
	case o.lost || o.detachSent:
	case h == &x.near:
		o.sendDetach(!x.survives, h.link.errorOfLoss())
	default:
		x.trial.end()
		err := h.link.noteLoss(x.answered)
		if !x.answered && err != errLinkLost {
			x.core.noteRefused(o.link.link, x.attach, err, "")
		}
		o.sendDetach(true, err)
	}
}

// noteLoss returns the error for a link route's onward link that has ended with its session or
// connection. If the broker has ended the session instead of answering the attach, it enables test
// attaches in a separate session (addressTrials) for the connection.
func (l *Link) noteLoss(answered bool) *amqp.Error {
	defer l.conn.lock().unlock()
	if !answered && l.sess.endError != nil {
		l.conn.routed.trials.endsSessions = true
		l.conn.routed.trials.accepted = nil
	}
	return l.sess.reasonOfLoss(answered)
}

// reasonOfLoss returns the error for a routed link whose session towards the broker has ended. It
// passes on the session's error, because RabbitMQ refuses a link by ending the session. The error
// of a shared session stays hidden, because it may concern another client. The connection must be
// locked.
func (s *session) reasonOfLoss(answered bool) *amqp.Error {
	switch {
	case s.endError == nil || s.pairing.servesSeveral:
		return errLinkLost
	case answered:
		return &amqp.Error{Condition: errLinkLost.Condition, Description: errLinkLost.Description + ": " + s.endError.Error()}
	}
	return s.endError
}

// noteEnd frees the link name that a durable subscriber has reserved at its broker, once the onward
// link has ended.
func (x *linkChain) noteEnd() {
	if far := &x.far; far.link != nil && (far.lost || (far.peerDetached && far.detachSent)) {
		x.releaseSubscription()
	}
}

func (h *chainHalf) other() *chainHalf {
	if h == &h.chain.near {
		return &h.chain.far
	}
	return &h.chain.near
}

// sendDetach sends the router's detach on one of the two links of a link route. If h is the link
// that the peer has attached, and that attach has not been answered yet, the link is refused
// instead.
func (h *chainHalf) sendDetach(closed bool, err *amqp.Error) {
	h.detachSent = true
	switch x := h.chain; {
	case h == &x.near && !x.answered:
		x.refuse(closed, err)
		x.core.unbindLink(h.link.link, "Link detached", nil)
	case h.peerDetached:
		h.link.Detach(closed, err)
	default:
		h.link.detachAfterQueue(closed, err)
	}
}

// detachAfterQueue sends a detach after the queued transfers. The owner is notified of the peer's
// answer.
func (l *Link) detachAfterQueue(closed bool, err *amqp.Error) {
	c := l.conn
	b := l.core.newBatch()
	lc := c.lock()
	l.amqp.TellAnswer = true
	lc.detachInOrder(l.link, b, func(b *batch) {
		if l.out != nil && !l.out.closed {
			l.out.pair.pendingDetach = &amqp.Detach{Closed: closed, Error: err}
			if l.out.queue.n == 0 {
				lc.routedQueueEmptied(l.out, b)
			} else if l.out.drainsHere() {
				lc.sendQueued(l.out, b)
			}
			return
		}
		if l.in != nil {
			lc.failUnsettled(l.in, err, b)
			lc.settleHeldAcks(l.in)
		}
		l.amqp.Detach(closed, err)
	})
	lc.unlock()
	b.finish()
	l.core.scheduleFlush(c)
}

// sendPendingDetach sends at once a detach that is waiting for the queue to empty.
func (l *Link) sendPendingDetach() {
	if l.out == nil || !l.isRouted() {
		return
	}
	l.conn.lock()
	if e := l.out.pair.pendingDetach; e != nil {
		l.out.amqp.Detach(e.Closed, e.Error)
	}
	l.conn.unlock()
	l.core.scheduleFlush(l.conn)
}

// markOrigin tells an embedded broker which client attached a routed link (QUEUE 6). a is the
// attach of the peer of c. markOrigin modifies d.Attach, the attach for the next hop: its
// properties and, between routers, its name.
//
// The first router writes the origin into the link's properties, replacing any origin that the peer
// wrote there. Between routers, only the links of bridges carry one. Qpid Dispatch would pass on
// a client's forgery, but it also appends "@" to the name of every link that it takes from a
// client. So an origin counts only on a link whose name has no "@".
func (rl *routedLinks) markOrigin(c *Conn, a *amqp.Attach, d *RoutedLink) {
	next := d.Attach
	origin, rest := queuelink.CutOrigin(next.Properties)
	next.Properties = rest
	toRouter := d.Conn == nil || d.Conn.opts.Role.OfRouters()
	if !toRouter && d.Conn.opts.Broker == "" {
		return
	}
	name := a.Name
	switch {
	case !c.opts.Role.OfRouters():
		origin, name = rl.core.clientOrigin(&c.opts, c.principal()), strings.ReplaceAll(next.Name, "@", "|")
	case strings.Contains(name, "@") || origin.Router == "":
		origin = queuelink.Origin{Router: c.ContainerID(), Relayed: true}
	}
	if toRouter {
		if _, id := queuelink.ParseBridgeLinkName(a.Name); id == "" || origin.Relayed {
			return
		}
		next.Name = name
	}
	next.Properties = origin.AddTo(rest)
}

// clientOrigin returns the origin that identifies the peer of a connection. The peer must not be a
// router.
func (r *Router) clientOrigin(o *ConnOptions, who gate.Principal) queuelink.Origin {
	origin := queuelink.Origin{Router: r.opts.ID, Connection: o.ID, Broker: o.Broker, Host: o.Host, Manages: who.ManagesNetwork()}
	if o.Incoming { // the user of a connector is this router's own
		origin.User = o.User
	}
	return origin
}

// Origin identifies the client of a listener of role broker to a replication source.
func (v *Visitor) Origin() queuelink.Origin { return v.r.clientOrigin(&v.o, v.principal()) }
