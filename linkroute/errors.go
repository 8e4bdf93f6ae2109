package linkroute

import (
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// wireText is an error whose text is shown to operators verbatim.
type wireText string

func (t wireText) Error() string { return string(t) }

// The reasons for refusing a link route or an autolink (RT 3.1, A1).
const (
	ErrBothSelectors = wireText("Both connection and containerId cannot be specified. Specify only one")
	ErrDirection     = wireText("Invalid value for 'direction'")
	ErrAddressNeeded = wireText("address and direction fields are mandatory")
)

// The reasons for refusing a link route (RT 3.1, MG 8.2).
const (
	ErrNoDirection  = wireText("No 'direction' attribute provided - it is mandatory")
	ErrDistribution = wireText("Invalid value for 'distribution'")
	ErrNoPattern    = wireText("Pattern field is required")
	ErrNoParent     = wireText("Parent connection no longer exists")
)

// The errors that refuse the attach of a routed link (RT 1.4).
var (
	errNoRoute    = queuelink.ErrNoRoute
	errExpiration = &amqp.Error{Condition: "qd:link-expiration", Description: "Requested link expiration not allowed"}
)
