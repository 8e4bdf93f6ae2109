package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"qdrouter/internal/diskio"
)

// A damageLevel says how badly the store of a running member is damaged; 0 = no damage is known. The leadership passes only to a lower
// level, so that it comes to rest. The numbers are part of the protocol.
type damageLevel int32

const (
	damagedRecords   damageLevel = 1 // single messages cannot be read
	damagedStructure damageLevel = 2 // pages cannot be read, or have lost messages
	damagedBeyondUse damageLevel = 3 // no broker can load it
)

func (s *fsm) damageLevel() damageLevel { return damageLevel(s.damage.Load()) }

// noteDamage raises the store's level of damage.
func (s *fsm) noteDamage(level damageLevel) {
	for known := s.damage.Load(); known < int32(level) && !s.damage.CompareAndSwap(known, int32(level)); {
		known = s.damage.Load()
	}
}

// replaceDamagedRecords resyncs a member that runs with a damaged store. Its log is intact, so it keeps its vote until
// the cluster can do without it. A leader first hands over to a member with less damage.
func (m *Member) replaceDamagedRecords(others []*Status) {
	self := m.Status()
	if mayReplaceRecords(&self, others, len(m.peers())) {
		m.fail(errStoreDiffers)
	}
	better := slices.DeleteFunc(slices.Clone(others), func(s *Status) bool { return !s.isBetterThan(self.Damage) })
	if self.State == Active && len(better) > 0 && m.logThrottle.allow("damaged leader") { // each attempt interrupts the clients
		best := slices.MinFunc(better, func(a, b *Status) int { return cmp.Compare(a.Damage, b.Damage) })
		m.opt.Logf("member %s: its store is damaged, and that of %s is in a better state", self.Member, best.Member)
		m.Transfer(best.Member) // the leader logs the result
	}
}

// mayReplaceRecords reports whether self is a follower with damaged records that should resync now: the leader is intact, the others
// are a majority, and no follower with a lower id is about to resync.
func mayReplaceRecords(self *Status, others []*Status, members int) bool {
	inSync, intactLeader := 0, false
	for _, s := range others {
		if s.State == Ready && s.Damage > 0 && s.Member < self.Member {
			return false
		}
		if s.InSync() {
			inSync++
		}
		intactLeader = intactLeader || (s.State == Active && s.Intact)
	}
	return self.Damage > 0 && self.State == Ready && intactLeader && inSync > members/2
}

// incompleteFile is an empty file that exists while the store lacks messages that it has quarantined. Such a store passes every check, so
// after a restart it would count as intact, and could replace the stores that still have those messages.
const incompleteFile = "incomplete"

func (s *fsm) incompletePath() string { return filepath.Join(s.dir, incompleteFile) }

func (s *fsm) isIncomplete() bool {
	_, err := os.Stat(s.incompletePath())
	return err == nil
}

// markIncomplete implements store.Options.BeforeQuarantine. A member that is alone has no better store to wait for.
func (m *Member) markIncomplete() {
	if len(m.peers()) == 1 || m.fsm.isIncomplete() {
		return
	}
	m.fsm.noteDamage(damagedRecords)
	if err := errors.Join(os.WriteFile(m.fsm.incompletePath(), nil, 0o600), diskio.SyncDir(m.opt.Dir)); err != nil {
		m.logThrottled("incomplete", "cannot record that its store is damaged, so do not restart it before it has resynced: %v", err)
	}
}

// checkSnapshotSource returns an error if this leader is about to hand over to a member with less damage. A snapshot would make its
// receiver lack the same messages, and count as intact.
func (m *Member) checkSnapshotSource() error {
	for _, s := range m.Others() {
		if s.isBetterThan(m.fsm.damageLevel()) && s.Cluster == m.clusterID() {
			return fmt.Errorf("the store of member %s is damaged, so %s will send the snapshot", m.opt.Member, s.Member)
		}
	}
	return nil
}

// isBetterThan reports whether s can take over from a leader with that damage.
func (s *Status) isBetterThan(level damageLevel) bool {
	return s.State == Ready && s.Damage < level && !s.Full
}
