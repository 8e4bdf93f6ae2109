package gate

import (
	"fmt"
	"testing"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

func edgeWith(user string, sources ...string) Principal {
	who := Principal{Role: Edge, User: user, Container: "E", Rights: &Rights{Sources: address.NewList(sources), Targets: address.NewList([]string{"site/*"}),
		WaypointLinks: true, FallbackLinks: true}}
	who.Trust = TrustOf(who)
	return who
}

// EDGE 5.2: the role edge implies the links of the edge protocol, and no others.
func TestLinksThatTheRoleImplies(t *testing.T) {
	sender := func(to string, capabilities ...amqp.Symbol) *amqp.Attach {
		return &amqp.Attach{Role: amqp.RoleSender, Target: &amqp.Target{Address: amqp.Some(to), Capabilities: amqp.AppendValue(nil, capabilities)}}
	}
	receiver := func(from string, capabilities ...amqp.Symbol) *amqp.Attach {
		return &amqp.Attach{Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some(from), Capabilities: amqp.AppendValue(nil, capabilities)}}
	}
	routedBy := amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("x-opt-qd.address"), Value: "payroll"}})
	payroll := queuelink.Address{Host: queuelink.NewHost("H", "broker"), Queue: "payroll"}.String()
	site := edgeWith("shop", "site/*")
	namedLikeAQueue := site
	namedLikeAQueue.Container = payroll
	for _, tt := range []struct {
		name    string
		who     Principal
		a       *amqp.Attach
		allowed bool
	}{
		{"the anonymous sender", site, sender(""), true},
		{"the downlink", site, receiver("E", CapDownlink), true},
		{"tracking", site, receiver(EdgeTracking), true},
		{"lookups", site, sender(EdgeLookup), true},
		{"their replies", site, &amqp.Attach{Role: amqp.RoleReceiver, Source: &amqp.Source{Dynamic: true}}, true},
		{"heartbeats", site, sender(EdgeHeartbeat), true},
		{"management, for its link routes", site, sender("$management"), true},
		{"another router's downlink", site, receiver("F", CapDownlink), false},
		{"its id as an address", site, receiver("E"), false},
		{"a queue as its id", namedLikeAQueue, receiver(payroll, CapDownlink), false},
		{"an id that the group's list lacks", edgeWith("shop", "_$qd.*", "F"), receiver("E", CapDownlink), false},
		{"other routers' lookups", site, receiver(EdgeLookup), false},
		{"sending to tracking", site, sender(EdgeTracking), false},
		{"another phase of a service", site, sender(EdgeLookup, CapWaypoint), false},
		{"a service's fallback", site, receiver(EdgeTracking, CapFallback), false},
		{"another name with the prefix", site, sender("_$qd.other"), false},
		{"a dynamic target", site, &amqp.Attach{Role: amqp.RoleSender, Target: &amqp.Target{Dynamic: true}}, false},
		{"a routed dynamic source", site, &amqp.Attach{Role: amqp.RoleReceiver, Source: &amqp.Source{Dynamic: true, DynamicNodeProperties: routedBy}}, false},
		{"a receiver without a source", site, &amqp.Attach{Role: amqp.RoleReceiver}, false},
	} {
		p := tt.who.CheckAttach(tt.a, 0)
		if (p.Denied() == nil) != tt.allowed || (tt.allowed && p.IsRoutable()) {
			t.Errorf("%s: denial %+v, routable %t, want allowed %t and not routable", tt.name, p.Denied(), p.IsRoutable(), tt.allowed)
		}
		tt.who.Role = Client
		if tt.who.CheckAttach(tt.a, 0).Denied() == nil {
			t.Errorf("%s: allowed for a client", tt.name)
		}
	}
}

// SEC 13.2
func TestCheckRosterID(t *testing.T) {
	site := edgeWith("shop1", "shop1.*", "warehouse", "*")
	site.HasLoggedIn, site.Rights.IsHub = true, func(string) bool { return false }
	namesake := edgeWith("shop2", "depot.*")
	namesake.HasLoggedIn = true
	for _, tt := range []struct {
		name              string
		who               Principal
		id                string
		isListed, allowed bool
	}{
		{"a site's own name", site, "shop1", true, true},
		{"another site, by a wildcard", site, "shop2", true, false},
		{"another site, by an address of the same name", site, "warehouse", true, false},
		{"one of a site's own addresses", site, "shop1.x", false, false},
		{"an implied id", edgeWith("depot", "depot.*"), "E", false, true},
		{"an implied id of a site", edgeWith("depot", "depot.*"), "shop2", true, false},
		{"a pattern for a site's id", edgeWith("depot", "shop*"), "shop2", true, false},
		{"a site's id among the sources", edgeWith("depot", "shop2"), "shop2", true, true},
		{"a login under a site's name", namesake, "shop2", true, true},
		{"an unrestricted router", Principal{Role: Edge}, "shop2", true, true},
	} {
		if refusal := tt.who.CheckRosterID(tt.id, tt.isListed); (refusal == nil) != tt.allowed {
			t.Errorf("%s: refusal %v, want allowed %t", tt.name, refusal, tt.allowed)
		}
	}
}

// EDGE 5.2a
func TestClaimID(t *testing.T) {
	restricted := func(user string, sources *address.List) Principal {
		who := Principal{Role: Edge, User: user, Rights: &Rights{Sources: sources, ReadOnly: true}}
		who.Trust = TrustOf(who)
		return who
	}
	implied, listed, star := edgeWith("a"), edgeWith("b", "E"), restricted("c", address.NewList([]string{"*"}))
	noPolicy := Principal{Role: Edge}
	for _, tt := range []struct {
		name    string
		who     Principal
		holders []Principal
		forget  string
		want    string
	}{
		{"a free id", implied, nil, "", "admitted"},
		{"its own earlier connection", implied, []Principal{implied}, "", "admitted"},
		{"implied after implied", edgeWith("x"), []Principal{implied}, "", "refused"},
		{"implied after a wildcard", implied, []Principal{star}, "", "refused"},
		{"implied after listed", implied, []Principal{listed}, "", "refused"},
		{"implied after no policy", implied, []Principal{noPolicy}, "", "refused"},
		{"a wildcard after implied", star, []Principal{implied}, "", "refused"},
		{"a prefix after implied", edgeWith("x", "E*"), []Principal{implied}, "", "displaces"},
		{"a pattern after implied", restricted("x", address.NewPatternList([]string{"E.#"})), []Principal{implied}, "", "displaces"},
		{"listed after implied", listed, []Principal{implied}, "", "displaces"},
		{"listed beside a wildcard, after implied", edgeWith("x", "E*", "E"), []Principal{implied}, "", "displaces"},
		{"listed as a pattern, after implied", restricted("x", address.NewPatternList([]string{"E"})), []Principal{implied}, "", "displaces"},
		{"the user's name after implied", edgeWith("E", "${user}"), []Principal{implied}, "", "displaces"},
		{"unrestricted after implied", edgeWith("x", "*"), []Principal{implied}, "", "displaces"},
		{"no policy after implied", noPolicy, []Principal{implied}, "", "displaces"},
		{"a wildcard after listed", star, []Principal{listed}, "", "refused"},
		{"listed after a wildcard", listed, []Principal{star}, "", "displaces"},
		{"a prefix after a wildcard", edgeWith("x", "E*"), []Principal{star}, "", "displaces"},
		{"a prefix after another", edgeWith("x", "E*"), []Principal{edgeWith("y", "E*")}, "", "admitted"},
		{"a wildcard after another", restricted("x", address.NewPatternList([]string{"#"})), []Principal{star}, "", "admitted"},
		{"no policy after listed", noPolicy, []Principal{listed}, "", "admitted"},
		{"implied, with another user's broker", implied, nil, "qdmanage forget", "refused"},
		{"a wildcard, with another user's broker", star, nil, "qdmanage forget", "admitted"},
		{"listed, with another user's broker", listed, nil, "qdmanage forget", "admitted"},
	} {
		got := "admitted"
		if displaced, refusal := tt.who.ClaimID("E", tt.holders, tt.forget); refusal != nil {
			got = "refused"
		} else if len(displaced) > 0 {
			got = "displaces"
		}
		if got != tt.want {
			t.Errorf("%s: %s, want %s", tt.name, got, tt.want)
		}
	}
}

// EDGE 5.2c
func TestRequesters(t *testing.T) {
	var r Requesters
	for replyTo, want := range map[string]bool{
		"amqp:/_topo/0/A/temp.x": true, "amqp:/_edge/F/temp.x": true,
		"payroll": false, "temp.x": false, "a/b/temp.x": false, "": false, "_topo/0/A/$management": false, "_edge/F/temp.$management": false,
		"_edge/F/orders/temp.x": false, "_topo/0/temp.x": false,
	} {
		r.Add(replyTo)
		if got := r.Has(address.NameOf(replyTo)); got != want {
			t.Errorf("%q may be answered: %t, want %t", replyTo, got, want)
		}
	}
	for i := range maxRequesters {
		r.Add("_topo/0/A/temp.x")
		r.Add(fmt.Sprint("_topo/0/A/temp.", i))
	}
	if len(r.names) != maxRequesters || !r.Has(address.NameOf("_topo/0/A/temp.x")) || r.Has(address.NameOf("_edge/F/temp.x")) {
		t.Errorf("%d addresses are kept, want the %d that were named last", len(r.names), maxRequesters)
	}
}
