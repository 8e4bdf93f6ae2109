package broker_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"qdrouter/broker/cluster"
	"qdrouter/broker/internal/raftlog"
	"qdrouter/internal/testkit/testsize"
)

// A member that is removed under load keeps running but stays out until it is added. A removal that would break the quorum is
// refused.
func TestRemovedAndAddedAgain(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 3)
		f.start()
		f.awaitEqualDigests()
		l := newLedger()
		finish := f.startLightLoad(l)
		m := f.all["n1"]
		answers := func(want string, do func() error) { // it retries, because there is no leader during an election
			t.Helper()
			until(t, "the answer "+want, func() bool { return strings.Contains(fmt.Sprint(do()), want) })
		}
		answers("in a cluster; to resync it", func() error { return m.As("").Add("n1", "") })
		answers("give its host:port", func() error { return m.As("").Add("n4", "") })
		answers("<nil>", func() error { return m.As("").Remove("n3") })
		f.awaitState("n3", cluster.Removed)
		answers("was itself removed from the cluster", func() error { return f.all["n3"].As("").Remove("n4") })
		f.awaitProgress(l)
		if got := m.Status().Members; !slices.Equal(got, []string{"n1", "n2"}) {
			t.Errorf("the members are %v", got)
		}
		answers("is n3, not n4", func() error { return m.As("").Add("n4", f.address("n3")) })
		until(t, "n3 added", func() bool { m.As("").Add("n3", ""); return len(m.Status().Members) == 3 })
		f.awaitHealthy()
		if r, err := cluster.Inspect(filepath.Join(f.all["n3"].dir, "_cluster.bak.0001")); err != nil || r.Queues != 1 {
			t.Errorf("the quarantined data is %v, %v", r, err)
		}
		f.stop("n2")
		answers("n2 does not answer, and was not stopped", func() error { return m.As("").Stop("n2") })
		answers("1 of 2 members would be up", func() error { return m.As("").Remove("n3") })
		f.awaitProgress(l)
		finish()
		if n := l.refused.Load(); n > 0 {
			t.Errorf("%d messages were refused", n)
		}
	})
}

// MarkClean applies the entries that only the log had, and the store then bootstraps a new cluster.
func TestCleanStoreBootstrapsACluster(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		old := newTestCluster(t, 1)
		dir := old.all["n1"].dir
		var early []byte
		for range 2 {
			early, _ = os.ReadFile(filepath.Join(dir, "queues.db"))
			old.start()
			old.sendOne(newLedger(), 1)
			old.stop("n1")
		}
		if err := os.WriteFile(filepath.Join(dir, "queues.db"), early, 0o600); err != nil { // as when the power fails
			t.Fatal(err)
		}
		if r, err := cluster.Inspect(dir); err != nil || r.Messages != 1 || r.Shutdown != "" || r.Applied >= r.Last {
			t.Errorf("before, it is\n%v%v", r, err)
		}
		for range 2 {
			if r, err := cluster.MarkClean(dir); err != nil || r.Messages != 2 || cluster.HasLog(dir) {
				t.Errorf("marked, it is\n%v%v", r, err)
			}
		}
		f := newTestCluster(t, 3)
		f.all["n2"].dir = dir
		f.start()
		f.awaitEqualDigests()
		f.stop("n2")
		until(t, "the messages at another member", func() bool { return f.depth() == 2 })
	})
}

// A member that has lost one of its files does not take part in Raft with the rest. It resyncs.
func TestMemberWithAMissingFileResyncs(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 3)
		f.start()
		f.sendOne(newLedger(), 1)
		f.awaitEqualDigests()
		m := f.all[f.otherMember(f.awaitHealthy())]
		for _, lost := range []string{"log.db", "log", "snapshot.json", "queues.db"} {
			f.stop(m.id)
			if err := os.RemoveAll(filepath.Join(m.dir, lost)); err != nil {
				t.Fatal(err)
			}
			f.partition(nil, []string{m.id})
			f.start(m.id)
			if s := m.Status(); s.Logged {
				t.Errorf("without %s it is %s", lost, s.State)
			}
			f.partition()
			f.awaitHealthy()
			joined := m.Status().Last
			until(t, "entries in its new log", func() bool { return m.Status().Last > joined })
		}
		f.stop(m.id)
		if r, err := cluster.MarkClean(m.dir); err != nil || r.Messages == 0 {
			t.Errorf("it has\n%v%v", r, err)
		}
	})
}

// A damaged log entry is never replicated. A follower that lacks the entry gets a snapshot, and a follower whose own log is damaged
// resyncs.
func TestFlippedBitInTheLog(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 3)
		f.election = time.Second // the leader must stay
		f.start()
		f.awaitEqualDigests()
		l, leader := newLedger(), f.awaitHealthy()
		behind := f.otherMember(leader)
		f.stop(behind)
		f.sendOne(l, 2000)
		for range 70 { // more than are kept in memory
			f.sendOne(l, 1)
		}
		flip := func(id string) {
			file, err := os.OpenFile(lastSegment(t, f.all[id].dir), os.O_RDWR, 0)
			if err != nil {
				t.Fatal(err)
			}
			defer file.Close()
			data, _ := io.ReadAll(file)
			for _, at := range regexp.MustCompile("xxxxxxxx+").FindAllIndex(data, -1) {
				file.WriteAt([]byte{'y'}, int64(at[0]))
			}
		}
		flip(leader)
		f.start(behind)
		f.awaitEqualDigests()

		for id, m := range f.all {
			if id != leader && id != behind {
				f.stop(id)
				flip(id)
				f.start(id)
				until(t, "the damaged log to be quarantined", func() bool { return cluster.HasLog(filepath.Join(m.dir, "_cluster.bak.0001")) })
			}
		}
		f.awaitHealthy()
		f.stop(leader)
		f.startLoad(l, 0, 1)()
	})
}

// lastSegment returns the path of the newest file of a member's Raft log.
func lastSegment(t *testing.T, dir string) string {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join(dir, raftlog.SegmentDir, "*.seg"))
	if len(paths) == 0 {
		t.Fatalf("%s has no log segment", dir)
	}
	return paths[len(paths)-1]
}

// requireCleanEqualStores checks that the stores were stopped together and have the same contents.
func requireCleanEqualStores(t *testing.T, dirs ...string) (first cluster.Report) {
	t.Helper()
	for i, dir := range dirs {
		r, err := cluster.Inspect(dir)
		if i == 0 {
			first = r
		}
		if err != nil || r.Shutdown == "" || r.Damaged > 0 || r != first {
			t.Errorf("%s has\n%v%v\nand the first store\n%v", dir, r, err, first)
		}
	}
	return first
}

// A follower that refuses entries while more are in flight receives them later, and the leader can still be stopped.
func TestRefusedEntriesComeAgain(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 3)
		f.start()
		f.awaitEqualDigests()
		var writes atomic.Int64
		m := f.all[f.otherMember(f.awaitHealthy())]
		m.injectAt(stepLog, func() error {
			if writes.Add(1)%4 > 0 {
				return nil
			}
			time.Sleep(5 * time.Millisecond) // a disk takes its time
			return syscall.ENOSPC
		})
		finish := startLoad(t, newLedger(), f.attach, 2, 1, 1)
		until(t, "more entries", func() bool { return writes.Load() > 150 })
		m.injectAt(stepLog, func() error { return syscall.ENOSPC })
		until(t, "the member to report a full disk", func() bool { return m.Status().Full })
		finish()
	})
}

// A new member finds a leader that is not in its configuration.
func TestJoinBehindAnUnknownLeader(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 3)
		f.known = f.peers[:2]
		f.start("n1", "n2")
		until(t, "n1 leading", func() bool { f.all["n1"].Transfer("n1"); return f.all["n2"].Status().Leader == "n1" })
		f.known = f.peers[1:]
		f.start("n3")
		f.awaitHealthy()
	})
}

// Copied files may be from different moments. A member neither becomes the leader with them nor discards them, and MarkClean
// recovers all messages.
func TestFilesOfDifferentAges(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 1)
		f.election = 50 * time.Millisecond
		m := f.all["n1"]
		var early []byte
		for range 2 {
			early, _ = os.ReadFile(filepath.Join(m.dir, "log.db"))
			f.start()
			for range 5 {
				f.sendOne(newLedger(), 1)
			}
			f.stop("n1")
		}
		if err := os.WriteFile(filepath.Join(m.dir, "log.db"), early, 0o600); err != nil {
			t.Fatal(err)
		}
		f.start()
		f.awaitState("n1", cluster.Failed)
		f.stop("n1")
		if r, err := cluster.MarkClean(m.dir); err != nil || r.Messages != 10 {
			t.Errorf("marked, it is\n%v%v", r, err)
		}
	})
}

// A member whose store is ahead of its log, as it is after a snapshot, can be recovered. If its log is then damaged, it keeps its
// data, which is the only replica.
func TestLastMemberKeepsItsData(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 2)
		f.start()
		m := f.all[f.awaitHealthy()]
		for range 5 {
			f.sendOne(newLedger(), 1)
		}
		f.stop(m.id)
		f.stop(f.otherMember(m.id))
		logs, err := raftlog.Open(m.dir)
		if err != nil || errors.Join(logs.DeleteRange(3, 1000), logs.Close()) != nil {
			t.Fatal("the log cannot be cut", err)
		}
		f.election = 50 * time.Millisecond
		f.start(m.id)
		if _, err := m.Recover(); err != nil {
			t.Fatal(err)
		}
		f.sendOne(newLedger(), 100)
		f.stop(m.id)
		path := lastSegment(t, m.dir)
		data, _ := os.ReadFile(path)
		if err := os.WriteFile(path, bytes.ReplaceAll(data, []byte("xxxxxxxx"), []byte("xxxxxxxy")), 0o600); err != nil {
			t.Fatal(err)
		}
		f.start(m.id)
		until(t, "advice", func() bool { s := m.Status(); return !s.Logged && strings.Contains(s.Why, "--mark-clean") })
		f.stop(m.id)
		if r, err := cluster.MarkClean(m.dir); err != nil || r.Messages < 6 {
			t.Errorf("marked, it is\n%v%v", r, err)
		}
	})
}

// Raft steps back by one entry for each refusal. A follower resumes even if that has led back to the start of its log.
func TestRefusalsBackToTheSnapshot(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 3)
		f.start()
		m := f.all[f.otherMember(f.awaitHealthy())]
		until(t, "an entry", func() bool { return m.Status().Last > 1 })
		var refused, written atomic.Uint64
		m.injectAt(stepLog, func() error {
			if written.Load() == 0 && refused.Add(1) < min(m.Status().Last, 9) {
				return syscall.ENOSPC
			}
			written.Add(1)
			return nil
		})
		until(t, "more entries", func() bool { return written.Load() > 0 && !m.Status().Full })
	})
}

// A leader whose only follower answers but stores nothing reports that, still answers operators, and can be closed or stopped. No
// accepted message is lost.
func TestMajorityThatStoresNothing(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	for name, end := range map[string]func(f *testCluster, leader string){
		"closed": func(f *testCluster, leader string) {
			if err := f.all[leader].As("").Remove("n9"); err == nil {
				f.t.Error("the members were changed")
			}
		},
		"stopped": func(f *testCluster, leader string) {
			go f.all[leader].As("").StopAll()
			f.awaitState(leader, cluster.Stopped)
			f.awaitState(f.otherMember(leader), cluster.Stopped, cluster.Failed)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inVirtualTime(t, func(t *testing.T) {
				f := newTestCluster(t, 2)
				f.watchdog = time.Second
				f.start()
				f.awaitEqualDigests()
				l := newLedger()
				finish := f.startLightLoad(l)
				f.awaitProgress(l)
				leader := f.fillFollowerDisk()
				end(f, leader)
				f.stop(leader)
				f.stop(f.otherMember(leader))
				f.all[f.otherMember(leader)].fault.Store(nil)
				f.start()
				finish()
			})
		})
	}
}

// fillFollowerDisk fills the follower's disk in a cluster of two, and returns the leader once it reports that commits are stalled.
func (f *testCluster) fillFollowerDisk() (leader string) {
	f.t.Helper()
	for {
		leader = f.awaitHealthy()
		follower := f.all[f.otherMember(leader)]
		follower.injectAt(stepLog, func() error { return syscall.ENOSPC })
		var s cluster.Status
		until(f.t, "the reason", func() bool {
			s = f.all[leader].Status()
			return s.State != cluster.Active || strings.Contains(s.Why, "no majority stores")
		})
		if strings.Contains(s.Why, "no majority stores") {
			return leader
		}
		f.stop(follower.id) // the leader was deposed because the test machine is busy
		follower.fault.Store(nil)
		f.start(follower.id)
	}
}

// A follower whose disk hangs does not count towards the quorum, and reports why.
func TestHangingDiskOfTheLastFollower(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 2)
		f.watchdog = time.Second
		f.start()
		f.awaitEqualDigests()
		leader := f.awaitHealthy()
		m := f.all[f.otherMember(leader)]
		hangs, heal := context.WithCancel(t.Context())
		m.injectAt(stepLog, func() error { <-hangs.Done(); return nil })
		until(t, "the reason", func() bool { return m.Status().Why == "its disk is not responding" })
		f.awaitState(leader, cluster.Stalled)
		heal()
		f.sendOne(newLedger(), 1)
	})
}

// A stallingConn sends half of the first large write in a cluster, and then blocks until the connection is closed.
type stallingConn struct {
	net.Conn
	stalled *atomic.Bool
}

func (c stallingConn) Write(b []byte) (int, error) {
	if len(b) < 16<<10 || c.stalled.Swap(true) {
		return c.Conn.Write(b)
	}
	n, _ := c.Conn.Write(b[:len(b)/2])
	c.SetDeadline(time.Time{})
	io.Copy(io.Discard, c.Conn)
	return n, io.ErrShortWrite
}

// A follower does not wait forever for the rest of a snapshot, and both members can be stopped meanwhile.
func TestStalledSnapshotTimesOut(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		for _, watchdog := range []time.Duration{time.Second, time.Hour} {
			f := newTestCluster(t, 2)
			var stalled atomic.Bool
			f.watchdog, f.wrapConn = watchdog, func(c net.Conn) net.Conn { return stallingConn{c, &stalled} }
			f.start()
			until(t, "half of the snapshot", stalled.Load)
			if watchdog == time.Second {
				f.sendOne(newLedger(), 1)
			}
			f.stop("n1")
			f.stop("n2")
		}
	})
}

// A new machine that uses a member's id at another address is refused, and reports why.
func TestMemberAtAnotherAddress(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 4)
		f.known = f.peers[:3]
		f.start("n1", "n2", "n3")
		for _, p := range f.known {
			f.awaitState(p.ID, cluster.Active, cluster.Ready)
		}
		f.stop("n3")
		f.known = []cluster.Peer{f.peers[0], f.peers[1], {ID: "n3", Address: f.peers[3].Address}}
		f.all["n3"].dir = t.TempDir()
		f.start("n3")
		until(t, "the reason", func() bool { return strings.Contains(f.all["n3"].Status().Why, "has it at "+f.peers[2].Address) })
	})
}
