package broker_test

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/internal/base/tuning"
)

// The tests run in virtual time, where no burst ends by its age.
func TestLargeTopicDeliversInBursts(t *testing.T) {
	usual := tuning.WorkQuantum
	tuning.WorkQuantum = 50 // so that 60 subscriptions are many
	t.Cleanup(func() { tuning.WorkQuantum = usual })
	for name, c := range map[string]struct {
		messages, size int
		maxCount       int64
		userMemory     int64
		lastValueKey   string
		ttl            uint32
		otherWork      bool // the publisher's costly messages to another topic lie in between
		least, most    int  // the publishes that are accepted before the first delivery
	}{
		"a lone message":       {messages: 1, most: 1},
		"a short burst":        {messages: 10, least: 10, most: 10},
		"a backlog":            {messages: 100, least: 32, most: 64},
		"a small subscription": {messages: 30, maxCount: 30, most: 29},
		"a small quota":        {messages: 15, size: 2000, userMemory: 4 << 20, most: 6},
		"a short time to live": {messages: 30, ttl: 5000, most: 5},
		"last values":          {messages: 30, lastValueKey: "key", most: 5},
		"other costly work":    {messages: 10, otherWork: true, least: 10, most: 11},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				b, r := startWithTopic(t, "", broker.Limits{Memory: 1 << 30, UserMemory: c.userMemory}, queue.Topic{})
				mustSucceed(t, b.Declare(queue.Definition{Name: "large", Waypoint: true, MaxCount: c.maxCount, LastValueKey: c.lastValueKey, Topic: queue.Topic{Enabled: true}}))
				declared := queue.Subscription{Topic: "large", Name: "all", Durable: true, Shared: true, Declared: true}
				mustSucceed(t, b.SubscribeAndForward("", "large::all", declared, queue.Forward{}))
				r.send(credit(r.consume("u", "large", "", ""), 0, 1000))
				for range 60 {
					r.consume("u", "large", "", "")
				}
				r.consume("w", "news", "", slowSelector)
				l, other, release := r.link("publisher", "large"), r.link("publisher", "news"), holdTurns(t, b)
				bodyOf := func(i int) string { return fmt.Sprint(i, strings.Repeat("x", c.size)) }
				for i := range c.messages {
					r.post(amqp.Transfer{Handle: l}, (&amqp.Message{Header: &amqp.Header{TTL: amqp.Some(cmp.Or(c.ttl, 3_600_000))}, Body: bodyOf(i)}).Append(nil))
					if c.otherWork {
						r.post(amqp.Transfer{Handle: other}, costlyMessage("m"))
					}
				}
				r.wantOthersServed()
				release()
				for accepted, delivered := 0, 0; delivered < c.messages; {
					p, payload, err := r.next()
					mustSucceed(t, err)
					switch p := p.(type) {
					case *amqp.Disposition:
						accepted += int(p.Last.Or(p.First)-p.First) + 1
					case *amqp.Transfer:
						if delivered == 0 && (accepted < c.least-1 || accepted > c.most) { // an outcome may follow the copies of its message
							t.Errorf("the first delivery follows %d publishes, want %d to %d", accepted, c.least, c.most)
						}
						if body, _ := text(t, payload); body != bodyOf(delivered) {
							t.Fatalf("got the message %.10v, want %d", body, delivered)
						}
						delivered++
					}
				}
				until(t, "the declared subscription to have all messages", func() bool { return depth(b, "large::all") == int64(c.messages) })
			})
		})
	}
}
