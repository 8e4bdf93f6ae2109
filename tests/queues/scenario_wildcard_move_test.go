package queues

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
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
			a.awaitLog(`subscriptions miss messages, because the wildcard "events.#" matches topics that are served by another broker`)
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
