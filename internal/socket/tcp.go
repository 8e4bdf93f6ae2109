package socket

import (
	"cmp"
	"io"
	"net"
	"runtime"
	"syscall"
	"unsafe"

	"qdrouter/internal/bufpool"
)

// A tcpSocket is the socket of a connection that is TCP and nothing else.
type tcpSocket struct {
	nc  net.Conn
	out rawWriter
	in  rawReader
}

func newTCPSocket(nc net.Conn, raw syscall.RawConn) *tcpSocket {
	s := &tcpSocket{nc: nc}
	s.out.init(raw)
	return s
}

// TryWrite implements Socket.
func (s *tcpSocket) TryWrite(p []byte) (int, error) { return s.out.write(p) }

// Write implements Socket.
func (s *tcpSocket) Write(p []byte) (int, error) { return s.nc.Write(p) }

// Cut implements Socket.
func (s *tcpSocket) Cut() { shutdown(s.out.raw) }

// Unread implements Socket.
func (s *tcpSocket) Unread() bool { return Unread(s.nc) }

// Untaken implements Socket.
func (s *tcpSocket) Untaken() int { return untaken(s.nc) }

func (s *tcpSocket) Close() error { return s.nc.Close() }

func (s *tcpSocket) ReadLoop(c Receiver, rest []byte) error {
	raw, read := s.source()
	return readReady(raw, read, c, rest)
}

func (s *tcpSocket) source() (syscall.RawConn, func(uintptr, []byte) (int, error)) {
	return s.out.raw, s.in.read
}

// shutdown ends a connection without closing it: Close waits for the raw read to end, from within
// which this may be called. The reader finds the end and closes.
func shutdown(raw syscall.RawConn) {
	raw.Control(func(fd uintptr) { syscall.Shutdown(int(fd), syscall.SHUT_RDWR) })
}

// The sockets are non-blocking, so reads and writes need not be announced to the scheduler: that
// would wake its monitor thread, which then polls at short intervals until all is idle again, at
// every message of a quiet connection. But a reader that finds more and more to read must be
// seen, so that others get their turn: it does announce itself after rawStreak reads.
const rawStreak = 8

// A rawReader reads from a socket without blocking.
type rawReader struct {
	streak int // reads since there was nothing
}

// read returns syscall.EAGAIN when there is nothing for now, and io.EOF at the end.
func (r *rawReader) read(fd uintptr, p []byte) (int, error) {
	for {
		var n int
		var err error
		if r.streak < rawStreak {
			m, _, no := syscall.RawSyscall(syscall.SYS_READ, fd, uintptr(unsafe.Pointer(&p[0])), uintptr(len(p)))
			if n = int(m); no != 0 {
				err = no
			}
		} else {
			n, err = syscall.Read(int(fd), p)
		}
		r.streak++
		switch {
		case err == syscall.EINTR:
			continue
		case err != nil:
			r.streak = 0
			return 0, err
		case n == 0:
			return 0, io.EOF
		}
		return n, nil
	}
}

// A rawWriter writes what a socket takes at once. One write may be tried at a time.
type rawWriter struct {
	raw  syscall.RawConn
	once func(fd uintptr) bool
	p    []byte
	n    int
	err  error
}

func (w *rawWriter) init(raw syscall.RawConn) {
	w.raw = raw
	w.once = w.try // bound once: a method value allocates
}

// write returns n < len(p) without an error when the socket is full.
func (w *rawWriter) write(p []byte) (int, error) {
	w.p, w.n, w.err = p, 0, nil
	err := w.raw.Write(w.once)
	w.p = nil
	if err == nil {
		err = w.err
	}
	return w.n, err
}

func (w *rawWriter) try(fd uintptr) bool {
	for {
		n, _, no := syscall.RawSyscall(syscall.SYS_WRITE, fd, uintptr(unsafe.Pointer(&w.p[0])), uintptr(len(w.p)))
		switch no {
		case 0:
			w.n = int(n)
		case syscall.EINTR:
			continue
		case syscall.EAGAIN:
		default:
			w.err = no
		}
		return true
	}
}

// acknowledge has the system tell the peer at once what has come. Else it waits for something to send with that, 40 ms
// at most, and as long the peer's system may keep the end of a long message (Nagle's algorithm).
func acknowledge(fd uintptr) {
	const quickAck = 12 // TCP_QUICKACK
	if runtime.GOOS == "linux" {
		_ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, quickAck, 1)
	}
}

// A waiter calls f, and again whenever there may be something to read, until it returns true. It is what
// readReady uses of a syscall.RawConn.
type waiter interface {
	Read(f func(fd uintptr) bool) error
}

// readReady feeds c, first with rest, with what read brings, until that fails or c has enough. read
// does not block, and returns syscall.EAGAIN when there is nothing. The readiness that the
// runtime's poller reports is edge-triggered, so each wait comes after a read that found nothing.
func readReady(raw waiter, read func(fd uintptr, p []byte) (int, error), c Receiver, rest []byte) error {
	r := &readLoop{c: c, read: read, rest: rest}
	_, r.overTCP = raw.(syscall.RawConn)
	err := raw.Read(func(fd uintptr) bool {
		for r.takeTurn(fd) {
		}
		return r.end != nil
	})
	return cmp.Or(r.end, err)
}

// readsPerTurn is how often a socket is read before the connection lets others have its buffer.
const readsPerTurn = 4

// A readLoop reads one connection. It holds a read buffer only while the socket has data.
type readLoop struct {
	c       Receiver
	read    func(fd uintptr, p []byte) (int, error)
	overTCP bool            // not in a pipe
	rest    []byte          // an incomplete frame, between turns
	pooled  *bufpool.Buffer // that rest is in, or nil
	end     error
}

// takeTurn reads with one borrowed buffer, and reports whether it stopped for others' sake, with more to read.
func (r *readLoop) takeTurn(fd uintptr) (again bool) {
	c := r.c
	buf := c.BorrowBuffer()
	if len(r.rest) > len(buf) {
		buf = make([]byte, 2*len(r.rest))
	}
	n := copy(buf, r.rest)
	r.pooled.Release()
	r.rest, r.pooled = nil, nil
	for reads := 1; r.end == nil && !again; reads++ {
		if n == len(buf) {
			buf = grown(buf)
		}
		m, err := r.read(fd, buf[n:])
		if err != nil {
			if err != syscall.EAGAIN {
				r.end = err
			}
			break
		}
		c.Begin()
		var used int
		used, r.end = c.Input(buf[:n+m])
		n = copy(buf, buf[used:n+m])
		again = r.end == nil && reads%readsPerTurn == 0 && c.BufferWanted()
	}
	c.End()
	if r.end == nil {
		if !again && r.overTCP && (n > 0 || c.Unfinished()) {
			acknowledge(fd)
		}
		r.keep(buf[:n])
	}
	c.ReturnBuffer()
	return again
}

// keep copies an incomplete frame out of the read buffer.
func (r *readLoop) keep(part []byte) {
	if len(part) >= bufpool.Min && len(part) <= bufpool.Max {
		r.pooled = bufpool.Get(len(part))
		r.rest = r.pooled.B
	}
	r.rest = append(r.rest, part...)
}
