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

// TestOrderlyRestartsExcuseNothing restarts a single broker while messages with and without the durable flag are in flight, queued and
// unsettled (QUEUE 9.8). Each consumer gets all of them once, in order.
func TestOrderlyRestartsExcuseNothing(t *testing.T) {
	t.Parallel()
	restartUnderTraffic(t, 12, func(s *Simulation, host *Router) { host.Process.Terminate(s) })
}

// TestCrashExcusesOnlyItsLastSecond demands the same of a crash that follows the latest message by a second.
func TestCrashExcusesOnlyItsLastSecond(t *testing.T) {
	t.Parallel()
	restartUnderTraffic(t, 6, func(_ *Simulation, host *Router) {
		time.Sleep(time.Second)
		host.Process.Kill()
	})
}

func restartUnderTraffic(t *testing.T, seeds uint64, stop func(s *Simulation, host *Router)) {
	forEachSeed(t, seeds, func(t *testing.T, seed uint64) {
		random := rand.New(rand.NewPCG(seed, 0))
		Simulate(t, 5*time.Millisecond, func(s *Simulation) {
			s.DiskLatency = Pick(random, 0, 10*time.Millisecond)
			host, access := StartHostAndAccess(s, nil, TopicSection("news"), Section("queueTemplate", Attributes{"prefix": "jobs"}))
			session := access.Connect(s)
			consumers := []*Receiver{session.Receiver("q"), session.Receiver("jobs.1"), session.Receiver("news", DurableSubscriber("d"))}
			var senders []*Sender
			for _, c := range consumers {
				senders = append(senders, session.Sender(Pick(random, SenderKinds...), c.Address))
			}
			var inFlight []*Delivery
			sent := 0
			send := func() {
				for range 3 {
					for _, l := range senders {
						inFlight = append(inFlight, l.Send(Pick(random, Text, Text, Durable)(fmt.Sprint(sent))))
					}
					sent++
				}
			}
			const rounds = 3
			for round := range rounds {
				send()
				var held []*Delivery
				for _, c := range consumers {
					held = append(held, c.Fetch(fmt.Sprint(round)))
				}
				reset := Nothing
				if round == int(seed%rounds) { // the outcomes are lost, so the router must ask which messages are stored
					time.Sleep(time.Second)
					reset = s.LoseTraffic(host, access)
				}
				send()
				time.Sleep(UpTo(random, 30*time.Millisecond))
				stop(s, host)
				reset()
				Start(host)
				Accept(held...)
				for _, d := range inFlight {
					d.ExpectOutcome(amqp.CodeAccepted)
				}
			}
			for _, c := range consumers {
				c.Grant(sent)
				c.Expect(Numbers(rounds, sent)...)
				c.ExpectOnly()
			}
		})
	})
}

// TestCrashKeepsGroupAtNewConsumer crashes a single broker whose disk has stalled since before a consumer attached (QUEUE 9.6). The stored
// bound of QUEUE 9.5 already covers the group's messages. They reach one consumer only.
func TestCrashKeepsGroupAtNewConsumer(t *testing.T) {
	t.Parallel()
	Simulate(t, 5*time.Millisecond, func(s *Simulation) {
		host := Interior(s, "A", StoreSection(s), QueueSection("q"))
		access := Interior(s, "X").Join(host)
		far := Interior(s, "Y").Join(access) // its claims arrive after the other consumer has resumed
		Start(host, access, far)
		AwaitQueue(s, far.Clients, "q")
		session := access.Connect(s)
		sender := session.Sender(SenderKinds[0], "q")
		sender.Put(Durable("first"))
		for _, body := range Numbers(0, 3) {
			m := InGroup("g", body)
			m.Header = Durable(body).Header
			sender.Put(m)
		}
		older := session.Receiver("q")
		Accept(older.Fetch("first"))
		time.Sleep(time.Second)

		host.Process.(*SimProcess).Stalled.Store(true)
		newer := far.Connect(s).Receiver("q")
		newer.Grant(3)
		time.Sleep(time.Second)
		host.Process.Kill()
		older.Grant(3)
		Start(host)
		time.Sleep(time.Minute)

		if a, b := len(older.Unread()), len(newer.Unread()); min(a, b) != 0 || max(a, b) != 3 {
			s.Errorf("the consumers have %d and %d of the group's 3 messages", a, b)
		}
	})
}
