package queue

import (
	"fmt"
	"runtime"
	"testing"

	"qdrouter/internal/testkit/testsize"
)

// backlog returns a queue with n messages of 100 bytes, as a store loads them: without payloads.
func backlog(tb testing.TB, n int) (*State, *Queue) {
	s := &State{}
	b, q, err := s.Declare(nil, &Definition{Name: "q", Durable: true})
	if err != nil {
		tb.Fatal(err)
	}
	s.Apply(b)
	m := &Message{Size: 100, Priority: 4, Durable: true, Arrived: 1}
	op := []Op{{Kind: Enqueue, Queue: q.ID, Message: m}}
	for i := range n {
		op[0].Seq = Seq(i + 1)
		s.Apply(op)
	}
	return s, q
}

func heap() int64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func TestMemoryOfQueues(t *testing.T) {
	testsize.Long(t)
	before := heap()
	s, q := backlog(t, 1e6)
	if n := heap() - before; n > 40<<20 {
		t.Errorf("a million messages whose payloads are on disk take %d bytes", n)
	}
	runtime.KeepAlive(s)
	for seq := range Seq(1e6) { // one in 64 stays
		if seq%64 > 0 {
			s.Apply(q.Remove(nil, seq, Taken))
		}
	}
	ops, m := []Op(nil), &Message{Size: 100}
	for range 1200000 {
		ops, _ = q.Propose(ops[:0], m)
		ops = q.Remove(ops, ops[0].Seq, Taken)
		s.Apply(ops)
	}
	if n := heap() - before; n > 12<<20 {
		t.Errorf("%d messages left far apart take %d bytes", q.Stats().Count, n)
	}
	runtime.KeepAlive(s)

	before = heap()
	idle := &State{}
	for i := range 1000 {
		b, q, err := idle.Declare(nil, &Definition{Name: fmt.Sprint("q", i)})
		if err != nil {
			t.Fatal(err)
		}
		b, _ = q.Propose(b, &Message{Payload: []byte("m"), Size: 1})
		idle.Apply(q.Remove(b, 1, Taken))
	}
	if n := (heap() - before) / 1000; n > 2048 {
		t.Errorf("an idle queue takes %d bytes", n)
	}
	runtime.KeepAlive(idle)
}

// Short messages stay within the payload memory limit, although each takes more memory than its length.
func TestMemoryOfShortPayloads(t *testing.T) {
	before := heap()
	s := &State{Memory: 16 << 20}
	ops, q, _ := s.Declare(nil, &Definition{Name: "q", Durable: true})
	for range 300_000 {
		ops, _ = q.Propose(ops, &Message{Payload: make([]byte, 20), Size: 20, Durable: true})
		s.Apply(ops)
		ops = ops[:0]
	}
	if n := heap() - before; n > s.Memory {
		t.Errorf("the messages take %d bytes, above the payload memory limit", n)
	}
	runtime.KeepAlive(s)
}

// BenchmarkPassing enqueues, acquires and dequeues one message, next to a backlog.
func BenchmarkPassing(b *testing.B) {
	for _, n := range []int{0, 1000, 1000000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			s, q := backlog(b, 0)
			c := &Consumer{}
			q.Attach(c)
			m := &Message{Payload: make([]byte, 100), Size: 100, Priority: 4, Arrived: 1, Lacks: ExpiryFields | GroupField}
			var ops []Op
			for range n {
				ops, _ = q.Propose(ops[:0], m)
				s.Apply(ops)
			}
			b.ReportAllocs()
			for b.Loop() {
				ops, _ = q.Propose(ops[:0], m)
				s.Apply(ops)
				seq, _, _ := c.Next()
				ops = q.Remove(ops[:0], seq, Taken)
				s.Apply(ops)
			}
		})
	}
}

// BenchmarkReturning releases a message into the middle of a queue, whose other consumers match nothing.
func BenchmarkReturning(b *testing.B) {
	for _, n := range []int{1000, 1000000} {
		for _, others := range []int{0, 100} {
			b.Run(fmt.Sprintf("%d/%d", n, others), func(b *testing.B) {
				_, q := backlog(b, n)
				for s := range Seq(n) {
					q.Load(s+1, []byte("m"))
				}
				none := make([]*Consumer, others)
				for i := range none {
					none[i] = &Consumer{Match: func(*Message) bool { return false }}
					q.Attach(none[i])
					none[i].Next()
				}
				b.ReportAllocs()
				for i := 0; b.Loop(); i++ {
					s := Seq(i*7919%n + 1)
					q.Acquire(s)
					q.Release(s, nil, false)
					for _, c := range none {
						c.Next()
					}
				}
			})
		}
	}
}
