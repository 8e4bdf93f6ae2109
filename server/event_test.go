package server

import (
	"context"
	"strings"
	"testing"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/router"
)

// awaitEvent waits for an event whose reason contains about.
func (r *testServer) awaitEvent(what, about string) {
	r.t.Helper()
	eventually(r.t, "an event about "+what+" "+about, func() bool {
		all, _ := r.router.Events()
		for _, e := range all {
			if e.What == what && strings.Contains(e.Address+" "+e.Reason, about) {
				return true
			}
		}
		return false
	})
}

// The server records its own events: an expiring certificate, a queue that pauses and resumes its senders, and a reload.
func TestEventsOfTheServer(t *testing.T) {
	t.Parallel()
	_, _, profile := tlsFiles(t) // the certificates expire within hours
	conf := profile + listenerL + section("queue", "name: orders", "maxCount: 10", "flowStopCount: 2", "flowResumeCount: 1")
	r := start(t, conf)
	r.awaitEvent(router.ProfileWarning, "expires in 0 days")

	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	s := r.session(ctx, t)
	sender, err := s.NewSender(ctx, "orders", nil)
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if err := sender.Send(ctx, goamqp.NewMessage([]byte("x")), nil); err != nil {
			t.Fatal(err)
		}
	}
	r.awaitEvent(router.QueueStopped, "orders")
	receiver, err := s.NewReceiver(ctx, "orders", nil)
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		m, err := receiver.Receive(ctx, nil)
		if err != nil {
			t.Fatal(err)
		}
		if err := receiver.AcceptMessage(ctx, m); err != nil {
			t.Fatal(err)
		}
	}
	r.awaitEvent(router.QueueResumed, "orders")

	if err := r.Reload(parse(t, conf+section("address", "prefix: news", "distribution: multicast"))); err != nil {
		t.Fatal(err)
	}
	r.awaitEvent(router.ConfigurationRead, "news")
}
