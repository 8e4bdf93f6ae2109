package router

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
)

// An edge router takes no part in the router protocol. Of its connections to interior routers one is
// active, and on that it is much like a client: it has a link for each address that its own clients send to
// or receive from, and some for itself (IR 6, EDGE 1). The others stand by.

// edge is that part of an edge router. The core owns it.
type edge struct {
	r    *core
	open []*Conn // to interior routers; the first is active, and the oldest but for unfit ones (EDGE 1.2)

	unfit unfit

	// Of the active connection.
	lacks    int   // vital links that the interior router has not attached yet
	relay    *post // for all that is not here
	beats    *post
	beat     int32 // the next one's number
	beating  *Timer
	begun    int64  // when it became active, nanoseconds on the router's clock
	answered int64  // how long the interior router took to attach the link for heartbeats, nanoseconds
	asks     caller // about addresses
	manages  caller // link routes

	proxies map[*entry]*proxy
	routes  map[address.Key]*routeProxy
	doubts  doubts

	directory *edgeDirectory // nil unless the interior router in use has a queue directory
}

// startEdge makes what an edge router has from the beginning.
func (r *core) startEdge() {
	r.edge = &edge{r: r, proxies: make(map[*entry]*proxy), routes: make(map[address.Key]*routeProxy), unfit: unfit{refusals: make(map[string]string)}}
	r.beyond = r.addressFor(address.Beyond, Closest, -1)
	r.beyond.pinned = true
	r.maxHops.Store(anyHops)
}

// anyHops is the radius of a network whose size is not known: what comes to an edge router has come far
// enough.
const anyHops = 1 << 20

// active returns the connection in use, nil when there is none.
func (e *edge) active() *Conn {
	if e == nil || len(e.open) == 0 {
		return nil
	}
	return e.open[0]
}

// opened takes in that there is one more connection to an interior router.
func (e *edge) opened(c *Conn) {
	if slices.Contains(e.open, c) {
		return
	}
	e.open = append(e.open, c)
	if len(e.open) == 1 {
		e.r.logf("ROUTER_CORE", Info, "Edge connection (id=%d) to interior established", c.o.ID)
		e.r.NoteEvent(c.peer(RouterReached, "the interior router in use"))
		e.activate()
		return
	}
	e.improve()
}

// closed takes in that one has gone, with all links on it.
func (e *edge) closed(c *Conn) {
	i := slices.Index(e.open, c)
	if i < 0 {
		return
	}
	e.open = slices.Delete(e.open, i, i+1)
	e.unfit.lost(c)
	if i > 0 {
		return
	}
	e.doubt(c)
	e.deactivate()
	e.r.NoteEvent(c.peer(RouterLost, "the interior router in use"))
	e.prefer()
	if next := e.active(); next != nil {
		e.r.logf("ROUTER_CORE", Info, "Edge connection (id=%d) to interior lost, activating alternate id=%d", c.o.ID, next.o.ID)
		e.r.NoteEvent(next.peer(RouterReached, "the interior router in use"))
		e.activate()
		return
	}
	e.r.logf("ROUTER_CORE", Info, "Edge connection (id=%d) to interior lost, no alternate connection available", c.o.ID)
}

// heartbeatSent is how often the edge router shows that it lives (IR 6.8).
const heartbeatSent = 2 * time.Second

// activate attaches the links of IR 6.2, that for tracking before those of addresses (EDGE 1.6).
func (e *edge) activate() {
	r := e.r
	r.uplink.Store(e.active())
	if e.active().ContainerID() == e.doubts.lost { // it has not died, or knows nothing from before
		clear(e.doubts.of)
	}
	e.begun = r.now()
	e.lacks = 0
	e.relay = e.attach(ClientSession, amqp.RoleSender, "", "", func(p *post, a *amqp.Attach) {
		p.link.bind(r.beyond, "", a, false)
	})
	e.needs(e.relay)
	down := amqp.Raw(amqp.AppendSymbol(nil, capDownlink))
	downlink := e.attachWith(ClientSession, amqp.RoleReceiver, &amqp.Source{Address: amqp.Some(r.opts.ID), Capabilities: down}, &amqp.Target{Capabilities: down}, func(p *post, a *amqp.Attach) {
		s := p.link.conn.lock()
		if in := p.link.in; !in.closed {
			in.kind = linkEndpoint
			s.relay(in)
		}
		s.unlock()
	})
	e.needs(downlink)
	tracking := e.attach(CoreSession, amqp.RoleReceiver, edgeTracking, "", func(p *post, a *amqp.Attach) {
		e.startDirectory(a)
		p.takes(a, lookupCredit, func(msg []byte) {
			if key, reachable, ok := readTracking(msg); ok {
				e.reaches(key, reachable)
			} else if m, err := amqp.DecodeMessage(msg); err == nil && p.link.conn == e.active() {
				r.queues.applyUpdate(m.Body, origin{kind: originUplink})
			}
		})
	})
	e.needs(tracking)
	e.manages.begin(e, "$management")
	e.asks.begin(e, edgeLookup)
	e.beat = 0
	e.beats = e.attach(CoreSession, amqp.RoleSender, "", edgeHeartbeat, func(p *post, a *amqp.Attach) {
		s := p.link.conn.lock()
		p.link.out.beats, p.link.out.sess.s.Express = true, true
		s.unlock()
		p.speaks(nil)
		e.answered = r.now() - e.begun
		e.asks.patience = lookupLimit + 4*time.Duration(e.answered)
		e.beatLater(p, time.Second)
	})
	for _, a := range r.table {
		e.review(a)
	}
	for _, x := range e.routes {
		x.carryOut(x.want(x.active))
	}
	e.awaitLinks(e.active())
}

// needs marks a link without which clients are cut off from others than those here.
func (e *edge) needs(p *post) {
	p.vital = true
	e.lacks++
}

// beatLater sends a heartbeat when d has passed, and goes on so.
func (e *edge) beatLater(p *post, d time.Duration) {
	e.beating = (&Core{e.r}).After(d, func() {
		if e.beats != p || p.link.closed {
			return
		}
		if e.hangs() {
			e.abandon()
			return
		}
		if e.r.free(p.link.out) > 0 {
			m := amqp.Message{BodyKind: amqp.BodyValue, Body: e.beat}
			e.beat++
			e.r.speak(p.link.out, m.Append(nil))
		}
		e.beatLater(p, heartbeatSent)
	})
}

// deactivate forgets what was on the connection that has gone. What clients wait for is decided here
// (EDGE 2.4).
func (e *edge) deactivate() {
	e.r.uplink.Store(nil)
	e.r.joined.Store(false)
	e.r.cutOff.Store(nil)
	if e.beating != nil {
		e.beating.Stop()
	}
	e.relay, e.beats, e.beating, e.directory = nil, nil, nil, nil
	e.r.queues.lose(origin{kind: originUplink})
	for a, p := range e.proxies {
		p.lost()
		delete(e.proxies, a)
	}
	for _, x := range e.routes {
		x.lost()
	}
	e.manages.end()
	e.asks.end()
}

// A post is a link that the edge router has for itself on its active connection.
type post struct {
	e     *edge
	what  string
	link  *Link
	ready func(*post, *amqp.Attach) // the interior router has attached too
	vital bool                      // see needs
}

// attach attaches such a link between two addresses; "" is none.
func (e *edge) attach(class SessionClass, role amqp.Role, source, target string, ready func(*post, *amqp.Attach)) *post {
	s, t := &amqp.Source{}, &amqp.Target{}
	if source != "" {
		s.Address = amqp.Some(source)
	}
	if target != "" {
		t.Address = amqp.Some(target)
	}
	return e.attachWith(class, role, s, t, ready)
}

func (e *edge) attachWith(class SessionClass, role amqp.Role, source *amqp.Source, target *amqp.Target, ready func(*post, *amqp.Attach)) *post {
	p := &post{e: e, ready: ready, what: source.Address.V + target.Address.V}
	p.link = e.attachLink(class, role, source, target, p)
	return p
}

// attachLink attaches a link on the active connection, nil when that is about to end: then it is lost soon.
func (e *edge) attachLink(class SessionClass, role amqp.Role, source *amqp.Source, target *amqp.Target, owner LinkOwner) *Link {
	source.Durable, source.Timeout = amqp.Some(uint32(0)), amqp.Some(uint32(0))
	target.Durable, target.Timeout = source.Durable, source.Timeout
	a := &amqp.Attach{Name: "qdlink." + RandomName(), Role: role, Source: source, Target: target}
	if source.Address.V == edgeTracking {
		a.DesiredCapabilities = directoryCapability
	}
	link, err := (&Core{e.r}).Attach(e.active(), class, a, owner)
	if err != nil {
		e.r.logf("ROUTER_CORE", Warning, "[C%d] No link between %q and %q: %v", e.active().o.ID, source.Address.V, target.Address.V, err)
		return nil
	}
	return link
}

// isRefusal reports whether the peer's attach is one without the terminus that was asked for (RT E18).
func (l *Link) isRefusal(a *amqp.Attach) bool {
	return l.out != nil && a.Target == nil || l.in != nil && a.Source == nil
}

// Attached implements LinkOwner.
func (p *post) Attached(a *amqp.Attach) {
	if p.link.isRefusal(a) {
		return
	}
	p.ready(p, a)
	if p.vital {
		p.e.lacks--
		p.e.r.joined.Store(p.e.lacks == 0)
	}
}

// Detached implements LinkOwner. A router without one of these links is cut off from something, and
// operators can do something about that (EDGE 5.2).
func (p *post) Detached(closed bool, err *amqp.Error) {
	why := "no reason given"
	if err != nil {
		why = string(err.Condition) + ": " + err.Description
	}
	c := p.link.conn
	why = fmt.Sprintf("the interior router has refused the edge router's link %q: %s", cmp.Or(p.what, "anonymous"), why)
	p.e.r.logf("ROUTER_CORE", Error, "[C%d] %s", c.o.ID, why)
	p.link.Detach(closed, nil)
	if p.vital {
		p.e.refuses(c, why)
	}
}

// Lost implements LinkOwner.
func (p *post) Lost(connection bool) {
	if !connection {
		p.e.sessionLost(p.link)
	}
}

// sessionLost gives up a connection of which a session was ended: it has links that the edge router cannot do
// without, and the next connection has them all.
func (e *edge) sessionLost(l *Link) {
	if l.conn == e.active() {
		e.leave(l.conn, "a session that the edge router needs was ended")
	}
}

// takes puts a receiver into service whose messages the core reads.
func (p *post) takes(a *amqp.Attach, credit uint32, read func(msg []byte)) {
	r := p.e.r
	inbox := &entry{key: address.NewKey(address.Local, p.what), dist: Closest, priority: -1, pinned: true} // in no table
	inbox.subs = []*subscriber{{addr: inbox, handler: func(q *Request) {
		if !r.post(event{kind: eventCall, call: func(*core) { read(q.Message); q.Settle(amqp.StateAccepted) }}) {
			q.Settle(amqp.StateReleased)
		}
	}}}
	r.store(inbox)
	p.link.in.capacity = credit
	p.link.bind(inbox, p.what, a, false)
}

// speaks puts a sender into service on which the core sends; credited is called when there is credit.
func (p *post) speaks(credited func()) {
	s := p.link.conn.lock()
	out := p.link.out
	out.up = !out.closed
	if credited != nil {
		out.credited = func(*core) { credited() }
	}
	s.unlock()
	if credited != nil {
		credited()
	}
}

// A caller asks a function of the interior router something, and has the answers: a link there and one back
// (IR 6.2). As many questions are out as there is credit for; the others wait in order (EDGE 2.3, 4.6).
type caller struct {
	e       *edge
	to      string
	out     *outLink
	replyTo string
	next    uint64
	waiting []*call
	sent    map[string]*call

	heard    uint64        // answers
	patience time.Duration // without any answer, for those that wait; 0 = for ever
	watch    *Timer        // of that
}

// A call is one question.
type call struct {
	limit  time.Duration // from when it is sent
	ask    func(replyTo, id string) []byte
	answer func(m *amqp.Message) // nil: there is none
	id     string
	timer  *Timer
	over   bool
}

// begin attaches the links.
func (x *caller) begin(e *edge, to string) {
	*x = caller{e: e, to: to, next: x.next, sent: make(map[string]*call)}
	e.attach(CoreSession, amqp.RoleSender, "", to, func(p *post, _ *amqp.Attach) {
		x.out = p.link.out
		p.speaks(x.send)
	})
	e.attachWith(CoreSession, amqp.RoleReceiver, &amqp.Source{Dynamic: true}, &amqp.Target{}, func(p *post, a *amqp.Attach) {
		p.what = "replies of " + to
		x.replyTo = a.Source.Address.V
		p.takes(a, 100, x.read)
		x.send()
	})
}

// ready reports whether questions get there.
func (x *caller) ready() bool { return x.out != nil && x.replyTo != "" && !x.out.removed }

// end answers all questions with nothing: the connection has gone.
func (x *caller) end() {
	sent := x.sent
	x.sent, x.out, x.replyTo = nil, nil, ""
	for _, c := range sent {
		c.end(nil)
	}
	x.giveUp()
	if x.watch != nil {
		x.watch.Stop()
	}
}

// giveUp answers the questions that wait with nothing.
func (x *caller) giveUp() {
	waiting := x.waiting
	x.waiting = nil
	for _, c := range waiting {
		c.end(nil)
	}
}

func (x *caller) call(c *call) {
	x.waiting = append(x.waiting, c)
	x.send()
	x.look()
}

// look sees that nobody waits for an interior router that does not answer any more: it gives no credit either.
func (x *caller) look() {
	if x.patience == 0 || x.watch != nil || len(x.waiting) == 0 {
		return
	}
	heard := x.heard
	x.watch = (&Core{x.e.r}).After(x.patience, func() {
		x.watch = nil
		if x.heard == heard {
			x.giveUp()
		}
		x.look()
	})
}

// send sends what waits, as far as there is credit.
func (x *caller) send() {
	if !x.ready() || len(x.waiting) == 0 {
		return
	}
	b := x.e.r.newBatch()
	free, n := x.e.r.free(x.out), 0
	for ; n < len(x.waiting) && free > 0; n++ {
		c := x.waiting[n]
		x.waiting[n] = nil
		if c.over {
			continue
		}
		x.next++
		c.id = strconv.FormatUint(x.next, 10)
		x.sent[c.id] = c
		c.timer = (&Core{x.e.r}).After(c.limit, func() { x.done(c, nil) })
		b.speak(x.out, c.ask(x.replyTo, c.id))
		free--
	}
	if x.waiting = x.waiting[n:]; len(x.waiting) == 0 {
		x.waiting = nil
	}
	b.run()
	b.done()
}

// read takes in an answer. One that comes late is nobody's.
func (x *caller) read(msg []byte) {
	m, err := amqp.DecodeMessage(msg)
	if err != nil || m.Properties == nil {
		return
	}
	x.heard++
	id, _ := m.Properties.CorrelationID.(string)
	if c := x.sent[id]; c != nil {
		x.done(c, m)
	}
}

func (x *caller) done(c *call, m *amqp.Message) {
	if x.sent[c.id] == c {
		delete(x.sent, c.id)
	}
	c.end(m)
}

func (c *call) end(m *amqp.Message) {
	if c.over {
		return
	}
	c.over = true
	if c.timer != nil {
		c.timer.Stop()
	}
	c.answer(m)
}

// Links of clients here may be routed beyond the interior router, which is asked about them first (IR 6.6).

// How long answers may take, beside what the line does.
const (
	lookupLimit = 3 * time.Second
	routeLimit  = 10 * time.Second
)

// An asker is a link that a client has attached and that waits until the interior router has said whether it
// is to be routed. What comes of the client meanwhile is kept (EDGE 2.2).
type asker struct {
	r      *core
	l      *link
	attach *amqp.Attach
	gone   bool
}

// asked returns the connection by which the interior router is asked about links that a peer attaches, nil
// when it is not (EDGE 2.1).
func (e *edge) asked(c *Conn) *Conn {
	if e == nil || c.o.Role == RoleEdge || !e.asks.ready() {
		return nil
	}
	return e.active()
}

// ask asks about a link to an address.
func (e *edge) ask(l *link, a *amqp.Attach, address string) {
	x := &asker{r: e.r, l: l, attach: a.Clone()}
	l.own = &Link{r: e.r, owner: x, link: l}
	e.asks.call(&call{limit: max(lookupLimit, e.asks.patience), answer: x.answered, ask: func(replyTo, id string) []byte {
		q := lookup{replyTo: replyTo, id: id, address: address, sends: l.in != nil}
		return q.append()
	}})
}

// answered goes on with the attach. Without an answer the link is judged as if there were no interior router.
func (x *asker) answered(m *amqp.Message) {
	if x.gone {
		return
	}
	known, served := false, false
	if m != nil {
		known, served = readAnswer(m)
	}
	r, l := x.r, x.l
	l.own = nil
	said := SaidPlain
	if served {
		said = SaidRouted
	}
	switch {
	case known && !served:
		r.answerAttach(l, x.attach, nil, errNoRoute)
	case !r.routeLink(l, x.attach, said):
		r.attachPlain(l, x.attach)
	}
	r.touch(l.conn)
}

// Attached implements LinkOwner.
func (x *asker) Attached(*amqp.Attach) {}

// Detached implements LinkOwner: our detach has to go behind an attach.
func (x *asker) Detached(bool, *amqp.Error) {
	x.gone = true
	s := x.l.conn.lock()
	if !s.dead && !x.l.l.Session.Ended() {
		x.r.refuse(s, x.l, x.attach, nil)
	}
	s.unlock()
	x.r.touch(x.l.conn)
}

// Lost implements LinkOwner.
func (x *asker) Lost(bool) { x.gone = true }
