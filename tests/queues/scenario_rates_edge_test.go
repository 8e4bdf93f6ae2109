package queues

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/tests/internal/simnet"
)

// SEC 9.5, EDGE 3.8: a limited edge router passes the wait on to its presettled senders, and forwards the backlog of one that has left.
func TestLimitedEdgeRouterDropsNothing(t *testing.T) {
	t.Parallel()
	for _, kind := range senderKinds {
		for _, distribution := range []string{"balanced", "multicast"} {
			simulated(t, string(kind)+"/"+distribution, func(t *simulation) {
				address := section("address", attributes{"prefix": "service", "distribution": distribution})
				r, site := newLimitedRouter(t, "edge", `"maxMessagesPerSecond": 3`), edge(t, "E", address)
				r.sections = append(r.sections, address)
				site.connectTo(r.port)
				start(r.router, site)
				consumer := r.connect(t).receiver("service")
				if consumer.acceptAll(); distribution == "multicast" {
					site.connect(t).receiver("service").acceptAll()
				}
				l := site.connect(t).sender(kind, "service")
				time.Sleep(5 * time.Second)
				sent := 0
				for end := time.Now().Add(10 * time.Second); time.Now().Before(end) && sent < 3000; sent++ {
					l.send(text(""), presettled)
				}
				l.conn.close()
				time.Sleep(100 * time.Second)
				if got := len(consumer.unread()); got != sent {
					t.Errorf("%d of %d messages have arrived", got, sent)
				}
			})
		}
	}
}

// SEC 9.5.
func TestDrainForwardsALimitedBacklog(t *testing.T) {
	t.Parallel()
	for drained, senders := range map[string]int{"R": 20, "E": 1} {
		simulated(t, drained, func(t *simulation) {
			r, site, host := newLimitedRouter(t, "edge", `"maxMessagesPerSecond": 10`), edge(t, "E"), interior(t, "H")
			site.connectTo(r.port)
			start(host, r.join(host), site)
			consumer := host.connect(t).receiver("service")
			consumer.acceptAll()
			for range senders {
				l := site.connect(t).sender(named, "service")
				for _, m := range numbered(200) {
					l.send(m, presettled)
				}
			}
			time.Sleep(time.Second)
			map[string]*router{"R": r.router, "E": site}[drained].process.(*simProcess).drain()
			consumer.receive(200 * senders)
		})
	}
}

// startThrottledEdge starts the router R, and an edge router that it limits to ten messages a second.
func startThrottledEdge(t *simulation) (r *limitedRouter, site *router, consumer *receiver) {
	r, site = newLimitedRouter(t, "edge", `"maxMessagesPerSecond": 10`), edge(t, "E")
	site.connectTo(r.port)
	start(r.router)
	consumer = r.connect(t).receiver("service")
	consumer.acceptAll()
	start(site)
	time.Sleep(10 * time.Second)
	return r, site, consumer
}

func sendPresettled(l *sender, count int) {
	for _, m := range numbered(count) {
		l.send(m, presettled)
	}
}

// SEC 9.5: the drain waits for the backlog, also for a consumer that is its oldest client, and not for later messages.
func TestDrainTakesTheWholeBacklog(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		kind    senderKind
		senders int
		latency time.Duration
	}{{named, 1, time.Millisecond}, {anonymous, 100, 100 * time.Millisecond}} {
		t.Run(string(c.kind), func(t *testing.T) {
			simulate(t, c.latency, func(t *simulation) {
				r, site, consumer := startThrottledEdge(t)
				consumer.grant(200 * c.senders)
				s := site.connect(t)
				for range c.senders {
					sendPresettled(s.sender(c.kind, "service"), 200)
				}
				time.Sleep(time.Second)
				r.process.(*simProcess).drain()
				time.Sleep(time.Minute)
				if got := len(consumer.unread()); got != 200*c.senders {
					t.Errorf("%d of %d messages have arrived", got, 200*c.senders)
				}
			})
		})
	}
	simulated(t, "slow consumer", func(t *simulation) {
		r, site, _ := startThrottledEdge(t)
		consumer := r.connect(t).receiver("slow")
		sendPresettled(site.connect(t).sender(named, "slow"), 200)
		time.Sleep(100 * time.Millisecond)
		go r.process.(*simProcess).drain()
		for _, body := range numbers(0, 200) {
			consumer.fetch(body)
			time.Sleep(70 * time.Millisecond)
		}
	})
	simulated(t, "steady sender", func(t *simulation) {
		r, site, _ := startThrottledEdge(t)
		l := site.connect(t).sender(anonymous, "service")
		sendPresettled(l, 200)
		p := r.process.(*simProcess)
		go p.drain()
		countFor(2*time.Second, func() { l.send(text("")); time.Sleep(time.Millisecond) })
		select {
		case <-p.ended:
		default:
			t.Error("the drain has not ended")
		}
	})
}

// SEC 9.5: presettled messages that are lost with the uplink or the edge router are reported.
func TestLostBacklogIsReported(t *testing.T) {
	t.Parallel()
	for _, stops := range []bool{false, true} {
		simulated(t, fmt.Sprint("stops=", stops), func(t *simulation) {
			r, site, _ := startThrottledEdge(t)
			sendPresettled(site.connect(t).sender(named, "service"), 200)
			if time.Sleep(time.Second); stops {
				site.process.Terminate(t)
				site.awaitLog(`messages to "service" are dropped at the shutdown`)
				return
			}
			t.network.Reset(simnet.Between(r.id, site.id))
			time.Sleep(time.Second)
			expectEvent(t, site, "messages dropped", "rate limit")
		})
	}
}

// QUEUE 9.3: messages that wait at a limited edge router for a queue survive the end of their broker link, in order.
func TestLimitedBacklogSurvivesItsBrokerLink(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*simulation, *cluster, *router){
		"transfer": func(_ *simulation, c *cluster, _ *router) { c.transferFrom(c.awaitLeader()) },
		"uplink":   func(t *simulation, _ *cluster, hub *router) { t.network.Reset(simnet.Between(hub.id, "E")) },
	} {
		for _, closes := range []bool{false, true} {
			simulated(t, fmt.Sprint(name, "/closes=", closes), func(t *simulation) {
				c, site := newCluster(t, []string{queueSection("q")}), edge(t, "E")
				hub := interior(t, "R", limitedPolicy(`"maxMessagesPerSecond": 1`)...).join(c.members...)
				site.connectTo(hub.listen(attributes{"role": "edge", "policyVhost": "limited"}))
				start(append(c.members, hub, site)...)
				c.awaitLeader()
				time.Sleep(10 * time.Second)
				l := site.connect(t).sender(anonymous, "q")
				for i, body := range numbers(0, 200) {
					l.send(durable(body), func(d *delivery) { d.presettled = i%7 != 0 })
				}
				if time.Sleep(2200 * time.Millisecond); closes {
					l.conn.close()
				}
				for range 2 {
					time.Sleep(70 * time.Second)
					change(t, c, hub)
				}
				time.Sleep(100 * time.Second)
				hub.connect(t).receiver("q").expectOnly(numbers(0, 200)...)
			})
		}
	}
}

// SEC 9.5: the answers to a consumer's claims do not wait for the limit of its broker's edge router.
func TestConsumerResumesAtALimitedEdgeRouter(t *testing.T) {
	t.Parallel()
	for _, at := range []string{"R", "S"} {
		simulated(t, "consumer at "+at, func(t *simulation) {
			r, site := newLimitedRouter(t, "edge", `"maxMessagesPerSecond": 10`), edge(t, "E", storeSection(t), queueSection("e"))
			site.connectTo(r.port)
			far := interior(t, "S").join(r.router)
			start(r.router, far, site)
			near := map[string]*router{"R": r.router, "S": far}[at]
			awaitQueue(t, near.clients, "e")
			l := site.connect(t).sender(named, "e")
			for _, body := range numbers(0, 600) {
				l.put(durable(body))
			}
			holder := near.connect(t).receiver("e")
			holder.grant(601)
			time.Sleep(70 * time.Second)
			if n := len(holder.unread()); n != 600 {
				t.Fatalf("the consumer holds %d messages", n)
			}
			other := near.connect(t).receiver("e")
			other.acceptAll()
			site.process.Terminate(t)
			start(site)
			time.Sleep(40 * time.Second)
			if got := bodies(other.unread()); len(got) > 0 {
				t.Errorf("another consumer also gets %q", got)
			}
			other.detach()
			site.connect(t).sender(named, "e").put(durable("next"))
			holder.expect("next")
		})
	}
}

// SEC 9.5: nor do they wait for the edge router's debt.
func TestConsumerResumesAtAnEdgeRouterInDebt(t *testing.T) {
	t.Parallel()
	simulated(t, "restart", func(t *simulation) {
		r, site := newLimitedRouter(t, "edge", `"maxBytesPerSecond": 10000`), edge(t, "E", storeSection(t), queueSection("e"))
		site.connectTo(r.port)
		start(r.router, site)
		awaitQueue(t, r.clients, "e")
		site.connect(t).sender(named, "e").put(durable("small"), durable(largeBody(1_000_000)))
		holder := r.connect(t).receiver("e")
		holder.grant(2)
		holder.receive(2)
		site.process.Terminate(t)
		start(site)
		other := site.connect(t).receiver("e")
		other.acceptAll()
		if time.Sleep(time.Minute); len(other.unread()) > 0 {
			t.Error("another consumer also gets the messages")
		}
	})
}

// startLimitedConnector returns a client of a router whose link route leads to a limited broker, and a sender at that broker.
func startLimitedConnector(t *simulation) (*session, *sender) {
	far := standalone(t, queueSection("routed"))
	r := interior(t, "R", section("policy", attributes{"enableVhostPolicy": "yes"}), routerVhost("$default", anyAddress),
		section("vhost", attributes{"hostname": "far", "groups": `{"$connector": {"maxMessagesPerSecond": 10, ` + anyAddress + `}}`}),
		section("connector", attributes{"name": "far", "port": far.listen(attributes{"role": "broker"}), "role": "route-container", "policyVhost": "far"}),
		section("linkRoute", attributes{"prefix": "routed", "direction": "out", "connection": "far"}))
	start(far)
	start(r)
	time.Sleep(10 * time.Second)
	return r.connect(t), far.connect(t).sender(named, "routed")
}

// SEC 9.2.
func TestRoutedReceiversOfALimitedConnector(t *testing.T) {
	t.Parallel()
	simulated(t, "credit with each attach", func(t *simulation) {
		s, fill := startLimitedConnector(t)
		fill.put(numbered(2000)...)
		received := 0
		for range 60 {
			var l *receiver
			s.conn.do(func() {
				l = &receiver{link: s.sendAttach("routed", &amqp.Attach{Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some("routed")}})}
				l.writeFlow(200, false)
			})
			time.Sleep(time.Second)
			received += len(l.unread())
			l.detach()
		}
		expectNear(t, "messages in a minute", received, 600)
	})
}

// SEC 9.2: a drain ends within seconds, whatever its credit and the limited peer's backlog. Only the last finds nothing.
func TestDrainOfALimitedPeerEnds(t *testing.T) {
	t.Parallel()
	check := func(t *simulation, l *receiver, fill *sender) {
		fill.put(numbered(600)...)
		var all []*delivery
		start := time.Now()
		for _, credit := range []int{1000, 1 << 29} {
			for more := true; more; more = credit == 1000 && len(all) < 600 {
				began := time.Now()
				got := l.drain(credit)
				if time.Since(began) > 7*time.Second || (len(got) == 0) != (len(all) == 600) {
					t.Fatalf("after %d messages, a drain gets %d in %v", len(all), len(got), time.Since(began))
				}
				accept(got...)
				all = append(all, got...)
			}
			if credit == 1000 {
				expectNear(t, "seconds for 600 messages", int(time.Since(start).Seconds()), 60)
			}
		}
		fill.put(text("next"))
		l.fetch("next")
	}
	simulated(t, "link route", func(t *simulation) {
		s, fill := startLimitedConnector(t)
		check(t, s.receiver("routed"), fill)
	})
	simulated(t, "queue at an edge router", func(t *simulation) {
		r, site := newLimitedRouter(t, "edge", `"maxMessagesPerSecond": 10`), edge(t, "E", queueSection("e"))
		site.connectTo(r.port)
		start(r.router, site)
		awaitQueue(t, r.clients, "e")
		check(t, r.connect(t).receiver("e"), site.connect(t).sender(named, "e"))
	})
	simulated(t, "shards at two edge routers", func(t *simulation) {
		r := newLimitedRouter(t, "edge", `"maxMessagesPerSecond": 10`)
		a, b := edge(t, "A", queueSection("e")), edge(t, "B", queueSection("e"))
		a.connectTo(r.port)
		b.connectTo(r.port)
		start(r.router, a, b)
		time.Sleep(10 * time.Second)
		check(t, r.connect(t).receiver("e"), r.connect(t).sender(named, "e"))
	})
}
