package broker

import (
	"slices"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/queue"
)

// Any number of messages can expire or be rejected at once. They are discarded no faster than the store commits, so the
// memory in use does not depend on their number.

// discardState is the progress of discarding in one queue.
type discardState struct {
	unread        []unreadMessage // acquired, and waiting for their payloads
	held          *heldMessages   // nil unless some wait for their destination
	undeliverable uint64          // messages lost because the dead-letter or expiry queue refused them
	publishing    int32           // jobs that publish one to a topic
	expiring      int16           // batches of expired messages that the store has not committed yet
	reading       bool            // the queue is in discardReads.waiting, or one of its reads is in flight
}

// An unreadMessage must move to another queue, but its payload is only on disk.
type unreadMessage struct {
	seq   queue.Seq
	cause *cause
}

// discardTotals is the part of core that bounds the discarding of all queues.
type discardTotals struct {
	reads            discardReads
	heldDescriptions int   // bytes in the causes of all heldMessages
	keptLoggedAt     int64 // elapsed when logKept last logged; 0 = never
}

// discardReads schedules the reads of all queues.
type discardReads struct {
	waiting  []*node
	inFlight int // bytes, from the start of a read until its messages are stored in their new queues
}

const (
	maxExpiring     = 16       // pending batches of expired messages, for one queue
	maxDiscardReads = 16 << 20 // bytes
	// The memory that a read, and each of its messages, takes besides payloads, in bytes.
	readOverhead, readMessageOverhead = 32 << 10, 512
)

// backlogged reports whether expiry has to wait for the store.
func (d *discardState) backlogged(k *core) bool {
	return d.expiring >= maxExpiring || len(d.unread)+int(d.publishing) >= k.chunkMessages()
}

// MarkConfigured reports that the broker has its templates and queues; see [Options.AwaitsConfiguration].
func (b *Broker) MarkConfigured() {
	k := b.lock()
	defer k.unlock()
	k.hasConfiguration = true
}

// expire discards messages whose TTL has passed, until the store is backlogged or a work quantum is used up. A replica expires
// nothing: its source site does. While the queue waits for a consumer, suspect messages do not expire.
func (d *discardState) expire(k *core, n *node) {
	if next := n.q.NextExpiry(); next == 0 || next > k.now || n.storeFailed(k) || n.role != queue.Live {
		return
	}
	if n.q.Definition.ExpiryAddress != "" && (n.handoverDeadline != 0 || n.isStarting(k)) { // in a handover, it may be out of reach
		return
	}
	expired := n.q.Expired
	if n.awaited > 0 {
		expired = n.q.ExpiredUnlessSuspect
	}
	for !d.backlogged(k) && !d.holdsExpiry() {
		seq, ok := expired(k.now)
		if !ok {
			return
		}
		if k.work >= k.workQuantum {
			d.expireLater(k, n)
			return
		}
		if m, ok := n.q.Acquire(seq); ok {
			d.discard(k, n, seq, &m, causeExpired)
		}
	}
}

// expireLater defers the rest of the expiry. If the queue has joined storeBatch, that batch counts in discards.expiring until the
// store has finished it.
func (d *discardState) expireLater(k *core, n *node) {
	n.deferService(k)
	if n.lastBatch == k.storeBatch {
		d.expiring++
		k.storeBatch.callbacks = append(k.storeBatch.callbacks, func(error) { d.expiring-- })
	}
}

// startReads adds the queue to the waiting list if it has unread messages. It then starts reads for the waiting queues, oldest
// first, up to maxDiscardReads.
func (d *discardState) startReads(k *core, n *node) {
	all := &k.discards.reads
	if len(d.unread) > 0 && !d.reading {
		d.reading = true
		all.waiting = append(all.waiting, n)
	}
	for len(all.waiting) > 0 && all.inFlight < maxDiscardReads {
		next := all.waiting[0]
		all.waiting[0], all.waiting = nil, all.waiting[1:]
		next.discards.startRead(k, next)
	}
}

// startRead reads the payloads of a chunk of the oldest unread messages in the background, and then discards those messages.
// If the queue is deleted, the store has failed or the broker is closed, it only clears the list.
func (d *discardState) startRead(k *core, n *node) {
	if n.q.Gone() || n.storeFailed(k) || k.closed {
		d.unread, d.reading = nil, false
		return
	}
	var seqs []queue.Seq
	causes, size := map[queue.Seq]*cause{}, readOverhead
	for len(d.unread) > 0 && len(seqs) < k.chunkMessages() && size < readAheadBytes {
		u := d.unread[0]
		m, _ := n.q.Get(u.seq)
		seqs, causes[u.seq] = append(seqs, u.seq), u.cause
		size += int(m.Size) + readMessageOverhead
		d.unread = d.unread[1:]
	}
	if len(d.unread) == 0 {
		d.unread = nil
	}
	slices.Sort(seqs)
	k.discards.reads.inFlight += size
	n.readPayloads(k, seqs, func(k *core, seq queue.Seq, payload []byte) {
		if m, ok := n.q.Get(seq); payload == nil {
			n.restorePayload(k, seq, nil)
		} else if ok {
			m.Payload = payload
			d.discard(k, n, seq, &m, causes[seq])
		}
	}, func() {
		b := k.batchFor(n, true)
		b.callbacks = append(b.callbacks, func(error) {
			k.discards.reads.inFlight -= size
			d.reading = false
		})
	})
}

// discard removes an acquired message from the queue. Depending on the cause, it moves the message to the dead-letter or expiry
// address, if the queue has one. The move is deferred if the payload is only on disk, or the target is not live here yet; see hold.
// fail handles a move that is refused. A queue that is live at another site releases the message instead, and so does one that
// may lack its target during its handover.
func (d *discardState) discard(k *core, n *node, seq queue.Seq, m *queue.Message, c *cause) {
	k.work++
	if n.role.Elsewhere() { // the site that has the live queue decides what happens to the message
		n.q.Release(seq, nil, false)
		return
	}
	to := n.discardAddress(c)
	if to == "" && c.ifRefused != nil { // the address was removed after releases had counted
		keepRefused(k, n, c, errNoDeadLetterAddress)
		return
	}
	if to == "" {
		n.removeMessage(k, seq, m.Durable, c.reason)
		return
	}
	name := address.NameOf(to)
	if awaited := awaitedDestination(k, n, name); awaited != nil {
		d.hold(k, n, heldMessage{seq, c, to, awaited})
		return
	}
	if m.Payload == nil && m.Size > 0 {
		d.unread = append(d.unread, unreadMessage{seq, c})
		n.schedule(k)
		return
	}
	if n.subscription.wouldMultiply(k, m, to) {
		d.fail(k, n, seq, m.Durable, c, to, errRepeat)
		return
	}
	var target *node
	err := n.admitDeadLetterQueue(k, name)
	if err == nil {
		target, err = k.findOrCreate(name, nil)
	}
	if target == n {
		err = &amqp.Error{Description: "a queue cannot be its own dead-letter or expiry queue"}
	} else if err == nil && target.log != nil { // it takes requests from bridges, but holds only events
		err = errNotAllowed("%q is a replicationSource, not a queue", to)
	} else if err == nil {
		if awaited := target.topic.arrivingWildcard(k, target); awaited != nil {
			d.hold(k, n, heldMessage{seq, c, to, awaited})
			target.schedule(k) // a template may have created it
			return
		}
		err = target.checkRole(amqp.RoleSender, false)
	}
	if n.handoverDeadline != 0 && (err != nil || target.topic != nil) { // the target, or one of its subscriptions, may have gone ahead
		n.q.Release(seq, nil, false)
		return
	}
	if err == nil && target.topic != nil {
		d.sendToTopic(k, n, target, seq, m, c)
		target.schedule(k) // a template may have created it
		return
	}
	if err == nil {
		original := *m
		n.prepareDeadLetter(k, target, m, c)
		k.work += int(m.Size >> 14) // for copying the payload
		err = n.admitDeadLetter(k, target, m, original)
	}
	if err == nil {
		err = n.moveMessage(k, target, seq, m, c.reason)
	}
	if err != nil {
		d.fail(k, n, seq, m.Durable, c, to, err)
	}
}

// fail handles an acquired message that its dead-letter or expiry address has refused. It is lost, unless its cause keeps it.
func (d *discardState) fail(k *core, n *node, seq queue.Seq, durable bool, c *cause, to string, why *amqp.Error) {
	if c.ifRefused != nil {
		keepRefused(k, n, c, why)
		return
	}
	d.countUndeliverable(k, n, to, why)
	n.removeMessage(k, seq, durable, c.reason)
}

// countUndeliverable counts a message that is lost because its dead-letter or expiry queue refused it. It logs at most one such
// loss a minute.
func (d *discardState) countUndeliverable(k *core, n *node, to string, why *amqp.Error) {
	d.undeliverable++
	if n.mayLogLoss(k) {
		k.opts.Logf("queue %q: a message is lost because it could not be moved to %q: %s (%d lost so far)", n.q.Definition.Name, to, why.Description, d.undeliverable)
	}
}

var errNoDeadLetterAddress = &amqp.Error{Description: "the queue has no dead-letter address"}

// keepRefused returns a message to its queue because its dead-letter address has not taken it. Its next failure tries the move again.
func keepRefused(k *core, n *node, c *cause, why *amqp.Error) {
	k.discards.logKept(k, n, why)
	c.ifRefused.apply(k)
	n.schedule(k)
}

// logKept logs, at most once a minute, that a released message stays in its queue beyond the delivery limit.
func (x *discardTotals) logKept(k *core, n *node, why *amqp.Error) {
	if x.keptLoggedAt == 0 || k.elapsed-x.keptLoggedAt >= 60_000 {
		x.keptLoggedAt = max(k.elapsed, 1)
		k.opts.Logf("queue %q: a released message stays in the queue despite maxDeliveryAttempts, and can block its consumer: %s. "+
			"Set a deadLetterAddress that can take it, or countReleases: always to drop it", n.q.Definition.Name, why.Description)
	}
}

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
		held.all = held.all[1:]
		if d.endHold(k, n, h) {
			m, _ := n.q.Get(h.seq)
			d.discard(k, n, h.seq, &m, h.cause)
		}
	}
	d.held = nil
}
