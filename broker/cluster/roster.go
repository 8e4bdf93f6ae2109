package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"
)

// This file says who the members are (QUEUE 13.7). Raft's configuration decides that. The configured list supplies their addresses,
// and stands in for Raft's configuration only until the member has one.

// A memberList is the configured list of members. It is never modified; a reload replaces it.
type memberList struct {
	peers []Peer
	size  int // members that must be up before the cluster is bootstrapped
}

func newMemberList(peers []Peer, size int) *memberList {
	return &memberList{slices.Clone(peers), cmp.Or(size, len(peers))}
}

// addressOf returns a member's address, or "" if the list is nil or lacks the member.
func (l *memberList) addressOf(id string) string {
	if l == nil {
		return ""
	}
	if i := slices.IndexFunc(l.peers, func(p Peer) bool { return p.ID == id }); i >= 0 {
		return l.peers[i].Address
	}
	return ""
}

// ErrOwnAddress is the error of [Member.SetListed] for a list that needs a restart.
var ErrOwnAddress = errors.New("this member's own address has changed")

// SetListed replaces [Options.Members] and [Options.Size]. It neither adds a member to a running cluster nor removes one. The member
// listens at its own address, so the list must keep that.
func (m *Member) SetListed(members []Peer, size int) error {
	list := newMemberList(members, size)
	if list.addressOf(m.opt.Member) != m.address() {
		return ErrOwnAddress
	}
	m.listed.Store(list)
	return nil
}

// Listed returns the configured list of members.
func (m *Member) Listed() []Peer { return slices.Clone(m.listed.Load().peers) }

// address returns this member's configured address, or "" if it has none.
func (m *Member) address() string { return m.listed.Load().addressOf(m.opt.Member) }

// ServerAddr implements raft.ServerAddressProvider. It returns a member's configured address, which may have changed since the
// member joined.
func (m *Member) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	if address := m.listed.Load().addressOf(string(id)); address != "" {
		return raft.ServerAddress(address), nil
	}
	return "", fmt.Errorf("%s is not in the configuration", id)
}

// peers returns all members, including this one: from the latest Raft configuration that this member has had, or else from the
// configured list.
func (m *Member) peers() []Peer {
	var servers []raft.Server
	if node := m.raft.Load(); node != nil {
		servers = raftServers(node)
	} else if last := m.lastServers.Load(); last != nil {
		servers = *last
	}
	if len(servers) == 0 {
		return m.Listed()
	}
	var list []Peer
	for _, s := range servers {
		list = append(list, m.peerOf(s.ID, s.Address))
	}
	return list
}

// peerOf returns a member with its configured address or, if it has none, with logged, its address in the Raft log.
func (m *Member) peerOf(id raft.ServerID, logged raft.ServerAddress) Peer {
	return Peer{string(id), cmp.Or(m.listed.Load().addressOf(string(id)), string(logged))}
}

func hasPeer(peers []Peer, id string) bool {
	return slices.ContainsFunc(peers, func(p Peer) bool { return p.ID == id })
}
