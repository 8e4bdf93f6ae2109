package smoke

import (
	"path/filepath"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// followerFixture is the dataDir of an edge router of release 0.5.0. Its copy of the shared file,
// and the text in its store, have a fixedAddress section, which today's router refuses.
var followerFixture = storedFixture{5, "follower"}

var sharedQueues = []string{
	"queue { name: ${router}.sales; maxCount: 77; routers: shop* }",
	"queueTemplate { prefix: jobs; routers: shop* }",
}

func followerOf(hub *Router, dataDir string) *Router {
	return Edge(hub.T, "shop1", Section("broker", Attributes{"name": "broker", "dataDir": dataDir})).Join(hub).Follow(hub)
}

func writeFollowerFixture(t *testing.T) {
	dir := t.TempDir()
	hub := Interior(t, "Hub").Serve(1, append(sharedQueues, "fixedAddress { prefix: news; fanout: multiple }")...)
	shop := followerOf(hub, filepath.Join(dir, "shop1"))
	hub.Program, shop.Program = *writingProgram, *writingProgram
	Start(hub, shop)
	b := followerFixture.brokerAt(t, shop)
	b.Await("queue", "shop1.sales", nil)
	b.send("shop1.sales", "first", "second-large")
	b.send("jobs.1", "job")
	manifest := fixtureManifest{Reported: reportOf(t, shop, followerFixture.release)}
	shop.Process.Terminate(t)
	manifest.pack(t, dir, followerFixture.path())
}

// A follower that has to refuse its stored shared file keeps the queues and messages that the file
// defined, until a source sends a corrected text.
func TestRefusedCopyOfTheSharedFileLosesNothing(t *testing.T) {
	for name, settings := range map[string]Attributes{"clients wait": nil, "the wait ends": {"joinWaitSeconds": 5}} {
		Simulated(t, name, func(t *Simulation) {
			manifest := unpackFixture(t, followerFixture.path(), t.Scratch)
			hub := Interior(t, "Hub").Serve(2, append(sharedQueues, "address { prefix: news; distribution: multicast }")...)
			shop := followerOf(hub, filepath.Join(t.Scratch, "shop1"))
			shop.Settings = settings
			for range 2 {
				Start(shop)
				time.Sleep(10 * time.Minute)
				shop.AwaitLog("fixedAddress: this section of Dispatch 0.x is not supported: use an 'address' section")
				shop.Reload()
				shop.Process.Terminate(t)
			}

			Start(shop, hub)
			AwaitSerial(2, shop)
			manifest.expectAt(t, shop)
			b := followerFixture.brokerAt(t, shop)
			b.Await("queue", "shop1.sales", Attributes{"maxCount": 77})
			b.expect("shop1.sales", "first", "second-large")
			b.expect("jobs.1", "job")
		})
	}
}
