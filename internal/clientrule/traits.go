// Package clientrule has the rules that a router's listeners and a listener of role broker both
// apply to their clients: what a client library needs ([Traits]), which outcome a sender gets for an
// undelivered message ([Undelivered]), and whether a returned message counts as a delivery attempt
// ([Cause] when its link ends or its transaction rolls back, [Releases] when its client releases it).
package clientrule

import (
	"math"

	"qdrouter/amqp"
)

// Traits are the ways in which a client library differs from most. The zero value is safe for an
// unknown one (RT F54a). A trait therefore either permits something that the library is known to
// handle, or is recognized by a mark that the library's options do not change.
type Traits struct {
	// ReportsUndelivered says that the application learns of the outcomes released and modified.
	// The Send of go-amqp returns nil for both.
	ReportsUndelivered bool
	// TakesEarlyOutcome says that a sender may get an outcome before it has sent the message's last
	// frame. The Send of go-amqp would never return, and rhea would report the outcome twice.
	TakesEarlyOutcome bool
	// SurvivesAbort says that a consumer discards an aborted delivery, and continues.
	SurvivesAbort bool
	// AnswersBarrier says that the client answers an empty session that the server begins
	// ([amqp.Session.Barrier]), and only after sending its buffered messages. Other libraries ignore
	// such a session, or close the connection.
	AnswersBarrier bool
	// StallsAtClose says that the client stops reading at a close with amqp:connection:forced, and
	// then reconnects only when a heartbeat has failed.
	StallsAtClose bool
	// ReportsClose says that the client reports such a close to its application as an error,
	// although it reconnects by itself.
	ReportsClose bool
	// IsRouter says that the peer is a router of this product or of Qpid Dispatch.
	IsRouter bool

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
}

// LeavesWithoutClose reports whether the client should be disconnected without a close frame. Qpid
// JMS needs the frame, and waits a minute for it if its own close is in flight.
func (t Traits) LeavesWithoutClose() bool { return t.StallsAtClose || t.ReportsClose }

var (
	qpidJMS = Traits{
		ReportsUndelivered: true, TakesEarlyOutcome: true,
		WaitsForCredit: true, FailsByDetach: true, RecoversOnlyInCommit: true, HangsOnAbort: true, AnswersDrain: true, ResendsOnlyDurable: true,
		TransactsBySession: true,
	}
	protonC    = Traits{ReportsUndelivered: true, TakesEarlyOutcome: true, SurvivesAbort: true, AnswersBarrier: true, StallsAtClose: true}
	rhea       = Traits{ReportsUndelivered: true, ReportsClose: true}
	router     = Traits{ReportsUndelivered: true, TakesEarlyOutcome: true, SurvivesAbort: true, AnswersBarrier: true, IsRouter: true}
	ownProgram = Traits{ReportsUndelivered: true, TakesEarlyOutcome: true}
)

// products has the libraries that name themselves. Qpid JMS overwrites a product that its
// application has set.
var products = map[string]Traits{
	"QpidJMS": qpidJMS, "qpid-dispatch-router": router,
	"qdrouter client": ownProgram, "qdrouter console": ownProgram, "qdrouter-broker": ownProgram,
}

// Proton C, its bindings and rhea do not name their product, so they are recognized by the limits
// that they announce. The open alone is not enough, because an application can give go-amqp or rhea
// any limits there. It cannot set their session's outgoing window.
const (
	protonChannelMax     = 32767
	protonOutgoingWindow = math.MaxInt32
	rheaIncomingWindow   = 2048
	rheaOutgoingWindow   = math.MaxUint32
)

// TraitsOf returns the traits of a peer, given its open and its first begin. Until the peer has a
// session, first is nil, and the result has only the traits that concern a close, unless the peer
// names its product.
func TraitsOf(open *amqp.Open, first *amqp.Begin) Traits {
	hasProtonOpen := open.ChannelMax == amqp.Some[uint16](protonChannelMax)
	switch traits, isNamed := products[productOf(open)]; {
	case isNamed:
		return traits
	case first == nil:
		return Traits{StallsAtClose: hasProtonOpen, ReportsClose: !open.ChannelMax.Set && !open.MaxFrameSize.Set}
	case first.OutgoingWindow == protonOutgoingWindow && hasProtonOpen:
		return protonC
	case first.OutgoingWindow == protonOutgoingWindow && open.ChannelMax.Or(math.MaxUint16) < protonChannelMax:
		// Proton C can only lower its channel-max. This may also be one of Qpid's libraries for
		// Java, so it gets nothing but a disconnection without a close frame.
		return Traits{StallsAtClose: true}
	case first.OutgoingWindow == rheaOutgoingWindow && first.IncomingWindow == rheaIncomingWindow:
		return rhea
	}
	return Traits{}
}

func productOf(open *amqp.Open) string {
	decoded, _ := open.Properties.Value()
	properties, _ := decoded.(amqp.Map)
	value, _ := properties.Get(amqp.Symbol("product"))
	product, _ := value.(string)
	return product
}
