package router

import (
	"crypto/rand"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// RemoteAttach creates the router's half of a link that the peer attached, and passes the attach to the core.
func (e engine) RemoteAttach(l *amqp.Link, a *amqp.Attach) *amqp.Error {
	c := e.Conn
	sess := l.Session.Owner.(*session)
	switch k := l.Owner.(type) { // the reply to the router's own attach
	case *inLink:
		k.skipped.Store(a.InitialDeliveryCount.V)
		if k.own != nil {
			e.in.b.post(attachedEvent(k.own, a))
		} else {
			e.in.b.post(event{kind: eventCall, call: func(r *core) { r.serveIn(k) }})
		}
		return nil
	case *outLink:
		if k.own != nil {
			e.in.b.post(attachedEvent(k.own, a))
		} else {
			e.in.b.post(event{kind: eventCall, call: func(r *core) { r.serveOut(k) }})
		}
		return nil
	}
	k := c.r.newLink(sess, l, e.in.b.now)
	k.fallback = isFallback(a)
	if k.out != nil {
		k.out.settles = a.SndSettleMode.V == amqp.SndSettleModeSettled && a.SndSettleMode.Set
	} else {
		k.in.skipped.Store(a.InitialDeliveryCount.V)
	}
	var denied *denial
	if c.remote.Load().restricted() {
		denied = e.out.admitLink(k, a)
	}
	e.in.b.post(event{kind: eventAttach, link: k, attach: a, denied: denied})
	return e.out.chargeLinks()
}

// handleAttach refuses, routes or serves a link that a peer attached. denied is non-nil if policy has denied the link.
func (r *core) attach(l *link, a *amqp.Attach, denied *denial) {
	if denied != nil {
		if s := l.conn.lock(); s.dead || l.l.Session.Ended() {
			s.unlock()
		} else {
			r.turnAway(s, l, a, denied.told, denied.setting)
		}
		return
	}
	p := l.conn.applicant()
	t := terminusOf(a)
	capability, refusal := p.between(t.capabilities, r.net != nil)
	toBroker, isBrokerLink := queuelink.ParseAddress(t.address)
	if plain := address.Plain(t.address); (queuelink.Reserved(plain) || queuelink.IsRecord(plain)) && !(isBrokerLink && p.role.OfRouters()) {
		refusal = errForbidden
	}
	switch {
	case refusal != nil:
		r.answerAttach(l, a, nil, refusal)
		return
	case capability != "":
		r.attachRouter(l, a, capability)
		return
	case isBrokerLink:
		r.relayToBroker(l, a, toBroker)
		return
	case r.routing != nil && r.routeLink(l, a, SaidNothing): // RT F4
		return
	}
	r.attachPlain(l, a)
}

var (
	errWrongWay = &amqp.Error{Description: "the address does not take such links"} // not sent to the peer (RT X9)
	errOwnFrame = &amqp.Error{Condition: amqp.ErrCondFrameSizeTooSmall, Description: "The answer to the attach does not fit into a frame of the peer"}
)

// tempSourcePrefix starts the name of every dynamic source at this router (RT E33).
const tempSource = "temp."

const nameAlphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+_"

// RandomName returns 15 random characters, as in generated router ids and addresses.
func RandomName() string {
	b := make([]byte, 15)
	rand.Read(b)
	for i := range b {
		b[i] = nameAlphabet[b[i]&63]
	}
	return string(b)
}

func (c *Conn) applicant() applicant {
	return applicant{role: c.o.Role, joined: c.near != nil && c.near.control.Load() != nil, tenant: c.remote.Load().tenant}
}

// attachEndpoint handles the attach of a link that is neither routed nor between routers.
func (r *core) attachPlain(l *link, a *amqp.Attach) {
	p := l.conn.applicant()
	if a.Coordinator != nil && l.in != nil && l.conn.servesClients() && r.queues.inUse.Load() {
		r.attachCoordinator(l, a)
		return
	}
	v := r.judge.attach(a, &p)
	l.adoptable = v.key != "" && v.key.Class() == address.Mobile && isQueueClient(l, a)
	if l.adoptable {
		if r.queues.inUse.Load() && r.queues.lookup(v.key.Text()) != nil {
			r.bindToQueue(l, a, v.key.Text())
			return
		}
		if l.out != nil {
			l.out.wishes = wishesOf(a.Source)
		}
	}
	var at *entry
	switch {
	case v.refusal != nil || v.key == "":
	case v.known && r.table[v.key] == nil:
		v.refusal = errNotFound
	default:
		at = r.addressFor(v.key, v.dist, v.priority)
		if at.endpoint != nil && !at.endpoint.admits(l) {
			at, v.refusal = nil, errWrongWay
		}
	}
	if v.node != "" {
		if l.out != nil {
			a.Source.Address = amqp.Some(v.node)
		} else {
			a.Target.Address = amqp.Some(v.node)
		}
	}
	r.answerAttach(l, a, at, v.refusal)
}

// answerAttach replies to an attach. Unless refusal is set, it puts the link into service at the address at, or as an anonymous
// sender if at is nil.
func (r *core) answerAttach(l *link, a *amqp.Attach, at *entry, refusal *amqp.Error) {
	s := l.conn.lock()
	if s.dead || l.l.Session.Ended() {
		s.unlock()
		r.discardAddress(at)
		return
	}
	reply := r.answer(a)
	if refusal == nil && !l.l.TakesAnswer(reply) { // an oversized reply would end the connection
		refusal = errOwnFrame
	}
	if refusal != nil {
		r.turnAway(s, l, a, refusal, "")
		r.discardAddress(at)
		return
	}
	s.readyOut()
	reply.MaxMessageSize.V = l.maxMessageSize()
	if at != nil && at.endpoint != nil && at.key.Text() == edgeTracking && a.DesiredCapabilities.HasSymbol(capDirectory) {
		reply.OfferedCapabilities = directoryCapability
		r.offerDirectory(l.conn)
	}
	l.l.Attach(reply)
	s.name(l, a)
	switch {
	case l.closed: // detached meanwhile; the detach event follows
		s.unlock()
		r.discardAddress(at)
		return
	case l.out != nil && at.endpoint != nil:
		s.attend(l.out, at)
		s.unlock()
	case l.out != nil:
		if at.key.Class() == address.Edge {
			l.kind = linkDownlink
		}
		r.consume(s, l.out, at)
	case at != nil:
		l.in.template = []byte(targetAddress(a))
		if s.remote.Load().tenant != "" && at.key.Class() == address.Mobile { // RT E43
			l.in.template = []byte(at.key.Text())
		}
		l.in.auditName = l.conn.auditName(targetAddress(a))
		if at.endpoint != nil {
			l.in.capacity = at.endpoint.credit
		}
		r.produce(s, l.in, at)
		s.unlock()
		r.follow(l.in, at)
		r.usersChanged(at)
	default:
		s.relay(l.in)
		s.unlock()
	}
	if at != nil && at.endpoint != nil {
		at.endpoint.begun(r, l)
	}
	r.logAttach(l, a)
}

// attachRouter answers the attach of a link between routers.
func (r *core) attachRouter(l *link, a *amqp.Attach, capability amqp.Symbol) {
	near := r.neighbourOf(l.conn)
	s := l.conn.lock()
	gone := s.dead || l.l.Session.Ended()
	if !gone {
		s.adopt(near, l, capability)
		s.readyOut()
		l.l.Attach(r.routerAnswer(a))
	}
	s.unlock()
	if !gone {
		r.serve(l)
		r.logAttach(l, a)
	}
}

// startAnonymous puts into service an incoming link whose messages carry their own address (RT E32).
func (c *sender) relay(in *inLink) {
	in.anon, in.up = true, true
	if in.edge != nil { // carries many clients' messages, mostly addressed in the annotations
		in.router = true
		c.grant(in, in.conn.routerCapacity)
		return
	}
	in.depth, in.beyond, in.toQueues = amqp.DepthProperties, c.r.beyond, c.servesClients()
	if !in.conn.r.budget.Tight() {
		c.grant(in, in.capacity)
		return
	}
	c.grant(in, in.portion()) // only a portion until its destinations are known
	in.pending = in.capacity - in.portion()
	c.awaitRoom(in)
}

func sourceAddress(a *amqp.Attach) string {
	if a.Source == nil {
		return ""
	}
	return a.Source.Address.V
}

func targetAddress(a *amqp.Attach) string {
	if a.Target == nil {
		return ""
	}
	return a.Target.Address.V
}

// routerAttachReply returns the reply to another router's attach: a copy with expiry policy session-end (IR 1.6).
func (r *core) routerAnswer(a *amqp.Attach) *amqp.Attach {
	reply := r.answer(a)
	reply.SndSettleMode.V = amqp.SndSettleModeMixed
	if reply.Source != nil {
		reply.Source.ExpiryPolicy = "session-end"
	}
	if reply.Target != nil {
		reply.Target.ExpiryPolicy = "session-end"
	}
	return reply
}

// discardAddress removes an entry, if unused, that was created for a link that did not attach. a may be nil.
func (r *core) discardAddress(a *entry) {
	if a != nil {
		r.dropIfUnused(a)
	}
}

// attachReplyBuffer is reusable storage for the reply to an attach, which is encoded at once.
type reply struct {
	attach amqp.Attach
	source amqp.Source
	target amqp.Target
}

// attachReply returns the router's reply to the peer's attach (RT E13, E14, E16). It is valid until the next call.
func (r *core) answer(a *amqp.Attach) *amqp.Attach {
	reply := &r.reply.attach
	*reply = amqp.Attach{
		SndSettleMode:  settleModeFor(a),
		RcvSettleMode:  amqp.Some(amqp.RcvSettleModeFirst),
		MaxMessageSize: amqp.Some(uint64(0)),
		Coordinator:    a.Coordinator,
	}
	if a.Source != nil {
		s := &r.reply.source
		*s = *a.Source
		s.DefaultOutcome = nil
		if s.ExpiryPolicy == "" {
			s.ExpiryPolicy = "session-end"
		}
		reply.Source = s
	}
	if a.Target != nil {
		t := &r.reply.target
		*t = *a.Target
		if t.ExpiryPolicy == "" {
			t.ExpiryPolicy = "session-end"
		}
		reply.Target = t
	}
	return reply
}

// settleModeFor returns the sender settle mode in force on a link that a peer attaches (RT E13). A sender chooses its
// own. For a receiver the router can settle everything (RT F75), but cannot keep other senders from settling.
func settleModeFor(a *amqp.Attach) amqp.Opt[uint8] {
	if mode := a.SndSettleMode; mode.Set && (mode.V == amqp.SndSettleModeSettled || (mode.V == amqp.SndSettleModeUnsettled && a.Role == amqp.RoleSender)) {
		return mode
	}
	return amqp.Some(amqp.SndSettleModeMixed)
}

// refuseAndUnlock refuses a link, reports the refusal and unlocks s. setting names the policy setting that caused it, if any.
func (r *core) turnAway(s *sender, l *link, a *amqp.Attach, e *amqp.Error, setting string) {
	r.refuse(s, l, a, e)
	s.unlock()
	r.noteRefused(l, a, e, setting)
	r.dropLink(l)
}

// sendRefusal replies to an attach with a null terminus and detaches at once (RT E18).
func (r *core) refuse(s *sender, l *link, a *amqp.Attach, e *amqp.Error) {
	own := *a
	if l.in != nil {
		own.Target, own.Coordinator = nil, nil
	} else {
		own.Source = nil
	}
	s.close(l)
	s.readyOut()
	l.l.Attach(r.answer(&own))
	if e == errWrongWay {
		e = nil
	}
	l.l.Detach(true, e)
	l.l.Owner = nil
}

func (r *Router) logAttach(l *link, a *amqp.Attach) {
	level := l.logLevel(nil)
	if !r.opts.Log.Enabled("ROUTER_CORE", level) {
		return
	}
	dir := "in"
	if l.out != nil {
		dir = "out"
	}
	source, target := "<none>", "<none>"
	if a.Source != nil {
		source = terminusText(a.Source.Address, a.Source.ExpiryPolicy)
	}
	if a.Target != nil {
		target = terminusText(a.Target.Address, a.Target.ExpiryPolicy)
	}
	r.logf("ROUTER_CORE", level, "[C%d][L%d] Link attached: dir=%s source={%s} target={%s}", l.conn.o.ID, l.id, dir, source, target)
}

// logLevel returns the level at which the link's attach and detach are logged. The links that every management tool attaches, and
// the twenty or more between two routers, add nothing to the connection's log line. They are logged at debug level unless the peer
// gave an error (CFG G15).
func (l *link) logLevel(peerErr *amqp.Error) Level {
	if l.isBrokerLink() {
		return Debug // the client's link is logged instead
	}
	if l.near != nil {
		if peerErr != nil && l.kind == linkControl {
			return Info
		}
		return Debug
	}
	var a *entry
	if l.in != nil {
		a = l.in.addr.Load()
	} else {
		a = l.out.addr
	}
	if a == nil || peerErr != nil {
		return Info
	}
	if a.key.Text() == "$management" || a.dynamicSource() {
		return Debug
	}
	return Info
}

func (a *entry) dynamicSource() bool {
	return a.key.Class() == address.Local && strings.HasPrefix(a.key.Text(), tempSource)
}

func terminusText(address amqp.Opt[string], expiry amqp.Symbol) string {
	s := "<none>"
	if address.V != "" {
		s = address.V
	}
	short := "sess"
	switch expiry {
	case "link-detach":
		short = "link"
	case "connection-close":
		short = "conn"
	case "never":
		short = "never"
	}
	return s + " expire:" + short
}
