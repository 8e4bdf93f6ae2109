package broker

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/internal/quota"
	"qdrouter/broker/queue"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
)

var escapeNamePart = strings.NewReplacer("%", "%25", "/", "%2F").Replace

// subscriptionQueueName returns the name for the queue of a new subscription. A durable one has the
// same name at every site. old is the subscription that it replaces, or nil.
func (k *core) subscriptionQueueName(s *queue.Subscription, old *node) string {
	name := s.Topic + queuelink.SubscriptionMark + escapeNamePart(s.Client) + "/"
	if !s.Durable {
		return k.uniqueName(name + escapeNamePart(s.Name) + "/")
	}
	name += escapeNamePart(s.Name)
	if n := k.nodes[name]; n != nil && n != old {
		name += "/" + escapeNamePart(s.Tenant) + "~" // a client of another address space has the same container id and name
	}
	return name
}

// topicClient returns the tenant, container id and subscription name of a link's client, which
// identify its subscriptions. For a router's client, they come from the attach's properties.
func (c *conn) topicClient(k *core, a *amqp.Attach) queuelink.TopicClient {
	if _, forClient := c.brokerAddress(k, a); forClient {
		return queuelink.ParseTopicClient(a.Properties)
	}
	name, container := a.Name, c.e.Remote.ContainerID
	if i := strings.LastIndexAny(name, "@|"); c.uplink && i >= 0 { // a link route appends its client's container id
		name, container = name[:i], name[i+1:]
	}
	client := queuelink.TopicClient{Tenant: string(c.tenant), Container: queuelink.Identifier(container)}
	if a.Role == amqp.RoleReceiver && a.Source != nil {
		client.Name = queuelink.SubscriptionName(name, a.Source)
	}
	return client
}

// requestedSubscription returns the subscription that a client asks for with a source, without its
// topic.
func requestedSubscription(client queuelink.TopicClient, src *amqp.Source) queue.Subscription {
	s := queue.Subscription{Tenant: client.Tenant, Client: client.Container, Durable: queuelink.IsDurable(src), Shared: queuelink.IsShared(src)}
	_, s.Selector, s.NoLocal, _ = queuelink.TopicFilters(src.Filter)
	if s.Durable || s.Shared {
		s.Name = client.Name
	}
	if queuelink.IsGlobal(src) {
		s.Client = ""
	}
	return s
}

// findDurable returns the durable subscription that a client's source names, or nil.
func (x *topicIndex) findDurable(client queuelink.TopicClient, src *amqp.Source) *node {
	s := requestedSubscription(client, src)
	if !s.Durable {
		return nil
	}
	return x.named[keyOf(&s)]
}

// durableSource returns the source that describes the durable subscription to a client. written is
// the address to put in it.
func (s *subscription) durableSource(written string) *amqp.Source {
	own := &s.n.q.Definition.Subscription
	src := queuelink.DurableSource(own.Selector, own.NoLocal, own.Shared, own.Shared && own.Client == "")
	src.Address = amqp.Some(written)
	return src
}

// subscribe returns the subscription to the topic n that a receiver asks for, and creates it if
// necessary. An existing subscription with the same name but other settings is deleted with its
// messages and replaced, unless the request is refused. kept is the subscription that was retained
// while the client's earlier link was lost, or nil.
func (t *topic) subscribe(k *core, n *node, c *conn, a *amqp.Attach, who claimant, creator *quota.Account, kept *node) (*node, *amqp.Error) {
	client := c.topicClient(k, a)
	s := requestedSubscription(client, a.Source)
	s.Topic = n.q.Definition.Name
	switch {
	case n.handoverDeadline != 0:
		return nil, &amqp.Error{Condition: queuelink.Unavailable, Description: fmt.Sprintf("the topic %q is moving to another site", s.Topic)}
	case (s.Durable || s.Shared) && s.Name == "":
		return nil, &amqp.Error{Condition: amqp.ErrCondInvalidField, Description: "a durable or shared subscription needs a link name"}
	case kept != nil && kept.subscription != nil && !s.Durable && kept.subscription.isRequested(&s):
		return kept, nil
	case s.Shared && s.NoLocal:
		return nil, &amqp.Error{Condition: amqp.ErrCondInvalidField, Description: "a shared subscription cannot have the no-local filter"}
	}
	old, grant := k.topics.named[keyOf(&s)], c.grantFor(k, a, s.Topic)
	stated := queuelink.ParseSubscriber(a.Properties)
	if old != nil {
		if e := old.subscription.checkOwner(k, c, a); e != nil {
			return nil, e
		}
	}
	owner := ownerFor(&s, old, c.asOwner(k, a))
	if stated.Stolen && (old == nil || !old.subscription.isRequested(&s)) {
		return nil, queuelink.ErrTakenOver
	}
	if old != nil && old.subscription.topic == t {
		if e := old.subscription.checkGrant(grant); e != nil {
			return nil, e
		}
	}
	if old != nil {
		if joins := old.subscription.isRequested(&s) && (s.Shared || old == kept); !joins && old.expectsConsumer(k) {
			old.subscription.keepUntil = k.elapsed + timing.RetryPatience.Milliseconds()
			return nil, queuelink.ConsumerExpected(s.Name)
		}
		if old.subscription.yieldsTo(&s, who) {
			if c.uplink && (old.subscription.awaitsContest(k, who) || old.expectsOutcomes(k)) { // only a router tries again
				return nil, queuelink.ConsumerExpected(s.Name)
			}
			old.subscription.evictConsumer(k, who)
		} else if old.subscription.wasTakenFrom(&s, who) {
			return nil, queuelink.ErrTakenOver
		}
		if old.subscription.takesConsumerOf(&s) {
			if old.subscription.createdBy != client.Attempt {
				old.subscription.createdBy = ""
			}
			if owner != old.subscription.owner() && !old.storeFailed(k) {
				_ = old.subscription.setOwner(k, owner) // the definition is valid otherwise
			}
			return old, nil
		}
		if e := old.subscription.checkReplacement(&s); e != nil {
			return nil, e
		}
		if old.subscription.topic == t && stated.Resumes && !old.subscription.mayBeOutdated() {
			return nil, queuelink.ErrTakenOver
		}
	}
	if e := cmp.Or(errUndeclared(k, n, a.Source), n.setWildcard(k, &s, grant)); e != nil {
		return nil, e
	}
	if e := t.errBeyondReach(k, n, &s, stated.Copy); e != nil {
		return nil, e
	}
	d := n.q.Definition.ForSubscription(k.subscriptionQueueName(&s, old), s)
	d.Access.User = string(owner)
	if old != nil {
		if e := old.subscription.admitSuccessor(k, &d, creator.User()); e != nil {
			return nil, e
		}
		// This check is the last, because a router takes its refusal to mean that the attach is
		// valid otherwise (QUEUE 7.6).
		if was := old.subscription.topic.name; s.Durable && was != s.Topic && (!c.mayReceive(a, was) || old.subscription.checkGrant(c.grantFor(k, a, was)) != nil) {
			return nil, queuelink.DenyReplacement(s.Name)
		}
		old.noteReplacement(k)
		old.delete(k)
	}
	made, e := t.addSubscription(k, n, &d, creator)
	if e != nil {
		return nil, e
	}
	made.subscription.createdBy = client.Attempt
	if d.Durable && k.store != nil {
		made.subscription.storing = true
		k.storeBatch.callbacks = append(k.storeBatch.callbacks, func(error) { made.subscription.storing = false })
	}
	return made, nil
}

// addSubscription creates a subscription to the topic n. creator is nil for the operator, whose
// queues count against no quota.
func (t *topic) addSubscription(k *core, n *node, d *queue.Definition, creator *quota.Account) (made *node, e *amqp.Error) {
	first := !t.subscribed
	d.CatchUp = t.firstPosition(k, &d.Subscription)
	if creator == nil {
		made, e = k.declare(d)
	} else if made, e = k.createOnDemand(d, nil, creator); e == nil {
		made.subscription.chargeSelectorTo(creator.User())
	}
	if first && e == nil {
		n.reportFirstSubscription(k)
	}
	n.schedule(k) // the publishers' credit depends on the subscriptions; see roomToWait
	return made, e
}

// isRequested reports whether s is the subscription that a client asks for. The client does not say
// whether it is a wildcard.
func (s *subscription) isRequested(asked *queue.Subscription) bool {
	own := s.n.q.Definition.Subscription
	own.Wildcard = asked.Wildcard
	own.Within = asked.Within
	return own == *asked
}

// takesConsumerOf reports whether s is the subscription that a client asks for, and can take
// another consumer.
func (s *subscription) takesConsumerOf(asked *queue.Subscription) bool {
	return s.isRequested(asked) && s.n.role == queue.Live && (asked.Shared || !s.n.hasConsumer())
}

// checkReplacement returns why the subscription cannot be replaced by asked, which has the same
// name, or nil (Jakarta Messaging §8.3).
func (s *subscription) checkReplacement(asked *queue.Subscription) *amqp.Error {
	old := &s.n.q.Definition.Subscription
	switch {
	case s.n.role != queue.Live:
		return &amqp.Error{Condition: queuelink.Unavailable, Description: fmt.Sprintf("the subscription %q is at another site", asked.Name)}
	case s.n.hasConsumer() || s.storing: // the attach that has created it waits for the store
		e := errSubscriptionInUse(asked.Name)
		switch {
		case !old.Shared || !asked.Shared:
		case old.Topic != asked.Topic:
			e.Description += " on another topic: use another subscription name"
		case old.Selector != asked.Selector:
			e.Description += " with a different selector: use the same selector, or another subscription name"
		}
		return e
	case !old.Durable:
	case old.Shared != asked.Shared:
		return errNotAllowed("a shared and an unshared durable subscription cannot both have the name %q: unsubscribe first", asked.Name)
	}
	return nil
}

// admitSuccessor returns why the subscription d, which is to replace s, would be refused even with
// the quota that deleting s frees, or nil. It is called first, so that s is not deleted in vain.
func (s *subscription) admitSuccessor(k *core, d *queue.Definition, user string) *amqp.Error {
	k.classifyQueues()
	if own := s.n.onDemand; own != nil {
		k.quotas.Add(own.User(), own.Usage().Negated())
		defer k.quotas.Add(own.User(), own.Usage())
	}
	return cmp.Or(k.admitQueue(d.Name, nil, user), k.checkDefinition(d))
}

func errSubscriptionInUse(name string) *amqp.Error {
	return &amqp.Error{Condition: amqp.ErrCondResourceLocked, Description: fmt.Sprintf("the subscription %q has an active consumer", name)}
}

// mayReceive reports whether policy would let the peer attach a to topic instead of its own
// address. It asks the guard, which counts the trial link in place of a and records a refusal like
// any other. It returns false on a router's connection: the broker does not know the policy of a
// router's client, whose router ends the old subscription itself.
func (c *conn) mayReceive(a *amqp.Attach, topic string) bool {
	if c.uplink || c.guard == nil {
		return !c.uplink
	}
	other := &amqp.Attach{Name: a.Name, Role: a.Role, Source: &amqp.Source{Address: amqp.Some(strings.TrimPrefix(topic, string(c.tenant)))}}
	c.guard.Detach(a.Role) // so that a itself does not count against the limit on links
	allowed := c.guard.Attach(other) == nil
	if !allowed {
		c.guard.Attach(a)
	}
	return allowed
}

// resumeSubscription handles a direct client that resumes a durable subscription by attaching a
// receiver without a source. It returns a copy of a with the subscription's source, and records el
// in resumedBy. In any other case it returns a.
func (c *conn) resumeSubscription(k *core, el *amqp.Link, a *amqp.Attach) *amqp.Attach {
	if a.Role != amqp.RoleReceiver || a.Source != nil || c.uplink {
		return a
	}
	resumed := *a
	resumed.Source = queuelink.ResumingSource(a)
	n := k.topics.findDurable(c.topicClient(k, &resumed), resumed.Source)
	if n == nil {
		return a
	}
	resumed.Source = n.subscription.durableSource(strings.TrimPrefix(n.subscription.topic.name, string(c.tenant)))
	n.subscription.resumedBy = el
	return &resumed
}

// errSubscriptionGone reports that a durable subscription does not exist, unless a failed store may
// still have it.
func (k *core) errSubscriptionGone(name string) *amqp.Error {
	if k.storeErr != nil {
		return k.errStoreFailed()
	}
	return errNoSubscription(name)
}

func errNoSubscription(name string) *amqp.Error {
	return &amqp.Error{Condition: amqp.ErrCondNotFound, Description: fmt.Sprintf("there is no durable subscription %q", name)}
}

// answerSubscriptionRequest carries out the action of a router's link that transfers no messages
// (QUEUE 7.4). For Find, it answers a with r and the durable subscription's source, unless the
// client asks for other settings and may not replace the subscription. For Unsubscribe, it deletes
// the subscription, and answers once that is stored. For Withdraw, it does the same if the client's
// attach has created the subscription and no other link has attached to it. An error refuses the
// link.
func (s *session) answerSubscriptionRequest(k *core, el *amqp.Link, a, r *amqp.Attach, client queuelink.TopicClient, topic string) *amqp.Error {
	n := k.topics.findDurable(client, a.Source)
	answerWhenStored := func(n *node) *amqp.Error {
		s.answerAfterCommit(k, el, a, n, func(a *amqp.Attach) { // a subscription that has this name by then is a new one, and is not deleted
			s.answerAttach(k, el, a, k.errSubscriptionGone(client.Name))
			s.c.notifyGuardDetach(a.Role)
		})
		return nil
	}
	asked := requestedSubscription(client, a.Source)
	switch ending, t := k.topics.ending[keyOf(&asked)], k.lookupConfigured(topic); {
	case n == nil && ending != nil:
		return answerWhenStored(ending)
	case client.Action != queuelink.Find && ((n != nil && n.role != queue.Live) || (t != nil && t.role != queue.Live)):
		return &amqp.Error{Condition: queuelink.Unavailable, Description: fmt.Sprintf("the subscription %q is at another site", client.Name)}
	case n == nil || n.role != queue.Live || (client.Action != queuelink.Find && address.Plain(n.subscription.topic.name) != topic):
		return k.errSubscriptionGone(client.Name)
	case client.Action == queuelink.Withdraw && (client.Attempt == "" || client.Attempt != n.subscription.createdBy):
		return errNoSubscription(client.Name)
	case !a.Source.Capabilities.HasSymbol(queuelink.Inspect) || client.Action != queuelink.Find:
		if e := n.subscription.checkOwner(k, s.c, a); e != nil {
			return e
		}
	}
	switch {
	case client.Action == queuelink.Find:
		if topic != queuelink.AnyTopic && !a.Source.Capabilities.HasSymbol(queuelink.Inspect) {
			if e := n.subscription.checkSuccessor(k, client, a.Source, topic, s.c.claimantOf(k, el, a)); e != nil {
				return e
			}
		}
		r.Source = n.subscription.durableSource(address.Plain(n.subscription.topic.name))
		el.Attach(r)
		return nil
	case n.storeFailed(k):
		return k.errStoreFailed()
	}
	switch denied := n.subscription.checkGrant(queuelink.ParseSubscriber(a.Properties).Grant); {
	case denied != nil:
		return denied
	case n.hasConsumer():
		return errSubscriptionInUse(client.Name)
	case n.expectsConsumer(k):
		return queuelink.ConsumerExpected(client.Name)
	}
	n.subscription.end(k)
	return answerWhenStored(n)
}

// end deletes a durable subscription. It stays in topicIndex.ending until the deletion is stored,
// so that no router is told too early that it does not exist.
func (s *subscription) end(k *core) {
	key := keyOf(&s.n.q.Definition.Subscription)
	s.countUnsubscribe(k)
	s.n.delete(k)
	k.topics.ending[key] = s.n
	b := k.batchFor(s.n, true)
	b.callbacks = append(b.callbacks, func(error) {
		if k.topics.ending[key] == s.n {
			delete(k.topics.ending, key)
		}
	})
}

// checkSuccessor returns why the durable subscription s cannot be replaced by the subscription to
// topic that the client's source describes. It returns nil if s can be replaced, or if s is the
// requested subscription and can accept the consumer. The quotas of another topic are checked when
// the router attaches to it.
func (s *subscription) checkSuccessor(k *core, client queuelink.TopicClient, src *amqp.Source, topic string, who claimant) *amqp.Error {
	asked, own := requestedSubscription(client, src), s.topic
	asked.Topic = topic
	if topic == address.Plain(own.name) {
		asked.Topic = own.name
	}
	if s.takesConsumerOf(&asked) || s.yieldsTo(&asked, who) {
		return nil
	}
	_, invalid := newFilter(&k.state, src.Filter)
	if e := cmp.Or(invalid, s.checkReplacement(&asked)); e != nil || asked.Topic != own.name || own.node == nil {
		return e
	}
	d := own.node.q.Definition.ForSubscription(s.n.q.Definition.Name, asked)
	return s.admitSuccessor(k, &d, who.user)
}

// unsubscribe answers a consumer's closing detach, and first deletes its durable subscription and
// stores that. If other consumers use the subscription, it stays; that is an error only if the link
// attached without a source (see resumeSubscription). A router's client unsubscribes by a separate
// request, because routers close broker links for other reasons too.
func (l *outLink) unsubscribe(k *core) {
	n := l.n
	var failure *amqp.Error
	switch {
	case l.forClient || !n.isClientSubscription() || !n.q.Definition.Subscription.Durable || n.q.Gone() || n.role != queue.Live:
	case n.storeFailed(k):
		failure = k.errStoreFailed()
	case !n.hasConsumer() && !n.expectsConsumer(k):
		n.subscription.end(k)
		l.s.afterCommit(k, n, func(err error) {
			if err != nil {
				failure = k.errStoreFailed()
			}
			l.e.Detach(true, failure)
			frameHandler{l.s.c}.chargeLinks()
		})
		return
	case n.subscription.resumedBy == l.e:
		failure = errSubscriptionInUse(n.q.Definition.Subscription.Name)
	}
	l.e.Detach(true, failure)
}

// A durable subscriber that reconnects may find its subscription in use by its own dead connection.
// The later link then takes it over (AMQP 1.0 part 2 §2.6.1, QUEUE 7.12).

// A claimant describes a client that asks for a subscription, with the facts that decide whether it
// may take the subscription over from another link.
type claimant struct {
	user     string
	sponsor  string        // distinguishes the users of a restricted edge router from all others
	instance string        // distinguishes connections that have claimed the same client id; "" = no claim
	since    int64         // when the client attached, as a core.steadyTime; 0 = it takes nothing over
	router   routerProcess // the run of the client's router; zero for a direct client
	resumes  bool          // a router is reattaching the client's link after losing its link to this broker
}

// claimantOf returns the user and attach time of the client that attaches el with a, which decide
// whether it may take a durable subscription over from another link. A client that attaches without
// a source only wants to unsubscribe, and takes no subscription over. Nor does the client of a link
// route, whose user is unknown.
func (c *conn) claimantOf(k *core, el *amqp.Link, a *amqp.Attach) claimant {
	who := claimant{user: c.userOf(k, a), instance: c.instance}
	if _, forClient := c.brokerAddress(k, a); forClient {
		s := queuelink.ParseSubscriber(a.Properties)
		who.sponsor = s.Sponsor
		who.instance = s.Instance
		isChecked := a.DesiredCapabilities.HasSymbol(queuelink.Resume) || c.topicClient(k, a).Action == queuelink.Find // Qpid Dispatch would pass on Since unchecked; see grantFor
		if isChecked && s.Since != 0 {
			now := time.Now()
			who.since = k.steadyTime(now) - int64(s.AgeAt(now))
		}
	} else if n := k.topics.findDurable(c.topicClient(k, a), a.Source); !c.uplink && (n == nil || n.subscription.resumedBy != el) {
		who.since = k.steadyTime(time.Now())
	}
	return who
}

// yieldsTo reports whether the client who may take over the unshared durable subscription s: it is
// the one that the client asks for, and any consumer is an earlier link of the same user.
func (s *subscription) yieldsTo(asked *queue.Subscription, who claimant) bool {
	if !asked.Durable || asked.Shared || who.since == 0 || !s.isRequested(asked) || s.n.role != queue.Live {
		return false
	}
	for l := range s.n.receivers {
		if !l.leaving && (l.since > who.since || !who.isUserOf(l)) {
			return false
		}
	}
	return true
}

// A contest records since when another connection with the same client id has been trying to take
// over a consumer's subscription.
type contest struct {
	instance string
	since    int64 // core.elapsed at the first attempt
}

// awaitsContest reports whether a takeover of the subscription has to wait, because it comes from
// another connection with the same client id, which may be a duplicate that is about to be closed.
// The wait lasts timing.IDContest from that connection's first attempt.
func (s *subscription) awaitsContest(k *core, who claimant) bool {
	for l := range s.n.receivers {
		if l.leaving || l.instance == "" || who.instance == "" || l.instance == who.instance {
			continue
		}
		if l.contest == nil || l.contest.instance != who.instance {
			l.contest = &contest{who.instance, k.elapsed}
		}
		return k.elapsed-l.contest.since < timing.IDContest.Milliseconds()
	}
	return false
}

// wasTakenFrom reports whether a later link of a client has taken the subscription over while the
// router of its earlier one was cut off.
func (s *subscription) wasTakenFrom(asked *queue.Subscription, who claimant) bool {
	if !who.resumes || who.since == 0 || !s.isRequested(asked) {
		return false
	}
	for l := range s.n.receivers {
		if !l.leaving && l.since > who.since && who.isUserOf(l) {
			return true
		}
	}
	return false
}

// mayBeOutdated reports whether the subscription was promoted from a replica without its source's
// cooperation. Its client may then have replaced it at the former site, without that change being
// replicated. Otherwise, if a resuming link asks for other settings under the same name, it is the
// link that is outdated.
func (s *subscription) mayBeOutdated() bool {
	return s.n.q.Definition.Feed.Bridge != "" && !s.n.q.Definition.Claims
}

func (who claimant) isUserOf(l *outLink) bool {
	return l.sponsor == who.sponsor && queuelink.PersonOf(l.linkAccount.User()) == queuelink.PersonOf(who.user)
}

// evictConsumer detaches the subscription's consumer when a later link of the same client takes
// over. The unsettled messages may have been processed, so they are requeued as after a lost link.
// The consumer's open transactions are failed, because they would hold further messages until the
// dead connection times out.
func (s *subscription) evictConsumer(k *core, who claimant) {
	for l := range s.n.receivers {
		if !l.leaving {
			l.end = clientLost
			if l.binding == nil || l.binding.router == who.router { // otherwise its router may have failed
				l.cause = clientrule.TakenOver
			}
			txns, acks := l.enlistedAcks(k)
			l.detachAndRollBack(k, queuelink.ErrTakenOver, txns, acks)
		}
	}
}
