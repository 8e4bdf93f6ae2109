package broker_test

import (
	"context"
	"testing"
	"time"

	"qdrouter/broker/cluster"
	"qdrouter/internal/testkit/testsize"
)

// A restarted follower that hears the leader's heartbeats but cannot store its entries is not READY.
func TestMemberIsReadyOnlyWhenItHasCaughtUp(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	f := newTestCluster(t, 3)
	f.election = time.Second // the leader must stay
	f.start()
	f.awaitEqualDigests()
	leader := f.awaitHealthy()
	m := f.all[f.otherMember(leader)]
	f.stop(m.id)
	f.sendOne(newLedger(), 1)
	committed := f.all[leader].Status().Committed

	slowDisk, recovers := context.WithCancel(t.Context())
	defer recovers()
	f.start(m.id)
	m.injectAt(stepLog, func() error { <-slowDisk.Done(); return nil })
	var s cluster.Status
	until(t, "contact with the leader", func() bool { s = m.Status(); return s.Leader != "" })
	if s.State == cluster.Ready && s.Applied < committed {
		t.Errorf("the member is READY at entry %d of %d", s.Applied, committed)
	}
	recovers()
	until(t, "the member in sync", func() bool { s = m.Status(); return s.InSync() })
	if s.State == cluster.Ready && s.Applied < committed {
		t.Errorf("the member became READY at entry %d of %d", s.Applied, committed)
	}
}
