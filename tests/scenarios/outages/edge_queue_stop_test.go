package outages

import (
	"fmt"
	"strings"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// startHubAndSite starts an interior router with the queue "work", and an edge router with the queue "q". join connects them.
func startHubAndSite(t *Simulation, maxCount int, join func(hub, site *Router)) (hub, site *Router) {
	hub = Interior(t, "hub", QueueSection("work"))
	site = Edge(t, "site", Section("queue", Attributes{"name": "q", "maxCount": maxCount}))
	join(hub, site)
	Start(hub, site)
	hub.AwaitOnline(site)
	return hub, site
}

func joinHub(hub, site *Router) { site.Join(hub) }

// linger gives the client an unsettled message, so that a stop of its router waits four seconds for it.
func (c leaver) linger(r *Router) {
	r.Publish("work", "never settled")
	c.Receiver("work").Fetch("never settled")
}

// CFG A28e.
func TestStopStoresPresettledMessagesAtAnEdgeRouter(t *testing.T) {
	t.Parallel()
	for _, kind := range SenderKinds {
		for _, tt := range []struct {
			name            string
			maxCount        int
			lingers, closes bool
			delay           time.Duration
		}{
			{name: "a queue with room", maxCount: 10_000},
			{name: "a queue with room, and a slow client", maxCount: 10_000, lingers: true},
			{name: "a full queue", maxCount: 10},
			{name: "a full queue, and a slow client", maxCount: 10, lingers: true},
			{name: "a full queue far away, and a slow client", maxCount: 10, lingers: true, delay: 150 * time.Millisecond},
			{name: "a full queue, and a client that has left", maxCount: 10, closes: true},
		} {
			if kind == Named && tt.maxCount == 10 { // its credit ends when the queue is full
				continue
			}
			Simulated(t, fmt.Sprint(kind, " sender, ", tt.name), func(t *Simulation) {
				hub, site := startHubAndSite(t, tt.maxCount, joinHub)
				c, p := dialLeaver(t, hub.Clients), hub.Process.(*SimProcess)
				t.SlowDown(site, tt.delay)
				if tt.lingers {
					c.linger(hub)
				}
				out, sent := c.Sender(kind, "q"), 0
				out.AwaitCredit()
				time.AfterFunc(time.Second, func() { p.Terminate(t) })
				for ; !c.isClosed() && (!tt.closes || sent < 50); time.Sleep(10 * time.Millisecond) {
					if c.try(out, Durable(fmt.Sprint(sent)), Presettled) != nil {
						sent++
					}
				}
				if tt.closes {
					c.Conn.Close()
				}
				<-p.Ended
				if log := strings.Join(p.Log(), "\n"); !strings.Contains(log, "Drain finished") {
					t.Errorf("the drain has not finished:\n%s", log)
				}
				in := site.Connect(t).Receiver("q")
				for _, body := range Numbers(0, sent) {
					Accept(in.Fetch(body))
				}
			})
		}
	}
}

// CFG A28e: a slow client keeps an edge router only if it sends to that router's queue, and there is no other uplink.
func TestWhenAStopKeepsAnEdgeRouter(t *testing.T) {
	t.Parallel()
	const elsewhere = "amqp://127.0.0.1:1"
	for _, tt := range []struct {
		name, address string
		join          func(hub, site *Router)
		keeps         bool
	}{
		{"one uplink", "q", joinHub, true},
		{"a sender to another queue", "work", joinHub, false},
		{"a connector to a broker", "q", func(hub, site *Router) {
			site.Sections = append(site.Sections, BrokerConnector("external", 1, nil))
			site.Join(hub)
		}, true},
		{"a second connector", "q", func(hub, site *Router) { site.Join(hub).ConnectTo(1) }, false},
		{"alternateUrls", "q", func(hub, site *Router) {
			port := hub.Listen(Attributes{"role": "edge"})
			site.Sections = append(site.Sections, Section("connector", Attributes{"host": "127.0.0.1", "port": port, "role": "edge", "alternateUrls": elsewhere}))
		}, false},
		{"a listener that a cluster announces", "q", func(hub, site *Router) {
			site.ConnectTo(hub.Listen(Attributes{"name": "edges", "role": "edge"}))
			FormCluster([]*Router{hub}, Attributes{"announce": "edges"})
		}, false},
		{"failoverUrls", "q", func(hub, site *Router) {
			site.ConnectTo(hub.Listen(Attributes{"role": "edge", "failoverUrls": elsewhere}))
		}, false},
	} {
		Simulated(t, tt.name, func(t *Simulation) {
			hub, site := startHubAndSite(t, 10, tt.join)
			c, p := dialLeaver(t, hub.Clients), hub.Process.(*SimProcess)
			c.linger(hub)
			c.Sender(Named, tt.address).Put(Durable(""))
			go p.Terminate(t)
			time.Sleep(2 * time.Second)
			if kept := !hasLostItsUplink(site); kept != tt.keeps {
				t.Errorf("the edge router is still connected: %v, want %v", kept, tt.keeps)
			}
			<-p.Ended
		})
	}
}

func hasLostItsUplink(site *Router) bool {
	return strings.Contains(strings.Join(site.Process.(*SimProcess).Log(), "\n"), "to interior lost")
}

// CFG A28e: a closed sender keeps an edge router until its messages are stored, and no longer than the deadline of a transaction.
func TestClosedSenderKeepsAnEdgeRouterForALimitedTime(t *testing.T) {
	t.Parallel()
	for quota, leavesWithin := range map[int]time.Duration{100_000_000: 2 * time.Second, 2_000_000: 7500 * time.Millisecond} {
		Simulated(t, fmt.Sprint("a quota of ", quota), func(t *Simulation) {
			hub := Interior(t, "hub")
			site := Edge(t, "site", Section("broker", Attributes{"name": "broker", "maxMemoryPerUser": quota}),
				Section("queueTemplate", Attributes{"prefix": "q", "maxCount": 10, "durable": false})).Join(hub)
			Start(hub, site)
			hub.AwaitOnline(site)
			s, p := hub.Connect(t), hub.Process.(*SimProcess)
			out := s.Sender(Anonymous, "q.a")
			for range 100 {
				out.Send(Durable(LargeBody(50_000)), Presettled)
			}
			time.Sleep(time.Second)
			s.Conn.Close()
			go p.Terminate(t)
			time.Sleep(leavesWithin)
			if !hasLostItsUplink(site) {
				t.Error("the edge router is still connected")
			}
			<-p.Ended
			if failed := strings.Contains(strings.Join(p.Log(), "\n"), "Drain failed"); failed != (quota < 100*50_000) {
				t.Errorf("the drain has failed: %v", failed)
			}
		})
	}
}

// CFG A28e: a queue keeps its limit while the sender is open, and also when an edge router is only asked to reconnect.
func TestKeptEdgeRouterIsNotOverfilledEarly(t *testing.T) {
	t.Parallel()
	for _, cause := range []string{"SIGTERM", "reconnect"} {
		Simulated(t, cause, func(t *Simulation) {
			hub, site := startHubAndSite(t, 10, func(hub, site *Router) { site.ConnectTo(hub.Listen(Attributes{"name": "edges", "role": "edge"})) })
			c, p := dialLeaver(t, hub.Clients), hub.Process.(*SimProcess)
			c.linger(hub)
			out := c.Sender(Anonymous, "q")
			for _, m := range Numbered(50) {
				out.Send(m, Presettled)
			}
			time.Sleep(time.Second)
			if cause == "SIGTERM" {
				go p.Terminate(t)
				defer func() { <-p.Ended }()
			} else {
				c.Conn.Close()
				hub.Agent(t).MustCreate("reconnect", "all", Attributes{"listener": "edges"})
			}
			time.Sleep(2 * time.Second)
			site.Agent(t).Await("queue", "q", Attributes{"msgDepth": 10})
		})
	}
}
