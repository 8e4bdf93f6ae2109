package queue

// This file lets a consumer whose link was lost continue on a new link.

// Beyond returns the message that the last Next withheld because its sequence number is above
// [Consumer.Reach], the highest that c may get so far, or 0 if there is none. The caller must raise
// that limit before c can continue.
func (c *Consumer) Beyond() Seq { return c.beyond }

// AddSuspect counts one more possible delivery of message s on a lost link (see [Message.Suspect]),
// if the queue has the message.
func (q *Queue) AddSuspect(s Seq) {
	if b, i := q.index.find(s); b != nil {
		b.entries[i].setSuspect(b.entries[i].suspect() + 1)
	}
}

// GroupOf returns the hash of an acquired message's group, or 0 if it has none.
func (q *Queue) GroupOf(s Seq) uint64 {
	if b, i := q.index.find(s); b != nil {
		return b.knownGroup(i)
	}
	return 0
}

// IsActive reports whether c is the single active consumer of its queue.
func (c *Consumer) IsActive() bool { return c.queue != nil && c.queue.active == c }

// HasGroups reports whether c owns a message group.
func (c *Consumer) HasGroups() bool { return len(c.groups) > 0 }

// GroupCount returns the number of message groups that c owns.
func (c *Consumer) GroupCount() int { return len(c.groups) }

// HasLostGroup reports whether the message group with that id belongs to a consumer other than c.
func (c *Consumer) HasLostGroup(id uint64) bool {
	if c.queue == nil || c.queue.groups == nil {
		return false
	}
	g := c.queue.groups.byID[id]
	return g != nil && g.owner != nil && g.owner != c
}

// A Claim asks to give a message back to the consumer that had received it on a lost link.
type Claim struct {
	Seq      Seq
	Arrived  int64  // distinguishes the message from another that has had the same sequence number
	Group    uint64 // the hash of the message's group; see [Queue.GroupOf]
	Suspect  uint8  // the count of possible earlier deliveries (Message.Suspect) at the original delivery
	Consumed bool   // the consumer has processed the message, and is about to remove it
	Leaving  bool   // the consumer takes no further message, and needs neither the group nor the active role
}

// A rank decides which consumer gets a message group, or the role of single active consumer, when
// several ask to have it back after their links were lost. That happens because a consumer is not
// told when it loses either. The consumer that received the latest message wins. The zero value is
// final: no resuming consumer displaces an owner once Next has given it a message of the group, or
// has been called for it as the active consumer.
type rank struct {
	seq     Seq   // the latest message that the consumer has asked to have back, or 0
	arrived int64 // if seq is 0, the arrival time of the consumer's latest message; at least 1
}

func (r rank) isFinal() bool { return r == rank{} }

// yieldsTo reports whether a resuming consumer of the rank other takes a message group, or the role
// of active consumer, from a consumer of the rank r.
func (r rank) yieldsTo(other rank) bool {
	return !r.isFinal() && (r.seq < other.seq || (r.seq == other.seq && r.arrived < other.arrived))
}

// Claim gives c back a message that its client had received on a lost link, regardless of the
// delivery order. It fails if the message is not available. Unless the message is already consumed,
// it also fails if another consumer has since been served as the owner of its message group or as
// the single active consumer, because that consumer would see a gap in its order. Otherwise the
// group and the role go to the resuming consumer that had received the latest message; see [rank].
func (c *Consumer) Claim(claim Claim) (Message, bool) {
	q, s := c.queue, claim.Seq
	if q == nil || q.gone || c.Browse {
		return Message{}, false
	}
	b, i := q.index.find(s)
	if b == nil || !b.entries[i].available() || b.entries[i].arrived() != claim.Arrived {
		return Message{}, false
	}
	id := q.claimedGroup(b, i, claim)
	g := q.groups.find(id)
	hasRival := (q.active != nil && q.active != c && q.active.roleRank.isFinal()) || (g != nil && g.owner != nil && g.owner != c && g.rank.isFinal())
	if hasRival && !claim.Consumed {
		return Message{}, false
	}
	if id != 0 && !hasRival {
		g = q.countUnsettled(s, id)
	}
	if !hasRival && !claim.Leaving {
		c.contest(g, rank{seq: s})
	}
	b.entries[i].setSuspect(claim.Suspect)
	return q.acquire(b, i, s), true
}

// claimedGroup returns the group of entry i of b, a message that a resuming consumer claims to have
// received, or 0. A claim without a group shows that the message had left its group, which the
// store does not record.
func (q *Queue) claimedGroup(b *block, i int, claim Claim) uint64 {
	e := &b.entries[i]
	if claim.Group == 0 && b.knownGroup(i) == 0 {
		e.state |= noGroup
	}
	if q.readGroup(b, i) == 0 && e.state&noGroup == 0 { // the payload is not in memory
		q.index.ensureLabel(b, i).group = claim.Group
	}
	return b.knownGroup(i)
}

// contest gives c, which resumes after a lost link, the role of single active consumer, if the
// queue has one, and the message group g. It takes either from an owner only if that owner is
// resuming too, and r shows that c had received a later message. g may be nil.
func (c *Consumer) contest(g *group, r rank) {
	q := c.queue
	if q.Definition.SingleActiveConsumer {
		if q.active == nil || q.active.roleRank.yieldsTo(r) {
			q.setActive(c, r)
		} else if q.active != c {
			return
		}
	}
	if g == nil || (g.owner != nil && !g.rank.yieldsTo(r)) {
		return
	}
	if g.owner != nil && g.owner != c {
		q.disown(g)
	}
	if g.rank = r; g.owner == nil {
		q.own(c, g)
		q.reopen(g)
	}
}

// ClaimActiveRole makes c the single active consumer, unless the queue has another or no such role.
func (c *Consumer) ClaimActiveRole() {
	if q := c.queue; q != nil && q.Definition.SingleActiveConsumer && q.active == nil && !c.Browse {
		q.setActive(c, rank{arrived: 1})
	}
}

// ClaimGroup gives a message group back to c, whose client owned it on a lost link. It does nothing
// if the group has unsettled messages, or an owner that takes precedence (see [rank]). arrived is
// the arrival time of the latest message that c has had of it. A queue with a single active
// consumer ignores the claim, because a consumer on standby would block the group.
func (c *Consumer) ClaimGroup(id uint64, arrived int64) {
	q := c.queue
	if q == nil || q.gone || c.Browse || id == 0 || q.Definition.SingleActiveConsumer {
		return
	}
	g, r := q.ensureGroup(id), rank{arrived: max(arrived, 1)}
	if g.rank.yieldsTo(r) {
		q.disown(g)
		g = q.ensureGroup(id)
	}
	if g.owner != nil || g.unsettled > 0 {
		return
	}
	q.own(c, g)
	if g.rank = r; !g.hasMembers() {
		q.makeIdle(g)
	}
}
