package router

import (
	"fmt"
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/bindstate"
	"qdrouter/router/internal/external"
)

// This file has the attach frames of a binding: those of its broker links, and the answer to its client (QUEUE 3.1, 3.2).

// queueSourceOptions returns the fields of a source that a queue or topic may apply, or nil if none is set.
func queueSourceOptions(s *amqp.Source) *amqp.Source {
	if s.Filter.IsNull() && s.DistributionMode != "copy" && s.DefaultOutcome.IsNull() && !queuelink.IsDurable(s) && !queuelink.IsShared(s) {
		return nil
	}
	return &amqp.Source{
		Filter: s.Filter.Clone(), DistributionMode: s.DistributionMode, DefaultOutcome: s.DefaultOutcome.Clone(),
		Durable: s.Durable, Capabilities: s.Capabilities.Clone(),
	}
}

// sourceInForce returns the parts of a source that the queue or topic honours.
func (b *queueBinding) sourceInForce(asked *amqp.Source) *amqp.Source {
	if b.Topic {
		return queuelink.TopicSourceInForce(asked)
	}
	if b.External {
		return external.SourceInForce(asked)
	}
	return queuelink.SourceInForce(asked)
}

// nameInAttach adds the binding's identity to the attach of its new link x, and asks for resumption (QUEUE 9.1).
func (b *queueBinding) nameInAttach(x *brokerLink, a *amqp.Attach) {
	if b.id == "" {
		b.id = RandomName()
	}
	b.serial++
	x.serial, x.generation = b.serial, b.generation
	x.announced, x.leaving = x.feedsClient && len(b.lost) > 0, b.isClosed() && !b.flushing
	named := b.r.nameBinding(b.id)
	named.Serial, named.Generation = x.serial, b.generation
	named.Claims, named.Leaving, named.Moved, named.Lapsed = x.announced, b.isClosed(), b.moved, b.lapsed && !b.hadSeveral
	if x.feedsClient && !b.isClosed() {
		named.Follows = b.r.queueBindings.closingAt(x.address())
	}
	a.Properties, a.DesiredCapabilities = named.AddTo(a.Properties), queuelink.ResumeCapabilities
}

// nameBinding returns the link property for a binding of this process.
func (r *core) nameBinding(id string) *queuelink.Binding {
	return &queuelink.Binding{
		LinkID: queuelink.LinkID{Binding: id}, Router: r.opts.ID, Process: uint64(r.start.UnixNano()), Abandoned: r.queueBindings.abandoned,
	}
}

// plainAttach returns the attach frame for a sender to host that creates nothing.
func (b *queueBinding) plainAttach(host queuelink.Host) *amqp.Attach {
	target := &amqp.Target{Address: amqp.Some(queuelink.Address{Host: host, Queue: b.name}.String())}
	return &amqp.Attach{Role: amqp.RoleSender, Source: &amqp.Source{}, Target: target, Properties: queuelink.UserProperties(b.client.conn.quotaUser())}
}

// brokerAttach returns the attach frame for a broker link to host.
func (b *queueBinding) brokerAttach(host queuelink.Host) *amqp.Attach {
	where := amqp.Some(queuelink.Address{Host: host, Queue: b.name}.String())
	c := b.client.conn
	user := queuelink.UserProperties(c.quotaUser())
	if b.External {
		user = b.terms.AddTo(user)
	}
	if b.isSender() {
		if b.Kind == bindstate.Creator {
			user = b.client.topicClient(nil, queuelink.Create).Properties(b.client.conn.quotaUser())
		} else if b.Topic {
			user = b.client.topicClient(nil, "").Properties(b.client.conn.quotaUser())
		}
		user = queuelink.Client{Connection: c.o.ID, Host: c.o.Host, Container: c.ContainerID()}.AddTo(user)
		source := &amqp.Source{}
		if b.Kind == bindstate.Anonymous {
			source.Capabilities = amqp.AppendValue(nil, []amqp.Symbol{queuelink.AnonymousSender})
		}
		return &amqp.Attach{Role: amqp.RoleSender, Source: source, Target: &amqp.Target{Address: where}, Properties: b.withKind(user)}
	}
	source := &amqp.Source{}
	if b.requested != nil {
		source = b.sourceInForce(b.requested)
	}
	if b.Topic {
		client := b.client.topicClient(source, "")
		if b.subscribing != nil {
			client.Attempt = b.subscribing.attempt
		}
		user = b.client.withSubscriber(client.Properties(b.client.conn.quotaUser()), b.name, host)
	}
	source.Address = where
	user = queuelink.Client{Connection: c.o.ID, Host: c.o.Host, Container: c.ContainerID(), Link: b.client.l.Name}.AddTo(user)
	return &amqp.Attach{Role: amqp.RoleReceiver, Source: source, Target: &amqp.Target{}, Properties: b.withKind(b.withPlaces(user))}
}

// withKind adds the kind of the name to a broker link's properties. A template may cover a stored queue of the other kind.
func (b *queueBinding) withKind(properties amqp.Raw) amqp.Raw {
	if b.Template {
		return properties
	}
	return queuelink.WithExpectedKind(properties, b.Topic)
}

// attachReply returns the reply to the pending attach. far is the reply that a broker link has received, or nil. A relay needs far,
// and passes on its termini and properties.
func (b *queueBinding) attachReply(far *amqp.Attach) *amqp.Attach {
	a, l := b.pendingAttach, b.client
	reply := b.r.attachReply(a)
	reply.OfferedCapabilities = queuelink.OfferedOnLink(a)
	switch {
	case b.Kind == bindstate.Relay:
		reply.Source, reply.Target, reply.Properties = far.Source, far.Target, far.Properties
	case l.in != nil && b.Topic:
		reply.Target = queuelink.TopicTargetInForce(a.Target)
	case l.in != nil:
		reply.Target = queuelink.TargetInForce(a.Target)
	default:
		reply.Source = b.sourceInForce(a.Source)
		if b.Topic && far != nil { // a stored queue may have a name that a topic template covers
			reply.Source.Durable, reply.Source.ExpiryPolicy = far.Source.Durable, far.Source.ExpiryPolicy
		}
		reply.RcvSettleMode.V = a.RcvSettleMode.Or(amqp.RcvSettleModeFirst) // the queue settles once the receiver has sent its outcome
		reply.SndSettleMode.V = a.SndSettleMode.Or(amqp.SndSettleModeMixed)
	}
	reply.MaxMessageSize.V = l.maxMessageSize()
	if b.External {
		reply.OfferedCapabilities = b.externalCapabilities(far)
	}
	if far != nil && b.isSender() && (b.External || b.Kind == bindstate.Relay) { // a queue that forwards must not send what would close a connection on its path
		reply.MaxMessageSize.V = lowerSizeLimit(far.MaxMessageSize.V, reply.MaxMessageSize.V)
	}
	return reply
}

// replyFits reports whether the client can take the reply to its pending attach, if there is one.
func (b *queueBinding) replyFits() bool {
	return b.pendingAttach == nil || b.near().takesAnswer(b.attachReply(nil))
}

// replyToAttach sends attachReply if an attach is pending, and fails the link if the reply is too large.
func (b *queueBinding) replyToAttach(far *amqp.Attach) {
	a, l, r := b.pendingAttach, b.client, b.r
	if a == nil {
		return
	}
	if sent, fits := b.near().answer(a, b.attachReply(far)); !fits {
		b.fail(errReplyTooLarge)
	} else if sent {
		b.pendingAttach = nil
		r.noteAttached(l, a)
	}
}

// shardPatience is how long the answer to a sender waits for further shards.
const shardPatience = 100 * time.Millisecond

// replyAfterNearShards is replyToAttach for the answer far of the link x. A sender first waits for the shards that are no farther away
// than that one, because its first messages would otherwise all go to the shard that has answered first (QUEUE 3.2).
func (b *queueBinding) replyAfterNearShards(x *brokerLink, far *amqp.Attach) {
	awaited := func(y *brokerLink) bool { return !y.up && y.cost <= x.cost }
	if b.Kind == bindstate.Sender && b.pendingAttach != nil && slices.ContainsFunc(b.links, awaited) {
		b.r.after(shardPatience, func() { b.replyToAttach(nil) })
		return
	}
	b.replyToAttach(far)
}

// replyIfUnavailable answers the pending attach if no broker link may carry messages: the client need not wait for a queue that is
// unavailable. A receiver does wait for a topic, and for a name that may turn out to be one. It fails if every shard forwards (QUEUE 14.10).
func (b *queueBinding) replyIfUnavailable() {
	switch {
	case b.isSubscriber():
		b.confirmSubscription(nil)
	case slices.ContainsFunc(b.links, func(x *brokerLink) bool { return !x.forwards }):
	case !b.isClosed() && !b.mayReachMoreBrokers():
		b.near().setCause(clientrule.CutOff)
		b.fail(queuelink.ErrForwards(b.name))
	case b.Served || b.isSender():
		b.replyToAttach(nil)
	}
}

// checkStrictTopic applies [Options.StrictTopics] to an attach for a name of the directory.
func (r *core) checkStrictTopic(a *amqp.Attach, name string) *amqp.Error {
	if !r.opts.StrictTopics || a.Role != amqp.RoleReceiver || a.Source == nil || !queuelink.NamesTopic(a.Source) {
		return nil
	}
	if _, _, declared := queuelink.SplitDeclared(name); declared || queuelink.IsRouterName(name) || r.catalog.Lookup(name).IsTopic() {
		return nil
	}
	return &amqp.Error{Condition: amqp.ErrCondNotAllowed, Description: fmt.Sprintf(
		"the receiver asks for a topic, but %q is a queue: use the prefix of a topic template, or create the topic before its first use", name)}
}
