package sim

import (
	"math/rand/v2"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// TestRoamingSubscriberGetsNothingTwice moves a durable subscriber between routers at different distances from its broker. It closes
// cleanly each time, so no acknowledged message may return (QUEUE 9.9).
func TestRoamingSubscriberGetsNothingTwice(t *testing.T) {
	t.Parallel()
	forEachSeed(t, 6, func(t *testing.T, seed uint64) {
		random := rand.New(rand.NewPCG(seed, 0))
		Simulate(t, time.Millisecond, func(s *Simulation) {
			s.DiskLatency = Pick(random, 0, 10*time.Millisecond)
			var host, near *Router
			if seed%2 == 0 {
				host, near = StartHostAndAccess(s, nil, TopicSection("news"))
			} else {
				host, near = StartLeaderAndFollower(s, TopicSection("news"))
			}
			far := Edge(s, "far").Join(near)
			near.Reload()
			Start(far)
			AwaitTopic(s, far.Clients, "news")
			s.SlowDown(far, 20*time.Millisecond+UpTo(random, 200*time.Millisecond))
			producer := host.Connect(s).Sender(Named, "news")
			for round := range 12 {
				l := DialAs(s, Pick(random, host, near, far, far).Clients, "app").Session().Receiver("news", DurableSubscriber("d"))
				bodies := Numbers(3*round, 3*round+3)
				for _, body := range bodies {
					producer.Put(Pick(random, Text, Durable)(body))
				}
				l.Grant(10)
				Accept(l.Expect(bodies...)...)
				Pick(random, l.Suspend, l.Session.End, l.Conn.Close)()
			}
		})
	})
}
