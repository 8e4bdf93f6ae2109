package queues

import (
	"slices"
	"time"

	"qdrouter/amqp"
)

// Durations in milliseconds. A test waits for the short one, and never for an hour.
const (
	shortDelay = 100
	hour       = 3_600_000
)

// annotated returns a durable message with one message annotation.
func annotated(body string, key amqp.Symbol, value any) *amqp.Message {
	m := durable(body)
	m.MessageAnnotations = amqp.Map{{Key: key, Value: value}}
	return m
}

func delayed(body string, milliseconds int64) *amqp.Message {
	return annotated(body, "x-opt-delivery-delay", milliseconds)
}

// expectNotBefore checks that a delay has passed. A busy machine can only make a delivery later.
func expectNotBefore(d *delivery, since time.Time, milliseconds int64) {
	d.link.t.Helper()
	if got := time.Now().UnixMilli() - since.UnixMilli(); got < milliseconds {
		d.link.t.Errorf("message %q arrived after %d ms, want at least %d ms", d.body(), got, milliseconds)
	}
}

func delayedMessagesWait(c *cell) {
	const capability = "DELAYED_DELIVERY"
	producer, consumer := c.producer(func(a *amqp.Attach) { a.DesiredCapabilities = symbols(capability) }), c.consumer()
	c.ready()
	producer.expectOffered(capability)
	const deliveryTime = "x-opt-delivery-time"
	now := time.Now().UnixMilli()
	producer.put(delayed("later", hour), annotated("later", deliveryTime, now+hour), annotated("overdue", deliveryTime, now-hour), durable("plain"))
	accept(consumer.expectOnly("overdue", "plain")...)

	for _, build := range []func(due int64) *amqp.Message{
		func(int64) *amqp.Message { return delayed("delay", shortDelay) },
		func(due int64) *amqp.Message { return annotated("long", deliveryTime, due) },
		func(due int64) *amqp.Message { return annotated("timestamp", deliveryTime, amqp.Timestamp(due)) },
	} {
		sent := time.Now()
		m := build(sent.UnixMilli() + shortDelay)
		producer.put(m)
		d := consumer.fetch(m.Body.(string))
		expectNotBefore(d, sent, shortDelay)
		accept(d)
	}
	consumer.expectOnly()
	if !c.topic {
		c.awaitStats(c.queue, attributes{"scheduledCount": 2})
	}
}

func delayAppliesInTransaction(c *cell) {
	control, producer := c.transactedProducer()
	consumer := c.consumer()
	c.ready()
	x, sent := control.declare(), time.Now()
	x.post(producer, delayed("later", hour), delayed("soon", shortDelay))
	x.commit()
	expectNotBefore(consumer.fetch("soon"), sent, shortDelay)
	consumer.expectOnly()
}

// Without its maximum, the second delay would exceed the patience of the test.
var backOff = attributes{"redeliveryDelay": shortDelay, "redeliveryDelayMultiplier": 1000, "maxRedeliveryDelay": 3 * shortDelay}

func redeliveryBacksOff(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	c.ready()
	producer.put(durable("retried"))
	d := consumer.fetch("retried")
	for attempt, delay := range []int64{shortDelay, 3 * shortDelay} {
		failed := time.Now()
		failDelivery(d)
		d = consumer.fetch("retried")
		expectNotBefore(d, failed, delay)
		expectDeliveryCount(d, uint32(attempt+1))
	}
}

func delayedRedeliveryBlocksNoMessage(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	c.ready()
	producer.put(numbered(2)...)
	release(consumer.fetch("0")) // This is not a failure, so there is no delay.
	failDelivery(consumer.fetch("0"))
	c.awaitStats(c.queue, attributes{"scheduledCount": 1})
	consumer.expectOnly("1")
}

// expectDeadLetter checks the annotations x-opt-dead-letter-KEY of a message that was dead-lettered after a time.
func expectDeadLetter(d *delivery, since time.Time, want attributes) {
	d.link.t.Helper()
	for key, value := range want {
		if got, _ := d.message.MessageAnnotations.Get("x-opt-dead-letter-" + key); !matches(got, value) {
			d.link.t.Errorf("dead letter %q has x-opt-dead-letter-%s %v, want %v", d.body(), key, got, value)
		}
	}
	got, _ := d.message.MessageAnnotations.Get("x-opt-dead-letter-time")
	if at, _ := got.(amqp.Timestamp); int64(at) < since.UnixMilli() || int64(at) > time.Now().UnixMilli() {
		d.link.t.Errorf("dead letter %q has x-opt-dead-letter-time %#v, want a timestamp between %d and now", d.body(), got, since.UnixMilli())
	}
}

// browseDeadLetters waits until the side queue has stored the given messages. Its msgDepth would not show that, because it
// also counts messages whose write is still in flight.
func (c *cell) browseDeadLetters(want ...string) []*delivery {
	c.Helper()
	browser := c.connect().receiver(c.side, browsing)
	browser.grant(len(want))
	got := browser.expect(want...)
	browser.detach()
	return got
}

// replay returns the dead letters of the side queue to their origin, and checks how many there were.
func (c *cell) replay(want int) {
	c.Helper()
	result, err := c.agent().call("REPLAY", "queue", c.run.hostName(c.side), nil)
	if got, _ := result.Get("replayed"); err != nil || !matches(got, want) {
		c.Fatalf("REPLAY returned %v, %v; want %d replayed", result, err, want)
	}
}

func deadLettersAreExplainedAndReplayed(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	c.ready()
	began := time.Now()
	producer.put(annotated("poison", "x-opt-own", "kept"), durable("invalid"))
	for range maxAttempts {
		failDelivery(consumer.fetch("poison"))
	}
	consumer.fetch("invalid").settle(amqp.AppendRejected(nil, &amqp.Error{Condition: "app:invalid", Description: "no such customer"}))

	dead := c.browseDeadLetters("poison", "invalid")
	origin := c.run.hostName(c.queue)
	expectDeadLetter(dead[0], began, attributes{"queue": origin, "reason": "delivery-limit", "attempts": maxAttempts})
	expectDeadLetter(dead[1], began, attributes{"queue": origin, "reason": "rejected", "description": containing("no such customer")})

	c.replay(2)
	c.awaitStats(c.side, attributes{"msgDepth": 0})
	replayed := consumer.expectOnly("poison", "invalid")[0]
	expectDeliveryCount(replayed, 0)
	if got, _ := replayed.message.MessageAnnotations.Get("x-opt-own"); got != "kept" {
		c.Errorf("the replayed message has the annotations %v, want the sender's x-opt-own among them", replayed.message.MessageAnnotations)
	}
	failDelivery(replayed) // It has all its attempts again.
	expectDeliveryCount(consumer.fetch("poison"), 1)
}

// grouped returns durable messages whose group-id is the first letter of their body.
func grouped(bodies ...string) (messages []*amqp.Message) {
	for _, body := range bodies {
		m := durable(body)
		m.Properties.GroupID = amqp.Some(body[:1])
		messages = append(messages, m)
	}
	return messages
}

func groupStaysWithOneConsumer(c *cell) {
	producer, first, second := c.producer(), c.consumer(), c.consumer()
	c.ready()
	producer.put(append(grouped("a1", "a2", "b1", "a3", "b2"), durable("no group"))...)
	accept(first.fetch("a1"))
	accept(second.expectOnly("b1", "b2", "no group")...)
	first.fetch("a2")
	c.awaitStats(c.queue, attributes{"groupCount": 2})
	producer.put(grouped("b3", "a4")...)
	first.expectOnly("a3", "a4")

	first.detach()
	c.awaitStats(c.queue, attributes{"unsettled": 0})
	second.expectOnly("a2", "a3", "b3", "a4")
}

func onlyOneConsumerIsActive(c *cell) {
	producer, consumers := c.producer(), []*receiver{c.consumer(), c.consumer()}
	c.ready()
	producer.put(numbered(3)...)
	got := [][]*delivery{consumers[0].drain(2), consumers[1].drain(2)}
	if len(got[0]) == 0 {
		slices.Reverse(consumers)
		slices.Reverse(got)
	}
	active, standby := consumers[0], consumers[1]
	active.check(got[0], numbers(0, 2))
	standby.check(got[1], nil)
	standby.expectOnly() // The active consumer has no credit, and the queue waits for it.
	standby.grant(10)
	accept(got[0][0])
	active.detach()
	standby.expect("1", "2")
}

func withTTL(body string, milliseconds uint32) *amqp.Message {
	m := durable(body)
	m.Header.TTL = amqp.Opt[uint32]{V: milliseconds, Set: milliseconds > 0}
	return m
}

// queueLimitsTTL sends a message with a TTL, or with none if it is 0, to a queue that must expire it soon.
func queueLimitsTTL(ttl uint32) func(*cell) {
	return func(c *cell) {
		producer, expired := c.producer(), c.receiverOn(c.connect(), c.side)
		c.ready()
		sent := time.Now()
		producer.put(withTTL("stale", ttl))
		d := expired.fetch("stale")
		expectNotBefore(d, sent, shortDelay)
		expectDeadLetter(d, sent, attributes{"queue": c.run.hostName(c.queue), "reason": "expired"})
		c.awaitStats(c.queue, attributes{"msgDepth": 0, "discardsTtl": 1})
	}
}

func ownTTLOverridesDefault(c *cell) {
	producer, consumer, expired := c.producer(), c.consumer(), c.receiverOn(c.connect(), c.side)
	c.ready()
	producer.put(withTTL("own", hour), durable("default"))
	expired.fetch("default")
	consumer.expectOnly("own")
}

func transientMessagesAreDelivered(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	c.ready()
	producer.put(text("transient"), durable("durable"), &amqp.Message{Body: "no header"})
	accept(consumer.expectOnly("transient", "durable", "no header")...)
	c.awaitStats(c.queue, attributes{"msgDepth": 0, "persistAll": true})
}
