package store

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"testing"

	"go.etcd.io/bbolt"

	"qdrouter/broker/queue"
	"qdrouter/internal/testkit/testsize"
)

// wantSummariesTrue compares what Load gives with what the records say, and returns the number of summaries in use.
func wantSummariesTrue(t *testing.T, s *Store) (n int) {
	t.Helper()
	flush(t, s)
	type loadedOp struct {
		kind  queue.Kind
		entry summaryEntry
		rare  string
	}
	collect := func(memory int64) (all []loadedOp) {
		l := loader{store: s, memory: memory, batchSize: loadBatch, apply: func(ops []queue.Op) error {
			for _, op := range ops {
				if m := op.Message; m != nil {
					all = append(all, loadedOp{op.Kind, summaryEntry{op.Seq, m.Arrived, m.Expires, m.Duplicate, m.Size, m.DeliveryCount, m.Priority},
						string(m.Annotations) + string(rune(m.Format))})
				}
			}
			return nil
		}}
		if err := l.loadAhead(); err != nil {
			t.Fatal(err)
		}
		return all
	}
	if summarized, recorded := collect(0), collect(1<<40); !slices.Equal(summarized, recorded) {
		t.Fatalf("the summaries give %d operations, the records %d others", len(summarized), len(recorded))
	}
	s.file.view(func(tx *bbolt.Tx) error {
		if b := summariesOf(tx, 1); b != nil {
			b.ForEach(func(_, _ []byte) error { n++; return nil })
		}
		return nil
	})
	return n
}

func TestSummariesMatchTheRecords(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	r := rand.New(rand.NewPCG(3, 4))
	s := open(t, t.TempDir(), Options{})
	defer s.Close()
	d := declare(1, "q", true)
	d.Definition.DuplicateWindow = 5000
	apply(t, s, d)
	last, most := queue.Seq(0), 0
	for round := range 12 {
		var ops []queue.Op
		for range r.IntN(4000) {
			last += queue.Seq(1 + r.IntN(2))
			m := queue.Message{Payload: make([]byte, 1+r.IntN(200)), Durable: true, Priority: uint8(r.IntN(10)), DeliveryCount: uint32(r.IntN(2)),
				Arrived: r.Int64N(1 << 41), Expires: r.Int64N(2) * r.Int64N(1<<41), Duplicate: r.Uint64N(2) * r.Uint64()}
			switch r.IntN(5000) {
			case 0:
				m.Annotations = []byte{0xc1, 1, 0}
			case 1:
				m.Format = 7
			}
			ops = append(ops, enqueue(1, last, m))
		}
		anywhere := func() queue.Seq { return 1 + queue.Seq(r.Uint64N(uint64(last))) }
		for range 300 {
			ops = append(ops, queue.Op{Kind: queue.Dequeue, Queue: 1, Seq: anywhere()},
				queue.Op{Kind: queue.Redeliver, Queue: 1, Seq: anywhere(), DeliveryCount: uint32(round)})
		}
		apply(t, s, append(ops, enqueue(1, anywhere(), durable("placed by another site")))...)
		most = max(most, wantSummariesTrue(t, s))
	}
	apply(t, s, dequeues(1, last, 1)...)
	if n := wantSummariesTrue(t, s); n != 0 || most < 10 {
		t.Errorf("there were at most %d summaries, and the empty queue has %d", most, n)
	}
}

func TestSummariesThatCannotBeTrustedAreIgnored(t *testing.T) {
	t.Parallel()
	const seq = 6 * blockSpan
	for name, spoil := range map[string]func(tx *bbolt.Tx) error{
		"an older release removed a message": func(tx *bbolt.Tx) error {
			messages := bucketOf(tx, frameMessage, 1)
			messages.SetSequence(messages.Sequence() - digest(1, seq))
			return messages.Delete(keyOf(seq))
		},
		"an older release replaced a message": func(tx *bbolt.Tx) error {
			m := durable("another")
			tx.Bucket(bucketMeta).Put(keyJournal, binary.BigEndian.AppendUint64(nil, 99))
			return bucketOf(tx, frameMessage, 1).Put(keyOf(seq), frame(appendMessage(nil, 1, seq, &m)).record())
		},
		"a summary is damaged": func(tx *bbolt.Tx) error {
			summaries := bucketOf(tx, recordSummary, 1)
			record := bytes.Clone(summaries.Get(keyOf(seq)))
			record[20] ^= 2
			return summaries.Put(keyOf(seq), record)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := open(t, t.TempDir(), Options{})
			defer s.Close()
			apply(t, s, append([]queue.Op{declare(1, "q", true)}, enqueues(1, seq+10, 10)...)...)
			if wantSummariesTrue(t, s) == 0 {
				t.Fatal("there is no summary")
			}
			if err := s.file.db.Update(spoil); err != nil {
				t.Fatal(err)
			}
			wantSummariesTrue(t, s)
			apply(t, s, enqueues(seq+11, seq+20, 10)...)
			wantSummariesTrue(t, s)
		})
	}
}
