package router

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/router/linkstate"
)

// Router is one router: an address table and the connections whose messages it forwards.
type Router struct {
	opts  Options
	node  string // area and id, as in x-opt-qd.trace; "" on an edge router, which is not in it (RT F84)
	home  address.Home
	start time.Time
	awake atomic.Int64 // since when the router has not stood still, nanoseconds on its clock

	identity    atomic.Uint64
	connNumber  atomic.Uint64
	gone        atomic.Int64  // links gone since the last trim
	redirected  atomic.Uint64 // deliveries that took a fallback
	droppedLate atomic.Uint64 // settled deliveries dropped on the way out
	autoLinks   atomic.Uint64 // how many there are
	traceAll    atomic.Bool
	stopping    atomic.Bool             // Close has been called
	tracing     atomic.Pointer[Tracing] // nil = no spans

	tableMu sync.RWMutex // guards table; the core alone writes
	table   map[address.Key]*entry

	configMu sync.RWMutex // guards configs and patterns; the core alone writes
	configs  Roster[*AddressConfig]
	patterns address.Patterns[*AddressConfig]

	connMu sync.Mutex // guards conns
	conns  map[uint64]*Conn
	closed bool
	empty  chan struct{} // closed when the last connection has gone after Close

	links    links
	visitors visitors

	beatMu sync.Mutex       // guards beats
	beats  map[uint64]heard // by connection

	failures failures
	events   events
	budget   budget // of messages
	linkRoom budget // of what peers attach
	memory   memoryKeeper
	trimmer  trimmer
	trimming atomic.Bool  // memory is being given back now
	trimTook atomic.Int64 // nanoseconds, the last time

	shards    []shard
	nextShard atomic.Uint64

	queue    eventQueue
	coreDone chan struct{}
	writers  sync.WaitGroup
	timers   timers

	linkRoutes atomic.Int64 // configured

	nodesView atomic.Pointer[knownNodes]
	maxHops   atomic.Int32 // the topology radius

	uplink atomic.Pointer[Conn]   // of an edge router, the active one
	joined atomic.Bool            // and it has all links that clients cannot do without
	cutOff atomic.Pointer[string] // of an edge router, why the active one is of no use; nil when it is
	beyond *entry                 // of an edge router, all that is not here; it does not change

	neighbours atomic.Int32 // connections with a control link, the receivers of what goes to qdhello

	coreMu sync.Mutex // held by who is the core; taken before any connection's lock
	core   core
}

// core is what one goroutine at a time decides about, and how: the one that has entered it. Functions
// that run in it are given it, by call and by events.
type core struct {
	*Router
	taken   []event           // storage for the queue's next events
	net     *linkstate.Engine // nil unless interior
	nodes   map[string]*node
	arrived *arrived
	floods  []*entry // the T addresses of the control protocol, that of link states first
	near    map[linkstate.LinkID]*neighbour
	touched map[*Conn]struct{}
	open    openConns
	judge   judge
	reply   reply
	order   uint64
	dropped int         // entries, since the table was made
	routing LinkRouting // nil without link routes
	query   LinkQuery
	strays  strays
	edge    *edge // nil but on edge routers
	queues  directory

	exchanges      Roster[*exchange]
	exchangeAt     map[string]*exchange // by their addresses, as written
	bindings       Roster[*binding]     // of all exchanges; named within each
	reconnects     Roster[*reconnect]
	warnedExchange bool
}

// New starts a router without connections.
func New(o Options) *Router {
	if o.Area == "" {
		o.Area = "0"
	}
	r := &Router{
		opts:     o,
		node:     o.Area + "/" + o.ID,
		home:     address.Home{ID: o.ID, Area: o.Area, Edge: o.Mode == Edge},
		start:    time.Now(),
		table:    make(map[address.Key]*entry),
		conns:    make(map[uint64]*Conn),
		beats:    make(map[uint64]heard),
		empty:    make(chan struct{}),
		coreDone: make(chan struct{}),
	}
	if o.Mode == Edge {
		r.node = ""
	}
	r.SetMessageMemory(o.MessageMemory)
	r.core.Router, r.core.touched = r, make(map[*Conn]struct{})
	r.core.judge = judge{home: r.home, usual: o.DefaultDistribution, config: r.configFor, newName: RandomName}
	r.core.open.init()
	r.core.queues.init(&r.core)
	r.queue.wake = make(chan struct{}, 1)
	r.shards = newShards(r)
	r.timers.init(r)
	go r.runCore()
	r.call((*core).startNet)
	go r.timers.run()
	r.call((*core).addHeartbeat)
	if r.core.net != nil {
		r.call((*core).scheduleNet)
	}
	return r
}

func (r *Router) logf(module string, level Level, format string, args ...any) {
	if r.opts.Log.Enabled(module, level) {
		r.opts.Log.Log(module, level, fmt.Sprintf(format, args...))
	}
}

// radius is how many hops the farthest router of the network is away (RT F52).
func (r *Router) radius() int { return int(r.maxHops.Load()) }

// NextIdentity draws from the one counter that links and configured entities share (MG 5).
func (r *Router) NextIdentity() uint64 { return r.identity.Add(1) }

// NextConnectionID draws the number of a new connection, or of an attempt at one.
func (r *Router) NextConnectionID() uint64 { return r.connNumber.Add(1) }

func (r *Router) addConn(c *Conn) {
	r.connMu.Lock()
	closed := r.closed
	if !closed {
		r.conns[c.o.ID] = c
	}
	r.connMu.Unlock()
	if closed { // Close does not wait for this one
		c.wire.Cut()
	}
}

func (r *Router) removeConn(c *Conn, opened bool) {
	if opened {
		r.logf("ROUTER_CORE", Info, "[C%d] Connection Closed", c.o.ID)
		r.NoteEvent(c.peer(ConnectionClosed, c.farewell()))
		if c.o.Role == RoleEdge && c.o.Incoming && !c.in.closed {
			r.NoteEvent(c.peer(RouterLost, "edge router "+c.ContainerID()+": "+c.farewell()))
		}
		r.post(event{kind: eventCall, call: func(r *core) { r.connClosed(c) }})
		if c.o.Role == RoleInterRouter {
			r.post(event{kind: eventCall, call: func(r *core) { r.closeNeighbour(c) }})
		}
	}
	r.connMu.Lock()
	_, known := r.conns[c.o.ID]
	delete(r.conns, c.o.ID)
	last := known && r.closed && len(r.conns) == 0
	r.connMu.Unlock()
	if last {
		close(r.empty)
	}
}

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
	slices.SortFunc(list, func(a, b *Conn) int { return cmp.Compare(a.o.ID, b.o.ID) })
	return list
}

// ShuttingDown is what peers are told when the router is stopped.
const ShuttingDown = "router is shutting down"

// closeWait is how long Close lets connections take to end in good order (CFG A28).
const closeWait = time.Second

// Close ends all connections, with a word to their peers, and then all goroutines. Connections
// that do not answer within a second are cut.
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
	if n > 0 {
		for _, c := range r.allConns() {
			r.logf("SERVER", Info, "[C%d] Closing connection on shutdown", c.o.ID)
			c.Close(&amqp.Error{Condition: amqp.ErrCondConnectionForced, Description: ShuttingDown})
		}
		t := time.NewTimer(closeWait)
		select {
		case <-r.empty:
		case <-t.C:
		}
		t.Stop()
		for _, c := range r.allConns() {
			c.wire.Cut()
		}
		<-r.empty
	}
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

// dropLink forgets a link that came to nothing.
func (r *Router) dropLink(l *link) {
	l.removed = true
	r.links.drop(l)
}

// retire keeps the counts of a link that is gone.
func (r *Router) retire(l *link, k *linkCounts) {
	k.Stuck = 0
	r.gone.Add(1)
	r.links.retire(l, k)
}

// KillConnection cuts a connection without a word to its peer (RT E6, MG 7.10), not one between interior routers. by is
// the connection that asked.
func (r *Router) KillConnection(id, by uint64) error {
	r.connMu.Lock()
	c := r.conns[id]
	r.connMu.Unlock()
	if c == nil {
		return r.killVisitor(id, by)
	}
	if c.o.Role == RoleInterRouter {
		return ErrForbidden
	}
	c.killed.Store(true)
	r.logf("ROUTER_CORE", Info, "[C%d] Connection force-closed by request from connection [C%d]", id, by)
	c.wire.Cut()
	return nil
}
