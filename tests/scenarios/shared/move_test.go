package shared

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/internal/problem"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	. "qdrouter/tests/internal/testbed"
)

// This file has the scenarios in which a shared text takes a name from a router (MG 9.3).

func TestFedTopicKeepsItsLastSubscriptions(t *testing.T) {
	simulate(t, func(t *Simulation) {
		topic, feed := "topic { name: ${router}.prices; routers: shop* }", "queue { name: prices; forwardTo: shop1.prices; routers: Hub }"
		till, label := "subscription { name: ${router}.prices::till; routers: shop* }", "subscription { name: ${router}.prices::label; routers: shop* }"
		hub, shop := startShop(t, topic, feed, till, label)
		hub.PublishShared(2, topic, feed)
		awaitProblem(shop, problem.ReloadFailed, "::till", "a forwardTo feeds the topic")
		hub.Publish("prices", "kept")
		time.Sleep(10 * time.Second)
		shop.ExpectQueued("shop1.prices::till", "kept")
		shop.ExpectQueued("shop1.prices::label", "kept")

		hub.PublishShared(3, topic, feed, label)
		shop.AwaitAbsence("queue", "shop1.prices::till")
		hub.PublishShared(4, topic)
		shop.AwaitAbsence("queue", "shop1.prices::label")
		expectNoProblem(shop, problem.ReloadFailed)
	})
}

// movingPrices is a topic at Hub, with a subscription whose backlog makes a move wait.
const movingPrices = "topic { name: prices; routers: Hub }\nsubscription { name: prices::old; routers: Hub }\n"

func atHub2(text string) string { return strings.ReplaceAll(text, "routers: Hub ", "routers: Hub2 ") }

// startHubs starts the source Hub and its follower Hub2, and publishes the message "backlog" to prices.
func startHubs(t *Simulation, sections ...string) (hub, hub2 *Router) {
	hub = Interior(t, "Hub", StoreSection(t)).Serve(1, append(sections, movingPrices)...)
	hub2 = Interior(t, "Hub2", StoreSection(t)).Join(hub).Follow(hub)
	Start(hub, hub2)
	AwaitSerial(1, hub2)
	hub2.AwaitOnline(hub)
	hub2.Publish("prices", "backlog")
	return hub, hub2
}

// awaitOwn waits until a router has a number of entities. A READ would also find those of other routers.
func awaitOwn(r *Router, entityType string, count int) {
	r.T.Helper()
	var rows []Attributes
	rig.Eventually(r.T, Patience, func() bool {
		rows = r.Query(r.T, entityType, "name")
		return len(rows) == count
	}, func() string {
		return fmt.Sprintf("router %s has %v, want %d of type %s", r.ID, rows, count, entityType)
	})
}

func TestSubscriptionThatIsAddedToAMovingTopicBlocksNoPublisher(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		section, subscription string
		collects              bool
	}{
		"fixed name":    {"subscription { name: prices::new; routers: Hub2 }", "prices::new", true},
		"variable name": {"subscription { name: prices::${router}; routers: Hub2 }", "prices::Hub2", false},
	} {
		for when, isLater := range map[string]bool{"with the move": false, "later": true} {
			Simulated(t, name+" "+when, func(t *Simulation) {
				hub, hub2 := startHubs(t)
				if isLater {
					hub.PublishShared(2, atHub2(movingPrices))
					AwaitSerial(2, hub2)
				}
				hub.PublishShared(3, atHub2(movingPrices), tt.section)
				AwaitSerial(3, hub2)
				time.Sleep(5 * time.Second)
				hub2.Publish("prices", "during")
				if tt.collects {
					expectNoProblem(hub2, problem.ReloadFailed)
					hub2.ExpectQueued(tt.subscription, "during")
				} else {
					awaitProblem(hub2, problem.ReloadFailed, tt.subscription, "is created when that broker has it too")
				}
				hub2.ExpectQueued("prices::old", "backlog", "during")
				awaitOwn(hub, "topic", 0)
				expectNoProblem(hub2, problem.ReloadFailed)
				hub2.Publish("prices", "after")
				hub2.ExpectQueued(tt.subscription, "after")
			})
		}
	}
}

func TestMovingTopicHasTheEditedSettingsOfItsSubscriptions(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ before, after, receivedAt string }{
		"selector":  {"selector: x = 1;", "", "prices::s"},
		"forwardTo": {"forwardTo: typo;", "forwardTo: out;", "out"},
	} {
		Simulated(t, name, func(t *Simulation) {
			const out, subscription = "queue { name: out; routers: Hub2 }", "subscription { name: prices::s; %s routers: Hub }"
			hub, hub2 := startHubs(t, out)
			hub.PublishShared(2, out, movingPrices, fmt.Sprintf(subscription, tt.before))
			AwaitSerial(2, hub2)
			hub.PublishShared(3, out, atHub2(movingPrices+fmt.Sprintf(subscription, tt.after)))
			AwaitSerial(3, hub2)
			time.Sleep(5 * time.Second)
			hub2.Publish("prices", "during")
			hub2.ExpectQueued(tt.receivedAt, "during")
			hub2.ExpectQueued("prices::old", "backlog", "during")
			awaitOwn(hub, "topic", 0)
		})
	}
}

func TestStartResumesAMoveAndDeletesNothingElse(t *testing.T) {
	t.Parallel()
	for name, isWaiting := range map[string]bool{"the move waits": true, "the text changes while the router is stopped": false} {
		Simulated(t, name, func(t *Simulation) {
			hub, hub2 := startHubs(t, sales, "queue { name: removed; routers: Hub }")
			hub.Publish("removed", "kept")
			moved := atHub2(movingPrices+sales) + "\nsubscription { name: prices::new; routers: Hub2 }"
			if isWaiting {
				hub.PublishShared(2, moved)
				AwaitSerial(2, hub2)
			}
			hub.Process.Terminate(t)
			hub.WriteShared(2, moved)
			Start(hub)
			awaitProblem(hub, problem.ReloadFailed, "/prices:", "have 1 message")
			hub.ExpectQueued("removed", "kept")
			hub2.Publish("prices", "during")
			hub2.ExpectQueued("prices::old", "backlog", "during")
			hub2.ExpectQueued("prices::new", "during")
			awaitOwn(hub, "topic", 0)
			awaitOwn(hub, "queue", 1)
			expectNoProblem(hub, problem.ReloadFailed)
			expectQueue(hub, "removed", nil)
			hub.Process.Terminate(t)
			hub2.Publish("prices", "after")
			hub2.ExpectQueued("prices::new", "after")
		})
	}
}

func TestStartKeepsANameThatRequestsHaveDeletedAndCreatedSinceItsMove(t *testing.T) {
	t.Parallel()
	for name, restarts := range map[string]bool{"after the reload": false, "after a restart": true} {
		Simulated(t, name, func(t *Simulation) {
			const moving = "queue { name: q; routers: Hub }\ntopic { name: t; routers: Hub }\nsubscription { name: t::s; routers: Hub }"
			hub, hub2 := startHubs(t, moving)
			hub2.Process.Terminate(t)
			hub.PublishShared(2, movingPrices, atHub2(moving))
			if restarts {
				hub.Process.Terminate(t)
				Start(hub)
			}
			a := hub.Agent(t)
			a.Must("DELETE", "queue", "q", nil)
			a.Must("DELETE", "topic", "t", nil)
			a.MustCreate("queue", "q", Attributes{"maxCount": 9})
			a.MustCreate("topic", "t", Attributes{})
			a.MustCreate("subscription", "t::s", Attributes{"topic": "t"})
			hub.Process.Terminate(t)
			Start(hub, hub2)
			AwaitSerial(2, hub2)
			time.Sleep(10 * time.Second)
			expectNoProblem(hub, problem.ReloadFailed)
			awaitOwn(hub, "topic", 2)
			awaitOwn(hub, "subscription", 2)
			hub.Agent(t).Await("queue", "q", Attributes{"maxCount": 9})
		})
	}
}

func TestNewLeaderResumesAMove(t *testing.T) {
	simulate(t, func(t *Simulation) {
		topic := strings.ReplaceAll(movingPrices, "routers: Hub ", "routers: A, B, C ")
		hub2 := Interior(t, "Hub2", StoreSection(t)).Serve(1, topic)
		c := NewCluster(t, nil)
		for _, member := range c.Members {
			member.Join(hub2).Follow(hub2)
		}
		Start(append(c.Members, hub2)...)
		AwaitSerial(1, c.Members...)
		leader := c.AwaitLeader()
		leader.Agent(t).Await("queue", "prices::old", nil)
		time.Sleep(5 * time.Second)
		hub2.Publish("prices", "backlog")
		hub2.PublishShared(2, atHub2(movingPrices))
		AwaitSerial(2, c.Members...)
		leader = c.FailOver()
		awaitProblem(leader, problem.ReloadFailed, "/prices:", "have 1 message")
		hub2.ExpectQueued("prices::old", "backlog")
		expectNoProblem(leader, problem.ReloadFailed)
		awaitOwn(leader, "topic", 0)
	})
}
