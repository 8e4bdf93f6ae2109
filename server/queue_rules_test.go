package server

import (
	"testing"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/broker"
)

func messageTo(address string, n int64) *goamqp.Message {
	m := numberedMessage(n)
	m.Properties = &goamqp.MessageProperties{To: &address}
	return m
}

func TestQueueThatNeverPausesRejectsAnonymousSender(t *testing.T) {
	sections := section("queue", "name: q", "maxCount: 2", "flowStopCount: 0") + section("topic", "name: news", "maxCount: 2", "flowStopCount: 0")
	atEachListener(t, sections, func(t *testing.T, _ *testServer, connect func(string) *topicClient) {
		c := connect("c")
		c.subscribe("news", &goamqp.ReceiverOptions{Credit: -1})
		for _, address := range []string{"q", "news"} {
			c.publish(address, 1, 2)
			sender := must(c.session.NewSender(c.ctx, "", nil))(t)
			for n := 0; n < 600 && !t.Failed(); n++ { // more than a link's credit
				wantCondition(t, address, sender.Send(c.ctx, messageTo(address, 3), nil), goamqp.ErrCondResourceLimitExceeded)
			}
		}
	})
}

// leaveSubscription creates the durable subscription s of the container app to the topic news, with one message and no consumer.
func leaveSubscription(host *testServer, connect func(string) *topicClient) {
	c := connect("app")
	c.subscribe("news", durableSubscription("s"))
	c.conn.Close()
	host.awaitSubscriptions("news s 0 0")
	connect("publisher").publish("news", 1)
}

// expectRefusedReplacements attaches the subscription of leaveSubscription to topic in ways that must leave it as it is.
func expectRefusedReplacements(t *testing.T, host *testServer, c *topicClient, topic string) {
	t.Helper()
	shared := durableSubscription("s")
	shared.SourceCapabilities = []string{"topic", "shared"}
	for what, o := range map[string]*goamqp.ReceiverOptions{
		"an invalid selector": durableSubscription("s", goamqp.NewSelectorFilter("n = = 1")), "a shared subscription": shared,
	} {
		if _, err := c.session.NewReceiver(c.ctx, topic, o); err == nil {
			t.Fatalf("the attach with %s succeeded", what)
		}
		host.awaitSubscriptions("news s 0 1")
	}
}

func TestRefusedAttachKeepsDurableSubscription(t *testing.T) {
	atEachListener(t, section("topic", "name: news")+section("topic", "name: other"), func(t *testing.T, host *testServer, connect func(string) *topicClient) {
		leaveSubscription(host, connect)
		c := connect("app")
		expectRefusedReplacements(t, host, c, "other")

		connect("another").subscribe("other", durableSubscription("t"))
		host.Broker("broker").SetLimits(broker.Limits{Queues: 1})
		_, err := c.session.NewReceiver(c.ctx, "other", durableSubscription("s"))
		wantCondition(t, "a replacement above maxQueues", err, goamqp.ErrCondResourceLimitExceeded)
		host.awaitSubscriptions("news s 0 1", "other t 1 0")

		host.Broker("broker").SetLimits(broker.Limits{Queues: 2})
		c.subscribe("other", durableSubscription("s"))
		host.awaitSubscriptions("other t 1 0", "other s 1 0")
	})
}

func TestSubscriptionAtAnotherBrokerEndsAfterItsReplacement(t *testing.T) {
	t.Parallel()
	old := start(t, section("router", "mode: interior", "id: A")+loopback("routers", "role: inter-router")+section("topic", "name: news"))
	r := start(t, section("router", "mode: interior", "id: B")+listenerL+connectorTo(old, "routers", "role: inter-router")+section("topic", "name: other"))
	connect := func(container string) *topicClient { return newTopicClient(t, r, "l", container) }
	probe := connect("probe")
	probe.subscribe("news", nil)
	eventually(t, "the router to know the topic", func() bool { return len(old.Broker("broker").List(broker.KindSubscription, "").Subscriptions()) == 1 })
	probe.conn.Close()
	leaveSubscription(old, connect)
	c := connect("app")
	expectRefusedReplacements(t, old, c, "other")

	c.subscribe("other", durableSubscription("s"))
	if left := old.Broker("broker").List(broker.KindSubscription, "").Subscriptions(); len(left) > 0 {
		t.Errorf("the attach was answered while the old subscription exists: %+v", left)
	}
	_, err := connect("app").session.NewReceiver(c.ctx, "news", durableSubscription("s"))
	wantCondition(t, "replacing a subscription that has a consumer", err, goamqp.ErrCondResourceLocked)
	old.awaitSubscriptions()
	r.awaitSubscriptions("other s 1 0")
}
