package clientrule

import "qdrouter/amqp"

// LeavesWithoutClose reports whether the client with this open is sent away without a close frame. Only Proton is. Qpid JMS has the same
// channel-max, but waits a minute for the frame if its own close is in flight.
func (t Traits) LeavesWithoutClose(o *amqp.Open) bool { return t == Traits{} && StallsAtForcedClose(o) }
