package queues

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/tests/internal/rig"
)

// This file has the scenarios of cluster members that become the leader with a file whose settings would drop stored messages.

// makeLeader transfers the leadership to a member, and waits until it has applied its file.
func (c *cluster) makeLeader(r *router) {
	c.t.Helper()
	rig.Eventually(c.t, patience, func() bool {
		leader := c.awaitLeader()
		if leader != r {
			_ = leader.process.(*simProcess).Cluster("broker").Transfer(r.id) // The next attempt checks the result.
		}
		return leader == r
	}, func() string { return r.id + " does not become the leader" })
	time.Sleep(5 * time.Second)
}

// reloadEach replaces sections in the files of these members, and reloads one after the other.
func reloadEach(before, after string, members ...*router) {
	for _, r := range members {
		time.Sleep(time.Second)
		r.replaceSection(before, after)
		r.writeConfig()
		_ = r.process.reload() // It may fail.
	}
}

func TestSectionIsNewAfterALeaderWithoutIt(t *testing.T) {
	t.Parallel()
	high, low, none := lossySections(100, 3600, ""), lossySections(2, 60, ""), queueSection("other")
	simulate(t, time.Millisecond, func(t *simulation) {
		c, access := startClusterAndAccess(t, high)
		first := c.awaitLeader()
		late, third := c.followers(first)[0], c.followers(first)[1]
		rig := &sectionRig{host: first, access: access}
		rig.fill()
		reloadEach(high, none, third, first)
		c.makeLeader(late)
		c.makeLeader(first)
		reloadEach(high, low, late)
		c.makeLeader(late)
		rig.expectNoLoss()
	})
}

func TestLateReloadIsNoEditAfterALeaderWithoutTheSection(t *testing.T) {
	t.Parallel()
	high, low, none := lossySections(50, 3600, ""), lossySections(2, 60, ""), queueSection("other")
	simulate(t, time.Millisecond, func(t *simulation) {
		c, access := startClusterAndAccess(t, none)
		first := c.awaitLeader()
		late, without := c.followers(first)[0], c.followers(first)[1]
		reloadEach(none, high, late, first)
		reloadEach(high, low, first)
		rig := &sectionRig{host: first, access: access}
		rig.raiseLimits(t)
		rig.fill()
		c.makeLeader(without)
		late.process.Terminate(t)
		start(late)
		c.makeLeader(late)
		reloadEach(high, low, late)
		rig.expectNoLoss()
	})
}

func TestLateReloadOfAReturnToFormerLimitsIsNoEdit(t *testing.T) {
	t.Parallel()
	high, low := lossySections(50, 3600, ""), lossySections(2, 60, "")
	simulate(t, time.Millisecond, func(t *simulation) {
		c, access := startClusterAndAccess(t, low)
		first := c.awaitLeader()
		next, late := c.followers(first)[0], c.followers(first)[1]
		reloadEach(low, high, next, late, first)
		reloadEach(high, low, next)
		c.makeLeader(next)
		rig := &sectionRig{host: next, access: access}
		rig.raiseLimits(t)
		rig.fill()
		c.makeLeader(late)
		reloadEach(high, low, late)
		late.awaitLog("To use the file's value, run")
		rig.expectNoLoss()
	})
}

func TestClusterRemembersAValueThatItHasReturnedTo(t *testing.T) {
	t.Parallel()
	limit := func(maxCount int) string { return lossySections(maxCount, 0, "") }
	simulate(t, time.Millisecond, func(t *simulation) {
		c, access := startClusterAndAccess(t, limit(2))
		first := c.awaitLeader()
		late, previous := c.follower(first), 2
		for _, maxCount := range []int{11, 12, 13, 14, 15, 16, 17, 18, 2, 100} {
			reloadEach(limit(previous), limit(maxCount), first)
			previous = maxCount
		}
		rig := &sectionRig{host: first, access: access}
		rig.fill()
		late.process.Terminate(t)
		start(late)
		c.makeLeader(late)
		rig.expectNoLoss()
	})
}

func TestClusterRemembersAFirstSectionThatItDidNotApply(t *testing.T) {
	t.Parallel()
	none, low, high := "# no sections\n", lossySections(2, 60, ""), lossySections(100, 3600, "")
	simulate(t, time.Millisecond, func(t *simulation) {
		c, access := startClusterAndAccess(t, none)
		first := c.awaitLeader()
		next, late := c.followers(first)[0], c.followers(first)[1]
		first.agent(t).mustCreate("queue", "ring", nil)
		first.agent(t).mustCreate("topic", "news", nil)
		rig := &sectionRig{host: first, access: access}
		rig.fill()
		reloadEach(none, low, late, next)
		c.makeLeader(next)
		reloadEach(low, high, next)
		late.process.Terminate(t)
		start(late)
		c.makeLeader(late)
		rig.expectNoLoss()
	})
}

func TestClusterRemembersAnOutdatedEditThatItDidNotApply(t *testing.T) {
	t.Parallel()
	old, low, high := lossySections(50, 1800, ""), lossySections(2, 60, ""), lossySections(100, 3600, "")
	simulate(t, time.Millisecond, func(t *simulation) {
		c, access := startClusterAndAccess(t, old)
		first := c.awaitLeader()
		late := c.follower(first)
		rig := &sectionRig{host: first, access: access}
		rig.fill()
		reloadEach(old, low, late)
		reloadEach(old, high, first)
		c.makeLeader(late)
		c.makeLeader(first)
		late.process.Terminate(t)
		start(late)
		c.makeLeader(late)
		rig.expectNoLoss()
		late.awaitLog("To use the file's value, run")
	})
}

// forgetHistory gives the leader's store a record of applied sections as release 0.2.0 writes it.
func forgetHistory(t *simulation, leader *router) {
	var record struct {
		Digests map[string]string `json:"digests"`
		ReadAt  int64             `json:"readAt"`
	}
	b := leader.process.(*simProcess).Broker("broker")
	errRead := json.Unmarshal([]byte(b.AppliedSections()), &record)
	text, errWrite := json.Marshal(record)
	if err := errors.Join(errRead, errWrite, b.SetAppliedSections(string(text))); err != nil {
		t.Fatal(err)
	}
}

func TestUpgradeWithAMemberThatMissedAnEditDropsNoMessages(t *testing.T) {
	t.Parallel()
	run := func(t *simulation, lead func(c *cluster, first, late, third *router)) {
		old, edited := lossySections(2, 60, ""), lossySections(3, 70, "")
		c, access := startClusterAndAccess(t, old)
		first := c.awaitLeader()
		late, third := c.followers(first)[0], c.followers(first)[1]
		reloadEach(old, edited, third, first)
		rig := &sectionRig{host: first, access: access}
		rig.raiseLimits(t)
		rig.fill()
		forgetHistory(t, first)
		late.process.Terminate(t)
		start(late)
		lead(c, first, late, third)
		rig.expectNoLoss()
	}
	simulated(t, "it is the second leader", func(t *simulation) {
		run(t, func(c *cluster, _, late, third *router) {
			c.makeLeader(third)
			c.makeLeader(late)
		})
	})
	simulated(t, "it is the first leader", func(t *simulation) {
		run(t, func(c *cluster, first, late, _ *router) {
			c.makeLeader(late)
			first.process.Terminate(t)
			start(first)
			c.makeLeader(first)
		})
	})
}

func TestNewLeaderAppliesAnEditInAClusterThatStartedWithoutSections(t *testing.T) {
	t.Parallel()
	none, high, low := "# no sections\n", lossySections(100, 3600, ""), lossySections(2, 60, "")
	simulate(t, time.Millisecond, func(t *simulation) {
		c, access := startClusterAndAccess(t, none)
		first := c.awaitLeader()
		next := c.follower(first)
		reloadEach(none, high, next, first)
		access.publish("ring", numbers(0, 5)...)
		reloadEach(high, low, next)
		c.makeLeader(next)
		access.expectQueued("ring", numbers(3, 5)...)
	})
}

func TestCrashDuringAReloadDropsNoMessages(t *testing.T) {
	t.Parallel()
	file := func(maxCount int) string { // The other sections make a reload take time.
		text := lossySections(maxCount, 0, "")
		for i := range 30 {
			text += section("queue", attributes{"name": fmt.Sprint("other", i), "ackTimeout": 100_000 + maxCount})
		}
		return text
	}
	begin := func(t *simulation) (*cluster, *sectionRig) {
		c, access := startClusterAndAccess(t, file(50))
		leader := c.awaitLeader()
		leader.agent(t).await("queue", "other29", attributes{"ackTimeout": 100_050})
		return c, &sectionRig{host: leader, access: access}
	}
	crash := func(t *simulation, c *cluster, leader *router, edited string) (next *router) {
		time.Sleep(time.Second)
		leader.replaceSection(file(50), edited)
		leader.writeConfig()
		reloaded, process := make(chan error, 1), leader.process
		go func() { reloaded <- process.reload() }()
		time.Sleep(20 * time.Millisecond)
		if len(reloaded) > 0 {
			t.Fatal("the reload has ended before the crash")
		}
		process.Kill()
		return (&cluster{t: t, members: c.followers(leader)}).awaitLeader()
	}
	simulated(t, "a request undoes the edit", func(t *simulation) {
		c, rig := begin(t)
		next := crash(t, c, rig.host, file(2))
		next.agent(t).await("queue", "ring", attributes{"maxCount": 2})
		next.agent(t).changeQueue("ring", "maxCount", 50)
		rig.fill()
		start(rig.host)
		c.makeLeader(rig.host)
		rig.expectNoLoss()
	})
	noLimit := strings.Replace(file(200), lossySections(200, 0, ""), queueSection("ring")+section("topic", attributes{"name": "news", "subscriptionExpirySeconds": 0}), 1)
	for name, corrected := range map[string]string{"raises": file(200), "removes": noLimit} {
		simulated(t, "it "+name+" the limit of an older edit that the followers have read", func(t *simulation) {
			c, rig := begin(t)
			rig.fill()
			reloadEach(file(50), file(2), c.followers(rig.host)...)
			crash(t, c, rig.host, corrected)
			rig.expectNoLoss()
		})
	}
	simulated(t, "the section is new", func(t *simulation) {
		with := func(maxCount int) string {
			return section("queue", attributes{"name": "added", "limitPolicy": "ring", "maxCount": maxCount}) + strings.ReplaceAll(file(50), "100050", "200000")
		}
		c, rig := begin(t)
		next := crash(t, c, rig.host, with(2))
		next.agent(t).await("queue", "added", attributes{"maxCount": 2})
		reloadEach(file(50), with(100), next)
		rig.access.publish("added", numbers(0, 5)...)
		start(rig.host)
		c.makeLeader(rig.host)
		rig.access.expectQueued("added", numbers(0, 5)...)
	})
}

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
	low, high := lossySections(2, 60, ""), lossySections(50, 3600, "")
	simulated(t, "it restarts with the old file", func(t *simulation) {
		run(t, low, high, func(c *cluster, late *router) {
			late.process.Terminate(t)
			start(late)
			c.makeLeader(late)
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
		c.makeLeader(late)
		rig.expectNoLoss()
	})
	simulated(t, "it restarts, and reloads the edit as the leader", func(t *simulation) {
		old := lossySections(4, 120, "")
		run(t, old, low, func(c *cluster, late *router) {
			late.process.Terminate(t)
			start(late)
			c.makeLeader(late)
			late.replaceSection(old, low)
			late.reload()
		})
	})
	simulated(t, "it reloads the edit as the leader", func(t *simulation) {
		run(t, high, low, func(c *cluster, late *router) {
			c.makeLeader(late)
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
