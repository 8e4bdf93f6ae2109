//go:build interop

package interop

import (
	"fmt"
	"os/exec"
	"testing"

	"qdrouter/tests/internal/rig"
)

// While a client's own router stays up, a failover is only a pause: every send is accepted, and every message is stored once and
// processed once, in order. Qpid JMS, Proton, rhea and go-amqp send and consume throughout each event, and none of them has recovery
// code. Each consumer acknowledges some of its prefetched messages during the event, and the others after it.
func TestFailoverIsAPause(t *testing.T) {
	t.Parallel()
	libraries := startLibraries(t)
	for _, test := range []struct {
		name string
		// run starts a network and the workload, causes the event, and returns the router that hosts the queues afterwards.
		run func(t *testing.T, w *workload) *rig.Router
	}{
		{"leader-kill", killLeader},
		{"leader-transfer", transferLeadership},
		{"leader-drain", drainLeader},
		{"broker-restart", restartBroker},
		{"transit-kill", killTransitRouter},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			w := newWorkload(test.name, libraries)
			host := test.run(t, w)
			w.advance(t)
			w.finish(t, host)
		})
	}
}

func killLeader(t *testing.T, w *workload) *rig.Router {
	c := startClusterWorkload(t, w)
	leader := c.waitLeader(t)
	w.killInFlight(t, c.members[leader])
	delete(c.members, leader)
	return c.members[c.waitLeader(t)]
}

func transferLeadership(t *testing.T, w *workload) *rig.Router {
	c := startClusterWorkload(t, w)
	leader := c.waitLeader(t)
	follower := "A"
	if leader == follower {
		follower = "B"
	}
	cmd := exec.Command(rig.Program("qdcluster"), c.members[leader].Addr(t), "--transfer", follower)
	w.acknowledgeDuring(t, func() {
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %v\n%s", cmd, err, out)
		}
	})
	return c.members[follower]
}

func drainLeader(t *testing.T, w *workload) *rig.Router {
	c := startClusterWorkload(t, w)
	leader := c.waitLeader(t)
	w.acknowledgeDuring(t, func() { c.members[leader].Drain(t) })
	delete(c.members, leader)
	return c.members[c.waitLeader(t)]
}

func restartBroker(t *testing.T, w *workload) *rig.Router {
	access := rig.StartText(t, interiorRouter("X")+interRouterListener(0))
	conf := singleBroker(t, "H", w) + interRouterConnector(access.Port(t, "routers"))
	host := rig.StartText(t, conf)
	waitCost(t, host, "X", 1)
	w.start(t, access)
	host.Terminate(t)
	w.acknowledge(t)
	return rig.StartText(t, conf)
}

// The access router X reaches the broker's router H through T at cost 2, and through U at cost 3.
func killTransitRouter(t *testing.T, w *workload) *rig.Router {
	access := rig.StartText(t, interiorRouter("X")+interRouterListener(0))
	transit := interRouterListener(0) + interRouterConnector(access.Port(t, "routers"))
	preferred := rig.StartText(t, interiorRouter("T")+transit)
	other := rig.StartText(t, interiorRouter("U")+transit)
	host := rig.StartText(t, singleBroker(t, "H", w)+
		interRouterConnector(preferred.Port(t, "routers"))+interRouterConnector(other.Port(t, "routers"), "cost: 2"))
	waitCost(t, access, "H", 2)
	waitCost(t, access, "U", 1)
	waitCost(t, host, "X", 2)
	waitCost(t, host, "U", 2)
	w.start(t, access)
	w.killInFlight(t, preferred)
	return host
}

// startClusterWorkload starts a cluster, and starts the workload once the access router has a direct route to and from every member.
func startClusterWorkload(t *testing.T, w *workload) *cluster {
	t.Helper()
	c := startCluster(t, w.queueSections())
	c.waitLeader(t)
	for id, member := range c.members {
		waitCost(t, c.access, id, 1)
		waitCost(t, member, "X", 1)
	}
	w.start(t, c.access)
	return c
}

// singleBroker returns the configuration of a router whose broker stores the workload's queues and is not in a cluster.
func singleBroker(t *testing.T, id string, w *workload) string {
	return interiorRouter(id) + section("broker", "name: broker", "dataDir: "+t.TempDir()) + w.queueSections()
}

// waitCost waits until r's route to the router with the given id has that cost.
func waitCost(t *testing.T, r *rig.Router, id string, cost int64) {
	t.Helper()
	var nodes []map[string]any
	rig.Eventually(t, patience, func() bool {
		nodes = r.Query(t, "router.node", "id", "cost")
		for _, node := range nodes {
			if node["id"] == id && rig.Number(node["cost"]) == cost {
				return true
			}
		}
		return false
	}, func() string { return fmt.Sprintf("no route to %s has cost %d: %v", id, cost, nodes) })
}
