package traffic

import (
	"time"

	"qdrouter/internal/problem"
)

const (
	minLossyIntervals = 3  // a queue keeps dropping messages if it has had this many lossy intervals
	minDrops          = 5  // fewer dropped messages are not a large share
	recoveryMessages  = 20 // a queue has recovered when this many have left it since its last lossy interval

	listedFor = 5 * time.Minute // the longest that the problem is listed after the last lossy interval
)

// Drops counts, by reason, the messages that a queue has dropped because it has no expiry or
// dead-letter address.
type Drops struct{ Expired, Rejected, DeliveryLimit int64 }

// Sum returns the number of dropped messages.
func (d Drops) Sum() int64 { return d.Expired + d.Rejected + d.DeliveryLimit }

func (d Drops) minus(e Drops) Drops {
	return Drops{d.Expired - e.Expired, d.Rejected - e.Rejected, d.DeliveryLimit - e.DeliveryLimit}
}

// A Share relates a queue's drops to all messages that have left it.
type Share struct {
	Drops
	Left int64
}

func (s Share) isTenth() bool { return s.Sum() > 0 && 10*s.Sum() >= s.Left }

// IsLarge reports whether at least a tenth of the messages were dropped, and more than a few.
func (s Share) IsLarge() bool { return s.Sum() >= minDrops && s.isTenth() }

// A DropWindow covers a queue's intervals from the first lossy one, while a tenth of all their messages
// were dropped. An interval is lossy if it has that share itself. A recovery ends the window only
// if it lasts, so the drops of a periodic job add up.
type DropWindow struct {
	start, ended Drops // the totals at the start of the window, and at the end of the last interval
	left         int64 // the messages that have left the queue in the window
	leftSince    int64 // the messages that have left the queue since the last lossy interval
	lossy        int   // the number of lossy intervals
	lossyAt      time.Duration
}

// EndInterval ends an interval at the time now, given the total drops and the number of messages
// that have left the queue in that interval.
func (w *DropWindow) EndInterval(total Drops, left int32, now time.Duration) {
	interval := Share{total.minus(w.ended), int64(left)}
	w.ended, w.left, w.leftSince = total, w.left+interval.Left, w.leftSince+interval.Left
	isOver := w.leftSince >= recoveryMessages && now-w.lossyAt >= problem.Window
	if interval.isTenth() {
		w.lossy, w.lossyAt, w.leftSince = w.lossy+1, now, 0
	} else if isOver || !(Share{total.minus(w.start), w.left}).isTenth() {
		*w = DropWindow{start: total, ended: total}
	}
}

// Read returns the window's share of drops, and whether the queue keeps dropping messages: the
// share is large, it is not the result of one burst, the last lossy interval is recent, and the
// queue has not recovered since.
func (w DropWindow) Read(now time.Duration) (s Share, lasts bool) {
	s.Drops = w.ended.minus(w.start)
	s.Left = max(w.left, s.Sum()) // a dropped message leaves only when the store has committed that
	return s, s.IsLarge() && w.lossy >= minLossyIntervals && w.leftSince < recoveryMessages && now-w.lossyAt < listedFor
}
