//go:build interop

package interop

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/rig"
)

// Qpid JMS moves messages between two clustered queues in transactions while the leader is killed repeatedly.
// No message is lost or duplicated, and the client keeps its connection, consumer and producer (see Mover.java).
func TestTransactedMoveSurvivesFailovers(t *testing.T) {
	t.Parallel()
	t.Run("connected to the members", func(t *testing.T) { moveDuringFailovers(t, 10000, 5, false) })
	// A transit router must not settle the prefetched deliveries when it loses the leader. Qpid JMS does not
	// acknowledge a settled delivery, so its transaction would commit the send alone.
	t.Run("through a transit router", func(t *testing.T) { moveDuringFailovers(t, 2000, 10, true) })
}

func moveDuringFailovers(t *testing.T, messages, kills int, transit bool) {
	const source, target = "queue.source", "queue.target"
	perKill := messages / kills
	c := startCluster(t, section("queue", "name: "+source)+section("queue", "name: "+target))
	c.waitLeader(t)
	access := c.access
	if transit {
		access = rig.StartText(t, interiorRouter("Y")+interRouterConnector(c.access.Port(t, "routers")))
	}
	waitAdvertised(t, access, source, target)
	url := access.URL(t)
	jms := rig.StartJMS(t)
	jms.Must(t, "send", url, source, messages, "commit")

	jms.Must(t, "mover-start", url, source, target)
	for i := range kills {
		leader := c.waitLeader(t)
		// The mover cannot pass the limit until the next round, so every kill interrupts it.
		jms.Must(t, "mover-advance", i*perKill+perKill/2, (i+1)*perKill)
		c.members[leader].Kill()
		c.start(t, leader)
	}
	jms.Must(t, "mover-advance", messages, math.MaxInt32)

	depth := func(queue string) int { return queueDepth(t, c.members[c.waitLeader(t)], queue) }
	var left int
	rig.Eventually(t, patience, func() bool {
		left = depth(source)
		return left == 0
	}, func() string {
		jms.Must(t, "mover-advance", messages, math.MaxInt32) // reports an exception of the mover
		return fmt.Sprintf("%s still has %d messages:\n%s", source, left, access.Qdstat(t, "--why", source))
	})
	t.Log("commits:", jms.Must(t, "mover-stop"))

	// If the queue has as many messages as were sent, and each of them is present, none is duplicated.
	if got := depth(target); got != messages {
		t.Errorf("%s has %d messages, want %d", target, got, messages)
	}
	jms.Must(t, "collect", url, target, messages)
}

// A cluster is three fully connected member routers, and an access router that is connected to each and has no queue configuration.
type cluster struct {
	configs map[string]string
	members map[string]*rig.Router
	access  *rig.Router
}

func startCluster(t *testing.T, queues string) *cluster {
	t.Helper()
	ids := []string{"A", "B", "C"}
	var addresses []string
	for _, id := range ids {
		addresses = append(addresses, fmt.Sprintf("%s=127.0.0.1:%d", id, freeport.Get(t)))
	}
	c := &cluster{configs: map[string]string{}, members: map[string]*rig.Router{}}
	connectors := "" // to the members started so far
	for _, id := range ids {
		port := freeport.Get(t)
		c.configs[id] = interiorRouter(id) + interRouterListener(port) + connectors +
			section("broker", "name: broker", "dataDir: "+t.TempDir()) +
			section("brokerCluster", "name: cluster", "members: "+strings.Join(addresses, ",")) + queues
		c.start(t, id)
		connectors += interRouterConnector(port)
	}
	c.access = rig.StartText(t, interiorRouter("X")+interRouterListener(0)+connectors)
	return c
}

// start starts a member, or restarts it with its data directory.
func (c *cluster) start(t *testing.T, id string) {
	t.Helper()
	c.members[id] = rig.StartText(t, c.configs[id])
}

// waitLeader waits until one member is the leader and sees the others as ready followers, and returns the leader's id.
func (c *cluster) waitLeader(t *testing.T) (leader string) {
	t.Helper()
	views := map[string][]map[string]any{}
	rig.Eventually(t, patience, func() bool {
		for id, member := range c.members {
			views[id] = member.Query(t, "brokerMember", "name", "status")
			leads, followers := false, 0
			for _, row := range views[id] {
				leads = leads || (row["name"] == id && row["status"] == "ACTIVE")
				if row["status"] == "READY" {
					followers++
				}
			}
			if leads && followers == len(c.members)-1 {
				leader = id
				return true
			}
		}
		return false
	}, func() string { return fmt.Sprintf("the cluster has no leader with ready followers: %v", views) })
	return leader
}
