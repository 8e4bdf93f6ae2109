package queues

import (
	"fmt"
	"slices"
	"testing"

	"qdrouter/amqp"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/simnet"
)

// TestWorkInFlightAtFailover covers the state that clients have when the leader is killed.
func TestWorkInFlightAtFailover(t *testing.T) {
	t.Parallel()
	runFeatures(t, clusterFailover, []feature{
		{name: "open-transaction", run: openTransactionFailsAtFailover, sideQueue: true},
		{name: "held-delivery", run: func(c *cell) {
			producer, consumer := c.producer(), c.consumer()
			producer.put(number(0))
			held := consumer.fetch("0")
			c.ready()
			producer.put(number(1))
			expectStillHeld(consumer, held, "1")
		}},
	})
}

func openTransactionFailsAtFailover(c *cell) {
	producer, input := c.producer(), c.consumer()
	control, output := input.session.controller(), c.senderOn(input.session, c.kind, c.side)
	results := c.receiverOn(c.connect(), c.side)
	producer.put(durable("request"))
	x := control.declare()
	x.acknowledge(input.fetch("request"))
	x.post(output, durable("before the failover"))
	c.ready()
	output.send(durable("after the failover"), x.enlist)
	x.expectFailedCommit()
	expectNothingStored(output, results)

	retry := control.declare()
	retry.acknowledge(input.fetch("request"))
	retry.post(output, durable("result"))
	retry.commit()
	results.expectOnly("result")
	input.expectOnly()
}

// expectStillHeld checks that a consumer gets only the given messages after an outage, and that its outcome for a delivery from before
// the outage applies to that message.
func expectStillHeld(consumer *receiver, held *delivery, want ...string) {
	consumer.t.Helper()
	accept(consumer.expectOnly(want...)...)
	release(held)
	if again := consumer.fetch(held.body()); again.header().DeliveryCount != 0 {
		consumer.t.Fatalf("the released message has the delivery-count %d, want 0", again.header().DeliveryCount)
	}
}

// expectClientsSurvive attaches clients of the queue "q" to a router and causes an outage, which returns the router that
// hosts the queue afterwards. The same links must work as before, with the selector still in force.
func expectClientsSurvive(t testing.TB, access *router, outage func() (host *router)) {
	t.Helper()
	awaitQueue(t, access.clients, "q")
	s := access.connect(t)
	producer, relayed := s.sender(named, "q"), s.sender(anonymous, "q")
	consumer := access.connect(t).receiver("q", withSelector("n < 5"))
	waiting := access.connect(t).receiver("q", withSelector("n = 7"))
	waiting.grant(1)
	producer.put(number(0))
	held := consumer.fetch("0")

	host := outage()
	host.agent(t).await("queue", "q", attributes{"msgDepth": 1, "unsettled": 1, "producerCount": 1, "consumerCount": 2})
	producer.put(number(9), number(1), number(7))
	relayed.put(number(2))
	waiting.expect("7") // Its credit dates from before the outage.
	expectStillHeld(consumer, held, "1", "2")
}

func TestClientsKeepLinksWhenHostRestarts(t *testing.T) {
	t.Parallel()
	for name, newAccess := range map[string]func(testing.TB, string, ...string) *router{"interior": interior, "edge": edge} {
		simulated(t, name, func(t *simulation) {
			host := interior(t, "A", storeSection(t), queueSection("q"))
			access := newAccess(t, "B").join(host)
			start(host, access)
			expectClientsSurvive(t, access, func() *router {
				host.process.Kill()
				start(host)
				return host
			})
		})
	}
}

func TestClientsKeepLinksWhenEdgeRouterMoves(t *testing.T) {
	t.Parallel()
	for _, onEdge := range []string{"clients", "queue"} {
		simulated(t, onEdge+"-on-edge", func(t *simulation) {
			core := interior(t, "A")
			first, second := interior(t, "B").join(core), interior(t, "C").join(core)
			moving := edge(t, "E").join(first, second)
			host, access := core, moving
			if onEdge == "queue" {
				host, access = moving, core
			}
			host.sections = append(host.sections, queueSection("q"))
			start(core, first, moving) // The second interior router is down, so the edge router uses the first.
			expectClientsSurvive(t, access, func() *router {
				start(second)
				first.process.Kill()
				return host
			})
		})
	}
}

func TestClientsKeepLinksWhenSiteIsPromoted(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"planned", "first-site-lost"} {
		simulated(t, name, func(t *simulation) {
			primary := interior(t, "A",
				section("broker", attributes{"name": "site-a", "dataDir": t.TempDir()}),
				section("replicationSource", attributes{"name": "events"}),
				section("queue", attributes{"name": "q", "generateQueueEvents": 2}))
			backup := interior(t, "B",
				section("broker", attributes{"name": "site-b", "dataDir": t.TempDir()}),
				section("replicationBridge", attributes{"name": "from-a", "source": "events"})).join(primary)
			access := interior(t, "X").join(primary, backup)
			start(primary, backup, access)
			manager := backup.agent(t)
			manager.await("queue", "q", attributes{"site": "copy"})
			expectClientsSurvive(t, access, func() *router {
				manager.await("queue", "q", attributes{"msgDepth": 1, "msgTotalEnqueues": 2}) // the probe and the held message
				lost := name == "first-site-lost"
				if lost {
					primary.process.Kill()
				}
				manager.must("PROMOTE", "queue", "q", attributes{"force": lost})
				manager.await("queue", "q", attributes{"site": "live"})
				return backup
			})
		})
	}
}

func TestClientsKeepLinksWhenQueueMovesToExternalBroker(t *testing.T) {
	t.Parallel()
	for _, place := range []string{"same-router", "second-router"} {
		t.Run(place, func(t *testing.T) {
			t.Parallel()
			external := rig.StartBroker(t, "q")
			waypoint := section("address", attributes{"prefix": "q", "waypoint": "yes"})
			// The external broker's container id is "broker", so the embedded one needs another name.
			host := interior(t, "A", section("broker", attributes{"name": "embedded", "dataDir": t.TempDir()}), queueSection("q"))
			routers, access := []*router{host}, host
			if place == "second-router" {
				access = interior(t, "B", waypoint).join(host) // Autolinks need the waypoint address at every router.
				routers = append(routers, access)
			}
			start(routers...)
			awaitQueue(t, access.clients, "q")
			s := access.connect(t)
			producers := []*sender{s.sender(named, "q"), s.sender(anonymous, "q")}
			consumer := access.connect(t).receiver("q")
			producers[0].put(durable("old"))

			host.sections = append(slices.DeleteFunc(host.sections, func(s string) bool { return s == queueSection("q") }),
				waypoint,
				section("connector", attributes{"name": "external", "role": "route-container", "host": "127.0.0.1", "port": external.Port()}),
				section("autoLink", attributes{"address": "q", "connection": "external", "direction": "in"}),
				section("autoLink", attributes{"address": "q", "connection": "external", "direction": "out"}))
			host.reload()
			rig.Eventually(t, patience, func() bool { return external.Links(t) == 2 },
				func() string {
					return fmt.Sprintf("the external queue has %d links, want 2; the autolinks are %v", external.Links(t), host.query(t, "router.config.autoLink", "direction", "operStatus", "lastError"))
				})
			accept(consumer.fetch("old"))
			rig.Eventually(t, patience, func() bool { return len(host.query(t, "queue", "name")) == 0 },
				func() string { return "the embedded queue still exists after its last message was consumed" })

			for _, producer := range producers {
				producer.putWithRetry(durable(string(producer.kind)))
				d := consumer.fetch(string(producer.kind))
				if depth := external.Depth(t, "q"); depth != 1 {
					t.Fatalf("the external queue has %d messages while the consumer holds one, want 1", depth)
				}
				accept(d)
				rig.Eventually(t, patience, func() bool { return external.Depth(t, "q") == 0 },
					func() string { return "the accepted message is still in the external queue" })
			}
		})
	}
}

// joinUntilCut is [router.join]. The returned function cuts the connection permanently.
func (s *simulation) joinUntilCut(r, peer *router) (cut func()) {
	r.join(peer)
	return func() {
		s.network.Block(simnet.Between(r.id, peer.id))
		s.network.Reset(simnet.Between(r.id, peer.id))
	}
}

func TestLostPathSettlesHeldDeliveries(t *testing.T) {
	t.Parallel()
	// Each topology returns its routers in start order, the routers of the sender and the receiver, and the cut.
	for name, topology := range map[string]func(t *simulation) (all []*router, from, to *router, cut func()){
		"interior": func(t *simulation) ([]*router, *router, *router, func()) {
			a, b := interior(t, "A"), interior(t, "B")
			return []*router{a, b}, a, b, t.joinUntilCut(b, a)
		},
		"behind-transit": func(t *simulation) ([]*router, *router, *router, func()) {
			a, b := interior(t, "A"), interior(t, "B")
			c := interior(t, "C").join(b)
			return []*router{a, b, c}, a, c, t.joinUntilCut(b, a)
		},
		"receiver-on-edge": func(t *simulation) ([]*router, *router, *router, func()) {
			a, e := interior(t, "A"), edge(t, "E")
			return []*router{a, e}, a, e, t.joinUntilCut(e, a)
		},
		"sender-on-edge": func(t *simulation) ([]*router, *router, *router, func()) {
			a, e := interior(t, "A"), edge(t, "E")
			return []*router{a, e}, e, a, t.joinUntilCut(e, a)
		},
	} {
		simulated(t, name, func(t *simulation) {
			all, from, to, cut := topology(t)
			start(all...)
			service := to.connect(t).receiver("service", withReceiverSettleMode(amqp.RcvSettleModeSecond))
			client := reach(from.connect(t), named, service)
			service.conn.do(func() { service.autoAccept = false })

			undecided, decided := client.send(text("undecided")), client.send(text("decided"))
			held := service.expect("undecided", "decided")
			held[1].update(amqp.StateAccepted) // The receiver now waits for the sender to settle first.
			decided.expectOutcome(amqp.CodeAccepted)
			if held[0].settledByPeer() || held[1].settledByPeer() {
				t.Fatal("a delivery was settled before the connection was cut")
			}

			cut()
			undecided.expectOutcome(amqp.CodeModified)
			held[0].awaitSettlement()
			held[1].awaitSettlement()
			var unsettled any
			rig.Eventually(t, patience, func() bool {
				for _, row := range to.query(t, "router.link", "linkName", "unsettledCount") {
					if row["linkName"] == service.name {
						unsettled = row["unsettledCount"]
					}
				}
				return unsettled != nil && rig.Number(unsettled) == 0
			}, func() string { return fmt.Sprintf("the receiver's link has unsettledCount %v, want 0", unsettled) })
		})
	}
}
