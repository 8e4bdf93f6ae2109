package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// Raft refuses all entries during a transfer of the leadership, and cannot cancel one whose target
// it is not replicating to. It may also go on refusing them after the leadership was lost and
// regained (hashicorp/raft issue 696). So all transfers go through handOver, only to members that
// answer, and a leader that still refuses entries restarts its Raft node.

var errNoSuccessor = errors.New("no other member can become the leader")

// handOver transfers the leadership to a member, or to the most advanced voter if id is "". It
// waits for at most commitTimeout.
func (m *Member) handOver(node *raft.Raft, id raft.ServerID) error {
	if !m.successor.CompareAndSwap(nil, &id) {
		return raft.ErrLeadershipTransferInProgress
	}
	defer m.successor.Store(nil)
	m.resignedTerm.Store(node.CurrentTerm())
	if id == "" {
		return m.awaitCommit(node.LeadershipTransfer())
	}
	for _, s := range raftServers(node) {
		if s.ID == id {
			return m.awaitCommit(node.LeadershipTransferToServer(id, s.Address))
		}
	}
	return errNoSuccessor
}

// handOverToAny transfers the leadership, if this member has it, to the best member that answers.
// It prefers members that are in sync and have an intact store and free space. Unless this member
// is leaving, it skips damaged members that would hand the leadership straight back.
func (m *Member) handOverToAny(node *raft.Raft, leaving bool) error {
	if node.State() != raft.Leader {
		return nil
	}
	others := slices.DeleteFunc(m.Others(), func(s Status) bool { return !isVoter(node, raft.ServerID(s.Member)) })
	answering := slices.DeleteFunc(slices.Clone(others), func(s Status) bool {
		handsBack := s.Damage >= cmp.Or(m.fsm.damageLevel(), damagedBeyondUse)
		return !m.isReplicatingTo(raft.ServerID(s.Member)) || (handsBack && !leaving)
	})
	fit := slices.DeleteFunc(slices.Clone(answering), func(s Status) bool { return !s.InSync() || s.Full || s.Damage > 0 })
	if len(fit) == 0 {
		fit = answering
	}
	switch len(fit) {
	case 0:
		return errNoSuccessor
	case len(others):
		return m.handOver(node, "") // all voters qualify, and Raft knows their progress best
	}
	return m.handOver(node, raft.ServerID(slices.MaxFunc(fit, func(a, b Status) int { return cmp.Compare(a.Last, b.Last) }).Member))
}

// isReplicatingTo reports whether a member answers this leader, and takes entries rather than a
// snapshot.
func (m *Member) isReplicatingTo(id raft.ServerID) bool {
	f := m.followers.get(id)
	return time.Since(f.answered) < m.opt.ElectionTimeout && !f.receiving
}

// checkSuccessor returns an error unless a member can take over the leadership now.
func (m *Member) checkSuccessor(node *raft.Raft, id raft.ServerID) error {
	p, err := m.As("").findPeer(string(id))
	if err != nil {
		return err
	}
	s, err := m.statusOf(p)
	for end := time.Now().Add(min(2*m.opt.ElectionTimeout, enqueueTimeout)); err == nil && s.State == Stalled && time.Now().Before(end); {
		time.Sleep(m.opt.ElectionTimeout / 20) // a member that has just started has not had a heartbeat yet
		s, err = m.statusOf(p)
	}
	switch {
	case err != nil && isVoter(node, id):
		return fmt.Errorf("member %s does not answer, so the leadership stays with %s: %w", id, m.opt.Member, err)
	case !isVoter(node, id) || m.followers.get(id).receiving:
		return fmt.Errorf("member %s cannot become the leader before it has caught up", id)
	case s.Leader != m.opt.Member || !s.inService() || s.NoRoom:
		return fmt.Errorf("member %s cannot become the leader: it is %s: %s", id, s.State, cmp.Or(s.Why, "it follows another leader"))
	case s.Damage > m.fsm.damageLevel():
		return fmt.Errorf("member %s cannot become the leader before it has resynced: its store is damaged", id)
	}
	return nil
}

// noteRefusedEpoch steps down if Raft has refused to open an epoch (a new run of the broker) for
// too long, although this member is the leader. err is the result of the latest attempt.
func (m *Member) noteRefusedEpoch(node *raft.Raft, err error) {
	switch {
	case !errors.Is(err, raft.ErrLeadershipTransferInProgress):
		m.refusedSince = time.Time{}
	case m.refusedSince.IsZero():
		m.refusedSince = time.Now()
	case time.Since(m.refusedSince) > 3*node.ReloadableConfig().ElectionTimeout: // a transfer takes at most two election timeouts
		m.refusedSince = time.Time{}
		m.stepDown("a transfer of the leadership does not end, so no messages are accepted")
	}
}

// stepDown ends this member's leadership in the background, without a successor. Raft cannot be
// told to step down, so its node is restarted.
func (m *Member) stepDown(why string) {
	if m.steppingDown.Swap(true) {
		return
	}
	m.logThrottled("step down "+why, "steps down as the leader, because %s", why)
	go func() {
		defer m.steppingDown.Store(false)
		m.submitOffline(restartNode())
	}()
}
