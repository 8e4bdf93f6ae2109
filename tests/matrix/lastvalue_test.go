package matrix

import (
	"strings"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

var lastValueFeatures = []feature{
	{name: "last-value", run: newerValueReplacesOlder, queue: LastValue},
	{name: "last-value-full", run: fullQueueTakesReplacements, queue: SmallLastValue},
	{name: "topic-last-value-full", topic: true, run: fullQueueTakesReplacements, queue: SmallLastValue},
}

func newerValueReplacesOlder(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	c.ready()
	producer.Put(Quotes("a1", "b1")...)
	held := consumer.Fetch("a1")
	producer.Put(Durable("plain"), Durable("plain"))
	producer.Put(Quotes("a2", "c1", "b2")...)
	Release(held)
	consumer.ExpectOnly("plain", "plain", "a2", "c1", "b2")
	c.awaitStats(c.queue, Attributes{"msgDepth": 5, "discardsReplaced": 2, "msgTotalDequeues": 2, "discardsRing": 0})
}

func fullQueueTakesReplacements(c *cell) {
	control, transacted := c.transactedProducer()
	producer, consumer := c.producer(), c.consumer()
	consumer.ExpectAttached()
	c.ready()
	producer.Put(Quotes("a1", "b1", "a2")...)
	if o := producer.Send(Quotes("c1")[0]).Outcome(); !o.RejectedWith(amqp.ErrCondResourceLimitExceeded) || !strings.Contains(o.String(), "maxCount") {
		c.Errorf("a third value is %v, want it rejected for maxCount", o)
	}
	x := control.Declare()
	x.Post(transacted, Quotes("a3", "a4", "c2")...)
	x.ExpectFailedCommit()
	x = control.Declare()
	x.Post(transacted, Quotes("b2", "b3", "b4")...)
	x.Commit()
	producer.Put(Quotes("a5")...)
	consumer.ExpectOnly("b4", "a5")
}

func lastValuesSurvive(c *cell) {
	producer := c.producer()
	consumer := func() *Receiver { return c.consumer() }
	if c.topic {
		consumer = func() *Receiver { return c.subscribe("alice") }
		consumer().Suspend()
	}
	producer.Put(Quotes("a1", "b1", "c1", "a2")...)
	c.ready()
	producer.Put(Quotes("b2")...)
	consumer().ExpectOnly("c1", "a2", "b2")
}
