package gate

import (
	"strings"
	"testing"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A peer's attaches are checked against its rights (CFG P13 to P18, RT E26, E27).
func TestRights(t *testing.T) {
	all := Rights{Sources: address.NewList([]string{"in*"}), Targets: address.NewPatternList([]string{"out/*"}),
		DynamicSource: true, AnonymousSender: true, WaypointLinks: true, FallbackLinks: true}
	without := func(edit func(*Rights)) *Rights {
		r := all
		edit(&r)
		return &r
	}
	waypoint := amqp.AppendValue(nil, []amqp.Symbol{"other", "qd.waypoint.2"})
	fallback := amqp.AppendValue(nil, []amqp.Symbol{"qd.fallback"})
	sender := func(address string, capabilities amqp.Raw) *amqp.Attach {
		return &amqp.Attach{Role: amqp.RoleSender, Target: &amqp.Target{Address: amqp.Some(address), Capabilities: capabilities}}
	}
	receiver := func(address string, capabilities amqp.Raw) *amqp.Attach {
		return &amqp.Attach{Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some(address), Capabilities: capabilities}}
	}
	dynamic := &amqp.Attach{Role: amqp.RoleReceiver, Source: &amqp.Source{Dynamic: true}}
	routedBy := func(address string) amqp.Raw {
		return amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("x-opt-qd.address"), Value: address}})
	}
	tests := []struct {
		name   string
		rights *Rights
		a      *amqp.Attach
		links  int
		want   string // setting
	}{
		{"an allowed target", &all, sender("out.x", nil), 100, ""},
		{"another", &all, sender("in.x", nil), 0, "targets"},
		{"an allowed source", &all, receiver("in.x", nil), 100, ""},
		{"another", &all, receiver("out.x", nil), 0, "sources"},
		{"a receiver without source", &all, receiver("", nil), 0, "sources"},
		{"senders below the limit", without(func(r *Rights) { r.MaxSenders = 2 }), sender("out.x", nil), 1, ""},
		{"senders at the limit", without(func(r *Rights) { r.MaxSenders = 2 }), sender("elsewhere", nil), 2, "maxSenders 2"},
		{"receivers at the limit", without(func(r *Rights) { r.MaxReceivers, r.MaxSenders = 2, 5 }), dynamic, 2, "maxReceivers 2"},
		{"an anonymous sender", &all, sender("", nil), 0, ""},
		{"an anonymous sender without permission", without(func(r *Rights) { r.AnonymousSender = false }), sender("", nil), 0, "allowAnonymousSender"},
		{"a coordinator", without(func(r *Rights) { r.AnonymousSender = false }), &amqp.Attach{Role: amqp.RoleSender, Coordinator: new(amqp.Coordinator)}, 0, ""},
		{"a dynamic source", &all, dynamic, 0, ""},
		{"routed by an allowed address", &all, &amqp.Attach{Role: amqp.RoleReceiver, Source: &amqp.Source{Dynamic: true, DynamicNodeProperties: routedBy("in.x")}}, 0, ""},
		{"routed by a forbidden address", &all, &amqp.Attach{Role: amqp.RoleReceiver, Source: &amqp.Source{Dynamic: true, DynamicNodeProperties: routedBy("out.x")}}, 0, "sources"},
		{"a dynamic target routed by a forbidden address", &all, &amqp.Attach{Target: &amqp.Target{Dynamic: true, DynamicNodeProperties: routedBy("in.x")}}, 0, "targets"},
		{"a dynamic target with an allowed address", without(func(r *Rights) { r.AnonymousSender = false }),
			&amqp.Attach{Target: &amqp.Target{Dynamic: true, Address: amqp.Some("out.x")}}, 0, "allowAnonymousSender"},
		{"an anonymous sender without permission", without(func(r *Rights) { r.DynamicSource = false }), dynamic, 0, "allowDynamicSource"},
		{"a waypoint", &all, receiver("in", waypoint), 0, ""},
		{"an anonymous sender without permission", without(func(r *Rights) { r.WaypointLinks = false }), receiver("in", waypoint), 0, "allowWaypointLinks"},
		{"a fallback", &all, sender("out.x", fallback), 0, ""},
		{"an anonymous sender without permission", without(func(r *Rights) { r.FallbackLinks = false }), sender("out.x", fallback), 0, "allowFallbackLinks"},
		{"nothing allowed", new(Rights), receiver("in", nil), 0, "sources"},
	}
	for _, tt := range tests {
		got, cond := "", ErrUnauthorized
		d := (&Principal{Rights: tt.rights, User: "joe"}).CheckAttach(tt.a, tt.links).denied
		if d != nil {
			got = d.Setting
		}
		if strings.HasPrefix(tt.want, "max") {
			cond = ErrTooManyLinks
		}
		if got != tt.want || d != nil && d.Err != cond {
			t.Errorf("%s: refused by %q with %+v, want %q", tt.name, got, d, tt.want)
		}
	}
}

func TestRoutedCoordinatorNeedsAnonymousSender(t *testing.T) {
	for _, allowed := range []bool{false, true} {
		who := &Principal{Rights: &Rights{AnonymousSender: allowed}}
		if d := who.CheckAttach(&amqp.Attach{Role: amqp.RoleSender, Coordinator: new(amqp.Coordinator)}, 0).deniedIfRouted; (d == nil) != allowed {
			t.Errorf("allowAnonymousSender %v: denial %+v", allowed, d)
		}
	}
}

// RT L40.
func TestNamePartsReachNoOtherClientsSubscription(t *testing.T) {
	restricted := &Rights{ClientIDs: address.NewList([]string{"app"})}
	for _, tt := range []struct {
		link, client string
		rights       *Rights
		want         bool
	}{{"sub", "app", restricted, true}, {"sub@other", "app", nil, true}, {"sub@other", "app", restricted, false}, {"sub", "other", restricted, false}} {
		who := Principal{Rights: tt.rights}
		name := tt.link + "@" + tt.client
		if got := who.OwnsNames(queuelink.NameParts{Link: len(tt.link), Client: len(name)}, name); got != tt.want {
			t.Errorf("%+v: got %v", tt, got)
		}
	}
}

// table is a Host whose address table has the routing protocol's address "hello" and another connection's dynamic source "theirs".
type table struct{}

func (table) Home() *address.Home                   { return &address.Home{ID: "A", Area: "0"} }
func (table) IsRoutingAddress(n address.Name) bool  { return n.String() == "hello" }
func (table) IsForeignSource(n address.Name) bool   { return n.String() == "theirs" }
func (table) ResumesSubscription(*amqp.Attach) bool { return false }

func attachTo(role amqp.Role, to string) *amqp.Attach {
	return &amqp.Attach{Role: role, Source: &amqp.Source{Address: amqp.Some(to)}, Target: &amqp.Target{Address: amqp.Some(to)}}
}

func TestEachPeerAtEachKindOfAddress(t *testing.T) {
	all, mark := policyList("*"), OwnerMark([]byte("123456789"))
	peers := []Principal{
		{Mark: mark},
		{Mark: mark, Rights: &Rights{Sources: all, Targets: all, NamesManagement: true}},
		{Mark: mark, Rights: &Rights{Sources: all, Targets: all, NamesManagement: true, ReadOnly: true}},
		{Mark: mark, Rights: &Rights{Sources: policyList("q")}},
		restrictedEdge(&Rights{Sources: policyList("q"), Targets: policyList("q")}),
		{Role: InterRouter},
	}
	for to, want := range map[string]string{ // for each peer: may it send, may it receive
		"q":                     "sr sr sr -r sr sr",
		"other":                 "sr sr sr -- -- sr",
		"hello":                 "sr s- s- -- -- sr",
		"theirs":                "sr s- s- -- -- sr",
		"$management":           "sr sr sr -- s- sr",
		"_edge/E/x":             "s- sr s- -- -- sr",
		"_topo/0/B/$management": "sr sr -r -- -- sr",
		queuelink.Address{Host: "H:b", Queue: "q"}.String():               "-- -- -- -- sr sr",
		queuelink.Address{Host: "H:b", Queue: "other"}.String():           "-- -- -- -- -- sr",
		queuelink.Record{Kind: queuelink.Online, Host: "H:b"}.String():    "-- -- -- -- -- --",
		queuelink.TemporaryName("123456789abcdefghijklmno", false, "H:b"): "sr sr sr -- -- sr",
		queuelink.TemporaryName("987654321abcdefghijklmno", false, "H:b"): "s- s- s- -- -- sr",
	} {
		var got []string
		for _, who := range peers {
			may := []byte("sr")
			for i, role := range []amqp.Role{amqp.RoleSender, amqp.RoleReceiver} {
				if p, _ := new(Links).Admit(table{}, who, attachTo(role, to)); p.Denied() != nil {
					may[i] = '-'
				}
			}
			got = append(got, string(may))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: got %v, want %s", to, got, want)
		}
	}
}

// SEC 6.2: no order of attaches, refusals and repeated releases makes the count drift.
func TestLinkLimitInEveryOrder(t *testing.T) {
	const steps, limit = 7, 2
	who := Principal{Rights: &Rights{Targets: policyList("q"), MaxSenders: limit}}
	for order := range 1 << (2 * steps) {
		var links Links
		var open []Tally
		var ended Tally
		for step := range steps {
			switch event := order >> (2 * step) & 3; {
			case event == 0:
				p, tally := links.Admit(table{}, who, attachTo(amqp.RoleSender, "q"))
				if (p.Denied() == nil) != (len(open) < limit) {
					t.Fatalf("order %#x: with %d links, the denial is %v", order, len(open), p.Denied())
				}
				if p.Denied() == nil {
					open = append(open, tally)
				}
			case event == 1:
				_, ended = links.Admit(table{}, who, attachTo(amqp.RoleSender, "forbidden"))
			case event == 2 && len(open) > 0:
				ended, open = open[0], open[1:]
				links.Release(&ended)
			default:
				links.Release(&ended)
			}
		}
	}
}
