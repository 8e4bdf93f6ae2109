package queues

import (
	"bytes"

	"qdrouter/amqp"
)

const (
	condRollback  amqp.Symbol = "amqp:transaction:rollback"
	condUnknownID amqp.Symbol = "amqp:transaction:unknown-id"
)

// A controller is a link to the transaction coordinator (AMQP 1.0 part 4).
type controller struct{ *sender }

// A txn is a declared transaction.
type txn struct {
	controller *controller
	id         []byte
}

// controller attaches a link to the coordinator, as Qpid JMS does.
func (s *session) controller() *controller {
	s.conn.t.Helper()
	c := &controller{s.sender(named, "the coordinator", func(a *amqp.Attach) {
		a.Source.Outcomes = amqp.AppendValue(nil, []amqp.Symbol{"amqp:accepted:list", "amqp:rejected:list", "amqp:released:list", "amqp:modified:list"})
		a.Target = nil
		a.Coordinator = &amqp.Coordinator{Capabilities: amqp.AppendValue(nil, []amqp.Symbol{"amqp:local-transactions"})}
	})}
	if c.refused() {
		c.t.Fatalf("the link to the coordinator was refused: %v", c.expectRefusal())
	}
	return c
}

func (c *controller) command(code uint64, fields ...any) outcome {
	c.t.Helper()
	return c.send(command(code, fields...)).outcome()
}

// command returns a declare or discharge message.
func command(code uint64, fields ...any) *amqp.Message {
	return &amqp.Message{Body: amqp.Described{Descriptor: code, Value: amqp.List(fields)}}
}

// declare starts a transaction.
func (c *controller) declare() *txn {
	c.t.Helper()
	got := c.command(amqp.CodeDeclare)
	if got.code != amqp.CodeDeclared {
		c.t.Fatalf("declare: outcome %v, want declared", got)
	}
	return &txn{c, got.txnID}
}

// state returns the transactional state with an outcome, which may be nil.
func (x *txn) state(inner amqp.Raw) amqp.Raw {
	fields := amqp.List{x.id}
	if inner != nil {
		fields = append(fields, inner)
	}
	return amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(amqp.CodeTransactionalState), Value: fields})
}

// enlist is the send option that makes a delivery part of the transaction.
func (x *txn) enlist(d *delivery) { d.state = x.state(nil) }

// post sends messages in the transaction and waits until each is provisionally accepted.
func (x *txn) post(s *sender, messages ...*amqp.Message) {
	s.t.Helper()
	for _, m := range messages {
		if got := s.send(m, x.enlist).expectOutcome(amqp.CodeAccepted); !bytes.Equal(got.txnID, x.id) {
			s.t.Fatalf("post to %q: outcome %v, want accepted in transaction %q", s.address, got, x.id)
		}
	}
}

// acknowledge accepts and settles a received delivery in the transaction.
func (x *txn) acknowledge(d *delivery) { d.settle(x.state(amqp.StateAccepted)) }

func (x *txn) discharge(fail bool) outcome {
	x.controller.t.Helper()
	return x.controller.command(amqp.CodeDischarge, x.id, fail)
}

func (x *txn) commit() {
	x.controller.t.Helper()
	if got := x.discharge(false); got.code != amqp.CodeAccepted {
		x.controller.t.Fatalf("commit: outcome %v, want accepted", got)
	}
}

func (x *txn) rollback() {
	x.controller.t.Helper()
	if got := x.discharge(true); got.code != amqp.CodeAccepted {
		x.controller.t.Fatalf("rollback: outcome %v, want accepted", got)
	}
}

// expectFailedCommit asks for a commit and checks that the coordinator reports a rollback.
func (x *txn) expectFailedCommit() {
	x.controller.t.Helper()
	if got := x.discharge(false); !got.rejectedWith(condRollback) {
		x.controller.t.Fatalf("commit: outcome %v, want rejected with %s", got, condRollback)
	}
}
