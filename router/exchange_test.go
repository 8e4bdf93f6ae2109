package router

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/annotation"
	"qdrouter/router/internal/frametext"
)

// withSubject returns a message with the given subject.
func withSubject(subject, body string) []byte {
	p := amqp.Properties{Subject: amqp.Some(subject)}
	return append(p.Append(nil), plain(body)...)
}

func (g *rig) exchange(x Exchange) Exchange {
	g.t.Helper()
	x, err := g.r.AddExchange(x)
	if err != nil {
		g.t.Fatalf("exchange %+v: %v", x, err)
	}
	g.run()
	return x
}

// bind adds bindings to an exchange. Each is written "key>next hop", followed by "@phase" unless the phase is 0.
func (g *rig) bind(exchange string, bindings ...string) (made []Binding) {
	g.t.Helper()
	for _, s := range bindings {
		key, hop, _ := strings.Cut(s, ">")
		hop, phase, _ := strings.Cut(hop, "@")
		b := Binding{Name: s, Exchange: exchange, Key: key, NextHop: hop}
		if phase != "" {
			b.NextHopPhase = int(phase[0] - '0')
		}
		b, err := g.r.AddBinding(b)
		if err != nil {
			g.t.Fatalf("binding %q: %v", s, err)
		}
		made = append(made, b)
	}
	g.run()
	return made
}

func (g *rig) wantExchange(name string, bindings uint32, received, dropped, forwarded, diverted uint64) {
	g.t.Helper()
	for _, x := range g.r.Exchanges() {
		if x.Name != name {
			continue
		}
		if x.Bindings != bindings || x.Received != received || x.Dropped != dropped || x.Forwarded != forwarded || x.Diverted != diverted {
			g.t.Errorf("exchange %s has %d bindings, received %d, dropped %d, forwarded %d, diverted %d, want %d, %d, %d, %d, %d", name,
				x.Bindings, x.Received, x.Dropped, x.Forwarded, x.Diverted, bindings, received, dropped, forwarded, diverted)
		}
		return
	}
	g.t.Errorf("no exchange %s", name)
}

func (g *rig) wantMatched(want ...uint64) {
	g.t.Helper()
	var got []uint64
	for _, b := range g.r.Bindings() {
		got = append(got, b.Matched)
	}
	if !slices.Equal(got, want) {
		g.t.Errorf("matched %v, want %v", got, want)
	}
}

// acceptAt makes consumers accept all that has been sent to them.
func (g *rig) acceptAt(consumers ...*end) {
	g.run()
	for _, e := range consumers {
		e.accept()
	}
	g.run()
}

// TestExchangeOutcomes: the sender gets the combined outcome of the addresses to which an exchange has sent its message (RT X5).
func TestExchangeOutcomes(t *testing.T) {
	const accepted, released, rejected = "accepted settled", "released settled", `rejected app:bad "no good" settled`
	const modified = "modified failed settled"
	type answer struct {
		address string
		state   amqp.Raw // nil = the consumer closes its link without an outcome
	}
	accept, release, noOutcome := amqp.StateAccepted, amqp.StateReleased, amqp.Raw{}
	for name, c := range map[string]struct {
		consumers []answer
		want      string
	}{
		"accepted":                          {[]answer{{"one", accept}}, accepted},
		"released":                          {[]answer{{"one", release}}, released},
		"rejected":                          {[]answer{{"one", stateRejected}}, rejected},
		"lost with its consumer":            {[]answer{{"one", nil}}, modified},
		"accepted in a transaction":         {[]answer{{"one", queuelink.State("t", accept)}}, accepted},
		"accepted by both hops":             {[]answer{{"one", accept}, {"many", accept}}, accepted},
		"released by one hop":               {[]answer{{"one", accept}, {"many", release}}, modified},
		"released by both hops":             {[]answer{{"one", release}, {"many", release}}, released},
		"rejected by one hop":               {[]answer{{"one", accept}, {"many", stateRejected}}, rejected},
		"accepted by a part of a multicast": {[]answer{{"many", accept}, {"many", release}, {"many", nil}}, accepted},
		"released at the own address alone": {[]answer{{"x", release}}, released},
		"settled without an outcome":        {[]answer{{"one", noOutcome}}, accepted},
		"no outcome, and lost by one hop":   {[]answer{{"one", noOutcome}, {"many", nil}}, modified},
		"no outcome in a multicast":         {[]answer{{"many", noOutcome}, {"many", release}}, accepted},
	} {
		t.Run(name, func(t *testing.T) {
			g := newRig(t, nil, AddressConfig{Prefix: "many", Distribution: Multicast, Priority: -1})
			g.exchange(Exchange{Name: "ex", Address: "x"})
			g.bind("ex", "a>one", "a>many")
			var consumers []*end
			for _, a := range c.consumers {
				consumers = append(consumers, g.peer(nil).receiver(a.address, 1))
			}
			s := g.peer(nil).sender("x")
			x := []*sent{s.transfer(&amqp.OutDelivery{}, withSubject("a", "m"))}
			g.run()
			for i, a := range c.consumers {
				wantDispositions(t, x)
				switch {
				case a.state == nil:
					consumers[i].close()
				case len(a.state) == 0:
					consumers[i].sendDisposition(0, 0, nil, true)
				default:
					consumers[i].sendDisposition(0, 0, a.state, true)
				}
				g.run()
			}
			wantDispositions(t, x, c.want)
			s.wantCredit(t, 250, false)
		})
	}
}

// TestExchange: a message is sent once to each next hop whose binding matches its subject (RT X1, X2, X7).
func TestExchange(t *testing.T) {
	g := newRig(t, nil, AddressConfig{Prefix: "many", Distribution: Multicast, Priority: -1})
	g.exchange(Exchange{Name: "ex", Address: "x"})
	g.bind("ex", "a.*>one", "a.b>/one", "a.c.#>one", "a.c.#>many", "a.b.c>many", "a.b>one@3")
	a, b := g.peer(nil), g.peer(nil)
	one, many1, many2 := b.receiver("one", 100), b.receiver("many", 100), g.peer(nil).receiver("many", 100)
	s := a.sender("x")
	var all []*sent
	for _, subject := range []string{"a.b", "a.c", "a.c.d"} {
		all = append(all, s.transfer(&amqp.OutDelivery{}, withSubject(subject, subject)))
	}
	g.acceptAt(one, many1, many2)
	wantDispositions(t, all, "accepted settled")
	lost := []*sent{s.transfer(&amqp.OutDelivery{}, withSubject("x.y", "x.y")), s.send("no subject")}
	g.run()
	wantDispositions(t, lost, "released settled")
	s.transfer(&amqp.OutDelivery{Settled: true}, withSubject("a.b.c", "a.b.c"))
	s.transfer(&amqp.OutDelivery{Settled: true}, withSubject("nothing", "nothing"))
	g.run()
	wantBodies(t, one, "a.b", "a.c", "a.c.d")
	wantBodies(t, many1, "a.c", "a.c.d", "a.b.c")
	wantBodies(t, many2, "a.c", "a.c.d", "a.b.c")
	for _, e := range []*end{one, many1, many2} {
		for _, d := range e.got {
			if want := bodyOf(d.payload) == "a.b.c"; d.settled != want {
				t.Errorf("the copy of %s has settled %v, want %v", bodyOf(d.payload), d.settled, want)
			}
		}
	}
	g.wantExchange("ex", 6, 7, 3, 4, 0)
	g.wantMatched(2, 1, 2, 2, 1, 1)
	s.wantCredit(t, 250, false)
	if i := s.info(); i.Accepted != 3 || i.Released != 2 || i.Presettled != 2 || i.DroppedPresettled != 1 || i.Unsettled != 0 {
		t.Errorf("the sender's link: %+v", i)
	}
	if x := g.addressInfo("M0x"); x.Ingress.Load() != 4 || x.Egress.Load() != 0 {
		t.Errorf("the exchange's address: %+v", x)
	}
	if x := g.addressInfo("M0one"); x.Ingress.Load() != 0 || x.Egress.Load() != 3 {
		t.Errorf("a next hop: %+v", x)
	}
	anon := a.sender("")
	p := amqp.Properties{To: amqp.Some("x"), Subject: amqp.Some("a.zzz")}
	anon.transfer(&amqp.OutDelivery{}, append(p.Append(nil), plain("by address")...))
	g.run()
	wantBodies(t, one, "a.b", "a.c", "a.c.d", "by address")
}

// TestExchangeMQTT: the mqtt match method (RT X1).
func TestExchangeMQTT(t *testing.T) {
	g := newRig(t, nil)
	g.exchange(Exchange{Name: "ex", Address: "x", Method: address.MatchMQTT, Alternate: "other"})
	g.bind("ex", "a/b>one", "a/+>two", "c/#>one", "c/b>two")
	b := g.peer(nil)
	one, two, other := b.receiver("one", 10), b.receiver("two", 10), b.receiver("other", 10)
	s := g.peer(nil).sender("x")
	for _, subject := range []string{"a/b", "a/c", "c/b", "c/b/dee/eee", "x.y.z"} {
		s.transfer(&amqp.OutDelivery{Settled: true}, withSubject(subject, subject))
	}
	g.run()
	wantBodies(t, one, "a/b", "c/b", "c/b/dee/eee")
	wantBodies(t, two, "a/b", "a/c", "c/b")
	wantBodies(t, other, "x.y.z")
	g.wantExchange("ex", 4, 5, 0, 5, 1)
	g.wantMatched(1, 2, 2, 1)
	s.wantCredit(t, 250, false)
}

// TestExchangeAnnotations: a message that leaves an exchange has fresh annotations: it is addressed to the next hop and its phase,
// and this router is its ingress (RT X2).
func TestExchangeAnnotations(t *testing.T) {
	g := newRig(t, nil, AddressConfig{Pattern: "hop", EgressPhase: 3, Priority: -1})
	g.exchange(Exchange{Name: "ex", Address: "x"})
	g.bind("ex", "#>amqp:/hop@3")
	open := func(o *ConnOptions, _ *amqp.ConnConfig) { o.StripOut, o.StripIn = false, false }
	hop := g.peer(open).receiver("hop", 10)
	direct := g.peer(open).receiver("x", 10)
	m := amqp.Message{
		MessageAnnotations: amqp.Map{
			{Key: amqp.Symbol("mine"), Value: "kept"},
			{Key: amqp.Symbol(annotation.KeyIngress), Value: "0/FAR"}, {Key: amqp.Symbol(annotation.KeyTrace), Value: amqp.List{"0/FAR"}},
		},
		Properties: &amqp.Properties{Subject: amqp.Some("s")}, Body: []byte("1"), BodyKind: amqp.BodyData,
	}
	g.peer(open).sender("x").transfer(&amqp.OutDelivery{}, m.Append(nil))
	g.run()
	for _, tt := range []struct {
		e    *end
		want string
	}{
		{hop, `{:mine="kept", :"x-opt-qd.phase"=3, :"x-opt-qd.to"="amqp:/hop", :"x-opt-qd.ingress"="0/R", :"x-opt-qd.trace"=["0/R"]}`},
		{direct, `{:mine="kept", :"x-opt-qd.to"="x", :"x-opt-qd.ingress"="0/FAR", :"x-opt-qd.trace"=["0/FAR", "0/R"]}`},
	} {
		if len(tt.e.got) != 1 {
			t.Fatalf("%d copies", len(tt.e.got))
		}
		m, err := amqp.DecodeMessage(tt.e.got[0].payload)
		if err != nil {
			t.Fatal(err)
		}
		if got := frametext.Value(m.MessageAnnotations); got != tt.want {
			t.Errorf("annotations\n%s, want\n%s", got, tt.want)
		}
	}
}

// TestExchangesInARing: exchanges of different routers that lead to each other drop a message after a limited number of passes (RT
// X2).
func TestExchangesInARing(t *testing.T) {
	g := newRig(t, func(o *Options) { o.Mode = Interior })
	g.exchange(Exchange{Name: "ex", Address: "x"})
	g.bind("ex", "#>hop")
	neighbour := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) {
		o.Role, o.StripIn, o.StripOut = RoleInterRouter, false, false
	})
	from := neighbour.attach(amqp.RoleSender, amqp.Attach{Target: &amqp.Target{Capabilities: amqp.Raw(amqp.AppendSymbol(nil, capRouterData))}})
	hop := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.StripOut = false }).receiver("hop", 10)
	for came, want := range []string{`:"x-opt-qd.exchanges"=1, `, 7: `:"x-opt-qd.exchanges"=8, `, 8: "dropped"} {
		if want == "" {
			continue
		}
		hop.got = nil
		m := amqp.Message{
			MessageAnnotations: amqp.Map{
				{Key: amqp.Symbol(annotation.KeyExchanges), Value: int32(came)}, {Key: amqp.Symbol(annotation.KeyTo), Value: "x"},
				{Key: amqp.Symbol(annotation.KeyIngress), Value: "0/N"}, {Key: amqp.Symbol(annotation.KeyTrace), Value: amqp.List{"0/N"}},
			},
			Properties: &amqp.Properties{Subject: amqp.Some("s")}, Body: []byte("1"), BodyKind: amqp.BodyData,
		}
		from.transfer(&amqp.OutDelivery{Settled: true}, m.Append(nil))
		g.run()
		got := "dropped"
		if len(hop.got) == 1 {
			m, err := amqp.DecodeMessage(hop.got[0].payload)
			if err != nil {
				t.Fatal(err)
			}
			got = frametext.Value(m.MessageAnnotations)
		}
		if !strings.Contains(got, want) {
			t.Errorf("after %d exchanges: %s, want %s", came, got, want)
		}
	}
}

// TestExchangeDirect: consumers of the exchange's own address also get the message, according to its distribution. Their outcomes
// reach the sender only if the message has no other destination (RT X3, X5).
func TestExchangeDirect(t *testing.T) {
	for _, tt := range []struct {
		dist Distribution
		want int // copies of two messages
	}{{Closest, 2}, {Balanced, 2}, {Multicast, 4}} {
		g := newRig(t, nil, AddressConfig{Pattern: "x", Distribution: tt.dist, Priority: -1})
		g.exchange(Exchange{Name: "ex", Address: "x", Alternate: "other"})
		g.bind("ex", "hop>hop")
		b := g.peer(nil)
		r1, r2, hop, other := b.receiver("x", 10), b.receiver("x", 10), b.receiver("hop", 10), b.receiver("other", 10)
		s := g.peer(nil).sender("x")
		list := []*sent{s.transfer(&amqp.OutDelivery{}, withSubject("hop", "1")), s.transfer(&amqp.OutDelivery{}, withSubject("none", "2"))}
		g.acceptAt(hop)
		wantDispositions(t, list[:1], "accepted settled")
		wantDispositions(t, list[1:])
		if n := len(r1.got) + len(r2.got); n != tt.want {
			t.Errorf("%v: %d copies, want %d", tt.dist, n, tt.want)
		}
		for _, r := range []*end{r1, r2} {
			for i, d := range r.got {
				if d.settled {
					t.Errorf("%v: a settled copy of an unsettled message", tt.dist)
				}
				r.sendDisposition(i, i, stateRejected, true)
			}
			if i := r.info(); i.Unsettled != 0 || i.Rejected != uint64(len(r.got)) || r.out().load.Load() != 0 {
				t.Errorf("%v: %+v, load %d", tt.dist, i, r.out().load.Load())
			}
		}
		wantDispositions(t, list[1:], `rejected app:bad "no good" settled`)
		wantBodies(t, hop, "1")
		wantBodies(t, other) // the message had a consumer
		g.wantExchange("ex", 1, 2, 0, 2, 0)
		s.transfer(&amqp.OutDelivery{}, withSubject("hop", "3"))
		g.acceptAt(hop)
		r1.close()
		r2.close()
		s.wantCredit(t, 250, false)
	}
}

// TestExchangeAlternate: a message goes to the alternate if no binding matches or no next hop has a consumer (RT X4, X7).
func TestExchangeAlternate(t *testing.T) {
	g := newRig(t, nil)
	g.exchange(Exchange{Name: "ex", Address: "x", Alternate: "other"})
	g.bind("ex", "a>hop")
	b, s := g.peer(nil), g.peer(nil).sender("x")
	lost := []*sent{s.transfer(&amqp.OutDelivery{}, withSubject("a", "1")), s.transfer(&amqp.OutDelivery{}, withSubject("b", "2"))}
	g.run()
	wantDispositions(t, lost, "released settled")
	s.wantCredit(t, 250, false) // a binding counts as a path even without a consumer (RT E49)
	other := b.receiver("other", 10)
	s.transfer(&amqp.OutDelivery{}, withSubject("a", "3"))
	s.transfer(&amqp.OutDelivery{}, withSubject("b", "4"))
	g.run()
	hop := b.receiver("hop", 10)
	s.transfer(&amqp.OutDelivery{}, withSubject("a", "5"))
	g.run()
	wantBodies(t, other, "3", "4")
	wantBodies(t, hop, "5")
	g.wantExchange("ex", 1, 5, 2, 3, 2)
	g.wantMatched(3)
}

// TestExchangeCredit: a sender to an exchange has credit from the start. Without a binding, an alternate or a consumer, its
// messages are released and it is drained until one appears (RT X6, E44, E45, E47). After the exchange is deleted, the address is
// an ordinary one (RT X8).
func TestExchangeCredit(t *testing.T) {
	g := newRig(t, nil)
	x := g.exchange(Exchange{Name: "ex", Address: "x"})
	a := g.peer(nil)
	s := a.sender("x")
	s.wantCredit(t, 250, false)
	lost := []*sent{s.transfer(&amqp.OutDelivery{}, withSubject("a", "1"))}
	s.sendSettled("2")
	g.run()
	wantDispositions(t, lost, "released settled")
	if !s.lastFlow(t).Drain {
		t.Errorf("no drain: %+v", s.lastFlow(t))
	}
	s.l.Drained()
	g.run()
	s.wantCredit(t, 0, true)
	g.wantExchange("ex", 0, 2, 2, 0, 0)
	y := g.bind("ex", "a>hop")[0]
	s.wantCredit(t, 250, false)
	hop := a.receiver("hop", 10)
	s.transfer(&amqp.OutDelivery{}, withSubject("a", "3"))
	g.run()
	wantBodies(t, hop, "3")
	if err := g.r.DeleteBinding(y.ID); err != nil {
		t.Fatal(err)
	}
	s.transfer(&amqp.OutDelivery{}, withSubject("a", "4"))
	g.run()
	wantBodies(t, hop, "3")
	s.l.Drained()
	g.run()
	s.wantCredit(t, 0, true)
	if err := g.r.DeleteExchange(x.ID); err != nil {
		t.Fatal(err)
	}
	plainSender := g.peer(nil).sender("x")
	if len(plainSender.flows) != 0 {
		t.Errorf("the sender has credit without a destination: %v", plainSender.flows)
	}
	r := a.receiver("x", 10)
	g.acceptAt(hop)
	s.wantCredit(t, 250, false)
	s.transfer(&amqp.OutDelivery{}, withSubject("a", "5"))
	g.run()
	wantBodies(t, r, "5")
	wantBodies(t, hop, "3")
}

// TestExchangeEntries: an exchange, its next hops and its alternate have entries in the address table, which are removed with it
// (RT F7, X8). The warning that the feature is experimental is logged once (RT X8).
func TestExchangeEntries(t *testing.T) {
	g := newRig(t, func(o *Options) { o.DefaultDistribution = Unavailable })
	before := g.keys()
	warned := func() (n int) {
		for _, line := range g.log.take("AGENT") {
			if strings.Contains(line, "EXPERIMENTAL") {
				n++
			}
		}
		return n
	}
	g.log.take("")
	x := g.exchange(Exchange{Name: "ex", Address: "x", Phase: 2, Alternate: "_local/other", AlternatePhase: 1})
	if n := warned(); n != 1 {
		t.Errorf("%d warnings", n)
	}
	y := g.bind("ex", "a>hop@1", "b>hop@1", "c>x@2")
	keys := func(when string, want ...string) {
		t.Helper()
		if got := g.keys()[len(before):]; !slices.Equal(got, want) {
			t.Errorf("%s: %q, want %q", when, got, want)
		}
	}
	keys("all", "M2x", "Lother", "M1hop")
	if d := g.addressInfo("M1hop").Distribution; d != Balanced {
		t.Errorf("a next hop on an unavailable address has distribution %v, want balanced", d)
	}
	for i, want := range [][]string{{"M2x", "Lother", "M1hop"}, {"M2x", "Lother"}, {"M2x", "Lother"}} {
		if err := g.r.DeleteBinding(y[i].ID); err != nil {
			t.Fatal(err)
		}
		keys(fmt.Sprintf("%d bindings deleted", i+1), want...)
		if err := g.r.DeleteBinding(y[i].ID); err != ErrNotFound {
			t.Errorf("second deletion: got %v, want ErrNotFound", err)
		}
	}
	g.bind("ex", "a>hop@1", "c>x@2")
	if err := g.r.DeleteExchange(x.ID); err != nil {
		t.Fatal(err)
	}
	keys("exchange deleted")
	if err := g.r.DeleteExchange(x.ID); err != ErrNotFound {
		t.Errorf("second deletion: got %v, want ErrNotFound", err)
	}
	if len(g.r.Bindings()) != 0 {
		t.Errorf("bindings left: %v", g.r.Bindings())
	}
	again := g.exchange(Exchange{Name: "ex", Address: "x"})
	if again.ID == x.ID || warned() != 0 {
		t.Errorf("identity %d was %d", again.ID, x.ID)
	}
}

// TestExchangeRefusals: RT 5.1.
func TestExchangeRefusals(t *testing.T) {
	g := newRig(t, nil)
	g.exchange(Exchange{Name: "ex", Address: "x"})
	g.exchange(Exchange{Name: "mq", Address: "y", Method: address.MatchMQTT})
	for _, tt := range []struct {
		x    Exchange
		want string
	}{
		{Exchange{Address: "z"}, "exchange requires a unique name"},
		{Exchange{Name: "z"}, "exchange address is mandatory"},
		{Exchange{Name: "z", Address: "/"}, "exchange address is mandatory"},
		{Exchange{Name: "ex", Address: "z"}, "duplicate exchange name"},
		{Exchange{Name: "z", Address: "x"}, "duplicate exchange address"},
		{Exchange{Name: "z", Address: "/x"}, "duplicate exchange address"},
		{Exchange{Name: "z", Address: "z", Phase: 10}, "phase must be in the range 0-9"},
		{Exchange{Name: "z", Address: "z", Phase: -1}, "phase must be in the range 0-9"},
		{Exchange{Name: "z", Address: "z", AlternatePhase: 10}, "phase must be in the range 0-9"},
	} {
		if _, err := g.r.AddExchange(tt.x); err == nil || err.Error() != tt.want {
			t.Errorf("%+v: %v, want %q", tt.x, err, tt.want)
		}
	}
	g.bind("ex", "a>hop")
	for _, tt := range []struct {
		b    Binding
		want string
	}{
		{Binding{NextHop: "q"}, "Binding configuration requires an exchange"},
		{Binding{Exchange: "no", NextHop: "q"}, "Named exchange does not exist"},
		{Binding{Exchange: "ex"}, "No next hop specified"},
		{Binding{Exchange: "ex", NextHop: "/"}, "No next hop specified"},
		{Binding{Exchange: "ex", NextHop: "q", Key: "."}, "The binding key pattern is invalid"},
		{Binding{Exchange: "mq", NextHop: "q", Key: "x/#/z"}, "The binding key pattern is invalid"},
		{Binding{Exchange: "ex", NextHop: "q", NextHopPhase: 10}, "phase must be in the range 0-9"},
		{Binding{Exchange: "ex", NextHop: "q", NextHopPhase: -1}, "phase must be in the range 0-9"},
		{Binding{Exchange: "ex", NextHop: "q", Name: "a>hop"}, "Duplicate next hop name"},
		{Binding{Exchange: "ex", NextHop: "hop", Key: "a"}, "Next hop for key already exists"},
	} {
		if _, err := g.r.AddBinding(tt.b); err == nil || err.Error() != tt.want {
			t.Errorf("%+v: %v, want %q", tt.b, err, tt.want)
		}
	}
	for _, b := range []Binding{
		{Exchange: "mq", NextHop: "hop", Key: "a", Name: "a>hop"}, // binding names are unique only within an exchange
		{Exchange: "ex", NextHop: "hop", Key: "a", NextHopPhase: 1},
		{Exchange: "ex", NextHop: "hop"},
	} {
		if made, err := g.r.AddBinding(b); err != nil || b.Key == "" && made.Key != "#" {
			t.Errorf("%+v: %v", made, err)
		}
	}
}

// TestExchangeChain: a next hop may be an exchange. A message in a loop enters each exchange once.
func TestExchangeChain(t *testing.T) {
	g := newRig(t, nil)
	g.exchange(Exchange{Name: "one", Address: "x"})
	g.exchange(Exchange{Name: "two", Address: "y", Alternate: "other"})
	g.bind("one", "#>y", "#>x", "a>hop")
	g.bind("two", "#>x")
	b := g.peer(nil)
	hop, other, direct := b.receiver("hop", 10), b.receiver("other", 10), b.receiver("y", 10)
	s := g.peer(nil).sender("x")
	s.transfer(&amqp.OutDelivery{}, withSubject("a", "1"))
	s.transfer(&amqp.OutDelivery{Settled: true}, withSubject("b", "2"))
	g.run()
	direct.close()
	all := []*sent{s.transfer(&amqp.OutDelivery{}, withSubject("b", "3"))}
	s.transfer(&amqp.OutDelivery{}, plain("no subject"))
	g.acceptAt(hop, other)
	wantDispositions(t, all, "accepted settled")
	wantBodies(t, hop, "1")
	wantBodies(t, direct, "1", "2")
	wantBodies(t, other, "3")
	g.wantExchange("one", 3, 4, 1, 3, 0)
	g.wantExchange("two", 1, 3, 0, 3, 1)
	s.wantCredit(t, 250, false)
}

// TestExchangeToSubscriber: a next hop may be an in-process subscriber, for which a large message is buffered until it is complete
// (RT F62).
func TestExchangeToSubscriber(t *testing.T) {
	g := newRig(t, nil)
	var got []string
	cancel := g.r.Subscribe("inside", false, func(q *Request) {
		got = append(got, bodyOf(q.Message))
		q.Settle(amqp.StateAccepted)
	})
	defer cancel()
	g.exchange(Exchange{Name: "ex", Address: "x"})
	g.bind("ex", "a>inside", "a>hop")
	s, hop := g.peer(nil).sender("x"), g.peer(nil).receiver("hop", 10)
	long := strings.Repeat("0123456789", 30000)
	for _, settled := range []bool{false, true} {
		s.transfer(&amqp.OutDelivery{Settled: settled}, withSubject("a", "short"))
		g.run()
		s.start(&amqp.OutDelivery{Settled: settled}).last(withSubject("a", long))
		g.run()
	}
	g.acceptAt(hop)
	want := []string{"short", long, "short", long}
	wantBodies(t, hop, want...)
	if !slices.Equal(got, want) {
		t.Errorf("the subscriber got %d messages, want 4", len(got))
	}
	s.wantCredit(t, 250, false)
	g.wantExchange("ex", 2, 4, 0, 4, 0)
}

// TestExchangeStream: a streamed message goes to all next hops, and gets their outcome when it is complete (RT X5, F57, F59). If its
// sender abandons it, every copy is aborted (F66).
func TestExchangeStream(t *testing.T) {
	for _, settled := range []bool{false, true} {
		g := newRig(t, nil, AddressConfig{Prefix: "many", Distribution: Multicast, Priority: -1})
		g.exchange(Exchange{Name: "ex", Address: "x", Alternate: "other"})
		g.bind("ex", "a>hop", "a>many", "#>hop")
		b := g.peer(nil)
		list := []*end{b.receiver("hop", 10), b.receiver("many", 10), g.peer(nil).receiver("many", 10), g.peer(nil).receiver("x", 10)}
		s := g.peer(nil).sender("x")
		message := withSubject("a", strings.Repeat("0123456789", 30000))
		x := s.start(&amqp.OutDelivery{Settled: settled})
		x.more(message[:200000])
		g.run()
		for i, r := range list {
			if len(r.got) != 1 || len(r.got[0].payload) == 0 {
				t.Fatalf("settled %v: receiver %d has no data halfway through the stream", settled, i)
			}
		}
		wantDispositions(t, []*sent{x.sent})
		x.last(message[200000:])
		g.acceptAt(list...)
		for i, r := range list {
			d := r.got[0]
			if !bytes.Equal(d.payload, message) || d.settled != settled {
				t.Errorf("settled %v: receiver %d has %d bytes of %d, settled %v", settled, i, len(d.payload), len(message), d.settled)
			}
		}
		if !settled {
			wantDispositions(t, []*sent{x.sent}, "accepted settled")
		}
		if i := s.info(); i.Unsettled != 0 || i.DroppedPresettled != 0 {
			t.Errorf("settled %v: %+v", settled, i)
		}
		s.wantCredit(t, 250, false)

		y := s.start(&amqp.OutDelivery{Settled: settled})
		y.more(message[:200000])
		g.run()
		y.abort()
		g.run()
		for i, r := range list {
			if len(r.got) != 2 || !r.got[1].aborted {
				t.Errorf("settled %v: %d has %+v", settled, i, r.got[1])
			}
		}
		s.wantCredit(t, 250, false)
		for _, r := range list {
			r.close()
		}
		z := s.start(&amqp.OutDelivery{Settled: settled})
		z.more(message[:200000])
		z.last(message[200000:])
		g.run()
		if !settled {
			wantDispositions(t, []*sent{z.sent}, "released settled")
		} else if i := s.info(); i.DroppedPresettled != 1 {
			t.Errorf("%+v", i)
		}
		s.wantCredit(t, 250, false)
		other := b.receiver("other", 10)
		s.start(&amqp.OutDelivery{Settled: settled}).last(message)
		g.run()
		if len(other.got) != 1 || !other.got[0].whole {
			t.Errorf("settled %v: the alternate has %+v", settled, other.got)
		}
		g.wantExchange("ex", 3, 4, 1, 3, 1)
	}
}

// TestExchangeStreamSettledLate: the sender settles a message that is still arriving (RT F67).
func TestExchangeStreamSettledLate(t *testing.T) {
	g := newRig(t, nil)
	g.exchange(Exchange{Name: "ex", Address: "x"})
	g.bind("ex", "a>hop")
	hop, a := g.peer(nil).receiver("hop", 10), g.peer(nil)
	s := a.sender("x")
	message := withSubject("a", strings.Repeat("0123456789", 30000))
	x := s.start(&amqp.OutDelivery{})
	x.more(message[:200000])
	g.run()
	x.sendDisposition(a, amqp.StateAccepted, true)
	x.last(message[200000:])
	g.run()
	if len(hop.got) != 1 || !bytes.Equal(hop.got[0].payload, message) {
		t.Errorf("the next hop did not get the intact message: %+v", hop.got)
	}
	wantDispositions(t, []*sent{x.sent})
	if i := s.info(); i.Unsettled != 0 {
		t.Errorf("%+v", i)
	}
	s.wantCredit(t, 250, false)
}

// TestExchangeSlowStream: the router waits for the subject of a message that is streamed from its first frame.
func TestExchangeSlowStream(t *testing.T) {
	g := newRig(t, nil)
	g.exchange(Exchange{Name: "ex", Address: "x"})
	g.bind("ex", "a>hop")
	a := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.StripIn = false })
	hop, s := g.peer(nil).receiver("hop", 10), a.sender("x")
	notes := amqp.Message{MessageAnnotations: amqp.Map{{Key: amqp.Symbol(annotation.KeyStream), Value: int32(1)}}}
	head := notes.Append(nil)
	sections, err := amqp.WalkMessage(head, amqp.DepthMessageAnnotations, true)
	if err != nil {
		t.Fatal(err)
	}
	head = head[:sections.MessageAnnotations.End]
	tail := withSubject("a", strings.Repeat("0123456789", 1000))
	x := s.start(&amqp.OutDelivery{})
	x.more(slices.Concat(head, tail[:5]))
	g.run()
	if len(hop.got) != 0 {
		t.Fatal("routed without its subject")
	}
	x.more(tail[5:5000])
	g.run()
	if len(hop.got) != 1 || hop.got[0].whole {
		t.Fatalf("not streamed: %+v", hop.got)
	}
	x.last(tail[5000:])
	g.acceptAt(hop)
	wantBodies(t, hop, strings.Repeat("0123456789", 1000))
	wantDispositions(t, []*sent{x.sent}, "accepted settled")
}

// TestExchangeFallback: an address with an exchange and a fallback sends to the fallback the messages that the exchange does not
// forward.
func TestExchangeFallback(t *testing.T) {
	g := newRig(t, nil, withFallback())
	g.exchange(Exchange{Name: "ex", Address: "dest.x"})
	b := g.peer(nil)
	store, s := b.fallbackReceiver("dest.x", 10, oneSymbol), g.peer(nil).sender("dest.x")
	s.transfer(&amqp.OutDelivery{}, withSubject("a", "1"))
	g.run()
	g.bind("ex", "a>hop")
	hop := b.receiver("hop", 10)
	s.transfer(&amqp.OutDelivery{}, withSubject("a", "2"))
	s.transfer(&amqp.OutDelivery{}, withSubject("b", "3"))
	g.run()
	wantBodies(t, store, "1", "3")
	wantBodies(t, hop, "2")
	g.wantExchange("ex", 1, 3, 2, 1, 0)
	if x := g.addressInfo("M0dest.x"); x.RedirectedToFallback.Load() != 2 || x.Ingress.Load() != 3 {
		t.Errorf("%+v", x)
	}
}

// TestExchangeChanges: bindings, exchanges and fallback consumers are added and removed under load. Each message gets one outcome,
// and no credit is lost.
func TestExchangeChanges(t *testing.T) {
	g := newRig(t, nil, withFallback())
	a, b := g.peer(nil), g.peer(nil)
	hop := b.receiver("hop", 100000)
	s := a.sender("dest.x")
	stop, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for i := 0; ; i++ {
			select {
			case <-stop:
				return
			default:
			}
			x, err := g.r.AddExchange(Exchange{Name: "ex", Address: "dest.x"})
			if err != nil {
				t.Error(err)
				return
			}
			for k := range i % 5 {
				y, err := g.r.AddBinding(Binding{Exchange: "ex", Key: fmt.Sprintf("a.%d", k), NextHop: "hop"})
				if err != nil {
					t.Error(err)
					return
				}
				if k == 3 {
					_ = g.r.DeleteBinding(y.ID) // no other goroutine deletes it
				}
			}
			_ = g.r.DeleteExchange(x.ID)
		}
	}()
	var all []*sent
	for i := range 300 {
		store := b.fallbackReceiver("dest.x", 5, oneSymbol)
		for s.l.Credit() > 0 && len(all) <= 5*i {
			all = append(all, s.transfer(&amqp.OutDelivery{}, withSubject(fmt.Sprintf("a.%d", i%5), "x")))
		}
		g.acceptAt(hop)
		for k := range store.got {
			store.sendDisposition(k, k, amqp.StateAccepted, true)
		}
		store.close()
		if s.l.Credit() > 0 && s.lastFlow(t).Drain {
			s.l.Drained()
		}
	}
	close(stop)
	<-done
	direct := b.receiver("dest.x", 1)
	g.run()
	// The scheduler decides how many messages matched a binding so far, so make sure that one does.
	g.exchange(Exchange{Name: "last", Address: "dest.x"})
	g.bind("last", "a>hop")
	met := len(hop.got)
	all = append(all, s.transfer(&amqp.OutDelivery{}, withSubject("a", "x")))
	g.acceptAt(hop, direct)
	if len(hop.got) != met+1 {
		t.Errorf("%d messages at the next hop, want one more than %d", len(hop.got), met)
	}
	for _, x := range g.r.Exchanges() {
		_ = g.r.DeleteExchange(x.ID)
	}
	g.run()
	for i, x := range all {
		if len(x.dispositions) != 1 || !strings.HasSuffix(x.dispositions[0], " settled") {
			t.Errorf("delivery %d: %q", i, x.dispositions)
		}
	}
	if len(all) < 300 {
		t.Errorf("%d messages", len(all))
	}
	s.wantCredit(t, 250, false)
	if n := len(g.r.Exchanges()) + len(g.r.Bindings()); n != 0 {
		t.Errorf("%d exchanges and bindings left", n)
	}
}
