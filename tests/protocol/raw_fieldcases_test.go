package protocol

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/rawpeer"
	"qdrouter/internal/testkit/testsize"
	"qdrouter/router"
)

// FC U02, CFG R29, RT E54: message sections that cannot be parsed.
func TestU02BrokenSections(t *testing.T) {
	random := make([]byte, 100)
	source := rand.NewChaCha8([32]byte{1})
	for range 3 { // none of these starts like a message
		_, _ = source.Read(random)
	}
	properties := (&amqp.Properties{To: amqp.Some("q"), Subject: amqp.Some("cut off")}).Append(nil)
	message := rawpeer.MessageTo("q", "whole")
	type broken struct {
		name    string
		payload []byte
		behind  bool // the damage is after the sections that routing to a named target needs, so the message may be forwarded
	}
	tests := []broken{
		{"random bytes", random, false},
		{"header longer than the payload", []byte{0x00, 0x53, 0x70, 0xc0, 200, 2, 0x41, 0x50, 4}, false},
		{"long header longer than the payload", []byte{0x00, 0x53, 0x70, 0xd0, 0x7f, 0xff, 0xff, 0xff, 0, 0, 0, 2, 0x41}, false},
		{"properties cut in half", properties[:len(properties)/2], true},
		{"message annotations a list", append([]byte{0x00, 0x53, 0x72, 0xc0, 3, 1, 0x52, 1}, message...), false},
		{"header a map", append([]byte{0x00, 0x53, 0x70, 0xc1, 1, 0}, message...), false},
		{"one byte", []byte{0x00}, false},
		{"another single byte", []byte{0x80}, false},
		{"nothing", nil, false},
		{"sections in the wrong order", append([]byte{0x00, 0x53, 0x72, 0xc1, 1, 0, 0x00, 0x53, 0x70, 0x45}, message...), true},
		{"a section that does not exist", append([]byte{0x00, 0x53, 0x79, 0x45}, message...), false},
		{"to is not a string", append([]byte{0x00, 0x53, 0x73, 0xc0, 5, 3, 0x40, 0x40, 0x52, 1}, rawpeer.Message("x")...), true},
	}
	r := startRouter(t)
	before := r.counts()
	consumer := r.session(t)
	in := consumer.Receiver("q", 1000)
	p := r.session(t)
	named, anonymous := p.Sender("q"), p.AnonymousSender()
	named.AwaitCredit(250)
	anonymous.AwaitCredit(250)
	for _, tt := range tests {
		for _, l := range []*rawpeer.Link{named, anonymous} {
			if l == named && tt.behind {
				continue
			}
			kind := map[*rawpeer.Link]string{named: "named", anonymous: "anonymous"}[l]
			check := func(t *testing.T, id uint32) {
				t.Helper()
				if got := p.Outcomes(id)[id]; got != invalidMessage {
					t.Errorf("outcome %s, want %s", got, invalidMessage)
				}
				l.AwaitCredit(250)
				r.expectQuiet(t, p, consumer)
			}
			t.Run(kind+"/"+tt.name, func(t *testing.T) {
				check(t, l.Send(tt.payload, false))
			})
			t.Run(kind+"/"+tt.name+", byte by byte", func(t *testing.T) {
				pieces := append(rawpeer.Split(tt.payload, 1), nil) // the last frame is empty
				if len(pieces) == 1 {
					pieces = append(pieces, nil)
				}
				b, id := l.EncodeParts(pieces, nil)
				p.Write(b[:len(b)-1]...)
				r.expectQuiet(t, p, consumer) // the router gives no outcome until the delivery is complete
				p.Write(b[len(b)-1])
				check(t, id)
			})
		}
	}
	// The links still work, and a valid message in small pieces is delivered.
	for _, l := range []*rawpeer.Link{named, anonymous} {
		b, id := l.EncodeParts(rawpeer.Split(message, 1), nil)
		p.Write(b...)
		d := in.Receive()
		if !bytes.Equal(d.Payload, message) {
			t.Errorf("the message arrived as %x, want %x", d.Payload, message)
		}
		in.Settle(d, amqp.StateAccepted)
		if got := p.Outcomes(id)[id]; got != "accepted" {
			t.Errorf("outcome %s, want accepted", got)
		}
	}
	p.Close()
	consumer.Close()
	r.checkHealthy(t, before)
}

// Broken presettled messages get no outcome, and their credit is returned too.
func TestU02BrokenSectionsSettled(t *testing.T) {
	r := startRouter(t)
	before := r.counts()
	p := r.session(t)
	in := p.Receiver("q", 100)
	l := p.Sender("q")
	l.AwaitCredit(250)
	l.Send([]byte{0x80}, true)
	l.AwaitCredit(250)
	l.Send(rawpeer.Message("good"), true)
	if got := in.Receive().Body(); got != "good" {
		t.Errorf("received %q", got)
	}
	p.Close()
	r.checkHealthy(t, before)
}

// FC U04: continuation transfers that omit, repeat or contradict the fields that only the first transfer needs.
func TestU04ContinuationWithoutIDs(t *testing.T) {
	r := startRouter(t, withConn(func(o *router.ConnOptions) { o.MaxFrameSize = 512 }))
	before := r.counts()
	consumer := r.session(t)
	in := consumer.Receiver("q", 100)
	payload := rawpeer.DataMessage(4990)
	pieces := rawpeer.Split(payload, 500-20) // leave space for the transfer performative
	if len(pieces) < 10 {
		t.Fatalf("%d pieces", len(pieces))
	}
	p := r.session(t)
	l := p.Sender("q")
	l.AwaitCredit(250)
	for name, repeat := range map[string]bool{"left out": false, "repeated": true} {
		t.Run(name, func(t *testing.T) {
			var first amqp.Transfer
			b, id := l.EncodeParts(pieces, func(i int, t *amqp.Transfer) {
				if i == 0 {
					t.MessageFormat = amqp.Some(uint32(0))
					first = *t
				} else if repeat {
					t.DeliveryID, t.DeliveryTag, t.MessageFormat = first.DeliveryID, first.DeliveryTag, first.MessageFormat
				}
			})
			p.Write(b...)
			d := in.Receive()
			if !bytes.Equal(d.Payload, payload) {
				t.Errorf("got a message of %d bytes that differs from the %d bytes sent", len(d.Payload), len(payload))
			}
			in.Settle(d, amqp.StateAccepted)
			if got := p.Outcomes(id)[id]; got != "accepted" {
				t.Errorf("outcome %s", got)
			}
			l.AwaitCredit(250)
			r.expectQuiet(t, consumer, p)
		})
	}
	t.Run("another id", func(t *testing.T) {
		b, _ := l.EncodeParts(pieces, func(i int, t *amqp.Transfer) {
			if i == 1 {
				t.DeliveryID = amqp.Some(uint32(77))
			}
		})
		p.Write(b...)
		p.ExpectClose("amqp:invalid-field", "invalid delivery-id for a continuation transfer")
		r.expectQuiet(t, consumer)
	})
	consumer.Close()
	r.checkHealthy(t, before)
}

// FC U07, part 1: a receiver with much credit and a small session window.
func TestU07SessionWindow(t *testing.T) {
	for _, bodySize := range []int{20, 3000} { // one frame per message, and several
		t.Run(fmt.Sprint(bodySize, " bytes"), func(t *testing.T) {
			r := startRouter(t)
			before := r.counts()
			p := r.dial(t)
			p.OpenWith(&amqp.Open{ContainerID: "raw", MaxFrameSize: amqp.Some(uint32(1024))})
			p.BeginWith(0, &amqp.Begin{IncomingWindow: 5, OutgoingWindow: 1000})
			in := p.AttachReceiver(0, &amqp.Attach{Source: &amqp.Source{Address: amqp.Some("q")}}, 100)
			sender := r.session(t)
			l := sender.Sender("q")
			l.AwaitCredit(250)
			const count = 30
			messages := make([][]byte, count)
			for i := range messages {
				messages[i] = rawpeer.Message(fmt.Sprintf("%0*d", bodySize, i))
			}
			l.SendAll(messages, true)
			var got []byte
			var frames int
			for whole := 0; whole < count; {
				r.flush(t, sender, p)
				n := in.PendingTransfers()
				if n > 5 {
					t.Fatalf("%d transfers in a window of 5", n)
				}
				if n == 0 {
					t.Fatalf("no transfer in a window of 5, after %d messages", whole)
				}
				for range n {
					f := in.NextTransfer()
					got = append(got, f.Payload...)
					frames++
					if !f.Body.(*amqp.Transfer).More {
						whole++
					}
				}
				var f amqp.Flow
				in.Session.FillFlow(&f)
				p.Send(0, &f)
			}
			if !bytes.Equal(got, slices.Concat(messages...)) {
				t.Errorf("the %d bytes that arrived in %d frames differ from those sent", len(got), frames)
			}
			r.flush(t, sender, p)
			sender.DiscardFlows()
			r.expectQuiet(t, sender, p)
			p.Close()
			sender.Close()
			r.checkHealthy(t, before)
		})
	}
}

// When a window is narrowed and widened again, the router sends exactly as much as it allows.
func TestU07WindowClosedAndOpened(t *testing.T) {
	r := startRouter(t)
	p := r.open(t)
	p.BeginWith(0, &amqp.Begin{IncomingWindow: 5, OutgoingWindow: 1000})
	in := p.Receiver("q", 100)
	sender := r.session(t)
	l := sender.Sender("q")
	l.AwaitCredit(250)
	l.SendAll(rawpeer.Numbered(20), true)
	r.flush(t, sender, p)
	if n := in.PendingTransfers(); n != 5 {
		t.Fatalf("%d transfers in a window of 5", n)
	}
	// Pretend that only two of the five have arrived: three are in flight, so the window of 2 is used up.
	p.Send(0, &amqp.Flow{NextIncomingID: amqp.Some(uint32(2)), IncomingWindow: 2, OutgoingWindow: 1000})
	r.flush(t, sender, p)
	if n := in.PendingTransfers(); n != 5 {
		t.Fatalf("%d transfers, want still 5", n)
	}
	p.Send(0, &amqp.Flow{NextIncomingID: amqp.Some(uint32(5)), IncomingWindow: 0, OutgoingWindow: 1000})
	r.flush(t, sender, p)
	if n := in.PendingTransfers(); n != 5 {
		t.Fatalf("%d transfers, want still 5", n)
	}
	p.Send(0, &amqp.Flow{NextIncomingID: amqp.Some(uint32(5)), IncomingWindow: 3, OutgoingWindow: 1000})
	r.flush(t, sender, p)
	if n := in.PendingTransfers(); n != 8 {
		t.Fatalf("%d transfers, want 8", n)
	}
	p.Send(0, &amqp.Flow{NextIncomingID: amqp.Some(uint32(8)), IncomingWindow: 0xffffffff, OutgoingWindow: 1000})
	if got := in.ReceiveBodies(20); !slices.Equal(got, rawpeer.Numbers(0, 20)) {
		t.Errorf("received %q", got)
	}
}

// FC U07, part 2: one delivery that is never settled does not block the others.
func TestU07OneUnsettledAmongMany(t *testing.T) {
	const window = 2048
	const count = 12_000 // more than any limit on the state kept for it
	r := startRouter(t)
	before := r.counts()
	p := r.open(t)
	p.BeginWith(0, &amqp.Begin{IncomingWindow: window, OutgoingWindow: 1000})
	a, b := p.Receiver("a", 100), p.Receiver("b", 500)
	sender := r.session(t)
	la, lb := sender.Sender("a"), sender.Sender("b")
	la.AwaitCredit(250)
	lb.AwaitCredit(250)
	first := la.Send(rawpeer.Message("kept"), false)
	kept := a.Receive()
	sent, outcomes := 0, 0
	for received := 0; received < count; {
		n := min(100, count-sent)
		id := lb.SendAll(rawpeer.Numbered(n), false)
		sent += n
		for i := range n {
			d := b.Receive()
			if got := d.Body(); got != fmt.Sprint(i) {
				t.Fatalf("received %s, want %d, after %d", got, i, received)
			}
			b.Settle(d, amqp.StateAccepted)
			received++
		}
		b.Flow(500) // this also reopens the session window
		if got := sender.CountOutcomes(id, n)["accepted"]; got != n {
			t.Fatalf("%d accepted, want %d", got, n)
		}
		outcomes += n
	}
	r.flush(t, p, sender)
	sender.DiscardFlows()
	r.expectQuiet(t, p, sender)
	a.Settle(kept, amqp.StateReleased)
	if got := sender.Outcomes(first)[first]; got != "released" {
		t.Errorf("the delivery that was kept unsettled has the outcome %s, want released", got)
	}
	p.Close()
	sender.Close()
	r.checkHealthy(t, before)
}

// FC U07, part 3: the router's own window never closes permanently. The sender obeys it exactly.
func TestU07OwnWindow(t *testing.T) {
	testsize.Long(t)
	const count = 70_000
	for _, frames := range []uint32{0, 10} {
		t.Run(fmt.Sprint("maxSessionFrames ", frames), func(t *testing.T) {
			r := startRouter(t, withConn(func(o *router.ConnOptions) { o.MaxSessionFrames = frames }))
			before := r.counts()
			consumer := r.session(t)
			in := consumer.Receiver("q", 1<<30)
			got := make(chan int)
			go func() {
				n := 0
				defer func() { got <- n }()
				for n < count {
					f, err := consumer.Read(longDeadline())
					if err != nil {
						return
					}
					if tr, ok := f.Body.(*amqp.Transfer); ok && tr.Handle == in.Attach.Handle {
						n++
					}
				}
			}()
			p := r.session(t)
			l := p.Sender("q")
			f := l.AwaitCredit(250)
			if frames != 0 && f.IncomingWindow > frames {
				t.Errorf("a window of %d", f.IncomingWindow)
			}
			for sent := 0; sent < count; {
				room := min(int(int32(l.Session.WindowEnd-l.Session.NextOutgoing)), l.CreditOf(f), count-sent)
				if room == 0 {
					take := func(fr rawpeer.Frame) bool {
						fl, ok := fr.Body.(*amqp.Flow)
						if ok && fl.Handle.Set {
							f = fl
						}
						return ok
					}
					p.Take(fmt.Sprintf("a flow after %d messages", sent), take)
					continue
				}
				l.SendAll(slices.Repeat([][]byte{rawpeer.Message("x")}, room), true)
				sent += room
			}
			if n := <-got; n != count {
				t.Errorf("%d messages arrived, want %d", n, count)
			}
			consumer.Pending = nil
			consumer.Close()
			p.Close()
			r.checkHealthy(t, before)
		})
	}
}

// FC U08 a–c: the frames of a refused attach. After each refusal, a valid attach works in the same session.
func TestU08RefusedAttach(t *testing.T) {
	r := startRouter(t, withDistributions(router.Unavailable))
	before := r.counts()
	p := r.session(t)
	good := func(t *testing.T) {
		t.Helper()
		in := p.Receiver("balanced/q", 10)
		out := p.Sender("balanced/q")
		out.AwaitCredit(250)
		id := out.Send(rawpeer.Message("x"), false)
		in.Settle(in.Receive(), amqp.StateAccepted)
		if got := p.Outcomes(id)[id]; got != "accepted" {
			t.Errorf("outcome %s on the good link", got)
		}
		out.AwaitCredit(250)
		in.Detach(true)
		out.Detach(true)
		r.expectQuiet(t, p)
	}
	// attachFirst checks that the attach arrives before the detach.
	attachFirst := func(t *testing.T, a *amqp.Attach) *rawpeer.Link {
		t.Helper()
		a.Handle = p.Sessions[0].NextHandle
		p.Sessions[0].NextHandle++
		a.Name = t.Name()
		p.Send(0, a)
		reply := rawpeer.Expect[*amqp.Attach](p)
		if reply.Name != a.Name || reply.Role == a.Role {
			t.Errorf("answered with an attach of %q, role %s", reply.Name, reply.Role)
		}
		return &rawpeer.Link{Peer: p, Handle: a.Handle, Session: p.Sessions[0], Attach: reply, Name: a.Name}
	}
	source := &amqp.Source{Address: amqp.Some("mine"), Durable: amqp.Some(uint32(1)), ExpiryPolicy: "never"}
	target := &amqp.Target{Address: amqp.Some("mine"), Durable: amqp.Some(uint32(1)), ExpiryPolicy: "never"}
	t.Run("a: sender to an unknown address", func(t *testing.T) {
		l := attachFirst(t, &amqp.Attach{Source: source, Target: &amqp.Target{Address: amqp.Some("unknown")}})
		if l.Attach.Target != nil {
			t.Errorf("target %+v, want none", l.Attach.Target)
		}
		if s := l.Attach.Source; s == nil || s.Address != source.Address || s.Durable != source.Durable || s.ExpiryPolicy != source.ExpiryPolicy {
			t.Errorf("source %+v, want it as it was sent", s)
		}
		l.ExpectRefusal("amqp:not-found", "Node not found")
		good(t)
	})
	t.Run("b: receiver from an unknown address", func(t *testing.T) {
		l := attachFirst(t, &amqp.Attach{Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some("unknown")}, Target: target})
		if l.Attach.Source != nil {
			t.Errorf("source %+v, want none", l.Attach.Source)
		}
		if s := l.Attach.Target; s == nil || s.Address != target.Address || s.Durable != target.Durable || s.ExpiryPolicy != target.ExpiryPolicy {
			t.Errorf("target %+v, want it as it was sent", s)
		}
		l.ExpectRefusal("amqp:not-found", "Node not found")
		good(t)
	})
	t.Run("c: sender with a coordinator", func(t *testing.T) {
		l := attachFirst(t, &amqp.Attach{Source: source, Coordinator: &amqp.Coordinator{
			Capabilities: amqp.AppendValue(nil, amqp.Symbol("amqp:local-transactions"))}})
		if l.Attach.Target != nil || l.Attach.Coordinator != nil {
			t.Errorf("target %+v, coordinator %+v, want none", l.Attach.Target, l.Attach.Coordinator)
		}
		if s := l.Attach.Source; s == nil || s.Address != source.Address {
			t.Errorf("source %+v, want it as it was sent", s)
		}
		l.ExpectRefusal("amqp:precondition-failed",
			"The router can't coordinate transactions by itself, a linkRoute to a coordinator must be configured to use transactions.")
		good(t)
	})
	t.Run("flows and transfers for a refused link", func(t *testing.T) {
		p.Sessions[0].NextHandle += 2
		h := p.Sessions[0].NextHandle
		var b []byte
		b = append(b, frame(0, &amqp.Attach{Name: "hasty", Handle: h, Source: source, Target: &amqp.Target{Address: amqp.Some("unknown")},
			InitialDeliveryCount: amqp.Some(uint32(0))})...)
		b = append(b, frame(0, &amqp.Attach{Name: "hasty", Handle: h + 1, Role: amqp.RoleReceiver,
			Source: &amqp.Source{Address: amqp.Some("unknown")}, Target: target})...)
		f := &amqp.Flow{Handle: amqp.Some(h + 1), LinkCredit: amqp.Some(uint32(10))}
		p.Sessions[0].FillFlow(f)
		b = append(b, frame(0, f)...)
		p.Write(b)
		for range 2 {
			rawpeer.Take[*amqp.Attach](p)
			if d := rawpeer.Take[*amqp.Detach](p); d.Error == nil || d.Error.Condition != "amqp:not-found" {
				t.Errorf("detach with %v", d.Error)
			}
		}
		f.Handle = amqp.Some(h + 1)
		p.Send(0, f, &amqp.Detach{Handle: h + 1, Closed: true}, &amqp.Detach{Handle: h, Closed: true})
		p.Sessions[0].NextHandle += 2
		good(t)
	})
	p.Close()
	r.checkHealthy(t, before)
}

// FC U10: frames that a peer sends on a link before it has read the router's detach are ignored, even partial messages. They still
// advance the session's window and delivery ids.
func TestU10FramesBehindOurDetach(t *testing.T) {
	r := startRouter(t, withDistributions(router.Unavailable))
	before := r.counts()
	p := r.session(t)
	l := p.Sender("unknown")
	b, id := l.EncodeDelivery(rawpeer.Message("late"), false)
	first, second := l.NextDelivery(), l.NextDelivery()
	parts, end := first, first
	parts.More, end.DeliveryID, end.DeliveryTag = true, amqp.Opt[uint32]{}, nil
	second.More, second.Settled = true, amqp.Some(true) // never finished
	message := rawpeer.DataMessage(20_000)
	p.Write(b, l.EncodeTransfer(parts, message[:10_000]), l.EncodeTransfer(end, message[10_000:]), l.EncodeTransfer(second, message[:10_000]))
	l.Flow(5)
	l.FlowWith(amqp.Flow{Drain: true, Echo: true, LinkCredit: amqp.Some(uint32(5))})
	p.Send(0, &amqp.Disposition{Role: amqp.RoleSender, First: id, Last: amqp.Some(id + 2), Settled: true})
	p.Barrier()
	l.ExpectRefusal("amqp:not-found", "Node not found")
	p.DiscardFlows()

	in := p.Receiver("balanced/q", 10)
	out := p.Sender("balanced/q")
	out.AwaitCredit(250)
	good := out.Send(rawpeer.Message("good"), false)
	if got := in.Receive(); got.Body() != "good" {
		t.Errorf("received %q", got.Body())
	} else {
		in.Settle(got, amqp.StateAccepted)
	}
	if got := p.Outcomes(good)[good]; got != "accepted" {
		t.Errorf("outcome %s on the good link", got)
	}
	p.Close()
	r.checkHealthy(t, before)
}

// FC U17, RT F71: a sender settles what a consumer never does.
func TestU17SenderGivesUp(t *testing.T) {
	for name, state := range map[string]amqp.Raw{"no state": nil, "released": amqp.StateReleased} {
		t.Run(name, func(t *testing.T) {
			r := startRouter(t, withCapacity(10))
			before := r.counts()
			consumer := r.session(t)
			in := consumer.Receiver("q", 1000)
			p := r.session(t)
			l := p.Sender("q")
			l.AwaitCredit(10)
			first := l.SendAll(rawpeer.Numbered(10), false)
			if got := in.ReceiveBodies(10); !slices.Equal(got, rawpeer.Numbers(0, 10)) {
				t.Fatalf("received %q", got)
			}
			r.expectQuiet(t, consumer, p) // no credit, no outcome
			l.Dispose(first, first+9, true, state)
			l.AwaitCredit(10)
			settled := map[uint32]string{}
			for len(settled) < 10 {
				d := rawpeer.Take[*amqp.Disposition](consumer)
				if d.Role != amqp.RoleSender || !d.Settled {
					t.Fatalf("consumer got %+v, want the sender's settlement", d)
				}
				for id := d.First; ; id++ {
					settled[id] = rawpeer.StateText(d.State)
					if id == d.Last.Or(d.First) {
						break
					}
				}
			}
			for id, got := range settled {
				if got != rawpeer.StateText(state) {
					t.Errorf("consumer's delivery %d settled with %s, want %s", id, got, rawpeer.StateText(state))
				}
			}
			second := l.SendAll(rawpeer.Numbered(10), false)
			var held []*rawpeer.Delivery
			for range 10 {
				held = append(held, in.Receive())
			}
			r.expectQuiet(t, consumer, p)
			for _, name := range []string{l.Name, in.Name} {
				if i := r.link(t, name); i.Unsettled != 10 || i.Undelivered != 0 || i.Stuck != 0 {
					t.Errorf("link %s: %d unsettled, %d undelivered, %d stuck, want 10, 0, 0", name, i.Unsettled, i.Undelivered, i.Stuck)
				}
			}
			// The consumer's late disposition for settled deliveries has no effect.
			in.Dispose(0, 9, true, amqp.StateAccepted)
			r.expectQuiet(t, consumer, p)
			for _, d := range held {
				in.Settle(d, amqp.StateAccepted)
			}
			if got := p.CountOutcomes(second, 10)["accepted"]; got != 10 {
				t.Errorf("%d accepted of the second ten", got)
			}
			l.AwaitCredit(10)
			for _, name := range []string{l.Name, in.Name} {
				if i := r.link(t, name); i.Unsettled != 0 {
					t.Errorf("link %s: %d unsettled at the end", name, i.Unsettled)
				}
			}
			consumer.Close()
			p.Close()
			r.checkHealthy(t, before)
		})
	}
}
