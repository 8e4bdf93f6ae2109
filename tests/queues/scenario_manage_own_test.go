package queues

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
	"qdrouter/tests/internal/rig"
)

// These tests check that a forwarded request reaches only the queue that its sender means (MG 9.1).

func TestRequestToTheLeaderReachesOnlyTheClustersBroker(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		c := newCluster(t, []string{vhostPolicy, section("queue", attributes{"name": "orders", "broker": "broker"})})
		local := map[*router]int{}
		for _, r := range c.members {
			last := len(r.sections) - 1
			r.sections[last] = strings.Replace(r.sections[last], "{", "{\n broker: broker", 1)
			r.sections = append(r.sections, section("broker", attributes{"name": "own" + r.id}),
				section("queue", attributes{"name": "private" + r.id, "broker": "own" + r.id, "waypoint": "no"}))
			r.clients = r.group("operators", "normal", `"sources": "*", "targets": "*"`)
			local[r] = r.group("local", "normal", `"sources": "*", "targets": "*", "managementScope": "router"`)
		}
		start(c.members...)
		leader := c.awaitLeader()
		user := dial(t, local[c.follower(leader)]).session().agent()
		user.await("queue", "orders", nil)
		_, err := user.call("DELETE", "queue", "private"+leader.id, nil)
		t.expectError(err, "status 404")
		names, err := user.queryAt(leader.id, 0, 0)
		t.expectNames(names, err, "orders")

		queue := config.LongName("queue")
		_, _ = user.request(amqp.Map{{Key: "operation", Value: "CREATE"}, {Key: "type", Value: queue}, {Key: "name", Value: "new"}},
			amqp.Map{{Key: "broker", Value: "broker"}, {Key: "broker", Value: "own" + leader.id}})
		_, _ = user.request(amqp.Map{{Key: "operation", Value: "CREATE"}, {Key: "name", Value: "new"}},
			amqp.Map{{Key: "type", Value: queue}, {Key: "broker", Value: "broker"}, {Key: "type", Value: config.LongName("broker")}})
		if queues, brokers := leader.query(t, "queue", "name"), leader.query(t, "broker", "name"); len(queues) != 2 || len(brokers) != 2 {
			t.Errorf("after requests with repeated keys, the leader has the queues %v and the brokers %v", queues, brokers)
		}
	})
}

func TestRepeatedDeleteSparesTheOtherShard(t *testing.T) {
	t.Parallel()
	for _, then := range []string{"at another member", "after a restart of the cluster", "after a restart of the other router"} {
		simulated(t, then, func(t *simulation) {
			c := newCluster(t, nil)
			other := interior(t, "X", storeSection(t), queueSection("orders")).join(c.members...)
			start(append(c.members, other)...)
			leader := c.awaitLeader()
			leader.awaitOnline(other)
			leader.agent(t).mustCreate("queue", "orders", attributes{"force": true})
			leader.agent(t).must("DELETE", "queue", "orders", nil)
			time.Sleep(time.Minute)
			restarted := map[string][]*router{"after a restart of the cluster": c.members, "after a restart of the other router": {other}}[then]
			for _, r := range restarted {
				r.process.Kill()
			}
			start(restarted...)
			time.Sleep(time.Minute)
			for _, r := range c.members {
				_, err := r.agent(t).call("DELETE", "queue", "orders", nil)
				t.expectError(err, "status 404, A shard of the queue 'orders' has been deleted within the last day. If you mean the one at router X")
				r.agent(t).must("BROWSE", "queue", "orders", nil)
			}
		})
	}
}

// A request that waits for a waypoint holds up the later requests of its client, and no others.
func TestParkedRequestsKeepTheirOrder(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		other := interior(t, "B", queueSection("orders"), queueSection("far"))
		own := interior(t, "A", queueSection("near"), section("exchange", attributes{"name": "x", "address": "x"})).join(other)
		start(other, own)
		other.publish("orders", "kept")
		time.Sleep(15 * time.Second)
		client, bystander := own.agent(t), own.agent(t)
		send := func(operation, entityType, name string, body amqp.Map) {
			client.requests.send(&amqp.Message{Properties: &amqp.Properties{ReplyTo: amqp.Some(client.replies.address)}, Body: body,
				ApplicationProperties: amqp.Map{{Key: "operation", Value: operation}, {Key: "type", Value: config.LongName(entityType)}, {Key: "name", Value: name}}})
		}
		send("CREATE", "router.config.binding", "b", amqp.Map{{Key: "exchangeName", Value: "x"}, {Key: "nextHopAddress", Value: "far"}})
		send("CREATE", "queue", "orders", amqp.Map{{Key: "force", Value: true}})
		send("PURGE", "queue", "orders", amqp.Map{})
		time.Sleep(10 * time.Millisecond)
		bystander.must("PURGE", "queue", "near", nil)
		if bindings := bystander.rows("router.config.binding", "name"); len(bindings) != 0 {
			t.Errorf("another client's request has waited for %v", bindings)
		}
		bystander.await("router.config.binding", "b", nil)
		time.Sleep(5 * time.Second)
		other.agent(t).await("queue", "orders", attributes{"msgDepth": 1})
	})
}

func TestFailedBrokerKeepsItsRequests(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	other := interior(t, "B", queueSection("orders"))
	own := interior(t, "A", section("broker", attributes{"name": "broker", "dataDir": dir}), queueSection("orders")).join(other)
	start(other, own)
	own.awaitOnline(other)
	own.process.Terminate(t)
	if err := os.WriteFile(filepath.Join(dir, "queues.db"), []byte(strings.Repeat("\xff", 1<<16)), 0o600); err != nil {
		t.Fatal(err)
	}
	start(own)
	own.agent(t).await("broker", "broker", attributes{"state": "failed"})
	own.awaitOnline(other)
	own.publish("orders", "kept")
	if _, err := own.agent(t).call("DELETE", "queue", "orders", nil); err == nil {
		t.Error("the DELETE has succeeded")
	}
	other.expectQueued("orders", "kept")
}

func TestFollowerMeansItsClustersQueue(t *testing.T) {
	t.Parallel()
	simulated(t, "without a waypoint", func(t *simulation) {
		c := newCluster(t, []string{section("queue", attributes{"name": "orders", "waypoint": "no"})})
		other := interior(t, "X", queueSection("orders")).join(c.members...)
		start(append(c.members, other)...)
		follower := c.follower(c.awaitLeader())
		follower.awaitOnline(other)
		other.publish("orders", "kept")
		follower.agent(t).must("PURGE", "queue", "orders", nil)
		other.expectQueued("orders", "kept")
	})
	simulated(t, "a replica", func(t *simulation) {
		c := newCluster(t, nil)
		source := interior(t, "X", section("broker", attributes{"name": "first", "dataDir": t.TempDir()}), replicatedSection("queue", "orders"),
			section("replicationSource", attributes{"name": "events", "bridgeRouter": "A,B,C"})).join(c.members...)
		start(append(c.members, source)...)
		leader := c.awaitLeader()
		leader.agent(t).mustCreate("replicationBridge", "bridge", attributes{"source": "events"})
		source.publish("orders", "kept")
		leader.awaitReplica("orders", 1)
		for _, operation := range []string{"PURGE", "DELETE", "DELETE"} {
			_, _ = c.follower(leader).agent(t).call(operation, "queue", "orders", nil)
			time.Sleep(5 * time.Second)
		}
		source.expectQueued("orders", "kept")
	})
}

// A restricted edge router answers requests about its queues, although the reply address is not among its targets.
func TestRestrictedEdgeAnswersForwardedRequests(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, port := restrictingHub(t)
		site := edge(t, "E", queueSection("site/jobs"))
		site.connectTo(port)
		start(hub, site)
		hub.awaitOnline(site)
		hub.agent(t).await("queue", "site/jobs", attributes{"msgDepth": 0})
	})
}

func TestMisplacedCountPurgesNothing(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, queueSection("orders"))
		start(r)
		r.publish("orders", "1", "2")
		_, err := r.agent(t).request(amqp.Map{{Key: "operation", Value: "PURGE"}, {Key: "type", Value: "queue"}, {Key: "name", Value: "orders"}},
			amqp.Map{{Key: "count", Value: int64(1)}})
		t.expectError(err, "status 400, 'count' is in the body")
		r.expectQueued("orders", "1", "2")
	})
}

func TestMissingQueueBesideTwoClusters(t *testing.T) {
	t.Parallel()
	var routers []*router
	for _, id := range []string{"A", "B", "C"} {
		routers = append(routers, interior(t, id).join(routers...))
	}
	for _, name := range []string{"A", "B"} { // each broker is named after the router that is to lead it
		members := fmt.Sprintf("A=127.0.0.1:%d,B=127.0.0.1:%d,C=127.0.0.1:%d", platformOf(t).freePort(), platformOf(t).freePort(), platformOf(t).freePort())
		for _, r := range routers {
			r.sections = append(r.sections, section("broker", attributes{"name": name, "dataDir": t.TempDir()}),
				section("brokerCluster", attributes{"name": "c" + name, "broker": name, "members": members, "electionTimeout": 2000}))
		}
	}
	start(routers...)
	for _, leader := range routers[:2] {
		manager, name := leader.agent(t), "c"+leader.id
		var err error
		rig.Eventually(t, patience, func() bool {
			_, err = manager.request(amqp.Map{{Key: "operation", Value: "TRANSFER"}, {Key: "type", Value: "brokerMember"}, {Key: "identity", Value: name + "/" + leader.id}}, amqp.Map{})
			return slices.ContainsFunc(manager.rows("brokerCluster", "name", "status"), func(row attributes) bool { return row["name"] == name && row["status"] == "ACTIVE" })
		}, func() string { return fmt.Sprintf("router %s does not lead %s: %v", leader.id, name, err) })
	}
	for _, r := range routers {
		r.awaitTool("qdmanage read --type queue --name nowhere", "There is no queue 'nowhere'")
	}
}

func TestTenantsQueuesCountAtTheLeader(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		c := newCluster(t, []string{queueSection("declared")})
		ports := map[*router]int{}
		for _, r := range c.members {
			ports[r] = r.listen(attributes{"multiTenant": true, "policyVhost": "acme"})
			for i, text := range r.sections {
				r.sections[i] = strings.Replace(text, "broker {\n", "broker {\n    maxQueuesPerTenant: 2\n", 1)
			}
		}
		start(c.members...)
		leader := c.awaitLeader()
		follower := c.follower(leader)
		tenant := tenantsAgent(t, dial(t, ports[follower]).session())
		for _, name := range []string{"acme/first", "acme/second"} {
			tenant.must("CREATE", "queue", name, nil)
			expectChargedToAcme(t, leader, name)
		}
		_, err := tenant.call("CREATE", "queue", "acme/third", nil)
		t.expectError(err, "maxQueuesPerTenant")
	})
}
