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
const pipeCapacity = 256 << 10

// A Pipe is one end of an in-process connection. Unlike net.Pipe it is buffered, so a writer need not wait for the reader, and
// unlike a socket pair it makes no system calls.
type Pipe struct{ in, out *pipeBuffer }

// NewPipe returns both ends of a new connection.
func NewPipe() (a, b *Pipe) {
	x, y := newPipeBuffer(), newPipeBuffer()
	return &Pipe{x, y}, &Pipe{y, x}
}

// LimitUnread makes the data towards p wait as it does in a socket with LimitUnsent, or ends that.
func LimitUnread(p *Pipe, limited bool) {
	c := p.in
	c.mu.Lock()
	defer c.mu.Unlock()
	c.capacity = pipeCapacity
	if limited {
		c.capacity = maxUnsent
	}
	c.changed.Broadcast()
}

// CloseTogether closes pipes as the end of a process does: once the end of any is visible, none accepts a write.
// Concurrent calls must not share a pipe.
func CloseTogether(pipes []*Pipe) {
	for _, p := range pipes {
		p.out.mu.Lock()
		p.out.writerClosed = true
	}
	for _, p := range pipes {
		p.out.mu.Unlock()
	}
	for _, p := range pipes {
		p.Close()
	}
}

// A pipeBuffer is one direction of a pipe.
type pipeBuffer struct {
	mu           sync.Mutex
	changed      sync.Cond // signals new data, free space, a close or an expired deadline
	b            []byte
	offset       int // offset of the first unread byte in b
	capacity     int
	exchanges    bool   // see AllowExchange; constant while the pipe is in use
	taken        []byte // the buffer that the reader has got from take
	writerClosed bool   // the writing end is closed; the remaining data can still be read
	readerClosed bool   // the reading end is closed

	readDeadline, writeDeadline deadline
}

// A deadline is a read or write deadline of a pipeBuffer.
type deadline struct {
	expired bool
	timer   *time.Timer
}

func newPipeBuffer() *pipeBuffer {
	c := &pipeBuffer{capacity: pipeCapacity}
	c.changed.L = &c.mu
	return c
}

// tryRead returns syscall.EAGAIN if the buffer is empty.
func (c *pipeBuffer) tryRead(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.readLocked(p)
}

func (c *pipeBuffer) readLocked(p []byte) (int, error) {
	switch {
	case c.readerClosed:
		return 0, net.ErrClosed
	case c.offset < len(c.b):
	case c.writerClosed:
		return 0, io.EOF
	default:
		return 0, syscall.EAGAIN
	}
	full := len(c.b)-c.offset >= c.capacity
	n := copy(p, c.b[c.offset:])
	c.offset += n
	if c.offset == len(c.b) {
		c.b, c.offset = c.b[:0], 0
	}
	if full {
		c.changed.Broadcast()
	}
	return n, nil
}

// tryWrite returns n < len(p) without an error if the buffer is full.
func (c *pipeBuffer) tryWrite(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.writeLocked(p)
}

func (c *pipeBuffer) writeLocked(p []byte) (int, error) {
	if c.writerClosed {
		return 0, net.ErrClosed
	}
	if c.readerClosed {
		return 0, syscall.EPIPE
	}
	waiting := len(c.b) - c.offset
	n := min(len(p), c.capacity-waiting)
	if n <= 0 {
		return 0, nil
	}
	if c.offset > 0 && len(c.b)+n > cap(c.b) {
		c.b, c.offset = c.b[:copy(c.b, c.b[c.offset:])], 0
	}
	c.b = append(c.b, p[:n]...)
	if waiting == 0 {
		c.changed.Broadcast()
	}
	return n, nil
}

// Read implements poller.
func (c *pipeBuffer) Read(f func(fd uintptr) bool) error {
	for !f(0) {
		if err := c.waitReadable(); err != nil {
			return err
		}
	}
	return nil
}

// waitReadable blocks until there is data, either end is closed, or the read deadline expires.
func (c *pipeBuffer) waitReadable() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.offset == len(c.b) && !c.writerClosed && !c.readerClosed {
		if c.readDeadline.expired {
			return os.ErrDeadlineExceeded
		}
		c.changed.Wait()
	}
	return nil
}

func (c *pipeBuffer) write(p []byte) (n int, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for {
		m, err := c.writeLocked(p[n:])
		if n += m; err != nil || n == len(p) {
			return n, err
		}
		if c.writeDeadline.expired {
			return n, os.ErrDeadlineExceeded
		}
		if m == 0 {
			c.changed.Wait()
		}
	}
}

// closeEnd sets which, a pointer to writerClosed or readerClosed, and wakes both ends.
func (c *pipeBuffer) closeEnd(which *bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	*which = true
	if c.readerClosed {
		c.b, c.offset = nil, 0
	}
	c.changed.Broadcast()
}

func (c *pipeBuffer) setDeadline(l *deadline, t time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l.timer != nil {
		l.timer.Stop()
	}
	l.expired, l.timer = false, nil
	if t.IsZero() {
		return
	}
	var timer *time.Timer
	timer = time.AfterFunc(time.Until(t), func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if l.timer == timer {
			l.expired = true
			c.changed.Broadcast()
		}
	})
	l.timer = timer
}

func (c *pipeBuffer) buffered() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.b) - c.offset
}

// Read blocks until data is available.
func (p *Pipe) Read(b []byte) (int, error) {
	for {
		if n, err := p.in.tryRead(b); err != syscall.EAGAIN {
			return n, err
		}
		if err := p.in.waitReadable(); err != nil {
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
	p.out.closeEnd(&p.out.writerClosed)
	p.in.closeEnd(&p.in.readerClosed)
	return nil
}

// SetDeadline implements net.Conn.
func (p *Pipe) SetDeadline(t time.Time) error {
	p.SetReadDeadline(t)
	return p.SetWriteDeadline(t)
}

// SetReadDeadline implements net.Conn.
func (p *Pipe) SetReadDeadline(t time.Time) error {
	p.in.setDeadline(&p.in.readDeadline, t)
	return nil
}

// SetWriteDeadline implements net.Conn.
func (p *Pipe) SetWriteDeadline(t time.Time) error {
	p.out.setDeadline(&p.out.writeDeadline, t)
	return nil
}

// LocalAddr returns the placeholder address "in-process".
func (p *Pipe) LocalAddr() net.Addr { return pipeAddr{} }

// RemoteAddr returns the placeholder address "in-process".
func (p *Pipe) RemoteAddr() net.Addr { return pipeAddr{} }

type pipeAddr struct{}

func (pipeAddr) Network() string { return "pipe" }
func (pipeAddr) String() string  { return "in-process" }

// A pipeSocket is the Socket of a Pipe.
type pipeSocket struct{ *Pipe }

// Cut implements Socket.
func (s pipeSocket) Cut() { s.Close() }

// CloseWrite half-closes the connection.
func (s pipeSocket) CloseWrite() error { return CloseWrite(s.Pipe) }

// Unread implements Socket.
func (s pipeSocket) Unread() bool { return s.in.buffered() > 0 }

// Untaken implements Socket.
func (s pipeSocket) Untaken() int { return s.out.buffered() }

func (s pipeSocket) ReadLoop(c Receiver, rest []byte) error {
	r := &readLoop{c: c, read: func(_ uintptr, p []byte) (int, error) { return s.in.tryRead(p) }, rest: rest}
	if s.in.exchanges {
		r.take = s.in.take
	}
	return r.run(s.in)
}
