package shared

import (
	"testing"
	"time"

	"qdrouter/internal/problem"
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
