package router

import (
	"maps"
	"slices"

	"qdrouter/address"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
)

// Management shows a waypoint for every queue, although few queues have one. This file derives it from the directory (QUEUE 4.4).

// namesPerTurn is the number of names that one call of the core describes, so that other events pass between the calls.
const namesPerTurn = 500

// HostedWaypoints describes the waypoints of this router's queues and topics with the given names. Without names, it describes at least
// those in an address space, which may be "".
func (r *Router) HostedWaypoints(space string, names ...string) (all []directory.Waypoint) {
	if len(names) == 0 {
		r.callCore(func(r *core) { names = r.queues.hostedNames(space) })
	}
	all = make([]directory.Waypoint, 0, len(names))
	r.forEachName(names, func(d *queueDirectory, name string) { all = append(all, d.hostedWaypoints(name)...) })
	return all
}

// DeleteWaypointRow makes [Router.HostedWaypoints] report a row as deleted, for as long as the broker lists the name.
func (r *Router) DeleteWaypointRow(broker, name string, row directory.WaypointRows) {
	r.callCore(func(r *core) {
		if b, key := r.queues.hosted[broker], (directory.Key{Name: name}); b != nil {
			if _, listed := b.names[key]; listed {
				b.deleted[key] |= row
			}
		}
	})
}

// AddressesWithWaypoints returns what [Router.Addresses] would if every queue and topic in an address space had its waypoint.
func (r *Router) AddressesWithWaypoints(space string, only ...string) []AddressInfo {
	var names []string
	for _, key := range only {
		if len(key) > len("M0") && address.Key(key).Class() == address.Mobile {
			names = append(names, address.Key(key).Text())
		}
	}
	if len(only) == 0 {
		r.callCore(func(r *core) { names = append(r.queues.names.NamesWithPrefix(space), r.queues.hostedNames(space)...) })
	}
	list := r.Addresses(only...)
	if len(names) == 0 {
		return list
	}
	derived := make([]AddressInfo, 0, len(names))
	none := new(AddressCounts)
	r.forEachName(names, func(d *queueDirectory, name string) { derived = d.appendWaypointAddresses(derived, name, none) })
	index := make(map[string]int, len(list))
	for i := range list {
		index[list[i].Key] = i
	}
	list = slices.Grow(list, len(derived))
	for _, a := range derived {
		if i, exists := index[a.Key]; exists {
			list[i].Subscribers = max(list[i].Subscribers, a.Subscribers) // the waypoint may exist
			list[i].addRemotes(a.RemoteHostRouters...)
		} else if len(only) == 0 || slices.Contains(only, a.Key) {
			list = append(list, a)
		}
	}
	return list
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
func (r *Router) forEachName(names []string, f func(d *queueDirectory, name string)) {
	for turn := range slices.Chunk(slices.Compact(slices.Sorted(slices.Values(names))), namesPerTurn) {
		r.callCore(func(r *core) {
			for _, name := range turn {
				f(&r.queues, name)
			}
		})
	}
}

func (d *queueDirectory) hostedNames(space string) (names []string) {
	for _, b := range d.hosted {
		for item := range b.sorted.WithPrefix(address.Pattern(space).KeyPrefix()) {
			names = append(names, item.Value)
		}
	}
	return names
}

// hostedWaypoints describes the waypoint of a name at each of this router's brokers that serves it.
func (d *queueDirectory) hostedWaypoints(name string) (all []directory.Waypoint) {
	key := directory.Key{Name: name}
	for _, broker := range slices.Sorted(maps.Keys(d.hosted)) {
		b := d.hosted[broker]
		e, listed := b.names[key]
		if out, in := e.AutoLinks(key, false); !listed || !(out || in) {
			continue
		}
		out, in := e.AutoLinks(key, d.standings[hostedName{broker, key}].Secondary)
		cfg := d.r.configFor(name)
		ingress, egress := d.r.waypointPhases(name)
		all = append(all, directory.Waypoint{
			Broker: broker, Name: name, Out: out, In: in, Active: d.route(b.Host) != nil,
			Configured: cfg != nil && cfg.IngressPhase != cfg.EgressPhase, Ingress: int(ingress - '0'), Egress: int(egress - '0'),
			Deleted: b.deleted[key],
		})
	}
	return all
}

// appendWaypointAddresses appends the entries that the waypoints of a name would create in the address table, without deliveries.
func (d *queueDirectory) appendWaypointAddresses(list []AddressInfo, name string, none *AddressCounts) []AddressInfo {
	ingress := AddressInfo{Distribution: Balanced, Priority: -1, AddressCounts: none}
	egress := ingress
	var hasIngress, hasEgress bool
	for _, w := range d.hostedWaypoints(name) {
		hasIngress, hasEgress = hasIngress || w.Out, hasEgress || w.In
		if w.Out && w.Active {
			ingress.Subscribers++
		}
	}
	if q := d.names.Resolve(name); q != nil {
		for _, h := range q.Used(false) {
			out, in := h.AutoLinks(q.Key, d.names.IsSecondary(h, q.Key))
			edges, routers := d.announcersOf(h.Online)
			hasEgress = hasEgress || (in && edges > 0)
			if out {
				ingress.Subscribers += edges
				ingress.addRemotes(routers...)
			}
		}
	}
	ingressPhase, egressPhase := d.r.waypointPhases(name)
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

// announcersOf returns how many of the hosts are at this router's edge routers, and the other interior routers that lead to one. An edge
// router has neither, as it has no entries for the consumers of other routers.
func (d *queueDirectory) announcersOf(hosts []queuelink.Host) (edges uint32, routers []string) {
	for _, host := range hosts {
		s := d.records[queuelink.Record{Kind: queuelink.Online, Host: host}]
		if s == nil {
			continue
		}
		for _, o := range s.origins {
			if o.kind == originEdge {
				edges++
			} else if o.kind == originNode && !o.node.unreachable() {
				routers = append(routers, o.node.id)
			}
		}
	}
	return edges, routers
}

// countAutoLinks returns the number of autolinks that management shows for an entry, which may be nil.
func countAutoLinks(key directory.Key, e *directory.Entry, s directory.Standing) int64 {
	out, in := e.AutoLinks(key, s.Secondary)
	return int64(oneIf(out) + oneIf(in))
}
