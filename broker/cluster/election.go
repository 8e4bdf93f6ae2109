package cluster

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"qdrouter/broker/internal/raftlog"
	"qdrouter/internal/timing"
)

// This file adapts Raft's timeouts to slow disks and busy machines (QUEUE 13.4).

const (
	// depositionMemory is how long an involuntary loss of the leadership keeps the election
	// timeouts raised. maxBackoff is the largest factor by which they are raised.
	depositionMemory = 5 * time.Minute
	maxBackoff       = 4

	// electionSyncs is how many syncs in a row an election can take: the candidate and then a voter
	// store three values each.
	electionSyncs = 6 * raftlog.SyncsPerValue
)

// depositions records when this process lost the leadership without handing it over. Repeated
// losses raise the election timeouts. The record is only in memory, so a failover after a crash
// does not slow down later failovers.
type depositions struct {
	mu    sync.Mutex
	times []time.Time
}

func (d *depositions) add() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.times = append(d.times, time.Now())
}

func (d *depositions) countRecent() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.times = slices.DeleteFunc(d.times, func(at time.Time) bool { return time.Since(at) > depositionMemory })
	return len(d.times)
}

// backOff doubles a timeout for each failure after the first.
func backOff(timeout time.Duration, failures int) time.Duration {
	return timing.Backoff{First: timeout, Max: maxBackoff * timeout}.After(max(failures, 1))
}

// leaderTimeout returns how long followers should currently wait for a silent leader before they
// start an election.
func (m *Member) leaderTimeout() time.Duration { return m.leaderTimeoutAmong(m.answeringPeers()) }

func (m *Member) leaderTimeoutAmong(peers []*Status) time.Duration {
	count := m.depositions.countRecent()
	for _, s := range peers {
		count += s.Deposed
	}
	return backOff(m.opt.ElectionTimeout, count)
}

// ballotDuration estimates how long the disk syncs for electing this member may take. It uses the
// recent sync times of this member and of the fastest voters that form a majority with it.
func (m *Member) ballotDuration(node *raft.Raft, peers []*Status) time.Duration {
	others, _ := syncTimeOfFastest(countVoters(node)/2, peers)
	return electionSyncs * min(max(m.syncTimes.Recent(), others), m.opt.Watchdog)
}

// A ballotWatch decides whether a ballot may be running: a real round of voting, as opposed to a
// pre-vote. The election timeout is extended for slow disks only during a ballot, because a
// ballot's syncs measure the disks again. A refused pre-vote writes nothing, so members that wait
// for a majority would otherwise keep retrying at the pace of disks that have long since recovered.
type ballotWatch struct {
	leaderAt time.Time         // when the member last knew a leader
	ballotAt time.Time         // when any member was last seen to enter a term; zero while a leader is known
	entered  map[string]uint64 // how many Raft terms each member had entered at the last observation
}

// An observation is one sample of the election state, from which a member decides whether a round
// of voting may be running and needs a longer timeout for slow disks.
type observation struct {
	at        time.Time
	hasLeader bool
	entered   map[string]uint64 // how many terms each answering member has entered, this one included
	silence   time.Duration     // how long followers wait for a silent leader
	ballot    time.Duration     // how long the disk syncs of one ballot may take
}

// allowance records o, and returns the minimum election timeout that slow disks need: o.ballot if a
// ballot may be running, and otherwise 0.
func (w *ballotWatch) allowance(o observation) time.Duration {
	for id, terms := range o.entered {
		if before, known := w.entered[id]; known && terms > before {
			w.ballotAt = o.at
		}
	}
	w.entered = o.entered
	if o.hasLeader {
		w.leaderAt = o.at
		w.ballotAt = time.Time{}
	}
	// Every follower notices the loss of the leader within three timeouts, and the next poll shows
	// the ballot that one of them starts.
	mayBeUnseen := o.at.Sub(w.leaderAt) <= 3*o.silence+pollInterval
	mayStillRun := o.at.Sub(w.ballotAt) <= 2*o.ballot // Raft waits for up to twice its timeout
	if mayBeUnseen || mayStillRun {
		return o.ballot
	}
	return 0
}

// An electionTimer sets the timeouts of one Raft node.
type electionTimer struct {
	m    *Member
	node *raft.Raft
	stop func() // ends the goroutine and waits for it

	// lease is how long the node leads without hearing from a majority. Raft cannot change it, and
	// refuses shorter timeouts.
	lease time.Duration

	termsAtLeader uint64 // how many Raft terms the member had entered when the node last knew a leader
	ballots       ballotWatch
}

func (m *Member) startElectionTimer(node *raft.Raft, lease time.Duration) *electionTimer {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	e := &electionTimer{m: m, node: node, stop: func() { cancel(); running.Wait() }, lease: lease, termsAtLeader: m.termsEntered.Load()}
	running.Go(func() { forEach(ctx, time.Tick(m.opt.ElectionTimeout/4), func(time.Time) { e.adjust() }) })
	return e
}

func (e *electionTimer) adjust() {
	terms, peers := e.m.termsEntered.Load(), e.m.answeringPeers()
	_, leader := e.node.LeaderWithID()
	if leader != "" {
		e.termsAtLeader = terms
	}
	entered := map[string]uint64{e.m.opt.Member: terms}
	for _, s := range peers {
		entered[s.Member] = s.Elections
	}
	silence := max(e.lease, e.m.leaderTimeoutAmong(peers))
	forDisks := e.ballots.allowance(observation{
		at: time.Now(), hasLeader: leader != "", entered: entered, silence: silence, ballot: e.m.ballotDuration(e.node, peers),
	})
	election := max(silence, backOff(e.m.opt.ElectionTimeout, int(terms-e.termsAtLeader)), forDisks)
	switch {
	case leader == "": // becoming a candidate now would disturb the election that is in progress
		silence = election
	case e.node.State() == raft.Leader:
		silence = e.lease
		if e.lease > e.m.opt.ElectionTimeout {
			// With a long lease, the leader's heartbeats are too rare for followers whose back-off
			// has ended. Raft sends a heartbeat whenever the timeout is lowered, so raise it
			// briefly.
			e.set(silence+1, election+1)
		}
	}
	e.set(silence, election)
}

func (e *electionTimer) set(silence, election time.Duration) {
	c := e.node.ReloadableConfig()
	c.HeartbeatTimeout, c.ElectionTimeout = silence, election
	if err := e.node.ReloadConfig(c); err != nil {
		e.m.logThrottled("timeouts", "cannot change the election timeout: %v", err)
	}
}

// noteDeposition records that this member has lost the leadership without handing it over. It
// reports whether such losses have raised the election timeout above the Raft node's leader lease,
// which only a restart of the node can extend.
func (m *Member) noteDeposition() (needsNode bool) {
	m.depositions.add()
	timeout := m.leaderTimeout()
	if timeout <= m.elections.lease {
		return false
	}
	m.opt.Logf("member %s: running leaders keep losing the leadership, so the election timeout is raised to %v: check the members' load and network",
		m.opt.Member, timeout)
	return true
}

// hasOutdatedLease reports whether this member is a follower whose Raft node was started with a
// longer leader lease (how long a leader lasts without hearing from a majority) than is now needed.
// The node must be restarted before the timeouts can shrink.
func (m *Member) hasOutdatedLease() bool {
	return m.elections.lease > m.leaderTimeout() && m.Status().State == Ready
}

// isRejoining reports whether this member has restarted its Raft node for an outdated lease so
// recently that the old node would still have waited for the leader's next heartbeat.
func (m *Member) isRejoining() bool {
	deadline := m.rejoinsBy.Load()
	return deadline != nil && time.Now().Before(*deadline)
}
