package gate

import (
	"slices"
	"strings"
	"testing"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/access"
)

// QUEUE 2.16
func TestView(t *testing.T) {
	rights := func(sources, targets, hosted string, scope ...access.Scope) *Rights {
		r := &Rights{Group: "g", Sources: address.NewList(strings.Fields(sources)), Targets: address.NewList(strings.Fields(targets))}
		if hosted != "" {
			r.Hosted = address.NewList(strings.Fields(hosted))
		}
		for _, s := range scope {
			r.ManagementScope, r.NamesManagement = amqp.Some(s), true
		}
		return r
	}
	names := strings.Fields("sales sales.dead prices prices::shop1 prices::shop2 shop1.a shop10.a acme/sales acme/other beta/sales")
	for _, c := range []struct {
		name   string
		rights *Rights
		want   string
	}{
		{"no policy", nil, "all"},
		{"receives all", rights("*", "sales", ""), "all"},
		{"sends to all", rights("sales", "*", ""), "all"},
		{"manages the network", rights("sales", "sales", "", access.Network), "all"},
		{"manages its router", rights("", "sales", "", access.Router), "sales"},
		{"nothing", rights("", "", ""), ""},
		{"its own names", rights("${user}.*", "${user}.* sales", "${user}.*"), "sales shop1.a"},
		{"only hosts", rights("", "", "sales"), "sales sales.dead"},
		{"a wildcard gives no declared subscription", rights("prices*", "", ""), "prices"},
		{"a declared subscription", rights("prices::${user}", "", ""), "prices prices::shop1"},
		{"a tenant's addresses", rights("acme/*", "acme/*", ""), "acme/sales acme/other"},
	} {
		v, isLimited := Principal{Rights: c.rights, User: "shop1", Role: Edge}.View()
		got := "all"
		if isLimited {
			allowed := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !v.Allows(name) })
			got = strings.Join(allowed, " ")
			for _, name := range allowed {
				if !slices.ContainsFunc(v.Shapes, func(s address.Shape) bool { return strings.HasPrefix(address.ShapeOfName(name).Stem(), s.Stem()) }) {
					t.Errorf("%s: no shape leads to %s", c.name, name)
				}
			}
		}
		if got != c.want {
			t.Errorf("%s: the site learns %q, want %q", c.name, got, c.want)
		}
	}
}
