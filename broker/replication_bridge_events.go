package broker

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/broker/replica"
	"qdrouter/internal/problem"
)

// A receivedEvent is a replication event from another site, with the id of its delivery, which is
// settled once the event is applied.
type receivedEvent struct {
	id    amqp.Serial
	event replica.Event
}

// handleTransfer collects one frame of an event, and passes the complete event to handleEvent. If
// memory is short or the bridge's own request comes back, the bridge retries later. After an
// unreadable message it ignores further transfers.
func (b *bridge) handleTransfer(k *core, t *amqp.Transfer, payload []byte) {
	if b.s == nil || b.unreadable {
		return
	}
	if t.Aborted {
		b.frames = nil
		return
	}
	if t.More || b.frames != nil {
		if e := k.checkMemory(&b.s.c.account, int64(len(b.frames)+len(payload))); e != nil {
			b.retryLater(k, e.Description)
			return
		}
		b.frames = append(b.frames, payload...)
		payload = b.frames
	}
	if t.More {
		return
	}
	b.frames = nil
	b.unsettled++
	b.noteEventSize(k, len(payload))
	id := amqp.Serial(t.DeliveryID.V)
	e, err := parseEvent(payload)
	if err == nil {
		b.handleEvent(k, id, e)
		return
	}
	if _, notOurs := parseRequest(payload); notOurs == nil { // the bridge's own request came back from an ordinary address or queue
		b.s.settle(k, amqp.RoleReceiver, id, id, amqp.AppendRejected(nil, errNotAllowed("a bridge takes only events")))
		b.retryLater(k, "no router has a route to a replicationSource "+b.settings().Source)
		return
	}
	// Any outcome but released could delete the message, so it stays unsettled until the link ends.
	b.unreadable = true
	b.lastProgress = k.elapsed
	if b.stats.State != BridgeGap {
		b.setState(k, BridgeWaiting, fmt.Sprintf("a message from %s cannot be read, and is left there: %v", b.settings().Source, err))
	}
}

func parseEvent(payload []byte) (replica.Event, error) {
	body, err := binaryBody(payload)
	if err != nil {
		return replica.Event{}, err
	}
	return replica.Parse(body)
}

// handleEvent applies an event if it is the next one, acknowledges and drops it if it is a
// duplicate, and buffers it otherwise. It then applies the buffered events that are due. A bridge
// that follows no replication log yet starts to follow the event's. If another process of the
// source has reused the last applied number, the log counts as a different one; see
// invalidateOrigin.
func (b *bridge) handleEvent(k *core, id amqp.Serial, e replica.Event) {
	d := b.n.q.Definition
	if d.Feed.Origin == "" && !b.syncRequested() {
		b.adoptLog(k, &e)
		d = b.n.q.Definition
	}
	at := e.Seq + d.Bridge.Behind
	if at == b.n.q.Last() && e.Origin == d.Feed.Origin && e.Run != d.Bridge.Run && d.Bridge.Run != 0 {
		b.invalidateOrigin(k)
		d = b.n.q.Definition
	}
	if e.Origin == d.Feed.Origin && at < b.expected {
		b.stats.Duplicates++
		b.acknowledge(k, id)
		return
	}
	if e.Origin != d.Feed.Origin {
		at = e.Seq
	}
	a := receivedEvent{id, e}
	if at == b.expected && e.Origin == d.Feed.Origin && b.stats.State == BridgeRunning && b.applyEvent(k, &a) == nil {
		b.advanceExpected(k)
	} else {
		a.event.Records = bytes.Clone(e.Records)
		b.buffered[at] = a
		if at != b.expected && len(b.buffered) > 4*defaultAck { // finding the first of many buffered events is costly, so leave that to poll
			return
		}
	}
	b.applyBuffered(k)
}

// advanceExpected moves on to the next event after the expected one was applied.
func (b *bridge) advanceExpected(k *core) {
	delete(b.buffered, b.expected)
	b.expected++
	b.lastProgress = k.elapsed
	b.gapRetries = 0
	if b.resumeRequested && !b.syncRequested() { // the missing events have come after all
		b.resumeRequested = false
		b.resyncing = false
	}
}

// firstBuffered returns the buffered event with the lowest sequence number, and that number. ok is
// false if none is buffered.
func (b *bridge) firstBuffered() (at queue.Seq, a receivedEvent, ok bool) {
	if len(b.buffered) == 0 {
		return 0, a, false
	}
	at = slices.Min(slices.Collect(maps.Keys(b.buffered)))
	return at, b.buffered[at], true
}

// applyBuffered applies the buffered events that are next in sequence. If one fails, the bridge
// enters BridgeWaiting; it returns to BridgeRunning once they succeed. A first event from another
// log is handled as a gap.
func (b *bridge) applyBuffered(k *core) {
	if b.s == nil || len(b.buffered) == 0 {
		return
	}
	origin := b.n.q.Definition.Feed.Origin
	if _, a, _ := b.firstBuffered(); origin == "" {
		if b.syncRequested() {
			return // wait until the source has accepted the sync request
		}
		b.startAtFirstBuffered(k)
	} else if a.event.Origin != origin {
		why := "the source's log has restarted: the source has lost its queues or was restored from an older disk, or another source has its address; " +
			"messages that are still in its queues with generateQueueEvents 1 may be duplicated"
		if b.sameRun(&a.event) {
			why = "the source's log has restarted: it is another replicationSource of the same broker"
		}
		b.handleGap(k, why)
		return
	}
	for {
		a, ok := b.buffered[b.expected]
		if !ok {
			break
		}
		if err := b.applyEvent(k, &a); err != nil {
			b.setState(k, BridgeWaiting, err.Error())
			return
		}
		b.advanceExpected(k)
	}
	if b.stats.State == BridgeWaiting && !b.unreadable {
		b.setState(k, BridgeRunning, "")
	}
}

// eventBatchPool holds empty batches. "make bench-queues BENCH=sites" shows what it saves.
var eventBatchPool = sync.Pool{New: func() any { return new(replica.Batch) }}

// applyEvent proposes the operations of an event, and acknowledges its delivery once they are
// committed. An event that the next one continues is kept until its batch is complete. It asks the
// source for definitions or a sync if the replicas need them. After an error nothing is proposed,
// and the caller retries the event later.
func (b *bridge) applyEvent(k *core, a *receivedEvent) error {
	if k.diskFull && b.n.q.Definition.Durable {
		return errors.New("the disk of the broker is full")
	}
	if b.n.storeFailed(k) {
		return k.errStoreFailed()
	}
	next := b.batch
	if err := next.Add(&a.event); err != nil {
		return err
	}
	if a.event.More {
		if limit := k.commonMemory().Limit(); (next.Size()+int64(len(b.batchDeliveries))*8)/2 > limit { // allow twice the size of the largest possible transaction
			return fmt.Errorf("the broker has no memory left for a transaction of the source: raise maxMemory, which is %d bytes", limit)
		}
		b.batch, b.batchDeliveries = next, append(b.batchDeliveries, a.id)
		b.replenishCredit(k)
		return nil
	}
	if err := b.follower.Fits(&next); err != nil {
		return err
	}
	if k.store != nil {
		k.joinStoreBatch(b.n)
	}
	bt := k.replicationBatch()
	ops := bt.ops
	bt.ops = nil // Touch may propose operations too, which must not share the array
	ops = b.follower.Apply(ops, &next, a.event.Origin)
	bt.ops = b.n.q.Advance(append(ops, bt.ops...), b.expected)
	if run := a.event.Run; run != b.settings().Run {
		k.redefine(b.n.q, func(d *queue.Definition) { d.Bridge.Run = run })
	}
	for _, q := range b.follower.Reintroduced {
		b.nextRequest.addHandover(q.Definition.Name, q.Next())
		b.sendRequest(k)
	}
	b.follower.Reintroduced = nil
	if b.follower.Lacks {
		b.follower.Lacks = false
		b.nextRequest.Define = true
		b.sendRequest(k)
	}
	if b.follower.Synced {
		b.follower.Synced = false
		b.resyncing = false
	}
	if b.follower.Needs {
		b.follower.Needs = false
		b.nextRequest.Sync = true
		b.sendRequest(k)
	}
	b.n.schedule(k)
	s, ids := b.s, append(b.batchDeliveries, a.id)
	b.batch, b.batchDeliveries = *eventBatchPool.Get().(*replica.Batch), nil
	b.applying += len(ids)
	last, made := a.event.Seq, a.event.Made
	bt.callbacks = append(bt.callbacks, func(err error) {
		if err != nil || b.s != s {
			return
		}
		next.Reset()
		eventBatchPool.Put(&next)
		b.applying -= len(ids)
		b.stats.Applied += uint64(len(ids))
		b.stats.Last = last
		b.stats.Lag = max(0, k.now-made)
		b.acknowledge(k, ids...)
	})
	return nil
}

// acknowledge marks deliveries as ready to settle. Once as many as the bridge's Ack setting are
// ready, or no more are being applied, it accepts them in ranges of up to that size and replenishes
// the link's credit.
func (b *bridge) acknowledge(k *core, ids ...amqp.Serial) {
	b.applied = append(b.applied, ids...)
	if most := max(1, b.settings().Ack); len(b.applied) < most && b.applying > 0 {
		return
	}
	slices.SortFunc(b.applied, func(x, y amqp.Serial) int { return int(x.Diff(y)) })
	b.s.c.markDirty(k)
	for first := 0; first < len(b.applied); {
		end := first + 1
		for end < len(b.applied) && b.applied[end] == b.applied[end-1]+1 && end-first < b.settings().Ack {
			end++
		}
		b.s.settle(k, amqp.RoleReceiver, b.applied[first], b.applied[end-1], amqp.StateAccepted)
		b.s.c.e.Prepare() // so that two ranges do not become one
		first = end
	}
	b.unsettled -= len(b.applied)
	b.applied = b.applied[:0]
	b.replenishCredit(k)
}

// replenishCredit tops up the event link's credit once half of it is used.
func (b *bridge) replenishCredit(k *core) {
	left := b.window() - b.unsettled + len(b.batchDeliveries)
	if left >= 0 && int(b.in.CreditOut()) <= left/2 {
		b.s.c.markDirty(k)
		b.in.Allow(uint32(left), false)
	}
}

// adoptLog makes the bridge follow the replication log that e comes from, with e as the next event
// to apply. It stores the log's id, and the offset between that log's sequence numbers and the
// bridge's.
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

// sameRun reports whether e comes from the same broker process as the last applied event. If so,
// sequence numbers identify the same messages, even when e is from a different log.
func (b *bridge) sameRun(e *replica.Event) bool { return e.Run != 0 && e.Run == b.settings().Run }

// invalidateOrigin handles a source that has a different event at the sequence number last applied
// here: the source was restored from older data and has since reached that number again. Changing
// the stored origin makes it count as a different log.
func (b *bridge) invalidateOrigin(k *core) {
	for _, q := range append(b.fedQueues(k), b.n.q) {
		k.redefine(q, func(d *queue.Definition) { d.Feed.Origin += " as it was" })
	}
}

// fedQueues returns the local queues that the bridge updates, or has updated, from the replication
// log that it currently follows.
func (b *bridge) fedQueues(k *core) []*queue.Queue {
	d := b.n.q.Definition
	return slices.DeleteFunc(slices.Clone(k.state.All()), func(q *queue.Queue) bool {
		return q.Definition.Feed.Bridge != d.Name || q.Definition.Feed.Origin != d.Feed.Origin
	})
}

// startAtFirstBuffered makes the bridge follow the replication log of the first buffered event,
// starting at that event, and renumbers the buffered events accordingly.
func (b *bridge) startAtFirstBuffered(k *core) {
	_, a, _ := b.firstBuffered()
	b.adoptLog(k, &a.event)
	early := b.buffered
	b.buffered = map[queue.Seq]receivedEvent{}
	for _, a := range early {
		b.buffered[a.event.Seq+b.settings().Behind] = a
	}
}

// handleMissingEvent releases the buffered events, so that the source redelivers all events in
// order. After maxGapRetries attempts it declares a gap.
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

// handleGap reacts to replication events that are permanently missing, as the bridge's gap policy
// says: it stops the bridge, skips the missing events, or asks for a resync. If the source's log
// has changed, the policy that skips stops the bridge instead. It does nothing while another
// request to the source is pending. why describes the gap to the operator.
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
	k.logIncident(nil, problem.Irregular, problem.Info, "bridge %s: %s; the bridge continues", b.n.q.Definition.Name, why)
	resync := b.resumeRequested || on == queue.GapResynced
	b.nextRequest.Define = true
	b.nextRequest.Sync = resync
	b.resumeRequested = false
	b.resyncing = resync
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
