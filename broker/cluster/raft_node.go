package cluster

import (
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// resumeRaft starts Raft if the member has Raft state on disk, has not failed and is not running it
// yet. Inconsistent data files fail the member, but the result is still nil.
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
	node := m.raft.Load()
	if node == nil {
		return nil
	}
	m.lastServers.Store(new(raftServers(node)))
	m.raft.Store(nil)
	m.muted.Store(true)
	defer m.muted.Store(false)
	ended := node.Shutdown()
	_ = m.transport.Close() // this ends the dials in progress, and never fails
	m.raftConns.closeAll()  // Raft would otherwise wait for a stalled peer, for hours if it is sending a snapshot
	err := ended.Error()
	_ = m.syncer.awaitAll() // a sync error has already failed the member
	m.trimmer.stop()
	m.elections.stop()
	m.releaseLogReserve()
	m.transport.CloseStreams()
	m.followers.reset()
	return err
}

// raftConfig returns the validated configuration of the Raft node.
func (m *Member) raftConfig() (*raft.Config, error) {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(m.opt.Member)
	timeout := m.leaderTimeout()
	c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = timeout, timeout, timeout // electionTimer adjusts the first two later
	c.CommitTimeout = commitInterval
	c.MaxAppendEntries, c.BatchApplyCh = maxAppend, true
	c.TrailingLogs, c.SnapshotThreshold, c.SnapshotInterval = math.MaxUint64, 1024, 5*time.Second // the trimmer, not Raft, deletes old entries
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
	m.syncer = newLogSyncer(func() error { return m.syncEntries(segments) })
	disk := &guardedLog{Log: segments, syncer: m.syncer, m: m, onAppend: m.trimmer.onAppend}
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
		Stream:          streams, MaxPool: maxPool, Timeout: rpcTimeout, Logger: c.Logger, MsgpackUseNewTimeFormat: true})
	node, err := raft.NewRaft(c, m.fsm, cache, disk, snapshotStore{m.fsm}, transport{m.newRedialer(network), m.newInbox(streams.ctx), cache, m.syncer})
	if err != nil {
		return errors.Join(err, network.Close())
	}
	if list, err := (snapshotStore{m.fsm}).List(); err == nil && len(list) > 0 {
		m.bootstrapped.Store(list[0].ID == bootstrapSnapshotID)
	}
	m.setWhy("")
	m.catchUp.reset()
	m.joinGoal = logPosition{}
	m.transport = network
	m.trimmer.start(node)
	m.elections = m.startElectionTimer(node, c.LeaderLeaseTimeout)
	m.raft.Store(node)
	return nil
}

// A raftLogWriter forwards Raft's error lines to the member's logger. Raft retries often, so each
// error is logged once a minute.
type raftLogWriter struct {
	m        *Member
	throttle logThrottle
}

// Write logs one line of Raft's, unless it is throttled, reports a harmless retry, or comes while
// Raft or the member is stopping.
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

// raftServers returns the members in the latest Raft configuration.
func raftServers(node *raft.Raft) []raft.Server {
	if f := node.GetConfiguration(); f.Error() == nil {
		return f.Configuration().Servers
	}
	return nil
}

// lastTerm returns the term of the last entry, which may exist only in the snapshot.
func lastTerm(node *raft.Raft) uint64 {
	stats := node.Stats()
	entry, _ := strconv.ParseUint(stats["last_log_term"], 10, 64)
	snapshot, _ := strconv.ParseUint(stats["last_snapshot_term"], 10, 64)
	return max(entry, snapshot)
}

func isVoter(node *raft.Raft, id raft.ServerID) bool {
	return slices.ContainsFunc(raftServers(node), func(s raft.Server) bool { return s.ID == id && s.Suffrage == raft.Voter })
}

func countVoters(node *raft.Raft) (voters int) {
	for _, s := range raftServers(node) {
		if s.Suffrage == raft.Voter {
			voters++
		}
	}
	return voters
}
