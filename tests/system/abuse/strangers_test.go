package abuse

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/Azure/go-amqp"

	wire "qdrouter/amqp"
	"qdrouter/internal/testkit/rawpeer"
	"qdrouter/security/certs/testca"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// FC U29: connections that never send an open leak nothing, do not affect other clients, and cause one log line per minute for each
// kind of failure. QDROUTER_FULL=1 makes 10,000 of them.
func TestConnectionsThatNeverOpen(t *testing.T) {
	const limit = 2 * time.Second
	dir := t.TempDir()
	testca.New(t, "CA").For(t, "localhost").Write(t, dir, "server")
	r := rig.Start(t, rig.Config{Extra: fmt.Sprintf(`
sslProfile {
    name: p
    certFile: %[1]s/server.pem
    privateKeyFile: %[1]s/server.key
}
listener {
    name: plain
    host: 127.0.0.1
    port: 0
    initialHandshakeTimeoutSeconds: %[2]d
}
listener {
    name: tls
    host: 127.0.0.1
    port: 0
    sslProfile: p
    requireSsl: yes
    initialHandshakeTimeoutSeconds: %[2]d
}
`, dir, int(limit.Seconds()))})
	r.Qdmanage(t, "", "update", "--type", "log", "--name", "log/SERVER", "enable=info+")
	hello := clientHello(t)
	const late = "Timeout waiting for initial handshake"
	const get = "GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"
	habits := []struct {
		listener, input string
		leaves          bool // disconnects at once
		line            string
	}{
		{"plain", "", true, "the peer disconnected"},
		{"plain", "", false, late},
		{"plain", string(wire.HeaderSASL[:]), false, late},
		{"plain", string(wire.HeaderAMQP[:]), false, late},
		{"plain", hello, false, "TLS is not configured on this listener"},
		{"plain", get, false, "Unknown protocol detected"},
		{"tls", "", true, "the peer disconnected"},
		{"tls", "", false, late},
		{"tls", hello[:len(hello)/2], false, late},
		{"tls", get, false, "the client does not begin with TLS"},
		{"tls", string(wire.HeaderSASL[:]), false, "the client does not begin with TLS"},
	}
	conn, err := amqp.Dial(t.Context(), r.URL(t), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	var passed atomic.Int64
	var stop atomic.Bool
	var working sync.WaitGroup
	working.Go(func() {
		if err := testnet.ExchangeUntil(context.WithoutCancel(t.Context()), conn, "bystander", &passed, &stop); err != nil {
			t.Errorf("a bystander is disturbed after %d messages: %v", passed.Load(), err)
		}
	})
	defer working.Wait()
	defer stop.Store(true)

	visit := func(n int) {
		var all sync.WaitGroup
		places := make(chan struct{}, 1000)
		for i := range n {
			places <- struct{}{}
			all.Go(func() {
				defer func() { <-places }()
				h := habits[i%len(habits)]
				nc, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", r.Port(t, h.listener)))
				if err != nil {
					t.Error(err)
					return
				}
				defer nc.Close()
				io.WriteString(nc, h.input)
				if h.leaves {
					return
				}
				nc.SetReadDeadline(time.Now().Add(time.Minute))
				if _, err := io.Copy(io.Discard, nc); rawpeer.IsTimeout(err) {
					t.Errorf("a client that sends %.10q to listener %s was not disconnected", h.input, h.listener)
				}
			})
		}
		all.Wait()
	}
	testnet.WaitUntil(t, "the bystander's first message", func() bool { return passed.Load() > 0 })
	before, begin := r.Counts(t), time.Now()
	memory := func() int64 {
		if rig.Scale(0, 1) == 0 {
			return 0
		}
		time.Sleep(testnet.AtRest)
		return r.Resident(t)
	}
	// Go keeps 3 KB for each goroutine of its peak count, so reach that peak before measuring.
	visit(rig.Scale(len(habits), 2000))
	memoryBefore, files := memory(), openDescriptors(t, r)
	visit(rig.Scale(10*len(habits), 10_000))
	most := 1 + int(time.Since(begin).Minutes())
	if now := memory(); 10*now > 11*memoryBefore {
		t.Errorf("the router uses %d bytes, want at most a tenth more than the earlier %d", now, memoryBefore)
	}
	r.CheckHealthy(t, before)
	testnet.WaitUntil(t, "as few descriptors as before", func() bool { return openDescriptors(t, r) <= files })
	kinds := map[string]map[string]bool{} // the listeners of each log line
	for _, h := range habits {
		if kinds[h.line] == nil {
			kinds[h.line] = map[string]bool{}
		}
		kinds[h.line][h.listener] = true
	}
	said := strings.Join(r.Log(), "\n")
	for line, listeners := range kinds {
		if n := strings.Count(said, line); n < len(listeners) || n > len(listeners)*most {
			t.Errorf("%d log lines with %q of %d listeners in %v", n, line, len(listeners), time.Since(begin))
		}
	}
}

// clientHello returns the first record of a TLS client.
func clientHello(t *testing.T) string {
	t.Helper()
	here, there := net.Pipe()
	defer there.Close()
	go func() {
		defer here.Close()
		_ = tls.Client(here, &tls.Config{ServerName: "localhost"}).Handshake()
	}()
	b := make([]byte, 4096)
	n, err := there.Read(b)
	if err != nil {
		t.Fatal(err)
	}
	return string(b[:n])
}
