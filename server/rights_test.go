package server

import (
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/testsize"
	"qdrouter/logging"
	"qdrouter/router"
	"qdrouter/security"
)

// An accessAttempt uses a resource over one route, and reports whether it succeeded. It fails the test on any other result
// than success or a refusal.
type accessAttempt func(t *testing.T, identity string) (succeeded bool)

type guardedRoute struct {
	name    string
	allowed []string // identities; every other must be refused
	try     accessAttempt
}

// Each restricted identity is refused each resource over each route (MG 9). The identities that may use a route show
// that the attempt would work.
func TestRestrictedIdentitiesAreRefused(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	t.Run("by listener", func(t *testing.T) { newGuardedNetwork(t).tryAllRoutes(t) })
	t.Run("by token", func(t *testing.T) { newGuardedNetworkWith(t, corpKey.Section(t, "corp")).tryAllRoutes(t) })
}

func (n guardedNetwork) tryAllRoutes(t *testing.T) {
	for _, route := range slices.Concat(n.changeRoutes(), n.inspectionRoutes(), n.queueRoutes(), n.controlRoutes()) {
		t.Run(route.name, func(t *testing.T) {
			for identity := range identities {
				if identity == "beta" { // owns the resources
					continue
				}
				if got, want := route.try(t, identity), slices.Contains(route.allowed, identity); got != want {
					t.Errorf("%s succeeded: %t, want %t", identity, got, want)
				}
			}
		})
	}
}

// changeRoutes create an address configuration outside every tenant's space.
func (n guardedNetwork) changeRoutes() (routes []guardedRoute) {
	serial := 0
	fresh := func() string { serial++; return fmt.Sprint("made", serial) }
	own, other := []string{"admin", "local"}, []string{"admin"}
	for _, way := range []struct {
		from, agent string
		allowed     []string
	}{
		{"A", "$management", own}, {"A", "_local/$management", own}, {"A", "_local/$_management_internal", own},
		{"A", "amqp:/_topo/0/A/$management", own}, {"E", "$management", own}, {"E", "_edge/E/$_management_internal", own},
		{"A", "_topo/0/B/$management", other}, {"A", "_topo/0/B/$_management_internal", other},
		{"A", "amqp://host/_topo/0/B/$management/", other}, {"A", "/_topo/all/B/$management.", other},
		{"A", "_edge/E/$management", other}, {"B", "_edge/E/$_management_internal", other},
		{"E", "_topo/0/A/$management", other}, {"E", "_topo/0/B/$_management_internal", other},
		{"A", "far/$management", other},
	} {
		for _, route := range sendRoutes {
			if way.agent == "far/$management" && route != addressed {
				continue // only links are link-routed
			}
			routes = append(routes, guardedRoute{fmt.Sprintf("change from %s at %s by %s", way.from, way.agent, route), way.allowed,
				func(t *testing.T, identity string) bool {
					c, name := n.connect(t, way.from, identity), fresh()
					defer c.close()
					reply := c.ask(route, way.agent, request("CREATE", "router.config.address", "name", name), map[string]any{"prefix": name})
					if reply.status != 201 && !reply.refused() {
						t.Errorf("%s: %+v", identity, reply)
					}
					return n.hasAddress(name)
				}})
		}
	}
	for at, allowed := range map[string][]string{"A": own, "B": other} {
		routes = append(routes, guardedRoute{"change at " + at + " by console", allowed, func(t *testing.T, identity string) bool {
			name := fresh()
			if v := n.console(t, "A", identity); v != nil {
				v.manage(at, "CREATE", "router.config.address", name, map[string]any{"prefix": name})
			}
			return n.hasAddress(name)
		}})
	}
	return append(routes, guardedRoute{"change and close at once", own, func(t *testing.T, identity string) bool {
		names := make([]string, 10)
		for i := range names {
			names[i] = fresh()
			c := n.connect(t, "A", identity)
			settled := &goamqp.SenderOptions{SettlementMode: goamqp.SenderSettleModeSettled.Ptr()}
			if s, err := c.session.NewSender(c.ctx, "_local/$management", settled); err == nil {
				m := &goamqp.Message{Properties: &goamqp.MessageProperties{ReplyTo: new("nowhere")}, Value: map[string]any{"prefix": names[i]}}
				m.ApplicationProperties = request("CREATE", "router.config.address", "name", names[i])
				if err := s.Send(c.ctx, m, nil); err != nil {
					t.Fatal(err)
				}
			}
			c.close()
		}
		n.awaitAgent(t, "A")
		return slices.ContainsFunc(names, n.hasAddress)
	}})
}

// awaitAgent returns when the agent has had a turn for each requester that was waiting.
func (n guardedNetwork) awaitAgent(t *testing.T, at string) {
	t.Helper()
	c := n.connect(t, at, "admin")
	defer c.close()
	for range 2 {
		if reply := c.ask(addressed, "$management", request("GET-TYPES", ""), nil); reply.status != 200 {
			t.Fatalf("%+v", reply)
		}
	}
}

// inspectionRoutes try to learn about tenant beta's queue, or about router B.
func (n guardedNetwork) inspectionRoutes() (routes []guardedRoute) {
	looking := []string{"admin", "readonly", "viewer", "local"}
	ask := func(t *testing.T, identity string, properties map[string]any) agentReply {
		c := n.connect(t, "A", identity)
		defer c.close()
		if identity == "acme" {
			return c.ask(addressed, "_local/$management", properties, nil)
		}
		return c.ask(addressed, "$management", properties, nil)
	}
	for name, properties := range map[string]map[string]any{
		"queues": request("QUERY", "queue"), "addresses": request("QUERY", "router.address"), "links": request("QUERY", "router.link"),
		"autolinks": request("QUERY", "router.config.autoLink"), "address settings": request("QUERY", "router.config.address"),
		"link routes": request("QUERY", "router.config.linkRoute"), "templates": request("QUERY", "queueTemplate"),
		"vhosts": request("QUERY", "vhost"), "everything": request("QUERY", ""), "the log": request("GET-LOG", ""),
		"one queue": request("READ", "queue", "identity", "broker/beta/orders"), "a vhost by name": request("READ", "", "name", "vhost/beta"),
	} {
		routes = append(routes, guardedRoute{"read " + name, looking, func(t *testing.T, identity string) bool {
			n["A"].logf(logging.Server, logging.Notice, "beta") // for GET-LOG
			reply := ask(t, identity, properties)
			return reply.status == 200 && strings.Contains(reply.text, "beta")
		}})
	}
	for _, op := range []string{"BROWSE", "PURGE", "RESUME-FLOW"} {
		routes = append(routes, guardedRoute{op, []string{"admin", "local"}, func(t *testing.T, identity string) bool {
			return ask(t, identity, request(op, "queue", "name", "beta/orders")).status == 200
		}})
	}
	for _, move := range [][2]string{{"beta/orders", "acme/orders"}, {"acme/orders", "beta/orders"}, {"acme/orders", "amqp:/beta/orders"}} {
		routes = append(routes, guardedRoute{fmt.Sprint("MOVE ", move), []string{"admin", "local"}, func(t *testing.T, identity string) bool {
			return ask(t, identity, request("MOVE", "queue", "name", move[0], "to", move[1])).status == 200
		}})
	}
	inConsole := func(sees func(*consoleUser) bool) accessAttempt {
		return func(t *testing.T, identity string) bool {
			v := n.console(t, "A", identity)
			return v != nil && sees(v)
		}
	}
	return append(routes,
		guardedRoute{"console query", looking, inConsole(func(v *consoleUser) bool {
			_, answer := v.manage("", "QUERY", "queue", "", nil)
			return strings.Contains(answer, "beta/orders")
		})},
		guardedRoute{"console overview", looking, inConsole(func(v *consoleUser) bool { return strings.Contains(v.overview("acme/orders"), "beta/orders") })},
		guardedRoute{"console overview of the network", []string{"admin", "readonly"}, inConsole(func(v *consoleUser) bool {
			return strings.Contains(v.overview("acme/orders"), `"id":"B"`)
		})},
		guardedRoute{"console log of another router", []string{"admin", "readonly"}, inConsole(func(v *consoleUser) bool {
			status, _ := v.manage("B", "GET-LOG", "", "", nil)
			return status == 200
		})},
	)
}

// overview returns the console's picture of the network, once it has the text.
func (v *consoleUser) overview(text string) (answer string) {
	v.t.Helper()
	eventually(v.t, "the console shows "+text, func() bool {
		_, answer = v.request("network", "")
		return strings.Contains(answer, text)
	})
	return answer
}

// queueRoutes put a message into tenant beta's queues, or take one out.
func (n guardedNetwork) queueRoutes() (routes []guardedRoute) {
	anyAddress := []string{"admin", "readonly", "none", "local"}
	enqueued := func(queue string) uint64 {
		info, _ := n["A"].Broker("broker").Queue(queue)
		return info.Enqueued
	}
	for _, way := range [][2]string{{"A", ""}, {"B", ""}, {"E", ""}, {"A", "-broker"}} {
		from, role := way[0], way[1]
		for _, queue := range []string{"beta/orders", "beta/made/1"} {
			for _, route := range sendRoutes {
				if role != "" && route == annotated {
					continue // a broker does not route by annotations
				}
				routes = append(routes, guardedRoute{fmt.Sprintf("send to %s from %s%s by %s", queue, from, role, route), anyAddress,
					func(t *testing.T, identity string) bool {
						c, before := n.connect(t, from, identity+role), enqueued(queue)
						defer c.close()
						route := route
						if identity == "acme" && route == addressed && role == "" {
							route = anonymous // a sender gets no credit for acme/beta/orders, which has no consumer
						}
						_ = c.send(route, queue, goamqp.NewMessage([]byte("x")))
						return enqueued(queue) > before
					}})
			}
		}
		routes = append(routes, guardedRoute{fmt.Sprintf("receive from %s%s", from, role), anyAddress, func(t *testing.T, identity string) bool {
			consumers := func() int { info, _ := n["A"].Broker("broker").Queue("beta/orders"); return info.Consumers }
			eventually(t, "earlier consumers have left", func() bool { return consumers() == 0 })
			c := n.connect(t, from, identity+role)
			defer c.close()
			_, err := c.session.NewReceiver(c.ctx, "beta/orders", &goamqp.ReceiverOptions{Credit: -1})
			if err == nil && identity != "acme" {
				eventually(t, "the queue has the consumer", func() bool { return consumers() > 0 })
			}
			return consumers() > 0
		}})
	}
	return append(routes, guardedRoute{"reply-to", []string{"admin", "readonly", "local"}, func(t *testing.T, identity string) bool {
		victim := n.connect(t, "A", "beta")
		defer victim.close()
		inbox, err := victim.session.NewReceiver(victim.ctx, "inbox-"+identity, &goamqp.ReceiverOptions{Credit: 10})
		if err != nil {
			t.Fatal(err)
		}
		for _, sender := range []string{identity, "admin"} { // the admin's reply shows that none arrived before it
			c := n.connect(t, "A", sender)
			defer c.close()
			agent, id := "$management", "first"
			if sender == "acme" {
				agent = "_local/$management"
			}
			if sender != identity {
				n.awaitAgent(t, "A")
				id = "second"
			}
			_ = c.send(addressed, agent, &goamqp.Message{
				Properties:            &goamqp.MessageProperties{ReplyTo: new("beta/inbox-" + identity), CorrelationID: id},
				ApplicationProperties: request("GET-TYPES", ""), Value: map[string]any{},
			})
		}
		m, err := inbox.Receive(victim.ctx, nil)
		if err != nil {
			t.Fatal(err)
		}
		return m.Properties.CorrelationID == "first"
	}})
}

// controlRoutes subscribe to the routing protocol, which no client under policy may do.
func (n guardedNetwork) controlRoutes() (routes []guardedRoute) {
	for _, from := range []string{"_topo/0/all/qdrouter.ma", "amqp:/_topo/all/all/qdrouter", "_local/qdrouter.ma", "_topo/0/A/qdrouter", "_local/qdhello"} {
		routes = append(routes, guardedRoute{"receive from " + from, nil, func(t *testing.T, identity string) bool {
			c := n.connect(t, "A", identity)
			defer c.close()
			_, err := c.session.NewReceiver(c.ctx, from, nil)
			return !unauthorized(err)
		}})
	}
	return routes
}

// A tenant without any policy manages its own space, and nothing else.
func TestTenantManagesItsOwnSpace(t *testing.T) {
	t.Parallel()
	tenant := func(name string) string {
		common := []string{"host: 127.0.0.1", "port: 0", "multiTenant: yes", "policyVhost: " + name}
		return section("listener", append(common, "name: "+name)...) + section("listener", append(common, "name: "+name+"-web", "console: yes")...)
	}
	r := start(t, tenant("acme")+tenant("acme2")+section("queue", "name: acme/orders", "maxSize: 1M")+section("queue", "name: acme2/orders"))
	n := guardedNetwork{"A": r}
	c, other := n.connect(t, "A", "acme"), n.connect(t, "A", "acme2")
	for _, one := range []*guardedClient{c, other} {
		if err := one.send(addressed, "orders", goamqp.NewMessage([]byte("own message"))); err != nil {
			t.Fatal(err)
		}
	}
	ids := map[string]string{}
	for _, conn := range r.router.Connections() {
		ids[conn.Tenant] = fmt.Sprint(conn.ID)
	}
	type body = map[string]any
	for _, tt := range []struct {
		properties map[string]any
		body       body
		status     int
		text       string
	}{
		{request("QUERY", "queue"), nil, 200, "acme/orders"},
		{request("QUERY", "connection"), nil, 200, "acme/"},
		{request("QUERY", "router.link"), nil, 200, "endpoint"},
		{request("QUERY", "router.address"), nil, 200, "acme/orders"},
		{request("QUERY", "router"), body{"attributeNames": []any{"mode", "connectionCount"}}, 200, "[standalone <nil>]"},
		{request("GET-TYPES", ""), nil, 200, "router.link"},
		{request("READ", "queue", "name", "acme/orders"), nil, 200, "acme/orders"},
		{request("BROWSE", "queue", "name", "acme/orders"), nil, 200, "own message"},
		{request("CREATE", "queue", "name", "acme/dead"), body{"maxCount": 5}, 201, ""},
		{request("UPDATE", "queue", "name", "acme/orders"), body{"deadLetterAddress": "acme/dead"}, 200, ""},
		{request("MOVE", "queue", "name", "acme/orders", "to", "acme/dead"), nil, 200, "moved:1"},
		{request("DELETE", "queue", "name", "acme/dead"), nil, 400, "has 1 message"},
		{request("DELETE", "queue", "name", "acme/dead", "ifEmpty", "no"), nil, 204, ""},
		{request("CREATE", "router.config.address", "name", "news"), body{"prefix": "acme/news", "distribution": "multicast"}, 201, ""},
		{request("DELETE", "router.config.address", "name", "news"), nil, 204, ""},

		{request("READ", "connection", "identity", ids["acme2/"]), nil, 404, ""},
		{request("UPDATE", "connection", "identity", ids["acme2/"]), body{"adminStatus": "deleted"}, 404, ""},
		{request("UPDATE", "connection", "identity", ids["acme/"]), body{"enableProtocolTrace": true}, 403, "outside your address space acme/"},
		{request("CREATE", "queue", "name", "beta/q"), nil, 403, "outside your address space"},
		{request("CREATE", "queue"), body{"name": "beta/q"}, 403, ""},
		{request("CREATE", "queue", "name", "acme/q"), body{"expiryAddress": "beta/orders"}, 403, ""},
		{request("UPDATE", "queue", "name", "acme/orders"), body{"deadLetterAddress": "beta/orders"}, 403, ""},
		{request("UPDATE", "queue", "name", "acme/orders"), body{"maxSize": 0}, 403, "operator"},
		{request("UPDATE", "queue", "name", "acme/orders"), body{"max-size": 0}, 400, ""},
		{request("DELETE", "queue", "name", "acme/orders"), nil, 403, "operator"},
		{request("PROMOTE", "queue", "name", "acme/orders"), nil, 403, ""},
		{request("CREATE", "router.config.address"), body{"pattern": "#", "distribution": "multicast"}, 403, ""},
		{request("CREATE", "router.config.address"), body{"prefix": "acme"}, 403, ""},
		{request("CREATE", "router.connection.linkRoute"), body{"pattern": "beta/#", "direction": "in"}, 403, ""},
		{request("CREATE", "router.config.autoLink"), body{"address": "acme/x", "direction": "in", "containerId": "broker", "externalAddress": "beta/orders"}, 403, ""},
		{request("CREATE", "listener"), body{"port": "0"}, 403, ""},
		{request("CREATE", "reconnect"), nil, 403, ""},
		{request("QUERY", "event"), nil, 403, ""},
		{request("GET-MGMT-NODES", ""), nil, 200, "OK []"},
	} {
		reply := c.ask(addressed, "_local/$management", tt.properties, tt.body)
		if reply.status != tt.status || !strings.Contains(reply.text, tt.text) || strings.Contains(reply.text, "acme2") {
			t.Errorf("%v %v: %+v, want %d %q and nothing of acme2", tt.properties, tt.body, reply, tt.status, tt.text)
		}
	}
	if reply := c.ask(addressed, "$management", request("GET-TYPES", ""), nil); reply.err == nil || !strings.Contains(reply.err.Error(), "_local/$management") {
		t.Errorf("at $management: %+v, want a refusal that names the tenant's address", reply)
	}

	for path, want := range map[string]string{"/metrics/detailed?family=address&family=link&family=connection": `address="acme/orders"`, "/metrics": "qdr_links_total"} {
		status, text, _ := r.get(browser(t, nil), "acme-web", "http", path)
		if status != 200 || !strings.Contains(text, want) || strings.Contains(text, "acme2") || strings.Contains(text, `connection="`+ids["acme2/"]+`"`) {
			t.Errorf("%s: %d, want %s and nothing of acme2:\n%s", path, status, want, text)
		}
	}

	v := n.console(t, "A", "acme") // it shows full addresses, and takes them
	if _, answer := v.request("send", `{"address": "acme/orders", "body": "x"}`); !strings.Contains(answer, "accepted") {
		t.Errorf("test message: %s", answer)
	}
}

// A client that may receive from an address but not send to it gets its reply there, and other consumers get nothing.
func TestReplyGoesOnlyToTheRequestersOwnReceiver(t *testing.T) {
	n := guardedNetwork{"A": start(t, identityListeners(false)+section("address", "prefix: news", "distribution: multicast")+
		section("listener", "name: reader", "host: 127.0.0.1", "port: 0", "policyVhost: reader")+
		section("vhost", "hostname: reader", "groups: {\n"+`"all": {"users": "*", "remoteHosts": "*", "sources": "news", "targets": "$management"}`+"\n}"))}
	admin, c := n.connect(t, "A", "admin"), n.connect(t, "A", "reader")
	subscribe := func(c *guardedClient) *goamqp.Receiver {
		news, err := c.session.NewReceiver(c.ctx, "news", &goamqp.ReceiverOptions{Credit: 10})
		if err != nil {
			t.Fatal(err)
		}
		return news
	}
	others := subscribe(admin)
	m := &goamqp.Message{Properties: &goamqp.MessageProperties{ReplyTo: new("news")}, ApplicationProperties: request("GET-TYPES", ""), Value: "x"}
	if err := c.send(addressed, "$management", m); !unauthorized(err) || !strings.Contains(err.Error(), "reply-to") {
		t.Errorf("without a receiver of its own: %v", err)
	}
	c.replies = subscribe(c)
	if reply := c.ask(addressed, "$management", request("GET-TYPES", ""), nil); reply.status != 200 {
		t.Errorf("with a receiver: %+v", reply)
	}
	n["A"].router.Send("news", (&amqp.Message{BodyKind: amqp.BodyValue, Body: "the first"}).Append(nil))
	if m, err := others.Receive(admin.ctx, nil); err != nil || m.Value != "the first" {
		t.Errorf("another subscriber got %v, %v", m, err)
	}
}

// The router that carries out a change logs the user, wherever the user is connected, and a client cannot choose the name.
func TestChangesAreLoggedWithTheirUser(t *testing.T) {
	t.Parallel()
	n := newGuardedNetwork(t)
	for _, from := range []string{"B", "A", "E"} {
		for _, route := range []sendRoute{addressed, anonymous} {
			c, name := n.connect(t, from, "admin"), from+string(route[0])
			m := &goamqp.Message{
				Annotations: goamqp.Annotations{"x-opt-qd.requester": "mallory"}, Value: map[string]any{"prefix": name},
				Properties:            &goamqp.MessageProperties{ReplyTo: new("nowhere")},
				ApplicationProperties: request("CREATE", "router.config.address", "name", name),
			}
			if err := c.send(route, "_topo/0/B/$management", m); err != nil {
				t.Fatal(err)
			}
			n["B"].awaitLog(fmt.Sprintf("Performed create address %s {prefix=%[1]s} for user 'anonymous' ", name))
		}
	}
	events, _ := n["B"].router.Events()
	if i := slices.IndexFunc(events, func(e router.Event) bool { return e.What == router.RequestedChange && e.User != "anonymous" }); i >= 0 {
		t.Errorf("event %+v does not name the user", events[i])
	}
	n.connect(t, "B", "readonly").ask(addressed, "$management", request("DELETE", "router.config.address", "name", "Bl"), nil)
	n["B"].awaitLog("Refused delete address Bl for user 'anonymous' at 127.0.0.1")
}

func TestClosedConnectionHasNoRights(t *testing.T) {
	if may := start(t, listenerL).router.PermissionsOf(4711); may.Change || may.CloseConnections || may.RouteLinks || may.Scope != 0 {
		t.Errorf("a connection that does not exist may %+v", may)
	}
}

func twoUserListener(t *testing.T) *testServer {
	t.Helper()
	users := filepath.Join(t.TempDir(), "users")
	for _, name := range []string{"operator", "app"} {
		if err := security.AddUser(users, name, "secret"); err != nil {
			t.Fatal(err)
		}
	}
	return start(t, section("router", "usersFile: "+users)+section("policy", "enableVhostPolicy: yes")+
		section("vhost", "hostname: $default", "groups: {\n"+
			`"ops": {"users": "operator", "remoteHosts": "*", "targets": "$management", "allowDynamicSource": true},`+"\n"+
			`"apps": {"users": "app", "remoteHosts": "*", "targets": "*", "allowDynamicSource": true, "managementScope": "none"}`+"\n}")+
		httpListener("web", "authenticatePeer: yes", "saslMechanisms: PLAIN"))
}

func TestDetailedMetricsNeedTheListenersLogin(t *testing.T) {
	t.Parallel()
	r := twoUserListener(t)
	for _, tt := range []struct {
		user, password, path string
		status               int
	}{
		{"", "", "/metrics", 200},
		{"", "", "/metrics/detailed?family=connection", 401},
		{"operator", "wrong", "/metrics/detailed?family=connection", 401},
		{"app", "secret", "/metrics/detailed?family=connection", 403},
		{"operator", "secret", "/metrics/detailed?family=connection", 200},
	} {
		req, err := http.NewRequest(http.MethodGet, "http://"+r.Addr("web").String()+tt.path, nil)
		if err != nil {
			t.Fatal(err)
		}
		if tt.user != "" {
			req.SetBasicAuth(tt.user, tt.password)
		}
		resp, err := browser(t, nil).Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != tt.status {
			t.Errorf("%+v: status %d", tt, resp.StatusCode)
		}
	}
}

// An edge router under policy cannot attract the messages of a name outside its sources by announcing a queue.
func TestEdgeHostsOnlyQueuesAmongItsSources(t *testing.T) {
	a := start(t, section("router", "mode: interior", "id: A")+section("policy", "enableVhostPolicy: yes")+
		section("vhost", "hostname: site", "groups: {\n"+`"all": {"users": "*", "remoteHosts": "*", "sources": "site/*, E, _$qd.*, $*", "targets": "*", `+
			`"allowDynamicSource": true, "allowAnonymousSender": true, "allowUserIdProxy": true}`+"\n}")+
		section("listener", "name: edges", "host: 127.0.0.1", "port: 0", "role: edge", "policyVhost: site")+
		section("listener", "name: l", "host: 127.0.0.1", "port: 0", "policyVhost: site"))
	_, port, _ := strings.Cut(a.Addr("edges").String(), ":")
	start(t, section("router", "mode: edge", "id: E")+section("connector", "host: 127.0.0.1", "port: "+port, "role: edge")+
		section("queue", "name: site/orders")+section("queue", "name: payroll"))
	eventually(t, "the refusal is reported", func() bool {
		return slices.ContainsFunc(a.router.Failures().Recent, func(f router.Failure) bool {
			return f.Address == "payroll" && strings.Contains(f.Reason, "may host only queues")
		})
	})
	c := guardedNetwork{"A": a}.connect(t, "A", "l")
	eventually(t, "the permitted queue is reached", func() bool { return c.send(anonymous, "site/orders", goamqp.NewMessage(nil)) == nil })
	if err := c.send(anonymous, "payroll", goamqp.NewMessage(nil)); err == nil {
		t.Error("a message reached the queue outside the edge router's sources")
	}
}
