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

// sharesQuotaWith reports whether the message m is charged to the same quota after it moves from n
// to target: to the same user or tenant, and for the same resource, memory or disk.
func (n *node) sharesQuotaWith(k *core, target *node, m *queue.Message) bool {
	if moved := target.asMoved(k, m); n.onDemand == nil || target.onDemand == nil || n.stores(m) != target.stores(&moved) {
		return false
	}
	return n.onDemand.SharesQuotaWith(&target.onDemand.QueueAccount)
}

// admitMove returns why the management operation MOVE or REPLAY cannot move m from n to target, or
// nil. A move that adds nothing to the usage of a user or tenant is admitted even if that quota is
// used up. space is the address prefix of the requesting tenant, or "".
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

// admitFrom returns why the quotas of n cannot take m, or nil. m leaves the queue source, whose
// share of a common quota it may reuse. source is nil for a new message.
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

// fitsUser reports whether a message for the client-created queue n is within the quotas of the
// user who is charged for that queue. It ignores the tenant's quotas.
func (n *node) fitsUser(k *core, m *queue.Message) bool {
	n.updateCharge(k)
	return k.quotas.FitsUser(&n.onDemand.QueueAccount, n.footprint(m))
}

// admitDeadLetterQueue returns why a template may not create the queue name for a dead letter of n,
// or nil. Without this check, a tenant could create any number of dead-letter queues.
func (n *node) admitDeadLetterQueue(k *core, name address.Name) *amqp.Error {
	if k.lookup(name) != nil {
		return nil
	}
	k.classifyQueues()
	t, _ := k.templates.Match(name.String())
	return k.quotas.CheckExtraQueue(n.tenantUserFor(k, name.String()), t.limit(), quota.Usage{Memory: quota.EmptyQueueSize(name.String())})
}

// admitDeadLetter returns why quotas keep the dead letter m of n out of target, or nil. A dead
// letter that stays within the same quota is always admitted, because waiting in n would free
// nothing. So that it adds little usage near a limit, m is replaced by original, without
// dead-letter annotations, if its annotations exceed an eighth of its size.
func (n *node) admitDeadLetter(k *core, target *node, m *queue.Message, original queue.Message) *amqp.Error {
	target.adoptFrom(k, n)
	if target.onDemand == nil {
		return nil
	}
	n.updateCharge(k)
	target.updateCharge(k)
	if queuelink.TenantOf(target.onDemand.User()) == "" && !n.sharesQuotaWith(k, target, m) && target.errExcess(k, n, m) != nil {
		// Another tenant may have filled the quota of the target's user, so charge the target to
		// the tenant of n. If that fails too, errExcess refuses the message below.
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

// errExcess returns an error if a dead letter from source would take the tenant of the on-demand
// queue n too far beyond a quota. If n belongs to a user without a tenant, and a tenant has chosen
// it as a destination, that user's quotas apply. Any other destination was chosen by the operator,
// and only its maxSize limits it.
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

// errScarceMemory returns an error if n would keep m in memory while the broker is so near
// maxMemory that it refuses messages for large queues.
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

// takesReserve reports whether the backlog of n, increased by more, would leave less than a fifth
// of a quota free, and be larger than what is left. A queue with forwardTo must leave that part
// free for its target (QUEUE 14.12).
func (n *node) takesReserve(k *core, more quota.Usage) bool {
	n.updateCharge(k)
	return n.onDemand != nil && n.subscription == nil && !n.isEmpty() && k.quotas.Crowds(&n.onDemand.QueueAccount, more)
}

// checkRoomToForward refuses to start forwarding to one of the broker's topics if the backlog of n
// leaves no quota for the copies.
func (n *node) checkRoomToForward(k *core, to string) *amqp.Error {
	if target := k.lookupConfigured(to); n.forwards || target == nil || target.topic == nil || !n.takesReserve(k, quota.Usage{}) {
		return nil
	}
	return errLimit(n, "reserve", "its backlog leaves no room for the topic's copies: consume or move messages until a fifth of "+k.quotas.NearestLimit(&n.onDemand.QueueAccount)+" is free")
}
