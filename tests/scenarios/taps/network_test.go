package taps

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/internal/tap"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/standin"
	. "qdrouter/tests/internal/testbed"
)

func TestForwardedMessages(t *testing.T) {
	t.Parallel()
	source, target := Section("queue", Attributes{"name": "shop.sales", "forwardTo": "sales"}), QueueSection("sales")
	for name, build := range map[string]func(*Simulation) (from, to *Router){
		"within a broker": func(t *Simulation) (from, to *Router) {
			r := Interior(t, "H", source, target)
			Start(r)
			return r, r
		},
		"from a site through two routers": func(t *Simulation) (from, to *Router) {
			hub := Interior(t, "H", target)
			between := Interior(t, "M").Join(hub)
			site := Edge(t, "E", source).Join(between)
			Start(hub, between, site)
			return site, hub
		},
	} {
		Simulated(t, name, func(t *Simulation) {
			from, to := build(t)
			time.Sleep(10 * time.Second)
			leaving, arriving := t.Tap(to.Clients, tap.Selection{Address: "shop.sales"}, TapOptions{}), t.Tap(to.Clients, tap.Selection{Address: "sales"}, TapOptions{})
			DialAs(t, from.Clients, "till").Session().Sender(Named, "shop.sales").Put(message("1", nil, ""))
			Accept(DialAs(t, to.Clients, "ledger").Session().Receiver("sales").ExpectOnly("text")...)
			forwarder := `\(forwardTo\)@` + from.ID
			leaving.Expect(`enqueue  shop.sales  from=till@`, `dequeue  shop.sales  from=till@\w  to=`+forwarder+`  id=1 .* accepted`)
			arriving.Expect(`enqueue  sales  from=`+forwarder+`  to=\(queue\)  id=1 .* accepted`, `dequeue  sales  from=`+forwarder+`  to=ledger@H`)
		})
	}
}

func TestTapFollowsRouters(t *testing.T) {
	t.Parallel()
	for mode, newRouter := range map[string]func(*Simulation) *Router{
		"edge":     func(t *Simulation) *Router { return Edge(t, "N") },
		"interior": func(t *Simulation) *Router { return Interior(t, "N") },
	} {
		Simulated(t, mode, func(t *Simulation) {
			hub := Interior(t, "H")
			late := newRouter(t).Join(hub)
			Start(hub)
			run := t.Tap(hub.Clients, tap.Selection{Address: "a"}, TapOptions{})
			expectCoverage := func(want string) {
				t.Helper()
				time.Sleep(20 * time.Second)
				notes := run.Notes()
				if last := notes[strings.LastIndex(notes, "Tapping"):]; !strings.HasPrefix(last, "Tapping a at "+want+" routers.") {
					t.Errorf("the notes are %q, want %s routers at their end", notes, want)
				}
			}
			Start(late)
			expectCoverage("2 of 2")
			KillAndWait(late)
			expectCoverage("1 of 2")
			Start(late)
			expectCoverage("2 of 2")
			s := late.Connect(t)
			s.Receiver("a").AcceptAll()
			s.Sender(Named, "a").Put(Text("m"))
			run.Expect(`@N .* accepted`)
		})
	}
}

func TestRestrictedSiteThatJoinsIsNotTapped(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, port := RestrictingHub(t)
		site := Edge(t, "E")
		site.ConnectTo(port)
		Start(hub)
		run := t.Tap(hub.Clients, tap.Selection{Address: "payroll"}, TapOptions{})
		Start(site)
		time.Sleep(10 * time.Second)
		if taps := site.Query(t, "tap", "address"); len(taps) > 0 || !strings.Contains(run.Notes(), "Router E is not tapped: policy restricts it") {
			t.Errorf("the site has the taps %v, and the notes are %q", taps, run.Notes())
		}
	})
}

func TestIdleTapLeavesNoTrace(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H")
		Start(hub, Interior(t, "I").Join(hub), Edge(t, "E").Join(hub))
		time.Sleep(10 * time.Second)
		t.Tap(hub.Clients, tap.Selection{Address: "a"}, TapOptions{})
		before := len(hub.Process.(*SimProcess).Log())
		time.Sleep(time.Minute)
		if added := hub.Process.(*SimProcess).Log()[before:]; len(added) > 0 {
			t.Errorf("the router has logged %v", added)
		}
	})
}

func TestForwardingOverALinkRoute(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		route := Attributes{"prefix": "site/in", "direction": "in"}
		hub, port := RestrictingHub(t, ForwardingQueue("payroll", "site/in", nil), Section("linkRoute", route))
		route["connection"] = "X"
		site := Edge(t, "E", BrokerConnector("X", t.ExternalBroker(standin.Options{Name: "X"}).Port, nil), Section("linkRoute", route))
		site.ConnectTo(port)
		Start(hub, site)
		time.Sleep(15 * time.Second)
		run := t.Tap(hub.Clients, tap.Selection{Address: "site/in"}, TapOptions{})
		hub.Publish("payroll", "1")
		time.Sleep(5 * time.Second)
		run.Expect(`enqueue  site/in  from=\(forwardTo\)@H .* accepted`)
		if links := fmt.Sprint(site.Query(t, "router.link", "linkName")); !strings.Contains(links, "qdforward") || strings.Contains(links, "payroll") {
			t.Errorf("the site has the links %s, want the forwarder's without its queue", links)
		}
	})
}

// With -r, the search for routers starts at the selected one. The tap must not depend on it afterwards.
func TestTapFindsARouterWhileTheSelectedOneIsDown(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H")
		selected, late := Interior(t, "R").Join(hub), Edge(t, "N").Join(hub)
		Start(hub, selected)
		AwaitMesh(hub, selected)
		run := t.Tap(hub.Clients, tap.Selection{Address: "a"}, TapOptions{Router: "R"})
		KillAndWait(selected)
		Start(late)
		rig.Eventually(t, time.Minute, func() bool { return len(late.Query(t, "tap", "address")) == 1 }, run.Notes)
	})
}
