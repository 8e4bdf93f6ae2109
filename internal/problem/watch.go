package problem

import "time"

// A Watch lets a detector tell when a counter has last changed, at no cost to the code that counts.
// The zero value has seen nothing.
type Watch struct{ count, second uint32 }

// Unchanged records the count, and returns for how long it has been the same, in whole seconds.
func (w *Watch) Unchanged(count uint32, now time.Duration) time.Duration {
	second := uint32(now/time.Second) + 1
	if w.second == 0 || w.count != count {
		*w = Watch{count, second}
	}
	return time.Duration(second-w.second) * time.Second
}
