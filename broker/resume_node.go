package broker

import (
	"fmt"
	"math"

	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// This file contains the effects that lost and reattached broker links have on their node.

// isVolatile reports whether n is a temporary node or a non-durable subscription.
func (n *node) isVolatile() bool {
	d := n.q.Definition
	_, _, temporary := queuelink.ParseTemporaryName(d.Name)
	return !d.Durable && (temporary || (n.subscription != nil && !d.Subscription.Durable))
}

// outlastsLeader reports whether the messages of n survive a planned change of the cluster's
// leader: n is durable, or is a temporary node or non-durable subscription, whose messages are
// handed over.
func (n *node) outlastsLeader() bool { return n.q.Definition.Durable || n.isVolatile() }

// awaitClaims pauses the deliveries of a newly promoted replica, so that the consumers from the
// former site can reattach and get back the messages that they had not settled. They are unknown
// here, so one placeholder binding represents them.
func (n *node) awaitClaims(k *core) {
	if k.uplink != nil && n.q.Stats().Count > 0 && k.resume.promoted[n] == nil {
		b := &binding{n: n}
		k.resume.promoted[n] = b
		b.setAbsent(k, true)
		b.await()
	}
}

// expectsConsumer reports whether the subscription n has a consumer whose link is lost, and that
// still has time to reattach. The subscription counts as in use meanwhile. The result is false
// after a promotion, because the consumers of the former site cannot be distinguished from new
// ones.
func (n *node) expectsConsumer(k *core) bool { return n.absent > 0 && k.resume.promoted[n] == nil }

// expectsOutcomes reports whether a consumer of n has reattached, and still has time to send the
// outcomes that its client gave during the outage.
func (n *node) expectsOutcomes(k *core) bool {
	for l := range n.receivers {
		if l.binding != nil && k.ticks < l.binding.awaitUntil && (l.expectsClaims || l.outcomes < l.claimedOutcomes) {
			return true
		}
	}
	return false
}

// AbsentConsumers returns how many consumers of a queue have lost their links in an outage, and
// still have time to return.
func (b *Broker) AbsentConsumers(name string) (count int) {
	k := b.lock()
	defer k.unlock()
	n := k.nodes[name]
	for w := range k.resume.waiting {
		if w.n == n && w.consumes && w.link == nil {
			count++
		}
	}
	return count
}

// hasConsumer reports whether a client receives from n.
func (n *node) hasConsumer() bool {
	for l := range n.receivers {
		if !l.leaving {
			return true
		}
	}
	return false
}

// lineageNames returns ids, each made of a replication log's id and a queue id, that a replicated
// queue shares with its source and its replicas. They let a link that resumes at another site
// recognize it as the same queue.
func (n *node) lineageNames(k *core) (names []string) {
	d := n.q.Definition
	if d.Feed.Origin != "" {
		names = append(names, fmt.Sprint(d.Feed.Origin, "/", d.Feed.Queue))
	}
	if d.Events == queue.AllEvents {
		for _, log := range k.replication.logs {
			names = append(names, fmt.Sprint(log.q.Definition.Feed.Origin, "/", n.q.ID))
		}
	}
	return names
}

// reachCredit returns how many of the queue's messages the ready consumers could take or skip with
// their current credit. It stops counting once that exceeds the available messages.
func (n *node) reachCredit() (credit int64) {
	const all = math.MaxInt32 // a consumer with a selector may skip any number of messages
	if n.ready != nil && n.ready.selecting > 0 {
		return all
	}
	for l := range n.ready.withoutSleepingSelectors() {
		switch {
		case l.reach == nil || l.consumer.Standby():
		case l.filter != nil:
			return all
		default:
			credit += int64(l.e.Credit())
			if credit > n.q.Available() {
				return credit
			}
		}
	}
	return credit
}

// markSuspect marks the waiting messages up to the sequence number limit as possibly delivered, and
// reports whether there are any.
func (n *node) markSuspect(k *core, limit queue.Seq) bool {
	var last queue.Seq
	for seq := range n.q.Waiting(0) {
		if seq > limit {
			break
		}
		n.q.AddSuspect(seq)
		last = seq
	}
	if last == 0 {
		return false
	}
	n.keepSuspects(k, last)
	return true
}

// keepSuspects extends the queue's stored bound on delivered sequence numbers to last, so that the
// messages up to last are marked as possibly delivered after a restart too.
func (n *node) keepSuspects(k *core, last queue.Seq) {
	if r := k.resume.reachOf(k, n); r != nil {
		r.allowed, r.proposed, r.suspects = max(r.allowed, last), max(r.proposed, last), max(r.suspects, last)
		k.ledger.put(&r.entry)
	}
}
