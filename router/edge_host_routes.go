package router

import (
	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/catalog"
	"qdrouter/router/internal/edgeproto"
)

// An interior router reports the link routes that it knows to its edge routers, on their tracking links (EDGE 2.11).

// Capabilities of the tracking link.
const (
	capLinkRoutes   amqp.Symbol = "qd.link-routes"           // the edge router asks for the link routes, or the interior router offers them
	capSettlesFirst amqp.Symbol = "qd.settles-before-detach" // the edge router follows EDGE 3.10
)

// A routeFeed is the state of the reports to one edge router.
type routeFeed struct {
	pending  map[address.Key]struct{} // the routes whose state it has not been sent; nil if no report is due
	complete bool                     // it may use every address, so no route is withheld
}

// acceptTracking subscribes the edge router at c to what the attach of its tracking link asks for. It returns the capabilities to offer.
func (srv *edgeServer) acceptTracking(c *lockedConn, a *amqp.Attach) amqp.Raw {
	c.edgeSettlesFirst = a.OfferedCapabilities.HasSymbol(capSettlesFirst)
	srv.offerDirectory(c.Conn)
	peer := c.remote.Load()
	if !a.DesiredCapabilities.HasSymbol(capLinkRoutes) || peer.tenant != "" {
		return directoryCapability
	}
	f := &routeFeed{pending: map[address.Key]struct{}{}, complete: c.principal().UsesAll()}
	c.reportedToEdge.routes = f
	for key := range srv.routeKeys {
		if f.includes(c.Conn, key) {
			f.pending[key] = struct{}{}
		}
	}
	return trackingCapabilities
}

// includes reports whether the edge router at c may learn of a link route.
func (f *routeFeed) includes(c *Conn, key address.Key) bool {
	return f.complete || c.principal().MayLearnRoute(key)
}

// reportRoute schedules a report to the edge routers if the link route with the address a has appeared or disappeared.
func (srv *edgeServer) reportRoute(a *addressEntry) {
	_, existed := srv.routeKeys[a.key]
	switch exists := a.refs > 0 || len(a.remotes) > 0; {
	case srv.r.opts.Mode != Interior || exists == existed || queuelink.Reserved(a.key.Text()):
		return
	case exists:
		srv.routeKeys[a.key] = struct{}{}
	default:
		delete(srv.routeKeys, a.key)
	}
	for c := range srv.r.open.routers {
		t := &c.reportedToEdge
		if t.routes == nil || !t.routes.includes(c, a.key) {
			continue
		}
		if t.routes.pending == nil {
			t.routes.pending = map[address.Key]struct{}{}
			srv.r.postCall(func(*core) { srv.sendTrackingUpdates(t) })
		}
		t.routes.pending[a.key] = struct{}{}
	}
}

// due reports whether a report waits to be sent. f may be nil.
func (f *routeFeed) due() bool { return f != nil && f.pending != nil }

// sendRoutes sends the pending routes in at most free messages, and returns how many more messages may be sent.
func (srv *edgeServer) sendRoutes(t *edgeTracker, free int, b *batch) int {
	for f := t.routes; free > 0 && f.due(); free-- {
		report, size := routeReport{states: map[address.Key]edgeproto.RouteState{}, complete: f.complete}, 0
		for key := range f.pending {
			delete(f.pending, key)
			report.states[key] = srv.routeState(key)
			if size += len(key); size > catalog.UpdateSize {
				break
			}
		}
		if report.more = len(f.pending) > 0; !report.more {
			f.pending = nil
		}
		b.sendOwn(t.out, report.encode())
	}
	return free
}

func (srv *edgeServer) routeState(key address.Key) edgeproto.RouteState {
	if _, exists := srv.routeKeys[key]; !exists {
		return edgeproto.RouteRemoved
	}
	if srv.r.catalog.IsTemplateRoute(key) {
		return edgeproto.RouteOfTemplate
	}
	return edgeproto.RouteExists
}
