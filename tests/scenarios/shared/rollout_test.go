package shared

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"qdrouter/internal/problem"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	. "qdrouter/tests/internal/testbed"
)

func TestShopsFollowTheCentre(t *testing.T) {
	simulate(t, func(t *Simulation) {
		sections := []string{news, sales, shopsSales, "topic { name: prices; routers: Hub }", "queue { name: ${router}.prices; routers: shop* }"}
		for _, shop := range []string{"shop1", "shop2"} {
			sections = append(sections, fmt.Sprintf("subscription { topic: prices; name: %s; forwardTo: %[1]s.prices; routers: Hub }", shop))
		}
		hub := Interior(t, "Hub", StoreSection(t)).Serve(1, sections...)
		first, second := Edge(t, "shop1", StoreSection(t)).Join(hub).Follow(hub), Edge(t, "shop2", StoreSection(t)).Join(hub).Follow(hub)
		Start(hub, first, second)
		first.Publish("shop1.sales", "one")
		second.Publish("shop2.sales", "two")
		hub.ConsumeInAnyOrder("sales", nil, "one", "two")
		hub.Publish("prices", "price")
		first.ExpectQueued("shop1.prices", "price")
		second.ExpectQueued("shop2.prices", "price")
		expectMulticast(t, second, "news.today")
		if rows := first.Query(t, "router", "sharedSerial", "sharedError"); fmt.Sprint(rows[0]["sharedSerial"], rows[0]["sharedError"]) != "1 <nil>" {
			t.Errorf("the router entity has %v", rows)
		}
	})
}

func TestChangeArrivesAtOnceAndAnUnchangedTextCostsLittle(t *testing.T) {
	simulate(t, func(t *Simulation) {
		var spent atomic.Int64
		t.Network.Observe(func(segment []byte) {
			rig.KeepFramesPlain(segment)
			if strings.Contains(string(segment), "$configuration") {
				spent.Add(int64(len(segment)))
			}
		})
		first := Interior(t, "Hub1").Serve(1)
		second := Interior(t, "Hub2").Join(first).Serve(1)
		shop := Edge(t, "shop1").Join(first).Follow(first, second)
		Start(first, second, shop)
		time.Sleep(time.Minute)
		spent.Store(0)
		time.Sleep(20 * time.Minute)
		if day := spent.Load() * 72; day == 0 || day > 2<<20 { // includes the hop between the hubs
			t.Errorf("an unchanged text costs %d bytes a day", day)
		}
		second.PublishShared(2, news)
		time.Sleep(time.Second)
		if serial, _ := shop.SharedStatus(); serial != 2 {
			t.Errorf("after a second, the shop has serial %d", serial)
		}
	})
}

func TestOfflineSiteStartsFromItsCopyAndCatchesUp(t *testing.T) {
	simulate(t, func(t *Simulation) {
		hub, shop := startShop(t, news, sales, shopsSales)
		heal := t.CutOff(shop)
		hub.PublishShared(2, news, sales, shopsSales, "address { prefix: alerts; distribution: multicast }")
		shop.Process.Kill()
		Start(shop)
		expectMulticast(t, shop, "news")
		shop.Publish("shop1.sales", "offline")
		awaitProblem(shop, problem.SharedConfiguration, "No source", "keeps serial 1")
		time.Sleep(10 * time.Minute)
		heal()
		time.Sleep(40 * time.Second)
		AwaitSerial(2, shop)
		expectMulticast(t, shop, "alerts")
		hub.ExpectQueued("sales", "offline")
		expectNoProblem(shop, problem.SharedConfiguration)
	})
}

func TestLargeTextCrossesOtherRouters(t *testing.T) {
	simulate(t, func(t *Simulation) {
		hub := Interior(t, "Hub").Serve(1, incompressible(), news)
		between := Interior(t, "Between").Join(hub)
		inner, shop := Interior(t, "Inner").Join(between).Follow(hub), Edge(t, "shop1").Join(between).Follow(hub)
		Start(hub, between, inner, shop)
		expectMulticast(t, inner, "news.inner")
		expectMulticast(t, shop, "news.shop")
	})
}

func TestClientsWaitForTheText(t *testing.T) {
	simulate(t, func(t *Simulation) {
		hub := Interior(t, "Hub").Serve(1, news)
		shop := Edge(t, "shop1").Join(hub).Follow(hub)
		Start(shop)
		start := time.Now()
		time.AfterFunc(15*time.Second, func() { Start(hub) })
		expectMulticast(t, shop, "news")
		if waited := time.Since(start); waited < 15*time.Second {
			t.Errorf("the client was served after %v", waited)
		}
	})
}

func TestOwnAutoLinkWaitsForTheText(t *testing.T) {
	simulate(t, func(t *Simulation) {
		hub := Interior(t, "Hub").Serve(1, news)
		site := Interior(t, "Site", "autoLink { address: news; direction: in; phase: 0; containerId: feed }\n").Join(hub).Follow(hub)
		Start(site)
		site.Reload()
		Start(hub)
		expectMulticast(t, site, "news")
		if rows := site.Query(t, "router.config.autoLink", "address"); len(rows) != 1 {
			t.Errorf("the autolinks are %v", rows)
		}
	})
}

func TestReloadRemovesTheSectionThatKeepsTheFirstTextOut(t *testing.T) {
	simulate(t, func(t *Simulation) {
		const own = "queue { name: b; forwardTo: a }\n"
		hub := Interior(t, "Hub").Serve(1, "queue { name: a; forwardTo: b; routers: shop1 }")
		shop := Edge(t, "shop1", StoreSection(t), own).Join(hub).Follow(hub)
		Start(hub, shop)
		shop.AwaitLog("is refused")
		shop.RemoveSection(own)
		AwaitSerial(1, shop)
	})
}

func TestRefusedCopyAdvisesACorrection(t *testing.T) {
	simulate(t, func(t *Simulation) {
		hub := Interior(t, "Hub").Serve(1, "queue { name: a; forwardTo: b; routers: shop1 }")
		shop := Edge(t, "shop1", StoreSection(t)).Join(hub).Follow(hub)
		Start(hub, shop)
		AwaitSerial(1, shop)
		KillAndWait(hub)
		KillAndWait(shop)
		shop.Sections = append(shop.Sections, "queue { name: b; forwardTo: a }\n")
		Start(shop)
		shop.AwaitLog("is refused")
		problems := shop.Problems()
		if !slices.ContainsFunc(problems, func(p problem.Listed) bool {
			return strings.Contains(p.Text, "its copy") && strings.Contains(p.Remedy, "correct the router's own file")
		}) {
			t.Errorf("no problem advises correcting a file: %+v", problems)
		}
	})
}

func TestFirstTextSkipsAConflictingQueue(t *testing.T) {
	simulate(t, func(t *Simulation) {
		hub := Interior(t, "Hub").Serve(1, news, "topic { name: x; routers: shop1 }")
		shop := Edge(t, "shop1", StoreSection(t)).Join(hub)
		Start(hub, shop)
		shop.Agent(t).MustCreate("queue", "x", nil)
		shop.Process.Kill()
		Start(shop.Follow(hub))
		expectMulticast(t, shop, "news")
		awaitProblem(shop, problem.ReloadFailed, "a queue has that name")
	})
}

func TestJoinWaitEndsTheHold(t *testing.T) {
	simulate(t, func(t *Simulation) {
		hub := Interior(t, "Hub").Serve(1, news)
		shop := Edge(t, "shop1").Join(hub).Follow(hub)
		shop.Settings = Attributes{"joinWaitSeconds": 5}
		Start(shop)
		if p := awaitProblem(shop, problem.SharedConfiguration, "has no shared file, and serves its clients"); p.Severity != problem.Critical {
			t.Errorf("the problem is %v", p.Severity)
		}
	})
}

func TestAddressInUseTakesItsNewDistribution(t *testing.T) {
	simulate(t, func(t *Simulation) {
		hub, shop := startShop(t)
		shop.Connect(t).Sender(Named, "news").ExpectAttached()
		hub.PublishShared(2, news)
		AwaitSerial(2, shop)
		expectMulticast(t, shop, "news")
	})
}

func TestOutdatedSourceChangesNothing(t *testing.T) {
	t.Parallel()
	for serial, text := range map[int]string{1: "offers serial 1", 2: "another text with serial 2"} {
		Simulated(t, text, func(t *Simulation) {
			hub := Interior(t, "Hub").Serve(1, ring("shop1", 2))
			shop := Edge(t, "shop1", StoreSection(t)).Join(hub).Follow(hub)
			Start(hub, shop)
			hub.PublishShared(2, ring("shop1", 100))
			AwaitSerial(2, shop)
			shop.Publish("ring", Numbers(0, 10)...)
			hub.Process.Kill()
			hub.WriteShared(serial, ring("shop1", 2))
			Start(hub)
			awaitProblem(shop, problem.SharedConfiguration, "Source Hub", text)
			expectQueue(shop, "ring", Attributes{"maxCount": 100, "msgDepth": 10})
			hub.PublishShared(3, ring("shop1", 50))
			expectQueue(shop, "ring", Attributes{"maxCount": 50, "msgDepth": 10})
			expectNoProblem(shop, problem.SharedConfiguration)
		})
	}
}

func TestSourceRefusesABadFile(t *testing.T) {
	simulate(t, func(t *Simulation) {
		hub, shop := startShop(t, news)
		for _, c := range []struct {
			serial        int
			section, want string
		}{
			{1, "", "serial must be above 1"},
			{2, "queue { name: q; maxCuont: 1; routers: elsewhere }", "network.conf:2: queue maxCuont"},
			{2, "connector { host: h; port: 1 }", "network.conf:2: connector: this section belongs in a router's own file"},
		} {
			hub.WriteShared(c.serial, c.section)
			t.ExpectError(hub.Process.Reload(), c.want)
			if serial, fault := hub.SharedStatus(); serial != 1 || !strings.Contains(fault, c.want) {
				t.Errorf("the source has serial %d and the error %q, want 1 and %q", serial, fault, c.want)
			}
		}
		late := Edge(t, "shop2").Follow(hub)
		late.Sections = append(late.Sections, shop.Sections[2]) // its connector
		Start(late)
		expectMulticast(t, late, "news")
	})
}

func TestRouterWithoutABrokerRefusesAQueue(t *testing.T) {
	simulate(t, func(t *Simulation) {
		hub := Interior(t, "Hub", StoreSection(t)).Serve(1, news)
		shop := Edge(t, "shop1").Join(hub).Follow(hub)
		Start(hub, shop)
		AwaitSerial(1, shop)
		hub.PublishShared(2, sales, shopsSales)
		awaitProblem(shop, problem.SharedConfiguration, "refused serial 2", "keeps serial 1", "network.conf:3", "no broker section")
		expectMulticast(t, shop, "news")
		if !strings.Contains(readCopy(shop), "serial: 1") {
			t.Errorf("the copy is %q", readCopy(shop))
		}
		shop.AddSection(StoreSection(t))
		AwaitSerial(2, shop)
		expectNoProblem(shop, problem.SharedConfiguration)
	})
}

func TestTextThatConflictsWithARequestIsNotStored(t *testing.T) {
	simulate(t, func(t *Simulation) {
		hub, shop := startShop(t)
		shop.Agent(t).MustCreate("topic", "shop1.sales", nil)
		hub.PublishShared(2, sales, shopsSales)
		awaitProblem(shop, problem.SharedConfiguration, "refused serial 2", "a topic has that name")
		if !strings.Contains(readCopy(shop), "serial: 1") {
			t.Errorf("the copy is %q", readCopy(shop))
		}
	})
}

func TestUnusableCopyDoesNotPreventAStart(t *testing.T) {
	t.Parallel()
	for name, spoil := range map[string]func(string) string{
		"truncated":     func(content string) string { return content[:len(content)-10] },
		"edited":        func(content string) string { return strings.Replace(content, "multicast", "closest", 1) },
		"later release": func(content string) string { return strings.Replace(content, "format 1", "format 3", 1) },
	} {
		Simulated(t, name, func(t *Simulation) {
			hub := Interior(t, "Hub").Serve(1, news)
			shop := Edge(t, "shop1").Join(hub).Follow(hub)
			Start(hub, shop)
			AwaitSerial(1, shop)
			good := readCopy(shop)
			restartWithCopy(t, shop, spoil(good))
			expectMulticast(t, shop, "news")
			want := good
			if name == "later release" {
				want = spoil(good)
				awaitProblem(shop, problem.SharedConfiguration, "newer release")
			}
			if got := readCopy(shop); got != want {
				t.Errorf("the copy is %q, want %q", got, want)
			}
		})
	}
}

func TestTextAppliesWhileTheOwnFileIsHalfEdited(t *testing.T) {
	simulate(t, func(t *Simulation) {
		hub, shop := startShop(t)
		if err := os.WriteFile(shop.Path, []byte("listener {\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		t.ExpectError(shop.Process.Reload(), "listener")
		hub.PublishShared(2, news)
		AwaitSerial(2, shop)
		expectMulticast(t, shop, "news")
		awaitProblem(shop, problem.ReloadFailed, "The last reload was refused")
	})
}

func TestTextTakesOverWhatARequestHasCreated(t *testing.T) {
	simulate(t, func(t *Simulation) {
		hub, shop := startShop(t)
		a := shop.Agent(t)
		a.MustCreate("router.config.address", "mine", Attributes{"prefix": "news", "distribution": "closest"})
		a.MustCreate("queue", "ring", nil)
		hub.PublishShared(2, news, ring("shop1", 7))
		expectQueue(shop, "ring", Attributes{"maxCount": 7})
		expectMulticast(t, shop, "news")
		hub.PublishShared(3)
		shop.AwaitAbsence("queue", "ring")
		if rows := shop.Query(t, "router.config.address", "prefix"); len(rows) != 0 {
			t.Errorf("the addresses %v remain", rows)
		}
	})
}

func TestRunningRouterStartsAndStopsFollowing(t *testing.T) {
	simulate(t, func(t *Simulation) {
		hub := Interior(t, "Hub").Serve(1, ring("shop1", 7))
		own := QueueSection("ring")
		shop := Edge(t, "shop1", StoreSection(t), own).Join(hub)
		Start(hub, shop)
		shop.Follow(hub).ReplaceSection(own, "# moved\n")
		shop.WriteConfig()
		t.ExpectError(shop.Process.Reload(), "no shared file yet that could take over")
		shop.ReplaceSection("# moved\n", own)
		shop.Reload()
		AwaitSerial(1, shop)
		awaitProblem(shop, problem.Configuration, "This queue replaces the queue at network.conf:2")
		shop.Publish("ring", "kept")
		shop.RemoveSection(own)
		expectQueue(shop, "ring", Attributes{"maxCount": 7, "msgDepth": 1})
		shop.ID = "renamed"
		shop.WriteConfig()
		t.ExpectError(shop.Process.Reload(), "restart the router")
		shop.ID = "shop1"
		path := copyOf(shop)
		shop.RemoveSection(Section("sharedConfiguration", Attributes{"from": "Hub"}))
		if _, err := os.Stat(path); err == nil {
			t.Error("the copy remains")
		}
		shop.ExpectQueued("ring", "kept")
	})
}

func TestJoinedNetworksFollowTheirOwnSources(t *testing.T) {
	simulate(t, func(t *Simulation) {
		north := Interior(t, "North").Serve(3, news)
		south := Interior(t, "South").Join(north).Serve(9)
		first, second := Edge(t, "shop1").Join(south).Follow(north), Edge(t, "shop2").Join(north).Follow(south)
		Start(north, south, first, second)
		time.Sleep(5 * time.Minute)
		AwaitSerial(3, north, first)
		AwaitSerial(9, south, second)
	})
}

func TestTextTakesOverAnAutoLinkWithoutAName(t *testing.T) {
	simulate(t, func(t *Simulation) {
		hub, shop := startShop(t)
		shop.Agent(t).MustCreate("router.config.autoLink", "", Attributes{"address": "news", "direction": "out", "containerId": "feed"})
		requested := shop.Query(t, "router.config.autoLink", "identity")
		for i, sections := range [][]string{{"autoLink { address: news; direction: out; containerId: feed }"}, nil} {
			hub.PublishShared(2+i, sections...)
			AwaitSerial(2+i, shop)
			if rows := shop.Query(t, "router.config.autoLink", "identity"); fmt.Sprint(rows) != fmt.Sprint(requested[:len(sections)]) {
				t.Errorf("with %q, the autolinks are %v; the request has created %v", sections, rows, requested)
			}
		}
	})
}

func TestSourceSaysWhatFollowersLose(t *testing.T) {
	simulate(t, func(t *Simulation) {
		hub, shop := startShop(t, sales, shopsSales)
		hub.WriteShared(2, sales, strings.Replace(shopsSales, "shop*", "Shop*", 1))
		_, err := hub.Process.(*SimProcess).DryRun()
		t.ExpectError(err, "'Shop*' selects no known router")
		t.ExpectError(hub.Process.Reload(), "'Shop*' selects no known router")
		expectQueue(shop, "shop1.sales", nil)
		shop.Process.Kill()
		time.Sleep(time.Hour) // an offline site counts too
		hub.WriteShared(2, sales)
		if r, err := hub.Process.(*SimProcess).DryRun(); err != nil || fmt.Sprint(r.Elsewhere) != "[REMOVES  queue ${router}.sales at shop1]" {
			t.Errorf("the dry run says %q, with the error %v", r.Elsewhere, err)
		}
	})
}
