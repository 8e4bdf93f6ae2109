package router

import (
	"bytes"
	"testing"

	"qdrouter/amqp"
	"qdrouter/router/internal/control"
	"qdrouter/router/linkstate"
)

// On a slow connection to another router, routing protocol messages, settlements and credit overtake earlier messages without
// corrupting them.
func TestUrgentBetweenRouters(t *testing.T) {
	g := newRig(t, longHelloMaxAge)
	a, fromA := g.routerPeer("A")
	caps := amqp.Raw(amqp.AppendSymbol(nil, capRouterData))
	s := a.begin()
	data := a.attachOn(s, amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Capabilities: caps}})
	data.l.Grant(1000)
	back := a.attachOn(s, amqp.RoleSender, amqp.Attach{Target: &amqp.Target{Capabilities: caps}})
	g.run()
	fromA.transfer(&amqp.OutDelivery{Settled: true}, control.Encode("_topo/0/all/qdrouter.ma", &linkstate.MAU{ID: "A", Version: 1,
		Area: "0", MobileSeq: 1, Add: []string{"M0q"}, Treatments: []linkstate.Treatment{linkstate.TreatBalanced}, Delete: []string{}}, "0/A"))
	r := g.peer(nil).receiver("here", 10)
	here := back.transfer(&amqp.OutDelivery{}, addressed("here", "x"))
	g.run()
	control := a.ends[0] // receives the router's own messages
	hellos := func() (n int) {
		for _, d := range control.got {
			if bytes.Contains(d.payload, []byte(linkstate.OpcodeHello)) {
				n++
			}
		}
		return n
	}
	was := hellos()

	a.w.fullAfter(0)
	sender := g.peer(nil).sender("q")
	const n = 100
	for range n {
		sender.send(string(bytePattern(16000)))
	}
	g.run()
	a.w.acceptMore(2 * outputHighWater) // more than was encoded when the connection became slow
	a.awaitWriter()
	g.run()
	r.sendDisposition(0, 0, amqp.StateAccepted, true)
	for range 3 {
		g.r.callCore(func(co *core) {
			co.sendControl(linkstate.Send{Scope: linkstate.ToNeighbours, Message: &linkstate.Hello{ID: "R", Version: 1, Area: "0", Instance: 1, Seen: []string{"A"}}})
		})
	}
	heard := 0
	for hellos() < was+3 || len(here.dispositions) == 0 {
		if heard += 1000; heard > 3*writePieceSize {
			t.Fatalf("after %d bytes the neighbour has %d of 3 control messages and the dispositions %q", heard, hellos()-was, here.dispositions)
		}
		a.w.acceptMore(1000)
		a.awaitWriter()
		g.run()
	}
	if len(data.got) == n {
		t.Error("all data messages have arrived, so the connection was not slow enough for the test")
	}
	a.w.unblock()
	a.awaitWriter()
	g.run()
	if len(data.got) != n {
		t.Fatalf("%d of %d messages arrived", len(data.got), n)
	}
	for i, d := range data.got {
		if !d.whole || len(d.payload) < 16000 {
			t.Errorf("message %d has %d bytes", i, len(d.payload))
		}
	}
}
