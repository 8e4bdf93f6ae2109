package socket

import (
	"crypto/tls"
	"math"
	"net"
	"sync"
	"syscall"
	"time"

	"qdrouter/amqp"
)

// A Websocket is one end of a WebSocket that carries AMQP, over TCP or TLS. It implements net.Conn for the handshake. After
// that, New turns it into a Socket that waits without a buffer and writes without blocking.
type Websocket struct {
	nc        net.Conn
	closeOnce sync.Once // makes Close idempotent

	// Owned by the reader.
	unread  []byte // bytes that were read together with the HTTP request
	in      frameDecoder
	readErr error // the error to return after the data that has been read

	mu           sync.Mutex // guards the fields below; never held while blocking on the socket
	out          frameEncoder
	lower        frameWriter
	writeBlocked bool // a Write is running, or must follow a short TryWrite
}

// A frameWriter is the layer to which WebSocket frames are written.
type frameWriter interface {
	TryWrite(p []byte) (int, error)
	Write(p []byte) (int, error)
}

// A blockingWriter is the frameWriter during the handshake, when writes may block.
type blockingWriter struct{ net.Conn }

func (b blockingWriter) TryWrite(p []byte) (int, error) { return b.Write(p) }

// A polledSocket exposes its non-blocking read function, so that a WebSocket can be layered on it.
type polledSocket interface {
	Socket
	rawSource() (raw syscall.RawConn, read func(fd uintptr, p []byte) (int, error))
}

// NewWebsocket wraps nc after the HTTP upgrade. unread holds the bytes that were read after the HTTP request.
func NewWebsocket(nc net.Conn, unread []byte) *Websocket {
	return &Websocket{nc: nc, unread: unread, lower: blockingWriter{nc}}
}

// NewClientWebsocket returns the client's end, after the server has answered the HTTP upgrade.
func NewClientWebsocket(nc net.Conn) *Websocket {
	w := NewWebsocket(nc, nil)
	w.in.client, w.out.client = true, true
	return w
}

// newWebsocketSocket returns the Socket of w after the handshake. It is a streamSocket if the underlying connection cannot be
// polled.
func newWebsocketSocket(w *Websocket) Socket {
	low, ok := New(w.nc).(polledSocket)
	if !ok {
		return newStreamSocket(w)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lower = low
	return &websocketSocket{Websocket: w, packetGauge: packetGauge{conn: w.nc}, lower: low}
}

// LimitFrames keeps the WebSocket frames of nc within the max-frame-size of the peer's open, if nc is a WebSocket. No specification
// asks for that, but clients built on Netty apply the one limit to both layers.
func LimitFrames(nc net.Conn, open *amqp.Open) {
	conn, ok := nc.(websocketConn)
	if !ok || !open.MaxFrameSize.Set {
		return
	}
	w := conn.asWebsocket()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.out.limit = int(min(max(open.MaxFrameSize.V, amqp.MinMaxFrameSize), math.MaxInt32))
}

// NetConn returns the underlying TCP or TLS connection.
func (w *Websocket) NetConn() net.Conn { return w.nc }

// Read implements net.Conn. It is used only during the handshake.
func (w *Websocket) Read(p []byte) (int, error) {
	return w.readPayload(func() (n int, err error) {
		if len(w.unread) > 0 {
			n = copy(p, w.unread)
			w.unread = w.unread[n:]
			return n, nil
		}
		return w.nc.Read(p)
	}, p)
}

// readPayload calls read, which fills p, until a data frame yields payload, and leaves that at the start of p. It replies to
// control frames.
func (w *Websocket) readPayload(read func() (int, error), p []byte) (int, error) {
	for w.readErr == nil {
		n, err := read()
		if err != nil {
			return 0, err
		}
		n, answer, err := w.in.decode(p[:n])
		w.readErr = err
		if answer != nil {
			w.sendControl(answer, err != nil)
		}
		if n > 0 {
			return n, nil
		}
	}
	return 0, w.readErr
}

// sendControl sends a pong or close frame. If the socket is full, the frame precedes the next data frame. No frame is sent after
// the one that is marked as last.
func (w *Websocket) sendControl(frame []byte, last bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.out.closed {
		return
	}
	w.out.control = frame
	if !w.writeBlocked && w.out.remaining == 0 {
		_, _ = w.tryWriteLocked(nil) // the next read or write reports any error
	}
	w.out.closed = last
}

// tryWriteLocked writes as much of the next frame as possible without blocking, and returns the bytes of p that it wrote.
func (w *Websocket) tryWriteLocked(p []byte) (int, error) {
	box := bufferPool.Get().(*[]byte)
	defer bufferPool.Put(box)
	before, m := w.out.appendPrefix((*box)[:0], p)
	all := w.out.appendPayload(before, p[:min(m, cap(before)-len(before))])
	n, err := w.lower.TryWrite(all)
	w.writeBlocked = n < len(all)
	return w.out.advance(before, n), err
}

// TryWrite implements Socket.
func (w *Websocket) TryWrite(p []byte) (n int, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for err == nil && n < len(p) && !w.writeBlocked {
		if w.out.closed {
			return n, net.ErrClosed
		}
		var m int
		m, err = w.tryWriteLocked(p[n:])
		n += m
	}
	return n, err
}

// Write implements net.Conn and Socket.
func (w *Websocket) Write(p []byte) (n int, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.writeBlocked = true
	for err == nil {
		before, m := w.out.appendPrefix(nil, p[n:])
		switch {
		case w.out.closed:
			return n, net.ErrClosed
		case len(before) == 0 && m == 0:
			w.writeBlocked = false
			return n, nil
		}
		payload := p[n : n+m]
		if w.out.client {
			payload = w.out.appendPayload(nil, payload)
		}
		w.mu.Unlock()
		var gone, more int
		if len(before) > 0 {
			gone, err = w.lower.Write(before)
		}
		if err == nil && m > 0 {
			more, err = w.lower.Write(payload)
		}
		w.mu.Lock()
		n += w.out.advance(before, gone+more)
	}
	return n, err
}

// Close sends a close frame, unless one was sent already, and waits briefly for the client to close (WEB 3.6, 3.7).
func (w *Websocket) Close() error {
	w.closeOnce.Do(func() {
		w.nc.SetDeadline(time.Now().Add(LingerTimeout))
		w.sendControl(closeFrame(closeNormal), true)
		nc := w.nc
		if tc, ok := nc.(*tls.Conn); ok {
			tc.CloseWrite()
			if tcp, ok := tc.NetConn().(*tlsRawConn); ok {
				nc = tcp.TCPConn // the remaining input is discarded, so it need not be decrypted
			}
		}
		Dismiss(nc)
	})
	return nil
}

// LocalAddr implements net.Conn.
func (w *Websocket) LocalAddr() net.Addr { return w.nc.LocalAddr() }

// RemoteAddr implements net.Conn.
func (w *Websocket) RemoteAddr() net.Addr { return w.nc.RemoteAddr() }

// SetDeadline implements net.Conn.
func (w *Websocket) SetDeadline(t time.Time) error { return w.nc.SetDeadline(t) }

// SetReadDeadline implements net.Conn.
func (w *Websocket) SetReadDeadline(t time.Time) error { return w.nc.SetReadDeadline(t) }

// SetWriteDeadline implements net.Conn.
func (w *Websocket) SetWriteDeadline(t time.Time) error { return w.nc.SetWriteDeadline(t) }

// A websocketSocket is the Socket of a Websocket over a polled socket.
type websocketSocket struct {
	*Websocket
	packetGauge
	lower polledSocket
}

// Cut implements Socket.
func (s *websocketSocket) Cut() { s.lower.Cut() }

// CloseWrite half-closes the connection.
func (s *websocketSocket) CloseWrite() error { return CloseWrite(s.Websocket) }

// Unread implements Socket.
func (s *websocketSocket) Unread() bool { return s.lower.Unread() }

// Untaken implements Socket.
func (s *websocketSocket) Untaken() int { return s.lower.Untaken() }

func (s *websocketSocket) ReadLoop(c Receiver, rest []byte) error {
	raw, read := s.lower.rawSource()
	return pollLoop(raw, func(fd uintptr, p []byte) (int, error) {
		return s.readPayload(func() (int, error) { return read(fd, p) }, p)
	}, c, rest)
}
