package broker_test

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"

	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/broker/store"
)

// backlog returns a data directory with one queue of count messages of size bytes.
func backlog(b *testing.B, count, size int) string {
	dir := b.TempDir()
	s, err := store.Open(dir, store.Options{})
	if err != nil {
		b.Fatal(err)
	}
	m := queue.Message{Payload: make([]byte, size), Size: uint32(size), Durable: true, Priority: 4, Arrived: 1_800_000_000_000}
	ops := []queue.Op{{Kind: queue.Declare, Queue: 1, Seq: 1, Definition: &queue.Definition{Name: "q", Durable: true}}}
	done := make(chan error, 1)
	for seq := 0; seq <= count; seq++ {
		if seq > 0 {
			ops = append(ops, queue.Op{Kind: queue.Enqueue, Queue: 1, Seq: queue.Seq(seq), Message: &m})
		}
		if len(ops) == 4096 || seq == count {
			s.Apply(ops, func(err error) { done <- err })
			if err := <-done; err != nil {
				b.Fatal(err)
			}
			ops = ops[:0]
		}
	}
	if err := s.Close(); err != nil {
		b.Fatal(err)
	}
	return dir
}

// borrowedStore is the store of a cluster member, which stays open when the leader's broker closes.
type borrowedStore struct{ *store.Store }

func (borrowedStore) Close() error { return nil }

// evict removes a file from the page cache, outside the measured time. It needs GNU dd.
func evict(b *testing.B, path string) {
	b.StopTimer()
	defer b.StartTimer()
	if out, err := exec.Command("dd", "if="+path, "iflag=nocache", "count=0").CombinedOutput(); err != nil {
		b.Skipf("%v: %s", err, out)
	}
}

// BenchmarkOpen measures how long a broker takes to open with a backlog: at a start, at a start after a reboot beside one read of its
// file, and on a cluster member that has just been elected. A failover takes the election in addition.
func BenchmarkOpen(b *testing.B) {
	for _, c := range []struct{ count, size int }{{0, 0}, {3_000_000, 100}, {50_000, 10_000}} {
		b.Run(fmt.Sprintf("%dx%dB", c.count, c.size), func(b *testing.B) {
			dir := backlog(b, c.count, c.size)
			path := filepath.Join(dir, "queues.db")
			measure := func(b *testing.B, o broker.Options, cold bool) {
				o.Name = "b"
				for b.Loop() {
					if cold {
						evict(b, path)
					}
					opened, err := broker.New(o)
					if err != nil {
						b.Fatal(err)
					}
					b.StopTimer()
					q, _ := opened.Queue("q")
					if err := opened.Close(); err != nil || q.Count != int64(c.count) {
						b.Fatalf("the queue has %d messages, %v", q.Count, err)
					}
					b.StartTimer()
				}
			}
			b.Run("start", func(b *testing.B) { measure(b, broker.Options{Dir: dir}, false) })
			b.Run("cold-start", func(b *testing.B) { measure(b, broker.Options{Dir: dir}, true) })
			b.Run("cold-read", func(b *testing.B) {
				for b.Loop() {
					evict(b, path)
					if out, err := exec.Command("dd", "if="+path, "of=/dev/null", "bs=1M").CombinedOutput(); err != nil {
						b.Fatalf("%v: %s", err, out)
					}
				}
			})
			b.Run("elected", func(b *testing.B) {
				s, err := store.Open(dir, store.Options{Memory: 64 << 20})
				if err != nil {
					b.Fatal(err)
				}
				defer s.Close()
				measure(b, broker.Options{Store: borrowedStore{s}}, false)
			})
		})
	}
}
