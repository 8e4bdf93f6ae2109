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
	// depositionMemory is how long the loss of a leadership lengthens the timeouts, and maxBackoff by which factor at most.
	depositionMemory = 5 * time.Minute
	maxBackoff       = 4

	// electionSyncs is how many syncs in a row an election can take: the candidate and then a voter store three values each.
	electionSyncs = 6 * raftlog.SyncsPerValue
)

// depositions are the times at which this process has lost the leadership without handing it over. A leader that has crashed
// remembers none, so a failover slows down no later one.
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

// leaderTimeout returns how long the members should now bear with a silent leader.
func (m *Member) leaderTimeout() time.Duration { return m.leaderTimeoutAmong(m.answeringPeers()) }

func (m *Member) leaderTimeoutAmong(peers []*Status) time.Duration {
	count := m.depositions.countRecent()
	for _, s := range peers {
		count += s.Deposed
	}
	return timing.Backoff{First: m.opt.ElectionTimeout, Max: maxBackoff * m.opt.ElectionTimeout}.After(max(count, 1))
}

// electionTimeout returns how long an election may take when the member has entered a number of terms since it last knew a leader.
// Only such failures lengthen it, because a measured sync time may be out of date. It grows until it suffices for the slowest disk
// that the watchdog allows.
func (o *Options) electionTimeout(leaderlessTerms int) time.Duration {
	longest := max(maxBackoff*o.ElectionTimeout, electionSyncs*o.Watchdog)
	return timing.Backoff{First: o.ElectionTimeout, Max: longest}.After(max(leaderlessTerms, 1))
}

// An electionTimer sets the timeouts of one Raft node.
type electionTimer struct {
	m    *Member
	node *raft.Raft
	stop func() // ends the goroutine and waits for it

	// lease is how long the node leads without hearing from a majority. Raft cannot change it, and refuses shorter timeouts.
	lease time.Duration

	termsAtLeader uint64 // Member.termsEntered when the node last knew a leader
}

func (m *Member) startElectionTimer(node *raft.Raft, lease time.Duration) *electionTimer {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	e := &electionTimer{m: m, node: node, stop: func() { cancel(); running.Wait() }, lease: lease, termsAtLeader: m.termsEntered.Load()}
	running.Go(func() { forEach(ctx, time.Tick(m.opt.ElectionTimeout/4), func(time.Time) { e.adjust() }) })
	return e
}

func (e *electionTimer) adjust() {
	terms := e.m.termsEntered.Load()
	_, leader := e.node.LeaderWithID()
	if leader != "" {
		e.termsAtLeader = terms
	}
	silence := max(e.lease, e.m.leaderTimeout())
	election := max(silence, e.m.opt.electionTimeout(int(terms-e.termsAtLeader)))
	switch {
	case leader == "": // a member that stood now would disturb the election that is in progress
		silence = election
	case e.node.State() == raft.Leader:
		silence = e.lease
		if e.lease > e.m.opt.ElectionTimeout {
			// Its heartbeats are then too rare for followers whose back-off has ended. Raft sends one whenever the timeout is lowered.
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

// noteDeposition records that this member has lost the leadership, and reports whether it needs a Raft node with a longer lease.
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

// hasOutdatedLease reports whether this member is a follower whose Raft node keeps it from ending the back-off.
func (m *Member) hasOutdatedLease() bool {
	return m.elections.lease > m.leaderTimeout() && m.Status().State == Ready
}
