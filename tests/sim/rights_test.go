package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// TestChangedRightsOfASiteLoseNothing changes a site's rights while its clients send to the hub's queue and hold its messages (SEC 10.4).
// The hub replaces the uplink each time. The consumer gets every message once and in order, and the site can use each new address.
func TestChangedRightsOfASiteLoseNothing(t *testing.T) {
	t.Parallel()
	forEachSeed(t, 8, func(t *testing.T, seed uint64) {
		random := rand.New(rand.NewPCG(seed, 0))
		Simulate(t, Pick(random, time.Millisecond, 40*time.Millisecond), func(s *Simulation) {
			const rounds = 3
			hub, site := Interior(s, "H", VhostPolicy, StoreSection(s), QueueSection("q"), Section("queueTemplate", Attributes{"prefix": "new"})), Edge(s, "E")
			site.ConnectTo(hub.Group("sites", "edge", BothLists("s", "q")))
			policy := slices.Index(hub.Sections, RouterVhost("sites", BothLists("s", "q")))
			Start(hub, site)
			AwaitQueue(s, site.Clients, "q")
			session := site.Connect(s)
			consumer, sender := session.Receiver("q"), session.Sender(Pick(random, SenderKinds...), "q")
			var inFlight []*Delivery
			allowed := "q"
			for round := range rounds {
				added := fmt.Sprint("new.", round)
				inFlight = append(inFlight, sender.Send(Text(fmt.Sprint(len(inFlight)))))
				held := consumer.Fetch(fmt.Sprint(round))
				allowed += ", " + added
				hub.Sections[policy] = RouterVhost("sites", BothLists("s", allowed))
				hub.Reload()
				for range 40 {
					inFlight = append(inFlight, sender.Send(Text(fmt.Sprint(len(inFlight)))))
					time.Sleep(UpTo(random, 400*time.Millisecond))
				}
				Accept(held)
				for _, d := range inFlight {
					d.ExpectOutcome(amqp.CodeAccepted)
				}
				if n := strings.Count(strings.Join(hub.Process.Log(), ""), "reconnects with its present rights"); n != round+1 {
					t.Fatalf("the hub has replaced %d connections after %d changes", n, round+1)
				}
				session.Sender(Named, added).Send(Text("new")).ExpectOutcome(amqp.CodeAccepted)
			}
			consumer.Grant(len(inFlight))
			consumer.Expect(Numbers(rounds, len(inFlight))...)
			consumer.ExpectOnly()
		})
	})
}
