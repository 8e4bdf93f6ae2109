package broker

import (
	"slices"
	"sync"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// submitBatches sends storeBatch to the store, unless a transaction is still being committed, and applies memoryBatch. Each is
// replaced by a new batch. It reports whether it submitted either.
func (k *core) submitBatches() bool {
	slow := !k.storeBatch.empty() && k.committingTxns == 0
	if k.memoryBatch.empty() && !slow {
		return false
	}
	if slow {
		if k.storeBatch.needsSync() {
			k.storeBatch.offerNewMessages()
			k.resume.extendReaches(k)
			k.ledger.write(k)
		}
		k.replication.recordEvents(k, k.storeBatch)
		b := k.storeBatch
		k.storeBatch = k.newBatch()
		k.progress.pending++
		if done := func(err error) { k.commits.add(b, err) }; b.needsSync() {
			k.store.Apply(b.ops, done)
		} else {
			k.store.ApplyLazily(b.ops, done) // a sync now would only delay the next sender's commit
		}
	}
	if b := k.memoryBatch; !b.empty() {
		if k.store == nil {
			k.replication.recordEvents(k, b)
		}
		k.memoryBatch = k.newBatch()
		k.applyBatch(neverYield, b)
	}
	return true
}

// applyBatch applies a batch's operations, requeues its returned messages, sends its outcomes, runs its callbacks and recycles it.
// A long batch yields the lock at intervals; dispatch from its queues is suspended meanwhile, so consumers never see part of it.
func (k *core) applyBatch(y yielder, b *batch) {
	long := len(b.ops)+len(b.returns) > k.maxDispatchWork()
	if long {
		for _, n := range b.nodes {
			defer n.suspend(k)()
		}
	}
	worked := func(n int) {
		if k.work += n; long {
			y.yieldIfDue()
		}
	}
	for ops := range slices.Chunk(b.ops, k.workQuantum) {
		k.state.Apply(ops)
		worked(len(ops))
	}
	for _, r := range b.returns {
		r.n.q.Release(r.seq, r.from, r.notHere)
		r.n.schedule(k)
		worked(1)
	}
	for i := range b.accepts {
		b.accepts[i].sendOrWithhold(k)
	}
	for _, s := range b.settles {
		s.s.settle(k, amqp.RoleSender, s.id, s.id, s.state)
		worked(1)
	}
	b.releaseNodes(k)
	for _, f := range b.callbacks {
		f(nil)
	}
	k.recycleBatch(b)
}

// abandonBatch handles a batch that the store has failed to commit. Its enqueues and dequeues are undone, also in transient queues,
// so a transaction that involves a durable queue takes effect nowhere. Senders get a rejection, and the callbacks get the store's
// error. In a cluster, only the callbacks run.
func (k *core) abandonBatch(b *batch) {
	if k.opts.Store != nil { // in a cluster, peers get no outcome: only the new leader knows whether the batch was committed
		for _, f := range b.callbacks {
			f(k.storeErr)
		}
		return
	}
	k.state.Abandon(b.ops)
	b.releaseNodes(k)
	for _, r := range b.returns {
		r.n.q.Release(r.seq, r.from, r.notHere)
	}
	for i := range b.accepts {
		a := &b.accepts[i]
		e := k.errStoreFailed()
		if a.l.control {
			e.Condition = queuelink.InDoubt // the disk may have the commit although the write failed
			if a.l.failByDetach(k, e) {
				continue
			}
		}
		if a.state != nil {
			a.state = amqp.AppendRejected(nil, e)
		}
		a.send(k)
	}
	for _, s := range b.settles {
		s.s.settle(k, amqp.RoleSender, s.id, s.id, amqp.StateReleased)
	}
	for _, f := range b.callbacks {
		f(k.storeErr)
	}
	k.recycleBatch(b)
}

// A commitQueue holds the store's results until applyCommitted takes them.
type commitQueue struct {
	wake chan struct{} // signals that done is not empty

	mu   sync.Mutex
	done []commitResult
}

type commitResult struct {
	b   *batch
	err error
}

// add queues the result of a batch's commit and wakes applyCommitted. The store calls it in the order of the batches.
func (c *commitQueue) add(b *batch, err error) {
	c.mu.Lock()
	c.done = append(c.done, commitResult{b, err})
	c.mu.Unlock()
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// applyCommitted applies committed batches until the broker closes. It takes all finished batches at once, while the store writes
// the next ones. A failed commit fails the store, and its batch is abandoned.
func (b *Broker) applyCommitted() {
	var spare []commitResult
	for {
		select {
		case <-b.stop:
			return
		case <-b.commits.wake:
		}
		k, y := b.lockYielding()
		b.commits.mu.Lock()
		done := b.commits.done
		b.commits.done = spare
		b.commits.mu.Unlock()
		for _, c := range done {
			k.progress.pending--
			k.progress.finished = true
			if c.err != nil {
				k.failStore(c.err)
				k.abandonBatch(c.b)
				continue
			}
			k.applyBatch(y, c.b)
			k.deferSubscriptions()
			y.yieldIfDue()
		}
		k.checkDiskSpace(y)
		k.unlock()
		clear(done)
		spare = done[:0]
	}
}

// failStore records the store's first error and makes the durable queues unusable, because the contents of the disk are now
// unknown. Their links are detached, and senders stay responsible for the messages that were not accepted. Transient queues keep
// working. In a cluster it closes all connections instead.
func (k *core) failStore(err error) {
	if k.storeErr != nil {
		return
	}
	k.storeErr = err
	if k.opts.Store != nil { // in a cluster, another member takes over the queues
		for c := range k.conns {
			c.close(k, &amqp.Error{Condition: amqp.ErrCondConnectionForced, Description: "the queues of the broker have moved: " + err.Error()})
		}
		return
	}
	k.opts.Logf("broker %s: its store failed, so its durable queues no longer accept or deliver messages: %v", k.opts.Name, err)
	for _, n := range k.nodes {
		if n.storeFailed(k) {
			n.parked.unpark(k, n)
			n.detachLinks(k, k.errStoreFailed())
		}
	}
}

// storeFailed reports whether the queue is durable and the store has failed, so that its contents are unknown.
func (n *node) storeFailed(k *core) bool { return k.storeErr != nil && n.q.Definition.Durable }

// errStoreFailed returns the store's error for a peer. The store must have failed.
func (k *core) errStoreFailed() *amqp.Error {
	return &amqp.Error{Condition: amqp.ErrCondInternalError, Description: "the store of the broker failed: " + k.storeErr.Error()}
}
