package resumption

import (
	"bytes"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"qdrouter/internal/queuelink"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// QUEUE 9.2: after a restart, another client reaches the broker before the router of the subscription's consumer does.
func TestSubscriptionIsInUseUntilItsConsumerReturns(t *testing.T) {
	t.Parallel()
	own, shared := DurableSubscriber("d"), SharedSubscriber("d", true)
	for name, tt := range map[string]struct {
		holder    LinkOption
		isRefused func(*Session) bool
	}{
		"own replacement": {own, func(s *Session) bool { return s.Receiver("news", own, WithSelector("n > 2")).Refused() }},
		"replacement":     {shared, func(s *Session) bool { return s.Receiver("news", shared, WithSelector("n > 2")).Refused() }},
		"ifUnused": {own, func(s *Session) bool {
			_, err := s.Agent().Call("DELETE", "subscription", "news/$sub/app/d", Attributes{"ifUnused": true})
			return err != nil && strings.Contains(err.Error(), "ifUnused")
		}},
		"unsubscribe": {shared, func(s *Session) bool {
			r := s.FindSubscription("d|global", Globally)
			r.Detach()
			return r.PeerDetach.Error != nil
		}},
	} {
		Simulated(t, name, func(t *Simulation) {
			host, access := StartHostAndAccess(t, nil, TopicSection("news"))
			holder := DialAs(t, access.Clients, "app").Session().Receiver("news", tt.holder)
			host.Publish("news", "kept")
			host.Process.Terminate(t)
			heal := t.CutOff(access)
			Start(host)
			other := DialAs(t, host.Clients, "app").Session()
			time.AfterFunc(time.Second, heal)
			if !tt.isRefused(other) {
				t.Error("the other client was not refused")
			}
			holder.Fetch("kept")
		})
	}
}

// QUEUE 9.2: the takeover must also wait for the acknowledgements that the returning consumer has made in the outage.
func TestTakeoverWaitsForTheOutcomesOfAReturningConsumer(t *testing.T) {
	t.Parallel()
	for name, begin := range map[string]func(t *Simulation, host *Router) (end func()){
		"stop":    func(t *Simulation, host *Router) func() { host.Process.Terminate(t); return func() { Start(host) } },
		"kill":    func(_ *Simulation, host *Router) func() { host.Process.Kill(); return func() { Start(host) } },
		"cut off": (*Simulation).CutOff,
	} {
		Simulated(t, name, func(t *Simulation) {
			host, access := StartHostAndAccess(t, nil, TopicSection("news"))
			first := DialAs(t, access.Clients, "app").Session().Receiver("news", DurableSubscriber("d"))
			host.Publish("news", "processed", "next")
			d := first.Fetch("processed")
			end := begin(t, host)
			access.AwaitOffline(host)
			Accept(d)
			t.Network.Delay(simnet.Between(host.ID, access.ID), 20*time.Millisecond)
			second := DialAs(t, access.Clients, "app").Session().RequestReceiver("news", DurableSubscriber("d"))
			end()
			second.Expect("next")
		})
	}
}

// The wait for that consumer does not count towards the expiry.
func TestSubscriptionIsFreeWhenItsConsumerDoesNotReturn(t *testing.T) {
	t.Parallel()
	for _, delay := range []time.Duration{0, 700 * time.Millisecond, 1400 * time.Millisecond} {
		Simulated(t, delay.String(), func(t *Simulation) {
			host, access := StartHostAndAccess(t, nil, Section("topic", Attributes{"name": "news", "subscriptionExpirySeconds": 1}))
			DialAs(t, access.Clients, "app").Session().Receiver("news", DurableSubscriber("d")).ExpectAttached()
			host.Publish("news", "kept")
			host.Process.Terminate(t)
			access.Process.Kill()
			Start(host)
			time.Sleep(delay)
			DialAs(t, host.Clients, "app").Session().Receiver("news", DurableSubscriber("d")).Fetch("kept")
		})
	}
}

func TestLostConsumersCountAtARestartedBroker(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		other := Interior(t, "B", StoreSection(t), TopicSection("other"))
		host := Interior(t, "A", StoreSection(t), QueueSection("q"), TopicSection("news")).Join(other)
		access := Interior(t, "X").Join(host)
		Start(other, host, access)
		access.AwaitOnline(host, other)
		s := DialAs(t, access.Clients, "app").Session()
		holders := []*Receiver{s.Receiver("q"), s.Receiver("news", DurableSubscriber("d")), s.Receiver("news", SharedSubscriber("s", true))}
		host.Publish("q", "kept")
		host.Publish("news", "kept")
		host.Process.Terminate(t)
		heal := t.CutOff(access)
		Start(host)
		host.AwaitOnline(other)

		s = DialAs(t, host.Clients, "app").Session()
		if _, err := s.Agent().Call("DELETE", "queue", "q", Attributes{"ifUnused": true}); err == nil || !strings.Contains(err.Error(), "in use") {
			t.Errorf("the deletion of the queue reports %v, want that it is in use", err)
		}
		if !s.Receiver("other", DurableSubscriber("d")).Refused() {
			t.Error("the subscription has moved to another topic")
		}
		second := s.Receiver("news", SharedSubscriber("s", true))
		if second.Detach(); second.PeerDetach.Error != nil {
			t.Errorf("the close of one of two consumers has failed: %v", second.PeerDetach.Error)
		}
		heal()
		for _, r := range holders {
			r.Fetch("kept")
		}
	})
}

func TestAbsentSubscriberOutlastsExpiryAndReplacement(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, nil, Section("topic", Attributes{"name": "news", "subscriptionExpirySeconds": 5}))
		shared := SharedSubscriber("s", false)
		holder := access.Connect(t).Receiver("news", shared)
		host.Publish("news", "kept")
		heal := t.CutOff(access)
		time.Sleep(15 * time.Second)
		time.AfterFunc(time.Second, heal)
		if !host.Connect(t).Receiver("news", shared, WithSelector("n > 2")).Refused() {
			t.Error("the subscription was replaced")
		}
		holder.Fetch("kept")
	})
}

// QUEUE 9.2: a router on the path falls silent with a request, and passes it on when the client has subscribed again over another path.
func TestLateRequestLeavesASubscriptionAlone(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"unsubscribe", "subscribe", "another-router"} {
		Simulated(t, name, func(t *Simulation) {
			var silence atomic.Pointer[func()]
			t.Network.Observe(func(written []byte) {
				isRequest := bytes.Contains(written, []byte("qd.binding")) && !bytes.Contains(written, []byte(queuelink.Find))
				if f := silence.Load(); f != nil && isRequest && silence.CompareAndSwap(f, nil) {
					(*f)()
				}
			})
			host, access := Interior(t, "A", StoreSection(t), QueueSection("q"), TopicSection("news")), Interior(t, "X")
			transit, startSpare := startTwoPaths(t, access, host)
			s := DialAs(t, access.Clients, "app").Session()
			s.Receiver("news", DurableSubscriber("d")).Suspend()
			startSpare()
			heals := make(chan func(), 1)
			block := func() { heals <- t.Network.Block(simnet.Around(transit.ID)) }
			if name == "subscribe" {
				silence.Store(&block)
				first := s.Receiver("news", DurableSubscriber("d"))
				first.ExpectAttached()
				first.Suspend()
			} else {
				first := s.FindSubscription("d")
				first.ExpectAttached()
				block()
				first.Detach() // It fails.
			}
			if name == "another-router" {
				s = DialAs(t, host.Clients, "app").Session()
			}
			s.Unsubscribe("d")
			options := []LinkOption{DurableSubscriber("d"), WithSelector("n >= 0")}
			second := s.Receiver("news", options...)
			second.ExpectAttached()
			second.Suspend()
			host.Connect(t).Sender(Named, "news").Put(Number(0))
			time.Sleep(200 * time.Millisecond) // for the detach
			(<-heals)()
			time.Sleep(5 * time.Second)
			s.Receiver("news", options...).Fetch("0")
		})
	}
}

// QUEUE 9.2: the unsubscribe takes effect, and its answer is lost. The application subscribes again elsewhere before its router notices.
func TestUnsubscribeTakesEffectOnce(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := Interior(t, "A", StoreSection(t), QueueSection("q"), TopicSection("news")), Interior(t, "X")
		transit, startSpare := startTwoPaths(t, access, host)
		s := DialAs(t, access.Clients, "app").Session()
		s.Receiver("news", DurableSubscriber("d")).Suspend()
		startSpare()
		first := s.FindSubscription("d")
		first.ExpectAttached()
		t.Cleanup(t.Network.Block(func(from, to string) bool { return from == transit.ID && to == access.ID }))
		first.SendDetach()
		host.Agent(t).Await("topic", "news", Attributes{"subscriptionCount": 0})
		s = DialAs(t, host.Clients, "app").Session()
		s.Receiver("news", DurableSubscriber("d")).Suspend()
		host.Publish("news", "kept")
		first.AwaitDetach()
		s.Receiver("news", DurableSubscriber("d")).Fetch("kept")
	})
}
