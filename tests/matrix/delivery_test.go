package matrix

import (
	"slices"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
)

// expectNotBefore checks that a delay has passed. A busy machine can only make a delivery later.
func expectNotBefore(d *Delivery, since time.Time, milliseconds int64) {
	d.Link.T.Helper()
	if got := time.Now().UnixMilli() - since.UnixMilli(); got < milliseconds {
		d.Link.T.Errorf("message %q arrived after %d ms, want at least %d ms", d.Body(), got, milliseconds)
	}
}

func delayedMessagesWait(c *cell) {
	const capability = "DELAYED_DELIVERY"
	producer, consumer := c.producer(func(a *amqp.Attach) { a.DesiredCapabilities = Symbols(capability) }), c.consumer()
	c.ready()
	producer.ExpectOffered(capability)
	const deliveryTime = "x-opt-delivery-time"
	now := time.Now().UnixMilli()
	producer.Put(Delayed("later", Hour), Annotated("later", deliveryTime, now+Hour), Annotated("overdue", deliveryTime, now-Hour), Durable("plain"))
	Accept(consumer.ExpectOnly("overdue", "plain")...)

	for _, build := range []func(due int64) *amqp.Message{
		func(int64) *amqp.Message { return Delayed("delay", ShortDelay) },
		func(due int64) *amqp.Message { return Annotated("long", deliveryTime, due) },
		func(due int64) *amqp.Message { return Annotated("timestamp", deliveryTime, amqp.Timestamp(due)) },
	} {
		sent := time.Now()
		m := build(sent.UnixMilli() + ShortDelay)
		producer.Put(m)
		d := consumer.Fetch(m.Body.(string))
		expectNotBefore(d, sent, ShortDelay)
		Accept(d)
	}
	consumer.ExpectOnly()
	if !c.topic {
		c.awaitStats(c.queue, Attributes{"scheduledCount": 2})
	}
}

func delayAppliesInTransaction(c *cell) {
	control, producer := c.transactedProducer()
	consumer := c.consumer()
	c.ready()
	x, sent := control.Declare(), time.Now()
	x.Post(producer, Delayed("later", Hour), Delayed("soon", ShortDelay))
	x.Commit()
	expectNotBefore(consumer.Fetch("soon"), sent, ShortDelay)
	consumer.ExpectOnly()
}

// Without its maximum, the second delay would exceed the patience of the test.
var backOff = Attributes{"redeliveryDelay": ShortDelay, "redeliveryDelayMultiplier": 1000, "maxRedeliveryDelay": 3 * ShortDelay}

func redeliveryBacksOff(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	c.ready()
	producer.Put(Durable("retried"))
	d := consumer.Fetch("retried")
	for attempt, delay := range []int64{ShortDelay, 3 * ShortDelay} {
		failed := time.Now()
		FailDelivery(d)
		d = consumer.Fetch("retried")
		expectNotBefore(d, failed, delay)
		ExpectDeliveryCount(d, uint32(attempt+1))
	}
}

func delayedRedeliveryBlocksNoMessage(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	c.ready()
	producer.Put(Numbered(2)...)
	Release(consumer.Fetch("0")) // This is not a failure, so there is no delay.
	FailDelivery(consumer.Fetch("0"))
	c.awaitStats(c.queue, Attributes{"scheduledCount": 1})
	consumer.ExpectOnly("1")
}

// expectDeadLetter checks the annotations x-opt-dead-letter-KEY of a message that was dead-lettered after a time.
func expectDeadLetter(d *Delivery, since time.Time, want Attributes) {
	d.Link.T.Helper()
	for key, value := range want {
		if got, _ := d.Message.MessageAnnotations.Get("x-opt-dead-letter-" + key); !Matches(got, value) {
			d.Link.T.Errorf("dead letter %q has x-opt-dead-letter-%s %v, want %v", d.Body(), key, got, value)
		}
	}
	got, _ := d.Message.MessageAnnotations.Get("x-opt-dead-letter-time")
	if at, _ := got.(amqp.Timestamp); int64(at) < since.UnixMilli() || int64(at) > time.Now().UnixMilli() {
		d.Link.T.Errorf("dead letter %q has x-opt-dead-letter-time %#v, want a timestamp between %d and now", d.Body(), got, since.UnixMilli())
	}
}

// browseDeadLetters waits until the side queue has stored the given messages. Its msgDepth would not show that, because it
// also counts messages whose write is still in flight.
func (c *cell) browseDeadLetters(want ...string) []*Delivery {
	c.Helper()
	browser := c.connect().Receiver(c.side, Browsing)
	browser.Grant(len(want))
	got := browser.Expect(want...)
	browser.Detach()
	return got
}

// replay returns the dead letters of the side queue to their origin, and checks how many there were.
func (c *cell) replay(want int) {
	c.Helper()
	result, err := c.agent().Call("REPLAY", "queue", c.run.hostName(c.side), nil)
	if got, _ := result.Get("replayed"); err != nil || !Matches(got, want) {
		c.Fatalf("REPLAY returned %v, %v; want %d replayed", result, err, want)
	}
}

func deadLettersAreExplainedAndReplayed(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	c.ready()
	began := time.Now()
	producer.Put(Annotated("poison", "x-opt-own", "kept"), Durable("invalid"))
	for range maxAttempts {
		FailDelivery(consumer.Fetch("poison"))
	}
	consumer.Fetch("invalid").Settle(amqp.AppendRejected(nil, &amqp.Error{Condition: "app:invalid", Description: "no such customer"}))

	dead := c.browseDeadLetters("poison", "invalid")
	origin := c.run.hostName(c.queue)
	expectDeadLetter(dead[0], began, Attributes{"queue": origin, "reason": "delivery-limit", "attempts": maxAttempts})
	expectDeadLetter(dead[1], began, Attributes{"queue": origin, "reason": "rejected", "description": Containing("no such customer")})

	c.replay(2)
	c.awaitStats(c.side, Attributes{"msgDepth": 0})
	replayed := consumer.ExpectOnly("poison", "invalid")[0]
	ExpectDeliveryCount(replayed, 0)
	if got, _ := replayed.Message.MessageAnnotations.Get("x-opt-own"); got != "kept" {
		c.Errorf("the replayed message has the annotations %v, want the sender's x-opt-own among them", replayed.Message.MessageAnnotations)
	}
	FailDelivery(replayed) // It has all its attempts again.
	ExpectDeliveryCount(consumer.Fetch("poison"), 1)
}

func groupStaysWithOneConsumer(c *cell) {
	producer, first, second := c.producer(), c.consumer(), c.consumer()
	c.ready()
	producer.Put(append(Grouped("a1", "a2", "b1", "a3", "b2"), Durable("no group"))...)
	Accept(first.Fetch("a1"))
	Accept(second.ExpectOnly("b1", "b2", "no group")...)
	first.Fetch("a2")
	c.awaitStats(c.queue, Attributes{"groupCount": 2})
	producer.Put(Grouped("b3", "a4")...)
	first.ExpectOnly("a3", "a4")

	first.Detach()
	c.awaitStats(c.queue, Attributes{"unsettled": 0})
	second.ExpectOnly("a2", "a3", "b3", "a4")
}

func onlyOneConsumerIsActive(c *cell) {
	producer, consumers := c.producer(), []*Receiver{c.consumer(), c.consumer()}
	c.ready()
	producer.Put(Numbered(3)...)
	got := [][]*Delivery{consumers[0].Drain(2), consumers[1].Drain(2)}
	if len(got[0]) == 0 {
		slices.Reverse(consumers)
		slices.Reverse(got)
	}
	active, standby := consumers[0], consumers[1]
	active.Check(got[0], Numbers(0, 2))
	standby.Check(got[1], nil)
	standby.ExpectOnly() // The active consumer has no credit, and the queue waits for it.
	standby.Grant(10)
	Accept(got[0][0])
	active.Detach()
	standby.Expect("1", "2")
}

func withTTL(body string, milliseconds uint32) *amqp.Message {
	m := Durable(body)
	m.Header.TTL = amqp.Opt[uint32]{V: milliseconds, Set: milliseconds > 0}
	return m
}

// queueLimitsTTL sends a message with a TTL, or with none if it is 0, to a queue that must expire it soon.
func queueLimitsTTL(ttl uint32) func(*cell) {
	return func(c *cell) {
		producer, expired := c.producer(), c.receiverOn(c.connect(), c.side)
		c.ready()
		sent := time.Now()
		producer.Put(withTTL("stale", ttl))
		d := expired.Fetch("stale")
		expectNotBefore(d, sent, ShortDelay)
		expectDeadLetter(d, sent, Attributes{"queue": c.run.hostName(c.queue), "reason": "expired"})
		c.awaitStats(c.queue, Attributes{"msgDepth": 0, "discardsTtl": 1})
	}
}

func ownTTLOverridesDefault(c *cell) {
	producer, consumer, expired := c.producer(), c.consumer(), c.receiverOn(c.connect(), c.side)
	c.ready()
	producer.Put(withTTL("own", Hour), Durable("default"))
	expired.Fetch("default")
	consumer.ExpectOnly("own")
}

func transientMessagesAreDelivered(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	c.ready()
	producer.Put(Text("transient"), Durable("durable"), &amqp.Message{Body: "no header"})
	Accept(consumer.ExpectOnly("transient", "durable", "no header")...)
	c.awaitStats(c.queue, Attributes{"msgDepth": 0})
}
