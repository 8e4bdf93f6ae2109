package distance

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// This file tests when a queue counts as moving, and what its paused senders cost other clients (RT F94a).

// startBesideQueue starts a router with little memory, and another that has the sections.
func startBesideQueue(t *Simulation, delay time.Duration, sections ...string) (r, store *Router) {
	store = Interior(t, "A", sections...)
	r = Interior(t, "B").Join(store)
	r.Settings = Attributes{"messageMemory": fmt.Sprint(smallMemory)}
	t.Network.Delay(simnet.Between("A", "B"), delay)
	Start(store, r)
	time.Sleep(time.Minute)
	return r, store
}

// sendAhead sends the message count times in the background, as fast as the sender's credit allows.
func sendAhead(t *Simulation, s *Sender, m *amqp.Message, count int) (all []*Delivery) {
	s.Conn.Patience = time.Hour
	s.AwaitCredit()
	for range count {
		all = append(all, s.Prepare(m))
	}
	go func() {
		for _, d := range all {
			if !s.Within(time.Hour, func() bool { return s.Credit() > 0 }) || t.Context().Err() != nil {
				return
			}
			d.Finish()
		}
	}()
	return all
}

// expectAccepted lets the consumer take every message, and fails the test if one was refused.
func expectAccepted(t *Simulation, sink *Receiver, all []*Delivery) {
	sink.Grant(len(all))
	for i, d := range all {
		if d.Outcome().Code != amqp.CodeAccepted {
			t.Fatalf("message %d is %v", i, d.Outcome())
		}
	}
}

// The burst arrives while the router is still attaching its first link to the queue.
func TestBurstWaitsForAnIdleDistantQueue(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const senders, count = 2, 200
		r, store := startBesideQueue(t, 50*time.Millisecond, QueueSection("images"))
		sink := store.Connect(t).Receiver("images")
		sink.AcceptAll()
		(&chain{Simulation: t}).sendAtOnce(r, Anonymous, "images", senders, count, 60_000)
		expectArrivals(sink, senders*count)
	})
}

// The broker accepts the messages that it has already got, and gives no new credit for minutes.
func TestBurstWaitsForAQueueThatOnlyAccepts(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r, store := startBesideQueue(t, 10*time.Millisecond, Section("queue", Attributes{"name": "images", "maxCount": 5}))
		sink := store.Connect(t).Receiver("images")
		consumeSteadily(t, sink, 1, 5*time.Second)
		var all []*Delivery
		r.Connect(t).Sender(Named, "images").Put(Text("first"))
		for range 8 {
			all = append(all, sendAhead(t, r.Connect(t).Sender(Anonymous, "images"), Text(LargeBody(60_000)), 32)...)
			time.Sleep(5 * time.Millisecond)
		}
		time.Sleep(90 * time.Second)
		expectAccepted(t, sink, all)
	})
}

// The slow queue's senders keep the memory at the level at which they are paused.
func TestSlowQueueDoesNotHarmOtherClients(t *testing.T) {
	t.Parallel()
	for name, other := range map[string]func(t *Simulation, client *Session, r, store *Router){
		"credit": func(t *Simulation, client *Session, _, _ *Router) { client.Sender(Named, "far").Put(Text("m")) },
		"another slow queue": func(t *Simulation, client *Session, _, _ *Router) {
			s := client.Sender(Anonymous, "jobs")
			for range 40 {
				s.Send(Text(LargeBody(5000)))
				time.Sleep(10 * time.Millisecond)
			}
			client.Sender(Named, "far").Put(Text("m"))
		},
		"copies for a resend": func(t *Simulation, client *Session, r, store *Router) {
			s := client.Sender(Named, "orders")
			s.Put(Text("first"))
			reset := t.LoseTraffic(r, store)
			d := s.Send(Durable("second"))
			time.Sleep(100 * time.Millisecond)
			reset()
			client.Conn.Patience = time.Minute
			d.ExpectOutcome(amqp.CodeAccepted)
		},
	} {
		Simulated(t, name, func(t *Simulation) {
			slow := func(name string) string { return Section("queue", Attributes{"name": name, "maxCount": 2}) }
			r, store := startBesideQueue(t, 10*time.Millisecond, StoreSection(t), slow("images"), slow("jobs"), QueueSection("orders"))
			sink := store.Connect(t).Receiver("images")
			consumeSteadily(t, sink, 1, 2*time.Second)
			consumeSteadily(t, store.Connect(t).Receiver("jobs"), 1, 2*time.Second)
			store.Connect(t).Receiver("far").AcceptAll()
			for range 2 {
				sendAhead(t, r.Connect(t).Sender(Anonymous, "images"), Text(LargeBody(60_000)), 240)
			}
			time.Sleep(time.Minute)
			client := r.Connect(t)
			client.Conn.Patience = time.Second
			other(t, client, r, store)
			sink.Grant(1000)
			time.Sleep(time.Minute)
		})
	}
}

// The burst fits into the memory, so nothing is gained by a pause, which would delay the other session.
func TestBurstThatFitsDoesNotPauseItsClient(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := startSmallRouter(t, Section("queue", Attributes{"name": "images", "maxCount": 5}))
		sink := r.Connect(t).Receiver("images")
		consumeSteadily(t, sink, 1, time.Second)
		r.Connect(t).Receiver("service").AcceptAll()
		client := r.Connect(t)
		requests := client.Conn.Session().Sender(Named, "service")
		all := sendAhead(t, client.Sender(Anonymous, "images"), Text(LargeBody(60_000)), 150)
		time.Sleep(5 * time.Second)
		began := time.Now()
		if requests.Put(Text("m")); time.Since(began) > time.Second {
			t.Errorf("the request has waited for %v", time.Since(began))
		}
		expectAccepted(t, sink, all)
	})
}

// The group's shard is full and has no consumer, while the other shard takes messages.
func TestStoppedShardIsNotMovedByAnother(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := StartGroupShards(t, Attributes{"maxCount": 200})
		n.Hub.Settings = Attributes{"messageMemory": fmt.Sprint(smallMemory)}
		n.Hub.Reload()
		other, s := n.Hub.Connect(t).Sender(Anonymous, "q"), n.Hub.Connect(t).Sender(Anonymous, "q")
		for range 150 {
			s.Put(InGroup(n.Groups[0], "small"))
		}
		sendAhead(t, s, InGroup(n.Groups[0], LargeBody(60_000)), 280)
		for range 12 {
			other.Put(InGroup(n.Groups[1], "small"))
			time.Sleep(5 * time.Second)
		}
		if used := memoryUsed(n.Hub.Agent(t)); !Matches(used, AtMost(smallMemory/4)) {
			t.Errorf("the messages for the stopped shard still hold %v bytes", used)
		}
		n.Hub.Connect(t).Receiver("q").AcceptAll()
		time.Sleep(time.Minute)
	})
}
