package socket

import (
	"crypto/tls"
	"net"
	"sync"
	"syscall"
	"time"
)

// A Websocket is the connection of a client that was told to go on with AMQP in the messages of a websocket, over TCP
// or TLS. Like the sockets of those it waits without a buffer and writes without blocking.
type Websocket struct {
	nc   net.Conn
	once sync.Once // of Close

	// Owned by the reader.
	unread []byte // what came with the request
	in     unframer
	end    error // what came behind the octets that were read last

	mu   sync.Mutex // guards what follows; never held while the socket is waited for
	out  framer
	low  lower
	full bool // somebody writes, or is yet to write, what the socket has not taken
}

// A lower is what the frames of a websocket go over.
type lower interface {
	TryWrite(p []byte) (int, error)
	Write(p []byte) (int, error)
}

// blocking is a connection on which AMQP has not begun.
type blocking struct{ net.Conn }

func (b blocking) TryWrite(p []byte) (int, error) { return b.Write(p) }

// A polled socket can be read without waiting.
type polled interface {
	Socket
	source() (raw syscall.RawConn, read func(fd uintptr, p []byte) (int, error))
}

// NewWebsocket makes a websocket of a connection. What was read of it behind the request is unread.
func NewWebsocket(nc net.Conn, unread []byte) *Websocket {
	return &Websocket{nc: nc, unread: unread, low: blocking{nc}}
}

// newWebsocket makes a socket of a websocket on which AMQP is about to begin, if that is over one that can be polled.
func newWebsocket(w *Websocket) Socket {
	low, ok := New(w.nc).(polled)
	if !ok {
		return newStreamSocket(w)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.low = low
	return &webSocket{Websocket: w, low: low}
}

// NetConn leads to TLS and to the system's socket.
func (w *Websocket) NetConn() net.Conn { return w.nc }

// Read is net.Conn's, for the time before AMQP begins.
func (w *Websocket) Read(p []byte) (int, error) {
	return w.take(func() (n int, err error) {
		if len(w.unread) > 0 {
			n = copy(p, w.unread)
			w.unread = w.unread[n:]
			return n, nil
		}
		return w.nc.Read(p)
	}, p)
}

// take reads until there is some of AMQP.
func (w *Websocket) take(read func() (int, error), p []byte) (int, error) {
	for w.end == nil {
		n, err := read()
		if err != nil {
			return 0, err
		}
		n, answer, err := w.in.take(p[:n])
		w.end = err
		if answer != nil {
			w.answer(answer, err != nil)
		}
		if n > 0 {
			return n, nil
		}
	}
	return 0, w.end
}

// answer sends a frame that is not AMQP's. When the socket is full it goes out before what is written next.
func (w *Websocket) answer(frame []byte, last bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.out.closed {
		return
	}
	w.out.answer = frame
	if !w.full && w.out.left == 0 {
		_, _ = w.tryLocked(nil) // who reads or writes next learns of an error
	}
	w.out.closed = last
}

// tryLocked writes what the socket takes of the next frame.
func (w *Websocket) tryLocked(p []byte) (int, error) {
	box := slabs.Get().(*[]byte)
	defer slabs.Put(box)
	before, m := w.out.next((*box)[:0], p)
	all := append(before, p[:min(m, cap(before)-len(before))]...)
	n, err := w.low.TryWrite(all)
	w.full = n < len(all)
	return w.out.gone(before, n), err
}

// TryWrite implements Socket.
func (w *Websocket) TryWrite(p []byte) (n int, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for err == nil && n < len(p) && !w.full {
		if w.out.closed {
			return n, net.ErrClosed
		}
		var m int
		m, err = w.tryLocked(p[n:])
		n += m
	}
	return n, err
}

// Write is net.Conn's, and router.Wire's.
func (w *Websocket) Write(p []byte) (n int, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.full = true
	for err == nil {
		before, m := w.out.next(nil, p[n:])
		switch {
		case w.out.closed:
			return n, net.ErrClosed
		case len(before) == 0 && m == 0:
			w.full = false
			return n, nil
		}
		w.mu.Unlock()
		var gone, more int
		if len(before) > 0 {
			gone, err = w.low.Write(before)
		}
		if err == nil && m > 0 {
			more, err = w.low.Write(p[n : n+m])
		}
		w.mu.Lock()
		n += w.out.gone(before, gone+more)
	}
	return n, err
}

// Close tells the client, unless it has left, and gives it a moment to answer (WEB 3.6, 3.7).
func (w *Websocket) Close() error {
	w.once.Do(func() {
		w.nc.SetDeadline(time.Now().Add(LingerTimeout))
		w.answer(closing(closeNormal), true)
		nc := w.nc
		if tc, ok := nc.(*tls.Conn); ok {
			tc.CloseWrite()
			if tcp, ok := tc.NetConn().(*beneath); ok {
				nc = tcp.TCPConn // what still comes need not be decrypted
			}
		}
		Dismiss(nc)
	})
	return nil
}

// LocalAddr is net.Conn's.
func (w *Websocket) LocalAddr() net.Addr { return w.nc.LocalAddr() }

// RemoteAddr is net.Conn's.
func (w *Websocket) RemoteAddr() net.Addr { return w.nc.RemoteAddr() }

// SetDeadline is net.Conn's.
func (w *Websocket) SetDeadline(t time.Time) error { return w.nc.SetDeadline(t) }

// SetReadDeadline is net.Conn's.
func (w *Websocket) SetReadDeadline(t time.Time) error { return w.nc.SetReadDeadline(t) }

// SetWriteDeadline is net.Conn's.
func (w *Websocket) SetWriteDeadline(t time.Time) error { return w.nc.SetWriteDeadline(t) }

// A webSocket is the socket of AMQP on a websocket.
type webSocket struct {
	*Websocket
	low polled
}

// Cut implements Socket.
func (s *webSocket) Cut() { s.low.Cut() }

// Unread implements Socket.
func (s *webSocket) Unread() bool { return s.low.Unread() }

// Untaken implements Socket.
func (s *webSocket) Untaken() int { return s.low.Untaken() }

func (s *webSocket) ReadLoop(c Receiver, rest []byte) error {
	raw, read := s.low.source()
	return readReady(raw, func(fd uintptr, p []byte) (int, error) {
		return s.take(func() (int, error) { return read(fd, p) }, p)
	}, c, rest)
}
