package protocol

import (
	"fmt"
	"slices"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/rawpeer"
	"qdrouter/router"
)

// expectFlow checks a flow that the router sent for a link.
func expectFlow(t *testing.T, what string, f *amqp.Flow, count, credit uint32, drain bool) {
	t.Helper()
	if f.DeliveryCount != amqp.Some(count) || f.LinkCredit != amqp.Some(credit) || f.Drain != drain || f.Available.Set {
		t.Errorf("%s: flow with delivery-count %v, link-credit %v, drain %t, available %v, want %d, %d, %t and none",
			what, f.DeliveryCount, f.LinkCredit, f.Drain, f.Available, count, credit, drain)
	}
}

// RT E44: credit at attach.
func TestE44InitialCredit(t *testing.T) {
	tests := []struct {
		name     string
		capacity uint32
		ready    func(t *testing.T, r *rawRouter)
		credit   bool
	}{
		{"no other link", 250, func(*testing.T, *rawRouter) {}, false},
		{"another sender", 250, func(t *testing.T, r *rawRouter) { r.session(t).Sender("balanced/q") }, false},
		{"a consumer of another address", 250, func(t *testing.T, r *rawRouter) { r.session(t).Receiver("balanced/p", 10) }, false},
		{"a consumer", 250, func(t *testing.T, r *rawRouter) { r.session(t).Receiver("balanced/q", 10) }, true},
		{"a consumer without credit", 250, func(t *testing.T, r *rawRouter) { r.session(t).Receiver("balanced/q", 0) }, true},
		{"a subscriber in the router", 250, func(t *testing.T, r *rawRouter) {
			t.Cleanup(r.Subscribe("balanced/q", false, func(*router.Request) {}))
		}, true},
		{"little capacity", 3, func(t *testing.T, r *rawRouter) { r.session(t).Receiver("balanced/q", 10) }, true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			r := startRouter(t, withDistributions(router.Balanced), withCapacity(tt.capacity))
			tt.ready(t, r)
			p := r.session(t)
			l := p.Sender("balanced/q")
			if tt.credit {
				expectFlow(t, "at attach", l.NextFlow(), 0, tt.capacity, false)
			}
			r.expectQuiet(t, p)
		})
	}
	t.Run("multicast", func(t *testing.T) { // F41
		r := startRouter(t, withDistributions(router.Balanced))
		p := r.session(t)
		l := p.Sender("multicast/q")
		r.expectQuiet(t, p)
		r.session(t).Receiver("multicast/q", 0)
		expectFlow(t, "with a consumer", l.NextFlow(), 0, 250, false)
	})
}

// RT E45: the first consumer gives credit to all waiting senders.
func TestE45FirstConsumer(t *testing.T) {
	r := startRouter(t)
	before := r.counts()
	p, q := r.session(t), r.session(t)
	links := []*rawpeer.Link{p.Sender("q"), p.Sender("q"), q.Sender("q")}
	other := q.Sender("other")
	r.expectQuiet(t, p, q)
	consumer := r.session(t)
	in := consumer.Receiver("q", 0)
	for _, l := range links {
		expectFlow(t, "first consumer", l.NextFlow(), 0, 250, false)
	}
	second := consumer.Receiver("q", 0)
	r.expectQuiet(t, p, q, consumer) // nothing for the second
	in.Detach(true)
	second.Detach(true)
	r.expectQuiet(t, p, q, consumer) // E47: and no credit is revoked
	consumer.Receiver("q", 0)
	r.expectQuiet(t, p, q, consumer) // nor is any added
	other.Detach(true)
	for _, x := range []*rawpeer.Peer{p, q, consumer} {
		x.Close()
	}
	r.checkHealthy(t, before)
}

// RT E46: each settlement returns one credit.
func TestE46Unsettled(t *testing.T) {
	r := startRouter(t, withCapacity(5))
	before := r.counts()
	p, consumer := r.session(t), r.session(t)
	in := consumer.Receiver("q", 100)
	l := p.Sender("q")
	l.AwaitCredit(5)
	l.SendAll(rawpeer.Numbered(5), false)
	var got []*rawpeer.Delivery
	for range 5 {
		got = append(got, in.Receive())
	}
	r.expectQuiet(t, p, consumer)
	in.Dispose(got[0].ID(), got[0].ID(), false, amqp.StateAccepted) // an outcome without settlement
	if d := rawpeer.Take[*amqp.Disposition](p); d.Settled {
		t.Errorf("settled: %+v", d)
	}
	r.expectQuiet(t, p, consumer)
	for i, state := range []amqp.Raw{amqp.StateAccepted, amqp.StateReleased, nil, stateRejected, stateModified} {
		in.Settle(got[i], state)
		l.AwaitCredit(i + 1)
	}
	p.Outcomes(0, 1, 2, 3, 4)
	r.expectQuiet(t, p, consumer)
	p.Close()
	consumer.Close()
	r.checkHealthy(t, before)
}

var (
	stateRejected = amqp.Raw(amqp.AppendRejected(nil, nil))
	stateModified = amqp.Raw(amqp.AppendModified(nil, false, false, nil))
)

// RT E46: the credit of presettled deliveries returns when they have been sent on.
func TestE46Presettled(t *testing.T) {
	r := startRouter(t, withCapacity(5))
	p, consumer := r.session(t), r.session(t)
	in := consumer.Receiver("q", 3)
	l := p.Sender("q")
	l.AwaitCredit(5)
	l.SendAll(rawpeer.Numbered(5), true)
	l.AwaitCredit(3)
	in.Flow(100)
	l.AwaitCredit(5)
	if got := in.ReceiveBodies(5); !slices.Equal(got, rawpeer.Numbers(0, 5)) {
		t.Errorf("received %q", got)
	}
	r.expectQuiet(t, p, consumer)
	in.Detach(true)
	l.Send(rawpeer.Message("nobody"), true) // dropped
	expectFlow(t, "no consumer", l.NextFlow(), 6, 4, true)
	l.Count += 4 // drained
	l.Flow(0)
	r.flush(t, p)
	r.session(t).Receiver("q", 10)
	l.AwaitCredit(5)
	if i := r.Stats(); i.DroppedPresettled != 1 {
		t.Errorf("%d dropped, want 1", i.DroppedPresettled)
	}
}

// RT E47, E51: the credit of a named sender as its consumers detach and attach.
func TestE47ConsumerLeaves(t *testing.T) {
	for _, settled := range []bool{false, true} {
		t.Run(fmt.Sprint("settled ", settled), func(t *testing.T) {
			r := startRouter(t)
			before := r.counts()
			p, consumer := r.session(t), r.session(t)
			in := consumer.Receiver("q", 10)
			l := p.Sender("q")
			l.AwaitCredit(250)
			in.Detach(true)
			r.expectQuiet(t, p, consumer)
			id := l.Send(rawpeer.Message("x"), settled)
			if !settled {
				if got := p.Outcomes(id)[id]; got != "released" {
					t.Errorf("outcome %s", got)
				}
			}
			expectFlow(t, "the first message without a consumer", l.NextFlow(), 1, 249, true)
			// The sender has three more messages in flight before it drains.
			first := l.SendAll(rawpeer.Numbered(3), settled)
			if !settled {
				if got := p.CountOutcomes(first, 3)["released"]; got != 3 {
					t.Errorf("%d released of 3", got)
				}
			}
			r.expectQuiet(t, p, consumer)
			l.Count += 246 // drained
			l.Flow(0)
			r.expectQuiet(t, p, consumer)
			in = consumer.Receiver("q", 1000)
			expectFlow(t, "a consumer again", l.NextFlow(), 250, 250, false)
			last := l.SendAll(rawpeer.Numbered(250), settled)
			got := in.ReceiveBodies(250)
			if !slices.Equal(got, rawpeer.Numbers(0, 250)) {
				t.Errorf("received %q", got)
			}
			if !settled {
				in.Dispose(0, 249, true, amqp.StateAccepted)
				if got := p.CountOutcomes(last, 250)["accepted"]; got != 250 {
					t.Errorf("%d accepted of 250", got)
				}
			}
			l.AwaitCredit(250)
			r.expectQuiet(t, p, consumer)
			if s := r.Stats(); settled && s.DroppedPresettled != 4 {
				t.Errorf("%d dropped, want 4", s.DroppedPresettled)
			}
			p.Close()
			consumer.Close()
			r.checkHealthy(t, before)
		})
	}
	// If a consumer attaches before the sender has answered the drain, credit must not exceed the capacity, in any order of events.
	t.Run("a consumer while draining", func(t *testing.T) {
		r := startRouter(t)
		before := r.counts()
		p, consumer := r.session(t), r.session(t)
		in := consumer.Receiver("q", 10)
		l := p.Sender("q")
		l.AwaitCredit(250)
		in.Detach(true)
		first := l.SendAll(rawpeer.Numbered(10), false)
		p.CountOutcomes(first, 10)
		if f := l.NextFlow(); !f.Drain {
			t.Errorf("flow %+v, want a drain", f)
		}
		consumer.Receiver("q", 10)
		expectFlow(t, "a consumer again", l.AwaitCredit(250), 10, 250, false)
		l.Count += 240 // the late reply to the drain
		l.Flow(10)
		l.AwaitCredit(250)
		r.flush(t, p)
		r.expectQuiet(t, p)
		p.Close()
		consumer.Close()
		r.checkHealthy(t, before)
	})
	// All messages in flight when the last consumer detaches are released, and credit never exceeds the capacity.
	t.Run("many rounds", func(t *testing.T) {
		r := startRouter(t, withCapacity(10))
		before := r.counts()
		p, consumer := r.session(t), r.session(t)
		l := p.Sender("q")
		for round := range 20 {
			in := consumer.Receiver("q", 100)
			l.AwaitCredit(10)
			first := l.SendAll(rawpeer.Numbered(4), false)
			in.Dispose(uint32(0), in.Receive().ID(), true, amqp.StateAccepted)
			in.Detach(true)
			consumer.Pending = nil // the other three
			got := p.CountOutcomes(first, 4)
			if n := got["accepted"] + got[modifiedFailed] + got["released"]; n != 4 {
				t.Errorf("round %d: outcomes %v", round, got)
			}
			l.AwaitCredit(10)
			p.CountOutcomes(l.SendAll(rawpeer.Numbered(2), false), 2)
			for !l.NextFlow().Drain {
			}
			r.expectQuiet(t, p, consumer)
			l.Count += 8
			l.Flow(0)
			r.expectQuiet(t, p, consumer)
		}
		p.Close()
		consumer.Close()
		r.checkHealthy(t, before)
	})
}

// RT E50: a receiver that drains.
func TestE50ReceiverDrains(t *testing.T) {
	start := func(t *testing.T, credit uint32) (r *rawRouter, p, consumer *rawpeer.Peer, l, in *rawpeer.Link) {
		r = startRouter(t, withStreams)
		p, consumer = r.session(t), r.session(t)
		in = consumer.Receiver("q", credit)
		l = p.Sender("q")
		l.AwaitCredit(250)
		return
	}
	drain := func(in *rawpeer.Link, credit uint32) {
		in.FlowWith(amqp.Flow{LinkCredit: amqp.Some(credit), Drain: true})
	}
	t.Run("nothing queued", func(t *testing.T) {
		r, p, consumer, _, in := start(t, 0)
		drain(in, 10)
		expectFlow(t, "drain", in.NextFlow(), 10, 0, true)
		r.expectQuiet(t, p, consumer)
	})
	t.Run("credit granted before the drain", func(t *testing.T) {
		r, p, consumer, _, in := start(t, 7)
		drain(in, 7)
		expectFlow(t, "drain", in.NextFlow(), 7, 0, true)
		r.expectQuiet(t, p, consumer)
	})
	t.Run("less queued than credit", func(t *testing.T) {
		r, p, consumer, l, in := start(t, 0)
		l.SendAll(rawpeer.Numbered(3), true)
		r.flush(t, p, consumer)
		drain(in, 10)
		if got := in.ReceiveBodies(3); !slices.Equal(got, rawpeer.Numbers(0, 3)) {
			t.Errorf("received %q", got)
		}
		expectFlow(t, "drain", in.NextFlow(), 10, 0, true)
		r.flush(t, p, consumer)
		p.DiscardFlows()
		r.expectQuiet(t, p, consumer)
		// Later the link works as before.
		in.Count = 10
		l.SendAll(rawpeer.Numbered(2), true)
		r.flush(t, p, consumer)
		if n := in.PendingTransfers(); n != 0 {
			t.Errorf("%d transfers without credit", n)
		}
		in.Flow(5)
		if got := in.ReceiveBodies(2); !slices.Equal(got, rawpeer.Numbers(0, 2)) {
			t.Errorf("received %q", got)
		}
		l.SendAll(rawpeer.Numbered(4), true)
		if got := in.ReceiveBodies(3); !slices.Equal(got, rawpeer.Numbers(0, 3)) {
			t.Errorf("received %q", got)
		}
		r.flush(t, p, consumer)
		if n := in.PendingTransfers(); n != 0 {
			t.Errorf("%d transfers more than there was credit for", n)
		}
	})
	t.Run("as much queued as credit", func(t *testing.T) {
		r, p, consumer, l, in := start(t, 0)
		l.SendAll(rawpeer.Numbered(5), true)
		r.flush(t, p, consumer)
		drain(in, 3)
		if got := in.ReceiveBodies(3); !slices.Equal(got, rawpeer.Numbers(0, 3)) {
			t.Errorf("received %q", got)
		}
		// With no credit left, a drain has nothing to return.
		in.Flow(2)
		if got := in.ReceiveBodies(2); !slices.Equal(got, rawpeer.Numbers(3, 2)) {
			t.Errorf("received %q", got)
		}
	})
	t.Run("in one write with the attach", func(t *testing.T) {
		r := startRouter(t)
		p := r.session(t)
		h := p.Sessions[0].NextHandle
		p.Write(frame(0, &amqp.Attach{Name: "fast", Handle: h, Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some("q")}, Target: &amqp.Target{}}),
			frame(0, &amqp.Flow{Handle: amqp.Some(h), DeliveryCount: amqp.Some(uint32(0)), LinkCredit: amqp.Some(uint32(4)), Drain: true,
				NextIncomingID: amqp.Some(uint32(0)), IncomingWindow: 100, OutgoingWindow: 100}))
		a := rawpeer.Take[*amqp.Attach](p)
		l := &rawpeer.Link{Peer: p, Attach: a}
		expectFlow(t, "drain", l.NextFlow(), 4, 0, true)
		r.expectQuiet(t, p)
	})
	t.Run("twice", func(t *testing.T) {
		r, p, consumer, _, in := start(t, 7)
		drain(in, 7)
		expectFlow(t, "drain", in.NextFlow(), 7, 0, true)
		in.Count = 7
		drain(in, 9)
		expectFlow(t, "drain", in.NextFlow(), 16, 0, true)
		r.expectQuiet(t, p, consumer)
	})
	t.Run("while a message streams", func(t *testing.T) {
		r, p, consumer, l, in := start(t, 10)
		payload := rawpeer.DataMessage(300_000)
		parts := rawpeer.Split(payload, 16000)
		b, _ := l.EncodeParts(parts, func(_ int, t *amqp.Transfer) { t.Settled = amqp.Some(true) })
		half := len(b) / 2
		p.Write(b[:half]...)
		first := in.NextTransfer() // the delivery has started
		in.Peer.Pending = slices.Insert(in.Peer.Pending, 0, first)
		in.FlowWith(amqp.Flow{DeliveryCount: amqp.Some(uint32(1)), LinkCredit: amqp.Some(uint32(9)), Drain: true})
		p.Write(b[half:]...)
		if d := in.Receive(); len(d.Payload) != len(payload) {
			t.Errorf("%d bytes arrived, want %d", len(d.Payload), len(payload))
		}
		expectFlow(t, "drain", in.NextFlow(), 10, 0, true)
		r.flush(t, p, consumer)
		p.DiscardFlows()
		r.expectQuiet(t, p, consumer)
	})
}

// RT E52: the router replies to echo, and never sets available.
func TestE52Echo(t *testing.T) {
	r := startRouter(t)
	p := r.session(t)
	in := p.Receiver("q", 5)
	l := p.Sender("q")
	expectFlow(t, "at attach", l.NextFlow(), 0, 250, false)
	in.FlowWith(amqp.Flow{LinkCredit: amqp.Some(uint32(5)), Echo: true})
	expectFlow(t, "echo of a receiver", in.NextFlow(), 0, 5, false)
	l.FlowWith(amqp.Flow{LinkCredit: amqp.Some(uint32(250)), Echo: true})
	expectFlow(t, "echo of a sender", l.NextFlow(), 0, 250, false)
	f := &amqp.Flow{Echo: true}
	p.Sessions[0].FillFlow(f)
	p.Send(0, f)
	p.Take("flow of the session", func(f rawpeer.Frame) bool {
		fl, ok := f.Body.(*amqp.Flow)
		return ok && !fl.Handle.Set && !fl.Available.Set && !fl.Echo
	})
	r.expectQuiet(t, p)
}

// RT E53, AMQP 1.0 part 2 §2.6.7: the receiver's flow sets the credit, relative to its delivery-count.
func TestE53CreditOfReceivers(t *testing.T) {
	r := startRouter(t)
	before := r.counts()
	p, consumer := r.session(t), r.session(t)
	in := consumer.Receiver("q", 10)
	l := p.Sender("q")
	l.AwaitCredit(250)
	in.Flow(2) // less than before
	consumer.Barrier()
	l.SendAll(rawpeer.Numbered(20), true)
	r.flush(t, p, consumer)
	if n := in.PendingTransfers(); n != 2 {
		t.Fatalf("%d transfers for a credit of 2", n)
	}
	// A flow that predates those two deliveries: 5 credits, counted from the first.
	in.FlowWith(amqp.Flow{DeliveryCount: amqp.Some(uint32(0)), LinkCredit: amqp.Some(uint32(5))})
	r.flush(t, p, consumer)
	if n := in.PendingTransfers(); n != 5 {
		t.Fatalf("%d transfers, want 5", n)
	}
	in.Flow(0)
	r.flush(t, p, consumer)
	in.FlowWith(amqp.Flow{DeliveryCount: amqp.Some(uint32(0)), LinkCredit: amqp.Some(uint32(3))}) // negative by now
	r.flush(t, p, consumer)
	if n := in.PendingTransfers(); n != 5 {
		t.Fatalf("%d transfers, want still 5", n)
	}
	in.Flow(0x7fffffff)
	if got := in.ReceiveBodies(20); !slices.Equal(got, rawpeer.Numbers(0, 20)) {
		t.Errorf("received %q", got)
	}
	p.Close()
	consumer.Close()
	r.checkHealthy(t, before)
}

// Credit above 2^31 is treated as 2^31-1, the range of serial number arithmetic.
func TestE53HugeCredit(t *testing.T) {
	for _, credit := range []uint32{1 << 31, 1<<32 - 1} {
		t.Run(fmt.Sprint(credit), func(t *testing.T) {
			r := startRouter(t)
			p := r.session(t)
			in := p.Receiver("q", credit)
			l := p.Sender("q")
			l.AwaitCredit(250)
			l.SendAll(rawpeer.Numbered(5), true)
			if got := in.ReceiveBodies(5); !slices.Equal(got, rawpeer.Numbers(0, 5)) {
				t.Errorf("received %q", got)
			}
		})
	}
}

// AMQP 1.0 part 2 §2.8.8 to §2.8.10: transfer ids, delivery ids and delivery
// counts that wrap.
func TestSerialNumbersWrap(t *testing.T) {
	r := startRouter(t)
	before := r.counts()
	p, consumer := r.open(t), r.session(t)
	p.BeginWith(0, &amqp.Begin{NextOutgoingID: 0xfffffffc, IncomingWindow: 100, OutgoingWindow: 100})
	p.Sessions[0].NextDelivery = 0xfffffffd
	in := consumer.Receiver("q", 100)
	l := p.AttachSender(0, &amqp.Attach{Target: &amqp.Target{Address: amqp.Some("q")}, InitialDeliveryCount: amqp.Some(uint32(0xfffffffe))})
	expectFlow(t, "at attach", l.NextFlow(), 0xfffffffe, 250, false)
	for i := range 10 {
		id := l.Send(rawpeer.Message(fmt.Sprint(i)), false)
		d := in.Receive()
		if d.Body() != fmt.Sprint(i) {
			t.Errorf("received %q, want %d", d.Body(), i)
		}
		in.Settle(d, amqp.StateAccepted)
		if got := p.Outcomes(id)[id]; got != "accepted" {
			t.Errorf("outcome of %#x is %s", id, got)
		}
		l.AwaitCredit(250)
	}
	// Disposition ranges may span the wrap too.
	p2 := r.open(t)
	p2.BeginWith(0, &amqp.Begin{NextOutgoingID: 0xffffffff, IncomingWindow: 100, OutgoingWindow: 100})
	p2.Sessions[0].NextDelivery = 0xfffffffa
	l2 := p2.Sender("q")
	l2.AwaitCredit(250)
	first := l2.SendAll(rawpeer.Numbered(20), false)
	if got := in.ReceiveBodies(20); !slices.Equal(got, rawpeer.Numbers(0, 20)) {
		t.Errorf("received %q", got)
	}
	in.Dispose(10, 29, true, amqp.StateReleased)
	if got := p2.CountOutcomes(first, 20)["released"]; got != 20 {
		t.Errorf("%d released, want 20", got)
	}
	l2.AwaitCredit(250)
	first = l2.SendAll(rawpeer.Numbered(5), false)
	in.ReceiveBodies(5)
	l2.Dispose(first, first+4, true, nil)
	l2.AwaitCredit(250)
	for _, x := range []*rawpeer.Peer{p, p2, consumer} {
		x.Close()
	}
	r.checkHealthy(t, before)
}
