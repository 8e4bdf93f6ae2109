package web

import (
	"net/http/httptest"
	"strings"
	"testing"
)

// WEB 3.2.
func TestWhichPagesOpenAWebsocket(t *testing.T) {
	const (
		browser = "User-Agent: Mozilla/5.0"
		proxy   = "X-Forwarded-For: 192.0.2.1"

		direct, relayed, needsSecret, refused = "direct", "relayed", "needs a secret", "refused"
	)
	open, local := PageRule{}, PageRule{OnLoopback: true}
	listing := PageRule{Origins: []string{"https://app.example"}}
	for _, c := range []struct {
		name                 string
		rule                 PageRule
		host, origin, header string
		tls                  bool
		want                 string
	}{
		{"a program", open, "hub:1", "", "", false, direct},
		{"a program behind a proxy", open, "hub:1", "", proxy, false, relayed},
		{"the same, by RFC 7239", open, "hub:1", "", "Forwarded: for=192.0.2.1", false, relayed},
		{"a router", PageRule{ForRouters: true}, "hub:1", "", "", false, direct},

		{"Netty by address", local, "127.0.0.1:1", "http://127.0.0.1:1", "", false, direct},
		{"Netty by name", open, "Hub:1", "http://hub:1", "", false, relayed},
		{"Netty behind a local proxy", local, "hub", "http://hub", proxy, false, relayed},
		{"libwebsockets with TLS", open, "hub:1", "http://hub", "", true, relayed},
		{"no User-Agent, and another origin", open, "hub:1", "http://page.example:1", "", false, refused},

		{"the listener's own page", local, "localhost:1", "http://localhost:1", browser, false, direct},
		{"the same, by IPv6 address", local, "[::1]:1", "http://[::1]:1", browser, false, direct},
		{"the same, by the listener's name", PageRule{Host: "hub"}, "hub:1", "http://hub:1", browser, false, direct},
		{"the same, with HTTPS", open, "hub:1", "https://hub:1", browser, true, relayed},
		{"a page without TLS at a port with TLS", open, "localhost", "http://localhost", browser, true, refused},
		{"a page of another port", local, "localhost:1", "http://localhost:2", browser, false, refused},
		{"a page of another host", open, "localhost:1", "https://page.example", browser, false, refused},
		{"a sandboxed page", open, "localhost:1", "null", browser, false, refused},
		{"DNS rebinding", open, "page.example:1", "http://page.example:1", browser, false, refused},
		{"DNS rebinding without a User-Agent", local, "page.example:1", "http://page.example:1", "", false, refused},

		{"a listed origin", listing, "localhost:1", "https://app.example", browser, false, relayed},
		{"its other scheme", listing, "localhost:1", "http://app.example", browser, false, refused},
		{"any origin", PageRule{Origins: []string{"*"}}, "localhost:1", "null", browser, false, relayed},
		{"a listener with passwords", PageRule{Secrets: true}, "localhost:1", "https://page.example", browser, false, needsSecret},
		{"a listener for routers", PageRule{ForRouters: true, Secrets: true}, "localhost:1", "https://page.example", browser, false, refused},
		{"its own page", PageRule{ForRouters: true}, "localhost:1", "http://localhost:1", browser, false, refused},
	} {
		r := httptest.NewRequest("GET", "/", nil)
		r.Host = c.host
		r.Header.Set("Origin", c.origin)
		if name, value, ok := strings.Cut(c.header, ": "); ok {
			r.Header.Set(name, value)
		}
		got := direct
		switch v, err := c.rule.admit(r, c.tls); {
		case err != nil:
			got = refused
		case v.ForeignOrigin() != "" && v.IsRelayed():
			got = needsSecret
		case v.IsRelayed():
			got = relayed
		}
		if got != c.want {
			t.Errorf("%s (Host %s, Origin %q): %s, want %s", c.name, c.host, c.origin, got, c.want)
		}
	}
}
