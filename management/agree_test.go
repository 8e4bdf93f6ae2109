package management

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"qdrouter/amqp"
	"qdrouter/config"
	"qdrouter/linkroute"
	"qdrouter/router"
)

// A configuration file accepts exactly the addresses, link routes and autolinks that requests can create, so checking a file
// predicts what the router will apply (CFG D1 to D3, MG 7.5 to 7.7).
func TestFileAndRequestsAgree(t *testing.T) {
	texts := []string{"", "", "a", "a/b", "/a.b/", "a..b", "./", "a/#", "a.#.*", "a/*/#", "a.#.#", "#"}
	phases := []string{"", "", "0", "1", "9", "10", "-1"}
	flags := []string{"", "", "", "yes"}
	both := []string{"", "", "x"}
	types := map[string]map[string][]string{
		"address": {"prefix": texts, "pattern": texts, "ingressPhase": phases, "egressPhase": phases, "priority": {"", "-1", "0", "9", "10"},
			"waypoint": flags, "enableFallback": flags},
		"linkRoute": {"prefix": texts, "pattern": texts, "direction": {"in", "out"}, "connection": both, "containerId": both},
		"autoLink": {"address": {"a", "/a.", "/", "_local/a", "_topo/0/solo/a", "_topo/0/other/a", "_edge/solo/a", "_other/a"},
			"direction": {"in", "out"}, "phase": phases, "fallback": flags, "connection": both, "containerId": both},
	}
	rapid.Check(t, func(t *rapid.T) {
		var file [][2]any
		var bodies []amqp.Map
		for range rapid.IntRange(1, 8).Draw(t, "sections") {
			name := rapid.SampledFrom([]string{"address", "linkRoute", "autoLink"}).Draw(t, "type")
			section, body := map[string]string{}, amqp.Map{}
			for _, attribute := range slices.Sorted(maps.Keys(types[name])) {
				if value := rapid.SampledFrom(types[name][attribute]).Draw(t, attribute); value != "" {
					section[attribute] = value
					body = append(body, amqp.MapEntry{Key: attribute, Value: value})
				}
			}
			file, bodies = append(file, [2]any{name, section}), append(bodies, body)
		}
		text, _ := json.Marshal(file)
		c, err := config.Parse("test.conf", config.FormatJSON, text)
		if err != nil {
			t.Fatalf("%s\n%v", text, err)
		}
		kept := map[string]int{}
		for _, e := range c.Entities {
			kept[e.Type.ShortName()]++
		}

		r := router.New(router.Options{ID: "solo", Mode: router.Standalone, Log: noLog{}})
		defer r.Close()
		empty, _ := config.Parse("test.conf", config.FormatConf, nil)
		a, err := New(Options{Core: r, AutoLinks: linkroute.NewAutoLinks(r), LinkRoutes: linkroute.NewLinkRoutes(r, false),
			Server: &fakeServer{}, Logs: &fakeLogs{level: router.Critical}, Config: empty, RouterID: "solo"})
		if err != nil {
			t.Fatal(err)
		}
		defer a.Close()
		made := map[string]int{}
		var answers []string
		for i, body := range bodies {
			answer := a.Handle(Request{Properties: props("operation=CREATE", fmt.Sprintf("type=%s.router.config.%s", config.Prefix, file[i][0])), Body: body})
			answers = append(answers, answer.Description)
			if answer.Status == statusCreated {
				made[file[i][0].(string)]++
			}
		}
		for name := range types {
			if kept[name] != made[name] {
				t.Fatalf("of each %s the file keeps %d and requests make %d\n%s\n%q\n%v", name, kept[name], made[name], text, answers, c.Warnings)
			}
		}
	})
}
