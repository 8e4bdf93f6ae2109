package clientrule

import (
	"maps"
	"math"
)

// A release is how some clients report a failure, but also how all of them return messages that the application has not seen. It reports
// a failure only if the same link has released the message before, and has not stopped in between (QUEUE 3.11). Where the two cannot be
// told apart, it does not. [Releases] finds such repeats, and a [ReleasePolicy] decides what follows from one.

// A ReleasePolicy has the settings of a queue that concern releases.
type ReleasePolicy struct {
	Never, Always bool   // countReleases; neither is the default
	MaxAttempts   uint32 // maxDeliveryAttempts; 0 = no limit
	Delays        bool   // it has a redelivery delay
	DeadLetters   bool   // it has a dead-letter address
}

// A ReleaseVerdict is what a release means for its message.
type ReleaseVerdict uint8

// The verdicts on a release.
const (
	Uncounted         ReleaseVerdict = iota // it is no attempt, although a repeat gets the redelivery delay
	KeptBeyondLimit                         // the same, but it would have been the last attempt if the queue had a dead-letter address
	CountedIfRecorded                       // it is an attempt if the message has space to record that this one was a release
	Counted                                 // it is an attempt like any failure
)

// Judge returns the verdict on a release, given the result of [Releases.Note].
func (p ReleasePolicy) Judge(repeats uint16) ReleaseVerdict {
	switch {
	case repeats == 0:
		return Uncounted
	case p.Always:
		return Counted
	case p.DeadLetters:
		return CountedIfRecorded
	case p.MaxAttempts > 0 && uint32(repeats)+1 >= p.MaxAttempts:
		return KeptBeyondLimit
	}
	return Uncounted
}

// MayDrop reports whether a message that has used its last attempt is lost if its dead-letter address refuses it. By default, only real
// failures can drop it. failures counts its attempts without the recorded releases, and repeats is not 0 if the last one is a release.
func (p ReleasePolicy) MayDrop(failures int64, repeats uint16) bool {
	return p.Always || (repeats == 0 && failures >= int64(p.MaxAttempts))
}

// Released describes one outcome released, and the state of its link afterwards.
type Released struct {
	Message uint64 // identifies it in its queue
	Ordinal uint32 // how many outcomes the link has given before; may wrap around
	Stage   Stage

	ByApplication bool // it does not come from a router, a browser or a session with transactions
	Stopping      bool // the link drains or has ended
	Empty         bool // the link has neither credit nor another unsettled delivery
}

// A ReleaseHost is the link and queue that [Releases] belong to.
type ReleaseHost interface {
	// HasSpareMemory reports whether the link can easily have so many more bytes.
	HasSpareMemory(bytes int64) bool
	// Charge adds to the link's memory. A negative number releases it.
	Charge(bytes int64)
	// IsDequeued reports whether a message has left the queue.
	IsDequeued(message uint64) bool
}

// Releases are the messages that a link's client has released since it last stopped. The zero value has none.
type Releases struct{ table *releaseTable }

type releaseTable struct {
	repeats      map[uint64]uint16 // by message
	capacity     int               // the most entries that repeats has had, for which the link is charged
	untilPruning int               // first releases until dequeued messages are removed from repeats
	latest       uint64            // the message of the latest release
	next         uint32            // the Ordinal that follows that release
	flowed       bool              // a flow has arrived since that release
}

const (
	releaseOverhead = 32 // the memory that one entry takes, in bytes
	minReleases     = 64 // entries that a link may have without spare memory
)

// Note records a release, and returns how often the link has now repeated it for this message.
func (r *Releases) Note(h ReleaseHost, p ReleasePolicy, e Released) (repeats uint16) {
	matters := !p.Never && (p.MaxAttempts > 0 || p.Delays)
	mayBeFailure := e.ByApplication && !e.Stopping && e.Stage == Held
	if !matters || !mayBeFailure {
		return 0
	}
	if r.table == nil {
		r.table = &releaseTable{repeats: map[uint64]uint16{}, flowed: true}
	}
	t := r.table
	// A release can overtake a flow, but a prefetch never holds one message twice.
	if inSeries := t.next == e.Ordinal && t.latest != e.Message && !t.flowed; inSeries && e.Empty {
		r.Forget(h) // it has returned a full prefetch, for which it needs no drain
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

// NoteFlow records a flow of the client. stops says that it drains, or leaves the link without credit.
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

// Forget drops all releases, and their charge.
func (r *Releases) Forget(h ReleaseHost) {
	if r.table != nil {
		h.Charge(-r.Size())
		r.table = nil
	}
}

// add records a first release. Without memory for more entries, the messages take turns: those whose release was repeated lose theirs at
// the next pruning.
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
		for old := range t.repeats { // other consumers may hold all the rest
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
