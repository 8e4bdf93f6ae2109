package linkstate

import "time"

// An unanswered request is repeated at the first tick after these delays.
const (
	lsrRetry = 1 * time.Second
	marRetry = 3 * time.Second
	maxRetry = 30 * time.Second
)

// A backoff records the last request for a sequence number that a router has advertised. Each repeated request waits twice as long
// as the previous one. Every router asks every other router, so when replies are late because routers are busy, retries at a fixed
// rate would arrive faster than they are answered, and the network would never recover.
type backoff struct {
	seq  int64
	at   time.Time
	wait time.Duration
}

// due reports whether it is time to request seq, for the first time or again.
func (r backoff) due(seq int64, now time.Time) bool { return seq != r.seq || now.Sub(r.at) >= r.wait }

// sent returns the state after a request for seq. first is the initial delay.
func (r backoff) sent(seq int64, now time.Time, first time.Duration) backoff {
	if seq != r.seq {
		r.wait = 0
	}
	return backoff{seq, now, min(max(first, 2*r.wait), maxRetry)}
}

// resetBackoff limits the delays of n's pending requests to their initial values.
func (n *node) resetBackoff() {
	n.lsr.wait, n.mar.wait = min(n.lsr.wait, lsrRetry), min(n.mar.wait, marRetry)
}

// While at most fewAwaited routers owe a reply, the reply is probably lost rather than late, and a quick retry adds little load.
const fewAwaited = 8

// countAwaited counts the reachable routers that have advertised newer state than this router has.
func (e *Engine) countAwaited() (count int) {
	for _, n := range e.nodes {
		if n.outLink() != 0 && (n.lsSeq < n.raLSSeq || n.mobileSeq < n.raMobileSeq) {
			count++
		}
	}
	return count
}
