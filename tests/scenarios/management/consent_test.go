package management

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/internal/problem"
	"qdrouter/server"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	. "qdrouter/tests/internal/testbed"
)

// This file has the scenarios of the rule that nothing is destroyed as a side effect (MG 9.3).

func TestRequestDropsMessagesOnlyWithConsent(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		operation, entityType, name string
		arguments                   Attributes
		refusal                     string
	}{
		{"DELETE", "queue", "q", nil, "has 5 messages"},
		{"DELETE", "queue", "q", Attributes{"ifEmpty": true}, "has 5 messages"},
		{"DELETE", "topic", "news", nil, "have 10 messages"},
		{"DELETE", "subscription", "news::audit", nil, "has 5 messages"},
		{"DELETE", "queue", "news::audit", nil, "has 5 messages"},
		{"UPDATE", "queue", "q", Attributes{"limitPolicy": "ring", "maxCount": int64(1)}, "would drop 4 messages"},
		{"UPDATE", "topic", "news", Attributes{"subscriptionExpirySeconds": int64(1)}, "would drop up to 5 messages"},
		{"MOVE", "queue", "q", Attributes{"to": "ring"}, "would drop 2 messages"},
	} {
		Simulated(t, fmt.Sprint(tt.operation, " ", tt.entityType, " ", tt.name, " ", tt.arguments), func(t *Simulation) {
			_, access := StartHostAndAccess(t, nil, Section("queue", Attributes{"name": "ring", "limitPolicy": "ring", "maxCount": 3}),
				Section("topic", Attributes{"name": "news"}), Section("subscription", Attributes{"name": "news::audit"}))
			access.Archive("news")
			access.Publish("q", Numbers(0, 5)...)
			access.Publish("news", Numbers(0, 5)...)
			request := access.Agent(t).Call
			if tt.operation == "UPDATE" {
				request = access.Agent(t).RequestWithBody
			}
			_, err := request(tt.operation, tt.entityType, tt.name, tt.arguments)
			t.ExpectError(err, tt.refusal)
			t.ExpectError(err, "repeat the request with ifEmpty=no")
			time.Sleep(5 * time.Second)
			access.Agent(t).Await("queue", "q", Attributes{"msgDepth": 5})
			access.Agent(t).Await("topic", "news", Attributes{"msgDepth": 10})

			consenting := Attributes{}
			for name, value := range tt.arguments {
				consenting[name] = value
			}
			consenting["ifEmpty"] = "no"
			if _, err := request(tt.operation, tt.entityType, tt.name, consenting); err != nil {
				t.Errorf("with consent: %v", err)
			}
		})
	}
}

func TestReplayDisplacesMessagesOnlyWithConsent(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, QueueSection("dead"), Section("queue", Attributes{"name": "ring", "limitPolicy": "ring", "maxCount": 1, "maxDeliveryAttempts": 1, "deadLetterAddress": "dead"}))
		Start(r)
		r.Publish("ring", "failed")
		s := r.Connect(t)
		FailDelivery(s.Receiver("ring").Fetch("failed"))
		r.Agent(t).Await("queue", "dead", Attributes{"msgDepth": 1})
		s.Conn.Close()
		r.Publish("ring", "new")
		_, err := r.Agent(t).Call("REPLAY", "queue", "dead", nil)
		t.ExpectError(err, "would drop 1 message. To accept that loss")
		reply, err := r.Agent(t).Call("REPLAY", "queue", "dead", Attributes{"ifEmpty": false})
		if dropped, _ := reply.Get("dropped"); err != nil || dropped != int64(1) {
			t.Errorf("with consent: got %v, %v, want 1 dropped message", reply, err)
		}
		r.ExpectQueued("ring", "failed")
	})
}

// awaitWaiting waits until a router lists exactly one section as not applied or not removed, with this text. With "", it waits for none.
func awaitWaiting(r *Router, text string) {
	r.T.Helper()
	var listed []problem.Listed
	rig.Eventually(r.T, Patience, func() bool {
		listed = slices.DeleteFunc(r.Problems(), func(p problem.Listed) bool { return p.Kind != problem.ReloadFailed })
		return (text == "" && len(listed) == 0) || (text != "" && len(listed) == 1 && strings.Contains(listed[0].Text, text))
	}, func() string { return fmt.Sprintf("%s lists %+v, want %q", r.ID, listed, text) })
}

// reloadAsForeseen reloads a router, and checks that its dry run has given the same result, which it returns.
func reloadAsForeseen(t *Simulation, r *Router) server.ReloadResult {
	t.Helper()
	r.WriteConfig()
	foreseen, err := r.Process.(*SimProcess).DryRun()
	if err != nil {
		t.Fatal(err)
	}
	r.Reload()
	for start, lines := range map[string][]string{"Configuration read again: ": {strings.Join(foreseen.Done, ", ")}, "In progress: ": foreseen.Pending, "Not applied: ": foreseen.Failed} {
		if len(lines) > 0 && lines[0] != "" {
			r.AwaitLog(start + strings.Join(lines, "; "))
		}
	}
	return foreseen
}

func TestSettingOfAFileWaitsForTheMessagesThatItWouldDrop(t *testing.T) {
	t.Parallel()
	ring := func(maxCount int) string {
		return Section("queue", Attributes{"name": "ring", "limitPolicy": "ring", "maxCount": maxCount, "ackTimeout": 100_000 + maxCount})
	}
	for _, ending := range []string{"the messages are consumed", "a request consents"} {
		t.Run(ending, func(t *testing.T) {
			t.Parallel()
			forEachWayToApply(t, ring(10), func(t *Simulation, r *sectionRig) {
				r.access.Publish("ring", Numbers(0, 5)...)
				r.edit(ring(10), ring(2))
				for range 2 {
					r.host.Agent(t).Await("queue", "ring", Attributes{"maxCount": 10, "ackTimeout": 100_002, "msgDepth": 5})
					awaitWaiting(r.host, `would drop 3 messages of the queue "ring". To accept that loss, run qdmanage -r `+r.host.ID+
						" update --type queue --identity broker/ring limitPolicy=ring maxCount=2 ifEmpty=no")
					r.retry()
				}
				if ending == "the messages are consumed" {
					r.access.ExpectQueued("ring", Numbers(0, 5)...)
				} else if _, err := r.access.Agent(t).Update("queue", "ring", Attributes{"maxCount": int64(2), "ifEmpty": false}); err != nil {
					t.Fatal(err)
				}
				r.host.Agent(t).Await("queue", "ring", Attributes{"maxCount": 2})
				awaitWaiting(r.host, "")
			})
		})
	}
}

func TestRemovedNameStaysInServiceWhileSomethingDependsOnIt(t *testing.T) {
	t.Parallel()
	topic, till := Section("topic", Attributes{"name": "t"}), Section("subscription", Attributes{"name": "t::till"})
	for _, tt := range []struct{ entityType, name, stays, removed, sendTo, receiveFrom string }{
		{"queue", "q", "", QueueSection("q"), "q", "q"},
		{"subscription", "t::till", topic, till, "t", "t::till"},
		{"topic", "t", "", topic + till + Section("subscription", Attributes{"name": "t::idle", "selector": "1 = 2"}), "t", "t::till"},
	} {
		for _, reason := range []string{"1 message", "has consumers"} {
			Simulated(t, tt.entityType+" "+reason, func(t *Simulation) {
				r := Edge(t, "shop", StoreSection(t), tt.stays, tt.removed)
				Start(r)
				s := r.Connect(t)
				var want []string
				if reason == "has consumers" {
					s.Receiver(tt.receiveFrom).ExpectAttached()
				} else {
					want = []string{"before"}
					r.Publish(tt.sendTo, want...)
				}
				before := len(r.Query(t, "queue", "name"))
				r.ReplaceSection(tt.removed, "")
				reloadAsForeseen(t, r)
				time.Sleep(time.Minute)
				awaitWaiting(r, reason)
				awaitWaiting(r, "run qdmanage -d shop delete --type "+tt.entityType)
				if left := len(r.Query(t, "queue", "name")); left != before {
					t.Errorf("%d of %d queues and subscriptions are left", left, before)
				}
				r.Publish(tt.sendTo, "after")
				s.Conn.Close()
				r.ExpectQueued(tt.receiveFrom, append(want, "after")...)
				r.AwaitAbsence(tt.entityType, tt.name)
				r.AwaitAbsence("queue", tt.receiveFrom)
				awaitWaiting(r, "")
			})
		}
	}
}

func TestDryRunAgreesWithTheReload(t *testing.T) {
	t.Parallel()
	topic := Section("topic", Attributes{"name": "t"}) + Section("subscription", Attributes{"name": "t::a"}) + Section("subscription", Attributes{"name": "t::b"})
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, StoreSection(t), topic, QueueSection("q"))
		Start(r)
		r.Publish("q", Numbers(0, 5)...)
		r.ReplaceSection(topic, "")
		r.ReplaceSection(QueueSection("q"), Section("queue", Attributes{"name": "q", "lastValueKey": "k"}))
		reloadAsForeseen(t, r)
		r.AwaitLog("broker/t::a deleted, broker/t::b deleted, broker/t deleted; 1 failed")
		for i, text := range r.Sections {
			if strings.HasPrefix(text, "broker") || strings.HasPrefix(text, "queue") {
				r.Sections[i] = ""
			}
		}
		reloadAsForeseen(t, r)
		r.AwaitLog("broker/broker: it is kept until its queue 'q' is deleted")
	})
}

func TestRequestLastsThroughARestartUntilItsSectionIsEdited(t *testing.T) {
	t.Parallel()
	file := func(maxCount int) string {
		return Section("queue", Attributes{"name": "changed", "maxCount": maxCount}) + Section("queue", Attributes{"name": "deleted", "maxCount": maxCount}) +
			Section("queue", Attributes{"name": "memory", "maxCount": maxCount, "durable": false})
	}
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, StoreSection(t), file(10), Section("topic", Attributes{"name": "t"}), Section("subscription", Attributes{"name": "t::s"}))
		Start(r)
		a := r.Agent(t)
		a.ChangeQueue("changed", "maxCount", 99)
		a.Change("topic", "t", "maxCount", 99)
		a.Must("DELETE", "queue", "deleted", nil)
		a.Must("DELETE", "subscription", "t::s", nil)
		for range 2 {
			r.Process.Kill()
			Start(r)
			r.Agent(t).Await("queue", "changed", Attributes{"maxCount": 99})
			r.Agent(t).Await("topic", "t", Attributes{"maxCount": 99, "subscriptionCount": 0})
			r.Agent(t).Await("queue", "memory", Attributes{"maxCount": 10})
			r.AwaitAbsence("queue", "deleted")
			awaitWaiting(r, "")
		}
		r.Process.Terminate(t)
		r.ReplaceSection(file(10), file(20))
		Start(r)
		for _, name := range []string{"changed", "deleted", "memory"} {
			r.Agent(t).Await("queue", name, Attributes{"maxCount": 20})
		}
	})
}

// Neither absence is the work of a request against the present section.
func TestStartCreatesAQueueThatItsSectionHasNotHadYet(t *testing.T) {
	t.Parallel()
	Simulated(t, "a queue in memory is to be durable", func(t *Simulation) {
		inMemory := Section("queue", Attributes{"name": "q", "durable": false})
		r := Standalone(t, StoreSection(t), inMemory)
		Start(r)
		r.ReplaceSection(inMemory, QueueSection("q"))
		r.ReloadWithFailure("keeps durable=false")
		r.Process.Terminate(t)
		Start(r)
		r.Agent(t).Await("queue", "q", Attributes{"durable": true})
	})
	Simulated(t, "the section of a deleted leftover returns", func(t *Simulation) {
		r := Standalone(t, StoreSection(t), QueueSection("q"))
		Start(r)
		r.Process.Terminate(t)
		r.ReplaceSection(QueueSection("q"), "# none\n")
		Start(r)
		r.Agent(t).Must("DELETE", "queue", "q", nil)
		r.Process.Terminate(t)
		r.ReplaceSection("# none\n", QueueSection("q"))
		Start(r)
		r.Agent(t).Await("queue", "q", Attributes{"durable": true})
	})
}

func TestProblemOfARemovalHasTheCurrentCauseAndACommandThatWorks(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Edge(t, "shop", StoreSection(t), QueueSection("q"))
		Start(r)
		s := r.Connect(t)
		s.Receiver("q").ExpectAttached()
		r.ReplaceSection(QueueSection("q"), "")
		r.Reload()
		awaitWaiting(r, "has consumers, so the queue is kept until that changes. To delete it now, run qdmanage")
		r.Publish("q", "a", "b")
		awaitWaiting(r, "has 2 messages, so the queue is kept until that changes. To delete it now and drop its messages, run qdmanage")
		awaitWaiting(r, "/q ifEmpty=no")
	})
}

func TestFedTopicLosesItsLastSubscriptionOnlyWithItsFeed(t *testing.T) {
	t.Parallel()
	const (
		subscription = "subscription { name: t::s }\n"
		feed         = "queue { name: in; forwardTo: t }\n"
		repointed    = "queue { name: in; forwardTo: out }\n"
		chained      = "subscription { name: in::s; forwardTo: t }\n"
	)
	for name, tt := range map[string]struct {
		before, after string
		isKept        bool
	}{
		"the feed stays":                    {feed, feed, true},
		"the feed is new":                   {repointed, feed, true},
		"the feed is removed":               {feed, "", false},
		"the feed gets another target":      {feed, repointed, false},
		"a feeding subscription is removed": {"topic { name: in }\n" + chained, "topic { name: in }\n", false},
		"the subscription is renamed":       {feed, feed + "subscription { name: t::new }\n", false},
	} {
		Simulated(t, name, func(t *Simulation) {
			r := Standalone(t, StoreSection(t), TopicSection("t"), QueueSection("out"), subscription+tt.before)
			Start(r)
			r.Publish("in", "m") // the feed then has a link to its target
			time.Sleep(time.Second)
			r.Agent(t).Must("PURGE", "queue", "t::s", nil)
			r.ReplaceSection(subscription+tt.before, tt.after)
			if result := reloadAsForeseen(t, r); (len(result.Failed) > 0) != tt.isKept {
				t.Errorf("the reload gives %+v", result)
			}
		})
	}
}

func TestReloadCreatesASubscriptionBeforeItRemovesTheOneThatItReplaces(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const old = "subscription { name: t::old }\n"
		r := Standalone(t, StoreSection(t), TopicSection("t"), "queue { name: in; forwardTo: t }\n", old)
		Start(r)
		r.ReplaceSection(old, "subscription { name: t::new }\n")
		if done := reloadAsForeseen(t, r).Done; len(done) != 2 || !strings.HasSuffix(done[0], "t::new created") || !strings.HasSuffix(done[1], "t::old deleted") {
			t.Errorf("the reload has done %q", done)
		}
	})
}
