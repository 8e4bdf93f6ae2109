package router

import (
	"maps"
	"slices"
	"sync"
)

// linkRegistry holds all live links and the total counts of those that have ended. It is sharded so
// that listing 100,000 links blocks few concurrent attaches and detaches. A shard's lock may be
// taken while a connection is locked, never the reverse.
type linkRegistry [64]linkShard

type linkShard struct {
	mu      sync.Mutex
	live    map[uint64]*link // the links that have not ended, by id
	retired RouterStats
}

func (t *linkRegistry) shardFor(id uint64) *linkShard { return &t[id%uint64(len(t))] }

func (t *linkRegistry) add(l *link) {
	p := t.shardFor(l.id)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.live == nil {
		p.live = map[uint64]*link{}
	}
	p.live[l.id] = l
}

// discard removes a link that never went into service.
func (t *linkRegistry) discard(l *link) {
	p := t.shardFor(l.id)
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.live, l.id)
}

// retire removes a link that has ended and adds its counts to the totals.
func (t *linkRegistry) retire(l *link, k *linkCounts) {
	p := t.shardFor(l.id)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.retired.addLink(l, k)
	delete(p.live, l.id)
}

// all returns the live links, unordered, and the total counts of the ended ones.
func (t *linkRegistry) all() (list []*link, gone RouterStats) {
	for i := range t {
		p := &t[i]
		p.mu.Lock()
		list = slices.AppendSeq(list, maps.Values(p.live))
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
		if l := p.live[id]; l != nil {
			list = append(list, l)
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
		p.live = maps.Collect(maps.All(p.live)) // maps.Clone would keep the capacity
		p.mu.Unlock()
	}
}
