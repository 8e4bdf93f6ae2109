package matrix

import (
	"strconv"
	"strings"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// transactedProducer attaches a controller and a sender to the main queue, on one session.
func (c *cell) transactedProducer() (*Controller, *Sender) {
	c.Helper()
	s := c.connect()
	return s.Controller(), c.senderOn(s, c.kind, c.queue)
}

func commitPublishesPosts(c *cell) {
	control, producer := c.transactedProducer()
	consumer := c.consumer()
	c.ready()
	x := control.Declare()
	x.Post(producer, Numbered(3)...)
	consumer.ExpectOnly()
	x.Commit()
	consumer.ExpectOnly(Numbers(0, 3)...)
	control.Declare().Commit() // An empty transaction touches no broker.
}

func rollbackDiscardsPosts(c *cell) {
	control, producer := c.transactedProducer()
	consumer := c.consumer()
	c.ready()
	discarded, kept := control.Declare(), control.Declare()
	discarded.Post(producer, Numbered(3)...)
	kept.Post(producer, Durable("kept"))
	discarded.Rollback()
	kept.Commit()
	consumer.ExpectOnly("kept")
}

// dischargeCoversEarlierPosts discharges without waiting for the outcomes of the posts.
func dischargeCoversEarlierPosts(options ...SendOption) func(*cell) {
	return func(c *cell) {
		control, producer := c.transactedProducer()
		consumer := c.consumer()
		c.ready()
		large := LargeBody(300 << 10)
		postAll := func() *Txn {
			x := control.Declare()
			for _, body := range []string{"first", large, "last"} {
				producer.Send(Durable(body), append([]SendOption{x.Enlist}, options...)...)
			}
			return x
		}
		for range 2 {
			postAll().Commit()
			Accept(consumer.ExpectOnly("first", large, "last")...)
			postAll().Rollback()
			ExpectNothingStored(producer, consumer)
		}
	}
}

// commitCoversEarlierAcknowledgement sends each commit right behind its acknowledgement, which it must not overtake.
func commitCoversEarlierAcknowledgement(c *cell) {
	const count = 40
	producer, consumer := c.producer(), c.consumer()
	control := consumer.Session.Controller()
	c.ready()
	producer.Put(Numbered(count)...)
	consumer.Grant(1000)
	for n := range count {
		x := control.Declare()
		x.Acknowledge(consumer.Expect(strconv.Itoa(n))[0])
		x.Commit()
	}
	consumer.ExpectOnly()
	c.awaitStats(c.queue, Attributes{"msgDepth": 0})
}

func acknowledgementAndPostAreAtomic(c *cell) {
	producer, input := c.producer(), c.consumer()
	control, output := input.Session.Controller(), c.senderOn(input.Session, c.kind, c.side)
	results := c.receiverOn(c.connect(), c.side)
	c.ready()
	producer.Put(Durable("request"))
	process := func() *Txn {
		x := control.Declare()
		x.Acknowledge(input.Fetch("request"))
		x.Post(output, Durable("result"))
		return x
	}
	process().Rollback()
	ExpectNothingStored(output, results)
	process().Commit()
	results.ExpectOnly("result")
	input.ExpectOnly()
	c.awaitStats(c.queue, Attributes{"msgDepth": 0})
}

func fullQueueFailsCommit(options ...SendOption) func(*cell) {
	return func(c *cell) {
		control, producer := c.transactedProducer()
		consumer := c.consumer()
		c.ready()
		filler := strings.Repeat("x", SmallQueueSize*6/10) // One fits, below the flow stop threshold. Two do not.
		producer.Put(Durable(filler))
		x := control.Declare()
		for _, body := range []string{"fits", filler, "fits too"} {
			producer.Send(Durable(body), append([]SendOption{x.Enlist}, options...)...)
		}
		x.ExpectFailedCommit()

		next := control.Declare()
		next.Post(producer, Durable("next"))
		next.Commit()
		consumer.ExpectOnly(filler, "next")
	}
}

func unknownAddressFailsCommit(options ...SendOption) func(*cell) {
	return func(c *cell) {
		control, producer := c.transactedProducer()
		stray, consumer := control.Session.Sender(Anonymous, "no-such-queue"), c.consumer()
		c.ready()
		postValid := func(x *Txn) { producer.Send(Durable("valid"), append([]SendOption{x.Enlist}, options...)...) }
		postStray := func(x *Txn) { stray.Send(Durable("stray"), append([]SendOption{x.Enlist}, options...)...) }
		for _, steps := range [][]func(*Txn){{postValid, postStray}, {postStray, postValid}, {postStray}} {
			x := control.Declare()
			for _, step := range steps {
				step(x)
			}
			x.ExpectFailedCommit()
			ExpectNothingStored(producer, consumer)
		}
	}
}

// abortedTransferLeavesNoState checks that the message after an aborted post does not inherit its transaction.
func abortedTransferLeavesNoState(c *cell) {
	control, producer := c.transactedProducer()
	consumer := c.consumer()
	c.ready()
	for _, sent := range []int{5, 100 << 10} { // before and after the router can know the address
		x := control.Declare()
		aborted := producer.Prepare(Durable(LargeBody(200<<10)), x.Enlist)
		aborted.SendUpTo(sent)
		aborted.Abort()
		if got := producer.Send(Durable("plain")).ExpectOutcome(amqp.CodeAccepted); got.TxnID != nil {
			c.Errorf("a message outside any transaction was %v", got)
		}
		x.Rollback()
		Accept(consumer.ExpectOnly("plain")...)
	}
}

func foreignTransactionIsRefused(c *cell) {
	ownerControl, owner := c.transactedProducer()
	otherControl, other := c.transactedProducer()
	consumer := c.consumer()
	c.ready()
	x := ownerControl.Declare()
	x.Post(owner, Durable("own"))
	otherControl.Declare() // The other client has a transaction too, so it is not refused for lack of one.

	foreign := &Txn{Controller: otherControl, ID: x.ID}
	if got := other.Send(Durable("foreign"), foreign.Enlist).Outcome(); !got.RejectedWith(CondUnknownID) {
		c.Errorf("post into another client's transaction: outcome %v, want rejected with %s", got, CondUnknownID)
	}
	if got := foreign.Discharge(true); !got.RejectedWith(CondUnknownID) {
		c.Errorf("rollback of another client's transaction: outcome %v, want rejected with %s", got, CondUnknownID)
	}
	x.Commit()
	consumer.ExpectOnly("own")
}

func disconnectRollsBack(c *cell) {
	control, output := c.transactedProducer()
	input := c.receiverOn(control.Session, c.queue)
	producer, consumer := c.producer(), c.consumer()
	c.ready()
	producer.Put(Durable("request"))
	x := control.Declare()
	x.Acknowledge(input.Fetch("request"))
	x.Post(output, Durable("result"))
	control.Conn.Cut()
	Accept(consumer.Fetch("request"))
	ExpectNothingStored(producer, consumer)
}
