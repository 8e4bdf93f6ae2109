package delivery

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/problem"
	"qdrouter/internal/queuelink"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// The tests in this file are about QUEUE 3.16 and 3.19.

// rejectNext rejects the next message at an address, and waits for the broker's confirmation.
func rejectNext(t *Simulation, r *Router, address, body string, options ...LinkOption) {
	s := r.Connect(t)
	defer s.Conn.Close()
	d := s.Receiver(address, options...).Fetch(body)
	d.Update(StateRejected)
	d.AwaitSettlement()
}

func queueNames(t *Simulation, r *Router) (names []string) {
	for _, q := range r.Query(t, "queue", "name") {
		names = append(names, q["name"].(string))
	}
	return names
}

func TestRejectedMessageSurvivesInTheDefaultDeadLetterQueue(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		sections, target, source, dead string
		options                        []LinkOption
	}{
		"queue":                 {QueueSection("q"), "q", "q", "q.dead", nil},
		"queue of a template":   {Section("queueTemplate", Attributes{"prefix": "jobs", "maxTtl": 2000}), "jobs.1", "jobs.1", "jobs.1.dead", nil},
		"template in memory":    {QueueSection("q") + Section("queueTemplate", Attributes{"prefix": "*", "durable": false}), "q", "q", "q.dead", nil},
		"declared subscription": {TopicSection("news") + Section("subscription", Attributes{"name": "news::s"}), "news", "news::s", "news.$dead/s", nil},
		"durable subscription":  {Section("topicTemplate", Attributes{"prefix": "news"}), "news", "news", "news.$dead/app/d", []LinkOption{DurableSubscriber("d")}},
	} {
		Simulated(t, name, func(t *Simulation) {
			host := Interior(t, "A", StoreSection(t), c.sections)
			access := Interior(t, "B").Join(host)
			Start(host, access)
			access.AwaitOnline(host)
			l := DialAs(t, access.Clients, "app").Session().Receiver(c.source, c.options...)
			l.ExpectAttached()
			access.Publish(c.target, "m")
			d := l.Fetch("m")
			d.Update(StateRejected)
			d.AwaitSettlement()
			crashAfter(0, host)
			time.Sleep(10 * time.Second)
			access.ExpectQueued(c.dead, "m")
			l.ExpectOnly()
		})
	}
}

func TestConsumerAtABrokerListenerMayPrecedeTheFirstDeadLetter(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, StoreSection(t), QueueSection("q"))
		port := r.Listen(Attributes{"role": "broker"})
		Start(r)
		s := Dial(t, port).Session()
		if !s.Receiver("missing.dead").Refused() {
			t.Error("a receiver has created the dead-letter queue of a queue that does not exist")
		}
		l := s.Receiver("q.dead")
		l.ExpectAttached()
		r.Publish("q", "m")
		rejectNext(t, r, "q", "m")
		l.Fetch("m")
	})
}

func TestConsumerMayPrecedeTheFirstDeadLetter(t *testing.T) {
	t.Parallel()
	for name, template := range map[string]string{"plain address": "", "template": Section("queueTemplate", Attributes{"prefix": "*", "durable": false})} {
		Simulated(t, name, func(t *Simulation) {
			r := Standalone(t, StoreSection(t), QueueSection("q"), template)
			Start(r)
			l := r.Connect(t).Receiver("q.dead")
			l.ExpectAttached()
			r.Publish("q", "m")
			rejectNext(t, r, "q", "m")
			l.Fetch("m")
			r.Agent(t).Await("queue", "q.dead", Attributes{"durable": true})
		})
	}
}

func TestDeadLetterQueueThatPrecedesItsSourceDropsNothing(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, Section("queueTemplate", Attributes{"prefix": "jobs", "maxTtl": 2000}))
		Start(r)
		r.ExpectQueued("jobs.1.dead")
		r.Publish("jobs.1", "m")
		rejectNext(t, r, "jobs.1", "m")
		time.Sleep(time.Minute)
		r.ExpectQueued("jobs.1.dead", "m")
	})
}

func TestTopicTemplateCreatesNoTopicForAnEarlyReaderOfDeadLetters(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const dead = "news.eu.$dead/app/d"
		r := Standalone(t, StoreSection(t), Section("topicTemplate", Attributes{"prefix": "news"}))
		Start(r)
		r.Connect(t).Receiver(dead).ExpectRefusalWith(amqp.ErrCondNotFound, "no dead-letter queue")
		l := DialAs(t, r.Clients, "app").Session().Receiver("news.eu", DurableSubscriber("d"))
		l.ExpectAttached()
		reader := r.Connect(t).Receiver(dead)
		reader.ExpectAttached()
		r.Publish("news.eu", "m")
		l.Fetch("m").Settle(StateRejected)
		reader.Fetch("m")
	})
}

func TestDeadLetterNameEscapesNoLimitOfItsTemplate(t *testing.T) {
	t.Parallel()
	for name, first := range map[string]string{"before its source": "jobs.1.dead", "after its source": "jobs.1"} {
		Simulated(t, name, func(t *Simulation) {
			r := Standalone(t, StoreSection(t), Section("queueTemplate", Attributes{"prefix": "jobs", "maxCount": 3, "maxSize": 10240, "maxTtl": 20_000, "limitPolicy": "ring"}))
			Start(r)
			r.ExpectQueued(first)
			r.Publish("jobs.1", "failed")
			rejectNext(t, r, "jobs.1", "failed")
			r.Publish("jobs.1.dead", "sent")
			r.Agent(t).Await("queue", "jobs.1.dead", Attributes{"msgDepth": 2, "maxCount": 3, "maxSize": 10240, "limitPolicy": "reject"})
			crashAfter(0, r)
			r.Publish("jobs.1.dead", "sent after a restart")
			time.Sleep(time.Minute)
			r.ExpectQueued("jobs.1.dead", "failed")
		})
	}
}

func TestTemplateLimitsOnlyTheDeadLetterQueuesOfItsOwnSources(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, StoreSection(t), Section("queueTemplate", Attributes{"prefix": "jobs", "maxCount": 3}), QueueSection("jobs.declared"),
			Section("topicTemplate", Attributes{"prefix": "news", "maxCount": 3}), TopicSection("news.declared"),
			Section("subscription", Attributes{"name": "news.declared::s"}), Section("subscription", Attributes{"name": "news.eu::s"}))
		Start(r)
		for source, maxCount := range map[string]int{"jobs.declared": 0, "news.declared::s": 0, "news.eu::s": 3} {
			target, _, _ := strings.Cut(source, "::")
			r.Publish(target, "failed")
			rejectNext(t, r, source, "failed")
			r.Agent(t).Await("queue", queuelink.DeadLetterName(source), Attributes{"msgDepth": 1, "maxCount": maxCount})
		}
	})
}

func TestCrashingConsumerLosesNoPrefetchedMessage(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, StoreSection(t), Section("queue", Attributes{"name": "q", "maxDeliveryAttempts": 3}))
		Start(r)
		bodies := Numbers(0, 20)
		r.Publish("q", bodies...)
		for range 3 {
			s := r.Connect(t)
			l := s.Receiver("q")
			l.Grant(10)
			l.Receive(10)
			s.Conn.Cut()
			time.Sleep(time.Second)
		}
		r.ConsumeInAnyOrder("q.dead", nil, bodies[:10]...)
		r.ExpectQueued("q", bodies[10:]...)
	})
}

func TestOnlyNoneAndShortLivedQueuesDropARejectedMessage(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, StoreSection(t), Section("queue", Attributes{"name": "q", "deadLetterAddress": "none"}), TopicSection("news"))
		Start(r)
		subscriber := r.Connect(t).Receiver("news")
		subscriber.ExpectAttached()
		r.Publish("news", "m")
		subscriber.Fetch("m").Settle(StateRejected)
		r.Publish("q", "m")
		rejectNext(t, r, "q", "m")
		subscriber.ExpectOnly()
		r.ExpectQueued("q")
		if names := queueNames(t, r); slices.ContainsFunc(names, func(name string) bool { return strings.Contains(name, "dead") }) {
			t.Errorf("the queues are %q, want no dead-letter queue", names)
		}
		r.Agent(t).ChangeQueue("q", "deadLetterAddress", nil)
		r.Publish("q", "kept")
		rejectNext(t, r, "q", "kept")
		time.Sleep(time.Second)
		r.ExpectQueued("q.dead", "kept")
	})
}

func TestDeadLetterQueueKeepsWhatFailsInIt(t *testing.T) {
	t.Parallel()
	for name, outcome := range map[string]amqp.Raw{"rejected": StateRejected, "failed": StateFailed} {
		Simulated(t, name, func(t *Simulation) {
			r := Standalone(t, StoreSection(t), Section("queue", Attributes{"name": "q.dead", "maxDeliveryAttempts": 1}))
			Start(r)
			r.Publish("q.dead", "m", "next")
			l := r.Connect(t).Receiver("q.dead")
			l.Fetch("m").Settle(outcome)
			time.Sleep(time.Second)
			Accept(l.Fetch("next"))
			l.ExpectOnly()
			ExpectDeliveryCount(r.Connect(t).Receiver("q.dead").Fetch("m"), 1)
			if names := queueNames(t, r); len(names) != 1 {
				t.Errorf("the queues are %q, want only q.dead", names)
			}
		})
	}
}

func TestDeadLetterQueueOutlivesItsSourceAndReturnsAfterItsDeletion(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, StoreSection(t))
		Start(r)
		a := r.Agent(t)
		a.MustCreate("queue", "q", nil)
		r.Publish("q", "a", "b")
		rejectNext(t, r, "q", "a")
		r.ExpectQueued("q.dead", "a")
		a.Must("DELETE", "queue", "q.dead", nil)
		rejectNext(t, r, "q", "b")
		a.Must("DELETE", "queue", "q", nil)
		r.ExpectQueued("q.dead", "b")
	})
}

func TestSubscribersDeadLetterQueueEndsWhenEmpty(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const dead = "news.$dead/app/d"
		r := Standalone(t, StoreSection(t), TopicSection("news"))
		Start(r)
		l := DialAs(t, r.Clients, "app").Session().Receiver("news", DurableSubscriber("d"))
		l.ExpectAttached()
		for _, body := range []string{"a", "b"} {
			r.Publish("news", body)
			l.Fetch(body).Settle(StateRejected)
			a := r.Agent(t)
			a.Await("queue", dead, Attributes{"msgDepth": 1})
			a.ChangeQueue(dead, "maxCount", 10)
			a.Must("REPLAY", "queue", dead, nil)
			Accept(l.Fetch(body))
			r.AwaitAbsence("queue", dead)
			r.ExpectOrdinary(dead)
		}
	})
}

func TestDeadLetterWaitsUntilItsDestinationCanTakeIt(t *testing.T) {
	t.Parallel()
	named := Section("queue", Attributes{"name": "q", "deadLetterAddress": "dead"})
	remove := func(kind string) func(*Agent) { return func(a *Agent) { a.Must("DELETE", kind, "q.dead", nil) } }
	for name, c := range map[string]struct {
		sections string
		block    func(*Agent)
		unblock  func(*Agent)
		dead     string
	}{
		"a topic has the name": {QueueSection("q"), func(a *Agent) { a.MustCreate("topic", "q.dead", nil) }, remove("topic"), "q.dead"},
		"a queue in memory has the name": {QueueSection("q"), func(a *Agent) { a.MustCreate("queue", "q.dead", Attributes{"durable": false}) },
			remove("queue"), "q.dead"},
		"a topic without a subscription": {named, func(a *Agent) { a.MustCreate("topic", "dead", nil) },
			func(a *Agent) { a.MustCreate("subscription", "dead::all", Attributes{"topic": "dead"}) }, "dead::all"},
		"too small": {named, func(a *Agent) { a.MustCreate("queue", "dead", Attributes{"maxSize": 100}) },
			func(a *Agent) { a.ChangeQueue("dead", "maxSize", 1<<20) }, "dead"},
		"the queue itself": {QueueSection("q"), func(a *Agent) { a.ChangeQueue("q", "deadLetterAddress", "q") },
			func(a *Agent) { a.ChangeQueue("q", "deadLetterAddress", nil) }, "q.dead"},
	} {
		Simulated(t, name, func(t *Simulation) {
			r := Standalone(t, StoreSection(t), c.sections)
			Start(r)
			a := r.Agent(t)
			c.block(a)
			r.Publish("q", "a", "b")
			rejectNext(t, r, "q", "a")
			rejectNext(t, r, "q", "b")
			time.Sleep(20 * time.Second)
			a.Await("queue", "q", Attributes{"msgDepth": 2, "undeliverable": 0})
			if all := r.Problems(); !slices.ContainsFunc(all, func(p problem.Listed) bool { return p.Kind == problem.DeadLettersWait }) {
				t.Errorf("the problems are %v, want %s", all, problem.DeadLettersWait)
			}
			c.unblock(a)
			a.Await("queue", "q", Attributes{"msgDepth": 0})
			r.ExpectQueued(c.dead, "a", "b")
		})
	}
}

func TestWantedDeadLetterPassesThoseThatNoSubscriptionWants(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, StoreSection(t), Section("queue", Attributes{"name": "q", "deadLetterAddress": "dead"}), TopicSection("dead"),
			Section("subscription", Attributes{"name": "dead::retried", "selector": "JMSXDeliveryCount > 1"}))
		Start(r)
		unwanted := Numbers(0, 30)
		r.Publish("q", append(unwanted, "wanted")...)
		l := r.Connect(t).Receiver("q")
		for _, body := range unwanted {
			l.Fetch(body).Settle(StateRejected)
		}
		l.Fetch("wanted").Settle(StateFailed)
		l.Fetch("wanted").Settle(StateRejected)
		time.Sleep(100 * time.Millisecond)
		if depth := r.Query(t, "subscription", "msgDepth")[0]["msgDepth"]; !Matches(depth, 1) {
			t.Errorf("the subscription has %v messages, want 1", depth)
		}
		a := r.Agent(t)
		a.Await("queue", "q", Attributes{"deadLettersWaiting": len(unwanted)})
		a.MustCreate("subscription", "dead::all", Attributes{"topic": "dead"})
		a.Await("subscription", "dead::all", Attributes{"msgDepth": len(unwanted)})
	})
}

// MG 9.3.
func TestWaitingMessagesAreDroppedOnlyWithConsent(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		address, kind, changed string
		change                 Attributes
		refusal                string // "" = the change drops nothing
	}{
		"none":                    {"deadLetterAddress", "queue", "q", Attributes{"deadLetterAddress": "none"}, "up to 3 messages"},
		"no expiryAddress":        {"expiryAddress", "queue", "q", Attributes{"expiryAddress": nil}, "up to 3 messages"},
		"the address of a ring":   {"deadLetterAddress", "queue", "q", Attributes{"deadLetterAddress": "ring"}, "up to 3 messages"},
		"the default":             {"deadLetterAddress", "queue", "q", Attributes{"deadLetterAddress": nil}, ""},
		"a ring":                  {"deadLetterAddress", "queue", "dead", Attributes{"limitPolicy": "ring"}, "up to 3 messages"},
		"a ring for expired ones": {"expiryAddress", "queue", "dead", Attributes{"limitPolicy": "ring"}, "up to 3 messages"},
		"a ring with space":       {"deadLetterAddress", "queue", "dead", Attributes{"limitPolicy": "ring", "maxCount": 4}, ""},
		"a lastValueKey":          {"deadLetterAddress", "queue", "dead", Attributes{"lastValueKey": "k", "maxCount": 4}, "up to 3 messages"},
		"a topic that drops":      {"expiryAddress", "topic", "dead", Attributes{"slowSubscriberPolicy": "drop"}, "up to 3 messages"},
	} {
		Simulated(t, name, func(t *Simulation) {
			destination := Section(c.kind, Attributes{"name": "dead", "maxCount": 1})
			if c.kind == "topic" {
				destination += Section("subscription", Attributes{"name": "dead::s"})
			}
			r := Standalone(t, StoreSection(t), Section("queue", Attributes{"name": "q", c.address: "dead", "maxTtl": 5000}), destination,
				Section("queue", Attributes{"name": "ring", "maxCount": 1, "limitPolicy": "ring"}))
			Start(r)
			bodies := Numbers(0, 4)
			r.Publish("q", bodies...)
			for _, body := range bodies {
				if c.address == "deadLetterAddress" {
					rejectNext(t, r, "q", body)
				}
			}
			time.Sleep(10 * time.Second)
			a := r.Agent(t)
			if c.refusal != "" {
				if _, err := a.Update(c.kind, c.changed, c.change); !strings.Contains(fmt.Sprint(err), c.refusal) {
					t.Fatalf("got %v, want a refusal with %q", err, c.refusal)
				}
				time.Sleep(time.Second)
				a.Await("queue", "q", Attributes{"msgDepth": 3})
				c.change["ifEmpty"] = false
			}
			if _, err := a.Update(c.kind, c.changed, c.change); err != nil {
				t.Fatal(err)
			}
			a.Await("queue", "q", Attributes{"msgDepth": 0})
		})
	}
}

func TestDeadLetterQueueCountsAgainstItsSourcesUser(t *testing.T) {
	t.Parallel()
	for most, waiting := range map[int]int{1: 1, 2: 0} {
		Simulated(t, fmt.Sprint(most), func(t *Simulation) {
			r := Standalone(t, Section("broker", Attributes{"maxQueuesPerUser": most}), Section("queueTemplate", Attributes{"prefix": "jobs"}))
			Start(r)
			r.Publish("jobs.1", "m")
			rejectNext(t, r, "jobs.1", "m")
			r.Agent(t).Await("queue", "jobs.1", Attributes{"msgDepth": waiting, "undeliverable": 0})
			rows := r.Query(t, "queue", "chargedTo")
			if len(rows) != most || rows[0]["chargedTo"] == nil || rows[0]["chargedTo"] != rows[most-1]["chargedTo"] {
				t.Errorf("the queues are %v, want %d of one user", rows, most)
			}
		})
	}
}

func TestEachShardHasItsOwnDeadLetterQueue(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		a := Interior(t, "A", StoreSection(t), QueueSection("q"))
		b := Interior(t, "B", StoreSection(t), QueueSection("q")).Join(a)
		Start(a, b)
		a.AwaitOnline(b)
		b.AwaitOnline(a)
		a.Publish("q", "a")
		b.Publish("q", "b")
		l := a.Connect(t).Receiver("q")
		l.Grant(10)
		for _, d := range l.Receive(2) {
			d.Settle(StateRejected)
		}
		a.Agent(t).Await("queue", "q.dead", Attributes{"msgDepth": 1})
		b.Agent(t).Await("queue", "q.dead", Attributes{"msgDepth": 1})
		time.Sleep(time.Second)
		a.ConsumeInAnyOrder("q.dead", nil, "a", "b")
	})
}

func TestDeadLetterQueueFailsOverWithItsCluster(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c, access := StartClusterAndAccess(t, QueueSection("q"))
		access.Publish("q", "m")
		rejectNext(t, access, "q", "m")
		c.FailOver()
		access.ExpectQueued("q.dead", "m")
	})
}
