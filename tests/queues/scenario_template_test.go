package queues

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
)

// QUEUE 2.2: a reload changes a template in one step.
func TestEditOfATemplateRefusesNoClient(t *testing.T) {
	t.Parallel()
	simulate(t, 0, func(t *simulation) {
		template := func(i int) string {
			return section("topicTemplate", attributes{"prefix": "events", "maxCount": 1000 + i})
		}
		home := interior(t, "A", storeSection(t), template(0))
		site := edge(t, "E").join(home)
		start(home, site)
		site.awaitOnline(home)
		for i := range 30 {
			s := []*router{home, site}[i%2].connect(t)
			publisher := s.sender(anonymous, "events.eu")
			publisher.awaitCredit()
			home.replaceSection(template(i), template(i+1))
			home.writeConfig()
			reloaded := make(chan error, 1)
			go func() { reloaded <- home.process.reload() }()
			for range 5 {
				l := s.receiver("events.eu", subscriber)
				l.expectAttached()
				publisher.put(text("during"))
				l.fetch("during")
				l.detach()
			}
			if err := <-reloaded; err != nil {
				t.Fatal(err)
			}
			s.conn.close()
		}
	})
}

// QUEUE 2.12: the queues and subscriptions of a removed template stay reachable while they have messages.
func TestRemovedTemplateDrains(t *testing.T) {
	t.Parallel()
	restart := func(r *router) {
		r.process.Terminate(r.t)
		start(r)
	}
	for name, steps := range map[string][]func(*router){
		"reload": {(*router).reload}, "restart": {restart}, "reload and restart": {(*router).reload, restart}, "two restarts": {restart, restart},
	} {
		simulated(t, name, func(t *simulation) {
			jobs, events := section("queueTemplate", attributes{"prefix": "jobs"}), section("topicTemplate", attributes{"prefix": "events"})
			home := interior(t, "A", storeSection(t), jobs, events)
			site := edge(t, "E").join(home)
			start(home, site)
			site.archive("events.eu")
			site.publish("events.eu", "old")
			site.publish("jobs.eu", "old")
			home.replaceSection(jobs, "")
			home.replaceSection(events, "")
			for _, step := range steps {
				step(home)
				time.Sleep(20 * time.Second)
			}
			site.expectOrdinary("jobs.us")
			site.publish("events.eu", "new")
			site.expectArchived("events.eu", "old", "new")
			site.expectQueued("jobs.eu", "old")
			dialAs(t, site.clients, "archive").session().unsubscribe("events.eu")
			time.Sleep(20 * time.Second)
			site.expectOrdinary("jobs.eu")
			site.expectOrdinary("events.eu")
		})
	}
}

// A template's link routes, which clients of older routers use, lead only to the embedded broker.
func TestPeerNamedLikeTheBrokerGetsNoRoutedLinks(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		home := interior(t, "A", section("queueTemplate", attributes{"prefix": "jobs"}))
		port := home.listen(attributes{"role": "route-container"})
		start(home)
		manager := home.agent(t)
		routes := func() string { return fmt.Sprint(manager.rows("router.address", "name", "containerCount")) }
		containers := func() (n int64) {
			for _, row := range manager.rows("router.address", "name", "containerCount") {
				if count, _ := amqp.Int(row["containerCount"]); matches(row["name"], containing("jobs")) {
					n += count
				}
			}
			return n
		}
		time.Sleep(time.Second)
		before := containers()
		dialAs(t, port, "broker")
		time.Sleep(time.Second)
		if after := containers(); before == 0 || after != before {
			t.Errorf("the template's link routes had %d destinations, and have %d with the peer: %s", before, after, routes())
		}
	})
}

// QUEUE 4.1: the link route of a removed template, which other routers drop later than the template, takes no client.
func TestAttachJustAfterTheRemovalOfATemplate(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, template := interior(t, "H"), section("topicTemplate", attributes{"prefix": "news"})
		home := interior(t, "A", storeSection(t), template).join(hub)
		start(hub, home)
		hub.awaitOnline(home)
		hub.archive("news.eu")
		time.Sleep(10 * time.Second)
		s := hub.connect(t)
		home.replaceSection(template, "")
		home.reload()
		time.Sleep(10 * time.Millisecond)
		s.sender(named, "news.eu").put(durable("later"))
		hub.expectArchived("news.eu", "later")
	})
}

func TestTwoSpellingsOfAPrefix(t *testing.T) {
	t.Parallel()
	for _, spelling := range []string{"news.eu.#", "news..eu"} {
		simulated(t, spelling, func(t *simulation) {
			home := interior(t, "A", storeSection(t), section("topicTemplate", attributes{"prefix": "news.eu"}))
			other := interior(t, "B", storeSection(t)).join(home)
			start(home, other)
			other.awaitOnline(home)
			for _, r := range []*router{other, home} {
				manager := r.agent(t)
				for range 10 {
					manager.mustCreate("topicTemplate", "second", attributes{"prefix": spelling})
					manager.must("DELETE", "topicTemplate", "second", nil)
				}
			}
			time.Sleep(time.Minute) // the link routes of the deleted templates end
			other.archive("news.eu.fr")
			other.publish("news.eu.fr", "later")
			other.expectArchived("news.eu.fr", "later")
		})
	}
}
