package server

import (
	"context"
	"strings"
	"testing"

	goamqp "github.com/Azure/go-amqp"
	"github.com/coder/websocket"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
)

// Clients built on Netty close a connection whose WebSocket frames exceed their AMQP max-frame-size.
func TestWebsocketFramesFitThePeersFrameSize(t *testing.T) {
	const limit = 4096
	r := start(t, listenerL+httpListener("web")+section("queue", "name: q"))
	body := strings.Repeat("x", 50*limit)
	if status, errs := r.qdmanage(new(strings.Builder), "", "send", "q", body); status != 0 {
		t.Fatal(errs)
	}
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	ws, _, err := websocket.Dial(ctx, "ws://"+r.Addr("web").String(), &websocket.DialOptions{HTTPClient: browser(t, nil), Subprotocols: []string{"amqp"}})
	if err != nil {
		t.Fatal(err)
	}
	defer ws.CloseNow()
	nc := websocket.NetConn(ctx, ws, websocket.MessageBinary)
	ws.SetReadLimit(limit) // after NetConn, which lifts the limit
	conn, err := goamqp.NewConn(ctx, nc, &goamqp.ConnOptions{MaxFrameSize: limit})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	s, err := conn.NewSession(ctx, nil)
	if err != nil {
		t.Fatal(err)
	}
	receiver, err := s.NewReceiver(ctx, "q", nil)
	if err != nil {
		t.Fatal(err)
	}
	if m, err := receiver.Receive(ctx, nil); err != nil || m.Value != body {
		t.Errorf("the message did not arrive whole: %v", err)
	}
}

// promlint is what promtool check metrics runs. It faults only names that must stay for compatibility.
func TestMetricsPassPromtool(t *testing.T) {
	kept := map[string]bool{"qdr_certificate_days_left": true}
	for _, name := range []string{"connections", "links", "addresses", "routers", "link_routes", "auto_links", "deliveries_stuck", "links_blocked"} {
		kept["qdr_"+name+"_total"] = true // gauges of 1.19
	}
	_, _, profile := tlsFiles(t)
	conf := profile + listenerL + httpListener("web")
	for _, name := range []string{"a", "b"} {
		conf += section("broker", "name: "+name, "dataDir: "+t.TempDir()) + section("queue", "name: q"+name, "broker: "+name) +
			section("replicationBridge", "name: from"+name, "source: site"+name, "broker: "+name)
	}
	r := start(t, conf)
	for _, path := range []string{"/metrics", "/metrics/detailed?family=address&family=connection&family=link"} {
		status, text, _ := r.get(browser(t, nil), "web", "http", path)
		if status != 200 || (path == "/metrics" && strings.Count(text, "\nqdr_replication_running{") != 2) {
			t.Fatalf("%s: status %d\n%s", path, status, text)
		}
		problems, err := promlint.New(strings.NewReader(text)).Lint()
		if err != nil {
			t.Errorf("%s: %v", path, err)
		}
		for _, p := range problems {
			if !kept[p.Metric] {
				t.Errorf("%s: %s: %s", path, p.Metric, p.Text)
			}
		}
	}
}
