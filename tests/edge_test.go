package tests

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/internal/rawpeer"
	"qdrouter/tests/internal/rig"
)

// EDGE 1.2, 4.1, 4.3, RT L20 to L22: links are routed from the network to a broker at an edge router, and from an edge router to a
// broker in the network. When the edge router loses its interior router, the clients are notified and it fails over to the other
// one.
func TestLinkRoutesAcrossUplinks(t *testing.T) {
	atE, confE := brokerWithRoutes(t, "site", "site in broker", "site out broker")
	atA, confA := brokerWithRoutes(t, "core", "core in broker", "core out broker")
	n := newNetwork(t, "A-B E>A E>B F>B", netOptions{perRouter: map[string]string{"E": confE, "A": confA}})
	n.checkTools(t)
	sent := 0
	for range 2 {
		interior := n.waitUplink("E")
		for _, id := range n.ids {
			n.waitRoute(id, "Csite", "Dsite", "Ccore", "Dcore")
		}
		var across []*rawpeer.Link // links routed over E's uplink
		for _, client := range []string{"A", "B", "E", "F"} {
			p := n.rawPeer(t, n.url(client))
			for _, address := range []string{"site.q", "core.q"} {
				l := p.Sender(address)
				l.AwaitCredit(100)
				l.Send(rawpeer.Message(client), true)
				if (client == "E") != (address == "site.q") {
					across = append(across, l)
				}
			}
		}
		sent += 4
		waitUntil(t, "all messages are at the brokers", func() bool { return atE.depth("site.q") == sent && atA.depth("core.q") == sent })
		waitUntil(t, "a standby connection exists", func() bool { return n.uplinks("E") == 2 })
		n.relays["E>"+interior].cut()
		for _, l := range across {
			if d := l.TakeDetach(); d.Error == nil || d.Error.Condition != "qd:routed-link-lost" {
				t.Errorf("detached with %+v", d)
			}
		}
		waitUntil(t, "the other connection is in use", func() bool { return n.waitUplink("E") != interior })
	}
}

// checkTools queries and changes each router through every other one, as qdstat and qdmanage do: edge routers with -d, interior
// routers with -r (EDGE 1.5).
func (n *network) checkTools(t *testing.T) {
	tool := func(from, name string, args ...string) string {
		t.Helper()
		out, err := exec.Command(rig.Program(name), append([]string{"-b", n.nodes[from].addrOf("clients")}, args...)...).CombinedOutput()
		if err != nil {
			t.Errorf("%s %q at %s: %v\n%s", name, args, from, err, out)
		}
		return string(out)
	}
	for _, id := range n.ids { // a reply to an edge router's client is lost until the interior routers know that edge router
		waitUntil(t, "every edge router is known at "+id, func() bool {
			known := map[string]bool{}
			for _, a := range n.query(id, "router.address", "key", "remoteCount", "subscriberCount") {
				known[fmt.Sprint(a["key"])] = rig.Number(a["remoteCount"])+rig.Number(a["subscriberCount"]) > 0
			}
			return !slices.ContainsFunc(n.edges, func(edge string) bool { return !known["H"+edge] })
		})
	}
	all := slices.Concat(n.ids, n.edges)
	for i, to := range all {
		option, mode := "-r", "interior"
		if n.nodes[to].edge {
			option, mode = "-d", "edge"
		}
		for _, from := range all {
			if out := strings.Join(strings.Fields(tool(from, "qdstat", option, to, "-g")), " "); !strings.Contains(out, "Mode "+mode) || !strings.Contains(out, "Router Id "+to+" ") {
				t.Errorf("qdstat %s %s at %s: %s", option, to, from, out)
			}
		}
		from := all[(i+1)%len(all)]
		tool(from, "qdmanage", option, to, "create", "--type", "address", "name=made", "prefix=by-"+from)
		if rows := n.query(to, "router.config.address", "name", "prefix"); !slices.ContainsFunc(rows, func(row map[string]any) bool { return row["prefix"] == "by-"+from }) {
			t.Errorf("%s created an address at %s, but its addresses are %v", from, to, rows)
		}
	}
}

// EDGE 1.2, RT F50, F58: traffic between edge routers continues while the interior routers are killed in turn, and no accepted
// message is lost. No consumer receives a multicast twice, and all receive those sent while the uplinks were up.
func TestEdgesSurviveInteriorRouters(t *testing.T) {
	t.Parallel()
	const address = "multicast/edges"
	n := newNetwork(t, "A-B E>A E>B F>B F>A", netOptions{processes: true, conf: distributions})
	s := &soak{t: t, n: n}
	s.startFlows("E>F", "F>E")
	listeners := []*countingConsumer{n.listen(t, "E", address), n.listen(t, "F", address), n.listen(t, "F", address)}
	m := n.multicast(t, "E", address)
	whole := func(when string) {
		t.Helper()
		for _, id := range n.edges { // the uplink stands for remote consumers, and is bound once one exists
			rig.Eventually(t, patience, func() bool {
				for _, a := range n.query(id, "router.address", "name", "subscriberCount") {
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
		id := n.waitUplink("E")
		killed := time.Now()
		n.stop(id)
		s.waitFlowing(id+" is gone", s.flows, killed, patience)
		whole("while " + id + " is gone")
		n.start(id)
		n.waitRoutes(n.ids...)
		waitUntil(t, "both connections are up", func() bool { return n.uplinks("E") == 2 && n.uplinks("F") == 2 })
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

// uplinks returns the number of an edge router's connections to interior routers.
func (n *network) uplinks(id string) (k int) {
	for _, c := range n.query(id, "connection", "role") {
		if c["role"] == "edge" {
			k++
		}
	}
	return k
}
