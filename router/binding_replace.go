package router

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/bindstate"
	"qdrouter/router/internal/gate"
)

// A pendingSubscription is a durable subscriber's attach between the search and the answer. Its steps that can be undone come
// before those that delete messages, so that a refused attach changes nothing (QUEUE 7.6).
type pendingSubscription struct {
	attempt  string                    // see queuelink.TopicClient
	existed  bool                      // the topic's primary, or a broker that is merging with it, has the subscription as it is requested
	absent   []queuelink.Host          // hosts without a subscription of the name to the topic
	present  []queuelink.Host          // hosts with one, which an attach may replace; they wait until the others have answered
	denied   []queuelink.Host          // hosts that may have one which policy hides
	replaced map[queuelink.Host]string // the other topics to which hosts have a subscription of the name, until those are ended
	prepared []queuelink.Host          // hosts in replaced that have found the attach valid; they wait until replaced is ended

	outsiders []queuelink.Host // see searchBrokers; they are searched last, and cannot refuse the attach
	awaited   int              // the number of those that the answer waits for
}

// defers reports whether a host gets no broker link yet. p may be nil.
func (p *pendingSubscription) defers(host queuelink.Host) bool {
	return p != nil && (slices.Contains(p.present, host) || slices.Contains(p.prepared, host))
}

// awaitsReplacement reports whether a host's refusal only means that its subscription to another topic must end first. p may be nil.
func (p *pendingSubscription) awaitsReplacement(host queuelink.Host, err *amqp.Error) bool {
	return p != nil && p.replaced[host] != "" && queuelink.IsReplacementDenied(err)
}

// nextAttachMayReplace reports whether a host's refusal is for a subscription to another topic that this attach has missed.
func (b *queueBinding) nextAttachMayReplace(host queuelink.Host, err *amqp.Error) bool {
	p := b.subscribing
	return queuelink.IsReplacementDenied(err) && (b.subscribed || (p != nil && !slices.Contains(p.denied, host)))
}

// findExisting looks for the client's durable subscriptions of the link's name at all brokers, and then continues to attach to hosts.
func (b *queueBinding) findExisting(hosts []queuelink.Host) {
	if !b.replyFits() {
		b.fail(errReplyTooLarge)
		return
	}
	b.searchStale = false
	b.searchBrokers(append(b.r.catalog.Lists().TopicHosts(), hosts...), b.name, func(answers brokerAnswers, outsiders []queuelink.Host) {
		b.planSubscription(&pendingSubscription{attempt: RandomName(), replaced: map[queuelink.Host]string{}, outsiders: outsiders}, hosts, answers)
	})
}

// planSubscription completes p from the result of the search. The binding fails if a broker refuses the replacement, if the client may
// not receive from a topic that was found, or if a copy of that subscription would outlast its end. Any other failure is only logged, so
// that an outage of one broker does not keep subscribers from the others.
func (b *queueBinding) planSubscription(p *pendingSubscription, hosts []queuelink.Host, answers brokerAnswers) {
	d, err := b.r.catalog, answers.failure()
	if refusesReplacement(err) {
		b.fail(err)
		return
	}
	for host, answer := range answers {
		switch {
		case answer.err != nil && answer.err.Condition == amqp.ErrCondResourceLimitExceeded && slices.Contains(hosts, host):
			b.fail(answer.err)
			return
		case answer.failedWith(gate.ErrUnauthorized):
			p.denied = append(p.denied, host)
		case answer.err != nil:
		case answer.found == nil:
			p.absent = append(p.absent, host)
			if answer.hidden {
				p.denied = append(p.denied, host)
			}
		case topicOf(answer.found) == b.name:
			p.present = append(p.present, host)
		case !b.client.conn.principal().MayReceiveFrom(answer.found):
			b.fail(&amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: fmt.Sprintf("link disallowed by local policy: a subscription "+
				"with the name %q exists on a topic that is not among this user's sources; use another name or client id", b.subscriptionName())})
			return
		case b.pendingAttach != nil && !answers.coverTopic(d, topicOf(answer.found)):
			b.fail(errSubscriptionUnavailable)
			return
		default:
			p.absent = append(p.absent, host)
			p.replaced[host] = topicOf(answer.found)
		}
	}
	topic := d.LookupTopic(b.name)
	p.existed = slices.ContainsFunc(p.present, func(host queuelink.Host) bool {
		return topic.IsClaimedAt(host) && filtersAlike(answers[host].found, b.requested)
	})
	if e := b.refusalOfWildcard(); e != nil && !p.existed {
		b.fail(e)
		return
	}
	if !p.existed && b.pendingAttach != nil && !answers.coverTopic(d, b.name) {
		b.Search, b.searchStale = bindstate.SearchBlocked, b.searchStale || slices.ContainsFunc(hosts, answers.lacks)
		b.linkFailed(errSubscriptionUnavailable) // for the delay before the next search
		return
	}
	b.warnOfFailedSearch(err)
	b.subscribing = p
}

// searchBrokers asks the hosts for the client's subscriptions of the link's name. topic is the one that the client asks for. Where policy
// keeps a host from that search, it asks again for any topic of that host at which others have found one. outsiders are the restricted edge
// routers' hosts that may not have topic.
func (b *queueBinding) searchBrokers(hosts []queuelink.Host, topic string, done func(answers brokerAnswers, outsiders []queuelink.Host)) {
	d, find := b.r.catalog, b.client.topicClient(b.requested, queuelink.Find)
	b.askAndWait(find, sameTopic(hosts, topic), func(answers brokerAnswers) {
		var outsiders []queuelink.Host
		for host, answer := range answers {
			if topic != queuelink.AnyTopic && answer.failedWith(errNoRoute) && d.IsOutsider(host, topic) {
				outsiders = append(outsiders, host)
				delete(answers, host)
			}
		}
		again := map[queuelink.Host]string{}
		for _, answer := range answers {
			if answer.found == nil || topicOf(answer.found) == topic {
				continue
			}
			for _, host := range d.LookupTopic(topicOf(answer.found)).Hosts(false) {
				if slices.Contains(outsiders, host) || answers[host].failedWith(gate.ErrUnauthorized) {
					again[host] = topicOf(answer.found)
				}
			}
		}
		b.askAndWait(find, again, func(more brokerAnswers) {
			maps.Copy(answers, more)
			done(answers, outsiders)
		})
	})
}

// filtersAlike reports whether two sources have the same selector and no-local filter.
func filtersAlike(a, b *amqp.Source) bool {
	_, selector, noLocal, _ := queuelink.TopicFilters(a.Filter)
	_, otherSelector, otherNoLocal, _ := queuelink.TopicFilters(b.Filter)
	return selector == otherSelector && noLocal == otherNoLocal
}

// confirmSubscription takes the next step of a subscriber's attach once all its broker links are up. The last step answers the
// client, which must get every message that is published after that. far is a broker's answer, or nil.
func (b *queueBinding) confirmSubscription(far *amqp.Attach) {
	attaching := b.retry != nil || slices.ContainsFunc(b.links, func(x *brokerLink) bool { return !x.up })
	p := b.subscribing
	switch {
	case b.isClosed() || attaching || b.Search == bindstate.Searching:
	case p != nil && len(p.present) > 0:
		p.present = nil
		b.reconcile()
	case len(b.links) == 0 && (p == nil || len(p.prepared) == 0): // no host is online
	case p != nil && len(p.replaced) > 0:
		b.endReplaced(p)
	case b.lacksBroker():
	case p != nil && len(p.outsiders) > 0 && b.r.edge.maySearchAllTopics():
		b.endAtOutsiders(p)
	case p != nil && p.awaited > 0:
	default:
		b.replyToAttach(far)
		b.subscribing = nil
		b.subscribed = true
		for _, x := range b.links {
			if !slices.Contains(b.subscribedAt, x.host) {
				b.subscribedAt = append(b.subscribedAt, x.host)
			}
		}
	}
}

// outsiderPatience is how long a restricted edge router can delay a subscription to a topic that it may not have.
const outsiderPatience = time.Second

// endAtOutsiders ends the subscriptions of the link's name to other topics at p.outsiders. The attach continues when that is done, or after
// outsiderPatience. A subscription that is found after the link has ended stays, because the client may have moved back to it.
func (b *queueBinding) endAtOutsiders(p *pendingSubscription) {
	hosts, src := p.outsiders, &amqp.Source{Durable: b.requested.Durable, Capabilities: b.requested.Capabilities}
	p.outsiders, p.awaited = nil, len(hosts)
	setAwaited := func(left int) {
		if p.awaited = left; left == 0 && b.subscribing == p {
			b.confirmSubscription(nil)
		}
	}
	b.r.after(outsiderPatience, func() { setAwaited(0) })
	for _, host := range hosts {
		ask := func(action queuelink.Action, topic string, done func(brokerAnswers)) {
			b.r.askBrokers(b.client, src, b.client.topicClient(src, action), map[queuelink.Host]string{host: topic}, done)
		}
		finish := func(err *amqp.Error) {
			b.warnOfRemainder(err)
			setAwaited(p.awaited - 1)
		}
		ask(queuelink.Find, queuelink.AnyTopic, func(answers brokerAnswers) {
			switch found := answers[host].found; {
			case found == nil:
				if answers[host].failedWith(gate.ErrUnauthorized) {
					b.r.edge.noteSearchRefused()
				}
				b.warnOfFailedSearch(answers.failure())
				finish(nil)
			case topicOf(found) == b.name || !b.client.conn.principal().MayReceiveFrom(found):
				finish(nil)
			case b.isClosed():
				finish(&amqp.Error{Description: host.String() + " has answered after the client had left"})
			default:
				ask(queuelink.Unsubscribe, topicOf(found), func(answers brokerAnswers) { finish(answers.failure()) })
			}
		})
	}
}

// warnOfFailedSearch logs why a broker was not searched. err may be nil.
func (b *queueBinding) warnOfFailedSearch(err *amqp.Error) {
	if err != nil {
		b.r.warnOfIrregularity("[C%d] Cannot check whether the durable subscription %q to %q replaces one to another topic, "+
			"which would then remain until the next attach: %s", b.client.conn.o.ID, b.subscriptionName(), b.name, err.Description)
	}
}

// warnOfRemainder logs why a subscription to another topic was not ended. err may be nil.
func (b *queueBinding) warnOfRemainder(err *amqp.Error) {
	if err != nil {
		b.r.warnOfIrregularity("[C%d] The durable subscription %q to %q replaces one to another topic, "+
			"which remains until the next attach: %s", b.client.conn.o.ID, b.subscriptionName(), b.name, err.Description)
	}
}

// endReplaced ends the subscriptions to other topics, and then continues to attach. The binding fails if a broker refuses, or if
// a subscription may remain at a prepared host. The primaries come last: a copy that outlasted theirs could keep its broker from merging.
func (b *queueBinding) endReplaced(p *pendingSubscription) {
	next := maps.Clone(p.replaced)
	maps.DeleteFunc(next, func(host queuelink.Host, topic string) bool {
		return slices.ContainsFunc(b.r.catalog.LookupTopic(topic).Used(true), func(h *directory.Holder) bool { return h.IsAt(host) })
	})
	if len(next) == 0 {
		maps.Copy(next, p.replaced)
	}
	b.askAndWait(b.client.topicClient(b.requested, queuelink.Unsubscribe), next, func(answers brokerAnswers) {
		for host, answer := range answers {
			if answer.err == nil {
				delete(p.replaced, host)
			}
		}
		blocked := slices.ContainsFunc(p.prepared, func(host queuelink.Host) bool { return p.replaced[host] != "" })
		switch err := answers.failure(); {
		case err == nil && len(p.replaced) > 0:
			b.endReplaced(p)
		case blocked || refusesReplacement(err):
			b.fail(err)
		default:
			b.warnOfRemainder(err)
			p.replaced, p.prepared = nil, nil
		}
	})
}

// withdrawSubscription asks the brokers to end the subscriptions that a failing attach has created and no other link has used. It
// then fails the binding with err. Copies of a subscription that existed stay, because a merge may have counted on them.
func (b *queueBinding) withdrawSubscription(err *amqp.Error) {
	created := map[queuelink.Host]string{}
	for _, x := range slices.Clone(b.links) {
		if !b.subscribing.existed && slices.Contains(b.subscribing.absent, x.host) {
			created[x.host] = b.name
		}
		x.retire()
	}
	withdrawal := b.client.topicClient(b.requested, queuelink.Withdraw)
	withdrawal.Attempt = b.subscribing.attempt
	b.subscribing = nil
	b.askAndWait(withdrawal, created, func(answers brokerAnswers) {
		if left := answers.failure(); left != nil {
			b.r.warnOfIrregularity("[C%d] The durable subscription %q to %q was refused, but remains at one of the topic's hosts: %s",
				b.client.conn.o.ID, b.subscriptionName(), b.name, left.Description)
		}
		if answers.source(b.r.catalog) != nil {
			b.r.warnOfIrregularity("[C%d] The durable subscription %q to %q was refused, but remains at a broker of an earlier "+
				"release: unsubscribe it if no client uses it", b.client.conn.o.ID, b.subscriptionName(), b.name)
		}
		b.fail(err)
	})
}

// askAndWait is askBrokers for a binding, which does not reconcile until done has returned. It does not call done if the binding
// has closed, or has made a later request.
func (b *queueBinding) askAndWait(asker queuelink.TopicClient, topics map[queuelink.Host]string, done func(brokerAnswers)) {
	b.Search = bindstate.Searching
	b.requests++
	request := b.requests
	b.r.askBrokers(b.client, b.requested, asker, topics, func(answers brokerAnswers) {
		if b.isClosed() || b.requests != request {
			return
		}
		b.Search = bindstate.Searched
		done(answers)
		b.reconcile()
	})
}

func (b *queueBinding) subscriptionName() string {
	return queuelink.SubscriptionName(b.client.l.Name, b.requested)
}
