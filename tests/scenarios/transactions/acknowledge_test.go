package transactions

import (
	"fmt"
	"testing"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// QUEUE 5.2. Proton settles a delivery again, with the same state, when the application frees its closed receiver.
func TestAcknowledgementRepeatedAfterDetachCommits(t *testing.T) {
	onBothListeners(t, func(t *Simulation, connect func() *Session) {
		s := connect()
		s.Sender(Named, "q").Put(Numbered(1)...)
		x, consumer := s.Controller().Declare(), s.Receiver("q")
		d := consumer.Fetch("0")
		d.Update(x.State(amqp.StateAccepted))
		consumer.Detach()
		x.Acknowledge(d)
		x.Commit()
		s.Receiver("q").ExpectOnly()
	})
}

func TestOutcomeChangedAfterDetachFailsTheCommit(t *testing.T) {
	onBothListeners(t, func(t *Simulation, connect func() *Session) {
		s := connect()
		s.Sender(Named, "q").Put(Numbered(1)...)
		x, consumer := s.Controller().Declare(), s.Receiver("q")
		d := consumer.Fetch("0")
		d.Update(x.State(amqp.StateReleased))
		consumer.Detach()
		x.Acknowledge(d)
		x.ExpectFailedCommit()
		s.Receiver("q").Fetch("0")
	})
}

func TestAcknowledgementRepeatedBetweenAbandonedDeliveriesCommits(t *testing.T) {
	onBothListeners(t, func(t *Simulation, connect func() *Session) {
		s := connect()
		s.Sender(Named, "q").Put(Numbered(3)...)
		x, consumer, leaving := s.Controller().Declare(), s.Receiver("q"), s.Receiver("q")
		leaving.Fetch("0")
		d := consumer.Fetch("1")
		leaving.Fetch("2")
		leaving.Detach()
		x.Acknowledge(d)
		x.Acknowledge(d)
		x.Commit()
		consumer.ExpectOnly("0", "2")
	})
}

// QUEUE 5.9
func TestAcknowledgementRepeatedAfterRollbackIsIgnored(t *testing.T) {
	onBothListeners(t, func(t *Simulation, connect func() *Session) {
		s := connect()
		s.Sender(Named, "q").Put(Numbered(2)...)
		x, consumer := s.Controller().Declare(), s.Receiver("q")
		d := consumer.Fetch("0")
		d.Update(x.State(amqp.StateAccepted))
		x.Rollback()
		d.Update(x.State(amqp.StateAccepted))
		d.Update(x.State(amqp.StateReleased))
		Accept(d, consumer.Fetch("1"))
		consumer.ExpectOnly()
	})
}

// QUEUE 5.5: a disposition directly behind a commit has an effect only if that fails.
func TestCommitOwnsItsAcknowledgements(t *testing.T) {
	onBothListeners(t, func(t *Simulation, connect func() *Session) {
		s := connect()
		producer, consumer, controller := s.Sender(Named, "q"), s.Receiver("q"), s.Controller()
		commitAnd := func(x *Txn, dispose func(*Delivery, amqp.Raw), state amqp.Raw) (commit *Delivery) {
			producer.Put(Text("input"))
			d := consumer.Fetch("input")
			d.Update(x.State(amqp.StateAccepted))
			s.Conn.Batch(func() {
				commit = controller.Send(Command(amqp.CodeDischarge, x.ID, false))
				dispose(d, state)
			})
			return commit
		}
		for _, dispose := range []func(*Delivery, amqp.Raw){(*Delivery).Settle, (*Delivery).Update} {
			other := controller.Declare()
			for _, state := range []amqp.Raw{nil, amqp.StateReleased, StateFailed, other.State(amqp.StateReleased)} {
				commitAnd(controller.Declare(), dispose, state).ExpectOutcome(amqp.CodeAccepted)
			}
			other.Rollback()
			consumer.ExpectOnly()

			failed := controller.Declare()
			s.Sender(Anonymous, "nowhere").Send(Text("refused"), failed.Enlist).Outcome()
			commitAnd(failed, dispose, amqp.StateReleased).ExpectOutcome(amqp.CodeRejected)
			Accept(consumer.Fetch("input"))
		}
	})
}

func TestDispositionBehindAFailedCommitApplies(t *testing.T) {
	for name, c := range map[string]struct {
		dispose  func(*Delivery, *Txn)
		returns  bool
		attempts uint32
	}{
		"accepted":               {func(d *Delivery, _ *Txn) { Accept(d) }, false, 0},
		"released":               {func(d *Delivery, _ *Txn) { d.Settle(amqp.StateReleased) }, true, 0},
		"in another transaction": {func(d *Delivery, other *Txn) { other.Acknowledge(d) }, true, 1},
	} {
		for _, detaches := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", detach ", detaches), func(t *testing.T) {
				onBothListeners(t, func(t *Simulation, connect func() *Session) {
					s := connect()
					s.Sender(Named, "q").Put(Text("input"))
					consumer := s.Receiver("q", func(a *amqp.Attach) { a.Source.DefaultOutcome = amqp.StateAccepted })
					controller := s.Controller()
					x, other := controller.Declare(), controller.Declare()
					d := consumer.Fetch("input")
					d.Update(x.State(amqp.StateAccepted))
					s.Sender(Anonymous, "nowhere").Send(Text("refused"), x.Enlist).Outcome()
					var commit *Delivery
					s.Conn.Batch(func() {
						commit = controller.Send(Command(amqp.CodeDischarge, x.ID, false))
						c.dispose(d, other)
						if detaches {
							consumer.SendDetach()
						}
					})
					commit.ExpectOutcome(amqp.CodeRejected)
					other.Rollback()
					next := connect().Receiver("q")
					if !c.returns {
						next.ExpectOnly()
					} else if got := next.Fetch("input").Header().DeliveryCount; got != c.attempts {
						t.Errorf("the delivery count is %d, want %d", got, c.attempts)
					}
				})
			})
		}
	}
}

func TestDefaultOutcomeDoesNotUndoARollback(t *testing.T) {
	onBothListeners(t, func(t *Simulation, connect func() *Session) {
		s := connect()
		s.Sender(Named, "q").Put(Text("input"))
		consumer := s.Receiver("q", func(a *amqp.Attach) { a.Source.DefaultOutcome = amqp.StateAccepted })
		controller := s.Controller()
		x, d := controller.Declare(), consumer.Fetch("input")
		d.Update(x.State(amqp.StateAccepted))
		s.Sender(Anonymous, "nowhere").Send(Text("refused"), x.Enlist).Outcome()
		var commit *Delivery
		s.Conn.Batch(func() {
			commit = controller.Send(Command(amqp.CodeDischarge, x.ID, false))
			d.Settle(amqp.StateReleased)
			consumer.SendDetach()
		})
		commit.ExpectOutcome(amqp.CodeRejected)
		connect().Receiver("q").Fetch("input")
	})
}

// QUEUE 5.5: the routers on the way pass such an outcome on.
func TestDispositionBehindACommitReachesADistantBroker(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		sent int // more than 2 make the broker fail the commit
		late amqp.Raw
		want uint64
	}{
		"committed": {1, amqp.StateReleased, amqp.CodeAccepted},
		"failed":    {3, amqp.StateAccepted, amqp.CodeRejected},
	} {
		Simulated(t, name, func(t *Simulation) {
			host := Interior(t, "A", QueueSection("q"), Section("queue", Attributes{"name": "small", "maxCount": 2}))
			transit := Interior(t, "B").Join(host)
			hub := Interior(t, "C").Join(transit)
			edge := Edge(t, "E").Join(hub)
			Start(host, transit, hub, edge)
			AwaitQueue(t, edge.Clients, "q")
			s := edge.Connect(t)
			s.Sender(Named, "q").Put(Text("input"))
			consumer, output, x := s.Receiver("q"), s.Sender(Named, "small"), s.Controller().Declare()
			d := consumer.Fetch("input")
			for range c.sent {
				x.Post(output, Text("output"))
			}
			var commit *Delivery
			s.Conn.Batch(func() {
				d.Update(x.State(amqp.StateAccepted))
				commit = x.Controller.Send(Command(amqp.CodeDischarge, x.ID, false))
				d.Settle(c.late)
				consumer.SendDetach()
			})
			commit.ExpectOutcome(c.want)
			host.Agent(t).Await("queue", "q", Attributes{"msgDepth": 0})
		})
	}
}
