package issuer

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"

	"qdrouter/amqp/sasl"
	"qdrouter/internal/testkit/issuertest"
)

func settingsFor(source KeySource) Settings {
	return Settings{Name: "corp", Audience: issuertest.Audience, UserClaim: "sub", KeySource: source, Note: func(error) {}}
}

func open(t *testing.T, s Settings, previous *Issuer) *Issuer {
	i := New(s, previous)
	t.Cleanup(i.Close)
	return i
}

func withFile(t *testing.T, keys ...*issuertest.Key) Settings {
	file := filepath.Join(t.TempDir(), "keys")
	issuertest.WriteFile(t, file, string(issuertest.KeySet(keys...)))
	return settingsFor(KeySource{Issuer: issuertest.Issuer, File: file})
}

// expect verifies a token of the key. cause is a part of the error, or "" for none.
func expect(t *testing.T, i *Issuer, key *issuertest.Key, cause string) error {
	t.Helper()
	_, err := i.Verify(t.Context(), key.Token("alice", time.Hour, issuertest.Claims{"iss": i.Issuer}))
	if (err == nil) != (cause == "") || !strings.Contains(fmt.Sprint(err), cause) {
		t.Errorf("key %s: error %v, want %q", key.KeyID, err, cause)
	}
	return err
}

// SEC 8.3, 8.4.
func TestClaims(t *testing.T) {
	type claims = issuertest.Claims
	key := issuertest.NewKey("a")
	for _, c := range []struct {
		user, groups string
		claims       claims
		want         string
	}{
		{"sub", "", claims{"aud": []string{"x", issuertest.Audience}, "nbf": time.Now().Unix() + 20}, "alice [] <nil>"},
		{"sub", "realm_access.roles", claims{"realm_access": claims{"roles": []string{"a", "b"}}}, `alice ["a" "b"] <nil>`},
		{"sub", "kubernetes.io.namespace", claims{"kubernetes.io": claims{"namespace": "shop"}}, `alice ["shop"] <nil>`},
		{"sub", "scope", claims{"scope": "a b"}, `alice ["a" "b"] <nil>`},
		{"sub", "groups", claims{"groups": "not admins"}, `alice ["not admins"] <nil>`},
		{"sub", "groups", claims{"groups": []int{1}}, "neither a string nor a list"},
		{"email", "", claims{"email": "a@example.com", "email_verified": true}, "a@example.com [] <nil>"},
		{"email", "", claims{"email": "a@example.com", "email_verified": false}, "not verified"},
		{"sub", "", claims{"sub": nil}, "names no user"},
		{"sub", "", claims{"sub": "anonymous"}, "reserved"},
		{"sub", "", claims{"sub": "a\nb"}, "invalid characters"},
		{"sub", "", claims{"exp": nil, "EXP": time.Now().Unix() + 100}, "no expiry"},
		{"sub", "", claims{"exp": "soon"}, "claims are invalid"},
		{"sub", "", claims{"iat": time.Now().Unix() + 1000}, "in the future"},
	} {
		s := withFile(t, key)
		s.UserClaim, s.GroupsClaim = c.user, c.groups
		who, err := open(t, s, nil).Verify(t.Context(), key.Token("alice", time.Hour, c.claims))
		if got := fmt.Sprintf("%s %q %v", who.User, who.Groups, err); !strings.Contains(got, c.want) {
			t.Errorf("%v: %s, want %s", c.claims, got, c.want)
		}
	}
}

// SEC 8.2.
func TestKeyFile(t *testing.T) {
	strong, _ := rsa.GenerateKey(rand.Reader, 2048)
	weak, _ := rsa.GenerateKey(rand.Reader, 1024)
	_, edwards, _ := ed25519.GenerateKey(rand.Reader)
	key := func(id string, private any, algorithm, use string) *issuertest.Key {
		return &issuertest.Key{JSONWebKey: jose.JSONWebKey{KeyID: id, Key: private, Algorithm: algorithm, Use: use}}
	}
	usable := []*issuertest.Key{key("rsa", strong, "RS256", "sig"), key("ed", edwards, "EdDSA", "")}
	unusable := []*issuertest.Key{key("weak", weak, "RS256", ""), key("enc", strong, "RS256", "enc")}
	i := open(t, withFile(t, slices.Concat(usable, unusable)...), nil)
	for n := range 2 {
		expect(t, i, usable[n], "")
		expect(t, i, unusable[n], "unknown key")
	}
	expect(t, i, key("", strong, "RS256", ""), "")
	expect(t, i, key("rsa", strong, "PS256", ""), "bad signature")

	issuertest.WriteFile(t, i.File, `{"keys": [`)
	expect(t, i, usable[0], "")
	issuertest.WriteFile(t, i.File, `{"keys": [{"kty": "oct", "k": "c2VjcmV0"}, {"kty": "future"}, null]}`)
	expect(t, i, usable[0], "unknown key")
}

// A provider serves HTTP on in-memory connections.
type provider struct {
	keys    atomic.Pointer[http.HandlerFunc]
	fetches atomic.Int32
	conns   chan net.Conn
}

const providerURL = "http://127.0.0.1:1"

func (p *provider) Accept() (net.Conn, error) {
	if c, ok := <-p.conns; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}
func (p *provider) Close() error   { close(p.conns); return nil }
func (p *provider) Addr() net.Addr { return &net.TCPAddr{} }

func (p *provider) answer(h http.HandlerFunc) { p.keys.Store(&h) }

func (p *provider) publish(keys ...*issuertest.Key) {
	p.answer(func(w http.ResponseWriter, _ *http.Request) { w.Write(issuertest.KeySet(keys...)) })
}

// withProvider runs a test on a simulated clock. The provider has no keys at first.
func withProvider(t *testing.T, test func(*testing.T, *provider, Settings)) {
	synctest.Test(t, func(t *testing.T) {
		p := &provider{conns: make(chan net.Conn)}
		p.answer(http.NotFound)
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/keys" {
				fmt.Fprintf(w, `{"issuer": %q, "jwks_uri": %q}`, providerURL, providerURL+"/keys")
				return
			}
			p.fetches.Add(1)
			(*p.keys.Load())(w, r)
		})}
		go server.Serve(p)
		t.Cleanup(func() { synctest.Wait(); server.Close() })
		s := settingsFor(KeySource{Issuer: providerURL})
		s.Dial = func(context.Context, string) (net.Conn, error) {
			near, far := net.Pipe()
			p.conns <- far
			return near, nil
		}
		test(t, p, s)
	})
}

// SEC 8.2.
func TestRotationAndOutage(t *testing.T) {
	withProvider(t, func(t *testing.T, p *provider, s Settings) {
		a, b := issuertest.NewKey("a"), issuertest.NewKey("b")
		i := open(t, s, nil)
		if err := expect(t, i, a, "cannot be loaded"); !errors.Is(err, sasl.ErrTemporary) {
			t.Errorf("%v is not temporary", err)
		}
		p.publish(a)
		expect(t, i, a, "")
		p.publish(a, b)
		expect(t, i, b, "")

		p.publish(b)
		time.Sleep(refreshInterval + time.Second)
		if err := expect(t, i, a, "unknown key"); errors.Is(err, sasl.ErrTemporary) {
			t.Errorf("%v is temporary", err)
		}

		p.answer(http.NotFound)
		time.Sleep(2 * refreshInterval)
		expect(t, i, b, "")
		expect(t, i, issuertest.NewKey(""), "try again later")
		s.GroupsClaim = "changed"
		expect(t, open(t, s, i), b, "")
		s.Issuer += "/other"
		other := open(t, s, i)
		expect(t, other, b, "cannot be loaded")
		if _, _, err := other.Status(); !strings.Contains(fmt.Sprint(err), "names the issuer") {
			t.Errorf("status: %v", err)
		}
	})
}

// SEC 8.2.
func TestFetchRateIsBounded(t *testing.T) {
	withProvider(t, func(t *testing.T, p *provider, s Settings) {
		known, unknown := issuertest.NewKey("a"), issuertest.NewKey("b")
		p.publish(known)
		i := open(t, s, nil)
		var clients sync.WaitGroup
		for range 3 {
			clients.Go(func() {
				for range 60 {
					expect(t, i, unknown, "unknown key")
					time.Sleep(time.Second)
				}
			})
		}
		clients.Wait()
		if n, most := p.fetches.Load(), 1+demandBurst+int32(time.Minute/demandInterval); n > most {
			t.Errorf("%d fetches in a minute, want at most %d", n, most)
		}
	})
}

// SEC 8.2: a failed fetch ends in time, names its cause, and leaves the keys in use.
func TestFetchFailures(t *testing.T) {
	for cause, h := range map[string]http.HandlerFunc{
		"no complete answer":      func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
		"more than 1048576 bytes": func(w http.ResponseWriter, _ *http.Request) { w.Write(make([]byte, 2*maxDocument)) },
		"not a JSON Web Key Set":  func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"error": "maintenance"}`) },
		"too many redirects":      http.RedirectHandler("/keys", http.StatusFound).ServeHTTP,
		"fetched by https":        http.RedirectHandler("http://keys.invalid/keys", http.StatusFound).ServeHTTP,
	} {
		withProvider(t, func(t *testing.T, p *provider, s Settings) {
			key := issuertest.NewKey("a")
			p.publish(key)
			i := open(t, s, nil)
			expect(t, i, key, "")
			p.answer(h)
			began := time.Now()
			expect(t, i, issuertest.NewKey("b"), "cannot be loaded")
			if _, _, err := i.Status(); !strings.Contains(fmt.Sprint(err), cause) || time.Since(began) > fetchTimeout {
				t.Errorf("after %v: %v, want %q", time.Since(began), err, cause)
			}
			expect(t, i, key, "")
		})
	}
}

// SEC 8.2: the provider's certificate is verified, and it gets the router's own token.
func TestFetchWithTLS(t *testing.T) {
	key := issuertest.NewKey("a")
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") == "Bearer own" {
			w.Write(issuertest.KeySet(key))
		}
	}))
	defer server.Close()
	s := settingsFor(KeySource{Issuer: issuertest.Issuer, URL: server.URL})
	s.Dial = func(_ context.Context, address string) (net.Conn, error) { return net.Dial("tcp", address) }
	s.FetchTokenFile = filepath.Join(t.TempDir(), "token")
	issuertest.WriteFile(t, s.FetchTokenFile, "own\n")
	expect(t, open(t, s, nil), key, "cannot be loaded")
	s.TLS = func(string) (*tls.Config, error) {
		return server.Client().Transport.(*http.Transport).TLSClientConfig.Clone(), nil
	}
	expect(t, open(t, s, nil), key, "")
}

// SEC 8.2.
func TestOwnTokenGoesOnlyToTheConfiguredServer(t *testing.T) {
	withProvider(t, func(t *testing.T, p *provider, s Settings) {
		key := issuertest.NewKey("a")
		p.answer(func(w http.ResponseWriter, r *http.Request) {
			if configured := "http://"+r.Host == providerURL; configured != (r.Header.Get("Authorization") != "") {
				t.Errorf("%s got the authorization %q", r.Host, r.Header.Get("Authorization"))
			} else if configured {
				http.Redirect(w, r, "http://127.0.0.1:2/keys", http.StatusFound)
			} else {
				w.Write(issuertest.KeySet(key))
			}
		})
		s.FetchTokenFile = filepath.Join(t.TempDir(), "token")
		issuertest.WriteFile(t, s.FetchTokenFile, "own")
		expect(t, open(t, s, nil), key, "")
	})
}

func TestNestedHeaderIsNotDecoded(t *testing.T) {
	for depth, want := range map[int]error{maxHeaderNesting - 1: nil, maxHeaderNesting: errMalformed} {
		header := `{"alg":"ES256","x":` + strings.Repeat("[", depth) + strings.Repeat("]", depth) + "}"
		if _, err := parse(base64.RawURLEncoding.EncodeToString([]byte(header)) + ".e30.AAAA"); err != want {
			t.Errorf("depth %d: %v, want %v", depth, err, want)
		}
	}
}

// SEC 8.3, 8.9.
func TestTokenTypes(t *testing.T) {
	type claims = issuertest.Claims
	for _, c := range []struct {
		typ        string
		claims     claims
		acceptedBy string
	}{
		{`"JWT"`, nil, "access id any"},
		{`"JWS"`, nil, "access id any"},
		{`5`, nil, ""},
		{`"logout+jwt"`, nil, ""},
		{`"application/AT+JWT"`, nil, "access at+jwt any"},
		{`"JWT"`, claims{"typ": "Bearer"}, "access any"},
		{`"JWT"`, claims{"typ": "ID"}, "id any"},
		{`null`, claims{"token_use": "id"}, "id any"},
		{`"JWT"`, claims{"typ": "Refresh"}, ""},
		{`"JWT"`, claims{"events": claims{"http://schemas.openid.net/event/backchannel-logout": claims{}}}, ""},
		{`"at+jwt"`, claims{"cnf": claims{"jkt": "AAAA"}}, "any"},
	} {
		signed, err := parse(base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"ES256","typ":`+c.typ+"}")) + ".e30.AAAA")
		var got []string
		for _, setting := range []string{"access", "at+jwt", "id", "any"} {
			if err == nil && TokenType(setting).check(headerType(signed), c.claims) == nil {
				got = append(got, setting)
			}
		}
		if strings.Join(got, " ") != c.acceptedBy {
			t.Errorf("typ %s with %v is accepted by %q, want %q", c.typ, c.claims, got, c.acceptedBy)
		}
	}
}

// SEC 8.4.
func TestOmittedGroupsAreReported(t *testing.T) {
	key := issuertest.NewKey("a")
	for _, marker := range []issuertest.Claims{nil, {"hasgroups": true}, {"_claim_names": issuertest.Claims{"groups": "src1"}}} {
		s, notes := withFile(t, key), 0
		s.GroupsClaim, s.NoteOmittedGroups = "groups", func(string) { notes++ }
		i := open(t, s, nil)
		for range 2 {
			if _, err := i.Verify(t.Context(), key.Token("alice", time.Hour, marker)); err != nil || notes != len(marker) {
				t.Errorf("%v: error %v and %d notes, want none and %d", marker, err, notes, len(marker))
			}
		}
	}
}

// SEC 8.2.
func TestUnusableKeyNamesTheReason(t *testing.T) {
	set := string(issuertest.KeySet(issuertest.NewKey("a")))
	for member, want := range map[string]string{`"x5t": "AAAAAAAAAAAAAAAAAAAAAAAAAAA="`: "<nil>", `"use": "enc"`: "key 1: its use", `"x5c": ["!"]`: "x5c"} {
		if _, err := parseKeys("keys", []byte(strings.Replace(set, `"kty"`, member+`, "kty"`, 1))); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v, want %s", member, err, want)
		}
	}
}
