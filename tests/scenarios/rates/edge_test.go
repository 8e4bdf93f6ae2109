package rates

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// SEC 9.5, EDGE 3.8: a limited edge router passes the wait on to its presettled senders, and forwards the backlog of one that has left.
func TestLimitedEdgeRouterDropsNothing(t *testing.T) {
	t.Parallel()
	for _, kind := range SenderKinds {
		for _, distribution := range []string{"balanced", "multicast"} {
			Simulated(t, string(kind)+"/"+distribution, func(t *Simulation) {
				address := Section("address", Attributes{"prefix": "service", "distribution": distribution})
				r, site := newLimitedRouter(t, "edge", `"maxMessagesPerSecond": 3`), Edge(t, "E", address)
				r.Sections = append(r.Sections, address)
				site.ConnectTo(r.port)
				Start(r.Router, site)
				consumer := r.Connect(t).Receiver("service")
				if consumer.AcceptAll(); distribution == "multicast" {
					site.Connect(t).Receiver("service").AcceptAll()
				}
				l := site.Connect(t).Sender(kind, "service")
				time.Sleep(5 * time.Second)
				sent := 0
				for end := time.Now().Add(10 * time.Second); time.Now().Before(end) && sent < 3000; sent++ {
					l.Send(Text(""), Presettled)
				}
				l.Conn.Close()
				time.Sleep(100 * time.Second)
				if got := len(consumer.Unread()); got != sent {
					t.Errorf("%d of %d messages have arrived", got, sent)
				}
			})
		}
	}
}

// startThrottledEdge starts the router R, and an edge router that it limits to ten messages a second.
func startThrottledEdge(t *Simulation) (r *limitedRouter, site *Router, consumer *Receiver) {
	r, site = newLimitedRouter(t, "edge", `"maxMessagesPerSecond": 10`), Edge(t, "E")
	site.ConnectTo(r.port)
	Start(r.Router)
	consumer = r.Connect(t).Receiver("service")
	consumer.AcceptAll()
	Start(site)
	time.Sleep(10 * time.Second)
	return r, site, consumer
}

// SEC 9.5: the drain waits for the backlog, also for a consumer that is its oldest client, and not for later messages.
func TestDrainTakesTheWholeBacklog(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		kind    SenderKind
		senders int
		latency time.Duration
	}{{Named, 1, time.Millisecond}, {Anonymous, 100, 100 * time.Millisecond}} {
		t.Run(string(c.kind), func(t *testing.T) {
			Simulate(t, c.latency, func(t *Simulation) {
				r, site, consumer := startThrottledEdge(t)
				consumer.Grant(200 * c.senders)
				s := site.Connect(t)
				for range c.senders {
					SendPresettled(s.Sender(c.kind, "service"), 200)
				}
				time.Sleep(time.Second)
				r.Process.(*SimProcess).Drain()
				time.Sleep(time.Minute)
				if got := len(consumer.Unread()); got != 200*c.senders {
					t.Errorf("%d of %d messages have arrived", got, 200*c.senders)
				}
			})
		})
	}
	Simulated(t, "slow consumer", func(t *Simulation) {
		r, site, _ := startThrottledEdge(t)
		consumer := r.Connect(t).Receiver("slow")
		SendPresettled(site.Connect(t).Sender(Named, "slow"), 200)
		time.Sleep(100 * time.Millisecond)
		go r.Process.(*SimProcess).Drain()
		for _, body := range Numbers(0, 200) {
			consumer.Fetch(body)
			time.Sleep(70 * time.Millisecond)
		}
	})
	Simulated(t, "steady sender", func(t *Simulation) {
		r, site, _ := startThrottledEdge(t)
		l := site.Connect(t).Sender(Anonymous, "service")
		SendPresettled(l, 200)
		p := r.Process.(*SimProcess)
		go p.Drain()
		countFor(2*time.Second, func() { l.Send(Text("")); time.Sleep(time.Millisecond) })
		select {
		case <-p.Ended:
		default:
			t.Error("the drain has not ended")
		}
	})
}

// SEC 9.5: presettled messages that are lost with the uplink or the edge router are reported.
func TestLostBacklogIsReported(t *testing.T) {
	t.Parallel()
	for _, stops := range []bool{false, true} {
		Simulated(t, fmt.Sprint("stops=", stops), func(t *Simulation) {
			r, site, _ := startThrottledEdge(t)
			SendPresettled(site.Connect(t).Sender(Named, "service"), 200)
			if time.Sleep(time.Second); stops {
				site.Process.Terminate(t)
				site.AwaitLog(`messages to "service" are dropped at the shutdown`)
				return
			}
			t.Network.Reset(simnet.Between(r.ID, site.ID))
			time.Sleep(time.Second)
			ExpectEvent(t, site, "messages dropped", "rate limit")
		})
	}
}

// QUEUE 9.3: messages that wait at a limited edge router for a queue survive the end of their broker link, in order.
func TestLimitedBacklogSurvivesItsBrokerLink(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*Simulation, *Cluster, *Router){
		"transfer": func(_ *Simulation, c *Cluster, _ *Router) { c.TransferFrom(c.AwaitLeader()) },
		"uplink":   func(t *Simulation, _ *Cluster, hub *Router) { t.Network.Reset(simnet.Between(hub.ID, "E")) },
	} {
		for _, closes := range []bool{false, true} {
			Simulated(t, fmt.Sprint(name, "/closes=", closes), func(t *Simulation) {
				c, site := NewCluster(t, []string{QueueSection("q")}), Edge(t, "E")
				hub := Interior(t, "R", LimitedPolicy(`"maxMessagesPerSecond": 1`)...).Join(c.Members...)
				site.ConnectTo(hub.Listen(Attributes{"role": "edge", "policyVhost": "limited"}))
				Start(append(c.Members, hub, site)...)
				c.AwaitLeader()
				time.Sleep(10 * time.Second)
				l := site.Connect(t).Sender(Anonymous, "q")
				for i, body := range Numbers(0, 200) {
					l.Send(Durable(body), func(d *Delivery) { d.Presettled = i%7 != 0 })
				}
				if time.Sleep(2200 * time.Millisecond); closes {
					l.Conn.Close()
				}
				for range 2 {
					time.Sleep(70 * time.Second)
					change(t, c, hub)
				}
				time.Sleep(100 * time.Second)
				hub.Connect(t).Receiver("q").ExpectOnly(Numbers(0, 200)...)
			})
		}
	}
}

// SEC 9.5: the answers to a consumer's claims do not wait for the limit of its broker's edge router.
func TestConsumerResumesAtALimitedEdgeRouter(t *testing.T) {
	t.Parallel()
	for _, at := range []string{"R", "S"} {
		Simulated(t, "consumer at "+at, func(t *Simulation) {
			r, site := newLimitedRouter(t, "edge", `"maxMessagesPerSecond": 10`), Edge(t, "E", StoreSection(t), QueueSection("e"))
			site.ConnectTo(r.port)
			far := Interior(t, "S").Join(r.Router)
			Start(r.Router, far, site)
			near := map[string]*Router{"R": r.Router, "S": far}[at]
			AwaitQueue(t, near.Clients, "e")
			l := site.Connect(t).Sender(Named, "e")
			for _, body := range Numbers(0, 600) {
				l.Put(Durable(body))
			}
			holder := near.Connect(t).Receiver("e")
			holder.Grant(601)
			time.Sleep(70 * time.Second)
			if n := len(holder.Unread()); n != 600 {
				t.Fatalf("the consumer holds %d messages", n)
			}
			other := near.Connect(t).Receiver("e")
			other.AcceptAll()
			site.Process.Terminate(t)
			Start(site)
			time.Sleep(40 * time.Second)
			if got := Bodies(other.Unread()); len(got) > 0 {
				t.Errorf("another consumer also gets %q", got)
			}
			other.Detach()
			site.Connect(t).Sender(Named, "e").Put(Durable("next"))
			holder.Expect("next")
		})
	}
}

// SEC 9.5: nor do they wait for the edge router's debt.
func TestConsumerResumesAtAnEdgeRouterInDebt(t *testing.T) {
	t.Parallel()
	Simulated(t, "restart", func(t *Simulation) {
		r, site := newLimitedRouter(t, "edge", `"maxBytesPerSecond": 10000`), Edge(t, "E", StoreSection(t), QueueSection("e"))
		site.ConnectTo(r.port)
		Start(r.Router, site)
		AwaitQueue(t, r.Clients, "e")
		site.Connect(t).Sender(Named, "e").Put(Durable("small"), Durable(LargeBody(1_000_000)))
		holder := r.Connect(t).Receiver("e")
		holder.Grant(2)
		holder.Receive(2)
		site.Process.Terminate(t)
		Start(site)
		other := site.Connect(t).Receiver("e")
		other.AcceptAll()
		if time.Sleep(time.Minute); len(other.Unread()) > 0 {
			t.Error("another consumer also gets the messages")
		}
	})
}

// startLimitedConnector returns a client of a router whose link route leads to a limited broker, and a sender at that broker.
func startLimitedConnector(t *Simulation) (*Session, *Sender) {
	far := Standalone(t, QueueSection("routed"))
	r := Interior(t, "R", Section("policy", Attributes{"enableVhostPolicy": "yes"}), RouterVhost("$default", AnyAddress),
		Section("vhost", Attributes{"hostname": "far", "groups": `{"$connector": {"maxMessagesPerSecond": 10, ` + AnyAddress + `}}`}),
		Section("connector", Attributes{"name": "far", "port": far.Listen(Attributes{"role": "broker"}), "role": "route-container", "policyVhost": "far"}),
		Section("linkRoute", Attributes{"prefix": "routed", "direction": "out", "connection": "far"}))
	Start(far)
	Start(r)
	time.Sleep(10 * time.Second)
	return r.Connect(t), far.Connect(t).Sender(Named, "routed")
}

// SEC 9.2.
func TestRoutedReceiversOfALimitedConnector(t *testing.T) {
	t.Parallel()
	Simulated(t, "credit with each attach", func(t *Simulation) {
		s, fill := startLimitedConnector(t)
		fill.Put(Numbered(2000)...)
		received := 0
		for range 60 {
			var l *Receiver
			s.Conn.Do(func() {
				l = &Receiver{Link: s.SendAttach("routed", &amqp.Attach{Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some("routed")}})}
				l.WriteFlow(200, false)
			})
			time.Sleep(time.Second)
			received += len(l.Unread())
			l.Detach()
		}
		ExpectNear(t, "messages in a minute", received, 600)
	})
}

// SEC 9.2: a drain ends within seconds, whatever its credit and the limited peer's backlog. Only the last finds nothing.
func TestDrainOfALimitedPeerEnds(t *testing.T) {
	t.Parallel()
	check := func(t *Simulation, l *Receiver, fill *Sender) {
		fill.Put(Numbered(600)...)
		var all []*Delivery
		start := time.Now()
		for _, credit := range []int{1000, 1 << 29} {
			for more := true; more; more = credit == 1000 && len(all) < 600 {
				began := time.Now()
				got := l.Drain(credit)
				if time.Since(began) > 7*time.Second || (len(got) == 0) != (len(all) == 600) {
					t.Fatalf("after %d messages, a drain gets %d in %v", len(all), len(got), time.Since(began))
				}
				Accept(got...)
				all = append(all, got...)
			}
			if credit == 1000 {
				ExpectNear(t, "seconds for 600 messages", int(time.Since(start).Seconds()), 60)
			}
		}
		fill.Put(Text("next"))
		l.Fetch("next")
	}
	Simulated(t, "link route", func(t *Simulation) {
		s, fill := startLimitedConnector(t)
		check(t, s.Receiver("routed"), fill)
	})
	Simulated(t, "queue at an edge router", func(t *Simulation) {
		r, site := newLimitedRouter(t, "edge", `"maxMessagesPerSecond": 10`), Edge(t, "E", QueueSection("e"))
		site.ConnectTo(r.port)
		Start(r.Router, site)
		AwaitQueue(t, r.Clients, "e")
		check(t, r.Connect(t).Receiver("e"), site.Connect(t).Sender(Named, "e"))
	})
	Simulated(t, "shards at two edge routers", func(t *Simulation) {
		r := newLimitedRouter(t, "edge", `"maxMessagesPerSecond": 10`)
		a, b := Edge(t, "A", QueueSection("e")), Edge(t, "B", QueueSection("e"))
		a.ConnectTo(r.port)
		b.ConnectTo(r.port)
		Start(r.Router, a, b)
		time.Sleep(10 * time.Second)
		check(t, r.Connect(t).Receiver("e"), r.Connect(t).Sender(Named, "e"))
	})
}
