package store

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/bbolt"

	"qdrouter/broker/queue"
	"qdrouter/internal/backupfile"
	"qdrouter/internal/testkit/smalldisk"
	"qdrouter/internal/testkit/testsize"
)

// publish returns the operations that add the copies of one message to queues 1 to n.
func publish(n queue.ID, seq queue.Seq, payload string) (ops []queue.Op) {
	m := durable(payload)
	m.Shared = uint64(seq)
	for q := range n {
		ops = append(ops, enqueue(q+1, seq, m))
	}
	return ops
}

func declareQueues(n queue.ID) (ops []queue.Op) {
	for q := range n {
		ops = append(ops, declare(q+1, fmt.Sprint("q", q+1), true))
	}
	return ops
}

// storedPayloads returns the number of shared payloads in the file. Each must have copies, and the right count of them.
func storedPayloads(t *testing.T, s *Store) int {
	t.Helper()
	flush(t, s)
	copies := copyChanges{}
	err := s.file.view(func(tx *bbolt.Tx) error {
		for q := newCursor(tx.Bucket(bucketQueues)); q.key != nil; q.next() {
			id, _, _ := parseQueueRecord(q.key, q.record)
			for m := newCursor(bucketOf(tx, frameMessage, id)); m.key != nil; m.next() {
				copies.count(m.record, id, seqOf(m.key), 1)
			}
		}
		for _, k := range []kind{frameMessage, recordCopies, framePiece} {
			var ids []queue.Seq
			for at := newCursor(bucketOf(tx, k, payloadQueue)); at.key != nil; at.next() {
				id := seqOf(at.key)
				ids = append(ids, id)
				if copies[id] == 0 || (k == recordCopies && !bytes.Equal(at.record, copiesRecord(id, copies[id]))) {
					t.Errorf("record %q of payload %d is %.8x, and the payload has %d copies", k, id, at.record, copies[id])
				}
			}
			if want := slices.Sorted(maps.Keys(copies)); k != framePiece && !slices.Equal(ids, want) {
				t.Errorf("records %q exist for the payloads %v, want %v", k, ids, want)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return len(copies)
}

func wantPayloads(t *testing.T, s *Store, want int) {
	t.Helper()
	if got := storedPayloads(t, s); got != want {
		t.Errorf("the file has %d shared payloads, want %d", got, want)
	}
}

func wantRead(t *testing.T, s *Store, q queue.ID, seq queue.Seq, want string) {
	t.Helper()
	got := []byte("no message")
	if err := s.Read(q, []queue.Seq{seq}, func(_ queue.Seq, payload []byte) { got = payload }); err != nil || string(got) != want {
		t.Errorf("message %d of queue %d: got %d bytes %.20q and %v, want %d bytes %.20q", seq, q, len(got), got, err, len(want), want)
	}
}

func storedVersion(s *Store) (version int) {
	s.file.view(func(tx *bbolt.Tx) (err error) {
		version, err = fileVersion(tx.Bucket(bucketMeta).Get(keyFormat))
		return err
	})
	return version
}

func TestASharedPayloadIsStoredOnceUntilItsLastCopyLeaves(t *testing.T) {
	for _, size := range []int{100_000, 3*pieceSize + 1} {
		s := open(t, t.TempDir(), Options{Memory: 1 << 30})
		defer s.Close()
		payload := strings.Repeat("p", size)
		ops := publish(10, 1, payload)
		apply(t, s, declareQueues(10)...)
		apply(t, s, ops...)
		wantRead(t, s, 7, 1, payload)
		wantPayloads(t, s, 1)
		wantRead(t, s, 7, 1, payload)
		for what, n := range map[string]int64{
			"the file": s.LiveBytes(), "the encoding": int64(len(AppendOps(nil, ops))), "the estimate": demandOf(SharePayloads(ops)).file,
			"the encoding in chunks": int64(len(bytes.Join(slices.Collect(EncodeOps(ops)), nil))), "the fan-out size": FanOutSize(size, 10),
		} {
			if n < int64(size) || n > 2*int64(size) {
				t.Errorf("%s has %d bytes for 10 copies of %d", what, n, size)
			}
		}
		memory := map[*byte]int{}
		err := s.Load(func(ops []queue.Op) error {
			for _, op := range ops {
				if m := op.Message; op.Kind == queue.Enqueue && string(m.Payload) == payload && m.Shared == 0 {
					memory[&m.Payload[0]]++
				}
			}
			return nil
		})
		if got := slices.Collect(maps.Values(memory)); err != nil || !slices.Equal(got, []int{10}) {
			t.Errorf("Load gives slices with %v copies and %v, want one with 10", got, err)
		}

		for q := queue.ID(1); q <= 8; q++ {
			apply(t, s, queue.Op{Kind: queue.Dequeue, Queue: q, Seq: 1}, queue.Op{Kind: queue.Dequeue, Queue: q, Seq: 1})
		}
		apply(t, s, queue.Op{Kind: queue.Delete, Queue: 9})
		wantPayloads(t, s, 1)
		wantRead(t, s, 10, 1, payload)
		apply(t, s, queue.Op{Kind: queue.Delete, Queue: 10})
		wantPayloads(t, s, 0)
	}
}

func TestOnlyASharedPayloadNeedsVersion3(t *testing.T) {
	long := strings.Repeat("p", minSharedSize)
	transient := publish(2, 1, long)
	transient[1].Message.Durable = false
	for name, tt := range map[string]struct {
		ops     []queue.Op
		version int
	}{
		"two copies":         {publish(2, 1, long), 3},
		"a short payload":    {publish(2, 1, long[1:]), 1},
		"one copy":           {publish(1, 1, long), 1},
		"one durable copy":   {transient, 1},
		"different payloads": {append(publish(1, 1, long), publish(2, 1, long+"2")[1]), 1},
	} {
		s := open(t, t.TempDir(), Options{})
		apply(t, s, append(declareQueues(2), tt.ops...)...)
		if got, encoded := storedVersion(s), frame(AppendOps(nil, tt.ops)); got != tt.version || (encoded.kind() == frameVersion) != (tt.version > 1) {
			t.Errorf("%s: the file has version %d and the encoding starts with %q, want version %d", name, got, encoded.kind(), tt.version)
		}
		for _, op := range tt.ops {
			if op.Message.Durable {
				wantRead(t, s, op.Queue, op.Seq, string(op.Message.Payload))
			}
		}
		s.Close()
	}
}

func TestABackupKeepsPayloadsShared(t *testing.T) {
	s := open(t, t.TempDir(), Options{})
	defer s.Close()
	payload := strings.Repeat("p", 2*pieceSize)
	apply(t, s, append(declareQueues(5), publish(5, 1, payload)...)...)
	var backup bytes.Buffer
	if err := s.Backup(t.Context(), backupfile.Header{}, &backup); err != nil {
		t.Fatal(err)
	}
	h, summary, err := backupfile.Read(bytes.NewReader(backup.Bytes()), backupfile.Visitor{})
	if err != nil || h.StoreVersion != 3 || summary.Messages != 5 || summary.Damaged != 0 || backup.Len() > 2*len(payload) {
		t.Errorf("the backup has %d bytes, version %d, %+v, %v", backup.Len(), h.StoreVersion, summary, err)
	}
	again := restored(t, backup.Bytes())
	wantPayloads(t, again, 1)
	wantRead(t, again, 5, 1, payload)
}

// Summaries list copies like other messages, and a compaction keeps payloads and counts.
func TestCopiesInADeepBacklogSurviveACompaction(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	s := open(t, t.TempDir(), Options{})
	defer s.Close()
	const n = summarizeAfter + 2*blockSpan
	payloadOf := func(seq queue.Seq) string { return fmt.Sprintf("%0600d", seq) }
	ops := declareQueues(2)
	for seq := queue.Seq(1); seq <= n; seq++ {
		ops = append(ops, publish(2, seq, payloadOf(seq))...)
	}
	apply(t, s, ops...)
	apply(t, s, append(declareQueues(3)[2:], enqueue(3, 1, durable(strings.Repeat("x", compactAbove))))...)
	flush(t, s)
	apply(t, s, append(dequeues(1, n, 1), queue.Op{Kind: queue.Delete, Queue: 3})...)
	await(t, "a compaction", func() bool { size, _ := s.file.usage(); return size < compactAbove })
	wantPayloads(t, s, n)
	wantRead(t, s, 2, n, payloadOf(n))
	summarized, sizes := false, map[uint32]int{}
	s.file.view(func(tx *bbolt.Tx) error { summarized = summariesOf(tx, 2) != nil; return nil })
	err := s.Load(func(ops []queue.Op) error {
		for _, op := range ops {
			if op.Kind == queue.Enqueue {
				sizes[op.Message.Size]++
			}
		}
		return nil
	})
	if err != nil || !summarized || !maps.Equal(sizes, map[uint32]int{600: n}) {
		t.Errorf("Load gives messages of the sizes %v and %v; summaries: %v", sizes, err, summarized)
	}
}

func TestDamageToSharedRecords(t *testing.T) {
	first, second := strings.Repeat("1", 1000), strings.Repeat("2", 1000)
	for name, tt := range map[string]struct {
		kind     kind
		queue    queue.ID
		intact   int // of the two copies of the first message
		salvaged int // the original of a rewritten payload is still in a freed page
		leftOver int // payloads, after both queues are deleted
	}{
		"the payload": {frameMessage, payloadQueue, 0, 2, 0},
		"a copy":      {frameMessage, 1, 1, 1, 1},
		"the count":   {recordCopies, payloadQueue, 2, 2, 1},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			s := open(t, dir, Options{})
			apply(t, s, slices.Concat(declareQueues(2), publish(2, 1, first), publish(2, 2, second))...)
			flush(t, s)
			// The damage is the last commit, because a later one, such as that of Close, may reuse the freed page.
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
			path := filepath.Join(dir, "queues.db")
			db, err := bbolt.Open(path, 0, &bbolt.Options{NoFreelistSync: true})
			if err != nil {
				t.Fatal(err)
			}
			var original, damaged []byte
			err = db.Update(func(tx *bbolt.Tx) error {
				b := bucketOf(tx, tt.kind, tt.queue)
				key, record := b.Cursor().First()
				original, damaged = bytes.Clone(record), bytes.Clone(record)
				damaged[len(damaged)-1] ^= 1
				return b.Put(key, damaged)
			})
			if db.Close(); err != nil {
				t.Fatal(err)
			}
			if tt.salvaged < 2 { // the freed page is damaged too
				file, err := os.ReadFile(path)
				if err == nil {
					err = os.WriteFile(path, bytes.ReplaceAll(file, original, damaged), 0)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			if c, _, err := Inspect(dir); err != nil || c.Damaged == 0 || c.Messages != 2+tt.intact {
				t.Errorf("Inspect gives %+v, %v; want damage and %d messages", c, err, 2+tt.intact)
			}
			salvaged := filepath.Join(t.TempDir(), "new")
			report, err := Salvage(dir, salvaged)
			if err != nil || report.Queues[0].Lost+report.Queues[1].Lost != 2-tt.salvaged {
				t.Errorf("Salvage gives %+v, %v; want %d lost messages", report, err, 2-tt.salvaged)
			}
			if got := modelOf(t, salvaged); strings.Count(got, "=11111111") != tt.salvaged || strings.Count(got, "=22222222") != 2 {
				t.Errorf("the salvaged store has\n%s", got)
			}

			s = open(t, dir, Options{Memory: 1 << 20})
			defer s.Close()
			if loaded(t, s); s.Skipped() != 2-tt.intact {
				t.Errorf("Load has skipped %d messages, want %d", s.Skipped(), 2-tt.intact)
			}
			apply(t, s, queue.Op{Kind: queue.Delete, Queue: 1})
			flush(t, s)
			if tt.intact > 0 {
				wantRead(t, s, 2, 1, first)
			}
			apply(t, s, queue.Op{Kind: queue.Delete, Queue: 2})
			flush(t, s)
			s.file.view(func(tx *bbolt.Tx) error {
				if n := bucketOf(tx, frameMessage, payloadQueue).Stats().KeyN; n != tt.leftOver {
					t.Errorf("%d payloads are left, want %d", n, tt.leftOver)
				}
				return nil
			})
		})
	}
}

func TestSubscriptionsAreDeletedOnADiskWithoutAFreeByte(t *testing.T) {
	testsize.Heavy(t)
	onSmallDisk(t, 160*mib, func(disk *smalldisk.Disk, s *Store) {
		const n = 80_000 // their counts take more than the file's reserve
		apply(t, s, declare(2, "other", true))
		payload := strings.Repeat("p", minSharedSize)
		for first := queue.Seq(1); first <= n; first += 4000 {
			var ops []queue.Op
			for seq := first; seq < first+4000; seq++ {
				ops = append(ops, publish(2, seq, payload)...)
			}
			apply(t, s, ops...)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		disk.Fill(0)
		s = open(t, s.dir, smallReserve)
		defer s.Close()
		apply(t, s, queue.Op{Kind: queue.Delete, Queue: 1})
		wantPayloads(t, s, n)
		apply(t, s, queue.Op{Kind: queue.Delete, Queue: 2})
		wantPayloads(t, s, 0)
	})
}

// BenchmarkFanOut publishes to 10 queues and flushes, with and without sharing.
func BenchmarkFanOut(b *testing.B) {
	for _, size := range []int{minSharedSize, 4 << 10, 64 << 10} {
		for _, shared := range []bool{false, true} {
			b.Run(fmt.Sprintf("size=%d/shared=%v", size, shared), func(b *testing.B) {
				s, err := Open(b.TempDir(), Options{})
				if err != nil {
					b.Fatal(err)
				}
				defer s.Close()
				payload, ops := strings.Repeat("p", size), declareQueues(10)
				for seq := queue.Seq(1); seq <= queue.Seq(b.N); seq++ {
					for _, op := range publish(10, seq, payload) {
						if !shared {
							op.Message.Shared = 0
						}
						ops = append(ops, op)
					}
					if seq%50 == 0 || seq == queue.Seq(b.N) {
						s.Apply(ops, func(error) {})
						ops = nil
					}
				}
				if err := s.Checkpoint(); err != nil {
					b.Fatal(err)
				}
				b.ReportMetric(float64(s.LiveBytes())/float64(b.N), "stored-B/op")
			})
		}
	}
}
