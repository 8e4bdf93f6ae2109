package server

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/management/client"
)

func TestOversizedSASLFrameIsRefused(t *testing.T) {
	r := start(t, section("listener", "name: l", "host: 127.0.0.1", "port: 0", "saslMechanisms: ANONYMOUS"))
	nc := r.dialTo("l")
	must(nc.Write([]byte("AMQP\x03\x01\x00\x00\x00\x00\x10\x01")))(t)
	must(io.ReadAll(nc))(t)
	r.awaitLog("4097 bytes exceed the maximum frame size of 4096")
}

func TestBrowseIsLimited(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 4*testTimeout) // for more than a thousand round trips
	defer cancel()
	r := start(t, section("listener", "name: l", "host: 127.0.0.1", "port: 0")+
		section("queue", "name: many")+section("queue", "name: wide")+section("queue", "name: dense"))
	r.router.SetProtocolTrace(false) // tracing these frames would take most of the time
	session, agent := r.session(ctx, t), r.managementAgent()
	fill := func(queue string, count int, m *goamqp.Message) {
		sender := must(session.NewSender(ctx, queue, nil))(t)
		for range count {
			if err := sender.Send(ctx, m, nil); err != nil {
				t.Fatal(err)
			}
		}
	}
	browse := func(queue string) (any, error) {
		return agent.Invoke(ctx, "BROWSE", client.Map{{Key: "type", Value: "queue"}, {Key: "name", Value: queue}, {Key: "count", Value: "5000"}}, nil)
	}

	fill("many", 1001, &goamqp.Message{Value: strings.Repeat("x", 1001)})
	if list := must(browse("many"))(t).([]any); len(list) != 1000 || !strings.Contains(fmt.Sprint(list[999]), strings.Repeat("x", 1000)+"...") {
		t.Errorf("%d messages, want 1000 with truncated bodies", len(list))
	}

	fill("wide", 20, &goamqp.Message{ApplicationProperties: map[string]any{"p": make([]byte, 900_000)}, Value: "x"})
	if _, err := browse("wide"); err == nil || !strings.Contains(err.Error(), "18 of them fit") {
		t.Errorf("large properties: %v", err)
	}

	fill("dense", 1, &goamqp.Message{Properties: &goamqp.MessageProperties{Subject: new("flags")}, Value: make([]bool, 100_000)})
	if got := fmt.Sprint(must(browse("dense"))(t)); !strings.Contains(got, "flags") || !strings.Contains(got, "bytes of memory when decoded") {
		t.Errorf("a body of many values: %.300s", got)
	}
}

func TestConsoleRequestsAreLimited(t *testing.T) {
	t.Parallel()
	v := start(t, section("listener", "name: web", "host: 127.0.0.1", "port: 0", "console: yes")).visit("web")
	if status, answer := v.request("login", `{"user": "`+strings.Repeat("x", 1<<20)+`"}`); status != 400 || !strings.Contains(answer, "too large") {
		t.Errorf("a body of more than 1 MiB: %d %.200s", status, answer)
	}
	if status, answer := v.request("login", `{"user": "`+strings.Repeat("x", 20_000)+`"}`); status != 400 || !strings.Contains(answer, "at most 16384 bytes") {
		t.Errorf("a long user name: %d %.200s", status, answer)
	}
}

// A request and its reply are charged to messageMemory, and nothing stays charged afterwards.
func TestManagementIsChargedToMessageMemory(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	r := start(t, section("router", "mode: standalone", "id: R", "messageMemory: 4M")+section("listener", "name: l", "host: 127.0.0.1", "port: 0"))
	r.router.SetProtocolTrace(false) // tracing these frames would take most of the time
	session, agent := r.session(ctx, t), r.managementAgent()
	for i := range 25 {
		must(session.NewReceiver(ctx, fmt.Sprint(i, strings.Repeat("a", 4000)), nil))(t)
	}
	if _, err := agent.Query(ctx, "router.link", slices.Repeat([]string{"owningAddr"}, 20), 0); err != nil {
		t.Errorf("a reply of 2 MB: %v", err)
	}
	if _, err := agent.Query(ctx, "router.link", slices.Repeat([]string{"owningAddr"}, 100), 0); err == nil || !strings.Contains(err.Error(), "ask for fewer rows") {
		t.Errorf("a reply of 10 MB: %v", err)
	}
	for r.router.Stats().MessageMemoryUsed != 0 {
		if ctx.Err() != nil {
			t.Fatalf("%d bytes stay charged", r.router.Stats().MessageMemoryUsed)
		}
		time.Sleep(time.Millisecond)
	}
}

func TestConsoleTablesAreLimited(t *testing.T) {
	t.Parallel()
	var conf strings.Builder
	for i := range 2001 {
		conf.WriteString(section("address", fmt.Sprint("prefix: p", i)))
	}
	v := start(t, conf.String()+section("listener", "name: web", "host: 127.0.0.1", "port: 0", "console: yes")).visit("web")
	v.request("login", `{}`)
	if status, answer := v.request("manage", `{"operation": "QUERY", "type": "router.config.address"}`); strings.Count(answer, `"prefix"`) != 2000 {
		t.Errorf("status %d with %d rows, want 2000: %.200s", status, strings.Count(answer, `"prefix"`), answer)
	}
}

func TestConsoleSessionsAreLimited(t *testing.T) {
	t.Parallel()
	r := start(t, section("listener", "name: web", "host: 127.0.0.1", "port: 0", "console: yes"))
	var visitors []*consoleUser
	for range 101 {
		v := r.visit("web")
		if status, answer := v.request("login", `{}`); status != 200 {
			t.Fatalf("log-in: %d %s", status, answer)
		}
		visitors = append(visitors, v)
	}
	for i, want := range []string{`"open":false`, `"open":true`} {
		if _, answer := visitors[i].request("session", ""); !strings.Contains(answer, want) {
			t.Errorf("session %d: %s, want %s", i, answer, want)
		}
	}
}
