package directory

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// expectWaypoints checks which queues have a waypoint at the router.
func expectWaypoints(r *Router, want ...string) {
	r.T.Helper()
	var names []string
	for _, row := range r.Agent(r.T).ActualRows("router.config.address", "name") {
		if name, _ := row["name"].(string); strings.HasPrefix(name, "queue/") {
			names = append(names, strings.TrimPrefix(name, "queue/"))
		}
	}
	if slices.Sort(names); !slices.Equal(names, want) {
		r.T.Errorf("router %s has waypoints for %q, want %q", r.ID, names, want)
	}
}

// QUEUE 4.1: only the queues whose waypoint something uses have one.
func TestWaypointsAreCreatedOnDemand(t *testing.T) {
	t.Parallel()
	exchange := Section("exchange", Attributes{"name": "x", "address": "site/x"}) +
		Section("binding", Attributes{"exchangeName": "x", "bindingKey": "#", "nextHopAddress": "site/bound"})
	for name, layout := range map[string]func(t *Simulation, host *Router) (user *Router){
		"the same router": func(t *Simulation, host *Router) *Router {
			host.Sections = append(host.Sections, exchange)
			return host
		},
		"a second router": func(t *Simulation, host *Router) *Router { return Interior(t, "B", exchange).Join(host) },
		"an edge":         func(t *Simulation, host *Router) *Router { return Edge(t, "E", exchange).Join(host) },
		"a restricted edge": func(t *Simulation, host *Router) *Router {
			host.Sections = append(host.Sections, VhostPolicy)
			host.Clients = host.Group("all", "normal", `"sources": "*", "targets": "*"`)
			site := Edge(t, "E", exchange)
			site.ConnectTo(host.Group("sites", "edge", `"sources": "site/*, _$qd.*, E", "targets": "site/*, _$qd.*"`))
			return site
		},
	} {
		Simulated(t, name, func(t *Simulation) {
			host := Interior(t, "A", StoreSection(t), QueueSection("site/bound"), QueueSection("site/idle"), TopicSection("news"))
			user := layout(t, host)
			Start(slices.Compact([]*Router{host, user})...)
			for restarts := range 2 {
				if restarts > 0 {
					time.Sleep(15 * time.Second)
				}
				user.Connect(t).Sender(Named, "site/x").Put(withSubject("routed"))
				user.Publish("site/idle", "direct")
				host.ExpectQueued("site/bound", "routed")
				host.ExpectQueued("site/idle", "direct")
				expectWaypoints(host, "site/bound")
				host.Process.Kill()
				Start(host)
			}
		})
	}
}

// QUEUE 4.1: a binding works as soon as its CREATE has been answered.
func TestNewBindingReachesItsQueueAtOnce(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c := NewCluster(t, []string{QueueSection("q0"), QueueSection("q1"), QueueSection("q2")})
		exchange := Section("exchange", Attributes{"name": "x", "address": "x"})
		hub := Interior(t, "H").Join(c.Members...)
		Start(c.Members...)
		users := []*Router{Interior(t, "X", exchange).Join(hub), Edge(t, "E", strings.ReplaceAll(exchange, "address: x", "address: y")).Join(hub)}
		Start(hub, users[0], users[1])
		leader := c.AwaitLeader()
		time.Sleep(15 * time.Second)
		for i, user := range users {
			queue := fmt.Sprint("q", i)
			user.Agent(t).MustCreate("router.config.binding", "b", Attributes{"exchangeName": "x", "nextHopAddress": queue})
			user.Connect(t).Sender(Named, "xy"[i:i+1]).Put(withSubject("routed"))
			leader.ExpectQueued(queue, "routed")
		}
		for _, member := range c.Members {
			expectWaypoints(member, "q0", "q1")
		}
	})
}

// QUEUE 4.1: a router's own messages to a queue wait for the waypoint, in order.
func TestManagementReplyToAQueue(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host := Interior(t, "A", QueueSection("replies"))
		access := Interior(t, "B").Join(host)
		Start(host, access)
		access.AwaitOnline(host)
		expectWaypoints(host)
		requests := access.Connect(t).Sender(Named, "$management")
		for _, id := range Numbers(0, 100) {
			requests.Put(requestWithReplyTo("replies", id))
			time.Sleep(7 * time.Millisecond)
		}
		host.Agent(t).Await("queue", "replies", Attributes{"msgDepth": 100})
		replies := host.Connect(t).Receiver("replies")
		replies.AcceptAll()
		for i, d := range replies.Receive(100) {
			if got := d.Message.Properties.CorrelationID; got != fmt.Sprint(i) {
				t.Fatalf("got the reply %v, want %d", got, i)
			}
		}
	})
}

// An address section that makes all names unavailable does not hide the router's own queues.
func TestOwnQueueIsAvailableWithoutAWaypoint(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, Section("address", Attributes{"prefix": "shop", "distribution": "unavailable"}), QueueSection("shop/orders"))
		Start(r)
		r.Publish("shop/orders", "kept")
		r.ExpectQueued("shop/orders", "kept")
	})
}

// withSubject returns a durable message that an exchange can match.
func withSubject(body string) *amqp.Message {
	m := Durable(body)
	m.Properties = &amqp.Properties{Subject: amqp.Some("a")}
	return m
}

// QUEUE 4.1: an exchange accepts every message while it gets a binding to another queue.
func TestNewBindingInterruptsNoSender(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"interior", "edge"} {
		Simulated(t, mode, func(t *Simulation) {
			binding := func(queue string) Attributes { return Attributes{"exchangeName": "x", "nextHopAddress": queue} }
			phases := Section("address", Attributes{"prefix": "phased", "ingressPhase": 2, "egressPhase": 3})
			host := Interior(t, "A", QueueSection("first"), QueueSection("created"), QueueSection("reloaded"), QueueSection("phased"), phases)
			user := NewRouter(t, "B", mode, []string{Section("exchange", Attributes{"name": "x", "address": "x"}), Section("binding", binding("first"))}).Join(host)
			Start(host, user)
			time.Sleep(15 * time.Second)
			s, done := user.Connect(t).Sender(Named, "x"), make(chan struct{})
			go func() {
				defer close(done)
				for range 1000 {
					s.Put(withSubject("m"))
					time.Sleep(10 * time.Millisecond)
				}
			}()
			user.Agent(t).MustCreate("router.config.binding", "b", binding("created"))
			user.Sections = append(user.Sections, Section("binding", binding("reloaded")))
			user.Reload()
			user.Sections = append(user.Sections, phases, Section("binding", Attributes{"exchangeName": "x", "nextHopAddress": "phased", "nextHopPhase": 2}))
			user.Reload()
			<-done
			for _, row := range host.Query(t, "queue", "name", "msgDepth") {
				if Matches(row["msgDepth"], 0) || (row["name"] == "first" && !Matches(row["msgDepth"], 1000)) {
					t.Errorf("the host has %v", row)
				}
			}
		})
	}
}

// QUEUE 4.1: the request of a restricted edge router counts even if its interior router learns of the queue later.
func TestRestrictedEdgeAsksBeforeTheNameIsListed(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, port := RestrictingHub(t)
		host := Interior(t, "A", StoreSection(t), QueueSection("site/bound")).Join(hub)
		site := Edge(t, "E", Section("exchange", Attributes{"name": "x", "address": "site/x"}),
			Section("binding", Attributes{"exchangeName": "x", "nextHopAddress": "site/bound"}))
		site.ConnectTo(port)
		Start(hub, host, site)
		time.Sleep(15 * time.Second)
		state := hub.StateFile()
		host.Process.Kill()
		hub.Process.Kill()
		if err := os.Remove(state); err != nil {
			t.Fatal(err)
		}
		Start(hub)
		time.Sleep(10 * time.Second)
		Start(host)
		time.Sleep(15 * time.Second)
		site.Connect(t).Sender(Named, "site/x").Put(withSubject("routed"))
		host.ExpectQueued("site/bound", "routed")
	})
}

func requestWithReplyTo(address, id string) *amqp.Message {
	return &amqp.Message{
		Properties:            &amqp.Properties{ReplyTo: amqp.Some(address), CorrelationID: id},
		ApplicationProperties: amqp.Map{{Key: "operation", Value: "GET-MGMT-NODES"}}, Body: amqp.Map{},
	}
}

// QUEUE 4.1: a fallback's consumer does not stand in for a waypoint.
func TestQueueWithAFallbackGetsItsWaypoint(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		fallback := Section("address", Attributes{"prefix": "shop", "enableFallback": "yes"})
		host := Interior(t, "A", fallback, QueueSection("shop/replies"), QueueSection("shop/orders"))
		access := Interior(t, "B", fallback).Join(host)
		Start(host, access)
		access.AwaitOnline(host)
		s := access.Connect(t)
		for _, name := range []string{"shop/replies", "shop/orders"} {
			s.Receiver(name, WithCapability("qd.fallback")).AcceptAll()
		}
		access.Publish("shop/replies", "first")
		time.Sleep(5 * time.Second)
		s.Sender(Named, "$management").Put(requestWithReplyTo("shop/replies", "1"))
		s.Sender(Named, "shop/orders", WithCapability("qd.fallback")).Put(Durable("kept"))
		host.Agent(t).Await("queue", "shop/replies", Attributes{"msgDepth": 2})
		host.ExpectQueued("shop/orders", "kept")
	})
}

// QUEUE 4.2: each consumer of a multicast waypoint gets every message.
func TestQueueWithAMulticastWaypoint(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, QueueSection("news"), Section("address", Attributes{"prefix": "news", "waypoint": "yes", "distribution": "multicast"}))
		Start(r)
		consumers := []*Receiver{r.Connect(t).Receiver("news"), r.Connect(t).Receiver("news")}
		for _, c := range consumers {
			c.AcceptAll()
		}
		time.Sleep(5 * time.Second)
		r.Publish("news", "1", "2")
		for _, c := range consumers {
			c.Expect("1", "2")
		}
	})
}

// QUEUE 4.1: an address section that is added later does not disturb a queue.
func TestAddressSectionAfterItsQueue(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		first := Interior(t, "A", QueueSection("shop.orders"), QueueSection("exact"), QueueSection("idle"), Section("exchange", Attributes{"name": "x", "address": "x"}))
		second := Interior(t, "B", QueueSection("shop.orders")).Join(first)
		Start(first, second)
		first.AwaitOnline(second)
		manager := first.Agent(t)
		_, err := manager.Create("router.config.address", "exact", Attributes{"pattern": "exact"})
		t.ExpectError(err, "Already exists")
		manager.MustCreate("router.config.address", "shop", Attributes{"prefix": "shop", "distribution": "multicast"})
		manager.MustCreate("router.config.address", "plain", Attributes{"prefix": "idle", "brokered": true})
		expectWaypoints(first, "exact", "shop.orders")
		manager.MustCreate("router.config.binding", "b", Attributes{"exchangeName": "x", "nextHopAddress": "shop.orders"})
		time.Sleep(5 * time.Second)
		first.Connect(t).Sender(Named, "x").Put(withSubject("once"))
		consumer := first.Connect(t).Receiver("shop.orders")
		consumer.AcceptAll()
		consumer.ExpectOnly("once")
	})
}

// QUEUE 4.1: a router that knows only configured addresses still takes a link to a queue's waypoint.
func TestWaypointWhereAddressesAreUnavailable(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host := Interior(t, "A", QueueSection("orders"))
		access := Interior(t, "B").Join(host)
		access.Settings = Attributes{"defaultDistribution": "unavailable"}
		Start(host, access)
		access.AwaitOnline(host)
		time.Sleep(5 * time.Second)
		access.Connect(t).Sender(Named, "orders", WithCapability("qd.fallback")).Put(Durable("kept"))
		host.ExpectQueued("orders", "kept")
	})
}

// A queue stores its clients' messages even if an address section has taken the pattern of its waypoint.
func TestQueueWhoseWaypointCannotBeCreated(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, QueueSection("orders"), Section("address", Attributes{"pattern": "orders"}))
		Start(r)
		r.AwaitLog("Cannot create the waypoint of queue broker/orders")
		r.Publish("orders", "kept")
		r.ExpectQueued("orders", "kept")
	})
}
