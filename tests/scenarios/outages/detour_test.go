package outages

import (
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// RT F23a, F43: an address's consumers at two routers of a triangle leave together, and each router still knows of the other's.
// The fallback gets the presettled messages that are on their way, whichever of the two routers has it.
func TestDetourDoesNotMissTheFallback(t *testing.T) {
	t.Parallel()
	for i, name := range []string{"at the first consumer", "at the second consumer"} {
		t.Run(name, func(t *testing.T) {
			Simulate(t, 20*time.Millisecond, func(t *Simulation) {
				fallback := Section("address", Attributes{"prefix": "a", "enableFallback": true})
				from := Interior(t, "from", fallback)
				one := Interior(t, "one", fallback).Join(from)
				two := Interior(t, "two", fallback).Join(from, one)
				Start(from, one, two)
				store := []*Router{one, two}[i].Connect(t).Receiver("a", WithCapability("qd.fallback"))
				store.AcceptAll()
				consumers := []*Receiver{one.Connect(t).Receiver("a"), two.Connect(t).Receiver("a")}
				time.Sleep(15 * time.Second)
				out := from.Connect(t).Sender(Named, "a")
				out.AwaitCredit()
				for _, in := range consumers {
					in.SendDetach()
				}
				time.Sleep(time.Millisecond) // a message that arrives in the same instant could still be queued for a consumer
				SendPresettled(out, 100)
				time.Sleep(5 * time.Second)
				if got := len(store.Unread()); got != 100 {
					t.Errorf("the fallback got %d of 100 messages", got)
				}
			})
		})
	}
}

// RT F43: an address's only consumer leaves while presettled messages are on their way to its router, which has the fallback.
func TestFallbackGetsWhatIsOnItsWayToTheLastConsumer(t *testing.T) {
	t.Parallel()
	Simulate(t, 20*time.Millisecond, func(t *Simulation) {
		fallback := Section("address", Attributes{"prefix": "a", "enableFallback": true})
		from := Interior(t, "from", fallback)
		to := Interior(t, "to", fallback).Join(from)
		Start(from, to)
		store, in := to.Connect(t).Receiver("a", WithCapability("qd.fallback")), to.Connect(t).Receiver("a")
		store.AcceptAll()
		time.Sleep(15 * time.Second)
		out := from.Connect(t).Sender(Named, "a")
		out.AwaitCredit()
		in.SendDetach()
		time.Sleep(time.Millisecond)
		SendPresettled(out, 20)
		time.Sleep(5 * time.Second)
		if got := len(store.Unread()); got != 20 {
			t.Errorf("the fallback got %d of 20 messages", got)
		}
	})
}

// RT F23a, F26: a router's only consumer repeatedly leaves while a presettled message is on its way. The consumers of
// the fallback take those messages in turn, although the router could also give each a detour.
func TestFallbackRotatesInsteadOfADetour(t *testing.T) {
	t.Parallel()
	Simulate(t, 20*time.Millisecond, func(t *Simulation) {
		fallback := Section("address", Attributes{"prefix": "a", "enableFallback": true})
		from := Interior(t, "from", fallback)
		one := Interior(t, "one", fallback).Join(from)
		costlyTo := func(r *Router) Attributes {
			return Attributes{"host": "127.0.0.1", "port": r.Listen(Attributes{"role": "inter-router"}), "role": "inter-router", "cost": 100}
		}
		two := Interior(t, "two", fallback, Section("connector", costlyTo(from)), Section("connector", costlyTo(one)))
		Start(from, one, two)
		first := one.Connect(t).Receiver("a", WithCapability("qd.fallback"))
		second := one.Connect(t).Receiver("a", WithCapability("qd.fallback"))
		for _, in := range []*Receiver{first, second, two.Connect(t).Receiver("a")} {
			in.AcceptAll()
		}
		client, out := one.Connect(t), from.Connect(t).Sender(Named, "a")
		for range 4 {
			leaving := client.Receiver("a")
			time.Sleep(15 * time.Second)
			leaving.SendDetach()
			SendPresettled(out, 1)
			time.Sleep(time.Second)
		}
		if a, b := len(first.Unread()), len(second.Unread()); a != 2 || b != 2 {
			t.Errorf("the fallback's consumers got %d and %d messages, want 2 each", a, b)
		}
	})
}
