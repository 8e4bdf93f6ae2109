package queuelink

import "qdrouter/amqp"

// ClientIDs is offered in the open of a router that takes claims (requests for the exclusive use of
// a client id), and desired by the link of a claim (QUEUE 10.3). It is also the link property that
// holds the claim.
const ClientIDs amqp.Symbol = "qd.client-ids"

// SoleConnection is the capability with which a client asks to be the only connection with its id,
// and is promised that.
const SoleConnection amqp.Symbol = "sole-connection-for-container"

// The errors with which a link that requests the exclusive use of a client id is refused or
// detached.
var (
	// ErrIDInUse means that another connection has the id.
	ErrIDInUse = &amqp.Error{Condition: "qd:client-id-in-use", Description: "another connection has the client id"}
	// ErrIDContested asks the client's router to claim the id again once it has heard from the
	// client.
	ErrIDContested = &amqp.Error{Condition: "qd:client-id-contested", Description: "another connection asks for the client id"}
	// ErrIDWanted replaces ErrIDContested when the challenger is another user, who gets the id only
	// if the holder's connection has ended.
	ErrIDWanted = &amqp.Error{Condition: "qd:client-id-wanted", Description: "another user asks for the client id"}
)

// An IDClaim is the request of one connection to be the only one with its client id.
type IDClaim struct {
	Tenant, ID string
	User       string // the authenticated user; all unauthenticated clients share one name
	Token      string // identifies the connection in the network
	Since      int64  // when the connection was opened, in Unix milliseconds

	CloseExisting bool // a later connection of the same user replaces this connection
	Opening       bool // the client waits for the router's open
	Heard         bool // the claim answers ErrIDContested: the client is alive
}

// Outranks reports whether the connection that requests a client id gets it instead of the
// connection that holds it, if both clients are alive (QUEUE 10.4). The older connection wins,
// unless it has set CloseExisting and both have the same user.
func (c *IDClaim) Outranks(holder *IDClaim) bool {
	if c.Opening || c.Since >= holder.Since {
		return holder.CloseExisting && c.User == holder.User
	}
	return !c.CloseExisting || c.User != holder.User
}

// Properties returns the link properties that carry the request for a client id to the router that
// arbitrates such ids, which is the router of the broker to.
func (c *IDClaim) Properties(to Host) amqp.Raw {
	fields := amqp.List{string(to), c.Tenant, c.ID, c.User, c.Token, c.Since, c.CloseExisting, c.Opening, c.Heard}
	return amqp.AppendValue(nil, amqp.Map{{Key: ClientIDs, Value: fields}})
}

// ParseIDClaim reads a request for the exclusive use of a client id from link properties. ok is
// false if the properties have no claim.
func ParseIDClaim(properties amqp.Raw) (c IDClaim, to Host, ok bool) {
	f := propertyFields(properties, ClientIDs)
	to = Host(field[string](f, 0))
	c = IDClaim{Tenant: field[string](f, 1), ID: field[string](f, 2), User: field[string](f, 3), Token: field[string](f, 4), Since: field[int64](f, 5),
		CloseExisting: field[bool](f, 6), Opening: field[bool](f, 7), Heard: field[bool](f, 8)}
	return c, to, len(f) >= 9 && to != "" && c.Token != ""
}
