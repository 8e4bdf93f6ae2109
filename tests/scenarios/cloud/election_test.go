package cloud

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"qdrouter/broker/cluster"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// timeElection returns how long it takes until one of the members is the leader.
func timeElection(t *Simulation, members ...*Router) time.Duration {
	t.Helper()
	for began := time.Now(); time.Since(began) < 10*time.Minute; time.Sleep(50 * ms) {
		for _, r := range members {
			if statusOf(r).State == cluster.Active {
				return time.Since(began)
			}
		}
	}
	t.Fatal("the members elect no leader")
	return 0
}

// The first ballot fails, because the leader dies while a follower restarts.
func TestElectionIsQuickAfterSlowDisksHaveRecovered(t *testing.T) {
	t.Parallel()
	Simulate(t, ms, func(t *Simulation) {
		c, access := StartClusterAndAccess(t, QueueSection("q"))
		p := access.Connect(t).Sender(Named, "q")
		leader := setSyncs(c, 2*time.Second, 2*time.Second)
		timeSends(p, 4)
		for _, r := range c.Members {
			r.SyncTime.Store(int64(ms))
		}
		time.Sleep(8 * time.Second)
		ahead, behind := c.Followers(leader)[0], c.Followers(leader)[1]
		behind.Process.Kill()
		timeSends(p, 1)
		leader.Process.Kill()
		time.Sleep(4 * time.Second)
		Start(behind)
		expectBetween(t, "the election", timeElection(t, ahead, behind), 0, 3*time.Second)
	})
}

// QUEUE 13.4: a timeout that only grew with each failed election would need several ballots of 12 syncs each.
func TestSlowDisksElectALeaderInOneBallot(t *testing.T) {
	t.Parallel()
	for _, sync := range []time.Duration{100 * ms, 500 * ms} {
		Simulated(t, fmt.Sprint(sync), func(t *Simulation) {
			c, access := StartClusterAndAccess(t, QueueSection("q"))
			p := access.Connect(t).Sender(Named, "q")
			leader := setSyncs(c, sync, sync)
			timeSends(p, 5)
			var terms []uint64
			for range 7 {
				before := statusOf(leader).Term
				leader.Process.Kill()
				timeElection(t, c.Followers(leader)...)
				Start(leader)
				leader = c.AwaitLeader()
				terms = append(terms, statusOf(leader).Term-before)
				timeSends(p, 5)
			}
			if slices.Sort(terms); terms[len(terms)/2] != 1 { // a split vote now and then costs a second term
				t.Errorf("the failovers took %v terms, want a median of one", terms)
			}
		})
	}
}

func TestFollowerWithASlowDiskBecomesReady(t *testing.T) {
	t.Parallel()
	for _, sync := range []time.Duration{150 * ms, 200 * ms, 400 * ms} {
		Simulated(t, fmt.Sprint(sync), func(t *Simulation) {
			c, access := StartClusterAndAccess(t, QueueSection("q"))
			p, follower := access.Connect(t).Sender(Named, "q"), c.Followers(c.AwaitLeader())[0]
			follower.Process.Kill()
			follower.SyncTime.Store(int64(sync))
			sendSteadily(p, 20, 40*ms)
			Start(follower)
			for i := range 500 {
				p.Put(Durable("m"))
				time.Sleep(40 * ms)
				if s := statusOf(follower); i >= 200 && s.State != cluster.Ready {
					t.Fatalf("after %d sends the follower is %s, %d entries behind", i, s.State, statusOf(c.AwaitLeader()).Committed-s.Applied)
				}
			}
		})
	}
}
