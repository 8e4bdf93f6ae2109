package management

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// A watchedMutex is a mutex that records when it was locked, for the liveness check.
type watchedMutex struct {
	mu    sync.Mutex
	since atomic.Pointer[time.Time] // nil while it is free or not watched
}

func (m *watchedMutex) Lock() {
	m.mu.Lock()
	m.since.Store(new(time.Now()))
}

func (m *watchedMutex) Unlock() {
	m.since.Store(nil)
	m.mu.Unlock()
}

// unwatch exempts the current holder from the liveness check until it unlocks. It is for work that grows with a broker's data, such
// as loading a store or moving a queue's messages. The broker has its own check for stalls.
func (m *watchedMutex) unwatch() { m.since.Store(nil) }

// Stalled returns an error if one operation has blocked the agent for longer than limit. A long queue of requests does not
// count, nor does work on a broker's data.
func (a *Agent) Stalled(limit time.Duration) error {
	since := a.mu.since.Load()
	if since == nil || time.Since(*since) <= limit {
		return nil
	}
	return fmt.Errorf("the management agent is stuck: one operation has not finished for %v", time.Since(*since).Round(time.Second))
}
