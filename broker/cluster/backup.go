package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/raft"

	"qdrouter/broker/store"
	"qdrouter/internal/backupfile"
)

// backupTimeout is how long a backup waits for a leader, and for this member to catch up with it.
const backupTimeout = 20 * time.Second

// Backup writes a backup of this member's store, after the store has applied every entry that the
// cluster committed before the call. It fails if that cannot be confirmed within backupTimeout. It
// sets the cluster's name in h. The member need not be the leader, but its store must not lack
// messages that others may have.
func (m *Member) Backup(ctx context.Context, h backupfile.Header, out io.Writer) error {
	s, err := m.awaitCurrentStore(ctx)
	if err != nil {
		return err
	}
	h.Cluster = m.opt.Name
	return s.Backup(ctx, h, completeWriter{m, out})
}

// A completeWriter fails a backup if the member's store has quarantined damaged messages that other
// members may still have, which the backup would not show. An earlier check would miss a message
// that the backup's own checkpoint quarantines.
type completeWriter struct {
	m   *Member
	out io.Writer
}

func (w completeWriter) Write(p []byte) (int, error) {
	if w.m.mayLackMessages() {
		return 0, fmt.Errorf("member %s has quarantined damaged messages, and has not resynced yet: ask another member", w.m.opt.Member)
	}
	return w.out.Write(p)
}

// awaitCurrentStore returns the store once it has applied every entry that was committed before the
// call. It polls the other members to find the leader. It fails if the store or Raft is not
// running, after backupTimeout, or when ctx ends or the member closes.
func (m *Member) awaitCurrentStore(ctx context.Context) (*store.Store, error) {
	deadline := time.After(backupTimeout)
	var leader *Status
	for {
		s, node := m.fsm.store.Load(), m.raft.Load()
		if s == nil || node == nil {
			status := m.Status()
			return nil, fmt.Errorf("member %s is %s (%s): ask another member", status.Member, status.State, status.Why)
		}
		if leader == nil || leader.Term < node.CurrentTerm() { // a new leader may have dropped the end of the log
			self := m.Status()
			leader = confirmedLeader(append(m.pollPeers(), &self), raftServers(node))
		}
		why := errors.New("no majority of the members confirms a leader, so this member cannot know that its data is current")
		if leader != nil {
			index := max(leader.Last, leader.Applied)
			if m.hasApplied(node, index) && m.fsm.store.Load() == s && m.raft.Load() == node {
				return s, nil
			}
			why = fmt.Errorf("member %s has not caught up with entry %d of the leader %s: ask the leader", m.opt.Member, index, leader.Member)
		}
		select {
		case <-time.After(m.opt.ElectionTimeout / 10):
		case <-deadline:
			return nil, why
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-m.ctx.Done():
			return nil, store.ErrClosed
		}
	}
}

// confirmedLeader returns the status of a leader whose log has every entry that was committed
// before the members were asked, or nil. A majority stored each such entry, so one of any majority
// reports at least that entry's term.
func confirmedLeader(answers []*Status, members []raft.Server) (leader *Status) {
	voters, heard, term := 0, 0, uint64(0)
	for _, member := range members {
		if member.Suffrage != raft.Voter {
			continue
		}
		voters++
		for _, s := range answers {
			if s.Member == string(member.ID) && s.Votes {
				heard++
				term = max(term, s.Term)
			}
		}
	}
	for _, s := range answers {
		if heard > voters/2 && s.State == Active && s.Term >= term {
			leader, term = s, s.Term
		}
	}
	return leader
}

// hasApplied reports whether the store has all entries up to index. Raft counts an entry as applied
// once it is queued for the store, and the store's recorded log position does not move for every
// entry.
func (m *Member) hasApplied(node *raft.Raft, index uint64) bool {
	if node.AppliedIndex() < index {
		return false
	}
	at, _ := snapshotStore{m.fsm}.read() // an unreadable snapshot proves nothing
	return max(m.fsm.lastCompleted.Load(), m.fsm.index.Load(), at.Index) >= index
}
