package router

import (
	"bytes"
	"maps"
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A transactional delivery that waits for link credit may be overtaken by other deliveries, but not by the commit. Messages to a
// coordinator therefore wait until no such delivery from the same session is queued, and a discharge also for those of its transaction from
// other sessions.

// An enlistmentKey names a client's session, or a transaction of its connection.
type enlistmentKey struct {
	session *session
	conn    *Conn
	txn     string
}

// An enlistment counts the transactional deliveries of its key that are queued on a connection.
type enlistment struct {
	key     enlistmentKey
	queued  int
	commits map[*outLink]struct{} // links to coordinators that wait for them
}

// enlistQueued counts a queued delivery if it is part of a transaction.
func (c *lockedConn) enlistQueued(out *outLink, it *queuedDelivery) {
	if it.state == nil || !isTransactional(it.state) {
		return
	}
	id, _ := queuelink.ParseState(it.state)
	c.enlist(enlistmentKey{session: out.pair.in.sess})
	it.enlisted = c.enlist(enlistmentKey{conn: out.pair.in.conn, txn: id})
}

func (c *lockedConn) enlist(key enlistmentKey) *enlistment {
	if c.enlisted == nil {
		c.enlisted = map[enlistmentKey]*enlistment{}
	}
	e := c.enlisted[key]
	if e == nil {
		e = &enlistment{key: key}
		c.enlisted[key] = e
	}
	e.queued++
	return e
}

// delistQueued uncounts a delivery that has left the queue. After the last one, the waiting commits may be sent.
func (c *lockedConn) delistQueued(out *outLink, it *queuedDelivery) {
	if it.enlisted == nil {
		return
	}
	for _, e := range [...]*enlistment{it.enlisted, c.enlisted[enlistmentKey{session: out.pair.in.sess}]} {
		if e.queued--; e.queued == 0 {
			delete(c.enlisted, e.key)
			c.readyCommits = slices.AppendSeq(c.readyCommits, maps.Keys(e.commits))
		}
	}
}

// mustDeferCommit reports whether out leads to a coordinator, and its next message must wait for transactional deliveries on other links. It
// then registers the link, until delistQueued makes it ready.
func (c *lockedConn) mustDeferCommit(out *outLink, message []byte) bool {
	if out.pair == nil || !out.pair.toCoordinator || len(c.enlisted) == 0 {
		return false
	}
	in := out.pair.in
	e := c.enlisted[enlistmentKey{session: in.sess}]
	if request, err := queuelink.ParseRequest(message); e == nil && err == nil && !request.Declare {
		e = c.enlisted[enlistmentKey{conn: in.conn, txn: request.ID}]
	}
	if e == nil {
		return false
	}
	if c.forgetCommit(out); e.commits == nil {
		e.commits = map[*outLink]struct{}{}
	}
	e.commits[out], out.pair.awaited = struct{}{}, e
	return true
}

// failCommits calls failCommit for the transactions whose deliveries are queued on a link that is closing.
func (c *lockedConn) failCommits(out *outLink, b *batch) {
	if out.pair == nil || len(c.enlisted) == 0 {
		return
	}
	lost := map[*enlistment]bool{nil: true}
	for it := range out.queue.all() {
		if !lost[it.enlisted] {
			lost[it.enlisted] = true
			c.failCommit(out, it.enlisted, b)
		}
	}
}

// failCommit follows the loss of an enlisted delivery. If the commit of its transaction waits, it ends that link, so that the broker rolls
// back. Otherwise a later commit is vetoed.
func (c *lockedConn) failCommit(out *outLink, e *enlistment, b *batch) {
	waiting := slices.AppendSeq(slices.Collect(maps.Keys(e.commits)), maps.Keys(c.enlisted[enlistmentKey{session: out.pair.in.sess}].commits))
	if i := slices.IndexFunc(waiting, func(l *outLink) bool { return l.hasCommitOf(e.key.txn) }); i >= 0 {
		coordinator := waiting[i]
		c.closeOut(coordinator, b)
		b.postOutLinkEnd(event{kind: eventCall, link: &coordinator.link, call: func(r *core) { r.detachReceiver(coordinator, errWorkLost) }})
	} else if !c.dead { // or the transaction has ended with the connection
		b.post(event{kind: eventCall, call: func(*core) {
			client := e.key.conn.lock()
			defer client.unlock()
			client.failForeign(e.key.txn, errWorkLost.Description)
		}})
	}
}

// hasCommitOf reports whether the commit of a transaction is queued on an open link to a coordinator.
func (out *outLink) hasCommitOf(id string) bool {
	for it := range out.queue.all() {
		if request, err := queuelink.ParseRequest(it.data); !out.closed && err == nil && request.ID == id && !request.Fail {
			return true
		}
	}
	return false
}

var errWorkLost = &amqp.Error{Condition: queuelink.Rollback, Description: "a link ended before it had sent the messages of the transaction"}

// forgetCommit undoes mustDeferCommit.
func (c *lockedConn) forgetCommit(out *outLink) {
	if e := out.pair.awaited; e != nil {
		delete(e.commits, out)
	}
}

// The outcomes of a declare or discharge whose routed link has ended. Proton takes released and modified for success.
var (
	stateCommandUnsent  = rejection(queuelink.Rollback, "the link to the coordinator was lost before this request was sent")
	stateCommandInDoubt = rejection(queuelink.InDoubt, "the link to the coordinator was lost before its answer, so a commit may have taken effect")
)

// awaitsDetach reports whether the client would take the outcome for a rollback. The detach that follows fails its request instead.
func (c *lockedConn) awaitsDetach(d *delivery, state amqp.Raw) bool {
	p := d.in.pair
	return p != nil && p.toCoordinator && bytes.Equal(state, stateCommandInDoubt) && queuelink.FailsByDetach(c.remote.Load().properties)
}
