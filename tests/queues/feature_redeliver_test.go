package queues

import (
	"strconv"

	"qdrouter/amqp"
)

// The ways in which a consumer gives a delivery back.

func release(d *delivery)         { d.settle(amqp.StateReleased) }
func modify(d *delivery)          { d.settle(stateModified) }
func failDelivery(d *delivery)    { d.settle(stateFailed) }
func detachLink(d *delivery)      { d.link.detach() }
func endSession(d *delivery)      { d.link.session.end() }
func closeConnection(d *delivery) { d.link.conn.close() }
func cutConnection(d *delivery)   { d.link.conn.cut() }

// detachThenRelease is how Qpid JMS returns its prefetch.
func detachThenRelease(d *delivery) {
	d.link.detach()
	release(d)
}

func expectDeliveryCount(d *delivery, want uint32) {
	d.link.t.Helper()
	if got := d.header().DeliveryCount; got != want {
		d.link.t.Errorf("message %q has delivery-count %d, want %d", d.body(), got, want)
	}
}

func deliveryCountAfter(giveBack func(*delivery), want uint32) func(*cell) {
	return func(c *cell) {
		producer, first, second := c.producer(), c.consumer(), c.consumer()
		c.ready()
		producer.put(durable("held"), durable("waiting"))
		held := first.fetch("held")
		expectDeliveryCount(held, 0)
		giveBack(held)
		c.awaitStats(c.queue, attributes{"unsettled": 0})
		got := second.expectOnly("held", "waiting")
		expectDeliveryCount(got[0], want)
		expectDeliveryCount(got[1], 0)
	}
}

func undeliverableHereAppliesToOneConsumer(c *cell) {
	producer, first, second := c.producer(), c.consumer(), c.consumer()
	c.ready()
	producer.put(text("refused"), text("next"))
	first.fetch("refused").settle(stateUndeliverable)
	c.awaitStats(c.queue, attributes{"unsettled": 0})
	first.expectOnly("next")
	second.expectOnly("refused")
}

// returnedPrefetchIsNotDeadLettered opens a consumer for each message, as Spring's JmsTemplate does.
func returnedPrefetchIsNotDeadLettered(c *cell) {
	const count = 8
	producer, s := c.producer(), c.connect()
	c.ready()
	producer.put(numbered(count)...)
	for n := range count {
		consumer := s.receiver(c.queue)
		consumer.grant(1000)
		d := consumer.expect(numbers(n, count)...)[0]
		expectDeliveryCount(d, 0)
		accept(d)
		consumer.detach()
	}
	c.awaitStats(c.queue, attributes{"msgDepth": 0, "deadLettered": 0})
}

func releasedMessageKeepsItsPlace(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	c.ready()
	producer.put(numbered(backlog)...)
	release(consumer.fetch("0"))
	accept(consumer.fetch("0"))
	consumer.fetch("1")
}

// releasedMessageIsNotOvertaken releases a message while the dequeues of its neighbours wait for the disk.
func releasedMessageIsNotOvertaken(c *cell) {
	producer, first := c.producer(), c.consumer()
	second := c.receiverOn(first.session, c.queue)
	c.ready()
	for round := range 5 {
		n := 5 * round
		producer.put(number(n), number(n+1), number(n+2), number(n+3), number(n+4))
		first.grant(3)
		held := first.expect(numbers(n, n+3)...)
		first.conn.batch(func() {
			accept(held[0], held[2])
			release(held[1])
			second.grant(3)
		})
		accept(second.expect(strconv.Itoa(n+1), strconv.Itoa(n+3), strconv.Itoa(n+4))...)
	}
}

const maxAttempts = 3

func failedMessagesAreDeadLettered(c *cell) {
	producer, consumer, dead := c.producer(), c.consumer(), c.receiverOn(c.connect(), c.side)
	dead.grant(10)
	c.ready()
	producer.put(durable("poison"))
	for range maxAttempts + 1 {
		modify(consumer.fetch("poison")) // Without delivery-failed, this is not an attempt.
	}
	for attempt := range uint32(maxAttempts) {
		d := consumer.fetch("poison")
		expectDeliveryCount(d, attempt)
		failDelivery(d)
	}
	dead.expect("poison")

	producer.put(durable("invalid"))
	consumer.fetch("invalid").settle(stateRejected)
	dead.expect("invalid")
	c.awaitStats(c.queue, attributes{"msgDepth": 0, "deadLettered": 2})
}
