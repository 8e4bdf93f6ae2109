package cluster

import (
	"fmt"

	"github.com/hashicorp/raft"
)

// A member that joins may have voted and stored entries before it lost its data. Until it has
// caught up, its vote could elect a member that lacks committed entries, such as one that was
// removed long ago. Raft does not prevent that: it never looks at the suffrage of the voter, and
// with an empty log it votes for anyone. So the transport neither answers nor sends requests for
// votes meanwhile.

// keyJoining is stored beside Raft's term, and is 1 until a member that has joined has caught up.
const keyJoining = "Joining"

// maxPromotionLag is how many entries a non-voter may be behind the leader when it asks to become a
// voter.
const maxPromotionLag = 64

// A logPosition is the index of a leader's last entry in its term.
type logPosition struct{ term, index uint64 }

// setJoining durably records whether the member must catch up before it votes.
func (m *Member) setJoining(joining bool) error {
	if joining == m.joining.Load() {
		return nil
	}
	value := uint64(0)
	if joining {
		value = 1
	}
	if err := m.segments.Load().SetUint64([]byte(keyJoining), value); err != nil {
		return err
	}
	m.joining.Store(joining)
	return nil
}

// startVoting starts Raft for a member that has no log. It votes at once, or when it has caught up
// if it is joining.
func (m *Member) startVoting(joining bool) error {
	if err := m.setJoining(joining); err != nil {
		return err
	}
	return m.startRaft()
}

// checkMayVote returns an error while this member must take no part in elections.
func (m *Member) checkMayVote() error {
	if m.joining.Load() {
		return fmt.Errorf("member %s does not vote before it has caught up", m.opt.Member)
	}
	return nil
}

// RequestVote implements raft.Transport. It fails while this member must take no part in elections.
func (t transport) RequestVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if err := t.m.checkMayVote(); err != nil {
		return err
	}
	return t.redialer.RequestVote(id, to, req, resp)
}

// RequestPreVote implements raft.WithPreVote. It fails while this member must take no part in
// elections.
func (t transport) RequestPreVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if err := t.m.checkMayVote(); err != nil {
		return err
	}
	return t.redialer.RequestPreVote(id, to, req, resp)
}

// requestPromotion lets a newly joined member take part in elections once it has caught up, and
// then asks the leader to make it a voter. In the other order, a leader that fails in between would
// leave a voter that refuses to elect a successor. A failure of the request is only logged.
func (m *Member) requestPromotion(node *raft.Raft) {
	id := raft.ServerID(m.opt.Member)
	logged, leader := node.LeaderWithID()
	if leader == "" || leader == id || (!m.joining.Load() && isVoter(node, id)) {
		return
	}
	p := m.peerOf(leader, logged)
	s, err := m.statusOf(p)
	if err == nil && m.joining.Load() && m.hasCaughtUp(node, s) {
		if err = m.setJoining(false); err != nil {
			m.fail(err)
		}
	}
	if err == nil && !m.joining.Load() && !isVoter(node, id) && s.Committed <= node.AppliedIndex()+maxPromotionLag {
		_, err = m.callPeer(m.ctx, p, hello{Want: wantPromote, Address: m.address()})
	}
	if err != nil {
		m.logThrottled("vote", "cannot become a voter yet: %v", err)
	}
}

// hasCaughtUp reports whether a joining member has all entries that its leader had when it first
// asked that leader. They include every entry that was committed before it joined.
func (m *Member) hasCaughtUp(node *raft.Raft, leader *Status) bool {
	if leader.Leader != leader.Member || leader.Term != node.CurrentTerm() {
		return false
	}
	if m.joinGoal.term != leader.Term {
		m.joinGoal = logPosition{leader.Term, leader.Last}
	}
	return node.AppliedIndex() >= m.joinGoal.index
}
