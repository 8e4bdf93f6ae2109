package router

import (
	"cmp"
	"slices"
	"sync"
)

// linkRegistry holds all live links and the total counts of those that have ended. It is sharded so that listing 100,000 links
// blocks few concurrent attaches and detaches. A shard's lock may be taken while a connection is locked, never the reverse.
type linkRegistry [64]linkShard

type linkShard struct {
	mu      sync.Mutex
	live    []*link // sorted by id
	retired RouterStats
}

func (t *linkRegistry) shardFor(id uint64) *linkShard { return &t[id%uint64(len(t))] }

// find returns the index in live at which the link with that id is or would be, and whether it exists. The caller holds p.mu.
func (p *linkShard) find(id uint64) (i int, here bool) {
	return slices.BinarySearchFunc(p.live, id, func(l *link, id uint64) int { return cmp.Compare(l.id, id) })
}

func (p *linkShard) remove(l *link) {
	if i, here := p.find(l.id); here {
		p.live = slices.Delete(p.live, i, i+1)
	}
}

func (t *linkRegistry) add(l *link) {
	p := t.shardFor(l.id)
	p.mu.Lock()
	defer p.mu.Unlock()
	i := len(p.live)
	for i > 0 && p.live[i-1].id > l.id { // a concurrent attach with a higher id got here first
		i--
	}
	p.live = slices.Insert(p.live, i, l)
}

// discard removes a link that never went into service.
func (t *linkRegistry) discard(l *link) {
	p := t.shardFor(l.id)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.remove(l)
}

// retire removes a link that has ended and adds its counts to the totals.
func (t *linkRegistry) retire(l *link, k *linkCounts) {
	p := t.shardFor(l.id)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.retired.addLink(l, k)
	p.remove(l)
}

// all returns the live links, unordered, and the total counts of the ended ones.
func (t *linkRegistry) all() (list []*link, gone RouterStats) {
	for i := range t {
		p := &t[i]
		p.mu.Lock()
		list = append(list, p.live...)
		g := p.retired
		p.mu.Unlock()
		gone.addTotals(&g)
	}
	return list, gone
}

// lookup returns the links with these ids, skipping any that do not exist.
func (t *linkRegistry) lookup(ids []uint64) (list []*link) {
	for _, id := range ids {
		p := t.shardFor(id)
		p.mu.Lock()
		if i, here := p.find(id); here {
			list = append(list, p.live[i])
		}
		p.mu.Unlock()
	}
	return list
}

// shrink frees the unused capacity of the shards.
func (t *linkRegistry) shrink() {
	for i := range t {
		p := &t[i]
		p.mu.Lock()
		p.live = slices.Clone(p.live)
		p.mu.Unlock()
	}
}
