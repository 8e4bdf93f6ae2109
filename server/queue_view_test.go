package server

import (
	"encoding/json"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/Azure/go-amqp"
)

// startChain starts the interior routers A and B, and the edge router E at B. It returns when E knows A's queue q.
func startChain(t *testing.T, atA, atE string) (a, b, e *testServer) {
	b = start(t, section("router", "mode: interior", "id: B")+listenerL+loopback("inter-router", "role: inter-router")+loopback("edge", "role: edge"))
	toB := func(role string) string {
		_, port, _ := net.SplitHostPort(b.Addr(role).String())
		return section("connector", "host: 127.0.0.1", "port: "+port, "role: "+role)
	}
	a = start(t, section("router", "mode: interior", "id: A")+listenerL+toB("inter-router")+section("queue", "name: q")+atA)
	e = start(t, section("router", "mode: edge", "id: E")+listenerL+toB("edge")+atE)
	eventually(t, "A has a route to E", func() bool { return len(a.router.Addresses("HE")) > 0 })
	eventually(t, "E knows the queue", func() bool { return strings.Contains(e.manage("read --type queue --name q"), "msgDepth") })
	return a, b, e
}

// awaitRows waits until the rows of a type that match a pattern are those wanted, when sorted. A row has the given attributes.
func (r *testServer) awaitRows(entityType, attributes, pattern string, want ...string) {
	r.t.Helper()
	var got []string
	defer func() {
		if !slices.Equal(got, want) {
			r.t.Logf("the rows are %q", got)
		}
	}()
	eventually(r.t, fmt.Sprintf("the %s rows %q", entityType, want), func() bool {
		var rows []map[string]any
		if text := r.manage("query --type " + entityType + " " + attributes); json.Unmarshal([]byte(text), &rows) != nil {
			r.t.Fatal(text)
		}
		got = nil
		for _, row := range rows {
			var cells []string
			for name := range strings.FieldsSeq(attributes) {
				cells = append(cells, fmt.Sprint(row[name]))
			}
			if line := strings.Join(cells, " "); regexp.MustCompile(pattern).MatchString(line) {
				got = append(got, line)
			}
		}
		slices.Sort(got)
		return slices.Equal(got, want)
	})
}

// The rows of a queue's waypoint are the same whether it exists or is derived (QUEUE 4.4).
func TestEveryQueueShowsItsWaypoint(t *testing.T) {
	t.Parallel()
	for name, user := range map[string]string{"derived": "", "existing": waypointUser("q")} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a, b, e := startChain(t, user+section("topic", "name: t")+section("queue", "name: x", "waypoint: no")+section("queueTemplate", "prefix: y"), section("queue", "name: e"))
			const link, entry, ofQueues = "name address direction phase containerId operStatus", "name subscriberCount remoteCount remoteHostRouters", `^M\d[qtxye] `
			const qIn, qOut, tOut = "queue/broker/q/in q in 1 broker active", "queue/broker/q/out q out 0 broker active", "queue/broker/t/out t out 0 broker active"
			a.awaitRows("autoLink", link, "^queue/", qIn, qOut, tOut)
			a.awaitRows("router.config.address", "name pattern waypoint", "^queue/", "queue/q q true", "queue/t t true")
			a.awaitRows("router.address", entry, ofQueues, "M0e 0 1 [B]", "M0q 1 0 []", "M0t 1 0 []", "M1q 0 0 []")
			b.awaitRows("router.address", entry, ofQueues, "M0e 1 0 []", "M0q 0 1 [A]", "M0t 0 1 [A]", "M1e 0 0 []")
			e.awaitRows("router.address", entry, ofQueues, "M0e 1 0 []", "M1e 0 0 []")
			b.awaitRows("autoLink", link, "")
			checkCount := func() {
				t.Helper()
				a.awaitRows("router", "autoLinkCount", "", fmt.Sprint(strings.Count(a.manage("query --type autoLink name"), `{`)))
			}
			checkCount()
			if created := a.router.Addresses("M0t"); len(created) > 0 {
				t.Errorf("the queries have created %v", created)
			}

			a.enqueue("q", 1)
			a.manage("delete --type queue --name q drain=yes")
			a.awaitRows("autoLink", link, "^queue/", qIn, tOut)
			checkCount()
			a.manage("purge --name q")
			a.awaitRows("autoLink", link, "^queue/", tOut)
			checkCount()
			e.shutDown()
			b.awaitRows("router.address", entry, ofQueues, "M0t 0 1 [A]")
		})
	}
}

func TestTopicsSecondaryShowsNoAutoLink(t *testing.T) {
	t.Parallel()
	a, b, _ := startChain(t, section("topic", "name: t"), "")
	b.manage("create --type broker --name second")
	b.manage("create --type topic --name t broker=second")
	const entry = "name subscriberCount remoteCount"
	b.awaitRows("router.config.address", "name", "^queue/", "queue/t")
	b.awaitRows("autoLink", "name", "")
	b.awaitRows("router", "autoLinkCount", "", "0")
	b.awaitRows("router.address", entry, "^M0t ", "M0t 0 1")
	b.manage("create --type queue --name u broker=second") // A learns of it after the topic
	a.awaitRows("router.address", entry, "^M0[tu] ", "M0t 1 0", "M0u 0 1")
	a.manage("delete --type topic --name t")
	b.awaitRows("autoLink", "name", "/t/", "queue/second/t/out")
	b.awaitRows("router", "autoLinkCount", "", "3")
}

func TestRequestsAboutDerivedRows(t *testing.T) {
	t.Parallel()
	r := start(t, listenerL+loopback("acme", "multiTenant: yes", "policyVhost: acme")+section("queue", "name: acme/q")+section("queue", "name: beta/q"))
	n := guardedNetwork{"A": r}
	operator, tenant := n.connect(t, "A", "l"), n.connect(t, "A", "acme")
	const link, config, entry, in = "router.config.autoLink", "router.config.address", "router.address", "queue/broker/beta/q/in"
	var row struct{ Identity string }
	if text := r.manage("read --name " + in); json.Unmarshal([]byte(text), &row) != nil {
		t.Fatal(text)
	}
	eventually(t, "the broker is online", func() bool {
		return strings.Contains(r.manage("read --type router.address --name M0beta/q"), `"subscriberCount": 1`)
	})
	actual := func(entityType string) map[string]any {
		properties := request("QUERY", entityType)
		properties["omitDerived"] = true
		return properties
	}
	for _, tt := range []struct {
		from       *guardedClient
		request    map[string]any
		status     int
		has, lacks string
	}{
		{operator, request("UPDATE", link, "name", in), 501, "", ""},
		{operator, request("READ", link, "identity", row.Identity), 200, in, ""},
		{operator, request("READ", link, "name", "queue/broker/beta/q/up"), 404, "", ""},
		{operator, request("READ", link, "name", "queue/broker/"), 404, "", ""},
		{operator, request("READ", config, "identity", row.Identity), 404, "", ""},
		{operator, request("READ", entry, "name", "M0beta/q"), 200, "subscriberCount:1", ""},
		{operator, request("READ", entry, "name", "M2beta/q"), 404, "", ""},
		{operator, request("READ", entry, "name", "M"), 404, "", ""},
		{operator, request("QUERY", link, "offset", "3", "count", "1"), 200, in, "/out"},
		{operator, actual(link), 200, "", "beta"},
		{operator, actual(entry), 200, "", "beta"},
		{tenant, request("QUERY", link), 200, "acme/q/in", "beta"},
		{tenant, request("QUERY", config), 200, "queue/acme/q", "beta"},
		{tenant, request("QUERY", entry), 200, "M1acme/q", "beta"},
		{tenant, request("READ", link, "name", in), 404, "", ""},
		{tenant, request("READ", entry, "name", "M0beta/q"), 404, "", ""},
		{tenant, request("DELETE", config, "name", "queue/beta/q"), 404, "", ""},
		{tenant, request("DELETE", config, "name", "queue/acme/q"), 204, "", ""},
		{operator, request("QUERY", config), 200, "queue/beta/q", "acme"},
		{operator, request("DELETE", link, "identity", row.Identity), 204, "", ""},
		{operator, request("DELETE", link, "name", in), 404, "", ""},
		{operator, request("QUERY", link), 200, "beta/q/out", in},
		{operator, map[string]any{"operation": "DELETE", "name": "queue/broker/beta/q/out"}, 204, "", ""},
		{operator, request("QUERY", link), 200, "acme/q/in", "beta"},
	} {
		got := tt.from.ask(addressed, "_local/$management", tt.request, nil)
		if got.status != tt.status || !strings.Contains(got.text, tt.has) || (tt.lacks != "" && strings.Contains(got.text, tt.lacks)) {
			t.Errorf("%v: %+v, want %d with %q and without %q", tt.request, got, tt.status, tt.has, tt.lacks)
		}
	}
}

// A script that deletes every autolink does not harm a queue.
func TestDeletedRowsReturnWithTheWaypointOrTheQueue(t *testing.T) {
	t.Parallel()
	r := start(t, listenerL+section("queue", "name: q"))
	both := []string{"queue/broker/q/in", "queue/broker/q/out"}
	for _, commands := range [][]string{
		{"delete --type queue --name q", "create --type queue --name q"},
		{"update --type queue --name q waypoint=false", "update --type queue --name q waypoint=true"},
		{"create --type exchange --name x address=x", "create --type binding --name b exchangeName=x bindingKey=# nextHopAddress=q"},
		{"delete --type queue --name q", "create --type queue --name q"},
		{"delete --type queue --name q", "create --type queue --name q"}, // the deleted autolinks were never derived
	} {
		for _, name := range both {
			r.manage("delete --type autoLink --name " + name)
		}
		r.awaitRows("autoLink", "name", "")
		for _, command := range commands {
			r.manage(command)
		}
		r.awaitRows("autoLink", "name", "", both...)
	}
}

// A consumer's outcome counts once in the network, at its own router (QUEUE 4.1).
func TestOutcomesOfAQueuesConsumersAreCounted(t *testing.T) {
	t.Parallel()
	a, b, e := startChain(t, "", "")
	const counters = "rejectedDeliveries modifiedDeliveries releasedDeliveries"
	want := map[*testServer]string{}
	for _, r := range []*testServer{a, b, e} {
		want[r] = fmt.Sprint(1, 1, r.router.Stats().Released+1) // an edge router's early messages may have been released
		c := newTopicClient(t, r, "l", "c")
		c.publish("q", 1)
		consumer := c.subscribe("q", nil)
		next := func() *amqp.Message { return must(consumer.Receive(c.ctx, nil))(t) }
		consumer.ReleaseMessage(c.ctx, next())
		consumer.ModifyMessage(c.ctx, next(), nil)
		consumer.RejectMessage(c.ctx, next(), nil)
		consumer.Close(c.ctx)
		eventually(t, "the consumer has left", func() bool { return a.storedQueue("q").Consumers == 0 })
	}
	for r, row := range want {
		r.awaitRows("router", counters, "", row)
	}
}

func TestForwardedRemovalNamesItsRouter(t *testing.T) {
	t.Parallel()
	a, b, e := startChain(t, "", "")
	for _, tt := range []struct {
		at    *testServer
		times int
	}{{a, 0}, {b, 1}, {e, 1}} {
		a.manage("create --type queue --name other")
		a.manage("create --type topic --name news")
		for _, step := range [][2]string{
			{"purge --name other", `"router": "A"`}, {"delete --type queue --name other", "Router A"}, {"delete --type topic --name news", "Router A"},
		} {
			if got := tt.at.manage(step[0]); strings.Count(got, step[1]) != tt.times {
				t.Errorf("%s: %q, want %s %d times", step[0], got, step[1], tt.times)
			}
		}
	}
}
