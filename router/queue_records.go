package router

import (
	"slices"
	"sync/atomic"
	"time"

	"qdrouter/address"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/router/linkstate"
)

// A recordSet has the records of the queue directory (QUEUE 2.3). Interior routers flood them as mobile addresses, and copy them to and
// from their edge routers (queue_edge.go). They give the routes to the hosts. Those about names are for routers that exchange no lists.
type recordSet struct {
	records map[queuelink.Record]*recordState

	onlineRecords    int                                    // the number of records of kind Online
	hostsOfRouter    map[string]map[queuelink.Host]struct{} // the hosts of those records, by router id
	temporaryHosts   map[queuelink.Host]struct{}            // the hosts that create temporary nodes
	movedTemporaries map[string]map[queuelink.Host]struct{} // the hosts of the temporary nodes that were created again elsewhere
	lastHosts        map[string]*lastHost                   // of those nodes, shortly after their records have gone
	liveNames        map[directory.Key]int32                // the number of records about each name that are not stale
	size             atomic.Int32                           // len(liveNames)

	sponsored    map[sponsoredHost]queuelink.Record // the record that announces each one's list
	namesakes    map[*Conn]*namesake
	stale        map[queuelink.Host]*Timer // the hosts with stale records; the timer runs while the host is reachable
	staleSweep   *Timer
	changedHosts map[queuelink.Host]struct{} // their reachability may have changed
}

func (s *recordSet) init() {
	s.hostsOfRouter, s.namesakes = map[string]map[queuelink.Host]struct{}{}, map[*Conn]*namesake{}
	s.records, s.liveNames = map[queuelink.Record]*recordState{}, map[directory.Key]int32{}
	s.temporaryHosts, s.movedTemporaries = map[queuelink.Host]struct{}{}, map[string]map[queuelink.Host]struct{}{}
	s.lastHosts = map[string]*lastHost{}
	s.sponsored, s.stale, s.changedHosts = map[sponsoredHost]queuelink.Record{}, map[queuelink.Host]*Timer{}, map[queuelink.Host]struct{}{}
}

// A recordState holds the origins from which the directory has a record.
type recordState struct {
	origins    []recordOrigin
	advertised bool // to the other interior routers
}

// A recordOrigin is one source of a record.
type recordOrigin struct {
	kind originKind
	node *node
	conn *Conn // to the edge router, or to the local broker that is online
}

// unreachable reports whether the origin is a router to which there is no route.
func (o recordOrigin) unreachable() bool { return o.node != nil && o.node.unreachable() }

type originKind uint8

const (
	originLocal    originKind = iota
	originInferred            // inferred from older routers' advertisements; the other routers infer the same
	originNode
	originEdge
	originUplink
	// originStale replaces an origin that was lost rather than withdrawn. The record is still passed on, because an older router takes
	// its removal for the deletion of the queue.
	originStale
)

const (
	// staleGrace is the time that a host has to advertise its queues again after it comes back online.
	staleGrace = 5 * time.Second
	// staleSweepInterval is how often stale records are compared with the lists.
	staleSweepInterval = time.Minute
)

func isLive(o recordOrigin) bool { return o.kind != originStale }

func (o recordOrigin) sponsor() string {
	if o.kind != originEdge {
		return ""
	}
	return o.conn.sponsor()
}

// capableRecord returns the record by which an interior router says that it exchanges lists.
func capableRecord(router string) queuelink.Record {
	return queuelink.Record{Kind: queuelink.Capable, Host: queuelink.NewHost(router, "")}
}

// brokerChanged advertises or withdraws a local broker whose connection has opened or closed.
func (d *queueDirectory) brokerChanged(c *Conn, open bool) {
	for _, kind := range []queuelink.Kind{queuelink.Temporaries, queuelink.Online} {
		d.setOrigin(queuelink.Record{Kind: kind, Host: queuelink.NewHost(d.r.opts.ID, c.o.Broker)}, recordOrigin{conn: c}, open)
	}
}

// learnAddress handles an address that another router advertises or withdraws, and reports whether it belongs to the directory.
// Such an address stays out of the address table.
func (d *queueDirectory) learnAddress(key address.Key, n *node, has bool) bool {
	if key.Class().LinkRoute() {
		return queuelink.Reserved(key.Text()) // for routers without a directory
	}
	if key.Class() != address.Mobile || !queuelink.IsRecord(key.Text()) {
		return false
	}
	if rec, ok := queuelink.ParseRecord(key.Text()); ok {
		d.setOrigin(rec, recordOrigin{kind: originNode, node: n}, has)
	}
	return true
}

// setOrigin adds one origin of a record if has is set, and withdraws it otherwise.
func (d *queueDirectory) setOrigin(rec queuelink.Record, from recordOrigin, has bool) {
	p := directory.Present
	if !has {
		p = directory.Withdrawn
		if owner, _ := rec.Host.Names(); from.kind == originUplink || (from.kind == originNode && from.node.id != owner) {
			p = directory.Removed
		}
	}
	d.changeOrigin(rec, from, p)
}

// changeOrigin adds or removes one origin of a record. A record exists as long as it has an origin, and a new origin may replace a stale
// one. A change is advertised, and the affected links are scheduled for reconciliation.
func (d *queueDirectory) changeOrigin(rec queuelink.Record, from recordOrigin, p directory.Presence) {
	s, has := d.records[rec], p == directory.Present
	if known := s != nil && slices.Contains(s.origins, from); known == has {
		return
	}
	if s == nil {
		s = &recordState{}
		d.records[rec] = s
		d.indexRecord(rec, true)
	}
	wasLive := slices.ContainsFunc(s.origins, isLive)
	s.origins = slices.DeleteFunc(s.origins, func(o recordOrigin) bool {
		return o == from || (has && o.kind == originStale && (!s.advertised || from.kind == originEdge))
	})
	if has {
		s.origins = append(s.origins, from)
	}
	if len(s.origins) == 0 {
		delete(d.records, rec)
		d.indexRecord(rec, false)
	}
	key, named := directory.KeyOf(rec)
	named = named && !isTemporaryNode(rec.Name)
	if live := slices.ContainsFunc(s.origins, isLive); named && live != wasLive {
		d.countLiveName(key, live)
	}
	if sponsor := from.sponsor(); isLive(from) && (named || (sponsor != "" && rec.Kind == queuelink.Online)) {
		if slices.ContainsFunc(s.origins, func(o recordOrigin) bool { return isLive(o) && o.sponsor() == sponsor }) {
			p = directory.Present
		}
		d.names.Hear(directory.Source{Host: rec.Host, Sponsor: sponsor}, rec, p)
	}
	d.advertise(rec, s)
	d.recordChanged(rec)
}

// indexRecord updates the indexes for a record that has appeared, if exists is set, or disappeared.
func (d *queueDirectory) indexRecord(rec queuelink.Record, exists bool) {
	switch {
	case rec.Kind == queuelink.Online:
		d.onlineRecords += map[bool]int{true: 1, false: -1}[exists]
		d.updateInUse()
		if router, _ := rec.Host.Names(); exists {
			addToSet(d.hostsOfRouter, router, rec.Host, struct{}{})
		} else {
			removeFromSet(d.hostsOfRouter, router, rec.Host)
		}
	case (rec.Kind == queuelink.NeedsWaypoint || rec.Kind == queuelink.External) && exists:
		d.noteWaypointUse(rec.Name)
	case rec.Kind == queuelink.Serves:
		d.names.SetAnnounced(rec, exists)
	case rec.Kind == queuelink.Temporaries && exists:
		d.temporaryHosts[rec.Host] = struct{}{}
	case rec.Kind == queuelink.Temporaries:
		delete(d.temporaryHosts, rec.Host)
	case rec.Kind != queuelink.Live || !isTemporaryNode(rec.Name):
	case exists:
		addToSet(d.movedTemporaries, rec.Name, rec.Host, struct{}{})
	default:
		removeFromSet(d.movedTemporaries, rec.Name, rec.Host)
		d.noteLastHost(rec.Name, rec.Host)
	}
}

func (s *recordSet) countLiveName(key directory.Key, live bool) {
	if live {
		s.liveNames[key]++
	} else if s.liveNames[key]--; s.liveNames[key] == 0 {
		delete(s.liveNames, key)
	}
	s.size.Store(int32(len(s.liveNames)))
}

// originLost handles the loss of an origin. Its hosts go offline. At an interior router, their records about names become stale.
func (d *queueDirectory) originLost(from recordOrigin) {
	for rec, s := range d.records {
		if !slices.Contains(s.origins, from) {
			continue
		}
		_, named := directory.KeyOf(rec)
		passedOn := (named && !isTemporaryNode(rec.Name)) || (rec.Kind == queuelink.Serves && from.kind == originEdge)
		if passedOn && d.r.edge == nil && (len(s.origins) == 1 || from.kind == originEdge) {
			d.setOrigin(rec, recordOrigin{kind: originStale}, true)
			if _, known := d.stale[rec.Host]; !known {
				d.stale[rec.Host] = nil
			}
		}
		d.changeOrigin(rec, from, directory.Lost)
	}
	for host := range d.stale {
		d.watchStale(host)
	}
	d.scheduleStaleSweep()
}

// watchStale purges a host's stale records once it has been reachable for staleGrace without a break.
func (d *queueDirectory) watchStale(host queuelink.Host) {
	t, hasStale := d.stale[host]
	switch reachable := d.route(host) != nil; {
	case hasStale && reachable && t == nil:
		d.stale[host] = d.r.after(staleGrace, func() {
			delete(d.stale, host)
			d.purge(func(rec queuelink.Record) bool { return rec.Host == host })
		})
	case !reachable && t != nil:
		t.Stop()
		d.stale[host] = nil
	}
}

// purge removes the stale records that a function selects, and returns the hosts of the others.
func (d *queueDirectory) purge(selected func(queuelink.Record) bool) (left map[queuelink.Host]bool) {
	left = map[queuelink.Host]bool{}
	for rec, s := range d.records {
		switch {
		case !slices.Contains(s.origins, recordOrigin{kind: originStale}):
		case selected(rec):
			d.setOrigin(rec, recordOrigin{kind: originStale}, false)
		default:
			left[rec.Host] = true
		}
	}
	return left
}

// purgeUnsupported removes the stale records about names that no list has any more.
func (d *queueDirectory) purgeUnsupported() {
	if len(d.stale) == 0 {
		return
	}
	left := d.purge(func(rec queuelink.Record) bool { return !d.names.Supports(rec) })
	for host, t := range d.stale {
		if t == nil && !left[host] {
			delete(d.stale, host)
		}
	}
}

func (d *queueDirectory) scheduleStaleSweep() {
	if d.staleSweep == nil && len(d.stale) > 0 {
		d.staleSweep = d.r.after(staleSweepInterval, func() {
			d.staleSweep = nil
			d.purgeUnsupported()
			d.scheduleStaleSweep()
		})
	}
}

// reachabilityChanged calls recordChanged for the hosts that n advertises as online or starting, after n has become reachable or unreachable.
func (d *queueDirectory) reachabilityChanged(n *node) {
	if !n.unreachable() {
		d.checkNamesakes(n.id)
	}
	for rec, s := range d.records {
		if rec.Kind.NeedsRoute() && slices.Contains(s.origins, recordOrigin{kind: originNode, node: n}) {
			d.recordChanged(rec)
		}
	}
}

// announce replaces the record old, by which an origin announces a host's list, and returns the new one. Either is zero for none.
func (d *queueDirectory) announce(old queuelink.Record, a directory.Announcement, host queuelink.Host, from recordOrigin) (rec queuelink.Record) {
	if a.ID != "" {
		rec = a.Record(host)
		d.setOrigin(rec, from, true)
	}
	if old != rec && old.Kind != 0 {
		d.setOrigin(old, from, false)
	}
	return rec
}

// advertise floods a record of this router or of one of its edge routers, or withdraws it.
func (d *queueDirectory) advertise(rec queuelink.Record, s *recordState) {
	own := slices.ContainsFunc(s.origins, func(o recordOrigin) bool {
		return o.kind == originLocal || (o.kind == originStale && s.advertised) ||
			(o.kind == originEdge && (rec.Kind != queuelink.External || d.decidesSharing(o)))
	})
	if own == s.advertised {
		return
	}
	s.advertised = own
	if d.r.edge != nil {
		d.r.edge.recordChanged(rec)
		return
	}
	keys := map[address.Key]Distribution{address.MobileKey('0', rec.String()): Balanced}
	if rec.Kind == queuelink.Online { // so that routers without a directory pass broker links on
		keys[address.NewKey(address.PrefixIn, rec.Host.Prefix())] = LinkBalanced
		keys[address.NewKey(address.PrefixOut, rec.Host.Prefix())] = LinkBalanced
	}
	for key, dist := range keys {
		if own {
			d.r.stepLinkState(linkstate.LocalAdded{Key: string(key), Treatment: treatmentOf(dist)})
		} else {
			d.r.stepLinkState(linkstate.LocalRemoved{Key: string(key)})
		}
	}
}

// recordChanged notifies the edge routers of a changed record and schedules the reconciliation of the affected links.
func (d *queueDirectory) recordChanged(rec queuelink.Record) {
	d.r.notifyEdgesOfRecord(rec)
	switch {
	case rec.Kind == queuelink.Online:
		if len(d.sponsored) > 0 { // later, because a record that announces its list may follow
			d.r.postCall(func(*core) { d.checkSponsorsOf(rec) })
		}
		d.watchStale(rec.Host)
		d.changedHosts[rec.Host] = struct{}{}
		d.changedAll = true
	case rec.Kind == queuelink.Starting:
		d.changedHosts[rec.Host] = struct{}{}
	case rec.Kind == queuelink.Temporaries:
		d.changedAll = true
	case rec.Kind == queuelink.Capable:
		for name := range d.inferences {
			d.changed[name] = struct{}{}
			d.r.notifyEdgesOfRecord(queuelink.Record{Kind: queuelink.External, Name: name})
		}
	case rec.Kind == queuelink.External, isTemporaryNode(rec.Name):
		d.version.Add(1)
		d.changed[rec.Name] = struct{}{}
	}
	d.scheduleReconcile()
}

// route returns the connection that leads to a host, or nil when the host is offline or unreachable.
func (d *queueDirectory) route(host queuelink.Host) *Conn {
	c, _ := d.routeAndCost(host, "")
	return c
}

// routeAndCost returns the cheapest connection that leads to a host, or nil if there is none. cost is 0 for a local broker, 1 over
// an edge connection, and otherwise the cost of the route plus 1. Unless queue is "", it skips an edge router that may not host that queue.
func (d *queueDirectory) routeAndCost(host queuelink.Host, queue string) (best *Conn, cost int32) {
	s := d.records[queuelink.Record{Kind: queuelink.Online, Host: host}]
	if s == nil {
		return nil, 0
	}
	for _, o := range s.origins {
		c, through := o.conn, int32(1)
		switch o.kind {
		case originLocal:
			through = 0
		case originUplink:
			c = d.r.edge.active()
		case originNode:
			if rt := o.node.route.Load(); rt.via != nil {
				c, through = rt.via.c, rt.cost+1
			}
		case originEdge:
			if !c.principal().MayHaveLinks(host, queue) {
				c = nil
			}
		}
		if c != nil && (best == nil || through < cost) {
			best, cost = c, through
		}
	}
	return best, cost
}
