package resumption

import (
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// This file has claims that compete with another consumer's, or with a rule of the queue.

// startHostAndTwoNeighbours starts a single broker with the given queue.
func startHostAndTwoNeighbours(t *Simulation, queue string) (host, first, second *Router) {
	host = Interior(t, "A", StoreSection(t), queue)
	first, second = Interior(t, "X").Join(host), Interior(t, "Y").Join(host)
	Start(host, first, second)
	first.AwaitOnline(host)
	second.AwaitOnline(host)
	return host, first, second
}

// QUEUE 9.4: the former owner has lost the group while it was cut off, and is the first to reach the restarted broker.
func TestFormerOwnerOfAGroupDoesNotTakeItBack(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"idle", "unsettled"} {
		Simulated(t, name, func(t *Simulation) {
			host, first, second := startHostAndTwoNeighbours(t, QueueSection("q"))
			messages, producer := Grouped("a0", "a1", "a2"), second.Connect(t).Sender(Named, "q")
			former, owner := first.Connect(t).Receiver("q"), second.Connect(t).Receiver("q")
			producer.Put(messages[0])
			Accept(former.Fetch("a0"))
			host.Agent(t).Await("queue", "q", Attributes{"msgDepth": 0})
			heal := t.CutOff(first)
			producer.Put(messages[1])
			held := []*Delivery{owner.Fetch("a1")}
			if name == "idle" {
				Accept(held...)
				held = nil
				host.Agent(t).Await("queue", "q", Attributes{"msgDepth": 0})
			}

			former.Grant(10)
			host.Process.Terminate(t)
			healSecond := t.CutOff(second)
			Start(host)
			heal()
			host.Agent(t).Await("queue", "q", Attributes{"groupCount": 1})
			healSecond()
			producer.Put(messages[2])
			Accept(append(held, owner.Fetch("a2"))...)
			former.ExpectOnly()
		})
	}
}

// QUEUE 9.4: the former owner still holds a message from before it was cut off, and is the first to reach the restarted broker.
func TestStaleClaimOfAMessageDisplacesNoConsumer(t *testing.T) {
	t.Parallel()
	for name, single := range map[string]bool{"group": false, "active-role": true} {
		Simulated(t, name, func(t *Simulation) {
			host, first, second := startHostAndTwoNeighbours(t, Section("queue", Attributes{"name": "q", "singleActiveConsumer": single}))
			messages, producer := Grouped("a0", "a1", "a2", "a3"), second.Connect(t).Sender(Named, "q")
			former, owner := first.Connect(t).Receiver("q"), second.Connect(t).Receiver("q")
			producer.Put(messages[0])
			stale := former.Fetch("a0")
			healFirst := t.CutOff(first)
			producer.Put(messages[1:3]...)
			owner.Grant(3)
			held := owner.Expect("a0", "a1", "a2")

			former.Grant(10)
			host.Process.Terminate(t)
			healSecond := t.CutOff(second)
			Start(host)
			healFirst()
			host.Agent(t).Await("queue", "q", Attributes{"unsettled": 1})
			healSecond()
			producer.Put(messages[3])
			Accept(append(held, stale)...)
			Accept(owner.Fetch("a3"))
			former.ExpectOnly()
			host.Agent(t).Await("queue", "q", Attributes{"msgDepth": 0})
		})
	}
}

// QUEUE 9.4: the former owner has processed more of the group than its successor, and has closed while it was cut off.
func TestClosedConsumerDisplacesNoOwner(t *testing.T) {
	t.Parallel()
	for name, single := range map[string]bool{"group": false, "active-role": true} {
		Simulated(t, name, func(t *Simulation) {
			host, first, second := startHostAndTwoNeighbours(t, Section("queue", Attributes{"name": "q", "singleActiveConsumer": single}))
			former, owner := first.Connect(t).Receiver("q"), second.Connect(t).Receiver("q")
			second.Connect(t).Sender(Named, "q").Put(Grouped("a0", "a1", "a2")...)
			former.Grant(2)
			held := former.Expect("a0", "a1")
			heal := t.CutOff(first)
			Accept(held...)
			former.Detach()
			owner.Fetch("a0") // stays unsettled, as in a batch
			host.Process.Terminate(t)
			Start(host)
			host.Agent(t).Await("queue", "q", Attributes{"unsettled": 1})
			heal()
			host.Agent(t).Await("queue", "q", Attributes{"msgDepth": 2})
			owner.Fetch("a2")
		})
	}
}

// QUEUE 9.4: the former owner has had a later message than its successor, but its claims were refused when it returned.
func TestRefusedClaimEndsThatOfItsGroup(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, first, second := startHostAndTwoNeighbours(t, QueueSection("q"))
		former, owner := first.Connect(t).Receiver("q"), second.Connect(t).Receiver("q")
		second.Connect(t).Sender(Named, "q").Put(Grouped("a0")...)
		second.Connect(t).Sender(Named, "q").Put(Grouped("a1")...)
		former.Grant(2)
		former.Expect("a0", "a1")
		heal := t.CutOff(first)
		Accept(owner.Fetch("a0"))
		heal()
		first.AwaitOnline(host)
		former.ExpectOnly()

		host.Process.Terminate(t)
		Start(host)
		host.Agent(t).Await("queue", "q", Attributes{"consumerCount": 2})
		time.Sleep(time.Second) // for the claims
		former.ExpectOnly()
		owner.ExpectOnly("a1")
	})
}

// QUEUE 9.4: the claim fails because the restart has lost the message, which the owner is still processing.
func TestOwnerKeepsAGroupWhoseMessageIsGone(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, first, second := startHostAndTwoNeighbours(t, QueueSection("q"))
		owner, rival, producer := first.Connect(t).Receiver("q"), second.Connect(t).Receiver("q"), second.Connect(t).Sender(Named, "q")
		messages := Grouped("a0", "a1")
		messages[0].Header.Durable = false
		producer.Put(messages[0])
		owner.Fetch("a0")
		for range 2 {
			host.Process.Terminate(t)
			Start(host)
			host.Agent(t).Await("queue", "q", Attributes{"consumerCount": 2, "groupCount": 1})
			time.Sleep(time.Second) // for the answer to the claim
		}
		producer.Put(messages[1])
		rival.ExpectOnly()
		owner.Fetch("a1")
	})
}

// The standby consumer takes over while the removal of a0 is being stored.
func TestNextActiveConsumerGetsGroupsInOrder(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		t.DiskLatency = 5 * time.Millisecond
		_, access := StartHostAndAccess(t, nil, Section("queue", Attributes{"name": "single", "singleActiveConsumer": true}))
		access.Connect(t).Sender(Named, "single").Put(Grouped("a0", "a1", "b2")...)
		active, standby := access.Connect(t).Receiver("single"), access.Connect(t).Receiver("single")
		held := active.Fetch("a0")
		standby.Grant(10)
		time.Sleep(time.Second) // for the credit
		Accept(held)
		active.Detach()
		standby.Expect("a1", "b2")
	})
}

// QUEUE 9.4: the setting comes with the restart.
func TestConsumersKeepTheirMessagesWhenOnlyOneMayBeActive(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, nil)
		producer, first, second := access.Connect(t).Sender(Named, "q"), access.Connect(t).Receiver("q"), access.Connect(t).Receiver("q")
		producer.Put(Numbered(2)...)
		held := []*Delivery{first.Fetch("0"), second.Fetch("1")}
		host.Process.Terminate(t)
		host.Sections[slices.Index(host.Sections, QueueSection("q"))] = Section("queue", Attributes{"name": "q", "singleActiveConsumer": true})
		Start(host)
		host.Agent(t).Await("queue", "q", Attributes{"unsettled": 2, "singleActiveConsumer": true})
		Accept(held...)
		host.Agent(t).Await("queue", "q", Attributes{"msgDepth": 0})
	})
}

// QUEUE 9.4: the broker does not store that a message which was undeliverable at the group's owner has left the group.
func TestRefusedMessageStaysOutOfItsGroup(t *testing.T) {
	t.Parallel()
	ForInterruptions(t, []string{"restart", "leader-kill", "transit-drain"}, nil, func(t *Simulation, n Interruption) {
		producer, owner, other := n.Access.Connect(t).Sender(Named, "q"), n.Access.Connect(t).Receiver("q"), n.Access.Connect(t).Receiver("q")
		messages := Grouped("a0", "a1", "a2")
		producer.Put(messages[:2]...)
		owner.Grant(2)
		held := owner.Expect("a0", "a1")
		held[1].Settle(StateUndeliverable)
		held[1] = other.Fetch("a1")
		n.Begin()
		n.End()
		producer.Put(messages[2])
		Accept(append(held, owner.Fetch("a2"))...)
		owner.ExpectOnly()
		other.ExpectOnly()
	})
}

// QUEUE 9.2: a message does not expire while a consumer has it.
func TestHeldMessageDoesNotExpireInAnOutage(t *testing.T) {
	t.Parallel()
	work := Section("queue", Attributes{"name": "work", "defaultTtl": 5000, "expiryAddress": "q"})
	ForInterruptions(t, EveryInterruption, []string{work}, func(t *Simulation, n Interruption) {
		producer, consumer, expired := n.Access.Connect(t).Sender(Named, "work"), n.Access.Connect(t).Receiver("work"), n.Access.Connect(t).Receiver("q")
		producer.Put(Durable("held"), Durable("waiting"))
		held := consumer.Fetch("held")
		Accept(expired.Fetch("waiting"))
		n.Begin()
		n.End()
		producer.Put(Durable("after"))
		Accept(expired.Fetch("after"), held)
		expired.ExpectOnly()
	})
}

// QUEUE 9.2: the messages expire during a restart, and the consumer that has one is the last to return.
func TestDeferredExpiryIsNotSeen(t *testing.T) {
	t.Parallel()
	for limit, settings := range map[string]Attributes{"maxCount": {"maxCount": 3, "flowStopCount": 0}, "maxSize": {"maxSize": 3500, "flowStopSize": 0}} {
		Simulated(t, limit, func(t *Simulation) {
			t.DiskLatency = 5 * time.Millisecond
			settings["name"], settings["defaultTtl"] = "q", 3000
			host, first, second := startHostAndTwoNeighbours(t, Section("queue", settings))
			producer, m := second.Connect(t).Sender(Anonymous, "q"), Durable(strings.Repeat("x", 1000))
			producer.Put(m, m, m)
			first.Connect(t).Receiver("q").Fetch(m.Body.(string))
			host.Process.Terminate(t)
			t.Cleanup(t.CutOff(first))
			time.Sleep(5 * time.Second)
			fresh := strings.Repeat("y", 1000)
			sent := producer.Send(Durable(fresh))
			Start(host)
			sent.ExpectOutcome(amqp.CodeAccepted)
			second.Connect(t).Receiver("q", Browsing).ExpectOnly(fresh)
		})
	}
}
