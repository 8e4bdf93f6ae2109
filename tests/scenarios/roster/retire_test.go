package roster

import (
	"slices"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// This file checks that a retirement deletes only what its plan has named (CFG B51).

func TestOldRetirementSparesALaterAdmission(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 2)
		f.StartWith("shop1", "shop2")[1].Process.Kill()
		delete(f.Entries, "shop2")
		f.MustApply(f.Hubs[0], plainly, "RETIRES")
		between := simnet.Between("hub1", "hub2")
		heal := t.Network.Block(between)
		t.Network.Reset(between)
		f.Join("shop2")
		f.ExpectFailedApply(f.Hubs[0], briefly, "admits")
		f.Hubs[0].Publish("prices", "a", "b")
		delete(f.Entries, "shop2")
		f.Replace("name: sales", "name: sales; maxCount: 100")
		f.ExpectFailedApply(f.Hubs[1], briefly, "Published")
		heal()
		time.Sleep(3 * time.Minute)
		AwaitSerial(serialOf(f.Hubs[1]), f.Hubs[0])
		f.Hubs[0].Agent(t).Await("subscription", "prices::shop2", Attributes{"msgDepth": 2})
	})
}

func TestOldRetirementSparesAQueueOfTheOwnFile(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 1)
		f.Sections = append(f.Sections, "queue { name: inbox.${site}; forEach: shops; routers: hubs }")
		f.StartWith("shop1", "shop2")
		hub, own := f.Hubs[0], "queue { name: inbox.shop1 }\n"
		delete(f.Entries, "shop1")
		f.MustApply(hub, plainly, "RETIRES")
		hub.AddSection(own)
		hub.Publish("inbox.shop1", "a", "b")
		hub.RemoveSection(own)
		time.Sleep(10 * time.Second)
		hub.ExpectQueued("inbox.shop1", "a", "b")
	})
}

func TestRetirementOfATopicWithAWrittenSubscription(t *testing.T) {
	for _, name := range []string{"which is removed too", "which stays"} {
		Simulated(t, name, func(t *Simulation) {
			f := NewFleet(t, 1)
			f.Sections = append(f.Sections, "topic { name: events.${site}; forEach: shops; routers: hubs }", "subscription { name: events.shop1::audit; routers: hubs }")
			f.StartWith("shop1", "shop2")
			hub := f.Hubs[0]
			hub.Publish("events.shop1", "a", "b", "c")
			delete(f.Entries, "shop1")
			if name == "which stays" {
				_, _ = f.Apply(hub, briefly) // it may be refused
				hub.ExpectQueued("events.shop1::audit", "a", "b", "c")
				return
			}
			f.Sections = slices.Delete(f.Sections, len(f.Sections)-1, len(f.Sections))
			f.MustApply(hub, plainly, "events.shop1::audit with 3 messages")
			hub.AwaitAbsence("topic", "events.shop1")
		})
	}
}

// A hub that has refused the newest text would plan against an outdated one.
func TestPlanAtAHubThatIsBehind(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 2)
		f.StartWith("shop1")
		f.Hubs[1].Agent(t).MustCreate("topic", "x", nil)
		f.Sections = append(f.Sections, "queue { name: x; routers: hub2 }")
		f.ExpectFailedApply(f.Hubs[0], briefly, "hub2 has refused")
		f.Replace("name: x", "name: y")
		f.ExpectFailedApply(f.Hubs[1], briefly, "apply the file at hub1", "Nothing has changed")
		f.MustApply(f.Hubs[0], plainly)
	})
}
