package gate

import (
	"strings"
	"testing"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/access"
)

// EDGE 4.7: a restricted peer needs the right to the addresses that its link route matches.
func TestLinkRouteLiesWithinTheRights(t *testing.T) {
	const in, out = true, false
	all := policyList("*")
	site := restrictedEdge
	withUser := func(user string, who Principal) Principal {
		who.User = user
		return who
	}
	for _, tt := range []struct {
		who     Principal
		sends   bool
		pattern address.Pattern
		needs   string // "" if the route is accepted
	}{
		{site(sourceList("acme/*")), in, "#", "'*' among the sources"},
		{site(sourceList("acme/*")), in, "*/ext/#", "'*' among the sources"},
		{site(sourceList("acme/*")), in, "globex/#", "'globex, globex.*, globex/*' among the sources"},
		{site(sourceList("acme/*")), in, "acme/#", "'acme, acme.*' among the sources"},
		{site(sourceList("acme/*")), in, "acme/*/q", ""},
		{site(sourceList("acme/*")), in, "globex/*/q", "'globex/*' among the sources"},
		{site(sourceList("acme/*")), in, "acme/eu/#", ""},
		{site(sourceList("acme/*")), in, "acme/eu", ""},
		{site(sourceList("acme.eu/*")), in, "acme.eu/jobs/#", ""},
		{site(sourceList("acme/* acme.eu*")), in, "acme/eu/#", ""},
		{site(sourceList("acme/* acme.eu*")), in, "acme.eu.a.*.b", ""},
		{site(sourceList("acme/* acme.eu*")), out, "acme/eu", "'acme/eu' among the targets"},
		{site(sourceList("shop.*")), in, "shop/#", "'shop, shop/*' among the sources"},
		{site(sourceList("shop*")), in, "shop/#", ""},
		{site(sourceList("shop shop.* shop/*")), in, "shop/#", ""},
		{site(sourceList("shop.* shop/*")), in, "shop.#.*", ""},
		{site(sourceList("shop")), in, "shop", ""},
		{site(sourceList("shop")), in, "shop/#", "'shop.*, shop/*' among the sources"},
		{site(sourceList("other")), in, address.Pattern(strings.Repeat("a.", 60) + "*"), "'a/a/a/"},

		{site(sourcePatterns("shop.#")), in, "shop/#", ""},
		{site(sourcePatterns("shop.#")), in, "shop/eu/*/q", ""},
		{site(sourcePatterns("shop.*")), in, "shop/#", "'shop.#' among the sources"},
		{site(sourcePatterns("#.orders")), in, "*/orders", ""},
		{site(sourcePatterns("#.orders")), in, "#/orders", ""},
		{site(sourcePatterns("shop.#.orders")), in, "shop.#.orders", ""},
		{site(sourcePatterns("#.orders")), in, "*/orders/#", "'*.orders.#' among the sources"},
		{site(sourcePatterns("${user}.#")), in, "shop/#", ""},
		{withUser("a.b", site(sourcePatterns("${user}.*"))), in, "a.b.c", ""},

		{site(&Rights{Sources: all, Targets: all, Hosted: policyList("shop*")}), in, "#", "'*' among the hostedAddresses"},
		{site(&Rights{Hosted: policyList("${user} ${user}.* ${user}/*")}), out, "shop/#", ""},
		{site(&Rights{Sources: all}), in, "#", ""},

		{site(sourceList("$coordinator")), in, "$coordinator/#", ""},
		{site(sourceList("shop*")), in, "$coordinator/#", "'$coordinator' among the sources"},
		{site(sourceList("$subscription")), out, "$subscription/#", ""},
		{site(&Rights{Targets: all}), out, "$subscription/#", "'$subscription' among the sources"},
		{site(&Rights{Targets: all}), out, "#", "'$subscription' among the sources"},
		{site(sourceList("$subscription")), out, "#", "'*' among the targets"},

		{Principal{Role: Edge}, in, "#", ""},
		{Principal{Rights: sourceList("site/*")}, in, "site/jobs", ""},
		{Principal{Rights: sourceList("site/*")}, in, "other/jobs", "'other/jobs' among the sources"},
		{Principal{Rights: sourceList("jobs*"), Tenant: "acme.eu/"}, in, "acme.eu/jobs/#", ""},
		{Principal{Rights: sourceList("jobs*"), Tenant: "acme/"}, in, "acme/#", "'*' among the sources"},
		{Principal{Rights: sourceList("*")}, in, "#", "the right to change the router"},
		{Principal{Rights: sourceList("*")}, in, "*/0/#", "the right to change the router"},
		{Principal{Rights: sourceList("*")}, in, "_topo/#", "the right to change the router"},
		{Principal{Rights: sourceList("*")}, in, "jobs/#", ""},
		{Principal{}, in, "#", "the right to change the router"},
		{Principal{}, out, "*/0/#", "the right to change the router"},
		{Principal{}, in, "_edge/#", "the right to change the router"},
		{Principal{}, in, "_$temp/#", "the right to change the router"},
		{Principal{}, in, "_jobs/#", ""},
		{Principal{}, in, "jobs/#", ""},
		{Principal{IsManager: true}, in, "#", ""},
		{Principal{Rights: sourceList("jobs*"), IsManager: true}, in, "#", ""},
	} {
		err := tt.who.CheckRoute(address.RouteKey(tt.sends, tt.pattern))
		want := "the link route '" + string(tt.pattern) + "' needs " + tt.needs
		if (err == nil) != (tt.needs == "") || (err != nil && !strings.HasPrefix(err.Error(), want)) {
			t.Errorf("%s, for senders %t: got %v, want the need %q", tt.pattern, tt.sends, err, tt.needs)
		}
	}
}

// EDGE 4.7: only a client that may change the router can route names outside its tenant's space.
func TestTenantRoutesOnlyItsSpace(t *testing.T) {
	for _, scope := range []access.Scope{access.Tenant, access.Router, access.Network} {
		for _, mayChange := range []bool{false, true} {
			who := Principal{Tenant: "acme/", Rights: &Rights{Sources: policyList("*"), Targets: policyList("*"), NamesManagement: true,
				ManagementScope: amqp.Some(scope), ReadOnly: !mayChange}}
			want := mayChange && scope != access.Tenant
			created, served := who.CheckRoute(address.RouteKey(true, "globex/#")) == nil, who.MayServeRoute("globex/orders", true)
			if created != want || served != want || who.MayServeRoute("acme.eu/orders", true) != want || !who.MayServeRoute("acme/orders", true) {
				t.Errorf("scope %v, changes %t: the foreign route is created %t and served %t, want %t", scope, mayChange, created, served, want)
			}
		}
	}
}
