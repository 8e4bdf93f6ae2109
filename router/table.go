package router

import (
	"slices"
	"sync"
	"sync/atomic"

	"qdrouter/address"
	"qdrouter/router/internal/credit"
	"qdrouter/router/linkstate"
)

// An addressEntry is one entry of the address table. It connects the senders of an address to its
// destinations: the core maintains the destinations, and publishes them to readers in fwd.
type addressEntry struct {
	key      address.Key
	priority int32 // the priority of the messages between routers, 0..9; -1 = none
	clients  clientEnds
	order    uint64    // rises with each new entry; management lists entries in this order
	endpoint *endpoint // the router service at this address, or nil

	// Read by every reader that forwards to the address.
	fwd     atomic.Pointer[forwarding]
	dist    atomic.Uint32 // see distribution
	next    atomic.Uint32 // the round-robin position among the destinations
	removed atomic.Bool   // no longer in the table; look the key up again

	servedAtStop atomic.Bool // it had a destination when the router's stop began; see beginStop
	servedBeyond atomic.Bool // at an edge router: the address had a destination beyond the latest uplink, which may have ended

	AddressCounts

	containers     atomic.Int32 // connections that serve a link route
	queueConsumers atomic.Int32 // clients that receive from the queue of this name through broker links
	movedAt        movement     // about when a local sender's message last ended at another router, left for its queue or was accepted there
	controlOnly    bool         // accepts messages only from control links (RT E42)
	waiting        waitingLinks
	outstanding    sync.Map // maps neighbour.index to the *remoteLoad of that neighbour (RT F25)

	// Owned by the core.
	outs    consumerSet
	subs    []*subscriber
	remotes []*node
	pinned  bool // stays in the table even when unused
	ins     map[*inLink]struct{}

	fallback    *addressEntry // receives the messages for which this address has no consumer (RT F42)
	fallbackFor *addressEntry // the address whose fallback this is
	advertised  bool          // advertised to the network as having a local destination
	spread      distributionState
	tracking    addressTracking
	exchange    *exchange
	refs        int // references from exchange next hops and alternates, AddressHolds and RouteHolds
	hops        int // the part of refs that comes from exchanges
	holds       int // the part of refs that comes from AddressHolds
}

// newEntry returns an entry without a priority. It is not in the address table.
func newEntry(key address.Key, dist Distribution) *addressEntry {
	a := &addressEntry{key: key, priority: -1}
	a.dist.Store(uint32(dist))
	return a
}

// distribution returns the entry's present distribution. Any goroutine may call it, and two calls
// may differ.
func (a *addressEntry) distribution() Distribution { return Distribution(a.dist.Load()) }

// A forwarding is a forwarding set: a snapshot of the destinations of an address. It is immutable,
// so that readers can route messages without a lock.
type forwarding struct {
	outs        consumerSet   // local consumers
	subs        []*subscriber // subscribers in this process
	remotes     []*node       // reachable routers that have consumers
	unreachable []*node       // routers that have consumers but are unreachable

	exchange      *exchangeView // the exchange at this address, usually nil
	exchangePaths int           // number of the exchange's bindings, plus one for an alternate
	fallback      *hop          // used when there is no other destination; usually nil
}

// A hop is another address to which messages are redirected, such as a fallback. to and phase are
// the values for the annotations x-opt-qd.to and x-opt-qd.phase of the redirected messages.
type hop struct {
	addr  *addressEntry
	to    []byte
	phase byte
}

var noForwarding = &forwarding{}

// paths returns the number of destinations (RT "path count of an address").
func (f *forwarding) paths() int {
	return f.outs.len() + len(f.subs) + len(f.remotes) + f.exchangePaths
}

// reachable reports whether the address has a destination, not counting its fallback. Any goroutine
// may call it.
func (a *addressEntry) reachable() bool { return a.fwd.Load().paths() > 0 }

// deliverable reports whether the address or its fallback has a destination (RT E44).
func (a *addressEntry) deliverable() bool {
	f := a.fwd.Load()
	return f.paths() > 0 || (f.fallback != nil && f.fallback.addr.reachable())
}

// lookup returns the table entry of a key, nil when there is none. Any goroutine may call it.
func (r *Router) lookup(key address.Key) *addressEntry {
	r.tableMu.RLock()
	a := r.table[key]
	r.tableMu.RUnlock()
	return a
}

// fixedDistribution returns the distribution of the addresses that cannot be configured: those of
// interior routers (RT F30), of edge routers, and an edge router's address for everything beyond it
// (IR 6.2).
func fixedDistribution(key address.Key) (Distribution, bool) {
	switch {
	case key.Class() == address.Router, key == address.Beyond:
		return Closest, true
	case key.Class() == address.Edge:
		return Balanced, true
	}
	return 0, false
}

// ensureAddress returns the table entry of key. If there is none, it creates one with the given
// distribution and priority (-1 = none), and its fallback entry if one is configured. A
// fixedDistribution overrides dist.
func (co *core) ensureAddress(key address.Key, dist Distribution, priority int32) *addressEntry {
	if a := co.table[key]; a != nil {
		return a
	}
	if always, ok := fixedDistribution(key); ok {
		dist = always
	}
	co.entrySeq++
	cfg, _ := co.configOfKey(key)
	a := newEntry(key, dist)
	a.priority, a.order, a.clients = priority, co.entrySeq, clientEndsOf(key, cfg)
	a.spread.usual = dist
	a.fwd.Store(noForwarding)
	co.tableMu.Lock()
	co.table[key] = a
	co.unused.restore(a)
	co.tableMu.Unlock()
	co.createFallback(a, cfg)
	if co.distributions.markers[key] != nil {
		co.reviewReports(a)
	}
	return a
}

// A fallback destination takes the messages of an address that has no consumer (RT 2.7). It is a
// separate entry in the address table, to which the address's forwarding set points.

// createFallback creates the fallback entry of a new address that is configured to have one
// (RT F42). cfg is the address's configuration, or nil.
func (co *core) createFallback(a *addressEntry, cfg *AddressConfig) {
	if cfg == nil || !cfg.Fallback || a.key[1] != '0' {
		return
	}
	a.fallback = co.ensureAddress(address.MobileKey(address.FallbackPhase, a.key.Text()), Balanced, int32(cfg.Priority))
	a.fallback.fallbackFor = a
	co.storeForwarding(a)
}

// standInForFallback returns an entry outside the table that leads only to the fallback of an address, or
// nil if that has no entry. It serves the messages that other routers have sent before they learned that the
// address's last consumer has left (RT F43). Any goroutine may call it.
func (r *Router) standInForFallback(key address.Key) *addressEntry {
	cfg, _ := r.configOfKey(key)
	if cfg == nil || !cfg.Fallback || key[1] != '0' {
		return nil
	}
	fallback := r.lookup(address.MobileKey(address.FallbackPhase, key.Text()))
	if fallback == nil {
		return nil
	}
	a := newEntry(key, Balanced)
	a.fwd.Store(&forwarding{fallback: hopToFallback(key, fallback)})
	return a
}

func hopToFallback(primary address.Key, fallback *addressEntry) *hop {
	return &hop{addr: fallback, to: []byte(primary.Text()), phase: address.FallbackPhase - '0'}
}

// inUse reports whether anything refers to the entry.
func (a *addressEntry) inUse() bool {
	hasDestination := a.outs.len() != 0 || len(a.subs) != 0 || len(a.remotes) != 0 || a.exchange != nil
	held := a.pinned || a.fallbackFor != nil || a.refs != 0 || a.servedAtStop.Load()
	return hasDestination || held || len(a.ins) != 0
}

// dropIfUnused removes an entry that nothing refers to any more, and then its fallback entry if
// that is unused too (RT F7).
func (co *core) dropIfUnused(a *addressEntry) {
	if a.inUse() || a.removed.Load() || co.waypoints.keepsCounters(a) {
		return
	}
	a.removed.Store(true)
	co.droppedEntries++
	co.tableMu.Lock()
	delete(co.table, a.key)
	co.unused.keep(a)
	co.tableMu.Unlock()
	if f := a.fallback; f != nil {
		f.fallbackFor = nil
		co.dropIfUnused(f)
	}
}

// storeForwarding builds the forwarding set of a, makes it visible to readers, and notifies the
// waypoints and external queues. An unreachable router is not a destination, but its addresses stay
// mapped in case it returns (IR 9.3).
func (co *core) storeForwarding(a *addressEntry) {
	f := &forwarding{outs: a.outs, subs: a.subs, remotes: a.remotes}
	if slices.ContainsFunc(a.remotes, (*node).unreachable) {
		f.remotes = nil
		for _, n := range a.remotes {
			if n.unreachable() {
				f.unreachable = append(f.unreachable, n)
			} else {
				f.remotes = append(f.remotes, n)
			}
		}
	}
	if a.fallback != nil {
		f.fallback = hopToFallback(a.key, a.fallback)
	}
	if x := a.exchange; x != nil {
		f.exchange = x.view
		f.exchangePaths = len(x.bindings) - x.deleted
		if x.alternate != nil {
			f.exchangePaths++
		}
	}
	was := a.fwd.Swap(f)
	co.waypoints.destinationsChanged(a)
	if was == nil || was.outs.len() == f.outs.len() { // otherwise the caller reports the change through linkChanged
		co.external.entryChanged(a)
	}
}

// publishAddress makes a change of an address's destinations visible to readers, and to the edge
// routers that track a. If a has become reachable, it resumes its senders and, for a link route,
// calls routeAppeared. If it has become unreachable, it calls consumersGone.
func (co *core) publishAddress(a *addressEntry) {
	was := a.reachable()
	co.storeForwarding(a)
	co.resumeIfReachable(a, was)
	if a.tracking.senders != nil {
		co.edges.updateTracking(a)
	}
	switch now := a.reachable(); {
	case was && !now:
		co.routed.consumersGone(a)
	case now && !was && a.key.Class().LinkRoute():
		co.routed.routeAppeared()
	case now && !was && a.key.Class() == address.Edge:
		co.noteEdgeReachable(a.key.Text())
	}
}

// resumeIfReachable gives withheld credit to the senders of a, and of the address whose fallback it
// is, if a has just become reachable (RT E45). was is its reachability before the change. A queue's
// waypoint resumes only after joinDelay if a joining router may still move the new consumer to the
// queue; see waypoints.delays.
func (co *core) resumeIfReachable(a *addressEntry, was bool) {
	if was || !a.reachable() {
		return
	}
	if co.waypoints.delays(a) {
		co.after(joinDelay, func() { co.resumeSenders(a) })
		return
	}
	co.resumeSenders(a)
	if a.fallbackFor != nil {
		co.resumeSenders(a.fallbackFor)
	}
}

// resumeSenders gives the senders of a their withheld credit, if a is deliverable. It resumes
// sendersPerStep links and posts a call for the rest, because there may be a hundred thousand. It
// postpones all of them while a queue of that name has a pending change.
func (co *core) resumeSenders(a *addressEntry) {
	if !a.deliverable() {
		return
	}
	if co.catalog.IsTouched(a.key.Text()) { // the senders may be about to move to a queue, and would lose the credit again
		co.postCall(func(co *core) { co.resumeSenders(a) })
		return
	}
	links, more := a.waiting.take(sendersPerStep)
	for _, in := range links {
		c := in.conn
		lc := c.lock()
		lc.releaseWithheldCredit(in)
		c.unlock()
		co.scheduleFlush(c)
	}
	if more {
		co.postCall(func(co *core) { co.resumeSenders(a) })
	}
}

const sendersPerStep = 1000

// bindProducer binds an in-link to its address. The sender gets credit once the address has a
// destination (RT E44).
func (co *core) bindProducer(lc *lockedConn, in *inLink, a *addressEntry) {
	in.up = true
	in.bound = true
	in.addr.Store(a)
	co.addProducer(a, in)
	co.waypoints.linkBound(&in.link, a)
	awaitsWaypoint := in.fallback && co.catalog.IsNamed(a.key) // the messages are for a queue, and must not go to the fallback
	acceptsMessages := (a.deliverable() && !awaitsWaypoint) || a.exchange != nil
	if co.edge.awaitsReport(a, in) {
		co.edge.awaitReport(a, in)
	} else if acceptsMessages || !a.waitIfUnreachable(in) {
		lc.returnCredit(in, in.capacity)
		return
	}
	in.credit.Add(in.capacity)
	in.credit.Hold(credit.NoConsumer)
}

// bindConsumer binds an out-link to its address and unlocks lc. It then resumes the address's
// senders and notifies the network.
func (co *core) bindConsumer(lc *lockedConn, out *outLink, a *addressEntry) {
	out.addr = a
	out.up = true
	out.bound = true
	was := a.reachable()
	a.outs = a.outs.with(out)
	if out.conn.opts.Role == RoleEdge {
		co.edges.countReceivers(out, a, 1)
		if a.key.Class() == address.Edge {
			co.checkDuplicate(a, true)
		}
	}
	co.storeForwarding(a) // publish the consumer before the peer can see the router's attach
	credit := out.amqp.Credit()
	out.publishCredit(credit)
	if credit > 0 {
		out.noCreditSince = 0
	}
	if out.amqp.Drain {
		lc.answerDrain(out, co.now())
	}
	lc.unlock()
	co.waypoints.linkBound(&out.link, a)
	co.external.linkChanged(a, &out.link)
	if a.tracking.senders != nil {
		co.edges.updateTracking(a)
	}
	co.resumeIfReachable(a, was)
	if a.outs.len() == 1 {
		co.setLocalDestination(a, true)
	}
	co.updateEdgeProxies(a)
}

func (co *core) addProducer(a *addressEntry, in *inLink) {
	if a.ins == nil {
		a.ins = make(map[*inLink]struct{})
	}
	a.ins[in] = struct{}{}
	co.external.linkChanged(a, &in.link)
}

// removeProducer unbinds an in-link from a, updates the edge proxies, and drops the entry if it is
// now unused.
func (co *core) removeProducer(a *addressEntry, in *inLink) {
	delete(a.ins, in)
	co.external.linkChanged(a, &in.link)
	a.waiting.remove(in)
	co.edges.stopTracking(in, a)
	co.removeWish(&in.link, true)
	co.updateEdgeProxies(a)
	co.dropIfUnused(a)
}

// removeConsumer unbinds an out-link from a and publishes the change. It notifies the network if
// that was the last local consumer, updates the edge proxies, and drops the entry if it is now
// unused.
func (co *core) removeConsumer(a *addressEntry, out *outLink) {
	a.outs = a.outs.without(out)
	co.external.linkChanged(a, &out.link)
	if out.conn.opts.Role == RoleEdge {
		co.edges.countReceivers(out, a, -1)
	}
	co.publishAddress(a)
	if a.outs.len() == 0 {
		co.setLocalDestination(a, false)
	}
	co.removeWish(&out.link, false)
	co.updateEdgeProxies(a)
	co.dropIfUnused(a)
}

// setLocalDestination tells the network that an address has gained its first local consumer (has is
// true) or lost its last (IR 2.12). An exchange counts as a consumer. Endpoints, and addresses that
// routers do not synchronize, are not advertised.
func (co *core) setLocalDestination(a *addressEntry, has bool) {
	has = has || a.exchange != nil // an exchange counts as a consumer (RT X6)
	if !a.key.Synced() || a.endpoint != nil {
		return
	}
	if co.edge != nil && a.key.Class().LinkRoute() {
		co.edge.setRouteServed(a.key, has)
		return
	}
	if co.linkState == nil || has == a.advertised {
		return
	}
	if a.advertised = has; !has {
		co.stepLinkState(linkstate.LocalRemoved{Key: string(a.key)})
	}
	co.reportDistribution(a)
}

// updateEdgeProxies makes an edge router attach or detach the links to its interior router that
// stand for the local producers and consumers of a, after these have changed.
func (co *core) updateEdgeProxies(a *addressEntry) {
	if co.edge == nil || co.edge.active() == nil {
		return
	}
	co.edge.reconcileAddress(a)
	if a.fallback != nil {
		co.edge.reconcileAddress(a.fallback)
	}
}

// configuredEntry returns the table entry for an address that the configuration refers to, and
// creates it if necessary. An address that would be unavailable becomes balanced (RT A2).
func (co *core) configuredEntry(key address.Key) *addressEntry {
	dist, priority := co.opts.DefaultDistribution, int32(-1)
	if key.Class() == address.Mobile {
		if cfg := co.configFor(key.Text()); cfg != nil {
			dist, priority = cfg.Distribution, int32(cfg.Priority)
		}
	}
	if dist == Unavailable {
		dist = Balanced
	}
	return co.ensureAddress(key, dist, priority)
}

// consumerSet holds the out-links of an address, in chunks. It is immutable for readers. The core
// derives new sets by with and without, which copy only the affected chunks and the chunk list,
// because 50,000 consumers may leave one after another.
type consumerSet struct {
	chunks [][]*outLink // the links, in fixed-size groups; all but the last are full
	n      int
}

const chunkLinks = 256

func (s *consumerSet) len() int { return s.n }

// at returns the i-th link. The links are in no particular order.
func (s *consumerSet) at(i int) *outLink { return s.chunks[i/chunkLinks][i%chunkLinks] }

// chunkFrom returns the i-th link and the later links of the same chunk.
func (s *consumerSet) chunkFrom(i int) []*outLink { return s.chunks[i/chunkLinks][i%chunkLinks:] }

func (s *consumerSet) appendTo(links []*outLink) []*outLink {
	for _, chunk := range s.chunks {
		links = append(links, chunk...)
	}
	return links
}

// with returns the set with out added, and sets out.consumerIndex. It appends in place, beyond the
// length that readers of s see.
func (s consumerSet) with(out *outLink) consumerSet {
	out.consumerIndex = s.n
	last := s.n / chunkLinks
	chunks := make([][]*outLink, last+1)
	copy(chunks, s.chunks)
	chunks[last] = append(chunks[last], out)
	return consumerSet{chunks, s.n + 1}
}

// without returns the set with out removed, which must be a member. The last link takes its
// position.
func (s consumerSet) without(out *outLink) consumerSet {
	s.n--
	moved := s.at(s.n)
	if s.n == 0 {
		return consumerSet{}
	}
	chunks := slices.Clone(s.chunks)
	last := s.n / chunkLinks
	if rest := chunks[last][:s.n%chunkLinks]; len(rest) > 0 {
		chunks[last] = slices.Clone(rest) // clone, because a later append would overwrite an element that readers see
	} else {
		chunks[last] = nil
		chunks = chunks[:last]
	}
	if moved != out {
		i := out.consumerIndex / chunkLinks
		if i != last {
			chunks[i] = slices.Clone(chunks[i])
		}
		chunks[i][out.consumerIndex%chunkLinks] = moved
		moved.consumerIndex = out.consumerIndex
	}
	return consumerSet{chunks, s.n}
}
