package broker

import (
	"bytes"
	"fmt"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/internal/quota"
	"qdrouter/broker/queue"
	"qdrouter/internal/brokerconn"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/problem"
	"qdrouter/internal/queuelink"
)

// An inLink is a link on which the peer sends: to one queue, to the address in each message, or to
// the transaction coordinator.
type inLink struct {
	s            *session
	e            *amqp.Link
	n            *node        // the target queue or topic; nil for an anonymous link and for a coordinator link
	control      bool         // a link to the coordinator, or one on which a router commits a client's transactions
	sender       queue.Sender // the link's credit, within the budget that the budget method returns
	detached     bool
	createdQueue bool // the link created its dynamic queue
	ownsQueue    bool // the link asked for a temporary queue or topic; see checkOwner

	forClient bool // a router attached the link for one of its clients
	// reportsFull means that the link carries an anonymous sender's messages from a router to one
	// queue, so its flows may report a full queue with the property qd.full.
	reportsFull    bool
	overfills      bool          // the client's router is stopping, so messages may exceed limits; see node_overfill.go
	uncreatedQueue address.Name  // the queue that a limit prevented the attach from creating; n is then nil
	waypoint       bool          // the router's own link for message-routed traffic
	client         *txnClient    // the client whose transactions the link ends; nil unless this is a router's control link
	declared       int           // open transactions that were declared on this link
	ownAccount     quota.Account // the account of the link's user; see payer for what is charged to it
	linkAccount    quota.Account // is charged for the memory of the link itself; see chargeLink
	container      string        // the client's container id, for the no-local filter of subscriptions
	logPeer        *logPeer      // the peer's identity, for access checks; nil unless the link leads to a replicationSource

	anonymous  bool // its target has no address
	rejections queuelink.Rejections
	tag        []byte // the tag of an anonymous link's latest delivery

	// binding is the state that lets a router replace this link after a loss, without ending its
	// client's link; nil unless the attach names a binding.
	binding *binding
	record  *senderRecord // which messages were enqueued; nil unless its router numbers the messages
	// claimant is set if the link carries no client messages, but a router's list of the messages
	// that a resuming consumer has already received. It is that consumer's binding id.
	claimant string
	forward  *forwardSource // detects gaps and loops; nil unless its sender is a queue with forwardTo
	end      linkEnd

	id     uint64 // management identity; 0 = not listed
	counts brokerconn.Counts
	origin queuelink.Client // the client for which a router has attached the link, as far as the router has stated it

	withheld []pendingAccept // accepts delayed by flow control until the link's credit is revoked

	watcherPosition int // its index in n.limitWatchers plus one; 0 = not listed

	partial *partialMessage // the multi-frame message that is arriving; nil between deliveries
	state   amqp.Raw        // delivery state of the message that is arriving

	// The following fields are set from the first frame of the latest delivery.
	format   uint32
	number   uint64 // the sender's number for the message, or 0; see queuelink.ParseNumber
	resent   bool
	inCredit bool // the delivery is covered by the link's credit
}

// payer returns the quota account that is charged for the link's incomplete messages and
// transactions: the link's own on the router's connection, which many users share, and otherwise
// the connection's.
func (l *inLink) payer() *quota.Account {
	if l.s.c.uplink {
		return &l.ownAccount
	}
	return &l.s.c.account
}

// grantUnboundCredit issues credit to the session's links that have no queue. Only their unsettled
// deliveries limit it. It does nothing if l has a queue.
func (l *inLink) grantUnboundCredit(k *core) {
	if l.n == nil && !l.detached {
		for _, s := range l.s.budget.Balance(nil, 1<<62, false, k.elapsed) {
			l.s.unboundLinks[s].sendCredit(k, false)
		}
	}
}

// sendCredit sends a flow with the link's credit, which a closing connection renews only for a
// control link. With echo, the flow asks the peer to reply.
func (l *inLink) sendCredit(k *core, echo bool) {
	credit := l.sender.Credit()
	if l.partial != nil && credit > 0 {
		credit-- // the budget counts a message when it is complete, the peer when it starts
	}
	if l.s.c.closedBySupervisor && !l.control {
		credit = min(credit, l.e.CreditOut())
	}
	l.s.c.markDirty(k)
	l.e.Allow(credit, echo)
}

// Transfer handles one frame of an incoming message, and processes the message after its last
// frame. A message that exceeds the maximum size detaches the link. The result is always nil.
func (e frameHandler) Transfer(el *amqp.Link, t *amqp.Transfer, payload []byte) *amqp.Error {
	k, y := e.core(), e.yielder()
	if el.Session.WindowLow() {
		e.markDirty(k)
		el.Session.FlowDue()
	}
	l, ok := el.Owner.(*inLink)
	if feed, ours := el.Owner.(eventLink); ours {
		feed.handleTransfer(k, t, payload)
	}
	if !ok || l.detached {
		return nil
	}
	if t.Aborted && l.forward != nil {
		l.detachWithError(k, errForwardGap)
		return nil
	}
	if t.Aborted {
		l.dropPartial(k)
		l.state = nil
		l.countReceived(k)
		l.returnCredit(k, 1)
		return nil
	}
	if l.partial == nil {
		l.format, l.inCredit = t.MessageFormat.V, l.sender.InCredit() || (e.commits != nil && !el.Overdrawn()) // the commit gate may have lent credit beyond the budget
		if l.anonymous {
			l.tag = append(l.tag[:0], t.DeliveryTag[:min(len(t.DeliveryTag), amqp.MaxTag)]...)
		}
		if l.forward != nil {
			m, inOrder := l.forward.readTag(t.DeliveryTag)
			if !inOrder {
				l.detachWithError(k, errForwardGap)
				return nil
			}
			l.noteNumber(m)
		} else if l.record != nil {
			m, resent := queuelink.ParseNumber(t.DeliveryTag)
			l.noteNumber(m)
			l.resent = resent
		}
	}
	if t.State != nil {
		l.state = t.State.Clone()
	}
	size := len(payload)
	if l.partial != nil {
		size += l.partial.size
	}
	if most := e.maxMessageSize(); most > 0 && uint64(size) > most {
		refusal := &amqp.Error{Condition: amqp.ErrCondMessageSizeExceeded, Description: fmt.Sprintf("the message exceeds the maximum message size of %d bytes", most)}
		l.n.countSent()
		l.n.countRefused(k, l, refusal)
		l.detachWithError(k, refusal)
		return nil
	}
	if l.partial == nil {
		if !t.More {
			l.handleMessage(k, y, t, payload, nil)
			return nil
		}
		l.partial = l.newPartial(k, payload)
	}
	p := l.partial
	l.addFrame(k, y, payload)
	k.clients.noteFrame(k, l.state)
	if t.More || l.detached {
		return nil
	}
	payload = nil
	if p.refusal == nil {
		payload = p.assemble(y)
	}
	if !l.detached {
		l.dropPartial(k)
		l.handleMessage(k, y, t, payload, p)
	}
	return nil
}

// budget returns the source of the link's credit: the budget of its queue, or that of its session
// if it has no queue.
func (l *inLink) budget() *queue.Budget {
	if l.n != nil {
		return &l.n.budget
	}
	return &l.s.budget
}

// countReceived counts one delivery against the link's credit, and sends the outcomes that flow
// control has delayed once the credit is used up. It schedules a flow if the peer has exceeded its
// credit.
func (l *inLink) countReceived(k *core) {
	l.budget().Received(&l.sender, k.elapsed)
	if l.sender.Credit() == 0 {
		l.sendWithheld(k)
	}
	l.watchLimit(k)
	if l.e.Overdrawn() {
		l.s.c.markDirty(k)
		l.e.FlowDue()
	}
}

// returnCredit records that n deliveries are settled, so the peer can get credit for as many again
// if there is space.
func (l *inLink) returnCredit(k *core, n int64) {
	if l.detached {
		return
	}
	l.budget().Settled(&l.sender, n)
	if l.n != nil {
		l.n.schedule(k)
	} else {
		l.grantUnboundCredit(k)
	}
}

// handleMessage passes a complete message to the coordinator, a replication log, a transaction, a
// topic or a queue, or refuses it. A refusal also fails the message's transaction. p is nil if the
// message had one frame, whose payload still belongs to the connection's reader.
func (l *inLink) handleMessage(k *core, y yielder, t *amqp.Transfer, payload []byte, p *partialMessage) {
	l.countReceived(k)
	l.counts.Delivery(t.Settled.V)
	if t.Settled.V && !l.control && l.claimant == "" && l.logPeer == nil {
		k.presettledUntil = k.elapsed + presettledMemory
	}
	l.s.c.delivered = k.elapsed + 1
	id := amqp.Serial(t.DeliveryID.V)
	state := l.state
	l.state = nil
	own, dropped := p != nil, p != nil && p.refusal != nil
	if l.control && !dropped {
		l.handleTxnCommand(k, y, id, t.Settled.V, payload)
		return
	}
	if l.claimant != "" && !dropped {
		l.handleClaims(k, id, t.Settled.V, payload, own)
		return
	}
	tx, unknown := l.s.c.transactionOf(k, state)
	n, refusal := l.n, (*amqp.Error)(nil)
	if guard := l.s.c.guard; dropped {
		n, refusal = p.target, p.refusal
	} else if n == nil {
		n, refusal = l.resolveRecipient(k, payload)
	} else if guard != nil {
		refusal = guard.Message(payload, "")
	}
	n.countSent()
	if refusal == nil {
		refusal = n.checkRole(amqp.RoleSender, false)
	}
	if refusal == nil {
		if n.log != nil {
			refusal = l.handleBridgeRequest(k, n, id, t.Settled.V, tx != nil || unknown != nil, payload)
		} else if unknown != nil && !l.bypassesTransaction(n, state) {
			if !l.dropIfRolledBack(k, n, id, t.Settled.V, state) {
				refusal = unknown
			}
		} else if tx != nil {
			refusal = l.sendInTxn(k, n, id, t.Settled.V, tx, payload, own)
		} else {
			refusal = l.enqueueOrPark(k, n, id, t.Settled.V, payload, own)
		}
	}
	if refusal != nil && n == nil && l.anonymous {
		l.refuseUnroutable(k, id, queuelink.AnonymousMessage{Tag: l.tag, Settled: t.Settled.V, Transacted: state != nil, Reply: isReply(k, payload)}, refusal)
	} else if refusal != nil && state == nil && l.forward == nil && l.canWaitInRouter(k, refusal) {
		n.history().resent++
		l.fence(k)
	} else if refusal != nil {
		l.refuseByPolicy(k, n, id, t.Settled.V, refusal)
	}
	if tx != nil {
		tx.work++
		tx.fail(k, refusal)
		tx.tryCommit(k, y)
	}
}

// resolveRecipient returns the queue for a message on a link that has none: uncreatedQueue if that
// is set, or else the queue that the message's to field names. It may create the queue. The error
// is the refusal for the message, which may come from the guard.
func (l *inLink) resolveRecipient(k *core, payload []byte) (*node, *amqp.Error) {
	if !l.uncreatedQueue.IsZero() {
		return k.findForClient(l.uncreatedQueue, &l.ownAccount)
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
	name, refusal := c.parseName(k, string(to))
	if refusal != nil {
		return nil, refusal
	}
	return k.findOrCreate(name, &l.ownAccount)
}

// cleanUp releases the state of a link that has ended, and rolls back the transactions that depend
// on it. It deletes a delete-on-close queue that the link created. A second call does nothing.
func (l *inLink) cleanUp(k *core, y yielder) {
	if l.detached {
		return
	}
	l.detached = true
	l.s.c.notifyGuardDetach(amqp.RoleSender)
	if l.partial != nil && !l.s.c.uplink { // a router decides itself whether an incomplete message fails its client's transaction
		if t, _ := l.s.c.transactionOf(k, l.state); t != nil {
			t.fail(k, &amqp.Error{Description: queuelink.EndedInMessage})
		}
	}
	l.dropPartial(k)
	k.quotas.Close(&l.linkAccount)
	l.budget().Detach(&l.sender)
	if l.record != nil {
		l.record.linkEnded(k)
	}
	stays := l.binding != nil && l.binding.linkEnded(k, l.end, l.ownAccount.User(), false)
	if n := l.n; n != nil {
		delete(n.senders, &l.sender)
		l.unwatchLimit()
		if l.waypoint {
			n.waypoints.producers--
		}
		n.deleteWithCreator(k, l.createdQueue && !stays)
		n.schedule(k)
	} else {
		delete(l.s.unboundLinks, &l.sender)
	}
	if l.control {
		l.rollBackAll(k, y)
	}
}

// detachWithError cleans the link up and sends a closing detach with e. It fails the transaction of
// a partly received message.
func (l *inLink) detachWithError(k *core, e *amqp.Error) {
	if t, _ := l.s.c.transactionOf(k, l.state); t != nil { // the transaction of a partly received message
		t.fail(k, e)
		defer t.tryCommit(k, neverYield)
	}
	l.cleanUp(k, neverYield)
	l.s.c.markDirty(k)
	l.e.Detach(true, e)
}

// limitOutcome returns the outcome, modified or released, for a message that a full queue refuses
// if its limit policy is not reject.
func (l *inLink) limitOutcome(n *node) amqp.Raw {
	switch {
	case n.q.Definition.Refusal == queue.Modify:
		return stateFailed
	case l.binding != nil:
		return queuelink.ReleasedAtLimit
	}
	return amqp.StateReleased
}

// refuseByPolicy refuses a message for n, which may be nil. At a limit, the queue's limit policy
// selects the outcome.
func (l *inLink) refuseByPolicy(k *core, n *node, id amqp.Serial, settled bool, e *amqp.Error) {
	n.countRefused(k, l, e)
	if settled && n != nil {
		k.presettledLosses.add(k, n, e)
	}
	if l.detached {
		return
	}
	if l.forward != nil {
		l.refuseForwarded(k, id, settled, e)
		return
	}
	if n != nil && e.Condition == amqp.ErrCondResourceLimitExceeded && n.q.Definition.Refusal != queue.Reject {
		l.settleUnaccepted(k, id, settled, l.limitOutcome(n))
		return
	}
	l.reject(k, id, settled, e)
}

// presettledLosses counts the presettled messages that queues have refused. They are lost, because
// their senders get no outcome.
type presettledLosses struct {
	count   uint64
	nextLog int64 // core.elapsed from which the next loss is logged
}

// add counts a presettled message that n has refused, and logs at most one loss a minute.
func (p *presettledLosses) add(k *core, n *node, why *amqp.Error) {
	p.count++
	n.drops().presettled++
	if k.elapsed >= p.nextLog {
		p.nextLog = k.elapsed + 60_000
		k.logIncident(n, problem.MessagesLost, problem.Warning,
			"queue %q: a presettled message is lost: %s (%d lost so far at this broker)", n.q.Definition.Name, why.Description, p.count)
	}
}

// refuseUnroutable rejects a message of an anonymous link for which there is no queue, or detaches
// the link.
func (l *inLink) refuseUnroutable(k *core, id amqp.Serial, m queuelink.AnonymousMessage, refusal *amqp.Error) {
	if err, detach := l.rejections.RoutingError(refusal, m); detach {
		l.s.c.markDirty(k)
		l.e.BeginDetach(err)
		l.returnCredit(k, 1)
	} else {
		l.reject(k, id, m.Settled, err)
	}
}

// isReply reports whether a message is addressed to a dynamic or temporary node.
func isReply(k *core, payload []byte) bool {
	s, err := amqp.WalkMessage(payload, amqp.DepthProperties, true)
	if err != nil {
		return false
	}
	to, _, _ := s.To(payload)
	return bytes.HasPrefix(to, []byte(k.opts.Dynamic.Name)) || bytes.Contains(to, []byte(address.Temporary))
}

// reject rejects a message. It detaches a coordinator link whose source does not support that
// outcome (AMQP 1.0 part 4 §4.2, §4.3).
func (l *inLink) reject(k *core, id amqp.Serial, settled bool, e *amqp.Error) {
	if l.control && l.rejections == queuelink.RejectionsUnsupported && !l.detached {
		l.detachWithError(k, e)
		return
	}
	l.settleUnaccepted(k, id, settled, amqp.AppendRejected(nil, e))
}

// settleUnaccepted settles a message that the broker does not keep, and returns its credit. A
// presettled message is dropped without an outcome.
func (l *inLink) settleUnaccepted(k *core, id amqp.Serial, settled bool, outcome amqp.Raw) {
	if !settled {
		l.counts.Outcome(outcome, 1)
		if c := l.s.c; c.undelivered.Rejects(c.traits, false) {
			outcome = clientrule.Rejection(outcome)
		}
		l.s.settle(k, amqp.RoleReceiver, id, id, outcome)
	}
	l.returnCredit(k, 1)
}

// addAccept adds an outcome to the batch, and merges it with the previous one if their deliveries
// are consecutive.
func (b *batch) addAccept(a pendingAccept) {
	if i := len(b.accepts) - 1; i >= 0 {
		last := &b.accepts[i]
		if last.l == a.l && last.n == a.n && last.last+1 == a.first && len(last.state) == len(a.state) && (len(a.state) == 0 || &last.state[0] == &a.state[0]) {
			last.last = a.last
			return
		}
	}
	b.accepts = append(b.accepts, a)
}

// sendOrWithhold sends the outcome, unless flow control has stopped the queue. A sender with credit
// then waits for it until that credit is revoked. A sender that credit does not stop (an anonymous
// link, or a ByOutcome queue) waits until flow resumes.
func (a *pendingAccept) sendOrWithhold(k *core) {
	l, n := a.l, a.n
	stopped := n != nil && n.log == nil && !l.detached && n.mustStopSenders(k)
	if stopped && !n.flowStopped { // a wildcard subscription that stops its publishers does not notify the topics
		n.updateFlow(k)
		n.schedule(k)
	}
	switch {
	case !stopped, l.isDeparting(k):
	case l.n == nil || n.q.Definition.ByOutcome:
		n.withhold(k, a)
		return
	case l.sender.Credit() > 0:
		l.withheld = append(l.withheld, *a)
		return
	}
	l.sendWithheld(k)
	a.send(k)
}

// sendWithheld sends the outcomes that flow control has delayed.
func (l *inLink) sendWithheld(k *core) {
	withheld := l.withheld
	l.withheld = nil
	for i := range withheld {
		withheld[i].send(k)
	}
}

// send settles the deliveries with a.state, unless they were presettled, and returns their credit.
func (a *pendingAccept) send(k *core) {
	if a.state != nil {
		a.l.counts.Outcome(a.state, uint64(a.last-a.first)+1)
		a.l.s.settle(k, amqp.RoleReceiver, a.first, a.last, a.state)
	}
	a.l.returnCredit(k, int64(a.last-a.first)+1)
}
