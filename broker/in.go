package broker

import (
	"cmp"
	"fmt"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/brokerconn"
)

// An inLink is a link on which the peer sends: to one queue, to the address in each message, or to the transaction coordinator.
type inLink struct {
	s       *session
	e       *amqp.Link
	n       *node        // nil for an anonymous link and for a coordinator link
	control bool         // a link to the coordinator, or a router's control link
	sender  queue.Sender // the link's credit, within the budget that the budget method returns
	gone    bool
	made    bool // the link created its dynamic queue

	forClient bool     // a router attached it for one of its clients
	uncreated string   // the queue of a broker link without n, which a limit kept from being created
	waypoint  bool     // the router's own link for message-routed traffic
	client    *client  // nil unless this is a router's control link
	declared  int      // open transactions that were declared on this link
	own       account  // see payer
	record    account  // see chargeLink
	logPeer   *logPeer // nil unless the link leads to a replicationSource

	id     uint64 // management identity; 0 = not listed
	counts brokerconn.Counts

	withheld []accept // accepts delayed by flow control until the link's credit is revoked

	partial *partial // nil between deliveries
	state   amqp.Raw // delivery state of the message that is arriving

	// The first frame of the latest delivery decides these.
	format   uint32
	inCredit bool // the delivery is covered by credit from its queue's budget
}

// payer returns the account for the link's incomplete messages and transactions.
func (l *inLink) payer() *account {
	if l.s.c.uplink {
		return &l.own
	}
	return &l.s.c.account
}

// grantUnboundCredit issues credit to the session's links that have no queue. Only their unsettled deliveries limit it. It does
// nothing if l has a queue.
func (l *inLink) grant(k *core) {
	if l.n == nil && !l.gone {
		for _, s := range l.s.budget.Balance(nil, 1<<62, false, k.elapsed) {
			l.s.free[s].allow(k, false)
		}
	}
}

// sendCredit sends a flow with the link's credit. With echo, the flow asks the peer to reply.
func (l *inLink) allow(k *core, echo bool) {
	credit := l.sender.Credit()
	if l.s.c.quiesced && !l.control {
		credit = 0
	} else if l.partial != nil && credit > 0 {
		credit-- // the budget counts a message when it is complete, the peer when it starts
	}
	l.s.c.touch(k)
	l.e.Allow(credit, echo)
}

// Transfer handles one frame of an incoming message.
func (e engine) Transfer(el *amqp.Link, t *amqp.Transfer, payload []byte) *amqp.Error {
	k := e.core()
	if el.Session.WindowLow() {
		e.touch(k)
		el.Session.FlowDue()
	}
	l, ok := el.Owner.(*inLink)
	if feed, ours := el.Owner.(feed); ours {
		feed.transfer(k, t, payload)
	}
	if !ok || l.gone {
		return nil
	}
	if t.Aborted {
		l.forgetPart(k)
		l.state = nil
		l.received(k)
		l.settled(k, 1)
		return nil
	}
	if l.partial == nil {
		l.format, l.inCredit = t.MessageFormat.V, l.n != nil && l.sender.InCredit()
	}
	if t.State != nil {
		l.state = t.State.Clone()
	}
	size := len(payload)
	if l.partial != nil {
		size += l.partial.size
	}
	if most := e.maxMessageSize(); most > 0 && uint64(size) > most {
		l.end(k, &amqp.Error{Condition: amqp.ErrCondMessageSizeExceeded, Description: fmt.Sprintf("the message exceeds the maximum message size of %d bytes", most)})
		return nil
	}
	if l.partial == nil {
		if !t.More {
			l.arrive(k, t, payload, nil)
			return nil
		}
		l.partial = l.newPartial(k, payload)
	}
	p := l.partial
	l.gather(k, payload)
	if t.More || l.gone {
		return nil
	}
	payload = nil
	if p.refusal == nil {
		payload = p.whole(k)
	}
	if !l.gone {
		l.forgetPart(k)
		l.arrive(k, t, payload, p)
	}
	return nil
}

func (l *inLink) budget() *queue.Budget {
	if l.n != nil {
		return &l.n.budget
	}
	return &l.s.budget
}

func (l *inLink) received(k *core) {
	l.budget().Received(&l.sender, k.elapsed)
	if l.e.Overdrawn() {
		l.s.c.touch(k)
		l.e.FlowDue()
	}
}

// returnCredit records that n deliveries are settled, so the peer can get credit for as many again if there is space.
func (l *inLink) settled(k *core, n int64) {
	if l.gone {
		return
	}
	l.budget().Settled(&l.sender, n)
	if l.n != nil {
		l.n.touch(k)
	} else {
		l.grant(k)
	}
}

// handleMessage processes a complete message. p is nil if it had one frame, whose payload still belongs to the connection's reader.
func (l *inLink) arrive(k *core, t *amqp.Transfer, payload []byte, p *partial) {
	l.received(k)
	l.counts.Delivery(t.Settled.V)
	l.s.c.delivered = k.elapsed + 1
	id := amqp.Serial(t.DeliveryID.V)
	state := l.state
	l.state = nil
	own, dropped := p != nil, p != nil && p.refusal != nil
	if l.control && !dropped {
		l.command(k, id, t.Settled.V, payload)
		return
	}
	tx, unknown := l.s.c.transactionOf(k, state)
	n, refusal := l.n, (*amqp.Error)(nil)
	if guard := l.s.c.guard; dropped {
		n, refusal = p.target, p.refusal
	} else if n == nil {
		n, refusal = l.recipient(k, payload)
	} else if guard != nil {
		refusal = guard.Message(payload, "")
	}
	if refusal == nil {
		refusal = n.refuses(amqp.RoleSender, false)
	}
	if refusal == nil {
		if n.log != nil {
			refusal = l.heed(k, n, id, t.Settled.V, tx != nil || unknown != nil, payload)
		} else if unknown != nil {
			refusal = unknown
		} else if tx != nil {
			refusal = l.post(k, n, id, t.Settled.V, tx, payload, own)
		} else {
			refusal = l.put(k, n, id, t.Settled.V, payload, own)
		}
	}
	if refusal != nil {
		l.decline(k, n, id, t.Settled.V, refusal)
	}
	if tx != nil {
		tx.work++
		tx.fail(k, refusal)
		tx.resume(k)
	}
}

// limitOutcomes maps the limit policies other than reject to their outcomes.
var refusals = [...]amqp.Raw{queue.Release: amqp.StateReleased, queue.Modify: stateFailed}

// refuseByPolicy refuses a message for n, which may be nil. At a limit, the queue's limit policy selects the outcome.
func (l *inLink) decline(k *core, n *node, id amqp.Serial, settled bool, e *amqp.Error) {
	if n != nil && e.Condition == amqp.ErrCondResourceLimitExceeded && n.q.Definition.Refusal != queue.Reject {
		l.giveBack(k, id, settled, refusals[n.q.Definition.Refusal])
		return
	}
	l.refuse(k, id, settled, e)
}

func (l *inLink) refuse(k *core, id amqp.Serial, settled bool, e *amqp.Error) {
	l.giveBack(k, id, settled, amqp.AppendRejected(nil, e))
}

// settleUnaccepted settles a message that the broker does not keep. A presettled message is dropped without an outcome.
func (l *inLink) giveBack(k *core, id amqp.Serial, settled bool, outcome amqp.Raw) {
	if !settled {
		l.counts.Outcome(outcome, 1)
		l.s.dispose(k, amqp.RoleReceiver, id, id, outcome)
	}
	l.settled(k, 1)
}

// enqueueOrPark enqueues a message, or parks it if it is within credit and the queue is full. own reports that payload need not be
// copied.
func (l *inLink) put(k *core, n *node, id amqp.Serial, settled bool, payload []byte, own bool) *amqp.Error {
	a := incoming{l: l, id: id, settled: settled}
	if err := read(&a.m, payload, own, k.now, n.q.Definition.DuplicateWindow > 0); err != nil {
		return asRefusal(err)
	}
	a.m.Format = l.format
	n.unpark(k)
	if l.inCredit && n.mustPark() {
		return n.park(k, &a)
	}
	return n.enqueue(k, &a)
}

// enqueue proposes a message to the queue. The sender gets the outcome accepted when the batch is applied.
func (n *node) enqueue(k *core, in *incoming) *amqp.Error {
	in.m.Durable = in.m.Durable || k.keepsAll(n)
	if e := k.errStorage(n, &in.m); e != nil {
		return e
	}
	if e := n.admitMessage(k, &in.m); e != nil {
		return e
	}
	b := k.batchOf(n, in.m.Durable)
	m := b.message()
	*m = in.m
	var v queue.Verdict
	b.ops, v = n.q.Propose(b.ops, m)
	n.touch(k)
	if v != queue.OK && v != queue.Duplicate {
		return errFull(n, v)
	}
	a := accept{l: in.l, n: n, first: in.id, last: in.id, state: amqp.StateAccepted}
	if in.settled {
		a.state = nil
	}
	b.accept(a)
	return nil
}

// forcesDurable reports whether every message for the queue is stored, even one that is not marked durable. That is so in a
// cluster, and for a queue that is replicated to another site.
func (k *core) keepsAll(n *node) bool { return k.opts.Store != nil || (k.store != nil && k.tells(n.q)) }

func asRefusal(err error) *amqp.Error {
	if e, ok := err.(*amqp.Error); ok {
		return e
	}
	return &amqp.Error{Condition: amqp.ErrCondDecodeError, Description: err.Error()}
}

// errStorage returns why the store or a replication log cannot take a message, or nil. It does not check the queue's limits.
func (k *core) errStorage(n *node, m *queue.Message) *amqp.Error {
	if n.dead(k) {
		return k.errFailed()
	}
	if !m.Durable || !n.q.Definition.Durable {
		return k.errBacklog(n)
	}
	if !k.full {
		return cmp.Or(k.errDisk(n, int64(m.Size)), k.errBacklog(n))
	}
	return errLimit(n, "disk", "the disk of the broker is full: durable messages are refused until space is freed")
}

// errLimit returns the error for a message that exceeds a limit. Its info map gives the reason to programs, as RabbitMQ does.
func errLimit(n *node, reason, text string) *amqp.Error {
	return &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: text,
		Info: amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("queue"), Value: n.q.Definition.Name}, {Key: amqp.Symbol("reason"), Value: reason}})}
}

// errFull converts a queue's refusal into an error for the sender.
func errFull(n *node, v queue.Verdict) *amqp.Error {
	d := n.q.Definition
	reason, text := "maxlen", fmt.Sprintf("the queue %q is full (maxCount: %d messages)", d.Name, d.MaxCount)
	switch v {
	case queue.Gone:
		return &amqp.Error{Condition: amqp.ErrCondResourceDeleted, Description: fmt.Sprintf("the queue %q was deleted", d.Name)}
	case queue.FullSize:
		reason, text = "maxsize", fmt.Sprintf("the queue %q has no space for the message (maxSize: %d bytes)", d.Name, d.MaxSize)
	}
	return errLimit(n, reason, text)
}

// resolveRecipient returns the queue for a message on a link that has none: uncreatedQueue if that is set, or else the queue that
// the message's to field names.
func (l *inLink) recipient(k *core, payload []byte) (*node, *amqp.Error) {
	if l.uncreated != "" {
		return k.findForClient(l.uncreated, &l.own)
	}
	c := l.s.c
	s, err := amqp.WalkMessage(payload, amqp.DepthProperties, true)
	if err != nil {
		return nil, asRefusal(err)
	}
	to, ok, err := s.To(payload)
	if err != nil {
		return nil, asRefusal(err)
	}
	if !ok {
		return nil, &amqp.Error{Condition: amqp.ErrCondPreconditionFailed, Description: "the message has no address: set the link's target or the message's to field"}
	}
	if c.guard != nil {
		if e := c.guard.Message(payload, string(to)); e != nil {
			return nil, e
		}
	}
	if n := k.nodes[string(to)]; n != nil && c.tenant == "" {
		return n, nil
	}
	return k.find(c.queueName(string(to)), &l.own)
}

// addAccept adds an outcome to the batch, and merges it with the previous one if their deliveries are consecutive.
func (b *batch) accept(a accept) {
	if i := len(b.accepts) - 1; i >= 0 {
		last := &b.accepts[i]
		if last.l == a.l && last.n == a.n && last.last+1 == a.first && len(last.state) == len(a.state) && (len(a.state) == 0 || &last.state[0] == &a.state[0]) {
			last.last = a.last
			return
		}
	}
	b.accepts = append(b.accepts, a)
}

// sendOrWithhold sends the outcome, unless flow control has stopped the queue. A sender with credit then waits for it until that
// credit is revoked. A sender that credit does not stop (an anonymous link, or a ByOutcome queue) waits until flow resumes.
func (a *accept) answer(k *core) {
	l, n := a.l, a.n
	switch {
	case n == nil || n.log != nil || !n.stops(k) || l.gone:
	case l.n == nil || n.q.Definition.ByOutcome:
		n.withhold(a)
		return
	case l.sender.Credit() > 0:
		l.withheld = append(l.withheld, *a)
		return
	}
	l.acceptWithheld(k)
	a.say(k)
}

// sendWithheld sends the outcomes that flow control has delayed.
func (l *inLink) acceptWithheld(k *core) {
	withheld := l.withheld
	l.withheld = nil
	for i := range withheld {
		withheld[i].say(k)
	}
}

func (a *accept) say(k *core) {
	if a.state != nil {
		a.l.counts.Outcome(a.state, uint64(a.last-a.first)+1)
		a.l.s.dispose(k, amqp.RoleReceiver, a.first, a.last, a.state)
	}
	a.l.settled(k, int64(a.last-a.first)+1)
}

// cleanUp releases the state of a link that has ended, and rolls back the transactions that depend on it.
func (l *inLink) lose(k *core) {
	if l.gone {
		return
	}
	l.gone = true
	l.s.c.left(amqp.RoleSender)
	l.forgetPart(k)
	l.record.close(k)
	l.budget().Detach(&l.sender)
	if l.control {
		l.rollBackAll(k)
	}
	if n := l.n; n != nil {
		delete(n.senders, &l.sender)
		n.producers--
		if l.waypoint {
			n.waypoints.producers--
		}
		n.left(k, l.made)
		n.touch(k)
	} else {
		delete(l.s.free, &l.sender)
	}
}

// detachWithError closes the link from the broker's side.
func (l *inLink) end(k *core, e *amqp.Error) {
	if t, _ := l.s.c.transactionOf(k, l.state); t != nil { // the transaction of a partly received message
		t.fail(k, e)
		defer t.resume(k)
	}
	l.lose(k)
	l.s.c.touch(k)
	l.e.Detach(true, e)
}
