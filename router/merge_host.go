package router

import (
	"qdrouter/amqp"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/merge"
)

// mergeHost implements [merge.Host].
type mergeHost struct{ coreHost }

// Subscriptions starts a goroutine, because the core must not wait for a broker's lock.
func (h mergeHost) Subscriptions(broker string, key directory.Key, read func([]queuelink.Subscription, bool), done func()) {
	go func() {
		read(h.r.opts.Subscriptions(broker, key))
		h.Post(done)
	}()
}

func (h mergeHost) Dial(to queuelink.Host) merge.Broker {
	return &mergeTarget{r: h.r, host: to, attempt: RandomName(), near: &session{}}
}

// A mergeTarget implements [merge.Broker].
type mergeTarget struct {
	r       *core
	host    queuelink.Host
	attempt string   // see queuelink.TopicClient
	near    *session // only identifies the session of its links; see brokerSession
}

func (m *mergeTarget) Ask(s *queuelink.Subscription, action queuelink.Action, done func(merge.Answer)) {
	source, asker := s.Source(), s.Client
	source.Address = amqp.Some(queuelink.Address{Host: m.host, Queue: s.Topic}.String())
	asker.Action = action
	if action == queuelink.Find {
		markAsInspection(source)
	} else {
		asker.Attempt = m.attempt
	}
	x := &brokerRequest{r: m.r, near: m.near, host: m.host, topic: s.Topic}
	x.attach = amqp.Attach{Role: amqp.RoleReceiver, Source: source, Target: &amqp.Target{}, Properties: asker.Properties(s.User)}
	if queuelink.IsWildcard(s.Topic) {
		x.attach.Properties = queuelink.Subscriber{Grant: s.Grant, Copy: true}.AddTo(x.attach.Properties)
		x.attach.DesiredCapabilities = queuelink.ResumeCapabilities
	}
	x.done = func(found *amqp.Source, err *amqp.Error) {
		done(merge.Answer{Err: err, Differs: err == nil && action == queuelink.Find && !selectsLike(found, s)})
	}
	x.send()
}

// selectsLike reports whether the source that a broker has found gets the messages of s, for the same consumers.
func selectsLike(found *amqp.Source, s *queuelink.Subscription) bool {
	return topicOf(found) == s.Topic && filtersAlike(found, s.Source()) && queuelink.IsShared(found) == s.Shared
}
