// Package window decides how many messages a sender may have in flight on a long path (RT E46a).
//
// The window is twice the sender's rate times the shortest time that a message has taken. While the
// window limits the rate, that doubles it. A full link or a slow consumer does not raise the rate,
// so growth stops. A message that waits for a lost packet takes a round trip longer, so the window
// grows by that much for the share of such messages. All times are nanoseconds.
package window

import (
	"sync/atomic"
	"time"
)

// The limits of one window.
const (
	MaxMessages = 16_000
	maxBytes    = 16 << 20
)

const (
	// near is the round trip below which no window grows.
	near = int64(5 * time.Millisecond)
	// overhead is the memory of a message in flight besides its payload.
	overhead = 256
)

// A Pool counts the bytes by which all windows of a router are enlarged.
type Pool struct{ used atomic.Int64 }

// Used returns the bytes that all windows have reserved.
func (p *Pool) Used() int64 { return p.used.Load() }

// A Window enlarges one sender's credit so that a long round trip does not limit its rate. The zero
// value is not enlarged.
type Window struct {
	extra    uint32 // the credit beyond the sender's ordinary window, in messages
	each     int32  // the memory of one message when extra was set; the pool is charged their product
	meanSize float32
	far      bool

	// The counts of messages are serial numbers. One message at a time is timed.
	arrived  uint32
	timed    uint32
	alone    bool  // no earlier message was in flight when the timed message arrived
	timedAt  int64 // when the timed message arrived; 0 = no message is being timed
	shortest int64

	// The rate is measured in rounds of at least one round trip. roundDone is the count of
	// completed messages at roundAt, the start of the current round.
	roundDone uint32
	roundAt   int64
}

// A Path describes a sender's route and memory limits, for [Window.Resize].
type Path struct {
	Base     uint32  // the sender's credit window when it is not enlarged
	Onward   bool    // the messages continue to another router, or to a broker, whose disk may be slow
	Upstream int64   // the round trip between the sender and this router; 0 = unknown
	HeldUp   float64 // the share of the messages that wait for a lost packet
	Pool     *Pool
	Budget   int64 // the limit for the whole pool, in bytes
}

// Extra returns by how many messages the window is enlarged.
func (w *Window) Extra() uint32 { return uint32(w.atPresentSize(int64(w.extra))) }

// atPresentSize scales a count of messages down if the mean message size has grown since the last
// round, so that the total bytes stay the same.
func (w *Window) atPresentSize(count int64) int64 {
	if each := w.presentSize(); count > 0 && each > int64(w.each) {
		return count * int64(w.each) / each
	}
	return count
}

func (w *Window) presentSize() int64 { return int64(w.meanSize) + overhead }

// MessagesIn returns how many of the sender's messages fit into some bytes, from 1 to MaxMessages.
func (w *Window) MessagesIn(bytes int64) uint32 {
	return uint32(min(max(bytes/w.presentSize(), 1), MaxMessages))
}

// BytesOf returns the memory that count of the sender's messages take.
func (w *Window) BytesOf(count int) int64 { return int64(count) * w.presentSize() }

// Reserved returns the window's part of the pool, in bytes.
func (w *Window) Reserved() int64 { return int64(w.extra) * int64(w.each) }

// Patience returns the time after which a message is no longer taken to be in transit.
func (w *Window) Patience() time.Duration { return 3*time.Second + 4*time.Duration(w.shortest) }

// IsFar reports whether the path is long enough for the window to grow.
func (w *Window) IsFar() bool { return w.far }

// Arrived records count new messages with a total size of bytes. held is the number of messages,
// including the new ones, whose credit has not been returned.
func (w *Window) Arrived(count, bytes, held int, now int64) {
	if w.timedAt == 0 {
		w.timed, w.timedAt, w.alone = w.arrived+1, now, held <= count
	}
	w.arrived += uint32(count)
	w.NoteSizes(count, bytes, held)
}

// NoteSizes is Arrived for a window that is never resized. It only updates the mean message size.
func (w *Window) NoteSizes(count, bytes, held int) {
	w.meanSize += (float32(bytes) - float32(count)*w.meanSize) / float32(max(held, count))
}

// IsDue reports whether the timed message has got its outcome, so that Resize must be called.
// pending is the number of messages without an outcome.
func (w *Window) IsDue(pending int) bool {
	return w.timedAt != 0 && int32(w.arrived-uint32(pending)-w.timed) >= 0
}

// Resize records how long the timed message took. Once a round trip has passed since the last
// adjustment, it adapts the window to the sender's rate.
func (w *Window) Resize(p Path, pending int, now int64) {
	took, done := max(now-w.timedAt, 1), w.arrived-uint32(pending)
	w.timedAt = 0
	switch {
	case w.shortest == 0:
		w.shortest, w.roundDone, w.roundAt, w.each = took, done, now, int32(w.presentSize())
	case w.alone: // the path may have become longer
		w.shortest = min(took, 2*w.shortest)
	default:
		w.shortest = min(took, w.shortest)
	}
	delay, round := p.Upstream+w.shortest, now-w.roundAt
	if round < delay {
		return
	}
	var wanted int64
	w.far = p.Upstream >= near || (p.Onward && delay >= near)
	if w.far {
		wanted = int64((2 + p.HeldUp) * float64(done-w.roundDone) * float64(delay) / float64(round))
	}
	w.roundDone, w.roundAt = done, now
	w.approach(w.atPresentSize(min(wanted, MaxMessages)), p)
}

// approach grows the window at once, or shrinks it by a quarter of the excess, within the limits of
// memory.
func (w *Window) approach(wanted int64, p Path) {
	base, each := int64(p.Base), w.presentSize()
	extra := max(wanted-base, 0)
	if extra+int64(w.extra) > 0 {
		extra = max(extra, (3*int64(w.Extra())+extra)/4)
		free := p.Budget - p.Pool.Used() + w.Reserved()
		extra = max(0, min(extra, maxBytes/each-base, free/2/each)) // half is left to later senders
		p.Pool.used.Add(extra*each - w.Reserved())
	}
	w.extra, w.each = uint32(extra), int32(each)
}

// Reset ends the enlargement, gives its memory back to the pool, and forgets the measured round
// trip.
func (w *Window) Reset(pool *Pool) {
	if w.extra != 0 {
		pool.used.Add(-w.Reserved())
	}
	*w = Window{}
}
