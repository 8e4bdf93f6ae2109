package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// TestRoutersAgreeOnADistribution adds and removes multicast sections at the interior routers of a path, and restarts those routers. After
// each change, a message from any router reaches all consumers if a router has the section, and otherwise exactly one (RT F6).
func TestRoutersAgreeOnADistribution(t *testing.T) {
	t.Parallel()
	forEachSeed(t, 20, func(t *testing.T, seed uint64) {
		Simulate(t, time.Millisecond, func(s *Simulation) { changeDistribution(s, seed) })
	})
}

func changeDistribution(s *Simulation, seed uint64) {
	random := rand.New(rand.NewPCG(seed, 0))
	path := orderPaths[seed%5]
	routers := startPath(s, path)
	section := Section("address", Attributes{"prefix": "news", "distribution": "multicast"})
	hasSection := func(r *Router) bool { return slices.Contains(r.Sections, section) }
	consumers := make([]*Receiver, len(routers))
	consume := func(i int) {
		consumers[i] = routers[i].Connect(s).Receiver("news")
		consumers[i].AcceptAll()
		consumers[i].Grant(1 << 30)
	}
	for _, i := range random.Perm(len(routers)) {
		consume(i)
	}
	for step := range 8 {
		i := random.IntN(len(routers))
		switch r := routers[i]; {
		case path[i] == 'E' || Chance(random, 4):
			KillAndWait(r)
			Start(r)
			consume(i)
		case hasSection(r):
			r.RemoveSection(section)
		default:
			r.AddSection(section)
		}
		time.Sleep(20 * time.Second)
		want := 1
		if slices.ContainsFunc(routers, hasSection) {
			want = len(consumers)
		}
		for _, from := range routers {
			kind := Pick(random, SenderKinds...)
			l := from.Connect(s).Sender(kind, "news")
			l.Put(Text(fmt.Sprint(step)))
			time.Sleep(time.Second)
			l.Conn.Close()
			got := 0
			for _, in := range consumers {
				got += len(in.Unread())
			}
			if got != want {
				s.Fatalf("path %s, step %d at R%d: the %s sender at %s has reached %d consumers, want %d", path, step, i, kind, from.ID, got, want)
			}
		}
	}
}
