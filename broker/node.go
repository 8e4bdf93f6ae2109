package broker

import (
	"qdrouter/broker/internal/quota"
	"qdrouter/broker/queue"
	"qdrouter/internal/selector"
)

// A node is a queue or topic together with its links and delivery state.
type node struct {
	q         *queue.Queue
	lastBatch *batch // the latest store batch that involves this queue, while it is pending

	// The small fields are adjacent to avoid padding, because an idle queue may use only 2 KB in
	// all.
	pendingBatches int32      // uncommitted store batches that involve this queue
	transactions   int32      // open transactions that use the queue; they keep it from deleting itself
	suspended      int32      // operations in progress whose partial effect consumers must not see
	nextLossLog    int32      // the second of core.elapsed from which a lost message is logged again
	role           queue.Role // the role that the links reflect; applyRoleChange updates it from the definition
	scheduled      bool       // node.service runs before the lock is released; it is in core.scheduledNodes
	timed          bool       // the ticker checks the node; it is in core.timedNodes
	deferred       bool       // the node has work left for a background goroutine; it is in core.deferredNodes
	postponed      bool       // a background job will run node.service; see postponeService
	loading        bool       // payloads are being read for consumers
	// unclassified is set for a recovered or replicated queue until classifyQueues has determined
	// whether a template created it.
	unclassified        bool
	updatedFromTemplate bool // a template created the queue, and an operator has updated it since
	isAnchor            bool // the node represents a replicated template, and has no links or messages
	forwards            bool // the node forwards its messages, and has an entry in core.forwarders
	listing             listingState
	atHardLimit         bool // the queue is at maxCount and never pauses senders by count, as last reported to limitWatchers
	isOverfilled        bool // a sender may be allowed to exceed the queue's limits; see inLink.overfills
	flowStopped         bool // flow control has stopped the senders
	// atCommonLimit is set while the queue pauses its senders, or its topic, because all queues
	// together are near the broker's maxMemory.
	atCommonLimit bool
	// hasUnclaimedOffers means that a consumer has detached or was paused, so messages that a
	// cluster has stored as about to be delivered may have no consumer. A new leader would mark
	// them as redelivered; see retractOffers.
	hasUnclaimedOffers bool

	gone chan struct{} // closed when the queue is deleted; nil until Broker.Gone is called

	waypoints struct{ producers, consumers int32 } // the router's own links, which do not count as clients

	uncommitted uncommittedBytes

	onDemand *onDemand   // the queue's quota accounting; nil unless a client has created the queue
	share    quota.Share // a declared queue's part of the broker's memory usage; see countDeclared

	topic        *topic        // the topic's subscriptions; nil unless the node is a topic
	subscription *subscription // the queue's topic and selector; nil unless the queue is a subscription

	absent int32 // lost links that a router may resume; they count as links for the lifetime policy
	// awaited counts the consumers with lost links that must reattach, or report the messages that
	// their clients hold, before the queue delivers again.
	awaited int32

	budget  queue.Budget
	parked  parkedMessages
	senders map[*queue.Sender]*inLink // exactly the attached links that send to the queue
	// limitWatchers are the links of anonymous senders whose routers are notified when the queue
	// becomes full or has space again; see inLink.watchLimit.
	limitWatchers []*inLink
	flowChangedAt int64           // Unix milliseconds at which flowStopped last changed
	withheld      []pendingAccept // accepts delayed by flow control, for senders that credit cannot stop

	discards discardState
	past     *history // counters for diagnosis; nil until node.history allocates them

	receivers map[*outLink]struct{} // exactly the attached links that receive; without any, only a transaction or the store holds acquired messages
	ready     *readyConsumers       // the consumers that have credit; allocated on first use, and nil without receivers
	signer    *selector.Signer      // summarizes messages for fast skipping; nil until a consumer has a selector

	wake *wakeTimer // fires when the next delayed message is due; nil until a message is delayed

	returns returningMessages

	handoverDeadline int64           // core.elapsed by which the queue is handed over to its replica; 0 = no handover
	log              *replicationLog // the state of a replication source; nil unless the role is queue.Log
	bridge           *bridge         // fetches another site's replication events; nil unless the role is queue.Bridging
}

// schedule marks the queue as changed, so that its flow control, expiry and dispatch (node.service)
// run before the broker's lock is released.
func (n *node) schedule(k *core) {
	if !n.scheduled {
		n.scheduled = true
		k.scheduledNodes = append(k.scheduledNodes, n)
	}
}

// service brings the node up to date after any change: it applies flow control, expires messages,
// issues credit to senders, dispatches messages to consumers, and deletes the queue if its lifetime
// policy says so. A topic with many wildcard subscriptions may postpone this work to a background
// job.
func (n *node) service(k *core) {
	if n.handoverDeadline != 0 {
		k.replication.tryCompleteHandovers(k)
	}
	if n.role != n.q.Definition.Role {
		n.applyRoleChange(k)
	}
	if n.role == queue.Copy && !n.q.Gone() {
		n.followParent(k)
	}
	n.reportOrphaned(k)
	if n.isAnchor && !n.q.Gone() {
		serviceAnchor(k, n)
	}
	if n.topic.mustWaitForWildcards(k, n) {
		n.postponeService(k)
		return
	}
	k.inService = n
	n.parked.unpark(k, n)
	n.topic.refuseIfFull(k, n)
	n.applyCommonLimit(k)
	n.updateFlow(k)
	if n.log != nil {
		n.log.continueSync(k)
	}
	if n.subscription != nil {
		n.subscription.reportMiss(k)
	}
	n.discards.retryHeld(k, n)
	n.discards.expire(k, n)
	n.balanceCredit(k)
	n.reviewForwarding(k)
	if n.log != nil {
		n.log.dispatch(k)
	} else {
		n.dispatch(k)
	}
	n.discards.startReads(k, n)
	n.retractOffers(k)
	n.updateCharge(k)
	n.applyLifetimePolicy(k)
	if n.subscription != nil {
		n.subscription.service(k)
	} else if n.topic != nil {
		n.topic.awaitWildcard(k, n)
	}
	k.inService = nil
	if !n.timed && n.needsTicks() {
		n.timed = true
		k.timedNodes = append(k.timedNodes, n)
	}
}

// needsTicks reports whether the ticker must check the node: for message expiry, for the
// acknowledgement time-out, or for one of the reasons of needsPolling.
func (n *node) needsTicks() bool {
	return !n.q.Gone() && ((n.role == queue.Live && n.q.NextExpiry() != 0) || n.timesAcks() || n.needsPolling())
}

// needsPolling reports whether the queue waits for something that does not wake it, and so must be
// rechecked at every tick: a handover deadline, credit to rebalance, memory that other queues may
// release, disk space, the destination of a dead letter, or the time to report a missed message.
func (n *node) needsPolling() bool {
	s := n.subscription
	return n.handoverDeadline != 0 || n.atCommonLimit || n.budget.Waits() || n.parked.awaitedSubscription() != nil || n.discards.held != nil ||
		n.parked.awaitsQuota() || n.parked.oldestVerdict().NeedsPolling() || (s != nil && (s.short || (s.missed != nil && len(n.receivers) > 0)))
}

// removeMessage proposes to dequeue a message, schedules the node, and returns the batch that holds
// the operation. durable says whether the message is durable.
func (n *node) removeMessage(k *core, seq queue.Seq, durable bool, r queue.Reason) *batch {
	if r == queue.Expired {
		n.forgetReceived(k)
	}
	b := k.batchFor(n, durable)
	b.ops = n.q.Remove(b.ops, seq, r)
	n.schedule(k)
	return b
}

// deferService has a background goroutine continue the queue's dispatch and other pending work
// (node.service) after other goroutines have had a chance to take the lock.
func (n *node) deferService(k *core) {
	if n.deferred {
		return
	}
	n.deferred = true
	k.deferredNodes = append(k.deferredNodes, n)
	select {
	case k.wakeDeferred <- struct{}{}:
	default:
	}
}

// storeFailed reports whether the queue is durable and the store has failed, so that its contents
// are unknown.
func (n *node) storeFailed(k *core) bool { return k.storeErr != nil && n.q.Definition.Durable }

func (n *node) isEmpty() bool { return n.q.IsEmpty() }

// isClientSubscription reports whether n is a subscription that clients reach through its topic.
func (n *node) isClientSubscription() bool {
	return n.subscription != nil && !n.q.Definition.Subscription.Declared
}
