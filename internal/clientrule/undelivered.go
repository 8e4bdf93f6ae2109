package clientrule

import "qdrouter/amqp"

// Undelivered says which senders of a connection get a rejection instead of the outcomes released
// and modified (RT F54a). It is a listener's setting rejectUndelivered.
type Undelivered uint8

const (
	// RejectForNone is the setting no. It also applies wherever the peer is no application.
	RejectForNone Undelivered = iota
	// RejectUnlessReported is the default of a listener for applications. It spares the libraries
	// that are known to report those outcomes, and link routes, whose outcomes are the broker's.
	RejectUnlessReported
	// RejectForAll is the setting yes.
	RejectForAll
)

// Rejects reports whether a sender's undelivered messages are rejected. isRouted says that its link
// takes a link route. A router would pass a rejection on as the consumer's, so it never gets one.
func (u Undelivered) Rejects(client Traits, isRouted bool) bool {
	if u == RejectUnlessReported {
		return !client.ReportsUndelivered && !isRouted
	}
	return u == RejectForAll && !client.IsRouter
}

var (
	rejectReleased = amqp.Raw(amqp.AppendRejected(nil, &amqp.Error{
		Condition: "qd:released", Description: "the message was not delivered, and can be sent again"}))
	rejectModified = amqp.Raw(amqp.AppendRejected(nil, &amqp.Error{
		Condition: "qd:modified", Description: "the delivery of the message failed, but a consumer may have received it"}))
)

// Rejection returns the rejection that stands for the outcome released or modified. It returns any
// other state unchanged.
func Rejection(state amqp.Raw) amqp.Raw {
	switch code, _ := amqp.StateCode(state); code {
	case amqp.CodeReleased:
		return rejectReleased
	case amqp.CodeModified:
		return rejectModified
	}
	return state
}
