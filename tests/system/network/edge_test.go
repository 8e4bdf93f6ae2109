package network

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"qdrouter/internal/testkit/rawpeer"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// EDGE 1.2, 4.1, 4.3, RT L20 to L22: links are routed from the network to a broker at an edge router, and from an edge router to a
// broker in the network. When the edge router loses its interior router, the clients are notified and it fails over to the other
// one.
func TestLinkRoutesAcrossUplinks(t *testing.T) {
	t.Parallel()
	atE, confE := testnet.BrokerWithRoutes(t, "site", "site in broker", "site out broker")
	atA, confA := testnet.BrokerWithRoutes(t, "core", "core in broker", "core out broker")
	n := testnet.New(t, "A-B E>A E>B F>B", testnet.Options{PerRouter: map[string]string{"E": confE, "A": confA}})
	checkTools(n, t)
	sent := 0
	for range 2 {
		interior := n.WaitUplink("E")
		for _, id := range n.IDs {
			n.WaitRoute(id, "Csite", "Dsite", "Ccore", "Dcore")
		}
		var across []*rawpeer.Link // links routed over E's uplink
		for _, client := range []string{"A", "B", "E", "F"} {
			p := n.RawPeer(t, n.URL(client))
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
		testnet.WaitUntil(t, "all messages are at the brokers", func() bool { return atE.Depth("site.q") == sent && atA.Depth("core.q") == sent })
		testnet.WaitUntil(t, "a standby connection exists", func() bool { return n.Uplinks("E") == 2 })
		n.Relays["E>"+interior].Cut()
		for _, l := range across {
			if d := l.TakeDetach(); d.Error == nil || d.Error.Condition != "qd:routed-link-lost" {
				t.Errorf("detached with %+v", d)
			}
		}
		testnet.WaitUntil(t, "the other connection is in use", func() bool { return n.WaitUplink("E") != interior })
	}
}

// checkTools queries and changes each router through every other one, as qdstat and qdmanage do: edge routers with -d, interior
// routers with -r (EDGE 1.5).
func checkTools(n *testnet.Network, t *testing.T) {
	tool := func(from, name string, args ...string) string {
		t.Helper()
		out, err := exec.Command(rig.Program(name), append([]string{"-b", n.Nodes[from].AddrOf("clients")}, args...)...).CombinedOutput()
		if err != nil {
			t.Errorf("%s %q at %s: %v\n%s", name, args, from, err, out)
		}
		return string(out)
	}
	for _, id := range n.IDs { // a reply to an edge router's client is lost until the interior routers know that edge router
		testnet.WaitUntil(t, "every edge router is known at "+id, func() bool {
			known := map[string]bool{}
			for _, a := range n.Query(id, "router.address", "key", "remoteCount", "subscriberCount") {
				known[fmt.Sprint(a["key"])] = rig.Number(a["remoteCount"])+rig.Number(a["subscriberCount"]) > 0
			}
			return !slices.ContainsFunc(n.Edges, func(edge string) bool { return !known["H"+edge] })
		})
	}
	all := slices.Concat(n.IDs, n.Edges)
	for i, to := range all {
		option, mode := "-r", "interior"
		if n.Nodes[to].Edge {
			option, mode = "-d", "edge"
		}
		for _, from := range all {
			if out := strings.Join(strings.Fields(tool(from, "qdstat", option, to, "-g")), " "); !strings.Contains(out, "Mode "+mode) || !strings.Contains(out, "Router Id "+to+" ") {
				t.Errorf("qdstat %s %s at %s: %s", option, to, from, out)
			}
		}
		from := all[(i+1)%len(all)]
		tool(from, "qdmanage", option, to, "create", "--type", "address", "name=made", "prefix=by-"+from)
		if rows := n.Query(to, "router.config.address", "name", "prefix"); !slices.ContainsFunc(rows, func(row map[string]any) bool { return row["prefix"] == "by-"+from }) {
			t.Errorf("%s created an address at %s, but its addresses are %v", from, to, rows)
		}
	}
}
