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

// This file confines an edge router that connects to a listener with multiTenant to its tenant's address space
// (CFG U2a). Its connection carries full addresses, so it gets restricted rights in place of a space.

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

// tenantRights returns the rights of a tenant's edge router. given are those of the tenant's clients, or nil without a policy.
func tenantRights(given *router.Rights, tenant string) (*router.Rights, error) {
	space, err := address.NewSpace(tenant)
	if err != nil || space == "" {
		return given, cmp.Or(err, errors.New("it has named no tenant: set policyVhost in the listener"))
	}
	all := address.NewList([]string{"*"})
	r := router.Rights{Group: fmt.Sprintf("the tenant '%s'", tenant), Sources: all, Targets: all,
		DynamicSource: true, AnonymousSender: true, UserIDProxy: true, WaypointLinks: true, FallbackLinks: true}
	if given != nil {
		r = *given
	}
	r.AnswersRequests = r.Targets.HasBareWildcard()
	if !r.ManagementScope.Set { // the default of a tenant's client is its space, which management cannot tell for an edge router
		r.ManagementScope = amqp.Some(access.None)
	}
	for _, list := range []**address.List{&r.Sources, &r.Targets, &r.Hosted} {
		within, ok := (*list).Within(space)
		if !ok {
			return given, errors.New("its group needs sources and targets, and not patterns")
		}
		*list = within
	}
	return &r, nil
}
