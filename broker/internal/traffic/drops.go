package traffic

import (
	"slices"
	"time"
)

const (
	dropIntervals = int(5 * time.Minute / Interval) // the ended intervals that a DropWindow keeps
	minIntervals  = 3                               // a queue keeps dropping messages if it does so in this many intervals
	minDrops      = 5                               // fewer dropped messages are not a large share
)

// Drops counts, by reason, the messages that a queue has dropped because it has no expiry or
// dead-letter address.
type Drops struct{ Expired, Rejected, DeliveryLimit int64 }

// Sum returns the number of dropped messages.
func (d Drops) Sum() int64 { return d.Expired + d.Rejected + d.DeliveryLimit }

// A DropWindow has the intervals of the last five minutes, from the first in which the queue has
// dropped a message. It therefore needs no memory for a queue that has stopped dropping.
type DropWindow struct {
	ended     Drops // the totals at the end of the last interval
	intervals []dropInterval
}

type dropInterval struct{ expired, rejected, deliveryLimit, left int32 }

func (i dropInterval) hasDrops() bool { return i.expired+i.rejected+i.deliveryLimit > 0 }

func (w *DropWindow) unfinished(total Drops, left int32) dropInterval {
	e := w.ended
	return dropInterval{int32(total.Expired - e.Expired), int32(total.Rejected - e.Rejected), int32(total.DeliveryLimit - e.DeliveryLimit), left}
}

// EndInterval ends an interval, given the total drops and the number of messages that have left the
// queue in that interval.
func (w *DropWindow) EndInterval(total Drops, left int32) {
	all := append(w.intervals, w.unfinished(total, left))
	all = all[max(len(all)-dropIntervals, 0):]
	w.ended, w.intervals = total, nil
	if first := slices.IndexFunc(all, dropInterval.hasDrops); first >= 0 {
		w.intervals = all[first:]
	}
}

// A Share relates the drops in a DropWindow to all messages that have left the queue.
type Share struct {
	Drops
	Left      int64
	intervals int // with a drop
}

// Read returns the window's drops, including the unfinished interval. total and left are as for
// EndInterval. Unless withExpiry is set, expired messages do not count as dropped.
func (w DropWindow) Read(total Drops, left int32, withExpiry bool) (s Share) {
	add := func(i dropInterval) {
		if !withExpiry {
			i.expired = 0
		}
		if i.hasDrops() {
			s.intervals++
		}
		s.Drops = Drops{s.Expired + int64(i.expired), s.Rejected + int64(i.rejected), s.DeliveryLimit + int64(i.deliveryLimit)}
		s.Left += int64(i.left)
	}
	for _, i := range w.intervals {
		add(i)
	}
	add(w.unfinished(total, left))
	s.Left = max(s.Left, s.Sum()) // a dropped message leaves only when the store has committed that
	return s
}

// IsLarge reports whether at least a tenth of the messages were dropped, and more than a few.
func (s Share) IsLarge() bool { return s.Sum() >= minDrops && 10*s.Sum() >= s.Left }

// Lasts reports whether the share is large, and not the result of a single burst.
func (s Share) Lasts() bool { return s.IsLarge() && s.intervals >= minIntervals }
