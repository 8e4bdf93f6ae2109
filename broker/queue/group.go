package queue

import "slices"

// A message's group is read from its payload when a consumer first reaches it, so groups need no stored state, and a message that
// is known to have none costs nothing. A consumer skips the messages of a group that does not admit it, as if its selector did not
// match. When the group opens again, those messages go into the return log, so they are seen before the later ones.

// MaxIdleGroups is how many groups without messages keep their consumer. Beyond that, the least recently used is forgotten.
const MaxIdleGroups = 10_000

// A group is the messages with one group-id.
type group struct {
	id        uint64
	owner     *Consumer // nil = none
	rank      rank      // of the owner's claim
	members   int       // messages in groupTable.members
	unsettled int       // members that the owner, or a previous one, has acquired
	blocking  int       // members that wait for redelivery, which the later ones must not overtake
	skipped   []Seq     // members that a consumer has skipped since the group last opened; may include dequeued ones

	older, newer *group // in the ring of idle groups; nil while it has members
}

// A member is the state of a message in its group.
type member struct {
	group                        *group
	unsettled, blocking, skipped bool // the group's fields of these names include the message
}

// A groupTable holds the groups of a queue. Each has a member, or is one of the idle groups.
type groupTable struct {
	byID    map[uint64]*group
	members map[Seq]member
	idle    group // the head of the ring of groups that have an owner and no members
	idlers  int
}

// HasGroups reports whether message groups currently restrict which consumer gets a message.
func (q *Queue) HasGroups() bool { return q.groups != nil }

// admits reports whether c may get the group's next message. A group has no new owner until the previous one's unsettled messages
// have returned or are dequeued.
func (g *group) admits(c *Consumer) bool {
	return g.blocking == 0 && (g.owner == c || (g.owner == nil && g.unsettled == 0))
}

// idOf returns the id of a message's group, or 0 if none is known. t may be nil.
func (t *groupTable) idOf(s Seq) uint64 {
	if t == nil || t.members[s].group == nil {
		return 0
	}
	return t.members[s].group.id
}

// blockedBy returns the id of the group that waits for a message's delay, or 0. t may be nil.
func (t *groupTable) blockedBy(s Seq) uint64 {
	if t == nil || !t.members[s].blocking {
		return 0
	}
	return t.idOf(s)
}

// findGroup returns the group that decides whether c gets message s, which is entry i of b; see readGroup. It returns nil if c is a
// browser, if the message has no group, and if the payload has to be loaded first.
func (c *Consumer) findGroup(b *block, i int, s Seq) *group {
	if b.entries[i].state&noGroup != 0 || c.Browse {
		return nil
	}
	return c.queue.readGroup(b, i, s)
}

// readGroup returns the group of a message, or nil if it has none or its payload is not in memory. On first use it reads the
// group-id from the payload, and either adds the message to that group or marks it as having none.
func (q *Queue) readGroup(b *block, i int, s Seq) *group {
	if q.groups != nil {
		if m, ok := q.groups.members[s]; ok {
			return m.group
		}
	}
	if q.state.GroupOf == nil || b.payload(i) == nil {
		return nil
	}
	id := q.state.GroupOf(b.payload(i))
	if id == 0 {
		b.entries[i].state |= noGroup
		return nil
	}
	return q.joinGroup(s, id)
}

// joinGroup makes a message a member of a group, which it creates if needed.
func (q *Queue) joinGroup(s Seq, id uint64) *group {
	g := q.ensureGroup(id)
	q.groups.removeIdle(g)
	g.members++
	q.groups.members[s] = member{group: g}
	return g
}

// ensureGroup returns a group, which it creates if needed. The caller must give a new one a member or an owner.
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

// leaveGroup takes a message out of its group, if it has one. q.groups must not be nil, and may be nil afterwards.
func (q *Queue) leaveGroup(s Seq) {
	t := q.groups
	m, ok := t.members[s]
	if !ok {
		return
	}
	g := m.group
	q.settleMember(s, m)
	if m.blocking {
		q.unblockGroup(s)
	}
	delete(t.members, s)
	g.members--
	switch {
	case g.members > 0:
	case g.owner == nil:
		q.forgetGroup(g)
	default:
		q.makeIdle(g)
	}
}

// makeIdle keeps a group that has an owner and no members, and forgets the least recently used one beyond MaxIdleGroups.
func (q *Queue) makeIdle(g *group) {
	t := q.groups
	g.skipped = nil
	t.addIdle(g)
	if t.idlers > MaxIdleGroups {
		q.disown(t.idle.newer)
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

// assignGroup records that c acquires a message of g, and so owns the group.
func (q *Queue) assignGroup(c *Consumer, g *group, s Seq) {
	if g.owner == nil {
		q.own(c, g)
	}
	g.rank = rank{}
	q.countUnsettled(g, s)
}

// countUnsettled records that a consumer acquires the message s of g.
func (q *Queue) countUnsettled(g *group, s Seq) {
	m := q.groups.members[s]
	m.unsettled = true
	q.groups.members[s] = m
	g.unsettled++
}

// passOver records that c skips a message because g does not admit it.
func (q *Queue) passOver(c *Consumer, g *group, s Seq) {
	if c.cursors == nil {
		c.resetCursors()
	}
	members := q.groups.members
	m := members[s]
	if m.skipped {
		return
	}
	m.skipped = true
	members[s] = m
	if len(g.skipped) > 2*g.members+8 {
		g.skipped = slices.DeleteFunc(g.skipped, func(old Seq) bool { return members[old].group != g })
	}
	g.skipped = append(g.skipped, s)
}

// returnToGroup updates the group of a message that its consumer has released. If refused is set, the message leaves its group
// permanently: the group's owner will not take it again, and no other consumer could get it. q.groups must not be nil.
func (q *Queue) returnToGroup(e *entry, s Seq, refused bool) {
	m, ok := q.groups.members[s]
	switch {
	case !ok:
	case refused:
		e.state |= noGroup
		q.leaveGroup(s)
	default:
		q.settleMember(s, m)
	}
}

// settleMember records that no consumer has the message any more. After the group's last unsettled message, a group without an
// owner reopens, and one that a relay owns is disowned.
func (q *Queue) settleMember(s Seq, m member) {
	if !m.unsettled {
		return
	}
	m.unsettled = false
	q.groups.members[s] = m
	g := m.group
	g.unsettled--
	switch {
	case g.unsettled > 0:
	case g.owner == nil:
		q.reopen(g)
	case g.owner.Relay:
		q.disown(g)
	}
}

// blockGroup holds back a group until the delay of its message s ends.
func (q *Queue) blockGroup(s Seq, id uint64) {
	if q.groups.idOf(s) == 0 {
		q.joinGroup(s, id)
	}
	m := q.groups.members[s]
	m.blocking = true
	q.groups.members[s] = m
	m.group.blocking++
}

// unblockGroup undoes blockGroup for message s, and reopens the group if nothing else blocks it. q.groups must not be nil.
func (q *Queue) unblockGroup(s Seq) {
	if m := q.groups.members[s]; m.blocking {
		m.blocking = false
		q.groups.members[s] = m
		m.group.blocking--
		q.reopen(m.group)
	}
}

// reopen puts the skipped messages of g into the return log, so that consumers see them again. It does nothing while g admits no
// consumer.
func (q *Queue) reopen(g *group) {
	if !g.admits(g.owner) {
		return
	}
	for _, s := range g.skipped {
		if m := q.groups.members[s]; m.group == g {
			m.skipped = false
			q.groups.members[s] = m
			q.returnLog.add(q, s)
		}
	}
	g.skipped = nil
}

// disownGroups frees the groups of c for other consumers.
func (q *Queue) disownGroups(c *Consumer) {
	for g := range c.groups {
		q.disown(g)
	}
	c.groups = nil
}

// disown takes g from its owner, which must exist. It forgets the group if it has no messages, and otherwise reopens it.
func (q *Queue) disown(g *group) {
	delete(g.owner.groups, g)
	g.owner, g.rank = nil, rank{}
	q.stats.Groups--
	if g.members == 0 {
		q.forgetGroup(g)
		return
	}
	q.reopen(g)
}

func (q *Queue) forgetGroup(g *group) {
	q.groups.removeIdle(g)
	delete(q.groups.byID, g.id)
	if len(q.groups.byID) == 0 {
		q.groups = nil // maps do not shrink
	}
}

// addIdle adds g to the ring as the most recently used group. The least recently used is idle.newer.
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
