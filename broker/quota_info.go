package broker

import (
	"cmp"
	"maps"
	"slices"
)

// A QuotaUsage is what one user or tenant uses of its quotas.
type QuotaUsage struct {
	Name         string // as in the log
	Memory, Disk int64  // bytes
	Queues       int
}

// maxListedQuotas is how many users and tenants [Broker.QuotaUsage] lists for each of the three quotas.
const maxListedQuotas = 20

// QuotaUsage returns the users and tenants that use the most memory, disk space or queues, sorted by name.
func (b *Broker) QuotaUsage() []QuotaUsage {
	k := b.lock()
	k.classifyQueues()
	all := make([]QuotaUsage, 0, len(k.quotas.users)+len(k.quotas.tenants))
	for user, u := range k.quotas.users {
		all = append(all, QuotaUsage{user, u.memory, u.disk, u.queues})
	}
	for tenant, u := range k.quotas.tenants {
		all = append(all, QuotaUsage{"tenant " + tenant, u.memory, u.disk, u.queues})
	}
	k.unlock()
	listed := map[QuotaUsage]bool{}
	for _, amount := range []func(QuotaUsage) int64{
		func(u QuotaUsage) int64 { return u.Memory }, func(u QuotaUsage) int64 { return u.Disk }, func(u QuotaUsage) int64 { return int64(u.Queues) },
	} {
		slices.SortFunc(all, func(a, b QuotaUsage) int {
			return cmp.Or(cmp.Compare(amount(b), amount(a)), cmp.Compare(a.Name, b.Name))
		})
		for _, u := range all[:min(len(all), maxListedQuotas)] {
			listed[u] = true
		}
	}
	return slices.SortedFunc(maps.Keys(listed), func(a, b QuotaUsage) int { return cmp.Compare(a.Name, b.Name) })
}
