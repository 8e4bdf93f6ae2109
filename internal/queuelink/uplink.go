package queuelink

import "qdrouter/amqp"

// SoleUplink is the open property with which an edge router states that it knows no other interior
// router. Its queues are then unreachable once this connection has closed (CFG A28e).
const SoleUplink amqp.Symbol = "qd.sole-uplink"
