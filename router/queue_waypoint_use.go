package router

import (
	"slices"
	"sync/atomic"
	"time"

	"qdrouter/address"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
)

// Clients reach a queue through broker links, so it gets a waypoint only when a router says that something else uses its name (QUEUE 4.1).
// A queue keeps its waypoint afterwards, so that a restart of that router does not interrupt the path.

// waypointUses is the state of this router's requests for waypoints.
type waypointUses struct {
	requested    map[string]struct{}        // the names of this router's own records
	nextHops     map[*addressEntry]struct{} // of this router's exchanges
	restricted   map[*Conn]*waypointNeeds   // of restricted edge routers
	waiting      map[string][]func()        // by queue name, in order: each sends one of this router's own messages
	waitingBytes atomic.Int64               // of this router's own messages that wait for a waypoint
}

// waypointNeeds are the names whose waypoints an edge router has asked for.
type waypointNeeds struct {
	names map[string]bool
	bytes int // at most maxNeededBytes
}

const maxNeededBytes = 4 << 20

// A message of the router itself waits for a waypoint within these limits.
const (
	waypointPatience     = 10 * time.Second
	waypointPollInterval = 100 * time.Millisecond
	maxWaitingBytes      = 32 << 20
)

func waypointRecord(name string) queuelink.Record {
	return queuelink.Record{Kind: queuelink.NeedsWaypoint, Name: name}
}

// NeedsWaypoint reports whether a router of the network uses the waypoint of a queue, or may do so.
func (r *Router) NeedsWaypoint(name string) (needed bool) {
	r.callCore(func(r *core) {
		d := &r.queues
		d.checkOlderNeighbours()
		d.checkWaypointUse(name)
		needed = d.records[waypointRecord("")] != nil || d.records[waypointRecord(name)] != nil ||
			d.records[queuelink.Record{Kind: queuelink.External, Name: name}] != nil
	})
	return needed
}

// noteWaypointUse tells this router's brokers that a queue's waypoint is needed, or without a name that of every queue.
func (d *queueDirectory) noteWaypointUse(name string) {
	key, notify := directory.Key{Name: name}, d.r.opts.StandingChanged
	for broker, b := range d.hosted {
		if _, has := b.names[key]; notify != nil && (has || name == "") {
			notify(broker, key)
		}
	}
}

// checkOlderNeighbours asks for all waypoints while a neighbour exchanges no lists: it cannot say which ones it and the routers behind it need.
func (d *queueDirectory) checkOlderNeighbours() {
	d.setOrigin(waypointRecord(""), recordOrigin{}, d.inUse.Load() && d.hasOlderNeighbour())
}

// usesWaypoint reports whether a link that is bound to a queue's address stays there. The links of another router stand for its own users,
// for which that router asks itself.
func (l *link) usesWaypoint() bool {
	return !l.adoptable && !l.waypoint && l.binding == nil && !l.conn.o.Role.OfRouters()
}

// linkBound handles a link that was bound to an address.
func (d *queueDirectory) linkBound(l *link, a *addressEntry) {
	if l.usesWaypoint() {
		d.entryUsed(a)
	}
}

// entryUsed schedules a request for the waypoint, if the address is a queue's.
func (d *queueDirectory) entryUsed(a *addressEntry) {
	if d.isNamed(a) && !d.asksForWaypoint(a.key.Text()) {
		d.changed[a.key.Text()] = struct{}{}
		d.scheduleReconcile()
	}
}

func (d *queueDirectory) asksForWaypoint(name string) bool {
	_, asks := d.requested[name]
	return asks
}

// requestWaypoint asks for a queue's waypoint, for as long as the name is listed.
func (d *queueDirectory) requestWaypoint(name string) {
	if d.isListed(name) {
		d.requested[name] = struct{}{}
		d.setOrigin(waypointRecord(name), recordOrigin{}, true)
	}
}

func (d *queueDirectory) isListed(name string) bool {
	return d.names.Lists(directory.Key{Name: name}) || d.brokerOf(name) != ""
}

// PrepareNextHops treats the next hops of bindings as in use until release is called, so that the queues among them get their waypoints
// before the bindings exist. reached reports whether those that are online can be reached.
func (r *Router) PrepareNextHops(bindings []Binding) (reached func() bool, release func()) {
	var hops []*hop
	r.callCore(func(r *core) {
		for _, b := range bindings {
			if !address.IsPhase(b.NextHopPhase) || !r.queues.isListed(address.Plain(b.NextHop)) {
				continue
			}
			if h, ok := r.acquireHop(b.NextHop, b.NextHopPhase); ok {
				hops = append(hops, h)
			}
		}
	})
	reached = func() (all bool) {
		r.callCore(func(r *core) {
			all = !slices.ContainsFunc(hops, func(h *hop) bool { return r.queues.lacksWaypoint(h.addr) })
		})
		return all
	}
	return reached, func() {
		r.callCore(func(r *core) {
			for _, h := range hops {
				r.releaseHop(h)
			}
		})
	}
}

// awaitsWaypoint reports whether an exchange of this router forwards to an online queue that it cannot reach yet.
func (d *queueDirectory) awaitsWaypoint() bool {
	for a := range d.nextHops {
		if !a.reachable() && d.isNamed(a) && d.asksForWaypoint(a.key.Text()) && d.lacksWaypoint(a) {
			return true
		}
	}
	return false
}

// lacksWaypoint reports whether an address is that of an online queue, and has no destination although the waypoint may give it one.
func (d *queueDirectory) lacksWaypoint(a *addressEntry) bool {
	if _, egress := d.r.waypointPhases(a.key.Text()); a.reachable() || a.key[1] == egress {
		return false
	}
	q := d.names.Resolve(a.key.Text())
	return q != nil && len(q.Hosts(true)) > 0
}

// checkWaypointUse asks for a queue's waypoint if an address configuration, an exchange, an autolink, a link with a waypoint capability or
// a restricted edge router uses its name. It withdraws the requests for a name that is no longer listed.
func (d *queueDirectory) checkWaypointUse(name string) {
	if name == "" {
		return
	}
	listed := d.isListed(name)
	for c, needs := range d.restricted {
		if needs.names[name] {
			d.setOrigin(waypointRecord(name), recordOrigin{kind: originEdge, conn: c}, listed)
		}
	}
	switch {
	case !listed && d.asksForWaypoint(name):
		delete(d.requested, name)
		d.setOrigin(waypointRecord(name), recordOrigin{}, false)
	case listed && !d.asksForWaypoint(name) && d.hasWaypointUser(name):
		d.requestWaypoint(name)
	}
}

// changesRouting reports whether a configuration does more than an ordinary address, or may have the pattern of a waypoint's own.
func (cfg *AddressConfig) changesRouting() bool {
	return cfg.Distribution != Balanced || cfg.IngressPhase != 0 || cfg.EgressPhase != 0 || cfg.Fallback || cfg.Pattern != ""
}

// RequestWaypointsUnder asks for the waypoints of this router's queues that an address configuration will match, and returns the names
// of those that had not been asked for, by broker. A waypoint that exists first keeps its own configuration.
func (r *Router) RequestWaypointsUnder(cfg AddressConfig) map[string][]string {
	pattern, err := address.ParsePattern(cfg.Prefix, cfg.Pattern)
	if err != nil || !cfg.changesRouting() {
		return nil
	}
	var under address.Patterns[bool]
	under.Add(pattern, true)
	names := map[string][]string{}
	r.callCore(func(r *core) {
		for broker, b := range r.queues.hosted {
			for item := range b.sorted.WithPrefix(pattern.KeyPrefix()) {
				name := item.Value
				if matches, _ := under.Match(name); matches && !r.queues.asksForWaypoint(name) {
					names[broker] = append(names[broker], name)
				}
			}
		}
		for _, list := range names {
			for _, name := range list {
				r.queues.requestWaypoint(name)
			}
		}
	})
	return names
}

func (d *queueDirectory) hasWaypointUser(name string) bool {
	if cfg := d.r.configFor(name); (cfg != nil && cfg.changesRouting()) || (cfg == nil && d.r.opts.DefaultDistribution != Balanced) {
		return true // its settings apply to the entries of the waypoint
	}
	for phase := byte('0'); phase <= '9'; phase++ {
		a := d.r.table[address.MobileKey(phase, name)]
		if a == nil {
			continue
		}
		if a.hops > 0 || slices.ContainsFunc(a.outs.appendTo(nil), func(out *outLink) bool { return out.usesWaypoint() }) {
			return true
		}
		for in := range a.ins {
			if in.usesWaypoint() {
				return true
			}
		}
	}
	return false
}

// noteRestrictedNeed handles an n record of a restricted edge router, if the name is among its sources or targets. The record is passed
// on only while the name is listed, which here may begin later than at the edge router.
func (d *queueDirectory) noteRestrictedNeed(c *Conn, name string, added bool) {
	if name == "" || (added && !c.principal().MayUseWaypoint(&d.r.home, name)) {
		return
	}
	if d.restricted[c] == nil {
		d.restricted[c] = &waypointNeeds{names: map[string]bool{}}
	}
	switch needs, size := d.restricted[c], len(name)+queuedOverhead; {
	case added == needs.names[name]:
	case !added:
		delete(needs.names, name)
		needs.bytes -= size
	case needs.bytes+size > maxNeededBytes:
		d.noteEdgeFailure(c, LinkRefused, "an edge router under a policy has asked for the waypoints of too many queues", name)
		return
	default:
		needs.names[name] = true
		needs.bytes += size
	}
	d.setOrigin(waypointRecord(name), recordOrigin{kind: originEdge, conn: c}, added && d.isListed(name))
}

// awaitWaypoint takes over a message of the router itself, such as a management reply, if its address is a queue's. It sends the message
// behind the earlier ones, once the queue has a waypoint. It reports false if it has not taken the message.
func (r *Router) awaitWaypoint(to string, name address.Name, msg []byte) bool {
	d, size := &r.core.queues, int64(len(msg)+queuedOverhead)
	if _, live := d.queueAt(address.MobileKey('0', name.String())); !live {
		return false
	}
	if d.waitingBytes.Add(size) > maxWaitingBytes {
		d.waitingBytes.Add(-size)
		return false
	}
	r.postCall(func(*core) {
		d.waiting[name.String()] = append(d.waiting[name.String()], func() {
			r.sendToEntry(r.entryAt(name), to, msg, nil)
			d.waitingBytes.Add(-size)
		})
		if len(d.waiting[name.String()]) == 1 {
			d.requestWaypoint(name.String())
			d.sendWaiting(name, r.now()+int64(waypointPatience))
		}
	})
	return true
}

// sendWaiting sends the messages that wait for a queue as soon as it can be reached, or at the deadline.
func (d *queueDirectory) sendWaiting(name address.Name, deadline int64) {
	if a := d.r.entryAt(name); (a == nil || !a.reachable()) && d.r.now() < deadline {
		d.r.after(waypointPollInterval, func() { d.sendWaiting(name, deadline) })
		return
	}
	waiting := d.waiting[name.String()]
	delete(d.waiting, name.String())
	for _, send := range waiting {
		send()
	}
}
