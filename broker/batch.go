package broker

import (
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
)

// A batch is a set of queue operations that take effect atomically, and the actions that follow once they have.
type batch struct {
	ops       []queue.Op
	nodes     []*node // the queues that ops affect; only set for a store batch
	messages  []queue.Message
	accepts   []pendingAccept
	settles   []pendingSettle
	returns   []returnedMessage
	callbacks []func(error) // called with nil once the batch is applied, or with the store's error
	urgent    bool          // something waits for earlier, lazy batches, so this one is submitted and synced even if it has nothing else

	confirmations []pendingConfirmation // only in a store batch; they may be added after it is submitted
}

// A pendingAccept is the outcome that a sender is due for the deliveries first to last.
type pendingAccept struct {
	l           *inLink
	n           *node // the queue whose flow control may delay the outcome; nil = none
	first, last amqp.Serial
	state       amqp.Raw // nil for presettled deliveries, which only return credit
}

// A pendingSettle is the settlement that a consumer is due after it has sent an outcome without settling.
type pendingSettle struct {
	s     *session
	id    amqp.Serial
	state amqp.Raw
}

// A returnedMessage is an acquired message that becomes available again.
type returnedMessage struct {
	n       *node
	seq     queue.Seq
	from    *queue.Consumer // the consumer that had it; nil = none
	notHere bool            // undeliverable-here: that consumer must not get it again
}

func (b *batch) empty() bool {
	return !b.urgent && len(b.ops)+len(b.accepts)+len(b.settles)+len(b.returns)+len(b.callbacks) == 0
}

// needsSync reports whether a peer or caller waits for the batch to be on disk. None does if the batch only dequeues messages that
// their consumers have already settled.
func (b *batch) needsSync() bool {
	return b.urgent || len(b.accepts)+len(b.settles)+len(b.returns)+len(b.callbacks) > 0 ||
		slices.ContainsFunc(b.ops, func(op queue.Op) bool { return op.Kind != queue.Dequeue })
}

// newMessage allocates a message that lives as long as the batch. Pointers returned earlier stay valid.
func (b *batch) newMessage() *queue.Message {
	if len(b.messages) == cap(b.messages) {
		b.messages = make([]queue.Message, 0, min(max(8, 2*cap(b.messages)), 1024))
	}
	b.messages = b.messages[:len(b.messages)+1]
	return &b.messages[len(b.messages)-1]
}

// reset empties a finished batch for reuse.
func (b *batch) reset() {
	clear(b.ops)
	clear(b.nodes)
	clear(b.messages)
	clear(b.accepts)
	clear(b.settles)
	clear(b.returns)
	clear(b.callbacks)
	clear(b.confirmations)
	b.confirmations, b.urgent = b.confirmations[:0], false
	b.ops, b.nodes, b.messages, b.accepts = b.ops[:0], b.nodes[:0], b.messages[:0], b.accepts[:0]
	b.settles, b.returns, b.callbacks = b.settles[:0], b.returns[:0], b.callbacks[:0]
}

// batchFor returns the batch for the next operation on a queue; if that is storeBatch, it marks n as pending in it. A transient
// operation goes into memoryBatch, unless the queue is replicated or has a pending store batch: operations must be applied in the
// order in which they were proposed. See also mayReplaceStored.
func (k *core) batchFor(n *node, durable bool) *batch {
	if k.store == nil || (!(durable && n.q.Definition.Durable) && n.pendingBatches == 0 && !k.replication.covers(n.q) && !n.mayReplaceStored()) {
		return k.memoryBatch
	}
	k.joinStoreBatch(n)
	return k.storeBatch
}

// joinStoreBatch records that the current store batch affects n.
func (k *core) joinStoreBatch(n *node) {
	if n.lastBatch != k.storeBatch {
		n.lastBatch = k.storeBatch
		n.pendingBatches++
		k.storeBatch.nodes = append(k.storeBatch.nodes, n)
	}
}

// releaseNodes records in the batch's nodes that it is no longer pending, lifts the hold for the messages that it has returned, and
// schedules the nodes.
func (b *batch) releaseNodes(k *core) {
	for _, c := range b.confirmations {
		c.confirm()
	}
	for _, n := range b.nodes {
		n.pendingBatches--
		n.returns.finish(n, b)
		if n.lastBatch == b { // the batch will be reused
			n.lastBatch = nil
		}
		n.schedule(k)
	}
}

// proposeOps calls propose to append operations on n to the batch that batchFor selects, schedules n, and returns that batch.
func (k *core) proposeOps(n *node, durable bool, propose func([]queue.Op) []queue.Op) *batch {
	b := k.batchFor(n, durable)
	b.ops = propose(b.ops)
	n.schedule(k)
	return b
}

// newBatch returns an empty batch, reusing one if possible.
func (k *core) newBatch() *batch {
	if n := len(k.freeBatches); n > 0 {
		b := k.freeBatches[n-1]
		k.freeBatches = k.freeBatches[:n-1]
		return b
	}
	return &batch{}
}

// recycleBatch resets a finished batch and keeps it for newBatch, unless it is very large or enough are kept.
func (k *core) recycleBatch(b *batch) {
	if len(k.freeBatches) < 16 && cap(b.ops) <= 8192 {
		b.reset()
		k.freeBatches = append(k.freeBatches, b)
	}
}

// batchForMove is batchFor for an atomic change to two queues.
func (k *core) batchForMove(a, b *node, durable bool) *batch {
	durable = durable || b.mayReplaceStored()
	if k.store == nil || (!(durable && (a.q.Definition.Durable || b.q.Definition.Durable)) && a.pendingBatches == 0 && b.pendingBatches == 0 && !k.replication.covers(a.q) && !k.replication.covers(b.q)) {
		return k.memoryBatch
	}
	k.joinStoreBatch(a)
	k.joinStoreBatch(b)
	return k.storeBatch
}
