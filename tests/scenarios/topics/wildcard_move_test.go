package topics

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// startWithOneTemplate starts two brokers, of which the first has EventsTemplate and the given sections.
func startWithOneTemplate(t *Simulation, others ...string) (first, second *Router) {
	first = Interior(t, "A", append(others, StoreSection(t), EventsTemplate)...)
	second = Interior(t, "B", StoreSection(t)).Join(first)
	Start(first, second)
	second.AwaitOnline(first)
	return first, second
}

func TestWildcardFollowsItsTemplate(t *testing.T) {
	t.Parallel()
	const wildcard = "events.eu.#"
	pause := func() { time.Sleep(10 * time.Second) }
	for name, move := range map[string]func(a, b *Router){
		"removed first": func(a, b *Router) { a.RemoveSection(EventsTemplate); pause(); b.AddSection(EventsTemplate) },
		"added first":   func(a, b *Router) { b.AddSection(EventsTemplate); pause(); a.RemoveSection(EventsTemplate) },
		"longer prefix": func(_, b *Router) { b.AddSection(Section("topicTemplate", Attributes{"prefix": "events.eu"})) },
	} {
		Simulated(t, name, func(t *Simulation) {
			a, b := startWithOneTemplate(t)
			b.Archive(wildcard)
			attached := a.Connect(t).Receiver(wildcard)
			attached.AcceptAll()
			b.Publish("events.eu.paris", "before")
			move(a, b)
			b.Publish("events.eu.paris", "at once")
			pause()
			a.Publish("events.eu.rome", "later")
			attached.ExpectOnly("before", "at once", "later")
			b.ConsumeInAnyOrder(wildcard, []LinkOption{DurableSubscriber(wildcard)}, "before", "at once", "later")
		})
	}
}

func TestTopicsFollowTheirTemplateWithinOneRouter(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		at := func(broker string) string {
			return Section("topicTemplate", Attributes{"prefix": "events", "broker": broker})
		}
		r := Standalone(t, Section("broker", Attributes{"name": "a"}), Section("broker", Attributes{"name": "b"}), at("a"))
		Start(r)
		r.Archive("events.#")
		r.Archive("events.eu")
		r.Publish("events.eu", "backlog")
		r.ReplaceSection(at("a"), at("b"))
		r.Reload()
		time.Sleep(10 * time.Second)
		r.ExpectArchived("events.#", "backlog")
		r.ExpectArchived("events.eu", "backlog")
		r.Connect(t).Receiver("events.*").ExpectAttached()
		r.Publish("events.eu", "m")
		for _, row := range r.Query(t, "subscription", "identity", "msgDepth") {
			if strings.HasPrefix(fmt.Sprint(row["identity"]), "a/") && fmt.Sprint(row["msgDepth"]) != "0" {
				t.Errorf("the publish went to the former broker: %v", row)
			}
		}
		r.ExpectArchived("events.#", "m")
		r.ExpectArchived("events.eu", "m")
	})
}

func TestWildcardMissesNothingWhileALongerTemplateComesAndGoes(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		a, b := startWithOneTemplate(t)
		l := a.Connect(t).Receiver("events.eu.#", DurableSubscriber("s"))
		l.AcceptAll()
		for _, change := range []func(string){b.AddSection, b.RemoveSection} {
			change(Section("topicTemplate", Attributes{"prefix": "events.eu"}))
			time.Sleep(10 * time.Second)
			a.Publish("events.eu.paris", "m")
			l.ExpectOnly("m")
		}
	})
}

func TestReloadKeepsADeclaredSubscriptionUntilItsPublishesHaveMoved(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const audit = "events.#::audit"
		declared := Section("subscription", Attributes{"name": audit})
		a, b := startWithOneTemplate(t, declared)
		b.AddSection(EventsTemplate + declared)
		time.Sleep(5 * time.Second)
		a.ReplaceSection(declared, "")
		a.Reload()
		a.AwaitLog("declares it too, and its topic's publishes go to this broker")
		b.Publish("events.eu", "before")
		b.ExpectQueued(audit, "before")
		a.RemoveSection(EventsTemplate)
		b.Publish("events.eu", "after")
		a.Reload()
		if left := a.Query(t, "subscription", "name"); len(left) > 0 {
			t.Errorf("the first broker still has %v", left)
		}
		b.ExpectQueued(audit, "after")
	})
}

func TestPublishersWaitForAWildcardOfAnOfflineBroker(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		a, b := startWithOneTemplate(t)
		b.Archive("events.#")
		a.RemoveSection(EventsTemplate)
		time.Sleep(time.Second)
		a.Process.Terminate(t)
		b.AddSection(EventsTemplate)
		d := b.Connect(t).Sender(Anonymous, "events.eu").Send(Durable("waited"))
		time.Sleep(20 * time.Second)
		if status, err := b.Agent(t).Call("READ", "nameStatus", "events.eu", nil); !strings.Contains(fmt.Sprint(status), "the wildcard events.#") {
			t.Errorf("the status %v does not name the wildcard (error: %v)", status, err)
		}
		Start(a)
		d.ExpectOutcome(amqp.CodeAccepted)
		b.ExpectArchived("events.#", "waited")
	})
}

// The new broker refuses new subscriptions to the wildcard, because a topic has stayed behind. That must not keep publishers waiting.
func TestWildcardFollowsItsTemplateAwayFromATopic(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		a, b := startWithOneTemplate(t, TopicSection("events.stays"))
		b.Archive("events.#")
		b.AddSection(EventsTemplate)
		time.Sleep(time.Second)
		a.Process.Terminate(t)
		a.ReplaceSection(EventsTemplate, "")
		Start(a)
		time.Sleep(10 * time.Second)
		b.Publish("events.eu", "moved")
		b.Publish("events.stays", "stayed")
		a.Agent(t).AwaitSubscriptions("events.#", Attributes{"msgDepth": 1})
		b.Agent(t).AwaitSubscriptions("events.#", Attributes{"msgDepth": 1})
	})
}

func TestNewBrokerKeepsNoWildcardSubscriberFromItsMessages(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		a, b := startWithOneTemplate(t)
		a.Archive("events.#")
		a.Publish("events.eu", "backlog")
		b.AddSection(EventsTemplate + TopicSection("events.far"))
		a.AwaitLog("subscriptions miss messages")
		time.Sleep(5 * time.Second)
		for range 2 { // each broker reports that once
			s := DialAs(t, a.Clients, "archive").Session()
			l := s.Receiver("events.#", DurableSubscriber("events.#"))
			l.ExpectAttached()
			l.Grant(1)
			time.Sleep(15 * time.Second)
			s.Conn.Cut()
		}
		a.ExpectArchived("events.#", "backlog")
	})
}

func TestWildcardWithoutATemplateReportsATopicElsewhere(t *testing.T) {
	t.Parallel()
	for name, other := range map[string]string{
		"topic": TopicSection("events.eu"), "template": Section("topicTemplate", Attributes{"prefix": "events.eu"}),
	} {
		Simulated(t, name, func(t *Simulation) {
			a, b := startWithOneTemplate(t)
			l, unrelated := b.Connect(t).Receiver("events.#", DurableSubscriber("all")), b.Connect(t).Receiver("events.us.#")
			l.AcceptAll()
			unrelated.AcceptAll()
			a.RemoveSection(EventsTemplate)
			b.AddSection(other)
			l.ExpectDetach(amqp.ErrCondNotImplemented)
			a.AwaitLog(`subscriptions miss messages, because the wildcard "events.#" matches the topic`)
			unrelated.ExpectOnly()
		})
	}
}

func TestUnreplicatedWildcardFollowsASwitchover(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p := StartSitePair(t, []string{EventsTemplate}, nil)
		p.Hub.Archive("events.#")
		p.Hub.Publish("events.eu", "before")
		p.First.ReplaceSection(EventsTemplate, ReplicatedSection("topicTemplate", "events"))
		p.First.Reload()
		time.Sleep(5 * time.Second)
		p.Second.PromoteAll(false)
		p.Second.Publish("events.us", "after")
		p.Hub.ConsumeInAnyOrder("events.#", []LinkOption{DurableSubscriber("events.#")}, "before", "after")
	})
}

// The topic becomes replicated just before the promotion, so the other site hears of it late. A crash interrupts its sync.
func TestTopicIsPromotedWithoutItsTemplate(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		replicated := ReplicatedSection("topicTemplate", "events")
		p := StartSitePair(t, []string{replicated}, nil)
		p.Hub.Archive("events.eu")
		time.Sleep(5 * time.Second)
		p.First.ReplaceSection(replicated, EventsTemplate)
		p.First.Reload()
		p.Hub.Publish("events.eu", "before")
		time.Sleep(5 * time.Second)
		p.Second.PromoteAll(false)
		time.Sleep(5 * time.Second)
		p.Hub.Publish("events.eu", "after")
		p.Hub.ExpectArchived("events.eu", "before", "after")
	})
}

// While neither site is live, the topics must not pass to the template of a third broker that lacks their subscriptions.
func TestSwitchoverKeepsSubscriptionsFromAnotherTemplate(t *testing.T) {
	t.Parallel()
	replicated := ReplicatedSection("topicTemplate", "events")
	for _, source := range []string{"events.eu.#", "events.eu.paris"} {
		for name, c := range map[string]struct{ prefix, when string }{
			"moved before": {"events", "before"}, "moved meanwhile": {"events", "meanwhile"}, "longer meanwhile": {"events.eu", "meanwhile"},
		} {
			Simulated(t, source+" "+name, func(t *Simulation) {
				hub := Interior(t, "H")
				a, b, third := Interior(t, "A", replicated).Join(hub), Interior(t, "B").Join(hub), Interior(t, "C", StoreSection(t)).Join(hub)
				FormSites(a, b)
				Start(hub, a, b, third)
				hub.AwaitOnline(a, b, third)
				hub.Archive(source)
				time.Sleep(5 * time.Second)
				if c.prefix == "events" {
					a.RemoveSection(replicated)
				}
				add := func(when string) {
					if when == c.when {
						third.AddSection(Section("topicTemplate", Attributes{"prefix": c.prefix}))
					}
				}
				add("before")
				time.Sleep(10 * time.Second)
				t.SlowDown(b, 200*time.Millisecond)
				manager, promoted := b.Agent(t), make(chan error)
				go func() { _, err := manager.Call("PROMOTE", "replicationBridge", "bridge", nil); promoted <- err }()
				time.Sleep(300 * time.Millisecond)
				add("meanwhile")
				time.Sleep(100 * time.Millisecond)
				hub.Connect(t).Sender(Anonymous, "events.eu.paris").Put(Durable("during"))
				if err := <-promoted; err != nil {
					t.Fatal(err)
				}
				hub.ConsumeInAnyOrder(source, []LinkOption{DurableSubscriber(source)}, "during")
			})
		}
	}
}

func TestAttachedSubscriberMissesNothingWhenALongerTemplateAppears(t *testing.T) {
	t.Parallel()
	for _, source := range []string{"events.eu.#", "events.eu.paris"} {
		Simulated(t, source, func(t *Simulation) {
			a, b := Interior(t, "A", StoreSection(t), EventsTemplate), Interior(t, "B", StoreSection(t))
			far := Interior(t, "F").Join(a)
			Start(a, b.Join(a), far)
			far.AwaitOnline(a, b)
			l := far.Connect(t).Receiver(source)
			l.AcceptAll()
			t.SlowDown(far, 50*time.Millisecond)
			publisher, want := a.Connect(t).Sender(Anonymous, "events.eu.paris"), Numbers(1, 200)
			for i, body := range want {
				if i == len(want)/2 {
					b.AddSection(Section("topicTemplate", Attributes{"prefix": "events.eu"}))
				}
				publisher.Send(Durable(body))
				time.Sleep(2 * time.Millisecond)
			}
			time.Sleep(10 * time.Second)
			if got := Bodies(l.Unread()); !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) { // brokers keep no common order
				t.Errorf("got %d of %d messages: %v", len(got), len(want), got)
			}
		})
	}
}

// Only the first names are compared while the subscriber attaches.
func TestWildcardReportsOneOfManyTopicsElsewhere(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		a := Interior(t, "A", StoreSection(t), EventsTemplate)
		b := Interior(t, "B", TopicSection("events.last")).Join(a)
		for i := range 1100 {
			b.Sections = append(b.Sections, TopicSection(fmt.Sprint("events.far.", i)))
		}
		Start(a, b)
		a.AwaitOnline(b)
		time.Sleep(3 * time.Second)
		l := a.Connect(t).Receiver("events.*", DurableSubscriber("s"))
		l.Grant(1)
		l.ExpectDetach(amqp.ErrCondNotImplemented)
		a.AwaitLog(`the wildcard "events.*" matches the topic "events.last"`)
	})
}

// startSitesAndRemoveTemplate leaves a subscription and the topic events.eu at two sites that have lost their replicated template.
func startSitesAndRemoveTemplate(t *Simulation, source string) (p SitePair, template string) {
	template = ReplicatedSection("topicTemplate", "events")
	p = StartSitePair(t, []string{template}, nil)
	p.Hub.Archive(source)
	p.Hub.Connect(t).Sender(Named, "events.eu").Put(Durable("before"))
	time.Sleep(5 * time.Second)
	p.First.RemoveSection(template)
	time.Sleep(5 * time.Second)
	return p, template
}

func TestPromotedWildcardIsNoStrayOfItsOwnBrokersTemplate(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p, template := startSitesAndRemoveTemplate(t, "events.#")
		p.Second.PromoteAll(false)
		p.Second.AddSection(template)
		time.Sleep(5 * time.Second)
		p.Hub.AddSection(StoreSection(t) + EventsTemplate)
		time.Sleep(5 * time.Second)
		p.Hub.Publish("events.us", "after")
		p.Hub.ConsumeInAnyOrder("events.#", []LinkOption{DurableSubscriber("events.#")}, "before", "after")
	})
}

// No merge can reach the site with the wildcard's replica, so publishers must not wait for one.
func TestWildcardReportsATemplateAtTheSiteOfItsReplica(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p, template := startSitesAndRemoveTemplate(t, "events.#")
		p.Second.AddSection(template)
		time.Sleep(5 * time.Second)
		p.Hub.AddSection(StoreSection(t) + EventsTemplate)
		p.First.AwaitLog(`subscriptions miss messages, because the wildcard "events.#" matches the topicTemplate "events"`)
		p.Hub.Publish("events.us", "accepted")
	})
}

func TestRestoredTemplateReplacesAnOrphanedReplica(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p, template := startSitesAndRemoveTemplate(t, "events.us")
		p.Second.PromoteAll(false)
		time.Sleep(5 * time.Second)
		p.First.AddSection(template)
		time.Sleep(5 * time.Second)
		p.Hub.Archive("events.eu")
		p.Hub.Publish("events.eu", "after")
		p.Hub.ExpectArchived("events.eu", "after")
	})
}

func TestTemplateReplacesTheOrphanedReplicaOfADeclaredName(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"queue", "topic"} {
		Simulated(t, kind, func(t *Simulation) {
			declared := ReplicatedSection(kind, "events.eu")
			p := StartSitePair(t, []string{declared}, nil)
			time.Sleep(5 * time.Second)
			p.First.RemoveSection(declared)
			time.Sleep(5 * time.Second)
			p.Second.AddSection(EventsTemplate)
			time.Sleep(5 * time.Second)
			p.Hub.Archive("events.eu")
			p.Hub.Publish("events.eu", "m")
			p.Hub.ExpectArchived("events.eu", "m")
		})
	}
}

func TestPromotedWildcardMeetsAnotherBrokersBacklog(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p, template := startSitesAndRemoveTemplate(t, "events.#")
		p.Second.PromoteAll(false)
		p.Second.AddSection(template)
		port, third := p.Hub.Listen(Attributes{"role": p.Hub.Role()}), Interior(t, "C", StoreSection(t), EventsTemplate)
		p.Hub.Reload()
		Start(third)
		third.Archive("events.#")
		third.Publish("events.us", "backlog")
		third.ConnectTo(port)
		third.Reload()
		time.Sleep(30 * time.Second)
		p.Hub.ConsumeInAnyOrder("events.#", []LinkOption{DurableSubscriber("events.#")}, "before", "backlog")
	})
}

func TestReturningSiteTakesNoPublishesFromItsFencedWildcard(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p, _ := startSitesAndRemoveTemplate(t, "events.#")
		p.FailOver()
		time.Sleep(5 * time.Second)
		d := p.Hub.Connect(t).Sender(Anonymous, "events.eu").Send(Durable("after"))
		Start(p.First)
		d.ExpectOutcome(amqp.CodeAccepted)
		time.Sleep(20 * time.Second)
		p.Hub.ExpectArchived("events.#", "before", "after")
	})
}
