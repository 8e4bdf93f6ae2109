package queues

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// A chainOfSites is two sites, of which the first is its edge router's only path to the second.
type chainOfSites struct {
	sitePair     // its hub is the edge router
	direct   int // the port of the first site's listener of role broker
}

// startChainOfSites starts the routers, and replicates one message of the queue "orders".
func startChainOfSites(t *simulation) chainOfSites {
	first := interior(t, "A", replicatedSection("queue", "orders"))
	c := chainOfSites{sitePair{t, edge(t, "E").join(first), first, interior(t, "B").join(first)}, first.listen(attributes{"role": "broker"})}
	formSites(c.first, c.second)
	start(c.first, c.second, c.hub)
	c.hub.awaitOnline(c.first, c.second)
	c.hub.publish("orders", "order")
	c.second.awaitReplica("orders", 1)
	time.Sleep(savedAfter)
	return c
}

// savedAfter is the simulated time after which a router's state file has a change.
const savedAfter = 2 * time.Second

// QUEUE 2.7: the first site's own routers reconnect before the promoted site does.
func TestReturnedSiteWaitsForItsReplica(t *testing.T) {
	t.Parallel()
	for _, starts := range []int{1, 2} {
		simulated(t, fmt.Sprint(starts, " starts"), func(t *simulation) {
			c := startChainOfSites(t)
			c.failOver()
			c.second.expectQueued("orders", "order")
			reconnect := t.cutOff(c.second)
			for range starts - 1 {
				start(c.first)
				time.Sleep(savedAfter)
				c.first.process.Kill()
			}
			start(c.first)
			workers := []*receiver{c.hub.connect(t).requestReceiver("orders"), c.first.connect(t).requestReceiver("orders")}
			status, err := c.first.agent(t).call("READ", "nameStatus", "orders", nil)
			if !strings.Contains(fmt.Sprint(status), "may have been promoted") {
				t.Errorf("the status is %v, %v", status, err)
			}
			time.AfterFunc(time.Second, reconnect)
			c.hub.awaitOnline(c.first, c.second)
			c.second.publish("orders", "later")
			time.Sleep(time.Second)
			if got := bodies(append(workers[0].unread(), workers[1].unread()...)); fmt.Sprint(got) != "[later]" {
				t.Errorf("the consumers got %v", got)
			}
		})
	}
	simulated(t, "broker listener", func(t *simulation) {
		c := startChainOfSites(t)
		c.failOver()
		c.second.expectQueued("orders", "order")
		time.AfterFunc(time.Second, t.cutOff(c.second))
		start(c.first)
		worker := dial(t, c.direct).session().requestReceiver("orders")
		c.first.awaitOnline(c.first, c.second)
		worker.check(worker.unread(), nil)
	})
}

// QUEUE 2.7: the wait has a limit, and does not begin again when another router starts.
func TestReturnedSiteServesWithoutItsReplica(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		c := startChainOfSites(t)
		c.second.process.Kill()
		c.first.process.Kill()
		start(c.first)
		c.hub.awaitOnline(c.first)
		c.hub.expectQueued("orders", "order")

		c.hub.process.Kill()
		start(c.hub)
		began := time.Now()
		c.hub.publish("orders", "later")
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("the send took %v of simulated time", took)
		}
	})
}

// QUEUE 2.7: a cluster's new leader waits for the other site only if the cluster has had no leader lately.
func TestClusterWaitsForItsReplica(t *testing.T) {
	t.Parallel()
	startSites := func(t *simulation) (*cluster, *router) {
		c := newCluster(t, []string{replicatedSection("queue", "orders"), section("replicationSource", attributes{"name": "events"})})
		second := interior(t, "S", storeSection(t), section("replicationBridge", attributes{"name": "bridge", "source": "events"})).join(c.members...)
		start(append([]*router{second}, c.members...)...)
		c.awaitLeader().publish("orders", "order")
		second.awaitReplica("orders", 1)
		time.Sleep(savedAfter)
		return c, second
	}
	follower := func(c *cluster, leader *router) *router {
		if leader == c.members[0] {
			return c.members[1]
		}
		return c.members[0]
	}
	simulated(t, "return", func(t *simulation) {
		c, second := startSites(t)
		for _, member := range c.members {
			member.process.Kill()
		}
		second.promoteAll(true)
		second.expectQueued("orders", "order")
		reconnect := t.cutOff(second)
		start(c.members...)
		leader := c.awaitLeader()
		survivor := follower(c, leader)
		worker := survivor.connect(t).requestReceiver("orders")
		leader.process.Kill()
		time.Sleep(8 * time.Second) // for the election
		reconnect()
		survivor.awaitOnline(second)
		second.publish("orders", "later")
		worker.expectOnly("later")
	})
	simulated(t, "election", func(t *simulation) {
		c, second := startSites(t)
		second.process.Kill()
		time.Sleep(time.Minute)
		leader := c.awaitLeader()
		leader.process.Kill()
		began := time.Now()
		follower(c, leader).publish("orders", "later")
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("the send took %v of simulated time", took)
		}
	})
}
