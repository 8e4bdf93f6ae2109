package broker

import (
	"cmp"
	"math"
	"slices"

	"qdrouter/internal/queuelink"
)

// mustStopSenders reports whether senders have to wait: the queue is above its flow threshold,
// memory is short, a replication log is backlogged, or a handover to another site is in progress. A
// topic follows its subscriptions.
func (n *node) mustStopSenders(k *core) bool {
	return n.q.Stopped() || n.parked.awaitsBytes(n) || n.lacksResources(k) || n.topic.isStoppedBySubscription(k, n)
}

// lacksResources reports whether senders have to wait however much space the queue has: the broker
// is near maxMemory, replication is too far behind, or the queue is being handed over to another
// site.
func (n *node) lacksResources(k *core) bool {
	return n.atCommonLimit || k.replication.blocks(n) || n.handoverDeadline != 0
}

// updateFlow records whether flow control stops the queue's senders now, and reports a change to
// Options.Flow. When flow resumes, it sends the outcomes that were delayed.
func (n *node) updateFlow(k *core) {
	if stopped := n.mustStopSenders(k); stopped != n.flowStopped {
		n.flowStopped = stopped
		n.flowChangedAt = k.now
		k.opts.Flow(n.q.Definition.Name, stopped)
		if !stopped {
			n.sendWithheld(k)
		}
		if n.log != nil {
			k.replication.scheduleQueues(k)
		}
	}
}

// capacity returns for how many messages the queue has room, how much credit it can give for them,
// and whether it must give none.
func (n *node) capacity(k *core) (room, credit int64, stopped bool) {
	room = n.room(k) - int64(len(n.parked.messages))
	return room, min(room, n.roomInMemory(k), n.parked.roomToWait(k, n)), n.stopsCredit(k)
}

// balanceCredit issues and revokes the credit of the queue's senders, according to its free space.
// If the queue never pauses senders by count, it also notifies the routers of anonymous senders
// when it becomes full or has space again.
func (n *node) balanceCredit(k *core) {
	n.budget.HardLimit = n.hasHardLimit()
	room, credit, stopped := n.capacity(k)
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
	n.lendCredit(k)
	n.lendToMoves(k)
}

// withhold delays an accept until flow control resumes. Accepts for detached senders may be
// dropped.
func (n *node) withhold(k *core, a *pendingAccept) {
	if k.withholding == nil {
		k.withholding = map[*node]struct{}{}
	}
	k.withholding[n] = struct{}{}
	if len(n.withheld) == cap(n.withheld) {
		n.withheld = slices.DeleteFunc(n.withheld, func(a pendingAccept) bool { return a.l.detached })
	}
	n.withheld = append(n.withheld, *a)
}

// sendWithheld sends all outcomes that flow control has delayed, both the queue's and those of its
// senders' links.
func (n *node) sendWithheld(k *core) {
	withheld := n.withheld
	n.withheld = nil
	delete(k.withholding, n)
	for i := range withheld {
		withheld[i].send(k)
	}
	for _, l := range n.senders {
		l.sendWithheld(k)
	}
}

// hasHardLimit reports whether the queue has a maxCount and is set never to pause its senders by
// count.
func (n *node) hasHardLimit() bool {
	d := n.q.Definition
	return d.MaxCount > 0 && d.FlowStopCount == 0 && !d.Topic.Retain
}

// mayWait reports whether the link's latest message may wait for space in n, instead of getting the
// outcome of its limit policy. A forwarded message always may. Any other must be within its credit,
// and may not wait if its sender is anonymous, no other shard has space, and the queue never pauses
// its senders by count.
func (l *inLink) mayWait(n *node) bool {
	return l.forward != nil || (l.inCredit && !(l.sender.Refusable && n.hasHardLimit()))
}

// watchLimit has the router of an anonymous sender notified when the link's queue is full at its
// hard limit (a maxCount without flow control), now or later, and once more when the queue has
// space again. Other links are not notified, so idle senders add no cost to a message (QUEUE 3.5).
func (l *inLink) watchLimit(k *core) {
	if l.reportsFull && l.watcherPosition == 0 {
		l.n.limitWatchers = append(l.n.limitWatchers, l)
		l.watcherPosition = len(l.n.limitWatchers)
		l.reportFull(k)
	}
}

// unwatchLimit stops notifying the link about its queue's hard limit. The last of the queue's
// limitWatchers takes the link's position.
func (l *inLink) unwatchLimit() {
	if l.watcherPosition == 0 {
		return
	}
	watchers := l.n.limitWatchers
	last := len(watchers) - 1
	watchers[l.watcherPosition-1] = watchers[last]
	watchers[last].watcherPosition = l.watcherPosition
	l.n.limitWatchers = slices.Delete(watchers, last, last+1)
	l.watcherPosition = 0
}

// setAtHardLimit records whether the queue is full at its hard limit, and reports a change to the
// limitWatchers. When the queue has space again, links stop watching until their next message. A
// link without credit cannot send one, so it continues to watch.
func (n *node) setAtHardLimit(k *core, full bool) {
	if full == n.atHardLimit {
		return
	}
	n.atHardLimit = full
	for _, l := range slices.Backward(n.limitWatchers) {
		l.reportFull(k)
		if !full && l.sender.Credit() > 0 {
			l.unwatchLimit()
		}
	}
}

// reportFull tells the router of an anonymous sender whether the link's queue is at its hard limit.
func (l *inLink) reportFull(k *core) {
	changed := queuelink.SetFull(l.e, l.n.atHardLimit)
	if changed {
		l.s.c.markDirty(k)
	}
}

// setRefusable records the router's report of whether every other shard of the queue is full. If
// so, and this shard is at its hard limit, the link's messages that wait for space get the outcome
// of the limit policy.
func (l *inLink) setRefusable(k *core, refusable bool) {
	n := l.n
	if refusable && !l.sender.Refusable { // messages may wait at the other shards until this one is known to be full
		l.watchLimit(k)
	}
	l.sender.Refusable = refusable
	if !refusable || !n.hasHardLimit() {
		return
	}
	n.parked.unpark(k, n)
	if n.isKnownToBeFull(k) {
		n.parked.refuse(k, n, func(a *incomingMessage) bool { return a.l == l })
	}
}

// room returns how many more messages the node takes. For a topic, that is the space in its fullest
// subscription; see audiencesToCheck.
func (n *node) room(k *core) int64 {
	if n.topic == nil {
		return n.q.Room()
	}
	room := int64(math.MaxInt64)
	for _, a := range n.topic.audiencesToCheck(k, n) {
		room = min(room, a.room())
	}
	return room
}

// revokeFromRouters revokes the credit of the queue's senders that are attached through the router,
// although messages may be in flight. Unlike direct clients, routers can buffer those messages.
func (n *node) revokeFromRouters(k *core) {
	k.work += len(n.senders) / 64
	for _, l := range n.senders {
		if l.s.c.uplink && n.budget.Revoke(&l.sender, k.elapsed) {
			l.sendCredit(k, true)
			l.sendWithheld(k)
		}
	}
}

// widenWindow raises the credit window of a router's link to asked, which the router requests for a
// path with high latency. The queue's free space still limits the credit (QUEUE 3.18).
func (l *inLink) widenWindow(asked uint32) {
	if !l.s.c.uplink || l.n == nil || l.record == nil || asked <= l.record.enqueued.Window {
		return
	}
	l.record.enqueued.Window, l.record.stored.Window = asked, asked
	most := cmp.Or(l.n.q.Definition.FlowStopCount, math.MaxInt64) // messages in flight can overshoot the flow threshold by a whole window
	l.sender.Capacity = max(l.sender.Capacity, min(int64(asked), most))
}
