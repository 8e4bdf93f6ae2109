package policy

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	"qdrouter/config"
	"qdrouter/router"
)

// parse reads a configuration in JSON, which is more compact for vhosts.
func parse(t testing.TB, file string) *config.Config {
	t.Helper()
	c, err := config.Parse("test.json", config.FormatJSON, []byte(file))
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func newPolicy(t testing.TB, settings string, vhosts ...string) *Policy {
	t.Helper()
	sections := []string{`["policy", {"enableVhostPolicy": true` + settings + `}]`}
	for _, v := range vhosts {
		sections = append(sections, `["vhost", {`+v+`}]`)
	}
	p, err := New(parse(t, "["+strings.Join(sections, ",\n")+"]"), nil)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// vhost returns a vhost entity for Change.
func vhostOf(t testing.TB, text string) *config.Entity {
	return parse(t, `[["vhost", {`+text+`}]]`).Of("vhost")[0]
}

// client returns the opening of a client from a host. Its port distinguishes it from others.
func client(user, host string) *router.Opening {
	return &router.Opening{Incoming: true, User: user, Host: host, Hostname: "v"}
}

const allowAll = `"groups": {"all": {"users": "*", "remoteHosts": "*", "sources": "*"}}`

// Which vhost a connection belongs to (CFG P4 to P6).
func TestVhostOfName(t *testing.T) {
	tests := []struct{ settings, names, name, want string }{
		{``, `v`, "v", "v"},
		{``, `v`, "V", ""},
		{``, `v=a b,c`, "c", "v"},
		{``, `v=a,`, "", ""}, // SEC 6.4
		{``, `v $default`, "x", "$default"},
		{``, `v $default`, "", "$default"},
		{`, "defaultVhost": "v"`, `v $default`, "x", "v"},
		{`, "defaultVhost": ""`, `v $default`, "x", ""},
		{``, `*.com`, "a.com", ""},
		{`, "enableVhostNamePatterns": true`, `*.com #.com www.a.com`, "a.com", "*.com"},
		{`, "enableVhostNamePatterns": true`, `*.com #.com www.a.com`, "b.a.com", "#.com"},
		{`, "enableVhostNamePatterns": true`, `*.com #.com www.a.com`, "www.a.com", "www.a.com"},
		{`, "enableVhostNamePatterns": true`, `v=*.org $default`, "a.org", "v"},
		{`, "enableVhostNamePatterns": true`, `v=*.org $default`, "a.com", "$default"},
	}
	for _, tt := range tests {
		var vhosts []string
		for v := range strings.SplitSeq(strings.ReplaceAll(tt.names, "=a b", "=a+b"), " ") {
			host, aliases, _ := strings.Cut(strings.ReplaceAll(v, "+", " "), "=")
			vhosts = append(vhosts, fmt.Sprintf(`"hostname": %q, "aliases": %q, %s`, host, aliases, allowAll))
		}
		p := newPolicy(t, tt.settings, vhosts...)
		a := p.Admit(&router.Opening{Incoming: true, Hostname: tt.name, Host: "10.0.0.1:1"})
		if a.Vhost != tt.want || (a.Refused == "") != (tt.want != "") {
			t.Errorf("%s with %s: %q is of vhost %q (%s), want %q", tt.names, tt.settings, tt.name, a.Vhost, a.Refused, tt.want)
		}
		if over := p.Admit(&router.Opening{Incoming: true, Vhost: tt.name, Hostname: "elsewhere", Host: "10.0.0.1:1"}); tt.name != "" && over.Vhost != tt.want {
			t.Errorf("policyVhost %q gives %q, want %q", tt.name, over.Vhost, tt.want)
		}
	}
}

// The group of a user, and the hosts from which the user may connect (CFG P7 to P9).
func TestGroupOfUser(t *testing.T) {
	const vhost = `"hostname": "v", "allowUnknownUser": true, "groups": {
		"staff": {"users": ["ann", "C=DE,O=Example"], "remoteHosts": "10.0.0.0/8, 192.168.0.5-192.168.0.9,::1"},
		"guests": {"users": "bob", "remoteHosts": "*"},
		"nobody": {"remoteHosts": "*"},
		"$default": {"remoteHosts": "10.0.0.1"}}`
	tests := []struct{ user, host, want string }{
		{"ann", "10.255.0.1:5", "staff"},
		{"ann", "11.0.0.0:5", ""},
		{"ann", "192.168.0.5:5", "staff"},
		{"ann", "192.168.0.9:5", "staff"},
		{"ann", "192.168.0.10:5", ""},
		{"ann", "::1:5", "staff"},
		{"ann", "::2:5", ""},
		{"ann", "::ffff:10.1.2.3:5", "staff"},
		{"C=DE,O=Example", "10.0.0.2:5", "staff"}, // CFG P29
		{"bob", "203.0.113.1:5", "guests"},
		{"eve", "10.0.0.1:5", "$default"},
		{"eve", "10.0.0.2:5", ""},
		{"", "10.0.0.1:5", "$default"}, // not of the group without users (CFG P8)
	}
	p := newPolicy(t, "", vhost)
	for _, tt := range tests {
		a := p.Admit(client(tt.user, tt.host))
		if tt.want == "" {
			if !strings.HasPrefix(a.Refused, "User is not allowed to connect from this network host") {
				t.Errorf("%s from %s: refused by %q", tt.user, tt.host, a.Refused)
			}
		} else if a.Rights == nil || a.Rights.Group != "group '"+tt.want+"' of vhost 'v'" {
			t.Errorf("%s from %s has %+v (%s), want group %s", tt.user, tt.host, a.Rights, a.Refused, tt.want)
		}
	}
	all := newPolicy(t, "", `"hostname": "v", "allowUnknownUser": true, "groups": {"$default": {"remoteHosts": "*"}, "some": {"users": "*", "remoteHosts": "*"}}`)
	if a := all.Admit(client("x", "10.0.0.1:5")); a.Rights.Group != "group 'some' of vhost 'v'" {
		t.Errorf("a user of * is in %s", a.Rights.Group)
	}
	none := newPolicy(t, "", `"hostname": "v", "groups": {"$default": {"remoteHosts": "*"}}`)
	if a := none.Admit(client("x", "10.0.0.1:5")); !strings.Contains(a.Refused, "allowUnknownUser") {
		t.Errorf("an unknown user is refused by %q", a.Refused)
	}
}

// A refusal names the limit, and closed connections do not count (CFG P10, P25, P26).
func TestConnectionLimits(t *testing.T) {
	p := newPolicy(t, "", `"hostname": "v", "maxConnections": 4, "maxConnectionsPerUser": 2, "maxConnectionsPerHost": 3, "groups": {
		"all": {"users": "*", "remoteHosts": "*"}, "more": {"users": "ann", "remoteHosts": "*", "maxConnectionsPerUser": 3}}`)
	var leave []func()
	steps := []struct{ user, host, want string }{
		{"bob", "10.0.0.1:1", ""},
		{"bob", "10.0.0.1:2", ""},
		{"bob", "10.0.0.2:3", "Connection denied by application per user limit: maxConnectionsPerUser 2 of group 'all' of vhost 'v'"},
		{"ann", "10.0.0.1:4", ""},
		{"ann", "10.0.0.1:5", "Connection denied by application per host limit: maxConnectionsPerHost 3 of group 'more' of vhost 'v'"},
		{"ann", "10.0.0.2:6", ""},
		{"bob", "10.0.0.1:7", "Connection denied by application connection limit: maxConnections 4 of vhost 'v'; " +
			"Connection denied by application per user limit: maxConnectionsPerUser 2 of group 'all' of vhost 'v'; " +
			"Connection denied by application per host limit: maxConnectionsPerHost 3 of group 'all' of vhost 'v'"},
	}
	for _, s := range steps {
		a := p.Admit(client(s.user, s.host))
		if a.Refused != s.want {
			t.Errorf("%s from %s: %q, want %q", s.user, s.host, a.Refused, s.want)
		}
		if a.Refused == "" {
			leave = append(leave, a.Leave)
		}
	}
	want := "{v 4 3 4 map[ann:[10.0.0.1:4 10.0.0.2:6] bob:[10.0.0.1:1 10.0.0.1:2]] map[10.0.0.1:[10.0.0.1:1 10.0.0.1:2 10.0.0.1:4] 10.0.0.2:[10.0.0.2:6]] 0 0 0 0}"
	if got := fmt.Sprint(p.Vhosts()[0]); got != want {
		t.Errorf("counted is %s, want %s", got, want)
	}
	leave[0]()
	if a := p.Admit(client("bob", "10.0.0.1:8")); a.Refused != "" {
		t.Errorf("refused by %s although a client has disconnected", a.Refused)
	} else {
		leave[0] = a.Leave
	}
	for _, f := range leave {
		f()
	}
	if got := fmt.Sprint(p.Vhosts()[0]); got != "{v 5 3 0 map[] map[] 0 0 0 0}" {
		t.Errorf("after all clients have disconnected, the vhost's counters are %s", got)
	}
}

// A group's settings become one set of rights, shared by all its members (CFG 7.1, P22).
func TestRightsOfGroup(t *testing.T) {
	p := newPolicy(t, `, "maxMessageSize": 100`,
		`"hostname": "v", "groups": {
			"set": {"users": "ann,bob", "remoteHosts": "*", "maxFrameSize": "2000", "maxSessions": 3, "maxSessionWindow": 5000, "maxSenders": 4, "maxMessageSize": 0,
				"allowDynamicSource": "TRUE", "allowAnonymousSender": true, "allowWaypointLinks": "no", "sources": "in*", "targetPattern": "out/${user}"},
			"unset": {"users": "eve", "remoteHosts": "*"}}`)
	ann, bob, eve := p.Admit(client("ann", "10.0.0.1:1")), p.Admit(client("bob", "10.0.0.1:2")), p.Admit(client("eve", "10.0.0.1:3"))
	if ann.Rights != bob.Rights {
		t.Error("two members of a group do not share one set of rights")
	}
	if r := ann.Rights; !r.DynamicSource || !r.AnonymousSender || r.WaypointLinks || !r.FallbackLinks || r.UserIDProxy || r.MaxSenders != 4 || r.MaxMessageSize != 0 ||
		!r.Sources.Has("inner", "ann") || !r.Targets.Has("out.ann", "ann") || r.Targets.Has("out.ann", "bob") {
		t.Errorf("rights are %+v", r)
	}
	if ann.MaxFrameSize != 2000 || ann.MaxSessions != 3 || ann.SessionWindow != 5000 {
		t.Errorf("our open says %+v", ann)
	}
	if r := eve.Rights; r.DynamicSource || r.AnonymousSender || r.UserIDProxy || !r.WaypointLinks || !r.FallbackLinks || !r.DynamicLinkRoutes || !r.AdminStatusUpdate ||
		r.MaxSenders != 2147483647 || r.MaxMessageSize != 100 || r.Sources.Has("inner", "eve") {
		t.Errorf("rights by default are %+v", r)
	}
}

// The connections that are exempt from vhost policy (CFG P12, P24, EDGE 5.5), and the grants of an authentication service (CFG V7,
// SEC 5.3, 5.7).
func TestExemptConnectionsAndGrants(t *testing.T) {
	vhosts := []string{`"hostname": "v", "groups": {"$connector": {"sources": "s"}, "ptn": {"users": "ann", "remoteHosts": "*", "sourcePattern": "p", "targets": "t", "maxSenders": 7}}`,
		`"hostname": "w", "groups": {}`}
	p := newPolicy(t, "", vhosts...)
	off, err := New(parse(t, `[["policy", {"enableVhostPolicy": false}], ["vhost", {`+vhosts[0]+`}]]`), nil)
	if err != nil {
		t.Fatal(err)
	}
	grants := &router.Grants{Send: []string{"a", "b*"}, Receive: []string{"q.${user}"}}
	shown := func(a router.Admission) string {
		if a.Refused != "" {
			return "refused"
		}
		if a.Rights == nil {
			return "all"
		}
		s := a.Vhost
		for _, address := range []string{"a", "b1", "p", "q.ann", "s", "t"} {
			if a.Rights.Sources.Has(address, "ann") {
				s += " <" + address
			}
			if a.Rights.Targets.Has(address, "ann") {
				s += " >" + address
			}
		}
		return s
	}
	tests := []struct {
		name string
		p    *Policy
		o    router.Opening
		want string
	}{
		{"policy is off", off, router.Opening{Incoming: true, Hostname: "x"}, "all"},
		{"and a service hands out addresses", off, router.Opening{Incoming: true, Grants: grants}, " >a >b1 <q.ann"},
		{"none", off, router.Opening{Incoming: true, Grants: &router.Grants{}}, ""},
		{"another router", p, router.Opening{Incoming: true, Role: router.RoleInterRouter}, "all"},
		{"a connector", p, router.Opening{}, "all"},
		{"one with a vhost", p, router.Opening{Vhost: "v"}, "v <s"},
		{"one whose vhost has no such group", p, router.Opening{Vhost: "w"}, "refused"},
		{"an unknown vhost", p, router.Opening{Vhost: "x", Role: router.RoleRouteContainer}, "refused"},
		{"an uplink", p, router.Opening{Vhost: "v", Role: router.RoleEdge}, "all"},
		{"an incoming edge router", p, router.Opening{Incoming: true, Vhost: "w", Role: router.RoleEdge}, "refused"},
		{"a client", p, *client("ann", "10.0.0.1:1"), "v <p >t"},
		{"one with a service's addresses", p, router.Opening{Incoming: true, Hostname: "v", User: "ann", Host: "10.0.0.1:1", Grants: grants}, "v >a >b1 <p"},
	}
	for _, tt := range tests {
		a := tt.p.Admit(&tt.o)
		if got := shown(a); got != tt.want {
			t.Errorf("%s: %q, want %q", tt.name, got, tt.want)
		}
		if tt.o.Grants != nil && !(a.Rights.DynamicSource && a.Rights.AnonymousSender) { // CFG V7
			t.Errorf("%s: no dynamic source or no anonymous sender", tt.name)
		}
	}
}

// A change applies to new connections. Existing ones keep their rights and still count (CFG P11, P27, P28). If any part of a change
// is refused, nothing changes.
func TestChange(t *testing.T) {
	const before = `"hostname": "v", "aliases": "a", "maxConnections": 9, ` + allowAll
	p := newPolicy(t, `, "defaultVhost": ""`, before)
	was := vhostOf(t, before)
	first := p.Admit(client("x", "10.0.0.1:1"))
	change := func(gone, come []*config.Entity) error {
		commit, err := p.Change(nil, gone, come)
		if err == nil {
			commit()
		}
		return err
	}
	is := vhostOf(t, `"hostname": "v", "aliases": "b", "maxConnections": 1, "groups": {"all": {"users": "*", "remoteHosts": "*", "sources": "other"}}`)
	if err := change([]*config.Entity{was}, []*config.Entity{is}); err != nil {
		t.Fatal(err)
	}
	if a := p.Admit(client("y", "10.0.0.1:2")); !strings.Contains(a.Refused, "maxConnections 1 of vhost 'v'") {
		t.Errorf("the new limit is not applied: %q", a.Refused)
	}
	if !first.Rights.Sources.Has("q", "x") {
		t.Error("the change altered the rights of an existing connection")
	}
	first.Leave()
	if a := p.Admit(client("y", "10.0.0.1:2")); a.Refused != "" || a.Rights.Sources.Has("q", "y") {
		t.Errorf("a new connection has the old rights or is refused: %q", a.Refused)
	}
	if _, ok := p.names.Find("a"); ok {
		t.Error("the old alias is still known")
	}

	for _, bad := range []string{
		`"hostname": "w", "groups": {"g": {"remoteHosts": "9.9.9.9-1.1.1.1"}}`,
		`"hostname": "w", "aliases": "b"`,
		`"hostname": "b"`,
		`"hostname": "w", "aliases": "v"`,
	} {
		err := change(nil, []*config.Entity{vhostOf(t, `"hostname": "good", `+allowAll), vhostOf(t, bad)})
		var problem *config.Problem
		if !errors.As(err, &problem) || problem.Kind != "PolicyError" || !strings.HasPrefix(problem.Text, "Policy ") {
			t.Errorf("%s: error %v", bad, err)
		}
	}
	if n := len(p.Vhosts()); n != 1 {
		t.Errorf("there are %d vhosts", n)
	}
	if _, ok := p.names.Find("good"); ok {
		t.Error("a part of a refused change is in force")
	}
	if err := change([]*config.Entity{is}, nil); err != nil {
		t.Fatal(err)
	}
	if a := p.Admit(client("z", "10.0.0.1:3")); a.Refused != "No policy defined for vhost 'v': add a vhost section with that hostname, or with '$default'" {
		t.Errorf("a vhost that is gone refuses with %q", a.Refused)
	}
}

// A change of the policy section also applies from the next connection (CFG P5, P22).
func TestChangeSettings(t *testing.T) {
	p := newPolicy(t, `, "defaultVhost": ""`, `"hostname": "*.com", `+allowAll)
	o := client("x", "10.0.0.1:1")
	o.Hostname = "a.com"
	for _, tt := range []struct {
		section, vhost string
		size           uint64
	}{
		{`"enableVhostPolicy": true, "enableVhostNamePatterns": true, "defaultVhost": "", "maxMessageSize": 5`, "*.com", 5},
		{`"enableVhostPolicy": true, "defaultVhost": "*.com", "maxMessageSize": 6`, "*.com", 6},
		{`"enableVhostPolicy": true`, "", 0},
		{`"enableVhostPolicy": false`, "", 0},
	} {
		commit, err := p.Change(parse(t, `[["policy", {`+tt.section+`}]]`).Policy(), nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		commit()
		a := p.Admit(o)
		if a.Vhost != tt.vhost || a.Rights != nil && a.Rights.MaxMessageSize != tt.size || (a.Refused != "") != (tt.vhost == "" && strings.Contains(tt.section, "true")) {
			t.Errorf("%s: %+v", tt.section, a)
		}
	}
}

// With name patterns a vhost can be updated (SEC 6.3), and two equivalent patterns conflict (CFG P5).
func TestChangePatterns(t *testing.T) {
	const one = `"hostname": "#.com", ` + allowAll
	p := newPolicy(t, `, "enableVhostNamePatterns": true`, one)
	if _, err := p.Change(nil, []*config.Entity{vhostOf(t, one)}, []*config.Entity{vhostOf(t, one)}); err != nil {
		t.Errorf("an update is refused: %v", err)
	}
	_, err := p.Change(nil, nil, []*config.Entity{vhostOf(t, `"hostname": "#.#.com", `+allowAll)})
	if err == nil || !strings.Contains(err.Error(), "optimized pattern conflicts with existing pattern") {
		t.Errorf("the same pattern again: %v", err)
	}
}

// Names in remoteHosts are resolved when the vhost is created or updated (CFG P9).
func TestHostNames(t *testing.T) {
	lookup := func(_ context.Context, name string) ([]netip.Addr, error) {
		if name != "two" {
			return nil, errors.New("no such host")
		}
		return []netip.Addr{netip.MustParseAddr("10.0.0.7"), netip.MustParseAddr("::7")}, nil
	}
	h, err := parseHosts(context.Background(), lookup, []string{"two", "10.0.0.5-10.0.0.6", "10.0.0.6-10.0.0.7", "10.0.0.0/31"})
	if err != nil {
		t.Fatal(err)
	}
	var in []string
	for _, a := range []string{"9.255.255.255", "10.0.0.0", "10.0.0.1", "10.0.0.2", "10.0.0.4", "10.0.0.5", "10.0.0.7", "10.0.0.8", "::7", "::8", "::"} {
		if h.contains(netip.MustParseAddr(a)) {
			in = append(in, a)
		}
	}
	if want := []string{"10.0.0.0", "10.0.0.1", "10.0.0.5", "10.0.0.7", "::7"}; !slices.Equal(in, want) {
		t.Errorf("in are %v, want %v", in, want)
	}
	for _, bad := range []string{"one", "10.0.0.1-x", "10.0.0.2-10.0.0.1", "10.0.0.1-::1", "10.0.0.0/33"} {
		if _, err := parseHosts(context.Background(), lookup, []string{bad}); err == nil || !strings.Contains(err.Error(), "'"+bad+"'") {
			t.Errorf("%s: error %v", bad, err)
		}
	}
}

// BenchmarkAdmit measures admitting and removing one client.
func BenchmarkAdmit(b *testing.B) {
	p := newPolicy(b, "", `"hostname": "v", `+allowAll)
	o := client("x", "10.0.0.1:1")
	b.ReportAllocs()
	for b.Loop() {
		p.Admit(o).Leave()
	}
}

// The example of the operator's guide does what the guide says.
func TestGuide(t *testing.T) {
	guide, err := os.ReadFile("../docs/deploy/permissions.md")
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(guide), "```conf\n")
	example, _, _ := strings.Cut(rest, "```")
	c, err := config.Parse("guide", config.FormatConf, []byte(example))
	if err != nil {
		t.Fatal(err)
	}
	p, err := New(c, nil)
	if err != nil {
		t.Fatal(err)
	}
	alice, eve := p.Admit(client("alice", "10.1.2.3:1")), p.Admit(client("eve", "203.0.113.5:1"))
	if alice.Rights == nil || !alice.Rights.Targets.Has("$management", "alice") {
		t.Errorf("alice: %+v", alice)
	}
	if eve.Rights == nil || !eve.Rights.Sources.Has("mail.eve", "eve") || eve.Rights.Sources.Has("mail.alice", "eve") || !eve.Rights.Targets.Has("orders/7", "eve") {
		t.Errorf("eve: %+v", eve)
	}
	if a := p.Admit(client("alice", "203.0.113.5:1")); a.Refused == "" {
		t.Error("alice is admitted from a host that the guide does not allow")
	}
}
