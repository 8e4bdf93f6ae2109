package router

import (
	"slices"
	"time"

	"qdrouter/address"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
)

// A queue's name may also lead to a destination that has no broker links: autolinks to an external broker, an exchange, or a shard
// at a router without a directory. Clients of such a name use the waypoint, which reaches all of them (QUEUE 4).

// externalGrace is how long an unexplained consumer of a queue's ingress address must stay before it counts as external. Clients
// that attached before the queue existed look the same until their routers have moved them.
const externalGrace = 2 * time.Second

// waypointPhases returns the phases of a queue's waypoint as ASCII digits: those of its address configuration if they differ, or
// else '0' and '1'.
func (r *core) waypointPhases(name string) (ingress, egress byte) {
	if cfg := r.configFor(name); cfg != nil && cfg.IngressPhase != cfg.EgressPhase {
		return '0' + byte(cfg.IngressPhase), '0' + byte(cfg.EgressPhase)
	}
	return '0', '1'
}

// A router counts as joining for joiningFor, and may need joinDelay to learn the directory and move its clients.
const (
	joiningFor = int64(5 * time.Second)
	joinDelay  = 2 * time.Second
)

// delaysWaypoint reports whether a queue's waypoint must wait before it feeds an egress address that has just gained its first
// consumer. A router that is joining may offer a browser there, or a consumer with a selector, which it is about to move to the
// queue. The waypoint would consume messages for them.
func (d *queueDirectory) delaysWaypoint(a *addressEntry) bool {
	if !d.isNamed(a) {
		return false
	}
	if _, egress := d.r.waypointPhases(a.key.Text()); a.key[1] != egress || d.isShared(d.names.Resolve(a.key.Text())) {
		return false
	}
	since := d.r.now() - joiningFor
	return slices.ContainsFunc(a.remotes, func(n *node) bool { return n.reachedAt > since }) ||
		slices.ContainsFunc(a.outs.appendTo(nil), func(out *outLink) bool { return out.conn.o.Role == RoleEdge && out.conn.createdAt > since })
}

// destinationsChanged marks a queue as changed and schedules a reconciliation, if a is the queue's ingress address.
func (d *queueDirectory) destinationsChanged(a *addressEntry) {
	if !d.isNamed(a) {
		return
	}
	if ingress, _ := d.r.waypointPhases(a.key.Text()); a.key[1] == ingress {
		d.changed[a.key.Text()] = struct{}{}
		d.scheduleReconcile()
	}
}

// isNamed reports whether a broker lists the address itself, and not only a template for it.
func (d *queueDirectory) isNamed(a *addressEntry) bool {
	return d.inUse.Load() && a.key.Class() == address.Mobile && d.names.Lists(directory.Key{Name: a.key.Text()})
}

// isShared reports whether something other than embedded queues serves the name too. A topic's waypoint cannot keep subscriptions, so a
// topic never counts as shared.
func (d *queueDirectory) isShared(q *directory.Name) bool {
	s := d.records[queuelink.Record{Kind: queuelink.External, Name: q.Name}]
	return s != nil && !q.Template && !q.IsTopic() && len(q.Holders) > 0 && slices.ContainsFunc(s.origins, d.decidesSharing)
}

// decidesSharing reports whether an External record from an origin counts as it is. An older router may have inferred it from a stray
// consumer, so checkExternal weighs it like one.
func (d *queueDirectory) decidesSharing(o recordOrigin) bool {
	switch o.kind {
	case originNode:
		return d.records[capableRecord(o.node.id)] != nil
	case originEdge:
		return o.conn.exchangesLists()
	}
	return true
}

// An inference is the state of a queue whose ingress address has a destination that nothing explains.
type inference struct {
	timer  *Timer // runs for externalGrace while the queue may become shared
	proven bool   // it has expired
}

// checkExternal adds or withdraws this router's External record of a queue, according to whether its ingress address has destinations
// other than its shards (QUEUE 4.2).
func (d *queueDirectory) checkExternal(name string) {
	var certain, local, remote bool
	q := d.names.Resolve(name)
	if q != nil && !q.Template && !q.IsTopic() {
		certain, local, remote = d.otherDestinations(q)
		if q.IsExclusive() {
			local, remote = false, false
		}
	}
	x := d.inferences[name]
	if x == nil && (local || remote) {
		x = &inference{}
		d.inferences[name] = x
	}
	switch {
	case x == nil:
	case !local && !remote:
		x.reset()
		delete(d.inferences, name)
	case !x.proven && len(q.Hosts(false)) == 0: // a router that has just started cannot know the queue then
		x.reset()
	case x.timer == nil:
		x.timer = d.r.after(externalGrace, func() {
			x.proven = true
			d.checkExternal(name)
		})
	}
	proven := x != nil && x.proven
	rec := queuelink.Record{Kind: queuelink.External, Name: name}
	d.setOrigin(rec, recordOrigin{}, certain || (local && proven))
	d.setOrigin(rec, recordOrigin{kind: originInferred}, remote && proven)
}

func (x *inference) reset() {
	if x.timer != nil {
		x.timer.Stop()
	}
	*x = inference{}
}

// otherDestinations looks for destinations of a queue's ingress address that are not its embedded shards: configured ones, which are
// certain, and unexplained ones here and at older routers. A router of this release moves its clients to the queue, and states its other
// destinations itself.
func (d *queueDirectory) otherDestinations(q *directory.Name) (certain, local, remote bool) {
	if s := d.records[queuelink.Record{Kind: queuelink.External, Name: q.Name}]; s != nil {
		remote = slices.ContainsFunc(s.origins, func(o recordOrigin) bool { return !d.decidesSharing(o) })
	}
	ingress, _ := d.r.waypointPhases(q.Name)
	a := d.r.table[address.MobileKey(ingress, q.Name)]
	if a == nil {
		return false, false, remote
	}
	isUnexplained := func(from recordOrigin) bool {
		return !d.decidesSharing(from) && !slices.ContainsFunc(q.Holders, func(h directory.Holder) bool {
			s := d.records[queuelink.Record{Kind: queuelink.Online, Host: h.Host}]
			return s != nil && slices.Contains(s.origins, from)
		})
	}
	cfg := d.r.configFor(q.Name)
	copies := cfg != nil && cfg.Distribution == Multicast && cfg.IngressPhase != cfg.EgressPhase // each consumer gets every message
	certain = copies || a.exchange != nil
	for _, out := range a.outs.appendTo(nil) {
		switch {
		case out.waypoint || out.adoptable:
		case out.conn.o.Role == RoleEdge:
			local = local || (d.r.edge == nil && out.conn.sponsor() == "" && isUnexplained(recordOrigin{kind: originEdge, conn: out.conn}))
		case out.own != nil:
			certain = true
		default: // a client with the waypoint capability
			local = true
		}
	}
	for _, n := range a.remotes {
		if !n.unreachable() && isUnexplained(recordOrigin{kind: originNode, node: n}) {
			certain, remote = certain || d.isOlderMember(n.id, q.Name), true
		}
	}
	return certain, local, remote
}

// SetOlderMembers names the routers without a queue directory that are members of the cluster of one of this router's brokers. While one
// of them is the leader, clients reach the cluster's queues through their waypoints.
func (r *Router) SetOlderMembers(broker string, routers []string) {
	r.callCore(func(r *core) {
		d := &r.queues
		b := d.hostedBroker(broker)
		b.olderMembers = routers
		for key := range b.names {
			d.changed[key.Name] = struct{}{}
		}
		d.scheduleReconcile()
	})
}

// isOlderMember reports whether SetOlderMembers has named a router for a broker that has the queue.
func (d *queueDirectory) isOlderMember(router, queue string) bool {
	for _, b := range d.hosted {
		if _, has := b.names[directory.Key{Name: queue}]; has && slices.Contains(b.olderMembers, router) {
			return true
		}
	}
	return false
}

// A TemplateRouting is a [LinkRouting] that can say which link route an address matches. The link routes of a queue
// template serve only routers without a directory, and the core needs to tell them from configured ones.
type TemplateRouting interface {
	// Matches returns the key of the best link route for the address.
	Matches(sends bool, address string) (key address.Key, ok bool)
}

// onlyTemplateRoute reports whether the best link route for a name is that of a queue template, and the directory knows the name or
// no template covers it. sends says whether the peer is the sender.
func (d *queueDirectory) onlyTemplateRoute(sends bool, name string) bool {
	return d.matchesTemplateRoute(sends, name) && (queuelink.IsRouterName(name) || d.lookup(name) != nil)
}

// matchesTemplateRoute reports whether the best link route for a name is that of a template.
func (d *queueDirectory) matchesTemplateRoute(sends bool, name string) bool {
	routing, ok := d.r.routing.(TemplateRouting)
	if !ok || !d.names.HasTemplateRoutes() {
		return false
	}
	key, ok := routing.Matches(sends, name)
	return ok && d.isTemplateRoute(key)
}

// isTemplateRoute reports whether the link route with a key is that of a template.
func (d *queueDirectory) isTemplateRoute(key address.Key) bool {
	_, pattern, _ := key.Route()
	prefix, ok := queuelink.PrefixOf(pattern)
	return ok && d.names.IsTemplateRoute(prefix)
}
