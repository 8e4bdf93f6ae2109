package broker

import (
	"qdrouter/broker/internal/traffic"
	"qdrouter/internal/problem"
)

// endTrafficInterval ends an interval of every node's traffic windows, and forgets the refusals,
// failing messages and unsubscribes that are over. Only the ticker calls it, so that a diagnosis
// does not depend on earlier ones (MG 18.14). It includes replicas, whose promotion must not make
// old losses recent.
func (k *core) endTrafficInterval(y yielder) {
	for _, n := range k.nodes {
		if total, ok := n.totalTraffic(k); ok {
			n.history().window.EndInterval(total, k.since(0))
		}
		if h := n.past; h != nil {
			h.refusal, h.failing, h.unsubscribed = h.recentRefusal(k), n.recentFailure(k), h.recentUnsubscribes(k)
		}
		k.work++
		y.yieldIfDue()
	}
}

// recentTraffic returns the node's traffic since it last worked.
func (n *node) recentTraffic(k *core) traffic.Recent {
	total, ok := n.totalTraffic(k)
	if !ok {
		return traffic.Recent{}
	}
	return n.history().window.Read(total, k.since(0))
}

// totalTraffic returns the node's totals. ok is false if no message was offered to it.
func (n *node) totalTraffic(k *core) (_ traffic.Counts, ok bool) {
	a := n.account(k)
	if a.Offered == 0 {
		return traffic.Counts{}, false
	}
	h, count := n.history(), func(fate int) int32 { return int32(a.Counts[fate]) }
	return traffic.Counts{
		Arrivals: traffic.Arrivals{Offered: int32(a.Offered) - count(problem.FateArriving) - count(problem.FateUncommitted), // parked and uncommitted messages have no result yet
			Refused: int32(h.refused), Duplicates: count(problem.FateDuplicate), Unmatched: int32(h.unmatched)},
		Departures: traffic.Departures{Delivered: count(problem.FateDelivered) + count(problem.FateReplaced) + count(problem.FateMoved), Rejected: count(problem.FateDeadLettered),
			Expired: count(problem.FateExpired), Displaced: count(problem.FateDropped), Lost: int32(n.discards.undeliverable), Stale: int32(h.stale),
			RejectedDropped: int32(a.Drops[problem.DropRejected] + a.Drops[problem.DropDeliveryLimit]), ExpiredDropped: int32(a.Drops[problem.DropExpired])},
	}, true
}

// recentRefusal returns the series of refusals, or nil if it has ended.
func (h *history) recentRefusal(k *core) *refusal {
	if h.refusal == nil || k.since(h.refusal.last) >= problem.Window {
		return nil
	}
	return h.refusal
}

// recentUnsubscribes returns the deletions of a durable subscription, or nil if they have ended.
func (h *history) recentUnsubscribes(k *core) *unsubscribes {
	if h.unsubscribed == nil || k.since(h.unsubscribed.last) >= problem.Window {
		return nil
	}
	return h.unsubscribed
}

// recentFailure returns the failing message, or nil if it has left the queue or no longer fails.
func (n *node) recentFailure(k *core) *failingMessage {
	f := n.past.failing
	if f == nil || k.since(f.last) >= problem.Window {
		return nil
	}
	if _, ok := n.q.Get(f.seq); !ok {
		return nil
	}
	return f
}
