package broker

import (
	"fmt"
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/broker/replica"
)

// adoptLog makes the bridge follow the log that e comes from, starting at e.
func (b *bridge) adoptLog(k *core, e *replica.Event) {
	if b.sameRun(e) {
		for _, q := range b.fedQueues(k) {
			if q.Definition.Role == queue.Counting {
				k.redefine(q, func(d *queue.Definition) { d.Feed.Origin = e.Origin })
			}
		}
	}
	k.redefine(b.n.q, func(d *queue.Definition) {
		d.Feed.Origin, d.Bridge.Behind, d.Bridge.Run = e.Origin, b.n.q.Next()-e.Seq, 0
	})
	b.expected = b.n.q.Next()
}

// sameRun reports whether e comes from the same broker process as the last applied event. If so, sequence numbers identify the same
// messages, even when e is from a different log.
func (b *bridge) sameRun(e *replica.Event) bool { return e.Run != 0 && e.Run == b.settings().Run }

// invalidateOrigin handles a source that has a different event at the sequence number last applied here: the source was restored
// from older data and has since reached that number again. Changing the stored origin makes it count as a different log.
func (b *bridge) invalidateOrigin(k *core) {
	for _, q := range append(b.fedQueues(k), b.n.q) {
		k.redefine(q, func(d *queue.Definition) { d.Feed.Origin += " as it was" })
	}
}

// fedQueues returns the queues that the bridge feeds from the log that it currently follows.
func (b *bridge) fedQueues(k *core) []*queue.Queue {
	d := b.n.q.Definition
	return slices.DeleteFunc(slices.Clone(k.state.All()), func(q *queue.Queue) bool {
		return q.Definition.Feed.Bridge != d.Name || q.Definition.Feed.Origin != d.Feed.Origin
	})
}

// startAtFirstBuffered adopts the log of the first buffered event, and gives the buffered events their local sequence numbers.
func (b *bridge) startAtFirstBuffered(k *core) {
	_, a, _ := b.firstBuffered()
	b.adoptLog(k, &a.event)
	early := b.buffered
	b.buffered = map[queue.Seq]receivedEvent{}
	for _, a := range early {
		b.buffered[a.event.Seq+b.settings().Behind] = a
	}
}

// handleMissingEvent releases the buffered events, so that the source redelivers all events in order. After maxGapRetries attempts
// it declares a gap.
func (b *bridge) handleMissingEvent(k *core) {
	b.gapRetries++
	if b.gapRetries > maxGapRetries {
		at, _, _ := b.firstBuffered()
		b.handleGap(k, fmt.Sprintf("%d events are missing", at-b.expected))
		return
	}
	for _, a := range b.buffered {
		b.s.settle(k, amqp.RoleReceiver, a.id, a.id, amqp.StateReleased)
		b.unsettled--
	}
	clear(b.buffered)
	b.lastProgress = k.elapsed
	b.replenishCredit(k)
}

// handleGap applies the bridge's gap policy: it stops the bridge, skips the missing events, or asks for a resync. If the source's
// log has changed, the policy that skips stops the bridge instead. It does nothing while another request to the source is pending.
// why describes the gap to the operator.
func (b *bridge) handleGap(k *core, why string) {
	if b.awaitingOutcome || b.nextRequest.Sync || b.nextRequest.Define || len(b.nextRequest.Take) > 0 {
		return // recovery is in progress, or another request must reach the source first
	}
	_, a, _ := b.firstBuffered()
	logRestarted := a.event.Origin != b.n.q.Definition.Feed.Origin
	b.stats.Gaps++
	on := b.settings().OnGap
	if !b.resumeRequested && (on == queue.GapStops || (logRestarted && on == queue.GapPassed)) {
		b.stats.State = BridgeGap
		b.detach(k)
		b.setState(k, BridgeGap, why+"; qdreplicate --resume resyncs the replicas")
		return
	}
	k.opts.Logf("bridge %s: %s; the bridge continues", b.n.q.Definition.Name, why)
	resync := b.resumeRequested || on == queue.GapResynced
	b.nextRequest.Define, b.nextRequest.Sync, b.resumeRequested, b.resyncing = true, resync, false, resync
	b.onAccepted = func(k *core) {
		if logRestarted {
			b.startAtFirstBuffered(k)
		} else if at, _, ok := b.firstBuffered(); ok && at > b.expected {
			k.proposeOps(b.n, true, func(ops []queue.Op) []queue.Op { return b.n.q.Advance(ops, at-1) })
			b.expected = at
			for _, q := range b.fedQueues(k) {
				if d := q.Definition; resync && d.Role == queue.Copy && d.Claims { // the replica must not become live before it has the lost messages
					k.redefine(q, func(d *queue.Definition) { d.Missing, d.Until = 1, q.Next() })
				}
			}
		}
	}
	b.sendRequest(k)
}
