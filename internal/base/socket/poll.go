package socket

import (
	"cmp"
	"syscall"

	"qdrouter/internal/base/bufpool"
)

// A poller calls f, and calls it again whenever data may be available, until f returns true. syscall.RawConn is a poller.
type poller interface {
	Read(f func(fd uintptr) bool) error
}

// pollLoop passes rest and then the data from read to c, until read or c.Input fails. read must not block, and returns
// syscall.EAGAIN if no data is available. The runtime's poller is edge-triggered, so the loop waits only after such a read.
func pollLoop(raw poller, read func(fd uintptr, p []byte) (int, error), c Receiver, rest []byte) error {
	return (&readLoop{c: c, read: read, rest: rest}).run(raw)
}

func (r *readLoop) run(raw poller) error {
	_, r.overTCP = raw.(syscall.RawConn)
	err := raw.Read(func(fd uintptr) bool {
		for r.takeTurn(fd) {
		}
		return r.err != nil
	})
	return cmp.Or(r.err, err)
}

// readsPerTurn is the number of reads after which a busy connection checks whether another one needs its buffer.
const readsPerTurn = 4

// A readLoop reads one connection. It holds a read buffer only while the socket has data.
type readLoop struct {
	c       Receiver
	read    func(fd uintptr, p []byte) (int, error)
	take    func() ([]byte, error) // reads without a copy; nil if the connection cannot
	overTCP bool                   // false for a pipe
	rest    []byte                 // an incomplete frame, between turns
	pooled  *bufpool.Buffer        // holds rest; nil if rest is not pooled
	err     error
}

// takeTurn borrows a buffer and reads until the socket is empty or an error occurs. It returns true if it stopped early to yield
// the buffer to another connection.
func (r *readLoop) takeTurn(fd uintptr) (again bool) {
	c := r.c
	buf := c.BorrowBuffer()
	if len(r.rest) > len(buf) {
		buf = make([]byte, 2*len(r.rest))
	}
	n := copy(buf, r.rest)
	r.pooled.Release()
	r.rest, r.pooled = nil, nil
	for reads := 1; r.err == nil && !again; reads++ {
		if n == len(buf) {
			buf = doubleBuffer(buf)
		}
		data, err := r.next(fd, buf, n)
		if err != nil {
			if err != syscall.EAGAIN {
				r.err = err
			}
			break
		}
		c.Begin()
		var used int
		used, r.err = c.Input(data)
		if n = len(data) - used; n > len(buf) {
			buf = make([]byte, 2*n)
		}
		copy(buf, data[used:])
		again = r.err == nil && reads%readsPerTurn == 0 && c.BufferWanted()
	}
	c.End()
	if r.err == nil {
		if !again && r.overTCP && (n > 0 || c.Unfinished()) {
			quickAck(fd)
		}
		r.savePartialFrame(buf[:n])
	}
	c.ReturnBuffer()
	return again
}

// next returns the incomplete frame buf[:n], followed by new data.
func (r *readLoop) next(fd uintptr, buf []byte, n int) ([]byte, error) {
	if n == 0 && r.take != nil {
		return r.take()
	}
	m, err := r.read(fd, buf[n:])
	return buf[:n+max(m, 0)], err
}

// savePartialFrame copies an incomplete frame out of the read buffer.
func (r *readLoop) savePartialFrame(part []byte) {
	if len(part) >= bufpool.Min && len(part) <= bufpool.Max {
		r.pooled = bufpool.Get(len(part))
		r.rest = r.pooled.B
	}
	r.rest = append(r.rest, part...)
}
