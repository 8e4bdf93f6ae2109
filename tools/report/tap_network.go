package report

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"qdrouter/management/client"
	"qdrouter/management/client/feed"
)

// A tapNetwork is the [feed.Network] of --tap.
type tapNetwork struct {
	open   Open
	search Open   // keeps its agents from one search to the next
	agent  string // the address of the agent that the user has selected or connected to
	first  string // the id of that agent's router; "" before the first search
	opts   Options

	// final is the list of a user who may not query the other routers. Each further search would add refusals to their logs.
	final     map[string]error
	addresses sync.Map // the address of each listed router's agent, by its id
}

func (n *tapNetwork) Routers(ctx context.Context) (map[string]error, error) {
	if n.final != nil {
		return n.final, nil
	}
	s, err := newInteriorSurvey(ctx, n.search, n.agent, n.opts)
	if err != nil && n.first != "" && selectsRouter(n.agent) { // the selected router may be down, but the connected one is not
		s, err = newInteriorSurvey(ctx, n.search, "$management", n.opts)
	}
	if err != nil {
		return nil, err
	}
	n.first = cmp.Or(n.first, s.first.router)
	routers := map[string]error{}
	list := func(id, address string) {
		if id == n.first {
			address = n.agent
		}
		routers[id] = nil
		n.addresses.Store(id, address)
	}
	for _, id := range s.edgeIDs() {
		list(id, "_edge/"+id+"/$management")
	}
	for _, p := range s.routers {
		list(p.router, "_topo/0/"+p.router+"/$management")
		for _, id := range p.restrictedEdges {
			if id != n.first {
				routers[id] = feed.ErrRestricted
			}
		}
	}
	for _, r := range s.unreachable {
		routers[r.id] = errors.New(r.reason)
	}
	if slices.ContainsFunc(s.unreachable, func(r unreachableRouter) bool { return r.forbidden }) {
		n.final = routers
	}
	n.opts.Progress = nil // it would overwrite the tap's lines
	return routers, ctx.Err()
}

func (n *tapNetwork) Open(ctx context.Context, router string) (*client.Agent, error) {
	address, _ := n.addresses.Load(router)
	return n.open(ctx, address.(string))
}
