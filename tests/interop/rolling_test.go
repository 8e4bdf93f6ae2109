//go:build interop

package interop

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/rig"
)

// Three routers with a queue cluster are drained and restarted one after another, while Qpid JMS applications with failover: URLs
// send and receive at each of them. No message is lost, and no application gets an exception (see Traffic.java).
func TestRollingRestart(t *testing.T) {
	t.Parallel()
	const queue = "orders"
	ids := []string{"A", "B", "C"}
	var members, urls []string
	for _, id := range ids {
		members = append(members, fmt.Sprintf("%s=127.0.0.1:%d", id, freeport.Get(t)))
	}
	c := &cluster{configs: map[string]string{}, members: map[string]*rig.Router{}}
	connectors := "" // to the routers started so far
	for _, id := range ids {
		clients, routers := freeport.Get(t), freeport.Get(t)
		c.configs[id] = section("router", "mode: interior", "id: "+id, "drainOnSigterm: yes") +
			rig.ListenerSection("clients", "normal") + // for the test's own queries
			section("listener", "name: applications", "host: 127.0.0.1", fmt.Sprint("port: ", clients), "saslMechanisms: ANONYMOUS") +
			interRouterListener(routers) + connectors +
			section("broker", "name: broker", "dataDir: "+t.TempDir()) +
			section("brokerCluster", "name: cluster", "members: "+strings.Join(members, ",")) +
			section("queue", "name: "+queue)
		c.start(t, id)
		connectors += interRouterConnector(routers)
		urls = append(urls, fmt.Sprint("amqp://127.0.0.1:", clients))
	}
	c.waitLeader(t)

	jms := rig.StartJMS(t)
	for i := range urls {
		jms.Must(t, "traffic-start", "failover:("+strings.Join(slices.Concat(urls[i:], urls[:i]), ",")+")", queue)
	}
	restarted := map[string]bool{}
	for range ids {
		jms.Must(t, "traffic-advance", 20)
		// The leader goes first where possible, so that the test includes as many handovers as it can.
		id := c.waitLeader(t)
		if restarted[id] {
			id = ids[slices.IndexFunc(ids, func(id string) bool { return !restarted[id] })]
		}
		restarted[id] = true
		c.members[id].Terminate(t)
		if log := strings.Join(c.members[id].Log(), "\n"); !strings.Contains(log, "Drain finished") || strings.Contains(log, "cannot hand over") {
			t.Errorf("router %s did not drain", id)
		}
		jms.Must(t, "traffic-advance", 20)
		c.start(t, id)
		c.waitLeader(t)
		c.waitConnected(t)
	}
	jms.Must(t, "traffic-advance", 20)
	t.Log(jms.Must(t, "traffic-stop"))
}

// waitConnected waits until every member's router is a neighbour of the others.
func (c *cluster) waitConnected(t *testing.T) {
	t.Helper()
	for id, member := range c.members {
		rig.Eventually(t, patience, func() bool {
			neighbours := 0
			for _, row := range member.Query(t, "router.node", "cost") {
				if row["cost"] != nil && rig.Number(row["cost"]) == 1 {
					neighbours++
				}
			}
			return neighbours == len(c.members)-1
		}, func() string { return "router " + id + " is not connected to all the others" })
	}
}
