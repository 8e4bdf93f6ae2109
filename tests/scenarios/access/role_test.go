package access

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/problem"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// siteListener adds a listener for edge routers whose group lists only the addresses of their applications, and returns its port.
func siteListener(hub *Router, vhost string) int {
	hub.Sections = append(hub.Sections, Section("vhost", Attributes{"hostname": vhost, "allowUnknownUser": "yes", "groups": `{
        "$default": {"remoteHosts": "*", "sources": "site/*", "targets": "site/*, sales", "managementScope": "none"}
    }`}))
	return hub.Listen(Attributes{"role": "edge", "policyVhost": vhost})
}

func expectAnswer(t *Simulation, from *Router, edge string) {
	t.Helper()
	if rows := from.Connect(t).AgentAt("_edge/"+edge+"/$management").Rows("router", "id"); len(rows) != 1 || rows[0]["id"] != edge {
		t.Errorf("%s answers %s with %v", edge, from.ID, rows)
	}
}

// EDGE 5.2: a site needs no rights for the edge protocol, answers management requests from anywhere, and gains nothing else.
func TestSiteNeedsOnlyItsApplicationsAddresses(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H", VhostPolicy, QueueSection("sales"))
		far, office, site := Interior(t, "A").Join(hub), Edge(t, "O"), Edge(t, "E", QueueSection("site/jobs"))
		site.ConnectTo(siteListener(hub, "sites"))
		office.Join(hub)
		Start(hub, far, office, site)
		site.AwaitOnline(hub)
		far.AwaitOnline(site)

		s := site.Connect(t)
		x := s.Controller().Declare()
		x.Post(s.Sender(Named, "sales"), Text("sold"))
		x.Commit()
		hub.ExpectQueued("sales", "sold")
		far.Publish("site/jobs", "job")
		site.ExpectQueued("site/jobs", "job")
		for _, from := range []*Router{hub, far, office} {
			expectAnswer(t, from, "E")
		}
		for _, r := range []*Router{hub, site} {
			if all := r.Problems(); len(all) > 0 {
				t.Errorf("%s has the problems %v", r.ID, all)
			}
		}

		stranger, asker := far.Connect(t).DynamicReceiver(), hub.Connect(t)
		stranger.Grant(1)
		private := stranger.Answer.Source.Address.V
		notARequest := Text("hello")
		notARequest.Properties = &amqp.Properties{ReplyTo: amqp.Some(private)}
		own := s.DynamicReceiver()
		own.AcceptAll()
		asker.Sender(Named, own.Answer.Source.Address.V).Put(notARequest)
		relay := s.Sender(Anonymous, "")
		for _, to := range []string{private, "_topo/0/H/$management", "_topo/0/A/$management", "_edge/O/$management", "payroll"} {
			relay.Send(Addressed(Text("forbidden"), to)).ExpectOutcome(amqp.CodeRejected)
		}
	})
}

// EDGE 5.2: a site announces a link route without any management rights.
func TestSiteWithALinkRouteNeedsNoManagement(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H", VhostPolicy)
		site := Edge(t, "E", Section("linkRoute", Attributes{"prefix": "site/routed", "direction": "in", "containerId": "app"}))
		containers := site.Listen(Attributes{"role": "route-container"})
		site.ConnectTo(siteListener(hub, "sites"))
		Start(hub, site)
		time.Sleep(10 * time.Second)
		DialAs(t, containers, "app")
		time.Sleep(10 * time.Second)
		if all := site.Problems(); slices.ContainsFunc(all, func(p problem.Listed) bool { return p.Kind == problem.UplinkRefused }) {
			t.Errorf("the problems are %v", all)
		}
		if rows := hub.Query(t, "router.address", "name"); !strings.Contains(fmt.Sprint(rows), "site/routed") && !strings.Contains(fmt.Sprint(rows), "site.routed") {
			t.Errorf("the hub has no link route to the site: %v", rows)
		}
	})
}

// EDGE 5.2a: a site of another group gets none of the messages for the router whose id it has taken.
func TestSiteCannotTakeAnotherSitesID(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"connected", "offline with a broker", "unrestricted and later"} {
		Simulated(t, name, func(t *Simulation) {
			hub, owner, impostor := Interior(t, "H", VhostPolicy), Edge(t, "E"), Edge(t, "X")
			impostor.Settings = Attributes{"id": "E"}
			impostor.ConnectTo(siteListener(hub, "others"))
			order := []*Router{owner, impostor}
			if name == "unrestricted and later" {
				owner.Join(hub)
				slices.Reverse(order)
			} else {
				owner.ConnectTo(siteListener(hub, "sites"))
			}
			if name == "offline with a broker" {
				owner.Sections = append(owner.Sections, QueueSection("site/jobs"))
			}
			Start(hub, order[0])
			time.Sleep(5 * time.Second)
			if name == "offline with a broker" {
				KillAndWait(owner)
			}
			Start(order[1])
			time.Sleep(10 * time.Second)
			impostor.AwaitLog("the id E belongs to a router of another user or group")
			if name == "offline with a broker" {
				Start(owner)
				time.Sleep(5 * time.Second)
			}
			replies := owner.Connect(t).DynamicReceiver()
			replies.AcceptAll()
			hub.Connect(t).Sender(Named, replies.Answer.Source.Address.V).Put(Numbered(10)...)
			replies.Expect(Numbers(0, 10)...)
		})
	}
}

// EDGE 5.2a: a wildcard among a restricted site's sources does not assign it the id of a connected site.
func TestWildcardDoesNotDisplaceASite(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H", VhostPolicy, RouterVhost("readers", `"sources": "*", "targets": "nothing", "managementScope": "none"`))
		owner, other := Edge(t, "E", QueueSection("site/jobs")), Edge(t, "X")
		other.Settings = Attributes{"id": "E"}
		owner.ConnectTo(siteListener(hub, "sites"))
		other.ConnectTo(hub.Listen(Attributes{"role": "edge", "policyVhost": "readers"}))
		Start(hub, owner)
		hub.AwaitOnline(owner)
		Start(other)
		time.Sleep(time.Minute)
		hub.Publish("site/jobs", "job")
		owner.ExpectQueued("site/jobs", "job")
		other.AwaitLog("the id E belongs to a router of another user or group")
	})
}

// EDGE 5.2a: the error of a site whose own earlier broker holds its id names that case, and its command brings the site back.
func TestRestrictingAnExistingSite(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, site := Interior(t, "H", VhostPolicy, QueueSection("sales")), Edge(t, "E", StoreSection(t), QueueSection("site/jobs"))
		unconnected, port := slices.Clone(site.Sections), siteListener(hub, "sites")
		Start(hub, site.Join(hub))
		hub.AwaitOnline(site)
		site.Publish("site/jobs", "kept")
		KillAndWait(site)
		site.Sections = unconnected
		site.ConnectTo(port)
		Start(site)
		time.Sleep(time.Minute)
		for _, want := range []string{"this site before its user or policy changed", "qdmanage forget --name E:broker"} {
			site.AwaitLog(want)
			expectFailure(t, hub, want)
		}

		hub.Agent(t).Must("FORGET", "knownBroker", "E:broker", nil)
		time.Sleep(time.Minute)
		site.Publish("sales", "sold")
		hub.ExpectQueued("sales", "sold")
		hub.Publish("site/jobs", "job")
		site.ExpectQueued("site/jobs", "kept", "job")
	})
}

// RT E2a: a client that states a router's role hides no denial, and is not reported as a router.
func TestClientThatStatesARole(t *testing.T) {
	t.Parallel()
	for _, role := range []string{"normal", "broker"} {
		Simulated(t, role, func(t *Simulation) {
			hub, _ := RestrictingHub(t, QueueSection("payroll"))
			port := hub.Listen(Attributes{"role": role, "policyVhost": "sites"})
			Start(hub)
			DialAs(t, port, "app", func(o *amqp.Open) {
				o.Properties = amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("qd.role"), Value: "edge"}})
			}).Session().RequestReceiver("payroll")
			time.Sleep(time.Second)
			expectFailure(t, hub, "payroll")
			if all := hub.Problems(); slices.ContainsFunc(all, func(p problem.Listed) bool { return p.Kind == problem.WrongListener }) {
				t.Errorf("the problems are %v, want no %s", all, problem.WrongListener)
			}
		})
	}
}

// RT E2a: a listener for clients cannot read the addresses of an edge router's messages, which is no further problem.
func TestMessagesOfAnEdgeRouterAtTheWrongListener(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, site := Interior(t, "H"), Edge(t, "E")
		site.ConnectTo(hub.Listen(Attributes{}))
		Start(hub, site)
		time.Sleep(5 * time.Second)
		sender := site.Connect(t).Sender(Named, "_topo/0/H/$management")
		for range 20 {
			sender.Send(Text("hello"))
			time.Sleep(time.Second)
		}
		if all := hub.Problems(); len(all) != 1 || all[0].Kind != problem.WrongListener {
			t.Errorf("the problems are %v, want only %s", all, problem.WrongListener)
		}
	})
}

// QUEUE 2.10: a topic of a cluster of restricted edge routers serves the clients of every member, before and after failovers.
func TestTopicOfARestrictedCluster(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, c := Interior(t, "H", VhostPolicy), &Cluster{T: t}
		port := siteListener(hub, "sites")
		for _, id := range []string{"X", "Y", "Z"} {
			member := Edge(t, id, TopicSection("site/news"))
			member.ConnectTo(port)
			c.Members = append(c.Members, member)
		}
		FormCluster(c.Members, Attributes{"electionTimeout": 1500})
		all := append([]*Router{hub}, c.Members...)
		Start(all...)
		for round := range 4 {
			leader := c.AwaitLeader()
			time.Sleep(10 * time.Second)
			if round == 0 {
				leader.Archive("site/news")
			}
			for _, at := range all {
				at.Publish("site/news", at.ID)
				at.ExpectArchived("site/news", at.ID)
			}
			leader.Publish("site/news", "kept")
			if round%2 == 0 {
				c.TransferFrom(leader)
			} else {
				KillAndWait(leader)
				Start(leader)
			}
			time.Sleep(10 * time.Second)
			leader.ExpectArchived("site/news", "kept")
		}
	})
}
