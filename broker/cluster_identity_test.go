package broker_test

import (
	"slices"
	"testing"
	"time"

	"qdrouter/broker/cluster"
	"qdrouter/broker/queue"
)

// For a while, the address of a stopped member leads to another member.
func TestMemberDoesNotCountTwice(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 5)
		f.start()
		leader := f.awaitHealthy()
		others := slices.DeleteFunc(slices.Clone(f.peers), func(p cluster.Peer) bool { return p.ID == leader })
		f.misdirected.Store(others[0].Address, others[1].Address)
		f.stop(others[0].ID)
		time.Sleep(3 * time.Second)
		f.misdirected.Clear()
		f.sendOne(newLedger(), 0)

		b := f.leader()
		f.stop(others[2].ID)
		f.stop(others[3].ID)
		if b.Declare(queue.Definition{Name: "other", Durable: true}) == nil {
			t.Fatal("two of five members have committed an entry")
		}
		f.start(others[0].ID, others[2].ID, others[3].ID)
		f.awaitHealthy()
		if n := f.depth(); n != 1 {
			t.Errorf("the queue has %d messages, want 1", n)
		}
	})
}
