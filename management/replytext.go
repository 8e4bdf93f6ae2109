package management

import (
	"encoding/binary"
	"unicode/utf8"
)

// repairText makes the strings of encoded AMQP values valid UTF-8 and their symbols ASCII, in place, by replacing each
// offending byte with a question mark. Replies repeat names and properties that peers chose, and a client library
// fails the whole reply if one of them is malformed.
func repairText(b []byte) {
	for len(b) > 0 {
		b = repairValue(b[0], b[1:])
	}
}

// repairValue repairs the value that has the constructor code and starts at b, and returns the bytes after it. The high
// four bits of a constructor give the layout of its value (AMQP 1.0 part 1 §1.2).
func repairValue(code byte, b []byte) (rest []byte) {
	category := code >> 4
	if category <= 0x4 { // no data, or the mark of a descriptor: two ordinary values follow
		return b
	}
	if category <= 0x9 {
		return b[min(1<<(category-0x5), len(b)):]
	}
	width := 1 + 3*int(category%2) // of the size and count fields
	if len(b) < width {
		return nil
	}
	size := uint32(b[0])
	if width == 4 {
		size = binary.BigEndian.Uint32(b)
	}
	b = b[width:]
	end := min(size, uint32(len(b)))
	data := b[:end]
	switch {
	case code == 0xa1 || code == 0xb1:
		repairString(data)
	case code == 0xa3 || code == 0xb3:
		for i, c := range data {
			if c >= utf8.RuneSelf {
				data[i] = '?'
			}
		}
	case category < 0xc || len(data) <= width: // binary, or a compound without elements
	case category < 0xe:
		repairText(data[width:])
	default:
		repairArray(data[width:])
	}
	return b[end:]
}

// repairArray repairs an array's constructor and elements.
func repairArray(b []byte) {
	for len(b) > 1 && b[0] == 0x00 {
		b = repairValue(b[1], b[2:]) // the descriptor
	}
	if len(b) == 0 || b[0] < 0xa0 { // elements of fixed width have no text
		return
	}
	for code, rest := b[0], b[1:]; len(rest) > 0; {
		rest = repairValue(code, rest)
	}
}

// repairString replaces each byte of b that is not valid UTF-8 with a question mark, in place.
func repairString(b []byte) {
	if utf8.Valid(b) {
		return
	}
	for len(b) > 0 {
		r, size := utf8.DecodeRune(b)
		if r == utf8.RuneError && size == 1 {
			b[0] = '?'
		}
		b = b[size:]
	}
}
