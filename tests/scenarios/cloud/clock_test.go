package cloud

import (
	"fmt"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

func TestChangeOfLeaderKeepsTheTime(t *testing.T) {
	t.Parallel()
	for _, skew := range []time.Duration{10 * time.Minute, -10 * time.Minute} {
		Simulated(t, fmt.Sprint(skew), func(t *Simulation) {
			c, access := StartClusterAndAccess(t, Section("queue", Attributes{"name": "q", "defaultTtl": 30_000}), TopicSection("news"))
			wrong := c.Followers(c.AwaitLeader())[0]
			wrong.Skew.Store(int64(skew))
			subscriber := access.Connect(t).Receiver("news", Subscriber)
			access.Publish("news", "handed over")
			access.Publish("q", "before")
			c.MakeLeader(wrong)
			subscriber.ExpectOnly("handed over")
			access.Publish("q", "during")
			agent := c.FailOver().Agent(t)
			time.Sleep(5 * time.Second)
			agent.Await("queue", "q", Attributes{"msgDepth": 2})
			time.Sleep(30 * time.Second)
			access.Connect(t).Receiver("q").ExpectOnly()
		})
	}
}

// Two wrong clocks move the cluster's time.
func TestHandoverDoesNotDependOnClocks(t *testing.T) {
	t.Parallel()
	Simulate(t, ms, func(t *Simulation) {
		c, access := StartClusterAndAccess(t, TopicSection("news"))
		subscriber := access.Connect(t).Receiver("news", Subscriber)
		access.Publish("news", "handed over")
		leader := setSyncs(c, 100*ms, 100*ms)
		time.AfterFunc(500*ms, func() {
			for _, r := range c.Members {
				r.Skew.Store(int64(time.Hour))
			}
		})
		c.MakeLeader(c.Followers(leader)[0])
		subscriber.ExpectOnly("handed over")
	})
}
