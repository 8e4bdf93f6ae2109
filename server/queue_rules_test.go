package server

import (
	"testing"

	goamqp "github.com/Azure/go-amqp"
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
