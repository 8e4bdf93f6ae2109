package amqp

import (
	"math/bits"
	"slices"
	"sort"
)

// Unsettled maps the delivery IDs of one direction of a session to the owner's state for them. IDs may be added in any order,
// because a multi-frame delivery can complete after later ones on other links. It is optimized for ascending order, where Put and
// Take cost a few nanoseconds. Other operations take logarithmic time.
//
// Live IDs must lie within 2^32 of each other, and a new ID within 2^31 of the highest. The zero value is an empty map. T's zero
// value means "no delivery".
type Unsettled[T any] struct {
	newest *page[T]       // the last of pages, which receives most new IDs
	recent *page[T]       // the page of the last lookup, which usually has the next ID too
	pages  []pageEntry[T] // sorted by ID; at most half of the entries, or a few, have no page
	n      int            // deliveries
	empty  int            // entries without a page
	spare  []*page[T]     // empty pages for reuse
}

// A page holds the deliveries of pageIDs consecutive IDs.
type page[T any] struct {
	base  Serial // the first id, a multiple of pageIDs
	used  uint64 // one bit for each occupied slot
	slots [pageIDs]T
}

// A pageEntry is a page's position in Unsettled.pages. It remains for a while, with a nil page, after the page has emptied.
type pageEntry[T any] struct {
	base Serial
	*page[T]
}

const (
	pageIDs  = 64
	spareMax = 4 // spare pages kept; enough for a link's usual credit
)

// pageOf returns the first id of the page that id belongs to.
func pageOf(id Serial) Serial { return id &^ (pageIDs - 1) }

// Len returns how many deliveries are unsettled.
func (u *Unsettled[T]) Len() int { return u.n }

// Put records v under id.
func (u *Unsettled[T]) Put(id Serial, v T) {
	p := u.newest
	if p == nil || p.base != pageOf(id) {
		p = u.makePage(pageOf(id))
	}
	p.slots[id%pageIDs] = v
	if bit := uint64(1) << (id % pageIDs); p.used&bit == 0 {
		p.used |= bit
		u.n++
	}
}

// Get returns the delivery of that id, or the zero value.
func (u *Unsettled[T]) Get(id Serial) (v T) {
	p := u.recent
	if p == nil || p.base != pageOf(id) {
		if p = u.find(id); p == nil {
			return v
		}
	}
	return p.slots[id%pageIDs]
}

// Take removes and returns the delivery of that id, or the zero value.
func (u *Unsettled[T]) Take(id Serial) (v T) {
	p := u.recent
	if p == nil || p.base != pageOf(id) {
		if p = u.find(id); p == nil {
			return v
		}
	}
	bit := uint64(1) << (id % pageIDs)
	if p.used&bit == 0 {
		return v
	}
	v, p.slots[id%pageIDs] = p.slots[id%pageIDs], v
	p.used &^= bit
	u.n--
	if p.used == 0 {
		u.releasePage(p)
	}
	return v
}

// Next returns the first delivery from first on and up to last. It keeps a disposition over 2^31 ids
// from costing 2^31 steps. Deliveries may be taken between calls.
func (u *Unsettled[T]) Next(first, last Serial) (id Serial, v T, ok bool) {
	if last.Before(first) {
		return 0, v, false
	}
	if p := u.recent; p != nil && p.base == pageOf(first) {
		if used := p.used >> (first % pageIDs); used != 0 {
			id = first + Serial(bits.TrailingZeros64(used))
			if uint32(id-first) > uint32(last-first) {
				return 0, v, false
			}
			return id, p.slots[id%pageIDs], true
		}
	}
	return u.nextSlow(first, last)
}

// nextSlow is Next for an ID outside the recent page.
func (u *Unsettled[T]) nextSlow(first, last Serial) (id Serial, v T, ok bool) {
	if u.n == 0 {
		return 0, v, false
	}
	i, here := u.search(pageOf(first))
	for range u.pages {
		if i == len(u.pages) { // wrap around to the oldest page
			i = 0
		}
		e := &u.pages[i]
		i++
		if !here && uint32(e.base-first) > uint32(last-first) {
			return 0, v, false
		}
		if e.page == nil {
			here = false
			continue
		}
		used := e.used
		if here {
			used &^= 1<<(first%pageIDs) - 1
			here = false
		}
		if used != 0 {
			k := bits.TrailingZeros64(used)
			id = e.base + Serial(k)
			if uint32(id-first) > uint32(last-first) {
				return 0, v, false
			}
			u.recent = e.page
			return id, e.slots[k], true
		}
	}
	return 0, v, false
}

// All calls f for every delivery, the oldest first, until f returns false.
func (u *Unsettled[T]) All(f func(id Serial, v T) bool) {
	for _, e := range u.pages {
		if e.page == nil {
			continue
		}
		for used := e.used; used != 0; used &= used - 1 {
			k := bits.TrailingZeros64(used)
			if !f(e.base+Serial(k), e.slots[k]) {
				return
			}
		}
	}
}

// Reset removes all deliveries and releases the memory.
func (u *Unsettled[T]) Reset() { *u = Unsettled[T]{} }

// find returns the page of id and makes it the recent page. It returns nil if there is none.
func (u *Unsettled[T]) find(id Serial) *page[T] {
	i, ok := u.search(pageOf(id))
	if !ok || u.pages[i].page == nil {
		return nil
	}
	u.recent = u.pages[i].page
	return u.recent
}

// search returns the index of the entry with that base, or the index at which to insert it.
func (u *Unsettled[T]) search(base Serial) (i int, ok bool) {
	last := len(u.pages) - 1
	if last < 0 {
		return 0, false
	}
	newest := u.pages[last].base
	i = last - int(uint32(newest-base)/pageIDs) // correct if no page is missing in between, as is usual
	if i >= 0 && u.pages[i].base == base {
		return i, true
	}
	i = sort.Search(len(u.pages), func(i int) bool { return newest-u.pages[i].base <= newest-base })
	return i, i < len(u.pages) && u.pages[i].base == base
}

// makePage finds or creates the page with that base, which is not the current newest page.
func (u *Unsettled[T]) makePage(base Serial) *page[T] {
	last := len(u.pages) - 1
	i, ok := last+1, false
	switch {
	case last < 0:
	case u.newest.used == 0 && (last == 0 || u.newest.base.Before(base)):
		// Reuse the empty newest page.
		u.newest.base, u.pages[last].base = base, base
		return u.newest
	case base.Before(u.newest.base):
		if i, ok = u.search(base); ok && u.pages[i].page != nil {
			return u.pages[i].page
		}
	}
	var p *page[T]
	if n := len(u.spare); n > 0 {
		p, u.spare = u.spare[n-1], u.spare[:n-1]
	} else {
		p = new(page[T])
	}
	p.base = base
	if ok {
		u.pages[i].page = p
		u.empty--
	} else {
		u.pages = slices.Insert(u.pages, i, pageEntry[T]{base, p})
	}
	u.newest = u.pages[len(u.pages)-1].page
	return p
}

// releasePage recycles a page that has become empty. The newest page is kept for further deliveries.
func (u *Unsettled[T]) releasePage(p *page[T]) {
	last := len(u.pages) - 1
	if p != u.newest {
		i, _ := u.search(p.base)
		u.pages[i].page = nil
		u.empty++
		u.recent = u.pages[i+1].page // probably settled next; may be nil
		if len(u.spare) < spareMax {
			u.spare = append(u.spare, p)
		}
	}
	switch {
	case u.n == 0:
		if len(u.pages) > 64 { // release the large slice
			u.pages = make([]pageEntry[T], 1, 8)
		} else {
			clear(u.pages[:last])
			u.pages = u.pages[:1]
		}
		u.pages[0], u.empty = pageEntry[T]{u.newest.base, u.newest}, 0
	case u.empty > 8 && u.empty > len(u.pages)/2:
		u.pages = slices.DeleteFunc(u.pages, func(e pageEntry[T]) bool { return e.page == nil })
		u.empty = 0
	}
}
