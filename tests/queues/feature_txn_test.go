package queues

import (
	"strconv"
	"strings"

	"qdrouter/amqp"
)

// transactedProducer attaches a controller and a sender to the main queue, on one session.
func (c *cell) transactedProducer() (*controller, *sender) {
	c.Helper()
	s := c.connect()
	return s.controller(), c.senderOn(s, c.kind, c.queue)
}

// expectNothingStored checks that a queue is empty. A later message on the same link is the barrier.
func expectNothingStored(producer *sender, consumer *receiver) {
	producer.t.Helper()
	producer.put(durable("barrier"))
	accept(consumer.expectOnly("barrier")...)
}

func commitPublishesPosts(c *cell) {
	control, producer := c.transactedProducer()
	consumer := c.consumer()
	c.ready()
	x := control.declare()
	x.post(producer, numbered(3)...)
	consumer.expectOnly()
	x.commit()
	consumer.expectOnly(numbers(0, 3)...)
	control.declare().commit() // An empty transaction touches no broker.
}

func rollbackDiscardsPosts(c *cell) {
	control, producer := c.transactedProducer()
	consumer := c.consumer()
	c.ready()
	discarded, kept := control.declare(), control.declare()
	discarded.post(producer, numbered(3)...)
	kept.post(producer, durable("kept"))
	discarded.rollback()
	kept.commit()
	consumer.expectOnly("kept")
}

// dischargeCoversEarlierPosts discharges without waiting for the outcomes of the posts.
func dischargeCoversEarlierPosts(options ...sendOption) func(*cell) {
	return func(c *cell) {
		control, producer := c.transactedProducer()
		consumer := c.consumer()
		c.ready()
		large := largeBody(300 << 10)
		postAll := func() *txn {
			x := control.declare()
			for _, body := range []string{"first", large, "last"} {
				producer.send(durable(body), append([]sendOption{x.enlist}, options...)...)
			}
			return x
		}
		for range 2 {
			postAll().commit()
			accept(consumer.expectOnly("first", large, "last")...)
			postAll().rollback()
			expectNothingStored(producer, consumer)
		}
	}
}

// commitCoversEarlierAcknowledgement sends each commit right behind its acknowledgement, which it must not overtake.
func commitCoversEarlierAcknowledgement(c *cell) {
	const count = 40
	producer, consumer := c.producer(), c.consumer()
	control := consumer.session.controller()
	c.ready()
	producer.put(numbered(count)...)
	consumer.grant(1000)
	for n := range count {
		x := control.declare()
		x.acknowledge(consumer.expect(strconv.Itoa(n))[0])
		x.commit()
	}
	consumer.expectOnly()
	c.awaitStats(c.queue, attributes{"msgDepth": 0})
}

func acknowledgementAndPostAreAtomic(c *cell) {
	producer, input := c.producer(), c.consumer()
	control, output := input.session.controller(), c.senderOn(input.session, c.kind, c.side)
	results := c.receiverOn(c.connect(), c.side)
	c.ready()
	producer.put(durable("request"))
	process := func() *txn {
		x := control.declare()
		x.acknowledge(input.fetch("request"))
		x.post(output, durable("result"))
		return x
	}
	process().rollback()
	expectNothingStored(output, results)
	process().commit()
	results.expectOnly("result")
	input.expectOnly()
	c.awaitStats(c.queue, attributes{"msgDepth": 0})
}

const smallQueueSize = 10000

func fullQueueFailsCommit(options ...sendOption) func(*cell) {
	return func(c *cell) {
		control, producer := c.transactedProducer()
		consumer := c.consumer()
		c.ready()
		filler := strings.Repeat("x", smallQueueSize*6/10) // One fits, below the flow stop threshold. Two do not.
		producer.put(durable(filler))
		x := control.declare()
		for _, body := range []string{"fits", filler, "fits too"} {
			producer.send(durable(body), append([]sendOption{x.enlist}, options...)...)
		}
		x.expectFailedCommit()

		next := control.declare()
		next.post(producer, durable("next"))
		next.commit()
		consumer.expectOnly(filler, "next")
	}
}

func unknownAddressFailsCommit(options ...sendOption) func(*cell) {
	return func(c *cell) {
		control, producer := c.transactedProducer()
		stray, consumer := control.session.sender(anonymous, "no-such-queue"), c.consumer()
		c.ready()
		postValid := func(x *txn) { producer.send(durable("valid"), append([]sendOption{x.enlist}, options...)...) }
		postStray := func(x *txn) { stray.send(durable("stray"), append([]sendOption{x.enlist}, options...)...) }
		for _, steps := range [][]func(*txn){{postValid, postStray}, {postStray, postValid}, {postStray}} {
			x := control.declare()
			for _, step := range steps {
				step(x)
			}
			x.expectFailedCommit()
			expectNothingStored(producer, consumer)
		}
	}
}

// abortedTransferLeavesNoState checks that the message after an aborted post does not inherit its transaction.
func abortedTransferLeavesNoState(c *cell) {
	control, producer := c.transactedProducer()
	consumer := c.consumer()
	c.ready()
	for _, sent := range []int{5, 100 << 10} { // before and after the router can know the address
		x := control.declare()
		aborted := producer.prepare(durable(largeBody(200<<10)), x.enlist)
		aborted.sendUpTo(sent)
		aborted.abort()
		if got := producer.send(durable("plain")).expectOutcome(amqp.CodeAccepted); got.txnID != nil {
			c.Errorf("a message outside any transaction was %v", got)
		}
		x.rollback()
		accept(consumer.expectOnly("plain")...)
	}
}

func foreignTransactionIsRefused(c *cell) {
	ownerControl, owner := c.transactedProducer()
	otherControl, other := c.transactedProducer()
	consumer := c.consumer()
	c.ready()
	x := ownerControl.declare()
	x.post(owner, durable("own"))
	otherControl.declare() // The other client has a transaction too, so it is not refused for lack of one.

	foreign := &txn{otherControl, x.id}
	if got := other.send(durable("foreign"), foreign.enlist).outcome(); !got.rejectedWith(condUnknownID) {
		c.Errorf("post into another client's transaction: outcome %v, want rejected with %s", got, condUnknownID)
	}
	if got := foreign.discharge(true); !got.rejectedWith(condUnknownID) {
		c.Errorf("rollback of another client's transaction: outcome %v, want rejected with %s", got, condUnknownID)
	}
	x.commit()
	consumer.expectOnly("own")
}

func disconnectRollsBack(c *cell) {
	control, output := c.transactedProducer()
	input := c.receiverOn(control.session, c.queue)
	producer, consumer := c.producer(), c.consumer()
	c.ready()
	producer.put(durable("request"))
	x := control.declare()
	x.acknowledge(input.fetch("request"))
	x.post(output, durable("result"))
	control.conn.cut()
	accept(consumer.fetch("request"))
	expectNothingStored(producer, consumer)
}
