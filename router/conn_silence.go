package router

import "time"

// A time-out for another router measures silence, and allows for the round trip (IR 2.7).

// withRoundTrips returns how long to wait on this connection for what takes at most d on a local network. TCP needs several round trips to replace a
// packet that is lost twice.
func (c *Conn) withRoundTrips(d time.Duration) time.Duration {
	return d + 4*min(c.smoothedTrip(), longestTrip)
}

// longestTrip bounds the round trip that withRoundTrips allows for, because a peer can delay its answers.
const longestTrip = 5 * time.Second

// idleRate exceeds the bytes a second of the routing protocol on an idle connection.
const idleRate = 2000

// helloAllowance returns what is added to helloMaxAgeSeconds. A HELLO waits for no other packets on an idle connection. It locks the connection.
func (c *Conn) helloAllowance() time.Duration {
	if t := c.traffic(); t == nil || (!t.Saturated && t.SendRate+t.ReceiveRate < idleRate) {
		return 0
	}
	return c.withRoundTrips(0)
}

// A packetCounter is a Wire that knows of data which cannot be read yet: part of a TLS record, or what follows a lost packet.
type packetCounter interface{ PacketsReceived() uint32 }

// A packetSample is the latest count of a packetCounter.
type packetSample struct {
	count        uint32
	takenAt      int64
	changedAfter int64
}

// heardAt returns the latest time at which data is known to have arrived. It is as exact as the interval between its calls.
func (co *core) heardAt(c *Conn) int64 {
	now, sample := co.now(), &c.packets
	if c.wire.Unread() {
		return now
	}
	counter, ok := c.wire.(packetCounter)
	if !ok {
		return c.lastRead.Load()
	}
	if count := counter.PacketsReceived(); count != sample.count {
		sample.count = count
		sample.changedAfter = sample.takenAt
	}
	sample.takenAt = now
	return max(c.lastRead.Load(), sample.changedAfter)
}
