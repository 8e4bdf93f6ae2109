package queues

import (
	"testing"

	"qdrouter/amqp"
)

// QUEUE 5.2. Proton settles a delivery again, with the same state, when the application frees its closed receiver.
func TestAcknowledgementRepeatedAfterDetachCommits(t *testing.T) {
	onBothListeners(t, func(t *simulation, connect func() *session) {
		s := connect()
		s.sender(named, "q").put(numbered(1)...)
		x, consumer := s.controller().declare(), s.receiver("q")
		d := consumer.fetch("0")
		d.update(x.state(amqp.StateAccepted))
		consumer.detach()
		x.acknowledge(d)
		x.commit()
		s.receiver("q").expectOnly()
	})
}

func TestOutcomeChangedAfterDetachFailsTheCommit(t *testing.T) {
	onBothListeners(t, func(t *simulation, connect func() *session) {
		s := connect()
		s.sender(named, "q").put(numbered(1)...)
		x, consumer := s.controller().declare(), s.receiver("q")
		d := consumer.fetch("0")
		d.update(x.state(amqp.StateReleased))
		consumer.detach()
		x.acknowledge(d)
		x.expectFailedCommit()
		s.receiver("q").fetch("0")
	})
}

func TestAcknowledgementRepeatedBetweenAbandonedDeliveriesCommits(t *testing.T) {
	onBothListeners(t, func(t *simulation, connect func() *session) {
		s := connect()
		s.sender(named, "q").put(numbered(3)...)
		x, consumer, leaving := s.controller().declare(), s.receiver("q"), s.receiver("q")
		leaving.fetch("0")
		d := consumer.fetch("1")
		leaving.fetch("2")
		leaving.detach()
		x.acknowledge(d)
		x.acknowledge(d)
		x.commit()
		consumer.expectOnly("0", "2")
	})
}

// QUEUE 5.9
func TestAcknowledgementRepeatedAfterRollbackIsIgnored(t *testing.T) {
	onBothListeners(t, func(t *simulation, connect func() *session) {
		s := connect()
		s.sender(named, "q").put(numbered(2)...)
		x, consumer := s.controller().declare(), s.receiver("q")
		d := consumer.fetch("0")
		d.update(x.state(amqp.StateAccepted))
		x.rollback()
		d.update(x.state(amqp.StateAccepted))
		d.update(x.state(amqp.StateReleased))
		accept(d, consumer.fetch("1"))
		consumer.expectOnly()
	})
}
