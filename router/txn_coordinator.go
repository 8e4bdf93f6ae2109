package router

import (
	"fmt"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/txn"
)

// A coordinator serves a client's link to the transaction coordinator. The core owns it.
type coordinator struct {
	core         *core
	conn         *Conn
	link         *link
	transactions *txn.Client
	requests     []*coordinatorRequest // the declares and discharges that are not answered yet, oldest first
	closed       bool
}

// A coordinatorRequest is a declare or a discharge. Requests are answered in order: Qpid JMS sends
// the next declare right behind a discharge, and relies on that.
type coordinatorRequest struct {
	*Request
	answer  amqp.Raw    // the outcome to send to the client; nil until it is known
	failure *amqp.Error // why a commit has failed, or nil
}

var coordinatorKey = address.NewKey(address.Local, queuelink.Coordinator)

// attachCoordinator creates a coordinator for the client's link l, routes the link's messages to
// it, and answers the attach a.
func (co *core) attachCoordinator(l *link, a *amqp.Attach) {
	x := &coordinator{core: co, conn: l.conn, link: l}
	l.in.toCoordinator = true
	inbox := newEntry(coordinatorKey, Closest)
	inbox.pinned = true
	inbox.subs = []*subscriber{{addr: inbox, handler: func(q *Request) {
		if !co.postCall(func(*core) { x.handleRequest(q) }) {
			q.Settle(amqp.StateReleased)
		}
	}}}
	inbox.endpoint = &endpoint{
		credit: l.in.capacity,
		attached: func(*core, *link) {
			lc := l.conn.lock()
			x.transactions = lc.ensureTransactions().own
			lc.unlock()
			x.transactions.AddCoordinators(1)
		},
		// Requests that arrived before the detach are already in the core's queue.
		detached: func(co *core, _ *link) { co.postCall(func(*core) { x.close() }) },
	}
	co.storeForwarding(inbox)
	own := *a
	own.Coordinator = &amqp.Coordinator{Capabilities: queuelink.CoordinatorCapabilities}
	co.answerAttach(l, &own, inbox, nil)
}

// takeOverCoordinator replaces a routed link to an embedded broker's coordinator with the router's
// own coordinator, which alone sees all the work of a transaction.
func (x *linkChain) takeOverCoordinator() {
	near := x.near.link.link
	x.far.link.Detach(true, nil)
	near.own = nil
	near.conn.lock()
	near.pair = nil
	near.in.credit.ClearBalance()
	near.amqp.Choked = false
	near.amqp.Allow(0, false)
	near.conn.unlock()
	x.core.attachCoordinator(near, x.attach)
	x.core.scheduleFlush(near.conn)
}

// handleRequest handles a declare or a discharge from the client.
func (x *coordinator) handleRequest(q *Request) {
	req := &coordinatorRequest{Request: q}
	x.requests = append(x.requests, req)
	request, err := queuelink.ParseRequest(q.Message)
	if err != nil {
		x.answerRequest(req, amqp.AppendRejected(nil, err))
		return
	}
	lc := x.conn.lock()
	open := x.transactions.Len()
	t, _ := lc.findTransaction(request.ID)
	var answer amqp.Raw
	switch {
	case request.Declare && (open >= queuelink.MaxTransactions || x.closed):
		answer = rejection(amqp.ErrCondResourceLimitExceeded, fmt.Sprintf("%d transactions are open on this connection", open))
	case request.Declare:
		t = &transaction{coordinator: x}
		t.Transaction = x.transactions.Declare(t)
		answer = queuelink.Declared([]byte(t.ID()))
	case t == nil || t.coordinator != x || t.Sealed():
		answer = rejection(queuelink.UnknownID, "there is no such transaction on this link")
	default:
		t.Seal(request.Fail)
	}
	x.conn.unlock()
	if answer != nil {
		x.answerRequest(req, answer)
		return
	}
	t.request = req
	t.Discharge(t.checkDeferred())
}

// answerRequest records the answer to a request, and sends all answers that no earlier request
// holds back. A failed commit detaches the link instead if the client expects that, and so does any
// error if its source does not support rejections.
func (x *coordinator) answerRequest(req *coordinatorRequest, state amqp.Raw) {
	req.answer = state
	for len(x.requests) > 0 && x.requests[0].answer != nil {
		first := x.requests[0]
		x.requests[0], x.requests = nil, x.requests[1:]
		if first.failure != nil && x.conn.remote.Load().traits.FailsByDetach {
			x.detach(first.failure)
		} else if x.link.in.rejections == queuelink.RejectionsUnsupported {
			if err, _ := amqp.DecodeRejected(first.answer); err != nil {
				x.detach(err)
			}
		}
		first.Settle(first.answer)
	}
}

// detach ends the link with an error instead of answering the outstanding requests.
func (x *coordinator) detach(err *amqp.Error) {
	l := x.link
	if l.removed {
		return
	}
	x.closed = true
	x.core.withConnLocked(x.conn, func(lc *lockedConn, b *batch) {
		lc.orphanDeliveries(l.in, b)
		l.amqp.TellAnswer = true
		l.amqp.Detach(true, err)
	})
	x.core.unbindLink(l, "Link detached", nil)
}

// close marks the coordinator as closed and rolls back the transactions that the client has left
// open. It closes the connection's control links if they are now unused.
func (x *coordinator) close() {
	x.closed = true
	var abandoned []*transaction
	lc := x.conn.lock()
	for open := range x.transactions.All {
		if t := open.(*transaction); t.coordinator == x && !t.Sealed() {
			if lc.isDismissed() {
				t.Excuse()
			}
			t.Seal(true)
			abandoned = append(abandoned, t)
		}
	}
	x.conn.unlock()
	for _, t := range abandoned {
		t.Discharge("")
	}
	x.transactions.AddCoordinators(-1)
}
