package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"github.com/hashicorp/raft"
)

// invite is the leader's part of Add.
func (m *Member) invite(log *raft.Raft, id, address, user string) error {
	defer m.invited.add(Peer{id, address})()
	s, err := m.statusAt(address)
	if err != nil {
		return fmt.Errorf("member %s has to run at %s: %w", id, address, err)
	}
	if err := s.mayBeAdded(id); err != nil {
		return err
	}
	if err := m.reaches(raft.ServerID(id), raft.ServerAddress(s.Address)); err != nil {
		return err
	}
	if err := m.outcome(log.Barrier(enterLimit)); err != nil { // a majority has all, without it
		return err
	}
	_, err = m.ask(m.ctx, address, hello{Want: wantAnew, About: id, Address: m.address(), User: user})
	return err
}

// reaches returns why this member would not find one that wants to join, and says that it is at an address, or nil. The
// configuration has the last word: were the address of an id taken from whoever says it, two machines could vote with it.
func (m *Member) reaches(id raft.ServerID, address raft.ServerAddress) error {
	known, err := m.ServerAddr(id)
	if err != nil || known == address {
		return nil
	}
	if s, err := m.statusAt(string(known)); err == nil && s.Address == string(address) {
		return nil // another name of the same place
	}
	return fmt.Errorf("member %s is at %s, but the configuration of %s has it at %s: give it a new id and --remove the old one, or correct the files of the others",
		id, address, m.opt.Member, known)
}

// mayBeAdded returns why the member must not give up what it has to become the member id, or nil.
func (s *Status) mayBeAdded(id string) error {
	if s.Member != id {
		return fmt.Errorf("the member at %s is %s, not %s", s.Address, s.Member, id)
	}
	if s.works() {
		return fmt.Errorf("member %s is %s in a cluster already; to have it begin anew, stop it first", id, s.State)
	}
	return nil
}

// works reports whether the member leads or follows.
func (s *Status) works() bool { return s.State == Active || s.State == Ready || s.State == CatchUp }

// InSync reports whether the member is the leader, or a follower that has caught up.
func (s *Status) InSync() bool { return s.State == Active || s.State == Ready }

// accept is the part of the member that is added.
func (m *Member) accept(h *hello, asker string) error {
	self := m.Status()
	if err := self.mayBeAdded(h.About); err != nil {
		return err
	}
	return m.operate(func() error {
		if err := m.beginAnew("it is added to the cluster by " + asker); err != nil {
			return err
		}
		m.state.id.Store(&h.Cluster) // what is left of the cluster that it was part of must not get its vote
		if _, err := m.ask(m.ctx, h.Address, hello{Want: wantJoin, Address: m.address(), User: h.User}); err != nil {
			return err
		}
		m.joining.Store(true)
		return m.begin()
	})
}

// servers are the members that the log knows.
func servers(log *raft.Raft) []raft.Server {
	if f := log.GetConfiguration(); f.Error() == nil {
		return f.Configuration().Servers
	}
	return nil
}

// lastTerm is that of the last entry, which may be in a snapshot only.
func lastTerm(log *raft.Raft) uint64 {
	stats := log.Stats()
	entry, _ := strconv.ParseUint(stats["last_log_term"], 10, 64)
	snapshot, _ := strconv.ParseUint(stats["last_snapshot_term"], 10, 64)
	return max(entry, snapshot)
}

func votes(log *raft.Raft, id raft.ServerID) bool {
	return slices.ContainsFunc(servers(log), func(s raft.Server) bool { return s.ID == id && s.Suffrage == raft.Voter })
}

// spares returns why the cluster that this member leads would stand still without another one, or nil.
func (m *Member) spares(log *raft.Raft, id raft.ServerID) error {
	others, voters, there := m.others(), 0, 0
	for _, s := range servers(log) {
		if s.ID == id || s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if string(s.ID) == m.opt.Member || slices.ContainsFunc(others, func(o *Status) bool { return o.Member == string(s.ID) && o.InSync() && !o.NoRoom }) {
			there++
		}
	}
	if there <= voters/2 {
		return fmt.Errorf("without %s, %d of %d members would be there and able to store, which is no majority", id, there, voters)
	}
	return nil
}

// leaderless says how a member is that has a log and hears of no leader, by what the others have said of themselves. It proposes
// to recover only when nobody is known to go on.
func leaderless(self *Status, others []*Status, refused error) (state, why string) {
	add := "qdcluster --add " + self.Member + ", at the router of "
	for _, s := range others {
		switch {
		case !s.works() || s.Leader == self.Member:
		case s.Cluster != self.Cluster && s.Cluster != "" && self.Cluster != "":
			return Stalled, fmt.Sprintf("%s is part of another cluster of this name; to set aside what is here and join that: %s%[1]s", s.Member, add)
		case s.Votes && s.Members != nil && !slices.Contains(s.Members, self.Member): // an earlier version names none
			return Removed, "it was taken out of the cluster; to have it back: " + add + s.Member
		default:
			return Stalled, fmt.Sprintf("it hears nothing of %s, which leads as far as %s knows", s.Leader, s.Member)
		}
	}
	why = "no majority of the members can be reached"
	if refused != nil {
		why += ": " + refused.Error()
	}
	if self.Last == 0 {
		return Stalled, why + "; it has got nothing of the cluster yet"
	}
	return Stalled, why + "; if it is lost for good: qdcluster --recover"
}

// recoverable returns why a member must not become the whole cluster, or nil: there would be two, or more would be lost than has to.
func recoverable(self *Status, others []*Status) error {
	if self.State != Stalled {
		return fmt.Errorf("member %s is %s: only what stands still can be recovered", self.Member, self.State)
	}
	if self.Last == 0 {
		return fmt.Errorf("member %s has got nothing of the cluster yet", self.Member)
	}
	there := 1
	for _, s := range others {
		switch {
		case s.works():
			return fmt.Errorf("member %s is %s: there is a cluster that goes on", s.Member, s.State)
		case s.Cluster != self.Cluster:
		case s.Applied > max(self.Last, self.Applied):
			return fmt.Errorf("member %s has more, up to entry %d and not %d: recover that one", s.Member, s.Applied, self.Last)
		case s.Last > self.Applied && cmp.Or(cmp.Compare(s.LastTerm, self.LastTerm), cmp.Compare(s.Last, self.Last)) > 0:
			return fmt.Errorf("member %s has later entries, which may have been accepted: recover that one", s.Member)
		case s.Votes || s.State == Stopped:
			there++
		}
	}
	if there > 1 && there > len(self.Members)/2 {
		return fmt.Errorf("%d of %d members are there: they go on by themselves when all of them run and hear each other", there, len(self.Members))
	}
	return nil
}
