package queues

import "testing"

// onBothListeners runs a test of the queue "q" on a normal listener, and on a listener of role broker.
func onBothListeners(t *testing.T, test func(t *simulation, connect func() *session)) {
	t.Parallel()
	for _, role := range []string{"normal", "broker"} {
		simulated(t, role, func(t *simulation) {
			host := standalone(t, storeSection(t), queueSection("q"))
			port := host.listen(attributes{"role": role})
			start(host)
			test(t, func() *session { return dial(t, port).session() })
		})
	}
}

// A consumer holds a redelivered message behind later ones. When it leaves, the broker yields its lock while it requeues them.
func TestMessagesOfALeavingConsumerKeepTheQueuesOrder(t *testing.T) {
	onBothListeners(t, func(t *simulation, connect func() *session) {
		const count = 50
		connect().sender(named, "q").put(numbered(count)...)
		leaving, waiting := connect().receiver("q"), connect().receiver("q")
		leaving.grant(count + 1)
		release(leaving.receive(count)[0])
		leaving.expect("0")
		waiting.grant(count)
		waiting.session.sender(named, "q") // a round trip
		leaving.conn.cut()
		waiting.expect(numbers(0, count)...)
	})
}

// A consumer that receives a batch in a transaction must not get the same message again and again before it learns of the failure.
func TestFailedTransactionKeepsItsAcknowledgementsUntilTheRollback(t *testing.T) {
	onBothListeners(t, func(t *simulation, connect func() *session) {
		s := connect()
		s.sender(named, "q").put(numbered(2)...)
		x, closed, consumer := s.controller().declare(), s.receiver("q"), s.receiver("q")
		late, held := closed.fetch("0"), consumer.fetch("1")
		closed.detach()
		x.acknowledge(late) // fails the transaction
		x.acknowledge(held)
		accept(consumer.expectOnly("0")...)
		x.expectFailedCommit()
		expectDeliveryCount(consumer.fetch("1"), 1)
	})
}

// QUEUE 5.9: the detach comes after the outcomes that the consumer sent before its mistake.
func TestUnknownTransactionLosesNoEarlierOutcome(t *testing.T) {
	onBothListeners(t, func(t *simulation, connect func() *session) {
		s := connect()
		s.sender(named, "q").put(numbered(2)...)
		x, consumer := s.controller().declare(), s.receiver("q")
		x.commit()
		consumer.grant(2)
		held := consumer.receive(2)
		s.conn.batch(func() {
			accept(held[0])
			x.acknowledge(held[1])
		})
		consumer.await("the peer's detach", func() bool { return consumer.peerDetach != nil })
		expectDeliveryCount(s.receiver("q").expectOnly("1")[0], 1)
	})
}
