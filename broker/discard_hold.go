package broker

import (
	"fmt"
	"math"
	"slices"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/queue"
)

// A dead letter stays in its queue until its destination can take it (QUEUE 3.16). The store
// records only that it may have been delivered, so after a restart or a handover it expires, or is
// delivered again and marked as redelivered.

// heldMessages are the dead letters of one queue that wait until their destination can accept them.
// The dead-letter and expiry addresses have separate lines, so that neither blocks the other.
// So have the dead letters that a topic's subscriptions did not want, because they may want others.
type heldMessages struct {
	lines    [3]heldLine // dead letters, expired messages and unwanted dead letters
	prunedAt int64       // core.ticks when the lines were last cleared of messages that have left the queue
}

// A heldLine is a queue's FIFO list of the expired or dead-lettered messages that wait because
// their expiry or dead-letter address cannot take them yet. The messages stay acquired.
type heldLine struct {
	obstacle // why the latest attempt to move a message failed
	messages []discardedMessage
	retryAt  int64 // core.ticks before which the line is not retried
}

// An obstacle is why an address cannot take a dead letter yet.
type obstacle struct {
	to       string
	why      string
	full     *node // the queue that lacks space, or nil
	unwanted bool  // a topic with subscriptions has refused this message, and may take the next
	// blocks predicts whether the obstacle still applies to m, whose payload may be only on disk.
	// ahead counts the earlier messages for the same address whose payloads are being read.
	blocks func(k *core, m queue.Message, ahead backlog) bool
}

type backlog struct{ count, size int64 }

// untilLive returns the reason for a dead letter to wait while awaited, a queue or topic that it
// needs, is a replica or was handed over to another site. The wait lasts even if the replica
// becomes stale, because an operator can still promote it.
func untilLive(to string, awaited *node) obstacle {
	why := fmt.Sprintf("%q is not live at this site until it is promoted", awaited.q.Definition.Name)
	return obstacle{to: to, why: why, blocks: func(*core, queue.Message, backlog) bool {
		return awaited.q.Definition.Role.Elsewhere() && !awaited.q.Gone()
	}}
}

func untilCreated(n *node, to string, c *cause, why *amqp.Error) obstacle {
	return obstacle{to: to, why: why.Description, blocks: func(k *core, _ queue.Message, ahead backlog) bool {
		name := address.NameOf(to)
		switch {
		case k.lookup(name) != nil:
			return false
		case ahead.count > 0:
			return true
		case n.goesToDefault(k, c):
			return n.admitDefaultQueue(k) != nil
		}
		return k.definitionAt(to) == nil || n.admitDeadLetterQueue(k, name) != nil
	}}
}

// untilChanged returns the reason for a dead letter of n to wait after the queue or topic at to has
// refused it. Only other settings can change a queue's answer. A topic's answer also depends on the
// message and the subscriptions, so if there are any, the dead letters are tried one at a time.
func untilChanged(k *core, n *node, to string, c *cause, why *amqp.Error) obstacle {
	target := k.lookup(address.NameOf(to))
	if target == nil {
		return untilCreated(n, to, c, why)
	}
	source, destination, t := n.q.Definition, target.q.Definition, target.topic
	hasSubscriptions := func(k *core) bool { return t != nil && (t.count() > 0 || len(t.audiences(k, target)) > 1) }
	return obstacle{to: to, why: why.Description, unwanted: hasSubscriptions(k), blocks: func(k *core, _ queue.Message, ahead backlog) bool {
		if n.q.Definition != source || target.q.Definition != destination || target.q.Gone() {
			return false
		}
		return ahead.count > 0 || !hasSubscriptions(k)
	}}
}

func untilWithinQuota(n *node, to string, target *node, why *amqp.Error) obstacle {
	return obstacle{to: to, why: why.Description, blocks: func(k *core, m queue.Message, ahead backlog) bool {
		m.Size = uint32(min(int64(m.Size)+ahead.size, math.MaxUint32))
		return target.onDemand != nil && !n.sharesQuotaWith(k, target, &m) && target.errExcess(k, n, &m) != nil
	}}
}

// untilSpace returns the reason for a dead letter of n to wait while the queue target is too full
// for it. letter was made from a message of plainSize bytes, and later dead letters are assumed to
// grow by the same amount.
func untilSpace(n *node, to string, target *node, letter *queue.Message, plainSize uint32) obstacle {
	growth, why := max(letter.Size, plainSize)-plainSize, errFull(target, target.q.FitsValue(letter))
	return obstacle{to: to, why: why.Description, full: target, blocks: func(_ *core, m queue.Message, ahead backlog) bool {
		m.Size += growth
		switch s := target.subscription; {
		case target.q.Gone(), s != nil && !s.blocksWhenFull():
			return false
		case ahead.count > 0:
			return target.q.Fits(ahead.count+1, ahead.size+ahead.count*int64(growth)+int64(m.Size), m.Size) != queue.OK
		}
		return target.lacksSpaceFor(&m) && !n.mayOverfill(target)
	}}
}

// lacksSpaceFor reports whether the queue can take m only after other messages have left.
func (n *node) lacksSpaceFor(m *queue.Message) bool {
	most := n.q.Definition.MaxSize
	return (most == 0 || int64(m.Size) <= most) && n.q.FitsValue(m) != queue.OK
}

// mayOverfill reports whether a dead letter of n may exceed the limits of target, to break a
// deadlock: the dead letters of target wait, directly or through other queues, for space in n.
// target must be no further beyond its limits than n. Every cycle of queues has such a pair, and
// the total in the cycle stays bounded.
func (n *node) mayOverfill(target *node) bool {
	reached := []*node{target}
	for i := 0; i < min(len(reached), queue.MaxDiscardHops); i++ {
		for line := range reached[i].discards.held.waiting {
			if line.full == n {
				return target.fullness() <= n.fullness()
			}
			if line.full != nil && !slices.Contains(reached, line.full) {
				reached = append(reached, line.full)
			}
		}
	}
	return false
}

// fullness returns the queue's depth as a multiple of its limit, and at least 1.
func (n *node) fullness() float64 {
	d, s, ratio := n.q.Definition, n.q.Stats(), 1.0
	if d.MaxCount > 0 {
		ratio = max(ratio, float64(s.Count)/float64(d.MaxCount))
	}
	if d.MaxSize > 0 {
		ratio = max(ratio, float64(s.Size)/float64(d.MaxSize))
	}
	return ratio
}

// waitsFor reports whether n waits for the promotion of a destination that is live at another site.
// A queue that is not fully replicated cannot move to that site, so it waits only for a promotion
// that has begun. Otherwise the destination refuses its messages; see refuse.
func waitsFor(k *core, n, destination *node) bool {
	return destination.q.Definition.Role.Elsewhere() && (n.q.Definition.Events == queue.AllEvents || destination.isArriving(k))
}

// awaitedDestination returns the node whose promotion the dead letters of n must wait for, or nil.
// That is the node called name or, if there is none, the queue that replicates the template that
// would create it. Without the wait, both sites might create the queue, which stops their bridges.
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

// arrivingWildcard returns a node that is being promoted and has wildcard subscriptions that match
// the topic n, or nil. t may be nil.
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

// lineFor returns the waiting list for the dead-letter or the expiry address, whichever the cause
// selects, or nil if h is nil.
func (h *heldMessages) lineFor(c *cause) *heldLine {
	switch {
	case h == nil:
		return nil
	case c.reason == queue.Expired:
		return &h.lines[1]
	}
	return &h.lines[0]
}

// waiting yields the non-empty lists of messages that wait for the dead-letter or expiry address. h
// may be nil.
func (h *heldMessages) waiting(yield func(*heldLine) bool) {
	for i := 0; h != nil && i < len(h.lines); i++ {
		if len(h.lines[i].messages) > 0 && !yield(&h.lines[i]) {
			return
		}
	}
}

// describe returns the number of dead letters that wait for their destination, and why some of them
// wait. h may be nil.
func (h *heldMessages) describe() (count int, why string) {
	for line := range h.waiting {
		count, why = count+len(line.messages), line.why
	}
	return count, why
}

// maxHeldDescriptions bounds the bytes of error descriptions in all waiting dead letters, which no
// quota counts.
const maxHeldDescriptions = 4 << 20

var errRemovedWhileHeld = &amqp.Error{Description: "it was replaced, displaced or deleted while it waited for its destination"}

// hold keeps an expired or dead-lettered message in its queue, hidden from consumers, because its
// destination cannot take it yet for the reason o. retryHeld moves it later. During the handover of
// n to another site, it releases the message instead.
func (d *discardState) hold(k *core, n *node, seq queue.Seq, c *cause, o obstacle) {
	k.work++
	if n.handoverDeadline != 0 {
		n.markDelivered(k, seq, c)
		n.q.Release(seq, nil, false)
		return
	}
	if d.held == nil {
		d.held = &heldMessages{}
	}
	if k.elapsed >= k.discards.nextHoldLog {
		k.discards.nextHoldLog = k.elapsed + 60_000
		k.opts.Logf("queue %q: messages for %q wait until it can take them, or the address is changed: %s", n.q.Definition.Name, o.to, o.why)
	}
	if c.name == causeRejected.name && k.discards.heldDescriptions+len(c.description) > maxHeldDescriptions {
		untold := *c
		untold.description = "the consumer's error was not kept"
		c = &untold
	}
	k.discards.heldDescriptions += len(c.description)
	line, before := d.held.lineFor(c), n.q.CountAside()
	if o.unwanted {
		line = &d.held.lines[2]
	}
	line.obstacle, line.messages = o, append(line.messages, discardedMessage{seq, c})
	n.q.SetAside(seq)
	if n.q.CountAside() == before { // the message was held before, so obstacle.blocks predicted wrongly
		line.retryAt = k.ticks + 1
	} else {
		n.markDelivered(k, seq, c)
	}
	n.schedule(k)
}

// markDelivered records in the store that a dead-lettered message has been delivered, so that
// another delivery is marked as redelivered. It does nothing for an expired message.
func (n *node) markDelivered(k *core, seq queue.Seq, c *cause) {
	if m, ok := n.q.Get(seq); ok && c.reason == queue.DeadLettered {
		b := k.batchFor(n, m.Durable)
		n.q.AddSuspect(seq)
		b.ops, _ = n.q.Modify(b.ops, seq, false, nil)
	}
}

// endHold ends the wait of a dead letter for its destination. If it has left the queue, it counts
// as undeliverable.
func (d *discardState) endHold(k *core, n *node, to string, h discardedMessage) {
	k.discards.heldDescriptions -= len(h.cause.description)
	if h.hasLeft(n) {
		d.countUndeliverable(k, n, to, errRemovedWhileHeld)
	}
}

func (h discardedMessage) hasLeft(n *node) bool { return n.q.Gone() || n.q.Leaving(h.seq) }

// holdsExpiry reports whether an expired message waits for the expiry address. Further expired
// messages need not be acquired until it has moved.
func (d *discardState) holdsExpiry() bool {
	return d.held != nil && len(d.held.lineFor(causeExpired).messages) > 0
}

// retryHeld moves the waiting dead letters whose destination can now accept them, oldest first.
// Like expire, it stops when the store is backlogged or a work quantum is used up.
func (d *discardState) retryHeld(k *core, n *node) {
	held := d.held
	if held == nil || n.storeFailed(k) {
		return
	}
	count, _ := held.describe()
	prunes := n.q.Gone() || (held.prunedAt != k.ticks && n.q.CountAside() < count)
	for line := range held.waiting {
		if prunes {
			held.prunedAt = k.ticks
			line.messages = slices.DeleteFunc(line.messages, func(h discardedMessage) bool {
				if h.hasLeft(n) {
					d.endHold(k, n, line.to, h)
				}
				return h.hasLeft(n)
			})
		}
		if !d.reading && d.publishing == 0 { // otherwise dead letters in flight may need the destination's free space
			d.retryLine(k, n, line)
		}
	}
	if left, _ := held.describe(); left == 0 {
		d.held = nil
	}
}

func (d *discardState) retryLine(k *core, n *node, line *heldLine) {
	var ahead backlog
	for len(line.messages) > 0 && k.ticks >= line.retryAt && !d.backlogged(k) {
		h := line.messages[0]
		m, _ := n.q.Get(h.seq)
		if line.to == n.discardAddress(k, h.cause) && n.handoverDeadline == 0 && !n.role.Elsewhere() && line.blocks(k, m, ahead) {
			return
		}
		if k.work >= k.workQuantum {
			d.expireLater(k, n)
			return
		}
		line.messages = line.messages[1:]
		d.endHold(k, n, line.to, h)
		if !h.hasLeft(n) {
			d.move(k, n, h.seq, &m, h.cause)
		}
		if !h.hasLeft(n) {
			ahead = backlog{ahead.count + 1, ahead.size + int64(m.Size)}
		}
	}
}
