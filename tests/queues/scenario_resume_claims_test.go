package queues

import (
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
)

// This file has claims that compete with another consumer's, or with a rule of the queue.

// startHostAndTwoNeighbours starts a single broker with the given queue.
func startHostAndTwoNeighbours(t *simulation, queue string) (host, first, second *router) {
	host = interior(t, "A", storeSection(t), queue)
	first, second = interior(t, "X").join(host), interior(t, "Y").join(host)
	start(host, first, second)
	first.awaitOnline(host)
	second.awaitOnline(host)
	return host, first, second
}

// QUEUE 9.4: the former owner has lost the group while it was cut off, and is the first to reach the restarted broker.
func TestFormerOwnerOfAGroupDoesNotTakeItBack(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"idle", "unsettled"} {
		simulated(t, name, func(t *simulation) {
			host, first, second := startHostAndTwoNeighbours(t, queueSection("q"))
			messages, producer := grouped("a0", "a1", "a2"), second.connect(t).sender(named, "q")
			former, owner := first.connect(t).receiver("q"), second.connect(t).receiver("q")
			producer.put(messages[0])
			accept(former.fetch("a0"))
			host.agent(t).await("queue", "q", attributes{"msgDepth": 0})
			heal := t.cutOff(first)
			producer.put(messages[1])
			held := []*delivery{owner.fetch("a1")}
			if name == "idle" {
				accept(held...)
				held = nil
				host.agent(t).await("queue", "q", attributes{"msgDepth": 0})
			}

			former.grant(10)
			host.process.Terminate(t)
			healSecond := t.cutOff(second)
			start(host)
			heal()
			host.agent(t).await("queue", "q", attributes{"groupCount": 1})
			healSecond()
			producer.put(messages[2])
			accept(append(held, owner.fetch("a2"))...)
			former.expectOnly()
		})
	}
}

// QUEUE 9.4: the former owner still holds a message from before it was cut off, and is the first to reach the restarted broker.
func TestStaleClaimOfAMessageDisplacesNoConsumer(t *testing.T) {
	t.Parallel()
	for name, single := range map[string]bool{"group": false, "active-role": true} {
		simulated(t, name, func(t *simulation) {
			host, first, second := startHostAndTwoNeighbours(t, section("queue", attributes{"name": "q", "singleActiveConsumer": single}))
			messages, producer := grouped("a0", "a1", "a2", "a3"), second.connect(t).sender(named, "q")
			former, owner := first.connect(t).receiver("q"), second.connect(t).receiver("q")
			producer.put(messages[0])
			stale := former.fetch("a0")
			healFirst := t.cutOff(first)
			producer.put(messages[1:3]...)
			owner.grant(3)
			held := owner.expect("a0", "a1", "a2")

			former.grant(10)
			host.process.Terminate(t)
			healSecond := t.cutOff(second)
			start(host)
			healFirst()
			host.agent(t).await("queue", "q", attributes{"unsettled": 1})
			healSecond()
			producer.put(messages[3])
			accept(append(held, stale)...)
			accept(owner.fetch("a3"))
			former.expectOnly()
			host.agent(t).await("queue", "q", attributes{"msgDepth": 0})
		})
	}
}

// QUEUE 9.4: the former owner has processed more of the group than its successor, and has closed while it was cut off.
func TestClosedConsumerDisplacesNoOwner(t *testing.T) {
	t.Parallel()
	for name, single := range map[string]bool{"group": false, "active-role": true} {
		simulated(t, name, func(t *simulation) {
			host, first, second := startHostAndTwoNeighbours(t, section("queue", attributes{"name": "q", "singleActiveConsumer": single}))
			former, owner := first.connect(t).receiver("q"), second.connect(t).receiver("q")
			second.connect(t).sender(named, "q").put(grouped("a0", "a1", "a2")...)
			former.grant(2)
			held := former.expect("a0", "a1")
			heal := t.cutOff(first)
			accept(held...)
			former.detach()
			owner.fetch("a0") // stays unsettled, as in a batch
			host.process.Terminate(t)
			start(host)
			host.agent(t).await("queue", "q", attributes{"unsettled": 1})
			heal()
			host.agent(t).await("queue", "q", attributes{"msgDepth": 2})
			owner.fetch("a2")
		})
	}
}

// QUEUE 9.4: the former owner has had a later message than its successor, but its claims were refused when it returned.
func TestRefusedClaimEndsThatOfItsGroup(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, first, second := startHostAndTwoNeighbours(t, queueSection("q"))
		former, owner := first.connect(t).receiver("q"), second.connect(t).receiver("q")
		second.connect(t).sender(named, "q").put(grouped("a0")...)
		second.connect(t).sender(named, "q").put(grouped("a1")...)
		former.grant(2)
		former.expect("a0", "a1")
		heal := t.cutOff(first)
		accept(owner.fetch("a0"))
		heal()
		first.awaitOnline(host)
		former.expectOnly()

		host.process.Terminate(t)
		start(host)
		host.agent(t).await("queue", "q", attributes{"consumerCount": 2})
		time.Sleep(time.Second) // for the claims
		former.expectOnly()
		owner.expectOnly("a1")
	})
}

// QUEUE 9.4: the claim fails because the restart has lost the message, which the owner is still processing.
func TestOwnerKeepsAGroupWhoseMessageIsGone(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, first, second := startHostAndTwoNeighbours(t, queueSection("q"))
		owner, rival, producer := first.connect(t).receiver("q"), second.connect(t).receiver("q"), second.connect(t).sender(named, "q")
		messages := grouped("a0", "a1")
		messages[0].Header.Durable = false
		producer.put(messages[0])
		owner.fetch("a0")
		for range 2 {
			host.process.Terminate(t)
			start(host)
			host.agent(t).await("queue", "q", attributes{"consumerCount": 2, "groupCount": 1})
			time.Sleep(time.Second) // for the answer to the claim
		}
		producer.put(messages[1])
		rival.expectOnly()
		owner.fetch("a1")
	})
}

// The standby consumer takes over while the removal of a0 is being stored.
func TestNextActiveConsumerGetsGroupsInOrder(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		t.diskLatency = 5 * time.Millisecond
		_, access := startHostAndAccess(t, nil, section("queue", attributes{"name": "single", "singleActiveConsumer": true}))
		access.connect(t).sender(named, "single").put(grouped("a0", "a1", "b2")...)
		active, standby := access.connect(t).receiver("single"), access.connect(t).receiver("single")
		held := active.fetch("a0")
		standby.grant(10)
		time.Sleep(time.Second) // for the credit
		accept(held)
		active.detach()
		standby.expect("a1", "b2")
	})
}

// QUEUE 9.4: the setting comes with the restart.
func TestConsumersKeepTheirMessagesWhenOnlyOneMayBeActive(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, nil)
		producer, first, second := access.connect(t).sender(named, "q"), access.connect(t).receiver("q"), access.connect(t).receiver("q")
		producer.put(numbered(2)...)
		held := []*delivery{first.fetch("0"), second.fetch("1")}
		host.process.Terminate(t)
		host.sections[slices.Index(host.sections, queueSection("q"))] = section("queue", attributes{"name": "q", "singleActiveConsumer": true})
		start(host)
		host.agent(t).await("queue", "q", attributes{"unsettled": 2, "singleActiveConsumer": true})
		accept(held...)
		host.agent(t).await("queue", "q", attributes{"msgDepth": 0})
	})
}

// QUEUE 9.4: the broker does not store that a message which was undeliverable at the group's owner has left the group.
func TestRefusedMessageStaysOutOfItsGroup(t *testing.T) {
	t.Parallel()
	forInterruptions(t, []string{"restart", "leader-kill", "transit-drain"}, nil, func(t *simulation, n interruption) {
		producer, owner, other := n.access.connect(t).sender(named, "q"), n.access.connect(t).receiver("q"), n.access.connect(t).receiver("q")
		messages := grouped("a0", "a1", "a2")
		producer.put(messages[:2]...)
		owner.grant(2)
		held := owner.expect("a0", "a1")
		held[1].settle(stateUndeliverable)
		held[1] = other.fetch("a1")
		n.begin()
		n.end()
		producer.put(messages[2])
		accept(append(held, owner.fetch("a2"))...)
		owner.expectOnly()
		other.expectOnly()
	})
}

// QUEUE 9.2: a message does not expire while a consumer has it.
func TestHeldMessageDoesNotExpireInAnOutage(t *testing.T) {
	t.Parallel()
	work := section("queue", attributes{"name": "work", "defaultTtl": 5000, "expiryAddress": "q"})
	forInterruptions(t, everyInterruption, []string{work}, func(t *simulation, n interruption) {
		producer, consumer, expired := n.access.connect(t).sender(named, "work"), n.access.connect(t).receiver("work"), n.access.connect(t).receiver("q")
		producer.put(durable("held"), durable("waiting"))
		held := consumer.fetch("held")
		accept(expired.fetch("waiting"))
		n.begin()
		n.end()
		producer.put(durable("after"))
		accept(expired.fetch("after"), held)
		expired.expectOnly()
	})
}

// QUEUE 9.2: the messages expire during a restart, and the consumer that has one is the last to return.
func TestDeferredExpiryIsNotSeen(t *testing.T) {
	t.Parallel()
	for limit, settings := range map[string]attributes{"maxCount": {"maxCount": 3, "flowStopCount": 0}, "maxSize": {"maxSize": 3500, "flowStopSize": 0}} {
		simulated(t, limit, func(t *simulation) {
			t.diskLatency = 5 * time.Millisecond
			settings["name"], settings["defaultTtl"] = "q", 3000
			host, first, second := startHostAndTwoNeighbours(t, section("queue", settings))
			producer, m := second.connect(t).sender(anonymous, "q"), durable(strings.Repeat("x", 1000))
			producer.put(m, m, m)
			first.connect(t).receiver("q").fetch(m.Body.(string))
			host.process.Terminate(t)
			t.Cleanup(t.cutOff(first))
			time.Sleep(5 * time.Second)
			fresh := strings.Repeat("y", 1000)
			sent := producer.send(durable(fresh))
			start(host)
			sent.expectOutcome(amqp.CodeAccepted)
			second.connect(t).receiver("q", browsing).expectOnly(fresh)
		})
	}
}
