package router

import (
	"testing"
	"testing/synctest"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
)

// However long an outage was, a link gives the creator of its temporary queue time to create it again (QUEUE 8.3).
func TestLinkWaitsForATemporaryQueueAfterAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, nil)
		broker := embeddedBroker(g)
		owner := g.peer(nil)
		client := owner.receiver(owner.ownQueue("x"), 1)
		refuse := func(condition amqp.Symbol, d time.Duration) {
			broker.onAttach = func(e *end) {
				e.l.Attach(&amqp.Attach{})
				e.l.Detach(true, &amqp.Error{Condition: condition})
			}
			for end := time.Now().Add(d); time.Now().Before(end); g.run() {
				time.Sleep(10 * time.Millisecond)
			}
		}

		broker.routerLinks[0].l.Detach(true, &amqp.Error{Condition: queuelink.Unavailable})
		refuse(queuelink.Unavailable, 10*time.Second)
		refuse(amqp.ErrCondNotFound, timing.RetryPatience)
		if client.detach != nil {
			t.Fatalf("the link was detached early: %v", client.detach.Error)
		}
		refuse(amqp.ErrCondNotFound, 2*timing.BrokerRetry.Max)
		if client.detach == nil || client.detach.Error.Condition != amqp.ErrCondNotFound {
			t.Errorf("the link to a queue that is gone has the detach %+v, want %s", client.detach, amqp.ErrCondNotFound)
		}
	})
}

// The client has created the queue, whose broker link is lost before the client attaches its receiver.
func TestCreatorsRouterRefusesNoLinkToALostTemporaryQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, nil)
		broker := embeddedBroker(g)
		client := g.peer(nil)
		temporary := &amqp.Target{Dynamic: true, Capabilities: amqp.AppendValue(nil, []amqp.Symbol{queuelink.TemporaryQueue})}
		creator := client.attach(amqp.RoleSender, amqp.Attach{Source: &amqp.Source{}, Target: temporary})
		g.run()

		broker.routerLinks[0].l.Detach(true, &amqp.Error{Condition: queuelink.Unavailable})
		broker.onAttach = func(e *end) {
			e.l.Attach(&amqp.Attach{})
			e.l.Detach(true, &amqp.Error{Condition: amqp.ErrCondNotFound})
		}
		g.run()
		receiver := client.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Address: creator.answer.Target.Address}, Target: &amqp.Target{}})
		g.run()
		if receiver.answer == nil || receiver.detach != nil {
			t.Errorf("the receiver has the answer %v and the detach %+v, want it attached", receiver.answer, receiver.detach)
		}

		creator.close()
		late := client.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Address: creator.answer.Target.Address}, Target: &amqp.Target{}})
		g.run()
		if late.detach == nil {
			t.Error("a receiver was attached after the creator had left")
		}
	})
}
