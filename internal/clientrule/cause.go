package clientrule

import "qdrouter/amqp"

// A Cause is why a client's link has ended (QUEUE 3.6).
type Cause uint8

// The causes.
const (
	Failed      Cause = iota // the client has vanished or reported an error; also of a link that has not ended
	Closed                   // the client has ended it without an error
	Dismissed                // the server stops, or moves its clients away
	CutOff                   // the server has ended it, or lost its path, while the client was working
	Withdrawn                // the client has closed it after it was cut off
	Unseen                   // an edge router has closed it, and none of its consumers has had the unsettled messages
	Unexplained              // its path is lost, and has an older router that does not say whether the client has failed
	TakenOver                // the client has attached again without closing it
	TimedOut                 // the client has exceeded its queue's ackTimeout
)

// OfPeer returns the cause for a peer's detach, end or close, which is orderly if it has no error.
func OfPeer(orderly bool) Cause {
	if orderly {
		return Closed
	}
	return Failed
}

// Then returns the cause of a link to which first c and then next have happened.
func (c Cause) Then(next Cause) Cause {
	switch {
	case c == Failed:
		return next
	case c == CutOff && next == Closed, c == Closed && next == CutOff:
		return Withdrawn
	}
	return c
}

// A Stage is how far a consumer has got with a delivery that returns without an outcome.
type Stage uint8

// The stages.
const (
	Held        Stage = iota // it may still have been in the prefetch
	Overdue                  // the consumer was working on it when it timed out
	RolledBack               // the consumer has acknowledged it in a transaction that rolled back
	Interrupted              // the same, but an outage has caused the rollback
)

// AfterRollback returns the stage of a delivery whose transaction has rolled back.
func AfterRollback(interrupted bool) Stage {
	if interrupted {
		return Interrupted
	}
	return RolledBack
}

// A Verdict is what happens to a returned message.
type Verdict uint8

// The verdicts.
const (
	Default Verdict = iota // it gets the link's default outcome
	Release                // it is as if it had not been delivered
	Suspect                // it is marked as redelivered, but keeps its delivery attempts
	Fail                   // it has used up a delivery attempt
)

// Abandon returns the verdict on a delivery that is unsettled when its link ends. Clients close with prefetched messages that the
// application has never seen, and maintenance is not their fault. A rolled-back acknowledgement proves that it has seen the message.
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

// RollBack returns the verdict on a delivery whose acknowledgement rolls back, and which its consumer no longer holds.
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
