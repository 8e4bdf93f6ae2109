package cluster

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"qdrouter/broker/internal/clock"
	"qdrouter/broker/internal/raftlog"
	"qdrouter/broker/queue"
	"qdrouter/broker/store"
	"qdrouter/internal/files/format"
	"qdrouter/internal/testkit/smalldisk"
)

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// openMember opens the files of a member that takes no part in a cluster.
func openMember(t *testing.T, dir string) *Member {
	t.Helper()
	m := &Member{opt: Options{Dir: dir, Logf: t.Logf}, clock: clock.New("", nil)}
	m.ctx, m.stop = context.WithCancel(t.Context())
	m.fsm = m.newFSM(func() (*store.Store, error) { return store.Open(dir, store.Options{}) })
	t.Cleanup(func() { m.closeData() })
	noError(t, m.openData())
	return m
}

// A solo is the running member A of a one-member cluster.
type solo struct {
	*Member
	terms chan *Term
	close func()
}

func startSolo(t *testing.T, dir string, o store.Options) solo {
	t.Helper()
	listener, s := listenLocally(t), solo{terms: make(chan *Term, 16)}
	s.Member = startMember(t, Options{Name: "c1", Member: "A", Members: []Peer{{"A", listener.Addr().String()}}, Dir: dir, Listener: listener,
		ElectionTimeout: 50 * time.Millisecond, Watchdog: time.Minute, Store: o, Logf: t.Logf,
		Dial: func(_ context.Context, address string) (net.Conn, error) { return net.Dial("tcp", address) },
		Lead: func(ctx context.Context, term *Term) { s.terms <- term; <-ctx.Done(); term.Close() },
	})
	s.close = sync.OnceFunc(func() { s.Close() })
	t.Cleanup(s.close)
	return s
}

func (s solo) term(t *testing.T) *Term {
	t.Helper()
	eventually(t, "leadership", func() bool { return len(s.terms) > 0 })
	return <-s.terms
}

func (s solo) failsWith(t *testing.T, cause error) {
	t.Helper()
	var failure error
	var got Status
	eventually(t, "the failure", func() bool { // a member that tries to resume has none meanwhile
		failure, got = s.failure(), s.Status()
		return failure != nil && failure == s.failure()
	})
	if !errors.Is(failure, cause) || got.State != Failed || !strings.Contains(got.Why, failure.Error()) {
		t.Errorf("the member is %s: %s; want %s: %v", got.State, got.Why, Failed, cause)
	}
}

func commit(t *testing.T, term *Term, ops ...queue.Op) {
	t.Helper()
	done := make(chan error, 1)
	term.Apply(ops, func(err error) { done <- err })
	noError(t, <-done)
}

var declareQueue = queue.Op{Kind: queue.Declare, Queue: 1, Seq: 1, Definition: &queue.Definition{Name: "q", Durable: true}}

func enqueue(seq queue.Seq, payload []byte) queue.Op {
	return queue.Op{Kind: queue.Enqueue, Queue: 1, Seq: seq, Message: &queue.Message{Payload: payload, Size: uint32(len(payload)), Durable: true}}
}

func payloads(t *testing.T, term *Term) (all [][]byte) {
	t.Helper()
	noError(t, term.Load(func(ops []queue.Op) error {
		for _, op := range ops {
			if op.Kind == queue.Enqueue {
				all = append(all, op.Message.Payload)
			}
		}
		return nil
	}))
	return all
}

// oldMember fills dir with a member that release 7557758 wrote. Of the messages 0 to 8, two were consumed. Messages 6 to 8 are
// only in the log, and 5 and 8 span two entries.
func oldMember(t *testing.T, dir string) string {
	t.Helper()
	paths, _ := filepath.Glob("testdata/7557758/*.gz")
	for _, path := range paths {
		packed, err := os.ReadFile(path)
		noError(t, err)
		r, err := gzip.NewReader(bytes.NewReader(packed))
		noError(t, err)
		data, err := io.ReadAll(r)
		noError(t, err)
		noError(t, os.WriteFile(filepath.Join(dir, strings.TrimSuffix(filepath.Base(path), ".gz")), data, 0o600))
	}
	return dir
}

func expectOldMessages(t *testing.T, dir string) {
	t.Helper()
	m := startSolo(t, dir, store.Options{Memory: 8 << 20, Reserve: 1 << 20})
	defer m.close()
	var large []bool
	for _, p := range payloads(t, m.term(t)) {
		large = append(large, len(p) > 1200000)
	}
	if want := []bool{false, false, false, true, false, false, true}; !slices.Equal(large, want) {
		t.Errorf("large messages: %v, want %v", large, want)
	}
	if term := m.Status().Term; term <= 2 {
		t.Errorf("the term is %d, which the old log had already used", term)
	}
}

func TestOldLogIsMigrated(t *testing.T) {
	t.Parallel()
	dir := oldMember(t, t.TempDir())
	path := filepath.Join(dir, raftlog.HeaderFile)
	old, _ := os.ReadFile(path)
	if r, err := Inspect(dir); err != nil || r.Last != 18 || r.Applied != 13 || r.Damaged != 0 || store.Probe(path) != nil {
		t.Errorf("the inspection must read the old log and leave it: %v\n%v", err, r)
	}
	noError(t, openMember(t, dir).closeData())
	noError(t, os.WriteFile(path, old, 0o600)) // as after a crash before the last step
	expectOldMessages(t, dir)
	expectOldMessages(t, dir)
	if store.Probe(path) == nil { // the first thing that release 7557758 does with the file
		t.Error("an earlier release could open the migrated log")
	}
}

func TestOldLogCanBeMarkedClean(t *testing.T) {
	t.Parallel()
	if r, err := MarkClean(oldMember(t, t.TempDir())); err != nil || r.Messages != 7 {
		t.Errorf("%v\n%v", err, r)
	}
}

func TestMigrationWithoutSpaceKeepsTheOldLog(t *testing.T) {
	if !smalldisk.Enter(t) {
		return
	}
	disk := smalldisk.New(t, 32<<20)
	oldMember(t, disk.Dir)
	disk.Fill(1 << 20)
	m := startSolo(t, disk.Dir, store.Options{})
	m.failsWith(t, syscall.ENOSPC)
	m.close()
	disk.Release()
	expectOldMessages(t, disk.Dir)
}

// Messages of several times the disk's size pass through a queue that never holds more than one.
func TestLogStaysWithinASmallDisk(t *testing.T) {
	if !smalldisk.Enter(t) {
		return
	}
	const size = 96 << 20
	disk := smalldisk.New(t, size)
	m := startSolo(t, disk.Dir, store.Options{Reserve: 16 << 20})
	term, payload := m.term(t), make([]byte, 1<<20)
	commit(t, term, declareQueue)
	for seq := queue.Seq(1); seq < 2*size>>20; seq++ {
		eventually(t, "a trimmed log", func() bool { return m.LogSize() < size/3 && !term.Full() })
		commit(t, term, enqueue(seq, payload))
		commit(t, term, queue.Op{Kind: queue.Dequeue, Queue: 1, Seq: seq})
	}
	if log, all := m.LogSize(), term.Stats().Size; log < raftlog.SegmentSize || all < log {
		t.Errorf("the log has %d bytes and the store reports %d", log, all)
	}
	disk.Fill(0)
	eventually(t, "the log to free space", func() bool { return m.LogSize() < 3*raftlog.SegmentSize })
}

func TestFullMemberRecoversWhenDrained(t *testing.T) {
	if !smalldisk.Enter(t) {
		return
	}
	m := startSolo(t, smalldisk.New(t, 96<<20).Dir, store.Options{Reserve: 32 << 20})
	term, payload, last := m.term(t), make([]byte, 256<<10), queue.Seq(0)
	commit(t, term, declareQueue)
	for !term.Full() {
		last++
		commit(t, term, enqueue(last, payload))
	}
	for seq := range last {
		commit(t, term, queue.Op{Kind: queue.Dequeue, Queue: 1, Seq: seq + 1})
	}
	eventually(t, "free space", func() bool { return !m.Status().Full })
	commit(t, term, enqueue(last+1, payload))
}

func TestLogBudget(t *testing.T) {
	for _, tt := range []struct{ size, free, want int64 }{{0, 1 << 20, 256}, {100, 428, 100}, {100, 128, 25}, {8, 0, 8}} {
		if got := logBudget(tt.size<<20, tt.free<<20, 128<<20) >> 20; got != tt.want {
			t.Errorf("a log of %d MiB with %d MiB free may keep %d MiB, want %d", tt.size, tt.free, got, tt.want)
		}
	}
}

// A batch is written in bounded entries, survives the trimming of a log that is smaller than it, and excuses a slow store.
func TestLargeBatchIsStreamed(t *testing.T) {
	t.Parallel()
	m := startSolo(t, t.TempDir(), store.Options{Memory: 64 << 20, Reserve: 1 << 20, Free: func(string) (int64, error) { return 2 << 20, nil }})
	term := m.term(t)
	ops := []queue.Op{declareQueue, enqueue(1, bytes.Repeat([]byte("0123456789"), 2<<20))}
	for seq := queue.Seq(2); seq < 1000; seq++ {
		ops = append(ops, enqueue(seq, bytes.Repeat([]byte{byte(seq)}, 1000)))
	}
	commit(t, term, ops...)
	if entries := m.Status().Last; entries < 20<<20/(2*maxEntrySize) {
		t.Errorf("the batch took only %d entries", entries)
	}
	if m.storeWrite.graceUntil.Load() == nil {
		t.Error("the watchdog allows no time for the batch")
	}
	noError(t, term.Checkpoint())
	if !slices.EqualFunc(payloads(t, term), ops[1:], func(p []byte, op queue.Op) bool { return bytes.Equal(p, op.Message.Payload) }) {
		t.Error("the store's messages differ from the batch")
	}
}

func TestWatchdogAllowsForLargeBatches(t *testing.T) {
	var write writeTimer
	long := time.Now().Add(-time.Hour)
	write.since.Store(&long)
	if !write.overdue(time.Minute) {
		t.Error("a hanging write is not overdue")
	}
	if write.extendFor(1 << 30); write.overdue(time.Minute) {
		t.Error("a large write is overdue at once")
	}
}

func TestNewerEntryStopsTheMemberAndIsKept(t *testing.T) {
	t.Parallel()
	operation := store.AppendOps(nil, []queue.Op{{Kind: queue.Dequeue, Queue: 1, Seq: 1}})
	operation[0] = 'z'
	binary.BigEndian.PutUint32(operation[17:], crc32.Checksum(operation[:13], crc32.MakeTable(crc32.Castagnoli)))
	for name, newer := range map[string]func(epoch uint64) []byte{
		"version":   func(uint64) []byte { return []byte{entryVersioned, entryVersion + 1} },
		"kind":      func(epoch uint64) []byte { return newEntry('z', epoch, 2, 0) },
		"operation": func(epoch uint64) []byte { return append(newEntry(entryWhole, epoch, 2, 0), operation...) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			m := startSolo(t, dir, store.Options{})
			term := m.term(t)
			commit(t, term, declareQueue)
			applied := m.fsm.index.Load()
			term.raft.Apply(newer(term.epoch), 0)
			for range 2 {
				m.failsWith(t, format.ErrNewer)
				if got := m.fsm.index.Load(); got != applied || needsResync(m.failure()) {
					t.Errorf("the store is at entry %d, want %d; it resyncs: %t", got, applied, needsResync(m.failure()))
				}
				m.close()
				m = startSolo(t, dir, store.Options{})
			}
			m.close()
			if _, err := MarkClean(dir); !errors.Is(err, format.ErrNewer) {
				t.Errorf("marking it clean: %v", err)
			}
		})
	}
}

func TestUnknownRaftEntryTypeIsNotStored(t *testing.T) {
	t.Parallel()
	m := openMember(t, t.TempDir())
	w := &guardedLog{Log: m.segments.Load(), m: m}
	if err := w.StoreLog(&raft.Log{Index: 2, Term: 1, Type: 99}); !errors.Is(err, format.ErrNewer) || m.failure() == nil {
		t.Errorf("the error is %v, and the member's failure %v", err, m.failure())
	}
}

// Unusable files fail the member, not its router.
func TestMemberStartsFailedWithUnusableFiles(t *testing.T) {
	t.Parallel()
	write := func(name, content string) func(*Member) error {
		return func(m *Member) error {
			return errors.Join(m.closeData(), os.WriteFile(filepath.Join(m.opt.Dir, name), []byte(content), 0o600))
		}
	}
	for name, tt := range map[string]struct {
		change func(*Member) error
		want   error
	}{
		"newer snapshot":   {write("snapshot.json", `{"Version":9,"Index":1}`), format.ErrNewer},
		"damaged snapshot": {write("snapshot.json", `{"Vers`), errInconsistentFiles},
		"damaged log":      {write(raftlog.HeaderFile, "garbage"), raftlog.ErrDamaged},
		"damaged store":    {write("queues.db", "garbage"), store.ErrDamaged},
		"damaged copy":     {write("incoming.db", "garbage"), store.ErrDamaged},
		"newer mark":       {func(m *Member) error { return m.fsm.setMark(mark{Index: (markVersion + 1) << 56}) }, format.ErrNewer},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			closed := openMember(t, dir)
			noError(t, errors.Join(tt.change(closed), closed.closeData()))
			m := startSolo(t, dir, store.Options{})
			m.failsWith(t, tt.want)
			if stats := m.StoreStats(); stats.Reserve == 0 && !errors.Is(stats.Failed, tt.want) {
				t.Errorf("the statistics of a store that is not open do not say why: %+v", stats)
			}
			if len(m.Definitions()) > 0 || len(quarantines(dir)) > 0 {
				t.Errorf("the member has the queues %v and has quarantined %v without a majority; want neither", m.Definitions(), quarantines(dir))
			}
		})
	}
}

func TestLogThatContradictsTheStore(t *testing.T) {
	at := mark{Index: 10, Term: 3}
	for _, tt := range []struct {
		index, term uint64
		diverged    bool
	}{{5, 2, false}, {5, 3, false}, {5, 4, true}, {10, 2, true}, {10, 3, false}, {10, 4, true}, {11, 4, false}} {
		if err := at.checkDivergence(tt.index, tt.term); errors.Is(err, errDiverged) != tt.diverged {
			t.Errorf("entry %d of term %d: %v", tt.index, tt.term, err)
		}
	}
	m := openMember(t, t.TempDir()) // an earlier release has let the log be overwritten
	segments := m.segments.Load()
	noError(t, errors.Join(m.fsm.setMark(at), segments.SetUint64([]byte(keyCurrentTerm), 4), segments.StoreLog(&raft.Log{Index: 1, Term: 4})))
	if err := m.checkConsistency(); !errors.Is(err, errDiverged) {
		t.Errorf("at the start: %v", err)
	}
}

func TestSnapshotReplacesStaleEntries(t *testing.T) {
	t.Parallel()
	m := openMember(t, t.TempDir())
	segments := m.segments.Load()
	noError(t, segments.StoreLogs([]*raft.Log{{Index: 2, Term: 1}, {Index: 3, Term: 1}, {Index: 4, Term: 1}}))
	for i, want := range []uint64{2, 4} {
		noError(t, errors.Join(os.WriteFile(snapshotStore{m.fsm}.path(), fmt.Appendf(nil, `{"Index":3,"Term":%d}`, i+1), 0o600), m.dropStaleEntries(segments)))
		if first, _ := segments.FirstIndex(); first != want {
			t.Errorf("with a snapshot of term %d, the log starts at %d, want %d", i+1, first, want)
		}
	}
}

func TestDamagedSnapshotIsRefused(t *testing.T) {
	t.Parallel()
	m := openMember(t, t.TempDir())
	to, _ := snapshotStore{m.fsm}.Create(1, 9, 1, raft.Configuration{}, 1, nil)
	to.Write([]byte("garbage"))
	err := to.Close()
	if left, _ := filepath.Glob(m.fsm.incomingPath() + "*"); err == nil || len(left) > 0 || HasLog(m.opt.Dir) {
		t.Errorf("got error %v and the leftover files %v; want an error and no files", err, left)
	}
}

// Quarantined replicas are deleted to make space for a snapshot. Data that was quarantined at an operator's request is kept.
func TestQuarantineIsBounded(t *testing.T) {
	if !smalldisk.Enter(t) {
		return
	}
	disk := smalldisk.New(t, 256<<20)
	m := openMember(t, disk.Dir)
	noError(t, m.discardData("an operator adds it"))
	for range maxExpendable + 2 {
		m.failed = errInconsistentFiles
		noError(t, m.discardData("it asks to be added"))
	}
	folders := quarantines(disk.Dir)
	if len(folders) != maxExpendable+1 {
		t.Fatalf("the folders are %v", folders)
	}
	noError(t, os.WriteFile(filepath.Join(folders[maxExpendable], "queues.db"), make([]byte, 8<<20), 0o600))
	disk.Fill(0)
	to, _ := snapshotStore{m.fsm}.Create(1, 9, 1, raft.Configuration{}, 1, nil)
	defer to.Cancel()
	for range 1 << 10 {
		if _, err := to.Write(make([]byte, 1<<20)); err != nil {
			break
		}
	}
	if got := quarantines(disk.Dir); !slices.Equal(got, folders[:1]) {
		t.Errorf("the folders are %v, want %v", got, folders[:1])
	}
}
