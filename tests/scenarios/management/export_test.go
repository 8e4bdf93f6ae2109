package management

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"qdrouter/config"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	. "qdrouter/tests/internal/testbed"
)

// These tests run qdmanage export against real routers (MG 4.14).

// runAt runs a tool against a router, with input on standard input.
func runAt(r *Router, input, tool string, args ...string) (stdout, stderr string, err error) {
	var out, notes strings.Builder
	cmd := exec.Command(rig.Program(tool), append(args, "-t", "30", "-b", fmt.Sprint("127.0.0.1:", r.Clients))...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(input), &out, &notes
	err = cmd.Run()
	return out.String(), notes.String(), err
}

func mustManage(r *Router, input string, args ...string) string {
	r.T.Helper()
	out, notes, err := runAt(r, input, "qdmanage", args...)
	if err != nil {
		r.T.Fatalf("qdmanage %q: %v\n%s%s", args, err, out, notes)
	}
	return out
}

// checkedExport returns the path of an export that qdrouterd --check has accepted, and its text.
func checkedExport(r *Router, format string, args ...string) (path, text string) {
	r.T.Helper()
	path, text = filepath.Join(r.T.TempDir(), "export."+format), mustManage(r, "", append(args, "export", "--format", format)...)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		r.T.Fatal(err)
	}
	if out, err := exec.Command(rig.Program("qdrouterd"), "--check", "-c", path).CombinedOutput(); err != nil {
		r.T.Fatalf("--check: %v\n%s\n%s", err, out, text)
	}
	return path, text
}

// settingsOf lists the settings of a router's entities, as QUERY reports them.
func settingsOf(r *Router) (all []string) {
	for _, t := range config.Types() {
		if !t.Section || t.Name == "console" || t.Name == "router" {
			continue
		}
		var rows []map[string]any
		if err := json.Unmarshal([]byte(mustManage(r, "", "query", "--type", t.Name)), &rows); err != nil {
			r.T.Fatal(err)
		}
		for _, row := range rows {
			maps.DeleteFunc(row, func(name string, value any) bool {
				a := t.Attribute(name)
				isGenerated := name == "name" && strings.HasPrefix(fmt.Sprint(value), t.ShortName()+"/")
				return a == nil || a.Hidden || name == "proxyUsername" || isGenerated || name == "identity" || !(a.Create || a.Update)
			})
			all = append(all, fmt.Sprintf("%s %#v", t.Name, row))
		}
	}
	slices.Sort(all)
	return all
}

const awkwardText = ` lead "q" 'r' # ; } ${X} \ Zürich` + "\nnext "

var requestsOfEveryType = strings.ReplaceAll(`[
{"type": "sslProfile", "name": "tls", "password": "pass:hunter2"},
{"type": "authServicePlugin", "name": "auth", "host": "127.0.0.1", "port": "1", "realm": AWKWARD},
{"type": "tokenIssuer", "name": "issuer", "issuer": "https://127.0.0.1:1", "audience": "007", "jwksFile": "keys.json", "requiredClaims": {"a b": "yes"}},
{"type": "tracing", "endpoint": "http://127.0.0.1:1", "share": 1},
{"type": "connector", "name": "null", "host": "127.0.0.1", "port": "1", "role": "route-container", "saslUsername": "007", "saslPassword": "hunter2",
	"proxy": "127.0.0.1:1", "proxyUsername": "u", "proxyPassword": "hunter2", "openProperties": {"k#": [1, 2.0, "007", true, {"a": AWKWARD}]}},
{"type": "vhost", "hostname": "v", "groups": {"$default": {"remoteHosts": "*", "sources": "a.${user}", "targets": ["x", "y"], "maxSessions": 3}}},
{"type": "address", "name": AWKWARD, "pattern": "news.#", "distribution": "multicast", "priority": 2, "fallback": true, "unknown": 1},
{"type": "address", "prefix": "way", "waypoint": true},
{"type": "linkRoute", "prefix": "lr", "dir": "in", "connection": "null", "addExternalPrefix": "yes"},
{"type": "autoLink", "addr": "way.a", "direction": "out", "connection": "null", "containerId": "", "durable": false},
{"type": "exchange", "name": "x", "address": "x", "alternateAddress": "rest", "matchMethod": "mqtt"},
{"type": "binding", "exchangeName": "x", "bindingKey": "a b/#", "nextHopAddress": "hop"},
{"type": "broker", "name": "memory", "defaultQueueLimit": 5000},
{"type": "replicationSource", "name": "events", "broker": "broker", "bridgeUser": "site", "maxSize": 9000, "onBacklog": "drop"},
{"type": "replicationBridge", "name": "bridge", "broker": "broker", "source": "theirs", "connector": "null", "ack": 7},
{"type": "queue", "name": "007", "broker": "broker", "maxCount": 100, "flowStopCount": 90, "redeliveryDelay": 10, "redeliveryDelayMultiplier": 1.5},
{"type": "queue", "name": "plain", "broker": "broker"},
{"type": "queue", "name": "hidden", "broker": "broker", "waypoint": false, "durable": false, "maxSize": 0, "lastValueKey": AWKWARD},
{"type": "queue", "name": "volatile", "broker": "memory", "durable": false, "forwardTo": "plain"},
{"type": "topic", "name": "prices", "broker": "broker", "slowSubscriberPolicy": "drop", "maxCount": 5},
{"type": "subscription", "name": "audit", "topic": "prices", "broker": "broker", "selector": "a = 'x #y'"},
{"type": "queueTemplate", "prefix": "tmp", "broker": "broker", "maxQueues": 3},
{"type": "topicTemplate", "prefix": "feeds", "broker": "broker"},
{"type": "subscription", "name": "all", "topic": "feeds.#", "broker": "broker"}
]`, "AWKWARD", fmt.Sprintf("%q", awkwardText))

func TestRouterStartedFromItsExportHasTheSameEntities(t *testing.T) {
	t.Parallel()
	for _, format := range []string{"conf", "yaml"} {
		t.Run(format, func(t *testing.T) {
			t.Parallel()
			store := filepath.Join(t.TempDir(), "store")
			r := Standalone(t, Section("broker", Attributes{"dataDir": store}), QueueSection("filed"), MemoryQueueSection("dropped"),
				Section("address", Attributes{"prefix": "filed.too"}), Section("policy", Attributes{"maxConnections": 99, "enableVhostPolicy": "no"}),
				Section("console", Attributes{"proxy": "p", "home": "h"}))
			Start(r)
			mustManage(r, requestsOfEveryType, "create", "--stdin")
			mustManage(r, "", "update", "--type", "queue", "--name", "filed", "maxCount=3")
			mustManage(r, "", "update", "--type", "log", "--name", "log/POLICY", "enable=debug+")
			mustManage(r, "", "delete", "--type", "queue", "--name", "dropped")
			want := settingsOf(r)
			r.Publish("tmp.made", "m")

			path, text := checkedExport(r, format)
			for _, unwanted := range []string{"hunter2", "tmp.made", "containerId", "flowResume", "limitPolicy"} {
				if strings.Contains(text, unwanted) {
					t.Errorf("the export has %q:\n%s", unwanted, text)
				}
			}
			ExpectOnce(t, text, "secret: password", "secret: saslPassword, proxyUsername, proxyPassword", ": queue broker/dropped")
			r.Process.Terminate(t)
			if err := os.RemoveAll(store); err != nil {
				t.Fatal(err)
			}
			restarted := rig.Run(t, exec.Command(rig.Program("qdrouterd"), "-c", path))
			rig.Eventually(t, Patience, func() bool {
				_, _, err := runAt(r, "", "qdmanage", "read", "--type", "queue", "--name", "plain")
				return err == nil
			}, func() string { return strings.Join(restarted.Log(), "\n") })
			if got := settingsOf(r); !slices.Equal(got, want) {
				missing := slices.DeleteFunc(slices.Clone(want), func(s string) bool { return slices.Contains(got, s) })
				extra := slices.DeleteFunc(got, func(s string) bool { return slices.Contains(want, s) })
				t.Errorf("missing:\n%s\nextra:\n%s\nexport:\n%s", strings.Join(missing, "\n"), strings.Join(extra, "\n"), text)
			}
			ExpectOnce(t, mustManage(r, "", "export", "--unsaved"), "has no changes")
		})
	}
}

func TestExportOfAnotherRouter(t *testing.T) {
	t.Parallel()
	hub := Interior(t, "hub")
	other, edge := Interior(t, "other").Join(hub), Edge(t, "shop").Join(hub)
	Start(hub, other, edge)
	hub.AwaitNeighbours(other, edge) // a reply is lost until both routers have a route
	for option, r := range map[string]*Router{"-r": other, "-d": edge} {
		rig.Eventually(t, Patience, func() bool {
			_, _, err := runAt(hub, "", "qdmanage", "read", option, r.ID)
			return err == nil
		}, func() string { return r.ID + " is unreachable" })
		_, text := checkedExport(hub, "conf", option, r.ID)
		ExpectOnce(t, text, "id: "+r.ID)
	}
}

func TestExportOfClusterMembers(t *testing.T) {
	t.Parallel()
	c := NewCluster(t, []string{QueueSection("filed"), QueueSection("dropped")})
	Start(c.Members...)
	leader := c.AwaitLeader()
	mustManage(leader, "", "create", "--type", "queue", "name=stored")
	mustManage(leader, "", "update", "--type", "queue", "--name", "filed", "maxCount=3")
	mustManage(leader, "", "delete", "--type", "queue", "--name", "dropped")
	_, text := checkedExport(leader, "conf")
	ExpectOnce(t, text, "brokerCluster {", "name: stored", "maxCount: 3")
	ExpectOnce(t, mustManage(leader, "", "export", "--unsaved"), "has no changes") // a cluster's store wins over the file
	_, text = checkedExport(c.Follower(leader), "yaml")
	ExpectOnce(t, text, "lacks what requests have changed at the broker", "name: filed")
}

func TestUnsavedChangesAreListedUntilTheFileHasThem(t *testing.T) {
	t.Parallel()
	r := Standalone(t, QueueSection("filed"))
	tenants := r.Listen(Attributes{"multiTenant": true, "policyVhost": "acme"})
	Start(r)
	mustManage(r, `[{"type": "address", "prefix": "news"}, {"type": "queue", "name": "acme/q", "durable": false}, {"type": "queueTemplate", "prefix": "tmp"},
		{"type": "linkRoute", "prefix": "lr", "direction": "in", "containerId": "c"}]`, "create", "--stdin")
	if out, notes, err := runAt(&Router{T: t, Clients: tenants}, "", "qdmanage", "export"); err == nil || out != "" || notes == "" {
		t.Errorf("a refused export: %v, output %q, errors %q", err, out, notes)
	}
	unsaved := mustManage(r, "", "export", "--unsaved")
	ExpectOnce(t, unsaved, "prefix: news", "name: acme/q", "prefix: tmp", "prefix: lr")

	r.AddSection(unsaved)
	rig.Eventually(t, Patience, func() bool {
		unsaved, _, _ = runAt(r, "", "qdmanage", "export", "--unsaved")
		return strings.Contains(unsaved, "has no changes")
	}, func() string { return unsaved })
}

// MG 4.16
func TestBridgeKeepsItsConnectorThroughARestart(t *testing.T) {
	t.Parallel()
	first, second := NewRouter(t, "host1", "standalone", []string{StoreSection(t)}), NewRouter(t, "host2", "standalone", []string{StoreSection(t)})
	Start(first, second)
	mustManage(first, `[{"type": "replicationSource", "name": "events"}, {"type": "queue", "name": "q", "generateQueueEvents": 2}]`, "create", "--stdin")
	mustManage(second, "", "create", "--type", "connector", "name=to-first", "role=route-container", fmt.Sprint("port=", first.Clients))
	mustManage(second, "", "create", "--type", "replicationBridge", "name=bridge", "source=events", "connector=to-first")
	first.Publish("q", "a")
	second.AwaitReplica("q", 1)
	if text := mustManage(second, "", "export"); strings.Contains(text, "queue {") || strings.Contains(text, "linkRoute {") {
		t.Errorf("the export has a replica or a bridge's link route:\n%s", text)
	}
	second.Process.Terminate(t)
	Start(second)
	first.Publish("q", "b")
	second.AwaitReplica("q", 2)
}

func TestExportLeavesSharedSectionsToTheSharedFile(t *testing.T) {
	t.Parallel()
	r := Standalone(t, StoreSection(t)).Serve(1, "address { prefix: fromShared }", "queue { name: edited; routers: R; durable: no }", "queue { name: untouched; routers: R }")
	Start(r)
	mustManage(r, "", "update", "--type", "queue", "--name", "edited", "maxCount=5")
	_, text := checkedExport(r, "conf")
	for word, want := range map[string]bool{"sharedConfiguration": true, "edited": true, "raise its serial": true, "fromShared": false, "untouched": false} {
		if strings.Contains(text, word) != want {
			t.Errorf("the export has %q: %v, want %v\n%s", word, !want, want, text)
		}
	}
}
