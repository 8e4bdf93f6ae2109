package store

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"qdrouter/broker/queue"
	"qdrouter/internal/files/diskio"
)

// Between any two steps of a compaction, messages are committed and flushed, and queues come and go. The copy gets all of that.
func TestCommitsContinueDuringACompaction(t *testing.T) {
	t.Parallel()
	dir, r := t.TempDir(), rand.New(rand.NewPCG(5, 6))
	var allowed atomic.Bool
	steps, ended := make(chan struct{}), make(chan struct{})
	s := open(t, dir, Options{
		Reserve:        1 << 60, // half of the file must be free
		CompactionTurn: func() (func(), bool) { return func() { close(ended) }, allowed.Swap(false) },
		Fault: func(step Step) error {
			if step == StepCompact {
				steps <- struct{}{}
				steps <- struct{}{}
			}
			return nil
		}})
	m, next := model{}, map[queue.ID]queue.Seq{1: 1000, 2: 1000, 3: 1000}
	commit := func(ops ...queue.Op) {
		m.apply(ops)
		apply(t, s, ops...)
		flush(t, s)
	}
	commit(declare(1, "a", true), declare(2, "b", true), declare(3, "c", true))
	for id := range queue.ID(3) {
		ops := enqueues(1, 900, 20_000)
		for i := range ops {
			ops[i].Queue = id + 1
		}
		commit(ops...)
	}
	for id := range queue.ID(3) {
		ops := dequeues(1, 600, 1)
		for i := range ops {
			ops[i].Queue = id + 1
		}
		commit(ops...)
	}
	before, _ := s.file.usage()
	allowed.Store(true)
	for n := 0; ended != nil; n++ {
		select {
		case <-steps:
			for range 4 {
				commit(randomOps(r, m, next)...)
			}
			id := queue.ID(n%3 + 1)
			commit(queue.Op{Kind: queue.Delete, Queue: 9}, declare(9, "again", true), enqueue(9, queue.Seq(n+1), durable("00000009")))
			if _, ok := m[id][900]; ok {
				commit(queue.Op{Kind: queue.Dequeue, Queue: id, Seq: 601}, queue.Op{Kind: queue.Dequeue, Queue: id, Seq: 900})
			}
			<-steps
		case <-ended:
			if ended = nil; n < 4 {
				t.Errorf("the compaction took only %d steps", n)
			}
		}
	}
	if after, _ := s.file.usage(); after > before*2/3 {
		t.Errorf("the file had %d bytes, and has %d", before, after)
	}
	commit(randomOps(r, m, next)...)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if got := modelOf(t, dir); got != m.String() {
		t.Errorf("the store has\n%swant\n%s", got, m)
	}
}

// A transaction that deletes a bucket is rolled back while the copy is complete. The copy must not lose that bucket.
func TestARolledBackChangeDoesNotReachTheCopy(t *testing.T) {
	t.Parallel()
	dir, ended := t.TempDir(), make(chan struct{})
	var allowed atomic.Bool
	var s *Store
	steps := 0
	s = open(t, dir, Options{
		Reserve:        1 << 60,
		CompactionTurn: func() (func(), bool) { return func() { close(ended) }, allowed.Swap(false) },
		Fault: func(step Step) error {
			if step != StepCompact {
				return nil
			}
			if steps++; steps == 2 {
				name := bucketNameOf(frameMessage, 1)
				s.file.update(func(tx *writeTx) error { return errors.Join(tx.drop(name[:]), syscall.ENOSPC) })
			}
			return nil
		}})
	checkpointed(t, s, append([]queue.Op{declare(1, "q", true)}, enqueues(1, 300, 20_000)...)...)
	checkpointed(t, s, dequeues(2, 300, 1)...)
	allowed.Store(true)
	<-ended
	wantMessages(t, s, 1)
	s.Close()
	open(t, dir, Options{}).Close()
}

func TestOnlyAFailedWriteOfATransactionIsRepeated(t *testing.T) {
	for err, temporary := range map[error]bool{
		&os.PathError{Op: "write", Err: syscall.ENOSPC}:                              true,
		errors.New("file resize error: truncate queues.db: no space left on device"): true,
		errors.New("file sync error: sync queues.db: no space left on device"):       false,
		&os.PathError{Op: "sync", Err: syscall.ENOSPC}:                               false,
		syscall.ENOSPC: false, // of fdatasync
	} {
		if got := diskio.IsTemporary(classifyCommitError(err)); got != temporary {
			t.Errorf("%v is temporary: %v", err, got)
		}
	}
}

// The store grows and flushes through the descriptors that it has, so it also works when it cannot open its files.
func TestAnOpenStoreOpensNoFile(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	s := open(t, dir, Options{})
	apply(t, s, declare(1, "q", true))
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	none := limit
	none.Cur = 0
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &none); err != nil { // the test is not parallel, so no other runs now
		t.Fatal(err)
	}
	defer syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit)
	for i := range queue.Seq(3) {
		apply(t, s, enqueues(100*i+1, 100*i+100, 100_000)...)
		flush(t, s)
	}
	wantMessages(t, s, 300)
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}

// A flush overtakes every attempt to replace the file. Each gives way for longer, and the compaction ends at last.
func TestACompactionThatIsAlwaysOvertakenEnds(t *testing.T) {
	t.Parallel()
	s := open(t, t.TempDir(), Options{})
	checkpointed(t, s, declare(1, "q", true), enqueue(1, 1, durable("m")))
	c, err := s.file.beginCopy()
	if err != nil {
		t.Fatal(err)
	}
	defer c.end()
	if err := c.step(); err != nil || !c.complete {
		t.Fatalf("the copy is not complete: %v", err)
	}
	var pauses []time.Duration
	for err == nil && len(pauses) <= maxFinishAttempts {
		s.backups.pinned.RLock() // the attempt fails as after a flush
		pauses = append(pauses, c.flushPause())
		err = s.finishCopy(c)
		s.backups.pinned.RUnlock()
	}
	if !errors.Is(err, errCopyTooSlow) || pauses[0] != finishPause || pauses[len(pauses)-1] < 10*finishPause {
		t.Errorf("after pauses of %v: %v", pauses, err)
	}

	attempt, flushed := &finishAttempt{time.Hour, make(chan struct{})}, make(chan error)
	s.file.finishing.Store(attempt)
	go func() { flushed <- s.file.update(func(*writeTx) error { return nil }) }()
	select {
	case <-flushed:
		t.Fatal("a flush does not give way for as long as the attempt asks")
	case <-time.After(5 * finishPause):
	}
	close(attempt.ended)
	if err := <-flushed; err != nil {
		t.Error(err)
	}
}
