//go:build interop

package interop

import (
	"fmt"
	"testing"

	"qdrouter/tests/internal/rig"
)

// Qpid JMS gets full topic semantics from a topic template on another router. The commands are in TopicCases.java.
func TestQpidJMSTopics(t *testing.T) {
	t.Parallel()
	cases := []queueCase{
		{name: "durable subscription and unsubscribe", run: func(c queueClient) {
			c.expect("1 2 | InvalidDestinationException | after", "durable-subscription", c.topic)
			c.waitNoSubscription()
		}},
		{name: "client id in use", run: func(c queueClient) {
			c.expect("InvalidClientIDException | InvalidClientIDException | kept | "+c.topic, "client-id", c.host.URL(c.T), c.topic)
		}},
		{name: "noLocal", run: func(c queueClient) {
			c.expect("remote | remote | local remote", "no-local", c.topic)
			c.waitNoSubscription()
		}},
		{name: "setDeliveryDelay", run: func(c queueClient) {
			c.expect("plain soon | early: false", "delivery-delay", "topic", c.topic)
			c.waitNoSubscription()
		}},
	}
	for _, scope := range []string{"global", "client-id"} {
		cases = append(cases,
			queueCase{name: "shared subscription, " + scope, run: func(c queueClient) {
				c.expect("0 2 | 1 | after", "shared-subscription", c.topic, "non-durable", scope)
				c.waitNoSubscription()
			}},
			queueCase{name: "shared durable subscription, " + scope, run: func(c queueClient) {
				c.expect("0 2 | 1 | 3 away after", "shared-subscription", c.topic, "durable", scope)
				c.waitNoSubscription()
			}})
	}
	runQueueCases(t, cases)
}

// waitNoSubscription waits until the topic of the case has no subscription left.
func (c queueClient) waitNoSubscription() {
	c.Helper()
	var left []any
	rig.Eventually(c, patience, func() bool {
		left = nil
		for _, row := range c.host.Query(c.T, "subscription", "name", "topic") {
			if row["topic"] == c.topic {
				left = append(left, row["name"])
			}
		}
		return len(left) == 0
	}, func() string { return fmt.Sprintf("%s still has the subscriptions %v", c.topic, left) })
}

func TestJavaProgramOfTopicsGuide(t *testing.T) {
	t.Parallel()
	expectProgramOfPage(t, "develop/topics.md", section("topic", "name: news"), "goal\n")
}
