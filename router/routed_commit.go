package router

import (
	"cmp"
	"maps"
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/txn"
)

// A transactional delivery that waits for link credit may be overtaken by other deliveries, but not by the discharge of its transaction. A
// message to a coordinator that the router cannot parse waits until no such delivery from the same session is queued.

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

// mustDeferMessage is mustDeferCommit for a message that has not been queued.
func (c *lockedConn) mustDeferMessage(out *outLink, message []byte) bool {
	return out.pair.toCoordinator && (!c.lostWorkOf(out).IsEmpty() || len(c.enlisted) > 0) && c.mustDeferCommit(out, queuelink.RequestIn(message))
}

// enlistQueued counts a queued delivery if it is part of a transaction, and parses a command.
func (c *lockedConn) enlistQueued(out *outLink, it *queuedDelivery) {
	if it.enlisted = c.enlistDelivery(out, it.state); out.pair.toCoordinator {
		it.command = queuelink.RequestIn(it.data)
	}
}

// enlistDelivery counts a delivery with a state that waits in a routed link or its lane. It returns nil unless that is the work of a
// transaction. A command is none, or it would wait for itself.
func (c *lockedConn) enlistDelivery(out *outLink, state amqp.Raw) *enlistment {
	if state == nil || !isTransactional(state) || out.pair.toCoordinator {
		return nil
	}
	id, _ := queuelink.ParseState(state)
	c.enlist(enlistmentKey{session: out.pair.in.sess})
	return c.enlist(enlistmentKey{conn: out.pair.in.conn, txn: id})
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

// delist undoes enlistDelivery, which has returned enlisted. After the last delivery, the waiting commits may be sent.
func (c *lockedConn) delist(out *outLink, enlisted *enlistment) {
	if enlisted == nil {
		return
	}
	for _, e := range [...]*enlistment{enlisted, c.enlisted[enlistmentKey{session: out.pair.in.sess}]} {
		if e.queued--; e.queued == 0 {
			delete(c.enlisted, e.key)
			c.readyCommits = slices.AppendSeq(c.readyCommits, maps.Keys(e.commits))
		}
	}
}

// mustDeferCommit reports whether the routed link out leads to a coordinator, and its next message must wait for transactional deliveries
// on other links. It then registers the link, until delist makes it ready.
func (c *lockedConn) mustDeferCommit(out *outLink, command *queuelink.Request) bool {
	if !out.pair.toCoordinator {
		return false
	}
	in, lost := out.pair.in, c.lostWorkOf(out)
	key := enlistmentKey{session: in.sess}
	switch {
	case command == nil:
	case command.Declare:
		return false
	case !command.Fail && lost.Reason(command.ID) != "":
		c.r.postCall(func(r *core) { r.refuseCommit(out, command.ID) })
		return true
	default:
		lost.Remove(command.ID)
		key = enlistmentKey{conn: in.conn, txn: command.ID}
	}
	e := c.enlisted[key]
	if e == nil {
		return false
	}
	if c.forgetCommit(out); e.commits == nil {
		e.commits = map[*outLink]struct{}{}
	}
	e.commits[out], out.pair.awaited = struct{}{}, e
	return true
}

// lostWork has the transactions of another connection whose queued deliveries have been dropped on this one. Their broker knows nothing of
// that. It lasts as long as that connection has a link to a coordinator here.
type lostWork struct {
	txn.Failures
	links int
}

// noteLateWork records the transaction, if any, of a delivery that a routed link will not send. It ignores other links.
func (c *lockedConn) noteLateWork(out *outLink, state amqp.Raw) {
	if out.pair == nil {
		return
	}
	if w := c.lostWork[out.pair.in.conn]; w != nil && isTransactional(state) {
		id, _ := queuelink.ParseState(state)
		w.Add(id, workLost)
	}
}

// lostWorkOf returns the record for a link to a coordinator, which joins it at its first message.
func (c *lockedConn) lostWorkOf(out *outLink) *lostWork {
	p := out.pair
	if p.lostWork == nil {
		if c.lostWork == nil {
			c.lostWork = map[*Conn]*lostWork{}
		}
		p.lostWork = cmp.Or(c.lostWork[p.in.conn], &lostWork{})
		c.lostWork[p.in.conn] = p.lostWork
		p.lostWork.links++
	}
	return p.lostWork
}

// noteLostWork records the transactions of the deliveries that a closing routed link has not sent.
func (c *lockedConn) noteLostWork(out *outLink) {
	p := out.pair
	w := c.lostWork[p.in.conn]
	if w == nil {
		return
	}
	for it := range out.queue.all() {
		if it.enlisted != nil {
			w.Add(it.enlisted.key.txn, workLost)
		}
	}
	if p.lostWork != nil {
		if w.links--; w.links == 0 {
			delete(c.lostWork, p.in.conn)
		}
	}
}

// refuseCommit ends a link to a coordinator instead of sending a commit whose work is lost, so that the broker rolls back.
func (r *core) refuseCommit(out *outLink, id string) {
	r.withConnLocked(out.conn, func(c *lockedConn, b *batch) {
		out.pair.lostWork.Remove(id)
		c.closeOut(out, b)
	})
	if out.own == nil {
		return
	}
	if h, routed := out.own.owner.(*chainHalf); routed {
		for _, half := range [...]*chainHalf{h.other(), h} {
			if !half.lost && !half.detachSent {
				half.sendDetach(true, errWorkLost)
			}
		}
		h.link.sendPendingDetach() // of a client that has left
	}
}

const workLost = "a message of the transaction was refused, or its link ended before it was sent"

var errWorkLost = &amqp.Error{Condition: queuelink.Rollback, Description: workLost}

func (c *lockedConn) sendReadyCommits(b *batch) {
	for len(c.readyCommits) > 0 {
		list := c.readyCommits
		c.readyCommits = nil
		for _, out := range list {
			if !out.closed {
				c.sendQueued(out, b)
			}
		}
	}
}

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
