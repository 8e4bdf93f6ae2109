package router

import (
	"iter"
	"maps"
	"slices"

	"qdrouter/address"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/catalog"
	"qdrouter/router/internal/gate"
	"qdrouter/router/linkstate"
)

// This file connects package catalog, which decides which broker has a name, to the router's routes, address table and links.

// catalogHost implements [catalog.Host].
type catalogHost struct{ coreHost }

func newCatalog(r *core) *catalog.Catalog {
	return catalog.New(catalogHost{coreHost{r}}, catalog.Config{
		Home: r.home, Interior: r.opts.Mode == Interior, Started: r.start, IsService: isEdgeService, Lock: &r.catalogMu,
	})
}

// Changed lists the consequences of a change of the catalog. The clients' links are updated before the neighbours are told.
func (h catalogHost) Changed(change catalog.Change) {
	r := h.r
	if change.All || len(change.Names) > 0 {
		if r.opts.Subscriptions != nil {
			r.merges.Update()
		}
		r.clientIDs.ChooseRegistrar(r.catalog.Lists())
	}
	for name := range change.Names {
		r.waypoints.dropCounters(name)
	}
	if change.All {
		r.failUnreachableCalls()
	}
	names := h.affectedBy(change)
	r.queueBindings.reviewCreators()
	r.queueBindings.reconcileNames(names)
	for _, name := range names {
		r.external.review(name)
	}
	r.lists.send()
	r.join.update()
}

// affectedBy returns the names whose links must be reconciled.
func (h catalogHost) affectedBy(change catalog.Change) []string {
	names := change.Names
	if change.All {
		for name := range h.BoundNames() {
			names[name] = struct{}{}
		}
	}
	if change.MayCover != nil {
		for key := range h.r.table {
			if key.Class() == address.Mobile && change.MayCover(key.Text()) {
				names[key.Text()] = struct{}{}
			}
		}
	}
	return slices.Collect(maps.Keys(names))
}

func (h catalogHost) Advertise(rec queuelink.Record, has bool) {
	if h.r.edge != nil {
		h.r.edge.recordChanged(rec)
		return
	}
	keys := map[address.Key]Distribution{address.MobileKey('0', rec.String()): Balanced}
	if rec.Kind == queuelink.Online { // so that routers without a directory pass broker links on
		keys[address.NewKey(address.PrefixIn, rec.Host.Prefix())] = LinkBalanced
		keys[address.NewKey(address.PrefixOut, rec.Host.Prefix())] = LinkBalanced
	}
	for key, dist := range keys {
		if has {
			h.r.stepLinkState(linkstate.LocalAdded{Key: string(key), Treatment: treatmentOf(dist)})
		} else {
			h.r.stepLinkState(linkstate.LocalRemoved{Key: string(key)})
		}
	}
}

func (h catalogHost) RecordChanged(rec queuelink.Record) { h.r.edges.reportRecord(rec) }

func (h catalogHost) ReplicaWaitChanged() { h.r.join.updateEagerness() }

func (h catalogHost) ListsChanged() {
	if notify := h.r.opts.DirectoryChanged; notify != nil {
		notify()
	}
}

func (h catalogHost) StandingChanged(broker string, key directory.Key) {
	if notify := h.r.opts.StandingChanged; notify != nil {
		notify(broker, key)
	}
}

func (h catalogHost) Node(id string) catalog.Node {
	if n := h.r.nodes[id]; n != nil {
		return n
	}
	return nil
}

func (h catalogHost) Uplink() catalog.Conn {
	if c := h.r.edge.active(); c != nil {
		return catalogConn{c}
	}
	return nil
}

func (h catalogHost) Configured(name string) (brokered, unavailable bool) {
	cfg := h.r.configFor(name)
	if cfg == nil {
		return false, false
	}
	return cfg.Brokered, cfg.Distribution == Unavailable
}

func (h catalogHost) BoundNames() iter.Seq[string] { return maps.Keys(h.r.queueBindings.byName) }

func (h catalogHost) UsesWaypoint(name string) bool { return h.r.waypoints.hasUser(name) }

func (h catalogHost) Destinations(name string) (all catalog.Destinations) {
	ingress, _ := h.r.waypoints.phases(name)
	a := h.r.table[address.MobileKey(ingress, name)]
	if a == nil {
		return all
	}
	cfg := h.r.configFor(name)
	copies := cfg != nil && cfg.Distribution == Multicast && cfg.IngressPhase != cfg.EgressPhase
	all.Configured = copies || a.exchange != nil
	for _, out := range a.outs.appendTo(nil) {
		switch {
		case out.waypoint || out.adoptable:
		case out.conn.o.Role == RoleEdge:
			all.Edges = append(all.Edges, catalogConn{out.conn})
		case out.own != nil:
			all.Configured = true
		default:
			all.Clients = true
		}
	}
	for _, n := range a.remotes {
		all.Routers = append(all.Routers, n)
	}
	return all
}

// ID implements [catalog.Node].
func (n *node) ID() string { return n.id }

// Route implements [catalog.Node].
func (n *node) Route() (catalog.Conn, int32) {
	if rt := n.route.Load(); rt.via != nil {
		return catalogConn{rt.via.c}, rt.cost
	}
	return nil, 0
}

// catalogConn implements [catalog.Conn].
type catalogConn struct{ *Conn }

func (c catalogConn) Principal() gate.Principal { return c.principal() }

func (c catalogConn) ExchangesLists() bool { return c.exchangesLists() }

func (c catalogConn) PassesPrivateLinks() bool { return c.remote.Load().privateLinks }

func (c catalogConn) NoteFailure(what, reason, name string) {
	f := c.peerEvent(what, reason)
	f.Address = name
	c.r.NoteFailure(f)
}

// routeAndCost is [catalog.Catalog.Route].
func (r *core) routeAndCost(host queuelink.Host, queue string) (*Conn, int32) {
	via, cost := r.catalog.Route(host, queue)
	c, _ := via.(catalogConn)
	return c.Conn, cost
}

// routeTo returns the connection that leads to a host, or nil when the host is offline or unreachable.
func (r *core) routeTo(host queuelink.Host) *Conn {
	c, _ := r.routeAndCost(host, "")
	return c
}

// configChanged tells the catalog of an address configuration that was added, with n 1, or removed, with n -1.
func (r *core) configChanged(cfg *AddressConfig, n int32) {
	if r.queueBindings.byName[cfg.Pattern] != nil { // a deleted queue's waypoint ends after its name
		r.catalog.Touch(cfg.Pattern)
	}
	r.external.configChanged()
	if cfg.Brokered {
		r.catalog.CountBrokered(n)
	}
}
