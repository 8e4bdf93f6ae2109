package router

import (
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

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
