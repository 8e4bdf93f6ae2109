package management

import (
	"strings"
	"testing"

	"qdrouter/router"
)

// Changes are recorded as events, with the requester and without secrets. Read-only requests are not.
func TestChangesAreEvents(t *testing.T) {
	b := newFixture(t, standaloneConf)
	b.core.connections = []router.ConnectionInfo{
		{ID: 7, Host: "10.0.0.1:5", Container: "laptop", Security: router.Security{User: "alice"}},
		{ID: 8, Host: "10.0.0.2:5", Container: "B", Role: router.RoleInterRouter},
	}
	b.want(t, 201, "", attrs("host", "h", "port", "1", "saslUsername", "u", "saslPassword", "pass:hush"), "operation=CREATE", "type=connector", "name=c")
	b.want(t, 400, "", attrs("port", "1"), "operation=CREATE", "type=connector", "name=c")
	b.request(nil, "operation=READ", "type=connector", "name=c")
	for _, from := range []struct {
		connection uint64
		replyTo    string
	}{{7, "amqp:/_topo/0/A/temp.1"}, {8, "amqp:/_topo/0/D/temp.2"}, {8, "amqp:/_edge/E/temp.3"}} {
		req := Request{ReplyTo: from.replyTo, From: Asker{from.connection}, Properties: props("operation=UPDATE", "type=log", "name=log/DEFAULT"), Body: attrs("enable", "info+")}
		if resp := b.Handle(req); resp.Status != 200 {
			t.Fatal(resp.Description)
		}
	}
	var told []string
	all, _ := b.core.Events()
	for _, e := range all {
		told = append(told, e.Container+" "+e.Reason)
	}
	got := strings.Join(told, "\n")
	const change = " update log log/DEFAULT {enable=info+}"
	for _, want := range []string{"create connector c {host=h, port=1", "laptop" + change, "a client of router D" + change, "a client of router E" + change} {
		if !strings.Contains(got, want) {
			t.Errorf("no %q in\n%s", want, got)
		}
	}
	if len(told) != 4 || strings.Contains(got, "hush") {
		t.Errorf("%d events:\n%s", len(told), got)
	}
}
