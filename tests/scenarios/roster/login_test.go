package roster

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

func TestLostMachineIsReplaced(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 1)
		hub, lost := f.Hubs[0], f.StartWith("shop1")[0]
		lost.LoseDisk()
		hub.Publish("prices", "waiting")
		shop := f.Join("shop1")
		Start(shop.Router)
		f.MustApply(hub, withAll, "admits   a new login of shop1")
		shop.ExpectQueued("shop1.prices", "waiting")
		expectTrade(hub, shop)
	})
}

func TestStolenSiteIsShutOut(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 2)
		f.StartWith("shop1")
		f.Hubs[1].AwaitUplinks("shop1", 1)
		between := simnet.Between("hub1", "hub2")
		heal := t.Network.Block(between)
		t.Network.Reset(between)
		f.Entries["shop1"] = "group: shops"
		f.ExpectFailedApply(f.Hubs[0], briefly, "REMOVES  the login at shop1", "1 of 2 hubs")
		expectShutOut("shop1", f.Hubs[0])
		f.Hubs[1].AwaitUplinks("shop1", 1) // until that hub has the text
		heal()
		f.MustApply(f.Hubs[0], plainly, "2 of 2 hubs")
		expectShutOut("shop1", f.Hubs...)
	})
}

func TestSiteGetsNothingBeyondItsEntry(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 2)
		f.Sections = append(f.Sections, "queue { name: payroll; routers: hub1 }", "queue { name: ${router}.secret-project; routers: other-shop }")
		sites := f.StartWith("shop1", "other-shop")
		s := sites[0].Connect(t)
		for _, address := range []string{"payroll", "other-shop.sales", "_topo/0/hub1/$management", "_topo/0/hub2/$management", "_edge/other-shop/$management"} {
			if got := s.Sender(Anonymous, address).Send(Text("request")).Outcome(); !strings.Contains(got.String(), "rejected") {
				t.Errorf("a message to %s has the outcome %v", address, got)
			}
		}
		for _, address := range []string{"payroll", "prices", "other-shop.sales", "other-shop.prices"} {
			s.Sender(Named, address).ExpectNoCredit()
		}
		f.Hubs[0].Publish("payroll", "secret")
		f.Hubs[0].Publish("sales", "of others")
		sites[1].Publish("other-shop.prices", "theirs")
		for _, address := range []string{"payroll", "sales", "prices::other-shop", "other-shop.prices"} {
			s.RequestReceiver(address).AcceptAll()
		}
		time.Sleep(time.Minute)
		f.Hubs[0].ExpectQueued("payroll", "secret")
		f.Hubs[0].ExpectQueued("sales", "of others")
		sites[1].ExpectQueued("other-shop.prices", "theirs")
		s.Conn.Close()
		expectTrade(f.Hubs[0], sites[0])
		sites[0].Process.Terminate(t)
		_ = filepath.WalkDir(sites[0].Process.(*SimProcess).Data, func(path string, _ os.DirEntry, _ error) error {
			content, _ := os.ReadFile(path)
			for _, secret := range []string{"payroll", "secret-project", "other-shop", sites[1].Key} {
				if strings.Contains(string(content), secret) {
					t.Errorf("%s has %q", filepath.Base(path), secret)
				}
			}
			return nil
		})
	})
}

func TestKeyIsAdmittedOnlyUnderItsName(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 1)
		hub, sites := f.Hubs[0], f.StartWith("shop1", "shop2")
		KillAndWait(sites[1].Router)
		for id, keyFile := range map[string]string{"shop2": sites[0].KeyFile, "shop3": sites[0].KeyFile, "shop4": f.KeyFile} {
			clone := Edge(t, id, f.SiteSection(keyFile))
			Start(clone)
			expectShutOut(id, hub)
			if keyFile != f.KeyFile {
				clone.AwaitLog("this login is that of the site shop1")
			}
		}
		expectTrade(hub, sites[0])
	})
}

func TestCloneWithTheSameIDGetsNoMessage(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 1)
		hub, shop := f.Hubs[0], f.StartWith("shop1")[0]
		Start(Edge(t, "shop1", StoreSection(t), shop.Roster))
		time.Sleep(30 * time.Second)
		hub.Publish("prices", "1", "2", "3", "4")
		shop.ExpectQueued("shop1.prices", "1", "2", "3", "4")
		t.ExpectReport(hub, "doctor", "FAIL.*shop1", "^$")
	})
}

func TestSiteRefusesAHubWithAnotherKey(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 1)
		f.StartWith()
		presented := f.Key
		_, f.Key = t.NewKey()
		shop := f.Join("shop1")
		Start(shop.Router)
		f.MustApply(f.Hubs[0], plainly)
		shop.AwaitLog("the key " + presented + " is not a key of the hubs")
		expectShutOut("shop1", f.Hubs[0])
	})
}

// moveHub makes a hub listen for sites on a new port, and returns its item for the hubs section.
func moveHub(f *Fleet, hub *Router) string {
	port := f.T.FreePort()
	hub.Sections[slices.IndexFunc(hub.Sections, func(s string) bool { return strings.HasPrefix(s, "roster") })] = f.HubSection(port)
	hub.Process.Kill()
	Start(hub)
	time.Sleep(15 * time.Second) // a restarted hub waits for its sites before it admits clients
	return fmt.Sprintf("%s=127.0.0.1:%d", hub.ID, port)
}

func TestAddressesChangeWhileASiteIsOffline(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 2)
		shop := f.StartWith("shop1")[0]
		time.Sleep(5 * time.Second)
		shop.Publish("shop1.prices", "kept")
		shop.Process.Kill()
		f.Addresses[0] = moveHub(f, f.Hubs[0]) // the address in the site's own file
		f.MustApply(f.Hubs[0], plainly, "changes  hubs: addresses")
		Start(shop.Router)
		f.Hubs[0].AwaitUplinks("shop1", 1)
		time.Sleep(5 * time.Second)
		if n := len(shop.Query(t, "connector", "name")); n != 2 {
			t.Errorf("the site has %d connectors, want one for each listed address", n)
		}

		shop.Process.Kill()
		f.Addresses[0], f.Addresses[1] = moveHub(f, f.Hubs[0]), moveHub(f, f.Hubs[1])
		f.MustApply(f.Hubs[0], plainly, "Offline: shop1")
		shop.ReplaceSection(shop.Roster, f.SiteSection(shop.KeyFile)) // no old address remains, so the site joins again
		Start(shop.Router)
		f.Hubs[1].AwaitUplinks("shop1", 1)
		shop.ExpectQueued("shop1.prices", "kept")
	})
}

func TestWrongAddressCannotCutOffItsCorrection(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 1)
		hub, shop := f.Hubs[0], f.StartWith("shop1")[0]
		f.Addresses[0] = moveHub(f, hub)
		shop.ReplaceSection(shop.Roster, f.SiteSection(shop.KeyFile))
		shop.Reload()
		f.MustApply(hub, withAll)
		right := f.Addresses[0]
		f.Addresses[0] = "hub1=127.0.0.1:1"
		f.MustApply(hub, withAll)
		time.Sleep(time.Minute)
		shop.Process.Kill()
		Start(shop.Router)
		expectTrade(hub, shop)
		f.Addresses[0] = right
		f.MustApply(hub, withAll)
	})
}

func TestHubsChangeTheirKey(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 3)
		sites := f.StartWith("shop1", "absent")
		sites[1].Process.Kill()
		oldKey, _ := os.ReadFile(f.KeyFile)
		newFile, newFingerprint := t.NewKey()
		f.Keys = append(f.Keys, newFingerprint)
		f.MustApply(f.Hubs[0], plainly, "changes  hubs: key", "Offline: absent")
		f.Keys = f.Keys[1:]
		f.ExpectFailedApply(f.Hubs[0], plainly, "lacks the key that hub1 presents")
		if err := os.Rename(newFile, f.KeyFile); err != nil {
			t.Fatal(err)
		}
		f.MustApply(f.Hubs[0], plainly, "3 of 3 hubs", "Offline: absent")
		time.Sleep(time.Minute)
		expectTrade(f.Hubs[0], sites[0])

		// The site's own file still has the old key, with which a thief now poses as the hub.
		for _, r := range append(slices.Clone(f.Hubs), sites[0].Router) {
			r.Process.Kill()
		}
		if err := os.WriteFile(f.KeyFile, oldKey, 0o600); err != nil {
			t.Fatal(err)
		}
		Start(f.Hubs[0], sites[0].Router)
		sites[0].AwaitLog("the key " + f.Key + " is not a key of the hubs")
		expectShutOut("shop1", f.Hubs[0])
	})
}

func TestHubThatLeavesTheRosterAdmitsNoSite(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 2)
		shop := f.StartWith("shop1")[0]
		f.Hubs[1].AwaitUplinks("shop1", 1)
		f.Addresses = f.Addresses[:1]
		f.MustApply(f.Hubs[0], plainly, "1 of 1 hub")
		expectShutOut("shop1", f.Hubs[1])
		expectTrade(f.Hubs[0], shop)
	})
}

func TestUnlistedEdgeRouterWorksBesideSites(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 1)
		hub := f.Hubs[0]
		depot := Edge(t, "depot", StoreSection(t)).Join(hub).Follow(hub)
		f.StartWith("shop1")
		Start(depot)
		AwaitSerial(serialOf(hub), depot)
		f.Sections = append(f.Sections, "queue { name: loads; forwardTo: sales; routers: depot }")
		f.MustApply(hub, plainly, "adds     queue loads at depot", "1 of 1 router")
		depot.Publish("loads", "a load")
		hub.ExpectQueued("sales", "a load")
	})
}

// An edge router without a login may take any other id, but a site's name gives it the site's excerpt and metrics.
func TestListedIDNeedsALogin(t *testing.T) {
	for _, when := range []string{"before", "after"} {
		Simulated(t, "it connects "+when+" the site is listed", func(t *Simulation) {
			f := NewFleet(t, 1)
			hub := f.Hubs[0]
			hub.Sections = append(hub.Sections, Section("policy", Attributes{"enableVhostPolicy": "yes"}), RouterVhost("$default", AnyAddress+`, "managementScope": "network"`),
				RouterVhost("depots", `"sources": "depot.*", "targets": "depot.*"`))
			impostor := Edge(t, "shop2")
			impostor.ConnectTo(hub.Listen(Attributes{"role": "edge", "policyVhost": "depots"}))
			f.StartWith("shop1")
			if when == "before" {
				Start(impostor)
				hub.AwaitUplinks("shop2", 1)
			}
			shop2 := f.Join("shop2")
			if when == "before" {
				f.ExpectFailedApply(hub, briefly, "shop2: it has stopped or is disconnected")
			} else {
				f.MustApply(hub, plainly, "admits   shop2")
				Start(impostor)
			}
			impostor.AwaitLog("the id shop2 belongs to a site of the roster")
			KillAndWait(impostor)
			Start(shop2.Router)
			f.MustApply(hub, withAll, "2 of 2 sites")
		})
	}
}

func TestKeyThatAnotherHubPresentsCannotBeRemoved(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 2)
		ownFile := filepath.Join(t.TempDir(), "hub2.key")
		oldKey, _ := os.ReadFile(f.KeyFile)
		if err := os.WriteFile(ownFile, oldKey, 0o600); err != nil {
			t.Fatal(err)
		}
		for i, s := range f.Hubs[1].Sections {
			f.Hubs[1].Sections[i] = strings.Replace(s, f.KeyFile, ownFile, 1)
		}
		f.StartWith("shop1")
		newFile, newFingerprint := t.NewKey()
		f.Keys = append(f.Keys, newFingerprint)
		f.MustApply(f.Hubs[0], plainly)
		if err := os.Rename(newFile, ownFile); err != nil {
			t.Fatal(err)
		}
		f.Keys = f.Keys[1:]
		f.ExpectFailedApply(f.Hubs[1], plainly, "lacks the key that hub1 presents", "Nothing has changed")
	})
}
