package amqp

import (
	"encoding/binary"
	"slices"
)

// ProtocolHeader is what each end sends first (AMQP 1.0 part 2 §2.2): "AMQP", a
// protocol id, and the version 1.0.0.
type ProtocolHeader [8]byte

// The protocol headers: AMQP itself, and the two security layers below it (part
// 5 §5.2.1 and §5.3.1).
var (
	HeaderAMQP = ProtocolHeader{'A', 'M', 'Q', 'P', 0, 1, 0, 0}
	HeaderTLS  = ProtocolHeader{'A', 'M', 'Q', 'P', 2, 1, 0, 0}
	HeaderSASL = ProtocolHeader{'A', 'M', 'Q', 'P', 3, 1, 0, 0}
)

// Types of frames (AMQP 1.0 part 2 §2.3.2, part 5 §5.3.1).
const (
	FrameAMQP uint8 = 0
	FrameSASL uint8 = 1
)

// MinMaxFrameSize is the least maximum frame size a peer may have, in octets
// (AMQP 1.0 part 2 §2.3.1).
const MinMaxFrameSize = 512

// FrameHeaderSize is the length of a frame header without the extended header.
const FrameHeaderSize = 8

// FrameHeader is the start of a frame (AMQP 1.0 part 2 §2.3.1).
type FrameHeader struct {
	Size       uint32 // octets of the whole frame
	DataOffset uint8  // where the body begins, in words of four octets
	Type       uint8
	Channel    uint16 // means nothing in a SASL frame
}

// ParseFrameHeader parses the header at the start of b. ok is false while the header is incomplete. The caller must check that the
// rest of the frame has arrived; the body is b[4*h.DataOffset:h.Size].
//
// A malformed frame, or one larger than maxFrameSize, is a framing error (CFG R8, R9). The size is checked as soon as its four
// octets are available. The type is not checked.
func ParseFrameHeader(b []byte, maxFrameSize uint32) (h FrameHeader, ok bool, err error) {
	if len(b) < 4 {
		return FrameHeader{}, false, nil
	}
	h.Size = binary.BigEndian.Uint32(b)
	if h.Size < FrameHeaderSize {
		return FrameHeader{}, false, malformedFrame()
	}
	if h.Size > maxFrameSize {
		return FrameHeader{}, false, frameTooLarge(h.Size, maxFrameSize)
	}
	if len(b) < FrameHeaderSize {
		return FrameHeader{}, false, nil
	}
	h.DataOffset, h.Type, h.Channel = b[4], b[5], binary.BigEndian.Uint16(b[6:])
	if h.DataOffset < 2 || 4*uint32(h.DataOffset) > h.Size {
		return FrameHeader{}, false, malformedFrame()
	}
	return h, true, nil
}

// PlainPrefix returns the number of bytes before the first block in b, which starts with a frame or
// a block. Two routers may agree to pack frames into blocks. A block starts with a set bit, which in
// a frame would mean a size of 2 GiB.
func PlainPrefix(b []byte) (n int) {
	for n < len(b) && b[n] < 0x80 {
		h, ok, _ := ParseFrameHeader(b[n:], uint32(len(b)-n))
		if !ok { // incomplete or malformed, which the engine finds too
			return len(b)
		}
		n += int(h.Size)
	}
	return n
}

// AppendFrame appends a frame. A nil p gives an empty frame, which serves as a heartbeat (AMQP 1.0 part 2 §2.4.5).
func AppendFrame(b []byte, typ uint8, channel uint16, p Performative) []byte {
	start := len(b)
	b = append(b, 0, 0, 0, 0, 2, typ, byte(channel>>8), byte(channel))
	if p != nil {
		b = p.Append(b)
	}
	binary.BigEndian.PutUint32(b[start:], checkedLen(len(b)-start))
	return b
}

// AppendTransferFrame appends a frame with a transfer and its payload.
func AppendTransferFrame(b []byte, channel uint16, t *Transfer, payload []byte) []byte {
	if !t.short() {
		return append(appendTransferFrameHeader(b, channel, t, len(payload)), payload...)
	}
	start := len(b)
	b = slices.Grow(b, FrameHeaderSize+t.maxSize()+len(payload))
	p := b[start:cap(b)]
	n := FrameHeaderSize + t.put(p[FrameHeaderSize:])
	n += copy(p[n:], payload)
	putFrameHeader(p, channel, n)
	return b[:start+n]
}

// appendTransferFrameHeader appends a transfer frame without its payload, which has the given length and which the caller sends
// separately.
func appendTransferFrameHeader(b []byte, channel uint16, t *Transfer, payload int) []byte {
	start := len(b)
	b = t.Append(append(b, frameHeaderPlaceholder...))
	putFrameHeader(b[start:], channel, len(b)-start+payload)
	return b
}

// AppendDispositionFrame appends a frame with a disposition.
func AppendDispositionFrame(b []byte, channel uint16, d *Disposition) []byte {
	start := len(b)
	b = d.Append(append(b, frameHeaderPlaceholder...))
	putFrameHeader(b[start:], channel, len(b)-start)
	return b
}

// AppendFlowFrame appends a frame with a flow.
func AppendFlowFrame(b []byte, channel uint16, f *Flow) []byte {
	start := len(b)
	b = f.Append(append(b, frameHeaderPlaceholder...))
	putFrameHeader(b[start:], channel, len(b)-start)
	return b
}

// frameHeaderPlaceholder reserves space for a frame header.
const frameHeaderPlaceholder = "\x00\x00\x00\x00\x00\x00\x00\x00"

// putFrameHeader writes the header of an AMQP frame of the given size.
func putFrameHeader(p []byte, channel uint16, size int) {
	binary.BigEndian.PutUint64(p, uint64(checkedLen(size))<<32|2<<24|uint64(channel))
}
