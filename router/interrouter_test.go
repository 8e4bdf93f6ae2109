package router

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/router/internal/control"
	"qdrouter/router/linkstate"
)

// routerPeer adds a scripted neighbouring router, with both control links.
func (g *rig) routerPeer(id string) (p *peer, to *end) {
	g.t.Helper()
	return g.routerPeerOffering(id, nil)
}

func (g *rig) routerPeerOffering(id string, offered []amqp.Symbol) (p *peer, to *end) {
	g.t.Helper()
	p = g.peer(func(o *ConnOptions, cfg *amqp.ConnConfig) {
		o.Role, o.StripIn, o.StripOut, cfg.ContainerID = RoleInterRouter, false, false, id
		switch len(offered) {
		case 0:
		case 1:
			cfg.OfferedCapabilities = amqp.AppendSymbol(nil, offered[0])
		default:
			cfg.OfferedCapabilities = amqp.AppendValue(nil, offered)
		}
	})
	caps := amqp.Raw(amqp.AppendSymbol(nil, capRouter))
	a := amqp.Attach{Source: &amqp.Source{Capabilities: caps}, Target: &amqp.Target{Capabilities: caps}}
	from := a
	p.attach(amqp.RoleReceiver, from).l.Grant(10000)
	to = p.attach(amqp.RoleSender, a)
	g.run()
	say := func(address string, m linkstate.Message) {
		to.transfer(&amqp.OutDelivery{Settled: true}, control.Encode(address, m, "0/"+id))
		g.run()
	}
	say("amqp:/_local/qdhello", &linkstate.Hello{ID: id, Version: 1, Area: "0", Instance: 1, Seen: []string{"R"}})
	say("_topo/0/R/qdrouter", &linkstate.LSU{ID: id, Version: 1, Area: "0", Instance: 1, LSSeq: 1,
		LinkState: linkstate.LinkState{ID: id, Area: "0", LSSeq: 1, Peers: []linkstate.Peer{{ID: "R", Cost: 1}}}})
	return p, to
}

// lastingNeighbours configures an interior router whose scripted neighbours need not repeat their HELLO.
func longHelloMaxAge(o *Options) {
	o.Mode = Interior
	o.Net = linkstate.Config{HelloInterval: time.Hour, HelloMaxAge: time.Hour, RAInterval: time.Hour, RAIntervalFlux: time.Hour, RemoteLSMaxAge: time.Hour}
}

// awaitRoutesToAB waits until the neighbours A and B are reachable, and A is a valid origin for B.
func (g *rig) awaitRoutesToAB() {
	g.t.Helper()
	eventually(g.t, "routes to both neighbours", func() bool {
		g.run()
		ok := false
		g.r.callCore(func(co *core) {
			x, y := co.nodes["A"], co.nodes["B"]
			ok = x != nil && y != nil && !x.unreachable() && !y.unreachable() && y.route.Load().origins.Has(x.index)
		})
		return ok
	})
}

// TestEdgeCapacity: a link from an edge router carries the messages of all its clients of an address, so it gets more credit
// (IR 6.2).
func TestEdgeCapacity(t *testing.T) {
	for configured, want := range map[uint32]uint32{0: edgeCapacity, 8: 8} {
		g := newRig(t, func(o *Options) { o.Mode = Interior })
		g.peer(nil).receiver("q", 1)
		p := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.Role, o.LinkCapacity = RoleEdge, configured })
		if got := p.sender("q").l.Credit(); got != want {
			t.Errorf("linkCapacity %d: credit %d, want %d", configured, got, want)
		}
	}
}

// TestRouterCapacity: linkCapacity also sets the credit of links from other routers (IR 1.7).
func TestRouterCapacity(t *testing.T) {
	for configured, want := range map[uint32]uint32{0: routerCapacity, 8: 8} {
		g := newRig(t, func(o *Options) { o.Mode = Interior })
		p := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.Role, o.LinkCapacity = RoleInterRouter, configured })
		l := p.attach(amqp.RoleSender, amqp.Attach{Target: &amqp.Target{Capabilities: amqp.Raw(amqp.AppendSymbol(nil, capRouterData))}})
		g.run()
		if got := l.l.Credit(); got != want {
			t.Errorf("linkCapacity %d: credit %d, want %d", configured, got, want)
		}
		for range 6 { // there is no consumer, but an inter-router link gets its credit back on receipt
			l.transfer(&amqp.OutDelivery{Settled: true}, nil)
		}
		g.run()
		if got := l.l.Credit(); got < min(want, 8) || got > want {
			t.Errorf("linkCapacity %d: credit %d after six messages, want about %d", configured, got, want)
		}
	}
}

// TestRouterCreditAfterAborts: a message that another router aborts costs the link no credit, whether none of it had arrived, a
// part, or enough to be forwarded (RT E46, F66).
func TestRouterCreditAfterAborts(t *testing.T) {
	const capacity = 8
	g := newRig(t, func(o *Options) { o.Mode = Interior })
	p := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.Role, o.LinkCapacity = RoleInterRouter, capacity })
	l := p.attach(amqp.RoleSender, amqp.Attach{Target: &amqp.Target{Capabilities: amqp.Raw(amqp.AppendSymbol(nil, capRouterData))}})
	g.run()
	big := bigMessage(2 * streamThreshold)
	for i, n := range []int{100, streamThreshold - 1, len(big)} {
		for round := range 3 * capacity {
			if l.l.Credit() == 0 {
				t.Fatalf("no credit after %d deliveries of %d bytes", round, n)
			}
			x := l.start(&amqp.OutDelivery{Settled: i%2 == 0})
			x.more(big[:n])
			g.run()
			x.abort()
			g.run()
		}
	}
}

// TestAdvertisementIsAppliedBeforeRelay: this router knows of a remote consumer before it relays the update, so the neighbour's
// next message is not released (IR 2.13, RT F58).
func TestAdvertisementIsAppliedBeforeRelay(t *testing.T) {
	g := newRig(t, longHelloMaxAge)
	a, fromA := g.routerPeer("A")
	b, _ := g.routerPeer("B")
	g.awaitRoutesToAB()
	heard, known := false, false
	b.w.hook = func(p []byte) {
		if bytes.Contains(p, []byte("M0fresh")) {
			heard = true
			x := g.r.lookup("M0fresh")
			known = x != nil && x.reachable()
		}
	}
	a.w.hook = func(p []byte) {
		if bytes.Contains(p, []byte("M0fresh")) {
			t.Error("the advertisement was relayed back to its source")
		}
	}
	fromA.transfer(&amqp.OutDelivery{Settled: true}, control.Encode("_topo/0/all/qdrouter.ma",
		&linkstate.MAU{ID: "A", Version: 1, Area: "0", MobileSeq: 1, Add: []string{"M0fresh"}, Delete: []string{}}, "0/A"))
	g.run()
	if !heard || !known {
		t.Errorf("the update was relayed to B: %t; this router knew the consumer by then: %t; want both", heard, known)
	}
}

// TestLongControlMessage: a control message that exceeds a buffer is still relayed on control links, the only ones on which it is
// recognised (IR 2.2, 2.4).
func TestLongControlMessage(t *testing.T) {
	g := newRig(t, longHelloMaxAge)
	_, fromA := g.routerPeer("A")
	b, _ := g.routerPeer("B")
	g.awaitRoutesToAB()
	exist := make([]string, 4000)
	for i := range exist {
		exist[i] = fmt.Sprintf("M0many/%d/%060d", i, i)
	}
	want := control.Encode("amqp:/_topo/0/B/qdrouter.ma", &linkstate.MAU{ID: "A", Version: 1, Area: "0", MobileSeq: 1, Exist: exist}, "0/A")
	if len(want) <= streamThreshold {
		t.Fatalf("the message has only %d bytes, too few for this test", len(want))
	}
	fromA.transfer(&amqp.OutDelivery{Settled: true}, want)
	g.run()
	var came []linkstate.Message
	for _, got := range b.ends[0].got { // its control link
		m, err := control.Decode(got.payload)
		if err != nil {
			t.Fatalf("decoding the %d bytes that B received: %v", len(got.payload), err)
		}
		if u, ok := m.(*linkstate.MAU); ok && len(u.Exist) == len(exist) {
			return
		}
		came = append(came, m)
	}
	t.Errorf("B did not get the addresses on its control link; it got %.400v", came)
}

// TestControlCounts: as in 1.19, the router's control messages are counted at their destination addresses: once as coming from the
// container, and once as transit for each copy. HELLO messages are the exception, because the neighbours count as their receivers
// (MG 7.11).
func TestControlCounts(t *testing.T) {
	g := newRig(t, longHelloMaxAge)
	if n := g.addressInfo("Lqdhello").Subscribers; n != 0 {
		t.Errorf("%d receivers of HELLO without a neighbour, want 0", n)
	}
	a, _ := g.routerPeer("A")
	g.routerPeer("B")
	g.awaitRoutesToAB()
	g.r.callCore(func(co *core) {
		co.sendControl(linkstate.Send{Scope: linkstate.ToNeighbours, Message: &linkstate.Hello{ID: "R"}})
	})
	if x := g.addressInfo("Lqdhello"); x.Subscribers != 2 || x.FromContainer.Load() == 0 || x.Transit.Load() != 0 {
		t.Errorf("qdhello: %d receivers, %d sent, %d through", x.Subscribers, x.FromContainer.Load(), x.Transit.Load())
	}
	if x := g.addressInfo("RA"); x.FromContainer.Load() == 0 || x.Transit.Load() != x.FromContainer.Load() {
		t.Errorf("router A: %d sent, %d in transit", x.FromContainer.Load(), x.Transit.Load())
	}
	if x := g.addressInfo("Tqdrouter"); x.FromContainer.Load() == 0 || x.Transit.Load() < x.FromContainer.Load() {
		t.Errorf("all routers: %d sent, %d in transit", x.FromContainer.Load(), x.Transit.Load())
	}
	a.die()
	eventually(t, "one neighbour less", func() bool { return g.addressInfo("Lqdhello").Subscribers == 1 })
}
