package router

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// Core is the door to what the core goroutine owns, for the package that has the router attach
// links of its own. Its methods, and those of the values they return, are for functions that the
// core runs: those given to InCore and After, and the methods of a Watch and a LinkOwner. None
// of these may wait for anything.
type Core struct{ r *core }

// InCore runs f in the core and waits until it has. It must not be called from the core. A
// router that is closed runs nothing any more.
func (r *Router) InCore(f func(*Core)) { r.call(func(r *core) { f(&Core{r}) }) }

// NextIdentity draws from the counter that links and configured entities share.
func (k *Core) NextIdentity() uint64 { return k.r.NextIdentity() }

// Logf writes to the log of the ROUTER_CORE module.
func (k *Core) Logf(level Level, format string, args ...any) {
	k.r.logf("ROUTER_CORE", level, format, args...)
}

// SetAutoLinkCount tells the statistics how many autolinks there are.
func (k *Core) SetAutoLinkCount(n int) { k.r.autoLinks.Store(uint64(n)) }

// A Watch waits for open connections. One of its first three fields says which. Opened is called
// for those that are open already, while the watch is added, and for others right after both
// opens (RT L2). Closed is called when a connection that it was told of has gone, after the
// owners of its links have been told.
type Watch struct {
	Connection string // the configured name of a listener or connector, of role route-container
	Container  string // the container id that the peer gave, of role route-container
	Number     uint64 // of one connection, whatever its role

	Opened func(*Conn)
	Closed func(*Conn)

	active bool
	order  uint64             // of the watches, the order they were added in
	told   map[*Conn]struct{} // nil before the first
}

// openConns are the open connections and those who wait for them. The core owns it.
type openConns struct {
	all     map[uint64]*Conn
	routers map[*Conn]struct{} // of roles inter-router and edge
	watches uint64             // that there have been

	// Of connections of role route-container, by label and by container id.
	label, container map[string]map[uint64]*Conn

	byName      map[string]watches
	byContainer map[string]watches
	byNumber    map[uint64]watches
}

// watches are those that wait for the same.
type watches = map[*Watch]struct{}

func (o *openConns) init() {
	o.all = make(map[uint64]*Conn)
	o.routers = make(map[*Conn]struct{})
	o.label = make(map[string]map[uint64]*Conn)
	o.container = make(map[string]map[uint64]*Conn)
	o.byName = make(map[string]watches)
	o.byContainer = make(map[string]watches)
	o.byNumber = make(map[uint64]watches)
}

// put and drop add to one of the sets in m and take out of it. There are no empty sets.
func put[K, E comparable, V any](m map[K]map[E]V, key K, e E, v V) {
	if m[key] == nil {
		m[key] = make(map[E]V)
	}
	m[key][e] = v
}

func drop[K, E comparable, V any](m map[K]map[E]V, key K, e E) {
	delete(m[key], e)
	if len(m[key]) == 0 {
		delete(m, key)
	}
}

// Label returns the name by which configuration refers to a route-container connection; generated
// names are none (RT L1).
func (c *Conn) Label() string {
	if strings.HasPrefix(c.o.Name, "listener/") || strings.HasPrefix(c.o.Name, "connector/") {
		return ""
	}
	return c.o.Name
}

// ContainerID returns what the peer's open gave.
func (c *Conn) ContainerID() string { return c.remote.Load().container }

// Embedded reports whether the peer is a broker of this process.
func (c *Conn) Embedded() bool { return c.o.Broker != "" }

// Role returns what the connection is used for.
func (c *Conn) Role() Role { return c.o.Role }

// Watch adds a watch.
func (k *Core) Watch(w *Watch) {
	o := &k.r.open
	o.watches++
	w.active, w.order = true, o.watches
	switch {
	case w.Number != 0:
		put(o.byNumber, w.Number, w, struct{}{})
		if c := o.all[w.Number]; c != nil {
			w.tell([]*Conn{c})
		}
	case w.Connection != "":
		put(o.byName, w.Connection, w, struct{}{})
		w.tell(oldestFirst(o.label[w.Connection]))
	case w.Container != "":
		put(o.byContainer, w.Container, w, struct{}{})
		w.tell(oldestFirst(o.container[w.Container]))
	}
}

// Unwatch removes a watch, which is told nothing more.
func (k *Core) Unwatch(w *Watch) {
	o := &k.r.open
	w.active = false
	drop(o.byNumber, w.Number, w)
	drop(o.byName, w.Connection, w)
	drop(o.byContainer, w.Container, w)
}

func oldestFirst(conns map[uint64]*Conn) []*Conn {
	return slices.SortedFunc(maps.Values(conns), func(a, b *Conn) int { return cmp.Compare(a.o.ID, b.o.ID) })
}

func (w *Watch) tell(open []*Conn) {
	for _, c := range open {
		if w.active {
			if w.told == nil {
				w.told = make(map[*Conn]struct{})
			}
			w.told[c] = struct{}{}
			w.Opened(c)
		}
	}
}

// of returns those who wait for a connection like this one, in the order they were added.
func (o *openConns) of(c *Conn) []*Watch {
	list := slices.Collect(maps.Keys(o.byNumber[c.o.ID]))
	if c.o.Role == RoleRouteContainer {
		list = slices.AppendSeq(list, maps.Keys(o.byName[c.Label()]))
		list = slices.AppendSeq(list, maps.Keys(o.byContainer[c.ContainerID()]))
	}
	slices.SortFunc(list, func(a, b *Watch) int { return cmp.Compare(a.order, b.order) })
	return list
}

// connOpened and connClosed are told by the connection's reader, through the queue. What is told
// twice is taken in once.
func (r *core) connOpened(c *Conn) {
	r.open.all[c.o.ID] = c
	if c.o.Role.OfRouters() {
		r.open.routers[c] = struct{}{}
	}
	if c.o.Role == RoleRouteContainer {
		put(r.open.label, c.Label(), c.o.ID, c)
		put(r.open.container, c.ContainerID(), c.o.ID, c)
	}
	if r.edge != nil && c.o.Role == RoleEdge {
		r.edge.opened(c)
	}
	if c.o.Broker != "" {
		r.queues.brokerChanged(c, true)
	}
	for _, w := range r.open.of(c) {
		w.tell([]*Conn{c})
	}
}

func (r *core) connClosed(c *Conn) {
	if r.open.all[c.o.ID] == nil {
		return
	}
	delete(r.open.all, c.o.ID)
	delete(r.open.routers, c)
	drop(r.open.label, c.Label(), c.o.ID)
	drop(r.open.container, c.ContainerID(), c.o.ID)
	if r.edge != nil {
		r.edge.closed(c)
	} else if c.told.records != nil {
		r.queues.lose(origin{kind: originEdge, conn: c})
	}
	if c.o.Broker != "" {
		r.queues.brokerChanged(c, false)
	}
	for _, w := range r.open.of(c) {
		if _, told := w.told[c]; told && w.active {
			delete(w.told, c)
			w.Closed(c)
		}
	}
	delete(r.open.byNumber, c.o.ID) // numbers are not used again
}
