package broker_test

import (
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	client "github.com/Azure/go-amqp"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/broker/store"
	"qdrouter/internal/testkit/testsize"
)

func durableMessage(body any) []byte {
	return (&amqp.Message{Header: &amqp.Header{Durable: true}, Body: body}).Append(nil)
}

// While the disk is full, messages for durable queues wait and their senders get no credit. Other
// traffic continues, and those senders resume when there is space.
func TestFullDisk(t *testing.T) {
	t.Parallel()
	var free atomic.Int64
	_, addr := start(t, broker.Options{Dir: t.TempDir(), Free: func(string) (int64, error) { return free.Load(), nil }},
		queue.Definition{Name: "q", Durable: true}, queue.Definition{Name: "scratch"})
	p := open(t, addr)
	p.sender(0, "")
	to := func(name string) []byte {
		return (&amqp.Message{Properties: &amqp.Properties{To: amqp.Some(name)}, Body: "m"}).Append(nil)
	}
	p.transfer(&amqp.Transfer{DeliveryID: amqp.Some[uint32](0), DeliveryTag: []byte{0}}, to("q"))
	p.sender(1, "q") // the answer shows that the broker has read the message
	other := open(t, addr)
	other.sender(0, "")
	if d := other.put(0, 0, nil, to("scratch")); string(d.State) != string(amqp.StateAccepted) {
		t.Errorf("another sender's message for a queue in memory has the outcome %x", d.State)
	}
	p.send(&amqp.Flow{IncomingWindow: 9, OutgoingWindow: 9, Handle: amqp.Some[uint32](1), DeliveryCount: amqp.Some[uint32](0), LinkCredit: amqp.Some[uint32](0), Echo: true})
	p.flow(func(f *amqp.Flow) bool {
		if f.Handle == amqp.Some[uint32](1) && f.LinkCredit.V != 0 {
			t.Errorf("credit %d while the disk is full", f.LinkCredit.V)
		}
		return f.Handle == amqp.Some[uint32](1)
	})
	free.Store(1 << 40)
	if d := want[*amqp.Disposition](p); string(d.State) != string(amqp.StateAccepted) {
		t.Errorf("the message that has waited has the outcome %x", d.State)
	}
	p.send(&amqp.Flow{IncomingWindow: 9, OutgoingWindow: 9, Handle: amqp.Some[uint32](1), DeliveryCount: amqp.Some[uint32](0), Echo: true})
	p.flow(func(f *amqp.Flow) bool { return f.Handle == amqp.Some[uint32](1) && f.LinkCredit.V > 0 })
	if d := p.put(1, 1, nil, durableMessage("m")); string(d.State) != string(amqp.StateAccepted) {
		t.Errorf("with free disk space the outcome is %x", d.State)
	}
}

// A broker stores how far delivery may have got. What it cannot store while the disk is full must not stop the consumer later.
func TestConsumerOutlastsAFullDisk(t *testing.T) {
	t.Parallel()
	var free atomic.Int64
	free.Store(1 << 40)
	_, addr := start(t, broker.Options{Dir: t.TempDir(), Free: func(string) (int64, error) { return free.Load(), nil }},
		queue.Definition{Name: "q", Durable: true})
	const count = 200
	sender, consumer := open(t, addr), open(t, addr)
	sender.sender(0, "q")
	for id := range uint32(count) {
		sender.put(0, id, nil, durableMessage("m"))
	}
	consumer.receiver(0, from("q"))
	consume := func(first, end uint32) {
		for i := first; i < end; i++ {
			consumer.send(credit(0, i, 1))
			want[*amqp.Transfer](consumer)
		}
	}
	consume(0, 1)
	free.Store(0)
	sender.flow(func(f *amqp.Flow) bool { return f.Handle.Set && f.LinkCredit.V == 0 })
	consume(1, 50)
	free.Store(1 << 40)
	sender.flow(func(f *amqp.Flow) bool { return f.Handle.Set && f.LinkCredit.V > 0 })
	consume(50, count)
}

func TestRequestThatFailsTheStoreIsTakenBack(t *testing.T) {
	was := queue.Definition{Name: "q", Durable: true}
	for name, request := range map[string]func(*broker.Broker) error{
		"create": func(b *broker.Broker) error { return b.CreateFor("", queue.Definition{Name: "new", Durable: true}) },
		"update": func(b *broker.Broker) error {
			return b.UpdateFor("", queue.Definition{Name: "q", Durable: true, MaxCount: 5})
		},
	} {
		var fails atomic.Bool
		b, _ := start(t, broker.Options{Dir: t.TempDir(), Fault: func(store.Step) error {
			if fails.Load() {
				return syscall.EIO
			}
			return nil
		}}, was)
		fails.Store(true)
		err := request(b)
		if queues := b.Queues(); err == nil || len(queues) != 1 || queues[0].Definition != was {
			t.Errorf("%s: error %v and queues %+v, want an error and only the unchanged q", name, err, queues)
		}
		b.Close() // it returns the store's error, which start would report
	}
}

// A disk error detaches the links of durable queues with the reason, and new ones are refused. Connections stay open, and transient
// queues keep their messages.
func TestFailedDiskEndsDurableQueues(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		var fails atomic.Bool
		b, addr := start(t, broker.Options{Dir: t.TempDir(), Fault: func(store.Step) error {
			if fails.Load() {
				return syscall.EIO
			}
			return nil
		}}, queue.Definition{Name: "q", Durable: true}, queue.Definition{Name: "memory", DeadLetterAddress: "q"})
		p := open(t, addr)
		p.sender(0, "q")
		p.put(0, 0, nil, durableMessage("kept"))
		p.receiver(1, from("q"))
		p.send(credit(1, 0, 1))
		want[*amqp.Transfer](p)
		p.sender(2, "memory")
		p.put(2, 1, nil, durableMessage("one"))
		p.put(2, 2, nil, durableMessage("two"))
		p.receiver(3, from("memory"))
		p.send(credit(3, 0, 1))
		one := want[*amqp.Transfer](p)
		p.send(&amqp.Attach{Name: "control", Handle: 4, Source: &amqp.Source{}, Coordinator: &amqp.Coordinator{}, InitialDeliveryCount: amqp.Some[uint32](0)})
		want[*amqp.Attach](p)
		txn := p.declare(4, 3)
		p.put(0, 4, txnState(txn, nil), durableMessage("not committed"))
		p.put(2, 5, txnState(txn, nil), durableMessage("not committed"))
		p.send(&amqp.Disposition{Role: amqp.RoleReceiver, First: one.DeliveryID.V, Settled: true, State: txnState(txn, amqp.StateAccepted)})

		fails.Store(true)
		p.transfer(&amqp.Transfer{Handle: 4, DeliveryID: amqp.Some[uint32](6), DeliveryTag: []byte{6}}, discharge(txn, false))
		ended := func() {
			t.Helper()
			d := want[*amqp.Detach](p)
			if d.Error == nil || d.Error.Condition != amqp.ErrCondInternalError || !strings.Contains(d.Error.Description, syscall.EIO.Error()) {
				t.Errorf("detached with %+v", d.Error)
			}
		}
		ended()
		ended()
		refused := func(d *amqp.Disposition, want amqp.Symbol) {
			t.Helper()
			if e, err := amqp.DecodeRejected(d.State); err != nil || e.Condition != want || !strings.Contains(e.Description, syscall.EIO.Error()) {
				t.Errorf("outcome %v, %v, want %s", e, err, want)
			}
		}
		refused(want[*amqp.Disposition](p), "qd:transaction-in-doubt") // a failed write may have reached the disk
		p.send(&amqp.Attach{Name: "late", Handle: 5, Source: &amqp.Source{}, Target: &amqp.Target{Address: amqp.Some("q")}, InitialDeliveryCount: amqp.Some[uint32](0)})
		want[*amqp.Attach](p)
		ended()
		p.sender(6, "")
		to := func(name string) []byte {
			return (&amqp.Message{Header: &amqp.Header{Durable: true}, Properties: &amqp.Properties{To: amqp.Some(name)}, Body: "three"}).Append(nil)
		}
		refused(p.put(6, 7, nil, to("q")), amqp.ErrCondInternalError)
		if d := p.put(6, 8, nil, to("memory")); string(d.State) != string(amqp.StateAccepted) {
			t.Errorf("the queue in memory answers with %x", d.State)
		}
		p.send(credit(3, 1, 9))
		for _, want := range []string{"one", "two", "three"} {
			tr, payload := wantPayload[*amqp.Transfer](p)
			if got, _ := text(t, payload); got != want {
				t.Errorf("received %v, want %s", got, want)
			}
			if want == "two" { // its dead-letter queue has failed
				p.settle(tr, amqp.AppendRejected(nil, nil))
			} else {
				p.settle(tr, amqp.StateAccepted)
			}
		}
		until(t, "only the dead letter to stay", func() bool { q, _ := b.Queue("memory"); return q.Count == 1 && q.DeadLettersWaiting == 1 })
		for name, err := range map[string]error{
			"purge": func() error { _, err := b.Purge("q", 0); return err }(), "declare": b.Declare(queue.Definition{Name: "new", Durable: true}),
		} {
			if err == nil || !strings.Contains(err.Error(), syscall.EIO.Error()) {
				t.Errorf("%s: %v", name, err)
			}
		}
		if err := b.Declare(queue.Definition{Name: "new"}); err != nil {
			t.Error(err)
		}
		if err := b.Close(); err == nil {
			t.Error("closing does not report the error")
		}
	})
}

// While the disk is stalled, the outcomes of durable messages are delayed and management requests report it. Other traffic
// continues, and the durable messages are accepted once the disk recovers.
func TestStalledDiskDelaysOnlyDurableMessages(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		disk := make(chan struct{}) // closed while the disk works
		close(disk)
		var mu sync.Mutex
		b, addr := start(t, broker.Options{Dir: t.TempDir(), Fault: func(s store.Step) error {
			mu.Lock()
			works := disk
			mu.Unlock()
			if s == store.StepSync {
				<-works
			}
			return nil
		}}, queue.Definition{Name: "q", Durable: true}, queue.Definition{Name: "memory"})
		p := open(t, addr)
		p.sender(0, "q")
		p.sender(1, "memory")
		mu.Lock()
		disk = make(chan struct{})
		mu.Unlock()
		p.transfer(&amqp.Transfer{DeliveryID: amqp.Some[uint32](0), DeliveryTag: []byte{0}}, durableMessage("m"))
		if d := p.put(1, 1, nil, durableMessage("m")); d.First != 1 {
			t.Errorf("delivery %d was accepted first", d.First)
		}
		if err := b.Declare(queue.Definition{Name: "new", Durable: true}); err == nil || !strings.Contains(err.Error(), "has not answered") {
			t.Errorf("the management request returned %v", err)
		}
		if n, err := b.Purge("memory", 0); n != 1 || err != nil {
			t.Errorf("purged %d, %v", n, err)
		}
		close(disk)
		if d := want[*amqp.Disposition](p); d.First != 0 || string(d.State) != string(amqp.StateAccepted) {
			t.Errorf("then %+v", d)
		}
	})
}

// Transient messages do not overtake durable ones that wait for the disk.
func TestOrderOfDurableAndOtherMessages(t *testing.T) {
	t.Parallel()
	_, addr := start(t, broker.Options{Dir: t.TempDir()}, queue.Definition{Name: "q", Durable: true}, queue.Definition{Name: "other", Durable: true})
	p, c := open(t, addr), open(t, addr)
	p.sender(0, "q")
	p.sender(1, "other")
	c.receiver(0, from("q"))
	c.send(credit(0, 0, 1000))
	id := uint32(0)
	for round := range int32(300) {
		for range round % 4 {
			p.put(1, id, nil, durableMessage("m"))
			id++
		}
		b := amqp.AppendTransferFrame(nil, 0, &amqp.Transfer{DeliveryID: amqp.Some(id), DeliveryTag: []byte{0}, Settled: amqp.Some(true)}, durableMessage(2*round))
		b = amqp.AppendTransferFrame(b, 0, &amqp.Transfer{DeliveryID: amqp.Some(id + 1), DeliveryTag: []byte{1}, Settled: amqp.Some(true)}, message(2*round+1))
		p.nc.Write(b)
		id += 2
		for i := range int32(2) {
			tr, payload := wantPayload[*amqp.Transfer](c)
			if got, _ := text(t, payload); got != 2*round+i {
				t.Fatalf("received %v, want %d", got, 2*round+i)
			}
			c.settle(tr, amqp.StateAccepted)
		}
	}
}

// Stopped senders stay stopped after a restart, until the queue is below its resume threshold.
func TestFlowStateSurvivesRestart(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		o := broker.Options{Dir: t.TempDir()}
		b, addr := start(t, o, queue.Definition{Name: "q", Durable: true, FlowStopCount: 4, FlowResumeCount: 2})
		p := open(t, addr)
		p.sender(0, "q")
		for i := range uint32(5) {
			p.put(0, i, nil, durableMessage("m"))
		}
		b.Purge("q", 2)
		if err := b.Close(); err != nil {
			t.Fatal(err)
		}
		b, _ = start(t, o)
		if q, _ := b.Queue("q"); !q.FlowStopped || q.FlowStoppedCount != 1 || q.Count != 3 {
			t.Errorf("after a restart %+v", q.Stats)
		}
		b.Purge("q", 2)
		if q, _ := b.Queue("q"); q.FlowStopped {
			t.Errorf("nearly empty %+v", q.Stats)
		}
	})
}

// Durable messages of any length are kept only on disk when the cache is full, and are read back in order.
func TestLongMessagesWaitOnDisk(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	_, addr := start(t, broker.Options{Dir: t.TempDir(), Memory: 1 << 20}, queue.Definition{Name: "q", Durable: true})
	ctx, s := dial(t, addr)
	snd, err := s.NewSender(ctx, "q", nil)
	if err != nil {
		t.Fatal(err)
	}
	sizes := []int{30 << 20, 30 << 20}
	for i := range 60 {
		sizes = append(sizes, 100_000+i)
	}
	for _, n := range sizes {
		m := client.NewMessage(make([]byte, n))
		m.Header = &client.MessageHeader{Durable: true}
		if err := snd.Send(ctx, m, nil); err != nil {
			t.Fatal(err)
		}
	}
	rcv, err := s.NewReceiver(ctx, "q", &client.ReceiverOptions{Credit: 5})
	if err != nil {
		t.Fatal(err)
	}
	for i, n := range sizes {
		m, err := rcv.Receive(ctx, nil)
		if err != nil {
			t.Fatalf("message %d: %v", i, err)
		}
		if got := len(m.GetData()); got != n {
			t.Fatalf("message %d has %d bytes, want %d", i, got, n)
		}
		if err := rcv.AcceptMessage(ctx, m); err != nil {
			t.Fatal(err)
		}
	}
}

// A sender of one durable message at a time waits for one write and one sync each, which takes less time than two fsyncs.
func TestOneSyncForEachMessage(t *testing.T) {
	var syncs atomic.Int64
	o := broker.Options{Dir: t.TempDir(), Fault: func(s store.Step) error {
		if s == store.StepSync {
			syncs.Add(1)
		}
		return nil
	}}
	_, addr := start(t, o, queue.Definition{Name: "q", Durable: true})
	p := open(t, addr)
	p.sender(0, "q")
	before := syncs.Load()
	const n = 100
	for i := range uint32(n) {
		p.put(0, i, nil, durableMessage("m"))
		if got := syncs.Load() - before; got != int64(i)+1 {
			t.Fatalf("%d syncs until message %d was accepted", got, i+1)
		}
	}
}

// AMQP 1.0 part 3 §3.4.5: a message keeps its own annotations alongside those of outcomes, also when it is only on disk.
func TestAnnotationsOfAMessageOnDisk(t *testing.T) {
	_, addr := start(t, broker.Options{Dir: t.TempDir(), Memory: 1}, queue.Definition{Name: "q", Durable: true})
	note := func(key amqp.Symbol) amqp.Map { return amqp.Map{{Key: key, Value: true}} }
	p := open(t, addr)
	p.sender(0, "q")
	p.put(0, 0, nil, (&amqp.Message{Header: &amqp.Header{Durable: true}, MessageAnnotations: note("x-own"), Body: "m"}).Append(nil))
	p.receiver(1, from("q"))
	p.send(credit(1, 0, 3))
	for _, key := range []amqp.Symbol{"x-first", "x-second"} {
		p.settle(want[*amqp.Transfer](p), amqp.AppendModified(nil, false, false, amqp.AppendValue(nil, note(key))))
	}
	_, payload := wantPayload[*amqp.Transfer](p)
	if m, err := amqp.DecodeMessage(payload); err != nil || len(m.MessageAnnotations) != 3 {
		t.Errorf("received %+v, %v, want three annotations", m, err)
	}
}

// An idle queue takes at most 2 KB, in the broker and its store together.
func TestMemoryOfIdleQueues(t *testing.T) {
	testsize.Heavy(t)
	const n = 10_000
	heap := func() int64 {
		runtime.GC()
		runtime.GC() // pooled objects become garbage only in the second cycle
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	b, _ := start(t, broker.Options{Dir: t.TempDir()})
	before := heap()
	var queues []queue.Definition
	for i := range n {
		queues = append(queues, queue.Definition{Name: strconv.Itoa(i), Durable: true})
	}
	for ; len(queues) > 0; queues = queues[500:] { // on a busy machine, declaring all at once would time out
		mustSucceed(t, b.Declare(queues[:500]...))
	}
	each := int64(0)
	defer func() { t.Logf("each queue takes %d bytes", each) }()
	until(t, "2 KB a queue", func() bool { each = (heap() - before) / n; return each <= 2000 }) // the store needs more while it writes its file
}

// An outcome is synced at once only if the consumer waits for its settlement. Otherwise it is synced later.
func TestOutcomesAndSyncs(t *testing.T) {
	steps := make(chan store.Step, 100)
	_, addr := start(t, broker.Options{Dir: t.TempDir(), Fault: func(s store.Step) error {
		if s == store.StepSync || s == store.StepDone {
			steps <- s
		}
		return nil
	}}, queue.Definition{Name: "q", Durable: true})
	fillEach(t, addr, "q", 1, 2)
	p := takeAll(t, addr, 2)
	for len(steps) > 0 {
		<-steps
	}
	for i, want := range []string{"sync done", "done sync"} {
		p.send(&amqp.Disposition{Role: amqp.RoleReceiver, First: uint32(i), Settled: i == 1, State: amqp.StateAccepted})
		until(t, "a commit", func() bool { return len(steps) == 2 })
		if got := string(<-steps + " " + <-steps); got != want {
			t.Errorf("outcome %d: %s, want %s", i, got, want)
		}
	}
}

// A rejection, or its transaction, is confirmed only when the dead letter is stored, even if the payload has to be read from disk.
func TestDeadLetterIsStoredBeforeTheAnswer(t *testing.T) {
	t.Parallel()
	b, addr := start(t, broker.Options{Dir: t.TempDir(), Memory: 1, Fault: func(store.Step) error {
		time.Sleep(10 * time.Millisecond) // a settlement that did not wait for the disk would arrive first
		return nil
	}}, queue.Definition{Name: "q", Durable: true, DeadLetterAddress: "dead"}, queue.Definition{Name: "dead", Durable: true})
	stored := func(want uint64) {
		t.Helper()
		if q, _ := b.Queue("dead"); q.Enqueued != want {
			t.Errorf("%d dead letters are stored at the answer, want %d", q.Enqueued, want)
		}
	}
	p := open(t, addr)
	p.coordinator(0)
	txn := p.declare(0, 0)
	p.sender(1, "q")
	p.put(1, 1, nil, durableMessage("alone"))
	p.put(1, 2, nil, durableMessage("in a transaction"))
	p.receiver(2, from("q"))
	p.send(credit(2, 0, 2))
	first, second := want[*amqp.Transfer](p), want[*amqp.Transfer](p)
	rejected := amqp.AppendRejected(nil, &amqp.Error{Condition: amqp.ErrCondDecodeError})
	p.send(&amqp.Disposition{Role: amqp.RoleReceiver, First: first.DeliveryID.V, State: rejected})
	want[*amqp.Disposition](p)
	stored(1)
	p.settle(second, txnState(txn, amqp.Raw(rejected)))
	if d := p.put(0, 3, nil, discharge(txn, false)); string(d.State) != string(amqp.StateAccepted) {
		t.Fatalf("the commit is answered with %q", d.State)
	}
	stored(2)
}
