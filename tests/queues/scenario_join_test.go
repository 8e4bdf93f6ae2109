package queues

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/rig"
)

// publishAtOnce subscribes and publishes at a router that has only just started, and checks that a durable subscription, which has no
// consumer, gets the message too.
func publishAtOnce(t testing.TB, host, access *router) {
	t.Helper()
	s := access.connect(t)
	online := s.receiver("news") // nothing in this attach says that it is for a topic
	online.expectAttached()
	online.grant(1)
	s.sender(named, "news").put(durable("first"))
	accept(online.expect("first")...)
	dialAs(t, host.clients, "archive").session().receiver("news", durableSubscriber("all")).fetch("first")
}

func leaveSubscription(t testing.TB, host *router) {
	t.Helper()
	s := dialAs(t, host.clients, "archive").session()
	s.receiver("news", durableSubscriber("all")).suspend()
	s.conn.close()
}

// QUEUE 2.11: the first clients of a router do not bypass a topic, whichever way the router learns of it.
func TestFirstClientsOfARouterReachTheTopic(t *testing.T) {
	t.Parallel()
	networks := map[string]func(t *simulation, host *router) (running []*router, starting []*router){
		"second router": func(t *simulation, host *router) ([]*router, []*router) {
			return nil, []*router{interior(t, "B").join(host)}
		},
		"two hops away": func(t *simulation, host *router) ([]*router, []*router) {
			middle := interior(t, "B").join(host)
			return []*router{middle}, []*router{interior(t, "C").join(middle)}
		},
		"router with its own queues": func(t *simulation, host *router) ([]*router, []*router) {
			return nil, []*router{interior(t, "B", queueSection("one"), queueSection("two")).join(host)}
		},
		"edge router": func(t *simulation, host *router) ([]*router, []*router) {
			return nil, []*router{edge(t, "E").join(host)}
		},
		"edge router with its own queues": func(t *simulation, host *router) ([]*router, []*router) {
			return nil, []*router{edge(t, "E", queueSection("one"), queueSection("two")).join(host)}
		},
	}
	for name, build := range networks {
		simulated(t, name, func(t *simulation) {
			host := interior(t, "A", storeSection(t), topicSection("news"))
			running, starting := build(t, host)
			start(host)
			start(running...)
			for _, r := range running {
				awaitTopic(t, r.clients, "news")
			}
			leaveSubscription(t, host)
			start(starting...)
			publishAtOnce(t, host, starting[0])
		})
	}
}

// QUEUE 2.11: with joinWaitSeconds, a router without connectors waits for the neighbours to connect. So does a router that connects to
// it meanwhile.
func TestHubWaitsForItsNeighbours(t *testing.T) {
	t.Parallel()
	for _, place := range []string{"hub", "spoke"} {
		simulated(t, place, func(t *simulation) {
			hub := interior(t, "H")
			hub.settings = attributes{"joinWaitSeconds": 60}
			host := interior(t, "A", storeSection(t), topicSection("news")).join(hub)
			spoke := interior(t, "B").join(hub)
			start(host)
			leaveSubscription(t, host)
			start(hub, spoke) // A connects at its next attempt
			publishAtOnce(t, host, map[string]*router{"hub": hub, "spoke": spoke}[place])
		})
	}
}

// QUEUE 2.11: a router that stays alone admits clients in the end, and says what that means.
func TestRouterWithoutNeighboursAdmitsClients(t *testing.T) {
	t.Parallel()
	for name, settings := range map[string]attributes{"by default": nil, "after joinWaitSeconds": {"joinWaitSeconds": 1}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			alone := interior(t, "B")
			alone.settings = settings
			alone.connectTo(freeport.Get(t))
			start(alone)
			s := alone.connect(t)
			consumer := s.receiver("local")
			consumer.grant(1)
			s.sender(named, "local").send(text("hello"))
			consumer.expect("hello")
			if settings != nil {
				alone.awaitLog("Admitting clients after 1s, although no other router has reported a queue or topic")
			} else if slices.ContainsFunc(alone.process.Log(), func(line string) bool { return strings.Contains(line, "Admitting clients") }) {
				t.Error("clients waited for the time limit, although nothing showed that the network has queues")
			}
		})
	}
}

// QUEUE 2.11: a router reports that it has served a topic as an ordinary address.
func TestBypassedTopicIsReported(t *testing.T) {
	t.Parallel()
	hub := interior(t, "H")
	host := interior(t, "A", topicSection("news")).join(hub)
	start(hub)
	s := hub.connect(t)
	consumer := s.receiver("news")
	consumer.grant(1)
	s.sender(named, "news").send(text("early"))
	accept(consumer.expect("early")...)
	start(host)
	const reason = "bypassed: this router delivered messages directly before it knew the topic (count: 1)"
	hub.awaitLog(`Topic "news" ` + reason)
	qdstat := func(option string) string {
		out, _ := exec.Command(rig.Program("qdstat"), "-b", fmt.Sprint("127.0.0.1:", hub.clients), option).CombinedOutput()
		return string(out)
	}
	for option, want := range map[string]string{"--doctor": "Topic news " + reason, "--failures": "Bypassed Topics"} {
		var out string
		rig.Eventually(t, patience, func() bool { out = qdstat(option); return strings.Contains(out, want) },
			func() string { return fmt.Sprintf("qdstat %s does not print %q:\n%s", option, want, out) })
	}
}

// QUEUE 2.11: a subscriber that returns to a hub without a state file, before any router has, takes no publish from the topic.
func TestSubscriberAtAHubWithoutAStateFile(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub := interior(t, "H")
		home := interior(t, "A", storeSection(t), topicSection("news")).join(hub)
		start(home)
		home.archive("news")
		start(hub)
		screen := hub.connect(t).requestReceiver("news", durableSubscriber("screen"))
		hub.connect(t).requestReceiver("news", durableSubscriber("impatient")).sendDetach()
		hub.expectOrdinary("plain")
		if locked(screen.conn, screen.isAnswered) {
			t.Fatal("the subscriber was answered before the broker's router has connected")
		}
		screen.await("the peer's attach", screen.isAnswered)
		screen.grant(1)
		hub.publish("news", "first")
		screen.expect("first")
		home.expectArchived("news", "first")
	})
}

// QUEUE 2.11: without a broker, such a receiver waits only for the first neighbour, or until one could have connected.
func TestDurableReceiverInANetworkWithoutABroker(t *testing.T) {
	t.Parallel()
	for name, limit := range map[string]time.Duration{"alone": 7 * time.Second, "with a neighbour": time.Second} {
		simulated(t, name, func(t *simulation) {
			hub := interior(t, "H")
			spoke := interior(t, "B").join(hub)
			start(hub)
			l := hub.connect(t).requestReceiver("feed", durableSubscriber("feed"))
			if name != "alone" {
				start(spoke)
			}
			if !l.within(limit, l.isAnswered) || l.answer.Source.Durable.V == 0 {
				t.Fatalf("the answer after %v is %+v, want the echo of the source", limit, l.answer)
			}
			l.grant(1)
			hub.publish("feed", "direct")
			l.expect("direct")
		})
	}
}
