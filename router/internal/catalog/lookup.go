package catalog

import (
	"slices"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/access"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
)

// Lookup returns the queue, topic or template that serves a name, or nil. The result lists no
// broker if the configuration says to wait for one. A router whose configuration makes the address
// unavailable keeps its clients from another router's queue.
func (c *Catalog) Lookup(name string) *directory.Name {
	if name == "" || name == "$management" || c.isService(name) {
		return nil
	}
	if temporary := c.temporaryNode(name); temporary != nil {
		return temporary
	}
	q := c.names.Resolve(name)
	brokered, unavailable := c.host.Configured(name)
	switch {
	case q == nil && brokered:
		return &directory.Name{Key: directory.Key{Name: name}}
	case q == nil, !q.Template && unavailable && c.BrokerOf(name) == "":
		return nil
	case c.waypointsOnly && !slices.ContainsFunc(q.Holders, c.isLocal):
		return nil
	}
	return q
}

// LookupTopic returns the brokers at which a name is a topic, which may be none.
func (c *Catalog) LookupTopic(name string) *directory.Name {
	if q := c.Lookup(name); q != nil {
		return q.AsKind(true)
	}
	return &directory.Name{}
}

func (c *Catalog) isLocal(h directory.Holder) bool {
	owner, _ := h.Host.Names()
	return owner == c.home.ID
}

// Route returns the cheapest connection that leads to the broker host, or nil if there is none.
// cost is 0 for a local broker, 1 over an edge connection, and otherwise the cost of the route plus
// 1. Unless queue is "", it skips an edge router that may not host that queue.
func (c *Catalog) Route(host queuelink.Host, queue string) (best Conn, cost int32) {
	s := c.records[c.onlineRecord(host)]
	if s == nil {
		return nil, 0
	}
	for _, o := range s.origins {
		conn, through := o.conn(), int32(1)
		switch o.kind {
		case originLocal:
			through = 0
		case originUplink:
			conn = c.host.Uplink()
		case originNode:
			conn, through = o.node().Route()
			through++
		case originEdge:
			if !conn.Principal().MayHaveLinks(host, queue) {
				conn = nil
			}
		}
		if conn != nil && (best == nil || through < cost) {
			best, cost = conn, through
		}
	}
	return best, cost
}

// IsOnline reports whether there is a route to a broker.
func (c *Catalog) IsOnline(host queuelink.Host) bool {
	via, _ := c.Route(host, "")
	return via != nil
}

// OnlineHosts returns the reachable brokers to which a sender or a receiver of name must have
// links. q is the queue, topic or template that serves the name.
func (c *Catalog) OnlineHosts(q *directory.Name, name string, sender bool) []queuelink.Host {
	return slices.DeleteFunc(q.Hosts(sender), func(host queuelink.Host) bool {
		conn, _ := c.Route(host, name)
		return conn == nil
	})
}

// FailureOfHost returns why a link to the broker host will get no more answers, or nil. online
// lists the brokers that now serve the link's queue or topic.
func (c *Catalog) FailureOfHost(host queuelink.Host, online []queuelink.Host) *amqp.Error {
	switch {
	case !c.IsOnline(host):
		return &amqp.Error{Condition: queuelink.ErrLinkLost.Condition, Description: host.String() + " is unreachable"}
	case slices.Contains(online, host):
	case slices.ContainsFunc(c.names.FellowMembers(host), func(h queuelink.Host) bool { return slices.Contains(online, h) }):
		return &amqp.Error{Condition: queuelink.ErrLinkLost.Condition, Description: host.String() + " is no longer the leader"}
	}
	return nil
}

// UnreachedFor returns for how long the offline broker h has been unreachable from this router.
func (c *Catalog) UnreachedFor(h *directory.Holder) time.Duration {
	return time.Duration(c.now()-h.OfflineSince()) * time.Millisecond
}

// PathToAgent returns how to reach the management agent of another router that has a broker
// (MG 9.1). p.Agent is "" unless one of that router's brokers is online.
func (c *Catalog) PathToAgent(router string) (p access.Path) {
	n := c.host.Node(router)
	for host := range c.hostsOfRouter[router] {
		switch via, _ := c.Route(host, ""); {
		case via == nil:
		case c.home.Edge: // only the interior router knows whether the other one is an edge router
			interior := via.Principal().Container
			p = access.Path{Agent: access.InteriorAgent(interior), Relayed: interior != router, Restricted: c.names.IsRestricted()}
		case n != nil && isReachable(n):
			p.Agent = access.InteriorAgent(router)
		default:
			p.Agent = access.EdgeAgent(router)
		}
	}
	return p
}

// InUse reports whether a broker is known or expected. Any goroutine may call it.
func (c *Catalog) InUse() bool { return c.inUse.Load() }

// Version changes whenever a name may resolve differently. Any goroutine may call it.
func (c *Catalog) Version() uint32 { return c.version.Load() }

// MayServe reports whether a name may belong to a broker's queue, topic or template. Any goroutine
// may call it. It may report true for a name that the core then does not serve.
func (c *Catalog) MayServe(name string) bool {
	if c.brokered.Load() > 0 {
		if brokered, _ := c.host.Configured(name); brokered {
			return true
		}
	}
	c.mu.RLock()
	defer c.mu.RUnlock()
	covered, _ := c.names.Covers(name)
	return covered || queuelink.IsTemporary(name)
}

// QueueAt reports whether an address names a queue or topic of an embedded broker, or matches a
// template. live means that a broker lists the name itself as accepting messages, even if that
// broker is unreachable. Any goroutine may call it.
func (c *Catalog) QueueAt(key address.Key) (embedded, live bool) {
	if !c.inUse.Load() || key.Class() != address.Mobile {
		return false, false
	}
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.names.Covers(key.Text())
}

// IsNamed reports whether a broker lists the address itself, and not only a template for it.
func (c *Catalog) IsNamed(key address.Key) bool {
	return c.InUse() && key.Class() == address.Mobile && c.names.Lists(directory.Key{Name: key.Text()})
}

// IsListed reports whether a name is in a broker's list, or is about to be in that of a local
// broker.
func (c *Catalog) IsListed(name string) bool {
	return c.names.Lists(directory.Key{Name: name}) || c.BrokerOf(name) != ""
}

// IsListedAt reports whether a broker lists a queue or topic by name, and not only through a
// template.
func (c *Catalog) IsListedAt(name string, host queuelink.Host) bool {
	q := c.names.Resolve(name)
	return q != nil && !q.Template && slices.ContainsFunc(q.Holders, func(h directory.Holder) bool { return h.IsAt(host) })
}

// IsOutsider reports whether a broker is at a restricted edge router and does not host the topic.
// Such a broker must not influence the subscriptions to that topic.
func (c *Catalog) IsOutsider(host queuelink.Host, topic string) bool {
	return c.names.IsSponsored(host) && !slices.ContainsFunc(c.LookupTopic(topic).Holders, func(h directory.Holder) bool {
		return h.IsAt(host)
	})
}

// HidesSubscriptions reports whether a topic may have subscriptions that no request can reach now.
func (c *Catalog) HidesSubscriptions(topic string) bool {
	return c.LookupTopic(topic).IsIncomplete() || c.names.IsSwitchingOver(topic)
}

// MayUndoUnsubscribe reports whether a subscription to a topic could return if it were ended now,
// because a copy of it cannot be reached, or several brokers compete for the topic's messages just
// after a promotion.
func (c *Catalog) MayUndoUnsubscribe(topic string) bool {
	return c.HidesSubscriptions(topic) || c.names.IsMergingPromotedSite(c.LookupTopic(topic))
}

// A declared subscription is a queue named TOPIC::NAME. The following rules relate it to its topic
// (QUEUE 7.13).

// HasTopicOf reports whether an address has the form TOPIC::NAME for a known topic.
func (c *Catalog) HasTopicOf(name string) bool {
	topic, _, ok := queuelink.SplitDeclared(name)
	return ok && len(c.LookupTopic(topic).Holders) > 0
}

// IsGuardedBeyond reports whether a name is a declared subscription or a default dead-letter queue
// at a broker that is not the peer's own.
func (c *Catalog) IsGuardedBeyond(peer Conn, name string) bool {
	q := c.names.Resolve(name)
	if q == nil {
		return false
	}
	if queuelink.DeadLetterSource(name) == "" {
		topic, _, _ := queuelink.SplitDeclared(name)
		if t := c.names.Resolve(topic); q.Template || t == nil || !t.AsKind(true).IsTopic() {
			return false
		}
	}
	return slices.ContainsFunc(q.Holders, func(h directory.Holder) bool {
		via, _ := c.Route(h.Host, "")
		return !h.Topic && via != peer
	})
}

// PrimaryWithout returns the broker that receives the messages published to a declared
// subscription's topic, if that broker lacks the subscription. It returns "" otherwise, or if the
// local broker called broker receives them itself or does not have the topic.
func (c *Catalog) PrimaryWithout(broker, subscription string) (primary queuelink.Host) {
	topic, _, _ := queuelink.SplitDeclared(subscription)
	if primary = c.OtherPrimary(broker, topic); primary == "" || c.IsListedAt(subscription, primary) {
		return ""
	}
	return primary
}

// OtherPrimary returns the broker that receives the messages published to a topic. It returns "" if
// the local broker called broker receives them itself, or does not have the topic.
func (c *Catalog) OtherPrimary(broker, topic string) (primary queuelink.Host) {
	q, own := c.LookupTopic(topic), queuelink.NewHost(c.home.ID, broker)
	isOwn := func(h directory.Holder) bool { return h.IsAt(own) }
	for _, h := range q.Used(true) {
		if !isOwn(*h) && slices.ContainsFunc(q.Holders, isOwn) {
			primary = h.Host
		}
	}
	return primary
}

// BypassedWithout returns another broker that has the declared subscription, if the topic's
// messages are published at the local broker called broker. That subscription would miss messages
// unless the local broker had it too. Otherwise it returns "".
func (c *Catalog) BypassedWithout(broker, subscription string) (other queuelink.Host) {
	topic, _, _ := queuelink.SplitDeclared(subscription)
	own, q := queuelink.NewHost(c.home.ID, broker), c.names.Resolve(subscription)
	if primary := c.LookupTopic(topic).Used(true); q == nil || q.Template || len(primary) == 0 || !primary[0].IsAt(own) {
		return ""
	}
	for _, h := range q.Used(true) {
		if !h.IsAt(own) {
			other = h.Host
		}
	}
	return other
}

// Lists returns read-only access to the brokers' lists of queue and topic names, for questions to
// which this router's routes and configuration add nothing.
func (c *Catalog) Lists() Lists { return c.names }

// Lists answers queries about the network's brokers and their queue and topic names. It has only
// the methods of [directory.Directory] that read, so that every change passes through the catalog.
type Lists interface {
	// Names.
	Resolve(name string) *directory.Name
	NamesWithPrefix(prefix string) []string
	Locate(name string) []directory.Location
	Shards(*directory.Name) []directory.Shard
	Conflicts() []directory.Conflict
	ConflictWith(queuelink.Host, directory.Key, directory.Entry) *directory.Conflict
	HasTemplateRoutes() bool

	// Topics.
	TopicHosts() []queuelink.Host
	AwaitsTopic(sites []queuelink.Host) bool
	KnowsTopic() bool
	HasTopicsAtSites() bool
	Registrar() queuelink.Host
	Moves() uint64
	IsSecondary(*directory.Holder, directory.Key) bool

	// Brokers.
	Brokers() []directory.Broker
	FindBroker(directory.ID) (directory.Broker, bool)
	ForgottenAt(router string) int64
	Locations(prefix string) []directory.Location
	KnowsOtherBroker() (known, online bool)
	ListAt(queuelink.Host) directory.ID
	AreCopies(a, b directory.ID) bool
	IsSponsored(queuelink.Host) bool
	IsSite(queuelink.Host) bool
	IsUnwatched(*directory.Holder) bool
	IsStarting(*directory.Holder) bool
	IsFollower(*directory.Holder) bool

	IsRestricted() bool
	Save() directory.Snapshot
}
