package broker

import (
	"slices"
	"sync"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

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
