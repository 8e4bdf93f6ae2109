package broker

import (
	"slices"
	"sync"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// A batch is operations that take effect together, and what is to be done when they have.
type batch struct {
	ops      []queue.Op
	nodes    []*node // that ops are about, of a batch for the store
	messages []queue.Message
	accepts  []accept
	settles  []settle
	returns  []back
	then     []func(error) // told whether it took effect
}

// accept is the answer to messages of a sender, first to last.
type accept struct {
	l           *inLink
	n           *node // where they are
	first, last amqp.Serial
	state       amqp.Raw
}

// settle is the answer to a consumer that wants one to its outcome.
type settle struct {
	s     *session
	id    amqp.Serial
	state amqp.Raw
}

// back is a message that goes back to its queue.
type back struct {
	n       *node
	seq     queue.Seq
	from    *queue.Consumer // that had it; nil = none
	notHere bool
}

func (b *batch) empty() bool {
	return len(b.ops)+len(b.accepts)+len(b.settles)+len(b.returns)+len(b.then) == 0
}

// promises reports whether anybody will rely on the batch being on the disk. Nobody does when messages go whose consumers have
// settled them without waiting for an answer.
func (b *batch) promises() bool {
	return len(b.accepts)+len(b.settles)+len(b.returns)+len(b.then) > 0 ||
		slices.ContainsFunc(b.ops, func(op queue.Op) bool { return op.Kind != queue.Dequeue })
}

// message makes room for one that lives as long as the batch. Those given out stay where they are.
func (b *batch) message() *queue.Message {
	if len(b.messages) == cap(b.messages) {
		b.messages = make([]queue.Message, 0, min(max(8, 2*cap(b.messages)), 1024))
	}
	b.messages = b.messages[:len(b.messages)+1]
	return &b.messages[len(b.messages)-1]
}

// reset readies a batch that took effect for the next.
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

// batchOf returns the batch for what is about to be done to a queue. What need not survive takes effect at once, unless
// something that must is under way for the same queue: the order of operations is that in which they were proposed.
func (k *core) batchOf(n *node, durable bool) *batch {
	if k.store == nil || !(durable && n.q.Definition.Durable) && n.pending == 0 && !k.tells(n.q) {
		return k.fast
	}
	k.join(n)
	return k.slow
}

// join notes that the batch for the store has something about n.
func (k *core) join(n *node) {
	if n.joined != k.slow {
		n.joined = k.slow
		n.pending++
		k.slow.nodes = append(k.slow.nodes, n)
	}
}

// leave notes that the batch is no longer under way.
func (b *batch) leave(k *core) {
	for _, n := range b.nodes {
		n.pending--
		n.returned(b)
		if n.joined == b { // which is used again
			n.joined = nil
		}
		n.touch(k)
	}
}

// operate has propose append operations about n.
func (k *core) operate(n *node, durable bool, propose func([]queue.Op) []queue.Op) *batch {
	b := k.batchOf(n, durable)
	b.ops = propose(b.ops)
	n.touch(k)
	return b
}

// submit hands on what was collected, and reports whether anything was.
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
			k.store.ApplyLazily(b.ops, done) // the next sender would wait for its sync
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

// spare is a batch that is empty.
func (k *core) spare() *batch {
	if n := len(k.batches); n > 0 {
		b := k.batches[n-1]
		k.batches = k.batches[:n-1]
		return b
	}
	return &batch{}
}

// apply lets a batch take effect. Within a long one others have their turn, but for the consumers of its queues.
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

// abandon is apply for a batch that the store did not take. What it has of queues in memory is undone, so that these go on
// as if nobody had asked: a transaction with durable queues takes effect nowhere.
func (k *core) abandon(b *batch) {
	if k.opts.Store != nil { // nobody is told anything: whoever has the queues now decides what became of it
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

// commits is what the store has done and the broker has not heard of yet.
type commits struct {
	wake chan struct{} // holds a token when there is something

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

// applyCommitted lets batches take effect that are on disk, all that there are under one holding of the lock, while the
// store writes the next.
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

// fail ends the durable queues: after an error of the disk nobody can know what is on it. Their links are detached, and what
// was not accepted is its senders' still. Queues in memory go on.
func (k *core) fail(err error) {
	if k.failed != nil {
		return
	}
	k.failed = err
	if k.opts.Store != nil { // the queues go on elsewhere
		for c := range k.conns {
			k.closeConn(c, &amqp.Error{Condition: amqp.ErrCondConnectionForced, Description: "the queues of the broker have moved: " + err.Error()})
		}
		return
	}
	k.opts.Logf("broker %s: its durable queues take and give no more messages, since its store failed: %v", k.opts.Name, err)
	for _, n := range k.nodes {
		if n.dead(k) {
			n.unpark(k)
			n.endLinks(k, k.errFailed())
		}
	}
}

// dead reports whether nobody knows any more what the queue has, since the store failed.
func (n *node) dead(k *core) bool { return k.failed != nil && n.q.Definition.Durable }

func (k *core) errFailed() *amqp.Error {
	return &amqp.Error{Condition: amqp.ErrCondInternalError, Description: "the store of the broker failed: " + k.failed.Error()}
}
