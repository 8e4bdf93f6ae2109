package clients

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/Azure/go-amqp"

	"qdrouter/security"
	"qdrouter/security/certs/testca"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// An admission is one generation of credentials and limits: what a client needs to connect, and what the router's files contain.
type admission struct {
	ca             testca.Pair // signs the certificates of both ends
	own            tls.Certificate
	user, password string
	maxConnections int // the vhost's connection limit
}

// Certificates, a CA, a password and limits change repeatedly while clients are active. The connected clients, whose own CA and
// password stay valid, are unaffected, and new clients are checked against the current files. QDROUTER_FULL=1 makes 100 changes with 100 clients.
func TestRenewalUnderTraffic(t *testing.T) {
	clients, changes := rig.Scale(20, 100), rig.Scale(20, 100)
	dir := t.TempDir()
	users, vhost := filepath.Join(dir, "users"), filepath.Join(dir, "v.json")
	steadyCA := testca.New(t, "Steady CA")
	steadyCA.Write(t, dir, "steady")
	if err := security.AddUser(users, "steady", "secret"); err != nil {
		t.Fatal(err)
	}
	renew := func(i, room int) admission {
		a := admission{testca.New(t, "CA"), tls.Certificate{}, "app", fmt.Sprint("secret", i), room}
		a.own = a.ca.For(t, "app").TLS()
		a.ca.Write(t, dir, "current")
		steady, err1 := os.ReadFile(dir + "/steady.pem")
		current, err2 := os.ReadFile(dir + "/current.pem")
		if err := errors.Join(err1, err2, os.WriteFile(dir+"/ca.pem", append(steady, current...), 0o600)); err != nil {
			t.Fatal(err)
		}
		a.ca.Issue(t, x509.Certificate{DNSNames: []string{"localhost"}}).Write(t, dir, "server") // the files are replaced one at a time
		change := security.ChangeUser
		if i == 0 {
			change = security.AddUser
		}
		text := fmt.Sprintf(`[["vhost", {"hostname": "v", "maxConnections": %d, "groups": {"$default": {
			"users": "app, steady", "remoteHosts": "*", "sources": "*", "targets": "*"}}}]]`, room)
		if err := errors.Join(change(users, "app", a.password), os.WriteFile(vhost, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
		return a
	}
	now := renew(0, clients)
	r := rig.Start(t, rig.Config{Router: "    usersFile: " + users, Extra: fmt.Sprintf(`
policy {
    enableVhostPolicy: yes
    policyDir: %[1]s
}
vhost {
    hostname: staff
    groups: {
        "$default": {
            "users": "*", "remoteHosts": "*", "sources": "*", "targets": "*", "allowDynamicSource": true, "allowAnonymousSender": true
        }
    }
}
sslProfile {
    name: p
    caCertFile: %[1]s/ca.pem
    certFile: %[1]s/server.pem
    privateKeyFile: %[1]s/server.key
}
listener {
    name: guarded
    host: 127.0.0.1
    port: 0
    sslProfile: p
    requireSsl: yes
    authenticatePeer: yes
    saslMechanisms: EXTERNAL PLAIN
    policyVhost: v
}
`, dir), Listener: "    policyVhost: staff"})
	addr := fmt.Sprintf("127.0.0.1:%d", r.Port(t, "guarded"))
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()

	// Each wrong password comes from a different host, because repeated failures delay a host's later logins, even correct ones.
	connect := func(a admission, from string) (*amqp.Conn, error) {
		d := tls.Dialer{NetDialer: &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}},
			Config: &tls.Config{RootCAs: a.ca.Pool(), ServerName: "localhost", Certificates: []tls.Certificate{a.own}}}
		nc, err := d.DialContext(ctx, "tcp", addr)
		if err != nil {
			return nil, err
		}
		conn, err := amqp.NewConn(ctx, nc, &amqp.ConnOptions{SASLType: amqp.SASLTypePlain(a.user, a.password)})
		if err != nil {
			return nil, err
		}
		if _, err := conn.NewSession(ctx, nil); err != nil { // a policy refusal arrives after the open
			conn.Close()
			return nil, err
		}
		return conn, nil
	}
	const here = "127.0.0.1"

	passed := make([]atomic.Int64, clients)
	var stop atomic.Bool
	var working sync.WaitGroup
	for i := range clients {
		conn, err := connect(admission{now.ca, steadyCA.For(t, "steady").TLS(), "steady", "secret", 0}, here)
		if err != nil {
			t.Fatalf("client %d: %v", i, err)
		}
		defer conn.Close()
		working.Go(func() {
			if err := testnet.ExchangeUntil(ctx, conn, fmt.Sprint("renewal/", i), &passed[i], &stop); err != nil {
				t.Errorf("client %d is disturbed after %d messages: %v", i, passed[i].Load(), err)
			}
		})
	}
	defer working.Wait()
	defer stop.Store(true)

	for i := 1; i <= changes && !t.Failed(); i++ {
		was := now
		now = renew(i, clients+i%3)
		syscall.Kill(r.PID(), syscall.SIGHUP)
		rig.Eventually(t, time.Minute, func() bool {
			return strings.Count(strings.Join(r.Log(), "\n"), "Configuration read again") == i
		}, func() string { return "the configuration was not read again" })

		var more []*amqp.Conn
		for range now.maxConnections - clients {
			conn, err := connect(now, here)
			if err != nil {
				t.Errorf("change %d: a client with the new credentials is refused: %v", i, err)
				break
			}
			more = append(more, conn)
		}
		refused := func(what string, a admission, from, why string) {
			if conn, err := connect(a, from); err == nil {
				conn.Close()
				t.Errorf("change %d: %s is admitted, want it refused", i, what)
			} else if !strings.Contains(err.Error(), why) {
				t.Errorf("change %d: %s is refused by %v, want %q", i, what, err, why)
			}
		}
		elsewhere := fmt.Sprint("127.0.1.", i)
		refused("one more than the vhost's limit", now, here, "amqp:resource-limit-exceeded")
		refused("the old password", admission{now.ca, now.own, "app", was.password, 0}, elsewhere, "SASL PLAIN auth failed")
		refused("a certificate of the old CA", admission{now.ca, was.own, "app", now.password, 0}, elsewhere, "remote error: tls")
		refused("a client that trusts only the old CA", was, elsewhere, "failed to verify certificate")
		for _, conn := range more {
			conn.Close()
		}
		rig.Eventually(t, time.Minute, func() bool {
			for _, row := range r.Query(t, "vhostStats", "id", "connectionsCurrent") {
				if row["id"] == "v" {
					return rig.Number(row["connectionsCurrent"]) == int64(clients)
				}
			}
			return false
		}, func() string { return "the vhost still counts clients that have disconnected" })
	}
	// All clients are still exchanging messages.
	for i := range passed {
		n := passed[i].Load()
		rig.Eventually(t, time.Minute, func() bool { return t.Failed() || passed[i].Load() > n }, func() string { return fmt.Sprintf("client %d is stalled", i) })
	}
}
