package cluster

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"io"

	"github.com/hashicorp/raft"
)

// Recover makes this member a cluster of one, with a new cluster id, after the quorum was lost
// permanently. It returns the index of the member's last entry; later entries are lost. The other
// members must resync, because their data may conflict with this member's. It changes nothing if
// checkRecoverable refuses.
func (m *Member) Recover() (index uint64, err error) {
	s := m.Status()
	if err := checkRecoverable(&s, m.pollAddresses()); err != nil {
		return 0, err
	}
	index = max(s.Last, s.Applied)
	err = m.runOffline(func() error {
		c, err := m.raftConfig()
		if err != nil {
			return err
		}
		only := raft.Configuration{Servers: []raft.Server{{ID: c.LocalID, Address: raft.ServerAddress(m.address())}}}
		// RecoverCluster uses the transport only for its address.
		_, transport := raft.NewInmemTransport(raft.ServerAddress(m.address()))
		segments := m.segments.Load()
		if err := raft.RecoverCluster(c, m.fsm, segments, segments, ownSnapshot{snapshotStore{m.fsm}}, transport, only); err != nil {
			return err
		}
		end, err := snapshotStore{m.fsm}.read()
		if err != nil {
			return err
		}
		at := m.fsm.mark
		if at.Index > end.Index { // a received snapshot is ahead of the log, whose next entries would be skipped as applied
			at.Index, at.Term = end.Index, end.Term
		}
		at.Cluster = rand.Text()
		return cmp.Or(m.fsm.setMark(at), m.setJoining(false))
	})
	if err == nil {
		m.opt.Logf("member %s is now the only member of the cluster, with all entries up to %d", m.opt.Member, index)
	}
	return index, err
}

// An ownSnapshot is a snapshotStore for a recovery, which restores the member from its own store
// and so needs no copy of it.
type ownSnapshot struct{ snapshotStore }

// Open implements raft.SnapshotStore. The reader is empty.
func (s ownSnapshot) Open(string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, err := s.latest()
	return meta, io.NopCloser(emptyReader{}), err
}

// checkRecoverable returns an error if [Member.Recover] would split the cluster in two, or lose
// more entries than necessary.
func checkRecoverable(self *Status, others []*Status) error {
	if self.State != Stalled {
		return fmt.Errorf("member %s is %s: only a STALLED member can be recovered", self.Member, self.State)
	}
	if self.Last == 0 {
		return fmt.Errorf("member %s has not received any data from the cluster yet", self.Member)
	}
	up := 1
	for _, s := range others {
		switch {
		case s.inService():
			return fmt.Errorf("member %s is %s: the cluster is still working", s.Member, s.State)
		case s.Cluster != self.Cluster:
		case s.Applied > max(self.Last, self.Applied):
			return fmt.Errorf("member %s has more entries (up to %d instead of %d): recover that member", s.Member, s.Applied, self.Last)
		case s.Last > self.Applied && cmp.Or(cmp.Compare(s.LastTerm, self.LastTerm), cmp.Compare(s.Last, self.Last)) > 0:
			return fmt.Errorf("member %s has later entries, which may have been accepted: recover that member", s.Member)
		case s.Votes || s.State == Stopped:
			up++
		}
	}
	if up > 1 && up > len(self.Members)/2 {
		return fmt.Errorf("%d of %d members are up: they resume without recovery once all of them are running and can reach each other", up, len(self.Members))
	}
	return nil
}
