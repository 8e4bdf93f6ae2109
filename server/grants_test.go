package server

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/config"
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
	const stranger, ownAccount = "a stranger", "the own account"
	for _, tt := range []struct {
		listener, policy string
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
		{"role: inter-router", policy, "app", "the policy restricts the user app"},
		{"role: inter-router\nmanagers: app", policy, "app", ""},
		{"role: inter-router", policy, "admin", ""},
		{"role: inter-router", policy, "hub", ""},
		{"role: edge\nmanagers: hub", "", "app", "managers"},
		{"role: edge\nmanagers: hub", policy, "app", ""},
	} {
		r := start(t, section("router", "mode: interior", "id: A")+tt.policy+section("listener", "name: routers", "port: 0", "host: 127.0.0.1", tt.listener))
		o := r.terms.all()[0].options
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

// SEC 10.4: a connection ends if a new one would get other rights, and only then.
func TestAccessFollowsTheFiles(t *testing.T) {
	t.Parallel()
	users := section("router", usersOf(t, "narrowed", "widened", "removed", "demoted", "steady"))
	const orders = `"sources": "orders"`
	r := start(t, users+loginListener("L", "managers: demoted")+
		defaultVhost(groupOf("narrowed", `"sources": "*"`), groupOf("widened", orders), groupOf("removed", orders), groupOf("demoted", orders), groupOf("steady", orders)))
	ended := map[string]<-chan struct{}{}
	for _, user := range []string{"steady", "narrowed", "widened", "removed", "demoted"} { // the oldest connection would be closed first
		_, ended[user] = r.logIn(t, "L", user)
	}
	r.mustReload(users + loginListener("L") + defaultVhost(groupOf("narrowed", orders), groupOf("widened", `"sources": "*"`), groupOf("demoted", orders),
		groupOf("steady", orders+`, "maxConnectionsPerUser": 0, "maxMessagesPerSecond": 5`)))
	hasEnded := func(user string) bool {
		select {
		case <-ended[user]:
			return true
		default:
			return false
		}
	}
	for _, user := range []string{"narrowed", "widened", "removed", "demoted"} {
		eventually(t, "the end of the connection of "+user, func() bool { return hasEnded(user) })
	}
	if n := strings.Count(r.logText(), "reconnects with its present rights"); hasEnded("steady") || n != 4 {
		t.Errorf("%d connections were closed, want 4:\n%s", n, r.logText())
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
	for _, tt := range []struct{ listener, policy, connect, manage string }{
		{"port: 1", "", "any client, without a login, from any machine", "no client, but all may look"},
		{"host: 127.0.0.1", "", "from this machine", "root and the router's account on loopback without a login, and so the clients of a local proxy"},
		{"authenticatePeer: no", "", "from any machine", "root and the router's account"},
		{"host: 127.0.0.1\nproxyProtocolFrom: 127.0.0.2", "", "any client", "no client"},
		{"authenticatePeer: yes\nmanagers: alice, bob", "", "any user who logs in", "the users alice, bob; other clients may look"},
		{"authenticatePeer: yes", policy, "if the policy admits it", "group 'ops' of vhost '$default'; each"},
		{"role: inter-router", "", "as a router, only root", "every router"},
		{"role: inter-router\nauthenticatePeer: no", policy, "as a router, any peer, without a login, from any machine", "every router"},
	} {
		cfg, err := config.Parse("test.conf", config.FormatConf, []byte(section("router", "mode: interior", "id: A")+tt.policy+section("listener", tt.listener)))
		if err != nil {
			t.Fatal(err)
		}
		if got := DescribeAccess(cfg)[0]; !strings.Contains(got.Connect, tt.connect) || !strings.HasPrefix(got.Manage, tt.manage) {
			t.Errorf("%q: %+v, want %q and %q", tt.listener, got, tt.connect, tt.manage)
		}
	}
}
