package cluster

import (
	"sync"
	"time"
)

// A compactionTurn lets only one member at a time compact its store. The stores are equal, so all
// members would otherwise load their disks at the same moment.
//
// A member that wants to compact first announces a claim in Status.Compacting. It may start when a
// later poll shows no other member's claim. If two members claim at once, the member with the
// higher id withdraws.
type compactionTurn struct {
	mu      sync.Mutex
	wanted  time.Time // when the store last asked for permission to compact
	claimed bool
	granted bool
	running bool
}

// take requests permission to compact this member's store, and reports whether it is granted. end
// gives the permission back. It implements store.Options.CompactionTurn.
func (t *compactionTurn) take() (end func(), ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.wanted, t.running = time.Now(), t.granted
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.wanted, t.claimed, t.granted, t.running = time.Time{}, false, false, false
	}, t.granted
}

func (t *compactionTurn) isClaimed() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.claimed
}

// update decides from the other members' statuses whether this member announces a compaction, and
// whether it may start it. claimedBefore is the result of isClaimed from before that poll.
func (t *compactionTurn) update(self string, claimedBefore bool, others []*Status) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.running {
		return
	}
	contested, outranked := false, false
	for _, s := range others {
		if s.Compacting && s.inService() {
			contested, outranked = true, outranked || s.Member < self
		}
	}
	wanted := time.Since(t.wanted) < 3*pollInterval
	t.granted = wanted && claimedBefore && t.claimed && !contested
	t.claimed = wanted && !outranked
}
