package router

import (
	"fmt"
	"testing"

	"qdrouter/amqp"
)

// lastFlow is the router's latest flow for a link.
func (e *end) lastFlow(t *testing.T) amqp.Flow {
	t.Helper()
	if len(e.flows) == 0 {
		t.Fatal("no flow for the link")
	}
	return e.flows[len(e.flows)-1]
}

func (e *end) wantCredit(t *testing.T, credit uint32, drain bool) {
	t.Helper()
	got, gotDrain := e.l.Credit(), false
	if len(e.flows) > 0 {
		gotDrain = e.lastFlow(t).Drain
	}
	if got != credit || gotDrain != drain {
		t.Errorf("the sender has credit %d, drain %v, want %d, %v", got, gotDrain, credit, drain)
	}
}

// A sender gets its connection's link capacity at attach if it is anonymous or its address has a consumer. Otherwise it gets no
// flow until a consumer attaches (RT E44, E45).
func TestInitialCredit(t *testing.T) {
	g := newRig(t, nil, AddressConfig{Prefix: "multi", Distribution: Multicast, Priority: -1})
	a, b := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.LinkCapacity = 7 }), g.peer(nil)
	a.sender("").wantCredit(t, 7, false)
	for _, address := range []string{"q", "multi.x"} {
		s1, s2 := a.sender(address), b.sender(address)
		if len(s1.flows) != 0 || len(s2.flows) != 0 {
			t.Errorf("%s: senders got credit without a consumer: %v %v", address, s1.flows, s2.flows)
		}
		r := b.receiver(address, 0)
		s1.wantCredit(t, 7, false)
		s2.wantCredit(t, 250, false)
		if len(s1.flows) != 1 {
			t.Errorf("%s: %d flows for one grant", address, len(s1.flows))
		}
		a.sender(address).wantCredit(t, 7, false)
		r2 := a.receiver(address, 0)
		r.close()
		r2.close()
		s1.wantCredit(t, 7, false) // not taken back (E47)
		if len(s1.flows) != 1 {
			t.Errorf("%s: %d flows where nothing changed", address, len(s1.flows))
		}
	}
	cancel := g.r.Subscribe("inside", false, func(q *Request) { q.Settle(amqp.StateAccepted) })
	a.sender("inside").wantCredit(t, 7, false)
	cancel()
}

// An unsettled delivery holds its credit until it is settled, and a presettled one until it is sent (RT E46).
func TestCreditReturns(t *testing.T) {
	g := newRig(t, nil)
	a, b := g.peer(nil), g.peer(nil)
	r := b.receiver("q", 3)
	s := a.sender("q")
	var all []*sent
	for i := range 5 {
		all = append(all, s.send(fmt.Sprint(i)))
	}
	g.run()
	wantBodies(t, r, "0", "1", "2")
	s.wantCredit(t, 245, false)
	r.sendDisposition(0, 0, amqp.StateAccepted, false)
	s.wantCredit(t, 245, false)
	r.sendDisposition(0, 1, amqp.StateAccepted, true)
	s.wantCredit(t, 247, false)
	r.grant(2)
	r.sendDisposition(2, 4, amqp.StateAccepted, true)
	s.wantCredit(t, 250, false)
	wantDispositions(t, all[:1], "accepted", "accepted settled")
	wantDispositions(t, all[1:], "accepted settled")

	r.grant(1)
	s.sendSettled("6")
	s.sendSettled("7")
	g.run()
	wantBodies(t, r, "0", "1", "2", "3", "4", "6")
	s.wantCredit(t, 249, false)
	r.grant(1)
	wantBodies(t, r, "0", "1", "2", "3", "4", "6", "7")
	s.wantCredit(t, 250, false)
}

// After the last consumer has detached, the next delivery is released, and the sender is drained and gets no credit until there is
// a consumer again (RT E47, E51).
func TestCreditWithheld(t *testing.T) {
	for _, settled := range []bool{false, true} {
		g := newRig(t, nil)
		a, b := g.peer(nil), g.peer(nil)
		b.receiver("q", 10).close()
		r := b.receiver("q", 10)
		s := a.sender("q")
		r.close()
		s.wantCredit(t, 250, false)

		x := s.transfer(&amqp.OutDelivery{Settled: settled}, plain("1"))
		g.run()
		s.wantCredit(t, 249, true)
		y := s.transfer(&amqp.OutDelivery{Settled: settled}, plain("2")) // before the sender sees the drain
		g.run()
		s.wantCredit(t, 248, true)
		if !settled {
			wantDispositions(t, []*sent{x, y}, "released settled")
		}
		s.l.Drained()
		g.run()
		s.wantCredit(t, 0, true)
		if in := s.in(); in.credit.Pending() != 250 || in.amqp.CreditOut() != 0 {
			t.Errorf("pending %d, out %d, want 250 and 0", in.credit.Pending(), in.amqp.CreditOut())
		}

		r = b.receiver("q", 10)
		s.wantCredit(t, 250, false)
		x = s.transfer(&amqp.OutDelivery{Settled: settled}, plain("3"))
		g.run()
		wantBodies(t, r, "3")
		if !settled {
			r.sendDisposition(0, 0, amqp.StateAccepted, true)
			wantDispositions(t, []*sent{x}, "accepted settled")
		}
		s.wantCredit(t, 250, false)
		i := s.info()
		if settled && (i.DroppedPresettled != 2 || i.Presettled != 3) || !settled && (i.Released != 2 || i.Accepted != 1) || i.Deliveries != 3 {
			t.Errorf("settled %v: counts %+v", settled, i)
		}
	}
}

// A peer that answers a drain by ending the session with an error, as RabbitMQ 3.10 does, is not drained again. It may use its
// remaining credit; the rest is withheld until there is a consumer.
func TestSessionEndedByDrain(t *testing.T) {
	g := newRig(t, nil)
	a, b := g.peer(nil), g.peer(nil)
	first := b.receiver("q", 10)
	s := a.sender("q")
	first.close()
	s.transfer(&amqp.OutDelivery{}, plain("1"))
	g.run()
	s.wantCredit(t, 249, true)
	s.l.Session.End(&amqp.Error{Condition: amqp.ErrCondInternalError})
	g.run()

	session, err := a.eng.Begin()
	if err != nil {
		t.Fatal(err)
	}
	a.s = session
	second := b.receiver("q", 10)
	s = a.sender("q")
	second.close()
	x := s.transfer(&amqp.OutDelivery{}, plain("2"))
	g.run()
	s.wantCredit(t, 249, false)
	wantDispositions(t, []*sent{x}, "released settled")
	b.receiver("q", 10)
	s.wantCredit(t, 250, false)
}

// No credit is lost if a consumer returns while the drain is in flight to the sender.
func TestConsumerReturnsDuringDrain(t *testing.T) {
	g := newRig(t, nil)
	a, b := g.peer(nil), g.peer(nil)
	r := b.receiver("q", 10)
	s := a.sender("q")
	r.close()
	s.send("1")
	g.run()
	s.wantCredit(t, 249, true)
	r = b.receiver("q", 10)
	s.wantCredit(t, 250, false)
	s.l.Drained() // the answer to the flow before the last
	g.run()
	s.wantCredit(t, 250, false)
	s.send("2")
	g.run()
	wantBodies(t, r, "2")
}

// An anonymous sender keeps its credit whatever the outcome of its messages (RT E48, E58, F41).
func TestAnonymousCredit(t *testing.T) {
	g := newRig(t, nil)
	a := g.peer(nil)
	s := a.sender("")
	list := []*sent{
		s.transfer(&amqp.OutDelivery{}, addressed("nobody", "1")),
		s.transfer(&amqp.OutDelivery{}, plain("2")),
		s.transfer(&amqp.OutDelivery{}, nil),
	}
	s.transfer(&amqp.OutDelivery{Settled: true}, addressed("nobody", "3"))
	g.run()
	wantDispositions(t, list[:1], "released settled")
	wantDispositions(t, list[1:2], `rejected amqp:precondition-failed "Routing failure: no address present" settled`)
	wantDispositions(t, list[2:], `rejected amqp:decode-error "invalid message format" settled`)
	s.wantCredit(t, 250, false)
}

// Messages and links to an address that is configured as unavailable are refused (RT E19, E30, E60).
func TestUnavailable(t *testing.T) {
	g := newRig(t, func(o *Options) { o.DefaultDistribution = Unavailable },
		AddressConfig{Prefix: "q", Priority: -1})
	a := g.peer(nil)
	for _, role := range []amqp.Role{amqp.RoleSender, amqp.RoleReceiver} {
		e := a.attach(role, amqp.Attach{Source: &amqp.Source{Address: amqp.Some("x")}, Target: target("x")})
		g.run()
		if e.detach == nil || !e.detach.Closed || e.detach.Error == nil || e.detach.Error.Condition != amqp.ErrCondNotFound || e.detach.Error.Description != "Node not found" {
			t.Fatalf("%v: detach %+v", role, e.detach)
		}
		if role == amqp.RoleSender && (e.answer.Target != nil || e.answer.Source == nil) || role == amqp.RoleReceiver && (e.answer.Source != nil || e.answer.Target == nil) {
			t.Errorf("%v: answer %+v", role, e.answer)
		}
	}
	s := a.sender("")
	x := s.transfer(&amqp.OutDelivery{}, addressed("x", "1"))
	g.run()
	wantDispositions(t, []*sent{x}, `rejected amqp:not-found "Deliveries cannot be sent to an unavailable address" settled`)
	s.wantCredit(t, 250, false)
	x = s.transfer(&amqp.OutDelivery{}, addressed("q", "1"))
	g.run()
	wantDispositions(t, []*sent{x}, "released settled")
	cancel := g.r.Subscribe("x", false, func(q *Request) { q.Settle(amqp.StateAccepted) }) // an existing entry
	defer cancel()
	a.sender("x").wantCredit(t, 250, false)
}

// A receiver that drains gets the messages that its credit covers, then a flow that uses up the rest. Afterwards the link works as
// before (RT E50).
func TestDrain(t *testing.T) {
	tests := []struct {
		name           string
		queued, credit uint32
		want           int
	}{
		{"nothing queued", 0, 5, 0},
		{"some queued", 3, 5, 3},
		{"more queued", 5, 3, 3},
		{"as much queued", 3, 3, 3},
		{"no credit", 3, 0, 0},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			g := newRig(t, nil)
			a, b := g.peer(nil), g.peer(nil)
			r := b.receiver("q", 0)
			s := a.sender("q")
			for i := range tt.queued {
				s.send(fmt.Sprint(i))
			}
			g.run()
			r.flows = nil
			r.l.Draining = true
			r.l.Grant(tt.credit)
			g.run()
			if n := len(r.bodies()); n != tt.want {
				t.Errorf("got %d deliveries, want %d", n, tt.want)
			}
			f := r.lastFlow(t)
			if !f.Drain || f.LinkCredit.V != 0 || f.DeliveryCount.V != tt.credit {
				t.Errorf("the drain ends with %+v, want credit 0 at delivery-count %d", f, tt.credit)
			}
			if r.l.CreditOut() != 0 {
				t.Errorf("credit %d is left", r.l.CreditOut())
			}
			r.l.Draining = false
			r.grant(10)
			if n := len(r.bodies()); n != int(tt.queued) {
				t.Errorf("got %d deliveries in the end, want %d", n, tt.queued)
			}
			s.send("after")
			g.run()
			if n := len(r.bodies()); n != int(tt.queued)+1 {
				t.Errorf("got %d deliveries, want one more than %d", n, tt.queued)
			}
		})
	}
}

// Credit and drain may arrive before the router has answered the attach.
func TestDrainAtAttach(t *testing.T) {
	g := newRig(t, nil)
	b := g.peer(nil)
	e := b.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Address: amqp.Some("q")}})
	e.l.Draining = true
	e.l.Grant(5)
	g.run()
	if f := e.lastFlow(t); !f.Drain || f.LinkCredit.V != 0 || f.DeliveryCount.V != 5 {
		t.Errorf("flow %+v", f)
	}
}

// A receiver may revoke credit (RT E53).
func TestRevokedCredit(t *testing.T) {
	g := newRig(t, nil)
	a, b := g.peer(nil), g.peer(nil)
	r := b.receiver("q", 10)
	s := a.sender("q")
	s.send("1")
	g.run()
	b.eng.Out = amqp.AppendFlowFrame(b.eng.Out, 0, &amqp.Flow{
		NextIncomingID: amqp.Some(uint32(1)), IncomingWindow: 1000, OutgoingWindow: 1000,
		Handle: amqp.Some(r.l.Handle()), DeliveryCount: amqp.Some(uint32(1)), LinkCredit: amqp.Some(uint32(1))})
	g.run()
	for _, body := range []string{"2", "3", "4"} {
		s.send(body)
	}
	g.run()
	wantBodies(t, r, "1", "2")
	if i := r.info(); i.CreditAvailable != 0 || i.Undelivered != 2 {
		t.Errorf("%d undelivered, credit %d", i.Undelivered, i.CreditAvailable)
	}
}

// A flow with echo set is answered, for a link or a session (RT E52).
func TestEcho(t *testing.T) {
	g := newRig(t, nil)
	a := g.peer(nil)
	r, s := a.receiver("q", 3), a.sender("q")
	for _, e := range []*end{r, s} {
		e.flows = nil
		f := amqp.Flow{NextIncomingID: amqp.Some(uint32(0)), IncomingWindow: 1000, OutgoingWindow: 1000, Handle: amqp.Some(e.l.Handle()), Echo: true}
		if e == r {
			f.DeliveryCount, f.LinkCredit = amqp.Some(uint32(0)), amqp.Some(uint32(3))
		} else {
			f.DeliveryCount = amqp.Some(uint32(0))
		}
		a.eng.Out = amqp.AppendFlowFrame(a.eng.Out, 0, &f)
		g.run()
		if len(e.flows) != 1 || e.flows[0].LinkCredit.V != map[*end]uint32{r: 3, s: 250}[e] {
			t.Errorf("answered with %+v", e.flows)
		}
	}
}

// Waiting senders get credit when a consumer attaches, even if there are more than the core visits in one step. A consumer that
// returns visits only the senders that wait.
func TestWaitingSenders(t *testing.T) {
	g := newRig(t, nil)
	const n = 2*sendersPerStep + 10
	p := g.peer(func(_ *ConnOptions, cfg *amqp.ConnConfig) { cfg.HandleMax = n })
	var all []*end
	for range n {
		all = append(all, p.attach(amqp.RoleSender, amqp.Attach{Source: &amqp.Source{}, Target: target("q")}))
	}
	g.run()
	all[3].close()
	a := g.r.lookup("M0q")
	waiting := func(when string, want int) {
		t.Helper()
		if got := len(a.waiting.links); got != want {
			t.Fatalf("%s: %d senders wait, want %d", when, got, want)
		}
	}
	waiting("no consumer", n-1)
	c := g.peer(nil)
	r := c.receiver("q", 10)
	waiting("a consumer", 0)
	for i, e := range all {
		if want := uint32(250); i != 3 && e.l.Credit() != want {
			t.Fatalf("sender %d has credit %d, want %d", i, e.l.Credit(), want)
		}
	}
	r.close()
	waiting("the consumer has detached", 0)
	for i := range 5 {
		all[i+10].send(fmt.Sprint(i))
	}
	g.run()
	waiting("five sent", 5)
	c.receiver("q", 10)
	waiting("another consumer", 0)
	all[10].wantCredit(t, 250, false)
}
