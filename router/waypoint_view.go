package router

import (
	"slices"

	"qdrouter/address"
	"qdrouter/internal/directory"
	"qdrouter/router/internal/bindstate"
)

// Management shows a waypoint for every queue, although few queues really have a waypoint. This
// file derives the management rows from the queue directory (QUEUE 4.4).

// namesPerStep is the number of names that one call of the core describes, so that other events
// pass between the calls.
const namesPerStep = 500

// HostedWaypoints describes, for management, the autolinks and address phases of this router's
// queues and topics with the given names. Without names, it describes at least the queues and
// topics in the address space space, which may be "".
func (r *Router) HostedWaypoints(space string, names ...string) (all []directory.Waypoint) {
	if len(names) == 0 {
		r.callCore(func(co *core) { names = co.catalog.HostedNames(space) })
	}
	all = make([]directory.Waypoint, 0, len(names))
	r.forEachName(names, func(w *waypoints, name string) { all = append(all, w.hosted(name)...) })
	return all
}

// AddressesWithWaypoints returns what [Router.Addresses] would if every queue and topic in an
// address space were connected to the address table by autolinks, which few really are.
func (r *Router) AddressesWithWaypoints(space string, only ...string) []AddressInfo {
	var names []string
	for _, key := range only {
		if len(key) > len("M0") && address.Key(key).Class() == address.Mobile {
			names = append(names, address.Key(key).Text())
		}
	}
	if len(only) == 0 {
		r.callCore(func(co *core) {
			names = append(co.catalog.Lists().NamesWithPrefix(space), co.catalog.HostedNames(space)...)
		})
	}
	list := r.Addresses(only...)
	r.countRelayedConsumers(list)
	if len(names) == 0 {
		return list
	}
	derived := make([]AddressInfo, 0, len(names))
	none := new(AddressCounts)
	r.forEachName(names, func(w *waypoints, name string) { derived = w.appendAddresses(derived, name, none) })
	index := make(map[string]int, len(list))
	for i := range list {
		index[list[i].Key] = i
	}
	list = slices.Grow(list, len(derived))
	for _, a := range derived {
		if i, exists := index[a.Key]; exists {
			list[i].Subscribers = max(list[i].Subscribers, a.Subscribers) // not a sum: a real waypoint is already counted
			list[i].addRemotes(a.RemoteHostRouters...)
		} else if len(only) == 0 || slices.Contains(only, a.Key) {
			list = append(list, a)
		}
	}
	return list
}

// countRelayedConsumers adds to list the consumers whose own links to an external queue pass
// through this router, because no router announces them. As with autolinks, an edge router with
// such consumers counts as one local subscriber, and an interior neighbour that leads to any counts
// as one remote router.
func (r *Router) countRelayedConsumers(list []AddressInfo) {
	rows := map[address.Key]*AddressInfo{}
	var names []string
	for i := range list {
		if key := address.Key(list[i].Key); key.Class() == address.Mobile && r.core.catalog.IsExternal(key.Text()) {
			rows[key], names = &list[i], append(names, key.Text())
		}
	}
	r.forEachName(names, func(w *waypoints, name string) {
		counted := map[*Conn]bool{}
		for qb := range w.core.queueBindings.byName[name] {
			from := qb.client.conn
			relaysExternalConsumer := qb.Kind == bindstate.Relay && qb.External && !qb.isSender()
			if !relaysExternalConsumer || qb.isClosed() || counted[from] {
				continue
			}
			counted[from] = true
			switch row := rows[qb.entryKey()]; {
			case row == nil:
			case from.opts.Role == RoleEdge:
				row.Subscribers++
			case !slices.Contains(row.RemoteHostRouters, from.ContainerID()):
				row.Remotes++
			}
		}
	})
}

func (i *AddressInfo) addRemotes(routers ...string) {
	for _, id := range routers {
		if !slices.Contains(i.RemoteHostRouters, id) {
			i.RemoteHostRouters = append(i.RemoteHostRouters, id)
			i.Remotes++
		}
	}
}

// forEachName calls f in the core for each distinct name, in sorted order.
func (r *Router) forEachName(names []string, f func(w *waypoints, name string)) {
	for turn := range slices.Chunk(slices.Compact(slices.Sorted(slices.Values(names))), namesPerStep) {
		r.callCore(func(co *core) {
			for _, name := range turn {
				f(&co.waypoints, name)
			}
		})
	}
}

// appendAddresses appends the management rows for the address table entries that a queue or topic
// would have if autolinks connected it to its address. The rows count no deliveries.
func (w *waypoints) appendAddresses(list []AddressInfo, name string, none *AddressCounts) []AddressInfo {
	ingress := AddressInfo{Distribution: Balanced, Priority: -1, AddressCounts: none}
	egress := ingress
	var hasIngress, hasEgress bool
	for _, at := range w.hosted(name) {
		hasIngress, hasEgress = hasIngress || at.Out, hasEgress || at.In
		if at.Out && at.Active {
			ingress.Subscribers++
		}
	}
	if q := w.core.catalog.Lists().Resolve(name); q != nil {
		for _, h := range q.Used(false) {
			out, in := h.AutoLinks(q.Key, w.core.catalog.Lists().IsSecondary(h, q.Key))
			edges, routers := w.core.catalog.AnnouncersOf(h.Online)
			hasEgress = hasEgress || (in && edges > 0)
			if out {
				ingress.Subscribers += edges
				ingress.addRemotes(routers...)
			}
		}
	}
	ingressPhase, egressPhase := w.phases(name)
	if hasIngress || ingress.Subscribers+ingress.Remotes > 0 {
		ingress.Key = string(address.MobileKey(ingressPhase, name))
		list = append(list, ingress)
	}
	if hasEgress {
		egress.Key = string(address.MobileKey(egressPhase, name))
		list = append(list, egress)
	}
	return list
}

// hosted describes the autolinks and address phases of a queue or topic at each of this router's
// brokers that serves it.
func (w *waypoints) hosted(name string) []directory.Waypoint {
	all := w.core.catalog.HostedWaypoints(name)
	for i := range all {
		cfg := w.core.configFor(name)
		ingress, egress := w.phases(name)
		all[i].Configured = cfg != nil && cfg.IngressPhase != cfg.EgressPhase
		all[i].Ingress = int(ingress - '0')
		all[i].Egress = int(egress - '0')
	}
	return all
}
