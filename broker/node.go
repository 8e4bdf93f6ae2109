package broker

import (
	"cmp"
	"fmt"
	"slices"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/queue"
)

// A node is a queue together with its links and delivery state.
type node struct {
	q      *queue.Queue
	joined *batch // the latest store batch that involves this queue, while it is pending

	// The small fields are together because an idle queue may take 2 KB in all.
	pending      int32      // uncommitted store batches that involve this queue
	transactions int32      // open transactions that use the queue; they keep it from deleting itself
	suspended    int32      // operations in progress whose partial effect consumers must not see
	role         queue.Role // the role that the links reflect; applyRoleChange updates it from the definition
	busy         bool       // in core.scheduledNodes
	aging        bool       // in core.timedNodes
	unfinished   bool       // in core.deferredNodes
	loading      bool       // payloads are being read for consumers
	unclassified bool       // it was recovered or replicated, and may be a template's; see classifyQueues
	stopped      bool       // flow control has stopped the senders
	parted       bool       // readyConsumers may contain detached links
	unclaimed    bool       // a consumer has detached, so offered messages may have no consumer

	gone chan struct{} // closed when the queue is deleted; nil until Broker.Gone is called

	waypoints struct{ producers, consumers int32 } // the router's own links, which do not count as clients

	uncommitted map[string]int64 // bytes that open transactions have sent to it, by user

	onDemand *onDemand // nil unless a client has created the queue

	producers int
	budget    queue.Budget
	parked    parking
	senders   map[*queue.Sender]*inLink
	since     int64    // Unix milliseconds at which flowStopped last changed
	withheld  []accept // accepts delayed by flow control, for senders that credit cannot stop

	discards      discards
	undeliverable uint64 // messages lost because the dead-letter or expiry queue refused them
	told          int64  // core.elapsed when such a loss was last logged

	receivers map[*outLink]struct{}
	hungry    []*outLink // consumers with credit and space in their connection's output
	turn      int        // round-robin index into readyConsumers
	returning []*outLink // detached consumers whose unsettled messages are still to be requeued

	pendingReturns []pendingReturn // one for each pending store batch that requeues messages
	first          queue.Seq       // the first message, in delivery order, that is being requeued; 0 = none

	leaves int64       // core.elapsed by which the queue is handed over to its replica; 0 = no handover
	log    *journalist // nil unless the role is queue.Log
	bridge *bridge     // nil unless the role is queue.Bridging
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

// removeNode unregisters the node of a deleted queue.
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

// schedule has the node serviced before the lock is released.
func (n *node) touch(k *core) {
	if !n.busy {
		n.busy = true
		k.busy = append(k.busy, n)
	}
}

// service brings the node up to date after any change: it applies flow control, expires messages, issues credit to senders,
// dispatches messages to consumers, and deletes the queue if its lifetime policy says so.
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

// needsTicks reports whether the node has timed work: message expiry, a handover deadline, or credit to rebalance.
func (n *node) ages() bool {
	return !n.q.Gone() && ((n.role == queue.Live && n.q.NextExpiry() != 0) || n.leaves != 0 || n.budget.Waits())
}

// mustStopSenders reports whether senders have to wait: the queue is above its flow threshold, a replication log is backlogged, or
// a handover is in progress.
func (n *node) stops(k *core) bool { return n.q.Stopped() || k.blocked(n) || n.leaves != 0 }

// applyRoleChange adopts the role in the queue's definition after a handover or promotion, and detaches the links that the new role
// does not allow.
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

// balanceCredit issues and revokes the credit of the queue's senders.
func (n *node) balance(k *core) {
	d := n.q.Definition
	stopped := (n.stopped && !d.ByOutcome && n.log == nil) || (k.full && d.Durable) // requests to a replication log take no space
	k.changed = n.budget.Balance(k.changed[:0], n.q.Room()-int64(len(n.parked.messages)), stopped, k.elapsed)
	for _, s := range k.changed {
		l := n.senders[s]
		l.allow(k, s.Credit() == 0)
		if s.Credit() == 0 {
			l.acceptWithheld(k)
		}
	}
}

// withhold delays an accept until flow control resumes. Accepts for detached senders may be dropped.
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

// suspend stops dispatch to the queue's consumers until resume is called.
func (n *node) suspend(k *core) (resume func()) {
	n.suspended++
	return func() {
		n.suspended--
		n.touch(k)
	}
}

// With more than fewConsumers ready, each gets its share of the available messages consecutively, up to maxRun. The shares are the
// same as with one message at a time, and settlements keep their ranges (QUEUE 3.8).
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

// dispatch delivers messages to the ready consumers round-robin, until no messages are left or no consumer can take one.
func (n *node) dispatch(k *core) {
	if n.leaves != 0 || n.suspended > 0 {
		return
	}
	if n.parted {
		n.parted = false
		n.hungry = slices.DeleteFunc(n.hungry, func(l *outLink) bool { return l.gone })
	}
	run, turns := 1, 0 // turns counts down the current round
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
				k.work += idle / 16 // polling many consumers with selectors counts as work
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

// discard removes an acquired message from the queue. Depending on the reason, it moves the message to the dead-letter or expiry
// address, if the queue has one.
func (n *node) discard(k *core, seq queue.Seq, m *queue.Message, r queue.Reason) {
	k.work++
	if n.role.Elsewhere() { // the site that has the live queue decides what happens to the message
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
		err = &amqp.Error{Description: "a queue cannot be its own dead-letter or expiry queue"}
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

// countUndeliverable counts a message that is lost because its dead-letter or expiry queue refused it. It logs at most one such
// loss a minute.
func (n *node) dropped(k *core, to string, why *amqp.Error) {
	n.undeliverable++
	if n.told != 0 && k.elapsed-n.told < 60_000 {
		return
	}
	n.told = k.elapsed
	k.opts.Logf("queue %q: a message is lost because it could not be moved to %q: %s (%d lost so far)", n.q.Definition.Name, to, why.Description, n.undeliverable)
}

// batchForMove is batchFor for an atomic change to two queues.
func (k *core) moving(a, b *node, durable bool) *batch {
	if k.store == nil || (!(durable && (a.q.Definition.Durable || b.q.Definition.Durable)) && a.pending == 0 && b.pending == 0 && !k.tells(a.q) && !k.tells(b.q)) {
		return k.fast
	}
	k.join(a)
	k.join(b)
	return k.slow
}

// removeMessage proposes to dequeue a message, and returns the batch that does so.
func (n *node) remove(k *core, seq queue.Seq, durable bool, r queue.Reason) *batch {
	b := k.batchOf(n, durable)
	b.ops = n.q.Remove(b.ops, seq, r)
	n.touch(k)
	return b
}

// readPayloads reads payloads from the store in a new goroutine. With the lock held, it calls f for each result, and finally then.
// After a read error it fails the store and calls neither.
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

// readAheadBytes bounds the payloads that are read from the store at once. A single message may exceed it.
const readAhead = 4 << 20

// limitReadAhead returns the longest prefix of seqs that fits in readAheadBytes, and at least one message.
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

// prefetch starts to read the payloads that the consumer needs next. It reports whether a read is in flight.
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

// restorePayload gives a message the payload that the store has read. A nil payload removes the message.
func (n *node) loaded(k *core, seq queue.Seq, payload []byte) {
	if payload == nil {
		n.remove(k, seq, true, queue.Purged) // the store found it damaged and has quarantined it
		return
	}
	n.q.Load(seq, payload)
}

// lookup returns the queue that an address names, or nil. As at a router, "/orders" and "orders" are the same address.
func (k *core) named(name string) *node {
	plain := address.Plain(name)
	return cmp.Or(k.nodes[name], k.nodes[plain], k.aliases[plain])
}

// findOrCreate returns the node of an address, and creates it if a template matches. See createOnDemand for creator.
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

// declare creates a queue. It can be used at once, before the store has committed it.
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

// delete deletes the queue and detaches its links.
func (n *node) delete(k *core) {
	k.operate(n, n.q.Definition.Durable, func(b []queue.Op) []queue.Op { return k.state.Delete(b, n.q) })
	k.removeNode(n)
	n.deleted(k)
}

// notifyDeleted releases everything that waits on a deleted queue, and detaches its links.
func (n *node) deleted(k *core) {
	n.tellGone()
	n.unpark(k)
	n.acceptWithheld(k)
	n.endLinks(k, &amqp.Error{Condition: amqp.ErrCondResourceDeleted, Description: fmt.Sprintf("the queue %q was deleted", n.q.Definition.Name)})
}

// signalGone closes the channel that [Broker.Gone] has returned.
func (n *node) tellGone() {
	if n.gone != nil {
		close(n.gone)
		n.gone = nil
	}
}

// detachLinks detaches all links of the node with an error, without yielding the lock.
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

// A linkOwner is the broker's state for an AMQP link of either direction.
type closer interface {
	lose(*core) // the link has ended: unregister it and release what it holds
}

// deleteWithCreator deletes a dynamic queue with the delete-on-close policy when the link that created it ends. made reports
// whether the ending link is that one.
func (n *node) left(k *core, made bool) {
	if made && n.q.Definition.Lifetime == queue.WithLink && !n.q.Gone() {
		n.delete(k)
	}
}

// applyLifetimePolicy deletes the queue if its lifetime is over (AMQP 1.0 part 3 §3.5.10 to §3.5.13).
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
		over = s.Count == 0 && (s.Enqueued > 0 || links == 0) // without links, no first message can arrive
	case queue.WithoutLinksOrMessages:
		over = links == 0 && n.q.Stats().Count == 0
	}
	if over {
		n.delete(k)
	}
}
