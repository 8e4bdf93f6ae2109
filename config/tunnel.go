package config

import (
	"fmt"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
	"unicode"
)

// This file has the settings for proxies, load balancers and compression (CFG L15c to L15e, RT F90b).

var (
	proxyAddress = regexp.MustCompile(`^(?:http://)?(?:([\w.-]+)|\[([[:xdigit:]:.]+)\]):(\d+)/?$`)
	urlPath      = regexp.MustCompile(`^/(?:[\w.~!$&'()*+,;=:@/?-]|%[[:xdigit:]]{2})*$`)
)

// Proxy returns the address of a connector's HTTP proxy, if it has a valid one.
func (e *Entity) Proxy() (host, port string, ok bool) {
	m := proxyAddress.FindStringSubmatch(e.Str("proxy"))
	if m == nil {
		return "", "", false
	}
	number, _ := strconv.Atoi(m[3])
	return m[1] + m[2], m[3], number > 0 && number <= maxPort
}

// Balancers returns the addresses from which a listener takes the PROXY protocol.
func (e *Entity) Balancers() (list []netip.Prefix, err error) {
	for item := range strings.FieldsSeq(strings.ReplaceAll(e.Str("proxyProtocolFrom"), ",", " ")) {
		prefix, _ := netip.ParsePrefix(item)
		if ip, err := netip.ParseAddr(item); err == nil && ip.Zone() == "" {
			prefix = netip.PrefixFrom(ip, ip.BitLen())
		}
		if !prefix.IsValid() || prefix.Addr().Is4In6() {
			return nil, fmt.Errorf("%q is not an address or range such as 10.0.0.5, 10.0.0.0/24 or fd00::/64", item)
		}
		list = append(list, prefix)
	}
	return list, nil
}

func checkBalancers(e *Entity) []error {
	if _, err := e.Balancers(); err != nil {
		return []error{attrErrorf(e.Type, "proxyProtocolFrom", "Invalid value for 'proxyProtocolFrom': %v", err)}
	}
	return nil
}

// checkTunnel checks a connector. Its errors quote no value, because a proxy's URL often contains a password.
func checkTunnel(e *Entity) (errs []error) {
	refuse := func(condition bool, attr, why string) {
		if condition {
			errs = append(errs, attrErrorf(e.Type, attr, "Invalid value for '%s': %s", attr, why))
		}
	}
	role, path, proxy, user := e.Str("role"), e.Str("websocketPath"), e.Str("proxy"), e.Str("proxyUsername")
	_, _, valid := e.Proxy()
	if e.Bool("compression") && role != "inter-router" && role != "edge" {
		errs = append(errs, attrErrorf(e.Type, "compression", "compression not allowed for role %s: it needs role inter-router or edge", role))
	}
	refuse(path != "" && !urlPath.MatchString(path), "websocketPath", "it must be a URL path such as / or /amqp")
	refuse(proxy != "" && !valid, "proxy", "it must be host:port or http://host:port. A login belongs in proxyUsername and proxyPassword")
	refuse(user != "" && (proxy == "" || e.Str("proxyPassword") == ""), "proxyUsername", "it needs proxy and proxyPassword")
	refuse(strings.Contains(user, ":") || strings.ContainsFunc(user, unicode.IsControl), "proxyUsername", "it cannot contain a colon or a control character")
	refuse(user == "" && e.Str("proxyPassword") != "", "proxyPassword", "it needs proxyUsername")
	return errs
}
