package gate

import (
	"qdrouter/address"
	"qdrouter/amqp"
)

// A Permit is the result of checking an attach against policy: a denial, or the checked address
// that the link may use. The zero value allows a link without an address.
type Permit struct {
	denied, deniedIfRouted          *Denial
	name                            address.Name
	notFound                        *amqp.Error
	tooLong, routable, lacksGuarded bool
}

// Denied returns why the attach is refused, or nil.
func (p Permit) Denied() *Denial { return p.denied }

// Name returns the network-wide form of the address that was checked; see [RequestedAddress].
func (p Permit) Name() address.Name { return p.name }

// IsTooLong reports whether the name is past the limits, so that only a queue that already has it
// may take the link.
func (p Permit) IsTooLong() bool { return p.tooLong }

// IsRoutable reports whether a link route may take the link. It is false if the address is too
// long, if only the role edge admits the link, or if policy admits a receiver without a source only
// so that it can resume its durable subscription. That subscription is then sought only at embedded
// brokers, and [Principal.MayReceiveFrom] checks its topic.
func (p Permit) IsRoutable() bool { return p.routable }

// DeniedIfRouted returns the denial that applies if a link route takes the link, or nil.
func (p Permit) DeniedIfRouted() *Denial { return p.deniedIfRouted }

// LacksGuarded reports whether the link must be refused once its name is known as a declared
// subscription or a default dead-letter queue.
func (p Permit) LacksGuarded() bool { return p.lacksGuarded }

// AfterSearch returns the permit of a receiver without a source, after the embedded brokers have
// found no durable subscription for it. refusal applies unless a link route takes the link.
func (p Permit) AfterSearch(refusal *amqp.Error) Permit {
	p.notFound = refusal
	return p
}

// NotFound returns the refusal from [Permit.AfterSearch], which applies unless a link route takes
// the link, or nil.
func (p Permit) NotFound() *amqp.Error { return p.notFound }

// ForNode returns the permit of a dynamic terminus, for which the router has named a node.
func (p Permit) ForNode(name string) Permit {
	p.name = address.NameOf(name)
	return p
}

// A Denial describes why an attach is refused, usually by policy, for the peer and for the
// operator.
type Denial struct {
	Err                   *amqp.Error // the error sent to the peer
	Setting               string      // the setting that refused the link, with its value if that is a number; "" = it is not policy
	LogSubject, LogSuffix string      // the parts of the log line (CFG P23) before and after the user, host and vhost
}

// The errors that the peer receives when the gate refuses an attach (CFG 7.3).
var (
	ErrTooManyLinks = &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: "link disallowed by local policy"}
	ErrUnauthorized = &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: "link disallowed by local policy"}
)

// ErrForbidden refuses a link that is reserved for routers (RT 1.4).
var ErrForbidden = &amqp.Error{Condition: "qd:forbidden", Description: "Connectivity to the node is forbidden"}
