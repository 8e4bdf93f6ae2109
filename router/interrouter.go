package router

import (
	"errors"
	"fmt"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/router/internal/annotation"
	"qdrouter/router/internal/control"
	"qdrouter/router/linkstate"
)

// helloName is the local address to which neighbours send HELLO.
const helloName = "qdhello"

// startRouting starts the routing protocol of an interior router, or the uplink logic of an edge router.
func (r *core) startRouting() {
	empty := knownNodes{}
	r.nodesView.Store(&empty)
	r.nodes = make(map[string]*node)
	r.neighbourByLink = make(map[linkstate.LinkID]*neighbour)
	if r.opts.Mode == Edge {
		r.startEdge()
	}
	if r.opts.Mode != Interior {
		return
	}
	r.edges.start()
	cfg := r.opts.Net
	// The instance number is the next full second (IR 2.3), and no HELLO is sent before it. If the router starts twice within one
	// second, only the later process is therefore ever known by that number (IR 2.11).
	cfg.Start = r.start.Add(time.Second - time.Duration(r.start.Nanosecond()))
	cfg.ID, cfg.Instance, cfg.Process = r.opts.ID, cfg.Start.Unix(), uint64(r.start.UnixNano())
	cfg.Enabled = func(m linkstate.Module, l linkstate.Level) bool {
		return r.opts.Log.Enabled(string(m), l)
	}
	r.linkState = linkstate.New(cfg)
	r.logf("ROUTER", Info, "Router Engine Instantiated: id=%s instance=%d", cfg.ID, cfg.Instance)
	local := func(name string, class address.Class, dist Distribution) {
		a := r.ensureAddress(address.NewKey(class, name), dist, -1)
		a.controlOnly, a.pinned = true, true
		a.subs = append(a.subs, &subscriber{addr: a, handler: func(q *Request) { r.receiveControl(q, a) }})
		if class == address.Topological {
			r.floodAddresses = append(r.floodAddresses, a)
		}
		r.publishAddress(a)
	}
	local(helloName, address.Local, Flood)
	local("qdrouter", address.Local, Flood)
	local("qdrouter", address.Topological, Flood)
	local("qdrouter.ma", address.Local, Multicast)
	local("qdrouter.ma", address.Topological, Multicast)
}

// receiveControl decodes a control message for address a in the reader, and posts it to the core, which passes it to the link-state
// engine and relays a multicast address update. A malformed message is dropped.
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
	r.postCall(func(r *core) {
		r.currentControl = &in
		r.stepLinkState(ev)
		if a.key.Class() == address.Topological && a.dist == Multicast {
			r.relayAddressUpdate(a)
		}
		r.currentControl = nil
	})
}

// receivedControl is the control message that the link-state engine is handling. It is kept so that it can be relayed.
type receivedControl struct {
	msg     []byte
	section amqp.Range
	notes   annotation.Section
}

// relayAdvertisement floods the router advertisement that was just received to the neighbours that are next hops and are not in its
// trace (IR 2.14). An advertisement without message annotations is not relayed.
func (r *core) relayAdvertisement() {
	in := r.currentControl
	if in == nil || !in.section.Present() {
		return
	}
	r.floodControl(r.floodAddresses[0], in.reannotated(r.node), func(via *neighbour) bool {
		id := via.id.Load()
		return id == nil || !in.notes.TraceContains([]byte(r.opts.Area+"/"+*id))
	})
}

// reannotated returns the message with this router, node, added to its trace.
func (in *receivedControl) reannotated(node string) []byte {
	msg := append([]byte(nil), in.msg[:in.section.Start]...)
	msg = in.notes.AppendAnnotated(msg, in.notes.To, in.notes.Phase, node)
	return append(msg, in.msg[in.section.End:]...)
}

// relayAddressUpdate multicasts the mobile address update (MAU) that was just received to the next hops. The core does this after
// it has applied the update: a router that learns of a consumer may send to it at once, and this router must know the consumer by
// then (IR 2.13).
func (r *core) relayAddressUpdate(a *addressEntry) {
	in := r.currentControl
	m := &message{in: &inLink{control: true}, notes: in.notes}
	if !in.section.Present() || m.exceedsHopLimit(r.Router) {
		return
	}
	b := r.newBatch()
	msg := in.reannotated(r.node)
	for _, l := range r.appendNextHops(m, a, a.fwd.Load(), nil, 0) {
		b.addControl(l.out.neighbour, msg)
		a.Transit.Add(1)
	}
	b.finish()
}

// floodControl sends a control message for address a once to each neighbour that is a next hop. to, if not nil, filters the
// neighbours.
func (r *core) floodControl(a *addressEntry, msg []byte, to func(*neighbour) bool) {
	b := r.newBatch()
	seen := make(map[*neighbour]bool)
	for _, n := range r.nodes {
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

// addControl adds to the batch a control message for the neighbour via. The message is dropped if via has no control link.
func (b *batch) addControl(via *neighbour, msg []byte) {
	out := via.control.Load()
	if out == nil {
		return
	}
	b.sendOwn(out, msg)
}

// stepLinkState passes an event to the link-state engine and performs the resulting actions.
func (r *core) stepLinkState(ev linkstate.Event) {
	if r.linkState == nil {
		return
	}
	actions := r.linkState.Step(time.Now(), ev, nil)
	for _, a := range actions {
		r.performAction(a)
	}
	if r.joining() {
		r.join.update()
	}
	r.scheduleLinkState()
}

// scheduleLinkState sets the timer for the engine's next tick. Any step may change that time.
func (r *core) scheduleLinkState() {
	due := max(int64(r.linkState.Due().Sub(r.start)), 0) + 1 // on the router's clock
	if r.timers.linkStateDue.Swap(due) != due {
		r.timers.wakeLoop()
	}
}

func (r *core) performAction(a linkstate.Action) {
	switch a := a.(type) {
	case linkstate.Send:
		r.sendControl(a)
	case linkstate.Relay:
		r.relayAdvertisement()
	case linkstate.RouterAdded:
		r.addNode(a.ID, a.Index)
	case linkstate.RouterRemoved:
		r.removeNode(a.ID)
	case linkstate.RoutesChanged:
		for i := range a.Routes {
			r.applyRoute(&a.Routes[i])
		}
		r.maxHops.Store(int32(a.Radius))
		if r.routed.routing != nil {
			r.routed.routing.CostsChanged()
		}
		r.postCall((*core).checkPaths)
	case linkstate.RemoteAdded:
		if n := r.nodes[a.Router]; n != nil && !r.catalog.LearnAddress(address.Key(a.Key), n, true) {
			r.mapAddress(address.Key(a.Key), n, a.Hint)
		}
	case linkstate.RemoteRemoved:
		if n := r.nodes[a.Router]; n != nil && !r.catalog.LearnAddress(address.Key(a.Key), n, false) {
			r.unmapAddress(address.Key(a.Key), n)
		}
	case linkstate.RemotesFlushed:
		if n := r.nodes[a.Router]; n != nil {
			r.catalog.NodeLost(n)
			for key := range n.mapped {
				r.unmapAddress(key, n)
			}
		}
	case linkstate.Duplicate:
		r.NoteFailure(Failure{What: DuplicateRouter, Container: a.ID,
			Reason: fmt.Sprintf("two routers have the id %s: %s and %s", a.ID, r.describeSource(a.One), r.describeSource(a.Other))})
	case linkstate.Log:
		r.logf(string(a.Module), a.Level, "%s", a.Text)
	}
}

// describeSource describes, for an operator, the router whose messages arrive on the connection id.
func (r *core) describeSource(id linkstate.LinkID) string {
	switch near := r.neighbourByLink[id]; {
	case id == 0:
		return "this router"
	case near == nil:
		return "one whose connection has closed"
	default:
		return "one reached through " + near.c.o.Host
	}
}

// applyRoute stores a route that the link-state engine has computed, and ignores one to an unknown router. If the router is a
// neighbour, it also records its id and index with the direct connection.
func (r *core) applyRoute(info *linkstate.Node) {
	n := r.nodes[info.ID]
	if n == nil {
		return
	}
	rt := &nodeRoute{cost: int32(min(info.Cost, 1<<30)), origins: info.Origins, info: *info}
	if !rt.origins.Has(0) { // a neighbour whose paths are not computed yet: this router's own messages may go there (IR 3.3)
		rt.origins = linkstate.Set{1}
	}
	if info.Reachable() {
		rt.via = r.neighbourByLink[info.Out]
	}
	if info.Link != 0 {
		if near := r.neighbourByLink[info.Link]; near != nil {
			near.id.Store(&n.id)
			near.index.Store(int32(n.index))
		}
	}
	r.setNodeRoute(n, rt)
}

// sendControl sends a control message on the control links that its scope selects (IR 2.14).
func (r *core) sendControl(s linkstate.Send) {
	msg := control.Encode(s.Address(), s.Message, r.node)
	key, _ := r.home.Key(s.Address(), '0')
	a := r.table[key]
	if a == nil { // the addressed router has just been removed
		return
	}
	a.FromContainer.Add(1)
	switch s.Scope {
	case linkstate.ToAll, linkstate.ToAllMobile:
		r.floodControl(a, msg, nil)
		return
	}
	b := r.newBatch()
	if s.Scope == linkstate.ToNeighbours {
		for id, via := range r.neighbourByLink {
			if s.Link == 0 || s.Link == id {
				b.addControl(via, msg)
			}
		}
	} else if n := r.nodes[s.Router]; n != nil {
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

// distributionFrom returns the distribution of a treatment, or Balanced and false for an unknown one.
func distributionFrom(t linkstate.Treatment) (Distribution, bool) {
	switch t {
	case linkstate.TreatFlood:
		return Flood, true
	case linkstate.TreatMulticast:
		return Multicast, true
	case linkstate.TreatClosest:
		return Closest, true
	case linkstate.TreatBalanced:
		return Balanced, true
	case linkstate.TreatLinkBalanced:
		return LinkBalanced, true
	case linkstate.TreatUnavailable:
		return Unavailable, true
	}
	return Balanced, false
}
