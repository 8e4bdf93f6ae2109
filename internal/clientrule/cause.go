package clientrule

import "qdrouter/amqp"

// A Cause is why a client's link has ended (QUEUE 3.6).
type Cause uint8

// The causes.
const (
	Failed      Cause = iota // the client has vanished or reported an error; also the value while a link is attached
	Closed                   // the client has closed the link without an error
	Dismissed                // the server stops, or moves its clients away
	CutOff                   // the server has ended the link, or lost its route, while the client was working
	Withdrawn                // the link was cut off, and the client has also closed it
	Unseen                   // an edge router has closed the link before any consumer got the unsettled messages
	Unexplained              // the route is lost, and Qpid Dispatch on it does not report whether the client failed
	TakenOver                // the client has attached again without closing the old link
	TimedOut                 // the client has exceeded its queue's ackTimeout
)

// OfPeer returns the cause for a peer's detach, end or close, which is orderly if it has no error.
func OfPeer(orderly bool) Cause {
	if orderly {
		return Closed
	}
	return Failed
}

// Then combines c with a later cause for the same link. The first cause other than Failed wins,
// except that CutOff and Closed together give Withdrawn.
func (c Cause) Then(next Cause) Cause {
	switch {
	case c == Failed:
		return next
	case c == CutOff && next == Closed, c == Closed && next == CutOff:
		return Withdrawn
	}
	return c
}

// A Stage is how far a consumer got with a delivery that returns to its queue without an outcome.
// It helps to decide whether the delivery counts as a failed attempt.
type Stage uint8

// The stages.
const (
	Held        Stage = iota // the delivery may still have been in the consumer's prefetch buffer
	Overdue                  // the consumer was processing the delivery when it timed out
	RolledBack               // the consumer has acknowledged the delivery in a transaction that rolled back
	Interrupted              // like RolledBack, but an outage has caused the rollback
)

// AfterRollback returns how far the consumer got with a delivery whose transaction has rolled back.
func AfterRollback(interrupted bool) Stage {
	if interrupted {
		return Interrupted
	}
	return RolledBack
}

// A Verdict says how a message that a consumer has left unsettled returns to its queue: whether it
// is marked as redelivered, and whether it uses up a delivery attempt.
type Verdict uint8

// The verdicts.
const (
	Default Verdict = iota // the message gets the link's default outcome
	Release                // the message returns as if it had not been delivered
	Suspect                // the message is marked as redelivered, but uses no delivery attempt
	Fail                   // the message has used up a delivery attempt
)

// Abandon returns the verdict on a delivery that is unsettled when its link ends. An orderly close
// is not a failure, because clients close with prefetched messages that the application has never
// seen. Nor is server maintenance. A rolled-back acknowledgement, however, proves that the
// application has seen the message.
func (c Cause) Abandon(s Stage, defaultOutcome amqp.Raw) Verdict {
	code, _ := amqp.StateCode(defaultOutcome)
	switch {
	case s == Interrupted, c == CutOff, c == TakenOver, c == TimedOut && s == Held:
		return Suspect
	case c == TimedOut:
		return Fail
	case c == Withdrawn, c == Unseen, c == Closed && s == Held && countsAsFailure(defaultOutcome):
		return Release
	case c == Dismissed && code == amqp.CodeModified, c == Unexplained && code == amqp.CodeReleased:
		return Suspect
	case s == RolledBack && code == amqp.CodeAccepted: // the default must not undo the rollback
		return c.RollBack(s)
	}
	return Default
}

// RollBack returns what happens to the message of a delivery whose acknowledgement rolls back, and
// which its consumer no longer holds.
func (c Cause) RollBack(s Stage) Verdict {
	switch {
	case s == Interrupted, c == Dismissed, c == CutOff, c == Unexplained:
		return Suspect
	}
	return Fail
}

func countsAsFailure(outcome amqp.Raw) bool {
	m, err := amqp.DecodeModified(outcome)
	return err == nil && m.DeliveryFailed
}
