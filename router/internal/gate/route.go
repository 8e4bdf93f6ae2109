package gate

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/internal/access"
	"qdrouter/internal/queuelink"
)

// This file decides which link routes a peer may create for its own connection (EDGE 4.7).

var errRoutesAgent = errors.New("a link route for " + access.Agent + " needs the right to change the whole network")

// CheckRoute returns an error unless the peer may create the link route key. Every router of the
// network gives a route all links that its pattern matches, so a restricted peer needs the right to
// those addresses in one spelling; see [Principal.MayServeRoute] for the others. A client that may
// change the router could create any route.
func (who Principal) CheckRoute(key address.Key) error {
	may := who.Permissions()
	if access.RoutesAgent(key) && (!may.Change || may.Scope != access.Network) {
		return errRoutesAgent
	}
	sends, pattern, _ := key.Route()
	words := pattern.Tokens()
	if tenant := address.Pattern(who.Tenant).Tokens(); len(words) > len(tenant) && slices.Equal(words[:len(tenant)], tenant) {
		words = words[len(tenant):] // a tenant's rights omit its space
	} else if who.routesOnlyItsSpace(may) {
		return fmt.Errorf("the link route '%s' lies outside the address space '%s'", pattern, who.Tenant)
	}
	if who.Role == Client && who.Tenant == "" && !may.Change && len(words) > 0 && mayStartReservedAddress(words[0]) {
		return fmt.Errorf("the link route '%s' needs the right to change the router, because it matches the reply addresses of other clients", pattern)
	}
	if !who.hasLimitedRoutes(may) {
		return nil
	}
	if len(words) == 2 && words[1] == "#" && slices.Contains(singleAddresses, words[0]) {
		words = words[:1]
	}
	own := address.Pattern(strings.Join(words, "."))
	takesUnsubscribes := !sends && address.ShapeOfPattern(own).Meets(address.ShapeOfName(queuelink.AnyTopic))
	if takesUnsubscribes { // a route that takes unsubscribe requests needs their address among the sources, as a client does
		if err := who.checkRouted(pattern, queuelink.AnyTopic, true); err != nil || own == queuelink.AnyTopic {
			return err
		}
	}
	return who.checkRouted(pattern, own, sends)
}

// MayServeRoute reports whether a link route that the peer has created may take a link to a full name.
// A pattern also matches other spellings of its words, which may be the names of another site or
// tenant. receives is true if the peer would get the link's messages.
func (who Principal) MayServeRoute(name string, receives bool) bool {
	may := who.Permissions()
	own, isInSpace := strings.CutPrefix(name, string(who.Tenant))
	if !isInSpace && who.routesOnlyItsSpace(may) {
		return false
	}
	if !who.hasLimitedRoutes(may) {
		return true
	}
	list, _ := who.routedList(receives || own == queuelink.AnyTopic)
	return list.Has(name, who.User) || list.Has(own, who.User)
}

// mayStartReservedAddress reports whether the first word of a pattern matches that of an address which
// a router generates, such as a reply address.
func mayStartReservedAddress(word string) bool {
	return word == "#" || word == "*" || strings.HasPrefix(word, "_$") || address.IsGlobal(word+"/")
}

// routesOnlyItsSpace reports whether the peer is a tenant's client that may not change the router.
func (who Principal) routesOnlyItsSpace(may access.Permissions) bool {
	return who.Role == Client && who.Tenant != "" && !(may.Change && (may.Scope == access.Network || may.Scope == access.Router))
}

// hasLimitedRoutes reports whether the peer's link routes must lie within its lists of addresses.
func (who Principal) hasLimitedRoutes(may access.Permissions) bool {
	return who.Trust.IsConfined() || (who.Role == Client && who.Rights != nil && !may.Change)
}

// routedList returns the list that limits the peer's link routes, and its setting. receives is true for
// the routes on which the peer gets messages.
func (who Principal) routedList(receives bool) (list *address.List, setting string) {
	switch {
	case who.Role != Client && who.Rights.Hosted != nil:
		return who.Rights.Hosted, "hostedAddresses"
	case receives:
		return who.Rights.Sources, "sources"
	}
	return who.Rights.Targets, "targets"
}

// singleAddresses are reserved words that no address continues, so that as a prefix each needs only
// the right to itself.
var singleAddresses = []string{queuelink.Coordinator, queuelink.AnyTopic, access.Agent}

// checkRouted returns an error that names the link route and the missing items, unless the peer may
// serve all addresses that match a pattern. receives is true if the peer would get their messages.
func (who Principal) checkRouted(route, addresses address.Pattern, receives bool) error {
	list, setting := who.routedList(receives)
	if missing := list.Missing(addresses, who.User); missing != nil {
		return fmt.Errorf("the link route '%s' needs '%s' among the %s of %s, because it matches those addresses",
			route, strings.Join(missing, ", "), setting, cmp.Or(who.Rights.Group, "the user"))
	}
	return nil
}
