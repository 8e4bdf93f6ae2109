package broker

import "slices"

// mustStopSenders reports whether senders have to wait: the queue is above its flow threshold, a replication log is backlogged, or
// a handover is in progress.
func (n *node) stops(k *core) bool { return n.q.Stopped() || k.blocked(n) || n.leaves != 0 }

// balanceCredit issues and revokes the credit of the queue's senders.
func (n *node) balance(k *core) {
	d := n.q.Definition
	stopped := (n.stopped && !d.ByOutcome && n.log == nil) || (k.full && d.Durable) // requests to a replication log take no space
	k.changed = n.budget.Balance(k.changed[:0], n.q.Room()-int64(len(n.parked.messages)), stopped, k.elapsed)
	for _, s := range k.changed {
		l := n.senders[s]
		l.allow(k, s.Credit() == 0)
		if s.Credit() == 0 {
			l.acceptWithheld(k)
		}
	}
}

// withhold delays an accept until flow control resumes. Accepts for detached senders may be dropped.
func (n *node) withhold(a *accept) {
	if len(n.withheld) == cap(n.withheld) {
		n.withheld = slices.DeleteFunc(n.withheld, func(a accept) bool { return a.l.gone })
	}
	n.withheld = append(n.withheld, *a)
}

func (n *node) acceptWithheld(k *core) {
	withheld := n.withheld
	n.withheld = nil
	for i := range withheld {
		withheld[i].say(k)
	}
	for _, l := range n.senders {
		l.acceptWithheld(k)
	}
}
