package broker

import (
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
