package router

import (
	"strings"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// markOrigin tells an embedded broker which client attached a routed link (QUEUE 6). a is the attach of the peer of c.
// markOrigin modifies d.Attach, the attach for the next hop: its properties and, between routers, its name.
//
// The first router writes the origin into the link's properties, replacing any origin that the peer wrote there. Between routers,
// only the links of bridges carry one. An older router would pass on a client's forgery, but it also appends "@" to the name of
// every link that it takes from a client. So an origin counts only on a link whose name has no "@".
func (rl *routedLinks) markOrigin(c *Conn, a *amqp.Attach, d *RoutedLink) {
	next := d.Attach
	origin, rest := queuelink.CutOrigin(next.Properties)
	next.Properties = rest
	toRouter := d.Conn == nil || d.Conn.o.Role.OfRouters()
	if !toRouter && d.Conn.o.Broker == "" {
		return
	}
	name := a.Name
	switch {
	case !c.o.Role.OfRouters():
		origin, name = rl.r.clientOrigin(&c.o), strings.ReplaceAll(next.Name, "@", "|")
	case strings.Contains(name, "@") || origin.Router == "":
		origin = queuelink.Origin{Router: c.ContainerID(), Relayed: true}
	}
	if toRouter {
		if _, id := queuelink.ParseBridgeLinkName(a.Name); id == "" || origin.Relayed {
			return
		}
		next.Name = name
	}
	next.Properties = origin.AddTo(rest)
}

// clientOrigin returns the origin that identifies the peer of a connection. The peer must not be a router.
func (r *Router) clientOrigin(o *ConnOptions) queuelink.Origin {
	origin := queuelink.Origin{Router: r.opts.ID, Connection: o.ID, Broker: o.Broker, Host: o.Host}
	if o.Incoming { // the user of a connector is this router's own
		origin.User = o.User
	}
	return origin
}

// Origin identifies the visitor to a replication source.
func (v *Visitor) Origin() queuelink.Origin { return v.r.clientOrigin(&v.o) }
