package router

import (
	"slices"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
)

// A wildcard among the sources does not open a topic's declared subscriptions (QUEUE 7.13). Other addresses may have the form TOPIC::NAME
// too, so the gate only marks the link. It is refused when the name is known as a subscription, which may be after the attach.

// lacksDeclared reports whether policy refuses an attach if its address is a declared subscription.
func (who *principal) lacksDeclared(a *amqp.Attach) bool {
	return who.rights != nil && a.Role == amqp.RoleReceiver &&
		queuelink.LacksDeclared(who.rights.Sources, address.Plain(requestedAddress(a)), who.user)
}

func denyDeclared(name string) *denial {
	return &denial{errUnauthorized, "a declared subscription needs an item with '::' among the sources", "receiver link '" + name + "'", ".  A declared subscription needs an item with '::'"}
}

// checkDeclared returns and logs the denial of a link to a name, or returns nil.
func (r *core) checkDeclared(l *link, name string) *denial {
	if !l.lacksDeclared || !r.queues.isDeclaredBeyond(l.conn, name) {
		return nil
	}
	d, peer := denyDeclared(name), l.conn.remote.Load()
	r.logDeniedLink(&l.conn.o, peer.vhost, peer.denials, amqp.RoleReceiver, d)
	return d
}

// isDeclaredBeyond reports whether a name is a declared subscription at a broker that is not the peer's own.
func (d *queueDirectory) isDeclaredBeyond(peer *Conn, name string) bool {
	topic, _, _ := queuelink.SplitDeclared(name)
	q, t := d.names.Resolve(name), d.names.Resolve(topic)
	return q != nil && !q.Template && t != nil && t.AsKind(true).IsTopic() &&
		slices.ContainsFunc(q.Holders, func(h directory.Holder) bool { return !h.Topic && d.route(h.Host) != peer })
}

// AttachDeclared applies policy to a link that Attach has allowed, and whose address the broker knows as a declared subscription.
func (v *Visitor) AttachDeclared(a *amqp.Attach) *amqp.Error {
	if who := v.principal(); who.lacksDeclared(a) {
		return v.refuse(a, denyDeclared(requestedAddress(a)))
	}
	return nil
}
