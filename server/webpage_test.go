package server

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	goamqp "github.com/Azure/go-amqp"
	"github.com/coder/websocket"

	"qdrouter/amqp/sasl"
	"qdrouter/config"
	"qdrouter/security"
	"qdrouter/security/certs/testca"
	"qdrouter/transport"
	"qdrouter/web"
)

const upgradeHeaders = "Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n" +
	"Sec-WebSocket-Protocol: amqp\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n"

// upgradeStatus returns the status of the answer to a WebSocket request with a header line.
func (r *testServer) upgradeStatus(listener, header string) int {
	r.t.Helper()
	nc := r.dialTo(listener)
	defer nc.Close()
	fmt.Fprintf(nc, "GET / HTTP/1.1\r\nHost: localhost\r\n"+upgradeHeaders+"%s\r\n\r\n", header)
	response, err := http.ReadResponse(bufio.NewReader(nc), nil)
	if err != nil {
		return 0
	}
	return response.StatusCode
}

// routerWithUsers returns a router section whose users have the password secret.
func routerWithUsers(t *testing.T, attrs []string, names ...string) string {
	users := filepath.Join(t.TempDir(), "users")
	for _, name := range names {
		must(0, security.AddUser(users, name, "secret"))(t)
	}
	return section("router", append(attrs, "usersFile: "+users)...)
}

// WEB 3.2.
func TestForeignPageNeedsASecretOrItsOriginListed(t *testing.T) {
	t.Parallel()
	ca, _, profile := tlsFiles(t)
	const page = "https://page.example"
	r := start(t, routerWithUsers(t, []string{"mode: interior", "id: A"}, "alice")+profile+
		httpListener("anonymous", "saslMechanisms: ANONYMOUS")+
		httpListener("listed", "saslMechanisms: ANONYMOUS", "allowedOrigins: http://other.example, HTTPS://Page.Example:443/")+
		httpListener("mixed", "authenticatePeer: no")+
		httpListener("certificates", "sslProfile: p", "authenticatePeer: yes", "saslMechanisms: EXTERNAL PLAIN")+
		httpListener("sites", "role: edge", "authenticatePeer: no"))
	alice, certificate := goamqp.SASLTypePlain("alice", "secret"), ca.For(t, "alice")
	for _, c := range []struct {
		listener, origin string
		login            goamqp.SASLType
		certificate      *testca.Pair
		refusal          string
	}{
		{"anonymous", "", goamqp.SASLTypeAnonymous(), nil, ""},
		{"anonymous", page, goamqp.SASLTypeAnonymous(), nil, "403"},
		{"listed", page, goamqp.SASLTypeAnonymous(), nil, ""},
		{"mixed", page, alice, nil, ""},
		{"mixed", page, goamqp.SASLTypeAnonymous(), nil, "allowedOrigins"},
		{"mixed", page, nil, nil, "allowedOrigins"},
		{"certificates", "", goamqp.SASLTypeExternal(""), &certificate, ""},
		{"certificates", page, goamqp.SASLTypeExternal(""), &certificate, "allowedOrigins"},
		{"certificates", page, alice, &certificate, ""},
		{"sites", "", alice, nil, ""},
		{"sites", page, alice, nil, "403"},
	} {
		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		defer cancel()
		scheme := map[bool]string{false: "ws://", true: "wss://"}[c.certificate != nil]
		ws, _, err := websocket.Dial(ctx, scheme+r.Addr(c.listener).String(), &websocket.DialOptions{
			HTTPClient: browser(t, c.certificate), Subprotocols: []string{"amqp"}, HTTPHeader: http.Header{"Origin": {c.origin}}})
		if err == nil {
			defer ws.CloseNow()
			var conn *goamqp.Conn
			if conn, err = goamqp.NewConn(ctx, websocket.NetConn(ctx, ws, websocket.MessageBinary), &goamqp.ConnOptions{SASLType: c.login}); err == nil {
				defer conn.Close()
				if c.refusal != "" { // the refusal follows the router's open
					<-conn.Done()
					err = conn.Err()
				}
			}
		}
		if (err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
			t.Errorf("origin %q at listener %s: %v, want the refusal %q", c.origin, c.listener, err, c.refusal)
		}
	}
	r.awaitLog(`a web page of the origin "https://page.example" may connect only if the listener's allowedOrigins lists that origin`)
}

// A development router takes any password, so a password does not admit a foreign page.
func TestDevelopmentRouterRefusesForeignPages(t *testing.T) {
	r := startWithOptions(t, httpListener("web", "console: yes"), Options{Development: true})
	if status := r.upgradeStatus("web", "Origin: https://page.example"); status != http.StatusForbidden {
		t.Errorf("a WebSocket: status %d, want 403", status)
	}
	if status, answer := r.visit("web").request("login", `{"user": "any", "password": "thing"}`, "Host", "page.example"); status != http.StatusForbidden {
		t.Errorf("the console under a foreign name: %d %s, want 403", status, answer)
	}
}

// SEC 10.1: the socket of a proxy, or of the browser of another server's page, says nothing about the client's account.
func TestRelayedRequestsAreNotTheOwnAccount(t *testing.T) {
	r := start(t, listenerL)
	var asked atomic.Bool
	in := &transport.Incoming{Router: r.router, Limit: testTimeout, Log: routerLog{r.logs},
		Offer:      func(p *security.Peer) sasl.Offer { return r.sasl.Offer(security.ListenerSettings{}, p) },
		OwnAccount: func(net.Conn) bool { return !asked.Swap(true) }}
	site, end := r.newSite(parse(t, httpListener("web", "console: yes", "allowedOrigins: *")).Of("listener")[0], listenerPlan{}, in)
	defer end()
	const (
		login   = "POST /console/api/login HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n%s\r\n\r\n{}"
		upgrade = "GET / HTTP/1.1\r\nHost: localhost\r\n" + upgradeHeaders + "%s\r\n\r\n"
	)
	for _, c := range []struct {
		request, header string
		want            bool
	}{
		{login, "Accept: */*", true},
		{login, "X-Forwarded-For: 192.0.2.1", false},
		{upgrade, "Origin: http://localhost", true},
		{upgrade, "Forwarded: for=192.0.2.1", false},
		{upgrade, "Origin: https://page.example", false},
	} {
		asked.Store(false)
		near, far := net.Pipe()
		served := make(chan struct{})
		site.Take(far, web.Client{Ended: func() { close(served) }, Websocket: func(ws net.Conn) {
			go func() {
				defer close(served)
				in.Serve(ws, nil)
			}()
		}})
		go fmt.Fprintf(near, c.request, c.header)
		response := must(http.ReadResponse(bufio.NewReader(near), nil))(t)
		near.Close()
		if <-served; response.StatusCode > http.StatusOK || asked.Load() != c.want {
			t.Errorf("%.12s with %s: status %d, and the account counts: %v, want %v", c.request, c.header, response.StatusCode, asked.Load(), c.want)
		}
	}
}

func TestSettingsAboutWebPagesAreChecked(t *testing.T) {
	for _, c := range []struct{ attrs, want string }{
		{"allowedOrigins: *", ""},
		{"allowedOrigins: http://[::1]:3000, capacitor://localhost", ""},
		{"allowedOrigins: app.example", "is neither * nor an origin"},
		{"allowedOrigins: https://app.example/page", "is neither * nor an origin"},
		{"allowedOrigins: https://*.example", "is neither * nor an origin"},
		{"allowedOrigins: null", "is neither * nor an origin"},
		{"allowedOrigins: *\nrole: edge", "a web page cannot connect as a router"},
		{"refuseWebPages: yes", "Delete it"},
	} {
		var remarks []config.Warning
		cfg, err := config.Parse("test.conf", config.FormatConf, []byte(section("router", "mode: interior", "id: A")+httpListener("web", c.attrs)))
		if err == nil {
			remarks = cfg.Warnings
		}
		if got := fmt.Sprint(err, remarks); !strings.Contains(got, c.want) || (c.want == "" && got != "<nil> []") {
			t.Errorf("%s: %s, want %q", c.attrs, got, c.want)
		}
	}
}

// WEB 2.8.
func TestWhoGetsMetricsWithNames(t *testing.T) {
	t.Parallel()
	const alice, wrong = "Basic YWxpY2U6c2VjcmV0", "Basic YWxpY2U6d3Jvbmc="
	r := start(t, routerWithUsers(t, []string{"mode: interior", "id: A"}, "alice")+section("queue", "name: payroll", "durable: no")+
		httpListener("login", "authenticatePeer: yes")+httpListener("monitoring", "authenticatePeer: yes", "metrics: yes")+
		httpListener("sites", "role: edge", "authenticatePeer: no")+httpListener("tenants", "multiTenant: yes", "authenticatePeer: no", "metrics: yes")+
		httpListener("local", "authenticatePeer: no")+httpListener("proxied", "authenticatePeer: no", "metrics: yes"))
	for _, c := range []struct {
		listener string
		header   []string
		names    bool
		detailed int
	}{
		{"login", nil, false, 401},
		{"login", []string{"Authorization", wrong}, false, 401},
		{"login", []string{"Authorization", alice}, true, 200},
		{"monitoring", nil, true, 401},
		{"sites", nil, false, 403},
		{"tenants", nil, false, 0},
		{"local", nil, true, 200},
		{"local", []string{"Host", "localhost"}, true, 200},
		{"local", []string{"Host", "page.example"}, false, 403},
		{"proxied", []string{"Host", "router.example"}, true, 200},
	} {
		v := r.visit(c.listener)
		v.base = "http://" + r.Addr(c.listener).String()
		status, text := v.request("/metrics", "", c.header...)
		withheld := strings.Contains(text, "\nqdr_metrics_names_withheld 1\n")
		if status != 200 || !strings.Contains(text, "qdr_connections_total") || strings.Contains(text, "payroll") != c.names || withheld == c.names {
			t.Errorf("%+v: status %d, names %v, withheld %v", c, status, strings.Contains(text, "payroll"), withheld)
		}
		if status, text := v.request("/metrics/detailed?family=address", "", c.header...); c.detailed != 0 && status != c.detailed {
			t.Errorf("%+v: detailed metrics: %d %.100s", c, status, text)
		}
	}
}
