package broker_test

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/broker/store"
	"qdrouter/internal/queuelink"
)

// annotated returns the outcome of a failed delivery with one annotation.
func annotated(key string, size int) amqp.Raw {
	return amqp.AppendModified(nil, true, false, amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol(key), Value: strings.Repeat("a", size)}}))
}

// take attaches a receiver for the user, and returns a disposition without a state for its first count deliveries.
func (r *routerPeer) take(user, name string, count uint32) *amqp.Disposition {
	r.t.Helper()
	r.send(credit(r.consume(user, name, "", ""), 0, count))
	return r.received(count)
}

func (r *routerPeer) received(count uint32) *amqp.Disposition {
	r.t.Helper()
	var ids []uint32
	for more := false; more || len(ids) < int(count); {
		t := want[*amqp.Transfer](r.peer)
		if !more {
			ids = append(ids, t.DeliveryID.V)
		}
		more = t.More
	}
	return &amqp.Disposition{Role: amqp.RoleReceiver, First: ids[0], Last: amqp.Some(ids[count-1]), Settled: true}
}

// conclude gives the first count messages of a queue an outcome, and returns the state with which the broker settles them.
func (r *routerPeer) conclude(name string, count uint32, outcome amqp.Raw) (settled amqp.Raw) {
	r.t.Helper()
	d := r.take("consumer", name, count)
	d.Settled, d.State = false, outcome
	r.send(d)
	for last := d.Last.Or(d.First); ; {
		if answer := want[*amqp.Disposition](r.peer); answer.Last.Or(answer.First) == last {
			return answer.State.Clone()
		}
	}
}

func (r *routerPeer) enqueue(user, name string, count int, payload []byte) {
	r.t.Helper()
	l := r.link(user, name)
	for range count {
		wantNone(r.t, r.deliver(l, nil, payload))
	}
}

// wantReturned waits until a queue has count messages with one failed delivery, and returns the size of their added annotations.
func wantReturned(t *testing.T, b *broker.Broker, name string, count int) (size int) {
	t.Helper()
	until(t, "the messages to return with their delivery count", func() bool {
		messages, _ := b.FirstMessages(name, 0, -1)
		returned := 0
		size = 0
		for _, m := range messages {
			returned, size = returned+int(m.DeliveryCount), size+len(m.Annotations)
		}
		return len(messages) == count && returned == count
	})
	return size
}

func droppedAnnotations(b *broker.Broker, name string) uint64 {
	q, _ := b.Queue(name)
	return q.AnnotationsDropped
}

func TestAnnotationsOfAQueueAreBounded(t *testing.T) {
	t.Parallel()
	const count, maxSize = 50, 200_000
	note := annotated("x-opt-note", 10_000)
	for way, modify := range map[string]func(*routerPeer){
		"a disposition": func(r *routerPeer) { r.conclude("q", count, note) },
		"the default outcome": func(r *routerPeer) {
			r.send(&amqp.Attach{Name: "r", Handle: 99, Role: amqp.RoleReceiver, Source: &amqp.Source{Address: brokerLinkTo("q"), DefaultOutcome: note}, Target: &amqp.Target{}})
			want[*amqp.Attach](r.peer)
			r.send(credit(99, 0, count))
			r.send(r.received(count))
		},
		"a transaction": func(r *routerPeer) {
			x := r.newTxn()
			d := r.take("consumer", "q", count)
			d.State = queuelink.State(x.id, note)
			r.send(d)
			x.commit(count)
			x.wantCommitted()
		},
	} {
		for store, dir := range map[string]string{"memory": "", "store": t.TempDir()} {
			t.Run(way+"/"+store, func(t *testing.T) {
				var logged atomic.Int32
				o := broker.Options{Dir: dir, Logf: func(format string, args ...any) {
					if strings.Contains(fmt.Sprintf(format, args...), "may take at most 50000 bytes") {
						logged.Add(1)
					}
				}}
				b, r := startWithLimits(t, o, broker.Limits{}, queue.Definition{Name: "q", Durable: dir != "", Waypoint: true, MaxSize: maxSize})
				r.enqueue("sender", "q", count, durableMessage("m"))
				modify(r)
				size, dropped := wantReturned(t, b, "q", count), droppedAnnotations(b, "q")
				if size < 40_000 || size > maxSize/4 || dropped != count-4 || logged.Load() != 1 {
					t.Errorf("%d bytes are kept, %d messages counted and %d lines logged; want 4 annotations, the others counted, and 1", size, dropped, logged.Load())
				}
				r.enqueue("sender", "q", 1, messageOfSize(maxSize-5000)) // the annotations take no space from senders
			})
		}
	}
}

func TestAnnotationsOfAMessageAreBounded(t *testing.T) {
	b, r := startWithLimits(t, broker.Options{}, broker.Limits{}, queue.Definition{Name: "q", Waypoint: true})
	r.enqueue("sender", "q", 1, message("m"))
	for i, key := range []string{"a", "b", "c", "d", "e", "a"} { // replacing a value adds nothing
		outcome := annotated(key, 15_000)
		wanted := outcome
		if key == "e" {
			wanted = modifiedFailed
		}
		if settled := r.conclude("q", 1, outcome); string(settled) != string(wanted) {
			t.Errorf("outcome %d is settled with %d bytes, want %d", i, len(settled), len(wanted))
		}
	}
	r.conclude("q", 1, annotated("a", 0))
	got, _ := b.FirstMessages("q", 0, 1)
	if m := got[0]; m.DeliveryCount != 7 || len(m.Annotations)/15_000 != 3 || cap(m.Annotations) > 55_000 || droppedAnnotations(b, "q") != 1 {
		t.Errorf("the delivery count is %d, with %d bytes of annotations in a buffer of %d", m.DeliveryCount, len(m.Annotations), cap(m.Annotations))
	}
}

func TestAnnotationsLeaveHalfOfAQuotaToSenders(t *testing.T) {
	b, r := startWithLimits(t, broker.Options{}, broker.Limits{Memory: 2 << 20})
	r.enqueue("owner", "t/q", 200, message("m"))
	r.conclude("t/q", 200, annotated("x-opt-note", 15_000))
	if size, used := wantReturned(t, b, "t/q", 200), b.Usage().Memory; size < 400_000 || used < int64(size) || used > 520<<10 {
		t.Errorf("%d bytes of annotations are kept and %d charged, want about half of the quota", size, used)
	}
	r.enqueue("owner", "t/q", 1, messageOfSize(200_000))
}

func TestLongOutcomesAreCharged(t *testing.T) {
	b, r := startWithLimits(t, broker.Options{}, broker.Limits{}, queue.Definition{Name: "q", Waypoint: true})
	r.enqueue("sender", "q", 10, message("m"))
	x, d := r.newTxn(), r.take("consumer", "q", 10)
	before := b.Usage().Memory
	d.State = queuelink.State(x.id, annotated("a", 30_000))
	r.send(d, &amqp.Attach{Name: "r", Handle: 99, Role: amqp.RoleReceiver, Source: &amqp.Source{Address: brokerLinkTo("q"), DefaultOutcome: annotated("a", 20_000)}, Target: &amqp.Target{}})
	want[*amqp.Attach](r.peer)
	if charged := b.Usage().Memory - before; charged < 50_000 || charged > 60_000 {
		t.Errorf("%d bytes are charged, want each outcome once", charged)
	}
}

func TestAnnotationsDoNotFillADeadLetterQueue(t *testing.T) {
	for _, tt := range []struct {
		name                          string
		maxSize                       int64
		size, messages, wantedDropped int
	}{
		{"long annotations take half", 100_000, 10_000, 20, 16},
		{"short ones are kept beyond half", 100_000, 800, 80, 0},
		{"they give way to the message", 600, 800, 1, 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			b, r := startWithLimits(t, broker.Options{}, broker.Limits{},
				queue.Definition{Name: "q", Waypoint: true, DeadLetterAddress: "dead"}, queue.Definition{Name: "dead", MaxSize: tt.maxSize})
			r.enqueue("sender", "q", tt.messages, message("m"))
			r.conclude("q", uint32(tt.messages), annotated("x-opt-note", tt.size))
			r.conclude("q", uint32(tt.messages), amqp.AppendRejected(nil, nil))
			if got, dropped := depth(b, "dead"), droppedAnnotations(b, "q"); got != int64(tt.messages) || dropped != uint64(tt.wantedDropped) {
				t.Errorf("there are %d dead letters, %d without annotations; want %d and %d", got, dropped, tt.messages, tt.wantedDropped)
			}
		})
	}
}

func TestReplayedMessageStopsGrowing(t *testing.T) {
	b, r := startWithLimits(t, broker.Options{}, broker.Limits{}, queue.Definition{Name: "q", Waypoint: true, DeadLetterAddress: "dead"}, queue.Definition{Name: "dead"})
	r.enqueue("sender", "q", 1, message("m"))
	for i := range 6 {
		r.conclude("q", 1, annotated(fmt.Sprint(i), 30_000))
		r.conclude("q", 1, amqp.AppendRejected(nil, nil))
		_, err := b.Replay("dead", broker.ReplayOptions{})
		mustSucceed(t, err)
	}
	if q, _ := b.Queue("q"); q.Count != 1 || q.Size/30_000 != 4 || q.AnnotationsDropped != 2 {
		t.Errorf("the queue has %d messages of %d bytes, and counts %d dropped annotations", q.Count, q.Size, q.AnnotationsDropped)
	}
}

func TestMoveRespectsTheAnnotationAllowance(t *testing.T) {
	b, r := startWithLimits(t, broker.Options{}, broker.Limits{}, queue.Definition{Name: "q", Waypoint: true}, queue.Definition{Name: "small", MaxSize: 100_000})
	r.enqueue("sender", "q", 10, message("m"))
	r.conclude("q", 10, annotated("x-opt-note", 10_000))
	if moved, err := b.MoveSelected("", "q", "small", broker.Selection{}, 0); moved != 2 || err == nil || !strings.Contains(err.Error(), "25000 bytes") || depth(b, "q") != 8 {
		t.Errorf("%d messages are moved and %d stay, with the error %v", moved, depth(b, "q"), err)
	}
}

// Earlier releases have stored annotations of any size.
func TestLargerStoredAnnotationsAreKept(t *testing.T) {
	t.Parallel()
	dir, done := t.TempDir(), make(chan error, 1)
	large := amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("x-opt-note"), Value: strings.Repeat("a", 200_000)}})
	payload := durableMessage("m")
	s, err := store.Open(dir, store.Options{})
	mustSucceed(t, err)
	mustSucceed(t, s.Load(func([]queue.Op) error { return nil }))
	s.Apply([]queue.Op{
		{Kind: queue.Declare, Queue: 1, Seq: 1, Definition: &queue.Definition{Name: "q", Durable: true, Waypoint: true, MaxSize: 1000}},
		{Kind: queue.Enqueue, Queue: 1, Seq: 1, Message: &queue.Message{Payload: payload, Size: uint32(len(payload)), Durable: true}},
		{Kind: queue.Redeliver, Queue: 1, Seq: 1, Annotations: large},
	}, func(err error) { done <- err })
	mustSucceed(t, errors.Join(<-done, s.Close()))
	b, r := startWithLimits(t, broker.Options{Dir: dir}, broker.Limits{})
	r.conclude("q", 1, annotated("x-opt-more", 1))
	if size := wantReturned(t, b, "q", 1); size != len(large) {
		t.Errorf("the message has %d bytes of annotations, want %d", size, len(large))
	}
	r.enqueue("sender", "q", 1, payload)
}
