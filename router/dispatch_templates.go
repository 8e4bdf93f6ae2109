package router

import (
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/gate"
)

// Routers of Qpid Dispatch have no directory, and reach the queues of a template
// through link routes. This file keeps the links of other routers from taking those routes.

// onlyTemplateRoute reports whether a name matches only a link route that this router need not use:
// the best route is one that a queue template provides for Qpid Dispatch, and the directory knows
// the name or no template covers it. sends says whether the peer is the sender.
func (rl *routedLinks) onlyTemplateRoute(sends bool, name string) bool {
	return rl.matchesTemplateRoute(sends, name) && (queuelink.IsRouterName(name) || rl.core.catalog.Lookup(name) != nil)
}

// matchesTemplateRoute reports whether the best link route for a name is that of a template.
func (rl *routedLinks) matchesTemplateRoute(sends bool, name string) bool {
	if rl.routing == nil || !rl.core.catalog.Lists().HasTemplateRoutes() {
		return false
	}
	key, ok := rl.routing.Matches(sends, name)
	return ok && rl.core.catalog.IsTemplateRoute(key)
}

// skipsTemplateRoute reports whether the link route that matches an attach is a template's, and is
// not for that link. Such a route serves only the clients of routers without a directory.
func (rl *routedLinks) skipsTemplateRoute(l *link, a *amqp.Attach, p gate.Permit) bool {
	name := p.Name().String()
	switch {
	case !rl.core.catalog.Lists().HasTemplateRoutes():
		return false
	case a.Coordinator != nil:
		return l.conn.servesClients() && rl.matchesTemplateRoute(true, l.conn.remote.Load().tenant.Full(queuelink.Coordinator))
	case p.NotFound() != nil, queuelink.IsRouterName(name):
		return rl.matchesTemplateRoute(l.in != nil, name)
	}
	return (isQueueClient(l, a) || l.isEdgeProxy()) && rl.onlyTemplateRoute(l.in != nil, name)
}
