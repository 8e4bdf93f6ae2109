package roster

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
	"qdrouter/tools/apply"
	"qdrouter/tools/join"
	"qdrouter/tools/report"
)

// This file tests what an operator is told about a fleet, and that the advised remedies work.

func TestAutoLinksOfOneAddressAreSeparateSections(t *testing.T) {
	simulate(t, func(t *Simulation) {
		const link = "autoLink { name: from%s; address: orders; direction: in; containerId: broker%[1]s; routers: %s }"
		f := NewFleet(t, 1)
		hub := f.Hubs[0]
		f.Sections = append(f.Sections, "address { prefix: orders; waypoint: yes }", fmt.Sprintf(link, "A", "hubs"))
		f.StartWith()
		f.Sections = append(f.Sections, fmt.Sprintf(link, "B", "hub1"), fmt.Sprintf(link, "C", "hubs"))
		f.MustApply(hub, plainly, "adds     autoLink orders (in, fromB) at hub1")
		if links := fmt.Sprint(hub.Query(t, "router.config.autoLink", "name")); strings.Count(links, "from") != 3 {
			t.Errorf("the hub has the autolinks %s, want fromA, fromB and fromC", links)
		}
		f.Sections = append(f.Sections, "# a comment")
		f.MustApply(hub, dryRun, "changes nothing")
		f.Replace("autoLink { name: fromA", "# ")
		f.MustApply(hub, dryRun, "REMOVES  autoLink orders (in, fromA) at hub1")
	})
}

func TestHubWithoutItsDiskTakesTheSectionOfAnUnlistedRouter(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 1)
		hub := f.Hubs[0]
		depot := Edge(t, "depot", StoreSection(t)).Join(hub).Follow(hub)
		f.StartWith()
		Start(depot)
		AwaitSerial(serialOf(hub), depot)
		f.Sections = append(f.Sections, "queue { name: loads; routers: depot }")
		f.MustApply(hub, plainly)
		KillAndWait(depot)
		hub.LoseDisk()
		Start(hub)
		f.MustApply(hub, plainly, "warning: network.conf:8: queue routers: 'depot' selects no router that hub1 knows")
	})
}

// rejoin runs qdrouterd --join with the first address of the fleet, and gives the site the resulting roster section.
func rejoin(f *Fleet, site *Site) {
	f.T.Helper()
	path := filepath.Join(f.T.TempDir(), "site.conf")
	_, address, _ := strings.Cut(f.Addresses[0], "=")
	err := os.WriteFile(path, []byte("router { id: "+site.ID+" }\n"+site.Roster), 0o600)
	if err == nil {
		_, err = join.Site(join.Options{Path: path, Hubs: address, HubKey: f.Key}, io.Discard)
	}
	if err != nil {
		f.T.Fatal(err)
	}
	text, _ := os.ReadFile(path)
	_, section, _ := strings.Cut(string(text), "\n")
	site.ReplaceSection(site.Roster, section)
	site.Roster = section
}

func TestRepeatedJoinTakesEffect(t *testing.T) {
	for _, how := range []string{"restart", "reload"} {
		Simulated(t, how, func(t *Simulation) {
			f := NewFleet(t, 1)
			hub, first, firstSections := f.Hubs[0], f.Addresses[0], slices.Clone(f.Hubs[0].Sections)
			shop := f.StartWith("shop1")[0]
			rejoin(f, shop)
			shop.Reload()
			f.Addresses[0] = fmt.Sprint("hub1=127.0.0.1:", t.FreePort())
			f.MustApply(hub, withAll)
			_, port, _ := strings.Cut(f.Addresses[0], ":")
			_, firstPort, _ := strings.Cut(first, ":")
			for i := range hub.Sections {
				hub.Sections[i] = strings.Replace(hub.Sections[i], firstPort, port, 1)
			}
			hub.Process.Kill()
			Start(hub)
			shop.AwaitLog("The site now connects only to the hubs in the shared file")

			hub.Process.Kill()
			hub.Sections, f.Addresses[0] = firstSections, first
			Start(hub)
			time.Sleep(time.Minute) // a hub that restarts without its sites makes its clients wait
			f.MustApply(hub, plainly, "Offline: shop1")
			if rejoin(f, shop); how == "reload" {
				shop.Reload()
			} else {
				shop.Process.Kill()
				Start(shop.Router)
			}
			hub.AwaitUplinks("shop1", 1)
			f.MustApply(hub, withAll)
		})
	}
}

func TestRolloutContinuesAfterAnInterrupt(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 1)
		f.StartWith()
		shop := f.Join("shop1")
		o := apply.Options{Path: "network.conf", Data: []byte(f.Text()), All: true, Timeout: time.Hour, Report: report.Options{Now: time.Now},
			Confirm: func() (bool, error) { return true, nil }, Flush: func() error { return nil }}
		err := t.Operate(f.Hubs[0], func(ctx context.Context, open report.Open) error {
			ctx, interrupt := context.WithCancel(ctx)
			time.AfterFunc(time.Minute, interrupt)
			return apply.Run(ctx, open, "$management", o, io.Discard)
		})
		if err != apply.ErrInterrupted {
			t.Errorf("error %v, want %v", err, apply.ErrInterrupted)
		}
		Start(shop.Router)
		AwaitSerial(serialOf(f.Hubs[0]), shop.Router)
	})
}

func TestAdmissionEndsTheWarningAboutASite(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 1)
		f.StartWith()
		hub, shop, stranger := f.Hubs[0], f.Join("shop1"), f.Join("shop2")
		delete(f.Entries, "shop2")
		Start(shop.Router, stranger.Router)
		shop.AwaitLog("lacks the line")
		stranger.AwaitLog("lacks the line")
		time.Sleep(time.Second)
		t.ExpectReport(hub, "doctor", regexp.QuoteMeta(shop.Key), "^$")
		f.MustApply(hub, withAll)
		t.ExpectReport(hub, "doctor", regexp.QuoteMeta(stranger.Key), regexp.QuoteMeta(shop.Key))
	})
}

// The steps are those of "From vhost policy to a roster" in docs/reference/details/roster.md.
func TestEdgeRouterBecomesASite(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 1)
		hub, shop := f.Hubs[0], f.Join("shop1")
		entry, joined := f.Entries["shop1"], slices.Clone(shop.Sections)
		delete(f.Entries, "shop1")
		shop.ReplaceSection(shop.Roster, "")
		shop.Join(hub).Follow(hub)
		f.Replace("forwardTo: sales; routers: shops", "forwardTo: sales; routers: shop*")
		f.StartWith()
		Start(shop.Router)
		AwaitSerial(serialOf(hub), shop.Router)

		f.Entries["shop1"] = entry
		f.MustApply(hub, dryRun, "warning: the file lists shop1, which connected without the roster", "run qdrouterd --join there")
		shop.Process.Kill()
		shop.Sections = joined
		Start(shop.Router)
		shop.Publish("shop1.sales", "before the line")
		f.MustApply(hub, withAll)
		hub.ExpectQueued("sales", "before the line")
		expectTrade(hub, shop)
	})
}

func TestDoctorNamesTheRemedyOfASite(t *testing.T) {
	const misleading = "connector's host|forget|hostedAddresses"
	Simulated(t, "a wrong key of the hubs", func(t *Simulation) {
		f := NewFleet(t, 1)
		f.StartWith()
		_, f.Key = t.NewKey()
		shop := f.Join("shop1")
		Start(shop.Router)
		time.Sleep(time.Minute)
		t.ExpectReport(shop.Router, "doctor", "repeat qdrouterd --join with it as --hub-key", misleading)
	})
	Simulated(t, "a retired site", func(t *Simulation) {
		f := NewFleet(t, 1)
		hub, shop := f.Hubs[0], f.StartWith("shop1")[0]
		expectTrade(hub, shop)
		delete(f.Entries, "shop1")
		f.MustApply(hub, plainly, "RETIRES")
		shop.Publish("shop1.sales", "stays")
		time.Sleep(2 * time.Minute)
		t.ExpectReport(shop.Router, "doctor", "unless the site is retired, add its line", misleading)
		t.ExpectReport(hub, "doctor", "is not retired, add its line", misleading)
	})
	Simulated(t, "a queue outside the site's names", func(t *Simulation) {
		f := NewFleet(t, 1)
		shop := f.Join("shop1")
		shop.Sections = append(shop.Sections, "queue { name: Shop1.jobs }\n")
		Start(shop.Router)
		f.StartWith()
		time.Sleep(10 * time.Second)
		t.ExpectReport(f.Hubs[0], "doctor", `(?s)Shop1.jobs.* must start with its id and a dot, and case matters: 'shop1\.'.*rename it`, misleading)
	})
}

func TestUserIDOfASitesClient(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 1)
		hub, shop := f.Hubs[0], f.StartWith("shop1")[0]
		hub.Connect(t).Receiver("stock").AcceptAll()
		send := func(address, want string) {
			m := client.Text("request")
			m.Properties.UserID = []byte("till")
			if got := shop.Connect(t).Sender(client.Named, address).Send(m).Outcome(); !strings.Contains(got.String(), want) {
				t.Errorf("a message to %s has the outcome %v, want %s", address, got, want)
			}
		}
		send("stock", "rejected")
		for _, queue := range []string{"shop1.sales", "sales"} {
			send(queue, "accepted")
			hub.ExpectQueued("sales", "request")
		}
		f.Replace("sends: sales, stock", "sends: sales, stock; allowUserIdProxy: yes")
		f.MustApply(hub, withAll)
		send("stock", "accepted")
	})
}
