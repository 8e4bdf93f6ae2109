package router

import (
	"cmp"
	"fmt"
	"hash/maphash"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"qdrouter/address"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/tap"
	"qdrouter/router/internal/budget"
	"qdrouter/router/internal/catalog"
	"qdrouter/router/internal/clientid"
	"qdrouter/router/internal/incident"
	"qdrouter/router/internal/merge"
	"qdrouter/router/internal/window"
	"qdrouter/router/linkstate"
)

// Router is one router: an address table and the connections whose messages it forwards.
type Router struct {
	opts      Options
	node      string // area and id, as in x-opt-qd.trace; "" on an edge router, which does not appear in traces (RT F84)
	home      address.Home
	start     time.Time
	resumedAt atomic.Int64 // when the process last resumed after a pause, in nanoseconds on the router's clock; timeouts count from then

	identity         atomic.Uint64
	connNumber       atomic.Uint64
	endedLinks       atomic.Int64  // links that have ended since the last heap trim
	redirected       atomic.Uint64 // deliveries that took a fallback
	droppedLate      atomic.Uint64 // presettled deliveries dropped at an out-link
	stop             stopState
	departures       atomic.Int64  // fair-queueing flows whose sender has left (RT F90)
	slowSettlements  atomic.Uint64 // deliveries that the router settled on behalf of a slow consumer
	autoLinks        atomic.Uint64 // number of autolinks, except those of queues
	consumerOutcomes consumerOutcomes
	traceAll         atomic.Bool
	stopping         atomic.Bool  // Close has been called
	shardPolls       atomic.Int32 // the number of running timers that poll the shards of external queues
	taps             tap.Set
	tracing          atomic.Pointer[Tracing] // the tracing settings; nil = no spans

	tableMu sync.RWMutex // guards table and unused; the core alone writes
	table   map[address.Key]*addressEntry
	unused  unusedAddresses

	catalogMu sync.RWMutex // guards the catalog's data that other goroutines read; see catalog.Config.Lock

	configMu sync.RWMutex // guards configs and patterns; the core alone writes
	configs  Roster[*AddressConfig]
	patterns address.Patterns[*AddressConfig]

	attachWindows attachWindows

	connMu sync.Mutex // guards conns
	conns  map[uint64]*Conn
	closed bool
	empty  chan struct{} // closed when the last connection has ended after Close

	links    linkRegistry
	visitors visitorSet

	heartbeats heartbeatWatch

	incidents  incidents
	budget     budget.Budget // memory for messages
	linkBudget budget.Budget // memory for the sessions and links of peers
	windows    window.Pool
	memory     memoryPressure
	trimmer    heapTrimmer
	trimming   atomic.Bool  // memory is being returned to the operating system
	trimTook   atomic.Int64 // duration of the last trim, in nanoseconds

	shards    []shard
	nextShard atomic.Uint64

	queue    eventQueue
	coreDone chan struct{}
	writers  sync.WaitGroup
	timers   timers

	linkRoutes linkRouteStatus

	nodesView atomic.Pointer[knownNodes]
	maxHops   atomic.Int32 // the topology radius

	distant *distantMovements // used by edge routers only

	uplink uplinkStatus // the state of the connection to the interior router; set on edge routers only

	neighbours atomic.Int32 // connections with a control link, which are the consumers of qdhello

	coreMu sync.Mutex // held by the goroutine that acts as the core; taken before any connection's lock
	core   core
}

// core is the control-plane state. Only the goroutine that holds coreMu may use it. Functions
// receive it through callCore or through an event.
type core struct {
	*Router
	spareEvents     []event           // spare storage for the event queue
	linkState       *linkstate.Engine // runs the routing protocol; nil unless interior
	nodes           map[string]*node
	currentControl  *receivedControl
	floodAddresses  []*addressEntry // the T addresses of the control protocol; the first is that of the link-state messages
	neighbourByLink map[linkstate.LinkID]*neighbour
	toFlush         map[*Conn]struct{}
	open            openConns
	resolver        attachResolver
	reply           attachReplyBuffer
	// entrySeq numbers the address entries in order of creation.
	entrySeq       uint64
	droppedEntries int // entries removed since the table's map was allocated
	routed         routedLinks
	edges          edgeServer
	successions    successions
	edge           *edge            // the uplinks and proxy links; nil unless this is an edge router
	catalog        *catalog.Catalog // the queue directory; set once; only methods documented so are safe outside the core
	lists          listExchanges
	waypoints      waypoints
	external       externalQueues
	queueBindings  bindingTable
	calls          map[*brokerCall]queuelink.Host // calls in progress that must fail if their broker becomes unreachable
	stopsBrokers   bool                           // the router and its brokers are about to stop
	reviewIsDue    bool                           // reviewAdmissions is scheduled
	clientIDs      *clientid.Registry
	merges         *merge.Set
	join           joinState
	distributions  distributions

	exchanges  exchangeTable
	reconnects Roster[*reconnect]
}

// New starts a router without connections.
func New(o Options) *Router {
	if o.Area == "" {
		o.Area = "0"
	}
	r := &Router{
		opts:     o,
		distant:  newDistantMovements(),
		node:     o.Area + "/" + o.ID,
		home:     address.Home{ID: o.ID, Area: o.Area, Edge: o.Mode == Edge},
		start:    time.Now(),
		table:    make(map[address.Key]*addressEntry),
		conns:    make(map[uint64]*Conn),
		empty:    make(chan struct{}),
		coreDone: make(chan struct{}),
	}
	if o.Mode == Edge {
		r.node, r.uplink.seed = "", maphash.MakeSeed()
	}
	r.SetMessageMemory(o.MessageMemory)
	r.core.init(r)
	r.heartbeats = heartbeatWatch{r: r, byConn: map[uint64]heartbeatState{}}
	r.queue.wake = make(chan struct{}, 1)
	r.shards = newShards(r)
	r.timers.init(r)
	go r.runCore()
	r.callCore((*core).startRouting)
	go r.timers.run()
	r.callCore((*core).addHeartbeatEndpoint)
	if r.core.linkState != nil {
		r.callCore((*core).scheduleLinkState)
	}
	return r
}

// init creates the parts of the core.
func (co *core) init(router *Router) {
	co.Router, co.toFlush = router, make(map[*Conn]struct{})
	co.resolver = attachResolver{home: co.home, defaultDist: co.opts.DefaultDistribution, config: co.configFor, newName: RandomName}
	co.open.init()
	co.queueBindings, co.calls = newBindingTable(co), map[*brokerCall]queuelink.Host{}
	co.catalog = newCatalog(co)
	co.lists = listExchanges{core: co, byConn: map[*Conn]*listExchange{}, byPeer: map[*directory.Peer]*listExchange{}}
	co.waypoints = newWaypoints(co)
	co.external = newExternalQueues(co)
	co.clientIDs = clientid.New(co.opts.ID, idHost{coreHost{co}})
	co.merges = merge.New(mergeHost{coreHost{co}}, co.catalog)
	co.exchanges = exchangeTable{core: co, byAddress: map[string]*exchange{}}
	co.join = joinState{core: co, held: map[*queueBinding]bool{}}
	co.edges = edgeServer{core: co}
	co.routed = routedLinks{core: co}
}

func (r *Router) logf(module string, level Level, format string, args ...any) {
	if r.opts.Log.Enabled(module, level) {
		r.opts.Log.Log(module, level, fmt.Sprintf(format, args...))
	}
}

// radius is how many hops the farthest router of the network is away (RT F52).
func (r *Router) radius() int { return int(r.maxHops.Load()) }

// hopLimit is the longest trace of a message that is not in a loop: it may name each known router
// once (RT F52). The radius is too low a limit, because a new link lowers it while messages are in
// flight on the longer path.
func (r *Router) hopLimit() int { return max(r.radius(), len(*r.nodesView.Load())) + 1 }

// nextIdentity returns the next value of the counter that links and configured entities share
// (MG 5).
func (r *Router) nextIdentity() uint64 { return r.identity.Add(1) }

// NextConnectionID returns the identity for a new connection or connection attempt.
func (r *Router) NextConnectionID() uint64 { return r.connNumber.Add(1) }

// addConn registers c. If the router is closed, it cuts c instead.
func (r *Router) addConn(c *Conn) {
	r.connMu.Lock()
	closed := r.closed
	if !closed {
		r.conns[c.opts.ID] = c
	}
	r.connMu.Unlock()
	if closed { // Close does not wait for an unregistered connection
		c.wire.Cut()
	}
}

// removeConn unregisters a connection that has ended. If it had opened, removeConn logs the close,
// records the events and notifies the core. Removing the last connection lets a waiting Close
// continue.
func (r *Router) removeConn(c *Conn, opened bool) {
	if opened {
		r.logf("ROUTER_CORE", Info, "[C%d] Connection Closed", c.opts.ID)
		r.NoteEvent(c.peerEvent(incident.ConnectionClosed, c.closeReason()))
		if c.leadsToNeighbour() && !c.reader.closed {
			c.noteCut()
		} else if c.leadsToNeighbour() {
			c.noteClosedUplink()
		}
		r.postCall(func(co *core) { co.connClosed(c) })
		if c.opts.Role == RoleInterRouter {
			r.postCall(func(co *core) { co.closeNeighbour(c) })
		}
	}
	r.connMu.Lock()
	_, known := r.conns[c.opts.ID]
	delete(r.conns, c.opts.ID)
	last := known && r.closed && len(r.conns) == 0
	r.connMu.Unlock()
	if last {
		close(r.empty)
	}
}

// allConns returns all connections, or those with the given identities, oldest first.
func (r *Router) allConns(only ...uint64) (list []*Conn) {
	r.connMu.Lock()
	for _, id := range only {
		if c := r.conns[id]; c != nil {
			list = append(list, c)
		}
	}
	if len(only) == 0 {
		list = slices.Collect(maps.Values(r.conns))
	}
	r.connMu.Unlock()
	slices.SortFunc(list, func(a, b *Conn) int { return cmp.Compare(a.opts.ID, b.opts.ID) })
	return list
}

// ShuttingDown is the error description that peers receive when the router stops.
const ShuttingDown = "router is shutting down"

// closeWait is how long a peer has to answer a close frame (CFG A28).
const closeWait = time.Second

// Close closes every connection, and then stops all goroutines. Connections that do not answer
// within a second are cut.
func (r *Router) Close() {
	r.connMu.Lock()
	if r.closed {
		r.connMu.Unlock()
		return
	}
	r.closed = true
	r.stopping.Store(true)
	n := len(r.conns)
	r.connMu.Unlock()
	r.beginStop()
	if n > 0 {
		for _, c := range r.allConns() {
			r.logf("SERVER", Info, "[C%d] Closing connection on shutdown", c.opts.ID)
			c.closeAtShutdown()
		}
		t := time.NewTimer(closeWait)
		select {
		case <-r.empty:
		case <-t.C:
		}
		t.Stop()
		for _, c := range r.allConns() {
			c.cutAtStop()
		}
		<-r.empty
	}
	r.callCore((*core).endFlushing)
	r.timers.close()
	for i := range r.shards {
		r.shards[i].flusher.stop()
	}
	r.writers.Wait()
	r.queue.mu.Lock()
	r.queue.closed = true
	r.queue.mu.Unlock()
	r.wakeCore()
	<-r.coreDone
}

// dropLink removes a link that never entered service.
func (r *Router) dropLink(l *link) {
	l.removed = true
	r.links.discard(l)
}

// retireLink removes a link that has ended, and adds its counters k to the router's totals. It
// first zeroes k.Stuck.
func (r *Router) retireLink(l *link, k *linkCounts) {
	k.Stuck = 0
	r.endedLinks.Add(1)
	r.links.retire(l, k)
}

// KillConnection cuts a connection without a close frame (RT E6, MG 7.10). by is the connection
// that made the request, for the log. It returns ErrNotFound for an unknown id, and ErrForbidden
// for an inter-router connection.
func (r *Router) KillConnection(id, by uint64) error {
	r.connMu.Lock()
	c := r.conns[id]
	r.connMu.Unlock()
	if c == nil {
		return r.killVisitor(id, by)
	}
	if c.opts.Role == RoleInterRouter {
		return ErrForbidden
	}
	c.killed.Store(true)
	r.logf("ROUTER_CORE", Info, "[C%d] Connection force-closed by request from connection [C%d]", id, by)
	c.wire.Cut()
	return nil
}
