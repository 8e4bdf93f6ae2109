package socket

import "net"

// An InputFunc consumes the complete frames at the start of buf, as Receiver.Input does. It is sufficient for a caller that
// does not manage read buffers itself.
type InputFunc func(buf []byte) (n int, err error)

// ReadPolled runs the read loop of s, which must come from NewPolled, with buffers from this package's pool.
func ReadPolled(s Socket, input InputFunc) error {
	return s.ReadLoop(&pooledReceiver{input: input}, nil)
}

// A pooledReceiver adapts an InputFunc to Receiver.
type pooledReceiver struct {
	input InputFunc
	buf   *[]byte // the borrowed buffer; nil between turns
}

func (r *pooledReceiver) Begin()                        {}
func (r *pooledReceiver) Input(buf []byte) (int, error) { return r.input(buf) }
func (r *pooledReceiver) End()                          {}
func (r *pooledReceiver) Unfinished() bool              { return false }
func (r *pooledReceiver) BufferWanted() bool            { return false }

func (r *pooledReceiver) BorrowBuffer() []byte {
	r.buf = bufferPool.Get().(*[]byte)
	return *r.buf
}

func (r *pooledReceiver) ReturnBuffer() {
	bufferPool.Put(r.buf)
	r.buf = nil
}

// ReadBlocking passes the bytes of nc to input until a read or input fails, and returns that error. It waits with a 4 KiB
// buffer and uses a pooled one while reads are large. The buffer grows for a frame larger than ReadSize.
//
// It differs on purpose from the other loops. A polled loop notices a read deadline only when the socket is empty, whereas
// this one stops even if the peer never stops sending. A streamSocket returns its pooled buffer after each short read,
// which saves memory but doubles the reads of a busy connection.
func ReadBlocking(nc net.Conn, input InputFunc) error {
	small := make([]byte, 4096)
	buf, n := small, 0
	var pooled *[]byte
	for {
		m, err := nc.Read(buf[n:])
		n += m
		full := n == len(buf)
		if m > 0 {
			used, end := input(buf[:n])
			if end != nil {
				return end
			}
			n = copy(buf, buf[used:n])
		}
		if err != nil {
			return err
		}
		switch {
		case pooled == nil && full:
			pooled = bufferPool.Get().(*[]byte)
			copy(*pooled, buf[:n])
			buf = *pooled
		case n == len(buf):
			buf = append(buf, make([]byte, n)...)
		case pooled != nil && n < len(small)/2 && m < len(small):
			copy(small, buf[:n])
			bufferPool.Put(pooled)
			buf, pooled = small, nil
		}
	}
}
