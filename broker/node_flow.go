package broker

import "slices"

// mustStopSenders reports whether senders have to wait: the queue is above its flow threshold, memory is short, a replication log is
// backlogged, or a handover is in progress. A topic follows its subscriptions.
func (n *node) mustStopSenders(k *core) bool {
	return n.q.Stopped() || n.atCommonLimit || k.replication.blocks(n) || n.handoverDeadline != 0 || n.topic.isStoppedBySubscription(k, n)
}

// updateFlow stops or resumes the senders.
func (n *node) updateFlow(k *core) {
	if stopped := n.mustStopSenders(k); stopped != n.flowStopped {
		n.flowStopped, n.flowChangedAt = stopped, k.now
		k.opts.Flow(n.q.Definition.Name, stopped)
		if !stopped {
			n.sendWithheld(k)
		}
		if n.log != nil {
			k.replication.scheduleQueues(k)
		}
	}
}

// balanceCredit issues and revokes the credit of the queue's senders, and reports to them when it reaches or leaves a hard limit.
func (n *node) balanceCredit(k *core) {
	d := n.q.Definition
	stopped := (n.flowStopped && !d.ByOutcome && n.log == nil) || (k.diskFull && d.Durable) // requests to a replication log take no space
	n.budget.HardLimit = n.hasHardLimit()
	room := n.room(k) - int64(len(n.parked.messages))
	credit := min(room, n.roomInMemory(k))
	if n.topic != nil {
		credit = min(room, n.topic.roomToWait(k, n))
	}
	k.creditChanges = n.budget.Balance(k.creditChanges[:0], credit, stopped, k.elapsed)
	n.setAtHardLimit(k, n.budget.HardLimit && room <= 0)
	for _, s := range k.creditChanges {
		l := n.senders[s]
		l.sendCredit(k, s.Credit() == 0)
		if s.Credit() == 0 {
			l.watchLimit(k)
			l.sendWithheld(k)
		}
	}
}

// withhold delays an accept until flow control resumes. Accepts for detached senders may be dropped.
func (n *node) withhold(a *pendingAccept) {
	if len(n.withheld) == cap(n.withheld) {
		n.withheld = slices.DeleteFunc(n.withheld, func(a pendingAccept) bool { return a.l.detached })
	}
	n.withheld = append(n.withheld, *a)
}

// sendWithheld sends all outcomes that flow control has delayed, both the queue's and those of its senders' links.
func (n *node) sendWithheld(k *core) {
	withheld := n.withheld
	n.withheld = nil
	for i := range withheld {
		withheld[i].send(k)
	}
	for _, l := range n.senders {
		l.sendWithheld(k)
	}
}
