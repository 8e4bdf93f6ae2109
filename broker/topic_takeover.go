package broker

import (
	"time"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
)

// A durable subscriber that reconnects may find its subscription in use by its own dead connection. The later link then takes it over
// (AMQP 1.0 part 2 §2.6.1, QUEUE 7.12).

// A claimant is the client of a link, as far as that decides who gets a subscription.
type claimant struct {
	user     string
	sponsor  string        // see queuelink.Subscriber
	instance string        // see queuelink.Subscriber
	since    int64         // see queuelink.Subscriber
	router   routerProcess // zero for a direct client
	resumes  bool          // its router has had a link for it before
}

// claimantOf returns the client of the link el, which a attaches. One that names no source only wants to unsubscribe, and takes nothing over.
// Nor does the client of a link route, whose user is unknown.
func (c *conn) claimantOf(k *core, el *amqp.Link, a *amqp.Attach) claimant {
	who := claimant{user: c.userOf(k, a), instance: c.instance}
	if _, forClient := c.brokerAddress(k, a); forClient {
		s := queuelink.ParseSubscriber(a.Properties)
		who.sponsor, who.instance = s.Sponsor, s.Instance
		if a.DesiredCapabilities.HasSymbol(queuelink.Resume) || c.topicClient(k, a).Action == queuelink.Find { // see grantFor
			who.since = s.Since
		}
	} else if n := k.topics.findDurable(c.topicClient(k, a), a.Source); !c.uplink && (n == nil || n.subscription.resumedBy != el) {
		who.since = time.Now().UnixNano()
	}
	return who
}

// yieldsTo reports whether s is the subscription that a client asks for, and its only consumer is an earlier link of the same client.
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

// A contest records since when another connection with the same unique id has wanted a consumer's subscription.
type contest struct {
	instance string
	since    int64 // core.elapsed
}

// awaitsContest reports whether a takeover of the subscription has to wait, because the client may be a duplicate that is about to be closed.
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

// wasTakenFrom reports whether a later link of a client has taken the subscription over while the router of its earlier one was cut off.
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

// mayBeOutdated reports whether the subscription was promoted without a handover, so that its replacement may not have reached this site.
// Otherwise a link that resumes another subscription of its name is the outdated one.
func (s *subscription) mayBeOutdated() bool {
	return s.n.q.Definition.Feed.Bridge != "" && !s.n.q.Definition.Claims
}

func (who claimant) isUserOf(l *outLink) bool {
	return l.sponsor == who.sponsor && queuelink.PersonOf(l.linkAccount.User()) == queuelink.PersonOf(who.user)
}

// evictConsumer ends the link that the subscription has yielded. Its client may have processed the unsettled messages, so they return as
// after a loss. Its open transactions would hold others until its dead connection times out.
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
