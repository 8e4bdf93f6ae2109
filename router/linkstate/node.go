package linkstate

import (
	"time"
)

// A node is the record of another router (IR 2.9).
type node struct {
	id             string
	index          int
	version        int64 // the router's protocol version; -1 = not known
	instance       int64
	instanceKnown  bool
	formerInstance int64 // the previous instance
	formerReturns  int   // how often the previous instance has reappeared

	restartedAt time.Time // when the router's current process replaced an earlier process

	// rival is the instance in the router's last LSU if that differs from the stored instance, or
	// else 0. rivalAt is when the first LSU of the rival arrived.
	rival   int64
	rivalAt time.Time

	// The connections on which the last messages of instance and of formerInstance arrived.
	via, formerVia LinkID

	links []*link // the direct links to the router
	link  *link   // the link in use; nil unless it is a neighbour

	peers       []Peer // the router's link state: its neighbours and link costs
	lsSeq       int64  // the sequence number of peers; 0 = none
	refreshedAt time.Time

	ras []*acceptedRA // the last advertisement of each of its processes, most recent first

	// The sequence numbers in the router's last RA, and the state of the requests for the link
	// state and addresses that they announce.
	raLSSeq, raMobileSeq int64
	regressedAt          time.Time // since when the advertised numbers are below the stored numbers; zero = they are not
	needLSR, needMAR     bool
	owedLSU              bool // the router's LSR arrived before there was a route for the answer
	lsr, mar             backoff
	eagerRequests        int       // the number of requests sent without waiting for an advertisement; see SetEager
	eagerAt              time.Time // when requestEagerly last caused a MAR
	marOutstanding       bool      // a MAR that an out-of-sequence MAU caused is unanswered

	mobileSeq     int64
	mobile        map[string]Treatment // the addresses for which the router has consumers
	unidentified  bool                 // mobile includes the changes of a MAU whose process is unknown
	confirmed     bool                 // an absolute MAU has agreed with mobile since the router restarted
	confirmAt     time.Time            // when to request all addresses, because mobile is in doubt; zero = no doubt
	versionLogged bool

	orphanTicks int // ticks without any evidence that the router exists; never reset (IR 9.9)

	// The path as last computed. Without a path, inbound is -1 and the other fields are zero.
	nextHop *node // the next router on the path; nil if it is reached directly or is unreachable
	cost    int64
	hops    int
	origins Set
	inbound int

	route Node // the route to the router, as last reported to the engine's owner
}

// outLink returns the connection towards n, or 0. If the next hop has just lost its link, the
// direct link to n is used.
func (n *node) outLink() LinkID {
	if n.nextHop != nil && n.nextHop.link != nil {
		return n.nextHop.link.id
	}
	if n.link != nil {
		return n.link.id
	}
	return 0
}

// learnNode returns the record of a router, which it creates if necessary, and fills in the version
// and instance if they are unknown.
func (e *Engine) learnNode(id string, version, instance int64) *node {
	n := e.ensureNode(id)
	if n.version < 0 {
		n.version = version
	}
	if !n.instanceKnown {
		n.instanceKnown, n.instance = true, instance
	}
	return n
}

// ensureNode returns the record of a router. If there is none, it creates one with unknown version
// and instance.
func (e *Engine) ensureNode(id string) *node {
	if n := e.byID[id]; n != nil {
		return n
	}
	index := 1
	for index < len(e.byIndex) && e.byIndex[index] != nil {
		index++
	}
	n := &node{id: id, index: index, version: -1, needLSR: true, inbound: -1}
	n.route = Node{ID: id, Index: index, Inbound: -1}
	if index == len(e.byIndex) {
		e.byIndex = append(e.byIndex, n)
	} else {
		e.byIndex[index] = n
	}
	e.byID[id] = n
	e.nodes = append(e.nodes, n)
	e.paths.add(index, id)
	e.emit(RouterAdded{id, index})
	e.logf(moduleRouter, Trace, "Node %s created: maskbit=%d", id, index)
	return n
}

// removeNode discards the record of a router that has already been removed from e.nodes.
func (e *Engine) removeNode(n *node) {
	e.flushMobile(n)
	for _, o := range e.nodes {
		if o.nextHop == n {
			o.nextHop = nil
		}
	}
	delete(e.byID, n.id)
	e.byIndex[n.index] = nil
	e.paths.remove(n.index)
	e.emit(RouterRemoved{n.id, n.index})
	e.logf(moduleRouter, Trace, "Node %s deleted", n.id)
}

// duplicateReturns is how often a previous instance must reappear to count as a second router. A
// single reappearance may be a delayed message.
const duplicateReturns = 2

// checkInstance discards the state of n if instance differs from the stored one, because that
// router has restarted (IR 2.11). If two instances keep alternating, it reports a duplicate id. via
// is the link on which the message arrived.
func (e *Engine) checkInstance(n *node, instance, version int64, via LinkID) {
	if n.instance == instance {
		n.via = via
		return
	}
	if instance == n.formerInstance {
		n.formerReturns++
	}
	n.formerInstance, n.formerVia, n.via = n.instance, n.via, via
	n.instance, n.version = instance, version
	e.discardState(n)
	if n.formerReturns < duplicateReturns {
		e.logf(moduleRouter, Info, "Detected Restart of Router Node %s", n.id)
	} else {
		e.reportDuplicate(n, n.formerVia, n.via)
	}
}

// discardState forgets the link state and the addresses that another process of n has sent.
func (e *Engine) discardState(n *node) {
	n.restartedAt, n.rival = e.now, 0
	e.setPeers(n, nil, 0)
	n.raLSSeq, n.raMobileSeq = 0, 0
	n.regressedAt = time.Time{}
	n.marOutstanding = false
	e.flushMobile(n)
	n.needLSR = true
}

// doubtProcess handles a message from a process of n other than the current process. Messages do
// not show which process is live, so doubtProcess schedules an LSR, which only a live process
// answers. It also schedules a request for the addresses if a MAU of the other process may have
// been applied.
func (e *Engine) doubtProcess(n *node) {
	n.needLSR = true
	if n.unidentified {
		n.doubtAddresses(e.now.Add(marRetry))
		e.noteRegression(n)
	}
}

// checkRival handles an LSU whose instance differs from the stored instance. The first of these
// LSUs may be late, so the LSR is repeated. If the same instance answers again, it is live and
// becomes the current instance: either a late RA of an exited process had replaced it, or its RAs
// were lost.
func (e *Engine) checkRival(n *node, m *LSU) {
	if m.Instance != n.rival {
		n.rival, n.rivalAt = m.Instance, e.now
	}
	if !n.lsr.at.After(n.rivalAt) {
		e.doubtProcess(n)
		return
	}
	n.formerInstance, n.formerVia = n.instance, n.via
	n.instance, n.version = m.Instance, m.Version
	e.discardState(n)
	if ra := n.currentRA(); ra != nil {
		n.raLSSeq, n.raMobileSeq, n.via = ra.LSSeq, ra.MobileSeq, ra.via
	}
	n.needMAR = true
	e.logf(moduleRouter, Info, "Router Node %s answers with instance %d, not %d", n.id, n.instance, n.formerInstance)
}

// reportDuplicate reports, once, that two routers have the id of n, and the links on which they
// were heard.
func (e *Engine) reportDuplicate(n *node, one, other LinkID) {
	if n.formerReturns <= duplicateReturns {
		n.formerReturns = duplicateReturns + 1
		e.logf(moduleRouter, Critical, "Two routers have the id %s: neither is reachable until each has a unique id", n.id)
		e.emit(Duplicate{n.id, one, other})
	}
}

// setPeers replaces the stored link state of a router.
func (e *Engine) setPeers(n *node, peers []Peer, seq int64) {
	n.peers, n.lsSeq = peers, seq
	if seq == 0 {
		n.lsr = backoff{}
	}
	e.recompute = true
	e.scheduleCompute()
	e.paths.setPeers(n.index, e.toEdges(n.index, peers))
}

// toEdges converts a link state to graph edges. Costs are clamped to the range that can be
// configured, so that sums neither decrease nor overflow.
func (e *Engine) toEdges(from int, peers []Peer) []edge {
	edges := make([]edge, 0, len(peers))
	for _, p := range peers {
		to := 0
		if p.ID != e.cfg.ID {
			n := e.byID[p.ID]
			if n == nil {
				continue
			}
			to = n.index
		}
		if to != from {
			edges = append(edges, edge{int32(to), min(max(1, p.Cost), 1<<31)})
		}
	}
	return edges
}

// raReceived handles a router advertisement (IR 2.8): it relays it, detects a restart, and requests
// the link state or addresses if the stored ones are behind. trace is the length of the message's
// trace. A late copy at most causes a request. It is relayed only if its trace is shorter than that
// of the copies before it, because 1.19 drops an RA whose trace exceeds its radius.
func (e *Engine) raReceived(m *RA, trace int, via LinkID) {
	if m.ID == e.cfg.ID {
		return
	}
	n := e.learnNode(m.ID, m.Version, m.Instance)
	arrived := acceptedRA{RA: *m, at: e.now, via: via, trace: trace, shortest: trace}
	last, current := n.lastRA(m), n.currentRA()
	if last == nil && !e.canRememberProcess(n) {
		return
	}
	if last != nil && e.isLateCopy(n, &arrived, last) {
		if last.RA == *m && trace < last.shortest {
			last.shortest = trace
			e.emit(Relay{})
		}
		if last != current {
			e.doubtProcess(n)
		}
		return
	}
	if current != nil && current.isCloneOf(m) {
		e.reportDuplicate(n, current.via, via)
		e.discardState(n)
	}
	n.acceptRA(arrived, last)
	e.emit(Relay{})
	e.checkInstance(n, m.Instance, m.Version, via)
	n.refreshedAt = e.now
	n.raLSSeq, n.raMobileSeq = m.LSSeq, m.MobileSeq
	e.noteRegression(n)
	e.checkRegression(n)
	if last != nil && m.MobileSeq < last.MobileSeq { // a router without Process may have restarted with the same instance
		e.doubtProcess(n)
	}
	if n.lsSeq < m.LSSeq && n.lsr.due(n.lsSeq, e.now) {
		if n.outLink() != 0 {
			e.sendLSR(n)
		} else {
			n.needLSR = true
		}
	}
	if n.mobileSeq < m.MobileSeq && n.mar.due(n.mobileSeq, e.now) {
		n.needMAR = true
	}
}

// noteRegression records since when n advertises lower sequence numbers than those stored.
func (e *Engine) noteRegression(n *node) {
	switch {
	case n.raLSSeq >= n.lsSeq && n.raMobileSeq >= n.mobileSeq:
		n.regressedAt = time.Time{}
	case n.regressedAt.IsZero():
		n.regressedAt = e.now
	}
}

// checkRegression resynchronises with a router that advertises lower sequence numbers than those
// stored. It has restarted within one second, or a message of its previous instance arrived late.
// An update can also overtake any number of advertisements, so the numbers must stay lower for
// HelloMaxAge, the longest pause of a router on the path. 1.19 keeps the old state until the
// numbers have caught up.
func (e *Engine) checkRegression(n *node) {
	if n.regressedAt.IsZero() || e.now.Sub(n.regressedAt) < e.cfg.HelloMaxAge {
		return
	}
	n.regressedAt = time.Time{}
	if n.raLSSeq < n.lsSeq {
		n.lsSeq, n.lsr = 0, backoff{} // the answer to an LSR replaces the link state
	}
	if n.raMobileSeq < n.mobileSeq {
		n.mobileSeq, n.needMAR = 0, true // the answer to a MAR replaces the addresses
		if n.raMobileSeq == 0 {          // a router that has announced no addresses does not answer a MAR
			e.flushMobile(n)
		}
	}
}

// lsrReceived answers a link-state request with an LSU (IR 2.9). An LSR gives the requester's
// version but not its instance. If there is no route to the requester yet, the answer waits for
// one.
func (e *Engine) lsrReceived(m *LSR) {
	if m.ID == e.cfg.ID {
		return
	}
	n := e.byID[m.ID]
	if n == nil {
		n = e.ensureNode(m.ID)
		n.version = m.Version
	}
	if n.outLink() == 0 {
		n.owedLSU = true
		return
	}
	e.sendLSU(n)
}

func (e *Engine) sendLSU(n *node) {
	n.owedLSU = false
	u := &LSU{ID: e.cfg.ID, Version: protocolVersion, Area: defaultArea, Instance: e.cfg.Instance, LSSeq: e.lsSeq,
		LinkState: LinkState{ID: e.cfg.ID, Area: defaultArea, LSSeq: e.lsSeq, Peers: e.advertisedPeers()}}
	e.emit(Send{Scope: ToRouter, Router: n.id, Message: u})
	e.logf(moduleLS, Trace, "SENT: %s", u)
}

// lsuReceived stores the link state of an LSU if it is newer than the stored link state (IR 2.9).
// An LSU with a different instance is dropped unless checkRival confirms that instance, because its
// sequence number is not comparable. 1.19 accepts that LSU. 1.19 also stores an instance only for a
// new record, and so misses the restart of a router that it first learned of from other link
// states.
func (e *Engine) lsuReceived(m *LSU) {
	if m.ID == e.cfg.ID {
		return
	}
	n := e.learnNode(m.ID, m.Version, m.Instance)
	if m.Instance != 0 && m.Instance != n.instance {
		e.checkRival(n, m)
		if m.Instance != n.instance {
			return
		}
	}
	n.rival = 0
	if m.LinkState.LSSeq <= n.lsSeq {
		return
	}
	n.refreshedAt = e.now
	for _, p := range m.LinkState.Peers {
		if p.ID != e.cfg.ID {
			e.ensureNode(p.ID)
		}
	}
	e.setPeers(n, m.LinkState.Peers, m.LinkState.LSSeq)
}
