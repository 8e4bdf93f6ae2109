package management

import (
	"fmt"
	"strings"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	. "qdrouter/tests/internal/testbed"
)

// This file has the scenarios of cluster members that become the leader with a file whose settings would drop stored messages.

// reloadEach replaces sections in the files of these members, and reloads one after the other.
func reloadEach(before, after string, members ...*Router) {
	for _, r := range members {
		time.Sleep(time.Second)
		r.ReplaceSection(before, after)
		r.WriteConfig()
		_ = r.Process.Reload() // It may fail.
	}
}

// Each row leaves the members with different files, and ends with a leader whose file has the low limits.
func TestLeadersWithDifferentFilesDropNoStoredMessages(t *testing.T) {
	t.Parallel()
	none, low, old, high := QueueSection("other"), lossySections(2, 60, ""), lossySections(50, 1800, ""), lossySections(100, 3600, "")
	type members struct {
		*Cluster
		*sectionRig
		first, late, third *Router
	}
	restartAndLead := func(m members) {
		m.late.Process.Terminate(m.T)
		Start(m.late)
		m.MakeLeader(m.late)
	}
	for _, row := range []struct {
		name, file string
		run        func(*Simulation, members)
	}{
		{"an edit follows a leader without the section", high, func(_ *Simulation, m members) {
			m.fill()
			reloadEach(high, none, m.third, m.first)
			m.MakeLeader(m.late)
			m.MakeLeader(m.first)
			reloadEach(high, low, m.late)
			m.MakeLeader(m.late)
		}},
		{"a late reload follows a leader without the section", none, func(t *Simulation, m members) {
			reloadEach(none, high, m.late, m.first)
			reloadEach(high, low, m.first)
			m.raiseLimits(t)
			m.fill()
			m.MakeLeader(m.third)
			restartAndLead(m)
			reloadEach(high, low, m.late)
		}},
		{"a late reload returns to former limits", low, func(t *Simulation, m members) {
			reloadEach(low, old, m.third, m.late, m.first)
			reloadEach(old, low, m.third)
			m.MakeLeader(m.third)
			m.host = m.third
			m.raiseLimits(t)
			m.fill()
			m.MakeLeader(m.late)
			reloadEach(old, low, m.late)
		}},
		{"a member has the first section of a queue that a request created", none, func(t *Simulation, m members) {
			m.first.Agent(t).MustCreate("queue", "ring", nil)
			m.first.Agent(t).MustCreate("topic", "news", nil)
			m.fill()
			reloadEach(none, low, m.late, m.third)
			m.MakeLeader(m.third)
			reloadEach(low, high, m.third)
			restartAndLead(m)
		}},
		{"a member has an edit that a later one replaced", old, func(_ *Simulation, m members) {
			m.fill()
			reloadEach(old, low, m.late)
			reloadEach(old, high, m.first)
			m.MakeLeader(m.late)
			m.MakeLeader(m.first)
			restartAndLead(m)
		}},
	} {
		Simulated(t, row.name, func(t *Simulation) {
			c, access := StartClusterAndAccess(t, row.file)
			first := c.AwaitLeader()
			m := members{c, &sectionRig{host: first, access: access}, first, c.Followers(first)[0], c.Followers(first)[1]}
			row.run(t, m)
			m.expectNoLoss()
		})
	}
}

func TestMemberDoesNotApplyAFileThatItReadBeforeTheLastEdit(t *testing.T) {
	t.Parallel()
	old, low, high := lossySections(50, 1800, ""), lossySections(2, 60, ""), lossySections(100, 3600, "")
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c, access := StartClusterAndAccess(t, old)
		first := c.AwaitLeader()
		late := c.Follower(first)
		reloadEach(old, low, late)
		reloadEach(old, high, first)
		c.MakeLeader(late)
		late.AwaitLog("maxCount is 100 in the store and 2 in the file. The store is kept")
		rig := &sectionRig{host: late, access: access}
		rig.fill() // Empty queues do not delay a section, so only the age of the file protects these messages.
		rig.expectNoLoss()
	})
}

func TestNewLeaderAppliesAnEditInAClusterThatStartedWithoutSections(t *testing.T) {
	t.Parallel()
	none, high, low := "# no sections\n", lossySections(100, 3600, ""), lossySections(2, 60, "")
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c, access := StartClusterAndAccess(t, none)
		first := c.AwaitLeader()
		next := c.Follower(first)
		reloadEach(none, high, next, first)
		reloadEach(high, low, next)
		c.MakeLeader(next)
		next.Agent(t).Await("queue", "ring", Attributes{"maxCount": 2})
		access.Publish("ring", Numbers(0, 5)...)
		access.ExpectQueued("ring", Numbers(3, 5)...)
	})
}

func TestCrashDuringAReloadDropsNoMessages(t *testing.T) {
	t.Parallel()
	file := func(maxCount int) string { // The other sections make a reload take time.
		text := lossySections(maxCount, 0, "")
		for i := range 30 {
			text += Section("queue", Attributes{"name": fmt.Sprint("other", i), "ackTimeout": 100_000 + maxCount})
		}
		return text
	}
	begin := func(t *Simulation) (*Cluster, *sectionRig) {
		c, access := StartClusterAndAccess(t, file(50))
		leader := c.AwaitLeader()
		leader.Agent(t).Await("queue", "other29", Attributes{"ackTimeout": 100_050})
		return c, &sectionRig{host: leader, access: access}
	}
	crash := func(t *Simulation, c *Cluster, leader *Router, edited string) (next *Router) {
		time.Sleep(time.Second)
		leader.ReplaceSection(file(50), edited)
		leader.WriteConfig()
		reloaded, process := make(chan error, 1), leader.Process
		go func() { reloaded <- process.Reload() }()
		time.Sleep(20 * time.Millisecond)
		if len(reloaded) > 0 {
			t.Fatal("the reload has ended before the crash")
		}
		process.Kill()
		return (&Cluster{T: t, Members: c.Followers(leader)}).AwaitLeader()
	}
	Simulated(t, "a request undoes the edit", func(t *Simulation) {
		c, rig := begin(t)
		next := crash(t, c, rig.host, file(2))
		next.Agent(t).Await("queue", "ring", Attributes{"maxCount": 2})
		next.Agent(t).ChangeQueue("ring", "maxCount", 50)
		rig.fill()
		Start(rig.host)
		c.MakeLeader(rig.host)
		rig.expectNoLoss()
	})
	noLimit := strings.Replace(file(200), lossySections(200, 0, ""), QueueSection("ring")+Section("topic", Attributes{"name": "news", "subscriptionExpirySeconds": 0}), 1)
	for name, corrected := range map[string]string{"raises": file(200), "removes": noLimit} {
		Simulated(t, "it "+name+" the limit of an older edit that the followers have read", func(t *Simulation) {
			c, rig := begin(t)
			rig.fill()
			reloadEach(file(50), file(2), c.Followers(rig.host)...)
			crash(t, c, rig.host, corrected)
			rig.expectNoLoss()
		})
	}
	Simulated(t, "the section is new", func(t *Simulation) {
		with := func(maxCount int) string {
			return Section("queue", Attributes{"name": "added", "limitPolicy": "ring", "maxCount": maxCount}) + strings.ReplaceAll(file(50), "100050", "200000")
		}
		c, rig := begin(t)
		next := crash(t, c, rig.host, with(2))
		next.Agent(t).Await("queue", "added", Attributes{"maxCount": 2})
		reloadEach(file(50), with(100), next)
		rig.access.Publish("added", Numbers(0, 5)...)
		Start(rig.host)
		c.MakeLeader(rig.host)
		rig.access.ExpectQueued("added", Numbers(0, 5)...)
	})
}

func TestMemberThatMissedAnEditDropsNoMessages(t *testing.T) {
	t.Parallel()
	run := func(t *Simulation, before, after string, lead func(c *Cluster, late *Router)) {
		c, access := StartClusterAndAccess(t, before)
		rig := &sectionRig{host: c.AwaitLeader(), access: access}
		late := c.Follower(rig.host)
		c.ReloadLeaderLast(rig.host, func(r *Router) {
			if r != late {
				r.ReplaceSection(before, after)
			}
		})
		rig.raiseLimits(t)
		rig.fill()
		lead(c, late)
		rig.expectNoLoss()
	}
	low, high := lossySections(2, 60, ""), lossySections(50, 3600, "")
	Simulated(t, "it restarts with the old file", func(t *Simulation) {
		run(t, low, high, func(c *Cluster, late *Router) {
			late.Process.Terminate(t)
			Start(late)
			c.MakeLeader(late)
		})
	})
	Simulated(t, "it restarts with a section that was removed and added again", func(t *Simulation) {
		c, access := StartClusterAndAccess(t, low)
		rig, none := &sectionRig{host: c.AwaitLeader(), access: access}, QueueSection("other")
		late := c.Follower(rig.host)
		for _, edit := range [][2]string{{low, none}, {none, high}} {
			c.ReloadLeaderLast(rig.host, func(r *Router) {
				if r != late {
					r.ReplaceSection(edit[0], edit[1])
				}
			})
		}
		time.Sleep(10 * time.Second)
		rig.fill()
		late.Process.Terminate(t)
		Start(late)
		c.MakeLeader(late)
		rig.expectNoLoss()
	})
	Simulated(t, "it restarts, and reloads the edit as the leader", func(t *Simulation) {
		old := lossySections(4, 120, "")
		run(t, old, low, func(c *Cluster, late *Router) {
			late.Process.Terminate(t)
			Start(late)
			c.MakeLeader(late)
			late.ReplaceSection(old, low)
			late.Reload()
		})
	})
	Simulated(t, "it reloads the edit as the leader", func(t *Simulation) {
		run(t, high, low, func(c *Cluster, late *Router) {
			c.MakeLeader(late)
			late.ReplaceSection(high, low)
			late.Reload()
		})
	})
}

// The commits of a second cluster, which the member leads, make its reload take time.
func TestMemberThatIsElectedDuringItsReloadDropsNoMessages(t *testing.T) {
	t.Parallel()
	file := func(ackTimeout int) (text string) {
		for i := range 50 {
			text += Section("queue", Attributes{"name": fmt.Sprint("other", i), "broker": "b2", "ackTimeout": ackTimeout})
		}
		return text + Section("queue", Attributes{"name": "ring", "broker": "broker", "limitPolicy": "ring", "maxCount": 2, "ackTimeout": ackTimeout})
	}
	Simulate(t, time.Millisecond, func(t *Simulation) {
		var members []*Router
		addresses := map[string][]string{}
		for _, id := range []string{"A", "B", "C"} {
			members = append(members, Interior(t, id, file(100_000), StoreSection(t), Section("broker", Attributes{"name": "b2", "dataDir": t.TempDir()})).Join(members...))
			for _, broker := range []string{"broker", "b2"} {
				addresses[broker] = append(addresses[broker], fmt.Sprintf("%s=127.0.0.1:%d", id, t.FreePort()))
			}
		}
		for _, r := range members {
			for broker, list := range addresses {
				r.Sections = append(r.Sections, Section("brokerCluster", Attributes{"name": broker + "-cluster", "broker": broker, "members": strings.Join(list, ",")}))
			}
		}
		Start(members...)
		leads := func(r *Router, broker string) bool { return r.Process.(*SimProcess).Broker(broker).Where() == nil }
		transfer := func(broker string, to *Router) {
			for _, r := range members {
				if r != to && leads(r, broker) {
					_ = r.Process.(*SimProcess).Cluster(broker).Transfer(to.ID) // The caller checks the result.
				}
			}
		}
		makeLeader := func(broker string, r *Router) {
			rig.Eventually(t, Patience, func() bool { transfer(broker, r); return leads(r, broker) },
				func() string { return r.ID + " does not lead " + broker })
		}
		first, next := members[0], members[1]
		makeLeader("broker", first)
		makeLeader("b2", next)
		first.Agent(t).Await("queue", "ring", Attributes{"maxCount": 2})
		next.Agent(t).Await("queue", "other49", Attributes{"ackTimeout": 100_000})
		first.Agent(t).ChangeQueue("ring", "maxCount", 100)
		first.Publish("ring", Numbers(0, 5)...)
		next.ReplaceSection(file(100_000), file(200_000))
		next.WriteConfig()
		reloaded := make(chan error, 1)
		go func() { reloaded <- next.Process.Reload() }()
		time.Sleep(5 * time.Millisecond)
		makeLeader("broker", next)
		if len(reloaded) > 0 {
			t.Fatal("the reload has ended before the election")
		}
		if err := <-reloaded; err != nil {
			t.Error(err)
		}
		next.Agent(t).Await("queue", "ring", Attributes{"ackTimeout": 200_000})
		next.ExpectQueued("ring", Numbers(0, 5)...)
	})
}

func TestOutdatedFileOfARestartedMemberDropsNoLaterMessages(t *testing.T) {
	t.Parallel()
	low, high := lossySections(2, 60, ""), lossySections(100, 3600, "")
	for _, restarts := range []bool{false, true} {
		Simulated(t, fmt.Sprint("restarts: ", restarts), func(t *Simulation) {
			c, access := StartClusterAndAccess(t, low)
			first := c.AwaitLeader()
			late, third := c.Followers(first)[0], c.Followers(first)[1]
			reloadEach(low, high, third, first)
			rig := &sectionRig{host: first, access: access}
			rig.fill()
			if restarts {
				late.Process.Terminate(t)
				Start(late)
			}
			c.MakeLeader(late)
			rig.expectNoLoss()
			time.Sleep(5 * time.Second) // A setting that has waited for these messages is applied by now.
			c.MakeLeader(first)
			rig.fill()
			time.Sleep(afterExpiry)
			access.ExpectArchived("news", Numbers(0, 5)...)
			access.ExpectQueued("ring", Numbers(0, 5)...)
		})
	}
}

func TestOutdatedMemberRestoresNoSettingThatDropsMessages(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ outdated, edited string }{
		"maxTtl":       {"maxTtl: 1000", "maxTtl: 86400000"},
		"defaultTtl":   {"defaultTtl: 1000", "maxCount: 100"},
		"a mixed edit": {"limitPolicy: ring; maxCount: 2", "limitPolicy: ring; maxCount: 100; maxSize: 10000000"},
	} {
		Simulated(t, name, func(t *Simulation) {
			outdated, edited := "queue { name: q; "+c.outdated+" }\n", "queue { name: q; "+c.edited+" }\n"
			cluster, access := StartClusterAndAccess(t, outdated)
			first := cluster.AwaitLeader()
			late, third := cluster.Followers(first)[0], cluster.Followers(first)[1]
			reloadEach(outdated, edited, third, first)
			late.Process.Terminate(t)
			Start(late)
			cluster.MakeLeader(late)
			time.Sleep(5 * time.Second)
			access.Publish("q", Numbers(0, 5)...)
			time.Sleep(10 * time.Second)
			access.ExpectQueued("q", Numbers(0, 5)...)
		})
	}
}

func TestRestartsApplyARollbackThatOnlyOneMemberHasEdited(t *testing.T) {
	t.Parallel()
	low, high := lossySections(2, 60, ""), lossySections(100, 3600, "")
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c, _ := StartClusterAndAccess(t, high)
		first := c.AwaitLeader()
		next := c.Follower(first)
		reloadEach(high, low, first)
		first.Agent(t).Await("queue", "ring", Attributes{"maxCount": 2})
		next.Process.Terminate(t)
		Start(next)
		c.MakeLeader(next)
		next.Agent(t).Await("queue", "ring", Attributes{"maxCount": 100})
	})
}
