package load

import (
	"cmp"
	"sync"
	"time"

	"qdrouter/amqp"
)

// Counts are the messages of a run so far.
type Counts struct {
	Sent                                   int64
	Accepted, Rejected, Released, Modified int64

	Received int64 // first arrivals of the run's messages; with Fanout, at each receiver
	Repeated int64 // further arrivals, and those of messages that their sender got back
	Foreign  int64 // messages that the run has not sent
}

// Refused returns the number of messages with another outcome than accepted.
func (c Counts) Refused() int64 { return c.Rejected + c.Released + c.Modified }

// A Result is what a run has measured.
type Result struct {
	Counts
	Unsent    int64  // messages that were due at Config.Rate, and were never sent
	Unsettled int64  // messages that were sent unsettled and got no outcome
	Missing   int64  // arrivals that are owed for accepted or presettled messages
	Answered  bool   // every peer has answered the close, and so was still alive
	Rejection string // the reason of the first rejection

	// Elapsed lasts until the last event, or until the end of a run that was cut short. With
	// Config.Duration, it includes all the time in which the senders had messages to send.
	Elapsed      time.Duration
	LongestPause time.Duration // the longest time between two arrivals
	Latency      Latency       // the time until a message's arrival, or without receivers until its outcome accepted
}

// Latency has percentiles, which are at most 1% too high, and the exact maximum.
type Latency struct{ P50, P90, P99, P999, Max time.Duration }

// A tally accounts for the messages of a run. Connections report to it in batches, and may hold
// their own lock when they do.
type tally struct {
	config   *Config
	complete chan struct{} // closed when every message is accounted for

	mu                     sync.Mutex // guards the fields below
	counts                 Counts
	sentBy                 []uint64   // the number of messages that each sender has sent
	books                  [][]ledger // the ledgers, by copy of a message and then by sender
	accounted              int64      // the count of sequence numbers in all ledgers
	openPages              int        // the number of incomplete pages in all ledgers
	stopped, isComplete    bool
	rejection              string
	latency                histogram
	lastEvent, lastArrival time.Duration
	longestPause           time.Duration
}

func newTally(c *Config) *tally {
	t := &tally{config: c, complete: make(chan struct{}), sentBy: make([]uint64, c.Senders)}
	copies := min(c.Receivers, 1)
	if c.Fanout {
		copies = c.Receivers
	}
	for range copies {
		t.books = append(t.books, make([]ledger, c.Senders))
	}
	return t
}

// enter adds a number to a ledger, and reports whether it is new. The caller holds t.mu.
func (t *tally) enter(l *ledger, seq uint64) bool {
	before := len(l.open)
	isNew := l.add(seq)
	t.openPages += len(l.open) - before
	if isNew {
		t.accounted++
	}
	return isNew
}

// excuse records that no receiver is owed a message. The caller holds t.mu.
func (t *tally) excuse(sender int, seq uint64) {
	for _, book := range t.books {
		t.enter(&book[sender], seq)
	}
}

// hasSentAll reports whether no more messages will be sent. The caller holds t.mu.
func (t *tally) hasSentAll() bool {
	return t.stopped || (t.config.Count > 0 && t.counts.Sent == t.config.Count)
}

// unsettled and missing return what a run still waits for. The caller holds t.mu.
func (t *tally) unsettled() int64 {
	if t.config.Presettled {
		return 0
	}
	return t.counts.Sent - t.counts.Accepted - t.counts.Refused()
}

func (t *tally) missing() int64 { return t.counts.Sent*int64(len(t.books)) - t.accounted }

// checkComplete closes t.complete if the run waits for nothing. The caller holds t.mu.
func (t *tally) checkComplete() {
	if !t.isComplete && t.hasSentAll() && t.unsettled() == 0 && t.missing() == 0 {
		t.isComplete = true
		close(t.complete)
	}
}

// noteSent counts a sender's messages before they are written.
func (t *tally) noteSent(sender, n int, now time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sentBy[sender] += uint64(n)
	t.counts.Sent += int64(n)
	t.lastEvent = max(t.lastEvent, now)
	t.checkComplete()
}

// noteStop records that the senders have stopped.
func (t *tally) noteStop() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stopped = true
	t.checkComplete()
}

// noteOutcome counts messages that have the same outcome.
func (t *tally) noteOutcome(messages []stamp, code uint64, reason string, now time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := int64(len(messages))
	switch code {
	case amqp.CodeAccepted:
		t.counts.Accepted += n
	case amqp.CodeRejected:
		t.counts.Rejected += n
		t.rejection = cmp.Or(t.rejection, reason)
	case amqp.CodeReleased:
		t.counts.Released += n
	case amqp.CodeModified:
		t.counts.Modified += n
	}
	for _, m := range messages {
		if code != amqp.CodeAccepted {
			t.excuse(int(m.sender), m.seq)
		} else if len(t.books) == 0 {
			t.latency.add(now - m.due)
		}
	}
	t.lastEvent = max(t.lastEvent, now)
	t.checkComplete()
}

// noteArrivals counts the messages of one read, and returns how many of them are first arrivals.
func (t *tally) noteArrivals(book int, messages []stamp, foreign int, now time.Duration) (first int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.counts.Foreign += int64(foreign)
	for _, m := range messages {
		switch {
		case m.seq >= t.sentBy[m.sender]:
			t.counts.Foreign++
		case t.enter(&t.books[book][m.sender], m.seq):
			first++
			t.latency.add(now - m.due)
		default:
			t.counts.Repeated++
		}
	}
	t.counts.Received += int64(first)
	if t.lastArrival != 0 {
		t.longestPause = max(t.longestPause, now-t.lastArrival)
	}
	t.lastArrival = max(t.lastArrival, now)
	if first > 0 { // endless repeats or foreign messages must not keep a run alive
		t.lastEvent = max(t.lastEvent, now)
	}
	t.checkComplete()
	return first
}
