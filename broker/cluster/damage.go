package cluster

import (
	"cmp"
	"math/rand/v2"
	"slices"
)

// A damageLevel says how badly the store of a running member is damaged; 0 = no damage is known. A
// damaged leader hands over only to a member with a lower level, so that the leadership does not
// move back and forth. The numbers are part of the protocol.
type damageLevel int32

const (
	damagedRecords   damageLevel = 1 // single messages cannot be read
	damagedStructure damageLevel = 2 // pages cannot be read, or have lost messages
	damagedBeyondUse damageLevel = 3 // no broker can load the store
)

// damageLevel returns the store's level of damage. A store that has quarantined a message passes
// every check, but must not count as intact: it could then replace the stores that still have the
// message.
func (s *fsm) damageLevel() damageLevel {
	level := damageLevel(s.damage.Load())
	// The order of the checks matters: quarantining a message sets Incomplete before it clears
	// HasDamagedRecords.
	if opened := s.store.Load(); opened != nil && (opened.HasDamagedRecords() || opened.Incomplete()) {
		return max(level, damagedRecords)
	}
	return level
}

func (s *fsm) isIncomplete() bool {
	opened := s.store.Load()
	return opened != nil && opened.Incomplete()
}

// mayLackMessages reports whether other members may have messages that this one has quarantined.
func (m *Member) mayLackMessages() bool { return m.fsm.isIncomplete() && len(m.peers()) > 1 }

// publishedDigests returns the store's recent hashes (see storeDigest), which the members compare
// to detect a store that differs. A damaged store reports random hashes, because damaged members
// may all lack the same message and must not outvote an intact member.
func (s *fsm) publishedDigests() []storeDigest {
	digests := s.recentDigests()
	if s.damageLevel() > 0 {
		digests = slices.Clone(digests)
		for i := range digests {
			digests[i].Digest = rand.Uint64()
		}
	}
	return digests
}

// acceptLosses accepts that the store's quarantined messages are permanently lost, so that the
// store no longer counts as damaged because of them.
func (s *fsm) acceptLosses() {
	if s.isIncomplete() {
		s.damage.CompareAndSwap(int32(damagedRecords), 0)
		s.store.Load().MarkComplete()
	}
}

// noteDamage raises the store's level of damage.
func (s *fsm) noteDamage(level damageLevel) {
	for known := s.damage.Load(); known < int32(level) && !s.damage.CompareAndSwap(known, int32(level)); {
		known = s.damage.Load()
	}
}

// reviewDamage decides what a member with a damaged store does, given the other members' statuses.
// A follower resyncs, but its Raft log is intact, so it keeps voting until the cluster can do
// without it. A leader first hands over to a member with less damage. If all members are damaged,
// the leader accepts the loss of its quarantined messages, and the others resync from its store.
func (m *Member) reviewDamage(others []*Status) {
	self := m.Status()
	if mayReplaceRecords(&self, others, len(m.peers())) {
		m.fail(errStoreDiffers)
	}
	if m.fsm.isIncomplete() && hasBestStore(&self, others, len(m.peers())) {
		m.logThrottled("losses", "no member has an intact store, so the quarantined messages are lost")
		m.fsm.acceptLosses()
	}
	m.yieldToBetterStore(&self, others)
}

// yieldToBetterStore transfers the leadership to the follower with the least damage, if this member
// leads and that follower's store is less damaged than this member's.
func (m *Member) yieldToBetterStore(self *Status, others []*Status) {
	better := slices.DeleteFunc(slices.Clone(others), func(s *Status) bool { return s.State != Ready || s.Damage >= self.Damage || s.Full })
	if self.State == Active && len(better) > 0 && m.logThrottle.allow("damaged leader") { // each attempt interrupts the clients
		best := slices.MinFunc(better, func(a, b *Status) int { return cmp.Compare(a.Damage, b.Damage) })
		m.opt.Logf("member %s: its store is damaged, and that of %s is in a better state", self.Member, best.Member)
		m.Transfer(best.Member) // the leader logs the result
	}
}

// mayReplaceRecords reports whether self is a follower with a damaged store that should now replace
// it with the leader's snapshot (resync): the leader is intact and has disk space, the others are a
// majority, and no other follower comes first.
func mayReplaceRecords(self *Status, others []*Status, members int) bool {
	inSync, intactLeader := 0, false
	for _, s := range others {
		if s.wantsResync() && s.resyncsBefore(self) {
			return false
		}
		if s.InSync() {
			inSync++
		}
		intactLeader = intactLeader || (s.State == Active && s.Intact && !s.Full)
	}
	return self.wantsResync() && intactLeader && inSync > members/2
}

// resyncsBefore reports whether s should resync before other, when both followers want to. A
// follower whose damage is gone comes last, because it may have the only good store.
func (s *Status) resyncsBefore(other *Status) bool {
	if (s.Damage > 0) != (other.Damage > 0) {
		return s.Damage > 0
	}
	return s.Member < other.Member
}

// wantsResync reports whether s is a follower whose store has or had damage.
func (s *Status) wantsResync() bool { return s.State == Ready && (s.Damage > 0 || s.AwaitsResync) }

// hasBestStore reports whether self is a leader with damaged records, and every other member is
// known to be damaged too. A member that does not answer, or is catching up, may be intact. The
// result is false if the leader's disk is full, because the leader must then remain able to hand
// over to a damaged member.
func hasBestStore(self *Status, others []*Status, members int) bool {
	return self.State == Active && !self.Full && self.Damage == damagedRecords && len(others) == members-1 &&
		!slices.ContainsFunc(others, func(s *Status) bool { return s.State != Ready || s.Damage == 0 })
}
