package delivery

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// The tests in this file cover the hard limit of QUEUE 3.5.

const smallShard, largeShard = 5, 40

func hardLimitSection(maxCount int) string {
	return Section("queue", Attributes{"name": "q", "maxCount": maxCount, "flowStopCount": 0})
}

// withHardLimitShards runs a test with an anonymous sender to a queue of two shards, at the router of the small shard and at a router
// whose broker links are relayed.
func withHardLimitShards(t *testing.T, test func(t *Simulation, s *Sender, large *Router)) {
	t.Parallel()
	for _, at := range []string{"A", "C"} {
		Simulated(t, at, func(t *Simulation) {
			a := Interior(t, "A", hardLimitSection(smallShard), QueueSection("atA"))
			b := Interior(t, "B", hardLimitSection(largeShard), QueueSection("atB")).Join(a)
			c := Interior(t, "C").Join(a)
			Start(a, b, c)
			access := map[string]*Router{"A": a, "C": c}[at]
			AwaitQueue(t, access.Clients, "atA")
			AwaitQueue(t, access.Clients, "atB")
			test(t, access.Connect(t).Sender(Anonymous, "q"), b)
		})
	}
}

func TestHardLimitAppliesOnlyWhenAllShardsAreFull(t *testing.T) {
	withHardLimitShards(t, func(t *Simulation, s *Sender, large *Router) {
		for i := range smallShard + largeShard {
			s.Send(Number(i)).ExpectOutcome(amqp.CodeAccepted)
		}
		for i := range 600 { // more than the credit of the links
			s.Send(Number(i)).ExpectOutcome(amqp.CodeRejected)
		}
		Accept(large.Connect(t).Receiver("q").Drain(100)...)
		large.Agent(t).Await("queue", "q", Attributes{"msgDepth": 0})
		s.Session.Sender(Named, "atB").Put(Number(0)) // a round trip
		for i := range largeShard {
			s.Send(Number(i)).ExpectOutcome(amqp.CodeAccepted)
		}
	})
}

func TestBurstFillsAllShardsAndGetsItsOutcomes(t *testing.T) {
	withHardLimitShards(t, func(t *Simulation, s *Sender, _ *Router) {
		var sent []*Delivery
		for i := range 200 {
			sent = append(sent, s.Send(Number(i)))
		}
		accepted := 0
		for _, d := range sent {
			if d.Outcome().Code == amqp.CodeAccepted {
				accepted++
			}
		}
		if want := smallShard + largeShard; accepted != want {
			t.Errorf("%d messages were accepted, want %d", accepted, want)
		}
	})
}

func TestBurstInOneReadUsesTheSpaceOfAllShards(t *testing.T) {
	withHardLimitShards(t, func(t *Simulation, s *Sender, _ *Router) {
		s.Put(Number(0))
		time.Sleep(time.Second) // all broker links attach
		s.PutInOneWrite(smallShard + largeShard - 1)
	})
}

// The burst exceeds what is left of the credit of the shard without a limit.
func TestBurstStaysWithAShardThatRenewsItsCredit(t *testing.T) {
	t.Parallel()
	limited := Section("queue", Attributes{"name": "q", "maxCount": smallShard})
	for name, tc := range map[string]struct {
		own, other string
		cutOff     bool
	}{
		"the own shard is paused":    {own: limited, other: QueueSection("q")},
		"the other shard is small":   {own: QueueSection("q"), other: limited},
		"the other shard is cut off": {own: QueueSection("q"), other: QueueSection("q"), cutOff: true},
	} {
		Simulated(t, name, func(t *Simulation) {
			a := Interior(t, "A", tc.own)
			b := Interior(t, "B", tc.other, QueueSection("atB")).Join(a)
			Start(a, b)
			AwaitQueue(t, a.Clients, "atB")
			if tc.cutOff {
				t.Cleanup(t.Network.Block(simnet.Between("A", "B")))
			}
			s := a.Connect(t).Sender(Anonymous, "q")
			s.AwaitCredit()
			s.Send(Number(0))
			time.Sleep(100 * time.Millisecond)
			for i := range 100 {
				s.Put(Number(i))
			}
			began := time.Now()
			s.PutInOneWrite(200)
			if took := time.Since(began); took > time.Second {
				t.Errorf("the burst took %v of simulated time", took)
			}
		})
	}
}

func TestFullShardLosesNoPresettledMessage(t *testing.T) {
	withHardLimitShards(t, func(t *Simulation, s *Sender, large *Router) {
		for i := range largeShard {
			s.Send(Number(i), Presettled)
		}
		consumer := large.Connect(t).Receiver("q")
		for range largeShard {
			consumer.Grant(1)
			Accept(consumer.Receive(1)...)
		}
	})
}

func TestClosingSenderLosesNoMessageAtAFullShard(t *testing.T) {
	t.Parallel()
	for _, small := range []string{"A", "B"} {
		for _, at := range []string{"A", "C"} {
			Simulated(t, "small shard at "+small+", sender at "+at, func(t *Simulation) {
				maxCount := map[string]int{"A": 1000, "B": 1000}
				maxCount[small] = smallShard
				a := Interior(t, "A", hardLimitSection(maxCount["A"]), QueueSection("atA"))
				b := Interior(t, "B", hardLimitSection(maxCount["B"]), QueueSection("atB")).Join(a)
				c := Interior(t, "C").Join(a)
				Start(a, b, c)
				access := map[string]*Router{"A": a, "C": c}[at]
				AwaitQueue(t, access.Clients, "atA")
				AwaitQueue(t, access.Clients, "atB")
				s := access.Connect(t).Sender(Anonymous, "q")
				const count = 100
				for i := range count {
					s.Send(Number(i), Presettled)
				}
				time.Sleep(time.Second)
				s.Conn.Close()
				time.Sleep(time.Second)

				consumer := a.Connect(t).Receiver("q")
				for range count {
					consumer.Grant(1)
					Accept(consumer.Receive(1)...)
				}
			})
		}
	}
}

// The messages that wait for the small shard were sent while the large one had space, and their sender could not learn of a refusal.
func TestWaitingPresettledMessagesOutliveTheOtherShard(t *testing.T) {
	t.Parallel()
	for _, at := range []string{"A", "C"} {
		Simulated(t, at, func(t *Simulation) {
			const count = 100
			a := Interior(t, "A", hardLimitSection(smallShard), QueueSection("atA"))
			b := Interior(t, "B", hardLimitSection(count), QueueSection("atB"), StoreSection(t)).Join(a)
			c := Interior(t, "C").Join(a, b)
			Start(a, b, c)
			access := map[string]*Router{"A": a, "C": c}[at]
			AwaitQueue(t, access.Clients, "atA")
			AwaitQueue(t, access.Clients, "atB")
			sendBurst(t, access, count)
			b.Process.Terminate(t)
			time.Sleep(15 * time.Second)
			Start(b)

			consumer := a.Connect(t).Receiver("q")
			for range count {
				consumer.Grant(1)
				Accept(consumer.Receive(1)...)
			}
		})
	}
}

// The senders have left before the first report of the limit arrives.
func TestHardLimitAppliesToSendersThatLeaveAtOnce(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		shards int
		delay  time.Duration // to shard A
	}{"one shard": {1, 0}, "two shards": {2, 0}, "a slow shard": {2, 1200 * time.Millisecond}} {
		Simulated(t, name, func(t *Simulation) {
			shards := tc.shards
			c := Interior(t, "C")
			var hosts []*Router
			for _, id := range []string{"A", "B"}[:shards] {
				hosts = append(hosts, Interior(t, id, hardLimitSection(smallShard), QueueSection("at"+id)).Join(c))
			}
			Start(append(hosts, c)...)
			for _, host := range hosts {
				AwaitQueue(t, c.Clients, "at"+host.ID)
			}
			filler := c.Connect(t).Sender(Anonymous, "q")
			for i := range shards * smallShard {
				filler.Put(Number(i))
			}
			endDelay := t.Network.Delay(simnet.Between("A", "C"), tc.delay)
			for range 20 {
				s := c.Connect(t).Sender(Anonymous, "q")
				s.AwaitCredit()
				if tc.delay > 0 { // the other shard reports first
					s.Send(Number(0), Presettled)
					time.Sleep(20 * time.Millisecond)
				}
				s.Conn.Batch(func() {
					for i := range 50 {
						s.Send(Number(i), Presettled)
					}
				})
				s.Conn.Close()
			}
			time.Sleep(10 * time.Second)
			endDelay()
			consumer := c.Connect(t).Receiver("q")
			for range shards * smallShard {
				consumer.Grant(1)
				Accept(consumer.Receive(1)...)
			}
			time.Sleep(time.Second)
			if extra := consumer.Drain(100); len(extra) > 0 {
				t.Errorf("%d messages above the limit were kept", len(extra))
			}
		})
	}
}

// During the handover, a follower's router knows both leaders as online.
func TestHardLimitOutlastsAnOrderlyStopOfTheLeader(t *testing.T) {
	t.Parallel()
	for follower := 1; follower < 3; follower++ {
		Simulated(t, fmt.Sprint(follower), func(t *Simulation) {
			c := NewCluster(t, []string{hardLimitSection(smallShard)})
			Start(c.Members...)
			leader := c.AwaitLeader()
			access := c.Members[(slices.Index(c.Members, leader)+follower)%3]
			AwaitQueue(t, access.Clients, "q")
			s := access.Connect(t).Sender(Anonymous, "q")
			for i := range smallShard {
				s.Put(Durable(fmt.Sprint(i)))
			}
			go leader.Process.Terminate(t)
			for range 3000 {
				time.Sleep(time.Millisecond)
				if Locked(s.Conn, s.Credit) > 0 {
					s.Send(Durable("over"), Presettled)
				}
			}
			time.Sleep(15 * time.Second) // the former leader counts as a shard for 30 s
			s.Send(Durable("over")).ExpectOutcome(amqp.CodeRejected)
		})
	}
}

// The followers of a cluster have the queue and are offline, as a shard is in an outage.
func TestHardLimitInACluster(t *testing.T) {
	t.Parallel()
	for _, event := range []string{"none", "kill", "isolation"} {
		Simulated(t, event, func(t *Simulation) {
			c := NewCluster(t, []string{hardLimitSection(smallShard)})
			access := Interior(t, "X").Join(c.Members...)
			Start(append(slices.Clone(c.Members), access)...)
			leader := c.AwaitLeader()
			AwaitQueue(t, access.Clients, "q")
			s := access.Connect(t).Sender(Anonymous, "q")
			for i := range smallShard {
				s.Put(Durable(fmt.Sprint(i)))
			}
			switch event {
			case "kill":
				c.FailOver()
			case "isolation": // the routers know two leaders for a moment
				t.Cleanup(t.Network.Block(simnet.Around(leader.ID)))
			}
			for range 20 { // the sender stays busy, which keeps its broker links
				time.Sleep(time.Second)
				s.Send(Durable("over"), Presettled)
			}
			s.Send(Durable("over")).ExpectOutcome(amqp.CodeRejected)
		})
	}
}

// A router of 1.19 passes no report on, and aborts when it gets the flow with which a sender would answer one.
func TestRouterSendsNoLimitPropertyBeforeAReport(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		var flows atomic.Int64
		t.Network.Observe(func(b []byte) { flows.Add(int64(strings.Count(string(b), "qd.full"))) })
		a := Interior(t, "A", hardLimitSection(smallShard))
		c := Interior(t, "C").Join(a)
		Start(a, c)
		AwaitQueue(t, c.Clients, "q")
		s := c.Connect(t).Sender(Anonymous, "q")
		for i := range smallShard - 1 {
			s.Put(Number(i))
		}
		if n := flows.Load(); n > 0 {
			t.Errorf("%d flows had the property before the queue was full", n)
		}
		s.Put(Number(0))
		s.Send(Number(0)).ExpectOutcome(amqp.CodeRejected)
		if flows.Load() == 0 {
			t.Error("no flow had the property at the limit")
		}
	})
}

func TestIdleSendersAddNoTrafficAtTheHardLimit(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const senders, messages, maxBytesEach = 500, 50, 1000
		var bytes atomic.Int64
		t.Network.Observe(func(b []byte) { bytes.Add(int64(len(b))) })
		a := Interior(t, "A", hardLimitSection(senders))
		c := Interior(t, "C").Join(a)
		Start(a, c)
		AwaitQueue(t, c.Clients, "q")
		client := c.Connect(t)
		var s *Sender
		for i := range senders {
			s = client.Sender(Anonymous, "q", func(a *amqp.Attach) { a.Name = fmt.Sprint("s", i) })
			s.Put(Number(i))
		}
		s.Send(Number(0)).ExpectOutcome(amqp.CodeRejected)
		consumer := client.Receiver("q")
		exchange := func() {
			consumer.Grant(1)
			Accept(consumer.Receive(1)...)
			time.Sleep(10 * time.Millisecond)
			s.Put(Number(0))
			time.Sleep(10 * time.Millisecond)
		}
		exchange() // it ends the report to every sender
		before := bytes.Load()
		for range messages {
			exchange()
		}
		if each := (bytes.Load() - before) / messages; each > maxBytesEach {
			t.Errorf("a message took %d bytes on the network, want at most %d", each, maxBytesEach)
		}
	})
}

// The shards become full again while a sender is idle, so that neither reports it to that sender.
func TestHardLimitAppliesToASenderThatWasIdle(t *testing.T) {
	for _, pause := range []time.Duration{0, 3 * time.Second} {
		t.Run(pause.String(), func(t *testing.T) {
			withHardLimitShards(t, func(t *Simulation, idle *Sender, large *Router) {
				for i := range smallShard + largeShard {
					idle.Put(Number(i))
				}
				consumer := large.Connect(t).Receiver("q")
				for range smallShard + largeShard {
					consumer.Grant(1)
					Accept(consumer.Receive(1)...)
				}
				time.Sleep(100 * time.Millisecond)
				busy := large.Connect(t).Sender(Anonymous, "q")
				for i := range smallShard + largeShard {
					busy.Put(Number(i))
				}
				time.Sleep(pause)
				idle.Send(Number(0)).ExpectOutcome(amqp.CodeRejected)
			})
		})
	}
}

// sendBurst sends presettled messages in one write, and returns their sender. The router spreads them over all shards before it knows
// how much space those have, so some wait for the small one.
func sendBurst(t *Simulation, r *Router, count int) *Sender {
	s := r.Connect(t).Sender(Anonymous, "q")
	s.AwaitCredit()
	s.Conn.Batch(func() {
		for i := range count {
			s.Send(Durable(fmt.Sprint(i)), Presettled)
		}
	})
	time.Sleep(time.Second)
	links := r.Query(t, "router.link", "undeliveredCount")
	if !slices.ContainsFunc(links, func(row Attributes) bool { return rig.Number(row["undeliveredCount"]) > 0 }) {
		t.Fatal("no message waits for the small shard")
	}
	return s
}

// The router no longer follows the shards for a sender that has left, so it cannot tell one long outage from two short ones.
func TestMessagesOfAClosedSenderOutliveTheOtherShard(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const count = 100
		a := Interior(t, "A", hardLimitSection(smallShard))
		b := Interior(t, "B", hardLimitSection(count), QueueSection("atB"), StoreSection(t)).Join(a)
		Start(a, b)
		AwaitQueue(t, a.Clients, "atB")
		s := sendBurst(t, a, count)
		b.Process.Terminate(t)
		time.Sleep(time.Second)
		s.Conn.Close()
		time.Sleep(time.Minute)
		Start(b)

		consumer := a.Connect(t).Receiver("q")
		for range count {
			consumer.Grant(1)
			Accept(consumer.Receive(1)...)
		}
	})
}

// QUEUE 9.3
func TestPausedShardKeepsNoLinkOfAClosedSenderAtAnother(t *testing.T) {
	t.Parallel()
	for _, then := range []string{"emptied", "lost"} {
		Simulated(t, then, func(t *Simulation) {
			a := Interior(t, "A", Section("queue", Attributes{"name": "q", "maxCount": smallShard}))
			b := Interior(t, "B", QueueSection("q"), QueueSection("atB")).Join(a)
			c := Interior(t, "C").Join(a).Join(b)
			Start(a, b, c)
			at := map[string]*Router{"emptied": a, "lost": c}[then]
			AwaitQueue(t, at.Clients, "atB")
			time.Sleep(10 * time.Second)
			sendBurst(t, at, 100).Conn.Close()
			b.Agent(t).Await("queue", "q", Attributes{"producerCount": 0})
			want := 100
			if then == "lost" { // the messages that have waited for A need the link again
				KillAndWait(a)
				want -= smallShard
			}
			in := at.Connect(t).Receiver("q")
			in.AcceptAll()
			in.Receive(want)
			if then == "emptied" {
				a.Agent(t).Await("queue", "q", Attributes{"producerCount": 0})
			}
			b.Agent(t).Await("queue", "q", Attributes{"producerCount": 0})
		})
	}
}

// QUEUE 3.3: the queue renews its offer only when half of it is used, and a presettled message has no outcome that would bring credit.
func TestPresettledSenderGetsRationedCreditBack(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		listener Attributes
		ballast  int // incomplete messages that take memory
	}{
		"linkCapacity 1":   {listener: Attributes{"linkCapacity": 1}},
		"linkCapacity 100": {listener: Attributes{"linkCapacity": 100}},
		"scarce memory":    {ballast: 12},
	} {
		Simulated(t, name, func(t *Simulation) {
			r := Standalone(t, QueueSection("q"), QueueSection("other"))
			r.Settings = Attributes{"messageMemory": "16M"}
			port := r.Listen(tt.listener)
			Start(r)
			for range tt.ballast {
				r.Connect(t).Sender(Named, "other").Prepare(Text(LargeBody(500_000))).SendUpTo(400_000)
			}
			SendPresettled(Dial(t, port).Session().Sender(Named, "q"), 600)
			in := r.Connect(t).Receiver("q")
			in.AcceptAll()
			in.Expect(Numbers(0, 600)...)
		})
	}
}
