package broker

import (
	"fmt"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/queue"
)

// onDemand is the accounting of a queue that a client has created, as a dynamic node or through a template. The queue and
// the messages that it keeps in memory are charged to the user who created it.
type onDemand struct {
	account
	template *Template // the template whose limit it counts against; nil for a dynamic queue, or if the template was deleted
	dynamic  bool
}

// queueOverhead is the memory that an empty queue takes besides its name, in bytes.
const queueOverhead = 2048

// emptyQueueSize returns the bytes of memory that are charged for an empty queue of that name.
func emptyQueueSize(name string) int64 { return queueOverhead + 2*int64(len(name)) }

// createOnDemand creates a queue for a client and charges it to the creator's user, or returns the refusal. t is nil for a dynamic
// queue. creator is nil for a dead-letter or expiry queue, which is charged to t and is exempt from the limits, because its
// messages would be lost.
func (k *core) createOnDemand(d *queue.Definition, t *Template, creator *account) (*node, *amqp.Error) {
	k.classifyQueues()
	var user string
	if creator == nil {
		user = t.quotaUser()
	} else {
		user = creator.user
		if e := k.admitQueue(d.Name, t, user); e != nil {
			return nil, e
		}
	}
	n, e := k.declare(d)
	if e == nil {
		n.startMetering(k, user, t)
	}
	return n, e
}

// admitQueue returns the refusal if one more queue would exceed a limit of the user, the template or the broker, or the memory
// limit; otherwise nil. Refusals are counted and logged. t may be nil.
func (k *core) admitQueue(name string, t *Template, user string) *amqp.Error {
	q := &k.quotas
	const refused = "cannot create the queue %q: %s has reached its limit of %d queues (%s); delete unused queues or set a lifetimePolicy"
	switch {
	case q.UserQueues > 0 && q.usageOf(user).queues >= q.UserQueues:
		return k.refuseAtLimit(user, refused, name, "the user", q.UserQueues, "maxQueuesPerUser")
	case t != nil && t.MaxQueues > 0 && q.templates[t.Prefix] >= t.MaxQueues:
		setting := "maxQueues of the queueTemplate"
		if t.Definition.Topic.Enabled {
			setting = "maxTopics of the topicTemplate"
		}
		return k.refuseAtLimit(user, refused, name, "its template", t.MaxQueues, setting)
	case q.Queues > 0 && q.usage.Queues >= q.Queues:
		return k.refuseAtLimit(user, refused, name, "the broker", q.Queues, "maxQueues")
	}
	return k.checkMemoryWith(noHeadroom, &account{user: user}, emptyQueueSize(name))
}

// quotaUser returns the pseudo-user that is charged for the template's queues whose creator is unknown.
func (t *Template) quotaUser() string { return fmt.Sprintf("the queues of template %q", t.Prefix) }

// startMetering makes n an on-demand queue: it counts the queue against the user and the template, and charges its memory to the
// user. t is nil for a dynamic queue or a subscription.
func (n *node) startMetering(k *core, user string, t *Template) {
	n.onDemand = &onDemand{account: account{user: user}, template: t, dynamic: t == nil}
	k.quotas.add(user, 0, 1)
	if t != nil {
		k.quotas.templates[t.Prefix]++
	}
	n.updateCharge(k)
}

// stopMetering releases the charges of a queue that is deleted, or that an operator has defined explicitly.
func (n *node) stopMetering(k *core) {
	n.unclassified = false
	d := n.onDemand
	if d == nil {
		return
	}
	n.onDemand = nil
	d.close(k)
	k.quotas.add(d.user, 0, -1)
	if d.template != nil {
		k.quotas.templates[d.template.Prefix]--
	}
}

// updateCharge brings the memory charge of an on-demand queue up to date.
func (n *node) updateCharge(k *core) {
	if d := n.onDemand; d != nil {
		size := emptyQueueSize(n.q.Definition.Name) + n.q.Resident()
		if s := n.subscription; s != nil && s.selector != nil {
			size += int64(s.selector.Size())
		}
		d.charge(k, size-d.charged)
	}
}

// admitMessage updates the memory charge of an on-demand queue, and returns the refusal if there is no memory for m. It returns nil
// if m fits, and for any other queue.
func (n *node) admitMessage(k *core, m *queue.Message) *amqp.Error {
	if n.onDemand == nil {
		return nil
	}
	n.updateCharge(k)
	if e := k.checkMemoryWith(queueHeadroom, &n.onDemand.account, n.q.Footprint(m)); e != nil {
		return errLimit(n, "memory", fmt.Sprintf("the queue %q counts against the user who created it: %s", n.q.Definition.Name, e.Description))
	}
	return nil
}

// classifyQueues counts the queues of each template again after the templates have changed. A store does not record who
// created a queue, so a recovered or promoted queue that a template covers is charged to that template, unless it has a
// waypoint or an operator has defined it since.
func (k *core) classifyQueues() {
	q := &k.quotas
	if !q.stale {
		return
	}
	q.stale = false
	clear(q.templates)
	for name, n := range k.nodes {
		d := n.onDemand
		candidate := n.unclassified && n.role == queue.Live && !n.q.Definition.Waypoint && !n.isAnchor
		if candidate && n.subscription != nil {
			n.unclassified = false
			n.startMetering(k, fmt.Sprintf("the subscriptions to %q", n.subscription.topic.name), nil)
			continue
		}
		if !candidate && (d == nil || d.dynamic) {
			continue
		}
		t, covered := k.templates.Match(address.Plain(name))
		if d != nil {
			d.template = t
			if covered {
				q.templates[t.Prefix]++
			}
		} else if covered {
			n.startMetering(k, t.quotaUser(), t)
		}
	}
}
