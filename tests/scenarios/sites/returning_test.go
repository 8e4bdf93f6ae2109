package sites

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
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	. "qdrouter/tests/internal/testbed"
)

// A chainOfSites is two sites, of which the first is its edge router's only path to the second.
type chainOfSites struct {
	SitePair     // its hub is the edge router
	direct   int // the port of the first site's listener of role broker
}

// startChainOfSites starts the routers, and replicates one message of the queue "orders".
func startChainOfSites(t *Simulation, firstSettings Attributes) chainOfSites {
	first := Interior(t, "A", ReplicatedSection("queue", "orders"))
	first.Settings = firstSettings
	c := chainOfSites{SitePair{T: t, Hub: Edge(t, "E").Join(first), First: first, Second: Interior(t, "B").Join(first)}, first.Listen(Attributes{"role": "broker"})}
	FormSites(c.First, c.Second)
	Start(c.First, c.Second, c.Hub)
	c.Hub.AwaitOnline(c.First, c.Second)
	c.Hub.Publish("orders", "order")
	c.Second.AwaitReplica("orders", 1)
	awaitSavedReplica("orders", c.First, c.Second, c.Hub)
	return c
}

// awaitSavedReplica waits until the state file of each router has a queue and its replica.
func awaitSavedReplica(queue string, routers ...*Router) {
	for _, r := range routers {
		r.T.Helper()
		var err error
		rig.Eventually(r.T, Patience, func() bool {
			saved := directory.New(directory.Config{Router: r.ID, Now: func() int64 { return time.Now().UnixMilli() }})
			var file []byte
			if file, err = os.ReadFile(r.StateFile()); err == nil {
				err = saved.Load(file)
			}
			name := saved.Resolve(queue)
			has := func(role directory.Role) bool {
				return slices.ContainsFunc(name.Holders, func(h directory.Holder) bool { return h.Role == role })
			}
			return err == nil && name != nil && has(directory.Live) && has(directory.Standby)
		}, func() string {
			return fmt.Sprintf("the state file of %s lacks %s or its replica: %v", r.ID, queue, err)
		})
	}
}

// QUEUE 2.7: the first site's own routers reconnect before the promoted site does.
func TestReturnedSiteWaitsForItsReplica(t *testing.T) {
	t.Parallel()
	for _, starts := range []int{1, 2} {
		Simulated(t, fmt.Sprint(starts, " starts"), func(t *Simulation) {
			c := startChainOfSites(t, nil)
			c.FailOver()
			c.Second.ExpectQueued("orders", "order")
			reconnect := t.CutOff(c.Second)
			for range starts - 1 {
				Start(c.First)
				time.Sleep(2 * time.Second) // it crashes during its wait, after it could have written its state file
				c.First.Process.Kill()
			}
			Start(c.First)
			workers := []*Receiver{c.Hub.Connect(t).RequestReceiver("orders"), c.First.Connect(t).RequestReceiver("orders")}
			manager := c.Hub.Agent(t)
			manager.Await("knownBroker", "A:broker", Attributes{"online": false, "starting": true})
			if _, err := manager.Call("FORGET", "knownBroker", "A:broker", nil); !strings.Contains(fmt.Sprint(err), "has just started") {
				t.Errorf("FORGET returned %v", err)
			}
			status, err := manager.Call("READ", "nameStatus", "orders", nil)
			if !strings.Contains(fmt.Sprint(status), "may have been promoted") {
				t.Errorf("the status is %v, %v", status, err)
			}
			time.AfterFunc(time.Second, reconnect)
			c.Hub.AwaitOnline(c.First, c.Second)
			c.Second.Publish("orders", "later")
			time.Sleep(time.Second)
			if got := Bodies(append(workers[0].Unread(), workers[1].Unread()...)); fmt.Sprint(got) != "[later]" {
				t.Errorf("the consumers got %v", got)
			}
		})
	}
	Simulated(t, "broker added by a reload", func(t *Simulation) {
		c := startChainOfSites(t, Attributes{"stateDir": t.TempDir()}) // the default is the dataDir of a broker that it has at its start
		c.FailOver()
		c.Second.ExpectQueued("orders", "order")
		reconnect, all := t.CutOff(c.Second), c.First.Sections
		c.First.Sections = slices.DeleteFunc(slices.Clone(all), func(s string) bool {
			return !strings.HasPrefix(s, "listener") || strings.Contains(s, "broker")
		})
		Start(c.First)
		c.First.Sections = all
		c.First.Reload()
		worker := c.First.Connect(t).RequestReceiver("orders")
		time.AfterFunc(time.Second, reconnect)
		c.Hub.AwaitOnline(c.First, c.Second)
		c.Second.Publish("orders", "later")
		worker.ExpectOnly("later")
	})
	Simulated(t, "broker listener", func(t *Simulation) {
		c := startChainOfSites(t, nil)
		c.FailOver()
		c.Second.ExpectQueued("orders", "order")
		reconnect := t.CutOff(c.Second)
		Start(c.First)
		early, err := t.Dial(c.direct)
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
		c.First.AwaitOnline(c.First, c.Second)
		l := Dial(t, c.direct).Session().RequestReceiver("orders")
		l.Await("the peer's attach", l.IsAnswered)
		l.ExpectRefusal()
	})
}

// QUEUE 2.7: the hub still has the second site's old records, and passes them on before the new list.
func TestReturnedEdgeSiteWaitsForTheNewList(t *testing.T) {
	t.Parallel()
	Simulate(t, 20*time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H")
		first, second := Edge(t, "A", ReplicatedSection("queue", "orders")).Join(hub), Interior(t, "B").Join(hub)
		FormSites(first, second)
		Start(hub, first, second)
		first.Publish("orders", "order")
		second.AwaitReplica("orders", 1)
		awaitSavedReplica("orders", first, second)
		first.Process.Kill()
		reconnect := t.CutOff(second)
		second.PromoteAll(true)
		second.ExpectQueued("orders", "order")
		Start(first)
		worker := first.Connect(t).RequestReceiver("orders")
		reconnect()
		hub.AwaitOnline(second)
		if early, err := first.Agent(t).Call("READ", "knownBroker", "A:broker", nil); !strings.Contains(fmt.Sprint(early), "{starting true}") {
			t.Errorf("the first site does not wait any more: %v, %v", early, err)
		}
		first.AwaitOnline(first, second)
		second.Publish("orders", "later")
		worker.ExpectOnly("later")
	})
}

// QUEUE 2.3: a broker counts as starting only while its router can be reached.
func TestStartingNeedsARoute(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H")
		first, second := Interior(t, "A", ReplicatedSection("queue", "orders")).Join(hub), Interior(t, "B").Join(hub)
		site := Edge(t, "E").Join(hub)
		FormSites(first, second)
		Start(hub, first, second, site)
		second.AwaitReplica("orders", 0)
		awaitSavedReplica("orders", first)
		first.Process.Kill()
		second.Process.Kill()
		Start(first)
		site.Agent(t).Await("knownBroker", "A:broker", Attributes{"starting": true})
		t.CutOff(first)
		for _, r := range []*Router{hub, site} {
			r.Agent(t).Await("knownBroker", "A:broker", Attributes{"starting": false})
		}
	})
}

// QUEUE 2.7: the wait has a limit, and does not begin again when another router starts.
func TestReturnedSiteServesWithoutItsReplica(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c := startChainOfSites(t, nil)
		c.Second.Process.Kill()
		c.First.Process.Kill()
		Start(c.First)
		c.Hub.AwaitOnline(c.First)
		c.Hub.ExpectQueued("orders", "order")

		c.Hub.Process.Kill()
		Start(c.Hub)
		publishWithin(c.Hub, 3*time.Second, "orders")
	})
}

// publishWithin sends a message, which must be accepted within a simulated time.
func publishWithin(r *Router, limit time.Duration, name string) {
	r.T.Helper()
	began := time.Now()
	r.Publish(name, "later")
	if took := time.Since(began); took > limit {
		r.T.Errorf("the send to %s took %v of simulated time, want at most %v", name, took, limit)
	}
}

// QUEUE 2.7: each site has a replica of a queue that is live at the other.
func TestWaitForAReplicaEndsEarly(t *testing.T) {
	t.Parallel()
	for name, steps := range map[string]func(p SitePair){
		"it is online": func(p SitePair) { Start(p.First) },
		"it starts too": func(p SitePair) {
			p.Second.Process.Kill()
			Start(p.First, p.Second)
		},
		"it is forgotten": func(p SitePair) {
			p.Second.Process.Kill()
			Start(p.First)
			manager := p.Hub.Agent(p.T)
			manager.Await("knownBroker", "A:broker", Attributes{"starting": true})
			p.Hub.AwaitOffline(p.Second)
			manager.Must("FORGET", "knownBroker", "B:broker", nil)
		},
	} {
		Simulated(t, name, func(t *Simulation) {
			p := StartSitePair(t, nil, []string{ReplicatedSection("queue", "invoices")})
			p.First.AwaitReplica("invoices", 0)
			awaitSavedReplica("orders", p.First, p.Second)
			awaitSavedReplica("invoices", p.First, p.Second)
			p.First.Process.Kill()
			steps(p)
			publishWithin(p.Hub, 5*time.Second, "orders")
		})
	}
}

// QUEUE 2.7: a cluster's new leader waits for the other site only if the cluster has had no leader lately.
func TestClusterWaitsForItsReplica(t *testing.T) {
	t.Parallel()
	startSites := func(t *Simulation) (*Cluster, *Router) {
		c := NewCluster(t, []string{ReplicatedSection("queue", "orders"), Section("replicationSource", Attributes{"name": "events"})})
		second := Interior(t, "S", StoreSection(t), Section("replicationBridge", Attributes{"name": "bridge", "source": "events"})).Join(c.Members...)
		Start(append([]*Router{second}, c.Members...)...)
		c.AwaitLeader().Publish("orders", "order")
		second.AwaitReplica("orders", 1)
		awaitSavedReplica("orders", c.Members...)
		return c, second
	}
	follower := func(c *Cluster, leader *Router) *Router {
		if leader == c.Members[0] {
			return c.Members[1]
		}
		return c.Members[0]
	}
	Simulated(t, "return", func(t *Simulation) {
		c, second := startSites(t)
		for _, member := range c.Members {
			member.Process.Kill()
		}
		second.PromoteAll(true)
		second.ExpectQueued("orders", "order")
		reconnect := t.CutOff(second)
		Start(c.Members...)
		survivor := follower(c, c.AwaitLeader())
		worker := survivor.Connect(t).RequestReceiver("orders")
		successor := c.FailOver()
		survivor.Agent(t).Await("knownBroker", successor.ID+":broker", Attributes{"starting": true})
		time.Sleep(7 * time.Second) // the other site stays away for much of the wait
		reconnect()
		survivor.AwaitOnline(second)
		second.Publish("orders", "later")
		worker.ExpectOnly("later")
	})
	Simulated(t, "later outage", func(t *Simulation) {
		c, second := startSites(t)
		for _, member := range c.Members {
			member.Process.Kill()
		}
		reconnect := t.CutOff(second)
		Start(c.Members...)
		leader := c.AwaitLeader()
		manager := leader.Agent(t)
		manager.Await("knownBroker", leader.ID+":broker", Attributes{"starting": true})
		reconnect()
		second.AwaitOnline(leader)
		for _, member := range c.Members {
			if member != leader {
				member.Process.Kill()
			}
		}
		second.Agent(t).Await("knownBroker", leader.ID+":broker", Attributes{"online": false, "starting": false})
	})
	Simulated(t, "election", func(t *Simulation) {
		c, second := startSites(t)
		second.Process.Kill()
		time.Sleep(time.Minute)
		leader := c.AwaitLeader()
		leader.Process.Kill()
		publishWithin(follower(c, leader), 10*time.Second, "orders")
	})
}

// QUEUE 2.7: the promoted site has already delivered or expired the messages whose TTL has passed in the outage.
func TestReturnedSiteExpiresNothing(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const ttl = 30 * time.Second
		p := StartSitePair(t, []string{
			Section("queue", Attributes{"name": "offers", "generateQueueEvents": 2, "defaultTtl": ttl.Milliseconds(), "expiryAddress": "expired"}),
			ReplicatedSection("queue", "expired"),
		}, nil)
		p.Hub.Publish("offers", "taken", "left")
		p.Second.AwaitReplica("offers", 2)
		awaitSavedReplica("offers", p.First)
		p.FailOver()
		Accept(p.Hub.Connect(t).Receiver("offers").Fetch("taken"))
		time.Sleep(ttl)
		time.AfterFunc(5*time.Second, t.CutOff(p.First))
		Start(p.First)
		p.First.Agent(t).Await("queue", "expired", Attributes{"replicaState": "following"})
		p.Hub.Connect(t).Receiver("expired").ExpectOnly("left")
	})
}
