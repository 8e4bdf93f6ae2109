package queues

import (
	"slices"
	"strconv"
	"time"

	"qdrouter/amqp"
)

// backlog is a number of messages that exceeds the default link capacity of 250.
const backlog = 300

func messagesKeepTheirOrder(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	consumer.acceptAll()
	c.ready()
	producer.put(numbered(backlog)...)
	consumer.expect(numbers(0, backlog)...)
	c.awaitStats(c.queue, attributes{"msgDepth": 0})
}

func selectorFiltersMessages(c *cell) {
	producer, selective, plain := c.producer(), c.consumer(withSelector("n >= 7")), c.consumer()
	c.ready()
	producer.put(numbered(10)...)
	selective.expectOnly(numbers(7, 10)...)
	plain.expectOnly(numbers(0, 7)...)
}

func emptySelectorMatchesAll(c *cell) {
	producer, consumer := c.producer(), c.consumer(withSelector(""))
	c.ready()
	producer.put(numbered(3)...)
	consumer.expectOnly(numbers(0, 3)...)
}

func invalidSelectorIsRefused(c *cell) {
	valid := c.consumer()
	c.ready()
	reason := valid.session.receiver(c.queue, withSelector("n >= AND")).expectRefusal()
	if reason.Condition != amqp.ErrCondInvalidField {
		c.Errorf("refused with %v, want %s", reason, amqp.ErrCondInvalidField)
	}
	valid.expectOnly() // The other link of the session still works.
}

func browserLeavesMessages(c *cell) {
	producer, browser, consumer := c.producer(), c.consumer(browsing), c.consumer()
	c.ready()
	producer.put(numbered(10)...)
	accept(browser.expectOnly(numbers(0, 10)...)...)
	browser.expectOnly()
	browser.detach()
	consumer.expectOnly(numbers(0, 10)...)
}

func drainReturnsAvailableMessages(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	c.ready()
	producer.put(numbered(10)...)
	// A new link that drains at once is what JMS receiveNoWait does.
	for n := range 5 {
		fresh := consumer.session.receiver(c.queue)
		accept(fresh.check(fresh.drain(1), numbers(n, n+1))...)
		fresh.detach()
	}
	consumer.check(consumer.drain(2), numbers(5, 7))
	consumer.check(consumer.drain(100), numbers(7, 10))
}

func drainOfEmptyQueueUsesUpCredit(c *cell) {
	producer, drained, other := c.producer(), c.consumer(), c.consumer()
	c.ready()
	drained.expectOnly()
	producer.put(numbered(2)...)
	other.fetch("0")
	drained.fetch("1")
}

func consumersShareByCredit(c *cell) {
	producer, busy, small, large := c.producer(), c.consumer(), c.consumer(), c.consumer()
	busy.grant(1)
	c.ready()
	producer.put(numbered(200)...)
	busy.expect("0")
	small.grant(3)
	small.expect(numbers(1, 4)...)
	large.expectOnly(numbers(4, 200)...)

	// Consumers that wait at the same time each get as many messages as they have credit for.
	busy.grant(2)
	small.grant(3)
	large.grant(5)
	producer.put(numbered(10)...)
	got := bodies(slices.Concat(busy.receive(2), small.receive(3), large.receive(5)))
	if slices.Sort(got); !slices.Equal(got, numbers(0, 10)) {
		c.Errorf("the consumers got %q together, want each of 10 messages once", got)
	}
}

func revokedCreditIsNotUsed(c *cell) {
	producer, paused, other := c.producer(), c.consumer(), c.consumer()
	paused.grant(10)
	c.ready()
	producer.put(text("first"))
	first := paused.expect("first")
	// The outcome follows the flow on the same link, so an empty queue shows that the flow has arrived.
	paused.grant(0)
	accept(first...)
	c.awaitStats(c.queue, attributes{"msgDepth": 0})

	producer.put(numbered(5)...)
	other.expectOnly(numbers(0, 5)...)
	producer.put(text("last"))
	paused.fetch("last")
}

func urgentMessageGoesFirst(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	c.ready()
	producer.put(numbered(backlog)...)
	accept(consumer.fetch("0"))
	for _, priority := range []uint8{0, 7, 9} {
		m := text("priority " + strconv.Itoa(int(priority)))
		m.Header.Priority = amqp.Some(priority)
		producer.put(m)
	}
	consumer.expectOnly(slices.Concat([]string{"priority 9", "priority 7"}, numbers(1, backlog), []string{"priority 0"})...)
}

func expiredMessagesMoveToExpiryQueue(c *cell) {
	producer, consumer, expired := c.producer(), c.consumer(), c.receiverOn(c.connect(), c.side)
	c.ready()
	producer.put(text("first"))
	consumer.fetch("first") // The consumer is busy and has no credit while the next messages expire.

	const ttl = 100 // milliseconds
	deadline := amqp.Some(amqp.Timestamp(time.Now().UnixMilli() + ttl))
	absolute, both, relative, live := text("absolute"), text("both"), text("relative"), text("live")
	absolute.Properties.AbsoluteExpiryTime = deadline
	both.Properties.AbsoluteExpiryTime, both.Header.TTL = deadline, amqp.Some[uint32](ttl)
	relative.Header.TTL = amqp.Some[uint32](ttl)
	live.Header.TTL = amqp.Some(uint32(time.Hour.Milliseconds()))
	producer.put(absolute, both, relative, live)

	expired.grant(10)
	got := expired.receive(3)
	if sorted := slices.Sorted(slices.Values(bodies(got))); !slices.Equal(sorted, []string{"absolute", "both", "relative"}) {
		c.Errorf("the expiry queue has %q, want the three expired messages", sorted)
	}
	// Qpid JMS discards a message that still looks expired.
	for _, d := range got {
		if h := d.header(); h.TTL.V != 0 {
			c.Errorf("message %q in the expiry queue has ttl %d, want none", d.body(), h.TTL.V)
		}
		if p := d.message.Properties; p != nil && p.AbsoluteExpiryTime.V != 0 {
			c.Errorf("message %q in the expiry queue has absolute-expiry-time %d, want none", d.body(), p.AbsoluteExpiryTime.V)
		}
	}
	consumer.expectOnly("live")
}

func zeroExpiryTimeMeansNone(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	c.ready()
	m := durable("kept")
	m.Properties.AbsoluteExpiryTime = amqp.Some[amqp.Timestamp](0)
	producer.put(m)
	consumer.expectOnly("kept")
}
