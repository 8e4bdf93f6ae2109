package broker

import (
	"fmt"
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
)

// serveHandovers starts the handovers that the bridge of the log has asked for. While the contents of a member of their families are still
// to be sent, they all wait and serve their clients, so that they are not divided between the sites. A queue that is promoted already cannot wait.
func (g *replicationLog) serveHandovers(k *core) {
	r := &g.handovers
	if len(r.Take) == 0 {
		return
	}
	syncing := map[*node]bool{}
	for _, s := range g.scans {
		if member := k.nodes[s.name]; member != nil && member.role == queue.Live && k.replication.covers(member.q) {
			syncing[member.root(k)] = true
		}
	}
	asked := *r
	wait := slices.ContainsFunc(asked.Take, func(name string) bool { return k.nodes[name] != nil && syncing[k.nodes[name].root(k)] })
	*r = bridgeRequest{}
	for _, name := range asked.Take {
		switch t, next := k.nodes[name], asked.Next[name]; {
		case t == nil || t.q.Definition.Events != queue.AllEvents || t.q.Succeeds(next):
		case t.fences(k, next):
		case t.q.Definition.Role == queue.Former: // announce the handover again: the replica may have seen it before it asked
			k.proposeOps(t, true, func(ops []queue.Op) []queue.Op { return t.q.SetRole(ops, queue.Former) })
		case wait && uint32(next/queue.EpochLength) <= t.q.Epoch():
			r.addHandover(name, next)
		default:
			t.startHandover(k, g.requester)
		}
	}
}

// checkJoin returns an error if the definition d would add n to a family that has left this site, or is leaving it.
func (n *node) checkJoin(k *core, d *queue.Definition) error {
	if parent := k.parentOf(d); parent != nil && k.parentOf(n.q.Definition) == nil && n.role == queue.Live &&
		(parent.role == queue.Former || parent.handoverDeadline != 0) {
		return fmt.Errorf("cannot replicate %q: it would move with its template, which has been promoted at another site", d.Name)
	}
	return nil
}

// startHandover starts to hand the queue and its family over to their replicas. The handover completes once the deliveries in flight to and from its
// clients are settled, so that none of them is duplicated.
func (n *node) startHandover(k *core, requester string) {
	if n.q.Definition.Role != queue.Live || n.handoverDeadline != 0 {
		return
	}
	for _, m := range n.family(k) {
		if m.handoverDeadline == 0 {
			k.opts.Logf("queue %q: handing it over to another site, at the request of %s", m.q.Definition.Name, requester)
			m.handoverDeadline = k.elapsed + handoverTimeout
			k.replication.handovers = append(k.replication.handovers, m)
			m.schedule(k)
		}
	}
}

// handoverTimeout is how many milliseconds clients have to settle their deliveries during a handover.
const handoverTimeout = 5000

// tryCompleteHandovers completes the handovers once no deliveries are in flight, or their deadlines have passed. They all complete
// together, because one queue may be the dead-letter queue of another.
func (x *replication) tryCompleteHandovers(k *core) {
	busy := func(n *node) bool {
		inFlight := n.q.Stats().Acquired > 0 || n.pendingBatches > 0 || n.budget.Reserved() > 0 ||
			(n.topic != nil && (n.topic.hasJob || n.topic.hasEarlierMessages(n)))
		return (inFlight && k.elapsed < n.handoverDeadline) || len(n.returns.pending) > 0 // see queue.Queue.RecordSuspects
	}
	if i := slices.IndexFunc(x.handovers, busy); i >= 0 {
		x.handovers[0], x.handovers[i] = x.handovers[i], x.handovers[0] // so that the next call finds it at once
		return
	}
	before := len(x.handovers)
	for _, n := range x.handovers[:before] { // a dead letter may have created a member since the start
		for _, c := range n.children(k) {
			c.startHandover(k, "its topic or template")
		}
	}
	if len(x.handovers) > before {
		return
	}
	for _, n := range x.handovers {
		if !n.storeFailed(k) && !n.q.Gone() {
			n.completeHandover(k)
		}
	}
	x.handovers = nil
}

// completeHandover sends the outcomes that flow control has delayed, and proposes the role Former for the queue. The replica gets
// the messages' marks in the same batch. applyRoleChange then detaches the clients.
func (n *node) completeHandover(k *core) {
	n.sendWithheld(k)
	n.handoverDeadline = 0
	k.opts.Logf("queue %q: the handover is complete; clients are refused here", n.q.Definition.Name)
	k.proposeOps(n, true, func(ops []queue.Op) []queue.Op { return n.q.SetRole(n.q.RecordSuspects(ops), queue.Former) })
}

// applyRoleChange adopts the role in the queue's definition after a handover or promotion, and detaches the links that the new role
// does not allow.
func (n *node) applyRoleChange(k *core) {
	if n.role = n.q.Definition.Role; n.role == queue.Live {
		n.awaitClaims(k)
		if !n.q.Definition.Claims { // without a handover, the other site may have delivered any message
			n.markSuspect(k, n.q.Last())
		}
	}
	if n.unclassified {
		k.quotas.classifyLater()
	}
	for _, l := range n.senders {
		if e := n.checkRole(amqp.RoleSender, false); e != nil {
			l.detachWithError(k, asTemporary(e, l.forClient))
		}
	}
	for l := range n.receivers {
		if e := n.checkRole(amqp.RoleReceiver, l.consumer.Browse); e != nil {
			if l.resumes { // its router claims the messages at the other site
				l.end = clientLost
			}
			l.detachWithError(k, asTemporary(e, l.forClient))
		}
	}
	n.topic.detachSubscribers(k, n)
	for _, c := range n.children(k) {
		c.followParent(k)
		if c.role != c.q.Definition.Role { // before the topic takes a message
			c.applyRoleChange(k)
		}
	}
	k.opts.Moved(n.q.Definition.Name)
}
