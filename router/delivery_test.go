package router

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"unsafe"

	"pgregory.net/rapid"

	"qdrouter/address"
	"qdrouter/amqp"
)

// The parts of a delivery state that are forwarded to the other side (RT F72 to F74).
func TestRelayedState(t *testing.T) {
	rejected := amqp.AppendRejected(nil, &amqp.Error{Condition: "app:bad", Description: "no good",
		Info: amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("a"), Value: int32(1)}})})
	annotations := amqp.Raw(amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("x"), Value: "y"}}))
	received := amqp.AppendReceived(nil, amqp.Received{SectionNumber: 1, SectionOffset: 70000})
	private := amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(999), Value: amqp.List{"a", int32(1)}})
	declared := amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(0x33), Value: amqp.List{[]byte{1, 2}}})
	tests := []struct {
		name     string
		in, want amqp.Raw
		code     uint64
	}{
		{"none", nil, nil, 0},
		{"accepted", amqp.StateAccepted, amqp.StateAccepted, amqp.CodeAccepted},
		{"accepted with fields", amqp.Raw{0, 0x53, 0x24, 0xc0, 2, 1, 0x40}, amqp.StateAccepted, amqp.CodeAccepted},
		{"accepted by name", append(append([]byte{0, 0xa3, 18}, "amqp:accepted:list"...), 0x45), amqp.StateAccepted, amqp.CodeAccepted},
		{"released", amqp.Raw{0, 0x80, 0, 0, 0, 0, 0, 0, 0, 0x26, 0x45}, amqp.StateReleased, amqp.CodeReleased},
		{"rejected", rejected, rejected, amqp.CodeRejected},
		{"modified", amqp.AppendModified(nil, false, false, nil), amqp.AppendModified(nil, true, false, nil), amqp.CodeModified},
		{"modified here", amqp.AppendModified(nil, false, true, annotations), amqp.AppendModified(nil, true, true, annotations), amqp.CodeModified},
		{"received", received, received, amqp.CodeReceived},
		{"declared", declared, declared, amqp.CodeDeclared},
		{"private", private, private, 999},
	}
	for _, tt := range tests {
		in := bytes.Clone(tt.in)
		got, code := relayedState(in)
		for i := range in {
			in[i] ^= 0xff // it must share nothing with the read buffer
		}
		if !bytes.Equal(got, tt.want) || code != tt.code {
			t.Errorf("%s: %x code %#x, want %x code %#x", tt.name, got, code, tt.want, tt.code)
		}
	}
}

// Only the four outcomes are terminal states.
func TestTerminalStates(t *testing.T) {
	for code := uint64(0); code < 0x40; code++ {
		want := code == amqp.CodeAccepted || code == amqp.CodeRejected || code == amqp.CodeReleased || code == amqp.CodeModified
		if isTerminal(code) != want {
			t.Errorf("code %#x: terminal %v", code, !want)
		}
	}
}

var (
	stateRejected = amqp.Raw(amqp.AppendRejected(nil, &amqp.Error{Condition: "app:bad", Description: "no good"}))
	stateModified = amqp.Raw(amqp.AppendModified(nil, false, false, nil))
	stateReceived = amqp.Raw(amqp.AppendReceived(nil, amqp.Received{SectionNumber: 1}))
)

// The outcome of a multicast is the strongest of its copies' outcomes, in any order (RT F36). A declared state counts as rejected
// (RT F37).
func TestMulticastStrength(t *testing.T) {
	order := []struct {
		state amqp.Raw
		want  uint32
	}{
		{amqp.StateReleased, strengthReleased}, {stateModified, strengthModified}, {amqp.StateAccepted, strengthAccepted},
		{stateRejected, strengthRejected}, {amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(0x33), Value: amqp.List{[]byte{1}}}), strengthRejected},
	}
	for _, x := range order {
		if got := strengthOf(x.state); got != x.want {
			t.Errorf("%s: strength %d, want %d", stateText(x.state), got, x.want)
		}
	}
	for _, x := range []amqp.Raw{nil, stateReceived} {
		if got := strengthOf(x); got != strengthNone {
			t.Errorf("%s: strength %d", stateText(x), got)
		}
	}
	rapid.Check(t, func(t *rapid.T) {
		n := rapid.IntRange(1, 6).Draw(t, "copies")
		var m multicast
		m.undecided.Store(int32(n))
		want := strengthNone
		for i := range n {
			x := order[rapid.IntRange(0, 3).Draw(t, "state")]
			want = max(want, x.want)
			if last := m.addOutcome(nil, x.state); last != (i == n-1) {
				t.Fatalf("copy %d of %d: last %v", i, n, last)
			}
		}
		if m.strongest.Load() != want {
			t.Fatalf("outcome %d, want %d", m.strongest.Load(), want)
		}
	})
}

// sendN sends n unsettled messages with the bodies 0 to n-1.
func (e *end) sendN(n int) (list []*sent) {
	e.p.g.t.Helper()
	for i := range n {
		list = append(list, e.send(fmt.Sprint(i)))
	}
	return list
}

// linkEndings are the ways in which a link can end.
var linkEndings = map[string]func(*end){
	"detach": (*end).close,
	"end":    func(e *end) { e.l.Session.End(nil); e.p.g.run() },
	"close":  func(e *end) { e.p.eng.Close(nil); e.p.g.run() },
	"drop":   func(e *end) { e.p.die(); e.p.g.run() },
	"kill":   func(e *end) { e.p.g.r.KillConnection(e.p.c.Number(), 0); e.p.g.run() },
}

// When a receiver's link ends, exactly the sent and unsettled deliveries are modified, and the unsent ones released (RT F54, S1). A
// delivery that has an outcome keeps it.
func TestReceiverGone(t *testing.T) {
	for way, lose := range linkEndings {
		t.Run(way, func(t *testing.T) {
			g := newRig(t, nil)
			a, b := g.peer(nil), g.peer(nil)
			r := b.receiver("q", 6)
			s := a.sender("q")
			list := s.sendN(10)
			g.run()
			if n := len(r.got); n != 6 {
				t.Fatalf("got %d deliveries", n)
			}
			r.sendDisposition(0, 0, amqp.StateAccepted, false)
			r.sendDisposition(1, 1, amqp.StateAccepted, true)
			r.sendDisposition(2, 2, stateReceived, false)
			lose(r)
			wantDispositions(t, list[0:1], "accepted", "accepted settled")
			wantDispositions(t, list[1:2], "accepted settled")
			wantDispositions(t, list[2:3], "received 1 0", "modified failed settled")
			wantDispositions(t, list[3:6], "modified failed settled")
			wantDispositions(t, list[6:10], "released settled")
			s.wantCredit(t, 250, false)
			if i := s.info(); i.Unsettled != 0 || i.Accepted != 2 || i.Modified != 4 || i.Released != 4 {
				t.Errorf("counts %+v", i)
			}
			g.wantAddress(t, "M0q", 0)
			s.close()
			g.wantNoAddress(t, "M0q")
		})
	}
}

// wantAddress checks how many consumers an address has.
func (g *rig) wantAddress(t *testing.T, key string, consumers uint32) {
	t.Helper()
	if i := g.addressInfo(key); i.Subscribers != consumers {
		t.Errorf("address %s has %d consumers, want %d", key, i.Subscribers, consumers)
	}
}

func (g *rig) wantNoAddress(t *testing.T, key string) {
	t.Helper()
	if a := g.r.lookup(address.Key(key)); a != nil {
		t.Errorf("address %s still exists", key)
	}
}

// An encoded delivery counts as sent, whether or not it was written (architecture: released or modified when a link dies).
func TestReceiverGoneWithFullSocket(t *testing.T) {
	for _, room := range []int{0, 1, 30, 100} {
		g := newRig(t, nil)
		a, b := g.peer(nil), g.peer(nil)
		r := b.receiver("q", 3)
		s := a.sender("q")
		b.w.fullAfter(room)
		list := s.sendN(5)
		g.run()
		b.die()
		g.run()
		wantDispositions(t, list[:3], "modified failed settled")
		wantDispositions(t, list[3:], "released settled")
		s.wantCredit(t, 250, false)
		_ = r
	}
}

// A partly sent message counts as not sent (RT 2.9), even if the receiver asked for settled deliveries.
func TestPartlySent(t *testing.T) {
	for _, mode := range []uint8{amqp.SndSettleModeMixed, amqp.SndSettleModeSettled} {
		for way, lose := range linkEndings {
			t.Run(fmt.Sprint(way, " mode ", mode), func(t *testing.T) {
				g := newRig(t, nil)
				a := g.peer(nil)
				b := g.peer(func(_ *ConnOptions, cfg *amqp.ConnConfig) { cfg.MaxFrameSize, cfg.SessionFrames = 512, 2 })
				b.holdWindow = true
				r := b.attach(amqp.RoleReceiver, amqp.Attach{SndSettleMode: amqp.Some(mode), Source: &amqp.Source{Address: amqp.Some("q")}})
				r.l.Grant(10)
				g.run()
				s := a.sender("q")
				list := []*sent{s.send(strings.Repeat("x", 2000)), s.send("2")}
				g.run()
				if len(r.got) != 1 || r.got[0].whole || r.got[0].frames != 2 {
					t.Fatalf("got %+v", r.got)
				}
				out := r.out()
				lose(r)
				wantDispositions(t, list, "released settled")
				s.wantCredit(t, 250, false)
				if n := out.load.Load(); n != 0 {
					t.Errorf("the receiver's load is %d, want 0", n)
				}
			})
		}
	}
}

// A receiver that asked for settled deliveries gets them settled, and the sender gets the outcome accepted (RT F75).
func TestSettlingReceiver(t *testing.T) {
	g := newRig(t, nil)
	a, b := g.peer(nil), g.peer(nil)
	r := b.attach(amqp.RoleReceiver, amqp.Attach{SndSettleMode: amqp.Some(amqp.SndSettleModeSettled), Source: &amqp.Source{Address: amqp.Some("q")}})
	r.l.Grant(2)
	g.run()
	s := a.sender("q")
	list := s.sendN(3)
	list = append(list, s.send(strings.Repeat("y", 100000)))
	g.run()
	wantBodies(t, r, "0", "1")
	wantDispositions(t, list[:2], "accepted settled")
	wantDispositions(t, list[2:])
	r.grant(2)
	wantDispositions(t, list, "accepted settled")
	for _, d := range r.got {
		if !d.settled {
			t.Error("an unsettled delivery arrived, want only settled ones")
		}
	}
	s.wantCredit(t, 250, false)
	if i := r.info(); i.Accepted != 4 || i.Deliveries != 4 || i.Unsettled != 0 {
		t.Errorf("counts %+v", i)
	}
}

// States and settlement are forwarded separately in both directions (RT F70, F71). A terminal state is final, and a disposition
// that changes nothing is not forwarded (RT F76).
func TestStatesRelayed(t *testing.T) {
	private := amqp.Raw(amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(999), Value: amqp.List{"x"}}))
	type word struct {
		by      string
		state   amqp.Raw
		settled bool
	}
	tests := []struct {
		name     string
		words    []word
		sender   []string // the dispositions that the sender gets
		receiver []string
	}{
		{"receiver settles", []word{{"r", amqp.StateAccepted, true}}, []string{"accepted settled"}, nil},
		{"without outcome", []word{{"r", nil, true}}, []string{"nothing settled"}, nil},
		{"three-way settlement", []word{{"r", amqp.StateAccepted, false}, {"s", nil, true}}, []string{"accepted"}, []string{"nothing settled"}},
		{"state, then settled", []word{{"r", stateRejected, false}, {"r", nil, true}},
			[]string{`rejected app:bad "no good"`, `rejected app:bad "no good" settled`}, nil},
		{"repeated outcome", []word{{"r", amqp.StateAccepted, false}, {"r", amqp.StateAccepted, false}, {"r", amqp.StateAccepted, true}},
			[]string{"accepted", "accepted settled"}, nil},
		{"second, different outcome", []word{{"r", amqp.StateAccepted, false}, {"r", amqp.StateReleased, false}, {"r", stateRejected, true}},
			[]string{"accepted", "accepted settled"}, nil},
		{"received, then accepted", []word{{"r", stateReceived, false}, {"r", stateReceived, false}, {"r", amqp.StateAccepted, true}},
			[]string{"received 1 0", "accepted settled"}, nil},
		{"settled after received", []word{{"r", stateReceived, false}, {"r", nil, true}}, []string{"received 1 0", "nothing settled"}, nil},
		{"modified", []word{{"r", stateModified, true}}, []string{"modified failed settled"}, nil},
		{"private state", []word{{"r", private, false}, {"r", amqp.StateAccepted, true}}, []string{`@999(999) ["x"]`, "accepted settled"}, nil},
		{"sender settles first", []word{{"s", nil, true}, {"r", amqp.StateAccepted, true}}, nil, []string{"nothing settled"}},
		{"sender's state", []word{{"s", private, false}, {"r", amqp.StateAccepted, true}}, []string{"accepted settled"}, []string{`@999(999) ["x"]`}},
		{"sender settles with state", []word{{"s", stateModified, true}}, nil, []string{"modified failed settled"}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			g := newRig(t, nil)
			a, b := g.peer(nil), g.peer(nil)
			r := b.receiver("q", 10)
			s := a.sender("q")
			x := s.send("1")
			g.run()
			for _, w := range tt.words {
				if w.by == "r" {
					r.sendDisposition(0, 0, w.state, w.settled)
				} else {
					x.sendDisposition(a, w.state, w.settled)
				}
			}
			if !slices.Equal(x.dispositions, tt.sender) {
				t.Errorf("the sender got %q, want %q", x.dispositions, tt.sender)
			}
			if !slices.Equal(r.got[0].dispositions, tt.receiver) {
				t.Errorf("the receiver got %q, want %q", r.got[0].dispositions, tt.receiver)
			}
			s.wantCredit(t, 250, false)
			for _, e := range []*end{s, r} {
				if i := e.info(); i.Unsettled != 0 {
					t.Errorf("%d unsettled on link %s", i.Unsettled, e.l.Name)
				}
			}
			if n := r.out().load.Load(); n != 0 {
				t.Errorf("the receiver's load is %d, want 0", n)
			}
		})
	}
}

// A state in a transfer is forwarded with the transfer (RT F72).
func TestStateOnTransfer(t *testing.T) {
	private := amqp.Raw(amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(999), Value: amqp.List{"x"}}))
	g := newRig(t, nil)
	a, b := g.peer(nil), g.peer(nil)
	r := b.receiver("q", 1)
	s := a.sender("q")
	for _, body := range []string{"1", "2", strings.Repeat("z", 50000)} { // the second waits for credit
		s.transfer(&amqp.OutDelivery{State: private, Format: 7}, plain(body))
	}
	g.run()
	r.grant(10)
	for i, d := range r.got {
		if stateText(d.state) != `@999(999) ["x"]` || d.format != 7 {
			t.Errorf("delivery %d has state %s, format %d", i, stateText(d.state), d.format)
		}
	}
	if len(r.got) != 3 {
		t.Errorf("got %d deliveries", len(r.got))
	}
}

// The messages of a lost sender stay with the receiver, which is not notified and may still settle them (RT F56).
func TestSenderGone(t *testing.T) {
	for way, lose := range linkEndings {
		t.Run(way, func(t *testing.T) {
			g := newRig(t, nil)
			a, b := g.peer(nil), g.peer(nil)
			r := b.receiver("q", 2)
			s := a.sender("q")
			s.sendN(3)
			g.run()
			out := r.out()
			lose(s)
			g.wantAddress(t, "M0q", 1)
			r.sendDisposition(0, 1, amqp.StateAccepted, true)
			r.grant(2)
			wantBodies(t, r, "0", "1", "2")
			r.sendDisposition(2, 2, stateRejected, true)
			for _, d := range r.got {
				if d.dispositions != nil {
					t.Errorf("the receiver got the dispositions %q, want none", d.dispositions)
				}
			}
			if i := r.info(); i.Accepted != 2 || i.Rejected != 1 || i.Unsettled != 0 || out.load.Load() != 0 {
				t.Errorf("load %d, counts %+v", out.load.Load(), i)
			}
		})
	}
}

// An outcome that reached no sender is settled without being confirmed, whether it arrived before or after the loss (RT F56).
func TestOutcomeForALostSenderIsNotConfirmed(t *testing.T) {
	for way, lose := range linkEndings {
		t.Run(way, func(t *testing.T) {
			g := newRig(t, nil)
			r := g.peer(nil).receiver("q", 2)
			s := g.peer(nil).sender("q")
			s.sendN(2)
			g.run()
			r.sendDisposition(0, 0, amqp.StateAccepted, false)
			lose(s)
			g.run()
			r.sendDisposition(1, 1, amqp.StateAccepted, false)
			for i, d := range r.got {
				if len(d.dispositions) != 1 || d.dispositions[0] != stateText(nil)+" settled" {
					t.Errorf("delivery %d: the receiver got %q, want a settlement without a state", i, d.dispositions)
				}
			}
		})
	}
}

// If a sender settles a delivery that still waits for credit, it is sent settled, with the sender's last state.
func TestSettledInQueue(t *testing.T) {
	g := newRig(t, nil)
	a, b := g.peer(nil), g.peer(nil)
	r := b.receiver("q", 0)
	s := a.sender("q")
	list := s.sendN(3)
	g.run()
	list[0].sendDisposition(a, nil, true)
	list[1].sendDisposition(a, stateReceived, false)
	s.wantCredit(t, 248, false)
	r.grant(3)
	r.sendDisposition(1, 2, amqp.StateAccepted, true)
	if !r.got[0].settled || r.got[1].settled || len(r.got) != 3 || stateText(r.got[1].state) != "received 1 0" || r.got[2].state != nil {
		t.Errorf("got %+v", r.got)
	}
	wantDispositions(t, list[:1])
	wantDispositions(t, list[1:], "accepted settled")
	s.wantCredit(t, 250, false)
	if n := r.out().load.Load(); n != 0 {
		t.Errorf("the receiver's load is %d, want 0", n)
	}
}

// A disposition applies to the existing deliveries in its range, and reaches the sender in as few frames as possible (RT F78).
func TestDispositionRanges(t *testing.T) {
	g := newRig(t, nil)
	a, b := g.peer(nil), g.peer(nil)
	r := b.receiver("q", 100)
	s := a.sender("q")
	list := s.sendN(10)
	g.run()
	say := func(first, last uint32, state amqp.Raw) {
		b.eng.Out = amqp.AppendDispositionFrame(b.eng.Out, 0, &amqp.Disposition{
			Role: amqp.RoleReceiver, First: first, Last: amqp.Some(last), Settled: true, State: state})
		g.run()
	}
	say(4, 5, amqp.StateReleased)
	say(0, 0xffffffff/2, amqp.StateAccepted) // most of these ids do not exist
	say(0, 100, stateRejected)               // again
	say(7, 3, stateRejected)                 // an empty range
	wantDispositions(t, list[4:6], "released settled")
	wantDispositions(t, append(list[:4:4], list[6:]...), "accepted settled")
	s.wantCredit(t, 250, false)
	if n := b.s.OutWindow(); n == 0 {
		t.Error("the session's outgoing window is 0, want it open")
	}
	if n := r.out().load.Load(); n != 0 {
		t.Errorf("the receiver's load is %d, want 0", n)
	}
}

// The sender's disposition is still in flight to the receiver's connection when the receiver settles the delivery, which would allow
// it to be recycled (architecture: both ends settle at once).
func TestSenderDispositionRacesSettlement(t *testing.T) {
	for _, settled := range []bool{false, true} {
		g := newRig(t, nil)
		a, b := g.peer(nil), g.peer(nil)
		r := b.receiver("q", 10)
		s := a.sender("q")
		x := s.send("1")
		g.run()
		a.c.Begin()
		a.c.lock()
		frameHandler{a.c}.Disposition(s.in().sess.s, &amqp.Disposition{Role: amqp.RoleSender, First: uint32(x.id), Settled: settled, State: stateReceived})
		a.c.unlock() // the disposition is in the reader's batch
		r.sendDisposition(0, 0, amqp.StateAccepted, true)
		a.c.reader.b.run()
		a.c.End()
		if !settled {
			wantDispositions(t, []*sent{x}, "accepted settled")
		}
		list := s.sendN(3)
		g.run()
		r.sendDisposition(1, 3, amqp.StateAccepted, true)
		wantDispositions(t, list, "accepted settled")
		s.wantCredit(t, 250, false)
		if n := r.out().load.Load(); n != 0 {
			t.Errorf("the receiver's load is %d, want 0", n)
		}
	}
}

// A delivery in flight to another router is uncounted exactly once, whichever end settles or loses it and wherever it is (RT F25).
func TestInFlightIsReleasedOnce(t *testing.T) {
	ends := map[string]func(s, r *end, x *sent){
		"settled":            func(s, r *end, x *sent) { r.sendDisposition(0, 0, amqp.StateAccepted, true) },
		"settled by sender":  func(s, r *end, x *sent) { x.sendDisposition(s.p, nil, true) },
		"receiver gone":      func(s, r *end, x *sent) { r.close() },
		"connection dropped": func(s, r *end, x *sent) { r.p.die(); r.p.g.run() },
	}
	for name, finish := range ends {
		for credit := range uint32(2) {
			g := newRig(t, nil)
			a, b := g.peer(nil), g.peer(nil)
			r := b.receiver("q", credit)
			s := a.sender("q")
			x := s.send("1")
			g.run()
			var track remoteLoad
			track.Store(1)
			s.in().sess.in.Get(x.id).single[0].inFlight = &track // as if it were for a remote router
			if name == "settled" && credit == 0 {
				r.grant(1)
			}
			finish(s, r, x)
			if n := track.Load(); n != 0 {
				t.Errorf("%s, credit %d: %d deliveries still count as in flight, want 0", name, credit, n)
			}
		}
	}
}

// The frames of two links of a session are interleaved, so later messages complete first. Each gets its outcome, and the credit is
// returned (AMQP 1.0 part 2 §2.6.14).
func TestMixedFrames(t *testing.T) {
	g := newRig(t, nil)
	p := g.peer(nil)
	r := g.peer(nil).receiver("q", 100)
	a, b := p.sender("q"), p.sender("q")
	m := plain(strings.Repeat("y", 3000))
	for range 3 {
		had := len(r.got)
		x := a.start(&amqp.OutDelivery{})
		all := []*sent{x.sent}
		x.more(m[:1000])
		for range 40 {
			all = append(all, b.send("x"))
		}
		g.run()
		x.more(m[1000:2000])
		all = append(all, b.send("x"))
		x.last(m[2000:])
		g.run()
		if n := len(r.got) - had; n != len(all) {
			t.Fatalf("%d of %d messages arrived", n, len(all))
		}
		r.sendDisposition(had, len(r.got)-1, amqp.StateAccepted, true)
		r.grant(uint32(len(all)))
		g.run()
		wantDispositions(t, all, "accepted settled")
		a.wantCredit(t, 250, false)
		b.wantCredit(t, 250, false)
	}
}

// The disposition cache gives the same result as visiting every delivery each time, while deliveries are added and removed.
func TestDispositionCacheMatchesModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		base := amqp.Serial(rapid.SampledFrom([]uint32{0, 1<<32 - 20}).Draw(t, "base"))
		var s dispositionCache
		got, want := map[amqp.Serial]string{}, map[amqp.Serial]string{}
		hear := func(m map[amqp.Serial]string, first, last amqp.Serial, state string) (latest amqp.Serial, some bool) {
			for id := first; !last.Before(id); id++ {
				if was, ok := m[id]; ok {
					latest, some = id, true
					if was != "final" {
						m[id] = state
					}
				}
			}
			return latest, some
		}
		for range rapid.IntRange(1, 40).Draw(t, "steps") {
			id := base + amqp.Serial(rapid.IntRange(0, 40).Draw(t, "id"))
			switch rapid.IntRange(0, 5).Draw(t, "op") {
			case 0, 1:
				if _, ok := want[id]; !ok {
					got[id], want[id] = "", ""
					s.invalidate(id)
				}
			case 2:
				delete(got, id)
				delete(want, id)
			default:
				last := id + amqp.Serial(rapid.IntRange(-1, 40).Draw(t, "more"))
				state := rapid.SampledFrom([]string{"a", "b", "final"}).Draw(t, "state")
				hear(want, id, last, state)
				s.applyUncached(id, last, amqp.Raw(state), state == "final", func(first, last amqp.Serial) (amqp.Serial, bool) {
					return hear(got, first, last, state)
				})
			}
			if !maps.Equal(got, want) {
				t.Fatalf("got %v, want %v", got, want)
			}
		}
	})
}

// A repeated disposition from a receiver or a sender visits no deliveries, but any new part of it takes effect.
func TestRepeatedDispositionIsCached(t *testing.T) {
	g := newRig(t, nil)
	a, b := g.peer(nil), g.peer(nil)
	r := b.receiver("q", 1000)
	s := a.sender("q")
	list := s.sendN(100)
	g.run()
	received := func(n uint32) amqp.Raw { return amqp.AppendReceived(nil, amqp.Received{SectionNumber: n}) }
	say := func(n int, state amqp.Raw) {
		b.s.Dispose(amqp.RoleReceiver, r.got[0].id, r.got[0].id+amqp.Serial(n-1), false, state)
		g.run()
	}
	say(100, received(1))
	wantDispositions(t, list, "received 1 0")
	out := r.out()
	lc := out.conn.lock()
	for dc := out.first; dc != nil; dc = dc.next {
		dc.state = nil // a delivery that is visited again would be reported again
	}
	lc.unlock()
	say(100, received(1))
	say(50, received(1))
	wantDispositions(t, list, "received 1 0")
	list = append(list, s.sendN(20)...)
	g.run()
	say(120, received(1))
	wantDispositions(t, list, "received 1 0")
	say(120, received(2))
	wantDispositions(t, list, "received 1 0", "received 2 0")

	x := list[0]
	tell := func() { a.s.Dispose(amqp.RoleSender, x.id, x.id+99, false, received(3)); g.run() }
	tell()
	tell()
	if got := r.got[0].dispositions; len(got) != 1 || got[0] != "received 3 0" {
		t.Errorf("the sender's dispositions arrived as %q", got)
	}
}

// A delivery with one copy fits in two cache lines. A third would cost each message a few percent, because another CPU has used it
// last.
func TestDeliverySize(t *testing.T) {
	if size := unsafe.Sizeof(delivery{}); size > 128 {
		t.Errorf("%d bytes, want 128", size)
	}
}
