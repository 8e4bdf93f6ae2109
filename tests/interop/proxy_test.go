//go:build interop

package interop

import (
	"bytes"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/Azure/go-amqp"

	"qdrouter/security/certs/testca"
	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/rig"
)

// The tests in this file cover CFG L15c to L15e. Tinyproxy connects from 127.0.0.7, and HAProxy from 127.0.0.8.

const proxySecret = "Sesame42"

// runProxy runs a program, whose last argument is its configuration file, until the test ends.
func runProxy(t *testing.T, port int, config, program string, args ...string) {
	file := filepath.Join(t.TempDir(), "config")
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(program, append(args, file)...)
	cmd.Stderr = t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatalf("%v: run make proxies", err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})
	rig.Eventually(t, patience, func() bool {
		nc, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", port))
		return err == nil && nc.Close() == nil
	}, func() string { return program + " does not listen" })
}

// startTinyproxy returns the port of a proxy that allows tunnels to one port.
func startTinyproxy(t *testing.T, allowed int) int {
	port := freeport.Get(t)
	runProxy(t, port, fmt.Sprintf("Listen 127.0.0.1\nPort %d\nBind 127.0.0.7\nBasicAuth shop %s\nConnectPort %d\n", port, proxySecret, allowed),
		"/usr/bin/tinyproxy", "-d", "-c")
	return port
}

// confSection returns a section with the attributes in format, which semicolons separate.
func confSection(kind, format string, args ...any) string {
	return kind + " {\n" + strings.ReplaceAll(fmt.Sprintf(format, args...), ";", "\n") + "\n}\n"
}

func startBehindProxy(t *testing.T, mode string, sections ...string) *rig.Router {
	return rig.StartText(t, confSection("router", "id: %s; mode: %[1]s", mode)+rig.ListenerSection("clients", "normal")+strings.Join(sections, ""))
}

func awaitAttribute(t *testing.T, r *rig.Router, entity, attribute, want string) {
	t.Helper()
	rig.Eventually(t, patience, func() bool { return strings.Contains(fmt.Sprint(r.Query(t, entity, attribute)), want) },
		func() string { return fmt.Sprintf("want %q in %v", want, r.Query(t, entity, attribute)) })
}

func TestEdgeThroughProxyAndBalancer(t *testing.T) {
	t.Parallel()
	dir, ca := t.TempDir(), testca.New(t, "CA")
	caFile, _ := ca.Write(t, dir, "ca")
	cert, key := ca.Issue(t, x509.Certificate{Subject: pkix.Name{CommonName: "router"}, DNSNames: []string{"localhost"}}).Write(t, dir, "hub")
	if err := os.Link(key, cert+".key"); err != nil { // where HAProxy looks
		t.Fatal(err)
	}
	profile := confSection("sslProfile", "name: tls; caCertFile: %s; certFile: %s; privateKeyFile: %s", caFile, cert, key)
	const wss, open = "sslProfile: tls; websocketPath: /amqp", "authenticatePeer: no"
	for name, c := range map[string]struct{ connector, balancer, header, listener string }{
		"plain":            {"compression: yes", "", "send-proxy", open},
		"TLS":              {"sslProfile: tls; compression: yes", "", "send-proxy-v2", open + "; sslProfile: tls"},
		"WebSocket":        {"websocketPath: /", "\noption httpchk GET /healthz", "send-proxy-v2", open + "; http: yes"},
		"WebSocket, TLS":   {wss + "; compression: yes", "", "send-proxy", "sslProfile: tls; http: yes; authenticatePeer: yes; saslMechanisms: EXTERNAL"},
		"HTTPS to HAProxy": {wss, "ssl crt " + cert + "\nmode http\nhttp-request deny unless { ssl_fc_sni localhost } { hdr_beg(host) localhost: } { path /amqp }", "send-proxy-v2", open + "; http: yes"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			front, back := freeport.Get(t), freeport.Get(t)
			vhost := `hostname: %s; allowUnknownUser: yes; groups: {;"$default": {"remoteHosts": %q, "sources": "*", "targets": "*", "allowDynamicSource": true, "allowAnonymousSender": true};}`
			hub := startBehindProxy(t, "interior", confSection("queue", "name: q"), confSection("policy", "enableVhostPolicy: yes"),
				confSection("vhost", vhost, "$default", "*"), confSection("vhost", vhost, "shops", "127.0.0.7"),
				profile,
				confSection("listener", "host: 127.0.0.1; port: %d; role: edge; policyVhost: shops; proxyProtocolFrom: 127.0.0.8/31; %s", back, c.listener))
			runProxy(t, front, fmt.Sprintf("global\nmaxconn 50\nlisten hub\ntimeout connect 1m\ntimeout client 1m\ntimeout server 1m\ntimeout check 1m\nbind 127.0.0.1:%d %s\n"+
				"server hub 127.0.0.1:%d source 127.0.0.8 check inter 200 %s\n", front, c.balancer, back, c.header), "/usr/sbin/haproxy", "-db", "-f")
			// The proxy refuses the first port, so the connector moves to its alternate.
			edge := startBehindProxy(t, "edge", profile,
				confSection("connector", "role: edge; host: localhost; port: %d; alternateUrls: localhost:%d; proxy: http://127.0.0.1:%d; proxyUsername: shop; proxyPassword: pass:%s; %s",
					back, front, startTinyproxy(t, front), proxySecret, c.connector))
			awaitAttribute(t, hub, "connection", "host", "127.0.0.7:")
			awaitAttribute(t, edge, "connector", "lastError", "403 Forbidden")
			awaitAttribute(t, edge, "knownBroker", "router", "interior") // until then, q is an ordinary address there
			echoThroughQueue(t, edge)
			if shown := edge.Qdstat(t, "--neighbours"); strings.Contains(shown, " %") != strings.Contains(c.connector, "compression") {
				t.Errorf("with %s, qdstat shows\n%s", c.connector, shown)
			}
			if log := strings.Join(hub.Log(), "\n"); strings.Contains(log, fmt.Sprint(back, ") failed")) {
				t.Errorf("health checks are logged:\n%s", log)
			}
			if shown := fmt.Sprint(edge.Log(), edge.Query(t, "connector")); strings.Contains(shown, proxySecret) {
				t.Errorf("the password is in %s", shown)
			}
		})
	}
}

// echoThroughQueue sends messages that fill the sockets to the queue q, and receives them.
func echoThroughQueue(t *testing.T, r *rig.Router) {
	must := func(err error) {
		if err != nil {
			t.Helper()
			t.Fatal(err)
		}
	}
	session, ctx := rig.Dial(t, r.URL(t), nil)
	in, err := session.NewReceiver(ctx, "q", nil)
	must(err)
	out, err := session.NewSender(ctx, "q", nil)
	must(err)
	for _, size := range []int{1, 201, 70_001, 8_000_003} {
		body := make([]byte, size)
		rand.Read(body[:size/2])
		must(out.Send(ctx, amqp.NewMessage(body), nil))
		m, err := in.Receive(ctx, nil)
		must(err)
		must(in.AcceptMessage(ctx, m))
		if !bytes.Equal(m.GetData(), body) {
			t.Fatalf("the message of %d bytes has changed", size)
		}
	}
}

func TestProxyRefusals(t *testing.T) {
	t.Parallel()
	closed := freeport.Get(t)
	proxy := startTinyproxy(t, closed)
	for login, want := range map[string]string{
		"": "407 Proxy Authentication Required: set proxyUsername",
		"proxyUsername: shop; proxyPassword: wrong":                         "check proxyUsername and proxyPassword",
		"proxyUsername: shop; proxyPassword: " + proxySecret:                "it cannot reach 127.0.0.1:",
		"proxyUsername: shop; proxyPassword: file:" + t.TempDir() + "/none": "Unable to open password file",
	} {
		edge := startBehindProxy(t, "edge", confSection("connector", "role: edge; port: %d; proxy: 127.0.0.1:%d; %s", closed, proxy, login))
		awaitAttribute(t, edge, "connector", "lastError", want)
	}
}

func TestProxyProtocolOnlyFromBalancers(t *testing.T) {
	t.Parallel()
	port := freeport.Get(t)
	hub := startBehindProxy(t, "standalone", confSection("listener", "host: 127.0.0.1; port: %d; proxyProtocolFrom: 127.0.0.8", port))
	const header, sasl = "PROXY TCP4 192.0.2.7 192.0.2.1 5 6\r\n", "AMQP\x03\x01\x00\x00"
	send := func(from byte, text string) net.Conn {
		nc, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, from)}}).Dial("tcp", fmt.Sprint("127.0.0.1:", port))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { nc.Close() })
		nc.SetDeadline(time.Now().Add(patience / 2))
		io.WriteString(nc, text)
		return nc
	}
	send(8, header[:9]) // it delays neither other connections nor the stop
	for _, c := range []struct {
		from   byte
		text   string
		served bool
	}{{8, header + sasl, true}, {8, sasl, false}, {8, header + header + sasl, false}, {9, header + sasl, false}, {9, sasl, true}} {
		got := make([]byte, len(sasl))
		io.ReadFull(send(c.from, c.text), got)
		if (string(got) == sasl) != c.served {
			t.Errorf("%#v: the answer is %q", c, got)
		}
	}
	hub.Terminate(t)
}
