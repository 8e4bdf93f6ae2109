package sim

import (
	"fmt"
	"sync"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// TestFloodsShareALinkWhileMemoryIsScarce is the fault shareLink beside connections that hold a part of the router's memory (RT F90).
func TestFloodsShareALinkWhileMemoryIsScarce(t *testing.T) {
	t.Parallel()
	for _, holders := range []int{0, 20} {
		for _, rate := range []int{32_000, 125_000} {
			Simulated(t, fmt.Sprint(holders, "/", rate), func(t *Simulation) {
				a := Interior(t, "A")
				a.Settings = Attributes{"messageMemory": "16M"}
				e := Edge(t, "E").Join(a)
				Start(a, e)
				time.Sleep(10 * time.Second)
				for range holders {
					s := a.Connect(t)
					for range 2 {
						s.Sender(Anonymous, "nowhere").Prepare(Text(LargeBody(60 << 10))).SendUpTo(59 << 10)
					}
				}
				defer t.Network.Limit(simnet.Between("A", "E"), rate)()
				defer t.Network.Delay(simnet.Between("A", "E"), 350*time.Millisecond)()
				var floods sync.WaitGroup
				var got [2]int
				for i, size := range []int{2000, 6000} {
					in, out := e.Connect(t).Receiver(fmt.Sprint("flood", i)), a.Connect(t).Sender(Named, fmt.Sprint("flood", i))
					floods.Go(func() { got[i] = flood(out, in, size, rate, 30*time.Second) })
				}
				floods.Wait()
				if min(got[0], got[1]) < max(got[0], got[1])/2 {
					t.Errorf("the floods have %v of %d bytes a second", got, rate)
				}
			})
		}
	}
}
