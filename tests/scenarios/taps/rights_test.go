package taps

import (
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/tap"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// startGuarded starts a hub and an edge router, and returns the hub's ports for several kinds of user.
func startGuarded(t *Simulation) (hub *Router, ports map[string]int) {
	hub = Interior(t, "H", Section("policy", Attributes{"enableVhostPolicy": "yes"}), RouterVhost("$default", AnyAddress), RouterVhost("acme", AnyAddress),
		RouterVhost("wide", AnyAddress+`, "managementScope": "network"`), WaypointSection("team/way"), Section("address", Attributes{"prefix": "team/spare", "enableFallback": true}))
	ports = map[string]int{
		"operator":    hub.Clients,
		"read-only":   hub.Group("viewers", "normal", AnyAddress+`, "allowManagementChanges": false`),
		"restricted":  hub.Group("team", "normal", `"sources": "team/*", "targets": "*", "allowWaypointLinks": false, "allowFallbackLinks": false, "managementScope": "network"`),
		"wide tenant": hub.Listen(Attributes{"multiTenant": true, "policyVhost": "wide"}),
		"tenant":      hub.Listen(Attributes{"multiTenant": true, "policyVhost": "acme"}),
	}
	Start(hub, Edge(t, "E").Join(hub))
	time.Sleep(3 * time.Second)
	return hub, ports
}

func TestWhoMayTap(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		_, ports := startGuarded(t)
		for _, c := range []struct{ user, address, want string }{
			{"operator", "payroll", "at 2 of 2 routers"},
			{"operator", "_topo/0/H/temp.x", "at 2 of 2 routers"},
			{"operator", "$management", "own services cannot be tapped"},
			{"read-only", "payroll", "read-only"},
			{"restricted", "team/jobs", "Router E is not tapped: A tenant, or a user with restricted sources"},
			{"restricted", "team/jobs", "at 1 of 2 routers"},
			{"restricted", "payroll", "needs the right to receive from 'payroll'"},
			{"restricted", "team/jobs::audit", "needs the right to receive"},
			{"restricted", "_topo/0/H/temp.x", "needs the right to receive"},
			{"restricted", "team/#", "needs the right to receive"},
			{"restricted", "team/way", "needs the right to receive"},
			{"restricted", "team/spare", "needs the right to receive"},
			{"wide tenant", "payroll", "needs the right to receive"},
			{"tenant", "acme/jobs", "at 1 of 1 routers"},
			{"tenant", "payroll", "outside your address space"},
			{"tenant", "other/jobs", "outside your address space"},
		} {
			run := t.Tap(ports[c.user], tap.Selection{Address: c.address}, TapOptions{})
			isAllowed := strings.Contains(c.want, " routers") || strings.HasPrefix(c.want, "Router E")
			if !strings.Contains(run.Notes(), c.want) || run.HasEnded() == isAllowed {
				t.Errorf("%s at %s: the notes are\n%s\nwant %s", c.user, c.address, run.Notes(), c.want)
			}
			run.Interrupt()
		}
	})
}

func TestReplyAddressWidensNoRights(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, ports := startGuarded(t)
		s := hub.Connect(t)
		run := t.Tap(ports["restricted"], tap.Selection{Address: "team/jobs", Replies: true}, TapOptions{})
		jobs, sender := s.Receiver("team/jobs"), s.Sender(Named, "team/jobs")
		jobs.AcceptAll()
		for _, replyTo := range []string{"payroll", "team/answers"} {
			s.Receiver(replyTo).AcceptAll()
			sender.Put(message("request", nil, replyTo))
			s.Sender(Named, replyTo).Put(Text("reply"))
		}
		run.Expect(`reply-to=payroll`, `reply-to=team/answers`, `reply    team/answers`)
	})
}

func TestTenantSeesOnlyItsOwnMessages(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, ports := startGuarded(t)
		run := t.Tap(ports["tenant"], tap.Selection{Address: "acme/jobs", Replies: true}, TapOptions{})
		for id, s := range map[string]*Session{"own": Dial(t, ports["tenant"]).Session(), "foreign": hub.Connect(t)} {
			for _, address := range []string{"jobs", "answers"} {
				r := s.Receiver(address)
				r.Grant(1)
				deliver(s.Sender(Named, address), r, message(id, nil, "answers"), amqp.StateAccepted)
			}
		}
		run.Expect(`message  acme/jobs .* id=own`, `reply    acme/answers .* id=own`)
	})
}

func TestTenantsTapNamesNoOutsider(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, ports := startGuarded(t)
		what := tap.Selection{Address: "acme/jobs"}
		tenants, operators := t.Tap(ports["tenant"], what, TapOptions{}), t.Tap(hub.Clients, what, TapOptions{})
		own, outside := DialAs(t, ports["tenant"], "till").Session(), DialAs(t, hub.Clients, "backend").Session()
		r := outside.Receiver("acme/jobs")
		r.Grant(1)
		deliver(own.Sender(Named, "jobs"), r, Text("out"), amqp.StateAccepted)
		r.Detach()
		r = own.Receiver("jobs")
		r.Grant(1)
		deliver(outside.Sender(Named, "acme/jobs"), r, Text("in"), amqp.StateAccepted)
		tenants.Expect(`from=till@H  to=\(outsider\)@H`, `from=\(outsider\)@H  to=till@H`)
		operators.Expect(`from=till@H  to=backend@H`, `from=backend@H  to=till@H`)
	})
}

func TestRestrictedSiteIsTappedOnlyOnRequest(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, port := RestrictingHub(t)
		site := Edge(t, "E")
		site.ConnectTo(port)
		Start(hub, site, Edge(t, "F").Join(hub))
		time.Sleep(3 * time.Second)
		notes := t.Tap(hub.Clients, tap.Selection{Address: "payroll"}, TapOptions{}).Notes()
		if !strings.Contains(notes, "Router E is not tapped: policy restricts it") || !strings.Contains(notes, "at 2 of 3 routers") {
			t.Errorf("the notes are %q, want only E to be left out", notes)
		}
		if taps := site.Query(t, "tap", "address"); len(taps) > 0 {
			t.Errorf("the site has the taps %v", taps)
		}
		if notes := t.Tap(site.Clients, tap.Selection{Address: "site/a"}, TapOptions{}).Notes(); !strings.Contains(notes, "Tapping") {
			t.Errorf("at the site itself: %q", notes)
		}
	})
}

func TestOnlyItsClientReadsATap(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, ports := startGuarded(t)
		owner := hub.Agent(t)
		owner.MustCreate("tap", "mine", Attributes{"address": "acme/jobs"})
		for user, port := range ports {
			if _, err := TenantsAgent(t, Dial(t, port).Session()).Call(tap.GetLines, "tap", "mine", nil); err == nil {
				t.Errorf("another client (%s) has taken the lines", user)
			}
			if _, err := TenantsAgent(t, Dial(t, port).Session()).Call("DELETE", "tap", "mine", nil); user != "operator" && err == nil {
				t.Errorf("another user (%s) has ended the tap", user)
			} else if err == nil {
				owner.MustCreate("tap", "mine", Attributes{"address": "acme/jobs"})
			}
		}
		owner.Must(tap.GetLines, "tap", "mine", nil)
	})
}

func TestTapShowsNoToken(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, _ := startGuarded(t)
		run := t.Tap(hub.Clients, tap.Selection{Address: "$cbs", Bodies: true}, TapOptions{})
		hub.Connect(t).Sender(Anonymous, "$cbs").Send(Text("token")).Outcome()
		run.Expect()
	})
}
