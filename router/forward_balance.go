package router

import (
	"slices"
	"sync/atomic"

	"qdrouter/router/internal/window"
)

// nextLocalConsumer picks a local consumer round robin, preferring one that is not stalled and
// skipping m.excludedConn. It returns nil if it finds none.
func (m *message) nextLocalConsumer(a *addressEntry, f *forwarding) (out *outLink) {
	n := f.outs.len()
	if n == 0 {
		return nil
	}
	first, looked := int(a.next.Add(1))%n, 0
	for i := range min(n, maxSearchedLinks) { // prefer a link that is not stalled, if one is among the next few
		next := f.outs.at((first + i) % n)
		switch {
		case next.conn == m.excludedConn:
			continue
		case !next.isStalled():
			return next
		case out == nil:
			out = next
		}
		looked++
		if looked == 8 {
			return out
		}
	}
	return out
}

// closestRemote returns the link towards one of the cheapest reachable routers that have consumers,
// rotating among them (RT F28). It returns nil if there is no such link or m exceeds the hop limit.
func (r *Router) closestRemote(m *message, a *addressEntry, f *forwarding) *outLink {
	if m.exceedsHopLimit(r) {
		return nil
	}
	least, count := int32(0), 0
	for _, n := range f.remotes {
		rt := n.route.Load()
		if rt.via == nil {
			continue
		}
		switch {
		case count == 0 || rt.cost < least:
			least, count = rt.cost, 1
		case rt.cost == least:
			count++
		}
	}
	if count == 0 {
		return nil
	}
	k := int(a.next.Add(1)) % count
	for _, n := range f.remotes {
		if rt := n.route.Load(); rt.via != nil && rt.cost == least {
			if k == 0 {
				return m.linkTo(rt.via, a)
			}
			k--
		}
	}
	return nil
}

// chooseBalanced picks the destination of a message to a balanced address. It returns the outgoing
// link, or nil if there is none, and the in-flight counter if the consumer is remote.
//
// It picks the link with the lowest load, which is the number of undelivered and unsettled
// deliveries, and prefers links that are eligible; see weigh (RT F21, F24). Among many links it
// compares only a sample (RT F26b). The load of a remote router is the number of deliveries in
// flight to its next hop plus the path cost (RT F22).
//
// Within one read it may reuse its choice, stored in m.in, for a run of messages, so that
// dispositions cover ranges (RT F26a). It starts no run where path costs have to be compared for
// each message.
func (r *Router) chooseBalanced(m *message, a *addressEntry, f *forwarding) (*outLink, *remoteLoad) {
	in := m.in
	if f.outs.len() == 1 && len(f.remotes) == 0 {
		if out := f.outs.at(0); m.isLocalCandidate(out) {
			return out, nil
		}
		return nil, nil
	}
	in.balanced++
	if in.runLeft > 0 && in.runTo != nil && in.runAddr == a {
		out := in.runTo
		acceptsMore := in.backlogRun || (out.credit.Load() > 0 && int64(out.load.Load()) < m.capacityOf(out))
		if acceptsMore && !out.isStalled() {
			in.runLeft--
			return out, in.runInFlight
		}
	}
	n := f.outs.len()
	var best *outLink
	var track *remoteLoad
	var least int64
	bestFits, idle := false, false
	eligible := 0
	if n > 0 {
		k := int(a.next.Load()) % n
		looked, limit := 0, min(n, maxSearchedLinks)
		var chunk []*outLink // link k and the later links of its chunk
		for looked < limit && (looked < maxComparedLinks || !bestFits) {
			if len(chunk) == 0 {
				if k == n {
					k = 0
				}
				chunk = f.outs.chunkFrom(k)
			}
			out := chunk[0]
			chunk = chunk[1:]
			k++
			looked++
			if !m.isLocalCandidate(out) {
				continue
			}
			load, fits := m.weigh(out, int64(out.load.Load())+out.trackedBacklog(), &out.pace)
			if fits {
				eligible++
			}
			if best == nil || isBetterConsumer(load, fits, least, bestFits) {
				best, least, bestFits = out, load, fits
				if load == 0 && fits {
					idle = true
					break
				}
			}
		}
		if idle || looked < n { // the next search starts where this search stopped (RT F26, F26b)
			a.next.Store(uint32(k)) // n wraps around to the first link
		}
		eligible += n - looked // links that were not examined count as eligible
	}
	if !idle {
		origin := m.ingressRouter(r)
		for _, n := range f.remotes {
			rt := n.route.Load()
			out := m.remoteCandidate(rt, a, origin)
			if out == nil {
				continue
			}
			inFlight := a.inFlightTo(rt.via)
			load, fits := m.weigh(out, inFlight.Load(), &inFlight.pace)
			if fits {
				eligible++
			}
			load += int64(rt.cost)
			if best == nil || isBetterConsumer(load, fits, least, bestFits) {
				best, track, least, bestFits = out, inFlight, load, fits
			}
		}
	}
	in.runLeft = 0
	in.backlogRun = false
	in.runTo = best
	in.runAddr = a
	in.runInFlight = track
	costsAreEqual := len(f.remotes) == 0 || (n == 0 && len(f.remotes) == 1)
	if eligible > 0 && costsAreEqual {
		in.runLeft = max(1, min(maxRun, in.inRead/(4*eligible))) - 1
	}
	if n > fewConsumers && best != nil && len(f.remotes) == 0 {
		in.lengthenRun(n, int(best.load.Load()), bestFits)
	}
	return best, track
}

// isLocalCandidate reports whether balancing may give m to a consumer at this router.
func (m *message) isLocalCandidate(out *outLink) bool { return out.conn != m.excludedConn }

// remoteCandidate returns the link on which balancing may send m along rt, the route to a router with consumers
// of a. It returns nil if there is no such link, or if this router is not on the path to that router from origin,
// the message's ingress router.
func (m *message) remoteCandidate(rt *nodeRoute, a *addressEntry, origin int) *outLink {
	if rt.via == nil || !rt.origins.Has(origin) {
		return nil
	}
	return m.linkTo(rt.via, a)
}

// detour returns the link for a presettled message that balancing would drop, because this router is not on
// the path from its origin to any consumer. The previous router has computed a new path sooner, or the consumer
// has left. The link leads towards the cheapest router with consumers whose next hop the message has not
// passed. A router gives a message no second detour, so none can loop (RT F23a). The result may be nil.
func (r *Router) detour(m *message, a *addressEntry, f *forwarding) (out *outLink) {
	if m.notes.Hops == 0 || m.notes.TraceContains([]byte(r.node)) || (a == m.to && r.isOnPathToFallback(m)) {
		return nil
	}
	var least int32
	for _, n := range f.remotes {
		rt := n.route.Load()
		if rt.via == nil || (out != nil && rt.cost >= least) || r.hasPassed(m, rt.via) {
			continue
		}
		if next := m.linkTo(rt.via, a); next != nil {
			out, least = next, rt.cost
		}
	}
	return out
}

// isOnPathToFallback reports whether the fallback of the message's address has a candidate for balancing. That
// candidate comes before a detour, which may lead to a consumer that has left too, and away from the fallback. Unlike
// chooseBalanced, this function does not advance the rotation.
func (r *Router) isOnPathToFallback(m *message) bool {
	h := m.usableFallback()
	if h == nil {
		return false
	}
	f, origin := h.addr.fwd.Load(), m.ingressRouter(r)
	for i := range min(f.outs.len(), maxSearchedLinks) {
		if m.isLocalCandidate(f.outs.at(i)) {
			return true
		}
	}
	return slices.ContainsFunc(f.remotes, func(n *node) bool { return m.remoteCandidate(n.route.Load(), h.addr, origin) != nil })
}

// isBetterConsumer reports whether balancing prefers a candidate to the best link so far. A link
// that is eligible (fits) beats a link that is not. Otherwise the lower load wins.
func isBetterConsumer(load int64, fits bool, bestLoad int64, bestFits bool) bool {
	return (fits && !bestFits) || (fits == bestFits && load < bestLoad)
}

// capacityOf returns the capacity that balancing assumes for a link. If the sender's window may be
// enlarged, a capacity that is not configured counts as at most linkCapacity.
func (m *message) capacityOf(out *outLink) int64 {
	if out.capacity > linkCapacity && !out.conn.fixedCapacity && m.mayHaveLargeWindow() {
		return linkCapacity
	}
	return int64(out.capacity)
}

// weigh returns the value by which balancing compares a link with the given load; the lowest wins.
// The link is eligible if it is below its capacity and not stalled (RT F21). If the sender's window
// may be enlarged for a long path, a load beyond the capacity is discounted by the consumer's
// speed, because a fast consumer's messages are mostly in transit (RT F24a).
func (m *message) weigh(out *outLink, load int64, pace *window.Pace) (value int64, eligible bool) {
	switch capacity := m.capacityOf(out); {
	case out.isStalled():
	case load < capacity:
		return load, true
	case m.mayHaveLargeWindow():
		return capacity + pace.Backlog(load-capacity, m.d.arrivedAt), pace.Backlog(load, m.d.arrivedAt) < capacity
	}
	return load, false
}

// lengthenRun raises in.runLeft, so that more deliveries in a row go to in.runTo, provided that the
// consumers' shares stay fair. Settlements then cover longer ranges, and fewer consumers are
// compared (RT F26c). load and eligible describe in.runTo; see weigh.
func (in *inLink) lengthenRun(consumers, load int, eligible bool) {
	// Each consumer would get share messages of this read anyway.
	if share := min(maxRun, in.inRead/consumers); share > 1 && in.balanced <= in.inRead-in.inRead%(share*consumers) {
		in.runLeft = max(in.runLeft, share-1)
	}
	// If the least loaded consumer has a backlog, so do the others, and a run leaves none idle.
	run := min(maxRun, load/2)
	if eligible && load < int(in.runTo.capacity) {
		run = min(run, int(in.runTo.capacity)-load)
	}
	if run > in.runLeft+1 {
		in.runLeft = run - 1
		in.backlogRun = true
	}
}

// For one message, maxComparedLinks consumers are compared. If none of them is eligible, the search
// continues up to maxSearchedLinks (RT F26b).
const (
	maxComparedLinks = 128
	maxSearchedLinks = 1024
)

// fewConsumers is the number of consumers up to which balancing does not lengthen the series of
// consecutive deliveries to one consumer, because one socket read has enough messages for all of
// them (RT F26c).
const fewConsumers = 16

// maxRun limits the consecutive deliveries of one read that go to the same consumer (RT F26a).
const maxRun = 32

// A remoteLoad counts the unsettled deliveries of one address to a neighbour. Balancing cannot use
// the load of the inter-router link, which all addresses share.
type remoteLoad struct {
	atomic.Int64
	pace window.Pace
}

// inFlightTo returns the counter of the address's unsettled deliveries to a neighbour, and creates
// it if necessary.
func (a *addressEntry) inFlightTo(via *neighbour) *remoteLoad {
	index := via.index.Load()
	if v, ok := a.outstanding.Load(index); ok {
		return v.(*remoteLoad)
	}
	v, _ := a.outstanding.LoadOrStore(index, new(remoteLoad))
	return v.(*remoteLoad)
}
