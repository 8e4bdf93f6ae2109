package broker

import (
	"slices"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/internal/payload"
	"qdrouter/broker/internal/quota"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// A forwardSource is the part of an inLink whose sender is a queue with forwardTo (QUEUE 14.3). To keep the order, the link ends at the
// first message that the queue must send again.
type forwardSource struct {
	id       string // of the forwardLink
	hop      uint64 // of the target; see queuelink.HopOf
	origin   uint64 // see queuelink.WithForward
	position uint16 // of the latest delivery
}

// maxForwardRecords bounds the records of one user's forwarding links that have ended. They have no time limit.
const maxForwardRecords = 10_000

var (
	errForwardGap  = &amqp.Error{Condition: queuelink.Unavailable, Description: "a router on the way has refused a message"}
	errTooManyGaps = &amqp.Error{Condition: queuelink.Unavailable, Description: "the target has rejected many messages"}
)

// checkForward returns why the broker cannot serve the attach of a queue that forwards. It returns nil for any other.
func (k *core) checkForward(a *amqp.Attach, bound *bindingRequest) *amqp.Error {
	if _, forwards := queuelink.ParseForward(a.Properties); forwards && bound.resumes {
		return k.requireFormat(5, "the target of a forwardTo") // an older leader would drop the record
	}
	return nil
}

// acceptForward agrees in reply if a link with a record is that of a queue that forwards, and forgets the link that it follows.
func (l *inLink) acceptForward(k *core, a, reply *amqp.Attach, bound *bindingRequest) {
	origin, forwards := queuelink.ParseForward(a.Properties)
	if !forwards || l.n == nil {
		return
	}
	l.forward = &forwardSource{id: bound.LinkID.Binding, hop: queuelink.HopOf(address.Plain(l.n.q.Definition.Name)), origin: origin}
	reply.Properties = queuelink.WithForward(reply.Properties, 0)
	l.record.entry.kind, l.record.account = entryForwarded, quota.NewAccount(l.ownAccount.User())
	for _, id := range bound.Follows {
		if old := k.resume.senders[queuelink.LinkID{Binding: id}]; old != nil && old != l.record && old.isLasting() {
			old.forget(k)
		}
	}
}

// readTag reads the number of a delivery, and reports whether that follows the previous one.
func (s *forwardSource) readTag(tag []byte) (number uint64, ok bool) {
	position, number := queuelink.ParseForwardTag(tag)
	s.position++
	return number, number != 0 && position == s.position
}

// adapt prepares a message that has come to n over path. Its queue has applied its delay, and gives up its own stored copy.
func (s *forwardSource) adapt(k *core, n *node, m *queue.Message, path []byte) {
	m.Durable, m.Annotations = true, nil
	if n.forwards || (n.topic != nil && len(k.forwarders) > 0) {
		payload.ExtendForwardPath(m, path, s.origin, s.hop)
	}
}

// refuseForwarded rejects a message if that is its own fault, and otherwise ends the link.
func (l *inLink) refuseForwarded(k *core, id amqp.Serial, settled bool, e *amqp.Error) {
	if quota.IsTooLarge(e) {
		e = &amqp.Error{Condition: amqp.ErrCondMessageSizeExceeded, Description: "the message alone exceeds a limit: " + e.Description}
	}
	if queuelink.RefusesForNow(e) || l.n.closedToSenders(k) != nil {
		l.detachWithError(k, asTemporary(e, true))
	} else {
		l.reject(k, id, settled, e)
	}
}

// movesFrom returns the queue of this broker from which the link brings messages one at a time, or nil. As with MOVE, such a message needs no
// free space where it gives up as much (QUEUE 14.11).
func (l *inLink) movesFrom(k *core) *node {
	if l.forward == nil {
		return nil
	}
	if from := k.movingLinks[l.forward.id]; from != nil && (from.out == nil || from.out.unsettled == 0 || (from.out.unsettled == 1 && !from.transient)) {
		return from.f.n
	}
	return nil
}

// isMoving reports whether the link moves messages within the broker's store.
func (l *inLink) isMoving(k *core) bool {
	from := l.movesFrom(k)
	return from != nil && from.q.Definition.Durable
}

// lendToMoves gives such links the credit that a full disk withholds.
func (n *node) lendToMoves(k *core) {
	if !k.diskFull || len(k.movingLinks) == 0 || n.flowStopped || n.room(k) == 0 {
		return
	}
	for s, l := range n.senders {
		lent := l.isMoving(k) && n.budget.Lend(s, 1, k.elapsed)
		if lent {
			l.sendCredit(k, false)
		}
	}
}

// isLasting reports whether the record is that of a queue that forwards.
func (r *senderRecord) isLasting() bool { return r.entry.kind == entryForwarded }

// keepLasting keeps such a record without a link. A deleted queue never returns for its record, so the user's oldest give way at
// maxForwardRecords, or at a quarter of a quota.
func (x *resumption) keepLasting(k *core, r *senderRecord) {
	user, most := queuelink.Vouched(r.account.User()), k.quotas.Usable(r.account.User())/4
	for len(x.lasting[user].records) == maxForwardRecords || x.lasting[user].size > most {
		x.lasting[user].records[0].forget(k)
	}
	kept := x.lasting[user]
	x.lasting[user] = lastingRecords{append(kept.records, r), kept.size + r.account.Charged()}
}

// lastingRecords are those of one user, with the bytes that they are charged.
type lastingRecords struct {
	records senderList
	size    int64
}

func (x *resumption) forgetLasting(r *senderRecord) {
	user := queuelink.Vouched(r.account.User())
	kept := x.lasting[user]
	switch i := slices.Index(kept.records, r); {
	case i < 0:
	case len(kept.records) == 1:
		delete(x.lasting, user)
	default:
		x.lasting[user] = lastingRecords{slices.Delete(kept.records, i, i+1), kept.size - r.account.Charged()}
	}
}
