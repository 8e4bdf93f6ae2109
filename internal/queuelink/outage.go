package queuelink

import (
	"slices"

	"qdrouter/amqp"
)

// The errors with which a router reports that it cannot reach a link's other end.
var (
	ErrNoRoute  = &amqp.Error{Condition: "qd:no-route-to-dest", Description: "No route to the destination node"}
	ErrLinkLost = &amqp.Error{Condition: "qd:routed-link-lost", Description: "Connectivity to the peer container was lost"}
	ErrRole     = &amqp.Error{Condition: "qd:connection-role", Description: "Link attach forbidden on inter-router connection"}
)

// IsOutage reports whether a broker link has ended with a temporary error, so that a retry may
// succeed. err may be nil.
func IsOutage(err *amqp.Error) bool {
	return err != nil && slices.Contains([]amqp.Symbol{
		Unavailable, ErrLinkLost.Condition, ErrNoRoute.Condition, ErrRole.Condition,
		amqp.ErrCondInternalError, amqp.ErrCondDetachForced, amqp.ErrCondConnectionForced, amqp.ErrCondStolen,
	}, err.Condition)
}
