package server

import (
	"context"
	"strings"
	"testing"

	goamqp "github.com/Azure/go-amqp"
	"github.com/coder/websocket"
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

// WEB 3.1. Azure's JavaScript libraries offer only the name from a draft of the binding.
func TestWebsocketTakesTheDraftsSubprotocol(t *testing.T) {
	r := start(t, httpListener("web"))
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	ws, _, err := websocket.Dial(ctx, "ws://"+r.Addr("web").String(), &websocket.DialOptions{HTTPClient: browser(t, nil), Subprotocols: []string{"AMQPWSB10"}})
	if err != nil {
		t.Fatal(err)
	}
	defer ws.CloseNow()
	if got := ws.Subprotocol(); got != "AMQPWSB10" {
		t.Errorf("got the subprotocol %q, want AMQPWSB10", got)
	}
}
