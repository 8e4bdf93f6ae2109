package client

import (
	"bytes"

	"qdrouter/amqp"
)

const (
	CondRollback  amqp.Symbol = "amqp:transaction:rollback"
	CondUnknownID amqp.Symbol = "amqp:transaction:unknown-id"
)

// A Controller is a link to the transaction coordinator (AMQP 1.0 part 4).
type Controller struct{ *Sender }

// A Txn is a declared transaction.
type Txn struct {
	Controller *Controller
	ID         []byte
}

// Controller attaches a link to the coordinator, as Qpid JMS does.
func (s *Session) Controller() *Controller {
	s.Conn.T.Helper()
	c := &Controller{s.Sender(Named, "the coordinator", func(a *amqp.Attach) {
		a.Source.Outcomes = amqp.AppendValue(nil, []amqp.Symbol{"amqp:accepted:list", "amqp:rejected:list", "amqp:released:list", "amqp:modified:list"})
		a.Target = nil
		a.Coordinator = &amqp.Coordinator{Capabilities: amqp.AppendValue(nil, []amqp.Symbol{"amqp:local-transactions"})}
	})}
	if c.Refused() {
		c.T.Fatalf("the link to the coordinator was refused: %v", c.ExpectRefusal())
	}
	return c
}

// Command sends a declare or discharge, and waits for its outcome.
func (c *Controller) Command(code uint64, fields ...any) Outcome {
	c.T.Helper()
	return c.Send(Command(code, fields...)).Outcome()
}

// Command returns a declare or discharge message.
func Command(code uint64, fields ...any) *amqp.Message {
	return &amqp.Message{Body: amqp.Described{Descriptor: code, Value: amqp.List(fields)}}
}

// Declare starts a transaction.
func (c *Controller) Declare() *Txn {
	c.T.Helper()
	got := c.Command(amqp.CodeDeclare)
	if got.Code != amqp.CodeDeclared {
		c.T.Fatalf("declare: outcome %v, want declared", got)
	}
	return &Txn{c, got.TxnID}
}

// State returns the transactional state with an outcome, which may be nil.
func (x *Txn) State(inner amqp.Raw) amqp.Raw {
	fields := amqp.List{x.ID}
	if inner != nil {
		fields = append(fields, inner)
	}
	return amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(amqp.CodeTransactionalState), Value: fields})
}

// Enlist is the send option that makes a delivery part of the transaction.
func (x *Txn) Enlist(d *Delivery) { d.State = x.State(nil) }

// Post sends messages in the transaction and waits until each is provisionally accepted.
func (x *Txn) Post(s *Sender, messages ...*amqp.Message) {
	s.T.Helper()
	for _, m := range messages {
		if got := s.Send(m, x.Enlist).ExpectOutcome(amqp.CodeAccepted); !bytes.Equal(got.TxnID, x.ID) {
			s.T.Fatalf("post to %q: outcome %v, want accepted in transaction %q", s.Address, got, x.ID)
		}
	}
}

// Acknowledge accepts and settles a received delivery in the transaction.
func (x *Txn) Acknowledge(d *Delivery) { d.Settle(x.State(amqp.StateAccepted)) }

// Discharge asks for a commit, or with fail for a rollback, and returns the outcome.
func (x *Txn) Discharge(fail bool) Outcome {
	x.Controller.T.Helper()
	return x.Controller.Command(amqp.CodeDischarge, x.ID, fail)
}

// Commit commits the transaction, which must succeed.
func (x *Txn) Commit() {
	x.Controller.T.Helper()
	if got := x.Discharge(false); got.Code != amqp.CodeAccepted {
		x.Controller.T.Fatalf("commit: outcome %v, want accepted", got)
	}
}

// Rollback rolls the transaction back, which must succeed.
func (x *Txn) Rollback() {
	x.Controller.T.Helper()
	if got := x.Discharge(true); got.Code != amqp.CodeAccepted {
		x.Controller.T.Fatalf("rollback: outcome %v, want accepted", got)
	}
}

// ExpectFailedCommit asks for a commit and checks that the coordinator reports a rollback.
func (x *Txn) ExpectFailedCommit() {
	x.Controller.T.Helper()
	if got := x.Discharge(false); !got.RejectedWith(CondRollback) {
		x.Controller.T.Fatalf("commit: outcome %v, want rejected with %s", got, CondRollback)
	}
}

// Acquire grants one credit within a transaction. The caller holds the lock.
func (x *Txn) Acquire(l *Link) {
	s := l.Session
	l.Conn.Write(s.Channel, &amqp.Flow{
		NextIncomingID: amqp.Some(s.nextIncoming), IncomingWindow: s.IncomingLeft, NextOutgoingID: s.nextOutgoing, OutgoingWindow: WideWindow,
		Handle: amqp.Some(l.Handle), LinkCredit: amqp.Some[uint32](1), Properties: amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("txn-id"), Value: x.ID}}),
	})
}
