package management

import (
	"cmp"
	"slices"

	"qdrouter/address"
	"qdrouter/config"
	"qdrouter/internal/directory"
)

// This file places a new queue or topic whose request says nothing about storage, at a router without a store (MG 9.2).

// defaultRouter returns the router with a store that should create the queue or topic, or nil if this router creates it in memory.
func (a *Agent) defaultRouter(req *Request, attrs map[string]any) *destination {
	unrouted := attrs["waypoint"] != nil && !isYes(attrs["waypoint"])
	if unrouted || a.hasChosenMemory() {
		return nil
	}
	candidates := a.locator.LocateBrokers(tenantSpace(req))
	related := []string{cmp.Or(req.text("name"), scalarText(attrs["name"])), scalarText(attrs["deadLetterAddress"]), scalarText(attrs["expiryAddress"])}
	for i, name := range related {
		name = address.Plain(name)
		if name == "" || (req.requester.Confined() && !req.requester.Owns(name)) {
			continue
		}
		hosts := a.locator.LocateName(name)
		if exists := i == 0 && slices.ContainsFunc(hosts, func(at directory.Location) bool { return at.Listed }); exists {
			return nil // the request is for a shard here, which checkMeaning may refuse
		}
		if len(hosts) > 0 {
			candidates = hosts
			break
		}
	}
	candidates = slices.DeleteFunc(candidates, func(at directory.Location) bool { return !at.Stores || routerOf(at) == a.routerID })
	if len(candidates) == 0 {
		return nil
	}
	firstOnline := slices.IndexFunc(candidates, func(at directory.Location) bool { return at.Online })
	id, broker := candidates[max(0, firstOnline)].Host.Names()
	return &destination{router: id, defaultBroker: broker, subject: "Without durable=no, the broker for this request is"}
}

// hasChosenMemory reports whether the operator has given this router, which has no store, a broker of its own. Its listeners and dead
// letters reach only that broker's queues.
func (a *Agent) hasChosenMemory() bool {
	isNamed := func(e *config.Entity) bool { return e.Str("name") != config.BrokerName }
	return len(a.currentConfig.Of("broker")) > 0 || slices.ContainsFunc(a.brokers(), isNamed)
}

// networkHasStore reports whether any known broker has a store.
func (a *Agent) networkHasStore() bool {
	return a.locator != nil && slices.ContainsFunc(a.locator.LocateBrokers(""), func(at directory.Location) bool { return at.Stores })
}
