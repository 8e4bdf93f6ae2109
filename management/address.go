package management

import (
	"qdrouter/internal/problem"
	"qdrouter/router"
)

var addressColumns = columns[router.AddressInfo]{
	"name":                            func(d *router.AddressInfo) any { return d.Key },
	"identity":                        func(d *router.AddressInfo) any { return d.Key },
	"key":                             func(d *router.AddressInfo) any { return d.Key },
	"type":                            func(*router.AddressInfo) any { return longAddress },
	"distribution":                    addressDistribution,
	"inProcess":                       func(d *router.AddressInfo) any { return d.InProcess },
	"subscriberCount":                 func(d *router.AddressInfo) any { return d.Subscribers },
	"remoteCount":                     func(d *router.AddressInfo) any { return d.Remotes },
	"containerCount":                  func(d *router.AddressInfo) any { return d.Containers },
	"remoteHostRouters":               func(d *router.AddressInfo) any { return stringList(d.RemoteHostRouters) },
	"deliveriesIngress":               func(d *router.AddressInfo) any { return d.Ingress.Load() },
	"deliveriesEgress":                func(d *router.AddressInfo) any { return d.Egress.Load() },
	"deliveriesTransit":               func(d *router.AddressInfo) any { return d.Transit.Load() },
	"deliveriesToContainer":           func(d *router.AddressInfo) any { return d.ToContainer.Load() },
	"deliveriesFromContainer":         func(d *router.AddressInfo) any { return d.FromContainer.Load() },
	"deliveriesEgressRouteContainer":  func(d *router.AddressInfo) any { return d.EgressRouteContainer.Load() },
	"deliveriesIngressRouteContainer": func(d *router.AddressInfo) any { return d.IngressRouteContainer.Load() },
	"deliveriesRedirectedToFallback":  func(d *router.AddressInfo) any { return d.RedirectedToFallback.Load() },
	"transitOutstanding":              func(d *router.AddressInfo) any { return perRouterList(d.TransitOutstanding) },
	"trackedDeliveries":               func(d *router.AddressInfo) any { return d.Tracked },
	"priority":                        func(d *router.AddressInfo) any { return d.Priority },
	"blockedReason":                   func(d *router.AddressInfo) any { return blockedReason(d.Blocked()) },
	"account":                         addressAccount,
	"deliveriesFromClients":           func(d *router.AddressInfo) any { return d.FromClients.Load() },
	"deliveriesToClients":             func(d *router.AddressInfo) any { return d.ToClients.Load() },
}

func addressDistribution(d *router.AddressInfo) any {
	if d.Unused {
		return nil
	}
	return d.Distribution.String()
}

func addressAccount(d *router.AddressInfo) any {
	a := problem.Account{Offered: int64(d.Offered.Load())}
	a.Counts[problem.FatePresettled] = int64(d.Presettled.Load())
	for i, fate := range [...]int{problem.FateDelivered, problem.FateRejected, problem.FateReleased, problem.FateModified} {
		a.Counts[fate] = int64(d.SenderOutcomes[i].Load())
	}
	return accountMap(a)
}

func addressRows(a *Agent, from viewer) table {
	if from.omitDerived && from.wantsClientCounts {
		return &snapshot[router.AddressInfo]{a.core.AddressesWithUnused(), addressColumns}
	}
	return a.shownAddresses(from)
}

// readAddress answers READ: name and identity are both the address key, and a
// request with neither is not found (MG 4.1).
func readAddress(a *Agent, k *entityKind, req *Request) (any, error) {
	if !req.has("name") && !req.has("identity") {
		return nil, notFound("Not Found")
	}
	return coreRead(a, k, req)
}
