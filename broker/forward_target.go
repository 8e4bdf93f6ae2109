package broker

import (
	"fmt"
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
	user     string // whose quotas apply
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
	l.forward, reply.Properties = &forwardSource{user: l.ownAccount.User(), origin: origin}, queuelink.WithForward(reply.Properties, 0)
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
func (s *forwardSource) adapt(k *core, n *node, m *queue.Message, path []byte) *amqp.Error {
	d := n.q.Definition
	m.Durable, m.Annotations = true, nil
	if n.forwards || (n.topic != nil && len(k.forwarders) > 0) {
		payload.ExtendForwardPath(m, path, s.origin, queuelink.HopOf(address.Plain(d.Name)))
	}
	return s.checkSize(k, n, int64(m.Size))
}

// checkSize returns the rejection of a message that is too large for n, however empty that is. s may be nil.
func (s *forwardSource) checkSize(k *core, n *node, size int64) *amqp.Error {
	if s == nil {
		return nil
	}
	d := n.q.Definition
	limit, setting := k.quotas.Usable(s.user)/8*7, "the memory quota (maxMemory, maxMemoryPerUser, maxMemoryPerTenant) at" // the link takes some too
	if d.MaxSize > 0 && d.MaxSize < limit {
		limit, setting = d.MaxSize, "the maxSize of"
	}
	if size <= limit {
		return nil
	}
	return &amqp.Error{Condition: amqp.ErrCondMessageSizeExceeded, Description: fmt.Sprintf("the message has %d bytes, and %s %q allows %d", size, setting, d.Name, limit)}
}

// refuseForwarded rejects a message if that is its own fault, and otherwise ends the link.
func (l *inLink) refuseForwarded(k *core, id amqp.Serial, settled bool, e *amqp.Error) {
	if queuelink.RefusesForNow(e) || l.n.closedToSenders(k) != nil {
		l.detachWithError(k, asTemporary(e, true))
	} else {
		l.reject(k, id, settled, e)
	}
}

// isLasting reports whether the record is that of a queue that forwards.
func (r *senderRecord) isLasting() bool { return r.entry.kind == entryForwarded }

// keepLasting keeps such a record without a link. A deleted queue never returns for its record, so the user's oldest give way at
// maxForwardRecords, or at a quarter of a quota.
func (x *resumption) keepLasting(k *core, r *senderRecord) {
	user, size := queuelink.Vouched(r.account.User()), int64(0)
	for _, earlier := range x.lasting[user] {
		size += earlier.account.Charged()
	}
	for len(x.lasting[user]) > 0 && (len(x.lasting[user]) == maxForwardRecords || size > k.quotas.Usable(r.account.User())/4) {
		oldest := x.lasting[user][0]
		size -= oldest.account.Charged()
		oldest.forget(k)
	}
	x.lasting[user] = append(x.lasting[user], r)
}

func (x *resumption) forgetLasting(r *senderRecord) {
	user := queuelink.Vouched(r.account.User())
	x.lasting[user] = slices.DeleteFunc(x.lasting[user], func(other *senderRecord) bool { return other == r })
	if len(x.lasting[user]) == 0 {
		delete(x.lasting, user)
	}
}
