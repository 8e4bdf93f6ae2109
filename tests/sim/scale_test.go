package sim

import (
	"bytes"
	"flag"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"qdrouter/internal/testkit/testsize"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

var routerCount = flag.Int("sim.routers", 60, "the number of routers of TestLargeNetwork")

// TestLargeNetwork starts interior routers in a ring with chords, all at once. A short pause of any one must not start a storm of
// advertisements. The tests of package linkstate do the same with more cases, on the routing protocol alone.
func TestLargeNetwork(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	Simulate(t, 5*time.Millisecond, func(s *Simulation) {
		var advertisements atomic.Int64
		s.Network.Observe(func(segment []byte) { advertisements.Add(int64(bytes.Count(segment, []byte("opcode\xa1\x02RA")))) })
		routers := []*Router{Interior(s, "R0", QueueSection("q"))}
		for i := 1; i < *routerCount; i++ {
			r := Interior(s, fmt.Sprint("R", i)).Join(routers[i-1])
			if i > 2 {
				r.Join(routers[(i-1)/2])
			}
			routers = append(routers, r)
		}
		last := routers[len(routers)-1].Join(routers[0])
		Start(routers...)
		for _, r := range routers {
			known := func() int { return len(r.Query(s, "router.node", "id")) }
			rig.Eventually(s, Patience, func() bool { return known() == len(routers) },
				func() string { return fmt.Sprintf("router %s knows %d of %d routers", r.ID, known(), len(routers)) })
			r.Connect(s).Sender(Anonymous, "q").PutWithRetry(Text(r.ID))
		}
		s.Logf("%d routers have converged and reached the queue after %d advertisements", len(routers), advertisements.Load())
		time.Sleep(30 * time.Second)

		// count returns the advertisements of one period, which starts with changes of one router's addresses.
		count := func(paused *Router) int64 {
			const period = 30 * time.Second // that of the advertisements of an idle router
			before, end := advertisements.Load(), time.Now().Add(period)
			if paused != nil {
				time.AfterFunc(1500*time.Millisecond, s.Network.Block(simnet.Around(paused.ID)))
			}
			client := routers[len(routers)/2].Connect(s)
			for i := range 40 {
				client.Receiver(fmt.Sprint("reply-", i))
				time.Sleep(100 * time.Millisecond)
			}
			client.Conn.Close()
			time.Sleep(time.Until(end))
			return advertisements.Load() - before
		}
		usual := count(nil)
		for _, paused := range []*Router{routers[3], last} {
			got := count(paused)
			s.Logf("%d advertisements with a pause of %s, and %d without", got, paused.ID, usual)
			if usual == 0 || got > 2*usual {
				s.Errorf("the pause more than doubles the advertisements")
			}
		}
	})
}
