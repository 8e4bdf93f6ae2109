package bindstate

import (
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/gate"
)

// This file decides whether a client's link outlives the end of a broker link, and when the router
// attaches again (QUEUE 3.4).

// LockedPatience limits the retries at a subscription that is in use: they continue until the retry
// delay has grown to this value. The detach of the subscription's last consumer may still be in
// flight to the broker.
const LockedPatience = 8 * timing.FirstBrokerRetry

// Attempts records the failures of the links that the router attaches to brokers for one client, to
// decide whether and when to attach again. The zero value is ready to use.
type Attempts struct {
	delay        time.Duration // the latest result of NextDelay
	refusedSince time.Time     // since when every link ends as not found or taken over, without an outage; zero = not so
	hadOutage    bool          // the binding has been without an online broker or a link
	stolen       bool          // the subscription was taken over, and no link has come up since
}

// An End describes the unexpected end of a link that the router has attached to a broker for a
// client. [Attempts.Ended] decides from it whether to retry.
type End struct {
	Err *amqp.Error
	Now time.Time

	Temporary    bool // the name is that of a temporary node
	LocalCreator bool // the link that keeps the temporary node in existence is at this router too
	CreatorDown  bool // the local creator is about to recreate the temporary node

	Subscriber bool
	Exclusive  bool // the binding has been attached to its subscription, which is not shared
	// Contest is how long the binding retries after another link has taken its subscription over.
	// That link may belong to a duplicate client id, which was admitted during an outage and is
	// about to be closed (QUEUE 10.5).
	Contest time.Duration
}

// A Reaction is what the router does after its link to a broker for a client has ended
// unexpectedly.
type Reaction uint8

// The reactions.
const (
	Ignore Reaction = iota
	Retry           // attach again after [Attempts.NextDelay]
	GiveUp          // stop finishing the work of a client that has left
	PassOn          // refuse or detach the client's link with the error
)

// Up records that a broker has accepted a link.
func (a *Attempts) Up() { *a = Attempts{hadOutage: a.hadOutage} }

// Outage records that no broker for the binding's name is online.
func (a *Attempts) Outage() { a.refusedSince, a.hadOutage = time.Time{}, true }

// HadOutage reports whether the binding has ever been without an online broker or a link.
func (a *Attempts) HadOutage() bool { return a.hadOutage }

// NewHost resets the retry delay, because a broker has come online.
func (a *Attempts) NewHost() { a.delay = 0 }

// NextDelay returns the time until the next attempt.
func (a *Attempts) NextDelay() time.Duration {
	a.delay = timing.BrokerRetry.Next(a.delay)
	return a.delay
}

// Stolen reports whether a later link has taken over the binding's subscription, including any
// messages that the binding has left unsettled.
func (a *Attempts) Stolen() bool { return a.stolen }

// Ended records the unrequested end of a broker link, and returns the reaction of a binding in the
// state m, such as to retry or to fail the client's link.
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

// MayPass reports whether err may be temporary, so that the router retries a link that recovers a
// consumer's unsettled messages or serves a client that has left. That applies to outages, and to
// the limit on an edge router's links.
func MayPass(err *amqp.Error) bool { return queuelink.IsOutage(err) || IsLinkLimit(err) }

// IsLinkLimit reports whether policy has refused a link because an edge router has too many links.
// err may be nil.
func IsLinkLimit(err *amqp.Error) bool {
	return err != nil && err.Condition == gate.ErrTooManyLinks.Condition && err.Description == gate.ErrTooManyLinks.Description
}
