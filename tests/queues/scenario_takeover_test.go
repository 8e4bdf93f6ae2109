package queues

import (
	"slices"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/tests/internal/simnet"
)

// QUEUE 7.12: a subscriber whose old connection is silent continues at once, at any router. Another user does not displace it.
func TestReconnectedSubscriberTakesOver(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host := interior(t, "A", storeSection(t), topicSection("news"))
		access := interior(t, "X").join(host)
		atHost, atAccess := host.withUsers("$default"), access.withUsers("$default")
		start(host, access)
		access.awaitOnline(host)
		subscribe := func(port int, user string) *receiver {
			return loginAs(t, port, user, "billing").session().receiver("news", durableSubscriber("invoices"))
		}
		old := subscribe(atAccess, "alice")
		host.publish("news", "unsettled")
		old.fetch("unsettled")
		subscribe(atHost, "bob").expectRefusalWith(amqp.ErrCondResourceLocked, "active consumer")

		old.conn.fallSilent()
		began := time.Now()
		current := subscribe(atHost, "alice")
		accept(current.fetch("unsettled"))
		if took := time.Since(began); took > time.Second {
			t.Errorf("the takeover took %v of simulated time", took)
		}
		time.Sleep(time.Minute)
		host.publish("news", "later")
		current.expectOnly("later")
	})
}

func TestLinkThatWasTakenOverInAPartitionEnds(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, nil, topicSection("news"))
		old := dialAs(t, access.clients, "billing").session().receiver("news", durableSubscriber("invoices"))
		old.expectAttached()
		heal := t.network.Block(simnet.Between(host.id, access.id))
		host.process.Kill()
		start(host)
		time.Sleep(2 * time.Minute)
		dialAs(t, host.clients, "billing").session().receiver("news", durableSubscriber("invoices")).expectAttached()
		heal()
		old.expectDetach(amqp.ErrCondStolen)
	})
}

// A restricted edge router has users of its own, whatever their names.
func TestUserOfARestrictedEdgeRouterTakesNothingOver(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub := interior(t, "H", topicSection("news"), section("policy", attributes{"enableVhostPolicy": "yes"}),
			routerVhost("$default", `"sources": "*", "targets": "*"`),
			routerVhost("sites", `"sources": "news, _$qd.*, E, $subscription", "targets": "_$qd.*", "managementScope": "none"`))
		site := edge(t, "E")
		site.connectTo(hub.listen(attributes{"role": "edge", "policyVhost": "sites"}))
		atHub, atSite := hub.withUsers("$default"), site.withUsers("$default")
		start(hub, site)
		site.awaitOnline(hub)
		owner := loginAs(t, atHub, "alice", "billing").session().receiver("news", durableSubscriber("invoices"))
		owner.expectAttached()
		loginAs(t, atSite, "alice", "billing").session().receiver("news", durableSubscriber("invoices")).expectRefusal()
		hub.publish("news", "private")
		owner.expectOnly("private")
	})
}

// The broker knows neither the user of a link route's client, nor where its link name ends and its client id starts.
func TestClientOfALinkRouteTakesNothingOver(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, storeSection(t), topicSection("news"), section("linkRoute", attributes{"prefix": "news", "direction": "out", "containerId": "broker"}))
		port := r.withUsers("$default")
		start(r)
		owner := loginAs(t, port, "alice", "app").session().receiver("news", durableSubscriber("invoices@eu"))
		owner.expectAttached()
		time.Sleep(time.Second)
		loginAs(t, port, "bob", "eu|app").session().receiver("news", durableSubscriber("invoices")).expectRefusalWith(amqp.ErrCondResourceLocked, "active consumer")
		r.publish("news", "for alice")
		owner.expectOnly("for alice")
	})
}

func TestTakeoverRollsBackTheOpenTransactionOfTheEarlierLink(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, storeSection(t), topicSection("news"))
		start(r)
		dead := dialAs(t, r.clients, "app").session()
		earlier := dead.receiver("news", durableSubscriber("s"))
		r.publish("news", "1", "2")
		txn := dead.controller().declare()
		txn.acknowledge(earlier.fetch("1"))
		time.Sleep(time.Second)
		dialAs(t, r.clients, "app").session().receiver("news", durableSubscriber("s")).expectOnly("1", "2")
		txn.expectFailedCommit()
	})
}

func subscribeToNews(t *simulation, r *router, kind linkOption, selector string) *receiver {
	l := dialAs(t, r.clients, "billing").session().receiver("news", kind, withSelector(selector))
	l.expectAttached()
	return l
}

func TestResumingLinkDoesNotReplaceItsSuccessorsSubscription(t *testing.T) {
	t.Parallel()
	for name, kind := range map[string]linkOption{"unshared": durableSubscriber("s"), "shared": sharedSubscriber("s", true)} {
		simulated(t, name, func(t *simulation) {
			host := interior(t, "A", storeSection(t), topicSection("news"))
			x := interior(t, "X").join(host)
			start(host, x)
			x.awaitOnline(host)
			earlier := subscribeToNews(t, x, kind, "1=1")
			heal := t.cutOff(x)
			time.Sleep(30 * time.Second)
			subscribeToNews(t, host, kind, "2=2").suspend()
			host.publish("news", "1", "2")
			heal()
			time.Sleep(time.Minute)
			earlier.expectDetach(amqp.ErrCondStolen)
			subscribeToNews(t, host, kind, "2=2").expectOnly("1", "2")
		})
	}
}

func TestResumingLinkReplacesAnOutdatedSubscription(t *testing.T) {
	t.Parallel()
	kind := durableSubscriber("s")
	simulated(t, "of a promoted site", func(t *simulation) {
		p := startSitePair(t, nil, nil)
		subscribeToNews(t, p.hub, kind, "1=0").suspend()
		time.Sleep(5 * time.Second)
		heal := t.cutOff(p.second)
		time.Sleep(30 * time.Second)
		l := subscribeToNews(t, p.hub, kind, "1=1")
		p.first.process.Kill()
		heal()
		time.Sleep(10 * time.Second)
		p.second.promoteAll(true)
		time.Sleep(30 * time.Second)
		p.hub.publish("news", "m")
		l.expectOnly("m")
	})
	simulated(t, "of a broker that joins", func(t *simulation) {
		a := interior(t, "A", storeSection(t), topicSection("news"))
		b := interior(t, "B", storeSection(t), topicSection("news")).join(a)
		heal := t.cutOff(b)
		start(a, b)
		time.Sleep(time.Minute)
		subscribeToNews(t, a, kind, "1=0").suspend()
		l := subscribeToNews(t, b, kind, "1=1")
		heal()
		time.Sleep(time.Minute)
		a.publish("news", "m")
		l.expectOnly("m")
	})
}

func TestResumingLinkReplacesNothingAfterASwitchover(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, kind := interior(t, "H"), durableSubscriber("s")
		a, b, x := interior(t, "A", replicatedSection("topic", "news")).join(hub), interior(t, "B").join(hub), interior(t, "X").join(hub)
		third := interior(t, "C", storeSection(t), topicSection("news")).join(hub)
		formSites(a, b)
		start(hub, a, b, x)
		x.awaitOnline(a, b)
		earlier := subscribeToNews(t, x, kind, "1=1")
		start(third)
		time.Sleep(time.Minute)
		b.promoteAll(false)
		time.Sleep(2 * time.Minute)
		heal := t.cutOff(x)
		time.Sleep(30 * time.Second)
		subscribeToNews(t, hub, kind, "2=2").suspend()
		hub.publish("news", "1", "2")
		heal()
		time.Sleep(time.Minute)
		earlier.expectDetach(amqp.ErrCondStolen)
		subscribeToNews(t, hub, kind, "2=2").expectOnly("1", "2")
	})
}

// QUEUE 10.5: a duplicate that an outage has admitted is closed, and the holder of the id keeps its subscriber.
func TestDuplicateIDLeavesTheSubscriptionToItsHolder(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(t *simulation, host, x, y *router) (end func()){
		"the broker restarts": func(_ *simulation, host, _, _ *router) func() {
			host.process.Kill()
			return func() { start(host) }
		},
		"the holder is cut off":    func(t *simulation, _, x, _ *router) func() { return t.cutOff(x) },
		"the duplicate is cut off": func(t *simulation, _, _, y *router) func() { return t.cutOff(y) },
	} {
		simulated(t, name, func(t *simulation) {
			host := interior(t, "A", storeSection(t), topicSection("news"))
			x, y := interior(t, "X").join(host), interior(t, "Y").join(host)
			start(host, x, y)
			x.awaitOnline(host)
			y.awaitOnline(host)
			holder := claimID(t, x.clients, "billing").session().receiver("news", durableSubscriber("s"))
			holder.expectAttached()
			host.publish("news", "unsettled")
			unsettled := holder.fetch("unsettled")

			end := fault(t, host, x, y)
			time.Sleep(30 * time.Second)
			duplicate := claimID(t, y.clients, "billing").expectHolder()
			duplicate.session().requestReceiver("news", durableSubscriber("s"))
			time.Sleep(time.Second)
			end()
			time.Sleep(time.Minute)
			duplicate.expectIDTaken()
			accept(unsettled)
			host.publish("news", "later")
			holder.expectOnly("later")
		})
	}
}

func TestHolderOfAnIDLearnsOfALastingTakeover(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, nil, topicSection("news"))
		holder := claimID(t, access.clients, "billing").session().receiver("news", durableSubscriber("s"))
		holder.expectAttached()
		host.publish("news", "unsettled")
		holder.fetch("unsettled")
		later := dialAs(t, host.clients, "billing").session().receiver("news", durableSubscriber("s"))
		later.expectOnly("unsettled")
		holder.expectDetach(amqp.ErrCondStolen)
	})
}

func TestStolenLinkDoesNotUndoAnUnsubscribe(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, nil, topicSection("news"))
		holder := claimID(t, access.clients, "billing").session().receiver("news", durableSubscriber("s"))
		holder.expectAttached()
		later := dialAs(t, host.clients, "billing").session().receiver("news", durableSubscriber("s"))
		time.Sleep(time.Second)
		later.detach()
		holder.expectDetach(amqp.ErrCondStolen)
		if left := host.agent(t).subscriptions("news"); len(left) > 0 {
			t.Errorf("the subscription exists again: %v", left)
		}
	})
}

func TestDuplicateIDGetsNothingOfAnAttachedHolder(t *testing.T) {
	t.Parallel()
	for _, role := range []string{"normal", "broker"} {
		simulated(t, role, func(t *simulation) {
			host := interior(t, "A", storeSection(t), topicSection("news"))
			port, y := host.listen(attributes{"role": role}), interior(t, "Y").join(host)
			start(host, y)
			y.awaitOnline(host)
			holder := claimID(t, port, "billing").session().receiver("news", durableSubscriber("s"))
			host.publish("news", "backlog")
			heal := t.cutOff(y)
			time.Sleep(30 * time.Second)
			duplicate := claimID(t, y.clients, "billing").session()
			time.AfterFunc(time.Second, heal)
			duplicate.requestReceiver("news", durableSubscriber("s"))
			duplicate.conn.expectIDTaken()
			holder.expectOnly("backlog")
		})
	}
}

func TestOwnerOfAUniqueIDTakesOverBehindASilentEdgeRouter(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		n := startIDNetwork(t)
		claimID(t, n.e.clients, "billing").session().receiver("news", durableSubscriber("s")).expectAttached()
		defer t.network.Block(simnet.Between("C", "E"))()
		n.a.publish("news", "1")
		began := time.Now()
		claimID(t, n.b.clients, "billing").session().receiver("news", durableSubscriber("s")).fetch("1")
		if took := time.Since(began); took > 13*time.Second {
			t.Errorf("the takeover took %v of simulated time", took)
		}
	})
}

func TestTakeoverFailsTheMessagesOfAnOpenTransaction(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, nil, section("topic", attributes{"name": "news", "maxDeliveryAttempts": 1, "deadLetterAddress": "q"}))
		frozen := dialAs(t, access.clients, "app").session()
		earlier := frozen.receiver("news", durableSubscriber("s"))
		host.publish("news", "poison")
		frozen.controller().declare().acknowledge(earlier.fetch("poison"))
		time.Sleep(time.Second)
		dialAs(t, access.clients, "app").session().receiver("news", durableSubscriber("s")).expectAttached()
		host.connect(t).receiver("q").fetch("poison")
	})
}

func TestTakeoverBehindASilentRouterFailsNoMessage(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, nil, section("topic", attributes{"name": "news", "maxDeliveryAttempts": 1}))
		lost := dialAs(t, access.clients, "app").session()
		earlier := lost.receiver("news", durableSubscriber("s"))
		host.publish("news", "1")
		lost.controller().declare().acknowledge(earlier.fetch("1"))
		time.Sleep(time.Second)
		defer t.network.Block(simnet.Between(host.id, access.id))()
		dialAs(t, host.clients, "app").session().receiver("news", durableSubscriber("s")).fetch("1")
	})
}

func TestTakeoversAccumulateNoUnsettledDeliveries(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		const round = 5001
		r := standalone(t, topicSection("news"))
		start(r)
		holder := claimID(t, r.clients, "app").session().receiver("news", durableSubscriber("s"))
		for range 3 {
			holder.grant(round)
			r.publish("news", slices.Repeat([]string{"m"}, round)...)
			holder.receive(round)
			later := dialAs(t, r.clients, "app").session().receiver("news", durableSubscriber("s"))
			later.acceptAll()
			time.Sleep(3 * time.Second)
			later.suspend()
		}
		holder.expectDetach(amqp.ErrCondResourceLimitExceeded)
	})
}

func TestDisplacedSubscriberLeavesItsMessagesToItsSuccessor(t *testing.T) {
	t.Parallel()
	plain := func(t *simulation, port int) *conn { return dialAs(t, port, "app") }
	unique := func(t *simulation, port int) *conn { return claimID(t, port, "app", closeExisting) }
	for name, connect := range map[string][2]func(*simulation, int) *conn{
		"takeover": {plain, plain}, "takeover of a holder": {unique, plain}, "loss of the id": {unique, unique},
	} {
		for _, role := range []string{"normal", "broker"} {
			for outcome, state := range map[string]amqp.Raw{"accepted": amqp.StateAccepted, "failed": stateFailed} {
				simulated(t, name+", "+role+", by default "+outcome, func(t *simulation) {
					r := standalone(t, section("topic", attributes{"name": "news", "maxDeliveryAttempts": 1}))
					port := r.listen(attributes{"role": role})
					start(r)
					time.Sleep(time.Second)
					earlier := connect[0](t, port).session().receiver("news", durableSubscriber("s"), func(a *amqp.Attach) { a.Source.DefaultOutcome = state })
					r.publish("news", "unsettled")
					earlier.fetch("unsettled")
					s := connect[1](t, port).session()
					time.Sleep(5 * time.Second)
					later := s.receiver("news", durableSubscriber("s"))
					time.Sleep(time.Second)
					earlier.conn.socket.Close()
					time.Sleep(time.Minute)
					later.expectOnly("unsettled")
				})
			}
		}
	}
}
