package sites

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// A forwardRequest sets forwardTo. refusal is "" if it must succeed.
type forwardRequest struct{ operation, kind, name, to, refusal string }

func expectAnswers(t *Simulation, a *Agent, requests []forwardRequest) {
	t.Helper()
	for _, r := range requests {
		_, err := a.RequestWithBody(r.operation, r.kind, r.name, Attributes{"forwardTo": r.to})
		if (err == nil) != (r.refusal == "") || !strings.Contains(fmt.Sprint(err), r.refusal) {
			t.Errorf("%+v: got %v", r, err)
		}
		time.Sleep(time.Second)
	}
}

func TestRequestsAndReloadsSetForwardTo(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		filed := Forwarding("subscription", "t::s", "a")
		r := Standalone(t, StoreSection(t), EventsTemplate, TopicSection("t"), filed, ForwardingQueue("a", "b", nil), QueueSection("b"), QueueSection("c"))
		Start(r)
		a := r.Agent(t)
		expectAnswers(t, a, []forwardRequest{
			{"CREATE", "queue", "x", "x", "loop"},
			{"CREATE", "queue", "x", "$management", "cannot be the address"},
			{"CREATE", "topic", "x", "b", "forwardTo"},
			{"CREATE", "subscription", "events.#::s", "events.eu", "loop"},
			{"UPDATE", "queue", "b", "t", "'b' -> 't' -> 't::s' -> 'a' -> 'b'"},
			{"UPDATE", "subscription", "t::s", "t", "loop"},
			{"UPDATE", "topic", "t", "b", "forwardTo"},
		})
		a.Change("topic", "t", "maxCount", 50)
		a.Change("subscription", "t::s", "selector", "x IS NULL")
		a.ChangeQueue("a", "maxCount", 50)
		r.Publish("t", "kept by other changes")
		r.ExpectQueued("b", "kept by other changes")
		r.ReplaceSection(filed, Forwarding("subscription", "t::s", "c"))
		r.Reload()
		r.Publish("t", "reloaded")
		r.ExpectQueued("c", "reloaded")
		a.ChangeQueue("a", "forwardTo", "")
		a.Change("subscription", "t::s", "forwardTo", nil)
		for _, name := range []string{"a", "t::s"} {
			r.Publish(name, "cleared")
			r.ExpectQueued(name, "cleared")
		}
	})
}

// MG 9.
func TestForwardToNeedsTheRightsToReceiveAndSend(t *testing.T) {
	t.Parallel()
	for _, space := range []string{"", "acme/"} {
		for i, where := range []string{"at the broker", "at another router"} {
			Simulated(t, space+where, func(t *Simulation) {
				host := Interior(t, "A", StoreSection(t), QueueSection(space+"secret"), TopicSection(space+"mine.t"), TopicSection(space+"news"))
				other := Interior(t, "X").Join(host)
				at := []*Router{host, other}[i]
				at.Sections = append(at.Sections, VhostPolicy, RouterVhost("acme", `"sources": "mine.*, news::mine", "targets": "$management, _local/*, _topo/*, open"`))
				port := at.Listen(Attributes{"policyVhost": "acme", "multiTenant": space != ""})
				Start(host, other)
				other.AwaitOnline(host)
				a, open := TenantsAgent(t, Dial(t, port).Session()), space+"open"
				expectAnswers(t, a, []forwardRequest{
					{"CREATE", "queue", space + "mine.q", space + "secret", "your targets"},
					{"CREATE", "queue", space + "mine.q", open, ""},
					{"UPDATE", "queue", space + "mine.q", "beta/open", "your targets"},
					{"UPDATE", "queue", space + "secret", open, "your sources"},
					{"CREATE", "subscription", space + "news::other", open, "your sources"},
					{"CREATE", "subscription", space + "mine.t::s", open, "your sources"},
					{"CREATE", "subscription", space + "news::mine", open, ""},
					{"UPDATE", "subscription", space + "news::mine", space + "secret", "your targets"},
				})
				if space == "" && at == other {
					expectAnswers(t, Dial(t, port).Session().AgentAt("_topo/0/A/$management"), []forwardRequest{{"UPDATE", "queue", "secret", open, "cannot check"}})
				}
				_, err := a.Create("subscription", "mine.s", Attributes{"topic": space + "news", "forwardTo": open})
				t.ExpectError(err, "your sources")
				_, err = a.Request(amqp.Map{{Key: "operation", Value: "UPDATE"}, {Key: "type", Value: "queue"}, {Key: "identity", Value: "broker/" + space + "secret"}},
					amqp.Map{{Key: "name", Value: space + "mine.q"}, {Key: "forwardTo", Value: open}})
				t.ExpectError(err, "your sources")
				for _, spelling := range []string{"forward-to", "forwardto", "forward_to"} {
					_, err = a.Update("subscription", space+"news::mine", Attributes{spelling: "secret"})
					t.ExpectError(err, spelling)
				}
			})
		}
	}
}

func TestTenantForwardsWithinItsSpaceAndQuotas(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, TopicSection("acme/t"), Section("queueTemplate", Attributes{"prefix": "acme/made"}))
		port := r.Listen(Attributes{"policyVhost": "acme", "multiTenant": true})
		Start(r)
		const outside = "outside your address space"
		a := TenantsAgent(t, Dial(t, port).Session())
		for kind, name := range map[string]string{"queue": "acme/q", "subscription": "acme/t::s"} {
			target := "acme/made." + kind
			expectAnswers(t, a, []forwardRequest{
				{"CREATE", kind, name, "beta/q", outside},
				{"CREATE", kind, name, "acme/made.first", ""},
				{"UPDATE", kind, name, "beta/q", outside},
				{"UPDATE", kind, name, "acme/", outside},
				{"UPDATE", kind, name, target, ""},
			})
			r.Publish(name, "m")
			time.Sleep(5 * time.Second)
			ExpectChargedToAcme(t, r, target)
		}
	})
}

func TestReportsSayWhyForwardedMessagesWait(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name   string
		target Attributes
		want   string
	}{
		{"missing", Attributes{"name": "other"}, "holds 3 messages that it cannot forward to orders: this router knows no queue"},
		{"full", Attributes{"name": "orders", "maxCount": 1}, "that it cannot forward to orders"},
		{"unreachable", Attributes{"name": "orders"}, "offline or cannot be reached"},
		{"rejected", Attributes{"name": "orders", "maxSize": 5000}, "keeps 3 messages that orders has rejected"},
	} {
		for kind, name := range map[string]string{"queue": "outbox", "subscription": "t::s"} {
			Simulated(t, tt.name+" "+kind, func(t *Simulation) {
				centre := Interior(t, "C", StoreSection(t), Section("queue", tt.target))
				site := Interior(t, "S", StoreSection(t), TopicSection("t"), Forwarding(kind, name, "orders")).Join(centre)
				Start(centre, site)
				site.AwaitOnline(centre)
				t.ExpectReport(site, name, "not blocked", "no consumer")
				if tt.name == "unreachable" {
					KillAndWait(centre)
				}
				source, _, _ := strings.Cut(name, "::")
				site.Publish(source, largeBodies(3)...)
				time.Sleep(30 * time.Second)
				t.ExpectReport(site, source, tt.want, "no consumer")
				t.ExpectReport(site, "orders", tt.want, "No sender")
				t.ExpectReport(site, "doctor", tt.want, name+" has no consumer")
			})
		}
	}
}

func TestDoctorFindsNamesThatSitesShare(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		centre := Interior(t, "C", QueueSection("sales"), QueueSection("all"), TopicSection("prices"), Forwarding("subscription", "prices::s", "shop"))
		shops := []*Router{Edge(t, "S1", TopicSection("shop"), ForwardingQueue("sales", "all", nil)).Join(centre), Edge(t, "S2", TopicSection("shop")).Join(centre)}
		Start(append(shops, centre)...)
		centre.AwaitOnline(shops...)
		t.ExpectReport(centre, "doctor", `warn[^\n]*both have shop, so nothing is forwarded`, "both have all")
	})
}

// A site's copy of a name that policy has refused does not keep messages from the other site.
func TestDoctorIgnoresARefusedCopyOfAForwardTarget(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, port := RestrictingHub(t, TopicSection("prices"), Forwarding("subscription", "prices::s", "shop"))
		shop, clone := Edge(t, "S1", TopicSection("shop")).Join(hub), Edge(t, "E", TopicSection("shop"))
		clone.ConnectTo(port)
		Start(hub, shop, clone)
		hub.AwaitOnline(shop, clone)
		t.ExpectReport(hub, "doctor", "may host only", "both have shop")
	})
}

// MG 9, QUEUE 14.3.
func TestForwardingHasTheRightsAndQuotasOfItsUser(t *testing.T) {
	t.Parallel()
	for i, where := range []string{"at the broker", "at another router"} {
		Simulated(t, where, func(t *Simulation) {
			host := Interior(t, "A", StoreSection(t), TopicSection("t"), Section("queueTemplate", Attributes{"prefix": "made"}), QueueSection("old"),
				Forwarding("subscription", "t::secret", "secret"), Forwarding("subscription", "t::old", "made.first"), Section("subscription", Attributes{"name": "t::plain"}))
			other := Interior(t, "X").Join(host)
			at := []*Router{host, other}[i]
			at.Sections = append(at.Sections, VhostPolicy, RouterVhost("acme", `"sources": "old, new, t::*", "targets": "$management, _local/*, _topo/*, made.*"`))
			port := at.Listen(Attributes{"policyVhost": "acme"})
			Start(host, other)
			other.AwaitOnline(host)
			s := Dial(t, port).Session()
			user, operator := TenantsAgent(t, s), other.Agent(t)
			for j, c := range []struct {
				by       *Agent
				name, to string
				refusal  [2]string
			}{
				{user, "t::secret", "", [2]string{"your targets", "state forwardTo"}},
				{user, "t::secret", "secret", [2]string{"your targets", "your targets"}},
				{user, "t::old", "", [2]string{"", "state forwardTo"}},
				{user, "t::old", "made.first", [2]string{}},
				{user, "t::plain", "", [2]string{}},
				{operator, "t::secret", "", [2]string{}},
			} {
				changes := Attributes{"selector": fmt.Sprint("a = ", j)}
				if c.to != "" {
					changes["forwardTo"] = c.to
				}
				_, err := c.by.Update("subscription", c.name, changes)
				if (err == nil) != (c.refusal[i] == "") || !strings.Contains(fmt.Sprint(err), c.refusal[i]) {
					t.Errorf("%s with %v: got %v, want %q", c.name, changes, err, c.refusal[i])
				}
			}

			s.Sender(Named, "made.own").Put(Text("m"))
			own, _ := host.Agent(t).Call("READ", "queue", "made.own", nil)
			want, _ := own.Get("chargedTo")
			for _, r := range []forwardRequest{
				{"CREATE", "queue", "new", "made.1", ""}, {"UPDATE", "queue", "old", "made.2", ""},
				{"CREATE", "subscription", "t::new", "made.3", ""}, {"UPDATE", "subscription", "t::old", "made.4", ""},
			} {
				expectAnswers(t, user, []forwardRequest{r})
				operator.Change(r.kind, r.name, "forwardTo", r.to)
				host.Publish(r.name, "m")
				time.Sleep(5 * time.Second)
				host.Agent(t).Await("queue", r.to, Attributes{"chargedTo": want})
			}
		})
	}
}
