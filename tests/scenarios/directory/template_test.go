package directory

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// QUEUE 2.2: a reload changes a template in one step.
func TestEditOfATemplateRefusesNoClient(t *testing.T) {
	t.Parallel()
	Simulate(t, 0, func(t *Simulation) {
		template := func(i int) string {
			return Section("topicTemplate", Attributes{"prefix": "events", "maxCount": 1000 + i})
		}
		home := Interior(t, "A", StoreSection(t), template(0))
		site := Edge(t, "E").Join(home)
		Start(home, site)
		site.AwaitOnline(home)
		for i := range 30 {
			s := []*Router{home, site}[i%2].Connect(t)
			publisher := s.Sender(Anonymous, "events.eu")
			publisher.AwaitCredit()
			home.ReplaceSection(template(i), template(i+1))
			home.WriteConfig()
			reloaded := make(chan error, 1)
			go func() { reloaded <- home.Process.Reload() }()
			for range 5 {
				l := s.Receiver("events.eu", Subscriber)
				l.ExpectAttached()
				publisher.Put(Text("during"))
				l.Fetch("during")
				l.Detach()
			}
			if err := <-reloaded; err != nil {
				t.Fatal(err)
			}
			s.Conn.Close()
		}
	})
}

// QUEUE 2.12: the queues and subscriptions of a removed template stay reachable while they have messages.
func TestRemovedTemplateDrains(t *testing.T) {
	t.Parallel()
	restart := func(r *Router) {
		r.Process.Terminate(r.T)
		Start(r)
	}
	for name, steps := range map[string][]func(*Router){
		"reload": {(*Router).Reload}, "restart": {restart}, "reload and restart": {(*Router).Reload, restart}, "two restarts": {restart, restart},
	} {
		Simulated(t, name, func(t *Simulation) {
			jobs, events := Section("queueTemplate", Attributes{"prefix": "jobs"}), Section("topicTemplate", Attributes{"prefix": "events"})
			home := Interior(t, "A", StoreSection(t), jobs, events)
			site := Edge(t, "E").Join(home)
			Start(home, site)
			site.Archive("events.eu")
			site.Publish("events.eu", "old")
			site.Publish("jobs.eu", "old")
			home.ReplaceSection(jobs, "")
			home.ReplaceSection(events, "")
			for _, step := range steps {
				step(home)
				time.Sleep(20 * time.Second)
			}
			site.ExpectOrdinary("jobs.us")
			site.Publish("events.eu", "new")
			site.ExpectArchived("events.eu", "old", "new")
			site.ExpectQueued("jobs.eu", "old")
			DialAs(t, site.Clients, "archive").Session().Unsubscribe("events.eu")
			time.Sleep(20 * time.Second)
			site.ExpectOrdinary("jobs.eu")
			site.ExpectOrdinary("events.eu")
		})
	}
}

// A template's link routes, which clients of Dispatch routers use, lead only to the embedded broker.
func TestPeerNamedLikeTheBrokerGetsNoRoutedLinks(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		home := Interior(t, "A", Section("queueTemplate", Attributes{"prefix": "jobs"}))
		port := home.Listen(Attributes{"role": "route-container"})
		Start(home)
		manager := home.Agent(t)
		routes := func() string { return fmt.Sprint(manager.Rows("router.address", "name", "containerCount")) }
		containers := func() (n int64) {
			for _, row := range manager.Rows("router.address", "name", "containerCount") {
				if count, _ := amqp.Int(row["containerCount"]); Matches(row["name"], Containing("jobs")) {
					n += count
				}
			}
			return n
		}
		time.Sleep(time.Second)
		before := containers()
		DialAs(t, port, "broker")
		time.Sleep(time.Second)
		if after := containers(); before == 0 || after != before {
			t.Errorf("the template's link routes had %d destinations, and have %d with the peer: %s", before, after, routes())
		}
	})
}

// QUEUE 4.1: the link route of a removed template, which other routers drop later than the template, takes no client.
func TestAttachJustAfterTheRemovalOfATemplate(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, template := Interior(t, "H"), Section("topicTemplate", Attributes{"prefix": "news"})
		home := Interior(t, "A", StoreSection(t), template).Join(hub)
		Start(hub, home)
		hub.AwaitOnline(home)
		hub.Archive("news.eu")
		time.Sleep(10 * time.Second)
		s := hub.Connect(t)
		home.ReplaceSection(template, "")
		home.Reload()
		time.Sleep(10 * time.Millisecond)
		s.Sender(Named, "news.eu").Put(Durable("later"))
		hub.ExpectArchived("news.eu", "later")
	})
}

func TestTwoSpellingsOfAPrefix(t *testing.T) {
	t.Parallel()
	for _, spelling := range []string{"news.eu.#", "news..eu"} {
		Simulated(t, spelling, func(t *Simulation) {
			home := Interior(t, "A", StoreSection(t), Section("topicTemplate", Attributes{"prefix": "news.eu"}))
			other := Interior(t, "B", StoreSection(t)).Join(home)
			Start(home, other)
			other.AwaitOnline(home)
			for _, r := range []*Router{other, home} {
				manager := r.Agent(t)
				for range 10 {
					manager.MustCreate("topicTemplate", "second", Attributes{"prefix": spelling})
					manager.Must("DELETE", "topicTemplate", "second", nil)
				}
			}
			time.Sleep(time.Minute) // the link routes of the deleted templates end
			other.Archive("news.eu.fr")
			other.Publish("news.eu.fr", "later")
			other.ExpectArchived("news.eu.fr", "later")
		})
	}
}
