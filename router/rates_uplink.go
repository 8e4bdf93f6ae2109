package router

import (
	"fmt"
	"slices"
	"sync/atomic"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// This file has an edge router's view of the rate limits that its interior router applies to it
// (SEC 9.5).

// propRateLimited is a flow property with which an interior router tells an edge router that more
// credit will follow (SEC 9.5).
const propRateLimited amqp.Symbol = "qd.rate-limited"

var rateLimitedProperties amqp.Raw = amqp.AppendValue(nil, amqp.Map{{Key: propRateLimited, Value: true}})

// isUplink reports whether this is an edge router, and the peer an interior router.
func (c *Conn) isUplink() bool { return c.opts.Role == RoleEdge && c.r.opts.Mode == Edge }

// An uplinkRate is what an edge router knows about the interior router's rate limit on one of its
// links. The connection's mutex guards all changes.
type uplinkRate struct {
	// ownsBacklog says that the rate limit has caused the link's backlog. Such a link never counts as
	// stalled; otherwise it would be treated as a slow consumer when the limit ends.
	ownsBacklog atomic.Bool
	isReducing  bool   // the interior router's latest flow had propRateLimited
	reducedAt   uint32 // the second of the latest flow that had propRateLimited, or that followed one
}

// noteFlow records a flow of the interior router that has arrived in the second now.
func (u *uplinkRate) noteFlow(isReduced, hasBacklog bool, now uint32) {
	if isReduced || u.isReducing {
		u.reducedAt = now
	}
	u.isReducing = isReduced
	u.ownsBacklog.Store(isReduced || (hasBacklog && u.ownsBacklog.Load()))
}

// explainsWait reports whether the limit is why messages wait on the link (SEC 9.7). A limit acts
// only through credit, so it explains a wait for the credit that it has reduced, however long that
// takes. It explains any other wait for the seconds of patience after it has last acted.
func (u *uplinkRate) explainsWait(awaitsCredit bool, now, patience uint32) bool {
	return u.ownsBacklog.Load() && ((u.isReducing && awaitsCredit) || now < u.reducedAt+patience)
}

// noteRateLimit records whether a flow frame on an edge router's uplink has propRateLimited.
func (out *outLink) noteRateLimit(f *amqp.Flow, b *batch) {
	if out.conn.isUplink() && !out.closed {
		out.rate.noteFlow(queuelink.Lookup(f.Properties, propRateLimited) != nil, out.queue.n > 0, b.second)
	}
}

// isRateLimited reports whether a rate limit has begun the link's backlog. It needs no lock.
func (out *outLink) isRateLimited() bool { return out.rate.ownsBacklog.Load() }

// limitExplainsWait reports whether a rate limit is why the link's next message would wait.
func (lc *lockedConn) limitExplainsWait(out *outLink) bool {
	awaitsCredit := out.amqp.Credit() == 0 && (out.queue.n == 0 || !out.queue.at(0).started)
	return out.rate.explainsWait(awaitsCredit, uint32(lc.r.now()/1e9), uint32(lc.r.stuckAfter()))
}

// awaitsRateLimit is limitExplainsWait for a caller that holds no lock.
func (out *outLink) awaitsRateLimit() bool {
	if !out.isRateLimited() {
		return false
	}
	lc := out.conn.lock()
	defer lc.unlock()
	return lc.limitExplainsWait(out)
}

// reportBacklog puts the length of the link's queue into any answer to an interior router's flow,
// for [Router.Held].
func (out *outLink) reportBacklog() {
	if out.conn.isUplink() {
		out.amqp.Available = amqp.Some(uint32(out.queue.len()))
	}
}

// rateLimitedFirst moves the copy for a rate-limited uplink to the front, where it holds the credit
// of a presettled multicast.
func rateLimitedFirst(legs []leg) {
	if i := slices.IndexFunc(legs, func(l leg) bool { return l.out != nil && l.out.isRateLimited() }); i > 0 {
		legs[0], legs[i] = legs[i], legs[0]
	}
}

// blockedByUplinkRate explains the backlog of an edge router's link that awaits a rate limit.
func (out *outLink) blockedByUplinkRate() *Blocked {
	interior := out.conn.ContainerID()
	return &Blocked{Code: blockedRateLimit, Router: interior,
		Text: fmt.Sprintf("Router %s has slowed edge router %s by a rate limit", interior, out.conn.r.opts.ID)}
}
