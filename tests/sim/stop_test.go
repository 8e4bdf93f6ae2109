package sim

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// TestStopCountsWhatItLoses stops a router whose clients stream presettled messages to plain addresses. The consumers are anywhere, and
// those at that router may be slow, stalled, or senders themselves. Every message arrives, or is counted in the stop's log line (CFG A28b).
func TestStopCountsWhatItLoses(t *testing.T) {
	t.Parallel()
	forEachSeed(t, 24, func(t *testing.T, seed uint64) {
		random := rand.New(rand.NewPCG(seed, 0))
		Simulate(t, Pick(random, time.Millisecond, 20*time.Millisecond), func(s *Simulation) { stopUnderStreams(s, random) })
	})
}

func stopUnderStreams(s *Simulation, random *rand.Rand) {
	routers := startPath(s, Pick(random, orderPaths...), Section("address", Attributes{"prefix": "a", "distribution": Pick(random, "balanced", "closest", "multicast")}))
	stopping := Pick(random, routers...)
	p := stopping.Process.(*SimProcess)
	var sessions []*Session
	for range 4 {
		sessions = append(sessions, stopping.Connect(s))
	}
	var senders []*Sender
	var consumers []*Receiver
	var paces []time.Duration
	consumesAtAStoppingEdge := false
	for i := range 1 + random.IntN(4) {
		at, pace := Pick(random, sessions...), Pick(random, time.Millisecond, 30*time.Millisecond, 200*time.Millisecond, time.Hour)
		if r := Pick(random, routers...); r != stopping {
			at, pace = r.Connect(s), time.Millisecond
		} else if stopping.Role() == "edge" {
			consumesAtAStoppingEdge = true
		}
		consumers, paces = append(consumers, at.Receiver(fmt.Sprint("a.", i))), append(paces, pace)
		senders = append(senders, Pick(random, sessions...).Sender(Pick(random, SenderKinds...), consumers[i].Address))
	}
	time.Sleep(5 * time.Second)

	var clients sync.WaitGroup
	var stopped atomic.Bool
	var sent atomic.Int64
	for i, in := range consumers {
		clients.Go(func() { sent.Add(int64(streamPresettled(senders[i], 0, &stopped))) })
		clients.Go(func() {
			for paces[i] < time.Hour && in.Usable() && !stopped.Load() {
				in.Grant(1 + int(100*time.Millisecond/paces[i]/4))
				time.Sleep(max(paces[i], 20*time.Millisecond))
			}
		})
	}
	time.Sleep(time.Second + UpTo(random, time.Second))
	if Chance(random, 3) {
		p.Drain()
	} else {
		p.Terminate(s)
	}
	time.Sleep(2 * time.Second)
	stopped.Store(true)
	clients.Wait()
	lost, droppedBeyond := int(sent.Load()), 0
	for _, in := range consumers {
		lost -= len(in.Unread())
	}
	// An edge router passes an anonymous message to its uplink once the local consumer has left. The next hop then has it, and drops it.
	// At a multicast address, that hop also drops the copies of delivered messages, so this bound is then a weak one.
	for _, r := range routers {
		if r != stopping && consumesAtAStoppingEdge {
			n, _ := strconv.Atoi(fmt.Sprint(r.Query(s, "router", "droppedPresettledDeliveries")[0]["droppedPresettledDeliveries"]))
			droppedBeyond += n
		}
	}
	if lost > p.ReportedLost()+droppedBeyond || p.ReportedLost() > lost {
		s.Errorf("router %s: %d of %d messages are lost, and %d reported", stopping.ID, lost, sent.Load(), p.ReportedLost())
	}
}
