package queues

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/tests/internal/simnet"
)

// startWithOneTemplate starts two brokers, of which the first has eventsTemplate and the given sections.
func startWithOneTemplate(t *simulation, others ...string) (first, second *router) {
	first = interior(t, "A", append(others, storeSection(t), eventsTemplate)...)
	second = interior(t, "B", storeSection(t)).join(first)
	start(first, second)
	second.awaitOnline(first)
	return first, second
}

func (r *router) addSection(text string) {
	r.t.Helper()
	r.sections = append(r.sections, text)
	r.reload()
}

func (r *router) removeSection(text string) {
	r.t.Helper()
	r.replaceSection(text, "")
	r.reload()
}

func TestWildcardFollowsItsTemplate(t *testing.T) {
	t.Parallel()
	const wildcard = "events.eu.#"
	pause := func() { time.Sleep(10 * time.Second) }
	for name, move := range map[string]func(a, b *router){
		"removed first": func(a, b *router) { a.removeSection(eventsTemplate); pause(); b.addSection(eventsTemplate) },
		"added first":   func(a, b *router) { b.addSection(eventsTemplate); pause(); a.removeSection(eventsTemplate) },
		"longer prefix": func(_, b *router) { b.addSection(section("topicTemplate", attributes{"prefix": "events.eu"})) },
	} {
		simulated(t, name, func(t *simulation) {
			a, b := startWithOneTemplate(t)
			b.archive(wildcard)
			attached := a.connect(t).receiver(wildcard)
			attached.acceptAll()
			b.publish("events.eu.paris", "before")
			move(a, b)
			b.publish("events.eu.paris", "at once")
			pause()
			a.publish("events.eu.rome", "later")
			attached.expectOnly("before", "at once", "later")
			b.consumeInAnyOrder(wildcard, []linkOption{durableSubscriber(wildcard)}, "before", "at once", "later")
		})
	}
}

func TestTopicsFollowTheirTemplateWithinOneRouter(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		at := func(broker string) string {
			return section("topicTemplate", attributes{"prefix": "events", "broker": broker})
		}
		r := standalone(t, section("broker", attributes{"name": "a"}), section("broker", attributes{"name": "b"}), at("a"))
		start(r)
		r.archive("events.#")
		r.archive("events.eu")
		r.publish("events.eu", "backlog")
		r.replaceSection(at("a"), at("b"))
		r.reload()
		time.Sleep(10 * time.Second)
		r.expectArchived("events.#", "backlog")
		r.expectArchived("events.eu", "backlog")
		r.connect(t).receiver("events.*").expectAttached()
		r.publish("events.eu", "m")
		for _, row := range r.query(t, "subscription", "identity", "msgDepth") {
			if strings.HasPrefix(fmt.Sprint(row["identity"]), "a/") && fmt.Sprint(row["msgDepth"]) != "0" {
				t.Errorf("the publish went to the former broker: %v", row)
			}
		}
		r.expectArchived("events.#", "m")
		r.expectArchived("events.eu", "m")
	})
}

func TestWildcardMissesNothingWhileALongerTemplateComesAndGoes(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		a, b := startWithOneTemplate(t)
		l := a.connect(t).receiver("events.eu.#", durableSubscriber("s"))
		l.acceptAll()
		for _, change := range []func(string){b.addSection, b.removeSection} {
			change(section("topicTemplate", attributes{"prefix": "events.eu"}))
			time.Sleep(10 * time.Second)
			a.publish("events.eu.paris", "m")
			l.expectOnly("m")
		}
	})
}

func TestReloadKeepsADeclaredSubscriptionUntilItsPublishesHaveMoved(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		const audit = "events.#::audit"
		declared := section("subscription", attributes{"name": audit})
		a, b := startWithOneTemplate(t, declared)
		b.addSection(eventsTemplate + declared)
		time.Sleep(5 * time.Second)
		a.replaceSection(declared, "")
		a.reload()
		a.awaitLog("declares it too and its topic's publishes go to this broker")
		b.publish("events.eu", "before")
		b.expectQueued(audit, "before")
		a.removeSection(eventsTemplate)
		b.publish("events.eu", "after")
		a.reload()
		if left := a.query(t, "subscription", "name"); len(left) > 0 {
			t.Errorf("the first broker still has %v", left)
		}
		b.expectQueued(audit, "after")
	})
}

func TestPublishersWaitForAWildcardOfAnOfflineBroker(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		a, b := startWithOneTemplate(t)
		b.archive("events.#")
		a.removeSection(eventsTemplate)
		time.Sleep(time.Second)
		a.process.Terminate(t)
		b.addSection(eventsTemplate)
		d := b.connect(t).sender(anonymous, "events.eu").send(durable("waited"))
		time.Sleep(20 * time.Second)
		if status, err := b.agent(t).call("READ", "nameStatus", "events.eu", nil); !strings.Contains(fmt.Sprint(status), "the wildcard events.#") {
			t.Errorf("the status %v does not name the wildcard (error: %v)", status, err)
		}
		start(a)
		d.expectOutcome(amqp.CodeAccepted)
		b.expectArchived("events.#", "waited")
	})
}

// The new broker refuses new subscriptions to the wildcard, because a topic has stayed behind. That must not keep publishers waiting.
func TestWildcardFollowsItsTemplateAwayFromATopic(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		a, b := startWithOneTemplate(t, topicSection("events.stays"))
		b.archive("events.#")
		b.addSection(eventsTemplate)
		time.Sleep(time.Second)
		a.process.Terminate(t)
		a.replaceSection(eventsTemplate, "")
		start(a)
		time.Sleep(10 * time.Second)
		b.publish("events.eu", "moved")
		b.publish("events.stays", "stayed")
		a.agent(t).awaitSubscriptions("events.#", attributes{"msgDepth": 1})
		b.agent(t).awaitSubscriptions("events.#", attributes{"msgDepth": 1})
	})
}

func TestNewBrokerKeepsNoWildcardSubscriberFromItsMessages(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		a, b := startWithOneTemplate(t)
		a.archive("events.#")
		a.publish("events.eu", "backlog")
		b.addSection(eventsTemplate + topicSection("events.far"))
		a.awaitLog("subscriptions miss messages")
		time.Sleep(5 * time.Second)
		for range 2 { // each broker reports that once
			s := dialAs(t, a.clients, "archive").session()
			l := s.receiver("events.#", durableSubscriber("events.#"))
			l.expectAttached()
			l.grant(1)
			time.Sleep(15 * time.Second)
			s.conn.cut()
		}
		a.expectArchived("events.#", "backlog")
	})
}

func TestWildcardWithoutATemplateReportsATopicElsewhere(t *testing.T) {
	t.Parallel()
	for name, other := range map[string]string{
		"topic": topicSection("events.eu"), "template": section("topicTemplate", attributes{"prefix": "events.eu"}),
	} {
		simulated(t, name, func(t *simulation) {
			a, b := startWithOneTemplate(t)
			l, unrelated := b.connect(t).receiver("events.#", durableSubscriber("all")), b.connect(t).receiver("events.us.#")
			l.acceptAll()
			unrelated.acceptAll()
			a.removeSection(eventsTemplate)
			b.addSection(other)
			l.expectDetach(amqp.ErrCondNotImplemented)
			a.awaitLog(`subscriptions miss messages, because the wildcard "events.#" matches the topic`)
			unrelated.expectOnly()
		})
	}
}

func TestUnreplicatedWildcardFollowsASwitchover(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p := startSitePair(t, []string{eventsTemplate}, nil)
		p.hub.archive("events.#")
		p.hub.publish("events.eu", "before")
		p.first.replaceSection(eventsTemplate, replicatedSection("topicTemplate", "events"))
		p.first.reload()
		time.Sleep(5 * time.Second)
		p.second.promoteAll(false)
		p.second.publish("events.us", "after")
		p.hub.consumeInAnyOrder("events.#", []linkOption{durableSubscriber("events.#")}, "before", "after")
	})
}

// The topic becomes replicated just before the promotion, so the other site hears of it late. A crash interrupts its sync.
func TestTopicIsPromotedWithoutItsTemplate(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		replicated := replicatedSection("topicTemplate", "events")
		p := startSitePair(t, []string{replicated}, nil)
		p.hub.archive("events.eu")
		time.Sleep(5 * time.Second)
		p.first.replaceSection(replicated, eventsTemplate)
		p.first.reload()
		p.hub.publish("events.eu", "before")
		time.Sleep(5 * time.Second)
		p.second.promoteAll(false)
		time.Sleep(5 * time.Second)
		p.hub.publish("events.eu", "after")
		p.hub.expectArchived("events.eu", "before", "after")
	})
}

// slowDown delays the traffic between a router and the others.
func (t *simulation) slowDown(r *router, delay time.Duration) {
	t.network.Delay(func(from, to string) bool {
		return simnet.Around(r.id)(from, to) && !simnet.Around(clientHost)(from, to)
	}, delay)
}

// While neither site is live, the topics must not pass to the template of a third broker that lacks their subscriptions.
func TestSwitchoverKeepsSubscriptionsFromAnotherTemplate(t *testing.T) {
	t.Parallel()
	replicated := replicatedSection("topicTemplate", "events")
	for _, source := range []string{"events.eu.#", "events.eu.paris"} {
		for name, c := range map[string]struct{ prefix, when string }{
			"moved before": {"events", "before"}, "moved meanwhile": {"events", "meanwhile"}, "longer meanwhile": {"events.eu", "meanwhile"},
		} {
			simulated(t, source+" "+name, func(t *simulation) {
				hub := interior(t, "H")
				a, b, third := interior(t, "A", replicated).join(hub), interior(t, "B").join(hub), interior(t, "C", storeSection(t)).join(hub)
				formSites(a, b)
				start(hub, a, b, third)
				hub.awaitOnline(a, b, third)
				hub.archive(source)
				time.Sleep(5 * time.Second)
				if c.prefix == "events" {
					a.removeSection(replicated)
				}
				add := func(when string) {
					if when == c.when {
						third.addSection(section("topicTemplate", attributes{"prefix": c.prefix}))
					}
				}
				add("before")
				time.Sleep(10 * time.Second)
				t.slowDown(b, 200*time.Millisecond)
				manager, promoted := b.agent(t), make(chan error)
				go func() { _, err := manager.call("PROMOTE", "replicationBridge", "bridge", nil); promoted <- err }()
				time.Sleep(300 * time.Millisecond)
				add("meanwhile")
				time.Sleep(100 * time.Millisecond)
				hub.connect(t).sender(anonymous, "events.eu.paris").put(durable("during"))
				if err := <-promoted; err != nil {
					t.Fatal(err)
				}
				hub.consumeInAnyOrder(source, []linkOption{durableSubscriber(source)}, "during")
			})
		}
	}
}

func TestAttachedSubscriberMissesNothingWhenALongerTemplateAppears(t *testing.T) {
	t.Parallel()
	for _, source := range []string{"events.eu.#", "events.eu.paris"} {
		simulated(t, source, func(t *simulation) {
			a, b := interior(t, "A", storeSection(t), eventsTemplate), interior(t, "B", storeSection(t))
			far := interior(t, "F").join(a)
			start(a, b.join(a), far)
			far.awaitOnline(a, b)
			l := far.connect(t).receiver(source)
			l.acceptAll()
			t.slowDown(far, 50*time.Millisecond)
			publisher, want := a.connect(t).sender(anonymous, "events.eu.paris"), numbers(1, 200)
			for i, body := range want {
				if i == len(want)/2 {
					b.addSection(section("topicTemplate", attributes{"prefix": "events.eu"}))
				}
				publisher.send(durable(body))
				time.Sleep(2 * time.Millisecond)
			}
			time.Sleep(10 * time.Second)
			if got := bodies(l.unread()); !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) { // brokers keep no common order
				t.Errorf("got %d of %d messages: %v", len(got), len(want), got)
			}
		})
	}
}

// Only the first names are compared while the subscriber attaches.
func TestWildcardReportsOneOfManyTopicsElsewhere(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		a := interior(t, "A", storeSection(t), eventsTemplate)
		b := interior(t, "B", topicSection("events.last")).join(a)
		for i := range 1100 {
			b.sections = append(b.sections, topicSection(fmt.Sprint("events.far.", i)))
		}
		start(a, b)
		a.awaitOnline(b)
		time.Sleep(3 * time.Second)
		l := a.connect(t).receiver("events.*", durableSubscriber("s"))
		l.grant(1)
		l.expectDetach(amqp.ErrCondNotImplemented)
		a.awaitLog(`the wildcard "events.*" matches the topic "events.last"`)
	})
}

// startSitesAndRemoveTemplate leaves a subscription and the topic events.eu at two sites that have lost their replicated template.
func startSitesAndRemoveTemplate(t *simulation, source string) (p sitePair, template string) {
	template = replicatedSection("topicTemplate", "events")
	p = startSitePair(t, []string{template}, nil)
	p.hub.archive(source)
	p.hub.connect(t).sender(named, "events.eu").put(durable("before"))
	time.Sleep(5 * time.Second)
	p.first.removeSection(template)
	time.Sleep(5 * time.Second)
	return p, template
}

func TestPromotedWildcardIsNoStrayOfItsOwnBrokersTemplate(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p, template := startSitesAndRemoveTemplate(t, "events.#")
		p.second.promoteAll(false)
		p.second.addSection(template)
		time.Sleep(5 * time.Second)
		p.hub.addSection(storeSection(t) + eventsTemplate)
		time.Sleep(5 * time.Second)
		p.hub.publish("events.us", "after")
		p.hub.consumeInAnyOrder("events.#", []linkOption{durableSubscriber("events.#")}, "before", "after")
	})
}

// No merge can reach the site with the wildcard's replica, so publishers must not wait for one.
func TestWildcardReportsATemplateAtTheSiteOfItsReplica(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p, template := startSitesAndRemoveTemplate(t, "events.#")
		p.second.addSection(template)
		time.Sleep(5 * time.Second)
		p.hub.addSection(storeSection(t) + eventsTemplate)
		p.first.awaitLog(`subscriptions miss messages, because the wildcard "events.#" matches the topicTemplate "events"`)
		p.hub.publish("events.us", "accepted")
	})
}

func TestRestoredTemplateReplacesAnOrphanedReplica(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p, template := startSitesAndRemoveTemplate(t, "events.us")
		p.second.promoteAll(false)
		time.Sleep(5 * time.Second)
		p.first.addSection(template)
		time.Sleep(5 * time.Second)
		p.hub.archive("events.eu")
		p.hub.publish("events.eu", "after")
		p.hub.expectArchived("events.eu", "after")
	})
}

func TestTemplateReplacesTheOrphanedReplicaOfADeclaredName(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"queue", "topic"} {
		simulated(t, kind, func(t *simulation) {
			declared := replicatedSection(kind, "events.eu")
			p := startSitePair(t, []string{declared}, nil)
			time.Sleep(5 * time.Second)
			p.first.removeSection(declared)
			time.Sleep(5 * time.Second)
			p.second.addSection(eventsTemplate)
			time.Sleep(5 * time.Second)
			p.hub.archive("events.eu")
			p.hub.publish("events.eu", "m")
			p.hub.expectArchived("events.eu", "m")
		})
	}
}

func TestPromotedWildcardMeetsAnotherBrokersBacklog(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p, template := startSitesAndRemoveTemplate(t, "events.#")
		p.second.promoteAll(false)
		p.second.addSection(template)
		port, third := p.hub.listen(attributes{"role": p.hub.role()}), interior(t, "C", storeSection(t), eventsTemplate)
		p.hub.reload()
		start(third)
		third.archive("events.#")
		third.publish("events.us", "backlog")
		third.connectTo(port)
		third.reload()
		time.Sleep(30 * time.Second)
		p.hub.consumeInAnyOrder("events.#", []linkOption{durableSubscriber("events.#")}, "before", "backlog")
	})
}

func TestReturningSiteTakesNoPublishesFromItsFencedWildcard(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p, _ := startSitesAndRemoveTemplate(t, "events.#")
		p.failOver()
		time.Sleep(5 * time.Second)
		d := p.hub.connect(t).sender(anonymous, "events.eu").send(durable("after"))
		start(p.first)
		d.expectOutcome(amqp.CodeAccepted)
		time.Sleep(20 * time.Second)
		p.hub.expectArchived("events.#", "before", "after")
	})
}
