package matrix

import (
	"time"

	. "qdrouter/tests/internal/client"
)

var shortAckTimeout = Attributes{"ackTimeout": ShortDelay}

var poisonFeatures = []feature{
	{name: "repeated-release", run: repeatedReleaseIsDeadLettered, queue: Attributes{"maxDeliveryAttempts": maxAttempts}, sideSetting: "deadLetterAddress"},
	{name: "repeated-release-delay", run: repeatedReleaseIsDelayed, queue: Attributes{"redeliveryDelay": ShortDelay, "redeliveryDelayMultiplier": 1.5}},
	{name: "innocent-releases", run: returnedPrefetchNeverFails, queue: Attributes{"maxDeliveryAttempts": 1, "countReleases": "always"}},
	{name: "repeated-release-kept", run: releasedMessageIsKept, queue: Attributes{"maxDeliveryAttempts": 1}},
	{name: "ack-timeout", run: hungConsumerIsDetached, queue: shortAckTimeout},
	{name: "active-consumer", run: activeConsumerIsVisible, queue: Attributes{"singleActiveConsumer": true}},
	{name: "group-close", run: closedGroupMoves},
}

func repeatedReleaseIsDeadLettered(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	began := time.Now()
	c.ready()
	producer.Put(Durable("poison"))
	Release(consumer.Fetch("poison"))
	for attempt := range uint32(maxAttempts) {
		d := consumer.Fetch("poison")
		ExpectDeliveryCount(d, attempt)
		Release(d)
	}
	expectDeadLetter(c.browseDeadLetters("poison")[0], began, Attributes{"reason": "delivery-limit", "attempts": maxAttempts})
}

// releasedMessageIsKept releases a message whose queue has a delivery limit, and the default dead-letter queue.
func releasedMessageIsKept(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	c.ready()
	producer.Put(Durable("poison"))
	Release(consumer.Fetch("poison"))
	Release(consumer.Fetch("poison"))
	c.awaitStats(c.queue, Attributes{"msgDepth": 0})
	Accept(c.receiverOn(c.connect(), c.queue+".dead").Fetch("poison"))
}

func repeatedReleaseIsDelayed(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	c.ready()
	producer.Put(Durable("retried"))
	consumer.Grant(10)
	Release(consumer.Expect("retried")[0])
	d := consumer.Expect("retried")[0]
	for _, delay := range []int64{ShortDelay, ShortDelay * 3 / 2} {
		released := time.Now()
		Release(d)
		d = consumer.Expect("retried")[0]
		expectNotBefore(d, released, delay)
	}
}

// returnedPrefetchNeverFails returns messages in each way that does not mean a failure. One failure would dead-letter them.
func returnedPrefetchNeverFails(c *cell) {
	producer, consumer, transacted := c.producer(), c.consumer(), c.consumer()
	transacted.Session.Controller()
	c.ready()
	producer.Put(Numbered(2)...)
	giveBack := func(held []*Delivery) {
		for _, d := range held {
			ExpectDeliveryCount(d, 0)
			Release(d)
		}
		c.awaitStats(c.queue, Attributes{"unsettled": 0, "msgDepth": 2})
	}
	for range 3 {
		giveBack(consumer.ExpectOnly("0", "1")) // after a drain
	}
	for range 3 {
		consumer.Grant(2)
		giveBack(consumer.Expect("0", "1")) // a full prefetch
	}
	for range 3 {
		giveBack([]*Delivery{transacted.Fetch("0")}) // at a rollback
	}
	for range 3 {
		brief := consumer.Session.Receiver(c.queue)
		d := brief.Fetch("0")
		Release(d)
		brief.Detach()
	}
	giveBack(consumer.ExpectOnly("0", "1"))
}

func hungConsumerIsDetached(c *cell) {
	producer, hung := c.producer(), c.consumer()
	c.ready()
	producer.Put(Numbered(2)...)
	hung.Grant(2)
	hung.ExpectTimeOut()
	c.awaitStats(c.queue, Attributes{"unsettled": 0, "consumerCount": 0})
	ExpectDeliveryCount(c.consumer(Browsing).ExpectOnly("0", "1")[0], 1)
}

func activeConsumerIsVisible(c *cell) {
	producer := c.producer()
	consumers := map[string]*Receiver{}
	for _, id := range []string{"first", "second"} {
		consumers[id] = c.receiverOn(c.connectAs(id), c.queue)
	}
	c.ready()
	c.awaitStats(c.queue, Attributes{"activeConsumer": nil})
	for _, id := range []string{"first", "second"} {
		producer.Put(Durable(id))
		Accept(consumers[id].Fetch(id))
		got := c.agent().ActiveConsumerOf(c.run.hostName(c.queue))
		if container, _ := got.Get("container"); container != c.private(id) || len(got) != 5 {
			c.Errorf("activeConsumer is %v, want the router, connection, link and user of %s", got, c.private(id))
		}
		consumers[id].Detach()
		c.awaitStats(c.queue, Attributes{"activeConsumer": nil})
	}
}

func closedGroupMoves(c *cell) {
	producer, first, second := c.producer(), c.consumer(), c.consumer()
	c.ready()
	messages := Grouped("a1", "a2", "a3", "a4", "a5", "a6")
	Closing(messages[1])
	Closing(messages[3])
	producer.Put(messages[:4]...)
	Accept(first.ExpectOnly("a1", "a2", "a3", "a4")...) // It does not have to settle before the group continues.
	c.awaitStats(c.queue, Attributes{"msgDepth": 0, "groupCount": 0})
	producer.Put(messages[4:]...)
	second.Fetch("a5")
	first.ExpectOnly()
	second.ExpectOnly("a6")
}
