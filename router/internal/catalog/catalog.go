package catalog

import (
	"iter"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"qdrouter/address"
	"qdrouter/internal/base/safetext"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
)

// A Host is the router that owns the catalog; it is unrelated to [queuelink.Host], which names a
// broker. It calls the catalog, and runs the catalog's callbacks, from one goroutine at a time,
// except where a method says otherwise.
type Host interface {
	Runtime
	Surroundings

	// Advertise tells the other interior routers, or an edge router's interior router, that this
	// router has or no longer has a record, a fact about a broker or queue.
	Advertise(rec queuelink.Record, has bool)
	// RecordsDue reports that the empty [Feed] of an edge router is about to get a record.
	RecordsDue(edge Conn)
	// ListsChanged reports that the state file is out of date.
	ListsChanged()
	// StandingChanged tells a local broker to review a name. A key without a name stands for all
	// names, or for all templates.
	StandingChanged(broker string, key directory.Key)
	// ReplicaWaitChanged reports that the result of [Catalog.AwaitsReplicas] may have changed.
	ReplicaWaitChanged()
	// Changed tells the router which names may now be served by different brokers, so that it
	// updates their clients' links.
	Changed(Change)
}

// A Runtime provides the router's clock, timers, event queue and log.
type Runtime interface {
	// Now returns the time since the router's start, on a clock that does not jump.
	Now() time.Duration
	After(wait time.Duration, f func()) (stop func())
	Post(f func())
	NewName() string
	Warnf(format string, args ...any)
	Noticef(format string, args ...any)
}

// Surroundings lets the catalog query the router's routes, links and configuration. Its methods
// change nothing.
type Surroundings interface {
	// Node returns the interior router with an id, or nil.
	Node(id string) Node
	// Uplink returns an edge router's active connection, or nil.
	Uplink() Conn
	// Configured returns what the address configuration says about a name. Any goroutine may call
	// it.
	Configured(name string) (brokered, unavailable bool)
	// BoundNames returns the names that have clients at this router.
	BoundNames() iter.Seq[string]
	// CalledHosts returns the brokers with which this router has an open transaction or request.
	CalledHosts() []queuelink.Host
	// Destinations returns the destinations of a queue's ingress address.
	Destinations(name string) Destinations
	// UsesWaypoint reports whether something at this router reaches a queue through the address
	// table.
	UsesWaypoint(name string) bool
	// AllowsPrivateLinks reports whether the address configuration lets the clients of a name have
	// private links to external brokers.
	AllowsPrivateLinks(name string) bool
	// WaypointUse describes the senders and receivers that reach an external queue by ordinary
	// message routing, instead of by their own links to the broker.
	WaypointUse(name string) WaypointUse
}

// A Change lists the queue and topic names whose brokers or routes may have changed, so that the
// router must check their clients' links.
type Change struct {
	Names map[string]struct{} // the changed names; the router may keep and modify the map
	All   bool                // any name that has clients may have changed, and any broker may have become unreachable
	// MayCover, unless nil, selects the ordinary addresses that may now belong to a broker,
	// although they are not in Names.
	MayCover func(name string) bool
}

// Config holds the settings that a Catalog needs from the router that owns it.
type Config struct {
	Home     address.Home
	Interior bool
	Started  time.Time
	// IsService reports whether the router itself serves a name, whatever a template says.
	IsService func(name string) bool
	// Lock is read-locked by the methods that any goroutine may call, and locked while their data
	// changes. The host must not hold it.
	Lock *sync.RWMutex
}

// A stopFunc cancels a timer.
type stopFunc = func()

// A Catalog is one router's knowledge of the network's queues and topics.
type Catalog struct {
	host      Host
	home      address.Home
	interior  bool
	isService func(string) bool
	started   int64 // the router's start time, in Unix milliseconds

	mu    *sync.RWMutex
	names *directory.Directory
	stop  stopFunc // cancels the timer that schedules Reconcile at dueAt
	dueAt int64

	version  atomic.Uint32
	inUse    atomic.Bool
	hasLists atomic.Bool
	brokered atomic.Int32 // the number of address configurations with Brokered

	// waypointsOnly is set at an edge router whose interior router has no directory, and so offers
	// only the queues' waypoints.
	waypointsOnly bool
	// mayHaveUnbound is set while links to the catalog's names may be attached to ordinary
	// addresses, although no name has changed.
	mayHaveUnbound bool

	recordSet
	hostedBrokers
	externalQueues
	feeds
	uses               uses
	subscriptions      subscriptionIndex
	survey             topicSurvey
	neighbours         map[string]map[Conn]struct{}            // the connections to other routers, by router id
	dispatchNeighbours int                                     // the number of neighbour connections that exchange no lists
	dispatchInteriors  int                                     // the number of connections to interior routers that exchange no lists
	confirmations      map[string]func(directory.Confirmation) // the callbacks of pending confirmations, by id; see newWave
	inferences         map[string]*inference                   // the queues whose addresses have a consumer that is no known shard, by name
	requested          map[string]struct{}                     // the queues that this router needs to reach by ordinary message routing
	restricted         map[Conn]*waypointNeeds                 // the queues that each restricted edge router needs to reach that way
	changedAt          map[queuelink.Host]time.Duration        // when each broker last went offline or came online
	uplinkChangedAt    time.Duration                           // when this edge router last lost or gained its uplink
	prunedAt           time.Duration                           // when the old entries of changedAt were last removed

	// Pending work for the next call of Reconcile.
	changed      map[string]struct{}
	changedAll   bool
	reconcileDue bool
}

// New returns an empty catalog.
func New(h Host, cfg Config) *Catalog {
	c := &Catalog{
		host: h, home: cfg.Home, interior: cfg.Interior, started: cfg.Started.UnixMilli(), isService: cfg.IsService, mu: cfg.Lock,
		recordSet: newRecordSet(),
		feeds:     newFeeds(),
		subscriptions: subscriptionIndex{subscribers: map[string]map[queuelink.Host]struct{}{}, payers: map[queuelink.Record]string{},
			charges: map[string]int{}, own: map[string]*ownSubscriptions{}},
		hostedBrokers: hostedBrokers{hosted: map[string]*hostedBroker{}, standings: map[hostedName]directory.Standing{}},
		neighbours:    map[string]map[Conn]struct{}{},
		confirmations: map[string]func(directory.Confirmation){},
		inferences:    map[string]*inference{},
		requested:     map[string]struct{}{},
		restricted:    map[Conn]*waypointNeeds{},
		changedAt:     map[queuelink.Host]time.Duration{},
		changed:       map[string]struct{}{},
	}
	c.external, c.shardNames = map[string]*externalName{}, map[queuelink.Host]string{}
	c.names = directory.New(directory.Config{Router: c.home.ID, Edge: c.home.Edge, Now: c.now, InUse: c.keysInUse, HasDispatchNeighbour: c.hasDispatchNeighbour})
	return c
}

// now returns the time in Unix milliseconds, on a clock that does not jump.
func (c *Catalog) now() int64 { return c.started + c.host.Now().Milliseconds() }

func (c *Catalog) keysInUse() map[directory.Key]bool {
	keys := map[directory.Key]bool{}
	for name := range c.host.BoundNames() {
		if q := c.names.Resolve(name); q != nil {
			keys[q.Key] = true
		}
	}
	return keys
}

// change calls f with the write lock held, so that f may modify c.names, and schedules Reconcile.
func (c *Catalog) change(f func()) {
	c.mu.Lock()
	f()
	c.mu.Unlock()
	c.ScheduleReconcile()
}

// ScheduleReconcile posts a call of [Catalog.Reconcile], unless one is pending.
func (c *Catalog) ScheduleReconcile() {
	if !c.reconcileDue {
		c.reconcileDue = true
		c.host.Post(func() { c.Reconcile() })
	}
}

// Touch schedules a review of how a name is served, because the router's routes, links or
// configuration for it have changed.
func (c *Catalog) Touch(name string) {
	c.changed[name] = struct{}{}
	c.ScheduleReconcile()
}

// IsTouched reports whether a name is marked as changed, so that the next [Catalog.Reconcile] will
// review how it is served.
func (c *Catalog) IsTouched(name string) bool {
	_, touched := c.changed[name]
	return touched
}

// IsSettled reports whether all changes have been processed, so that no call of [Catalog.Reconcile]
// is pending.
func (c *Catalog) IsSettled() bool { return !c.reconcileDue }

// Reconcile processes all changes to brokers, routes and configuration since its last call, and
// reports the affected names to [Host.Changed].
func (c *Catalog) Reconcile() {
	c.update()
	c.checkDispatchInterior()
	result := Change{Names: c.changed, All: c.changedAll}
	c.changed, c.changedAll, c.reconcileDue = map[string]struct{}{}, false, false
	if result.All {
		for name := range c.inferences {
			result.Names[name] = struct{}{}
		}
		if unbound := c.mayHaveUnbound; unbound || c.names.HasTemplates() {
			result.MayCover = func(name string) bool { return unbound || !c.names.Lists(directory.Key{Name: name}) }
		}
		c.mayHaveUnbound = c.waypointsOnly
	}
	for name := range result.Names {
		c.checkExternal(name)
		c.checkWaypointUse(name)
		c.checkSharing(name)
	}
	c.checkDispatchNeighbours()
	c.host.Changed(result)
	c.reviewUses()
}

// update calls [directory.Directory.Update] until the records that announce lists agree with it,
// and adds the affected names to c.changed.
func (c *Catalog) update() {
	for again := true; again; {
		for host := range c.changedHosts {
			c.reviewHost(host)
		}
		c.reviewTemporaryHost()
		c.changedHosts = map[queuelink.Host]struct{}{}
		c.mu.Lock()
		changes := c.names.Update()
		c.mu.Unlock()
		maps.Copy(c.changed, changes.Names)
		c.changedAll = c.changedAll || changes.All
		c.reviewFeeds(&changes)
		if changes.AffectNames() {
			c.version.Add(1)
			c.useOwnNames(&changes)
			c.updateStandings(&changes)
			c.scheduleSurvey()
		}
		for _, done := range changes.Confirmed {
			c.confirmed(done)
		}
		if changes.Forgotten {
			c.purgeUnsupported()
		}
		if changes.Lists {
			c.listsChanged(changes.Stamped)
		}
		for _, b := range c.hosted {
			c.updateReplicaWait(b)
		}
		again = changes.Lists || len(c.changedHosts) > 0
	}
	if at := c.names.Due(); at != c.dueAt {
		if c.stop != nil {
			c.stop()
		}
		c.dueAt, c.stop = at, nil
		if at != 0 {
			c.stop = c.host.After(time.Duration(at-c.now())*time.Millisecond, func() {
				c.dueAt = 0
				c.ScheduleReconcile()
			})
		}
	}
}

func (c *Catalog) listsChanged(stamped []directory.Header) {
	c.announceHosted()
	c.announceSponsored(stamped)
	c.hasLists.Store(!c.names.IsEmpty())
	c.updateInUse()
	if c.interior {
		c.setOrigin(capableRecord(c.home.ID), origin{}, c.names.KnowsBroker())
	}
	c.host.ListsChanged()
}

func (c *Catalog) updateInUse() {
	// A restricted site may know no broker, and yet send to the temporary node of one.
	c.inUse.Store(len(c.hostsOfRouter) > 0 || c.brokered.Load() > 0 || c.names.KnowsBroker() || c.names.IsRestricted())
}

// Brokered returns the number of address configurations with Brokered set; see
// [Catalog.CountBrokered].
func (c *Catalog) Brokered() int { return int(c.brokered.Load()) }

// CountBrokered counts an added (n is 1) or removed (n is -1) address configuration that makes
// clients wait for a broker, and schedules a review of all names.
func (c *Catalog) CountBrokered(n int32) {
	c.brokered.Add(n)
	c.updateInUse()
	c.version.Add(1)
	c.changedAll, c.mayHaveUnbound = true, true
	c.ScheduleReconcile()
}

// Load adds the content of the state file. It must be called before any broker is described.
func (c *Catalog) Load(file []byte) (err error) {
	c.change(func() { err = c.names.Load(file) })
	if !c.home.Edge { // the file may date from when this router was an edge router
		c.names.SetRelayed(false)
	}
	return err
}

// Forget makes all routers forget the list of an offline broker; see [directory.Directory.Forget].
func (c *Catalog) Forget(id directory.ID) (err error) {
	c.change(func() { err = c.names.Forget(id) })
	return err
}

// BrokerName returns the name by which management selects a broker of the network: ROUTER:BROKER.
func BrokerName(h queuelink.Host) string {
	router, broker := h.Names()
	return router + ":" + broker
}

// ForgetCommand returns the command that forgets a broker.
func ForgetCommand(h queuelink.Host) string {
	return safetext.NewCommand("qdmanage", "forget").Option("--name", BrokerName(h)).String()
}
