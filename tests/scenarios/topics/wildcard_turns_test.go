package topics

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// This file has the scenarios of topics that wait for full wildcard subscriptions (QUEUE 7.11).

func TestStoppedWildcardRefusesNoPublish(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const topics = 30
		r := Standalone(t, Section("topicTemplate", Attributes{"prefix": "events", "maxSize": 10_000}))
		Start(r)
		s := r.Connect(t)
		slow := s.Receiver("events.*")
		var senders []*Sender
		for n := range topics {
			senders = append(senders, s.Sender(Named, fmt.Sprint("events.", n)))
			senders[n].AwaitCredit()
		}
		var sent []*Delivery
		for _, l := range senders {
			sent = append(sent, l.Send(Text(LargeBody(1000))))
			time.Sleep(time.Second)
		}
		r.Agent(t).Await("topic", "events.29", Attributes{"flowStopped": true})
		slow.AcceptAll()
		for _, d := range sent {
			d.ExpectOutcome(amqp.CodeAccepted)
		}
		slow.Receive(topics)
		senders[topics-1].Put(Text("resumed"))
	})
}

func TestTopicsBehindAFullWildcardTakeTurns(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const topics = 40
		r := Standalone(t, Section("topicTemplate", Attributes{"prefix": "events", "maxCount": 5}))
		Start(r)
		s := r.Connect(t)
		slow := s.Receiver("events.*")
		var senders []*Sender
		for n := range topics {
			senders = append(senders, s.Sender(Named, fmt.Sprint("events.", n)))
			senders[n].AwaitCredit()
		}
		for n, l := range senders {
			l.Send(Text(fmt.Sprint(n)))
			time.Sleep(10 * time.Millisecond)
		}
		for n := range topics {
			Accept(slow.Fetch(fmt.Sprint(n)))
		}
		for _, l := range senders { // also those that were never woken for a message
			l.AwaitCredit()
		}
	})
}

func TestNoTopicStarvesBehindBusyWildcards(t *testing.T) {
	t.Parallel()
	for limit, value := range map[string]int{"maxCount": 100, "maxSize": 100_000} {
		for _, wildcards := range [][]string{{"events.#"}, {"events.eu.*", "events.*.error"}} {
			Simulated(t, fmt.Sprint(limit, wildcards), func(t *Simulation) {
				r := Standalone(t, Section("topicTemplate", Attributes{"prefix": "events", limit: value}))
				Start(r)
				var consumers []*Receiver
				for _, w := range wildcards {
					l := r.Connect(t).Receiver(w)
					l.ExpectAttached()
					consumers = append(consumers, l)
				}
				topics := []string{"events.eu.info", "events.us.error", "events.eu.error"}
				var senders []*Sender
				for _, topic := range topics {
					senders = append(senders, r.Connect(t).Sender(Named, topic))
				}
				const warmUp, steps = 1000, 3000
				unanswered, accepted := make([][]*Delivery, len(topics)), make([]int, len(topics))
				for step := range steps {
					for i, l := range senders {
						var n int
						if unanswered[i], n = l.SendWhileCredit(unanswered[i]); step > warmUp {
							accepted[i] += n
						}
					}
					time.Sleep(10 * time.Millisecond)
					l := consumers[step%len(consumers)]
					l.Grant(1)
					Accept(l.Receive(1)...)
				}
				for i, n := range accepted {
					if n < 20 {
						t.Errorf("%s starves: the topics %v have accepted %v", topics[i], topics, accepted)
					}
				}
			})
		}
	}
}

func TestFailedCommitEndsAPass(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const eu, errors = "events.eu.*::s", "events.*.error::s"
		r := Standalone(t, Section("topicTemplate", Attributes{"prefix": "events", "maxSize": 100_000}),
			Section("subscription", Attributes{"name": eu}), Section("subscription", Attributes{"name": errors}))
		Start(r)
		fill := func(topic string) {
			r.Connect(t).Sender(Named, topic).Send(Text(LargeBody(81_000)))
			r.Agent(t).Await("topic", topic, Attributes{"flowStopped": true})
		}
		drain := func(subscription string) {
			l := r.Connect(t).Receiver(subscription)
			l.Grant(1)
			Accept(l.Receive(1)...)
			l.Detach()
			time.Sleep(time.Second)
		}
		fill("events.eu.info")
		s := r.Connect(t)
		both := s.Sender(Named, "events.eu.error")
		both.ExpectNoCredit()
		fill("events.us.error")
		drain(eu)
		fill("events.eu.info")
		drain(errors)

		x := s.Controller().Declare()
		x.Post(both, Text(LargeBody(30_000)))
		x.ExpectFailedCommit()
		r.Agent(t).Await("topic", "events.eu.error", Attributes{"flowStopped": true})
	})
}

// The topic has more wildcards than the simulation's work quantum.
func TestHardLimitAmongManyWildcardsRefusesAtOnce(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, Section("topicTemplate", Attributes{"prefix": "events", "maxCount": 2, "flowStopCount": 0}))
		Start(r)
		s := r.Connect(t)
		s.Receiver("events.*").ExpectAttached()
		for _, wildcard := range []string{"events.#", "events.#.#", "events.*.#"} {
			s.Receiver(wildcard, WithSelector("a = 1")).ExpectAttached()
		}
		waiting, refused := s.Sender(Named, "events.eu"), s.Sender(Anonymous, "events.eu")
		waiting.AwaitCredit()
		refused.Put(Text("first"))
		refused.Put(Text("second"))
		waiting.Send(Text("waits"))
		time.Sleep(10 * time.Millisecond)
		refused.Send(Text("third")).ExpectOutcome(amqp.CodeRejected)
	})
}
