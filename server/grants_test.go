package server

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/config"
	"qdrouter/internal/bearer"
	"qdrouter/router"
	"qdrouter/security"
)

// usersOf returns the attribute of the router section for a users file in which every password is "secret".
func usersOf(t *testing.T, names ...string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "users")
	for _, name := range names {
		if err := security.AddUser(file, name, "secret"); err != nil {
			t.Fatal(err)
		}
	}
	return "usersFile: " + file
}

func loginListener(name string, more ...string) string {
	return section("listener", append([]string{"name: " + name, "host: 127.0.0.1", "port: 0", "authenticatePeer: yes"}, more...)...)
}

func defaultVhost(groups ...string) string {
	return section("policy", "enableVhostPolicy: yes") + section("vhost", "hostname: $default", "groups: {\n"+strings.Join(groups, ",\n")+"\n}")
}

func groupOf(user, settings string) string {
	return fmt.Sprintf(`%q: {"users": %[1]q, "remoteHosts": "*", "allowDynamicSource": true, "allowAnonymousSender": true, %s}`, user, settings)
}

// logIn connects a user, or a client without a login for "". The channel is closed when the connection ends.
func (r *testServer) logIn(t *testing.T, listener, user string) (*guardedClient, <-chan struct{}) {
	t.Helper()
	var o goamqp.ConnOptions
	if user != "" {
		o.SASLType = goamqp.SASLTypePlain(user, "secret")
	}
	conn, err := r.client(listener, &o)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	t.Cleanup(cancel)
	s, err := conn.NewSession(ctx, nil)
	if err != nil {
		t.Fatal(err)
	}
	return &guardedClient{t: t, ctx: ctx, close: func() { conn.Close() }, session: s}, conn.Done()
}

// mayAt returns "change", "look" or "nothing": what the client can do at an agent by a route.
func (c *guardedClient) mayAt(route sendRoute, agent string) string {
	c.t.Helper()
	name := router.RandomName()
	for _, try := range []struct {
		may        string
		properties map[string]any
		body       any
	}{
		{"change", request("CREATE", "router.config.address", "name", name), map[string]any{"prefix": name}},
		{"look", request("QUERY", "router.config.address"), nil},
	} {
		if reply := c.ask(route, agent, try.properties, try.body); !reply.refused() {
			if reply.status >= 300 || reply.err != nil {
				return fmt.Sprint(reply)
			}
			return try.may
		}
	}
	return "nothing"
}

// MG 9: a login or a wildcard grants no change, at the client's router or at another.
func TestManagementIsGrantedByName(t *testing.T) {
	t.Parallel()
	all := `"sources": "*", "targets": "*"`
	for name, tt := range map[string]struct {
		policy string
		want   map[string]string // by user; "" is the router's own account
	}{
		"no policy": {"", map[string]string{"": "change", "listed": "change", "app": "look"}},
		"a policy": {
			defaultVhost(groupOf("anonymous", all), groupOf("listed", all), groupOf("app", all), groupOf("scoped", all+`, "managementScope": "network"`),
				groupOf("dispatch", `"targets": "$management, _topo/0/B/$management"`)),
			map[string]string{"": "change", "listed": "change", "app": "nothing", "scoped": "change", "dispatch": "change"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := start(t, section("router", "mode: interior", "id: A", usersOf(t, "listed", "app", "scoped", "dispatch"))+tt.policy+
				section("listener", "name: L", "host: 127.0.0.1", "port: 0", "authenticatePeer: no", "managers: listed")+
				section("listener", "name: routers", "host: 127.0.0.1", "port: 0", "role: inter-router", "authenticatePeer: no"))
			start(t, section("router", "mode: interior", "id: B")+listenerL+connectorToListener(a, "routers", "role: inter-router"))
			own, _ := a.logIn(t, "L", "")
			eventually(t, "a route to B", func() bool { return own.mayAt(anonymous, "_topo/0/B/$management") == "change" })
			for user, want := range tt.want {
				c, _ := a.logIn(t, "L", user)
				for _, agent := range []string{"$management", "_topo/0/B/$management"} {
					for _, route := range []sendRoute{addressed, anonymous} {
						if got := c.mayAt(route, agent); got != want {
							t.Errorf("%q may %s at %s by %s, want %s", user, got, agent, route, want)
						}
					}
				}
			}
		})
	}
}

func connectorToListener(r *testServer, listener string, more ...string) string {
	_, port, _ := strings.Cut(r.Addr(listener).String(), ":")
	return section("connector", append([]string{"host: 127.0.0.1", "port: " + port}, more...)...)
}

// SEC 10.2
func TestWhoMayJoinAsARouter(t *testing.T) {
	t.Parallel()
	policy := defaultVhost(groupOf("app", `"sources": "orders"`), groupOf("admin", `"sources": "*", "targets": "*", "managementScope": "network"`))
	users := usersOf(t, "app")
	const stranger, ownAccount = "a stranger", "the own account"
	for _, tt := range []struct {
		listener, policy string // policy may be any further sections
		peer             string // a user's name, or one of the constants
		refusal          string
	}{
		{"role: inter-router", "", ownAccount, ""},
		{"role: inter-router", "", stranger, "authenticatePeer: no"},
		{"role: edge", "", stranger, "authenticatePeer: no"},
		{"role: edge", policy, stranger, "authenticatePeer: no"},
		{"role: inter-router\nauthenticatePeer: no", "", stranger, ""},
		{"role: inter-router\nsaslMechanisms: ANONYMOUS", "", stranger, ""},
		{"role: inter-router\nauthenticatePeer: no\nmanagers: hub", "", stranger, "managers"},
		{"role: inter-router", "", "app", ""},
		{"role: edge", loginListener("apps", "managers: admin"), "app", "applications log in like the user app"},
		{"role: edge", loginListener("apps", "managers: admin"), "admin", ""},
		{"role: edge\nmanagers: hub", loginListener("apps"), "hub", ""},
		{"role: edge\nauthenticatePeer: no", loginListener("apps"), "app", ""},
		{"role: inter-router", policy, "app", "the policy restricts the user app"},
		{"role: inter-router\nmanagers: app", policy, "app", ""},
		{"role: inter-router", policy, "admin", ""},
		{"role: inter-router", policy + section("vhost", "hostname: local", "allowUnknownUser: yes",
			`groups: {`+"\n"+`"$default": {"remoteHosts": "127.0.0.1", "sources": "*", "targets": "*", "managementScope": "network"}`+"\n}"), "app", "the policy restricts"},
		{"role: inter-router", policy, "hub", ""},
		{"role: edge\nmanagers: hub", "", "app", "managers"},
		{"role: edge\nmanagers: hub", policy, "app", ""},
	} {
		r := start(t, section("router", "mode: interior", "id: A", users)+tt.policy+section("listener", "name: routers", "port: 0", "host: 127.0.0.1", tt.listener))
		o := r.terms.of(&router.ConnOptions{Name: "routers", Granted: router.ListenerGrants{Listener: "?"}}).options
		if o.OwnAccount, o.User = tt.peer == ownAccount, "anonymous"; tt.peer != ownAccount && tt.peer != stranger {
			o.Security = router.Security{SASL: "PLAIN", User: tt.peer, Authenticated: true}
		}
		told, _ := r.listenerRefusalOf(&router.Opening{Incoming: true, Role: o.Role, User: o.User, Conn: &o})
		if !strings.Contains(told, tt.refusal) || (told == "") != (tt.refusal == "") {
			t.Errorf("%s at %q, policy %t: refusal %q, want %q", tt.peer, tt.listener, tt.policy != "", told, tt.refusal)
		}
		r.shutDown()
	}
}

// SEC 10.4: a connection gains further addresses in place, and ends if it loses a right.
func TestAccessFollowsTheFiles(t *testing.T) {
	t.Parallel()
	users := section("router", usersOf(t, "narrowed", "widened", "removed", "demoted", "steady"))
	const orders = `"sources": "orders"`
	r := start(t, users+loginListener("L", "managers: demoted")+
		defaultVhost(groupOf("narrowed", `"sources": "*"`), groupOf("widened", orders), groupOf("removed", orders), groupOf("demoted", orders), groupOf("steady", orders)))
	ended := map[string]<-chan struct{}{}
	clients := map[string]*guardedClient{}
	for _, user := range []string{"steady", "widened", "narrowed", "removed", "demoted"} { // the oldest connection would be closed first
		clients[user], ended[user] = r.logIn(t, "L", user)
	}
	r.mustReload(users + loginListener("L") + defaultVhost(groupOf("narrowed", orders), groupOf("widened", `"sources": "more, orders"`), groupOf("demoted", orders),
		groupOf("steady", orders+`, "maxConnectionsPerUser": 0, "maxMessagesPerSecond": 5`)))
	hasEnded := func(user string) bool {
		select {
		case <-ended[user]:
			return true
		default:
			return false
		}
	}
	for _, user := range []string{"narrowed", "removed", "demoted"} {
		eventually(t, "the end of the connection of "+user, func() bool { return hasEnded(user) })
	}
	eventually(t, "three log lines", func() bool { return strings.Count(r.logText(), "reconnects with its present rights") == 3 })
	if hasEnded("steady") || hasEnded("widened") {
		t.Errorf("a connection that has lost no right was closed:\n%s", r.logText())
	}
	if _, err := clients["widened"].session.NewReceiver(t.Context(), "more", nil); err != nil {
		t.Errorf("the open connection has not gained a source: %v", err)
	}
	r.mustReload(users + loginListener("L") + defaultVhost(groupOf("widened", orders), groupOf("steady", orders)))
	eventually(t, "the end of the connection that has lost its new source", func() bool { return hasEnded("widened") })
}

func TestWhichChangesOfAListenerEndALogin(t *testing.T) {
	was := router.ListenerGrants{Profile: "p", Issuer: "corp", Origins: []string{"https://a", "https://b"}}
	peers := map[string]router.ConnOptions{
		"password":    {Security: router.Security{SASL: "PLAIN", Authenticated: true}},
		"certificate": {Security: router.Security{SASL: "EXTERNAL", Authenticated: true}},
		"token":       {Security: router.Security{SASL: "XOAUTH2", Authenticated: true}, Token: new(bearer.Login)},
		"page":        {IsRelayed: true},
	}
	for ended, change := range map[string]func(*router.ListenerGrants){
		"":               func(g *router.ListenerGrants) { g.Origins = []string{"*"} },
		"certificate":    func(g *router.ListenerGrants) { g.Profile = "other" },
		"token":          func(g *router.ListenerGrants) { g.Issuer = "" },
		"password":       func(g *router.ListenerGrants) { g.Plugin = "service" },
		"page":           func(g *router.ListenerGrants) { g.Origins = g.Origins[:1] },
		"password token": func(g *router.ListenerGrants) { g.Mechanisms = []string{"EXTERNAL"} },
	} {
		is := was
		change(&is)
		for name, o := range peers {
			if o.Granted = was; keepsLogin(&o, &is) == strings.Contains(ended, name) {
				t.Errorf("%+v: the %s is kept: %t", is, name, keepsLogin(&o, &is))
			}
		}
	}
}

func TestCheckWarnsOfSitesLoginsAndTargets(t *testing.T) {
	t.Parallel()
	users := usersOf(t, "shop")
	uplinks := section("listener", "host: 127.0.0.1", "port: 1", "role: edge")
	for _, tt := range []struct{ conf, warning string }{
		{loginListener("apps"), "refuses routers' passwords, because"},
		{loginListener("apps") + loginListener("both", "role: edge", "saslMechanisms: EXTERNAL PLAIN"), "127.0.0.1:0 refuses routers' passwords"},
		{loginListener("apps", "saslMechanisms: XOAUTH2", "tokenIssuer: corp") + loginListener("tokens", "role: edge", "tokenIssuer: corp") + corpKey.Section(t, "corp"), "refuses routers' tokens"},
		{loginListener("apps", "saslMechanisms: XOAUTH2", "tokenIssuer: corp") + strings.Replace(corpKey.Section(t, "corp"), "groupsClaim: groups", "", 1), ""},
		{loginListener("apps") + defaultVhost(groupOf("shop", `"targets": "$management"`)), "If its users are sites, remove that target"},
		{loginListener("apps") + defaultVhost(groupOf("shop", `"targets": "$management", "managementScope": "router"`)), ""},
	} {
		cfg := must(config.Parse("test.conf", config.FormatConf, []byte(section("router", "mode: interior", "id: A", users)+uplinks+tt.conf)))(t)
		if remarks := must(Check(cfg))(t); !strings.Contains(fmt.Sprint(remarks), tt.warning) || (len(remarks) == 0) != (tt.warning == "") {
			t.Errorf("%s: the warnings are %v, want %q", tt.conf, remarks, tt.warning)
		}
	}
}

// SEC 10.4: a reload also applies to a connection that a rate limit has delayed.
func TestDelayedConnectionLosesARemovedRight(t *testing.T) {
	t.Parallel()
	conf := func(sources string) string {
		return listenerL + defaultVhost(groupOf("anonymous", `"maxConnectionsPerSecond": 1, "sources": "`+sources+`"`))
	}
	r := start(t, conf("payroll"))
	ended := make(chan struct{}, 3)
	for range cap(ended) {
		go func() {
			if conn, err := r.client("l", nil); err == nil {
				<-conn.Done()
			}
			ended <- struct{}{}
		}()
	}
	eventually(t, "three admissions", func() bool { return r.policy.Vhosts()[0].Approved+r.policy.Vhosts()[0].Denied == 3 })
	r.mustReload(conf("orders"))
	eventually(t, "the end of all three connections", func() bool { return len(ended) == cap(ended) })
}

// MG 9: a link route with a wildcard leaves the router's agent alone.
func TestWildcardRouteLeavesTheAgent(t *testing.T) {
	t.Parallel()
	r := start(t, listenerL+section("linkRoute", "pattern: *", "direction: in", "containerId: absent"))
	if c, _ := r.logIn(t, "l", ""); c.mayAt(addressed, "$management") != "change" {
		t.Error("the link route has taken $management")
	}
}

// SEC 4.8: a users file takes effect at a restart, and the listener that arrives with it must not be open until then.
func TestListenerWaitsForItsUsers(t *testing.T) {
	t.Parallel()
	r := start(t, listenerL)
	r.reloadText(section("router", usersOf(t, "app")) + listenerL + section("listener", "name: new", "host: 127.0.0.1", "port: 0"))
	if !r.listenerNamed("new").requiresLogin {
		t.Error("the new listener admits anonymous clients")
	}
}

// CFG U6
func TestUserIDMustBeTheLoginWithoutAPolicy(t *testing.T) {
	t.Parallel()
	r := start(t, section("router", usersOf(t, "bob"))+section("queue", "name: q", "durable: no")+section("broker", "name: b")+
		loginListener("L")+loginListener("direct", "role: broker")+loginListener("relay", "allowUserIdProxy: yes"))
	for listener, mayForge := range map[string]bool{"L": false, "direct": false, "relay": true} {
		c, _ := r.logIn(t, listener, "bob")
		for user, want := range map[string]bool{"": true, "bob": true, "alice": mayForge} {
			err := c.send(addressed, "q", &goamqp.Message{Properties: &goamqp.MessageProperties{UserID: []byte(user)}, Value: "x"})
			if (err == nil) != want || (err != nil && !strings.Contains(err.Error(), "allowUserIdProxy")) {
				t.Errorf("user-id %q at %s: %v", user, listener, err)
			}
		}
	}
}

func TestCheckSaysWhoMayConnectAndManage(t *testing.T) {
	t.Parallel()
	policy := defaultVhost(groupOf("app", `"targets": "*"`), groupOf("ops", `"targets": "$management"`))
	const all = `"sources": "*", "targets": "*", `
	tenants := groupOf("tenants", all+`"managementScope": "tenant"`)
	sites := defaultVhost(tenants, groupOf("changers", all+`"allowManagementChanges": true`), groupOf("ops", all+`"managementScope": "network"`))
	const edge = "role: edge\nauthenticatePeer: yes"
	for _, tt := range []struct{ listener, policy, connect, manage string }{
		{edge, defaultVhost(tenants), "as a router", "no site: that needs"},
		{edge + "\nmultiTenant: yes", sites, "as a router", "group 'ops' of vhost '$default'$"},
		{edge, defaultVhost(tenants, groupOf("changers", all+`"allowManagementChanges": true`)), "as a router", "group 'changers' of vhost '$default'$"},
		{"port: 1", "", "any client, without a login, from any machine", "no client, but all have read-only access"},
		{"host: 127.0.0.1", "", "from this machine", "root and the router's account, on loopback and without a login (a local proxy"},
		{"host: 127.0.0.1", policy, "if the policy admits it", "group 'ops' of vhost '$default'$"},
		{"console: yes\nwebsockets: no\nmanagers: root", "", "any client, without a login", "no client"},
		{"authenticatePeer: no", "", "from any machine", "root and the router's account"},
		{"host: 127.0.0.1\nproxyProtocolFrom: 127.0.0.2", "", "any client", "no client"},
		{"saslMechanisms: EXTERNAL\nmanagers: CN=alice,O=Example, bob,CN=carol, O=A\\\\, Inc", "", "any user who logs in", `the users 'CN=alice,O=Example', 'bob', 'CN=carol', 'O=A\, Inc'; other`},
		{"authenticatePeer: yes", policy, "if the policy admits it", "group 'ops' of vhost '$default'$"},
		{"role: inter-router", "", "as a router, only root", "every router"},
		{"role: inter-router\nauthenticatePeer: no", policy, "as a router, any peer, without a login, from any machine", "every router"},
	} {
		cfg, err := config.Parse("test.conf", config.FormatConf, []byte(section("router", "mode: interior", "id: A")+tt.policy+section("listener", tt.listener)))
		if err != nil {
			t.Fatal(err)
		}
		if got := DescribeAccess(cfg)[0]; !strings.Contains(got.Connect, tt.connect) || !strings.HasPrefix(got.Manage+"$", tt.manage) {
			t.Errorf("%q: %+v, want %q and %q", tt.listener, got, tt.connect, tt.manage)
		}
	}
}
