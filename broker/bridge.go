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
	"qdrouter/internal/queuelink"
)

// A bridge consumes the events of a replication log at another site and applies them to the local replicas. It attaches its own
// links through the hosting router. Its position in the log is the sequence number of its own (empty) queue. That number is stored
// in the same batch as the effects of each event, so a redelivered event is recognized as a duplicate.
type bridge struct {
	n        *node
	follower replica.Follower

	s    *session   // nil while the bridge has no links
	in   *amqp.Link // receives events
	out  *amqp.Link // sends requests
	next int64      // core.elapsed of the next attempt to attach

	// Events that have arrived and are not settled yet.
	ahead     map[queue.Seq]arrival // events that cannot be applied yet, by local sequence number
	expected  queue.Seq             // local sequence number of the next event to apply
	batch     replica.Batch         // the events so far of a source batch that spans several
	partial   []amqp.Serial         // the delivery ids of the events in batch
	parts     []byte                // the frames so far of a multi-frame event
	moved     int64                 // core.elapsed when an event was last applied, or the links were attached
	missed    int                   // how often the buffered events were released since an event was last applied
	unsettled int
	applying  int           // deliveries whose effects the store has not committed yet
	done      []amqp.Serial // deliveries that are ready to be settled

	want   request     // operations still to be requested
	sent   request     // the request in flight
	asked  bool        // sentRequest has no outcome yet
	heard  func(*core) // called when the source accepts that request
	resume bool        // an operator has asked to continue after a gap

	resyncing  bool // the bridge was resumed or has asked for a resync, and the source has not started to answer
	unreadable bool // the link has delivered an event that this release cannot read

	stats BridgeStats
}

// A receivedEvent is an event with the id of its delivery.
type arrival struct {
	id    amqp.Serial
	event replica.Event
}

// BridgeState is the state of a bridge. Its values are stable, so programs may compare them.
type BridgeState string

// The states of a bridge.
const (
	BridgeConnecting BridgeState = "connecting" // no link to the source, or no answer from it
	BridgeRunning    BridgeState = "running"
	BridgeWaiting    BridgeState = "waiting" // an event cannot be applied yet
	BridgeGap        BridgeState = "gap"     // events are missing, and an operator must resume the bridge
)

// BridgeStats is the status of a bridge. Its counters start at 0 when the process starts.
type BridgeStats struct {
	State      BridgeState
	Why        string // why the bridge is not running
	Applied    uint64 // events
	Duplicates uint64 // redelivered events that were dropped
	Gaps       uint64
	Unknown    uint64    // dequeues of messages that were not in the replica, and records for unknown queues
	Last       queue.Seq // the source's sequence number of the last applied event
	Lag        int64     // milliseconds from that event's creation until it was applied here
}

// Timeouts of bridges, in milliseconds.
const (
	bridgeRetry        = 1000 // between two attempts to attach
	gapPatience        = 1000 // for a missing event; the buffered events are then released, so that all are redelivered in order
	gapTries           = 3    // number of such redeliveries before a gap is declared
	unreadablePatience = 2000 // until an unreadable event is fetched again
)

func newBridge(k *core, n *node) *bridge {
	b := &bridge{n: n, ahead: map[queue.Seq]arrival{}}
	b.stats.State = BridgeConnecting
	b.follower = replica.Follower{State: &k.state, Bridge: n.q, Touch: func(q *queue.Queue) { k.follows(q) },
		Ours: func(origin string) bool {
			return slices.ContainsFunc(k.logs, func(l *node) bool { return l.q.Definition.Feed.Origin == origin })
		},
		Told: func() bool {
			return !slices.ContainsFunc(k.logs, func(l *node) bool { return l.q.Stats().Count > 0 && (l.q.Definition.Ring || !b.forced(k)) })
		}}
	return b
}

// hasForcedPromotion reports whether one of the bridge's replicas was promoted without a handover. The other site's bridge may then
// be waiting for this one, so this one must not wait for it. The events that it lacks are safe in a log that drops nothing.
func (b *bridge) forced(k *core) bool {
	return slices.ContainsFunc(k.state.All(), func(q *queue.Queue) bool {
		d := q.Definition
		return d.Role == queue.Live && !d.Claims && d.Feed.Bridge == b.n.q.Definition.Name
	})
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

func (b *bridge) settings() *queue.Bridge { return &b.n.q.Definition.Bridge }

// window is the maximum number of unsettled events.
func (b *bridge) window() int { return 4 * max(1, b.settings().Ack) }

// An eventLink owns a bridge's receiving link, and a requestLink its sending link.
type (
	feed   struct{ *bridge }
	asking struct{ *bridge }
)

// A brokerInitiatedLink is the owner of a link that the broker attaches itself.
type ownLink interface {
	refused(*core, *amqp.Error)
}

// poll does the bridge's periodic work: it attaches the links, retries events that had to wait, and checks for gaps.
func (b *bridge) tend(k *core) {
	if b.s == nil {
		if k.uplink != nil && k.elapsed >= b.next && (b.stats.State != BridgeGap || len(b.want.Take) > 0) {
			b.attach(k)
		}
		return
	}
	b.s.c.touch(k)
	b.advance(k)
	if b.s == nil {
		return
	}
	if idle := k.elapsed-b.moved > unreadablePatience; b.unreadable {
		if idle {
			b.detach(k) // this releases the event
		}
		return
	} else if idle && b.stats.State == BridgeWaiting && len(b.ahead) == 0 && !b.asked && !b.wants() {
		b.report(k, BridgeRunning, "") // the unreadable event was removed at the source
	}
	if b.wants() && !b.asked && k.elapsed-b.moved > gapPatience {
		b.report(k, BridgeConnecting, "no response from "+b.settings().Source)
	}
	if len(b.ahead) > 0 && b.stats.State == BridgeRunning && !b.asked && k.elapsed-b.moved > gapPatience {
		b.missing(k)
	}
}

// attach begins a session with the bridge's two links, and prepares the first request.
func (b *bridge) attach(k *core) {
	c := k.uplink
	c.touch(k)
	es, err := c.e.Begin()
	if err != nil {
		b.retry(k, err.Error())
		return
	}
	b.s = &session{c: c, e: es, free: map[*queue.Sender]*inLink{}, bridge: b}
	es.Owner = b.s
	b.expected, b.moved, b.missed = b.n.q.Next(), k.elapsed, 0
	k.names++
	name, source := queuelink.BridgeLinkName(b.n.q.Definition.Name, k.born, k.names), b.settings().Source
	b.in, b.out = es.NewLink(name, amqp.RoleReceiver), es.NewLink(name, amqp.RoleSender)
	b.in.Owner, b.out.Owner = feed{b}, asking{b}
	b.in.Attach(&amqp.Attach{Source: &amqp.Source{Address: amqp.Some(source), DefaultOutcome: amqp.StateReleased}, Target: &amqp.Target{}})
	b.out.Attach(&amqp.Attach{Source: &amqp.Source{}, Target: &amqp.Target{Address: amqp.Some(source)}})
	b.in.Grant(uint32(b.window()))
	b.want.Hello = true // if the address is not a replicationSource, this request comes back on the event link
	for _, q := range k.state.All() {
		if d := q.Definition; (d.Role == queue.Live || (d.Role == queue.Copy && d.Claims)) && d.Feed.Bridge == b.n.q.Definition.Name {
			b.want.take(d.Name, q.Next()) // the source may not know of the promotion yet
		}
		if d := q.Definition; d.Until != 0 && d.Feed.Bridge == b.n.q.Definition.Name {
			b.want.Sync = true // the source may have lost the earlier request, or never received it
		}
	}
	if b.n.q.Definition.Feed.Origin == "" {
		b.want.add(&request{Define: true, Sync: b.settings().Sync})
	}
}

// detach ends the bridge's session. The source will redeliver the unsettled events.
func (b *bridge) detach(k *core) {
	if b.s == nil {
		return
	}
	s := b.s
	b.s, b.in, b.out, b.asked, b.unreadable = nil, nil, nil, false, false
	b.want.add(&b.sent)
	b.sent = request{}
	clear(b.ahead)
	b.batch, b.partial, b.parts, b.done, b.unsettled, b.applying = replica.Batch{}, nil, nil, nil, 0, 0
	if b.heard != nil { // the request that recovers from a gap was not answered, so repeat it
		b.heard, b.resume = nil, true
	}
	b.next = k.elapsed + bridgeRetry
	if !s.c.ended {
		s.c.touch(k)
		s.e.End(nil)
	}
}

// retryLater detaches the links until bridgeRetryDelay has passed.
func (b *bridge) retry(k *core, why string) {
	b.detach(k)
	b.next = k.elapsed + bridgeRetry
	if b.stats.State != BridgeGap {
		b.report(k, BridgeConnecting, why)
	}
}

// setState sets the bridge's state, and logs the reason if it is a new one.
func (b *bridge) report(k *core, s BridgeState, why string) {
	if why != "" && why != b.stats.Why {
		k.opts.Logf("bridge %s: %s: %s", b.n.q.Definition.Name, s, why)
	}
	b.stats.State, b.stats.Why = s, why
}

// remoteDetached handles a link that the peer has refused or detached.
func (b *bridge) refused(k *core, e *amqp.Error) {
	why := "the link to " + b.settings().Source + " was detached"
	if e != nil {
		why += fmt.Sprintf(": %s: %s", e.Condition, e.Description)
	}
	b.retry(k, why)
}

// cleanUp handles a link that has ended with its session or connection.
func (b *bridge) lose(k *core) {
	if b.s != nil {
		b.retry(k, "the connection to the router was lost")
		b.next = 0
	}
}

func (b *bridge) wants() bool { return b.want.hasOperation() }

// sendRequest sends the pending request, if the link has credit and no request is in flight.
func (b *bridge) ask(k *core) {
	if b.s == nil || b.asked || b.out.Credit() == 0 || !b.wants() {
		return
	}
	b.sent, b.want = b.want, request{}
	b.sent.Origin, b.sent.Had = b.n.q.Definition.Feed.Origin, b.n.q.Last()-b.settings().Behind
	if b.sent.Hello && b.stats.State == BridgeConnecting {
		for _, q := range b.fed(k) {
			if d := q.Definition; d.Role == queue.Copy && d.Feed.Queue != 0 {
				b.sent.Replicas = append(b.sent.Replicas, d.Name)
			}
		}
	}
	b.s.c.touch(k)
	k.tags++
	b.asked = true
	b.out.Send(&amqp.OutDelivery{Tag: k.tags}, b.sent.message(), nil, nil)
}

// handleRequestOutcome handles the source's outcome for the request in flight.
func (b *bridge) answered(k *core, state amqp.Raw) {
	code, _ := amqp.StateCode(state)
	if !b.asked || code < amqp.CodeAccepted || code > amqp.CodeModified {
		return
	}
	b.asked = false
	if code != amqp.CodeAccepted {
		why := "the other site has refused a request: check that " + b.settings().Source + " is a replicationSource"
		if e, _ := amqp.DecodeRejected(state); e != nil {
			why = "the other site has refused a request: " + e.Description
		}
		b.retry(k, why)
		return
	}
	b.sent = request{}
	if b.stats.State == BridgeGap { // the bridge attached only to report promoted queues
		b.detach(k)
		return
	}
	if b.stats.State == BridgeConnecting {
		b.report(k, BridgeRunning, "")
	}
	if heard := b.heard; heard != nil {
		b.heard = nil
		heard(k)
	}
	b.advance(k)
	b.ask(k)
}

// syncRequested reports whether a request for the queues' contents is pending or in flight.
func (b *bridge) syncs() bool { return b.want.Sync || b.sent.Sync }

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

// adoptLog makes the bridge follow the log that e comes from, starting at e.
func (b *bridge) adopt(k *core, e *replica.Event) {
	if b.sameRun(e) {
		for _, q := range b.fed(k) {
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
func (b *bridge) disown(k *core) {
	for _, q := range append(b.fed(k), b.n.q) {
		k.redefine(q, func(d *queue.Definition) { d.Feed.Origin += " as it was" })
	}
}

// fedQueues returns the queues that the bridge feeds from the log that it currently follows.
func (b *bridge) fed(k *core) []*queue.Queue {
	d := b.n.q.Definition
	return slices.DeleteFunc(slices.Clone(k.state.All()), func(q *queue.Queue) bool {
		return q.Definition.Feed.Bridge != d.Name || q.Definition.Feed.Origin != d.Feed.Origin
	})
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

// startAtFirstBuffered adopts the log of the first buffered event, and gives the buffered events their local sequence numbers.
func (b *bridge) begin(k *core) {
	_, a, _ := b.first()
	b.adopt(k, &a.event)
	early := b.ahead
	b.ahead = map[queue.Seq]arrival{}
	for _, a := range early {
		b.ahead[a.event.Seq+b.settings().Behind] = a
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

// handleMissingEvent releases the buffered events, so that the source redelivers all events in order. After maxGapRetries attempts
// it declares a gap.
func (b *bridge) missing(k *core) {
	b.missed++
	if b.missed > gapTries {
		at, _, _ := b.first()
		b.gap(k, fmt.Sprintf("%d events are missing", at-b.expected))
		return
	}
	for _, a := range b.ahead {
		b.s.dispose(k, amqp.RoleReceiver, a.id, a.id, amqp.StateReleased)
		b.unsettled--
	}
	clear(b.ahead)
	b.moved = k.elapsed
	b.allow(k)
}

// handleGap applies the bridge's gap policy: it stops the bridge, skips the missing events, or asks for a resync.
func (b *bridge) gap(k *core, why string) {
	if b.asked || b.want.Sync || b.want.Define || len(b.want.Take) > 0 {
		return // recovery is in progress, or another request must reach the source first
	}
	_, a, _ := b.first()
	anew := a.event.Origin != b.n.q.Definition.Feed.Origin
	b.stats.Gaps++
	on := b.settings().OnGap
	if !b.resume && (on == queue.GapStops || (anew && on == queue.GapPassed)) {
		b.stats.State = BridgeGap
		b.detach(k)
		b.report(k, BridgeGap, why+"; qdreplicate --resume resyncs the replicas")
		return
	}
	k.opts.Logf("bridge %s: %s; the bridge continues", b.n.q.Definition.Name, why)
	resync := b.resume || on == queue.GapResynced
	b.want.Define, b.want.Sync, b.resume, b.resyncing = true, resync, false, resync
	b.heard = func(k *core) {
		if anew {
			b.begin(k)
		} else if at, _, ok := b.first(); ok && at > b.expected {
			k.operate(b.n, true, func(ops []queue.Op) []queue.Op { return b.n.q.Advance(ops, at-1) })
			b.expected = at
			for _, q := range b.fed(k) {
				if d := q.Definition; resync && d.Role == queue.Copy && d.Claims { // the replica must not become live before it has the lost messages
					k.redefine(q, func(d *queue.Definition) { d.Missing, d.Until = 1, q.Next() })
				}
			}
		}
	}
	b.ask(k)
}
