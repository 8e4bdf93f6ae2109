package store

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"qdrouter/broker/queue"
	"qdrouter/internal/testkit/smalldisk"
)

const mib = 1 << 20

// smallReserve gives the file a reserve of 2 MiB and each journal one of 1 MiB.
var smallReserve = Options{Reserve: 16 * mib}

func await(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !condition(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

func flush(t *testing.T, s *Store) {
	t.Helper()
	if err := s.Checkpoint(); err != nil {
		t.Fatal(err)
	}
}

// enqueues returns the operations that add messages first to last of size bytes to queue 1.
func enqueues(first, last queue.Seq, size int) (ops []queue.Op) {
	m := durable(strings.Repeat("x", size))
	for seq := first; seq <= last; seq++ {
		ops = append(ops, enqueue(1, seq, m))
	}
	return ops
}

func dequeues(first, last, step queue.Seq) (ops []queue.Op) {
	for seq := first; seq <= last; seq += step {
		ops = append(ops, queue.Op{Kind: queue.Dequeue, Queue: 1, Seq: seq})
	}
	return ops
}

func wantMessages(t *testing.T, s *Store, want int) {
	t.Helper()
	flush(t, s)
	if c, err := s.Verify(); err != nil || c.Messages != want || c.Damaged > 0 {
		t.Fatalf("the store has %+v, %v; want %d messages", c, err, want)
	}
}

// onSmallDisk runs a test with a store that has one queue, on a disk of that size.
func onSmallDisk(t *testing.T, size int64, test func(*smalldisk.Disk, *Store)) {
	t.Parallel()
	if !smalldisk.Enter(t) {
		return
	}
	disk := smalldisk.New(t, size)
	s := open(t, filepath.Join(disk.Dir, "data"), smallReserve)
	defer s.Close()
	apply(t, s, declare(1, "q", true))
	test(disk, s)
}

func TestConsumingABacklogEndsFull(t *testing.T) {
	onSmallDisk(t, 48*mib, func(_ *smalldisk.Disk, s *Store) {
		last := queue.Seq(0)
		for range 2 {
			first := last + 1
			for ; !s.Full(); last += 100 {
				apply(t, s, enqueues(last+1, last+100, 10_000)...)
				flush(t, s)
			}
			if n := last - first; n < 2000 {
				t.Errorf("full after %d messages", n)
			}
			apply(t, s, dequeues(first, last, 1)...)
			await(t, "the end of the full state", func() bool { return !s.Full() })
		}
		wantMessages(t, s, 0)
	})
}

// openWithFreePages returns a store that starts no compaction. It has 7.5 MB of messages, which follow some that were consumed.
func openWithFreePages(t *testing.T, dir string, o Options, consumed queue.Seq) *Store {
	o.CompactionTurn = func() (func(), bool) { return nil, false }
	s := open(t, dir, o)
	apply(t, s, declare(1, "q", true))
	for last := queue.Seq(0); last < consumed+750; last += 50 {
		checkpointed(t, s, enqueues(last+1, last+50, 10_000)...)
	}
	checkpointed(t, s, dequeues(1, consumed, 1)...)
	return s
}

func TestTheSpaceOfACompactionCountsAsFree(t *testing.T) {
	t.Parallel()
	if !smalldisk.Enter(t) {
		return
	}
	disk := smalldisk.New(t, 96*mib)
	s := openWithFreePages(t, filepath.Join(disk.Dir, "data"), smallReserve, 450)
	defer s.Close()
	disk.Fill(15 * mib)
	wantSpace := func(when string) {
		t.Helper()
		checkpointed(t, s, declare(1, "q", true)) // a flush measures the disk
		if s.Full() {
			t.Errorf("the store is full %s", when)
		}
	}
	wantSpace("before the compaction")
	c, err := s.file.beginCopy()
	if err != nil {
		t.Fatal(err)
	}
	defer c.end()
	for !c.complete {
		if err := c.step(); err != nil {
			t.Fatal(err)
		}
	}
	wantSpace("beside the copy")
	if err := s.finishCopy(c); !c.replaced {
		t.Fatalf("the file was not replaced: %v", err)
	}
	wantSpace("while the former file is open")
}

// The copy fits on the disk, but would leave less than half of the reserve.
func TestACompactionYieldsToSendersForALimitedTime(t *testing.T) {
	t.Parallel()
	var free atomic.Int64
	free.Store(20 * mib)
	options := smallReserve
	options.Free = func(string) (int64, error) { return free.Load(), nil }
	s := openWithFreePages(t, t.TempDir(), options, 3250)
	defer s.Close()
	proceeds := func() bool { return s.compactionDue() && s.checkCompaction() == nil }
	if !proceeds() {
		t.Error("the compaction waits, although the disk has space for it and the senders")
	}

	free.Store(8 * mib)
	if s.compactionDue() || s.compactions.yieldingSince.Load() != nil {
		t.Error("the compaction is due or yields, although its copy does not fit")
	}

	free.Store(14 * mib)
	if due, err := s.compactionDue(), s.checkCompaction(); due || !errors.Is(err, errYielded) {
		t.Errorf("the compaction is due: %v; it ends with %v", due, err)
	}
	resume := s.beginSpaceWait(syscall.ENOSPC)
	if !proceeds() {
		t.Error("the compaction yields while a write waits for space")
	}
	resume()
	s.compactions.yieldingSince.Store(new(time.Now().Add(-maxYield)))
	checkpointed(t, s, enqueues(4001, 5500, 10_000)...)
	if s.compactionDue() {
		t.Error("a compaction is due although most of the file is in use")
	}
	checkpointed(t, s, dequeues(4001, 5500, 1)...)
	if !proceeds() {
		t.Error("the compaction yields without a limit")
	}
	if err := s.compact(); err != nil || s.compactions.yieldingSince.Load() != nil {
		t.Errorf("the next compaction may not yield; this one ended with %v", err)
	}
}

func TestConsumersDrainOnADiskWithoutAFreeByte(t *testing.T) {
	onSmallDisk(t, 64*mib, func(disk *smalldisk.Disk, s *Store) {
		const n = 20_000
		apply(t, s, enqueues(1, n, 500)...)
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		disk.Fill(0)
		s = open(t, s.dir, smallReserve)
		defer s.Close()
		if !s.Full() {
			t.Error("the store is not full")
		}
		// One commit each: more than the journals hold. Every page of the file is rewritten: more than its reserve holds.
		for _, op := range dequeues(1, 1200, 2) {
			apply(t, s, op)
		}
		apply(t, s, dequeues(1201, n, 2)...)
		wantMessages(t, s, n/2)
		apply(t, s, dequeues(2, n, 2)...)
		wantMessages(t, s, 0)
		await(t, "the file to return its space", func() bool { return disk.Free() > 8*mib })
	})
}

func TestAnIdleStoreFollowsTheDisk(t *testing.T) {
	onSmallDisk(t, 32*mib, func(disk *smalldisk.Disk, s *Store) {
		flush(t, s)
		disk.Fill(0)
		await(t, "the full state", s.Full)
		apply(t, s, enqueues(1, 50, 10_000)...) // they were in flight
		wantMessages(t, s, 50)
		disk.Release()
		await(t, "the end of the full state", func() bool { return !s.Full() })
		if st := s.Stats(); st.Failed != nil || st.Free < 16*mib || st.Reserve != 16*mib {
			t.Errorf("the statistics are %+v", st)
		}
	})
}

func TestAStoreWhoseFileIsDeletedTakesNoMoreMessages(t *testing.T) {
	t.Parallel()
	for _, name := range []string{fileName, journalNames[1]} {
		dir := t.TempDir()
		s := open(t, dir, Options{})
		apply(t, s, declare(1, "q", true))
		apply(t, s, enqueues(1, 5, 100)...)
		if err := os.Remove(filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
		await(t, "the refusal after "+name+" is deleted", s.Full)
		wantMessages(t, s, 5)
	}
}

func TestAcknowledgementsFreeTheSpaceForAWaitingCommit(t *testing.T) {
	onSmallDisk(t, 64*mib, func(disk *smalldisk.Disk, s *Store) {
		for i := range queue.Seq(20) {
			apply(t, s, enqueues(100*i+1, 100*i+100, 10_000)...)
			flush(t, s)
		}
		disk.Fill(0)
		done := make(chan error, 2)
		s.Apply(enqueues(2001, 2001, 6*mib), func(err error) { done <- err })
		await(t, "the commit to wait", func() bool { return s.spaceWaiters.Load() > 0 })
		s.Apply(dequeues(1, 2000, 1), func(err error) { done <- err })
		await(t, "both commits", func() bool { return len(done) == 2 })
		if err := errors.Join(<-done, <-done); err != nil {
			t.Fatal(err)
		}
		wantMessages(t, s, 1)
	})
}

func TestCloseEndsACommitThatWaitsForSpace(t *testing.T) {
	onSmallDisk(t, 32*mib, func(disk *smalldisk.Disk, s *Store) {
		apply(t, s, enqueues(1, 1, 100)...)
		if !s.Fits(mib) || s.Fits(20*mib) {
			t.Errorf("fits 1 MiB: %v, 20 MiB: %v", s.Fits(mib), s.Fits(20*mib))
		}
		done := make(chan error, 1)
		s.Apply(enqueues(2, 2, 20*mib), func(err error) { done <- err })
		await(t, "the full state", s.Full)
		s.Close()
		if err := <-done; !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("the commit got %v, want ENOSPC", err)
		}
		s = open(t, s.dir, smallReserve)
		defer s.Close()
		wantMessages(t, s, 1)
	})
}

func TestCompactionWaitsForSpace(t *testing.T) {
	onSmallDisk(t, 96*mib, func(disk *smalldisk.Disk, s *Store) {
		for i := range queue.Seq(40) {
			apply(t, s, enqueues(10*i+1, 10*i+10, 100_000)...)
			flush(t, s)
		}
		disk.Fill(6 * mib)
		apply(t, s, dequeues(1, 320, 1)...)
		wantMessages(t, s, 80)
		if end, _ := s.file.usage(); end < compactAbove {
			t.Fatalf("the file was compacted to %d bytes without the space for it", end)
		}
		disk.Release()
		await(t, "the compaction", func() bool { end, _ := s.file.usage(); return end < 10*mib })
		wantMessages(t, s, 80)
	})
}

func TestAFailedCompactionIsHarmless(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	var tried atomic.Bool
	s := open(t, dir, Options{Reserve: 1 << 60, Fault: func(step Step) error {
		if step != StepCompact {
			return nil
		}
		tried.Store(true)
		return syscall.EIO
	}})
	apply(t, s, append([]queue.Op{declare(1, "q", true)}, enqueues(1, 40, 100_000)...)...)
	flush(t, s)
	apply(t, s, dequeues(1, 39, 1)...)
	await(t, "a compaction", tried.Load)
	apply(t, s, enqueues(41, 41, 100)...)
	wantMessages(t, s, 2)
	if err := s.Close(); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(filepath.Join(dir, "queues.db.new")); err == nil {
		t.Error("the copy was left behind")
	}
}

// Copy-on-write file systems may lack the space for a write in spite of preallocation.
func TestWritesWaitForSpace(t *testing.T) {
	for _, step := range []Step{StepWrite, StepCarry} {
		t.Run(string(step), func(t *testing.T) {
			var full atomic.Bool
			s := open(t, t.TempDir(), Options{Fault: func(at Step) error {
				if at == step && full.Load() {
					return fmt.Errorf("file resize error: %s", syscall.ENOSPC) // as bbolt reports it
				}
				return nil
			}})
			defer s.Close()
			full.Store(true)
			done := make(chan error, 2)
			s.Apply(append([]queue.Op{declare(1, "q", true)}, enqueues(1, 3, 100)...), func(err error) { done <- err })
			go func() { done <- s.Checkpoint() }()
			await(t, "the full state", s.Full)
			full.Store(false)
			if err := errors.Join(<-done, <-done); err != nil {
				t.Fatal(err)
			}
			wantMessages(t, s, 3)
		})
	}
}

func TestSizeCountsAllFiles(t *testing.T) {
	onSmallDisk(t, 32*mib, func(disk *smalldisk.Disk, s *Store) {
		flush(t, s)
		log := filepath.Join(s.dir, "log")
		if err := errors.Join(os.Mkdir(log, 0o700), os.WriteFile(filepath.Join(log, "segment"), make([]byte, mib), 0o600)); err != nil {
			t.Fatal(err)
		}
		await(t, "the size to equal the used space", func() bool { return s.Stats().Size == 32*mib-disk.Free() })
	})
}

func TestReserveSuitsTheDisk(t *testing.T) {
	for disk, want := range map[int64]int64{0: 128 << 20, 64 << 20: 16 << 20, 1 << 30: 64 << 20, 1 << 40: 128 << 20} {
		if got := reserveFor(disk); got != want {
			t.Errorf("a disk of %d MiB has a reserve of %d MiB, want %d", disk>>20, got>>20, want>>20)
		}
	}
}
