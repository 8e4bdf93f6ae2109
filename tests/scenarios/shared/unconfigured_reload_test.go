package shared

import (
	"testing"
	"time"

	"qdrouter/internal/problem"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// Router A has run with the sections in its own file. A reload replaces them by a shared file that its store's text supersedes.
func TestReloadThatWithholdsATemplateKeepsItReplicated(t *testing.T) {
	simulate(t, func(t *Simulation) {
		const template, all = "topicTemplate { prefix: events; generateQueueEvents: 2; routers: A, B }", "subscription { topic: events.#; name: all; routers: A }"
		const own = "topicTemplate { prefix: events; generateQueueEvents: 2 }\nsubscription { topic: events.#; name: all }\n"
		const clash = "queueTemplate { name: clash; prefix: x; routers: A }"
		hub := Interior(t, "H")
		a, b := Interior(t, "A").Join(hub).Serve(2, template, all, clash), Interior(t, "B").Join(hub).Serve(2, template, all, clash)
		source := a.Sections[len(a.Sections)-1]
		FormSites(a, b)
		Start(hub, a)
		hub.Archive("events.eu")
		Start(b)
		hub.Publish("events.eu", "old")
		b.AwaitReplica("events.#::all", 1)
		a.ReplaceSection(source, own)
		a.Reload()
		a.AddSection(clashingListener)

		a.WriteShared(1, template, all)
		a.ReplaceSection(own, source)
		a.Reload()
		awaitProblem(a, problem.SharedConfiguration, "counts as offline")
		time.Sleep(2 * time.Minute) // time for site B to act on a deleted anchor
		s := hub.Connect(t).Sender(Anonymous, "events.us")
		d := s.Send(Durable("during"))
		s.Within(20*time.Second, d.Answered) // the message may wait, but must not be accepted and dropped

		a.RemoveSection(clashingListener)
		AwaitSerial(2, a)
		if !s.Within(time.Minute, d.Answered) {
			t.Fatal("the message has no outcome")
		}
		hub.Publish("events.eu", "new")
		hub.ExpectArchived("events.eu", "old", "new")
		hub.ExpectQueued("events.#::all", "old", "during", "new")
	})
}

// The follower must refuse its store's text as a whole, but its broker uses the template of that text.
func TestArrivingTextThatConflictsWithTheStoredTextInUseIsRefused(t *testing.T) {
	simulate(t, func(t *Simulation) {
		const template = "queueTemplate { name: two; prefix: r; routers: shop1 }"
		hub := Interior(t, "Hub").Serve(1)
		shop := Edge(t, "shop1", StoreSection(t)).Join(hub).Follow(hub)
		Start(hub, shop)
		AwaitSerial(1, shop)
		first := readCopy(shop)
		hub.PublishShared(3, clashingAddress, template)
		AwaitSerial(3, shop)
		hub.Process.Kill()
		shop.Sections = append(shop.Sections, clashingListener)
		restartWithCopy(t, shop, first)

		hub.WriteShared(2, "address { name: two; prefix: b }")
		Start(hub)
		awaitProblem(shop, problem.SharedConfiguration, "broker broker would lose its shared queues")
		AwaitSerial(1, shop)
		expectTenKept(shop, "r.refused")

		hub.PublishShared(4, template)
		AwaitSerial(4, shop)
		expectNoProblem(shop, problem.SharedConfiguration)
		expectTenKept(shop, "r.corrected")
	})
}

func TestBrokerThatARequestHasCreatedUsesNoText(t *testing.T) {
	simulate(t, func(t *Simulation) {
		old := Interior(t, "Old", Section("broker", Attributes{"name": "b2", "dataDir": t.TempDir()})).Serve(5, "queue { name: saved; routers: Old }")
		Start(old)
		old.Publish("saved", "m")
		old.Process.Terminate(t)
		hub := Interior(t, "Hub").Serve(1)
		Start(hub)
		hub.Agent(t).MustCreate("broker", "b2", Attributes{"dataDir": old.Process.(*SimProcess).Data + "/b2"})
		hub.Reload()
		hub.ExpectQueued("saved", "m")
		expectNoProblem(hub, problem.SharedConfiguration)
	})
}
