package server

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"testing"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/router"
)

// A client that policy refuses learns only that; operators see the setting, its group and the user. A new limit applies to new
// connections only (CFG P11).
func TestPolicy(t *testing.T) {
	t.Run("router", func(t *testing.T) { testPolicy(t, "role: normal", "", (*testServer).client) })
	t.Run("broker", func(t *testing.T) {
		testPolicy(t, "role: broker", section("queue", "name: mine")+section("queue", "name: other")+section("queue", "name: anything"), (*testServer).client)
	})
	t.Run("websocket", func(t *testing.T) { testPolicy(t, "http: yes", "", (*testServer).websocketClient) }) // WEB 3.9
}

func testPolicy(t *testing.T, role, more string, client func(*testServer, string, *goamqp.ConnOptions) (*goamqp.Conn, error)) {
	conf := func(perUser int, sources string) string {
		return section("policy", "enableVhostPolicy: yes") + section("listener", "name: l", "host: 127.0.0.1", "port: 0", role) + more +
			section("vhost", "hostname: $default", "groups: {\n\"all\": {\"users\": \"*\", \"remoteHosts\": \"127.0.0.1\", \"sources\": \""+sources+"\", "+
				"\"maxConnectionsPerUser\": "+strconv.Itoa(perUser)+"}\n}")
	}
	r := start(t, conf(1, "mine"))
	attach := func(c *goamqp.Conn, address string) error {
		ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
		defer cancel()
		s, err := c.NewSession(ctx, nil)
		if err != nil {
			t.Fatal(err)
		}
		_, err = s.NewReceiver(ctx, address, nil)
		return err
	}
	first, err := client(r, "l", nil)
	if err != nil {
		t.Fatal(err)
	}
	lastFailure := func(what string) (f router.Failure) {
		eventually(t, "a failure is recorded: "+what, func() bool {
			recent := r.router.Failures().Recent
			if len(recent) > 0 {
				f = recent[len(recent)-1]
			}
			return f.What == what
		})
		return f
	}

	refused := func() {
		t.Helper()
		c, err := client(r, "l", &goamqp.ConnOptions{ContainerID: "second"})
		if err == nil { // the close follows the open
			ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
			defer cancel()
			_, err = c.NewSession(ctx, nil)
		}
		var told *goamqp.ConnError
		if !errors.As(err, &told) || told.RemoteErr == nil || told.RemoteErr.Description != "connection disallowed by local policy" {
			t.Errorf("the second client got %v, want a refusal by local policy", err)
		}
	}
	refused()
	f := lastFailure(router.ConnectionRefused)
	if f.User != "anonymous" || f.Container != "second" || !strings.HasSuffix(f.Reason, ": maxConnectionsPerUser 1 of group 'all' of vhost '$default'") {
		t.Errorf("the recorded failure is %+v, want one that names the client and the limit", f)
	}

	var told *goamqp.Error
	if err := attach(first, "other"); !errors.As(err, &told) || told.Condition != "amqp:unauthorized-access" {
		t.Errorf("a receiver of another address got %v, want amqp:unauthorized-access", err)
	}
	if f := lastFailure(router.LinkRefused); f.User != "anonymous" || !strings.HasSuffix(f.Reason, ": sources of group 'all' of vhost '$default'") {
		t.Errorf("the recorded failure is %+v, want one that names the client and the limit", f)
	}

	if err := r.Reload(parse(t, conf(2, "other"))); err != nil {
		t.Fatal(err)
	}
	second, err := client(r, "l", nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := attach(second, "other"); err != nil {
		t.Errorf("the next client: %v", err)
	}
	if err := attach(first, "mine"); err != nil {
		t.Errorf("the client that connected before the change: %v", err)
	}
	refused()

	// The policy section is reloaded too.
	if err := r.Reload(parse(t, strings.Replace(conf(2, "other"), "enableVhostPolicy: yes", "enableVhostPolicy: no\nmaxConnections: 3", 1))); err != nil {
		t.Fatal(err)
	}
	var third *goamqp.Conn
	eventually(t, "the refused clients have disconnected, and a third client fits", func() bool {
		third, err = client(r, "l", nil)
		return err == nil
	})
	if err := attach(third, "anything"); err != nil {
		t.Errorf("without policy: %v", err)
	}
	r.awaitLog("Vhost policy is no longer enforced")
	wantEOF(t, r.dialTo("l"))
}
