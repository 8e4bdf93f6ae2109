package server

import (
	"io"
	"strings"
	"testing"
)

// The console's API never ignores a condition that limits what a request removes. It tolerates surplus fields that are harmless.
func TestConsoleIgnoresNoCondition(t *testing.T) {
	r := start(t, listenerL+"queue { name: q }\naddress { name: a; prefix: a }\n"+
		section("listener", "name: web", "host: 127.0.0.1", "port: 0", "console: yes", "saslMechanisms: ANONYMOUS"))
	r.qdmanage(io.Discard, "", "send", "q", "kept")
	user := r.visit("web")
	const deleteQueue = `"operation": "DELETE", "type": "queue", "name": "q"`
	for _, step := range []struct {
		path, fields string
		status       int
		answer       string // a part of the response
	}{
		{"login", "", 200, ""},
		{"manage", deleteQueue + `, "attributes": {"ifEmpty": true}`, 400, "message"},
		{"manage", deleteQueue + `, "attributes": {"ifempty": true}`, 400, "ifempty is not an argument"},
		{"manage", deleteQueue + `, "ifEmpty": true`, 400, "belong in attributes"},
		{"manage", `"operation": "DELETE", "identity": "broker/q", "attributes": {"ifEmpty": true}`, 400, "ifEmpty is not an argument"},
		{"manage", `"operation": "DELETE", "type": "router.config.address", "name": "a", "attributes": {"ifUnused": true}`, 400, "ifUnused is not an argument"},
		{"manage", `"operation": "PURGE", "type": "queue", "name": "q", "count": 1`, 400, "belong in attributes"},
		{"manage", `"operation": "PURGE", "type": "queue", "name": "q", "attributes": {"name": "other"}`, 400, "name is not an argument"},
		{"manage", `"operation": "QUERY", "type": "queue", "name": "q", "comment": "x"`, 200, `"msgDepth": 1`},
		{"manage", `"operation": "DELETE", "type": "router.config.address", "name": "a", "attributes": {"prefix": "a"}`, 200, ""},
		{"manage", `"operation": "PURGE", "type": "queue", "name": "q"`, 200, `"purged": 1`},
		{"manage", deleteQueue + `, "attributes": {"ifEmpty": true}`, 200, ""},
	} {
		if status, answer := user.request(step.path, "{"+step.fields+"}"); status != step.status || !strings.Contains(answer, step.answer) {
			t.Errorf("%s {%s}: %d %s, want %d with %q", step.path, step.fields, status, answer, step.status, step.answer)
		}
	}
}
