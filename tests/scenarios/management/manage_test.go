package management

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/config"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

func expectNames(t *Simulation, names []string, err error, want ...string) {
	t.Helper()
	if err != nil || !slices.Equal(names, want) {
		t.Errorf("got the names %q and the error %v, want %q", names, err, want)
	}
}

// MG 9.1: every router answers requests about any queue, topic or subscription.
func TestQueuesAreManagedFromAnyRouter(t *testing.T) {
	t.Parallel()
	sections := []string{QueueSection("orders"), QueueSection("parked"), TopicSection("news"), Section("queueTemplate", Attributes{"prefix": "jobs"})}
	for name, layout := range map[string]func(t *Simulation) (host, access *Router){
		"a second router": func(t *Simulation) (host, access *Router) {
			host = Interior(t, "A", append(sections, StoreSection(t))...)
			access = Interior(t, "B").Join(host)
			Start(host, access)
			return host, access
		},
		"a router with its own broker": func(t *Simulation) (host, access *Router) {
			host = Interior(t, "A", append(sections, StoreSection(t))...)
			access = Interior(t, "B", QueueSection("other")).Join(host)
			Start(host, access)
			return host, access
		},
		"an edge of the host": func(t *Simulation) (host, access *Router) {
			host = Interior(t, "A", append(sections, StoreSection(t))...)
			access = Edge(t, "E").Join(host)
			Start(host, access)
			return host, access
		},
		"edge to edge": func(t *Simulation) (host, access *Router) {
			first := Interior(t, "A")
			second := Interior(t, "B").Join(first)
			host, access = Edge(t, "E1", append(sections, StoreSection(t))...).Join(first), Edge(t, "E2").Join(second)
			Start(first, second, host, access)
			return host, access
		},
		"a router with its own broker, beside a cluster": func(t *Simulation) (host, access *Router) {
			c := NewCluster(t, sections)
			access = Interior(t, "X", QueueSection("other")).Join(c.Members...)
			Start(append(c.Members, access)...)
			return c.AwaitLeader(), access
		},
		"a follower": func(t *Simulation) (host, access *Router) {
			c := NewCluster(t, sections)
			Start(c.Members...)
			host = c.AwaitLeader()
			return host, c.Follower(host)
		},
	} {
		Simulated(t, name, func(t *Simulation) {
			host, access := layout(t)
			access.AwaitOnline(host)
			access.Archive("news")
			for _, name := range []string{"orders", "news", "jobs.1"} {
				access.Publish(name, "1", "2", "3")
			}
			here, there := access.Agent(t), host.Agent(t)
			here.Await("queue", "jobs.1", Attributes{"msgDepth": 3})
			here.Await("topic", "news", Attributes{"subscriptionCount": 1})
			here.Must("MOVE", "queue", "orders", Attributes{"to": "parked", "count": int64(2)})
			there.Await("queue", "parked", Attributes{"msgDepth": 2})
			if _, err := here.Request(amqp.Map{{Key: "operation", Value: "UPDATE"}, {Key: "type", Value: config.LongName("queue")},
				{Key: "identity", Value: "broker/orders"}}, amqp.Map{{Key: "maxCount", Value: int64(77)}}); err != nil {
				t.Fatal(err)
			}
			there.Await("queue", "orders", Attributes{"msgDepth": 1, "maxCount": 77})
			here.Must("DELETE", "subscription", there.Subscriptions("news", "name")[0]["name"].(string), Attributes{"ifEmpty": false})
			there.Await("topic", "news", Attributes{"subscriptionCount": 0})
			here.Must("DELETE", "queue", "parked", Attributes{"ifEmpty": false})
			host.AwaitAbsence("queue", "parked")
			host.AwaitLog("Performed delete queue parked for user 'anonymous' of router " + access.ID)

			_, err := here.Call("READ", "queue", "nowhere", nil)
			t.ExpectError(err, "status 404")
			names, err := here.QueryAt(host.ID, 0, 0)
			expectNames(t, names, err, "jobs.1", "orders")
			if slices.ContainsFunc(here.Rows("queue", "name"), func(row Attributes) bool { return row["name"] == "orders" }) {
				t.Error("a plain QUERY lists another router's queue")
			}
		})
	}
}

// MG 9.1: a CREATE goes to the leader, or to the only broker that can do what it asks for.
func TestCreateGoesToTheRightBroker(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c := NewCluster(t, []string{QueueSection("orders")})
		access := Interior(t, "X").Join(c.Members...)
		Start(append(c.Members, access)...)
		leader := c.AwaitLeader()
		follower := c.Follower(leader)
		access.AwaitOnline(leader)
		follower.Agent(t).MustCreate("queue", "first", nil)
		access.Agent(t).MustCreate("topic", "second", Attributes{"durable": "yes"})
		access.Agent(t).MustCreate("queue", "third", Attributes{"broker": "broker"})
		access.Connect(t).AgentAt("_topo/0/"+follower.ID+"/$management").MustCreate("queue", "fourth", nil)
		if queues, topics := leader.Query(t, "queue", "name"), leader.Query(t, "topic", "name"); len(queues) != 4 || len(topics) != 1 {
			t.Errorf("the leader has the queues %v and the topics %v", queues, topics)
		}
		if brokers := access.Query(t, "broker", "name"); len(brokers) != 0 {
			t.Errorf("the router without a broker now has %v", brokers)
		}

		for _, r := range c.Members {
			if r != follower {
				r.Process.Kill()
			}
		}
		time.Sleep(20 * time.Second)
		_, err := follower.Agent(t).Create("queue", "fifth", nil)
		t.ExpectError(err, "status 503, The cluster of broker broker has no leader")
		_, err = access.Agent(t).Create("queue", "fifth", Attributes{"durable": true})
		t.ExpectError(err, "status 503")
	})
}

// MG 9.1: a request never reaches a queue other than the one that its sender means.
func TestRequestsAreNotForwardedByGuess(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H")
		a, b := Interior(t, "A", QueueSection("shards"), QueueSection("orders")).Join(hub), Interior(t, "B", QueueSection("shards")).Join(hub)
		Start(hub, a, b)
		hub.AwaitOnline(a, b)
		b.AwaitOnline(a)
		_, err := hub.Agent(t).Call("DELETE", "queue", "shards", nil)
		t.ExpectError(err, "status 400, The queue 'shards' is at several routers: send the request to one of router A, router B")
		for _, router := range []string{"B", "H"} {
			_, err = hub.Connect(t).AgentAt("_topo/0/"+router+"/$management").Call("DELETE", "queue", "orders", nil)
			t.ExpectError(err, "status 404, There is no queue 'orders' at router "+router+": it is at router A")
		}
		b.Agent(t).Must("DELETE", "queue", "shards", nil)
		names, err := hub.Agent(t).QueryAt("A", 0, 0)
		expectNames(t, names, err, "orders", "shards")
	})
}

// MG 9.1: at a site with a bridge, a request for a replica that does not exist never reaches the live queue.
func TestRequestForAMissingReplicaStaysAtItsSite(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		first := Interior(t, "A", ReplicatedSection("queue", "orders"), QueueSection("plain"), Section("broker", Attributes{"name": "broker"}),
			Section("replicationSource", Attributes{"name": "events"}))
		second := Interior(t, "B", StoreSection(t), Section("replicationBridge", Attributes{"name": "bridge", "source": "other-events"})).Join(first)
		Start(first, second)
		second.AwaitOnline(first)
		_, err := second.Agent(t).Call("DELETE", "queue", "orders", nil)
		t.ExpectError(err, "status 404, There is no queue 'orders' at router B: it is at router A")
		second.Agent(t).Must("PURGE", "queue", "plain", nil)
	})
}

// MG 9.1: a request that gets no answer says whether it may have taken effect, and holds up no other request.
func TestForwardedRequestInAnOutage(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host := Interior(t, "A", StoreSection(t), QueueSection("orders"))
		access := Interior(t, "B").Join(host)
		Start(host, access)
		access.AwaitOnline(host)
		manager, other := access.Agent(t), access.Agent(t)
		t.LoseTraffic(host, access)
		result := make(chan error)
		go func() {
			_, err := manager.Call("PURGE", "queue", "orders", nil)
			result <- err
		}()
		time.Sleep(100 * time.Millisecond)
		began := time.Now()
		if other.Rows("connection", "identity"); time.Since(began) > time.Second {
			t.Errorf("another request took %v", time.Since(began))
		}
		t.ExpectError(<-result, "status 503, Router A or its broker became unreachable before it answered. The request may have taken effect")
		_, err := manager.Call("PURGE", "queue", "orders", nil)
		t.ExpectError(err, "status 503, The queue 'orders' is at router A. That broker is stopped")
	})
}

// MG 9.1: a forwarded request has its sender's rights, and no more.
func TestForwardingKeepsTheRequestersRights(t *testing.T) {
	t.Parallel()
	all := `"sources": "*", "targets": "*"`
	for _, mode := range []string{"interior", "edge"} {
		Simulated(t, mode, func(t *Simulation) {
			host := Interior(t, "A", QueueSection("acme/jobs"), QueueSection("acme/more"), QueueSection("beta/jobs"), QueueSection("orders"))
			hub := Interior(t, "H").Join(host)
			access := NewRouter(t, "B", mode, []string{VhostPolicy}).Join(hub)
			access.Clients = access.Group("operators", "normal", all)
			readers, local := access.Group("readers", "normal", all+`, "allowManagementChanges": false`), access.Group("local", "normal", all+`, "managementScope": "router"`)
			narrow := access.Group("narrow", "normal", `"sources": "*", "targets": "$management, _edge/*"`)
			access.Sections = append(access.Sections, RouterVhost("acme", all))
			tenants := access.Listen(Attributes{"multiTenant": "yes", "policyVhost": "acme"})
			Start(host, hub, access)
			access.AwaitOnline(host)
			host.Publish("orders", "kept")
			host.Publish("beta/jobs", "kept")
			host.Publish("acme/jobs", "1", "2")

			reader := Dial(t, readers).Session().Agent()
			reader.Await("queue", "orders", Attributes{"msgDepth": 1})
			for _, a := range []*Agent{reader, Dial(t, local).Session().Agent(), Dial(t, narrow).Session().Agent()} {
				for _, operation := range []string{"PURGE", "BROWSE"} {
					_, err := a.Call(operation, "queue", "orders", nil)
					t.ExpectError(err, "status 403")
				}
			}

			tenant := Dial(t, tenants).Session().AgentAt("_local/$management")
			tenant.Must("MOVE", "queue", "acme/jobs", Attributes{"to": "acme/more", "count": int64(1)})
			_, err := tenant.Call("MOVE", "queue", "acme/jobs", Attributes{"to": "orders"})
			t.ExpectError(err, "status 403")
			_, err = tenant.Call("PURGE", "queue", "beta/jobs", nil)
			t.ExpectError(err, "status 404, There is no queue 'beta/jobs' in the address space acme/")

			names, err := access.Agent(t).QueryAt("A", 0, 1) // leaves a cursor at the next row
			expectNames(t, names, err, "acme/jobs")
			names, err = tenant.QueryAt("A", 1, 10)
			expectNames(t, names, err, "acme/more")

			forged := amqp.Map{{Key: "operation", Value: "FORWARD"}, {Key: "router", Value: "A"}, {Key: "scope", Value: "network"}, {Key: "change", Value: true}}
			for _, a := range []*Agent{reader, tenant, access.Connect(t).AgentAt("_topo/0/A/$management")} {
				_, err = a.Request(forged, amqp.Map{})
				t.ExpectError(err, "status 403, Only a router may use the operation FORWARD")
			}
			host.ExpectQueued("orders", "kept")
			host.ExpectQueued("beta/jobs", "kept")
		})
	}
}

// MG 9.1: requests that wait for another router are limited in number, and their replies in size.
func TestForwardingIsLimited(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host := Interior(t, "A", QueueSection("orders"))
		access := Interior(t, "B").Join(host)
		Start(host, access)
		access.AwaitOnline(host)
		large := Text("large")
		large.ApplicationProperties = amqp.Map{{Key: "padding", Value: strings.Repeat("x", 1<<20)}}
		host.Connect(t).Sender(Named, "orders").Put(slices.Repeat([]*amqp.Message{large}, 8)...)
		manager := access.Agent(t)
		manager.Must("BROWSE", "queue", "orders", Attributes{"count": int64(6)})
		_, err := manager.Call("BROWSE", "queue", "orders", nil)
		t.ExpectError(err, "status 400, The reply of router A has more than the 7340032 bytes that can be forwarded")
		var nested any = "innermost"
		for range amqp.MaxDepth - 1 {
			nested = amqp.List{nested}
		}
		_, err = manager.Request(amqp.Map{{Key: "operation", Value: "READ"}, {Key: "type", Value: "queue"}, {Key: "name", Value: "orders"}}, amqp.Map{{Key: "x", Value: nested}})
		t.ExpectError(err, "status 400, The request is for router A, and its values are nested too deeply")

		t.LoseTraffic(host, access)
		for range 4 {
			flood := access.Agent(t)
			for range 128 {
				flood.Requests.Send(&amqp.Message{Properties: &amqp.Properties{ReplyTo: amqp.Some(flood.Replies.Address)}, Body: amqp.Map{},
					ApplicationProperties: amqp.Map{{Key: "operation", Value: "READ"}, {Key: "type", Value: "queue"}, {Key: "name", Value: "orders"}}}, Presettled)
			}
		}
		time.Sleep(100 * time.Millisecond)
		_, err = manager.Call("READ", "queue", "orders", nil)
		t.ExpectError(err, "status 503, Too many requests wait for other routers: the limit is 512 for a user")
	})
}

// MG 9.1: a restricted edge router says where the queue is.
func TestRestrictedEdgeForwardsNothing(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, port := RestrictingHub(t, QueueSection("site/jobs"))
		site := Edge(t, "E")
		site.ConnectTo(port)
		Start(hub, site)
		site.AwaitOnline(hub)
		_, err := site.Agent(t).Call("PURGE", "queue", "site/jobs", nil)
		t.ExpectError(err, "status 403, The queue 'site/jobs' is at router H. A policy restricts the edge router E")
	})
}

// A new leader answers read-only requests while it applies its file, and the others afterwards.
func TestNewLeaderAnswersWhileItAppliesItsFile(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		t.DiskLatency = 50 * time.Millisecond
		var before, after []string
		for i := range 200 {
			before = append(before, QueueSection(fmt.Sprint("q", i)))
			after = append(after, Section("queue", Attributes{"name": fmt.Sprint("q", i), "maxCount": 5}))
		}
		c := NewCluster(t, before)
		Start(c.Members...)
		leader := c.AwaitLeader()
		leader.Agent(t).Await("queue", "q199", nil)
		time.Sleep(5 * time.Second)
		for _, r := range c.Members {
			if r != leader {
				r.Process.Terminate(t)
				copy(r.Sections, after)
				Start(r)
				c.AwaitLeader()
			}
		}
		leader.Process.Kill()
		var slowest time.Duration
		for applied := false; !applied; time.Sleep(100 * time.Millisecond) {
			for _, r := range c.Followers(leader) {
				began := time.Now()
				rows := r.Query(t, "queue", "maxCount")
				slowest = max(slowest, time.Since(began))
				if len(rows) > 0 && Matches(rows[0]["maxCount"], 5) {
					r.Agent(t).Must("DELETE", "queue", "q199", nil)
					rows = r.Query(t, "queue", "maxCount")
					applied = true
					if len(rows) != 199 || slices.ContainsFunc(rows, func(row Attributes) bool { return !Matches(row["maxCount"], 5) }) {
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
	c := NewCluster(t, []string{QueueSection("orders"), TopicSection("news")})
	site := Edge(t, "E", MemoryQueueSection("local")).Join(c.Members...)
	Start(append(c.Members, site)...)
	leader := c.AwaitLeader()
	follower := c.Follower(leader)
	both := fmt.Sprintf(`(?s)\n +local +broker .* E +memory *\n +orders +broker .* %s +disk *\n`, leader.ID)
	for _, r := range []*Router{leader, follower, site} {
		awaitTool(r, "qdstat --queues", both)
		awaitTool(r, "qdstat --topics", `\n +news +broker `)
		for name, host := range map[string]string{"local": "E", "orders": leader.ID} {
			awaitTool(r, "qdmanage query --type queue name --indent -1", fmt.Sprintf(`\{"name": %q\}`, name))
			awaitTool(r, "qdmanage query --type queue name router --indent -1", fmt.Sprintf(`\{"name": %q, "router": %q\}`, name, host))
			awaitTool(r, "qdstat --queues --json", fmt.Sprintf(`(?s)"name": %q,.*"router": %q`, name, host))
			awaitTool(r, "qdstat --queues --csv", fmt.Sprintf(`(?m)^"%s",.*,"%s",`, name, host))
		}
	}
	awaitTool(follower, "qdstat --replication --json", `"id": "`+leader.ID+`"`)
	awaitTool(leader, "qdstat --topics", `\n +news +broker .* `+leader.ID+` *\n`)
	awaitTool(leader, "qdmanage query --type queue name --network --indent -1", `\{"name": "local", "router": "E"\}`)
	awaitTool(follower, "qdmanage query --type queue name --indent -1 -r "+leader.ID, `^\[\{"name": "orders"\}\]\n$`)
	awaitTool(follower, "qdmanage create --type queue --name invoices", `"durable": true`)
	awaitTool(follower, "qdmanage send invoices hello", `^$|sent`)
	awaitTool(site, "qdmanage browse --name invoices", `"body": "hello"`)
	site.Process.Kill()
	awaitTool(follower, "qdstat --queues", "The list lacks broker broker of router E, which is offline")
	awaitTool(follower, "qdstat --queues --json", `"notKnown": \[\s*"The list lacks broker broker of router E`)
}
