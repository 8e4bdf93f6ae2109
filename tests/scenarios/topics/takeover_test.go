package topics

import (
	"slices"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// QUEUE 7.12: a subscriber whose old connection is silent continues at once, at any router. Another user does not displace it.
func TestReconnectedSubscriberTakesOver(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host := Interior(t, "A", StoreSection(t), TopicSection("news"))
		access := Interior(t, "X").Join(host)
		atHost, atAccess := host.WithUsers("$default"), access.WithUsers("$default")
		Start(host, access)
		access.AwaitOnline(host)
		subscribe := func(port int, user string) *Receiver {
			return LoginAs(t, port, user, "billing").Session().Receiver("news", DurableSubscriber("invoices"))
		}
		old := subscribe(atAccess, "alice")
		host.Publish("news", "unsettled")
		old.Fetch("unsettled")
		subscribe(atHost, "bob").ExpectRefusalWith(amqp.ErrCondUnauthorizedAccess, "belongs to another user")
		updateAt(t, host, "subscription", "news/$sub/billing/invoices", Attributes{"user": ""})
		subscribe(atHost, "bob").ExpectRefusalWith(amqp.ErrCondResourceLocked, "active consumer")

		old.Conn.FallSilent()
		began := time.Now()
		current := subscribe(atHost, "alice")
		Accept(current.Fetch("unsettled"))
		if took := time.Since(began); took > time.Second {
			t.Errorf("the takeover took %v of simulated time", took)
		}
		time.Sleep(time.Minute)
		host.Publish("news", "later")
		current.ExpectOnly("later")
	})
}

func TestLinkThatWasTakenOverInAPartitionEnds(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, nil, TopicSection("news"))
		old := DialAs(t, access.Clients, "billing").Session().Receiver("news", DurableSubscriber("invoices"))
		old.ExpectAttached()
		heal := t.Network.Block(simnet.Between(host.ID, access.ID))
		host.Process.Kill()
		Start(host)
		time.Sleep(2 * time.Minute)
		DialAs(t, host.Clients, "billing").Session().Receiver("news", DurableSubscriber("invoices")).ExpectAttached()
		heal()
		old.ExpectDetach(amqp.ErrCondStolen)
	})
}

// A restricted edge router has users of its own, whatever their names.
func TestUserOfARestrictedEdgeRouterTakesNothingOver(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H", TopicSection("news"), Section("policy", Attributes{"enableVhostPolicy": "yes"}),
			RouterVhost("$default", `"sources": "*", "targets": "*"`),
			RouterVhost("sites", `"sources": "news, _$qd.*, E, $subscription", "targets": "_$qd.*", "managementScope": "none"`))
		site := Edge(t, "E")
		site.ConnectTo(hub.Listen(Attributes{"role": "edge", "policyVhost": "sites"}))
		atHub, atSite := hub.WithUsers("$default"), site.WithUsers("$default")
		Start(hub, site)
		site.AwaitOnline(hub)
		owner := LoginAs(t, atHub, "alice", "billing").Session().Receiver("news", DurableSubscriber("invoices"))
		owner.ExpectAttached()
		LoginAs(t, atSite, "alice", "billing").Session().Receiver("news", DurableSubscriber("invoices")).ExpectRefusal()
		hub.Publish("news", "private")
		owner.ExpectOnly("private")
	})
}

// The broker knows neither the user of a link route's client, nor where its link name ends and its client id starts.
func TestClientOfALinkRouteTakesNothingOver(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, StoreSection(t), TopicSection("news"), Section("linkRoute", Attributes{"prefix": "news", "direction": "out", "containerId": "broker"}))
		port := r.WithUsers("$default")
		Start(r)
		owner := LoginAs(t, port, "alice", "app").Session().Receiver("news", DurableSubscriber("invoices@eu"))
		owner.ExpectAttached()
		time.Sleep(time.Second)
		LoginAs(t, port, "bob", "eu|app").Session().Receiver("news", DurableSubscriber("invoices")).ExpectRefusalWith(amqp.ErrCondResourceLocked, "active consumer")
		r.Publish("news", "for alice")
		owner.ExpectOnly("for alice")
	})
}

func TestTakeoverRollsBackTheOpenTransactionOfTheEarlierLink(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, StoreSection(t), TopicSection("news"))
		Start(r)
		dead := DialAs(t, r.Clients, "app").Session()
		earlier := dead.Receiver("news", DurableSubscriber("s"))
		r.Publish("news", "1", "2")
		txn := dead.Controller().Declare()
		txn.Acknowledge(earlier.Fetch("1"))
		time.Sleep(time.Second)
		DialAs(t, r.Clients, "app").Session().Receiver("news", DurableSubscriber("s")).ExpectOnly("1", "2")
		txn.ExpectFailedCommit()
	})
}

func subscribeToNews(t *Simulation, r *Router, kind LinkOption, selector string) *Receiver {
	l := DialAs(t, r.Clients, "billing").Session().Receiver("news", kind, WithSelector(selector))
	l.ExpectAttached()
	return l
}

func TestResumingLinkDoesNotReplaceItsSuccessorsSubscription(t *testing.T) {
	t.Parallel()
	for name, kind := range map[string]LinkOption{"unshared": DurableSubscriber("s"), "shared": SharedSubscriber("s", true)} {
		Simulated(t, name, func(t *Simulation) {
			host := Interior(t, "A", StoreSection(t), TopicSection("news"))
			x := Interior(t, "X").Join(host)
			Start(host, x)
			x.AwaitOnline(host)
			earlier := subscribeToNews(t, x, kind, "1=1")
			heal := t.CutOff(x)
			time.Sleep(30 * time.Second)
			subscribeToNews(t, host, kind, "2=2").Suspend()
			host.Publish("news", "1", "2")
			heal()
			time.Sleep(time.Minute)
			earlier.ExpectDetach(amqp.ErrCondStolen)
			subscribeToNews(t, host, kind, "2=2").ExpectOnly("1", "2")
		})
	}
}

func TestResumingLinkReplacesAnOutdatedSubscription(t *testing.T) {
	t.Parallel()
	kind := DurableSubscriber("s")
	Simulated(t, "of a promoted site", func(t *Simulation) {
		p := StartSitePair(t, nil, nil)
		subscribeToNews(t, p.Hub, kind, "1=0").Suspend()
		time.Sleep(5 * time.Second)
		heal := t.CutOff(p.Second)
		time.Sleep(30 * time.Second)
		l := subscribeToNews(t, p.Hub, kind, "1=1")
		p.First.Process.Kill()
		heal()
		time.Sleep(10 * time.Second)
		p.Second.PromoteAll(true)
		time.Sleep(30 * time.Second)
		p.Hub.Publish("news", "m")
		l.ExpectOnly("m")
	})
	Simulated(t, "of a broker that joins", func(t *Simulation) {
		a := Interior(t, "A", StoreSection(t), TopicSection("news"))
		b := Interior(t, "B", StoreSection(t), TopicSection("news")).Join(a)
		heal := t.CutOff(b)
		Start(a, b)
		time.Sleep(time.Minute)
		subscribeToNews(t, a, kind, "1=0").Suspend()
		l := subscribeToNews(t, b, kind, "1=1")
		heal()
		time.Sleep(time.Minute)
		a.Publish("news", "m")
		l.ExpectOnly("m")
	})
}

func TestResumingLinkReplacesNothingAfterASwitchover(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, kind := Interior(t, "H"), DurableSubscriber("s")
		a, b, x := Interior(t, "A", ReplicatedSection("topic", "news")).Join(hub), Interior(t, "B").Join(hub), Interior(t, "X").Join(hub)
		third := Interior(t, "C", StoreSection(t), TopicSection("news")).Join(hub)
		FormSites(a, b)
		Start(hub, a, b, x)
		x.AwaitOnline(a, b)
		earlier := subscribeToNews(t, x, kind, "1=1")
		Start(third)
		time.Sleep(time.Minute)
		b.PromoteAll(false)
		time.Sleep(2 * time.Minute)
		heal := t.CutOff(x)
		time.Sleep(30 * time.Second)
		subscribeToNews(t, hub, kind, "2=2").Suspend()
		hub.Publish("news", "1", "2")
		heal()
		time.Sleep(time.Minute)
		earlier.ExpectDetach(amqp.ErrCondStolen)
		subscribeToNews(t, hub, kind, "2=2").ExpectOnly("1", "2")
	})
}

// QUEUE 10.5: a duplicate that an outage has admitted is closed, and the holder of the id keeps its subscriber.
func TestDuplicateIDLeavesTheSubscriptionToItsHolder(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(t *Simulation, host, x, y *Router) (end func()){
		"the broker restarts": func(_ *Simulation, host, _, _ *Router) func() {
			host.Process.Kill()
			return func() { Start(host) }
		},
		"the holder is cut off":    func(t *Simulation, _, x, _ *Router) func() { return t.CutOff(x) },
		"the duplicate is cut off": func(t *Simulation, _, _, y *Router) func() { return t.CutOff(y) },
	} {
		Simulated(t, name, func(t *Simulation) {
			host := Interior(t, "A", StoreSection(t), TopicSection("news"))
			x, y := Interior(t, "X").Join(host), Interior(t, "Y").Join(host)
			Start(host, x, y)
			x.AwaitOnline(host)
			y.AwaitOnline(host)
			holder := ClaimID(t, x.Clients, "billing").Session().Receiver("news", DurableSubscriber("s"))
			holder.ExpectAttached()
			host.Publish("news", "unsettled")
			unsettled := holder.Fetch("unsettled")

			end := fault(t, host, x, y)
			time.Sleep(30 * time.Second)
			duplicate := ClaimID(t, y.Clients, "billing").ExpectHolder()
			duplicate.Session().RequestReceiver("news", DurableSubscriber("s"))
			time.Sleep(time.Second)
			end()
			time.Sleep(time.Minute)
			duplicate.ExpectIDTaken()
			Accept(unsettled)
			host.Publish("news", "later")
			holder.ExpectOnly("later")
		})
	}
}

func TestHolderOfAnIDLearnsOfALastingTakeover(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, nil, TopicSection("news"))
		holder := ClaimID(t, access.Clients, "billing").Session().Receiver("news", DurableSubscriber("s"))
		holder.ExpectAttached()
		host.Publish("news", "unsettled")
		holder.Fetch("unsettled")
		later := DialAs(t, host.Clients, "billing").Session().Receiver("news", DurableSubscriber("s"))
		later.ExpectOnly("unsettled")
		holder.ExpectDetach(amqp.ErrCondStolen)
	})
}

func TestStolenLinkDoesNotUndoAnUnsubscribe(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, nil, TopicSection("news"))
		holder := ClaimID(t, access.Clients, "billing").Session().Receiver("news", DurableSubscriber("s"))
		holder.ExpectAttached()
		later := DialAs(t, host.Clients, "billing").Session().Receiver("news", DurableSubscriber("s"))
		time.Sleep(time.Second)
		later.Detach()
		holder.ExpectDetach(amqp.ErrCondStolen)
		if left := host.Agent(t).Subscriptions("news"); len(left) > 0 {
			t.Errorf("the subscription exists again: %v", left)
		}
	})
}

func TestDuplicateIDGetsNothingOfAnAttachedHolder(t *testing.T) {
	t.Parallel()
	for _, role := range []string{"normal", "broker"} {
		Simulated(t, role, func(t *Simulation) {
			host := Interior(t, "A", StoreSection(t), TopicSection("news"))
			port, y := host.Listen(Attributes{"role": role}), Interior(t, "Y").Join(host)
			Start(host, y)
			y.AwaitOnline(host)
			holder := ClaimID(t, port, "billing").Session().Receiver("news", DurableSubscriber("s"))
			host.Publish("news", "backlog")
			heal := t.CutOff(y)
			time.Sleep(30 * time.Second)
			duplicate := ClaimID(t, y.Clients, "billing").Session()
			time.AfterFunc(time.Second, heal)
			duplicate.RequestReceiver("news", DurableSubscriber("s"))
			duplicate.Conn.ExpectIDTaken()
			holder.ExpectOnly("backlog")
		})
	}
}

func TestOwnerOfAUniqueIDTakesOverBehindASilentEdgeRouter(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := startIDNetwork(t)
		ClaimID(t, n.e.Clients, "billing").Session().Receiver("news", DurableSubscriber("s")).ExpectAttached()
		defer t.Network.Block(simnet.Between("C", "E"))()
		n.a.Publish("news", "1")
		began := time.Now()
		ClaimID(t, n.b.Clients, "billing").Session().Receiver("news", DurableSubscriber("s")).Fetch("1")
		if took := time.Since(began); took > 13*time.Second {
			t.Errorf("the takeover took %v of simulated time", took)
		}
	})
}

func TestTakeoverFailsTheMessagesOfAnOpenTransaction(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, nil, Section("topic", Attributes{"name": "news", "maxDeliveryAttempts": 1, "deadLetterAddress": "q"}))
		frozen := DialAs(t, access.Clients, "app").Session()
		earlier := frozen.Receiver("news", DurableSubscriber("s"))
		host.Publish("news", "poison")
		frozen.Controller().Declare().Acknowledge(earlier.Fetch("poison"))
		time.Sleep(time.Second)
		DialAs(t, access.Clients, "app").Session().Receiver("news", DurableSubscriber("s")).ExpectAttached()
		host.Connect(t).Receiver("q").Fetch("poison")
	})
}

func TestTakeoverBehindASilentRouterFailsNoMessage(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, nil, Section("topic", Attributes{"name": "news", "maxDeliveryAttempts": 1}))
		lost := DialAs(t, access.Clients, "app").Session()
		earlier := lost.Receiver("news", DurableSubscriber("s"))
		host.Publish("news", "1")
		lost.Controller().Declare().Acknowledge(earlier.Fetch("1"))
		time.Sleep(time.Second)
		defer t.Network.Block(simnet.Between(host.ID, access.ID))()
		DialAs(t, host.Clients, "app").Session().Receiver("news", DurableSubscriber("s")).Fetch("1")
	})
}

func TestTakeoversAccumulateNoUnsettledDeliveries(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const round = 5001
		r := Standalone(t, TopicSection("news"))
		Start(r)
		holder := ClaimID(t, r.Clients, "app").Session().Receiver("news", DurableSubscriber("s"))
		for range 3 {
			holder.Grant(round)
			r.Publish("news", slices.Repeat([]string{"m"}, round)...)
			holder.Receive(round)
			later := DialAs(t, r.Clients, "app").Session().Receiver("news", DurableSubscriber("s"))
			later.AcceptAll()
			time.Sleep(3 * time.Second)
			later.Suspend()
		}
		holder.ExpectDetach(amqp.ErrCondResourceLimitExceeded)
	})
}

func TestDisplacedSubscriberLeavesItsMessagesToItsSuccessor(t *testing.T) {
	t.Parallel()
	plain := func(t *Simulation, port int) *Conn { return DialAs(t, port, "app") }
	unique := func(t *Simulation, port int) *Conn { return ClaimID(t, port, "app", CloseExisting) }
	for name, connect := range map[string][2]func(*Simulation, int) *Conn{
		"takeover": {plain, plain}, "takeover of a holder": {unique, plain}, "loss of the id": {unique, unique},
	} {
		for _, role := range []string{"normal", "broker"} {
			for outcome, state := range map[string]amqp.Raw{"accepted": amqp.StateAccepted, "failed": StateFailed} {
				Simulated(t, name+", "+role+", by default "+outcome, func(t *Simulation) {
					r := Standalone(t, Section("topic", Attributes{"name": "news", "maxDeliveryAttempts": 1}))
					port := r.Listen(Attributes{"role": role})
					Start(r)
					time.Sleep(time.Second)
					earlier := connect[0](t, port).Session().Receiver("news", DurableSubscriber("s"), func(a *amqp.Attach) { a.Source.DefaultOutcome = state })
					r.Publish("news", "unsettled")
					earlier.Fetch("unsettled")
					s := connect[1](t, port).Session()
					time.Sleep(5 * time.Second)
					later := s.Receiver("news", DurableSubscriber("s"))
					time.Sleep(time.Second)
					earlier.Conn.Socket.Close()
					time.Sleep(time.Minute)
					later.ExpectOnly("unsettled")
				})
			}
		}
	}
}
