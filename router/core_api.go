package router

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"qdrouter/internal/directory"
)

// Core gives package linkroute access to the state that the core owns. Its methods, and those of
// the values that they return, may be called only in the core: from a function passed to InCore or
// After, or from a callback of a Watch or a LinkOwner. Such a function must not block.
type Core struct{ core *core }

// InCore runs f in the core and waits for it to return. It must not be called from the core. After
// the router is closed, f does not run.
func (r *Router) InCore(f func(*Core)) { r.callCore(func(co *core) { f(&Core{co}) }) }

// NextIdentity returns the next value of the counter that links and configured entities share.
func (k *Core) NextIdentity() uint64 { return k.core.nextIdentity() }

// Logf writes to the log of the ROUTER_CORE module.
func (k *Core) Logf(level Level, format string, args ...any) {
	k.core.logf("ROUTER_CORE", level, format, args...)
}

// SetAutoLinkCount sets the number of autolinks that the statistics report besides those of
// embedded queues.
func (k *Core) SetAutoLinkCount(n int) { k.core.autoLinks.Store(uint64(n)) }

// A Watch reports connections as they open and close. One of its first three fields selects the
// connections. Opened is called during Core.Watch for connections that are already open, and for
// later ones right after both open frames (RT L2). Closed is called when a connection that was
// passed to Opened has ended, after the owners of its links have been notified.
type Watch struct {
	Connection string // selects route-container connections by the configured name of their listener or connector
	Container  string // selects route-container connections by the peer's container id
	Number     uint64 // selects one connection of any role by its identity

	Opened func(*Conn)
	Closed func(*Conn)

	active   bool
	order    uint64             // watches are notified in the order in which they were added
	notified map[*Conn]struct{} // connections passed to Opened and not yet to Closed
}

// openConns indexes the open connections and the watches on them. The core owns it.
type openConns struct {
	all        map[uint64]*Conn
	routers    map[*Conn]struct{} // connections to neighbours; see leadsToNeighbour
	watchCount uint64             // watches ever added; the source of Watch.order

	// These two index only the connections of role route-container.
	connsByLabel, connsByContainer map[string]map[uint64]*Conn

	watchesByName      map[string]watchSet
	watchesByContainer map[string]watchSet
	watchesByNumber    map[uint64]watchSet
}

type watchSet = map[*Watch]struct{}

func (o *openConns) init() {
	o.all = make(map[uint64]*Conn)
	o.routers = make(map[*Conn]struct{})
	o.connsByLabel = make(map[string]map[uint64]*Conn)
	o.connsByContainer = make(map[string]map[uint64]*Conn)
	o.watchesByName = make(map[string]watchSet)
	o.watchesByContainer = make(map[string]watchSet)
	o.watchesByNumber = make(map[uint64]watchSet)
}

// addToSet adds e to the set m[key], and creates that set if necessary.
func addToSet[K, E comparable, V any](m map[K]map[E]V, key K, e E, v V) {
	if m[key] == nil {
		m[key] = make(map[E]V)
	}
	m[key][e] = v
}

// removeFromSet removes e from the set m[key], and deletes that set when it becomes empty.
func removeFromSet[K, E comparable, V any](m map[K]map[E]V, key K, e E) {
	delete(m[key], e)
	if len(m[key]) == 0 {
		delete(m, key)
	}
}

// Label returns the name by which the configuration refers to a route-container connection, or ""
// if the name was generated (RT L1).
func (c *Conn) Label() string {
	if strings.HasPrefix(c.opts.Name, "listener/") || strings.HasPrefix(c.opts.Name, "connector/") {
		return ""
	}
	return c.opts.Name
}

// ContainerID returns the container id from the peer's open frame.
func (c *Conn) ContainerID() string { return c.remote.Load().container }

// SubscriptionOwner returns the container id under which the peer of a connector keeps the router's
// durable subscriptions, and a name of that broker which is equal at all routers that reach it
// (RT L40a). Both are "" for any other connection, and for a broker without such subscriptions.
func (c *Conn) SubscriptionOwner() (broker, containerID string) {
	endpoint := c.brokerEndpoint()
	if endpoint == "" || c.Embedded() || c.product().LacksSubscriptions {
		return "", ""
	}
	return c.ContainerID() + " " + endpoint, cmp.Or(c.opts.ContainerID, c.r.opts.ID)
}

// Embedded reports whether the peer is a broker of this process.
func (c *Conn) Embedded() bool { return c.opts.Broker != "" }

// Role returns the role of the connection's listener or connector.
func (c *Conn) Role() Role { return c.opts.Role }

// Watch adds w and calls its Opened for each matching connection that is already open.
func (k *Core) Watch(w *Watch) {
	o := &k.core.open
	o.watchCount++
	w.active = true
	w.order = o.watchCount
	switch {
	case w.Number != 0:
		addToSet(o.watchesByNumber, w.Number, w, struct{}{})
		if c := o.all[w.Number]; c != nil {
			w.notifyOpened([]*Conn{c})
		}
	case w.Connection != "":
		addToSet(o.watchesByName, w.Connection, w, struct{}{})
		w.notifyOpened(oldestFirst(o.connsByLabel[w.Connection]))
	case w.Container != "":
		addToSet(o.watchesByContainer, w.Container, w, struct{}{})
		w.notifyOpened(oldestFirst(o.connsByContainer[w.Container]))
	}
}

// Unwatch removes w. Its callbacks are not called again.
func (k *Core) Unwatch(w *Watch) {
	o := &k.core.open
	w.active = false
	removeFromSet(o.watchesByNumber, w.Number, w)
	removeFromSet(o.watchesByName, w.Connection, w)
	removeFromSet(o.watchesByContainer, w.Container, w)
}

func oldestFirst(conns map[uint64]*Conn) []*Conn {
	return slices.SortedFunc(maps.Values(conns), func(a, b *Conn) int { return cmp.Compare(a.opts.ID, b.opts.ID) })
}

// notifyOpened calls w.Opened for each connection while the watch is active, and remembers the
// connection for w.Closed.
func (w *Watch) notifyOpened(open []*Conn) {
	for _, c := range open {
		if w.active {
			if w.notified == nil {
				w.notified = make(map[*Conn]struct{})
			}
			w.notified[c] = struct{}{}
			w.Opened(c)
		}
	}
}

// watchesFor returns the watches that select c, in the order in which they were added.
func (o *openConns) watchesFor(c *Conn) []*Watch {
	list := slices.Collect(maps.Keys(o.watchesByNumber[c.opts.ID]))
	if c.opts.Role == RoleRouteContainer {
		list = slices.AppendSeq(list, maps.Keys(o.watchesByName[c.Label()]))
		list = slices.AppendSeq(list, maps.Keys(o.watchesByContainer[c.ContainerID()]))
	}
	slices.SortFunc(list, func(a, b *Watch) int { return cmp.Compare(a.order, b.order) })
	return list
}

// connOpened registers an open connection and notifies its watches. It also reports an uplink to
// the edge logic, and a neighbour or an embedded broker to the queue directory. The connection's
// reader posts the call.
func (co *core) connOpened(c *Conn) {
	co.open.all[c.opts.ID] = c
	co.reviewNewcomer(c.reviewRights)
	if c.opts.Role == RoleRouteContainer && c.product().RoutesByCC {
		co.catalog.DeclareBrokerPath()
	}
	if c.opts.Role == RoleRouteContainer {
		addToSet(co.open.connsByLabel, c.Label(), c.opts.ID, c)
		addToSet(co.open.connsByContainer, c.ContainerID(), c.opts.ID, c)
	}
	if c.opts.Broker != "" {
		co.catalog.BrokerChanged(c.opts.Broker, catalogConn{c}, true)
	}
	if c.leadsToNeighbour() {
		co.open.routers[c] = struct{}{}
		if co.edge != nil && c.opts.Role == RoleEdge {
			co.edge.addUplink(c)
		}
		co.catalog.NeighbourOpened(catalogConn{c})
		if c.opts.Role == RoleInterRouter && co.linkState != nil {
			co.lists.begin(c, directory.Interior)
		}
		co.join.noteNeighbour(c)
	}
	for _, w := range co.open.watchesFor(c) {
		w.notifyOpened([]*Conn{c})
	}
}

// connClosed undoes connOpened, withdraws the queue records that an edge router sent over the
// connection, and notifies the watches. A second call for the same connection does nothing.
func (co *core) connClosed(c *Conn) {
	if co.open.all[c.opts.ID] == nil {
		return
	}
	delete(co.open.all, c.opts.ID)
	delete(co.open.routers, c)
	removeFromSet(co.open.connsByLabel, c.Label(), c.opts.ID)
	removeFromSet(co.open.connsByContainer, c.ContainerID(), c.opts.ID)
	co.lists.end(c)
	co.endSuccession(c)
	if c.leadsToNeighbour() {
		co.catalog.NeighbourClosed(catalogConn{c})
	}
	if co.edge != nil {
		co.edge.removeUplink(c)
	} else if c.opts.Role == RoleEdge { // also after an empty open, because any peer of this role can subscribe to records and send them
		co.catalog.EdgeClosed(catalogConn{c})
	}
	if c.opts.Broker != "" {
		co.catalog.BrokerChanged(c.opts.Broker, catalogConn{c}, false)
	}
	for _, w := range co.open.watchesFor(c) {
		if _, told := w.notified[c]; told && w.active {
			delete(w.notified, c)
			w.Closed(c)
		}
	}
	delete(co.open.watchesByNumber, c.opts.ID) // connection identities are never reused
}
