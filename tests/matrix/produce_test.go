package matrix

import (
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
)

const flowStopCount = 10

// stoppedQueueAppliesBackpressure checks that a stopped queue renews no credit of a named sender and withholds the
// outcomes of an anonymous sender.
func stoppedQueueAppliesBackpressure(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	c.ready()
	producer.Put(Numbered(flowStopCount)...)
	pending := []*Delivery{producer.Send(Number(flowStopCount))}
	c.awaitStats(c.queue, Attributes{"flowStopped": true})

	if c.kind == Named {
		pending[0].ExpectOutcome(amqp.CodeAccepted)
		for Locked(producer.Conn, producer.Credit) > 0 {
			pending = append(pending, producer.Send(Number(flowStopCount+len(pending))))
		}
		c.awaitStats(c.queue, Attributes{"msgDepth": flowStopCount + 1})
	} else {
		isWithheld := func() bool {
			d := producer.Send(Number(flowStopCount + len(pending)))
			pending = append(pending, d)
			for range 3 { // The same link still reaches other queues, and their outcomes are the barrier.
				producer.Put(Addressed(Durable("barrier"), c.side))
			}
			return !Locked(producer.Conn, d.Answered)
		}
		// A router has a link of its own to the queue. A message that crosses the revocation of that link's credit is
		// accepted, as it is for a named sender. The message after it must wait.
		if !isWithheld() {
			if !isWithheld() {
				c.Fatal("two messages in a row to the stopped queue got an outcome, want it withheld")
			}
		}
	}

	consumer.AcceptAll()
	consumer.Expect(Numbers(0, flowStopCount+len(pending))...)
	for _, d := range pending {
		d.ExpectOutcome(amqp.CodeAccepted)
	}
	producer.Put(Text("resumed"))
	consumer.Expect("resumed")
}

func idleSendersStarveNoSender(c *cell) {
	consumer, s := c.consumer(), c.connect()
	var idle []*Sender
	for range 4 { // At the default link capacity, their credit adds up to maxCount.
		idle = append(idle, c.senderOn(s, Named, c.queue))
	}
	c.ready()
	for _, l := range idle {
		l.AwaitCredit()
	}
	active := c.producer()
	// The broker reuses revoked credit after 10 seconds without an answer. A longer deadline would hide the starvation.
	active.Conn.Do(func() { active.Conn.Patience = 9 * time.Second })
	active.Put(Text("active"))
	idle[0].Put(Text("idle"))
	consumer.ExpectOnly("active", "idle")
}

func presettledMessagesSurviveClose(c *cell) {
	const count = 100
	early, consumer := c.producer(), c.consumer()
	c.ready()
	consumer.AcceptAll()
	sendAndClose := func(producer *Sender) {
		for _, m := range Numbered(count) {
			producer.Send(m, Presettled)
		}
		producer.Conn.Close()
		consumer.Expect(Numbers(0, count)...)
	}
	sendAndClose(early)
	sendAndClose(c.producer()) // This link may be closed before its attach has reached the broker.
}

func largeMessagesArriveIntact(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	c.ready()
	large, medium := LargeBody(2<<20), LargeBody(100<<10)
	producer.Put(Durable(large), Durable("small"), Durable(medium))
	Release(consumer.Fetch(large))
	c.awaitStats(c.queue, Attributes{"unsettled": 0})
	consumer.ExpectOnly(large, "small", medium)
}

func pausedMessageBlocksNoSender(c *cell) {
	slow, other, consumer := c.producer(), c.producer(), c.consumer()
	consumer.AcceptAll()
	c.ready()
	body := LargeBody(1 << 20)
	paused := slow.Prepare(Text(body))
	paused.SendUpTo(200 << 10)
	slow.Conn.Session() // The answer shows that the router has read the partial message.
	for _, m := range Numbered(5) {
		other.Put(m)
	}
	consumer.Expect(Numbers(0, 5)...)
	paused.Finish()
	paused.ExpectOutcome(amqp.CodeAccepted)
	consumer.Expect(body)
}
