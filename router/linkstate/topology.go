package linkstate

import (
	"fmt"
	"slices"
	"strconv"
	"time"
)

// expireNodes is the first step of the topology tick (IR 2.10). It drops silent neighbours, aged or
// regressed state, and the records of routers that no link state mentions.
func (e *Engine) expireNodes() {
	var gone []*node
	for _, n := range e.nodes {
		e.expireLinks(n)
		e.checkRegression(n)
		if len(n.peers) > 0 && e.now.Sub(n.refreshedAt) > e.cfg.RemoteLSMaxAge {
			e.setPeers(n, nil, 0)
			n.raLSSeq = 0 // its advertisement is equally old, so do not request the link state again
		}
		if len(n.peers) == 0 && n.link == nil && !e.paths.listedByOthers(n.index) {
			n.orphanTicks++
			if n.orphanTicks > 2 {
				gone = append(gone, n)
			}
		}
	}
	if len(gone) > 0 {
		e.nodes = slices.DeleteFunc(e.nodes, func(n *node) bool { return slices.Contains(gone, n) })
		for _, n := range gone {
			e.removeNode(n)
		}
	}
}

// scheduleCompute requests an early tick to compute paths.
func (e *Engine) scheduleCompute() {
	if e.computeAt.IsZero() {
		e.computeAt = e.now.Add(computeDelay * time.Duration(1+len(e.nodes)/computeSize))
	}
}

// commitChanges gives this router's link state a new sequence number if it has changed, and
// recomputes the paths (IR 2.10 steps 2 to 4). It reports whether the link state changed and must
// be advertised.
func (e *Engine) commitChanges() (advertise bool) {
	if e.ownChanged {
		e.ownChanged, advertise = false, true
		e.lsSeq++
		if e.enabled(moduleLS, Trace) {
			e.logf(moduleLS, Trace, "Local Link State: %s", LinkState{e.cfg.ID, defaultArea, e.lsSeq, e.peers})
		}
	}
	e.computePaths()
	return advertise
}

// computePaths recomputes the paths if any link state has changed, and reports whether it did. It
// then also enters flux mode and reports the changed routes. 1.19 computes only at a tick, so each
// hop of a new topology costs it a second or two.
func (e *Engine) computePaths() bool {
	e.computeAt = time.Time{}
	if !e.recompute {
		return false
	}
	e.recompute = false
	e.lastChange = e.now
	if !e.flux {
		e.flux = true
		e.logf(moduleRouter, Trace, "Entered Router Flux Mode")
	}
	e.paths.update()
	e.copyPathsToNodes()
	e.reportRoutes()
	return true
}

// copyPathsToNodes stores the computed paths in the node records and logs them. An unreachable
// router is withdrawn. 1.19 keeps its old path, which can only cause loops (IR 9.3).
func (e *Engine) copyPathsToNodes() {
	e.radius = e.paths.radius
	for _, n := range e.nodes {
		first := e.paths.firstHop[n.index]
		if first < 0 {
			n.nextHop, n.cost, n.hops, n.origins, n.inbound = nil, 0, 0, nil, -1
			continue
		}
		hop := e.byIndex[first]
		if hop == n {
			hop = nil
		}
		if hop != n.nextHop {
			n.nextHop = hop
			if hop == nil {
				e.logf(moduleRouter, Trace, "Node %s next hop removed", n.id)
			} else {
				e.logf(moduleRouter, Trace, "Node %s next hop set: %s", n.id, hop.id)
			}
		}
		n.hops = int(e.paths.hops[n.index])
		n.inbound = int(e.paths.trees[n.index].prev[0])
		if o := e.paths.origins[n.index]; !sameSet(o, n.origins) {
			n.origins = o
			if e.enabled(moduleRouter, Trace) {
				e.logf(moduleRouter, Trace, "Node %s valid origins: %s", n.id, idList(e.originIDs(o)))
			}
		}
		if cost := e.paths.trees[0].dist[n.index]; cost != n.cost {
			n.cost = cost
			e.logf(moduleRouter, Trace, "Node %s cost: %d", n.id, cost)
		}
	}
	e.logPaths()
}

// logPaths writes the four lines in which 1.19 logs its computation. They are abbreviated in
// networks larger than 1.19 supports. The line with the reachable routers and their costs, which
// log readers look for, is at level info when it has changed (CFG G15).
func (e *Engine) logPaths() {
	if !e.enabled(moduleLS, Info) {
		return
	}
	var reached []*node
	origins := 0
	for _, n := range e.nodes {
		if e.paths.firstHop[n.index] >= 0 {
			reached = append(reached, n)
			origins += n.origins.Len() - 1
		}
	}
	text := func(what string, items int, value func(n *node) string) string {
		if items > 127*127 {
			return fmt.Sprintf("Computed %s: %d routers", what, len(reached))
		}
		return "Computed " + what + ": " + braces(len(reached), func(i int) string {
			return quote(reached[i].id) + ": " + value(reached[i])
		})
	}
	costs := text("costs", len(reached), func(n *node) string { return strconv.FormatInt(n.cost, 10) })
	level := Debug
	if costs != e.loggedCosts {
		level = Info
	}
	e.loggedCosts = costs
	e.logf(moduleLS, level, "%s", costs)
	if !e.enabled(moduleLS, Debug) {
		return
	}
	e.logf(moduleLS, Debug, "%s", text("next hops", len(reached), func(n *node) string { return quote(e.byIndex[e.paths.firstHop[n.index]].id) }))
	e.logf(moduleLS, Debug, "%s", text("valid origins", origins, func(n *node) string { return idList(e.originIDs(n.origins)) }))
	e.logf(moduleLS, Debug, "Computed radius: %d", e.radius)
}

// reportRoutes emits RoutesChanged if the radius or any routes differ from those last reported. It
// resets the request backoff of a router whose outgoing link or cost has changed.
func (e *Engine) reportRoutes() {
	var changed []Node
	for _, n := range e.nodes {
		r := Node{ID: n.id, Index: n.index, Out: n.outLink(), Inbound: -1}
		if n.link != nil {
			r.Link = n.link.id
		}
		if r.Out != 0 {
			if r.Out != r.Link {
				r.NextHop = n.nextHop.id
			}
			r.Cost, r.Hops, r.Origins, r.Inbound = n.cost, n.hops, n.origins, n.inbound
			if n.cost == 0 { // a neighbour whose path has not been computed yet
				r.Cost = n.link.cost
			}
		}
		was := &n.route
		if r.Out != was.Out || r.Cost != was.Cost { // a request may have been lost on the old route
			n.lsr.wait, n.mar.wait = 0, 0
		}
		if was.Out == 0 && r.NextHop != "" && len(e.nodes) <= maxAskedAtReturn {
			n.needLSR = true
		}
		if r.Out != was.Out || r.Link != was.Link || r.NextHop != was.NextHop || r.Cost != was.Cost || r.Hops != was.Hops ||
			r.Inbound != was.Inbound || !sameSet(r.Origins, was.Origins) {
			n.route = r
			changed = append(changed, r)
		}
	}
	if len(changed) > 0 || e.radius != e.reportedRadius {
		e.reportedRadius = e.radius
		e.emit(RoutesChanged{changed, e.radius})
	}
}

// A router that knows at most maxAskedAtReturn other routers requests the link state of each distant
// router that becomes reachable. The distant router may have restarted while its RAs could not
// arrive, and its answer shows that (IR 2.11). In a larger network, the requests could overload the routers.
const maxAskedAtReturn = 16

func sameSet(a, b Set) bool {
	return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0] || slices.Equal(a, b))
}

// sendRequests asks the reachable routers for the state that this router lacks (IR 2.10 step 5),
// and answers their deferred requests. If an advertised sequence number is still missing, the
// request or its reply was lost on a path that was being replaced, so it is repeated. 1.19 notices
// only at the next advertisement.
func (e *Engine) sendRequests() {
	few := e.countAwaited() <= fewAwaited
	for _, n := range e.nodes {
		if n.outLink() == 0 {
			continue
		}
		if few {
			n.lsr.shorten(e.now, lsrRetry)
			n.mar.shorten(e.now, marRetry)
		}
		if e.eager {
			e.requestEagerly(n)
		}
		if n.owedLSU {
			e.sendLSU(n)
		}
		if n.needLSR || (n.lsSeq < n.raLSSeq && n.lsr.due(n.lsSeq, e.now)) {
			n.needLSR = false
			e.sendLSR(n)
		}
		confirm := n.mobileInDoubt() && !e.now.Before(n.confirmAt)
		if n.needMAR || confirm || (n.mobileSeq < n.raMobileSeq && n.mar.due(n.mobileSeq, e.now)) {
			n.needMAR = false
			e.sendMAR(n)
		}
	}
}

// inFlux reports whether the topology has changed recently, in which case advertisements are more
// frequent. Otherwise it ends flux mode, and logs that once.
func (e *Engine) inFlux() bool {
	if !e.lastChange.IsZero() && e.now.Sub(e.lastChange) <= 2*e.cfg.RAIntervalFlux {
		return true
	}
	if e.flux {
		e.flux = false
		e.logf(moduleRouter, Trace, "Exited Router Flux Mode")
	}
	return false
}

// SetEager makes the engine request a router's addresses as soon as it has that router's link
// state. Otherwise it waits for the router's next advertisement, which can take several seconds.
func (e *Engine) SetEager(eager bool) { e.eager = eager }

// maxEagerRequests bounds the requests to a router that has no addresses, and therefore never
// answers a MAR.
const maxEagerRequests = 4

// requestEagerly marks the state that n has not sent yet as needed, about once a tick. A request or
// its answer is often lost while the routers between still compute their paths. The addresses are
// requested only after an LSU has shown that n knows this router.
func (e *Engine) requestEagerly(n *node) {
	switch {
	case n.eagerRequests == maxEagerRequests || n.mobileSeq > 0:
	case n.lsSeq == 0 && e.now.Sub(n.lsr.at) >= tickInterval/2:
		n.needLSR = true
		n.eagerRequests++
	case n.lsSeq > 0 && e.now.Sub(n.eagerAt) >= tickInterval/2:
		n.needMAR, n.eagerAt = true, e.now
		n.eagerRequests++
	}
}
