package server

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/Azure/go-amqp"
)

// An anonymous sender that was offered delays, as a JMSContext is, must not see a delayed message delivered at once.
func TestAnonymousDelayNeedsAQueue(t *testing.T) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	r := start(t, section("listener", "name: l", "host: 127.0.0.1", "port: 0")+section("queue", "name: q"))
	s := r.session(ctx, t)
	sender, err := s.NewSender(ctx, "", &amqp.SenderOptions{DesiredCapabilities: []string{"DELAYED_DELIVERY"}})
	if err != nil {
		t.Fatal(err)
	}
	send := func(to string) error {
		return sender.Send(ctx, &amqp.Message{Annotations: amqp.Annotations{"x-opt-delivery-delay": 3_600_000}, Properties: &amqp.MessageProperties{To: &to}, Value: "m"}, nil)
	}
	if err := send("plain"); err == nil || !strings.Contains(err.Error(), "needs an embedded queue") {
		t.Errorf("to a plain address: got %v, want a rejection", err)
	}
	if err := send("q"); err != nil {
		t.Errorf("to a queue: %v", err)
	}
	if q, _ := r.Broker("broker").Queue("q"); q.Scheduled != 1 {
		t.Errorf("%d messages are delayed, want 1", q.Scheduled)
	}
}

func TestTenantReplaysOnlyIntoItsOwnSpace(t *testing.T) {
	conf := section("queue", "name: acme/dead")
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
}
