package router

import (
	"cmp"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/access"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/annotation"
	"qdrouter/router/internal/gate"
	"qdrouter/router/internal/incident"
)

// This file describes the sender of a management request to the agent, and decides where the reply
// may go (MG 9).
//
// The rights travel with each request as an [access.Requester], whose zero value permits nothing,
// so they outlive the connection. A request to another router carries the user's name and the
// permissions that it lacks.

// noRights are the rights of a connection that has ended.
var noRights = &Rights{Group: "a closed connection", ReadOnly: true, ManagementScope: amqp.Some(access.None)}

// RightsOf returns what the peer of a connection may do (MG 9). Nil means that no policy applies to
// it. A connection that does not exist may do nothing; number 0 is the router itself.
func (r *Router) RightsOf(connection uint64) *Rights {
	if connection == 0 {
		return nil
	}
	r.connMu.Lock()
	c := r.conns[connection]
	r.connMu.Unlock()
	if c != nil && c.remote.Load() != peerBeforeOpen {
		return c.remote.Load().rights
	}
	if v := r.visitors.get(connection); v != nil {
		return v.rights()
	}
	return noRights
}

// PermissionsOf returns the management rights of a connection's peer, under the rules of [Router.RightsOf].
func (r *Router) PermissionsOf(connection uint64) access.Permissions {
	if connection == 0 {
		return access.All
	}
	r.connMu.Lock()
	c := r.conns[connection]
	r.connMu.Unlock()
	if c == nil || c.remote.Load() == peerBeforeOpen {
		return access.Permissions{}
	}
	return c.principal().Permissions()
}

// checkLooks refuses a request for another router's agent unless it only looks, because an agent of
// Qpid Dispatch would carry out any request. It reports false if more of the message must arrive first.
func (c *Conn) checkLooks(m *message, complete bool) bool {
	s, err := amqp.WalkMessage(m.payload, amqp.DepthApplicationProperties, complete)
	if err == amqp.ErrNeedMore {
		return false
	}
	if err != nil {
		m.refusal = rejectInvalidMessage
	} else if refusal := gate.CheckLooks(s.ApplicationProperties.Value(m.payload)); refusal != nil {
		m.refusal = amqp.AppendRejected(nil, refusal)
		c.r.logf("AGENT", Info, "Refused a request to another router for user '%s' at %s [C%d]: %s", c.opts.User, c.opts.Host, c.opts.ID, refusal.Description)
	}
	return true
}

// requester describes the sender of a message for a subscriber in this process.
func (c *Conn) requester(m *message) *access.Requester {
	p := c.remote.Load()
	q := &access.Requester{Permissions: c.principal().Permissions(), User: c.opts.User, Host: c.opts.Host, Container: p.container, Directed: c.isDirected(m)}
	q.QuotaUser, q.Restricted = c.quotaUser(), !c.principal().UsesAll()
	q.MayBeTenant = p.tenant != ""
	if c.opts.Role.OfRouters() {
		q.MayBeTenant = q.MayBeTenant || access.Withheld(m.notes.Withheld)&access.NoTenant == 0
		q.Forwarded = true
		q.User = string(m.notes.Requester)
		q.Withhold(access.Withheld(m.notes.Withheld))
		if !q.Restricted { // a restricted edge router must not choose who is charged
			q.QuotaUser = queuelink.User(q.User, "", incident.HostOnly(c.opts.Host))
		}
	}
	return q
}

// signRequest annotates a management request with two facts that another router's agent cannot
// know: the client's user name, for the audit log, and the permissions that policy withholds from
// the client. If the request comes from a restricted edge router, the permissions that the edge
// router lacks are withheld too.
func (c *Conn) signRequest(notes *annotation.Section) {
	p := c.remote.Load()
	if !c.opts.Role.OfRouters() {
		notes.Requester = []byte(cmp.Or(c.opts.User, "anonymous"))
		notes.Withheld = uint8(access.NoTenant)
	}
	may := c.principal().Permissions()
	notes.Withheld |= uint8(may.Withheld())
	if !c.principal().UsesAll() {
		notes.Withheld |= uint8(access.SomeAddresses)
	}
	if p.tenant != "" {
		notes.Withheld &^= uint8(access.NoTenant)
	}
}

var errReplyTo = &amqp.Error{
	Condition:   amqp.ErrCondUnauthorizedAccess,
	Description: "the reply-to address is not among your targets, and this connection has no receiver for it",
}

// ReplyPath returns the function that sends the reply to a request, or an error if the requester
// may not use the address. The function is nil for a requester without restrictions, whose reply
// may be sent with [Router.Send].
//
// A reply is a message that the requester causes and partly writes. It is routed like the
// requester's own messages if the address is among its targets. Otherwise it goes to the
// requester's own receiver and to no other consumer.
func (q *Request) ReplyPath(to string) (send func(reply []byte), refusal *amqp.Error) {
	c := q.conn
	if err := address.CheckSize(to); err != nil {
		return nil, gate.InvalidAddress(err)
	}
	if c == nil || !c.principal().IsRestricted() {
		return nil, nil
	}
	var only *Conn
	name, err := c.principal().CheckSend(&c.r.home, to)
	if err != nil {
		only = c
	}
	if c.remote.Load().tenant != "" {
		to = name.String()
	}
	if a := c.r.entryAt(name); only != nil && a != nil {
		if f := a.fwd.Load(); f.paths() > 0 && f.consumerOn(c) == nil {
			return nil, errReplyTo
		}
	}
	return func(reply []byte) { c.r.sendVia(to, name, reply, only) }, nil
}

// answer sends a reply of one of the router's own services, and settles the request.
func (r *Router) answer(q *Request, to string, reply []byte) {
	send, refusal := q.ReplyPath(to)
	switch {
	case refusal != nil:
		q.Settle(amqp.AppendRejected(nil, refusal))
		return
	case send == nil:
		r.Send(to, reply)
	// Rate limits do not count these requests, so a restricted requester gets the reply only on its
	// own connection, even if the address is among its targets.
	default:
		r.sendVia(to, q.conn.remote.Load().tenant.Qualify(address.NameOf(to)), reply, q.conn)
	}
	q.Settle(amqp.StateAccepted)
}

// consumerOn returns a consumer of the address on the connection, or nil.
func (f *forwarding) consumerOn(c *Conn) *outLink {
	for _, chunk := range f.outs.chunks {
		for _, out := range chunk {
			if out.conn == c {
				return out
			}
		}
	}
	return nil
}

// HasTarget reports whether an address is among the targets of the request's sender.
func (q *Request) HasTarget(to string) bool {
	if q.conn == nil {
		return true
	}
	who := q.conn.principal()
	_, err := who.CheckTarget(to)
	return err == nil
}

// isDirected reports whether a message for an agent names that agent's router, or comes from
// another router.
func (c *Conn) isDirected(m *message) bool {
	return c.opts.Role.OfRouters() || access.NamesRouter(address.NameOf(string(m.in.targetAddress)))
}
