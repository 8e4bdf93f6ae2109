package linkstate

import (
	"fmt"
	"slices"
	"time"
)

const (
	tickInterval = time.Second // the period of the protocol's regular work (IR 2.6)
	// Paths are computed this long after another router's link state has changed, so that related
	// changes are computed together. The delay grows with the size of the network, up to a tick.
	computeDelay = 50 * time.Millisecond
	computeSize  = 50 // the delay grows by computeDelay for every computeSize routers
)

// Config describes the engine's router. It does not change.
type Config struct {
	ID       string // the router's id
	Instance int64  // differs at every start and is never 0, such as the start time (IR 2.11)
	Process  uint64 // distinguishes the router from a clone with the same id and instance (IR 1.11); 0 = unset

	// Start is the earliest time for the first HELLO; the zero time means at once. If Instance is
	// the second that begins at Start, it is unique: a process that exited earlier never announced
	// it.
	Start time.Time

	// The timers of the configuration (IR 2.6); 0 means the default.
	HelloInterval  time.Duration // the time between HELLOs, in whole ticks; default 1 s
	HelloMaxAge    time.Duration // the silence after which a neighbour is lost; default 3 s
	RAInterval     time.Duration // the time between router advertisements; default 30 s
	RAIntervalFlux time.Duration // the time between advertisements after a topology change; default 4 s
	RemoteLSMaxAge time.Duration // the silence after which another router's link state expires; default 60 s

	// Enabled selects the log lines to produce; nil means all. Other lines are not formatted,
	// because they are long in a large network.
	Enabled func(Module, Level) bool
}

// An Engine is one router's part in the router control protocol.
type Engine struct {
	cfg     Config
	now     time.Time // time of the event being handled
	actions []Action  // the actions that the current event has produced so far

	due        time.Time // next tick
	computeAt  time.Time // when to compute paths before the next tick; zero = at the tick
	ticks      int64
	helloTicks int64 // value of ticks at the last HELLO
	lastRA     time.Time

	links     map[LinkID]*link
	linkCount int           // number of links that have ever come up
	heard     []heardRouter // routers whose HELLO arrived recently, in order of first arrival

	nodes   []*node // the other routers, in order of discovery
	byID    map[string]*node
	byIndex []*node // the other routers by index; entry 0 is this router, always nil
	peers   []Peer  // this router's link state; replaced, never modified
	lsSeq   int64
	paths   paths

	owedRA         bool // a neighbour's link was replaced, so an RA sent on the old one may be lost
	ownChanged     bool // peers differs from the link state that lsSeq announced
	eager          bool // request addresses without waiting for an advertisement; see SetEager
	noTransit      bool // the advertised costs include transitPenalty
	recompute      bool
	advertisedLoss bool // the loss of a neighbour was advertised since the last tick
	advertisedGain bool // another change of this router's link state was advertised since the last tick
	flux           bool
	lastChange     time.Time // when the paths were last recomputed after a change of the topology

	radius, reportedRadius int // hops to the most distant router, as computed and as last reported to the owner
	loggedCosts            string

	local       localAddresses
	dupReported bool            // another router with this router's id was reported
	incompat    map[string]bool // the routers whose unsupported protocol version has been logged
}

// heardRouter records the latest HELLO of a router.
type heardRouter struct {
	id string
	at time.Time
}

// New returns an engine with no links. Its first tick is due at the configured start.
func New(cfg Config) *Engine {
	def := func(d *time.Duration, v time.Duration) {
		if *d == 0 {
			*d = v
		}
	}
	def(&cfg.HelloInterval, time.Second)
	def(&cfg.HelloMaxAge, 3*time.Second)
	def(&cfg.RAInterval, 30*time.Second)
	def(&cfg.RAIntervalFlux, 4*time.Second)
	def(&cfg.RemoteLSMaxAge, 60*time.Second)
	e := &Engine{
		cfg:      cfg,
		due:      cfg.Start,
		links:    make(map[LinkID]*link),
		byID:     make(map[string]*node),
		byIndex:  make([]*node, 1),
		incompat: make(map[string]bool),
		local:    localAddresses{entries: make(map[string]*localAddr)},
	}
	e.paths.add(0, cfg.ID)
	return e
}

// Due returns when the next Tick is due. The zero time means at once. Any step may change it.
func (e *Engine) Due() time.Time {
	due := e.due
	if !e.computeAt.IsZero() && e.computeAt.Before(due) {
		due = e.computeAt
	}
	if at := e.local.flushAt(len(e.nodes), e.announceDelay()); !at.IsZero() && at.Before(due) {
		due = at
	}
	return due
}

// Step handles one event at time now, which must never decrease, and appends the resulting actions
// to actions.
func (e *Engine) Step(now time.Time, ev Event, actions []Action) []Action {
	e.now, e.actions = now, actions
	switch ev := ev.(type) {
	case Tick:
		e.tick()
	case LinkUp:
		e.linkUp(ev)
	case LinkDown:
		e.linkDown(ev.Link)
	case Received:
		e.receive(ev)
	case LocalAdded:
		e.local.add(ev.Key, ev.Treatment, e)
	case LocalRemoved:
		e.local.remove(ev.Key, e)
	case AnnounceNow:
		e.local.since = e.now.Add(-flushDelay)
	case AvoidTransit:
		e.avoidTransit()
	default:
		panic(fmt.Sprintf("linkstate: unknown event %T", ev))
	}
	actions, e.actions = e.actions, nil
	return actions
}

// tick does the periodic work in the order of IR 2.6: HELLO, RA, topology, then mobile addresses.
// At most one RA is sent, and it is sent last. The address updates that it announces then precede
// it, so that no router requests them needlessly (IR 2.8).
//
// A tick before the regular time only computes paths or announces addresses.
func (e *Engine) tick() {
	if e.now.Before(e.due) {
		e.tickEarly()
		return
	}
	if late := e.now.Sub(e.due); late > tickInterval && e.ticks > 0 {
		e.discountPause(late)
	}
	e.due = e.due.Add(tickInterval)
	if !e.due.After(e.now) {
		e.due = e.now.Add(tickInterval)
	}
	e.advertisedLoss, e.advertisedGain = false, false
	e.tickHello()
	interval := e.cfg.RAInterval
	if e.inFlux() {
		interval = e.cfg.RAIntervalFlux
	}
	advertise := e.owedRA || e.now.Sub(e.lastRA) >= interval
	e.expireNodes()
	advertise = e.commitChanges() || advertise
	e.sendRequests()
	advertise = e.announceIfDue() || advertise
	if advertise {
		e.sendRA()
	}
}

// announceIfDue announces address changes if their delay has passed, and reports whether it sent
// any.
func (e *Engine) announceIfDue() bool {
	at := e.local.flushAt(len(e.nodes), e.announceDelay())
	return !at.IsZero() && !e.now.Before(at) && e.local.flush(e)
}

// tickEarly computes paths and announces addresses between regular ticks. It also advertises a
// change of this router's link state, but only once between two ticks. Links that come up one after
// another, as when a host starts, wait for the next tick.
func (e *Engine) tickEarly() {
	advertise := false
	if !e.computeAt.IsZero() && !e.now.Before(e.computeAt) {
		if e.ownChanged && !e.advertisedGain {
			e.advertisedGain = true
			e.commitChanges()
			e.sendRequests()
			advertise = true
		} else if e.computePaths() {
			e.sendRequests()
		}
	}
	if e.announceIfDue() || advertise {
		e.sendRA()
	}
}

// receive passes a control message to the handler for its type. It ignores a message whose protocol
// version is not supported.
func (e *Engine) receive(ev Received) {
	switch m := ev.Message.(type) {
	case *Hello:
		if e.compatible(m, m.ID, m.Version) {
			e.logf(moduleHello, Trace, "RCVD: %s", m)
			e.helloReceived(ev.Link, m)
		}
	case *RA:
		if e.compatible(m, m.ID, m.Version) {
			e.logf(moduleLS, Trace, "RCVD: %s", m)
			e.raReceived(m, ev.Trace, ev.Link)
		}
	case *LSU:
		if e.compatible(m, m.ID, m.Version) {
			e.logf(moduleLS, Trace, "RCVD: %s", m)
			e.lsuReceived(m)
		}
	case *LSR:
		if e.compatible(m, m.ID, m.Version) {
			e.logf(moduleLS, Trace, "RCVD: %s", m)
			e.lsrReceived(m)
		}
	case *MAR:
		e.marReceived(m)
	case *MAU:
		e.mauReceived(m)
	default:
		panic(fmt.Sprintf("linkstate: unknown message %T", m))
	}
}

// compatible reports whether the protocol version of m is supported (IR 2.5), and warns once for
// each router if not. MAR and MAU use mobileCompatible.
func (e *Engine) compatible(m Message, id string, version int64) bool {
	if version <= protocolVersion {
		return true
	}
	if !e.incompat[id] {
		e.incompat[id] = true
		e.logf(moduleRouter, Warning, "Received %s at protocol version %d from %s.  Ignoring.", m.Opcode(), version, id)
	}
	return false
}

// emit adds a to the actions that the current Step returns.
func (e *Engine) emit(a Action) { e.actions = append(e.actions, a) }

func (e *Engine) enabled(m Module, l Level) bool { return e.cfg.Enabled == nil || e.cfg.Enabled(m, l) }

func (e *Engine) logf(m Module, l Level, format string, args ...any) {
	if e.enabled(m, l) {
		e.emit(Log{m, l, fmt.Sprintf(format, args...)})
	}
}

// sendRA sends a router advertisement to all routers, and restarts the RA interval.
func (e *Engine) sendRA() {
	e.lastRA, e.owedRA = e.now, false
	m := &RA{Process: e.cfg.Process, ID: e.cfg.ID, Version: protocolVersion, Area: defaultArea, Instance: e.cfg.Instance, LSSeq: e.lsSeq, MobileSeq: e.local.seq}
	e.emit(Send{Scope: ToAll, Message: m})
	e.logf(moduleLS, Trace, "SENT: %s", m)
}

// sendLSR requests the link state of n, and records the request for retries.
func (e *Engine) sendLSR(n *node) {
	n.lsr = n.lsr.sent(n.lsSeq, n.raLSSeq, e.now, lsrRetry)
	m := &LSR{ID: e.cfg.ID, Version: protocolVersion, Area: defaultArea}
	e.emit(Send{Scope: ToRouter, Router: n.id, Message: m})
	e.logf(moduleLS, Trace, "SENT: %s to: %s", m, n.id)
}

// sendMAR requests the mobile address updates of n after n.mobileSeq, and records the request for
// retries.
func (e *Engine) sendMAR(n *node) {
	n.mar = n.mar.sent(n.mobileSeq, n.raMobileSeq, e.now, marRetry)
	m := &MAR{ID: e.cfg.ID, Version: protocolVersion, Area: defaultArea, HaveSeq: n.mobileSeq}
	if n.mobileInDoubt() {
		// A router without addresses never answers, so the delay grows.
		m.HaveSeq = 0
		n.confirmAt = e.now.Add(min(max(marRetry, e.now.Sub(n.restartedAt)/2), maxRetry))
	}
	e.emit(Send{Scope: ToRouterMobile, Router: n.id, Message: m})
	e.logf(moduleMA, Debug, "Send MAR request to router %s, have_seq=%d, fanout=%d", n.id, m.HaveSeq, min(1, int(n.outLink())))
}

// NodeInfo is what management shows of a router (IR 2.18).
type NodeInfo struct {
	ID              string
	Index           int
	ProtocolVersion int64 // the router's routing protocol version; -1 = not known yet
	Instance        int64 // a number that differs at each start of the router; 0 = not known yet
	LinkState       []string
	NextHop         string // the next router's id; "(self)" for this router, "" when reached over its own link
	Process         uint64 // another router's Config.Process; 0 for this router, or if unknown
	Origins         Set    // the valid origins, by Index
	Address         string
	RouterLink      LinkID    // the direct connection to the router; 0 = not a neighbour
	Cost            int64     // the cost of the path to the router; -1 = not known
	LastTopoChange  time.Time // when the topology last changed; only in this router's own entry; zero = never
}

// Nodes returns this router and the others in the order they became known.
func (e *Engine) Nodes() []NodeInfo {
	infos := []NodeInfo{{
		ID: e.cfg.ID, ProtocolVersion: protocolVersion, Instance: e.cfg.Instance, LinkState: peerIDs(e.peers),
		NextHop: "(self)", Address: "amqp:/_topo/" + defaultArea + "/" + e.cfg.ID, Cost: -1, LastTopoChange: e.lastChange,
	}}
	for _, n := range e.nodes {
		info := NodeInfo{
			ID: n.id, Index: n.index, ProtocolVersion: n.version, Instance: n.instance, LinkState: peerIDs(n.peers),
			Origins: n.route.Origins, Address: "amqp:/_topo/" + defaultArea + "/" + n.id, Cost: -1,
			NextHop: n.route.NextHop, RouterLink: n.route.Link,
		}
		if ra := n.currentRA(); ra != nil {
			info.Process = ra.Process
		}
		if n.route.Reachable() {
			info.Cost = n.route.Cost
		}
		infos = append(infos, info)
	}
	return infos
}

func peerIDs(peers []Peer) []string {
	ids := make([]string, len(peers))
	for i, p := range peers {
		ids[i] = p.ID
	}
	return ids
}

// originIDs returns the sorted ids of a set of valid origins, without this router.
func (e *Engine) originIDs(s Set) []string {
	ids := make([]string, 0, s.Len())
	s.each(func(i int) {
		if i > 0 {
			ids = append(ids, e.byIndex[i].id)
		}
	})
	slices.Sort(ids)
	return ids
}
