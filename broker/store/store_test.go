package store

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/broker/queue"
	"qdrouter/internal/testkit/testsize"
)

// open opens a store in dir that is closed at the end of the test, unless that was done.
func open(t *testing.T, dir string, o Options) *Store {
	t.Helper()
	o.Logf = t.Logf
	s, err := Open(dir, o)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// apply waits until ops are on the disk.
func apply(t *testing.T, s *Store, ops ...queue.Op) {
	t.Helper()
	done := make(chan error, 1)
	s.Apply(ops, func(err error) { done <- err })
	if err := <-done; err != nil {
		t.Fatal(err)
	}
}

func declare(id queue.ID, name string, durable bool) queue.Op {
	return queue.Op{Kind: queue.Declare, Queue: id, Seq: 1, Definition: &queue.Definition{Name: name, Durable: durable, MaxCount: 7}}
}

func enqueue(id queue.ID, seq queue.Seq, m queue.Message) queue.Op {
	m.Size = uint32(len(m.Payload))
	return queue.Op{Kind: queue.Enqueue, Queue: id, Seq: seq, Message: &m}
}

func durable(payload string) queue.Message {
	return queue.Message{Payload: []byte(payload), Durable: true, Priority: 4, Arrived: 1_700_000_000_000}
}

// loaded returns the operations that Load yields, one per line.
func loaded(t *testing.T, s *Store) []string {
	t.Helper()
	var lines []string
	err := s.Load(func(ops []queue.Op) error {
		for _, op := range ops {
			lines = append(lines, text(op))
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return lines
}

func text(op queue.Op) string {
	switch op.Kind {
	case queue.Declare:
		return fmt.Sprintf("declare %d next %d: %+v", op.Queue, op.Seq, *op.Definition)
	case queue.Enqueue:
		return fmt.Sprintf("enqueue %d.%d: %+v", op.Queue, op.Seq, *op.Message)
	case queue.SetFlow:
		return fmt.Sprintf("flow %d: %v %d", op.Queue, op.Stopped, op.StoppedCount)
	}
	return fmt.Sprintf("%+v", op)
}

func wantLoaded(t *testing.T, s *Store, want ...queue.Op) {
	t.Helper()
	var lines []string
	for _, op := range want {
		lines = append(lines, text(op))
	}
	if got := loaded(t, s); !slices.Equal(got, lines) {
		t.Errorf("loaded:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(lines, "\n"))
	}
}

func TestDurableStateSurvivesReopening(t *testing.T) {
	dir := t.TempDir() + "/new/b1"
	s := open(t, dir, Options{})
	full := queue.Message{Payload: []byte("all fields"), Durable: true, Priority: 9, DeliveryCount: 3,
		Expires: 1_800_000_000_000, Arrived: 1_700_000_000_000, Duplicate: 1<<63 + 5, Annotations: []byte{0xc1, 1, 0}}
	passing := durable("not durable")
	passing.Durable = false
	apply(t, s, declare(1, "orders", true), declare(2, "scratch", false), declare(3, "gone", true), declare(4, "idle", true))
	apply(t, s, enqueue(1, 1, full), enqueue(1, 2, durable("taken")), enqueue(1, 3, passing), enqueue(1, 4, durable("failed")),
		enqueue(1, 5, durable("last, taken")), enqueue(2, 1, durable("queue is not durable")), enqueue(3, 1, durable("queue goes")))
	apply(t, s,
		queue.Op{Kind: queue.Dequeue, Queue: 1, Seq: 2}, queue.Op{Kind: queue.Dequeue, Queue: 1, Seq: 5},
		queue.Op{Kind: queue.Redeliver, Queue: 1, Seq: 3, DeliveryCount: 1},
		queue.Op{Kind: queue.Redeliver, Queue: 1, Seq: 4, DeliveryCount: 2, Annotations: []byte{0xc1, 1, 0}},
		queue.Op{Kind: queue.SetFlow, Queue: 1, Stopped: true, StoppedCount: 12},
		queue.Op{Kind: queue.Delete, Queue: 3})
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}

	failed := durable("failed")
	failed.DeliveryCount, failed.Annotations = 2, []byte{0xc1, 1, 0}
	orders := declare(1, "orders", true)
	orders.Seq = 6
	want := []queue.Op{
		orders, enqueue(1, 1, full), enqueue(1, 4, failed), {Kind: queue.SetFlow, Queue: 1, Stopped: true, StoppedCount: 12},
		declare(4, "idle", true), {Kind: queue.SetFlow, Queue: 4},
	}
	s = open(t, dir, Options{Memory: 1000})
	wantLoaded(t, s, want...)
	apply(t, s, queue.Op{Kind: queue.Dequeue, Queue: 1, Seq: 1}, queue.Op{Kind: queue.Dequeue, Queue: 1, Seq: 4})
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}

	s = open(t, dir, Options{})
	defer s.Close()
	wantLoaded(t, s, want[0], want[3], want[4], want[5])
}

func TestPayloadsBeyondTheMemoryAreReadLater(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir, Options{})
	sent := map[queue.Seq][]byte{}
	ops := []queue.Op{declare(1, "q", true)}
	for seq, size := range []int{1: 10, 2: 100, 3: pieceSize, 4: pieceSize + 1, 5: 3*pieceSize + 7} {
		if size > 0 {
			m := durable(strings.Repeat(string(rune('a'+seq)), size))
			sent[queue.Seq(seq)] = m.Payload
			ops = append(ops, enqueue(1, queue.Seq(seq), m))
		}
	}
	apply(t, s, ops...)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}

	s = open(t, dir, Options{Memory: 50})
	defer s.Close()
	var later []queue.Seq
	got := map[queue.Seq][]byte{}
	err := s.Load(func(ops []queue.Op) error {
		for _, op := range ops {
			if op.Kind != queue.Enqueue {
				continue
			}
			if int(op.Message.Size) != len(sent[op.Seq]) {
				t.Errorf("message %d has size %d, want %d", op.Seq, op.Message.Size, len(sent[op.Seq]))
			}
			if op.Message.Payload == nil {
				later = append(later, op.Seq)
			} else {
				got[op.Seq] = op.Message.Payload
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if want := []queue.Seq{2, 3, 4, 5}; !slices.Equal(later, want) {
		t.Errorf("to be read later: %v, want %v", later, want)
	}
	if err := s.Read(1, append(later, 99), func(seq queue.Seq, payload []byte) { got[seq] = payload }); err != nil {
		t.Fatal(err)
	}
	if !maps.EqualFunc(got, sent, bytes.Equal) {
		t.Errorf("payloads differ from those that were stored")
	}
}

func TestTheDirectoryIsLocked(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := open(t, dir, Options{})
	defer s.Close()
	_, err := Open(dir, Options{})
	if err == nil || !strings.Contains(err.Error(), dir+" is in use by process ") {
		t.Errorf("a second Open returned %v, want an error that names the lock's holder", err)
	}
}

// A consumer that detaches with very many messages changes all their delivery counts. Flushing that must not take minutes.
func TestManyChangesAtOnce(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	const n = 200_000
	s := open(t, t.TempDir(), Options{})
	apply(t, s, declare(1, "q", true))
	m := durable("m")
	came, failed := make([]queue.Op, n), make([]queue.Op, n)
	for i := range came {
		seq := queue.Seq(i + 1)
		came[i] = queue.Op{Kind: queue.Enqueue, Queue: 1, Seq: seq, Message: &m}
		failed[i] = queue.Op{Kind: queue.Redeliver, Queue: 1, Seq: seq, DeliveryCount: 1}
	}
	apply(t, s, came...)
	apply(t, s, failed...)
	done := make(chan error, 1)
	go func() { done <- s.Close() }()
	select {
	case err := <-done:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(time.Minute):
		t.Fatal("the flush has not finished after a minute")
	}
}

func TestAfterFlushWaitsWithoutDelayingCommits(t *testing.T) {
	t.Parallel()
	flushing, resume := make(chan struct{}, 1), make(chan struct{})
	s := open(t, t.TempDir(), Options{Fault: func(step Step) error {
		if step == StepCarry {
			select {
			case flushing <- struct{}{}:
			default:
			}
			<-resume
		}
		return nil
	}})
	defer s.Close()
	apply(t, s, declare(1, "q", true))
	<-flushing
	done := make(chan error, 1)
	s.AfterFlush(func(err error) { done <- err })
	apply(t, s, enqueue(1, 1, durable("m")))
	early := len(done) > 0
	close(resume)
	if err := <-done; early || err != nil {
		t.Errorf("the callback has the error %v; it came during the flush: %v", err, early)
	}
}
