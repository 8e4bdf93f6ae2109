package broker

import (
	"time"

	"qdrouter/internal/problem"
)

// traffic counts a node's arriving and departing messages, to detect systematic losses. Only
// differences between readings matter, so the counts may wrap.
type traffic struct {
	arrivals
	departures
}

type arrivals struct{ offered, refused, duplicates, unmatched int32 }

type departures struct{ delivered, rejected, expired, dropped, lost, stale int32 }

func (t traffic) minus(u traffic) traffic {
	return traffic{arrivals{t.offered - u.offered, t.refused - u.refused, t.duplicates - u.duplicates, t.unmatched - u.unmatched},
		departures{t.delivered - u.delivered, t.rejected - u.rejected, t.expired - u.expired, t.dropped - u.dropped, t.lost - u.lost, t.stale - u.stale}}
}

func (d departures) unconsumed() int32 { return d.rejected + d.expired + d.dropped }

func (d departures) left() int32 { return d.delivered + d.unconsumed() }

// A trafficWindow measures a node's traffic since the node was last healthy, separately for
// arrivals and departures. Either direction is healthy if more than a tenth of its messages between
// two readings succeed. A window therefore contains almost only failures, and does not empty with
// time alone.
type trafficWindow struct {
	start, seen traffic // the totals at the start of the window, and at the latest reading

	offers, deliveries problem.Watch
	losses             [5]problem.Watch
}

// recentTraffic counts a queue's arrivals and departures since it was last healthy, for diagnosing
// systematic losses. It also has the time since a message was last sent to the queue, and last
// consumed.
type recentTraffic struct {
	traffic
	current                   traffic // as traffic, but 0 for each kind of loss that has not occurred for problem.Window
	sinceOffer, sinceDelivery time.Duration
}

// read returns the traffic since the queue was last healthy, given its totals at the time now. It
// first restarts the window for arrivals or departures if more than a tenth of those since the last
// call have succeeded.
func (w *trafficWindow) read(total traffic, now time.Duration) recentTraffic {
	t := total.minus(w.seen)
	w.seen = total
	if failed := t.refused + t.duplicates + t.unmatched; t.offered > 0 && !mostOf(failed, t.offered) {
		w.start.arrivals = total.arrivals
	}
	if t.delivered > 0 && !mostOf(t.unconsumed(), t.left()) {
		w.start.departures = total.departures
	}
	t = total.minus(w.start)
	current := t
	totals := [...]int32{total.rejected, total.expired, total.dropped, total.lost, total.duplicates}
	for i, count := range [...]*int32{&current.rejected, &current.expired, &current.dropped, &current.lost, &current.duplicates} {
		if w.losses[i].Unchanged(uint32(totals[i]), now) >= problem.Window {
			*count = 0
		}
	}
	return recentTraffic{t, current, w.offers.Unchanged(uint32(total.offered), now), w.deliveries.Unchanged(uint32(total.delivered), now)}
}

func (n *node) recentTraffic(k *core) recentTraffic {
	a := n.account(k)
	if a.Offered == 0 {
		return recentTraffic{}
	}
	h, count := n.history(), func(fate int) int32 { return int32(a.Counts[fate]) }
	return h.window.read(traffic{
		arrivals{offered: int32(a.Offered) - count(problem.FateArriving) - count(problem.FateUncommitted), // parked and uncommitted messages have no result yet
			refused: int32(h.refused), duplicates: count(problem.FateDuplicate), unmatched: int32(h.unmatched)},
		departures{delivered: count(problem.FateDelivered) + count(problem.FateReplaced) + count(problem.FateMoved), rejected: count(problem.FateDeadLettered),
			expired: count(problem.FateExpired), dropped: count(problem.FateDropped), lost: int32(n.discards.undeliverable), stale: int32(h.stale)},
	}, k.since(0))
}
