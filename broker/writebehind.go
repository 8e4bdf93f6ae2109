package broker

import (
	"slices"

	"qdrouter/broker/internal/payload"
	"qdrouter/broker/queue"
	"qdrouter/broker/store"
)

// writeBehind gives a single broker's store a copy of each transient message that stays in a
// durable queue (QUEUE 9.8). The queue keeps the message in memory and treats it as transient, so
// no client waits for the copy and no disk quota counts it. Only a restart reads it.
//
// A write is one commit with the new messages of all queues, the changes to earlier copies, and the
// ledger. A message that arrives and leaves between two writes never reaches the disk.
type writeBehind struct {
	unwritten map[queue.ID]*seqRange     // for each durable queue, the sequence numbers that still need copying
	changes   map[messageKey]queue.Op    // the latest Dequeue or Redeliver of each copy that is out of date
	senders   map[*senderRecord]struct{} // the records of the links whose transient messages are not all stored yet
	failed    map[queue.ID]int64         // the number of copies that the store has failed to commit, or that a stop had no space for
	due       bool                       // the next store batch carries the pending copies of transient messages
	hasMore   bool                       // the latest background write has reached its size limit, so another must follow
	inFlight  int                        // writes that the store has not finished

	confirmations []pendingConfirmation // consumers' outcomes for copied messages, which count as stored after the next write
	lacksSpace    bool                  // the log has reported that the disk has no space for copies
}

type seqRange struct{ first, last queue.Seq }

type messageKey struct {
	queue queue.ID
	seq   queue.Seq
}

// The bounds of one write, which limit its memory and its time under the lock. The next write
// follows at once if they leave messages out.
const (
	maxWriteBytes  = 16 << 20
	maxWriteQuanta = 32 // messages, in units of workQuantum; queues get equal shares, so subscriptions store a shared payload together
	minWriteShare  = 16
)

// maxReferenceSize bounds the bytes on disk of a message whose payload is already stored for
// another subscription.
const maxReferenceSize = 1 << 10

func (w *writeBehind) init() {
	w.unwritten = map[queue.ID]*seqRange{}
	w.changes = map[messageKey]queue.Op{}
	w.senders = map[*senderRecord]struct{}{}
	w.failed = map[queue.ID]int64{}
}

// writesBehind reports whether the broker copies the transient messages of durable queues to disk
// in the background, which it does if it has a working store of its own. A cluster stores every
// message when it arrives.
func (k *core) writesBehind() bool { return k.store != nil && k.opts.Store == nil && k.storeErr == nil }

// isDurableQueue reports whether a queue exists and is durable.
func (k *core) isDurableQueue(id queue.ID) bool {
	q := k.state.ByID(id)
	return q != nil && q.Definition.Durable
}

// tick asks for a write of transient messages if the store is out of date, unless it is still busy
// with the previous write.
func (w *writeBehind) tick() {
	w.due = w.due || (w.inFlight == 0 && len(w.unwritten)+len(w.changes)+len(w.confirmations) > 0)
}

// hurryChanges makes the next store batch carry the background write of transient messages, so that
// it includes the pending removals of their on-disk copies, and those that the memory batch is
// about to cause.
func (w *writeBehind) hurryChanges(k *core) {
	w.due = w.due || len(w.changes)+len(k.memoryBatch.ops) > 0
}

// prepareBatches records which transient messages the batches about to be submitted add or remove.
// If a write of their on-disk copies is due, it adds that write to the store batch.
func (w *writeBehind) prepareBatches(k *core) {
	if !k.writesBehind() {
		return
	}
	w.noteRemovals(k, k.memoryBatch.ops, w.noteArrivals(k, k.memoryBatch.ops))
	if k.committingTxns > 0 {
		return
	}
	if ops := k.storeBatch.ops; w.noteArrivals(k, ops) && slices.ContainsFunc(ops, mayHaveSuccessor) {
		w.takeRemovals(k, k.storeBatch)
		w.due = true
	}
	if w.due {
		w.write(k)
	}
}

// takeRemovals delays the removal of a moved message's stored copy until the message is written to
// its new queue. b is a store batch.
func (w *writeBehind) takeRemovals(k *core, b *batch) {
	b.withheld = map[messageKey]bool{}
	for _, op := range b.ops {
		if mayHaveSuccessor(op) && w.concernsCopy(k, &op) {
			key := messageKey{op.Queue, op.Seq}
			w.changes[key] = op
			b.withheld[key] = true
		}
	}
}

// concernsCopy reports whether the message of an operation is transient, and has been given to the
// store.
func (w *writeBehind) concernsCopy(k *core, op *queue.Op) bool {
	q := k.state.ByID(op.Queue)
	if q == nil || op.Seq >= w.copiedBelow(k, op.Queue) {
		return false
	}
	m, exists := q.Get(op.Seq)
	return exists && !m.Durable
}

// mayHaveSuccessor reports whether op removes a message that the same batch may move or replace.
// Either the old or the new message must survive a crash.
func mayHaveSuccessor(op queue.Op) bool {
	return op.Kind == queue.Dequeue && op.Reason != queue.Taken && op.Reason != queue.Displaced
}

// noteArrivals records the transient messages that ops add to durable queues, and reports whether
// there are any.
func (w *writeBehind) noteArrivals(k *core, ops []queue.Op) (found bool) {
	var id queue.ID
	var r *seqRange
	for i := range ops {
		op := &ops[i]
		if op.Kind != queue.Enqueue || op.Message.Durable {
			continue
		}
		if op.Queue != id {
			id, r = op.Queue, w.unwritten[op.Queue]
			if r == nil && k.isDurableQueue(id) {
				r = &seqRange{first: op.Seq}
				w.unwritten[id] = r
			}
		}
		if r != nil {
			r.last = op.Seq
			found = true
		}
	}
	return found
}

// noteRemovals removes the on-disk copies of the transient messages that the memory batch dequeues.
// If the batch also has arrivals, it may be a move or a transaction, so the removals wait for the
// write that has those arrivals.
func (w *writeBehind) noteRemovals(k *core, ops []queue.Op, hasArrivals bool) {
	var id queue.ID
	var limit queue.Seq
	var removals []queue.Op
	for i := range ops {
		op := &ops[i]
		if op.Kind != queue.Dequeue {
			continue
		}
		if op.Queue != id {
			id, limit = op.Queue, w.copiedBelow(k, op.Queue)
		}
		switch {
		case op.Seq >= limit:
		case hasArrivals:
			w.changes[messageKey{id, op.Seq}] = *op
		default:
			removals = append(removals, *op)
		}
	}
	if len(removals) > 0 {
		k.store.ApplyLazily(removals, func(error) {}) // a store that has failed reports that for the next batch too
	}
}

// noteRedeliveries schedules the redeliveries among ops, which have just been applied, to be
// written to the on-disk copies of transient messages. Those of a store batch count too, because a
// copy that was written while the batch was pending has the earlier state.
func (w *writeBehind) noteRedeliveries(k *core, ops []queue.Op) {
	if !k.writesBehind() {
		return
	}
	for i := range ops {
		op := &ops[i]
		key := messageKey{op.Queue, op.Seq}
		if op.Kind == queue.Redeliver && w.concernsCopy(k, op) && w.changes[key].Kind != queue.Dequeue {
			w.changes[key] = *op
		}
	}
}

// copiedBelow returns the sequence number below which a queue's transient messages have copies in
// the store.
func (w *writeBehind) copiedBelow(k *core, id queue.ID) queue.Seq {
	if r := w.unwritten[id]; r != nil {
		return r.first
	}
	if !k.isDurableQueue(id) {
		return 0
	}
	return k.state.ByID(id).Next()
}

// hasCopy reports whether the store has been given a copy of a transient message.
func (w *writeBehind) hasCopy(k *core, n *node, seq queue.Seq) bool {
	return k.writesBehind() && seq < w.copiedBelow(k, n.q.ID)
}

// noteSender records that the link of r has enqueued a transient message, so that r is updated once
// the message is written.
func (w *writeBehind) noteSender(k *core, r *senderRecord) {
	if !r.hasUnwritten && r.durableQueue != 0 && k.writesBehind() {
		r.hasUnwritten, w.senders[r] = true, struct{}{}
	}
}

// write adds the changes to stored transient messages, and copies of the new ones that fit, to the
// store batch.
func (w *writeBehind) write(k *core) {
	w.due = false
	c := copier{share: w.share(k), payloads: map[payloadKey]uint64{}}
	for id, r := range w.unwritten {
		if n := k.clientNode(id); n == nil || w.copyQueue(k, &c, n, r) {
			delete(w.unwritten, id)
		}
	}
	for key, op := range w.changes {
		if !c.hasMore || !mayHaveSuccessor(op) { // otherwise the successor may not be written yet
			c.ops = append(c.ops, op)
			delete(w.changes, key)
		}
	}
	if len(w.confirmations) > 0 {
		k.storeBatch.confirmations = append(k.storeBatch.confirmations, w.confirmations...)
		k.storeBatch.urgent = true
		w.confirmations = nil
	}
	for r := range w.senders {
		id := r.durableQueue
		awaitsSubscriptions := r.volatile && len(w.unwritten) > 0 // a topic's messages may be in any queue
		if w.failed[id] == 0 && w.unwritten[id] == nil && !awaitsSubscriptions {
			r.hasUnwritten = false
			r.markAllStored(k)
			delete(w.senders, r)
		}
	}
	w.hasMore = c.hasMore
	w.lacksSpace = w.lacksSpace && (len(w.unwritten) > 0 || !k.hasSpaceForCopies(maxWriteBytes))
	if len(c.ops) == 0 {
		return
	}
	w.inFlight++
	k.storeBatch.copies = c.ops
	k.storeBatch.callbacks = append(k.storeBatch.callbacks, func(error) {
		w.inFlight--
		if w.hasMore && !k.closed { // a stop asks for its own writes
			w.tick()
		}
	})
}

// share returns how many messages of each queue a write may copy. Queues with few new messages do
// not reduce it.
func (w *writeBehind) share(k *core) int64 {
	var busy int64
	for id, r := range w.unwritten {
		if q := k.state.ByID(id); q != nil && r.last >= r.first+minWriteShare && q.Stats().Count > minWriteShare {
			busy++
		}
	}
	return max(minWriteShare, int64(maxWriteQuanta*k.workQuantum)/max(1, busy))
}

// clientNode returns the node of a queue, or nil if that is deleted or holds no messages of
// clients.
func (k *core) clientNode(id queue.ID) *node {
	if q := k.state.ByID(id); q != nil {
		if n := k.nodes[q.Definition.Name]; n != nil && n.q == q && n.holdsClientMessages() {
			return n
		}
	}
	return nil
}

// copyQueue copies messages from the start of r, and removes them from r. It reports whether none
// is left.
func (w *writeBehind) copyQueue(k *core, c *copier, n *node, r *seqRange) (complete bool) {
	var count int64
	var suspect queue.Seq
	complete = true
	for seq, m := range n.q.TransientFrom(r.first) {
		if seq > r.last {
			break
		}
		if count == c.share || (c.size >= maxWriteBytes && c.payloads[payloadKeyOf(n, &m)] == 0) {
			c.hasMore = true
			complete = false
			break
		}
		if !c.add(k, n, seq, m) {
			if !k.closed {
				w.reportLackOfSpace(k)
				complete = false
				break
			}
			w.failed[n.q.ID]++ // a stop cannot wait for space, and smaller messages may fit
			r.first = seq + 1
			continue
		}
		if m.Suspect > 0 {
			suspect = seq
		}
		r.first = seq + 1
		count++
	}
	if count > 0 {
		k.resume.reachOf(k, n).coverCopies(k, r.first-1, suspect)
	}
	return complete
}

// reportLackOfSpace logs that copying transient messages to disk has paused, once until the
// write-behind has caught up.
func (w *writeBehind) reportLackOfSpace(k *core) {
	if !w.lacksSpace {
		k.opts.Logf("broker %s: the disk is nearly full, so a crash would lose new messages without the durable flag: free some space", k.opts.Name)
	}
	w.lacksSpace = true
}

// A copier collects the operations of one background write of transient messages to the store.
type copier struct {
	ops      []queue.Op
	size     int64                 // the bytes that the copies take on disk
	share    int64                 // the most messages to copy from one queue
	payloads map[payloadKey]uint64 // the value of queue.Message.Shared for each payload of subscriptions
	hasMore  bool                  // the bounds of the write have left messages out
}

type payloadKey struct {
	start *byte
	size  int
}

// payloadKeyOf identifies a payload that subscriptions may share. For any other it returns the zero
// value.
func payloadKeyOf(n *node, m *queue.Message) payloadKey {
	if n.subscription == nil || len(m.Payload) == 0 {
		return payloadKey{}
	}
	return payloadKey{&m.Payload[0], len(m.Payload)}
}

// add appends the copy of a message, and reports whether the disk has space for it.
func (c *copier) add(k *core, n *node, seq queue.Seq, m queue.Message) bool {
	key := payloadKeyOf(n, &m)
	m.Durable = true
	m.Shared = c.payloads[key]
	size := n.q.StoredFootprint(&m)
	if m.Shared != 0 {
		size = min(size, maxReferenceSize)
	}
	if !k.hasSpaceForCopies(c.size + size) {
		return false
	}
	if key.start != nil && m.Shared == 0 {
		m.Shared = (&publication{shared: true}).newShared(k)
		c.payloads[key] = m.Shared
	}
	stored := k.storeBatch.newMessage()
	*stored = m
	stored.Duplicate = n.rememberedID(k, m.Payload)
	c.ops = append(c.ops, queue.Op{Kind: queue.Enqueue, Queue: n.q.ID, Seq: seq, Message: stored})
	c.size += size
	return true
}

// hasSpaceForCopies reports whether the disk can take size bytes of transient messages. Until the
// broker stops, they leave twice the store's reserve free, because a full disk would pause their
// senders.
func (k *core) hasSpaceForCopies(size int64) bool {
	s, ok := k.store.(*store.Store)
	if ok && !k.closed {
		size += s.Reserve() / 2 // Fits keeps half of the reserve, and counts each byte three times
	}
	return !k.diskFull && (!ok || s.Fits(size))
}

// rememberedID returns the id that the queue's duplicate window has for a payload, or 0.
func (n *node) rememberedID(k *core, encoded []byte) uint64 {
	if n.q.Definition.DuplicateWindow == 0 {
		return 0
	}
	var m queue.Message
	if payload.Parse(&m, encoded, false, k.now, true) != nil || !n.q.Remembers(m.Duplicate) {
		return 0
	}
	return m.Duplicate
}

// noteFailure records that the store has failed to commit the operations of a write.
func (w *writeBehind) noteFailure(ops []queue.Op) {
	for i := range ops {
		if ops[i].Kind == queue.Enqueue {
			w.failed[ops[i].Queue]++
		}
	}
}

// countUnwritten returns how many of a durable queue's transient messages have no copy in the
// store.
func (w *writeBehind) countUnwritten(q *queue.Queue) int64 {
	count := w.failed[q.ID]
	if r := w.unwritten[q.ID]; r != nil {
		for range q.TransientFrom(r.first) {
			count++
		}
	}
	return count
}
