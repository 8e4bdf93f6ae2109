package router

import (
	"cmp"
	"maps"
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/txn"
)

// A transactional delivery that waits for link credit may be overtaken by other deliveries, but not
// by the discharge of its transaction. A message to a coordinator that the router cannot parse
// waits until no such delivery from the same session is queued.

// An enlistmentKey selects transactional deliveries: either all from one incoming session, or those
// of one transaction on an incoming connection.
type enlistmentKey struct {
	session *session
	conn    *Conn
	txn     string
}

// An enlistment keeps a discharge from overtaking its transaction's messages. It counts the
// deliveries that match its key and are queued on an outgoing connection.
type enlistment struct {
	key     enlistmentKey
	queued  int
	commits map[*outLink]struct{} // coordinator links that wait until queued is 0
}

// mustDeferMessage reports whether a new message to a coordinator must wait for transactional
// deliveries on other links; see mustDeferCommit.
func (lc *lockedConn) mustDeferMessage(out *outLink, message []byte) bool {
	return out.pair.toCoordinator && (!lc.lostWorkOf(out).IsEmpty() || len(lc.enlisted) > 0) && lc.mustDeferCommit(out, queuelink.RequestIn(message))
}

// enlistQueued counts a queued delivery if it is part of a transaction. On a link to a coordinator,
// it parses the declare or discharge into it.command.
func (lc *lockedConn) enlistQueued(out *outLink, it *queuedDelivery) {
	if it.enlisted = lc.enlistDelivery(out, it.state); out.pair.toCoordinator {
		it.command = queuelink.RequestIn(it.data)
	}
}

// enlistDelivery counts a transactional delivery that waits in a routed link or its lane, and
// returns its transaction's enlistment. It returns nil for any other delivery, and for a message to
// a coordinator, which would otherwise wait for itself.
func (lc *lockedConn) enlistDelivery(out *outLink, state amqp.Raw) *enlistment {
	if state == nil || !isTransactional(state) || out.pair.toCoordinator {
		return nil
	}
	id, _ := queuelink.ParseState(state)
	lc.enlist(enlistmentKey{session: out.pair.in.sess})
	return lc.enlist(enlistmentKey{conn: out.pair.in.conn, txn: id})
}

func (lc *lockedConn) enlist(key enlistmentKey) *enlistment {
	if lc.enlisted == nil {
		lc.enlisted = map[enlistmentKey]*enlistment{}
	}
	e := lc.enlisted[key]
	if e == nil {
		e = &enlistment{key: key}
		lc.enlisted[key] = e
	}
	e.queued++
	return e
}

// delist stops counting a queued transactional delivery, given the result of enlistDelivery. When
// its transaction has no deliveries left, its waiting commits become ready to send.
func (lc *lockedConn) delist(out *outLink, enlisted *enlistment) {
	if enlisted == nil {
		return
	}
	for _, e := range [...]*enlistment{enlisted, lc.enlisted[enlistmentKey{session: out.pair.in.sess}]} {
		if e.queued--; e.queued == 0 {
			delete(lc.enlisted, e.key)
			lc.readyCommits = slices.AppendSeq(lc.readyCommits, maps.Keys(e.commits))
		}
	}
}

// mustDeferCommit reports whether the routed link out leads to a coordinator, and its next message
// must wait for transactional deliveries on other links. It then registers the link, until delist
// makes it ready.
func (lc *lockedConn) mustDeferCommit(out *outLink, command *queuelink.Request) bool {
	if !out.pair.toCoordinator {
		return false
	}
	in, lost := out.pair.in, lc.lostWorkOf(out)
	key := enlistmentKey{session: in.sess}
	switch {
	case command == nil:
	case command.Declare:
		return false
	case !command.Fail && lost.Reason(command.ID) != "":
		lc.r.postCall(func(co *core) { co.refuseCommit(out, command.ID) })
		return true
	default:
		lost.Remove(command.ID)
		key = enlistmentKey{conn: in.conn, txn: command.ID}
	}
	e := lc.enlisted[key]
	if e == nil {
		return false
	}
	if lc.forgetCommit(out); e.commits == nil {
		e.commits = map[*outLink]struct{}{}
	}
	e.commits[out], out.pair.awaited = struct{}{}, e
	return true
}

// lostWork keeps a broker from committing an incomplete transaction. It lists the transactions of
// one incoming connection that have had a queued delivery dropped on this outgoing connection,
// which the broker cannot know. It exists while the incoming connection has a coordinator link that
// leads here.
type lostWork struct {
	txn.Failures
	links int
}

// noteLateWork prevents the commit of the transaction, if any, of a delivery that a routed link
// will not send. It ignores other links.
func (lc *lockedConn) noteLateWork(out *outLink, state amqp.Raw) {
	if !out.isRouted() {
		return
	}
	if w := lc.lostWork[out.pair.in.conn]; w != nil && isTransactional(state) {
		id, _ := queuelink.ParseState(state)
		w.Add(id, workLost)
	}
}

// lostWorkOf returns the record of the transactions that a coordinator link must not commit,
// because their deliveries were dropped. The first call for a link creates the record if necessary,
// and counts the link in it.
func (lc *lockedConn) lostWorkOf(out *outLink) *lostWork {
	p := out.pair
	if p.lostWork == nil {
		if lc.lostWork == nil {
			lc.lostWork = map[*Conn]*lostWork{}
		}
		p.lostWork = cmp.Or(lc.lostWork[p.in.conn], &lostWork{})
		lc.lostWork[p.in.conn] = p.lostWork
		p.lostWork.links++
	}
	return p.lostWork
}

// noteLostWork prevents the commit of the transactions whose deliveries a closing routed link has
// not sent.
func (lc *lockedConn) noteLostWork(out *outLink) {
	p := out.pair
	w := lc.lostWork[p.in.conn]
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
			delete(lc.lostWork, p.in.conn)
		}
	}
}

// refuseCommit ends a link to a coordinator instead of sending a commit whose work is lost, so that
// the broker rolls back.
func (co *core) refuseCommit(out *outLink, id string) {
	co.withConnLocked(out.conn, func(lc *lockedConn, b *batch) {
		out.pair.lostWork.Remove(id)
		lc.closeOut(out, b)
	})
	if !out.hasOwner() {
		return
	}
	if h, routed := out.own.owner.(*chainHalf); routed {
		for _, half := range [...]*chainHalf{h.other(), h} {
			if !half.lost && !half.detachSent {
				half.sendDetach(true, errWorkLost)
			}
		}
		h.link.sendPendingDetach() // a client that has left may have a detach waiting
	}
}

const workLost = "a message of the transaction was refused, or its link ended before it was sent"

var errWorkLost = &amqp.Error{Condition: queuelink.Rollback, Description: workLost}

func (lc *lockedConn) sendReadyCommits(b *batch) {
	for len(lc.readyCommits) > 0 {
		list := lc.readyCommits
		lc.readyCommits = nil
		for _, out := range list {
			if !out.closed {
				lc.sendQueued(out, b)
			}
		}
	}
}

// forgetCommit cancels the wait of a coordinator link for queued transactional deliveries, which
// mustDeferCommit has started.
func (lc *lockedConn) forgetCommit(out *outLink) {
	if e := out.pair.awaited; e != nil {
		delete(e.commits, out)
	}
}

// The outcomes of a declare or discharge whose routed link has ended. Proton takes released and
// modified for success.
var (
	stateCommandUnsent  = rejection(queuelink.Rollback, "the link to the coordinator was lost before this request was sent")
	stateCommandInDoubt = rejection(queuelink.InDoubt, "the link to the coordinator was lost before its answer, so a commit may have taken effect")
)
