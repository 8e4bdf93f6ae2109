//go:build interop

package interop

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"qdrouter/tests/internal/rig"
)

// Token lifetimes, in seconds.
const shortLife, longLife = 5, 3600

// The vhost "tokens" lists only the password user. The default vhost admits the test's management queries.
const tokenPolicy = `policy {
    enableVhostPolicy: yes
}
vhost {
    hostname: tokens
    groups: {
        "applications": {"tokenGroups": "sso:applications", "remoteHosts": "*", "sources": "work.app.*", "targets": "work.app.*"},
        "limited": {"tokenGroups": "sso:limited", "remoteHosts": "*", "sources": "work.limited.*", "targets": "work.limited.*", "maxMessagesPerSecond": 50},
        "staff": {"users": "alice", "remoteHosts": "*", "sources": "work.staff.*", "targets": "work.staff.*"}
    }
}
vhost {
    hostname: $default
    groups: {
        "test": {"users": "*", "remoteHosts": "*", "sources": "*", "targets": "*", "allowDynamicSource": true, "allowAnonymousSender": true}
    }
}
`

// A tokenSite is an OpenID provider and a router that accepts its tokens at url.
type tokenSite struct {
	provider    *rig.Process
	router      *rig.Router
	issuer, url string
}

func startTokenSite(t *testing.T) *tokenSite {
	t.Helper()
	users := filepath.Join(t.TempDir(), "users")
	if err := os.WriteFile(users, []byte("alice:secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	s := &tokenSite{provider: rig.StartNode(t, "../../interop/provider/provider.js")}
	s.issuer = s.provider.Must(t, "issuer")
	s.router = rig.Start(t, rig.Config{Router: "    usersFile: " + users, Extra: tokenPolicy + section("queueTemplate", "prefix: work") +
		section("tokenIssuer", "name: sso", "issuer: "+s.issuer, "audience: qdrouter", "groupsClaim: groups") +
		section("listener", "name: tokens", "host: 127.0.0.1", "port: 0", "authenticatePeer: yes", "tokenIssuer: sso", "policyVhost: tokens",
			"idleTimeoutSeconds: 0")}) // Proton's blocking connections send no heartbeats between commands
	s.url = fmt.Sprint("amqp://127.0.0.1:", s.router.Port(t, "tokens"))
	return s
}

// tokenRequest returns the URL and body of a client-credentials grant. The clients and their groups are in provider.js.
func (s *tokenSite) tokenRequest(client string, lifetime int) (endpoint, form string) {
	return fmt.Sprint(s.issuer, "/token?lifetime=", lifetime), "grant_type=client_credentials&client_secret=secret&client_id=" + client
}

func (s *tokenSite) token(t *testing.T, client string, lifetime int) string {
	t.Helper()
	endpoint, form := s.tokenRequest(client, lifetime)
	web := http.Client{Timeout: patience, Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := web.Post(endpoint, "application/x-www-form-urlencoded", strings.NewReader(form))
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	var reply map[string]any
	if err := json.NewDecoder(response.Body).Decode(&reply); err != nil || reply["access_token"] == nil {
		t.Fatalf("the provider issued no token: %v, %v", reply, err)
	}
	return fmt.Sprint(reply["access_token"])
}

// waitQdstat waits until a line of a qdstat table contains all the texts.
func (s *tokenSite) waitQdstat(t *testing.T, option string, texts ...string) {
	t.Helper()
	var out string
	rig.Eventually(t, patience, func() bool {
		out = s.router.Qdstat(t, option)
		for line := range strings.Lines(out) {
			if containsAll(line, texts...) {
				return true
			}
		}
		return false
	}, func() string { return fmt.Sprintf("qdstat %s has no line with %q:\n%s", option, texts, out) })
}

func containsAll(s string, texts ...string) bool {
	for _, text := range texts {
		if !strings.Contains(s, text) {
			return false
		}
	}
	return true
}

// A tokenLibrary is a client library and the SASL mechanism by which it presents a token.
type tokenLibrary struct {
	name, mechanism string
	dial            dialer
}

func (l tokenLibrary) login(t *testing.T, s *tokenSite, token string) tokenConn {
	t.Helper()
	c, err := l.dial(t, s.url, l.mechanism, "token", token)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func checkExchange(t *testing.T, c tokenConn, queue string, count int) {
	t.Helper()
	if got, err := c.exchange(queue, count); err != nil || got != sequence(count) {
		t.Fatalf("received %q, %v from %s, want %d messages in order", got, err, queue, count)
	}
}

// The cases mostly wait for tokens to expire, so they use goroutines instead of t.Parallel, which runs one test per CPU.
func TestTokens(t *testing.T) {
	t.Parallel()
	libraries := []tokenLibrary{
		{"jms", "XOAUTH2", processDialer(rig.StartJMS(t))},
		{"proton", "PLAIN", processDialer(rig.StartProton(t))},
		{"go-amqp", "XOAUTH2", dialGo},
	}
	s := startTokenSite(t)
	var cases sync.WaitGroup
	cases.Go(func() { t.Run("jms/failover", s.testFailover) })
	for _, l := range libraries {
		cases.Go(func() {
			t.Run(l.name+"/login", func(t *testing.T) { s.testLogin(t, l) })
			t.Run(l.name+"/password", func(t *testing.T) { s.testPassword(t, l) })
			t.Run(l.name+"/rate limit", func(t *testing.T) {
				checkExchange(t, l.login(t, s, s.token(t, "batch", longLife)), "work.limited."+l.name, 100)
			})
			t.Run(l.name+"/renewal and expiry", func(t *testing.T) { s.testRenewal(t, l) })
		})
	}
	cases.Wait()
	t.Run("key rotation", func(t *testing.T) { s.testRotation(t, libraries) })
}

func (s *tokenSite) testLogin(t *testing.T, l tokenLibrary) {
	c := l.login(t, s, s.token(t, "shop", longLife))
	checkExchange(t, c, "work.app.login."+l.name, 10)
	s.waitQdstat(t, "--connections", "sso:shop", l.mechanism)
	if _, err := c.exchange("work.staff."+l.name, 1); !containsAll(fmt.Sprint(err), "amqp:unauthorized-access") {
		t.Errorf("a send to another group's queue returned %v, want amqp:unauthorized-access", err)
	}
}

// A client with a password and default settings must not choose a token mechanism.
func (s *tokenSite) testPassword(t *testing.T, l tokenLibrary) {
	c, err := l.dial(t, s.url, "default", "alice", "secret")
	if err != nil {
		t.Fatal(err)
	}
	checkExchange(t, c, "work.staff."+l.name, 10)
}

func (s *tokenSite) testRenewal(t *testing.T, l tokenLibrary) {
	fresh := s.token(t, "shop", longLife)
	renewed := l.login(t, s, s.token(t, "shop", shortLife))
	if err := renewed.renew(fresh); err != nil {
		t.Fatal(err)
	}
	if err := renewed.renew(s.token(t, "batch", longLife)); err == nil {
		t.Error("a renewal with another user's token succeeded")
	}
	// A connection is closed within 2 s of the expiry. Without the renewal, the first connection would be closed before this one.
	expiring := l.login(t, s, s.token(t, "shop", shortLife+3))
	if got := expiring.awaitClose(t); !containsAll(got, "amqp:connection:forced", "the token has expired") {
		t.Errorf("the connection ended with %q, want the expiry error", got)
	}
	checkExchange(t, renewed, "work.app.renewed."+l.name, 10)
}

func (s *tokenSite) testFailover(t *testing.T) {
	endpoint, form := s.tokenRequest("mover", shortLife)
	count, got, _ := strings.Cut(rig.StartJMS(t).Must(t, "token-failover", s.url, "work.app.failover", endpoint, form), ": ")
	if sent, _ := strconv.Atoi(count); sent == 0 || got != sequence(sent) {
		t.Errorf("sent %s messages, and received %s", count, got)
	}
	s.waitQdstat(t, "--failures", "sso:mover", "token expired")
}

func (s *tokenSite) testRotation(t *testing.T, libraries []tokenLibrary) {
	withdrawn := s.token(t, "shop", longLife)
	libraries[0].login(t, s, withdrawn)
	s.provider.Must(t, "rotate")
	for _, l := range libraries {
		checkExchange(t, l.login(t, s, s.token(t, "shop", longLife)), "work.app.rotated."+l.name, 10)
		if _, err := l.dial(t, s.url, l.mechanism, "token", withdrawn); err == nil {
			t.Errorf("%s logged in with a token of the withdrawn key", l.name)
		}
	}
	s.waitQdstat(t, "--failures", "unknown key", "key-1")
}
