package matrix

import (
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/testsize"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// TestStateSurvivesOutages builds up state, loses the hosting router with SIGKILL in [cell.ready], and uses that state.
func TestStateSurvivesOutages(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	for _, w := range []way{
		{name: "restart", deploy: restartingHost},
		{name: "restart-template", template: true, deploy: restartingHost},
		clusterFailover,
		{name: "promotion", settings: Attributes{"generateQueueEvents": 2}, deploy: twoSites},
	} {
		t.Run(w.name, func(t *testing.T) {
			t.Parallel()
			runFeatures(t, w, []feature{
				{name: "durable-subscriptions", topic: true, run: durableSubscriptionsSurvive},
				{name: "attached-subscribers", topic: true, run: attachedSubscribersContinue},
				{name: "unsubscribe", topic: true, run: unsubscribeSurvives},
				{name: "open-publish", topic: true, run: openPublishIsRolledBack},
				{name: "large-publish", topic: true, run: largePublishSurvives},
				{name: "wildcard", topic: true, template: true, run: wildcardSubscriptionsKeepMessages},
				{name: "declared-subscription", topic: true, run: declaredSubscriptionIsAQueue},
				{name: "dead-letter-topic", run: deadLettersArePublished, sideSetting: "deadLetterAddress", sideTopic: true},
				{name: "delay", run: delaySurvives},
				{name: "topic-delay", topic: true, run: delaySurvives},
				{name: "redelivery-delay", run: redeliveryDelaySurvives, queue: Attributes{"redeliveryDelay": Hour}},
				{name: "dead-letters", run: deadLettersSurvive, sideSetting: "deadLetterAddress"},
				{name: "groups", run: groupsKeepTheirOrder},
				{name: "single-active-consumer", run: onlyOneConsumerIsActive, queue: Attributes{"singleActiveConsumer": true}},
				{name: "default-ttl", run: queueLimitsTTL(0), queue: Attributes{"defaultTtl": ShortDelay}, sideSetting: "expiryAddress"},
				{name: "repeated-release", run: repeatedReleaseIsDeadLettered, queue: Attributes{"maxDeliveryAttempts": maxAttempts}, sideSetting: "deadLetterAddress"},
				{name: "ack-timeout", run: hungConsumerIsDetached, queue: shortAckTimeout},
				{name: "last-value", run: lastValuesSurvive, queue: LastValue},
				{name: "topic-last-value", topic: true, run: lastValuesSurvive, queue: LastValue},
				{name: "no-durable-flag", run: transientMessagesSurvive},
				{name: "topic-no-durable-flag", topic: true, run: transientMessagesSurvive},
			})
		})
	}
}

func restartingHost(t *testing.T, queues []string) deployment {
	d := secondRouter(t, queues)
	d.failOver = func() *Router {
		d.host.Process.Kill()
		Start(d.host)
		return d.host
	}
	return d
}

func twoSites(t *testing.T, queues []string) deployment {
	primary := Interior(t, "A", append([]string{
		Section("broker", Attributes{"name": "site-a", "dataDir": t.TempDir()}),
		Section("replicationSource", Attributes{"name": "events", "bridgeRouter": "B"})}, queues...)...)
	backup := Interior(t, "B",
		Section("broker", Attributes{"name": "site-b", "dataDir": t.TempDir()}),
		Section("replicationBridge", Attributes{"name": "from-a", "source": "events"})).Join(primary)
	access := Interior(t, "X").Join(primary, backup)
	Start(primary, backup, access)
	manager := backup.Agent(t)
	manager.Await("queue", "z-probe", Attributes{"replicaState": "following"})
	return deployment{port: access.Clients, host: primary, failOver: func() *Router {
		primary.Agent(t).Await("replicationSource", "events", Attributes{"events": 0})
		primary.Process.Kill()
		manager.Must("PROMOTE", "replicationBridge", "from-a", Attributes{"force": true})
		return backup
	}}
}

func durableSubscriptionsSurvive(c *cell) {
	shared := SharedSubscriber(c.private("workers"), true)
	producer, alice, worker := c.producer(), c.subscribe("alice", WithSelector("n <> 2")), c.consumer(shared)
	producer.Put(Numbered(3)...)
	Accept(alice.Fetch("0"))
	alice.Suspend()
	worker.Suspend()
	c.awaitSubscriptions(Attributes{"msgDepth": 4})
	producer.Put(Number(3)) // It is stored after the acknowledgement.
	c.ready()
	producer.Put(Number(2), Number(4))
	c.subscribe("alice", WithSelector("n <> 2")).ExpectOnly("1", "3", "4")
	c.consumer(shared).ExpectOnly("0", "1", "2", "3", "2", "4")
}

func attachedSubscribersContinue(c *cell) {
	local, remote := c.producer(), c.producer()
	kept, volatile := c.subscribe("alice"), c.receiverOn(local.Session, c.queue, Subscriber, NoLocal)
	remote.Put(Durable("before"))
	Accept(volatile.Fetch("before"))
	c.awaitSubscriptions(Attributes{"msgDepth": 1})
	c.ready()
	c.awaitSubscriptions(Attributes{"count": 2}) // The old non-durable subscription is not left behind.
	local.Put(Durable("local"))
	remote.Put(Durable("remote"))
	kept.ExpectOnly("before", "local", "remote")
	volatile.ExpectOnly("remote")
}

func unsubscribeSurvives(c *cell) {
	producer, early, late := c.producer(), c.subscribe("early"), c.subscribe("late")
	producer.Put(Number(0))
	early.Suspend()
	late.Suspend()
	early.Session.Unsubscribe("sub")
	c.ready()
	c.awaitSubscriptions(Attributes{"count": 1, "msgDepth": 1})
	c.connectAs("late").Unsubscribe("sub")
	c.awaitSubscriptions(Attributes{"count": 0})
}

func openPublishIsRolledBack(c *cell) {
	control, producer := c.transactedProducer()
	alice, bob := c.subscribe("alice"), c.subscribe("bob")
	committed, open := control.Declare(), control.Declare()
	committed.Post(producer, Durable("committed"))
	open.Post(producer, Durable("open"))
	committed.Commit()
	c.ready()
	open.ExpectFailedCommit()
	alice.ExpectOnly("committed")
	bob.ExpectOnly("committed")
}

func largePublishSurvives(c *cell) {
	producer, first, second, third := c.producer(), c.subscribe("first"), c.subscribe("second"), c.subscribe("third")
	body := LargeBody(200 << 10)
	producer.Put(Durable(body))
	first.Detach()
	c.ready()
	Accept(second.Fetch(body))
	c.awaitSubscriptions(Attributes{"count": 2, "msgDepth": 1})
	third.Fetch(body)
}

// lastingConsumer attaches a consumer whose messages outlast an outage.
func (c *cell) lastingConsumer() *Receiver {
	c.Helper()
	if c.topic {
		return c.subscribe("alice")
	}
	return c.consumer()
}

func delaySurvives(c *cell) {
	const delay = 1500 // milliseconds; usually ends during or after the outage
	producer, consumer, sent := c.producer(), c.lastingConsumer(), time.Now()
	producer.Put(Delayed("later", Hour), Delayed("soon", delay))
	c.ready()
	expectNotBefore(consumer.Fetch("soon"), sent, delay)
	consumer.ExpectOnly()
	if c.topic {
		c.awaitSubscriptions(Attributes{"msgDepth": 2})
	} else {
		c.awaitStats(c.queue, Attributes{"scheduledCount": 1})
	}
}

func redeliveryDelaySurvives(c *cell) {
	producer, consumer := c.producer(), c.consumer()
	producer.Put(Durable("failed"))
	FailDelivery(consumer.Fetch("failed"))
	c.awaitStats(c.queue, Attributes{"scheduledCount": 1})
	producer.Put(Durable("next")) // It is stored after the failure.
	c.ready()
	consumer.ExpectOnly("next")
	c.awaitStats(c.queue, Attributes{"scheduledCount": 1})
}

func deadLettersSurvive(c *cell) {
	producer, consumer, began := c.producer(), c.consumer(), time.Now()
	producer.Put(Durable("invalid"))
	consumer.Fetch("invalid").Settle(StateRejected)
	c.awaitStats(c.side, Attributes{"msgDepth": 1})
	producer.Put(Durable("next")) // It is stored after the dead letter.
	c.ready()
	expectDeadLetter(c.browseDeadLetters("invalid")[0], began, Attributes{"queue": c.queue, "reason": "rejected"})
	c.replay(1)
	c.awaitStats(c.side, Attributes{"msgDepth": 0})
	consumer.ExpectOnly("next", "invalid")
}

func groupsKeepTheirOrder(c *cell) {
	producer, first, second := c.producer(), c.consumer(), c.consumer()
	producer.Put(Grouped("a1", "b1", "a2", "b2")...)
	first.Fetch("a1")
	c.ready()
	producer.Put(Grouped("a3")...)
	second.ExpectOnly("b1", "b2")
	first.ExpectOnly("a2", "a3")
}

func transientMessagesSurvive(c *cell) {
	producer, consumer := c.producer(), c.lastingConsumer()
	producer.Put(Text("transient"), &amqp.Message{Body: "no header"})
	c.ready()
	consumer.ExpectOnly("transient", "no header")
}
