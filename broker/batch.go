package broker

import (
	"slices"
	"sync"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// A batch is a set of queue operations that take effect atomically, and the actions that follow once they have.
type batch struct {
	ops      []queue.Op
	nodes    []*node // the queues that ops affect; only set for a store batch
	messages []queue.Message
	accepts  []accept
	settles  []settle
	returns  []back
	then     []func(error) // called with nil once the batch is applied, or with the store's error
}

// A pendingAccept is the outcome that a sender is due for the deliveries first to last.
type accept struct {
	l           *inLink
	n           *node // the queue whose flow control may delay the outcome; nil = none
	first, last amqp.Serial
	state       amqp.Raw // nil for presettled deliveries, which only return credit
}

// A pendingSettle is the settlement that a consumer is due after it has sent an outcome without settling.
type settle struct {
	s     *session
	id    amqp.Serial
	state amqp.Raw
}

// A returnedMessage is an acquired message that becomes available again.
type back struct {
	n       *node
	seq     queue.Seq
	from    *queue.Consumer // the consumer that had it; nil = none
	notHere bool            // undeliverable-here: that consumer must not get it again
}

func (b *batch) empty() bool {
	return len(b.ops)+len(b.accepts)+len(b.settles)+len(b.returns)+len(b.then) == 0
}

// needsSync reports whether a peer or caller waits for the batch to be on disk. None does if the batch only dequeues messages that
// their consumers have already settled.
func (b *batch) promises() bool {
	return len(b.accepts)+len(b.settles)+len(b.returns)+len(b.then) > 0 ||
		slices.ContainsFunc(b.ops, func(op queue.Op) bool { return op.Kind != queue.Dequeue })
}

// newMessage allocates a message that lives as long as the batch. Pointers returned earlier stay valid.
func (b *batch) message() *queue.Message {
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
	clear(b.then)
	b.ops, b.nodes, b.messages, b.accepts = b.ops[:0], b.nodes[:0], b.messages[:0], b.accepts[:0]
	b.settles, b.returns, b.then = b.settles[:0], b.returns[:0], b.then[:0]
}

// batchFor returns the batch for the next operation on a queue. A transient operation goes into memoryBatch, unless the queue is
// replicated or has a pending store batch: operations must be applied in the order in which they were proposed.
func (k *core) batchOf(n *node, durable bool) *batch {
	if k.store == nil || (!(durable && n.q.Definition.Durable) && n.pending == 0 && !k.tells(n.q)) {
		return k.fast
	}
	k.join(n)
	return k.slow
}

// joinStoreBatch records that the current store batch affects n.
func (k *core) join(n *node) {
	if n.joined != k.slow {
		n.joined = k.slow
		n.pending++
		k.slow.nodes = append(k.slow.nodes, n)
	}
}

// releaseNodes records in the batch's nodes that it is no longer pending.
func (b *batch) leave(k *core) {
	for _, n := range b.nodes {
		n.pending--
		n.returned(b)
		if n.joined == b { // the batch will be reused
			n.joined = nil
		}
		n.touch(k)
	}
}

// proposeOps calls propose to append operations on n to the right batch, and returns that batch.
func (k *core) operate(n *node, durable bool, propose func([]queue.Op) []queue.Op) *batch {
	b := k.batchOf(n, durable)
	b.ops = propose(b.ops)
	n.touch(k)
	return b
}

// submitBatches sends storeBatch to the store and applies memoryBatch. It reports whether there was anything to submit.
func (k *core) submit() bool {
	slow := !k.slow.empty() && k.gathering == 0
	if k.fast.empty() && !slow {
		return false
	}
	if slow {
		k.slow.offerComing()
		k.record(k.slow)
		b := k.slow
		k.slow = k.spare()
		k.progress.pending++
		if done := func(err error) { k.commits.add(b, err) }; b.promises() {
			k.store.Apply(b.ops, done)
		} else {
			k.store.ApplyLazily(b.ops, done) // a sync now would only delay the next sender's commit
		}
	}
	if b := k.fast; !b.empty() {
		if k.store == nil {
			k.record(b)
		}
		k.fast = k.spare()
		k.apply(b)
	}
	return true
}

// newBatch returns an empty batch, reusing one if possible.
func (k *core) spare() *batch {
	if n := len(k.batches); n > 0 {
		b := k.batches[n-1]
		k.batches = k.batches[:n-1]
		return b
	}
	return &batch{}
}

// applyBatch applies a batch's operations and sends its outcomes. A long batch yields the lock at intervals; dispatch from its
// queues is suspended meanwhile, so consumers never see part of it.
func (k *core) apply(b *batch) {
	long := len(b.ops)+len(b.returns) > mostSent
	if long {
		for _, n := range b.nodes {
			defer n.suspend(k)()
		}
	}
	worked := func(n int) {
		if k.work += n; long {
			k.pause()
		}
	}
	for ops := range slices.Chunk(b.ops, portion) {
		k.state.Apply(ops)
		worked(len(ops))
	}
	for _, r := range b.returns {
		r.n.q.Release(r.seq, r.from, r.notHere)
		r.n.touch(k)
		worked(1)
	}
	for i := range b.accepts {
		b.accepts[i].answer(k)
	}
	for _, s := range b.settles {
		s.s.dispose(k, amqp.RoleSender, s.id, s.id, s.state)
		worked(1)
	}
	b.leave(k)
	for _, f := range b.then {
		f(nil)
	}
	k.putBack(b)
}

func (k *core) putBack(b *batch) {
	if len(k.batches) < 16 && cap(b.ops) <= 8192 {
		b.reset()
		k.batches = append(k.batches, b)
	}
}

// abandonBatch handles a batch that the store has failed to commit. Its enqueues and dequeues are undone, also in transient queues,
// so a transaction that involves a durable queue takes effect nowhere. Senders get a rejection.
func (k *core) abandon(b *batch) {
	if k.opts.Store != nil { // in a cluster, peers get no outcome: only the new leader knows whether the batch was committed
		for _, f := range b.then {
			f(k.failed)
		}
		return
	}
	k.state.Abandon(b.ops)
	b.leave(k)
	for _, r := range b.returns {
		r.n.q.Release(r.seq, r.from, r.notHere)
	}
	for i := range b.accepts {
		a := &b.accepts[i]
		e := k.errFailed()
		if a.l.control {
			e.Condition = queuelink.InDoubt // the disk may have the commit although the write failed
			if a.l.failByDetach(k, e) {
				continue
			}
		}
		if a.state != nil {
			a.state = amqp.AppendRejected(nil, e)
		}
		a.say(k)
	}
	for _, s := range b.settles {
		s.s.dispose(k, amqp.RoleSender, s.id, s.id, amqp.StateReleased)
	}
	for _, f := range b.then {
		f(k.failed)
	}
	k.putBack(b)
}

// A commitQueue holds the store's results until applyCommitted takes them.
type commits struct {
	wake chan struct{} // signals that done is not empty

	mu   sync.Mutex
	done []commit
}

type commit struct {
	b   *batch
	err error
}

// add is called by the store, in the order of the batches.
func (c *commits) add(b *batch, err error) {
	c.mu.Lock()
	c.done = append(c.done, commit{b, err})
	c.mu.Unlock()
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// applyCommitted applies committed batches until the broker closes. It takes all finished batches at once, while the store writes
// the next ones.
func (b *Broker) applyCommitted() {
	var spare []commit
	for {
		select {
		case <-b.stop:
			return
		case <-b.commits.wake:
		}
		k := b.lock()
		b.commits.mu.Lock()
		done := b.commits.done
		b.commits.done = spare
		b.commits.mu.Unlock()
		for _, c := range done {
			k.progress.pending--
			k.progress.finished = true
			if c.err != nil {
				k.fail(c.err)
				k.abandon(c.b)
				continue
			}
			k.apply(c.b)
			k.pause()
		}
		k.heedDisk()
		k.unlock()
		clear(done)
		spare = done[:0]
	}
}

// failStore makes the durable queues unusable, because the contents of the disk are unknown after an error. Their links are
// detached, and senders stay responsible for the messages that were not accepted. Transient queues keep working.
func (k *core) fail(err error) {
	if k.failed != nil {
		return
	}
	k.failed = err
	if k.opts.Store != nil { // in a cluster, another member takes over the queues
		for c := range k.conns {
			k.closeConn(c, &amqp.Error{Condition: amqp.ErrCondConnectionForced, Description: "the queues of the broker have moved: " + err.Error()})
		}
		return
	}
	k.opts.Logf("broker %s: its store failed, so its durable queues no longer accept or deliver messages: %v", k.opts.Name, err)
	for _, n := range k.nodes {
		if n.dead(k) {
			n.unpark(k)
			n.endLinks(k, k.errFailed())
		}
	}
}

// storeFailed reports whether the queue is durable and the store has failed, so that its contents are unknown.
func (n *node) dead(k *core) bool { return k.failed != nil && n.q.Definition.Durable }

func (k *core) errFailed() *amqp.Error {
	return &amqp.Error{Condition: amqp.ErrCondInternalError, Description: "the store of the broker failed: " + k.failed.Error()}
}
