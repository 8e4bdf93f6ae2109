package broker

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/broker/replica"
	"qdrouter/internal/problem"
)

// replication is the part of core that replicates queues between sites.
type replication struct {
	logs      []*node // the queues of replicationSources
	handovers []*node // queues that are being handed over to their replicas
	recorder  replica.Recorder
	bridges   []*bridge
	runID     uint32 // random; distinguishes this process's replication events from those of earlier ones
}

// add sets up the log or bridge of a new node, if it has that role.
func (x *replication) add(k *core, n *node) {
	switch n.role {
	case queue.Log:
		n.log = newReplicationLog(n)
		x.logs = append(x.logs, n)
	case queue.Bridging:
		n.bridge = newBridge(k, n)
		x.bridges = append(x.bridges, n.bridge)
	}
}

// remove unregisters a node's replication log or bridge, and detaches a bridge.
func (x *replication) remove(k *core, n *node) {
	if i := slices.Index(x.logs, n); i >= 0 {
		x.logs = slices.Delete(x.logs, i, i+1)
		x.scheduleQueues(k)
	}
	n.forgetReceived(k)
	if b := n.bridge; b != nil {
		x.bridges = slices.DeleteFunc(x.bridges, func(o *bridge) bool { return o == b })
		b.detach(k)
		for _, q := range b.fedQueues(k) { // the bridge's replicas are stale now, so messages must stop waiting for them (isArriving)
			if fed := k.nodes[q.Definition.Name]; fed != nil {
				fed.schedule(k)
			}
		}
	}
}

// A replicationLog is the extra state of a node whose queue holds the events of a
// replicationSource. It tracks the scans that copy the contents of queues into the log when a
// bridge asks for a sync.
type replicationLog struct {
	n          *node
	scans      []syncScan
	loading    bool        // payloads are being read for the queue that is being copied into the log
	scanEvents []queue.Seq // events with copied queue contents that the bridge has not settled
	// lostScans means that a restart has interrupted the copying of queue contents into the log.
	// The bridge may not know that, so its next request starts a sync.
	lostScans bool
	lingering bool // the log collects events before it sends more; see eventLinger

	handovers bridgeRequest // requests to hand queues over to replicas, which wait until their contents are copied
	requester string        // describes the peer that has requested the handovers, for the log
}

func newReplicationLog(n *node) *replicationLog {
	g := &replicationLog{n: n}
	g.lostScans = g.hasScans()
	return g
}

// eventLinger is how long events are collected after the bridge has caught up. Sent one by one,
// each would cost a socket write, a commit at the other site, a disposition and a commit here,
// which is more than its messages cost. A single event after a pause is sent at once, and so is a
// backlog.
const eventLinger = 5 * time.Millisecond

// dispatch is node.dispatch for a replication log. Once it has sent events and no backlog remains,
// it pauses dispatch for eventLinger and sets a timer that schedules the node. A running scan, or a
// log at a sixteenth of its maxSize, overrides the pause.
func (g *replicationLog) dispatch(k *core) {
	before := g.n.q.Stats()
	if most := g.n.q.Definition.MaxSize; g.lingering && len(g.scans) == 0 && (most == 0 || before.Size < most/16) {
		return
	}
	g.n.dispatch(k)
	backlog := g.n.ready == nil || g.n.ready.count == 0 || g.n.loading || g.n.deferred
	if g.lingering || backlog || g.n.q.Stats().Acquires == before.Acquires {
		return
	}
	g.lingering = true
	b := k.Broker
	time.AfterFunc(eventLinger, func() {
		k := b.lock()
		defer k.unlock()
		g.lingering = false
		if !k.closed {
			g.n.schedule(k)
		}
	})
}

// covers reports whether changes to the queue are written to the replication logs.
func (x *replication) covers(q *queue.Queue) bool {
	d := q.Definition
	return len(x.logs) > 0 && d.Events != queue.NoEvents && (d.Role == queue.Live || d.Role == queue.Former)
}

// recordEvents adds the events for a batch's changes to replicated queues to that same batch.
func (x *replication) recordEvents(k *core, b *batch) {
	if len(x.logs) > 0 {
		x.recorder.Record(&k.state, b.ops)
		x.writeEvents(k, b)
	}
}

// writeEvents enqueues the recorder's pending events in all replication logs.
func (x *replication) writeEvents(k *core, b *batch) { x.writeEventsTo(k, b, x.logs) }

// writeEventsTo takes the recorder's pending events, adds operations to b that enqueue them in each
// of logs, and schedules those nodes. An event is enqueued even if the log is full.
func (x *replication) writeEventsTo(k *core, b *batch, logs []*node) {
	parts := x.recorder.Take()
	for i, records := range parts {
		for _, n := range logs {
			q := n.q
			e := replica.Event{Seq: q.Next(), Made: k.now, Origin: q.Definition.Feed.Origin, Run: x.runID, More: i < len(parts)-1, Records: records}
			m := b.newMessage()
			*m = queue.Message{Payload: eventMessage(&e), Priority: 4, Durable: true, Arrived: k.now}
			m.Size = uint32(len(m.Payload))
			v := queue.FullSize
			if q.Definition.Ring {
				b.ops, v = q.Propose(b.ops, m)
			}
			if v != queue.OK {
				b.ops = q.Place(b.ops, q.Next(), m)
			}
			if k.store != nil {
				k.joinStoreBatch(n)
			}
			n.schedule(k)
		}
	}
}

// eventMessage encodes an event as a durable AMQP message with one data section.
func eventMessage(e *replica.Event) []byte {
	header := amqp.Header{Durable: true}
	b := header.Append(make([]byte, 0, len(e.Records)+len(e.Origin)+64))
	b = append(b, 0, 0x53, amqp.CodeData, 0xb0, 0, 0, 0, 0)
	at := len(b)
	b = e.Append(b)
	binary.BigEndian.PutUint32(b[at-4:], uint32(len(b)-at))
	return b
}

// blocks reports whether the senders of a replicated queue have to wait, because the other site is
// too far behind and a replication log has reached its flow threshold.
func (x *replication) blocks(n *node) bool {
	if !x.covers(n.q) {
		return false
	}
	for _, l := range x.logs {
		if l.flowStopped {
			return true
		}
	}
	return false
}

// errBacklog returns an error if the queue is replicated and a replication log is full. It also
// refuses senders that got their credit before the queue was blocked.
func (x *replication) errBacklog(n *node) *amqp.Error {
	for _, l := range x.logs {
		if d := l.q.Definition; l.q.Full(1) && x.covers(n.q) {
			return errLimit(n, "backlog", fmt.Sprintf("the other site is too far behind: the replicationSource %q has reached its limit of %d bytes", d.Name, d.MaxSize))
		}
	}
	return nil
}

// scheduleQueues schedules all replicated queues, after a log has started or stopped blocking their
// senders.
func (x *replication) scheduleQueues(k *core) {
	for _, n := range k.nodes {
		if x.covers(n.q) {
			n.schedule(k)
		}
	}
}

// handleBridgeRequest authorizes and carries out a bridge's request to the replicationSource n: it
// announces queues, starts syncs and starts handovers. If the bridge is ahead of the log, the log
// gets a new origin. The delivery id is accepted when the batch commits. It returns an error, and
// changes nothing, if the request is unauthorized, malformed or transactional.
func (l *inLink) handleBridgeRequest(k *core, n *node, id amqp.Serial, settled, transactional bool, payload []byte) *amqp.Error {
	peer := l.logPeer
	if peer == nil { // an anonymous sender
		peer = l.s.c.logPeer(nil)
	}
	if e := peer.authorize(n); e != nil {
		return e
	}
	r, err := parseRequest(payload)
	if err == nil && transactional {
		err = errors.New("a request cannot be part of a transaction")
	}
	if err != nil {
		return errRequest(n.q.Definition.Name, err)
	}
	if len(r.Take) > 0 {
		if e := peer.authorizeHandover(k, n); e != nil {
			return e
		}
	}
	if d := n.q.Definition; r.Origin == d.Feed.Origin && r.Had > n.q.Last() {
		k.logIncident(nil, problem.Irregular, problem.Info,
			"replicationSource %s restarts its log: the other site has applied events that this site does not have", d.Name)
		k.redefine(n.q, func(d *queue.Definition) { d.Feed.Origin = rand.Text() })
		r.Define = true
	}
	if r.Hello && r.Origin != "" && (r.Origin != n.q.Definition.Feed.Origin || (r.Had < n.q.Last() && n.q.Stats().Count == 0)) {
		r.Define = true // one of the sites was restored; the bridge detects the gap only when it gets an event
	}
	r.Sync = r.Sync || n.log.lostScans
	if r.Sync { // drop the scans that have barely started, since the new ones repeat them
		n.log.lostScans = false
		n.log.scans = slices.DeleteFunc(n.log.scans, func(s syncScan) bool { return s.events <= 3*maxScanEvents })
	}
	if r.Define || r.Sync {
		n.log.announceQueues(k, r.Sync)
	}
	n.log.recordScans(k)
	n.log.reportUnreplicated(k, r.Replicas)
	if r.Hello { // a bridge that attaches repeats all its handovers
		n.log.handovers = bridgeRequest{}
	}
	if len(r.Take) > 0 {
		n.log.requester = fmt.Sprintf("%v, through replicationSource %s", peer.Origin, n.q.Definition.Name)
		n.log.handovers.merge(&bridgeRequest{Take: r.Take, Next: r.Next})
		n.log.serveHandovers(k)
		if len(n.log.handovers.Take) > 0 {
			k.opts.Logf("queue %q: its handover waits until the other site has been sent all messages that move with it", n.log.handovers.Take[0])
		}
	}
	b := k.batchFor(n, true)
	a := pendingAccept{l: l, first: id, last: id, state: amqp.StateAccepted}
	if settled {
		a.state = nil
	}
	b.addAccept(a)
	n.schedule(k)
	return nil
}

// announceQueues writes the definitions of the replicated queues to all logs. With contents, it
// also starts to copy their messages.
func (g *replicationLog) announceQueues(k *core, contents bool) {
	for _, q := range k.state.All() {
		if k.replication.covers(q) {
			k.replication.recorder.Define(q, contents)
			if contents {
				g.scans = append(g.scans, syncScan{name: q.Definition.Name})
			}
		}
	}
	k.replication.writeEvents(k, k.replicationBatch())
}

// reportUnreplicated tells the other site which of the named replicas no longer get updates,
// because their queues were deleted or are no longer replicated.
func (g *replicationLog) reportUnreplicated(k *core, replicas []string) {
	for _, name := range replicas {
		if t := k.nodes[name]; name != "" && name[0] != 0 && (t == nil || t.q.Definition.Events == queue.NoEvents) {
			k.replication.recorder.NotReplicated(name)
		}
	}
	k.replication.writeEventsTo(k, k.replicationBatch(), []*node{g.n})
}

// A syncScan is the progress of copying one queue's existing messages into a replication log, to
// fill its replica at another site.
type syncScan struct {
	name   string
	next   queue.Seq // the next message to copy
	events int       // events written so far
}

// Limits of sync scans.
const (
	maxScanEvents  = 20       // events that may wait for the bridge
	scanEventBytes = 64 << 10 // bytes of messages in one event
)

// recordScans stores whether queue contents are being copied into the log, because a restart ends
// the copying; see [queue.Definition.Until].
func (g *replicationLog) recordScans(k *core) {
	switch has := len(g.scans) > 0 || g.lostScans; {
	case has == g.hasScans() || g.n.q.Gone():
	case has:
		k.redefine(g.n.q, func(d *queue.Definition) { d.Until = 1 })
	default:
		k.redefine(g.n.q, func(d *queue.Definition) { d.Until = 0 })
	}
}

// hasScans reports whether the existing messages of some queue are yet to be copied into the
// replication log for a sync.
func (g *replicationLog) hasScans() bool { return g.n.q.Definition.Until != 0 }

// advanceScans prevents a deadlock after a forced promotion: b may wait for this site's scans
// (copies of queue contents into a log) to end, while the other site's bridge waits for b. It lets
// the scans of all logs continue although their earlier events are unsettled.
func (b *bridge) advanceScans(k *core) {
	for _, n := range k.replication.logs {
		if b.stats.State == BridgeWaiting && len(n.log.scans) > 0 && b.hasForcedPromotion(k) {
			n.log.scanEvents = nil
			n.schedule(k)
		}
	}
}

// continueSync copies more queue contents into the log, as long as the bridge keeps up. It pauses
// while the log is over a quarter full, to leave space for live events.
func (g *replicationLog) continueSync(k *core) {
	if len(g.scans) == 0 {
		return
	}
	defer g.recordScans(k)
	part, room := scanEventBytes, int64(math.MaxInt64)
	if most := g.n.q.Definition.MaxSize; most > 0 {
		part, room = int(min(scanEventBytes, most/16)), most/4
	}
	for len(g.scans) > 0 && !g.loading {
		g.scanEvents = slices.DeleteFunc(g.scanEvents, g.n.q.Leaving)
		waiting := 0 // bytes
		for _, seq := range g.scanEvents {
			m, _ := g.n.q.Get(seq)
			waiting += int(m.Size)
		}
		if len(g.scanEvents) >= maxScanEvents || waiting > maxScanEvents*scanEventBytes || g.n.q.Stats().Size > room {
			return
		}
		s := &g.scans[0]
		of := k.nodes[s.name]
		if of == nil || !k.replication.covers(of.q) {
			g.scans = g.scans[1:]
			continue
		}
		q, size, to := of.q, 0, of.q.Next()
		var seqs, missing []queue.Seq
		var messages []queue.Message
		for seq, ok := q.From(s.next); ok; seq, ok = q.From(seq + 1) {
			if size >= part {
				to = seq
				break
			}
			if q.Leaving(seq) {
				continue // a dequeue event reports it, before or after this one
			}
			m, _ := q.Get(seq)
			if m.Payload == nil && m.Size > 0 {
				missing = append(missing, seq)
			}
			size += int(m.Size)
			seqs, messages = append(seqs, seq), append(messages, m)
		}
		if len(missing) > 0 {
			g.loading = true
			of.readPayloads(k, missing, of.restorePayload, func() { g.loading = false; g.n.schedule(k) })
			return
		}
		k.replication.recorder.Contents(q, s.next, to, seqs, messages)
		k.replication.writeEvents(k, k.replicationBatch())
		g.scanEvents = append(g.scanEvents, g.n.q.Last())
		for _, seq := range seqs {
			q.Ease(seq)
		}
		s.events++
		s.next = to
		if to == q.Next() {
			g.scans = g.scans[1:]
		}
	}
}
