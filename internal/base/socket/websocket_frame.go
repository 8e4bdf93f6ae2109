package socket

import (
	"crypto/rand"
	"crypto/subtle"
	"encoding/binary"
	"io"
	"math/bits"
	"unicode/utf8"

	"qdrouter/amqp"
)

// WebSocket opcodes and header fields (RFC 6455 §5.2).
const (
	opContinuation = 0x0
	opText         = 0x1
	opBinary       = 0x2
	opClose        = 0x8
	opPing         = 0x9
	opPong         = 0xa

	finalFrame = 0x80 // in the first byte, with the opcode
	masked     = 0x80 // in the second byte, with the length
	maxControl = 125  // maximum payload of a control frame, in bytes
)

// Close status codes (RFC 6455 §7.4.1).
const (
	closeNormal   = 1000
	closeProtocol = 1002
	closeNotUTF8  = 1007
)

func closeFrame(code uint16) []byte {
	return []byte{finalFrame | opClose, 2, byte(code >> 8), byte(code)}
}

// closeReply returns the status code that answers the payload of a client's close frame: the client's own, if it is valid on the
// wire (RFC 6455 §5.5.1, §7.4 and the IANA registry).
func closeReply(payload []byte) uint16 {
	switch len(payload) {
	case 0:
		return closeNormal
	case 1:
		return closeProtocol
	}
	switch code := binary.BigEndian.Uint16(payload); {
	case code < 1000, (1004 <= code && code <= 1006), (1015 <= code && code < 3000), code >= 5000:
		return closeProtocol
	case !utf8.Valid(payload[2:]):
		return closeNotUTF8
	default:
		return code
	}
}

// A frameDecoder extracts the AMQP byte stream from the peer's WebSocket frames. Frame and message boundaries have no meaning, and
// text frames are treated as binary (WEB 3.4, 3.5).
type frameDecoder struct {
	client     bool     // the frames come from a server, and are not masked
	head       [14]byte // the part of the next frame's header that has arrived
	headLen    int
	op         byte
	remaining  uint64 // payload bytes of the current frame that are still to come
	key        uint32 // the masking key, rotated to match the next payload byte
	fragmented bool   // a fragmented message is in progress
	control    []byte // the payload of the current control frame so far
}

// decode unmasks b in place and moves the payload of its data frames to b[:n]. answer is a control frame to send, or nil; of
// several pings only the last needs a pong (RFC 6455 §5.5.3). After a close frame the error is io.EOF.
func (u *frameDecoder) decode(b []byte) (n int, answer []byte, err error) {
	for i := 0; i < len(b); {
		if u.remaining == 0 {
			i += u.readHeader(b[i:])
			if u.headLen < u.headerSize() {
				break
			}
			if err := u.startFrame(); err != nil {
				return n, closeFrame(closeProtocol), err
			}
		}
		m := int(min(u.remaining, uint64(len(b)-i)))
		to := b[n : n+m]
		unmask(to, b[i:i+m], u.key)
		i += m
		u.remaining -= uint64(m)
		u.key = bits.RotateLeft32(u.key, -8*(m%4))
		if u.op < opClose {
			n += m
			continue
		}
		u.control = append(u.control, to...)
		if u.remaining > 0 {
			break
		}
		switch u.op {
		case opClose:
			return n, closeFrame(closeReply(u.control)), io.EOF
		case opPing:
			answer = append([]byte{finalFrame | opPong, byte(len(u.control))}, u.control...)
		}
	}
	return n, answer, nil
}

// headerSize returns the length of the current header, as far as the bytes received so far determine it.
func (u *frameDecoder) headerSize() int {
	if u.headLen < 2 || (u.head[1]&masked != 0) == u.client { // startFrame refuses the wrong masking
		return 2
	}
	size := 6
	if u.client {
		size = 2
	}
	switch u.head[1] &^ masked {
	case 126:
		return size + 2
	case 127:
		return size + 8
	}
	return size
}

// readHeader consumes header bytes from b and returns their number.
func (u *frameDecoder) readHeader(b []byte) (n int) {
	for u.headLen < u.headerSize() && n < len(b) {
		m := copy(u.head[u.headLen:u.headerSize()], b[n:])
		u.headLen += m
		n += m
	}
	return n
}

func framingError(what string) error {
	return &amqp.Error{Condition: amqp.ErrCondFramingError, Description: "websocket: " + what}
}

// startFrame validates the complete header and prepares to read the payload.
func (u *frameDecoder) startFrame() error {
	first, size := u.head[0], u.head[1]&^masked
	u.op = first & 0x0f
	control, final := u.op >= opClose, first&finalFrame != 0
	switch {
	case first&0x70 != 0:
		return framingError("frame uses an extension that was not negotiated")
	case u.client && u.head[1]&masked != 0:
		return framingError("server frame is masked")
	case !u.client && u.head[1]&masked == 0:
		return framingError("client frame is not masked")
	case u.op > opPong, (u.op > opBinary && !control):
		return framingError("unknown opcode")
	case control && (!final || size > maxControl):
		return framingError("control frame is fragmented or longer than 125 bytes")
	case !control && (u.op == opContinuation) != u.fragmented:
		return framingError("unexpected or missing continuation frame")
	}
	u.remaining = uint64(size)
	switch size {
	case 126:
		u.remaining = uint64(binary.BigEndian.Uint16(u.head[2:]))
	case 127:
		u.remaining = binary.BigEndian.Uint64(u.head[2:])
	}
	if !u.client {
		u.key = binary.LittleEndian.Uint32(u.head[u.headLen-4:])
	}
	u.headLen = 0
	if control {
		u.control = u.control[:0]
	} else {
		u.fragmented = !final
	}
	return nil
}

// unmask writes the unmasked bytes of from to to (RFC 6455 §5.3). Both have the same length, and to may overlap from if it starts
// earlier.
func unmask(to, from []byte, key uint32) {
	if len(from) >= 2*unmaskChunk {
		var keys [unmaskChunk]byte
		binary.LittleEndian.PutUint32(keys[:], key)
		for n := 4; n < len(keys); n *= 2 {
			copy(keys[n:], keys[:n])
		}
		for len(from) > 0 {
			n := subtle.XORBytes(from, from, keys[:]) // XORBytes allows only an exact overlap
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

// unmaskChunk is the block size in bytes for unmasking large payloads, which takes a third of the time of the simple loop.
const unmaskChunk = 4 << 10

// A frameEncoder wraps outgoing bytes in binary messages. It remembers how much of a frame is unwritten after a short write, but
// does not store the payload: the caller passes that again.
type frameEncoder struct {
	unwritten []byte // the unwritten part of a header or control frame
	remaining int    // payload bytes that the current frame still needs
	limit     int    // largest payload of a frame; 0 means no limit
	control   []byte // a control frame to send after the current frame
	closed    bool   // a close frame has been queued, so no more data may follow
	client    bool   // frames are masked
	key       uint32 // the masking key, rotated to match the next payload byte
}

// appendPrefix appends to b the header and control bytes that must precede p, and returns how many bytes of p belong to the current
// frame.
func (f *frameEncoder) appendPrefix(b, p []byte) ([]byte, int) {
	b = append(b, f.unwritten...)
	if f.remaining == 0 {
		if f.control != nil {
			b = f.appendKey(append(b, f.control[:2]...), len(b))
			b = f.appendPayload(b, f.control[2:])
		}
		f.control = nil
		f.remaining = len(p)
		if f.limit > 0 {
			f.remaining = min(len(p), f.limit)
		}
		if f.remaining > 0 {
			b = f.appendKey(appendHeader(b, f.remaining), len(b))
		}
	}
	return b, min(f.remaining, len(p))
}

// appendKey gives the header at b[start:] a new masking key, if this is a client.
func (f *frameEncoder) appendKey(b []byte, start int) []byte {
	if !f.client {
		return b
	}
	var key [4]byte
	rand.Read(key[:])
	f.key = binary.LittleEndian.Uint32(key[:])
	b[start+1] |= masked
	return append(b, key[:]...)
}

// appendPayload appends the next bytes of the current frame.
func (f *frameEncoder) appendPayload(b, p []byte) []byte {
	b = append(b, p...)
	if f.client {
		added := b[len(b)-len(p):]
		unmask(added, added, f.key)
	}
	return b
}

// advance records that n bytes of before and the payload after it were written. It returns the number of payload bytes among them.
func (f *frameEncoder) advance(before []byte, n int) int {
	if n < len(before) {
		f.unwritten = append([]byte(nil), before[n:]...)
		return 0
	}
	f.unwritten = nil
	f.remaining -= n - len(before)
	f.key = bits.RotateLeft32(f.key, -8*((n-len(before))%4))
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
