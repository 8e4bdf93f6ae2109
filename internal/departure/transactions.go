package departure

import (
	"maps"
	"sync/atomic"

	"qdrouter/amqp"
	"qdrouter/internal/intercept"
	"qdrouter/internal/queuelink"
)

// Transactions tracks the transactions of a connection, whichever coordinator they use, and holds
// back commits during the connection's departure. A held commit is the only point at which both
// ends know the result of a disconnection: the transaction rolls back.
//
// The connection's lock guards Transactions, and only the reader goroutine changes its maps. The
// methods that a Departure calls accept a nil receiver.
type Transactions struct {
	intercept.Next
	byLink    map[*amqp.Link]*coordinator
	bySession map[*amqp.Session]*coordinator
	latest    *coordinator // the newest coordinator; work on a session without a coordinator is attributed to it
	sweepAt   int

	holding bool
	active  bool // a command has passed since the last observation
}

type coordinator struct {
	link    *amqp.Link
	open    int // the number of open transactions
	hasWork atomic.Bool
	held    amqp.Opt[uint32] // the delivery id of the held commit; that commit and all later commands are discarded
}

// Follow starts to track a connection's transactions by intercepting its frames. The reader
// goroutine calls it for the attach of the connection's first coordinator link.
func Follow(first *amqp.Link) *Transactions {
	x := &Transactions{byLink: map[*amqp.Link]*coordinator{}, bySession: map[*amqp.Session]*coordinator{}}
	x.Handler = first.Session.Conn.Intercept(x)
	x.add(first)
	return x
}

func (x *Transactions) add(l *amqp.Link) {
	if len(x.byLink) >= x.sweepAt {
		maps.DeleteFunc(x.byLink, func(_ *amqp.Link, c *coordinator) bool { return c.hasEnded() })
		maps.DeleteFunc(x.bySession, func(_ *amqp.Session, c *coordinator) bool { return c.hasEnded() })
		x.sweepAt = 2 * len(x.byLink)
	}
	x.latest = &coordinator{link: l}
	x.byLink[l], x.bySession[l.Session] = x.latest, x.latest
}

func (c *coordinator) hasEnded() bool {
	return c.link.RemoteDetached() || c.link.LocalDetached() || c.link.Session.Ended()
}

// RemoteAttach implements amqp.Handler. It starts to track a link to a coordinator.
func (x *Transactions) RemoteAttach(l *amqp.Link, a *amqp.Attach) *amqp.Error {
	if a.Coordinator != nil {
		x.add(l)
	}
	return x.Next.RemoteAttach(l, a)
}

// Disposition implements amqp.Handler. It records a transactional acknowledgement as work in
// progress.
func (x *Transactions) Disposition(s *amqp.Session, d *amqp.Disposition) {
	if d.Role == amqp.RoleReceiver {
		x.noteWork(s, d.State)
	}
	x.Next.Disposition(s, d)
}

// Transfer implements amqp.Handler. It tracks transactional messages and commands, and discards a
// commit that is held back and the commands after it.
func (x *Transactions) Transfer(l *amqp.Link, t *amqp.Transfer, payload []byte) *amqp.Error {
	c := x.byLink[l]
	if c == nil {
		x.noteWork(l.Session, t.State)
		return x.Next.Transfer(l, t, payload)
	}
	if !c.held.Set && !t.More && !t.Aborted {
		x.noteCommand(c, t, payload)
	}
	if c.held.Set {
		return nil
	}
	return x.Next.Transfer(l, t, payload)
}

func (x *Transactions) noteWork(s *amqp.Session, state amqp.Raw) {
	if code, _ := amqp.StateCode(state); code != amqp.CodeTransactionalState {
		return
	}
	c := x.bySession[s]
	if c == nil {
		c = x.latest
	}
	c.hasWork.Store(c.open > 0)
}

// noteCommand counts a declare or discharge, or holds back a commit, given the command's last
// frame. A command that cannot be decoded from that frame counts as a commit.
func (x *Transactions) noteCommand(c *coordinator, t *amqp.Transfer, payload []byte) {
	request, _ := queuelink.ParseRequest(payload)
	x.Lock()
	defer x.Unlock()
	switch {
	case request.Declare: // the commit of Qpid JMS includes the next declare
		c.open++
	case x.holding && !request.Fail:
		c.held = t.DeliveryID
		return
	case c.open > 1:
		c.open--
	default:
		c.open = 0
		c.hasWork.Store(false)
	}
	x.active = true
}

func (x *Transactions) holdCommits() {
	if x != nil {
		x.holding = true
	}
}

// observe adds the transactions to a, and returns for each session with a coordinator whether it
// waits in a held commit.
func (x *Transactions) observe(a *activity, h Host) (waiting map[*amqp.Session]bool) {
	if x == nil {
		return nil
	}
	a.working, x.active = a.working || x.active, false
	waiting = map[*amqp.Session]bool{}
	for l, c := range x.byLink {
		if !c.hasEnded() {
			waiting[l.Session] = waiting[l.Session] || c.held.Set
			a.transacting = a.transacting || (c.hasWork.Load() && !c.held.Set)
			a.committing = a.committing || h.IsBusy(l)
		}
	}
	a.working = a.working || a.transacting
	return waiting
}

var stateNotStarted = amqp.AppendRejected(nil, &amqp.Error{Condition: queuelink.Rollback,
	Description: "the router is closing the connection: connect again, and repeat the transaction"})

func (x *Transactions) rejectHeld() {
	if x == nil {
		return
	}
	for l, c := range x.byLink {
		if id := amqp.Serial(c.held.V); c.held.Set && !c.hasEnded() {
			l.Session.Dispose(amqp.RoleReceiver, id, id, true, stateNotStarted)
		}
	}
}
