package router

import (
	"bytes"
	"sync/atomic"

	"qdrouter/address"
	"qdrouter/router/linkstate"
)

// node is another router of the network (IR 2.9).
type node struct {
	id    string
	index int           // the router's number in sets of routers, from 1; the local router is 0
	addr  *addressEntry // the address of class R, by which messages reach this router
	route atomic.Pointer[nodeRoute]

	// Owned by the core.
	mapped    map[address.Key]nodeWish // the addresses for which it has consumers, with the reports in their hints
	reachedAt int64                    // when it last became reachable, on the router's clock
}

// nodeRoute is the current route to a node. It is immutable.
type nodeRoute struct {
	via  *neighbour // the next hop; nil = not reachable
	cost int32
	// origins are the indexes of the routers whose messages to this node come through here,
	// this router's own index 0 among them (IR 3.3).
	origins linkstate.Set
	info    linkstate.Node
}

var noRoute = &nodeRoute{}

// neighbour is the router at the other end of an inter-router connection, with the links to it. A
// priority that has no data link uses the next lower one (IR 1.5).
type neighbour struct {
	c       *Conn
	link    linkstate.LinkID
	id      atomic.Pointer[string]
	index   atomic.Int32 // the neighbour's node.index; 0 until it is known
	control atomic.Pointer[outLink]
	data    [priorities]atomic.Pointer[outLink]

	up bool // LinkUp was passed to the link-state engine; owned by the core

	// Guarded by c.mu.
	outs, ins int // data links attached so far
}

const (
	priorities      = 10
	defaultPriority = 4
)

// dataLink returns the link for messages of that priority or, failing that, of the next lower
// priority that has one. It returns nil if there is none.
func (n *neighbour) dataLink(priority int) *outLink {
	for p := priority; p >= 0; p-- {
		if out := n.data[p].Load(); out != nil {
			return out
		}
	}
	return nil
}

// routerID strips the area from an entry of the ingress or trace annotation.
func routerID(entry []byte) []byte {
	if i := bytes.IndexByte(entry, '/'); i >= 0 {
		return entry[i+1:]
	}
	return entry
}

// knownNodes is the immutable snapshot of the other routers, by id, that readers use.
type knownNodes map[string]*node

// routerIndex returns the index of the router that an ingress or trace entry names; this router
// is 0. ok is false for an unknown router.
func (r *Router) routerIndex(entry []byte) (index int, ok bool) {
	id := routerID(entry)
	if string(id) == r.opts.ID {
		return 0, true
	}
	if n := (*r.nodesView.Load())[string(id)]; n != nil {
		return n.index, true
	}
	return 0, false
}

// unreachable reports whether there is currently no route to the node.
func (n *node) unreachable() bool { return n.route.Load().via == nil }

// setNodeRoute stores the route to n. If n becomes reachable or unreachable, it reports the change,
// also to the queue directory, and publishes again every address for which n is a destination.
func (co *core) setNodeRoute(n *node, rt *nodeRoute) {
	was := n.unreachable()
	n.route.Store(rt)
	if n.unreachable() == was {
		return
	}
	if was {
		n.reachedAt = co.now()
	}
	co.noteReachability(n)
	co.catalog.ReachabilityChanged(n)
	co.successions.claims.ReachabilityChanged(claimRouter{n})
	co.publishAddress(n.addr)
	for _, a := range co.floodAddresses {
		co.publishAddress(a)
	}
	for key := range n.mapped {
		co.publishAddress(co.table[key])
	}
}

// addNode adds another router, with no route yet, and its R address. It also makes the router a
// destination of the flood addresses.
func (co *core) addNode(id string, index int) {
	n := &node{id: id, index: index, mapped: map[address.Key]nodeWish{}}
	n.route.Store(noRoute)
	n.addr = co.ensureAddress(address.NewKey(address.Router, id), Closest, -1)
	n.addr.pinned = true
	n.addr.remotes = []*node{n}
	co.publishAddress(n.addr)
	co.nodes[id] = n
	co.publishNodes()
	for _, a := range co.floodAddresses {
		a.remotes = append(a.remotes[:len(a.remotes):len(a.remotes)], n)
		co.publishAddress(a)
	}
}

// removeNode removes a router, if it is known, with its queue directory records and its place among
// the destinations of its R address and the flood addresses. Its other addresses must have been
// unmapped.
func (co *core) removeNode(id string) {
	n := co.nodes[id]
	if n == nil {
		return
	}
	delete(co.nodes, id)
	co.catalog.NodeLost(n)
	co.successions.claims.Forget(claimRouter{n})
	co.publishNodes()
	n.route.Store(noRoute)
	for _, a := range append(co.floodAddresses[:len(co.floodAddresses):len(co.floodAddresses)], n.addr) {
		co.removeRemote(a, n)
		co.publishAddress(a)
	}
	n.addr.pinned = false
	co.dropIfUnused(n.addr)
}

// publishNodes replaces the readers' snapshot with a copy of co.nodes.
func (co *core) publishNodes() {
	k := make(knownNodes, len(co.nodes))
	for id, n := range co.nodes {
		k[id] = n
	}
	co.nodesView.Store(&k)
}

// removeRemote removes n from the remote destinations of a, and reports whether it was one. It
// copies the slice, which readers share.
func (co *core) removeRemote(a *addressEntry, n *node) bool {
	for i, x := range a.remotes {
		if x == n {
			remotes := make([]*node, 0, len(a.remotes)-1)
			remotes = append(remotes, a.remotes[:i]...)
			a.remotes = append(remotes, a.remotes[i+1:]...)
			return true
		}
	}
	return false
}

// mapAddress records that router n has consumers of an address (IR 2.13), creates the entry if
// necessary, and notifies link routing. hint is the distribution that n announced, which may have
// changed. An address that is configured as unavailable is ignored.
func (co *core) mapAddress(key address.Key, n *node, hint linkstate.Treatment) {
	hinted, ok := distributionFrom(hint)
	dist := hinted
	if !ok {
		dist = co.opts.DefaultDistribution
	}
	priority := int32(-1)
	if key.Class() == address.Mobile {
		if cfg := co.configFor(key.Text()); cfg != nil {
			if cfg.Distribution == Unavailable {
				return
			}
			dist, priority = cfg.Distribution, int32(cfg.Priority)
		}
	}
	if key.Class().LinkRoute() {
		dist = LinkBalanced
	}
	if dist == Unavailable || (key.Class() == address.Mobile && key[1] == address.FallbackPhase) {
		dist = Balanced // an unavailable or fallback address with consumers is balanced (RT F6, F42)
	}
	isNew := co.table[key] == nil
	a := co.ensureAddress(key, dist, priority)
	if isNew && hinted == Multicast { // the router may take this hint back
		a.spread.usual = co.defaultDistributionOf(key)
	}
	former, isMapped := n.mapped[key]
	if n.mapped[key] = wishOfHint(hint); !isMapped {
		a.remotes = append(a.remotes[:len(a.remotes):len(a.remotes)], n)
	}
	co.noteReport(a, former, n.mapped[key])
	co.announceMarker(a)
	if isMapped {
		return
	}
	co.publishAddress(a)
	co.routed.notifyLinkRouting(a, n, true)
}

// unmapAddress records that router n no longer has consumers of an address, notifies link routing,
// and drops the entry if it is now unused.
func (co *core) unmapAddress(key address.Key, n *node) {
	former := n.mapped[key]
	delete(n.mapped, key)
	a := co.table[key]
	if a == nil || !co.removeRemote(a, n) {
		return
	}
	co.routed.notifyLinkRouting(a, n, false)
	if former == queueNode {
		co.reviseDistribution(a)
	}
	co.announceMarker(a)
	co.publishAddress(a)
	co.dropIfUnused(a)
}

// reachableRouter reports whether there is a route to the router id.
func (co *core) reachableRouter(id string) bool {
	n := co.nodes[id]
	return n != nil && !n.unreachable()
}

// nextHop returns the connection that leads to a router, nil when there is none.
func (co *core) nextHop(id string) *Conn {
	if n := co.nodes[id]; n != nil {
		if via := n.route.Load().via; via != nil {
			return via.c
		}
	}
	return nil
}
