package store

import (
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"qdrouter/broker/queue"
)

func replicate(t *testing.T, s *Store, mark string, ops ...queue.Op) {
	t.Helper()
	frames := AppendOps(nil, ops)
	if err := check(frames); err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	s.Replicate(frames, []byte(mark), func(err error) { done <- err })
	if err := <-done; err != nil {
		t.Fatal(err)
	}
}

// A replica that receives the encoding of any operations has the same state as the original, whenever each flushes its journals.
func TestReplicasAreEqual(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(1, 2))
	dir := t.TempDir()
	original, replica := open(t, t.TempDir(), Options{Memory: 1 << 20}), open(t, dir, Options{Memory: 1 << 20})
	m, next := model{}, map[queue.ID]queue.Seq{}
	total := 3000
	if os.Getenv("QDROUTER_FULL") == "1" {
		total = 1_000_000
	}
	for done := 0; done < total; {
		ops := []queue.Op{declare(1, "a", true), declare(2, "b", true), declare(3, "c", true)}
		if done == 0 {
			m.apply(ops)
		} else {
			ops = randomOps(r, m, next)
		}
		for _, q := range slices.Sorted(maps.Keys(m)) { // the model is slow with long queues
			if len(m[q]) > 200 {
				ops = append(ops, queue.Op{Kind: queue.Dequeue, Queue: q, Seq: slices.Max(slices.Collect(maps.Keys(m[q])))})
				m.apply(ops[len(ops)-1:])
			}
		}
		done += len(ops)
		apply(t, original, ops...)
		replicate(t, replica, "m", ops...)
		if n := r.IntN(40); n < 4 {
			flush(t, []*Store{original, replica}[min(n, 1)])
		}
	}
	if a, b := storedPayloads(t, original), storedPayloads(t, replica); a != b || a == 0 {
		t.Errorf("the original has %d shared payloads, the replica %d", a, b)
	}
	replica.Close()
	if got := modelOf(t, dir); got != m.String() {
		t.Errorf("the replica has\n%s\nwant\n%s", got, m)
	}
	replica = open(t, dir, Options{Memory: 1 << 20})
	const last = 1 << 20 // above the ids of randomOps
	long := enqueue(last, 1, durable(strings.Repeat("long", pieceSize)))
	for _, ops := range [][]queue.Op{{declare(last, "last", true), long}, {{Kind: queue.SetFlow, Queue: last, Stopped: true, StoppedCount: 3}}} {
		apply(t, original, ops...)
		replicate(t, replica, "m", ops...)
	}
	for _, s := range []*Store{original, replica} {
		if err := s.Checkpoint(); err != nil {
			t.Fatal(err)
		}
	}
	if a, b := loaded(t, original), loaded(t, replica); !slices.Equal(a, b) || len(a) < 10 {
		t.Errorf("the original has %d operations to load, the replica %d others", len(a), len(b))
	}
	digests := [3]uint64{}
	digests[0], _ = original.Digest()
	digests[1], _ = replica.Digest()
	replicate(t, replica, "m", queue.Op{Kind: queue.Dequeue, Queue: last, Seq: 1})
	replica.Checkpoint()
	digests[2], _ = replica.Digest()
	if digests[0] != digests[1] || digests[1] == digests[2] {
		t.Errorf("the digests are %x; want the first two equal, and the third, which lacks a message, different", digests)
	}
	original.Close()
	replica.Close()
}

// A mark is stored atomically with its operations, also across a crash.
func TestMarksStayWithTheirOperations(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir, Options{Memory: 1 << 20})
	replicate(t, s, "one", declare(1, "q", true), enqueue(1, 1, durable("a")))
	for range 2 {
		crashed := open(t, copyDir(t, dir), Options{Memory: 1 << 20})
		if got := string(crashed.Mark()); got != "one" {
			t.Errorf("the mark is %q", got)
		}
		wantLoaded(t, crashed, declareNext(1, "q", 2), enqueue(1, 1, durable("a")), queue.Op{Kind: queue.SetFlow, Queue: 1})
		crashed.Close()
		if err := s.Checkpoint(); err != nil {
			t.Fatal(err)
		}
	}
	replicate(t, s, "two")
	s.Close()
	s = open(t, dir, Options{Memory: 1 << 20})
	defer s.Close()
	if got := string(s.Mark()); got != "two" {
		t.Errorf("the mark is %q", got)
	}
}

func declareNext(id queue.ID, name string, next queue.Seq) queue.Op {
	op := declare(id, name, true)
	op.Seq = next
	return op
}

// An installed copy replaces a store completely, even if both stores wrote journals with the same commits.
func TestACopyIsInstalled(t *testing.T) {
	source, dir := open(t, t.TempDir(), Options{Memory: 1 << 20}), t.TempDir()
	defer source.Close()
	replicate(t, source, "first", declare(1, "q", true), enqueue(1, 1, durable("a")))
	copied := func() {
		t.Helper()
		if err := source.Checkpoint(); err != nil {
			t.Fatal(err)
		}
		f, err := os.Create(dir + "/copy")
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		if _, err := source.Copy(f); err != nil {
			t.Fatal(err)
		}
		if err := Install(dir, dir+"/copy"); err != nil {
			t.Fatal(err)
		}
	}
	copied()
	target := open(t, dir, Options{Memory: 1 << 20})
	for i := range queue.Seq(5) {
		replicate(t, target, "later", enqueue(1, 2+i, durable("only here")))
	}
	journal, err := os.ReadFile(dir + "/journal.0")
	if err != nil {
		t.Fatal(err)
	}
	target.Close()
	if err := os.WriteFile(dir+"/journal.0", journal, 0o600); err != nil { // as after a crash
		t.Fatal(err)
	}
	copied()
	target = open(t, dir, Options{Memory: 1 << 20})
	defer target.Close()
	if got := string(target.Mark()); got != "first" {
		t.Errorf("the mark is %q", got)
	}
	wantLoaded(t, target, declareNext(1, "q", 2), enqueue(1, 1, durable("a")), queue.Op{Kind: queue.SetFlow, Queue: 1})
}

func TestDamagedOperationsAreNotReplicated(t *testing.T) {
	b := AppendOps(nil, []queue.Op{declare(1, "q", true), enqueue(1, 1, durable("a"))})
	for i := range b {
		b[i] ^= 1
		if check(b) == nil {
			t.Errorf("damage to byte %d is not detected", i)
		}
		b[i] ^= 1
	}
}
