package matrix

import (
	"slices"
	"strconv"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
)

// backlog is a number of messages that exceeds the default link capacity of 250.
const backlog = 300

func messagesKeepTheirOrder(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	consumer.AcceptAll()
	c.ready()
	producer.Put(Numbered(backlog)...)
	consumer.Expect(Numbers(0, backlog)...)
	c.awaitStats(c.queue, Attributes{"msgDepth": 0})
}

func selectorFiltersMessages(c *cell) {
	producer, selective, plain := c.producer(), c.consumer(WithSelector("n >= 7")), c.consumer()
	c.ready()
	producer.Put(Numbered(10)...)
	selective.ExpectOnly(Numbers(7, 10)...)
	plain.ExpectOnly(Numbers(0, 7)...)
}

func emptySelectorMatchesAll(c *cell) {
	producer, consumer := c.producer(), c.consumer(WithSelector(""))
	c.ready()
	producer.Put(Numbered(3)...)
	consumer.ExpectOnly(Numbers(0, 3)...)
}

func invalidSelectorIsRefused(c *cell) {
	valid := c.consumer()
	c.ready()
	reason := valid.Session.Receiver(c.queue, WithSelector("n >= AND")).ExpectRefusal()
	if reason.Condition != amqp.ErrCondInvalidField {
		c.Errorf("refused with %v, want %s", reason, amqp.ErrCondInvalidField)
	}
	valid.ExpectOnly() // The other link of the session still works.
}

func browserLeavesMessages(c *cell) {
	producer, browser, consumer := c.producer(), c.consumer(Browsing), c.consumer()
	c.ready()
	producer.Put(Numbered(10)...)
	Accept(browser.ExpectOnly(Numbers(0, 10)...)...)
	browser.ExpectOnly()
	browser.Detach()
	consumer.ExpectOnly(Numbers(0, 10)...)
}

func drainReturnsAvailableMessages(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	c.ready()
	producer.Put(Numbered(10)...)
	// A new link that drains at once is what JMS receiveNoWait does.
	for n := range 5 {
		fresh := consumer.Session.Receiver(c.queue)
		Accept(fresh.Check(fresh.Drain(1), Numbers(n, n+1))...)
		fresh.Detach()
	}
	consumer.Check(consumer.Drain(2), Numbers(5, 7))
	consumer.Check(consumer.Drain(100), Numbers(7, 10))
}

func drainOfEmptyQueueUsesUpCredit(c *cell) {
	producer, drained, other := c.producer(), c.consumer(), c.consumer()
	c.ready()
	drained.ExpectOnly()
	producer.Put(Numbered(2)...)
	other.Fetch("0")
	drained.Fetch("1")
}

func consumersShareByCredit(c *cell) {
	producer, busy, small, large := c.producer(), c.consumer(), c.consumer(), c.consumer()
	busy.Grant(1)
	c.ready()
	producer.Put(Numbered(200)...)
	busy.Expect("0")
	small.Grant(3)
	small.Expect(Numbers(1, 4)...)
	large.ExpectOnly(Numbers(4, 200)...)

	// Consumers that wait at the same time each get as many messages as they have credit for.
	busy.Grant(2)
	small.Grant(3)
	large.Grant(5)
	producer.Put(Numbered(10)...)
	got := Bodies(slices.Concat(busy.Receive(2), small.Receive(3), large.Receive(5)))
	if slices.Sort(got); !slices.Equal(got, Numbers(0, 10)) {
		c.Errorf("the consumers got %q together, want each of 10 messages once", got)
	}
}

func revokedCreditIsNotUsed(c *cell) {
	producer, paused, other := c.producer(), c.consumer(), c.consumer()
	paused.Grant(10)
	c.ready()
	producer.Put(Text("first"))
	first := paused.Expect("first")
	// The outcome follows the flow on the same link, so an empty queue shows that the flow has arrived.
	paused.Grant(0)
	Accept(first...)
	c.awaitStats(c.queue, Attributes{"msgDepth": 0})

	producer.Put(Numbered(5)...)
	other.ExpectOnly(Numbers(0, 5)...)
	producer.Put(Text("last"))
	paused.Fetch("last")
}

func urgentMessageGoesFirst(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	c.ready()
	producer.Put(Numbered(backlog)...)
	Accept(consumer.Fetch("0"))
	for _, priority := range []uint8{0, 7, 9} {
		m := Text("priority " + strconv.Itoa(int(priority)))
		m.Header.Priority = amqp.Some(priority)
		producer.Put(m)
	}
	consumer.ExpectOnly(slices.Concat([]string{"priority 9", "priority 7"}, Numbers(1, backlog), []string{"priority 0"})...)
}

func expiredMessagesMoveToExpiryQueue(c *cell) {
	producer, consumer, expired := c.producer(), c.consumer(), c.receiverOn(c.connect(), c.side)
	c.ready()
	producer.Put(Text("first"))
	consumer.Fetch("first") // The consumer is busy and has no credit while the next messages expire.

	const ttl = 100 // milliseconds
	deadline := amqp.Some(amqp.Timestamp(time.Now().UnixMilli() + ttl))
	absolute, both, relative, live := Text("absolute"), Text("both"), Text("relative"), Text("live")
	absolute.Properties.AbsoluteExpiryTime = deadline
	both.Properties.AbsoluteExpiryTime, both.Header.TTL = deadline, amqp.Some[uint32](ttl)
	relative.Header.TTL = amqp.Some[uint32](ttl)
	live.Header.TTL = amqp.Some(uint32(time.Hour.Milliseconds()))
	producer.Put(absolute, both, relative, live)

	expired.Grant(10)
	got := expired.Receive(3)
	if sorted := slices.Sorted(slices.Values(Bodies(got))); !slices.Equal(sorted, []string{"absolute", "both", "relative"}) {
		c.Errorf("the expiry queue has %q, want the three expired messages", sorted)
	}
	// Qpid JMS discards a message that still looks expired.
	for _, d := range got {
		if h := d.Header(); h.TTL.V != 0 {
			c.Errorf("message %q in the expiry queue has ttl %d, want none", d.Body(), h.TTL.V)
		}
		if p := d.Message.Properties; p != nil && p.AbsoluteExpiryTime.V != 0 {
			c.Errorf("message %q in the expiry queue has absolute-expiry-time %d, want none", d.Body(), p.AbsoluteExpiryTime.V)
		}
	}
	consumer.ExpectOnly("live")
}

func zeroExpiryTimeMeansNone(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	c.ready()
	m := Durable("kept")
	m.Properties.AbsoluteExpiryTime = amqp.Some[amqp.Timestamp](0)
	producer.Put(m)
	consumer.ExpectOnly("kept")
}
