package queues

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
)

// This file has the scenarios of topics that wait for full wildcard subscriptions (QUEUE 7.11).

func TestStoppedWildcardRefusesNoPublish(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		const topics = 30
		r := standalone(t, section("topicTemplate", attributes{"prefix": "events", "maxSize": 10_000}))
		start(r)
		s := r.connect(t)
		slow := s.receiver("events.*")
		var senders []*sender
		for n := range topics {
			senders = append(senders, s.sender(named, fmt.Sprint("events.", n)))
			senders[n].awaitCredit()
		}
		var sent []*delivery
		for _, l := range senders {
			sent = append(sent, l.send(text(largeBody(1000))))
			time.Sleep(time.Second)
		}
		r.agent(t).await("topic", "events.29", attributes{"flowStopped": true})
		slow.acceptAll()
		for _, d := range sent {
			d.expectOutcome(amqp.CodeAccepted)
		}
		slow.receive(topics)
		senders[topics-1].put(text("resumed"))
	})
}

func TestTopicsBehindAFullWildcardTakeTurns(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		const topics = 40
		r := standalone(t, section("topicTemplate", attributes{"prefix": "events", "maxCount": 5}))
		start(r)
		s := r.connect(t)
		slow := s.receiver("events.*")
		var senders []*sender
		for n := range topics {
			senders = append(senders, s.sender(named, fmt.Sprint("events.", n)))
			senders[n].awaitCredit()
		}
		for n, l := range senders {
			l.send(text(fmt.Sprint(n)))
			time.Sleep(10 * time.Millisecond)
		}
		for n := range topics {
			accept(slow.fetch(fmt.Sprint(n)))
		}
		for _, l := range senders { // also those that were never woken for a message
			l.awaitCredit()
		}
	})
}

// sendWhileCredit sends messages until the link has no credit, or 100 are unanswered. It returns those, and how many were accepted.
func (s *sender) sendWhileCredit(unanswered []*delivery) (_ []*delivery, accepted int) {
	for len(unanswered) > 0 && locked(s.conn, unanswered[0].answered) {
		unanswered[0].expectOutcome(amqp.CodeAccepted)
		unanswered, accepted = unanswered[1:], accepted+1
	}
	for len(unanswered) < 100 {
		d := s.prepare(durable(strings.Repeat("x", 1000)))
		if !locked(s.conn, func() bool { return d.tryWriteTransfer(&amqp.Transfer{}, d.payload) }) {
			break
		}
		unanswered = append(unanswered, d)
	}
	return unanswered, accepted
}

func TestNoTopicStarvesBehindBusyWildcards(t *testing.T) {
	t.Parallel()
	for limit, value := range map[string]int{"maxCount": 100, "maxSize": 100_000} {
		for _, wildcards := range [][]string{{"events.#"}, {"events.eu.*", "events.*.error"}} {
			simulated(t, fmt.Sprint(limit, wildcards), func(t *simulation) {
				r := standalone(t, section("topicTemplate", attributes{"prefix": "events", limit: value}))
				start(r)
				var consumers []*receiver
				for _, w := range wildcards {
					l := r.connect(t).receiver(w)
					l.expectAttached()
					consumers = append(consumers, l)
				}
				topics := []string{"events.eu.info", "events.us.error", "events.eu.error"}
				var senders []*sender
				for _, topic := range topics {
					senders = append(senders, r.connect(t).sender(named, topic))
				}
				const warmUp, steps = 1000, 3000
				unanswered, accepted := make([][]*delivery, len(topics)), make([]int, len(topics))
				for step := range steps {
					for i, l := range senders {
						var n int
						if unanswered[i], n = l.sendWhileCredit(unanswered[i]); step > warmUp {
							accepted[i] += n
						}
					}
					time.Sleep(10 * time.Millisecond)
					l := consumers[step%len(consumers)]
					l.grant(1)
					accept(l.receive(1)...)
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
	simulate(t, time.Millisecond, func(t *simulation) {
		const eu, errors = "events.eu.*::s", "events.*.error::s"
		r := standalone(t, section("topicTemplate", attributes{"prefix": "events", "maxSize": 100_000}),
			section("subscription", attributes{"name": eu}), section("subscription", attributes{"name": errors}))
		start(r)
		fill := func(topic string) {
			r.connect(t).sender(named, topic).send(text(largeBody(81_000)))
			r.agent(t).await("topic", topic, attributes{"flowStopped": true})
		}
		drain := func(subscription string) {
			l := r.connect(t).receiver(subscription)
			l.grant(1)
			accept(l.receive(1)...)
			l.detach()
			time.Sleep(time.Second)
		}
		fill("events.eu.info")
		s := r.connect(t)
		both := s.sender(named, "events.eu.error")
		both.expectNoCredit()
		fill("events.us.error")
		drain(eu)
		fill("events.eu.info")
		drain(errors)

		x := s.controller().declare()
		x.post(both, text(largeBody(30_000)))
		x.expectFailedCommit()
		r.agent(t).await("topic", "events.eu.error", attributes{"flowStopped": true})
	})
}

// The topic has more wildcards than the simulation's work quantum.
func TestHardLimitAmongManyWildcardsRefusesAtOnce(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, section("topicTemplate", attributes{"prefix": "events", "maxCount": 2, "flowStopCount": 0}))
		start(r)
		s := r.connect(t)
		s.receiver("events.*").expectAttached()
		for _, wildcard := range []string{"events.#", "events.#.#", "events.*.#"} {
			s.receiver(wildcard, withSelector("a = 1")).expectAttached()
		}
		waiting, refused := s.sender(named, "events.eu"), s.sender(anonymous, "events.eu")
		waiting.awaitCredit()
		refused.put(text("first"))
		refused.put(text("second"))
		waiting.send(text("waits"))
		time.Sleep(10 * time.Millisecond)
		refused.send(text("third")).expectOutcome(amqp.CodeRejected)
	})
}
