package router

import (
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/txn"
)

// This file connects package txn to the router.

// connTransactions holds the open transactions of one connection: those declared at the router's
// own coordinator, and those declared at external brokers.
type connTransactions struct {
	own      *txn.Client
	external txn.External[*linkPair, sendID]
}

func (lc *lockedConn) ensureTransactions() *connTransactions {
	if lc.transactions == nil {
		lc.transactions = &connTransactions{own: txn.NewClient(&lc.mu)}
	}
	return lc.transactions
}

// A transaction is the router's state for a transaction that a client has declared at the router's
// coordinator. It implements txn.Host for the embedded txn.Transaction, which makes the decisions.
// The connection's lock guards it until it is sealed, at the start of its discharge.
type transaction struct {
	*txn.Transaction
	coordinator *coordinator
	streamed    map[*inLink]queuelink.Host // where the latest streamed message of each link goes
	deferred    []*deferredMessage
	charged     int                 // bytes charged to the connection for the deferred messages
	request     *coordinatorRequest // the client's discharge; nil if the client has detached instead
	workWait    workWait
	// late holds the dispositions that the client has sent after its commit. The connection's lock
	// guards it, also during the discharge.
	late map[sendID]lateDisposition

	// shards keeps the transaction's consumers at one shard of their queue. The connection's lock
	// guards it, also during the discharge.
	shards shardWork
}

// decider returns the embedded txn.Transaction, which decides whether and how t commits. It returns
// nil if t is nil.
func (t *transaction) decider() *txn.Transaction {
	if t == nil {
		return nil
	}
	return t.Transaction
}

// findTransaction returns the connection's transaction with an id, or nil. ofRouter reports whether
// the id is of the kind that routers declare.
func (lc *lockedConn) findTransaction(id string) (t *transaction, ofRouter bool) {
	_, ofRouter = queuelink.ClientOf(id)
	if lc.transactions != nil {
		t, _ = lc.transactions.own.Find(id).(*transaction)
	}
	return t, ofRouter
}

// addWork adds to t a message or acknowledgement that uses the broker link via, and reports whether
// it may be sent.
func (lc *lockedConn) addWork(t *transaction, via *brokerLink, b *batch) bool {
	return lc.applyWork(t.Transaction, via.queueHost, t.AddWork(via.queueHost, via.queue, via), b)
}

// addRoutedWork adds to t a message or acknowledgement that reaches an embedded queue through a
// link route, and reports whether it may be sent.
func (lc *lockedConn) addRoutedWork(t *transaction, host queuelink.Host, queue string, b *batch) bool {
	return lc.applyWork(t.Transaction, host, t.AddWork(host, address.Plain(queue), nil), b)
}

// addAwaitedWork adds to t a message or acknowledgement that has waited for a broker link, and
// reports whether it may be sent. It runs in the core.
func (lc *lockedConn) addAwaitedWork(t *txn.Transaction, via *brokerLink, b *batch) bool {
	return lc.applyWork(t, via.queueHost, t.AddAwaited(via.queueHost, via), b)
}

func (lc *lockedConn) applyWork(t *txn.Transaction, host queuelink.Host, w txn.Work, b *batch) bool {
	if w.Reach {
		b.post(event{kind: eventCall, call: func(*core) { t.Reach(host) }})
	}
	return w.Send
}

// resumeCommits continues the discharges of a connection after one of its links has attached or
// failed.
func (co *core) resumeCommits(c *Conn) {
	lc := c.lock()
	all := lc.transactions
	lc.unlock()
	if all != nil {
		all.own.Resume()
	}
}

func (t *transaction) After(d time.Duration, f func()) func() {
	return t.coordinator.core.after(d, f).Stop
}

func (t *transaction) Warnf(format string, args ...any) {
	t.coordinator.core.warnOfIrregularity(format, args...)
}

func (t *transaction) HostsOf(queue string) []queuelink.Host {
	co := t.coordinator.core
	if q := co.catalog.Lookup(queue); q != nil {
		return co.catalog.OnlineHosts(q, queue, false)
	}
	return nil
}

func (t *transaction) Dial(at queuelink.Address, control *txn.Control) txn.Link {
	co := t.coordinator.core
	call := &brokerCall{attached: control.Attached, settled: control.Answer, failed: control.Fail}
	a := &amqp.Attach{Role: amqp.RoleSender, Source: &amqp.Source{}, Target: &amqp.Target{Address: amqp.Some(at.String())}}
	if call.start(co, co.routeTo(at.Host), t.coordinator.link.sess, a) != nil {
		return nil
	}
	call.watch(at.Host)
	return call
}

// Waiting reports progress to the brokers of the session's consumers every progressInterval, for as
// long as still returns true. Their unsettled messages then do not become overdue while the client
// waits for the discharge.
func (t *transaction) Waiting(still func() bool) {
	x := t.coordinator
	x.core.after(time.Duration(progressInterval), func() {
		if !still() || x.closed {
			return
		}
		x.core.withConnLocked(x.conn, func(_ *lockedConn, b *batch) {
			if sess := x.link.sess; sess.resume != nil && b.now-sess.resume.reportedAt >= progressInterval {
				b.reportAllWaiting(sess, nil)
			}
		})
		t.Waiting(still)
	})
}

// Done completes the transaction's deferred work, and answers the client's discharge. A rollback
// that the client has requested is accepted whatever the result is.
func (t *transaction) Done(committed bool, err *amqp.Error) {
	x := t.coordinator
	t.applyLateDispositions()
	t.endShardWork(committed)
	x.core.endDeferred(x.conn, t, committed)
	switch {
	case t.request == nil:
	case err == nil || t.RollingBack():
		x.answerRequest(t.request, amqp.StateAccepted)
	default:
		t.request.failure = err
		x.answerRequest(t.request, amqp.AppendRejected(nil, err))
	}
}

// Unblock makes the router retry the connection's messages that it is buffering for their queues.
// It implements txn.Host.
func (t *transaction) Unblock() {
	t.coordinator.core.postCall(func(*core) {
		lc := t.coordinator.conn.lock()
		defer lc.unlock()
		lc.outboxes.ReviewWaiting()
	})
}

// Queue returns the name of the queue that the link leads to. It implements txn.Path.
func (bl *brokerLink) Queue() string { return bl.queue }

// Status reports whether the link to the broker is still attaching, and the error with which it has
// failed, if any. It implements txn.Path.
func (bl *brokerLink) Status() (attaching bool, failure *amqp.Error) {
	return !bl.up && !bl.ended, bl.failure
}
