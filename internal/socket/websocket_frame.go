package socket

import (
	"crypto/subtle"
	"encoding/binary"
	"io"
	"math/bits"

	"qdrouter/amqp"
)

// Opcodes of a websocket's frames (RFC 6455 §5.2).
const (
	opContinuation = 0x0
	opText         = 0x1
	opBinary       = 0x2
	opClose        = 0x8
	opPing         = 0x9
	opPong         = 0xa

	finalFrame = 0x80 // in the first octet, with the opcode
	masked     = 0x80 // in the second, with the length
	maxControl = 125  // octets that a control frame may have
)

// Codes of a close (RFC 6455 §7.4.1).
const (
	closeNormal   = 1000
	closeProtocol = 1002
)

// closing is a close frame.
func closing(code uint16) []byte {
	return []byte{finalFrame | opClose, 2, byte(code >> 8), byte(code)}
}

// An unframer takes AMQP out of the frames that a websocket's client sends. How the octets are cut into frames and
// messages means nothing, nor does it whether they are called text (WEB 3.4, 3.5).
type unframer struct {
	head    [14]byte // of the next frame, as far as it is in
	have    int
	op      byte
	left    uint64 // octets of the frame that are yet to come
	key     uint32 // for them
	within  bool   // a message of several frames
	control []byte // what came of a control frame
}

// take leaves in the first n octets of b what is AMQP of it. answer is a frame that the client is owed: of several pings
// only the last needs one (RFC 6455 §5.5.3). The error is io.EOF behind a close.
func (u *unframer) take(b []byte) (n int, answer []byte, err error) {
	for i := 0; i < len(b); {
		if u.left == 0 {
			i += u.header(b[i:])
			if u.have < u.size() {
				break
			}
			if err := u.begin(); err != nil {
				return n, closing(closeProtocol), err
			}
		}
		m := int(min(u.left, uint64(len(b)-i)))
		to := b[n : n+m]
		unmask(to, b[i:i+m], u.key)
		i += m
		u.left -= uint64(m)
		u.key = bits.RotateLeft32(u.key, -8*(m%4))
		if u.op < opClose {
			n += m
			continue
		}
		u.control = append(u.control, to...)
		if u.left > 0 {
			break
		}
		switch u.op {
		case opClose:
			code := uint16(closeNormal)
			if len(u.control) >= 2 {
				code = binary.BigEndian.Uint16(u.control)
			}
			return n, closing(code), io.EOF
		case opPing:
			answer = append([]byte{finalFrame | opPong, byte(len(u.control))}, u.control...)
		}
	}
	return n, answer, nil
}

// size is how long the header is, as far as that is known.
func (u *unframer) size() int {
	if u.have < 2 || u.head[1]&masked == 0 { // which is the end of it
		return 2
	}
	switch u.head[1] &^ masked {
	case 126:
		return 8
	case 127:
		return 14
	}
	return 6
}

// header takes in what b has of the header and returns how much that is.
func (u *unframer) header(b []byte) (n int) {
	for u.have < u.size() && n < len(b) {
		m := copy(u.head[u.have:u.size()], b[n:])
		u.have += m
		n += m
	}
	return n
}

func malformed(what string) error {
	return &amqp.Error{Condition: amqp.ErrCondFramingError, Description: "websocket: " + what}
}

// begin starts with the frame whose header is in.
func (u *unframer) begin() error {
	first, size := u.head[0], u.head[1]&^masked
	u.op = first & 0x0f
	control, final := u.op >= opClose, first&finalFrame != 0
	switch {
	case first&0x70 != 0:
		return malformed("a frame of an extension that was not agreed on")
	case u.head[1]&masked == 0:
		return malformed("a client's frame that is not masked")
	case u.op > opPong, u.op > opBinary && !control:
		return malformed("a frame of an unknown kind")
	case control && (!final || size > maxControl):
		return malformed("a control frame that is too long")
	case !control && (u.op == opContinuation) != u.within:
		return malformed("frames of two messages among each other")
	}
	switch u.left = uint64(size); size {
	case 126:
		u.left = uint64(binary.BigEndian.Uint16(u.head[2:]))
	case 127:
		u.left = binary.BigEndian.Uint64(u.head[2:])
	}
	u.key = binary.LittleEndian.Uint32(u.head[u.have-4:])
	u.have = 0
	if control {
		u.control = u.control[:0]
	} else {
		u.within = !final
	}
	return nil
}

// unmask undoes the masking of from (RFC 6455 §5.3). to is as long and may begin before it in the same array.
func unmask(to, from []byte, key uint32) {
	if len(from) >= 2*stretch {
		var keys [stretch]byte
		binary.LittleEndian.PutUint32(keys[:], key)
		for n := 4; n < len(keys); n *= 2 {
			copy(keys[n:], keys[:n])
		}
		for len(from) > 0 {
			n := subtle.XORBytes(from, from, keys[:]) // exactly in place, which is all it can do
			copy(to, from[:n])
			to, from = to[n:], from[n:]
		}
		return
	}
	twice := uint64(key)<<32 | uint64(key)
	i := 0
	for ; i+8 <= len(from); i += 8 {
		binary.LittleEndian.PutUint64(to[i:i+8], binary.LittleEndian.Uint64(from[i:i+8])^twice)
	}
	for ; i < len(from); i++ {
		to[i] = from[i] ^ byte(key>>(8*(i%4)))
	}
}

// stretch is how much is unmasked at once where there is much, in octets: then it takes a third of the time.
const stretch = 4 << 10

// A framer puts what is written into binary messages. Its state is what is left of a frame of which the
// socket has not taken all: the octets of AMQP come again from who writes.
type framer struct {
	rest   []byte // of a header or an answer
	left   int    // octets of AMQP that the frame is still to have
	answer []byte // a frame that waits for the end of this one
	closed bool   // the last frame was a close
}

// next appends to b what has to go out before the next of p, and says how much of p goes with it.
func (f *framer) next(b, p []byte) ([]byte, int) {
	b = append(b, f.rest...)
	if f.left == 0 {
		b = append(b, f.answer...)
		f.answer = nil
		if f.left = len(p); f.left > 0 {
			b = appendHeader(b, f.left)
		}
	}
	return b, min(f.left, len(p))
}

// gone notes that of the octets before AMQP, and then of AMQP, n have gone. It returns how many those of AMQP are.
func (f *framer) gone(before []byte, n int) int {
	if n < len(before) {
		f.rest = append([]byte(nil), before[n:]...)
		return 0
	}
	f.rest = nil
	f.left -= n - len(before)
	return n - len(before)
}

func appendHeader(b []byte, size int) []byte {
	b = append(b, finalFrame|opBinary)
	switch {
	case size <= maxControl:
		return append(b, byte(size))
	case size <= 0xffff:
		return binary.BigEndian.AppendUint16(append(b, 126), uint16(size))
	}
	return binary.BigEndian.AppendUint64(append(b, 127), uint64(size))
}
