package policy

import (
	"cmp"
	"errors"
	"fmt"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/access"
	"qdrouter/router"
)

// At a listener with multiTenant, "all addresses" means the tenant's space for an edge router too (CFG U2a). Its
// connection carries full addresses, so this file gives it restricted rights in place of a space.

// confineToTenant returns the admission of such an edge router, given that of a peer at any other listener.
func confineToTenant(o *router.Opening, a router.Admission) router.Admission {
	if a.Refused != "" || !o.Incoming || o.Role != router.RoleEdge || o.Conn == nil || !o.Conn.MultiTenant {
		return a
	}
	var err error
	if a.Rights, err = tenantRights(a.Rights, cmp.Or(a.Vhost, o.Vhost, o.Hostname)); err != nil {
		a.Refused = "the listener has multiTenant, and cannot confine this edge router: " + err.Error()
		a.Told = &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: a.Refused}
	}
	return a
}

// SiteScope returns the management scope of an edge router whose group has a grant and the given rights.
// multiTenant is the setting of its listener. The scope tenant counts as none, because an edge router has no space.
func SiteScope(given *router.Rights, multiTenant bool) access.Scope {
	if multiTenant {
		given, _ = tenantRights(given, "any") // the scope does not depend on the tenant's name
	}
	return given.ScopeOutsideTenants()
}

// tenantRights returns the rights of a tenant's edge router. given are those of its group, or nil without a policy.
func tenantRights(given *router.Rights, tenant string) (*router.Rights, error) {
	space, err := address.NewSpace(tenant)
	if err != nil || space == "" {
		return given, cmp.Or(err, errors.New("it has named no tenant: set policyVhost in the listener"))
	}
	all, own := address.NewList([]string{"*"}), space.Full("*")
	r := router.Rights{Group: fmt.Sprintf("the tenant '%s'", tenant), Sources: all, Targets: all,
		DynamicSource: true, AnonymousSender: true, UserIDProxy: true, WaypointLinks: true, FallbackLinks: true, DynamicLinkRoutes: true}
	if given != nil {
		r = *given
	}
	var receivedAll bool
	r.Sources, receivedAll = r.Sources.Narrowed(own)
	r.Targets, r.AnswersRequests = r.Targets.Narrowed(own)
	r.Hosted, _ = r.Hosted.Narrowed(own)
	if (receivedAll || r.AnswersRequests) && !r.ManagementScope.Set { // the default would be the network, whose managers learn every name
		r.ManagementScope = amqp.Some(access.None)
	}
	return &r, nil
}
