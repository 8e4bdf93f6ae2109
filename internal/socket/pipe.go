package socket

import (
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// pipeRoom is how many octets wait in one direction of a pipe before its writer does.
const pipeRoom = 256 << 10

// A Pipe is one end of a connection within this process. Unlike net.Pipe it has room for what is under way, so that
// whoever writes goes on, and unlike a socket of the system's it costs no system call.
type Pipe struct{ in, out *current }

// NewPipe makes a connection and returns both of its ends.
func NewPipe() (a, b *Pipe) {
	x, y := newCurrent(), newCurrent()
	return &Pipe{x, y}, &Pipe{y, x}
}

// A current is one direction of a pipe.
type current struct {
	mu      sync.Mutex
	changed sync.Cond // octets or room came, or an end
	b       []byte
	read    int  // of b
	ended   bool // no more is written: the reader gets what is left
	gone    bool // nobody reads

	readLimit, writeLimit limit
}

// A limit is a deadline.
type limit struct {
	passed bool
	timer  *time.Timer
}

func newCurrent() *current {
	c := &current{}
	c.changed.L = &c.mu
	return c
}

// tryRead returns syscall.EAGAIN when there is nothing for now.
func (c *current) tryRead(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.readLocked(p)
}

func (c *current) readLocked(p []byte) (int, error) {
	switch {
	case c.gone:
		return 0, net.ErrClosed
	case c.read < len(c.b):
	case c.ended:
		return 0, io.EOF
	default:
		return 0, syscall.EAGAIN
	}
	full := len(c.b)-c.read == pipeRoom
	n := copy(p, c.b[c.read:])
	if c.read += n; c.read == len(c.b) {
		c.b, c.read = c.b[:0], 0
	}
	if full {
		c.changed.Broadcast()
	}
	return n, nil
}

// tryWrite returns n < len(p) without an error when there is no room.
func (c *current) tryWrite(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.writeLocked(p)
}

func (c *current) writeLocked(p []byte) (int, error) {
	if c.ended {
		return 0, net.ErrClosed
	}
	if c.gone {
		return 0, syscall.EPIPE
	}
	waiting := len(c.b) - c.read
	n := min(len(p), pipeRoom-waiting)
	if n == 0 {
		return 0, nil
	}
	if c.read > 0 && len(c.b)+n > cap(c.b) {
		c.b, c.read = c.b[:copy(c.b, c.b[c.read:])], 0
	}
	c.b = append(c.b, p[:n]...)
	if waiting == 0 {
		c.changed.Broadcast()
	}
	return n, nil
}

// Read is a waiter's.
func (c *current) Read(f func(fd uintptr) bool) error {
	for !f(0) {
		if err := c.waitRead(); err != nil {
			return err
		}
	}
	return nil
}

// waitRead waits until a read says something.
func (c *current) waitRead() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.read == len(c.b) && !c.ended && !c.gone {
		if c.readLimit.passed {
			return os.ErrDeadlineExceeded
		}
		c.changed.Wait()
	}
	return nil
}

func (c *current) write(p []byte) (n int, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for {
		m, err := c.writeLocked(p[n:])
		if n += m; err != nil || n == len(p) {
			return n, err
		}
		if c.writeLimit.passed {
			return n, os.ErrDeadlineExceeded
		}
		if m == 0 {
			c.changed.Wait()
		}
	}
}

func (c *current) end(which *bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	*which = true
	if c.gone {
		c.b, c.read = nil, 0
	}
	c.changed.Broadcast()
}

func (c *current) setLimit(l *limit, t time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l.timer != nil {
		l.timer.Stop()
	}
	l.passed, l.timer = false, nil
	if t.IsZero() {
		return
	}
	var timer *time.Timer
	timer = time.AfterFunc(time.Until(t), func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if l.timer == timer {
			l.passed = true
			c.changed.Broadcast()
		}
	})
	l.timer = timer
}

func (c *current) waiting() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.b) - c.read
}

// Read waits for octets.
func (p *Pipe) Read(b []byte) (int, error) {
	for {
		if n, err := p.in.tryRead(b); err != syscall.EAGAIN {
			return n, err
		}
		if err := p.in.waitRead(); err != nil {
			return 0, err
		}
	}
}

// Write waits for room.
func (p *Pipe) Write(b []byte) (int, error) { return p.out.write(b) }

// TryWrite takes what there is room for, and does not wait.
func (p *Pipe) TryWrite(b []byte) (int, error) { return p.out.tryWrite(b) }

// Close ends both directions at once. The other end still reads what was written.
func (p *Pipe) Close() error {
	p.out.end(&p.out.ended)
	p.in.end(&p.in.gone)
	return nil
}

// SetDeadline is net.Conn's.
func (p *Pipe) SetDeadline(t time.Time) error {
	p.SetReadDeadline(t)
	return p.SetWriteDeadline(t)
}

// SetReadDeadline is net.Conn's.
func (p *Pipe) SetReadDeadline(t time.Time) error {
	p.in.setLimit(&p.in.readLimit, t)
	return nil
}

// SetWriteDeadline is net.Conn's.
func (p *Pipe) SetWriteDeadline(t time.Time) error {
	p.out.setLimit(&p.out.writeLimit, t)
	return nil
}

// LocalAddr says that there is no network between the ends.
func (p *Pipe) LocalAddr() net.Addr { return here{} }

// RemoteAddr says the same.
func (p *Pipe) RemoteAddr() net.Addr { return here{} }

type here struct{}

func (here) Network() string { return "pipe" }
func (here) String() string  { return "in-process" }

// A pipeSocket is the socket of a connection that is a Pipe.
type pipeSocket struct{ *Pipe }

// Cut implements Socket.
func (s pipeSocket) Cut() { s.Close() }

// Unread implements Socket.
func (s pipeSocket) Unread() bool { return s.in.waiting() > 0 }

// Untaken implements Socket.
func (s pipeSocket) Untaken() int { return s.out.waiting() }

func (s pipeSocket) ReadLoop(c Receiver, rest []byte) error {
	return readReady(s.in, func(_ uintptr, p []byte) (int, error) { return s.in.tryRead(p) }, c, rest)
}
