package cluster

import (
	"fmt"
	"slices"

	"github.com/hashicorp/raft"
)

// inviteMember is the leader's side of [Operator.Add]: it tells the router at address to quarantine
// its data and join as member id, and waits for the answer. user is the operator who asked.
func (m *Member) inviteMember(node *raft.Raft, id, address, user string) error {
	p := Peer{id, address}
	s, err := m.statusOf(p)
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
	defer m.invited.add(p)()
	_, err = m.callPeer(m.ctx, p, hello{Want: wantResync, About: id, Address: m.address(), User: user})
	return err
}

// checkAddress returns an error if a joining member's address contradicts this member's
// configuration. The configuration takes precedence: if any caller could set the address of an id,
// two machines could vote under that id.
func (m *Member) checkAddress(id raft.ServerID, address raft.ServerAddress) error {
	known, err := m.ServerAddr(id)
	if err != nil || known == address {
		return nil
	}
	if s, err := m.statusOf(Peer{string(id), string(known)}); err == nil && s.Address == string(address) {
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

// acceptInvitation is the added member's side of [Operator.Add]: it quarantines its data and joins
// the inviting leader.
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
		if _, err := m.callPeer(m.ctx, Peer{h.Member, h.Address}, hello{Want: wantJoin, Address: m.address(), User: h.User}); err != nil {
			return err
		}
		return m.startVoting(true)
	})
}

// checkQuorumWithout polls the other members, and returns an error if removing the member id would
// leave no majority of voters that are in sync and have disk space.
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
