package matrix

import (
	"fmt"
	"strings"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
)

// This file has the features in which a subscription is not reached by its topic's name (QUEUE 7.11, 7.13, 7.14).

// sibling returns another address under the template of the cell's topic.
func (c *cell) sibling(words string) string { return strings.TrimSuffix(c.queue, "q") + words }

// wildcardReceiver attaches a receiver to a wildcard under that template, and expects it to be accepted.
func (c *cell) wildcardReceiver(s *Session, words string, options ...LinkOption) *Receiver {
	c.Helper()
	r := s.Receiver(c.sibling(words), options...)
	r.ExpectAttached()
	return r
}

// awaitWildcard waits until the subscriptions to a wildcard have the given totals.
func (c *cell) awaitWildcard(words string, want Attributes) {
	c.Helper()
	c.agent().AwaitSubscriptions(c.run.hostName(c.sibling(words)), want)
}

func wildcardCoversMatchingTopics(c *cell) {
	s := c.connect()
	one, any, inner := c.wildcardReceiver(s, "*", Subscriber), c.wildcardReceiver(s, "#"), c.wildcardReceiver(s, "#.error.#", Subscriber)
	selective, exact := c.wildcardReceiver(s, "#", Subscriber, WithSelector("n > 1")), c.consumer(Subscriber)
	c.ready()
	c.awaitWildcard("#", Attributes{"consumerCount": 2})
	topics := []string{c.queue, c.sibling("eu.error.error"), c.sibling("*"), strings.TrimSuffix(c.sibling(""), ".")}
	for n, topic := range topics {
		m := Number(n)
		m.MessageAnnotations = amqp.Map{{Key: amqp.Symbol("x-opt-topic"), Value: "forged"}}
		c.connect().Sender(c.kind, topic).Put(m)
	}
	ExpectTopics(any.ExpectOnly("0", "1", "2", "3"), topics...)
	ExpectTopics(one.ExpectOnly("0", "2"), topics[0], topics[2])
	inner.ExpectOnly("1")
	selective.ExpectOnly("2", "3")
	exact.ExpectOnly("0")
	s.Conn.Close()
	c.awaitWildcard("#", Attributes{"count": 0})
}

func wildcardSubscriptionsKeepMessages(c *cell) {
	shared := SharedSubscriber(c.private("workers"), true)
	producer := c.producer()
	c.wildcardReceiver(c.connectAs("alice"), "*", DurableSubscriber("sub")).Suspend()
	c.wildcardReceiver(c.connect(), "#", shared).Suspend()
	producer.Put(Number(0))
	c.ready()
	later := c.sibling("later")
	c.connect().Sender(c.kind, later).Put(Number(1))

	alice := c.wildcardReceiver(c.connectAs("alice"), "*", DurableSubscriber("sub"))
	ExpectTopics(alice.ExpectOnly("0", "1"), c.queue, later)
	c.wildcardReceiver(c.connect(), "#", shared).Fetch("0")
	c.wildcardReceiver(c.connect(), "#", shared).Fetch("1")
	alice.Suspend()
	c.connectAs("alice").Unsubscribe("sub")
	c.awaitWildcard("*", Attributes{"count": 0})
}

func wildcardGetsCommittedPublishes(c *cell) {
	control, producer := c.transactedProducer()
	all := c.wildcardReceiver(c.connect(), "*", Subscriber)
	c.ready()
	other := producer.Session.Sender(c.kind, c.sibling("other"))
	discarded, kept := control.Declare(), control.Declare()
	discarded.Post(producer, Durable("discarded"))
	kept.Post(producer, Number(0))
	kept.Post(other, Number(1))
	discarded.Rollback()
	kept.Commit()
	ExpectTopics(all.ExpectOnly("0", "1"), c.queue, other.Address)
}

func fullWildcardBlocksItsTopics(c *cell) {
	const topics = 4 * subscriptionLimit
	slow := c.wildcardReceiver(c.connectAs("slow"), "*", DurableSubscriber("sub"))
	c.ready()
	var senders []*Sender
	s := c.connect()
	for n := range topics {
		senders = append(senders, s.Sender(c.kind, c.sibling(fmt.Sprint(n))))
		senders[n].AwaitCredit()
	}
	var sent []*Delivery
	for n, l := range senders {
		sent = append(sent, l.Send(Number(n)))
	}
	c.awaitWildcard("*", Attributes{"msgDepth": subscriptionLimit})
	slow.AcceptAll()
	for _, d := range sent {
		d.ExpectOutcome(amqp.CodeAccepted)
	}
	slow.Receive(topics)
	senders[0].Put(Durable("last"))
	slow.Expect("last")
}

func declaredSubscriptionIsAQueue(c *cell) {
	address := c.queue + "::billing"
	name, producer := c.run.hostName(address), c.producer()
	asQueue := func(a *amqp.Attach) { a.Source.Capabilities = amqp.AppendValue(nil, []amqp.Symbol{"queue"}) }
	if err := c.connect().Receiver(address, asQueue).ExpectRefusal(); err.Condition != amqp.ErrCondNotFound {
		c.Errorf("an undeclared subscription was refused with %v, want %s", err, amqp.ErrCondNotFound)
	}
	if _, err := c.agent().Create("subscription", "billing", Attributes{"topic": c.run.hostName(c.queue), "selector": "n <> 1"}); err != nil {
		c.Fatal(err)
	}
	producer.Put(Numbered(3)...)
	c.ready()
	producer.Put(Number(1), Number(3))
	c.connect().Receiver(address, Browsing).ExpectOnly("0", "2", "3")
	first, second := c.connect().Receiver(address, Subscriber), c.connect().Receiver(address)
	Accept(first.Fetch("0"), second.Fetch("2"))
	first.Detach() // Closing the link does not unsubscribe.
	c.agent().Await("subscription", name, Attributes{"declared": true, "subscriptionName": "billing", "msgDepth": 1})

	if _, err := c.agent().Update("subscription", name, Attributes{"selector": "n = 1"}); err != nil {
		c.Fatal(err)
	}
	producer.Put(Number(0), Number(1))
	second.ExpectOnly("3", "1")
}

func deletedSubscriptionDetachesConsumers(c *cell) {
	c.producer()
	c.ready()
	name := c.run.hostName(c.queue + "::billing")
	if _, err := c.agent().Create("subscription", name, nil); err != nil {
		c.Fatal(err)
	}
	consumer := c.connect().Receiver(c.queue + "::billing")
	c.agent().Must("DELETE", "subscription", name, nil)
	consumer.ExpectDetach(amqp.ErrCondResourceDeleted, amqp.ErrCondNotFound)
}

func deadLettersArePublished(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	archive := func(clientID string, options ...LinkOption) *Receiver {
		r := c.connectAs(clientID).Receiver(c.side, append(options, DurableSubscriber("dead"))...)
		r.ExpectAttached()
		return r
	}
	archive("all").Suspend()
	archive("some", WithSelector("n = 1")).Suspend()
	producer.Put(Numbered(2)...)
	consumer.Fetch("0").Settle(StateRejected)
	c.agent().AwaitSubscriptions(c.run.hostName(c.side), Attributes{"msgDepth": 1})
	c.ready()
	consumer.Fetch("1").Settle(StateRejected)
	c.agent().AwaitSubscriptions(c.run.hostName(c.side), Attributes{"msgDepth": 3})
	letters := archive("all").ExpectOnly("0", "1")
	archive("some", WithSelector("n = 1")).ExpectOnly("1")
	if origin, _ := letters[0].Message.MessageAnnotations.Get(amqp.Symbol("x-opt-dead-letter-queue")); origin != c.run.hostName(c.queue) {
		c.Errorf("the dead letter is from %v, want %q", origin, c.run.hostName(c.queue))
	}
	c.awaitStats(c.queue, Attributes{"msgDepth": 0, "undeliverable": 0})
}
