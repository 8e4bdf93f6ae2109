package server

import (
	"fmt"
	"strings"
	"testing"

	goamqp "github.com/Azure/go-amqp"
)

// Many expensive selectors cannot hold the broker's lock for long, and do not cost other subscribers their messages unnoticed.
func TestSelectorsOfATopicShareABudget(t *testing.T) {
	r := start(t, listenerL+section("topic", "name: block")+section("topic", "name: drop", "slowSubscriberPolicy: drop"))
	c := newTopicClient(t, r, "l", "app")
	message := numberedMessage(1)
	message.ApplicationProperties["p"] = strings.Repeat("a", 50_000)
	subscribe := func(topic, selector string) *goamqp.Receiver {
		return c.subscribe(topic, &goamqp.ReceiverOptions{Filters: []goamqp.LinkFilter{goamqp.NewSelectorFilter(selector)}})
	}
	// Each LIKE fails after 3,126 steps, so a selector takes about 0.9 million.
	expensive := strings.Repeat("p LIKE '%b%' OR ", 90)
	expensive = fmt.Sprintf("(%[1]s FALSE) OR (%[1]s FALSE) OR (%[1]s FALSE) OR n = 1", expensive)
	publish := func(topic string) (first, last, simple *goamqp.Receiver, err error) {
		first = subscribe(topic, expensive)
		for range 50 {
			last = subscribe(topic, expensive)
		}
		simple = subscribe(topic, "n > 0")
		return first, last, simple, must(c.session.NewSender(c.ctx, topic, nil))(t).Send(c.ctx, message, nil)
	}

	first, _, _, err := publish("block")
	wantCondition(t, "a publish beyond the budget", err, goamqp.ErrCondResourceLimitExceeded)
	c.publish("block", 1)
	if m := must(first.Receive(c.ctx, nil))(t); m.ApplicationProperties["p"] != nil {
		t.Error("a subscription got the message that was rejected")
	}

	first, last, simple, err := publish("drop")
	if err != nil {
		t.Fatalf("publishing to a topic that may drop messages: %v", err)
	}
	c.expect(first, 1)
	c.expect(simple, 1)
	c.publish("drop", 1)
	if m := must(last.Receive(c.ctx, nil))(t); m.ApplicationProperties["p"] != nil {
		t.Error("an expensive selector ran after the topic's budget was spent")
	}
}
