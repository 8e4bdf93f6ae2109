package queue

import (
	"math"
	"math/bits"
)

// An index has the messages of a queue by their sequence numbers. It is a tree of blocks with 64 slots each: the
// slots of a leaf are messages, those of others are blocks one level below. Each block knows which of its slots
// lead to a message that waits, by priority, so that the next one after any place is found in as many steps as the
// tree has levels: three for 262,144 messages.
//
// Old messages may stay while millions pass by them: a block without messages goes, and a leaf with few of them is
// packed.
type index struct {
	root   *block
	recent *block // the leaf of the last insertion, where the next one usually goes; may be nil
	leaves int
	hand   Seq // where pack goes on
	spare  *spare
}

// entry is what the index keeps of a message: 24 octets, no pointer.
type entry struct {
	expires     int64
	size        uint32
	failed      uint32 // the delivery-count
	arrivedLow  uint32
	arrivedHigh uint16
	priority    uint8
	state       state
}

// state is why a message does not wait for a consumer; it waits in state 0.
type state uint8

const (
	coming   state = 1 << iota // its Enqueue was proposed and not applied yet
	acquired                   // a consumer has it
	leaving                    // its Dequeue was proposed and not applied yet
	durable                    // no reason, but a property of the message
	returned                   // another: a consumer had it and gave it back
	offering                   // another: its Offer was proposed
	offered                    // and applied
	noExpiry                   // another: see Message.NoExpiry
)

func (e *entry) waits() bool { return e.state&(coming|acquired|leaving) == 0 }

func (e *entry) arrived() int64 { return int64(e.arrivedHigh)<<32 | int64(e.arrivedLow) }

const (
	slots      = 64
	slotBits   = 6
	priorities = 10
	all        = priorities // the set of the messages in any state
	never      = math.MaxInt64
)

type block struct {
	parent  *block
	first   Seq                    // of those it can have
	shift   uint8                  // a slot spans 1<<shift sequence numbers; 0 is a leaf
	has     [priorities + 1]uint64 // the slots with messages that wait, by priority, and with any
	soonest int64                  // none that waits expires before

	blocks []*block // by slot

	// Of a leaf, without gaps: those of the slots in placed.
	placed   uint64
	entries  []entry
	payloads [][]byte // nil when none is in memory
	loaded   int      // payloads that are not nil
}

func (b *block) slot(s Seq) int { return int(s>>b.shift) & (slots - 1) }

func (b *block) covers(s Seq) bool { return s>>b.shift>>slotBits == b.first>>b.shift>>slotBits }

// place is where a slot of a leaf is in entries.
func (b *block) place(slot int) int { return bits.OnesCount64(b.placed & (1<<slot - 1)) }

// add notes that message s is in one of the sets, from its leaf up.
func (b *block) add(set int, s Seq) {
	for ; b != nil; b = b.parent {
		was := b.has[set]
		b.has[set] = was | 1<<b.slot(s)
		if was != 0 {
			return
		}
	}
}

func (b *block) remove(set int, s Seq) {
	for ; b != nil; b = b.parent {
		b.has[set] &^= 1 << b.slot(s)
		if b.has[set] != 0 {
			return
		}
	}
}

// expires notes when a message that waits does.
func (b *block) expires(at int64) {
	for ; b != nil && at < b.soonest; b = b.parent {
		b.soonest = at
	}
}

// next is the first message of a set at from or behind it.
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
		if s, ok := b.blocks[slot].next(set, from); ok {
			return s, true
		}
	}
	return 0, false
}

// expired is the first message found that waits and should not any more. Where there is none, soonest becomes exact:
// messages that left did not change it.
func (b *block) expired(now int64) (Seq, bool) {
	if b.soonest > now {
		return 0, false
	}
	soonest := int64(never)
	for there := b.has[all]; there != 0; there &= there - 1 {
		slot := bits.TrailingZeros64(there)
		if b.shift > 0 {
			if s, ok := b.blocks[slot].expired(now); ok {
				return s, true
			}
			soonest = min(soonest, b.blocks[slot].soonest)
		} else if e := &b.entries[b.place(slot)]; e.waits() && e.expires != 0 {
			if e.expires <= now {
				return b.first + Seq(slot), true
			}
			soonest = min(soonest, e.expires)
		}
	}
	b.soonest = soonest
	return 0, false
}

func (x *index) next(set int, from Seq) (Seq, bool) {
	if x.root == nil {
		return 0, false
	}
	return x.root.next(set, from)
}

// waiting is the first message of any priority that waits, at from or behind it.
func (x *index) waiting(from Seq) (first Seq, ok bool) {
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

// start returns the block from which to search for a message.
func (x *index) start(s Seq) *block {
	if x.recent != nil && x.recent.first == s&^(slots-1) {
		return x.recent
	}
	return x.root
}

// find is the leaf of a message and its place there; the leaf is nil when there is no such message.
func (x *index) find(s Seq) (b *block, place int) {
	b = x.start(s)
	if b == nil || !b.covers(s) {
		return nil, 0
	}
	for b.shift > 0 {
		if b = b.blocks[b.slot(s)]; b == nil {
			return nil, 0
		}
	}
	slot := b.slot(s)
	if b.has[all]&(1<<slot) == 0 {
		return nil, 0
	}
	return b, b.place(slot)
}

// insert puts a message in, which is not there yet. Most come behind all others.
func (x *index) insert(s Seq, e entry) (*block, int) {
	b := x.start(s)
	if b == nil || b != x.recent || !b.covers(s) {
		b = x.leaf(s)
		x.recent = b
	}
	slot := b.slot(s)
	i := b.place(slot)
	if b.placed&(1<<slot) == 0 {
		x.widen(b, i)
		b.placed |= 1 << slot
	}
	b.entries[i] = e
	b.add(all, s)
	return b, i
}

// widen makes a place in a leaf.
func (x *index) widen(b *block, i int) {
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
}

// load puts a payload into memory, or with nil gives it up.
func (x *index) load(b *block, i int, payload []byte) {
	if payload == nil {
		if b.payloads == nil || b.payloads[i] == nil {
			return
		}
		b.payloads[i] = nil
		if b.loaded--; b.loaded == 0 && cap(b.payloads) == slots {
			x.spare.putPayloads(b.payloads)
			b.payloads = nil
		}
		return
	}
	if b.payloads == nil {
		b.payloads = x.spare.takePayloads(len(b.entries), cap(b.entries))
	}
	if b.payloads[i] == nil {
		b.loaded++
	}
	b.payloads[i] = payload
}

func (b *block) payload(i int) []byte {
	if b.payloads == nil {
		return nil
	}
	return b.payloads[i]
}

// delete takes a message out, which neither waits nor has a payload any more, with the blocks that it leaves empty.
func (x *index) delete(b *block, s Seq) {
	b.remove(all, s)
	if b.has[all] != 0 {
		return
	}
	x.leaves--
	if x.recent == b {
		x.recent = nil
	}
	for b != nil && b.has[all] == 0 {
		parent := b.parent
		if parent != nil {
			parent.blocks[parent.slot(b.first)] = nil
		} else {
			x.root = nil
		}
		x.spare.put(b)
		b = parent
	}
	for r := x.root; r != nil && r.shift > 0 && r.has[all]&(r.has[all]-1) == 0; r = x.root {
		x.root = r.blocks[bits.TrailingZeros64(r.has[all])]
		x.root.parent = nil
		r.blocks[r.slot(x.root.first)] = nil
		clear(r.has[:])
		x.spare.put(r)
	}
}

// leaf is the block for a message, made when it is not there.
func (x *index) leaf(s Seq) *block {
	if x.root == nil {
		x.leaves++
		x.root = x.spare.take(s, 0)
		return x.root
	}
	for !x.root.covers(s) {
		old := x.root
		x.root = x.spare.take(old.first, old.shift+slotBits)
		x.root.adopt(old)
	}
	b := x.root
	for b.shift > 0 {
		below := b.blocks[b.slot(s)]
		if below == nil {
			below = x.spare.take(s, b.shift-slotBits)
			below.parent = b
			b.blocks[b.slot(s)] = below
			if below.shift == 0 {
				x.leaves++
				x.pack()
			}
		}
		b = below
	}
	return b
}

// adopt puts a block below b, which is empty.
func (b *block) adopt(below *block) {
	slot := b.slot(below.first)
	b.blocks[slot] = below
	below.parent = b
	for set, there := range below.has {
		if there != 0 {
			b.has[set] = 1 << slot
		}
	}
	b.soonest = below.soonest
}

// pack looks at one leaf each time a new one is made, in turn, and gives back what it does not need. So the places
// of messages that are gone never take much more than those of the messages that are there.
func (x *index) pack() {
	if x.leaves < 16 {
		return
	}
	s, ok := x.next(all, x.hand)
	if !ok {
		x.hand = 0
		return
	}
	b, _ := x.find(s)
	x.hand = b.first + slots
	n := bits.OnesCount64(b.has[all])
	if 4*n > cap(b.entries) {
		return
	}
	entries := make([]entry, 0, n)
	var payloads [][]byte
	if b.payloads != nil {
		payloads = make([][]byte, 0, n)
	}
	for there := b.has[all]; there != 0; there &= there - 1 {
		i := b.place(bits.TrailingZeros64(there))
		entries = append(entries, b.entries[i])
		if payloads != nil {
			payloads = append(payloads, b.payloads[i])
		}
	}
	b.placed, b.entries, b.payloads = b.has[all], entries, payloads
}

// spare keeps blocks that queues gave back, for the next to need one: a queue that is always nearly empty, or always
// as full, allocates nothing.
type spare struct {
	leaves, inner []*block
	payloads      [][][]byte
}

const maxSpare = 64

func (p *spare) take(s Seq, shift uint8) *block {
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
			b.blocks = make([]*block, slots)
		}
	}
	b.shift, b.soonest = shift, never
	b.first = s >> shift >> slotBits << slotBits << shift
	return b
}

// put takes a block back, which is empty.
func (p *spare) put(b *block) {
	b.parent = nil
	to := &p.inner
	if b.shift == 0 {
		b.placed, b.entries, b.payloads = 0, b.entries[:0], b.payloads[:0]
		to = &p.leaves
	}
	if len(*to) < maxSpare {
		*to = append(*to, b)
	}
}

func (p *spare) takePayloads(n, most int) [][]byte {
	if k := len(p.payloads); k > 0 && most == slots {
		b := p.payloads[k-1]
		p.payloads = p.payloads[:k-1]
		return b[:n]
	}
	return make([][]byte, n, most)
}

// putPayloads takes back payloads that are all nil.
func (p *spare) putPayloads(b [][]byte) {
	if cap(b) == slots && len(p.payloads) < maxSpare {
		p.payloads = append(p.payloads, b)
	}
}
