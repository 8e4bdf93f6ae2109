package router

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"qdrouter/address"
	"qdrouter/amqp"
)

// routeTo is link routing that sends each link whose address begins with "lr" to a container.
type routeTo struct {
	g *rig
	p *peer
}

func (r routeTo) Serves(bool, string, func(string) bool) (bool, bool) { return false, false }
func (r routeTo) Matches(bool, string) (address.Key, bool)            { return "", false }
func (r routeTo) Learned(address.Key, string, int, bool)              {}
func (r routeTo) CostsChanged()                                       {}

func (r routeTo) Route(q *LinkQuery) *RoutedLink {
	a := q.Attach
	address, survives := targetAddress(a), a.Target != nil && a.Target.ExpiryPolicy == amqp.ExpiryNever
	if a.Role == amqp.RoleReceiver {
		address, survives = sourceAddress(a), a.Source != nil && a.Source.ExpiryPolicy == amqp.ExpiryNever
	}
	if !strings.HasPrefix(address, "lr") {
		return nil
	}
	if r.p.gone() {
		return &RoutedLink{Refusal: errNoRoute}
	}
	a = a.Clone()
	q.Attach = a
	return &RoutedLink{
		Conn:     r.p.c,
		Attach:   &amqp.Attach{Name: a.Name + "@" + q.Container, Role: a.Role, Source: a.Source, Target: a.Target},
		Answer:   func(far *amqp.Attach) *amqp.Attach { return &amqp.Attach{Source: far.Source, Target: far.Target} },
		Survives: survives,
	}
}

// routed is a rig with a client, and a container that its links are routed to, which answers an
// attach with its own termini.
func routed(t testing.TB) (g *rig, client, container *peer) { return routedWith(t, nil) }

// routedWith is routed with both peers' options changed by edit, unless that is nil.
func routedWith(t testing.TB, edit func(*ConnOptions, *amqp.ConnConfig)) (g *rig, client, container *peer) {
	g = newRig(t, nil)
	if edit == nil {
		edit = func(*ConnOptions, *amqp.ConnConfig) {}
	}
	client = g.peer(func(o *ConnOptions, cfg *amqp.ConnConfig) {
		cfg.ContainerID = "client"
		edit(o, cfg)
	})
	container = g.peer(func(o *ConnOptions, cfg *amqp.ConnConfig) {
		o.Role, o.Name, cfg.ContainerID = RoleRouteContainer, "broker", "B"
		edit(o, cfg)
	})
	container.onAttach = func(e *end) {
		e.l.Attach(&amqp.Attach{Source: e.answer.Source, Target: e.answer.Target})
	}
	g.r.SetLinkRouting(routeTo{g, container})
	return g, client, container
}

// routedSender attaches a sender at the client; far is the container's half.
func routedSender(t testing.TB, client, container *peer) (near, far *end) {
	t.Helper()
	n := len(container.routerLinks)
	near = client.sender("lr")
	if len(container.routerLinks) != n+1 {
		t.Fatalf("the container was asked for %d links", len(container.routerLinks)-n)
	}
	near.l.TellAnswer, container.routerLinks[n].l.TellAnswer = true, true
	return near, container.routerLinks[n]
}

func routedReceiver(t testing.TB, client, container *peer, credit uint32) (near, far *end) {
	t.Helper()
	n := len(container.routerLinks)
	near = client.receiver("lr", credit)
	if len(container.routerLinks) != n+1 {
		t.Fatalf("the container was asked for %d links", len(container.routerLinks)-n)
	}
	near.l.TellAnswer, container.routerLinks[n].l.TellAnswer = true, true
	return near, container.routerLinks[n]
}

// TestRoutedAttachWaits: the client's attach is answered only after the far end's, and with the far end's termini. The far link's
// name includes the client's container id (RT L7, L8, L11).
func TestRoutedAttachWaits(t *testing.T) {
	g, client, container := routed(t)
	container.onAttach = nil
	e := client.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Address: amqp.Some("lr.1")}, Target: &amqp.Target{Address: amqp.Some("here")}})
	e.l.Grant(7) // before there is an answer (RT L13)
	g.run()
	if e.answer != nil {
		t.Fatal("the router answered the attach before the container did")
	}
	if len(container.routerLinks) != 1 {
		t.Fatalf("the container was asked for %d links", len(container.routerLinks))
	}
	far := container.routerLinks[0]
	if far.l.Name != e.l.Name+"@client" || far.answer.Source.Address.V != "lr.1" || far.answer.Target.Address.V != "here" {
		t.Errorf("attached %q %+v", far.l.Name, far.answer)
	}
	if far.answer.SndSettleMode.V != amqp.SndSettleModeMixed || far.answer.RcvSettleMode.V != amqp.RcvSettleModeFirst {
		t.Errorf("settle modes %+v", far.answer)
	}
	if far.l.Credit() != 7 {
		t.Errorf("credit %d arrived with the attach, want 7", far.l.Credit())
	}
	far.l.Attach(&amqp.Attach{Source: &amqp.Source{Address: amqp.Some("really"), Durable: amqp.Some(uint32(2))}, Target: &amqp.Target{Address: amqp.Some("here")}})
	far.send("at once")
	g.run()
	if e.answer == nil || e.answer.Source.Address.V != "really" || e.answer.Source.Durable.V != 2 {
		t.Errorf("the client got the attach %+v, want the container's source", e.answer)
	}
	wantBodies(t, e, "at once")
	near, other := e.info(), g.r.Links()
	if near.Peer == 0 || near.OwningAddr != "M0lr.1" || near.Capacity != 250 || !near.Up {
		t.Errorf("the near half is shown as %+v", near)
	}
	for _, i := range other {
		if i.ID == near.Peer && (i.Peer != near.ID || i.Capacity != 0 || i.OwningAddr != "M0lr.1" || !i.Up) {
			t.Errorf("the far half is shown as %+v", i)
		}
	}
}

// TestRoutedCredit: the sender has the receiver's credit and none from the router (RT L26). A decrease is not forwarded (E53), and
// no increment is forwarded twice.
func TestRoutedCredit(t *testing.T) {
	g, client, container := routed(t)
	near, far := routedSender(t, client, container)
	credit := func(want uint32) {
		t.Helper()
		g.run()
		if near.l.Credit() != want {
			t.Errorf("the sender has credit %d, want %d", near.l.Credit(), want)
		}
	}
	credit(0)
	far.l.Grant(3)
	credit(3)
	far.l.Grant(5)
	credit(8)
	for i := range 6 {
		near.sendSettled(fmt.Sprint(i))
	}
	credit(2)
	wantBodies(t, far, "0", "1", "2", "3", "4", "5")
	far.l.Choked = true // as if it had revoked the remaining credit
	far.l.FlowDue()
	credit(2)
	near.send("kept") // the receiver has revoked this credit, so the message waits at the router
	g.run()
	wantBodies(t, far, "0", "1", "2", "3", "4", "5")
	far.l.Choked = false
	far.l.Grant(4)
	credit(5)
	wantBodies(t, far, "0", "1", "2", "3", "4", "5", "kept")
	far.sendDisposition(6, 6, amqp.StateAccepted, true)
	credit(5)
}

// TestRoutedUnlimitedCredit: a receiver without a limit gives 2^32-1 credit, but serial number arithmetic allows only half of that.
func TestRoutedUnlimitedCredit(t *testing.T) {
	g, client, container := routed(t)
	near, far := routedSender(t, client, container)
	far.grant(10)
	f := amqp.Flow{IncomingWindow: 100, OutgoingWindow: 100, NextIncomingID: amqp.Some(uint32(0)),
		Handle: amqp.Some(far.l.Handle()), DeliveryCount: amqp.Some(uint32(0)), LinkCredit: amqp.Some(uint32(1<<32 - 1))}
	container.eng.Prepare()
	container.eng.Out = amqp.AppendFlowFrame(container.eng.Out, far.l.Session.Channel(), &f)
	g.run()
	if near.l.Credit() != 1<<31-1 {
		t.Errorf("the sender has credit %d, want less than 250", near.l.Credit())
	}
	near.send("one")
	g.run()
	wantBodies(t, far, "one")
}

// TestRoutedDrain: a drain and the answer to it are forwarded end to end, and give no credit (RT L27).
func TestRoutedDrain(t *testing.T) {
	g, client, container := routed(t)
	near, far := routedReceiver(t, client, container, 0)
	near.l.Grant(1000)
	near.l.Draining = true
	near.l.FlowDue()
	g.run()
	if far.l.Credit() != 1000 || !far.l.Drain {
		t.Fatalf("the sender has credit %d, drain %v", far.l.Credit(), far.l.Drain)
	}
	near.l.FlowDue() // a second drain
	g.run()
	if far.l.Credit() != 1000 {
		t.Fatalf("after a second drain the credit is %d, want 1000", far.l.Credit())
	}
	if near.l.CreditOut() != 1000 {
		t.Fatalf("the drain ended before the sender answered: credit %d, want 1000", near.l.CreditOut())
	}
	far.send("a")
	far.send("b")
	far.l.Drained()
	g.run()
	wantBodies(t, near, "a", "b")
	if near.l.CreditOut() != 0 {
		t.Errorf("the receiver has %d credit left after the drain", near.l.CreditOut())
	}
	near.l.Draining = false
	near.grant(5)
	if far.l.Credit() != 5 || far.l.Drain {
		t.Errorf("after the drain the sender has credit %d, drain %v", far.l.Credit(), far.l.Drain)
	}
	// A drain without credit is answered at once. If new credit is in flight, the drain consumes only the earlier credit.
	near.l.Draining = true
	near.l.FlowDue()
	g.run()
	near.l.Draining = false
	near.grant(7)
	far.l.DrainedBy(5) // the answer to the drain, late
	g.run()
	if near.l.CreditOut() != 7 || far.l.Credit() != 7 {
		t.Errorf("credit %d and %d, want 7", near.l.CreditOut(), far.l.Credit())
	}
	near.l.Draining = true
	near.l.FlowDue()
	g.run()
	far.l.Drained()
	g.run()
	flows := len(near.flows)
	near.l.FlowDue()
	g.run()
	if near.l.CreditOut() != 0 || len(near.flows) == flows {
		t.Errorf("a drain without credit was not answered: %d left, %d flows", near.l.CreditOut(), len(near.flows)-flows)
	}
}

// TestRoutedMessages: the tag, format, state, settled flag and every payload byte are preserved (RT L28, F85, F86).
func TestRoutedMessages(t *testing.T) {
	g, client, container := routed(t)
	near, far := routedSender(t, client, container)
	far.grant(100)
	h := amqp.Header{Durable: true, DeliveryCount: 3}
	annotated := amqp.AppendValue(append(h.Append(nil), 0, 0x53, amqp.CodeMessageAnnotations), amqp.Map{
		{Key: amqp.Symbol("x-opt-qd.to"), Value: "elsewhere"}, {Key: amqp.Symbol("x-opt-qd.trace"), Value: amqp.List{"0/X"}},
		{Key: amqp.Symbol("mine"), Value: int32(1)}})
	annotated = append(annotated, plain("body")...)
	transactional := amqp.Raw(amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(amqp.CodeTransactionalState), Value: amqp.List{[]byte("txn")}}))
	large := append(plain(""), bytes.Repeat([]byte{0, 0x53, amqp.CodeData, 0xa0, 0}, 40000)...)
	tests := []struct {
		name    string
		d       amqp.OutDelivery
		payload []byte
	}{
		{"unsettled", amqp.OutDelivery{RawTag: []byte("a tag")}, plain("x")},
		{"settled", amqp.OutDelivery{RawTag: []byte{0, 1}, Settled: true}, plain("y")},
		{"longest tag", amqp.OutDelivery{RawTag: bytes.Repeat([]byte{7}, 32)}, plain("z")},
		{"empty tag", amqp.OutDelivery{RawTag: []byte{}}, plain("e")},
		{"format", amqp.OutDelivery{RawTag: []byte("f"), Format: 0x123400}, plain("f")},
		{"annotations", amqp.OutDelivery{RawTag: []byte("n")}, annotated},
		{"state", amqp.OutDelivery{RawTag: []byte("s"), State: transactional}, plain("in a transaction")},
		{"many frames", amqp.OutDelivery{RawTag: []byte("m"), Format: 9}, large},
		{"many frames, settled", amqp.OutDelivery{RawTag: []byte("n"), Settled: true, State: transactional}, large},
	}
	for i, tt := range tests {
		near.transfer(&tt.d, tt.payload)
		g.run()
		if len(far.got) != i+1 {
			t.Fatalf("%s: %d deliveries arrived", tt.name, len(far.got))
		}
		d := far.got[i]
		if d.tag != string(tt.d.RawTag) || d.format != tt.d.Format || d.settled != tt.d.Settled || !bytes.Equal(d.payload, tt.payload) || !d.whole {
			t.Errorf("%s: tag %q, format %d, settled %v, %d bytes, complete %v", tt.name, d.tag, d.format, d.settled, len(d.payload), d.whole)
		}
		if string(d.state) != string(tt.d.State) {
			t.Errorf("%s: state %x, want %x", tt.name, d.state, tt.d.State)
		}
	}
}

// TestRoutedOutcomes: delivery states from either side reach the other byte for byte, settled or not (RT F70 to F76, L29).
func TestRoutedOutcomes(t *testing.T) {
	described := func(code uint64, fields ...any) amqp.Raw {
		return amqp.AppendValue(nil, amqp.Described{Descriptor: code, Value: amqp.List(fields)})
	}
	rejected := amqp.Raw(amqp.AppendRejected(nil, &amqp.Error{Condition: "my:fault", Description: "so",
		Info: amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("k"), Value: "v"}})}))
	annotations := amqp.Raw(amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("x"), Value: int32(1)}}))
	received := amqp.Raw(amqp.AppendReceived(nil, amqp.Received{SectionNumber: 3, SectionOffset: 77}))
	txn := described(amqp.CodeTransactionalState, []byte("t1"), amqp.Described{Descriptor: uint64(amqp.CodeAccepted), Value: amqp.List{}})
	own := described(999, []byte("data"))
	type word struct {
		state   amqp.Raw
		settled bool
	}
	tests := []struct {
		name string
		says []word
		want []word
	}{
		{"accepted", []word{{amqp.StateAccepted, true}}, nil},
		{"released", []word{{amqp.StateReleased, true}}, nil},
		{"rejected", []word{{rejected, true}}, nil},
		{"modified", []word{{amqp.AppendModified(nil, true, true, annotations), true}}, nil},
		{"modified, not failed", []word{{amqp.AppendModified(nil, false, true, nil), true}}, nil}, // F73
		{"received, then accepted", []word{{received, false}, {amqp.StateAccepted, true}}, nil},
		{"the same state twice", []word{{received, false}, {received, false}, {amqp.StateReleased, true}}, []word{{received, false}, {amqp.StateReleased, true}}}, // F76
		{"the same type with other fields", []word{{described(999, []byte("1")), false}, {described(999, []byte("2")), false}, {own, true}}, nil},
		{"transaction", []word{{txn, true}}, nil},
		{"declared", []word{{described(amqp.CodeDeclared, []byte("id")), true}}, nil},
		{"settlement without a state", []word{{nil, true}}, nil},
		{"two steps", []word{{amqp.StateAccepted, false}, {amqp.StateAccepted, true}}, nil},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			_, client, container := routed(t)
			near, far := routedSender(t, client, container)
			far.grant(1)
			x := near.send("m")
			client.g.run()
			for _, w := range tt.says {
				far.sendDisposition(0, 0, w.state, w.settled)
			}
			want := tt.want
			if want == nil {
				want = tt.says
			}
			var texts []string
			for _, w := range want {
				s := stateText(w.state)
				if w.settled {
					s += " settled"
				}
				texts = append(texts, s)
			}
			wantDispositions(t, []*sent{x}, texts...)
			if n := near.l.Credit(); n != 0 {
				t.Errorf("the sender has credit %d after the outcome, want 0", n)
			}
		})
	}
	t.Run("from the sender", func(t *testing.T) {
		_, client, container := routed(t)
		near, far := routedReceiver(t, client, container, 2)
		first, second := far.send("a"), far.send("b")
		client.g.run()
		container.sendSenderState(first, received, false)
		container.sendSenderState(first, nil, true)
		near.sendDisposition(1, 1, amqp.StateAccepted, false)
		container.sendSenderState(second, nil, true) // three-way settlement (F70)
		if got := near.got[0].dispositions; !slices.Equal(got, []string{"received 3 77", "nothing settled"}) {
			t.Errorf("the first delivery got the dispositions %q", got)
		}
		if got := near.got[1].dispositions; !slices.Equal(got, []string{"nothing settled"}) {
			t.Errorf("the second delivery got the dispositions %q", got)
		}
		wantDispositions(t, []*sent{second}, "accepted")
		if n := near.out().sess.out.Len(); n != 0 {
			t.Errorf("%d deliveries are still tracked, want 0", n)
		}
	})
}

// sendSenderState sends the sender's state of a delivery in the session that the router began.
func (p *peer) sendSenderState(x *sent, state amqp.Raw, settled bool) {
	s := p.routerLinks[0].l.Session
	s.Dispose(amqp.RoleSender, x.id, x.id, settled, state)
	p.g.run()
}

// TestRoutedFaults: malformed messages are rejected by the router and use no credit (RT E54, E62).
func TestRoutedFaults(t *testing.T) {
	g, client, container := routed(t)
	near, far := routedSender(t, client, container)
	far.grant(3)
	long := amqp.OutDelivery{RawTag: make([]byte, 33)}
	const decode, tag = `rejected amqp:decode-error "invalid message format" settled`, `rejected amqp:invalid-field "delivery tag length exceeded" settled`
	for _, tt := range []struct {
		name    string
		d       amqp.OutDelivery
		payload []byte
		want    string
	}{
		{"empty", amqp.OutDelivery{}, nil, decode},
		{"no section", amqp.OutDelivery{}, []byte("text"), decode},
		{"half a header", amqp.OutDelivery{}, []byte{0, 0x53, 0x70, 0xc0, 9, 1, 0x42}, decode},
		{"long tag", long, plain("x"), tag},
		{"long tag, many frames", long, append(plain(""), make([]byte, 70000)...), tag},
	} {
		x := near.transfer(&tt.d, tt.payload)
		g.run()
		if !slices.Equal(x.dispositions, []string{tt.want}) {
			t.Errorf("%s: the router said %q, want %q", tt.name, x.dispositions, tt.want)
		}
		if near.l.Credit() != 3 {
			t.Fatalf("%s: the sender has credit %d", tt.name, near.l.Credit())
		}
		tt.d.Settled = true
		near.transfer(&tt.d, tt.payload)
		g.run()
		if near.l.Credit() != 3 || len(far.got) != 0 {
			t.Fatalf("%s, settled: the sender has credit %d, %d arrived", tt.name, near.l.Credit(), len(far.got))
		}
	}
	near.send("good")
	g.run()
	wantBodies(t, far, "good")
	// A streamed message without any sections is forwarded, as in message routing. Users of 1.19 send and abort such messages.
	text := bytes.Repeat([]byte("no"), 35000)
	near.transfer(&amqp.OutDelivery{}, text)
	g.run()
	if d := far.got[len(far.got)-1]; !d.whole || !bytes.Equal(d.payload, text) {
		t.Errorf("%d of %d bytes arrived", len(d.payload), len(text))
	}
}

// TestRoutedHeaderInPieces: a message is forwarded once its header has arrived, however it is split into frames (RT F59).
func TestRoutedHeaderInPieces(t *testing.T) {
	g, client, container := routed(t)
	near, far := routedSender(t, client, container)
	far.grant(1)
	h := amqp.Header{Durable: true}
	m := append(h.Append(nil), plain("cut to pieces")...)
	st := near.start(&amqp.OutDelivery{RawTag: []byte("tag"), Format: 5})
	for i := range m[:6] {
		st.more(m[i : i+1])
		g.run()
		if len(far.got) != 0 && i < 4 {
			t.Fatalf("the message was forwarded after %d bytes, before its header was complete", i+1)
		}
	}
	st.last(m[6:])
	g.run()
	wantBodies(t, far, "cut to pieces")
	if d := far.got[0]; d.tag != "tag" || d.format != 5 {
		t.Errorf("tag %q, format %d", d.tag, d.format)
	}
}

// TestRoutedAbort: the receiver sees an abort only if it has received part of the message. Otherwise it sees nothing, and the
// credit of both ends is unchanged (RT F66, FC U12).
func TestRoutedAbort(t *testing.T) {
	g, client, container := routed(t)
	near, far := routedSender(t, client, container)
	far.grant(10)
	st := near.start(&amqp.OutDelivery{})
	st.more(append(plain(""), make([]byte, 50000)...))
	g.run()
	if len(far.got) != 1 || far.got[0].whole {
		t.Fatal("the start of the message was not forwarded as an incomplete delivery")
	}
	st.abort()
	g.run()
	if !far.got[0].aborted || near.l.Credit() != 9 || far.l.CreditOut() != 9 {
		t.Errorf("aborted %v, credit %d and %d", far.got[0].aborted, near.l.Credit(), far.l.CreditOut())
	}
	// None of it has been sent, because the container is not reading.
	container.w.fullAfter(0)
	for range 40 {
		near.transfer(&amqp.OutDelivery{Settled: true}, append(plain(""), make([]byte, 1000)...))
		near.l.Grant(0)
		far.l.Grant(1)
		g.run()
	}
	was := near.l.Credit()
	st = near.start(&amqp.OutDelivery{})
	st.more(append(plain(""), make([]byte, 50000)...))
	g.run()
	st.abort()
	g.run()
	if near.l.Credit() != was-1 && near.l.Credit() != was {
		t.Errorf("credit %d, want the earlier %d or one less", near.l.Credit(), was)
	}
	near.send("good")
	container.w.unblock()
	g.run()
	if b := far.bodies(); b[len(b)-1] != "good" {
		t.Errorf("the last message is %q", b[len(b)-1])
	}
	if near.l.Credit() != far.l.CreditOut() {
		t.Errorf("the sender has credit %d, but the receiver has granted %d", near.l.Credit(), far.l.CreditOut())
	}
	if s := near.in().sess; s.in.Len() != 1 || s.partials.Len() != 0 {
		t.Errorf("%d deliveries are unsettled and %d incomplete, want 1 and 0", s.in.Len(), s.partials.Len())
	}
}

// TestRoutedDetach: each detach reaches the other end with its error and closed flag, and the answer comes back (RT L31).
func TestRoutedDetach(t *testing.T) {
	fault := &amqp.Error{Condition: "my:reason", Description: "why", Info: amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("k"), Value: "v"}})}
	for _, sender := range []bool{true, false} {
		for _, first := range []string{"client", "container"} {
			for _, closed := range []bool{true, false} {
				for _, answer := range []bool{true, false} {
					name := fmt.Sprintf("sender %v, %s first, closed %v, answered %v", sender, first, closed, answer)
					t.Run(name, func(t *testing.T) {
						g, client, container := routed(t)
						var near, far *end
						if sender {
							near, far = routedSender(t, client, container)
						} else {
							near, far = routedReceiver(t, client, container, 1)
						}
						client.holdDetach, container.holdDetach = true, true
						a, b := near, far
						if first == "container" {
							a, b = far, near
						}
						a.l.Detach(closed, fault)
						g.run()
						if a.detach != nil {
							t.Fatal("the detach was answered before the other end had answered")
						}
						if d := b.detach; d == nil || d.Closed != closed || d.Error == nil || d.Error.Condition != fault.Condition ||
							d.Error.Description != fault.Description || string(d.Error.Info) != string(fault.Info) {
							t.Fatalf("the detach was forwarded as %+v, want it unchanged", d)
						}
						b.l.Detach(answer, nil)
						g.run()
						if d := a.detach; d == nil || d.Closed != answer || d.Error != nil {
							t.Errorf("answered with %+v", d)
						}
						if n := len(g.links()); n != 0 {
							t.Errorf("%d links are left", n)
						}
					})
				}
			}
		}
	}
}

// TestRoutedDetachCrossed: both ends detach at the same time, and each gets the other's detach.
func TestRoutedDetachCrossed(t *testing.T) {
	g, client, container := routed(t)
	near, far := routedSender(t, client, container)
	client.holdDetach, container.holdDetach = true, true
	near.l.Detach(false, nil)
	far.l.Detach(true, &amqp.Error{Condition: "my:end"})
	g.run()
	if near.detach == nil || !near.detach.Closed || near.detach.Error == nil || far.detach == nil || far.detach.Closed {
		t.Errorf("the client got %+v, the container %+v", near.detach, far.detach)
	}
	if n := len(g.links()); n != 0 {
		t.Errorf("%d links are left", n)
	}
}

// TestRoutedDetachBehindMessages: messages that were sent before a detach reach a slow receiver before the detach. A message in
// progress is aborted (RT L32).
func TestRoutedDetachBehindMessages(t *testing.T) {
	g, client, container := routed(t)
	near, far := routedSender(t, client, container)
	far.grant(100)
	container.holdWindow = true // 2048 frames, and then nothing
	container.w.fullAfter(100)
	for i := range 20 {
		near.transfer(&amqp.OutDelivery{Settled: true}, append(plain(fmt.Sprint(i)), bytes.Repeat([]byte{0, 0x53, amqp.CodeData, 0xa0, 0}, 5000)...))
	}
	st := near.start(&amqp.OutDelivery{})
	st.more(append(plain(""), make([]byte, 50000)...))
	near.l.Detach(false, nil)
	g.run()
	if far.detach != nil || near.detach != nil {
		t.Fatalf("detached: %v, %v", far.detach, near.detach)
	}
	container.w.unblock()
	g.run()
	n := 0
	for _, d := range far.got {
		if d.whole {
			n++
		}
	}
	if n != 20 || far.detach == nil || near.detach == nil {
		t.Errorf("%d messages arrived; detached: %v, %v", n, far.detach, near.detach)
	}
	if last := far.got[len(far.got)-1]; len(far.got) == 21 && !last.aborted {
		t.Error("the half message was not aborted")
	}
}

// TestRoutedLost: the loss of one end is reported to the other (RT L33), after an outcome for each delivery that had none (L34).
func TestRoutedLost(t *testing.T) {
	const text = "Connectivity to the peer container was lost"
	t.Run("container", func(t *testing.T) {
		g, client, container := routed(t)
		near, far := routedSender(t, client, container)
		far.grant(2)
		x, y := near.send("a"), near.send("b")
		g.run()
		far.sendDisposition(0, 0, amqp.StateAccepted, true)
		container.die()
		g.run()
		wantDispositions(t, []*sent{x}, "accepted settled")
		wantDispositions(t, []*sent{y}) // RT L34
		if d := near.detach; d == nil || !d.Closed || d.Error == nil || d.Error.Condition != "qd:routed-link-lost" || d.Error.Description != text {
			t.Errorf("the client got the attach %+v, want the container's source", d)
		}
	})
	t.Run("its session", func(t *testing.T) {
		g, client, container := routed(t)
		near, far := routedReceiver(t, client, container, 5)
		far.l.Session.End(nil)
		g.run()
		if d := near.detach; d == nil || !d.Closed || d.Error == nil || d.Error.Condition != "qd:routed-link-lost" {
			t.Errorf("the client got the attach %+v, want the container's source", d)
		}
		_, again := routedReceiver(t, client, container, 5) // in a new session (L35)
		again.send("again")
		g.run()
		wantBodies(t, client.ends[1], "again")
	})
	for _, expiry := range []amqp.Symbol{"", amqp.ExpiryNever} {
		t.Run("client, expiry "+string(expiry), func(t *testing.T) {
			g, client, container := routed(t)
			e := client.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Address: amqp.Some("lr"), ExpiryPolicy: expiry}, Target: &amqp.Target{}})
			e.l.Grant(3)
			g.run()
			far := container.routerLinks[0]
			x := far.send("unsettled")
			g.run()
			client.die()
			g.run()
			if d := far.detach; d == nil || d.Closed != (expiry == "") || d.Error == nil || d.Error.Condition != "qd:routed-link-lost" {
				t.Errorf("the container got the detach %+v, want qd:routed-link-lost", d)
			}
			wantDispositions(t, []*sent{x}, "modified failed settled")
		})
	}
	t.Run("container, before it answered", func(t *testing.T) {
		g, client, container := routed(t)
		container.onAttach = nil
		e := client.attach(amqp.RoleSender, amqp.Attach{Source: &amqp.Source{}, Target: target("lr")})
		g.run()
		container.die()
		g.run()
		if d := e.detach; e.answer == nil || e.answer.Target != nil || d == nil || !d.Closed || d.Error == nil || d.Error.Condition != "qd:routed-link-lost" {
			t.Errorf("the client got %+v, %+v", e.answer, d)
		}
		if n := len(g.links()); n != 0 {
			t.Errorf("%d links are left", n)
		}
		e = client.attach(amqp.RoleSender, amqp.Attach{Source: &amqp.Source{}, Target: target("lr")})
		g.run()
		if d := e.detach; e.answer == nil || e.answer.Target != nil || e.answer.Source == nil || d == nil || d.Error == nil || d.Error.Condition != "qd:no-route-to-dest" {
			t.Errorf("without a container: %+v, %+v", e.answer, d)
		}
		client.sender("ordinary")
	})
	t.Run("client, before the container answered", func(t *testing.T) {
		g, client, container := routed(t)
		container.onAttach = nil
		client.attach(amqp.RoleSender, amqp.Attach{Source: &amqp.Source{}, Target: target("lr")})
		g.run()
		client.die()
		g.run()
		far := container.routerLinks[0]
		if far.detach == nil {
			t.Error("the container got no detach")
		}
	})
	t.Run("client detaches before the container answered", func(t *testing.T) {
		g, client, container := routed(t)
		container.onAttach = nil
		e := client.attach(amqp.RoleSender, amqp.Attach{Source: &amqp.Source{}, Target: target("lr")})
		g.run()
		e.l.TellAnswer = true
		e.l.Detach(true, nil)
		g.run()
		far := container.routerLinks[0]
		far.l.Attach(&amqp.Attach{Source: far.answer.Source, Target: far.answer.Target})
		if far.detach != nil && !far.l.LocalDetached() {
			far.l.Detach(true, nil)
		}
		g.run()
		if e.detach == nil { // the detach must follow an attach
			t.Error("the client's detach was not answered")
		}
		if n := len(g.links()); n != 0 {
			t.Errorf("%d links are left", n)
		}
	})
}

// TestRoutedRefused: the far end's refusal reaches the client as an attach followed by a detach (U08 e).
func TestRoutedRefused(t *testing.T) {
	g, client, container := routed(t)
	fault := &amqp.Error{Condition: "my:no", Description: "not here"}
	container.onAttach = func(e *end) {
		a := &amqp.Attach{Source: e.answer.Source}
		if e.l.Role == amqp.RoleSender {
			a = &amqp.Attach{Target: e.answer.Target}
		}
		e.l.Attach(a)
		e.l.Detach(true, fault)
	}
	for _, role := range []amqp.Role{amqp.RoleSender, amqp.RoleReceiver} {
		e := client.attach(role, amqp.Attach{Source: &amqp.Source{Address: amqp.Some("lr.s")}, Target: target("lr.t")})
		g.run()
		a, d := e.answer, e.detach
		if a == nil || (a.Target != nil) != (role == amqp.RoleReceiver) || (a.Source != nil) != (role == amqp.RoleSender) {
			t.Errorf("%v: attach %+v", role, a)
		}
		if d == nil || !d.Closed || d.Error == nil || d.Error.Condition != fault.Condition || d.Error.Description != fault.Description {
			t.Errorf("%v: detach %+v", role, d)
		}
	}
	if n := len(g.links()); n != 0 {
		t.Errorf("%d links are left", n)
	}
}

// TestRoutedRefusedTogether: a container that refuses several senders in one write gets an answer for each, and the clients are
// refused in order.
func TestRoutedRefusedTogether(t *testing.T) {
	g, client, container := routed(t)
	container.onAttach = nil
	var list []*end
	for range 3 {
		list = append(list, client.attach(amqp.RoleSender, amqp.Attach{Source: &amqp.Source{}, Target: target("lr")}))
	}
	g.run()
	for _, far := range container.routerLinks {
		far.l.TellAnswer = true
		far.l.Attach(&amqp.Attach{Source: far.answer.Source})
		far.l.Detach(true, &amqp.Error{Condition: amqp.ErrCondNotFound, Description: "no such queue"})
	}
	g.run()
	for i, e := range list {
		if e.answer == nil || e.answer.Target != nil || e.detach == nil || e.detach.Error == nil || e.detach.Error.Description != "no such queue" {
			t.Errorf("client %d got %+v %+v", i, e.answer, e.detach)
		}
		if container.routerLinks[i].detach == nil {
			t.Errorf("the container's detach %d was not answered", i)
		}
	}
}

// TestRoutedReceiverBlocked: the backlog of a receiver that does not read is bounded. The sender's credit is suspended, and the
// unused part is restored later. The container's other routed links continue.
func TestRoutedReceiverBlocked(t *testing.T) {
	g, client, container := routed(t)
	near, far := routedReceiver(t, client, container, 100000)
	other := g.peer(func(_ *ConnOptions, cfg *amqp.ConnConfig) { cfg.ContainerID = "other" })
	near2, far2 := routedReceiver(t, other, container, 100000)
	client.w.fullAfter(1000)
	body := strings.Repeat("x", 1000)
	n := 0
	for ; far.l.Credit() > 0 && n < 50000; n++ {
		far.sendSettled(body)
		if n%50 == 0 {
			g.run()
		}
	}
	if n == 50000 {
		t.Fatal("the sender was not stopped")
	}
	if held := near.out().pair.backlog; held < routedHighWater || held > 2*routedHighWater {
		t.Errorf("the backlog is %d bytes, want between one and two times routedHighWater", held)
	}
	for range 1000 {
		far2.sendSettled("free")
		if far2.l.Credit() == 0 {
			t.Fatal("the other link is stopped too")
		}
	}
	g.run()
	if len(near2.got) != 1000 {
		t.Fatalf("%d messages arrived on the other link", len(near2.got))
	}
	client.w.unblock()
	g.run()
	if len(near.got) != n || far.l.Credit() != uint32(100000-n) {
		t.Errorf("%d of %d messages arrived; the sender has credit %d", len(near.got), n, far.l.Credit())
	}
	if near.out().pair.backlog != 0 || near.out().pair.excess != 0 || far.l.Session.OutWindow() == 0 {
		t.Errorf("held %d, excess %d, window %d", near.out().pair.backlog, near.out().pair.excess, far.l.Session.OutWindow())
	}
}

// TestRoutedStreamBlocked: an endless message to a receiver that does not read eventually closes the session window. The socket is
// still read, and another client's links continue in another session.
func TestRoutedStreamBlocked(t *testing.T) {
	g, client, container := routed(t)
	near, far := routedReceiver(t, client, container, 10)
	other := g.peer(func(_ *ConnOptions, cfg *amqp.ConnConfig) { cfg.ContainerID = "other" })
	near2, far2 := routedReceiver(t, other, container, 10)
	client.w.fullAfter(1000)
	st := far.start(&amqp.OutDelivery{Settled: true})
	piece := make([]byte, 16000)
	total := st.sendSome(plain("")[:3], false)
	first := append([]byte{0xb0, 0x7f, 0xff, 0xff, 0xff}, piece...)
	total += st.sendSome(first, false)
	for i := 0; i < 8000 && far.l.Session.OutWindow() > 0; i++ {
		total += st.sendSome(piece, false)
		if i%8 == 0 {
			g.run()
		}
	}
	if total > 40<<20 || total < 1<<20 {
		t.Fatalf("the container could send %d bytes, want 1 to 40 MiB", total)
	}
	if far2.l.Session.OutWindow() == 0 {
		t.Fatal("the other client's link is in the same session")
	}
	far2.sendSettled("free")
	g.run()
	if len(near2.got) != 1 {
		t.Error("the other client's link is blocked")
	}
	client.w.unblock()
	g.run()
	if got := len(near.got[0].payload); got != total {
		t.Errorf("%d of %d bytes arrived", got, total)
	}
	if far.l.Session.OutWindow() == 0 {
		t.Error("the window stays closed")
	}
	st.last(piece)
	g.run()
	if !near.got[0].whole {
		t.Error("the message did not end")
	}
}

// TestRoutedSettledByReceiver: a receiver that asks for settled deliveries gets them, and the sender gets accepted (RT F75).
func TestRoutedSettledByReceiver(t *testing.T) {
	g, client, container := routed(t)
	e := client.attach(amqp.RoleReceiver, amqp.Attach{SndSettleMode: amqp.Some(amqp.SndSettleModeSettled),
		Source: &amqp.Source{Address: amqp.Some("lr")}, Target: &amqp.Target{}})
	e.l.Grant(5)
	g.run()
	x := container.routerLinks[0].send("m")
	g.run()
	if len(e.got) != 1 || !e.got[0].settled {
		t.Errorf("got %+v", e.got)
	}
	wantDispositions(t, []*sent{x}, "accepted settled")
}

// TestRoutedBeyondCredit: messages that a broker sends beyond the credit wait for the client's next credit, and arrive intact (CFG
// R25).
func TestRoutedBeyondCredit(t *testing.T) {
	g, client, container := routed(t)
	near, far := routedReceiver(t, client, container, 10)
	const beyond = 12
	for range 10 + beyond {
		far.sendAnyway("x")
	}
	g.run()
	if len(near.got) != 10 || far.detach != nil {
		t.Fatalf("%d messages arrived on credit for 10, detach %+v", len(near.got), far.detach)
	}
	near.grant(10)
	g.run()
	if len(near.got) != 20 || far.l.Credit() != 0 {
		t.Errorf("%d messages arrived on credit for 20; the sender has credit %d", len(near.got), far.l.Credit())
	}
	near.grant(10)
	g.run()
	if len(near.got) != 10+beyond || far.l.Credit() != 30-10-beyond {
		t.Errorf("%d messages arrived; the sender has credit %d, want %d", len(near.got), far.l.Credit(), 30-10-beyond)
	}
}

// TestRoutedOverrun: a sender that keeps sending beyond its credit loses the link, and the far end is detached.
func TestRoutedOverrun(t *testing.T) {
	g, client, container := routed(t)
	near, far := routedSender(t, client, container)
	far.grant(1)
	for range 1 + 4 + 50 + 1 {
		near.sendAnyway("a")
	}
	g.run()
	far.grant(100) // the detach follows the queued messages
	g.run()
	if d := near.detach; d == nil || d.Error == nil || d.Error.Condition != amqp.ErrCondTransferLimitExceeded {
		t.Errorf("the sender got the detach %+v, want transfer-limit-exceeded", d)
	}
	if far.detach == nil {
		t.Error("the far end got no detach")
	}
	if n := len(g.links()); n != 0 {
		t.Errorf("%d links are left", n)
	}
}

// TestRoutedOverrunEarly: a sender that overruns its credit before its attach is answered loses the link at once, whatever the far
// end does.
func TestRoutedOverrunEarly(t *testing.T) {
	g, client, container := routed(t)
	container.onAttach = nil
	near := client.attach(amqp.RoleSender, amqp.Attach{Source: &amqp.Source{}, Target: target("lr")})
	near.l.Start(&amqp.OutDelivery{})
	near.l.SendFrames(&amqp.OutDelivery{}, true, true, plain("a"), 1<<20)
	g.run()
	if d := near.detach; near.answer == nil || d == nil || d.Error == nil || d.Error.Condition != amqp.ErrCondTransferLimitExceeded {
		t.Errorf("the sender got %+v, %+v", near.answer, d)
	}
	far := container.routerLinks[0]
	if far.detach == nil {
		t.Error("the far end got no detach")
	}
	far.l.Attach(&amqp.Attach{Source: far.answer.Source, Target: far.answer.Target})
	far.l.Detach(true, nil)
	g.run()
	if n := len(g.links()); n != 0 {
		t.Errorf("%d links are left", n)
	}
	near.l = client.s.NewLink(near.l.Name, amqp.RoleSender) // the name is free
	near.l.Owner = near
	near.answer = nil
	near.l.Attach(&amqp.Attach{Source: &amqp.Source{}, Target: target("lr")})
	g.run()
	if len(container.routerLinks) != 2 {
		t.Errorf("the container was asked for %d links", len(container.routerLinks))
	}
}

// TestRoutedCounts: routed deliveries count as ingress and egress (RT 6.3), and do not affect the other counters.
func TestRoutedCounts(t *testing.T) {
	g, client, container := routed(t)
	near, far := routedSender(t, client, container)
	far.grant(10)
	for range 3 {
		near.send("m")
	}
	near.sendSettled("s")
	g.run()
	far.sendDisposition(0, 1, amqp.StateAccepted, true)
	far.sendDisposition(2, 2, amqp.StateReleased, true)
	s := g.r.Stats()
	if s.Ingress != 4 || s.Egress != 4 || s.Accepted != 2 || s.Released != 1 || s.Presettled != 1 || s.EgressRouteContainer != 0 || s.Transit != 0 {
		t.Errorf("stats %+v", s)
	}
	if i := near.info(); i.Accepted != 2 || i.Deliveries != 4 || i.Unsettled != 0 || i.CreditAvailable != 6 {
		t.Errorf("link %+v", i)
	}
	near.close()
	if n := g.r.Stats(); n.Ingress != 4 || n.Egress != 4 {
		t.Errorf("after the link has ended: %+v", n)
	}
}

// TestRoutedSameName: two peers with the same container id and link name get two links with different names at the container (RT
// E8).
func TestRoutedSameName(t *testing.T) {
	g, client, container := routed(t)
	twin := g.peer(func(_ *ConnOptions, cfg *amqp.ConnConfig) { cfg.ContainerID = "client" })
	near, far := routedSender(t, client, container)
	near2, far2 := routedSender(t, twin, container)
	if far.l.Name != "l0@client" || !strings.HasPrefix(far2.l.Name, "l0@client@") {
		t.Errorf("named %q and %q", far.l.Name, far2.l.Name)
	}
	far.grant(1)
	far2.grant(1)
	near.send("one")
	near2.send("two")
	g.run()
	wantBodies(t, far, "one")
	wantBodies(t, far2, "two")
	near.close()
	again := client.sender("lr") // the first name is free again
	if name := container.routerLinks[2].l.Name; name != "l1@client" || again.detach != nil {
		t.Errorf("named %q", name)
	}
}

// TestRoutedAddresses: a link route's address exists while it is served, and the routes of other routers are reported to link
// routing (IR 2.12, 2.13).
func TestRoutedAddresses(t *testing.T) {
	g := newRig(t, func(o *Options) { o.Mode = Interior })
	var told []string
	g.r.SetLinkRouting(learner{&told})
	var h *RouteHold
	g.inCore(func(k *Core) {
		h = k.HoldRoute("Clr")
		h.Serve(2)
		k.SetLinkRouteCount(1)
		n := &node{id: "B", index: 7, mapped: map[address.Key]nodeWish{}}
		n.route.Store(noRoute)
		g.r.core.mapAddress("Epat/*", n, -1)
		g.r.core.mapAddress("Epat/*", n, -1)
		g.r.core.mapAddress("M0q", n, -1)
		if n := g.r.core.nextHop("B"); n != nil || g.r.core.reachableRouter("B") {
			t.Errorf("got a route to an unknown router: %v", n)
		}
	})
	if a := g.addressInfo("Clr"); a.Containers != 2 || a.Distribution != LinkBalanced {
		t.Errorf("%+v", a)
	}
	if a := g.addressInfo("Epat/*"); a.Distribution != LinkBalanced {
		t.Errorf("%+v", a)
	}
	g.inCore(func(*Core) {
		n := g.r.table["Epat/*"].remotes[0]
		g.r.core.unmapAddress("Epat/*", n)
		g.r.core.unmapAddress("M0q", n)
		h.Release()
	})
	for _, a := range g.r.Addresses() {
		if a.Key == "Clr" || a.Key == "Epat/*" {
			t.Errorf("%s is left", a.Key)
		}
	}
	if want := []string{"Epat/* B 7 true", "Epat/* B 7 false"}; !slices.Equal(told, want) {
		t.Errorf("link routing was notified of %q, want %q", told, want)
	}
	if n := g.r.Stats().LinkRouteCount; n != 1 {
		t.Errorf("%d link routes", n)
	}
}

type learner struct{ told *[]string }

func (l learner) Serves(bool, string, func(string) bool) (bool, bool) { return false, false }
func (l learner) Matches(bool, string) (address.Key, bool)            { return "", false }
func (l learner) Route(*LinkQuery) *RoutedLink                        { return nil }
func (l learner) CostsChanged()                                       {}
func (l learner) Learned(key address.Key, router string, index int, serves bool) {
	*l.told = append(*l.told, fmt.Sprint(key, " ", router, " ", index, " ", serves))
}

// TestRoutedAttachTooLong: an attach whose termini or name do not fit into the container's frame size is refused. Sending it would
// end the connection with all its links, and dropping a filter would change the link's meaning. Optional fields are dropped.
func TestRoutedAttachTooLong(t *testing.T) {
	g, client, _ := routed(t)
	container := g.peer(func(o *ConnOptions, cfg *amqp.ConnConfig) { o.Role, cfg.MaxFrameSize = RoleRouteContainer, 512 })
	container.onAttach = func(e *end) {
		e.l.Attach(&amqp.Attach{Source: e.answer.Source, Target: e.answer.Target})
	}
	g.r.SetLinkRouting(routeTo{g, container})
	long := strings.Repeat("x", 600)
	filter := amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("f"), Value: long}})
	for _, a := range []amqp.Attach{
		{Source: &amqp.Source{Address: amqp.Some("lr" + long)}, Target: &amqp.Target{}},
		{Source: &amqp.Source{Address: amqp.Some("lr"), Filter: filter}, Target: &amqp.Target{}},
	} {
		e := client.attach(amqp.RoleReceiver, a)
		g.run()
		if e.detach == nil || e.detach.Error == nil || e.detach.Error.Condition != "amqp:frame-size-too-small" {
			t.Errorf("got the detach %+v", e.detach)
		}
	}
	e := client.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Address: amqp.Some("lr")}, Target: &amqp.Target{}, Properties: filter})
	g.run()
	if e.answer == nil || e.detach != nil || container.closed != nil || len(container.routerLinks) != 1 {
		t.Errorf("answer %v, detach %v, %d at the container", e.answer, e.detach, len(container.routerLinks))
	}
	e.close()
	if n := len(g.links()); n != 0 {
		t.Errorf("%d links are left", n)
	}
}

// TestRoutedAnswerTooLong: if a container's attach does not fit into the client's frame size, both ends of that link are detached.
// The client's connection and its other links continue. A container's refusal is always forwarded, shortened if necessary.
func TestRoutedAnswerTooLong(t *testing.T) {
	g, _, container := routed(t)
	client := g.peer(func(_ *ConnOptions, cfg *amqp.ConnConfig) { cfg.MaxFrameSize = 512 })
	long := strings.Repeat("x", 600)
	filter := amqp.Raw(amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("f"), Value: long}}))
	other := client.sender("lr")
	for _, role := range []amqp.Role{amqp.RoleReceiver, amqp.RoleSender} {
		for name, answer := range map[string]amqp.Attach{
			"address":      {Source: &amqp.Source{Address: amqp.Some(long)}, Target: target(long)},
			"own end":      {Source: &amqp.Source{Address: amqp.Some("lr"), Filter: filter}, Target: &amqp.Target{Address: amqp.Some("lr"), Capabilities: amqp.AppendValue(nil, amqp.Symbol(long))}},
			"capabilities": {Source: &amqp.Source{Address: amqp.Some("lr"), Capabilities: amqp.AppendValue(nil, amqp.Symbol(long))}, Target: target(long)},
		} {
			container.onAttach = func(e *end) {
				e.l.TellAnswer = true
				e.l.Attach(&answer)
			}
			e := client.attach(role, amqp.Attach{Source: &amqp.Source{Address: amqp.Some("lr")}, Target: target("lr")})
			e.l.Grant(5)
			g.run()
			far := container.routerLinks[len(container.routerLinks)-1]
			for what, e := range map[string]*end{"client": e, "container": far} {
				if e.detach == nil || !e.detach.Closed || e.detach.Error == nil || e.detach.Error.Condition != "amqp:frame-size-too-small" {
					t.Errorf("%v, %s: the %s got the detach %+v, want amqp:frame-size-too-small", role, name, what, e.detach)
				}
			}
			if e.answer == nil || role == amqp.RoleReceiver && e.answer.Source != nil || role == amqp.RoleSender && e.answer.Target != nil {
				t.Errorf("%v, %s: answered %+v", role, name, e.answer)
			}
			e.l.Detach(true, nil)
			far.l.Detach(true, nil)
			g.run()
		}
	}
	container.onAttach = func(e *end) {
		e.l.Attach(&amqp.Attach{Source: &amqp.Source{Address: amqp.Some(long)}})
		e.l.Detach(true, &amqp.Error{Condition: "my:fault"})
	}
	e := client.attach(amqp.RoleSender, amqp.Attach{Source: &amqp.Source{}, Target: target("lr")})
	g.run()
	if e.detach == nil || e.detach.Error == nil || e.detach.Error.Condition != "my:fault" {
		t.Errorf("refused with %+v", e.detach)
	}
	if client.closed != nil || container.closed != nil || !other.l.Attached() {
		t.Errorf("closed %+v and %+v", client.closed, container.closed)
	}
	e.l.Detach(true, nil)
	g.run()
	if n := len(g.links()); n != 2 {
		t.Errorf("%d links, want the two halves of the other one", n)
	}
}

// TestAnswerTooLong: the same applies to links that are not routed, whose answer repeats the attach (RT E14). A peer may send larger
// frames than it accepts.
func TestAnswerTooLong(t *testing.T) {
	g := newRig(t, nil)
	client := g.peer(func(_ *ConnOptions, cfg *amqp.ConnConfig) { cfg.MaxFrameSize = 512 })
	long := strings.Repeat("x", 600)
	filter := amqp.Raw(amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("f"), Value: long}}))
	other := client.sender("q")
	for _, a := range []amqp.Attach{
		{Source: &amqp.Source{Address: amqp.Some(long)}, Target: target("q")},
		{Source: &amqp.Source{Address: amqp.Some("q")}, Target: target(long)},
	} {
		for _, role := range []amqp.Role{amqp.RoleReceiver, amqp.RoleSender} {
			e := client.attach(role, a)
			g.run()
			if e.detach == nil || e.detach.Error == nil || e.detach.Error.Condition != "amqp:frame-size-too-small" {
				t.Errorf("%v: got the detach %+v", role, e.detach)
			}
			e.l.Detach(true, nil)
			g.run()
		}
	}
	e := client.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Address: amqp.Some("q"), Filter: filter}, Target: &amqp.Target{}})
	g.run()
	if e.detach != nil || e.answer == nil || e.answer.Source == nil {
		t.Errorf("got the attach %+v and the detach %+v", e.answer, e.detach)
	}
	if client.closed != nil || !other.l.Attached() || len(g.links()) != 2 {
		t.Errorf("closed %+v, %d links", client.closed, len(g.links()))
	}
}

// TestRoutedHandleMax: a container's handle-max is respected, even while the begin that announces it is in flight. Further links
// use further sessions (AMQP 1.0 part 2 §2.7.2), and the handles of ended links are reused.
func TestRoutedHandleMax(t *testing.T) {
	for _, limit := range []uint32{4, 255} {
		g, client, _ := routed(t)
		container := g.peer(func(o *ConnOptions, cfg *amqp.ConnConfig) {
			o.Role, cfg.HandleMax = RoleRouteContainer, limit
		})
		container.onAttach = func(e *end) {
			e.l.Attach(&amqp.Attach{Source: e.answer.Source, Target: e.answer.Target})
		}
		g.r.SetLinkRouting(routeTo{g, container})
		if limit < 255 {
			client.sender("lr") // the begin has arrived
		}
		count := int(limit) * 3
		attach := func() (list []*end) {
			for range count {
				list = append(list, client.attach(amqp.RoleSender, amqp.Attach{Source: &amqp.Source{}, Target: target("lr")}))
			}
			g.run()
			return list
		}
		links := attach()
		sessions := map[*amqp.Session]int{}
		for _, e := range container.routerLinks {
			if e.l.Attached() {
				sessions[e.l.Session]++
			}
		}
		if container.closed != nil || len(sessions) < 3 || len(sessions) > 4 {
			t.Fatalf("closed %+v, %d sessions", container.closed, len(sessions))
		}
		for _, e := range links {
			if !e.l.Attached() {
				t.Errorf("%s is not attached", e.l.Name)
			}
			e.l.Detach(true, nil)
		}
		g.run()
		attach()
		for _, e := range container.routerLinks {
			if e.l.Attached() {
				sessions[e.l.Session]++
			}
		}
		if len(sessions) > 4 {
			t.Errorf("%d sessions in the end", len(sessions))
		}
	}
}
