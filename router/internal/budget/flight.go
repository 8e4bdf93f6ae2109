package budget

import (
	"sync/atomic"
	"time"
)

// A router cannot pause another router without delaying all clients behind it. So a sender's own
// router counts the messages that it has passed on, and whose credit has not returned, as if they
// waited in a second budget of the same size. That keeps them from filling the routers that follow
// (RT F94b).

// flights sums the Flights of a budget.
type flights struct {
	bytes   atomic.Int64
	senders atomic.Int64 // the flights that count
}

// A Flight counts one sender's messages in flight through other routers. The zero value is empty. A
// Flight is not safe for concurrent use.
type Flight struct {
	bytes   int64
	counted int64 // the flight's part of the total: bytes, or 0 if the flight has stopped
	movedAt int64 // when one of the messages last ended, or the flight ceased to be empty
}

// A FlightState is the latest state of a sender's messages. Times are in nanoseconds.
type FlightState struct {
	Bytes          int64
	HasMoved       bool  // one of the sender's messages has just ended
	AddressMovedAt int64 // when any message of the sender's address last ended; 0 = unknown
	Now            int64
}

// A flight has stopped when its messages get no outcomes. Its consumer may be waiting for more
// messages, so its sender is not slowed. Nor does it count, or else it would slow other senders
// indefinitely. The times are in nanoseconds.
const (
	addressPatience = int64(4 * time.Second) // for an outcome of any message of the address
	senderPatience  = int64(time.Minute)     // for an outcome of one of the sender's own messages
)

// IsEmpty reports whether the sender has nothing in flight.
func (f *Flight) IsEmpty() bool { return f.bytes == 0 }

// Update records the state of the flight, and adjusts the budget's total.
func (f *Flight) Update(b *Budget, s FlightState) {
	if s.HasMoved || f.bytes == 0 {
		f.movedAt = s.Now
	}
	f.bytes = s.Bytes
	counted := s.Bytes
	if s.Now-max(f.movedAt, s.AddressMovedAt) >= addressPatience || s.Now-f.movedAt >= senderPatience {
		counted = 0
	}
	switch {
	case f.counted == 0 && counted > 0:
		b.flights.senders.Add(1)
	case f.counted > 0 && counted == 0:
		b.flights.senders.Add(-1)
	}
	b.flights.bytes.Add(counted - f.counted)
	f.counted = counted
}

// FlightsTight reports whether so many bytes are in flight that a sender may have to be slowed.
func (b *Budget) FlightsTight() bool { return b.flights.bytes.Load() > b.at(levelTight) }

// isHeavy reports whether the flight, with n more bytes, exceeds 1/512 of the limit and a sixteenth of the mean.
func (f *Flight) isHeavy(b *Budget, n int64) bool {
	mean := b.flights.bytes.Load() / max(b.flights.senders.Load(), 1)
	return f.counted+n > max(b.lightLimit(), mean/16)
}

// WithholdsCredit reports whether the sender is to get no new credit. A light sender always gets it.
func (f *Flight) WithholdsCredit(b *Budget) bool { return b.FlightsTight() && f.isHeavy(b, 0) }

// Pauses reports whether the sender must wait before it adds n bytes to its flight, if other senders
// add ahead bytes first. A heavy sender waits first, so that a light one seldom does. Both levels lie
// below the one at which the next router would refuse the messages. A sender with up to 1/2048 of the
// limit never waits, because clients that cannot be paused may keep the total above both.
func (f *Flight) Pauses(b *Budget, n, ahead int64) bool {
	most := b.at(levelReserve)
	if f.isHeavy(b, n) {
		most = b.at(levelFull)
	}
	hasStopped := f.bytes > 0 && f.counted == 0
	return b.FlightsTight() && !hasStopped && f.counted+n > b.Share()/64 && b.flights.bytes.Load()+ahead+n > most
}
