package server

import (
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/broker/cluster"
	"qdrouter/internal/testkit/testsize"
	"qdrouter/router"
	"qdrouter/security"
	"qdrouter/security/certs/testca"
	"qdrouter/tests/freeport"
)

// revocableProfile returns the section of an sslProfile p with a crlFile, and a function that revokes a certificate in that file.
func revocableProfile(t *testing.T, ca, own testca.Pair) (profile string, revoke func(...testca.Pair)) {
	dir, number := t.TempDir(), int64(0)
	caFile, _ := ca.Write(t, dir, "ca")
	certFile, keyFile := own.Write(t, dir, "own")
	file := filepath.Join(dir, "crl.pem")
	revoke = func(revoked ...testca.Pair) {
		number++
		if err := os.WriteFile(file, ca.Revoke(t, number, time.Now().Add(time.Hour), revoked...), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	revoke()
	return section("sslProfile", "name: p", "caCertFile: "+caFile, "certFile: "+certFile, "privateKeyFile: "+keyFile, "crlFile: "+file), revoke
}

func (r *testServer) certifiedCount() int {
	r.certified.mu.Lock()
	defer r.certified.mu.Unlock()
	return len(r.certified.bySocket)
}

// SEC 2.10: whichever end has the list, the connection of a revoked router ends and does not return. Other peers stay connected.
func TestRevokedRouterIsDisconnected(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	for _, tt := range []struct {
		name, listener, connector string
		revokesHub                bool
	}{
		{"AMQP", "role: edge", "role: edge", false},
		{"WebSocket", "role: edge\nhttp: yes", "role: edge\nwebsocketPath: /", false},
		{"broker listener", "role: broker", "role: normal", false},
		{"connector", "role: edge", "role: edge", true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			ca := testca.New(t, "CA")
			pairs := map[string]testca.Pair{"hub": ca.For(t, "127.0.0.1"), "good": ca.For(t, "good"), "bad": ca.For(t, "bad")}
			profile, revoke := revocableProfile(t, ca, pairs["hub"])
			hub := start(t, section("router", "mode: interior", "id: hub")+profile+section("queue", "name: jobs")+
				tlsListener("l", tt.listener, "authenticatePeer: yes", "saslMechanisms: EXTERNAL"))
			eventually(t, "the hub listens", func() bool { return hub.Addr("l") != nil })
			connect := func(id string) (*testServer, func(...testca.Pair)) {
				profile, revoke := revocableProfile(t, ca, pairs[id])
				return start(t, section("router", "mode: edge", "id: "+id)+profile+
					section("connector", "host: 127.0.0.1", "port: "+port(hub.Addr("l")), "sslProfile: p", tt.connector)), revoke
			}
			connect("good")
			site, revokeAtSite := connect("bad")
			good := hub.awaitNewestConnection("good")
			hub.awaitNewestConnection("bad")
			judge := hub
			if tt.revokesHub {
				judge = site
				revokeAtSite(pairs["hub"])
			} else {
				revoke(pairs["bad"])
			}
			judge.awaitLog("Closing the connection with")
			eventually(t, "a refused handshake", func() bool {
				return slices.ContainsFunc(judge.router.Failures().Recent, func(f router.Failure) bool {
					return strings.Contains(f.Reason, "SSL Failure") && strings.HasSuffix(f.Reason, "is revoked")
				})
			})
			eventually(t, "only the other site is connected", func() bool {
				return hub.certifiedCount() == 1 && !hasConnectionOf(hub, "bad")
			})
			if now := hub.awaitNewestConnection("good"); now.ID != good.ID {
				t.Errorf("the other site has connection %d, want still %d", now.ID, good.ID)
			}
		})
	}
}

func TestRevokedHTTPClientIsDisconnected(t *testing.T) {
	ca := testca.New(t, "CA")
	client := ca.For(t, "client")
	profile, revoke := revocableProfile(t, ca, ca.For(t, "localhost"))
	r := start(t, profile+tlsListener("l", "http: yes", "authenticatePeer: yes"))
	tc := tlsClient(t, r.dialTo("l"), &client)
	fmt.Fprint(tc, "GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n")
	eventually(t, "the handshake", func() bool { return r.certifiedCount() == 1 })
	revoke(client)
	r.closeRevoked()
	expectEnd(t, tc)
}

// expectEnd reads a connection until it ends, which must be before its deadline.
func expectEnd(t *testing.T, tc *tls.Conn) {
	t.Helper()
	if _, err := io.Copy(io.Discard, tc); os.IsTimeout(err) {
		t.Error("the connection is still open")
	}
}

// SEC 2.10: one member's list ends the connections in both directions, on the cluster's port and on its routerPort.
func TestRevokedMemberIsDisconnected(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	ca, routerPort := testca.New(t, "CA"), freeport.Get(t)
	members := fmt.Sprintf("members: A=127.0.0.1:%d,B=127.0.0.2:%d", freeport.Get(t), freeport.Get(t))
	join := func(id string, own testca.Pair) (*testServer, func(...testca.Pair)) {
		profile, revoke := revocableProfile(t, ca, own)
		return start(t, section("router", "id: "+id)+section("broker", "name: b1", "dataDir: "+t.TempDir())+profile+
			section("brokerCluster", "name: c1", members, fmt.Sprint("routerPort: ", routerPort), "sslProfile: p")), revoke
	}
	pairs := []testca.Pair{ca.For(t, "127.0.0.1"), ca.For(t, "127.0.0.2")}
	a, revokeAtA := join("A", pairs[0])
	b, revokeAtB := join("B", pairs[1])
	isJoined := func() bool {
		first, second := a.Cluster("b1").Status(), b.Cluster("b1").Status()
		return first.InSync() && second.InSync() && hasConnectionOf(a, "B")
	}
	for i, judge := range []struct {
		*testServer
		revoke func(...testca.Pair)
	}{{a, revokeAtA}, {b, revokeAtB}} {
		eventually(t, "the members are connected", isJoined)
		judge.revoke(pairs[1-i])
		judge.closeRevoked()
		a.memberBecomes(cluster.Stalled, "")
		b.memberBecomes(cluster.Stalled, "")
		eventually(t, "no connection is left", func() bool { return judge.certifiedCount() == 0 && !hasConnectionOf(a, "B") })
		nc, err := net.Dial("tcp", fmt.Sprintf("127.0.0.%d:%d", i+1, routerPort))
		if err != nil {
			t.Fatal(err)
		}
		nc.SetDeadline(time.Now().Add(testTimeout))
		if _, err := tlsClient(t, nc, &pairs[1-i]).Read(make([]byte, 1)); !strings.Contains(fmt.Sprint(err), "bad certificate") {
			t.Errorf("the routerPort answers a revoked member with %v", err)
		}
		nc.Close()
		judge.revoke()
	}
}

func hasConnectionOf(r *testServer, container string) bool {
	return slices.ContainsFunc(r.router.Connections(), func(c router.ConnectionInfo) bool { return c.Container == container })
}

// SEC 4.10
func TestRemovedUserIsDisconnected(t *testing.T) {
	t.Parallel()
	users, conf := usersFileWith(t, "gone", "stays")
	_, _, profile := tlsFiles(t)
	hub := start(t, strings.Replace(conf, "}", "mode: interior\nid: hub\n}", 1)+profile+section("queue", "name: jobs")+listenerL+tlsListener("tls")+
		loopback("queues", "role: broker")+loopback("edge", "role: edge", "managers: gone, stays")+loopback("web", "console: yes", "managers: gone, stays"))
	sessions := map[string]*consoleUser{}
	for _, user := range []string{"gone", "stays"} {
		for _, listener := range []string{"l", "queues"} {
			if err := hub.admission(listener, goamqp.SASLTypePlain(user, "secret")); err != nil {
				t.Fatal(err)
			}
		}
		connector := func(listener string, attrs ...string) string {
			return section("connector", append(attrs, "host: 127.0.0.1", "port: "+port(hub.Addr(listener)), "saslUsername: "+user, "saslPassword: pass:secret")...)
		}
		start(t, section("router", "mode: edge", "id: "+user)+profile+connector("edge", "role: edge")+connector("web", "websocketPath: /")+
			connector("tls", "sslProfile: p", "verifyHostname: no"))
		sessions[user] = hub.visit("web")
		if status, answer := sessions[user].request("login", `{"user": "`+user+`", "password": "secret"}`); status != http.StatusOK {
			t.Fatal(answer)
		}
	}
	const each = 7 // a console session has two connections
	hasLogins := func(n int) func() bool {
		return func() bool {
			hub.logins.mu.Lock()
			defer hub.logins.mu.Unlock()
			return len(hub.logins.open) == n
		}
	}
	idsOf := func(user string) (ids []uint64) {
		for _, c := range hub.router.Connections() {
			if c.User == user {
				ids = append(ids, c.ID)
			}
		}
		return slices.Sorted(slices.Values(ids))
	}
	eventually(t, "all connections", func() bool { return hasLogins(2*each)() && len(idsOf("stays")) == each })
	before := idsOf("stays")
	if err := security.RemoveUser(users, "gone"); err != nil {
		t.Fatal(err)
	}
	eventually(t, "only the other user's connections", func() bool {
		hub.closeRevoked()
		return hasLogins(each)() && len(idsOf("gone")) == 0
	})
	hub.awaitLog(`the user "gone" has been removed`)
	for user, want := range map[string]int{"gone": http.StatusUnauthorized, "stays": http.StatusOK} {
		eventually(t, fmt.Sprint("status ", want, " for the session of ", user), func() bool {
			status, _ := sessions[user].request("schema", "")
			return status == want
		})
	}
	if after := idsOf("stays"); !slices.Equal(after, before) {
		t.Errorf("the other user has the connections %v, want still %v", after, before)
	}
}

// SEC 2.11
func TestRemovedCAEndsConnectionsAtAReload(t *testing.T) {
	t.Parallel()
	removed, dir, profile := tlsFiles(t)
	kept := testca.New(t, "Kept")
	trust := func(cas ...testca.Pair) {
		var file []byte
		for _, ca := range cas {
			file = append(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.Cert.Raw})...)
		}
		if err := os.WriteFile(filepath.Join(dir, "ca.pem"), file, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	trust(removed, kept)
	conf := profile + tlsListener("l", "saslMechanisms: EXTERNAL")
	r, leaving, staying := start(t, conf), removed.For(t, "leaving"), kept.For(t, "staying")
	tc := tlsClient(t, r.dialTo("l"), &leaving)
	tlsClient(t, r.dialTo("l"), &staying)
	eventually(t, "the handshakes", func() bool { return r.certifiedCount() == 2 })
	for _, step := range []struct {
		name string
		do   func()
		want int
	}{
		{"an empty file and a reload", func() { trust(); r.mustReload(conf) }, 2},
		{"a removed CA", func() { trust(kept); r.closeRevoked() }, 2},
		{"the next reload", func() { r.mustReload(conf) }, 1},
	} {
		if step.do(); r.certifiedCount() != step.want {
			t.Errorf("after %s: %d connections, want %d", step.name, r.certifiedCount(), step.want)
		}
	}
	expectEnd(t, tc)
}
