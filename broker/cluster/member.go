package cluster

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"qdrouter/broker/internal/clock"
	"qdrouter/broker/internal/latency"
	"qdrouter/broker/internal/raftlog"
	"qdrouter/broker/queue"
	"qdrouter/broker/store"
	"qdrouter/internal/files/diskio"
	"qdrouter/internal/files/format"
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

	// Listener accepts connections from other members, and is closed with the member. Dial connects
	// to a member. With TLS, both return a *tls.Conn.
	Listener net.Listener
	Dial     func(ctx context.Context, address string) (net.Conn, error)

	// Authorize returns an error unless the caller on an accepted connection is the member at that
	// address; nil = all callers are trusted.
	Authorize func(ctx context.Context, c net.Conn, address string) error

	// ElectionTimeout is how long followers go without hearing from the leader before they start an
	// election; 0 = 500 ms. It grows while elections fail or recur.
	ElectionTimeout time.Duration

	// Watchdog is how long one disk write may take before the member stops communicating, so that
	// another member can become the leader although this process still runs; 0 = 5 s.
	Watchdog time.Duration

	// Compare is the interval at which members compare the digests of their stores; 0 = 1 minute.
	Compare time.Duration

	URL, Router string // where clients find this member; reported to the other members
	Announced   string // host:port that the other members advertise to their clients for failover; "" = none
	Queues      string // host:port of the listener that serves only the queues; "" = none

	// Lead is called when this member becomes the leader. It must return when ctx ends; operations
	// applied after that may fail.
	Lead func(ctx context.Context, t *Term)

	// BeforeTransfer, if not nil, is called before a requested transfer of the leadership, and
	// before the member stops or removes itself. Its result is then called with whether this member
	// continues as the leader. An error cancels a transfer or a removal.
	BeforeTransfer func() (finish func(leads bool), err error)

	// Fault, if not nil, is called before each write to the Raft log. If it returns an error, the
	// write fails with that error.
	Fault func() error

	// SyncFault is called before each sync of the Raft log, which fails with the error that it
	// returns. Clock replaces the machine's wall clock. Both are for tests, and may be nil.
	SyncFault func() error
	Clock     func() time.Time

	oldestVersion int // the oldest protocol version that the member accepts, if a test has lowered it; otherwise 0

	Store store.Options // options of the member's store; Interval, Indexed, Replica and CompactionTurn are ignored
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
	followers    followers
	compaction   compactionTurn
	clock        *clock.Median
	depositions  depositions
	rejoinsBy    atomic.Pointer[time.Time] // see isRejoining
	keptState    keptState
	syncTimes    latency.Meter // durations of the Raft log's syncs
	commitTimes  latency.Meter // durations from Term.Apply to its result
	logs         logReader
	segments     atomic.Pointer[raftlog.Log] // the same log as logs, for writing; nil if it is not open
	trimmer      *trimmer                    // deletes old log entries; runs while raft is set
	syncer       *logSyncer                  // syncs the log to disk; in use while raft is set
	elections    *electionTimer              // adapts the election timeouts; runs while raft is set
	transport    *raft.NetworkTransport      // carries Raft's RPCs; set before raft is
	raft         atomic.Pointer[raft.Raft]   // the Raft node; nil while Raft is not running
	joining      atomic.Bool                 // the member has joined and has not caught up yet; see keyJoining
	joinGoal     logPosition                 // the entry that a joining member must apply before it votes; owned by the main loop
	bootstrapped atomic.Bool                 // this member bootstrapped the cluster

	listed      atomic.Pointer[memberList]    // the configured members; replaces opt.Members and opt.Size
	lastServers atomic.Pointer[[]raft.Server] // Raft's configuration when Raft last stopped; nil = it has not run on this data

	logWrite, storeWrite writeTimer    // the current write to the Raft log and to the store
	logSync              writeTimer    // the current sync of the Raft log
	diskHung             atomic.Bool   // logWrite, storeWrite or logSync is overdue
	stalledEntry         atomic.Uint64 // the first entry that no quorum stored in time while this member was the leader; 0 = none
	muted                atomic.Bool   // Raft's connections send nothing, which forces a leader to step down
	damagedApplied       atomic.Uint64 // index of a damaged log entry that is already applied; 0 = none
	logDamaged           atomic.Bool   // a log entry that is not applied yet is damaged or missing
	logOutOfSpace        atomic.Bool   // the last append to the Raft log failed for lack of disk space
	hasLogReserve        atomic.Bool   // logReserveFile exists, or is being created

	ctx           context.Context // ends when the member must stop its background work
	stop          context.CancelFunc
	running       sync.WaitGroup
	netCtx        context.Context // ends after ctx, when the member must stop communicating
	stopNet       context.CancelFunc
	serving       sync.WaitGroup
	transferring  atomic.Bool                   // a requested transfer of the leadership is in progress
	successor     atomic.Pointer[raft.ServerID] // the target of the running leadership transfer; nil = none is running
	spread        atomic.Pointer[Spread]
	chosenTerm    atomic.Uint64 // the Raft term in which an operator chose this member as the leader
	termsEntered  atomic.Uint64 // number of Raft terms entered since the start; see Status.Elections
	willing       atomic.Bool   // the router would take over from a slow or unconfigured leader; see Status.Willing
	resignedTerm  atomic.Uint64 // the last Raft term that this member began to hand over; reset to 0 if it stays leader
	returnedEpoch uint64        // the broker run (epoch) that returns counts for; owned by the running epoch
	returns       int           // attempts to hand the leadership back (see maxReturns); owned by the running epoch
	steppingDown  atomic.Bool
	refusedSince  time.Time // since when Raft refuses the entry that starts the broker; owned by the running epoch
	offlineOps    chan offlineOp
	epochEnded    chan struct{} // signalled when the broker's run has ended although this member may still be the leader
	queuesChanged chan struct{} // signalled when the set of durable queues may have changed

	mu             sync.Mutex // guards the fields below
	why            string     // what the member is waiting for; reported as Status.Why
	failed         error
	lastRefusal    error             // the refusal, if any, that answered the last dial of a Raft connection
	bootstrapPeers map[string]string // incarnations, by member id, of the peers that were up when this member bootstrapped
	peerStatuses   []*Status         // the last status that each peer reported
}

// New starts a member. If its data is damaged or of a newer release, or its disk is full, New still
// succeeds and the member is in the state Failed.
func New(o Options) (*Member, error) {
	if o.ElectionTimeout == 0 {
		o.ElectionTimeout = 500 * time.Millisecond
	}
	if o.Logf == nil {
		o.Logf = func(string, ...any) {}
	}
	o.Store.Interval = time.Second // the Raft log already makes each operation durable
	if o.Store.Reserve == 0 {      // the Raft log and the leader's entries in flight need that space on a small disk too
		o.Store.Reserve = store.FullReserve
	}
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
	m.listed.Store(newMemberList(o.Members, o.Size))
	if m.address() == "" {
		return nil, fmt.Errorf("member %s is not in the cluster's list of members", o.Member)
	}
	if err := m.versions.load(filepath.Join(o.Dir, versionsFile), o.Logf); err != nil {
		return nil, err
	}
	if err := m.versions.claim(o.Dir, o.Member); err != nil {
		return nil, err
	}
	m.space.limit.Store(unlimited)
	m.clock = clock.New(o.Member, o.Clock)
	m.netCtx, m.stopNet = context.WithCancel(context.Background())
	m.ctx, m.stop = context.WithCancel(m.netCtx)
	m.raftConns = &raftConns{m: m, accepted: make(chan net.Conn), open: map[net.Conn]struct{}{}}
	o.Store.CompactionTurn = m.compaction.take
	m.fsm = m.newFSM(func() (*store.Store, error) {
		options := o.Store
		options.Indexed = true
		options.Replica = HasLog(o.Dir) // the store of a single broker may be about to bootstrap a cluster
		return store.Open(o.Dir, options)
	})
	if err := m.openData(); needsResync(err) || errors.Is(err, format.ErrNewer) || diskio.IsTemporary(err) {
		m.fail(err) // the router still routes, and the other members serve the queues
	} else if err != nil {
		return nil, errors.Join(err, m.closeData())
	}
	m.versions.save() // before there is a log; after a failure, the first poll of the peers tries again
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
		onRestored:      func() error { return nil },
		takeSnapshot:    m.takeSnapshot}
}

// openData opens the member's store and Raft log, gives the member a new random incarnation id, and
// clears any earlier failure. The caller must call closeData even if it fails.
func (m *Member) openData() error {
	m.logs = noLog{}
	m.logDamaged.Store(false)
	m.logOutOfSpace.Store(false)
	m.stalledEntry.Store(0)
	m.lastServers.Store(nil)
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
	joining, err := segments.GetUint64([]byte(keyJoining))
	m.joining.Store(joining != 0)
	return err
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

// signal sends on a channel of capacity 1, unless a signal is already pending.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Changed returns a channel that is signalled when the set of durable queues may have changed.
// Close closes it.
func (m *Member) Changed() <-chan struct{} { return m.queuesChanged }

// Definitions returns the durable queues in this member's store.
func (m *Member) Definitions() []queue.Definition {
	if opened := m.fsm.store.Load(); opened != nil {
		return opened.Definitions()
	}
	return nil
}

// fail takes this member out of service because its data can no longer follow the Raft log, or it
// was removed. Only the first error is kept. Some failures end by themselves; see mayResume and
// needsResync.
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
	// The empty operation ends the epoch and then stops Raft. The order matters: a stopped Raft
	// node never answers a proposal.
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
	m.prepareStop()
	m.fsm.stopWaiting()
	m.stop()
	m.running.Wait()
	if node := m.raft.Load(); node != nil {
		m.handOverToAny(node, true)
	}
	m.stopNet()
	err := m.opt.Listener.Close()
	m.serving.Wait()
	err = errors.Join(err, m.stopRaft())
	close(m.queuesChanged)
	return errors.Join(err, m.closeData())
}

// Name returns the name of the cluster.
func (m *Member) Name() string { return m.opt.Name }

// StoreStats returns the statistics of the member's own store, whether or not it is the leader. The
// latencies are those of the commits that it has led, if any. If the store could not be opened,
// only Failed is set.
func (m *Member) StoreStats() store.Stats {
	if opened := m.fsm.store.Load(); opened != nil {
		stats := opened.Stats()
		if led, _ := m.commitTimes.Totals(); led > 0 {
			stats.LatencyP50, stats.LatencyP99 = m.commitTimes.Quantile(0.5), m.commitTimes.Quantile(0.99)
		}
		return stats
	}
	return store.Stats{Failed: m.failure()}
}

// SyncTotals returns how many syncs of its Raft log the member has timed, and their total duration.
func (m *Member) SyncTotals() (count uint64, total time.Duration) { return m.syncTimes.Totals() }

// CommitTotals returns how many commits clients have waited for at this member, and the total of
// those waits.
func (m *Member) CommitTotals() (count uint64, total time.Duration) { return m.commitTimes.Totals() }
