package cluster

import (
	"testing"
	"time"

	"qdrouter/broker/store"
)

// QUEUE 13.4
func TestOnlyFailedElectionsLengthenTheTimeout(t *testing.T) {
	t.Parallel()
	o := Options{ElectionTimeout: 500 * time.Millisecond, Watchdog: 5 * time.Second}
	for terms, want := range map[int]time.Duration{0: o.ElectionTimeout, 1: o.ElectionTimeout, 2: time.Second, 6: 16 * time.Second, 1000: time.Minute} {
		if got := o.electionTimeout(terms); got != want {
			t.Errorf("after %d terms without a leader the timeout is %v, want %v", terms, got, want)
		}
	}

	s := startSolo(t, t.TempDir(), store.Options{})
	s.term(t)
	s.elections.stop()
	for range 10 {
		s.syncTimes.Add(2 * time.Second)
	}
	s.elections.adjust()
	if got := s.raft.Load().ReloadableConfig().ElectionTimeout; got != s.opt.ElectionTimeout {
		t.Errorf("after slow syncs the timeout is %v, want %v", got, s.opt.ElectionTimeout)
	}
}
