package tests

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/tests/internal/rig"
)

// 500 edge routers with ten consumers each connect to one of two interior routers. After that router is killed and restarted, all
// reconnect within ten seconds. It needs less than 100 KiB for each, and no more idle CPU time than before.
func TestEdgeSoak(t *testing.T) {
	if soakTime(t) == 0 {
		t.Skip("500 edge routers run only under make soak")
	}
	const edges, addresses = 500, 10
	topology := []string{"A-B"}
	for i := range edges {
		topology = append(topology, fmt.Sprintf("E%d>A", i))
	}
	n := newNetwork(t, strings.Join(topology, " "), netOptions{processes: true, edgesHere: true})
	idle := rig.StartText(t, n.nodes["B"].conf)
	for _, id := range n.edges {
		g := n.goClient(t, id)
		session := g.session()
		for i := range addresses {
			r := g.receiver(session, fmt.Sprint(id, "/", i), nil)
			go func() {
				for {
					m, err := r.Receive(t.Context(), nil)
					if err != nil || r.AcceptMessage(t.Context(), m) != nil {
						return
					}
				}
			}()
		}
	}
	all := func() {
		t.Helper()
		var known int64
		rig.Eventually(t, patience, func() bool {
			known = rig.Number(n.query("A", "router", "addrCount")[0]["addrCount"])
			return known >= edges*(addresses+1) // and one for each edge router itself
		}, func() string { return fmt.Sprintf("A knows %d addresses", known) })
	}
	all()
	atRest := func(when string) (busy float64) {
		t.Helper()
		time.Sleep(atRest)
		const look = 10 * time.Second
		a := n.nodes["A"].proc
		cpu := a.CPU(t)
		time.Sleep(look)
		busy = 100 * float64(a.CPU(t)-cpu) / float64(look)
		each := (a.Resident(t) - idle.Resident(t)) / edges
		t.Logf("%s: %d KiB for each edge router, %.1f %% of a CPU", when, each>>10, busy)
		if each > 100<<10 {
			t.Errorf("%s: an edge router takes %d bytes, want at most 100 KiB", when, each)
		}
		return busy
	}
	before := atRest("at the start")

	n.stop("A")
	time.Sleep(20 * time.Second) // by now every edge router has reached its longest reconnect delay
	n.start("A")
	back := time.Now()
	all()
	took := time.Since(back)
	t.Logf("all edge routers reconnected after %v", took)
	if took > 10*time.Second {
		t.Error("the edge routers took more than 10 s to reconnect")
	}
	g := n.goClient(t, "B")
	session := g.session()
	for _, id := range n.edges {
		g.must(g.sender(session, id+"/0").Send(g.ctx, textMessage("from B"), nil))
	}
	if after := atRest("after the return"); after > 2*before+1 {
		t.Errorf("A uses %.1f %% of a CPU, want about the earlier %.1f %%", after, before)
	}
	n.waitHealthy("B")
}
