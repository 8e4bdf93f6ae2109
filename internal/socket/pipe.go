package socket

import (
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// pipeCapacity is how many bytes each direction of a pipe buffers before its writer blocks.
const pipeRoom = 256 << 10

// A Pipe is one end of an in-process connection. Unlike net.Pipe it is buffered, so a writer need not wait for the reader, and
// unlike a socket pair it makes no system calls.
type Pipe struct{ in, out *current }

// NewPipe returns both ends of a new connection.
func NewPipe() (a, b *Pipe) {
	x, y := newCurrent(), newCurrent()
	return &Pipe{x, y}, &Pipe{y, x}
}

// A pipeBuffer is one direction of a pipe.
type current struct {
	mu      sync.Mutex
	changed sync.Cond // signals new data, free space, a close or an expired deadline
	b       []byte
	read    int  // offset of the first unread byte in b
	ended   bool // the writing end is closed; the remaining data can still be read
	gone    bool // the reading end is closed

	readLimit, writeLimit limit
}

// A deadline is a read or write deadline of a pipeBuffer.
type limit struct {
	passed bool
	timer  *time.Timer
}

func newCurrent() *current {
	c := &current{}
	c.changed.L = &c.mu
	return c
}

// tryRead returns syscall.EAGAIN if the buffer is empty.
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
	c.read += n
	if c.read == len(c.b) {
		c.b, c.read = c.b[:0], 0
	}
	if full {
		c.changed.Broadcast()
	}
	return n, nil
}

// tryWrite returns n < len(p) without an error if the buffer is full.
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

// Read implements poller.
func (c *current) Read(f func(fd uintptr) bool) error {
	for !f(0) {
		if err := c.waitRead(); err != nil {
			return err
		}
	}
	return nil
}

// waitReadable blocks until there is data, either end is closed, or the read deadline expires.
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

// closeEnd sets which, a pointer to writerClosed or readerClosed, and wakes both ends.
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

// Read blocks until data is available.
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

// Write blocks until all of b is buffered.
func (p *Pipe) Write(b []byte) (int, error) { return p.out.write(b) }

// TryWrite buffers as much of b as fits, without blocking.
func (p *Pipe) TryWrite(b []byte) (int, error) { return p.out.tryWrite(b) }

// Close closes both directions. The other end can still read the data that was written.
func (p *Pipe) Close() error {
	p.out.end(&p.out.ended)
	p.in.end(&p.in.gone)
	return nil
}

// SetDeadline implements net.Conn.
func (p *Pipe) SetDeadline(t time.Time) error {
	p.SetReadDeadline(t)
	return p.SetWriteDeadline(t)
}

// SetReadDeadline implements net.Conn.
func (p *Pipe) SetReadDeadline(t time.Time) error {
	p.in.setLimit(&p.in.readLimit, t)
	return nil
}

// SetWriteDeadline implements net.Conn.
func (p *Pipe) SetWriteDeadline(t time.Time) error {
	p.out.setLimit(&p.out.writeLimit, t)
	return nil
}

// LocalAddr returns the placeholder address "in-process".
func (p *Pipe) LocalAddr() net.Addr { return here{} }

// RemoteAddr returns the placeholder address "in-process".
func (p *Pipe) RemoteAddr() net.Addr { return here{} }

type here struct{}

func (here) Network() string { return "pipe" }
func (here) String() string  { return "in-process" }

// A pipeSocket is the Socket of a Pipe.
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
