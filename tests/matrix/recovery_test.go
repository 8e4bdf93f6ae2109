package matrix

import (
	"fmt"
	"slices"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/testsize"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// TestWorkInFlightAtFailover covers the state that clients have when the leader is killed.
func TestWorkInFlightAtFailover(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	runFeatures(t, clusterFailover, []feature{
		{name: "open-transaction", run: openTransactionFailsAtFailover, sideQueue: true},
		{name: "held-delivery", run: func(c *cell) {
			producer, consumer := c.producer(), c.consumer()
			producer.Put(Number(0))
			held := consumer.Fetch("0")
			c.ready()
			producer.Put(Number(1))
			expectStillHeld(consumer, held, "1")
		}},
	})
}

func openTransactionFailsAtFailover(c *cell) {
	producer, input := c.producer(), c.consumer()
	control, output := input.Session.Controller(), c.senderOn(input.Session, c.kind, c.side)
	results := c.receiverOn(c.connect(), c.side)
	producer.Put(Durable("request"))
	x := control.Declare()
	x.Acknowledge(input.Fetch("request"))
	x.Post(output, Durable("before the failover"))
	c.ready()
	output.Send(Durable("after the failover"), x.Enlist)
	x.ExpectFailedCommit()
	ExpectNothingStored(output, results)

	retry := control.Declare()
	retry.Acknowledge(input.Fetch("request"))
	retry.Post(output, Durable("result"))
	retry.Commit()
	results.ExpectOnly("result")
	input.ExpectOnly()
}

// expectStillHeld checks that a consumer gets only the given messages after an outage, and that its outcome for a delivery from before
// the outage applies to that message.
func expectStillHeld(consumer *Receiver, held *Delivery, want ...string) {
	consumer.T.Helper()
	Accept(consumer.ExpectOnly(want...)...)
	Release(held)
	if again := consumer.Fetch(held.Body()); again.Header().DeliveryCount != 0 {
		consumer.T.Fatalf("the released message has the delivery-count %d, want 0", again.Header().DeliveryCount)
	}
}

// expectClientsSurvive attaches clients of the queue "q" to a router and causes an outage, which returns the router that
// hosts the queue afterwards. The same links must work as before, with the selector still in force.
func expectClientsSurvive(t testing.TB, access *Router, outage func() (host *Router)) {
	t.Helper()
	AwaitQueue(t, access.Clients, "q")
	s := access.Connect(t)
	producer, relayed := s.Sender(Named, "q"), s.Sender(Anonymous, "q")
	consumer := access.Connect(t).Receiver("q", WithSelector("n < 5"))
	waiting := access.Connect(t).Receiver("q", WithSelector("n = 7"))
	waiting.Grant(1)
	producer.Put(Number(0))
	held := consumer.Fetch("0")

	host := outage()
	host.Agent(t).Await("queue", "q", Attributes{"msgDepth": 1, "unsettled": 1, "producerCount": 1, "consumerCount": 2})
	producer.Put(Number(9), Number(1), Number(7))
	relayed.Put(Number(2))
	waiting.Expect("7") // Its credit dates from before the outage.
	expectStillHeld(consumer, held, "1", "2")
}

func TestClientsKeepLinksWhenHostRestarts(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	for name, newAccess := range map[string]func(testing.TB, string, ...string) *Router{"interior": Interior, "edge": Edge} {
		Simulated(t, name, func(t *Simulation) {
			host := Interior(t, "A", StoreSection(t), QueueSection("q"))
			access := newAccess(t, "B").Join(host)
			Start(host, access)
			expectClientsSurvive(t, access, func() *Router {
				host.Process.Kill()
				Start(host)
				return host
			})
		})
	}
}

func TestClientsKeepLinksWhenEdgeRouterMoves(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	for _, onEdge := range []string{"clients", "queue"} {
		Simulated(t, onEdge+"-on-edge", func(t *Simulation) {
			core := Interior(t, "A")
			first, second := Interior(t, "B").Join(core), Interior(t, "C").Join(core)
			moving := Edge(t, "E").Join(first, second)
			host, access := core, moving
			if onEdge == "queue" {
				host, access = moving, core
			}
			host.Sections = append(host.Sections, QueueSection("q"))
			Start(core, first, moving) // The second interior router is down, so the edge router uses the first.
			expectClientsSurvive(t, access, func() *Router {
				Start(second)
				first.Process.Kill()
				return host
			})
		})
	}
}

func TestClientsKeepLinksWhenSiteIsPromoted(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	for _, name := range []string{"planned", "first-site-lost"} {
		Simulated(t, name, func(t *Simulation) {
			primary := Interior(t, "A",
				Section("broker", Attributes{"name": "site-a", "dataDir": t.TempDir()}),
				Section("replicationSource", Attributes{"name": "events"}),
				Section("queue", Attributes{"name": "q", "generateQueueEvents": 2}))
			backup := Interior(t, "B",
				Section("broker", Attributes{"name": "site-b", "dataDir": t.TempDir()}),
				Section("replicationBridge", Attributes{"name": "from-a", "source": "events"})).Join(primary)
			access := Interior(t, "X").Join(primary, backup)
			Start(primary, backup, access)
			manager := backup.Agent(t)
			manager.Await("queue", "q", Attributes{"site": "copy"})
			expectClientsSurvive(t, access, func() *Router {
				manager.Await("queue", "q", Attributes{"msgDepth": 1, "msgTotalEnqueues": 2}) // the probe and the held message
				lost := name == "first-site-lost"
				if lost {
					primary.Process.Kill()
				}
				manager.Must("PROMOTE", "queue", "q", Attributes{"force": lost})
				manager.Await("queue", "q", Attributes{"site": "live"})
				return backup
			})
		})
	}
}

func TestClientsKeepLinksWhenQueueMovesToExternalBroker(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	for _, place := range []string{"same-router", "second-router"} {
		t.Run(place, func(t *testing.T) {
			t.Parallel()
			external := rig.StartBroker(t, "q")
			waypoint := Section("address", Attributes{"prefix": "q", "waypoint": "yes"})
			// The external broker's container id is "broker", so the embedded one needs another name.
			host := Interior(t, "A", Section("broker", Attributes{"name": "embedded", "dataDir": t.TempDir()}), QueueSection("q"))
			routers, access := []*Router{host}, host
			if place == "second-router" {
				access = Interior(t, "B", waypoint).Join(host) // Autolinks need the waypoint address at every router.
				routers = append(routers, access)
			}
			Start(routers...)
			AwaitQueue(t, access.Clients, "q")
			s := access.Connect(t)
			producers := []*Sender{s.Sender(Named, "q"), s.Sender(Anonymous, "q")}
			consumer := access.Connect(t).Receiver("q")
			producers[0].Put(Durable("old"))

			host.Sections = append(slices.DeleteFunc(host.Sections, func(s string) bool { return s == QueueSection("q") }),
				waypoint,
				Section("connector", Attributes{"name": "external", "role": "route-container", "host": "127.0.0.1", "port": external.Port()}),
				Section("autoLink", Attributes{"address": "q", "connection": "external", "direction": "in"}),
				Section("autoLink", Attributes{"address": "q", "connection": "external", "direction": "out"}))
			host.Reload()
			rig.Eventually(t, Patience, func() bool { return external.Links(t) == 2 },
				func() string {
					return fmt.Sprintf("the external queue has %d links, want 2; the autolinks are %v", external.Links(t), host.Query(t, "router.config.autoLink", "direction", "operStatus", "lastError"))
				})
			Accept(consumer.Fetch("old"))
			rig.Eventually(t, Patience, func() bool { return len(host.Query(t, "queue", "name")) == 0 },
				func() string { return "the embedded queue still exists after its last message was consumed" })

			for _, producer := range producers {
				producer.PutWithRetry(Durable(string(producer.Kind)))
				d := consumer.Fetch(string(producer.Kind))
				if depth := external.Depth(t, "q"); depth != 1 {
					t.Fatalf("the external queue has %d messages while the consumer holds one, want 1", depth)
				}
				Accept(d)
				rig.Eventually(t, Patience, func() bool { return external.Depth(t, "q") == 0 },
					func() string { return "the accepted message is still in the external queue" })
			}
		})
	}
}

// joinUntilCut is [Router.Join]. The returned function cuts the connection permanently.
func joinUntilCut(s *Simulation, r, peer *Router) (cut func()) {
	r.Join(peer)
	return func() {
		s.Network.Block(simnet.Between(r.ID, peer.ID))
		s.Network.Reset(simnet.Between(r.ID, peer.ID))
	}
}

func TestLostPathSettlesHeldDeliveries(t *testing.T) {
	t.Parallel()
	// Each topology returns its routers in start order, the routers of the sender and the receiver, and the cut.
	for name, topology := range map[string]func(t *Simulation) (all []*Router, from, to *Router, cut func()){
		"interior": func(t *Simulation) ([]*Router, *Router, *Router, func()) {
			a, b := Interior(t, "A"), Interior(t, "B")
			return []*Router{a, b}, a, b, joinUntilCut(t, b, a)
		},
		"behind-transit": func(t *Simulation) ([]*Router, *Router, *Router, func()) {
			a, b := Interior(t, "A"), Interior(t, "B")
			c := Interior(t, "C").Join(b)
			return []*Router{a, b, c}, a, c, joinUntilCut(t, b, a)
		},
		"receiver-on-edge": func(t *Simulation) ([]*Router, *Router, *Router, func()) {
			a, e := Interior(t, "A"), Edge(t, "E")
			return []*Router{a, e}, a, e, joinUntilCut(t, e, a)
		},
		"sender-on-edge": func(t *Simulation) ([]*Router, *Router, *Router, func()) {
			a, e := Interior(t, "A"), Edge(t, "E")
			return []*Router{a, e}, e, a, joinUntilCut(t, e, a)
		},
	} {
		Simulated(t, name, func(t *Simulation) {
			all, from, to, cut := topology(t)
			Start(all...)
			service := to.Connect(t).Receiver("service", WithReceiverSettleMode(amqp.RcvSettleModeSecond))
			client := Reach(from.Connect(t), Named, service)
			service.Conn.Do(func() { service.AutoAccept = false })

			undecided, decided := client.Send(Text("undecided")), client.Send(Text("decided"))
			held := service.Expect("undecided", "decided")
			held[1].Update(amqp.StateAccepted) // The receiver now waits for the sender to settle first.
			decided.ExpectOutcome(amqp.CodeAccepted)
			if held[0].SettledByPeer() || held[1].SettledByPeer() {
				t.Fatal("a delivery was settled before the connection was cut")
			}

			cut()
			undecided.ExpectOutcome(amqp.CodeModified)
			held[0].AwaitSettlement()
			held[1].AwaitSettlement()
			var unsettled any
			rig.Eventually(t, Patience, func() bool {
				for _, row := range to.Query(t, "router.link", "linkName", "unsettledCount") {
					if row["linkName"] == service.Name {
						unsettled = row["unsettledCount"]
					}
				}
				return unsettled != nil && rig.Number(unsettled) == 0
			}, func() string { return fmt.Sprintf("the receiver's link has unsettledCount %v, want 0", unsettled) })
		})
	}
}
