package network

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/rawpeer"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// The routers of this file run in this process, and are connected over TCP.

// Every distribution works from every router of a line, a triangle and a ring, and messages and replies carry the right
// annotations.
func TestNetworkShapes(t *testing.T) {
	t.Parallel()
	shapes := []struct {
		name, topology string
		from, to       string
		trace          []any    // the trace annotation of a message from "from" to "to"
		nearest        []string // the other routers nearest to "from"
	}{
		{"line", "A-B B-C", "A", "C", []any{"0/A", "0/B", "0/C"}, []string{"B"}},
		{"triangle", "A-B B-C C-A", "A", "C", []any{"0/A", "0/C"}, []string{"B", "C"}},
		// B and D are equally near, so the lower id wins (IR 3.2).
		{"ring", "A-B B-C C-D D-A", "A", "C", []any{"0/A", "0/B", "0/C"}, []string{"B", "D"}},
	}
	for _, tt := range shapes {
		t.Run(tt.name, func(t *testing.T) {
			n := testnet.New(t, tt.topology, testnet.Options{Conf: testnet.Distributions, Clients: "    stripAnnotations: no\n"})
			t.Run("multicast", func(t *testing.T) { checkMulticast(n, t) })
			t.Run("closest", func(t *testing.T) { checkClosest(n, t, tt.from, tt.nearest) })
			t.Run("balanced", func(t *testing.T) { checkBalanced(n, t, tt.from) })
			t.Run("annotations", func(t *testing.T) { checkAnnotations(n, t, tt.from, tt.to, tt.trace) })
			t.Run("dynamic reply address", func(t *testing.T) { checkReply(n, t, tt.from, tt.to) })
			t.Run("management of each from each", func(t *testing.T) { checkManagement(n, t) })
		})
	}
}

// Every consumer receives each message once, wherever it was sent (IR 3.4).
func checkMulticast(n *testnet.Network, t *testing.T) {
	const address, count = "multicast/each", 20
	var consumers []*testnet.Consumer
	for _, id := range n.IDs {
		consumers = append(consumers, n.Consumer(t, id, address))
	}
	consumers = append(consumers, n.Consumer(t, n.IDs[0], address))
	for _, id := range n.IDs {
		local := int64(1)
		if id == n.IDs[0] {
			local = 2
		}
		n.WaitAddress(id, address, local, int64(len(n.IDs)-1))
	}
	for _, from := range n.IDs {
		p := n.Producer(t, from, address)
		var receipts []goamqp.SendReceipt
		for i := range count {
			receipts = append(receipts, p.Send(testnet.TextMessage(fmt.Sprintf("%s %d", from, i))))
		}
		for _, c := range consumers {
			for i := range count {
				if got, want := c.Take().Value, fmt.Sprintf("%s %d", from, i); got != want {
					t.Errorf("%s got %q, want %q", c.At, got, want)
				}
			}
		}
		for _, r := range receipts {
			if o := p.Outcome(r); o != "accepted" {
				t.Errorf("outcome %s", o)
			}
		}
	}
	testnet.CheckNothingReceived(t, consumers...)
	for _, c := range consumers {
		c.Close()
	}
	for _, id := range n.IDs {
		n.WaitAddress(id, address, 0, 0)
	}
}

// Closest delivers to a local consumer, or else to the nearest routers in turn (RT F28).
func checkClosest(n *testnet.Network, t *testing.T, from string, nearest []string) {
	const address, count = "closest/x", 12
	consumers := map[string]*testnet.Consumer{}
	for _, id := range n.IDs {
		consumers[id] = n.Consumer(t, id, address)
	}
	n.WaitAddress(from, address, 1, int64(len(n.IDs)-1))
	p := n.Producer(t, from, address)
	for range count {
		p.Send(testnet.TextMessage("here"))
	}
	for range count {
		consumers[from].Take()
	}
	consumers[from].Close()
	n.WaitAddress(from, address, 0, int64(len(n.IDs)-1))
	for range count {
		p.Send(testnet.TextMessage("near"))
	}
	for _, id := range nearest {
		for range count / len(nearest) {
			consumers[id].Take()
		}
	}
	testnet.CheckNothingReceived(t, slices.Collect(maps.Values(without(consumers, from)))...)
	for id, c := range consumers {
		if id != from {
			c.Close()
		}
	}
	n.WaitAddress(from, address, 0, 0)
}

func without[V any](m map[string]V, key string) map[string]V {
	m = maps.Clone(m)
	delete(m, key)
	return m
}

// Balanced reaches every consumer and loses nothing.
func checkBalanced(n *testnet.Network, t *testing.T, from string) {
	const address, count = "balanced/x", 60
	type got struct{ at, body string }
	all := make(chan got, count)
	ctx, cancel := context.WithCancel(t.Context())
	var consumers []*testnet.Consumer
	for _, id := range n.IDs {
		c := n.Consumer(t, id, address)
		consumers = append(consumers, c)
		go func() {
			for {
				m, err := c.R.Receive(ctx, nil)
				if err != nil {
					return
				}
				all <- got{id, fmt.Sprint(m.Value)} // leave it unsettled
			}
		}()
	}
	n.WaitAddress(from, address, 1, int64(len(n.IDs)-1))
	p := n.Producer(t, from, address)
	for i := range count {
		p.Send(testnet.TextMessage(fmt.Sprint(i)))
	}
	share, bodies := map[string]int{}, map[string]int{}
	for range count {
		select {
		case g := <-all:
			share[g.at]++
			bodies[g.body]++
		case <-time.After(testnet.Patience):
			t.Fatalf("have %v of %d messages", share, count)
		}
	}
	if len(bodies) != count || len(share) != len(n.IDs) {
		t.Errorf("%d different messages in shares of %v, want %d, some at each router", len(bodies), share, count)
	}
	cancel()
	for _, c := range consumers {
		c.Close()
	}
	n.WaitAddress(from, address, 0, 0)
}

// The router annotations give the destination, the ingress router and the trace, after the sender's own annotations (RT F80, IR
// 5.2).
func checkAnnotations(n *testnet.Network, t *testing.T, from, to string, trace []any) {
	c := n.Consumer(t, to, "annotated")
	n.WaitRemoteEverywhere("annotated", to)
	p := n.Producer(t, from, "annotated")
	m := testnet.TextMessage("x")
	m.Annotations = goamqp.Annotations{"own": "kept"}
	p.Send(m)
	got := c.Take().Annotations
	want := map[any]string{
		"own": "kept", "x-opt-qd.to": "annotated", "x-opt-qd.ingress": "0/" + from, "x-opt-qd.trace": fmt.Sprint(trace),
	}
	seen := map[any]string{}
	for k, v := range got {
		seen[k] = fmt.Sprint(v)
	}
	if !maps.Equal(seen, want) {
		t.Errorf("annotations %v, want %v", seen, want)
	}
	c.Close()
}

// A dynamic address is known only at its own router. The other routers reach it by the router name that it contains (IR 4.4).
func checkReply(n *testnet.Network, t *testing.T, from, to string) {
	g := n.GoClient(t, to)
	replies := g.Receiver(g.Session(), "", &goamqp.ReceiverOptions{DynamicAddress: true})
	if want := "amqp:/_topo/0/" + to + "/temp."; !strings.HasPrefix(replies.Address(), want) {
		t.Errorf("dynamic address %q, want %s…", replies.Address(), want)
	}
	for name, target := range map[string]string{"named": replies.Address(), "anonymous": ""} {
		p := n.Producer(t, from, target)
		m := testnet.TextMessage(name)
		address := replies.Address()
		m.Properties = &goamqp.MessageProperties{To: &address}
		receipt := p.Send(m)
		c := &testnet.Consumer{G: g, At: to, R: replies}
		if got := c.Take().Value; got != name {
			t.Errorf("got %v, want %s", got, name)
		}
		if o := p.Outcome(receipt); o != "accepted" {
			t.Errorf("%s: outcome %s", name, o)
		}
	}
}

func checkManagement(n *testnet.Network, t *testing.T) {
	for _, from := range n.IDs {
		for _, to := range n.IDs {
			rows, err := rig.Query(t.Context(), n.URL(from), "_topo/0/"+to+"/$management", "router", "id")
			if err != nil || len(rows) != 1 || rows[0]["id"] != to {
				t.Errorf("%s asked through %s: %v, %v", to, from, rows, err)
			}
		}
	}
}

// Outcomes cross two hops unchanged, in both settlement orders. A listener that strips annotations emits none of the routers' own
// (RT F72, F81).
func TestNetworkLine(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "A-B B-C", testnet.Options{Conf: testnet.Distributions + `
listener {
    name: acme
    host: 127.0.0.1
    port: 0
    saslMechanisms: ANONYMOUS
    multiTenant: yes
    policyVhost: acme
}
`})

	t.Run("outcomes", func(t *testing.T) {
		c := n.Consumer(t, "C", "outcomes")
		n.WaitAddress("A", "outcomes", 0, 1)
		p := n.Producer(t, "A", "outcomes")
		tests := []struct {
			name   string
			answer func(m *goamqp.Message) error
			want   goamqp.DeliveryState
		}{
			{"accepted", func(m *goamqp.Message) error { return c.R.AcceptMessage(c.G.Ctx, m) }, &goamqp.StateAccepted{}},
			{"rejected", func(m *goamqp.Message) error {
				return c.R.RejectMessage(c.G.Ctx, m, &goamqp.Error{Condition: "test:no", Description: "not here"})
			}, &goamqp.StateRejected{Error: &goamqp.Error{Condition: "test:no", Description: "not here"}}},
			{"released", func(m *goamqp.Message) error { return c.R.ReleaseMessage(c.G.Ctx, m) }, &goamqp.StateReleased{}},
			{"modified", func(m *goamqp.Message) error {
				return c.R.ModifyMessage(c.G.Ctx, m, &goamqp.ModifyMessageOptions{
					DeliveryFailed: true, UndeliverableHere: true, Annotations: goamqp.Annotations{"why": "later"}})
			}, &goamqp.StateModified{DeliveryFailed: true, UndeliverableHere: true, MessageAnnotations: goamqp.Annotations{"why": "later"}}},
		}
		for _, tt := range tests {
			m := testnet.TextMessage(tt.name)
			m.Annotations = goamqp.Annotations{"own": "kept"}
			receipt := p.Send(m)
			got := c.Next()
			if len(got.Annotations) != 1 || got.Annotations["own"] != "kept" {
				t.Errorf("annotations %v, want only the sender's", got.Annotations)
			}
			p.G.Must(tt.answer(got))
			state, _ := p.G.OutcomeOf(receipt)
			if g, w := fmt.Sprintf("%T %+v", state, showState(state)), fmt.Sprintf("%T %+v", tt.want, showState(tt.want)); g != w {
				t.Errorf("outcome %s, want %s", g, w)
			}
		}
		c.Close()
		n.WaitAddress("A", "outcomes", 0, 0)
	})

	// CFG U1 to U3: a tenant has its own addresses on each router. Other clients see them prefixed with the tenant's name.
	t.Run("tenants", func(t *testing.T) {
		tenant := func(id string) *testnet.GoClient {
			g := n.GoClient(t, id)
			g.URL = "amqp://" + n.Nodes[id].Addr("acme").String()
			return g
		}
		a, b, to := tenant("A"), tenant("C"), "out"
		outside, inside := n.Consumer(t, "C", "acme/out"), &testnet.Consumer{G: b, At: "C", R: b.Receiver(b.Session(), "in", nil)}
		n.WaitAddress("A", "acme/out", 0, 1)
		n.WaitAddress("A", "acme/in", 0, 1)
		session := a.Session()
		for _, p := range []*testnet.Producer{{G: a, S: a.Sender(session, to)}, {G: a, S: a.Sender(session, "")}} {
			p.Send(&goamqp.Message{Properties: &goamqp.MessageProperties{To: &to}, Value: "x"})
			outside.Take()
		}
		for _, p := range []*testnet.Producer{{G: a, S: a.Sender(session, "in")}, n.Producer(t, "A", "acme/in")} {
			p.Send(testnet.TextMessage("x"))
			inside.Take()
		}
		outside.Close()
		inside.Close()
	})

	t.Run("settled", func(t *testing.T) {
		c := n.Consumer(t, "C", "settled")
		n.WaitAddress("A", "settled", 0, 1)
		p := n.Producer(t, "A", "settled")
		for i := range 100 {
			p.G.Must(p.S.Send(p.G.Ctx, testnet.TextMessage(fmt.Sprint(i)), &goamqp.SendOptions{Settled: true}))
		}
		for i := range 100 {
			if got := c.Next().Value; got != fmt.Sprint(i) {
				t.Fatalf("got %v, want %d", got, i)
			}
		}
		c.Close()
	})

	// RT E44, E47: credit follows consumers at other routers too.
	t.Run("credit follows remote consumers", func(t *testing.T) {
		p := n.RawPeer(t, n.URL("A"))
		l := p.Sender("remote/credit")
		n.WaitAddress("A", "remote/credit", 0, 0)
		c := n.Consumer(t, "C", "remote/credit")
		l.AwaitCredit(250)
		c.Close()
		n.WaitAddress("A", "remote/credit", 0, 0)
		id := l.Send(rawpeer.Message("nobody"), false)
		if got := p.Outcomes(id)[id]; got != "released" {
			t.Errorf("outcome without consumers %s, want released", got)
		}
	})

	// RT F89, IR 1.5.
	t.Run("priorities take their own links", func(t *testing.T) {
		c := n.Consumer(t, "C", "priorities")
		n.WaitAddress("A", "priorities", 0, 1)
		before := sentByPriority(n)
		p := n.Producer(t, "A", "priorities")
		want := map[int64]int64{0: 3, 4: 2, 7: 2, 9: 1}
		for priority, count := range want {
			for i := range count {
				m := testnet.TextMessage("x")
				if priority != 4 || i == 0 {
					m.Header = &goamqp.MessageHeader{Priority: uint8(priority)}
				}
				p.Send(m)
				c.Take()
			}
		}
		for priority := range int64(10) {
			if got := sentByPriority(n)[priority] - before[priority]; got != want[priority] {
				t.Errorf("%d messages used the link of priority %d, want %d", got, priority, want[priority])
			}
		}
		c.Close()
	})

	// RT F60, IR 1.8: a stream uses its own link at every hop.
	t.Run("a stream blocks no other message", func(t *testing.T) {
		out := n.RawPeer(t, n.URL("C"))
		slow, fast := out.Receiver("streams", 1), n.Consumer(t, "C", "streams/small")
		n.WaitAddress("A", "streams", 0, 1)
		n.WaitAddress("A", "streams/small", 0, 1)
		in := n.RawPeer(t, n.URL("A"))
		l := in.Sender("streams")
		l.AwaitCredit(250)
		marked := amqp.Message{MessageAnnotations: amqp.Map{{Key: amqp.Symbol("x-opt-qd.stream"), Value: int32(1)}}, Body: strings.Repeat("s", 1<<20)}
		frames, id := l.EncodeParts(rawpeer.Split(marked.Append(nil), 16000), nil)
		for _, f := range frames[:len(frames)/2] {
			in.Write(f)
		}
		slow.NextTransfer() // it has started to arrive two routers away
		p := n.Producer(t, "A", "streams/small")
		for i := range 50 {
			receipt := p.Send(testnet.TextMessage(fmt.Sprint(i)))
			if got := fast.Take().Value; got != fmt.Sprint(i) {
				t.Errorf("got %v, want %d", got, i)
			}
			if o := p.Outcome(receipt); o != "accepted" {
				t.Errorf("outcome %s", o)
			}
		}
		for _, f := range frames[len(frames)/2:] {
			in.Write(f)
		}
		for slow.NextTransfer().Body.(*amqp.Transfer).More {
		}
		slow.Dispose(0, 0, true, amqp.StateAccepted)
		if got := in.Outcomes(id)[id]; got != "accepted" {
			t.Errorf("outcome of the stream %s", got)
		}
		fast.Close()
	})

	t.Run("1 MB messages arrive whole", func(t *testing.T) {
		c := n.Consumer(t, "C", "large")
		n.WaitAddress("A", "large", 0, 1)
		p := n.Producer(t, "A", "large")
		body := strings.Repeat("0123456789abcdef", 1<<16)
		var receipts []goamqp.SendReceipt
		for range 8 {
			receipts = append(receipts, p.Send(testnet.TextMessage(body)))
		}
		for range receipts {
			if got := c.Take().Value; got != body {
				t.Error("a large message was changed")
			}
		}
		for _, r := range receipts {
			if o := p.Outcome(r); o != "accepted" {
				t.Errorf("outcome %s", o)
			}
		}
		c.Close()
	})
}

// showState returns the contents of a state, without pointers.
func showState(s goamqp.DeliveryState) any {
	switch s := s.(type) {
	case *goamqp.StateRejected:
		return fmt.Sprintf("%s %s", s.Error.Condition, s.Error.Description)
	case *goamqp.StateModified:
		return fmt.Sprintf("%t %t %v", s.DeliveryFailed, s.UndeliverableHere, s.MessageAnnotations)
	}
	return ""
}

// sentByPriority counts the deliveries that router A has sent to other routers, by link priority.
func sentByPriority(n *testnet.Network) map[int64]int64 {
	n.T.Helper()
	sent := map[int64]int64{}
	for _, row := range n.Query("A", "router.link", "linkType", "linkDir", "priority", "deliveryCount") {
		if row["linkType"] == "inter-router" && row["linkDir"] == "out" {
			sent[rig.Number(row["priority"])] += rig.Number(row["deliveryCount"])
		}
	}
	return sent
}

// A remote consumer's load is weighted by the cost of the path to it (RT F22).
func TestNetworkBalancesByCost(t *testing.T) {
	n := testnet.New(t, "A-B:5", testnet.Options{})
	near, far := n.Consumer(t, "A", "cost"), n.Consumer(t, "B", "cost")
	n.WaitAddress("A", "cost", 1, 1)
	p := n.Producer(t, "A", "cost")
	here, there := 0, 0
	for i := range 25 {
		p.Send(testnet.TextMessage(fmt.Sprint(i)))
		// Send one at a time, because each choice depends on the previous ones.
		if c := nextReceiver(t, near, far); c == near {
			here++
		} else {
			there++
		}
		if i == 4 && there != 0 {
			t.Errorf("%d of the first five messages went over the connection of cost 5, want 0", there)
		}
	}
	if d := here - there; d < 4 || d > 6 {
		t.Errorf("%d messages stayed local and %d went to the remote consumer, want about 5 more local ones", here, there)
	}
}

// nextReceiver waits until one of the consumers gets a message, and returns that consumer. The message stays unsettled.
func nextReceiver(t *testing.T, consumers ...*testnet.Consumer) *testnet.Consumer {
	t.Helper()
	deadline := time.Now().Add(testnet.Patience)
	for time.Now().Before(deadline) {
		for _, c := range consumers {
			if m := c.R.Prefetched(); m != nil {
				return c
			}
		}
		time.Sleep(time.Millisecond)
	}
	t.Fatal("no consumer got the message")
	return nil
}

// IR 3.3, with the example given there, and 2.18.
func TestNetworkRingShowsItsPaths(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "A-B B-C C-D D-A", testnet.Options{})
	want := map[string]string{
		"A": "(self) <nil> []", "B": "<nil> 1 [D]", "C": "B 2 []", "D": "<nil> 1 [B]",
	}
	var got map[string]string
	rig.Eventually(t, testnet.Patience, func() bool {
		got = map[string]string{}
		for _, row := range n.Query("A", "router.node", "id", "nextHop", "cost", "validOrigins") {
			got[fmt.Sprint(row["id"])] = fmt.Sprintf("%v %v %v", row["nextHop"], row["cost"], row["validOrigins"])
		}
		return maps.Equal(got, want)
	}, func() string { return fmt.Sprintf("router A has the paths %v, want %v", got, want) })
}

// When a connection fails, its sent but unsettled messages are returned as modified, unsent ones are released, and the route
// recovers (RT 2.9, IR 1.11).
func TestNetworkConnectionLoss(t *testing.T) {
	t.Parallel()
	const senders, count = 17, 1000 // more than the credit between routers
	n := testnet.New(t, "A-B", testnet.Options{Clients: "    linkCapacity: 1000\n"})
	c := n.Consumer(t, "B", "loss")
	n.WaitAddress("A", "loss", 0, 1)

	p := n.Producer(t, "A", "loss")
	var receipts []goamqp.SendReceipt
	for range 5 {
		receipts = append(receipts, p.Send(testnet.TextMessage("in doubt")))
	}
	for range receipts {
		c.Next()
	}
	c.AcceptAll()
	n.Relays["A-B"].Sever()
	for _, r := range receipts {
		state, _ := p.G.OutcomeOf(r)
		if m, ok := state.(*goamqp.StateModified); !ok || !m.DeliveryFailed {
			t.Errorf("outcome %T %+v, want modified with delivery-failed", state, state)
		}
	}
	n.WaitRoutes("A")
	n.Relays["A-B"].Restore()
	n.WaitRoutes("A", "B")
	n.WaitAddress("A", "loss", 0, 1)
	if got := p.SendAccepted(1); got["released"]+got["accepted"] == 0 || len(got) > 2 {
		t.Errorf("outcomes %v", got)
	}

	// Stall the connection, so that B grants no more credit and some messages stay at A.
	n.Relays["A-B"].Stall()
	var ps []*rawpeer.Peer
	var first []uint32
	for range senders {
		p := n.RawPeer(t, n.URL("A"))
		l := p.Sender("loss")
		l.AwaitCredit(count)
		var bodies [][]byte
		for i := range count {
			bodies = append(bodies, rawpeer.Message(fmt.Sprint(i)))
		}
		first = append(first, l.SendAll(bodies, false))
		p.Barrier()
		ps = append(ps, p)
	}
	n.Relays["A-B"].Sever()
	sum := map[string]int{}
	for i, p := range ps {
		for name, k := range p.CountOutcomes(first[i], count) {
			name, how, _ := strings.Cut(name, " ")
			if name == "modified" && !strings.Contains(how, "failed=true") {
				t.Errorf("%d modified %s, want delivery-failed", k, how)
			}
			sum[name] += k
		}
	}
	t.Logf("outcomes %v", sum)
	if sum["modified"]+sum["released"] != senders*count || sum["modified"] == 0 || sum["released"] == 0 {
		t.Errorf("outcomes %v of %d messages, want some modified and the others released", sum, senders*count)
	}
}

// A restarted router is a new instance: its old addresses are forgotten and its new ones are learned (IR 2.11).
func TestNetworkRestart(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "A-B B-C", testnet.Options{})
	n.Consumer(t, "B", "before")
	stays := n.Consumer(t, "C", "stays")
	n.WaitAddress("A", "before", 0, 1)
	n.WaitAddress("A", "stays", 0, 1)
	p := n.Producer(t, "A", "stays")
	n.Stop("B")
	n.WaitRoutes("A")
	n.Start("B")
	n.WaitRoutes("A", "B", "C")
	n.WaitAddress("A", "stays", 0, 1)
	n.WaitAddress("A", "before", 0, 0)
	stays.AcceptAll()
	if got := p.SendAccepted(10); got["modified"]+got["rejected"] > 0 {
		t.Errorf("outcomes %v", got)
	}
	n.Consumer(t, "B", "after")
	n.WaitAddress("A", "after", 0, 1)
	n.WaitAddress("C", "after", 0, 1)
}

// A router that restarts within the same second is still a new instance, and its neighbour forgets its old addresses.
func TestNetworkRestartAtOnce(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "A-B", testnet.Options{})
	instance := func(at string) (instance int64) {
		for _, row := range n.Query(at, "router.node", "id", "instance") {
			if row["id"] == "B" {
				instance = rig.Number(row["instance"])
			}
		}
		return instance
	}
	for round := range 2 {
		address := fmt.Sprint("life/", round)
		n.Consumer(t, "B", address)
		n.WaitAddress("A", address, 0, 1)
		was := instance("B")
		n.Stop("B")
		n.Start("B")
		if now := instance("B"); now == was {
			t.Fatalf("B has the instance %d again", was)
		}
		rig.Eventually(t, testnet.Patience, func() bool { return instance("A") == instance("B") },
			func() string { return fmt.Sprintf("A has instance %d of B, B has %d", instance("A"), instance("B")) })
		n.WaitAddress("A", address, 0, 0)
		n.WaitRoutes("A", "B")
	}
}

// Of two connections between a pair of routers, one is used. Traffic survives the loss of either (IR 1.11).
func TestNetworkParallelConnections(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "A-B A-B'", testnet.Options{})
	c := n.Consumer(t, "B", "parallel")
	n.WaitAddress("A", "parallel", 0, 1)
	p := n.Producer(t, "A", "parallel")
	c.AcceptAll()
	pass := func() {
		t.Helper()
		if sent := p.SendAccepted(20); sent["rejected"] > 0 || sent["modified"] > 1 {
			t.Errorf("outcomes %v", sent)
		}
	}
	pass()
	for _, cut := range []string{"A-B", "A-B'"} {
		n.Relays[cut].Sever()
		waitConnections(n, 2)
		n.WaitAddress("A", "parallel", 0, 1)
		pass()
		n.Relays[cut].Restore()
		waitConnections(n, 3)
		pass()
	}
}

// waitConnections waits until router A has k-1 inter-router connections.
func waitConnections(n *testnet.Network, k int) {
	n.T.Helper()
	got := 0
	rig.Eventually(n.T, testnet.Patience, func() bool {
		got = 1
		for _, row := range n.Query("A", "connection", "role") {
			if row["role"] == "inter-router" {
				got++
			}
		}
		return got == k
	}, func() string { return fmt.Sprintf("router A has %d connections to routers, want %d", got-1, k-1) })
}

// A router's connection to itself creates no route and does no harm (IR 1.11).
func TestNetworkConnectionToOneself(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "A-A A-B", testnet.Options{Conf: testnet.Distributions})
	for _, address := range []string{"self", "multicast/self"} {
		c := n.Consumer(t, "B", address)
		local := n.Consumer(t, "A", "multicast/self")
		n.WaitAddress("A", address, map[string]int64{"self": 0, "multicast/self": 1}[address], 1)
		p := n.Producer(t, "A", address)
		for range 10 {
			p.Send(testnet.TextMessage("x"))
			c.Take()
			if address == "multicast/self" {
				local.Take()
			}
		}
		testnet.CheckNothingReceived(t, c, local)
		c.Close()
		local.Close()
		n.WaitAddress("A", "multicast/self", 0, 0)
	}
	rows := n.Query("A", "router.node", "id")
	if len(rows) != 2 {
		t.Errorf("router A knows %v, want itself and B", rows)
	}
}

// Links and connections of the wrong role (IR 1.9).
func TestNetworkWrongRoles(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "A-B", testnet.Options{})

	t.Run("a router's link on a client's connection", func(t *testing.T) {
		for _, capability := range []amqp.Symbol{"qd.router", "qd.router-data"} {
			p := n.RawPeer(t, n.URL("A"))
			l := p.AttachSender(0, &amqp.Attach{Target: &amqp.Target{Capabilities: amqp.Raw(amqp.AppendValue(nil, capability))}})
			l.ExpectRefusal("qd:forbidden", "Connectivity to the node is forbidden")
		}
	})
	t.Run("a client's link on a router's connection", func(t *testing.T) {
		p := n.RawPeer(t, n.Nodes["A"].AddrOf("routers"))
		p.Sender("x").ExpectRefusal("qd:connection-role", "Link attach forbidden on inter-router connection")
	})
	t.Run("a router on a listener for clients", func(t *testing.T) {
		host, port, err := net.SplitHostPort(strings.TrimPrefix(n.URL("B"), "amqp://"))
		if err != nil {
			t.Fatal(err)
		}
		one := testnet.New(t, "X-Y", testnet.Options{PerRouter: map[string]string{"X": fmt.Sprintf(
			"connector {\n    name: wrong\n    host: %s\n    port: %s\n    role: inter-router\n}\n", host, port)}})
		for id, want := range map[string]int{"X": 2, "Y": 2} {
			if rows := one.Query(id, "router.node", "id"); len(rows) != want {
				t.Errorf("router %s knows %v", id, rows)
			}
		}
		if rows := n.Query("B", "router.node", "id"); len(rows) != 2 {
			t.Errorf("router B knows %v", rows)
		}
	})
}
