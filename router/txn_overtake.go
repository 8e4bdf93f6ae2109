package router

import (
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// Proton buffers the messages that lack credit, and lets a commit overtake them. Package ratelimit guards against that for the limits of this
// router. This file does so for a connection that the router is closing, and for the limit of an interior router (SEC 8.5, 9.5).

const overtakenAtEdge = "a sender was short of credit because of the interior router's rate limit, so the commit may have overtaken its messages: " +
	"repeat the transaction, and wait for the outcomes of its messages before the commit"

// mayDoubtCommits reports whether doubtCommit can have a result.
func (c *lockedConn) mayDoubtCommits() bool { return c.leaving || c.commitsOvertake.Load() }

// doubtCommit returns why a commit that has just arrived may have overtaken messages, or "". At an edge router, a sender that stays outside
// transactions fails only one.
func (c *lockedConn) doubtCommit() (reason string) {
	limited := c.commitsOvertake.Load() && c.r.uplinkWasLimited()
	if (!c.leaving && !limited) || queuelink.IsQpidJMS(c.remote.Load().properties) {
		return ""
	}
	c.forEachLink(func(l *link) {
		switch in := l.in; {
		case in == nil || in.closed || in.leadsToCoordinator():
		case c.leaving && in.pair == nil && in.l.Announced() == 0:
			reason = queuelink.OvertakenAtClose
		case limited && in.isShortOfCredit() && (in.hasWork || !in.blamed):
			reason, in.blamed = overtakenAtEdge, true
		}
	})
	return reason
}

func (in *inLink) leadsToCoordinator() bool {
	if in.pair != nil {
		return in.pair.toCoordinator
	}
	a := in.addr.Load()
	return a != nil && a.key == coordinatorKey
}

// isShortOfCredit reports whether messages that may wait for a rate limit have taken most of a sender's credit. The rest may be in flight.
func (in *inLink) isShortOfCredit() bool {
	limited, usual := in.anonymous, min(in.capacity, brokerWindow)
	for _, out := range in.outLinks() {
		limited = limited || out.rateLimited.Load()
	}
	return limited && in.counts.Deliveries > 0 && in.l.CreditOut() <= usual/5
}

// outLinks returns the links whose credit is passed on to in. Its connection must be locked.
func (in *inLink) outLinks() (outs []*outLink) {
	if in.pair != nil {
		return []*outLink{in.pair.out}
	}
	if in.direct != nil {
		for _, x := range in.direct.links {
			outs = append(outs, x.out)
		}
	}
	return outs
}

// creditFor returns the link's credit as it is passed on to the sender in. A client with transactions gets the usual credit despite the
// interior router's rate limit. Its messages wait here instead, and so does their commit.
func (out *outLink) creditFor(in *inLink) uint32 {
	if out.rateLimited.Load() && in.conn.commitsOvertake.Load() {
		return max(out.l.Credit(), brokerWindow)
	}
	return out.l.Credit()
}

// passUsualCredit applies creditFor to the senders that a client has attached before its first coordinator link.
func (r *core) passUsualCredit(c *Conn) {
	var outs []*outLink
	c.lock().forEachLink(func(l *link) {
		if l.in != nil {
			outs = append(outs, l.in.outLinks()...)
		}
	})
	c.unlock()
	for _, out := range outs {
		r.withConnLocked(out.conn, func(s *lockedConn, b *batch) {
			switch {
			case out.closed || !out.rateLimited.Load():
			case out.pair != nil:
				s.passCredit(out, b)
			default:
				s.refreshDirect(&out.link, b)
			}
		})
	}
}

// ratePollInterval is how often a discharge checks whether its messages still wait for a rate limit.
const ratePollInterval = 20 * time.Millisecond

// awaitRateLimit reports whether messages of the transaction wait for the interior router's rate limit, and then continues later. The broker
// would give up a commit whose work is late, and a rollback would leave the next transaction without credit.
func (d *discharge) awaitRateLimit() bool {
	if d.request == nil || !d.hasRateLimitedWork() {
		return false
	}
	if d.ratePoll == nil {
		d.reportWait(d.state)
	} else {
		d.ratePoll.Stop()
	}
	d.ratePoll = d.coordinator.r.after(ratePollInterval, d.advance)
	return true
}

func (d *discharge) hasRateLimitedWork() bool {
	for _, branch := range d.t.branches {
		for _, x := range branch.links {
			if x.out.rateLimited.Load() && x.awaitsCeilingWith(d.t.id) {
				return true
			}
		}
	}
	return false
}

// awaitsCeilingWith reports whether a message of a transaction may wait in a sender's link, and for no other reason than a rate limit.
func (x *brokerLink) awaitsCeilingWith(id string) bool {
	x.in.conn.lock()
	routed := x.routed
	x.in.conn.unlock()
	x.out.conn.lock()
	defer x.out.conn.unlock()
	if !x.out.atCeiling || x.out.closed {
		return false
	}
	for it := range x.out.queue.all() {
		if inTransaction(it.state, id) {
			return true
		}
	}
	return int32(routed-x.arrived) > 0 // the reader has not passed them on yet
}

func inTransaction(state amqp.Raw, id string) bool {
	if !isTransactional(state) {
		return false
	}
	its, _ := queuelink.ParseState(state)
	return its == id
}
