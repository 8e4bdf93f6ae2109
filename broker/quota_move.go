package broker

import (
	"cmp"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/internal/payload"
	"qdrouter/broker/internal/quota"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// This file applies the quotas to a message that moves from one queue to another.

// sharesQuotaWith reports whether a message m of n stays with its user or tenant, and in memory or on disk, when it moves to target.
func (n *node) sharesQuotaWith(k *core, target *node, m *queue.Message) bool {
	if moved := target.asMoved(k, m); n.onDemand == nil || target.onDemand == nil || n.stores(m) != target.stores(&moved) {
		return false
	}
	return n.onDemand.SharesQuotaWith(&target.onDemand.QueueAccount)
}

// admitMove returns why MOVE or REPLAY cannot take a message from n to target, or nil. A move that adds nothing to the usage of a user or
// tenant is admitted at that one's quota too. space is that of the tenant who asks, or "".
func (n *node) admitMove(k *core, target *node, m *queue.Message, space string) *amqp.Error {
	if space != "" && target.lacksTenant(k) {
		target.adopt(k, tenantUser(space))
	}
	target.adoptFrom(k, n)
	if e := target.errMovedAnnotations(m); e != nil {
		return e
	}
	return target.admitFrom(k, n, m)
}

// admitFrom is admitMessage for a message that leaves the queue source, which is nil for a new message.
func (n *node) admitFrom(k *core, source *node, m *queue.Message) *amqp.Error {
	if source == nil {
		return n.admitMessage(k, m)
	}
	moved := n.asMoved(k, m)
	if source.sharesQuotaWith(k, n, m) && (source.onDemand.User() == n.onDemand.User() || n.fitsUser(k, &moved)) {
		return nil
	}
	return n.admitMessage(k, &moved)
}

// fitsUser reports whether a message for the on-demand queue n is within the quotas of its user, whatever its tenant has.
func (n *node) fitsUser(k *core, m *queue.Message) bool {
	n.updateCharge(k)
	return k.quotas.FitsUser(&n.onDemand.QueueAccount, n.footprint(m))
}

// admitDeadLetterQueue returns why the queue that a template is about to create for a dead letter of n must not exist, or nil. A tenant
// could otherwise create any number of them.
func (n *node) admitDeadLetterQueue(k *core, name address.Name) *amqp.Error {
	if k.lookup(name) != nil {
		return nil
	}
	k.classifyQueues()
	t, _ := k.templates.Match(name.String())
	return k.quotas.CheckExtraQueue(n.tenantUserFor(k, name.String()), t.limit(), quota.Usage{Memory: quota.EmptyQueueSize(name.String())})
}

// admitDeadLetter returns why target cannot take the dead letter m from n, or nil. One that adds little to its tenant's usage is always
// admitted, because its wait would free nothing. Near a limit, m is replaced by the original message to keep it that way.
func (n *node) admitDeadLetter(k *core, target *node, m *queue.Message, original queue.Message) *amqp.Error {
	target.adoptFrom(k, n)
	if target.onDemand == nil {
		return nil
	}
	n.updateCharge(k)
	target.updateCharge(k)
	if queuelink.TenantOf(target.onDemand.User()) == "" && !n.sharesQuotaWith(k, target, m) && target.errExcess(k, n, m) != nil {
		// Another tenant may have filled that user's quota. If the takeover fails too, errExcess refuses the message below.
		_ = target.takeOver(k, n.tenantUserFor(k, target.q.Definition.Name))
	}
	if len(payload.Annotations(m.Payload)) > int(m.Size/8) {
		if e := cmp.Or(target.errExcess(k, n, m), target.errScarceMemory(k, m)); e != nil {
			n.countUnannotated(k, e)
			*m = original
			payload.UnmarkDeadLetter(m)
		}
	}
	if n.sharesQuotaWith(k, target, m) {
		return nil
	}
	return target.errExcess(k, n, m)
}

// errExcess returns an error if a dead letter from source would take the tenant of the on-demand queue n too far beyond a quota. If a tenant
// has chosen the queue of a user outside tenants, that user's quotas apply. Any other is the operator's choice, and its maxSize bounds it.
func (n *node) errExcess(k *core, source *node, m *queue.Message) *amqp.Error {
	moved := n.asMoved(k, m)
	ofTenant := queuelink.TenantOf(n.onDemand.User()) != "" || source.tenantUserFor(k, n.q.Definition.Name) != ""
	if !ofTenant || (n.stores(&moved) && k.store == nil) {
		return nil
	}
	switch e := k.quotas.CheckDeadLetter(&n.onDemand.QueueAccount, n.footprint(&moved)); {
	case e == nil:
		return nil
	case n.stores(&moved):
		return errLimit(n, "disk", e.Description)
	default:
		return errLimit(n, "memory", e.Description)
	}
}

// errScarceMemory returns an error if a message would be in the memory of n while large queues are refused for maxMemory.
func (n *node) errScarceMemory(k *core, m *queue.Message) *amqp.Error {
	moved := n.asMoved(k, m)
	if e := k.quotas.CheckScarcity(n.q.Footprint(m)); e != nil && !n.stores(&moved) {
		return errLimit(n, "memory", e.Description)
	}
	return nil
}

// asMoved returns a message with the durability that it gets in the queue of n.
func (n *node) asMoved(k *core, m *queue.Message) queue.Message {
	moved := *m
	moved.Durable = m.Durable || k.forcesDurable(n)
	return moved
}

// takesReserve reports whether the backlog of n, with more, crowds its quota. A queue that forwards leaves room for
// its target (QUEUE 14.12).
func (n *node) takesReserve(k *core, more quota.Usage) bool {
	n.updateCharge(k)
	return n.onDemand != nil && n.subscription == nil && !n.isEmpty() && k.quotas.Crowds(&n.onDemand.QueueAccount, more)
}

// checkRoomToForward refuses to start forwarding to one of the broker's topics if the backlog of n leaves no quota for the copies.
func (n *node) checkRoomToForward(k *core, to string) *amqp.Error {
	if target := k.lookupConfigured(to); n.forwards || target == nil || target.topic == nil || !n.takesReserve(k, quota.Usage{}) {
		return nil
	}
	return errLimit(n, "reserve", "its backlog leaves no room for the topic's copies: consume or move messages until a fifth of "+k.quotas.NearestLimit(&n.onDemand.QueueAccount)+" is free")
}
