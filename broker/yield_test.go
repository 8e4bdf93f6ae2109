package broker_test

import (
	"fmt"
	"path"
	"reflect"
	"runtime"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/internal/base/tuning"
	"qdrouter/internal/testkit/testsize"
)

// fill sends n messages to a queue and waits until they are enqueued. The broker must issue at least n credits.
func fill(t *testing.T, b *broker.Broker, addr, name string, n int, payload []byte) {
	t.Helper()
	p := open(t, addr)
	p.sender(0, name)
	var frames []byte
	for i := range uint32(n) {
		frames = amqp.AppendTransferFrame(frames, 0, &amqp.Transfer{DeliveryID: amqp.Some(i), DeliveryTag: []byte{0}, Settled: amqp.Some(true)}, payload)
	}
	go func() {
		for _, _, err := p.next(); err == nil; {
			_, _, err = p.next()
		}
	}()
	p.nc.Write(frames)
	until(t, "the queue to be filled", func() bool { q, _ := b.Queue(name); return q.Enqueued >= uint64(n) }) // some may have expired
	p.nc.Close()
}

// takeAll attaches a consumer that has taken n messages and settled none.
func takeAll(t *testing.T, addr string, n int) *peer {
	t.Helper()
	p := open(t, addr)
	p.receiver(0, from("q"))
	f := credit(0, 0, uint32(n))
	f.IncomingWindow = 1 << 30
	p.send(f)
	for range n {
		want[*amqp.Transfer](p)
	}
	return p
}

// A bulk operation of one client or operator yields the lock, so that other clients are served before it finishes.
func TestBulkOperationsYieldTheLock(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	const n = 20_000
	part := func(i int64) bool { return i > 0 && i < n }
	taken := func(q broker.QueueInfo) bool { return part(q.Acquired) }
	there := func(q broker.QueueInfo) bool { return part(q.Count) }
	settled := func(state amqp.Raw) func(*testing.T, *broker.Broker, string) func() {
		return func(t *testing.T, _ *broker.Broker, addr string) func() {
			p := takeAll(t, addr, n)
			return func() {
				p.send(&amqp.Disposition{Role: amqp.RoleReceiver, Last: amqp.Some[uint32](n - 1), Settled: true, State: state})
			}
		}
	}
	operator := func(do func(*broker.Broker)) func(*testing.T, *broker.Broker, string) func() {
		return func(_ *testing.T, b *broker.Broker, _ string) func() { return func() { do(b) } }
	}
	for _, tt := range []struct {
		name   string
		ttl    amqp.Opt[uint32]
		do     func(t *testing.T, b *broker.Broker, addr string) func() // runs with a full queue, and returns the operation to watch
		partly func(broker.QueueInfo) bool                              // reports that the operation is visibly in progress
		left   int64
	}{
		{"a consumer leaves", amqp.Opt[uint32]{}, func(t *testing.T, _ *broker.Broker, addr string) func() {
			p := takeAll(t, addr, n)
			return func() { p.nc.Close() }
		}, taken, n},
		{"all are released", amqp.Opt[uint32]{}, settled(amqp.StateReleased), taken, n},
		{"all are accepted", amqp.Opt[uint32]{}, settled(amqp.StateAccepted), there, 0},
		{"all are rejected", amqp.Opt[uint32]{}, settled(amqp.AppendRejected(nil, nil)), there, 0},
		{"purge", amqp.Opt[uint32]{}, operator(func(b *broker.Broker) { b.Purge("q", 0) }), there, 0},
		{"move", amqp.Opt[uint32]{}, operator(func(b *broker.Broker) { b.MoveSelected("", "q", "dead", broker.Selection{}, 0) }), there, 0},
		{"a ring becomes smaller", amqp.Opt[uint32]{}, operator(func(b *broker.Broker) {
			b.UpdateDropping("", queue.Definition{Name: "q", Ring: true, MaxCount: 1})
		}), there, 1},
		{"all expire", amqp.Some[uint32](1000), operator(func(*broker.Broker) {}), there, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			b, addr := start(t, broker.Options{LinkCapacity: n}, queue.Definition{Name: "dead"})
			seen := false
			for end := time.Now().Add(time.Minute); !seen; { // on a busy machine, the check may miss the operation
				if time.Now().After(end) {
					t.Fatal("the operation was never observed in progress")
				}
				b.Delete("q", false, false)
				b.Declare(queue.Definition{Name: "q", DeadLetterAddress: "dead", Ring: true, MaxCount: n})
				fill(t, b, addr, "q", n, (&amqp.Message{Header: &amqp.Header{TTL: tt.ttl}, Body: "m"}).Append(nil))
				go tt.do(t, b, addr)()
				until(t, "it to be done", func() bool {
					q, _ := b.Queue("q")
					seen = seen || tt.partly(q)
					return q.Acquired == 0 && q.Count == tt.left
				})
			}
		})
	}
}

// The commit of a large transaction yields the lock. It is still one write to the disk, its space is reserved from the start, and
// no consumer gets any of its messages before all are enqueued.
func TestLongTransaction(t *testing.T) {
	n := scale(10_000, 300_000)
	for name, dir := range map[string]string{"memory": "", "store": t.TempDir()} {
		t.Run(name, func(t *testing.T) {
			b, addr := start(t, broker.Options{Dir: dir, LinkCapacity: uint32(n)})
			until(t, "a check while the commit is in progress", func() (seen bool) { // on a busy machine, the check may miss the commit
				b.Declare(queue.Definition{Name: "q", Durable: true}, queue.Definition{Name: "to", Durable: true})
				defer b.Delete("q", false, false)
				defer b.Delete("to", false, false)
				fill(t, b, addr, "q", n, body(0))
				p, consumer := takeAll(t, addr, n), open(t, addr)
				consumer.receiver(0, from("to"))
				consumer.send(credit(0, 0, 1))
				p.coordinator(1)
				txn := p.declare(1, 0)
				p.sender(2, "to")
				p.send(&amqp.Disposition{Role: amqp.RoleReceiver, Last: amqp.Some(uint32(n - 1)), Settled: true, State: txnState(txn, amqp.StateAccepted)})
				var frames []byte
				state := txnState(txn, nil)
				for i := range uint32(n) {
					frames = amqp.AppendTransferFrame(frames, 0, &amqp.Transfer{Handle: 2, DeliveryID: amqp.Some(i + 1), DeliveryTag: []byte{0}, Settled: amqp.Some(true), State: state}, body(1))
				}
				p.nc.Write(frames)
				p.declare(1, uint32(n+1)) // a round trip, so all earlier frames are processed
				before, longest := b.Info().Store.Commits, time.Duration(0)
				p.transfer(&amqp.Transfer{Handle: 1, DeliveryID: amqp.Some(uint32(n + 2)), DeliveryTag: []byte{0}}, discharge(txn, false))
				until(t, "the commit", func() bool {
					asked := time.Now()
					to, _ := b.Queue("to")
					longest = max(longest, time.Since(asked))
					q, _ := b.Queue("q")
					if to.Acquired > 0 && (to.Enqueued < uint64(n) || q.Acquired > 0) || to.Count != 0 && to.Count != int64(n) {
						t.Fatalf("a part of it has taken effect: %+v and %+v", q.Stats, to.Stats)
					}
					seen = seen || to.Count > 0 && q.Count > 0
					return to.Acquired > 0
				})
				if d := want[*amqp.Disposition](p); string(d.State) != string(amqp.StateAccepted) {
					t.Errorf("the commit is answered with %x", d.State)
				}
				if commits := b.Info().Store.Commits - before; commits > 1 {
					t.Errorf("it took %d writes to the disk", commits)
				}
				t.Logf("others waited for %v at most", longest)
				return seen
			})
		})
	}
}

// The messages of a lost consumer, however many, are requeued before other consumers get later ones.
func TestManyMessagesAreRequeuedInOrder(t *testing.T) {
	t.Parallel()
	const n = 40_000
	b, addr := start(t, broker.Options{LinkCapacity: 2 * n}, queue.Definition{Name: "q"})
	p := open(t, addr)
	p.sender(0, "q")
	go func() {
		for _, _, err := p.next(); err == nil; {
			_, _, err = p.next()
		}
	}()
	for i := range uint32(2 * n) {
		p.transfer(&amqp.Transfer{DeliveryID: amqp.Some(i), DeliveryTag: []byte{0}, Settled: amqp.Some(true)}, message(int32(i)))
	}
	until(t, "the queue to be filled", func() bool { q, _ := b.Queue("q"); return q.Count == 2*n })
	first := takeAll(t, addr, n)
	second := open(t, addr)
	second.receiver(0, from("q"))
	first.nc.Close()
	f := credit(0, 0, 2*n)
	f.IncomingWindow = 1 << 30
	until(t, "some to be back", func() bool { q, _ := b.Queue("q"); return q.Acquired < n })
	second.send(f)
	for i := range int32(2 * n) {
		if _, payload := wantPayload[*amqp.Transfer](second); i%50 == 0 {
			if got, _ := text(t, payload); got != i {
				t.Fatalf("received message %v, want %d", got, i)
			}
		}
	}
}

// A selector finds its one match in a long queue, and a drain completes only after that.
func TestSelectorOverLongQueue(t *testing.T) {
	const n = 5000
	b, addr := start(t, broker.Options{LinkCapacity: n}, queue.Definition{Name: "q"})
	fill(t, b, addr, "q", n, message("m"))
	p := open(t, addr)
	p.sender(0, "q")
	p.put(0, 0, nil, (&amqp.Message{Properties: &amqp.Properties{Subject: amqp.Some("wanted")}, Body: "found"}).Append(nil))
	s := from("q")
	s.Filter = amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("f"),
		Value: amqp.Described{Descriptor: amqp.Symbol("apache.org:selector-filter:string"), Value: "amqp.subject = 'wanted'"}}})
	p.receiver(1, s)
	f := credit(1, 0, 2)
	f.Drain = true
	p.send(f)
	for {
		f, payload, err := p.next()
		if err != nil {
			t.Fatal(err)
		}
		if d, ok := f.(*amqp.Flow); ok && d.Handle == amqp.Some[uint32](1) && d.LinkCredit.V == 0 {
			t.Fatal("drained before the message was found")
		}
		if _, ok := f.(*amqp.Transfer); ok {
			if got, _ := text(t, payload); got != "found" {
				t.Errorf("message %v", got)
			}
			break
		}
	}
	p.flow(func(f *amqp.Flow) bool { return f.Handle == amqp.Some[uint32](1) && f.LinkCredit.V == 0 })
}

// Thousands of idle consumers leave the broker at rest, and each gets a message when they arrive.
func TestManyIdleConsumers(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	const n = 6000
	b, addr := start(t, broker.Options{}, queue.Definition{Name: "q"})
	c := open(t, addr)
	for i := range uint32(n) {
		c.send(&amqp.Attach{Name: fmt.Sprint(i), Handle: i, Role: amqp.RoleReceiver, Source: from("q"), Target: &amqp.Target{}})
		want[*amqp.Attach](c)
		c.send(credit(i, 0, 1))
	}
	until(t, "the broker to be at rest", b.AtRest)
	p := open(t, addr)
	p.sender(0, "q")
	for i := range uint32(3) {
		p.put(0, i, nil, message("m"))
		want[*amqp.Transfer](c)
	}
	if q, _ := b.Queue("q"); q.Acquired != 3 {
		t.Errorf("queue %+v", q.Stats)
	}
}

// The broker's rules hold when operations yield the lock at almost every opportunity.
func TestSmallWorkQuantum(t *testing.T) {
	testsize.Long(t)
	usual := tuning.WorkQuantum
	tuning.WorkQuantum = 2
	t.Cleanup(func() { tuning.WorkQuantum = usual })
	for _, test := range []func(*testing.T){
		TestTransactions,
		TestTransactionErrors,
		TestCommitToQueueThatFilledUp,
		TestTransactionWaitsForAStoppedQueue,
		TestLongTransaction,
		TestConsumerSettlesWhileItsTransactionTimesOut,
		TestOutcomes,
		TestMaxDeliveryAttempts,
		TestTimeToLive,
		TestSelector,
		TestNoConsumerOversleeps,
		TestDynamicNodes,
		TestOrderlyCloseIsNotAFailedDelivery,
		TestRollbackCountsDespiteOrderlyClose,
		TestReturnedMessageKeepsItsPlaceWhileTheDiskIsBusy,
		TestDeadLettersSayWhereFromAndWhy,
		TestReplaySkipsWhatItCannotReturn,
		TestMessagesWithinCreditWaitForSpaceInOrder,
		TestGroupWaitsForATransactionOfItsFormerConsumer,
		TestReplicaFollowsItsQueue,
		TestWaitingMessageOfALostLinkIsDropped,
		TestCloseStoresTheMessagesThatWaitForTheirTurn,
		TestSubscriptionsThatChangeDuringACommitGetAllOrNothing,
		TestTransactionalPublisherIsPausedBeforeAMemoryLimit,
	} {
		t.Run(path.Ext(runtime.FuncForPC(reflect.ValueOf(test).Pointer()).Name())[1:], test)
	}
}
