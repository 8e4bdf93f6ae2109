// Package heads omits what repeats in the heads of the frames between two routers (RT F90c).
//
// A frame's head is its transfer performative and the routers' message annotations. Both ends keep
// the latest heads in a table of slots. A direction of the connection carries plain frames and
// blocks in any order, and a block spells small frames as references to slots and literal bytes.
//
// The size of the output must tell nobody about another user's messages. So a message's own sections
// are always literal, a performative with its delivery tag is compared only with one of the same link,
// and an address is either equal to an earlier one as a whole, or written in full.
package heads

import "qdrouter/amqp"

// Capability is offered by every router that knows this format.
const Capability amqp.Symbol = "qd.short-heads"

// A block's header has isBlock, and the length of its body.
const (
	headerSize = 2
	isBlock    = 1 << 15
	// maxFrames bounds the frames of one block, in bytes. A larger frame stays plain, because its head
	// is a small part of it.
	maxFrames = 4 << 10
	maxBody   = 2 * maxFrames
)

// A frame in a block is a series of items, which yield its bytes after the four of its size. The
// first byte of an item has one of these kinds, and the number of a slot.
const (
	itemStep    = 0 << 6 // applies the slot's latest changes again, and yields the slot
	itemChange  = 1 << 6 // a count and that many changes follow, and become the slot's latest; otherwise like itemStep
	itemSet     = 2 << 6 // a length and that many bytes follow, and replace the slot, which then has no changes
	itemLiteral = 3 << 6 // a length as a varint and that many bytes follow
	kindBits    = 3 << 6

	itemLastLiteral = itemLiteral | 1 // ends the frame
)

const (
	slotCount  = 64
	maxSlot    = 255 // bytes
	maxChanges = 8
	sizeField  = 4 // the bytes in which a frame states its size
)

// A slot holds a part of a recent head.
type slot struct {
	data    []byte
	changes [2 * maxChanges]byte // pairs of an offset in data, and the amount that is added to that byte
	count   int                  // the number of pairs
}

func (s *slot) set(data []byte) { s.data, s.count = append(s.data[:0], data...), 0 }

// step applies the latest changes. The numbers of a link's deliveries mostly grow by the same amount.
func (s *slot) step() {
	for i := range s.count {
		s.data[s.changes[2*i]] += s.changes[2*i+1]
	}
}

func (s *slot) undoStep() {
	for i := range s.count {
		s.data[s.changes[2*i]] -= s.changes[2*i+1]
	}
}

// A table has the slots of one direction. A slot is nil until it is set.
type table [slotCount]*slot

func (t *table) set(i int, data []byte) {
	if t[i] == nil {
		t[i] = &slot{}
	}
	t[i].set(data)
}
