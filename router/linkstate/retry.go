package linkstate

import "time"

// A request without an answer is repeated at the first tick after these times.
const (
	lsrRetry = 1 * time.Second
	marRetry = 3 * time.Second
	maxRetry = 30 * time.Second
)

// A retry is when a router was last asked for a sequence that it has advertised. Each request for the same waits twice as long as
// the one before: everybody asks everybody, so where answers are late because routers are busy, requests at a steady rate come
// faster than they are answered, and the network never recovers.
type retry struct {
	seq  int64
	at   time.Time
	wait time.Duration
}

// due reports whether it is time to ask for a sequence, for the first time or again.
func (r retry) due(seq int64, now time.Time) bool { return seq != r.seq || now.Sub(r.at) >= r.wait }

// sent returns r after a request.
func (r retry) sent(seq int64, now time.Time, first time.Duration) retry {
	if seq != r.seq {
		r.wait = 0
	}
	return retry{seq, now, min(max(first, 2*r.wait), maxRetry)}
}

// retrySoon has a router asked again as after a first request.
func (n *node) retrySoon() {
	n.lsr.wait, n.mar.wait = min(n.lsr.wait, lsrRetry), min(n.mar.wait, marRetry)
}

// While no more than so many routers owe an answer, it is lost rather than late, and to ask again soon is no load.
const fewAwaited = 8

// awaited counts the routers in reach that have advertised more than we hold.
func (e *Engine) awaited() (count int) {
	for _, n := range e.nodes {
		if n.out() != 0 && (n.lsSeq < n.raLSSeq || n.mobileSeq < n.raMobileSeq) {
			count++
		}
	}
	return count
}
