package broker

import (
	"maps"
	"slices"
	"sync"
	"time"

	"qdrouter/broker/internal/payload"
	"qdrouter/broker/queue"
)

// This file stores what a single broker has only in memory when it stops, and reports the messages that it cannot keep (QUEUE 9.8).

// The bounds of one write, so that a stop needs little memory.
const (
	stopBatchMessages = 16 << 10
	stopBatchBytes    = 4 << 20
)

// maxReferenceSize bounds the bytes on disk of a further copy of a payload.
const maxReferenceSize = 1 << 10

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
	var subscriptions []*node
	for _, n := range slices.Collect(maps.Values(k.nodes)) {
		switch {
		case !n.q.Definition.Durable || !n.holdsClientMessages():
		case n.subscription != nil:
			subscriptions = append(subscriptions, n)
		default:
			for seq, m := range n.q.Transient() {
				w.add(k, n, seq, m, n.storedSize(m))
				w.writeIfFull(k, y)
			}
		}
	}
	w.addSubscriptions(k, y, subscriptions)
	w.write(k, y)
	for _, r := range k.resume.senders {
		if r.durableQueue != 0 && w.unconfirmed(r.durableQueue) == 0 {
			r.markAllStored(k)
		}
	}
	k.resume.trimReaches(k)
	k.resume.storeVolatile(k)
	k.saveJournal()
}

// holdsClientMessages reports whether n is neither a replication log nor a bridge.
func (n *node) holdsClientMessages() bool { return n.log == nil && n.bridge == nil }

// storedSize returns the bytes that a transient message of n would take on disk.
func (n *node) storedSize(m queue.Message) int64 {
	m.Durable = true
	return n.q.StoredFootprint(&m)
}

// addSubscriptions adds the copies of each payload together, so that the store keeps it once.
func (w *stopWriter) addSubscriptions(k *core, y yielder, subscriptions []*node) {
	type place struct {
		n   *node
		seq queue.Seq
	}
	type payload struct {
		start *byte
		size  int
	}
	var order []payload
	copies := map[payload][]place{}
	for _, n := range subscriptions {
		for seq, m := range n.q.Transient() {
			p := payload{size: len(m.Payload)}
			if p.size > 0 {
				p.start = &m.Payload[0]
			}
			if copies[p] == nil {
				order = append(order, p)
			}
			copies[p] = append(copies[p], place{n, seq})
		}
	}
	for _, p := range order {
		shared, added := (&publication{shared: len(copies[p]) > 1}).newShared(k), false
		for _, at := range copies[p] {
			m, ok := at.n.q.Get(at.seq)
			if !ok { // it has expired during a write
				continue
			}
			size := at.n.storedSize(m)
			m.Shared = shared
			if added {
				size = min(size, maxReferenceSize)
			}
			added = w.add(k, at.n, at.seq, m, size) || added
		}
		w.writeIfFull(k, y)
	}
}

// add appends a message of n to w.ops, and reports whether the disk has size bytes for it.
func (w *stopWriter) add(k *core, n *node, seq queue.Seq, m queue.Message, size int64) bool {
	w.count(n.q.ID, 1)
	if k.storeErr != nil || k.diskFull || k.errDisk(n, w.size+size) != nil {
		return false
	}
	if m.Suspect > 0 {
		n.keepSuspects(k, seq)
	}
	m.Durable, m.Duplicate = true, n.rememberedID(k, m.Payload)
	w.ops = append(w.ops, queue.Op{Kind: queue.Enqueue, Queue: n.q.ID, Seq: seq, Message: &m})
	w.size += size
	return true
}

func (w *stopWriter) writeIfFull(k *core, y yielder) {
	if len(w.ops) >= stopBatchMessages || w.size >= stopBatchBytes {
		w.write(k, y)
	}
}

// rememberedID returns the id that the queue's duplicate window has for a payload, or 0.
func (n *node) rememberedID(k *core, encoded []byte) uint64 {
	var m queue.Message
	if n.q.Definition.DuplicateWindow == 0 || payload.Parse(&m, encoded, false, k.now, true) != nil || !n.q.Remembers(m.Duplicate) {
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
