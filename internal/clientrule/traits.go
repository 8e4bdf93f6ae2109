// Package clientrule has the rules that a router's listeners and a listener of role broker both
// apply to their clients: what a client library needs ([Traits]), and whether a returned message
// counts as a delivery attempt ([Cause] when its link ends or its transaction rolls back,
// [Releases] when its client releases it).
package clientrule

import "qdrouter/amqp"

// Traits are the ways in which a client library differs from most. The zero value is safe for an
// unknown one.
type Traits struct {
	// WaitsForCredit says that a send returns only once it has had credit. Proton buffers the
	// message instead, and lets a commit overtake it.
	WaitsForCredit bool
	// FailsByDetach says that the client must learn of a failed commit through a detach of its
	// coordinator link. Qpid JMS inverts a rejection: it throws "in doubt" for a rollback, and
	// "rolled back" for any other condition. It interprets the conditions correctly in a detach.
	FailsByDetach bool
	// RecoversOnlyInCommit says that a transacted consumer whose connection ends outside a commit
	// commits its prefetched messages twice.
	RecoversOnlyInCommit bool
	// HangsOnAbort says that a consumer waits forever for the rest of an aborted delivery.
	HangsOnAbort bool
	// AnswersDrain says that the client's senders return their credit when asked to drain. The
	// senders of Proton, rhea and go-amqp do not.
	AnswersDrain bool
	// ResendsOnlyDurable says that the send of a non-durable message returns before its outcome,
	// and is not repeated after a reconnection.
	ResendsOnlyDurable bool
	// TransactsBySession says that the links of a session with a coordinator work only in its
	// transactions, and no other link does.
	TransactsBySession bool
	// ClosesWithoutFlush says that the close of a connection silently discards the messages that
	// wait for the session window, although their sends have returned.
	ClosesWithoutFlush bool
}

var products = map[string]Traits{
	"QpidJMS": {
		WaitsForCredit: true, FailsByDetach: true, RecoversOnlyInCommit: true, HangsOnAbort: true, AnswersDrain: true, ResendsOnlyDurable: true,
		TransactsBySession: true, ClosesWithoutFlush: true,
	},
}

// TraitsOf returns the traits of a peer whose open has the properties.
func TraitsOf(properties amqp.Map) Traits {
	value, _ := properties.Get(amqp.Symbol("product"))
	product, _ := value.(string)
	return products[product]
}

// protonChannelMax is the channel-max of Proton C and its bindings, which do not name their
// product.
const protonChannelMax = 32767

// AnswersBarrier reports whether the peer with this open answers an empty session that the server
// begins ([amqp.Session.Barrier]) only after sending its buffered messages. Proton does, and is
// recognized by its channel-max. Other libraries ignore such a session, or close the connection.
func AnswersBarrier(o *amqp.Open) bool { return o.ChannelMax == amqp.Some[uint16](protonChannelMax) }

// IsProton reports whether the client with these traits and this open is Proton C. Qpid JMS has the
// same channel-max, but has traits. Only Proton is known to survive an aborted delivery. It stops
// reading at a close with amqp:connection:forced, and then reconnects only when a heartbeat has
// failed.
func (t Traits) IsProton(o *amqp.Open) bool { return AnswersBarrier(o) && t == Traits{} }

// LeavesWithoutClose reports whether the client with this open should be disconnected without a
// close frame. Proton would stop reading at the frame, and rhea would report an error to its
// application. Qpid JMS needs the frame, and waits a minute for it if its own close is in flight.
func (t Traits) LeavesWithoutClose(o *amqp.Open) bool {
	isRhea := !o.ChannelMax.Set && !o.MaxFrameSize.Set && o.Properties.IsNull() // rhea's default open has none of these
	return t.IsProton(o) || isRhea
}

// ReadsOneDisposition reports whether the client with this open ignores all but the first disposition of a message. Its
// send then never returns if that one arrives before the message's last frame is sent. go-amqp is such a client, and is
// recognized by the limits of its default open.
func ReadsOneDisposition(o *amqp.Open) bool {
	return !o.ChannelMax.Set && o.MaxFrameSize == amqp.Some[uint32](65536)
}
