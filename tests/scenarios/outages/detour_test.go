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
				SendPresettled(out, 100)
				time.Sleep(5 * time.Second)
				if got := len(store.Unread()); got != 100 {
					t.Errorf("the fallback got %d of 100 messages", got)
				}
			})
		})
	}
}
