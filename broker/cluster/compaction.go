package cluster

import (
	"sync"
	"time"
)

// A compactionTurn lets one member compact its store at a time. The stores are equal, so all would otherwise load their disks at the
// same moment.
//
// A member first claims the turn in its status. It has the turn when a later poll shows no other claim. Of two that claim it, the
// higher id withdraws.
type compactionTurn struct {
	mu      sync.Mutex
	wanted  time.Time // when the store last asked
	claimed bool
	granted bool
	running bool
}

// take implements store.Options.CompactionTurn.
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

// update applies the statuses of one poll. claimedBefore is the result of isClaimed from before that poll.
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
