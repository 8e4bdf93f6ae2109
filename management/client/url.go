package client

import (
	"net"
	"net/url"
	"strconv"
	"strings"
)

// Schemes of a URL.
const (
	SchemeAMQP  = "amqp"
	SchemeAMQPS = "amqps" // TLS from the first byte
)

// A URL locates a router and, if it has an address, the agent to query.
type URL struct {
	Scheme   string // SchemeAMQP or SchemeAMQPS
	User     string // decoded
	Password string // decoded
	Host     string // without brackets
	Port     string // a number
	Address  string // "" when the URL has no path
}

// ParseURL reads [scheme://][user[:password]@][host][:port][/address]. The defaults are the scheme amqp, the host 0.0.0.0 and the
// scheme's port (MG 11.2).
func ParseURL(text string) (URL, error) {
	u := URL{Scheme: SchemeAMQP, Host: "0.0.0.0"}
	rest := strings.TrimPrefix(text, "//")
	if scheme, after, ok := strings.Cut(text, "://"); ok && !strings.Contains(scheme, "/") {
		u.Scheme = strings.ToLower(scheme)
		rest = after
	}
	if u.Scheme == "tcp" { // 1.19's tools accept tcp as an alias
		u.Scheme = SchemeAMQP
	}
	if u.Scheme != SchemeAMQP && u.Scheme != SchemeAMQPS {
		return URL{}, Failf(classBadValue, "unknown scheme %q in URL", u.Scheme)
	}
	authority, path := rest, ""
	if i := strings.IndexByte(rest, '/'); i >= 0 {
		authority, path = rest[:i], rest[i+1:]
	}
	u.Address = path

	hostPort := authority
	if i := strings.LastIndexByte(authority, '@'); i >= 0 {
		hostPort = authority[i+1:]
		user, password, _ := strings.Cut(authority[:i], ":")
		var err error
		if u.User, err = url.PathUnescape(user); err != nil {
			return URL{}, Failf(classBadValue, "user in URL: %w", err)
		}
		if u.Password, err = url.PathUnescape(password); err != nil {
			return URL{}, Failf(classBadValue, "password in URL: invalid percent-encoding")
		}
	}

	host, port, err := splitHostPort(hostPort)
	if err != nil {
		return URL{}, hidePassword(err, u.Address)
	}
	if host != "" {
		u.Host = strings.ToLower(host)
	}
	if port == "" {
		port = u.Scheme
	}
	u.Port, err = portNumber(port)
	return u, hidePassword(err, u.Address)
}

// hidePassword replaces an error that quotes the host or port if the path has an @. The quoted text is then probably
// the start of a password that contains a slash.
func hidePassword(err error, path string) error {
	if err != nil && strings.Contains(path, "@") {
		return Failf(classBadValue, "invalid host or port in URL: write a / in the user name or password as %%2F")
	}
	return err
}

// splitHostPort splits host:port. Both parts are optional, and the host may be in brackets.
func splitHostPort(text string) (host, port string, err error) {
	after := text
	if strings.HasPrefix(text, "[") {
		var ok bool
		if host, after, ok = strings.Cut(text[1:], "]"); !ok {
			return "", "", Failf(classBadValue, "missing ] in host %q", text)
		}
		if after != "" && after[0] != ':' {
			return "", "", Failf(classBadValue, "%q after the host", after)
		}
		return host, strings.TrimPrefix(after, ":"), nil
	}
	host, port, _ = strings.Cut(text, ":")
	if strings.Contains(port, ":") {
		return "", "", Failf(classBadValue, "IPv6 address %q needs brackets", text)
	}
	return host, port, nil
}

// portNumber returns, in decimal, the TCP port that a number or a service name stands for.
func portNumber(text string) (string, error) {
	switch text {
	// Not every system's /etc/services lists amqp and amqps.
	case SchemeAMQP:
		return "5672", nil
	case SchemeAMQPS:
		return "5671", nil
	}
	if n, err := strconv.Atoi(text); err == nil {
		if n < 0 || n > 65535 {
			return "", Failf(classBadValue, "port %d is out of range", n)
		}
		return strconv.Itoa(n), nil
	}
	n, err := net.LookupPort("tcp", text)
	if err != nil {
		return "", Failf(classBadValue, "Not a valid port number or service name: '%s'", text)
	}
	return strconv.Itoa(n), nil
}

// HostPort returns the address to dial.
func (u URL) HostPort() string { return net.JoinHostPort(u.Host, u.Port) }

// String returns the URL without user and password, for use in messages.
func (u URL) String() string {
	text := u.Scheme + "://" + u.HostPort()
	if u.Address != "" {
		text += "/" + u.Address
	}
	return text
}

// AgentAddress returns the address of the agent to query: the URL's own address, else that of the given router or edge router, else
// that of the connected router (MG 11.3).
func (u URL) AgentAddress(router, edgeRouter string) string {
	switch {
	case u.Address != "":
		return u.Address
	case router != "":
		return "_topo/0/" + router + "/$management"
	case edgeRouter != "":
		return "_edge/" + edgeRouter + "/$management"
	}
	return "$management"
}

// routerOf returns the ID in an agent address of the form _topo/AREA/ID/….
func routerOf(address string) (id string, ok bool) {
	parts := strings.Split(address, "/")
	if len(parts) < 4 || parts[0] != "_topo" {
		return "", false
	}
	return parts[2], true
}
