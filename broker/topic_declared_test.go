package broker_test

import (
	"testing"

	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/internal/directory"
)

func TestDemotedSubscriptionTakesItsTopicAlong(t *testing.T) {
	b, _ := start(t, broker.Options{Router: "R"})
	mustSucceed(t, b.Declare(queue.Definition{Name: "news", Waypoint: true, Events: queue.AllEvents, Topic: queue.Topic{Enabled: true}}))
	mustSucceed(t, b.Subscribe("", "news::all", queue.Subscription{Topic: "news", Name: "all", Durable: true, Shared: true, Declared: true}))
	b.Demote(directory.Key{Name: "news::all"}, 0)
	until(t, "the handover", func() bool { q, _ := b.Queue("news::all"); return q.Definition.Role == queue.Former })
	if q, _ := b.Queue("news"); q.Definition.Role != queue.Former {
		t.Error("the topic still takes messages, which its subscription misses")
	}
}
