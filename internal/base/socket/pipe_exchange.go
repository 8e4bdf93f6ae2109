package socket

import "net"

// This file lets the ends of a pipe exchange whole buffers, instead of copying each byte into the pipe
// and out of it.

// An Exchanger is a Socket that may be able to take its writer's buffer.
type Exchanger interface {
	// TryExchange writes all of p by taking its array, and returns an empty buffer in its place, which
	// may be nil. If ok is false it has done nothing, and the caller writes as usual.
	TryExchange(p []byte) (empty []byte, ok bool)
}

// maxExchanged is the largest buffer capacity that a pipe keeps, in bytes.
const maxExchanged = 1 << 20

// AllowExchange makes both directions of the pipe nc exchange buffers. A reader then gets all waiting
// data at once, so it suits only readers that do not limit the size of their reads. Call it before
// either end is used.
func AllowExchange(nc net.Conn) {
	p := nc.(pipeConn).asPipe()
	p.in.exchanges, p.out.exchanges = true, true
}

// TryExchange implements Exchanger.
func (s pipeSocket) TryExchange(p []byte) (empty []byte, ok bool) {
	c := s.out
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.exchanges || len(c.b) > 0 || c.writerClosed || c.readerClosed || cap(p) > maxExchanged {
		return nil, false
	}
	empty, c.b = c.b, p
	c.changed.Broadcast()
	return empty, true
}

// take returns all waiting data, which stays valid until the next call. It returns no data, and the
// error of a read, if there is none.
func (c *pipeBuffer) take() ([]byte, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.readerClosed || c.offset == len(c.b) {
		_, err := c.readLocked(nil)
		return nil, err
	}
	data := c.b[c.offset:]
	c.b, c.taken, c.offset = c.taken[:0], c.b, 0
	if len(data) >= c.capacity {
		c.changed.Broadcast()
	}
	return data, nil
}
