package matrix

import (
	"fmt"
	"strings"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	. "qdrouter/tests/internal/testbed"
)

// subscribe attaches a consumer of the durable subscription "sub" of a client id, on a connection of its own.
func (c *cell) subscribe(clientID string, options ...LinkOption) *Receiver {
	c.Helper()
	r := c.receiverOn(c.connectAs(clientID), c.queue, append(options, DurableSubscriber("sub"))...)
	r.ExpectAttached()
	return r
}

func everySubscriberGetsEveryMessage(c *cell) {
	// A client that knows nothing of JMS names no capability.
	producer, first, second := c.producer(WithCapability("topic")), c.consumer(Subscriber), c.consumer()
	c.ready()
	producer.Put(Numbered(5)...) // No subscriber has credit, and the publisher does not wait for any.
	got := first.ExpectOnly(Numbers(0, 5)...)
	Accept(got[1:]...)
	FailDelivery(got[0])
	ExpectDeliveryCount(first.Fetch("0"), 1)
	ExpectDeliveryCount(second.ExpectOnly(Numbers(0, 5)...)[0], 0)
}

func publishWithoutSubscriberIsAccepted(c *cell) {
	producer := c.producer()
	c.ready()
	producer.Put(Durable("unheard"), Text("unheard"))
	late := c.consumer(Subscriber)
	producer.Put(Durable("heard"))
	late.ExpectOnly("heard")
}

func nonDurableSubscriptionEndsWithItsLink(c *cell) {
	producer, closed, cut := c.producer(), c.consumer(Subscriber), c.consumer(Subscriber)
	c.ready()
	producer.Put(Durable("unread"))
	c.awaitSubscriptions(Attributes{"count": 2, "msgDepth": 2})
	closed.Detach()
	cut.Conn.Cut()
	c.awaitSubscriptions(Attributes{"count": 0})
	c.consumer(Subscriber).ExpectOnly()
}

func durableSubscriptionKeepsMessages(c *cell) {
	producer, first := c.producer(), c.subscribe("alice")
	c.ready()
	if source := first.Answer.Source; source.Durable.V == 0 || source.ExpiryPolicy != amqp.ExpiryNever {
		c.Errorf("the answer has durable %d and expiry-policy %q, want a durable source that never expires", source.Durable.V, source.ExpiryPolicy)
	}
	producer.Put(Numbered(2)...)
	Accept(first.Fetch("0"))
	first.Suspend()
	first.Conn.Close()
	producer.Put(Number(2))

	second := c.subscribe("alice")
	second.ExpectOnly("1", "2")
	second.Conn.Cut()
	c.awaitSubscriptions(Attributes{"count": 1, "consumerCount": 0})
	c.subscribe("bob").ExpectOnly() // The same name with another client id is another subscription.
	c.subscribe("alice").ExpectOnly("1", "2")
}

func durableSubscriptionHasOneConsumer(c *cell) {
	producer, first := c.producer(), c.subscribe("alice")
	c.ready()
	c.connectAs("alice").Receiver(c.queue, DurableSubscriber("sub"), WithSelector("n > 0")).ExpectRefusal()
	c.connectAs("alice").FindSubscription("sub").ExpectRefusal()
	producer.Put(Number(0))
	first.ExpectOnly("0")
}

// AMQP 1.0 part 2 §2.6.1, QUEUE 7.12.
func laterLinkTakesSubscriptionOver(c *cell) {
	producer, first := c.producer(), c.subscribe("alice")
	c.ready()
	producer.Put(Numbered(2)...)
	first.Fetch("0")
	second := c.subscribe("alice")
	first.ExpectDetach(amqp.ErrCondStolen)
	first.SendDetach() // It is a closing one, and must not unsubscribe.
	producer.Put(Number(2))
	got := second.ExpectOnly("0", "1", "2")
	ExpectDeliveryCount(got[0], 1)
	ExpectDeliveryCount(got[1], 0)
}

func changedSelectorReplacesSubscription(c *cell) {
	producer, old := c.producer(), c.subscribe("alice", WithSelector("n < 2"))
	c.ready()
	old.Suspend()
	producer.Put(Numbered(4)...)
	changed := c.subscribe("alice", WithSelector("n >= 2"))
	producer.Put(Number(1), Number(5))
	changed.ExpectOnly("5")
	c.awaitSubscriptions(Attributes{"count": 1})
}

func sharedSubscriptionDividesMessages(isDurable bool) func(*cell) {
	return func(c *cell) {
		shared := SharedSubscriber(c.private("workers"), isDurable)
		producer, first, second := c.producer(), c.consumer(shared), c.consumer(shared)
		other := c.consumer(SharedSubscriber(c.private("auditors"), isDurable))
		c.ready()
		first.ExpectOffered("SHARED-SUBS")
		leave := (*Link).Detach
		if isDurable {
			leave = (*Link).Suspend
		}
		producer.Put(Numbered(4)...)
		Accept(first.Fetch("0"), second.Fetch("1"))
		Accept(other.ExpectOnly(Numbers(0, 4)...)...)
		leave(first.Link)
		Accept(second.Fetch("2"))
		leave(second.Link)
		if !isDurable {
			c.awaitSubscriptions(Attributes{"count": 1})
			c.consumer(shared).ExpectOnly()
			return
		}
		last := c.consumer(shared)
		last.ExpectOnly("3")
		last.Suspend()
		c.connect().Unsubscribe(c.private("workers")+"|global", Globally)
		c.awaitSubscriptions(Attributes{"count": 1, "msgDepth": 0})
	}
}

func unsubscribeDeletesSubscription(c *cell) {
	producer, alice, bob := c.producer(), c.subscribe("alice"), c.subscribe("bob")
	c.ready()
	producer.Put(Number(0))
	alice.Suspend()
	alice.Conn.Close()

	s := c.connectAs("alice")
	s.Unsubscribe("sub")
	c.awaitSubscriptions(Attributes{"count": 1, "msgDepth": 1})
	if err := s.FindSubscription("sub").ExpectRefusal(); err.Condition != amqp.ErrCondNotFound {
		c.Errorf("a second unsubscribe was refused with %v, want %s", err, amqp.ErrCondNotFound)
	}
	c.subscribe("alice").ExpectOnly()

	bob.ExpectOnly("0")
	bob.Detach() // Closing the link is how other clients unsubscribe.
	c.awaitSubscriptions(Attributes{"count": 1, "msgDepth": 0})
}

func operatorDeletesSubscription(c *cell) {
	producer, consumer := c.producer(), c.subscribe("alice", WithSelector("n > 0"))
	c.ready()
	consumer.Suspend()
	producer.Put(Numbered(3)...)
	c.awaitSubscriptions(Attributes{"count": 1, "consumerCount": 0})
	topic := c.run.hostName(c.queue)
	row := c.agent().Subscriptions(topic, "name", "queue")[0]
	name := fmt.Sprint(row["name"])
	c.agent().Await("subscription", name, Attributes{
		"clientId": c.private("alice"), "subscriptionName": "sub", "durable": true, "shared": false, "selector": "n > 0", "noLocal": false, "msgDepth": 2,
	})
	c.agent().Await("queue", fmt.Sprint(row["queue"]), Attributes{"topic": topic, "msgDepth": 2})
	c.agent().Must("DELETE", "subscription", name, Attributes{"ifEmpty": false})
	c.awaitSubscriptions(Attributes{"count": 0})
}

func abandonedSubscriptionExpires(c *cell) {
	c.ready()
	c.subscribe("present")
	c.subscribe("absent").Suspend()
	c.awaitSubscriptions(Attributes{"count": 1, "consumerCount": 1})
}

func subscriptionStoresSelectedMessages(c *cell) {
	producer, low, high := c.producer(), c.consumer(Subscriber, WithSelector("n < 2")), c.consumer(Subscriber, WithSelector("n > 0 AND n < 4"))
	c.ready()
	producer.Put(Numbered(6)...)
	c.awaitSubscriptions(Attributes{"msgDepth": 5})
	low.ExpectOnly("0", "1")
	high.ExpectOnly("1", "2", "3")
	if err := low.Session.Receiver(c.queue, Subscriber, WithSelector("n >= AND")).ExpectRefusal(); err.Condition != amqp.ErrCondInvalidField {
		c.Errorf("an invalid selector was refused with %v, want %s", err, amqp.ErrCondInvalidField)
	}
	c.awaitSubscriptions(Attributes{"count": 2})
}

func noLocalSkipsOwnConnection(c *cell) {
	local, remote := c.producer(), c.producer()
	selective, plain := c.receiverOn(local.Conn.Session(), c.queue, Subscriber, NoLocal), c.receiverOn(local.Session, c.queue, Subscriber)
	c.ready()
	local.Put(Durable("local"))
	remote.Put(Durable("remote"))
	selective.ExpectOnly("remote")
	plain.ExpectOnly("local", "remote")
}

func publishIsPartOfTransaction(c *cell) {
	control, producer := c.transactedProducer()
	queued, queue := c.senderOn(producer.Session, c.kind, c.side), c.receiverOn(c.connect(), c.side)
	own, other := c.receiverOn(producer.Session, c.queue, Subscriber), c.subscribe("alice")
	c.ready()
	discarded, kept := control.Declare(), control.Declare()
	discarded.Post(producer, Durable("discarded"))
	kept.Post(producer, Numbered(2)...)
	kept.Post(queued, Durable("queued"))
	other.ExpectOnly()
	discarded.Rollback()
	kept.Commit()
	other.ExpectOnly("0", "1")
	queue.ExpectOnly("queued")

	x := control.Declare()
	x.Acknowledge(own.Fetch("0"))
	x.Rollback()
	own.ExpectOnly("0", "1")
}

const subscriptionLimit = 5

func fullSubscriptionBlocksPublisher(c *cell) {
	const count = 4 * subscriptionLimit
	producer, fast, slow := c.producer(), c.consumer(Subscriber), c.subscribe("slow")
	fast.AcceptAll()
	c.ready()
	queue := fmt.Sprint(c.subscriptionOf("slow")["queue"])
	const pauseAbove = subscriptionLimit * 8 / 10
	producer.Put(Numbered(pauseAbove)...)
	sent := []*Delivery{producer.Send(Number(pauseAbove))}
	c.agent().Await("queue", queue, Attributes{"flowStopped": true})
	for n := pauseAbove + 1; n < count; n++ {
		sent = append(sent, producer.Buffer(Number(n)))
	}
	c.agent().Await("queue", queue, Attributes{"msgDepth": AtMost(subscriptionLimit)})

	slow.AcceptAll()
	for _, d := range sent {
		d.ExpectOutcome(amqp.CodeAccepted)
	}
	slow.Expect(Numbers(0, count)...)
	fast.Expect(Numbers(0, count)...)
}

// subscriptionOf returns the name and the queue of the subscription of a client id.
func (c *cell) subscriptionOf(clientID string) Attributes {
	c.Helper()
	rows := c.agent().Subscriptions(c.run.hostName(c.queue), "name", "queue", "clientId")
	for _, row := range rows {
		if row["clientId"] == c.private(clientID) {
			return row
		}
	}
	c.Fatalf("no subscription of %q among %v", c.private(clientID), rows)
	return nil
}

func fullSubscriptionLosesMessages(c *cell) {
	const count = 3 * subscriptionLimit
	producer, fast, slow := c.producer(), c.consumer(Subscriber), c.consumer(Subscriber)
	c.ready()
	for n := range count {
		producer.Put(Number(n))
		Accept(fast.Fetch(fmt.Sprint(n)))
	}
	if got := Bodies(slow.Drain(count)); len(got) != subscriptionLimit {
		c.Errorf("the slow subscriber got %q, want %d messages", got, subscriptionLimit)
	}
}

// refusedPublishReachesNoSubscription publishes a message that fits the empty subscription but not the other one.
func refusedPublishReachesNoSubscription(c *cell) {
	control, producer := c.transactedProducer()
	empty, filled := c.consumer(Subscriber, WithSelector("n = 1")), c.consumer(Subscriber)
	c.ready()
	half := Durable(strings.Repeat("x", SmallQueueSize*6/10))
	producer.Put(half)
	refused := Number(1)
	refused.Body = half.Body
	producer.Send(refused).ExpectOutcome(amqp.CodeRejected)

	x := control.Declare()
	x.Post(producer, Number(1))
	producer.Send(refused, x.Enlist)
	x.ExpectFailedCommit()
	empty.ExpectOnly()
	filled.ExpectOnly(half.Body.(string))
}

func largePublishOutlivesOtherSubscriptions(c *cell) {
	producer, first, deleted, last := c.producer(), c.subscribe("first"), c.subscribe("deleted"), c.subscribe("last")
	c.ready()
	body := LargeBody(200 << 10)
	producer.Put(Durable(body))
	Accept(first.Fetch(body))
	deleted.Detach()
	c.awaitSubscriptions(Attributes{"count": 2, "msgDepth": 1})
	last.Fetch(body)
}

func replayReachesOneSubscription(c *cell) {
	producer, failing, healthy := c.producer(), c.subscribe("failing"), c.subscribe("healthy")
	c.ready()
	producer.Put(Durable("order"))
	Accept(healthy.Fetch("order"))
	failing.Fetch("order").Settle(StateRejected)
	c.browseDeadLetters("order")
	c.replay(1)
	failing.Fetch("order")
	healthy.ExpectOnly()
}

func temporaryQueueKeepsMessages(c *cell) {
	c.ready()
	const capability = "temporary-queue"
	owner := c.connect()
	address := owner.Temporary(capability)
	producer := c.connect().Sender(c.kind, address, WithCapability(capability))
	producer.Put(Numbered(2)...) // The queue has no consumer yet.
	first := owner.Receiver(address, WithCapability(capability))
	Accept(first.Fetch("0"))
	first.Detach()
	owner.Receiver(address, WithCapability(capability)).ExpectOnly("1")
	owner.Conn.Close()
	c.awaitGone(address)
}

func temporaryTopicReachesAllSubscribers(c *cell) {
	c.ready()
	const capability = "temporary-topic"
	owner := c.connect()
	address := owner.Temporary(capability)
	producer := c.connect().Sender(c.kind, address, WithCapability(capability))
	producer.Put(Text("unheard"))
	first, second := owner.Receiver(address, WithCapability(capability)), owner.Receiver(address, WithCapability(capability))
	producer.Put(Numbered(2)...)
	first.ExpectOnly("0", "1")
	second.ExpectOnly("0", "1")
	owner.Conn.Cut()
	c.awaitGone(address)
}

// awaitGone waits until messages to a temporary destination are no longer accepted.
func (c *cell) awaitGone(address string) {
	c.Helper()
	probe := c.connect().Sender(Anonymous, address)
	rig.Eventually(c, Patience, func() bool { return probe.Send(Text("probe")).Outcome().Code != amqp.CodeAccepted },
		func() string { return address + " accepts messages after its connection has ended" })
}
