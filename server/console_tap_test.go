package server

import (
	"bufio"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"qdrouter/security"
)

// startTap starts a tap, and returns its response after the first line.
func (v *consoleUser) startTap(address string) io.ReadCloser {
	v.t.Helper()
	resp, err := v.http.Post(v.base+"tap", "application/json", strings.NewReader(`{"address": "`+address+`"}`))
	if err != nil {
		v.t.Fatal(err)
	}
	v.t.Cleanup(func() { resp.Body.Close() })
	if first, err := bufio.NewReader(resp.Body).ReadString('\n'); resp.StatusCode != http.StatusOK || !strings.Contains(first, `"tapped": 1`) {
		v.t.Fatalf("tap of %s: status %d, %s, %v", address, resp.StatusCode, first, err)
	}
	return resp.Body
}

// awaitTaps waits until the router has n taps, and returns them as JSON.
func (v *consoleUser) awaitTaps(n int) (taps string) {
	v.t.Helper()
	for deadline := time.Now().Add(10 * time.Second); ; time.Sleep(10 * time.Millisecond) { // a tap's lease is longer
		if _, taps = v.request("manage", `{"operation": "QUERY", "type": "org.apache.qpid.dispatch.tap"}`); strings.Count(taps, `"address"`) == n {
			return taps
		} else if time.Now().After(deadline) {
			v.t.Fatalf("the taps are %s, want %d", taps, n)
		}
	}
}

// MG 4.15.9: a tap of the console has its user's rights and name, and ends with its request or session.
func TestConsoleTap(t *testing.T) {
	t.Parallel()
	users := filepath.Join(t.TempDir(), "users")
	var groups []string
	rights := map[string]string{"boss": `"sources": "*", "managementScope": "network"`, "clerk": `"sources": "orders", "managementScope": "network"`, "viewer": `"sources": "*", "allowManagementChanges": false`}
	for name, own := range rights {
		if err := security.AddUser(users, name, "secret"); err != nil {
			t.Fatal(err)
		}
		groups = append(groups, `"`+name+`": {"users": "`+name+`", "remoteHosts": "*", "allowDynamicSource": true, "targets": "*", `+own+`}`)
	}
	r := start(t, section("router", "mode: standalone", "id: R", "usersFile: "+users)+section("policy", "enableVhostPolicy: yes")+
		section("vhost", "hostname: $default", "groups: {\n"+strings.Join(groups, ",\n")+"\n}")+
		section("listener", "name: web", "host: 127.0.0.1", "port: 0", "console: yes", "authenticatePeer: yes", "saslMechanisms: PLAIN"))
	logIn := func(name string) *consoleUser {
		v := r.visit("web")
		if status, answer := v.request("login", `{"user": "`+name+`", "password": "secret"}`); status != http.StatusOK {
			t.Fatalf("login of %s: %d %s", name, status, answer)
		}
		return v
	}
	boss, clerk, viewer := logIn("boss"), logIn("clerk"), logIn("viewer")
	const orders = `{"address": "orders"}`
	expect := func(who *consoleUser, body string, status int, want string, header ...string) {
		t.Helper()
		if got, answer := who.request("tap", body, header...); got != status || !strings.Contains(answer, want) {
			t.Errorf("%s: got %d %s, want %d with %q", body, got, answer, status, want)
		}
	}
	expect(r.visit("web"), orders, 401, "log in first")
	expect(viewer, orders, 403, "read-only management access")
	expect(boss, orders, 403, "cross-origin", "Origin", "http://elsewhere.example")
	expect(boss, "", 404, "unknown API endpoint: GET")
	expect(boss, `{"address": ""}`, 400, "valid address")
	expect(boss, `{"address": "orders", "outcomes": ["lost"]}`, 400, "is not an outcome")
	expect(clerk, `{"address": "wages"}`, 403, "needs the right to receive from 'wages'")
	boss.awaitTaps(0)

	first, second := clerk.startTap("orders"), clerk.startTap("orders")
	if taps := boss.awaitTaps(2); strings.Count(taps, `"user": "clerk"`) != 2 {
		t.Errorf("the taps are %s, want the clerk's", taps)
	}
	expect(clerk, orders, 429, "2 taps at a time")
	first.Close()
	boss.awaitTaps(1)
	clerk.request("logout", "{}")
	if _, err := io.Copy(io.Discard, second); err != nil {
		t.Errorf("the response does not end at the logout: %v", err)
	}
	boss.awaitTaps(0)
}
