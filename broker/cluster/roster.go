package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"
)

// This file says who the members are (QUEUE 13.7). Raft's configuration decides that. The
// configured list supplies their addresses, and stands in for Raft's configuration only until the
// member has one.

// A memberList is the configured list of members. It is never modified; a reload replaces it.
type memberList struct {
	peers []Peer
	size  int // members that must be up before the cluster is bootstrapped
}

func newMemberList(peers []Peer, size int) *memberList {
	return &memberList{slices.Clone(peers), cmp.Or(size, len(peers))}
}

// addressOf returns a member's address, or "" if the list lacks the member. A member that is opened
// offline has a nil list.
func (l *memberList) addressOf(id string) string {
	if l == nil {
		return ""
	}
	if i := slices.IndexFunc(l.peers, func(p Peer) bool { return p.ID == id }); i >= 0 {
		return l.peers[i].Address
	}
	return ""
}

// PrepareListed checks a reloaded list of members and cluster size ([Options.Members] and
// [Options.Size]), and returns the function that applies them. Applying them neither adds a member
// to a running cluster nor removes one.
//
// One wrong file may reach all members at once, so PrepareListed refuses what could break the
// cluster: another address for a member that answers, and any list while the list may still
// bootstrap a cluster. A restart applies those, one member at a time.
func (m *Member) PrepareListed(members []Peer, size int) (commit func(), _ error) {
	servers := m.servers()
	if len(servers) == 0 {
		return nil, errors.New("this member has not joined its cluster yet")
	}
	running := []string{m.opt.Member}
	for _, s := range m.answeringPeers() {
		running = append(running, s.Member)
	}
	next := newMemberList(members, size)
	if err := m.listed.Load().checkAddresses(next, servers, running); err != nil {
		return nil, err
	}
	return func() { m.listed.Store(next) }, nil
}

// checkAddresses returns an error if the next list would give a running member another address.
// servers is Raft's configuration.
func (l *memberList) checkAddresses(next *memberList, servers []raft.Server, running []string) error {
	for _, id := range running {
		logged := ""
		if i := slices.IndexFunc(servers, func(s raft.Server) bool { return string(s.ID) == id }); i >= 0 {
			logged = string(servers[i].Address)
		}
		now, then := cmp.Or(l.addressOf(id), logged), cmp.Or(next.addressOf(id), logged)
		if then != now && then != "" {
			return fmt.Errorf("the list moves the running member %s from %s to %s: correct it, or restart the members one at a time", id, now, then)
		}
	}
	return nil
}

// Listed returns the configured list of members.
func (m *Member) Listed() []Peer { return slices.Clone(m.listed.Load().peers) }

// address returns this member's configured address, or "" if it has none.
func (m *Member) address() string { return m.listed.Load().addressOf(m.opt.Member) }

// ServerAddr implements raft.ServerAddressProvider. It returns a member's configured address, which
// may have changed since the member joined.
func (m *Member) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	if address := m.listed.Load().addressOf(string(id)); address != "" {
		return raft.ServerAddress(address), nil
	}
	return "", fmt.Errorf("%s is not in the configuration", id)
}

// servers returns the latest Raft configuration that this member has had. It is empty until the
// member has joined a cluster.
func (m *Member) servers() []raft.Server {
	if node := m.raft.Load(); node != nil {
		return raftServers(node)
	}
	if last := m.lastServers.Load(); last != nil {
		return *last
	}
	return nil
}

// peers returns all members, including this one: from Raft's configuration, or else from the
// configured list.
func (m *Member) peers() []Peer {
	servers := m.servers()
	if len(servers) == 0 {
		return m.Listed()
	}
	var list []Peer
	for _, s := range servers {
		list = append(list, m.peerOf(s.ID, s.Address))
	}
	return list
}

// peerOf returns a member with its configured address or, if it has none, with logged, its address
// in the Raft log.
func (m *Member) peerOf(id raft.ServerID, logged raft.ServerAddress) Peer {
	return Peer{string(id), cmp.Or(m.listed.Load().addressOf(string(id)), string(logged))}
}

func hasPeer(peers []Peer, id string) bool {
	return slices.ContainsFunc(peers, func(p Peer) bool { return p.ID == id })
}
