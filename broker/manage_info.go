package broker

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/broker/store"
	"qdrouter/internal/base/ordered"
	"qdrouter/internal/base/safetext"
	"qdrouter/internal/queuelink"
)

// QueueInfo is the definition and statistics of a queue, for management.
type QueueInfo struct {
	Definition queue.Definition
	queue.Stats
	Producers int
	Replica   ReplicaState
	// Undeliverable is how many messages were lost because their dead-letter or expiry address
	// could never take them.
	Undeliverable uint64
	ChargedTo     string // the user whose quotas it counts against; "" = none
	StoppedSince  int64  // Unix milliseconds at which flow control stopped the senders; 0 = not stopped

	ActiveConsumer *ConsumerInfo // the single active consumer; nil = none

	DeadLettersWaiting int    // messages that wait for the dead-letter or expiry address
	DeadLetterWait     string // why the dead letters wait

	ForwardWait      string // why the messages of a queue with forwardTo wait; "" = they do not
	ForwardRejected  int    // messages that stay because the target has rejected them
	ForwardRejection string // the target's reason for the latest rejection
}

// DeadLettered returns how many messages were rejected or reached the limit of delivery attempts.
func (i *QueueInfo) DeadLettered() uint64 { return i.Dequeued[queue.DeadLettered] }

// Expired returns how many messages were dequeued because their TTL had passed.
func (i *QueueInfo) Expired() uint64 { return i.Dequeued[queue.Expired] }

// Declared reports whether the operator has created the queue or topic. Replicas are charged to no
// user, so only Definition.Waypoint, which has routers advertise it by name, distinguishes a
// declared replica from one that a template created.
func (i *QueueInfo) Declared() bool {
	d := &i.Definition
	return i.ChargedTo == "" && (d.Subscription.Topic == "" || d.Subscription.Declared) && (d.Waypoint || d.Role == queue.Live || d.Role == queue.Log)
}

// Info is the statistics of a broker, for management.
type Info struct {
	Store                             store.Stats
	Queues, Connections, Transactions int
}

// Info returns the broker's current statistics.
func (b *Broker) Info() Info {
	k := b.lock()
	i := Info{Queues: len(k.nodes), Connections: len(k.conns), Transactions: k.openTxns}
	s := k.store
	k.unlock()
	if s != nil {
		i.Store = s.Stats()
	} else {
		i.Store.Failed = b.unavailable
	}
	return i
}

// Queues returns all queues except internal ones, sorted by name.
func (b *Broker) Queues() []QueueInfo { return b.List(AllKinds, "").Queues() }

// Queue returns the queue with the given name; ok is false if there is none, or it is internal.
func (b *Broker) Queue(name string) (i QueueInfo, ok bool) {
	k := b.lock()
	defer k.unlock()
	return k.nodes[name].publicInfo(k)
}

// QueueAt returns the definition and statistics of the queue at an address as clients write it:
// "/orders" and "orders" name the same queue.
func (b *Broker) QueueAt(address string) (i QueueInfo, ok bool) {
	k := b.lock()
	defer k.unlock()
	return k.lookupConfigured(address).publicInfo(k)
}

// publicInfo returns the queue's definition and statistics for management. ok is false if n is nil,
// or is the internal queue of a replication bridge.
func (n *node) publicInfo(k *core) (i QueueInfo, ok bool) {
	if n == nil || n.bridge != nil {
		return i, false
	}
	return n.info(k), true
}

// info returns the queue's definition and statistics. The router's own links for message-routed
// traffic do not count as producers or consumers.
func (n *node) info(k *core) QueueInfo {
	i := QueueInfo{Definition: *n.q.Definition, Stats: n.q.Stats(), Producers: len(n.senders), Undeliverable: n.discards.undeliverable}
	i.Replica, i.ActiveConsumer = k.replicaState(n.q), n.activeConsumer(k)
	i.DeadLettersWaiting, i.DeadLetterWait = n.discards.held.describe()
	i.Acquired = max(i.Acquired-int64(i.DeadLettersWaiting), 0) // waiting dead letters are acquired, but not by a consumer
	if n.onDemand != nil {
		i.ChargedTo = n.onDemand.User()
	}
	if n.forwards {
		k.forwarders[n].describe(k, &i)
	}
	i.Producers -= int(n.waypoints.producers)
	i.Consumers -= int(n.waypoints.consumers)
	if i.FlowStopped || n.atCommonLimit || n.parked.awaitsBytes(n) {
		i.FlowStopped = true
		i.StoppedSince = n.flowChangedAt
	} else if n.subscription.pausesForMemory() || n.subscription.pausesForValue() {
		i.FlowStopped = true
		i.StoppedSince = n.subscription.topic.node.flowChangedAt
	}
	return i
}

// Gone returns a channel that is closed when the queue is deleted or the broker closes. If there is
// no such queue, the channel is already closed.
func (b *Broker) Gone(name string) <-chan struct{} {
	k := b.lock()
	defer k.unlock()
	n := k.nodes[name]
	if n == nil {
		n = &node{gone: make(chan struct{})}
		close(n.gone)
	} else if n.gone == nil {
		n.gone = make(chan struct{})
	}
	return n.gone
}

// ConsumerInfo identifies a consumer to an operator. A field is empty if the broker does not know
// it.
type ConsumerInfo struct {
	Router          string // where the client is connected
	Connection      uint64 // the identity of its connection at that router
	Container, Link string
	User            string // the user as named in quotas, including the tenant
	Waypoint        bool   // the link is the router's own for message-routed traffic, which serves many clients
	Host            string // the client's network address
}

// String names the consumer in the log.
func (c ConsumerInfo) String() string {
	return fmt.Sprintf("link %q of container %q, connection %d of router %q, %s", c.Link, c.Container, c.Connection, c.Router, c.User)
}

// statedClient returns the identity of the client behind a link (such as its router, connection and
// link name), as the attaching router states it, for logs and management. It is empty for a direct
// client, and for the router's own links.
func (c *conn) statedClient(a *amqp.Attach, forClient bool) queuelink.Client {
	if forClient {
		return queuelink.ParseClient(a.Properties)
	}
	if !c.uplink || c.isWaypoint(a) {
		return queuelink.Client{}
	}
	o, _ := queuelink.CutOrigin(a.Properties)
	if o.Relayed {
		o = queuelink.Origin{}
	}
	return queuelink.Client{Router: o.Router, Connection: o.Connection, Link: a.Name}.Shortened()
}

func (c *conn) describeClient(k *core, stated queuelink.Client, link, user string, waypoint bool) ConsumerInfo {
	if !c.uplink {
		stated = queuelink.Client{Router: k.opts.Router, Connection: c.id, Container: c.e.Remote.ContainerID, Link: link}.Shortened()
	}
	return ConsumerInfo{stated.Router, stated.Connection, stated.Container, stated.Link, user, waypoint, stated.Host}
}

func (l *outLink) describe(k *core) ConsumerInfo {
	return l.s.c.describeClient(k, l.client, l.e.Name, l.linkAccount.User(), l.waypoint)
}

func (l *inLink) describe(k *core) ConsumerInfo {
	return l.s.c.describeClient(k, l.origin, l.e.Name, l.linkAccount.User(), l.waypoint)
}

// activeConsumer returns the queue's single active consumer, or nil if it has none.
func (n *node) activeConsumer(k *core) *ConsumerInfo {
	c := n.q.Active()
	if c == nil {
		return nil
	}
	info := c.Owner.(*outLink).describe(k)
	return &info
}

// A SelectiveConsumer is a consumer that has a selector or owns message groups.
type SelectiveConsumer struct {
	ConsumerInfo
	Selector string // the start of its own selector, or else of its subscription's
	Groups   int
}

// Limits of [List.SelectiveConsumers].
const (
	maxSelectiveConsumers = 1000
	maxSelectorShown      = 256 // bytes
)

// SelectiveConsumers returns up to maxSelectiveConsumers such consumers of a queue. The list must have only that queue.
func (l List) SelectiveConsumers() (list []SelectiveConsumer) {
	k := l.broker.lock()
	defer k.unlock()
	q := l.nodes[0].q
	for _, c := range q.Consumers() {
		out, isLink := c.Owner.(*outLink)
		if !isLink || out.forward != nil {
			continue
		}
		text := q.Definition.Subscription.Selector
		if out.filter != nil {
			text = out.filter.text
		}
		if len(text) > maxSelectorShown {
			text = safetext.Truncate(text, maxSelectorShown) + "..."
		}
		if (text != "" || c.HasGroups()) && len(list) < maxSelectiveConsumers {
			list = append(list, SelectiveConsumer{out.describe(k), text, c.GroupCount()})
		}
	}
	return list
}

// Kinds is a set of the kinds of nodes that management lists. Bridges and internal queues have no
// kind.
type Kinds uint8

// The kinds of nodes.
const (
	KindQueue Kinds = 1 << iota // a plain queue
	KindTopic
	KindSubscription
	KindSource // a replication log

	AllKinds = KindQueue | KindTopic | KindSubscription | KindSource
)

func (n *node) kind() Kinds {
	switch {
	case n.bridge != nil:
		return 0
	case n.topic != nil:
		return KindTopic
	case n.subscription != nil && !n.holdsRetained():
		return KindSubscription
	case n.role == queue.Log:
		return KindSource
	}
	return KindQueue
}

// A nodeIndex keeps the nodes of core.nodes sorted, so that listing needs no sort, and listing a
// tenant's nodes does not scan those of other tenants.
type nodeIndex struct {
	byName  ordered.Set[indexedNode]
	spelled ordered.Set[spelledNode] // the nodes whose name differs from their plain address, such as "/orders"
}

// An indexedNode is an entry in the sorted index of queues and topics that management lists. It has
// the kind beside the node, so that a scan need not read the node.
type indexedNode struct {
	node *node
	kind Kinds
}

// Key implements ordered.Item.
func (e indexedNode) Key() string { return e.node.q.Definition.Name }

// A spelledNode is an index entry that is sorted by the node's plain address instead of its name.
type spelledNode indexedNode

// Key implements ordered.Item.
func (e spelledNode) Key() string { return spelledKey(e.node.q.Definition.Name) }

func spelledKey(name string) string { return address.Plain(name) + "\x00" + name }

func (x *nodeIndex) add(n *node) {
	name, entry := n.q.Definition.Name, indexedNode{n, n.kind()}
	x.byName.Add(entry)
	if address.Plain(name) != name {
		x.spelled.Add(spelledNode(entry))
	}
}

func (x *nodeIndex) remove(name string) {
	x.byName.Delete(name)
	x.spelled.Delete(spelledKey(name))
}

// A List is a selection of a broker's queues, topics and subscriptions for management, sorted by
// name. Its members are fixed, and their statistics are read on request. One that has been deleted
// meanwhile has no messages.
type List struct {
	broker *Broker
	nodes  []*node
}

// List returns the nodes of some kinds whose name or address starts with prefix.
func (b *Broker) List(kinds Kinds, prefix string) List {
	l := List{broker: b}
	k := b.lock()
	defer k.unlock()
	for e := range k.index.byName.WithPrefix(prefix) {
		if e.kind&kinds != 0 {
			l.nodes = append(l.nodes, e.node)
		}
	}
	if prefix == "" {
		return l
	}
	sorted := len(l.nodes)
	for e := range k.index.spelled.WithPrefix(prefix) {
		if e.kind&kinds != 0 && !strings.HasPrefix(e.node.q.Definition.Name, prefix) {
			l.nodes = append(l.nodes, e.node)
		}
	}
	if len(l.nodes) > sorted {
		slices.SortFunc(l.nodes, func(a, b *node) int { return strings.Compare(a.q.Definition.Name, b.q.Definition.Name) })
	}
	return l
}

// ListOne returns a list of the node with exactly that name. It is empty unless the node exists and
// has one of the kinds.
func (b *Broker) ListOne(kinds Kinds, name string) List {
	k := b.lock()
	defer k.unlock()
	if n := k.nodes[name]; n != nil && n.kind()&kinds != 0 {
		return List{b, []*node{n}}
	}
	return List{broker: b}
}

// Len returns the number of nodes.
func (l List) Len() int { return len(l.nodes) }

// Slice returns the nodes from index from up to, and without, index to.
func (l List) Slice(from, to int) List { return List{l.broker, l.nodes[from:to]} }

// Queues returns the definition and statistics of each node in the list.
func (l List) Queues() []QueueInfo {
	list := make([]QueueInfo, 0, len(l.nodes))
	l.each(func(k *core, n *node) { list = append(list, n.info(k)) })
	return list
}

// each calls f for the nodes in order. It holds the broker's lock, and yields it at intervals
// between calls.
func (l List) each(f func(*core, *node)) {
	k, y := l.broker.lockYielding()
	defer k.unlock()
	for _, n := range l.nodes {
		f(k, n)
		k.work++
		y.yieldIfDue()
	}
}

// TopicInfo is the definition and statistics of a topic, for management. Count and Size are the
// sums over its subscriptions.
type TopicInfo struct {
	QueueInfo
	Subscriptions int
	Published     uint64 // the number of messages published
	Retained      int64  // the number of retained values, which Count omits
}

// SubscriptionInfo is the definition and statistics of a subscription, for management.
type SubscriptionInfo struct {
	QueueInfo
	Idle time.Duration // how long it has had no consumer, at most since the broker started
}

// Topics returns all topics, sorted by name.
func (b *Broker) Topics() []TopicInfo { return b.List(KindTopic, "").Topics() }

// Topics returns the definition and statistics of each topic in the list.
func (l List) Topics() []TopicInfo {
	list := make([]TopicInfo, 0, len(l.nodes))
	l.each(func(k *core, n *node) {
		if n.topic == nil {
			return
		}
		i := TopicInfo{QueueInfo: n.info(k), Subscriptions: n.topic.countSubscribers(), Published: n.topic.published}
		i.FlowStopped = n.flowStopped
		for _, s := range n.topic.all() {
			stats := s.q.Stats()
			if s.holdsRetained() {
				i.Retained = stats.Count
				continue
			}
			i.Count = i.Count + stats.Count
			i.Size = i.Size + stats.Size
		}
		list = append(list, i)
	})
	return list
}

// Subscriptions returns the definition and statistics of each subscription in the list.
func (l List) Subscriptions() []SubscriptionInfo {
	list := make([]SubscriptionInfo, 0, len(l.nodes))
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
