package socket

import (
	"encoding/binary"
	"net"
	"sync"
	"time"

	"qdrouter/amqp"
)

// A streamSocket is the Socket of an arbitrary net.Conn. Any write may block, so a writer goroutine runs for the life of the
// connection.
type streamSocket struct {
	nc net.Conn

	mu      sync.Mutex // guards the fields below; never held during a call to nc
	changed sync.Cond
	started bool    // the writer goroutine has been started
	buf     *[]byte // from bufferPool; nil while no data is queued for the writer
	queued  []byte  // the data queued for the writer, in buf
	writing bool    // the writer is in nc.Write
	cut     bool    // Cut was called: no more data is accepted
	exited  bool    // the writer has closed the connection and exited
	err     error   // the writer's error
}

func newStreamSocket(nc net.Conn) *streamSocket {
	s := &streamSocket{nc: nc}
	s.changed.L = &s.mu
	return s
}

// TryWrite implements Socket. It queues up to maxUnsent bytes for the writer, which stands in for the kernel's send buffer.
func (s *streamSocket) TryWrite(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.writeErrLocked(); err != nil {
		return 0, err
	}
	if !s.started {
		s.started = true
		go s.writeLoop()
	}
	if s.buf == nil {
		s.buf = bufferPool.Get().(*[]byte)
		s.queued = (*s.buf)[:0]
		s.changed.Broadcast()
	}
	n := min(len(p), maxUnsent-len(s.queued))
	s.queued = append(s.queued, p[:n]...)
	return n, nil
}

// Write implements Socket. It waits until the writer has drained its queue, and then writes directly.
func (s *streamSocket) Write(p []byte) (int, error) {
	s.mu.Lock()
	for s.writeErrLocked() == nil && (s.buf != nil || s.writing) {
		s.changed.Wait()
	}
	err := s.writeErrLocked()
	s.mu.Unlock()
	if err != nil {
		return 0, err
	}
	return s.nc.Write(p)
}

// writeErrLocked returns the reason why writes are no longer accepted, or nil.
func (s *streamSocket) writeErrLocked() error {
	if s.err == nil && s.cut {
		return net.ErrClosed
	}
	return s.err
}

// writeLoop is the writer goroutine. It closes the connection after a failed write, or once Cut was called and the queue is empty.
func (s *streamSocket) writeLoop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.err == nil && (s.buf != nil || !s.cut) {
		if s.buf == nil {
			s.changed.Wait()
			continue
		}
		box, out := s.buf, s.queued
		s.buf, s.queued, s.writing = nil, nil, true
		s.mu.Unlock()
		_, err := s.nc.Write(out)
		bufferPool.Put(box)
		s.mu.Lock()
		s.writing, s.err = false, err
		s.changed.Broadcast()
	}
	s.mu.Unlock()
	s.nc.Close()
	s.mu.Lock()
	s.exited = true
	s.changed.Broadcast()
}

// Cut implements Socket. As with TCP, queued data is still sent, for up to LingerTimeout.
func (s *streamSocket) Cut() {
	s.mu.Lock()
	first, started := !s.cut, s.started
	s.cut = true
	s.changed.Broadcast()
	s.mu.Unlock()
	switch {
	case !started:
		s.nc.Close()
	case first:
		s.nc.SetWriteDeadline(time.Now().Add(LingerTimeout))
	}
}

func (s *streamSocket) isCut() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cut
}

// Close implements Socket. It waits for the writer to exit.
func (s *streamSocket) Close() error {
	s.Cut()
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.started && !s.exited {
		s.changed.Wait()
	}
	return nil
}

// Unread implements Socket.
func (s *streamSocket) Unread() bool { return Unread(s.nc) }

// Untaken implements Socket.
func (s *streamSocket) Untaken() int { return sendQueueLen(s.nc) }

// idleBufferSize is the read buffer of an idle streamSocket. Most reads of a quiet connection fit into it.
const idleBufferSize = 1 << 10

// ReadLoop implements Socket. It waits with a small buffer. When a read fills that, it switches to a pooled buffer until a read is
// short and no large frame is incomplete.
//
// If the full small buffer ends within a frame, the remainder is about to arrive, and both parts are passed to one Input call: the
// router divides deliveries among consumers once per read (RT F26a).
func (s *streamSocket) ReadLoop(c Receiver, rest []byte) error {
	small := make([]byte, idleBufferSize)
	buf := small
	var box *[]byte // the pooled buffer; nil while the small one is in use
	more := false
	for {
		done := box
		switch {
		case more && box == nil:
			box = bufferPool.Get().(*[]byte)
			buf = *box
		case !more && len(rest) < idleBufferSize/2:
			box, buf = nil, small
		}
		if len(rest) >= len(buf) {
			buf = make([]byte, 2*len(rest))
		}
		n := copy(buf, rest)
		if done != nil && box == nil {
			bufferPool.Put(done)
		}
		rest = nil // or it would keep the pooled buffer alive while Read waits
		m, err := s.nc.Read(buf[n:])
		n += m
		rest, more = buf[:n], n == len(buf)
		if m > 0 && (!more || box != nil || err != nil || !endsMidFrame(rest)) {
			if s.isCut() {
				return net.ErrClosed
			}
			c.Begin()
			used, end := c.Input(rest)
			c.End()
			if end != nil {
				return end
			}
			rest = rest[used:]
		}
		if err != nil {
			return err
		}
	}
}

// endsMidFrame reports whether b, which starts at a frame boundary, ends with an incomplete frame.
func endsMidFrame(b []byte) bool {
	for len(b) >= amqp.FrameHeaderSize {
		size := binary.BigEndian.Uint32(b)
		if int32(size) < amqp.FrameHeaderSize {
			return false // malformed or compressed, which the receiver finds out
		}
		if uint64(size) > uint64(len(b)) {
			return true
		}
		b = b[size:]
	}
	return len(b) > 0
}
