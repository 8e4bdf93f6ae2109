package broker

import (
	"cmp"
	"fmt"
	"slices"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/queue"
)

// A topic moves between sites with its durable subscriptions, a template with its queues and
// topics, and a queue with its default dead-letter queue (QUEUE 2.12). Such a group is called a
// family. The source hands over the whole family, and the promoted site also promotes any member
// whose replica it creates only later.

// parentOf returns the node with which a replicated queue moves: the topic of a subscription, the
// source of a default dead-letter queue, or the queue that represents a template. It returns nil if
// there is none.
func (k *core) parentOf(d *queue.Definition) *node {
	if d.Events != queue.AllEvents || isAnchor(d) {
		return nil
	}
	if n := k.deadLetterSource(d.Name); n != nil && n.q.Definition.Events == queue.AllEvents && !d.Topic.Enabled {
		return n
	}
	if d.Waypoint && !d.Subscription.Declared {
		return nil
	}
	if n := k.nodes[d.Subscription.Topic]; n != nil && n.topic != nil {
		return n
	}
	if len(k.templates.inherited) == 0 {
		return nil
	}
	if t, ok := k.templates.Match(address.Plain(cmp.Or(d.Subscription.Topic, d.Name))); ok {
		return k.anchorOf(t)
	}
	return nil
}

// root returns the topmost topic or template that n moves between sites with and that has the same
// replication role, or n itself.
func (n *node) root(k *core) *node {
	if parent := k.parentOf(n.q.Definition); parent != nil && parent.q.Definition.Role == n.q.Definition.Role {
		return parent.root(k)
	}
	return n
}

// children returns the nodes that move between sites with n: a topic's subscriptions, a
// template's queues, or a queue's default dead-letter queue.
func (n *node) children(k *core) (all []*node) {
	isChild := func(c *node) bool { return k.parentOf(c.q.Definition) == n }
	if n.topic != nil {
		return slices.DeleteFunc(n.topic.all(), func(c *node) bool { return !isChild(c) })
	}
	if !n.isAnchor {
		if dead := n.deadLetterQueue(k); dead != nil && isChild(dead) {
			return []*node{dead}
		}
		return nil
	}
	for _, c := range k.nodes {
		if isChild(c) {
			all = append(all, c)
		}
	}
	return all
}

// family returns the nodes that are promoted or handed over to another site as a unit with n: its
// subscriptions, or a template's queues and topics, that have its replication role, and then n. A
// topic thus comes after its subscriptions.
func (n *node) family(k *core) (all []*node) {
	for _, c := range n.children(k) {
		if c.q.Definition.Role == n.q.Definition.Role {
			all = append(all, c.family(k)...)
		}
	}
	return append(all, n)
}

// followParent starts the promotion of the replica n if the topic or template that it moves with is
// already live at this site. Like any other replica, n requests its handover once it and its
// descendants are complete. Messages for n wait until then; see isArriving.
func (n *node) followParent(k *core) {
	d, feed, state := n.q.Definition, k.bridgeOf(n.q), k.replicaState(n.q)
	if d.Role != queue.Copy || n.storeFailed(k) {
		return
	}
	var topic *node
	if n.subscription != nil {
		topic = n.subscription.topic.node
	}
	switch {
	case !k.inherits(d.Feed.Bridge, d):
		if n.blocksTemplate(k) {
			n.delete(k)
		} else if topic != nil && d.Until == 0 && !topic.q.Definition.Claims && k.inherits(d.Feed.Bridge, topic.q.Definition) {
			topic.schedule(k) // the topic may have waited for this subscription's sync
		}
		return
	case topic != nil && state != ReplicaOrphaned: // a subscription cannot wait for a handover, because its topic already accepts messages
		n.promote(k, topic.q.Definition.Claims)
		n.applyRoleChange(k)
	case n.subscription == nil && state == ReplicaOrphaned: // the source has nothing to hand over
		n.promote(k, false)
		n.applyRoleChange(k)
	case state == ReplicaFollowing || state == ReplicaInterrupted:
		family := n.family(k)
		if slices.ContainsFunc(family, func(m *node) bool { return m.q.Definition.Until != 0 }) {
			return
		}
		for _, m := range family {
			m.claim(k, feed)
		}
	default:
		return
	}
	if feed != nil {
		feed.sendRequest(k)
	}
}

// isArriving reports whether n is a replica that becomes live without a further command: it, or the
// topic or template that it belongs to, has been promoted or waits for the other site to hand it
// over. The publishers of a wildcard's topics wait for such a replica, and so do dead letters.
func (n *node) isArriving(k *core) bool {
	d := n.q.Definition
	if d.Role != queue.Copy || n.q.Gone() || k.replicaState(n.q) == ReplicaStale {
		return false
	}
	if d.Claims || k.inherits(d.Feed.Bridge, d) {
		return true
	}
	parent := k.parentOf(d)
	return parent != nil && parent.isArriving(k)
}

// blocksTemplate reports whether n is the empty replica of a deleted queue or topic, whose name a
// template would create here.
func (n *node) blocksTemplate(k *core) bool {
	if k.replicaState(n.q) != ReplicaOrphaned || n.subscription != nil || n.isAnchor || (n.topic != nil && n.topic.count() > 0) {
		return false
	}
	t, ok := k.templates.Match(address.Plain(n.q.Definition.Name))
	return ok && !t.Unlisted && k.checkTemplateSite(t) == nil
}

// inherits reports whether a queue belongs to a topic or template that the named bridge has
// replicated from another site, and that has been promoted here. The queue's replica must then be
// promoted too.
func (k *core) inherits(bridge string, d *queue.Definition) bool {
	parent := k.parentOf(d)
	if parent == nil || parent.q.Definition.Role != queue.Live {
		return false
	}
	return parent.q.Definition.Feed.Bridge == bridge || k.inherits(bridge, parent.q.Definition)
}

// families tells one bridge's replica.Follower which queues move between sites with a topic or
// template, and whether that has been promoted here. It implements [replica.Families].
type families struct {
	k      *core
	bridge string
}

func (f families) HasParent(d *queue.Definition) bool { return f.k.parentOf(d) != nil }
func (f families) Inherits(d *queue.Definition) bool  { return f.k.inherits(f.bridge, d) }
func (f families) IsAnchor(d *queue.Definition) bool  { return isAnchor(d) }

// Yields reports whether this site's anchor (the queue that represents a replicated template) gives
// way to the other site's, whose next sequence number is theirs. The anchor that was promoted later
// wins or, failing that, the one created first. A site without a replication log always yields.
func (f families) Yields(ours *queue.Queue, theirs queue.Seq, origin string) bool {
	logs := f.k.replication.logs
	return len(logs) == 0 || cmp.Or(cmp.Compare(ours.Next()/queue.EpochLength, theirs/queue.EpochLength), cmp.Compare(theirs, ours.Next()),
		cmp.Compare(origin, logs[0].q.Definition.Feed.Origin)) < 0
}

// serveHandovers starts to hand queues over to their replicas, as the log's bridge has requested.
// While a sync is still sending the contents of a requested queue, or of one that moves with it,
// all these handovers wait and the queues serve their clients, so that they are not divided between
// the sites. A queue whose replica is already promoted does not wait.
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

// checkJoin returns an error if the definition d would add n to a replicated topic or template that
// has left this site, or is leaving it.
func (n *node) checkJoin(k *core, d *queue.Definition) error {
	if parent := k.parentOf(d); parent != nil && k.parentOf(n.q.Definition) == nil && n.role == queue.Live &&
		(parent.role == queue.Former || parent.handoverDeadline != 0) {
		return fmt.Errorf("cannot replicate %q: it would move with its template or source, which has been promoted at another site", d.Name)
	}
	return nil
}

// startHandover starts to hand the queue and its dependent subscriptions or queues over to their
// replicas. The handover completes once the deliveries in flight to and from its clients are
// settled, so that none of them is duplicated.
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

// handoverTimeout is how many milliseconds clients have to settle their deliveries while their
// queue is handed over to its replica at another site.
const handoverTimeout = 5000

// tryCompleteHandovers completes the handovers of queues to their replicas once no deliveries are
// in flight, or their deadlines have passed. They all complete together, because one queue may be
// the dead-letter queue of another.
func (x *replication) tryCompleteHandovers(k *core) {
	busy := func(n *node) bool {
		inFlight := n.q.Stats().Acquired > 0 || n.pendingBatches > 0 || n.budget.Reserved() > 0 ||
			(n.topic != nil && (n.topic.hasJob || n.topic.hasEarlierMessages(n)))
		return (inFlight && k.elapsed < n.handoverDeadline) || len(n.returns.pending) > 0 // pending requeues must finish even after the deadline; see queue.Queue.RecordSuspects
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

// completeHandover finishes moving a live queue to its replica at another site. It sends the
// outcomes that flow control has delayed, and proposes the role Former for the queue. The same
// batch tells the replica which messages may have been delivered. applyRoleChange then detaches the
// clients.
func (n *node) completeHandover(k *core) {
	n.sendWithheld(k)
	n.handoverDeadline = 0
	k.opts.Logf("queue %q: the handover is complete; clients are refused here", n.q.Definition.Name)
	k.proposeOps(n, true, func(ops []queue.Op) []queue.Op { return n.q.SetRole(n.q.RecordSuspects(ops), queue.Former) })
}

// applyRoleChange adopts the role in the queue's definition after a handover or promotion, and
// detaches the links that the new role does not allow.
func (n *node) applyRoleChange(k *core) {
	n.role = n.q.Definition.Role
	if n.role == queue.Live {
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
		if c.role != c.q.Definition.Role { // a subscription must be live before its topic accepts a message
			c.applyRoleChange(k)
		}
	}
	k.opts.Moved(n.q.Definition.Name)
}

// checkRole returns why the queue's replication role does not allow a link on which the peer has
// the given role, or nil. Browsing is allowed on every queue except internal ones.
func (n *node) checkRole(role amqp.Role, browse bool) *amqp.Error {
	d := n.q.Definition
	switch {
	case d.Role == queue.Live:
		return nil
	case d.Role == queue.Bridging:
		return errNotAllowed("%q is a bridge to another site: clients cannot use it", d.Name)
	case d.Role == queue.Log && role == amqp.RoleSender, browse:
		return nil
	case d.Role == queue.Log:
		for l := range n.receivers {
			if !l.consumer.Browse {
				return &amqp.Error{Condition: amqp.ErrCondResourceLocked, Description: fmt.Sprintf("the replicationSource %q serves one bridge, which is already attached", d.Name)}
			}
		}
		return nil
	case d.Role == queue.Former:
		return errNotAllowed("the queue %q has moved to another site, where its replica was promoted", d.Name)
	}
	return errNotAllowed("the queue %q is a replica of a queue at another site: clients can use it once it is promoted", d.Name)
}
