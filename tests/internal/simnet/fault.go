package simnet

import (
	"time"

	"qdrouter/internal/base/socket"
)

// Paths selects the directions in which a fault applies, by the names of the sending and the receiving host.
type Paths func(from, to string) bool

// Between selects both directions between two hosts.
func Between(a, b string) Paths {
	return func(from, to string) bool { return (from == a && to == b) || (from == b && to == a) }
}

// Around selects everything that a host sends or receives.
func Around(name string) Paths {
	return func(from, to string) bool { return from == name || to == name }
}

// A condition is a fault that lasts. Conditions may overlap.
type condition struct {
	paths  Paths
	blocks bool
	delay  time.Duration

	rate      int                     // bytes a second; 0 = no limit
	busyUntil map[[2]string]time.Time // by direction
}

// Block makes paths silent until end is called. Their connections stay open, and the bytes wait.
func (n *Network) Block(paths Paths) (end func()) {
	return n.impose(&condition{paths: paths, blocks: true})
}

// Delay adds latency to paths until end is called. On a path without a bandwidth, a write waits until the previous one has arrived,
// so a test that times pipelined traffic must also call [Network.Limit].
func (n *Network) Delay(paths Paths, delay time.Duration) (end func()) {
	return n.impose(&condition{paths: paths, delay: delay})
}

// Limit gives each of the paths a bandwidth, in bytes a second, until end is called. The connections of a path share it.
func (n *Network) Limit(paths Paths, rate int) (end func()) {
	return n.impose(&condition{paths: paths, rate: rate, busyUntil: map[[2]string]time.Time{}})
}

func (n *Network) impose(c *condition) (end func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.conditions[c] = struct{}{}
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.conditions, c)
		n.changed.Broadcast()
	}
}

// blocked reports whether a path is blocked. The caller holds the lock.
func (n *Network) blocked(from, to *Host) bool {
	for c := range n.conditions {
		if c.blocks && c.paths(from.name, to.name) {
			return true
		}
	}
	return false
}

// delay returns the latency that faults add to a path. The caller holds the lock.
func (n *Network) delay(from, to *Host) (sum time.Duration) {
	for c := range n.conditions {
		if c.paths(from.name, to.name) {
			sum += c.delay
		}
	}
	return sum
}

// reserve takes a path's bandwidth for a packet, and returns how long that takes.
func (n *Network) reserve(from, to *Host, size int) (wait time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	direction := [2]string{from.name, to.name}
	for c := range n.conditions {
		if c.rate > 0 && c.paths(from.name, to.name) {
			busy := max(0, time.Until(c.busyUntil[direction])) + time.Duration(size)*time.Second/time.Duration(c.rate)
			c.busyUntil[direction] = time.Now().Add(busy)
			wait = max(wait, busy)
		}
	}
	return wait
}

func (n *Network) isLimited(from, to *Host) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.conditions {
		if c.rate > 0 && c.paths(from.name, to.name) {
			return true
		}
	}
	return false
}

// Reset ends the connections on paths at once, and loses their bytes in flight.
func (n *Network) Reset(paths Paths) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.conns {
		if paths(c.from.name, c.to.name) || paths(c.to.name, c.from.name) {
			c.reset = true
			c.inner[0].Close()
			c.inner[1].Close()
		}
	}
	n.changed.Broadcast()
}

// ResetAt ends the connections on paths at the named host only, as a NAT does that has lost its mappings. Their other ends stay
// open and receive nothing more, and what they send is lost.
func (n *Network) ResetAt(name string, paths Paths) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.conns {
		if c.unaware != nil || !(paths(c.from.name, c.to.name) || paths(c.to.name, c.from.name)) {
			continue
		}
		switch name {
		case c.from.name:
			c.unaware = c.to
			c.inner[0].Close()
		case c.to.name:
			c.unaware = c.from
			c.inner[1].Close()
		}
	}
	n.changed.Broadcast()
}

// Crash takes the host off the network permanently, as the end of its process does. The bytes that it has written still travel. Its
// peers then see the end of their connections, which they do not while their paths are blocked.
func (h *Host) Crash() {
	n := h.network
	n.mu.Lock()
	defer n.mu.Unlock()
	h.crashed.Store(true)
	var ends []*socket.Pipe
	for c := range n.conns {
		if c.from == h {
			ends = append(ends, c.outer[0])
		}
		if c.to == h {
			ends = append(ends, c.outer[1])
		}
	}
	socket.CloseTogether(ends) // the process keeps running, and must not react on one connection to the end of another
	for _, l := range n.listeners {
		if l.host == h {
			l.close()
		}
	}
}
