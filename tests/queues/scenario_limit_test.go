package queues

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/simnet"
)

// The tests in this file cover the hard limit of QUEUE 3.5.

const smallShard, largeShard = 5, 40

func hardLimitSection(maxCount int) string {
	return section("queue", attributes{"name": "q", "maxCount": maxCount, "flowStopCount": 0})
}

// withHardLimitShards runs a test with an anonymous sender to a queue of two shards, at the router of the small shard and at a router
// whose broker links are relayed.
func withHardLimitShards(t *testing.T, test func(t *simulation, s *sender, large *router)) {
	t.Parallel()
	for _, at := range []string{"A", "C"} {
		simulated(t, at, func(t *simulation) {
			a := interior(t, "A", hardLimitSection(smallShard), queueSection("atA"))
			b := interior(t, "B", hardLimitSection(largeShard), queueSection("atB")).join(a)
			c := interior(t, "C").join(a)
			start(a, b, c)
			access := map[string]*router{"A": a, "C": c}[at]
			awaitQueue(t, access.clients, "atA")
			awaitQueue(t, access.clients, "atB")
			test(t, access.connect(t).sender(anonymous, "q"), b)
		})
	}
}

func TestHardLimitAppliesOnlyWhenAllShardsAreFull(t *testing.T) {
	withHardLimitShards(t, func(t *simulation, s *sender, large *router) {
		for i := range smallShard + largeShard {
			s.send(number(i)).expectOutcome(amqp.CodeAccepted)
		}
		for i := range 600 { // more than the credit of the links
			s.send(number(i)).expectOutcome(amqp.CodeRejected)
		}
		accept(large.connect(t).receiver("q").drain(100)...)
		large.agent(t).await("queue", "q", attributes{"msgDepth": 0})
		s.session.sender(named, "atB").put(number(0)) // a round trip
		for i := range largeShard {
			s.send(number(i)).expectOutcome(amqp.CodeAccepted)
		}
	})
}

func TestBurstFillsAllShardsAndGetsItsOutcomes(t *testing.T) {
	withHardLimitShards(t, func(t *simulation, s *sender, _ *router) {
		var sent []*delivery
		for i := range 200 {
			sent = append(sent, s.send(number(i)))
		}
		accepted := 0
		for _, d := range sent {
			if d.outcome().code == amqp.CodeAccepted {
				accepted++
			}
		}
		if want := smallShard + largeShard; accepted != want {
			t.Errorf("%d messages were accepted, want %d", accepted, want)
		}
	})
}

func TestBurstInOneReadUsesTheSpaceOfAllShards(t *testing.T) {
	withHardLimitShards(t, func(t *simulation, s *sender, _ *router) {
		s.put(number(0))
		time.Sleep(time.Second) // all broker links attach
		s.putInOneWrite(smallShard + largeShard - 1)
	})
}

// The burst exceeds what is left of the credit of the shard without a limit.
func TestBurstStaysWithAShardThatRenewsItsCredit(t *testing.T) {
	t.Parallel()
	limited := section("queue", attributes{"name": "q", "maxCount": smallShard})
	for name, tc := range map[string]struct {
		own, other string
		cutOff     bool
	}{
		"the own shard is paused":    {own: limited, other: queueSection("q")},
		"the other shard is small":   {own: queueSection("q"), other: limited},
		"the other shard is cut off": {own: queueSection("q"), other: queueSection("q"), cutOff: true},
	} {
		simulated(t, name, func(t *simulation) {
			a := interior(t, "A", tc.own)
			b := interior(t, "B", tc.other, queueSection("atB")).join(a)
			start(a, b)
			awaitQueue(t, a.clients, "atB")
			if tc.cutOff {
				t.Cleanup(t.network.Block(simnet.Between("A", "B")))
			}
			s := a.connect(t).sender(anonymous, "q")
			s.awaitCredit()
			s.send(number(0))
			time.Sleep(100 * time.Millisecond)
			for i := range 100 {
				s.put(number(i))
			}
			began := time.Now()
			s.putInOneWrite(200)
			if took := time.Since(began); took > time.Second {
				t.Errorf("the burst took %v of simulated time", took)
			}
		})
	}
}

// putInOneWrite sends messages that the router reads at once, and waits until all of them are accepted.
func (s *sender) putInOneWrite(count int) {
	s.t.Helper()
	var sent []*delivery
	s.conn.batch(func() {
		for i := range count {
			sent = append(sent, s.send(number(i)))
		}
	})
	for _, d := range sent {
		d.expectOutcome(amqp.CodeAccepted)
	}
}

func TestFullShardLosesNoPresettledMessage(t *testing.T) {
	withHardLimitShards(t, func(t *simulation, s *sender, large *router) {
		for i := range largeShard {
			s.send(number(i), presettled)
		}
		consumer := large.connect(t).receiver("q")
		for range largeShard {
			consumer.grant(1)
			accept(consumer.receive(1)...)
		}
	})
}

func TestClosingSenderLosesNoMessageAtAFullShard(t *testing.T) {
	t.Parallel()
	for _, small := range []string{"A", "B"} {
		for _, at := range []string{"A", "C"} {
			simulated(t, "small shard at "+small+", sender at "+at, func(t *simulation) {
				maxCount := map[string]int{"A": 1000, "B": 1000}
				maxCount[small] = smallShard
				a := interior(t, "A", hardLimitSection(maxCount["A"]), queueSection("atA"))
				b := interior(t, "B", hardLimitSection(maxCount["B"]), queueSection("atB")).join(a)
				c := interior(t, "C").join(a)
				start(a, b, c)
				access := map[string]*router{"A": a, "C": c}[at]
				awaitQueue(t, access.clients, "atA")
				awaitQueue(t, access.clients, "atB")
				s := access.connect(t).sender(anonymous, "q")
				const count = 100
				for i := range count {
					s.send(number(i), presettled)
				}
				time.Sleep(time.Second)
				s.conn.close()
				time.Sleep(time.Second)

				consumer := a.connect(t).receiver("q")
				for range count {
					consumer.grant(1)
					accept(consumer.receive(1)...)
				}
			})
		}
	}
}

// The messages that wait for the small shard were sent while the large one had space, and their sender could not learn of a refusal.
func TestWaitingPresettledMessagesOutliveTheOtherShard(t *testing.T) {
	t.Parallel()
	for _, at := range []string{"A", "C"} {
		simulated(t, at, func(t *simulation) {
			const count = 100
			a := interior(t, "A", hardLimitSection(smallShard), queueSection("atA"))
			b := interior(t, "B", hardLimitSection(count), queueSection("atB"), storeSection(t)).join(a)
			c := interior(t, "C").join(a, b)
			start(a, b, c)
			access := map[string]*router{"A": a, "C": c}[at]
			awaitQueue(t, access.clients, "atA")
			awaitQueue(t, access.clients, "atB")
			sendBurst(t, access, count)
			b.process.Terminate(t)
			time.Sleep(15 * time.Second)
			start(b)

			consumer := a.connect(t).receiver("q")
			for range count {
				consumer.grant(1)
				accept(consumer.receive(1)...)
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
		simulated(t, name, func(t *simulation) {
			shards := tc.shards
			c := interior(t, "C")
			var hosts []*router
			for _, id := range []string{"A", "B"}[:shards] {
				hosts = append(hosts, interior(t, id, hardLimitSection(smallShard), queueSection("at"+id)).join(c))
			}
			start(append(hosts, c)...)
			for _, host := range hosts {
				awaitQueue(t, c.clients, "at"+host.id)
			}
			filler := c.connect(t).sender(anonymous, "q")
			for i := range shards * smallShard {
				filler.put(number(i))
			}
			endDelay := t.network.Delay(simnet.Between("A", "C"), tc.delay)
			for range 20 {
				s := c.connect(t).sender(anonymous, "q")
				s.awaitCredit()
				if tc.delay > 0 { // the other shard reports first
					s.send(number(0), presettled)
					time.Sleep(20 * time.Millisecond)
				}
				s.conn.batch(func() {
					for i := range 50 {
						s.send(number(i), presettled)
					}
				})
				s.conn.close()
			}
			time.Sleep(10 * time.Second)
			endDelay()
			consumer := c.connect(t).receiver("q")
			for range shards * smallShard {
				consumer.grant(1)
				accept(consumer.receive(1)...)
			}
			time.Sleep(time.Second)
			if extra := consumer.drain(100); len(extra) > 0 {
				t.Errorf("%d messages above the limit were kept", len(extra))
			}
		})
	}
}

// During the handover, a follower's router knows both leaders as online.
func TestHardLimitOutlastsAnOrderlyStopOfTheLeader(t *testing.T) {
	t.Parallel()
	for follower := 1; follower < 3; follower++ {
		simulated(t, fmt.Sprint(follower), func(t *simulation) {
			c := newCluster(t, []string{hardLimitSection(smallShard)})
			start(c.members...)
			leader := c.awaitLeader()
			access := c.members[(slices.Index(c.members, leader)+follower)%3]
			awaitQueue(t, access.clients, "q")
			s := access.connect(t).sender(anonymous, "q")
			for i := range smallShard {
				s.put(durable(fmt.Sprint(i)))
			}
			go leader.process.Terminate(t)
			for range 3000 {
				time.Sleep(time.Millisecond)
				if locked(s.conn, s.credit) > 0 {
					s.send(durable("over"), presettled)
				}
			}
			time.Sleep(15 * time.Second) // the former leader counts as a shard for 30 s
			s.send(durable("over")).expectOutcome(amqp.CodeRejected)
		})
	}
}

// The followers of a cluster have the queue and are offline, as a shard is in an outage.
func TestHardLimitInACluster(t *testing.T) {
	t.Parallel()
	for _, event := range []string{"none", "kill", "isolation"} {
		simulated(t, event, func(t *simulation) {
			c := newCluster(t, []string{hardLimitSection(smallShard)})
			access := interior(t, "X").join(c.members...)
			start(append(slices.Clone(c.members), access)...)
			leader := c.awaitLeader()
			awaitQueue(t, access.clients, "q")
			s := access.connect(t).sender(anonymous, "q")
			for i := range smallShard {
				s.put(durable(fmt.Sprint(i)))
			}
			switch event {
			case "kill":
				c.failOver()
			case "isolation": // the routers know two leaders for a moment
				t.Cleanup(t.network.Block(simnet.Around(leader.id)))
			}
			for range 20 { // the sender stays busy, which keeps its broker links
				time.Sleep(time.Second)
				s.send(durable("over"), presettled)
			}
			s.send(durable("over")).expectOutcome(amqp.CodeRejected)
		})
	}
}

// A router of 1.19 passes no report on, and aborts when it gets the flow with which a sender would answer one.
func TestRouterSendsNoLimitPropertyBeforeAReport(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		var flows atomic.Int64
		t.network.Observe(func(b []byte) { flows.Add(int64(strings.Count(string(b), "qd.full"))) })
		a := interior(t, "A", hardLimitSection(smallShard))
		c := interior(t, "C").join(a)
		start(a, c)
		awaitQueue(t, c.clients, "q")
		s := c.connect(t).sender(anonymous, "q")
		for i := range smallShard - 1 {
			s.put(number(i))
		}
		if n := flows.Load(); n > 0 {
			t.Errorf("%d flows had the property before the queue was full", n)
		}
		s.put(number(0))
		s.send(number(0)).expectOutcome(amqp.CodeRejected)
		if flows.Load() == 0 {
			t.Error("no flow had the property at the limit")
		}
	})
}

func TestIdleSendersAddNoTrafficAtTheHardLimit(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		const senders, messages, maxBytesEach = 500, 50, 1000
		var bytes atomic.Int64
		t.network.Observe(func(b []byte) { bytes.Add(int64(len(b))) })
		a := interior(t, "A", hardLimitSection(senders))
		c := interior(t, "C").join(a)
		start(a, c)
		awaitQueue(t, c.clients, "q")
		client := c.connect(t)
		var s *sender
		for i := range senders {
			s = client.sender(anonymous, "q", func(a *amqp.Attach) { a.Name = fmt.Sprint("s", i) })
			s.put(number(i))
		}
		s.send(number(0)).expectOutcome(amqp.CodeRejected)
		consumer := client.receiver("q")
		exchange := func() {
			consumer.grant(1)
			accept(consumer.receive(1)...)
			time.Sleep(10 * time.Millisecond)
			s.put(number(0))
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
			withHardLimitShards(t, func(t *simulation, idle *sender, large *router) {
				for i := range smallShard + largeShard {
					idle.put(number(i))
				}
				consumer := large.connect(t).receiver("q")
				for range smallShard + largeShard {
					consumer.grant(1)
					accept(consumer.receive(1)...)
				}
				time.Sleep(100 * time.Millisecond)
				busy := large.connect(t).sender(anonymous, "q")
				for i := range smallShard + largeShard {
					busy.put(number(i))
				}
				time.Sleep(pause)
				idle.send(number(0)).expectOutcome(amqp.CodeRejected)
			})
		})
	}
}

// sendBurst sends presettled messages in one write, and returns their sender. The router spreads them over all shards before it knows
// how much space those have, so some wait for the small one.
func sendBurst(t *simulation, r *router, count int) *sender {
	s := r.connect(t).sender(anonymous, "q")
	s.awaitCredit()
	s.conn.batch(func() {
		for i := range count {
			s.send(durable(fmt.Sprint(i)), presettled)
		}
	})
	time.Sleep(time.Second)
	links := r.query(t, "router.link", "undeliveredCount")
	if !slices.ContainsFunc(links, func(row attributes) bool { return rig.Number(row["undeliveredCount"]) > 0 }) {
		t.Fatal("no message waits for the small shard")
	}
	return s
}

// The router no longer follows the shards for a sender that has left, so it cannot tell one long outage from two short ones.
func TestMessagesOfAClosedSenderOutliveTheOtherShard(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		const count = 100
		a := interior(t, "A", hardLimitSection(smallShard))
		b := interior(t, "B", hardLimitSection(count), queueSection("atB"), storeSection(t)).join(a)
		start(a, b)
		awaitQueue(t, a.clients, "atB")
		s := sendBurst(t, a, count)
		b.process.Terminate(t)
		time.Sleep(time.Second)
		s.conn.close()
		time.Sleep(time.Minute)
		start(b)

		consumer := a.connect(t).receiver("q")
		for range count {
			consumer.grant(1)
			accept(consumer.receive(1)...)
		}
	})
}

func TestPausedShardKeepsNoLinkOfAClosedSenderAtAnother(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		a := interior(t, "A", section("queue", attributes{"name": "q", "maxCount": smallShard}))
		b := interior(t, "B", queueSection("q"), queueSection("atB")).join(a)
		start(a, b)
		awaitQueue(t, a.clients, "atB")
		sendBurst(t, a, 100).conn.close()
		b.agent(t).await("queue", "q", attributes{"producerCount": 0})
	})
}
