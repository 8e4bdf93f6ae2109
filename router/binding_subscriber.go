package router

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"qdrouter/amqp"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/bindstate"
	"qdrouter/router/internal/gate"
)

// A client's link to a topic has a queueBinding, as a link to a queue has. The broker keeps the subscription. This file has what the
// client's router adds: the client's identity, and finding and ending durable subscriptions under the client's policy (QUEUE 7).

// subscriberState is the part of a queueBinding that only a topic's receiver uses.
type subscriberState struct {
	attachedAt   int64                     // see queuelink.Subscriber
	searchStale  bool                      // the directory has changed since the search began, or a host of the topic has not answered it
	subscribed   bool                      // all online hosts have had the subscription
	subscribedAt []queuelink.Host          // every host that has had it
	requests     int                       // counts the calls of askAndWait
	subscribing  *pendingSubscription      // of a durable subscriber, from the search until it is subscribed
	foundAt      map[queuelink.Host]string // for an attach without a source: the topic of each host's subscription of its name
}

// topicClient returns the identity with which a client's link asks the broker for action. src is nil for a sender.
func (l *link) topicClient(src *amqp.Source, action queuelink.Action) queuelink.TopicClient {
	p := l.conn.remote.Load()
	c := queuelink.TopicClient{Tenant: string(p.tenant), Container: queuelink.Identifier(p.container), Action: action}
	if src != nil {
		c.Name = queuelink.SubscriptionName(l.l.Name, src)
	}
	return c
}

// isSubscriber reports whether the link receives from a topic.
func (b *queueBinding) isSubscriber() bool {
	return b.Topic && !b.isSender() && b.Kind != bindstate.Relay
}

func (b *queueBinding) isDurableSubscriber() bool {
	return b.isSubscriber() && b.requested != nil && queuelink.IsDurable(b.requested)
}

// hasSubscribedAt reports whether the link has had its subscription at a host, or at the one whose place that has taken. Any other is of a
// broker that has joined the topic since.
func (b *queueBinding) hasSubscribedAt(host queuelink.Host) bool {
	return b.subscribed && (slices.Contains(b.subscribedAt, host) || len(b.r.catalog.LookupTopic(b.name).Used(false)) == 1)
}

// reconcileSubscriber binds a receiver to the online hosts of its topic. Its attach waits for the broker that gets the publishes. For a
// durable subscriber, findExisting runs first.
func (b *queueBinding) reconcileSubscriber(q *directory.Name) {
	hosts := b.r.catalog.OnlineHosts(q, b.name, false)
	if q.Hidden != nil { // it is about to list the topic, and a non-durable subscription would end with its link
		hosts = append(hosts, slices.DeleteFunc(slices.Clone(q.Hidden.Online), func(h queuelink.Host) bool {
			return !b.hasLinkTo(h) || slices.Contains(hosts, h)
		})...)
	}
	if b.Search == bindstate.SearchBlocked && b.retry == nil && (b.searchStale || !q.IsIncomplete()) { // a switchover is polled
		b.Search = bindstate.NotSearched
	}
	switch refusal := b.refusalOfWildcard(); {
	case b.Search == bindstate.SearchBlocked, b.pendingAttach != nil && len(b.links) == 0 && q.Offline(true) != nil:
		b.useBrokerLinks(nil)
	case b.pendingAttach != nil && b.Template && queuelink.WantsDeclared(b.name, b.pendingAttach.Source):
		b.fail(queuelink.NotDeclared(b.name))
	case !b.isDurableSubscriber() && refusal != nil:
		b.fail(refusal)
	case b.isDurableSubscriber() && b.Search == bindstate.NotSearched && len(hosts) > 0:
		b.findExisting(hosts)
	default:
		b.useBrokerLinks(slices.DeleteFunc(hosts, b.subscribing.defers))
	}
}

// lacksBroker reports whether a subscriber's attach must wait for a broker to which it has no link: the one that gets the publishes or,
// for a new durable subscription, any broker of the topic (QUEUE 7.3).
func (b *queueBinding) lacksBroker() bool {
	needsAll := b.subscribing != nil && !b.subscribing.existed
	return b.pendingAttach != nil && !directory.AllOnlineAt(b.r.catalog.LookupTopic(b.name).Used(!needsAll), b.hasLinkTo)
}

// hasPrimaryBesides reports whether the link is a subscriber of a declared topic whose publishes go to another host. It then outlasts the
// deletion of the topic at this one.
func (b *queueBinding) hasPrimaryBesides(host queuelink.Host) bool {
	if !b.isSubscriber() || b.Template || queuelink.IsTemporary(b.name) {
		return false
	}
	primary := b.r.catalog.LookupTopic(b.name).Used(true)
	return len(primary) > 0 && primary[0].Host != host && !slices.Contains(primary[0].Online, host)
}

// revealsForbiddenTopic reports whether a relay has found a subscription to a topic that its peer may not receive from. A peer that may
// search all topics is allowed to learn that.
func (b *queueBinding) revealsForbiddenTopic(answer *amqp.Attach) bool {
	return b.Kind == bindstate.Relay && b.name != queuelink.AnyTopic && b.pendingAttach != nil && answer.Source != nil && !b.isSender() &&
		queuelink.ParseTopicClient(b.pendingAttach.Properties).Action == queuelink.Find && !b.client.conn.principal().MayReceiveFrom(answer.Source)
}

// resumesSubscription reports whether an attach asks for a durable subscription by its name alone.
func (c *Conn) resumesSubscription(a *amqp.Attach) bool {
	return a.Role == amqp.RoleReceiver && a.Source == nil && c.servesClients() && c.r.core.catalog.InUse()
}

var errNoSubscription = &amqp.Error{Condition: amqp.ErrCondNotFound, Description: "the link has no source, and no durable subscription has its name"}

// resumeSubscription handles an attach without a source: it searches the brokers for the durable subscription of the link's name,
// and binds the link to its topic. It refuses the link if policy forbids the topic. If none is found, a link route may take the link. JMS
// clients unsubscribe by such an attach and a closing detach.
func (r *core) resumeSubscription(l *link, a *amqp.Attach, p gate.Permit) {
	b := r.newClientBinding(bindstate.Resumer, l, a, gate.Permit{})
	b.Topic, b.foundAt = true, map[queuelink.Host]string{}
	b.requested = queuelink.ResumingSource(a)
	names := r.catalog.Lists()
	moves := names.Moves()
	b.searchBrokers(names.TopicHosts(), queuelink.AnyTopic, func(answers brokerAnswers, _ []queuelink.Host) {
		found, err := answers.source(r.catalog), answers.failure()
		if found == nil && err == nil && (slices.ContainsFunc(names.TopicHosts(), answers.lacks) || names.AwaitsTopic() || names.Moves() != moves) {
			err = errSubscriptionUnavailable
		}
		switch {
		case found == nil && (err == nil || queuelink.IsOutage(err)):
			b.hold(p.AfterSearch(cmp.Or(err, errNoSubscription)))
			b.attachAgain()
		case found == nil:
			b.fail(err)
		case !l.conn.principal().MayReceiveFrom(found):
			b.fail(gate.ErrUnauthorized)
		default:
			if err := answers.checkResume(r.catalog, found); err != nil {
				b.fail(err)
				return
			}
			removeFromSet(r.queueBindings.byName, b.name, b)
			b.name, b.requested = topicOf(found), found
			addToSet(r.queueBindings.byName, b.name, b, struct{}{})
			for host, answer := range answers {
				if s := answer.found; s != nil && l.conn.principal().MayReceiveFrom(s) {
					b.foundAt[host] = topicOf(s)
				}
			}
			found.Address.V = strings.TrimPrefix(b.name, string(l.conn.remote.Load().tenant))
			b.pendingAttach.Source = found
		}
	})
}

// unsubscribeOnClose handles a client's closing detach if that ends a durable subscription, and reports whether it did. The detach
// is answered when the brokers have stored the deletion.
func (r *core) unsubscribeOnClose(l *link) bool {
	answer := clientEnd{r, l}.answerDetach
	b := l.binding
	if out := l.out; b == nil && l.bound && out != nil && out.requestedSource != nil && queuelink.IsDurable(out.requestedSource) && r.mayHaveUnknownTopic(out.addr) {
		r.unbindLink(l, "Link detached", nil)
		answer(errNeverConnected)
		return true
	}
	if b == nil || b.isClosed() || b.pendingAttach != nil || !b.isDurableSubscriber() {
		return false
	}
	topics := sameTopic(r.catalog.LookupTopic(b.name).Hosts(false), b.name)
	for _, x := range b.links { // the topic's template may be gone
		topics[x.host] = b.name
	}
	incomplete := r.catalog.MayUndoUnsubscribe(b.name)
	for host, name := range b.foundAt { // it may have moved from another topic while that was offline
		if name != b.name {
			topics[host], incomplete = name, incomplete || r.catalog.MayUndoUnsubscribe(name)
		}
	}
	r.unbindLink(l, "Link detached", nil)
	if len(topics) == 0 || incomplete {
		answer(errSubscriptionUnavailable)
		return true
	}
	r.askBrokers(l, b.requested, l.topicClient(b.requested, queuelink.Unsubscribe), topics, func(answers brokerAnswers) {
		maps.DeleteFunc(answers, func(host queuelink.Host, a brokerAnswer) bool { // another site's, which this edge router may not use
			return topics[host] != b.name && a.failedWith(gate.ErrUnauthorized)
		})
		err := answers.failure()
		if err != nil && queuelink.IsInUse(err) && queuelink.IsShared(b.requested) && b.Kind != bindstate.Resumer {
			err = nil // one of several consumers has left
		}
		answer(err)
	})
	return true
}

var errNeverConnected = &amqp.Error{Condition: queuelink.Unavailable, Description: "no subscription was ended: " +
	"this router has not connected to its network yet, and does not know whether the address is a topic"}

// The broker matches a wildcard against its topics, and knows no policy. So the client's router states what the policy allows (QUEUE 7.11).

// withSubscriber adds the [queuelink.Subscriber] of a client's link to the properties of a broker link to a topic, if that needs it.
func (l *link) withSubscriber(properties amqp.Raw, topic string, host queuelink.Host) amqp.Raw {
	s := queuelink.Subscriber{Grant: queuelink.NoGrant}
	if b := l.binding; b != nil && !b.isClosed() && b.isDurableSubscriber() {
		if s.Resumes, s.Stolen = b.hasSubscribedAt(host), b.attempts.Stolen(); !queuelink.IsShared(b.requested) {
			s.Since, s.Instance = b.attachedAt, l.conn.remote.Load().instance
		}
	}
	if who := l.conn.principal(); queuelink.IsWildcard(topic) {
		b := l.binding
		s.Grant, s.Copy = who.Grant(topic), b != nil && !b.isClosed() && (b.subscribed || (b.subscribing != nil && b.subscribing.existed))
	} else if s.Since == 0 && !s.Resumes && !s.Stolen {
		return properties
	}
	return s.AddTo(properties)
}

// refusalOfWildcard returns why a subscriber's pending attach must not create a subscription, or nil. A broker of an earlier release would
// take a wildcard for the name of one topic.
func (b *queueBinding) refusalOfWildcard() *amqp.Error {
	if b.pendingAttach == nil || !b.Template || !queuelink.IsWildcard(b.name) || !b.r.catalog.LookupTopic(b.name).HasOlderBroker() {
		return nil
	}
	return queuelink.WildcardNeedsUpgrade(b.name)
}
