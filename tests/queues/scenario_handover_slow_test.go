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
}

func startSlowCluster(t *simulation) *slowCluster {
	c := &slowCluster{cluster: cluster{t: t}}
	for _, id := range []string{"A", "B", "C"} {
		c.members = append(c.members, interior(t, id, queueSection("q"), topicSection("news")).join(c.members...))
	}
	formCluster(c.members, attributes{"watchdogInterval": 60})
	c.other = interior(t, "Z", storeSection(t), queueSection("z")).join(c.members...)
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

// The pause cancels a small handover, and a large one has more time. The temporary queue must not move to the other broker.
func TestSlowHandoverLosesNothing(t *testing.T) {
	t.Parallel()
	for name, size := range map[string]int{"cancelled": 10, "completed": 800_000} {
		simulated(t, name, func(t *simulation) {
			c := startSlowCluster(t)
			s, bodies := c.followers[0].connect(t), slices.Repeat([]string{strings.Repeat("x", size)}, 20)
			r := s.receiver(s.temporary("temporary-queue"))
			c.followers[0].publish(r.address, bodies...)
			start(c.other)
			c.pauseDisks(12 * time.Second)
			for _, want := range []string{"has not finished", "another transfer"} {
				if err := c.transfer(); err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("the transfer reports %v, want %q", err, want)
				}
			}
			r.grant(len(bodies))
			r.expect(bodies...)
			if stays := c.awaitLeader() == c.leader; stays != (name == "cancelled") {
				t.Errorf("the leadership has stayed: %v", stays)
			}
		})
	}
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
