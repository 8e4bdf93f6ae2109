package testbed

import (
	"context"
	"sync/atomic"
	"time"
)

// hangLimit is the real time for which the simulated clock must be stalled before a simulation is taken to hang. A goroutine that spins,
// or waits for a sync.Mutex, stops that clock and with it all deadlines. The total time says nothing, because it depends on the machine's load.
const hangLimit = 3 * time.Minute

// A hangDetector watches the clock of a simulation from outside its bubble.
type hangDetector struct{ advanced atomic.Bool }

// followClock runs in the bubble. It ends after a simulated hour, so that an endless wait counts as a hang too.
func (h *hangDetector) followClock(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Hour)
	defer cancel()
	for ticks := time.Tick(time.Second); ; {
		select {
		case <-ticks:
			h.advanced.Store(true)
		case <-ctx.Done():
			return
		}
	}
}

// hangs waits until ctx ends or the simulation hangs, and reports whether it hangs.
func (h *hangDetector) hangs(ctx context.Context) bool {
	for {
		select {
		case <-time.After(hangLimit):
			if !h.advanced.Swap(false) {
				return true
			}
		case <-ctx.Done():
			return false
		}
	}
}
