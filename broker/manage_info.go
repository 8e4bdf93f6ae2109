package broker

import (
	"qdrouter/broker/queue"
	"qdrouter/broker/store"
)

// QueueInfo is the definition and statistics of a queue, for management.
type QueueInfo struct {
	Definition queue.Definition
	queue.Stats
	Producers int
	Replica   ReplicaState
	// Undeliverable is how many messages were lost because their dead-letter or expiry queue was full or did not exist.
	Undeliverable uint64
	ChargedTo     string // the user whose quotas it counts against; "" = none
	StoppedSince  int64  // Unix milliseconds at which flow control stopped the senders; 0 = not stopped

	ActiveConsumer *ConsumerInfo // see queue.Definition.SingleActiveConsumer; nil = none
}

// DeadLettered returns how many messages were rejected or reached the limit of delivery attempts.
func (i *QueueInfo) DeadLettered() uint64 { return i.Dequeued[queue.DeadLettered] }

// Expired returns how many messages were dequeued because their TTL had passed.
func (i *QueueInfo) Expired() uint64 { return i.Dequeued[queue.Expired] }

// Declared reports whether the operator has created the queue or topic. Replicas are charged to no user, so only a waypoint tells a
// declared one from a template's.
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

// QueueAt is Queue for an address as clients write it: "/orders" and "orders" name the same queue.
func (b *Broker) QueueAt(address string) (i QueueInfo, ok bool) {
	k := b.lock()
	defer k.unlock()
	return k.lookupConfigured(address).publicInfo(k)
}

// publicInfo returns the queue's statistics. ok is false if n is nil or a bridge.
func (n *node) publicInfo(k *core) (i QueueInfo, ok bool) {
	if n == nil || n.bridge != nil {
		return i, false
	}
	return n.info(k), true
}

// info returns the queue's definition and statistics. Waypoint links do not count as producers or consumers.
func (n *node) info(k *core) QueueInfo {
	i := QueueInfo{Definition: *n.q.Definition, Stats: n.q.Stats(), Producers: len(n.senders), Undeliverable: n.discards.undeliverable}
	i.Replica, i.ActiveConsumer = k.replicaState(n.q), n.activeConsumer(k)
	if n.onDemand != nil {
		i.ChargedTo = n.onDemand.User()
	}
	i.Producers -= int(n.waypoints.producers)
	i.Consumers -= int(n.waypoints.consumers)
	if i.FlowStopped || n.atCommonLimit {
		i.FlowStopped, i.StoppedSince = true, n.flowChangedAt
	} else if n.subscription.pausesForMemory() {
		i.FlowStopped, i.StoppedSince = true, n.subscription.topic.node.flowChangedAt
	}
	return i
}

// Gone returns a channel that is closed when the queue is deleted or the broker closes. If there is no such queue, the channel is
// already closed.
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
