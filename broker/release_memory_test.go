package broker_test

import (
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

func TestRecordsOfReleasesAreCharged(t *testing.T) {
	const count = 200
	b, r := startWithTopic(t, "", broker.Limits{}, queue.Topic{})
	mustSucceed(t, b.Declare(queue.Definition{Name: "jobs", Waypoint: true, MaxDeliveryAttempts: 3}))
	producer := r.link("u", "jobs")
	for range count {
		r.wantAccepted(r.post(amqp.Transfer{Handle: producer}, message("m")))
	}
	consumer := r.consume("u", "jobs", "", "")
	r.send(credit(consumer, 0, count))
	for range count {
		want[*amqp.Transfer](r.peer)
	}
	before := b.Usage().Memory
	r.send(&amqp.Disposition{Role: amqp.RoleReceiver, First: 1, Last: amqp.Some[uint32](count - 1), Settled: true, State: queuelink.StateClientReleased})
	until(t, "a charge for the releases", func() bool { return b.Usage().Memory >= before+16*count })
	r.send(credit(consumer, count, 0))
	until(t, "the refund", func() bool { return b.Usage().Memory == before })
}
