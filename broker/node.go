package broker

import (
	"cmp"
	"fmt"
	"slices"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/queue"
)

// A node is a queue with the links to it.
type node struct {
	q      *queue.Queue
	joined *batch // the last of the pending batches

	// The small fields are together because an idle queue may take 2 KB in all.
	pending      int32      // batches with the store that are about it
	transactions int32      // open ones that use the queue, and keep it from deleting itself
	suspended    int32      // by so many changes that its consumers must not see in part
	role         queue.Role // that clients know of
	busy         bool       // in core.busy
	aging        bool       // in core.aging
	unfinished   bool       // in core.unfinished
	loading      bool       // payloads are being read
	unclassified bool       // it was recovered or replicated, and may be a template's; see classifyQueues
	stopped      bool       // senders have been told to wait
	parted       bool       // some consumers in hungry are gone
	unclaimed    bool       // a consumer has left, so messages may be offered that no consumer waits for

	gone chan struct{} // closed when the queue is deleted; nil = nobody waits for that

	waypoints struct{ producers, consumers int32 } // links of the router itself, which are not clients

	uncommitted map[string]int64 // bytes that open transactions have sent to it, by user

	onDemand *onDemand // nil unless a client has created the queue

	producers int
	budget    queue.Budget
	parked    parking
	senders   map[*queue.Sender]*inLink
	since     int64
	withheld  []accept // of senders that cannot be told to wait by credit

	discards      discards
	undeliverable uint64 // messages that were to go to another queue, which did not take them
	told          int64  // when the log was told of that last

	receivers map[*outLink]struct{}
	hungry    []*outLink // consumers with credit, and room in the output
	turn      int        // whose turn it is among them
	returning []*outLink // consumers that are gone, with messages still to be given back

	pendingReturns []pendingReturn // one for each batch with the store that returns messages
	first          queue.Seq       // of all messages on their way back; 0 = there are none

	leaves int64       // by core.elapsed, when it gives itself up for its copy at the latest; 0 = it does not
	log    *journalist // of a log
	bridge *bridge     // of a queue that stands for one
}

// A Template defines the queues that are created on first use for the addresses that match Prefix.
type Template struct {
	Prefix     string
	Definition queue.Definition // Name is left out
	MaxQueues  int              // how many queues it may create; 0 = no limit
	Unlisted   bool             // routers do not advertise it
}

func (k *core) addNode(q *queue.Queue) *node {
	n := &node{q: q, senders: map[*queue.Sender]*inLink{}, receivers: map[*outLink]struct{}{}, role: q.Definition.Role, unclassified: true}
	n.budget.Overcommit = true
	k.nodes[q.Definition.Name] = n
	if plain := address.Plain(q.Definition.Name); plain != q.Definition.Name {
		k.aliases[plain] = n
	}
	switch n.role {
	case queue.Log:
		n.log = &journalist{}
		k.logs = append(k.logs, n)
	case queue.Bridging:
		n.bridge = newBridge(k, n)
		k.bridges = append(k.bridges, n.bridge)
	}
	return n
}

// removeNode forgets the node of a queue that is deleted.
func (k *core) removeNode(n *node) {
	n.stopMetering(k)
	if name := n.q.Definition.Name; k.nodes[name] == n {
		delete(k.nodes, name)
	}
	if plain := address.Plain(n.q.Definition.Name); k.aliases[plain] == n {
		delete(k.aliases, plain)
	}
	if i := slices.Index(k.logs, n); i >= 0 {
		k.logs = slices.Delete(k.logs, i, i+1)
		k.tellSources()
	}
	if b := n.bridge; b != nil {
		k.bridges = slices.DeleteFunc(k.bridges, func(o *bridge) bool { return o == b })
		b.detach(k)
	}
}

// touch has unlock look after the node.
func (n *node) touch(k *core) {
	if !n.busy {
		n.busy = true
		k.busy = append(k.busy, n)
	}
}

// attend tells senders what the queue has room for, and gives consumers what it has.
func (n *node) attend(k *core) {
	if n.leaves != 0 {
		k.mayLeave()
	}
	if n.role != n.q.Definition.Role {
		n.changeRole(k)
	}
	n.unpark(k)
	if stopped := n.stops(k); stopped != n.stopped {
		n.stopped, n.since = stopped, k.now
		k.opts.Flow(n.q.Definition.Name, stopped)
		if !stopped {
			n.acceptWithheld(k)
		}
		if n.log != nil {
			k.tellSources()
		}
	}
	if n.log != nil {
		n.scan(k)
	}
	n.expire(k)
	n.balance(k)
	if n.log != nil {
		n.dispatchEvents(k)
	} else {
		n.dispatch(k)
	}
	n.readDiscards(k)
	n.retractOffers(k)
	n.meter(k)
	n.mayGo(k)
	if !n.aging && n.ages() {
		n.aging = true
		k.aging = append(k.aging, n)
	}
}

// ages reports whether time may do something: messages expire, idle senders' credit goes to others.
func (n *node) ages() bool {
	return !n.q.Gone() && (n.role == queue.Live && n.q.NextExpiry() != 0 || n.leaves != 0 || n.budget.Waits())
}

// stops reports whether the queue has its senders wait: for its own sake, or for a bridge that is too far behind.
func (n *node) stops(k *core) bool { return n.q.Stopped() || k.blocked(n) || n.leaves != 0 }

// changeRole ends the links that the queue has no use for any more, as another site has it from now on or has had it.
func (n *node) changeRole(k *core) {
	n.role = n.q.Definition.Role
	k.quotas.stale = k.quotas.stale || n.unclassified
	for _, l := range n.senders {
		if e := n.refuses(amqp.RoleSender, false); e != nil {
			l.end(k, passing(e, l.forClient))
		}
	}
	for l := range n.receivers {
		if e := n.refuses(amqp.RoleReceiver, l.consumer.Browse); e != nil {
			l.end(k, passing(e, l.forClient))
		}
	}
	k.opts.Moved(n.q.Definition.Name)
}

// balance gives and takes credit.
func (n *node) balance(k *core) {
	d := n.q.Definition
	stopped := n.stopped && !d.ByOutcome && n.log == nil || k.full && d.Durable // what is sent to a log stays nowhere
	k.changed = n.budget.Balance(k.changed[:0], n.q.Room()-int64(len(n.parked.messages)), stopped, k.elapsed)
	for _, s := range k.changed {
		l := n.senders[s]
		l.allow(k, s.Credit() == 0)
		if s.Credit() == 0 {
			l.acceptWithheld(k)
		}
	}
}

// withhold keeps an accept until the queue goes on, unless its sender leaves before.
func (n *node) withhold(a *accept) {
	if len(n.withheld) == cap(n.withheld) {
		n.withheld = slices.DeleteFunc(n.withheld, func(a accept) bool { return a.l.gone })
	}
	n.withheld = append(n.withheld, *a)
}

func (n *node) acceptWithheld(k *core) {
	withheld := n.withheld
	n.withheld = nil
	for i := range withheld {
		withheld[i].say(k)
	}
	for _, l := range n.senders {
		l.acceptWithheld(k)
	}
}

// suspend has the queue give its consumers nothing until resume is called.
func (n *node) suspend(k *core) (resume func()) {
	n.suspended++
	return func() {
		n.suspended--
		n.touch(k)
	}
}

// Of more than fewConsumers, each gets its share of the waiting messages in a row, up to maxRun. The shares are the same
// as with one message at a time, and settlements keep their ranges (QUEUE 3.8).
const (
	fewConsumers = 16
	maxRun       = 32
)

// runLength is how many messages each consumer may get in its turn of the next round.
func (n *node) runLength() int {
	if len(n.hungry) <= fewConsumers {
		return 1
	}
	return int(min(max(n.q.Available()/int64(len(n.hungry)), 1), maxRun))
}

// dispatch gives the consumers messages in turn, until there are no more or no consumer can take one.
func (n *node) dispatch(k *core) {
	if n.leaves != 0 || n.suspended > 0 {
		return
	}
	if n.parted {
		n.parted = false
		n.hungry = slices.DeleteFunc(n.hungry, func(l *outLink) bool { return l.gone })
	}
	run, turns := 1, 0 // turns that are left of a round
	for idle := 0; len(n.hungry) > 0 && idle < len(n.hungry); turns-- {
		if turns == 0 {
			run, turns = n.runLength(), len(n.hungry)
		}
		if n.turn >= len(n.hungry) {
			n.turn = 0
		}
		l := n.hungry[n.turn]
		result := sent
		for i := 0; i < run && result == sent; i++ {
			if result = l.deliver(k); result == sent {
				k.work += idle / 16 // asking many consumers with selectors is work too
				idle = 0
			}
		}
		switch result {
		case sent:
			n.turn++
		case nothing:
			idle++
			n.turn++
		case unfinished:
			n.turn++
			n.again(k)
			return
		case full:
			l.hungry = false
			n.hungry = slices.Delete(n.hungry, n.turn, n.turn+1)
		}
	}
}

// discard takes a message that is acquired out of the queue, to where its definition says for that reason.
func (n *node) discard(k *core, seq queue.Seq, m *queue.Message, r queue.Reason) {
	k.work++
	if n.role.Elsewhere() { // the other site says what becomes of it
		n.q.Release(seq, nil, false)
		return
	}
	to := n.q.Definition.DeadLetterAddress
	if r == queue.Expired {
		to = n.q.Definition.ExpiryAddress
	}
	if to == "" {
		n.remove(k, seq, m.Durable, r)
		return
	}
	if m.Payload == nil && m.Size > 0 {
		n.discards.unread = append(n.discards.unread, unreadMessage{seq, r})
		n.touch(k)
		return
	}
	target, err := k.find(to, nil)
	if target == n {
		err = &amqp.Error{Description: "it is in that queue already"}
	} else if err == nil {
		err = target.refuses(amqp.RoleSender, false)
	}
	if err != nil {
		n.dropped(k, to, err)
		n.remove(k, seq, m.Durable, r)
		return
	}
	b := k.moving(n, target, m.Durable)
	moved := b.message()
	*moved = *m
	moved.Expires, moved.Arrived, moved.Duplicate = 0, k.now, 0
	moved.Durable = m.Durable || k.keepsAll(target)
	var v queue.Verdict
	if b.ops, v = target.q.Propose(b.ops, moved); v != queue.OK {
		n.dropped(k, to, errFull(target, v))
	}
	b.ops = n.q.Remove(b.ops, seq, r)
	target.touch(k)
	n.touch(k)
}

// dropped counts a message that is lost, since the queue it is to go to does not take it. The log has it once a minute.
func (n *node) dropped(k *core, to string, why *amqp.Error) {
	n.undeliverable++
	if n.told != 0 && k.elapsed-n.told < 60_000 {
		return
	}
	n.told = k.elapsed
	k.opts.Logf("queue %q: a message is lost that was to go to %q: %s; %d until now", n.q.Definition.Name, to, why.Description, n.undeliverable)
}

// moving returns a batch for operations on two queues that take effect together.
func (k *core) moving(a, b *node, durable bool) *batch {
	if k.store == nil || !(durable && (a.q.Definition.Durable || b.q.Definition.Durable)) && a.pending == 0 && b.pending == 0 && !k.tells(a.q) && !k.tells(b.q) {
		return k.fast
	}
	k.join(a)
	k.join(b)
	return k.slow
}

func (n *node) remove(k *core, seq queue.Seq, durable bool, r queue.Reason) *batch {
	b := k.batchOf(n, durable)
	b.ops = n.q.Remove(b.ops, seq, r)
	n.touch(k)
	return b
}

// read has the store read payloads, and then calls f for each that it has, and then, with the lock held.
func (n *node) read(k *core, seqs []queue.Seq, f func(*core, queue.Seq, []byte), then func()) {
	b, id, st := k.Broker, n.q.ID, k.store
	b.running.Go(func() {
		type read struct {
			seq     queue.Seq
			payload []byte
		}
		var all []read
		err := st.Read(id, seqs, func(s queue.Seq, payload []byte) { all = append(all, read{s, payload}) })
		k := b.lock()
		defer k.unlock()
		if err != nil {
			k.fail(err)
			return
		}
		for _, r := range all {
			f(k, r.seq, r.payload)
		}
		then()
		n.touch(k)
	})
}

// readAhead is how many octets of payloads are read back at once, or one that is longer.
const readAhead = 4 << 20

// ahead is as many of the messages as are to be read back at once.
func (n *node) ahead(seqs []queue.Seq) []queue.Seq {
	size := 0
	for i, seq := range seqs {
		m, _ := n.q.Get(seq)
		if size += int(m.Size); i > 0 && size > readAhead {
			return seqs[:i]
		}
	}
	return seqs
}

// load brings payloads back that consumers are to have next.
func (n *node) load(k *core, l *outLink) (coming bool) {
	if k.store == nil {
		return false
	}
	if n.loading {
		return true
	}
	seqs := n.ahead(l.consumer.Missing(nil, 256))
	if len(seqs) == 0 {
		return false
	}
	n.loading = true
	n.read(k, seqs, n.loaded, func() { n.loading = false })
	return true
}

// loaded takes in a payload that the store has read.
func (n *node) loaded(k *core, seq queue.Seq, payload []byte) {
	if payload == nil {
		n.remove(k, seq, true, queue.Purged) // it is damaged, and set aside
		return
	}
	n.q.Load(seq, payload)
}

// named returns the queue that an address names, or nil. As at a router, "/orders" and "orders" are the same address.
func (k *core) named(name string) *node {
	plain := address.Plain(name)
	return cmp.Or(k.nodes[name], k.nodes[plain], k.aliases[plain])
}

// find returns the node of an address, which a template may create. See createOnDemand for creator.
func (k *core) find(name string, creator *account) (*node, *amqp.Error) {
	if n := k.named(name); n != nil && n.dead(k) {
		return nil, k.errFailed()
	} else if n != nil {
		return n, nil
	}
	t, ok := k.templates.Match(address.Plain(name))
	if !ok {
		return nil, &amqp.Error{Condition: amqp.ErrCondNotFound, Description: fmt.Sprintf("there is no queue %q", name)}
	}
	d := t.Definition
	d.Name = name
	return k.createOnDemand(&d, t, creator)
}

// declare makes a queue. It can be used at once.
func (k *core) declare(d *queue.Definition) (*node, *amqp.Error) {
	if k.failed != nil && d.Durable {
		return nil, k.errFailed()
	}
	ops, q, err := k.state.Declare(nil, d)
	if err != nil {
		return nil, &amqp.Error{Condition: amqp.ErrCondPreconditionFailed, Description: err.Error()}
	}
	n := k.addNode(q)
	n.unclassified = false
	k.operate(n, d.Durable, func(b []queue.Op) []queue.Op { return append(b, ops...) })
	if n.log != nil {
		n.describe(k, k.state.All(), false)
	}
	return n, nil
}

// delete takes a node away, with its links.
func (n *node) delete(k *core) {
	k.operate(n, n.q.Definition.Durable, func(b []queue.Op) []queue.Op { return k.state.Delete(b, n.q) })
	k.removeNode(n)
	n.deleted(k)
}

// deleted tells all who have to do with the queue that it is gone.
func (n *node) deleted(k *core) {
	n.tellGone()
	n.unpark(k)
	n.acceptWithheld(k)
	n.endLinks(k, &amqp.Error{Condition: amqp.ErrCondResourceDeleted, Description: fmt.Sprintf("the queue %q was deleted", n.q.Definition.Name)})
}

// tellGone tells those who wait for the end of the queue.
func (n *node) tellGone() {
	if n.gone != nil {
		close(n.gone)
		n.gone = nil
	}
}

// endLinks detaches the links of the node with a reason.
func (n *node) endLinks(k *core, reason *amqp.Error) {
	defer func(before bool) { k.whole = before }(k.whole)
	k.whole = true
	for _, l := range n.senders {
		l.end(k, reason)
	}
	for l := range n.receivers {
		l.end(k, reason)
	}
}

// A closer is a link of either direction.
type closer interface {
	lose(*core) // forgets it, and gives back what it had
}

// left deletes the node behind the link that it was made for, if it is not to last longer.
func (n *node) left(k *core, made bool) {
	if made && n.q.Definition.Lifetime == queue.WithLink && !n.q.Gone() {
		n.delete(k)
	}
}

// mayGo deletes the node when its lifetime is over (AMQP 1.0 part 3 §3.5.10 to §3.5.13).
func (n *node) mayGo(k *core) {
	if n.q.Gone() || n.dead(k) || n.role != queue.Live || n.suspended > 0 || n.transactions > 0 {
		return
	}
	links := n.producers + len(n.receivers)
	over := false
	switch n.q.Definition.Lifetime {
	case queue.WithoutLinks:
		over = links == 0
	case queue.WithoutMessages:
		s := n.q.Stats()
		over = s.Count == 0 && (s.Enqueued > 0 || links == 0) // it need not wait for messages that nobody may send
	case queue.WithoutLinksOrMessages:
		over = links == 0 && n.q.Stats().Count == 0
	}
	if over {
		n.delete(k)
	}
}
