package socket

import (
	"io"
	"net"
	"runtime"
	"syscall"
	"unsafe"
)

// A TCPConn is a *net.TCPConn, or a type that embeds one and leaves its data unchanged.
type TCPConn interface {
	net.Conn
	syscall.Conn
	CloseRead() error
	CloseWrite() error
	SetNoDelay(bool) error
}

// A tcpSocket is the Socket of a plain TCP connection, or of another operating system stream socket.
type tcpSocket struct {
	packetGauge
	nc  net.Conn
	out rawWriter
	in  rawReader
}

func newTCPSocket(nc net.Conn, raw syscall.RawConn) *tcpSocket {
	s := &tcpSocket{packetGauge: packetGauge{conn: nc}, nc: nc}
	s.out.init(raw)
	return s
}

// TryWrite implements Socket.
func (s *tcpSocket) TryWrite(p []byte) (int, error) { return s.out.write(p) }

// Write implements Socket.
func (s *tcpSocket) Write(p []byte) (int, error) { return s.nc.Write(p) }

// Cut implements Socket.
func (s *tcpSocket) Cut() { shutdown(s.out.raw) }

// CloseWrite half-closes the connection.
func (s *tcpSocket) CloseWrite() error { return CloseWrite(s.nc) }

// Unread implements Socket.
func (s *tcpSocket) Unread() bool { return Unread(s.nc) }

// Untaken implements Socket.
func (s *tcpSocket) Untaken() int { return sendQueueLen(s.nc) }

func (s *tcpSocket) Close() error { return s.nc.Close() }

func (s *tcpSocket) ReadLoop(c Receiver, rest []byte) error {
	raw, read := s.rawSource()
	return pollLoop(raw, read, c, rest)
}

// rawSource implements polledSocket.
func (s *tcpSocket) rawSource() (syscall.RawConn, func(uintptr, []byte) (int, error)) {
	return s.out.raw, s.in.read
}

// shutdown ends a connection without closing its descriptor. Close would wait for the raw read to return, and shutdown may be
// called from within that read. The reader then sees EOF and closes the connection.
func shutdown(raw syscall.RawConn) {
	raw.Control(func(fd uintptr) { syscall.Shutdown(int(fd), syscall.SHUT_RDWR) })
}

// maxRawReads is how many consecutive reads may bypass the Go scheduler. The sockets are non-blocking, so RawSyscall is safe. An
// ordinary system call would wake the runtime's monitor thread for every message of a quiet connection, and that thread then polls
// at short intervals until the process is idle. A reader that keeps finding data switches to ordinary calls, so that other
// goroutines get to run.
const maxRawReads = 8

// A rawReader reads from a socket without blocking.
type rawReader struct {
	streak int // consecutive reads that did not fail with EAGAIN or another error
}

// read returns syscall.EAGAIN if no data is available, and io.EOF at the end of the stream.
func (r *rawReader) read(fd uintptr, p []byte) (int, error) {
	for {
		var n int
		var err error
		if r.streak < maxRawReads {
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

// A rawWriter writes to a socket without blocking. It is not safe for concurrent use: the arguments and results of a write are kept
// in its fields to avoid allocating a closure.
type rawWriter struct {
	raw      syscall.RawConn
	callback func(fd uintptr) bool
	p        []byte
	n        int
	err      error
}

func (w *rawWriter) init(raw syscall.RawConn) {
	w.raw = raw
	w.callback = w.writeOnce // bound once: a method value allocates
}

// write returns n < len(p) without an error when the socket is full.
func (w *rawWriter) write(p []byte) (int, error) {
	w.p, w.n, w.err = p, 0, nil
	err := w.raw.Write(w.callback)
	w.p = nil
	if err == nil {
		err = w.err
	}
	return w.n, err
}

// writeOnce is the callback of RawConn.Write. It always returns true, so the poller never waits.
func (w *rawWriter) writeOnce(fd uintptr) bool {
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

// quickAck makes the kernel acknowledge received data at once. A delayed ACK takes up to 40 ms, and Nagle's algorithm at the peer
// can hold back the end of a long message for that long.
func quickAck(fd uintptr) {
	const tcpQuickAck = 12 // TCP_QUICKACK
	if runtime.GOOS == "linux" {
		_ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpQuickAck, 1)
	}
}
