package broker_test

import (
	"fmt"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
)

// creditNow returns the credit of a new sender at handle 0.
func (p *peer) creditNow() (n uint32) {
	p.t.Helper()
	p.send(&amqp.Flow{IncomingWindow: 9, OutgoingWindow: 9, Handle: amqp.Some[uint32](0), Echo: true})
	p.flow(func(f *amqp.Flow) bool { n = f.LinkCredit.V; return f.Handle.Set })
	return n
}

// sendersWithCredit attaches n senders to q, each of which must get credit at once.
func sendersWithCredit(t *testing.T, addr string, n int) (list []*peer) {
	t.Helper()
	for i := range n {
		p := open(t, addr)
		p.sender(0, "q")
		if p.creditNow() == 0 {
			t.Fatalf("sender %d has no credit at an empty queue", i)
		}
		list = append(list, p)
	}
	return list
}

// sendUnanswered sends a sender's first message, and fails if the broker gives it an outcome at once.
func (p *peer) sendUnanswered(settled bool, payload []byte) {
	p.t.Helper()
	p.transfer(&amqp.Transfer{DeliveryID: amqp.Some[uint32](0), DeliveryTag: []byte{0}, Settled: amqp.Some(settled)}, payload)
	p.receiver(1, from("q")) // the answer must be the next frame that is not a flow
}

func TestIdleSendersDoNotBlockAnother(t *testing.T) {
	for _, most := range []int64{1, 10, 1000} {
		_, addr := start(t, broker.Options{}, queue.Definition{Name: "q", MaxCount: most})
		last := sendersWithCredit(t, addr, 30)[29]
		last.put(0, 0, nil, message("m"))
		if got, least := last.creditNow(), uint32(min(most-1, 100)); got < least {
			t.Errorf("maxCount %d: the only active sender has %d credits, want at least %d", most, got, least)
		}
	}
}

func TestMessagesWithinCreditWaitForSpaceInOrder(t *testing.T) {
	b, addr := start(t, broker.Options{Dir: t.TempDir()}, queue.Definition{Name: "q", Durable: true, MaxCount: 1})
	senders := sendersWithCredit(t, addr, 4)
	senders[0].put(0, 0, nil, durableMessage("m0"))
	senders[1].sendUnanswered(false, durableMessage("m1"))
	senders[2].sendUnanswered(true, durableMessage("m2"))
	senders[2].send(&amqp.Close{})
	senders[3].sendUnanswered(false, durableMessage("m3"))
	if d := senders[0].put(0, 1, nil, durableMessage("without credit")); string(d.State) == string(amqp.StateAccepted) {
		t.Error("a message without credit was accepted")
	}
	c := open(t, addr)
	c.receiver(0, from("q"))
	c.send(credit(0, 0, 10))
	for i := range 4 {
		tr, payload := wantPayload[*amqp.Transfer](c)
		if body, _ := text(t, payload); body != fmt.Sprint("m", i) || depth(b, "q") != 1 {
			t.Fatalf("message %d is %v at depth %d", i, body, depth(b, "q"))
		}
		c.settle(tr, amqp.StateAccepted)
	}
	for _, p := range []*peer{senders[1], senders[3]} {
		if d := want[*amqp.Disposition](p); string(d.State) != string(amqp.StateAccepted) {
			t.Errorf("a parked message has the outcome %x", d.State)
		}
	}
}

func TestParkedMessagesAreBoundedAndEndWithTheQueue(t *testing.T) {
	b, addr := start(t, broker.Options{PeerMemory: 100_000}, queue.Definition{Name: "q", MaxCount: 1})
	senders := sendersWithCredit(t, addr, 3)
	large := message(strings.Repeat("x", 50_000))
	rejected := func(d *amqp.Disposition, condition amqp.Symbol) {
		t.Helper()
		if e, err := amqp.DecodeRejected(d.State); err != nil || e.Condition != condition {
			t.Errorf("outcome %v, %v, want %s", e, err, condition)
		}
	}
	senders[0].put(0, 0, nil, large)
	senders[1].sendUnanswered(false, large)
	rejected(senders[2].put(0, 0, nil, large), amqp.ErrCondResourceLimitExceeded)
	mustSucceed(t, b.Delete("q", false, false))
	rejected(want[*amqp.Disposition](senders[1]), amqp.ErrCondResourceDeleted)
}

func TestTransactionalSendWithinCreditIsCheckedAtCommit(t *testing.T) {
	b, addr := start(t, broker.Options{}, queue.Definition{Name: "q", MaxCount: 1})
	senders := sendersWithCredit(t, addr, 2)
	p := senders[1]
	p.coordinator(1)
	txn := p.declare(1, 0)
	senders[0].put(0, 0, nil, message("fills the queue"))
	p.put(0, 1, txnState(txn, nil), message("posted"))
	b.Purge("q", 0)
	if d := p.put(1, 2, nil, discharge(txn, false)); string(d.State) != string(amqp.StateAccepted) || depth(b, "q") != 1 {
		t.Errorf("the commit has the outcome %x at depth %d", d.State, depth(b, "q"))
	}
}

func TestLongMessageKeepsItsCreditWhileTheQueueFills(t *testing.T) {
	b, addr := start(t, broker.Options{}, queue.Definition{Name: "q", MaxCount: 1})
	senders := sendersWithCredit(t, addr, 2)
	p, payload := senders[1], message("in two frames")
	p.transfer(&amqp.Transfer{DeliveryID: amqp.Some[uint32](0), DeliveryTag: []byte{0}, More: true}, payload[:5])
	senders[0].put(0, 0, nil, message("fills the queue"))
	p.send(credit(0, 1, 0))
	p.sendUnanswered(false, payload[5:])
	b.Purge("q", 0)
	if d := want[*amqp.Disposition](p); string(d.State) != string(amqp.StateAccepted) {
		t.Errorf("the outcome is %x", d.State)
	}
}

func TestAnonymousSenderWaitsForSpace(t *testing.T) {
	b, addr := start(t, broker.Options{PeerMemory: 100_000}, queue.Definition{Name: "q", MaxCount: 1, FlowStopCount: 1})
	large := (&amqp.Message{Properties: &amqp.Properties{To: amqp.Some("q")}, Body: strings.Repeat("x", 50_000)}).Append(nil)
	p, other := open(t, addr), open(t, addr)
	p.sender(0, "")
	other.sender(0, "")
	other.put(0, 0, nil, large)
	p.sendUnanswered(false, large)
	if e, err := amqp.DecodeRejected(other.put(0, 1, nil, large).State); err != nil || !strings.Contains(e.Description, "maxMemory") {
		t.Errorf("a message beyond the memory limit has the outcome %v, %v, want a rejection that names maxMemory", e, err)
	}
	b.Purge("q", 1)
	if d := want[*amqp.Disposition](p); string(d.State) != string(amqp.StateAccepted) || depth(b, "q") != 1 {
		t.Errorf("the waiting message has the outcome %x at depth %d, want accepted at depth 1", d.State, depth(b, "q"))
	}
}
