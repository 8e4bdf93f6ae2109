package cluster

import (
	"errors"
	"math/rand/v2"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"qdrouter/broker/store"
	"qdrouter/internal/files/diskio"
)

// serveRaft returns the transport of a member without a Raft node, and the address of its inbox.
func serveRaft(t *testing.T, m *Member, network *raft.NetworkTransport) (transport, raft.ServerAddress) {
	m.raftConns, m.opt.Watchdog = &raftConns{m: m}, time.Minute
	listener, in := listenLocally(t), m.newInbox(t.Context())
	go func() {
		for c, err := listener.Accept(); err == nil; c, err = listener.Accept() {
			go in.serve(c)
		}
	}()
	return transport{redialer: m.newRedialer(network), inbox: in}, raft.ServerAddress(listener.Addr().String())
}

func TestAJoiningMemberTakesNoPartInElectionsAfterARestart(t *testing.T) {
	t.Parallel()
	m := openMember(t, t.TempDir())
	noError(t, errors.Join(m.setJoining(true), m.closeData()))
	m = openMember(t, m.opt.Dir)
	candidate, network := transportTo(t)
	own, address := serveRaft(t, m, network)
	for name, err := range map[string]error{
		"a vote":           candidate.RequestVote("B", address, new(raft.RequestVoteRequest), new(raft.RequestVoteResponse)),
		"a pre-vote":       candidate.RequestPreVote("B", address, new(raft.RequestPreVoteRequest), new(raft.RequestPreVoteResponse)),
		"a transfer":       candidate.TimeoutNow("B", address, new(raft.TimeoutNowRequest), new(raft.TimeoutNowResponse)),
		"its own vote":     own.RequestVote("A", candidate.LocalAddr(), new(raft.RequestVoteRequest), new(raft.RequestVoteResponse)),
		"its own pre-vote": own.RequestPreVote("A", candidate.LocalAddr(), new(raft.RequestPreVoteRequest), new(raft.RequestPreVoteResponse)),
	} {
		if err == nil || err.Error() != m.checkMayVote().Error() {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestHeartbeatsReachRaftOnlyThroughItsMainGoroutine(t *testing.T) {
	t.Parallel()
	leader, network := transportTo(t)
	follower, address := serveRaft(t, openMember(t, t.TempDir()), network)
	follower.SetHeartbeatHandler(func(rpc raft.RPC) { rpc.Respond(nil, errors.New("handled outside the main goroutine")) })
	go func() {
		rpc := <-follower.Consumer()
		rpc.Respond(&raft.AppendEntriesResponse{Success: true}, nil)
	}()
	heartbeat := &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{Addr: []byte("A")}, Term: 7}
	noError(t, leader.AppendEntries("B", address, heartbeat, new(raft.AppendEntriesResponse)))
}

// Raft keeps the index of the deleted entries if the append that replaces them fails.
func TestAFailedAppendAfterAConflictRestartsTheMember(t *testing.T) {
	t.Parallel()
	m := openMember(t, t.TempDir())
	segments := m.segments.Load()
	log := &guardedLog{Log: segments, syncer: newLogSyncer(segments.Sync), m: m, onAppend: func(int) {}}
	entry := func(index, term uint64) *raft.Log { return &raft.Log{Index: index, Term: term, Data: []byte("data")} }
	noError(t, errors.Join(log.StoreLogs([]*raft.Log{entry(2, 1), entry(3, 1), entry(4, 1)}), log.DeleteRange(3, 4)))
	m.opt.Fault = func() error { return syscall.ENOSPC }
	if err := log.StoreLog(entry(3, 2)); err == nil || !mayResume(m.failure()) {
		t.Errorf("the append gives %v, and the member's failure is %v", err, m.failure())
	}
	var l raft.Log
	if err := log.GetLog(4, &l); err != nil || !isPlaceholder(&l) {
		t.Errorf("Raft would panic at entry 4: %v", err)
	}
}

func TestAnOverdueStoreDoesNotBlockRaft(t *testing.T) {
	t.Parallel()
	m := openMember(t, t.TempDir())
	segments := m.segments.Load()
	for i := range uint64(3) {
		noError(t, segments.StoreLog(&raft.Log{Index: i + 2, Term: 1, Data: make([]byte, maxUnapplied/2)}))
	}
	m.opt.Watchdog = 10 * time.Millisecond
	m.storeWrite.begin()
	log := &guardedLog{Log: segments, syncer: newLogSyncer(segments.Sync), m: m, onAppend: func(int) {}}
	if err := log.StoreLog(&raft.Log{Index: 5, Term: 1, Data: []byte("data")}); err == nil || m.failure() != nil {
		t.Errorf("the append gives %v, and the member's failure is %v", err, m.failure())
	}
}

func TestALeaderThatRefusesEntriesRestartsItsRaftNode(t *testing.T) {
	t.Parallel()
	s := startSolo(t, t.TempDir(), store.Options{})
	s.term(t)
	node := s.raft.Load()
	s.refusedSince = time.Now().Add(-time.Minute)
	s.noteRefusedEpoch(s.raft.Load(), raft.ErrLeadershipTransferInProgress)
	commit(t, s.term(t), declareQueue)
	if s.raft.Load() == node {
		t.Error("the node is the same")
	}
}

func TestAMemberResumesOnlyAfterATemporaryError(t *testing.T) {
	t.Parallel()
	s := startSolo(t, t.TempDir(), store.Options{})
	commit(t, s.term(t), declareQueue, enqueue(1, []byte("kept")))
	s.fail(&os.PathError{Op: "open", Err: syscall.EMFILE})
	if got := payloads(t, s.term(t)); len(got) != 1 {
		t.Errorf("the member has %q", got)
	}
	s.fail(diskio.SyncFailed(syscall.ENOSPC))
	s.resume()
	s.failsWith(t, diskio.ErrSync)
}

func TestRecoveryNeedsNoSpaceForACopy(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	var free atomic.Int64
	free.Store(1 << 40)
	o := store.Options{Memory: 1 << 20, Free: func(string) (int64, error) { return free.Load(), nil }}
	s := startSolo(t, dir, o)
	commit(t, s.term(t), declareQueue, enqueue(1, []byte("kept")))
	s.raft.Load().AddVoter("lost", "127.0.0.1:1", 0, 0)
	eventually(t, "the loss of the majority", func() bool { return s.Status().State == Stalled })
	free.Store(0)
	_, err := s.Recover()
	noError(t, err)
	if got := payloads(t, s.term(t)); len(got) != 1 {
		t.Errorf("the member has %q", got)
	}
}

// Polls take time and overlap. However they do, two members never have the turn together, and each gets it.
func TestMembersCompactOneAtATime(t *testing.T) {
	type member struct {
		compactionTurn
		claimedBefore bool
		answers       []*Status
		end           func()
		done          bool
	}
	ids := []string{"A", "B", "C"}
	for seed := range uint64(200) {
		r, all := rand.New(rand.NewPCG(seed, 0)), [3]member{}
		for step := 0; !all[0].done || !all[1].done || !all[2].done; step++ {
			i := r.IntN(3)
			switch m, action := &all[i], r.IntN(4); {
			case step > 10_000:
				t.Fatalf("seed %d: a member never gets its turn", seed)
			case action == 0 && m.end != nil:
				m.end()
				m.end, m.done = nil, true
			case action == 0 && !m.done:
				if end, ok := m.take(); ok && (all[(i+1)%3].end != nil || all[(i+2)%3].end != nil) {
					t.Fatalf("seed %d: two members compact", seed)
				} else if ok {
					m.end = end
				}
			case len(m.answers) < 2:
				if len(m.answers) == 0 {
					m.claimedBefore = m.isClaimed()
				}
				other := (i + 1 + len(m.answers)) % 3
				m.answers = append(m.answers, &Status{Member: ids[other], State: Ready, Compacting: all[other].isClaimed()})
			default:
				m.update(ids[i], m.claimedBefore, m.answers)
				m.answers = nil
			}
		}
	}
}

func TestARemovalThatWasNotCommittedIsRefuted(t *testing.T) {
	self := &Status{Member: "C", Cluster: "c"}
	leader := &Status{Member: "A", Cluster: "c", State: Active, Leader: "A", Votes: true, Members: []string{"A", "B"}, Committed: 10}
	r, found := findRemoval(self, []*Status{leader})
	for last, want := range map[uint64]bool{9: false, 10: true} {
		peer := &Status{Member: "B", Cluster: "c", State: Stalled, Members: []string{"A", "B", "C"}, Last: last}
		if got := r.isRefutedBy(self, []*Status{peer}); !found || got != want {
			t.Errorf("found: %v; refuted by a peer with %d entries: %v", found, last, got)
		}
	}
}
