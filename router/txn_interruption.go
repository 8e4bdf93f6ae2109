package router

import (
	"fmt"
	"slices"
	"time"
)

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
