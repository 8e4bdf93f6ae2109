package queue

// This file lets a consumer whose link was lost continue on a new link.

// Beyond returns the message that the last Next has not acquired because of Reach, or 0.
func (c *Consumer) Beyond() Seq { return c.beyond }

// AddSuspect raises [Message.Suspect] of a message, if the queue has it.
func (q *Queue) AddSuspect(s Seq) {
	if b, i := q.index.find(s); b != nil {
		b.entries[i].setSuspect(b.entries[i].suspect() + 1)
	}
}

// GroupOf returns the hash of an acquired message's group, or 0 if it has none.
func (q *Queue) GroupOf(s Seq) uint64 { return q.groups.idOf(s) }

// IsActive reports whether c is the single active consumer of its queue.
func (c *Consumer) IsActive() bool { return c.queue != nil && c.queue.active == c }

// HasGroups reports whether c owns a message group.
func (c *Consumer) HasGroups() bool { return len(c.groups) > 0 }

// A Claim names a message that a consumer has had on an earlier link.
type Claim struct {
	Seq      Seq
	Arrived  int64  // tells the message from another that has had the same number
	Group    uint64 // see [Queue.GroupOf]
	Suspect  uint8  // as it was at that delivery
	Consumed bool   // the consumer has processed it, and is about to remove it
}

// Claim acquires a message for c out of turn, with its group and the role of the active consumer unless another consumer has those. It
// fails if the message is not available, or if that other consumer would then miss it in its order. A consumer that has only claimed the
// group or the role, and has had no message since, loses it: its claim may be older than that of c.
func (c *Consumer) Claim(claim Claim) (Message, bool) {
	q, s := c.queue, claim.Seq
	if q == nil || q.gone || c.Browse {
		return Message{}, false
	}
	b, i := q.index.find(s)
	if b == nil || !b.entries[i].available() || b.entries[i].arrived() != claim.Arrived {
		return Message{}, false
	}
	g := q.readGroup(b, i, s)
	if g == nil && claim.Group != 0 && b.entries[i].state&noGroup == 0 { // the payload is not in memory
		g = q.joinGroup(s, claim.Group)
	}
	hasRival := (q.active != nil && q.active != c && !q.roleClaimed) || (g != nil && g.owner != nil && g.owner != c && g.claimed == 0)
	switch {
	case !hasRival:
		c.takeOver(g, s)
	case !claim.Consumed:
		return Message{}, false
	}
	b.entries[i].setSuspect(claim.Suspect)
	return q.acquire(b, i, s), true
}

// takeOver gives c the active role, if the queue has one, and the group g of the message s that it acquires. g may be nil.
func (c *Consumer) takeOver(g *group, s Seq) {
	q := c.queue
	if q.Definition.SingleActiveConsumer {
		q.setActive(c)
	}
	if g == nil {
		return
	}
	if g.owner != nil && g.owner != c {
		q.disown(g)
	}
	q.assignGroup(c, g, s)
}

// ClaimActiveRole makes c the single active consumer, unless the queue has another or no such role.
func (c *Consumer) ClaimActiveRole() {
	if q := c.queue; q != nil && q.Definition.SingleActiveConsumer && q.active == nil && !c.Browse {
		q.setActive(c)
		q.roleClaimed = true
	}
}

// ClaimGroup makes c the owner of a group. arrived is the arrival time of the latest message that c has had of it. The claim fails if
// another consumer has had a message of the group since it attached, or has claimed it with a later one. A queue with a single active
// consumer ignores it, because a consumer on standby would block the group.
func (c *Consumer) ClaimGroup(id uint64, arrived int64) {
	q := c.queue
	if q == nil || q.gone || c.Browse || id == 0 || q.Definition.SingleActiveConsumer {
		return
	}
	g := q.ensureGroup(id)
	if g.claimed != 0 && g.claimed < arrived {
		q.disown(g)
		g = q.ensureGroup(id)
	}
	if g.owner != nil || g.unsettled > 0 {
		return
	}
	q.own(c, g)
	if g.claimed = max(arrived, 1); g.members == 0 {
		q.makeIdle(g)
	}
}
