package clients

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"qdrouter/security/certs/testca"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// The client libraries connect over TLS, with a certificate and EXTERNAL or with a password and PLAIN, and send a message that
// spans many TLS records.
func TestClientsOverTLS(t *testing.T) {
	dir, without := t.TempDir(), t.TempDir()
	ca := testca.New(t, "CA")
	ca.Write(t, dir, "ca")
	ca.Write(t, without, "ca")
	ca.Issue(t, x509.Certificate{Subject: pkix.Name{CommonName: "127.0.0.1"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}).Write(t, dir, "server")
	ca.For(t, "alice").Write(t, dir, "client")
	if err := os.WriteFile(dir+"/users", []byte("bob:secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	extra := "sslProfile {\n    name: p\n    caCertFile: " + dir + "/ca.pem\n    certFile: " + dir + "/server.pem\n    privateKeyFile: " + dir + "/server.key\n}\n" +
		"log {\n    module: ROUTER_CORE\n    enable: info+\n}\n"
	for _, mechanism := range []string{"EXTERNAL", "PLAIN"} {
		extra += "listener {\n    name: " + mechanism + "\n    host: 127.0.0.1\n    port: 0\n    sslProfile: p\n    requireSsl: yes\n" +
			"    authenticatePeer: yes\n    saslMechanisms: " + mechanism + "\n}\n"
	}
	r := rig.Start(t, rig.Config{Router: "    usersFile: " + dir + "/users", Extra: extra})
	at := func(mechanism string) string { return fmt.Sprint("127.0.0.1:", r.Port(t, mechanism)) }
	for _, way := range []struct{ mechanism, files, url, user string }{
		{"EXTERNAL", dir, "amqps://" + at("EXTERNAL"), "CN=alice"},
		{"PLAIN", without, "amqps://bob:secret@" + at("PLAIN"), "bob"},
	} {
		t.Setenv("TLS_FILES", way.files)
		for _, c := range clients {
			t.Run(c.name+" "+way.mechanism, func(t *testing.T) {
				before := len(r.Log())
				testnet.CheckReport(t, c.run(t, way.url, "large", "tls/"+c.name+way.mechanism), `{"received": 1, "presettled": 0, "outcomes": {"accepted": 1}, "bytes": 10485760, "intact": true}`)
				for _, line := range r.Log()[before:] {
					if strings.Contains(line, "Connection Opened") && !strings.Contains(line, "auth="+way.mechanism+" user="+way.user+" ") {
						t.Errorf("the client did not log in as %s: %s", way.user, line)
					}
				}
			})
		}
	}

	// OpenSSL's client connects with a certificate. Without one, it gets the reason for the refusal (SEC 1.11).
	if _, err := exec.LookPath("openssl"); err != nil {
		t.Skip(err)
	}
	for _, tt := range []struct {
		args []string
		want string
	}{
		{[]string{"-cert", dir + "/client.pem", "-key", dir + "/client.key"}, "EXTERNAL"}, // the mechanism that is offered
		{nil, "alert certificate required"},
	} {
		cmd := exec.Command("openssl", append([]string{"s_client", "-connect", at("EXTERNAL"), "-CAfile", dir + "/ca.pem", "-verify_return_error"}, tt.args...)...)
		in, _ := cmd.StdinPipe()
		out, _ := cmd.StdoutPipe()
		cmd.Stderr = cmd.Stdout
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		in.Write([]byte("AMQP\x03\x01\x00\x00"))
		kill := time.AfterFunc(testnet.Patience, func() { cmd.Process.Kill() })
		var said []byte
		for b, err := make([]byte, 4096), error(nil); err == nil && !bytes.Contains(said, []byte(tt.want)); {
			var n int
			n, err = out.Read(b)
			said = append(said, b[:n]...)
		}
		kill.Stop()
		cmd.Process.Kill()
		_ = cmd.Wait()
		if !bytes.Contains(said, []byte(tt.want)) || !bytes.Contains(said, []byte("Verification: OK")) {
			t.Errorf("openssl with %q says %s, want %q", tt.args, said, tt.want)
		}
	}
}
