package amqp

import (
	"encoding/binary"
	"math"
)

// MaxDepth is how deep compound, array and described values may nest (CFG R40).
const MaxDepth = 32

// Constructors (AMQP 1.0 part 1 §1.6). The high nibble gives the layout: 4 to 9 a fixed width (0, 1, 2, 4, 8, 16 octets), a and b
// a length followed by octets, c and d a size, a count and elements, e and f the same with one constructor for all elements.
const (
	codeDescribed  = 0x00
	codeNull       = 0x40
	codeTrue       = 0x41
	codeFalse      = 0x42
	codeUint0      = 0x43
	codeUlong0     = 0x44
	codeList0      = 0x45
	codeUbyte      = 0x50
	codeByte       = 0x51
	codeSmallUint  = 0x52
	codeSmallUlong = 0x53
	codeSmallInt   = 0x54
	codeSmallLong  = 0x55
	codeBool       = 0x56
	codeUshort     = 0x60
	codeShort      = 0x61
	codeUint       = 0x70
	codeInt        = 0x71
	codeFloat      = 0x72
	codeChar       = 0x73
	codeDecimal32  = 0x74
	codeUlong      = 0x80
	codeLong       = 0x81
	codeDouble     = 0x82
	codeTimestamp  = 0x83
	codeDecimal64  = 0x84
	codeDecimal128 = 0x94
	codeUUID       = 0x98
	codeBin8       = 0xa0
	codeStr8       = 0xa1
	codeSym8       = 0xa3
	codeBin32      = 0xb0
	codeStr32      = 0xb1
	codeSym32      = 0xb3
	codeList8      = 0xc0
	codeMap8       = 0xc1
	codeList32     = 0xd0
	codeMap32      = 0xd1
	codeArray8     = 0xe0
	codeArray32    = 0xf0
)

// Failure results of skip and skipBody. They are negative because 0 is a valid length for skipBody.
const (
	skipShort = -1 // the octets end before the value does
	skipBad   = -2 // invalid encoding
	skipDeep  = -3 // nested deeper than MaxDepth
)

// Layouts of what follows a constructor, the values of layouts. A value below
// layoutVar8 is a fixed width, plus one so that 0 is left for unknown.
const (
	layoutUnknown = 0
	layoutVar8    = 32 + iota
	layoutVar32
	layoutCompound8
	layoutCompound32
	layoutArray8
	layoutArray32
)

// layouts has the layout of what follows each constructor.
var layouts = [256]uint8{
	codeNull: 1, codeTrue: 1, codeFalse: 1, codeUint0: 1, codeUlong0: 1, codeList0: 1,
	codeUbyte: 2, codeByte: 2, codeSmallUint: 2, codeSmallUlong: 2, codeSmallInt: 2, codeSmallLong: 2, codeBool: 2,
	codeUshort: 3, codeShort: 3,
	codeUint: 5, codeInt: 5, codeFloat: 5, codeChar: 5, codeDecimal32: 5,
	codeUlong: 9, codeLong: 9, codeDouble: 9, codeTimestamp: 9, codeDecimal64: 9,
	codeDecimal128: 17, codeUUID: 17,
	codeBin8: layoutVar8, codeStr8: layoutVar8, codeSym8: layoutVar8,
	codeBin32: layoutVar32, codeStr32: layoutVar32, codeSym32: layoutVar32,
	codeList8: layoutCompound8, codeMap8: layoutCompound8,
	codeList32: layoutCompound32, codeMap32: layoutCompound32,
	codeArray8: layoutArray8, codeArray32: layoutArray32,
}

// varWidth returns the width of the length field of a binary, string or symbol.
func varWidth(code byte) int {
	if code >= 0xb0 {
		return 4
	}
	return 1
}

// skip returns the length of the value at the start of b, all of it checked, or
// one of the failures above. depth is how many levels of nesting are left.
func skip(b []byte, depth int) int {
	if len(b) == 0 {
		return skipShort
	}
	// Fast path: most values have a fixed width.
	if w := int(layouts[b[0]]); w != layoutUnknown && w < layoutVar8 {
		if w > len(b) {
			return skipShort
		}
		return w
	}
	if b[0] == codeDescribed {
		if depth == 0 {
			return skipDeep
		}
		d := skip(b[1:], depth-1)
		if d < 0 {
			return d
		}
		v := skip(b[1+d:], depth-1)
		if v < 0 {
			return v
		}
		return 1 + d + v
	}
	n := skipBody(b[0], b[1:], depth)
	if n < 0 {
		return n
	}
	return 1 + n
}

// skipBody returns the length of what follows the constructor code at the start
// of b, all of it checked, or one of the failures.
func skipBody(code byte, b []byte, depth int) int {
	var size, head int // octets after the size field; width of the size field
	layout := layouts[code]
	switch layout {
	case layoutVar8, layoutCompound8, layoutArray8:
		if len(b) < 1 {
			return skipShort
		}
		size, head = int(b[0]), 1
	case layoutVar32, layoutCompound32, layoutArray32:
		if len(b) < 4 {
			return skipShort
		}
		size, head = int(binary.BigEndian.Uint32(b)), 4
	case layoutUnknown:
		return skipBad
	default:
		if int(layout)-1 > len(b) {
			return skipShort
		}
		return int(layout) - 1
	}
	if size < 0 || size > len(b)-head { // a 32-bit int may have become negative
		return skipShort
	}
	end := head + size
	if layout == layoutVar8 || layout == layoutVar32 {
		return end
	}
	if depth == 0 {
		return skipDeep
	}
	if size < head { // the count is as wide as the size
		return skipBad
	}
	count := int(b[1])
	if head == 4 {
		count = int(binary.BigEndian.Uint32(b[4:]))
	}
	body := b[2*head : end]
	var failure int
	if layout == layoutArray8 || layout == layoutArray32 {
		failure = skipElements(body, count, depth-1)
	} else {
		failure = skipItems(body, count, code == codeMap8 || code == codeMap32, depth-1)
	}
	if failure < 0 {
		return failure
	}
	return end
}

// skipItems checks that exactly count items fill the body of a list or map. A truncated item is skipBad, because the compound
// itself is complete.
func skipItems(body []byte, count int, isMap bool, depth int) (failure int) {
	if count < 0 || count > len(body) || isMap && count%2 != 0 {
		return skipBad
	}
	for range count {
		var n int
		if len(body) >= 2 && layouts[body[0]] == layoutVar8 { // most keys and many values; saves a call
			n = 2 + int(body[1])
			if n > len(body) {
				return skipBad
			}
		} else if n = skip(body, depth); n < 0 {
			return min(n, skipBad)
		}
		body = body[n:]
	}
	if len(body) > 0 {
		return skipBad
	}
	return 0
}

// maxEmptyElements limits the length of an array of zero-width elements, which the input length does not bound.
const maxEmptyElements = 16

// skipElements checks an array's body: the element constructor followed by count elements.
func skipElements(body []byte, count, depth int) (failure int) {
	if len(body) > 0 && body[0] == codeDescribed {
		// The grammar of part 1 §1.2 allows several descriptors on a constructor. Array cannot represent that, and no known peer
		// sends it.
		n := skip(body[1:], depth)
		if n < 0 {
			return min(n, skipBad)
		}
		body = body[1+n:]
	}
	if len(body) == 0 || count < 0 {
		return skipBad
	}
	code := body[0]
	body = body[1:]
	switch layout := layouts[code]; {
	case layout == layoutUnknown:
		return skipBad
	case layout == 1:
		if len(body) > 0 || count > maxEmptyElements {
			return skipBad
		}
		return 0
	case count > len(body):
		return skipBad
	}
	for range count {
		n := skipBody(code, body, depth)
		if n < 0 {
			return min(n, skipBad)
		}
		body = body[n:]
	}
	if len(body) > 0 {
		return skipBad
	}
	return 0
}

// width returns the length of the value at the start of b, which skip has checked.
func width(b []byte) int {
	switch layout := layouts[b[0]]; layout {
	case layoutUnknown: // described
		n := 1 + width(b[1:])
		return n + width(b[n:])
	case layoutVar8, layoutCompound8, layoutArray8:
		return 2 + int(b[1])
	case layoutVar32, layoutCompound32, layoutArray32:
		return 5 + int(binary.BigEndian.Uint32(b[1:]))
	default:
		return int(layout)
	}
}

// skipError is the error for a failure of skip.
func skipError(failure int) *Error {
	switch failure {
	case skipShort:
		return decodeErrorf("value is cut short")
	case skipDeep:
		return decodeErrorf("value is nested deeper than %d", MaxDepth)
	}
	return decodeErrorf("malformed value")
}

// SkipValue returns the length of the value at the start of b. The value is
// checked as DecodeValue does, without decoding it and without allocation.
func SkipValue(b []byte) (n int, err error) {
	if n = skip(b, MaxDepth); n < 0 {
		return 0, skipError(n)
	}
	return n, nil
}

// DecodeValue decodes the value at the start of b and returns its length. The
// value shares no memory with b. A value that would take more than 1 MiB plus 16
// times its length in memory is refused.
func DecodeValue(b []byte) (v any, n int, err error) {
	if n = skip(b, MaxDepth); n < 0 {
		return nil, 0, skipError(n)
	}
	if err := checkExpansion(b[:n]); err != nil {
		return nil, 0, err
	}
	v, _ = buildValue(b)
	return v, n, nil
}

// buildValue decodes the value at the start of b, which skip has accepted.
func buildValue(b []byte) (v any, n int) {
	if b[0] == codeDescribed {
		d, n := buildValue(b[1:])
		v, m := buildValue(b[1+n:])
		return Described{d, v}, 1 + n + m
	}
	v, n = build(b[0], b[1:])
	return v, 1 + n
}

// build decodes what follows the constructor code at the start of b, which
// skipBody has accepted.
func build(code byte, b []byte) (v any, n int) {
	switch code {
	case codeNull:
		return nil, 0
	case codeTrue:
		return true, 0
	case codeFalse:
		return false, 0
	case codeBool:
		return b[0] != 0, 1
	case codeUbyte:
		return b[0], 1
	case codeUshort:
		return binary.BigEndian.Uint16(b), 2
	case codeUint0:
		return uint32(0), 0
	case codeSmallUint:
		return uint32(b[0]), 1
	case codeUint:
		return binary.BigEndian.Uint32(b), 4
	case codeUlong0:
		return uint64(0), 0
	case codeSmallUlong:
		return uint64(b[0]), 1
	case codeUlong:
		return binary.BigEndian.Uint64(b), 8
	case codeByte:
		return int8(b[0]), 1
	case codeShort:
		return int16(binary.BigEndian.Uint16(b)), 2
	case codeSmallInt:
		return int32(int8(b[0])), 1
	case codeInt:
		return int32(binary.BigEndian.Uint32(b)), 4
	case codeSmallLong:
		return int64(int8(b[0])), 1
	case codeLong:
		return int64(binary.BigEndian.Uint64(b)), 8
	case codeFloat:
		return math.Float32frombits(binary.BigEndian.Uint32(b)), 4
	case codeDouble:
		return math.Float64frombits(binary.BigEndian.Uint64(b)), 8
	case codeDecimal32:
		return Decimal32(b[:4]), 4
	case codeDecimal64:
		return Decimal64(b[:8]), 8
	case codeDecimal128:
		return Decimal128(b[:16]), 16
	case codeChar:
		return Char(binary.BigEndian.Uint32(b)), 4
	case codeTimestamp:
		return Timestamp(binary.BigEndian.Uint64(b)), 8
	case codeUUID:
		return UUID(b[:16]), 16
	case codeBin8, codeBin32:
		s, n := varBody(code, b)
		return append([]byte{}, s...), n
	case codeStr8, codeStr32:
		s, n := varBody(code, b)
		return toString(s), n
	case codeSym8, codeSym32:
		s, n := varBody(code, b)
		return Symbol(s), n
	case codeList0:
		return emptyList, 0
	case codeList8, codeList32:
		count, body, n := compoundBody(code, b)
		l := make(List, count)
		for i := range l {
			var used int
			l[i], used = buildValue(body)
			body = body[used:]
		}
		return l, n
	case codeMap8, codeMap32:
		count, body, n := compoundBody(code, b)
		m := make(Map, count/2)
		for i := range m {
			var k, v int
			m[i].Key, k = buildValue(body)
			m[i].Value, v = buildValue(body[k:])
			body = body[k+v:]
		}
		return m, n
	case codeArray8, codeArray32:
		count, body, n := compoundBody(code, b)
		var a Array
		if body[0] == codeDescribed {
			var used int
			a.Descriptor, used = buildValue(body[1:])
			body = body[1+used:]
		}
		a.Code, body = body[0], body[1:]
		a.Items = make([]any, count)
		for i := range a.Items {
			var used int
			a.Items[i], used = build(a.Code, body)
			body = body[used:]
		}
		return a, n
	}
	panic("amqp: building a value that was not checked")
}

// varBody splits what follows the constructor of a binary, string or symbol.
func varBody(code byte, b []byte) (octets []byte, n int) {
	if varWidth(code) == 1 {
		n = 1 + int(b[0])
		return b[1:n], n
	}
	n = 4 + int(binary.BigEndian.Uint32(b))
	return b[4:n], n
}

// compoundBody splits what follows the constructor of a list, map or array.
func compoundBody(code byte, b []byte) (count int, body []byte, n int) {
	switch layouts[code] {
	case layoutCompound8, layoutArray8:
		n = 1 + int(b[0])
		return int(b[1]), b[2:n], n
	}
	n = 4 + int(binary.BigEndian.Uint32(b))
	return int(binary.BigEndian.Uint32(b[4:])), b[8:n], n
}

// A descriptor that is neither a number nor a name of the standard.
const codeUnknown = math.MaxUint64

// descriptor reads the descriptor of the described value at the start of b as
// the number of the standard, whether it is encoded as number or as name. n is
// the length of descriptor and the 0x00 before it, or a failure of skip.
func descriptor(b []byte) (code uint64, n int) {
	if len(b) < 2 {
		if len(b) == 1 && b[0] != codeDescribed {
			return 0, skipBad
		}
		return 0, skipShort
	}
	if b[0] != codeDescribed {
		return 0, skipBad
	}
	if n = skip(b[1:], MaxDepth-1); n < 0 {
		return 0, n
	}
	n++
	switch b[1] {
	case codeUlong0:
		return 0, n
	case codeSmallUlong:
		return uint64(b[2]), n
	case codeUlong:
		return binary.BigEndian.Uint64(b[2:]), n
	case codeSym8:
		return symbolCode(b[3:n]), n
	case codeSym32:
		return symbolCode(b[6:n]), n
	}
	return codeUnknown, n
}

// Type checks for fields that stay encoded.
