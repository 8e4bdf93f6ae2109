package store

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/bbolt"

	"qdrouter/broker/queue"
	"qdrouter/internal/testkit/testsize"
)

// A model is a simple in-memory version of the state that a store should have.
type model map[queue.ID]map[queue.Seq]string

func (m model) String() string {
	var b strings.Builder
	for _, q := range slices.Sorted(maps.Keys(m)) {
		fmt.Fprintf(&b, "%d:", q)
		for _, seq := range slices.Sorted(maps.Keys(m[q])) {
			fmt.Fprintf(&b, " %d=%s", seq, m[q][seq])
		}
		b.WriteString("\n")
	}
	return b.String()
}

func (m model) apply(ops []queue.Op) {
	for _, op := range ops {
		switch op.Kind {
		case queue.Declare:
			m[op.Queue] = map[queue.Seq]string{}
		case queue.Delete:
			delete(m, op.Queue)
		case queue.Enqueue:
			m[op.Queue][op.Seq] = fmt.Sprintf("%s/%d", op.Message.Payload[:8], op.Message.DeliveryCount)
		case queue.Dequeue:
			delete(m[op.Queue], op.Seq)
		case queue.Redeliver:
			payload, _, _ := strings.Cut(m[op.Queue][op.Seq], "/")
			m[op.Queue][op.Seq] = fmt.Sprintf("%s/%d", payload, op.DeliveryCount)
		}
	}
}

// modelOf loads the store in dir, as a starting broker would.
func modelOf(t *testing.T, dir string) string {
	t.Helper()
	s := open(t, dir, Options{Memory: 1 << 30})
	defer s.Close()
	m := model{}
	if err := s.Load(func(ops []queue.Op) error { m.apply(ops); return nil }); err != nil {
		t.Fatal(err)
	}
	if flush(t, s); s.Stats().Damaged == 0 {
		storedPayloads(t, s)
	}
	return m.String()
}

// copyDir copies the files of a running store, as a process that is killed now would leave them. The store may write meanwhile, so it
// reads them until two passes agree.
func copyDir(t *testing.T, from string) string {
	to := t.TempDir()
	var previous map[string][]byte
	for deadline := time.Now().Add(time.Minute); ; {
		files, err := readFiles(from)
		if err == nil && previous != nil && maps.EqualFunc(files, previous, bytes.Equal) {
			break
		}
		if previous = files; time.Now().After(deadline) {
			t.Errorf("the files in %s keep changing (%v)", from, err)
			return to
		}
	}
	for name, content := range previous {
		if err := os.WriteFile(filepath.Join(to, name), content, 0o600); err != nil {
			t.Error(err)
		}
	}
	return to
}

func readFiles(dir string) (map[string][]byte, error) {
	entries, err := os.ReadDir(dir)
	files := map[string][]byte{}
	for _, e := range entries {
		if files[e.Name()], err = os.ReadFile(filepath.Join(dir, e.Name())); err != nil {
			return nil, err
		}
	}
	return files, err
}

// randomOps returns a batch of operations that are valid in the state m.
func randomOps(r *rand.Rand, m model, next map[queue.ID]queue.Seq) []queue.Op {
	var ops []queue.Op
	for range 1 + r.IntN(20) {
		ids := slices.Sorted(maps.Keys(m))
		q := ids[r.IntN(len(ids))]
		seqs := slices.Sorted(maps.Keys(m[q]))
		var op queue.Op
		switch n := r.IntN(100); {
		case n == 99 && r.IntN(4) == 0:
			ops = append(ops, queue.Op{Kind: queue.Delete, Queue: q})
			m.apply(ops[len(ops)-1:])
			op = declare(slices.Max(ids)+1, fmt.Sprint("after ", q), true)
		case n >= 40 && n < 48:
			copies := randomPublish(r, ids, next, uint64(1+len(ops)))
			m.apply(copies)
			ops = append(ops, copies...)
			continue
		case n < 35 || len(seqs) == 0:
			next[q]++
			msg := durable(fmt.Sprintf("%08d%s", r.IntN(1e8), strings.Repeat("x", r.IntN(300))))
			if n == 0 {
				msg.Payload = append(msg.Payload, make([]byte, pieceSize+r.IntN(pieceSize))...)
			}
			op = enqueue(q, next[q], msg)
		case n < 95:
			op = queue.Op{Kind: queue.Dequeue, Queue: q, Seq: seqs[r.IntN(min(len(seqs), 3))]}
		default:
			op = queue.Op{Kind: queue.Redeliver, Queue: q, Seq: seqs[r.IntN(len(seqs))], DeliveryCount: uint32(1 + r.IntN(9))}
		}
		m.apply([]queue.Op{op})
		ops = append(ops, op)
	}
	return ops
}

// randomPublish returns the copies of one message for most of the queues. Its payload may be too short to be shared, or in pieces.
func randomPublish(r *rand.Rand, ids []queue.ID, next map[queue.ID]queue.Seq, shared uint64) (ops []queue.Op) {
	size := r.IntN(4 * minSharedSize)
	if r.IntN(40) == 0 {
		size += pieceSize
	}
	msg := durable(fmt.Sprintf("%08d%s", r.IntN(1e8), strings.Repeat("s", size)))
	msg.Shared = shared
	for _, q := range ids {
		if r.IntN(5) > 0 {
			next[q]++
			ops = append(ops, enqueue(q, next[q], msg))
		}
	}
	return ops
}

// After a crash at any step, the store has every batch that was reported done, and a prefix of the other batches, each complete.
func TestCompletedBatchesSurviveACrash(t *testing.T) {
	t.Parallel()
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	r := rand.New(rand.NewPCG(seed, 0))
	dir := t.TempDir()
	var done atomic.Int64
	type crash struct {
		step Step
		done int64
		dir  string
	}
	crashes := make(chan crash, 100)
	var steps atomic.Int64
	s := open(t, dir, Options{Fault: func(step Step) error {
		if n := steps.Add(1); len(crashes) < 30 && (step == StepCarry || n%17 == 0) {
			crashes <- crash{step, done.Load(), copyDir(t, dir)}
		}
		return nil
	}})
	m, next := model{}, map[queue.ID]queue.Seq{}
	ops := []queue.Op{declare(1, "a", true), declare(2, "b", true), declare(3, "c", true)}
	m.apply(ops)
	states := []string{model{}.String(), m.String()}
	for i := range 600 {
		last := make(chan error, 1)
		s.Apply(ops, func(err error) { done.Add(1); last <- err })
		if r.IntN(4) == 0 {
			if err := <-last; err != nil {
				t.Fatal(err)
			}
		}
		if i%200 == 199 {
			time.Sleep(flushAfter) // so that journals are flushed meanwhile
		}
		ops = randomOps(r, m, next)
		states = append(states, m.String())
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	close(crashes)
	for c := range crashes {
		// A batch can undo its own changes or earlier ones, so the same state can occur more than once.
		if got := modelOf(t, c.dir); !slices.Contains(states[c.done:], got) {
			t.Errorf("a crash at %q after %d batches left the state after %d", c.step, c.done, slices.Index(states, got))
		}
	}
	if got, want := modelOf(t, dir), states[600]; got != want {
		t.Errorf("closed, it has\n%swant\n%s", got, want)
	}
}

// A commit that was torn by a power failure has no effect, and earlier commits are kept.
func TestATornCommitHasNoEffect(t *testing.T) {
	big := durable("00000003" + strings.Repeat("x", 3*pageSize))
	// The third commit is at the third page; its middle is lost.
	dir := t.TempDir()
	var cut string
	s := open(t, dir, Options{Fault: func(step Step) error {
		if step == StepSync {
			cut = copyDir(t, dir)
		}
		return nil
	}})
	apply(t, s, declare(1, "q", true))
	apply(t, s, enqueue(1, 1, durable("00000001")), enqueue(1, 2, durable("00000002")))
	apply(t, s, queue.Op{Kind: queue.Dequeue, Queue: 1, Seq: 1}, enqueue(1, 3, big))
	s.Close()
	corruptByte(t, filepath.Join(cut, "journal.0"), 3*pageSize, 'x', 0)
	if got, want := modelOf(t, dir), "1: 2=00000002/0 3=00000003/0\n"; got != want {
		t.Errorf("whole: %q, want %q", got, want)
	}
	if got, want := modelOf(t, cut), "1: 1=00000001/0 2=00000002/0\n"; got != want {
		t.Errorf("in part: %q, want %q", got, want)
	}
}

// corruptByte overwrites one byte of a file. Its previous value must be was, unless that is 0.
func corruptByte(t *testing.T, path string, at int64, was, is byte) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	var b [1]byte
	if _, err := f.ReadAt(b[:], at); err != nil || was != 0 && b[0] != was {
		t.Fatalf("at %d there is %q (%v), want %q", at, b, err, was)
	}
	b[0] = is
	if _, err := f.WriteAt(b[:], at); err != nil {
		t.Fatal(err)
	}
}

// After the first disk error nothing is written or synced again, and every operation gets the error.
func TestADiskErrorIsFinal(t *testing.T) {
	t.Parallel()
	for _, step := range []Step{StepWrite, StepSync, StepCarry} {
		for _, broken := range []error{syscall.EIO, syscall.ENOSPC} {
			if broken == syscall.ENOSPC && step != StepSync {
				continue // see TestWritesWaitForSpace
			}
			t.Run(fmt.Sprintf("%s %v", step, broken), func(t *testing.T) {
				dir := t.TempDir()
				var fails atomic.Bool
				var after atomic.Int64
				s := open(t, dir, Options{Fault: func(at Step) error {
					if after.Load() > 0 {
						after.Add(1)
					}
					if at == step && fails.Load() {
						after.Add(1)
						return broken
					}
					return nil
				}})
				apply(t, s, declare(1, "q", true), enqueue(1, 1, durable("00000001")))
				fails.Store(true)
				result := make(chan error, 1)
				for seq := queue.Seq(2); ; seq++ {
					s.Apply([]queue.Op{enqueue(1, seq, durable("00000002"))}, func(err error) { result <- err })
					if err := <-result; errors.Is(err, broken) {
						break
					} else if err != nil {
						t.Fatalf("got %v, want %v", err, broken)
					}
				}
				if err := s.Stats().Failed; !errors.Is(err, broken) {
					t.Errorf("stats say %v, want %v", err, broken)
				}
				before := after.Load()
				fails.Store(false)
				s.Apply([]queue.Op{enqueue(1, 1<<40, durable("too late"))}, func(err error) { result <- err })
				if err := <-result; !errors.Is(err, broken) {
					t.Errorf("later: %v, want %v", err, broken)
				}
				if err := s.Close(); !errors.Is(err, broken) {
					t.Errorf("close: %v, want %v", err, broken)
				}
				if n := after.Load() - before; n > 0 {
					t.Errorf("%d steps were tried after the error", n)
				}
				if got := modelOf(t, dir); !strings.Contains(got, "1=00000001") || strings.Contains(got, "too late") {
					t.Errorf("the store has %s, want only the operations before the disk error", got)
				}
			})
		}
	}
}

// While the disk hangs, no operation is reported done, and Apply does not block.
func TestAHangingDiskDoesNotBlockApply(t *testing.T) {
	hang := make(chan struct{})
	var hangs atomic.Bool
	s := open(t, t.TempDir(), Options{Fault: func(step Step) error {
		if step == StepSync && hangs.Load() {
			<-hang
		}
		return nil
	}})
	defer s.Close()
	apply(t, s, declare(1, "q", true))
	hangs.Store(true)
	var done atomic.Int64
	all := make(chan struct{})
	for seq := queue.Seq(1); seq <= 1000; seq++ {
		s.Apply([]queue.Op{enqueue(1, seq, durable("waits"))}, func(err error) {
			if err != nil || done.Add(1) == 1000 {
				close(all)
			}
		})
	}
	if n := done.Load(); n > 0 {
		t.Errorf("%d operations were reported done before they were on the disk", n)
	}
	close(hang)
	<-all
}

// A message whose record is damaged is quarantined, and all other messages are loaded.
func TestAFlippedBitCostsOneMessage(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir, Options{})
	apply(t, s, declare(1, "q", true), enqueue(1, 1, durable("00000001")), enqueue(1, 2, durable("find-me!")), enqueue(1, 3, durable("00000003")))
	crashed := copyDir(t, dir)
	s.Close()

	flip := func(path string) {
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for at := range b { // freed pages may have copies
			if bytes.HasPrefix(b[at:], []byte("find-me!")) {
				corruptByte(t, path, int64(at), 'f', 'f'^1)
			}
		}
	}
	flip(filepath.Join(dir, "queues.db"))
	want := "1: 1=00000001/0 3=00000003/0\n"
	for range 2 {
		if got := modelOf(t, dir); got != want {
			t.Errorf("in the file: %q, want %q", got, want)
		}
	}
	db, err := bbolt.Open(filepath.Join(dir, "queues.db"), 0, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	db.View(func(tx *bbolt.Tx) error {
		if n := tx.Bucket(bucketDamaged).Stats().KeyN; n != 1 {
			t.Errorf("%d records were quarantined, want 1", n)
		}
		return nil
	})

	// In a journal: one commit is on the disk after it.
	s = open(t, crashed, Options{})
	apply(t, s, enqueue(1, 4, durable("find-me!")), enqueue(1, 5, durable("00000005")))
	apply(t, s, enqueue(1, 6, durable("00000006")))
	crashed = copyDir(t, crashed)
	s.Close()
	for _, name := range []string{"journal.0", "journal.1"} {
		if b, _ := os.ReadFile(filepath.Join(crashed, name)); strings.Contains(string(b), "00000006") {
			flip(filepath.Join(crashed, name))
		}
	}
	if got, want := modelOf(t, crashed), "1: 1=00000001/0 2=find-me!/0 3=00000003/0 5=00000005/0 6=00000006/0\n"; got != want {
		t.Errorf("in a journal: %q, want %q", got, want)
	}
}

func TestAFileThatCannotBeUsedIsRefused(t *testing.T) {
	tests := []struct {
		name  string
		spoil func(path string) error
		want  string
	}{
		{"truncated", func(path string) error { return os.Truncate(path, 2*pageSize) }, "the file is truncated: it has 8192 bytes but needs at least "},
		{"something else", func(path string) error { return os.WriteFile(path, []byte("hello"), 0o600) }, "this is not a bbolt file"},
		{"another version", func(path string) error {
			db, err := bbolt.Open(path, 0, nil)
			if err != nil {
				return err
			}
			defer db.Close()
			return db.Update(func(tx *bbolt.Tx) error { return tx.Bucket(bucketMeta).Put(keyFormat, []byte{0, 0, 0, 99}) })
		}, "the file has format version 99, and this program reads up to version"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			s := open(t, dir, Options{})
			apply(t, s, declare(1, "q", true))
			s.Close()
			if err := tt.spoil(filepath.Join(dir, "queues.db")); err != nil {
				t.Fatal(err)
			}
			if _, err := Open(dir, Options{}); err == nil || !strings.Contains(err.Error(), tt.want) || !strings.Contains(err.Error(), dir) {
				t.Errorf("got %v, want the path and %q", err, tt.want)
			}
		})
	}
}

func TestTheReserveOfTheDiskIsKept(t *testing.T) {
	s := open(t, t.TempDir(), Options{Reserve: 1 << 60})
	defer s.Close()
	if !s.Full() {
		t.Errorf("a disk with less than an exbibyte left is not full")
	}
	apply(t, s, declare(1, "q", true))
}

// A file that is mostly free pages is compacted while the store is in use.
func TestALongFileIsCompacted(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	dir := t.TempDir()
	s := open(t, dir, Options{})
	payload := strings.Repeat("x", 100_000)
	ops := []queue.Op{declare(1, "q", true)}
	const n = 450
	for seq := queue.Seq(1); seq <= n; seq++ {
		if ops = append(ops, enqueue(1, seq, durable(payload))); seq%50 == 0 {
			apply(t, s, ops...)
			ops = nil
		}
	}
	for seq := queue.Seq(1); seq < n; seq++ {
		ops = append(ops, queue.Op{Kind: queue.Dequeue, Queue: 1, Seq: seq})
	}
	apply(t, s, ops...)
	for deadline := time.Now().Add(20 * time.Second); s.Stats().Size > compactAbove; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("the file still has %d bytes, %d in use", s.Stats().Size, s.Stats().Live)
		}
	}
	apply(t, s, enqueue(1, n+1, durable("00000451")))
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if got, want := modelOf(t, dir), "1: 450=xxxxxxxx/0 451=00000451/0\n"; got != want {
		t.Errorf("there is %q, want %q", got, want)
	}
}

// Whichever page of the file is lost, the store opens or is refused without crashing the process.
func TestALostPageDoesNotCrashTheProcess(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir, Options{})
	ops := []queue.Op{declare(1, "q", true)}
	for seq := range queue.Seq(40) {
		ops = append(ops, enqueue(1, seq+1, durable(strings.Repeat("x", 500))))
	}
	apply(t, s, ops...)
	s.Close()
	whole, err := os.ReadFile(filepath.Join(dir, "queues.db"))
	if err != nil {
		t.Fatal(err)
	}
	refused := 0
	for at := 2 * pageSize; at < len(whole); at += pageSize {
		data, dir := slices.Clone(whole), t.TempDir()
		clear(data[at : at+pageSize])
		if err := os.WriteFile(filepath.Join(dir, "queues.db"), data, 0o600); err != nil {
			t.Fatal(err)
		}
		if s, err := Open(dir, Options{}); err == nil {
			s.Close()
		} else if refused++; !strings.Contains(err.Error(), "queues.db: the file is damaged") {
			t.Errorf("page %d: %v", at/pageSize, err)
		}
	}
	if refused == 0 {
		t.Error("no damaged page made Open fail, so the test detected nothing")
	}
}
