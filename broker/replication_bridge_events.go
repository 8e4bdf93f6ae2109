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
)

// A receivedEvent is an event with the id of its delivery.
type arrival struct {
	id    amqp.Serial
	event replica.Event
}

// joinReplicationBatch records that the replication batch affects q. It creates the node of a queue that is new, or that replaces a
// deleted one of the same name.
func (k *core) follows(q *queue.Queue) {
	n := k.nodes[q.Definition.Name]
	if n == nil || n.q != q {
		if old, b := n, k.batchOfLog(); old != nil {
			b.then = append(b.then, func(error) { old.deleted(k) })
		}
		n = k.addNode(q)
		k.opts.Moved(q.Definition.Name)
	}
	if k.store != nil {
		k.join(n)
	}
	n.touch(k)
}

// handleTransfer handles one frame of an event.
func (b *bridge) transfer(k *core, t *amqp.Transfer, payload []byte) {
	if b.s == nil || b.unreadable {
		return
	}
	if t.Aborted {
		b.parts = nil
		return
	}
	if t.More || b.parts != nil {
		if e := k.admit(&b.s.c.account, int64(len(b.parts)+len(payload))); e != nil {
			b.retry(k, e.Description)
			return
		}
		b.parts = append(b.parts, payload...)
		payload = b.parts
	}
	if t.More {
		return
	}
	b.parts = nil
	b.unsettled++
	id := amqp.Serial(t.DeliveryID.V)
	e, err := parseEvent(payload)
	if err == nil {
		b.arrive(k, id, e)
		return
	}
	if _, notOurs := parseRequest(payload); notOurs == nil { // the bridge's own request came back from an ordinary address or queue
		b.s.dispose(k, amqp.RoleReceiver, id, id, amqp.AppendRejected(nil, errNotAllowed("a bridge takes only events")))
		b.retry(k, "no router has a route to a replicationSource "+b.settings().Source)
		return
	}
	// Any outcome but released could delete the message, so it stays unsettled until the link ends.
	b.unreadable, b.moved = true, k.elapsed
	if b.stats.State != BridgeGap {
		b.report(k, BridgeWaiting, fmt.Sprintf("a message from %s cannot be read, and is left there: %v", b.settings().Source, err))
	}
}

func parseEvent(payload []byte) (replica.Event, error) {
	body, err := binaryBody(payload)
	if err != nil {
		return replica.Event{}, err
	}
	return replica.Parse(body)
}

// handleEvent applies an event if it is the next one, drops it if it is a duplicate, and buffers it otherwise.
func (b *bridge) arrive(k *core, id amqp.Serial, e replica.Event) {
	d := b.n.q.Definition
	if d.Feed.Origin == "" && !b.syncs() {
		b.adopt(k, &e)
		d = b.n.q.Definition
	}
	at := e.Seq + d.Bridge.Behind
	if at == b.n.q.Last() && e.Origin == d.Feed.Origin && e.Run != d.Bridge.Run && d.Bridge.Run != 0 {
		b.disown(k)
		d = b.n.q.Definition
	}
	if e.Origin == d.Feed.Origin && at < b.expected {
		b.stats.Duplicates++
		b.finish(k, id)
		return
	}
	if e.Origin != d.Feed.Origin {
		at = e.Seq
	}
	a := arrival{id, e}
	if at == b.expected && e.Origin == d.Feed.Origin && b.stats.State == BridgeRunning && b.take(k, &a) == nil {
		b.step(k)
	} else {
		a.event.Records = bytes.Clone(e.Records)
		b.ahead[at] = a
	}
	b.advance(k)
}

// advanceExpected moves on to the next event after the expected one was applied.
func (b *bridge) step(k *core) {
	delete(b.ahead, b.expected)
	b.expected++
	b.moved, b.missed = k.elapsed, 0
	if b.resume && !b.syncs() { // the missing events have come after all
		b.resume, b.resyncing = false, false
	}
}

// redefine changes the definition of a queue, in the replication batch.
func (k *core) redefine(q *queue.Queue, change func(*queue.Definition)) {
	d, b := *q.Definition, k.batchOfLog()
	change(&d)
	k.follows(q)
	b.ops, _ = q.Set(b.ops, &d)
}

// firstBuffered returns the buffered event with the lowest sequence number.
func (b *bridge) first() (at queue.Seq, a arrival, ok bool) {
	if len(b.ahead) == 0 {
		return 0, a, false
	}
	at = slices.Min(slices.Collect(maps.Keys(b.ahead)))
	return at, b.ahead[at], true
}

// applyBuffered applies the buffered events that are next in sequence.
func (b *bridge) advance(k *core) {
	if b.s == nil || len(b.ahead) == 0 {
		return
	}
	origin := b.n.q.Definition.Feed.Origin
	if _, a, _ := b.first(); origin == "" {
		if b.syncs() {
			return // wait until the source has accepted the sync request
		}
		b.begin(k)
	} else if a.event.Origin != origin {
		why := "the source's log has restarted: the source has lost its queues or was restored from an older disk, or another source has its address; " +
			"messages that are still in its queues with generateQueueEvents 1 may be duplicated"
		if b.sameRun(&a.event) {
			why = "the source's log has restarted: it is another replicationSource of the same broker"
		}
		b.gap(k, why)
		return
	}
	for {
		a, ok := b.ahead[b.expected]
		if !ok {
			break
		}
		if err := b.take(k, &a); err != nil {
			b.report(k, BridgeWaiting, err.Error())
			return
		}
		b.step(k)
	}
	if b.stats.State == BridgeWaiting && !b.unreadable {
		b.report(k, BridgeRunning, "")
	}
}

// eventBatchPool holds empty batches. "make bench-queues BENCH=sites" shows what it saves.
var spareEvents = sync.Pool{New: func() any { return new(replica.Batch) }}

// applyEvent proposes the operations of an event. An event that the next one continues is kept until its batch is complete. After
// an error, the caller retries the event later.
func (b *bridge) take(k *core, a *arrival) error {
	if k.full && b.n.q.Definition.Durable {
		return errors.New("the disk of the broker is full")
	}
	if b.n.dead(k) {
		return k.errFailed()
	}
	next := b.batch
	if err := next.Add(&a.event); err != nil {
		return err
	}
	if a.event.More {
		if limit := k.quotas.usage.MemoryLimit; (next.Size()+int64(len(b.partial))*8)/2 > limit { // twice the longest transaction
			return fmt.Errorf("the broker has no memory left for a transaction of the source: raise maxMemory, which is %d bytes", limit)
		}
		b.batch, b.partial = next, append(b.partial, a.id)
		b.allow(k)
		return nil
	}
	if err := b.follower.Fits(&next); err != nil {
		return err
	}
	if k.store != nil {
		k.join(b.n)
	}
	bt := k.batchOfLog()
	ops := b.follower.Apply(bt.ops, &next, a.event.Origin)
	bt.ops = b.n.q.Advance(ops, b.expected)
	if run := a.event.Run; run != b.settings().Run {
		k.redefine(b.n.q, func(d *queue.Definition) { d.Bridge.Run = run })
	}
	if b.follower.Lacks {
		b.follower.Lacks, b.want.Define = false, true
		b.ask(k)
	}
	if b.follower.Synced {
		b.follower.Synced, b.resyncing = false, false
	}
	if b.follower.Needs {
		b.follower.Needs, b.want.Sync = false, true
		b.ask(k)
	}
	b.n.touch(k)
	s, ids := b.s, append(b.partial, a.id)
	b.batch, b.partial = *spareEvents.Get().(*replica.Batch), nil
	b.applying += len(ids)
	last, made := a.event.Seq, a.event.Made
	bt.then = append(bt.then, func(err error) {
		if err != nil || b.s != s {
			return
		}
		next.Reset()
		spareEvents.Put(&next)
		b.applying -= len(ids)
		b.stats.Applied += uint64(len(ids))
		b.stats.Last, b.stats.Lag = last, max(0, k.now-made)
		b.finish(k, ids...)
	})
	return nil
}

// acknowledge marks deliveries as ready to settle. They are settled in ranges of up to the bridge's Ack setting, once that many are
// ready or no more are being applied.
func (b *bridge) finish(k *core, ids ...amqp.Serial) {
	b.done = append(b.done, ids...)
	if most := max(1, b.settings().Ack); len(b.done) < most && b.applying > 0 {
		return
	}
	slices.SortFunc(b.done, func(x, y amqp.Serial) int { return int(x.Diff(y)) })
	b.s.c.touch(k)
	for first := 0; first < len(b.done); {
		end := first + 1
		for end < len(b.done) && b.done[end] == b.done[end-1]+1 && end-first < b.settings().Ack {
			end++
		}
		b.s.dispose(k, amqp.RoleReceiver, b.done[first], b.done[end-1], amqp.StateAccepted)
		b.s.c.e.Prepare() // so that two ranges do not become one
		first = end
	}
	b.unsettled -= len(b.done)
	b.done = b.done[:0]
	b.allow(k)
}

// replenishCredit tops up the event link's credit once half of it is used.
func (b *bridge) allow(k *core) {
	left := b.window() - b.unsettled + len(b.partial)
	if int(b.in.CreditOut()) <= left/2 {
		b.s.c.touch(k)
		b.in.Allow(uint32(left), false)
	}
}
