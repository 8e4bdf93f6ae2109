package cluster

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"qdrouter/broker/queue"
	"qdrouter/broker/store"
	"qdrouter/internal/format"
	"qdrouter/internal/raftlog"
)

// A Peer is a member as the configuration has it.
type Peer struct{ ID, Address string }

// Options say what a member is.
type Options struct {
	Name    string // of the cluster
	Member  string // the id of this one
	Members []Peer // all, this one included
	Size    int    // how many have to be there before the cluster begins; 0 = all
	Dir     string

	// Listener accepts connections from other members, and is closed with the member. Dial connects to a member. With TLS, both
	// return a *tls.Conn.
	Listener net.Listener
	Dial     func(ctx context.Context, address string) (net.Conn, error)

	// Authorize returns an error unless the caller on an accepted connection is the member at that address; nil = all callers are trusted.
	Authorize func(ctx context.Context, c net.Conn, address string) error

	// ElectionTimeout is how long nothing is heard of the leader until another one is elected; 0 = 500 ms.
	ElectionTimeout time.Duration

	// Watchdog is how long a disk may take for one write before the member has nothing to say any more: another one can
	// lead then, though this one still runs; 0 = 5 s.
	Watchdog time.Duration

	// Compare is the pause between comparisons of what members have; 0 = 1 minute.
	Compare time.Duration

	URL, Router string // where clients find the member, for other members to tell
	Announced   string // host:port that others tell their clients of; "" = none
	Queues      string // host:port at which it serves clients of its queues only; "" = nowhere

	// Lead is called when this member leads, and is to return when ctx ends: what it does with the store then is in vain.
	Lead func(ctx context.Context, t *Term)

	// Fault, if not nil, is called before each write to the log; an error takes its place.
	Fault func() error

	Store store.Options // of the member; its Interval does not matter
	Logf  func(format string, args ...any)
}

// A Member is one of those that have the queues of a broker.
type Member struct {
	opt       Options
	life      string // random: tells this process from an earlier one of the same member
	state     *state
	streams   *streams
	versions  versions
	catchUp   catchUp
	problems  problems
	invited   invitations
	greetings greetings
	repeats   throttle
	space     quorumSpace
	logs      logReader
	segments  atomic.Pointer[raftlog.Log] // logs, for writing; nil if it is not open
	trimmer   *trimmer                    // runs while log is set
	transport *raft.NetworkTransport      // set before log is
	log       atomic.Pointer[raft.Raft]   // nil until it is part of a cluster
	joining   atomic.Bool                 // it knows too little to say whether it has a vote
	founder   atomic.Bool                 // it has begun the cluster

	writing, applying task          // of its log and of its store
	silent            atomic.Bool   // one of them takes too long
	stuck             atomic.Bool   // it leads, and a majority takes too long to store its entries
	mute              atomic.Bool   // its log sends nothing, so that it waits for nobody
	hole              atomic.Uint64 // an entry of the log that is damaged and has taken effect; 0 = none
	damaged           atomic.Bool   // one that has not is
	noRoom            atomic.Bool   // the last entries found none on the disk

	ctx     context.Context // ends when the member is to do nothing more of its own accord
	stop    context.CancelFunc
	running sync.WaitGroup
	net     context.Context // ends when others need not hear of it any more
	hangUp  context.CancelFunc
	serving sync.WaitGroup
	surgery chan operation
	lost    chan struct{} // holds a token when the term is over though this member may still lead
	changed chan struct{} // holds a token when there are other queues

	mu       sync.Mutex // guards what follows
	why      string     // what it waits for, or why it does nothing
	failed   error
	refused  error             // what another member has said last when this one wanted to reach it
	founders map[string]string // lives of those with which this member has begun the cluster
	seen     []*Status         // what the others have said last
}

// An operation is done while the member takes no part in the log.
type operation struct {
	last func(*raft.Raft) // if not nil, what a leader does behind its term, instead of handing over
	do   func() error
	done chan error
}

// New starts a member.
func New(o Options) (*Member, error) {
	if o.ElectionTimeout == 0 {
		o.ElectionTimeout = 500 * time.Millisecond
	}
	if o.Size == 0 {
		o.Size = len(o.Members)
	}
	if o.Logf == nil {
		o.Logf = func(string, ...any) {}
	}
	o.Store.Interval = time.Second // the log is on the disk
	if o.Store.Logf == nil {
		o.Store.Logf = o.Logf
	}
	if o.Compare == 0 {
		o.Compare = time.Minute
	}
	if o.Watchdog == 0 {
		o.Watchdog = 5 * time.Second
	}
	m := &Member{opt: o, surgery: make(chan operation, 1), lost: make(chan struct{}, 1), changed: make(chan struct{}, 1), why: "it looks for the others"}
	if m.address() == "" {
		return nil, fmt.Errorf("member %s is not among the members", o.Member)
	}
	if err := m.versions.load(filepath.Join(o.Dir, versionsFile), o.Logf); err != nil {
		return nil, err
	}
	m.space.limit.Store(unlimited)
	m.net, m.hangUp = context.WithCancel(context.Background())
	m.ctx, m.stop = context.WithCancel(m.net)
	m.streams = &streams{m: m, came: make(chan net.Conn), open: map[net.Conn]struct{}{}}
	m.state = m.newState(func() (*store.Store, error) { return store.Open(o.Dir, o.Store) })
	if err := m.open(); needsCopy(err) || errors.Is(err, format.ErrNewer) || outOfSpace(err) {
		m.fail(err) // the router still routes, and the other members serve the queues
	} else if err != nil {
		return nil, errors.Join(err, m.shut())
	}
	if id := m.shutdownID(); id != "" {
		o.Logf("member %s: its store is clean, with the shutdown id %s", o.Member, id)
	}
	if err := m.resume(); err != nil {
		return nil, errors.Join(err, m.shut())
	}
	m.running.Go(m.survey)
	m.running.Go(m.watch)
	m.running.Go(m.trackLeader)
	m.serving.Go(m.listen)
	m.running.Go(m.run)
	return m, nil
}

func (m *Member) newState(open func() (*store.Store, error)) *state {
	return &state{dir: m.opt.Dir, open: open, fail: m.fail, applying: &m.applying, makeRoom: m.makeRoom,
		getLog:   func(index uint64, l *raft.Log) error { return m.logs.GetLog(index, l) },
		changed:  func() { give(m.changed) },
		restored: func() error { return nil }}
}

// open opens what the member has on its disk. It needs a shut even if it fails.
func (m *Member) open() error {
	m.logs = noLog{}
	m.damaged.Store(false)
	m.noRoom.Store(false)
	m.mu.Lock()
	m.life, m.failed, m.why, m.seen = rand.Text(), nil, "it looks for the others", nil
	m.founder.Store(false)
	m.mu.Unlock()
	if err := m.state.start(); err != nil {
		return err
	}
	segments, err := m.openLog()
	if err != nil {
		return err
	}
	m.logs = segments
	m.segments.Store(segments)
	return nil
}

// shut closes it.
func (m *Member) shut() error {
	err := m.logs.Close()
	m.logs = noLog{}
	m.segments.Store(nil)
	if opened := m.state.store.Load(); opened != nil {
		err = errors.Join(err, opened.Close())
	}
	return err
}

// resume takes part in the log again, if the member has before, and is to.
func (m *Member) resume() error {
	if m.failure() != nil || m.log.Load() != nil {
		return nil
	}
	if err := m.fits(); err != nil {
		m.fail(err)
		return nil
	}
	has, err := raft.HasExistingState(m.segments.Load(), m.segments.Load(), snapshots{m.state})
	if err == nil && has {
		err = m.begin()
	}
	return err
}

// leave ends the part in the log.
func (m *Member) leave() error {
	log := m.log.Swap(nil)
	if log == nil {
		return nil
	}
	m.mute.Store(true)
	defer m.mute.Store(false)
	ended := log.Shutdown()
	m.streams.cut() // raft would wait for a member that stands still, within a copy of the store for hours
	err := ended.Error()
	m.trimmer.stop()
	m.releaseLogReserve()
	m.transport.CloseStreams()
	return err
}

// address is where others reach this member.
func (m *Member) address() string {
	a, _ := m.ServerAddr(raft.ServerID(m.opt.Member))
	return string(a)
}

// ServerAddr is where the configuration has a member, which may have moved since it was taken in.
func (m *Member) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	for _, p := range m.opt.Members {
		if p.ID == string(id) {
			return raft.ServerAddress(p.Address), nil
		}
	}
	return "", fmt.Errorf("%s is not in the configuration", id)
}

func (m *Member) clusterID() string { return m.state.clusterID() }

// run is what a member does from its start to its end.
func (m *Member) run() {
	pause := time.NewTicker(m.opt.ElectionTimeout / 4)
	defer pause.Stop()
	for {
		if log := m.log.Load(); log != nil {
			op, ok := m.govern(log)
			if !ok {
				return
			}
			m.perform(op)
			continue
		}
		if err := m.seek(); err != nil {
			m.fail(err)
		}
		select {
		case <-m.ctx.Done():
			return
		case op := <-m.surgery:
			m.perform(op)
		case <-pause.C:
		}
	}
}

// perform leaves the log for an operation.
func (m *Member) perform(op operation) {
	if log := m.log.Load(); log != nil {
		if op.last != nil {
			op.last(log)
		} else if log.State() == raft.Leader {
			log.LeadershipTransfer().Error() // if there is somebody to take it
		}
	}
	err := m.leave()
	if err == nil {
		err = op.do()
	}
	op.done <- errors.Join(err, m.resume())
}

// seek looks for the others, and does what [decide] says.
func (m *Member) seek() error {
	self := m.Status()
	if self.State == Failed || self.State == Stopped {
		return nil
	}
	d, why := decide(&self, m.others(), m.opt.Size)
	if d != join { // which may be tried for long, and says why
		m.setWhy(why)
	}
	switch d {
	case refuse:
		return errors.New(why)
	case found:
		if err := m.found(); err != nil {
			return err
		}
		return m.begin()
	case follow:
		return m.begin()
	case join:
		if err := m.request(hello{Want: wantJoin, Address: m.address()}); err != nil {
			m.setWhy(fmt.Sprintf("it cannot join the cluster yet: %v", err))
			return nil
		}
		m.setWhy(why)
		m.joining.Store(true)
		return m.begin()
	}
	return nil
}

func (m *Member) setWhy(why string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.why != why && why != "" {
		m.opt.Logf("member %s: %s", m.opt.Member, why)
	}
	m.why = why
}

// others asks the other members how they are. Those that do not answer are left out.
func (m *Member) others() (list []*Status) {
	var mu sync.Mutex
	var asking sync.WaitGroup
	failures := map[string]error{}
	for _, p := range m.peers() {
		if p.ID == m.opt.Member {
			continue
		}
		asking.Go(func() {
			s, err := m.statusAt(p.Address)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failures[p.ID] = err
				return
			}
			list = append(list, s)
		})
	}
	asking.Wait()
	m.noteProblems(failures)
	return list
}

// peers are the members of the cluster, or, before it has got anything of one, of the configuration.
func (m *Member) peers() []Peer {
	log := m.log.Load()
	if log == nil || log.LastIndex() == 0 {
		return m.opt.Members
	}
	var list []Peer
	for _, s := range servers(log) {
		list = append(list, Peer{string(s.ID), m.addressOf(s.ID, s.Address)})
	}
	return list
}

// founding is the name of the snapshot with which a cluster begins, at the member that has begun it.
const founding = "founding"

// found begins a cluster as if all members had agreed on the store of this one, which others then get a copy of.
func (m *Member) found() error {
	var c raft.Configuration
	founders := map[string]string{}
	for _, s := range m.others() {
		founders[s.Member] = s.Life
	}
	m.mu.Lock()
	m.founders = founders
	m.mu.Unlock()
	for _, p := range m.opt.Members {
		c.Servers = append(c.Servers, raft.Server{ID: raft.ServerID(p.ID), Address: raft.ServerAddress(p.Address)})
	}
	if err := m.state.setMark(mark{Cluster: rand.Text(), Index: 1, Term: 1}); err != nil { // however far it was in another log
		return err
	}
	return replaceFile(snapshots{m.state}.path(), text(raft.SnapshotMeta{Version: 1, ID: founding, Index: 1, Term: 1, Configuration: c, ConfigurationIndex: 1}))
}

// settings are those of the consensus.
func (m *Member) settings() (*raft.Config, error) {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(m.opt.Member)
	c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = m.opt.ElectionTimeout, m.opt.ElectionTimeout, m.opt.ElectionTimeout/2
	c.CommitTimeout = 10 * time.Millisecond
	c.MaxAppendEntries, c.BatchApplyCh = maxAppend, true
	c.TrailingLogs, c.SnapshotThreshold, c.SnapshotInterval = math.MaxUint64, 1024, 5*time.Second // see trimmer
	c.NoSnapshotRestoreOnStart, c.ShutdownOnRemove = true, false
	c.Logger = hclog.New(&hclog.LoggerOptions{Level: hclog.Error, DisableTime: true, Output: &logWriter{m: m}})
	return c, raft.ValidateConfig(c)
}

// begin takes part in the log.
func (m *Member) begin() error {
	c, err := m.settings()
	if err != nil {
		return err
	}
	segments := m.segments.Load()
	m.trimmer = newTrimmer(m, segments)
	disk := &watched{LogStore: segments, StableStore: segments, m: m, written: m.trimmer.written}
	cache, err := raft.NewLogCache(2*maxAppend, disk)
	if err != nil {
		return err
	}
	m.state.restored = func() error { return m.dropStale(cache) }
	if err := m.dropStale(segments); err != nil { // the process may have ended just before that
		return err
	}
	streams := m.streams.layer()
	network := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		MaxRPCsInFlight: pipelineDepth,
		Stream:          streams, ServerAddressProvider: m, MaxPool: maxPool, Timeout: 10 * time.Second, Logger: c.Logger, MsgpackUseNewTimeFormat: true})
	log, err := raft.NewRaft(c, m.state, cache, disk, snapshots{m.state}, m.newTransport(streams.ctx, network))
	if err != nil {
		return errors.Join(err, network.Close())
	}
	if list, err := (snapshots{m.state}).List(); err == nil && len(list) > 0 {
		m.founder.Store(list[0].ID == founding)
	}
	m.setWhy("")
	m.catchUp.reset()
	m.transport = network
	m.trimmer.start(log)
	m.log.Store(log)
	return nil
}

// A logWriter has the errors of the consensus in our log, each once a minute: what it tries in vain it tries often.
type logWriter struct {
	m       *Member
	repeats throttle
}

func (w *logWriter) Write(b []byte) (int, error) {
	line := strings.TrimSpace(strings.TrimPrefix(string(b), "[ERROR] "))
	about, _, _ := strings.Cut(line, " backoff time=")
	about, _, _ = strings.Cut(about, " error=")
	if strings.Contains(line, errOldSnapshot.Error()) || strings.Contains(line, raft.ErrNothingNewToSnapshot.Error()) ||
		strings.HasPrefix(line, "failed to pipeline") {
		return len(b), nil // Raft tries again, and reports a cause that persists
	}
	if strings.HasPrefix(line, "failed to get log:") {
		return len(b), nil // it was cut: the other member gets a copy of the store
	}
	if w.m.ctx.Err() == nil && !w.m.mute.Load() && w.repeats.allow(about) {
		w.m.opt.Logf("%s", line)
	}
	return len(b), nil
}

// govern has this member lead whenever it is elected, until it is to do something else, or nothing any more.
func (m *Member) govern(log *raft.Raft) (next operation, ok bool) {
	end := func() {}
	defer func() { end() }()
	promote := time.NewTicker(m.opt.ElectionTimeout / 2)
	defer promote.Stop()
	compared := time.Now()
	for {
		leads := false
		select {
		case <-m.ctx.Done():
			return operation{}, false
		case op := <-m.surgery:
			return op, true
		case leads = <-log.LeaderCh():
		case <-m.lost:
			leads = log.State() == raft.Leader
		case <-promote.C:
			m.seekVote(log)
			m.transferIfDiskFull(log)
			m.passHole(log)
			if log.State() == raft.Leader && time.Since(compared) > m.opt.Compare {
				compared = time.Now()
				log.Apply(newEntry(entryNotes, 0, 0, 0), m.opt.ElectionTimeout)
			}
			continue
		}
		end()
		end = func() {}
		if leads {
			end = m.reign(log)
		}
	}
}

// reign begins a term of office, and returns what ends it.
func (m *Member) reign(log *raft.Raft) (end func()) {
	ctx, cancel := context.WithCancel(m.ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		f := log.Apply(newEntry(entryOpen, 0, 0, 0), 0)
		if f.Error() != nil { // another one was elected, or is about to be
			time.AfterFunc(m.opt.ElectionTimeout/4, m.over)
			return
		}
		office, ok := f.Response().(uint64)
		if !ok {
			m.fail(fmt.Errorf("%w: queues.db is newer than the Raft log", errMisfit)) // unless the store has failed, and said so
			return
		}
		s := m.state.store.Load() // it has all that there was before
		if err := s.Checkpoint(); err != nil {
			m.fail(err)
			return
		}
		m.opt.Logf("member %s leads", m.opt.Member)
		m.opt.Lead(ctx, newTerm(m, s, log, office, func() {
			cancel()
			m.over()
		}))
		m.opt.Logf("member %s leads no more", m.opt.Member)
		if ctx.Err() == nil { // it cannot
			log.LeadershipTransfer().Error()
			time.AfterFunc(m.opt.ElectionTimeout, m.over)
		}
	}()
	return func() {
		cancel()
		m.resign(log, done)
	}
}

// resign waits for the end of a term. Members that answer and store nothing would keep this one in the lead, and its entries
// unanswered; raft has no way to give that up but to be heard no more.
func (m *Member) resign(log *raft.Raft, done <-chan struct{}) {
	defer m.mute.Store(false)
	var commits progress
	for {
		select {
		case <-done:
			return
		case <-time.After(m.opt.ElectionTimeout / 4):
			m.mute.Store(commits.stands(log) > 4*m.opt.ElectionTimeout)
		}
	}
}

// over has govern see whether this member still leads.
func (m *Member) over() { give(m.lost) }

// give puts a token into a channel that has none.
func give(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Changed gives a token when there may be other durable queues than before. It is closed with the member.
func (m *Member) Changed() <-chan struct{} { return m.changed }

// Definitions returns the durable queues that the store of this member has.
func (m *Member) Definitions() []queue.Definition {
	if opened := m.state.store.Load(); opened != nil {
		return opened.Definitions()
	}
	return nil
}

// fail ends the part that this member has in the cluster: its disk cannot follow.
func (m *Member) fail(err error) {
	m.mu.Lock()
	first := m.failed == nil
	if first {
		m.failed = err
	}
	m.mu.Unlock()
	if !first {
		return
	}
	m.state.stopWaiting()
	m.opt.Logf("member %s has left the cluster: %v", m.opt.Member, err)
	// Its term has to end before the log does, which leaves unanswered what it is asked from then on.
	go m.operate(func() error { return nil })
}

// failure returns why the member has no part any more, or nil.
func (m *Member) failure() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.failed
}

// Close ends the member. One that leads closes its broker first, and hands over if there is somebody to take it.
func (m *Member) Close() error {
	m.state.stopWaiting()
	m.stop()
	m.running.Wait()
	log := m.log.Load()
	if log != nil && log.State() == raft.Leader {
		log.LeadershipTransfer().Error()
	}
	m.hangUp()
	err := m.opt.Listener.Close()
	m.serving.Wait()
	err = errors.Join(err, m.leave())
	close(m.changed)
	return errors.Join(err, m.shut())
}
