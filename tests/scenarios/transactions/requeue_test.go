package transactions

import (
	"testing"

	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// onBothListeners runs a test of the queue "q" on a normal listener, and on a listener of role broker.
func onBothListeners(t *testing.T, test func(t *Simulation, connect func() *Session)) {
	t.Parallel()
	for _, role := range []string{"normal", "broker"} {
		Simulated(t, role, func(t *Simulation) {
			host := Standalone(t, StoreSection(t), QueueSection("q"))
			port := host.Listen(Attributes{"role": role})
			Start(host)
			test(t, func() *Session { return Dial(t, port).Session() })
		})
	}
}

// A consumer holds a redelivered message behind later ones. When it leaves, the broker yields its lock while it requeues them.
func TestMessagesOfALeavingConsumerKeepTheQueuesOrder(t *testing.T) {
	onBothListeners(t, func(t *Simulation, connect func() *Session) {
		const count = 50
		connect().Sender(Named, "q").Put(Numbered(count)...)
		leaving, waiting := connect().Receiver("q"), connect().Receiver("q")
		leaving.Grant(count + 1)
		Release(leaving.Receive(count)[0])
		leaving.Expect("0")
		waiting.Grant(count)
		waiting.Session.Sender(Named, "q") // a round trip
		leaving.Conn.Cut()
		waiting.Expect(Numbers(0, count)...)
	})
}

// A consumer that receives a batch in a transaction must not get the same message again and again before it learns of the failure.
func TestFailedTransactionKeepsItsAcknowledgementsUntilTheRollback(t *testing.T) {
	onBothListeners(t, func(t *Simulation, connect func() *Session) {
		s := connect()
		s.Sender(Named, "q").Put(Numbered(2)...)
		x, closed, consumer := s.Controller().Declare(), s.Receiver("q"), s.Receiver("q")
		late, held := closed.Fetch("0"), consumer.Fetch("1")
		closed.Detach()
		x.Acknowledge(late) // fails the transaction
		x.Acknowledge(held)
		Accept(consumer.ExpectOnly("0")...)
		x.ExpectFailedCommit()
		ExpectDeliveryCount(consumer.Fetch("1"), 1)
	})
}

// QUEUE 5.9: the detach comes after the outcomes that the consumer sent before its mistake.
func TestUnknownTransactionLosesNoEarlierOutcome(t *testing.T) {
	onBothListeners(t, func(t *Simulation, connect func() *Session) {
		s := connect()
		s.Sender(Named, "q").Put(Numbered(2)...)
		x, consumer := s.Controller().Declare(), s.Receiver("q")
		x.Commit()
		consumer.Grant(2)
		held := consumer.Receive(2)
		s.Conn.Batch(func() {
			Accept(held[0])
			x.Acknowledge(held[1])
		})
		consumer.Await("the peer's detach", func() bool { return consumer.PeerDetach != nil })
		ExpectDeliveryCount(s.Receiver("q").ExpectOnly("1")[0], 1)
	})
}
