package router

import (
	"slices"
	"strconv"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
)

// A mirror keeps one thing at an interior router as it is wanted at this edge router, there or not
// there: a link for an address, or a link route. Its methods take in what happened and return what is
// to be done about it. One thing at a time is under way, so what is asked for and taken back within
// moments leaves nothing behind (EDGE 3.8, 4.2).
type mirror struct {
	wanted bool
	state  mirrorState
	failed int // times in a row
}

type mirrorState uint8

const (
	mirrorAbsent   mirrorState = iota
	mirrorMaking               // asked for, not answered yet
	mirrorPresent              // it is there
	mirrorRemoving             // to be gone, not answered yet
	mirrorResting              // it was refused, or taken away
)

// A mirrorStep is what is to be done.
type mirrorStep uint8

const (
	mirrorNothing mirrorStep = iota
	mirrorMake
	mirrorRemove
	mirrorRest // come back with due after pause
)

// want says whether it is to be there.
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

// made takes in that it is there.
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

// removed takes in that it is gone, as was asked for.
func (m *mirror) removed() mirrorStep {
	m.state, m.failed = mirrorAbsent, 0
	return m.want(m.wanted)
}

// refused takes in that it did not come to be, or was taken away.
func (m *mirror) refused() mirrorStep {
	if !m.wanted {
		m.state, m.failed = mirrorAbsent, 0
		return mirrorNothing
	}
	m.state = mirrorResting
	m.failed++
	return mirrorRest
}

// The pause after a first refusal, and the longest (EDGE 4.4, 5.3).
const (
	mirrorPause   = 5 * time.Second
	mirrorLongest = 5 * time.Minute
)

// pause is how long to rest.
func (m *mirror) pause() time.Duration {
	return min(mirrorPause<<min(m.failed-1, 10), mirrorLongest)
}

// due takes in that the rest is over.
func (m *mirror) due() mirrorStep {
	if m.state != mirrorResting {
		return mirrorNothing
	}
	m.state = mirrorMaking
	return mirrorMake
}

// idle reports whether there is nothing to keep it for.
func (m *mirror) idle() bool { return !m.wanted && m.state == mirrorAbsent }

// A proxy is what stands for the clients of an edge router at the interior one, for one address: a receiver
// while somebody here receives, a sender while somebody here sends (IR 6.3). The sender is a consumer of the
// address like any other, as long as there is somebody beyond (IR 6.4).
type proxy struct {
	e         *edge
	a         *entry
	receives  proxyLink
	sends     proxyLink
	reachable bool
}

// proxyLink is one of its two links.
type proxyLink struct {
	mirror
	p    *proxy
	link *Link
}

// review sees that the interior router has the links for an address that it should have.
func (e *edge) review(a *entry) {
	if a.key.Class() != address.Mobile || a.endpoint != nil || len(a.subs) > 0 || isEdgeService(a.key.Text()) {
		return // IR 6.3, EDGE 3.1
	}
	p := e.proxies[a]
	others := 0 // consumers that are none of this router's
	if p != nil {
		others = p.sends.bound()
	}
	consumers := a.outs.len() > others || a.exchange != nil // EDGE 3.7
	producers := e.hasProducers(a) || a.fallbackFor != nil && e.hasProducers(a.fallbackFor)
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
	if !consumers && e.doubts.of[a] { // there is nobody better
		delete(e.doubts.of, a)
		p.connect()
	}
	if p.receives.idle() && p.sends.idle() && e.proxies[a] == p {
		delete(e.proxies, a)
	}
}

// hasProducers reports whether anybody at this router sends to an address, be it an exchange.
func (e *edge) hasProducers(a *entry) bool {
	others := 0
	if p := e.proxies[a]; p != nil {
		others = p.receives.bound()
	}
	return len(a.ins) > others || a.hops > 0
}

// bound is 1 when the link is bound to the address here.
func (l *proxyLink) bound() int {
	if l.link != nil && l.link.bound && !l.link.removed {
		return 1
	}
	return 0
}

// lost takes in that the links have gone with their connection.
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

// capability is what makes the link at the interior router one of the same phase as here, as far as that
// router has the same configuration (IR 6.3, EDGE 3.6).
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
	if n < 1 || n > 9 { // there is no capability for it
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
	case l.link == nil: // not wanted any more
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

// detachAll detaches the links of clients that nobody is at the other side of: they would be routed if they came
// now, as an interior router has found.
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

// reaches takes in whether there are destinations of an address beyond this router.
func (e *edge) reaches(key address.Key, reachable bool) {
	if p := e.proxies[e.r.table[key]]; p != nil {
		p.reachable = reachable
		if !reachable {
			delete(e.doubts.of, p.a)
		}
		p.connect()
	}
}

// An interior router of 1.19 counts the consumers behind a router that has died until it forgets that router. An edge
// router that comes over from there is told of its own consumers as of others, and what it sends to them is released or
// lost. So it doubts that there are others now where there were none a moment ago (EDGE 3.9).
type doubts struct {
	of   map[*entry]bool
	lost string // the id of that router
	end  *Timer
}

// doubtFor is a little longer than 1.19 remembers a router, unless remoteLsMaxAgeSeconds is set.
const doubtFor = 65 * time.Second

// doubt notes, when the active connection is lost, the addresses whose only consumers are here.
func (e *edge) doubt(lost *Conn) {
	of := make(map[*entry]bool)
	for a, p := range e.proxies {
		if a.dist != Multicast && p.receives.wanted && (e.doubts.of[a] || p.sends.state == mirrorPresent && !p.reachable) {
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

// connect makes the sender a consumer of the address while there is somebody beyond.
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

// sendBeyond sends a message on that says itself where it goes, and that nobody here takes, to where there may
// be somebody (IR 6.5).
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

// ascend adds the way beyond to those of a multicast, which begin at start, unless one of them leads there.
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

// Containers here may serve the clients of the network by link routes, of which the interior router is told
// (IR 6.7).

// A routeProxy is a link route of this router at the interior one, which makes it one of the connection that
// the request comes by (RT L22).
type routeProxy struct {
	mirror
	e        *edge
	key      address.Key
	active   bool   // a container serves it here
	identity string // of the route there
	told     string // of a refusal, in the log
}

// serves takes in whether containers here serve a link route.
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

// lost takes in that the route has gone with the connection.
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

// deleted takes in that the route is gone. What else could come as an answer does not help either.
func (x *routeProxy) deleted(m *amqp.Message) {
	if m != nil && number(m, "statusCode") != 204 && number(m, "statusCode") != 404 {
		x.fails(m, operationDelete)
	}
	x.carryOut(x.removed())
	x.forget()
}

// fails logs why, each reason once (EDGE 4.4).
func (x *routeProxy) fails(m *amqp.Message, operation string) {
	if m == nil && x.e.active() == nil {
		return
	}
	why := "no answer in time"
	if m != nil {
		description, _ := m.ApplicationProperties.Get("statusDescription")
		why = text(description)
	}
	if why != x.told {
		x.told = why
		x.e.r.logf("ROUTER_CORE", Error, "link route proxy %s failed with error: %s, name=%s", operation, why, x.name())
	}
}
