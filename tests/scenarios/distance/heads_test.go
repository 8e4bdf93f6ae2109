package distance

import (
	"fmt"
	"math"
	"testing"
	"time"

	"qdrouter/internal/testkit/testsize"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// RT F90, F90c. Short heads change the sizes of writes, and how many bytes a sender's credit covers.
// Neither may put more bytes ahead of a request. With 100 bytes, the bulk sender's credit just fills
// the path. With 300 bytes, a write sometimes fits into the socket without a wait.
func TestShortHeadsDoNotDelayARequestBesideBulk(t *testing.T) {
	t.Parallel()
	slow := line{600 * time.Millisecond, 64}
	for _, l := range testsize.Pick([]line{slow}, []line{slow, {300 * time.Millisecond, 256}, narrow}) {
		for _, size := range testsize.Pick([]int{100, 300}, []int{30, 100, 200, 300, 400, 1000, 3000}) {
			t.Run(fmt.Sprintf("%d kbit/%d bytes", l.kbits, size), func(t *testing.T) {
				t.Parallel()
				plainTook, plainRate := requestBesideBulk(t, l, size, rig.ShortHeads)
				took, rate := requestBesideBulk(t, l, size, "no such capability")
				// The margin is for the requests that a packet boundary happens to split.
				if took > plainTook+plainTook/70 || rate < plainRate {
					t.Errorf("a request takes %v beside %.0f bytes a second, and with plain frames %v beside %.0f", took, rate, plainTook, plainRate)
				}
			})
		}
	}
}

// requestBesideBulk returns the mean time of a request from a site that also sends bulk, and the
// rate of the bulk. The routers do not see each other's capability hidden.
func requestBesideBulk(t *testing.T, l line, size int, hidden string) (took time.Duration, rate float64) {
	Simulate(t, 100*time.Microsecond, func(t *Simulation) {
		n := &sites{Simulation: t, centre: Interior(t, "C")}
		port := t.WithoutCapability(n.centre.Listen(Attributes{"role": "edge"}), hidden)
		n.site = Edge(t, "S", Section("connector", Attributes{"role": "edge", "port": port}))
		l.impose(t, simnet.Between(RelayHost, "S"))
		Start(n.centre, n.site)
		n.sink(n.centre, "quiet")
		time.Sleep(10 * time.Second)
		out := n.site.Connect(t).Sender(Named, "quiet")
		out.AwaitCredit()
		out.Conn.Patience = time.Minute
		rate = rates(100*l.trip, n.floodWith(n.site, n.centre, "bulk", digits(size), 4))[0]

		// The pauses spread the requests evenly over the time of several writes.
		const requests, spreadBytes = 100, 12 << 10
		for i := range requests {
			_, phase := math.Modf(float64(i) * math.Phi)
			time.Sleep(time.Duration(phase * spreadBytes * float64(time.Second) / float64(l.bytesPerSecond())))
			began := time.Now()
			out.Put(Text("m"))
			took += time.Since(began) / requests
		}
	})
	return took, rate
}
