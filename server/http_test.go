package server

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	goamqp "github.com/Azure/go-amqp"
	"github.com/coder/websocket"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"qdrouter/amqp"
	"qdrouter/security/certs/testca"
)

func httpListener(name string, attrs ...string) string {
	return section("listener", append([]string{"host: 127.0.0.1", "port: 0", "http: yes", "name: " + name}, attrs...)...)
}

// browser returns an HTTP client that presents the given certificate, if it is not nil.
func browser(t *testing.T, who *testca.Pair) *http.Client {
	config := &tls.Config{InsecureSkipVerify: true}
	if who != nil {
		config.Certificates = []tls.Certificate{who.TLS()}
	}
	transport := &http.Transport{TLSClientConfig: config}
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport, Timeout: testTimeout}
}

// get returns the status, body and header of a page.
func (r *testServer) get(c *http.Client, listener, scheme, path string) (int, string, http.Header) {
	r.t.Helper()
	resp, err := c.Get(scheme + "://" + r.Addr(listener).String() + path)
	if err != nil {
		return 0, err.Error(), nil
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		r.t.Error(err)
	}
	return resp.StatusCode, string(body), resp.Header
}

// CFG H2, H3, H10, WEB 2.1: probes and statistics need no user, and can be switched off.
func TestPages(t *testing.T) {
	r := start(t, httpListener("all", "authenticatePeer: yes")+httpListener("none", "healthz: no", "metrics: no", "httpRootDir: disabled"))
	c := browser(t, nil)
	for _, tt := range []struct {
		listener, path string
		status         int
		body           string // a prefix of the body
	}{
		{"all", "/healthz", 200, "OK\n"},
		{"all", "/healthz/below", 200, "OK\n"},
		{"all", "/readyz", 200, "OK\n"},
		{"all", "/metrics", 200, "# HELP qdr_connections_total "},
		{"all", "/", 404, "404: / not found; available pages: /healthz, /readyz, /metrics\n"},
		{"none", "/healthz", 404, "404: /healthz not found\n"},
		{"none", "/metrics", 404, "404: /metrics not found\n"},
	} {
		status, body, header := r.get(c, tt.listener, "http", tt.path)
		if status != tt.status || !strings.HasPrefix(body, tt.body) || header.Get("Server") != "qpid-dispatch-router" {
			t.Errorf("%s of %s: %d %.80q by %q, want %d %q", tt.path, tt.listener, status, body, header.Get("Server"), tt.status, tt.body)
		}
	}
}

// WEB 2.2: the metrics have the names, types and order of the specification's table, on which dashboards rely.
func TestMetrics(t *testing.T) {
	spec, err := os.ReadFile("../docs/spec/web.md")
	if err != nil {
		t.Fatal(err)
	}
	r := start(t, listenerL+httpListener("web")+section("autoLink", "address: a", "direction: in")+section("linkRoute", "prefix: b", "direction: in"))
	open(t, r.dialTo("l"))
	r.awaitNewestConnection("test")
	status, body, header := r.get(browser(t, nil), "web", "http", "/metrics")
	if status != 200 || !strings.HasPrefix(header.Get("Content-Type"), "text/plain; version=0.0.4") {
		t.Fatalf("%d, %s", status, header)
	}
	parser := expfmt.NewTextParser(model.LegacyValidation)
	if families, err := parser.TextToMetricFamilies(strings.NewReader(body)); err != nil || len(families) != strings.Count(body, "# TYPE ") {
		t.Errorf("a scraper reads %d metrics: %v", len(families), err)
	}
	rest := body
	rows := regexp.MustCompile(`(?m)^\| (qdr_\w+) \| (\w+) \|`).FindAllStringSubmatch(string(spec), -1)
	if len(rows) != 22 {
		t.Fatalf("%d rows in the specification", len(rows))
	}
	for _, row := range rows {
		value := map[string]string{"qdr_connections_total": "1", "qdr_link_routes_total": "1", "qdr_auto_links_total": "1", "qdr_addresses_total": `\d+`}[row[1]]
		if value == "" {
			value = "0"
		}
		m := regexp.MustCompile(fmt.Sprintf(`^# HELP %[1]s .+\n# TYPE %[1]s %[2]s\n%[1]s %[3]s\n`, row[1], row[2], value)).FindString(rest)
		if m == "" {
			t.Fatalf("want %s, a %s, of %s, got %.200q", row[1], row[2], value, rest)
		}
		rest = rest[len(m):]
	}
	for _, more := range []string{"\ngo_goroutines ", "\nqdr_build_info{version=\"test\"} 1\n", "\nqdr_refusals_total{what=\"link\"} 0\n"} {
		if !strings.Contains(rest, more) {
			t.Errorf("%q is missing after the 22 metrics of the specification: %.500q", more, rest)
		}
	}
	if status, again, _ := r.get(browser(t, nil), "web", "http", "/metrics"); status != 200 || strings.Count(again, "# TYPE qdr_") != strings.Count(body, "# TYPE qdr_") {
		t.Errorf("the next scrape: %d", status)
	}
}

// Message outcomes are reported per address and, on request, per link and connection.
func TestMetricsInDetail(t *testing.T) {
	r := start(t, listenerL+httpListener("web"))
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	s := r.session(ctx, t)
	receiver, err := s.NewReceiver(ctx, "a", nil)
	if err != nil {
		t.Fatal(err)
	}
	sender, err := s.NewSender(ctx, "a", nil)
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		receipt, err := sender.SendWithReceipt(ctx, goamqp.NewMessage([]byte("x")), nil)
		if err != nil {
			t.Fatal(err)
		}
		m, err := receiver.Receive(ctx, nil)
		if err != nil {
			t.Fatal(err)
		}
		if err := receiver.RejectMessage(ctx, m, nil); err != nil {
			t.Fatal(err)
		}
		if _, err := receipt.Wait(ctx); err != nil {
			t.Fatal(err)
		}
	}
	c := browser(t, nil)
	for _, tt := range []struct {
		path   string
		status int
		want   []string // patterns of lines
	}{
		{"/metrics", 200, []string{`qdr_address_outcomes_total{address="a",outcome="rejected"} 3`, `qdr_address_outcomes_total{address="a",outcome="accepted"} 0`}},
		{"/metrics/detailed", 400, []string{`.*address, connection, link.*`}},
		{"/metrics/detailed?family=links", 400, nil},
		{"/metrics/detailed?family=link&family=connection", 200, []string{
			`qdr_link_deliveries_total{link="\d+",connection="\d+",container=".+",address="a",direction="out"} 3`,
			`qdr_connection_sent_total{.*} 3`, `qdr_connection_links{.*} 2`,
		}},
		{"/metrics/detailed?family=address", 200, []string{`qdr_address_consumers{address="a"} 1`}},
	} {
		status, body, _ := r.get(c, "web", "http", tt.path)
		if status != tt.status {
			t.Errorf("%s: status %d, want %d", tt.path, status, tt.status)
		}
		for _, line := range tt.want {
			if !regexp.MustCompile(`(?m)^` + line + `$`).MatchString(body) {
				t.Errorf("%s: no line %s in %.2000s", tt.path, line, body)
			}
		}
	}
}

// Every metric that the Grafana dashboard uses exists.
func TestGrafanaBoard(t *testing.T) {
	t.Parallel()
	board, err := os.ReadFile("../packaging/grafana/qdrouter.json")
	if err != nil {
		t.Fatal(err)
	}
	body := strings.Join(scrapeEveryMetric(t), "")
	names := regexp.MustCompile(`\b(qdr|process|go)_\w+`).FindAllString(string(board), -1)
	if len(names) < 20 {
		t.Fatalf("the dashboard uses %d metrics, want at least 20", len(names))
	}
	for _, name := range names {
		if !regexp.MustCompile(`(?m)^` + name + `[ {]`).MatchString(body) {
			t.Errorf("the dashboard's metric %s does not exist", name)
		}
	}
}

// CFG H6: only files below the root are served.
func TestFiles(t *testing.T) {
	dir := t.TempDir()
	root := filepath.Join(dir, "root")
	write := func(name, text string) {
		t.Helper()
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	write("secret", "secret")
	r := start(t, httpListener("web", "httpRootDir: "+root))
	c := browser(t, nil)
	if status, _, _ := r.get(c, "web", "http", "/"); status != 404 { // a missing root does not prevent the start (WEB 1.4)
		t.Errorf("status %d without a root", status)
	}
	write("root/index.html", "<p>hello")
	write("root/data/countries.json", "{}")
	write("root/font.woff2", "w")
	write("root/what", "w")
	if err := os.Symlink("../secret", filepath.Join(root, "link")); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mkfifo(filepath.Join(root, "pipe"), 0o644); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		path   string
		status int
		what   string // the content type
	}{
		{"/", 200, "text/html; charset=utf-8"},
		{"/data/countries.json", 200, "application/json"},
		{"/font.woff2", 200, "font/woff2"},
		{"/what", 200, "application/octet-stream"},
		{"/data", 404, "text/plain; charset=utf-8"},
		{"/data/", 404, "text/plain; charset=utf-8"},
		{"/link", 404, "text/plain; charset=utf-8"},
		{"/pipe", 404, "text/plain; charset=utf-8"},
		{"/..%2fsecret", 404, "text/plain; charset=utf-8"},
		{"/%2e%2e/secret", 404, "text/plain; charset=utf-8"},
		{"//" + dir + "/secret", 404, "text/plain; charset=utf-8"},
	} {
		if status, body, header := r.get(c, "web", "http", tt.path); status != tt.status || header.Get("Content-Type") != tt.what || strings.Contains(body, "secret\n") {
			t.Errorf("%s: %d %q, want %d %s", tt.path, status, header.Get("Content-Type"), tt.status, tt.what)
		}
	}
	_, _, header := r.get(c, "web", "http", "/")
	req, _ := http.NewRequest("GET", "http://"+r.Addr("web").String()+"/", nil)
	req.Header.Set("If-None-Match", header.Get("ETag"))
	if resp, err := c.Do(req); err != nil || resp.StatusCode != http.StatusNotModified || resp.Header.Get("Cache-Control") != "no-store" {
		t.Errorf("unchanged: %+v, %v", resp, err)
	}
}

// WEB 1.6 to 1.9, CFG H8: the protocols and clients that a listener accepts.
func TestHTTPS(t *testing.T) {
	ca, _, profile := tlsFiles(t)
	alice, mallory := ca.For(t, "alice"), testca.New(t, "mallory")
	r := start(t, profile+httpListener("plain")+httpListener("both", "sslProfile: p", "requireSsl: no")+httpListener("https", "sslProfile: p")+
		httpListener("known", "sslProfile: p", "authenticatePeer: yes", "saslMechanisms: EXTERNAL"))
	for _, tt := range []struct {
		listener, scheme string
		who              *testca.Pair
		status           int // 0 for an error
	}{
		{"plain", "http", nil, 200},
		{"plain", "https", nil, 0},
		{"both", "http", nil, 200},
		{"both", "https", nil, 200},
		{"https", "http", nil, 403},
		{"https", "https", nil, 200},
		{"known", "https", nil, 0},
		{"known", "https", &mallory, 0},
		{"known", "https", &alice, 200},
	} {
		if status, body, _ := r.get(browser(t, tt.who), tt.listener, tt.scheme, "/healthz"); status != tt.status {
			t.Errorf("%s of %s: %d %s, want %d", tt.scheme, tt.listener, status, body, tt.status)
		}
	}
	eventually(t, "two refused for their certificates", func() bool {
		st := r.listenerNamed("known").info()
		return st.Refused == 2 && strings.Contains(st.LastError, "certificate")
	})

	// Over TLS, the certificate's user is the AMQP user (WEB 1.9, 1.10).
	nc := r.websocket(browser(t, &alice), "known", "wss")
	nc.Write(amqp.AppendFrame(amqp.HeaderSASL[:], amqp.FrameSASL, 0, &amqp.SASLInit{Mechanism: "EXTERNAL", InitialResponse: amqp.Some([]byte{})}))
	io.ReadFull(nc, make([]byte, 8))
	readSASL(t, nc)
	readSASL(t, nc)
	open(t, nc)
	if got := r.awaitNewestConnection("test"); got.User != "CN=alice" || got.SASL != "EXTERNAL" || !got.Encrypted || got.SSLProto != "TLSv1.3" || !strings.HasPrefix(got.Host, "127.0.0.1:") {
		t.Errorf("connection %+v", got)
	}
}

func (r *testServer) listenerNamed(name string) *listener {
	r.t.Helper()
	for l := range r.listeners.All() {
		if l.name == name {
			return l
		}
	}
	r.t.Fatalf("no listener %s", name)
	return nil
}

// dialWebsocket opens a WebSocket with an independent client.
func (r *testServer) dialWebsocket(c *http.Client, listener, scheme string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	r.t.Cleanup(cancel)
	ws, _, err := websocket.Dial(ctx, scheme+"://"+r.Addr(listener).String()+"/any?path", &websocket.DialOptions{
		HTTPClient: c, Subprotocols: []string{"soap", "binary", "amqp"}, CompressionMode: websocket.CompressionContextTakeover,
	})
	if err != nil {
		return nil, err
	}
	if got := ws.Subprotocol(); got != "binary" { // WEB 3.1
		r.t.Errorf("sub-protocol %q", got)
	}
	r.t.Cleanup(func() { ws.CloseNow() })
	return websocket.NetConn(ctx, ws, websocket.MessageBinary), nil
}

func (r *testServer) websocket(c *http.Client, listener, scheme string) net.Conn {
	r.t.Helper()
	nc, err := r.dialWebsocket(c, listener, scheme)
	if err != nil {
		r.t.Fatal(err)
	}
	return nc
}

// websocketClient is like client, but over a WebSocket.
func (r *testServer) websocketClient(listener string, o *goamqp.ConnOptions) (*goamqp.Conn, error) {
	r.t.Helper()
	nc, err := r.dialWebsocket(browser(r.t, nil), listener, "ws")
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	return goamqp.NewConn(ctx, nc, o)
}

// CFG H7, WEB 3: messages of any size cross a WebSocket in both directions, and the router sends a close.
func TestMessageOverWebsocket(t *testing.T) {
	t.Parallel()
	_, _, profile := tlsFiles(t)
	r := start(t, profile+httpListener("web", "sslProfile: p", "requireSsl: no", "saslMechanisms: ANONYMOUS"))
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	session := func(scheme string) *goamqp.Session {
		t.Helper()
		conn, err := goamqp.NewConn(ctx, r.websocket(browser(t, nil), "web", scheme), &goamqp.ConnOptions{SASLType: goamqp.SASLTypeAnonymous()})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		s, err := conn.NewSession(ctx, nil)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	sendThrough(ctx, t, session("ws"), session("wss"))
	r.awaitLog("SERVER (debug) upgraded HTTP connection from 127.0.0.1 to AMQPWS")
}

// A refused WebSocket upgrade gives the reason.
func TestNoWebsocket(t *testing.T) {
	r := start(t, httpListener("web")+httpListener("off", "websockets: no")+httpListener("closed", "authenticatePeer: yes"))
	for _, tt := range []struct {
		name, listener, header string
		status                 int
		body                   string
	}{
		{"no sub-protocol", "web", "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: MTIzNDU2Nzg5MDEyMzQ1Ng==", 400, "a websocket needs the sub-protocol amqp (or binary)"},
		{"another", "web", "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: MTIzNDU2Nzg5MDEyMzQ1Ng==\r\nSec-WebSocket-Protocol: http", 400, "a websocket needs the sub-protocol amqp (or binary)"},
		{"no key", "web", "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: amqp", 400, "invalid websocket upgrade request"},
		{"an old version", "web", "Sec-WebSocket-Version: 8\r\nSec-WebSocket-Key: MTIzNDU2Nzg5MDEyMzQ1Ng==", 426, "unsupported websocket version: use version 13"},
		{"switched off", "off", "Sec-WebSocket-Version: 13", 403, "AMQP over websockets is disabled on this listener: websockets is no"},
		{"no client can log in", "closed", "Sec-WebSocket-Version: 13", 403, "AMQP over websockets is disabled on this listener: authentication is required, but no mechanism can be offered: "},
	} {
		nc := r.dialTo(tt.listener)
		fmt.Fprintf(nc, "GET / HTTP/1.1\r\nHost: x\r\nConnection: keep-alive, Upgrade\r\nUpgrade: websocket\r\n%s\r\n\r\n", tt.header)
		got := make([]byte, 4096)
		n, err := nc.Read(got)
		if answer := string(got[:n]); !strings.HasPrefix(answer, fmt.Sprintf("HTTP/1.1 %d ", tt.status)) || !strings.Contains(answer, "\r\n\r\n"+tt.body) {
			t.Errorf("%s: %q, %v, want %d %s", tt.name, answer, err, tt.status, tt.body)
		}
	}
}

// CFG H1: a plain AMQP client of an HTTP listener is refused at once.
func TestAMQPToHTTP(t *testing.T) {
	r := start(t, httpListener("web"))
	nc := r.dialTo("web")
	nc.Write(amqp.HeaderAMQP[:])
	answer, err := io.ReadAll(nc)
	if !bytes.HasPrefix(answer, []byte("HTTP/1.1 403 Forbidden\r\n")) || err != nil {
		t.Errorf("answer %q, %v", answer, err)
	}
	r.awaitLog("failed: amqp:connection:policy-error this listener is for HTTP: connect with AMQP over a websocket, or use an AMQP listener")
}

// WEB 3.7: silent clients do not delay the shutdown, whether before HTTP, after the upgrade or after the close. WEB 1.3: deleting a
// listener disconnects its waiting HTTP clients and keeps its WebSockets.
func TestHTTPShutdown(t *testing.T) {
	r := start(t, httpListener("web")+httpListener("other"))
	silent, upgraded, opened := r.dialTo("web"), r.dialTo("web"), r.dialTo("web")
	for _, nc := range []net.Conn{upgraded, opened} {
		fmt.Fprint(nc, "GET / HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"+
			"Sec-WebSocket-Key: MTIzNDU2Nzg5MDEyMzQ1Ng==\r\nSec-WebSocket-Protocol: amqp\r\n\r\n")
		if n, err := nc.Read(make([]byte, 4096)); err != nil {
			t.Fatal(n, err)
		}
	}
	hello := amqp.AppendFrame(amqp.HeaderAMQP[:], amqp.FrameAMQP, 0, &amqp.Open{ContainerID: "test"})
	opened.Write(append([]byte{0x82, 0x80 | byte(len(hello)), 0, 0, 0, 0}, hello...))
	r.awaitNewestConnection("test")

	waiting := r.dialTo("web")
	fmt.Fprint(waiting, "GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n")
	if _, err := io.ReadFull(waiting, make([]byte, len("HTTP/1.1 200 OK"))); err != nil {
		t.Fatal(err)
	}
	if err := r.DeleteListener(r.listenerNamed("web").identity); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadAll(waiting); err != nil {
		t.Errorf("an idle HTTP client was not disconnected: %v", err)
	}
	if got := r.router.Connections(); len(got) != 1 {
		t.Errorf("%d connections, want that of the websocket", len(got))
	}
	begun := time.Now()
	r.shutDown()
	t.Logf("ended after %v", time.Since(begun))
	silent.Close()
}

// /readyz fails while the router cannot serve clients; /healthz is not affected.
func TestReady(t *testing.T) {
	t.Parallel()
	broker := start(t, listenerL)
	interior := start(t, section("router", "mode: interior", "id: I")+section("listener", "host: 127.0.0.1", "port: 0", "name: edges", "role: edge"))
	r := start(t, section("router", "mode: edge", "id: E")+httpListener("web")+
		section("connector", "name: up", "host: 127.0.0.1", fmt.Sprintf("port: %d", numericAddr(interior.Addr("edges")).Port()), "role: edge")+
		section("connector", "name: down", "host: 127.0.0.1", unusedPort(t), "role: edge")+
		section("connector", "name: broker", "host: 127.0.0.1", fmt.Sprintf("port: %d", numericAddr(broker.Addr("l")).Port()), "role: route-container", "required: yes")+
		section("connector", "name: spare", "host: 127.0.0.1", unusedPort(t), "role: route-container"))
	c := browser(t, nil)
	ready := func(want int, text string) {
		t.Helper()
		var status int
		var body string
		eventually(t, fmt.Sprintf("%d %s", want, text), func() bool {
			status, body, _ = r.get(c, "web", "http", "/readyz")
			return status == want && body == text
		})
	}
	ready(200, "OK\n")
	broker.shutDown()
	ready(503, "not ready\nconnector broker is not connected\n")
	interior.shutDown()
	ready(503, "not ready\nconnector broker is not connected\nno connector of role edge is connected\n")
	if status, body, _ := r.get(c, "web", "http", "/healthz"); status != 200 {
		t.Errorf("health %d %s", status, body)
	}
}

// WEB 1.4: a listener with a missing root still serves its other pages, and warns unless no files were wanted.
func TestMissingHTTPRoot(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for root, want := range map[string]string{"disabled": "[]", filepath.Dir(file): "[]", file: "is not a directory", file + "s": "No such file or directory"} {
		if remarks, err := Check(parse(t, httpListener("web", "httpRootDir: "+root))); err != nil || !strings.Contains(fmt.Sprint(remarks), want) {
			t.Errorf("%s: Check says %v, %v, want %q", root, remarks, err, want)
		}
	}
}

// A connector of role edge has no effect on an interior router. It causes a warning, and does not affect readiness.
func TestEdgeConnectorDoesNotAffectInteriorReadiness(t *testing.T) {
	conf := section("router", "mode: interior", "id: I") + httpListener("web") + section("connector", "host: 127.0.0.1", unusedPort(t), "role: edge")
	r := start(t, conf)
	if status, body, _ := r.get(browser(t, nil), "web", "http", "/readyz"); status != 200 {
		t.Errorf("%d %q, want 200", status, body)
	}
	if remarks, err := Check(parse(t, conf)); err != nil || len(remarks) != 1 || !strings.Contains(remarks[0].Error(), "role edge is for routers of mode edge") {
		t.Errorf("Check says %v, %v", remarks, err)
	}
}

// EDGE 5.6: an edge router is not ready if its interior router refuses the links that its clients need, and it reports why.
func TestEdgeIsNotReadyWhenItsLinksAreRefused(t *testing.T) {
	interior := start(t, section("router", "mode: interior", "id: I")+section("policy", "enableVhostPolicy: yes")+
		section("listener", "host: 127.0.0.1", "port: 0", "name: edges", "role: edge")+
		section("vhost", "hostname: $default", "groups: {\n\"all\": {\"users\": \"*\", \"remoteHosts\": \"*\", \"sources\": \"_$qd.*, F\", \"targets\": \"*\", \"allowDynamicSource\": true}\n}"))
	r := start(t, section("router", "mode: edge", "id: E")+httpListener("web")+
		section("connector", "name: up", "host: 127.0.0.1", fmt.Sprintf("port: %d", numericAddr(interior.Addr("edges")).Port()), "role: edge"))
	const want = "not ready\nthe interior router has refused the edge router's link \"E\": amqp:unauthorized-access"
	var body string
	eventually(t, want, func() bool {
		_, body, _ = r.get(browser(t, nil), "web", "http", "/readyz")
		return strings.HasPrefix(body, want)
	})
}

// An interior router whose policy refuses an edge router opens the connection first. That does not count as an uplink.
func TestNotReadyBeforeServed(t *testing.T) {
	p := newPeer(t)
	r := start(t, section("router", "mode: edge", "id: E")+httpListener("web")+section("connector", append(p.attrs(), "role: edge")...))
	p.accept(&amqp.Open{ContainerID: "I"})
	eventually(t, "connected", func() bool { return r.ConnectorStatus(connectorOf(r.Server, 0)).Status == statusSuccess })
	const want = "not ready\nno interior router has attached the edge router's links yet\n"
	if status, body, _ := r.get(browser(t, nil), "web", "http", "/readyz"); status != 503 || body != want {
		t.Errorf("%d %q, want 503 %q", status, body, want)
	}
}

// The example configuration is complete and causes no warnings.
func TestHTTPExample(t *testing.T) {
	text, err := os.ReadFile("../examples/http.conf")
	if err != nil {
		t.Fatal(err)
	}
	if remarks, err := Check(parse(t, string(text))); err != nil || len(remarks) > 0 {
		t.Errorf("%v, %v", err, remarks)
	}
}

// A freezableConn connection stops reading on request.
type freezableConn struct {
	net.Conn
	still chan struct{} // closed to stop reading
	ended chan struct{}
}

func (f *freezableConn) Read(p []byte) (int, error) {
	select {
	case <-f.still:
		<-f.ended
		return 0, io.EOF
	default:
		return f.Conn.Read(p)
	}
}

// A WebSocket client that does not read blocks no other client, and can be closed like any connection.
func TestStalledWebsocketBlocksNoOtherClient(t *testing.T) {
	t.Parallel()
	r := start(t, listenerL+httpListener("web", "saslMechanisms: ANONYMOUS"))
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	session := func(c *goamqp.Conn, err error) *goamqp.Session {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		s, err := c.NewSession(ctx, nil)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	nc := &freezableConn{r.websocket(browser(t, nil), "web", "ws"), make(chan struct{}), make(chan struct{})}
	defer close(nc.ended)
	if _, err := session(goamqp.NewConn(ctx, nc, &goamqp.ConnOptions{ContainerID: "still", SASLType: goamqp.SASLTypeAnonymous()})).
		NewReceiver(ctx, "still", &goamqp.ReceiverOptions{Credit: 1000}); err != nil {
		t.Fatal(err)
	}
	close(nc.still)
	still := r.awaitNewestConnection("still").ID

	clients := session(r.client("l", nil))
	sender, err := clients.NewSender(ctx, "still", nil)
	if err != nil {
		t.Fatal(err)
	}
	for range 100 { // more than the kernel's buffers hold
		if _, err := sender.SendWithReceipt(ctx, goamqp.NewMessage(make([]byte, 100_000)), nil); err != nil {
			t.Fatal(err)
		}
	}
	others, err := clients.NewReceiver(ctx, "moves", nil)
	if err != nil {
		t.Fatal(err)
	}
	to, err := clients.NewSender(ctx, "moves", nil)
	if err != nil {
		t.Fatal(err)
	}
	go to.Send(ctx, goamqp.NewMessage([]byte("x")), nil)
	if m, err := others.Receive(ctx, nil); err != nil || others.AcceptMessage(ctx, m) != nil {
		t.Fatal(err)
	}
	if err := r.router.KillConnection(still, 0); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the connection is gone", func() bool {
		for _, c := range r.router.Connections() {
			if c.ID == still {
				return false
			}
		}
		return true
	})
}
