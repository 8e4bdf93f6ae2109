package cloud

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"qdrouter/broker/cluster"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// QUEUE 13.7: the machines of A and B are replaced, one after the other, and C is never restarted.
func TestStopKnowsTheMembersAfterReplacements(t *testing.T) {
	t.Parallel()
	Simulate(t, ms, func(t *Simulation) {
		c, access, addresses := &Cluster{T: t}, Interior(t, "X"), map[string]string{}
		routers := map[string]*Router{}
		for _, id := range []string{"A", "B", "C", "D", "E"} {
			routers[id] = Interior(t, id, QueueSection("q"), StoreSection(t)).Join(access)
			routers[id].Sections = append(routers[id].Sections, "") // for its brokerCluster
			addresses[id] = fmt.Sprintf("%s=127.0.0.1:%d", id, t.FreePort())
		}
		list := func(ids ...string) {
			var members []string
			for _, id := range ids {
				members = append(members, addresses[id])
			}
			c.Members = nil
			for _, id := range ids {
				r := routers[id]
				r.Sections[len(r.Sections)-1] = Section("brokerCluster", Attributes{"name": "c1", "members": strings.Join(members, ",")})
				if c.Members = append(c.Members, r); r.Process == nil {
					Start(r)
				} else {
					r.Reload()
				}
			}
			c.AwaitLeader()
		}
		memberOf := func(r *Router) *cluster.Member { return r.Process.(*SimProcess).Cluster("broker") }
		Start(access)
		list("A", "B", "C")
		for _, next := range [][]string{{"B", "C", "D"}, {"C", "D", "E"}} {
			gone := c.Members[0]
			gone.Process.Kill()
			c.Members = c.Members[1:]
			if err := memberOf(c.AwaitLeader()).As("").Remove(gone.ID); err != nil {
				t.Fatal(err)
			}
			list(next...)
		}
		t.ExpectReport(access, "doctor", "(?s).", "need a restart")
		if err := memberOf(routers["C"]).As("").StopAll(); err != nil {
			t.Fatal(err)
		}
		var known []string
		for _, s := range memberOf(routers["C"]).Members() {
			known = append(known, s.Member)
		}
		if slices.Sort(known); !slices.Equal(known, []string{"C", "D", "E"}) {
			t.Errorf("the stopped member knows the members %v, want C, D and E", known)
		}
	})
}
