package broker_test

import (
	"fmt"
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
)

func TestLargeTopicDeliversInBursts(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		messages    int
		maxCount    int64
		least, most int // the publishes that are accepted before the first delivery
	}{
		"a lone message":       {1, 0, 0, 1},
		"a short burst":        {10, 0, 10, 10},
		"a backlog":            {100, 0, 32, 63},
		"a small subscription": {30, 30, 0, 29},
	} {
		t.Run(name, func(t *testing.T) {
			b, r := startWithTopic(t, "", broker.Limits{}, queue.Topic{})
			mustSucceed(t, b.Declare(queue.Definition{Name: "large", Waypoint: true, MaxCount: c.maxCount, Topic: queue.Topic{Enabled: true}}))
			r.send(credit(r.consume("u", "large", "", ""), 0, 1000))
			for range 600 {
				r.consume("u", "large", "", "")
			}
			l, release := r.link("publisher", "large"), holdTurns(t, b)
			for i := range c.messages {
				r.post(amqp.Transfer{Handle: l}, message(fmt.Sprint(i)))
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
					if body, _ := text(t, payload); body != fmt.Sprint(delivered) {
						t.Fatalf("got the message %v, want %d", body, delivered)
					}
					delivered++
				}
			}
		})
	}
}
