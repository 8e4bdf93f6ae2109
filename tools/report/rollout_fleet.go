package report

import (
	"slices"

	"qdrouter/management/client"
)

// A fleet has the hubs and sites of the newest roster that a survey has found. It is empty in a network without one.
type fleet struct {
	serial int64 // of the text that has the roster
	hubs   []string
	sites  []string
	isSite map[string]bool
}

// readFleet asks the interior routers for their roster, and returns that of the newest text, or known if that is as new.
// entries has the answers of routers.
func readFleet(routers []*routerView, entries []rolloutEntry, known fleet) fleet {
	for i, p := range routers {
		if p.edge || entries[i].serial <= known.serial {
			continue
		}
		reply, err := p.agent.Get(p.ctx, "GET-ROSTER", "")
		lists, _ := reply.(client.Map)
		if hubs := lists.Texts("hubs"); err == nil && len(hubs) > 0 { // a router of an earlier release lacks the operation
			sites := lists.Texts("sites")
			known = fleet{entries[i].serial, hubs, sites, setOf(sites)}
		}
	}
	return known
}

// unreachable returns an entry for each listed router, which stands until the router answers.
func (f fleet) unreachable() (all []unreachableRouter) {
	for _, id := range slices.Concat(f.hubs, f.sites) {
		all = append(all, unreachableRouter{id: id, reason: "it has stopped or is disconnected", offline: true})
	}
	return all
}
