package router

import (
	"slices"
	"time"

	"qdrouter/address"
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
	if len(d.queues) == 0 || a.key.Class() != address.Mobile {
		return false
	}
	q := d.queues[a.key.Text()]
	if _, egress := d.r.waypointPhases(a.key.Text()); q == nil || q.shared() || a.key[1] != egress {
		return false
	}
	since := d.r.now() - joiningFor
	return slices.ContainsFunc(a.remotes, func(n *node) bool { return n.reachedAt > since }) ||
		slices.ContainsFunc(a.outs.appendTo(nil), func(out *outLink) bool { return out.conn.o.Role == RoleEdge && out.conn.createdAt > since })
}

// destinationsChanged marks a queue as changed and schedules a reconciliation, if a is the queue's ingress address.
func (d *queueDirectory) destinationsChanged(a *addressEntry) {
	if len(d.queues) == 0 || a.key.Class() != address.Mobile || d.queues[a.key.Text()] == nil {
		return
	}
	if ingress, _ := d.r.waypointPhases(a.key.Text()); a.key[1] == ingress {
		d.changed[a.key.Text()] = struct{}{}
		d.scheduleReconcile()
	}
}

// checkExternal adds or withdraws this router's External record of a queue, according to whether its ingress address has
// destinations other than its shards. Unexplained ones count only after externalGrace, for which it starts or stops a timer.
func (d *queueDirectory) checkExternal(name string) {
	q := d.queues[name]
	if q == nil {
		return
	}
	var certain, local, remote bool
	ingress, _ := d.r.waypointPhases(name)
	if a := d.r.table[address.MobileKey(ingress, name)]; a != nil && q.hosted() {
		certain, local, remote = d.otherDestinations(q, a)
	}
	switch {
	case !local && !remote:
		if q.externalTimer != nil {
			q.externalTimer.Stop()
		}
		q.externalTimer, q.graceExpired = nil, false
	case q.externalTimer == nil:
		q.externalTimer = d.r.after(externalGrace, func() {
			q.graceExpired = true
			d.checkExternal(name)
		})
	}
	rec := queuelink.Record{Kind: queuelink.External, Name: name}
	d.setOrigin(rec, recordOrigin{}, certain || (local && q.graceExpired))
	d.setOrigin(rec, recordOrigin{kind: originInferred}, remote && q.graceExpired)
}

// otherDestinations looks for destinations of a queue's ingress address that are not its embedded shards: configured
// ones, which are certain, and unexplained ones here and at other routers.
func (d *queueDirectory) otherDestinations(q *queueInfo, a *addressEntry) (certain, local, remote bool) {
	hosts := func(from recordOrigin) bool {
		return slices.ContainsFunc(q.records, func(rec queuelink.Record) bool {
			return rec.Kind != queuelink.External && slices.Contains(d.records[rec].origins, from)
		})
	}
	cfg := d.r.configFor(a.key.Text())
	copies := cfg != nil && cfg.Distribution == Multicast && cfg.IngressPhase != cfg.EgressPhase // each consumer gets every message
	certain = copies || a.exchange != nil
	for _, out := range a.outs.appendTo(nil) {
		switch {
		case out.waypoint || out.adoptable:
		case out.conn.o.Role == RoleEdge:
			local = local || (d.r.edge == nil && !hosts(recordOrigin{kind: originEdge, conn: out.conn}))
		case out.own != nil:
			certain = true
		default:
			local = true
		}
	}
	remote = slices.ContainsFunc(a.remotes, func(n *node) bool { return !n.unreachable() && !hosts(recordOrigin{kind: originNode, node: n}) })
	return certain, local, remote
}

// A TemplateRouting is a [LinkRouting] that can say which link route an address matches. The link routes of a queue
// template serve only routers without a directory, and the core needs to tell them from configured ones.
type TemplateRouting interface {
	// Matches returns the key of the best link route for the address.
	Matches(sends bool, address string) (key address.Key, ok bool)
}

// onlyTemplateRoute reports whether the best link route for a name is that of a queue template, and the directory knows the name.
// sends says whether the peer is the sender.
func (d *queueDirectory) onlyTemplateRoute(sends bool, name string) bool {
	routing, ok := d.r.routing.(TemplateRouting)
	if !ok || d.templates.Len() == 0 {
		return false
	}
	key, ok := routing.Matches(sends, name)
	if !ok {
		return false
	}
	_, pattern, _ := key.Route()
	prefix, ok := queuelink.PrefixOf(pattern)
	if !ok {
		return false
	}
	_, ok = d.templates.Get(prefix)
	return ok && d.lookup(name) != nil
}
