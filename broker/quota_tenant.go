package broker

import (
	"fmt"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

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

// tenantUserFor is tenantUserFor for the user who is charged for n, or else for the tenant in quotas.usedBy. A subscription has the
// dead-letter addresses of its topic, so the topic's users count too.
func (n *node) tenantUserFor(k *core, name string) string {
	user := tenantUserFor(k.quotas.usedBy[n], name)
	if user == "" && n.onDemand != nil {
		user = tenantUserFor(n.onDemand.User(), name)
	}
	if s := n.subscription; user == "" && s != nil && s.topic.node != nil {
		return s.topic.node.tenantUserFor(k, name)
	}
	return user
}

// lacksTenant reports whether n is an on-demand queue that adopt may still connect with a tenant.
func (n *node) lacksTenant(k *core) bool {
	k.classifyQueues()
	d := n.onDemand
	return d != nil && (d.creatorUnknown || (queuelink.TenantOf(d.User()) == "" && k.quotas.usedBy[n] == ""))
}

// adopt notes that a user uses an on-demand queue in its tenant's address space. A queue whose creator is unknown is then charged to that
// tenant. One of a user outside tenants is not, but its dead letters are the tenant's.
func (n *node) adopt(k *core, user string) {
	if !n.lacksTenant(k) {
		return
	}
	switch owner := tenantUserFor(user, n.q.Definition.Name); {
	case owner == "":
	case n.onDemand.creatorUnknown:
		n.chargeTo(k, owner)
	default:
		k.quotas.usedBy[n] = owner
	}
}

// adoptFrom is adopt for a queue that gets a message from source.
func (n *node) adoptFrom(k *core, source *node) {
	if n.lacksTenant(k) {
		n.adopt(k, source.tenantUserFor(k, n.q.Definition.Name))
	}
}

// chargeTo moves the charges of an on-demand queue to another user. It checks no limit.
func (n *node) chargeTo(k *core, user string) {
	was := n.onDemand
	n.stopMetering(k)
	n.meter(k, user, &onDemand{template: was.template, dynamic: was.dynamic})
}

// takeOver is chargeTo for a tenantUser, or returns why the queue would take that tenant too far beyond a quota. Its creator could
// otherwise be made to create any number of them.
func (n *node) takeOver(k *core, user string) *amqp.Error {
	n.updateCharge(k)
	d := n.onDemand
	if e := k.quotas.CheckExtraQueue(user, d.template.limit(), d.Usage()); e != nil && !d.creatorUnknown {
		return e
	}
	n.chargeTo(k, user)
	return nil
}

// keepInTenant makes sure that an on-demand queue is charged to the tenant with that address space, or to one of its users. It returns the
// error of takeOver.
func (n *node) keepInTenant(k *core, space string) *amqp.Error {
	k.classifyQueues()
	if user := tenantUser(space); n.onDemand == nil {
		k.quotas.usedBy[n] = user
	} else if queuelink.TenantOf(n.onDemand.User()) != queuelink.TenantOf(user) {
		if e := n.takeOver(k, user); e != nil {
			e.Description = fmt.Sprintf("cannot update %q: %s", n.q.Definition.Name, e.Description)
			return k.countRefusal(user, e)
		}
	}
	return nil
}

// meteringRestorer returns a function that charges the queue to its present user again.
func (n *node) meteringRestorer(k *core) func(*core) {
	metered, updater := n.onDemand, k.quotas.usedBy[n]
	return func(k *core) {
		if metered != nil && !n.q.Gone() {
			n.stopMetering(k)
			n.meter(k, metered.User(), metered)
		}
		if delete(k.quotas.usedBy, n); updater != "" && !n.q.Gone() {
			k.quotas.usedBy[n] = updater
		}
	}
}
