package queues

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/config"
)

// agentAt attaches to a management agent by its address.
func (s *session) agentAt(address string) *agent {
	a := &agent{t: s.conn.t, requests: s.sender(named, address), replies: s.dynamicReceiver()}
	a.replies.acceptAll()
	return a
}

// queryAt returns the names on one page of the queues of a router, through this agent.
func (a *agent) queryAt(router string, offset, count int) (names []string, err error) {
	reply, err := a.request(amqp.Map{{Key: "operation", Value: "QUERY"}, {Key: "entityType", Value: config.LongName("queue")},
		{Key: "router", Value: router}, {Key: "offset", Value: int32(offset)}, {Key: "count", Value: int32(count)}},
		amqp.Map{{Key: "attributeNames", Value: amqp.List{"name"}}})
	results, _ := reply.Get("results")
	rows, _ := results.(amqp.List)
	for _, row := range rows {
		names = append(names, row.(amqp.List)[0].(string))
	}
	return names, err
}

func (t *simulation) expectNames(names []string, err error, want ...string) {
	t.Helper()
	if err != nil || !slices.Equal(names, want) {
		t.Errorf("got the names %q and the error %v, want %q", names, err, want)
	}
}

// MG 9.1: every router answers requests about any queue, topic or subscription.
func TestQueuesAreManagedFromAnyRouter(t *testing.T) {
	t.Parallel()
	sections := []string{queueSection("orders"), queueSection("parked"), topicSection("news"), section("queueTemplate", attributes{"prefix": "jobs"})}
	for name, layout := range map[string]func(t *simulation) (host, access *router){
		"a second router": func(t *simulation) (host, access *router) {
			host = interior(t, "A", append(sections, storeSection(t))...)
			access = interior(t, "B").join(host)
			start(host, access)
			return host, access
		},
		"a router with its own broker": func(t *simulation) (host, access *router) {
			host = interior(t, "A", append(sections, storeSection(t))...)
			access = interior(t, "B", queueSection("other")).join(host)
			start(host, access)
			return host, access
		},
		"an edge of the host": func(t *simulation) (host, access *router) {
			host = interior(t, "A", append(sections, storeSection(t))...)
			access = edge(t, "E").join(host)
			start(host, access)
			return host, access
		},
		"edge to edge": func(t *simulation) (host, access *router) {
			first := interior(t, "A")
			second := interior(t, "B").join(first)
			host, access = edge(t, "E1", append(sections, storeSection(t))...).join(first), edge(t, "E2").join(second)
			start(first, second, host, access)
			return host, access
		},
		"a router with its own broker, beside a cluster": func(t *simulation) (host, access *router) {
			c := newCluster(t, sections)
			access = interior(t, "X", queueSection("other")).join(c.members...)
			start(append(c.members, access)...)
			return c.awaitLeader(), access
		},
		"a follower": func(t *simulation) (host, access *router) {
			c := newCluster(t, sections)
			start(c.members...)
			host = c.awaitLeader()
			return host, c.follower(host)
		},
	} {
		simulated(t, name, func(t *simulation) {
			host, access := layout(t)
			access.awaitOnline(host)
			access.archive("news")
			for _, name := range []string{"orders", "news", "jobs.1"} {
				access.publish(name, "1", "2", "3")
			}
			here, there := access.agent(t), host.agent(t)
			here.await("queue", "jobs.1", attributes{"msgDepth": 3})
			here.await("topic", "news", attributes{"subscriptionCount": 1})
			here.must("MOVE", "queue", "orders", attributes{"to": "parked", "count": int64(2)})
			there.await("queue", "parked", attributes{"msgDepth": 2})
			if _, err := here.request(amqp.Map{{Key: "operation", Value: "UPDATE"}, {Key: "type", Value: config.LongName("queue")},
				{Key: "identity", Value: "broker/orders"}}, amqp.Map{{Key: "maxCount", Value: int64(77)}}); err != nil {
				t.Fatal(err)
			}
			there.await("queue", "orders", attributes{"msgDepth": 1, "maxCount": 77})
			here.must("DELETE", "subscription", there.subscriptions("news", "name")[0]["name"].(string), nil)
			there.await("topic", "news", attributes{"subscriptionCount": 0})
			here.must("DELETE", "queue", "parked", nil)
			host.awaitAbsence("queue", "parked")
			host.awaitLog("Performed delete queue parked for user 'anonymous' of router " + access.id)

			_, err := here.call("READ", "queue", "nowhere", nil)
			t.expectError(err, "status 404")
			names, err := here.queryAt(host.id, 0, 0)
			t.expectNames(names, err, "jobs.1", "orders")
			if slices.ContainsFunc(here.rows("queue", "name"), func(row attributes) bool { return row["name"] == "orders" }) {
				t.Error("a plain QUERY lists another router's queue")
			}
		})
	}
}

// MG 9.1: a CREATE goes to the leader, or to the only broker that can do what it asks for.
func TestCreateGoesToTheRightBroker(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		c := newCluster(t, []string{queueSection("orders")})
		access := interior(t, "X").join(c.members...)
		start(append(c.members, access)...)
		leader := c.awaitLeader()
		follower := c.follower(leader)
		access.awaitOnline(leader)
		follower.agent(t).mustCreate("queue", "first", nil)
		access.agent(t).mustCreate("topic", "second", attributes{"durable": "yes"})
		access.agent(t).mustCreate("queue", "third", attributes{"broker": "broker"})
		access.connect(t).agentAt("_topo/0/"+follower.id+"/$management").mustCreate("queue", "fourth", nil)
		if queues, topics := leader.query(t, "queue", "name"), leader.query(t, "topic", "name"); len(queues) != 4 || len(topics) != 1 {
			t.Errorf("the leader has the queues %v and the topics %v", queues, topics)
		}
		if brokers := access.query(t, "broker", "name"); len(brokers) != 0 {
			t.Errorf("the router without a broker now has %v", brokers)
		}

		for _, r := range c.members {
			if r != follower {
				r.process.Kill()
			}
		}
		time.Sleep(20 * time.Second)
		_, err := follower.agent(t).create("queue", "fifth", nil)
		t.expectError(err, "status 503, The cluster of broker broker has no leader")
		_, err = access.agent(t).create("queue", "fifth", attributes{"durable": true})
		t.expectError(err, "status 503")
	})
}

func TestDurableWithoutAStoreWarns(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t)
		start(r)
		for entityType, values := range map[string]attributes{"queue": {}, "topic": {}, "queueTemplate": {"prefix": "jobs"}} {
			values["durable"] = true
			reply, err := r.agent(t).create(entityType, entityType, values)
			if warning, _ := reply.Get("warning"); err != nil || !matches(warning, containing("it is not durable: its broker has no dataDir")) {
				t.Errorf("CREATE of a durable %s: error %v, warning %v", entityType, err, warning)
			}
		}
		r.agent(t).mustCreate("queue", "plain", nil)
	})
}

// MG 9.1: a request never reaches a queue other than the one that its sender means.
func TestRequestsAreNotForwardedByGuess(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub := interior(t, "H")
		a, b := interior(t, "A", queueSection("shards"), queueSection("orders")).join(hub), interior(t, "B", queueSection("shards")).join(hub)
		start(hub, a, b)
		hub.awaitOnline(a, b)
		b.awaitOnline(a)
		_, err := hub.agent(t).call("DELETE", "queue", "shards", nil)
		t.expectError(err, "status 400, The queue 'shards' is at several routers: send the request to one of router A, router B")
		for _, router := range []string{"B", "H"} {
			_, err = hub.connect(t).agentAt("_topo/0/"+router+"/$management").call("DELETE", "queue", "orders", nil)
			t.expectError(err, "status 404, There is no queue 'orders' at router "+router+": it is at router A")
		}
		b.agent(t).must("DELETE", "queue", "shards", nil)
		names, err := hub.agent(t).queryAt("A", 0, 0)
		t.expectNames(names, err, "orders", "shards")
	})
}

// MG 9.1: at a site with a bridge, a request for a replica that does not exist never reaches the live queue.
func TestRequestForAMissingReplicaStaysAtItsSite(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		first := interior(t, "A", replicatedSection("queue", "orders"), queueSection("plain"), section("broker", attributes{"name": "broker"}),
			section("replicationSource", attributes{"name": "events"}))
		second := interior(t, "B", storeSection(t), section("replicationBridge", attributes{"name": "bridge", "source": "other-events"})).join(first)
		start(first, second)
		second.awaitOnline(first)
		_, err := second.agent(t).call("DELETE", "queue", "orders", nil)
		t.expectError(err, "status 404, There is no queue 'orders' at router B: it is at router A")
		second.agent(t).must("PURGE", "queue", "plain", nil)
	})
}

// MG 9.1: a request that gets no answer says whether it may have taken effect, and holds up no other request.
func TestForwardedRequestInAnOutage(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host := interior(t, "A", storeSection(t), queueSection("orders"))
		access := interior(t, "B").join(host)
		start(host, access)
		access.awaitOnline(host)
		manager, other := access.agent(t), access.agent(t)
		t.loseTraffic(host, access)
		result := make(chan error)
		go func() {
			_, err := manager.call("PURGE", "queue", "orders", nil)
			result <- err
		}()
		time.Sleep(100 * time.Millisecond)
		began := time.Now()
		if other.rows("connection", "identity"); time.Since(began) > time.Second {
			t.Errorf("another request took %v", time.Since(began))
		}
		t.expectError(<-result, "status 503, Router A or its broker became unreachable before it answered. The request may have taken effect")
		_, err := manager.call("PURGE", "queue", "orders", nil)
		t.expectError(err, "status 503, The queue 'orders' is at router A. That broker is stopped")
	})
}

// MG 9.1: a forwarded request has its sender's rights, and no more.
func TestForwardingKeepsTheRequestersRights(t *testing.T) {
	t.Parallel()
	all := `"sources": "*", "targets": "*"`
	for _, mode := range []string{"interior", "edge"} {
		simulated(t, mode, func(t *simulation) {
			host := interior(t, "A", queueSection("acme/jobs"), queueSection("acme/more"), queueSection("beta/jobs"), queueSection("orders"))
			hub := interior(t, "H").join(host)
			access := newRouter(t, "B", mode, []string{vhostPolicy}).join(hub)
			access.clients = access.group("operators", "normal", all)
			readers, local := access.group("readers", "normal", all+`, "allowManagementChanges": false`), access.group("local", "normal", all+`, "managementScope": "router"`)
			narrow := access.group("narrow", "normal", `"sources": "*", "targets": "$management, _edge/*"`)
			access.sections = append(access.sections, routerVhost("acme", all))
			tenants := access.listen(attributes{"multiTenant": "yes", "policyVhost": "acme"})
			start(host, hub, access)
			access.awaitOnline(host)
			host.publish("orders", "kept")
			host.publish("beta/jobs", "kept")
			host.publish("acme/jobs", "1", "2")

			reader := dial(t, readers).session().agent()
			reader.await("queue", "orders", attributes{"msgDepth": 1})
			for _, a := range []*agent{reader, dial(t, local).session().agent(), dial(t, narrow).session().agent()} {
				for _, operation := range []string{"PURGE", "BROWSE"} {
					_, err := a.call(operation, "queue", "orders", nil)
					t.expectError(err, "status 403")
				}
			}

			tenant := dial(t, tenants).session().agentAt("_local/$management")
			tenant.must("MOVE", "queue", "acme/jobs", attributes{"to": "acme/more", "count": int64(1)})
			_, err := tenant.call("MOVE", "queue", "acme/jobs", attributes{"to": "orders"})
			t.expectError(err, "status 403")
			_, err = tenant.call("PURGE", "queue", "beta/jobs", nil)
			t.expectError(err, "status 404, There is no queue 'beta/jobs' in the address space acme/")

			names, err := access.agent(t).queryAt("A", 0, 1) // leaves a cursor at the next row
			t.expectNames(names, err, "acme/jobs")
			names, err = tenant.queryAt("A", 1, 10)
			t.expectNames(names, err, "acme/more")

			forged := amqp.Map{{Key: "operation", Value: "FORWARD"}, {Key: "router", Value: "A"}, {Key: "scope", Value: "network"}, {Key: "change", Value: true}}
			for _, a := range []*agent{reader, tenant, access.connect(t).agentAt("_topo/0/A/$management")} {
				_, err = a.request(forged, amqp.Map{})
				t.expectError(err, "status 403, Only a router may use the operation FORWARD")
			}
			host.expectQueued("orders", "kept")
			host.expectQueued("beta/jobs", "kept")
		})
	}
}

// MG 9.1: requests that wait for another router are limited in number, and their replies in size.
func TestForwardingIsLimited(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host := interior(t, "A", queueSection("orders"))
		access := interior(t, "B").join(host)
		start(host, access)
		access.awaitOnline(host)
		large := text("large")
		large.ApplicationProperties = amqp.Map{{Key: "padding", Value: strings.Repeat("x", 1<<20)}}
		host.connect(t).sender(named, "orders").put(slices.Repeat([]*amqp.Message{large}, 8)...)
		manager := access.agent(t)
		manager.must("BROWSE", "queue", "orders", attributes{"count": int64(6)})
		_, err := manager.call("BROWSE", "queue", "orders", nil)
		t.expectError(err, "status 400, The reply of router A has more than the 7340032 bytes that can be forwarded")
		var nested any = "innermost"
		for range amqp.MaxDepth - 1 {
			nested = amqp.List{nested}
		}
		_, err = manager.request(amqp.Map{{Key: "operation", Value: "READ"}, {Key: "type", Value: "queue"}, {Key: "name", Value: "orders"}}, amqp.Map{{Key: "x", Value: nested}})
		t.expectError(err, "status 400, The request is for router A, and its values are nested too deeply")

		t.loseTraffic(host, access)
		for range 4 {
			flood := access.agent(t)
			for range 128 {
				flood.requests.send(&amqp.Message{Properties: &amqp.Properties{ReplyTo: amqp.Some(flood.replies.address)}, Body: amqp.Map{},
					ApplicationProperties: amqp.Map{{Key: "operation", Value: "READ"}, {Key: "type", Value: "queue"}, {Key: "name", Value: "orders"}}}, presettled)
			}
		}
		time.Sleep(100 * time.Millisecond)
		_, err = manager.call("READ", "queue", "orders", nil)
		t.expectError(err, "status 503, Too many requests wait for other routers: the limit is 512 for a user")
	})
}

// MG 9.1: a restricted edge router says where the queue is.
func TestRestrictedEdgeForwardsNothing(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, port := restrictingHub(t, queueSection("site/jobs"))
		site := edge(t, "E")
		site.connectTo(port)
		start(hub, site)
		site.awaitOnline(hub)
		_, err := site.agent(t).call("PURGE", "queue", "site/jobs", nil)
		t.expectError(err, "status 403, The queue 'site/jobs' is at router H. A policy restricts the edge router E")
	})
}

// A new leader answers read-only requests while it applies its file, and the others afterwards.
func TestNewLeaderAnswersWhileItAppliesItsFile(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		t.diskLatency = 50 * time.Millisecond
		var before, after []string
		for i := range 200 {
			before = append(before, queueSection(fmt.Sprint("q", i)))
			after = append(after, section("queue", attributes{"name": fmt.Sprint("q", i), "maxCount": 5}))
		}
		c := newCluster(t, before)
		start(c.members...)
		leader := c.awaitLeader()
		leader.agent(t).await("queue", "q199", nil)
		time.Sleep(5 * time.Second)
		for _, r := range c.members {
			if r != leader {
				r.process.Terminate(t)
				copy(r.sections, after)
				start(r)
				c.awaitLeader()
			}
		}
		leader.process.Kill()
		var slowest time.Duration
		for applied := false; !applied; time.Sleep(100 * time.Millisecond) {
			for _, r := range c.followers(leader) {
				began := time.Now()
				rows := r.query(t, "queue", "maxCount")
				slowest = max(slowest, time.Since(began))
				if len(rows) > 0 && matches(rows[0]["maxCount"], 5) {
					r.agent(t).must("DELETE", "queue", "q199", nil)
					rows = r.query(t, "queue", "maxCount")
					applied = true
					if len(rows) != 199 || slices.ContainsFunc(rows, func(row attributes) bool { return !matches(row["maxCount"], 5) }) {
						t.Errorf("the DELETE has overtaken the file: %v", rows)
					}
				}
			}
		}
		if slowest > time.Second {
			t.Errorf("a query took %v", slowest)
		}
	})
}

// The tools list the queues of the whole network, and say what a list lacks.
func TestToolsListTheNetworksQueues(t *testing.T) {
	t.Parallel()
	c := newCluster(t, []string{queueSection("orders"), topicSection("news")})
	site := edge(t, "E", queueSection("local")).join(c.members...)
	start(append(c.members, site)...)
	leader := c.awaitLeader()
	follower := c.follower(leader)
	both := fmt.Sprintf(`(?s)\n +local +broker .* E *\n +orders +broker .* %s *\n`, leader.id)
	for _, r := range []*router{leader, follower, site} {
		r.awaitTool("qdstat --queues", both)
		r.awaitTool("qdstat --topics", `\n +news +broker `)
		r.awaitTool("qdmanage query --type queue name --network --indent -1", `\{"name": "local", "router": "E"\}`)
	}
	follower.awaitTool("qdmanage query --type queue name --indent -1", `\{"name": "orders", "router": "`+leader.id+`"\}`)
	leader.awaitTool("qdmanage query --type queue name --indent -1", `^\[\{"name": "orders"\}\]\n$`)
	follower.awaitTool("qdmanage create --type queue --name invoices", `"durable": true`)
	follower.awaitTool("qdmanage send invoices hello", `^$|sent`)
	site.awaitTool("qdmanage browse --name invoices", `"body": "hello"`)
	site.process.Kill()
	follower.awaitTool("qdstat --queues", "The list lacks broker broker of router E, which is offline")
}
