package queues

import (
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/tests/internal/simnet"
)

// No consumer claims the message at the new site, so only the old site can tell that it was delivered.
func TestSwitchoverMarksDeliveredMessages(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(sitePair, *session, *delivery){
		"settled in an open transaction": func(_ sitePair, s *session, d *delivery) { s.controller().declare().acknowledge(d) },
		"unsettled in an open transaction": func(_ sitePair, s *session, d *delivery) {
			d.update(s.controller().declare().state(amqp.StateAccepted))
		},
		"returned after the loss of its consumer": func(p sitePair, _ *session, _ *delivery) {
			p.hub.process.Kill()
			start(p.hub)
			p.hub.awaitOnline(p.first, p.second)
		},
	} {
		simulated(t, name, func(t *simulation) {
			p := startSitePair(t, nil, nil)
			s := p.hub.connect(t)
			s.sender(named, "orders").put(durable("delivered"), durable("waiting"))
			prepare(p, s, s.receiver("orders").fetch("delivered"))
			p.second.awaitReplica("orders", 2)
			p.second.promoteAll(false)
			time.Sleep(10 * time.Second) // until the handover and the wait for claims have ended
			got := p.second.connect(t).receiver("orders").expectOnly("delivered", "waiting")
			expectDeliveryCount(got[0], 1)
			expectDeliveryCount(got[1], 0)
		})
	}
}

func TestSwitchoverKeepsTheDelayOfAMarkedMessage(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p := startSitePair(t, nil, nil)
		delayed := durable("delayed")
		delayed.MessageAnnotations = amqp.Map{{Key: amqp.Symbol("x-opt-delivery-delay"), Value: time.Hour.Milliseconds()}}
		p.hub.connect(t).sender(named, "orders").put(delayed, durable("due"))
		p.second.awaitReplica("orders", 2)
		p.second.promoteAll(true) // marks both
		p.first.awaitReplica("orders", 2)
		p.first.promoteAll(false)
		expectDeliveryCount(p.hub.connect(t).receiver("orders").expectOnly("due")[0], 1)
	})
}

// The broker has answered all the messages that it has enqueued before it reports the deletion, so no other is in doubt.
func TestSendThatCrossesTheDeletionOfATemporaryQueueIsRefused(t *testing.T) {
	t.Parallel()
	for _, kind := range senderKinds {
		t.Run(string(kind), func(t *testing.T) {
			simulate(t, 50*time.Millisecond, func(t *simulation) {
				host, access := startHostAndAccess(t, nil)
				creator := host.connect(t).requestTemporary("temporary-queue")
				creator.expectAttached()
				producer := access.connect(t).sender(kind, creator.answer.Target.Address.V)
				producer.put(text("early"))
				// A hop takes up to twice its latency, behind an earlier segment.
				t.Cleanup(t.network.Delay(simnet.Between(host.id, access.id), 100*time.Millisecond))
				creator.sendDetach()
				if got := producer.send(text("late")).outcome(); !got.rejectedWith(amqp.ErrCondNotFound) {
					t.Errorf("outcome %v, want rejected with %s", got, amqp.ErrCondNotFound)
				}
			})
		})
	}
}

// The subscriber is cut off during the first switchover. What it has left at that site must not follow the later messages.
func TestSwitchoverEndsTheSubscriptionOfAnAbsentClient(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		first := interior(t, "A", replicatedSection("topic", "news"))
		second := interior(t, "B").join(first)
		access := interior(t, "X").join(first, second)
		formSites(first, second)
		start(first, second, access)
		access.awaitOnline(first, second)
		second.agent(t).await("topic", "news", nil)
		r := access.connect(t).receiver("news", subscriber)
		first.publish("news", "old")
		heal := t.cutOff(access)
		first.agent(t).awaitSubscriptions("news", attributes{"consumerCount": 0})
		second.promoteAll(false)
		heal()
		second.agent(t).await("topic", "news", attributes{"subscriptionCount": 1})
		second.publish("news", "second")
		accept(r.fetch("second"))
		first.promoteAll(false)
		first.publish("news", "third")
		r.fetch("third")
	})
}
