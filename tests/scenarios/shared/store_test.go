package shared

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/internal/problem"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
	"qdrouter/tools/report"
)

// This file has the scenarios in which a shared text meets stored messages.

func TestRemovedForwardingQueueForwardsEverything(t *testing.T) {
	simulate(t, func(t *Simulation) {
		small := "queue { name: sales; maxCount: 2; routers: Hub }"
		hub, shop := startShop(t, small, shopsSales)
		shop.Publish("shop1.sales", Numbers(0, 10)...)
		hub.PublishShared(2, small)
		AwaitSerial(2, shop)
		r := hub.Connect(t).Receiver("sales")
		r.AcceptAll()
		r.Expect(Numbers(0, 10)...)
		shop.AwaitAbsence("queue", "shop1.sales")
	})
}

func TestRemovedSubscriptionWithMessagesStays(t *testing.T) {
	simulate(t, func(t *Simulation) {
		hub, shop := startShop(t, "topic { name: t; routers: shop1 }", "subscription { topic: t; name: s; routers: shop1 }")
		shop.Publish("t", "kept")
		hub.PublishShared(2)
		awaitProblem(shop, problem.ReloadFailed, "have 1 message, so the topic is kept with its subscriptions")
		shop.ExpectQueued("t::s", "kept")
	})
}

func TestOwnSubscriptionToASharedTopic(t *testing.T) {
	simulate(t, func(t *Simulation) {
		hub := Interior(t, "Hub").Serve(1, "topic { name: t; routers: shop1 }")
		shop := Edge(t, "shop1", StoreSection(t), "subscription { topic: t; name: s }\n").Join(hub).Follow(hub)
		Start(hub, shop)
		shop.Publish("t", "kept")
		shop.Reload()
		restartWithCopy(t, shop, "")
		shop.ExpectQueued("t::s", "kept")
	})
}

func TestStoreOutlivesTheCopy(t *testing.T) {
	simulate(t, func(t *Simulation) {
		const volatile = "queue { name: volatile; durable: no; routers: shop1 }"
		hub, shop := startShop(t, sales, shopsSales, ring("shop1", 100), volatile)
		shop.Publish("ring", "removed meanwhile")
		heal := t.CutOff(shop)
		shop.Publish("shop1.sales", "forwarded")
		hub.PublishShared(2, sales, shopsSales, volatile)
		restartWithCopy(t, shop, "")
		expectQueue(shop, "volatile", Attributes{"durable": false})
		heal()
		hub.ExpectQueued("sales", "forwarded")
		AwaitSerial(2, shop)
		shop.ExpectQueued("ring", "removed meanwhile")
		shop.AwaitAbsence("queue", "ring")
	})
}

const (
	pricesTemplate = "topicTemplate { prefix: prices; routers: shop1, A, B, C }"
	allPrices      = "subscription { topic: prices.#; name: all; routers: shop1, A, B, C }"
)

func TestTemplateStaysListedWhileItsRouterHasNoText(t *testing.T) {
	t.Parallel()
	const conflict = "listener { name: clash; host: 127.0.0.1; port: 9000 }\n"
	for name, own := range map[string]string{"the copy is lost": "# nothing\n", "no text fits the own file": conflict} {
		Simulated(t, name, func(t *Simulation) {
			hub, shop := startShop(t, pricesTemplate, allPrices, "address { name: clash; prefix: a }")
			hub.Publish("prices.eu", "before")
			shop.Sections = append(shop.Sections, own)
			restartWithCopy(t, shop, "")
			s := hub.Connect(t).Sender(Anonymous, "prices.us")
			for i := range 20 {
				s.Send(Number(i), Presettled)
				time.Sleep(200 * time.Millisecond)
			}
			shop.RemoveSection(own)
			hub.ExpectQueued("prices.#::all", append([]string{"before"}, Numbers(0, 20)...)...)
		})
	}
}

func TestRestoredSourceDoesNotChangeAStore(t *testing.T) {
	t.Parallel()
	old := []string{ring("Hub", 2), "queue { name: deleted; routers: Hub }"}
	for how, serial := range map[string]int{"start": 1, "reload": 1, "same serial": 5} {
		Simulated(t, how, func(t *Simulation) {
			hub := Interior(t, "Hub", StoreSection(t)).Serve(5, ring("Hub", 100))
			Start(hub)
			hub.Publish("ring", Numbers(0, 10)...)
			hub.Process.Kill()
			hub.WriteShared(serial, old...)
			section := hub.Sections[len(hub.Sections)-1]
			if how == "reload" {
				hub.ReplaceSection(section, "")
			}
			if Start(hub); how == "reload" {
				hub.AddSection(section)
			}
			awaitProblem(hub, problem.SharedConfiguration, fmt.Sprint("has read serial ", serial), "serial 5 from the store")
			hub.AddSection(QueueSection("own"))
			awaitProblem(hub, problem.SharedConfiguration, "serial 5 from the store")
			expectQueue(hub, "ring", Attributes{"maxCount": 100, "msgDepth": 10})
			hub.AwaitAbsence("queue", "deleted")
			hub.PublishShared(6, ring("Hub", 50), old[1])
			expectQueue(hub, "deleted", Attributes{"msgDepth": 0})
			expectQueue(hub, "ring", Attributes{"maxCount": 50, "msgDepth": 10})
			expectNoProblem(hub, problem.SharedConfiguration)
		})
	}
}

func TestSourceDoesNotServeTheTextOfItsStore(t *testing.T) {
	simulate(t, func(t *Simulation) {
		hub := Interior(t, "Hub", StoreSection(t)).Serve(40, "address { prefix: foreign }")
		shop := Edge(t, "shop1").Join(hub).Follow(hub)
		Start(hub)
		hub.Process.Kill()
		hub.WriteShared(3, news)
		Start(hub, shop)
		time.Sleep(3 * time.Minute)
		AwaitSerial(40, hub)
		AwaitSerial(3, shop)
	})
}

func TestEveryMemberTakesTheTextOfTheClustersStore(t *testing.T) {
	simulate(t, func(t *Simulation) {
		c := NewCluster(t, nil)
		for _, member := range c.Members {
			member.Serve(1)
		}
		Start(c.Members...)
		leader := c.AwaitLeader()
		leader.PublishShared(2, news)
		AwaitSerial(2, c.Members...)
		late := c.Followers(leader)[0]
		late.Process.Kill()
		Start(late)
		AwaitSerial(2, late)
		awaitProblem(late, problem.SharedConfiguration, "has read serial 1")
		late.PublishShared(2, news)
		expectNoProblem(late, problem.SharedConfiguration)
	})
}

// A member's own broker has had one text with serial 2, and its cluster gets another.
func TestTwoStoresWithOneSerialKeepTheirQueues(t *testing.T) {
	simulate(t, func(t *Simulation) {
		local := func(maxCount int) string {
			return fmt.Sprintf("queue { name: ${router}.ring; broker: b2; limitPolicy: ring; maxCount: %d; routers: * }", maxCount)
		}
		leader, first := startMembersWithSecondBroker(t)
		first.PublishShared(2, local(100))
		first.Publish(first.ID+".ring", Numbers(0, 10)...)
		leader.PublishShared(2, local(2), "queue { name: q; broker: broker; routers: * }")
		awaitProblem(first, problem.SharedConfiguration, "The store of broker b2 has serial 2")
		first.Reload()
		time.Sleep(time.Minute)
		expectQueue(first, first.ID+".ring", Attributes{"maxCount": 100, "msgDepth": 10})
		if n := strings.Count(strings.Join(first.Process.Log(), "\n"), "Applying serial 2"); n != 1 {
			t.Errorf("the member has taken a store's text %d times", n)
		}
	})
}

// startMembersWithSecondBroker starts a cluster of sources, each with a single broker b2 too. It returns the leader and a follower.
func startMembersWithSecondBroker(t *Simulation) (leader, follower *Router) {
	c := &Cluster{T: t}
	for _, id := range []string{"A", "B", "C"} {
		second := Section("broker", Attributes{"name": "b2", "dataDir": t.TempDir()})
		c.Members = append(c.Members, Interior(t, id, second).Join(c.Members...).Serve(1))
	}
	FormCluster(c.Members, Attributes{"broker": "broker", "electionTimeout": 2000})
	Start(c.Members...)
	leader = c.AwaitLeader()
	return leader, c.Follower(leader)
}

// startCluster starts a source, whose shared file has serial 1, and a cluster that follows it.
func startCluster(t *Simulation, sections ...string) (hub *Router, c *Cluster) {
	hub, c = Interior(t, "Hub").Serve(1, sections...), NewCluster(t, nil)
	for _, member := range c.Members {
		member.Join(hub).Follow(hub)
	}
	Start(append(slices.Clone(c.Members), hub)...)
	AwaitSerial(1, c.Members...)
	return hub, c
}

func TestLeaderWithAnOldCopyChangesNothing(t *testing.T) {
	simulate(t, func(t *Simulation) {
		const all, template = "A, B, C", "queueTemplate { prefix: r; limitPolicy: ring; maxCount: %d; routers: A, B, C }"
		hub, c := startCluster(t, ring(all, 10), "queue { name: deleted; routers: A, B, C }", fmt.Sprintf(template, 2))
		leader := c.AwaitLeader()
		expectQueue(leader, "deleted", Attributes{"msgDepth": 0})
		late := c.Followers(leader)[0]
		old := readCopy(late)
		hub.PublishShared(2, ring(all, 500), fmt.Sprintf(template, 100), "queue { name: volatile; durable: no; routers: A, B, C }", incompressible())
		AwaitSerial(2, c.Members...)
		leader.Publish("ring", Numbers(0, 50)...)
		leader.Agent(t).ChangeQueue("ring", "maxCount", 600)
		hub.Process.Kill()
		restartWithCopy(t, late, old)
		c.MakeLeader(late)
		AwaitSerial(2, late)
		expectQueue(late, "ring", Attributes{"maxCount": 600, "msgDepth": 50})
		expectQueue(late, "volatile", Attributes{"durable": false})
		late.AwaitAbsence("queue", "deleted")
		late.Publish("r.x", Numbers(0, 10)...)
		expectQueue(late, "r.x", Attributes{"msgDepth": 10})
	})
}

func TestLeaderThatRefusesTheNewerTextChangesNothing(t *testing.T) {
	simulate(t, func(t *Simulation) {
		const all, conflict = "A, B, C", "listener { name: clash; host: 127.0.0.1; port: 9000 }\n"
		hub, c := startCluster(t, ring(all, 10), "queue { name: deleted; routers: A, B, C }")
		leader := c.AwaitLeader()
		expectQueue(leader, "deleted", Attributes{"msgDepth": 0})
		late := c.Followers(leader)[0]
		late.AddSection(conflict)
		hub.PublishShared(2, ring(all, 500), "address { name: clash; prefix: a }")
		AwaitSerial(2, leader)
		leader.Publish("ring", Numbers(0, 50)...)
		late.Process.Kill()
		Start(late)
		c.MakeLeader(late)
		awaitProblem(late, problem.SharedConfiguration, "The store of broker broker has serial 2")
		expectQueue(late, "ring", Attributes{"maxCount": 500, "msgDepth": 50})
		late.AwaitAbsence("queue", "deleted")

		late.Agent(t).MustCreate("queue", "deleted", nil)
		late.Agent(t).ChangeQueue("ring", "maxCount", 600)
		late.RemoveSection(conflict)
		AwaitSerial(2, late)
		expectQueue(late, "ring", Attributes{"maxCount": 600, "msgDepth": 50})
		expectQueue(late, "deleted", Attributes{"msgDepth": 0})
		expectNoProblem(late, problem.SharedConfiguration)
	})
}

// The member's reload waits for the disk of its second broker, and it is elected meanwhile.
func TestMemberThatIsElectedDuringAReloadAppliesTheText(t *testing.T) {
	simulate(t, func(t *Simulation) {
		text := func(serial int) (sections []string) {
			for n := range serial {
				sections = append(sections, fmt.Sprintf("queue { name: q%d; broker: broker; routers: A, B, C }", n),
					fmt.Sprintf("queue { name: ${router}.%d; broker: b2; routers: A, B, C }", n))
			}
			return sections
		}
		hub, c := Interior(t, "Hub").Serve(1, text(1)...), &Cluster{T: t}
		for _, id := range []string{"A", "B", "C"} {
			second := Section("broker", Attributes{"name": "b2", "dataDir": t.TempDir()})
			c.Members = append(c.Members, Interior(t, id, second).Join(append(slices.Clone(c.Members), hub)...).Follow(hub))
		}
		FormCluster(c.Members, Attributes{"broker": "broker", "electionTimeout": 2000})
		Start(append(slices.Clone(c.Members), hub)...)
		leader := c.AwaitLeader()
		hub.PublishShared(2, text(2)...)
		expectQueue(leader, "q1", Attributes{"msgDepth": 0})
		time.Sleep(5 * time.Second)
		leader.Process.Kill()
		c.Members = c.Followers(leader)
		for _, m := range c.Members {
			m.Process.(*SimProcess).Hiccup.Store(int64(8 * time.Second))
		}
		hub.PublishShared(3, text(3)...)
		time.Sleep(time.Minute)
		expectQueue(c.AwaitLeader(), "q2", Attributes{"msgDepth": 0})
	})
}

func TestNewLeaderAppliesTheTextThatTheLastOneMissed(t *testing.T) {
	simulate(t, func(t *Simulation) {
		hub, c := startCluster(t, ring("A, B, C", 10))
		leader := c.AwaitLeader()
		expectQueue(leader, "ring", Attributes{"maxCount": 10})
		leader.Process.Kill()
		c.Members = c.Followers(leader)
		hub.PublishShared(2, ring("A, B, C", 20))
		expectQueue(c.AwaitLeader(), "ring", Attributes{"maxCount": 20})
	})
}

func TestRevertedTextIsNotAppliedByALaterLeader(t *testing.T) {
	simulate(t, func(t *Simulation) {
		const all = "A, B, C"
		hub, c := startCluster(t, ring(all, 100))
		leader := c.AwaitLeader()
		late := c.Followers(leader)[0]
		leader.Publish("ring", Numbers(0, 10)...)
		hub.Process.Kill()
		elsewhere := Interior(t, "Elsewhere").Serve(2, ring(all, 2)) // makes a copy of a text that the cluster never gets
		other := Edge(t, "shop1").Join(elsewhere).Follow(elsewhere)
		Start(elsewhere, other)
		AwaitSerial(2, other)
		mistake := readCopy(other)
		elsewhere.Process.Kill()
		hub.WriteShared(3, ring(all, 100))
		Start(hub)
		AwaitSerial(3, c.Members...)
		hub.Process.Kill()
		restartWithCopy(t, late, mistake)
		c.MakeLeader(late)
		time.Sleep(time.Second)
		expectQueue(late, "ring", Attributes{"maxCount": 100, "msgDepth": 10})
	})
}

func TestClusterRefusesWhatItsMembersWouldReadDifferently(t *testing.T) {
	simulate(t, func(t *Simulation) {
		hub, c := startCluster(t)
		for i, text := range []struct{ section, want string }{
			{"queue { name: ${router}.jobs; routers: A, B, C }", "would each give ${router} another value"},
			{"queue { name: jobs; routers: A, B }", "select all its members: C is missing"},
		} {
			hub.PublishShared(2+i, text.section)
			for _, member := range c.Members {
				awaitProblem(member, problem.SharedConfiguration, text.want)
			}
		}
		AwaitSerial(1, c.Members...)
	})
}

func TestDryRunNamesTheEffectOnMessages(t *testing.T) {
	simulate(t, func(t *Simulation) {
		hub := Interior(t, "Hub", StoreSection(t)).Serve(1, sales, ring("Hub", 100), "topic { name: t; routers: Hub }", "subscription { topic: t; name: s; routers: Hub }",
			"topic { name: used; routers: Hub }", "topic { name: unused; routers: Hub }", "subscription { topic: unused; name: s; routers: Hub }")
		Start(hub)
		hub.Archive("used")
		for _, to := range []string{"sales", "ring", "t"} {
			hub.Publish(to, Numbers(0, 5)...)
		}
		hub.WriteShared(2, ring("Hub", 2), "topic { name: t; routers: Hub }")
		r, err := hub.Process.(*SimProcess).DryRun()
		got := fmt.Sprint(r.Done, r.Pending, r.Failed, err)
		for _, want := range []string{"maxCount would drop 3 messages", `"sales" has 5 messages, so the queue is kept`, `"t::s" has 5 messages, so the subscription is kept`,
			`"used" has the durable subscription`, "broker/unused deleted"} {
			if !strings.Contains(got, want) {
				t.Errorf("the dry run gives %s, want %q", got, want)
			}
		}
		AwaitSerial(1, hub)
		expectQueue(hub, "ring", Attributes{"maxCount": 100, "msgDepth": 5})
		hub.Publish("sales", "still open")
		hub.ReloadWithFailure(`the topic "used" has the durable subscription`)
		hub.AwaitAbsence("topic", "unused")
		expectQueue(hub, "ring", Attributes{"maxCount": 100, "msgDepth": 5})
	})
}

// CFG B41
func TestCopyIsWrittenAgainAfterAFailure(t *testing.T) {
	simulate(t, func(t *Simulation) {
		hub, shop := startShop(t, news)
		old, obstacle := readCopy(shop), copyOf(shop)+".new" // the temporary file of the next write
		if err := os.MkdirAll(obstacle+"/content", 0o700); err != nil {
			t.Fatal(err)
		}
		hub.PublishShared(2, news, sales)
		awaitProblem(shop, problem.SharedConfiguration, "lacks serial 2")
		var out strings.Builder
		err := t.Operate(hub, func(ctx context.Context, open report.Open) error {
			return report.AwaitRollout(ctx, open, "$management", report.Gate{Serial: 2, Timeout: time.Minute}, report.Options{Now: time.Now}, &out)
		})
		if text := out.String(); err != report.ErrRolloutFailed || !strings.Contains(text, "lacks serial 2") || strings.Contains(text, "The wait has ended") {
			t.Errorf("the gate returns %v, and prints\n%s\nwant a failure that names the copy, without a wait", err, text)
		}
		if err := os.RemoveAll(obstacle); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		expectNoProblem(shop, problem.SharedConfiguration)
		if readCopy(shop) == old {
			t.Error("the copy still has serial 1")
		}
	})
}
