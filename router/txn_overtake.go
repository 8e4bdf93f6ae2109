package router

import (
	"fmt"
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// Proton buffers the messages that lack credit, and lets a commit overtake them. Package ratelimit guards against that for the limits of this
// router. This file does so for a connection that the router is closing, for the limit of an interior router (SEC 8.5, 9.5),
// and for an outage.

// mayDoubtCommits reports whether doubtCommit can have a result.
func (c *lockedConn) mayDoubtCommits() bool {
	return (c.leaving && c.hasBufferingClient()) || (c.commitsOvertake.Load() && c.r.uplinkWasLimited())
}

// hasBufferingClient reports whether the peer is a client that may buffer messages. Qpid JMS waits for credit instead.
func (c *Conn) hasBufferingClient() bool {
	return c.servesClients() && !c.remote.Load().traits.WaitsForCredit
}

// doubtCommit returns why a commit that has just arrived may have overtaken messages, or "".
func (c *lockedConn) doubtCommit() (reason string) {
	if !c.mayDoubtCommits() {
		return ""
	}
	if c.leaving {
		c.forEachLink(func(l *link) {
			if in := l.in; in != nil && !in.closed && in.pair == nil && !in.leadsToCoordinator() && in.l.Announced() == 0 {
				reason = queuelink.OvertakenAtClose
			}
		})
	}
	for in, at := range c.shortOfCredit {
		recent := c.r.now()-at < creditInFlight
		if c.r.uplinkWasLimited() && in.mayBeRateLimited() && (in.isShortOfCredit() || (recent && in.first != nil)) {
			return queuelink.Overtaken("a sender was short of credit while the interior router's rate limit applied")
		}
		if !recent {
			delete(c.shortOfCredit, in)
		}
	}
	return reason
}

// creditInFlight is for how long a client may not know of new credit.
const creditInFlight = int64(time.Second)

// noteShortage records a sender whose messages have taken most of its credit, on a connection with commitsOvertake.
func (c *lockedConn) noteShortage(in *inLink, now int64) {
	if in.isShortOfCredit() && !in.closed && !in.leadsToCoordinator() {
		if c.shortOfCredit == nil {
			c.shortOfCredit = map[*inLink]int64{}
		}
		c.shortOfCredit[in] = now
	}
}

func (in *inLink) leadsToCoordinator() bool {
	if in.pair != nil {
		return in.pair.toCoordinator
	}
	a := in.addr.Load()
	return a != nil && a.key == coordinatorKey
}

func (in *inLink) isShortOfCredit() bool {
	return in.counts.Deliveries > 0 && in.l.CreditOut() <= min(in.capacity, brokerWindow)/5
}

// mayBeRateLimited reports whether the sender's messages may wait for the interior router's limit.
func (in *inLink) mayBeRateLimited() bool {
	return in.anonymous || slices.ContainsFunc(in.outLinks(), func(out *outLink) bool { return out.rateLimited.Load() })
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
	s := c.lock()
	s.forEachLink(func(l *link) {
		if l.in != nil {
			s.noteShortage(l.in, r.now())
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

// A rateWait is the wait of a discharge for messages that the interior router's rate limit holds back. The broker would give up a commit whose
// work is late, and a rollback would leave the next transaction without credit.
type rateWait struct {
	ends  map[*brokerLink]uint32 // how many messages each link must have sent
	since int64
	poll  *Timer
}

// Delay implements txn.Host.
func (t *transaction) Delay(resume func()) bool {
	r, w := t.coordinator.r, &t.rateWait
	if t.request == nil || r.opts.Mode != Edge {
		return false
	}
	if w.ends == nil {
		w.ends, w.since = map[*brokerLink]uint32{}, r.now()
		t.coordinator.conn.lock()
		for _, path := range t.Paths() {
			if x := path.(*brokerLink); x.binding.isSender() {
				w.ends[x] = x.routed
			}
		}
		t.coordinator.conn.unlock()
	}
	for x, end := range w.ends {
		if !x.awaitsCeiling(end) {
			continue
		}
		if w.poll != nil {
			w.poll.Stop()
		}
		w.poll = r.after(min(max(time.Duration(r.now()-w.since)/8, firstPollInterval), time.Second), resume)
		return true
	}
	return false
}

// awaitsCeiling reports whether a sender's link has sent fewer than count messages, and for no other reason than a rate limit.
func (x *brokerLink) awaitsCeiling(count uint32) bool {
	if !x.out.rateLimited.Load() {
		return false
	}
	x.out.conn.lock()
	defer x.out.conn.unlock()
	sent := x.arrived - uint32(x.out.queue.len())
	return x.out.atCeiling && !x.out.closed && amqp.Serial(sent).Before(amqp.Serial(count))
}

// An interruption is the time in which a client's sender has no credit because its queue is unavailable, or paused before a planned change.
// Proton buffers its messages meanwhile, and lets commits overtake them (QUEUE 9.3). The lock of the client's connection guards it.
type interruption struct {
	queue   string
	paused  bool
	offline bool         // it has no broker link that is up
	starved bool         // it has not had credit since
	endedAt int64        // when its queue or its credit last returned, on the router's clock
	work    *transaction // of its latest transactional message, or nil
	staleAt int64        // when a message of a transaction that has ended last arrived, or 0
}

// interruptionMemory is for how long after its end an interruption is kept at least.
const interruptionMemory = int64(time.Minute)

// interruptionOf returns the record of a client's sender to a queue, and creates it if necessary.
func (c *lockedConn) interruptionOf(in *inLink) *interruption {
	if c.interruptions == nil {
		c.interruptions = map[*inLink]*interruption{}
	}
	if c.interruptions[in] == nil {
		c.interruptions[in] = &interruption{queue: in.direct.kept.Queue()}
	}
	return c.interruptions[in]
}

// noteAvailability records that the queue of a client's sender has become unavailable, or available again.
func (b *queueBinding) noteAvailability(available bool) {
	if b.kept == nil || !b.client.conn.hasBufferingClient() {
		return
	}
	c, in := b.client.conn.lock(), b.client.in
	defer c.unlock()
	if x := c.interruptions[in]; available && x != nil && x.offline {
		x.offline, x.endedAt = false, b.r.now()
	} else if !available && !in.closed && in.direct != nil && in.direct.kept != nil {
		x = c.interruptionOf(in)
		x.offline, x.starved = true, true
	}
}

// noteCredit records the start of a pause, and the return of credit after any interruption.
func (c *lockedConn) noteCredit(in *inLink, credit uint32) {
	paused := credit == 0 && slices.ContainsFunc(in.direct.links, func(x *brokerLink) bool { return x.offer.Load()&offerDrain != 0 })
	if paused && in.direct.kept != nil && c.hasBufferingClient() {
		x := c.interruptionOf(in)
		x.paused, x.starved = true, true
	} else if x := c.interruptions[in]; x != nil && (x.paused || (x.starved && credit > 0)) {
		x.paused, x.starved, x.endedAt = false, credit == 0, c.r.now()
	}
}

// noteWork records a message of t. Without t, a commit has overtaken it, and those of later transactions may be behind it.
func (c *lockedConn) noteWork(in *inLink, t *transaction) {
	if x := c.interruptions[in]; x != nil {
		if x.work = t; t == nil {
			x.staleAt = c.r.now()
		}
	}
}

// doubtInterrupted returns why the commit of t may have overtaken the messages of an interrupted sender, or "". A queue that is still
// unavailable fails no transaction that has reached another broker.
func (c *lockedConn) doubtInterrupted(t *transaction) string {
	for in, x := range c.interruptions {
		switch last := max(x.endedAt, x.staleAt); {
		case in.direct == nil:
			delete(c.interruptions, in)
		case x.paused, x.offline && !t.HasBranches(), x.staleAt >= t.declaredAt, x.endedAt >= t.declaredAt && in.direct.lastArrival < x.endedAt && x.work != t:
			return fmt.Sprintf("the sender to %q had no credit while its queue was unavailable, so the commit may have overtaken its "+
				"messages: repeat the transaction when the sender has credit", x.queue)
		case !x.offline && c.r.now()-last > interruptionMemory:
			delete(c.interruptions, in)
		}
	}
	return ""
}
