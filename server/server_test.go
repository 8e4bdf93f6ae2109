package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	goamqp "github.com/Azure/go-amqp"
	"go.uber.org/goleak"

	"qdrouter/amqp"
	"qdrouter/config"
	"qdrouter/internal/testkit/rawpeer"
	"qdrouter/logging"
	"qdrouter/tests/freeport"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// testTimeout bounds every wait for an expected event.
const testTimeout = 30 * time.Second

// parse parses the text of a configuration.
func parse(t testing.TB, conf string) *config.Config {
	t.Helper()
	cfg, err := config.Parse("test.conf", config.FormatConf, []byte(conf))
	if err != nil {
		t.Fatal(err)
	}
	return cfg
}

// section writes one section of a configuration; attrs are "key: value" lines.
func section(name string, attrs ...string) string {
	return name + " {\n" + strings.Join(attrs, "\n") + "\n}\n"
}

// memoryLog returns a log registry that writes only to memory.
func memoryLog(t *testing.T) *logging.Registry {
	t.Helper()
	logs := logging.New()
	file := filepath.Join(t.TempDir(), "log")
	trace := "trace+"
	if err := logs.Configure(logging.Default, logging.Settings{OutputFile: &file, Enable: &trace}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { logs.Close() })
	return logs
}

// A testServer server of a test.
type testServer struct {
	*Server
	t    *testing.T
	logs *logging.Registry
	stop context.CancelFunc
	done chan error
}

func start(t *testing.T, conf string) *testServer {
	t.Helper()
	return startWithOptions(t, conf, Options{StateDir: t.TempDir()})
}

func startWithOptions(t *testing.T, conf string, o Options) *testServer {
	t.Helper()
	logs := memoryLog(t)
	o.Version, o.Logs = "test", logs
	srv, err := New(parse(t, conf), o)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	r := &testServer{Server: srv, t: t, logs: logs, stop: cancel, done: make(chan error, 1)}
	go func() {
		r.done <- srv.Run(ctx)
		close(r.done)
	}()
	t.Cleanup(r.shutDown)
	select {
	case <-srv.Ready():
	case err := <-r.done:
		t.Fatalf("the server ended: %v", err)
	}
	return r
}

// shutDown stops the server and waits for it. It may be called again.
func (r *testServer) shutDown() {
	r.t.Helper()
	r.stop()
	select {
	case <-r.done:
	case <-time.After(testTimeout):
		r.t.Error("the server does not stop")
	}
}

// awaitLog waits for a log event with this text.
func (r *testServer) awaitLog(text string) {
	r.t.Helper()
	eventually(r.t, "logged: "+text, func() bool {
		for _, e := range r.logs.Recent(0) {
			if strings.Contains(fmt.Sprintf("%s (%s) %s", e.Module, e.Level, e.Text), text) {
				return true
			}
		}
		return false
	})
}

func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(testTimeout); !ok(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for: %s", what)
		}
	}
}

// dialTo connects to a listener of r.
func (r *testServer) dialTo(listener string) net.Conn {
	r.t.Helper()
	addr := r.Addr(listener)
	if addr == nil {
		r.t.Fatalf("%s does not listen", listener)
	}
	nc, err := net.Dial("tcp", addr.String())
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { nc.Close() })
	if err := nc.SetDeadline(time.Now().Add(testTimeout)); err != nil {
		r.t.Fatal(err)
	}
	return nc
}

// wantEOF checks that nc ends without another byte.
func wantEOF(t *testing.T, nc net.Conn) {
	t.Helper()
	b, err := io.ReadAll(nc)
	var timeout net.Error
	if len(b) > 0 || errors.As(err, &timeout) && timeout.Timeout() {
		t.Errorf("read %q, error %v, want the end", b, err)
	}
}

// client opens an AMQP connection with an independent client.
func (r *testServer) client(listener string, o *goamqp.ConnOptions) (*goamqp.Conn, error) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	c, err := goamqp.Dial(ctx, "amqp://"+r.Addr(listener).String(), o)
	if err == nil {
		r.t.Cleanup(func() { c.Close() })
	}
	return c, err
}

const listenerL = "listener {\n host: 127.0.0.1\n port: 0\n name: l\n}\n"

// CFG A26, L1, L2, G14.
func TestStartLines(t *testing.T) {
	r := start(t, section("router", "id: R1", "workerThreads: 3")+listenerL+
		section("address", "prefix: a", "distribution: closest"))
	for _, text := range []string{
		"SERVER (info) Container Name: R1",
		"ROUTER (info) Router started in Standalone mode",
		"ROUTER (info) Version: test",
		"AGENT (info) Activating management agent on $_management_internal",
		"POLICY (info) Policy configured maxConnections: 65535, policyDir: '',access rules enabled: 'false', use hostname patterns: 'false'",
		"POLICY (info) Policy fallback defaultVhost is defined: '$default'",
		"CONN_MGR (info) Configured Listener: 127.0.0.1:0 proto=any, role=normal",
		fmt.Sprintf("SERVER (notice) Operational, 3 Threads Running (process ID %d)", os.Getpid()),
		fmt.Sprintf("SERVER (notice) Listening on %s (l)", r.Addr("l")),
	} {
		r.awaitLog(text)
	}
	if got := r.router.AddressConfigs(); len(got) != 1 || got[0].Prefix != "a" || got[0].Name != "address/0" {
		t.Errorf("address configurations %+v", got)
	}
	r.shutDown()
	r.awaitLog("SERVER (notice) Shut Down")
}

// CFG A28: peers are sent a close frame.
func TestShutdownClosesConnections(t *testing.T) {
	r := start(t, listenerL)
	nc := r.dialTo("l")
	open(t, nc)
	if o, ok := readFrame(t, nc).(*amqp.Open); !ok || o.ContainerID == "" {
		t.Fatalf("got %+v, want an open", o)
	}
	r.stop()
	c, ok := readFrame(t, nc).(*amqp.Close)
	if !ok || c.Error == nil || c.Error.Condition != amqp.ErrCondConnectionForced {
		t.Errorf("got %+v, want a close with amqp:connection:forced", c)
	}
}

// open sends an AMQP header and an open, and reads the header that answers.
func open(t *testing.T, nc net.Conn) {
	t.Helper()
	b := append([]byte(nil), amqp.HeaderAMQP[:]...)
	b = amqp.AppendFrame(b, amqp.FrameAMQP, 0, &amqp.Open{ContainerID: "test"})
	if _, err := nc.Write(b); err != nil {
		t.Fatal(err)
	}
	var header amqp.ProtocolHeader
	if _, err := io.ReadFull(nc, header[:]); err != nil || header != amqp.HeaderAMQP {
		t.Fatalf("header %q, error %v", header, err)
	}
}

// readFrame reads one frame that is not empty.
func readFrame(t *testing.T, nc net.Conn) amqp.Performative {
	t.Helper()
	for {
		f, err := rawpeer.ReadFrame(nc)
		if err != nil {
			t.Fatal(err)
		}
		if f.Body != nil {
			return f.Body
		}
	}
}

// CFG L3, L4: the first listener of a file without connectors must bind. Any other listener is retried.
func TestRequiredListener(t *testing.T) {
	taken, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	port := taken.Addr().(*net.TCPAddr).Port
	conflict := section("listener", "host: 127.0.0.1", fmt.Sprintf("port: %d", port), "name: c")

	logs := memoryLog(t)
	srv, err := New(parse(t, conflict+listenerL), Options{Logs: logs})
	if err != nil {
		t.Fatal(err)
	}
	if err := srv.Run(t.Context()); !errors.Is(err, errRequiredListener) {
		t.Errorf("conflict on the only listener: %v", err)
	}
	srv, err = New(parse(t, section("connector", unusedPort(t))+conflict), Options{Logs: logs})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	go func() { <-srv.Ready(); cancel() }()
	if err := srv.Run(ctx); err != nil {
		t.Errorf("conflict, with a connector in the file: %v", err)
	}

	r := start(t, listenerL+conflict)
	r.awaitLog(fmt.Sprintf("SERVER (error) Listener error on 127.0.0.1:%d: Address already in use - listen on 127.0.0.1:%d (proton:io)", port, port))
	taken.Close()
	// Creating any listener tries the others again too.
	if err := r.CreateListener(entityOf(t, "listener", map[string]any{"host": "127.0.0.1", "port": "0", "name": "new"})); err != nil {
		t.Fatal(err)
	}
	r.awaitLog(fmt.Sprintf("SERVER (notice) Listening on 127.0.0.1:%d", port))
}

// CFG L7: listeners come and go while the router runs; connections outlive them.
func TestLiveListeners(t *testing.T) {
	r := start(t, listenerL)
	e := entityOf(t, "listener", map[string]any{"host": "127.0.0.1", "port": "0", "name": "live"})
	if err := r.CreateListener(e); err != nil {
		t.Fatal(err)
	}
	c, err := r.client("live", nil)
	if err != nil {
		t.Fatal(err)
	}
	addr := r.Addr("live").String()
	identity, _ := config.Identity(e, nil)
	if err := r.DeleteListener(identity); err != nil {
		t.Fatal(err)
	}
	if nc, err := net.Dial("tcp", addr); err == nil {
		nc.Close()
		t.Error("a deleted listener still takes connections")
	}
	if r.Addr("live") != nil {
		t.Error("a deleted listener has an address")
	}
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	if _, err := c.NewSession(ctx, nil); err != nil {
		t.Errorf("its connection ended with the listener: %v", err)
	}
	if err := r.DeleteListener(identity); err == nil {
		t.Error("it can be deleted twice")
	}
}

// CFG L5: host forms.
func TestHostForms(t *testing.T) {
	if nc, err := net.Listen("tcp6", "[::1]:0"); err != nil {
		t.Skip("no IPv6 here")
	} else {
		nc.Close()
	}
	tests := []struct {
		host, family string
		v4, v6       bool
	}{
		{"", "", true, true},
		{"0.0.0.0", "", true, false},
		{"::", "", false, true},
		{"[::]", "", false, true},
		{"127.0.0.1", "", true, false},
		{"::1", "", false, true},
		{"", "IPv4", true, false},
		{"", "IPv6", false, true},
	}
	for _, tt := range tests {
		t.Run(tt.host+" "+tt.family, func(t *testing.T) {
			sockets, err := listenAll(t.Context(), tt.host, "0", tt.family, false)
			if err != nil {
				t.Fatal(err)
			}
			defer func() {
				for _, ln := range sockets {
					ln.Close()
				}
			}()
			port := numericAddr(sockets[0].Addr()).Port()
			reach := func(ip string) bool {
				nc, err := net.Dial("tcp", net.JoinHostPort(ip, fmt.Sprint(port)))
				if err == nil {
					nc.Close()
				}
				return err == nil
			}
			if v4, v6 := reach("127.0.0.1"), reach("::1"); v4 != tt.v4 || v6 != tt.v6 {
				t.Errorf("IPv4 %v, IPv6 %v, want %v, %v", v4, v6, tt.v4, tt.v6)
			}
		})
	}
	if _, err := listenAll(t.Context(), "127.0.0.1", "0", "IPv6", true); err == nil {
		t.Error("an IPv4 address was bound as IPv6")
	}
	if _, err := listenAll(t.Context(), "unresolvable.invalid", "0", "", true); err == nil {
		t.Error("an unknown host was bound")
	}
}

// CFG 3.2: service names, of which amqp and amqps are always known.
func TestLookupPort(t *testing.T) {
	tests := []struct {
		port string
		want uint16
		ok   bool
	}{
		{"amqp", 5672, true}, {"amqps", 5671, true}, {"0", 0, true}, {"65535", 65535, true},
		{"65536", 0, false}, {"-1", 0, false}, {"no-such-service", 0, false},
	}
	for _, tt := range tests {
		if got, err := lookupPort(tt.port); got != tt.want || (err == nil) != tt.ok {
			t.Errorf("%q: %d, error %v, want %d, success %v", tt.port, got, err, tt.want, tt.ok)
		}
	}
}

// CFG M10, SEC 4.5: a listener whose only mechanism is unsupported does not listen, and logs why. If it is the required listener
// the router does not start, which --check reports.
func TestListenerThatLacksItsMechanism(t *testing.T) {
	const why = "no SASL mechanism can be offered: this version lacks GSSAPI; it has "
	kerberos := section("listener", "host: 127.0.0.1", "port: 0", "name: kerberos", "saslMechanisms: GSSAPI")
	r := start(t, listenerL+kerberos)
	r.awaitLog("SERVER (error) Listener error on 127.0.0.1:0: N" + why[1:])
	if st := r.ListenerStatus("listener/127.0.0.1:0:kerberos"); !strings.HasPrefix(st.LastError, "N"+why[1:]) || r.Addr("kerberos") != nil {
		t.Errorf("it listens on %v, last error %q", r.Addr("kerberos"), st.LastError)
	}
	if remarks, err := Check(parse(t, listenerL+kerberos)); err != nil || !strings.Contains(fmt.Sprint(remarks), "it does not listen: "+why) {
		t.Errorf("Check says %v, %v", remarks, err)
	}
	required := parse(t, kerberos+listenerL)
	_, errCheck := Check(required)
	_, errNew := New(required, Options{Logs: memoryLog(t)})
	for _, err := range []error{errCheck, errNew} {
		if err == nil || !strings.Contains(err.Error(), "test.conf:1: listener: ") || !strings.Contains(err.Error(), why) {
			t.Errorf("where the router needs it: error %v, want %q", err, why)
		}
	}
}

// A listener whose requirements the configuration cannot meet refuses every connection, as in 1.19.
func TestRefusingListener(t *testing.T) {
	r := start(t, listenerL+
		section("listener", "host: 127.0.0.1", "port: 0", "name: tls", "requireSsl: yes")+
		section("listener", "host: 127.0.0.1", "port: 0", "name: auth", "authenticatePeer: yes", "saslMechanisms: EXTERNAL"))
	for name, why := range map[string]string{"tls": "encryption is required", "auth": "authentication is required"} {
		r.awaitLog("Listener " + name + " refuses every connection: " + why)
		if st := r.ListenerStatus("listener/127.0.0.1:0:" + name); !strings.HasPrefix(st.LastError, why) {
			t.Errorf("listener %s: last error %q before the first connection, want %q", name, st.LastError, why)
		}
		nc := r.dialTo(name)
		if _, err := nc.Write(amqp.HeaderAMQP[:]); err != nil {
			t.Fatal(err)
		}
		wantEOF(t, nc)
		if _, err := r.client(name, nil); err == nil {
			t.Errorf("listener %s lets a client in", name)
		}
	}
	if _, err := r.client("l", nil); err != nil {
		t.Errorf("the open listener: %v", err)
	}
}

// CFG P3, P25: maxConnections also applies without vhost policy.
func TestMaxConnections(t *testing.T) {
	r := start(t, listenerL+section("policy", "maxConnections: 1"))
	first, err := r.client("l", nil)
	if err != nil {
		t.Fatal(err)
	}
	nc := r.dialTo("l")
	wantEOF(t, nc)
	r.awaitLog("POLICY (info) DENY Connection '127.0.0.1' based on global connection count. nConnections= 1")
	first.Close()
	eventually(t, "the place is free", func() bool {
		_, _, current := r.limiter.counts()
		return current == 0
	})
	if _, err := r.client("l", nil); err != nil {
		t.Error(err)
	}
	processed, denied, _ := r.limiter.counts()
	if processed != 3 || denied != 1 {
		t.Errorf("processed %d, denied %d, want 3, 1", processed, denied)
	}
}

// saslDirWithAlice creates a saslConfigDir in which alice has the password "secret".
func saslDirWithAlice(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	write := func(name, text string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("users", "alice:secret\n")
	write("qdrouterd.conf", "mech_list: PLAIN ANONYMOUS\ncredentials_file: "+filepath.Join(dir, "users")+"\n")
	return dir
}

// startAuthenticatingRouter starts a router whose listener l requires alice's password.
func startAuthenticatingRouter(t *testing.T) *testServer {
	t.Helper()
	return start(t, section("router", "saslConfigDir: "+saslDirWithAlice(t))+
		section("listener", "host: 127.0.0.1", "port: 0", "name: l", "authenticatePeer: yes"))
}

// connectorOf returns the identity of the i-th connector.
func connectorOf(s *Server, i int) string {
	return slices.Collect(s.connectors.All())[i].identity
}

// CFG M11, M12: a connector sends its password to any peer that offers PLAIN.
func TestConnectorAuthenticates(t *testing.T) {
	broker := startAuthenticatingRouter(t)
	to := numericAddr(broker.Addr("l"))
	connector := func(name, password string) string {
		return section("connector", "host: "+to.Addr().String(), fmt.Sprintf("port: %d", to.Port()),
			"name: "+name, "saslUsername: alice", "saslPassword: "+password)
	}
	t.Setenv("QDROUTER_TEST_PASSWORD", "secret")
	r := start(t, listenerL+connector("good", "env:QDROUTER_TEST_PASSWORD")+connector("bad", "pass:wrong"))
	eventually(t, "the one with the right password is in", func() bool {
		return r.ConnectorStatus(connectorOf(r.Server, 0)).Status == statusSuccess
	})
	broker.awaitLog("auth=PLAIN user=alice")
	r.awaitLog("auth=PLAIN user=alice") // as in 1.19, for qdstat -c
	r.awaitLog(fmt.Sprintf("Connection to %s failed: amqp:unauthorized-access Authentication failed [mech=PLAIN]", to))
	r.awaitLog("CONN_MGR (warning) It is unsafe to provide plain text passwords in the config file")
	eventually(t, "the other one tells why not", func() bool {
		st := r.ConnectorStatus(connectorOf(r.Server, 1))
		return st.Status == statusConnecting && strings.Contains(st.Message, "Authentication failed [mech=PLAIN]") && st.Failures > 0 &&
			st.LastError == "amqp:unauthorized-access: Authentication failed [mech=PLAIN]"
	})
}

// CFG M3, M6, R4: with authenticatePeer a password is needed.
func TestAuthenticatingListener(t *testing.T) {
	r := startAuthenticatingRouter(t)
	if _, err := r.client("l", &goamqp.ConnOptions{SASLType: goamqp.SASLTypePlain("alice", "secret")}); err != nil {
		t.Errorf("the right password: %v", err)
	}
	if _, err := r.client("l", &goamqp.ConnOptions{SASLType: goamqp.SASLTypePlain("alice", "wrong")}); err == nil {
		t.Error("a wrong password got in")
	}
	r.awaitLog("(Failed to authenticate client [mech=PLAIN])")
	if _, err := r.client("l", &goamqp.ConnOptions{SASLType: goamqp.SASLTypeAnonymous()}); err == nil {
		t.Error("ANONYMOUS got in")
	}
	nc := r.dialTo("l")
	if _, err := nc.Write(amqp.HeaderAMQP[:]); err != nil {
		t.Fatal(err)
	}
	wantEOF(t, nc)
	r.awaitLog("amqp:connection:policy-error Client skipped authentication - forbidden")
}

// CFG L13: a silent peer is disconnected without a close frame.
func TestHandshakeTimeout(t *testing.T) {
	t.Parallel()
	r := start(t, section("listener", "host: 127.0.0.1", "port: 0", "name: l", "initialHandshakeTimeoutSeconds: 1"))
	nc := r.dialTo("l")
	wantEOF(t, nc)
	r.awaitLog("ERROR (error) Run Time: Timeout waiting for initial handshake")
}

// A peer that a connector of the test connects to.
type peer struct {
	t  *testing.T
	ln net.Listener
}

func newPeer(t *testing.T) *peer {
	t.Helper()
	ln, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	return &peer{t, ln}
}

// attrs are the address for a connector.
func (p *peer) attrs() []string {
	a := numericAddr(p.ln.Addr())
	return []string{"host: " + a.Addr().String(), fmt.Sprintf("port: %d", a.Port())}
}

// accept accepts a connection, runs SASL ANONYMOUS and exchanges opens. It returns the router's open.
func (p *peer) accept(mine *amqp.Open) (net.Conn, *amqp.Open) {
	p.t.Helper()
	if err := p.ln.(*net.TCPListener).SetDeadline(time.Now().Add(testTimeout)); err != nil {
		p.t.Fatal(err)
	}
	nc, err := p.ln.Accept()
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() { nc.Close() })
	if err := nc.SetDeadline(time.Now().Add(testTimeout)); err != nil {
		p.t.Fatal(err)
	}
	p.header(nc, amqp.HeaderSASL)
	p.send(nc, amqp.FrameSASL, &amqp.SASLMechanisms{Mechanisms: []amqp.Symbol{"EXTERNAL", "ANONYMOUS"}})
	init, ok := readFrame(p.t, nc).(*amqp.SASLInit)
	if !ok || init.Mechanism != "ANONYMOUS" || init.Hostname.Set || !strings.HasPrefix(string(init.InitialResponse.V), "anonymous@") {
		p.t.Errorf("sasl-init %+v (CFG M11)", init)
	}
	p.send(nc, amqp.FrameSASL, &amqp.SASLOutcome{Code: amqp.SASLCodeOK})
	p.header(nc, amqp.HeaderAMQP)
	o, ok := readFrame(p.t, nc).(*amqp.Open)
	if !ok {
		p.t.Fatal("no open from the router")
	}
	p.send(nc, amqp.FrameAMQP, mine)
	return nc, o
}

func (p *peer) header(nc net.Conn, want amqp.ProtocolHeader) {
	p.t.Helper()
	var got amqp.ProtocolHeader
	if _, err := io.ReadFull(nc, got[:]); err != nil || got != want {
		p.t.Fatalf("header %q, error %v, want %q", got, err, want)
	}
	if _, err := nc.Write(want[:]); err != nil {
		p.t.Fatal(err)
	}
}

func (p *peer) send(nc net.Conn, kind uint8, m amqp.Performative) {
	p.t.Helper()
	if _, err := nc.Write(amqp.AppendFrame(nil, kind, 0, m)); err != nil {
		p.t.Fatal(err)
	}
}

// CFG L7, L8, 3.3: a connector connects, reports its status, and closes its connection gracefully when it is deleted.
func TestConnector(t *testing.T) {
	p := newPeer(t)
	r := start(t, listenerL+section("connector", append(p.attrs(), "name: c")...))
	identity := connectorOf(r.Server, 0)
	nc, o := p.accept(&amqp.Open{ContainerID: "peer"})
	if o.Hostname.V != "127.0.0.1" {
		t.Errorf("our open has hostname %q, want the connector's host", o.Hostname.V)
	}
	eventually(t, "SUCCESS", func() bool {
		st := r.ConnectorStatus(identity)
		return st.Status == statusSuccess && strings.Contains(st.Message, "Connection Opened: dir=out") && st.FailoverURLs == "amqp://"+p.ln.Addr().String()
	})
	if err := r.DeleteConnector(identity); err != nil {
		t.Fatal(err)
	}
	if c, ok := readFrame(t, nc).(*amqp.Close); !ok || c.Error != nil {
		t.Errorf("got %v, want a close without error", c)
	}
	p.send(nc, amqp.FrameAMQP, &amqp.Close{})
	wantEOF(t, nc)
	if err := r.DeleteConnector(identity); err == nil {
		t.Error("it can be deleted twice")
	}
}

// CFG L14, L15: after losing a connection, a connector fails over to the target that the peer named.
func TestConnectorFollowsFailoverList(t *testing.T) {
	t.Parallel()
	first, second := newPeer(t), newPeer(t)
	r := start(t, listenerL)
	a := numericAddr(first.ln.Addr())
	e := entityOf(t, "connector", map[string]any{"host": a.Addr().String(), "port": fmt.Sprint(a.Port())})
	if err := r.CreateConnector(e); err != nil {
		t.Fatal(err)
	}
	b := numericAddr(second.ln.Addr())
	list := amqp.List{amqp.Map{
		{Key: amqp.Symbol(keyNetworkHost), Value: b.Addr().String()},
		{Key: amqp.Symbol(keyPort), Value: fmt.Sprint(b.Port())},
		{Key: amqp.Symbol(keyHostname), Value: "acme"},
	}}
	nc, _ := first.accept(openWith(list))
	identity, _ := config.Identity(e, nil)
	eventually(t, "both targets are known", func() bool {
		return r.ConnectorStatus(identity).FailoverURLs == "amqp://"+a.String()+", amqp://"+b.String()
	})
	first.ln.Close()
	nc.Close()
	if _, theirs := second.accept(&amqp.Open{ContainerID: "second"}); theirs.Hostname.V != "acme" {
		t.Errorf("the connector opens with the hostname %q, want that of the list", theirs.Hostname.V)
	}
	eventually(t, "connected to the second", func() bool {
		st := r.ConnectorStatus(identity)
		return st.Status == statusSuccess && strings.Contains(st.Message, "container_id=second") &&
			st.FailoverURLs == "amqp://"+b.String()+", amqp://"+a.String()
	})
	r.awaitLog("SERVER (info) [C2] Connection to " + a.String() + " failed: proton:io Connection refused - disconnected " + a.String())
}

// CFG A25: the server neither listens nor connects before Run.
func TestNewTouchesNoNetwork(t *testing.T) {
	p := newPeer(t)
	srv, err := New(parse(t, listenerL+section("connector", p.attrs()...)), Options{Logs: memoryLog(t)})
	if err != nil {
		t.Fatal(err)
	}
	defer srv.Close()
	if srv.Addr("l") != nil {
		t.Error("the listener is bound")
	}
	if st := srv.ConnectorStatus(connectorOf(srv, 0)); st.Status != statusInitializing {
		t.Errorf("the connector is %s", st.Status)
	}
}

// New refuses invalid configurations (CFG A19), and Check reports the same errors.
func TestNewRefuses(t *testing.T) {
	tests := []struct{ name, conf, want string }{
		{"policy", section("vhost", "hostname: v", "groups: {\n \"g\": {\"users\": \"*\", \"remoteHosts\": \"10.0.0.9-10.0.0.1\"}\n}"),
			"test.conf:1: vhost: Policy 'v' is invalid: Policy vhost 'v' user group 'g' option 'remoteHosts' has error: '10.0.0.9-10.0.0.1' is not a valid address range"},
		{"password", section("connector", "saslUsername: u", "saslPassword: env:QDROUTER_NO_SUCH_VARIABLE"), "test.conf:3: connector saslPassword: "},
		{"log file", section("log", "module: SERVER", "outputFile: /nonexistent/dir/log"), "test.conf:3: log outputFile: "},
		{"log level", section("log", "module: SERVER", "enable: verbose"), "test.conf:3: log enable: "},
		{"port", section("listener", "port: amqpz"), "test.conf:2: listener port: port 'amqpz' is neither a number nor the name of a service"},
	}
	for _, tt := range tests {
		srv, err := New(parse(t, tt.conf), Options{Logs: memoryLog(t)})
		if err == nil {
			srv.Close()
		}
		if err == nil || !strings.HasPrefix(err.Error(), tt.want) {
			t.Errorf("%s: error %v, want %q…", tt.name, err, tt.want)
		}
		if _, checked := Check(parse(t, tt.conf)); fmt.Sprint(checked) != fmt.Sprint(err) {
			t.Errorf("%s: Check says %v, New %v", tt.name, checked, err)
		}
	}
}

// Each problem of a listener or connector is reported once.
func TestEachProblemIsReportedOnce(t *testing.T) {
	for _, conf := range []string{
		section("listener", "host: 127.0.0.1", "port: 0", "requireSsl: yes"),
		section("connector", "host: 127.0.0.1", "port: amqpz"),
		section("listener", "host: 127.0.0.1", "port: 0", "sslProfile: none"),
		section("connector", "host: 127.0.0.1", unusedPort(t), "sslProfile: none"),
		section("sslProfile", "name: p", "protocols: TLSv1.4"),
		section("router", "mode: standalone", "id: R", "usersFile: /none"),
	} {
		cfg := parse(t, conf)
		if remarks, err := Check(cfg); err != nil || len(remarks) != 1 || len(cfg.Warnings) > 0 || remarks[0].Line == 0 {
			t.Errorf("%s%v, %q and %q, want one remark with its line", conf, err, remarks, cfg.Warnings)
		}
	}
}

// A listener that refuses every connection and a connector that cannot connect are reported at startup and by Check. Neither
// prevents the start, nor does a missing password file.
func TestUnusableListenersAndConnectorsAreReported(t *testing.T) {
	file := filepath.Join(t.TempDir(), "password")
	p := newPeer(t)
	conf := section("listener", "name: tls", "host: 127.0.0.1", "port: 0", "sslProfile: p") + section("listener", "host: 192.0.2.1", "port: 0") + section("sslProfile", "name: p", "certFile: c.pem", "password: file:"+file) +
		section("connector", append(p.attrs(), "name: c", "saslUsername: u", "saslPassword: file:"+file)...)
	remarks, err := Check(parse(t, conf))
	if err != nil {
		t.Fatal(err)
	}
	all := fmt.Sprint(remarks)
	for _, want := range []string{"listener: 127.0.0.1:0: every TLS connection fails: SSL local certificate configuration failed", "listener host: 192.0.2.1:0: it cannot listen here: Cannot assign requested address",
		"sslProfile password: p: SSL local certificate configuration failed: Unable to open password file", "connector: 127.0.0.1"} {
		if !strings.Contains(all, want) {
			t.Errorf("Check says %s, want %q too", all, want)
		}
	}
	r := start(t, conf)
	if st := r.ListenerStatus("listener/127.0.0.1:0:tls"); !strings.HasPrefix(st.LastError, "SSL local certificate configuration failed: ") {
		t.Errorf("the listener's last error is %q", st.LastError)
	}
	identity := connectorOf(r.Server, 0)
	// SEC 4.1: the connector still tries, but never anonymously.
	nc, err := p.ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	p.header(nc, amqp.HeaderSASL)
	p.send(nc, amqp.FrameSASL, &amqp.SASLMechanisms{Mechanisms: []amqp.Symbol{"ANONYMOUS", "PLAIN"}})
	if init, ok := readFrame(t, nc).(*amqp.SASLInit); !ok || init.Mechanism != "PLAIN" {
		t.Errorf("sasl-init %+v, want PLAIN", init)
	}
	p.send(nc, amqp.FrameSASL, &amqp.SASLOutcome{Code: amqp.SASLCodeAuth})
	eventually(t, "the connector has failed for its password", func() bool {
		return strings.Contains(r.ConnectorStatus(identity).LastError, "Authentication failed [mech=PLAIN]: Unable to open password file")
	})
}

// unusedPort returns the port attribute of a connector whose attempts are refused.
func unusedPort(t *testing.T) string { return fmt.Sprint("port: ", freeport.Get(t)) }
