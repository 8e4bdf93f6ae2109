package matrix

import (
	"strconv"

	. "qdrouter/tests/internal/client"
)

// The ways in which a consumer gives a delivery back.
func modify(d *Delivery)          { d.Settle(StateModified) }
func detachLink(d *Delivery)      { d.Link.Detach() }
func endSession(d *Delivery)      { d.Link.Session.End() }
func closeConnection(d *Delivery) { d.Link.Conn.Close() }
func cutConnection(d *Delivery)   { d.Link.Conn.Cut() }

// detachThenRelease is how Qpid JMS returns its prefetch.
func detachThenRelease(d *Delivery) {
	d.Link.Detach()
	Release(d)
}

func deliveryCountAfter(giveBack func(*Delivery), want uint32) func(*cell) {
	return func(c *cell) {
		producer, first, second := c.producer(), c.consumer(), c.consumer()
		c.ready()
		producer.Put(Durable("held"), Durable("waiting"))
		held := first.Fetch("held")
		ExpectDeliveryCount(held, 0)
		giveBack(held)
		c.awaitStats(c.queue, Attributes{"unsettled": 0})
		got := second.ExpectOnly("held", "waiting")
		ExpectDeliveryCount(got[0], want)
		ExpectDeliveryCount(got[1], 0)
	}
}

func undeliverableHereAppliesToOneConsumer(c *cell) {
	producer, first, second := c.producer(), c.consumer(), c.consumer()
	c.ready()
	producer.Put(Text("refused"), Text("next"))
	first.Fetch("refused").Settle(StateUndeliverable)
	c.awaitStats(c.queue, Attributes{"unsettled": 0})
	first.ExpectOnly("next")
	second.ExpectOnly("refused")
}

// returnedPrefetchIsNotDeadLettered opens a consumer for each message, as Spring's JmsTemplate does.
func returnedPrefetchIsNotDeadLettered(c *cell) {
	const count = 8
	producer, s := c.producer(), c.connect()
	c.ready()
	producer.Put(Numbered(count)...)
	for n := range count {
		consumer := s.Receiver(c.queue)
		consumer.Grant(1000)
		d := consumer.Expect(Numbers(n, count)...)[0]
		ExpectDeliveryCount(d, 0)
		Accept(d)
		consumer.Detach()
	}
	c.awaitStats(c.queue, Attributes{"msgDepth": 0, "deadLettered": 0})
}

func releasedMessageKeepsItsPlace(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	c.ready()
	producer.Put(Numbered(backlog)...)
	Release(consumer.Fetch("0"))
	Accept(consumer.Fetch("0"))
	consumer.Fetch("1")
}

// releasedMessageIsNotOvertaken releases a message while the dequeues of its neighbours wait for the disk.
func releasedMessageIsNotOvertaken(c *cell) {
	producer, first := c.producer(), c.consumer()
	second := c.receiverOn(first.Session, c.queue)
	c.ready()
	for round := range 5 {
		n := 5 * round
		producer.Put(Number(n), Number(n+1), Number(n+2), Number(n+3), Number(n+4))
		first.Grant(3)
		held := first.Expect(Numbers(n, n+3)...)
		first.Conn.Batch(func() {
			Accept(held[0], held[2])
			Release(held[1])
			second.Grant(3)
		})
		Accept(second.Expect(strconv.Itoa(n+1), strconv.Itoa(n+3), strconv.Itoa(n+4))...)
	}
}

const maxAttempts = 3

func failedMessagesAreDeadLettered(c *cell) {
	producer, consumer, dead := c.producer(), c.consumer(), c.receiverOn(c.connect(), c.side)
	dead.Grant(10)
	c.ready()
	producer.Put(Durable("poison"))
	for range maxAttempts + 1 {
		modify(consumer.Fetch("poison")) // Without delivery-failed, this is not an attempt.
	}
	for attempt := range uint32(maxAttempts) {
		d := consumer.Fetch("poison")
		ExpectDeliveryCount(d, attempt)
		FailDelivery(d)
	}
	dead.Expect("poison")

	producer.Put(Durable("invalid"))
	consumer.Fetch("invalid").Settle(StateRejected)
	dead.Expect("invalid")
	c.awaitStats(c.queue, Attributes{"msgDepth": 0, "deadLettered": 2})
}
