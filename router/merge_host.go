package router

import (
	"qdrouter/amqp"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/merge"
)

// mergeHost implements [merge.Host], through which package merge copies a topic's durable
// subscriptions from a local broker to the broker that is to receive its published messages.
type mergeHost struct{ coreHost }

// Subscriptions reads a topic's durable subscriptions from a local broker, and then runs done in
// the core. It uses a goroutine, because the core must not wait for a broker's lock.
func (h mergeHost) Subscriptions(broker string, key directory.Key, read func([]queuelink.Subscription, bool), done func()) {
	go func() {
		read(h.core.opts.Subscriptions(broker, key))
		h.Post(done)
	}()
}

func (h mergeHost) Dial(to queuelink.Host) merge.Broker {
	return &mergeTarget{core: h.core, queueHost: to, attempt: RandomName(), near: &session{}}
}

// A mergeTarget is the broker to which a topic's durable subscriptions are being copied. It sends
// each request to find, create or withdraw a subscription as an attach. It implements
// [merge.Broker].
type mergeTarget struct {
	core      *core
	queueHost queuelink.Host
	attempt   string   // a random id by which the subscriptions copied so far can be withdrawn
	near      *session // a placeholder for a client's session, by which brokerSession groups the links
}

func (m *mergeTarget) Ask(s *queuelink.Subscription, action queuelink.Action, done func(merge.Answer)) {
	source, asker := s.Source(), s.Client
	source.Address = amqp.Some(queuelink.Address{Host: m.queueHost, Queue: s.Topic}.String())
	asker.Action = action
	if action == queuelink.Find {
		markAsInspection(source)
	} else {
		asker.Attempt = m.attempt
	}
	x := &brokerRequest{core: m.core, near: m.near, queueHost: m.queueHost, topic: s.Topic}
	x.attach = amqp.Attach{Role: amqp.RoleReceiver, Source: source, Target: &amqp.Target{}, Properties: asker.Properties(s.User)}
	if s.Site != "" {
		x.attach.Properties = queuelink.WithSite(x.attach.Properties, s.Site)
	}
	if queuelink.IsWildcard(s.Topic) {
		x.attach.Properties = queuelink.Subscriber{Grant: s.Grant, Copy: true}.AddTo(x.attach.Properties)
		x.attach.DesiredCapabilities = queuelink.ResumeCapabilities
	}
	x.done = func(found *amqp.Source, err *amqp.Error) {
		done(merge.Answer{Err: err, Differs: err == nil && action == queuelink.Find && !selectsLike(found, s)})
	}
	x.send()
}

// selectsLike reports whether the source of a subscription that a broker has found matches s in
// topic, filters and sharing.
func selectsLike(found *amqp.Source, s *queuelink.Subscription) bool {
	return topicOf(found) == s.Topic && filtersAlike(found, s.Source()) && queuelink.IsShared(found) == s.Shared
}
