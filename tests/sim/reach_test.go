package sim

import (
	"maps"
	"slices"

	"qdrouter/tests/internal/history"
)

// This file works out what a fault may do to the path from each router to each broker, and to the consumers of plain addresses. It uses
// the layout, and asks the routers only which of them is a leader.

// A damage is the part of the network that a fault takes out.
type damage struct {
	fault   *history.Fault
	router  *node    // it is stopped, or reaches no other router
	stopped bool     // its process has ended
	paused  bool     // it does not reach its clients either
	link    [2]*node // it carries nothing
}

// liveSite stands for whichever of two sites has the replicated queues.
const liveSite = "the live site"

// allBrokers returns the names that the history has for the brokers. A cluster has its own, and a single broker that of its router.
func (r *run) allBrokers() []string {
	switch {
	case r.hosting.isClustered():
		return r.hosting.brokerNames()
	case r.hosting == twoSite:
		return append(ids(r.brokers), liveSite)
	}
	return ids(r.brokers)
}

// brokersOf returns those of allBrokers that a placement uses.
func (r *run) brokersOf(at placement) []string {
	switch {
	case r.hosting.isClustered():
		return at.brokers
	case r.hosting == twoSite:
		return []string{liveSite}
	}
	return ids(at.nodes)
}

func ids(nodes []*node) (list []string) {
	for _, n := range nodes {
		list = append(list, n.ID)
	}
	return list
}

// hostsOf returns the routers that may serve one of allBrokers now or soon.
func (r *run) hostsOf(broker string) []*node {
	switch {
	case r.hosting.isClustered():
		if n := r.leader(broker); !r.isOut(n) && n.leads(broker) && !r.mayLackMajority() {
			return []*node{n}
		}
		return r.brokers
	case broker != liveSite:
		return []*node{r.brokers[slices.Index(ids(r.brokers), broker)]}
	case r.sitesChanged:
		return r.brokers
	}
	return r.brokers[:1]
}

// affectAll records an effect on the paths from all routers to some brokers.
func (r *run) affectAll(f *history.Fault, e history.Effect, brokers ...string) {
	for _, n := range r.nodes {
		for _, broker := range brokers {
			f.Add(history.Path{Router: n.ID, Broker: broker}, e)
		}
	}
}

// addDamage records what a fault has taken out.
func (r *run) addDamage(d damage) {
	r.damages = append(r.damages, d)
	for _, link := range r.links {
		if link[0].isEdge() && link[1] == d.router && !d.stopped {
			d.fault.Behind = append(d.fault.Behind, link[0].ID)
		}
	}
	r.assess()
}

// assess adds to the effects of all faults whose damage may still last. They grow with a second fault, or when a leader moves.
func (r *run) assess() {
	now := r.history.Now()
	r.damages = slices.DeleteFunc(r.damages, func(d damage) bool { return d.fault.End+history.ReconnectLag < now })
	for _, d := range r.damages {
		for _, broker := range r.allBrokers() {
			for _, host := range r.hostsOf(broker) {
				for _, n := range r.nodes {
					if e := r.effect(d, n, host); e != 0 {
						d.fault.Add(history.Path{Router: n.ID, Broker: broker}, e)
					}
				}
			}
		}
		for path, e := range r.effectsOnPeers(d) {
			d.fault.Add(path, e)
		}
	}
}

// effectsOnPeers returns what a damage may do to the paths to the consumers of plain addresses.
func (r *run) effectsOnPeers(d damage) map[history.Path]history.Effect {
	effects := map[history.Path]history.Effect{}
	for _, peer := range r.peers {
		for _, n := range r.nodes {
			isLocal := n == peer && !d.stopped && !d.paused
			if isLocal || !r.isOnPath(d, []*node{n}, peer) {
				continue
			}
			path := history.Path{Router: n.ID, Broker: history.Peer(peer.ID)}
			effects[path] = history.Interrupted
			if r.isOut(peer) || r.isCutOff(n, peer) {
				effects[path] |= history.Offline
			}
		}
	}
	return effects
}

// allPeers returns the names that the history has for the routers with a consumer of a plain address.
func (r *run) allPeers() (names []string) {
	for _, n := range r.peers {
		names = append(names, history.Peer(n.ID))
	}
	return names
}

// effect returns what a damage, with the others, may do between the clients of n and a broker at host.
func (r *run) effect(d damage, n, host *node) (e history.Effect) {
	clustered := r.hosting.isClustered()
	switch {
	case clustered && r.hitsMember(d) && r.mayLackMajority():
		e = history.Offline | history.MemoryLost
	case !r.isOnPath(d, []*node{n}, host):
		return 0
	case n == host && !clustered && !d.stopped && !d.paused:
		return 0
	}
	if d.router == n && (d.stopped || d.paused) {
		e |= history.RouterLost
	}
	if d.router == host && !clustered {
		e |= history.Offline
	}
	if d.router == host && !d.fault.Orderly && (clustered || d.stopped) {
		e |= history.MemoryLost
	}
	if r.isCutOff(n, host) {
		e |= history.CutOff | history.Offline
	}
	return e | history.Interrupted
}

// pathsThrough returns the paths that may pass a damage.
func (r *run) pathsThrough(d damage) (paths []history.Path) {
	for _, broker := range r.allBrokers() {
		hosts := r.hostsOf(broker)
		for _, n := range r.nodes {
			if slices.ContainsFunc(hosts, func(host *node) bool { return r.isOnPath(d, []*node{n}, host) }) {
				paths = append(paths, history.Path{Router: n.ID, Broker: broker})
			}
		}
	}
	return slices.AppendSeq(paths, maps.Keys(r.effectsOnPeers(d)))
}

// isOnPath reports whether a path to host that starts with the given routers passes a damage. Any path without a loop counts, because a
// link keeps its path when a shorter one returns.
func (r *run) isOnPath(d damage, path []*node, host *node) bool {
	last := path[len(path)-1]
	if last == host {
		i, j := slices.Index(path, d.link[0]), slices.Index(path, d.link[1])
		return slices.Contains(path, d.router) || (min(i, j) >= 0 && max(i-j, j-i) == 1)
	}
	return (len(path) == 1 || !last.isEdge()) && slices.ContainsFunc(r.links, func(link [2]*node) bool {
		i := slices.Index(link[:], last)
		return i >= 0 && !slices.Contains(path, link[1-i]) && r.isOnPath(d, append(path, link[1-i]), host)
	})
}

// hitsMember reports whether a damage takes out a router with a broker, or a link between two.
func (r *run) hitsMember(d damage) bool {
	return slices.Contains(r.brokers, d.router) || (slices.Contains(r.brokers, d.link[0]) && slices.Contains(r.brokers, d.link[1]))
}

// mayLackMajority reports whether a cluster is damaged in two places.
func (r *run) mayLackMajority() bool {
	places := map[damage]bool{}
	for _, d := range r.damages {
		if r.hitsMember(d) {
			places[damage{router: d.router, link: d.link}] = true
		}
	}
	return len(places) > 1
}

// isCutOff reports whether a router is out, or lacks a path to a broker. A stopped broker counts only for the paths to its router.
func (r *run) isCutOff(n, host *node) bool {
	if slices.ContainsFunc(r.damages, func(d damage) bool { return d.router == n || (n.isEdge() && d.link[0] == n) }) {
		return true // an edge router's lost uplink looks like its own loss
	}
	silent := slices.ContainsFunc(r.damages, func(d damage) bool { return d.router == host && !d.stopped })
	return (silent && !r.hosting.isClustered()) || (host != n && !r.reaches(n, host))
}

// reaches reports whether a router has a path to a broker's. An edge router uses one uplink at a time, so each that it may use must have one.
func (r *run) reaches(n, b *node) bool {
	starts, ends := r.interiorsOf(n, b), r.interiorsOf(b, b)
	return len(starts) > 0 && len(ends) > 0 && !slices.ContainsFunc(starts, func(start *node) bool {
		reached := r.reachedFrom(start)
		return slices.ContainsFunc(ends, func(end *node) bool { return !slices.Contains(reached, end) })
	})
}

// interiorsOf returns an interior router itself, and for an edge router the other ends of its uplinks that work or end at the broker b.
func (r *run) interiorsOf(n, b *node) (interiors []*node) {
	if !n.isEdge() {
		return []*node{n}
	}
	for _, link := range r.links {
		if link[0] == n && !r.isDown(link) && (link[1] == b || !r.isOut(link[1])) {
			interiors = append(interiors, link[1])
		}
	}
	return interiors
}

// reachedFrom returns the routers to which an interior router has a path, including those that are out at the end of one.
func (r *run) reachedFrom(n *node) []*node {
	reached := []*node{n}
	for i := 0; i < len(reached); i++ {
		from := reached[i]
		if from.isEdge() || r.isOut(from) {
			continue
		}
		for _, link := range r.links {
			j := slices.Index(link[:], from)
			if j >= 0 && !slices.Contains(reached, link[1-j]) && !r.isDown(link) {
				reached = append(reached, link[1-j])
			}
		}
	}
	return reached
}

func (r *run) isOut(n *node) bool {
	return slices.ContainsFunc(r.damages, func(d damage) bool { return d.router == n })
}

func (r *run) isDown(link [2]*node) bool {
	return slices.ContainsFunc(r.damages, func(d damage) bool { return d.link == link })
}

func (n *node) isEdge() bool { return n.Mode == "edge" }
