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

// maxHeldDescriptions bounds core.heldDescriptions, which no quota counts.
const maxHeldDescriptions = 4 << 20

var (
	causeRejectedUntold = &cause{reason: queue.DeadLettered, name: causeRejected.name, description: "the consumer's error was not kept"}
	errRemovedWhileHeld = &amqp.Error{Description: "it was replaced, displaced or deleted while it waited for the promotion of its destination"}
)

// waitsFor reports whether the dead letters of n wait for a destination. A queue that cannot follow it to its site waits only for a promotion
// that has begun, because it would otherwise fill up.
func (n *node) waitsFor(k *core, destination *node) bool {
	return destination.q.Definition.Role.Elsewhere() && (n.q.Definition.Events == queue.AllEvents || destination.isArriving(k))
}

// awaitedDestination returns the node of a name, or else the anchor of its template, if the dead letters of n wait for it. Both sites
// might otherwise create the queue, which stops their bridges.
func (n *node) awaitedDestination(k *core, name address.Name) *node {
	destination := k.lookup(name)
	if destination == nil {
		if t, ok := k.templates.Match(name.String()); ok {
			destination = k.anchorOf(t)
		}
	}
	if destination != nil && n.waitsFor(k, destination) {
		return destination
	}
	return nil
}

// arrivingWildcard returns a wildcard that is being promoted and matches n, or nil.
func (n *node) arrivingWildcard(k *core) *node {
	if n.topic == nil {
		return nil
	}
	for _, a := range n.audiences(k) {
		if wildcard := a.owner.node; wildcard != nil && wildcard.isArriving(k) {
			return wildcard
		}
	}
	return nil
}

// hold adds an acquired message to those that retryHeld discards. During the handover of n, it releases the message instead.
func (n *node) hold(k *core, h heldMessage) {
	if n.handoverDeadline != 0 {
		n.q.Release(h.seq, nil, false)
		return
	}
	if n.discards.held == nil {
		n.discards.held = &heldMessages{}
		k.opts.Logf("queue %q: messages for %q wait until %q is live at this site: promote it, or change the address", n.q.Definition.Name, h.to, h.awaited.q.Definition.Name)
	}
	if h.cause.name == causeRejected.name && k.heldDescriptions+len(h.cause.description) > maxHeldDescriptions {
		h.cause = causeRejectedUntold
	}
	k.heldDescriptions += len(h.cause.description)
	n.discards.held.all = append(n.discards.held.all, h)
	n.q.SetAside(h.seq)
	n.schedule(k)
}

// endHold ends the wait of a held message, and reports whether it still exists. If not, it counts as undeliverable.
func (n *node) endHold(k *core, h heldMessage) (exists bool) {
	k.heldDescriptions -= len(h.cause.description)
	if n.lacks(h) {
		n.countUndeliverable(k, h.to, errRemovedWhileHeld)
	}
	return !n.lacks(h)
}

func (n *node) lacks(h heldMessage) bool { return n.q.Gone() || n.q.Leaving(h.seq) }

// holdsExpiry reports whether the last held message is an expired one. The others need then not be acquired yet.
func (n *node) holdsExpiry() bool {
	held := n.discards.held
	return held != nil && len(held.all) > 0 && held.all[len(held.all)-1].cause.reason == queue.Expired
}

// retryHeld discards the held messages that need wait no longer, oldest first, and at the pace of expiry. They keep waiting for a replica
// that has become stale, because an operator can still promote it.
func (n *node) retryHeld(k *core) {
	held := n.discards.held
	if held == nil || n.storeFailed(k) {
		return
	}
	if n.q.Gone() || (held.prunedAt != k.ticks && n.q.CountAside() < len(held.all)) {
		held.prunedAt = k.ticks
		held.all = slices.DeleteFunc(held.all, func(h heldMessage) bool { return n.lacks(h) && !n.endHold(k, h) })
	}
	for len(held.all) > 0 {
		h := held.all[0]
		awaited := h.awaited.q
		waits := awaited.Definition.Role.Elsewhere() && !awaited.Gone() && h.to == n.discardAddress(h.cause) && n.handoverDeadline == 0
		if waits || n.discards.backlogged(k) {
			return
		}
		if k.work >= k.workQuantum {
			n.expireLater(k)
			return
		}
		if held.all = held.all[1:]; n.endHold(k, h) {
			m, _ := n.q.Get(h.seq)
			n.discard(k, h.seq, &m, h.cause)
		}
	}
	n.discards.held = nil
}
