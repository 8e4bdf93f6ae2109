package broker_test

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/cluster"
	"qdrouter/broker/queue"
	"qdrouter/broker/store"
	"qdrouter/internal/problem"
	"qdrouter/internal/testkit/damagetest"
	"qdrouter/internal/testkit/testsize"
)

// n3 is replaced by n4 while it is down, and later runs with its old data. n2 gets an empty disk, and no entry from the leader. Together
// they would be a majority of the members that n3 knows.
func TestAnEmptyMemberDoesNotElectARemovedOne(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f, l := newTestCluster(t, 4), newLedger()
		f.known = f.peers[:3]
		f.start("n1", "n2", "n3")
		f.sendOne(l, 1)
		f.awaitState("n3", cluster.Ready, cluster.Active)
		f.stop("n3")
		until(t, "the removal", func() bool { f.all["n1"].As("").Remove("n3"); return len(f.all["n1"].Status().Members) == 2 })
		f.known = slices.Delete(slices.Clone(f.peers), 2, 3)
		f.start("n4")
		f.awaitState("n4", cluster.Ready)
		for range 9 {
			f.sendOne(l, 1)
		}
		f.stop("n2")
		f.all["n2"].dir = t.TempDir()
		f.partition(nil, []string{"n3"})
		f.mu.Lock()
		f.cut[[2]string{"n1", "n2"}], f.cut[[2]string{"n4", "n2"}], f.cut[[2]string{"n3", "n2"}] = true, true, false
		f.mu.Unlock()
		f.known = f.peers[:3]
		f.start("n2", "n3")
		until(t, "an election", func() bool {
			return f.hasLogged("n2 does not vote before it has caught up") || f.all["n3"].Status().State == cluster.Active
		})
		if s := f.all["n3"].Status(); s.State == cluster.Active {
			t.Fatal("the removed member is the leader")
		}
		f.partition()
		f.awaitState("n2", cluster.Ready)
		until(t, "the removed member to stop", func() bool { s := f.all["n3"].Status(); return s.State == cluster.Removed && !s.Logged })
		f.startLoad(l, 0, 1)()
		since := f.all["n1"].Status().Committed
		until(t, "some comparisons", func() bool { return f.all["n1"].Status().Committed > since+3 })
		if s := f.all["n3"].Status(); s.State != cluster.Removed || f.hasLogged("adding member n3") {
			t.Errorf("the removed member is %s", s.State)
		}
	})
}

// Transfers to a member that is down are refused, and the broker is not even interrupted.
func TestTransfersToAnAbsentMember(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 3)
		f.election = time.Second // the leader must stay
		f.start()
		leader := f.awaitHealthy()
		absent, b := f.otherMember(leader), f.leader()
		f.stop(absent)
		f.sendOne(newLedger(), 1)
		for range 3 {
			if err := f.all[leader].Transfer(absent); err == nil || !strings.Contains(err.Error(), absent+" does not answer") {
				t.Errorf("got %v", err)
			}
		}
		if f.sendOne(newLedger(), 1); f.leader() != b {
			t.Error("the broker was closed")
		}
	})
}

// A leader whose only follower stores nothing steps down and says why. The cluster resumes with the follower's disk.
func TestALeaderThatCannotCommitStepsDown(t *testing.T) {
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
		until(t, "the broker to close", func() bool { return f.leader() == nil && f.hasLogged(leader+": steps down") })
		f.all[f.otherMember(leader)].fault.Store(nil)
		f.awaitProgress(l)
		finish()
		f.awaitHealthy()
	})
}

// A snapshotGate counts the snapshots on a connection, and holds them up until open is closed.
type snapshotGate struct {
	net.Conn
	count *atomic.Int32
	open  chan struct{}
}

func (c snapshotGate) Write(b []byte) (int, error) {
	if bytes.Contains(b[:min(len(b), 1000)], []byte("SnapshotVersion")) {
		c.count.Add(1)
		<-c.open
	}
	return c.Conn.Write(b)
}

// While a snapshot is in flight, clients send more than the log's budget. The leader keeps those entries, so one snapshot is enough.
func TestOneSnapshotIsEnoughUnderTraffic(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f, l := newTestCluster(t, 3), newLedger()
		f.election, f.watchdog = 2*time.Second, time.Minute // the leader must stay
		f.queues = []queue.Definition{{Name: "q", Durable: true, Ring: true, MaxCount: 20}}
		for _, m := range f.all {
			m.free.Store(170 << 20) // the log keeps about 15 MiB
		}
		f.start()
		for range 20 {
			f.sendOne(l, 1<<20)
		}
		id, gate := f.otherMember(f.awaitHealthy()), snapshotGate{count: new(atomic.Int32), open: make(chan struct{})}
		f.stop(id)
		f.all[id].dir = t.TempDir()
		f.mu.Lock()
		f.wrapConn = func(c net.Conn) net.Conn { return snapshotGate{c, gate.count, gate.open} }
		f.mu.Unlock()
		open := sync.OnceFunc(func() { close(gate.open) })
		defer open()
		f.start(id)
		until(t, "a snapshot", func() bool { return gate.count.Load() > 0 })
		for range 32 {
			f.sendOne(l, 1<<20)
		}
		open()
		leader := f.awaitHealthy()
		if n := gate.count.Load(); n != 1 {
			t.Errorf("%d snapshots were sent", n)
		}
		until(t, "the log to shrink", func() bool { return f.all[leader].LogSize() < 28<<20 })
	})
}

// The stores are equal, so compaction is due on all members at once. They take turns, and messages are accepted while one hangs.
func TestMembersTakeTurnsToCompact(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f, l := newTestCluster(t, 3), newLedger()
		f.start()
		var compacting [3]atomic.Bool
		proceed := make(chan struct{})
		for i, p := range f.peers {
			f.all[p.ID].injectAt(store.StepCompact, func() error {
				compacting[i].Store(true)
				<-proceed
				return nil
			})
		}
		for range 750 {
			f.sendOne(l, 50_000)
		}
		f.awaitEqualDigests()
		f.startLoad(l, 0, 1)()
		started := func() (n int) {
			for i := range compacting {
				if compacting[i].Load() {
					n++
				}
			}
			return n
		}
		until(t, "a compaction", func() bool { return started() > 0 })
		for range 5 {
			f.sendOne(l, 1)
			f.awaitEqualDigests() // each member flushes its journal
		}
		n := started()
		if close(proceed); n != 1 {
			t.Errorf("%d members compact", n)
		}
		for _, m := range f.all {
			until(t, "a compacted store", func() bool { return f.hasLogged(m.dir + ": compacted") })
		}
		f.startLoad(l, 0, 1)()
	})
}

// A follower that has no descriptors for a moment catches up without a restart.
func TestAMemberOutlastsALackOfDescriptors(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f, l := newTestCluster(t, 3), newLedger()
		f.start()
		m := f.all[f.otherMember(f.awaitHealthy())]
		var refused atomic.Int32
		m.injectAt(stepLog, func() error { refused.Add(1); return &os.PathError{Op: "open", Err: syscall.EMFILE} })
		until(t, "a refused append", func() bool { f.sendOne(l, 1); return refused.Load() > 0 })
		m.fault.Store(nil)
		f.awaitEqualDigests()
	})
}

// Whatever is damaged in a stopped member, it serves all messages when it is made the leader, or has resynced by then.
func TestADamagedMemberLosesNothing(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		trials, r := damagetest.Trials(t, 4)
		f, l := newTestCluster(t, 3), newLedger()
		f.start()
		for range min(trials, 100) {
			for range 40 {
				f.sendOne(l, 200)
			}
			m := f.all[fmt.Sprint("n", 1+r.IntN(3))]
			f.awaitHealthy()
			f.stop(m.id)
			damage, err := damagetest.Once(r, m.dir)
			t.Log(m.id, damage, err)
			f.start(m.id)
			until(t, m.id+" to lead with an intact store", func() bool {
				s := m.Status()
				return s.Intact && (s.State == cluster.Active || m.Transfer(m.id) == nil)
			})
			f.startLoad(l, 0, 1)()
			f.awaitHealthy()
			quarantined, _ := filepath.Glob(m.dir + "/_cluster.bak.*")
			for _, folder := range quarantined {
				os.RemoveAll(folder)
			}
		}
	})
}

// hideMessages lowers the number of elements of the page of queues.db that has a text.
func hideMessages(t *testing.T, dir, text string) {
	t.Helper()
	file, err := os.OpenFile(filepath.Join(dir, "queues.db"), os.O_RDWR, 0)
	mustSucceed(t, err)
	defer file.Close()
	data, _ := os.ReadFile(file.Name())
	for page := 0; page < len(data); page += 4096 { // freed pages may have the text too
		if bytes.Contains(data[page:min(page+4096, len(data))], []byte(text)) {
			_, err = file.WriteAt([]byte{1}, int64(page+10))
			mustSucceed(t, err)
		}
	}
}

// A page of the running leader loses messages. It finds that when it reads them, or copies its store for a member that has no vote.
func TestALeaderThatFindsDamageHandsOver(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	for _, joins := range []bool{false, true} {
		t.Run(fmt.Sprint("joins=", joins), func(t *testing.T) {
			t.Parallel()
			inVirtualTime(t, func(t *testing.T) {
				f, l := newTestCluster(t, 3), newLedger()
				f.election = time.Second // the leader must stay
				f.start()
				f.storeEverywhere(l, 100, 500)
				leader := f.awaitHealthy()
				hideMessages(t, f.all[leader].dir, strings.Repeat("x", 500))
				if other := f.otherMember(leader); joins {
					f.stop(other)
					f.all[other].dir = t.TempDir()
					f.start(other)
					f.awaitResync(leader)
				}
				f.startLoad(l, 0, 1)()
				f.awaitResync(leader)
			})
		})
	}
}

// The only other member needs the damaged one's vote, so that stays in the cluster even when it is elected again.
func TestADamagedMemberKeepsAVoteThatIsNeeded(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f, l := newTestCluster(t, 2), newLedger()
		f.start()
		f.storeEverywhere(l, 60, 500)
		intact := f.awaitHealthy()
		hideMessages(t, f.all[f.otherMember(intact)].dir, strings.Repeat("x", 500))
		f.stop(intact)
		f.start(intact)
		until(t, "the damage to be found", func() bool { f.all[intact].Transfer(f.otherMember(intact)); return f.hasLogged("its store is damaged") })
		f.startLoad(l, 0, 1)()
	})
}

// A leader that cannot read a page hands over to a member that has only a damaged record, and that keeps the leadership.
func TestTheLeadershipPassesToTheLesserDamage(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f, l := newTestCluster(t, 2), newLedger()
		f.election = time.Second // the leader must stay
		f.start()
		f.put(&amqp.Message{Body: "find-me!" + strings.Repeat("y", 3000)})
		f.storeEverywhere(l, 60, 500)
		f.stop("n2")
		f.corruptText("n2", "find-me!")
		f.start("n2")
		until(t, "n1 to lead", func() bool { return f.awaitHealthy() == "n1" })
		if err := f.all["n1"].Transfer("n2"); !strings.Contains(fmt.Sprint(err), "its store is damaged") {
			t.Errorf("a transfer to the damaged member gives %v", err)
		}
		hideMessages(t, f.all["n1"].dir, strings.Repeat("x", 500))
		until(t, "all messages", func() bool {
			b := f.leader()
			if b == nil {
				return false
			}
			b.Declare(queue.Definition{Name: "to", Durable: true})
			b.MoveSelected("", "q", "to", broker.Selection{}, 0)
			return depth(b, "q") == 0 && depth(b, "to") >= 60
		})
	})
}

// Members that cannot load their stores do not pass the leadership around. The leader says what to do.
func TestAClusterWithoutAnIntactStoreStalls(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f, l := newTestCluster(t, 2), newLedger()
		f.start()
		f.storeEverywhere(l, 60, 500)
		leader := f.awaitHealthy()
		for _, m := range f.all {
			hideMessages(t, m.dir, strings.Repeat("x", 500))
		}
		f.all[leader].Transfer(f.otherMember(leader))
		until(t, "a leader that stays", func() bool {
			for _, m := range f.all {
				if s := m.Status(); s.State == cluster.Stalled && strings.Contains(s.Why, "--salvage") {
					time.Sleep(2 * time.Second)
					return m.Status().Term == s.Term
				}
			}
			return false
		})
	})
}

// A cluster of one has no replica to hand over to, and goes on like a single broker.
func TestAMemberThatIsAloneGoesOnWithoutAMissingMessage(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f, l := newTestCluster(t, 1), newLedger()
		f.start()
		f.storeEverywhere(l, 60, 500)
		hideMessages(t, f.all["n1"].dir, strings.Repeat("x", 500))
		p := f.attach(amqp.RoleReceiver)
		defer p.nc.Close()
		until(t, "the other messages", func() bool { q, _ := f.leader().Queue("q"); return q.Count < 60 && q.Acquired == q.Count })
	})
}

// A single broker says which messages a page has lost, and delivers or moves the others.
func TestMessagesThatTheStoreLacksDoNotBlockTheQueue(t *testing.T) {
	t.Parallel()
	for _, moves := range []bool{false, true} {
		dir := t.TempDir()
		s, err := store.Open(dir, store.Options{})
		mustSucceed(t, err)
		var lost atomic.Int64
		b, addr := start(t, broker.Options{Store: s, Memory: 1, Logf: func(format string, _ ...any) {
			if strings.Contains(format, "is lost") {
				lost.Add(1)
			}
		}}, queue.Definition{Name: "q", Durable: true}, queue.Definition{Name: "to", Durable: true})
		p := open(t, addr)
		p.sender(0, "q")
		for i := range uint32(60) {
			p.put(0, i, nil, durableMessage(fmt.Sprintf("%200d.", i)))
		}
		mustSucceed(t, s.Checkpoint())
		hideMessages(t, dir, " 30.")
		if moves {
			go b.MoveSelected("", "q", "to", broker.Selection{}, 60)
		} else {
			p.receiver(1, from("q"))
			p.send(credit(1, 0, 100))
		}
		until(t, "the other messages", func() bool {
			q, _ := b.Queue("q")
			return lost.Load() > 0 && q.Acquired+depth(b, "to")+lost.Load() == 60
		})
		until(t, "the count of damaged messages", func() bool {
			return b.ListOne(broker.AllKinds, "q").Account().Drops[problem.DropDamaged] == lost.Load()
		})
	}
}

// A slowLink passes 1 MB a second once slow is set.
type slowLink struct {
	net.Conn
	slow *atomic.Bool
}

func (c slowLink) Write(b []byte) (n int, err error) {
	for part := range slices.Chunk(b, 32<<10) {
		if c.slow.Load() {
			time.Sleep(time.Duration(len(part)) * time.Microsecond)
		}
		written, err := c.Conn.Write(part)
		if n += written; err != nil {
			return n, err
		}
	}
	return n, nil
}

// The majority depends on a follower whose requests take longer than the watchdog's limit. Stepping down would start each again.
func TestALeaderWaitsForAFollowerThatCatchesUp(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f, l, slow := newTestCluster(t, 3), newLedger(), new(atomic.Bool)
		f.election, f.watchdog = time.Second, time.Second
		f.wrapConn = func(c net.Conn) net.Conn { return slowLink{c, slow} }
		f.start()
		f.awaitEqualDigests()
		leader := f.awaitHealthy()
		behind := f.otherMember(leader)
		f.stop(behind)
		f.sendOne(l, 5<<20)
		slow.Store(true)
		f.start(behind)
		for id := range f.all {
			if id != leader && id != behind {
				f.stop(id)
			}
		}
		f.sendOne(l, 1)
	})
}
