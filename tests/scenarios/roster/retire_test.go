package roster

import (
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
	"qdrouter/tools/apply"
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

func TestPlanCountsWhatAHubHasKept(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 2)
		f.Sections = append(f.Sections, "topic { name: events.${site}; forEach: shops; routers: hub1 }", "subscription { name: events.${site}::a; forEach: shops; routers: hub1 }",
			"topic { name: state.${site}; retain: yes; lastValueKey: k; forEach: shops; routers: hub1 }")
		f.StartWith("shop1", "shop2")
		f.Hubs[0].Publish("events.shop1", "a", "b", "c")
		value := Durable("value")
		value.ApplicationProperties = amqp.Map{{Key: "k", Value: 1}}
		f.Hubs[0].Connect(t).Sender(Named, "state.shop1").Put(value)
		f.Replace("events.${site}; forEach: shops; routers: hub1", "events.${site}; forEach: shops; routers: hub2")
		f.Replace("::a; forEach: shops; routers: hub1", "::a; forEach: shops; routers: hub2")
		f.ExpectFailedApply(f.Hubs[0], briefly, "is kept")
		delete(f.Entries, "shop1")
		f.MustApply(f.Hubs[0], dryRun, "events.shop1::a with 3 messages", "state.shop1 with 1 message")
	})
}

// The text arrives while the cluster has no leader. The next leader dies as soon as it serves.
func TestNewLeaderRunsTheRemovalsThatItsStoreHasMissed(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 3)
		f.Sections = append(f.Sections, "queue { name: empty; routers: hubs }", "queue { name: backlog; routers: hubs }")
		f.StartWith("shop1", "shop2")[1].Process.Kill()
		f.Hubs[0].Publish("prices", "tea")
		f.Hubs[0].Publish("backlog", "kept")
		KillAndWait(f.Hubs[1])
		KillAndWait(f.Hubs[2])
		delete(f.Entries, "shop2")
		f.Sections = f.Sections[:len(f.Sections)-2]
		f.ExpectFailedApply(f.Hubs[0], briefly, "RETIRES  shop2")
		Start(f.Hubs[1])
		AwaitSerial(serialOf(f.Hubs[0]), f.Hubs[1])
		leader := (&Cluster{T: t, Members: f.Hubs[:2]}).AwaitLeader()
		time.Sleep(300 * time.Millisecond)
		leader.Process.Kill()
		Start(leader, f.Hubs[2])
		leader = (&Cluster{T: t, Members: f.Hubs}).AwaitLeader()
		leader.AwaitAbsence("subscription", "prices::shop2")
		leader.AwaitAbsence("queue", "empty")
		leader.ExpectQueued("backlog", "kept")
	})
}

// A topic that a forwardTo feeds keeps its last subscription, or it would drop what the source has accepted (MG 9.3).
func TestFedTopicKeepsItsLastSubscription(t *testing.T) {
	for topic, why := range map[string]string{"topic { name: ${router}.prices": "is kept", "topicTemplate { prefix: ${router}.prices": "Nothing has changed"} {
		Simulated(t, "at a site, with a "+strings.Fields(topic)[0], func(t *Simulation) {
			f := NewFleet(t, 1)
			f.Replace("queue { name: ${router}.prices", topic)
			f.Sections = append(f.Sections, "subscription { name: ${router}.prices::X; routers: shops }")
			shop := f.StartWith("shop1")[0]
			f.Sections = f.Sections[:len(f.Sections)-1]
			f.ExpectFailedApply(f.Hubs[0], briefly, "a forwardTo", why)
			f.Hubs[0].Publish("prices", "tea")
			shop.ExpectQueued("shop1.prices::X", "tea")
		})
	}
	Simulated(t, "at a new leader", func(t *Simulation) {
		f := NewFleet(t, 3)
		f.Replace("sends: sales", "sends: events, sales")
		f.Sections = append(f.Sections, "topic { name: events; routers: hubs }", "subscription { name: events::X; routers: hubs }", "subscription { name: prices::X; routers: hubs }")
		shop := f.StartWith("shop1")[0]
		shop.AddSection("queue { name: shop1.events; forwardTo: events }\n")
		KillAndWait(f.Hubs[1])
		KillAndWait(f.Hubs[2])
		f.Sections = f.Sections[:len(f.Sections)-2]
		f.ExpectFailedApply(f.Hubs[0], briefly, "Published")
		Start(f.Hubs[1], f.Hubs[2])
		shop.Publish("shop1.events", "a")
		leader := (&Cluster{T: t, Members: f.Hubs}).AwaitLeader()
		leader.Agent(t).Await("subscription", "events::X", Attributes{"msgDepth": 1})
		leader.AwaitAbsence("subscription", "prices::X")
		leader.ExpectQueued("events::X", "a")
	})
}

// Only a broker that has been open for a while knows that nothing feeds a topic.
func TestLastSubscriptionOfAnUnfedTopicGoesAfterAStart(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 1)
		f.Sections = append(f.Sections, "topic { name: news; routers: hubs }", "subscription { name: news::X; routers: hubs }")
		f.StartWith()
		f.Sections = f.Sections[:len(f.Sections)-1]
		f.ExpectFailedApply(f.Hubs[0], apply.Options{Timeout: time.Second}, "has only just opened")
		f.MustApply(f.Hubs[0], plainly, "No changes")
		f.Hubs[0].AwaitAbsence("subscription", "news::X")
	})
}

func TestPlanOfAFedTopicWithATemplate(t *testing.T) {
	Simulated(t, "a site loses the topic's section too", func(t *Simulation) {
		f := NewFleet(t, 1)
		f.Replace("queue { name: ${router}.prices", "topicTemplate { prefix: ${router}.prices")
		f.Sections = append(f.Sections, "topic { name: ${router}.prices; routers: shops }", "subscription { name: ${router}.prices::X; routers: shops }")
		f.StartWith("shop1")
		f.Sections = f.Sections[:len(f.Sections)-2]
		f.ExpectFailedApply(f.Hubs[0], dryRun, "${router}.prices::X leaves shops, but a forwardTo still feeds its topic")
	})
	Simulated(t, "the template is for other names", func(t *Simulation) {
		f := NewFleet(t, 1)
		f.Replace("queue { name: ${router}.prices", "topicTemplate { prefix: ${router}.alarms")
		f.Sections = append(f.Sections, "topic { name: ${router}.prices; routers: shops }", "subscription { name: ${router}.prices::X; routers: shops }")
		f.StartWith("shop1")
		f.Sections = f.Sections[:len(f.Sections)-2]
		f.MustApply(f.Hubs[0], dryRun, "no longer declares 'shop1.prices'")
	})
	Simulated(t, "a hub leaves the roster", func(t *Simulation) {
		f := NewFleet(t, 2)
		f.Replace("sends: sales", "sends: events, sales")
		f.Sections = append(f.Sections, "topicTemplate { prefix: events; routers: hubs }", "subscription { name: events::X; routers: hubs }",
			"queue { name: ${router}.events; forwardTo: events; routers: shops }")
		f.StartWith("shop1")
		f.Addresses = f.Addresses[:1]
		f.MustApply(f.Hubs[0], dryRun, "REMOVES  subscription events::X at hub2")
	})
}
