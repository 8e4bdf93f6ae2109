package queues

import (
	"time"

	"qdrouter/amqp"
)

const flowStopCount = 10

// stoppedQueueAppliesBackpressure checks that a stopped queue revokes the credit of a named sender and withholds the
// outcomes of an anonymous sender.
func stoppedQueueAppliesBackpressure(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	c.ready()
	producer.put(numbered(flowStopCount)...)
	pending := []*delivery{producer.send(number(flowStopCount))}
	c.awaitStats(c.queue, attributes{"flowStopped": true})

	if c.kind == named {
		producer.await("the credit to be revoked", func() bool { return producer.credit() == 0 })
	} else {
		isWithheld := func() bool {
			d := producer.send(number(flowStopCount + len(pending)))
			pending = append(pending, d)
			for range 3 { // The same link still reaches other queues, and their outcomes are the barrier.
				producer.put(addressed(durable("barrier"), c.side))
			}
			return !locked(producer.conn, d.answered)
		}
		// A router has a link of its own to the queue. A message that crosses the revocation of that link's credit is
		// accepted, as it is for a named sender. The message after it must wait.
		if !isWithheld() {
			if !isWithheld() {
				c.Fatal("two messages in a row to the stopped queue got an outcome, want it withheld")
			}
		}
	}

	consumer.acceptAll()
	consumer.expect(numbers(0, flowStopCount+len(pending))...)
	for _, d := range pending {
		d.expectOutcome(amqp.CodeAccepted)
	}
	producer.put(text("resumed"))
	consumer.expect("resumed")
}

func idleSendersStarveNoSender(c *cell) {
	consumer, s := c.consumer(), c.connect()
	var idle []*sender
	for range 4 { // At the default link capacity, their credit adds up to maxCount.
		idle = append(idle, c.senderOn(s, named, c.queue))
	}
	c.ready()
	for _, l := range idle {
		l.awaitCredit()
	}
	active := c.producer()
	// The broker reuses revoked credit after 10 seconds without an answer. A longer deadline would hide the starvation.
	active.conn.do(func() { active.conn.patience = 9 * time.Second })
	active.put(text("active"))
	idle[0].put(text("idle"))
	consumer.expectOnly("active", "idle")
}

func presettledMessagesSurviveClose(c *cell) {
	const count = 100
	early, consumer := c.producer(), c.consumer()
	c.ready()
	consumer.acceptAll()
	sendAndClose := func(producer *sender) {
		for _, m := range numbered(count) {
			producer.send(m, presettled)
		}
		producer.conn.close()
		consumer.expect(numbers(0, count)...)
	}
	sendAndClose(early)
	sendAndClose(c.producer()) // This link may be closed before its attach has reached the broker.
}

func largeMessagesArriveIntact(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	c.ready()
	large, medium := largeBody(2<<20), largeBody(100<<10)
	producer.put(durable(large), durable("small"), durable(medium))
	release(consumer.fetch(large))
	c.awaitStats(c.queue, attributes{"unsettled": 0})
	consumer.expectOnly(large, "small", medium)
}

func pausedMessageBlocksNoSender(c *cell) {
	slow, other, consumer := c.producer(), c.producer(), c.consumer()
	consumer.acceptAll()
	c.ready()
	body := largeBody(1 << 20)
	paused := slow.prepare(text(body))
	paused.sendUpTo(200 << 10)
	slow.conn.session() // The answer shows that the router has read the partial message.
	for _, m := range numbered(5) {
		other.put(m)
	}
	consumer.expect(numbers(0, 5)...)
	paused.finish()
	paused.expectOutcome(amqp.CodeAccepted)
	consumer.expect(body)
}
