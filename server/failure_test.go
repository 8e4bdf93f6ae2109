package server

import (
	"context"
	"net"
	"slices"
	"testing"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/amqp"
	"qdrouter/router"
)

// Management shows why a link or connection was refused or failed.
func TestReasonsAreKept(t *testing.T) {
	t.Parallel()
	taken, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	r := start(t, section("listener", "host: 127.0.0.1", "port: 0", "name: l")+
		section("listener", "host: 127.0.0.1", "port: 0", "name: closed", "requireSsl: yes")+
		section("listener", "host: 127.0.0.1", "port: "+port(taken.Addr()), "name: taken")+
		section("address", "prefix: closed", "distribution: unavailable"))

	want := func(what, reason string, check func(f router.Failure) bool) {
		t.Helper()
		eventually(t, what+": "+reason, func() bool {
			for _, f := range r.router.Failures().Recent {
				if f.What == what && f.Reason == reason && check(f) {
					return true
				}
			}
			return false
		})
	}

	client, err := r.client("l", &goamqp.ConnOptions{ContainerID: "me"})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	session, err := client.NewSession(ctx, nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := session.NewSender(ctx, "closed.a", nil); err == nil {
		t.Error("a sender to an unavailable address is attached")
	}
	if _, err := session.NewReceiver(ctx, "closed.b", nil); err == nil {
		t.Error("a receiver from an unavailable address is attached")
	}
	const notFound = "amqp:not-found: Node not found"
	want(router.LinkRefused, notFound, func(f router.Failure) bool {
		return f.Address == "closed.a" && f.Direction == "in" && f.Container == "me" && f.ConnectionID > 0
	})
	want(router.LinkRefused, notFound, func(f router.Failure) bool { return f.Address == "closed.b" && f.Direction == "out" })

	const noTLS = "amqp:connection:policy-error: Client connection unencrypted - forbidden"
	nc := r.dialTo("closed")
	if _, err := nc.Write(amqp.HeaderAMQP[:]); err != nil {
		t.Fatal(err)
	}
	wantEOF(t, nc)
	want(router.ConnectionRefused, noTLS, func(f router.Failure) bool { return f.Where == "127.0.0.1:0" })
	// The listener counts a refusal after the router has listed it.
	eventually(t, "the refusal is counted", func() bool { return r.ListenerStatus("listener/127.0.0.1:0:closed").Refused == 1 })
	if st := r.ListenerStatus("listener/127.0.0.1:" + port(taken.Addr()) + ":taken"); st.LastError != "Address already in use" {
		t.Errorf("the listener that cannot listen: %+v", st)
	}

	// A port probe is not a failure, but another protocol is.
	r.dialTo("l").Close()
	nc = r.dialTo("l")
	if _, err := nc.Write([]byte("GET / HTTP/1.1\r\n\r\n")); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the wrong protocol is counted, and the port probe is not", func() bool { return r.ListenerStatus("listener/127.0.0.1:0:l").Refused == 1 })

	// Disconnecting without a close, as the old tools do, is not a failure either.
	before := len(r.router.Connections())
	nc = r.dialTo("l")
	open(t, nc)
	readFrame(t, nc) // read the router's open: closing with unread data would cause a reset, which is a failure
	eventually(t, "the connection is listed", func() bool { return len(r.router.Connections()) > before })
	nc.Close()
	eventually(t, "the connection is gone", func() bool { return len(r.router.Connections()) == before })

	nc = r.dialTo("l")
	open(t, nc)
	if _, err := nc.Write(amqp.AppendFrame(nil, amqp.FrameAMQP, 0, &amqp.Transfer{})); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the connection of a peer that breaks the rules has failed", func() bool {
		return r.ListenerStatus("listener/127.0.0.1:0:l").Failed == 1
	})
	if f := r.router.Failures(); f.LinksRefused != 2 || f.ConnectionsRefused != 2 || f.ConnectionsFailed != 1 {
		t.Errorf("counts %d, %d, %d, want 2, 2, 1", f.LinksRefused, f.ConnectionsRefused, f.ConnectionsFailed)
	}
}

// An inter-router connector that reaches a client listener connects successfully, so both ends must report the mistake.
func TestConnectorToTheWrongListener(t *testing.T) {
	clients := start(t, section("router", "mode: interior", "id: A")+section("listener", "host: 127.0.0.1", "port: 0", "name: l"))
	eventually(t, "A listens", func() bool { return clients.Addr("l") != nil })
	other := start(t, section("router", "mode: interior", "id: B")+
		section("connector", "name: to-a", "host: 127.0.0.1", "port: "+port(clients.Addr("l")), "role: inter-router"))
	for r, want := range map[*testServer]string{
		clients: "qd:forbidden: Connectivity to the node is forbidden (the peer is a router, but this listener has role normal)",
		other:   "the peer refused the router link (check that its listener has role inter-router): qd:forbidden: Connectivity to the node is forbidden",
	} {
		eventually(t, want, func() bool {
			return slices.ContainsFunc(r.router.Failures().Recent, func(f router.Failure) bool { return f.What == router.LinkRefused && f.Reason == want })
		})
	}
	other.awaitLog("blocked=no reason=qd:forbidden: Connectivity to the node is forbidden")
}
