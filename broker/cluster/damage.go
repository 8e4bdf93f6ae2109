package cluster

import (
	"cmp"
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
	better := slices.DeleteFunc(slices.Clone(others), func(s *Status) bool { return s.State != Ready || s.Damage >= self.Damage || s.Full })
	if self.State == Active && len(better) > 0 && m.logThrottle.allow("damaged leader") { // each attempt interrupts the clients
		best := slices.MinFunc(better, func(a, b *Status) int { return cmp.Compare(a.Damage, b.Damage) })
		m.opt.Logf("member %s: its store is damaged, and that of %s is in a better state", self.Member, best.Member)
		m.Transfer(best.Member) // the leader logs the result
	}
}

// mayReplaceRecords reports whether self is a follower with damaged records that should resync now: the leader is intact and has disk
// space, the others are a majority, and no follower with a lower id is about to resync.
func mayReplaceRecords(self *Status, others []*Status, members int) bool {
	inSync, intactLeader := 0, false
	for _, s := range others {
		if s.State == Ready && s.Damage > 0 && s.Member < self.Member {
			return false
		}
		if s.InSync() {
			inSync++
		}
		intactLeader = intactLeader || (s.State == Active && s.Intact && !s.Full)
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
func (m *Member) markIncomplete() error {
	if len(m.peers()) == 1 || m.fsm.isIncomplete() {
		return nil
	}
	m.fsm.noteDamage(damagedRecords)
	err := os.WriteFile(m.fsm.incompletePath(), nil, 0o600)
	if err == nil {
		err = diskio.SyncDir(m.opt.Dir)
	}
	if err != nil {
		os.Remove(m.fsm.incompletePath()) // so that the next attempt syncs it
	}
	return err
}

// checkSnapshotSource returns an error if this member is damaged, and a running member with less damage needs no snapshot itself. The
// receiver of a snapshot would lack the same messages, count as intact, and help to outvote that member.
func (m *Member) checkSnapshotSource() error {
	level := m.fsm.damageLevel()
	if level == 0 {
		return nil
	}
	first, err := m.segments.Load().FirstIndex()
	if err != nil {
		return err
	}
	for _, s := range m.pollPeers() {
		if s.Logged && s.Damage < level && first > 0 && s.Applied >= first {
			return fmt.Errorf("the store of member %s is damaged, so %s will send the snapshot when it has caught up and has disk space", m.opt.Member, s.Member)
		}
	}
	return nil
}
