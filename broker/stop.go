package broker

import (
	"maps"
	"slices"
	"sync"
	"time"

	"qdrouter/broker/queue"
)

// This file stores what a single broker has only in memory when it stops, and reports the messages that it cannot keep (QUEUE 9.8).

// The bounds of one write, so that a stop needs little memory.
const (
	stopBatchMessages = 16 << 10
	stopBatchBytes    = 4 << 20
)

// maxLoggedLosses is how many queues the log names at a stop.
const maxLoggedLosses = 100

// A stopWriter stores the transient messages of durable queues. They keep their sequence numbers, and so their order and their consumers'
// claims. The queues already have them, so its operations go to the store only.
type stopWriter struct {
	ops     []queue.Op
	size    int64 // of ops on disk, in bytes
	stalled bool  // a write has timed out; closing the store completes or fails the rest

	mu     sync.Mutex
	unsure map[queue.ID]int64 // the messages that the store has not confirmed
}

// storeForRestart stores the transient messages, and what a single broker needs to resume the links that it has just lost.
func (b *Broker) storeForRestart(w *stopWriter) {
	if b.opts.Store != nil {
		return
	}
	b.awaitPendingBatches()
	k, y := b.lockYielding()
	defer k.unlock()
	for _, n := range slices.Collect(maps.Values(k.nodes)) {
		if n.q.Definition.Durable && n.holdsClientMessages() {
			w.addQueue(k, y, n)
		}
	}
	w.write(k, y)
	for _, r := range k.senders {
		if r.durableQueue != 0 && w.unconfirmed(r.durableQueue) == 0 {
			r.markAllStored(k)
		}
	}
	k.trimReaches()
	k.storeVolatile()
	k.saveJournal()
}

// holdsClientMessages reports whether n is neither a replication log nor a bridge.
func (n *node) holdsClientMessages() bool { return n.log == nil && n.bridge == nil }

// addQueue writes the transient messages of n, as far as the disk has space. The last ones may stay in w.ops.
func (w *stopWriter) addQueue(k *core, y yielder, n *node) {
	var lastSuspect queue.Seq
	for seq, m := range n.q.Transient() {
		w.count(n.q.ID, 1)
		m.Durable = true
		size := n.q.StoredFootprint(&m)
		if k.storeErr != nil || k.diskFull || k.errDisk(n, w.size+size) != nil {
			continue
		}
		if m.Suspect > 0 {
			lastSuspect = seq
		}
		m.Duplicate = n.rememberedID(k, m.Payload)
		w.ops = append(w.ops, queue.Op{Kind: queue.Enqueue, Queue: n.q.ID, Seq: seq, Message: &m})
		w.size += size
		if len(w.ops) >= stopBatchMessages || w.size >= stopBatchBytes {
			w.write(k, y)
		}
	}
	if lastSuspect != 0 {
		n.keepSuspects(k, lastSuspect)
	}
}

// rememberedID returns the id that the queue's duplicate window has for a payload, or 0.
func (n *node) rememberedID(k *core, payload []byte) uint64 {
	var m queue.Message
	if n.q.Definition.DuplicateWindow == 0 || parseMessage(&m, payload, false, k.now, true) != nil || !n.q.Remembers(m.Duplicate) {
		return 0
	}
	return m.Duplicate
}

// write submits w.ops, and waits for the store.
func (w *stopWriter) write(k *core, y yielder) {
	ops, done := w.ops, make(chan struct{})
	if len(ops) == 0 {
		return
	}
	w.ops, w.size = nil, 0
	k.store.Apply(ops, func(err error) {
		defer close(done)
		if err != nil {
			return
		}
		for i := range ops {
			w.count(ops[i].Queue, -1)
		}
	})
	if w.stalled {
		return
	}
	y.unlocked(func() {
		select {
		case <-done:
		case <-time.After(diskTimeout):
			w.stalled = true
		}
	})
}

func (w *stopWriter) count(q queue.ID, more int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.unsure[q] += more
}

func (w *stopWriter) unconfirmed(q queue.ID) int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.unsure[q]
}

// logStopLosses names the queues whose messages end with the broker. The store must be closed. Volatile nodes end with their clients, or
// are handed over.
func (b *Broker) logStopLosses(w *stopWriter) {
	k := b.lock()
	defer k.unlock()
	var queues, unnamed int64
	for name, n := range k.nodes {
		lost, why := w.unconfirmed(n.q.ID), "they lack the durable flag, and the disk is full or has failed"
		if k.store == nil || !n.q.Definition.Durable {
			lost, why = n.q.Stats().Count, "the queue is in memory"
		}
		if lost == 0 || n.isVolatile() || !n.holdsClientMessages() {
			continue
		}
		queues++
		if queues > maxLoggedLosses {
			unnamed += lost
			continue
		}
		k.opts.Logf("broker %s stops, and drops messages of the queue %q (count: %d): %s", k.opts.Name, name, lost, why)
	}
	if unnamed > 0 {
		k.opts.Logf("broker %s stops, and drops messages of %d more queues (count: %d)", k.opts.Name, queues-maxLoggedLosses, unnamed)
	}
}
