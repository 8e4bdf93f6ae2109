package cluster

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// A Status is a member's report about itself. Members exchange it as JSON, so the field names are part of the protocol.
type Status struct {
	Member, Address string
	URL, Router     string            // where clients find it
	Queues          string            `json:",omitempty"` // see [Options]
	Announced       string            `json:",omitempty"` // see [Options]
	Cluster         string            // id of the cluster that its data belongs to; "" = none
	Life            string            // random id of the incarnation: changes each time the member opens its data
	State           string            // one of the constants below
	Why             string            `json:",omitempty"` // what it waits for, or why it has failed
	Stored          bool              // its store has queues
	Logged          bool              // its Raft node is running
	Founding        bool              // it has bootstrapped the cluster, and no leader has been elected yet
	Founders        map[string]string `json:",omitempty"` // Life, by id, of the peers that were up when it bootstrapped

	Leader    string `json:",omitempty"` // "" = it knows no leader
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
	Notes     []storeDigest     `json:",omitempty"` // the latest digests of its store
	Full      bool              // its disk is nearly full
	NoRoom    bool              `json:",omitempty"` // its disk is so full that the last entries were not stored

	Capacity  *int64 `json:",omitempty"` // bytes of messages that its disk can still take; nil = its release does not report them
	LiveBytes int64  `json:",omitempty"` // bytes of its store that are in use

	Version         int            `json:",omitempty"` // newest protocol version that it speaks; 0 = not known
	Versions        map[string]int `json:",omitempty"` // last known versions of the other members
	RequiredVersion int            `json:",omitempty"` // see [Member.RequireVersion]
}

// Values of Status.State.
const (
	Starting = "STARTING" // looking for the other members
	Stalled  = "STALLED"  // it has no leader, usually for lack of a quorum
	CatchUp  = "CATCH-UP" // a follower that lacks committed entries or does not vote yet
	Ready    = "READY"    // a follower that has caught up and votes
	Active   = "ACTIVE"   // the leader
	Failed   = "FAILED"   // out of service after an error
	Stopped  = "STOPPED"  // stopped by an operator
	Removed  = "REMOVED"  // no longer in the cluster's Raft configuration
	Silent   = "SILENT"   // it does not answer; only other members report this state
)

// Name returns the name of the cluster.
func (m *Member) Name() string { return m.opt.Name }

// Status returns this member's current status.
func (m *Member) Status() Status {
	m.mu.Lock()
	s := Status{Member: m.opt.Member, URL: m.opt.URL, Router: m.opt.Router, Queues: m.opt.Queues, Announced: m.opt.Announced, Address: m.address(), Life: m.incarnation, State: Starting, Why: m.why, Founders: m.bootstrapPeers}
	failed, refused, seen := m.failed, m.lastRefusal, m.peerStatuses
	m.mu.Unlock()
	s.Cluster = m.clusterID()
	s.Version, s.Versions, s.RequiredVersion = Version, m.versions.all(), m.versions.required(s.Cluster)
	opened := m.fsm.store.Load()
	s.NoRoom = m.logOutOfSpace.Load()
	if opened != nil {
		s.NoRoom = s.NoRoom || opened.WaitsForSpace()
		s.Capacity, s.LiveBytes = new(opened.Capacity()), opened.LiveBytes()
	}
	s.Stored = opened == nil || len(opened.Definitions()) > 0 // a store that cannot be opened may have queues
	s.Full = s.NoRoom || (opened != nil && opened.Full())
	s.Applied, s.Notes = m.fsm.index.Load(), m.fsm.recentDigests()
	if node := m.raft.Load(); node != nil {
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
			s.Addresses[string(member.ID)] = m.addressOf(member.ID, member.Address)
		}
		if last := node.LastContact(); !last.IsZero() && s.Leader != s.Member {
			s.Contact = time.Since(last)
		}
		switch {
		case node.State() == raft.Leader:
			s.State = Active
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
			s.Why = "its disk is not responding"
		case s.State == Active && m.commitsStalled.Load():
			s.Why = whyCommitsStalled
		case s.inService() && s.Full:
			s.Why = "its disk is nearly full"
		case s.State == Active && m.space.full.Load():
			s.Why = whyFollowersFull
		}
	}
	if !s.inService() {
		m.peerErrors.addToStatus(&s)
	}
	if failed != nil {
		s.State, s.Why = Failed, failed.Error()
	}
	if needsResync(failed) {
		s.Why += "; " + recoveryAdvice(s.Member)
	}
	if errors.Is(failed, errStopped) {
		s.State = Stopped
	}
	return s
}

// Members returns the last known status of every member, including this one.
func (m *Member) Members() []Status {
	list := m.lastKnownStatuses()
	for i := range list {
		if list[i].Member == m.opt.Member {
			list[i] = m.Status()
			return list
		}
	}
	return append(list, m.Status()) // this member was removed, or has not joined yet
}

// lastKnownStatuses returns the last status that each member reported. This member's own entry is only a placeholder.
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

// pollInterval is how often a member requests the status of its peers.
const pollInterval = time.Second

// monitorPeers polls the peers until the member closes. From their answers it tracks protocol versions and disk capacity, and
// starts a resync when this member's data has diverged, is damaged or has filled its disk.
func (m *Member) monitorPeers() {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	lastWritable := time.Now()
	for {
		answers := m.pollPeers()
		m.learnVersions(answers)
		m.updateQuorumSpace(answers)
		if self := m.Status(); !self.NoRoom || !self.inService() {
			lastWritable = time.Now()
		} else if time.Since(lastWritable) > outOfSpaceLimit && resyncFreesSpace(m.fsm.store.Load().Stats(), answers, len(m.peers())) {
			m.fail(errNoSpaceForSnapshot)
		}
		m.mu.Lock()
		for _, was := range m.peerStatuses {
			if !slices.ContainsFunc(answers, func(s *Status) bool { return s.Member == was.Member }) {
				gone := *was
				gone.State, gone.Why = Silent, ""
				answers = append(answers, &gone)
			}
		}
		m.peerStatuses = answers
		m.mu.Unlock()
		if divergesFromMajority(m.fsm.recentDigests(), answers, len(m.peers())) {
			m.opt.Logf("member %s: its store differs from that of the majority", m.opt.Member)
			m.resync()
		}
		if needsResync(m.failure()) { // its data may be the only copy, so it resyncs only if a quorum commits without it
			m.Add(m.opt.Member, "") // after an error, the next poll tries again
		}
		select {
		case <-m.ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// divergesFromMajority reports whether a majority of all members agree on a digest that differs from this member's digest at the
// same log index.
func divergesFromMajority(own []storeDigest, others []*Status, members int) bool {
	for _, n := range own {
		count := map[uint64]int{}
		for _, s := range others {
			for _, theirs := range s.Notes {
				if theirs.Index == n.Index && s.State != Silent {
					count[theirs.Digest]++
				}
			}
		}
		for digest, times := range count {
			if digest != n.Digest && times > members/2 {
				return true
			}
		}
	}
	return false
}

// markStopped checkpoints the store and puts the member into the state Stopped. A failed member keeps its error. Raft must not be
// running.
func (m *Member) markStopped() error {
	if m.failure() != nil {
		return nil
	}
	err := m.fsm.store.Load().Checkpoint()
	stopped := errStopped
	if m.shutdownID() != "" {
		stopped = fmt.Errorf("%w, and its store is clean", errStopped)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.failed = cmp.Or(err, stopped)
	return err
}

// stopAllTimeout is how long a leader that stops the cluster waits for lagging followers.
const stopAllTimeout = 3 * time.Second

// stopFollowers commits a final entry with a new shutdown id, waits for the followers to apply it, and stops them.
func (m *Member) stopFollowers(node *raft.Raft, user string) {
	if f := node.Apply(append(newEntry(entryDigest, 0, 0, 0), rand.Text()...), enqueueTimeout); m.awaitCommit(f) == nil {
		behind := func(s *Status) bool {
			return s.Logged && !slices.ContainsFunc(s.Notes, func(n storeDigest) bool { return n.Index == f.Index() })
		}
		for end := time.Now().Add(stopAllTimeout); slices.ContainsFunc(m.pollPeers(), behind) && time.Now().Before(end); {
			time.Sleep(20 * time.Millisecond)
		}
	}
	m.As(user).stopOthers(m.peers())
}

// errStopped is the failure of a member that an operator has stopped.
var errStopped = errors.New("it was stopped")

// Recover makes this member a cluster of one after the quorum was lost permanently. It returns the index of the member's last
// entry; later entries are lost. The other members must resync, because their data may conflict with this member's.
func (m *Member) Recover() (index uint64, err error) {
	s := m.Status()
	if err := checkRecoverable(&s, m.pollPeers()); err != nil {
		return 0, err
	}
	index = max(s.Last, s.Applied)
	err = m.runOffline(func() error {
		c, err := m.raftConfig()
		if err != nil {
			return err
		}
		only := raft.Configuration{Servers: []raft.Server{{ID: c.LocalID, Address: raft.ServerAddress(m.address())}}}
		// RecoverCluster uses the transport only for its address.
		_, transport := raft.NewInmemTransport(raft.ServerAddress(m.address()))
		segments := m.segments.Load()
		if err := raft.RecoverCluster(c, m.fsm, segments, segments, snapshotStore{m.fsm}, transport, only); err != nil {
			return err
		}
		end, err := snapshotStore{m.fsm}.read()
		if err != nil {
			return err
		}
		at := m.fsm.mark
		if at.Index > end.Index { // a received snapshot is ahead of the log, whose next entries would be skipped as applied
			at.Index, at.Term = end.Index, end.Term
		}
		at.Cluster = rand.Text()
		m.joining.Store(false)
		return m.fsm.setMark(at)
	})
	if err == nil {
		m.opt.Logf("member %s is now the only member of the cluster, with all entries up to %d", m.opt.Member, index)
	}
	return index, err
}

// stepDownDamaged gives up leadership because this member's store is damaged. The member also resyncs, unless the cluster needs it
// for a quorum.
func (m *Member) stepDownDamaged(node *raft.Raft) {
	go func() {
		voters := 0
		for _, s := range m.pollPeers() {
			if s.Votes && s.State != Failed {
				voters++
			}
		}
		if voters > len(m.peers())/2 {
			m.resync()
		} else {
			node.LeadershipTransfer().Error()
		}
	}()
}

// runOffline calls do while this member's Raft node is shut down, and returns its error.
func (m *Member) runOffline(do func() error) error { return m.submitOffline(offlineOp{do: do}) }

// submitOffline passes op to the main loop and waits for the result.
func (m *Member) submitOffline(op offlineOp) error {
	op.done = make(chan error, 1)
	select {
	case m.offlineOps <- op:
	case <-m.ctx.Done():
		return context.Canceled
	}
	select {
	case err := <-op.done:
		return err
	case <-m.ctx.Done():
		return context.Canceled
	}
}

// askLeader sends a request to each member in turn, starting with the presumed leader, until the leader has answered.
func (m *Member) askLeader(h hello) error {
	err := errors.New("no member answers")
	leader, peers := m.Status().Leader, slices.Clone(m.peers())
	for _, s := range m.Others() { // the leader may have joined after the configuration was written
		if s.LeaderAt != "" && !slices.ContainsFunc(peers, func(p Peer) bool { return p.ID == s.Leader }) {
			peers = append(peers, Peer{s.Leader, s.LeaderAt})
		}
	}
	if i := slices.IndexFunc(peers, func(p Peer) bool { return p.ID == leader }); i > 0 {
		peers[0], peers[i] = peers[i], peers[0] // a member that is down may take long to time out
	}
	for _, p := range peers {
		if p.ID == m.opt.Member && m.raft.Load() == nil {
			continue
		}
		if _, e := m.callPeer(m.ctx, p.Address, h); e == nil {
			return nil
		} else if r, said := e.(refusal); said && r.fromLeader {
			return e // the other members would only answer that they are not the leader
		} else if said {
			err = e
		}
	}
	return err
}

// A leaderCommand is a request that only the leader can execute.
type leaderCommand struct {
	want        string
	id          raft.ServerID // the member that the command applies to
	address     raft.ServerAddress
	user        string
	requestedBy string // member, user and network address, for the log
}

// executeCommand carries out a command, and logs each change of membership or leadership.
func (m *Member) executeCommand(node *raft.Raft, c leaderCommand) error {
	if node.State() != raft.Leader {
		if _, leader := node.LeaderWithID(); leader != "" {
			return fmt.Errorf("member %s is not the leader; the leader is %s", m.opt.Member, leader)
		}
		return fmt.Errorf("member %s knows of no leader", m.opt.Member)
	}
	id, address := c.id, c.address
	listed := slices.ContainsFunc(raftServers(node), func(s raft.Server) bool { return s.ID == id })
	var f raft.Future
	var change string
	switch c.want {
	case wantJoin:
		if err := m.checkAddress(id, address); err != nil {
			return err
		}
		if isVoter(node, id) { // it has lost its data, so it must not keep its vote
			if err := m.awaitCommit(node.RemoveServer(id, 0, enqueueTimeout)); err != nil {
				return err
			}
		}
		f, change = node.AddNonvoter(id, address, 0, enqueueTimeout), fmt.Sprintf("adding member %s at %s without a vote", id, address)
	case wantAdd:
		return m.inviteMember(node, string(id), string(address), c.user)
	case wantPromote:
		if !listed {
			return fmt.Errorf("member %s was removed", id)
		}
		f, change = node.AddVoter(id, address, 0, enqueueTimeout), fmt.Sprintf("giving member %s a vote", id)
	case wantRemove:
		if !listed {
			return fmt.Errorf("%s is not a member, so nothing was removed", id)
		}
		if err := m.checkQuorumWithout(node, id); err != nil {
			return err
		}
		f, change = node.RemoveServer(id, 0, enqueueTimeout), fmt.Sprintf("removing member %s", id)
	case wantStopAll:
		m.opt.Logf("member %s: stopping all members, requested by %s", m.opt.Member, c.requestedBy)
		return m.submitOffline(offlineOp{beforeStop: func(node *raft.Raft) { m.stopFollowers(node, c.user) }, do: m.markStopped})
	case wantTransfer:
		if string(id) == m.opt.Member {
			return nil
		}
		if !isVoter(node, id) { // the leader would step down for a member that cannot be elected
			return fmt.Errorf("member %s cannot become the leader before it has caught up", id)
		}
		f, change = node.LeadershipTransferToServer(id, address), fmt.Sprintf("transferring leadership to member %s", id)
	default:
		return fmt.Errorf("member %s does not know the request %q", m.opt.Member, c.want)
	}
	err, result := m.awaitCommit(f), "done"
	if err != nil { // it is logged too, because it may still take effect
		result = err.Error()
	}
	m.opt.Logf("member %s: %s, requested by %s: %s", m.opt.Member, change, c.requestedBy, result)
	return err
}

// Timeouts for a command to enter the Raft log, and then to commit. The requester waits for handshakeTimeout.
const (
	enqueueTimeout = 2 * time.Second
	commitTimeout  = 4 * time.Second
)

// awaitCommit waits for a Raft future, for at most commitTimeout. Raft alone would wait as long as followers answer without storing
// anything, and forever if it is shut down meanwhile.
func (m *Member) awaitCommit(f raft.Future) error {
	done := make(chan error, 1)
	go func() { done <- f.Error() }()
	select {
	case err := <-done:
		if err == raft.ErrEnqueueTimeout {
			return errors.New("nothing was changed, because no majority has stored the earlier entries: check the members and their disks")
		}
		return err
	case <-time.After(commitTimeout):
		return errors.New("no majority has stored this change yet, but it may take effect later: check the members and their disks")
	case <-m.netCtx.Done():
		return context.Canceled
	}
}

// maxPromotionLag is how many entries a non-voter may be behind the leader when it asks to become a voter.
const maxPromotionLag = 64

// requestPromotion asks the leader to make this member a voter, if it is not one and has nearly caught up.
func (m *Member) requestPromotion(node *raft.Raft) {
	id := raft.ServerID(m.opt.Member)
	logged, leader := node.LeaderWithID()
	if leader == "" || leader == id || (!m.joining.Load() && isVoter(node, id)) {
		return
	}
	address := m.addressOf(leader, logged)
	s, err := m.statusAt(address)
	if err == nil && s.Committed <= node.AppliedIndex()+maxPromotionLag {
		if _, err = m.callPeer(m.ctx, address, hello{Want: wantPromote, Address: m.address()}); err == nil {
			m.joining.Store(false)
		}
	}
	if err != nil {
		m.logThrottled("vote", "cannot become a voter yet: %v", err)
	}
}
