package server

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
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

	"qdrouter/amqp"
	"qdrouter/internal/testkit/rawpeer"
	"qdrouter/logging"
	"qdrouter/router"
	"qdrouter/security/certs/testca"
)

// tlsFiles writes a CA and a key pair for localhost, and returns the section of an sslProfile p that uses them.
func tlsFiles(t *testing.T) (ca testca.Pair, dir, profile string) {
	t.Helper()
	ca, dir = testca.New(t, "CA"), t.TempDir()
	ca.Write(t, dir, "ca")
	ca.For(t, "localhost").Write(t, dir, "server")
	return ca, dir, section("sslProfile", "name: p", "caCertFile: "+dir+"/ca.pem", "certFile: "+dir+"/server.pem", "privateKeyFile: "+dir+"/server.key")
}

func tlsListener(name string, attrs ...string) string {
	return section("listener", append([]string{"host: 127.0.0.1", "port: 0", "name: " + name, "sslProfile: p"}, attrs...)...)
}

// tlsClient starts a TLS client on nc, with the given certificate if it is not nil.
func tlsClient(t *testing.T, nc net.Conn, who *testca.Pair) *tls.Conn {
	t.Helper()
	config := &tls.Config{InsecureSkipVerify: true}
	if who != nil {
		config.Certificates = []tls.Certificate{who.TLS()}
	}
	tc := tls.Client(nc, config)
	if err := tc.Handshake(); err != nil {
		t.Fatal(err)
	}
	return tc
}

// awaitNewestConnection waits until the newest connection has the given container id, and returns it.
func (r *testServer) awaitNewestConnection(container string) (c router.ConnectionInfo) {
	r.t.Helper()
	eventually(r.t, "a connection of "+container, func() bool {
		all := r.router.Connections()
		i := slices.IndexFunc(all, func(c router.ConnectionInfo) bool { return c.Container == container && c.Opened })
		if i >= 0 {
			c = all[i]
		}
		return i >= 0
	})
	return c
}

// SEC 3.1: a client's identity depends on its TLS and SASL layers. CFG S12: the reported encryption.
func TestUserByLayers(t *testing.T) {
	ca, _, profile := tlsFiles(t)
	alice := ca.For(t, "alice")
	r := start(t, profile+tlsListener("open", "saslMechanisms: ANONYMOUS", "requireSsl: no")+
		tlsListener("strict", "saslMechanisms: EXTERNAL", "authenticatePeer: no"))
	for _, tt := range []struct {
		name, listener string
		tls            bool
		who            *testca.Pair
		sasl           string
		user           string
		authenticated  bool
	}{
		{"nothing", "open", false, nil, "", "anonymous", false},
		{"TLS", "open", true, nil, "", "", false},
		{"TLS with a certificate", "strict", true, &alice, "", "CN=alice", false},
		{"TLS and ANONYMOUS", "open", true, nil, "ANONYMOUS", "anonymous", true},
		{"TLS and EXTERNAL", "strict", true, &alice, "EXTERNAL", "CN=alice", true},
	} {
		nc := r.dialTo(tt.listener)
		if tt.tls {
			nc = tlsClient(t, nc, tt.who)
		}
		if tt.sasl != "" {
			nc.Write(amqp.AppendFrame(amqp.HeaderSASL[:], amqp.FrameSASL, 0, &amqp.SASLInit{Mechanism: amqp.Symbol(tt.sasl), InitialResponse: amqp.Some([]byte{})}))
			io.ReadFull(nc, make([]byte, 8))
			if m := readSASL(t, nc).(*amqp.SASLMechanisms); len(m.Mechanisms) != 1 || string(m.Mechanisms[0]) != tt.sasl {
				t.Errorf("%s: offered %v", tt.name, m.Mechanisms)
			}
			if o := readSASL(t, nc).(*amqp.SASLOutcome); o.Code != amqp.SASLCodeOK {
				t.Errorf("%s: outcome %d", tt.name, o.Code)
			}
		}
		open(t, nc)
		c := r.awaitNewestConnection("test")
		if c.User != tt.user || c.Authenticated != tt.authenticated || c.SASL != tt.sasl {
			t.Errorf("%s: user %q, authenticated %v by %q, want %q, %v by %q", tt.name, c.User, c.Authenticated, c.SASL, tt.user, tt.authenticated, tt.sasl)
		}
		if got := fmt.Sprint(c.Encrypted, c.SSLProto, c.SSLCipher, c.SSLSsf); tt.tls != strings.HasPrefix(got, "trueTLSv1.3TLS_") || !tt.tls && got != "false0" {
			t.Errorf("%s: security %s", tt.name, got)
		}
		nc.Close()
		eventually(t, "the connection is gone", func() bool { return len(r.router.Connections()) == 0 })
	}
}

func readSASL(t *testing.T, nc net.Conn) amqp.Performative {
	t.Helper()
	f, err := rawpeer.ReadFrame(nc)
	if err != nil || f.Type != amqp.FrameSASL || f.Body == nil {
		t.Fatalf("frame %v, error %v; want a SASL frame", f, err)
	}
	return f.Body
}

// CFG S3: AMQP's TLS header is echoed, unless the client has continued without waiting.
func TestTLSHeader(t *testing.T) {
	_, _, profile := tlsFiles(t)
	r := start(t, profile+tlsListener("l", "requireSsl: yes"))
	waits := r.dialTo("l")
	waits.Write(amqp.HeaderTLS[:])
	got := make([]byte, 8)
	if _, err := io.ReadFull(waits, got); err != nil || !bytes.Equal(got, amqp.HeaderTLS[:]) {
		t.Fatalf("answer %q, %v", got, err)
	}
	open(t, tlsClient(t, waits, nil))

	open(t, tlsClient(t, &prefixedConn{Conn: r.dialTo("l"), header: amqp.HeaderTLS[:]}, nil))
}

// A prefixedConn connection prepends a header to its first write.
type prefixedConn struct {
	net.Conn
	header []byte
}

func (h *prefixedConn) Write(p []byte) (int, error) {
	n := len(h.header)
	m, err := h.Conn.Write(append(h.header, p...))
	h.header = nil
	return m - n, err
}

// CFG R5, R6, R37: a client that speaks the wrong protocol gets no reply, and the log gives the reason.
func TestWrongLayer(t *testing.T) {
	_, _, profile := tlsFiles(t)
	r := start(t, listenerL+profile+tlsListener("tls", "requireSsl: yes")+tlsListener("encrypted", "requireSsl: no", "requireEncryption: yes"))
	hello := []byte{0x16, 3, 1, 0, 5, 1, 0, 0, 1, 0}
	for _, tt := range []struct {
		listener string
		sent     []byte
		logged   string
	}{
		{"tls", []byte("GET / HTTP/1.1\r\n\r\n"), "amqp:connection:framing-error SSL Failure: the client does not begin with TLS: 'GET / HT'"},
		{"tls", amqp.HeaderAMQP[:], "amqp:connection:framing-error SSL Failure: the client does not begin with TLS"},
		{"encrypted", amqp.HeaderAMQP[:], "amqp:connection:policy-error Client connection unencrypted - forbidden"},
		{"encrypted", amqp.HeaderSASL[:], "amqp:connection:policy-error Client connection unencrypted - forbidden"},
		{"l", hello, "amqp:connection:policy-error TLS is not configured on this listener"},
	} {
		nc := r.dialTo(tt.listener)
		nc.Write(tt.sent)
		wantEOF(t, nc)
		r.awaitLog(tt.logged)
	}
}

// A new connection uses the current certificate and profile. Existing connections stay open.
func TestProfileChangesWhileItServes(t *testing.T) {
	ca, dir, profile := tlsFiles(t)
	r := start(t, profile+tlsListener("l"))
	served := func() string {
		t.Helper()
		tc := tlsClient(t, r.dialTo("l"), nil)
		defer tc.Close()
		return tc.ConnectionState().PeerCertificates[0].Subject.CommonName
	}
	first := tlsClient(t, r.dialTo("l"), nil)
	open(t, first)
	ca.For(t, "second").Write(t, dir, "server")
	if got := served(); got != "second" {
		t.Errorf("after its file has changed the certificate is %q", got)
	}

	// Replace the profile through management: by UPDATE, and by DELETE and CREATE.
	ca.Issue(t, x509.Certificate{DNSNames: []string{"third.example"}, NotAfter: time.Now().Add(10 * 24 * time.Hour)}).Write(t, dir, "third")
	third := entityOf(t, "sslProfile", map[string]any{"name": "p", "certFile": dir + "/third.pem", "privateKeyFile": dir + "/third.key"})
	if err := r.CreateProfile(third); err != nil {
		t.Fatal(err)
	}
	if got := served(); got != "" {
		t.Errorf("after an UPDATE the certificate is %q", got)
	}
	r.awaitLog("CONN_MGR (warning) sslProfile p certFile: the certificate of third.example expires in 9 days, on ")
	if days, ok := r.ProfileDaysLeft("p"); days != 9 || !ok {
		t.Errorf("%d days left, %v", days, ok)
	}
	r.DeleteProfile("p")
	if got := served(); got != "" {
		t.Errorf("after a DELETE the certificate is %q", got)
	}

	// After a file breaks, the old certificate stays in use and the fault is logged once a minute.
	if err := r.CreateProfile(third); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(filepath.Join(dir, "third.pem"), 100); err != nil {
		t.Fatal(err)
	}
	if got := served(); got != "" {
		t.Errorf("while its file is broken the certificate is %q", got)
	}
	r.checkProfiles(time.Now())
	r.awaitLog("CONN_MGR (warning) sslProfile p certFile: SSL local certificate configuration failed: " + dir + "/third.pem: the file ends within a certificate or key")

	first.Write(amqp.AppendFrame(nil, amqp.FrameAMQP, 0, &amqp.Close{}))
	for {
		if _, ok := readFrame(t, first).(*amqp.Close); ok {
			break
		}
	}
}

// A message crosses TLS on both sides of a network: client, router, connector, router, client.
func TestMessageOverTLS(t *testing.T) {
	t.Parallel()
	ca, dir, profile := tlsFiles(t)
	b := start(t, section("router", "id: B", "mode: interior")+profile+tlsListener("l", "requireSsl: yes")+
		tlsListener("ir", "role: inter-router", "saslMechanisms: EXTERNAL", "authenticatePeer: yes", "requireSsl: yes"))
	at := numericAddr(b.Addr("ir"))
	a := start(t, section("router", "id: A", "mode: interior")+profile+tlsListener("l", "requireSsl: yes")+
		section("connector", "name: c", "host: localhost", fmt.Sprintf("port: %d", at.Port()), "role: inter-router", "sslProfile: p"))
	c := b.awaitNewestConnection("A")
	if c.User != "CN=localhost" || c.SASL != "EXTERNAL" {
		t.Errorf("the other router logged in as %q with %q, want CN=localhost with EXTERNAL", c.User, c.SASL)
	}

	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	config := &tls.Config{RootCAs: ca.Pool(), InsecureSkipVerify: true}
	session := func(r *testServer) *goamqp.Session {
		t.Helper()
		conn, err := goamqp.Dial(ctx, "amqps://"+r.Addr("l").String(), &goamqp.ConnOptions{TLSConfig: config})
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
	sendThrough(ctx, t, session(a), session(b))

	// SEC 1.8, 1.9: a connector's TLS errors have the wording that log parsers expect.
	if err := os.Remove(dir + "/ca.pem"); err != nil {
		t.Fatal(err)
	}
	a.shutDown()
	a = start(t, profile+section("connector", "name: c", "host: localhost", fmt.Sprintf("port: %d", at.Port()), "role: route-container", "sslProfile: p"))
	a.awaitLog("SERVER (error) SSL CA configuration failed for connection [C1] to localhost:" + fmt.Sprint(at.Port()))
	a.awaitLog("SERVER (info) [C1] Connection to localhost:" + fmt.Sprint(at.Port()) + " failed: ")
}

// FC U29: unauthenticated peers can cause at most one log line a minute for each kind of failure.
func TestFailedHandshakeLogIsRateLimited(t *testing.T) {
	_, _, profile := tlsFiles(t)
	r := start(t, listenerL+profile+tlsListener("tls", "requireSsl: yes"))
	info := "info+"
	if err := r.logs.Configure(logging.Default, logging.Settings{Enable: &info}); err != nil {
		t.Fatal(err)
	}
	const each = 20
	for range each {
		for listener, nonsense := range map[string]string{"tls": "GET / HTTP/1.1\r\n\r\n", "l": "\x16\x03\x01\x00\x05\x01\x00\x00\x01\x00"} {
			nc := r.dialTo(listener)
			io.WriteString(nc, nonsense)
			wantEOF(t, nc)
		}
		half := r.dialTo("tls")
		io.WriteString(half, "\x16\x03\x01\x02\x00\x01")
		half.Close()
	}
	eventually(t, "all connections have ended", func() bool { _, _, current := r.limiter.counts(); return current == 0 })
	lines := 0
	for _, e := range r.logs.Recent(0) {
		if strings.Contains(e.Text, "failed: ") || strings.Contains(e.Text, "Accepted") {
			lines++
		}
	}
	if lines != 3 {
		t.Errorf("%d log lines for three kinds of failure, want 3", lines)
	}
}

// sendThrough sends a single-frame, a multi-frame and a streamed message, and checks that they are accepted.
func sendThrough(ctx context.Context, t *testing.T, from, to *goamqp.Session) {
	t.Helper()
	receiver, err := to.NewReceiver(ctx, "q", nil)
	if err != nil {
		t.Fatal(err)
	}
	sender, err := from.NewSender(ctx, "q", nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, size := range []int{1, 100_000, 3_000_000} {
		body := bytes.Repeat([]byte{byte(size)}, size)
		sent := make(chan error, 1)
		go func() { sent <- sender.Send(ctx, goamqp.NewMessage(body), nil) }()
		m, err := receiver.Receive(ctx, nil)
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(m.GetData(), body) {
			t.Errorf("%d bytes arrive as %d", size, len(m.GetData()))
		}
		if err := receiver.AcceptMessage(ctx, m); err != nil {
			t.Fatal(err)
		}
		if err := <-sent; err != nil {
			t.Fatal(err)
		}
	}
}

// SEC 1.1: TLS 1.0 and 1.1 need an explicit protocols, which the log names.
func TestOldTLSNeedsProtocols(t *testing.T) {
	_, _, profile := tlsFiles(t)
	usual := start(t, profile+tlsListener("l"))
	asked := start(t, strings.Replace(profile, "}", "protocols: TLSv1 TLSv1.1 TLSv1.2\n}", 1)+tlsListener("l"))
	for version, want := range map[uint16]bool{tls.VersionTLS10: false, tls.VersionTLS11: false, tls.VersionTLS12: true} {
		accepts := func(r *testServer) bool {
			return tls.Client(r.dialTo("l"), &tls.Config{InsecureSkipVerify: true, MinVersion: version, MaxVersion: version}).Handshake() == nil
		}
		if byDefault, onRequest := accepts(usual), accepts(asked); byDefault != want || !onRequest {
			t.Errorf("%s: accepted by default %t and on request %t, want %t and true", tls.VersionName(version), byDefault, onRequest, want)
		}
	}
	usual.awaitLog("the sslProfile's protocols sets the allowed TLS versions")
}
