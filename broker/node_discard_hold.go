package broker

import (
	"slices"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/queue"
)

// A dead letter stays in its queue while its destination is not live here (QUEUE 2.12). Nothing records that, so after a restart or a
// handover the message expires or is delivered again.

// A heldMessage is acquired, and waits for a replica or a former queue.
type heldMessage struct {
	seq     queue.Seq
	cause   *cause
	to      string // its dead-letter or expiry address
	awaited *node
}

// heldMessages are those of one queue, oldest first.
type heldMessages struct {
	all      []heldMessage
	prunedAt int64 // core.ticks when those that the queue has lost were last removed
}

// maxHeldDescriptions bounds core.discards.heldDescriptions, which no quota counts.
const maxHeldDescriptions = 4 << 20

var (
	causeRejectedUntold = &cause{reason: queue.DeadLettered, name: causeRejected.name, description: "the consumer's error was not kept"}
	errRemovedWhileHeld = &amqp.Error{Description: "it was replaced, displaced or deleted while it waited for the promotion of its destination"}
)

// waitsFor reports whether the dead letters of n wait for a destination. A queue that cannot follow it to its site waits only for a promotion
// that has begun, because it would otherwise fill up.
func waitsFor(k *core, n, destination *node) bool {
	return destination.q.Definition.Role.Elsewhere() && (n.q.Definition.Events == queue.AllEvents || destination.isArriving(k))
}

// awaitedDestination returns the node of a name, or else the anchor of its template, if the dead letters of n wait for it. Both sites
// might otherwise create the queue, which stops their bridges.
func awaitedDestination(k *core, n *node, name address.Name) *node {
	destination := k.lookup(name)
	if destination == nil {
		if t, ok := k.templates.Match(name.String()); ok {
			destination = k.anchorOf(t)
		}
	}
	if destination != nil && waitsFor(k, n, destination) {
		return destination
	}
	return nil
}

// arrivingWildcard returns a wildcard that is being promoted and matches n, or nil. t may be nil.
func (t *topic) arrivingWildcard(k *core, n *node) *node {
	if t == nil {
		return nil
	}
	for _, a := range t.audiences(k, n) {
		if wildcard := a.owner.node; wildcard != nil && wildcard.isArriving(k) {
			return wildcard
		}
	}
	return nil
}

// hold adds an acquired message to those that retryHeld discards. During the handover of n, it releases the message instead.
func (d *discardState) hold(k *core, n *node, h heldMessage) {
	if n.handoverDeadline != 0 {
		n.q.Release(h.seq, nil, false)
		return
	}
	if d.held == nil {
		d.held = &heldMessages{}
		k.opts.Logf("queue %q: messages for %q wait until %q is live at this site: promote it, or change the address", n.q.Definition.Name, h.to, h.awaited.q.Definition.Name)
	}
	if h.cause.name == causeRejected.name && k.discards.heldDescriptions+len(h.cause.description) > maxHeldDescriptions {
		h.cause = causeRejectedUntold
	}
	k.discards.heldDescriptions += len(h.cause.description)
	d.held.all = append(d.held.all, h)
	n.q.SetAside(h.seq)
	n.schedule(k)
}

// endHold ends the wait of a held message, and reports whether it still exists. If not, it counts as undeliverable.
func (d *discardState) endHold(k *core, n *node, h heldMessage) (exists bool) {
	k.discards.heldDescriptions -= len(h.cause.description)
	if h.hasLeft(n) {
		d.countUndeliverable(k, n, h.to, errRemovedWhileHeld)
	}
	return !h.hasLeft(n)
}

func (h heldMessage) hasLeft(n *node) bool { return n.q.Gone() || n.q.Leaving(h.seq) }

// holdsExpiry reports whether the last held message is an expired one. The others need then not be acquired yet.
func (d *discardState) holdsExpiry() bool {
	held := d.held
	return held != nil && len(held.all) > 0 && held.all[len(held.all)-1].cause.reason == queue.Expired
}

// retryHeld discards the held messages that need wait no longer, oldest first, and at the pace of expiry. They keep waiting for a replica
// that has become stale, because an operator can still promote it.
func (d *discardState) retryHeld(k *core, n *node) {
	held := d.held
	if held == nil || n.storeFailed(k) {
		return
	}
	if n.q.Gone() || (held.prunedAt != k.ticks && n.q.CountAside() < len(held.all)) {
		held.prunedAt = k.ticks
		held.all = slices.DeleteFunc(held.all, func(h heldMessage) bool { return h.hasLeft(n) && !d.endHold(k, n, h) })
	}
	for len(held.all) > 0 {
		h := held.all[0]
		awaited := h.awaited.q
		waits := awaited.Definition.Role.Elsewhere() && !awaited.Gone() && h.to == n.discardAddress(h.cause) && n.handoverDeadline == 0
		if waits || d.backlogged(k) {
			return
		}
		if k.work >= k.workQuantum {
			d.expireLater(k, n)
			return
		}
		if held.all = held.all[1:]; d.endHold(k, n, h) {
			m, _ := n.q.Get(h.seq)
			d.discard(k, n, h.seq, &m, h.cause)
		}
	}
	d.held = nil
}
