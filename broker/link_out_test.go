package broker_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
)

// excessLimit is how far the unsettled deliveries of a consumer may exceed its queue's depth in these tests.
const excessLimit = 3

// A keySender sends numbered messages with the same last-value key to the queue q.
type keySender struct {
	*peer
	sent   uint32
	pauses atomic.Int32 // that the broker has logged
}

func startKeySender(t *testing.T, d queue.Definition) (*broker.Broker, string, *keySender) {
	t.Helper()
	d.Name = "q"
	f := &keySender{}
	b, addr := start(t, broker.Options{Logf: func(format string, _ ...any) {
		if strings.Contains(format, "until it settles") {
			f.pauses.Add(1)
		}
	}}, d)
	b.LimitExcessUnsettled(excessLimit)
	f.peer = open(t, addr)
	f.sender(0, "q")
	return b, addr, f
}

// publish sends a message, and returns it in the form of nextMessages.
func (f *keySender) publish() string {
	f.t.Helper()
	body := fmt.Sprint("m", f.sent)
	m := &amqp.Message{ApplicationProperties: amqp.Map{{Key: "k", Value: "same"}}, Body: body}
	if d := f.put(0, f.sent, nil, m.Append(nil)); string(d.State) != string(amqp.StateAccepted) {
		f.t.Fatalf("message %s has the outcome %x", body, d.State)
	}
	f.sent++
	return body + "/0"
}

// expectNothing fails if a message is in flight to the consumer.
func (p *peer) expectNothing() {
	p.t.Helper()
	p.send(&amqp.Flow{IncomingWindow: 1000, OutgoingWindow: 1000, Echo: true})
	for want[*amqp.Flow](p).Handle.Set {
	}
}

// A consumer that holds too many deliveries of messages that have left the queue is paused, and continues when it settles one.
func TestUnsettledDeliveriesOfRemovedMessagesAreBounded(t *testing.T) {
	for name, c := range map[string]struct {
		queue  queue.Definition
		browse bool
	}{
		"replaced":                {queue: queue.Definition{LastValueKey: "k"}},
		"dropped by a ring":       {queue: queue.Definition{Ring: true, MaxCount: 1}},
		"purged behind a browser": {browse: true},
	} {
		t.Run(name, func(t *testing.T) {
			b, addr, f := startKeySender(t, c.queue)
			consumer, source := open(t, addr), from("q")
			if c.browse {
				source.DistributionMode = "copy"
			}
			consumer.receiver(0, source)
			consumer.send(credit(0, 0, 100))
			replace := func() string {
				if c.browse {
					_, err := b.Purge("q", 0)
					mustSucceed(t, err)
				}
				return f.publish()
			}
			for range excessLimit + 1 {
				consumer.expectNext(replace())
			}
			replace()
			latest := replace()
			consumer.expectNothing()
			consumer.settleID(0, amqp.StateAccepted)
			consumer.expectNext(latest)
			replace()
			consumer.expectDrained(excessLimit + 2)
			if logged := f.pauses.Load(); logged != 1 {
				t.Errorf("the pauses were logged %d times, want once", logged)
			}
		})
	}
}

// The other consumers get the messages while one is paused for its unsettled deliveries.
func TestConsumerThatMustSettleBlocksNoOther(t *testing.T) {
	_, addr, f := startKeySender(t, queue.Definition{LastValueKey: "k"})
	holder := consumerWith(t, addr, 100)
	for range excessLimit + 1 {
		holder.expectNext(f.publish())
	}
	other := consumerWith(t, addr, 100)
	other.roundTrip()
	for id := range uint32(5) {
		other.expectNext(f.publish())
		other.settleID(id, amqp.StateAccepted)
	}
	holder.expectNothing()
}

// The limit on unsettled deliveries does not apply to messages that are in the queue, or are acknowledged in a transaction.
func TestLargeBatchesAreNotPaused(t *testing.T) {
	t.Run("the messages are in the queue", func(t *testing.T) {
		_, addr, f := startKeySender(t, queue.Definition{})
		consumer := consumerWith(t, addr, 100)
		for range 5 * excessLimit {
			consumer.expectNext(f.publish())
		}
	})
	for _, settled := range []bool{false, true} {
		t.Run(fmt.Sprint("a transaction, settled: ", settled), func(t *testing.T) {
			_, addr, f := startKeySender(t, queue.Definition{LastValueKey: "k"})
			consumer := consumerWith(t, addr, 100)
			consumer.coordinator(1)
			accepted := txnState(consumer.declare(1, 0), amqp.Described{Descriptor: uint64(amqp.CodeAccepted), Value: amqp.List{}})
			for range excessLimit + 1 {
				consumer.expectNext(f.publish())
			}
			for id := range uint32(5 * excessLimit) {
				next := f.publish()
				consumer.send(&amqp.Disposition{Role: amqp.RoleReceiver, First: id, Settled: settled, State: accepted})
				consumer.expectNext(next)
			}
		})
	}
}
