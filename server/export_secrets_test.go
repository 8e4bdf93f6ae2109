package server

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"qdrouter/config"
)

// MG 4.14, 10
func TestManagementShowsNoKeyFromAVariableOrAQuery(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "r.conf")
	text := listenerL + section("tracing", "endpoint: http://127.0.0.1:1/v1/traces?api_key=hunter2") + section("connector", "host: 127.0.0.1", "port: 1",
		"websocketPath: /amqp?api_key=${KEY}", `openProperties: {"key": "${KEY}", "nested": ["${KEY}"], "plain": "$${KEY}"}`)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	r := start(t, listenerL)
	cfg := must(config.LoadWith(file, config.Options{LookupEnv: func(string) (string, bool) { return "hunter2", true }}))(t)
	if err := r.Reload(cfg); err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(cfg.Of("connector")[0].Map("openProperties")); got != "map[key:hunter2 nested:[hunter2] plain:${KEY}]" {
		t.Errorf("the peer gets %s", got)
	}
	for request, wanted := range map[string][]string{
		"export":                 {`"key": "${KEY}"`, `"plain": "$${KEY}"`, "websocketPath: /amqp\n", "the query in websocketPath", "the query in endpoint"},
		"export --format yaml":   {"${KEY}", "$${KEY}"},
		"query --type connector": {`"key": "${KEY}"`, "/amqp?*******"},
		"query --type tracing":   {"/v1/traces?*******"},
	} {
		got := r.manage(request)
		if strings.Contains(got, "hunter2") || slices.ContainsFunc(wanted, func(w string) bool { return !strings.Contains(got, w) }) {
			t.Errorf("%s: got %s, want %q and no key", request, got, wanted)
		}
	}
}
