package resumption

import (
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// No consumer claims the message at the new site, so only the old site can tell that it was delivered.
func TestSwitchoverMarksDeliveredMessages(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(SitePair, *Session, *Delivery){
		"settled in an open transaction": func(_ SitePair, s *Session, d *Delivery) { s.Controller().Declare().Acknowledge(d) },
		"unsettled in an open transaction": func(_ SitePair, s *Session, d *Delivery) {
			d.Update(s.Controller().Declare().State(amqp.StateAccepted))
		},
		"returned after the loss of its consumer": func(p SitePair, _ *Session, _ *Delivery) {
			p.Hub.Process.Kill()
			Start(p.Hub)
			p.Hub.AwaitOnline(p.First, p.Second)
		},
	} {
		Simulated(t, name, func(t *Simulation) {
			p := StartSitePair(t, nil, nil)
			s := p.Hub.Connect(t)
			s.Sender(Named, "orders").Put(Durable("delivered"), Durable("waiting"))
			prepare(p, s, s.Receiver("orders").Fetch("delivered"))
			p.Second.AwaitReplica("orders", 2)
			p.Second.PromoteAll(false)
			time.Sleep(10 * time.Second) // until the handover and the wait for claims have ended
			got := p.Second.Connect(t).Receiver("orders").ExpectOnly("delivered", "waiting")
			ExpectDeliveryCount(got[0], 1)
			ExpectDeliveryCount(got[1], 0)
		})
	}
}

func TestSwitchoverKeepsTheDelayOfAMarkedMessage(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p := StartSitePair(t, nil, nil)
		delayed := Durable("delayed")
		delayed.MessageAnnotations = amqp.Map{{Key: amqp.Symbol("x-opt-delivery-delay"), Value: time.Hour.Milliseconds()}}
		p.Hub.Connect(t).Sender(Named, "orders").Put(delayed, Durable("due"))
		p.Second.AwaitReplica("orders", 2)
		p.Second.PromoteAll(true) // marks both
		p.First.AwaitReplica("orders", 2)
		p.First.PromoteAll(false)
		ExpectDeliveryCount(p.Hub.Connect(t).Receiver("orders").ExpectOnly("due")[0], 1)
	})
}

// The broker has answered all the messages that it has enqueued before it reports the deletion, so no other is in doubt.
func TestSendThatCrossesTheDeletionOfATemporaryQueueIsRefused(t *testing.T) {
	t.Parallel()
	for _, kind := range SenderKinds {
		t.Run(string(kind), func(t *testing.T) {
			Simulate(t, 50*time.Millisecond, func(t *Simulation) {
				host, access := StartHostAndAccess(t, nil)
				creator := host.Connect(t).RequestTemporary("temporary-queue")
				creator.ExpectAttached()
				producer := access.Connect(t).Sender(kind, creator.Answer.Target.Address.V)
				producer.Put(Text("early"))
				// A hop takes up to twice its latency, behind an earlier segment.
				t.Cleanup(t.Network.Delay(simnet.Between(host.ID, access.ID), 100*time.Millisecond))
				creator.SendDetach()
				if got := producer.Send(Text("late")).Outcome(); !got.RejectedWith(amqp.ErrCondNotFound) {
					t.Errorf("outcome %v, want rejected with %s", got, amqp.ErrCondNotFound)
				}
			})
		})
	}
}

// The subscriber is cut off during the first switchover. What it has left at that site must not follow the later messages.
func TestSwitchoverEndsTheSubscriptionOfAnAbsentClient(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		first := Interior(t, "A", ReplicatedSection("topic", "news"))
		second := Interior(t, "B").Join(first)
		access := Interior(t, "X").Join(first, second)
		FormSites(first, second)
		Start(first, second, access)
		access.AwaitOnline(first, second)
		second.Agent(t).Await("topic", "news", nil)
		r := access.Connect(t).Receiver("news", Subscriber)
		first.Publish("news", "old")
		heal := t.CutOff(access)
		first.Agent(t).AwaitSubscriptions("news", Attributes{"consumerCount": 0})
		second.PromoteAll(false)
		heal()
		second.Agent(t).Await("topic", "news", Attributes{"subscriptionCount": 1})
		second.Publish("news", "second")
		Accept(r.Fetch("second"))
		first.PromoteAll(false)
		first.Publish("news", "third")
		r.Fetch("third")
	})
}
