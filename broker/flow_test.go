package broker_test

import (
	"fmt"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
)

// Above the stop threshold, the senders' credit is revoked. They get new credit below the resume threshold. A sender that attaches
// in between gets none.
func TestFlowStopRevokesCredit(t *testing.T) {
	t.Parallel()
	b, addr := start(t, broker.Options{LinkCapacity: 8}, queue.Definition{Name: "q", FlowStopCount: 4, FlowResumeCount: 2})
	p := open(t, addr)
	p.sender(0, "q")
	p.flow(func(f *amqp.Flow) bool { return f.LinkCredit.V == 8 })
	for i := range uint32(5) {
		p.transfer(&amqp.Transfer{DeliveryID: amqp.Some(i), DeliveryTag: []byte{byte(i)}}, message("m"))
	}
	p.flow(func(f *amqp.Flow) bool { return f.Handle.Set && f.LinkCredit.V == 0 && f.Echo })
	if q, _ := b.Queue("q"); !q.FlowStopped || q.FlowStoppedCount != 1 || q.StoppedSince == 0 {
		t.Errorf("queue %+v", q)
	}
	late := open(t, addr)
	late.sender(0, "q")
	late.send(&amqp.Flow{IncomingWindow: 9, OutgoingWindow: 9, Handle: amqp.Some[uint32](0), DeliveryCount: amqp.Some[uint32](0), LinkCredit: amqp.Some[uint32](0), Echo: true})
	late.flow(func(f *amqp.Flow) bool {
		if f.LinkCredit.V != 0 {
			t.Errorf("credit %d of a queue that is stopped", f.LinkCredit.V)
		}
		return f.Handle.Set
	})
	if n, err := b.Purge("q", 3); n != 3 || err != nil {
		t.Errorf("purged %d, %v", n, err)
	}
	if q, _ := b.Queue("q"); q.FlowStopped != (q.Count >= 2) {
		t.Errorf("queue %+v", q.Stats)
	}
	b.Purge("q", 1)
	p.flow(func(f *amqp.Flow) bool { return f.Handle.Set && f.LinkCredit.V > 0 })
	late.flow(func(f *amqp.Flow) bool { return f.Handle.Set && f.LinkCredit.V > 0 })
}

// An anonymous sender's credit does not depend on one queue, so it is paused by delaying its outcomes until flow resumes.
func TestAnonymousSenderWaitsForItsAccept(t *testing.T) {
	b, addr := start(t, broker.Options{}, queue.Definition{Name: "q", FlowStopCount: 1, FlowResumeCount: 1, MaxCount: 3},
		queue.Definition{Name: "other"}, queue.Definition{Name: "small", MaxSize: 1})
	p := open(t, addr)
	p.sender(0, "")
	to := func(name string) []byte {
		return (&amqp.Message{Properties: &amqp.Properties{To: amqp.Some(name)}, Body: "m"}).Append(nil)
	}
	p.put(0, 0, nil, to("q"))
	p.transfer(&amqp.Transfer{DeliveryID: amqp.Some[uint32](1), DeliveryTag: []byte{1}}, to("q"))
	p.transfer(&amqp.Transfer{DeliveryID: amqp.Some[uint32](2), DeliveryTag: []byte{2}}, to("q"))
	p.transfer(&amqp.Transfer{DeliveryID: amqp.Some[uint32](3), DeliveryTag: []byte{3}}, to("q")) // it finds the queue at maxCount
	if d := p.put(0, 4, nil, to("small")); d.First != 4 {
		t.Errorf("delivery %d answered first", d.First)
	} else if e, err := amqp.DecodeRejected(d.State); err != nil || e.Condition != amqp.ErrCondResourceLimitExceeded || e.Info == nil {
		t.Errorf("outcome %v, %v", e, err)
	}
	if d := p.put(0, 5, nil, to("other")); d.First != 5 {
		t.Errorf("delivery %d answered first", d.First)
	}
	d := p.put(0, 6, nil, to("nowhere"))
	if e, err := amqp.DecodeRejected(d.State); err != nil || e.Condition != amqp.ErrCondNotFound {
		t.Errorf("outcome %v, %v", e, err)
	}
	b.Purge("q", 0)
	for next := uint32(1); next <= 3; {
		d := want[*amqp.Disposition](p)
		if d.First != next || !d.Settled || string(d.State) != string(amqp.StateAccepted) {
			t.Fatalf("%+v, want delivery %d accepted", d, next)
		}
		next = d.Last.Or(d.First) + 1
	}
}

// With flowMode completion, senders keep their credit and are paused by delayed outcomes.
func TestSendersAreStoppedByOutcomes(t *testing.T) {
	b, addr := start(t, broker.Options{LinkCapacity: 5}, queue.Definition{Name: "q", FlowStopCount: 2, FlowResumeCount: 1, ByOutcome: true})
	p := open(t, addr)
	p.sender(0, "q")
	for i := range uint32(7) {
		p.transfer(&amqp.Transfer{DeliveryID: amqp.Some(i), DeliveryTag: []byte{byte(i)}}, message("m"))
		if i < 2 {
			want[*amqp.Disposition](p)
		}
	}
	until(t, "all that there was credit for", func() bool { q, _ := b.Queue("q"); return q.Count == 7 })
	b.Purge("q", 0)
	for next := uint32(2); next < 7; {
		d := want[*amqp.Disposition](p)
		if d.First != next || string(d.State) != string(amqp.StateAccepted) {
			t.Fatalf("%+v, want delivery %d accepted", d, next)
		}
		next = d.Last.Or(d.First) + 1
	}
}

// The queue's limit policy selects the outcome that a sender gets from a full queue.
func TestOutcomeOfFullQueue(t *testing.T) {
	for refusal, want := range map[queue.Refusal]uint64{queue.Reject: amqp.CodeRejected, queue.Release: amqp.CodeReleased, queue.Modify: amqp.CodeModified} {
		b, addr := start(t, broker.Options{}, queue.Definition{Name: "q", MaxSize: 10, Refusal: refusal})
		p := open(t, addr)
		p.sender(0, "q")
		d := p.put(0, 0, nil, message("longer than ten bytes"))
		if code, _ := amqp.StateCode(d.State); uint64(code) != want {
			t.Errorf("limit policy %d gave the outcome %x", refusal, code)
		}
		if q, _ := b.Queue("q"); q.Refused != 1 || q.Count != 0 {
			t.Errorf("queue %+v", q.Stats)
		}
	}
}

// coordinator attaches a link to the transaction coordinator.
func (p *peer) coordinator(handle uint32) {
	p.t.Helper()
	p.send(&amqp.Attach{Name: "control", Handle: handle, Source: &amqp.Source{}, Coordinator: &amqp.Coordinator{}, InitialDeliveryCount: amqp.Some[uint32](0)})
	want[*amqp.Attach](p)
}

// declare begins a transaction over the coordinator link at that handle.
func (p *peer) declare(handle, id uint32) []byte {
	p.t.Helper()
	d := p.put(handle, id, nil, message(amqp.Described{Descriptor: uint64(amqp.CodeDeclare), Value: amqp.List{}}))
	v, _ := d.State.Value()
	state, _ := v.(amqp.Described)
	fields, _ := state.Value.(amqp.List)
	if state.Descriptor != uint64(amqp.CodeDeclared) || len(fields) != 1 {
		p.t.Fatalf("declare is answered with %v", v)
	}
	return fields[0].([]byte)
}

func discharge(txn []byte, fail bool) []byte {
	return message(amqp.Described{Descriptor: uint64(amqp.CodeDischarge), Value: amqp.List{txn, fail}})
}

func txnState(txn []byte, outcome any) amqp.Raw {
	return amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(amqp.CodeTransactionalState), Value: amqp.List{txn, outcome}})
}

// A transaction's sends and acknowledgements, across several queues, take effect when it commits. None takes effect if it rolls
// back or its link is lost.
func TestTransactions(t *testing.T) {
	for _, dir := range []string{"", "store"} {
		for _, settled := range []bool{false, true} {
			for _, how := range []string{"commit", "roll back", "link lost", "connection lost"} {
				t.Run(fmt.Sprint(dir, how, settled), func(t *testing.T) {
					o := broker.Options{}
					if dir != "" {
						o.Dir = t.TempDir()
					}
					b, addr := start(t, o, queue.Definition{Name: "in", Durable: true}, queue.Definition{Name: "out"})
					p := open(t, addr)
					p.sender(0, "in")
					p.put(0, 0, nil, (&amqp.Message{Header: &amqp.Header{Durable: true}, Body: "taken"}).Append(nil))
					p.coordinator(1)
					txn, other := p.declare(1, 1), p.declare(1, 2)
					p.sender(2, "out")
					p.put(2, 3, txnState(txn, nil), message("posted"))
					p.receiver(3, from("in"))
					p.send(credit(3, 0, 1))
					tr := want[*amqp.Transfer](p)
					p.send(&amqp.Disposition{Role: amqp.RoleReceiver, First: tr.DeliveryID.V, Settled: settled, State: txnState(txn, amqp.StateAccepted)})
					count := func(name string) int64 { q, _ := b.Queue(name); return q.Count }
					p.put(1, 4, nil, discharge(other, false)) // a round trip, so all earlier frames are processed
					if count("in") != 1 || count("out") != 0 || b.Info().Transactions != 1 {
						t.Fatalf("before the end: %d in, %d out, %d open", count("in"), count("out"), b.Info().Transactions)
					}
					wantIn, wantOut := int64(1), int64(0)
					switch how {
					case "commit":
						wantIn, wantOut = 0, 1
						p.transfer(&amqp.Transfer{Handle: 1, DeliveryID: amqp.Some[uint32](5), DeliveryTag: []byte{5}}, discharge(txn, false))
						want[*amqp.Disposition](p)
						if !settled {
							want[*amqp.Disposition](p)
						}
					case "roll back":
						p.put(1, 5, nil, discharge(txn, true))
					case "link lost":
						p.send(&amqp.Detach{Handle: 1, Closed: true})
						want[*amqp.Detach](p)
					case "connection lost":
						p.nc.Close()
					}
					until(t, "the end", func() bool { return b.Info().Transactions == 0 && count("in") == wantIn && count("out") == wantOut })
					if how != "commit" && (settled || how == "connection lost") {
						until(t, "the message to be back", func() bool { q, _ := b.Queue("in"); return q.Acquired == 0 })
					}
				})
			}
		}
	}
}

// Transaction errors are those of AMQP 1.0 part 4 §4.5.8, and the open transactions of a connection are limited.
func TestTransactionErrors(t *testing.T) {
	_, addr := start(t, broker.Options{}, queue.Definition{Name: "q", MaxCount: 1})
	p := open(t, addr)
	p.send(&amqp.Attach{Name: "control", Source: &amqp.Source{}, Coordinator: &amqp.Coordinator{}, InitialDeliveryCount: amqp.Some[uint32](0)})
	want[*amqp.Attach](p)
	p.sender(1, "q")
	refused := func(d *amqp.Disposition, want amqp.Symbol) {
		t.Helper()
		if e, err := amqp.DecodeRejected(d.State); err != nil || e.Condition != want {
			t.Errorf("%v, %v, want %s", e, err, want)
		}
	}
	refused(p.put(0, 0, nil, discharge([]byte("no"), false)), "amqp:transaction:unknown-id")
	refused(p.put(1, 1, txnState([]byte("no"), nil), message("m")), "amqp:transaction:unknown-id")
	txn := p.declare(0, 2)
	p.put(1, 3, txnState(txn, nil), message("a"))
	p.put(1, 4, txnState(txn, nil), message("b"))
	refused(p.put(0, 5, nil, discharge(txn, false)), "amqp:transaction:rollback")
	id := uint32(6)
	for ; id < 2000; id++ {
		d := p.put(0, id, nil, message(amqp.Described{Descriptor: uint64(amqp.CodeDeclare), Value: amqp.List{}}))
		if code, _ := amqp.StateCode(d.State); code == amqp.CodeRejected {
			refused(d, amqp.ErrCondResourceLimitExceeded)
			return
		}
	}
	t.Error("the number of open transactions is not limited")
}

// A transaction whose queue was filled by other senders is rolled back as a whole, and its client gets the reason.
func TestCommitToQueueThatFilledUp(t *testing.T) {
	b, addr := start(t, broker.Options{Dir: t.TempDir()}, queue.Definition{Name: "a", Durable: true}, queue.Definition{Name: "b", Durable: true, MaxCount: 1})
	to := func(name string) []byte {
		return (&amqp.Message{Header: &amqp.Header{Durable: true}, Properties: &amqp.Properties{To: amqp.Some(name)}, Body: "m"}).Append(nil)
	}
	p := open(t, addr)
	p.send(&amqp.Attach{Name: "control", Source: &amqp.Source{}, Coordinator: &amqp.Coordinator{}, InitialDeliveryCount: amqp.Some[uint32](0)})
	want[*amqp.Attach](p)
	p.sender(1, "")
	txn := p.declare(0, 0)
	p.put(1, 1, txnState(txn, nil), to("a"))
	p.put(1, 2, txnState(txn, nil), to("b"))
	p.put(1, 3, nil, to("b"))
	d := p.put(0, 4, nil, discharge(txn, false))
	if e, err := amqp.DecodeRejected(d.State); err != nil || e.Condition != "amqp:transaction:rollback" || !strings.Contains(e.Description, `"b"`) {
		t.Errorf("the commit is answered with %v, %v", e, err)
	}
	if a, _ := b.Queue("a"); a.Count != 0 {
		t.Errorf("%d messages of it are there", a.Count)
	}
	b.Purge("b", 0)
	txn = p.declare(0, 5)
	p.put(1, 6, txnState(txn, nil), to("a"))
	p.put(1, 7, txnState(txn, nil), to("b"))
	if d := p.put(0, 8, nil, discharge(txn, false)); string(d.State) != string(amqp.StateAccepted) {
		t.Errorf("with free space the commit has the outcome %x", d.State)
	}
	for _, name := range []string{"a", "b"} {
		if q, _ := b.Queue(name); q.Count != 1 {
			t.Errorf("%d messages in %s", q.Count, name)
		}
	}
}

// A transactional send to a stopped queue is accepted when flow resumes, and the message is enqueued by the commit.
func TestTransactionWaitsForAStoppedQueue(t *testing.T) {
	b, addr := start(t, broker.Options{}, queue.Definition{Name: "q", FlowStopCount: 1, FlowResumeCount: 1})
	fill(t, b, addr, "q", 2, message("m"))
	p := open(t, addr)
	p.coordinator(0)
	txn := p.declare(0, 0)
	p.sender(1, "")
	p.transfer(&amqp.Transfer{Handle: 1, DeliveryID: amqp.Some[uint32](1), DeliveryTag: []byte{1}, State: txnState(txn, nil)},
		(&amqp.Message{Properties: &amqp.Properties{To: amqp.Some("q")}, Body: "m"}).Append(nil))
	p.declare(0, 2) // its response arrives first
	b.Purge("q", 0)
	if d := want[*amqp.Disposition](p); d.First != 1 || string(d.State) != string(txnState(txn, amqp.StateAccepted)) {
		t.Errorf("then %+v", d)
	}
	if p.put(0, 3, nil, discharge(txn, false)); depth(b, "q") != 1 {
		t.Errorf("%d messages are there after the commit", depth(b, "q"))
	}
}
