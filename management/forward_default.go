package management

import (
	"cmp"
	"slices"

	"qdrouter/address"
	"qdrouter/broker"
	"qdrouter/config"
	"qdrouter/internal/access"
	"qdrouter/internal/directory"
)

// This file places a new queue or topic whose request says nothing about storage, at a router without a store (MG 9.2).

// defaultRouter returns the router with a store that should create the queue or topic, or nil if this router creates it in memory.
func (a *Agent) defaultRouter(req *Request, attrs map[string]any) *destination {
	unrouted := attrs["waypoint"] != nil && !isYes(attrs["waypoint"])
	if unrouted || a.hasChosenMemory() {
		return nil
	}
	candidates := slices.DeleteFunc(a.locator.LocateBrokers(tenantSpace(req)), func(at directory.Location) bool { // a site may not be allowed the name
		return at.Stores && a.locator.PathToAgent(routerOf(at)).Agent == access.EdgeAgent(routerOf(at))
	})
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
	if len(candidates) == 0 || a.isTargetHere(address.Plain(related[0])) {
		return nil
	}
	chosen := slices.IndexFunc(candidates, func(at directory.Location) bool {
		return at.Online && a.locator.PathToAgent(routerOf(at)).Agent == access.InteriorAgent(routerOf(at))
	})
	if chosen < 0 {
		chosen = max(0, slices.IndexFunc(candidates, func(at directory.Location) bool { return at.Online }))
	}
	id, broker := candidates[chosen].Host.Names()
	return &destination{router: id, defaultBroker: broker, subject: "Without durable=no, the broker for this request is"}
}

// isTargetHere reports whether a queue, topic or template of this router has a name as its dead-letter or expiry address.
func (a *Agent) isTargetHere(name string) bool {
	isName := func(deadLetters, expired string) bool {
		return address.Plain(deadLetters) == name || address.Plain(expired) == name
	}
	for e := range a.entities.list.All() {
		if e.config.IsTemplate() && isName(e.config.Str("deadLetterAddress"), e.config.Str("expiryAddress")) {
			return true
		}
	}
	return slices.ContainsFunc(a.brokers(), func(e *config.Entity) bool {
		return slices.ContainsFunc(a.server.Broker(e.Str("name")).Queues(), func(q broker.QueueInfo) bool {
			return isName(q.Definition.DeadLetterAddress, q.Definition.ExpiryAddress)
		})
	})
}

// checkTargetsAreHere refuses to give a queue, topic or template in memory a dead-letter or expiry address that only a broker with a store
// has, where it may have been placed by default.
func (a *Agent) checkTargetsAreHere(req *Request, e *config.Entity) error {
	owner := e.Str("broker")
	if a.locator == nil || req.force || a.hasChosenMemory() || a.entity("broker/"+owner).config.Has("dataDir") {
		return nil
	}
	for _, attribute := range []string{"deadLetterAddress", "expiryAddress"} {
		target := nameAt(e, e.Str(attribute))
		if _, here := a.server.Broker(owner).QueueAt(target.name); here || target.name == "" || slices.Contains(a.storedTargetsOf(e), target) {
			continue
		}
		_, templated := a.templatesOf(owner).Match(target.name)
		for _, at := range a.locator.LocateName(target.name) {
			if at.Stores && !templated {
				return badRequest("The %s '%s' is at %v, and messages move only within one broker, so they would be lost: "+
					"create both at router %s, or both with durable=no", attribute, target.name, at.Host, routerOf(at))
			}
		}
	}
	return nil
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
