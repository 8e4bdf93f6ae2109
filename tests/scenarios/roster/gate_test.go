package roster

import (
	"slices"
	"testing"
	"time"

	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// This file checks that a text which counts as in force is so, and stays so (CFG B52).

func TestGateWaitsForALeader(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 3)
		f.Sections = append(f.Sections, "topic { name: news; routers: hubs }", "subscription { name: news::a; routers: hubs }")
		f.StartWith()
		c := &Cluster{T: t, Members: f.Hubs}
		leader := c.AwaitLeader()
		leader.Publish("news", "x")
		follower := c.Follower(leader)
		var heals []func()
		for _, other := range f.Hubs {
			if between := simnet.Between(follower.ID, other.ID); other != follower {
				heals = append(heals, t.Network.Block(between))
			}
		}
		time.Sleep(time.Minute)
		f.ExpectFailedApply(follower, briefly, "has no leader in service")
		for _, hub := range f.Hubs {
			hub.Process.Kill()
		}
		for _, heal := range heals {
			heal()
		}
		Start(f.Hubs...)
		f.Replace("news::a", "news::b")
		f.ExpectFailedApply(f.Hubs[0], plainly, "news::a")
	})
}

func TestAllChecksASiteThatHasRefusedAnEarlierText(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 1)
		f.StartWith("shop1")[0].Agent(t).MustCreate("topic", "shop1.returns", nil)
		for _, line := range []string{"queue { name: ${router}.returns; routers: shops }", "# a comment"} {
			f.Sections = append(f.Sections, line)
			f.ExpectFailedApply(f.Hubs[0], withAll, "Published", "refused")
		}
	})
}

// The site misses the second of three texts, and hub2 misses the third, which equals the first.
func TestSiteDoesNotReturnToATextThatWasRolledBack(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 2)
		shop, first := f.StartWith("shop1")[0], slices.Clone(f.Sections)
		KillAndWait(shop.Router)
		f.Replace("${router}.prices; routers: shops", "${router}.prices; maxCount: 1; routers: shops")
		_, _ = f.Apply(f.Hubs[0], briefly) // the hubs may not have noticed yet that the site is offline
		AwaitSerial(serialOf(f.Hubs[0]), f.Hubs[1])
		KillAndWait(f.Hubs[1])
		f.Sections = first
		f.ExpectFailedApply(f.Hubs[0], briefly, "Published")
		Start(shop.Router)
		want := serialOf(f.Hubs[0])
		AwaitSerial(want, shop.Router)
		KillAndWait(f.Hubs[0])
		shop.Process.Kill()
		Start(shop.Router, f.Hubs[1])
		time.Sleep(time.Minute)
		if got := serialOf(shop.Router); got != want {
			t.Errorf("the site has serial %d, want %d", got, want)
		}
	})
}
