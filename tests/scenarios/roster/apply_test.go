package roster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
	"qdrouter/tools/apply"
	"qdrouter/tools/report"
)

func TestListedSitesTrade(t *testing.T) {
	for hubs, name := range map[int]string{1: "one hub", 2: "two hubs", 3: "a cluster"} {
		Simulated(t, name, func(t *Simulation) {
			f := NewFleet(t, hubs)
			shop := f.StartWith("shop1")[0]
			for _, hub := range f.Hubs {
				hub.AwaitUplinks("shop1", 1)
				expectTrade(hub, shop)
			}
			f.MustApply(f.Hubs[hubs-1], plainly, "No changes", fmt.Sprintf("at %d of %[1]d hub", hubs), "1 of 1 site")
			t.ExpectReport(f.Hubs[0], "doctor", "routers checked: .*shop1", "(?m)^(FAIL|warn)")
		})
	}
}

func TestRequestsInBothDirections(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 2)
		shop := f.StartWith("shop1")[0]
		for _, c := range []struct {
			asker, service *Router
			address        string
		}{{shop.Router, f.Hubs[1], "stock"}, {f.Hubs[1], shop.Router, "shop1.stock"}} {
			asker, service := c.asker.Connect(t), c.service.Connect(t)
			requests, replies := service.Receiver(c.address), asker.DynamicReceiver()
			requests.AcceptAll()
			replies.AcceptAll()
			asker.Sender(Named, c.address).Put(Text("request"))
			requests.Expect("request")
			service.Sender(Anonymous, replies.Address).Put(Text("reply"))
			replies.Expect("reply")
		}
	})
}

func TestAdmissionGivesOtherSitesNoText(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 3)
		first := f.StartWith("shop1")[0]
		second := f.Join("shop2")
		Start(second.Router)
		second.AwaitLog("the hub's shared file lacks the line: site { name: shop2; key: " + second.Key)
		f.MustApply(f.Hubs[1], withAll, "admits   shop2\n", "2 of 2 sites")
		AwaitSerial(serialOf(f.Hubs[1]), first.Router, second.Router)
		if n := countLogged(first.Router, "Applying serial"); n != 1 {
			t.Errorf("shop1 has applied %d texts, want only its first", n)
		}
		expectTrade(f.Hubs[0], second)
	})
}

func TestNothingChangesWithoutConsent(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 1)
		hub, shop := f.Hubs[0], f.StartWith("shop1")[0]
		serial := serialOf(hub)
		shop.Process.Kill()
		hub.Publish("prices", "tea", "jam")
		delete(f.Entries, "shop1")
		const plan = "RETIRES  shop1, and DELETES prices::shop1 with 2 messages"
		f.MustApply(hub, dryRun, plan, "Nothing has changed")
		f.ExpectFailedApply(hub, declined, plan, "Nothing has changed")
		f.ExpectFailedApply(hub, apply.Options{Confirm: func() (bool, error) { // another operator is quicker
			f.Entries["shop1"] = "key: " + shop.Key + "; group: shops"
			f.Replace("name: sales", "name: sales; maxCount: 7")
			f.MustApply(hub, plainly)
			return true, nil
		}}, plan, "has changed since the plan was made")
		if serialOf(hub) == serial {
			t.Error("the other operator's file is not in force")
		}
		Start(shop.Router)
		shop.ExpectQueued("shop1.prices", "tea", "jam")
	})
}

func TestMistakesAreRefused(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 1)
		hub, shop := f.Hubs[0], f.StartWith("shop1")[0]
		serial, sections, keys, addresses := serialOf(hub), f.Sections, f.Keys, f.Addresses
		_, otherKey := t.NewKey()
		for want, edit := range map[string]func(){
			"network.conf:6: queue routers: 'Shops' selects no": func() { f.Replace("sales; routers: shops", "sales; routers: Shops") },
			"network.conf:6: queue forwardTo: the site shop1 may not send to 'payroll'": func() {
				f.Replace("forwardTo: sales", "forwardTo: payroll")
			},
			"network.conf:2: siteGroup sends: the queue ${router}.sales is removed together with the right": func() {
				f.Replace("sends: sales, stock", "sends: stock")
				f.Replace("queue { name: ${router}.sales", "# ")
			},
			"lacks the key that hub1 presents, which is " + f.Key: func() { f.Keys = []string{otherKey} },
			"the addresses of its hubs section lack hub1":         func() { f.Addresses = []string{"hub9=127.0.0.1:1"} },
			"version: remove this section":                        func() { f.Sections = append(f.Sections, "version { serial: 1 }") },
		} {
			f.Sections, f.Keys, f.Addresses = slices.Clone(sections), keys, addresses
			edit()
			f.ExpectFailedApply(hub, plainly, want, "Nothing has changed")
		}
		f.Sections, f.Keys, f.Addresses = sections, keys, addresses
		f.ExpectFailedApply(shop.Router, plainly, "router shop1 is not a hub")
		f.ExpectFailedApply(hub, apply.Options{Serial: 5}, "the serial must be above")
		if serialOf(hub) != serial {
			t.Errorf("the hub has serial %d, want %d", serialOf(hub), serial)
		}
	})
}

func TestOnlyAManagerOfTheNetworkApplies(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 1)
		hub := f.Hubs[0]
		hub.Sections = append(hub.Sections, VhostPolicy)
		ports := map[string]int{
			"read-only":         hub.Group("readers", "normal", `"sources": "*", "targets": "*", "allowDynamicSource": true, "allowManagementChanges": false`),
			"the whole network": hub.Group("local", "normal", `"sources": "*", "targets": "*", "allowDynamicSource": true, "managementScope": "router"`),
			"without limits":    hub.Group("some", "normal", `"sources": "a", "targets": "$management", "allowDynamicSource": true, "managementScope": "network"`),
		}
		expectTrade(hub, f.StartWith("shop1")[0])
		delete(f.Entries, "shop1")
		for want, port := range ports {
			_, err := f.Apply(&Router{Clients: port}, plainly)
			t.ExpectError(err, want)
		}
		hub.AwaitUplinks("shop1", 1)
	})
}

func TestRetirementDeletesTheFeedAndForgetsTheBroker(t *testing.T) {
	for _, name := range []string{"at once", "by a new leader", "by a hub that has missed two texts"} {
		Simulated(t, name, func(t *Simulation) {
			f := NewFleet(t, map[bool]int{true: 2, false: 3}[strings.Contains(name, "missed")])
			sites := f.StartWith("shop1", "shop2")
			sites[1].Process.Kill()
			f.Hubs[0].Publish("prices", "tea")
			sites[0].ExpectQueued("shop1.prices", "tea")
			delete(f.Entries, "shop2")
			switch name {
			case "at once":
				f.MustApply(f.Hubs[1], plainly, "DELETES prices::shop2 with 1 message\n", "3 of 3 hubs.")
			case "by a new leader":
				c := &Cluster{T: t, Members: f.Hubs}
				leader := c.AwaitLeader()
				leader.Process.Kill()
				f.ExpectFailedApply(c.Follower(leader), briefly, "RETIRES  shop2", "2 of 3 hubs")
				Start(leader)
			default:
				f.Hubs[0].Process.Kill()
				f.ExpectFailedApply(f.Hubs[1], briefly, "DELETES prices::shop2 with all its messages", "1 of 2 hubs")
				f.Replace("name: sales", "name: sales; maxCount: 100")
				f.ExpectFailedApply(f.Hubs[1], briefly, "1 of 2 hubs")
				Start(f.Hubs[0])
			}
			time.Sleep(time.Minute)
			f.Hubs[0].AwaitAbsence("subscription", "prices::shop2")
			for _, hub := range f.Hubs {
				hub.AwaitAbsence("knownBroker", "shop2:broker")
			}
			f.MustApply(f.Hubs[0], withAll, "No changes")
			expectTrade(f.Hubs[0], sites[0])
		})
	}
}

func TestRetiredNameCanBeUsedAgain(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 1)
		hub, shop := f.Hubs[0], f.StartWith("shop1")[0]
		entry := f.Entries["shop1"]
		delete(f.Entries, "shop1")
		f.MustApply(hub, plainly, "RETIRES")
		expectShutOut("shop1", hub)
		shop.Publish("shop1.sales", "while retired")
		hub.Agent(t).MustCreate("subscription", "prices::shop1", nil)
		hub.Publish("prices", "for the operator's subscription")
		hub.Process.Kill()
		Start(hub)
		time.Sleep(time.Minute)
		hub.ExpectQueued("prices::shop1", "for the operator's subscription")
		f.Entries["shop1"] = entry // git revert
		f.MustApply(hub, withAll, "admits   shop1")
		hub.ExpectQueued("sales", "while retired")
		expectTrade(hub, shop)
	})
}

func TestChangedRightsNeedNoOtherStep(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 3)
		sites := f.StartWith("shop1", "shop2")
		f.Sections = append(f.Sections, "siteGroup { name: canary; sends: sales, returns }", "queue { name: returns; routers: hubs }",
			"queue { name: ${router}.returns; forwardTo: returns; routers: canary }")
		f.Replace("forEach: shops", "forEach: shops, canary")
		f.Replace("sales; routers: shops", "sales; routers: shops, canary")
		f.Replace("prices; routers: shops", "prices; routers: shops, canary")
		f.Entries["shop1"] = "key: " + sites[0].Key + "; group: canary"
		f.MustApply(f.Hubs[2], plainly, "changes  the group at shop1: shops -> canary", "adds     queue ${router}.returns at shop1\n", "1 of 1 affected site")
		sites[0].Publish("shop1.returns", "a return")
		f.Hubs[0].ExpectQueued("returns", "a return")
		expectTrade(f.Hubs[0], sites[0])
		if n := countLogged(sites[1].Router, "to interior lost"); n != 0 {
			t.Errorf("the other site has lost its uplink %d times", n)
		}
	})
}

func TestSectionForOneSiteReplacesThatOfItsGroup(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 1)
		sites := f.StartWith("shop1", "shop2")
		f.Sections = append(f.Sections, "queue { name: ${router}.sales; forwardTo: sales; maxCount: 5; routers: shop2 }")
		f.MustApply(f.Hubs[0], plainly, "changes  queue ${router}.sales at shop2: maxCount (none) -> 5\n")
		sites[1].Agent(t).Await("queue", "shop2.sales", Attributes{"maxCount": 5})
		if n := countLogged(sites[0].Router, "Applying serial"); n != 1 {
			t.Errorf("shop1 has applied %d texts, want only its first", n)
		}
	})
}

func TestGate(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(*Fleet, *Site)
		options apply.Options
		passes  bool
		want    string
	}{
		"an offline site is listed": {func(_ *Fleet, s *Site) { KillAndWait(s.Router) }, plainly, true, "0 of 1 affected site. Offline: shop1"},
		"an offline site fails with --all": {func(_ *Fleet, s *Site) { KillAndWait(s.Router) }, apply.Options{All: true, Timeout: time.Second}, false,
			"The wait has ended"},
		"a section fails": {func(f *Fleet, s *Site) {
			f.Sections = append(f.Sections, "topic { name: ${router}.news; routers: shops }", "subscription { name: ${router}.news::till; routers: shops }")
			f.MustApply(f.Hubs[0], plainly)
			s.Publish("shop1.news", "unread")
			f.Replace("news::till", "news::tills")
		}, plainly, false, "shop1: A section is not removed: broker/shop1.news::till"},
		"a site refuses the text": {func(f *Fleet, s *Site) {
			s.Agent(f.T).MustCreate("topic", "shop1.returns", nil)
			f.Sections = append(f.Sections, "queue { name: ${router}.returns; routers: shops }")
		}, plainly, false, "Router shop1 has refused serial"},
	} {
		Simulated(t, name, func(t *Simulation) {
			f := NewFleet(t, 1)
			c.prepare(f, f.StartWith("shop1")[0])
			f.Replace("sales; routers: shops", "sales; maxCount: 9; routers: shops")
			start := time.Now()
			out, err := f.Apply(f.Hubs[0], c.options)
			if (err == nil) != c.passes || !strings.Contains(out, c.want) || time.Since(start) > 10*time.Second {
				t.Errorf("after %v: error %v, and the output\n%s\nwant %q at once", time.Since(start), err, out, c.want)
			}
			var text strings.Builder
			err = t.Operate(f.Hubs[0], func(ctx context.Context, open report.Open) error {
				return report.Rollout(ctx, open, "$management", report.Options{Now: time.Now}, &text)
			})
			if hasFailed := !strings.Contains(name, "offline"); (err == report.ErrRolloutFailed) != hasFailed || !strings.Contains(text.String(), "shop1") {
				t.Errorf("--rollout: error %v, and the output\n%s", err, &text)
			}
		})
	}
}

func TestEditLocksOutEverySite(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 1)
		hub, shop := f.Hubs[0], f.StartWith("shop1")[0]
		entry := f.Entries["shop1"]
		_, wrong := t.NewKey()
		f.Entries["shop1"] = "key: " + wrong + "; group: shops"
		f.MustApply(hub, plainly, "admits   a new login of shop1", "Offline: shop1")
		shop.Process.Kill()
		Start(shop.Router)
		shop.Publish("shop1.sales", "kept")
		hub.Publish("prices", "waiting")
		f.Entries["shop1"] = entry
		f.MustApply(hub, withAll)
		hub.ExpectQueued("sales", "kept")
		shop.ExpectQueued("shop1.prices", "waiting")
	})
}

func TestTwoTextsInAPartition(t *testing.T) {
	for name, serials := range map[string][2]int64{"the later wins": {}, "a tie": {2e9, 2e9}} {
		Simulated(t, name, func(t *Simulation) {
			f := NewFleet(t, 2)
			shop := f.StartWith("shop1")[0]
			f.Hubs[1].AwaitUplinks("shop1", 1)
			between := simnet.Between("hub1", "hub2")
			heal := t.Network.Block(between)
			t.Network.Reset(between)
			f.Replace("sales; routers: shops", "sales; maxCount: 10; routers: shops")
			f.ExpectFailedApply(f.Hubs[0], apply.Options{Serial: serials[0], Timeout: 10 * time.Second}, "1 of 2 hubs")
			f.Replace("maxCount: 10", "maxCount: 20")
			f.ExpectFailedApply(f.Hubs[1], apply.Options{Serial: serials[1], Timeout: 10 * time.Second}, "1 of 2 hubs")
			heal()
			time.Sleep(3 * time.Minute)
			winner, want := serialOf(f.Hubs[0]), 20
			AwaitSerial(winner, f.Hubs[1], shop.Router)
			if out, _ := f.Apply(f.Hubs[0], dryRun); serials[0] != 0 && !strings.Contains(out, "No changes") {
				want = 10
				f.Replace("maxCount: 20", "maxCount: 10")
			}
			for _, hub := range f.Hubs {
				f.MustApply(hub, withAll, "No changes")
			}
			shop.Agent(t).Await("queue", "shop1.sales", Attributes{"maxCount": want})
		})
	}
}

func TestHubsLoseTheirDisks(t *testing.T) {
	for name, serial := range map[string]int64{"the clock gives a higher serial": 0, "a wrong clock had raised the serial": 4e9} {
		Simulated(t, name, func(t *Simulation) {
			f := NewFleet(t, 2)
			shop := f.StartWith("shop1")[0]
			f.Replace("sales; routers: shops", "sales; maxCount: 10; routers: shops")
			f.MustApply(f.Hubs[0], apply.Options{Serial: serial})
			f.Replace("maxCount: 10", "maxCount: 15")
			if f.MustApply(f.Hubs[1], plainly); serial != 0 && serialOf(shop.Router) != int(serial)+1 {
				t.Errorf("the serial is %d, want one above %d", serialOf(shop.Router), serial)
			}
			for _, hub := range f.Hubs {
				hub.LoseDisk()
			}
			shop.Publish("shop1.sales", "kept")
			time.Sleep(time.Minute)
			Start(f.Hubs...)
			f.Replace("maxCount: 15", "maxCount: 20")
			if serial != 0 { // a site's serial never raises that of the hubs
				f.ExpectFailedApply(f.Hubs[0], withAll, "other routers already have serial 4000000001")
				serial += 2
			}
			f.MustApply(f.Hubs[0], apply.Options{All: true, Serial: serial})
			shop.Agent(t).Await("queue", "shop1.sales", Attributes{"maxCount": 20})
			f.Hubs[0].ExpectQueued("sales", "kept")
		})
	}
}

func TestReplacedHubGetsTheTextFromAnother(t *testing.T) {
	for i, name := range []string{"the hub that listens", "the hub that connects"} {
		Simulated(t, name, func(t *Simulation) {
			f := NewFleet(t, 2)
			shop, replaced, other := f.StartWith("shop1")[0], f.Hubs[i], f.Hubs[1-i]
			time.Sleep(time.Minute) // the hubs have heard each other, and next ask in a minute
			replaced.LoseDisk()
			Start(replaced)
			time.Sleep(15 * time.Second)
			if got, want := serialOf(replaced), serialOf(other); got != want {
				t.Fatalf("the new hub has serial %d, want %d", got, want)
			}
			replaced.AwaitUplinks("shop1", 1)
			expectTrade(replaced, shop)
		})
	}
}

// A plan against no text shows no removals, so it says what it cannot know.
func TestPlanOfAHubThatHasLostItsText(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 2)
		f.StartWith("shop1")
		f.Hubs[0].Process.Kill()
		f.Hubs[1].LoseDisk()
		Start(f.Hubs[1])
		f.MustApply(f.Hubs[1], dryRun, "warning: this hub has no shared file, and cannot reach hub1")
	})
}

func TestPlanCountsTheMessagesAtEveryHub(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 2)
		f.Sections = append(f.Sections, "queue { name: orders-${site}; forwardTo: ${site}.prices; forEach: shops; routers: hubs }")
		KillAndWait(f.StartWith("shop1")[0].Router)
		f.Hubs[0].Publish("orders-shop1", "1", "2", "3")
		f.Hubs[1].Publish("orders-shop1", "4", "5")
		f.Hubs[0].Publish("prices", "tea")
		delete(f.Entries, "shop1")
		for _, hub := range f.Hubs {
			f.MustApply(hub, dryRun, "prices::shop1 with 1 message,", "orders-shop1 with 5 messages")
		}
	})
}

// A right is revoked only once the site has reconnected.
func TestGateWaitsForTheNewUplink(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 2)
		shop := f.StartWith("shop1")[0]
		for i, rights := range [][2]string{{"sales, stock", "sales"}, {"sends: sales", "sends: sales, stock"}} {
			f.Replace(rights[0], rights[1])
			f.MustApply(f.Hubs[0], plainly, "1 of 1 affected site.\n")
			if n := countLogged(f.Hubs[0], "reconnects with its present rights"); n != i+1 {
				t.Fatalf("after %d changes, the hub has closed %d uplinks", i+1, n)
			}
			f.Hubs[0].AwaitUplinks("shop1", 1)
		}
		expectTrade(f.Hubs[0], shop)
	})
}

func TestListedSiteIsNotInstalledYet(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 1)
		f.StartWith()
		shop := f.Join("shop1")
		f.Replace("slowSubscriberPolicy: block; ", "")
		f.MustApply(f.Hubs[0], plainly, "warning: network.conf:5: One absent site fills its subscription", "Offline: shop1")
		f.Hubs[0].Publish("prices", "early")
		Start(shop.Router)
		shop.ExpectQueued("shop1.prices", "early")
	})
}

func TestRosterInAFileWithAManualSerial(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 1)
		hub, shop := f.Hubs[0], f.Join("shop1")
		Start(hub.Serve(1, f.Text()), shop.Router)
		expectTrade(hub, shop)
		f.ExpectFailedApply(hub, plainly, "edit the source's file and reload it")
		shop.Process.Kill()
		hub.Publish("prices", "kept")
		entry := f.Entries["shop1"]
		delete(f.Entries, "shop1") // as in a truncated file
		hub.WriteShared(2, f.Text())
		hub.ReloadWithFailure("so the subscription is kept")
		Start(shop.Router)
		expectShutOut("shop1", hub)
		f.Entries["shop1"] = entry
		hub.PublishShared(3, f.Text())
		hub.AwaitUplinks("shop1", 1)
		shop.ExpectQueued("shop1.prices", "kept")
	})
}

func TestSharedPolicyOfSites(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 1)
		shop := f.StartWith("shop1")[0]
		vhost := `vhost { hostname: $default; routers: shops; allowUnknownUser: yes; groups: {"$default": {"remoteHosts": "%s", "sources": "${router}.prices", "targets": "${router}.sales, inbox.${user}"}} }`
		f.Sections = append(f.Sections, fmt.Sprintf(vhost, "10.1.1.1")) // locks out every till
		f.MustApply(f.Hubs[0], plainly, "adds     vhost $default at shop1")
		f.Replace("10.1.1.1", "*")
		f.MustApply(f.Hubs[0], plainly, "changes  vhost $default at shop1")
		shop.Process.Kill()
		Start(shop.Router)
		expectTrade(f.Hubs[0], shop)
		shop.Connect(t).Sender(Named, "stock").ExpectRefusalWith("amqp:unauthorized-access", "")
		f.Replace("routers: shops; allow", "routers: shops, hubs; allow")
		f.ExpectFailedApply(f.Hubs[0], plainly, "vhost routers: only sites can share a vhost")
	})
}
