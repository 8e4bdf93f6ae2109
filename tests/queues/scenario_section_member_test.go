package queues

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/tests/internal/rig"
)

// This file has the scenarios of cluster members that become the leader with a file whose settings would drop stored messages.

func TestMemberThatMissedAnEditDropsNoMessages(t *testing.T) {
	t.Parallel()
	run := func(t *simulation, before, after string, lead func(c *cluster, late *router)) {
		c, access := startClusterAndAccess(t, before)
		rig := &sectionRig{host: c.awaitLeader(), access: access}
		late := c.follower(rig.host)
		c.reloadLeaderLast(rig.host, func(r *router) {
			if r != late {
				r.replaceSection(before, after)
			}
		})
		rig.raiseLimits(t)
		rig.fill()
		lead(c, late)
		rig.expectNoLoss()
	}
	makeLeader := func(c *cluster, r *router) {
		for range 10 {
			time.Sleep(10 * time.Second)
			leader := c.awaitLeader()
			if leader == r {
				return
			}
			c.transferFrom(leader)
		}
		r.t.Fatal("the member does not become the leader")
	}
	low, high := lossySections(2, 60, ""), lossySections(50, 3600, "")
	simulated(t, "it restarts with the old file", func(t *simulation) {
		run(t, low, high, func(c *cluster, late *router) {
			late.process.Terminate(t)
			start(late)
			makeLeader(c, late)
		})
	})
	simulated(t, "it restarts with a section that was removed and added again", func(t *simulation) {
		c, access := startClusterAndAccess(t, low)
		rig, none := &sectionRig{host: c.awaitLeader(), access: access}, queueSection("other")
		late := c.follower(rig.host)
		for _, edit := range [][2]string{{low, none}, {none, high}} {
			c.reloadLeaderLast(rig.host, func(r *router) {
				if r != late {
					r.replaceSection(edit[0], edit[1])
				}
			})
		}
		time.Sleep(10 * time.Second)
		rig.fill()
		late.process.Terminate(t)
		start(late)
		makeLeader(c, late)
		rig.expectNoLoss()
	})
	simulated(t, "it restarts, and reloads the edit as the leader", func(t *simulation) {
		old := lossySections(4, 120, "")
		run(t, old, low, func(c *cluster, late *router) {
			late.process.Terminate(t)
			start(late)
			makeLeader(c, late)
			late.replaceSection(old, low)
			late.reload()
		})
	})
	simulated(t, "it reloads the edit as the leader", func(t *simulation) {
		run(t, high, low, func(c *cluster, late *router) {
			makeLeader(c, late)
			late.replaceSection(high, low)
			late.reload()
		})
	})
}

// The commits of a second cluster, which the member leads, make its reload take time.
func TestMemberThatIsElectedDuringItsReloadDropsNoMessages(t *testing.T) {
	t.Parallel()
	file := func(ackTimeout int) (text string) {
		for i := range 50 {
			text += section("queue", attributes{"name": fmt.Sprint("other", i), "broker": "b2", "ackTimeout": ackTimeout})
		}
		return text + section("queue", attributes{"name": "ring", "broker": "broker", "limitPolicy": "ring", "maxCount": 2, "ackTimeout": ackTimeout})
	}
	simulate(t, time.Millisecond, func(t *simulation) {
		var members []*router
		addresses := map[string][]string{}
		for _, id := range []string{"A", "B", "C"} {
			members = append(members, interior(t, id, file(100_000), storeSection(t), section("broker", attributes{"name": "b2", "dataDir": t.TempDir()})).join(members...))
			for _, broker := range []string{"broker", "b2"} {
				addresses[broker] = append(addresses[broker], fmt.Sprintf("%s=127.0.0.1:%d", id, t.freePort()))
			}
		}
		for _, r := range members {
			for broker, list := range addresses {
				r.sections = append(r.sections, section("brokerCluster", attributes{"name": broker + "-cluster", "broker": broker, "members": strings.Join(list, ",")}))
			}
		}
		start(members...)
		leads := func(r *router, broker string) bool { return r.process.(*simProcess).Broker(broker).Where() == nil }
		transfer := func(broker string, to *router) {
			for _, r := range members {
				if r != to && leads(r, broker) {
					_ = r.process.(*simProcess).Cluster(broker).Transfer(to.id) // The caller checks the result.
				}
			}
		}
		makeLeader := func(broker string, r *router) {
			rig.Eventually(t, patience, func() bool { transfer(broker, r); return leads(r, broker) },
				func() string { return r.id + " does not lead " + broker })
		}
		first, next := members[0], members[1]
		makeLeader("broker", first)
		makeLeader("b2", next)
		first.agent(t).await("queue", "ring", attributes{"maxCount": 2})
		next.agent(t).await("queue", "other49", attributes{"ackTimeout": 100_000})
		first.agent(t).changeQueue("ring", "maxCount", 100)
		first.publish("ring", numbers(0, 5)...)
		next.replaceSection(file(100_000), file(200_000))
		next.writeConfig()
		reloaded := make(chan error, 1)
		go func() { reloaded <- next.process.reload() }()
		time.Sleep(5 * time.Millisecond)
		makeLeader("broker", next)
		if len(reloaded) > 0 {
			t.Fatal("the reload has ended before the election")
		}
		if err := <-reloaded; err != nil {
			t.Error(err)
		}
		next.agent(t).await("queue", "ring", attributes{"ackTimeout": 200_000})
		next.expectQueued("ring", numbers(0, 5)...)
	})
}
