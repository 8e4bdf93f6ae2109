package bindstate

import (
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/gate"
)

// This file decides whether a client's link outlives the end of a broker link, and when the router attaches again (QUEUE 3.4).

// LockedPatience is the retry delay up to which a subscription that is in use is tried again. The detach of its last consumer may
// still be on its way to the broker.
const LockedPatience = 8 * timing.FirstBrokerRetry

// Attempts is the history of a binding's broker links. The zero value has none.
type Attempts struct {
	delay        time.Duration // the latest before a retry
	refusedSince time.Time     // since when every link ends as not found or taken over, without an outage; zero = not so
	hadOutage    bool          // the binding has been without a host or a link
	stolen       bool          // no link has come up since a takeover
}

// An End describes the end of a broker link that its binding has not asked for.
type End struct {
	Err *amqp.Error
	Now time.Time

	Temporary    bool // the name is that of a temporary node
	LocalCreator bool // another link at this router keeps that in existence
	CreatorDown  bool // and is about to create it again

	Subscriber bool
	Exclusive  bool // it has had its subscription, which is not shared
	// Contest is how long it waits for a link that has taken it over. That may be the link of a duplicate client id, which an outage has
	// admitted and which is about to be closed (QUEUE 10.5).
	Contest time.Duration
}

// A Reaction is what follows from an End.
type Reaction uint8

// The reactions.
const (
	Ignore Reaction = iota
	Retry           // attach again after [Attempts.NextDelay]
	GiveUp          // end the state Leaving
	PassOn          // refuse or detach the client's link with the error
)

// Up records that a broker has accepted a link.
func (a *Attempts) Up() { *a = Attempts{hadOutage: a.hadOutage} }

// Outage records that the name has no online host.
func (a *Attempts) Outage() { a.refusedSince, a.hadOutage = time.Time{}, true }

// HadOutage reports whether the binding has ever been without a host or a link.
func (a *Attempts) HadOutage() bool { return a.hadOutage }

// NewHost starts the delays again, because a host has come online.
func (a *Attempts) NewHost() { a.delay = 0 }

// NextDelay returns the time until the next attempt.
func (a *Attempts) NextDelay() time.Duration {
	a.delay = timing.BrokerRetry.Next(a.delay)
	return a.delay
}

// Stolen reports whether a later link has the subscription, and with it the messages that this one may leave unsettled.
func (a *Attempts) Stolen() bool { return a.stolen }

// Ended records an End, and returns the reaction of a binding in the state m.
func (a *Attempts) Ended(m Machine, e End) Reaction {
	takenOver := queuelink.IsTakenOver(e.Err)
	a.stolen = a.stolen || takenOver
	if e.Err.Condition != amqp.ErrCondNotFound && !takenOver {
		a.Outage()
	} else if a.refusedSince.IsZero() {
		a.refusedSince = e.Now
	}
	switch {
	case m.State == Closed:
		return Ignore
	case m.State == Leaving && !MayPass(e.Err):
		return GiveUp
	case m.Kind == Relay, m.State != Leaving && !a.survives(m, e):
		return PassOn
	}
	return Retry
}

func (a *Attempts) survives(m Machine, e End) bool {
	switch refusedFor := e.Now.Sub(a.refusedSince); e.Err.Condition {
	case amqp.ErrCondResourceDeleted:
		if e.Temporary { // the end of its creator's former link deletes the node, even if others have attached since
			return e.CreatorDown
		}
		return !m.Template && !e.Subscriber // another attach would create the queue again
	case amqp.ErrCondResourceLocked: // the client's own earlier link may still hold its subscription
		return e.Subscriber && (a.delay < LockedPatience || e.Exclusive)
	case amqp.ErrCondStolen:
		return !queuelink.IsTakenOver(e.Err) || refusedFor < e.Contest
	case amqp.ErrCondNotFound: // after an outage, the creator of a temporary node needs time to create it again
		return e.Temporary && refusedFor < timing.RetryPatience && (a.hadOutage || e.LocalCreator)
	}
	return queuelink.IsOutage(e.Err)
}

// MayPass reports whether the router tries a link for claims, or for a client that has left, again after err. That includes the limit
// of an edge router's links.
func MayPass(err *amqp.Error) bool { return queuelink.IsOutage(err) || IsLinkLimit(err) }

// IsLinkLimit reports whether policy has refused a link of an edge router for their number. err may be nil.
func IsLinkLimit(err *amqp.Error) bool {
	return err != nil && err.Condition == gate.ErrTooManyLinks.Condition && err.Description == gate.ErrTooManyLinks.Description
}
