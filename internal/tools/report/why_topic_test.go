package report

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"qdrouter/config"
	"qdrouter/management/client"
)

// A fakeNetwork is a set of fake routers, by id. Router A must exist. Like real ones, they list their entity types in their schema.
type fakeNetwork struct {
	routers map[string]*fakeRouter
	lacks   map[string][]string // entity types, by router id
	errors  []string            // what the routers would log
}

// add adds a router. tables are members of a JSON object, as for fakeOf.
func (n *fakeNetwork) add(t *testing.T, id, mode, tables string, lacks ...string) {
	if n.routers == nil {
		n.routers, n.lacks = map[string]*fakeRouter{}, map[string][]string{}
	}
	n.routers[id], n.lacks[id] = fakeOf(t, fmt.Sprintf(`{
		"router": {"attributeNames": ["id", "mode", "version", "recentFailures"], "results": [[%q, %q, "%d", []]]},
		"router.node": {"attributeNames": ["id"], "results": []}, %s}`, id, mode, len(lacks), tables)), lacks
}

func (n *fakeNetwork) open(_ context.Context, address string) (*client.Agent, error) {
	parts := strings.Split(address, "/")
	id := parts[len(parts)-2]
	return client.NewAgent(func(ctx context.Context, r client.Request) (client.Reply, error) {
		switch name := strings.TrimPrefix(r.Properties.Text("entityType"), config.Prefix+"."); {
		case r.Properties.Text("operation") == "GET-MGMT-NODES":
			nodes := []any{"amqp:/_topo/0/A/$management"}
			if n.routers["B"] != nil {
				nodes = append(nodes, "amqp:/_topo/0/B/$management")
			}
			return client.Reply{Status: client.StatusOK, Body: client.Encode(nodes)}, nil
		case r.Properties.Text("operation") == "GET-SCHEMA":
			var types client.Map
			for _, t := range config.Types() {
				if !slices.Contains(n.lacks[id], t.ShortName()) {
					types = append(types, client.Entry{Key: t.ShortName(), Value: client.Map{}})
				}
			}
			return client.Reply{Status: client.StatusOK, Body: client.Encode(client.Map{{Key: "entityTypes", Value: types}})}, nil
		case slices.Contains(n.lacks[id], name):
			n.errors = append(n.errors, id+": No such entity type "+name)
		}
		return n.routers[id].call(ctx, r)
	}), nil
}

// diagnose returns the output of --why for the address q, and that of --doctor.
func (n *fakeNetwork) diagnose(t *testing.T) (why, doctor string) {
	t.Helper()
	var w, d strings.Builder
	if err := Why(t.Context(), n.open, "_topo/0/A/$management", "q", Options{Now: atThree}, &w); err != nil {
		t.Fatal(err)
	}
	if _, err := Doctor(t.Context(), n.open, "_topo/0/A/$management", Options{Now: atThree}, &d); err != nil {
		t.Fatal(err)
	}
	return w.String(), d.String()
}

func firstLine(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	return line
}

const liveTopic = `"topic": {"attributeNames": ["name", "site"], "results": [["q", "live"]]}`

// receiverAt returns the tables of a router with the receiver "worker" of q. subscribers is its count in the address table, and
// more adds connections.
func receiverAt(phase string, subscribers int, more string) string {
	return fmt.Sprintf(`"connection": {"attributeNames": ["identity", "container", "role", "dir", "active"], "results": [["1", "worker", "normal", "in", true]%s]},
		"router.link": {"attributeNames": ["linkType", "linkDir", "connectionId", "owningAddr"], "results": [["endpoint", "out", "1", "M%sq"]]},
		"router.address": {"attributeNames": ["name", "subscriberCount"], "results": [["M%[2]sq", %d]]}`, more, phase, subscribers)
}

// The receivers of a topic at an older router get nothing. The tools name the router, and do not query the types that it lacks.
func TestTopicAtAnOlderRouter(t *testing.T) {
	withoutTopics := []string{"topic", "topicTemplate", "subscription"}
	var withoutNewTypes []string
	for _, t := range config.Types() {
		if t.New {
			withoutNewTypes = append(withoutNewTypes, t.ShortName())
		}
	}
	const edgeConnection = `"connection": {"attributeNames": ["container", "role", "dir"], "results": [["E", "edge", "in"]]}`
	for _, tt := range []struct {
		name, atB, atE string
		lacks          []string
		want           string // "" if the receiver is not affected
	}{
		{"previous release", receiverAt("0", 1, ""), "", withoutTopics, "its router B is an older version"},
		{"1.19 with a waypoint section", receiverAt("1", 1, ""), "", withoutNewTypes, "its router B is an older version"},
		{"edge behind it", edgeConnection, receiverAt("0", 1, `, ["2", "B", "edge", "out", true]`), withoutTopics, "its edge router E is connected to router B, an older version"},
		{"through a template's link route", receiverAt("0", 0, ""), "", withoutTopics, ""},
		{"upgraded", receiverAt("0", 0, ""), "", nil, ""},
	} {
		var n fakeNetwork
		n.add(t, "A", "interior", liveTopic)
		n.add(t, "B", "interior", tt.atB, tt.lacks...)
		if tt.atE != "" {
			n.add(t, "E", "edge", tt.atE)
		}
		why, doctor := n.diagnose(t)
		for _, out := range []string{why, doctor} {
			if strings.Contains(firstLine(out), "Consumer worker has no subscription to the topic q and misses its messages, because "+tt.want) != (tt.want != "") {
				t.Errorf("%s: got\n%s\nwant %q in the first line", tt.name, out, tt.want)
			}
		}
		if strings.HasPrefix(doctor, "FAIL") != (tt.want != "") || len(n.errors) > 0 {
			t.Errorf("%s: the routers log %q, and --doctor prints\n%s", tt.name, n.errors, doctor)
		}
	}
}

func TestFirstLineAboutBrokers(t *testing.T) {
	const leaderless = `"brokerCluster": {"attributeNames": ["name", "broker", "clusterID", "status"], "results": [["c1", "b1", "main", "STALLED"]]}, `
	template := func(entityType, prefix string) string {
		return fmt.Sprintf(`%q: {"attributeNames": ["prefix", "broker"], "results": [[%q, "b1"]]}`, entityType, prefix)
	}
	starved := func(subscriber string) string {
		return liveTopic + `,
			"queue": {"attributeNames": ["name", "topic", "site", "msgDepth", "consumerCount"], "results": [["q/s", "q", "live", 7, 1]]},
			"subscription": {"attributeNames": ["queue", "clientId"], "results": [["q/s", "` + subscriber + `"]]},
			"connection": {"attributeNames": ["identity", "container"], "results": [["1", "worker"]]},
			"router.link": {"attributeNames": ["linkType", "linkDir", "connectionId", "owningAddr", "unsettledCount", "zeroCreditSeconds"],
				"results": [["endpoint", "out", "1", "M0q", 1, 5]]}`
	}
	for _, tt := range []struct{ name, atA, atB, want string }{
		{"replica of a topic", `"topic": {"attributeNames": ["name", "site"], "results": [["q", "copy"]]}`, "", "The topic at router A is a replica"},
		{"topic without a leader", leaderless + `"router.config.autoLink": {"attributeNames": ["name", "address", "direction", "containerId"],
			"results": [["queue/b1/q/out", "q", "out", "b1"]]}`, "", "no leader to serve the topic"},
		{"template's topic without a leader", leaderless + template("topicTemplate", "q"), "", "no leader to serve the topic"},
		{"another site's cluster has the same name", leaderless + template("queueTemplate", "q"),
			`"brokerCluster": {"attributeNames": ["name", "clusterID"], "results": [["c1", "backup"]]},
			"brokerMember": {"attributeNames": ["cluster", "status"], "results": [["c1", "ACTIVE"]]}`, "no leader to serve the queue"},
		{"another broker's source is blocked", `"replicationSource": {"attributeNames": ["broker", "state"], "results": [["b2", "blocked"]]},
			"queue": {"attributeNames": ["name", "broker", "site", "generateQueueEvents"], "results": [["q", "b1", "live", 2]]}`, "", "delivery is not blocked"},
		{"a subscriber's own backlog", starved("worker"), "", "Consumer worker has not settled 1 message"},
		{"another subscriber's backlog", starved("other"), "", "delivery is not blocked"},
	} {
		var n fakeNetwork
		n.add(t, "A", "interior", tt.atA)
		if tt.atB != "" {
			n.add(t, "B", "interior", tt.atB)
		}
		if why, _ := n.diagnose(t); !strings.Contains(firstLine(why), tt.want) {
			t.Errorf("%s: --why prints\n%s\nwant %q in the first line", tt.name, why, tt.want)
		}
	}
}

// --doctor finds a queue's dead-letter queue as the broker does.
func TestDeadLetterTargets(t *testing.T) {
	for target, exists := range map[string]bool{"dead": true, "/dead": true, "dlq.q": true, "dlq/q": true, "dlq-q": false, "dlqs": false} {
		var n fakeNetwork
		n.add(t, "A", "interior", `"queueTemplate": {"attributeNames": ["prefix", "broker"], "results": [["dlq", "b1"]]},
			"queue": {"attributeNames": ["name", "broker", "site", "deadLetterAddress"], "results": [["q", "b1", "live", "`+target+`"], ["dead", "b1", "live", null]]}`)
		if _, doctor := n.diagnose(t); strings.Contains(doctor, "cannot discard messages") == exists {
			t.Errorf("deadLetterAddress %s: --doctor prints\n%s", target, doctor)
		}
	}
}
