package heads

import (
	"bytes"
	"encoding/binary"
	"sync"

	"qdrouter/amqp"
	"qdrouter/router/internal/annotation"
)

// The encoder keeps performatives in the first linkSlots slots, and annotations in the others.
const linkSlots = 16

// An Encoder writes the blocks of one connection. The zero value is ready to use.
type Encoder struct {
	slots          table
	nextLink       int // counts the performatives that have taken a slot; the oldest slot is reused
	nextAnnotation int // the same for annotations
	link           int // the slot of the latest performative
	// section has the two slots that spell the latest annotations without a user's entry, or zeros.
	// The second is 0 if the first is enough.
	section [2]int
}

var buffers = sync.Pool{New: func() any { return new([]byte) }}

// Shorten replaces the small frames in p by blocks, and returns the result, which may reuse p. The
// peer must get the results in the order of the calls.
func (e *Encoder) Shorten(p []byte) []byte {
	start := 0 // the frames before the first that can be shortened stay in place
	for start < len(p) && performativeEnd(p[start:start+Size(p[start:])]) == 0 {
		start += Size(p[start:])
	}
	if start == len(p) {
		return p
	}
	buffer := buffers.Get().(*[]byte)
	defer buffers.Put(buffer)
	b := (*buffer)[:0]
	for rest := p[start:]; len(rest) > 0; {
		if size := Size(rest); size > maxFrames {
			b, rest = append(b, rest[:size]...), rest[size:]
		} else {
			b, rest = e.appendBlock(b, rest)
		}
	}
	*buffer = b
	return append(p[:start], b...)
}

// Size returns the length of the frame or block at the start of p.
func Size(p []byte) int {
	if header := int(binary.BigEndian.Uint16(p)); header&isBlock != 0 {
		return headerSize + header&^isBlock
	}
	return int(binary.BigEndian.Uint32(p))
}

// maxShared bounds the frames that share a block, in bytes, because the first cannot be read until the
// last has arrived.
const maxShared = 700

// appendBlock appends a block with the frames at the start of p, and returns the other frames.
func (e *Encoder) appendBlock(b, p []byte) (_, rest []byte) {
	header := len(b)
	b = append(b, 0, 0)
	for room := max(Size(p), maxShared); len(p) > 0 && Size(p) <= room; {
		size := Size(p)
		b, p, room = e.appendFrame(b, p[:size]), p[size:], room-size
	}
	binary.BigEndian.PutUint16(b[header:], uint16(isBlock|(len(b)-header-headerSize)))
	return b, p
}

// The offsets in a frame whose transfer performative is a list of at most 255 bytes.
const (
	performativeAt = 8
	listSizeAt     = 12
	fieldCountAt   = 13
	handleAt       = 14

	transferStart      = "\x00\x53\x14\xc0"
	fieldsWithoutState = 6
)

// performativeEnd returns where the message starts in a small frame that begins a delivery. It
// returns 0 for any other frame.
func performativeEnd(f []byte) int {
	if len(f) > maxFrames || len(f) <= handleAt || string(f[performativeAt:listSizeAt]) != transferStart {
		return 0
	}
	const null = 0x40 // as the delivery id, it marks a later frame of a message
	end := fieldCountAt + int(f[listSizeAt])
	if id := handleEnd(f); end > len(f) || id >= end || f[id] == null {
		return 0
	}
	return end
}

// handleEnd returns the offset after a transfer's handle, which is a uint of 0, 1 or 4 bytes.
func handleEnd(f []byte) int {
	switch f[handleAt] {
	case 0x43:
		return handleAt + 1
	case 0x52:
		return handleAt + 2
	}
	return handleAt + 5
}

func (e *Encoder) appendFrame(b, f []byte) []byte {
	end := performativeEnd(f)
	if end == 0 {
		return appendLiteral(b, itemLastLiteral, f[sizeField:])
	}
	// A state has the id of a transaction, which a user may have chosen, also on a shared link.
	if performative := f[sizeField:end]; f[fieldCountAt] > fieldsWithoutState || len(performative) > maxSlot {
		b = appendLiteral(b, itemLiteral, performative)
	} else {
		b = e.appendPerformative(b, performative, handleEnd(f)-sizeField)
	}
	b, rest := e.appendAnnotations(b, f[end:])
	return appendLiteral(b, itemLastLiteral, rest)
}

func appendLiteral(b []byte, item byte, data []byte) []byte {
	return append(binary.AppendUvarint(append(b, item), uint64(len(data))), data...)
}

func (e *Encoder) appendSet(b []byte, i int, data []byte) []byte {
	e.slots.set(i, data)
	return append(append(b, itemSet|byte(i), byte(len(data))), data...)
}

// appendPerformative appends the item for p, whose first linkEnd bytes have its length and name its link.
func (e *Encoder) appendPerformative(b, p []byte, linkEnd int) []byte {
	for k := range linkSlots {
		i := (e.link + k) % linkSlots
		s := e.slots[i]
		if s == nil || len(s.data) != len(p) || !bytes.Equal(s.data[:linkEnd], p[:linkEnd]) {
			continue
		}
		e.link = i
		if s.step(); bytes.Equal(s.data, p) {
			return append(b, itemStep|byte(i))
		}
		if s.undoStep(); !s.changeTo(p) {
			return e.appendSet(b, i, p)
		}
		return append(append(b, itemChange|byte(i), byte(s.count)), s.changes[:2*s.count]...)
	}
	e.link, e.nextLink = e.nextLink, (e.nextLink+1)%linkSlots
	return e.appendSet(b, e.link, p)
}

// changeTo gives the slot the bytes p, and records the changes. If they are too many, it reports
// false, and the slot must be set.
func (s *slot) changeTo(p []byte) bool {
	s.count = 0
	for i, old := range s.data {
		if old == p[i] {
			continue
		}
		if s.count == maxChanges {
			return false
		}
		s.changes[2*s.count], s.changes[2*s.count+1], s.data[i] = byte(i), p[i]-old, p[i]
		s.count++
	}
	return true
}

// appendAnnotations appends the items for a message up to the end of the routers' annotations, and
// returns the rest of the message.
func (e *Encoder) appendAnnotations(b, message []byte) (_, rest []byte) {
	if rest, repeats := e.cutSection(message); repeats { // the usual case needs no parsing
		for _, i := range e.section {
			if i != 0 {
				b = append(b, itemStep|byte(i))
			}
		}
		return b, rest
	}
	sections, err := amqp.WalkMessage(message, amqp.DepthMessageAnnotations, false)
	r := sections.MessageAnnotations
	if err != nil || !r.Present() {
		return b, message
	}
	own, path, hasUsers := annotation.RouterBytes(r.Value(message))
	start := r.Start
	if hasUsers {
		start = r.End - own
	}
	if start > 0 {
		b = appendLiteral(b, itemLiteral, message[:start])
	}
	// Many addresses share one path, so each has a slot of its own.
	b, first := e.appendWhole(b, message[start:r.End-path])
	b, second := e.appendWhole(b, message[r.End-path:r.End])
	e.section = [2]int{}
	if start == 0 && first != 0 && first != second && (second != 0 || path == 0) {
		e.section = [2]int{first, second}
	}
	return b, message[r.End:]
}

// cutSection returns a message without its annotations, if it starts with those of e.section.
func (e *Encoder) cutSection(message []byte) (rest []byte, ok bool) {
	first, second := e.section[0], e.section[1]
	if first == 0 {
		return nil, false
	}
	if rest, ok = bytes.CutPrefix(message, e.slots[first].data); ok && second != 0 {
		return bytes.CutPrefix(rest, e.slots[second].data)
	}
	return rest, ok
}

// appendWhole appends an item for p, which is short only if a slot has exactly those bytes. It returns
// the slot that then has them, or 0.
func (e *Encoder) appendWhole(b, p []byte) (_ []byte, slot int) {
	switch {
	case len(p) == 0:
		return b, 0
	case len(p) > maxSlot:
		return appendLiteral(b, itemLiteral, p), 0
	}
	for i := linkSlots; i < slotCount && e.slots[i] != nil; i++ {
		if bytes.Equal(e.slots[i].data, p) {
			return append(b, itemStep|byte(i)), i
		}
	}
	slot, e.nextAnnotation = linkSlots+e.nextAnnotation, (e.nextAnnotation+1)%(slotCount-linkSlots)
	return e.appendSet(b, slot, p), slot
}
