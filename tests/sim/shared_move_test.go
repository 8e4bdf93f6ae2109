package sim

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"qdrouter/internal/testkit/testsize"
	"qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// movingText gives a queue, and a topic that feeds a shop, to one hub.
func movingText(hub *Router) []string {
	return []string{
		"queue { name: sales; routers: " + hub.ID + " }",
		"topic { name: prices; routers: " + hub.ID + " }",
		"subscription { name: prices::shop; forwardTo: shop.prices; routers: " + hub.ID + " }",
		"subscription { name: prices::audit; routers: " + hub.ID + " }",
		"queue { name: shop.prices; routers: shop }",
	}
}

// TestSharedFileMovesNames moves a queue and a topic between two hubs, while the hub that gets them
// is cut off or restarts (MG 9.3). Presettled sends on an anonymous link show a moment in which a
// name is no queue. No message may be lost, and the former hub must give up the names by itself.
func TestSharedFileMovesNames(t *testing.T) {
	t.Parallel()
	for seed := range uint64(testsize.Pick(1, *fleetSeeds)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			Simulate(t, 5*time.Millisecond, func(t *Simulation) { moveDuringOutages(t, rand.New(rand.NewPCG(seed, 2))) })
		})
	}
}

func moveDuringOutages(t *Simulation, random *rand.Rand) {
	source := Interior(t, "Source")
	from, to := Interior(t, "Hub1", StoreSection(t)).Join(source).Follow(source), Interior(t, "Hub2", StoreSection(t)).Join(source).Follow(source)
	shop := Edge(t, "shop", StoreSection(t)).Join(source).Follow(source)
	Start(source.Serve(1, movingText(from)...), from, to, shop)
	AwaitSerial(1, from, to, shop)
	source.AwaitOnline(from, to, shop)

	for serial := 2; serial < 6; serial++ {
		var sent []string
		sales := source.Connect(t).Sender(client.Anonymous, "")
		send := func(count int) {
			for range count {
				body := fmt.Sprint(serial, "-", len(sent))
				sales.Send(client.Addressed(client.Durable(body), "sales"), client.Presettled)
				source.Publish("prices", body)
				sent = append(sent, body)
				time.Sleep(time.Duration(random.IntN(700)) * time.Millisecond)
			}
		}
		heal := func() { Start(to) }
		if Chance(random, 2) {
			heal = t.CutOff(to)
		} else {
			to.Process.Kill()
		}
		source.PublishShared(serial, movingText(to)...)
		AwaitSerial(serial, from)
		time.Sleep(Pick(random, 0, 3*time.Second, 90*time.Second)) // the names are empty and unused, so only the move keeps them
		send(5)
		heal()
		send(10)
		AwaitSerial(serial, to, shop)
		time.Sleep(10 * time.Second)
		for _, name := range []string{"sales", "shop.prices", "prices::audit"} {
			source.ConsumeInAnyOrder(name, nil, sent...)
		}
		time.Sleep(10 * time.Second)
		if left := append(from.Query(t, "queue", "name"), from.Query(t, "topic", "name")...); len(left) > 0 {
			t.Fatalf("serial %d: %s still has %v", serial, from.ID, left)
		}
		from, to = to, from
	}
}
