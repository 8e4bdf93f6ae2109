package socket

import (
	"encoding/binary"
	"net"
	"sync"
	"time"

	"qdrouter/amqp"
)

// A streamSocket is the socket of a connection of which nothing is known but that it is a
// net.Conn: a pipe, or a protocol of which the router does not see the socket. As writing there may
// block at any time, a goroutine does it that stays for as long as the connection.
type streamSocket struct {
	nc net.Conn

	mu      sync.Mutex // never held while nc is called
	changed sync.Cond
	started bool    // the writer is
	box     *[]byte // from slabs, while something waits for the writer
	out     []byte  // of that
	busy    bool    // the writer writes
	cut     bool    // nothing comes after what waits
	gone    bool    // the writer is, and the connection closed
	err     error   // what the writer ended with
}

func newStreamSocket(nc net.Conn) *streamSocket {
	s := &streamSocket{nc: nc}
	s.changed.L = &s.mu
	return s
}

// TryWrite implements Socket. What it takes is left to the writer, as to the system elsewhere.
func (s *streamSocket) TryWrite(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.endLocked(); err != nil {
		return 0, err
	}
	if !s.started {
		s.started = true
		go s.write()
	}
	if s.box == nil {
		s.box = slabs.Get().(*[]byte)
		s.out = (*s.box)[:0]
		s.changed.Broadcast()
	}
	n := min(len(p), unsentMax-len(s.out))
	s.out = append(s.out, p[:n]...)
	return n, nil
}

// Write implements Socket. Behind what waits for the writer it writes by itself.
func (s *streamSocket) Write(p []byte) (int, error) {
	s.mu.Lock()
	for s.endLocked() == nil && (s.box != nil || s.busy) {
		s.changed.Wait()
	}
	err := s.endLocked()
	s.mu.Unlock()
	if err != nil {
		return 0, err
	}
	return s.nc.Write(p)
}

// endLocked returns why nothing more is written, nil while it is.
func (s *streamSocket) endLocked() error {
	if s.err == nil && s.cut {
		return net.ErrClosed
	}
	return s.err
}

// write is the writer. It closes the connection behind the last octets, or when they do not go out.
func (s *streamSocket) write() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.err == nil && (s.box != nil || !s.cut) {
		if s.box == nil {
			s.changed.Wait()
			continue
		}
		box, out := s.box, s.out
		s.box, s.out, s.busy = nil, nil, true
		s.mu.Unlock()
		_, err := s.nc.Write(out)
		slabs.Put(box)
		s.mu.Lock()
		s.busy, s.err = false, err
		s.changed.Broadcast()
	}
	s.mu.Unlock()
	s.nc.Close()
	s.mu.Lock()
	s.gone = true
	s.changed.Broadcast()
}

// Cut implements Socket. As on TCP, what was taken still goes out if it does so soon.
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

func (s *streamSocket) Close() error {
	s.Cut()
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.started && !s.gone {
		s.changed.Wait()
	}
	return nil
}

// Unread implements Socket.
func (s *streamSocket) Unread() bool { return Unread(s.nc) }

// Untaken implements Socket.
func (s *streamSocket) Untaken() int { return untaken(s.nc) }

// waitSize is how much an idle connection has room for: most of what a quiet one brings.
const waitSize = 1 << 10

// ReadLoop waits with a small buffer. One that is filled tells that there is more to come, for which a
// pooled one is taken, until a read leaves room there and no long frame is under way. When the small
// one ends within a frame the rest is there or close, and all is taken in together: the shares
// of consumers are made for each read (RT F26a).
func (s *streamSocket) ReadLoop(c Receiver, rest []byte) error {
	small := make([]byte, waitSize)
	buf := small
	var box *[]byte // of the pooled buffer, while there is one
	more := false
	for {
		done := box
		switch {
		case more && box == nil:
			box = slabs.Get().(*[]byte)
			buf = *box
		case !more && len(rest) < waitSize/2:
			box, buf = nil, small
		}
		if len(rest) >= len(buf) {
			buf = make([]byte, 2*len(rest))
		}
		n := copy(buf, rest)
		if done != nil && box == nil {
			slabs.Put(done)
		}
		rest = nil // it would keep the pooled buffer
		m, err := s.nc.Read(buf[n:])
		n += m
		rest, more = buf[:n], n == len(buf)
		if m > 0 && (!more || box != nil || err != nil || !endsWithin(rest)) {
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

// endsWithin reports whether b, which begins with a frame, ends within one.
func endsWithin(b []byte) bool {
	for len(b) >= amqp.FrameHeaderSize {
		size := binary.BigEndian.Uint32(b)
		if size < amqp.FrameHeaderSize {
			return false // which the router is to see
		}
		if uint64(size) > uint64(len(b)) {
			return true
		}
		b = b[size:]
	}
	return len(b) > 0
}
