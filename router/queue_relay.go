package router

import (
	"math"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/bindstate"
)

// relayToBroker extends a broker link that another router has attached by one hop towards its broker.
func (r *core) relayToBroker(l *link, a *amqp.Attach, to queuelink.Address) {
	b := r.newBinding(bindstate.Relay, l, to.Queue)
	l.binding, b.host, b.pendingAttach = b, to.Host, a.Clone()
	if next, _ := r.queues.routeAndCost(to.Host, to.Queue); next == nil || next == l.conn {
		b.fail(errNoRoute)
		return
	}
	if named, ok := queuelink.ParseBinding(a.Properties); ok && l.conn.o.Role == RoleEdge && r.opts.Mode == Interior && named.Router != l.conn.ContainerID() {
		b.fail(errUnauthorized) // a broker stops waiting for the consumers of a router that seems to have restarted
		return
	}
	if l.in != nil {
		l.in.depth, l.in.rights = amqp.DepthHeader, nil // the client's router has checked the message
		if to.Claimant != "" {                          // claims are no client's message; the broker's memory limits them
			l.conn.lock()
			l.in.sizeLimit = math.MaxInt
			l.conn.unlock()
		}
		l.in.keepsTags = a.DesiredCapabilities.HasSymbol(queuelink.Resume)
	} else {
		b.requested = queueSourceOptions(b.pendingAttach.Source)
	}
	if q := r.queues.lookup(to.Queue); q != nil {
		b.Template = q.Template
	}
	b.leaveWaypoint()
	next := &amqp.Attach{Role: a.Role, Source: b.pendingAttach.Source, Target: b.pendingAttach.Target, Properties: b.pendingAttach.Properties}
	if a.DesiredCapabilities.HasSymbol(queuelink.Resume) {
		next.DesiredCapabilities = queuelink.ResumeCapabilities
	}
	b.attachBrokerLink(to.Host, next)
}
