package queues

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// In these tests the followers' disks are slow during a transfer of the leadership (QUEUE 9.6).

// A slowCluster has the queue "q" and the topic "news", and a watchdog that allows long writes.
type slowCluster struct {
	cluster
	leader    *router
	followers []*router
	other     *router // has another broker, and is not started
	access    *router // has none, and is not started
}

func startSlowCluster(t *simulation) *slowCluster {
	c := &slowCluster{cluster: cluster{t: t}}
	for _, id := range []string{"A", "B", "C"} {
		c.members = append(c.members, interior(t, id, queueSection("q"), topicSection("news")).join(c.members...))
	}
	formCluster(c.members, attributes{"watchdogInterval": 60})
	c.other = interior(t, "Z", storeSection(t), queueSection("z")).join(c.members...)
	c.access = interior(t, "X").join(c.members...)
	start(c.members...)
	c.leader = c.awaitLeader()
	awaitMesh(c.members...)
	c.followers = slices.DeleteFunc(slices.Clone(c.members), func(m *router) bool { return m == c.leader })
	c.followers[0].publish("q", "the leader is online")
	return c
}

// pauseDisks delays the next write of each follower, once the ledger is stored.
func (c *slowCluster) pauseDisks(d time.Duration) {
	time.Sleep(time.Second)
	for _, f := range c.followers {
		f.process.(*simProcess).hiccup.Store(int64(d))
	}
}

func (c *slowCluster) transfer() error {
	return c.leader.process.(*simProcess).Cluster("broker").Transfer(c.followers[0].id)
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
				c.expectError(c.followers[0].process.(*simProcess).Cluster("broker").Stop(c.leader.id), "has not finished")
			},
		} {
			simulated(t, name+" "+pause.String(), func(t *simulation) {
				c := startSlowCluster(t)
				s := c.followers[0].connect(t)
				r := s.receiver(s.temporary("temporary-queue"))
				var bodies []string
				for i := range 20 {
					bodies = append(bodies, strings.Repeat("x", 1+42_000*i))
				}
				c.followers[0].publish(r.address, bodies...)
				start(c.other)
				c.pauseDisks(pause)
				change(c)
				time.Sleep(pause) // the duration of the fault, in simulated time
				r.grant(len(bodies))
				r.expect(bodies...)
				leads := c.leader.process.(*simProcess).Cluster("broker").Status().Leader == c.leader.id
				if leads != (pause > 30*time.Second) {
					t.Errorf("the leadership has stayed: %v", leads)
				}
			})
		}
	}
}

func (c *slowCluster) expectError(err error, text string) {
	c.t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		c.t.Errorf("the request reports %v, want %q", err, text)
	}
}

// The request is made at a member that has stopped, and knows no leader.
func TestStopOfAllMembersWaitsForASlowHandover(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		c := startSlowCluster(t)
		access := c.access
		start(access)
		access.awaitNeighbours(c.members...)
		access.awaitOnline(c.leader)
		s := access.connect(t)
		r := s.receiver(s.temporary("temporary-queue"))
		bodies := slices.Repeat([]string{strings.Repeat("x", 800_000)}, 20)
		access.publish(r.address, bodies...)
		requester := c.followers[0].process.(*simProcess).Cluster("broker")
		if err := requester.Stop(c.followers[0].id); err != nil {
			t.Fatal(err)
		}
		c.pauseDisks(14 * time.Second)
		if err := requester.StopAll(); err != nil {
			t.Fatal(err)
		}
		for _, m := range c.members {
			m.process.Terminate(t)
		}
		start(c.members...)
		r.grant(len(bodies))
		r.expect(bodies...)
	})
}

// The publish waits for the disks, because a durable subscription gets it too.
func TestHandoverIncludesASlowPublish(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		c := startSlowCluster(t)
		s := c.followers[0].connect(t)
		r, stored, p := s.receiver("news", subscriber), s.receiver("news", durableSubscriber("sub")), s.sender(named, "news")
		c.pauseDisks(7 * time.Second)
		p.send(durable("pending"))
		time.Sleep(100 * time.Millisecond)
		t.Log(c.transfer())
		stored.fetch("pending")
		r.fetch("pending")
	})
}

// Each write takes longer than Raft waits for the target's election.
func TestHandoverOutlastsATransferThatTimesOut(t *testing.T) {
	t.Parallel()
	for _, write := range []time.Duration{1500 * time.Millisecond, 4500 * time.Millisecond} {
		simulated(t, write.String(), func(t *simulation) {
			c := startSlowCluster(t)
			s := c.followers[0].connect(t)
			r := s.receiver(s.temporary("temporary-queue"))
			c.followers[0].publish(r.address, "kept")
			c.pauseDisks(write)
			result := make(chan error, 1)
			go func() { result <- c.transfer() }()
			for range 9 {
				c.pauseDisks(write)
			}
			t.Log(<-result)
			time.Sleep(10 * time.Second)
			r.fetch("kept")
		})
	}
}
