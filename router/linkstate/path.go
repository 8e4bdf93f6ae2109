package linkstate

import "math"

const unreached = math.MaxInt64

// A tree is the shortest-path tree from one origin. Slices are by router index.
type tree struct {
	dist []int64 // the cost of the path from the origin; unreached if there is no path
	prev []int32 // predecessor; -1 for the origin and for unreached routers
}

// An edge is one direction of a link between two routers, seen from either end.
type edge struct {
	node int32
	cost int64
}

type edgeKey struct{ from, to int32 }

// An edgeChange is an edge whose cost differs from the one that the trees were computed with. Cost
// 0 means no edge.
type edgeChange struct {
	edgeKey
	old, now int64
}

// paths keeps the shortest-path tree of every origin. Router 0 is this router. IR 3.2 defines the
// tree: among the predecessors of a router on its cheapest paths, the one nearest to the origin is
// chosen, and then the one with the smallest id. Other routers compute the same trees, and valid
// origins agree only if all routers break ties in this way.
//
// After a change, only the subtrees below the changed edges are recomputed. The trees take 12 bytes
// for each pair of routers.
type paths struct {
	ids     []string // router ids by index; "" = the index is not in use
	out, in [][]edge
	trees   []tree
	changes map[edgeKey]int64 // for each edge changed since the last update, the cost that the trees used
	stale   bool              // the trees must be rebuilt from scratch

	// Results of the last update, by router index.
	hops     []int32 // links crossed from router 0
	firstHop []int32 // the first hop from router 0; -1 = unreachable
	radius   int
	transit  []Set // by origin: the destinations it reaches through router 0
	origins  []Set // by destination: its valid origins (IR 3.3), router 0 among them

	// Scratch space.
	heap    []heapItem
	subtree []int32
	pending []edgeChange
	mark    []int64
}

type heapItem struct {
	dist int64
	node int32
}

// add adds the router id at a free index.
func (p *paths) add(index int, id string) {
	if index >= len(p.ids) {
		size := max(64, 2*len(p.ids))
		grow := size - len(p.ids)
		p.ids = append(p.ids, make([]string, grow)...)
		p.out = append(p.out, make([][]edge, grow)...)
		p.in = append(p.in, make([][]edge, grow)...)
		p.transit = append(p.transit, make([]Set, grow)...)
		p.origins = append(p.origins, make([]Set, grow)...)
		p.mark = make([]int64, size)
		p.trees = make([]tree, size)
		p.hops = make([]int32, size)
		p.firstHop = make([]int32, size)
		p.stale = true
		if p.changes == nil {
			p.changes = make(map[edgeKey]int64)
		}
	}
	p.ids[index] = id
	p.origins[index] = Set{1}
	if !p.stale {
		p.trees[index] = newTree(len(p.ids), index)
		p.firstHop[index] = -1
	}
}

// remove removes a router that has no edges left.
func (p *paths) remove(index int) {
	if len(p.changes) > 0 {
		p.stale = true // the index may be reused before the trees are updated
	}
	owned := make([]bool, len(p.ids))
	p.transit[index].each(func(d int) { p.flipOrigin(d, index, owned) })
	p.ids[index] = ""
	p.trees[index] = tree{}
	p.origins[index] = nil
	p.transit[index] = nil
}

// newTree returns a tree for size routers in which only origin is reached.
func newTree(size, origin int) tree {
	t := tree{dist: make([]int64, size), prev: make([]int32, size)}
	t.reset(origin)
	return t
}

// reset makes every router except origin unreached.
func (t *tree) reset(origin int) {
	for i := range t.dist {
		t.dist[i], t.prev[i] = unreached, -1
	}
	t.dist[origin] = 0
}

// setPeers replaces the edges out of router from. Of two edges to one router, the later is used.
func (p *paths) setPeers(from int, peers []edge) {
	for _, e := range peers {
		p.mark[e.node] = e.cost
	}
	kept := p.out[from][:0]
	for _, e := range p.out[from] {
		now := p.mark[e.node]
		p.mark[e.node] = 0
		if now != e.cost {
			p.recordChange(edgeKey{int32(from), e.node}, e.cost)
			p.setInEdge(from, int(e.node), now)
		}
		if now != 0 {
			kept = append(kept, edge{e.node, now})
		}
	}
	for _, e := range peers {
		if cost := p.mark[e.node]; cost != 0 {
			p.mark[e.node] = 0
			p.recordChange(edgeKey{int32(from), e.node}, 0)
			p.in[e.node] = append(p.in[e.node], edge{int32(from), cost})
			kept = append(kept, edge{e.node, cost})
		}
	}
	p.out[from] = kept
}

// recordChange remembers the cost that the trees used for an edge, at its first change since the
// last update.
func (p *paths) recordChange(k edgeKey, old int64) {
	if _, ok := p.changes[k]; !ok {
		p.changes[k] = old
	}
}

// setInEdge sets the cost of an existing edge in p.in. Cost 0 removes the edge.
func (p *paths) setInEdge(from, to int, cost int64) {
	in := p.in[to]
	for i := range in {
		if int(in[i].node) != from {
			continue
		}
		if cost != 0 {
			in[i].cost = cost
			return
		}
		in[i] = in[len(in)-1]
		p.in[to] = in[:len(in)-1]
		return
	}
}

// listedByOthers reports whether any router except router 0 and index itself has an edge to index.
func (p *paths) listedByOthers(index int) bool {
	for _, e := range p.in[index] {
		if e.node != 0 && int(e.node) != index {
			return true
		}
	}
	return false
}

// update brings the trees, hops, radius and valid origins up to date with the edges. A changed
// origin set is replaced by a new one, so that sets already handed out stay unchanged.
func (p *paths) update() {
	p.pending = p.pending[:0]
	routers := 0
	for _, id := range p.ids {
		if id != "" {
			routers++
		}
	}
	for k, old := range p.changes {
		if now := p.cost(k); now != old {
			p.pending = append(p.pending, edgeChange{k, old, now})
		}
	}
	clear(p.changes)
	// Repairing one change costs about as much as eight routers of a full computation.
	afresh := p.stale || len(p.pending) > 8+routers/8
	if !afresh && len(p.pending) == 0 {
		return
	}
	p.stale = false

	moved := make([]bool, len(p.ids)) // origins whose transit set may have changed
	for o := range p.ids {
		switch {
		case p.ids[o] == "":
		case afresh:
			p.buildTree(o)
			moved[o] = true
		default:
			moved[o] = p.repairTree(o)
		}
	}
	if moved[0] {
		p.updateOwnPaths(moved)
	}
	owned := make([]bool, len(p.ids)) // origin sets that this update has already copied
	for o := 1; o < len(p.ids); o++ {
		if moved[o] && p.ids[o] != "" {
			p.updateTransit(o, owned)
		}
	}
}

// cost returns the current cost of an edge, or 0 if it does not exist.
func (p *paths) cost(k edgeKey) int64 {
	for _, e := range p.out[k.from] {
		if e.node == k.to {
			return e.cost
		}
	}
	return 0
}

// buildTree computes the tree of origin o from scratch.
func (p *paths) buildTree(o int) {
	t := &p.trees[o]
	if len(t.dist) != len(p.ids) {
		*t = newTree(len(p.ids), o)
	} else {
		t.reset(o)
	}
	p.heap = append(p.heap[:0], heapItem{0, int32(o)})
	p.runDijkstra(t)
}

// repairTree applies the pending changes to the tree of origin o, and reports whether the tree
// changed. It first detaches the subtrees below edges that were removed or became more expensive.
// It then runs Dijkstra's algorithm from those routers and from the targets of new or cheaper
// edges. Any other router can only gain a better predecessor among the routers that moved, so the
// rest of the tree stays valid.
func (p *paths) repairTree(o int) (moved bool) {
	t := &p.trees[o]
	p.subtree = p.subtree[:0]
	for _, c := range p.pending {
		if (c.now == 0 || (c.now > c.old && c.old != 0)) && t.prev[c.to] == c.from {
			p.detachSubtree(t, c.to)
		}
	}
	p.heap = p.heap[:0]
	moved = len(p.subtree) > 0
	for _, v := range p.subtree {
		for _, e := range p.in[v] {
			if t.dist[e.node] != unreached {
				p.relax(t, e.node, v, e.cost)
			}
		}
	}
	for _, c := range p.pending {
		if c.now != 0 && t.dist[c.from] != unreached {
			moved = p.relax(t, c.from, c.to, c.now) || moved
		}
	}
	p.runDijkstra(t)
	return moved
}

// detachSubtree removes v and its descendants from the tree, and appends them to p.subtree.
func (p *paths) detachSubtree(t *tree, v int32) {
	todo := len(p.subtree)
	t.dist[v], t.prev[v] = unreached, -1
	p.subtree = append(p.subtree, v)
	for ; todo < len(p.subtree); todo++ {
		v := p.subtree[todo]
		for _, e := range p.out[v] {
			if t.prev[e.node] == v {
				t.dist[e.node], t.prev[e.node] = unreached, -1
				p.subtree = append(p.subtree, e.node)
			}
		}
	}
}

// relax makes u the predecessor of v, over an edge of that cost, if that is cheaper, or as cheap
// and u comes first in the order of IR 3.2. It reports whether it did, and pushes v on the heap if
// its distance has decreased. Costs are at least 1, so nothing ties with the origin.
func (p *paths) relax(t *tree, u, v int32, cost int64) bool {
	d := t.dist[u] + cost
	if d > t.dist[v] {
		return false
	}
	if d == t.dist[v] {
		was := t.prev[v]
		if t.dist[u] > t.dist[was] || (t.dist[u] == t.dist[was] && p.ids[u] >= p.ids[was]) {
			return false
		}
		t.prev[v] = u
		return true
	}
	t.dist[v], t.prev[v] = d, u
	p.push(heapItem{d, v})
	return true
}

// runDijkstra relaxes edges from the routers on the heap until no distance improves.
func (p *paths) runDijkstra(t *tree) {
	for len(p.heap) > 0 {
		it := p.pop()
		if it.dist != t.dist[it.node] {
			continue // a cheaper path has been found since
		}
		for _, e := range p.out[it.node] {
			p.relax(t, it.node, e.node, e.cost)
		}
	}
}

// push adds an item to p.heap, a min-heap by distance.
func (p *paths) push(it heapItem) {
	h := append(p.heap, it)
	i := len(h) - 1
	for i > 0 {
		up := (i - 1) / 2
		if h[up].dist <= it.dist {
			break
		}
		h[i], i = h[up], up
	}
	h[i] = it
	p.heap = h
}

// pop removes and returns the item of p.heap with the smallest distance. The heap must not be
// empty.
func (p *paths) pop() heapItem {
	h := p.heap
	top, last := h[0], h[len(h)-1]
	h = h[:len(h)-1]
	i := 0
	for {
		down := 2*i + 1
		if down >= len(h) {
			break
		}
		if down+1 < len(h) && h[down+1].dist < h[down].dist {
			down++
		}
		if h[down].dist >= last.dist {
			break
		}
		h[i], i = h[down], down
	}
	if len(h) > 0 {
		h[i] = last
	}
	p.heap = h
	return top
}

// updateOwnPaths sets hops, firstHop and radius from this router's own tree. It marks in moved the
// routers that became reachable or unreachable, because only a reachable router is a valid origin.
func (p *paths) updateOwnPaths(moved []bool) {
	t := &p.trees[0]
	had := p.firstHop
	p.firstHop = make([]int32, len(p.ids))
	p.radius = 0
	for i := range p.firstHop {
		p.firstHop[i], p.hops[i] = -1, 0
	}
	var path []int32
	for i := 1; i < len(p.ids); i++ {
		path = path[:0]
		v := int32(i)
		for t.prev[v] >= 0 && p.firstHop[v] < 0 {
			path = append(path, v)
			v = t.prev[v]
		}
		for j := len(path) - 1; j >= 0; j-- {
			w := path[j]
			p.firstHop[w], p.hops[w] = p.firstHop[t.prev[w]], p.hops[t.prev[w]]+1
			if t.prev[w] == 0 {
				p.firstHop[w] = w
			}
			p.radius = max(p.radius, int(p.hops[w]))
		}
		if had[i] < 0 != (p.firstHop[i] < 0) {
			moved[i] = true
		}
	}
}

// updateTransit finds the destinations that origin o reaches through this router, and makes o a
// valid origin of exactly those. See flipOrigin for owned.
func (p *paths) updateTransit(o int, owned []bool) {
	t := &p.trees[o]
	var row Set
	if p.firstHop[o] >= 0 && t.prev[0] >= 0 {
		p.subtree = append(p.subtree[:0], 0)
		for todo := 0; todo < len(p.subtree); todo++ {
			v := p.subtree[todo]
			for _, e := range p.out[v] {
				if t.prev[e.node] == v {
					row = row.flip(int(e.node))
					p.subtree = append(p.subtree, e.node)
				}
			}
		}
	}
	was := p.transit[o]
	p.transit[o] = row
	for w := range max(len(row), len(was)) {
		var now, then uint64
		if w < len(row) {
			now = row[w]
		}
		if w < len(was) {
			then = was[w]
		}
		Set{now ^ then}.each(func(i int) { p.flipOrigin(w<<6+i, o, owned) })
	}
}

// flipOrigin toggles o in the valid origins of d. Unless owned[d] is set, it first copies the set,
// which may have been handed out, and sets owned[d].
func (p *paths) flipOrigin(d, o int, owned []bool) {
	if !owned[d] {
		owned[d] = true
		p.origins[d] = append(Set(nil), p.origins[d]...)
	}
	p.origins[d] = p.origins[d].flip(o)
}
