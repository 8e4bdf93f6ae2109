package broker

import (
	"cmp"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker/internal/quota"
	"qdrouter/broker/queue"
	"qdrouter/internal/problem"
	"qdrouter/internal/selector"
)

// A subscription is the state that ties a subscription's queue to its topic: its selector, whether
// it stops the publishers, and when it expires without a consumer.
type subscription struct {
	n            *node
	topic        *topic
	audience     *audience
	index        int                // the position in audience.subscriptions; -1 once the subscription is removed
	room         int64              // how many more messages fit; the sort key of audience.subscriptions, set by updateRoom
	serial       uint64             // numbers the broker's subscriptions in the order of their creation
	unindex      func()             // removes the subscription from audience.index
	selector     *selector.Selector // filters the published messages; nil = every message matches
	selectorText string
	stopped      bool        // the subscription stops publishers, and is counted in audience.stopped
	storing      bool        // the subscription's creation is not committed yet
	short        bool        // the subscription is near a quota, so it pauses its publishers; see isShortOfMemory
	hasMissed    bool        // mayMiss has logged a missed message during the consumer's current absence
	idleSince    int64       // core.elapsed+1 when it lost its last consumer, or was loaded; 0 while it has or expects one
	keepUntil    int64       // core.elapsed before which it does not expire, because a client was told to try again
	resumedBy    *amqp.Link  // the latest direct link that attached without a source, until the subscription is idle
	createdBy    string      // the id of the attach that created it, until another link attaches; it is not stored
	burst        *burst      // the burst that it waits for, until it has delivered after the end; nil = none
	expiry       *time.Timer // deletes the unused subscription; nil unless it is idle and can expire

	createdAt       int64  // core.elapsed when the subscription was created or loaded
	publishedBefore uint64 // the topic's count of published messages at createdAt

	catchUpState

	backlog        quota.Backlog
	payer          string      // the user whose limit on selector evaluation per message applies to this subscription
	missed         *amqp.Error // why it has missed a message, until a consumer is notified; it is not stored
	nextMissReport int64       // core.elapsed from which a consumer is notified again
}

// A subscriptionKey identifies a durable or shared subscription, whatever its topic.
type subscriptionKey struct {
	tenant, client, name string
	durable              bool
}

func keyOf(s *queue.Subscription) subscriptionKey {
	return subscriptionKey{s.Tenant, s.Client, s.Name, s.Durable}
}

func (s *subscription) stopExpiry() {
	if s.expiry != nil {
		s.expiry.Stop()
		s.expiry = nil
	}
}

// service passes a subscription's flow state on to its topic, and starts or stops its expiry timer.
// It deletes the subscription if it is the empty replica of a deleted one, or has had no consumer
// for the topic's ExpirySeconds.
func (s *subscription) service(k *core) {
	n := s.n
	if s.index < 0 {
		return
	}
	if k.replicaState(n.q) == ReplicaOrphaned { // a promotion must not bring back a subscription that its client has ended
		n.delete(k)
		return
	}
	if n.q.Definition.Subscription.Selector != s.selectorText {
		s.indexSelector()
		n.updateCharge(k)
	}
	t := s.topic.node
	s.catchUp(k)
	s.short = s.isShortOfMemory(k, quota.Usage{})
	if s.short {
		s.logShortage(k)
	}
	if t != nil && t.parked.awaitedSubscription() == n {
		s.topic.retryAt = 0
	}
	arriving := s.audience.wildcard != nil && n.isArriving(k) // a topic that the wildcard matches may be promoted before this subscription
	stopped := ((n.q.Stopped() || s.short || n.atCommonLimit) && n.role == queue.Live && !s.isAbandoned()) || arriving
	s.updateRoom()
	if t != nil && (stopped != s.stopped || s.audience.hasCountLimit() || len(t.parked.messages) > 0) {
		t.schedule(k)
	}
	s.setStopped(stopped)
	s.audience.wakeTopics(k)
	if n.holdsRetained() {
		s.topic.serviceValues(k)
		return
	}
	inUse := len(n.receivers) > 0 || (n.expectsConsumer(k) && !s.isAbandoned())
	if inUse || s.storing || n.role != queue.Live { // while the creation is being stored, the consumer waits to attach
		s.idleSince = 0
		s.hasMissed = false
		s.stopExpiry()
		return
	}
	if s.idleSince == 0 {
		s.idleSince = k.elapsed + 1
		s.resumedBy = nil
	}
	if t == nil || t.q.Definition.Topic.ExpirySeconds == 0 || !n.isClientSubscription() || s.expiry != nil || n.expectsConsumer(k) || k.closed || n.storeFailed(k) {
		return
	}
	const century = 100 * 365 * 24 * 3600 // seconds; a longer time would overflow
	seconds := min(t.q.Definition.Topic.ExpirySeconds, century)
	if left := max(s.idleSince-1+1000*seconds, s.keepUntil) - k.elapsed; left > 0 {
		s.serviceAfter(k, time.Duration(left)*time.Millisecond)
	} else if n.transactions == 0 && n.suspended == 0 {
		k.logIncident(n, problem.MessagesLost, problem.Info,
			"the subscription %q has had no consumer for %d seconds, and is deleted with its %d messages (subscriptionExpirySeconds)",
			n.q.Definition.Name, seconds, n.q.Stats().Count)
		n.delete(k)
	}
}

// serviceAfter sets a subscription's expiry timer, which schedules the node after delay.
func (s *subscription) serviceAfter(k *core, delay time.Duration) {
	b := k.Broker
	s.expiry = time.AfterFunc(delay, func() {
		k := b.lock()
		defer k.unlock()
		s.stopExpiry()
		if !k.closed {
			s.n.schedule(k)
		}
	})
}

// isLeftByTopic reports whether s is a subscription whose topic has moved to another site, to which
// its consumers return. s may be nil.
func (s *subscription) isLeftByTopic() bool {
	return s != nil && s.topic.node != nil && s.topic.node.role.Elsewhere()
}

// isAbandoned reports whether s is a non-durable subscription that exists only for a consumer whose
// link was lost, and which is no longer awaited. Such a subscription does not stop publishers. s
// may be nil.
func (s *subscription) isAbandoned() bool {
	if s == nil {
		return false
	}
	n := s.n
	return n.absent > 0 && n.awaited == 0 && len(n.receivers) == 0 && !n.q.Definition.Subscription.Durable
}

// blocksWhenFull reports whether publishers wait for space when the subscription is full. They do
// not if its topic drops messages instead, or if it is non-durable and its lost consumer is no
// longer awaited.
func (s *subscription) blocksWhenFull() bool { return !s.audience.drops() && !s.isAbandoned() }

// mayMiss reports whether a publish skips the full subscription instead of being refused: its topic
// drops messages, or it is non-durable and its lost consumer is no longer awaited. In the second
// case it logs a warning, once for each absence of the consumer.
func (s *subscription) mayMiss(k *core) bool {
	if s.audience.drops() {
		return true
	}
	if s.isAbandoned() && !s.hasMissed {
		s.hasMissed = true
		k.logIncident(s.n, problem.MessagesLost, problem.Warning,
			"a non-durable subscription to %q is full and misses messages while its client's router is away", s.topic.name)
	}
	return s.isAbandoned()
}

// isSkippedWhenFull reports whether publishes skip the subscription s when it is full, because its
// topic has slowSubscriberPolicy drop. s may be nil.
func (s *subscription) isSkippedWhenFull() bool {
	return s != nil && s.topic.node != nil && s.topic.node.q.Definition.Topic.Drop
}

// mayPauseForMemory reports whether the subscription pauses its topic's publishers when it is near
// a quota. It must be live and charged to a user, and must not be one that misses messages when
// full.
func (s *subscription) mayPauseForMemory() bool {
	t := s.topic.node
	return s.n.onDemand != nil && t != nil && !t.q.Definition.Topic.Drop && s.n.role == queue.Live && !s.isAbandoned()
}

// pausesForMemory reports whether s is a subscription that has paused its topic for lack of memory.
// s may be nil.
func (s *subscription) pausesForMemory() bool {
	return s != nil && s.mayPauseForMemory() && (s.short || (s.topic.node.parked.awaitedSubscription() == s.n && !s.n.q.Stopped() && !s.pausesForValue()))
}

// isShortOfMemory reports whether the subscription, with its usage increased by more, would be so
// near a memory or disk quota that its publishers must pause; see [quota.Book.IsShort]. It is false
// for an empty subscription, so consuming always ends the shortage.
func (s *subscription) isShortOfMemory(k *core, more quota.Usage) bool {
	if !s.mayPauseForMemory() || s.n.q.Resident() == 0 {
		return false
	}
	return k.quotas.IsShort(&s.n.onDemand.QueueAccount, more, s.short) && !s.n.isEmpty()
}

// mayGetMemory reports whether a message for which the subscription lacks memory should wait,
// because enough may become free. takers are all the subscriptions that match the message.
func (s *subscription) mayGetMemory(k *core, in *incomingMessage, takers []*node) bool {
	p := quota.Publish{Publisher: in.l.ownAccount.User(), Copy: s.n.chargeFor(k, &in.m)}
	for _, taker := range takers {
		if taker.onDemand != nil && taker.onDemand.User() == s.n.onDemand.User() {
			p.Copies += taker.q.Footprint(&in.m)
			p.Backlog = p.Backlog || !taker.isEmpty()
		}
	}
	return k.quotas.MayWait(&s.n.onDemand.QueueAccount, p)
}

// lacksMemory reports whether the subscription's quotas are too nearly used up for a message, and
// may pause its topic. It updates the subscription's charge.
func (s *subscription) lacksMemory(k *core, in *incomingMessage) bool {
	if !s.mayPauseForMemory() {
		return false
	}
	s.n.updateCharge(k)
	more := s.n.chargeFor(k, &in.m)
	return s.isShortOfMemory(k, more) || !k.quotas.Fits(&s.n.onDemand.QueueAccount, more)
}

// logShortage names a subscription that has paused its topic for lack of memory or disk quota, once
// a minute for each topic.
func (s *subscription) logShortage(k *core) {
	if t := s.topic; k.elapsed >= t.nextShortageLog {
		t.nextShortageLog = k.elapsed + 60_000
		k.opts.Logf("the publishers of %q are paused: the subscription %q of %s is near %s; consume from it, delete it, or raise the limit",
			t.name, s.n.q.Definition.Name, cmp.Or(s.n.onDemand.User(), "a client"), k.quotas.NearestLimit(&s.n.onDemand.QueueAccount))
	}
}
