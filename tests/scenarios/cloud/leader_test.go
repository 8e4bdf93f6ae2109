package cloud

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/internal/problem"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

func TestSlowLeaderHandsOverOnce(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		own, others time.Duration
		prepare     func(t *Simulation, leader *Router)
		elections   uint64
	}{
		"slow":             {own: 100 * ms, others: 2 * ms, elections: 1},
		"very slow":        {own: time.Second, others: 2 * ms, elections: 1},
		"all are slow":     {own: 200 * ms, others: 100 * ms},
		"a little slower":  {own: 10 * ms, others: ms},
		"slow for a while": {own: 100 * ms, prepare: func(_ *Simulation, r *Router) { time.AfterFunc(5*time.Second, func() { r.SyncTime.Store(0) }) }},
		"chosen":           {own: 100 * ms, prepare: func(t *Simulation, r *Router) { r.Agent(t).Must("TRANSFER", "brokerMember", r.ID, nil) }},
		"a queue in memory": {own: 100 * ms, prepare: func(t *Simulation, r *Router) {
			r.Agent(t).MustCreate("queue", "memory", Attributes{"durable": false})
		}},
	} {
		Simulated(t, name, func(t *Simulation) {
			c, access := StartClusterAndAccess(t, TopicSection("news"))
			s := access.Connect(t)
			subscribers := []*Receiver{s.Receiver("news", Subscriber), s.Receiver("news", DurableSubscriber("d"))}
			leader := setSyncs(c, tt.own, tt.others)
			if tt.prepare != nil {
				tt.prepare(t, leader)
			}
			before := statusOf(leader).Elections
			sendSteadily(s.Sender(Named, "news"), 90, 500*ms)
			if got := statusOf(leader).Elections - before; got != tt.elections || (c.AwaitLeader() == leader) != (got == 0) {
				t.Errorf("%d elections, want %d; the leader was %s and is %s", got, tt.elections, leader.ID, c.AwaitLeader().ID)
			}
			for _, r := range subscribers {
				r.ExpectOnly(Numbers(0, 90)...)
			}
		})
	}
}

func TestIdleClusterForgetsASlowMoment(t *testing.T) {
	t.Parallel()
	Simulate(t, ms, func(t *Simulation) {
		c, access := StartClusterAndAccess(t, QueueSection("q"))
		p := access.Connect(t).Sender(Named, "q")
		leader := setSyncs(c, 60*ms, ms)
		timeSends(p, 5)
		setSyncs(c, ms, ms)
		time.Sleep(20 * time.Second)
		t.ExpectReport(access, "doctor", "no router lists a warning", "The disk of")
		if c.AwaitLeader() != leader {
			t.Error("the leader has handed over")
		}
	})
}

func TestToolsShowASlowDiskAndAWrongClock(t *testing.T) {
	t.Parallel()
	Simulate(t, ms, func(t *Simulation) {
		c, access := StartClusterAndAccess(t, QueueSection("q"))
		t.ExpectReport(access, "doctor", "no router lists a warning", "The (clock|disk) of")
		leader := setSyncs(c, 300*ms, 0)
		leader.Skew.Store(int64(-time.Minute))
		timeSends(access.Connect(t).Sender(Named, "q"), 10)
		t.ExpectReport(access, "doctor", `(?s)takes 300 ms .* every send waits.* clock of member .* differs by -1m0s`, "no router lists a warning")
		t.ExpectReport(c.Followers(leader)[0], "cluster", `ACTIVE.* 300,000 +300,000 +(True|yes) +\d+ +-59,?99\d`, "SILENT")
	})
}

func TestSlowDisksElectALeader(t *testing.T) {
	t.Parallel()
	for _, sync := range []time.Duration{150 * ms, 500 * ms} {
		Simulated(t, fmt.Sprint(sync), func(t *Simulation) {
			c, access := StartClusterAndAccess(t, QueueSection("q"))
			setSyncs(c, sync, sync)
			leader := c.FailOver()
			term := statusOf(leader).Term
			sendSteadily(access.Connect(t).Sender(Named, "q"), 60, 500*ms)
			if got := statusOf(leader).Term; got != term {
				t.Errorf("the term has gone from %d to %d", term, got)
			}
		})
	}
}

func TestElectionsBackOffWhilePausesRecur(t *testing.T) {
	t.Parallel()
	Simulate(t, ms, func(t *Simulation) {
		c, _ := StartClusterAndAccess(t, QueueSection("q"))
		pause := func(times int) {
			for range times {
				heal := c.Separate(t)
				time.Sleep(1200 * ms)
				heal()
				time.Sleep(8 * time.Second)
			}
		}
		pause(6)
		term := statusOf(c.AwaitLeader()).Term
		pause(4)
		time.Sleep(5 * time.Minute)
		if s := statusOf(c.AwaitLeader()); s.Term != term || s.Timeout != 500*ms {
			t.Errorf("the term has gone from %d to %d, and the timeout is %v", term, s.Term, s.Timeout)
		}
		began := time.Now()
		c.FailOver()
		expectBetween(t, "a failover after the back-off", time.Since(began), 0, 3*time.Second)
	})
}

// A former leader restarts its Raft node when the back-off ends, and knows no leader until the next heartbeat (QUEUE 13.4).
func TestEndOfBackOffIsNoProblem(t *testing.T) {
	t.Parallel()
	Simulate(t, ms, func(t *Simulation) {
		c, _ := StartClusterAndAccess(t, QueueSection("q"))
		for range 4 {
			heal := c.Separate(t)
			time.Sleep(1200 * ms)
			heal()
			time.Sleep(8 * time.Second)
		}
		c.TransferFrom(c.AwaitLeader())
		time.Sleep(4 * time.Minute)
		for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(10 * ms) {
			for _, r := range c.Members {
				r.Process.(*SimProcess).Cluster("broker").DetectProblems(true, func(p problem.Problem) {
					if p.Kind != problem.Elections {
						t.Fatalf("router %s lists %s: %s", r.ID, p.Kind, p.Text)
					}
				})
			}
		}
	})
}

// The second deposition restarts the leader's Raft node, which is dialling the silent member.
func TestBackOffDoesNotWaitForASilentMember(t *testing.T) {
	t.Parallel()
	Simulate(t, ms, func(t *Simulation) {
		c, _ := StartClusterAndAccess(t, QueueSection("q"))
		silent := c.Followers(c.AwaitLeader())[0]
		silent.Process.Kill()
		time.Sleep(time.Second)
		t.Network.Block(simnet.Around(silent.ID))
		for range 3 {
			time.Sleep(7 * time.Second)
			heal := c.Separate(t)
			for range 10 {
				time.Sleep(200 * ms)
				for _, r := range c.Members {
					if r != silent && !statusOf(r).Logged {
						time.Sleep(200 * ms)
						if !statusOf(r).Logged {
							t.Fatalf("member %s stays without a Raft node", r.ID)
						}
					}
				}
			}
			heal()
		}
	})
}

func TestShortPauseCausesNoElection(t *testing.T) {
	t.Parallel()
	Simulate(t, ms, func(t *Simulation) {
		c, _ := StartClusterAndAccess(t, QueueSection("q"))
		leader := c.AwaitLeader()
		term := statusOf(leader).Term
		for range 5 {
			heal := t.Network.Block(simnet.Around(leader.ID))
			time.Sleep(350 * ms)
			heal()
			time.Sleep(2 * time.Second)
		}
		if got := statusOf(leader).Term; got != term {
			t.Errorf("the term has gone from %d to %d", term, got)
		}
	})
}

// Another leader has served the subscriber since, so the old messages would come late, or twice.
func TestFormerLeaderForgetsItsMessagesAfterAnotherEpoch(t *testing.T) {
	t.Parallel()
	Simulate(t, ms, func(t *Simulation) {
		c, access := StartClusterAndAccess(t, TopicSection("news"))
		r, first := access.Connect(t).Receiver("news", Subscriber), c.AwaitLeader()
		access.Publish("news", "old")
		heal := t.CutOff(first)
		time.Sleep(15 * time.Second)
		access.Publish("news", "new")
		heal()
		time.Sleep(15 * time.Second)
		c.MakeLeader(first)
		r.ExpectOnly("new")
	})
}

// The second leader opens its broker, but commits nothing. Afterwards both have kept a state in memory, and only the first has the message.
func TestLeadershipReturnsToTheLatestKeptState(t *testing.T) {
	t.Parallel()
	Simulate(t, ms, func(t *Simulation) {
		c, access := StartClusterAndAccess(t, TopicSection("news"))
		r, leader := access.Connect(t).Receiver("news", Subscriber), c.AwaitLeader()
		access.Publish("news", "kept")
		time.Sleep(3 * time.Second)
		reunite := func() {}
		for range 2 {
			former, epoch := leader, statusOf(leader).Holds
			heal := t.Network.Block(func(from, to string) bool {
				return (from == former.ID || to == former.ID) && from != access.ID && to != access.ID
			})
			reunite()
			for i := 0; statusOf(leader).Holds <= epoch; i++ {
				if i == 100_000 {
					t.Fatal("no other member opens an epoch")
				}
				leader = c.Members[i%len(c.Members)]
				time.Sleep(ms / 4)
			}
			reunite = c.Separate(t)
			heal()
			time.Sleep(2 * time.Second)
		}
		reunite()
		time.Sleep(15 * time.Second)
		r.ExpectOnly("kept")
	})
}
