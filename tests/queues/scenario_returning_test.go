package queues

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/directory"
	"qdrouter/tests/internal/rig"
)

// A chainOfSites is two sites, of which the first is its edge router's only path to the second.
type chainOfSites struct {
	sitePair     // its hub is the edge router
	direct   int // the port of the first site's listener of role broker
}

// startChainOfSites starts the routers, and replicates one message of the queue "orders".
func startChainOfSites(t *simulation, firstSettings attributes) chainOfSites {
	first := interior(t, "A", replicatedSection("queue", "orders"))
	first.settings = firstSettings
	c := chainOfSites{sitePair{t, edge(t, "E").join(first), first, interior(t, "B").join(first)}, first.listen(attributes{"role": "broker"})}
	formSites(c.first, c.second)
	start(c.first, c.second, c.hub)
	c.hub.awaitOnline(c.first, c.second)
	c.hub.publish("orders", "order")
	c.second.awaitReplica("orders", 1)
	awaitSavedReplica("orders", c.first, c.second, c.hub)
	return c
}

// awaitSavedReplica waits until the state file of each router has a queue and its replica.
func awaitSavedReplica(queue string, routers ...*router) {
	for _, r := range routers {
		r.t.Helper()
		var err error
		rig.Eventually(r.t, patience, func() bool {
			saved := directory.New(directory.Config{Router: r.id, Now: func() int64 { return time.Now().UnixMilli() }})
			var file []byte
			if file, err = os.ReadFile(r.stateFile()); err == nil {
				err = saved.Load(file)
			}
			name := saved.Resolve(queue)
			has := func(role directory.Role) bool {
				return slices.ContainsFunc(name.Holders, func(h directory.Holder) bool { return h.Role == role })
			}
			return err == nil && name != nil && has(directory.Live) && has(directory.Standby)
		}, func() string {
			return fmt.Sprintf("the state file of %s lacks %s or its replica: %v", r.id, queue, err)
		})
	}
}

// QUEUE 2.7: the first site's own routers reconnect before the promoted site does.
func TestReturnedSiteWaitsForItsReplica(t *testing.T) {
	t.Parallel()
	for _, starts := range []int{1, 2} {
		simulated(t, fmt.Sprint(starts, " starts"), func(t *simulation) {
			c := startChainOfSites(t, nil)
			c.failOver()
			c.second.expectQueued("orders", "order")
			reconnect := t.cutOff(c.second)
			for range starts - 1 {
				start(c.first)
				time.Sleep(2 * time.Second) // it crashes during its wait, after it could have written its state file
				c.first.process.Kill()
			}
			start(c.first)
			workers := []*receiver{c.hub.connect(t).requestReceiver("orders"), c.first.connect(t).requestReceiver("orders")}
			manager := c.hub.agent(t)
			manager.await("knownBroker", "A:broker", attributes{"online": false, "starting": true})
			if _, err := manager.call("FORGET", "knownBroker", "A:broker", nil); !strings.Contains(fmt.Sprint(err), "has just started") {
				t.Errorf("FORGET returned %v", err)
			}
			status, err := manager.call("READ", "nameStatus", "orders", nil)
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
	simulated(t, "broker added by a reload", func(t *simulation) {
		c := startChainOfSites(t, attributes{"stateDir": t.TempDir()}) // the default is the dataDir of a broker that it has at its start
		c.failOver()
		c.second.expectQueued("orders", "order")
		reconnect, all := t.cutOff(c.second), c.first.sections
		c.first.sections = slices.DeleteFunc(slices.Clone(all), func(s string) bool {
			return !strings.HasPrefix(s, "listener") || strings.Contains(s, "broker")
		})
		start(c.first)
		c.first.sections = all
		c.first.reload()
		worker := c.first.connect(t).requestReceiver("orders")
		time.AfterFunc(time.Second, reconnect)
		c.hub.awaitOnline(c.first, c.second)
		c.second.publish("orders", "later")
		worker.expectOnly("later")
	})
	simulated(t, "broker listener", func(t *simulation) {
		c := startChainOfSites(t, nil)
		c.failOver()
		c.second.expectQueued("orders", "order")
		reconnect := t.cutOff(c.second)
		start(c.first)
		early, err := t.dial(c.direct)
		if err != nil {
			t.Fatal(err)
		}
		defer early.Close()
		early.SetDeadline(time.Now().Add(5 * time.Second))
		early.Write(amqp.HeaderAMQP[:])
		if answer, err := io.ReadAll(early); len(answer) > 0 || err != nil {
			t.Errorf("a client got %q and %v during the wait, want a closed socket", answer, err)
		}
		reconnect()
		c.first.awaitOnline(c.first, c.second)
		l := dial(t, c.direct).session().requestReceiver("orders")
		l.await("the peer's attach", l.isAnswered)
		l.expectRefusal()
	})
}

// QUEUE 2.7: the hub still has the second site's old records, and passes them on before the new list.
func TestReturnedEdgeSiteWaitsForTheNewList(t *testing.T) {
	t.Parallel()
	simulate(t, 20*time.Millisecond, func(t *simulation) {
		hub := interior(t, "H")
		first, second := edge(t, "A", replicatedSection("queue", "orders")).join(hub), interior(t, "B").join(hub)
		formSites(first, second)
		start(hub, first, second)
		first.publish("orders", "order")
		second.awaitReplica("orders", 1)
		awaitSavedReplica("orders", first, second)
		first.process.Kill()
		reconnect := t.cutOff(second)
		second.promoteAll(true)
		second.expectQueued("orders", "order")
		start(first)
		worker := first.connect(t).requestReceiver("orders")
		reconnect()
		hub.awaitOnline(second)
		if early, err := first.agent(t).call("READ", "knownBroker", "A:broker", nil); !strings.Contains(fmt.Sprint(early), "{starting true}") {
			t.Errorf("the first site does not wait any more: %v, %v", early, err)
		}
		first.awaitOnline(first, second)
		second.publish("orders", "later")
		worker.expectOnly("later")
	})
}

// QUEUE 2.3: a broker counts as starting only while its router can be reached.
func TestStartingNeedsARoute(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub := interior(t, "H")
		first, second := interior(t, "A", replicatedSection("queue", "orders")).join(hub), interior(t, "B").join(hub)
		site := edge(t, "E").join(hub)
		formSites(first, second)
		start(hub, first, second, site)
		second.awaitReplica("orders", 0)
		awaitSavedReplica("orders", first)
		first.process.Kill()
		second.process.Kill()
		start(first)
		site.agent(t).await("knownBroker", "A:broker", attributes{"starting": true})
		t.cutOff(first)
		for _, r := range []*router{hub, site} {
			r.agent(t).await("knownBroker", "A:broker", attributes{"starting": false})
		}
	})
}

// QUEUE 2.7: the wait has a limit, and does not begin again when another router starts.
func TestReturnedSiteServesWithoutItsReplica(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		c := startChainOfSites(t, nil)
		c.second.process.Kill()
		c.first.process.Kill()
		start(c.first)
		c.hub.awaitOnline(c.first)
		c.hub.expectQueued("orders", "order")

		c.hub.process.Kill()
		start(c.hub)
		c.hub.publishWithin(3*time.Second, "orders")
	})
}

// publishWithin sends a message, which must be accepted within a simulated time.
func (r *router) publishWithin(limit time.Duration, name string) {
	r.t.Helper()
	began := time.Now()
	r.publish(name, "later")
	if took := time.Since(began); took > limit {
		r.t.Errorf("the send to %s took %v of simulated time, want at most %v", name, took, limit)
	}
}

// QUEUE 2.7: each site has a replica of a queue that is live at the other.
func TestWaitForAReplicaEndsEarly(t *testing.T) {
	t.Parallel()
	for name, steps := range map[string]func(p sitePair){
		"it is online": func(p sitePair) { start(p.first) },
		"it starts too": func(p sitePair) {
			p.second.process.Kill()
			start(p.first, p.second)
		},
		"it is forgotten": func(p sitePair) {
			p.second.process.Kill()
			start(p.first)
			manager := p.hub.agent(p.t)
			manager.await("knownBroker", "A:broker", attributes{"starting": true})
			p.hub.awaitOffline(p.second)
			manager.must("FORGET", "knownBroker", "B:broker", nil)
		},
	} {
		simulated(t, name, func(t *simulation) {
			p := startSitePair(t, nil, []string{replicatedSection("queue", "invoices")})
			p.first.awaitReplica("invoices", 0)
			awaitSavedReplica("orders", p.first, p.second)
			awaitSavedReplica("invoices", p.first, p.second)
			p.first.process.Kill()
			steps(p)
			p.hub.publishWithin(5*time.Second, "orders")
		})
	}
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
		awaitSavedReplica("orders", c.members...)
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
		survivor := follower(c, c.awaitLeader())
		worker := survivor.connect(t).requestReceiver("orders")
		successor := c.failOver()
		survivor.agent(t).await("knownBroker", successor.id+":broker", attributes{"starting": true})
		time.Sleep(7 * time.Second) // the other site stays away for much of the wait
		reconnect()
		survivor.awaitOnline(second)
		second.publish("orders", "later")
		worker.expectOnly("later")
	})
	simulated(t, "later outage", func(t *simulation) {
		c, second := startSites(t)
		for _, member := range c.members {
			member.process.Kill()
		}
		reconnect := t.cutOff(second)
		start(c.members...)
		leader := c.awaitLeader()
		manager := leader.agent(t)
		manager.await("knownBroker", leader.id+":broker", attributes{"starting": true})
		reconnect()
		second.awaitOnline(leader)
		for _, member := range c.members {
			if member != leader {
				member.process.Kill()
			}
		}
		second.agent(t).await("knownBroker", leader.id+":broker", attributes{"online": false, "starting": false})
	})
	simulated(t, "election", func(t *simulation) {
		c, second := startSites(t)
		second.process.Kill()
		time.Sleep(time.Minute)
		leader := c.awaitLeader()
		leader.process.Kill()
		follower(c, leader).publishWithin(10*time.Second, "orders")
	})
}
