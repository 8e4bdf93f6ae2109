package store

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"go.etcd.io/bbolt"

	"qdrouter/broker/internal/boltpage"
	"qdrouter/broker/queue"
	"qdrouter/internal/backupfile"
	"qdrouter/internal/testkit/damagetest"
	"qdrouter/internal/testkit/testsize"
)

// damageSpecimen returns the files of a store with every kind of record and with outdated pages, after a clean stop and after a kill.
func damageSpecimen(t *testing.T) (stopped, killed files) {
	dir := t.TempDir()
	s := open(t, dir, Options{})
	ops := declareQueues(40) // more than a page of buckets and of definitions
	ops[0].Definition.DuplicateWindow = 300
	apply(t, s, ops...)
	apply(t, s, enqueues(1, summarizeAfter+2*blockSpan, 1)...)
	last := queue.Seq(summarizeAfter + 2*blockSpan)
	flush(t, s)
	apply(t, s, dequeues(2, summarizeAfter+blockSpan+500, 1)...)
	for round := range 7 {
		if round < 6 {
			flush(t, s)
		}
		for range 3 {
			last++
			m := durable(fmt.Sprint("message ", last))
			m.Duplicate = uint64(last)
			ops = append(publish(3, 2*last, strings.Repeat("shared", 100)), enqueue(1, 2*last+1, m), enqueue(queue.ID(4+last%30), last, m))
			for i := range queue.Seq(20) {
				ops = append(ops, queue.Op{Kind: queue.Redeliver, Queue: 1, Seq: summarizeAfter + 2*blockSpan - 3*(last%20*20+i), DeliveryCount: uint32(last)})
			}
			apply(t, s, ops...)
		}
		if round == 1 {
			apply(t, s, enqueue(40, 1, largeMessage(pieceSize+100)))
		}
	}
	killed = filesOf(t, dir)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	return filesOf(t, dir), killed
}

// writable is write for files that a store is to open.
func (f files) writable(t *testing.T) (dir string) {
	dir = f.write(t)
	for name := range f {
		if err := os.Chmod(filepath.Join(dir, name), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// everything opens a store and describes all that a broker could get from it. said is what it has logged.
func everything(dir string) (contents, said string, err error) {
	var mu sync.Mutex
	s, err := Open(dir, Options{Reserve: 1, Logf: func(format string, args ...any) {
		mu.Lock()
		defer mu.Unlock()
		said += fmt.Sprintf(format, args...) + "\n"
	}})
	if err != nil {
		return "", "", err
	}
	var b strings.Builder
	seqs := map[queue.ID][]queue.Seq{}
	err = s.Load(func(ops []queue.Op) error {
		for _, op := range ops {
			fmt.Fprintln(&b, op.Kind, op.Queue, op.Seq, op.Definition, op.Message, op.Stopped)
			if op.Kind == queue.Enqueue {
				seqs[op.Queue] = append(seqs[op.Queue], op.Seq)
			}
		}
		return nil
	})
	for _, id := range slices.Sorted(maps.Keys(seqs)) {
		err = errors.Join(err, s.Read(id, seqs[id], func(_ queue.Seq, payload []byte) { b.Write(payload) }))
	}
	ops := dequeues(1, 2*summarizeAfter, 7) // bbolt rewrites and frees the pages that it trusts
	for id := range queue.ID(40) {
		ops = append(ops, enqueue(id+1, 1<<20, durable(strings.Repeat("x", 2000))))
	}
	if err = errors.Join(err, applyOps(s, ops), s.Close()); err == nil {
		if _, spread := checkFile(filepath.Join(dir, fileName)); spread != nil {
			err = fmt.Errorf("after more commits: %v", spread)
		}
	}
	return b.String(), said, err
}

// After any one wrong bit or truncation, the store has all its contents, logs the damage, or refuses to open.
func TestDamageIsAlwaysNoticed(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	trials, r := damagetest.Trials(t, 200)
	stopped, killed := damageSpecimen(t)
	want, said, err := everything(stopped.writable(t))
	if again, alsoSaid, _ := everything(killed.writable(t)); err != nil || again != want || said+alsoSaid != "" {
		t.Fatalf("without damage: %v, %s%s; equal after a kill: %v", err, said, alsoSaid, again == want)
	}
	outcomes := map[string]int{}
	for trial := range trials {
		dir := []files{stopped, killed}[trial%2].writable(t)
		damage, err := damagetest.Once(r, dir)
		if err != nil {
			t.Fatal(err)
		}
		switch got, said, err := everything(dir); {
		case errors.Is(err, ErrDamaged):
			outcomes["refused"]++
			if found, err := Addresses(dir); len(found) != 40 || err != nil {
				t.Errorf("trial %d, %s: %d of 40 names are known: %v", trial, damage, len(found), err)
			}
			if c, _, err := Inspect(dir); err == nil && c.Damaged == 0 {
				t.Errorf("trial %d, %s: the store is refused, but passes its check", trial, damage)
			}
		case err != nil:
			t.Errorf("trial %d, %s: the error does not name damage: %v", trial, damage, err)
		case got == want:
			outcomes["whole"]++
		case strings.Contains(said, "damaged"):
			outcomes["reported"]++
		default:
			t.Errorf("trial %d, %s: the contents have changed, and the log says %q", trial, damage, said)
		}
		os.RemoveAll(dir)
	}
	t.Log(outcomes)
}

// A page number that is off leads to an earlier version of the page, whose records are all intact.
func TestAnOutdatedPageIsNoticed(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir, Options{})
	apply(t, s, declareQueues(8)...)
	flush(t, s)
	before, _ := os.ReadFile(filepath.Join(dir, fileName))
	apply(t, s, declare(9, "new", true))
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	f := filesOf(t, dir)
	old := pageOf(before, bytes.Index(before, []byte(`"Definition"`))/pageSize)
	current := pageOf(f[fileName], bytes.Index(f[fileName], []byte(`"new"`))/pageSize)
	copy(current[8:], old[8:])
	if _, _, err := everything(f.writable(t)); !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), "outdated") {
		t.Errorf("got %v", err)
	}
}

// A page that loses records while the store is open fails the next Load, as when a cluster member becomes the leader.
func TestLoadNoticesMissingMessages(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir, Options{})
	defer s.Close()
	ops := append([]queue.Op{declare(1, "q", true)}, enqueues(1, 500, 100)...)
	ops[250] = enqueue(1, 250, durable("find-me!"))
	apply(t, s, ops...)
	flush(t, s)
	data, _ := os.ReadFile(filepath.Join(dir, fileName))
	corruptByte(t, filepath.Join(dir, fileName), int64(bytes.Index(data, []byte("find-me!"))&^(pageSize-1)+10), 0, 1) // the count
	if err := s.Load(func([]queue.Op) error { return nil }); !errors.Is(err, ErrDamaged) {
		t.Errorf("got %v", err)
	}
}

// A replica gets its operations again, so it must not continue behind a gap in its journal.
func TestAReplicaStopsBeforeADamagedCommit(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir, Options{})
	defer s.Close()
	replicate(t, s, "1", declare(1, "q", true), enqueue(1, 1, durable("00000001")))
	replicate(t, s, "2", enqueue(1, 2, durable("find-me!")))
	replicate(t, s, "3", enqueue(1, 3, durable("00000003")))
	f := filesOf(t, dir)
	f[journalNames[0]][bytes.Index(f[journalNames[0]], []byte("find-me!"))] ^= 1
	replica := open(t, f.writable(t), Options{Replica: true})
	defer replica.Close()
	if mark := string(replica.Mark()); mark != "1" {
		t.Errorf("the mark is %q, want 1", mark)
	}
	wantMessages(t, replica, 1)
}

// A new leader may reuse the id of a queue that its predecessor has just deleted.
func TestAnIDIsReusedWithinOneJournal(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir, Options{})
	apply(t, s, declare(1, "old", true), enqueue(1, 1, durable("00000001")), enqueue(1, 2, durable("00000002")))
	flush(t, s)
	apply(t, s, queue.Op{Kind: queue.Delete, Queue: 1}, declare(1, "new", true), enqueue(1, 1, durable("00000003")))
	s.Close()
	if got, want := modelOf(t, dir), "1: 1=00000003/0\n"; got != want {
		t.Errorf("the store has %q, want %q", got, want)
	}
}

// bbolt frees the page whose id an inline bucket has, when that bucket grows.
func TestThePageIDOfAnInlineBucketIsChecked(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir, Options{})
	apply(t, s, declare(1, "q", true), enqueue(1, 1, durable("00000001")))
	s.Close()
	f, name := filesOf(t, dir), bucketNameOf(frameMessage, 1)
	file := boltpage.File{In: bytes.NewReader(f[fileName]), Size: int64(len(f[fileName]))}
	file.Walk(file.Roots()[0], func(item boltpage.Item) {
		if bytes.Equal(item.Key, name[:]) {
			f[fileName][item.At+16] ^= 4
		}
	}, func([]byte) {})
	if _, err := Open(f.writable(t), Options{}); !errors.Is(err, ErrDamaged) {
		t.Errorf("got %v", err)
	}
}

func TestAStoreRemembersThatItIsIncomplete(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir, Options{})
	apply(t, s, declare(1, "q", true), enqueue(1, 1, durable("find-me!")))
	s.Close()
	f := filesOf(t, dir)
	f[fileName] = bytes.ReplaceAll(f[fileName], []byte("find-me!"), []byte("gind-me!"))
	s = open(t, f.writable(t), Options{Memory: 1 << 20})
	defer s.Close()
	for _, step := range []struct {
		do   func()
		want bool
	}{{func() {}, false}, {func() { loaded(t, s) }, true}, {s.MarkComplete, false}} {
		step.do()
		var copied bytes.Buffer
		err := s.Checkpoint()
		if err == nil {
			_, err = s.Copy(&copied)
		}
		dir := t.TempDir()
		if err := errors.Join(err, os.WriteFile(dir+"/copy", copied.Bytes(), 0o600), Install(dir, dir+"/copy")); err != nil {
			t.Fatal(err)
		}
		installed := open(t, dir, Options{})
		if s.Incomplete() != step.want || installed.Incomplete() != step.want {
			t.Errorf("the store is incomplete: %v, and its copy: %v; want %v", s.Incomplete(), installed.Incomplete(), step.want)
		}
		installed.Close()
	}
}

func TestAQuarantinedMessageLeavesNoDamagedPiece(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir, Options{})
	apply(t, s, declare(1, "q", true), enqueue(1, 1, durable("find-me!"+strings.Repeat("x", pieceSize))))
	s.Close()
	f := filesOf(t, dir)
	f[fileName][bytes.Index(f[fileName], []byte("find-me!"))] ^= 1
	dir = f.writable(t)
	for _, want := range []bool{true, false} {
		s = open(t, dir, Options{Memory: 1 << 20})
		if s.HasDamagedRecords() != want {
			t.Errorf("the store has damaged records: %v", !want)
		}
		loaded(t, s)
		s.Close()
	}
}

// An earlier release keeps the seal when it compacts the file, and may then reach the seal's transaction id again.
func TestAnOutdatedSealIsNoDamage(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir, Options{})
	checkpointed(t, s, declare(1, "q", true))
	s.Close()
	path := filepath.Join(dir, fileName)
	sealed, _ := checkFile(path)
	from, _ := openBolt(path)
	to, _ := openBolt(path + copySuffix)
	err := bbolt.Compact(to, from, 0)
	for id := uint64(0); id < sealed.Txid && err == nil; {
		err = to.Update(func(tx *bbolt.Tx) error {
			id = uint64(tx.ID())
			return tx.Bucket(bucketMeta).Put(keyJournal, keyOf(1000))
		})
	}
	if err := errors.Join(err, from.Close(), to.Close(), os.Rename(path+copySuffix, path)); err != nil {
		t.Fatal(err)
	}
	open(t, dir, Options{}).Close()
}

func TestADamagedVersionIsNotANewerOne(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir, Options{})
	replica := declare(2, "replica", true)
	replica.Definition.Role = queue.Copy
	apply(t, s, declare(1, "q", true), replica)
	s.Close()
	f := filesOf(t, dir)
	f[fileName] = bytes.ReplaceAll(f[fileName], []byte("format\x00\x00\x00\x01"), []byte("format\x00\x00\x00\x05"))
	dir = f.writable(t)
	_, refusal := Open(dir, Options{})
	names, err := Addresses(dir)
	if _, salvage := Salvage(dir, t.TempDir()); !errors.Is(refusal, ErrDamaged) || len(names) != 2 || err != nil || salvage != nil {
		t.Errorf("Open: %v; %d names, %v; Salvage: %v", refusal, len(names), err, salvage)
	}
}

// Before the first flush, one frame of a journal is all that defines a queue.
func TestTheNameOfANewQueueSurvivesDamage(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir, Options{})
	checkpointed(t, s, declare(1, "early", true))
	s.file.writing.Lock() // no flush completes
	apply(t, s, declare(2, "latequeue", true))
	apply(t, s, declare(3, "later", true), enqueue(2, 1, durable("m")))
	f := filesOf(t, dir)
	s.file.writing.Unlock()
	for _, name := range journalNames {
		f[name] = bytes.ReplaceAll(f[name], []byte("latequeue"), []byte("latequeud"))
	}
	if names, err := Addresses(f.writable(t)); len(names) != 3 || err != nil {
		t.Errorf("%d of 3 names are known: %v", len(names), err)
	}
}

// Read reports damage after its transaction has ended.
func TestAQuarantineForADeletedQueueIsIgnored(t *testing.T) {
	s := open(t, t.TempDir(), Options{})
	defer s.Close()
	apply(t, s, declare(1, "q", true), enqueue(1, 1, durable("x")), queue.Op{Kind: queue.Delete, Queue: 1})
	before := s.Checkpoint()
	s.quarantine([]messageRef{{1, 1}})
	if err := errors.Join(before, s.Checkpoint()); err != nil {
		t.Error(err)
	}
}

func TestDamageEndsWithItsRecords(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir, Options{})
	apply(t, s, declare(1, "q", true), enqueue(1, 1, durable("find-me!")), enqueue(1, 2, durable("intact")), enqueue(1, 3, durable("find-me!")))
	s.Close()
	f := filesOf(t, dir)
	f[fileName] = bytes.ReplaceAll(f[fileName], []byte("find-me!"), []byte("gind-me!"))
	s = open(t, f.writable(t), Options{})
	defer s.Close()
	for _, seq := range []queue.Seq{3, 2, 1} {
		if !s.HasDamagedRecords() {
			t.Fatalf("the store counts as intact before the dequeue of message %d", seq)
		}
		apply(t, s, queue.Op{Kind: queue.Dequeue, Queue: 1, Seq: seq})
		if err := s.Checkpoint(); err != nil {
			t.Fatal(err)
		}
	}
	if s.HasDamagedRecords() || s.Incomplete() {
		t.Error("the empty store counts as damaged")
	}
}

func TestAPieceUnderAnotherKeyIsMissed(t *testing.T) {
	dir, large := t.TempDir(), durable(strings.Repeat("x", pieceSize)+"find-me!")
	s := open(t, dir, Options{})
	apply(t, s, declare(1, "q", true), enqueue(1, 1, large))
	s.Close()
	f := filesOf(t, dir)
	data := f[fileName]
	key := bytes.LastIndex(data[:bytes.Index(data, []byte("find-me!"))-4], pieceKey(1, 1))
	data[key+7] ^= 2 // it is now a piece of message 3
	dir = f.writable(t)
	s = open(t, dir, Options{})
	apply(t, s, enqueue(1, 3, large))
	if err := s.Checkpoint(); err != nil || !s.HasDamagedRecords() {
		t.Errorf("the store counts as intact, %v", err)
	}
	s.Close()
	s = open(t, dir, Options{})
	defer s.Close()
	if !s.HasDamagedRecords() {
		t.Error("the store counts as intact after a restart")
	}
	var backup bytes.Buffer
	path := t.TempDir() + "/backup"
	if err := errors.Join(s.Backup(t.Context(), backupfile.Header{}, &backup), os.WriteFile(path, backup.Bytes(), 0o600)); err != nil {
		t.Fatal(err)
	}
	if _, summary, err := Restore(path, t.TempDir()+"/new"); err != nil || summary.Damaged != 1 {
		t.Errorf("its backup has the summary %+v, %v", summary, err)
	}
	apply(t, s, queue.Op{Kind: queue.Dequeue, Queue: 1, Seq: 1})
	if err := s.Checkpoint(); err != nil || s.HasDamagedRecords() {
		t.Errorf("the store counts as damaged without that message, %v", err)
	}
}

func TestAChangeUnderAnotherKeyIsMissed(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir, Options{})
	checkpointed(t, s, declare(1, "q", true), enqueue(1, 1, durable("a")), enqueue(1, 3, durable("b")))
	checkpointed(t, s, queue.Op{Kind: queue.Redeliver, Queue: 1, Seq: 1, DeliveryCount: 4})
	var change []byte
	s.file.view(func(tx *bbolt.Tx) error {
		change = bytes.Clone(bucketOf(tx, frameChange, 1).Get(keyOf(1)))
		return nil
	})
	s.Close()
	f := filesOf(t, dir)
	f[fileName] = bytes.ReplaceAll(f[fileName], append(keyOf(1), change...), append(keyOf(3), change...))
	s = open(t, f.writable(t), Options{})
	defer s.Close()
	for _, seq := range []queue.Seq{3, 1} {
		if checkpointed(t, s, queue.Op{Kind: queue.Dequeue, Queue: 1, Seq: seq}); s.HasDamagedRecords() != (seq == 3) {
			t.Errorf("after the dequeue of message %d, the store counts as damaged: %v", seq, seq != 3)
		}
	}
}

// The kinds of ids and summaries differ in one bit, and a flush drops summaries that it does not need.
func TestIDsUnderAnotherKindAreMissed(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir, Options{})
	q, m := declare(1, "q", true), durable("a")
	q.Definition.DuplicateWindow, m.Duplicate = 10, 7
	checkpointed(t, s, q, enqueue(1, 1, m))
	s.Close()
	f, ids, summaries := filesOf(t, dir), bucketNameOf(recordID, 1), bucketNameOf(recordSummary, 1)
	f[fileName] = bytes.ReplaceAll(f[fileName], ids[:], summaries[:])
	s = open(t, f.writable(t), Options{})
	defer s.Close()
	if checkpointed(t, s, enqueue(1, 2, durable("b"))); !s.HasDamagedRecords() {
		t.Error("the store counts as intact")
	}
}
