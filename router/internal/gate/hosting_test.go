package gate

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// restrictedEdge returns the edge router E, as its interior router sees it.
func restrictedEdge(rights *Rights) Principal {
	return Principal{Rights: rights, User: "shop", Container: "E", Role: Edge, Trust: Trust{confinement: "shop in sites", sponsor: "shop in sites"}}
}

func policyList(items string) *address.List { return address.NewList(strings.Fields(items)) }

// QUEUE 2.10.
func TestIdentitiesOfARestrictedEdge(t *testing.T) {
	c := restrictedEdge(&Rights{Sources: policyList("acme/site/* gamma/news E")})
	toBroker := queuelink.Address{Host: "H:broker", Queue: "acme/site/q"}.String()
	long := strings.Repeat("t", 100) + "/"
	user := func(name, scope string) amqp.Raw { return queuelink.UserProperties(queuelink.User(name, scope, "")) }
	quota := func(p amqp.Raw) string {
		user := queuelink.ParseUser(p)
		return fmt.Sprint(strings.Contains(user, " behind "), queuelink.TenantOf(user))
	}
	subscriber := queuelink.TopicClient{Container: "till"}.Properties("")
	origin := func(p amqp.Raw) string {
		o, _ := queuelink.CutOrigin(p)
		return o.Router + " " + o.User
	}
	manages := func(p amqp.Raw) string {
		o, _ := queuelink.CutOrigin(p)
		return fmt.Sprint(o.Manages)
	}
	for _, tt := range []struct {
		name, address string
		stated        amqp.Raw
		read          func(amqp.Raw) string
		want          string
	}{
		{"a user", toBroker, user("joe", ""), quota, "true"},
		{"no user", toBroker, nil, quota, "true"},
		{"its tenant", toBroker, user(strings.Repeat("j", 200), "acme/"), quota, `true"acme/"`},
		{"another tenant", toBroker, user("joe", "beta/"), quota, "true"},
		{"a tenant outside its space", toBroker, user("joe", "gamma/"), quota, "true"},
		{"a long tenant", queuelink.Address{Host: "H:broker", Queue: long + "q"}.String(), user("joe", long), quota, "true" + queuelink.TenantOf(queuelink.InTenant("", long))},
		{"its tenant's subscriber", toBroker, queuelink.TopicClient{Tenant: "acme/"}.Properties(""), quota, "true"},
		{"another tenant's subscriber", toBroker, queuelink.TopicClient{Tenant: "beta/"}.Properties(""), quota, "refused"},
		{"no login", toBroker, subscriber, queuelink.ParseSite, "shop"},
		{"another site's login", toBroker, queuelink.WithSite(subscriber, "depot"), queuelink.ParseSite, "shop"},
		{"an empty login", toBroker, queuelink.WithSite(subscriber, ""), queuelink.ParseSite, "shop"},
		{"its tenant's coordinator", "", queuelink.WithTenant(nil, "acme/"), queuelink.ParseTenant, "acme/"},
		{"another tenant's coordinator", "", amqp.AppendValue(nil, amqp.Map{{Key: "qd.tenant", Value: "beta/"}}), queuelink.ParseTenant, ""},
		{"its bridge", "log", queuelink.Origin{Router: "E", Broker: "b"}.AddTo(nil), origin, "E "},
		{"another router's bridge", "log", queuelink.Origin{Router: "B", Broker: "b"}.AddTo(nil), origin, " "},
		{"a bridge's user", "log", queuelink.Origin{Router: "E", User: "replicator"}.AddTo(nil), origin, "E shop"},
		{"its manager", "log", queuelink.Origin{Router: "E", User: "root", Manages: true}.AddTo(nil), manages, "false"},
	} {
		a, got := &amqp.Attach{Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some(tt.address)}, Properties: tt.stated}, "refused"
		if c.Vouch(a, address.NameOf(RequestedAddress(a)), time.Unix(1, 0)) {
			got = tt.read(a.Properties)
		}
		if got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}

// QUEUE 2.10.
func TestHostingIsARightOfItsOwn(t *testing.T) {
	for _, tt := range []struct {
		rights Rights
		want   string // a queue, a declared subscription, a routed sender and a routed receiver
	}{
		{Rights{Sources: policyList("q q::s"), Targets: policyList("q")}, "true true true true"},
		{Rights{Sources: policyList("q q::s")}, "false false true false"},
		{Rights{Targets: policyList("q q::s")}, "false false false true"},
		{Rights{Hosted: policyList("q q::s")}, "true true true true"},
		{Rights{Sources: policyList("q*"), Targets: policyList("q*"), Hosted: policyList("")}, "false false false false"},
	} {
		c := restrictedEdge(&tt.rights)
		mayRoute := func(sends bool, p address.Pattern) bool { return c.CheckRoute(address.RouteKey(sends, p)) == nil }
		got := fmt.Sprint(c.MayHaveLinks("E:b", "q"), c.MayHaveLinks("E:b", "q::s"), c.MayServeRoute("q", true), c.MayServeRoute("q", false))
		routes := fmt.Sprint(mayRoute(true, "q"), mayRoute(false, "q"))
		if got != tt.want || !strings.HasSuffix(got, routes) || mayRoute(true, "$coordinator/#") {
			t.Errorf("got %s, want %s", got, tt.want)
		}
	}
}

func sourceList(items string) *Rights {
	return &Rights{Sources: address.NewList(strings.Fields(items))}
}

func sourcePatterns(items string) *Rights {
	return &Rights{Sources: address.NewPatternList(strings.Fields(items))}
}

// QUEUE 2.10
func TestSourcesThatHaveATemplate(t *testing.T) {
	for _, c := range []struct {
		rights           *Rights
		allowed, refused string
	}{
		{sourceList("*"), "site # * a-", ""},
		{sourceList("site/*"), "site/jobs site/a/b site/jobs- site/*/in", "site payroll # * */jobs site/#"},
		{sourceList("site site/*"), "site/jobs", "site"},
		{sourceList("site*"), "site site- site/#", "sit"},
		{sourceList("${user}.*"), "alice.jobs", "alice bob.jobs"},
		{sourcePatterns("site.#"), "site site/jobs site/#", "site- *"},
		{sourcePatterns("site.*.#"), "site/jobs", "site site/#"},
		{sourcePatterns("site site.*"), "", "site site/jobs"},
		{sourcePatterns("site-.#"), "", "site-"},
	} {
		for want, prefixes := range map[bool]string{true: c.allowed, false: c.refused} {
			for prefix := range strings.FieldsSeq(prefixes) {
				if got := hasTemplate(c.rights.Sources, queuelink.TemplatePrefix(prefix), "alice"); got != want {
					t.Errorf("%q among %q: %v, want %v", prefix, prefixes, got, want)
				}
			}
		}
	}
}
