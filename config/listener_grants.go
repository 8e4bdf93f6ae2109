package config

import (
	"net/netip"
	"slices"
	"strings"
)

// This file says what a listener's section grants to its peers (SEC 10).

// Managers returns the user names in a listener's attribute managers. A comma does not end a certificate's
// subject, such as CN=alice,O=Example, if it is escaped or the next attribute follows without a space.
func (e *Entity) Managers() (users []string) {
	for item := range strings.SplitSeq(e.Str("managers"), ",") {
		user, last := strings.TrimSpace(item), len(users)-1
		switch {
		case last >= 0 && strings.Contains(users[last], "=") && (strings.HasSuffix(users[last], `\`) || (strings.HasPrefix(item, user) && strings.Contains(user, "="))):
			users[last] += "," + strings.TrimRight(item, " ")
		case user != "":
			users = append(users, user)
		}
	}
	return users
}

// saysNoLogin reports whether a listener's section has authenticatePeer: no.
func (e *Entity) saysNoLogin() bool {
	return e.IsGiven("authenticatePeer") && !e.Bool("authenticatePeer")
}

// InvitesAnonymous reports whether a listener's section asks for peers without a login.
func (e *Entity) InvitesAnonymous() bool {
	return e.saysNoLogin() || slices.Contains(strings.Fields(strings.ToUpper(e.Str("saslMechanisms"))), "ANONYMOUS")
}

// IsForRouters reports whether a listener or connector has the role inter-router or edge.
func (e *Entity) IsForRouters() bool {
	return e.Str("role") == "inter-router" || e.Str("role") == "edge"
}

var loopbackRanges = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("::1/128")}

// TrustsOwnAccount reports whether a listener recognizes root and the router's own account by the
// socket of a loopback peer. A listener for clients on other addresses does not, because a sidecar
// proxy would pass that account on to remote clients. Nor does one at which a local load balancer can
// claim any address.
func (e *Entity) TrustsOwnAccount() bool {
	balancers, _ := e.Balancers()
	isLocal := func(b netip.Prefix) bool { return slices.ContainsFunc(loopbackRanges, b.Overlaps) }
	return (e.OnLoopback() || e.saysNoLogin() || e.IsForRouters()) && !slices.ContainsFunc(balancers, isLocal)
}
