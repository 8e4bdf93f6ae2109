package outages

import (
	"slices"
	"strings"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// In these tests the followers' disks are slow during a transfer of the leadership (QUEUE 9.6).

// A slowCluster has the queue "q" and the topic "news", and a watchdog that allows long writes.
type slowCluster struct {
	Cluster
	leader    *Router
	followers []*Router
	other     *Router // has another broker, and is not started
	access    *Router // has none, and is not started
}

func startSlowCluster(t *Simulation) *slowCluster {
	c := &slowCluster{Cluster: Cluster{T: t}}
	for _, id := range []string{"A", "B", "C"} {
		c.Members = append(c.Members, Interior(t, id, QueueSection("q"), TopicSection("news")).Join(c.Members...))
	}
	FormCluster(c.Members, Attributes{"watchdogInterval": 60})
	c.other = Interior(t, "Z", StoreSection(t), QueueSection("z")).Join(c.Members...)
	c.access = Interior(t, "X").Join(c.Members...)
	Start(c.Members...)
	c.leader = c.AwaitLeader()
	AwaitMesh(c.Members...)
	c.followers = slices.DeleteFunc(slices.Clone(c.Members), func(m *Router) bool { return m == c.leader })
	c.followers[0].Publish("q", "the leader is online")
	return c
}

// pauseDisks delays the next write of each follower, once the ledger is stored.
func (c *slowCluster) pauseDisks(d time.Duration) {
	time.Sleep(time.Second)
	for _, f := range c.followers {
		f.Process.(*SimProcess).Hiccup.Store(int64(d))
	}
}

func (c *slowCluster) transfer() error {
	return c.leader.Process.(*SimProcess).Cluster("broker").Transfer(c.followers[0].ID)
}

// The longer pause cancels the change. The temporary queue must not move to the other broker.
func TestSlowHandoverLosesNothing(t *testing.T) {
	t.Parallel()
	for _, pause := range []time.Duration{12 * time.Second, 35 * time.Second} {
		for name, change := range map[string]func(*slowCluster){
			"transfer": func(c *slowCluster) {
				c.expectError(c.transfer(), "has not finished")
				c.expectError(c.transfer(), "another transfer")
			},
			"stop": func(c *slowCluster) {
				c.expectError(c.followers[0].Process.(*SimProcess).Cluster("broker").As("").Stop(c.leader.ID), "has not finished")
			},
		} {
			Simulated(t, name+" "+pause.String(), func(t *Simulation) {
				c := startSlowCluster(t)
				s := c.followers[0].Connect(t)
				r := s.Receiver(s.Temporary("temporary-queue"))
				var bodies []string
				for i := range 20 {
					bodies = append(bodies, strings.Repeat("x", 1+42_000*i))
				}
				c.followers[0].Publish(r.Address, bodies...)
				Start(c.other)
				c.pauseDisks(pause)
				change(c)
				time.Sleep(pause) // the duration of the fault, in simulated time
				r.Grant(len(bodies))
				r.Expect(bodies...)
				leads := c.leader.Process.(*SimProcess).Cluster("broker").Status().Leader == c.leader.ID
				if leads != (pause > 30*time.Second) {
					t.Errorf("the leadership has stayed: %v", leads)
				}
			})
		}
	}
}

func (c *slowCluster) expectError(err error, text string) {
	c.T.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		c.T.Errorf("the request reports %v, want %q", err, text)
	}
}

// The request is made at a member that has stopped, and knows no leader.
func TestStopOfAllMembersWaitsForASlowHandover(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c := startSlowCluster(t)
		access := c.access
		Start(access)
		access.AwaitNeighbours(c.Members...)
		access.AwaitOnline(c.leader)
		s := access.Connect(t)
		r := s.Receiver(s.Temporary("temporary-queue"))
		bodies := slices.Repeat([]string{strings.Repeat("x", 800_000)}, 20)
		access.Publish(r.Address, bodies...)
		requester := c.followers[0].Process.(*SimProcess).Cluster("broker")
		if err := requester.As("").Stop(c.followers[0].ID); err != nil {
			t.Fatal(err)
		}
		c.pauseDisks(14 * time.Second)
		if err := requester.As("").StopAll(); err != nil {
			t.Fatal(err)
		}
		for _, m := range c.Members {
			m.Process.Terminate(t)
		}
		Start(c.Members...)
		r.Grant(len(bodies))
		r.Expect(bodies...)
	})
}

// The publish waits for the disks, because a durable subscription gets it too.
func TestHandoverIncludesASlowPublish(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c := startSlowCluster(t)
		s := c.followers[0].Connect(t)
		r, stored, p := s.Receiver("news", Subscriber), s.Receiver("news", DurableSubscriber("sub")), s.Sender(Named, "news")
		c.pauseDisks(7 * time.Second)
		p.Send(Durable("pending"))
		time.Sleep(100 * time.Millisecond)
		t.Log(c.transfer())
		stored.Fetch("pending")
		r.Fetch("pending")
	})
}

// Each write takes longer than Raft waits for the target's election.
func TestHandoverOutlastsATransferThatTimesOut(t *testing.T) {
	t.Parallel()
	for _, write := range []time.Duration{1500 * time.Millisecond, 4500 * time.Millisecond} {
		Simulated(t, write.String(), func(t *Simulation) {
			c := startSlowCluster(t)
			s := c.followers[0].Connect(t)
			r := s.Receiver(s.Temporary("temporary-queue"))
			c.followers[0].Publish(r.Address, "kept")
			c.pauseDisks(write)
			result := make(chan error, 1)
			go func() { result <- c.transfer() }()
			for range 9 {
				c.pauseDisks(write)
			}
			t.Log(<-result)
			time.Sleep(10 * time.Second)
			r.Fetch("kept")
		})
	}
}
