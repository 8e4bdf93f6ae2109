package broker

import (
	"slices"

	"qdrouter/internal/problem"
)

// drops adds a finding if the queue keeps dropping a large share of its messages for lack of
// an expiry or dead-letter address (MG 18.15). The finding is a warning, unless the queue's own
// TTL explains the drops. It is omitted if losses has added one that is as severe.
func (j *judgement) drops() {
	d := j.n.past.drops
	if d == nil {
		return
	}
	all, lasts := d.window.Read(j.k.since(0))
	if !lasts {
		return
	}
	unplanned := all
	if j.d.SetsTTL() {
		unplanned.Expired = 0
	}
	severity := warningUnless(!unplanned.IsLarge())
	if slices.ContainsFunc(j.found, func(f problem.Finding) bool {
		return (f.Kind == problem.MessagesRejected || f.Kind == problem.MessagesExpired) && f.Severity >= severity
	}) {
		return
	}
	reasons := problem.Drops{problem.DropExpired: all.Expired, problem.DropRejected: all.Rejected, problem.DropDeliveryLimit: all.DeliveryLimit}
	j.add(problem.QueueDrops, string(problem.QueueDrops), severity, "The %s has dropped %d of its last %s: %s", j.label(), all.Sum(), messages(all.Left), reasons)
}
