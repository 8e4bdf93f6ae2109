// Package departure closes a client's connection without interrupting its work (CFG A28a). A stop, a drain, a reconnect and the expiry of a
// token differ only in their [Plan]. The router and the broker each provide a [Host].
package departure

import (
	"cmp"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/clientrule"
)

// A Host is the owner of a connection.
type Host interface {
	// Do is that of intercept.Host.
	Do(f func())

	// These are called within Do, and repeatedly.

	Peer() Peer
	// StopDeliveries gives the client's receivers no new messages. It reports whether some may still be on their way.
	StopDeliveries() (inFlight bool)
	// StopCredit gives the client's senders no more credit, except towards a coordinator, and asks them to drain.
	StopCredit()
	// IsBusy reports whether a link has a delivery that is not settled, or not sent yet.
	IsBusy(*amqp.Link) bool
	// IsReading reports whether the reader may have deliveries that IsBusy does not show yet.
	IsReading() bool

	// These are called without the lock.

	// CloseWrite half-closes the socket. It returns false instead while output remains to be written.
	CloseWrite() bool
	Cut()
}

// A Peer is the other end of a Host's connection.
type Peer struct {
	Conn         *amqp.Conn
	Transactions *Transactions // may be nil
	Traits       clientrule.Traits
	IsRouter     bool
	// StopRelaying stops the links to an edge router whose deliveries are unsettled, and reports whether that is in progress. It may be nil.
	StopRelaying func() (inProgress bool)
}

// A Plan has the deadlines of a departure, counted from its start.
type Plan struct {
	Settle   time.Duration // the deadline for the client to finish its work
	Transact time.Duration // replaces Settle while a transaction has not reached its commit, if it is later
	Limit    time.Duration // the deadline for a commit that has started, and for messages that keep arriving
	Reason   string        // the description in the close frame; with "", Proton and rhea get no frame, and a half-close follows
}

// Within returns the plan of a departure that must end after limit. It leaves the last quarter to the steps that follow the close.
func Within(limit time.Duration) Plan {
	settle := min(settleTime, max(limit/2, time.Second))
	return Plan{Settle: settle, Transact: min(settle/2+transactionTime, limit*3/4), Limit: limit}
}

// holdAt returns the time from which no commit starts. For a client that must be closed within a commit, it is so early that the transaction
// after the last commit has the time to reach its own.
func (p Plan) holdAt(client clientrule.Traits) time.Duration {
	if !client.RecoversOnlyInCommit {
		return p.Settle / 2
	}
	return min(p.Settle/2, max(p.Transact-transactionTime, commitGrace))
}

const (
	settleTime      = 5 * time.Second         // the longest Plan.Settle
	transactionTime = 5250 * time.Millisecond // from one commit to the next: 5 s of work, and the commit itself
	commitGrace     = 500 * time.Millisecond  // in which commits start even if the plan has no time for another transaction

	quietTime   = 100 * time.Millisecond // without work, after which no more is expected
	drainTime   = 500 * time.Millisecond // for the answer to a drain
	outcomeTime = time.Second            // after Plan.Settle, for the outcomes of the client's messages
	lingerTime  = time.Second            // without a transfer frame, after which a client that has not closed its end is cut
)

// ReplyWait is how long after its latest delivery a client with a dynamic or temporary address may be waiting for a reply.
const ReplyWait = time.Second

type phase uint8

const (
	finishing phase = iota // the client gets no new messages
	draining               // nor credit, and no commit starts
	sealed                 // the messages that it will send again are discarded
	closed                 // nothing is sent to it
	ended
)

// A Departure is the close of one connection. It has no clock: its owner calls Step repeatedly.
type Departure struct {
	Plan
	Host     Host
	Farewell string // the description in the close frame, if the plan has no reason
	Closed   func() // called within Do, when the client is sent away

	phase      phase
	since      time.Duration // the start of the phase, or when the output was last seen unwritten after the close
	arrivedAt  time.Duration // of the latest transfer frame
	quietAt    time.Duration // when the client will have been without work for quietTime
	arrived    amqp.Serial
	halfClosed bool
}

// activity is the state of a connection at one moment.
type activity struct {
	working     bool // a session has messages to settle or a transaction to finish, and does not wait in a held commit
	transacting bool // a working session uses transactions
	committing  bool // a coordinator owes an answer
	sending     bool // a message of the client has no outcome yet
	arriving    bool // or lacks its last frame
	hasCredit   bool // a sender has not answered its drain
	arrived     amqp.Serial
}

// Shorten applies the deadlines of a plan that starts at the time now, where they are earlier.
func (d *Departure) Shorten(p Plan, now time.Duration) {
	d.Settle, d.Transact, d.Limit = min(d.Settle, now+p.Settle), min(d.Transact, now+p.Transact), min(d.Limit, now+p.Limit)
}

// GivesCredit reports whether the client's senders still get credit.
func (d *Departure) GivesCredit() bool { return d.phase == finishing }

// Step advances the departure at the time now since its start, and reports whether it needs another call.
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

// observe applies the restrictions of the phase, also to links that are new, and returns what the connection is doing.
func (d *Departure) observe(p Peer, now time.Duration) (a activity) {
	a.working = d.Host.StopDeliveries()
	if d.phase >= draining {
		d.Host.StopCredit()
	}
	if d.phase >= draining || now >= d.holdAt(p.Traits) {
		p.Transactions.holdCommits()
	}
	sessions := p.Transactions.observe(&a, d.Host)
	a.sending = d.Host.IsReading()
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
	if a.transacting && d.phase <= draining {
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
		// An edge router settles its deliveries in this phase. In a later one, its own messages would pile up without credit, and be lost.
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
		if d.Reason == "" && !p.IsRouter && p.Traits.LeavesWithoutClose(p.Conn.Remote) {
			p.Conn.Mute()
		} else {
			p.Conn.Dismiss(&amqp.Error{Condition: amqp.ErrCondConnectionForced, Description: cmp.Or(d.Reason, d.Farewell)})
		}
	}
}
