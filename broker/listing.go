package broker

import (
	"cmp"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/broker/queue"
	"qdrouter/internal/directory"
	"qdrouter/internal/files/storeid"
	"qdrouter/internal/queuelink"
)

// This file has what the broker contributes to its list in the queue directory (QUEUE 2.2).

// storeID returns the id of the store, or the host of a broker without one. It gives a store an id if it has none, and does not wait until
// that is stored.
func (k *core) storeID() string {
	if k.store == nil {
		return string(k.host())
	}
	if k.records[storeid.Record] == nil && !k.closed {
		k.declareRecord(queue.Definition{Name: storeid.Record, Durable: true, Feed: queue.Feed{Origin: storeid.New()}})
	}
	if n := k.records[storeid.Record]; n != nil {
		return n.q.Definition.Feed.Origin
	}
	return "unknown-" + string(k.host()) // the store has failed
}

// ListHeader returns the store's id and the replication logs for the broker's list.
func (b *Broker) ListHeader() (h directory.Header) {
	k := b.lock()
	defer k.unlock()
	if k.store != nil {
		h.Store = k.storeID()
	}
	for _, n := range k.replication.logs {
		h.Logs = append(h.Logs, n.q.Definition.Feed.Origin, n.q.Definition.Name)
	}
	for _, g := range k.replication.bridges {
		h.Follows = append(h.Follows, g.settings().Source)
	}
	slices.Sort(h.Logs)
	slices.Sort(h.Follows)
	return h
}

// A Listing is the part of a queue's entry in the directory that its definition does not give.
type Listing struct {
	Since    int64
	Use      directory.Use
	Lineage  directory.Lineage
	Orphaned bool // it is the replica of a deleted topic, and needs no entry
	ByName   bool // a template has created it, and it needs an entry of its own
}

// A listingState is a condition of a node whose changes the router must hear of.
type listingState uint8

const (
	usualListing listingState = iota
	orphanedReplica
	shadowedAndEmpty // see checkShadow
	shadowedWithContent
)

func (n *node) isShadowed() bool { return n.listing >= shadowedAndEmpty }

// reportOrphaned has the router withdraw a replica whose source is deleted, or list it again.
func (n *node) reportOrphaned(k *core) {
	if orphaned := k.replicaState(n.q) == ReplicaOrphaned; orphaned != (n.listing == orphanedReplica) && n.q.Definition.Waypoint {
		if n.listing = usualListing; orphaned {
			n.listing = orphanedReplica
		}
		k.opts.Moved(n.q.Definition.Name)
	}
}

// ListingOf returns the listing of a queue or topic, or the zero value if there is none.
func (b *Broker) ListingOf(name string) (l Listing) {
	k := b.lock()
	defer k.unlock()
	n := k.nodes[name]
	if n == nil {
		return l
	}
	n.checkShadow(k)
	l.Orphaned = n.topic != nil && k.replicaState(n.q) == ReplicaOrphaned
	l.Use, l.Lineage, l.ByName = n.use(), n.lineage(), n.isListedByName(k)
	if n.topic == nil {
		return l
	}
	l.Since = cmp.Or(k.records[n.removedTemplate(k)], n).since()
	if t := n.creatingTemplate(k); t != nil {
		l.Since = cmp.Or(k.templates.since(k, t), l.Since)
	}
	return l
}

func (n *node) use() directory.Use {
	if n.topic != nil && n.topic.subscribed {
		return directory.Subscribed
	}
	return directory.Unused
}

// reportFirstSubscription has the router update the use of a topic, and of its template.
func (n *node) reportFirstSubscription(k *core) {
	if n.q.Definition.Waypoint || n.isShadowed() || n.isListedByName(k) {
		k.opts.Moved(n.q.Definition.Name)
	}
	if t := n.creatingTemplate(k); t != nil && k.templates.noteSubscribed(t) {
		k.opts.Moved(AnchorName(t.key()))
	}
}

// reportSubscribedReplica has the router review the listing of a topic's replica, if n is the node that gives it its first subscription.
// Replicas arrive in any order.
func (n *node) reportSubscribedReplica(k *core) {
	if s := n.subscription; s != nil && s.topic.count() == 1 && s.topic.node != nil {
		k.opts.Moved(s.topic.name)
	} else if n.topic != nil && n.topic.count() > 0 {
		k.opts.Moved(n.topic.name)
	}
}

// DurableSubscriptions returns the durable subscriptions of a topic, or of the topics that routers reach through a template. ok is false
// if the broker is closed or is not its cluster's leader.
func (b *Broker) DurableSubscriptions(key directory.Key) (all []queuelink.Subscription, ok bool) {
	if b.Where() != nil {
		return nil, false
	}
	k := b.lock()
	defer k.unlock()
	add := func(topic *node) {
		for _, n := range topic.topic.all() {
			s, user := &n.q.Definition.Subscription, routedUser
			if n.onDemand != nil {
				user = n.onDemand.User()
			}
			grant := queuelink.Literal
			if s.Wildcard {
				grant = queuelink.Grant(s.Within)
			}
			switch client := (queuelink.TopicClient{Tenant: s.Tenant, Container: s.Client, Name: s.Name}); {
			case !s.Durable && !s.Declared:
			case n.role != queue.Live:
				all = append(all, queuelink.Subscription{Client: client, Replica: true})
			case s.Declared:
				all = append(all, queuelink.Subscription{Client: queuelink.TopicClient{Name: n.q.Definition.Name}, Topic: address.Plain(s.Topic), Declared: true})
			default:
				all = append(all, queuelink.Subscription{
					Client: client, Topic: address.Plain(s.Topic), Selector: s.Selector, NoLocal: s.NoLocal, Shared: s.Shared, User: user, Grant: grant,
				})
			}
		}
	}
	if !key.Template {
		if n := k.lookupConfigured(key.Name); n != nil && n.topic != nil {
			add(n)
		}
		return all, !k.closed
	}
	for _, topic := range k.topics.byName {
		if n := topic.node; n != nil && !n.isListedByName(k) {
			if t := n.creatingTemplate(k); t != nil && t.key() == key.Name {
				add(n)
			}
		}
	}
	return all, !k.closed
}

// A queue's next sequence number also carries two facts, which every release thus stores and replicates. Its high bits are the epoch; see
// [queue.Queue.Epoch]. If it never has messages, as a topic or a template's record, the low bits are the time of its creation.

// firstSequence returns the sequence number that a new queue skips to, or 0.
func (k *core) firstSequence(d *queue.Definition) (s queue.Seq) {
	if (d.Topic.Enabled && d.Lifetime != queue.WithLink) || isAnchor(d) || strings.HasPrefix(d.Name, topicRecordPrefix) {
		s = queue.Seq(directory.SinceOf(k.now))
	}
	if parent := k.parentOf(d); parent != nil { // above the messages of its namesake at a former site
		s += queue.Seq(parent.q.Epoch()) * queue.EpochLength
	}
	return s
}

// since returns the time of a topic's creation, as [directory.Entry.Since]. It is about 0 if an earlier release has created it.
func (n *node) since() int64 { return int64(n.q.Last() % queue.EpochLength) }

func (n *node) lineage() directory.Lineage {
	d := n.q.Definition
	if d.Events != queue.AllEvents && d.Feed.Bridge == "" {
		return directory.Lineage{}
	}
	return directory.Lineage{Queue: uint32(n.q.ID), Epoch: n.q.Epoch(), From: d.Feed.Origin, FromQueue: uint32(d.Feed.Queue)}
}

// fences reports whether the directory fences another site's queue whose next sequence number is next, in favour of this queue or its family.
// One that was created again has lost its predecessor's epoch, which the directory keeps.
func (n *node) fences(k *core, next queue.Seq) bool {
	d := n.root(k).q.Definition
	return k.opts.ListedEpoch != nil && d.Role == queue.Live && next >= queue.EpochLength &&
		k.opts.ListedEpoch(address.Plain(d.Name)) > max(uint32(next/queue.EpochLength), n.root(k).q.Epoch())
}

// Demote hands over a queue, topic or template whose replica at another site was promoted in its place, as if that site had asked for it.
// It does nothing if the queue has been promoted beyond epoch since, or is no longer replicated, because the other site would lack its latest messages.
func (b *Broker) Demote(key directory.Key, epoch uint32) {
	k := b.lock()
	defer k.unlock()
	n := k.lookupConfigured(key.Name)
	if key.Template {
		n = k.nodes[anchorPrefix+key.Name]
	}
	if n != nil && !k.closed && n.q.Epoch() <= epoch && n.q.Definition.Events == queue.AllEvents {
		if feeder := n.feeder(k); feeder.q.Epoch() <= epoch {
			n = feeder
		}
		n.startHandover(k, "the queue directory, which has a promoted replica")
	}
}

// feeder returns the node that must not stay live without n, because n would miss its messages: the topic of a subscription, or the
// template of a wildcard. Otherwise it returns n.
func (n *node) feeder(k *core) *node {
	switch s := n.subscription; {
	case n.q.Definition.Subscription.Wildcard || (n.topic != nil && len(n.topic.wildcards) > 0):
		return n.root(k)
	case s != nil && s.topic.node != nil && s.topic.node.role == n.role:
		return s.topic.node
	}
	return n
}
