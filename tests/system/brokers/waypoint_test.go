package brokers

import (
	"crypto/tls"
	"fmt"
	"io"
	"maps"
	"net"
	"testing"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/security/certs/testca"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// behindTLS puts a TLS proxy in front of a server. It admits only clients that request the server name localhost.
func behindTLS(t *testing.T, addr string) (port, caFile string) {
	t.Helper()
	ca := testca.New(t, "CA")
	caFile, _ = ca.Write(t, t.TempDir(), "ca")
	own := ca.For(t, "localhost").TLS()
	ln, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		if hello.ServerName != "localhost" {
			return nil, fmt.Errorf("asked for %q", hello.ServerName)
		}
		return &own, nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	go func() {
		for {
			client, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				defer client.Close()
				server, err := net.Dial("tcp", addr)
				if err != nil {
					return
				}
				go func() {
					defer server.Close()
					io.Copy(server, client)
				}()
				io.Copy(client, server)
			}()
		}
	}()
	_, port, _ = net.SplitHostPort(ln.Addr().String())
	return port, caFile
}

// waitPhaseCounts waits until a router has the given counters for each phase of address q: ingress, egress and transit deliveries
// (RT F18).
func waitPhaseCounts(n *testnet.Network, id string, want map[string][3]int64) {
	n.T.Helper()
	var got map[string][3]int64
	rig.Eventually(n.T, testnet.Patience, func() bool {
		got = map[string][3]int64{}
		for _, row := range n.Query(id, "router.address", "name", "deliveriesIngress", "deliveriesEgress", "deliveriesTransit") {
			if name := fmt.Sprint(row["name"]); len(name) == 3 && name[0] == 'M' && name[2] == 'q' {
				got[name] = [3]int64{rig.Number(row["deliveriesIngress"]), rig.Number(row["deliveriesEgress"]), rig.Number(row["deliveriesTransit"])}
			}
		}
		return maps.Equal(got, want)
	}, func() string { return fmt.Sprintf("router %s counts %v, want %v", id, got, want) })
}

// A chain of two brokers over two routers: a message enters at phase 0 on B, goes through the queue
// of A's broker, then through that of B's, and is received at phase 2 on A (RT F15 to F19, A11,
// A12, A19).
func TestMultiPhaseChainOverTwoRouters(t *testing.T) {
	t.Parallel()
	first, second := rig.StartBroker(t, "first"), rig.StartBroker(t)
	n := testnet.New(t, "A-B", testnet.Options{
		Conf: "address {\n    prefix: q\n    ingressPhase: 0\n    egressPhase: 2\n}\n",
		PerRouter: map[string]string{
			"A": testnet.BrokerConnector("one", fmt.Sprint(first.Port())) + testnet.AutoLinkSection("out", 0, "one", "first") + testnet.AutoLinkSection("in", 1, "one", "first"),
			"B": testnet.BrokerConnector("two", fmt.Sprint(second.Port())) + testnet.AutoLinkSection("out", 1, "two", "second") + testnet.AutoLinkSection("in", 2, "two", "second"),
		},
	})
	n.WaitAutoLinks("A", "out 0 active", "in 1 active")
	n.WaitAutoLinks("B", `out 1 failed there is no queue "second"`, `in 2 failed there is no queue "second"`) // RT A4, A18
	n.WaitAddress("B", "q", 0, 1)
	const messages = 10
	p := n.Producer(t, "B", "q")
	p.SendAccepted(messages)
	if d := first.Depth(t, "first"); d != messages { // phase 1 has no consumer yet, so the messages stay in the broker (A12)
		t.Errorf("the first queue has %d messages", d)
	}
	second.Add(t, "second")
	n.WaitAutoLinks("B", "out 1 active", "in 2 active")
	rig.Eventually(t, testnet.Patience, func() bool { return first.Depth(t, "first") == 0 && second.Depth(t, "second") == messages },
		func() string {
			return fmt.Sprintf("depths %d and %d", first.Depth(t, "first"), second.Depth(t, "second"))
		})
	c := n.Consumer(t, "A", "q")
	for range messages {
		c.Take()
	}
	rig.Eventually(t, testnet.Patience, func() bool { return second.Depth(t, "second") == 0 },
		func() string { return fmt.Sprintf("depth %d", second.Depth(t, "second")) })
	testnet.CheckNothingReceived(t, c)
	waitPhaseCounts(n, "A", map[string][3]int64{"M0q": {0, messages, 0}, "M1q": {messages, 0, messages}, "M2q": {0, messages, 0}})
	waitPhaseCounts(n, "B", map[string][3]int64{"M0q": {messages, 0, messages}, "M1q": {0, messages, 0}, "M2q": {messages, 0, messages}})

	second.Remove(t, "second") // detaches the active links (RT A5)
	n.WaitAutoLinks("B", `out 1 failed the queue "second" was deleted`, `in 2 failed the queue "second" was deleted`)
	second.Add(t, "second")
	n.WaitAutoLinks("B", "out 1 active", "in 2 active")
	p.SendAccepted(1)
	c.Take()
}

// Clients can act as waypoints, and their capabilities select the phases (RT E37, F17). This test has one on each of two routers.
func TestWaypointClientsOverTwoRouters(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "A-B", testnet.Options{Conf: "address {\n    prefix: q\n    ingressPhase: 0\n    egressPhase: 2\n}\n"})
	for _, w := range []struct{ id, capability, mark string }{{"A", "qd.waypoint", "1"}, {"B", "qd.waypoint.2", "2"}} {
		g := n.GoClient(t, w.id)
		s := g.Session()
		from := g.Receiver(s, "q", &goamqp.ReceiverOptions{Credit: 10, SourceCapabilities: []string{w.capability}})
		to, err := s.NewSender(g.Ctx, "q", &goamqp.SenderOptions{TargetCapabilities: []string{w.capability}})
		g.Must(err)
		go func() {
			for {
				m, err := from.Receive(g.Ctx, nil)
				if err != nil {
					return
				}
				if to.Send(g.Ctx, testnet.TextMessage(fmt.Sprint(m.Value, w.mark)), nil) != nil || from.AcceptMessage(g.Ctx, m) != nil {
					return
				}
			}
		}()
	}
	c := n.Consumer(t, "A", "q")
	n.WaitAddress("B", "q", 0, 1)
	p := n.Producer(t, "B", "q")
	receipt := p.Send(testnet.TextMessage("m"))
	if m := c.Take(); m.Value != "m12" {
		t.Errorf("received %v, want it to have passed the first waypoint and then the second", m.Value)
	}
	if o := p.Outcome(receipt); o != "accepted" {
		t.Errorf("outcome %s", o)
	}
}

// A broker is killed and restarted with its queue. Every accepted message is received, and the autolinks become inactive and then
// active again (RT A7, A13, A14, 2.9). The autolinks' router may be an edge router (EDGE 3.6).
func TestAutoLinksFollowTheBroker(t *testing.T) {
	t.Parallel()
	for topology, id := range map[string]string{"A-B": "A", "E>A A-B": "E"} {
		t.Run(topology, func(t *testing.T) {
			t.Parallel()
			autoLinksFollow(t, topology, id)
		})
	}
}

func autoLinksFollow(t *testing.T, topology, id string) {
	b := rig.StartBroker(t, "q")
	n := testnet.New(t, topology, testnet.Options{
		Conf: "address {\n    prefix: q\n    waypoint: yes\n}\n",
		PerRouter: map[string]string{id: testnet.BrokerConnector("broker", fmt.Sprint(b.Port())) +
			testnet.AutoLinkSection("out", 0, "broker", "q") + testnet.AutoLinkSection("in", 1, "broker", "q")},
	})
	const rounds = 3
	accepted := map[string]bool{}
	for round := range rounds {
		n.WaitAutoLinks(id, "out 0 active", "in 1 active")
		n.WaitAddress("B", "q", 0, 1)
		p := n.Producer(t, "B", "q")
		for i := range 20 {
			body := fmt.Sprint(round, "-", i)
			for p.Outcome(p.Send(rig.DurableMessage(body))) != "accepted" {
			}
			accepted[body] = true
		}
		b.Kill()
		n.WaitAutoLinks(id, "out 0 inactive", "in 1 inactive")
		n.WaitAddress("B", "q", 0, 0)
		b.Start(t)
	}
	n.WaitAutoLinks(id, "out 0 active", "in 1 active")
	c := n.Consumer(t, "B", "q")
	for len(accepted) > 0 {
		delete(accepted, fmt.Sprint(c.Take().Value))
	}
	rig.Eventually(t, testnet.Patience, func() bool { return b.Depth(t, "q") == 0 },
		func() string { return fmt.Sprintf("the queue still has %d messages", b.Depth(t, "q")) })
}
