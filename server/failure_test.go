package server

import (
	"context"
	"net"
	"slices"
	"strings"
	"testing"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/amqp"
	"qdrouter/internal/problem"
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

// RT E2a: a connector that reaches a listener of another role connects successfully, so both ends must report the mistake, and only that.
func TestConnectorToTheWrongListener(t *testing.T) {
	for _, tt := range []struct{ connector, listener string }{
		{"inter-router", "normal"}, {"inter-router", "edge"}, {"inter-router", "route-container"}, {"inter-router", "broker"},
		{"edge", "normal"}, {"edge", "inter-router"}, {"edge", "route-container"}, {"edge", "broker"},
	} {
		t.Run(tt.connector+" to "+tt.listener, func(t *testing.T) {
			t.Parallel()
			conf := section("router", "mode: interior", "id: A", "stateDir: "+t.TempDir()) + section("listener", "host: 127.0.0.1", "port: 0", "name: l", "role: "+tt.listener)
			hub := start(t, conf+section("queue", "name: jobs"))
			eventually(t, "A listens", func() bool { return hub.Addr("l") != nil })
			mode := map[string]string{"edge": "edge", "inter-router": "interior"}[tt.connector]
			site := start(t, section("router", "mode: "+mode, "id: B", "stateDir: "+t.TempDir())+
				section("connector", "host: 127.0.0.1", "port: "+port(hub.Addr("l")), "role: "+tt.connector))
			want := "listener has role " + tt.listener + "; the connector has role " + tt.connector + ")"
			if mode == "edge" {
				eventually(t, "B is cut off", func() bool { return strings.HasSuffix(site.router.CutOff(), want) })
			} else {
				site.awaitLog("Link detached")
			}
			for end, r := range map[string]*testServer{"listener": hub, "connector": site} {
				r.awaitLog(want)
				r.awaitLog("Router B has a connector to the wrong listener of router A, ")
				if f := r.router.Failures().Recent; len(f) != 1 || !strings.HasSuffix(f[0].Reason, want) {
					t.Errorf("the failures at the %s are %+v, want one with %q", end, f, want)
				}
				eventually(t, "the broker has started", func() bool {
					return !slices.ContainsFunc(r.problems.Current(), func(p problem.Problem) bool { return p.Kind == problem.BrokerOffline })
				})
				if p := r.problems.Current(); len(p) != 1 || p[0].Kind != problem.WrongListener || !strings.HasSuffix(p[0].Text, want) {
					t.Errorf("the problems at the %s are %+v, want one with %q", end, p, want)
				}
			}
		})
	}
}

// A router of Qpid Dispatch states no role, so only the refusal of its router link shows the mistake.
func TestWrongListenerWithADispatchPeer(t *testing.T) {
	p := newPeer(t)
	r := start(t, section("router", "mode: interior", "id: A")+listenerL+section("connector", append(p.attrs(), "role: inter-router")...))
	forbidden := &amqp.Error{Condition: "qd:forbidden", Description: "Connectivity to the node is forbidden"}
	routerLink := amqp.AppendSymbol(nil, "qd.router")

	client := r.dialTo("l")
	open(t, client)
	p.send(client, amqp.FrameAMQP, &amqp.Begin{IncomingWindow: 100, OutgoingWindow: 100})
	p.send(client, amqp.FrameAMQP, &amqp.Attach{Name: "control", Role: amqp.RoleReceiver, Source: &amqp.Source{Capabilities: routerLink}, Target: &amqp.Target{}})

	listener, _ := p.accept(&amqp.Open{ContainerID: "B"})
	for {
		if a, ok := readFrame(t, listener).(*amqp.Attach); ok && a.Role == amqp.RoleSender {
			p.send(listener, amqp.FrameAMQP, &amqp.Begin{RemoteChannel: amqp.Some(uint16(0)), IncomingWindow: 100, OutgoingWindow: 100})
			p.send(listener, amqp.FrameAMQP, &amqp.Attach{Name: a.Name, Role: amqp.RoleReceiver})
			p.send(listener, amqp.FrameAMQP, &amqp.Detach{Closed: true, Error: forbidden})
			break
		}
	}
	for _, want := range []string{
		forbidden.Error() + " (the peer is a router, but this listener has role normal)",
		"the peer refused the router link (check that its listener has role inter-router): " + forbidden.Error(),
	} {
		eventually(t, want, func() bool {
			return slices.ContainsFunc(r.router.Failures().Recent, func(f router.Failure) bool { return f.What == router.LinkRefused && f.Reason == want })
		})
	}
	r.awaitLog("blocked=no reason=" + forbidden.Error())
}

// EDGE 7.3: an edge router that is refused its id gives that as the reason why it is not ready.
func TestDuplicateEdgeRouterSaysWhyItIsNotReady(t *testing.T) {
	if testing.Short() {
		t.Skip("the refusal takes seconds")
	}
	t.Parallel()
	hub := start(t, section("router", "mode: interior", "id: A")+section("listener", "host: 127.0.0.1", "port: 0", "name: l", "role: edge"))
	eventually(t, "A listens", func() bool { return hub.Addr("l") != nil })
	conf := section("router", "mode: edge", "id: shop") + section("connector", "host: 127.0.0.1", "port: "+port(hub.Addr("l")), "role: edge")
	first := start(t, conf)
	eventually(t, "the first router is ready", func() bool { return len(first.notReadyReasons()) == 0 })
	later := start(t, conf)
	eventually(t, "the later router names the duplicate", func() bool {
		return strings.Contains(strings.Join(later.notReadyReasons(), "; "), "two edge routers have the id shop")
	})
}
