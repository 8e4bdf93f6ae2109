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

// parseDischarge returns the request in a message to a coordinator if it is a commit or rollback, and otherwise nil.
func parseDischarge(message []byte) *queuelink.Request {
	if request, err := queuelink.ParseRequest(message); err == nil && !request.Declare {
		return &request
	}
	return nil
}

// mustDeferMessage is mustDeferCommit for a message that has not been queued.
func (c *lockedConn) mustDeferMessage(out *outLink, message []byte) bool {
	return out.pair.toCoordinator && len(c.enlisted) > 0 && c.mustDeferCommit(out, parseDischarge(message))
}

// enlistQueued counts a queued delivery if it is part of a transaction, and notes a command.
func (c *lockedConn) enlistQueued(out *outLink, it *queuedDelivery) {
	if out.pair.toCoordinator {
		if c.queuedCommands == nil {
			c.queuedCommands = map[*outLink]struct{}{}
		}
		c.queuedCommands[out], it.discharge = struct{}{}, parseDischarge(it.data)
		return // a command must not wait for itself
	}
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

// mustDeferCommit reports whether the routed link out leads to a coordinator, and its next message must wait for transactional deliveries on other links. It
// then registers the link, until delistQueued makes it ready.
func (c *lockedConn) mustDeferCommit(out *outLink, discharge *queuelink.Request) bool {
	if !out.pair.toCoordinator || len(c.enlisted) == 0 {
		return false
	}
	in := out.pair.in
	e := c.enlisted[enlistmentKey{session: in.sess}]
	if e == nil && discharge != nil {
		e = c.enlisted[enlistmentKey{conn: in.conn, txn: discharge.ID}]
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

// failCommits follows the end of a link with enlisted deliveries. It ends the links on which their commits wait, so that the broker rolls
// back. A client that commits later has been told of the loss.
func (c *lockedConn) failCommits(out *outLink, b *batch) {
	if out.pair == nil || len(c.enlisted) == 0 {
		return
	}
	lost := map[string]bool{}
	for it := range out.queue.all() {
		if it.enlisted != nil {
			lost[it.enlisted.key.txn] = true
		}
	}
	if len(lost) == 0 {
		return
	}
	for waiting := range c.queuedCommands {
		if waiting.queue.n == 0 {
			delete(c.queuedCommands, waiting)
		} else if !waiting.closed && waiting.pair.in.conn == out.pair.in.conn && waiting.hasCommitOf(lost) {
			c.closeOut(waiting, b)
			b.postOutLinkEnd(event{kind: eventCall, link: &waiting.link, call: func(*core) { waiting.endChain(errWorkLost) }})
		}
	}
}

// endChain detaches both halves of a routed link with an error, unless they have ended. It runs in the core.
func (out *outLink) endChain(err *amqp.Error) {
	if out.own == nil {
		return
	}
	if h, routed := out.own.owner.(*chainHalf); routed {
		for _, half := range [...]*chainHalf{h.other(), h} {
			if !half.lost && !half.detachSent {
				half.sendDetach(true, err)
			}
		}
	}
}

// hasCommitOf reports whether the commit of one of the transactions is queued on a link to a coordinator.
func (out *outLink) hasCommitOf(ids map[string]bool) bool {
	for it := range out.queue.all() {
		if d := it.discharge; d != nil && !d.Fail && ids[d.ID] {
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
