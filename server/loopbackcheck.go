package server

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"qdrouter/config"
)

// ownNameAddr is the address that Debian and Ubuntu give the machine's own name in /etc/hosts.
var ownNameAddr = netip.AddrFrom4([4]byte{127, 0, 1, 1})

// loopbackWarnings returns a warning for each cluster member and listener that seems meant for other machines, but whose host name
// confines it to loopback. resolve is bindAddrs, except in tests.
func loopbackWarnings(cfg *config.Config, resolve func(ctx context.Context, host, family string) ([]bindAddr, error)) (warnings []*config.Problem) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	loopbackOf := func(host string) netip.Addr { // invalid unless the host has only such addresses
		addrs, err := resolve(ctx, host, "")
		if err != nil || slices.ContainsFunc(addrs, func(a bindAddr) bool { return !a.ip.IsLoopback() }) {
			return netip.Addr{}
		}
		return addrs[0].ip
	}
	warn := func(e *config.Entity, attr, host string, ip netip.Addr, advice string) {
		if trimBrackets(host) != ip.String() {
			warnings = append(warnings, e.Problem(attr, "", fmt.Sprintf(
				"%s resolves to the loopback address %s here, so other machines cannot connect: %s, or correct /etc/hosts", host, ip, advice)))
		}
	}
	isRemote := func(m config.ClusterMember) bool {
		host, _, _ := net.SplitHostPort(m.Address)
		return !loopbackOf(host).IsValid()
	}
	for _, c := range cfg.Of("brokerCluster") {
		members, _ := config.ParseMembers(c.Str("members")) // validated with the configuration
		host, port, _ := net.SplitHostPort(clusterListenAddress(c, members))
		if ip := loopbackOf(host); ip.IsValid() && host != "localhost" && slices.ContainsFunc(members, isRemote) {
			warn(c, "members", host, ip, "set listen to 0.0.0.0:"+port)
		}
	}
	for _, l := range cfg.Of("listener") {
		if host := l.Str("host"); !l.Has("cluster") && loopbackOf(host) == ownNameAddr {
			warn(l, "host", host, ownNameAddr, "remove host")
		}
	}
	return warnings
}
