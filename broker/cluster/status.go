package cluster

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"qdrouter/broker/queue"
	"qdrouter/internal/base/safetext"
	"qdrouter/internal/files/diskio"
	"qdrouter/internal/files/format"
)

// A Status is a member's report about itself. Members exchange it as JSON, so the field names are
// part of the protocol.
type Status struct {
	Member, Address string
	URL, Router     string // where clients find the member
	Queues          string `json:",omitempty"` // host:port of the listener that serves only the queues
	Announced       string `json:",omitempty"` // host:port to advertise to clients for failover
	Cluster         string // id of the cluster that its data belongs to; "" = none
	Life            string // random id that changes each time the member opens its data
	State           string // one of the constants below
	Why             string `json:",omitempty"` // what it waits for, or why it has failed
	Stored          bool   // its store has queues
	Logged          bool   // its Raft node is running
	Founding        bool   // it has bootstrapped the cluster, and no leader has been elected yet
	// Founders lists the peers that were up when this member bootstrapped the cluster. It maps each
	// member id to that peer's Life, a random id that changes whenever it opens its data.
	Founders map[string]string `json:",omitempty"`

	Leader    string `json:",omitempty"` // id of the leader; "" = it knows no leader
	LeaderAt  string `json:",omitempty"` // address of the leader
	Term      uint64
	Committed uint64            // its commit index
	Applied   uint64            // index of the last entry that it has applied
	Last      uint64            // index of the last entry in its log
	LastTerm  uint64            // term of the entry Last; set only while it knows no leader
	Votes     bool              // it is a voter
	Members   []string          `json:",omitempty"` // member ids in its Raft configuration
	Addresses map[string]string `json:",omitempty"` // addresses of Members, by id
	Contact   time.Duration     `json:"-"`          // time since it last heard from a leader; 0 = it is the leader, or never has
	Notes     []storeDigest     `json:",omitempty"` // the latest hashes of its store's queue ids and sequence numbers, for comparison
	Full      bool              // its disk is nearly full
	NoRoom    bool              `json:",omitempty"` // its disk is so full that the last entries were not stored

	Damage       damageLevel `json:",omitempty"` // how badly its store is damaged
	AwaitsResync bool        `json:",omitempty"` // its store had corrupt records when it was opened, which may be gone by now
	Intact       bool        `json:",omitempty"` // the member's store has passed its checks
	Compacting   bool        `json:",omitempty"` // it compacts its store, or is about to

	Capacity  *int64 `json:",omitempty"` // bytes of messages that its disk can still take; nil = its store is not open
	LiveBytes int64  `json:",omitempty"` // bytes of its store that are in use

	Version         int            `json:",omitempty"` // newest protocol version that it speaks; 0 = not known
	Versions        map[string]int `json:",omitempty"` // last known versions of the other members
	RequiredVersion int            `json:",omitempty"` // lowest protocol version that the features in use need

	SyncTime   *time.Duration `json:",omitempty"` // recent duration of a sync of its Raft log; nil = it is silent
	CommitTime time.Duration  `json:",omitempty"` // recent duration of a commit, if it is the leader
	Skew       time.Duration  `json:",omitempty"` // by how much its clock is ahead of the cluster's time
	Timeout    time.Duration  `json:",omitempty"` // the election timeout with its back-off
	Elections  uint64         `json:",omitempty"` // number of Raft terms that it has entered since its start
	Deposed    int            `json:",omitempty"` // how often it has lately lost the leadership without handing it over
	Slow       bool           `json:",omitempty"` // its disk is much slower than those of a majority
	Willing    bool           `json:",omitempty"` // its router would take over from a slow or unconfigured leader; unlike Spread.Takes, also with only one cluster
	Rejoining  bool           `json:",omitempty"` // it has just restarted its Raft node to lower the election timeout, and awaits the leader's next heartbeat
	// Holds is the id of the broker run (epoch) whose in-memory state, such as temporary queues, it
	// still has; 0 = none. A new leader may hand the leadership back to it; see keptState.
	Holds uint64 `json:",omitempty"`

	// Spread is the router's report for distributing the leaders of its clusters; nil = it has one
	// cluster.
	Spread *Spread `json:",omitempty"`
}

// isUserData reports whether a queue with role r counts as stored data, rather than as the broker's
// internal bookkeeping.
func isUserData(r queue.Role) bool { return r != queue.Counting }

// Values of Status.State.
const (
	Starting = "STARTING" // looking for the other members
	Stalled  = "STALLED"  // it has no leader, usually for lack of a quorum, or it leads but cannot commit
	CatchUp  = "CATCH-UP" // a follower that lacks committed entries or does not vote yet
	Ready    = "READY"    // a follower that has caught up and votes
	Active   = "ACTIVE"   // the leader
	Failed   = "FAILED"   // out of service after an error
	Stopped  = "STOPPED"  // stopped by an operator
	Removed  = "REMOVED"  // no longer in the cluster's Raft configuration
	Silent   = "SILENT"   // it does not answer; only other members report this state
)

// Status returns this member's current status.
func (m *Member) Status() Status {
	m.mu.Lock()
	s := Status{Member: m.opt.Member, URL: m.opt.URL, Router: m.opt.Router, Queues: m.opt.Queues, Announced: m.opt.Announced, Address: m.address(), Life: m.incarnation, State: Starting, Why: m.why, Founders: m.bootstrapPeers}
	failed, refused, seen := m.failed, m.lastRefusal, m.peerStatuses
	m.mu.Unlock()
	s.Cluster, s.Spread = m.clusterID(), m.spread.Load()
	s.Version, s.Versions, s.RequiredVersion = format.Cluster, m.versions.all(), m.versions.required(s.Cluster)
	opened := m.fsm.store.Load()
	s.NoRoom = m.cannotWrite()
	if opened != nil {
		s.Capacity, s.LiveBytes = new(opened.Capacity()), opened.LiveBytes()
	}
	s.Stored = opened == nil || opened.HasRole(isUserData) // a store that cannot be opened may have queues
	s.Full = s.NoRoom || (opened != nil && opened.Full())
	s.Damage, s.Compacting = m.fsm.damageLevel(), m.compaction.isClaimed()
	s.Intact, s.AwaitsResync = opened != nil && s.Damage == 0, m.fsm.awaitsResync.Load()
	s.Applied, s.Notes = m.fsm.index.Load(), m.fsm.publishedDigests()
	s.SyncTime, s.Skew, s.Willing, s.Elections = new(m.syncTimes.Recent()), m.clock.Skew(), m.willing.Load(), m.termsEntered.Load()
	peers := m.answeringPeers()
	s.Timeout, s.Deposed, s.Holds = m.leaderTimeoutAmong(peers), m.depositions.countRecent(), m.keptState.claim(m.resignedTerm.Load())
	if node := m.raft.Load(); node != nil {
		s.Slow = isSlow(*s.SyncTime, peers, countVoters(node))
		s.Logged, s.Last = true, node.LastIndex()
		at, leader := node.LeaderWithID()
		s.LeaderAt = string(at)
		s.Leader, s.Term, s.Committed = string(leader), node.CurrentTerm(), node.CommitIndex()
		s.Applied = max(s.Applied, node.AppliedIndex()) // Raft's internal entries do not reach the store
		s.Founding = m.bootstrapped.Load() && node.LastIndex() == 1
		s.Votes = !m.joining.Load() && isVoter(node, raft.ServerID(m.opt.Member))
		s.Addresses = map[string]string{}
		for _, member := range raftServers(node) {
			s.Members = append(s.Members, string(member.ID))
			s.Addresses[string(member.ID)] = m.peerOf(member.ID, member.Address).Address
		}
		if last := node.LastContact(); !last.IsZero() && s.Leader != s.Member {
			s.Contact = time.Since(last)
		}
		stalled := s.Committed < m.stalledEntry.Load()
		switch {
		case node.State() == raft.Leader && stalled:
			s.State, s.Why, s.LastTerm = Stalled, whyCommitsStalled, lastTerm(node)
		case node.State() == raft.Leader && s.Damage == damagedBeyondUse:
			s.State, s.Why, s.LastTerm = Stalled, whyUnloadable, lastTerm(node)
		case node.State() == raft.Leader:
			s.State, s.CommitTime = Active, m.commitTimes.Recent()
		case leader == "":
			s.State, s.Why = diagnoseLeaderless(&s, seen, refused)
			s.LastTerm = lastTerm(node)
		case !s.Votes || !m.catchUp.reached(s.Applied, time.Now()):
			s.State = CatchUp
		default:
			s.State = Ready
		}
		switch {
		case m.diskHung.Load():
			s.Why = whyDiskHung
		case s.State == Stalled && stalled && s.Leader == "":
			s.Why = whyCommitsStalled + "; " + s.Why
		case s.State == Stalled && s.NoRoom:
			s.Why = "its disk is full; " + s.Why
		case s.inService() && s.Full:
			s.Why = "its disk is nearly full"
		case s.State == Active && m.space.full.Load():
			s.Why = whyFollowersFull
		case s.inService() && s.Damage > 0:
			s.Why = "its store is damaged; it can resync only while the other members are a majority and the leader is intact and has disk space"
		}
	}
	if !s.inService() {
		m.peerErrors.addToStatus(&s)
	}
	s.Rejoining = !s.inService() && failed == nil && m.isRejoining()
	if failed != nil {
		s.State, s.Why = Failed, failed.Error()
	}
	if needsResync(failed) {
		s.Why += "; " + recoveryAdvice(s.Member)
	}
	switch {
	case errors.Is(failed, errStopped):
		s.State = Stopped
	case errors.As(failed, new(removal)):
		s.State = Removed
	case diskio.IsTemporary(failed):
		s.Why += "; it resumes by itself when that has passed"
	}
	return s
}

// Members returns the last known status of every member, including this one. A peer whose last
// answer was that of an earlier term's leader is silent, because another member may be the leader now.
func (m *Member) Members() []Status {
	list, self := m.lastKnownStatuses(), m.Status()
	isListed := false
	for i, s := range list {
		switch {
		case s.Member == self.Member:
			list[i], isListed = self, true
		case s.State == Active && s.Term < self.Term && s.sameCluster(&self):
			list[i] = Status{Member: s.Member, Address: s.Address, Version: s.Version, State: Silent, Why: "it has not answered since its term as the leader ended"}
		}
	}
	if !isListed { // this member was removed, or has not joined yet
		list = append(list, self)
	}
	return list
}

// lastKnownStatuses returns the last status that each member reported. This member's own entry is
// only a placeholder.
func (m *Member) lastKnownStatuses() []Status {
	m.mu.Lock()
	seen := m.peerStatuses
	m.mu.Unlock()
	var list []Status
	for _, p := range m.peers() {
		s := Status{Member: p.ID, Address: p.Address, State: Silent}
		for _, other := range seen {
			if other.Member == p.ID {
				s = *other
			}
		}
		s.Version = m.versions.of(p.ID)
		if s.State == Silent {
			s.Why = m.peerErrors.reasonFor(p.ID)
		}
		list = append(list, s)
	}
	return list
}

// Others returns the last known status of every other member.
func (m *Member) Others() []Status {
	return slices.DeleteFunc(m.lastKnownStatuses(), func(s Status) bool { return s.Member == m.opt.Member })
}

// inService reports whether the member is the leader or follows one.
func (s *Status) inService() bool { return s.State == Active || s.State == Ready || s.State == CatchUp }

// InSync reports whether the member is the leader, or a follower that has caught up.
func (s *Status) InSync() bool { return s.State == Active || s.State == Ready }

// addCommand returns the command that adds a member to the cluster.
func addCommand(id string) string {
	return safetext.NewCommand("qdcluster").Option("--add", id).String()
}

// diagnoseLeaderless returns the state and reason of a member whose Raft node knows no leader,
// judging by its peers' statuses. refused, if not nil, is added to the reason when no majority is
// reachable. It suggests --recover only if no peer is known to be in service.
func diagnoseLeaderless(self *Status, others []*Status, refused error) (state, why string) {
	if r, removed := findRemoval(self, others); removed {
		return Removed, r.why
	}
	add := addCommand(self.Member) + " at the router of "
	for _, s := range others {
		switch {
		case !s.inService() || s.Leader == self.Member:
		case !s.sameCluster(self):
			return Stalled, fmt.Sprintf("%s is part of another cluster with the same name; to move this member's data to a backup and join that cluster, run %s%[1]s", s.Member, add)
		default:
			return Stalled, fmt.Sprintf("it has no contact with %s, which %s reports as the leader", s.Leader, s.Member)
		}
	}
	voters := 0
	for _, s := range append([]*Status{self}, others...) {
		if s.Votes && s.State != Silent && s.sameCluster(self) && slices.Contains(self.Members, s.Member) {
			voters++
		}
	}
	if voters > len(self.Members)/2 {
		return Stalled, "a majority of the members is running, but has no leader; if that lasts, check their status and their disks"
	}
	why = "no majority of the members can be reached"
	if refused != nil {
		why += ": " + refused.Error()
	}
	if self.Last == 0 {
		return Stalled, why + "; it has not received any data from the cluster yet"
	}
	return Stalled, why + "; start the stopped members or reconnect them; " +
		"only if they are permanently lost, run qdcluster --recover, which can lose accepted messages"
}

// setWhy records what the member is waiting for, and logs each new reason.
func (m *Member) setWhy(why string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.why != why && why != "" {
		m.opt.Logf("member %s: %s", m.opt.Member, why)
	}
	m.why = why
}

const whyUnloadable = "its store is damaged, and no intact member can take over: start one, or else stop the members and run qdcluster store --salvage"

// whyStarting is the Status.Why of a member that has just opened its data.
const whyStarting = "looking for the other members"
