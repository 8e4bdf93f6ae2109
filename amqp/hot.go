package amqp

import "encoding/binary"

// Transfer, Disposition and Flow are sent for every message, so each has two decoders. A hand-written fast path handles the usual
// encoding and stops at anything unexpected. The general decoder then accepts every legal encoding and reports errors. Encoding has
// a fast path in the same way.

// noUint is what uintAt returns for null.
const noUint = 1 << 32

// hotList finds the elements of the performative that body begins with: count values
// in body[i:n]. count is -1 if the descriptor is not code as a smallulong, or the list
// not a whole list8 or list32.
func hotList(body []byte, code byte) (i, count, n int) {
	if len(body) < 6 || body[0] != codeDescribed || body[1] != codeSmallUlong || body[2] != code {
		return 0, -1, 0
	}
	if body[3] == codeList8 {
		if n = 5 + int(body[4]); n >= 6 && n <= len(body) {
			return 6, int(body[5]), n
		}
		return 0, -1, 0
	}
	return hotList32(body)
}

func hotList32(body []byte) (i, count, n int) {
	if body[3] != codeList32 || len(body) < 12 {
		return 0, -1, 0
	}
	size, elements := binary.BigEndian.Uint32(body[4:]), binary.BigEndian.Uint32(body[8:])
	if size < 4 || uint64(size) > uint64(len(body)-8) || elements > size {
		return 0, -1, 0
	}
	return 12, int(elements), 8 + int(size)
}

// uintAt reads the uint at p[i] and returns where the next value is, -1 if there
// is no uint. null is noUint.
func uintAt(p []byte, i int) (v uint64, next int) {
	if uint(i) >= uint(len(p)) {
		return 0, -1
	}
	switch c := p[i]; {
	case c == codeUint && i+4 < len(p):
		return uint64(p[i+4]) | uint64(p[i+3])<<8 | uint64(p[i+2])<<16 | uint64(p[i+1])<<24, i + 5
	case c == codeUint0:
		return 0, i + 1
	case c == codeSmallUint && i+1 < len(p):
		return uint64(p[i+1]), i + 2
	case c == codeNull:
		return noUint, i + 1
	}
	return 0, -1
}

// optUint is a field read by uintAt.
func optUint(v uint64) Opt[uint32] {
	return Opt[uint32]{uint32(v), v != noUint}
}

// boolAt reads the boolean at p[i] as uintAt does. null is not set.
func boolAt(p []byte, i int) (v Opt[bool], next int) {
	if uint(i) < uint(len(p)) {
		switch p[i] {
		case codeFalse:
			return Opt[bool]{false, true}, i + 1
		case codeTrue:
			return Opt[bool]{true, true}, i + 1
		case codeNull:
			return Opt[bool]{}, i + 1
		case codeBool:
			if i+1 < len(p) {
				return Opt[bool]{p[i+1] != 0, true}, i + 2
			}
		}
	}
	return Opt[bool]{}, -1
}

// stateAt reads the delivery state at p[i] as uintAt does. null is nil.
func stateAt(p []byte, i int) (v Raw, next int) {
	if uint(i) >= uint(len(p)) {
		return nil, -1
	}
	q := p[i:]
	if len(q) >= 4 && q[0] == codeDescribed && q[1] == codeSmallUlong && q[3] == codeList0 {
		return Raw(q[:4:4]), i + 4
	}
	if q[0] == codeNull {
		return nil, i + 1
	}
	if q[0] != codeDescribed {
		return nil, -1
	}
	n := skip(q, fieldDepth)
	if n < 0 {
		return nil, -1
	}
	return Raw(q[:n:n]), i + n
}

// fieldDepth is how deep the fields of a performative may nest: it is itself a
// described list.
const fieldDepth = MaxDepth - 2

// putUint writes the uint v at p[i] and returns where the next value goes.
func putUint(p []byte, i int, v uint32) int {
	if v-1 < 0xff {
		p[i], p[i+1] = codeSmallUint, byte(v)
		return i + 2
	}
	return putUintSlow(p, i, v)
}

func putUintSlow(p []byte, i int, v uint32) int {
	if v == 0 {
		p[i] = codeUint0
		return i + 1
	}
	p[i] = codeUint
	binary.BigEndian.PutUint32(p[i+1:], v)
	return i + 5
}

// putOptUint is putUint for a field that may be absent.
func putOptUint(p []byte, i int, v Opt[uint32]) int {
	if !v.Set {
		p[i] = codeNull
		return i + 1
	}
	return putUint(p, i, v.V)
}
