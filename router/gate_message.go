package router

import (
	"fmt"
	"math"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/access"
	"qdrouter/internal/bearer"
)

// This file has the checks of a peer's messages.

// applyRights makes the in-link check each message against r.
func (in *inLink) applyRights(r *Rights) {
	if r.MaxMessageSize > 0 {
		in.sizeLimit = int(min(r.MaxMessageSize, math.MaxInt))
	}
	in.rights = r
	if !r.UserIDProxy {
		in.depth = amqp.DepthProperties
	}
}

var (
	errUserID       = &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: "user_id proxy violation"}
	errTarget       = &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: "policy violation on target"}
	rejectUserID    = amqp.Raw(amqp.AppendRejected(nil, errUserID))
	rejectOversized = amqp.Raw(amqp.AppendRejected(nil, &amqp.Error{Condition: amqp.ErrCondMessageSizeExceeded, Description: "Message size exceeded"}))
)

// checkUserID returns the outcome rejected if the message's user-id cannot be decoded, or is set and is not the connection's user.
// Otherwise it returns nil (CFG U6, RT E55).
func (c *connReader) checkUserID(s *amqp.Sections, payload []byte) amqp.Raw {
	id, _, err := s.UserID(payload)
	switch {
	case err != nil:
		return rejectInvalidMessage
	case len(id) > 0 && string(id) != c.o.User:
		return rejectUserID
	}
	return nil
}

// permitTarget returns the network-wide name of the address to which the peer sends an anonymous message or asks for a reply, or the
// reason why it may not (CFG P21). A tenant's targets may list the address with the tenant prefix.
func (who *principal) permitTarget(written string) (address.Name, *amqp.Error) {
	name, full, err := who.tenant.Parse(written)
	if err != nil {
		return address.Name{}, invalidAddress(err)
	}
	if who.hasToken && !who.isRouter && name.String() == bearer.Node { // a consumer of that address would get the token
		return full, bearer.ErrUsage
	}
	if r := who.rights; r != nil && !who.mayUse(r.Targets, written, name) && !who.mayUse(r.Targets, full.String(), full) {
		return full, errTarget
	}
	return full, nil
}

// permitTarget is that of the connection's principal, and also keeps the peer from the agents that it may not use.
func (c *Conn) permitTarget(written string) (address.Name, *amqp.Error) {
	who := c.principal()
	name, err := who.permitTarget(written)
	if err == errTarget && c.o.Role == RoleEdge && access.NamesReplies(name) { // whatever its targets, an edge router can answer
		err = nil
	}
	if err == nil && c.agentRefusal(name) != "" {
		err = errTarget
	}
	return name, err
}

// refuseOversized closes the connection of a peer whose message exceeds maxMessageSize. The message is rejected, receivers that
// have part of it see it aborted, and no further frames are handled (CFG P22, RT F68).
func (c *connReader) refuseOversized(in *inLink, t *amqp.Transfer) {
	c.routeBuffered() // forward the earlier messages of this read first
	c.b.run()
	p := c.remote.Load()
	p.denials.count(deniedMessages)
	c.disallowed = &Disallowed{errOversized, fmt.Sprintf("maxMessageSize %d of %s", in.sizeLimit, p.rights.Group), p.container}
	c.r.logf("POLICY", Warning, "[C%d][L%d] DENY AMQP Transfer maxMessageSize exceeded: %s", c.o.ID, in.id, c.disallowed.Why)
	gone := in.partial != nil && (in.partial.copies != nil || in.partial.discard) // the start of the message has been routed and counted
	s := c.lock()
	id := amqp.Serial(t.DeliveryID.V)
	d := in.sess.in.Get(id)
	decided := in.l.LocalDetached() || (d != nil && d.arriving != nil && d.arriving.receiverSettled) // the sender already has an outcome
	frameHandler{c.Conn}.closeIn(in)
	if !gone {
		in.counts.Deliveries++
	}
	if !t.Settled.V && !decided {
		in.counts.Rejected++
		in.sess.s.Dispose(amqp.RoleReceiver, id, id, true, rejectOversized)
	}
	in.l.Detach(true, nil)
	s.closeAndLinger(errOversized, closeWait)
	s.unlock()
	c.b.scheduleFlush(c.Conn)
}

var errOversized = &amqp.Error{Condition: amqp.ErrCondConnectionForced, Description: "Message size exceeded"}
