package router

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// gateTest starts readers at a gate of two slots, and records the order in which they get through.
type gateTest struct {
	gate    readGate
	slots   [6]readSlot
	mu      sync.Mutex
	entered []int
}

func (x *gateTest) enter(readers ...int) {
	x.gate.limit = 2
	for _, i := range readers {
		go func() {
			x.gate.enter(&x.slots[i], false, 0, false)
			x.mu.Lock()
			defer x.mu.Unlock()
			x.entered = append(x.entered, i)
		}()
		synctest.Wait()
	}
}

func (x *gateTest) want(t *testing.T, readers ...int) {
	t.Helper()
	synctest.Wait()
	x.mu.Lock()
	defer x.mu.Unlock()
	if slices.Sort(x.entered); !slices.Equal(x.entered, readers) {
		t.Fatalf("readers %v are through, want %v", x.entered, readers)
	}
}

func TestGateBoundsReadersAndAdmitsThemInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var x gateTest
		x.enter(0, 1, 2, 3, 4)
		x.want(t, 0, 1)
		x.gate.enter(&x.slots[5], true, 0, false) // another router neither waits nor takes a slot
		x.gate.leave(&x.slots[5], 0)
		x.want(t, 0, 1)
		x.gate.leave(&x.slots[1], 0)
		x.want(t, 0, 1, 2)
		x.gate.yield(&x.slots[0])
		x.want(t, 0, 1, 2, 3)
		x.gate.leave(&x.slots[0], 0) // it has already released its slot
		x.want(t, 0, 1, 2, 3)
		x.gate.leave(&x.slots[2], 0)
		x.want(t, 0, 1, 2, 3, 4)
	})
}

// Readers that block, in a log for example, lose their slots, and the bound holds again when they return.
func TestBlockedReadersDoNotStopAllReading(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var x gateTest
		x.enter(0, 1, 2, 3, 4)
		time.Sleep(2 * slotLease)
		x.want(t, 0, 1, 2, 3)
		x.gate.leave(&x.slots[0], 0)
		x.gate.leave(&x.slots[1], 0)
		x.want(t, 0, 1, 2, 3)
		x.gate.leave(&x.slots[2], 0)
		x.want(t, 0, 1, 2, 3, 4)
	})
}
