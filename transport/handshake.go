package transport

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/base/socket"
)

// unreadGrace extends the handshake timeout for data that has arrived but has not been read yet.
const unreadGrace = time.Second

// afterUnread calls f at once, or after unreadGrace if nc has unread data. The process may have been suspended, in which case the
// peer was not late and the reader is about to catch up.
func afterUnread(nc net.Conn, f func()) {
	if socket.Unread(nc) {
		time.AfterFunc(unreadGrace, f)
		return
	}
	f()
}

// A replayConn returns bytes that the handshake has already read before it reads from the connection.
type replayConn struct {
	net.Conn
	seen []byte
}

func (b *replayConn) Read(p []byte) (int, error) {
	if len(b.seen) == 0 {
		return b.Conn.Read(p)
	}
	n := copy(p, b.seen)
	b.seen = b.seen[n:]
	return n, nil
}

// CloseWrite half-closes the connection.
func (b *replayConn) CloseWrite() error { return socket.CloseWrite(b.Conn) }

// maxSASLFrame is the maximum size of a SASL frame in bytes. The standard guarantees a peer only 512 (AMQP 1.0 part 5 §5.3.1).
const maxSASLFrame = 4 << 10

// A handshake reads the protocol headers and SASL frames that precede the AMQP frames. It uses a small buffer.
type handshake struct {
	nc       net.Conn
	maxFrame uint32 // maximum frame size in bytes
	buf      []byte
	start    int // offset of the first unconsumed byte in buf
}

// peek reads until n bytes are buffered, and returns them without consuming them. They are valid until the next read. A read
// failure is returned as a disconnectError.
func (h *handshake) peek(n int) ([]byte, error) {
	for len(h.buf)-h.start < n {
		if err := h.fill(); err != nil && len(h.buf)-h.start < n {
			return nil, disconnectError{err}
		}
	}
	return h.buf[h.start : h.start+n], nil
}

// fill reads from the connection once and appends to the buffer. It first discards the consumed bytes, which invalidates slices of
// the buffer.
func (h *handshake) fill() error {
	if h.start > 0 {
		h.buf = h.buf[:copy(h.buf, h.buf[h.start:])]
		h.start = 0
	}
	if cap(h.buf)-len(h.buf) < 512 {
		h.buf = append(make([]byte, 0, max(2*cap(h.buf), 512)+512), h.buf...)
	}
	m, err := h.nc.Read(h.buf[len(h.buf):cap(h.buf)])
	h.buf = h.buf[:len(h.buf)+m]
	return err
}

// pause waits for d, and fails if the peer disconnects first. Some clients send their next header without waiting for the SASL
// outcome, so input is buffered; more than maxFrame bytes is a framing error. It clears the connection's read deadline.
func (h *handshake) pause(d time.Duration) error {
	h.nc.SetReadDeadline(time.Now().Add(d))
	defer h.nc.SetReadDeadline(time.Time{})
	for uint32(len(h.buf)-h.start) <= h.maxFrame {
		if err := h.fill(); errors.Is(err, os.ErrDeadlineExceeded) {
			return nil
		} else if err != nil {
			return disconnectError{err}
		}
	}
	return &amqp.Error{Condition: amqp.ErrCondFramingError, Description: "data received before the SASL outcome exceeds the frame size limit"}
}

func (h *handshake) readHeader() (p amqp.ProtocolHeader, err error) {
	b, err := h.peek(len(p))
	if err != nil {
		return p, err
	}
	copy(p[:], b)
	h.start += len(p)
	return p, nil
}

// firstBytes returns up to 64 bytes from the start of the buffer, for error texts.
func (h *handshake) firstBytes() []byte { return h.buf[:min(len(h.buf), 64)] }

// rest returns the bytes that were read but not consumed.
func (h *handshake) rest() []byte { return h.buf[h.start:] }

// nextIsOversized reports whether the unconsumed bytes start a frame above the size limit.
func (h *handshake) nextIsOversized() bool {
	b := h.rest()
	return len(b) >= 4 && string(b[:4]) != "AMQP" && binary.BigEndian.Uint32(b) > h.maxFrame
}

// readSASLFrame returns the body of the next frame, which must be a SASL frame (CFG M18).
func (h *handshake) readSASLFrame() ([]byte, error) { return h.readFrame(amqp.FrameSASL) }

// readFrame consumes the next frame and returns a copy of its body. A frame whose type is not kind is a framing error.
func (h *handshake) readFrame(kind uint8) ([]byte, error) {
	b, err := h.peek(4)
	if err != nil {
		return nil, err
	}
	if string(b) == "AMQP" { // CFG R7
		return nil, &amqp.Error{Condition: amqp.ErrCondFramingError, Description: "AMQP header before the end of SASL"}
	}
	if _, _, err := amqp.ParseFrameHeader(b, h.maxFrame); err != nil { // check the size before buffering that much
		return nil, err
	}
	size := binary.BigEndian.Uint32(b)
	if b, err = h.peek(int(size)); err != nil {
		return nil, err
	}
	hdr, ok, err := amqp.ParseFrameHeader(b, h.maxFrame)
	if err != nil {
		return nil, err
	}
	if ok && kind != amqp.FrameSASL && hdr.Type != kind {
		return nil, &amqp.Error{Condition: amqp.ErrCondFramingError, Description: "a SASL frame after the end of SASL"}
	}
	if !ok || hdr.Type != kind {
		return nil, &amqp.Error{Condition: amqp.ErrCondFramingError, Description: "frame within the SASL exchange is not a SASL frame"}
	}
	h.start += int(size)
	return bytes.Clone(b[4*int(hdr.DataOffset):]), nil // a copy, because pause may refill the buffer while the body is in use
}

// escapeBytes formats bytes for logs and error texts, with \x escapes for the unprintable ones.
func escapeBytes(b []byte) string {
	var s strings.Builder
	for _, x := range b {
		if x < 0x20 || x > 0x7e {
			fmt.Fprintf(&s, `\x%02x`, x)
		} else {
			s.WriteByte(x)
		}
	}
	return s.String()
}

// exchangeHeader sends a protocol header, and returns a framing error unless the peer replies with the same one. layer names the
// expected layer in that error.
func exchangeHeader(h *handshake, want amqp.ProtocolHeader, layer string) error {
	if _, err := h.nc.Write(want[:]); err != nil {
		return disconnectError{err}
	}
	got, err := h.readHeader()
	if err != nil {
		return err
	}
	if got == want {
		return nil
	}
	text := fmt.Sprintf("%s protocol header got: %s ['%s']", layer, layerName(got), escapeBytes(got[:]))
	return &amqp.Error{Condition: amqp.ErrCondFramingError, Description: "Expected " + text} // CFG M12
}

func layerName(h amqp.ProtocolHeader) string {
	switch h {
	case amqp.HeaderAMQP:
		return "AMQP 1.0 layer"
	case amqp.HeaderSASL:
		return "AMQP 1.0 SASL layer"
	case amqp.HeaderTLS:
		return "AMQP 1.0 TLS layer"
	}
	return "Unknown protocol"
}
