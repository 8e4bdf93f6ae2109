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

// A Peer is the id and network address of a member.
type Peer struct{ ID, Address string }

// Options configure a [Member].
type Options struct {
	Name    string // cluster name
	Member  string // id of this member
	Members []Peer // all members, including this one
	Size    int    // members that must be up before the cluster is bootstrapped; 0 = all
	Dir     string

	// Listener accepts connections from other members, and is closed with the member. Dial connects to a member. With TLS, both
	// return a *tls.Conn.
	Listener net.Listener
	Dial     func(ctx context.Context, address string) (net.Conn, error)

	// Authorize returns an error unless the caller on an accepted connection is the member at that address; nil = all callers are trusted.
	Authorize func(ctx context.Context, c net.Conn, address string) error

	// ElectionTimeout is how long followers go without hearing from the leader before they start an election; 0 = 500 ms.
	ElectionTimeout time.Duration

	// Watchdog is how long one disk write may take before the member stops communicating, so that another member can become the
	// leader although this process still runs; 0 = 5 s.
	Watchdog time.Duration

	// Compare is the interval at which members compare the digests of their stores; 0 = 1 minute.
	Compare time.Duration

	URL, Router string // where clients find this member; reported to the other members
	Announced   string // host:port that the other members advertise to their clients for failover; "" = none
	Queues      string // host:port of the listener that serves only the queues; "" = none

	// Lead is called when this member becomes the leader. It must return when ctx ends; operations applied after that may fail.
	Lead func(ctx context.Context, t *Term)

	// Fault, if not nil, is called before each write to the Raft log. If it returns an error, the write fails with that error.
	Fault func() error

	Store store.Options // options of the member's store; Interval is ignored
	Logf  func(format string, args ...any)
}

// A Member is one node of a cluster. It holds a replica of the broker's durable queues.
type Member struct {
	opt          Options
	incarnation  string // random; changes each time the member opens its data. Reported as Status.Life
	fsm          *fsm
	raftConns    *raftConns
	versions     versions
	catchUp      catchUp
	peerErrors   peerErrors
	invited      invitations
	handshakes   pendingHandshakes
	logThrottle  logThrottle
	space        quorumSpace
	logs         logReader
	segments     atomic.Pointer[raftlog.Log] // the same log as logs, for writing; nil if it is not open
	trimmer      *trimmer                    // runs while raft is set
	transport    *raft.NetworkTransport      // set before raft is
	raft         atomic.Pointer[raft.Raft]   // nil while Raft is not running
	joining      atomic.Bool                 // the member has just joined, so a vote in its Raft configuration may be outdated
	bootstrapped atomic.Bool                 // this member bootstrapped the cluster

	logWrite, storeWrite writeTimer    // the current write to the Raft log and to the store
	diskHung             atomic.Bool   // logWrite or storeWrite is overdue
	commitsStalled       atomic.Bool   // this member is the leader, and no quorum has stored its entries for too long
	muted                atomic.Bool   // Raft's connections send nothing, which forces a leader to step down
	damagedApplied       atomic.Uint64 // index of a damaged log entry that is already applied; 0 = none
	logDamaged           atomic.Bool   // a log entry that is not applied yet is damaged
	logOutOfSpace        atomic.Bool   // the last append to the Raft log failed for lack of disk space

	ctx           context.Context // ends when the member must stop its background work
	stop          context.CancelFunc
	running       sync.WaitGroup
	netCtx        context.Context // ends after ctx, when the member must stop communicating
	stopNet       context.CancelFunc
	serving       sync.WaitGroup
	offlineOps    chan offlineOp
	epochEnded    chan struct{} // signalled when an epoch has ended although this member may still be the leader
	queuesChanged chan struct{} // signalled when the set of durable queues may have changed

	mu             sync.Mutex // guards the fields below
	why            string     // what the member is waiting for; reported as Status.Why
	failed         error
	lastRefusal    error             // the refusal, if any, that answered the last dial of a Raft connection
	bootstrapPeers map[string]string // incarnations, by member id, of the peers that were up when this member bootstrapped
	peerStatuses   []*Status         // the last status that each peer reported
}

// An offlineOp is an operation that runs while this member's Raft node is shut down.
type offlineOp struct {
	beforeStop func(*raft.Raft) // if not nil, runs just before the shutdown, in place of a leadership transfer
	do         func() error
	done       chan error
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
	o.Store.Interval = time.Second // the Raft log already makes each operation durable
	if o.Store.Logf == nil {
		o.Store.Logf = o.Logf
	}
	if o.Compare == 0 {
		o.Compare = time.Minute
	}
	if o.Watchdog == 0 {
		o.Watchdog = 5 * time.Second
	}
	m := &Member{opt: o, offlineOps: make(chan offlineOp, 1), epochEnded: make(chan struct{}, 1), queuesChanged: make(chan struct{}, 1), why: whyStarting}
	if m.address() == "" {
		return nil, fmt.Errorf("member %s is not in the cluster's list of members", o.Member)
	}
	if err := m.versions.load(filepath.Join(o.Dir, versionsFile), o.Logf); err != nil {
		return nil, err
	}
	m.space.limit.Store(unlimited)
	m.netCtx, m.stopNet = context.WithCancel(context.Background())
	m.ctx, m.stop = context.WithCancel(m.netCtx)
	m.raftConns = &raftConns{m: m, accepted: make(chan net.Conn), open: map[net.Conn]struct{}{}}
	m.fsm = m.newFSM(func() (*store.Store, error) { return store.Open(o.Dir, o.Store) })
	if err := m.openData(); needsResync(err) || errors.Is(err, format.ErrNewer) || outOfSpace(err) {
		m.fail(err) // the router still routes, and the other members serve the queues
	} else if err != nil {
		return nil, errors.Join(err, m.closeData())
	}
	if id := m.shutdownID(); id != "" {
		o.Logf("member %s: its store is clean, with the shutdown id %s", o.Member, id)
	}
	if err := m.resumeRaft(); err != nil {
		return nil, errors.Join(err, m.closeData())
	}
	m.running.Go(m.monitorPeers)
	m.running.Go(m.runWatchdog)
	m.running.Go(m.trackLeader)
	m.serving.Go(m.acceptPeers)
	m.running.Go(m.run)
	return m, nil
}

func (m *Member) newFSM(open func() (*store.Store, error)) *fsm {
	return &fsm{dir: m.opt.Dir, open: open, fail: m.fail, storeWrite: &m.storeWrite, freeSpace: m.freeSpaceForSnapshot,
		getLog:          func(index uint64, l *raft.Log) error { return m.logs.GetLog(index, l) },
		onQueuesChanged: func() { signal(m.queuesChanged) },
		onRestored:      func() error { return nil }}
}

// openData opens the member's store and Raft log. The caller must call closeData even if it fails.
func (m *Member) openData() error {
	m.logs = noLog{}
	m.logDamaged.Store(false)
	m.logOutOfSpace.Store(false)
	m.mu.Lock()
	m.incarnation, m.failed, m.why, m.peerStatuses = rand.Text(), nil, whyStarting, nil
	m.bootstrapped.Store(false)
	m.mu.Unlock()
	if err := m.fsm.openStore(); err != nil {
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

// closeData closes the Raft log and the store.
func (m *Member) closeData() error {
	err := m.logs.Close()
	m.logs = noLog{}
	m.segments.Store(nil)
	if opened := m.fsm.store.Load(); opened != nil {
		err = errors.Join(err, opened.Close())
	}
	return err
}

// resumeRaft starts Raft if the member has Raft state on disk and has not failed.
func (m *Member) resumeRaft() error {
	if m.failure() != nil || m.raft.Load() != nil {
		return nil
	}
	if err := m.checkConsistency(); err != nil {
		m.fail(err)
		return nil
	}
	has, err := raft.HasExistingState(m.segments.Load(), m.segments.Load(), snapshotStore{m.fsm})
	if err == nil && has {
		err = m.startRaft()
	}
	return err
}

// stopRaft shuts down the Raft node, if it is running.
func (m *Member) stopRaft() error {
	node := m.raft.Swap(nil)
	if node == nil {
		return nil
	}
	m.muted.Store(true)
	defer m.muted.Store(false)
	ended := node.Shutdown()
	m.raftConns.closeAll() // Raft would otherwise wait for a stalled peer, for hours if it is sending a snapshot
	err := ended.Error()
	m.trimmer.stop()
	m.releaseLogReserve()
	m.transport.CloseStreams()
	return err
}

// address returns this member's configured address.
func (m *Member) address() string {
	a, _ := m.ServerAddr(raft.ServerID(m.opt.Member))
	return string(a)
}

// ServerAddr implements raft.ServerAddressProvider. It returns a member's configured address, which may have changed since the
// member joined.
func (m *Member) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	for _, p := range m.opt.Members {
		if p.ID == string(id) {
			return raft.ServerAddress(p.Address), nil
		}
	}
	return "", fmt.Errorf("%s is not in the configuration", id)
}

func (m *Member) clusterID() string { return m.fsm.clusterID() }

// run is the member's main loop. It alone starts and stops Raft between New and Close.
func (m *Member) run() {
	pause := time.NewTicker(m.opt.ElectionTimeout / 4)
	defer pause.Stop()
	for {
		if node := m.raft.Load(); node != nil {
			op, ok := m.superviseLeadership(node)
			if !ok {
				return
			}
			m.executeOffline(op)
			continue
		}
		if err := m.bootstrapOrJoin(); err != nil {
			m.fail(err)
		}
		select {
		case <-m.ctx.Done():
			return
		case op := <-m.offlineOps:
			m.executeOffline(op)
		case <-pause.C:
		}
	}
}

// executeOffline shuts Raft down, runs op, and restarts Raft unless the member has failed or was stopped.
func (m *Member) executeOffline(op offlineOp) {
	if node := m.raft.Load(); node != nil {
		if op.beforeStop != nil {
			op.beforeStop(node)
		} else if node.State() == raft.Leader {
			node.LeadershipTransfer().Error() // best effort: there may be no successor
		}
	}
	err := m.stopRaft()
	if err == nil {
		err = op.do()
	}
	op.done <- errors.Join(err, m.resumeRaft())
}

// bootstrapOrJoin polls the peers and carries out the decision of [decideStartup].
func (m *Member) bootstrapOrJoin() error {
	self := m.Status()
	if self.State == Failed || self.State == Stopped {
		return nil
	}
	d, why := decideStartup(&self, m.pollPeers(), m.opt.Size)
	if d != actionJoin { // a join can fail repeatedly, and sets its own reason
		m.setWhy(why)
	}
	switch d {
	case actionRefuse:
		return errors.New(why)
	case actionBootstrap:
		if err := m.bootstrap(); err != nil {
			return err
		}
		return m.startRaft()
	case actionFollow:
		return m.startRaft()
	case actionJoin:
		if err := m.askLeader(hello{Want: wantJoin, Address: m.address()}); err != nil {
			m.setWhy(fmt.Sprintf("it cannot join the cluster yet: %v", err))
			return nil
		}
		m.setWhy(why)
		m.joining.Store(true)
		return m.startRaft()
	}
	return nil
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

// pollPeers requests the status of all other members in parallel. It omits the members that do not answer.
func (m *Member) pollPeers() (list []*Status) {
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
	m.recordPeerErrors(failures)
	return list
}

// peers returns all members, including this one: from Raft's configuration, or from Options while the Raft log is empty.
func (m *Member) peers() []Peer {
	node := m.raft.Load()
	if node == nil || node.LastIndex() == 0 {
		return m.opt.Members
	}
	var list []Peer
	for _, s := range raftServers(node) {
		list = append(list, Peer{string(s.ID), m.addressOf(s.ID, s.Address)})
	}
	return list
}

// bootstrapSnapshotID is the ID of the initial snapshot, on the member that bootstrapped the cluster.
const bootstrapSnapshotID = "founding"

// bootstrap creates a cluster by writing an initial snapshot, as if all members had agreed on this member's store. The other
// members then receive that snapshot.
func (m *Member) bootstrap() error {
	var c raft.Configuration
	founders := map[string]string{}
	for _, s := range m.pollPeers() {
		founders[s.Member] = s.Life
	}
	m.mu.Lock()
	m.bootstrapPeers = founders
	m.mu.Unlock()
	for _, p := range m.opt.Members {
		c.Servers = append(c.Servers, raft.Server{ID: raft.ServerID(p.ID), Address: raft.ServerAddress(p.Address)})
	}
	if err := m.fsm.setMark(mark{Cluster: rand.Text(), Index: 1, Term: 1}); err != nil { // discards any position in an earlier cluster's log
		return err
	}
	return replaceFile(snapshotStore{m.fsm}.path(), mustMarshal(raft.SnapshotMeta{Version: 1, ID: bootstrapSnapshotID, Index: 1, Term: 1, Configuration: c, ConfigurationIndex: 1}))
}

// raftConfig returns the validated configuration of the Raft node.
func (m *Member) raftConfig() (*raft.Config, error) {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(m.opt.Member)
	c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = m.opt.ElectionTimeout, m.opt.ElectionTimeout, m.opt.ElectionTimeout/2
	c.CommitTimeout = 10 * time.Millisecond
	c.MaxAppendEntries, c.BatchApplyCh = maxAppend, true
	c.TrailingLogs, c.SnapshotThreshold, c.SnapshotInterval = math.MaxUint64, 1024, 5*time.Second // see trimmer
	c.NoSnapshotRestoreOnStart, c.ShutdownOnRemove = true, false
	c.Logger = hclog.New(&hclog.LoggerOptions{Level: hclog.Error, DisableTime: true, Output: &raftLogWriter{m: m}})
	return c, raft.ValidateConfig(c)
}

// startRaft starts the Raft node on the member's open store and log.
func (m *Member) startRaft() error {
	c, err := m.raftConfig()
	if err != nil {
		return err
	}
	segments := m.segments.Load()
	m.trimmer = newTrimmer(m, segments)
	disk := &guardedLog{LogStore: segments, StableStore: segments, m: m, onAppend: m.trimmer.onAppend}
	cache, err := raft.NewLogCache(2*maxAppend, disk)
	if err != nil {
		return err
	}
	m.fsm.onRestored = func() error { return m.dropStaleEntries(cache) }
	if err := m.dropStaleEntries(segments); err != nil { // the process may have exited between a restore and its cleanup
		return err
	}
	streams := m.raftConns.newLayer()
	network := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		MaxRPCsInFlight: pipelineDepth,
		Stream:          streams, ServerAddressProvider: m, MaxPool: maxPool, Timeout: 10 * time.Second, Logger: c.Logger, MsgpackUseNewTimeFormat: true})
	node, err := raft.NewRaft(c, m.fsm, cache, disk, snapshotStore{m.fsm}, m.newTransport(streams.ctx, network))
	if err != nil {
		return errors.Join(err, network.Close())
	}
	if list, err := (snapshotStore{m.fsm}).List(); err == nil && len(list) > 0 {
		m.bootstrapped.Store(list[0].ID == bootstrapSnapshotID)
	}
	m.setWhy("")
	m.catchUp.reset()
	m.transport = network
	m.trimmer.start(node)
	m.raft.Store(node)
	return nil
}

// A raftLogWriter forwards Raft's error lines to the member's logger. Raft retries often, so each error is logged once a minute.
type raftLogWriter struct {
	m        *Member
	throttle logThrottle
}

func (w *raftLogWriter) Write(b []byte) (int, error) {
	line := strings.TrimSpace(strings.TrimPrefix(string(b), "[ERROR] "))
	about, _, _ := strings.Cut(line, " backoff time=")
	about, _, _ = strings.Cut(about, " error=")
	if strings.Contains(line, errOldSnapshot.Error()) || strings.Contains(line, raft.ErrNothingNewToSnapshot.Error()) ||
		strings.HasPrefix(line, "failed to pipeline") {
		return len(b), nil // Raft tries again, and reports a cause that persists
	}
	if strings.HasPrefix(line, "failed to get log:") {
		return len(b), nil // the entry was trimmed, so the follower gets a snapshot
	}
	if w.m.ctx.Err() == nil && !w.m.muted.Load() && w.throttle.allow(about) {
		w.m.opt.Logf("%s", line)
	}
	return len(b), nil
}

// superviseLeadership runs an epoch whenever this member is the leader, and does the periodic Raft upkeep. It returns the next
// offline operation, or false when the member is closing. The epoch has ended by then.
func (m *Member) superviseLeadership(node *raft.Raft) (next offlineOp, ok bool) {
	end := func() {}
	defer func() { end() }()
	promote := time.NewTicker(m.opt.ElectionTimeout / 2)
	defer promote.Stop()
	compared := time.Now()
	for {
		leads := false
		select {
		case <-m.ctx.Done():
			return offlineOp{}, false
		case op := <-m.offlineOps:
			return op, true
		case leads = <-node.LeaderCh():
		case <-m.epochEnded:
			leads = node.State() == raft.Leader
		case <-promote.C:
			m.requestPromotion(node)
			m.transferIfDiskFull(node)
			m.snapshotPastDamage(node)
			if node.State() == raft.Leader && time.Since(compared) > m.opt.Compare {
				compared = time.Now()
				node.Apply(newEntry(entryDigest, 0, 0, 0), m.opt.ElectionTimeout)
			}
			continue
		}
		end()
		end = func() {}
		if leads {
			end = m.startEpoch(node)
		}
	}
}

// startEpoch opens a new epoch and calls Options.Lead in a goroutine. The returned function ends the epoch and waits for it.
func (m *Member) startEpoch(node *raft.Raft) (end func()) {
	ctx, cancel := context.WithCancel(m.ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		f := node.Apply(newEntry(entryOpenEpoch, 0, 0, 0), 0)
		if f.Error() != nil { // another member was elected, or is about to be
			time.AfterFunc(m.opt.ElectionTimeout/4, m.recheckLeadership)
			return
		}
		epoch, ok := f.Response().(uint64)
		if !ok {
			m.fail(fmt.Errorf("%w: queues.db is newer than the Raft log", errInconsistentFiles)) // no effect if the store has already reported its own failure
			return
		}
		s := m.fsm.store.Load() // it has applied all entries of earlier epochs
		if err := s.Checkpoint(); err != nil {
			m.fail(err)
			return
		}
		m.opt.Logf("member %s is the leader", m.opt.Member)
		m.opt.Lead(ctx, newTerm(m, s, node, epoch, func() {
			cancel()
			m.recheckLeadership()
		}))
		m.opt.Logf("member %s is no longer the leader", m.opt.Member)
		if ctx.Err() == nil { // Lead returned by itself, so this member cannot run the broker
			node.LeadershipTransfer().Error()
			time.AfterFunc(m.opt.ElectionTimeout, m.recheckLeadership)
		}
	}()
	return func() {
		cancel()
		m.awaitEpochEnd(node, done)
	}
}

// awaitEpochEnd waits for done. Followers that answer heartbeats but store nothing would keep this member the leader, with its
// entries pending forever. Raft cannot be told to step down, so the member mutes its connections if commits stall.
func (m *Member) awaitEpochEnd(node *raft.Raft, done <-chan struct{}) {
	defer m.muted.Store(false)
	var commits commitProgress
	for {
		select {
		case <-done:
			return
		case <-time.After(m.opt.ElectionTimeout / 4):
			m.muted.Store(commits.stalledFor(node) > 4*m.opt.ElectionTimeout)
		}
	}
}

// recheckLeadership makes superviseLeadership end the current epoch, and start a new one if this member is still the leader.
func (m *Member) recheckLeadership() { signal(m.epochEnded) }

// signal sends on a channel of capacity 1, unless a signal is already pending.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Changed returns a channel that is signalled when the set of durable queues may have changed. Close closes it.
func (m *Member) Changed() <-chan struct{} { return m.queuesChanged }

// Definitions returns the durable queues in this member's store.
func (m *Member) Definitions() []queue.Definition {
	if opened := m.fsm.store.Load(); opened != nil {
		return opened.Definitions()
	}
	return nil
}

// fail takes this member out of service because its data can no longer follow the Raft log. Only the first error is kept.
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
	m.fsm.stopWaiting()
	m.opt.Logf("member %s has left the cluster: %v", m.opt.Member, err)
	// The empty operation ends the epoch and then stops Raft. The order matters: a stopped Raft node never answers a proposal.
	go m.runOffline(func() error { return nil })
}

// failure returns why the member has failed or was stopped, or nil.
func (m *Member) failure() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.failed
}

// Close shuts the member down. A leader first closes its broker and tries to transfer leadership.
func (m *Member) Close() error {
	m.fsm.stopWaiting()
	m.stop()
	m.running.Wait()
	node := m.raft.Load()
	if node != nil && node.State() == raft.Leader {
		node.LeadershipTransfer().Error()
	}
	m.stopNet()
	err := m.opt.Listener.Close()
	m.serving.Wait()
	err = errors.Join(err, m.stopRaft())
	close(m.queuesChanged)
	return errors.Join(err, m.closeData())
}

// whyStarting is the Status.Why of a member that has just opened its data.
const whyStarting = "looking for the other members"
