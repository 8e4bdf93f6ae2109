package clientrule

import "qdrouter/amqp"

// IsProton reports whether the client with this open is Proton. Qpid JMS has the same channel-max.
func (t Traits) IsProton(o *amqp.Open) bool { return !t.FailsByDetach && StallsAtForcedClose(o) }

// LeavesWithoutClose reports whether the client with this open is sent away without a close frame. Proton would stop reading at the frame,
// and rhea would report an error to its application. Qpid JMS waits a minute for the frame if its own close is in flight.
func (t Traits) LeavesWithoutClose(o *amqp.Open) bool {
	isRhea := !o.ChannelMax.Set && !o.MaxFrameSize.Set && o.Properties.IsNull() // with its default settings
	return t.IsProton(o) || isRhea
}
