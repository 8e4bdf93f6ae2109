package router

import (
	"errors"
	"fmt"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/router/internal/annotation"
	"qdrouter/router/internal/control"
	"qdrouter/router/internal/incident"
	"qdrouter/router/internal/window"
	"qdrouter/router/linkstate"
)

// helloName is the local address to which neighbours send HELLO.
const helloName = "qdhello"

// startRouting starts the routing protocol of an interior router, or the uplink logic of an edge
// router.
func (co *core) startRouting() {
	empty := knownNodes{}
	co.nodesView.Store(&empty)
	co.nodes = make(map[string]*node)
	co.distributions.markers = map[address.Key]map[*node]nodeWish{}
	co.neighbourByLink = make(map[linkstate.LinkID]*neighbour)
	co.startSuccessions()
	if co.opts.Mode == Edge {
		co.startEdge()
	}
	if co.opts.Mode != Interior {
		return
	}
	co.edges.start()
	cfg := co.opts.Net
	// The instance number is the next full second (IR 2.3), and no HELLO is sent before it. If the
	// router starts twice within one second, only the later process is therefore ever known by that
	// number (IR 2.11).
	cfg.Start = co.start.Add(time.Second - time.Duration(co.start.Nanosecond()))
	cfg.ID, cfg.Instance, cfg.Process = co.opts.ID, cfg.Start.Unix(), uint64(co.start.UnixNano())
	cfg.Enabled = func(m linkstate.Module, l linkstate.Level) bool {
		return co.opts.Log.Enabled(string(m), l)
	}
	co.linkState = linkstate.New(cfg)
	co.logf("ROUTER", Info, "Router Engine Instantiated: id=%s instance=%d", cfg.ID, cfg.Instance)
	local := func(name string, class address.Class, dist Distribution) {
		a := co.ensureAddress(address.NewKey(class, name), dist, -1)
		a.controlOnly = true
		a.pinned = true
		a.subs = append(a.subs, &subscriber{addr: a, handler: func(q *Request) { co.receiveControl(q, a) }})
		if class == address.Topological {
			co.floodAddresses = append(co.floodAddresses, a)
		}
		co.publishAddress(a)
	}
	local(helloName, address.Local, Flood)
	local("qdrouter", address.Local, Flood)
	local("qdrouter", address.Topological, Flood)
	local("qdrouter.ma", address.Local, Multicast)
	local("qdrouter.ma", address.Topological, Multicast)
}

// receiveControl decodes a control message for address a in the reader, and posts it to the core,
// which passes it to the link-state engine and relays a multicast address update. A malformed
// message is dropped.
func (r *Router) receiveControl(q *Request, a *addressEntry) {
	m, err := control.Decode(q.Message)
	if err != nil {
		if !errors.Is(err, control.ErrIgnored) {
			r.logf("ROUTER", Error, "Control message error: %v", err)
		}
		return
	}
	in := receivedControl{msg: q.Message}
	if s, err := amqp.WalkMessage(q.Message, amqp.DepthMessageAnnotations, true); err == nil && s.MessageAnnotations.Present() {
		in.section = s.MessageAnnotations
		if e := in.notes.Parse(s.MessageAnnotations.Value(q.Message), false); e != nil {
			return
		}
	}
	ev := linkstate.Received{Link: linkstate.LinkID(q.Connection), Message: m, Trace: in.notes.Hops}
	r.postCall(func(co *core) {
		co.currentControl = &in
		co.stepLinkState(ev)
		if a.key.Class() == address.Topological && a.distribution() == Multicast {
			co.relayAddressUpdate(a)
		}
		co.currentControl = nil
	})
}

// receivedControl is the control message that the link-state engine is handling. It is kept so that
// it can be relayed.
type receivedControl struct {
	msg     []byte
	section amqp.Range
	notes   annotation.Section
}

// relayAdvertisement floods the router advertisement that was just received to the neighbours that
// are next hops and are not in its trace (IR 2.14). An advertisement without message annotations is
// not relayed.
func (co *core) relayAdvertisement() {
	in := co.currentControl
	if in == nil || !in.section.Present() {
		return
	}
	co.floodControl(co.floodAddresses[0], in.reannotated(co.node), func(via *neighbour) bool {
		id := via.id.Load()
		return id == nil || !in.notes.TraceContains([]byte(co.opts.Area+"/"+*id))
	})
}

// reannotated returns the message with this router, node, added to its trace.
func (in *receivedControl) reannotated(node string) []byte {
	msg := append([]byte(nil), in.msg[:in.section.Start]...)
	msg = in.notes.AppendAnnotated(msg, in.notes.To, in.notes.Phase, node)
	return append(msg, in.msg[in.section.End:]...)
}

// relayAddressUpdate multicasts the mobile address update (MAU) that was just received to the next
// hops. The core does this after it has applied the update: a router that learns of a consumer may
// send to it at once, and this router must know the consumer by then (IR 2.13).
func (co *core) relayAddressUpdate(a *addressEntry) {
	in := co.currentControl
	m := &message{in: &inLink{control: true}, notes: in.notes}
	if !in.section.Present() || m.exceedsHopLimit(co.Router) {
		return
	}
	b := co.newBatch()
	msg := in.reannotated(co.node)
	for _, l := range co.appendNextHops(m, a, a.fwd.Load(), nil, 0) {
		b.addControl(l.out.neighbour, msg)
		a.Transit.Add(1)
	}
	b.finish()
}

// floodControl sends a control message for address a once to each neighbour that is a next hop. to,
// if not nil, filters the neighbours.
func (co *core) floodControl(a *addressEntry, msg []byte, to func(*neighbour) bool) {
	b := co.newBatch()
	seen := make(map[*neighbour]bool)
	for _, n := range co.nodes {
		via := n.route.Load().via
		if via == nil || seen[via] {
			continue
		}
		seen[via] = true
		if to == nil || to(via) {
			b.addControl(via, msg)
			a.Transit.Add(1)
		}
	}
	b.finish()
}

// addControl adds to the batch a control message for the neighbour via. The message is dropped if
// via has no control link.
func (b *batch) addControl(via *neighbour, msg []byte) {
	out := via.control.Load()
	if out == nil {
		return
	}
	b.sendOwn(out, msg)
}

// stepLinkState passes an event to the link-state engine and performs the resulting actions.
func (co *core) stepLinkState(ev linkstate.Event) {
	if co.linkState == nil {
		return
	}
	actions := co.linkState.Step(time.Now(), ev, nil)
	for _, a := range actions {
		co.performAction(a)
	}
	if co.joining() {
		co.join.update()
	}
	co.scheduleLinkState()
}

// tickLinkState tells the engine which neighbours are alive, and runs its tick.
func (co *core) tickLinkState() {
	for id, near := range co.neighbourByLink {
		co.linkState.KeepAlive(id, co.start.Add(time.Duration(co.heardAt(near.c))+near.c.helloAllowance()))
	}
	co.stepLinkState(linkstate.Tick{})
}

// scheduleLinkState sets the timer for the engine's next tick. Any step may change that time.
func (co *core) scheduleLinkState() {
	due := max(int64(co.linkState.Due().Sub(co.start)), 0) + 1 // on the router's clock
	if co.timers.linkStateDue.Swap(due) != due {
		co.timers.wakeLoop()
	}
}

func (co *core) performAction(a linkstate.Action) {
	switch a := a.(type) {
	case linkstate.Send:
		co.sendControl(a)
	case linkstate.Relay:
		co.relayAdvertisement()
	case linkstate.RouterAdded:
		co.addNode(a.ID, a.Index)
	case linkstate.RouterRemoved:
		co.removeNode(a.ID)
	case linkstate.RoutesChanged:
		for i := range a.Routes {
			co.applyRoute(&a.Routes[i])
		}
		co.maxHops.Store(int32(a.Radius))
		if co.routed.routing != nil {
			co.routed.routing.CostsChanged()
		}
		co.postCall((*core).checkPaths)
	case linkstate.RemoteAdded:
		if n := co.nodes[a.Router]; n != nil && !co.learnClaim(a.Key, n, true) && !co.learnMarker(a.Key, n, wishOfHint(a.Hint)) &&
			!co.catalog.LearnAddress(address.Key(a.Key), n, true) {
			co.mapAddress(address.Key(a.Key), n, a.Hint)
		}
	case linkstate.RemoteRemoved:
		if n := co.nodes[a.Router]; n != nil && !co.learnClaim(a.Key, n, false) && !co.learnMarker(a.Key, n, anyNode) &&
			!co.catalog.LearnAddress(address.Key(a.Key), n, false) {
			former := n.mapped[address.Key(a.Key)]
			co.unmapAddress(address.Key(a.Key), n)
			if former == topicNode { // unlike the loss of a router, this withdraws its report
				co.noteReport(co.table[address.Key(a.Key)], former, anyNode)
			}
		}
	case linkstate.RemotesFlushed:
		if n := co.nodes[a.Router]; n != nil {
			co.catalog.NodeLost(n)
			for key := range n.mapped {
				co.unmapAddress(key, n)
			}
			co.forgetMarkers(n)
			co.successions.claims.Forget(claimRouter{n})
		}
	case linkstate.Duplicate:
		co.NoteFailure(Failure{What: incident.DuplicateRouter, Container: a.ID,
			Reason: fmt.Sprintf("two routers have the id %s: %s and %s", a.ID, co.describeSource(a.One), co.describeSource(a.Other))})
	case linkstate.Log:
		co.logf(string(a.Module), a.Level, "%s", a.Text)
	}
}

// describeSource describes, for an operator, the router whose messages arrive on the connection id.
func (co *core) describeSource(id linkstate.LinkID) string {
	switch near := co.neighbourByLink[id]; {
	case id == 0:
		return "this router"
	case near == nil:
		return "one whose connection has closed"
	default:
		return "one reached through " + near.c.opts.Host
	}
}

// applyRoute stores a route that the link-state engine has computed, and ignores one to an unknown
// router. If the router is a neighbour, it also records its id and index with the direct
// connection.
func (co *core) applyRoute(info *linkstate.Node) {
	n := co.nodes[info.ID]
	if n == nil {
		return
	}
	rt := &nodeRoute{cost: int32(min(info.Cost, 1<<30)), origins: info.Origins, info: *info}
	if !rt.origins.Has(0) { // a neighbour whose paths are not computed yet: this router's own messages may go there (IR 3.3)
		rt.origins = linkstate.Set{1}
	}
	if info.Reachable() {
		rt.via = co.neighbourByLink[info.Out]
	}
	if info.Link != 0 {
		if near := co.neighbourByLink[info.Link]; near != nil {
			near.id.Store(&n.id)
			near.index.Store(int32(n.index))
		}
	}
	co.setNodeRoute(n, rt)
}

// sendControl sends a control message on the control links that its scope selects (IR 2.14).
func (co *core) sendControl(s linkstate.Send) {
	msg := control.Encode(s.Address(), s.Message, co.node)
	key, _ := co.home.Key(s.Address(), '0')
	a := co.table[key]
	if a == nil { // the addressed router has just been removed
		return
	}
	a.FromContainer.Add(1)
	switch s.Scope {
	case linkstate.ToAll, linkstate.ToAllMobile:
		co.floodControl(a, msg, nil)
		return
	}
	b := co.newBatch()
	if s.Scope == linkstate.ToNeighbours {
		for id, via := range co.neighbourByLink {
			if s.Link == 0 || s.Link == id {
				b.addControl(via, msg)
			}
		}
	} else if n := co.nodes[s.Router]; n != nil {
		if via := n.route.Load().via; via != nil {
			b.addControl(via, msg)
			a.Transit.Add(1)
		}
	}
	b.finish()
}

func treatmentOf(d Distribution) linkstate.Treatment {
	switch d {
	case Multicast:
		return linkstate.TreatMulticast
	case Closest:
		return linkstate.TreatClosest
	case Flood:
		return linkstate.TreatFlood
	case LinkBalanced:
		return linkstate.TreatLinkBalanced
	case Unavailable:
		return linkstate.TreatUnavailable
	}
	return linkstate.TreatBalanced
}

// distributionFrom returns the distribution of a treatment, or Balanced and false for an unknown
// one.
func distributionFrom(t linkstate.Treatment) (Distribution, bool) {
	switch t {
	case linkstate.TreatFlood:
		return Flood, true
	case linkstate.TreatMulticast:
		return Multicast, true
	case linkstate.TreatClosest:
		return Closest, true
	case linkstate.TreatBalanced, linkstate.TreatQueue:
		return Balanced, true
	case linkstate.TreatLinkBalanced:
		return LinkBalanced, true
	case linkstate.TreatUnavailable:
		return Unavailable, true
	}
	return Balanced, false
}

// Link capabilities of inter-router links (IR 1.5). Both are sent as one bare symbol (IR 1.6).
const (
	capRouter     amqp.Symbol = "qd.router"
	capRouterData amqp.Symbol = "qd.router-data"
)

// capStreaming is offered by a peer that accepts new streaming links at any time (IR 1.3).
const capStreaming amqp.Symbol = "qd.streaming-links"

// routerCapacity is the credit window of each link from another router if linkCapacity is not
// configured (IR 1.7 has 250). Such a link carries the messages of many clients, and its credit is
// replenished on receipt.
const routerCapacity = window.MaxMessages

// openNeighbour registers a new inter-router connection. The end that opened the connection
// attaches the links: control first, then data by priority, each pair in its own session (IR 1.5).
func (co *core) openNeighbour(c *Conn) {
	near := co.neighbourOf(c)
	if !c.opts.Incoming {
		lc := c.lock()
		for i := -1; i < priorities; i++ {
			typ := linkData
			if i < 0 {
				typ = linkControl
			}
			s, err := lc.eng.Begin()
			if err != nil || lc.dead {
				break
			}
			sess := lc.newSession(s)
			lc.attachRouterLink(near, sess, amqp.RoleReceiver, typ)
			lc.attachRouterLink(near, sess, amqp.RoleSender, typ)
		}
		lc.unlock()
	}
	co.scheduleFlush(c)
}

// neighbourOf returns the neighbour of an inter-router connection, and creates it if necessary.
func (co *core) neighbourOf(c *Conn) *neighbour {
	if c.neighbour == nil {
		c.neighbour = &neighbour{c: c, link: linkstate.LinkID(c.opts.ID)}
		co.neighbourByLink[c.neighbour.link] = c.neighbour
	}
	return c.neighbour
}

// attachRouterLink attaches one link to another router. It returns the out-link if role is sender,
// and otherwise nil. near is nil on an edge connection, which gets only outgoing streaming links
// this way.
func (lc *lockedConn) attachRouterLink(near *neighbour, sess *session, role amqp.Role, typ linkType) *outLink {
	capability := capRouterData
	if typ == linkControl {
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
	if typ == linkControl && role == amqp.RoleReceiver { // the connection's first attach
		a.Properties = lc.r.core.stateSuccession(lc.Conn)
	}
	k := lc.r.newLink(sess, l, lc.r.now())
	// Set the kind explicitly: if the peer has attached fewer data links than there are priorities,
	// initRouterLink would make this a data link (IR 1.5).
	if k.out != nil && typ == linkStream {
		k.neighbour = near
		k.linkType = typ
		k.priority = defaultPriority
		sess.s.Express = true
	} else {
		lc.initRouterLink(near, k, capability)
	}
	l.Attach(a)
	return k.out
}

// initRouterLink marks l as an inter-router link, and assigns its kind and priority.
func (lc *lockedConn) initRouterLink(n *neighbour, l *link, capability amqp.Symbol) {
	if l.in != nil {
		lc.initRouterInLink(n, l.in, capability)
	} else {
		lc.initRouterOutLink(n, l.out, capability)
	}
}

func (lc *lockedConn) initRouterInLink(n *neighbour, in *inLink, capability amqp.Symbol) {
	in.anonymous = true
	in.fromRouter = true
	in.neighbour = n
	in.sess.s.Express = true
	in.sess.shared.Store(in.sess.inLinks.Load() > 1)
	in.control = capability == capRouter
	in.linkType = linkStream
	switch {
	case in.control:
		in.linkType = linkControl
		in.priority = priorities - 1
	case n.ins < priorities:
		in.linkType = linkData
		in.priority = uint32(n.ins)
		n.ins++
	default:
		in.priority = defaultPriority
	}
}

// initRouterOutLink marks an outgoing link as leading to the neighbour n, and assigns its kind and
// priority. Any link after the ten data links is a streaming link.
func (lc *lockedConn) initRouterOutLink(n *neighbour, out *outLink, capability amqp.Symbol) {
	out.neighbour = n
	out.sess.s.Express = true
	switch {
	case capability == capRouter:
		out.linkType = linkControl
		out.priority = priorities - 1
	case n.outs < priorities:
		out.linkType = linkData
		out.priority = uint32(n.outs)
		n.outs++
	default:
		out.linkType = linkStream
		out.priority = defaultPriority
	}
}

// activateRouterLink puts an inter-router link into service once both ends are attached.
func (co *core) activateRouterLink(l *link) {
	if l.in != nil {
		co.activateRouterInLink(l.in)
	} else {
		co.activateRouterOutLink(l.out)
	}
}

func (co *core) activateRouterInLink(in *inLink) {
	c := in.conn
	lc := c.lock()
	if !in.closed {
		in.up = true
		lc.grantCredit(in, c.routerCapacity)
	}
	c.unlock()
	co.scheduleFlush(c)
}

func (co *core) activateRouterOutLink(out *outLink) {
	c := out.conn
	lc := c.lock()
	closed := out.closed
	if !closed {
		out.up = true
		out.publishCredit(out.amqp.Credit())
	}
	lc.unlock()
	if closed {
		return
	}
	near := out.neighbour
	switch out.linkType {
	case linkControl:
		near.control.Store(out)
		near.up = true
		co.neighbours.Add(1)
		co.stepLinkState(linkstate.LinkUp{Link: near.link, Cost: int64(c.remote.Load().cost)})
	case linkData:
		near.data[out.priority].Store(out)
	case linkStream:
		b := co.newBatch()
		c.lock()
		lc.sendQueued(out, b)
		lc.unlock()
		b.finish()
	}
	co.scheduleFlush(c)
}

// removeRouterLink removes an out-link from its neighbour. The loss of the control link is reported
// to the link-state engine.
func (co *core) removeRouterLink(out *outLink) {
	near := out.neighbour
	switch out.linkType {
	case linkControl:
		if near.control.CompareAndSwap(out, nil) && near.up {
			near.up = false
			co.neighbours.Add(-1)
			co.stepLinkState(linkstate.LinkDown{Link: near.link})
		}
	case linkData:
		near.data[out.priority].CompareAndSwap(out, nil)
	}
}

// closeNeighbour removes the neighbour of a connection that has ended.
func (co *core) closeNeighbour(c *Conn) {
	if c.neighbour == nil {
		return
	}
	if c.neighbour.up {
		c.neighbour.up = false
		co.neighbours.Add(-1)
		co.stepLinkState(linkstate.LinkDown{Link: c.neighbour.link})
	}
	delete(co.neighbourByLink, c.neighbour.link)
}
