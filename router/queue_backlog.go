package router

import (
	"cmp"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/budget"
	"qdrouter/router/internal/incident"
)

// All senders to queues share the connection that leads to a broker, so that connection's memory
// account cannot show which sender is responsible for a backlog. The waiting messages are therefore
// also summed by owner: the tenant, or the user if there is no tenant. When memory is short, the
// owner's sum decides whose messages are slowed down, refused or reclaimed.

// backlogOwner returns the tenant or user who is charged for the messages that wait on a link to a
// broker, given the link's attach.
func backlogOwner(a *amqp.Attach) string {
	user := queuelink.ParseUser(a.Properties)
	return cmp.Or(queuelink.TenantOf(user), user, "unknown")
}

// backlogOf returns the account that memory limits are checked against for a link's queued
// messages: the owner's backlog for a sender's broker link, and otherwise the connection's account.
func (lc *lockedConn) backlogOf(out *outLink) *budget.Account {
	if out.backlog != nil {
		return &out.backlog.Account
	}
	return &lc.account
}

// A backlog sums the bytes that one tenant or user has queued on a shared connection towards a
// broker, so that a memory shortage slows only the senders that cause it. It adds nothing to the
// router's budget, because the connection's account is charged for the same bytes.
type backlog struct {
	budget.Account
	owner string
	links int
}

// isCongestedFor reports whether the connection holds more than its share of a tight budget. The
// messages that wait for queues count only for a sender to a queue, because no other waits behind them.
func (c *Conn) isCongestedFor(in *inLink) bool {
	return c.account.OverShare() && (in.usesQueue() || c.account.Used.Load()-c.inBacklogs.Load() > c.r.budget.Share())
}

// joinBacklog makes the messages that wait on a sender's link to a broker count towards the total
// of owner, a tenant or user. The link's queue must be empty.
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

// leaveBacklog stops attributing a link's waiting messages to a tenant or user, and drops their
// total with its last link. The link's queue must be empty.
func (lc *lockedConn) leaveBacklog(out *outLink) {
	if all := out.backlog; all != nil {
		if all.links--; all.links == 0 {
			delete(lc.backlogs, all.owner)
		}
		out.backlog = nil
	}
}

// isUnrecoverable reports whether a queued message would be lost without its sender's knowledge if
// it were dropped. It considers only messages that wait in a sender's broker link or for a rate
// limit.
func (out *outLink) isUnrecoverable(it *queuedDelivery) bool {
	if out.backlog == nil {
		return it.settled && out.isRateLimited()
	}
	return it.settled || (it.copy != nil && !out.queueEnd.relay && it.copy.isOrphan())
}

const notSent = "they had not been sent when the link to their broker ended"

// noteDropped records that a link has dropped unrecoverable messages.
func (lc *lockedConn) noteDropped(out *outLink, count int, why string) {
	switch {
	case count == 0:
	case out.backlog != nil:
		lc.r.NoteFailure(Failure{What: incident.MessagesDropped, Address: out.brokerLink.queue, Count: uint64(count), Reason: why})
	default:
		lc.r.NoteFailure(Failure{What: incident.MessagesDropped, Address: out.target, Count: uint64(count), Reason: "they could not wait any longer for the interior router's rate limit"})
	}
}
