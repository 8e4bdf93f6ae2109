package autolinks

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/standin"
	. "qdrouter/tests/internal/testbed"
)

// This file tests QUEUE 12.7. The routers A and B both lead to a broker, and B is the nearer one.
var pairWays = ways[2:6]

func (n *network) startPair(queue standin.Settings) *standin.Broker {
	defer n.start()
	b := n.addBroker("X", n.far, queue, nil)
	n.routers[1].LinkTo(b, jobs, nil)
	return b
}

// expectPaths checks the number of private links of one autolink at A and at B.
func (n *network) expectPaths(autoLink string, counts ...int) {
	n.Helper()
	for i, count := range counts {
		n.routers[i].Agent(n).Await("router.config.autoLink", autoLink, Attributes{"privateLinks": count})
	}
}

// TestLinkTakesTheCheapestPath removes that path under traffic, and restores it. The sender moves back in order, and the
// consumer stays where it is.
func TestLinkTakesTheCheapestPath(t *testing.T) {
	t.Parallel()
	for _, kind := range SenderKinds {
		forWays(t, string(kind), pairWays, func(n *network) {
			b, nearer := n.startPair(standin.Settings{}), n.routers[1]
			x, whole := n.startTraffic(kind, 10*time.Millisecond), slices.Clone(nearer.Sections)
			n.expectPaths("X.in", 0, 1)
			n.expectPaths("X.out", 0, 1)
			nearer.ReplaceSection(BrokerConnector("X", b.Port, nil), "")
			nearer.Reload()
			n.expectPaths("X.in", 1, 0)
			x.finish()
			x.consumer.Detach()

			returns := b.Stats(jobs).Returns
			x = n.startTraffic(kind, time.Millisecond)
			nearer.Sections = whole
			nearer.Reload()
			n.expectPaths("X.out", 0)
			x.stop()
			rest()
			n.expectPaths("X.in", 1, 0)
			n.expect("consumed", Bodies(x.consumer.Unread()), Numbers(0, len(x.sent)))
			n.expect("returns", b.Stats(jobs).Returns, returns)
		})
	}
}

// TestBrowserTakesTheCheapestPath checks that a browser cannot overtake the outcomes of a consumer at its router, by taking another path.
func TestBrowserTakesTheCheapestPath(t *testing.T) {
	t.Parallel()
	forWays(t, "", pairWays, func(n *network) {
		n.startPair(standin.Settings{}).Put(jobs, Number(0))
		n.receiver(Browsing).ExpectOnly("0")
		n.expectPaths("X.in", 0, 1)
	})
}

func TestBrokersWithOneContainerIDAreShards(t *testing.T) {
	t.Parallel()
	forWays(t, "", pairWays, func(n *network) {
		for i, name := range []string{"X", "Y"} {
			b := n.ExternalBroker(standin.Options{Name: name, Container: "0.0.0.0", Product: standin.Artemis})
			b.Put(jobs, Number(i))
			n.routers[i].LinkTo(b, jobs, nil)
		}
		n.start()
		n.near.ConsumeInAnyOrder(jobs, nil, "0", "1")
	})
}

// startCoordinatedPair gives two routers autolinks to this product's broker, and so many of them a route to its coordinator.
func (n *network) startCoordinatedPair(pair []*Router, routes int) *Router {
	b := Standalone(n, StoreSection(n), QueueSection(jobs))
	port := b.Listen(Attributes{"role": "broker"})
	for i, r := range pair {
		r.Sections = append(r.Sections, BrokerConnector("X", port, nil), AutoLink(jobs, "X", "in", nil), AutoLink(jobs, "X", "out", nil))
		if i < routes {
			r.Sections = append(r.Sections, Section("linkRoute", Attributes{"prefix": "$coordinator", "direction": "in", "connection": "X"}))
		}
	}
	Start(b)
	n.start()
	return b
}

// TestCoordinatorFollowsItsClient has clients between the routers of a pair, which attach two coordinators after their first message.
func TestCoordinatorFollowsItsClient(t *testing.T) {
	t.Parallel()
	forWays(t, "", ways[3:4], func(n *network) {
		b := n.startCoordinatedPair([]*Router{n.far, n.near}, 2)
		b.Publish(jobs, "m")
		for range 8 {
			s := n.routers[1].Connect(n)
			d, out := s.Receiver(jobs).Fetch("m"), s.Sender(Named, jobs)
			first, second := s.Controller().Declare(), s.Controller().Declare()
			first.Acknowledge(d)
			first.Commit()
			second.Post(out, Durable("m"))
			second.Commit()
		}
	})
}

// loseCoordinator plays a transacted consumer of Qpid JMS that loses its coordinator, and then receives count messages. That library does
// not settle what it consumes before its next transaction (QUEUE 12.7).
func (n *network) loseCoordinator(count int) (b *Router, s *Session, l *Receiver, got []*Delivery) {
	b, s = n.startCoordinator(), DialAs(n, n.near.Clients, QpidJMS).Session()
	lost, l := s.Controller().Declare().Controller, s.Receiver(jobs)
	kill(b)()
	converge()
	lost.SendDetach()
	b.Publish(jobs, Numbers(0, count)...)
	l.Grant(10)
	return b, s, l, l.Expect(Numbers(0, count)...)
}

// commitAll acknowledges the deliveries in x, commits it, and returns the next transaction.
func commitAll(x *Txn, deliveries ...*Delivery) *Txn {
	for _, d := range deliveries {
		x.Acknowledge(d)
	}
	x.Commit()
	return x.Controller.Declare()
}

// TestMessagesThatQpidJMSSkipsReturn has a consumer that has skipped all its messages. They return on the same connection, without waiting
// for a later one.
func TestMessagesThatQpidJMSSkipsReturn(t *testing.T) {
	t.Parallel()
	for _, count := range []int{0, 1, 3} {
		forWays(t, fmt.Sprint(count, " messages"), ways, func(n *network) {
			b, s, l, _ := n.loseCoordinator(count)
			x := s.Controller().Declare()
			again := l.Expect(Numbers(0, count)...)
			for _, d := range again {
				ExpectDeliveryCount(d, 0)
			}
			commitAll(x, again...)
			l.Detach()
			b.ExpectQueued(jobs)
		})
	}
}

// TestSkippedMessagesReachAnotherConsumer checks that their return does not depend on a redelivery to the consumer that has skipped them.
func TestSkippedMessagesReachAnotherConsumer(t *testing.T) {
	everyWay(t, func(n *network) {
		_, s, l, _ := n.loseCoordinator(3)
		l.ExpectOnly()
		s.Controller().Declare()
		other := n.receiver()
		other.Grant(10)
		other.Expect(Numbers(0, 3)...)
	})
}

// TestPrefetchedMessagesAreNotTakenForSkipped has a consumer that skips two messages and acknowledges the third. It keeps the fourth,
// however long that takes.
func TestPrefetchedMessagesAreNotTakenForSkipped(t *testing.T) {
	everyWay(t, func(n *network) {
		b, s, l, got := n.loseCoordinator(4)
		x := commitAll(s.Controller().Declare(), got[2])
		again := l.Expect("0", "1")
		converge()
		x = commitAll(x, got[3], again[0], again[1])
		x.Acknowledge(got[0])
		x.ExpectFailedCommit()
		l.Detach()
		b.ExpectQueued(jobs)
	})
}

// TestMessageTakenForSkippedCommitsOnce has a slow consumer, which acknowledges a prefetched message after the router has returned it.
func TestMessageTakenForSkippedCommitsOnce(t *testing.T) {
	everyWay(t, func(n *network) {
		b, s, l, got := n.loseCoordinator(1)
		x := s.Controller().Declare()
		again := l.Expect("0")
		if got[0].SettledByPeer() {
			n.Errorf("the first delivery is settled, so Qpid JMS would commit without acknowledging it")
		}
		x.Acknowledge(got[0])
		x.Post(s.Sender(Named, jobs), Text("result"))
		x.ExpectFailedCommit()
		commitAll(x.Controller.Declare(), again...)
		l.Detach()
		b.ExpectQueued(jobs)
	})
}

// TestBatchesCommitThroughAPair has the coordinator at both routers, or only at the farther one.
func TestBatchesCommitThroughAPair(t *testing.T) {
	t.Parallel()
	for _, routes := range []int{1, 2} {
		for _, linksFirst := range []bool{false, true} {
			forWays(t, fmt.Sprint(routes, " routes/links first ", linksFirst), pairWays, func(n *network) {
				b, s := n.startCoordinatedPair(n.routers[:2], routes), n.near.Connect(n)
				var controller *Controller
				if !linksFirst {
					controller = s.Controller()
				}
				in, out := s.Receiver(jobs), s.Sender(Named, jobs)
				in.Grant(100)
				if linksFirst {
					controller = s.Controller()
				}
				x := controller.Declare()
				x.Post(out, Numbered(40)...)
				x.Commit()
				for batch := range 4 {
					x = controller.Declare()
					for _, d := range in.Expect(Numbers(10*batch, 10*batch+10)...) {
						x.Acknowledge(d)
					}
					x.Commit()
				}
				s.Conn.Close()
				b.ExpectQueued(jobs)
			})
		}
	}
}

// TestTransactedConsumerOfShards has a second shard that the coordinator cannot reach. Only Qpid JMS is known to transact from the start.
func TestTransactedConsumerOfShards(t *testing.T) {
	t.Parallel()
	for container, failures := range map[string]int{QpidJMS: 0, "app": 1} {
		forWays(t, container, ways, func(n *network) {
			other := n.addBroker("Y", n.far, standin.Settings{}, nil)
			other.Put(jobs, Text("other"))
			b, s := n.startCoordinator(), DialAs(n, n.near.Clients, container).Session()
			controller, l := s.Controller(), s.Receiver(jobs)
			for range failures {
				x := controller.Declare()
				x.Acknowledge(l.Fetch("other"))
				x.ExpectFailedCommit()
			}
			b.Publish(jobs, Numbers(0, 5)...)
			x := controller.Declare()
			for _, d := range l.ExpectOnly(Numbers(0, 5)...) {
				x.Acknowledge(d)
			}
			x.Commit()
			n.expect("returns", other.Stats(jobs).Returns, failures)
			converge()
			isOmission := func(row Attributes) bool { return row["kind"] == "shards-omitted" }
			n.expect("the problem is listed", slices.ContainsFunc(n.near.Query(n, "problem", "kind"), isOmission), true)
		})
	}
}

func TestTransactedConsumerOfAnotherBrokerIsDetached(t *testing.T) {
	everyWay(t, func(n *network) {
		const other = jobs + ".other"
		y := n.ExternalBroker(standin.Options{Name: "Y", Product: standin.Artemis})
		y.Put(other, Text("input"))
		n.far.LinkTo(y, other, nil)
		n.startCoordinator()
		s := n.near.Connect(n)
		x, l := s.Controller().Declare(), s.Receiver(other)
		x.Acknowledge(l.Fetch("input"))
		l.ExpectFailure(amqp.ErrCondNotAllowed)
		x.ExpectFailedCommit()
	})
}

// TestStandbyShardWaitsItsTurn has a shard behind a high cost, which gets messages only when the cheap one stays without credit (QUEUE 12.6).
func TestStandbyShardWaitsItsTurn(t *testing.T) {
	t.Parallel()
	for _, kind := range SenderKinds {
		forWays(t, string(kind), ways[:1], func(n *network) {
			remote := n.addRouter("B", nil)
			remote.ConnectTo(n.far.Listen(Attributes{"role": "inter-router", "cost": 1000}))
			standby := n.addBroker("Y", remote, standin.Settings{}, nil)
			cheap, l := n.startWith(standin.Settings{}, nil), n.sender(kind)
			n.expectAccepted(send(l, 0, 1000))
			n.expect("at the standby", len(standby.Stats(jobs).Arrived), 0)
			cheap.Set(jobs, standin.Settings{Blocks: true})
			began := time.Now()
			n.expectAccepted(send(l, 1000, 2000))
			n.sender(kind).Put(Text("short-lived"))
			n.sender(Named).Put(Text(LargeBody(300_000)))
			n.expectWithin(began, 2*time.Second)
		})
	}
}

// TestIdleConsumerPollsSeldom counts how often a credit of 1 moves between two shards (QUEUE 12.6).
func TestIdleConsumerPollsSeldom(t *testing.T) {
	t.Parallel()
	forWays(t, "", ways[:1], func(n *network) {
		x, y := n.startShards(standin.Settings{})
		l := n.receiver()
		l.Grant(1)
		time.Sleep(time.Minute)
		moves := 0
		for range 1000 {
			before := x.Stats(jobs).Credit
			time.Sleep(10 * time.Millisecond)
			if x.Stats(jobs).Credit != before {
				moves++
			}
		}
		if moves > 8 {
			n.Errorf("the credit has moved %d times in 10 s", moves)
		}
		x.Put(jobs, Number(0))
		Accept(l.Expect("0")...)
		for _, b := range []*standin.Broker{y, x, x} {
			l.Grant(1)
			time.Sleep(100 * time.Millisecond)
			began := time.Now()
			b.Put(jobs, Number(1))
			Accept(l.Expect("1")...)
			n.expectWithin(began, time.Second/4)
		}
	})
}

func TestClosestWaypointSendsToTheNearestShard(t *testing.T) {
	t.Parallel()
	forWays(t, "", ways[2:5], func(n *network) {
		for _, r := range n.routers {
			r.ReplaceSection(waypoint, Section("address", Attributes{"prefix": jobs, "waypoint": true, "distribution": "closest"}))
		}
		nearest := n.addBroker("Y", n.routers[1], standin.Settings{}, nil)
		n.startWith(standin.Settings{}, nil)
		for _, kind := range SenderKinds {
			n.expectAccepted(send(n.sender(kind), 0, 500))
		}
		n.expect("at the nearest shard", len(nearest.Stats(jobs).Arrived), 1000)
	})
}
