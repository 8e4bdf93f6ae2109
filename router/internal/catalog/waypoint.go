package catalog

import (
	"maps"
	"slices"

	"qdrouter/address"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/incident"
)

// Clients reach a queue through broker links, so it gets a waypoint only when a router says that
// something else uses its name (QUEUE 4.1). A queue keeps its waypoint afterwards, so that a
// restart of that router does not interrupt the path.

// waypointNeeds lists the queues that a restricted edge router has asked to reach by ordinary
// message routing, instead of by a link for each client.
type waypointNeeds struct {
	names map[string]bool
	bytes int // the memory counted for names; at most maxNeededBytes
}

// The queue names that one edge router asks to reach by ordinary message routing may take
// maxNeededBytes of memory. Each counts as its length and neededOverhead.
const (
	maxNeededBytes = 4 << 20
	neededOverhead = 256
)

func waypointRecord(name string) queuelink.Record {
	return queuelink.Record{Kind: queuelink.NeedsWaypoint, Name: name}
}

// NeedsWaypoint reports whether a router of the network reaches a queue, or may do so, by ordinary
// message routing instead of a link for each client. The queue then needs a waypoint: links that
// connect it to its address.
func (c *Catalog) NeedsWaypoint(name string) bool {
	c.checkDispatchNeighbours()
	c.checkWaypointUse(name)
	return c.records[waypointRecord("")] != nil || c.records[waypointRecord(name)] != nil ||
		c.records[queuelink.Record{Kind: queuelink.External, Name: name}] != nil
}

// noteWaypointUse tells this router's brokers that a queue must be reachable by ordinary message
// routing. An empty name stands for every queue.
func (c *Catalog) noteWaypointUse(name string) {
	key := directory.Key{Name: name}
	for broker, b := range c.hosted {
		if _, has := b.names[key]; has || name == "" {
			c.host.StandingChanged(broker, key)
		}
	}
}

// AsksForWaypoint reports whether this router has asked for a queue to be reachable by ordinary
// message routing.
func (c *Catalog) AsksForWaypoint(name string) bool {
	_, asks := c.requested[name]
	return asks
}

// RequestWaypoint asks the brokers of a queue to connect it to its address, so that ordinary
// message routing reaches it. The request lasts for as long as a broker lists the name.
func (c *Catalog) RequestWaypoint(name string) {
	if c.IsListed(name) {
		c.requested[name] = struct{}{}
		c.setOrigin(waypointRecord(name), origin{}, true)
	}
}

// RequestWaypointsUnder makes this router's queues that match a pattern reachable by ordinary
// message routing. It returns the names for which that had not been requested yet, by broker.
func (c *Catalog) RequestWaypointsUnder(pattern address.Pattern) map[string][]string {
	var under address.Patterns[bool]
	under.Add(pattern, true)
	names := map[string][]string{}
	for broker, b := range c.hosted {
		for item := range b.sorted.WithPrefix(pattern.KeyPrefix()) {
			name := item.Value
			if matches, _ := under.Match(name); matches && !c.AsksForWaypoint(name) {
				names[broker] = append(names[broker], name)
			}
		}
	}
	for _, list := range names {
		for _, name := range list {
			c.RequestWaypoint(name)
		}
	}
	return names
}

// checkWaypointUse asks for a queue to be reachable by ordinary message routing if an address
// configuration, an exchange, an autolink, a link with a waypoint capability or a restricted edge
// router uses its name. It withdraws the requests for a name that is no longer listed.
func (c *Catalog) checkWaypointUse(name string) {
	if name == "" {
		return
	}
	listed := c.IsListed(name)
	for conn, needs := range c.restricted {
		if needs.names[name] {
			c.setOrigin(waypointRecord(name), origin{kind: originEdge, peer: conn}, listed)
		}
	}
	switch {
	case !listed && c.AsksForWaypoint(name):
		delete(c.requested, name)
		c.setOrigin(waypointRecord(name), origin{}, false)
	case listed && !c.AsksForWaypoint(name) && c.host.UsesWaypoint(name):
		c.RequestWaypoint(name)
	}
}

// noteRestrictedNeed records a restricted edge router's request to reach a queue by ordinary
// message routing (a NeedsWaypoint record), if the name is among its sources or targets. The record
// is passed on only while the name is listed, which here may begin later than at the edge router.
func (c *Catalog) noteRestrictedNeed(conn Conn, name string, added bool) {
	if name == "" || (added && !conn.Principal().MayUseWaypoint(&c.home, name)) {
		return
	}
	if c.restricted[conn] == nil {
		c.restricted[conn] = &waypointNeeds{names: map[string]bool{}}
	}
	switch needs, size := c.restricted[conn], len(name)+neededOverhead; {
	case added == needs.names[name]:
	case !added:
		delete(needs.names, name)
		needs.bytes -= size
	case needs.bytes+size > maxNeededBytes:
		conn.NoteFailure(incident.LinkRefused, "an edge router under a policy has asked for the waypoints of too many queues", name)
		return
	default:
		needs.names[name] = true
		needs.bytes += size
	}
	c.setOrigin(waypointRecord(name), origin{kind: originEdge, peer: conn}, added && c.IsListed(name))
}

// HostedWaypoints describes, for each of this router's brokers that serves a name, the autolinks
// that connect the queue or topic to its address. The result omits the address configuration.
func (c *Catalog) HostedWaypoints(name string) (all []directory.Waypoint) {
	key := directory.Key{Name: name}
	for _, broker := range slices.Sorted(maps.Keys(c.hosted)) {
		b := c.hosted[broker]
		e, listed := b.names[key]
		if out, in := e.AutoLinks(key, false); !listed || !(out || in) {
			continue
		}
		out, in := e.AutoLinks(key, c.standings[hostedName{broker, key}].Secondary)
		all = append(all, directory.Waypoint{
			Broker: broker, Name: name, Out: out, In: in, Active: c.IsOnline(b.Host), Deleted: b.deleted[key],
		})
	}
	return all
}

// DeleteWaypointRow hides one of the management entities that stand for a queue's address and
// autolinks: [Catalog.HostedWaypoints] reports it as deleted, for as long as the broker lists the
// name.
func (c *Catalog) DeleteWaypointRow(broker, name string, row directory.WaypointRows) {
	if b, key := c.hosted[broker], (directory.Key{Name: name}); b != nil {
		if _, listed := b.names[key]; listed {
			b.deleted[key] |= row
		}
	}
}

// AutoLinks returns the number of autolinks that management shows for this router's queues, whether
// or not the links have been created. Any goroutine may call it.
func (c *Catalog) AutoLinks() int64 { return c.autoLinks.Load() }

// countAutoLinks returns the number of autolinks that management shows for an entry, which may be
// nil.
func countAutoLinks(key directory.Key, e *directory.Entry, s directory.Standing) (n int64) {
	out, in := e.AutoLinks(key, s.Secondary)
	if out {
		n++
	}
	if in {
		n++
	}
	return n
}
