package broker

import (
	"cmp"
	"math"

	"qdrouter/internal/queuelink"
)

// The users of a tenant share a second set of quotas. By default these follow the broker's limits: a tenant gets half once the broker has
// served two tenants at a time. Until then it gets all but the last eighth, which lets another tenant start.

// tenantOf returns the tenant of a user, or "", and what that tenant uses.
func (q *quotas) tenantOf(user string) (string, userUsage) {
	tenant := queuelink.TenantOf(user)
	if u := q.tenants[tenant]; u != nil {
		return tenant, *u
	}
	return tenant, userUsage{}
}

// tenantMemory returns a tenant's quota of memory. The last eighth is kept by exceeded.
func (q *quotas) tenantMemory() int64 {
	switch {
	case q.TenantMemory > 0:
		return q.TenantMemory
	case q.severalTenants:
		return max(q.usage.MemoryLimit/2, q.UserMemory)
	}
	return math.MaxInt64
}

// tenantQueues returns a tenant's quota of queues; 0 = no limit.
func (q *quotas) tenantQueues() int {
	if q.severalTenants {
		return cmp.Or(q.TenantQueues, q.Queues-q.Queues/2)
	}
	return cmp.Or(q.TenantQueues, q.Queues-q.Queues/8)
}

// tenantUser returns the pseudo-user that is charged for the queues of a tenant that none of its users has created through a link. space
// is the prefix of the tenant's addresses.
func tenantUser(space string) string { return queuelink.InTenant("the queues", space) }

// tenantUserFor returns the tenantUser of a user's tenant if name is in that tenant's address space, and otherwise "".
func tenantUserFor(user, name string) string {
	tenant := queuelink.TenantOf(user)
	for i := 0; tenant != "" && i < min(len(name), maxSpaceLength); i++ {
		if name[i] != '/' {
			continue
		}
		if candidate := tenantUser(name[:i+1]); queuelink.TenantOf(candidate) == tenant {
			return candidate
		}
	}
	return ""
}

// maxSpaceLength is the length of the longest address.Space.
const maxSpaceLength = 256

// tenantUserFor is tenantUserFor for the user who is charged for n, or else for the tenant that has last updated it.
func (n *node) tenantUserFor(k *core, name string) string {
	if n.onDemand == nil {
		return tenantUserFor(k.quotas.updatedBy[n], name)
	}
	return tenantUserFor(n.onDemand.user, name)
}

// adopt charges a queue whose creator is unknown to the tenant of a user who uses it, if it is in that tenant's address space.
func (n *node) adopt(k *core, user string) {
	if k.classifyQueues(); n.onDemand == nil || !n.onDemand.creatorUnknown {
		return
	}
	if owner := tenantUserFor(user, n.q.Definition.Name); owner != "" {
		n.chargeTo(k, owner)
	}
}

// adoptFrom is adopt for a queue that gets a message from source.
func (n *node) adoptFrom(k *core, source *node) {
	if source.onDemand != nil {
		n.adopt(k, source.onDemand.user)
	} else if user := k.quotas.updatedBy[source]; user != "" {
		n.adopt(k, user)
	}
}

// chargeTo moves the charges of an on-demand queue to another user. It checks no limit.
func (n *node) chargeTo(k *core, user string) {
	was := n.onDemand
	n.stopMetering(k)
	n.meter(k, &onDemand{account: account{user: user}, template: was.template, dynamic: was.dynamic})
}

// keepInTenant makes sure that an on-demand queue is charged to the tenant with that address space, or to one of its users.
func (n *node) keepInTenant(k *core, space string) {
	k.classifyQueues()
	if user := tenantUser(space); n.onDemand == nil {
		k.quotas.updatedBy[n] = user
	} else if queuelink.TenantOf(n.onDemand.user) != queuelink.TenantOf(user) {
		n.chargeTo(k, user)
	}
}
