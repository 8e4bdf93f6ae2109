package router

import (
	"qdrouter/internal/access"
	"qdrouter/internal/directory"
)

// This file tells the management agent where the other routers' queues are, and how to reach the agents there (MG 9.1).

// LocateName is [directory.Directory.Locate].
func (r *Router) LocateName(name string) (all []directory.Location) {
	r.callCore(func(r *core) { all = r.queues.names.Locate(name) })
	return all
}

// LocateBrokers is [directory.Directory.Locations].
func (r *Router) LocateBrokers(prefix string) (all []directory.Location) {
	r.callCore(func(r *core) { all = r.queues.names.Locations(prefix) })
	return all
}

// PathToAgent returns how to reach the agent of another router with a broker. Its address is "" unless one of those brokers is online.
func (r *Router) PathToAgent(router string) (p access.Path) {
	r.callCore(func(r *core) {
		for host := range r.queues.hostsOfRouter[router] {
			via := r.queues.route(host)
			switch {
			case via == nil:
			case r.edge != nil: // only the interior router knows whether the other one is an edge router
				p = access.Path{Agent: access.InteriorAgent(via.ContainerID()), Relayed: via.ContainerID() != router, Restricted: r.queues.names.IsRestricted()}
			case r.nodes[router] != nil && !r.nodes[router].unreachable():
				p.Agent = access.InteriorAgent(router)
			default:
				p.Agent = access.EdgeAgent(router)
			}
		}
	})
	return p
}
