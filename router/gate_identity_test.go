package router

import (
	"fmt"
	"strings"
	"testing"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// restrictedEdge returns the connection of the edge router E at its interior router.
func restrictedEdge(rights *Rights) *Conn {
	c := &Conn{r: &Router{opts: Options{Mode: Interior}}, o: ConnOptions{Role: RoleEdge}}
	c.o.User = "shop"
	c.remote.Store(&remotePeer{container: "E", rights: rights, sponsor: "shop in sites"})
	return c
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
	origin := func(p amqp.Raw) string {
		o, _ := queuelink.CutOrigin(p)
		return o.Router + " " + o.User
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
		{"its tenant's coordinator", "", queuelink.WithTenant(nil, "acme/"), queuelink.ParseTenant, "acme/"},
		{"another tenant's coordinator", "", amqp.AppendValue(nil, amqp.Map{{Key: "qd.tenant", Value: "beta/"}}), queuelink.ParseTenant, ""},
		{"its bridge", "log", queuelink.Origin{Router: "E", Broker: "b"}.AddTo(nil), origin, "E "},
		{"another router's bridge", "log", queuelink.Origin{Router: "B", Broker: "b"}.AddTo(nil), origin, " "},
		{"a bridge's user", "log", queuelink.Origin{Router: "E", User: "replicator"}.AddTo(nil), origin, "E shop"},
	} {
		a, got := &amqp.Attach{Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some(tt.address)}, Properties: tt.stated}, "refused"
		if c.vouchFor(a, address.NameOf(requestedAddress(a))) {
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
		c, q := restrictedEdge(&tt.rights), address.NameOf("q")
		got := fmt.Sprint(c.mayHaveLinks("E:b", "q"), c.mayHaveLinks("E:b", "q::s"), c.mayServeRoute(&amqp.Attach{Role: amqp.RoleSender}, q),
			c.mayServeRoute(&amqp.Attach{Role: amqp.RoleReceiver, Source: &amqp.Source{}}, q))
		routes := fmt.Sprint(c.MayRoute(address.RouteKey(true, "q/#")), c.MayRoute(address.RouteKey(false, "q/#")))
		if got != tt.want || !strings.HasSuffix(got, routes) || c.MayRoute(address.RouteKey(true, "$coordinator/#")) {
			t.Errorf("got %s, want %s", got, tt.want)
		}
	}
}
