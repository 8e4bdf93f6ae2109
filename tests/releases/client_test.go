//go:build releases

package releases

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"qdrouter/tests/internal/rig"
)

// The release's own TestClients runs its programs for Proton, rhea and go-amqp, and has the reports that it expects.
func TestClientScenarios(t *testing.T) {
	forEachRelease(t, func(t *testing.T, r release) {
		const modules = "tests/clients/node/node_modules"
		r.link(t, modules, filepath.Join(rig.Root(), modules))
		selection := []string{"-run", "^TestClients$/" + r.distinctClients(), "-skip", liftedRefusals[r.version]}
		out := r.goTest(t, "tests", append(selection, r.clientTestSources(t)...)...)
		if !strings.Contains(out, "--- PASS: TestClients/") {
			t.Errorf("no client of TestClients has run:\n%s", out)
		}
	})
}

// clientTestSources returns the package of the release's TestClients. Before 0.4.0 that package had all system tests, so only the files
// of this one are compiled.
func (r release) clientTestSources(t *testing.T) []string {
	const ownPackage = "./tests/system/clients"
	if _, err := os.Stat(filepath.Join(r.dir, ownPackage)); err == nil {
		return []string{ownPackage}
	}
	const stub = "package tests\n\nfunc readPage(any, string) string { panic(0) }\n" // for another test in the file of 0.1.0
	if err := os.WriteFile(filepath.Join(r.dir, "tests/stub_test.go"), []byte(stub), 0o644); err != nil {
		t.Fatal(err)
	}
	return []string{"tests/clients_test.go", "tests/goamqp_test.go", "tests/stub_test.go"}
}

// liftedRefusals are, by release, the scenarios that expect the refusal of something that works today.
var liftedRefusals = map[string]string{"0.1.0": "^TestClients$/^go-amqp$/^settled-for-receiver$"}

// distinctClients returns a pattern for the clients of TestClients, without those whose programs the next release has unchanged.
func (r release) distinctClients() string {
	pattern, i := "(go-amqp", slices.Index(releases, r)
	for client, files := range map[string][]string{
		"proton": {"python/reactor.py", "python/blocking.py", "python/report.py"},
		"rhea":   {"node/client.js"},
	} {
		if i == 0 || slices.ContainsFunc(files, func(file string) bool {
			return exec.Command("git", "-C", rig.Root(), "diff", "--quiet", r.commit, releases[i-1].commit, "--", "tests/clients/"+file).Run() != nil
		}) {
			pattern += "|" + client
		}
	}
	return pattern + ")"
}

// The release's Proton client for brokers works with a queue.
func TestQueueScenarios(t *testing.T) {
	forEachRelease(t, func(t *testing.T, r release) {
		for scenario, report := range map[string]string{
			"selector":     `{"filters": {"selector": "colour = 'blue'"}, "received": [1, 3, 5]}`,
			"drain":        `{"received": 3, "drained": 7, "credit": 0}`,
			"transactions": `{"log": ["aborted", "committed", "a", "b", "aborted", "a", "b", "committed"]}`,
		} {
			t.Run(scenario, func(t *testing.T) {
				url := rig.Start(t, rig.Config{Extra: "queue {\n name: q\n}\n"}).URL(t)
				out := output(t, r.command(t, "/usr/bin/python3", "tests/clients/python/broker.py", url, scenario, "q"))
				var got, want any
				if json.Unmarshal([]byte(out), &got) != nil || json.Unmarshal([]byte(report), &want) != nil || !reflect.DeepEqual(got, want) {
					t.Errorf("the report is %s, want %s", out, report)
				}
			})
		}
	})
}

// The release's example programs pass messages through an ordinary address, a queue and a topic.
func TestExamplePrograms(t *testing.T) {
	forEachRelease(t, func(t *testing.T, r release) {
		const messages = "message 1\nmessage 2\nmessage 3\n"
		output(t, r.command(t, "go", "build", "-trimpath", "-buildvcs=false", "-o", "bin/", "./examples/go/..."))
		url := rig.Start(t, rig.Config{Extra: "queue {\n name: orders\n}\ntopic {\n name: news\n}\n"}).URL(t)
		for _, address := range []string{"plain", "orders", "news::control"} {
			for _, pair := range [][2][]string{
				{{"bin/sender", "-url", url, "-address", address, "-count", "3"}, {"examples/python/receiver.py", url + "/" + address, "3"}},
				{{"examples/python/sender.py", url + "/" + address, "3"}, {"bin/receiver", "-url", url, "-address", address, "-count", "3"}},
			} {
				t.Run(filepath.Base(pair[0][0])+" to "+address, func(t *testing.T) {
					var sent strings.Builder
					sender := r.command(t, pair[0][0], pair[0][1:]...)
					sender.Stdout, sender.Stderr = &sent, &sent
					if err := sender.Start(); err != nil {
						t.Fatal(err)
					}
					if got := output(t, r.command(t, pair[1][0], pair[1][1:]...)); got != messages {
						t.Fatalf("the receiver has printed %q, want %q", got, messages)
					}
					if err := sender.Wait(); err != nil || strings.Count(sent.String(), "was accepted") != 3 {
						t.Errorf("the sender has ended with %v, want three accepted messages:\n%s", err, &sent)
					}
				})
			}
		}
		if r.version == "0.1.0" { // it has no topics
			return
		}
		output(t, r.command(t, "bin/subscriber", "-url", url))
		output(t, r.command(t, "bin/sender", "-url", url, "-address", "news", "-count", "3"))
		if got := output(t, r.command(t, "bin/subscriber", "-url", url, "-count", "3", "-unsubscribe")); got != messages {
			t.Errorf("the subscriber has printed %q, want %q", got, messages)
		}
	})
}
