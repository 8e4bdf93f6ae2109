package router

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"qdrouter/address"
	"qdrouter/internal/queuelink"
	"qdrouter/router/linkstate"
)

// A queueDirectory lists the embedded brokers of the network with their queues and templates (QUEUE 2). Interior routers flood its
// records as mobile addresses, and copy them to and from their edge routers (queue_edge.go).
//
// The core owns the directory. Readers only ask whether a name is in it, for anonymous senders.
type queueDirectory struct {
	r       *core
	records map[queuelink.Record]*recordState

	mu        sync.RWMutex // guards which names are in queues and templates; the core alone writes
	queues    map[string]*queueInfo
	templates queuelink.Templates[*queueInfo]
	version   atomic.Uint32 // changes with every record
	inUse     atomic.Bool   // there is at least one record
	size      atomic.Int32  // the number of names in queues and templates
	foreign   int32         // the number of those that another router hosts

	bindings       map[string]map[*queueBinding]struct{} // by queue name
	controls       map[*controlLink]struct{}
	topicHosts     map[queuelink.Host]int      // the number of topic records, by host
	temporaryHosts map[queuelink.Host]struct{} // the hosts that create temporary nodes
	created        map[string]struct{}         // the temporary nodes that links at this router keep in existence
	stale          map[queuelink.Host]*Timer   // hosts with stale records, and when these are purged

	// Pending work for the next call of reconcile.
	changed      map[string]struct{}
	changedAll   bool
	reconcileDue bool
}

// A queueInfo holds the records of one queue name or template prefix.
type queueInfo struct {
	records       []queuelink.Record
	template      bool
	externalTimer *Timer // runs while an unexplained destination of the name waits to count as external
	graceExpired  bool   // externalTimer has expired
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

type originKind uint8

const (
	originLocal    originKind = iota
	originInferred            // inferred from other routers' advertisements; those routers infer the same
	originNode
	originEdge
	originUplink
	// originStale replaces an origin that was lost rather than withdrawn. The name stays a queue during the outage, so
	// its producers and consumers do not bypass the queue.
	originStale
)

const (
	// staleGrace is the time that a host has to advertise its queues again after it comes back online.
	staleGrace = 5 * time.Second
	// staleLifetime is how long a stale record stays when no link uses it.
	staleLifetime = 10 * time.Minute
)

func (d *queueDirectory) init(r *core) {
	d.r, d.controls = r, map[*controlLink]struct{}{}
	d.created = map[string]struct{}{}
	d.topicHosts, d.temporaryHosts = map[queuelink.Host]int{}, map[queuelink.Host]struct{}{}
	d.records, d.queues = map[queuelink.Record]*recordState{}, map[string]*queueInfo{}
	d.bindings, d.stale, d.changed = map[string]map[*queueBinding]struct{}{}, map[queuelink.Host]*Timer{}, map[string]struct{}{}
}

// AdvertiseQueue advertises a queue of one of this router's brokers to the network. kind is Live, Draining or Standby; 0 withdraws
// the queue.
func (r *Router) AdvertiseQueue(broker, name string, kind queuelink.Kind) {
	rec := queuelink.Record{Kind: kind, Host: queuelink.NewHost(r.opts.ID, broker), Name: address.Plain(name)}
	r.callCore(func(r *core) {
		if kind != 0 {
			r.queues.setOrigin(rec, recordOrigin{}, true)
		}
		for _, rec.Kind = range []queuelink.Kind{queuelink.Live, queuelink.Draining, queuelink.Standby} {
			if rec.Kind != kind {
				r.queues.setOrigin(rec, recordOrigin{}, false)
			}
		}
	})
}

// AdvertiseTemplate advertises a queue template of one of this router's brokers if has is set, and withdraws it otherwise.
func (r *Router) AdvertiseTemplate(broker, prefix string, has bool) {
	rec := queuelink.Record{Kind: queuelink.Template, Host: queuelink.NewHost(r.opts.ID, broker), Name: queuelink.TemplatePrefix(prefix)}
	r.callCore(func(r *core) { r.queues.setOrigin(rec, recordOrigin{}, has) })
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

// setOrigin adds one origin of a record if has is set, and removes it otherwise. A record exists as long as it has an origin, and a
// new origin may replace a stale one. A change is advertised, and the affected links are scheduled for reconciliation.
func (d *queueDirectory) setOrigin(rec queuelink.Record, from recordOrigin, has bool) {
	s := d.records[rec]
	if known := s != nil && slices.Contains(s.origins, from); known == has {
		return
	}
	if s == nil {
		s = &recordState{}
		d.records[rec] = s
		d.indexRecord(rec, true)
	}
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
	d.inUse.Store(len(d.records) > 0)
	d.advertise(rec, s)
	d.recordChanged(rec)
}

// originLost handles the loss of an origin. Its hosts go offline, and their queues become stale.
func (d *queueDirectory) originLost(from recordOrigin) {
	for rec, s := range d.records {
		if !slices.Contains(s.origins, from) {
			continue
		}
		if !rec.Kind.OfHost() && rec.Kind != queuelink.External && (len(s.origins) == 1 || from.kind == originEdge) {
			d.setOrigin(rec, recordOrigin{kind: originStale}, true)
			d.purgeAfter(rec.Host, staleLifetime, false)
		}
		d.setOrigin(rec, from, false)
	}
	for host := range d.stale {
		d.hostChanged(host)
	}
}

// purgeAfter schedules a purge of a host's stale records: all of them if the host is reachable by then, and otherwise the unused
// ones. Without force, a timer that is running stays.
func (d *queueDirectory) purgeAfter(host queuelink.Host, delay time.Duration, force bool) {
	if t := d.stale[host]; t != nil {
		if !force {
			return
		}
		t.Stop()
	}
	d.stale[host] = d.r.after(delay, func() { d.purge(host, d.route(host) != nil) })
}

// purge removes the stale records of a host: all, or those that no link uses. It schedules another purge for any that remain.
func (d *queueDirectory) purge(host queuelink.Host, all bool) {
	delete(d.stale, host)
	used := map[*queueInfo]bool{}
	for name := range d.bindings {
		used[d.lookup(name)] = true
	}
	for rec, s := range d.records {
		switch {
		case rec.Host != host || !slices.Contains(s.origins, recordOrigin{kind: originStale}):
		case all || !used[d.infoOf(rec)]:
			d.setOrigin(rec, recordOrigin{kind: originStale}, false)
		default:
			d.purgeAfter(host, staleLifetime, false)
		}
	}
}

// hostChanged shortens the life of a host's stale records to staleGrace once the host is reachable again.
func (d *queueDirectory) hostChanged(host queuelink.Host) {
	if d.stale[host] != nil && d.route(host) != nil {
		d.purgeAfter(host, staleGrace, true)
	}
}

// reachabilityChanged calls recordChanged for the hosts that n advertises as online, after n has become reachable or unreachable.
func (d *queueDirectory) reachabilityChanged(n *node) {
	for rec, s := range d.records {
		if rec.Kind == queuelink.Online && slices.Contains(s.origins, recordOrigin{kind: originNode, node: n}) {
			d.recordChanged(rec)
		}
	}
}

// infoOf returns the index entry for the queue name or template prefix of rec, or nil.
func (d *queueDirectory) infoOf(rec queuelink.Record) *queueInfo {
	if rec.Kind.OfTemplate() {
		q, _ := d.templates.Get(rec.Name)
		return q
	}
	return d.queues[rec.Name]
}

// indexRecord adds a record to the indexes by name and by host if has is set, and removes it otherwise.
func (d *queueDirectory) indexRecord(rec queuelink.Record, has bool) {
	d.indexHost(rec, has)
	if rec.Kind.OfHost() {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	q := d.infoOf(rec)
	if q == nil {
		q = &queueInfo{template: rec.Kind.OfTemplate()}
	}
	if has {
		q.records = append(q.records, rec)
	} else {
		q.records = slices.DeleteFunc(q.records, func(x queuelink.Record) bool { return x == rec })
	}
	if d.isForeign(rec) && !slices.ContainsFunc(q.records, func(x queuelink.Record) bool { return x != rec && d.isForeign(x) }) {
		if has {
			d.foreign++
		} else {
			d.foreign--
		}
	}
	switch empty := len(q.records) == 0; {
	case q.template && empty:
		d.templates.Remove(rec.Name)
	case q.template:
		d.templates.Set(rec.Name, q)
	case empty:
		delete(d.queues, rec.Name)
	default:
		d.queues[rec.Name] = q
	}
	d.size.Store(int32(len(d.queues) + d.templates.Len()))
}

// isForeign reports whether a record is about a broker of another router.
func (d *queueDirectory) isForeign(rec queuelink.Record) bool {
	owner, _ := rec.Host.Names()
	return rec.Host != "" && owner != d.r.opts.ID
}

// indexHost keeps track of the hosts that have topics, and of those that create temporary nodes.
func (d *queueDirectory) indexHost(rec queuelink.Record, has bool) {
	switch topic := rec.Kind == queuelink.Topic || rec.Kind == queuelink.TopicTemplate; {
	case topic && has:
		d.topicHosts[rec.Host]++
	case topic && d.topicHosts[rec.Host] > 1:
		d.topicHosts[rec.Host]--
	case topic:
		delete(d.topicHosts, rec.Host)
	case rec.Kind == queuelink.Temporaries && has:
		d.temporaryHosts[rec.Host] = struct{}{}
	case rec.Kind == queuelink.Temporaries:
		delete(d.temporaryHosts, rec.Host)
	}
}

// advertise floods a record of this router or of one of its edge routers, or withdraws it.
func (d *queueDirectory) advertise(rec queuelink.Record, s *recordState) {
	own := slices.ContainsFunc(s.origins, func(o recordOrigin) bool {
		return o.kind == originLocal || o.kind == originEdge || (o.kind == originStale && s.advertised)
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
	d.version.Add(1)
	d.r.notifyEdgesOfRecord(rec)
	switch rec.Kind {
	case queuelink.Online:
		d.hostChanged(rec.Host)
		d.changedAll = true
	case queuelink.Template, queuelink.TopicTemplate, queuelink.Temporaries:
		d.changedAll = true
	default:
		d.changed[rec.Name] = struct{}{}
	}
	d.scheduleReconcile()
}

func (d *queueDirectory) scheduleReconcile() {
	if !d.reconcileDue {
		d.reconcileDue = true
		d.r.postCall(func(*core) { d.reconcile() })
	}
}

// reconcile updates the clients' links to match the directory.
func (d *queueDirectory) reconcile() {
	names, all := d.changed, d.changedAll
	d.changed, d.changedAll, d.reconcileDue = map[string]struct{}{}, false, false
	for name := range names {
		d.checkExternal(name)
	}
	if all {
		for c := range d.controls {
			if d.route(c.host) == nil {
				c.fail(errLinkLost)
			}
		}
		for name := range d.bindings {
			names[name] = struct{}{}
		}
		if d.templates.Len() > 0 {
			for key := range d.r.table {
				if key.Class() == address.Mobile && d.queues[key.Text()] == nil {
					names[key.Text()] = struct{}{}
				}
			}
		}
	}
	d.reconcileNames(slices.Collect(maps.Keys(names)))
	d.r.updateJoin()
}

// reconcileNames reconciles the queue bindings of each name, and adopts its links. After about linksPerTurn steps it posts the
// remaining names as a new event, so that it does not block the core.
func (d *queueDirectory) reconcileNames(names []string) {
	for work := 0; len(names) > 0 && work < linksPerTurn; names = names[1:] {
		for b := range d.bindings[names[0]] {
			b.reconcile()
			work++
		}
		work += 1 + d.adoptLinks(names[0])
	}
	if len(names) > 0 {
		d.r.postCall(func(*core) { d.reconcileNames(names) })
	}
}

// lookup returns the queue or template that serves a name, or nil. A router whose configuration makes the address
// unavailable keeps its clients from the queue.
func (d *queueDirectory) lookup(name string) *queueInfo {
	q := d.queues[name]
	if q == nil || !q.hosted() {
		if temporary := temporaryInfo(name); temporary != nil {
			return temporary
		}
		q, _ = d.templates.Match(name)
	}
	if q == nil || name == "" || name == "$management" || isEdgeService(name) {
		return nil
	}
	if cfg := d.r.configFor(name); !q.template && cfg != nil && cfg.Distribution == Unavailable {
		return nil
	}
	return q
}

// mayServe is lookup for readers. It may report true for a name that the core then does not serve.
func (d *queueDirectory) mayServe(name string) bool {
	d.mu.RLock()
	defer d.mu.RUnlock()
	_, templated := d.templates.Match(name)
	return templated || d.queues[name] != nil || isTemporaryNode(name)
}

// hosted reports whether an embedded broker has the queue, in any state.
func (q *queueInfo) hosted() bool {
	return slices.ContainsFunc(q.records, func(rec queuelink.Record) bool { return rec.Kind != queuelink.External })
}

// shared reports whether something other than embedded queues serves the name too. A topic's waypoint cannot keep
// subscriptions, so a topic never counts as shared.
func (q *queueInfo) shared() bool {
	return !q.isTopic() && slices.ContainsFunc(q.records, func(rec queuelink.Record) bool { return rec.Kind == queuelink.External })
}

// onlineHosts returns the reachable hosts to which a sender or a receiver of the queue must be connected.
func (d *queueDirectory) onlineHosts(q *queueInfo, sender bool) (hosts []queuelink.Host) {
	for _, rec := range q.records {
		usable := rec.Kind == queuelink.Live || rec.Kind == queuelink.Template || (rec.Kind == queuelink.Draining && !sender)
		if usable && d.route(rec.Host) != nil && !slices.Contains(hosts, rec.Host) {
			hosts = append(hosts, rec.Host)
		}
	}
	return hosts
}

// route returns the connection that leads to a host, or nil when the host is offline or unreachable.
func (d *queueDirectory) route(host queuelink.Host) *Conn {
	c, _ := d.routeAndCost(host)
	return c
}

// routeAndCost returns the cheapest connection that leads to a host, or nil if there is none. cost is 0 for a local broker, 1 over
// an edge connection, and otherwise the cost of the route plus 1.
func (d *queueDirectory) routeAndCost(host queuelink.Host) (best *Conn, cost int32) {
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
		}
		if c != nil && (best == nil || through < cost) {
			best, cost = c, through
		}
	}
	return best, cost
}
