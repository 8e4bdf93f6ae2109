package broker

import (
	"container/list"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker/internal/quota"
	"qdrouter/broker/queue"
	"qdrouter/broker/selector"
)

// A topic is a node that holds no messages. Each subscription is an ordinary queue, whose definition names the topic (QUEUE 7).

// A topic is the set of subscriptions to one name. It can exist without its node, because a store or a bridge brings queues in any
// order. A deleted node keeps its topic, which may have another node by then, so methods take the node n whose topic this is.
type topic struct {
	name            string
	node            *node // nil = none
	own             audience
	onlyOwn         [1]*audience // see topic.audiences
	wildcards       []*audience
	limiter         *audience     // see awaitWildcard; nil = none
	place           *list.Element // in the limiter's line
	wokenBy         *audience     // until its turn has ended
	passes          []*audience   // see awaitWildcard
	publishedBefore uint64        // published at the latest service
	published       uint64        // messages
	subscribed      bool          // it has had a subscription since the broker was opened
	recentSize      int64         // of the larger among the latest messages, in bytes; 0 = there was none
	owesRefusals    bool          // see isKnownToBeFull
	separated       bool          // see warnIfSeparated
	hasJob          bool          // a job publishes the oldest parked message
	proposing       bool          // a message is neither parked nor in all its subscriptions yet; see proposeCopies
	retryAt         int64         // in ticks; before then, a message that waits for memory is not tried again

	nextMissLog, nextShortageLog int64 // core.elapsed from which these are logged again
}

// A subscription is the extra state of a node whose queue is a subscription.
type subscription struct {
	n            *node
	topic        *topic
	audience     *audience
	index        int                // in audience.subscriptions; -1 once it is removed
	room         int64              // orders audience.subscriptions; see updateRoom
	serial       uint64             // a later subscription has a higher one
	unindex      func()             // removes it from audience.index
	selector     *selector.Selector // nil = every message matches
	selectorText string
	stopped      bool        // counted in audience.stopped
	storing      bool        // its declaration is not committed yet
	short        bool        // see isShortOfMemory
	hasMissed    bool        // see mayMiss
	idleSince    int64       // core.elapsed+1 when it lost its last consumer, or was loaded; 0 while it has or expects one
	keepUntil    int64       // core.elapsed before which it does not expire, because a client was told to try again
	resumedBy    *amqp.Link  // the latest direct link that attached without a source, until the subscription is idle
	createdBy    string      // the Attempt of the attach that created it, until another link attaches; it is not stored
	expiry       *time.Timer // nil unless it is idle and can expire

	backlog        quota.Backlog
	payer          string      // the user whose budget its selector uses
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

// topicIndex finds a broker's topics and subscriptions.
type topicIndex struct {
	byName     map[string]*topic
	named      map[subscriptionKey]*node
	ending     map[subscriptionKey]*node // the durable subscriptions whose deletion is not stored yet
	wildcards  wildcardIndex
	bypassed   map[*node]bool // see reportBypassedSubscriptions
	lastSerial uint64         // see subscription.serial
	lastShared uint64         // the last queue.Message.Shared
	matched    []*node        // reusable buffer for the result of topic.matchQuickly
	inService  *node          // the node that is being serviced, whose credit must follow all its audiences; nil = none
}

// ensure returns the topic of that name, and adds one without a node if there is none.
func (x *topicIndex) ensure(name string) *topic {
	if x.byName == nil {
		x.byName, x.named, x.ending = map[string]*topic{}, map[subscriptionKey]*node{}, map[subscriptionKey]*node{}
	}
	t := x.byName[name]
	if t == nil {
		t = &topic{name: name}
		t.own.owner, t.onlyOwn[0] = t, &t.own
		x.byName[name] = t
	}
	return t
}

// add registers a new node if it is a topic or a subscription, and sets n.topic or n.subscription.
func (x *topicIndex) add(n *node) {
	d := n.q.Definition
	if d.Topic.Enabled {
		n.topic = x.ensure(d.Name)
		n.topic.node = n
		n.topic.joinLine(nil) // an earlier node may not be removed yet
	}
	if s := &d.Subscription; s.Topic != "" {
		t := x.ensure(s.Topic)
		x.lastSerial++
		n.subscription = &subscription{n: n, topic: t, room: n.q.Room(), serial: x.lastSerial, payer: unknownPayer(s)}
		x.wildcards.audienceFor(t, s).add(n)
		t.subscribed = true
		if s.Name != "" && !s.Declared {
			x.named[keyOf(s)] = n
		}
	}
}

// remove undoes add. For a subscription, it also stops the expiry timer and schedules the topic's node. A topic that is left
// without node and subscriptions is dropped.
func (x *topicIndex) remove(k *core, n *node) {
	t := n.topic
	if t != nil && t.node == n {
		t.node = nil
		t.joinLine(nil)
		delete(x.wildcards.found, n)
	}
	if s := n.subscription; s != nil && s.index >= 0 {
		t = s.topic
		s.audience.remove(s)
		s.audience.wakeTopics(k)
		x.wildcards.dropIfEmpty(s.audience)
		s.stopExpiry()
		if key := keyOf(&n.q.Definition.Subscription); x.named[key] == n {
			delete(x.named, key)
		}
		if t.node != nil {
			t.retryAt = 0
			t.node.schedule(k)
		}
	}
	if t != nil && t.node == nil && t.count() == 0 && x.byName[t.name] == t {
		delete(x.byName, t.name)
	}
}

func (s *subscription) stopExpiry() {
	if s.expiry != nil {
		s.expiry.Stop()
		s.expiry = nil
	}
}

// service passes a subscription's flow state on to its topic, and starts or stops its expiry timer. It deletes the
// subscription if it is an orphaned replica, or has had no consumer for the topic's ExpirySeconds.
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
	if s.short = s.isShortOfMemory(k, quota.Usage{}); s.short {
		s.logShortage(k)
	}
	if t != nil && t.parked.awaitedSubscription() == n {
		s.topic.retryAt = 0
	}
	arriving := s.audience.wildcard != nil && n.isArriving(k) // a topic that it matches may be live here first
	stopped := ((n.q.Stopped() || s.short || n.atCommonLimit) && n.role == queue.Live && !s.isAbandoned()) || arriving
	if s.updateRoom(); t != nil && (stopped != s.stopped || s.audience.hasCountLimit() || len(t.parked.messages) > 0) {
		t.schedule(k)
	}
	s.setStopped(stopped)
	s.audience.wakeTopics(k)
	inUse := len(n.receivers) > 0 || (n.expectsConsumer(k) && !s.isAbandoned())
	if inUse || s.storing || n.role != queue.Live { // while it is stored, its consumer waits to attach
		s.idleSince, s.hasMissed = 0, false
		s.stopExpiry()
		return
	}
	if s.idleSince == 0 {
		s.idleSince, s.resumedBy = k.elapsed+1, nil
	}
	if t == nil || t.q.Definition.Topic.ExpirySeconds == 0 || !n.isClientSubscription() || s.expiry != nil || n.expectsConsumer(k) || k.closed || n.storeFailed(k) {
		return
	}
	const century = 100 * 365 * 24 * 3600 // seconds; a longer time would overflow
	seconds := min(t.q.Definition.Topic.ExpirySeconds, century)
	if left := max(s.idleSince-1+1000*seconds, s.keepUntil) - k.elapsed; left > 0 {
		s.serviceAfter(k, time.Duration(left)*time.Millisecond)
	} else if n.transactions == 0 && n.suspended == 0 {
		k.opts.Logf("the subscription %q has had no consumer for %d seconds, and is deleted with its %d messages (subscriptionExpirySeconds)",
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

// deleteSubscriptions deletes the subscriptions of a topic that is being deleted.
func (t *topic) deleteSubscriptions(k *core) {
	for _, s := range t.all() {
		s.delete(k)
	}
}

// updateSubscriptions gives a topic's subscriptions the settings of its new definition d, and restarts their expiry timers. It
// stops at the first update that fails or is not done. Unless it fails, call it again until it is done.
func (t *topic) updateSubscriptions(k *core, d *queue.Definition) (done bool, err error) {
	for _, s := range t.all() {
		s.subscription.stopExpiry()
		s.schedule(k)
		was := s.q.Definition
		next := d.ForSubscription(was.Name, was.Subscription)
		next.Durable = was.Durable
		if done, err := s.update(k, next); !done || err != nil {
			return done, err
		}
	}
	return true, nil
}

// detachSubscribers ends the non-durable subscriptions of a topic that has moved to another site. The durable ones move with it.
// t may be nil.
func (t *topic) detachSubscribers(k *core, n *node) {
	e := n.checkRole(amqp.RoleReceiver, false)
	if t == nil || e == nil {
		return
	}
	for _, s := range t.all() {
		if s.q.Definition.Subscription.Durable {
			continue
		}
		for l := range s.receivers {
			l.detachWithError(k, asTemporary(e, l.forClient))
		}
	}
}

// isLeftByTopic reports whether s is a subscription whose topic has moved to another site, to which its consumers return. s may be nil.
func (s *subscription) isLeftByTopic() bool {
	return s != nil && s.topic.node != nil && s.topic.node.role.Elsewhere()
}

// TopicInfo is the definition and statistics of a topic, for management. Count and Size are the sums over its subscriptions.
type TopicInfo struct {
	QueueInfo
	Subscriptions int
	Published     uint64 // messages
}

// SubscriptionInfo is the definition and statistics of a subscription, for management.
type SubscriptionInfo struct {
	QueueInfo
	Idle time.Duration // how long it has had no consumer, at most since the broker started
}

// Topics returns all topics, sorted by name.
func (b *Broker) Topics() []TopicInfo { return b.List(KindTopic, "").Topics() }

// Topics reads those of the nodes that are topics.
func (l List) Topics() (list []TopicInfo) {
	l.each(func(k *core, n *node) {
		if n.topic == nil {
			return
		}
		i := TopicInfo{QueueInfo: n.info(k), Subscriptions: n.topic.count(), Published: n.topic.published}
		i.FlowStopped = n.flowStopped
		for _, s := range n.topic.all() {
			stats := s.q.Stats()
			i.Count, i.Size = i.Count+stats.Count, i.Size+stats.Size
		}
		list = append(list, i)
	})
	return list
}

// Subscriptions returns all subscriptions, sorted by the names of their queues.
func (b *Broker) Subscriptions() []SubscriptionInfo {
	return b.List(KindSubscription, "").Subscriptions()
}

// Subscriptions reads those of the nodes that are subscriptions.
func (l List) Subscriptions() (list []SubscriptionInfo) {
	l.each(func(k *core, n *node) {
		if n.subscription == nil {
			return
		}
		i := SubscriptionInfo{QueueInfo: n.info(k)}
		if since := n.subscription.idleSince; since != 0 {
			i.Idle = time.Duration(k.elapsed+1-since) * time.Millisecond
		}
		list = append(list, i)
	})
	return list
}
