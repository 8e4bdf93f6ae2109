package transactions

import (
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
