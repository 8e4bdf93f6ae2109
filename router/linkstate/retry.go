package linkstate

import (
	"time"

	"qdrouter/internal/timing"
)

// An unanswered request is repeated at the first tick after these delays.
const (
	lsrRetry = 1 * time.Second
	marRetry = 3 * time.Second
	maxRetry = 30 * time.Second
)

// A backoff records the last request for a router's state. Until that is answered, each further
// request waits twice as long as the previous one, even if the router has advertised newer state
// since. Every router asks every other router, so when replies are late because routers are busy,
// requests at a fixed rate would arrive faster than they are answered, and the network would never
// recover.
type backoff struct {
	seq   int64 // the sequence number that was advertised at the time of the request
	at    time.Time
	since time.Time // when the oldest unanswered request was sent
	wait  time.Duration
}

// due reports whether another router's state may be requested again: the last request was answered,
// or its wait is over. have is the sequence number of the state that this router has.
func (r backoff) due(have int64, now time.Time) bool { return have >= r.seq || now.Sub(r.at) >= r.wait }

// sent returns the state after a request for the sequence number want. first is the initial delay.
func (r backoff) sent(have, want int64, now time.Time, first time.Duration) backoff {
	if have >= r.seq {
		r = backoff{since: now}
	}
	return backoff{want, now, r.since, timing.Backoff{First: first, Max: maxRetry}.Next(r.wait)}
}

// shorten limits the delay before a request is repeated to first, unless the request has been
// unanswered for so long that the reply is probably late rather than lost.
func (r *backoff) shorten(now time.Time, first time.Duration) {
	if now.Sub(r.since) < quickRetryTime {
		r.wait = min(r.wait, first)
	}
}

// While at most fewAwaited routers owe a reply, the reply is probably lost rather than late, and a
// quick retry adds little load. Quick retries end after quickRetryTime, which is longer than routes
// take to converge.
const (
	fewAwaited     = 8
	quickRetryTime = 10 * time.Second
)

// countAwaited counts the reachable routers that have advertised newer state than this router has.
func (e *Engine) countAwaited() (count int) {
	for _, n := range e.nodes {
		if n.outLink() != 0 && (n.lsSeq < n.raLSSeq || n.mobileSeq < n.raMobileSeq) {
			count++
		}
	}
	return count
}
