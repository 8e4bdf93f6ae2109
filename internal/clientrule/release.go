package clientrule

import (
	"maps"
	"math"
)

// Some clients report a failure with the outcome released, but all clients also use it to return
// messages that the application has not seen. A release counts as a failure only if the same link
// has released the message before, and has not stopped in between (QUEUE 3.11). In doubt, it does
// not count. [Releases] detects repeated releases.

// Released describes one delivery that a consumer has released, and the state of its link
// afterwards.
type Released struct {
	Message uint64 // identifies the message in its queue
	Ordinal uint32 // how many outcomes the link has given before; may wrap around
	Stage   Stage

	ByApplication bool // the release does not come from a router, a browser or a session with transactions
	Stopping      bool // the link drains or has ended
	Empty         bool // the link has neither credit nor another unsettled delivery
}

// A ReleaseHost gives [Releases] access to its link's memory account and to its queue.
type ReleaseHost interface {
	// HasSpareMemory reports whether the link can be charged this many more bytes without running
	// short of memory.
	HasSpareMemory(bytes int64) bool
	// Charge adds bytes to the link's memory usage. A negative number frees memory.
	Charge(bytes int64)
	// IsDequeued reports whether a message has left the queue.
	IsDequeued(message uint64) bool
}

// Releases detects a client that releases the same message repeatedly. It records the messages
// released on one link since the link last stopped, by a drain or by having no credit. The zero
// value is empty.
type Releases struct{ table *releaseTable }

type releaseTable struct {
	repeats      map[uint64]uint16 // for each released message, how often the release was repeated
	capacity     int               // the most entries that repeats has had, for which the link is charged
	untilPruning int               // calls of add that remain until dequeued messages are removed from repeats
	latest       uint64            // the message of the latest release
	next         uint32            // the link's outcome count (Released.Ordinal) after the latest release
	flowed       bool              // a flow has arrived since the latest release
}

const (
	releaseOverhead = 32 // the memory that one entry takes, in bytes
	minReleases     = 64 // entries that a link may have without spare memory
)

// Note records that the consumer has released a message, and returns how often it had released the
// same message on this link before. It returns 0 if the release may merely return a prefetched
// message.
func (r *Releases) Note(h ReleaseHost, e Released) (repeats uint16) {
	if mayBeFailure := e.ByApplication && !e.Stopping && e.Stage == Held; !mayBeFailure {
		return 0
	}
	if r.table == nil {
		r.table = &releaseTable{repeats: map[uint64]uint16{}, flowed: true}
	}
	t := r.table
	// Consecutive releases of different messages, with no flow between them, may be a returned
	// prefetch. The messages must differ: a release can overtake a flow, but a prefetch never holds
	// one message twice.
	if inSeries := t.next == e.Ordinal && t.latest != e.Message && !t.flowed; inSeries && e.Empty {
		r.Forget(h) // the client has stopped: with a full prefetch, it had no credit to drain
		return 0
	}
	t.latest, t.next, t.flowed = e.Message, e.Ordinal+1, false
	if earlier, known := t.repeats[e.Message]; known {
		t.repeats[e.Message] = min(earlier, math.MaxUint16-1) + 1
		return t.repeats[e.Message]
	}
	t.add(h, e.Message)
	return 0
}

// NoteFlow records a flow frame from the client. stops means that the frame drains the link or
// leaves it without credit, which clears the recorded releases.
func (r *Releases) NoteFlow(h ReleaseHost, stops bool) {
	if stops {
		r.Forget(h)
	} else if r.table != nil {
		r.table.flowed = true
	}
}

// Size returns the bytes that the link is charged for the releases.
func (r *Releases) Size() int64 {
	if r.table == nil {
		return 0
	}
	return int64(r.table.capacity) * releaseOverhead
}

// Forget clears the record of which messages the link has released, and refunds its memory.
func (r *Releases) Forget(h ReleaseHost) {
	if r.table != nil {
		h.Charge(-r.Size())
		r.table = nil
	}
}

// add records the first release of a message, if the table has space or may grow. If the table is
// full, the next pruning evicts the messages whose release was already repeated, so that other
// messages can be tracked.
func (t *releaseTable) add(h ReleaseHost, message uint64) {
	full := len(t.repeats) == t.capacity
	if full && (t.capacity < minReleases || h.HasSpareMemory(releaseOverhead)) {
		t.capacity++
		h.Charge(releaseOverhead)
		full = false
	}
	t.untilPruning--
	if t.untilPruning < 0 {
		maps.DeleteFunc(t.repeats, func(old uint64, repeats uint16) bool { return (full && repeats > 0) || h.IsDequeued(old) })
		for old := range t.repeats { // evict an arbitrary entry if still full: other consumers may hold all these messages
			if len(t.repeats) < t.capacity {
				break
			}
			delete(t.repeats, old)
		}
		t.untilPruning = len(t.repeats) + minReleases
	}
	if len(t.repeats) < t.capacity {
		t.repeats[message] = 0
	}
}
