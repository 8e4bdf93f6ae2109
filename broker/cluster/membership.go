package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"github.com/hashicorp/raft"
)

// inviteMember is the leader's side of [Operator.Add]: it tells the router at address to quarantine its data and join.
func (m *Member) inviteMember(node *raft.Raft, id, address, user string) error {
	defer m.invited.add(Peer{id, address})()
	s, err := m.statusAt(address)
	if err != nil {
		return fmt.Errorf("member %s must be running at %s: %w", id, address, err)
	}
	if err := s.checkAddable(id); err != nil {
		return err
	}
	if err := m.checkAddress(raft.ServerID(id), raft.ServerAddress(s.Address)); err != nil {
		return err
	}
	if err := m.awaitCommit(node.Barrier(enqueueTimeout)); err != nil { // proves that a quorum has all entries without the invited member
		return err
	}
	_, err = m.callPeer(m.ctx, address, hello{Want: wantResync, About: id, Address: m.address(), User: user})
	return err
}

// checkAddress returns an error if a joining member's address contradicts this member's configuration. The configuration takes
// precedence: if any caller could set the address of an id, two machines could vote under that id.
func (m *Member) checkAddress(id raft.ServerID, address raft.ServerAddress) error {
	known, err := m.ServerAddr(id)
	if err != nil || known == address {
		return nil
	}
	if s, err := m.statusAt(string(known)); err == nil && s.Address == string(address) {
		return nil // an alias of the same address
	}
	return fmt.Errorf("member %s is at %s, but the configuration of %s has it at %s: give it a new id and --remove the old one, or correct the files of the others",
		id, address, m.opt.Member, known)
}

// checkAddable returns an error unless the member has that id and may discard its data to join.
func (s *Status) checkAddable(id string) error {
	if s.Member != id {
		return fmt.Errorf("the member at %s is %s, not %s", s.Address, s.Member, id)
	}
	if s.inService() {
		return fmt.Errorf("member %s is already %s in a cluster; to resync it, stop it first", id, s.State)
	}
	return nil
}

// inService reports whether the member is the leader or follows one.
func (s *Status) inService() bool { return s.State == Active || s.State == Ready || s.State == CatchUp }

// InSync reports whether the member is the leader, or a follower that has caught up.
func (s *Status) InSync() bool { return s.State == Active || s.State == Ready }

// acceptInvitation is the added member's side of [Operator.Add]: it quarantines its data and joins the inviting leader.
func (m *Member) acceptInvitation(h *hello, requestedBy string) error {
	self := m.Status()
	if err := self.checkAddable(h.About); err != nil {
		return err
	}
	return m.runOffline(func() error {
		if err := m.discardData("it was added to the cluster by " + requestedBy); err != nil {
			return err
		}
		m.fsm.id.Store(&h.Cluster) // the remnants of its former cluster must not get its vote
		if _, err := m.callPeer(m.ctx, h.Address, hello{Want: wantJoin, Address: m.address(), User: h.User}); err != nil {
			return err
		}
		m.joining.Store(true)
		return m.startRaft()
	})
}

// raftServers returns the members in the latest Raft configuration.
func raftServers(node *raft.Raft) []raft.Server {
	if f := node.GetConfiguration(); f.Error() == nil {
		return f.Configuration().Servers
	}
	return nil
}

// lastTerm returns the term of the last entry, which may exist only in the snapshot.
func lastTerm(node *raft.Raft) uint64 {
	stats := node.Stats()
	entry, _ := strconv.ParseUint(stats["last_log_term"], 10, 64)
	snapshot, _ := strconv.ParseUint(stats["last_snapshot_term"], 10, 64)
	return max(entry, snapshot)
}

func isVoter(node *raft.Raft, id raft.ServerID) bool {
	return slices.ContainsFunc(raftServers(node), func(s raft.Server) bool { return s.ID == id && s.Suffrage == raft.Voter })
}

// checkQuorumWithout returns an error if removing the member id would leave the leader without a healthy quorum.
func (m *Member) checkQuorumWithout(node *raft.Raft, id raft.ServerID) error {
	others, voters, healthy := m.pollPeers(), 0, 0
	for _, s := range raftServers(node) {
		if s.ID == id || s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if string(s.ID) == m.opt.Member || slices.ContainsFunc(others, func(o *Status) bool { return o.Member == string(s.ID) && o.InSync() && !o.NoRoom }) {
			healthy++
		}
	}
	if healthy <= voters/2 {
		return fmt.Errorf("without %s, only %d of %d members would be up and able to store messages, which is not a majority", id, healthy, voters)
	}
	return nil
}

// diagnoseLeaderless returns the state and reason of a member whose Raft node knows no leader, judging by its peers' statuses. It
// suggests --recover only if no peer is known to be in service.
func diagnoseLeaderless(self *Status, others []*Status, refused error) (state, why string) {
	add := "qdcluster --add " + self.Member + " at the router of "
	for _, s := range others {
		switch {
		case !s.inService() || s.Leader == self.Member:
		case s.Cluster != self.Cluster && s.Cluster != "" && self.Cluster != "":
			return Stalled, fmt.Sprintf("%s is part of another cluster with the same name; to move this member's data to a backup and join that cluster, run %s%[1]s", s.Member, add)
		case s.Votes && s.Members != nil && !slices.Contains(s.Members, self.Member): // an earlier release reports no Members
			return Removed, "it was removed from the cluster; to add it again, run " + add + s.Member
		default:
			return Stalled, fmt.Sprintf("it has no contact with %s, which %s reports as the leader", s.Leader, s.Member)
		}
	}
	why = "no majority of the members can be reached"
	if refused != nil {
		why += ": " + refused.Error()
	}
	if self.Last == 0 {
		return Stalled, why + "; it has not received any data from the cluster yet"
	}
	return Stalled, why + "; if the majority is permanently lost, run qdcluster --recover"
}

// checkRecoverable returns an error if [Member.Recover] would split the cluster in two, or lose more entries than necessary.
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
