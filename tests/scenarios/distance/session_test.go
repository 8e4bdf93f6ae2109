package distance

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// RT F90: the links of an edge router share a session, whose configured window may be the limit.
func TestSmallSessionWindowIsShared(t *testing.T) {
	t.Parallel()
	for _, l := range []line{slowLine, {600 * time.Millisecond, 1000}, {200 * time.Millisecond, 100_000}} {
		t.Run(fmt.Sprint(l.kbits), func(t *testing.T) {
			Simulate(t, time.Millisecond, func(t *Simulation) {
				n := &sites{Simulation: t, centre: Interior(t, "C"), paths: simnet.Between("C", "S")}
				n.site = Edge(t, "S").Join(n.centre)
				for i, section := range n.centre.Sections {
					n.centre.Sections[i] = strings.Replace(section, "listener {\n", "listener {\nmaxFrameSize: 2048\nmaxSessionFrames: 16\n", 1)
				}
				t.Network.Delay(n.paths, l.trip/2)
				t.Network.Limit(n.paths, l.bytesPerSecond())
				Start(n.centre, n.site)
				time.Sleep(10 * time.Second)
				got := rates(time.Minute, n.flood(n.site, n.centre, "a", 6000, 4), n.flood(n.site, n.centre, "b", 2000, 4))
				if min(got[0], got[1]) < 0.8*max(got[0], got[1]) {
					t.Errorf("the senders have %.0f bytes a second", got)
				}
			})
		})
	}
}
