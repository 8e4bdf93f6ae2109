package broker

import (
	"fmt"
	"sync/atomic"
	"time"
)

// progress records when the broker was last seen to work, so that Stalled needs no lock.
type progress struct {
	// Times, as values of core.elapsed.
	locked atomic.Int64 // when the ticker last got the broker's lock
	stored atomic.Int64 // when the store last finished a batch, or was not expected to

	// Guarded by the broker's lock.
	pending  int  // batches that the store has not finished
	finished bool // the store has finished a batch since the last tick
}

// note updates the times that Stalled checks, at each tick. Waiting for disk space is not a stall. Neither is waiting for a
// cluster's quorum, which the member handles by stepping down as leader.
func (p *progress) note(k *core) {
	p.locked.Store(k.elapsed)
	if p.pending == 0 || p.finished || k.diskFull || k.opts.Store != nil {
		p.stored.Store(k.elapsed)
	}
	p.finished = false
}

// Stalled returns an error if the broker has made no progress for longer than limit: one operation holds its lock, or its disk does
// not finish a commit. It never blocks. A closed broker, or a placeholder from [Elsewhere], is not stalled.
func (b *Broker) Stalled(limit time.Duration) error {
	if b.elsewhere != nil {
		return nil
	}
	select {
	case <-b.stop:
		return nil
	default:
	}
	age := func(at *atomic.Int64) time.Duration {
		return time.Since(b.core.startTime) - time.Duration(at.Load())*time.Millisecond
	}
	if d := age(&b.progress.locked); d > limit {
		return fmt.Errorf("the broker %s is stuck: one operation has blocked all queues for %v", b.opts.Name, d.Round(time.Second))
	}
	if d := age(&b.progress.stored); d > limit {
		return fmt.Errorf("the broker %s is stuck: its disk has not finished a commit for %v", b.opts.Name, d.Round(time.Second))
	}
	return nil
}
