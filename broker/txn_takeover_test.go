package broker_test

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

func TestTakeoverLeavesTheAcknowledgementsOfAWaitingCommit(t *testing.T) {
	b, r := startWithTopic(t, "", broker.Limits{}, queue.Topic{})
	mustSucceed(t, b.Declare(queue.Definition{Name: "in", Waypoint: true, Topic: queue.Topic{Enabled: true}}))
	r.consume("u", "news", "s", slowSelector)
	subscribe := func(ago time.Duration) uint32 {
		r.handles++
		r.send(&amqp.Attach{
			Name: fmt.Sprint(r.handles), Handle: r.handles, Role: amqp.RoleReceiver, DesiredCapabilities: queuelink.ResumeCapabilities,
			Source: &amqp.Source{Address: brokerLinkTo("in"), Durable: amqp.Some[uint32](2)}, Target: &amqp.Target{},
			Properties: queuelink.Subscriber{Since: time.Now().Add(-ago).UnixNano()}.AddTo(queuelink.TopicClient{Container: "app", Name: "s"}.Properties("publisher")),
		})
		return r.handles
	}
	earlier := subscribe(time.Minute)
	want[*amqp.Attach](r.peer)
	r.wantAccepted(r.post(amqp.Transfer{Handle: r.link("other", "in")}, durableMessage("input")))
	r.send(credit(earlier, 0, 1))
	taken := want[*amqp.Transfer](r.peer)

	l, x, release := r.link("publisher", "news"), r.newTxn(), holdTurns(t, b)
	x.publish(l, costlyMessage("output"))
	r.send(&amqp.Disposition{Role: amqp.RoleReceiver, First: taken.DeliveryID.V, Settled: true, State: queuelink.State(x.id, amqp.StateAccepted)})
	x.commit(2)
	subscribe(0)
	want[*amqp.Detach](r.peer)
	want[*amqp.Attach](r.peer)
	release()
	x.wantCommitted()
	wantStored(t, b, "news/$sub/u/s", "output")
	wantStored(t, b, "in/$sub/app/s")
}
