package router

import (
	"cmp"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/budget"
)

// All senders to queues share the connection that leads to a broker. The messages that wait for it are therefore also summed by tenant, or
// by user where there is none. That sum, not the connection's, decides who is slowed down, refused or reclaimed when memory is short.

// backlogOwner returns the owner of the messages that are sent on a broker link with this attach.
func backlogOwner(a *amqp.Attach) string {
	user := queuelink.ParseUser(a.Properties)
	return cmp.Or(queuelink.TenantOf(user), user, "unknown")
}

// backlogOf returns the account by which the queue of a link is judged.
func (lc *lockedConn) backlogOf(out *outLink) *budget.Account {
	if out.backlog != nil {
		return &out.backlog.Account
	}
	return &lc.account
}

// A backlog is the sum for one owner. Its account is not charged, because the connection's is.
type backlog struct {
	budget.Account
	owner string
	links int
}

// joinBacklog makes a sender's broker link count towards its owner. Its queue must be empty.
func (lc *lockedConn) joinBacklog(out *outLink, owner string) {
	if lc.backlogs == nil {
		lc.backlogs = map[string]*backlog{}
	}
	if lc.backlogs[owner] == nil {
		lc.backlogs[owner] = &backlog{Account: budget.Account{Budget: &lc.r.budget}, owner: owner}
	}
	out.backlog = lc.backlogs[owner]
	out.backlog.links++
}

// leaveBacklog undoes joinBacklog for a link whose queue is empty.
func (lc *lockedConn) leaveBacklog(out *outLink) {
	if all := out.backlog; all != nil {
		if all.links--; all.links == 0 {
			delete(lc.backlogs, all.owner)
		}
		out.backlog = nil
	}
}

// isUnrecoverable reports whether no sender will learn that a message was not sent, which waits in a sender's broker link or for a rate
// limit.
func (out *outLink) isUnrecoverable(it *queuedDelivery) bool {
	if out.backlog == nil {
		return it.settled && out.rateLimited.Load()
	}
	return it.settled || (it.copy != nil && !out.queueEnd.relay && it.copy.isOrphan())
}

const notSent = "they had not been sent when the link to their broker ended"

// noteDropped records that a link has dropped unrecoverable messages.
func (lc *lockedConn) noteDropped(out *outLink, count int, why string) {
	switch {
	case count == 0:
	case out.backlog != nil:
		lc.r.NoteFailure(Failure{What: MessagesDropped, Address: out.brokerLink.queue, Count: uint64(count), Reason: why})
	default:
		lc.r.NoteFailure(Failure{What: MessagesDropped, Address: out.target, Count: uint64(count), Reason: "they could not wait any longer for the interior router's rate limit"})
	}
}
