package sim

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// TestLostMajorityExcusesNothing separates the members of a cluster with unequal disks and clocks, while messages are in flight, queued and
// unsettled. No other member can lead meanwhile, so even temporary nodes get each message once, in order (QUEUE 13.5).
func TestLostMajorityExcusesNothing(t *testing.T) {
	t.Parallel()
	forEachSeed(t, 16, func(t *testing.T, seed uint64) {
		random := rand.New(rand.NewPCG(seed, 0))
		Simulate(t, Pick(random, time.Millisecond, 10*time.Millisecond), func(s *Simulation) {
			c, access := StartClusterAndAccess(s, TopicSection("news"), Section("queue", Attributes{"name": "q", "defaultTtl": 600_000}))
			for _, m := range c.Members {
				m.SyncTime.Store(int64(UpTo(random, 20*time.Millisecond)))
				m.Skew.Store(int64(UpTo(random, 2*time.Hour) - time.Hour))
			}
			time.Sleep(2 * time.Second)
			session := Pick(random, access, access, c.AwaitLeader()).Connect(s)
			consumers := []*Receiver{session.Receiver("q"), session.Receiver("news", Subscriber), session.Receiver(session.Temporary("temporary-queue"))}
			var senders []*Sender
			for _, r := range consumers {
				senders = append(senders, session.Sender(Pick(random, SenderKinds...), r.Address))
			}
			if Chance(random, 2) { // publishes then wait for a commit
				consumers = append(consumers, session.Receiver("news", DurableSubscriber("d")))
			}
			var inFlight []*Delivery
			sent := 0
			send := func(count int) {
				for range count {
					for _, l := range senders {
						inFlight = append(inFlight, l.Send(Pick(random, Text, Durable)(fmt.Sprint(sent))))
					}
					sent++
					time.Sleep(UpTo(random, 30*time.Millisecond))
				}
			}
			const rounds = 3
			for round := range rounds {
				send(3)
				var held []*Delivery
				for _, r := range consumers {
					held = append(held, r.Fetch(fmt.Sprint(round)))
				}
				send(3)
				time.AfterFunc(UpTo(random, 3*time.Second), c.Separate(s))
				early := random.IntN(50)
				send(early)
				Accept(held...)
				send(50 - early)
				for _, d := range inFlight {
					d.ExpectOutcome(amqp.CodeAccepted)
				}
				time.Sleep(5 * time.Second)
			}
			for _, r := range consumers {
				r.Grant(sent)
				r.Expect(Numbers(rounds, sent)...)
				r.ExpectOnly()
			}
		})
	})
}
