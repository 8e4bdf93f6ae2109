package queuelink

import "qdrouter/amqp"

// StateClientReleased is the outcome released as a router passes it on from a consumer of a queue
// (QUEUE 3.11). An additional field distinguishes it from a plain release, which may be the
// router's own. A router or broker that does not know the field reads it as a plain release.
var StateClientReleased = amqp.Raw{0, 0x53, amqp.CodeReleased, 0xc0, 2, 1, 0x41}

// IsRouter reports whether the properties of an open are those of a router, of this product or of
// Qpid Dispatch.
func IsRouter(open amqp.Map) bool {
	product, _ := open.Get(amqp.Symbol("product"))
	return product == "qpid-dispatch-router"
}
