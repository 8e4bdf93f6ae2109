package cluster

import (
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/raft"
)

// A startupAction is the next step for a member that has no Raft log.
type startupAction int

const (
	actionWait      startupAction = iota // wait for more members, or for another member to bootstrap
	actionBootstrap                      // create the cluster from this member's store
	actionFollow                         // start Raft: a new cluster already lists this member as a voter
	actionJoin                           // ask the leader to be added as a non-voter
	actionRefuse                         // fail: the member's data conflicts with the cluster
)

// decideStartup chooses the next step for a member without a Raft log. others are the statuses of
// the peers that answered, and size is the number of members that must be up before a cluster is
// bootstrapped.
//
//   - A member with data of another cluster is refused.
//   - If a cluster exists, the member joins it as a non-voter. It may have voted or acknowledged
//     entries before it lost its log, so it must not vote until it has caught up. It may vote at
//     once only if it cannot have done either: no leader has been elected yet, or its incarnation
//     is older than the cluster.
//   - A former member of a cluster never bootstraps another one, because members that it cannot
//     reach may still be running.
//   - Otherwise, once enough members are up, the member that has queues bootstraps, or the lowest
//     id if none has. Two members with queues are refused, because the queues of one would be lost.
func decideStartup(self *Status, others []*Status, size int) (d startupAction, why string) {
	all := append([]*Status{self}, others...)
	slices.SortFunc(all, func(a, b *Status) int { return strings.Compare(a.Member, b.Member) })
	var owners []string
	cluster, has := self.Cluster, self
	for _, s := range all {
		if s.Stored && !s.Logged {
			owners = append(owners, s.Member)
		}
		if !s.Logged || s.Cluster == "" {
			continue
		}
		if cluster != "" && s.Cluster != cluster {
			return actionRefuse, fmt.Sprintf("%s has data of the cluster with the id %s, but %s has data of the cluster with the id %s: move the unwanted data away",
				has.Member, cluster, s.Member, s.Cluster)
		}
		cluster, has = s.Cluster, s
	}
	exists := false
	for _, s := range others {
		if !s.Logged {
			continue
		}
		if self.Stored && self.Cluster == "" {
			return actionRefuse, fmt.Sprintf("it has queues of its own, and %s is already in a cluster; to move them to a backup and join that cluster, run %s at the router of %[1]s", s.Member, addCommand(self.Member))
		}
		if s.Founding || s.Founders[self.Member] == self.Life {
			return actionFollow, "the cluster is starting"
		}
		exists = true
	}
	if exists {
		return actionJoin, "asking to join the cluster"
	}
	if self.Cluster != "" && self.Applied != 1 { // Applied is 1 if this member's own bootstrap was interrupted
		return actionWait, "it was part of a cluster but has no Raft log; " + recoveryAdvice(self.Member)
	}
	if len(owners) > 1 {
		return actionRefuse, fmt.Sprintf("%s have queues of their own: keep the data of the member whose queues the cluster should have, and move the rest away", strings.Join(owners, " and "))
	}
	if len(all) < size {
		return actionWait, fmt.Sprintf("%d of %d members are up", len(all), size)
	}
	founder := all[0].Member
	if len(owners) == 1 {
		founder = owners[0]
	}
	if founder == self.Member {
		return actionBootstrap, "bootstrapping the cluster"
	}
	return actionWait, "waiting for " + founder + " to bootstrap the cluster"
}

// recoveryAdvice tells the operator how a member with unusable data can return to service.
func recoveryAdvice(id string) string {
	return "it resyncs when it finds a working cluster, or after " + addCommand(id) + " at the router of a working member; if there is none, run qdcluster store --mark-clean"
}

// bootstrapOrJoin polls the peers and carries out the decision of [decideStartup], which may start
// Raft. It also returns nil without starting Raft if the member has to wait, cannot join yet, or is
// out of service.
func (m *Member) bootstrapOrJoin() error {
	if m.failure() != nil {
		return nil
	}
	self, listed := m.Status(), m.listed.Load()
	d, why := decideStartup(&self, m.pollAddresses(), listed.size)
	if d != actionJoin { // a join can fail repeatedly, and sets its own reason
		m.setWhy(why)
	}
	switch d {
	case actionRefuse:
		return errors.New(why)
	case actionBootstrap:
		if err := m.bootstrap(listed.peers); err != nil {
			return err
		}
		return m.startVoting(false)
	case actionFollow:
		return m.startVoting(false)
	case actionJoin:
		if err := m.askLeader(hello{Want: wantJoin, Address: m.address()}); err != nil {
			m.setWhy(fmt.Sprintf("it cannot join the cluster yet: %v", err))
			return nil
		}
		m.setWhy(why)
		return m.startVoting(true)
	}
	return nil
}

// bootstrapSnapshotID is the ID of the initial snapshot, on the member that bootstrapped the
// cluster.
const bootstrapSnapshotID = "founding"

// bootstrap creates a cluster by writing an initial snapshot, as if all members had agreed on this
// member's store. The other members then receive that snapshot.
func (m *Member) bootstrap(members []Peer) error {
	var c raft.Configuration
	founders := map[string]string{}
	for _, s := range m.pollAddresses() {
		founders[s.Member] = s.Life
	}
	m.mu.Lock()
	m.bootstrapPeers = founders
	m.mu.Unlock()
	for _, p := range members {
		c.Servers = append(c.Servers, raft.Server{ID: raft.ServerID(p.ID), Address: raft.ServerAddress(p.Address)})
	}
	if err := m.fsm.setMark(mark{Cluster: rand.Text(), Index: 1, Term: 1}); err != nil { // discards any position in an earlier cluster's log
		return err
	}
	return snapshotStore{m.fsm}.write(snapshotRecord{SnapshotMeta: raft.SnapshotMeta{Version: 1, ID: bootstrapSnapshotID, Index: 1, Term: 1, Configuration: c, ConfigurationIndex: 1}})
}
