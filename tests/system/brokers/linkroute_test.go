package brokers

import (
	"bytes"
	"fmt"
	"net"
	"runtime"
	"slices"
	"testing"
	"time"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/rawpeer"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// brokerRoutes routes the prefix "lr" and coordinator links to a broker, and the prefix "dead" to a connection that does not exist.
var brokerRoutes = []string{"lr in broker", "lr out broker", "dead in none", "dead out none", "$coordinator in broker"}

// routeNetwork starts two routers and a broker behind B, with brokerRoutes.
func routeNetwork(t testing.TB) (*testnet.Network, *testnet.Broker) {
	t.Helper()
	b, conf := testnet.BrokerWithRoutes(t, "lr", brokerRoutes...)
	n := testnet.New(t, "A-B", testnet.Options{PerRouter: map[string]string{"B": conf}})
	n.WaitRoute("A", "Clr", "Dlr", "C$coordinator")
	return n, b
}

// scriptedRouteNetwork is like routeNetwork, but the test scripts the broker.
func scriptedRouteNetwork(t *testing.T) (*testnet.Network, *rawpeer.Peer) {
	t.Helper()
	n := testnet.New(t, "A-B", testnet.Options{PerRouter: map[string]string{"B": rig.ListenerSection("broker", "route-container") + testnet.LinkRouteSections(brokerRoutes...)}})
	b := n.RawPeer(t, n.Nodes["B"].Addr("broker").String())
	n.WaitRoute("A", "Clr", "Dlr", "C$coordinator")
	return n, b
}

func encoded(v any) amqp.Raw { return amqp.AppendValue(nil, v) }

// RT L8, L9, L11: after two hops, every field of both termini reaches the broker byte for byte, and every field of its reply
// reaches the client.
func TestTerminiOfRoutedLinks(t *testing.T) {
	t.Parallel()
	filter := encoded(amqp.Map{{Key: amqp.Symbol("s"), Value: amqp.Described{Descriptor: amqp.Symbol("x:filter"), Value: amqp.List{int32(1), "two"}}}})
	theirs := &amqp.Source{
		Address: amqp.Some("lr.theirs"), Durable: amqp.Some(uint32(1)), ExpiryPolicy: "connection-close", Timeout: amqp.Some(uint32(3)),
		DistributionMode: "move", Filter: filter, Outcomes: encoded([]amqp.Symbol{"amqp:accepted:list"}), Capabilities: encoded([]amqp.Symbol{"a", "b"}),
	}
	theirTarget := &amqp.Target{
		Address: amqp.Some("lr.there"), Durable: amqp.Some(uint32(2)), ExpiryPolicy: "never", Timeout: amqp.Some(uint32(4)), Capabilities: encoded(amqp.Symbol("one")),
	}
	n, b := scriptedRouteNetwork(t)
	p := n.RawPeer(t, n.URL("A"))
	source := &amqp.Source{
		Address: amqp.Some("lr.s"), Durable: amqp.Some(uint32(2)), ExpiryPolicy: "never", Timeout: amqp.Some(uint32(70000)),
		DistributionMode: "copy", Filter: filter, DefaultOutcome: amqp.AppendModified(nil, true, true, nil),
		Outcomes: encoded([]amqp.Symbol{"amqp:accepted:list", "amqp:released:list"}), Capabilities: encoded([]amqp.Symbol{"queue", "shared"}),
	}
	target := &amqp.Target{
		Address: amqp.Some("lr.t"), Durable: amqp.Some(uint32(1)), ExpiryPolicy: "link-detach", Timeout: amqp.Some(uint32(5)), Capabilities: encoded([]amqp.Symbol{"topic"}),
	}
	for _, role := range []amqp.Role{amqp.RoleSender, amqp.RoleReceiver} {
		a := &amqp.Attach{Name: fmt.Sprint("full ", role), Role: role, Source: source, Target: target, Properties: encoded(amqp.Map{{Key: amqp.Symbol("p"), Value: true}})}
		finish := startAttach(p, a)
		far, came := answerAttach(b, 0, func(reply *amqp.Attach) { reply.Source, reply.Target = theirs, theirTarget })
		l := finish()
		if far.Name != a.Name+"@raw" {
			t.Errorf("%v: the link is named %q", role, far.Name)
		}
		if want := target.Append(source.Append(nil)); !bytes.Contains(came, want) || !bytes.Equal(far.Attach.Properties, a.Properties) {
			t.Errorf("%v: the attach is\n%x, want the termini\n%x and the properties %x", role, came, want, a.Properties)
		}
		if got, want := l.Attach.Source.Append(nil), theirs.Append(nil); role == amqp.RoleReceiver && !bytes.Equal(got, want) {
			t.Errorf("%v: the client was answered with source\n%x, want\n%x", role, got, want)
		}
		if got, want := l.Attach.Target.Append(nil), theirTarget.Append(nil); role == amqp.RoleSender && !bytes.Equal(got, want) {
			t.Errorf("%v: the client was answered with target\n%x, want\n%x", role, got, want)
		}
	}
	coordinator := &amqp.Coordinator{Capabilities: encoded([]amqp.Symbol{"amqp:local-transactions", "amqp:multi-txns-per-ssn"})}
	finish := startAttach(p, &amqp.Attach{Name: "c", Role: amqp.RoleSender, Source: &amqp.Source{}, Coordinator: coordinator})
	if _, came := answerAttach(b, 0, nil); !bytes.Contains(came, coordinator.Append(nil)) {
		t.Errorf("the attach is\n%x, want the coordinator\n%x", came, coordinator.Append(nil))
	}
	finish()
	p.Close()
}

// FC U08 d and e: a refused attach by a link route, on A and on B.
func TestU08OfLinkRoutes(t *testing.T) {
	t.Parallel()
	fault := &amqp.Error{Condition: "broker:no", Description: "not today", Info: encoded(amqp.Map{{Key: amqp.Symbol("k"), Value: "v"}})}
	n, b := scriptedRouteNetwork(t)
	p := n.RawPeer(t, n.URL("B"))
	refused := func(name string, role amqp.Role) *rawpeer.Link {
		finish := startAttach(p, attachTo("lr.x", name, role))
		far, _ := answerAttach(b, 0, func(reply *amqp.Attach) {
			if role == amqp.RoleSender {
				reply.Target = nil
			} else {
				reply.Source = nil
			}
		})
		b.Send(far.Channel, &amqp.Detach{Handle: far.Handle, Closed: true, Error: fault})
		return finish()
	}
	check := func(what string, l *rawpeer.Link, want *amqp.Error) {
		t.Helper()
		if l.Role == amqp.RoleReceiver && (l.Attach.Source != nil || l.Attach.Target == nil) || l.Role == amqp.RoleSender && (l.Attach.Target != nil || l.Attach.Source == nil) {
			t.Errorf("%s: the attach has %+v and %+v", what, l.Attach.Source, l.Attach.Target)
		}
		d := l.TakeDetach()
		if !d.Closed || d.Error == nil || d.Error.Condition != want.Condition || d.Error.Description != want.Description || !bytes.Equal(d.Error.Info, want.Info) {
			t.Errorf("%s: detached with %+v, want %+v", what, d.Error, want)
		}
		finish := startAttach(p, attachTo("lr.good", "after "+what, amqp.RoleReceiver))
		answerAttach(b, 0, nil)
		if finish().Attach.Source == nil {
			t.Errorf("%s: the next link is refused too", what)
		}
	}
	noRoute := &amqp.Error{Condition: "qd:no-route-to-dest", Description: "No route to the destination node"}
	check("d, receiver", p.Receiver("dead.x", 0), noRoute)
	check("d, sender", p.Sender("dead.x"), noRoute)
	for _, id := range []string{"B", "A"} {
		p = n.RawPeer(t, n.URL(id))
		check("e, receiver at "+id, refused("refused 1"+id, amqp.RoleReceiver), fault)
		check("e, sender at "+id, refused("refused 2"+id, amqp.RoleSender), fault)
	}
}

// RT L37: a client that attaches while the broker is down does not wait forever, even at a router that learned the link route from
// another router.
func TestAttachWhileBrokerIsDown(t *testing.T) {
	t.Parallel()
	n, b := routeNetwork(t)
	b.Disconnect()
	testnet.WaitUntil(t, "A to learn that the broker is down", func() bool {
		return !slices.ContainsFunc(n.Query("A", "router.address", "key"), func(a map[string]any) bool { return a["key"] == "Clr" })
	})
	p := n.RawPeer(t, n.URL("A"))
	l := p.Sender("lr.x")
	b.Listen()
	d := p.Take("a detach", func(f rawpeer.Frame) bool { d, ok := f.Body.(*amqp.Detach); return ok && d.Handle == l.Attach.Handle }).Body.(*amqp.Detach)
	if !d.Closed || d.Error == nil || d.Error.Condition != amqp.ErrCondDetachForced {
		t.Errorf("got the detach %+v, %v", d, d.Error)
	}
	p.Sender("lr.x").AwaitCredit(100)
}

// RT L9, G: the broker evaluates a selector, which passes through two hops.
func TestSelectorThroughLinkRoute(t *testing.T) {
	t.Parallel()
	n, b := routeNetwork(t)
	put := b.Sender("lr.q")
	for i := range 6 {
		put(&goamqp.Message{ApplicationProperties: map[string]any{"colour": []string{"red", "blue"}[i%2]}, Value: fmt.Sprint(i)})
	}
	p := n.RawPeer(t, n.URL("A"))
	filter := encoded(amqp.Map{{Key: amqp.Symbol("selector"), Value: amqp.Described{Descriptor: amqp.Symbol("apache.org:selector-filter:string"), Value: "colour = 'blue'"}}})
	l := p.AttachReceiver(0, &amqp.Attach{Source: &amqp.Source{Address: amqp.Some("lr.q"), Filter: filter}}, 10)
	if got := l.ReceiveBodies(3); !slices.Equal(got, []string{"1", "3", "5"}) {
		t.Errorf("received %q", got)
	}
	if !bytes.Equal(l.Attach.Source.Filter, filter) {
		t.Errorf("the filter in force is %x", l.Attach.Source.Filter)
	}
	p.Barrier()
	if k := l.PendingTransfers(); k != 0 {
		t.Errorf("%d more messages arrived, want none", k)
	}
}

// RT L29, E36: transactions through link routes. Declare works, messages are visible after a commit but not after a rollback, and
// acknowledgements can be transactional.
func TestTransactionsThroughLinkRoutes(t *testing.T) {
	t.Parallel()
	n, b := routeNetwork(t)
	p := n.RawPeer(t, n.URL("A"))
	control := p.AttachLink(0, &amqp.Attach{Name: "control", Role: amqp.RoleSender, Source: &amqp.Source{}, InitialDeliveryCount: amqp.Some(uint32(0)),
		Coordinator: &amqp.Coordinator{Capabilities: encoded([]amqp.Symbol{"amqp:local-transactions"})}})
	described := func(code uint64, fields ...any) any {
		return amqp.Described{Descriptor: code, Value: amqp.List(fields)}
	}
	command := func(v any, ahead ...byte) amqp.Raw { // ahead are frames sent before the command, in the same write
		t.Helper()
		m := amqp.Message{Body: v, BodyKind: amqp.BodyValue}
		frame, id := control.EncodeDelivery(m.Append(nil), false)
		p.Write(append(ahead, frame...))
		d := p.Take("the outcome", func(f rawpeer.Frame) bool {
			d, ok := f.Body.(*amqp.Disposition)
			return ok && d.Role == amqp.RoleReceiver && d.First == id
		}).Body.(*amqp.Disposition)
		return d.State
	}
	declare := func() []byte {
		t.Helper()
		state := command(described(amqp.CodeDeclare))
		v, _ := state.Value()
		d, ok := v.(amqp.Described)
		if code, _ := amqp.StateCode(state); code != amqp.CodeDeclared || !ok {
			t.Fatalf("declare: %s", rawpeer.StateText(state))
		}
		return d.Value.(amqp.List)[0].([]byte)
	}
	control.AwaitCredit(100)
	s := p.Sender("lr.q")
	s.AwaitCredit(100)
	for _, commit := range []bool{false, true} {
		txn := declare()
		var ids []uint32
		for i := range 3 {
			tr := s.NextDelivery()
			tr.State = encoded(described(amqp.CodeTransactionalState, txn))
			ids = append(ids, tr.DeliveryID.V)
			p.Write(s.EncodeTransfer(tr, rawpeer.Message(fmt.Sprint(i))))
		}
		p.Outcomes(ids...)
		if d := b.Depth("lr.q"); d != 0 {
			t.Errorf("%d messages are in the queue before the discharge, want 0", d)
		}
		if state := command(described(amqp.CodeDischarge, txn, !commit)); rawpeer.StateText(state) != "accepted" {
			t.Errorf("discharge: %s", rawpeer.StateText(state))
		}
		want := 0
		if commit {
			want = 3
		}
		testnet.WaitUntil(t, "the depth after the discharge", func() bool { return b.Depth("lr.q") == want })
	}
	r := p.Receiver("lr.q", 3)
	for _, commit := range []bool{false, true} {
		txn := declare()
		var answers []byte
		for range 3 {
			state := described(amqp.CodeTransactionalState, txn, amqp.Described{Descriptor: uint64(amqp.CodeAccepted), Value: amqp.List{}})
			answers = amqp.AppendFrame(answers, 0, r.Channel, &amqp.Disposition{Role: amqp.RoleReceiver, First: r.Receive().ID(), Settled: true, State: encoded(state)})
		}
		if state := command(described(amqp.CodeDischarge, txn, !commit), answers...); rawpeer.StateText(state) != "accepted" {
			t.Errorf("discharge: %s", rawpeer.StateText(state))
		}
		testnet.WaitUntil(t, "the remaining messages after the discharge", func() bool { return b.Depth("lr.q") == map[bool]int{false: 3, true: 0}[commit] })
		r.Flow(3) // the rolled-back messages are redelivered
	}
	if n := b.Info().Transactions; n != 0 {
		t.Errorf("%d transactions are left", n)
	}
	p.Close()
}

// RT L29: Proton's transactional acknowledgements reach the broker before the discharge, through one router and through two.
func TestTransactionsOfProton(t *testing.T) {
	t.Parallel()
	n, b := routeNetwork(t)
	testnet.CheckReport(t, rig.Python(t, "broker.py", n.URL("A"), "transactions", "lr.transactions"), testnet.BrokerScenarios[2].Want)
	put := b.Sender("lr.q")
	for _, router := range []string{"B", "A"} {
		for _, count := range []int{3, 200} {
			for i := range count {
				put(&goamqp.Message{Value: fmt.Sprint(i)})
			}
			testnet.CheckReport(t, rig.Python(t, "broker.py", n.URL(router), "acknowledged", "lr.q", fmt.Sprint(count)), `{"log": ["aborted", "committed"]}`)
			if left := b.Depth("lr.q"); left != 0 {
				t.Errorf("at %s %d of %d messages are left after the commit", router, left, count)
			}
		}
	}
	if n := b.Info().Transactions; n != 0 {
		t.Errorf("%d transactions are left", n)
	}
}

// serveLinkRoute creates a link route to the peer's own connection (RT L23), and returns a function that accepts the next link
// routed there.
func serveLinkRoute(t *testing.T, p *rawpeer.Peer, pattern string, directions ...string) func() *rawpeer.Link {
	t.Helper()
	p.Begin(1)
	replies := p.AttachReceiver(1, &amqp.Attach{Source: &amqp.Source{Dynamic: true}}, 10)
	requests := p.AttachSender(1, &amqp.Attach{Target: &amqp.Target{Address: amqp.Some("$management")}})
	for _, d := range directions {
		m := amqp.Message{
			Properties: &amqp.Properties{ReplyTo: amqp.Some(replies.Attach.Source.Address.V), CorrelationID: uint64(1)},
			ApplicationProperties: amqp.Map{{Key: "operation", Value: "CREATE"},
				{Key: "type", Value: "org.apache.qpid.dispatch.router.connection.linkRoute"}, {Key: "name", Value: "mine " + d}},
			Body: amqp.Map{{Key: "pattern", Value: pattern}, {Key: "direction", Value: d}}, BodyKind: amqp.BodyValue,
		}
		requests.Send(m.Append(nil), true)
		reply, err := amqp.DecodeMessage(replies.Receive().Payload)
		if err != nil {
			t.Fatal(err)
		}
		if status, _ := reply.ApplicationProperties.Get("statusCode"); status != int32(201) {
			t.Fatalf("CREATE: %v", reply.ApplicationProperties)
		}
	}
	return func() *rawpeer.Link {
		t.Helper()
		l, _ := answerAttach(p, 0, nil)
		return l
	}
}

// answerAttach replies to the router's next attach, and to any begins before it. The reply has the same termini, unless change
// alters it. The sessions' transfer ids and the link's delivery-count start at first. It also returns the router's encoded attach.
func answerAttach(p *rawpeer.Peer, first uint32, change func(reply *amqp.Attach)) (*rawpeer.Link, []byte) {
	p.T.Helper()
	for {
		f := p.Take("the router's begin or attach", func(f rawpeer.Frame) bool {
			_, begins := f.Body.(*amqp.Begin)
			_, attaches := f.Body.(*amqp.Attach)
			return begins || attaches
		})
		if b, ok := f.Body.(*amqp.Begin); ok { // both ends number their channels from 0, so the same number is free here
			p.Sessions[f.Channel] = &rawpeer.Session{Window: 1 << 30, NextIncoming: b.NextOutgoingID, NextOutgoing: first, NextDelivery: first,
				WindowEnd: first + b.IncomingWindow, Links: map[uint32]*rawpeer.Link{}}
			p.Send(f.Channel, &amqp.Begin{RemoteChannel: amqp.Some(f.Channel), NextOutgoingID: first, IncomingWindow: 1 << 30, OutgoingWindow: 1 << 30})
			continue
		}
		a, s := f.Body.(*amqp.Attach), p.Sessions[f.Channel]
		l := &rawpeer.Link{Peer: p, Channel: f.Channel, Session: s, Handle: s.NextHandle, Role: !a.Role, Name: a.Name, Attach: a, Count: a.InitialDeliveryCount.V}
		s.NextHandle++
		s.Links[a.Handle] = l
		reply := &amqp.Attach{Name: a.Name, Handle: l.Handle, Role: l.Role, Source: a.Source, Target: a.Target, Coordinator: a.Coordinator}
		if l.Role == amqp.RoleSender {
			reply.InitialDeliveryCount, l.Count = amqp.Some(first), first
		}
		if change != nil {
			change(reply)
		}
		p.Send(f.Channel, reply)
		return l, f.Encoded
	}
}

// attachTo returns the attach of a client that sends to or receives from an address.
func attachTo(address, name string, role amqp.Role) *amqp.Attach {
	if role == amqp.RoleSender {
		return &amqp.Attach{Name: name, Role: role, Source: &amqp.Source{}, Target: &amqp.Target{Address: amqp.Some(address)}}
	}
	return &amqp.Attach{Name: name, Role: role, Source: &amqp.Source{Address: amqp.Some(address)}, Target: &amqp.Target{}}
}

// startAttach sends an attach whose reply depends on the far end. finish takes the reply.
func startAttach(p *rawpeer.Peer, a *amqp.Attach) (finish func() *rawpeer.Link) {
	s := p.Sessions[0]
	a.Handle = s.NextHandle
	s.NextHandle++
	if a.Role == amqp.RoleSender {
		a.InitialDeliveryCount = amqp.Some(uint32(0))
	}
	p.Send(0, a)
	return func() *rawpeer.Link {
		p.T.Helper()
		l := &rawpeer.Link{Peer: p, Session: s, Handle: a.Handle, Role: a.Role, Name: a.Name}
		l.Attach = p.Take("attach", func(f rawpeer.Frame) bool {
			b, ok := f.Body.(*amqp.Attach)
			return ok && b.Name == a.Name
		}).Body.(*amqp.Attach)
		if a.Role == amqp.RoleReceiver {
			l.Count = l.Attach.InitialDeliveryCount.V
		}
		s.Links[l.Attach.Handle] = l
		return l
	}
}

// serviceNetwork starts two routers, with a service connected to B and a client connected to A.
func serviceNetwork(t *testing.T) (client *rawpeer.Peer, next func() *rawpeer.Link) {
	t.Helper()
	n := testnet.New(t, "A-B", testnet.Options{})
	svc := n.RawPeer(t, n.URL("B"))
	next = serveLinkRoute(t, svc, "svc/#", "in", "out")
	n.WaitRoute("A", "Csvc", "Dsvc")
	return n.RawPeer(t, n.URL("A")), next
}

// FC U18: all details of all outcomes survive two hops of a link route, in both directions of it.
func TestU18OfLinkRoutes(t *testing.T) {
	t.Parallel()
	client, next := serviceNetwork(t)
	described := func(code uint64, fields ...any) amqp.Raw {
		return encoded(amqp.Described{Descriptor: code, Value: amqp.List(fields)})
	}
	info := encoded(amqp.Map{{Key: amqp.Symbol("k"), Value: "v"}, {Key: amqp.Symbol("n"), Value: int64(-5)}})
	notes := encoded(amqp.Map{{Key: amqp.Symbol("x-a"), Value: amqp.List{int32(1), "b"}}})
	accepted := amqp.Described{Descriptor: uint64(amqp.CodeAccepted), Value: amqp.List{}}
	finish := startAttach(client, &amqp.Attach{Name: "u18", Role: amqp.RoleSender, Source: &amqp.Source{}, Target: &amqp.Target{Address: amqp.Some("svc/u18")}})
	far := next()
	near := finish()
	far.Flow(100)
	near.AwaitCredit(100)
	for _, tt := range []struct {
		name   string
		states []amqp.Raw // the last one settles
	}{
		{"received, then accepted", []amqp.Raw{amqp.AppendReceived(nil, amqp.Received{SectionNumber: 3, SectionOffset: 77}), amqp.StateAccepted}},
		{"rejected", []amqp.Raw{amqp.AppendRejected(nil, &amqp.Error{Condition: "my:fault", Description: "why it is", Info: info})}},
		{"modified", []amqp.Raw{amqp.AppendModified(nil, true, true, notes)}},
		{"released", []amqp.Raw{amqp.StateReleased}},
		{"transaction", []amqp.Raw{described(amqp.CodeTransactionalState, []byte("txn-1"), accepted)}},
		{"declared", []amqp.Raw{described(amqp.CodeDeclared, []byte("txn-2"))}},
		{"the same state with other data", []amqp.Raw{described(999, []byte("a")), described(999, []byte("b")), described(999, []byte("c"))}},
	} {
		id := near.Send(rawpeer.Message(tt.name), false)
		d := far.Receive()
		if d.Body() != tt.name || string(d.DeliveryTag) != fmt.Sprintf("t%d", id) {
			t.Errorf("%s arrived as %q, tag %q", tt.name, d.Body(), d.DeliveryTag)
		}
		for i, state := range tt.states {
			settled := i == len(tt.states)-1
			far.Dispose(d.ID(), d.ID(), settled, state)
			got := client.TakeDisposition(tt.name)
			if got.First != id || got.Settled != settled || !bytes.Equal(got.State, state) {
				t.Errorf("%s: delivery %d, settled %v, state\n%x, want\n%x", tt.name, got.First, got.Settled, got.State, state)
			}
		}
	}
}

// FC U12 on a link route: no receiver sees an aborted delivery as complete, and credit and memory return to their initial values.
// The test is not parallel, because it measures the process's heap.
func TestU12OfLinkRoutes(t *testing.T) {
	client, next := serviceNetwork(t)
	finish := startAttach(client, &amqp.Attach{Name: "u12", Role: amqp.RoleSender, Source: &amqp.Source{}, Target: &amqp.Target{Address: amqp.Some("svc/u12")}})
	far := next()
	near := finish()
	far.Flow(50)
	near.AwaitCredit(50)
	half := append(rawpeer.Message(""), rawpeer.DataMessage(20000)...)
	rounds, settle := 3000, 1000
	if testing.Short() {
		rounds, settle = 300, 100
	}
	var before, after runtime.MemStats
	for i := range rounds {
		if i == settle {
			runtime.GC()
			runtime.ReadMemStats(&before)
		}
		pieces := rawpeer.Split(half, 10000)
		frames, _ := near.EncodeParts(append(pieces, nil), func(i int, tr *amqp.Transfer) {
			tr.More = i < len(pieces)
			tr.Aborted = i == len(pieces)
		})
		client.Write(slices.Concat(frames...))
		if d := far.Receive(); !d.WasAborted {
			t.Fatalf("delivery %d arrived complete with %d bytes, want it aborted", i, len(d.Payload))
		}
		if i%40 == 39 {
			far.Flow(50)
			near.AwaitCredit(50)
		}
	}
	runtime.GC()
	runtime.ReadMemStats(&after)
	if before.HeapAlloc*11/10+1<<20 < after.HeapAlloc {
		t.Errorf("the heap grew from %d to %d bytes", before.HeapAlloc, after.HeapAlloc)
	}
	id := near.Send(rawpeer.Message("good"), false)
	d := far.Receive()
	if d.Body() != "good" {
		t.Errorf("received %q", d.Body())
	}
	far.Settle(d, amqp.StateAccepted)
	if got := client.Outcomes(id); got[id] != "accepted" {
		t.Errorf("outcome %q", got[id])
	}
}

// FC U06: link routes and autolinks to a strict broker behind TLS. Its serial numbers wrap, and it refuses authorization ids and
// any host name but its own.
func TestU06StrictBroker(t *testing.T) {
	t.Parallel()
	const first = 0xfffffffc
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	port, caFile := behindTLS(t, listener.Addr().String())
	conf := fmt.Sprintf("sslProfile {\n    name: p\n    caCertFile: %s\n}\nconnector {\n    name: broker\n    host: localhost\n    port: %s\n    sslProfile: p\n    role: route-container\n    saslMechanisms: PLAIN\n    saslUsername: router\n    saslPassword: secret\n}\n", caFile, port) +
		"linkRoute {\n    prefix: lr\n    direction: in\n    connection: broker\n}\nlinkRoute {\n    prefix: lr\n    direction: out\n    containerId: broker\n}\n" +
		testnet.AutoLinkSection("out", 0, "broker", "lr.q") + testnet.AutoLinkSection("in", 1, "broker", "lr.q")
	n := testnet.New(t, "A-B", testnet.Options{Conf: "address {\n    prefix: q\n    waypoint: yes\n}\n", PerRouter: map[string]string{"B": conf}})
	b := acceptStrictly(t, listener)
	b.OnFrame = func(f *rawpeer.Frame) {
		if flow, ok := f.Body.(*amqp.Flow); ok && flow.NextIncomingID.Set {
			if s := b.Sessions[f.Channel]; s == nil || flow.NextIncomingID.V-first > s.NextOutgoing-first {
				t.Errorf("%v acknowledges a transfer that was never sent", f)
			}
		}
	}
	auto := map[amqp.Role]*rawpeer.Link{}
	for range 2 {
		l, _ := answerAttach(b, first, nil)
		auto[l.Role] = l
	}
	n.WaitRoute("A", "Clr", "Dlr")
	n.WaitAutoLinks("B", "out 0 active", "in 1 active")
	pass := func(from, to *rawpeer.Link) {
		t.Helper()
		to.Flow(10)
		from.Peer.Take("credit", func(f rawpeer.Frame) bool { return from.IsFlow(f) && from.CreditOf(f.Body.(*amqp.Flow)) >= 8 })
		id := from.SendAll(rawpeer.Numbered(8), false)
		for range 8 {
			to.Settle(to.Receive(), amqp.StateAccepted)
		}
		if got := from.Peer.CountOutcomes(id, 8); got["accepted"] != 8 {
			t.Errorf("from %s to %s: outcomes %v", from.Name, to.Name, got)
		}
	}
	p := n.RawPeer(t, n.URL("A"))
	routed := func(role amqp.Role) (near, far *rawpeer.Link) {
		finish := startAttach(p, attachTo("lr.q", fmt.Sprint(role), role))
		far, _ = answerAttach(b, first, nil)
		return finish(), far
	}
	pass(routed(amqp.RoleSender))
	near, far := routed(amqp.RoleReceiver)
	pass(far, near)
	pass(p.Sender("q"), auto[amqp.RoleReceiver])
	pass(auto[amqp.RoleSender], p.Receiver("q", 0))
}

// acceptStrictly admits a router that logs in as the user "router", without an authorization id, and names no host but localhost.
func acceptStrictly(t *testing.T, listener *net.TCPListener) *rawpeer.Peer {
	t.Helper()
	listener.SetDeadline(time.Now().Add(testnet.Patience))
	nc, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	p := rawpeer.New(t, nc)
	p.Timeout, p.SASL = testnet.Patience, true
	p.ExpectHeader(amqp.HeaderSASL)
	p.Write(amqp.HeaderSASL[:], amqp.AppendFrame(nil, amqp.FrameSASL, 0, &amqp.SASLMechanisms{Mechanisms: []amqp.Symbol{"PLAIN"}}))
	if init := rawpeer.Expect[*amqp.SASLInit](p); string(init.InitialResponse.V) != "\x00router\x00secret" || init.Hostname.Or("localhost") != "localhost" {
		t.Fatalf("the router sent the SASL response %q with the hostname %v", init.InitialResponse.V, init.Hostname)
	}
	p.Write(amqp.AppendFrame(nil, amqp.FrameSASL, 0, &amqp.SASLOutcome{}))
	p.SASL = false
	if o := p.OpenWith(&amqp.Open{ContainerID: "broker"}); o.Hostname.Or("localhost") != "localhost" {
		t.Fatalf("the router's open has the hostname %v, want localhost", o.Hostname)
	}
	return p
}

// A client that stops reading in the middle of an arbitrarily large message does not block other clients' links, across two
// routers.
func TestStalledClientOfLinkRoute(t *testing.T) {
	n, b := routeNetwork(t)
	stalled, p := n.RawPeer(t, n.URL("A")), n.RawPeer(t, n.URL("A"))
	r := p.Receiver("lr.q", 1000)
	stalled.Receiver("lr.great", 1)
	put := b.Sender("lr.q")
	b.Sender("lr.great")(goamqp.NewMessage(make([]byte, 96<<20)))
	begun, since := 0, time.Now()
	testnet.WaitUntil(t, "the routers to stop reading the message", func() bool {
		if k := int(b.Sent.Load()); k != begun {
			begun, since = k, time.Now()
			stalled.Write([]byte{0, 0, 0, 8, 2, 0, 0, 0}) // it writes, but does not read
			p.Write([]byte{0, 0, 0, 8, 2, 0, 0, 0})
		}
		return begun > 16<<20 && time.Since(since) > time.Second
	})
	for i := range 200 {
		put(&goamqp.Message{Value: fmt.Sprint(i)})
		d := r.Receive()
		if d.Body() != fmt.Sprint(i) {
			t.Fatalf("message %d is %q", i, d.Body())
		}
		r.Settle(d, amqp.StateAccepted)
	}
	stalled.Conn.Close()
	testnet.WaitUntil(t, "the rest of the message to arrive", func() bool { q, _ := b.Queue("lr.great"); return q.Count == 1 && q.Acquired == 0 })
}

// RT L33, L36, L35: when the broker stops, its clients are notified. After it restarts, new links reach it.
func TestBrokerOfLinkRouteComesBack(t *testing.T) {
	t.Parallel()
	n, b := routeNetwork(t)
	p := n.RawPeer(t, n.URL("A"))
	for range 2 {
		s := p.Sender("lr.q")
		s.AwaitCredit(100)
		b.Disconnect()
		// Otherwise A may still know the old route below, and lose it afterwards.
		testnet.WaitUntil(t, "the route is gone", func() bool { return !n.KnowsRoutes("A", "Clr") })
		b.Listen()
		if d := s.TakeDetach(); !d.Closed || d.Error == nil || d.Error.Condition != "qd:routed-link-lost" {
			t.Errorf("detached with %+v", d)
		}
		p.Send(0, &amqp.Detach{Handle: s.Handle, Closed: true})
		testnet.WaitUntil(t, "the route is back", func() bool {
			for _, a := range n.Query("B", "router.config.linkRoute", "name", "operStatus") {
				if a["name"] == "linkRoute/0" {
					return a["operStatus"] == "active"
				}
			}
			return false
		})
		n.WaitRoute("A", "Clr")
	}
}
