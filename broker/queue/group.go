package queue

// A message's group is read from its payload when a consumer first reaches it, or when the payload
// leaves memory, so groups need no stored state, and a message that is known to have none costs
// nothing. A consumer skips the messages of a group that does not admit it, as if its selector did
// not match. The group keeps only the range of those messages. When it opens again, the range goes
// into the return log, so its messages are seen before the later ones.

// MaxIdleGroups is how many groups without unsettled messages keep their consumer. Beyond that, the
// least recently used is forgotten.
const MaxIdleGroups = 10_000

// A group keeps the messages with one group-id at one consumer, and in order. It exists only while
// it has an owner or members: messages that are unsettled or wait for redelivery.
type group struct {
	id        uint64
	owner     *Consumer // the consumer that gets the group's messages; nil = none
	rank      rank      // the owner's precedence over consumers that resume after a lost link
	unsettled int       // messages that the owner, or a previous one, has acquired
	blocking  int       // messages that wait for redelivery, which the later ones must not overtake
	closedAt  Seq       // the owner's latest message if that is marked as the last of the group, or 0

	firstSkipped, lastSkipped Seq // the range of messages that consumers have skipped while the group was not available to them; 0 = none

	older, newer *group // neighbours in the ring of idle groups; nil while the group has members
}

// A member is a message that ties up its message group: it is unsettled at a consumer, or waits for
// a delayed redelivery that later messages must not overtake, or both.
type member struct {
	group               *group
	unsettled, blocking bool
}

// A groupTable holds the groups of a queue. Each has a message that is unsettled or waits for
// redelivery, or else is idle: it only remembers its consumer.
type groupTable struct {
	byID    map[uint64]*group
	members map[Seq]member
	idle    group // the head of the ring of groups that have an owner and no members
	idlers  int
}

// HasGroups reports whether message groups currently restrict which consumer gets a message.
func (q *Queue) HasGroups() bool { return q.groups != nil }

// WithholdsGroup reports whether another consumer has skipped a waiting message because c owns its
// group.
func (c *Consumer) WithholdsGroup() bool {
	for g := range c.groups {
		if _, waits := c.queue.GetWaiting(g.lastSkipped); waits && g.blocking == 0 {
			return true
		}
	}
	return false
}

// admits reports whether c may get the group's next message. A group has no new owner until the
// previous one's unsettled messages have returned or are dequeued. g may be nil.
func (g *group) admits(c *Consumer) bool {
	return g == nil || (g.blocking == 0 && (g.owner == c || (g.owner == nil && g.unsettled == 0)))
}

func (g *group) hasMembers() bool { return g.unsettled > 0 || g.blocking > 0 }

// noteSkipped records that a consumer skips the group's messages from first to last.
func (g *group) noteSkipped(first, last Seq) {
	if g.firstSkipped == 0 || first < g.firstSkipped {
		g.firstSkipped = first
	}
	g.lastSkipped = max(g.lastSkipped, last)
}

// find returns a group, or nil if it admits every consumer. t may be nil, and id 0.
func (t *groupTable) find(id uint64) *group {
	if t == nil || id == 0 {
		return nil
	}
	return t.byID[id]
}

// blockedBy returns the id of the group that waits for a message's delay, or 0. t may be nil.
func (t *groupTable) blockedBy(s Seq) uint64 {
	if t == nil || !t.members[s].blocking {
		return 0
	}
	return t.members[s].group.id
}

// ensureGroup returns a group, which it creates if needed. The caller must give a new one a member
// or an owner.
func (q *Queue) ensureGroup(id uint64) *group {
	if q.groups == nil {
		q.groups = &groupTable{byID: map[uint64]*group{}, members: map[Seq]member{}}
		q.groups.idle.older, q.groups.idle.newer = &q.groups.idle, &q.groups.idle
	}
	t := q.groups
	g := t.byID[id]
	if g == nil {
		g = &group{id: id}
		t.byID[id] = g
	}
	return g
}

// memberOf returns the entry that says whether message s of the message group id is unsettled or
// waits for redelivery. For a message without one, it returns a blank entry, which the caller must
// fill in and store, and creates the group or takes it off the idle list.
func (q *Queue) memberOf(s Seq, id uint64) member {
	if q.groups != nil {
		if m, ok := q.groups.members[s]; ok {
			return m
		}
	}
	g := q.ensureGroup(id)
	q.groups.removeIdle(g)
	return member{group: g}
}

// countUnsettled records that a consumer acquires message s of the group id, and returns the group.
func (q *Queue) countUnsettled(s Seq, id uint64) *group {
	m := q.memberOf(s, id)
	m.unsettled = true
	m.group.unsettled++
	q.groups.members[s] = m
	return m.group
}

// blockGroup holds back the group id until the delay of its message s ends.
func (q *Queue) blockGroup(s Seq, id uint64) {
	m := q.memberOf(s, id)
	m.blocking = true
	m.group.blocking++
	q.groups.members[s] = m
}

// assignGroup records that c acquires message s of the group id, and so owns the group.
func (q *Queue) assignGroup(c *Consumer, s Seq, id uint64) {
	g := q.countUnsettled(s, id)
	if g.owner == nil {
		q.own(c, g)
	}
	if g.rank = (rank{}); s > g.closedAt {
		g.closedAt = 0
	}
}

// CloseGroup ends c's ownership of the group of message s, which c has acquired, once the group's
// unsettled messages are requeued or dequeued. If a further message of the group arrives before
// that, c keeps the group, because it may be waiting for that message to complete a batch. It also
// keeps the group if s is requeued.
func (c *Consumer) CloseGroup(s Seq) {
	q := c.queue
	if q == nil || q.groups == nil {
		return
	}
	if g := q.groups.members[s].group; g != nil && g.owner == c {
		g.closedAt = max(g.closedAt, s)
	}
}

// own gives a group without an owner to c.
func (q *Queue) own(c *Consumer, g *group) {
	if c.groups == nil {
		c.groups = map[*group]struct{}{}
	}
	g.owner, c.groups[g] = c, struct{}{}
	q.stats.Groups++
}

// returnToGroup updates the group of a message that its consumer has released. If refused is set,
// the message leaves its group permanently: the group's owner will not take it again, and no other
// consumer could get it. q.groups must not be nil.
func (q *Queue) returnToGroup(e *entry, s Seq, refused bool) {
	if _, ok := q.groups.members[s]; ok && refused {
		e.state |= noGroup
	}
	if g := q.groups.members[s].group; g != nil && !refused && g.closedAt == s {
		g.closedAt = 0
	}
	q.uncountMember(s, true, refused)
}

// unblockGroup stops holding back a message group for its delayed message s. q.groups must not be
// nil.
func (q *Queue) unblockGroup(s Seq) { q.uncountMember(s, false, true) }

// leaveGroup stops counting message s as unsettled or as waiting for redelivery in its message
// group, so that it no longer holds the group back. q.groups must not be nil.
func (q *Queue) leaveGroup(s Seq) { q.uncountMember(s, true, true) }

// uncountMember records that message s is no longer unsettled, no longer blocks its group, or both.
// After its last unsettled message, a group loses its owner if a message has marked the end of the
// group, or the owner stands for changing clients ([Consumer.Relay]). q.groups must not be nil, and
// may be nil afterwards.
func (q *Queue) uncountMember(s Seq, settled, unblocked bool) {
	t := q.groups
	m := t.members[s]
	g := m.group
	settled, unblocked = settled && m.unsettled, unblocked && m.blocking
	if !settled && !unblocked {
		return
	}
	if settled {
		m.unsettled = false
		g.unsettled--
	}
	if unblocked {
		m.blocking = false
		g.blocking--
	}
	if m.unsettled || m.blocking {
		t.members[s] = m
	} else {
		delete(t.members, s)
	}
	switch {
	case g.owner == nil:
		q.reopenToAll(g)
	case (g.owner.Relay || g.closedAt != 0) && g.unsettled == 0:
		q.disown(g)
	default:
		if unblocked {
			q.reopen(g)
		}
		if !g.hasMembers() {
			q.makeIdle(g)
		}
	}
}

// makeIdle keeps a group that has an owner and no unsettled or delayed messages, and forgets the
// least recently used one beyond MaxIdleGroups.
func (q *Queue) makeIdle(g *group) {
	t := q.groups
	t.addIdle(g)
	if t.idlers > MaxIdleGroups {
		q.disown(t.idle.newer)
	}
}

// reopen makes consumers examine again the messages of the message group g that they have skipped.
// It does nothing while no consumer may get the group's messages.
func (q *Queue) reopen(g *group) {
	if g.firstSkipped != 0 && g.admits(g.owner) {
		q.returnLog.add(q, visit{seq: g.firstSkipped, last: g.lastSkipped, group: g.id})
		g.firstSkipped, g.lastSkipped = 0, 0
	}
}

// reopenToAll shows the skipped messages of a group without an owner to all consumers again, and
// forgets the group. It does neither while the group has messages that are unsettled or wait for
// redelivery.
func (q *Queue) reopenToAll(g *group) {
	if g.hasMembers() {
		return
	}
	q.reopen(g)
	q.groups.removeIdle(g)
	delete(q.groups.byID, g.id)
	if len(q.groups.byID) == 0 {
		q.groups = nil // maps do not shrink
	}
}

// disownGroups frees the groups of c for other consumers.
func (q *Queue) disownGroups(c *Consumer) {
	for g := range c.groups {
		q.disown(g)
	}
	c.groups = nil
}

// disown takes g from its owner, which must exist.
func (q *Queue) disown(g *group) {
	delete(g.owner.groups, g)
	g.owner, g.rank, g.closedAt = nil, rank{}, 0
	q.stats.Groups--
	q.reopenToAll(g)
}

// addIdle adds g to the ring as the most recently used group. The least recently used is
// idle.newer.
func (t *groupTable) addIdle(g *group) {
	g.older, g.newer = t.idle.older, &t.idle
	g.older.newer, g.newer.older = g, g
	t.idlers++
}

func (t *groupTable) removeIdle(g *group) {
	if g.older != nil {
		g.older.newer, g.newer.older = g.newer, g.older
		g.older, g.newer = nil, nil
		t.idlers--
	}
}
