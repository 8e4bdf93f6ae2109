package compare

import (
	"cmp"
	"strings"

	"qdrouter/address"
	"qdrouter/internal/problem"
	"qdrouter/management/client"
)

// LinkRouteAttributes are the attributes of router.config.linkRoute that [OwnersOf] reads.
var LinkRouteAttributes = []string{"prefix", "pattern", "subscriptionOwners"}

// An Owner is the container id under which an external broker keeps the durable subscriptions that
// clients create through one link route of a router.
type Owner struct {
	router, containerID string
	route               string // the prefix or pattern, for a sentence
	source              routedSource
}

// A routedSource is what two routers must have in common for a subscriber to fail over between them.
type routedSource struct {
	broker  string
	pattern string // with dots for slashes, which separate words alike
}

// OwnersOf reads a router's table of link routes, which may be nil.
func OwnersOf(router string, linkRoutes *client.Table) (owners []Owner) {
	for _, l := range entitiesOf(linkRoutes) {
		pattern, _ := address.ParsePattern(l.Text("prefix"), l.Text("pattern"))
		dotted := strings.ReplaceAll(string(pattern), "/", ".")
		for _, e := range l.Map("subscriptionOwners") {
			id, _ := e.Value.(string)
			owners = append(owners, Owner{router, id, cmp.Or(l.Text("prefix"), l.Text("pattern")), routedSource{e.Key, dotted}})
		}
	}
	return owners
}

// SubscriptionOwners finds the routers that route the same receivers to one broker under different
// container ids (RT L40a). It reports each such router once. compared reports whether two routers
// have such a route in common.
func SubscriptionOwners(all []Owner) (found []Finding, compared bool) {
	first := map[routedSource]Owner{}
	for _, o := range all {
		if known, seen := first[o.source]; !seen || o.router < known.router {
			first[o.source] = o
		}
	}
	reported := map[string]bool{} // by router
	for _, b := range all {
		a := first[b.source]
		compared = compared || a.router != b.router
		if a.containerID != b.containerID && !reported[b.router] {
			reported[b.router] = true
			found = append(found, SubscriptionsSplit.finding(problem.Critical, b.router, "",
				"Routers %s and %s route the receivers of %s to one broker under different container ids, %s and %s: "+
					"a durable subscriber that fails over gets a new, empty subscription", a.router, b.router, b.route, a.containerID, b.containerID))
		}
	}
	return found, compared
}
