package web

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"

	"qdrouter/internal/base/socket"
)

// This file decides which web pages may open a WebSocket (WEB 3.2). A browser lets any page connect
// to any address, with the network access, the account and the client certificate of its user.

// A PageRule holds the settings of a listener that concern web pages.
type PageRule struct {
	Host       string   // the name or address that the listener is bound to
	OnLoopback bool     // that is a loopback address
	ForRouters bool     // the listener has the role inter-router or edge
	Secrets    bool     // the listener checks passwords or tokens
	Origins    []string // allowedOrigins, in the form of the Origin header
}

// IsOwnHost reports whether a request's Host is an IP address or a known name of this machine. Any
// other name may belong to a web page that has made it resolve to this machine (DNS rebinding).
func (p *PageRule) IsOwnHost(r *http.Request) bool {
	host := (&url.URL{Host: r.Host}).Hostname()
	if _, err := netip.ParseAddr(host); err == nil {
		return true
	}
	name, _ := os.Hostname()
	return strings.EqualFold(host, "localhost") || strings.EqualFold(host, name) || (p.Host != "" && strings.EqualFold(host, p.Host))
}

// IsForwarded reports whether a request says that it has passed a reverse proxy.
func IsForwarded(r *http.Request) bool {
	return slices.ContainsFunc([]string{"Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-IP", "Via"},
		func(header string) bool { return len(r.Header.Values(header)) > 0 })
}

// A visitor is what a WebSocket's request says about its client. Package transport asks for both facts.
type visitor struct {
	relayed bool
	foreign string
}

// IsRelayed reports whether the client may be another party than the process at the other end of the socket.
func (v visitor) IsRelayed() bool { return v.relayed }

// ForeignOrigin returns the origin of a page that needs a password or token, and otherwise "".
func (v visitor) ForeignOrigin() string { return v.foreign }

// A visitorSocket is an accepted WebSocket.
type visitorSocket struct {
	*socket.Websocket
	visitor
}

var errPageAsRouter = errors.New("a listener for routers takes no WebSocket request with an Origin header: connect to a listener of role normal")

// admit describes the client of a WebSocket request, or returns why it is refused.
func (p *PageRule) admit(r *http.Request, encrypted bool) (visitor, error) {
	origin := strings.ToLower(r.Header.Get("Origin"))
	switch {
	case origin == "":
		return visitor{relayed: IsForwarded(r)}, nil
	case p.ForRouters:
		return visitor{}, errPageAsRouter
	case p.isOwnPage(r, origin, encrypted) || p.isLibrary(r, origin):
		return visitor{relayed: IsForwarded(r) || !p.IsOwnHost(r)}, nil
	case slices.Contains(p.Origins, origin) || slices.Contains(p.Origins, "*"):
		return visitor{relayed: true}, nil
	}
	quoted := fmt.Sprintf("%.200q", origin)
	if !p.Secrets {
		return visitor{}, fmt.Errorf("a web page of the origin %s may connect only if the listener's allowedOrigins lists that origin", quoted)
	}
	return visitor{relayed: true, foreign: quoted}, nil
}

// isOwnPage reports whether a page comes from this listener, or from a proxy in front of it. With
// HTTPS the browser has checked the host name against a certificate, which rules out DNS rebinding.
func (p *PageRule) isOwnPage(r *http.Request, origin string, encrypted bool) bool {
	host := strings.ToLower(r.Host)
	return origin == "https://"+host || (origin == "http://"+host && !encrypted && p.IsOwnHost(r))
}

// isLibrary reports whether the client is a library that names its target as the origin, as Netty
// (Qpid JMS), websocket-client and libwebsockets do. Unlike a browser, they send no User-Agent.
// Without a proxy, they have no reason to reach a loopback listener under an unknown name.
func (p *PageRule) isLibrary(r *http.Request, origin string) bool {
	u, err := url.Parse(origin)
	if err != nil || len(r.Header.Values("User-Agent")) > 0 || (p.OnLoopback && !p.IsOwnHost(r) && !IsForwarded(r)) {
		return false
	}
	_, port, _ := net.SplitHostPort(r.Host)
	return strings.EqualFold(u.Hostname(), (&url.URL{Host: r.Host}).Hostname()) && (u.Port() == port || u.Port() == "")
}
