package management

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/config"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	. "qdrouter/tests/internal/testbed"
)

// These tests check that a forwarded request reaches only the queue that its sender means (MG 9.1).

func TestRequestToTheLeaderReachesOnlyTheClustersBroker(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c := NewCluster(t, []string{VhostPolicy, Section("queue", Attributes{"name": "orders", "broker": "broker"})})
		local := map[*Router]int{}
		for _, r := range c.Members {
			last := len(r.Sections) - 1
			r.Sections[last] = strings.Replace(r.Sections[last], "{", "{\n broker: broker", 1)
			r.Sections = append(r.Sections, Section("broker", Attributes{"name": "own" + r.ID}),
				Section("queue", Attributes{"name": "private" + r.ID, "broker": "own" + r.ID, "waypoint": "no"}))
			r.Clients = r.Group("operators", "normal", `"sources": "*", "targets": "*"`)
			local[r] = r.Group("local", "normal", `"sources": "*", "targets": "*", "managementScope": "router"`)
		}
		Start(c.Members...)
		leader := c.AwaitLeader()
		user := Dial(t, local[c.Follower(leader)]).Session().Agent()
		user.Await("queue", "orders", nil)
		_, err := user.Call("DELETE", "queue", "private"+leader.ID, nil)
		t.ExpectError(err, "status 404")
		names, err := user.QueryAt(leader.ID, 0, 0)
		expectNames(t, names, err, "orders")

		queue := config.LongName("queue")
		_, _ = user.Request(amqp.Map{{Key: "operation", Value: "CREATE"}, {Key: "type", Value: queue}, {Key: "name", Value: "new"}},
			amqp.Map{{Key: "broker", Value: "broker"}, {Key: "broker", Value: "own" + leader.ID}})
		_, _ = user.Request(amqp.Map{{Key: "operation", Value: "CREATE"}, {Key: "name", Value: "new"}},
			amqp.Map{{Key: "type", Value: queue}, {Key: "broker", Value: "broker"}, {Key: "type", Value: config.LongName("broker")}})
		if queues, brokers := leader.Query(t, "queue", "name"), leader.Query(t, "broker", "name"); len(queues) != 2 || len(brokers) != 2 {
			t.Errorf("after requests with repeated keys, the leader has the queues %v and the brokers %v", queues, brokers)
		}
	})
}

func TestRepeatedDeleteSparesTheOtherShard(t *testing.T) {
	t.Parallel()
	for _, then := range []string{"at another member", "after a restart of the cluster", "after a restart of the other router"} {
		Simulated(t, then, func(t *Simulation) {
			c := NewCluster(t, nil)
			other := Interior(t, "X", StoreSection(t), QueueSection("orders")).Join(c.Members...)
			Start(append(c.Members, other)...)
			leader := c.AwaitLeader()
			leader.AwaitOnline(other)
			leader.Agent(t).MustCreate("queue", "orders", Attributes{"force": true})
			leader.Agent(t).Must("DELETE", "queue", "orders", nil)
			time.Sleep(time.Minute)
			restarted := map[string][]*Router{"after a restart of the cluster": c.Members, "after a restart of the other router": {other}}[then]
			for _, r := range restarted {
				r.Process.Kill()
			}
			Start(restarted...)
			time.Sleep(time.Minute)
			for _, r := range c.Members {
				_, err := r.Agent(t).Call("DELETE", "queue", "orders", nil)
				t.ExpectError(err, "status 404, A shard of the queue 'orders' has been deleted within the last day. If you mean the one at router X")
				r.Agent(t).Must("BROWSE", "queue", "orders", nil)
			}
		})
	}
}

// A request that waits for a waypoint holds up the later requests of its client, and no others.
func TestParkedRequestsKeepTheirOrder(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		other := Interior(t, "B", QueueSection("orders"), QueueSection("far"))
		own := Interior(t, "A", QueueSection("near"), Section("exchange", Attributes{"name": "x", "address": "x"})).Join(other)
		Start(other, own)
		other.Publish("orders", "kept")
		time.Sleep(15 * time.Second)
		client, bystander := own.Agent(t), own.Agent(t)
		send := func(operation, entityType, name string, body amqp.Map) {
			client.Requests.Send(&amqp.Message{Properties: &amqp.Properties{ReplyTo: amqp.Some(client.Replies.Address)}, Body: body,
				ApplicationProperties: amqp.Map{{Key: "operation", Value: operation}, {Key: "type", Value: config.LongName(entityType)}, {Key: "name", Value: name}}})
		}
		send("CREATE", "router.config.binding", "b", amqp.Map{{Key: "exchangeName", Value: "x"}, {Key: "nextHopAddress", Value: "far"}})
		send("CREATE", "queue", "orders", amqp.Map{{Key: "force", Value: true}})
		send("PURGE", "queue", "orders", amqp.Map{})
		time.Sleep(10 * time.Millisecond)
		bystander.Must("PURGE", "queue", "near", nil)
		if bindings := bystander.Rows("router.config.binding", "name"); len(bindings) != 0 {
			t.Errorf("another client's request has waited for %v", bindings)
		}
		bystander.Await("router.config.binding", "b", nil)
		time.Sleep(5 * time.Second)
		other.Agent(t).Await("queue", "orders", Attributes{"msgDepth": 1})
	})
}

func TestFailedBrokerKeepsItsRequests(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	other := Interior(t, "B", QueueSection("orders"))
	own := Interior(t, "A", Section("broker", Attributes{"name": "broker", "dataDir": dir}), QueueSection("orders")).Join(other)
	Start(other, own)
	own.AwaitOnline(other)
	own.Process.Terminate(t)
	if err := os.WriteFile(filepath.Join(dir, "queues.db"), []byte(strings.Repeat("\xff", 1<<16)), 0o600); err != nil {
		t.Fatal(err)
	}
	Start(own)
	own.Agent(t).Await("broker", "broker", Attributes{"state": "failed"})
	own.AwaitOnline(other)
	own.Publish("orders", "kept")
	if _, err := own.Agent(t).Call("DELETE", "queue", "orders", nil); err == nil {
		t.Error("the DELETE has succeeded")
	}
	other.ExpectQueued("orders", "kept")
}

func TestFollowerMeansItsClustersQueue(t *testing.T) {
	t.Parallel()
	Simulated(t, "without a waypoint", func(t *Simulation) {
		c := NewCluster(t, []string{Section("queue", Attributes{"name": "orders", "waypoint": "no"})})
		other := Interior(t, "X", QueueSection("orders")).Join(c.Members...)
		Start(append(c.Members, other)...)
		follower := c.Follower(c.AwaitLeader())
		follower.AwaitOnline(other)
		other.Publish("orders", "kept")
		follower.Agent(t).Must("PURGE", "queue", "orders", nil)
		other.ExpectQueued("orders", "kept")
	})
	Simulated(t, "a replica", func(t *Simulation) {
		c := NewCluster(t, nil)
		source := Interior(t, "X", Section("broker", Attributes{"name": "first", "dataDir": t.TempDir()}), ReplicatedSection("queue", "orders"),
			Section("replicationSource", Attributes{"name": "events", "bridgeRouter": "A,B,C"})).Join(c.Members...)
		Start(append(c.Members, source)...)
		leader := c.AwaitLeader()
		leader.Agent(t).MustCreate("replicationBridge", "bridge", Attributes{"source": "events"})
		source.Publish("orders", "kept")
		leader.AwaitReplica("orders", 1)
		for _, operation := range []string{"PURGE", "DELETE", "DELETE"} {
			_, _ = c.Follower(leader).Agent(t).Call(operation, "queue", "orders", nil)
			time.Sleep(5 * time.Second)
		}
		source.ExpectQueued("orders", "kept")
	})
}

// A restricted edge router answers requests about its queues, although the reply address is not among its targets.
func TestRestrictedEdgeAnswersForwardedRequests(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, port := RestrictingHub(t)
		site := Edge(t, "E", QueueSection("site/jobs"))
		site.ConnectTo(port)
		Start(hub, site)
		hub.AwaitOnline(site)
		hub.Agent(t).Await("queue", "site/jobs", Attributes{"msgDepth": 0})
	})
}

func TestMisplacedCountPurgesNothing(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, QueueSection("orders"))
		Start(r)
		r.Publish("orders", "1", "2")
		_, err := r.Agent(t).Request(amqp.Map{{Key: "operation", Value: "PURGE"}, {Key: "type", Value: "queue"}, {Key: "name", Value: "orders"}},
			amqp.Map{{Key: "count", Value: int64(1)}})
		t.ExpectError(err, "status 400, 'count' is in the body")
		r.ExpectQueued("orders", "1", "2")
	})
}

func TestMissingQueueBesideTwoClusters(t *testing.T) {
	t.Parallel()
	var routers []*Router
	for _, id := range []string{"A", "B", "C"} {
		routers = append(routers, Interior(t, id).Join(routers...))
	}
	for _, name := range []string{"A", "B"} { // each broker is named after the router that is to lead it
		members := fmt.Sprintf("A=127.0.0.1:%d,B=127.0.0.1:%d,C=127.0.0.1:%d", PlatformOf(t).FreePort(), PlatformOf(t).FreePort(), PlatformOf(t).FreePort())
		for _, r := range routers {
			r.Sections = append(r.Sections, Section("broker", Attributes{"name": name, "dataDir": t.TempDir()}),
				Section("brokerCluster", Attributes{"name": "c" + name, "broker": name, "members": members, "electionTimeout": 2000}))
		}
	}
	Start(routers...)
	for _, leader := range routers[:2] {
		manager, name := leader.Agent(t), "c"+leader.ID
		var err error
		rig.Eventually(t, Patience, func() bool {
			_, err = manager.Request(amqp.Map{{Key: "operation", Value: "TRANSFER"}, {Key: "type", Value: "brokerMember"}, {Key: "identity", Value: name + "/" + leader.ID}}, amqp.Map{})
			return slices.ContainsFunc(manager.Rows("brokerCluster", "name", "status"), func(row Attributes) bool { return row["name"] == name && row["status"] == "ACTIVE" })
		}, func() string { return fmt.Sprintf("router %s does not lead %s: %v", leader.ID, name, err) })
	}
	for _, r := range routers {
		awaitTool(r, "qdmanage read --type queue --name nowhere", "There is no queue 'nowhere'")
	}
}

func TestTenantsQueuesCountAtTheLeader(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c := NewCluster(t, []string{QueueSection("declared")})
		ports := map[*Router]int{}
		for _, r := range c.Members {
			ports[r] = r.Listen(Attributes{"multiTenant": true, "policyVhost": "acme"})
			for i, text := range r.Sections {
				r.Sections[i] = strings.Replace(text, "broker {\n", "broker {\n    maxQueuesPerTenant: 2\n", 1)
			}
		}
		Start(c.Members...)
		leader := c.AwaitLeader()
		follower := c.Follower(leader)
		tenant := TenantsAgent(t, Dial(t, ports[follower]).Session())
		for _, name := range []string{"acme/first", "acme/second"} {
			tenant.Must("CREATE", "queue", name, nil)
			ExpectChargedToAcme(t, leader, name)
		}
		_, err := tenant.Call("CREATE", "queue", "acme/third", nil)
		t.ExpectError(err, "maxQueuesPerTenant")
	})
}
