package router

import (
	"bytes"
	"regexp"
	"slices"
	"testing"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/router/internal/gate"
)

// Each invalid attach is refused with its error, in the form of RT E18 to E32.
func TestRefusals(t *testing.T) {
	source := func(address string, capabilities ...string) *amqp.Source {
		s := &amqp.Source{Address: amqp.Opt[string]{V: address, Set: address != ""}}
		if capabilities != nil {
			s.Capabilities = amqp.AppendValue(nil, symbols(capabilities...))
		}
		return s
	}
	tests := []struct {
		name  string
		role  amqp.Role
		conn  Role
		a     amqp.Attach
		cond  amqp.Symbol
		descr string
	}{
		{"receiver without source (E20)", amqp.RoleReceiver, RoleNormal, amqp.Attach{Target: target("x")}, "qd:no-route-to-dest", "No route to the destination node"},
		{"receiver without address (E20)", amqp.RoleReceiver, RoleNormal, amqp.Attach{Source: &amqp.Source{}}, "qd:no-route-to-dest", "No route to the destination node"},
		{"receiver on another router (E20)", amqp.RoleReceiver, RoleNormal, amqp.Attach{Source: source("_topo/0/other/x")}, "qd:no-route-to-dest", "No route to the destination node"},
		{"sender without a destination", amqp.RoleSender, RoleNormal, amqp.Attach{Target: target("amqp://h/")}, "qd:no-route-to-dest", "No route to the destination node"},
		{"coordinator (E21)", amqp.RoleSender, RoleNormal, amqp.Attach{Coordinator: &amqp.Coordinator{}}, "amqp:precondition-failed",
			"The router can't coordinate transactions by itself, a linkRoute to a coordinator must be configured to use transactions."},
		{"router control (E24)", amqp.RoleReceiver, RoleNormal, amqp.Attach{Source: source("x", "qd.router")}, "qd:forbidden", "Connectivity to the node is forbidden"},
		{"router data (E24)", amqp.RoleSender, RoleRouteContainer, amqp.Attach{Target: &amqp.Target{Capabilities: amqp.AppendSymbol(nil, "qd.router-data")}}, "qd:forbidden", "Connectivity to the node is forbidden"},
		{"link between routers (E25)", amqp.RoleSender, RoleInterRouter, amqp.Attach{Target: target("x")}, "qd:connection-role", "Link attach forbidden on inter-router connection"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			g := newRig(t, nil)
			base := g.r.Stats()
			p := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.Role = tt.conn })
			e := p.attach(tt.role, tt.a)
			g.run()
			if e.answer == nil || e.detach == nil || !e.detach.Closed || e.detach.Error == nil || e.detach.Error.Condition != tt.cond || e.detach.Error.Description != tt.descr {
				t.Fatalf("answer %+v, detach %+v", e.answer, e.detach)
			}
			if tt.role == amqp.RoleSender && (e.answer.Target != nil || e.answer.Coordinator != nil) || tt.role == amqp.RoleReceiver && e.answer.Source != nil {
				t.Errorf("the terminus is not null: %+v", e.answer)
			}
			if s := g.r.Stats(); s.LinkCount != 0 || s.AddrCount != base.AddrCount {
				t.Errorf("%d links, %d addresses are left", s.LinkCount, s.AddrCount)
			}
			if tt.conn == RoleNormal {
				p.sender("x") // the session is still usable
			}
		})
	}
}

// The reply has the router's settlement modes, echoes the termini, and promises nothing that the router does not do (RT E13, E14,
// E16).
func TestAttachAnswer(t *testing.T) {
	p := newRig(t, nil).peer(nil)
	properties := amqp.Raw(amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("a"), Value: "b"}}))
	filter := amqp.Raw(amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("f"), Value: amqp.Described{Descriptor: amqp.Symbol("x"), Value: "y"}}}))
	s := &amqp.Source{Address: amqp.Some("q"), Durable: amqp.Some(uint32(2)), Timeout: amqp.Some(uint32(9)), DistributionMode: "move",
		Filter: filter, DefaultOutcome: amqp.StateReleased, Outcomes: amqp.AppendValue(nil, symbols("amqp:accepted:list")), Capabilities: amqp.AppendSymbol(nil, "queue")}
	e := p.attach(amqp.RoleReceiver, amqp.Attach{Source: s, Target: &amqp.Target{Address: amqp.Some("here"), ExpiryPolicy: "never"},
		SndSettleMode: amqp.Some(amqp.SndSettleModeUnsettled), RcvSettleMode: amqp.Some(amqp.RcvSettleModeSecond), Properties: properties,
		OfferedCapabilities: amqp.AppendSymbol(nil, "c"), DesiredCapabilities: amqp.AppendSymbol(nil, "c"), MaxMessageSize: amqp.Some(uint64(5))})
	p.g.run()
	want := *s
	want.DefaultOutcome, want.Filter, want.Durable, want.ExpiryPolicy = nil, nil, amqp.Opt[uint32]{}, amqp.ExpiryLinkDetach
	a := e.answer
	if a == nil || a.SndSettleMode != amqp.Some(uint8(2)) || a.RcvSettleMode != amqp.Some(uint8(0)) || a.MaxMessageSize != amqp.Some(uint64(0)) ||
		a.Properties != nil || a.OfferedCapabilities != nil || a.DesiredCapabilities != nil || a.Unsettled != nil {
		t.Fatalf("answer %+v", a)
	}
	if got, want := a.Source.Append(nil), want.Append(nil); !bytes.Equal(got, want) {
		t.Errorf("source %+v", a.Source)
	}
	if a.Target.Address != amqp.Some("here") || a.Target.ExpiryPolicy != "never" {
		t.Errorf("target %+v", a.Target)
	}
}

// The router generates an address that is local to it and is removed with its last link (RT E33).
func TestDynamicReceiver(t *testing.T) {
	for mode, form := range map[Mode]string{Standalone: `^amqp:/_topo/0/R/temp\.[a-zA-Z0-9+_]{15}$`, Edge: `^amqp:/_edge/R/temp\.[a-zA-Z0-9+_]{15}$`} {
		g := newRig(t, func(o *Options) { o.Mode, o.DefaultDistribution = mode, Multicast })
		base := g.r.Stats().AddrCount
		a, b := g.peer(nil), g.peer(nil)
		r := b.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Dynamic: true}})
		r.l.Grant(10)
		r2 := b.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Dynamic: true}})
		g.run()
		name := r.answer.Source.Address.V
		if !regexp.MustCompile(form).MatchString(name) || !r.answer.Source.Dynamic || name == r2.answer.Source.Address.V {
			t.Fatalf("%s: source %+v", mode, r.answer.Source)
		}
		s, anon := a.sender(name), a.sender("")
		x := s.send("1")
		y := anon.transfer(&amqp.OutDelivery{}, addressed(name, "2"))
		g.run()
		wantBodies(t, r, "1", "2")
		r.sendDisposition(0, 1, amqp.StateAccepted, true)
		wantDispositions(t, []*sent{x, y}, "accepted settled")
		key := r.info().OwningAddr
		if i := g.addressInfo(key); address.Key(key).Class() != address.Local || i.Distribution != Balanced {
			t.Errorf("%s: address %+v", mode, i)
		}
		s.close()
		r.close()
		r2.close()
		y = anon.transfer(&amqp.OutDelivery{}, addressed(name, "3"))
		g.run()
		wantDispositions(t, []*sent{y}, "released settled")
		if n := g.r.Stats().AddrCount; n != base {
			t.Errorf("%s: %d addresses, had %d", mode, n, base)
		}
	}
}

// The router generates a mobile address. The sender gets credit when the first receiver attaches (RT E34).
func TestDynamicSender(t *testing.T) {
	g := newRig(t, func(o *Options) { o.DefaultDistribution = Unavailable })
	a, b := g.peer(nil), g.peer(nil)
	s := a.attach(amqp.RoleSender, amqp.Attach{Target: &amqp.Target{Dynamic: true}})
	g.run()
	address := s.answer.Target.Address.V
	if !regexp.MustCompile(`^amqp:/_\$temp\.[a-zA-Z0-9+_]{15}$`).MatchString(address) || !s.answer.Target.Dynamic {
		t.Fatalf("target %+v", s.answer.Target)
	}
	s.wantCredit(t, 0, false)
	r := b.receiver(address, 10)
	s.wantCredit(t, 250, false)
	s.send("1")
	g.run()
	wantBodies(t, r, "1")
	if i := g.addressInfo(s.info().OwningAddr); i.Key[:2] != "M0" || i.Distribution != Balanced {
		t.Errorf("address %+v", i)
	}
}

// Producers and consumers attach to the phases of an address (RT F15, F18, E37).
func TestWaypoints(t *testing.T) {
	g := newRig(t, nil, AddressConfig{Prefix: "w", IngressPhase: 0, EgressPhase: 1, Priority: -1})
	a, b := g.peer(nil), g.peer(nil)
	waypoint := func(role amqp.Role, capability string) *end {
		c := amqp.Raw(amqp.AppendSymbol(nil, capability))
		e := b.attach(role, amqp.Attach{Source: &amqp.Source{Address: amqp.Some("w"), Capabilities: c}, Target: &amqp.Target{Address: amqp.Some("w"), Capabilities: c}})
		if role == amqp.RoleReceiver {
			e.l.Grant(10)
		}
		g.run()
		return e
	}
	producer, consumer := a.sender("w"), a.receiver("w", 10)
	in, out := waypoint(amqp.RoleReceiver, "qd.waypoint"), waypoint(amqp.RoleSender, "qd.waypoint.1")
	producer.send("1")
	g.run()
	wantBodies(t, in, "1")
	wantBodies(t, consumer)
	out.send("2")
	g.run()
	wantBodies(t, consumer, "2")
	for e, want := range map[*end]string{producer: "M0w", consumer: "M1w", in: "M0w", out: "M1w"} {
		if got := e.info().OwningAddr; got != want {
			t.Errorf("link %s is on %s, want %s", e.l.Name, got, want)
		}
	}
	for _, key := range []string{"M0w", "M1w"} {
		if i := g.addressInfo(key); i.Ingress.Load() != 1 || i.Egress.Load() != 1 {
			t.Errorf("%s: %+v", key, i)
		}
	}
}

// A tenant's mobile addresses are prefixed with its name, both on links and in messages (RT E43).
func TestTenant(t *testing.T) {
	g := newRig(t, nil)
	tenant := func(o *ConnOptions, cfg *amqp.ConnConfig) { o.MultiTenant, cfg.Hostname = true, "acme" }
	a, b, other := g.peer(tenant), g.peer(tenant), g.peer(nil)
	r, out := b.receiver("q", 10), other.receiver("acme/q", 10)
	local, wrong := other.receiver("_local/q", 10), other.receiver("q", 10)
	for _, s := range []*end{a.sender("q"), a.sender("")} {
		for range 2 {
			s.transfer(&amqp.OutDelivery{}, addressed("q", "x"))
			g.run()
		}
	}
	a.sender("").transfer(&amqp.OutDelivery{}, addressed("_local/q", "local"))
	g.run()
	if len(r.got) != 2 || len(out.got) != 2 || len(local.got) != 1 || len(wrong.got) != 0 {
		t.Errorf("got %d, %d, %d, %d", len(r.got), len(out.got), len(local.got), len(wrong.got))
	}
	if key := r.info().OwningAddr; key != "M0acme/q" {
		t.Errorf("key %s", key)
	}
}

// The listener's vhost names the tenant, or else the peer's hostname does (CFG U2, P4). Routers have no tenant. A name that would
// change the meaning of the tenant's addresses is refused.
func TestTenantByVhost(t *testing.T) {
	g := newRig(t, nil)
	for _, tt := range []struct {
		says, vhost string
		role        Role
		want        string
	}{
		{"acme", "", RoleNormal, "acme/"},
		{"acme", "", RoleRouteContainer, "acme/"},
		{"acme", "hosted", RoleNormal, "hosted/"},
		{"", "hosted", RoleNormal, "hosted/"},
		{"", "", RoleNormal, ""},
		{"acme", "", RoleInterRouter, ""},
	} {
		p := g.peer(func(o *ConnOptions, cfg *amqp.ConnConfig) {
			o.MultiTenant, o.PolicyVhost, o.Role, cfg.Hostname = true, tt.vhost, tt.role, tt.says
		})
		if got := p.c.remote.Load().tenant; string(got) != tt.want {
			t.Errorf("%+v: tenant %q", tt, got)
		}
	}
	p := g.peer(func(o *ConnOptions, cfg *amqp.ConnConfig) { o.MultiTenant, cfg.Hostname = true, "_topo/0/R" })
	if p.closed == nil || p.closed.Error == nil || p.closed.Error.Condition != amqp.ErrCondInvalidField {
		t.Errorf("closed with %+v", p.closed)
	}
}

// The x-opt-qd.to of a tenant's message is the network-wide address, even if the message arrived with one, because other routers
// route by it (RT E43).
func TestTenantAddressInAnnotations(t *testing.T) {
	g := newRig(t, nil)
	open := func(o *ConnOptions, cfg *amqp.ConnConfig) { o.StripIn, o.StripOut = false, false }
	a := g.peer(func(o *ConnOptions, cfg *amqp.ConnConfig) { open(o, cfg); o.MultiTenant, cfg.Hostname = true, "acme" })
	r := g.peer(open).receiver("acme/q", 10)
	m := append([]byte("\x00\x53\x72"+mapOf(sym("x-opt-qd.to"), str("q"))), plain("x")...)
	a.sender("").transfer(&amqp.OutDelivery{}, m)
	g.run()
	if len(r.got) != 1 {
		t.Fatalf("%d messages", len(r.got))
	}
	if got, err := amqp.DecodeMessage(r.got[0].payload); err != nil {
		t.Error(err)
	} else if to, _ := got.MessageAnnotations.Get("x-opt-qd.to"); to != "acme/q" {
		t.Errorf("forwarded with x-opt-qd.to %v, want acme/q", to)
	}
}

// The address of a dynamic target is reachable from every tenant (CFG U3).
func TestTenantDynamic(t *testing.T) {
	g := newRig(t, nil)
	tenant := func(o *ConnOptions, cfg *amqp.ConnConfig) { o.MultiTenant, cfg.Hostname = true, "acme" }
	a := g.peer(tenant)
	s := a.attach(amqp.RoleSender, amqp.Attach{Target: &amqp.Target{Dynamic: true}})
	g.run()
	for _, p := range []*peer{a, g.peer(tenant), g.peer(nil)} {
		r := p.receiver(s.answer.Target.Address.V, 10)
		s.transfer(&amqp.OutDelivery{}, plain("x"))
		g.run()
		if len(r.got) != 1 {
			t.Errorf("%d messages", len(r.got))
		}
		r.l.Detach(true, nil)
		g.run()
	}
}

// Header, annotations, properties, body and footer are forwarded unchanged, and a standalone router ignores priority and ttl (RT
// F79, F91). Without stripping, router annotations are rewritten (RT F80).
func TestMessageSectionsAreUnchanged(t *testing.T) {
	m := (&amqp.Header{Durable: true, Priority: amqp.Some(uint8(9)), TTL: amqp.Some(uint32(1)), DeliveryCount: 3}).Append(nil)
	m = append(m, 0, 0x53, amqp.CodeDeliveryAnnotations)
	m = amqp.AppendValue(m, amqp.Map{{Key: amqp.Symbol("d"), Value: int32(1)}})
	head := slices.Clone(m)
	bare := (&amqp.Properties{MessageID: "id", To: amqp.Some("elsewhere")}).Append(nil)
	bare = append(bare, 0, 0x53, amqp.CodeApplicationProperties)
	bare = amqp.AppendValue(bare, amqp.Map{{Key: "k", Value: "v"}})
	bare = append(bare, plain("body")...)
	bare = append(bare, 0, 0x53, amqp.CodeFooter)
	bare = amqp.AppendValue(bare, amqp.Map{{Key: amqp.Symbol("f"), Value: "f"}})
	user := "\x00\x53\x72" + mapOf(sym("x-opt-user"), "\x54\x05")
	foreign := "\x00\x53\x72" + mapOf(sym("x-opt-qd.to"), str("other"), sym("x-opt-user"), "\x54\x05", sym("x-opt-qd.ingress"), str("0/A"), sym("x-opt-qd.trace"), listOf(str("0/A")))
	ours := func(ingress string, trace ...string) string {
		return mapOf(sym("x-opt-user"), "\x54\x05", sym("x-opt-qd.to"), str("q"), sym("x-opt-qd.ingress"), str(ingress), sym("x-opt-qd.trace"), listOf(trace...))
	}
	tests := []struct {
		name              string
		stripIn, stripOut bool
		in, want          string // annotations sections
	}{
		{"none, stripped", true, true, "", ""},
		{"user's, stripped", true, true, user, user},
		{"router's, stripped", true, true, foreign, user},
		{"router's, stripped out", false, true, foreign, user},
		{"user's, added", true, false, user, "\x00\x53\x72" + ours("0/R", str("0/R"))},
		{"router's, replaced", true, false, foreign, "\x00\x53\x72" + ours("0/R", str("0/R"))},
		{"router's, extended", false, false, foreign, "\x00\x53\x72" + ours("0/A", str("0/A"), str("0/R"))},
	}
	for _, tt := range tests {
		g := newRig(t, nil)
		strip := func(o *ConnOptions, _ *amqp.ConnConfig) { o.StripIn, o.StripOut = tt.stripIn, tt.stripOut }
		a, b := g.peer(strip), g.peer(strip)
		r := b.receiver("q", 10)
		s := a.sender("q")
		in := slices.Concat(head, []byte(tt.in), bare)
		want := slices.Concat(head, []byte(tt.want), bare)
		s.transfer(&amqp.OutDelivery{}, in)
		s.transfer(&amqp.OutDelivery{Settled: true}, in)
		g.run()
		for _, d := range r.got {
			if !bytes.Equal(d.payload, want) {
				t.Errorf("%s: got\n%q, want\n%q", tt.name, d.payload, want)
			}
		}
		if len(r.got) != 2 {
			t.Errorf("%s: got %d messages", tt.name, len(r.got))
		}
		if !tt.stripOut { // an anonymous sender's message has its address in the properties
			to, annotation := "elsewhere", ""
			if !tt.stripIn {
				to, annotation = "other", sym("x-opt-qd.to")+str("other")
			}
			r := b.receiver(to, 10)
			a.sender("").transfer(&amqp.OutDelivery{}, in)
			g.run()
			if len(r.got) != 1 || bytes.Contains(r.got[0].payload, []byte("x-opt-qd.to")) != (annotation != "") || !bytes.Contains(r.got[0].payload, []byte(annotation)) {
				t.Errorf("%s: anonymous: %q", tt.name, r.got[0].payload)
			}
		}
	}
}

// The decision for each kind of attach (RT E17 to E21, E30 to E43).
func TestAttachResolver(t *testing.T) {
	configs := map[string]*AddressConfig{
		"queue/a":  {Distribution: Closest, EgressPhase: 1, Priority: 7},
		"no":       {Distribution: Unavailable, Priority: -1},
		"acme/own": {Distribution: Multicast, Priority: -1},
	}
	j := attachResolver{
		home: address.Home{ID: "A", Area: "0"}, defaultDist: Balanced,
		config: func(text string) *AddressConfig { return configs[text] }, newName: func() string { return "x" },
	}
	client, tenant := gate.Principal{}, gate.Principal{Tenant: "acme/"}
	sender := func(address string, capabilities ...amqp.Symbol) *amqp.Attach {
		return &amqp.Attach{Role: amqp.RoleSender, Target: &amqp.Target{Address: amqp.Some(address), Capabilities: amqp.AppendValue(nil, capabilities)}}
	}
	receiver := func(address string, capabilities ...amqp.Symbol) *amqp.Attach {
		return &amqp.Attach{Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some(address), Capabilities: amqp.AppendValue(nil, capabilities)}}
	}
	tests := []struct {
		name string
		a    *amqp.Attach
		by   gate.Principal
		want attachDecision
	}{
		{"an unconfigured address", sender("q"), client, attachDecision{key: "M0q", dist: Balanced, priority: -1}},
		{"sender to a waypoint", sender("queue/a"), client, attachDecision{key: "M0queue/a", dist: Closest, priority: 7}},
		{"receiver from a waypoint", receiver("queue/a"), client, attachDecision{key: "M1queue/a", dist: Closest, priority: 7}},
		{"a phase by capability", sender("q", "qd.waypoint.3"), client, attachDecision{key: "M3q", dist: Balanced, priority: -1}},
		{"a fallback's receiver", receiver("q", gate.CapFallback), client, attachDecision{key: "MFq", dist: Balanced, priority: -1}},
		{"an unknown address is unavailable", sender("no"), client, attachDecision{key: "M0no", dist: Unavailable, priority: -1, mustExist: true}},
		{"a tenant's", receiver("own"), tenant, attachDecision{key: "M0acme/own", dist: Multicast, priority: -1}},
		{"no target", &amqp.Attach{Role: amqp.RoleSender}, client, attachDecision{}},
		{"no source", &amqp.Attach{Role: amqp.RoleReceiver}, client, attachDecision{refusal: errNoRoute}},
		{"a receiver at another router", receiver("_topo/0/B/x"), client, attachDecision{refusal: errNoRoute}},
		{"a coordinator", &amqp.Attach{Role: amqp.RoleSender, Coordinator: new(amqp.Coordinator)}, client, attachDecision{refusal: errNoCoordinator}},
		{"a dynamic source", &amqp.Attach{Role: amqp.RoleReceiver, Source: &amqp.Source{Dynamic: true}}, client,
			attachDecision{key: "Ltemp.x", dist: Balanced, priority: -1, dynamicAddress: "amqp:/_topo/0/A/temp.x"}},
		{"a dynamic target", &amqp.Attach{Role: amqp.RoleSender, Target: &amqp.Target{Dynamic: true}}, client,
			attachDecision{key: "M0_$temp.x", dist: Balanced, priority: -1, dynamicAddress: "amqp:/_$temp.x"}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if got := j.resolve(tt.a, tt.by.CheckAttach(tt.a, 0).Name(), &attachPeer{}); got != tt.want {
				t.Errorf("got %+v, want %+v", got, tt.want)
			}
		})
	}
}

// Only routers may attach inter-router links (RT E24, E25, IR 1.9).
func TestRouterLinksOnlyFromRouters(t *testing.T) {
	tests := []struct {
		name     string
		by       attachPeer
		asks     []amqp.Symbol
		interior bool
		want     amqp.Symbol
		refusal  *amqp.Error
	}{
		{"a client", attachPeer{}, nil, true, "", nil},
		{"a client that poses as a router", attachPeer{}, []amqp.Symbol{capRouter}, true, "", gate.ErrForbidden},
		{"a neighbour", attachPeer{role: RoleInterRouter}, []amqp.Symbol{capRouterData}, true, capRouterData, nil},
		{"a neighbour of a standalone router", attachPeer{role: RoleInterRouter}, []amqp.Symbol{capRouter}, false, "", gate.ErrForbidden},
		{"a client on an inter-router connection", attachPeer{role: RoleInterRouter}, nil, true, "", errRole},
		{"a routed link of a neighbour", attachPeer{role: RoleInterRouter, controlLinkUp: true}, nil, true, "", nil},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if got, refusal := tt.by.routerCapability(tt.asks, tt.interior); got != tt.want || refusal != tt.refusal {
				t.Errorf("got %q and %v, want %q and %v", got, refusal, tt.want, tt.refusal)
			}
		})
	}
}
