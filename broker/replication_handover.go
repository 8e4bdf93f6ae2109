package broker

import (
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
)

// startHandover starts to hand the queue over to its replica. The handover completes once the deliveries in flight to and from its
// clients are settled, so that none of them is duplicated.
func (n *node) giveUp(k *core, requester string) {
	if n.q.Definition.Role == queue.Live && n.leaves == 0 {
		k.opts.Logf("queue %q: handing it over to another site, at the request of %s", n.q.Definition.Name, requester)
		n.leaves = k.elapsed + leavePatience
		k.leaving = append(k.leaving, n)
		n.touch(k)
	}
}

// handoverTimeout is how many milliseconds clients have to settle their deliveries during a handover.
const leavePatience = 5000

// tryCompleteHandovers completes the handovers once no deliveries are in flight, or their deadlines have passed. They all complete
// together, because one queue may be the dead-letter queue of another.
func (k *core) mayLeave() {
	busy := func(n *node) bool {
		return (n.q.Stats().Acquired > 0 || n.pending > 0 || n.budget.Reserved() > 0) && k.elapsed < n.leaves
	}
	if i := slices.IndexFunc(k.leaving, busy); i >= 0 {
		k.leaving[0], k.leaving[i] = k.leaving[i], k.leaving[0] // so that the next call finds it at once
		return
	}
	for _, n := range k.leaving {
		if !n.dead(k) && !n.q.Gone() {
			n.leave(k)
		}
	}
	k.leaving = nil
}

func (n *node) leave(k *core) {
	n.acceptWithheld(k)
	n.leaves = 0
	k.opts.Logf("queue %q: the handover is complete; clients are refused here", n.q.Definition.Name)
	k.operate(n, true, func(ops []queue.Op) []queue.Op { return n.q.SetRole(ops, queue.Former) })
}

// applyRoleChange adopts the role in the queue's definition after a handover or promotion, and detaches the links that the new role
// does not allow.
func (n *node) changeRole(k *core) {
	n.role = n.q.Definition.Role
	k.quotas.stale = k.quotas.stale || n.unclassified
	for _, l := range n.senders {
		if e := n.refuses(amqp.RoleSender, false); e != nil {
			l.end(k, passing(e, l.forClient))
		}
	}
	for l := range n.receivers {
		if e := n.refuses(amqp.RoleReceiver, l.consumer.Browse); e != nil {
			l.end(k, passing(e, l.forClient))
		}
	}
	k.opts.Moved(n.q.Definition.Name)
}
