package protocol

import (
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/rawpeer"
	"qdrouter/router"
)

// fullSource returns a source with every field set.
func fullSource(address string) *amqp.Source {
	return &amqp.Source{
		Address: amqp.Some(address), Durable: amqp.Some(uint32(2)), ExpiryPolicy: "connection-close", Timeout: amqp.Some(uint32(77)),
		DistributionMode: "copy",
		Filter: amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("sel"), Value: amqp.Described{
			Descriptor: amqp.Symbol("apache.org:selector-filter:string"), Value: "colour = 'green'"}}}),
		DefaultOutcome: amqp.StateReleased,
		Outcomes:       amqp.AppendValue(nil, []amqp.Symbol{"amqp:accepted:list", "amqp:rejected:list"}),
		Capabilities:   amqp.AppendValue(nil, []amqp.Symbol{"queue", "mine"}),
	}
}

// ordinarySource returns a source with every field set that an ordinary address does not refuse (RT E14a).
func ordinarySource(address string) *amqp.Source {
	s := fullSource(address)
	s.DistributionMode = "move"
	s.Filter = amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("f"), Value: amqp.Described{Descriptor: amqp.Symbol("example:unknown-filter"), Value: "x"}}})
	return s
}

// fullTarget returns a target with every field set.
func fullTarget(address string) *amqp.Target {
	return &amqp.Target{
		Address: amqp.Some(address), Durable: amqp.Some(uint32(1)), ExpiryPolicy: "never", Timeout: amqp.Some(uint32(55)),
		Capabilities: amqp.AppendValue(nil, amqp.Symbol("topic")),
	}
}

// fullAttach returns an attach with every option that a peer may request.
func fullAttach(source *amqp.Source, target *amqp.Target) *amqp.Attach {
	return &amqp.Attach{
		SndSettleMode: amqp.Some(amqp.SndSettleModeUnsettled), RcvSettleMode: amqp.Some(amqp.RcvSettleModeSecond),
		Source: source, Target: target,
		Unsettled:           amqp.AppendValue(nil, amqp.Map{{Key: []byte("tag"), Value: nil}}),
		IncompleteUnsettled: true,
		MaxMessageSize:      amqp.Some(uint64(1000)),
		OfferedCapabilities: amqp.AppendValue(nil, amqp.Symbol("offered")),
		DesiredCapabilities: amqp.AppendValue(nil, []amqp.Symbol{"desired", "more"}),
		Properties:          amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("p"), Value: int32(1)}}),
	}
}

// checkReply compares the router's attach with want, ignoring the fields that identify the link. An absent field equals its default
// value.
func checkReply(t *testing.T, got, want *amqp.Attach) {
	t.Helper()
	want.Name, want.Handle, want.Role = got.Name, got.Handle, got.Role
	if got.Role == amqp.RoleSender {
		want.InitialDeliveryCount = amqp.Some(uint32(0)) // mandatory for a sender
	}
	for _, a := range []*amqp.Attach{got, want} {
		if a.Source != nil {
			a.Source.Durable, a.Source.Timeout = amqp.Some(a.Source.Durable.V), amqp.Some(a.Source.Timeout.V)
		}
		if a.Target != nil {
			a.Target.Durable, a.Target.Timeout = amqp.Some(a.Target.Durable.V), amqp.Some(a.Target.Timeout.V)
		}
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("attach\n got %+v\n     source %+v\n     target %+v\nwant %+v\n     source %+v\n     target %+v",
			got, got.Source, got.Target, want, want.Source, want.Target)
	}
}

// attachReply returns the attach with which the router replies for these termini (RT E13, E16).
func attachReply(source *amqp.Source, target *amqp.Target) *amqp.Attach {
	return &amqp.Attach{
		SndSettleMode: amqp.Some(amqp.SndSettleModeMixed), RcvSettleMode: amqp.Some(amqp.RcvSettleModeFirst),
		MaxMessageSize: amqp.Some(uint64(0)),
		Source:         source, Target: target,
	}
}

// unsettledReply returns the reply to a sender with the settle mode unsettled.
func unsettledReply(source *amqp.Source, target *amqp.Target) *amqp.Attach {
	a := attachReply(source, target)
	a.SndSettleMode.V = amqp.SndSettleModeUnsettled
	return a
}

// RT E13, E14, E16: the router's reply to an attach.
func TestE14AttachReply(t *testing.T) {
	r := startRouter(t)
	before := r.counts()
	p := r.session(t)
	echoed := fullSource("q")
	echoed.DefaultOutcome = nil
	t.Run("all fields, to a sender", func(t *testing.T) {
		l := p.AttachSender(0, fullAttach(fullSource("q"), fullTarget("news")))
		target := fullTarget("news")
		target.Durable, target.ExpiryPolicy = amqp.Some(uint32(0)), "link-detach"
		checkReply(t, l.Attach, unsettledReply(echoed, target))
	})
	t.Run("all fields, to a receiver", func(t *testing.T) {
		l := p.AttachReceiver(0, fullAttach(ordinarySource("q"), fullTarget("q")), 0)
		source := ordinarySource("q")
		source.Durable, source.ExpiryPolicy, source.Filter, source.DefaultOutcome = amqp.Some(uint32(0)), "link-detach", nil, nil
		checkReply(t, l.Attach, attachReply(source, fullTarget("q")))
	})
	bareSource, bareTarget := &amqp.Source{ExpiryPolicy: "session-end"}, &amqp.Target{ExpiryPolicy: "session-end"}
	t.Run("no fields, to a sender", func(t *testing.T) {
		l := p.AttachSender(0, &amqp.Attach{Source: &amqp.Source{}, Target: &amqp.Target{}})
		checkReply(t, l.Attach, attachReply(bareSource, bareTarget))
	})
	t.Run("no termini, to a sender", func(t *testing.T) {
		a := &amqp.Attach{Name: "bare", Handle: p.Sessions[0].NextHandle, InitialDeliveryCount: amqp.Some(uint32(0))}
		l := p.AttachLink(0, a)
		checkReply(t, l.Attach, attachReply(nil, nil))
	})
	t.Run("the address only, to a receiver", func(t *testing.T) {
		l := p.Receiver("q", 0)
		checkReply(t, l.Attach, attachReply(&amqp.Source{Address: amqp.Some("q"), ExpiryPolicy: "session-end"}, bareTarget))
	})
	t.Run("an unknown filter is not applied", func(t *testing.T) { // E14
		in := p.AttachReceiver(0, &amqp.Attach{Source: ordinarySource("filtered")}, 10)
		l := p.Sender("filtered")
		l.AwaitCredit(250)
		l.Send(rawpeer.Message("red"), true)
		if got := in.Receive().Body(); got != "red" {
			t.Errorf("received %q", got)
		}
	})
	p.Close()
	r.checkHealthy(t, before)
}

// RT E15: a later link with the same name is a new link.
func TestE15NoResumption(t *testing.T) {
	r := startRouter(t)
	before := r.counts()
	p := r.session(t)
	attach := func() *rawpeer.Link {
		return p.AttachReceiver(0, &amqp.Attach{Name: "durable", Source: &amqp.Source{Address: amqp.Some("q"), Durable: amqp.Some(uint32(2)), ExpiryPolicy: "connection-close"}}, 10)
	}
	in := attach()
	l := p.Sender("q")
	l.AwaitCredit(250)
	id := l.Send(rawpeer.Message("x"), false)
	in.Receive()
	in.Detach(false)
	if got := p.Outcomes(id)[id]; got != modifiedFailed {
		t.Errorf("outcome %s, want %s", got, modifiedFailed)
	}
	in = attach()
	if in.Attach.Unsettled != nil {
		t.Errorf("attach with unsettled %x", []byte(in.Attach.Unsettled))
	}
	r.flush(t, p)
	p.DiscardFlows()
	r.expectQuiet(t, p)
	p.Close()
	r.checkHealthy(t, before)
}

// RT E18, E19, E20, E21, E32: refusals; the rest is in TestU08RefusedAttach.
func TestE18RefusalForm(t *testing.T) {
	r := startRouter(t, withDistributions(router.Unavailable))
	before := r.counts()
	p := r.session(t)
	echoed := fullSource("mine")
	echoed.DefaultOutcome = nil
	t.Run("sender", func(t *testing.T) {
		l := p.AttachSender(0, fullAttach(fullSource("mine"), fullTarget("unavailable/x")))
		checkReply(t, l.Attach, unsettledReply(echoed, nil))
		l.ExpectRefusal("amqp:not-found", "Node not found")
	})
	t.Run("receiver", func(t *testing.T) {
		l := p.AttachReceiver(0, fullAttach(ordinarySource("unavailable/x"), fullTarget("mine")), 0)
		checkReply(t, l.Attach, attachReply(nil, fullTarget("mine")))
		l.ExpectRefusal("amqp:not-found", "Node not found")
	})
	t.Run("receiver with a selector", func(t *testing.T) { // E14a
		l := p.AttachReceiver(0, &amqp.Attach{Source: fullSource("unavailable/x")}, 0)
		l.ExpectRefusal("amqp:not-found", `there is no queue "unavailable/x", and a selector needs one: check the name, or add a queue section with that name`)
	})
	const noRoute = "No route to the destination node"
	t.Run("receiver without a source address", func(t *testing.T) { // E20
		l := p.AttachReceiver(0, &amqp.Attach{Source: &amqp.Source{}}, 0)
		l.ExpectRefusal("qd:no-route-to-dest", noRoute)
	})
	t.Run("receiver without termini", func(t *testing.T) { // E32
		l := p.AttachLink(0, &amqp.Attach{Role: amqp.RoleReceiver})
		checkReply(t, l.Attach, attachReply(nil, nil))
		l.ExpectRefusal("qd:no-route-to-dest", noRoute)
	})
	t.Run("receiver from another router", func(t *testing.T) { // E20
		l := p.Receiver("_topo/0/B/x", 0)
		l.ExpectRefusal("qd:no-route-to-dest", noRoute)
	})
	t.Run("unknown local address", func(t *testing.T) { // E31
		l := p.Receiver("_local/x", 0)
		l.ExpectRefusal("amqp:not-found", "Node not found")
	})
	t.Run("known though unavailable", func(t *testing.T) { // E30
		cancel := r.Subscribe("unavailable/known", false, func(q *router.Request) { q.Settle(amqp.StateAccepted) })
		defer cancel()
		l := p.Sender("unavailable/known")
		l.AwaitCredit(250)
		id := l.Send(rawpeer.Message("x"), false)
		if got := p.Outcomes(id)[id]; got != "accepted" {
			t.Errorf("outcome %s", got)
		}
		l.AwaitCredit(250)
		l.Detach(true)
	})
	r.expectQuiet(t, p)
	p.Close()
	r.checkHealthy(t, before)
}

// RT E31: patterns compare with the full text of local addresses.
func TestE31LocalAddressesAndPatterns(t *testing.T) {
	r := startRouter(t, func(c *rawConfig) {
		c.router.DefaultDistribution = router.Unavailable
		c.addresses = []router.AddressConfig{{Pattern: "_local/*", Distribution: router.Multicast, Priority: -1}}
	})
	p := r.session(t)
	p.Receiver("_topo/0/R/x", 0).ExpectRefusal("amqp:not-found", "Node not found") // the same address, spelled differently
	a := p.Receiver("_local/x", 10)
	p.Receiver("_topo/0/R/x", 0) // there is an entry now: E30
	l := p.Sender("_local/x")
	l.AwaitCredit(250)
	l.Send(rawpeer.Message("x"), true)
	a.Receive()
	p.Sender("_topo/0/other/x") // its router may still join
	want := map[string]router.Distribution{"Lx": router.Multicast, "Rother": router.Closest}
	for _, i := range r.Addresses() {
		if d, ok := want[i.Key]; ok && i.Distribution != d {
			t.Errorf("%s is %s, want %s", i.Key, i.Distribution, d)
		}
		delete(want, i.Key)
	}
	if len(want) > 0 {
		t.Errorf("no entry for %v", want)
	}
}

// RT E32, E44, E58: anonymous senders.
func TestE32AnonymousSender(t *testing.T) {
	r := startRouter(t, withDistributions(router.Unavailable))
	before := r.counts()
	p := r.session(t)
	for name, a := range map[string]*amqp.Attach{
		"no termini":                          {},
		"no target":                           {Source: &amqp.Source{Address: amqp.Some("mine")}},
		"empty target":                        {Target: &amqp.Target{}},
		"empty address":                       {Source: &amqp.Source{}, Target: &amqp.Target{Address: amqp.Some("")}},
		"a durable target without an address": {Target: &amqp.Target{Durable: amqp.Some(uint32(2))}},
	} {
		t.Run(name, func(t *testing.T) {
			a.InitialDeliveryCount = amqp.Some(uint32(0))
			l := p.AttachLink(0, a)
			l.AwaitCredit(250) // E44: at once
			id := l.Send(rawpeer.Message("x"), false)
			const want = `rejected amqp:precondition-failed "Routing failure: no address present"`
			if got := p.Outcomes(id)[id]; got != want { // E58
				t.Errorf("outcome without to: %s, want %s", got, want)
			}
			l.AwaitCredit(250)
			id = l.Send(rawpeer.MessageTo("", "x"), false)
			if got := p.Outcomes(id)[id]; got != want {
				t.Errorf("outcome with an empty to: %s, want %s", got, want)
			}
			l.AwaitCredit(250)
			if i := r.link(t, l.Name); i.OwningAddr != "" || !i.Incoming {
				t.Errorf("link is %+v", i)
			}
			l.Detach(true)
		})
	}
	t.Run("messages are routed by their to field", func(t *testing.T) {
		in := map[string]*rawpeer.Link{}
		for _, a := range []string{"balanced/a", "closest/b", "multicast/c"} {
			in[a] = p.Receiver(a, 10)
		}
		l := p.AnonymousSender()
		l.AwaitCredit(250)
		for a := range in {
			for _, written := range []string{a, "/" + a, a + "/", "amqp:/" + a, "amqp://host:5672/" + a} { // E40
				id := l.Send(rawpeer.MessageTo(written, written), false)
				d := in[a].Receive()
				if d.Body() != written {
					t.Errorf("%s received %q, want %q", a, d.Body(), written)
				}
				in[a].Settle(d, amqp.StateAccepted)
				if got := p.Outcomes(id)[id]; got != "accepted" {
					t.Errorf("outcome %s to %s", got, written)
				}
				l.AwaitCredit(250)
			}
		}
		const notFound = `rejected amqp:not-found "Deliveries cannot be sent to an unavailable address"` // E60
		for to, want := range map[string]string{
			"unknown": notFound, "unavailable/x": notFound, "balanced/nobody": "released", "closest/nobody": "released",
			"multicast/nobody": "released", "_local/nobody": notFound, "_topo/0/B/x": notFound,
		} {
			id := l.Send(rawpeer.MessageTo(to, "x"), false)
			if got := p.Outcomes(id)[id]; got != want {
				t.Errorf("outcome to %s: %s, want %s", to, got, want)
			}
			l.AwaitCredit(250) // E48
		}
		r.expectQuiet(t, p)
	})
	p.Close()
	r.checkHealthy(t, before)
}

// An anonymous sender keeps working while an address appears, disappears and reappears.
func TestE32AnonymousSenderAndDetachingConsumers(t *testing.T) {
	r := startRouter(t)
	before := r.counts()
	p := r.session(t)
	l := p.AnonymousSender()
	l.AwaitCredit(250)
	for i := range 5 {
		id := l.Send(rawpeer.MessageTo("q", "x"), false)
		if got := p.Outcomes(id)[id]; got != "released" {
			t.Errorf("round %d: outcome %s without consumer", i, got)
		}
		l.AwaitCredit(250)
		in := p.Receiver("q", 10)
		id = l.Send(rawpeer.MessageTo("q", fmt.Sprint(i)), false)
		d := in.Receive()
		if d.Body() != fmt.Sprint(i) {
			t.Errorf("round %d: received %q", i, d.Body())
		}
		in.Settle(d, amqp.StateAccepted)
		if got := p.Outcomes(id)[id]; got != "accepted" {
			t.Errorf("round %d: outcome %s with a consumer", i, got)
		}
		l.AwaitCredit(250)
		in.Detach(true)
	}
	r.expectQuiet(t, p)
	p.Close()
	r.checkHealthy(t, before)
}

// RT E33: dynamic sources.
func TestE33DynamicSource(t *testing.T) {
	form := map[router.Mode]*regexp.Regexp{
		router.Standalone: regexp.MustCompile(`^amqp:/_topo/0/R/temp\.[a-zA-Z0-9+_]{15}$`),
		router.Edge:       regexp.MustCompile(`^amqp:/_edge/R/temp\.[a-zA-Z0-9+_]{15}$`),
	}
	for mode, want := range form {
		t.Run(string(mode), func(t *testing.T) {
			r := startRouter(t, withDistributions(router.Unavailable), func(c *rawConfig) { c.router.Mode = mode })
			before := r.counts()
			own := map[string]bool{} // entries that exist without clients
			for _, a := range r.Addresses() {
				own[a.Key] = true
			}
			p := r.session(t)
			in := p.AttachReceiver(0, &amqp.Attach{Source: &amqp.Source{Dynamic: true, ExpiryPolicy: "link-detach", Durable: amqp.Some(uint32(0))}}, 10)
			address := in.Attach.Source.Address.V
			if !want.MatchString(address) {
				t.Errorf("address %q, want %s", address, want)
			}
			checkReply(t, in.Attach, attachReply(&amqp.Source{Address: amqp.Some(address), Dynamic: true, ExpiryPolicy: "link-detach"},
				&amqp.Target{ExpiryPolicy: "session-end"}))
			other := p.AttachReceiver(0, &amqp.Attach{Source: &amqp.Source{Dynamic: true}}, 0)
			if other.Attach.Source.Address.V == address {
				t.Errorf("%q twice", address)
			}
			found := false
			for _, a := range r.Addresses() {
				if "amqp:/_topo/0/R/"+a.Key[1:] == address || "amqp:/_edge/R/"+a.Key[1:] == address {
					found = true
					if a.Key[0] != 'L' || a.Distribution != router.Balanced {
						t.Errorf("address %s is %s", a.Key, a.Distribution)
					}
				}
			}
			if !found {
				t.Errorf("no entry for %s", address)
			}
			// The address works as a target, and as a message's "to".
			l, anonymous := p.Sender(address), p.AnonymousSender()
			l.AwaitCredit(250)
			anonymous.AwaitCredit(250)
			l.Send(rawpeer.Message("targeted"), true)
			anonymous.Send(rawpeer.MessageTo(address, "anonymous"), true)
			got := in.ReceiveBodies(2)
			slices.Sort(got)
			if !slices.Equal(got, []string{"anonymous", "targeted"}) {
				t.Errorf("received %q", got)
			}
			p.DiscardFlows()
			in.Detach(true)
			other.Detach(true)
			// The sender's link keeps the entry alive, but it has no consumer.
			id := l.Send(rawpeer.Message("late"), false)
			if got := p.Outcomes(id)[id]; got != "released" {
				t.Errorf("outcome %s without receiver", got)
			}
			l.Detach(true)
			r.syncCore()
			for _, a := range r.Addresses() {
				if a.Key[0] == 'L' && !own[a.Key] {
					t.Errorf("the address %s still exists", a.Key)
				}
			}
			p.Close()
			r.checkHealthy(t, before)
		})
	}
}

// RT E34: dynamic targets.
func TestE34DynamicTarget(t *testing.T) {
	r := startRouter(t, withDistributions(router.Unavailable), withStrip("no"))
	before := r.counts()
	p, q := r.session(t), r.session(t)
	l := p.AttachSender(0, &amqp.Attach{Target: &amqp.Target{Dynamic: true}})
	address := l.Attach.Target.Address.V
	if want := regexp.MustCompile(`^amqp:/_\$temp\.[a-zA-Z0-9+_]{15}$`); !want.MatchString(address) {
		t.Errorf("address %q, want %s", address, want)
	}
	checkReply(t, l.Attach, attachReply(&amqp.Source{ExpiryPolicy: "session-end"},
		&amqp.Target{Address: amqp.Some(address), Dynamic: true, ExpiryPolicy: "session-end"}))
	if i := r.link(t, l.Name); i.OwningAddr != "M0"+address[len("amqp:/"):] {
		t.Errorf("owning address %q", i.OwningAddr)
	}
	r.expectQuiet(t, p) // no credit yet
	in := q.Receiver(address, 10)
	l.AwaitCredit(250)
	id := l.Send(rawpeer.Message("x"), false)
	d := in.Receive()
	in.Settle(d, amqp.StateAccepted)
	if got := p.Outcomes(id)[id]; d.Body() != "x" || got != "accepted" {
		t.Errorf("received %q, outcome %s", d.Body(), got)
	}
	m, err := amqp.DecodeMessage(d.Payload)
	if err != nil {
		t.Fatal(err)
	}
	if to, _ := m.MessageAnnotations.Get("x-opt-qd.to"); to != address { // F1: the next router needs it
		t.Errorf("x-opt-qd.to %v, want %s", to, address)
	}
	p.Close()
	q.Close()
	r.checkHealthy(t, before)
}

// RT E37: capabilities choose the phase of an address.
func TestE37WaypointCapabilities(t *testing.T) {
	one := amqp.AppendValue(nil, amqp.Symbol("qd.waypoint"))
	array := func(s amqp.Symbol) amqp.Raw { return amqp.AppendValue(nil, []amqp.Symbol{"other", s}) }
	r := startRouter(t)
	p := r.session(t)
	tests := []struct {
		capabilities    amqp.Raw
		sender, receive string // the keys
	}{
		{nil, "M0w", "M0w"},
		{one, "M1w", "M0w"},
		{array("qd.waypoint"), "M1w", "M0w"},
		{array("qd.waypoint.1"), "M1w", "M0w"},
		{array("qd.waypoint.9"), "M9w", "M8w"},
		{amqp.AppendValue(nil, amqp.Symbol("qd.waypoint.0")), "M0w", "M0w"},
		{amqp.AppendValue(nil, amqp.Symbol("qd.waypoint.10")), "M0w", "M0w"},
	}
	for _, tt := range tests {
		v, _ := tt.capabilities.Value()
		t.Run(fmt.Sprint(v), func(t *testing.T) {
			s := p.AttachSender(0, &amqp.Attach{Target: &amqp.Target{Address: amqp.Some("w"), Capabilities: tt.capabilities}})
			in := p.AttachReceiver(0, &amqp.Attach{Source: &amqp.Source{Address: amqp.Some("w"), Capabilities: tt.capabilities}}, 0)
			if got := r.link(t, s.Name).OwningAddr; got != tt.sender {
				t.Errorf("sender's address %s, want %s", got, tt.sender)
			}
			if got := r.link(t, in.Name).OwningAddr; got != tt.receive {
				t.Errorf("receiver's address %s, want %s", got, tt.receive)
			}
			s.Detach(true)
			in.Detach(true)
		})
	}
}

// RT E65, E66: the reply to a detach has the same closed flag, and frames sent before the detach take effect.
func TestE65Detach(t *testing.T) {
	r := startRouter(t)
	before := r.counts()
	p := r.session(t)
	for _, closed := range []bool{true, false} {
		t.Run(fmt.Sprint("closed ", closed), func(t *testing.T) {
			in := p.Receiver("q", 10)
			l := p.Sender("q")
			l.AwaitCredit(250)
			b, _ := l.EncodeDelivery(rawpeer.Message("last words"), true)
			p.Write(b, frame(0, &amqp.Detach{Handle: l.Handle, Closed: closed}))
			if d := l.TakeDetach(); d.Closed != closed || d.Error != nil {
				t.Errorf("answered with %+v", d)
			}
			if got := in.Receive().Body(); got != "last words" {
				t.Errorf("received %q", got)
			}
			if d := in.Detach(closed); d.Closed != closed || d.Error != nil {
				t.Errorf("answered with %+v", d)
			}
			p.DiscardFlows()
			r.expectQuiet(t, p)
		})
	}
	p.Close()
	r.checkHealthy(t, before)
}

// RT E8, CFG R21: a name is free again once the link is gone, and its handle too.
func TestE65NamesAndHandlesAreFreeAgain(t *testing.T) {
	r := startRouter(t)
	before := r.counts()
	p := r.session(t)
	for range 50 {
		p.Sessions[0].NextHandle = 0
		l := p.AttachSender(0, &amqp.Attach{Name: "same", Target: &amqp.Target{}})
		l.AwaitCredit(250)
		l.Detach(true)
		delete(p.Sessions[0].Links, l.Attach.Handle)
	}
	// Send everything in one write, without waiting for a reply.
	var b []byte
	for range 50 {
		b = append(b, frame(0, &amqp.Attach{Name: "same", Handle: 0, Source: &amqp.Source{}, Target: &amqp.Target{Address: amqp.Some("q")}, InitialDeliveryCount: amqp.Some(uint32(0))})...)
		b = append(b, frame(0, &amqp.Detach{Handle: 0, Closed: true})...)
	}
	p.Write(b)
	for range 50 {
		rawpeer.Take[*amqp.Attach](p)
		rawpeer.Take[*amqp.Detach](p)
	}
	r.expectQuiet(t, p)
	p.Close()
	r.checkHealthy(t, before)
}

// CFG R39: handles may be any number.
func TestR39AnyHandle(t *testing.T) {
	r := startRouter(t)
	before := r.counts()
	p := r.session(t)
	for _, h := range []uint32{70_000, 0xffffffff, 1 << 31, 5} {
		p.Sessions[0].NextHandle = h
		l := p.AnonymousSender()
		l.AwaitCredit(250)
		id := l.Send(rawpeer.MessageTo("nobody", "x"), false)
		if got := p.Outcomes(id)[id]; got != "released" {
			t.Errorf("outcome %s on handle %d", got, h)
		}
		l.AwaitCredit(250)
	}
	p.Close()
	r.checkHealthy(t, before)
}
