package broker

import (
	"fmt"
	"math"
	"slices"

	"qdrouter/broker/queue"
)

// A syncScan is the progress of copying one queue's contents into the log.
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

// recordScans stores whether the log has scans, because a restart ends them; see [queue.Definition.Until].
func (g *replicationLog) recordScans(k *core) {
	switch has := len(g.scans) > 0 || g.lostScans; {
	case has == g.hasScans() || g.n.q.Gone():
	case has:
		k.redefine(g.n.q, func(d *queue.Definition) { d.Until = 1 })
	default:
		k.redefine(g.n.q, func(d *queue.Definition) { d.Until = 0 })
	}
}

// hasScans reports whether contents are yet to be written to the log.
func (g *replicationLog) hasScans() bool { return g.n.q.Definition.Until != 0 }

// checkSyncUpdate returns an error if the definition d would change the replication of a queue whose successor may still lack messages:
// during its handover, or a sync that has outlasted that.
func (n *node) checkSyncUpdate(k *core, d *queue.Definition) error {
	was := n.q.Definition
	syncing := was.Role == queue.Former && slices.ContainsFunc(k.replication.logs, func(l *node) bool { return l.log.hasScans() })
	if d.Events != was.Events && (n.handoverDeadline != 0 || syncing) {
		return fmt.Errorf("cannot change generateQueueEvents of %q until its messages have been sent to the site where it was promoted", d.Name)
	}
	return nil
}

// advanceScans lets the scans of all logs write more events than their bridges have settled, while b may be waiting for their end. After
// a forced promotion, those bridges may be waiting for b.
func (b *bridge) advanceScans(k *core) {
	for _, n := range k.replication.logs {
		if b.stats.State == BridgeWaiting && len(n.log.scans) > 0 && b.hasForcedPromotion(k) {
			n.log.scanEvents = nil
			n.schedule(k)
		}
	}
}

// continueSync copies more queue contents into the log, as long as the bridge keeps up. It pauses while the log is over a quarter
// full, to leave space for live events.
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
