package queue

import (
	"math"
	"math/bits"
	"slices"
)

// An index holds the messages of a queue by sequence number. It is a radix tree of blocks with 64
// slots each: the slots of a leaf are messages, and those of an inner block are its children. Each
// block has a bitmap, for each priority, of the slots that lead to an available message. Finding
// the next message after any position thus takes one step per level: three for 262,144 messages.
//
// Old messages may stay while millions of newer ones pass through, so empty blocks are freed and
// sparse leaves are compacted.
type index struct {
	root        *block
	recent      *block // the leaf of the last insertion, which usually takes the next one too; may be nil
	leaves      int32
	labels      int32 // the number of labels (cached groups and selector signatures) in all leaves
	compactFrom Seq   // where compactNextLeaf continues
	pool        *blockPool
}

// An entry is the metadata of one message. It takes 24 bytes and has no pointers.
type entry struct {
	expires       int64
	size          uint32
	deliveryCount uint32 // the delivery-count
	arrivedLow    uint32 // the low 32 bits of the arrival time
	arrivedHigh   uint16 // the high 13 bits of the arrival time, and Message.Origins in the 3 bits above them
	state         entryState
}

// entryState is a set of flags, with the priority in its top bits. A message is available unless
// enqueuing, acquired, dequeuing or delayed is set.
type entryState uint16

const (
	enqueuing entryState = 1 << iota // its Enqueue is proposed and not applied yet
	acquired                         // a consumer has acquired the message
	dequeuing                        // its Dequeue is proposed and not applied yet
	durable                          // the message is durable
	returned                         // a consumer has acquired the message before
	offering                         // the Offer, which stores its imminent delivery, is proposed or applied
	offered                          // the Offer, which stores its imminent delivery, is applied
	delayed                          // it is not due yet

	lacksShift    = 8  // the position of the bits for Message.Lacks
	suspectShift  = 10 // the position of the bits for Message.Suspect
	priorityShift = 12

	noGroup = entryState(GroupField) << lacksShift
)

func (e *entry) available() bool { return e.state&(enqueuing|acquired|dequeuing|delayed) == 0 }

func (e *entry) priority() int { return int(e.state >> priorityShift) }

func (e *entry) suspect() uint8 { return uint8(e.state>>suspectShift) & MaxSuspect }

func (e *entry) setSuspect(n uint8) {
	e.state = e.state&^(MaxSuspect<<suspectShift) | entryState(min(n, MaxSuspect))<<suspectShift
}

// arrived returns the arrival time in Unix milliseconds.
func (e *entry) arrived() int64 { return int64(e.arrivedHigh&arrivedMask)<<32 | int64(e.arrivedLow) }

// The arrival time has 45 bits, which last until the year 3084.
const (
	originsShift = 16 - originBits
	arrivedMask  = 1<<originsShift - 1
)

func (e *entry) origins() Origins { return Origins(e.arrivedHigh >> originsShift) }

// noteOwnDue records that the broker has computed the message's next due time.
func (e *entry) noteOwnDue() { e.arrivedHigh |= uint16(OwnDue) << originsShift }

const (
	slots      = 64
	slotBits   = 6
	priorities = 10
	anyState   = priorities     // index in block.has of the set of messages in any state
	delayedSet = priorities + 1 // index in block.has of the set of delayed messages
	never      = math.MaxInt64
)

type block struct {
	parent   *block
	first    Seq                    // the lowest sequence number that the block covers
	shift    uint8                  // a slot spans 1<<shift sequence numbers; 0 is a leaf
	signed   uint32                 // the value of extras.signers when the selector signatures in labels were computed
	has      [priorities + 2]uint64 // bitmaps of the slots with available messages, by priority, with any message, and with delayed ones
	soonest  int64                  // no available message in the block expires earlier
	nextWake int64                  // no delayed message in the block needs waking earlier

	children []*block // only in an inner block: the child in each slot

	// Only in a leaf. entries and payloads have one element for each bit that is set in allocated.
	allocated uint64
	entries   []entry
	payloads  [][]byte // the payload of each entry; nil if no payload is in memory
	labels    []label  // cached groups and selector signatures of the first entries; unknown for the rest
	loaded    int      // number of payloads that are not nil
	due       []int64  // due times, one for each bit that is set in has[delayedSet]
}

// slot returns the slot of b that leads to message s.
func (b *block) slot(s Seq) int { return int(s>>b.shift) & (slots - 1) }

func (b *block) covers(s Seq) bool { return s>>b.shift>>slotBits == b.first>>b.shift>>slotBits }

// entryIndex returns the index in entries of a leaf's slot.
func (b *block) entryIndex(slot int) int { return bits.OnesCount64(b.allocated & (1<<slot - 1)) }

// add adds message s to one of the sets in has, from its leaf up to the root.
func (b *block) add(set int, s Seq) {
	for ; b != nil; b = b.parent {
		was := b.has[set]
		b.has[set] = was | 1<<b.slot(s)
		if was != 0 {
			return
		}
	}
}

// remove removes message s from one of the sets in has, in its leaf and in each ancestor whose
// child's set becomes empty.
func (b *block) remove(set int, s Seq) {
	for ; b != nil; b = b.parent {
		b.has[set] &^= 1 << b.slot(s)
		if b.has[set] != 0 {
			return
		}
	}
}

// noteExpiry records that an available message expires at the given time, by lowering the earliest
// expiry time (soonest) of b and of the blocks above it.
func (b *block) noteExpiry(at int64) {
	for ; b != nil && at < b.soonest; b = b.parent {
		b.soonest = at
	}
}

// next returns the first message of a set whose sequence number is at least from, or false if there
// is none. set is an index in has: a priority, anyState or delayedSet.
func (b *block) next(set int, from Seq) (Seq, bool) {
	there := b.has[set]
	if from > b.first {
		if !b.covers(from) {
			return 0, false
		}
		there &= math.MaxUint64 << b.slot(from)
	}
	for ; there != 0; there &= there - 1 {
		slot := bits.TrailingZeros64(there)
		if b.shift == 0 {
			return b.first + Seq(slot), true
		}
		if s, ok := b.children[slot].next(set, from); ok {
			return s, true
		}
	}
	return 0, false
}

// sparedFor is how long, in milliseconds, the search for expired messages may overlook one that
// ExpiredUnlessSuspect has skipped because it may have been delivered on a lost link.
const sparedFor = 100

// findExpired returns an available message that has expired. With sparesSuspects, it skips messages
// that may have been delivered on a lost link. If it finds none, it recomputes soonest, since
// removing a message does not update it.
func (b *block) findExpired(now int64, sparesSuspects bool) (Seq, bool) {
	if b.soonest > now {
		return 0, false
	}
	soonest := int64(never)
	for there := b.has[anyState]; there != 0; there &= there - 1 {
		slot := bits.TrailingZeros64(there)
		if b.shift > 0 {
			if s, ok := b.children[slot].findExpired(now, sparesSuspects); ok {
				return s, true
			}
			soonest = min(soonest, b.children[slot].soonest)
		} else if e := &b.entries[b.entryIndex(slot)]; e.available() && e.expires != 0 {
			if e.expires <= now && sparesSuspects && e.suspect() > 0 {
				soonest = min(soonest, now+sparedFor)
				continue
			}
			if e.expires <= now {
				return b.first + Seq(slot), true
			}
			soonest = min(soonest, e.expires)
		}
	}
	b.soonest = soonest
	return 0, false
}

// next returns the first message of a set whose sequence number is at least from, or false if there
// is none; see block.next.
func (x *index) next(set int, from Seq) (Seq, bool) {
	if x.root == nil {
		return 0, false
	}
	return x.root.next(set, from)
}

// nextWaiting returns the first delayed or available message, of any priority, whose sequence
// number is at least from.
func (x *index) nextWaiting(from Seq) (first Seq, ok bool) {
	first, ok = x.next(delayedSet, from)
	for p := range priorities {
		if x.root == nil || x.root.has[p] == 0 {
			continue
		}
		if s, there := x.root.next(p, from); there && (!ok || s < first) {
			first, ok = s, true
		}
	}
	return first, ok
}

// searchRoot returns the block from which to search for message s: the leaf of the last insertion
// if that covers s, and otherwise the root.
func (x *index) searchRoot(s Seq) *block {
	if x.recent != nil && x.recent.first == s&^(slots-1) {
		return x.recent
	}
	return x.root
}

// find returns the leaf of a message and its index in the leaf's entries. The leaf is nil if there
// is no such message.
func (x *index) find(s Seq) (b *block, place int) {
	b = x.searchRoot(s)
	if b == nil || !b.covers(s) {
		return nil, 0
	}
	for b.shift > 0 {
		if b = b.children[b.slot(s)]; b == nil {
			return nil, 0
		}
	}
	slot := b.slot(s)
	if b.has[anyState]&(1<<slot) == 0 {
		return nil, 0
	}
	return b, b.entryIndex(slot)
}

// insert adds a message that is not in the index yet, and returns its leaf and its index in the
// leaf's entries. The common case is the highest sequence number so far.
func (x *index) insert(s Seq, e entry) (*block, int) {
	b := x.searchRoot(s)
	if b == nil || b != x.recent || !b.covers(s) {
		b = x.leafFor(s)
		x.recent = b
	}
	slot := b.slot(s)
	i := b.entryIndex(slot)
	if b.allocated&(1<<slot) == 0 {
		x.insertGap(b, i)
		b.allocated |= 1 << slot
	}
	b.entries[i] = e
	if i < len(b.labels) {
		b.labels[i] = label{}
	}
	b.add(anyState, s)
	return b, i
}

// insertGap makes space at index i of a leaf's entries, payloads and labels.
func (x *index) insertGap(b *block, i int) {
	n := len(b.entries)
	if n == cap(b.entries) {
		c := min(max(4, 4*n), slots)
		if b.parent != nil {
			c = slots
		}
		b.entries = append(make([]entry, 0, c), b.entries...)
	}
	b.entries = b.entries[:n+1]
	if i < n {
		copy(b.entries[i+1:], b.entries[i:])
	}
	if b.payloads != nil {
		b.payloads = append(b.payloads, nil)
		copy(b.payloads[i+1:], b.payloads[i:])
		b.payloads[i] = nil
	}
	if i < len(b.labels) {
		b.labels = slices.Insert(b.labels, i, label{})
		x.labels++
	}
}

// setPayload puts a payload in memory, or with nil drops it.
func (x *index) setPayload(b *block, i int, payload []byte) {
	if payload == nil {
		if b.payloads == nil || b.payloads[i] == nil {
			return
		}
		b.payloads[i] = nil
		b.loaded--
		if b.loaded == 0 && cap(b.payloads) == slots {
			x.pool.putPayloads(b.payloads)
			b.payloads = nil
		}
		return
	}
	if b.payloads == nil {
		b.payloads = x.pool.takePayloads(len(b.entries), cap(b.entries))
	}
	if b.payloads[i] == nil {
		b.loaded++
	}
	b.payloads[i] = payload
}

// payload returns the payload of a leaf's entry i, or nil if it is not in memory.
func (b *block) payload(i int) []byte {
	if b.payloads == nil {
		return nil
	}
	return b.payloads[i]
}

// lacksPayload reports whether the payload of a leaf's entry i has to be read from the store.
func (b *block) lacksPayload(i int) bool { return b.payload(i) == nil && b.entries[i].size > 0 }

// delete removes a message, and the blocks that become empty. The message must be unavailable and
// have no payload.
func (x *index) delete(b *block, s Seq) {
	b.remove(anyState, s)
	if b.has[anyState] != 0 {
		return
	}
	x.leaves--
	x.labels -= int32(len(b.labels))
	if x.recent == b {
		x.recent = nil
	}
	for b != nil && b.has[anyState] == 0 {
		parent := b.parent
		if parent != nil {
			parent.children[parent.slot(b.first)] = nil
		} else {
			x.root = nil
		}
		x.pool.put(b)
		b = parent
	}
	for r := x.root; r != nil && r.shift > 0 && r.has[anyState]&(r.has[anyState]-1) == 0; r = x.root {
		x.root = r.children[bits.TrailingZeros64(r.has[anyState])]
		x.root.parent = nil
		r.children[r.slot(x.root.first)] = nil
		clear(r.has[:])
		x.pool.put(r)
	}
}

// leafFor returns the leaf for a message, and creates it if needed. That may compact another leaf,
// which changes its entry indexes.
func (x *index) leafFor(s Seq) *block {
	if x.root == nil {
		x.leaves++
		x.root = x.pool.take(s, 0)
		return x.root
	}
	for !x.root.covers(s) {
		old := x.root
		x.root = x.pool.take(old.first, old.shift+slotBits)
		x.root.adoptChild(old)
	}
	b := x.root
	for b.shift > 0 {
		below := b.children[b.slot(s)]
		if below == nil {
			below = x.pool.take(s, b.shift-slotBits)
			below.parent = b
			b.children[b.slot(s)] = below
			if below.shift == 0 {
				x.leaves++
				for range compactionsPerLeaf {
					x.compactNextLeaf()
				}
			}
		}
		b = below
	}
	return b
}

// adoptChild makes below the only child of the empty block b.
func (b *block) adoptChild(below *block) {
	slot := b.slot(below.first)
	b.children[slot] = below
	below.parent = b
	for set, there := range below.has {
		if there != 0 {
			b.has[set] = 1 << slot
		}
	}
	b.soonest, b.nextWake = below.soonest, below.nextWake
}

// compactionsPerLeaf is how many leaves compactNextLeaf examines for each new leaf. With only one,
// it would keep following the new leaves, which are still dense, and never return to the old ones.
const compactionsPerLeaf = 4

// compactNextLeaf shrinks the next leaf, in rotation, if it is sparse. It runs whenever a leaf is
// created, so the entries of deleted messages never take much more memory than those of the
// remaining ones.
func (x *index) compactNextLeaf() {
	if x.leaves < 16 {
		return
	}
	s, ok := x.next(anyState, x.compactFrom)
	if !ok {
		x.compactFrom = 0
		return
	}
	b, _ := x.find(s)
	x.compactFrom = b.first + slots
	n := bits.OnesCount64(b.has[anyState])
	if 4*n > cap(b.entries) {
		return
	}
	entries := make([]entry, 0, n)
	var payloads [][]byte
	if b.payloads != nil {
		payloads = make([][]byte, 0, n)
	}
	var labels []label
	for there := b.has[anyState]; there != 0; there &= there - 1 {
		i := b.entryIndex(bits.TrailingZeros64(there))
		entries = append(entries, b.entries[i])
		if i < len(b.labels) {
			labels = append(labels, b.labels[i])
		}
		if payloads != nil {
			payloads = append(payloads, b.payloads[i])
		}
	}
	x.labels += int32(len(labels) - len(b.labels))
	b.allocated, b.entries, b.payloads, b.labels = b.has[anyState], entries, payloads, labels
}

// A blockPool holds freed blocks for reuse by all queues, so that a queue with a steady depth
// allocates nothing.
type blockPool struct {
	leaves, inner []*block
	payloads      [][][]byte
}

const maxPooled = 64

// take returns an empty block, reused or new, that covers s and has the given shift.
func (p *blockPool) take(s Seq, shift uint8) *block {
	from := &p.leaves
	if shift > 0 {
		from = &p.inner
	}
	var b *block
	if n := len(*from); n > 0 {
		b = (*from)[n-1]
		*from = (*from)[:n-1]
	} else {
		b = &block{}
		if shift > 0 {
			b.children = make([]*block, slots)
		}
	}
	b.shift, b.soonest, b.nextWake = shift, never, never
	b.first = s >> shift >> slotBits << slotBits << shift
	return b
}

// put returns an empty block to the pool.
func (p *blockPool) put(b *block) {
	b.parent = nil
	to := &p.inner
	if b.shift == 0 {
		b.allocated, b.entries, b.payloads, b.labels = 0, b.entries[:0], b.payloads[:0], b.labels[:0]
		to = &p.leaves
	}
	if len(*to) < maxPooled {
		*to = append(*to, b)
	}
}

// takePayloads returns a slice of n nil payloads with capacity most, reusing one if possible.
func (p *blockPool) takePayloads(n, most int) [][]byte {
	if k := len(p.payloads); k > 0 && most == slots {
		b := p.payloads[k-1]
		p.payloads = p.payloads[:k-1]
		return b[:n]
	}
	return make([][]byte, n, most)
}

// putPayloads returns a slice to the pool. All its elements must be nil.
func (p *blockPool) putPayloads(b [][]byte) {
	if cap(b) == slots && len(p.payloads) < maxPooled {
		p.payloads = append(p.payloads, b)
	}
}
