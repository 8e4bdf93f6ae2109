package router

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/bindstate"
	"qdrouter/router/internal/catalog"
)

// This file asks brokers about a durable subscription, and evaluates their answers (QUEUE 7.4).

// A brokerRequest asks one broker to find, end or withdraw a durable subscription. The request is
// an attach. The broker answers it, and the link is then detached.
type brokerRequest struct {
	core      *core
	near      *session // the client's session, which selects the session towards the broker
	queueHost queuelink.Host
	topic     string
	attach    amqp.Attach
	binding   string // the binding id in the request's attach; "" = none
	// search has the link properties of a search that is sent if this request is lost, so that the
	// broker refuses the request if it arrives late. It is nil if the request is itself a search.
	search         amqp.Raw
	call           brokerCall
	backoff        time.Duration
	lockedPatience time.Duration // the backoff at which retries stop while the subscription is in use
	done           func(*amqp.Source, *amqp.Error)
}

var errSubscriptionUnavailable = &amqp.Error{Condition: queuelink.Unavailable, Description: "the broker that keeps the subscription is unavailable; try again later"}

// A brokerAnswer is the result of a brokerRequest. found and err are nil if the broker has no such
// subscription.
type brokerAnswer struct {
	found  *amqp.Source
	err    *amqp.Error
	hidden bool // the broker has a subscription, which is ignored; see catalog.Catalog.IsOutsider
}

func (a brokerAnswer) failedWith(err *amqp.Error) bool {
	return a.err != nil && a.err.Condition == err.Condition && !queuelink.IsOtherOwner(a.err) // which has the condition of a denial by policy
}

type brokerAnswers map[queuelink.Host]brokerAnswer

// topicOf returns the topic of a subscription that a broker has found.
func topicOf(found *amqp.Source) string { return address.Plain(found.Address.V) }

// source returns the source of a subscription that a broker has found, or nil. It prefers the
// answer of the broker that receives the topic's published messages, which has decided which of
// them the subscription gets. Among such brokers, it prefers one that is not at a restricted edge
// router.
func (answers brokerAnswers) source(d *catalog.Catalog) (found *amqp.Source) {
	best := -1
	for _, host := range slices.Sorted(maps.Keys(answers)) {
		s, rank := answers[host].found, 0
		if s == nil {
			continue
		}
		if primary := d.LookupTopic(topicOf(s)).Used(true); len(primary) > 0 && slices.Contains(primary[0].Online, host) {
			if rank = 2; d.Lists().IsSponsored(host) {
				rank = 1
			}
		}
		if rank > best {
			found, best = s, rank
		}
	}
	return found
}

// checkResume returns an error if attaching with the source found could replace a more
// authoritative subscription of the same name. The broker that receives the topic's published
// messages must have answered. If it lacks the subscription, all the topic's brokers must have
// answered, and their subscriptions' filters must agree.
func (answers brokerAnswers) checkResume(d *catalog.Catalog, found *amqp.Source) *amqp.Error {
	for _, primary := range d.LookupTopic(topicOf(found)).Used(true) {
		if !answers.cover([]*directory.Holder{primary}) {
			return errSubscriptionUnavailable
		}
		for _, host := range primary.Online {
			if answer := answers[host]; answer.err != nil || answer.found == found {
				return brokerAnswers{host: answer}.failure()
			}
		}
	}
	if !answers.coverTopic(d, topicOf(found)) {
		return errSubscriptionUnavailable
	}
	for _, answer := range answers {
		if s := answer.found; s != nil && topicOf(s) == topicOf(found) && !filtersAlike(s, found) {
			return &amqp.Error{Condition: amqp.ErrCondNotAllowed, Description: "the brokers of its topic have subscriptions of this name " +
				"with different filters: attach with a source, or delete all but one"}
		}
	}
	return nil
}

// lacks reports whether the broker host was not asked, or could not be reached.
func (answers brokerAnswers) lacks(host queuelink.Host) bool {
	answer, asked := answers[host]
	return !asked || queuelink.IsOutage(answer.err)
}

// cover reports whether all the brokers are online and have answered.
func (answers brokerAnswers) cover(brokers []*directory.Holder) bool {
	return directory.AllOnlineAt(brokers, func(host queuelink.Host) bool { return !answers.lacks(host) })
}

// coverTopic reports whether all brokers that may have subscriptions to a topic are online and have
// answered.
func (answers brokerAnswers) coverTopic(d *catalog.Catalog, topic string) bool {
	return !d.HidesSubscriptions(topic) && answers.cover(d.LookupTopic(topic).Used(false))
}

// failure returns one of the brokers' errors, or nil. A refusal takes precedence over an outage. An
// unreachable broker is reported as [queuelink.Unavailable], which tells a client to try again.
func (answers brokerAnswers) failure() (err *amqp.Error) {
	for host, answer := range answers {
		switch {
		case refusesReplacement(answer.err):
			return answer.err
		case err != nil:
		case answer.failedWith(errLinkLost), answer.failedWith(errNoRoute):
			err = &amqp.Error{Condition: queuelink.Unavailable, Description: fmt.Sprintf("%v is unavailable; try again later", host)}
		default:
			err = answer.err
		}
	}
	return err
}

// refusesReplacement reports whether a broker has refused to end or replace a subscription. err may
// be nil.
func refusesReplacement(err *amqp.Error) bool {
	return err != nil && (queuelink.IsInUse(err) || queuelink.IsOtherOwner(err) || err.Condition == amqp.ErrCondNotAllowed || err.Condition == amqp.ErrCondInvalidField)
}

// sameTopic returns the argument of askBrokers for one topic at several hosts.
func sameTopic(hosts []queuelink.Host, topic string) map[queuelink.Host]string {
	topics := map[queuelink.Host]string{}
	for _, host := range hosts {
		topics[host] = topic
	}
	return topics
}

// askBrokers requests asker.Action on the client's durable subscription from several brokers.
// topics maps each queue host to the topic to ask about. done is called when all have answered,
// which may be before askBrokers returns.
func (co *core) askBrokers(client *link, src *amqp.Source, asker queuelink.TopicClient, topics map[queuelink.Host]string, done func(brokerAnswers)) {
	answers := brokerAnswers{}
	if len(topics) == 0 {
		done(answers)
	}
	patience := bindstate.LockedPatience
	if asker.Action != queuelink.Find { // the retries delay each consumer that closes a shared subscription in use
		patience /= 2
	}
	for host, topic := range topics {
		source := queuelink.TopicSourceInForce(src)
		source.Address = amqp.Some(queuelink.Address{Host: host, Queue: topic}.String())
		if asker.Action != queuelink.Find { // only a search needs the filter, which the broker validates
			source.Filter = nil
		} else if qb := client.binding; qb != nil && qb.Kind == bindstate.Resumer { // the client has sent no source to validate
			markAsInspection(source)
		}
		x := &brokerRequest{core: co, near: client.sess, queueHost: host, topic: topic, lockedPatience: patience, binding: RandomName()}
		if search := asker; asker.Action != queuelink.Find {
			search.Action = queuelink.Find
			search.Attempt = ""
			x.search = search.Properties(client.conn.quotaUser())
		}
		x.attach = amqp.Attach{Role: amqp.RoleReceiver, Source: source, Target: &amqp.Target{}, Properties: asker.Properties(client.conn.quotaUser())}
		x.attach.Properties = client.withSubscriber(x.attach.Properties, topic, x.queueHost)
		x.done = func(s *amqp.Source, err *amqp.Error) {
			hidden := s != nil && co.catalog.IsOutsider(host, topicOf(s))
			if (err != nil && err.Condition == amqp.ErrCondNotFound) || hidden {
				s, err = nil, nil
			}
			answers[host] = brokerAnswer{s, err, hidden}
			if len(answers) == len(topics) {
				done(answers)
			}
		}
		x.send()
	}
}

// markAsInspection adds [queuelink.Inspect] to the source of a search for a durable subscription,
// so that the broker answers without checking whether this source could replace the subscription.
func markAsInspection(s *amqp.Source) {
	s.Capabilities = amqp.AppendValue(nil, append(s.Capabilities.Symbols(), queuelink.Inspect))
}

// send attaches the request's link to the broker and starts the timeout. If there is no route or
// the attach fails, it calls x.done at once.
func (x *brokerRequest) send() {
	to, _ := x.core.routeAndCost(x.queueHost, x.topic)
	if x.binding != "" {
		named := x.core.nameBinding(x.binding)
		named.Follows = x.core.queueBindings.leavers[x.topic]
		x.attach.Properties = named.AddTo(x.attach.Properties)
	}
	x.call = brokerCall{
		attached: func(a *amqp.Attach) { x.finish(a.Source, nil) },
		failed:   func(err *amqp.Error) { x.finish(nil, err) },
	}
	if err := x.call.start(x.core, to, x.near, &x.attach); err != nil {
		x.done(nil, err)
		return
	}
	x.call.watch(x.queueHost)
	x.call.limit(&amqp.Error{Condition: queuelink.Unavailable, Description: fmt.Sprintf("%v has not answered for %v", x.queueHost, brokerRequestTimeout)})
}

// finish detaches the request's link and passes the result to x.done. If the subscription is in use
// or the request was overtaken, it sends the request again instead, with a delay that doubles up to
// x.lockedPatience. A lost request that may end a subscription is invalidated at the broker by the
// method fence.
func (x *brokerRequest) finish(found *amqp.Source, err *amqp.Error) {
	x.call.Close()
	x.core.queueBindings.noteFailedAttach(err)
	switch {
	case err == nil:
	case (queuelink.IsInUse(err) || queuelink.IsOvertaken(err)) && x.backoff < x.lockedPatience:
		x.retry()
		return
	case x.search != nil && (queuelink.IsLoss(err) || err.Condition == errLinkLost.Condition):
		x.fence(err)
		return
	}
	x.done(found, err)
}

func (x *brokerRequest) retry() {
	x.backoff = timing.BrokerRetry.Next(x.backoff)
	x.core.after(x.backoff, x.send)
}

// pathPatience is how long a request that has lost its path waits for routing to find another.
const pathPatience = time.Second

// fence keeps a request whose path was lost from taking effect later. It sends a search, after
// which the broker refuses the original request, and then reports loss to the client. The request
// is not repeated, because it may have taken effect and the client may have subscribed again
// elsewhere.
func (x *brokerRequest) fence(loss *amqp.Error) {
	done, deadline := x.done, time.Now().Add(pathPatience)
	x.attach.Properties = x.search
	x.search = nil
	x.backoff = 0
	x.lockedPatience = 0
	x.done = func(_ *amqp.Source, err *amqp.Error) {
		if (queuelink.IsLoss(err) || queuelink.IsOutage(err)) && time.Now().Before(deadline) {
			x.retry()
		} else {
			done(nil, loss)
		}
	}
	x.retry()
}
