package server

import (
	"fmt"
	"strings"
	"testing"

	"qdrouter/broker"

	goamqp "github.com/Azure/go-amqp"
)

// wordySelector takes about 0.9 million steps on a wordyMessage: each LIKE fails after 3,126 steps.
var wordySelector = fmt.Sprintf("(%[1]s FALSE) OR (%[1]s FALSE) OR (%[1]s FALSE) OR n > 0", strings.Repeat("p LIKE '%b%' OR ", 90))

func (c *topicClient) publishWordy(topic string, n int64, size int) {
	c.t.Helper()
	m := numberedMessage(n)
	m.ApplicationProperties["p"] = strings.Repeat("a", size)
	if err := must(c.session.NewSender(c.ctx, topic, nil))(c.t).Send(c.ctx, m, nil); err != nil {
		c.t.Fatalf("publishing %d to %s: %v", n, topic, err)
	}
}

// wantMiss checks that a receiver is detached because its subscription has missed a message.
func (c *topicClient) wantMiss(r *goamqp.Receiver, reason string) {
	c.t.Helper()
	_, err := r.Receive(c.ctx, nil)
	wantCondition(c.t, "a subscriber that has missed a message", err, goamqp.ErrCondResourceLimitExceeded)
	if err == nil || !strings.Contains(err.Error(), "has missed a message") || !strings.Contains(err.Error(), reason) {
		c.t.Errorf("the error is %v, want a missed message and %q", err, reason)
	}
}

// Expensive selectors cost only their own user messages, and never unnoticed.
func TestSelectorsOfAUserShareABudget(t *testing.T) {
	t.Parallel()
	for _, policy := range []string{"block", "drop"} {
		t.Run(policy, func(t *testing.T) {
			// The listeners' vhosts make their anonymous clients different users.
			r := start(t, loopback("greedy", "policyVhost: greedy")+loopback("modest", "policyVhost: modest")+
				section("policy", "enableVhostPolicy: yes")+openVhost("greedy")+openVhost("modest")+
				section("topic", "name: news", "slowSubscriberPolicy: "+policy))
			greedy, modest := newTopicClient(t, r, "greedy", "greedy"), newTopicClient(t, r, "modest", "modest")
			subscribe := func(c *topicClient, selector string) *goamqp.Receiver {
				return c.subscribe("news", &goamqp.ReceiverOptions{Filters: []goamqp.LinkFilter{goamqp.NewSelectorFilter(selector)}})
			}
			first := subscribe(greedy, wordySelector)
			var last *goamqp.Receiver
			for range 50 {
				last = subscribe(greedy, wordySelector)
			}
			simple, others := subscribe(greedy, "n > 0"), subscribe(modest, wordySelector)
			modest.publishWordy("news", 1, 50_000)
			modest.expect(others, 1)
			greedy.expect(first, 1)
			greedy.expect(simple, 1)
			greedy.wantMiss(last, "this user's subscriptions")
			r.awaitLog("has missed a message")
		})
	}
}

func openVhost(name string) string {
	return section("vhost", "hostname: "+name, "allowUnknownUser: yes", `groups: {"$default": {"remoteHosts": "*", "sources": "*", "targets": "*"}}`)
}

func TestDurableSubscriptionKeepsItsMessagesAfterAMiss(t *testing.T) {
	atEachListener(t, newsTopics, func(t *testing.T, host *testServer, connect func(string) *topicClient) {
		options := durableSubscription("s", goamqp.NewSelectorFilter(wordySelector))
		away, c := connect("app"), connect("publisher")
		away.subscribe("news", options)
		away.conn.Close()
		host.awaitSubscriptions("news s 0 0")
		c.publish("news", 1)
		c.publishWordy("news", 2, 100_000)
		c.publish("news", 3)

		back := connect("app")
		told := back.subscribe("news", options)
		back.wantMiss(told, "exceeded its limit")
		told.Close(back.ctx)
		host.awaitSubscriptions("news s 0 2")
		c.publishWordy("news", 4, 100_000) // further misses must not keep the consumer from its messages
		back.expect(back.subscribe("news", options), 1, 3)
		if s := host.Broker("broker").List(broker.KindSubscription, "").Subscriptions()[0]; s.Refused != 2 {
			t.Errorf("%d missed messages are counted, want 2", s.Refused)
		}
	})
}
