package directory

import (
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// longerThanAnyTimer exceeds all default waits of a router that has just started.
const longerThanAnyTimer = 30 * time.Second

// newRouterKinds has the routers that wait for their network at their first start.
var newRouterKinds = map[string]func(t *Simulation, hub *Router, sections ...string) *Router{
	"edge router with a store": func(t *Simulation, hub *Router, sections ...string) *Router {
		return Edge(t, "N", append(sections, StoreSection(t))...).Join(hub)
	},
	"interior router with a store": func(t *Simulation, hub *Router, sections ...string) *Router {
		return Interior(t, "N", append(sections, StoreSection(t))...).Join(hub)
	},
	"follower": func(t *Simulation, hub *Router, sections ...string) *Router {
		return Edge(t, "N", sections...).Join(hub.Serve(1)).Follow(hub)
	},
}

// startWithout starts a new router while its hub is unreachable. The hub has the topic news with a durable subscription.
func startWithout(t *Simulation, create func(*Simulation, *Router, ...string) *Router, sections ...string) (hub, r *Router, heal func()) {
	hub = Interior(t, "H", StoreSection(t), TopicSection("news"))
	r = create(t, hub, sections...)
	Start(hub)
	hub.Archive("news")
	heal = t.CutOff(hub)
	Start(r)
	return hub, r, heal
}

func expectUnanswered(t *Simulation, l *Link) {
	t.Helper()
	if l.Within(longerThanAnyTimer, l.IsAnswered) {
		t.Fatal("the router has answered a link to a name that it does not know")
	}
}

// QUEUE 2.11a: a new router does not take a topic for an ordinary address, however long its network is unreachable.
func TestNewRouterWaitsForItsNetwork(t *testing.T) {
	t.Parallel()
	for name, create := range newRouterKinds {
		for _, kind := range SenderKinds {
			Simulated(t, name+"/"+string(kind), func(t *Simulation) {
				hub, r, heal := startWithout(t, create)
				s := r.Connect(t)
				screen, plain := s.RequestReceiver("news"), s.RequestReceiver("plain")
				var sent *Delivery
				if kind == Anonymous {
					sent = s.Sender(kind, "news").Send(Durable("first"))
				}
				till := s.SendAttach("news", &amqp.Attach{Role: amqp.RoleSender, Source: &amqp.Source{}, Target: &amqp.Target{Address: amqp.Some("news")}})
				expectUnanswered(t, screen.Link)
				expectUnanswered(t, till)
				t.ExpectReport(r, "news", "Clients of news wait until", "no consumer")
				heal()
				for _, l := range []*Link{screen.Link, plain.Link, till} {
					l.Within(time.Minute, l.IsAnswered)
					l.ExpectAttached()
				}
				if sent == nil || sent.Outcome().Code != amqp.CodeAccepted { // an anonymous message waits for only a minute
					s.Sender(kind, "news").Put(Durable("first"))
				}
				hub.ExpectArchived("news", "first")
				plain.Grant(1)
				s.Sender(Named, "plain").Send(Text("second"))
				plain.Expect("second")
			})
		}
	}
}

// QUEUE 2.11a: management, a router's own queues and its configured addresses never wait for the network.
func TestNewRouterServesWhatItKnows(t *testing.T) {
	t.Parallel()
	for name, create := range newRouterKinds {
		Simulated(t, name, func(t *Simulation) {
			began := time.Now()
			_, r, _ := startWithout(t, create, QueueSection("own"), Section("address", Attributes{"prefix": "local"}))
			r.Publish("own", "first")
			r.ExpectQueued("own", "first")
			r.ExpectOrdinary("local/x")
			r.Connect(t).DynamicReceiver()
			if rows := r.Query(t, "router", "id"); len(rows) != 1 {
				t.Errorf("management has answered with %v", rows)
			}
			if took := time.Since(began); took > 8*time.Second {
				t.Errorf("the clients have waited for %v", took)
			}
		})
	}
}

// QUEUE 2.11a: these are all the events that end the wait of a new router, and some that do not.
func TestEndOfANewRoutersWait(t *testing.T) {
	t.Parallel()
	restart := func(r *Router) {
		time.Sleep(longerThanAnyTimer)
		KillAndWait(r)
		Start(r)
	}
	for name, c := range map[string]struct {
		waits bool
		event func(t *Simulation, hub, r *Router, heal func())
	}{
		"a restart": {true, func(_ *Simulation, _, r *Router, _ func()) { restart(r) }},
		"its own edge router connects": {true, func(t *Simulation, _, r *Router, _ func()) {
			site := Edge(t, "E", QueueSection("site"))
			KillAndWait(r)
			Start(site.Join(r), r)
			r.AwaitOnline(site)
		}},
		"it has reached the network before a restart": {false, func(t *Simulation, hub, r *Router, heal func()) {
			heal()
			AwaitTopic(t, r.Clients, "news")
			KillAndWait(hub)
			restart(r)
		}},
		"joinWaitSeconds passes": {false, func(_ *Simulation, _, r *Router, _ func()) {
			r.Settings = Attributes{"joinWaitSeconds": 5}
			restart(r)
		}},
		"a reload removes its connector": {false, func(_ *Simulation, _, r *Router, _ func()) {
			i := slices.IndexFunc(r.Sections, func(s string) bool { return strings.HasPrefix(s, "connector") })
			r.RemoveSection(r.Sections[i])
		}},
	} {
		Simulated(t, name, func(t *Simulation) {
			hub, r, heal := startWithout(t, newRouterKinds["interior router with a store"])
			c.event(t, hub, r, heal)
			time.Sleep(longerThanAnyTimer)
			if c.waits {
				expectUnanswered(t, r.Connect(t).RequestReceiver("plain").Link)
			} else {
				r.ExpectOrdinary("plain")
			}
		})
	}
}

// CFG B43: the shared file may declare a subscription to a follower's own topic.
func TestFollowerWithoutATextAcceptsNoPublish(t *testing.T) {
	t.Parallel()
	for _, kind := range SenderKinds {
		Simulated(t, string(kind), func(t *Simulation) {
			hub := Interior(t, "H").Serve(1, "subscription { name: sales::all; routers: shop }")
			shop := Edge(t, "shop", StoreSection(t), TopicSection("sales")).Join(hub).Follow(hub)
			Start(shop)
			sent := shop.Connect(t).Sender(kind, "sales").Buffer(Durable("first"))
			time.Sleep(longerThanAnyTimer)
			Start(hub)
			AwaitSerial(1, shop)
			sent.ExpectOutcome(amqp.CodeAccepted)
			shop.ExpectQueued("sales::all", "first")
		})
	}
}

// QUEUE 2.11a: a site's new routers do not vouch for each other while the site is cut off.
func TestNewRoutersOfASiteWaitTogether(t *testing.T) {
	t.Parallel()
	for _, first := range []string{"store", "shared file"} {
		for _, second := range []string{"edge", "interior"} {
			Simulated(t, first+"/"+second, func(t *Simulation) {
				hub := Interior(t, "H", StoreSection(t), TopicSection("news"))
				n := Interior(t, "N", StoreSection(t)).Join(hub)
				if first == "shared file" {
					n = Interior(t, "N").Join(hub).Serve(1)
				}
				m := NewRouter(t, "M", second, []string{StoreSection(t)}).Join(n)
				Start(hub)
				hub.Archive("news")
				heal := t.CutOff(hub)
				Start(n, m)
				atN, atM := n.Connect(t).RequestReceiver("news"), m.Connect(t).RequestReceiver("news")
				expectUnanswered(t, atN.Link)
				expectUnanswered(t, atM.Link)
				heal()
				atM.Within(time.Minute, atM.IsAnswered)
				m.Publish("news", "first")
				hub.ExpectArchived("news", "first")
				m.ExpectOrdinary("plain")
			})
		}
	}
}

// QUEUE 2.11a: a neighbour that has left before it reached the network has told a new router nothing.
func TestNewRouterWaitsAfterItsNewNeighbourHasLeft(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H", StoreSection(t))
		n := Interior(t, "N", StoreSection(t)).Join(hub)
		m := Interior(t, "M", StoreSection(t)).Join(n)
		Start(n, m)
		l := m.Connect(t).RequestReceiver("news")
		expectUnanswered(t, l.Link)
		KillAndWait(n)
		expectUnanswered(t, l.Link)
	})
}

// QUEUE 2.11a: the wait ends in a network without brokers, and in one whose routers are all new.
func TestNewNetworkServesOrdinaryAddresses(t *testing.T) {
	t.Parallel()
	for name, build := range map[string]func(t *Simulation) []*Router{
		"no broker": func(t *Simulation) []*Router {
			hub := Interior(t, "H").Serve(1)
			return []*Router{hub, Edge(t, "E").Join(hub).Follow(hub), Interior(t, "B").Join(hub).Follow(hub)}
		},
		"a pair that connects both ways": func(t *Simulation) []*Router {
			a, b := Interior(t, "A", StoreSection(t)), Interior(t, "B", StoreSection(t))
			return []*Router{a.Join(b), b.Join(a), Edge(t, "E", StoreSection(t)).Join(a, b)}
		},
		"a pair without brokers": func(t *Simulation) []*Router {
			a, b := Interior(t, "A").Serve(1), Interior(t, "B").Serve(1)
			return []*Router{a.Join(b), b.Join(a), Edge(t, "E").Join(a, b).Follow(a)}
		},
		"a router that connects to itself": func(t *Simulation) []*Router {
			a := Interior(t, "A", StoreSection(t))
			return []*Router{a.Join(a)}
		},
		"a ring": func(t *Simulation) []*Router {
			a, b, c := Interior(t, "A", StoreSection(t)), Interior(t, "B", StoreSection(t)), Interior(t, "C", StoreSection(t))
			return []*Router{a.Join(b), b.Join(c), c.Join(a)}
		},
	} {
		Simulated(t, name, func(t *Simulation) {
			routers := build(t)
			Start(routers...)
			for _, r := range routers {
				r.ExpectOrdinary("plain." + r.ID)
			}
		})
	}
}
