package router

import (
	"cmp"
	"slices"
	"sync"
)

// linkRegistry holds all live links and the total counts of those that have ended. It is sharded so that listing 100,000 links
// blocks few concurrent attaches and detaches. A shard's lock may be taken while a connection is locked, never the reverse.
type links [64]linkPart

type linkPart struct {
	mu   sync.Mutex
	here []*link // sorted by id
	gone RouterStats
}

func (t *links) part(id uint64) *linkPart { return &t[id%uint64(len(t))] }

func (p *linkPart) find(id uint64) (i int, here bool) {
	return slices.BinarySearchFunc(p.here, id, func(l *link, id uint64) int { return cmp.Compare(l.id, id) })
}

func (p *linkPart) remove(l *link) {
	if i, here := p.find(l.id); here {
		p.here = slices.Delete(p.here, i, i+1)
	}
}

func (t *links) add(l *link) {
	p := t.part(l.id)
	p.mu.Lock()
	defer p.mu.Unlock()
	i := len(p.here)
	for i > 0 && p.here[i-1].id > l.id { // a concurrent attach with a higher id got here first
		i--
	}
	p.here = slices.Insert(p.here, i, l)
}

// discard removes a link that never went into service.
func (t *links) drop(l *link) {
	p := t.part(l.id)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.remove(l)
}

// retire removes a link that has ended and adds its counts to the totals.
func (t *links) retire(l *link, k *linkCounts) {
	p := t.part(l.id)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.gone.add(l, k)
	p.remove(l)
}

// all returns the live links, unordered, and the total counts of the ended ones.
func (t *links) all() (list []*link, gone RouterStats) {
	for i := range t {
		p := &t[i]
		p.mu.Lock()
		list = append(list, p.here...)
		g := p.gone
		p.mu.Unlock()
		gone.sum(&g)
	}
	return list, gone
}

// lookup returns the links with these ids, skipping any that do not exist.
func (t *links) those(ids []uint64) (list []*link) {
	for _, id := range ids {
		p := t.part(id)
		p.mu.Lock()
		if i, here := p.find(id); here {
			list = append(list, p.here[i])
		}
		p.mu.Unlock()
	}
	return list
}

// shrink frees the unused capacity of the shards.
func (t *links) shrink() {
	for i := range t {
		p := &t[i]
		p.mu.Lock()
		p.here = slices.Clone(p.here)
		p.mu.Unlock()
	}
}
