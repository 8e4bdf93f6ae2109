package gate

import (
	"testing"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/access"
)

// MG 9: management is granted by name.
func TestWhoMayManage(t *testing.T) {
	all, some := policyList("*"), policyList("orders")
	group := func(edit func(*Rights)) *Rights {
		r := &Rights{Sources: all, Targets: all}
		edit(r)
		return r
	}
	wildcards := group(func(*Rights) {})
	named := group(func(r *Rights) { r.NamesManagement = true })
	listed := group(func(r *Rights) { r.ListsAgent = true })
	readOnly := group(func(r *Rights) { r.NamesManagement, r.ReadOnly = true, true })
	none := group(func(r *Rights) { r.NamesManagement, r.ManagementScope = true, amqp.Some(access.None) })
	for _, tt := range []struct {
		name          string
		who           Principal
		here, another string // what the peer may do at its own router, and by addressing another
	}{
		{"a client without a policy", Principal{}, "look", "look"},
		{"a manager", Principal{IsManager: true}, "change", "change"},
		{"a group with wildcards", Principal{Rights: wildcards}, "nothing", "nothing"},
		{"a manager in that group", Principal{Rights: wildcards, IsManager: true}, "change", "change"},
		{"a group with a scope", Principal{Rights: named}, "change", "change"},
		{"a group that lists the agent", Principal{Rights: listed}, "change", "change"},
		{"a read-only group", Principal{Rights: readOnly}, "look", "nothing"},
		{"a manager in a read-only group", Principal{Rights: readOnly, IsManager: true}, "look", "nothing"},
		{"a manager with the scope none", Principal{Rights: none, IsManager: true}, "nothing", "nothing"},
		{"an authentication service's wildcards", Principal{Rights: group(func(r *Rights) { r.FromService = true })}, "look", "look"},
		{"a tenant without a policy", Principal{Tenant: "acme/"}, "change", "nothing"},
		{"a tenant with its whole space", Principal{Tenant: "acme/", Rights: wildcards}, "change", "nothing"},
		{"a tenant with some sources", Principal{Tenant: "acme/", Rights: group(func(r *Rights) { r.Sources = some })}, "nothing", "nothing"},
		{"an interior router", Principal{Role: InterRouter}, "change", "change"},
		{"an edge router without a policy", Principal{Role: Edge}, "change", "change"},
		{"an edge router that lists the agent", Principal{Role: Edge, Rights: listed}, "nothing", "nothing"},
		{"an edge router with a scope", Principal{Role: Edge, Rights: named}, "change", "change"},
	} {
		here, another := "nothing", "change"
		if may := tt.who.Permissions(); may.Scope != access.None {
			here = map[bool]string{true: "change", false: "look"}[may.Change]
		}
		home := table{}.Home()
		if name, refusal := tt.who.CheckSend(home, "_topo/0/B/$management"); refusal != nil {
			another = "nothing"
		} else if tt.who.MayOnlyLookAt(home, name) {
			another = "look"
		}
		if here != tt.here || another != tt.another {
			t.Errorf("%s: may %s here and %s at another router, want %s and %s", tt.name, here, another, tt.here, tt.another)
		}
	}
}

func TestRequestsThatOnlyLook(t *testing.T) {
	entry := func(key, value any) amqp.MapEntry { return amqp.MapEntry{Key: key, Value: value} }
	query := entry("operation", "QUERY")
	for _, tt := range []struct {
		properties amqp.Map
		looks      bool
	}{
		{amqp.Map{query, entry("entityType", "router")}, true},
		{amqp.Map{entry(amqp.Symbol("operation"), "get-log")}, true},
		{amqp.Map{}, false},
		{amqp.Map{entry("operation", "CREATE")}, false},
		{amqp.Map{entry("operation", "BROWSE")}, false},
		{amqp.Map{entry("operation", "GET-LINES")}, false},
		{amqp.Map{entry("operation", "FORWARD")}, false},
		{amqp.Map{query, entry("operation", "DELETE")}, false},
		{amqp.Map{entry(amqp.Symbol("operation"), "DELETE"), query}, false},
		{amqp.Map{entry([]byte("operation"), "DELETE"), query}, false},
		{amqp.Map{query, entry("operation", []byte("DELETE"))}, false},
	} {
		if refusal := CheckLooks(amqp.AppendValue(nil, tt.properties)); (refusal == nil) != tt.looks {
			t.Errorf("%v: refusal %v", tt.properties, refusal)
		}
	}
}

// A client's own link route needs no grant, but must not reach beyond the client's addresses.
func TestLinkRoutesOfAClientWithoutAGrant(t *testing.T) {
	who := Principal{Rights: &Rights{Sources: address.NewList([]string{"jobs*", "one/two"}), Targets: policyList("*")}}
	for pattern, allowed := range map[string]bool{"jobs": true, "jobs.#": true, "one.two": true, "one.#": false, "payroll": false, "#": false, "*.jobs": false} {
		if got := who.CheckRoute(address.RouteKey(true, address.Pattern(pattern))) == nil; got != allowed {
			t.Errorf("senders to %s: allowed %t", pattern, got)
		}
	}
	all := policyList("*")
	unmanaging := Principal{Role: Edge, Rights: &Rights{Sources: all, Targets: all, NamesManagement: true, ManagementScope: amqp.Some(access.None)}}
	for _, who := range []Principal{{}, unmanaging} {
		if who.CheckRoute(address.RouteKey(true, access.Agent)) == nil {
			t.Errorf("%+v may take the requests for the router's agent", who)
		}
	}
}

func TestClientThatOnlyLooksIsNotLinkRoutedToAnAgent(t *testing.T) {
	for _, isManager := range []bool{false, true} {
		who := Principal{IsManager: isManager}
		if p := who.CheckAttach(attachTo(amqp.RoleSender, "far/$management"), 0); (p.deniedIfRouted == nil) != isManager {
			t.Errorf("manager %t: a link route to far/$management gives %v", isManager, p.deniedIfRouted)
		}
	}
}

// EDGE 5.2a
func TestIDOfASiteThatLogsIn(t *testing.T) {
	for _, tt := range []struct {
		user, id string
		sources  []string
		allowed  bool
	}{
		{"shop1", "shop1", []string{"shop1/*"}, true},
		{"shop1", "shop1", []string{"_$qd.*"}, true},
		{"shop1", "till", []string{"till"}, true},
		{"shop1", "shop2", []string{"shop1/*"}, false},
	} {
		who := edgeWith(tt.user, tt.sources...)
		who.Container, who.HasLoggedIn = tt.id, true
		if refusal := who.CheckID(); (refusal == nil) != tt.allowed {
			t.Errorf("%+v: refusal %v", tt, refusal)
		}
	}
}
