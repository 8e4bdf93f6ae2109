package broker_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
)

const hourMillis = 3_600_000

func annotatedMessage(body, key string, value any) []byte {
	return (&amqp.Message{Header: &amqp.Header{Durable: true}, MessageAnnotations: amqp.Map{{Key: amqp.Symbol(key), Value: value}}, Body: body}).Append(nil)
}

// groupedMessages returns durable messages whose group-id is the first letter of their body.
func groupedMessages(bodies ...string) (payloads [][]byte) {
	for _, body := range bodies {
		payloads = append(payloads, (&amqp.Message{Header: &amqp.Header{Durable: true}, Properties: &amqp.Properties{GroupID: amqp.Some(body[:1])}, Body: body}).Append(nil))
	}
	return payloads
}

// consumerWith attaches a consumer to q and grants credit.
func consumerWith(t *testing.T, addr string, n uint32) *peer {
	t.Helper()
	p := open(t, addr)
	p.receiver(0, from("q"))
	p.send(credit(0, 0, n))
	return p
}

func (p *peer) expectNext(wanted ...string) {
	p.t.Helper()
	if got := p.nextMessages(len(wanted)); !slices.Equal(got, wanted) {
		p.t.Fatalf("received %v, want %v", got, wanted)
	}
}

// expectDrained drains one credit of a consumer that has received count messages, and fails if that brings a message.
func (p *peer) expectDrained(count uint32) {
	p.t.Helper()
	f := credit(0, count, 1)
	f.Drain = true
	p.send(f)
	for f = want[*amqp.Flow](p); !f.Handle.Set || f.LinkCredit.V > 0; {
		f = want[*amqp.Flow](p)
	}
}

func (p *peer) settleID(id uint32, state amqp.Raw) {
	p.send(&amqp.Disposition{Role: amqp.RoleReceiver, First: id, Settled: true, State: state})
}

func awaitScheduled(t *testing.T, b *broker.Broker, name string, n int64) {
	t.Helper()
	until(t, "the delayed messages", func() bool { q, _ := b.Queue(name); return q.Scheduled == n })
}

func TestDelayedMessagesWaitAcrossARestart(t *testing.T) {
	o := broker.Options{Dir: t.TempDir(), Memory: 1}
	b, addr := start(t, o, queue.Definition{Name: "q", Durable: true}, queue.Definition{Name: "other", Durable: true})
	now := time.Now().UnixMilli()
	enqueueAll(t, addr, "q",
		annotatedMessage("later", "x-opt-delivery-time", amqp.Timestamp(now+hourMillis)), annotatedMessage("later", "x-opt-delivery-time", now+hourMillis),
		annotatedMessage("later", "x-opt-delivery-delay", uint32(hourMillis)), annotatedMessage("later", "x-opt-delivery-delay", 1e30),
		annotatedMessage("overdue", "x-opt-delivery-time", int64(1)), annotatedMessage("soon", "x-opt-delivery-delay", int32(50)))
	mustSucceed(t, b.Close())
	b, addr = start(t, o)
	p := consumerWith(t, addr, 2)
	p.expectNext("overdue/0", "soon/0")
	if passed := time.Now().UnixMilli() - now; passed < 50 {
		t.Errorf("a message with a delay of 50 ms arrived after %d ms", passed)
	}
	p.expectDrained(2)
	if n, err := b.MoveSelected("", "q", "other", broker.Selection{}, 3); n != 3 || err != nil {
		t.Errorf("moved %d delayed messages, %v", n, err)
	}
	awaitScheduled(t, b, "other", 3)
	if n, err := b.Purge("q", 0); n != 1 || err != nil {
		t.Errorf("purged %d delayed messages, %v", n, err)
	}
	awaitScheduled(t, b, "q", 0)
}

func TestInvalidDelayIsRejected(t *testing.T) {
	_, addr := start(t, broker.Options{}, queue.Definition{Name: "q"})
	p := open(t, addr)
	p.sender(0, "q")
	e, _ := amqp.DecodeRejected(p.put(0, 0, nil, annotatedMessage("m", "x-opt-delivery-delay", "soon")).State)
	if e == nil || e.Condition != amqp.ErrCondInvalidField || !strings.Contains(e.Description, "x-opt-delivery-delay") {
		t.Errorf("got %v, want invalid-field for the annotation", e)
	}
}

func TestMessageExpiresDuringItsDelay(t *testing.T) {
	b, addr := start(t, broker.Options{}, queue.Definition{Name: "q", ExpiryAddress: "dead"}, queue.Definition{Name: "dead"})
	enqueueAll(t, addr, "q", (&amqp.Message{Header: &amqp.Header{TTL: amqp.Some[uint32](20)},
		MessageAnnotations: amqp.Map{{Key: amqp.Symbol("x-opt-delivery-delay"), Value: int64(hourMillis)}}, Body: "m"}).Append(nil))
	expectMessages(t, addr, "dead", "m/0")
	awaitScheduled(t, b, "q", 0)
}

func TestRedeliveryBacksOff(t *testing.T) {
	b, addr := start(t, broker.Options{}, queue.Definition{Name: "q", Backoff: queue.Backoff{Delay: 10, Multiplier: hourMillis, Max: hourMillis}})
	enqueueAll(t, addr, "q", message("m"))
	p := consumerWith(t, addr, 10)
	p.expectNext("m/0")
	p.settleID(0, modifiedFailed)
	_, payload := wantPayload[*amqp.Transfer](p)
	if m, err := amqp.DecodeMessage(payload); err != nil || m.Header.DeliveryCount != 1 || m.MessageAnnotations != nil {
		t.Errorf("received %+v, %v, want a delivery count of 1 and no annotations", m, err)
	}
	p.settleID(1, amqp.StateReleased)
	p.expectNext("m/1")
	before := time.Now().UnixMilli()
	p.settleID(2, modifiedFailed)
	enqueueAll(t, addr, "q", message("next"))
	p.expectNext("next/0")
	awaitScheduled(t, b, "q", 1)
	list, err := b.FirstMessages("q", 0, 1)
	if err != nil || len(list) != 1 || list[0].Due() < before+hourMillis || list[0].Due() > time.Now().UnixMilli()+hourMillis {
		t.Errorf("the queue has %+v, %v, want a message that is due in an hour", list, err)
	}
}

func TestGroupStaysWithItsConsumerUntilThatLeaves(t *testing.T) {
	b, addr := start(t, broker.Options{Dir: t.TempDir(), Memory: 1}, queue.Definition{Name: "q", Durable: true})
	enqueueAll(t, addr, "q", groupedMessages("a1", "a2", "b1", "a3", "b2")...)
	first := consumerWith(t, addr, 2)
	first.expectNext("a1/0", "a2/0")
	second := consumerWith(t, addr, 10)
	second.expectNext("b1/0", "b2/0")
	if q, _ := b.Queue("q"); q.Groups != 2 {
		t.Errorf("%d groups are assigned, want 2", q.Groups)
	}
	first.settleID(0, amqp.StateAccepted)
	first.roundTrip()
	first.nc.Close()
	second.expectNext("a2/1", "a3/0")
}

func TestGroupWaitsForATransactionOfItsFormerConsumer(t *testing.T) {
	for _, single := range []bool{false, true} {
		_, addr := start(t, broker.Options{}, queue.Definition{Name: "q", SingleActiveConsumer: single})
		enqueueAll(t, addr, "q", groupedMessages("a1", "a2")...)
		first := consumerWith(t, addr, 1)
		first.expectNext("a1/0")
		first.coordinator(1)
		txn := first.declare(1, 0)
		first.settleID(0, txnState(txn, amqp.StateAccepted))
		first.send(&amqp.Detach{Closed: true})
		want[*amqp.Detach](first)
		second := consumerWith(t, addr, 0)
		second.expectDrained(0)
		first.put(1, 1, nil, discharge(txn, true))
		second.send(credit(0, 1, 2))
		second.expectNext("a1/1", "a2/0")
	}
}

func TestGroupWaitsForARedeliveryAcrossARestart(t *testing.T) {
	o := broker.Options{Dir: t.TempDir(), Memory: 1}
	b, addr := start(t, o, queue.Definition{Name: "q", Durable: true, Backoff: queue.Backoff{Delay: hourMillis}})
	enqueueAll(t, addr, "q", groupedMessages("a1", "a2", "b1")...)
	p := consumerWith(t, addr, 1)
	p.expectNext("a1/0")
	p.settleID(0, modifiedFailed)
	awaitScheduled(t, b, "q", 1)
	p.nc.Close()
	mustSucceed(t, b.Close())
	b, addr = start(t, o)
	p = consumerWith(t, addr, 2)
	p.expectNext("b1/0")
	_, err := b.Purge("q", 1)
	mustSucceed(t, err)
	p.expectNext("a2/0")
}

func TestSingleActiveConsumer(t *testing.T) {
	b, addr := start(t, broker.Options{}, queue.Definition{Name: "q", SingleActiveConsumer: true})
	enqueueAll(t, addr, "q", message("1"), message("2"), message("3"))
	active := consumerWith(t, addr, 1)
	active.expectNext("1/0")
	second := consumerWith(t, addr, 0)
	second.expectDrained(0)
	second.send(credit(0, 1, 2))
	active.send(&amqp.Close{})
	second.expectNext("1/0", "2/0")
	third := consumerWith(t, addr, 0)
	third.expectDrained(0)
	third.send(credit(0, 1, 1))
	mustSucceed(t, b.UpdateFor("", queue.Definition{Name: "q"}))
	third.expectNext("3/0")
}

func TestDurableQueueStoresMessagesWithoutTheFlag(t *testing.T) {
	o := broker.Options{Dir: t.TempDir()}
	b, addr := start(t, o, queue.Definition{Name: "q", Durable: true})
	p := open(t, addr)
	p.sender(0, "q")
	p.put(0, 0, nil, message("plain"))
	p.coordinator(1)
	txn := p.declare(1, 1)
	p.put(0, 2, txnState(txn, nil), message("committed"))
	p.put(1, 3, nil, discharge(txn, false))
	p.nc.Close()
	mustSucceed(t, b.Close())
	_, addr = start(t, o)
	expectMessages(t, addr, "q", "plain/0", "committed/0")
}
