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

// This file provides the data for the broker's list in the queue directory, which tells routers
// where each queue and topic is hosted (QUEUE 2.2).

// storeID returns the id of the store or, without a store, the name by which routers know the
// broker. It generates an id for a store that has none, and does not wait for the commit.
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

// ListHeader returns what the broker advertises about itself in the routers' queue directory: its
// store's id, the ids and names of its replication logs, and the remote logs that its bridges
// follow.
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

// A Listing is the run-time state that routers advertise about a queue or topic in their queue
// directory, beside its definition: such as a topic's creation time, whether it has had
// subscriptions, and which queue it replicates.
type Listing struct {
	Since    int64
	Use      directory.Use
	Lineage  directory.Lineage
	Orphaned bool // the node is the replica of a deleted topic, and needs no entry
	ByName   bool // a template created the node, but clients cannot reach it through the template's entry
}

// A listingState is a condition that affects a node's entry in the queue directory. The router must
// be notified when it changes.
type listingState uint8

const (
	usualListing listingState = iota
	orphanedReplica
	shadowedAndEmpty // another broker's name hides the node; see checkShadow
	shadowedWithContent
)

func (n *node) isShadowed() bool { return n.listing >= shadowedAndEmpty }

// reportOrphaned has the router stop advertising an empty replica whose source queue was deleted,
// or advertise it again once that no longer applies.
func (n *node) reportOrphaned(k *core) {
	if orphaned := k.replicaState(n.q) == ReplicaOrphaned; orphaned != (n.listing == orphanedReplica) && n.q.Definition.Waypoint {
		n.listing = usualListing
		if orphaned {
			n.listing = orphanedReplica
		}
		k.opts.Moved(n.q.Definition.Name)
	}
}

// ListingOf returns the run-time state that routers advertise about a queue or topic in their queue
// directory, or the zero value if it does not exist.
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

// reportFirstSubscription notifies the router that the topic n has got its first subscription, so
// that the directory entries of the topic and its template show directory.Subscribed.
func (n *node) reportFirstSubscription(k *core) {
	if n.q.Definition.Waypoint || n.isShadowed() || n.isListedByName(k) {
		k.opts.Moved(n.q.Definition.Name)
	}
	if t := n.creatingTemplate(k); t != nil && k.templates.noteSubscribed(t) {
		k.opts.Moved(AnchorName(t.key()))
	}
}

// reportSubscribedReplica asks the router to review the directory entry of a topic's replica once
// the replica has a subscription. Replicas are created in any order, so the new node n may be the
// topic or its first subscription.
func (n *node) reportSubscribedReplica(k *core) {
	if s := n.subscription; s != nil && s.topic.count() == 1 && s.topic.node != nil {
		k.opts.Moved(s.topic.name)
	} else if n.topic != nil && n.topic.count() > 0 {
		k.opts.Moved(n.topic.name)
	}
}

// DurableSubscriptions returns the durable subscriptions of a topic, or of the topics that routers
// reach through a template. ok is false if the broker is closed or is not its cluster's leader.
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
			user = n.subscription.owner().QuotaUser(user) // a copy belongs to the user who is charged for it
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
					Site: n.subscription.owner().Site(),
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

// A queue's next sequence number also encodes two values, which every release thus stores and
// replicates. The high bits are the epoch; see [queue.Queue.Epoch]. In a queue that never has
// messages, such as a topic or a template's record, the low bits are the creation time.

// firstSequence returns the sequence number that a new queue skips to, or 0. The number encodes the
// creation time of a topic or template, and the promotion count (epoch) of the queue's topic or
// template.
func (k *core) firstSequence(d *queue.Definition) (s queue.Seq) {
	if (d.Topic.Enabled && d.Lifetime != queue.WithLink) || isAnchor(d) || strings.HasPrefix(d.Name, topicRecordPrefix) {
		s = queue.Seq(directory.SinceOf(k.now))
	}
	if parent := k.parentOf(d); parent != nil { // start above the numbers that a queue of the same name used at a former site
		s += queue.Seq(parent.q.Epoch()) * queue.EpochLength
	}
	return s
}

// since returns the time of a topic's creation, as [directory.Entry.Since], from the low bits of
// its sequence number. It is about 0 if an earlier release has created it.
func (n *node) since() int64 { return int64(n.q.Last() % queue.EpochLength) }

func (n *node) lineage() directory.Lineage {
	d := n.q.Definition
	if d.Events != queue.AllEvents && d.Feed.Bridge == "" {
		return directory.Lineage{}
	}
	return directory.Lineage{Queue: uint32(n.q.ID), Epoch: n.q.Epoch(), From: d.Feed.Origin, FromQueue: uint32(d.Feed.Queue)}
}

// fences reports whether another site's request to hand n over is outdated: the queue directory
// lists n, or the topic or template that it moves between sites with, with a higher promotion count
// (epoch) than both the local one and that site's queue, whose next sequence number is next. The
// directory must be asked because a recreated queue has lost its predecessor's epoch, which the
// directory still lists.
func (n *node) fences(k *core, next queue.Seq) bool {
	d := n.root(k).q.Definition
	return k.opts.ListedEpoch != nil && d.Role == queue.Live && next >= queue.EpochLength &&
		k.opts.ListedEpoch(address.Plain(d.Name)) > max(uint32(next/queue.EpochLength), n.root(k).q.Epoch())
}

// Demote hands over a queue, topic or template whose replica at another site was promoted in its
// place, as if that site had asked for it. It does nothing if the queue has been promoted beyond
// epoch since, or is no longer replicated, because the other site would lack its latest messages.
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

// feeder returns the node that must move to another site together with n, because n would otherwise
// miss the messages published to it: the topic of a subscription, or the template of a wildcard.
// Otherwise it returns n.
func (n *node) feeder(k *core) *node {
	switch s := n.subscription; {
	case n.q.Definition.Subscription.Wildcard || (n.topic != nil && len(n.topic.wildcards) > 0):
		return n.root(k)
	case s != nil && s.topic.node != nil && s.topic.node.role == n.role:
		return s.topic.node
	}
	return n
}

// lacksWaypoint reports whether n is a queue or topic that routers do not advertise under its own
// name by default, because its definition does not set Waypoint.
func (n *node) lacksWaypoint() bool {
	d := n.q.Definition
	return !d.Waypoint && n.subscription == nil && !n.isAnchor && (d.Role == queue.Live || d.Role.Elsewhere())
}

// mayBeOfTemplate reports whether a template may have created the queue or topic, and no operator
// has defined it since. The store does not record whether a template created a queue.
func (n *node) mayBeOfTemplate() bool {
	return n.lacksWaypoint() && (n.unclassified || (n.onDemand != nil && !n.onDemand.dynamic))
}

// belongsToTemplate reports whether the node's messages are routed as those of a template's queue
// or topic. Unlike mayBeOfTemplate, it also includes a template's queues and topics that an
// operator has updated, and any other topic that clients reach through a template. An operator's
// definition changes who is charged for a node, but must not change how its messages are routed.
func (n *node) belongsToTemplate(k *core) bool {
	switch {
	case !n.lacksWaypoint():
		return false
	case n.updatedFromTemplate || n.mayBeOfTemplate():
		return true
	case n.topic == nil || n.isPrivateTopic():
		return false
	}
	t, ok := k.templates.Match(address.Plain(n.q.Definition.Name))
	return ok && t.Definition.Topic.Enabled
}

// coveringTemplate returns the advertised template whose prefix matches the name of the queue or
// topic and that creates nodes of its kind, or nil. Routers reach the node through that template.
func (n *node) coveringTemplate(k *core) *Template {
	if t, ok := k.templates.Match(address.Plain(n.q.Definition.Name)); ok && !t.Unlisted && t.Definition.Topic.Enabled == (n.topic != nil) {
		return t
	}
	return nil
}

// creatingTemplate returns the advertised template that the queue or topic belongs to, or nil if it
// belongs to none.
func (n *node) creatingTemplate(k *core) *Template {
	if !n.belongsToTemplate(k) {
		return nil
	}
	return n.coveringTemplate(k)
}

// removedTemplate returns the name of the record of the removed template that the queue or topic
// belonged to. It returns "" if there is no such template, or if a current template covers the
// node.
func (n *node) removedTemplate(k *core) string {
	if k.templates.removed == nil || !n.belongsToTemplate(k) || n.coveringTemplate(k) != nil {
		return ""
	}
	record, _ := k.templates.removed[n.topic != nil].Match(address.Plain(n.q.Definition.Name))
	return record
}

// isListedByName reports whether routers must advertise a template's queue or topic under its own
// name. They must if it is live here, but no template routes clients to it: the template is
// removed, is hidden by other brokers' names, or was not promoted with it. In the first two cases,
// a topic with subscriptions is listed at all its sites, so that its publishers wait during a
// switchover.
func (n *node) isListedByName(k *core) bool {
	d := n.q.Definition
	if !n.belongsToTemplate(k) {
		return false
	}
	if d.Role != queue.Live {
		return n.topic != nil && n.topic.count() > 0 && (n.isShadowed() || n.removedTemplate(k) != "")
	}
	t := n.coveringTemplate(k)
	if t == nil {
		return n.removedTemplate(k) != ""
	}
	if n.listing == shadowedWithContent {
		return true
	}
	anchor := k.anchorOf(t)
	if anchor != nil && anchor.q.Definition.Role != queue.Live {
		return true
	}
	return d.Feed.Bridge != "" && (anchor == nil || anchor.q.Definition.Feed.Bridge == "")
}

// checkShadow asks the router whether other brokers' names hide a template's queue or topic. It is
// then listed by name while it has content: a queue's messages, or a topic's subscriptions.
func (n *node) checkShadow(k *core) {
	if n.isShadowed() {
		n.listing = usualListing
	}
	if t := n.creatingTemplate(k); t != nil && k.opts.Shadowed != nil && k.opts.Shadowed(address.Plain(n.q.Definition.Name), t.key()) {
		n.listing = n.shadowByContent()
	}
}

// followContent has the router list or withdraw a queue or topic that another broker's name hides,
// when it gets its first message or subscription or loses its last.
func (n *node) followContent(k *core) {
	if n.isShadowed() && n.listing != n.shadowByContent() {
		n.listing = n.shadowByContent()
		k.opts.Moved(n.q.Definition.Name)
	}
}

func (n *node) shadowByContent() listingState {
	if (n.topic != nil && n.topic.count() > 0) || n.q.Stats().Count > 0 {
		return shadowedWithContent
	}
	return shadowedAndEmpty
}

// isLeftover reports whether the queue or topic is to be deleted once it is empty and unused,
// because its template was removed. A node that an operator has defined since is retained. So is a
// promoted topic that a wildcard subscription matches, because its directory entry keeps the topic
// at the former site from being used.
func (n *node) isLeftover(k *core) bool {
	if !n.mayBeOfTemplate() || n.removedTemplate(k) == "" || k.templates.discardTargets[address.Plain(n.q.Definition.Name)] {
		return false
	}
	return n.topic == nil || n.q.Definition.Feed.Bridge == "" || len(n.topic.audiences(k, n)) == 1
}
