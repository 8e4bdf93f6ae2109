package broker

import (
	"cmp"
	"fmt"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/internal/quota"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// This file has the default dead-letter queue (QUEUE 3.19). It is an ordinary queue, which every
// release can store and replicate: only its name ties it to its source.

// deadLetterAddress returns where the queue's rejected and failed messages go, or "".
func (n *node) deadLetterAddress(k *core) string {
	if n.usesDefaultDeadLetters(k) {
		return queuelink.DeadLetterName(n.q.Definition.Name)
	}
	return n.q.Definition.NamedDeadLetterAddress()
}

// usesDefaultDeadLetters reports whether the queue handles failed messages in the default way. They go to its
// default dead-letter queue, or stay in the queue if it is a default dead-letter queue itself.
func (n *node) usesDefaultDeadLetters(k *core) bool {
	return n.q.Definition.DeadLetterAddress == "" && n.topic == nil && n.holdsClientMessages() && !n.isShortLived(k)
}

// goesToDefault reports whether a message that is discarded for the cause c gets the default dead-letter
// handling.
func (n *node) goesToDefault(k *core, c *cause) bool {
	return c.reason == queue.DeadLettered && n.usesDefaultDeadLetters(k)
}

// keepsFailed reports whether the queue is a default dead-letter queue, which has none of its own.
func (n *node) keepsFailed(k *core) bool {
	return n.usesDefaultDeadLetters(k) && queuelink.DeadLetterSource(n.q.Definition.Name) != ""
}

// isShortLived reports whether the queue ends with its client: it is temporary or dynamic, or a
// non-durable subscription.
func (n *node) isShortLived(k *core) bool {
	d := n.q.Definition
	// A dynamic queue's name may start with a tenant's prefix.
	isDynamic := !d.Durable && d.Lifetime != queue.Manual && strings.Contains(d.Name, k.opts.Dynamic.Name)
	return n.isVolatile() || isDynamic
}

// deadLetterSource returns the queue whose default dead-letter queue is called name, or nil.
func (k *core) deadLetterSource(name string) *node {
	source := queuelink.DeadLetterSource(name)
	if source == "" {
		return nil
	}
	// Only the exact name counts. For example, "acme/.dead" belongs to the tenant acme, although its source name
	// "acme/" also finds the queue "acme".
	if n := k.lookupConfigured(source); n != nil && n.usesDefaultDeadLetters(k) && n.deadLetterAddress(k) == name {
		return n
	}
	return nil
}

// deadLetterQueue returns the node that has the name of the default dead-letter queue of n. It
// returns nil if there is none, or if n does not use that queue.
func (n *node) deadLetterQueue(k *core) *node {
	if !n.usesDefaultDeadLetters(k) {
		return nil
	}
	return k.nodes[queuelink.DeadLetterName(n.q.Definition.Name)]
}

// findDestination returns the queue or topic for the messages that n discards for the cause c. It creates a
// missing destination if it can.
func (n *node) findDestination(k *core, name address.Name, c *cause) (*node, *amqp.Error) {
	if !n.goesToDefault(k, c) {
		if e := n.admitDeadLetterQueue(k, name); e != nil {
			return nil, e
		}
		return k.findOrCreate(name, nil)
	}
	target := k.lookup(name)
	if target == nil {
		return n.createDeadLetterQueue(k)
	}
	switch source, d := n.q.Definition, target.q.Definition; {
	case target.topic != nil:
		return target, errNameTaken(name, "a topic")
	case source.Durable && !d.Durable:
		return target, errNameTaken(name, "a queue in memory")
	case source.Events == queue.AllEvents && d.Events != queue.AllEvents:
		return target, errNameTaken(name, "a queue that is not replicated")
	}
	return k.findOrCreate(name, nil)
}

func errNameTaken(name address.Name, by string) *amqp.Error {
	return &amqp.Error{Description: fmt.Sprintf("%q, the name of the default dead-letter queue, belongs to %s", name, by)}
}

// admitDefaultQueue returns an error if the default dead-letter queue of n would exceed a quota of the user
// who is charged for n.
func (n *node) admitDefaultQueue(k *core) *amqp.Error {
	k.classifyQueues()
	if n.onDemand == nil {
		return nil
	}
	name := n.deadLetterAddress(k)
	return k.quotas.CheckQueue(name, n.onDemand.User(), n.deadLetterTemplate(k, name).limit())
}

// deadLetterTemplate returns the template that has created n, if it also covers name, the default
// dead-letter queue of n. Otherwise it returns nil.
func (n *node) deadLetterTemplate(k *core, name string) *Template {
	if t, ok := k.templates.Match(name); ok && n.onDemand != nil && t == n.onDemand.template {
		return t
	}
	return nil
}

// deadLetterDefinition returns the definition of the default dead-letter queue called name, whose source
// queue has the definition source. The result has none of the settings that drop dead letters. If the source
// comes from a template, the template that covers name sets the limits, so that a client cannot get higher
// limits by using a dead-letter queue's name.
func (k *core) deadLetterDefinition(name string, source *queue.Definition, isOfTemplate bool) queue.Definition {
	// The definition starts with the broker's default limits.
	d := k.opts.Dynamic
	d.Name, d.Durable, d.Events, d.Lifetime = name, source.Durable, source.Events, queue.Manual
	if t, ok := k.templates.Match(name); ok && isOfTemplate {
		limits := &t.Definition
		d.MaxCount, d.FlowStopCount, d.FlowResumeCount = limits.MaxCount, limits.FlowStopCount, limits.FlowResumeCount
		d.MaxSize, d.FlowStopSize, d.FlowResumeSize = limits.MaxSize, limits.FlowStopSize, limits.FlowResumeSize
		// The expiry address receives the messages that expire by the TTL from limitSentTTL.
		d.ExpiryAddress = limits.ExpiryAddress
	} else if source.MaxSize == 0 || (d.MaxSize > 0 && source.MaxSize > d.MaxSize) {
		d.MaxSize, d.FlowStopSize, d.FlowResumeSize = source.MaxSize, source.FlowStopSize, source.FlowResumeSize
	}
	// No operator manages such a source, so its dead-letter queue deletes itself when it is unused and empty.
	if s := source.Subscription; source.Lifetime != queue.Manual || (s.Topic != "" && !s.Declared) {
		d.Lifetime = queue.WithoutLinksOrMessages
	}
	return d
}

// limitSentTTL gives a message that a client sends to a default dead-letter queue the TTL of the
// queue's template, unless the queue has its own. Dead letters do not get that TTL.
func (n *node) limitSentTTL(k *core, m *queue.Message) {
	if d := n.onDemand; d != nil && d.template != nil && d.template.Definition.SetsTTL() && !n.q.Definition.SetsTTL() && n.keepsFailed(k) {
		d.template.Definition.LimitTTL(m)
	}
}

// createFromTemplate creates the queue or topic called name from the template t. If name is that of a default
// dead-letter queue, it creates such a queue, because a consumer may attach before the first dead letter
// arrives, and even before the source queue exists. creator has the same meaning as in findOrCreate.
func (k *core) createFromTemplate(t *Template, name string, creator *quota.Account) (*node, *amqp.Error) {
	switch source := k.deadLetterSource(name); {
	case source != nil && source.mayCreateDeadLetterQueue():
		return source.createDeadLetterQueue(k)
	case t.Definition.Topic.Enabled && (source != nil || strings.Contains(name, queuelink.DeadLetterMark)): // a topic with this name would block the dead letters
		return nil, &amqp.Error{Condition: amqp.ErrCondNotFound, Description: fmt.Sprintf(
			"there is no dead-letter queue %q yet: attach again when its source %q exists at this broker", name, queuelink.DeadLetterSource(name))}
	}
	d := t.Definition
	d.Name = name
	if source := queuelink.DeadLetterSource(name); source != "" && d.DeadLetterAddress == "" && !d.Topic.Enabled {
		if ofSource, _ := k.templates.Match(source); ofSource == t {
			d = k.deadLetterDefinition(name, &t.Definition, true)
		}
	}
	return k.createOnDemand(&d, t, creator)
}

// findSource is findOrCreate for a consumer that is connected to the broker itself. It also creates a default dead-letter
// queue. A consumer behind a router waits for the first dead letter at a plain address, but this one would be refused.
func (k *core) findSource(name address.Name, creator *quota.Account) (*node, *amqp.Error) {
	n, e := k.findOrCreate(name, creator)
	if e != nil && e.Condition == amqp.ErrCondNotFound {
		if source := k.deadLetterSource(name.String()); source != nil && source.mayCreateDeadLetterQueue() {
			return source.createDeadLetterQueue(k)
		}
	}
	return n, e
}

// mayCreateDeadLetterQueue reports whether the queue is live at this site, and is not being handed over.
func (n *node) mayCreateDeadLetterQueue() bool {
	return n.role == queue.Live && n.handoverDeadline == 0
}

// createDeadLetterQueue creates the default dead-letter queue of n, and charges it to the user who is charged
// for n.
func (n *node) createDeadLetterQueue(k *core) (*node, *amqp.Error) {
	if e := n.admitDefaultQueue(k); e != nil {
		return nil, e
	}
	source, origin := n.q.Definition, n
	if s := n.subscription; s != nil && s.topic.node != nil {
		origin = s.topic.node
	}
	d := k.deadLetterDefinition(n.deadLetterAddress(k), source, origin.mayBeOfTemplate())
	t := n.deadLetterTemplate(k, d.Name)
	d.Waypoint = t == nil && (source.Waypoint || k.isAdvertised(address.NameOf(cmp.Or(source.Subscription.Topic, source.Name))))
	if n.onDemand == nil {
		made, e := k.declareForOperator(&d)
		k.opts.Moved(d.Name)
		return made, e
	}
	made, e := k.declare(&d)
	if e == nil {
		made.meter(k, n.onDemand.User(), &onDemand{template: t, dynamic: t == nil, creatorUnknown: n.onDemand.creatorUnknown})
		k.opts.Moved(d.Name)
	}
	return made, e
}

// passEventsOn copies a changed replication setting from the queue to its default dead-letter queue, if that
// queue still has the previous setting, was.
func (n *node) passEventsOn(k *core, was queue.Events) {
	events := n.q.Definition.Events
	if events == was {
		return
	}
	if dead := n.deadLetterQueue(k); dead != nil && dead.topic == nil && dead.role == queue.Live && dead.q.Definition.Events == was {
		d := *dead.q.Definition
		d.Events = events
		_, _ = dead.update(k, d) // only a change of durability or limits can fail or take several steps
	}
}

// checkDeadLetters returns an error if n is a default dead-letter queue and policy forbids a directly
// connected client to receive from it.
func (c *conn) checkDeadLetters(n *node, a *amqp.Attach) *amqp.Error {
	if c.supervisor == nil || n.topic != nil || queuelink.DeadLetterSource(n.q.Definition.Name) == "" {
		return nil
	}
	return c.supervisor.AttachDeclared(a)
}
