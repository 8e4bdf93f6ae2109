package queues

import (
	"bytes"
	"flag"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/simnet"
)

var routerCount = flag.Int("sim.routers", 60, "the number of routers of TestLargeNetwork")

// TestLargeNetwork starts interior routers in a ring with chords, all at once. A short pause of any one must not start a storm of
// advertisements. The tests of package linkstate do the same with more cases, on the routing protocol alone.
func TestLargeNetwork(t *testing.T) {
	t.Parallel()
	simulate(t, 5*time.Millisecond, func(s *simulation) {
		var advertisements atomic.Int64
		s.network.Observe(func(segment []byte) { advertisements.Add(int64(bytes.Count(segment, []byte("opcode\xa1\x02RA")))) })
		routers := []*router{interior(s, "R0", queueSection("q"))}
		for i := 1; i < *routerCount; i++ {
			r := interior(s, fmt.Sprint("R", i)).join(routers[i-1])
			if i > 2 {
				r.join(routers[(i-1)/2])
			}
			routers = append(routers, r)
		}
		last := routers[len(routers)-1].join(routers[0])
		start(routers...)
		for _, r := range routers {
			known := func() int { return len(r.query(s, "router.node", "id")) }
			rig.Eventually(s, patience, func() bool { return known() == len(routers) },
				func() string { return fmt.Sprintf("router %s knows %d of %d routers", r.id, known(), len(routers)) })
			r.connect(s).sender(anonymous, "q").putWithRetry(text(r.id))
		}
		s.Logf("%d routers have converged and reached the queue after %d advertisements", len(routers), advertisements.Load())
		time.Sleep(30 * time.Second)

		// count returns the advertisements of one period, which starts with changes of one router's addresses.
		count := func(paused *router) int64 {
			const period = 30 * time.Second // that of the advertisements of an idle router
			before, end := advertisements.Load(), time.Now().Add(period)
			if paused != nil {
				time.AfterFunc(1500*time.Millisecond, s.network.Block(simnet.Around(paused.id)))
			}
			client := routers[len(routers)/2].connect(s)
			for i := range 40 {
				client.receiver(fmt.Sprint("reply-", i))
				time.Sleep(100 * time.Millisecond)
			}
			client.conn.close()
			time.Sleep(time.Until(end))
			return advertisements.Load() - before
		}
		usual := count(nil)
		for _, paused := range []*router{routers[3], last} {
			got := count(paused)
			s.Logf("%d advertisements with a pause of %s, and %d without", got, paused.id, usual)
			if usual == 0 || got > 2*usual {
				s.Errorf("the pause more than doubles the advertisements")
			}
		}
	})
}
