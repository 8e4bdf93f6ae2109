package router

import (
	"sync"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/access"
	"qdrouter/router/internal/gate"
)

// This file applies the two rights of the role edge that depend on other connections: an edge
// router's id, and the replies of its agent (EDGE 5.2).

// claimEdgeID returns an error if the edge router of c may not receive the messages of at, the
// address of an edge router. Otherwise it closes the connections that must yield that id.
func (co *core) claimEdgeID(c *Conn, at *addressEntry) *amqp.Error {
	id := at.key.Text()
	if refusal := c.checkRosterID(id); refusal != nil {
		return refusal
	}
	var conns []*Conn
	var holders []gate.Principal
	for _, chunk := range at.fwd.Load().outs.chunks {
		for _, out := range chunk {
			conns, holders = append(conns, out.conn), append(holders, out.conn.principal())
		}
	}
	co.catalog.HandOver(catalogConn{c})
	var forgetRival string
	if rival := co.catalog.Rival(catalogConn{c}, id); rival != "" {
		forgetRival = ForgetCommand(rival)
	}
	displaced, refusal := c.principal().ClaimID(id, holders, forgetRival)
	for _, i := range displaced {
		co.dismissEdge(conns[i], gate.ErrIDTaken(id))
	}
	return refusal
}

// checkRosterID returns an error if the roster keeps the peer from receiving the messages for an edge router's id.
func (c *Conn) checkRosterID(id string) *amqp.Error {
	return c.principal().CheckRosterID(id, c.r.opts.IsSite != nil && c.r.opts.IsSite(id))
}

// dismissEdge closes the connection of an edge router whose id is taken. The edge router then
// reconnects until the id is free, whereas it would not retry a refused link.
func (co *core) dismissEdge(c *Conn, why *amqp.Error) {
	co.successions.claims.Ended(claimant{c})
	co.closeEdge(c, why)
}

// closeEdge closes the connection of an edge router, and cuts it if that is not answered.
func (co *core) closeEdge(c *Conn, why *amqp.Error) {
	c.Close(why)
	co.after(closeWait, func() {
		if co.open.all[c.opts.ID] != nil {
			c.wire.Cut()
		}
	})
}

// edgeRequesters holds the addresses to which an edge router's agent may reply. The readers of all
// connections use it. No other lock is taken under mu.
type edgeRequesters struct {
	mu    sync.Mutex
	names gate.Requesters
}

// noteRequest lets the peer reply to m, if the peer is an edge router with limited targets, and m is
// a request to its agent.
func (c *Conn) noteRequest(m *message) {
	if c.opts.Role != RoleEdge || !c.remote.Load().limitedTargets {
		return
	}
	to := string(m.notes.To)
	if to == "" || !m.in.anonymous {
		to = m.address()
	}
	if !access.NamesAgent(to) {
		return
	}
	s, err := amqp.WalkMessage(m.payload, amqp.DepthProperties, !m.incomplete)
	if err != nil {
		return
	}
	replyTo, _, _ := s.ReplyTo(m.payload)
	c.requesters.mu.Lock()
	defer c.requesters.mu.Unlock()
	c.requesters.names.Add(string(replyTo))
}

// owesReply reports whether a request to the agent of the peer has named the address for its reply.
func (c *Conn) owesReply(to address.Name) bool {
	c.requesters.mu.Lock()
	defer c.requesters.mu.Unlock()
	return c.requesters.names.Has(to)
}

var (
	rejectForeignReply = amqp.Raw(amqp.AppendRejected(nil, &amqp.Error{
		Condition: amqp.ErrCondUnauthorizedAccess, Description: "an edge router may ask for the shared file only with its own reply address"}))
	rejectSharedText = amqp.Raw(amqp.AppendRejected(nil, &amqp.Error{
		Condition: amqp.ErrCondUnauthorizedAccess, Description: "an edge router may only ask for the shared file"}))
)

// checkSharedRequest returns the outcome rejected unless the peer may send m to a router's address for
// the shared file (CFG B44). An edge router is never a source, so it may send only requests. A restricted
// one must give its own reply address, which a source at another router could not check. It could
// otherwise flood other sites with the text, or fill the source's queue.
func (c *Conn) checkSharedRequest(m *message) amqp.Raw {
	if c.opts.Role != RoleEdge || !c.opts.Incoming {
		return nil
	}
	replyTo, isRequest := access.ReadConfigurationRequest(m.payload)
	if !isRequest || m.incomplete {
		return rejectSharedText
	}
	own := c.r.lookup(address.NewKey(address.Edge, c.ContainerID()))
	isOwn := replyTo == access.EdgeConfiguration(c.ContainerID()) && own != nil && own.fwd.Load().consumerOn(c) != nil
	if c.principal().IsRestricted() && !isOwn {
		return rejectForeignReply
	}
	return nil
}
