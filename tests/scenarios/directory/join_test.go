package directory

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/tests/freeport"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	. "qdrouter/tests/internal/testbed"
)

// publishAtOnce subscribes and publishes at a router that has only just started, and checks that a durable subscription, which has no
// consumer, gets the message too.
func publishAtOnce(t testing.TB, host, access *Router) {
	t.Helper()
	s := access.Connect(t)
	online := s.Receiver("news") // nothing in this attach says that it is for a topic
	online.ExpectAttached()
	online.Grant(1)
	s.Sender(Named, "news").Put(Durable("first"))
	Accept(online.Expect("first")...)
	DialAs(t, host.Clients, "archive").Session().Receiver("news", DurableSubscriber("all")).Fetch("first")
}

func leaveSubscription(t testing.TB, host *Router) {
	t.Helper()
	s := DialAs(t, host.Clients, "archive").Session()
	s.Receiver("news", DurableSubscriber("all")).Suspend()
	s.Conn.Close()
}

// QUEUE 2.11: the first clients of a router do not bypass a topic, whichever way the router learns of it.
func TestFirstClientsOfARouterReachTheTopic(t *testing.T) {
	t.Parallel()
	networks := map[string]func(t *Simulation, host *Router) (running []*Router, starting []*Router){
		"second router": func(t *Simulation, host *Router) ([]*Router, []*Router) {
			return nil, []*Router{Interior(t, "B").Join(host)}
		},
		"two hops away": func(t *Simulation, host *Router) ([]*Router, []*Router) {
			middle := Interior(t, "B").Join(host)
			return []*Router{middle}, []*Router{Interior(t, "C").Join(middle)}
		},
		"router with its own queues": func(t *Simulation, host *Router) ([]*Router, []*Router) {
			return nil, []*Router{Interior(t, "B", QueueSection("one"), QueueSection("two")).Join(host)}
		},
		"edge router": func(t *Simulation, host *Router) ([]*Router, []*Router) {
			return nil, []*Router{Edge(t, "E").Join(host)}
		},
		"edge router with its own queues": func(t *Simulation, host *Router) ([]*Router, []*Router) {
			return nil, []*Router{Edge(t, "E", QueueSection("one"), QueueSection("two")).Join(host)}
		},
	}
	for name, build := range networks {
		Simulated(t, name, func(t *Simulation) {
			host := Interior(t, "A", StoreSection(t), TopicSection("news"))
			running, starting := build(t, host)
			Start(host)
			Start(running...)
			for _, r := range running {
				AwaitTopic(t, r.Clients, "news")
			}
			leaveSubscription(t, host)
			Start(starting...)
			publishAtOnce(t, host, starting[0])
		})
	}
}

// QUEUE 2.11: with joinWaitSeconds, a router without connectors waits for the neighbours to connect. So does a router that connects to
// it meanwhile.
func TestHubWaitsForItsNeighbours(t *testing.T) {
	t.Parallel()
	for _, place := range []string{"hub", "spoke"} {
		Simulated(t, place, func(t *Simulation) {
			hub := Interior(t, "H")
			hub.Settings = Attributes{"joinWaitSeconds": 60}
			host := Interior(t, "A", StoreSection(t), TopicSection("news")).Join(hub)
			spoke := Interior(t, "B").Join(hub)
			Start(host)
			leaveSubscription(t, host)
			Start(hub, spoke) // A connects at its next attempt
			publishAtOnce(t, host, map[string]*Router{"hub": hub, "spoke": spoke}[place])
		})
	}
}

// QUEUE 2.11: members with empty disks, as in the restore of a cluster, do not vouch for each other before the one with the data is there.
func TestEmptyMembersWaitForTheNamesOfTheirCluster(t *testing.T) {
	t.Parallel()
	queue, patient := []string{QueueSection("q")}, Attributes{"joinWaitSeconds": 60}
	for name, c := range map[string]struct {
		sections             []string
		settings             Attributes
		atX                  []string
		restarts, xIsCluster bool
	}{
		"default":                   {sections: queue},
		"no queue in the file":      {},
		"address section":           {sections: []string{Section("address", Attributes{"prefix": "news"})}},
		"another cluster":           {sections: queue, atX: []string{QueueSection("z")}, xIsCluster: true},
		"second start":              {sections: queue, restarts: true},
		"another broker":            {sections: queue, atX: []string{QueueSection("z")}},
		"joinWaitSeconds":           {sections: queue, settings: patient},
		"joinWaitSeconds, no queue": {settings: patient},
	} {
		Simulated(t, name, func(t *Simulation) {
			b := Interior(t, "B", c.sections...)
			other, x := Interior(t, "C", c.sections...).Join(b), Interior(t, "X", c.atX...).Join(b)
			seed := Interior(t, "A", c.sections...).Join(b, other)
			FormCluster([]*Router{seed, b, other}, nil)
			asMember := seed.Sections
			seed.Sections = asMember[:len(asMember)-1] // without the brokerCluster
			Start(seed)
			seed.Agent(t).MustCreate("topic", "news", Attributes{})
			leaveSubscription(t, seed)
			KillAndWait(seed)

			seed.Sections, other.Settings = asMember, c.settings
			Start(b, other)
			time.Sleep(time.Second / 2)
			if c.xIsCluster {
				FormCluster([]*Router{x}, nil)
			}
			Start(x)
			time.Sleep(3 * time.Second)
			if c.restarts {
				KillAndWait(other)
				Start(other)
			}
			started := make(chan struct{})
			time.AfterFunc(time.Second, func() {
				defer close(started)
				Start(seed)
			})
			s := other.Connect(t)
			early := s.Receiver("news")
			early.ExpectAttached()
			early.AcceptAll()
			s.Sender(Named, "news").Put(Durable("first"))
			<-started
			DialAs(t, seed.Clients, "archive").Session().Receiver("news", DurableSubscriber("all")).Fetch("first")
		})
	}
}

// QUEUE 2.11: the receiver of an ordinary address waits at a new member only until there is a leader, or until the limit.
func TestNewMemberServesOrdinaryAddresses(t *testing.T) {
	t.Parallel()
	for started, limit := range map[int]time.Duration{3: 6 * time.Second, 1: 11 * time.Second} {
		Simulated(t, fmt.Sprint(started, " started"), func(t *Simulation) {
			members, began := NewCluster(t, nil).Members[:started], time.Now()
			Start(members...)
			for _, r := range members {
				s := r.Connect(t)
				s.Receiver("at" + r.ID).AcceptAll()
				s.Sender(Named, "at"+r.ID).Put(Text("m"))
			}
			if took := time.Since(began); took > limit {
				t.Errorf("the clients have waited for %v", took)
			}
		})
	}
}

func TestWhyNamesTheWaitForALeader(t *testing.T) {
	t.Parallel()
	Simulate(t, 0, func(t *Simulation) {
		r := Standalone(t, QueueSection("q"))
		FormCluster([]*Router{r, Interior(t, "B"), Interior(t, "C")}, nil)
		Start(r)
		r.Connect(t).RequestReceiver("plain")
		time.Sleep(2 * time.Second)
		t.ExpectReport(r, "plain", "until the leader of its cluster", "Subscribers")
		r.AwaitLog("although this member has not learned the queues and topics of its cluster")
	})
}

// QUEUE 2.11: a member knows the names in its store before its first client. This is a race, so it runs as a process.
func TestRestoredMemberKnowsItsNamesAtOnce(t *testing.T) {
	t.Parallel()
	const topics = 1000
	seed := Standalone(t)
	FormCluster([]*Router{seed, Interior(t, "B"), Interior(t, "C")}, nil)
	asMember := seed.Sections
	seed.Sections = slices.Clone(asMember[:len(asMember)-1]) // without the brokerCluster
	for i := range topics {
		seed.Sections = append(seed.Sections, TopicSection(fmt.Sprint("news", i)))
	}
	Start(seed)
	seed.Process.Kill()
	seed.Sections = asMember
	for i := range 8 {
		Start(seed)
		seed.Agent(t).Must("READ", "nameStatus", fmt.Sprint("news", i*topics/8), nil)
		seed.Process.Kill()
	}
}

// QUEUE 2.11: a router that stays alone admits clients in the end, and says what that means.
func TestRouterWithoutNeighboursAdmitsClients(t *testing.T) {
	t.Parallel()
	for name, settings := range map[string]Attributes{"by default": nil, "after joinWaitSeconds": {"joinWaitSeconds": 1}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			alone := Interior(t, "B")
			alone.Settings = settings
			alone.ConnectTo(freeport.Get(t))
			Start(alone)
			s := alone.Connect(t)
			consumer := s.Receiver("local")
			consumer.Grant(1)
			s.Sender(Named, "local").Send(Text("hello"))
			consumer.Expect("hello")
			if settings != nil {
				alone.AwaitLog("Admitting clients after 1s, although no other router has reported a queue or topic")
			} else if slices.ContainsFunc(alone.Process.Log(), func(line string) bool { return strings.Contains(line, "Admitting clients") }) {
				t.Error("clients waited for the time limit, although nothing showed that the network has queues")
			}
		})
	}
}

// QUEUE 2.11: a router reports that it has served a topic as an ordinary address.
func TestBypassedTopicIsReported(t *testing.T) {
	t.Parallel()
	hub := Interior(t, "H")
	host := Interior(t, "A", TopicSection("news")).Join(hub)
	Start(hub)
	s := hub.Connect(t)
	consumer := s.Receiver("news")
	consumer.Grant(1)
	s.Sender(Named, "news").Send(Text("early"))
	Accept(consumer.Expect("early")...)
	Start(host)
	const reason = "bypassed: this router delivered messages directly before it knew the topic (count: 1)"
	hub.AwaitLog(`Topic "news" ` + reason)
	qdstat := func(option string) string {
		out, _ := exec.Command(rig.Program("qdstat"), "-b", fmt.Sprint("127.0.0.1:", hub.Clients), option).CombinedOutput()
		return string(out)
	}
	for option, want := range map[string]string{"--doctor": "Topic news " + reason, "--failures": "Bypassed Topics"} {
		var out string
		rig.Eventually(t, Patience, func() bool { out = qdstat(option); return strings.Contains(out, want) },
			func() string { return fmt.Sprintf("qdstat %s does not print %q:\n%s", option, want, out) })
	}
}

// QUEUE 2.11: a subscriber that returns to a hub without a state file, before any router has, takes no publish from the topic.
func TestSubscriberAtAHubWithoutAStateFile(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H")
		home := Interior(t, "A", StoreSection(t), TopicSection("news")).Join(hub)
		Start(home)
		home.Archive("news")
		Start(hub)
		screen := hub.Connect(t).RequestReceiver("news", DurableSubscriber("screen"))
		hub.Connect(t).RequestReceiver("news", DurableSubscriber("impatient")).SendDetach()
		hub.ExpectOrdinary("plain")
		if Locked(screen.Conn, screen.IsAnswered) {
			t.Fatal("the subscriber was answered before the broker's router has connected")
		}
		screen.Await("the peer's attach", screen.IsAnswered)
		screen.Grant(1)
		hub.Publish("news", "first")
		screen.Expect("first")
		home.ExpectArchived("news", "first")
	})
}

// QUEUE 2.11: without a broker, such a receiver waits only for the first neighbour, or until one could have connected.
func TestDurableReceiverInANetworkWithoutABroker(t *testing.T) {
	t.Parallel()
	for name, limit := range map[string]time.Duration{"alone": 7 * time.Second, "with a neighbour": time.Second} {
		Simulated(t, name, func(t *Simulation) {
			hub := Interior(t, "H")
			spoke := Interior(t, "B").Join(hub)
			Start(hub)
			l := hub.Connect(t).RequestReceiver("feed", DurableSubscriber("feed"))
			if name != "alone" {
				Start(spoke)
			}
			if !l.Within(limit, l.IsAnswered) {
				t.Fatalf("the receiver has no answer after %v", limit)
			}
			l.ExpectRefusalWith(amqp.ErrCondNotFound, "add a topic section")
		})
	}
}
