// Package departure closes a client's connection without interrupting its work (CFG A28a). A stop,
// a drain, a reconnect and the expiry of a token differ only in their [Plan]. The router and the
// broker each provide a [Host].
package departure

import (
	"cmp"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/clientrule"
)

// A Host gives a Departure control of a connection. The connection's owner, a router or a broker,
// implements it.
type Host interface {
	// Do calls f with the connection's lock held, and then writes the connection's output, like
	// intercept.Host.Do.
	Do(f func())

	// The methods from Peer to IsReading are called within Do, and repeatedly.

	Peer() Peer
	// StopDeliveries gives the client's receivers no new messages. It reports whether earlier
	// messages may still be in flight.
	StopDeliveries() (inFlight bool)
	// StopCredit gives the client's senders no more credit, except towards a coordinator, and asks
	// them to drain.
	StopCredit()
	// IsBusy reports whether a link has a delivery that is not settled, or not sent yet.
	IsBusy(*amqp.Link) bool
	// IsReading reports whether the reader may have deliveries that IsBusy does not show yet.
	IsReading() bool

	// CloseWrite and Cut are called without the connection's lock.

	// CloseWrite half-closes the socket. It returns false instead while output remains to be
	// written.
	CloseWrite() bool
	Cut()
}

// A Peer describes the client or router at the other end of a connection that is being closed
// gracefully.
type Peer struct {
	Conn         *amqp.Conn
	Transactions *Transactions // the connection's open transactions; may be nil
	Traits       clientrule.Traits
	IsRouter     bool
	// StopRelaying stops new messages on the links to an edge router that have unsettled
	// deliveries, and reports whether the stop is still in progress. StopRelaying may be nil.
	StopRelaying func() (inProgress bool)
}

// A Plan has the deadlines for closing a client's connection gracefully, counted from the start of
// that procedure.
type Plan struct {
	Settle   time.Duration // the deadline for the client to finish its work
	Transact time.Duration // replaces Settle, if it is later, while a transaction has not reached its commit or Departure.IsNeeded is set
	Limit    time.Duration // the deadline for a commit that has started, and for messages that keep arriving
	Reason   string        // the description in the close frame; with "", Proton and rhea get no frame, and a half-close follows
}

// Within returns the deadlines for a graceful close of a connection that must be complete after
// limit. It leaves the last quarter to the steps that follow the close.
func Within(limit time.Duration) Plan {
	settle := min(settleTime, max(limit/2, time.Second))
	return Plan{Settle: settle, Transact: min(settle/2+transactionTime, limit*3/4), Limit: limit}
}

// holdAt returns the time from which new commits are held back. A client with RecoversOnlyInCommit
// must be closed while it waits in a commit. Its commits are held early enough that its next
// transaction can reach the commit before the deadline.
func (p Plan) holdAt(client clientrule.Traits) time.Duration {
	if !client.RecoversOnlyInCommit {
		return p.Settle / 2
	}
	return min(p.Settle/2, max(p.Transact-transactionTime, commitGrace))
}

const (
	settleTime      = 5 * time.Second         // the longest time that a departing client gets to finish its work (Plan.Settle)
	transactionTime = 5250 * time.Millisecond // from one commit to the next: 5 s of work, and the commit itself
	commitGrace     = 500 * time.Millisecond  // commits pass for this long, even if the plan has no time for another transaction

	quietTime   = 100 * time.Millisecond // after this long without work, no more work is expected
	drainTime   = 500 * time.Millisecond // how long to wait for the answer to a drain
	outcomeTime = time.Second            // extra time after Plan.Settle for the outcomes of the client's messages
	lingerTime  = time.Second            // a client that has not closed is disconnected after this long without a transfer frame
)

// ReplyWait is how long after its latest delivery a client with a dynamic or temporary address may
// be waiting for a reply.
const ReplyWait = time.Second

type phase uint8

const (
	finishing phase = iota // the client gets no new messages
	draining               // the client also gets no credit, and new commits are held back
	sealed                 // new messages that the client will resend after reconnecting are discarded
	closed                 // nothing more is sent to the client
	ended
)

// A Departure closes one connection in phases, so that the client can finish its work. It has no
// clock: its owner calls Step repeatedly.
type Departure struct {
	Plan
	Host     Host
	Farewell string // the description in the close frame, if the plan has no reason
	Closed   func() // called within Host.Do, just before the connection is closed
	IsNeeded bool   // other clients' messages depend on the connection, which prolongs its first phase as a transaction does
	// Held is the number of messages that wait for the peer, and that nobody would send again. They prolong the first phase
	// as IsNeeded does, and beyond Plan.Transact while their number falls.
	Held int

	phase      phase
	since      time.Duration // the start of the phase, or when the output was last seen unwritten after the close
	arrivedAt  time.Duration // when the latest transfer frame was noticed
	quietAt    time.Duration // when the client will have been without work for quietTime
	arrived    amqp.Serial
	fewestHeld int // the lowest value of Held since its senders have left
	halfClosed bool
}

// activity is a snapshot of the unfinished work on a connection that is being closed. It decides
// whether the close can proceed to its next phase.
type activity struct {
	working     bool // a session has messages to settle or a transaction to finish, and does not wait in a held commit
	transacting bool // a working session uses transactions
	committing  bool // a coordinator owes an answer
	sending     bool // a message of the client has no outcome yet
	arriving    bool // a message from the client is unread, or still lacks its last frame
	hasCredit   bool // a sender has not answered its drain
	arrived     amqp.Serial
}

// Shorten applies the deadlines of a plan that starts at the time now, where they are earlier.
func (d *Departure) Shorten(p Plan, now time.Duration) {
	d.Settle, d.Transact, d.Limit = min(d.Settle, now+p.Settle), min(d.Transact, now+p.Transact), min(d.Limit, now+p.Limit)
}

// GivesCredit reports whether the client's senders still get credit.
func (d *Departure) GivesCredit() bool { return d.phase == finishing }

// Step advances the graceful close of the connection through every phase that is complete or has
// timed out, and reports whether it needs another call. now is the time since the close started.
func (d *Departure) Step(now time.Duration) (again bool) {
	d.Host.Do(func() {
		p := d.Host.Peer()
		again = d.phase == closed || !p.Conn.CloseSent()
		for again && d.isOver(d.observe(p, now), p, now) {
			d.phase, d.since = d.phase+1, now
			d.enter(p)
		}
	})
	switch {
	case d.phase == ended:
		d.Host.Cut()
		return false
	case again && d.phase == closed && d.Reason == "" && !d.halfClosed:
		d.halfClosed = d.Host.CloseWrite()
		d.since = max(d.since, min(now, d.Settle+outcomeTime))
	}
	return again
}

// observe applies the restrictions of the phase, also to links that are new, and returns what the
// connection is doing.
func (d *Departure) observe(p Peer, now time.Duration) (a activity) {
	isNeeded := d.IsNeeded || d.Held > 0
	if d.Held < d.fewestHeld {
		d.Transact = max(d.Transact, min(now+settleTime, d.Limit*3/4))
	}
	if d.Held < d.fewestHeld || d.fewestHeld == 0 || d.IsNeeded {
		d.fewestHeld = d.Held
	}
	a.working = d.Host.StopDeliveries() || isNeeded
	if d.phase >= draining {
		d.Host.StopCredit()
	}
	if d.phase >= draining || now >= d.holdAt(p.Traits) {
		p.Transactions.holdCommits()
	}
	sessions := p.Transactions.observe(&a, d.Host)
	a.arriving = d.Host.IsReading()
	a.sending = a.arriving
	p.Conn.Sessions(func(s *amqp.Session) {
		a.arrived += s.NextIncomingID()
		s.Links(func(l *amqp.Link) {
			if l.Role == amqp.RoleSender {
				if held, transacted := sessions[s]; !held && d.Host.IsBusy(l) {
					a.working, a.transacting = true, a.transacting || transacted
				}
				return
			}
			a.arriving = a.arriving || l.IsArriving()
			a.sending = a.sending || a.arriving || d.Host.IsBusy(l)
			a.hasCredit = a.hasCredit || (l.Attached() && l.Draining && l.Announced() > 0)
		})
	})
	if a.working || a.committing {
		d.quietAt = now + quietTime
	}
	if (a.transacting || isNeeded) && d.phase <= draining {
		d.Settle = max(d.Settle, min(d.quietAt, d.Transact))
	}
	if a.arrived != d.arrived {
		d.arrived, d.arrivedAt = a.arrived, now
	}
	return a
}

// isOver reports whether the phase is complete or has timed out.
func (d *Departure) isOver(a activity, p Peer, now time.Duration) bool {
	finished := now >= d.quietAt || now >= d.Settle
	switch d.phase {
	case finishing:
		// An edge router must settle its deliveries in this phase. In a later phase it has no
		// credit, so its own messages would accumulate and be lost.
		isDue := finished || now >= d.Settle/2
		stopsLinks := isDue && p.StopRelaying != nil && p.StopRelaying()
		return finished && (!stopsLinks || now >= d.Settle)
	case draining:
		awaitsDrain := a.hasCredit && (p.IsRouter || p.Traits.AnswersDrain) && now < d.since+drainTime
		return (finished && !a.sending && !awaitsDrain) || now >= min(d.Settle+outcomeTime/2, d.Limit)
	case sealed:
		progresses := a.committing || (a.arriving && now < d.arrivedAt+lingerTime)
		return !a.sending || (!progresses && now >= d.Settle+outcomeTime) || now >= d.Limit
	case closed:
		return now >= min(max(d.since, d.arrivedAt), d.Limit)+lingerTime
	}
	return false
}

func (d *Departure) enter(p Peer) {
	switch d.phase {
	case sealed:
		p.Conn.Seal(p.Traits.ResendsOnlyDurable)
	case closed:
		if !p.Traits.RecoversOnlyInCommit { // Qpid JMS must stay in its commit, which it then reports as rolled back
			p.Transactions.rejectHeld()
		}
		d.Closed()
		if d.Reason == "" && !p.IsRouter && p.Traits.LeavesWithoutClose() {
			p.Conn.Mute()
		} else {
			p.Conn.Dismiss(&amqp.Error{Condition: amqp.ErrCondConnectionForced, Description: cmp.Or(d.Reason, d.Farewell)})
		}
	}
}
