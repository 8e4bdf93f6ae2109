// Package brokerconn is the contract between a router and its embedded broker for clients that
// connect to the broker directly, on a listener of role broker. The broker serves such a
// connection; the router configures and manages it.
package brokerconn

import (
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/departure"
	"qdrouter/internal/intercept"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/ratelimit"
)

// Settings are the listener's settings for one connection.
type Settings struct {
	MaxFrameSize  uint32
	MaxSessions   uint32        // the most sessions that the client may begin, 1..32768
	SessionFrames uint32        // a session's incoming window, in frames; 0 = no limit
	IdleTimeout   time.Duration // how long the client may be silent; 0 = none
	LinkCapacity  uint32        // the credit of each of the client's senders; 0 = the broker's default
	Properties    amqp.Map      // added to the broker's open
	ID            uint64        // the connection's identity in management
}

// A Supervisor lets the router configure and manage a connection that the broker serves, and
// enforces the handshake timeout. The connection's guard, which the broker asks to authorize the
// client, implements it. Except for Establish, its methods may be called with the broker's lock
// held, and must not block.
type Supervisor interface {
	// Settings returns the listener's settings. It is called once, before the client's open.
	Settings() Settings
	// Establish is called without the broker's lock when the guard has accepted the client's open,
	// theirs. It may change the broker's settings in ours. It waits until the client may use its
	// client id, unless ending returns true. An error refuses the client.
	Establish(c Conn, theirs *amqp.Open, ours *amqp.ConnConfig, ending func() bool) *amqp.Error
	// Intercept is called when Establish has accepted the client. It returns the connection's rate
	// limiter, or nil.
	Intercept(*amqp.Conn, intercept.Host) *ratelimit.Limiter
	// Admitted is called after Intercept. It returns the address space of the client's tenant.
	Admitted(Conn) address.Space
	// Undelivered returns which senders of an admitted client get a rejection instead of released
	// or modified.
	Undelivered() clientrule.Undelivered
	// QuotaUser returns the name under which the broker keeps the quotas of an admitted client.
	QuotaUser() string
	// Restricted reports whether an admitted client is subject to a policy or belongs to a tenant.
	Restricted() bool
	// WildcardGrant returns what the policy of an admitted client permits for a wildcard
	// subscription. name includes the tenant's prefix.
	WildcardGrant(name string) queuelink.Grant
	// ListsClientID reports whether the policy of an admitted client lists its container id.
	ListsClientID() bool
	// AttachDeclared applies policy to a link that the guard has allowed, and whose address is a
	// declared subscription.
	AttachDeclared(*amqp.Attach) *amqp.Error
	// NextLinkID returns the management identity of a new link.
	NextLinkID() uint64
	// IsStopping reports whether the router is shutting down, which ends the connection.
	IsStopping() bool
}

// Conn is a client's connection at the broker. Its methods take the broker's lock, and remain safe
// after the connection has ended.
type Conn interface {
	// Links returns the attached links.
	Links() []Link
	// LastDelivery returns when a message last passed in either direction, or the zero time.
	LastDelivery() time.Time
	// SlowedBy describes the rate limit for which the client is waiting, or returns "".
	SlowedBy() string
	// Silence returns the time since the client was last heard. It is 0 while the broker is busy
	// with the client's frames.
	Silence() time.Duration
	// Departure returns the means to close the connection gracefully.
	Departure() departure.Host
	// Quiesce stops deliveries to the client's receivers.
	Quiesce()
	// Close closes the connection with the error. If the error is nil, it drops the connection
	// without a close frame. After Quiesce, the client's unsettled messages do not count as failed
	// deliveries.
	Close(*amqp.Error)
}

// Link describes a link of a client.
type Link struct {
	ID       uint64
	Name     string
	Queue    string // the name of the link's queue; "" for an anonymous sender and for a coordinator
	Incoming bool   // the client sends
	SlowedBy string // the rate limit for which the link is waiting, or ""

	Capacity, Credit uint32
	Unsettled        uint64
	Counts
}

// Counts are the deliveries of a link since it was attached.
type Counts struct {
	Deliveries, Presettled                 uint64
	Accepted, Rejected, Released, Modified uint64
}

// Delivery counts one delivery.
func (c *Counts) Delivery(presettled bool) {
	c.Deliveries++
	if presettled {
		c.Presettled++
	}
}

// Outcome counts n deliveries that were settled with a state.
func (c *Counts) Outcome(state amqp.Raw, n uint64) {
	switch code, _ := amqp.StateCode(state); code {
	case amqp.CodeAccepted, amqp.CodeTransactionalState:
		c.Accepted += n
	case amqp.CodeRejected:
		c.Rejected += n
	case amqp.CodeReleased:
		c.Released += n
	case amqp.CodeModified:
		c.Modified += n
	}
}
