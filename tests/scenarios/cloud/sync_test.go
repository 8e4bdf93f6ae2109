package cloud

import (
	"fmt"
	"sync"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// The lower bounds show that a message is accepted only when the leader and a follower have synced it.
func TestSendWaitsForOneSyncAtTheLeaderAndAtAFollower(t *testing.T) {
	t.Parallel()
	for _, syncs := range [][2]time.Duration{{100 * ms, 100 * ms}, {100 * ms, 0}, {0, 100 * ms}} {
		Simulated(t, fmt.Sprint(syncs), func(t *Simulation) {
			c, access := StartClusterAndAccess(t, QueueSection("q"))
			p, r := access.Connect(t).Sender(Named, "q"), access.Connect(t).Receiver("q")
			r.AcceptAll()
			setSyncs(c, syncs[0], syncs[1])
			timeSends(p, 10)
			r.Receive(10)
			began := time.Now()
			expectBetween(t, "a send", timeSends(p, 10), 100*ms, 115*ms)
			r.Receive(10)
			expectBetween(t, "the delivery of all", time.Since(began), 1000*ms, 1100*ms)
		})
	}
}

func TestSingleVoterSyncsBeforeItAccepts(t *testing.T) {
	t.Parallel()
	Simulate(t, ms, func(t *Simulation) {
		c := &Cluster{T: t, Members: []*Router{Interior(t, "A", QueueSection("q"))}}
		FormCluster(c.Members, nil)
		Start(c.Members...)
		p := setSyncs(c, 100*ms, 0).Connect(t).Sender(Named, "q")
		timeSends(p, 5)
		expectBetween(t, "a send", timeSends(p, 10), 100*ms, 115*ms)
	})
}

func TestFasterLeaderIsNoSlower(t *testing.T) {
	t.Parallel()
	for _, own := range []time.Duration{100 * ms, 20 * ms, 0} {
		Simulated(t, fmt.Sprint(own), func(t *Simulation) {
			c, access := StartClusterAndAccess(t, QueueSection("q"))
			leader := setSyncs(c, own, 100*ms)
			sendSteadily(access.Connect(t).Sender(Named, "q"), 1000, 3*ms)
			count, total := leader.Process.(*SimProcess).Cluster("broker").CommitTotals()
			expectBetween(t, "a commit", total/time.Duration(count), 100*ms, 180*ms)
			median := leader.Query(t, "broker", "commitLatencyP50")[0]["commitLatencyP50"]
			if Matches(median, AtMost(100_000)) {
				t.Errorf("commitLatencyP50 is %v", median)
			}
		})
	}
}

func TestSynchronousSendersShareEachSync(t *testing.T) {
	t.Parallel()
	Simulate(t, ms, func(t *Simulation) {
		c, access := StartClusterAndAccess(t, QueueSection("q"))
		setSyncs(c, 100*ms, 100*ms)
		var senders sync.WaitGroup
		for range 32 {
			p := access.Connect(t).Sender(Named, "q")
			senders.Go(func() {
				timeSends(p, 10)
				expectBetween(t, "a send", timeSends(p, 20), 100*ms, 140*ms)
			})
		}
		senders.Wait()
	})
}

func TestWindowOfASenderCoversASlowCommit(t *testing.T) {
	t.Parallel()
	Simulate(t, ms, func(t *Simulation) {
		c, _ := StartClusterAndAccess(t, QueueSection("q"))
		p, began := setSyncs(c, 100*ms, 100*ms).Connect(t).Sender(Named, "q"), time.Now()
		sendSteadily(p, 10_000, 0)
		expectBetween(t, "the burst", time.Since(began), 0, 3*time.Second) // 4 s with 250 in flight
	})
}

func TestFollowerCatchesUpOnManyEntriesAtOnce(t *testing.T) {
	t.Parallel()
	Simulate(t, ms, func(t *Simulation) {
		c, access := StartClusterAndAccess(t, QueueSection("q"))
		follower := c.Followers(c.AwaitLeader())[0]
		follower.Process.Kill()
		timeSends(access.Connect(t).Sender(Named, "q"), 1000)
		follower.SyncTime.Store(int64(100 * ms))
		Start(follower)
		began := time.Now()
		c.AwaitLeader()
		expectBetween(t, "catching up", time.Since(began), 0, 2*time.Second)
	})
}
