package router

import (
	"slices"
	"strconv"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
)

// A Reconciler keeps one object at the interior router, a link or a link route, in the state that the edge router wants: present or
// absent. Each method takes an event and returns the action to perform. Only one operation is in flight at a time, so an object
// that is wanted only briefly leaves nothing behind (EDGE 3.8, 4.2). The zero value is absent and not wanted.
type mirror struct {
	wanted bool
	state  mirrorState
	failed int // consecutive refusals
}

type mirrorState uint8

const (
	mirrorAbsent mirrorState = iota
	mirrorMaking             // creation requested, no reply yet
	mirrorPresent
	mirrorRemoving // removal requested, no reply yet
	mirrorResting  // refused or removed by the interior router; waiting to retry
)

// An Action is the step that the owner of a Reconciler must perform next.
type mirrorStep uint8

// The actions.
const (
	mirrorNothing mirrorStep = iota
	mirrorMake               // create the object, then call Created or Refused
	mirrorRemove             // remove the object, then call Removed
	mirrorRest               // call Retry after Backoff
)

// Want sets whether the object should exist.
func (m *mirror) want(on bool) mirrorStep {
	m.wanted = on
	switch {
	case on && m.state == mirrorAbsent:
		m.state = mirrorMaking
		return mirrorMake
	case !on && m.state == mirrorPresent:
		m.state = mirrorRemoving
		return mirrorRemove
	case !on && m.state == mirrorResting:
		m.state, m.failed = mirrorAbsent, 0
	}
	return mirrorNothing
}

// Created records that the object now exists.
func (m *mirror) made() mirrorStep {
	if m.state != mirrorMaking {
		return mirrorNothing
	}
	m.state = mirrorPresent
	if m.wanted {
		return mirrorNothing
	}
	return m.want(false)
}

// Removed records that the requested removal is complete.
func (m *mirror) removed() mirrorStep {
	m.state, m.failed = mirrorAbsent, 0
	return m.want(m.wanted)
}

// Refused records that the interior router has refused to create the object, or has removed it unasked.
func (m *mirror) refused() mirrorStep {
	if !m.wanted {
		m.state, m.failed = mirrorAbsent, 0
		return mirrorNothing
	}
	m.state = mirrorResting
	m.failed++
	return mirrorRest
}

// The delay after the first refusal, and the longest delay (EDGE 4.4, 5.3).
const (
	mirrorPause   = 5 * time.Second
	mirrorLongest = 5 * time.Minute
)

// Backoff returns the delay before the next attempt. It doubles with each consecutive refusal.
func (m *mirror) pause() time.Duration {
	return min(mirrorPause<<min(m.failed-1, 10), mirrorLongest)
}

// Retry records that the backoff delay has passed. A call from a stale timer is harmless.
func (m *mirror) due() mirrorStep {
	if m.state != mirrorResting {
		return mirrorNothing
	}
	m.state = mirrorMaking
	return mirrorMake
}

// Idle reports whether the object is absent and not wanted, so that the Reconciler can be discarded.
func (m *mirror) idle() bool { return !m.wanted && m.state == mirrorAbsent }

// An addressProxy represents an edge router's clients of one address at the interior router. It has a receiver while there is a
// local consumer, and a sender while there is a local producer (IR 6.3). The sender is bound as an ordinary consumer of the address
// while the interior router reports a destination (IR 6.4).
type proxy struct {
	e         *edge
	a         *entry
	receives  proxyLink
	sends     proxyLink
	reachable bool // the interior router reports a destination beyond this router
}

// proxyLink is the receiver or the sender of an addressProxy.
type proxyLink struct {
	mirror
	p    *proxy
	link *Link
}

// reconcileAddress attaches or detaches the proxy links of a to match its local producers and consumers.
func (e *edge) review(a *entry) {
	if a.key.Class() != address.Mobile || a.endpoint != nil || len(a.subs) > 0 || isEdgeService(a.key.Text()) {
		return // IR 6.3, EDGE 3.1
	}
	p := e.proxies[a]
	others := 0 // the proxy's own sender does not count as a local consumer
	if p != nil {
		others = p.sends.bound()
	}
	consumers := a.outs.len() > others || a.exchange != nil // EDGE 3.7
	producers := e.hasProducers(a) || (a.fallbackFor != nil && e.hasProducers(a.fallbackFor))
	if p == nil {
		if !consumers && !producers {
			return
		}
		p = &proxy{e: e, a: a}
		p.receives.p, p.sends.p = p, p
		e.proxies[a] = p
	}
	p.receives.carryOut(p.receives.want(consumers))
	p.sends.carryOut(p.sends.want(producers))
	if !consumers && e.doubts.of[a] { // without a local consumer, a doubtful destination is the best there is
		delete(e.doubts.of, a)
		p.connect()
	}
	if p.receives.idle() && p.sends.idle() && e.proxies[a] == p {
		delete(e.proxies, a)
	}
}

// hasProducers reports whether a local sender or an exchange sends to a.
func (e *edge) hasProducers(a *entry) bool {
	others := 0
	if p := e.proxies[a]; p != nil {
		others = p.receives.bound()
	}
	return len(a.ins) > others || a.hops > 0
}

// boundCount returns 1 if the link is bound to the local address, and otherwise 0.
func (l *proxyLink) bound() int {
	if l.link != nil && l.link.bound && !l.link.removed {
		return 1
	}
	return 0
}

// reset forgets both links, which have ended with their connection.
func (p *proxy) lost() {
	for _, l := range [...]*proxyLink{&p.receives, &p.sends} {
		l.mirror, l.link = mirror{}, nil
	}
}

func (l *proxyLink) carryOut(s mirrorStep) {
	switch s {
	case mirrorMake:
		l.attach()
	case mirrorRemove:
		link := l.link
		l.link = nil
		if l == &l.p.sends {
			l.p.reachable = false
		}
		link.Detach(true, nil)
		l.carryOut(l.removed())
	case mirrorRest:
		(&Core{l.p.e.r}).After(l.pause(), func() {
			if l.p.e.proxies[l.p.a] == l.p {
				l.carryOut(l.due())
			}
		})
	}
}

// attach attaches the link at the interior router.
func (l *proxyLink) attach() {
	e, a := l.p.e, l.p.a
	where := amqp.Some(a.key.Text())
	source, target := &amqp.Source{}, &amqp.Target{}
	if l == &l.p.receives {
		source.Address, source.Capabilities = where, e.capability(a, true)
		l.link = e.attachLink(ClientSession, amqp.RoleReceiver, source, target, l)
	} else {
		target.Address, target.Capabilities = where, e.capability(a, false)
		l.link = e.attachLink(ClientSession, amqp.RoleSender, source, target, l)
	}
	if l.link == nil {
		l.carryOut(l.refused())
	}
}

// phaseCapability returns the terminus capability that gives the link the same phase at the interior router as a has here. It
// assumes that both routers have the same address configuration (IR 6.3, EDGE 3.6).
func (e *edge) capability(a *entry, receiver bool) amqp.Raw {
	phase := a.key[1]
	if phase == address.FallbackPhase {
		return amqp.AppendSymbol(nil, capFallback)
	}
	usual := 0
	if cfg := e.r.configFor(a.key.Text()); cfg != nil {
		usual = cfg.IngressPhase
		if receiver {
			usual = cfg.EgressPhase
		}
	}
	n := int(phase - '0')
	if n == usual {
		return nil
	}
	if receiver {
		n++
	}
	if n < 1 || n > 9 { // no capability expresses this phase
		return nil
	}
	return amqp.AppendSymbol(nil, amqp.Symbol(capWaypoint+"."+strconv.Itoa(n)))
}

// Attached implements LinkOwner.
func (l *proxyLink) Attached(a *amqp.Attach) {
	if l.link.isRefusal(a) {
		return
	}
	l.carryOut(l.made())
	switch {
	case l.link == nil: // no longer wanted
	case l == &l.p.receives:
		l.link.bind(l.p.a, l.p.a.key.Text(), a, false)
	default:
		l.link.setUp()
		l.link.out.fallback = l.p.a.key[1] == address.FallbackPhase // RT F45
		l.link.name(a)
		l.p.e.r.logAttach(l.link.link, a)
		l.p.connect()
	}
}

// Detached implements LinkOwner.
func (l *proxyLink) Detached(closed bool, err *amqp.Error) {
	link := l.link
	l.link = nil
	if l == &l.p.sends {
		l.p.reachable = false
	}
	link.Detach(closed, nil)
	l.carryOut(l.refused())
	if a := l.p.a; err != nil && err.Condition == amqp.ErrCondDetachForced && !(l == &l.p.sends && a.deliverable()) { // RT L37
		l.p.e.r.post(event{kind: eventCall, call: func(r *core) { r.detachAll(a.links()) }})
	}
}

// detachStrayLinks detaches client links that have no counterpart, after the interior router has found that a link route now covers
// their address. It yields the core after every linksPerTurn links.
func (r *core) detachAll(links []*link) {
	for _, l := range links[:min(len(links), straysAtOnce)] {
		r.detachStray(l)
	}
	if len(links) > straysAtOnce {
		r.post(event{kind: eventCall, call: func(r *core) { r.detachAll(links[straysAtOnce:]) }})
	}
}

// Lost implements LinkOwner.
func (l *proxyLink) Lost(connection bool) {
	if !connection {
		l.p.e.sessionLost(l.link)
	}
}

// setReachable handles a tracking update, which says whether an address has destinations beyond this router.
func (e *edge) reaches(key address.Key, reachable bool) {
	if p := e.proxies[e.r.table[key]]; p != nil {
		p.reachable = reachable
		if !reachable {
			delete(e.doubts.of, p.a)
		}
		p.connect()
	}
}

// staleReachability lists the addresses whose tracking updates are distrusted after a failover (EDGE 3.9). A 1.19 interior router
// counts the consumers behind a dead router until it forgets that router. An edge router that fails over from the dead router is
// therefore told that its own consumers are remote destinations, and messages sent to them are released or lost. So an address that
// had no remote destination before the failover is assumed to have none for a while.
type doubts struct {
	of   map[*entry]bool
	lost string // the id of the interior router that was lost
	end  *Timer
}

// stalePeriod is a little longer than 1.19 remembers a router by default (remoteLsMaxAgeSeconds).
const doubtFor = 65 * time.Second

// markStaleReachability records, when the uplink is lost, the addresses whose only consumers are local.
func (e *edge) doubt(lost *Conn) {
	of := make(map[*entry]bool)
	for a, p := range e.proxies {
		if a.dist != Multicast && p.receives.wanted && (e.doubts.of[a] || (p.sends.state == mirrorPresent && !p.reachable)) {
			of[a] = true
		}
	}
	if e.doubts.end != nil {
		e.doubts.end.Stop()
	}
	e.doubts = doubts{of, lost.ContainerID(), (&Core{e.r}).After(doubtFor, func() {
		e.doubts = doubts{}
		for a := range of {
			if p := e.proxies[a]; p != nil {
				p.connect()
			}
		}
	})}
}

// updateBinding binds the proxy's sender as a consumer of the address while there is a destination beyond this router, and unbinds
// it otherwise.
func (p *proxy) connect() {
	l := p.sends.link
	if l == nil || l.removed || p.sends.state != mirrorPresent || l.bound == p.reachable || p.e.doubts.of[p.a] {
		return
	}
	if p.reachable {
		l.join(p.a)
		return
	}
	l.bound = false
	p.e.r.removeOut(p.a, l.out)
}

// redirectToUplink redirects a message from an anonymous link to the interior router, because its address has no local destination
// (IR 6.5).
func (m *message) sendBeyond() {
	up := m.in.beyond
	f := up.fwd.Load()
	if f.paths() == 0 {
		return
	}
	if m.to != nil && m.to.key.Class() == address.Mobile && m.in.conn.remote.Load().tenant != "" { // EDGE 2.7
		m.notes.to = []byte(m.to.key.Text())
	}
	m.to, m.fwd, m.onward = up, f, true
}

// addUplinkLeg adds the uplink to the legs of a multicast, legs[start:], unless one of them already uses that connection.
func (m *message) ascend(a *entry, legs []leg, start int) []leg {
	f := m.in.beyond.fwd.Load()
	if f.outs.len() == 0 {
		return legs
	}
	up := f.outs.at(0)
	if slices.ContainsFunc(legs[start:], func(l leg) bool { return l.out.conn == up.conn }) {
		return legs
	}
	return append(legs, leg{m: m, a: a, out: up})
}

// Containers at an edge router can serve link routes for the whole network. The edge router creates a matching link route at the
// interior router (IR 6.7).

// A routeProxy represents a local link route at the interior router, as a link route that is scoped to the uplink connection (RT
// L22).
type routeProxy struct {
	mirror
	e        *edge
	key      address.Key
	active   bool   // a local container serves the route
	identity string // the route's management identity at the interior router
	told     string // the failure reason that was logged last
}

// setRouteServed records whether local containers serve a link route, and creates or deletes its proxy.
func (e *edge) serves(key address.Key, on bool) {
	x := e.routes[key]
	if x == nil {
		x = &routeProxy{e: e, key: key}
		e.routes[key] = x
	}
	x.active = on
	if e.active() != nil {
		x.carryOut(x.want(on))
	}
	x.forget()
}

func (x *routeProxy) forget() {
	if !x.active && x.idle() && x.e.routes[x.key] == x {
		delete(x.e.routes, x.key)
	}
}

// reset forgets the proxy route, which has ended with the connection.
func (x *routeProxy) lost() {
	x.mirror = mirror{}
	x.forget()
}

const (
	connectionLinkRoute = "org.apache.qpid.dispatch.router.connection.linkRoute"
	operationCreate     = "CREATE"
	operationDelete     = "DELETE"
)

func (x *routeProxy) carryOut(s mirrorStep) {
	switch s {
	case mirrorMake:
		isIn, pattern, _ := x.key.Route()
		direction := "out"
		if isIn {
			direction = "in"
		}
		x.request(operationCreate, amqp.Map{{Key: "type", Value: connectionLinkRoute}, {Key: "pattern", Value: string(pattern)},
			{Key: "direction", Value: direction}, {Key: "name", Value: x.name()}}, x.created)
	case mirrorRemove:
		x.request(operationDelete, amqp.Map{}, x.deleted)
	case mirrorRest:
		(&Core{x.e.r}).After(x.pause(), func() {
			if x.e.routes[x.key] == x {
				x.carryOut(x.due())
			}
		})
	}
}

func (x *routeProxy) name() string { return x.e.r.opts.ID + "/proxyLinkRoute/" + string(x.key) }

func (x *routeProxy) request(operation string, body amqp.Map, answer func(*amqp.Message)) {
	properties := amqp.Map{{Key: "operation", Value: operation}, {Key: "type", Value: connectionLinkRoute}, {Key: "name", Value: x.name()}}
	if operation == operationDelete {
		properties = append(properties, amqp.MapEntry{Key: "identity", Value: x.identity})
	}
	x.e.manages.call(&call{limit: routeLimit, answer: answer, ask: func(replyTo, id string) []byte {
		m := amqp.Message{
			Properties:            &amqp.Properties{ReplyTo: amqp.Some(replyTo), CorrelationID: id},
			ApplicationProperties: properties, BodyKind: amqp.BodyValue, Body: body,
		}
		return m.Append(nil)
	}})
}

func (x *routeProxy) created(m *amqp.Message) {
	if m == nil || number(m, "statusCode") != 201 {
		x.fails(m, operationCreate)
		x.carryOut(x.refused())
	} else {
		body, _ := m.Body.(amqp.Map)
		id, _ := body.Get("identity")
		x.identity, x.told = text(id), ""
		x.carryOut(x.made())
	}
	x.forget()
}

// handleDeleteReply treats the route as removed whatever the reply says, because a retry would not help.
func (x *routeProxy) deleted(m *amqp.Message) {
	if m != nil && number(m, "statusCode") != 204 && number(m, "statusCode") != 404 {
		x.fails(m, operationDelete)
	}
	x.carryOut(x.removed())
	x.forget()
}

// logFailure logs a failed request, unless the reason is the same as last time (EDGE 4.4).
func (x *routeProxy) fails(m *amqp.Message, operation string) {
	if m == nil && x.e.active() == nil {
		return
	}
	why := "the request timed out"
	if m != nil {
		description, _ := m.ApplicationProperties.Get("statusDescription")
		why = text(description)
	}
	if why != x.told {
		x.told = why
		x.e.r.logf("ROUTER_CORE", Error, "link route proxy %s failed with error: %s, name=%s", operation, why, x.name())
	}
}
