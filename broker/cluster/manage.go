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

// A Status is what a member says of itself.
type Status struct {
	Member, Address string
	URL, Router     string // where clients find it
	Queues          string `json:",omitempty"` // host:port for clients of its queues only
	Announced       string `json:",omitempty"` // host:port that others tell their clients of
	Cluster         string // id of the cluster whose data it has; "" = none
	Life            string
	State           string            // see below
	Why             string            `json:",omitempty"` // what it waits for, or why it has failed
	Stored          bool              // its store has queues
	Logged          bool              // it has been part of a cluster
	Founding        bool              // it has begun one, and nobody was elected yet
	Founders        map[string]string `json:",omitempty"`

	Leader    string `json:",omitempty"` // "" = there is none that it knows
	LeaderAt  string `json:",omitempty"` // its address
	Term      uint64
	Committed uint64 // last entry of the log that a majority has, as far as it knows
	Applied   uint64 // and the last that its store has
	Last      uint64 // and that its log has
	LastTerm  uint64 // of that, while it knows no leader
	Votes     bool
	Members   []string          `json:",omitempty"` // ids of all, as its log has them
	Addresses map[string]string `json:",omitempty"` // of those, by id
	Contact   time.Duration     `json:"-"`          // since it has heard of a leader; 0 = it leads, or never has
	Notes     []notes           `json:",omitempty"` // taken last
	Full      bool              // its disk nearly is
	NoRoom    bool              `json:",omitempty"` // it is so full that the last entries were not stored

	Capacity  *int64 `json:",omitempty"` // bytes of messages that its disk can still take; nil = its release does not report them
	LiveBytes int64  `json:",omitempty"` // bytes of its store that are in use

	Version         int            `json:",omitempty"` // newest protocol version that it speaks; 0 = not known
	Versions        map[string]int `json:",omitempty"` // last known versions of the other members
	RequiredVersion int            `json:",omitempty"` // see [Member.RequireVersion]
}

// What State may be.
const (
	Starting = "STARTING" // it looks for the others
	Stalled  = "STALLED"  // there is no majority that it could be part of
	CatchUp  = "CATCH-UP" // it follows, but lacks committed entries or does not vote yet
	Ready    = "READY"    // it follows, has caught up and votes
	Active   = "ACTIVE"   // it leads
	Failed   = "FAILED"   // it has left
	Stopped  = "STOPPED"  // it was stopped
	Removed  = "REMOVED"  // the others go on without it
	Silent   = "SILENT"   // it does not answer; what others say of it
)

// Name returns that of the cluster.
func (m *Member) Name() string { return m.opt.Name }

// Status returns how the member is.
func (m *Member) Status() Status {
	m.mu.Lock()
	s := Status{Member: m.opt.Member, URL: m.opt.URL, Router: m.opt.Router, Queues: m.opt.Queues, Announced: m.opt.Announced, Address: m.address(), Life: m.life, State: Starting, Why: m.why, Founders: m.founders}
	failed, refused, seen := m.failed, m.refused, m.seen
	m.mu.Unlock()
	s.Cluster = m.clusterID()
	s.Version, s.Versions, s.RequiredVersion = Version, m.versions.all(), m.versions.required(s.Cluster)
	opened := m.state.store.Load()
	s.NoRoom = m.noRoom.Load()
	if opened != nil {
		s.NoRoom = s.NoRoom || opened.WaitsForSpace()
		s.Capacity, s.LiveBytes = new(opened.Capacity()), opened.LiveBytes()
	}
	s.Stored = opened == nil || len(opened.Definitions()) > 0 // a store that cannot be opened may have queues
	s.Full = s.NoRoom || (opened != nil && opened.Full())
	s.Applied, s.Notes = m.state.index.Load(), m.state.lastNotes()
	if log := m.log.Load(); log != nil {
		s.Logged, s.Last = true, log.LastIndex()
		at, leader := log.LeaderWithID()
		s.LeaderAt = string(at)
		s.Leader, s.Term, s.Committed = string(leader), log.CurrentTerm(), log.CommitIndex()
		s.Applied = max(s.Applied, log.AppliedIndex()) // some entries are the log's own
		s.Founding = m.founder.Load() && log.LastIndex() == 1
		s.Votes = !m.joining.Load() && votes(log, raft.ServerID(m.opt.Member))
		s.Addresses = map[string]string{}
		for _, member := range servers(log) {
			s.Members = append(s.Members, string(member.ID))
			s.Addresses[string(member.ID)] = m.addressOf(member.ID, member.Address)
		}
		if last := log.LastContact(); !last.IsZero() && s.Leader != s.Member {
			s.Contact = time.Since(last)
		}
		switch {
		case log.State() == raft.Leader:
			s.State = Active
		case leader == "":
			s.State, s.Why = leaderless(&s, seen, refused)
			s.LastTerm = lastTerm(log)
		case !s.Votes || !m.catchUp.reached(s.Applied, time.Now()):
			s.State = CatchUp
		default:
			s.State = Ready
		}
		switch {
		case m.silent.Load():
			s.Why = "its disk does not answer"
		case s.State == Active && m.stuck.Load():
			s.Why = whyStuck
		case s.works() && s.Full:
			s.Why = "its disk is nearly full"
		case s.State == Active && m.space.full.Load():
			s.Why = whyFollowersFull
		}
	}
	if !s.works() {
		m.problems.explain(&s)
	}
	if failed != nil {
		s.State, s.Why = Failed, failed.Error()
	}
	if needsCopy(failed) {
		s.Why += "; " + waysOn(s.Member)
	}
	if errors.Is(failed, errStopped) {
		s.State = Stopped
	}
	return s
}

// Members returns how all members are, as far as this one knows.
func (m *Member) Members() []Status {
	list := m.heard()
	for i := range list {
		if list[i].Member == m.opt.Member {
			list[i] = m.Status()
			return list
		}
	}
	return append(list, m.Status()) // it was removed, or is not in yet
}

// heard is what was heard last of each member.
func (m *Member) heard() []Status {
	m.mu.Lock()
	seen := m.seen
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
			s.Why = m.problems.with(p.ID)
		}
		list = append(list, s)
	}
	return list
}

// Others returns what the other members have said of themselves last.
func (m *Member) Others() []Status {
	return slices.DeleteFunc(m.heard(), func(s Status) bool { return s.Member == m.opt.Member })
}

// surveyEvery is the pause between questions to the others.
const surveyEvery = time.Second

// survey asks the others how they are.
func (m *Member) survey() {
	tick := time.NewTicker(surveyEvery)
	defer tick.Stop()
	lastWritable := time.Now()
	for {
		answers := m.others()
		m.learnVersions(answers)
		m.updateQuorumSpace(answers)
		if self := m.Status(); !self.NoRoom || !self.works() {
			lastWritable = time.Now()
		} else if time.Since(lastWritable) > outOfSpaceLimit && resyncFreesSpace(m.state.store.Load().Stats(), answers, len(m.peers())) {
			m.fail(errNoRoom)
		}
		m.mu.Lock()
		for _, was := range m.seen {
			if !slices.ContainsFunc(answers, func(s *Status) bool { return s.Member == was.Member }) {
				gone := *was
				gone.State, gone.Why = Silent, ""
				answers = append(answers, &gone)
			}
		}
		m.seen = answers
		m.mu.Unlock()
		if differs(m.state.lastNotes(), answers, len(m.peers())) {
			m.opt.Logf("member %s has other messages than the others", m.opt.Member)
			m.renew()
		}
		if needsCopy(m.failure()) { // what it has may be all there is, until a majority is seen to go on without it
			m.Add(m.opt.Member, "") // else it is tried again
		}
		select {
		case <-m.ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// differs reports whether so many of the others that they are a majority had something else than this member at the same entry,
// and all of them the same.
func differs(own []notes, others []*Status, members int) bool {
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

// halt leaves the member stopped, with all that its store has in the file. One that has failed goes on saying why.
func (m *Member) halt() error {
	if m.failure() != nil {
		return nil
	}
	err := m.state.store.Load().Checkpoint()
	stopped := errStopped
	if m.shutdownID() != "" {
		stopped = fmt.Errorf("%w, and its store is clean", errStopped)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.failed = cmp.Or(err, stopped)
	return err
}

// dismissLimit is how long a leader that stops all waits for those that are behind.
const dismissLimit = 3 * time.Second

// dismiss stops the others when they have taken notes behind the last entry.
func (m *Member) dismiss(log *raft.Raft, user string) {
	if f := log.Apply(append(newEntry(entryNotes, 0, 0, 0), rand.Text()...), enterLimit); m.outcome(f) == nil {
		behind := func(s *Status) bool {
			return s.Logged && !slices.ContainsFunc(s.Notes, func(n notes) bool { return n.Index == f.Index() })
		}
		for end := time.Now().Add(dismissLimit); slices.ContainsFunc(m.others(), behind) && time.Now().Before(end); {
			time.Sleep(20 * time.Millisecond)
		}
	}
	m.As(user).stopOthers(m.peers())
}

// errStopped is why a stopped member does nothing.
var errStopped = errors.New("it was stopped")

// Recover makes this member the whole cluster, with what it has, after a majority was lost for good. It returns how far
// that is: what it never got is lost. Other members have to begin anew, since what they have may contradict it.
func (m *Member) Recover() (index uint64, err error) {
	s := m.Status()
	if err := recoverable(&s, m.others()); err != nil {
		return 0, err
	}
	index = max(s.Last, s.Applied)
	err = m.operate(func() error {
		c, err := m.settings()
		if err != nil {
			return err
		}
		only := raft.Configuration{Servers: []raft.Server{{ID: c.LocalID, Address: raft.ServerAddress(m.address())}}}
		// Its address is all that is asked of the transport.
		_, transport := raft.NewInmemTransport(raft.ServerAddress(m.address()))
		segments := m.segments.Load()
		if err := raft.RecoverCluster(c, m.state, segments, segments, snapshots{m.state}, transport, only); err != nil {
			return err
		}
		end, err := snapshots{m.state}.read()
		if err != nil {
			return err
		}
		at := m.state.mark
		if at.Index > end.Index { // the copy that it got is ahead of its log, whose next entries would pass for applied
			at.Index, at.Term = end.Index, end.Term
		}
		at.Cluster = rand.Text()
		m.joining.Store(false)
		return m.state.setMark(at)
	})
	if err == nil {
		m.opt.Logf("member %s is the cluster now, with all up to entry %d", m.opt.Member, index)
	}
	return index, err
}

// yield has another member lead, since the store of this one is damaged. It gets a copy of what they have, unless they need
// it for a majority.
func (m *Member) yield(log *raft.Raft) {
	go func() {
		voters := 0
		for _, s := range m.others() {
			if s.Votes && s.State != Failed {
				voters++
			}
		}
		if voters > len(m.peers())/2 {
			m.renew()
		} else {
			log.LeadershipTransfer().Error()
		}
	}()
}

// operate does something while this member takes no part in the log.
func (m *Member) operate(do func() error) error { return m.await(operation{do: do}) }

// await has an operation performed.
func (m *Member) await(op operation) error {
	op.done = make(chan error, 1)
	select {
	case m.surgery <- op:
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

// request has the leader do something, whoever that is.
func (m *Member) request(h hello) error {
	err := errors.New("no member answers")
	leader, peers := m.Status().Leader, slices.Clone(m.peers())
	for _, s := range m.Others() { // it may have joined since the configuration was written
		if s.LeaderAt != "" && !slices.ContainsFunc(peers, func(p Peer) bool { return p.ID == s.Leader }) {
			peers = append(peers, Peer{s.Leader, s.LeaderAt})
		}
	}
	if i := slices.IndexFunc(peers, func(p Peer) bool { return p.ID == leader }); i > 0 {
		peers[0], peers[i] = peers[i], peers[0] // one that is gone may take long to say nothing
	}
	for _, p := range peers {
		if p.ID == m.opt.Member && m.log.Load() == nil {
			continue
		}
		if _, e := m.ask(m.ctx, p.Address, h); e == nil {
			return nil
		} else if r, said := e.(refusal); said && r.leads {
			return e // others would only say that they do not lead
		} else if said {
			err = e
		}
	}
	return err
}

// A command is a request to the leader.
type command struct {
	want    string
	id      raft.ServerID // the member that it is about
	address raft.ServerAddress
	user    string
	asker   string // member, user and network address, for the log
}

// lead carries out a command, and logs each change of membership or leadership.
func (m *Member) lead(log *raft.Raft, c command) error {
	if log.State() != raft.Leader {
		if _, leader := log.LeaderWithID(); leader != "" {
			return fmt.Errorf("member %s does not lead, but %s", m.opt.Member, leader)
		}
		return fmt.Errorf("member %s knows of none that leads", m.opt.Member)
	}
	id, address := c.id, c.address
	listed := slices.ContainsFunc(servers(log), func(s raft.Server) bool { return s.ID == id })
	var f raft.Future
	var change string
	switch c.want {
	case wantJoin:
		if err := m.reaches(id, address); err != nil {
			return err
		}
		if votes(log, id) { // it has lost what it had: it must not vote as if it had not
			if err := m.outcome(log.RemoveServer(id, 0, enterLimit)); err != nil {
				return err
			}
		}
		f, change = log.AddNonvoter(id, address, 0, enterLimit), fmt.Sprintf("adding member %s at %s without a vote", id, address)
	case wantAdd:
		return m.invite(log, string(id), string(address), c.user)
	case wantVote:
		if !listed {
			return fmt.Errorf("member %s was removed", id)
		}
		f, change = log.AddVoter(id, address, 0, enterLimit), fmt.Sprintf("giving member %s a vote", id)
	case wantRemove:
		if !listed {
			return fmt.Errorf("%s is not a member, so nothing was removed", id)
		}
		if err := m.spares(log, id); err != nil {
			return err
		}
		f, change = log.RemoveServer(id, 0, enterLimit), fmt.Sprintf("removing member %s", id)
	case wantStopAll:
		m.opt.Logf("member %s: stopping all members, requested by %s", m.opt.Member, c.asker)
		return m.await(operation{last: func(log *raft.Raft) { m.dismiss(log, c.user) }, do: m.halt})
	case wantTransfer:
		if string(id) == m.opt.Member {
			return nil
		}
		if !votes(log, id) { // this one would give up the lead, and that one could not take it
			return fmt.Errorf("member %s cannot lead before it has caught up", id)
		}
		f, change = log.LeadershipTransferToServer(id, address), fmt.Sprintf("transferring leadership to member %s", id)
	default:
		return fmt.Errorf("member %s does not know the request %q", m.opt.Member, c.want)
	}
	err, result := m.outcome(f), "done"
	if err != nil { // it is logged too, because it may still take effect
		result = err.Error()
	}
	m.opt.Logf("member %s: %s, requested by %s: %s", m.opt.Member, change, c.asker, result)
	return err
}

// How long a request may take to enter the log, and then to take effect. Who has asked waits for greetLimit.
const (
	enterLimit   = 2 * time.Second
	outcomeLimit = 4 * time.Second
)

// outcome waits for what the log was asked. Raft alone would wait for as long as members answer that store nothing, and for ever
// when this one leaves the log meanwhile.
func (m *Member) outcome(f raft.Future) error {
	done := make(chan error, 1)
	go func() { done <- f.Error() }()
	select {
	case err := <-done:
		if err == raft.ErrEnqueueTimeout {
			return errors.New("nothing was changed, since no majority has stored what came before: look at the members and their disks")
		}
		return err
	case <-time.After(outcomeLimit):
		return errors.New("no majority has stored this yet, and it may take effect later: look at the members and their disks")
	case <-m.net.Done():
		return context.Canceled
	}
}

// nearly is how many entries a member may be behind that is to vote.
const nearly = 64

// seekVote asks for a vote when this member has none and is about where the others are.
func (m *Member) seekVote(log *raft.Raft) {
	id := raft.ServerID(m.opt.Member)
	logged, leader := log.LeaderWithID()
	if leader == "" || leader == id || !m.joining.Load() && votes(log, id) {
		return
	}
	address := m.addressOf(leader, logged)
	s, err := m.statusAt(address)
	if err == nil && s.Committed <= log.AppliedIndex()+nearly {
		if _, err = m.ask(m.ctx, address, hello{Want: wantVote, Address: m.address()}); err == nil {
			m.joining.Store(false)
		}
	}
	if err != nil {
		m.logRarely("vote", "it does not vote yet: %v", err)
	}
}
