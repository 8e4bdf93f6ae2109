package router

import (
	"cmp"
	"fmt"
	"hash/maphash"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/directory"
	"qdrouter/internal/problem"
	"qdrouter/router/internal/edgeproto"
	"qdrouter/router/internal/incident"
)

// An edge router takes no part in the routing protocol. One of its connections to interior routers
// is active (the uplink), and the others stand by. On the uplink the edge router behaves much like
// a client: it has a link for each address that its own clients use, and several service links for
// itself (IR 6, EDGE 1).

// The edge router maintains, at its interior router, a proxy link for each address in use and a
// link route for each route that it serves. An edgeproto.Reconciler drives each of them, by
// comparing the desired state with the interior router's last answer. To the data plane, a proxy
// link is an ordinary link.
//
// The interior router's side is in edge_server.go. It reports the network's link routes, so that a
// client's attach needs no round trip (edge_routing.go).

// edge is the state that only an edge router has. The core owns it.
type edge struct {
	core    *core
	uplinks []*Conn // connections to interior routers; the first is active: the oldest that has refused no link (EDGE 1.2)

	refusals uplinkRefusals

	// State of the active connection.
	missingLinks   int          // required links that the interior router has not attached yet
	relay          *serviceLink // anonymous sender for addresses that have no destination at this router
	heartbeatLink  *serviceLink
	heartbeatSeq   int32 // sequence number of the next heartbeat
	heartbeatTimer *Timer
	activatedAt    int64     // nanoseconds on the router's clock
	lookups        rpcClient // for address lookups
	management     rpcClient // for management requests that create and delete link routes

	proxies map[*addressEntry]*addressProxy
	routes  map[address.Key]*routeProxy
	stale   staleReachability

	learned       edgeproto.Routes         // the network's link routes; they outlast the uplink
	checks        map[addressSide]*rpcCall // running link-route lookups for attached clients; a nil value while they are being detached
	answeredPlain edgeproto.Question       // the lookup that has just found no link route, while its link is being bound

	directory *edgeDirectory // reports local queues on the uplink; nil if the interior router has no directory
}

// uplinkStatus is the part of an edge router's state that any goroutine may read.
type uplinkStatus struct {
	conn      atomic.Pointer[Conn]   // the active connection to an interior router
	joined    atomic.Bool            // the uplink has all required links
	cutOff    atomic.Pointer[string] // why the uplink is unusable; nil if no link was refused
	duplicate atomic.Pointer[string] // why the router was refused its id; nil once it has the id
	address   *addressEntry          // the address that stands for all destinations beyond this router; set once
	seed      maphash.Seed           // seeds the hash by which the router recognizes its own multicasts; set once
}

// startEdge creates the state of an edge router.
func (co *core) startEdge() {
	co.edge = &edge{core: co, proxies: make(map[*addressEntry]*addressProxy), routes: make(map[address.Key]*routeProxy), refusals: uplinkRefusals{reasons: make(map[string]string)}}
	co.edge.checks = make(map[addressSide]*rpcCall)
	co.uplink.address = co.ensureAddress(address.Beyond, Closest, -1)
	co.uplink.address.pinned = true
	co.maxHops.Store(unknownRadius)
}

// unknownRadius is the network radius that an edge router uses. It does not know the topology, so
// it drops no message for its hop count.
const unknownRadius = 1 << 20

// active returns the uplink, or nil if there is none or this is not an edge router.
func (e *edge) active() *Conn {
	if e == nil || len(e.uplinks) == 0 {
		return nil
	}
	return e.uplinks[0]
}

// addUplink registers a new connection to an interior router. It activates the connection if it is
// the only one, and otherwise may fail over from an active connection that has refused a link.
func (e *edge) addUplink(c *Conn) {
	if slices.Contains(e.uplinks, c) {
		return
	}
	e.uplinks = append(e.uplinks, c)
	if len(e.uplinks) == 1 {
		e.core.logf("ROUTER_CORE", Info, "Edge connection (id=%d) to interior established", c.opts.ID)
		e.core.NoteEvent(c.peerEvent(incident.RouterReached, "the active interior router"))
		e.activate()
		return
	}
	e.failOverIfRefused()
}

// removeUplink handles the end of a connection to an interior router. If c was the active uplink,
// it fails over to the next connection.
func (e *edge) removeUplink(c *Conn) {
	i := slices.Index(e.uplinks, c)
	if i < 0 {
		return
	}
	e.uplinks = slices.Delete(e.uplinks, i, i+1)
	e.refusals.connEnded(c)
	if i > 0 {
		return
	}
	e.markStaleReachability(c)
	e.noteMulticastGap(c)
	e.deactivate()
	e.core.NoteEvent(c.peerEvent(incident.RouterLost, "the active interior router"))
	e.sortUsableFirst()
	if next := e.active(); next != nil {
		e.core.logf("ROUTER_CORE", Info, "Edge connection (id=%d) to interior lost, activating alternate id=%d", c.opts.ID, next.opts.ID)
		e.core.NoteEvent(next.peerEvent(incident.RouterReached, "the active interior router"))
		e.activate()
		return
	}
	e.core.logf("ROUTER_CORE", Info, "Edge connection (id=%d) to interior lost, no alternate connection available", c.opts.ID)
}

// activate starts to use a connection to an interior router. It attaches the edge router's own
// service links (IR 6.2) and the links that represent its clients' addresses, and asks the interior
// router to create its link routes. The downlink is attached first, because it claims the router's
// id (EDGE 7.1). The tracking link is attached before the links for addresses (EDGE 1.6).
func (e *edge) activate() {
	co := e.core
	co.uplink.conn.Store(e.active())
	if e.active().ContainerID() == e.stale.lostRouter { // the same router: it either never died or has restarted, so it has no stale state
		clear(e.stale.addresses)
	}
	co.lists.begin(e.active(), directory.Uplink)
	e.activatedAt = co.now()
	e.missingLinks = 0
	down := amqp.Raw(amqp.AppendSymbol(nil, capDownlink))
	downlink := e.attachServiceTermini(ClientSession, amqp.RoleReceiver, &amqp.Source{Address: amqp.Some(co.opts.ID), Capabilities: down}, &amqp.Target{Capabilities: down}, func(p *serviceLink, a *amqp.Attach) {
		lc := p.link.conn.lock()
		if in := p.link.in; !in.closed {
			in.linkType = linkEndpoint
			lc.startAnonymous(in)
		}
		lc.unlock()
		co.noteOwnID(p.link.conn)
	})
	e.require(downlink)
	e.relay = e.attachService(ClientSession, amqp.RoleSender, "", "", func(p *serviceLink, a *amqp.Attach) {
		p.link.bindEntry(co.uplink.address, "", a, false)
		co.uplink.address.servedBeyond.Store(true)
	})
	e.require(e.relay)
	tracking := e.attachService(CoreSession, amqp.RoleReceiver, edgeTracking, "", func(p *serviceLink, a *amqp.Attach) {
		e.startDirectory(a)
		e.startLearning(a)
		p.link.receiveInCore(p.name, a, lookupCredit, func(msg []byte) {
			if key, reachable, ok := decodeTrackingUpdate(msg); ok {
				e.setReachable(key, reachable)
			} else if m, err := amqp.DecodeMessage(msg); err == nil && p.link.conn == e.active() {
				if report, ok := decodeRouteReport(m.Body); ok {
					e.learnRoutes(report)
				} else {
					e.core.catalog.ApplyUplinkUpdate(m.Body)
				}
			}
		})
	})
	e.require(tracking)
	e.management.start(e, "$management")
	e.management.sender.onDemand = true // a restricted edge router without link routes is healthy (EDGE 5.2b)
	e.lookups.start(e, edgeLookup)
	e.heartbeatSeq = 0
	e.heartbeatLink = e.attachService(CoreSession, amqp.RoleSender, "", edgeHeartbeat, func(p *serviceLink, a *amqp.Attach) {
		lc := p.link.conn.lock()
		p.link.out.carriesHeartbeats = true
		p.link.out.sess.carriesHeartbeats = true
		p.link.out.sess.s.Express = true
		lc.unlock()
		p.startSending(nil)
		p.link.conn.roundTrip.CompareAndSwap(0, co.now()-e.activatedAt) // an estimate until a heartbeat is timed
		e.lookups.stallTimeout = lookupTimeout
		e.scheduleHeartbeat(p, time.Second)
	})
	for _, a := range co.table {
		e.reconcileAddress(a)
	}
	for _, x := range e.routes {
		x.perform(x.Want(x.active))
	}
	e.watchRequiredLinks(e.active())
}

// require marks a service link without which local clients are cut off from the network.
func (e *edge) require(p *serviceLink) {
	p.required = true
	e.missingLinks++
}

// deactivate discards the state of an uplink that has ended. Client attaches that wait for a lookup
// are resolved now (EDGE 2.4).
func (e *edge) deactivate() {
	e.core.uplink.conn.Store(nil)
	e.learned.UplinkLost()
	e.core.uplink.joined.Store(false)
	e.core.uplink.cutOff.Store(nil)
	if e.heartbeatTimer != nil {
		e.heartbeatTimer.Stop()
	}
	e.relay = nil
	e.heartbeatLink = nil
	e.heartbeatTimer = nil
	e.directory = nil
	e.core.catalog.UplinkLost()
	for a, p := range e.proxies {
		p.reset()
		delete(e.proxies, a)
	}
	for _, x := range e.routes {
		x.reset()
	}
	e.management.stop()
	e.lookups.stop()
}

// A serviceLink is a link that the edge router attaches on the uplink for its own use.
type serviceLink struct {
	e *edge
	// name is the link's address or purpose, for log lines.
	name       string
	link       *Link
	onAttached func(*serviceLink, *amqp.Attach) // called when the interior router has attached its end
	onDetached func()                           // called when the interior router detaches the link; may be nil
	required   bool                             // without this link, local clients are cut off from the network
	onDemand   bool                             // a refusal is reported only when a request needs the link
	refusal    string                           // why the interior router has refused the link, until that is reported
}

// attachService attaches a service link between two addresses. An empty address is left unset.
// ready is called when the interior router has attached its end. If the attach cannot be sent, the
// result's link is nil.
func (e *edge) attachService(class SessionClass, role amqp.Role, source, target string, ready func(*serviceLink, *amqp.Attach)) *serviceLink {
	s, t := &amqp.Source{}, &amqp.Target{}
	if source != "" {
		s.Address = amqp.Some(source)
	}
	if target != "" {
		t.Address = amqp.Some(target)
	}
	return e.attachServiceTermini(class, role, s, t, ready)
}

// attachServiceTermini attaches a link for the edge router's own use on the uplink, with the given
// source and target. ready is called when the interior router has attached its end.
func (e *edge) attachServiceTermini(class SessionClass, role amqp.Role, source *amqp.Source, target *amqp.Target, ready func(*serviceLink, *amqp.Attach)) *serviceLink {
	p := &serviceLink{e: e, onAttached: ready, name: source.Address.V + target.Address.V}
	p.link = e.attachLink(class, role, source, target, p)
	return p
}

// attachLink attaches a link on the active connection. It returns nil if that fails, usually
// because the connection is about to end.
func (e *edge) attachLink(class SessionClass, role amqp.Role, source *amqp.Source, target *amqp.Target, owner LinkOwner) *Link {
	source.Durable, source.Timeout = amqp.Some(uint32(0)), amqp.Some(uint32(0))
	target.Durable, target.Timeout = source.Durable, source.Timeout
	a := &amqp.Attach{Name: ownLinkPrefix + RandomName(), Role: role, Source: source, Target: target}
	if source.Address.V == edgeTracking {
		a.DesiredCapabilities, a.OfferedCapabilities = trackingCapabilities, amqp.AppendSymbol(nil, capSettlesFirst)
	}
	if source.Capabilities.HasSymbol(capDownlink) {
		a.Properties = e.core.stateSuccession(e.active())
	}
	if proxy, ok := owner.(*proxyLink); ok {
		a.Properties = proxy.wish().properties()
	}
	link, err := (&Core{e.core}).Attach(e.active(), class, a, owner)
	if err != nil {
		e.core.logf("ROUTER_CORE", Warning, "[C%d] Cannot attach an uplink link from source %q to target %q: %v", e.active().opts.ID, source.Address.V, target.Address.V, err)
		return nil
	}
	return link
}

// trackingCapabilities are the capabilities with which an edge router asks its interior router for
// reports of the network's queues and link routes, on the address tracking link.
var trackingCapabilities = amqp.Raw(amqp.AppendValue(nil, []amqp.Symbol{capDirectory, capLinkRoutes}))

// ownLinkPrefix starts the names of the links that a router attaches for itself, as in 1.19.
const ownLinkPrefix = "qdlink."

// isEdgeProxy reports whether an edge router has attached the link for itself, and not routed it
// for a client.
func (l *link) isEdgeProxy() bool {
	return l.conn.opts.Role == RoleEdge && strings.HasPrefix(l.amqp.Name, ownLinkPrefix)
}

// Attached implements LinkOwner.
func (p *serviceLink) Attached(a *amqp.Attach) {
	if p.link.isRefusal(a) {
		return
	}
	p.onAttached(p, a)
	if p.required {
		p.e.missingLinks--
		p.e.core.uplink.joined.Store(p.e.missingLinks == 0)
	}
}

// Detached implements LinkOwner. The refusal of a service link is logged as an error, because the
// edge router loses a function and an operator can fix the cause (EDGE 5.2).
func (p *serviceLink) Detached(closed bool, err *amqp.Error) {
	why := "no reason given"
	if err != nil {
		why = string(err.Condition) + ": " + err.Description
	}
	c := p.link.conn
	if c.hasWrongListener() {
		why = c.remote.Load().wrongListener
	} else {
		why = fmt.Sprintf("the interior router has refused the edge router's link %q: %s", cmp.Or(p.name, "anonymous"), why)
		p.refusal = why
		if !p.onDemand {
			p.reportRefusal()
		}
	}
	p.link.Detach(closed, nil)
	if p.onDetached != nil {
		p.onDetached()
	}
	if p.required {
		p.e.handleRefusal(c, why)
	}
}

// reportRefusal logs and lists the refusal of the link, if there is one that has not been reported.
func (p *serviceLink) reportRefusal() {
	if p.refusal == "" {
		return
	}
	c := p.link.conn
	p.e.core.logf("ROUTER_CORE", Error, "[C%d] %s", c.opts.ID, p.refusal)
	c.setProblem(problem.UplinkRefused, problem.Info, "Router %s lacks a function, because %s", p.e.core.opts.ID, p.refusal)
	p.refusal = ""
}

// Lost implements LinkOwner.
func (p *serviceLink) Lost(connection bool) {
	if !connection {
		p.e.sessionLost(p.link)
	}
}

// sessionLost closes the uplink after one of its sessions has ended. The edge router needs the
// links of that session, and a new connection attaches them all again.
func (e *edge) sessionLost(l *Link) {
	if l.conn == e.active() {
		e.closeUplink(l.conn, "the interior router ended a session that the edge router requires")
	}
}

// startSending puts a sending service link into service. credited, if not nil, is called now and
// whenever credit arrives.
func (p *serviceLink) startSending(credited func()) {
	lc := p.link.conn.lock()
	out := p.link.out
	out.up = !out.closed
	if credited != nil {
		out.onCredit = func(*core) { credited() }
	}
	lc.unlock()
	if credited != nil {
		credited()
	}
}

// An edge router fails over to another connection when its interior router is unresponsive, or
// refuses a link without which local clients are cut off from the network.

// uplinkRefusals records which interior routers have refused a required link.
type uplinkRefusals struct {
	reasons map[string]string // the reason, by the connector's host:port
	closing *Conn             // the connection that the edge router is closing because of a refusal
}

// handleRefusal records that the interior router has refused a required link, marks the edge router
// as cut off, and fails over if possible. It does nothing unless c is the active uplink and this is
// its first refusal. Policy is fixed when a connection opens (CFG P4), so a retry on the same
// connection would fail too.
func (e *edge) handleRefusal(c *Conn, why string) {
	if c != e.active() || e.core.uplink.cutOff.Load() != nil {
		return
	}
	e.core.uplink.cutOff.Store(&why)
	e.refusals.reasons[c.configuredHostPort()] = why
	if !c.hasWrongListener() {
		e.core.NoteFailure(Failure{What: ConnectorFailed, Reason: why, Where: c.configuredHostPort(), ConnectionID: c.opts.ID, Host: c.opts.Host, Container: c.ContainerID()})
		c.setProblem(problem.UplinkRefused, problem.Critical, "Router %s is cut off from the network by %s at %s: %s", e.core.opts.ID, c.ContainerID(), c.configuredHostPort(), why)
	}
	e.failOverIfRefused()
}

// failOverIfRefused closes the uplink if it has refused a required link and another open connection
// has not. A refusal is remembered until a connection to that router ends for another reason, such
// as a restart. Otherwise two routers that both refuse would be tried in turn forever, and all
// links would be reattached each time.
func (e *edge) failOverIfRefused() {
	c := e.active()
	if e.core.uplink.cutOff.Load() == nil || e.refusals.closing == c || !slices.ContainsFunc(e.uplinks, e.usable) {
		return
	}
	e.refusals.closing = c
	e.closeUplink(c, "the edge router is failing over to another interior router, because this one refused a required link")
}

// closeUplink closes a connection, and cuts the socket if the interior router does not answer
// within closeWait.
func (e *edge) closeUplink(c *Conn, why string) {
	c.Close(&amqp.Error{Condition: amqp.ErrCondConnectionForced, Description: why})
	e.core.after(closeWait, func() {
		if slices.Contains(e.uplinks, c) {
			c.wire.Cut()
		}
	})
}

// attachTimeout is how long an interior router may take to attach the required links, however slow
// the network. It applies only while another connection is available.
const attachTimeout = 20 * time.Second

// watchRequiredLinks sets a timer that fails over from an interior router that has not attached the
// required links within attachTimeout. The timer repeats while no other uplink is usable. Such a
// router may still send frames, so no idle timeout detects it.
func (e *edge) watchRequiredLinks(c *Conn) {
	e.core.after(attachTimeout, func() {
		if c != e.active() || e.missingLinks == 0 || e.core.uplink.cutOff.Load() != nil {
			return
		}
		if !slices.ContainsFunc(e.uplinks, func(x *Conn) bool { return x != c && e.usable(x) }) {
			e.watchRequiredLinks(c)
			return
		}
		const why = "the interior router has not attached the links that the edge router requires"
		e.core.logf("ROUTER_CORE", Error, "[C%d] %s", c.opts.ID, why)
		e.handleRefusal(c, why)
	})
}

// usable reports whether no refusal is recorded for the interior router of c.
func (e *edge) usable(c *Conn) bool { return e.refusals.reasons[c.configuredHostPort()] == "" }

// connEnded forgets the refusal of the interior router of c, unless the edge router itself closed c
// because of that refusal.
func (u *uplinkRefusals) connEnded(c *Conn) {
	if u.closing == c {
		u.closing = nil
	} else {
		delete(u.reasons, c.configuredHostPort())
	}
}

// sortUsableFirst moves the usable connections to the front. Each group stays in the order of
// opening.
func (e *edge) sortUsableFirst() {
	rank := map[bool]int{true: 0, false: 1}
	slices.SortStableFunc(e.uplinks, func(a, b *Conn) int { return cmp.Compare(rank[e.usable(a)], rank[e.usable(b)]) })
}

// CutOff returns why an edge router's clients cannot reach the network, or "" if they can. An open
// connection to an interior router is not enough: that router may close it at once or refuse a
// required link (EDGE 5.6).
func (r *Router) CutOff() string {
	if why := r.uplink.cutOff.Load(); why != nil {
		return *why
	}
	if !r.uplink.joined.Load() {
		return cmp.Or(r.RefusedAsDuplicate(), "no interior router has attached the edge router's links yet")
	}
	return ""
}

// uplinkSilenceLimit is how long an interior router may send nothing, in addition to network delay.
// It covers two heartbeats, each of which the interior router answers with a flow frame (IR 6.8).
const uplinkSilenceLimit = 5 * time.Second

// uplinkUnresponsive reports whether the active interior router has stopped answering while another
// connection is open. The limit grows with the round-trip time, because a retransmission on a slow
// network takes several round trips (EDGE 1.4).
func (e *edge) uplinkUnresponsive() bool {
	c := e.active()
	return len(e.uplinks) > 1 && e.core.now()-max(e.core.heardAt(c), e.core.resumedAt.Load()) > int64(c.withRoundTrips(uplinkSilenceLimit))
}

var errUplinkSilent = &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: "the interior router does not answer heartbeats"}

// abandonUplink cuts the active connection without a close frame, which the peer would not read.
func (e *edge) abandonUplink() {
	c := e.active()
	c.abortReason.Store(errUplinkSilent)
	c.wire.Cut()
}
