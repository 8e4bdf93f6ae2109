package simnet

import (
	"slices"
	"sync"
	"time"

	"qdrouter/internal/base/socket"
)

// relay carries one direction of a connection. The end of the stream travels as the bytes do.
func (n *Network) relay(c *conn, from, to *Host, in, out *socket.Pipe) {
	defer n.relayEnded(c)
	defer func() {
		if !n.isUnaware(c, to) {
			passEnd(in, out)
		}
	}()
	segment := make([]byte, 1<<10)
	for {
		size, err := in.Read(segment)
		if err == nil && n.isLimited(from, to) {
			n.relayPackets(c, from, to, in, out, segment[:size])
			continue
		}
		if !n.arrive(c, from, to, n.latencyOf(from, to)) || err != nil {
			return
		}
		n.deliver(to, out, segment[:size])
		if size == len(segment) && size < segmentSize {
			segment = make([]byte, segmentSize)
		}
	}
}

// deliver writes to a host. One that has closed its end loses the bytes; the other relay reports its close.
func (n *Network) deliver(to *Host, out *socket.Pipe, bytes []byte) {
	n.observe(bytes)
	if n.overhear != nil && to.name == n.overheard {
		n.overhear(bytes)
	}
	_, _ = out.Write(bytes)
}

// maxPackets is the number of packets in flight at which a writer blocks.
const maxPackets = 1024

// relayPackets carries first and the following bytes for as long as the path has a bandwidth. Many packets are in flight at once.
func (n *Network) relayPackets(c *conn, from, to *Host, in, out *socket.Pipe, first []byte) {
	type packet struct {
		bytes []byte
		due   time.Time
	}
	socket.LimitUnread(in, true)
	defer socket.LimitUnread(in, false)
	var receiver sync.WaitGroup
	defer receiver.Wait()
	inFlight := make(chan packet, maxPackets)
	defer close(inFlight)
	receiver.Go(func() {
		for p := range inFlight {
			if n.arrive(c, from, to, time.Until(p.due)) {
				n.deliver(to, out, p.bytes)
			}
		}
	})
	buffer := make([]byte, packetSize)
	for next := first; len(next) > 0; {
		for bytes := range slices.Chunk(next, packetSize) {
			if !n.arrive(c, from, to, n.reserve(from, to, len(bytes))) {
				return
			}
			inFlight <- packet{slices.Clone(bytes), time.Now().Add(n.latencyOf(from, to))}
		}
		if !n.isLimited(from, to) {
			return
		}
		size, _ := in.Read(buffer) // relay reads an error again
		next = buffer[:size]
	}
}

// passEnd closes or half-closes out, as the host behind in has done.
func passEnd(in, out *socket.Pipe) {
	_, err := in.TryWrite(nil)
	if err == nil {
		_ = socket.CloseWrite(out)
	} else {
		out.Close()
	}
}

func (n *Network) latencyOf(from, to *Host) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.latency + n.delay(from, to)
}

// arrive waits for a time, and then while a path is blocked. It reports false if the connection was reset, at both ends or at the sender's.
func (n *Network) arrive(c *conn, from, to *Host, after time.Duration) bool {
	time.Sleep(after)
	n.mu.Lock()
	defer n.mu.Unlock()
	for !c.reset && c.unaware != to && n.blocked(from, to) {
		n.changed.Wait()
	}
	return !c.reset && c.unaware != to
}

// isUnaware reports whether a host must not learn that its connection has ended.
func (n *Network) isUnaware(c *conn, h *Host) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return c.unaware == h
}

func (n *Network) relayEnded(c *conn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	c.relays--
	if c.relays == 0 {
		delete(n.conns, c)
	}
}
