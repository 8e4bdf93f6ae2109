package store

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"qdrouter/broker/queue"
	"qdrouter/internal/testkit/alloctest"
)

func largeMessage(size int) queue.Message {
	m := durable("")
	m.Payload = make([]byte, size)
	rand.NewChaCha8([32]byte{}).Read(m.Payload)
	return m
}

func replicateChunks(s *Store, ops []queue.Op) error {
	done := make(chan error, 1)
	s.ReplicateChunks(func(yield func([]byte, error) bool) {
		EncodeOps(ops)(func(chunk []byte) bool { return yield(chunk, nil) })
	}, []byte("mark"), func(err error) { done <- err })
	return <-done
}

func applyOps(s *Store, ops []queue.Op) error {
	done := make(chan error, 1)
	s.Apply(ops, func(err error) { done <- err })
	return <-done
}

var waysToCommit = map[string]func(*Store, []queue.Op) error{"applied": applyOps, "replicated": replicateChunks}

func TestALargeCommitIsStreamed(t *testing.T) {
	const size = 20 * mib
	large := largeMessage(size)
	ops := slices.Concat([]queue.Op{declare(1, "q", true)}, enqueues(1, 300, 10_000), []queue.Op{enqueue(1, 301, large)}, enqueues(302, 302, 10))
	for name, commit := range waysToCommit {
		t.Run(name, func(t *testing.T) {
			dir, flushAllowed := t.TempDir(), make(chan struct{})
			s := open(t, dir, Options{Fault: func(step Step) error {
				if step == StepCarry {
					<-flushAllowed
				}
				return nil
			}})
			defer s.Close()
			defer close(flushAllowed)
			var err error
			if n := alloctest.Bytes(func() { err = commit(s, ops) }); err != nil || n > size/2 {
				t.Errorf("the commit allocated %d bytes, %v", n, err)
			}
			crashed := open(t, copyDir(t, dir), Options{})
			defer crashed.Close()
			wantMessages(t, crashed, 302)
			for _, s := range []*Store{s, crashed} { // from the journal, and from the file
				var got []byte
				if err := s.Read(1, []queue.Seq{301}, func(_ queue.Seq, payload []byte) { got = payload }); err != nil || !bytes.Equal(got, large.Payload) {
					t.Errorf("read %d bytes that differ from the message, %v", len(got), err)
				}
			}
		})
	}
}

func TestBadChunksLeaveTheStoreUnchanged(t *testing.T) {
	s := open(t, t.TempDir(), Options{})
	defer s.Close()
	done := make(chan error, 1)
	s.ReplicateChunks(func(yield func([]byte, error) bool) {
		_ = yield(AppendOps(nil, append([]queue.Op{declare(1, "q", true)}, enqueues(1, 1, 10)...)), nil) && yield(newerFrames["operation"], nil)
	}, nil, func(err error) { done <- err })
	if err := <-done; !errors.Is(err, errNewer) {
		t.Errorf("got %v, want ErrNewer", err)
	}
	wantMessages(t, s, 0)
}

// BenchmarkLargeMessage reports what the store allocates to put a 50 MB message into the journal and the file, as a
// multiple of its size. The message itself is not counted.
func BenchmarkLargeMessage(b *testing.B) {
	const size = 50_000_000
	m := largeMessage(size)
	for name, commit := range waysToCommit {
		b.Run(name, func(b *testing.B) {
			var total int64
			for b.Loop() {
				s, err := Open(b.TempDir(), Options{})
				if err != nil {
					b.Fatal(err)
				}
				total += alloctest.Bytes(func() { err = errors.Join(commit(s, []queue.Op{declare(1, "q", true), enqueue(1, 1, m)}), s.Close()) })
				if err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(total)/float64(b.N)/size, "copies")
		})
	}
}
