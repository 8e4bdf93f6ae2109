package linkroute

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"qdrouter/address"
	"qdrouter/internal/access"
	"qdrouter/router"
)

// LinkRoute is one router.config.linkRoute or router.connection.linkRoute: its configuration and
// its state (RT 3.1, 3.6).
type LinkRoute struct {
	ID        uint64 // identity; assigned by Add
	Name      string
	Prefix    string // the address prefix to match; exactly one of Prefix and Pattern must be set
	Pattern   string
	Direction string // "in" matches the links of senders, "out" those of receivers

	Connection  string // the name of the listener or connector to route to; excludes ContainerID
	ContainerID string

	AddExternalPrefix string // prepended to the address that the container sees (RT L14)
	DelExternalPrefix string

	// Owner is the user or tenant that has created a connection-scoped route. The patterns of one
	// owner share the limit address.MaxCost; "" = no limit.
	Owner string

	// NamesByClient is the setting subscriptionNames: client. A durable subscription's name then
	// omits the edge router, so that its client can move to another router (RT L40).
	NamesByClient bool

	// If these are set, the route serves only the named replication bridge of the named embedded
	// broker.
	Broker, Bridge string

	Embedded bool // the route leads to an embedded broker, and ignores external containers of the same id

	Active bool // a connection to its container is open

	// SubscriptionOwners has, by connected broker, the container id under which that broker keeps
	// the durable subscriptions of a route for receivers.
	SubscriptionOwners map[string]string
}

// LinkRoutes are the link routes of one router, and those that it has learned from other routers.
// Its methods may be called from any goroutine, but not in the core.
type LinkRoutes struct {
	r         *router.Router
	resumable bool

	// Owned by the core.
	targets map[address.Key]*routeTarget
	trees   [2]address.Patterns[[]*routeTarget] // the targets by pattern, indexed by direction
	list    router.Roster[*linkRoute]           // the configured routes
	byConn  map[uint64][]*linkRoute             // the connection-scoped routes
	bridges map[bridgeLink]*linkRoute
	costs   patternCosts
}

// NewLinkRoutes enables link routing, without any routes. If resumable is set, termini may outlive
// their connection (RT E23).
func NewLinkRoutes(r *router.Router, resumable bool) *LinkRoutes {
	s := &LinkRoutes{r: r, resumable: resumable, targets: make(map[address.Key]*routeTarget), byConn: make(map[uint64][]*linkRoute),
		bridges: make(map[bridgeLink]*linkRoute), costs: patternCosts{}}
	r.SetLinkRouting(routing{s})
	return s
}

// linkRoute is the runtime state of a LinkRoute. The core owns it.
type linkRoute struct {
	LinkRoute
	core   *router.Core
	target *routeTarget
	watch  *router.Watch
	conns  []*router.Conn // the open connections to its container
}

// Add checks and activates a link route. The result has its identity, its trimmed prefix or
// pattern, and its state.
func (s *LinkRoutes) Add(cfg LinkRoute) (LinkRoute, error) {
	if cfg.Connection != "" && cfg.ContainerID != "" {
		return cfg, ErrBothSelectors
	}
	if cfg.Direction == "" {
		return cfg, ErrNoDirection
	}
	pattern, err := address.ParsePattern(cfg.Prefix, cfg.Pattern)
	if err != nil {
		return cfg, err
	}
	d, ok := parseDirection(cfg.Direction)
	if !ok {
		return cfg, ErrDirection
	}
	cfg.Prefix, cfg.Pattern = address.Trim(cfg.Prefix), address.Trim(cfg.Pattern)
	s.r.InCore(func(k *router.Core) {
		if s.list.Has(cfg.Name) {
			err = router.ErrNameConflict
			return
		}
		var lr *linkRoute
		if cfg.Bridge != "" {
			lr = s.addForBridge(k, cfg, d)
		} else {
			lr = s.add(k, cfg, address.RouteKey(d == in, pattern))
		}
		lr.watch = &router.Watch{Connection: cfg.Connection, Container: cfg.ContainerID, Opened: lr.opened, Closed: lr.closed}
		s.list.Add(lr.ID, lr.Name, lr)
		k.SetLinkRouteCount(s.list.Len())
		k.Watch(lr.watch)
		cfg = lr.row()
	})
	return cfg, err
}

// AddFor creates a link route that leads to one connection of any role, and lasts until that
// connection closes (RT 3.6). It uses only Name, Pattern, Direction and Owner of cfg.
func (s *LinkRoutes) AddFor(connection uint64, cfg LinkRoute) (LinkRoute, error) {
	if cfg.Pattern == "" {
		return cfg, ErrNoPattern
	}
	pattern, err := address.ParsePattern("", cfg.Pattern)
	if err != nil {
		return cfg, err
	}
	d, ok := parseDirection(cfg.Direction)
	if !ok {
		return cfg, ErrDirection
	}
	cfg.Pattern = string(pattern)
	s.r.InCore(func(k *router.Core) {
		if !s.costs.take(cfg.Owner, pattern) {
			err = address.ErrTooCostly
			return
		}
		lr := s.add(k, cfg, address.RouteKey(d == in, pattern))
		lr.watch = &router.Watch{
			Number: connection,
			Opened: func(c *router.Conn) {
				lr.ContainerID = c.ContainerID()
				err = c.CheckRoute(lr.target.key)
				if err == nil {
					lr.opened(c)
				}
			},
			Closed: func(c *router.Conn) {
				lr.closed(c)
				s.deactivate(lr)
				s.removeFromConn(connection, lr)
			},
		}
		k.Watch(lr.watch)
		if len(lr.conns) == 0 {
			k.Unwatch(lr.watch)
			s.deactivate(lr)
			err = cmp.Or(err, error(ErrNoParent))
			return
		}
		s.byConn[connection] = append(s.byConn[connection], lr)
		cfg = lr.row()
	})
	return cfg, err
}

// add creates a link route for key. The caller adds the watch that supplies its connections.
func (s *LinkRoutes) add(k *router.Core, cfg LinkRoute, key address.Key) *linkRoute {
	cfg.ID = k.NextIdentity()
	sp := s.ensureTarget(key)
	sp.localRoutes++
	if sp.table == nil {
		sp.table = k.HoldRoute(key)
		sp.addPrefix, sp.delPrefix = cfg.AddExternalPrefix, cfg.DelExternalPrefix
	}
	if cfg.NamesByClient {
		sp.namingByClient++
	}
	return &linkRoute{LinkRoute: cfg, core: k, target: sp}
}

// deactivate withdraws a link route. Links that are already attached stay (RT L4).
func (s *LinkRoutes) deactivate(lr *linkRoute) {
	for _, c := range lr.conns {
		lr.log("Link Route Deactivated", c)
		lr.target.removeConn(c)
	}
	lr.conns = nil
	if lr.Bridge != "" {
		maps.DeleteFunc(s.bridges, func(_ bridgeLink, other *linkRoute) bool { return other == lr })
		return
	}
	sp := lr.target
	s.costs.release(lr.Owner, address.Pattern(lr.Pattern))
	if lr.NamesByClient {
		sp.namingByClient--
	}
	sp.localRoutes--
	if sp.localRoutes == 0 {
		sp.table.Release()
		sp.table, sp.addPrefix, sp.delPrefix = nil, "", ""
	} else {
		sp.table.Serve(len(sp.conns))
	}
	s.dropIfEmpty(sp)
}

func (s *LinkRoutes) removeFromConn(connection uint64, lr *linkRoute) {
	list := slices.DeleteFunc(s.byConn[connection], func(x *linkRoute) bool { return x == lr })
	if len(list) == 0 {
		delete(s.byConn, connection)
	} else {
		s.byConn[connection] = list
	}
}

// Delete removes a configured link route.
func (s *LinkRoutes) Delete(id uint64) error {
	err := router.ErrNotFound
	s.r.InCore(func(k *router.Core) {
		lr, ok := s.list.Remove(id)
		if !ok {
			return
		}
		k.SetLinkRouteCount(s.list.Len())
		k.Unwatch(lr.watch)
		s.deactivate(lr)
		err = nil
	})
	return err
}

// DeleteFor removes a connection-scoped link route. It succeeds if the connection has ended, which
// has already removed the route (RT L24).
func (s *LinkRoutes) DeleteFor(connection, id uint64) error {
	var err error
	s.r.InCore(func(k *router.Core) {
		if !k.IsOpen(connection) {
			return
		}
		list := s.byConn[connection]
		i := slices.IndexFunc(list, func(lr *linkRoute) bool { return lr.ID == id })
		if i < 0 {
			err = router.ErrNotFound
			return
		}
		lr := list[i]
		k.Unwatch(lr.watch)
		s.deactivate(lr)
		s.removeFromConn(connection, lr)
	})
	return err
}

// List returns the configured link routes in order of creation, or only those with the given
// identities.
func (s *LinkRoutes) List(only ...uint64) (list []LinkRoute) {
	s.r.InCore(func(*router.Core) { list = rows(slices.Collect(s.list.Those(only))) })
	return list
}

// ListFor returns the link routes of a connection.
func (s *LinkRoutes) ListFor(connection uint64) (list []LinkRoute) {
	s.r.InCore(func(*router.Core) { list = rows(s.byConn[connection]) })
	return list
}

func rows(routes []*linkRoute) []LinkRoute {
	list := make([]LinkRoute, len(routes))
	for i, lr := range routes {
		list[i] = lr.row()
	}
	return list
}

func (lr *linkRoute) row() LinkRoute {
	row := lr.LinkRoute
	row.Active = len(lr.conns) > 0
	row.SubscriptionOwners = nil
	if d, _ := parseDirection(lr.Direction); d == in {
		return row
	}
	for _, c := range lr.conns {
		if broker, id := c.SubscriptionOwner(); broker != "" {
			if row.SubscriptionOwners == nil {
				row.SubscriptionOwners = map[string]string{}
			}
			row.SubscriptionOwners[broker] = id
		}
	}
	return row
}

// opened makes a matching connection a destination of the link route, and advertises the route. A
// route to an embedded broker ignores other peers.
func (lr *linkRoute) opened(c *router.Conn) {
	if lr.Embedded && !c.Embedded() {
		return
	}
	lr.conns = append(lr.conns, c)
	lr.log("Link Route Activated", c)
	lr.target.addConn(c)
	lr.advertise()
}

func (lr *linkRoute) closed(c *router.Conn) {
	i := slices.Index(lr.conns, c)
	if i < 0 {
		return
	}
	lr.conns = slices.Delete(lr.conns, i, i+1)
	lr.log("Link Route Deactivated", c)
	lr.target.removeConn(c)
	lr.advertise()
}

// advertise tells the network how many connections serve the route, unless it is a bridge's.
func (lr *linkRoute) advertise() {
	if lr.Bridge == "" {
		lr.target.table.Serve(len(lr.target.conns))
	}
}

// log logs the activation or deactivation of the route, with its name and its connection or
// container (RT L2).
func (lr *linkRoute) log(what string, c *router.Conn) {
	name := lr.Name
	if name == "" {
		name = strconv.FormatUint(lr.ID, 10)
	}
	by, key := "container", c.ContainerID()
	if lr.Connection != "" {
		by, key = "connection", lr.Connection
	}
	lr.core.Logf(router.Info, "%s '%s' on %s %s", what, name, by, key)
}

// treeFor returns the pattern tree and the pattern under which key is stored. The tree is nil if
// key is not a link route's.
func (s *LinkRoutes) treeFor(key address.Key) (*address.Patterns[[]*routeTarget], address.Pattern) {
	isIn, pattern, ok := key.Route()
	switch {
	case !ok:
		return nil, ""
	case isIn:
		return &s.trees[in], pattern
	}
	return &s.trees[out], pattern
}

// ensureTarget returns the routeTarget of a key, and creates it if necessary.
func (s *LinkRoutes) ensureTarget(key address.Key) *routeTarget {
	sp := s.targets[key]
	if sp == nil {
		sp = &routeTarget{key: key}
		s.targets[key] = sp
		if tree, pattern := s.treeFor(key); tree != nil {
			same, _ := tree.Get(pattern)
			tree.Set(pattern, append(same, sp))
		}
	}
	return sp
}

// dropIfEmpty removes a routeTarget that has no local route and no remote router.
func (s *LinkRoutes) dropIfEmpty(sp *routeTarget) {
	if !sp.empty() {
		return
	}
	delete(s.targets, sp.key)
	if tree, pattern := s.treeFor(sp.key); tree != nil {
		same, _ := tree.Get(pattern)
		same = slices.DeleteFunc(same, func(x *routeTarget) bool { return x == sp })
		if len(same) == 0 {
			tree.Remove(pattern)
		} else {
			tree.Set(pattern, same)
		}
	}
}

// routing implements router.LinkRouting (RT 3.2).
type routing struct{ *LinkRoutes }

// Learned implements router.LinkRouting.
func (s routing) Learned(key address.Key, id string, index int, serves bool) {
	if !serves && s.targets[key] == nil {
		return
	}
	sp := s.ensureTarget(key)
	sp.setRemote(id, index, serves)
	s.dropIfEmpty(sp)
}

// CostsChanged implements router.LinkRouting.
func (s routing) CostsChanged() {
	for _, sp := range s.targets {
		sp.lastRemote = 0
	}
}

// Serves implements router.LinkRouting.
func (s routing) Serves(sends bool, address string, reachable func(string) bool) (known, now bool) {
	d := out
	if sends {
		d = in
	}
	if len(s.targets) == 0 {
		return false, false
	}
	spaces, known := s.trees[d].MatchBounded(address, nil)
	return known, slices.ContainsFunc(spaces, func(sp *routeTarget) bool {
		return len(sp.conns) > 0 || slices.ContainsFunc(sp.remotes, func(r remoteRouter) bool { return reachable(r.id) })
	})
}

// Matches implements router.LinkRouting.
func (s routing) Matches(sends bool, name string) (key address.Key, ok bool) {
	d := out
	if sends {
		d = in
	}
	if spaces, _ := s.trees[d].MatchBounded(name, nil); len(spaces) > 0 {
		return spaces[0].key, true
	}
	return "", false
}

// Route implements router.LinkRouting.
func (s routing) Route(q *router.LinkQuery) *router.RoutedLink {
	a := q.Attach
	w := parseAttach(a)
	if routed := s.routeBridge(q, w); routed != nil {
		return routed
	}
	mayLeave := q.Uplink != nil || (q.EdgeClient && q.Said == router.SaidNothing)
	if w.address == "" || (len(s.targets) == 0 && !w.dynamic && !mayLeave) {
		return nil
	}
	full := q.Name.String()
	if a.Coordinator != nil {
		full = q.Tenant.Full(coordinator)
	}
	spaces, ok := s.trees[w.direction].MatchBounded(full, nil)
	if tenant := tenantOfCoordinator(q); tenant != "" {
		if own, has := s.trees[w.direction].MatchBounded(tenant.Full(coordinator), nil); has {
			full, spaces, ok = tenant.Full(coordinator), own, true
		}
	}
	if access.NamesRouterAgent(full) && !(ok && access.RoutesAgent(spaces[0].key)) {
		return nil
	}
	// If no local container serves the address, an edge router asks its interior router, and may
	// route the link over the uplink (RT L20).
	beyond := mayLeave && q.Said != router.SaidPlain && !w.dynamic && needsLookup(spaces, full)
	switch {
	case beyond && q.Said == router.SaidNothing:
		return &router.RoutedLink{Ask: full}
	case beyond:
	case !ok && w.dynamic:
		return &router.RoutedLink{Refusal: errNoRoute}
	case !ok:
		return nil
	case survives(a) && !s.resumable:
		return &router.RoutedLink{Refusal: errExpiration}
	}
	a = a.Clone()
	q.Attach = a
	if q.Tenant != "" { // the onward address includes the tenant's prefix (RT E43)
		if w.dynamic {
			a = withDynamicAddress(a, full)
		} else {
			a = withAddress(a, func(string) string { return full })
		}
	}
	if beyond {
		return &router.RoutedLink{Conn: q.Uplink, Attach: withTenant(q, onwardAttach(q, a), true), Survives: survives(a), Answer: replyBuilder(q, w, &routeTarget{}, false)}
	}
	sp, c, id := chooseAmong(spaces, q.Reachable)
	if sp == nil {
		return &router.RoutedLink{Refusal: errNoRoute}
	}
	next := withTenant(q, onwardAttach(q, a), c == nil || c.Role().OfRouters())
	if c != nil && !w.dynamic {
		next = withAddress(next, sp.toExternal)
	}
	return &router.RoutedLink{Conn: c, Router: id, Attach: next, Survives: survives(a), Answer: replyBuilder(q, w, sp, c != nil),
		NamesByClient: sp.namingByClient > 0, Matched: full,
		IsPeersOwn: c != nil && slices.ContainsFunc(s.byConn[c.Number()], func(lr *linkRoute) bool { return lr.target == sp })}
}

// needsLookup reports whether an edge router should ask its interior router about an address, which
// is the case if no local container serves it.
func needsLookup(spaces []*routeTarget, address string) bool {
	switch {
	case slices.ContainsFunc(spaces, func(sp *routeTarget) bool { return len(sp.conns) > 0 }):
		return false
	case address == management, strings.HasPrefix(address, "_"): // these address this router or a named one
		return false
	}
	return true
}
