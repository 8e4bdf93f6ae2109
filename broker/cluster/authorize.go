package cluster

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
)

// An unlistedError refuses a caller whose id belongs to no member.
type unlistedError struct{ caller, self string }

func (e unlistedError) Error() string {
	return fmt.Sprintf("member %s does not know a member %.64q; to admit it, run qdcluster --add ID=HOST:PORT at the router of a member", e.self, e.caller)
}

// authorize checks that the caller on a connection is the member that its hello names. Without
// Options.Authorize it admits every caller. A caller with an unknown id may only ask for the
// status, ask to join and take part in the log, and only if its certificate is valid for some
// member. Such a shared certificate could pass for that member anyway. Any other new member must be
// invited by [Operator.Add].
func (m *Member) authorize(c net.Conn, h *hello) error {
	if m.opt.Authorize == nil {
		return nil
	}
	addresses := m.memberAddresses(h)
	if address, known := addresses[h.Member]; known {
		if err := m.opt.Authorize(m.netCtx, c, address); err != nil {
			m.logThrottled("caller "+h.Member, "the caller at %s claims to be member %s: %v", c.RemoteAddr(), h.Member, err)
			return fmt.Errorf("member %s does not accept the caller's certificate for member %s; its log has the reason", m.opt.Member, h.Member)
		}
		return nil
	}
	if h.About == "" && slices.Contains([]string{wantStatus, wantJoin, wantRaft}, h.Want) {
		for _, address := range addresses {
			if m.opt.Authorize(m.netCtx, c, address) == nil {
				return nil
			}
		}
	}
	return unlistedError{h.Member, m.opt.Member}
}

// memberAddresses returns the address of each id that may make this request as a member. Later
// sources override earlier ones.
//
// An invitation counts only for the join that answers it, which has the cluster id that the
// invitation brought. If the router could join by itself before the invitation reaches it,
// [Operator.Add] would fail because it is a member already.
func (m *Member) memberAddresses(h *hello) map[string]string {
	addresses := map[string]string{}
	m.mu.Lock()
	seen := m.peerStatuses
	m.mu.Unlock()
	for _, s := range seen { // members that joined while this one was away; one of them may be the leader
		if s.State == Silent {
			continue
		}
		if s.LeaderAt != "" { // version 1 reports no other address
			addresses[s.Leader] = s.LeaderAt
		}
		maps.Copy(addresses, s.Addresses)
	}
	var invited []Peer
	if h.Want == wantJoin && h.Cluster != "" {
		invited = m.invited.list()
	}
	for _, p := range slices.Concat(m.peers(), invited, m.Listed()) {
		addresses[p.ID] = p.Address
	}
	return addresses
}

// invitations are the routers that the leader is adding to the cluster at the moment. They may ask
// to join although they are not members yet.
type invitations struct {
	mu    sync.Mutex
	peers []Peer
}

// add admits a router until the returned function is called.
func (v *invitations) add(p Peer) (withdraw func()) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.peers = append(v.peers, p)
	return func() {
		v.mu.Lock()
		defer v.mu.Unlock()
		i := slices.Index(v.peers, p)
		v.peers = slices.Delete(v.peers, i, i+1)
	}
}

func (v *invitations) list() []Peer {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Clone(v.peers)
}
