package tests

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/tests/internal/rig"
)

// brokerConnector returns the configuration of a connector to a broker.
func brokerConnector(name, port string) string {
	return fmt.Sprintf("connector {\n    name: %s\n    role: route-container\n    host: 127.0.0.1\n    port: %s\n    saslMechanisms: ANONYMOUS\n}\n", name, port)
}

func autoLinkSection(direction string, phase int, connection, external string) string {
	return fmt.Sprintf("autoLink {\n    address: q\n    direction: %s\n    phase: %d\n    connection: %s\n    externalAddress: %s\n}\n",
		direction, phase, connection, external)
}

// waitAutoLinks waits until a router's autolinks have the given states, such as "in 1 active".
func (n *network) waitAutoLinks(id string, want ...string) {
	n.t.Helper()
	var got []string
	rig.Eventually(n.t, patience, func() bool {
		got = nil
		for _, row := range n.query(id, "router.config.autoLink", "direction", "phase", "operStatus", "lastError") {
			text := fmt.Sprint(row["direction"], " ", row["phase"], " ", row["operStatus"])
			if row["operStatus"] == "failed" {
				text += fmt.Sprint(" ", row["lastError"])
			}
			got = append(got, text)
		}
		return slices.Equal(got, want)
	}, func() string { return fmt.Sprintf("the autolinks of %s are %q, want %q", id, got, want) })
}

// waitPhaseCounts waits until a router has the given counters for each phase of address q: ingress, egress and transit deliveries
// (RT F18).
func (n *network) waitPhaseCounts(id string, want map[string][3]int64) {
	n.t.Helper()
	var got map[string][3]int64
	rig.Eventually(n.t, patience, func() bool {
		got = map[string][3]int64{}
		for _, row := range n.query(id, "router.address", "name", "deliveriesIngress", "deliveriesEgress", "deliveriesTransit") {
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
	n := newNetwork(t, "A-B", netOptions{
		conf: "address {\n    prefix: q\n    ingressPhase: 0\n    egressPhase: 2\n}\n",
		perRouter: map[string]string{
			"A": brokerConnector("one", fmt.Sprint(first.Port())) + autoLinkSection("out", 0, "one", "first") + autoLinkSection("in", 1, "one", "first"),
			"B": brokerConnector("two", fmt.Sprint(second.Port())) + autoLinkSection("out", 1, "two", "second") + autoLinkSection("in", 2, "two", "second"),
		},
	})
	n.waitAutoLinks("A", "out 0 active", "in 1 active")
	n.waitAutoLinks("B", `out 1 failed there is no queue "second"`, `in 2 failed there is no queue "second"`) // RT A4, A18
	n.waitAddress("B", "q", 0, 1)
	const messages = 10
	p := n.producer(t, "B", "q")
	p.sendAccepted(messages)
	if d := first.Depth(t, "first"); d != messages { // phase 1 has no consumer yet, so the messages stay in the broker (A12)
		t.Errorf("the first queue has %d messages", d)
	}
	second.Add(t, "second")
	n.waitAutoLinks("B", "out 1 active", "in 2 active")
	rig.Eventually(t, patience, func() bool { return first.Depth(t, "first") == 0 && second.Depth(t, "second") == messages },
		func() string {
			return fmt.Sprintf("depths %d and %d", first.Depth(t, "first"), second.Depth(t, "second"))
		})
	c := n.consumer(t, "A", "q")
	for range messages {
		c.take()
	}
	rig.Eventually(t, patience, func() bool { return second.Depth(t, "second") == 0 },
		func() string { return fmt.Sprintf("depth %d", second.Depth(t, "second")) })
	checkNothingReceived(t, c)
	n.waitPhaseCounts("A", map[string][3]int64{"M0q": {0, messages, 0}, "M1q": {messages, 0, messages}, "M2q": {0, messages, 0}})
	n.waitPhaseCounts("B", map[string][3]int64{"M0q": {messages, 0, messages}, "M1q": {0, messages, 0}, "M2q": {messages, 0, messages}})

	second.Remove(t, "second") // detaches the active links (RT A5)
	n.waitAutoLinks("B", `out 1 failed the queue "second" was deleted`, `in 2 failed the queue "second" was deleted`)
	second.Add(t, "second")
	n.waitAutoLinks("B", "out 1 active", "in 2 active")
	p.sendAccepted(1)
	c.take()
}

// Clients can act as waypoints, and their capabilities select the phases (RT E37, F17). This test has one on each of two routers.
func TestWaypointClientsOverTwoRouters(t *testing.T) {
	n := newNetwork(t, "A-B", netOptions{conf: "address {\n    prefix: q\n    ingressPhase: 0\n    egressPhase: 2\n}\n"})
	for _, w := range []struct{ id, capability, mark string }{{"A", "qd.waypoint", "1"}, {"B", "qd.waypoint.2", "2"}} {
		g := n.goClient(t, w.id)
		s := g.session()
		from := g.receiver(s, "q", &goamqp.ReceiverOptions{Credit: 10, SourceCapabilities: []string{w.capability}})
		to, err := s.NewSender(g.ctx, "q", &goamqp.SenderOptions{TargetCapabilities: []string{w.capability}})
		g.must(err)
		go func() {
			for {
				m, err := from.Receive(g.ctx, nil)
				if err != nil {
					return
				}
				if to.Send(g.ctx, textMessage(fmt.Sprint(m.Value, w.mark)), nil) != nil || from.AcceptMessage(g.ctx, m) != nil {
					return
				}
			}
		}()
	}
	c := n.consumer(t, "A", "q")
	n.waitAddress("B", "q", 0, 1)
	p := n.producer(t, "B", "q")
	receipt := p.send(textMessage("m"))
	if m := c.take(); m.Value != "m12" {
		t.Errorf("received %v, want it to have passed the first waypoint and then the second", m.Value)
	}
	if o := p.outcome(receipt); o != "accepted" {
		t.Errorf("outcome %s", o)
	}
}

// A broker is killed and restarted with its queue. Every accepted message is received, and the autolinks become inactive and then
// active again (RT A7, A13, A14, 2.9). The autolinks' router may be an edge router (EDGE 3.6).
func TestAutoLinksFollowTheBroker(t *testing.T) {
	for topology, id := range map[string]string{"A-B": "A", "E>A A-B": "E"} {
		t.Run(topology, func(t *testing.T) {
			t.Parallel()
			autoLinksFollow(t, topology, id)
		})
	}
}

func autoLinksFollow(t *testing.T, topology, id string) {
	b := rig.StartBroker(t, "q")
	n := newNetwork(t, topology, netOptions{
		conf: "address {\n    prefix: q\n    waypoint: yes\n}\n",
		perRouter: map[string]string{id: brokerConnector("broker", fmt.Sprint(b.Port())) +
			autoLinkSection("out", 0, "broker", "q") + autoLinkSection("in", 1, "broker", "q")},
	})
	const rounds = 3
	accepted := map[string]bool{}
	for round := range rounds {
		n.waitAutoLinks(id, "out 0 active", "in 1 active")
		n.waitAddress("B", "q", 0, 1)
		p := n.producer(t, "B", "q")
		for i := range 20 {
			body := fmt.Sprint(round, "-", i)
			for p.outcome(p.send(rig.DurableMessage(body))) != "accepted" {
			}
			accepted[body] = true
		}
		b.Kill()
		n.waitAutoLinks(id, "out 0 inactive", "in 1 inactive")
		n.waitAddress("B", "q", 0, 0)
		b.Start(t)
	}
	n.waitAutoLinks(id, "out 0 active", "in 1 active")
	c := n.consumer(t, "B", "q")
	for len(accepted) > 0 {
		delete(accepted, fmt.Sprint(c.take().Value))
	}
	rig.Eventually(t, patience, func() bool { return b.Depth(t, "q") == 0 },
		func() string { return fmt.Sprintf("the queue still has %d messages", b.Depth(t, "q")) })
}
