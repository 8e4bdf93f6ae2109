package server

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/amqp"
	"qdrouter/config"
	"qdrouter/router"
	"qdrouter/security"
	"qdrouter/tools/tool"
)

// farNetwork is loopback TCP on which every peer seems to be on another machine.
type farNetwork struct{ tcpNetwork }

type farListener struct{ net.Listener }

type farConn struct{ *net.TCPConn }

func (n farNetwork) Listen(address string) (net.Listener, error) {
	ln, err := n.tcpNetwork.Listen(address)
	return farListener{ln}, err
}

func (n farNetwork) Dial(ctx context.Context, address string) (net.Conn, error) {
	return makeFar(n.tcpNetwork.Dial(ctx, address))
}

func (l farListener) Accept() (net.Conn, error) { return makeFar(l.Listener.Accept()) }

func makeFar(nc net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	return farConn{nc.(*net.TCPConn)}, nil
}

func (farConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 1} }

func startFar(t *testing.T, conf string) *testServer {
	t.Helper()
	return startWithOptions(t, conf, Options{Network: farNetwork{}})
}

// usersFileWith writes a users file in which each user's password is "secret", and returns a router section for it.
func usersFileWith(t *testing.T, users ...string) (path, routerSection string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "users")
	for _, user := range users {
		if err := security.AddUser(path, user, "secret"); err != nil {
			t.Fatal(err)
		}
	}
	return path, section("router", "usersFile: "+path)
}

const noLogin = "authenticatePeer: no"

// admission returns why a client cannot begin a session at a listener, or nil.
func (r *testServer) admission(listener string, login goamqp.SASLType) error {
	c, err := r.client(listener, &goamqp.ConnOptions{SASLType: login})
	if err == nil {
		_, err = c.NewSession(r.t.Context(), nil)
	}
	return err
}

// offered returns the SASL mechanisms that the listener at the other end of nc offers.
func offered(t *testing.T, nc net.Conn) string {
	t.Helper()
	defer nc.Close()
	nc.Write(amqp.HeaderSASL[:])
	io.CopyN(io.Discard, nc, int64(len(amqp.HeaderSASL)))
	return strings.Trim(fmt.Sprint(readFrame(t, nc).(*amqp.SASLMechanisms).Mechanisms), "[]")
}

// SEC 4.8
func TestSettingUpAProtectionRequiresIt(t *testing.T) {
	t.Parallel()
	_, users := usersFileWith(t, "app")
	_, _, profile := tlsFiles(t)
	for _, tt := range []struct{ others, attributes, refusal string }{
		{"", "", ""},
		{users, "", "authenticatePeer: no"},
		{section("router", "saslConfigDir: "+saslDirWithAlice(t)), "", "authenticatePeer: no"},
		{section("router", "usersFile: /missing"), "", "authenticatePeer: no"},
		{users, "saslMechanisms: SCRAM-SHA-256", "authenticatePeer: no"},
		{users, "role: broker", "authenticatePeer: no"},
		{users, "authenticatePeer: no", ""},
		{users, "saslMechanisms: ANONYMOUS PLAIN", ""},
		{corpKey.Section(t, "corp"), "tokenIssuer: corp", "authenticatePeer: no"},
		{profile, "sslProfile: p", "requireSsl: no"},
		{profile, "sslProfile: p\nrequireSsl: no", ""},
		{profile, "sslProfile: p\nrequireSsl: no\nsaslMechanisms: EXTERNAL", "authenticatePeer: no"},
	} {
		r := start(t, tt.others+section("broker")+loopback("x", tt.attributes)+loopback("l", "authenticatePeer: no"))
		if err := r.admission("x", goamqp.SASLTypeAnonymous()); (err == nil) != (tt.refusal == "") {
			t.Errorf("%s%s: ANONYMOUS gets %v, want the refusal %q", tt.others, tt.attributes, err, tt.refusal)
		}
		if tt.refusal == "" {
			if err := r.admission("x", nil); err != nil {
				t.Errorf("%s%s: a client without SASL gets %v", tt.others, tt.attributes, err)
			}
			continue
		}
		r.awaitLog(tt.refusal)
		nc := r.dialTo("x")
		nc.Write(amqp.HeaderAMQP[:])
		if answer, _ := io.ReadAll(nc); !bytes.Contains(answer, []byte(tt.refusal)) {
			t.Errorf("%s%s: a client without SASL gets %q, want a close with %q", tt.others, tt.attributes, answer, tt.refusal)
		}
		attribute, _, _ := strings.Cut(tt.refusal, ":")
		if got := r.manage("read --type listener --name x"); !strings.Contains(got, `"`+attribute+`": true`) {
			t.Errorf("%s%s: management shows %s", tt.others, tt.attributes, got)
		}
		hint := map[string]string{"authenticatePeer": "authentication is required; the router offers", "requireSsl": "try amqps://"}[attribute]
		if got := r.tool(tool.Qdstat("test"), "x", "-g"); !strings.Contains(got, hint) {
			t.Errorf("%s%s: qdstat says %s, want %q", tt.others, tt.attributes, got, hint)
		}
	}
}

// SEC 4.8, CFG H8: a login that only passwords imply asks browsers and probes for no certificate.
func TestImpliedLoginAtHTTPListener(t *testing.T) {
	t.Parallel()
	_, users := usersFileWith(t, "app")
	_, _, profile := tlsFiles(t)
	for attribute, want := range map[string]bool{"": true, "authenticatePeer: yes": false, "saslMechanisms: EXTERNAL": false} {
		tc := tlsClient(t, start(t, users+profile+tlsListener("l", "http: yes", attribute)).dialTo("l"), nil)
		fmt.Fprint(tc, "GET /healthz HTTP/1.0\r\n\r\n")
		if answer, _ := io.ReadAll(tc); bytes.Contains(answer, []byte(" 200 ")) != want {
			t.Errorf("%q: a probe without a certificate gets %q", attribute, answer)
		}
	}
}

// SEC 4.8: authenticatePeer: no differs from its absence, also if no login is implied.
func TestExplicitNoIsKept(t *testing.T) {
	t.Parallel()
	const explicit = "authenticatePeer: no"
	conf := listenerL + section("router", "stateDir: "+t.TempDir())
	r := start(t, conf+loopback("x"))
	for _, attribute := range []string{explicit, ""} {
		result, err := r.ReloadFrom(func() (*config.Config, error) { return parse(t, conf+loopback("x", attribute)), nil })
		if exported := r.sections(); err != nil || len(result.Done) != 1 || strings.Contains(exported, explicit) != (attribute != "") {
			t.Errorf("a reload with %q does %q, %v, and the export is\n%s", attribute, result.Done, err, exported)
		}
	}
	r.mustManage("delete --type listener --name x; create --type listener --name x host=127.0.0.1 port=0 authenticatePeer=no")
	if exported := r.restart(conf + loopback("x")).sections(); !strings.Contains(exported, explicit) {
		t.Errorf("the kept change is lost:\n%s", exported)
	}
}

// SEC 4.9
func TestListenerKeepsCredentialsOffTheNetwork(t *testing.T) {
	t.Parallel()
	_, users := usersFileWith(t, "app")
	_, _, profile := tlsFiles(t)
	const scram = "SCRAM-SHA-512 SCRAM-SHA-256 SCRAM-SHA-1"
	conf := users + profile + corpKey.Section(t, "corp") + tlsListener("l", "requireSsl: no", "tokenIssuer: corp") +
		loopback("named", "tokenIssuer: corp", "saslMechanisms: PLAIN XOAUTH2")
	near, far := start(t, conf), startFar(t, conf)
	for name, tt := range map[string]struct {
		nc   net.Conn
		want string
	}{
		"on loopback":    {near.dialTo("l"), scram + " PLAIN OAUTHBEARER XOAUTH2"},
		"with TLS":       {tlsClient(t, far.dialTo("l"), nil), scram + " PLAIN OAUTHBEARER XOAUTH2"},
		"without TLS":    {far.dialTo("l"), scram},
		"saslMechanisms": {far.dialTo("named"), "PLAIN XOAUTH2"},
		"mech_list":      {startFar(t, section("router", "saslConfigDir: "+saslDirWithAlice(t))+listenerL).dialTo("l"), "PLAIN"},
	} {
		if got := offered(t, tt.nc); got != tt.want {
			t.Errorf("%s: offered %q, want %q", name, got, tt.want)
		}
	}
	const hint = "PLAIN and tokens need TLS unless the listener's saslMechanisms lists them"
	eventually(t, "a refusal that names the setting", func() bool {
		return slices.ContainsFunc(far.router.Failures().Recent, func(f router.Failure) bool { return strings.Contains(f.Reason, hint) })
	})
}

// SEC 4.9
func TestAuthenticationServiceGetsNoExposedPassword(t *testing.T) {
	t.Parallel()
	_, _, profile := tlsFiles(t)
	r := startFar(t, profile+section("authServicePlugin", "name: s", "host: 127.0.0.1", "port: "+port(startAuthenticatingRouter(t).Addr("l")))+
		tlsListener("l", "saslPlugin: s")+tlsListener("named", "saslPlugin: s", "saslMechanisms: PLAIN"))
	for listener, want := range map[string]string{"l": "", "named": "PLAIN"} {
		if got := offered(t, tlsClient(t, r.dialTo(listener), nil)); got != want {
			t.Errorf("%s: offered %q, want %q", listener, got, want)
		}
	}
}

// SEC 4.9: the browser sends the password itself, although the console could verify it with SCRAM.
func TestConsoleKeepsCredentialsOffTheNetwork(t *testing.T) {
	t.Parallel()
	_, users := usersFileWith(t, "app")
	r := startFar(t, users+loopback("l", "console: yes", "managers: app")+loopback("named", "console: yes", "managers: app", "saslMechanisms: PLAIN"))
	for listener, allowed := range map[string]bool{"l": false, "named": true} {
		user := r.visit(listener)
		if _, form := user.request("session", ""); !strings.Contains(form, fmt.Sprintf(`"passwords":%t`, allowed)) {
			t.Errorf("%s: the login form has %s", listener, form)
		}
		status, answer := user.request("login", `{"user": "app", "password": "secret"}`)
		if (status == http.StatusOK) != allowed || strings.Contains(answer, "saslMechanisms") == allowed {
			t.Errorf("%s: the login gets %d %s", listener, status, answer)
		}
	}
	r.awaitLog("list PLAIN in the listener's saslMechanisms")
}

// SEC 4.9: a peer that offers only PLAIN cannot undo SCRAM, and the connector does not fall back to ANONYMOUS.
func TestConnectorKeepsCredentialsOffTheNetwork(t *testing.T) {
	t.Parallel()
	peer := start(t, section("router", "saslConfigDir: "+saslDirWithAlice(t))+loopback("l", "authenticatePeer: no"))
	connector := func(attrs ...string) string {
		return section("connector", append(attrs, "host: 127.0.0.1", "port: "+port(peer.Addr("l")), "saslUsername: alice", "saslPassword: pass:secret")...)
	}
	startFar(t, connector()).awaitLog("PLAIN would send credentials across the network without TLS: use TLS, or list the mechanism in the connector's saslMechanisms")
	startFar(t, connector("saslMechanisms: PLAIN")).awaitLog("auth=PLAIN user=alice")

	for attributes, want := range map[string]bool{
		"host: localhost":                     false,
		"host: hub":                           true,
		"host: localhost\nproxy: localhost:1": true,
		"host: hub\nsaslMechanisms: XOAUTH2":  false,
		"host: hub\nsslProfile: p":            false,
	} {
		cfg := parse(t, section("connector", attributes, "saslTokenFile: /missing"))
		if got := fmt.Sprint(connectorWarnings(router.Standalone, cfg.Of("connector")[0], profilesOf(cfg))); strings.Contains(got, "without TLS") != want {
			t.Errorf("%s: the warnings are %s", attributes, got)
		}
	}
}

// SEC 6.12
func TestVhostEnablesThePolicy(t *testing.T) {
	t.Parallel()
	const create = `create --type vhost --name v hostname=v`
	vhost := section("vhost", "name: v", "hostname: v")
	for _, tt := range []struct {
		conf, requests string
		enforced       bool
	}{
		{vhost, "", true},
		{vhost + "policy { enableVhostPolicy: no }", "", false},
		{"policy { enableVhostPolicy: no }", create + ";delete --type vhost --name v", false},
	} {
		r := start(t, listenerL+tt.conf+"\n")
		if tt.requests != "" {
			r.mustManage(tt.requests)
		}
		if err := r.admission("l", nil); (err != nil) != tt.enforced {
			t.Errorf("%s%s: a client of no vhost gets %v", tt.conf, tt.requests, err)
		}
	}
}
