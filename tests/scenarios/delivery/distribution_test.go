package delivery

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// The tests in this file are about RT F6 and F6a.

func newsSection(distribution string) string {
	return Section("address", Attributes{"prefix": "news", "distribution": distribution})
}

// A chain is the routers E1 - A - B - C - E2, of which the outer two are edge routers.
type chain map[string]*Router

var chainIDs = []string{"E1", "A", "B", "C", "E2"}

// startChain gives the section to the routers at.
func startChain(t *Simulation, section string, at ...string) chain {
	c := chain{"A": Interior(t, "A")}
	c["B"] = Interior(t, "B").Join(c["A"])
	c["C"] = Interior(t, "C").Join(c["B"])
	c["E1"], c["E2"] = Edge(t, "E1").Join(c["A"]), Edge(t, "E2").Join(c["C"])
	for _, id := range at {
		c[id].Sections = append(c[id].Sections, section)
	}
	Start(c["A"], c["B"], c["C"], c["E1"], c["E2"])
	time.Sleep(5 * time.Second)
	return c
}

// listen attaches two consumers of news at each of the routers at.
func (c chain) listen(t *Simulation, at []string, options ...LinkOption) (consumers []*Receiver) {
	for _, id := range slices.Concat(at, at) {
		l := c[id].Connect(t).Receiver("news", options...)
		l.ExpectAttached()
		l.Grant(1000)
		consumers = append(consumers, l)
	}
	time.Sleep(2 * time.Second)
	return consumers
}

// expectSpread sends 10 messages, and checks that each reaches all consumers, or exactly one.
func expectSpread(t *Simulation, sender *Sender, consumers []*Receiver, multicast bool) {
	t.Helper()
	time.Sleep(2 * time.Second)
	for range 10 {
		sender.Send(Addressed(Text("m"), "news"), Presettled)
	}
	time.Sleep(time.Second)
	var got []int
	total, want := 0, 10
	for _, l := range consumers {
		n := len(l.Unread())
		got, total = append(got, n), total+n
	}
	if multicast {
		want *= len(consumers)
	}
	if total != want || slices.Max(got) > 10 {
		t.Errorf("the consumers have got %v of 10 messages, want multicast: %t", got, multicast)
	}
}

func TestOneRoutersMulticastSectionAppliesAtAllRouters(t *testing.T) {
	t.Parallel()
	for _, owner := range chainIDs {
		for _, at := range [][]string{{"E1", "E2"}, {"A", "C"}, {"B"}, {"E2"}} {
			Simulated(t, fmt.Sprint("section at ", owner, ", consumers at ", at), func(t *Simulation) {
				c := startChain(t, newsSection("multicast"), owner)
				consumers := c.listen(t, at)
				expectSpread(t, c[owner].Connect(t).Sender(Named, "news"), consumers, true)
				for _, id := range chainIDs {
					expectSpread(t, c[id].Connect(t).Sender(Anonymous, ""), consumers, true)
				}
			})
		}
	}
}

func TestLinkThatAsksForATopicMakesItsAddressMulticast(t *testing.T) {
	t.Parallel()
	topic := WithCapability("topic")
	for _, from := range chainIDs {
		for _, at := range [][]string{{"E1", "E2"}, {"A", "C"}, {"B"}} {
			Simulated(t, fmt.Sprint("subscribers at ", at, ", sender at ", from), func(t *Simulation) {
				c := startChain(t, "")
				sender := c[from].Connect(t).Sender(Named, "news")
				expectSpread(t, sender, c.listen(t, at, topic), true)
			})
			Simulated(t, fmt.Sprint("consumers at ", at, ", publisher at ", from), func(t *Simulation) {
				c := startChain(t, "")
				consumers, other := c.listen(t, at), c["B"].Connect(t).Sender(Named, "news")
				expectSpread(t, other, consumers, false)
				publisher := c[from].Connect(t).Sender(Named, "news", topic)
				expectSpread(t, publisher, consumers, true)
				publisher.Detach()
				expectSpread(t, other, consumers, true) // a program may open a link for each message
				time.Sleep(2 * time.Minute)
				expectSpread(t, other, consumers, false)
			})
		}
	}
}

func TestMulticastEndsWithItsLastSubscriber(t *testing.T) {
	t.Parallel()
	for _, visited := range chainIDs {
		for _, at := range [][]string{{"E1", "E2"}, {"A", "C"}, {"B"}} {
			Simulated(t, fmt.Sprint("subscriber at ", visited, ", consumers at ", at), func(t *Simulation) {
				c := startChain(t, "")
				consumers := c.listen(t, at)
				for _, l := range c.listen(t, []string{visited}, WithCapability("topic")) {
					l.Detach()
				}
				for _, id := range chainIDs {
					expectSpread(t, c[id].Connect(t).Sender(Named, "news"), consumers, false)
				}
			})
		}
	}
}

// expectNoSubscription checks that each link has been refused or detached.
func expectNoSubscription(subscribers ...*Receiver) {
	for _, l := range subscribers {
		l.ExpectFailure(amqp.ErrCondNotAllowed)
	}
}

func TestQueueConsumersNeverGetCopiesBecauseOfARequest(t *testing.T) {
	t.Parallel()
	topic, queue := WithCapability("topic"), WithCapability("queue")
	for _, from := range chainIDs {
		for _, at := range [][]string{{"E1", "E2"}, {"A", "C"}, {"B"}} {
			Simulated(t, fmt.Sprint("consumers at ", at, ", then a topic at ", from), func(t *Simulation) {
				c := startChain(t, "")
				consumers, s := c.listen(t, at, queue), c[from].Connect(t)
				expectNoSubscription(s.RequestReceiver("news", topic))
				s.Sender(Named, "news", topic)
				for _, id := range chainIDs {
					expectSpread(t, c[id].Connect(t).Sender(Named, "news"), consumers, false)
				}
			})
			Simulated(t, fmt.Sprint("a publisher at ", from, ", then consumers at ", at), func(t *Simulation) {
				c := startChain(t, "")
				publisher, others := c[from].Connect(t).Sender(Named, "news", topic), c.listen(t, at)
				consumers := c.listen(t, at, queue)
				expectSpread(t, publisher, slices.Concat(others, consumers), false)
				for _, l := range consumers {
					l.Detach()
				}
				expectSpread(t, publisher, others, true)
			})
		}
		Simulated(t, fmt.Sprint("a section at ", from), func(t *Simulation) {
			c := startChain(t, newsSection("multicast"), from)
			isHonoured := from[0] != 'E' // an edge router's section counts as a request
			expectSpread(t, c[from].Connect(t).Sender(Named, "news"), c.listen(t, []string{"B"}, queue), isHonoured)
		})
	}
}

func TestSubscribersEndIfAnotherRouterSharesTheirMessages(t *testing.T) {
	t.Parallel()
	for _, at := range [][]string{{"E1", "E2"}, {"A"}} {
		for cause, begin := range map[string]func(*Simulation, chain){
			"a queue's consumer": func(t *Simulation, c chain) { c.listen(t, []string{"B"}, WithCapability("queue")) },
			"a balanced section": func(_ *Simulation, c chain) { c["B"].AddSection(newsSection("balanced")) },
		} {
			Simulated(t, fmt.Sprint(cause, ", subscribers at ", at), func(t *Simulation) {
				c := startChain(t, "")
				subscribers := c.listen(t, at, WithCapability("topic"))
				begin(t, c)
				expectNoSubscription(subscribers...)
			})
		}
	}
}

func TestEdgeRoutersBalancedSectionRefusesATopic(t *testing.T) {
	t.Parallel()
	Simulated(t, "a publisher", func(t *Simulation) {
		c := startChain(t, newsSection("balanced"), "E1", "E2")
		consumers := c.listen(t, []string{"E1", "E2"})
		for _, from := range chainIDs {
			expectSpread(t, c[from].Connect(t).Sender(Named, "news", WithCapability("topic")), consumers, false)
		}
	})
	Simulated(t, "subscribers", func(t *Simulation) {
		c := startChain(t, newsSection("balanced"), "E1")
		subscribers := c.listen(t, []string{"B"}, WithCapability("topic"))
		c.listen(t, []string{"E1"})
		expectNoSubscription(subscribers...)
	})
}

func TestQueueConsumersAtACutOffEdgeRouterEndItsMulticast(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c := startChain(t, "")
		sender, subscribers := c["E1"].Connect(t).Sender(Named, "news"), c.listen(t, []string{"E1"}, WithCapability("topic"))
		heal := t.CutOff(c["A"])
		time.Sleep(time.Minute)
		for _, l := range subscribers {
			l.Detach()
		}
		consumers := c.listen(t, []string{"E1"}, WithCapability("queue"))
		heal()
		time.Sleep(time.Minute)
		expectSpread(t, sender, consumers, false)
	})
}

func TestReloadChangesTheDistributionOfAnAddressInUse(t *testing.T) {
	t.Parallel()
	multicast := newsSection("multicast")
	for _, owners := range [][]string{{"E1"}, {"A"}, {"B"}, {"E2"}, chainIDs, {"E2", "C", "B", "A", "E1"}} {
		for _, at := range [][]string{{"E2"}, {"A", "E2"}, chainIDs} {
			Simulated(t, fmt.Sprint("section at ", owners, ", consumers at ", at), func(t *Simulation) {
				c := startChain(t, "")
				consumers, sender := c.listen(t, at), c["E1"].Connect(t).Sender(Named, "news")
				for _, isAdded := range []bool{true, false, true} {
					for _, id := range owners {
						if isAdded {
							c[id].AddSection(multicast)
						} else {
							c[id].RemoveSection(multicast)
						}
						time.Sleep(300 * time.Millisecond)
					}
					expectSpread(t, sender, consumers, isAdded)
				}
			})
		}
	}
}

func TestMulticastOutlastsTheRouterWithItsSection(t *testing.T) {
	t.Parallel()
	for _, at := range []string{"B", "E1"} {
		Simulated(t, at, func(t *Simulation) {
			c := startChain(t, newsSection("multicast"), "A")
			consumers, sender := c.listen(t, []string{at}), c[at].Connect(t).Sender(Named, "news")
			c["A"].Process.Kill()
			time.Sleep(2 * time.Minute)
			expectSpread(t, sender, consumers, true)
		})
	}
}

func TestEdgeRouterFollowsItsRestartedInteriorRouter(t *testing.T) {
	t.Parallel()
	for _, distribution := range []string{"balanced", "multicast"} {
		Simulated(t, distribution, func(t *Simulation) {
			c := startChain(t, newsSection("multicast"), "A")
			consumers, sender := c.listen(t, []string{"E1"}), c["E1"].Connect(t).Sender(Named, "news")
			KillAndWait(c["A"])
			c["A"].ReplaceSection(newsSection("multicast"), newsSection(distribution))
			Start(c["A"])
			time.Sleep(time.Minute)
			expectSpread(t, sender, consumers, distribution == "multicast")
		})
	}
}

func TestEdgeRouterWithShortLivedLinksFollowsItsRestartedInteriorRouter(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c := startChain(t, newsSection("multicast"), "A")
		consumers, sender := c.listen(t, []string{"E1"}), c["E1"].Connect(t).Sender(Named, "news")
		KillAndWait(c["A"])
		c["A"].ReplaceSection(newsSection("multicast"), newsSection("balanced"))
		Start(c["A"])
		for range 4 { // the address always has a link, but no link lasts for 30 s
			time.Sleep(10 * time.Second)
			for _, l := range consumers {
				l.Detach()
			}
			time.Sleep(time.Second)
			consumers = c.listen(t, []string{"E1"})
			time.Sleep(10 * time.Second)
			sender.Detach()
			time.Sleep(time.Second)
			sender = c["E1"].Connect(t).Sender(Named, "news")
		}
		expectSpread(t, sender, consumers, false)
	})
}

func TestEdgeRouterKeepsItsMulticastWhileTheRestartedInteriorRouterLearnsIt(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c := startChain(t, "")
		c.listen(t, []string{"B"}, WithCapability("topic"))
		consumers, sender := c.listen(t, []string{"E1"}), c["E1"].Connect(t).Sender(Named, "news")
		KillAndWait(c["A"])
		heal := t.CutOff(c["B"])
		Start(c["A"])
		time.Sleep(10 * time.Second)
		expectSpread(t, sender, consumers, true)
		heal()
	})
}

func TestOwnSectionBeatsAnotherRoutersMulticast(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c := startChain(t, newsSection("multicast"), "A")
		c["C"].AddSection(newsSection("balanced"))
		expectSpread(t, c["C"].Connect(t).Sender(Named, "news"), c.listen(t, []string{"C"}), false)
		t.ExpectReport(c["A"], "doctor", "FAIL .*disagree", "not checked")
	})
}

func TestEditOfAMulticastSectionEndsSubscribersOnlyWithTheMulticast(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		before, edited := newsSection("multicast"), Section("address", Attributes{"prefix": "news", "distribution": "multicast", "priority": 1})
		r := Standalone(t, before)
		Start(r)
		c := chain{"R": r}
		subscribers, sender := c.listen(t, []string{"R"}, WithCapability("topic")), r.Connect(t).Sender(Named, "news")
		r.ReplaceSection(before, edited)
		r.Reload()
		expectSpread(t, sender, subscribers, true)
		r.ReplaceSection(edited, newsSection("balanced"))
		r.Reload()
		for _, l := range subscribers {
			l.ExpectDetach(amqp.ErrCondNotAllowed)
		}
	})
}

// EDGE 3.4a.
func TestNewMulticastSenderAtAnEdgeRouter(t *testing.T) {
	t.Parallel()
	Simulated(t, "its first message reaches all consumers", func(t *Simulation) {
		c := startChain(t, newsSection("multicast"), chainIDs...)
		consumers := c.listen(t, []string{"E1", "B"})
		c["E1"].Connect(t).Sender(Named, "news").Send(Text("first"), Presettled)
		for _, l := range consumers {
			l.Expect("first")
		}
	})
	Simulated(t, "the wait of an earlier sender does not end its wait", func(t *Simulation) {
		c := startChain(t, newsSection("multicast"), chainIDs...)
		consumers, s := c.listen(t, []string{"E1", "B"}), c["E1"].Connect(t)
		for _, l := range consumers {
			l.AcceptAll()
		}
		t.SlowDown(c["A"], 20*time.Millisecond)
		const count = 100
		for i := range count {
			l := s.Sender(Named, "news")
			l.Send(Text("m")).ExpectOutcome(amqp.CodeAccepted)
			l.Detach()
			time.Sleep(time.Duration(i%7) * 400 * time.Microsecond) // varies the moment at which an earlier wait ends
		}
		for _, l := range consumers {
			l.Receive(count)
		}
	})
	Simulated(t, "a silent uplink delays it only briefly", func(t *Simulation) {
		c := startChain(t, newsSection("multicast"), chainIDs...)
		c.listen(t, []string{"E1"})
		t.LoseTraffic(c["A"], c["E1"])
		began := time.Now()
		c["E1"].Connect(t).Sender(Named, "news").AwaitCredit()
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("the sender has waited for %v", took)
		}
	})
}
