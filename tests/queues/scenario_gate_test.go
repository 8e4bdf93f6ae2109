package queues

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
)

var vhostPolicy = section("policy", attributes{"enableVhostPolicy": "yes"}) + routerVhost("$default", bothLists("s", "*"))

// group adds a vhost with the given rights to a router that has vhostPolicy, and returns the port of a listener for it.
func (r *router) group(name, role, rights string) int {
	r.sections = append(r.sections, routerVhost(name, rights))
	return r.listen(attributes{"role": role, "policyVhost": name})
}

// expectRefusalWith checks the condition and a part of the description with which the peer has refused the link.
func (l *link) expectRefusalWith(condition amqp.Symbol, text string) {
	l.t.Helper()
	if e := l.expectRefusal(); e.Condition != condition || !strings.Contains(e.Description, text) {
		l.t.Errorf("%s for %q: refused with %v, want %s and %q", l.role, l.address, e, condition, text)
	}
}

// RT E40: a name that is not UTF-8 could not be stored.
func TestNamesMustBeUTF8(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		const latin1 = "mail.m\xfcller"
		r := standalone(t, storeSection(t), section("queueTemplate", attributes{"prefix": "mail"}))
		direct := r.listen(attributes{"role": "broker"})
		start(r)
		for _, port := range []int{r.clients, direct} {
			s := dial(t, port).session()
			s.sender(named, latin1).expectRefusalWith(amqp.ErrCondInvalidField, "UTF-8")
			s.receiver(latin1).expectRefusalWith(amqp.ErrCondInvalidField, "UTF-8")
			if o := s.sender(anonymous, latin1).send(durable("x")).outcome(); !o.rejectedWith(amqp.ErrCondInvalidField) {
				t.Errorf("an anonymous message has the outcome %v", o)
			}
			s.sender(named, "mail.müller").put(durable("x"))
		}
		_, err := r.agent(t).call("CREATE", "queue", latin1, nil)
		t.expectError(err, "UTF-8")
		if queues := r.query(t, "queue", "name"); len(queues) != 1 {
			t.Errorf("the queues are %v, want only mail.müller", queues)
		}
	})
}

// QUEUE 2.13: a template for all names leaves the routers their own.
func TestCatchAllTemplate(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"queue", "topic"} {
		simulated(t, kind, func(t *simulation) {
			home := interior(t, "A", section(kind+"Template", attributes{"prefix": "*"}))
			other, site := interior(t, "B").join(home), edge(t, "E").join(home)
			start(home, other, site)
			time.Sleep(10 * time.Second)
			for _, r := range []*router{home, other, site} {
				s := r.connect(t)
				s.agent().await("knownBroker", "A:broker", attributes{"online": true})
				remote := &agent{t: t, requests: s.sender(named, "amqp:/_topo/0/B/$management"), replies: s.dynamicReceiver()}
				remote.replies.acceptAll()
				remote.await("knownBroker", "A:broker", attributes{"online": true})

				in := s.receiver("anything")
				x := s.controller().declare()
				x.post(s.sender(named, "anything"), text(r.id))
				x.commit()
				accept(in.fetch(r.id))
				in.detach()

				replies := s.dynamicReceiver()
				replies.acceptAll()
				home.connect(t).sender(named, replies.address).put(text("reply"))
				replies.expect("reply")
				dynamic := s.sender(named, "", func(a *amqp.Attach) { a.Target = &amqp.Target{Dynamic: true} })
				s.receiver(dynamic.answer.Target.Address.V).acceptAll()
				dynamic.put(text("direct"))
				s.findSubscription("none").expectRefusalWith(amqp.ErrCondNotFound, "no durable subscription")
			}
			if names := home.query(t, kind, "name"); len(names) != 1 || names[0]["name"] != "anything" {
				t.Errorf("the template has created %v", names)
			}
		})
	}
}

// QUEUE 7.4: a receiver without a source looks at the embedded brokers first. A link route takes it only if policy lists $subscription.
func TestReceiverWithoutSourcePassesPolicy(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, vhostPolicy, section("topic", attributes{"name": "public"}),
			section("linkRoute", attributes{"prefix": "$subscription", "direction": "out", "containerId": "external"}))
		limited, trusted := r.group("limited", "normal", `"sources": "public"`), r.group("trusted", "normal", `"sources": "public, $subscription"`)
		start(r)
		for _, port := range []int{limited, trusted} {
			s := dial(t, port).session()
			s.receiver("public", durableSubscriber("embedded")).suspend()
			s.unsubscribe("embedded")
		}
		// The route has no broker, so the condition shows whether it was tried.
		dial(t, limited).session().findSubscription("invoices").expectRefusalWith(amqp.ErrCondNotFound, "no durable subscription")
		dial(t, trusted).session().findSubscription("invoices").expectRefusalWith("qd:no-route-to-dest", "")
	})
}

// QUEUE 7.4: a template with the tenant's name as its prefix does not take the attach with which JMS unsubscribes.
func TestTenantWithTemplateUnsubscribes(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		home := interior(t, "A", section("topicTemplate", attributes{"prefix": "acme"}))
		site := edge(t, "E").join(home)
		tenant := attributes{"multiTenant": true, "policyVhost": "acme"}
		ports := []int{home.listen(tenant), site.listen(tenant)}
		start(home, site)
		site.awaitOnline(home)
		for _, port := range ports {
			s := dial(t, port).session()
			s.receiver("news", durableSubscriber("invoices")).suspend()
			s.unsubscribe("invoices")
			home.agent(t).awaitSubscriptions("acme/news", attributes{"subscriptions": 0})
			s.findSubscription("invoices").expectRefusalWith(amqp.ErrCondNotFound, "no durable subscription")
		}
	})
}

// QUEUE 7.4: an embedded broker that is offline keeps no client from an external one.
func TestReceiverWithoutSourceIsRoutedInAnOutage(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		home := interior(t, "B", storeSection(t), section("topic", attributes{"name": "news"}))
		r := interior(t, "A", section("linkRoute", attributes{"prefix": "$subscription", "direction": "out", "containerId": "external"})).join(home)
		start(home, r)
		r.awaitOnline(home)
		home.process.Kill()
		r.awaitOffline(home)
		r.connect(t).findSubscription("invoices").expectRefusalWith("qd:no-route-to-dest", "")
	})
}

// An address without a name must not become an anonymous link at the far end of a link route.
func TestAddressWithoutAName(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		home := interior(t, "A", queueSection("beta/orders"), section("linkRoute", attributes{"pattern": "#", "direction": "in", "containerId": "broker"}))
		site := edge(t, "E").join(home)
		tenant := attributes{"multiTenant": true, "policyVhost": "acme"}
		ports := []int{home.listen(tenant), site.listen(tenant), site.clients}
		start(home, site)
		time.Sleep(5 * time.Second)
		for _, port := range ports {
			for _, address := range []string{"/", "..", "amqp://host/"} {
				dial(t, port).session().sender(named, address).expectRefusalWith("qd:no-route-to-dest", "")
			}
		}
	})
}

// A link route passes on the address of a dynamic terminus too.
func TestDynamicTerminusHidesNoAddress(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, vhostPolicy)
		port := r.group("limited", "normal", `"sources": "public"`)
		start(r)
		dial(t, port).session().receiver("payroll", func(a *amqp.Attach) {
			a.Source.Dynamic = true
			a.Source.DynamicNodeProperties = amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("x-opt-qd.address"), Value: "public"}})
		}).expectRefusalWith(amqp.ErrCondUnauthorizedAccess, "policy")
	})
}

// MG 9: the agent of another router knows the requester's name and what policy withholds from it, however the request is sent.
func TestRequesterTravelsWithARequest(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		const noAdmin = `"sources": "*", "targets": "*", "allowAdminStatusUpdate": false`
		far := interior(t, "C")
		middle := interior(t, "B").join(far)
		near, site := interior(t, "A", vhostPolicy).join(middle), edge(t, "E")
		staff := near.group("staff", "normal", noAdmin)
		site.connectTo(near.group("sites", "edge", noAdmin))
		start(far, middle, near, site)
		time.Sleep(10 * time.Second)

		request := func(port int, kind senderKind, transacted bool, properties amqp.Map) (status any) {
			s := dial(t, port).session()
			replies, l := s.dynamicReceiver(), s.sender(kind, "amqp:/_topo/0/C/$management")
			m := &amqp.Message{Properties: &amqp.Properties{ReplyTo: amqp.Some(replies.address), CorrelationID: "1"}, ApplicationProperties: properties, Body: amqp.Map{}}
			replies.acceptAll()
			if transacted {
				x := s.controller().declare()
				x.post(l, m)
				x.commit()
			} else {
				l.send(m)
			}
			status, _ = replies.receive(1)[0].message.ApplicationProperties.Get("statusCode")
			return status
		}
		create := func(name string) amqp.Map {
			return amqp.Map{{Key: "operation", Value: "CREATE"}, {Key: "type", Value: "org.apache.qpid.dispatch.queue"}, {Key: "name", Value: name}}
		}
		request(near.clients, named, false, create("first")) // transactions need a broker
		site.awaitOnline(far)
		drain := amqp.Map{{Key: "operation", Value: "DRAIN"}, {Key: "type", Value: "org.apache.qpid.dispatch.router"}}
		for i, port := range []int{staff, site.clients} {
			for _, kind := range senderKinds {
				for _, transacted := range []bool{false, true} {
					name := fmt.Sprint("made-", i, kind, transacted)
					if status := request(port, kind, transacted, drain); !matches(status, 403) {
						t.Fatalf("%s: DRAIN has the status %v, want 403", name, status)
					}
					if status := request(port, kind, transacted, create(name)); !matches(status, 201) {
						t.Errorf("%s: CREATE has the status %v", name, status)
					}
					far.awaitLog(name + " for user 'anonymous'")
				}
			}
		}
		if status := request(near.clients, named, false, drain); !matches(status, 200) {
			t.Errorf("the operator's DRAIN has the status %v", status)
		}
	})
}

// QUEUE 8.6
func TestOnlyItsCreatorReceivesFromATemporaryNode(t *testing.T) {
	t.Parallel()
	for _, capability := range []amqp.Symbol{"temporary-queue", "temporary-topic"} {
		for _, place := range []string{"at the broker's router", "at an edge router", "at the broker's listener", "without a broker"} {
			simulated(t, string(capability)+" "+place, func(t *simulation) {
				home := interior(t, "A")
				site := edge(t, "E").join(home)
				others := []int{home.clients, site.clients}
				if place != "without a broker" {
					home.sections = append(home.sections, section("queueTemplate", attributes{"prefix": "*"}))
					others = append(others, home.listen(attributes{"role": "broker"}))
				}
				start(home, site)
				time.Sleep(10 * time.Second)
				port := home.clients
				switch place {
				case "at an edge router":
					port = site.clients
				case "at the broker's listener":
					port = others[2]
				}
				owner := dialAs(t, port, "app")
				name := owner.session().temporary(capability)
				replies := owner.session().receiver(name, withCapability(capability))
				replies.expectAttached()
				replies.acceptAll()
				time.Sleep(time.Second)
				for _, other := range others {
					s := dialAs(t, other, "app").session()
					for _, written := range []string{name, "/" + name + "/"} {
						s.receiver(written).expectRefusalWith(amqp.ErrCondNotFound, "only the connection that has created")
					}
					s.sender(named, name, withCapability(capability)).put(text("reply"))
					replies.expect("reply")
				}
			})
		}
	}
}

// QUEUE 8.6: a restricted edge router is not trusted to check its clients.
func TestRestrictedEdgeReceivesOnlyFromItsOwnTemporaryQueues(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, site := interior(t, "H", vhostPolicy, queueSection("work")), edge(t, "E")
		port := hub.group("sites", "edge", bothLists("s", "_$temp.*, _$qd.*, E"))
		site.connectTo(port)
		start(hub, site)
		site.awaitOnline(hub)
		s := site.connect(t)
		own := s.temporary("temporary-queue")
		replies := s.receiver(own)
		hub.publish(own, "before")
		accept(replies.fetch("before"))
		heal := t.cutOff(site)
		time.Sleep(20 * time.Second)
		heal()
		hub.publish(own, "after")
		accept(replies.fetch("after"))

		for _, name := range []string{own, hub.connect(t).temporary("temporary-queue")} {
			peer, address := dial(t, port).session(), "$broker/H:broker/queue/"+strings.TrimPrefix(name, "amqp:/")
			peer.sender(named, address).expectAttached()
			peer.receiver(address).expectRefusalWith(amqp.ErrCondNotFound, "only the connection that has created")
		}
	})
}

// QUEUE 8.6
func TestRestrictedClientSharesNoDynamicSource(t *testing.T) {
	t.Parallel()
	for _, role := range []string{"normal", "broker"} {
		simulated(t, role, func(t *simulation) {
			r := standalone(t, vhostPolicy, queueSection("work"))
			port := r.group("apps", role, bothLists("s", "*"))
			start(r)
			s := dial(t, port).session()
			name := s.dynamicReceiver().address
			dial(t, port).session().receiver(name).expectRefusalWith(amqp.ErrCondNotFound, "only the connection that has created")
			s.receiver(name).expectAttached()
		})
	}
}

// QUEUE 7.10: a broker behind a link route reads the client id from the end of the link's name.
func TestClientIDsThroughALinkRoute(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, vhostPolicy, section("topicTemplate", attributes{"prefix": "news"}))
		port := r.group("eve", "normal", `"sources": "*", "clientIds": "eve/*"`)
		start(r)
		shared := func(name string, more ...amqp.Symbol) linkOption {
			return func(a *amqp.Attach) {
				durableSubscriber(name + "|")(a)
				a.Source.Capabilities = symbols(append(more, "topic", "shared")...)
			}
		}
		dialAs(t, r.clients, "alice").session().receiver("news", shared("inbox")).suspend()
		s := dialAs(t, port, "eve/@alice").session()
		s.receiver("news", shared("inbox", "qd.waypoint")).expectRefusalWith(amqp.ErrCondUnauthorizedAccess, `subscription name "inbox"`)
		s.receiver("news", shared("eve/inbox", "qd.waypoint")).expectAttached()
		s.conn.session().receiver("news", shared("inbox")).expectAttached()
	})
}

// QUEUE 7.10
func TestClientIDsBelongToUsers(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		const rights = `"sources": "*", "targets": "*", "clientIds": "shop, shop-*"`
		home, site := interior(t, "A", vhostPolicy, section("topic", attributes{"name": "news"}), queueSection("work")), edge(t, "E")
		ports := []int{home.group("shop", "normal", rights), home.group("direct", "broker", rights), site.clients}
		site.connectTo(home.group("sites", "edge", rights))
		start(home, site)
		site.awaitOnline(home)
		bank := dialAs(t, home.clients, "bank").session()
		bank.receiver("news", durableSubscriber("audit")).suspend()
		bank.receiver("news", sharedSubscriber("workers", true)).suspend()
		home.publish("news", "kept")

		for i, port := range ports {
			s := dialAs(t, port, "bank").session()
			s.receiver("news", durableSubscriber("audit"), withSelector("n = 1")).expectRefusalWith(amqp.ErrCondUnauthorizedAccess, `client id "bank"`)
			s.conn.session().findSubscription("audit").expectRefusalWith(amqp.ErrCondUnauthorizedAccess, `client id "bank"`)
			s.receiver("news", subscriber).expectAttached()
			s.receiver("work").expectAttached()
			s.conn.close()

			s = dialAs(t, port, fmt.Sprint("shop-", i)).session()
			s.receiver("news", sharedSubscriber("workers", true)).expectRefusalWith(amqp.ErrCondUnauthorizedAccess, `subscription name "workers"`)
			s.receiver("news", sharedSubscriber("shop-workers", true)).expectAttached()
			s.receiver("news", durableSubscriber("audit")).suspend()
			s.unsubscribe("audit")
			s.conn.close()
		}
		t.expectFailure(home, "clientIds of group")
		bank.receiver("news", durableSubscriber("audit")).expectOnly("kept")
		bank.receiver("news", sharedSubscriber("workers", true)).expectOnly("kept")
	})
}

// The refusal names the subscription as the cause, since policy allows the topic.
func TestSubscriptionNameOnAForbiddenTopic(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, vhostPolicy, section("topic", attributes{"name": "orders"}), section("topic", attributes{"name": "payments"}))
		bank := r.group("bank", "normal", `"sources": "payments"`)
		start(r)
		r.connect(t).receiver("orders", sharedSubscriber("workers", true)).suspend()
		dial(t, bank).session().receiver("payments", sharedSubscriber("workers", true)).
			expectRefusalWith(amqp.ErrCondUnauthorizedAccess, `a subscription with the name "workers" exists`)
	})
}

// A queue that drains keeps its messages, so it must keep its owner too.
func TestDrainingQueueStaysInItsTenantsQuota(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := interior(t, "A", storeSection(t))
		port := r.listen(attributes{"multiTenant": true, "policyVhost": "acme"})
		start(r)
		s := dial(t, port).session()
		tenant := tenantsAgent(t, s)
		for name, requester := range map[string]*agent{"by-tenant": tenant, "by-operator": r.agent(t)} {
			tenant.must("CREATE", "queue", "acme/"+name, nil)
			s.sender(named, name).send(durable("kept")).expectOutcome(amqp.CodeAccepted)
			requester.must("DELETE", "queue", "acme/"+name, attributes{"drain": true})
			expectChargedToAcme(t, r, "acme/"+name)
		}
	})
}

// A tenant that moves messages uses the target, whoever is charged for the source.
func TestDeadLettersOfMessagesThatATenantHasMovedAreItsOwn(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := interior(t, "A", queueSection("acme/inbox"), section("queueTemplate", attributes{"prefix": "acme/dead"}),
			section("queueTemplate", attributes{"prefix": "acme/work", "deadLetterAddress": "acme/dead"}))
		port := r.listen(attributes{"multiTenant": true, "policyVhost": "acme"})
		start(r)
		worker := r.connect(t).receiver("acme/work")
		worker.expectAttached()
		s := dial(t, port).session()
		s.sender(named, "inbox").put(text("job"))
		tenantsAgent(t, s).must("MOVE", "queue", "acme/inbox", attributes{"to": "acme/work"})
		worker.fetch("job").settle(amqp.AppendRejected(nil, nil))
		time.Sleep(time.Second)
		expectChargedToAcme(t, r, "acme/dead")
	})
}

func tenantsAgent(t *simulation, s *session) *agent {
	a := &agent{t: t, requests: s.sender(named, "_local/$management"), replies: s.dynamicReceiver()}
	a.replies.acceptAll()
	return a
}

func expectChargedToAcme(t *simulation, r *router, queue string) {
	t.Helper()
	row, err := r.agent(t).call("READ", "queue", queue, nil)
	if owner, _ := row.Get("chargedTo"); err != nil || owner != `the queues of "acme/"` {
		t.Errorf("the queue %s is charged to %v: %v", queue, owner, err)
	}
}

// The name of the subscription's queue starts with "acme/".
func TestTenantDoesNotOwnTheSubscriptionsOfATopicWithItsBareName(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, storeSection(t), topicSection("acme"), topicSection("acme/news"))
		acme := r.listen(attributes{"multiTenant": "yes", "policyVhost": "acme"})
		start(r)
		manager := dial(t, acme).session().agentAt("_local/$management")
		for topic, owned := range map[string]bool{"acme": false, "acme/news": true} {
			r.archive(topic)
			r.publish(topic, "m")
			name := r.agent(t).subscriptions(topic, "name")[0]["name"].(string)
			if _, err := manager.call("PURGE", "queue", name, nil); (err == nil) != owned {
				t.Errorf("the tenant's purge of %q has the error %v, want success: %v", name, err, owned)
			}
		}
		r.expectArchived("acme", "m")
	})
}
