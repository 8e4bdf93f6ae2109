package router

import (
	"slices"
	"strconv"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/problem"
	"qdrouter/router/internal/annotation"
	"qdrouter/router/internal/control"
	"qdrouter/router/internal/edgeproto"
	"qdrouter/router/internal/gate"
)

// An addressProxy represents an edge router's clients of one address at the interior router. It has
// a receiver while there is a local consumer, and a sender while there is a local producer
// (IR 6.3). The sender is bound as an ordinary consumer of the address while the interior router
// reports a destination (IR 6.4).
type addressProxy struct {
	e         *edge
	a         *addressEntry
	receiver  proxyLink
	sender    proxyLink
	reachable bool // the interior router reports a destination beyond this router
	reported  bool // the interior router has reported on the present sender, or refused it
	flushing  bool // a timer checks whether the sender still has a backlog
}

// A proxyLink is a link that an edge router attaches to its interior router on behalf of all its
// local consumers, or all its local producers, of one address.
type proxyLink struct {
	edgeproto.Reconciler
	p       *addressProxy
	link    *Link
	refusal *amqp.Error // why the interior router has ended the latest link; nil once it accepts one
}

// getsProxy reports whether an edge router represents the address at its interior router. That is
// true only of clients' mobile addresses (IR 6.3, EDGE 3.1).
func (a *addressEntry) getsProxy() bool {
	return a.key.Class() == address.Mobile && a.endpoint == nil && len(a.subs) == 0 && !isEdgeService(a.key.Text())
}

// awaitsReport reports whether a client's new sender to a multicast address must wait for credit
// until the interior router has said whether there are consumers elsewhere. Its first messages would
// otherwise reach only the local ones (EDGE 3.4a). Qpid Dispatch does not report a lack of consumers.
// e is nil at an interior router.
func (e *edge) awaitsReport(a *addressEntry, in *inLink) bool {
	if e == nil || a.distribution() != Multicast || !a.getsProxy() || !in.conn.servesClients() {
		return false
	}
	uplink, p := e.active(), e.proxies[a]
	return uplink != nil && uplink.exchangesLists() && (p == nil || !p.reported)
}

// reportPatience bounds the wait of awaitsReport, so that a silent uplink does not stop local traffic.
const reportPatience = time.Second

// awaitReport withholds the first credit of a sender for which awaitsReport is true.
func (e *edge) awaitReport(a *addressEntry, in *inLink) {
	a.waiting.add(in)
	e.core.after(e.active().withRoundTrips(reportPatience), func() {
		if _, isAttached := a.ins[in]; !isAttached { // a later sender has its own timer
			return
		}
		if p := e.proxies[a]; p != nil && p.sender.link != nil {
			p.endAwaitingReport()
		}
		e.core.resumeSenders(a)
	})
}

// endAwaitingReport gives credit to the senders that awaitsReport has held back.
func (p *addressProxy) endAwaitingReport() {
	if !p.reported {
		p.reported = true
		p.e.core.postCall(func(co *core) { co.resumeSenders(p.a) })
	}
}

// reconcileAddress attaches or detaches the links that represent the address a at the interior
// router: a receiver while a has local consumers, and a sender while it has local producers.
func (e *edge) reconcileAddress(a *addressEntry) {
	if !a.getsProxy() {
		return
	}
	p := e.proxies[a]
	others := 0 // the proxy's own sender does not count as a local consumer
	if p != nil {
		others = p.sender.boundCount()
	}
	consumers := a.outs.len() > others || a.exchange != nil // an exchange counts as a consumer (EDGE 3.7)
	producers := e.hasProducers(a) || (a.fallbackFor != nil && e.hasProducers(a.fallbackFor))
	if p == nil {
		if !consumers && !producers {
			return
		}
		p = &addressProxy{e: e, a: a}
		p.receiver.p, p.sender.p = p, p
		e.proxies[a] = p
	}
	p.receiver.perform(p.receiver.Want(p.receiver.mayServe(consumers)))
	p.sender.perform(p.sender.Want(p.sender.mayServe(producers) || p.awaitBacklog()))
	if !consumers && e.stale.addresses[a] { // without a local consumer, a doubtful destination is better than none
		delete(e.stale.addresses, a)
		p.updateBinding()
	}
	if p.receiver.Idle() && p.sender.Idle() && e.proxies[a] == p {
		delete(e.proxies, a)
	}
}

// mayServe reports whether the link that represents an address's local clients at the interior
// router is needed and may be attached. A new link needs confirmation that its address is not
// link-routed (EDGE 2.13). The confirmation is discarded when the link is no longer needed.
func (l *proxyLink) mayServe(needed bool) bool {
	s := addressSide{l.p.a, l == &l.p.sender}
	if !needed {
		*s.confirmed() = false
		return false
	}
	return l.p.e.confirm(s) || l.Wanted()
}

// backlogPollInterval is how often an edge router checks whether its sender to the interior router
// still has unsent messages, after the address's local producers have left.
const backlogPollInterval = 100 * time.Millisecond

// awaitBacklog reports whether the address's sender to the interior router must stay attached,
// because it has messages of departed producers that can still be delivered (EDGE 3.8). If so, it
// schedules another check.
func (p *addressProxy) awaitBacklog() bool {
	if p.sender.boundCount() == 0 {
		return false
	}
	lc := p.sender.link.conn.lock()
	out := p.sender.link.out
	queued := out.queue.len() > 0 || (out.first != nil && p.e.core.linkRoutes.hadCoordinator.Load()) // a commit may need the outcomes of unsettled deliveries
	lc.unlock()
	if queued && !p.flushing {
		p.flushing = true
		p.e.core.after(backlogPollInterval, func() {
			p.flushing = false
			if p.e.proxies[p.a] == p {
				p.e.core.updateEdgeProxies(p.a)
			}
		})
	}
	return queued
}

// hasProducers reports whether a local sender or an exchange sends to a, or an autolink waits for
// its consumers.
func (e *edge) hasProducers(a *addressEntry) bool {
	others := 0
	if p := e.proxies[a]; p != nil {
		others = p.receiver.boundCount()
	}
	return len(a.ins) > others || a.hops > 0 || e.core.external.declares(a, false)
}

// boundCount returns 1 if the link is bound to the local address, and otherwise 0.
func (l *proxyLink) boundCount() int {
	if l.link != nil && l.link.bound && !l.link.removed {
		return 1
	}
	return 0
}

// reset forgets both links, which have ended with their connection.
func (p *addressProxy) reset() {
	for _, l := range [...]*proxyLink{&p.receiver, &p.sender} {
		l.Reconciler, l.link = edgeproto.Reconciler{}, nil
	}
	p.endAwaitingReport()
}

// perform carries out the Reconciler's next action: it attaches or detaches the link, or schedules
// a retry.
func (l *proxyLink) perform(s edgeproto.Action) {
	switch s {
	case edgeproto.Create:
		l.attach()
	case edgeproto.Remove:
		link := l.link
		l.link = nil
		if l == &l.p.sender {
			l.p.reachable, l.p.reported = false, false
		}
		link.Detach(!l.p.leavesSeenMessages(link), nil) // a closing detach says that no consumer has seen the unsettled deliveries (EDGE 3.10)
		l.perform(l.Removed())
	case edgeproto.Wait:
		l.p.e.core.after(l.Backoff(), func() {
			if l.p.e.proxies[l.p.a] == l.p {
				l.perform(l.Retry())
			}
		})
	}
}

// leavesSeenMessages reports whether l, the edge router's receiver for an address, has unsettled
// deliveries that may be at consumers which have since moved to a queue.
func (p *addressProxy) leavesSeenMessages(l *Link) bool {
	if l.in == nil || p.e.directory == nil || p.e.core.catalog.Serving(p.a.key.Text(), false) == nil {
		return false
	}
	defer l.conn.lock().unlock()
	return l.in.first != nil
}

// attach attaches the link at the interior router.
func (l *proxyLink) attach() {
	e, a := l.p.e, l.p.a
	where := amqp.Some(a.key.Text())
	source, target := &amqp.Source{}, &amqp.Target{}
	if l == &l.p.receiver {
		source.Address, source.Capabilities = where, e.phaseCapability(a, true)
		l.link = e.attachLink(ClientSession, amqp.RoleReceiver, source, target, l)
	} else {
		target.Address, target.Capabilities = where, e.phaseCapability(a, false)
		l.link = e.attachLink(ClientSession, amqp.RoleSender, source, target, l)
	}
	if l.link == nil {
		l.perform(l.Refused())
	}
	l.reportWish()
}

// phaseCapability returns the terminus capability that gives the link the same phase at the
// interior router as a has here. It assumes that both routers have the same address configuration
// (IR 6.3, EDGE 3.6).
func (e *edge) phaseCapability(a *addressEntry, receiver bool) amqp.Raw {
	phase := a.key[1]
	if phase == address.FallbackPhase {
		return amqp.AppendSymbol(nil, gate.CapFallback)
	}
	usual := 0
	if cfg := e.core.configFor(a.key.Text()); cfg != nil {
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
	return amqp.AppendSymbol(nil, amqp.Symbol(gate.CapWaypoint+"."+strconv.Itoa(n)))
}

// Attached implements LinkOwner.
func (l *proxyLink) Attached(a *amqp.Attach) {
	if l.link.isRefusal(a) {
		return
	}
	l.refusal = nil
	l.takeFirstReport(a)
	l.perform(l.Created())
	switch {
	case l.link == nil: // no longer wanted
	case l == &l.p.receiver:
		l.link.bindEntry(l.p.a, l.p.a.key.Text(), a, false)
	default:
		l.link.putInService()
		l.link.out.fallback = l.p.a.key[1] == address.FallbackPhase // keeps fallback deliveries out of the egress count (RT F45)
		l.link.recordTermini(a)
		l.p.e.core.noteAttached(l.link.link, a)
		l.p.updateBinding()
	}
}

// Detached implements LinkOwner.
func (l *proxyLink) Detached(closed bool, err *amqp.Error) {
	link := l.link
	l.link, l.refusal = nil, err
	if l == &l.p.sender {
		l.p.reachable = false
		l.p.endAwaitingReport()
	}
	link.Detach(closed, nil)
	l.perform(l.Refused())
	if a := l.p.a; err != nil && err.Condition == amqp.ErrCondDetachForced && !(l == &l.p.sender && a.deliverable()) { // a link route may now cover the address (RT L37)
		l.p.e.core.postCall(func(co *core) { co.routed.detachStrayLinks(a.strayCandidates()) })
	}
}

// Lost implements LinkOwner.
func (l *proxyLink) Lost(connection bool) {
	if !connection {
		l.p.e.sessionLost(l.link)
	}
}

// setReachable records the interior router's report of whether an address has destinations beyond
// this edge router, and starts or stops forwarding its messages to the uplink.
func (e *edge) setReachable(key address.Key, reachable bool) {
	if p := e.proxies[e.core.table[key]]; p != nil {
		p.reachable = reachable
		p.a.servedBeyond.Store(reachable)
		if !reachable {
			delete(e.stale.addresses, p.a)
		}
		p.updateBinding()
		if p.sender.link != nil { // otherwise the report is about an earlier sender
			p.endAwaitingReport()
		}
	}
}

// staleReachability lists the addresses whose tracking updates are distrusted after a failover
// (EDGE 3.9). A 1.19 interior router counts the consumers behind a dead router until it forgets
// that router. An edge router that fails over from the dead router is therefore told that its own
// consumers are remote destinations, and messages sent to them are released or lost. So an address
// that had no remote destination before the failover is assumed to have none for a while.
type staleReachability struct {
	addresses  map[*addressEntry]bool
	lostRouter string // the id of the interior router that was lost
	expiry     *Timer
}

// stalePeriod is a little longer than 1.19 remembers a router by default (remoteLsMaxAgeSeconds).
const stalePeriod = 65 * time.Second

// markStaleReachability records, when the uplink is lost, the addresses whose only consumers are
// local.
func (e *edge) markStaleReachability(lost *Conn) {
	of := make(map[*addressEntry]bool)
	for a, p := range e.proxies {
		hasOnlyLocalConsumers := p.receiver.Wanted() && (e.stale.addresses[a] || (p.sender.Present() && !p.reachable))
		if a.distribution() != Multicast && hasOnlyLocalConsumers {
			of[a] = true
		}
	}
	if e.stale.expiry != nil {
		e.stale.expiry.Stop()
	}
	e.stale = staleReachability{of, lost.ContainerID(), e.core.after(stalePeriod, func() {
		e.stale = staleReachability{}
		for a := range of {
			if p := e.proxies[a]; p != nil {
				p.updateBinding()
			}
		}
	})}
}

// updateBinding binds the edge router's sender to the interior router as a consumer of the address
// while there is a destination beyond this router, and unbinds it otherwise. It does nothing while
// the address is listed in staleReachability.
func (p *addressProxy) updateBinding() {
	l := p.sender.link
	isAttached := l != nil && !l.removed && p.sender.Present()
	if !isAttached || l.bound == p.reachable || p.e.stale.addresses[p.a] {
		return
	}
	if p.reachable {
		l.addAsConsumer(p.a)
		return
	}
	l.bound = false
	p.e.core.removeConsumer(p.a, l.out)
}

// redirectToUplink redirects a message from an anonymous link to the interior router, because its
// address has no local destination (IR 6.5). It does nothing while there is no uplink.
func (m *message) redirectToUplink() {
	up := m.in.beyond
	f := up.fwd.Load()
	if f.outs.len() == 0 {
		return
	}
	if m.to != nil && m.to.key.Class() == address.Mobile && m.in.conn.remote.Load().tenant != "" { // forward the address with its tenant prefix (EDGE 2.7)
		m.notes.To = []byte(m.to.key.Text())
	}
	if m.notes.To != nil && f.outs.at(0).conn.exchangesLists() { // Qpid Dispatch would pass the mark on to consumers
		m.notes.Uplink = annotation.Uncounted
	}
	m.to = up
	m.fwd = f
	m.redirected = true
}

// addUplinkLeg adds the uplink to the destinations of a multicast, legs[start:], unless one of them
// already uses that connection.
func (m *message) addUplinkLeg(a *addressEntry, legs []leg, start int) []leg {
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

// Containers at an edge router can serve link routes for the whole network. The edge router creates
// a matching link route at the interior router (IR 6.7).

// A routeProxy represents a local link route at the interior router, as a link route that is scoped
// to the uplink connection (RT L22).
type routeProxy struct {
	edgeproto.Reconciler
	e           *edge
	key         address.Key
	active      bool   // a local container serves the route
	identity    string // the route's management identity at the interior router
	lastFailure string // the failure reason that was logged last
}

// setRouteServed records whether local containers serve a link route, and creates or deletes the
// matching link route at the interior router.
func (e *edge) setRouteServed(key address.Key, on bool) {
	x := e.routes[key]
	if x == nil {
		x = &routeProxy{e: e, key: key}
		e.routes[key] = x
	}
	x.active = on
	if e.active() != nil {
		x.perform(x.Want(on))
	}
	x.dropIfIdle()
}

func (x *routeProxy) dropIfIdle() {
	if !x.active && x.Idle() && x.e.routes[x.key] == x {
		delete(x.e.routes, x.key)
	}
}

// reset forgets the proxy route, which has ended with the connection.
func (x *routeProxy) reset() {
	x.Reconciler = edgeproto.Reconciler{}
	x.dropIfIdle()
}

const (
	connectionLinkRoute = "org.apache.qpid.dispatch.router.connection.linkRoute"
	operationCreate     = "CREATE"
	operationDelete     = "DELETE"
)

// perform carries out the Reconciler's next action: it asks the interior router to create or delete
// the route, or schedules a retry.
func (x *routeProxy) perform(s edgeproto.Action) {
	switch s {
	case edgeproto.Create:
		isIn, pattern, _ := x.key.Route()
		direction := "out"
		if isIn {
			direction = "in"
		}
		x.sendRequest(operationCreate, amqp.Map{{Key: "type", Value: connectionLinkRoute}, {Key: "pattern", Value: string(pattern)},
			{Key: "direction", Value: direction}, {Key: "name", Value: x.name()}}, x.handleCreateReply)
	case edgeproto.Remove:
		x.sendRequest(operationDelete, amqp.Map{}, x.handleDeleteReply)
	case edgeproto.Wait:
		x.e.core.after(x.Backoff(), func() {
			if x.e.routes[x.key] == x {
				x.perform(x.Retry())
			}
		})
	}
}

func (x *routeProxy) name() string { return x.e.core.opts.ID + "/proxyLinkRoute/" + string(x.key) }

// sendRequest sends a management request about the route to the interior router. answer gets the
// reply, or nil after a timeout or the loss of the connection.
func (x *routeProxy) sendRequest(operation string, body amqp.Map, answer func(*amqp.Message)) {
	properties := amqp.Map{{Key: "operation", Value: operation}, {Key: "type", Value: connectionLinkRoute}, {Key: "name", Value: x.name()}}
	if operation == operationDelete {
		properties = append(properties, amqp.MapEntry{Key: "identity", Value: x.identity})
	}
	x.e.management.call(&rpcCall{timeout: routeRequestTimeout, onReply: answer, encode: func(replyTo, id string) []byte {
		m := amqp.Message{
			Properties:            &amqp.Properties{ReplyTo: amqp.Some(replyTo), CorrelationID: id},
			ApplicationProperties: properties, BodyKind: amqp.BodyValue, Body: body,
		}
		return m.Append(nil)
	}})
}

// handleCreateReply records the identity of the new route, or logs the failure, and performs the
// next action. m is nil if no reply has arrived.
func (x *routeProxy) handleCreateReply(m *amqp.Message) {
	if m == nil || intProperty(m, "statusCode") != 201 {
		x.logFailure(m, operationCreate)
		x.perform(x.Refused())
	} else {
		body, _ := m.Body.(amqp.Map)
		id, _ := body.Get("identity")
		x.identity = control.AsString(id)
		x.lastFailure = ""
		x.perform(x.Created())
	}
	x.dropIfIdle()
}

// handleDeleteReply treats the route as removed whatever the reply says, because a retry would not
// help.
func (x *routeProxy) handleDeleteReply(m *amqp.Message) {
	if m != nil && intProperty(m, "statusCode") != 204 && intProperty(m, "statusCode") != 404 {
		x.logFailure(m, operationDelete)
	}
	x.perform(x.Removed())
	x.dropIfIdle()
}

// logFailure logs a failed request, unless the reason is the same as last time (EDGE 4.4).
func (x *routeProxy) logFailure(m *amqp.Message, operation string) {
	if m == nil && x.e.active() == nil {
		return
	}
	why := "the request timed out"
	if m != nil {
		description, _ := m.ApplicationProperties.Get("statusDescription")
		why = control.AsString(description)
	}
	x.e.core.opts.Problems.Note(problem.UplinkRefused.New(problem.Warning, x.name(), "The interior router has refused the %s of the link route %s: %s", operation, x.name(), why))
	if why != x.lastFailure {
		x.lastFailure = why
		x.e.core.logf("ROUTER_CORE", Error, "link route proxy %s failed with error: %s, name=%s", operation, why, x.name())
	}
}
