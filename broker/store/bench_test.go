package store

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"qdrouter/broker/queue"
)

// BenchmarkStore enqueues messages of 100 bytes and dequeues them once they are stored, with window messages in flight. Operations
// arrive in batches of 50, as they do from a connection.
func BenchmarkStore(b *testing.B) {
	for _, window := range []int{1, 100, 250, 1000} {
		b.Run(fmt.Sprintf("window=%d", window), func(b *testing.B) {
			s, err := Open(b.TempDir(), Options{})
			if err != nil {
				b.Fatal(err)
			}
			defer s.Close()
			done := make(chan []queue.Op, window)
			each := min(window, 50)
			m := durable(fmt.Sprintf("%100d", 0))
			m.Size = 100
			seq := queue.Seq(0)
			s.Apply([]queue.Op{declare(1, "q", true)}, func(error) {})
			b.ResetTimer()
			under, left := 0, b.N
			for left > 0 || under > 0 {
				for ; left > 0 && under < window; under += each {
					ops := make([]queue.Op, each)
					for i := range ops {
						seq++
						ops[i] = queue.Op{Kind: queue.Enqueue, Queue: 1, Seq: seq, Message: &m}
					}
					left -= each
					s.Apply(ops, func(err error) {
						if err != nil {
							b.Error(err)
						}
						done <- ops
					})
				}
				ops := <-done
				if ops[0].Kind == queue.Dequeue {
					under -= each
					continue
				}
				for i := range ops {
					ops[i] = queue.Op{Kind: queue.Dequeue, Queue: 1, Seq: ops[i].Seq}
				}
				s.Apply(ops, func(error) { done <- ops })
			}
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "msgs/s")
			b.ReportMetric(float64(s.Stats().Ops)/float64(s.Stats().Commits), "ops/commit")
		})
	}
}

// reportMedian times each step and reports the median, because other disk activity dominates the mean.
func reportMedian(b *testing.B, step func(i int64)) {
	var took []time.Duration
	for i := int64(0); b.Loop(); i++ {
		start := time.Now()
		step(i)
		took = append(took, time.Since(start))
	}
	slices.Sort(took)
	b.ReportMetric(float64(took[len(took)/2]), "ns/median")
}

// BenchmarkCommit stores one message at a time, and compares that with two fsyncs of the same size on the same disk.
func BenchmarkCommit(b *testing.B) {
	b.Run("two fsyncs", func(b *testing.B) {
		f, err := os.Create(filepath.Join(b.TempDir(), "f"))
		if err != nil {
			b.Fatal(err)
		}
		defer f.Close()
		f.Write(zeros[:])
		f.Sync()
		reportMedian(b, func(i int64) {
			for range 2 {
				f.WriteAt(zeros[:pageSize], i%(growthStep/pageSize)*pageSize)
				if err := f.Sync(); err != nil {
					b.Fatal(err)
				}
			}
		})
	})
	b.Run("a message", func(b *testing.B) {
		s, err := Open(b.TempDir(), Options{})
		if err != nil {
			b.Fatal(err)
		}
		defer s.Close()
		done := make(chan error, 1)
		m := durable(fmt.Sprintf("%100d", 0))
		commit := func(op queue.Op) {
			s.Apply([]queue.Op{op}, func(err error) { done <- err })
			if err := <-done; err != nil {
				b.Fatal(err)
			}
		}
		commit(declare(1, "q", true))
		reportMedian(b, func(i int64) { commit(enqueue(1, queue.Seq(i+1), m)) })
	})
}
