package router

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/router/internal/annotation"
	"qdrouter/router/internal/control"
	"qdrouter/router/linkstate"
)

// TestStreamWithoutSections: as in 1.19, data without message sections is forwarded if it is long enough to be streamed, and is
// aborted when its sender disconnects.
func TestStreamWithoutSections(t *testing.T) {
	g := newRig(t, nil)
	from, to := g.peer(nil), g.peer(nil)
	rcv := to.receiver("q", 10)
	snd := from.sender("q")
	st := snd.start(&amqp.OutDelivery{})
	st.more(bytes.Repeat([]byte("0123456789"), 20000))
	g.run()
	snd.close()
	if len(rcv.got) != 1 || !rcv.got[0].aborted || rcv.got[0].payload[0] != '0' {
		t.Fatalf("the receiver got %+v", rcv.got)
	}
}

// TestBalancedWeighsCosts: of many messages in one read, the number that stay local is exactly the cost of the route to the remote
// consumer (RT F22).
func TestBalancedWeighsCosts(t *testing.T) {
	r := &Router{}
	const cost = 10
	c := new(Conn)
	local, away := &outLink{link: link{conn: c}, capacity: 250}, &outLink{link: link{conn: c}, capacity: 250}
	via := &neighbour{}
	via.data[0].Store(away)
	n := &node{id: "B", index: 1}
	n.route.Store(&nodeRoute{via: via, cost: cost, origins: linkstate.Set{1}})
	a := newEntry("", Balanced)
	f := &forwarding{outs: consumerSet{}.with(local), remotes: []*node{n}}
	m := &message{in: &inLink{inRead: 100}}
	for range 100 {
		out, track := r.chooseBalanced(m, a, f)
		out.load.Add(1)
		if track != nil {
			track.Add(1)
		}
	}
	if l, o := local.load.Load(), away.load.Load(); l != 55 || o != 45 {
		t.Errorf("%d stayed and %d left, want 55 and 45", l, o)
	}
}

// TestTransitOutstanding: deliveries in flight to other routers are reported by next-hop index, and the list is omitted if there
// are none. Otherwise the reply for a large table would be truncated.
func TestTransitOutstanding(t *testing.T) {
	a := &addressEntry{}
	want := func(byRouter []int64, sum int64) {
		t.Helper()
		if got, n := a.transitOutstanding(); !slices.Equal(got, byRouter) || (got == nil) != (byRouter == nil) || n != sum {
			t.Errorf("in flight %v, in total %d; want %v, %d", got, n, byRouter, sum)
		}
	}
	want(nil, 0)
	for i, n := range []int64{5, 0, 7, 0} {
		via := &neighbour{}
		via.index.Store(int32(i + 1))
		a.inFlightTo(via).Store(n)
	}
	want([]int64{0, 5, 0, 7}, 12)
}

// TestDuplicateMulticast: a multicast is accepted only from the neighbour on the shortest path from its origin, and never if it has
// already passed this router (IR 3.4, 5.6).
func TestDuplicateMulticast(t *testing.T) {
	r := &Router{node: "0/C"}
	near := func(id string) *neighbour {
		n := &neighbour{}
		n.id.Store(&id)
		return n
	}
	nodes := knownNodes{}
	for i, id := range []string{"A", "B"} {
		n := &node{id: id, index: i + 1}
		n.route.Store(&nodeRoute{info: linkstate.Node{Inbound: n.index}})
		nodes[id] = n
	}
	r.nodesView.Store(&nodes)
	trace := func(entries ...string) (l amqp.Raw) {
		list := amqp.List{}
		for _, e := range entries {
			list = append(list, e)
		}
		return amqp.AppendValue(nil, list)
	}
	tests := []struct {
		name    string
		dist    Distribution
		near    *neighbour
		control bool
		ingress string
		trace   []string
		want    bool
	}{
		{"from its origin", Multicast, near("A"), false, "0/A", []string{"0/A"}, false},
		{"over another path", Multicast, near("B"), false, "0/A", []string{"0/A", "0/B"}, true},
		{"balanced", Balanced, near("B"), false, "0/A", []string{"0/A", "0/B"}, false},
		{"control", Multicast, near("B"), true, "0/A", []string{"0/A", "0/B"}, false},
		{"unknown origin", Multicast, near("B"), false, "0/X", []string{"0/X", "0/B"}, false},
		{"unknown neighbour", Multicast, &neighbour{}, false, "0/A", []string{"0/A", "0/B"}, false},
		{"already passed this router", Multicast, near("A"), false, "0/A", []string{"0/A", "0/C", "0/A"}, true},
		{"from a client", Multicast, nil, false, "0/A", []string{"0/A", "0/B"}, false},
	}
	for _, tt := range tests {
		m := &message{in: &inLink{link: link{neighbour: tt.near}, control: tt.control}}
		m.notes = annotation.Section{Ingress: []byte(tt.ingress), HasIngress: true, Trace: trace(tt.trace...), Hops: len(tt.trace)}
		a := newEntry("", tt.dist)
		if got := r.isDuplicate(m, a); got != tt.want {
			t.Errorf("%s: %v", tt.name, got)
		}
		store := &addressEntry{}
		store.fwd.Store(&forwarding{outs: consumerSet{}.with(&outLink{})})
		m.in.conn, m.to, m.fwd = &Conn{r: r}, a, &forwarding{fallback: &hop{addr: store}}
		if got := m.usableFallback() == nil; got != tt.want { // nor is it stored
			t.Errorf("%s: excluded from the fallback: %v", tt.name, got)
		}
	}
}

// TestStreamLinks: a stream to another router gets its own link. For a balanced address the router must offer streaming links;
// otherwise the stream uses the data link of its priority (IR 1.8).
func TestStreamLinks(t *testing.T) {
	for _, tt := range []struct {
		name    string
		offered []amqp.Symbol
		address string
		hint    linkstate.Treatment
		links   int // that this router attaches
	}{
		{"balanced, offered", []amqp.Symbol{"ANONYMOUS-RELAY", "qd.streaming-links"}, "q", linkstate.TreatBalanced, 1},
		{"balanced, offered as the only one", []amqp.Symbol{"qd.streaming-links"}, "q", linkstate.TreatBalanced, 1},
		{"balanced, not offered", nil, "q", linkstate.TreatBalanced, 0},
		{"closest, not offered", nil, "c", linkstate.TreatClosest, 1},
		{"multicast, not offered", nil, "m", linkstate.TreatMulticast, 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			g := newRig(t, longHelloMaxAge)
			a, fromA := g.routerPeerOffering("A", tt.offered)
			caps := amqp.Raw(amqp.AppendSymbol(nil, capRouterData))
			data := a.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Capabilities: caps}})
			data.l.Grant(10)
			g.run()
			fromA.transfer(&amqp.OutDelivery{Settled: true}, control.Encode("_topo/0/all/qdrouter.ma", &linkstate.MAU{ID: "A", Version: 1,
				Area: "0", MobileSeq: 1, Add: []string{"M0" + tt.address}, Treatments: []linkstate.Treatment{tt.hint}, Delete: []string{}}, "0/A"))
			g.run()
			g.peer(nil).sender(tt.address).start(&amqp.OutDelivery{}).more(plain(strings.Repeat("x", 2*streamThreshold)))
			g.run()
			if len(a.routerLinks) != tt.links || len(data.got) != 1-tt.links {
				t.Errorf("%d links attached, %d deliveries on the data link, want %d and %d", len(a.routerLinks), len(data.got), tt.links, 1-tt.links)
			}
		})
	}
}

// The large messages of the router itself share one streaming link (RT F60).
func TestOwnLargeMessageUsesAStreamLink(t *testing.T) {
	g := newRig(t, longHelloMaxAge)
	a, _ := g.routerPeerOffering("A", []amqp.Symbol{capStreaming})
	data := a.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Capabilities: amqp.Raw(amqp.AppendSymbol(nil, capRouterData))}})
	data.l.Grant(10)
	eventually(t, "a route to A", func() bool {
		g.r.Send("_topo/0/A/reply", plain("small"))
		g.run()
		return len(data.got) > 0
	})
	small := len(data.got)
	a.onAttach = echo
	for range 3 {
		g.r.Send("_topo/0/A/reply", bigMessage(2*streamThreshold))
		g.run()
	}
	if len(a.routerLinks) != 1 {
		t.Fatalf("%d streaming links are attached, want 1", len(a.routerLinks))
	}
	a.routerLinks[0].l.Grant(3)
	g.run()
	if n := len(a.routerLinks[0].got); n != 3 || len(data.got) != small {
		t.Errorf("%d large messages on the streaming link and %d on the data link, want 3 and 0", n, len(data.got)-small)
	}
}
