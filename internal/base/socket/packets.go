package socket

import (
	"net"
	"sync"
	"time"
)

// packetCounts is what the kernel reports about a TCP connection. All is 0 if that is unknown.
type packetCounts struct {
	received, outOfOrder uint32 // packets with data; the second have arrived behind a missing one
	resent               uint32
	acknowledged         uint64 // bytes
	trip                 time.Duration
}

// A packetGauge measures the packet loss of a TCP connection (RT E46b).
type packetGauge struct {
	conn net.Conn

	mu      sync.Mutex
	last    packetCounts
	takenAt time.Time
	loss    loss
	unsent  int // the limit that FitUnsent has set, or 0
}

// A loss is the effect of the lost packets between two samples.
type loss struct {
	heldUp float64 // the share of the data that has waited for a lost packet, in the worse direction
	unsent int     // the bytes that the kernel must hold unsent, to fill the path
}

// samplePeriod is the shortest time between two samples. It spans several round trips of a long path.
const samplePeriod = 500 * time.Millisecond

// lossBetween compares two samples. A lost packet holds up everything that is sent in the next round
// trip. The kernel then sends in bursts, and a writer cannot refill maxUnsent in time, so the limit
// rises to the bytes of a third of a round trip.
func lossBetween(a, b packetCounts, elapsed time.Duration) loss {
	if b == (packetCounts{}) { // the connection has ended
		return loss{unsent: maxUnsent}
	}
	trips := b.trip.Seconds() / elapsed.Seconds()
	sent := min(float64(b.resent-a.resent)*trips, 1)
	received := float64(b.outOfOrder-a.outOfOrder) / float64(max(b.received-a.received, 1))
	return loss{min(max(sent, received), 1), max(maxUnsent, int(sent*float64(b.acknowledged-a.acknowledged)*trips/3))}
}

// sample returns the recent loss. g.mu must be held.
func (g *packetGauge) sample() loss {
	if elapsed := time.Since(g.takenAt); elapsed >= samplePeriod {
		counts := countPackets(g.conn)
		g.loss, g.last, g.takenAt = lossBetween(g.last, counts, elapsed), counts, time.Now()
	}
	return g.loss
}

// PacketsReceived counts the packets with data, in any order. It is 0 if that is unknown.
func (g *packetGauge) PacketsReceived() uint32 { return countPackets(g.conn).received }

// HeldUp returns the share of the recent data that has waited for a lost packet, from 0 to 1.
func (g *packetGauge) HeldUp() float64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.sample().heldUp
}

// FitUnsent adapts the limit of LimitUnsent to the recent loss.
func (g *packetGauge) FitUnsent() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if unsent := g.sample().unsent; unsent != g.unsent {
		g.unsent = unsent
		setUnsentLimit(g.conn, unsent)
	}
}
