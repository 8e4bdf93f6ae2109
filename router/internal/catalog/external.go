package catalog

import (
	"slices"
	"sync/atomic"
	"time"

	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/gate"
)

// externalQueues is what the catalog knows about the queues of external brokers, which are in no
// broker's list. Records say which names they have, which brokers are online, and whether a client
// with its own link to a broker would miss a source or destination that only ordinary message
// routing reaches (QUEUE 12.2, 12.3).

type externalQueues struct {
	external      map[string]*externalName // the queues of external brokers, by name; changed with the catalog's lock held
	hasExternal   atomic.Bool
	shardNames    map[queuelink.Host]string
	dispatchUntil time.Duration // until this time, an interior neighbour of Qpid Dispatch that has disconnected still counts

	hadBrokerPath bool // a BrokerPath record was seen; never cleared, as messages can wait for a lost router
	uplinkIgnores bool // the interior router does not use this edge router's records
}

type externalName struct {
	records    int // the number of records that declare the name or advertise one of its shards
	shards     []queuelink.Host
	doubtUntil time.Duration // when an unexplained destination makes clients share one link; 0 = none
	limited    bool          // this edge router's policy allows no more per-client links; see ShareAtEdge
	absences   map[queuelink.Kind]*absence
}

// An absence retains an external queue's record after the router that sent it is lost, so that
// clients wait for that router to return.
type absence struct {
	router         string        // the id of the lost router; "" = any uplink
	since, missing time.Duration // when the router was lost, and when it was last seen to be unreachable
}

// absenceLimit is how long an interior router's receivers wait for a lost router. They need a limit
// because the interior router cannot see whether the name has got a new source.
const absenceLimit = 15 * time.Minute

// WaypointUse says whether an external queue's address has other destinations or sources than its
// clients and the autolinks that give each client its own link. Only ordinary message routing
// reaches those.
type WaypointUse struct {
	Destination, Source bool
	Routers             []Node // the other routers that advertise a destination for the name
}

// Serving returns the queue, topic or template that serves a name for a client's sender or
// receiver, or nil. Unlike [Catalog.Lookup], it also returns an external broker's queue if the
// client gets its own links to that broker.
func (c *Catalog) Serving(name string, sender bool) *directory.Name {
	q, x := c.Lookup(name), c.external[name]
	declared, shared := queuelink.ExternalIn, queuelink.SharedIn
	if sender {
		declared, shared = queuelink.ExternalOut, queuelink.SharedOut
	}
	if q != nil || x == nil || !c.has(declared, name) || c.has(shared, name) || !c.host.AllowsPrivateLinks(name) {
		return q
	}
	return directory.External(name, slices.DeleteFunc(slices.Clone(x.shards), func(host queuelink.Host) bool {
		forSenders, _ := host.ExternalNode()
		return forSenders != sender || !c.IsOnline(host)
	}))
}

func (c *Catalog) has(kind queuelink.Kind, name string) bool {
	return c.records[queuelink.Record{Kind: kind, Name: name}] != nil
}

// HasExternal reports whether any external queue is known. Any goroutine may call it.
func (c *Catalog) HasExternal() bool { return c.hasExternal.Load() }

// IsExternal reports whether name is the queue of an external broker. Any goroutine may call it.
func (c *Catalog) IsExternal(name string) bool {
	if !c.HasExternal() {
		return false
	}
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.external[name] != nil
}

// DeclareExternal advertises, or with has false withdraws, that one of this router's autolinks
// gives each sender, or each receiver, of a name its own link to an external broker.
func (c *Catalog) DeclareExternal(name string, forSenders, has bool) {
	rec := queuelink.Record{Kind: queuelink.ExternalIn, Name: name}
	if forSenders {
		rec.Kind = queuelink.ExternalOut
	}
	c.setOrigin(rec, origin{}, has)
}

// DeclareBrokerPath tells the network that this router may pass sends to an external broker.
func (c *Catalog) DeclareBrokerPath() {
	c.setOrigin(queuelink.Record{Kind: queuelink.BrokerPath}, origin{}, true)
}

// KnowsBrokerPath reports whether messages in the network may reach an external broker: a router
// has called [Catalog.DeclareBrokerPath], or has declared an external queue.
func (c *Catalog) KnowsBrokerPath() bool { return c.hadBrokerPath || c.HasExternal() }

// SetShard advertises or withdraws host, a connection to an external broker on which clients can
// have their own links to the queue name. conn is that connection.
func (c *Catalog) SetShard(name string, host queuelink.Host, conn Conn, online bool) {
	c.setOrigin(queuelink.Record{Kind: queuelink.ExternalShard, Host: host, Name: name}, origin{peer: conn}, online)
}

// ShareAtEdge makes this edge router's clients of an external queue share one link instead of
// having one each, until the router gets a new uplink. Call it when the uplink's policy allows no
// more links.
func (c *Catalog) ShareAtEdge(name string) {
	if x := c.external[name]; x != nil {
		x.limited = true
		c.checkSharing(name)
	}
}

// UplinkTakesExternal says whether the new uplink uses this edge router's records of external
// queues.
func (c *Catalog) UplinkTakesExternal(takes bool) {
	c.uplinkIgnores = !takes
	for _, x := range c.external {
		x.limited = false
	}
	c.TouchExternal()
}

// TouchExternal schedules a review of how each external broker's queue is served.
func (c *Catalog) TouchExternal() {
	for name := range c.external {
		c.version.Add(1)
		c.Touch(name)
	}
}

// StatesExternal reports whether this router accepts an edge router's records of external queues.
// The edge router must support per-client links, be unrestricted, and belong to no tenant.
func StatesExternal(edge Conn) bool {
	who := edge.Principal()
	return edge.ExchangesLists() && !who.Trust.IsConfined() && who.Tenant == ""
}

// onlineRecord returns the record whose origins give the route to an embedded broker or an external
// shard.
func (c *Catalog) onlineRecord(host queuelink.Host) queuelink.Record {
	if name, external := c.shardNames[host]; external {
		return queuelink.Record{Kind: queuelink.ExternalShard, Host: host, Name: name}
	}
	return queuelink.Record{Kind: queuelink.Online, Host: host}
}

func declares(k queuelink.Kind) bool { return k == queuelink.ExternalOut || k == queuelink.ExternalIn }

// indexExternal updates c.external when a record that declares an external queue, or advertises one
// of its shards, appears or disappears.
func (c *Catalog) indexExternal(rec queuelink.Record, exists bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.external[rec.Name] == nil {
		c.external[rec.Name] = &externalName{absences: map[queuelink.Kind]*absence{}}
	}
	x := c.external[rec.Name]
	if exists {
		x.records++
	} else {
		x.records--
	}
	switch i, _ := slices.BinarySearch(x.shards, rec.Host); {
	case rec.Host == "":
	case exists:
		x.shards, c.shardNames[rec.Host] = slices.Insert(x.shards, i, rec.Host), rec.Name
	default:
		x.shards = slices.Delete(x.shards, i, i+1)
		delete(c.shardNames, rec.Host)
	}
	if x.records == 0 {
		delete(c.external, rec.Name)
	}
	c.hasExternal.Store(len(c.external) > 0)
}

// keepExternal retains the record that declares an external queue when its origin is lost, so that
// the queue's clients wait for that router. An edge router also retains the uplink's SharedOut and
// SharedIn records.
func (c *Catalog) keepExternal(rec queuelink.Record, from origin) {
	x, shares := c.external[rec.Name], rec.Kind == queuelink.SharedOut || rec.Kind == queuelink.SharedIn
	if x == nil || !(declares(rec.Kind) || (shares && from.kind == originUplink)) {
		return
	}
	a := &absence{since: c.host.Now(), missing: c.host.Now()}
	switch from.kind {
	case originNode:
		a.router = from.node().ID()
	case originEdge:
		a.router = from.conn().Principal().Container
	}
	x.absences[rec.Kind] = a
	c.setOrigin(rec, origin{kind: originAbsent}, true)
	if c.home.Edge || rec.Kind != queuelink.ExternalOut { // an interior router sees every new destination, and so needs no limit
		c.watchAbsence(x, rec, a)
	}
}

// watchAbsence drops a retained record once its router has been back for
// timing.AbsentBrokerPatience, which gives the router time to reach its broker. An interior router
// also drops it after absenceLimit.
func (c *Catalog) watchAbsence(x *externalName, rec queuelink.Record, a *absence) {
	now, n := c.host.Now(), c.host.Node(a.router)
	if (n == nil || !isReachable(n)) && len(c.neighbours[a.router]) == 0 && c.host.Uplink() == nil {
		a.missing = now
	}
	switch {
	case x.absences[rec.Kind] != a:
	case now-a.missing > timing.AbsentBrokerPatience, !c.home.Edge && now-a.since > absenceLimit:
		c.endAbsence(x, rec)
	default:
		c.host.After(timing.AbsentBrokerPatience/12, func() { c.watchAbsence(x, rec, a) })
	}
}

func (c *Catalog) endAbsence(x *externalName, rec queuelink.Record) {
	delete(x.absences, rec.Kind)
	c.setOrigin(rec, origin{kind: originAbsent}, false)
}

// reviewAbsences stops retaining the records of name that have another origin again. It stops
// retaining all of them if the configuration no longer allows per-client links to the broker for
// the name.
func (c *Catalog) reviewAbsences(x *externalName, name string) {
	for kind := range x.absences {
		if len(c.originsOf(name, kind)) > 1 || !c.host.AllowsPrivateLinks(name) {
			c.endAbsence(x, queuelink.Record{Kind: kind, Name: name})
		}
	}
}

// checkDispatchInterior tells the network whether an interior neighbour is Qpid Dispatch, which relays
// no per-client links to external brokers.
func (c *Catalog) checkDispatchInterior() {
	c.setOrigin(queuelink.Record{Kind: queuelink.DispatchRouter}, origin{}, (c.dispatchInteriors > 0 || c.host.Now() < c.dispatchUntil) && c.HasExternal())
}

// HasDispatchInterior reports whether the network is known to have an interior router of Qpid
// Dispatch.
func (c *Catalog) HasDispatchInterior() bool { return c.has(queuelink.DispatchRouter, "") }

// dispatchInteriorLeft handles the loss of an interior neighbour of Qpid Dispatch. The neighbour
// still counts for timing.DispatchInteriorMemory, so that clients need not move twice if it is only
// restarting.
func (c *Catalog) dispatchInteriorLeft() {
	c.dispatchInteriors--
	c.dispatchUntil = c.host.Now() + timing.DispatchInteriorMemory
	c.host.After(timing.DispatchInteriorMemory, c.checkDispatchInterior)
}

func isDispatchInterior(conn Conn) bool {
	return conn.Principal().Role != gate.Edge && !conn.ExchangesLists()
}

// checkSharing updates the SharedOut and SharedIn records, which make the clients of an external
// queue share the autolinks instead of having their own links to the broker. Records caused by this
// router's own sources and destinations are advertised to the network. Inferred records apply only
// to this router and its edge routers.
func (c *Catalog) checkSharing(name string) {
	var use WaypointUse
	var both bool
	if x := c.external[name]; x != nil {
		use = c.host.WaypointUse(name)
		ignored := c.uplinkIgnores && slices.Contains(c.originsOf(name, queuelink.ExternalOut, queuelink.ExternalIn), origin{})
		both = c.hasUnexplained(x, name, use.Routers) || x.limited || ignored || c.HasDispatchInterior() || !c.host.AllowsPrivateLinks(name)
		c.reviewAbsences(x, name)
	} else if !c.has(queuelink.SharedOut, name) && !c.has(queuelink.SharedIn, name) {
		return // only a name that was external has records to withdraw
	}
	out, in := queuelink.Record{Kind: queuelink.SharedOut, Name: name}, queuelink.Record{Kind: queuelink.SharedIn, Name: name}
	c.setOrigin(out, origin{}, use.Destination)
	c.setOrigin(in, origin{}, use.Source)
	c.setOrigin(out, origin{kind: originInferred}, both)
	c.setOrigin(in, origin{kind: originInferred}, both)
}

// hasUnexplained reports whether, for at least externalGrace, one of routers has advertised a
// destination for name without an ExternalOut or SharedOut record that explains it.
func (c *Catalog) hasUnexplained(x *externalName, name string, routers []Node) bool {
	stated := c.originsOf(name, queuelink.ExternalOut, queuelink.SharedOut)
	if !slices.ContainsFunc(routers, func(n Node) bool {
		return isReachable(n) && !slices.Contains(stated, origin{kind: originNode, peer: n})
	}) {
		x.doubtUntil = 0
		return false
	}
	if x.doubtUntil == 0 {
		x.doubtUntil = c.host.Now() + externalGrace
		c.host.After(externalGrace, func() { c.Touch(name) })
	}
	return c.host.Now() >= x.doubtUntil
}

func (c *Catalog) originsOf(name string, kinds ...queuelink.Kind) (all []origin) {
	for _, kind := range kinds {
		if s := c.records[queuelink.Record{Kind: kind, Name: name}]; s != nil {
			all = append(all, s.origins...)
		}
	}
	return all
}
