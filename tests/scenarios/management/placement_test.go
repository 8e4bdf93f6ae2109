package management

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// MG 9.2: the request goes to X, which has no store. A and B have one, and A has a second broker.
func TestCreateUsesAStoreByDefault(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, entityType string
		values           Attributes
		sections         []string // of X
		stopped          int      // how many of A and B
		directed, local  bool
		site             bool   // an edge router with a store sorts first
		sourceAtB        string // the expiry address of an earlier queue
		at, refusal      string
		warns            bool
	}{
		{name: "queue", at: "A"},
		{name: "topic", entityType: "topic", at: "A"},
		{name: "first store offline", stopped: 1, at: "B"},
		{name: "all stores offline", stopped: 2, refusal: "status 503, Without durable=no"},
		{name: "beside its dead letters", values: Attributes{"deadLetterAddress": "b"}, at: "B"},
		{name: "b", refusal: "force=true"},
		{name: "tasks.1", at: "B"},
		{name: "scratch", refusal: "already exists"},
		{name: "dead letters in memory", values: Attributes{"deadLetterAddress": "scratch"}, at: "X"},
		{name: "scratch.dead", at: "X"},
		{name: "drafts.dead", at: "X"},
		{name: "apart from its dead letters", values: Attributes{"durable": false, "deadLetterAddress": "b"}, refusal: "would never reach it"},
		{name: "template apart", entityType: "queueTemplate", values: Attributes{"prefix": "jobs", "expiryAddress": "b"}, refusal: "would never reach it"},
		{name: "targets apart", values: Attributes{"deadLetterAddress": "a", "expiryAddress": "b"}, refusal: "would be lost"},
		{name: "tasks.2", values: Attributes{"deadLetterAddress": "a"}, refusal: "would be lost"},
		{name: "before its dead letters", values: Attributes{"deadLetterAddress": "later"}, at: "A", warns: true},
		{name: "late", sourceAtB: "late", at: "B"},
		{name: "second source", sourceAtB: "late", values: Attributes{"deadLetterAddress": "late"}, at: "B", warns: true},
		{name: "scratch.dead", sourceAtB: "scratch.dead", refusal: "would be lost"},
		{name: "beside a site", site: true, at: "A"},
		{name: "only a site is online", site: true, stopped: 2, refusal: "status 503"},
		{name: "in memory", values: Attributes{"durable": "no"}, at: "X"},
		{name: "not routed", values: Attributes{"waypoint": false}, at: "X"},
		{name: "named router", directed: true, at: "X"},
		{name: "no right to forward", local: true, at: "X"},
		{name: "configured broker", sections: []string{Section("broker", nil)}, at: "X"},
		{name: "template", entityType: "queueTemplate", values: Attributes{"prefix": "jobs"}, at: "X"},
	} {
		Simulated(t, c.name, func(t *Simulation) {
			x := Interior(t, "X", append(c.sections, Section("policy", Attributes{"enableVhostPolicy": true}), RouterVhost("$default", AnyAddress))...)
			local := x.Group("local", "normal", AnyAddress+`, "managementScope": "router"`)
			uplink := x.Group("sites", "edge", AnyAddress)
			a := Interior(t, "A", StoreSection(t), Section("broker", Attributes{"name": "other"}),
				Section("queue", Attributes{"name": "a", "broker": "broker"})).Join(x)
			b := Interior(t, "B", StoreSection(t), QueueSection("b"), Section("queueTemplate", Attributes{"prefix": "tasks"})).Join(x)
			Start(x, a, b)
			x.AwaitOnline(a, b)
			for _, r := range []*Router{a, b}[:c.stopped] {
				r.Process.Terminate(t)
				x.AwaitOffline(r)
			}
			if c.site {
				site := Edge(t, "0", StoreSection(t), QueueSection("e"))
				site.ConnectTo(uplink)
				Start(site)
				x.AwaitOnline(site)
			}
			agent := x.Agent(t)
			expectWarning := func(reply amqp.Map, err error) {
				if warning, _ := reply.Get("warning"); err != nil || !strings.Contains(fmt.Sprint(warning), "exists at the same broker") {
					t.Fatalf("error %v, warning %v; want one about the missing address", err, warning)
				}
			}
			expectWarning(agent.Create("queueTemplate", "", Attributes{"prefix": "draft", "durable": false, "expiryAddress": "drafts.dead"}))
			expectWarning(agent.Create("queue", "scratch", Attributes{"durable": false, "deadLetterAddress": "scratch.dead"}))
			if c.sourceAtB != "" {
				expectWarning(agent.Update("queue", "b", Attributes{"expiryAddress": c.sourceAtB}))
			}
			if c.directed {
				agent = x.Connect(t).AgentAt("_topo/0/X/$management")
			} else if c.local {
				agent = Dial(t, local).Session().Agent()
			}
			entityType := cmp.Or(c.entityType, "queue")
			reply, err := agent.Create(entityType, c.name, c.values)
			if c.refusal != "" {
				t.ExpectError(err, c.refusal)
				return
			}
			if _, warned := reply.Get("warning"); err != nil || warned != c.warns {
				t.Fatalf("error %v, reply %v; want a warning: %v", err, reply, c.warns)
			}
			rows := map[string]*Router{"A": a, "B": b, "X": x}[c.at].Query(t, entityType, "name", "durable")
			if !slices.ContainsFunc(rows, func(r Attributes) bool {
				return r["name"] == c.name && (r["durable"] != false) == (c.values["durable"] == nil)
			}) {
				t.Errorf("router %s has %v, want the new %s", c.at, rows, entityType)
			}
		})
	}
}

// MG 9.2: a default store takes no queues of other routers, and its own router's only if no broker has a dataDir.
func TestDefaultStoreIsTheLastChoice(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		x := Interior(t, "X")
		a, b := Interior(t, "A", QueueSection("a")).Join(x), Interior(t, "B", StoreSection(t)).Join(x)
		Start(x, a)
		x.AwaitOnline(a)
		x.Agent(t).MustCreate("queue", "first", nil)
		Start(b)
		x.AwaitOnline(b)
		x.Agent(t).MustCreate("queue", "second", nil)
		for r, want := range map[*Router]string{x: "first", a: "a", b: "second"} {
			if rows := r.Query(t, "queue", "name", "durable"); len(rows) != 1 || rows[0]["name"] != want || rows[0]["durable"] != true {
				t.Errorf("router %s has %v, want the durable queue %s", r.ID, rows, want)
			}
		}
		a.Publish("first", "kept")
		x.Process.Kill()
		Start(x)
		a.ExpectQueued("first", "kept")
	})
}
