package access

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"qdrouter/internal/problem"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// overhear returns a function that reports whether a text has arrived at a router.
func overhear(t *Simulation, id string) (hasReceived func(text string) bool) {
	var mu sync.Mutex
	var all []byte
	t.Network.Overhear(id, func(segment []byte) {
		mu.Lock()
		defer mu.Unlock()
		all = append(all, segment...)
	})
	return func(text string) bool {
		mu.Lock()
		defer mu.Unlock()
		return bytes.Contains(all, []byte(text))
	}
}

// QUEUE 2.16: a restricted site uses every kind of name that it may, at two hubs, and is sent no other name or site.
func TestRestrictedSiteLearnsOnlyItsNames(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hasReceived := overhear(t, "E")
		const rights = `"sources": "E.*, news.*, $subscription", "targets": "E.*, sales, jobs.a, news.eu, peer.in", "managementScope": "none"`
		hub := Interior(t, "H", VhostPolicy, StoreSection(t), QueueSection("sales"), QueueSection("secret-queue"), TopicSection("secret-topic"),
			Section("queueTemplate", Attributes{"prefix": "jobs"}), Section("queueTemplate", Attributes{"prefix": "secret-template"}),
			Section("topicTemplate", Attributes{"prefix": "news"}), Forwarding("queue", "down", "E.in"),
			Section("address", Attributes{"prefix": "secret-queue", "waypoint": "yes"}))
		second := Interior(t, "H2", VhostPolicy, QueueSection("secret-at-second")).Join(hub)
		peer := Edge(t, "P", QueueSection("peer.in"), QueueSection("secret-of-peer")).Join(hub)
		stranger := Edge(t, "Stranger", TopicSection("secret-of-stranger")).Join(second)
		site := Edge(t, "E", StoreSection(t), QueueSection("E.in"), Forwarding("queue", "E.out", "sales"))
		site.ConnectTo(hub.Group("sites", "edge", rights))
		site.ConnectTo(second.Group("sites", "edge", rights))
		Start(hub, second) // while no hub has a broker online, all sites learn the one that is the registrar
		hub.AwaitOnline(second)
		Start(peer, stranger, site)
		hub.AwaitOnline(peer, stranger, site)
		stranger.Connect(t).Receiver("secret-of-stranger", DurableSubscriber("d"))
		for i, event := range []func(){
			func() {},
			func() { KillAndWait(site); Start(site) },
			func() { KillAndWait(second); Start(second) },
			func() { KillAndWait(hub); Start(hub) },
		} {
			event()
			time.Sleep(30 * time.Second)
			body := fmt.Sprint(i)
			stranger.Agent(t).MustCreate("queue", "secret-"+body, nil)
			site.Agent(t).Rows("knownBroker", "name")
			s := site.Connect(t)
			news := s.Receiver("news.#", DurableSubscriber("d"))
			site.Publish("news.eu", body)
			Accept(news.Fetch(body))
			x := s.Controller().Declare()
			x.Post(s.Sender(Named, "jobs.a"), Text(body))
			x.Commit()
			hub.ExpectQueued("jobs.a", body)
			s.Conn.Close()
			for _, flow := range []struct {
				from, to    *Router
				send, queue string
			}{{site, hub, "E.out", "sales"}, {hub, site, "down", "E.in"}, {site, peer, "peer.in", "peer.in"}} {
				flow.from.Publish(flow.send, body)
				flow.to.Consume(flow.queue, nil, body)
			}
		}
		for text, want := range map[string]bool{"peer.in": true, "secret": false, "Stranger": false} {
			if hasReceived(text) != want {
				t.Errorf("the site has received %q: %v", text, !want)
			}
		}
	})
}

// QUEUE 2.16: with other rights a site gets the newly allowed names, and drops the others from its state file.
func TestSiteFollowsAChangeOfItsRights(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H", VhostPolicy, QueueSection("first-at-hub"), QueueSection("second-at-hub"))
		peers := []*Router{Edge(t, "first-site", QueueSection("first-queue")).Join(hub), Edge(t, "second-site", QueueSection("second-queue")).Join(hub)}
		ports := map[string]int{"": hub.Listen(Attributes{"role": "edge"})}
		for _, name := range []string{"first", "second"} {
			ports[name] = hub.Group(name, "edge", `"sources": "`+name+`*", "targets": "`+name+`*", "managementScope": "none"`)
		}
		site := Edge(t, "E")
		unconnected := slices.Clone(site.Sections)
		Start(append(peers, hub)...)
		hub.AwaitOnline(peers...)
		for _, rights := range []string{"", "first", "second", ""} {
			site.Sections = slices.Clone(unconnected)
			site.ConnectTo(ports[rights])
			Start(site)
			time.Sleep(30 * time.Second)
			file, err := os.ReadFile(site.StateFile())
			for i, name := range []string{"first", "second"} {
				allowed := rights == "" || rights == name
				if bytes.Contains(file, []byte(name)) != allowed {
					t.Errorf("with the rights %q, the state file has %q: %v", rights, file, err)
				}
				for queue, at := range map[string]*Router{name + "-at-hub": hub, name + "-queue": peers[i]} {
					if allowed {
						site.Publish(queue, "m")
						at.Consume(queue, nil, "m")
					}
				}
			}
			KillAndWait(site)
		}
	})
}

// QUEUE 2.16, 8.2: a restricted site answers to the temporary queue of a site of which it may use no name, and neither's
// temporary queue is reported as a refusal.
func TestRepliesBetweenRestrictedSites(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, asker, service := Interior(t, "H", VhostPolicy), Edge(t, "E", QueueSection("E.jobs")), Edge(t, "F")
		asker.ConnectTo(hub.Group("askers", "edge", `"sources": "E.*", "targets": "E.*", "managementScope": "none"`))
		service.ConnectTo(hub.Group("services", "edge", `"sources": "stock", "targets": "_$temp.*", "managementScope": "none"`))
		Start(hub, asker, service)
		hub.AwaitOnline(asker)
		s := asker.Connect(t)
		replies := s.Receiver(s.Temporary("temporary-queue"))
		service.Publish(replies.Address, "answer")
		Accept(replies.Fetch("answer"))
		time.Sleep(time.Minute)
		for _, r := range []*Router{hub, asker} {
			if all := r.Problems(); slices.ContainsFunc(all, func(p problem.Listed) bool { return p.Kind == problem.LinkRefused }) {
				t.Errorf("router %s has the problems %v", r.ID, all)
			}
		}
	})
}

// QUEUE 2.16, 10.3: a site that may use no topic still refuses a client id that is in use elsewhere.
func TestClientIDsAtASiteThatMayUseNoTopic(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, port := RestrictingHub(t, TopicSection("secret"))
		site := Edge(t, "E")
		site.ConnectTo(port)
		Start(hub, site)
		site.AwaitOnline(hub)
		ClaimID(t, hub.Clients, "billing").ExpectHolder()
		ClaimID(t, site.Clients, "billing").ExpectIDRefused()
	})
}

// QUEUE 2.10: a site to which policy assigns its id keeps its broker when its group changes. One that is only allowed the id does not get it.
func TestSiteKeepsItsBrokerInAnotherGroup(t *testing.T) {
	t.Parallel()
	for sources, keeps := range map[string]bool{"site/*, E": true, "site/*, E*": false, "other/*, E": false} {
		Simulated(t, sources, func(t *Simulation) {
			hub, site := Interior(t, "H", VhostPolicy, Forwarding("queue", "down", "site/jobs")), Edge(t, "E", StoreSection(t), QueueSection("site/jobs"))
			far, unconnected := Interior(t, "B").Join(hub), slices.Clone(site.Sections)
			site.ConnectTo(siteListener(hub, "before"))
			port := hub.Group("after", "edge", `"sources": "`+sources+`", "targets": "site/*", "managementScope": "none"`)
			Start(hub, far, site)
			far.AwaitOnline(site)
			site.Publish("site/jobs", "kept")
			KillAndWait(site)
			hub.Publish("down", "waiting")
			site.Sections = unconnected
			site.ConnectTo(port)
			Start(site)
			time.Sleep(time.Minute)
			if !keeps {
				far.ExpectWaiting("site/jobs")
				return
			}
			far.Publish("site/jobs", "new")
			site.ExpectQueued("site/jobs", "kept", "waiting", "new")
		})
	}
}

// To forget the broker of a lost edge router ends the report of that loss, at whichever router it is done.
func TestForgetEndsTheLossOfAnEdgeRouter(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H")
		far, site := Interior(t, "B").Join(hub), Edge(t, "E", QueueSection("jobs")).Join(hub)
		Start(hub, far, site)
		far.AwaitOnline(site)
		KillAndWait(site)
		far.AwaitOffline(site)
		for _, want := range []bool{true, false} {
			time.Sleep(30 * time.Second)
			if all := hub.Problems(); slices.ContainsFunc(all, func(p problem.Listed) bool { return p.Kind == problem.RouterLost }) != want {
				t.Errorf("the loss must be reported: %v, but the problems are %v", want, all)
			}
			if want {
				far.Agent(t).Must("FORGET", "knownBroker", "E:broker", nil)
			}
		}
	})
}
