package router

import "time"

// A time-out for another router measures silence, and allows for the round trip (IR 2.7).

// withRoundTrips extends d, a timeout that suits a local network, by four round trips of this
// connection. TCP needs several round trips to retransmit a packet that is lost twice.
func (c *Conn) withRoundTrips(d time.Duration) time.Duration {
	return d + 4*min(c.smoothedTrip(), longestTrip)
}

// longestTrip bounds the round trip that withRoundTrips allows for, because a peer can delay its
// answers.
const longestTrip = 5 * time.Second

// idleRate is the traffic, in bytes per second, below which a connection counts as idle. The
// routing protocol alone stays below it.
const idleRate = 2000

// helloAllowance returns the time to add to helloMaxAgeSeconds for this neighbour. It is 0 on an
// idle connection, where no other packets delay a HELLO. It locks the connection.
func (c *Conn) helloAllowance() time.Duration {
	if t := c.traffic(); t == nil || (!t.Saturated && t.SendRate+t.ReceiveRate < idleRate) {
		return 0
	}
	return c.withRoundTrips(0)
}

// A packetCounter is a Wire that counts received packets. The count shows that the peer is alive
// even while its data cannot be read yet, as within a TLS record or after a lost packet.
type packetCounter interface{ PacketsReceived() uint32 }

// A packetSample is the latest count of the packets received on a connection. A change in the count
// shows that the peer is alive, even if no data can be read yet.
type packetSample struct {
	count        uint32
	takenAt      int64
	changedAfter int64
}

// heardAt returns the latest time at which data is known to have arrived. It is as exact as the
// interval between its calls.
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
