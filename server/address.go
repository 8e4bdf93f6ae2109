package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"syscall"
	"unicode"
	"unicode/utf8"
)

// Values of the attributes socketAddressFamily and protocolFamily.
const (
	familyIPv4 = "IPv4"
	familyIPv6 = "IPv6"
)

// wellKnownPorts are the service names of AMQP, which not every system's
// services database has (CFG 3.2).
var wellKnownPorts = map[string]uint16{"amqp": 5672, "amqps": 5671}

// lookupPort converts the port of a listener or connector, a number or a service name, to a number.
func lookupPort(port string) (uint16, error) {
	if n, ok := wellKnownPorts[port]; ok {
		return n, nil
	}
	if n, err := strconv.ParseUint(port, 10, 16); err == nil {
		return uint16(n), nil
	}
	n, err := net.LookupPort("tcp", port)
	return uint16(n), err
}

// A bindAddr is an IP address to listen on. A tcp6 socket never accepts IPv4 connections (CFG L5).
type bindAddr struct {
	network string // tcp4 or tcp6
	ip      netip.Addr
}

// bindAddrs resolves the host of a listener to the addresses of the given family (CFG L5). An empty host means the wildcard
// addresses of both families.
func bindAddrs(ctx context.Context, host, family string) ([]bindAddr, error) {
	var ips []netip.Addr
	if host == "" {
		ips = []netip.Addr{netip.IPv4Unspecified(), netip.IPv6Unspecified()}
	} else if ip, err := netip.ParseAddr(trimBrackets(host)); err == nil {
		ips = []netip.Addr{ip}
	} else if ips, err = net.DefaultResolver.LookupNetIP(ctx, "ip", host); err != nil {
		return nil, err
	}
	var addrs []bindAddr
	seen := make(map[netip.Addr]bool)
	for _, ip := range ips {
		ip = ip.Unmap()
		a := bindAddr{"tcp4", ip}
		if ip.Is6() {
			a.network = "tcp6"
		}
		if seen[ip] || (family == familyIPv4 && !ip.Is4()) || (family == familyIPv6 && !ip.Is6()) {
			continue
		}
		seen[ip] = true
		addrs = append(addrs, a)
	}
	if len(addrs) == 0 {
		return nil, fmt.Errorf("host %s has no %s address", host, family)
	}
	return addrs, nil
}

// overlaps reports whether a and b would conflict if they were bound to the same port.
func (a bindAddr) overlaps(b bindAddr) bool {
	return a.network == b.network && (a.ip == b.ip || a.ip.IsUnspecified() || b.ip.IsUnspecified())
}

func trimBrackets(host string) string {
	if inner, ok := strings.CutPrefix(host, "["); ok {
		return strings.TrimSuffix(inner, "]")
	}
	return host
}

// listenAll opens the sockets of a listener, all on one port. It skips an address or family that this host lacks, provided that
// another address can be bound. After an error no socket stays open. keepAlive enables TCP keepalive on accepted connections.
//
// The backlog is the system's default, not the 50 of 1.19 (CFG L7), so that a burst of clients need not retransmit SYNs. Go sets
// SO_REUSEADDR and TCP_NODELAY.
func listenAll(ctx context.Context, host, port, family string, keepAlive bool) ([]net.Listener, error) {
	number, err := lookupPort(port)
	if err != nil {
		return nil, err
	}
	addrs, err := bindAddrs(ctx, host, family)
	if err != nil {
		return nil, err
	}
	var sockets []net.Listener
	var missing error
	var lc net.ListenConfig
	lc.SetMultipathTCP(false) // as in 1.19; multipath makes each accept slower
	if !keepAlive {
		lc.KeepAlive = -1
	}
	for _, a := range addrs {
		ln, err := lc.Listen(ctx, a.network, netip.AddrPortFrom(a.ip, number).String())
		switch {
		case errors.Is(err, syscall.EAFNOSUPPORT) || errors.Is(err, syscall.EADDRNOTAVAIL):
			missing = err
		case err != nil:
			for _, ln := range sockets {
				ln.Close()
			}
			return nil, err
		default:
			sockets = append(sockets, ln)
			number = numericAddr(ln.Addr()).Port()
		}
	}
	if len(sockets) == 0 {
		return nil, missing
	}
	return sockets, nil
}

// numericAddr returns the IP address and port of a TCP address, or the zero value for any other.
func numericAddr(a net.Addr) netip.AddrPort {
	if tcp, ok := a.(*net.TCPAddr); ok {
		ap := tcp.AddrPort()
		return netip.AddrPortFrom(ap.Addr().Unmap(), ap.Port())
	}
	return netip.AddrPort{}
}

// formatAddr formats an address for logs and management as ip:port, IPv6 without brackets (CFG L18).
func formatAddr(a net.Addr) string {
	ap := numericAddr(a)
	return fmt.Sprintf("%s:%d", ap.Addr(), ap.Port())
}

// systemErrorText returns the innermost text of err, worded as the C library does: "Address already in use".
func systemErrorText(err error) string {
	text := err.Error()
	var errno syscall.Errno
	var dns *net.DNSError
	switch {
	case errors.As(err, &errno):
		text = errno.Error()
	case errors.As(err, &dns):
		text = dns.Err
		if dns.IsNotFound {
			text = "Name or service not known"
		}
	}
	first, size := utf8.DecodeRuneInString(text)
	return string(unicode.ToUpper(first)) + text[size:]
}

func dialNetwork(family string) string {
	switch family {
	case familyIPv4:
		return "tcp4"
	case familyIPv6:
		return "tcp6"
	}
	return "tcp"
}

// dial connects to t and tries its addresses in the resolver's order. The error has the wording of 1.19, which log parsers expect.
func dial(ctx context.Context, network string, t target) (net.Conn, error) {
	number, err := lookupPort(t.port)
	if err != nil {
		return nil, fmt.Errorf("proton:io %s - connect to %s", systemErrorText(err), t.hostPort())
	}
	d := net.Dialer{Timeout: defaultHandshakeTimeout, FallbackDelay: -1}
	nc, err := withRedials(ctx, func(ctx context.Context) (net.Conn, error) {
		return d.DialContext(ctx, network, net.JoinHostPort(trimBrackets(t.host), strconv.Itoa(int(number))))
	})
	if err != nil {
		return nil, fmt.Errorf("proton:io %s - disconnected %s", systemErrorText(err), t.hostPort())
	}
	return nc, nil
}
