package broker

import (
	"cmp"
	"slices"

	"qdrouter/address"
	"qdrouter/broker/queue"
)

// A topic moves between sites with its durable subscriptions, and a template with its queues and topics (QUEUE 2.12). The source hands
// over the whole family, and the promoted site takes the members that it learns of late.

// parentOf returns the node with which a replicated queue moves: the topic of a subscription, or the anchor of a template. It returns nil
// if there is none.
func (k *core) parentOf(d *queue.Definition) *node {
	if d.Events != queue.AllEvents || (d.Waypoint && !d.Subscription.Declared) || isAnchor(d) {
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

// root returns the head of the node's family.
func (n *node) root(k *core) *node {
	if parent := k.parentOf(n.q.Definition); parent != nil && parent.q.Definition.Role == n.q.Definition.Role {
		return parent.root(k)
	}
	return n
}

// children returns the nodes whose parent is n.
func (n *node) children(k *core) (all []*node) {
	isChild := func(c *node) bool { return k.parentOf(c.q.Definition) == n }
	if n.topic != nil {
		return slices.DeleteFunc(n.topic.all(), func(c *node) bool { return !isChild(c) })
	}
	if !n.isAnchor {
		return nil
	}
	for _, c := range k.nodes {
		if isChild(c) {
			all = append(all, c)
		}
	}
	return all
}

// family returns the node's descendants that have its role, and then the node. A topic thus comes after its subscriptions.
func (n *node) family(k *core) (all []*node) {
	for _, c := range n.children(k) {
		if c.q.Definition.Role == n.q.Definition.Role {
			all = append(all, c.family(k)...)
		}
	}
	return append(all, n)
}

// followParent moves the replica n on if it is late: its family is live here. Like any other, it asks for its handover once it is
// complete, with its own descendants. Whatever is meant for it waits until then; see isArriving.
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
			topic.schedule(k) // it may have waited for this subscription's sync
		}
		return
	case topic != nil && state != ReplicaOrphaned: // it cannot wait, because its topic takes messages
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

// isArriving reports whether n is a replica that becomes live without a further command: it or its family has been promoted, or
// waits for a handover. The publishers of a wildcard's topics wait for such a replica, and so do dead letters.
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

// blocksTemplate reports whether n is the empty replica of a deleted queue or topic, whose name a template would create here.
func (n *node) blocksTemplate(k *core) bool {
	if k.replicaState(n.q) != ReplicaOrphaned || n.subscription != nil || n.isAnchor || (n.topic != nil && n.topic.count() > 0) {
		return false
	}
	t, ok := k.templates.Match(address.Plain(n.q.Definition.Name))
	return ok && !t.Unlisted && k.checkTemplateSite(t) == nil
}

// inherits reports whether a queue belongs to a family that is live here because it was promoted from a bridge.
func (k *core) inherits(bridge string, d *queue.Definition) bool {
	parent := k.parentOf(d)
	if parent == nil || parent.q.Definition.Role != queue.Live {
		return false
	}
	return parent.q.Definition.Feed.Bridge == bridge || k.inherits(bridge, parent.q.Definition)
}

// families implements [replica.Families] for one bridge.
type families struct {
	k      *core
	bridge string
}

func (f families) HasParent(d *queue.Definition) bool { return f.k.parentOf(d) != nil }
func (f families) Inherits(d *queue.Definition) bool  { return f.k.inherits(f.bridge, d) }
func (f families) IsAnchor(d *queue.Definition) bool  { return isAnchor(d) }

// Yields prefers the anchor that was promoted later or, failing that, was created first. A site that cannot be followed always yields.
func (f families) Yields(ours *queue.Queue, theirs queue.Seq, origin string) bool {
	logs := f.k.replication.logs
	return len(logs) == 0 || cmp.Or(cmp.Compare(ours.Next()/queue.EpochLength, theirs/queue.EpochLength), cmp.Compare(theirs, ours.Next()),
		cmp.Compare(origin, logs[0].q.Definition.Feed.Origin)) < 0
}
