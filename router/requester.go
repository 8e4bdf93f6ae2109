package router

import (
	"cmp"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/access"
	"qdrouter/router/internal/annotation"
)

// This file decides which management agents a client may reach, and where its replies may go (MG 9).

// Permissions returns the management rights of a client in an address space. Nil rights are those of a client that is
// subject to no policy.
func (r *Rights) Permissions(space address.Space) access.Permissions {
	p := access.All
	if p.Space = space; space != "" {
		p.Scope = access.Tenant
	}
	if r == nil {
		return p
	}
	p.Change, p.CloseConnections, p.RouteLinks = !r.ReadOnly, r.AdminStatusUpdate, r.DynamicLinkRoutes
	if r.ManagementScope.Set {
		p.Scope = r.ManagementScope.V
	}
	if p.Scope == access.Tenant && space == "" {
		p.Scope = access.None
	}
	return p
}

// noRights are the rights of a connection that has ended.
var noRights = &Rights{Group: "a closed connection", ReadOnly: true, ManagementScope: amqp.Some(access.None)}

// RightsOf returns what the peer of a connection may do (MG 9). Nil means that no policy applies to it. A connection
// that does not exist may do nothing; number 0 is the router itself.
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
		return v.admission.Rights
	}
	return noRights
}

// restricted reports whether the peer's links and addresses must be checked.
func (p *remotePeer) restricted() bool { return p.rights != nil || p.tenant != "" }

// requester describes the sender of a message for a subscriber in this process.
func (c *Conn) requester(m *message) *access.Requester {
	p := c.remote.Load()
	q := &access.Requester{Permissions: p.rights.Permissions(p.tenant), User: c.o.User, Host: c.o.Host, Container: p.container, Directed: c.isDirected(m)}
	if c.o.Role.OfRouters() {
		q.Forwarded, q.User = true, string(m.notes.Requester)
		q.Withhold(access.Withheld(m.notes.Withheld))
	}
	return q
}

// signRequest adds to a message for an agent what the agent of another router cannot know: the client's user name for the audit log, and
// the permissions that policy withholds from it. An edge router that policy restricts withholds its own too.
func (c *Conn) signRequest(notes *annotation.Section) {
	p := c.remote.Load()
	if !c.o.Role.OfRouters() {
		notes.Requester, notes.Withheld = []byte(cmp.Or(c.o.User, "anonymous")), 0
	}
	may := p.rights.Permissions(p.tenant)
	notes.Withheld |= uint8(may.Withheld())
}

// agentRefusal returns the setting that keeps the peer from sending to an address that names a management agent, or "". A request to another
// agent carries only what signRequest adds, and earlier releases ignore that. So only a peer that may change the whole network reaches one.
func (c *Conn) agentRefusal(to address.Name) (setting string) {
	if !access.NamesAgent(to.String()) {
		return ""
	}
	p := c.remote.Load()
	may := p.rights.Permissions(p.tenant)
	key, _ := c.r.home.KeyOf(to, '0')
	local := key == address.NewKey(address.Local, access.Agent) || key == address.NewKey(address.Local, access.InternalAgent) ||
		key == address.MobileKey('0', access.Agent)
	switch {
	case may.Scope == access.None, !local && may.Scope != access.Network:
		return "managementScope " + may.Scope.String()
	case !local && !may.Change:
		return "allowManagementChanges"
	}
	return ""
}

var errTenantAgent = &amqp.Error{
	Condition:   amqp.ErrCondUnauthorizedAccess,
	Description: "a tenant can manage only its own address space, at the address " + access.LocalAgent,
}

var errReplyTo = &amqp.Error{
	Condition:   amqp.ErrCondUnauthorizedAccess,
	Description: "the reply-to address is not among your targets, and this connection has no receiver for it",
}

// ReplyPath returns the function that sends the reply to a request, or an error if the requester may not use the
// address. The function is nil for a requester without restrictions, whose reply may be sent with [Router.Send].
//
// A reply is a message that the requester causes and partly writes. It is routed like the requester's own messages if
// the address is among its targets. Otherwise it goes to the requester's own receiver and to no other consumer.
func (q *Request) ReplyPath(to string) (send func(reply []byte), refusal *amqp.Error) {
	c := q.conn
	if err := address.CheckSize(to); err != nil {
		return nil, invalidAddress(err)
	}
	if c == nil || !c.remote.Load().restricted() {
		return nil, nil
	}
	var only *Conn
	name, err := c.permitTarget(to)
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
	default: // a rate limit does not count these requests, so even its targets get no reply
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
