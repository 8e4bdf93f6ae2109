package access

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// RT E40: a name that is not UTF-8 could not be stored.
func TestNamesMustBeUTF8(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const latin1 = "mail.m\xfcller"
		r := Standalone(t, StoreSection(t), Section("queueTemplate", Attributes{"prefix": "mail"}))
		direct := r.Listen(Attributes{"role": "broker"})
		Start(r)
		for _, port := range []int{r.Clients, direct} {
			s := Dial(t, port).Session()
			s.Sender(Named, latin1).ExpectRefusalWith(amqp.ErrCondInvalidField, "UTF-8")
			s.Receiver(latin1).ExpectRefusalWith(amqp.ErrCondInvalidField, "UTF-8")
			if o := s.Sender(Anonymous, latin1).Send(Durable("x")).Outcome(); !o.RejectedWith(amqp.ErrCondInvalidField) {
				t.Errorf("an anonymous message has the outcome %v", o)
			}
			s.Sender(Named, "mail.müller").Put(Durable("x"))
		}
		_, err := r.Agent(t).Call("CREATE", "queue", latin1, nil)
		t.ExpectError(err, "UTF-8")
		if queues := r.Query(t, "queue", "name"); len(queues) != 1 {
			t.Errorf("the queues are %v, want only mail.müller", queues)
		}
	})
}

// QUEUE 2.13: a template for all names leaves the routers their own.
func TestCatchAllTemplate(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"queue", "topic"} {
		Simulated(t, kind, func(t *Simulation) {
			home := Interior(t, "A", Section(kind+"Template", Attributes{"prefix": "*"}))
			other, site := Interior(t, "B").Join(home), Edge(t, "E").Join(home)
			Start(home, other, site)
			time.Sleep(10 * time.Second)
			for _, r := range []*Router{home, other, site} {
				s := r.Connect(t)
				s.Agent().Await("knownBroker", "A:broker", Attributes{"online": true})
				remote := &Agent{T: t, Requests: s.Sender(Named, "amqp:/_topo/0/B/$management"), Replies: s.DynamicReceiver()}
				remote.Replies.AcceptAll()
				remote.Await("knownBroker", "A:broker", Attributes{"online": true})

				in := s.Receiver("anything")
				x := s.Controller().Declare()
				x.Post(s.Sender(Named, "anything"), Text(r.ID))
				x.Commit()
				Accept(in.Fetch(r.ID))
				in.Detach()

				replies := s.DynamicReceiver()
				replies.AcceptAll()
				home.Connect(t).Sender(Named, replies.Address).Put(Text("reply"))
				replies.Expect("reply")
				dynamic := s.Sender(Named, "", func(a *amqp.Attach) { a.Target = &amqp.Target{Dynamic: true} })
				s.Receiver(dynamic.Answer.Target.Address.V).AcceptAll()
				dynamic.Put(Text("direct"))
				s.FindSubscription("none").ExpectRefusalWith(amqp.ErrCondNotFound, "no durable subscription")
			}
			if names := home.Query(t, kind, "name"); len(names) != 1 || names[0]["name"] != "anything" {
				t.Errorf("the template has created %v", names)
			}
		})
	}
}

// QUEUE 7.4: a receiver without a source looks at the embedded brokers first. A link route takes it only if policy lists $subscription.
func TestReceiverWithoutSourcePassesPolicy(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, VhostPolicy, Section("topic", Attributes{"name": "public"}),
			Section("linkRoute", Attributes{"prefix": "$subscription", "direction": "out", "containerId": "external"}))
		limited, trusted := r.Group("limited", "normal", `"sources": "public"`), r.Group("trusted", "normal", `"sources": "public, $subscription"`)
		Start(r)
		for _, port := range []int{limited, trusted} {
			s := Dial(t, port).Session()
			s.Receiver("public", DurableSubscriber("embedded")).Suspend()
			s.Unsubscribe("embedded")
		}
		// The route has no broker, so the condition shows whether it was tried.
		Dial(t, limited).Session().FindSubscription("invoices").ExpectRefusalWith(amqp.ErrCondNotFound, "no durable subscription")
		Dial(t, trusted).Session().FindSubscription("invoices").ExpectRefusalWith("qd:no-route-to-dest", "")
	})
}

// QUEUE 7.4: a template with the tenant's name as its prefix does not take the attach with which JMS unsubscribes.
func TestTenantWithTemplateUnsubscribes(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		home := Interior(t, "A", Section("topicTemplate", Attributes{"prefix": "acme"}))
		site := Edge(t, "E").Join(home)
		tenant := Attributes{"multiTenant": true, "policyVhost": "acme"}
		ports := []int{home.Listen(tenant), site.Listen(tenant)}
		Start(home, site)
		site.AwaitOnline(home)
		for _, port := range ports {
			s := Dial(t, port).Session()
			s.Receiver("news", DurableSubscriber("invoices")).Suspend()
			s.Unsubscribe("invoices")
			home.Agent(t).AwaitSubscriptions("acme/news", Attributes{"subscriptions": 0})
			s.FindSubscription("invoices").ExpectRefusalWith(amqp.ErrCondNotFound, "no durable subscription")
		}
	})
}

// QUEUE 7.4: an embedded broker that is offline keeps no client from an external one.
func TestReceiverWithoutSourceIsRoutedInAnOutage(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		home := Interior(t, "B", StoreSection(t), Section("topic", Attributes{"name": "news"}))
		r := Interior(t, "A", Section("linkRoute", Attributes{"prefix": "$subscription", "direction": "out", "containerId": "external"})).Join(home)
		Start(home, r)
		r.AwaitOnline(home)
		home.Process.Kill()
		r.AwaitOffline(home)
		r.Connect(t).FindSubscription("invoices").ExpectRefusalWith("qd:no-route-to-dest", "")
	})
}

// An address without a name must not become an anonymous link at the far end of a link route.
func TestAddressWithoutAName(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		home := Interior(t, "A", QueueSection("beta/orders"), Section("linkRoute", Attributes{"pattern": "#", "direction": "in", "containerId": "broker"}))
		site := Edge(t, "E").Join(home)
		tenant := Attributes{"multiTenant": true, "policyVhost": "acme"}
		ports := []int{home.Listen(tenant), site.Listen(tenant), site.Clients}
		Start(home, site)
		time.Sleep(5 * time.Second)
		for _, port := range ports {
			for _, address := range []string{"/", "..", "amqp://host/"} {
				Dial(t, port).Session().Sender(Named, address).ExpectRefusalWith("qd:no-route-to-dest", "")
			}
		}
	})
}

// A link route passes on the address of a dynamic terminus too.
func TestDynamicTerminusHidesNoAddress(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, VhostPolicy)
		port := r.Group("limited", "normal", `"sources": "public"`)
		Start(r)
		Dial(t, port).Session().Receiver("payroll", func(a *amqp.Attach) {
			a.Source.Dynamic = true
			a.Source.DynamicNodeProperties = amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("x-opt-qd.address"), Value: "public"}})
		}).ExpectRefusalWith(amqp.ErrCondUnauthorizedAccess, "policy")
	})
}

// MG 9: the agent of another router knows the requester's name and what policy withholds from it, however the request is sent.
func TestRequesterTravelsWithARequest(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const noAdmin = `"sources": "*", "targets": "*", "allowAdminStatusUpdate": false`
		far := Interior(t, "C")
		middle := Interior(t, "B").Join(far)
		near, site := Interior(t, "A", VhostPolicy).Join(middle), Edge(t, "E")
		staff := near.Group("staff", "normal", noAdmin)
		site.ConnectTo(near.Group("sites", "edge", noAdmin))
		Start(far, middle, near, site)
		time.Sleep(10 * time.Second)

		request := func(port int, kind SenderKind, transacted bool, properties amqp.Map) (status any) {
			s := Dial(t, port).Session()
			replies, l := s.DynamicReceiver(), s.Sender(kind, "amqp:/_topo/0/C/$management")
			m := &amqp.Message{Properties: &amqp.Properties{ReplyTo: amqp.Some(replies.Address), CorrelationID: "1"}, ApplicationProperties: properties, Body: amqp.Map{}}
			replies.AcceptAll()
			if transacted {
				x := s.Controller().Declare()
				x.Post(l, m)
				x.Commit()
			} else {
				l.Send(m)
			}
			status, _ = replies.Receive(1)[0].Message.ApplicationProperties.Get("statusCode")
			return status
		}
		create := func(name string) amqp.Map {
			return amqp.Map{{Key: "operation", Value: "CREATE"}, {Key: "type", Value: "org.apache.qpid.dispatch.queue"}, {Key: "name", Value: name}}
		}
		request(near.Clients, Named, false, create("first")) // transactions need a broker
		site.AwaitOnline(far)
		drain := amqp.Map{{Key: "operation", Value: "DRAIN"}, {Key: "type", Value: "org.apache.qpid.dispatch.router"}}
		for i, port := range []int{staff, site.Clients} {
			for _, kind := range SenderKinds {
				for _, transacted := range []bool{false, true} {
					name := fmt.Sprint("made-", i, kind, transacted)
					if status := request(port, kind, transacted, drain); !Matches(status, 403) {
						t.Fatalf("%s: DRAIN has the status %v, want 403", name, status)
					}
					if status := request(port, kind, transacted, create(name)); !Matches(status, 201) {
						t.Errorf("%s: CREATE has the status %v", name, status)
					}
					far.AwaitLog(name + " for user 'anonymous'")
				}
			}
		}
		if status := request(near.Clients, Named, false, drain); !Matches(status, 200) {
			t.Errorf("the operator's DRAIN has the status %v", status)
		}
	})
}

// QUEUE 8.6
func TestOnlyItsCreatorReceivesFromATemporaryNode(t *testing.T) {
	t.Parallel()
	for _, capability := range []amqp.Symbol{"temporary-queue", "temporary-topic"} {
		for _, place := range []string{"at the broker's router", "at an edge router", "at the broker's listener", "without a broker"} {
			Simulated(t, string(capability)+" "+place, func(t *Simulation) {
				home := Interior(t, "A")
				site := Edge(t, "E").Join(home)
				others := []int{home.Clients, site.Clients}
				if place != "without a broker" {
					home.Sections = append(home.Sections, Section("queueTemplate", Attributes{"prefix": "*"}))
					others = append(others, home.Listen(Attributes{"role": "broker"}))
				}
				Start(home, site)
				time.Sleep(10 * time.Second)
				port := home.Clients
				switch place {
				case "at an edge router":
					port = site.Clients
				case "at the broker's listener":
					port = others[2]
				}
				owner := DialAs(t, port, "app")
				name := owner.Session().Temporary(capability)
				replies := owner.Session().Receiver(name, WithCapability(capability))
				replies.ExpectAttached()
				replies.AcceptAll()
				time.Sleep(time.Second)
				for _, other := range others {
					s := DialAs(t, other, "app").Session()
					for _, written := range []string{name, "/" + name + "/"} {
						s.Receiver(written).ExpectRefusalWith(amqp.ErrCondNotFound, "only the connection that has created")
					}
					s.Sender(Named, name, WithCapability(capability)).Put(Text("reply"))
					replies.Expect("reply")
				}
			})
		}
	}
}

// QUEUE 8.6: a restricted edge router is not trusted to check its clients.
func TestRestrictedEdgeReceivesOnlyFromItsOwnTemporaryQueues(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, site := Interior(t, "H", VhostPolicy, QueueSection("work")), Edge(t, "E")
		port := hub.Group("sites", "edge", BothLists("s", "_$temp.*, _$qd.*, E"))
		site.ConnectTo(port)
		Start(hub, site)
		site.AwaitOnline(hub)
		s := site.Connect(t)
		own := s.Temporary("temporary-queue")
		replies := s.Receiver(own)
		hub.Publish(own, "before")
		Accept(replies.Fetch("before"))
		heal := t.CutOff(site)
		time.Sleep(20 * time.Second)
		heal()
		hub.Publish(own, "after")
		Accept(replies.Fetch("after"))

		for _, name := range []string{own, hub.Connect(t).Temporary("temporary-queue")} {
			peer, address := Dial(t, port).Session(), "$broker/H:broker/queue/"+strings.TrimPrefix(name, "amqp:/")
			peer.Sender(Named, address).ExpectAttached()
			peer.Receiver(address).ExpectRefusalWith(amqp.ErrCondNotFound, "only the connection that has created")
		}
	})
}

// QUEUE 8.6
func TestRestrictedClientSharesNoDynamicSource(t *testing.T) {
	t.Parallel()
	for _, role := range []string{"normal", "broker"} {
		Simulated(t, role, func(t *Simulation) {
			r := Standalone(t, VhostPolicy, QueueSection("work"))
			port := r.Group("apps", role, BothLists("s", "*"))
			Start(r)
			s := Dial(t, port).Session()
			name := s.DynamicReceiver().Address
			Dial(t, port).Session().Receiver(name).ExpectRefusalWith(amqp.ErrCondNotFound, "only the connection that has created")
			s.Receiver(name).ExpectAttached()
		})
	}
}

// QUEUE 7.10: a broker behind a link route reads the client id from the end of the link's name.
func TestClientIDsThroughALinkRoute(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, VhostPolicy, Section("topicTemplate", Attributes{"prefix": "news"}))
		port := r.Group("eve", "normal", `"sources": "*", "clientIds": "eve/*"`)
		Start(r)
		shared := func(name string, more ...amqp.Symbol) LinkOption {
			return func(a *amqp.Attach) {
				DurableSubscriber(name + "|")(a)
				a.Source.Capabilities = Symbols(append(more, "topic", "shared")...)
			}
		}
		DialAs(t, r.Clients, "alice").Session().Receiver("news", shared("inbox")).Suspend()
		s := DialAs(t, port, "eve/@alice").Session()
		s.Receiver("news", shared("inbox", "qd.waypoint")).ExpectRefusalWith(amqp.ErrCondUnauthorizedAccess, `subscription name "inbox"`)
		s.Receiver("news", shared("eve/inbox", "qd.waypoint")).ExpectAttached()
		s.Conn.Session().Receiver("news", shared("inbox")).ExpectAttached()
	})
}

// QUEUE 7.10
func TestClientIDsBelongToUsers(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const rights = `"sources": "*", "targets": "*", "clientIds": "shop, shop-*"`
		home, site := Interior(t, "A", VhostPolicy, Section("topic", Attributes{"name": "news"}), QueueSection("work")), Edge(t, "E")
		ports := []int{home.Group("shop", "normal", rights), home.Group("direct", "broker", rights), site.Clients}
		site.ConnectTo(home.Group("sites", "edge", rights))
		Start(home, site)
		site.AwaitOnline(home)
		bank := DialAs(t, home.Clients, "bank").Session()
		bank.Receiver("news", DurableSubscriber("audit")).Suspend()
		bank.Receiver("news", SharedSubscriber("workers", true)).Suspend()
		home.Publish("news", "kept")

		for i, port := range ports {
			s := DialAs(t, port, "bank").Session()
			s.Receiver("news", DurableSubscriber("audit"), WithSelector("n = 1")).ExpectRefusalWith(amqp.ErrCondUnauthorizedAccess, `client id "bank"`)
			s.Conn.Session().FindSubscription("audit").ExpectRefusalWith(amqp.ErrCondUnauthorizedAccess, `client id "bank"`)
			s.Receiver("news", Subscriber).ExpectAttached()
			s.Receiver("work").ExpectAttached()
			s.Conn.Close()

			s = DialAs(t, port, fmt.Sprint("shop-", i)).Session()
			s.Receiver("news", SharedSubscriber("workers", true)).ExpectRefusalWith(amqp.ErrCondUnauthorizedAccess, `subscription name "workers"`)
			s.Receiver("news", SharedSubscriber("shop-workers", true)).ExpectAttached()
			s.Receiver("news", DurableSubscriber("audit")).Suspend()
			s.Unsubscribe("audit")
			s.Conn.Close()
		}
		expectFailure(t, home, "clientIds of group")
		bank.Receiver("news", DurableSubscriber("audit")).ExpectOnly("kept")
		bank.Receiver("news", SharedSubscriber("workers", true)).ExpectOnly("kept")
	})
}

// The refusal names the subscription as the cause, since policy allows the topic.
func TestSubscriptionNameOnAForbiddenTopic(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, VhostPolicy, Section("topic", Attributes{"name": "orders"}), Section("topic", Attributes{"name": "payments"}))
		bank := r.Group("bank", "normal", `"sources": "payments"`)
		Start(r)
		r.Connect(t).Receiver("orders", SharedSubscriber("workers", true)).Suspend()
		Dial(t, bank).Session().Receiver("payments", SharedSubscriber("workers", true)).
			ExpectRefusalWith(amqp.ErrCondUnauthorizedAccess, `a subscription with the name "workers" exists`)
	})
}

// A queue that drains keeps its messages, so it must keep its owner too.
func TestDrainingQueueStaysInItsTenantsQuota(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Interior(t, "A", StoreSection(t))
		port := r.Listen(Attributes{"multiTenant": true, "policyVhost": "acme"})
		Start(r)
		s := Dial(t, port).Session()
		tenant := TenantsAgent(t, s)
		for name, requester := range map[string]*Agent{"by-tenant": tenant, "by-operator": r.Agent(t)} {
			tenant.Must("CREATE", "queue", "acme/"+name, nil)
			s.Sender(Named, name).Send(Durable("kept")).ExpectOutcome(amqp.CodeAccepted)
			requester.Must("DELETE", "queue", "acme/"+name, Attributes{"drain": true})
			ExpectChargedToAcme(t, r, "acme/"+name)
		}
	})
}

// A tenant that moves messages uses the target, whoever is charged for the source.
func TestDeadLettersOfMessagesThatATenantHasMovedAreItsOwn(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Interior(t, "A", QueueSection("acme/inbox"), Section("queueTemplate", Attributes{"prefix": "acme/dead"}),
			Section("queueTemplate", Attributes{"prefix": "acme/work", "deadLetterAddress": "acme/dead"}))
		port := r.Listen(Attributes{"multiTenant": true, "policyVhost": "acme"})
		Start(r)
		worker := r.Connect(t).Receiver("acme/work")
		worker.ExpectAttached()
		s := Dial(t, port).Session()
		s.Sender(Named, "inbox").Put(Text("job"))
		TenantsAgent(t, s).Must("MOVE", "queue", "acme/inbox", Attributes{"to": "acme/work"})
		worker.Fetch("job").Settle(amqp.AppendRejected(nil, nil))
		time.Sleep(time.Second)
		ExpectChargedToAcme(t, r, "acme/dead")
	})
}

// The name of the subscription's queue starts with "acme/".
func TestTenantDoesNotOwnTheSubscriptionsOfATopicWithItsBareName(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, StoreSection(t), TopicSection("acme"), TopicSection("acme/news"))
		acme := r.Listen(Attributes{"multiTenant": "yes", "policyVhost": "acme"})
		Start(r)
		manager := Dial(t, acme).Session().AgentAt("_local/$management")
		for topic, owned := range map[string]bool{"acme": false, "acme/news": true} {
			r.Archive(topic)
			r.Publish(topic, "m")
			name := r.Agent(t).Subscriptions(topic, "name")[0]["name"].(string)
			if _, err := manager.Call("PURGE", "queue", name, nil); (err == nil) != owned {
				t.Errorf("the tenant's purge of %q has the error %v, want success: %v", name, err, owned)
			}
		}
		r.ExpectArchived("acme", "m")
	})
}
