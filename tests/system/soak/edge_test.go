package soak

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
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
	n := testnet.New(t, strings.Join(topology, " "), testnet.Options{Processes: true, EdgesHere: true})
	idle := rig.StartText(t, n.Nodes["B"].Conf)
	for _, id := range n.Edges {
		g := n.GoClient(t, id)
		session := g.Session()
		for i := range addresses {
			r := g.Receiver(session, fmt.Sprint(id, "/", i), nil)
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
		rig.Eventually(t, testnet.Patience, func() bool {
			known = rig.Number(n.Query("A", "router", "addrCount")[0]["addrCount"])
			return known >= edges*(addresses+1) // and one for each edge router itself
		}, func() string { return fmt.Sprintf("A knows %d addresses", known) })
	}
	all()
	atRest := func(when string) (busy float64) {
		t.Helper()
		time.Sleep(testnet.AtRest)
		const look = 10 * time.Second
		a := n.Nodes["A"].Proc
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

	n.Stop("A")
	time.Sleep(20 * time.Second) // by now every edge router has reached its longest reconnect delay
	n.Start("A")
	back := time.Now()
	all()
	took := time.Since(back)
	t.Logf("all edge routers reconnected after %v", took)
	if took > 10*time.Second {
		t.Error("the edge routers took more than 10 s to reconnect")
	}
	g := n.GoClient(t, "B")
	session := g.Session()
	for _, id := range n.Edges {
		g.Must(g.Sender(session, id+"/0").Send(g.Ctx, testnet.TextMessage("from B"), nil))
	}
	if after := atRest("after the return"); after > 2*before+1 {
		t.Errorf("A uses %.1f %% of a CPU, want about the earlier %.1f %%", after, before)
	}
	n.WaitHealthy("B")
}

// EDGE 1.2, RT F50, F58: traffic between edge routers continues while the interior routers are killed in turn, and no accepted
// message is lost. No consumer receives a multicast twice, and all receive those sent while the uplinks were up.
func TestEdgesSurviveInteriorRouters(t *testing.T) {
	t.Parallel()
	const address = "multicast/edges"
	n := testnet.New(t, "A-B E>A E>B F>B F>A", testnet.Options{Processes: true, Conf: testnet.Distributions})
	s := &soak{t: t, n: n}
	s.startFlows("E>F", "F>E")
	listeners := []*countingConsumer{startCounting(n, t, "E", address), startCounting(n, t, "F", address), startCounting(n, t, "F", address)}
	m := startMulticast(n, t, "E", address)
	whole := func(when string) {
		t.Helper()
		for _, id := range n.Edges { // the uplink stands for remote consumers, and is bound once one exists
			rig.Eventually(t, testnet.Patience, func() bool {
				for _, a := range n.Query(id, "router.address", "name", "subscriberCount") {
					if a["name"] == "M0"+address {
						return rig.Number(a["subscriberCount"]) == map[string]int64{"E": 2, "F": 2}[id]
					}
				}
				return false
			}, func() string { return id + " does not know all consumers" })
		}
		from, to := m.waitSent(100)
		m.checkExactlyOnce(when, from, to, listeners)
	}
	whole("at the start")
	for range 2 {
		id := n.WaitUplink("E")
		killed := time.Now()
		n.Stop(id)
		s.waitFlowing(id+" is gone", s.flows, killed, testnet.Patience)
		whole("while " + id + " is gone")
		n.Start(id)
		n.WaitRoutes(n.IDs...)
		testnet.WaitUntil(t, "both connections are up", func() bool { return n.Uplinks("E") == 2 && n.Uplinks("F") == 2 })
	}
	s.end()
	if outcomes := m.end(); outcomes["accepted"] != m.count() { // the consumer at E received every message
		t.Errorf("outcomes %v of %d messages, want all accepted", outcomes, m.count())
	}
	if k := listeners[0].countMissing(0, m.count()); k > 0 {
		t.Errorf("the consumer at the sender's router missed %d messages", k)
	}
	checkNoDuplicates(t, listeners)
}
