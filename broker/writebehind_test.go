package broker_test

import (
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/broker/store"
	"qdrouter/internal/base/tuning"
)

// QUEUE 9.8. The store's reserve is 128 MiB.
func TestWriteBehindCatchesUpIfTheDiskHasSpace(t *testing.T) {
	usual := tuning.WorkQuantum
	tuning.WorkQuantum = 2 // a write has 64 messages
	t.Cleanup(func() { tuning.WorkQuantum = usual })
	const plenty, scarce = 1 << 40, 200 << 20
	for _, c := range []struct {
		name         string
		free, later  int64
		stops        bool
		sent, stored int
	}{
		{"more than one write", plenty, plenty, false, 150, 150},
		{"more than one write at a stop", scarce, scarce, true, 150, 150},
		{"nearly full", scarce, scarce, false, 3, 0},
		{"space is freed", scarce, plenty, false, 3, 3},
	} {
		t.Run(c.name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				var free atomic.Int64
				free.Store(c.free)
				o := broker.Options{Dir: t.TempDir(), Free: func(string) (int64, error) { return free.Load(), nil }}
				b, addr := start(t, o, queue.Definition{Name: "q", Durable: true})
				p := open(t, addr)
				p.sender(0, "q")
				for i := range c.sent {
					p.put(0, uint32(i), nil, message("m"))
				}
				p.nc.Close()
				time.Sleep(300 * time.Millisecond) // one tick
				if free.Swap(c.later) != c.later {
					time.Sleep(3 * time.Second)
				}
				if c.stops {
					mustSucceed(t, b.Close())
				}
				synctest.Wait()
				if got := countAfterCrash(t, o.Dir, "q"); got != c.stored {
					t.Errorf("the store has %d of %d messages, want %d", got, c.sent, c.stored)
				}
			})
		})
	}
}

// countAfterCrash returns the depth of a queue in a copy of a data directory.
func countAfterCrash(t *testing.T, dir, name string) int {
	copied := t.TempDir()
	mustSucceed(t, os.CopyFS(copied, os.DirFS(dir)))
	s, err := store.Open(copied, store.Options{})
	mustSucceed(t, err)
	defer s.Close()
	var state queue.State
	mustSucceed(t, s.Load(func(ops []queue.Op) error {
		state.Apply(ops)
		return nil
	}))
	return int(state.Queue(name).Stats().Count)
}
