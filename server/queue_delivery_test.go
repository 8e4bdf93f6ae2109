package server

import (
	"strings"
	"testing"
	"time"

	"github.com/Azure/go-amqp"
)

func TestTenantReplaysOnlyIntoItsOwnSpace(t *testing.T) {
	t.Parallel()
	conf := section("queue", "name: acme/dead") + section("listener", "name: operator", "host: 127.0.0.1", "port: 0")
	for _, name := range []string{"acme", "beta"} {
		conf += section("listener", "name: "+name, "host: 127.0.0.1", "port: 0", "multiTenant: yes", "policyVhost: "+name) +
			section("queue", "name: "+name+"/orders", "expiryAddress: acme/dead", "maxTtl: 1")
	}
	r := start(t, conf)
	n := guardedNetwork{"A": r}
	c := n.connect(t, "A", "acme")
	for _, sender := range []*guardedClient{c, n.connect(t, "A", "beta")} {
		if err := sender.send(addressed, "orders", &amqp.Message{Properties: &amqp.MessageProperties{GroupID: new("g")}, Value: "m"}); err != nil {
			t.Fatal(err)
		}
	}
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(time.Millisecond) {
		if q, _ := r.Broker("broker").Queue("acme/dead"); q.Enqueued == 2 {
			break
		}
	}
	for _, tt := range []struct {
		operation, name string
		body            map[string]any
		status          int
		text            string
	}{
		{"BROWSE", "acme/dead", nil, 200, "deadLetterQueue:acme/orders deadLetterReason:expired"},
		{"UPDATE", "acme/orders", map[string]any{"maxTtl": 0, "redeliveryDelay": 7}, 200, "redeliveryDelay:7"},
		{"REPLAY", "beta/orders", nil, 404, ""},
		{"REPLAY", "acme/dead", nil, 200, "replayed:1 skipped:1"},
		{"REPLAY", "acme/dead", nil, 400, "may not use"},
		{"BROWSE", "acme/orders", nil, 200, "groupId:g"},
	} {
		reply := c.ask(addressed, "_local/$management", request(tt.operation, "queue", "name", tt.name), tt.body)
		if reply.status != tt.status || !strings.Contains(reply.text, tt.text) {
			t.Errorf("%s %s: %+v, want %d %q", tt.operation, tt.name, reply, tt.status, tt.text)
		}
	}
	reply := n.connect(t, "A", "operator").ask(addressed, "$management", request("REPLAY", "queue", "name", "acme/dead", "count", "1"), nil)
	if !strings.Contains(reply.text, "replayed:1 skipped:0") {
		t.Errorf("the operator's replay: %+v, want the other tenant's message replayed", reply)
	}
}
