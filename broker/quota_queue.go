package broker

import (
	"cmp"
	"fmt"
	"math"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/internal/intake"
	"qdrouter/broker/internal/quota"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/selector"
)

// This file charges queues and their messages to quotas. An on-demand queue is charged to its user.
// A declared queue counts only towards the "common memory", which is the broker's total under
// maxMemory.

// onDemand is the accounting of a queue that a client has created, as a dynamic node, as a
// subscription, through a template, or as a tenant through management. The queue and its messages
// are charged to the user who created it.
type onDemand struct {
	quota.QueueAccount
	template *Template // the template whose limit it counts against; nil for a dynamic queue, or if the template was deleted
	dynamic  bool      // the queue was not created by a template

	creatorUnknown bool      // the queue is charged to a pseudo-user for its template or topic; see adopt
	entry          queue.Seq // the sequence number of the stored entry that names the charged user; 0 = none
}

// countInTemplate adds delta to the counts of the queue's template, if it has one.
func (d *onDemand) countInTemplate(b *quota.Book, delta int) {
	if d.template != nil {
		b.CountInTemplate(d.template.Prefix, d.User(), delta)
	}
}

// limit returns the template's limit on its queues. t may be nil.
func (t *Template) limit() quota.Template {
	if t == nil || t.MaxQueues <= 0 {
		return quota.Template{}
	}
	return quota.Template{Prefix: t.Prefix, MaxQueues: t.MaxQueues, Topics: t.Definition.Topic.Enabled, CatchAll: t.isCatchAll()}
}

// footprint returns the memory and disk space that a message uses in the queue.
func (n *node) footprint(m *queue.Message) quota.Usage {
	return quota.Usage{Memory: n.q.Footprint(m), Disk: n.q.StoredFootprint(m)}
}

// createOnDemand creates a queue for a client and charges it to the creator's user, or returns the
// refusal. t is nil for a dynamic queue. creator is nil for a dead-letter or expiry queue, which is
// charged to t. Its messages would be lost, so only admitDeadLetterQueue limits it.
func (k *core) createOnDemand(d *queue.Definition, t *Template, creator *quota.Account) (*node, *amqp.Error) {
	k.classifyQueues()
	if creator != nil {
		if e := k.admitQueue(d.Name, t, creator.User()); e != nil {
			return nil, e
		}
	}
	n, e := k.declare(d)
	switch {
	case e != nil:
	case creator == nil:
		n.meterForTemplate(k, t)
	default:
		n.startMetering(k, creator.User(), t)
	}
	return n, e
}

// admitQueue returns the refusal if one more queue would exceed a limit of the user, the tenant,
// the template or the broker, or the memory limit; otherwise nil. Refusals are counted and logged.
// t may be nil.
func (k *core) admitQueue(name string, t *Template, user string) *amqp.Error {
	return k.countRefusal(user, k.quotas.CheckQueue(name, user, t.limit()))
}

// meterForTemplate charges a queue of the template t, whose creator is unknown, to the quotas of a
// pseudo-user for that template.
func (n *node) meterForTemplate(k *core, t *Template) {
	n.meter(k, fmt.Sprintf("the queues of template %q", t.Prefix), &onDemand{template: t, creatorUnknown: true})
}

// startMetering applies quotas to a queue that a client has created: it counts the queue against
// the user and the template, and charges its memory to the user. t is nil unless a template has
// created the queue.
func (n *node) startMetering(k *core, user string, t *Template) {
	n.meter(k, user, &onDemand{template: t, dynamic: t == nil})
}

// meter starts to charge the queue n and its messages to the quotas of user. d becomes the queue's
// accounting, and must have no charges yet. It stores who is charged, unless d.entry is set.
func (n *node) meter(k *core, user string, d *onDemand) {
	n.onDemand = d
	n.countDeclared(k)
	d.QueueAccount = k.quotas.OpenQueue(user)
	d.countInTemplate(&k.quotas.Book, 1)
	if d.entry == 0 {
		n.storeOwner(k)
	}
	n.updateCharge(k)
}

// stopMetering releases the charges of a queue that is deleted, or that an operator has defined
// explicitly.
func (n *node) stopMetering(k *core) {
	n.unclassified = false
	k.forgetOwner(k.quotas.exempt[n])
	delete(k.quotas.exempt, n)
	delete(k.quotas.usedBy, n)
	d := n.onDemand
	if d == nil {
		return
	}
	n.onDemand = nil
	k.quotas.CloseQueue(&d.QueueAccount)
	k.forgetOwner(d.entry)
	d.entry = 0
	d.countInTemplate(&k.quotas.Book, -1)
}

// updateCharge charges the user of a client-created queue for the memory and disk space that the
// queue uses now. It does nothing for an operator's queue.
func (n *node) updateCharge(k *core) {
	if d := n.onDemand; d != nil {
		size := quota.EmptyQueueSize(n.q.Definition.Name) + n.q.Resident()
		if s := n.subscription; s != nil && s.selector != nil {
			size += int64(s.selector.Size())
		}
		var stored int64
		if k.store != nil {
			stored = n.q.Stored()
		}
		k.quotas.ResizeQueue(&d.QueueAccount, size, stored)
	}
}

// admitMessage updates the charges of an on-demand queue, and returns the refusal if there is no
// memory or disk quota for m. It returns nil if m fits, and for any other queue.
func (n *node) admitMessage(k *core, m *queue.Message) *amqp.Error {
	if n.q.KeepsLastValues() {
		if e := n.subscription.errNoSpaceForValue(m); e != nil || n.onDemand == nil || n.replacesLarger(m) {
			return e
		}
	}
	if n.onDemand == nil {
		return nil
	}
	n.updateCharge(k)
	if e := k.checkMemoryWith(quota.QueueHeadroom, n.onDemand.Memory(), n.q.Footprint(m)); e != nil {
		e = errLimit(n, "memory", fmt.Sprintf("the queue %q counts against the user who created it: %s", n.q.Definition.Name, e.Description))
		return k.markIfBeyondQuota(e, quota.QueueHeadroom, n.onDemand.User(), n.chargeFor(k, m))
	}
	e := n.errDiskQuota(k, n.q.StoredFootprint(m))
	if e == nil && n.forwards && n.takesReserve(k, n.chargeFor(k, m)) {
		return errLimit(n, "reserve", fmt.Sprintf("the queue %q forwards, and leaves the rest of %s to its target", n.q.Definition.Name, k.quotas.NearestLimit(&n.onDemand.QueueAccount)))
	}
	return e
}

// hasSpareMemory reports whether the queue can grow by size bytes and stay within half of its
// user's memory limits. It is always true for a declared queue.
func (n *node) hasSpareMemory(k *core, size int64) bool {
	d := n.onDemand
	if d == nil {
		return true
	}
	n.updateCharge(k)
	return k.quotas.HasSpareMemory(d.Memory(), size)
}

// classifyLater makes the next call of classifyQueues recount the queues, after a template or the
// role of a queue has changed.
func (q *quotas) classifyLater() { q.stale = true }

// classifyQueues recounts the queues of each template after the templates have changed. A recovered
// or promoted queue without a stored owner is charged to the template that covers it, unless
// routers advertise it by name or an operator has defined it since. A subscription without a stored
// owner is charged to a pseudo-user for its topic, within its tenant's quotas.
func (k *core) classifyQueues() {
	q := &k.quotas
	if !q.stale {
		return
	}
	q.stale = false
	q.ForgetTemplates()
	for name, n := range k.nodes {
		d := n.onDemand
		owned := n
		if n.holdsRetained() { // retained values belong to the owner of their topic
			owned = cmp.Or(n.subscription.topic.node, n)
		}
		ofOperator := owned.q.Definition.Waypoint && owned.q.Definition.Subscription.Tenant == ""
		candidate := d == nil && n.unclassified && n.role == queue.Live && !ofOperator && !n.isAnchor
		if candidate && n.subscription != nil {
			n.unclassified = false
			user := queuelink.InTenant(fmt.Sprintf("the subscriptions to %q", n.subscription.topic.name), n.q.Definition.Subscription.Tenant)
			n.meter(k, user, &onDemand{dynamic: true, creatorUnknown: true})
			continue
		}
		if !candidate && (d == nil || d.dynamic) {
			continue
		}
		t, covered := k.templates.Match(address.Plain(name))
		if d != nil {
			d.template = t
			d.countInTemplate(&q.Book, 1)
		} else if covered {
			n.meterForTemplate(k, t)
		}
	}
}

// errDiskQuota returns why the on-demand queue n cannot store size more bytes, or nil.
func (n *node) errDiskQuota(k *core, size int64) *amqp.Error {
	holder, e := k.quotas.CheckDisk(n.onDemand.User(), size)
	if e == nil || k.store == nil {
		return nil
	}
	k.countRefusal(n.onDemand.User(), e)
	e = errLimit(n, "disk", fmt.Sprintf("the queue %q counts against the %s that created it: %s", n.q.Definition.Name, holder, e.Description))
	return k.markIfBeyondQuota(e, quota.QueueHeadroom, n.onDemand.User(), quota.Usage{Disk: size})
}

// hasSpareDisk reports whether the queue is declared, or can store size more bytes within half of
// its disk quotas.
func (n *node) hasSpareDisk(k *core, size int64) bool {
	return n.onDemand == nil || k.store == nil || k.quotas.HasSpareDisk(n.onDemand.User(), size)
}

// countDeclared updates how much a declared queue counts towards the broker's maxMemory. A queue
// that cannot pause its senders counts nothing, because it could keep the other queues paused
// forever.
func (n *node) countDeclared(k *core) {
	var size int64
	if n.onDemand == nil && k.nodes[n.q.Definition.Name] == n && n.followsCommonLimit() {
		size = n.q.Resident()
	}
	if s := n.subscription; s != nil {
		size = k.quotas.ResizeBacklog(&s.backlog, n.q, size)
	}
	k.quotas.ResizeShare(&n.share, size)
}

// followsCommonLimit reports whether n pauses its senders when the whole broker is near maxMemory.
// A queue that drops or replaces messages does not, because it may never shrink.
func (n *node) followsCommonLimit() bool {
	if s := n.subscription; s != nil && (s.topic.node == nil || s.topic.node.q.Definition.Topic.Drop) {
		return false
	}
	return n.role == queue.Live && n.topic == nil && n.holdsClientMessages() && !n.q.Definition.Ring && !n.q.KeepsLastValues() && !n.q.Gone()
}

// applyCommonLimit sets n.atCommonLimit if the queue must pause its senders because the broker is
// near maxMemory. Credit does not bound bytes, so very near the limit it also revokes the routers'
// credit, which makes them buffer the messages in flight.
func (n *node) applyCommonLimit(k *core) {
	n.countDeclared(k)
	c := k.commonMemory()
	awaitsMemory := n.parked.oldestVerdict() == intake.AwaitMemory
	if !(c.IsScarce() || awaitsMemory) || !n.followsCommonLimit() || k.nodes[n.q.Definition.Name] != n {
		n.atCommonLimit = false
		return
	}
	s := n.q.Stats()
	inTransaction := len(n.uncommitted) > 0
	if inTransaction {
		c = c.WithoutClients()
	}
	midWork := inTransaction || s.Acquired > 0
	n.atCommonLimit = awaitsMemory || (s.Count > 0 && c.Pauses(n.q.Resident(), n.atCommonLimit, midWork))
	if !n.atCommonLimit {
		return
	}
	if c.IsCritical() && !inTransaction && n.budget.HasIssued() && !n.q.Definition.ByOutcome {
		n.revokeFromRouters(k)
	}
	if k.elapsed >= k.quotas.nextPauseLog {
		k.quotas.nextPauseLog = k.elapsed + 60_000
		k.opts.Logf("the senders to %q are paused: broker %s uses %d bytes of memory (maxMemory: %d bytes); consume messages or raise the limit",
			n.q.Definition.Name, k.opts.Name, c.Used(), c.Limit())
	}
}

// roomInMemory limits the credit of a queue's senders while memory is scarce, to about a quarter of
// what is free.
func (n *node) roomInMemory(k *core) int64 {
	c := k.commonMemory()
	if !c.IsScarce() || !n.followsCommonLimit() {
		return math.MaxInt64
	}
	size := int64(assumedSize)
	if s := n.q.Stats(); s.Enqueued > 0 {
		size = int64(s.EnqueuedSize/s.Enqueued) + parkOverhead
	}
	return c.Room(size)
}

// chargeFor returns the memory and disk space that a message is charged in the queue, without disk
// space if the broker has no store.
func (n *node) chargeFor(k *core, m *queue.Message) quota.Usage {
	if k.store == nil {
		return quota.Usage{Memory: n.q.Footprint(m)}
	}
	return n.footprint(m)
}

// precharge charges a subscription for a message that it is about to get, so that the memory checks
// for the message's other copies include this one. The next updateCharge replaces that amount by
// the real one.
func (n *node) precharge(k *core, m *queue.Message) {
	if d := n.onDemand; d != nil {
		used := d.Usage()
		k.quotas.ResizeQueue(&d.QueueAccount, used.Memory+n.q.Footprint(m), used.Disk)
	}
}

// copiesExceedQuota reports whether the copies of m for the subscription n and for the
// subscriptions in earlier would exceed a quota of n even if nothing else were charged.
func (n *node) copiesExceedQuota(k *core, m *queue.Message, earlier []*node) bool {
	if n.onDemand == nil {
		return false
	}
	alone := k.quotas.Empty()
	for _, s := range earlier {
		if s.onDemand != nil {
			alone.Add(s.onDemand.User(), quota.Usage{Memory: s.q.Footprint(m)})
		}
	}
	return alone.Exceeds(quota.QueueHeadroom, n.onDemand.User(), n.chargeFor(k, m))
}

// updateCharges takes back the quota that subscriptions were charged in advance for a message that
// is refused after all.
func (k *core) updateCharges(subscriptions []*node) {
	for _, s := range subscriptions {
		s.updateCharge(k)
	}
}

// admitSelector returns the refusal if an account has no memory for the selector text in place of
// former.
func (k *core) admitSelector(a quota.Account, former, text string) *amqp.Error {
	if growth := selectorSize(text) - selectorSize(former); growth > 0 {
		return k.checkMemoryWith(quota.NoHeadroom, a, growth)
	}
	return nil
}

// selectorSize returns the bytes of memory that a subscription is charged for a selector.
func selectorSize(text string) int64 {
	if s, _ := selector.Parse(text); s != nil && text != "" {
		return int64(s.Size())
	}
	return 0
}
