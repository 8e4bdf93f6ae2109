package router

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
)

// A client's link to a topic has a queueBinding, as a link to a queue has. The broker keeps the subscription. This file has what the
// client's router adds: the client's identity, and finding and ending durable subscriptions under the client's policy (QUEUE 7).

// A subscriptionSearch is how far a binding has got in looking for the client's durable subscription. It is also
// searchRunning while the binding ends a subscription.
type subscriptionSearch uint8

const (
	searchNotStarted subscriptionSearch = iota
	searchRunning
	searchBlocked // the subscription is new, and waits until all brokers of its topic are online
	searchDone
)

// lockedPatience is the retry delay up to which a subscription that is in use is tried again. The detach of its last consumer may
// still be on its way to the broker.
const lockedPatience = 8 * minBrokerLinkBackoff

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
func (b *queueBinding) isSubscriber() bool { return b.topic && !b.isSender() && b.relay == "" }

func (b *queueBinding) isDurableSubscriber() bool {
	return b.isSubscriber() && b.requested != nil && queuelink.IsDurable(b.requested)
}

// reconcileSubscriber binds a receiver to the online hosts of its topic. Its attach waits for the broker that gets the publishes. For a
// durable subscriber, findExisting runs first.
func (b *queueBinding) reconcileSubscriber(q *directory.Name) {
	hosts := b.r.queues.onlineHosts(q, b.name, false)
	if b.search == searchBlocked && !q.IsIncomplete() {
		b.search = searchNotStarted
	}
	switch {
	case b.search == searchBlocked, b.pendingAttach != nil && len(b.links) == 0 && q.Offline(true) != nil:
		b.useBrokerLinks(nil)
	case b.isDurableSubscriber() && b.search == searchNotStarted && len(hosts) > 0:
		b.findExisting(hosts)
	default:
		b.useBrokerLinks(slices.DeleteFunc(hosts, b.subscribing.defers))
	}
}

// lookupTopic returns the brokers at which a name is a topic, which may be none.
func (d *queueDirectory) lookupTopic(name string) *directory.Name {
	if q := d.lookup(name); q != nil {
		return q.AsKind(true)
	}
	return &directory.Name{}
}

// lacksBroker reports whether a subscriber's attach must wait for a broker to which it has no link: the one that gets the publishes or,
// for a new durable subscription, any broker of the topic (QUEUE 7.3).
func (b *queueBinding) lacksBroker() bool {
	needsAll := b.subscribing != nil && !b.subscribing.existed
	return b.pendingAttach != nil && slices.ContainsFunc(b.r.queues.lookupTopic(b.name).Used(!needsAll), func(h *directory.Holder) bool {
		return !slices.ContainsFunc(b.links, func(x *brokerLink) bool { return slices.Contains(h.Online, x.host) })
	})
}

// hasPrimaryBesides reports whether the link is a subscriber of a declared topic whose publishes go to another host. It then outlasts the
// deletion of the topic at this one.
func (b *queueBinding) hasPrimaryBesides(host queuelink.Host) bool {
	if !b.isSubscriber() || b.template || isTemporaryNode(b.name) {
		return false
	}
	primary := b.r.queues.lookupTopic(b.name).Used(true)
	return len(primary) > 0 && primary[0].Host != host && !slices.Contains(primary[0].Online, host)
}

// mayReceive reports whether policy lets the client receive from an address, given with its tenant prefix.
func (c *Conn) mayReceive(full string) bool {
	p := c.remote.Load()
	return p.rights == nil || p.rights.Sources.Has(strings.TrimPrefix(full, string(p.tenant)), c.o.User)
}

// revealsForbiddenTopic reports whether a relay has found a subscription to a topic that its peer may not receive from. A peer that may
// search all topics is allowed to learn that.
func (b *queueBinding) revealsForbiddenTopic(answer *amqp.Attach) bool {
	return b.relay != "" && b.name != queuelink.AnyTopic && b.pendingAttach != nil && answer.Source != nil && !b.isSender() &&
		queuelink.ParseTopicClient(b.pendingAttach.Properties).Action == queuelink.Find && !b.client.conn.mayReceive(answer.Source.Address.V)
}

// resumesSubscription reports whether an attach asks for a durable subscription by its name alone.
func (c *Conn) resumesSubscription(a *amqp.Attach) bool {
	return a.Role == amqp.RoleReceiver && a.Source == nil && c.servesClients() && c.r.core.queues.inUse.Load()
}

// resumeSubscription handles an attach without a source: it searches the brokers for the durable subscription of the link's name,
// and binds the link to its topic. It refuses the link if none is found or policy forbids the topic. JMS clients unsubscribe by
// such an attach and a closing detach.
func (r *core) resumeSubscription(l *link, a *amqp.Attach) {
	b := r.newClientBinding(l, a, "")
	b.topic, b.resumed, b.search, b.foundAt = true, true, searchRunning, map[queuelink.Host]string{}
	src := queuelink.ResumingSource(a)
	r.askBrokers(l, src, l.topicClient(src, queuelink.Find), r.queues.searchTargets(queuelink.AnyTopic), func(answers brokerAnswers) {
		found, err := answers.source(&r.queues), answers.failure()
		if _, incomplete := r.queues.names.TopicHosts(); incomplete && err == nil {
			err = errSubscriptionUnavailable
		}
		switch {
		case b.closed:
		case found == nil:
			b.fail(cmp.Or(err, &amqp.Error{Condition: amqp.ErrCondNotFound, Description: "the link has no source, and no durable subscription has its name"}))
		case !l.conn.mayReceive(found.Address.V):
			b.fail(errUnauthorized)
		default:
			removeFromSet(r.queues.bindings, b.name, b)
			b.name, b.search, b.requested = address.Plain(found.Address.V), searchDone, found
			addToSet(r.queues.bindings, b.name, b, struct{}{})
			for host, answer := range answers {
				if s := answer.found; s != nil && l.conn.mayReceive(s.Address.V) {
					b.foundAt[host] = address.Plain(s.Address.V)
				}
			}
			found.Address.V = strings.TrimPrefix(b.name, string(l.conn.remote.Load().tenant))
			b.pendingAttach.Source = found
			b.reconcile()
		}
	})
}

// unsubscribeOnClose handles a client's closing detach if that ends a durable subscription, and reports whether it did. The detach
// is answered when the brokers have stored the deletion.
func (r *core) unsubscribeOnClose(l *link) bool {
	answer := func(err *amqp.Error) {
		r.withConnLocked(l.conn, func(s *lockedConn, _ *batch) {
			if !s.dead && !l.l.Session.Ended() {
				l.l.Detach(true, err)
			}
		})
	}
	b := l.binding
	if out := l.out; b == nil && l.bound && out != nil && out.requestedSource != nil && queuelink.IsDurable(out.requestedSource) && r.mayHaveUnknownTopic(out.addr) {
		r.unbindLink(l, "Link detached", nil)
		answer(errNeverConnected)
		return true
	}
	if b == nil || b.closed || b.pendingAttach != nil || !b.isDurableSubscriber() {
		return false
	}
	topic, topics := b.r.queues.lookupTopic(b.name), map[queuelink.Host]string{}
	for _, host := range topic.Hosts(false) {
		topics[host] = b.name
	}
	for _, x := range b.links { // the topic's template may be gone
		topics[x.host] = b.name
	}
	incomplete := topic.IsIncomplete()
	for host, name := range b.foundAt { // it may have moved from another topic while that was offline
		if name != b.name {
			topics[host], incomplete = name, incomplete || r.queues.lookupTopic(name).IsIncomplete()
		}
	}
	r.unbindLink(l, "Link detached", nil)
	if len(topics) == 0 || incomplete {
		answer(errSubscriptionUnavailable)
		return true
	}
	r.askBrokers(l, b.requested, l.topicClient(b.requested, queuelink.Unsubscribe), topics, func(answers brokerAnswers) {
		err := answers.failure()
		if err != nil && err.Condition == amqp.ErrCondResourceLocked && queuelink.IsShared(b.requested) && !b.resumed {
			err = nil // one of several consumers has left
		}
		answer(err)
	})
	return true
}

var errNeverConnected = &amqp.Error{Condition: queuelink.Unavailable, Description: "no subscription was ended: " +
	"this router has not connected to its network yet, and does not know whether the address is a topic"}

// A brokerRequest is an action on a durable subscription, at one host. It is a link that ends with its answer.
type brokerRequest struct {
	r        *core
	near     *session // see brokerSession
	host     queuelink.Host
	topic    string
	attach   amqp.Attach
	link     *Link
	timeout  *Timer
	backoff  time.Duration
	patience time.Duration // see lockedPatience
	done     func(*amqp.Source, *amqp.Error)
}

// brokerRequestTimeout bounds the wait for a broker's answer.
const brokerRequestTimeout = 10 * time.Second

var errSubscriptionUnavailable = &amqp.Error{Condition: queuelink.Unavailable, Description: "the broker that keeps the subscription is unavailable; try again later"}

// A brokerAnswer is the result of a brokerRequest. Both fields are nil if the broker has no such subscription.
type brokerAnswer struct {
	found *amqp.Source
	err   *amqp.Error
}

type brokerAnswers map[queuelink.Host]brokerAnswer

// source returns a source that one of the brokers has found, or nil. It prefers that of a primary, which has decided what the subscription gets.
func (answers brokerAnswers) source(d *queueDirectory) (found *amqp.Source) {
	for _, host := range slices.Sorted(maps.Keys(answers)) {
		s := answers[host].found
		if s != nil && d.lookupTopic(address.Plain(s.Address.V)).IsClaimedAt(host) {
			return s
		}
		found = cmp.Or(found, s)
	}
	return found
}

// cover reports whether all brokers of a topic are online, and none has failed to answer.
func (answers brokerAnswers) cover(topic *directory.Name) bool {
	return !topic.IsIncomplete() && !slices.ContainsFunc(topic.Hosts(false), func(h queuelink.Host) bool { return answers[h].err != nil })
}

// failure returns one of the errors, or nil. A refusal takes precedence over an outage.
func (answers brokerAnswers) failure() (err *amqp.Error) {
	for _, answer := range answers {
		if refusesReplacement(answer.err) {
			return answer.err
		}
		err = cmp.Or(err, answer.err)
	}
	return err
}

// replacementRefusals are the conditions with which a broker refuses to end or replace a subscription.
var replacementRefusals = []amqp.Symbol{amqp.ErrCondResourceLocked, amqp.ErrCondNotAllowed, amqp.ErrCondInvalidField}

func refusesReplacement(err *amqp.Error) bool {
	return err != nil && slices.Contains(replacementRefusals, err.Condition)
}

// searchTargets returns the reachable hosts of all topics, each with the topic that a client asks for.
func (d *queueDirectory) searchTargets(topic string) map[queuelink.Host]string {
	topics := map[queuelink.Host]string{}
	hosts, _ := d.names.TopicHosts()
	for _, host := range hosts {
		topics[host] = topic
	}
	return topics
}

// askBrokers sends asker's action on the client's durable subscription to each host in topics, for the topic that is given there. It calls
// done when all have answered, which may be before it returns.
func (r *core) askBrokers(client *link, src *amqp.Source, asker queuelink.TopicClient, topics map[queuelink.Host]string, done func(brokerAnswers)) {
	answers := brokerAnswers{}
	if len(topics) == 0 {
		done(answers)
	}
	patience := lockedPatience
	if asker.Action != queuelink.Find { // each consumer that closes a shared subscription in use waits for this
		patience /= 2
	}
	for host, topic := range topics {
		source := queuelink.TopicSourceInForce(src)
		source.Address = amqp.Some(queuelink.Address{Host: host, Queue: topic}.String())
		if asker.Action != queuelink.Find { // a search validates the request for which it is made
			source.Filter = nil
		}
		x := &brokerRequest{r: r, near: client.sess, host: host, topic: topic, patience: patience}
		x.attach = amqp.Attach{Role: amqp.RoleReceiver, Source: source, Target: &amqp.Target{},
			Properties: asker.Properties(client.conn.quotaUser())}
		x.done = func(s *amqp.Source, err *amqp.Error) {
			if (err != nil && err.Condition == amqp.ErrCondNotFound) || r.queues.isBeyondPolicy(host, topic, s, err) {
				s, err = nil, nil
			}
			answers[host] = brokerAnswer{s, err}
			if len(answers) == len(topics) {
				done(answers)
			}
		}
		x.send()
	}
}

// isBeyondPolicy reports whether a restricted edge router's answer to a request for a topic is about one that the network does not know
// there. Its interior router has no route to it for a topic that it may not host.
func (d *queueDirectory) isBeyondPolicy(host queuelink.Host, topic string, found *amqp.Source, err *amqp.Error) bool {
	if found != nil {
		topic = address.Plain(found.Address.V)
	} else if err == nil || err.Condition != errNoRoute.Condition || topic == queuelink.AnyTopic {
		return false
	}
	return d.names.IsSponsored(host) && !slices.ContainsFunc(d.lookupTopic(topic).Holders, func(h directory.Holder) bool { return h.Host == host })
}

// send attaches the request's link to the broker and starts the timeout. If there is no route or the attach fails, it calls x.done
// at once.
func (x *brokerRequest) send() {
	to, _ := x.r.queues.routeAndCost(x.host, x.topic)
	if to == nil {
		x.done(nil, errNoRoute)
		return
	}
	link, err := x.r.attachToBroker(to, x.near, &x.attach, x)
	if err != nil {
		x.done(nil, err)
		return
	}
	x.link = link
	x.r.queues.requests[x] = struct{}{}
	x.timeout = x.r.after(brokerRequestTimeout, func() {
		x.finish(nil, &amqp.Error{Condition: queuelink.Unavailable, Description: fmt.Sprintf("%v has not answered for %v", x.host, brokerRequestTimeout)})
	})
}

// Attached finishes the request with the broker's source. For a refusal, it waits for the detach, which has the error.
func (x *brokerRequest) Attached(a *amqp.Attach) {
	if !x.link.isRefusal(a) {
		x.finish(a.Source, nil)
	}
}

// Detached finishes the request with the broker's error, or errLinkLost if there is none.
func (x *brokerRequest) Detached(_ bool, err *amqp.Error) { x.finish(nil, cmp.Or(err, errLinkLost)) }

// Lost finishes the request with errLinkLost.
func (x *brokerRequest) Lost(bool) { x.finish(nil, errLinkLost) }

// finish detaches the request's link and passes the result to x.done. If the subscription is in use, it sends the request again
// instead, with a delay that doubles up to x.patience.
func (x *brokerRequest) finish(found *amqp.Source, err *amqp.Error) {
	delete(x.r.queues.requests, x)
	x.timeout.Stop()
	x.link.Detach(true, nil)
	x.r.releaseSession(x.link.sess)
	if err != nil && err.Condition == amqp.ErrCondResourceLocked && x.backoff < x.patience {
		x.backoff = nextBackoff(x.backoff)
		x.r.after(x.backoff, x.send)
		return
	}
	x.done(found, err)
}

// reportBypass logs and records the messages that links received from an ordinary address before it was known as a topic (QUEUE 2.11).
func (d *queueDirectory) reportBypass(name string, links []*link) {
	var delivered uint64
	for _, l := range links {
		if l.out != nil && l.adoptable && l.binding == nil {
			l.conn.lock()
			delivered += l.out.counts.Deliveries
			l.conn.unlock()
		}
	}
	if delivered == 0 {
		return
	}
	reason := fmt.Sprintf("this router delivered messages directly before it knew the topic (count: %d), so the other subscriptions lack them. "+
		"Unless the topic is new, give this router a stateDir, or an address section with brokered: yes", delivered)
	d.r.logf("ROUTER_CORE", Warning, "Topic %q bypassed: %s", name, reason)
	d.r.NoteFailure(Failure{What: TopicBypassed, Address: name, Reason: reason})
}
