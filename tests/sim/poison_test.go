package sim

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"qdrouter/internal/queuelink"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/history"
	. "qdrouter/tests/internal/testbed"
)

// addPoison adds a queue with a consumer that releases its messages for a while, and then hangs. The queue has no delivery limit, so every
// message must be processed in the end.
func addPoison(r *run) {
	const timeout = 40 * time.Second
	queue := r.declare(r.place(true), history.Queue, "retried", Attributes{
		"ackTimeout": timeout.Milliseconds(), "redeliveryDelay": 100, "redeliveryDelayMultiplier": 1.5, "maxRedeliveryDelay": 1000,
	})
	r.addProducers(production{to: queue})
	r.addConsumers(queue, 2, &r.reading, nil)
	r.addApp("faulty-consumer", &r.sending, func(a *app) {
		for ; !a.ending(); a.think(timeout) {
			a.try(func(s *Session) {
				l := s.Receiver(queue.Name)
				l.Grant(10)
				for left := 40; !a.ending() && Locked(l.Conn, func() bool { return l.PeerDetach == nil && l.Conn.Err == nil }); {
					time.Sleep(100 * time.Millisecond)
					if left > 0 && Locked(l.Conn, func() bool { return len(l.Inbox) > 0 }) {
						left--
						Release(l.Receive(1)[0])
						l.Replenish(10)
					}
				}
			})
		}
	})
}

// addDeadLetters adds a queue whose consumers reject some messages and fail others, once or always, and whose messages may expire.
// With an odd seed, the queue has the default dead-letter queue.
func addDeadLetters(r *run) {
	at := r.place(true)
	var limit Attributes
	if Chance(r.random, 6) {
		limit = Attributes{"maxCount": 5}
	}
	dead, expired := r.declare(at, history.Queue, "dead", limit).Name, r.declare(at, history.Queue, "expired", nil).Name
	attempts, delay := Pick(r.random, 1, 3), Pick(r.random, 0, 2*time.Second)
	settings := Attributes{"maxDeliveryAttempts": attempts, "redeliveryDelay": delay.Milliseconds(), "expiryAddress": r.fullName(expired)}
	byDefault := r.seed%2 == 1
	if !byDefault {
		settings["deadLetterAddress"] = r.fullName(dead)
	}
	queue := r.declare(at, history.Queue, "jobs", settings)
	if byDefault {
		dead, limit = queuelink.DeadLetterName(queue.Name), nil
	}
	queue.MaxAttempts, queue.RedeliveryDelay = attempts, delay
	r.addProducers(production{to: queue, ttl: 8 * time.Second})
	r.addConsumers(queue, 1+r.random.IntN(2), &r.forwarding, func(a *app, _ *Session, how *consumption) {
		how.process = func(d *Delivery, receipt *history.Receipt) {
			switch {
			case strings.HasSuffix(receipt.ID, "1"):
				receipt.Refusal = history.Rejected
				d.Settle(StateRejected)
			case strings.HasSuffix(receipt.ID, "2") || Chance(a.random, 10):
				receipt.Refusal = history.Modified
				FailDelivery(d)
			default:
				Accept(d)
			}
		}
	})
	letters := &history.Reader{Name: dead, Of: queue, Discards: []string{"rejected", "delivery-limit"}, Overflows: limit != nil}
	r.addReader(letters, 1, &r.reading, nil)[0].late = letters.Overflows
	r.addReader(&history.Reader{Name: expired, Of: queue, Discards: []string{"expired"}}, 1, &r.reading, nil)
}

// addLastValues adds a queue that gets updates of a few values, and is read only at the end. A last update of each must replace all that
// the faults have left.
func addLastValues(r *run) {
	queue := r.declare(r.place(false), history.Queue, "prices", LastValue).Name
	final := []string{"a-final", "b-final", "c-final", "d-final"}
	r.addApp("price-feed", &r.reading, func(a *app) {
		for n := 0; !a.ending(); {
			a.try(func(s *Session) {
				for l := s.Sender(Named, queue); !a.ending(); n++ {
					l.AwaitCredit()
					l.Send(Quotes(fmt.Sprint(Pick(a.random, final...)[:2], n))[0]).Outcome()
					a.think(2 * time.Second)
				}
			})
		}
		for !a.try(func(s *Session) {
			s.Sender(Named, queue).Put(Quotes(final...)...)
			got := s.Receiver(queue).Drain(100)
			if Accept(got...); !slices.Equal(Bodies(got), final) {
				r.Errorf("%s has %v, want %v", queue, Bodies(got), final)
			}
		}) {
		}
	})
}
