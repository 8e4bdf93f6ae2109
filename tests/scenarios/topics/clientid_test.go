package topics

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// An idNetwork is the chain A, B, C with the edge router E at C. A has a topic.
type idNetwork struct {
	a, b, c, e *Router
	ports      map[string]int // one of each kind of listener
}

func startIDNetwork(t *Simulation) idNetwork {
	n := idNetwork{a: Interior(t, "A", StoreSection(t), TopicSection("news"))}
	n.b = Interior(t, "B").Join(n.a)
	n.c = Interior(t, "C", QueueSection("jobs")).Join(n.b)
	n.e = Edge(t, "E").Join(n.c)
	n.ports = map[string]int{
		"the topic's router": n.a.Clients, "its broker": n.a.Listen(Attributes{"role": "broker"}),
		"another router": n.c.Clients, "another broker": n.c.Listen(Attributes{"role": "broker"}), "an edge router": n.e.Clients,
	}
	Start(n.a, n.b, n.c, n.e)
	n.e.AwaitOnline(n.a)
	n.c.AwaitOnline(n.a)
	return n
}

// expectNoClaims checks that no link of a claim is left.
func expectNoClaims(t *Simulation, routers ...*Router) {
	t.Helper()
	time.Sleep(10 * time.Second)
	for _, r := range routers {
		for _, l := range r.Query(t, "router.link", "linkName") {
			if strings.HasPrefix(fmt.Sprint(l["linkName"]), "qdqueue.") {
				t.Errorf("router %s still has the link %v", r.ID, l)
			}
		}
	}
}

// QUEUE 10.2, 10.4: each rule holds between any two listeners of a network.
func TestClientIDBetweenListeners(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]func(t *Simulation, first, second int){
		"a live holder keeps its id": func(t *Simulation, first, second int) {
			holder := ClaimID(t, first, "billing").ExpectHolder()
			ClaimID(t, second, "billing").ExpectIDRefused()
			ClaimID(t, second, "billing", CloseExisting).ExpectIDRefused()
			holder.ExpectHolder().Close()
		},
		"a silent holder loses it": func(t *Simulation, first, second int) {
			holder := ClaimID(t, first, "billing").ExpectHolder()
			holder.FallSilent()
			successor := ClaimID(t, second, "billing").ExpectHolder()
			holder.ExpectIDTaken()
			successor.Close()
		},
		"a holder can ask to be replaced": func(t *Simulation, first, second int) {
			holder := ClaimID(t, first, "billing", CloseExisting).ExpectHolder()
			successor := ClaimID(t, second, "billing").ExpectHolder()
			holder.ExpectIDTaken()
			successor.Close()
		},
		"an id is free at once after a close or a cut": func(t *Simulation, first, second int) {
			began := time.Now()
			ClaimID(t, first, "billing").ExpectHolder().Close()
			ClaimID(t, second, "billing").ExpectHolder().Cut()
			ClaimID(t, first, "billing").ExpectHolder().Close()
			if took := time.Since(began); took > time.Second {
				t.Errorf("three connections took %v of simulated time", took)
			}
		},
	} {
		Simulated(t, name, func(t *Simulation) {
			n := startIDNetwork(t)
			for firstName, first := range n.ports {
				for secondName, second := range n.ports {
					t.Logf("first at %s, then at %s", firstName, secondName)
					test(t, first, second)
				}
			}
			expectNoClaims(t, n.a, n.b, n.c, n.e)
		})
	}
}

// QUEUE 10.3: duplicates do not wait for one challenge each.
func TestManyDuplicatesAreRefusedTogether(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := startIDNetwork(t)
		ClaimID(t, n.a.Clients, "billing").ExpectHolder()
		began := time.Now()
		var duplicates sync.WaitGroup
		for range 30 {
			duplicates.Go(func() { ClaimID(t, n.e.Clients, "billing").ExpectIDRefused() })
		}
		duplicates.Wait()
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("the refusals took %v of simulated time", took)
		}
	})
}

// QUEUE 10.1: ids are compared only between clients that ask, within a tenant, and in a network that has topics.
func TestClientIDIsNotAlwaysUnique(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, QueueSection("jobs"))
		off := r.Listen(Attributes{"uniqueClientIds": "no"})
		blue := r.Listen(Attributes{"multiTenant": "yes", "policyVhost": "blue"})
		green := r.Listen(Attributes{"multiTenant": "yes", "policyVhost": "green"})
		Start(r)
		expectPlain := func(c *Conn) {
			t.Helper()
			c.Session()
			if c.OffersUniqueID() || c.PeerOpen.IdleTimeout.V != 8000 {
				t.Errorf("the open offers %v with an idle timeout of %d ms, want those of 1.19", c.PeerOpen.OfferedCapabilities.Symbols(), c.PeerOpen.IdleTimeout.V)
			}
		}
		expectPlain(ClaimID(t, r.Clients, "billing"))
		expectPlain(ClaimID(t, r.Clients, "billing", EnforcementPolicy("any")))

		r.Sections = append(r.Sections, Section("topicTemplate", Attributes{"prefix": "news"}))
		r.Reload()
		holder := ClaimID(t, r.Clients, "billing").ExpectHolder()
		expectPlain(ClaimID(t, off, "billing"))
		expectPlain(DialAs(t, r.Clients, "billing"))
		ClaimID(t, blue, "billing").ExpectHolder()
		ClaimID(t, green, "billing").ExpectHolder()
		ClaimID(t, blue, "billing").ExpectIDRefused()
		holder.ExpectHolder()
	})
}

// QUEUE 10.1: a refusal names its cause, reaches the operator, and leaves the client's later frames without effect.
func TestClientIDRefusal(t *testing.T) {
	t.Parallel()
	for _, role := range []string{"normal", "broker"} {
		Simulated(t, role, func(t *Simulation) {
			r := Standalone(t, TopicSection("news"))
			port := r.Listen(Attributes{"role": role})
			Start(r)
			for _, policy := range []any{uint32(2), "close-existing", amqp.List{}} {
				c := ClaimID(t, port, "billing", EnforcementPolicy(policy))
				c.ExpectClosed(amqp.ErrCondInvalidField, "invalid-field", nil)
				t.ExpectError(c.PeerClose.Error, "sole-connection-enforcement-policy must be")
			}
			holder := ClaimID(t, port, "billing").ExpectHolder()

			socket, err := t.Dial(port)
			if err != nil {
				t.Fatal(err)
			}
			defer socket.Close()
			frames := amqp.HeaderAMQP[:]
			for _, p := range []amqp.Performative{
				&amqp.Open{ContainerID: "billing", DesiredCapabilities: Symbols(SoleConnection)}, &amqp.Begin{IncomingWindow: 1},
				&amqp.Attach{Name: "invoices", Role: amqp.RoleReceiver, Target: &amqp.Target{},
					Source: &amqp.Source{Address: amqp.Some("news"), Durable: amqp.Some[uint32](2), ExpiryPolicy: "never"}},
			} {
				frames = amqp.AppendFrame(frames, amqp.FrameAMQP, 0, p)
			}
			socket.Write(frames)
			io.Copy(io.Discard, socket)
			if made := r.Query(t, "subscription", "name"); len(made) > 0 {
				t.Errorf("a refused client has created %v", made)
			}

			holder.FallSilent()
			ClaimID(t, port, "billing").ExpectHolder()
			time.Sleep(time.Second) // a failure is recorded when its connection has ended
			failures := fmt.Sprint(r.Query(t, "router", "recentFailures"))
			for _, text := range []string{"connection refused", `"billing" is in use`, "connection failed", `"billing" was taken`} {
				if !strings.Contains(failures, text) {
					t.Errorf("the failures are %s, want %q among them", failures, text)
				}
			}
		})
	}
}

// QUEUE 10.5: an outage admits new clients and closes no unique one. Afterwards the older of two live connections stays.
func TestClientIDThroughOutages(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*Simulation, idNetwork) (end func()){
		"the registrar is killed": func(_ *Simulation, n idNetwork) func() {
			n.a.Process.Kill()
			return func() { Start(n.a) }
		},
		"the registrar is silent": func(t *Simulation, _ idNetwork) func() { return t.Network.Block(simnet.Between("A", "B")) },
		"a relay is cut off":      func(t *Simulation, n idNetwork) func() { return t.CutOff(n.b) },
	} {
		Simulated(t, name, func(t *Simulation) {
			n := startIDNetwork(t)
			unique, older := ClaimID(t, n.e.Clients, "unique").ExpectHolder(), ClaimID(t, n.e.Clients, "twice").ExpectHolder()
			end := fault(t, n)
			newer := ClaimID(t, n.b.Clients, "twice").ExpectHolder()
			ClaimID(t, n.e.Clients, "unique").ExpectIDRefused()
			time.Sleep(time.Minute)

			lost := ClaimID(t, n.e.Clients, "moved").ExpectHolder()
			lost.FallSilent()
			moved := ClaimID(t, n.b.Clients, "moved").ExpectHolder()
			end()
			time.Sleep(time.Minute)
			newer.ExpectIDTaken()
			for _, c := range []*Conn{unique, older, moved} {
				ClaimID(t, n.a.Clients, c.Container).ExpectIDRefused()
				c.ExpectHolder().Close()
			}
			expectNoClaims(t, n.a, n.b, n.c, n.e)
		})
	}
}

// QUEUE 10.5: ids stay unique through a cluster's failover, and a client that a drain moves gets in.
func TestClientIDThroughFailoverAndDrain(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c := NewCluster(t, []string{TopicSection("news")})
		x, y := Interior(t, "X").Join(c.Members...), Interior(t, "Y").Join(c.Members...)
		Start(c.Members...)
		Start(x, y)
		x.AwaitOnline(c.AwaitLeader())
		holder := ClaimID(t, x.Clients, "billing").ExpectHolder()
		leader := c.FailOver()
		x.AwaitOnline(leader)
		y.AwaitOnline(leader)
		ClaimID(t, y.Clients, "billing").ExpectIDRefused()
		holder.ExpectHolder()

		drained := make(chan struct{})
		go func() {
			defer close(drained)
			x.Process.(*SimProcess).Drain()
		}()
		holder.Wait(func() bool { return false })
		ClaimID(t, y.Clients, "billing").ExpectHolder()
		<-drained
	})
}

// QUEUE 10.3: a broker's first or last topic does not change the registrar, whose successor would not know the holder for a moment.
func TestClientIDWhileTopicsAreCreatedAndDeleted(t *testing.T) {
	t.Parallel()
	const latency = 50 * time.Millisecond
	Simulate(t, latency, func(t *Simulation) {
		a := Interior(t, "A", StoreSection(t), QueueSection("jobs"))
		b := Interior(t, "B", StoreSection(t), TopicSection("news")).Join(a)
		c := Interior(t, "C").Join(b)
		Start(a, b, c)
		a.AwaitOnline(b)
		c.AwaitOnline(a)
		c.AwaitOnline(b)
		holder, agent := ClaimID(t, c.Clients, "billing").ExpectHolder(), a.Agent(t)
		for _, rival := range []*Router{a, b} {
			for delay := time.Duration(0); delay <= 6*latency; delay += latency {
				for _, operation := range []string{"CREATE", "DELETE"} {
					var request sync.WaitGroup
					request.Go(func() { agent.Must(operation, "topic", "events", nil) })
					time.Sleep(delay)
					ClaimID(t, rival.Clients, "billing").ExpectIDRefused()
					request.Wait()
				}
			}
		}
		holder.ExpectHolder()
	})
}

// claimAs is ClaimID for a user.
func claimAs(t *Simulation, port int, user, id string, options ...func(*amqp.Open)) *Conn {
	t.Helper()
	return LoginAs(t, port, user, id, append(options, UniqueID)...)
}

// QUEUE 10.6: no user closes another's live connection, or occupies an id that its policy lacks.
func TestClientIDGuards(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H", TopicSection("news"), Section("policy", Attributes{"enableVhostPolicy": "yes"}),
			RouterVhost("$default", `"sources": "*", "targets": "*"`),
			RouterVhost("own", `"sources": "*", "targets": "*", "clientIds": "${user}"`),
			RouterVhost("sites", `"sources": "site/*, _$qd.*, E", "targets": "site/*, _$qd.*, $management", `+
				`"maxSenders": 10, "clientIds": "site-*"`))
		anyID, ownID := hub.WithUsers("$default"), hub.WithUsers("own")
		site := Edge(t, "E", Section("topic", Attributes{"name": "site/news"}))
		site.ConnectTo(hub.Listen(Attributes{"role": "edge", "policyVhost": "sites"}))
		atSite, otherTenant := site.WithUsers("$default"), site.Listen(Attributes{"multiTenant": "yes", "policyVhost": "$default"})
		tenantAtHub := hub.Listen(Attributes{"multiTenant": "yes", "policyVhost": "$default"})
		Start(hub, site)
		site.AwaitOnline(hub)

		holder := claimAs(t, anyID, "alice", "site-1", CloseExisting).ExpectHolder()
		claimAs(t, anyID, "bob", "site-1", CloseExisting).ExpectIDRefused()
		ClaimID(t, hub.Clients, "site-1", CloseExisting).ExpectIDRefused()
		claimAs(t, atSite, "alice", "site-1", CloseExisting).ExpectIDRefused() // the edge router vouches for that name
		holder.ExpectHolder()
		busy := claimAs(t, anyID, "alice", "site-busy").ExpectHolder()
		busy.FallSilent()
		claimAs(t, anyID, "bob", "site-busy").ExpectIDRefused()
		claimAs(t, atSite, "bob", "site-busy").ExpectIDRefused()
		claimAs(t, anyID, "alice", "site-busy").ExpectHolder()

		squatter := claimAs(t, ownID, "bob", "alice")
		if squatter.Session(); squatter.OffersUniqueID() {
			t.Error("bob was promised an id that is not among the clientIds")
		}
		claimAs(t, atSite, "bob", "alice").Session()
		claimAs(t, ownID, "alice", "alice").ExpectHolder()
		ClaimID(t, otherTenant, "site-2").Session()
		ClaimID(t, tenantAtHub, "site-2").ExpectHolder()

		for i := range 20 { // more than maxSenders
			ClaimID(t, site.Clients, fmt.Sprint("site-many-", i)).ExpectHolder()
		}
		ClaimID(t, hub.Clients, "site-many-19").ExpectIDRefused()
		hub.Connect(t).Receiver("site/jobs").Grant(1)
		site.Connect(t).Sender(Named, "site/jobs").AwaitCredit()
		time.Sleep(time.Minute)
		hub.Agent(t).Await("topic", "news", Attributes{"producerCount": 0})
		if stats := hub.Query(t, "router", "linksRefused", "linksBlocked")[0]; NonZero(stats, "linksRefused", "linksBlocked") {
			t.Errorf("the links of claims count as problems: %v", stats)
		}
	})
}

// QUEUE 10.4: a holder stays the older one when it answers a challenge through a relay that renews the time.
func TestRestrictedEdgeTakesNoIDFromALiveClientOfAnother(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, port := RestrictingHub(t, TopicSection("news"), RouterVhost("others", `"sources": "other/*, _$qd.*, X", "targets": "other/*, _$qd.*"`))
		home, other := Edge(t, "E"), Edge(t, "X")
		home.ConnectTo(port)
		other.ConnectTo(hub.Listen(Attributes{"role": "edge", "policyVhost": "others"}))
		atHome, atOther := home.WithUsers("$default"), other.WithUsers("$default")
		Start(hub, home, other)
		home.AwaitOnline(hub)
		other.AwaitOnline(hub)
		holder := claimAs(t, atHome, "alice", "billing").ExpectHolder()
		heal := t.CutOff(other)
		time.Sleep(30 * time.Second)
		rival := claimAs(t, atOther, "bob", "billing").ExpectHolder()
		heal()
		time.Sleep(time.Minute)
		rival.ExpectIDTaken()
		holder.ExpectHolder()
	})
}

func TestRestrictedEdgeOutlastsTheLinksOfAnotherClient(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, port := RestrictingHub(t, TopicSection("news"))
		hub.Settings = Attributes{"messageMemory": "64M"}
		Start(hub)
		client, site := hub.Connect(t), DialAs(t, port, "E").Session()
		attach := func(s *Session, count int) (last *Link) {
			for i := range count {
				a := &amqp.Attach{Name: fmt.Sprint(i, strings.Repeat("n", 15_000)), Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some("a")}}
				s.Conn.Do(func() { last = s.SendAttach("", a) })
				time.Sleep(3 * time.Millisecond)
			}
			return last
		}
		attach(client, 2900).ExpectAttached() // just below three quarters of the memory
		attach(site, 500)
		time.Sleep(time.Second)
		if closed := Locked(site.Conn, func() *amqp.Close { return site.Conn.PeerClose }); closed != nil {
			t.Errorf("the edge router was disconnected: %v", closed.Error)
		}
	})
}

func TestRestrictedEdgeCannotUseUpTheMemoryForLinks(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, port := RestrictingHub(t, TopicSection("news"))
		hub.Settings = Attributes{"messageMemory": "64M"}
		Start(hub)
		s := DialAs(t, port, "E").Session()
		var first *Link
		for i := 0; i < 9000 && Locked(s.Conn, func() bool { return s.Conn.PeerClose == nil }); i++ { // it never detaches the refused links
			claim := queuelink.IDClaim{ID: fmt.Sprint(i), Token: strings.Repeat("t", 15_000)}
			a := &amqp.Attach{
				Name: claim.ID, Role: amqp.RoleSender, Source: &amqp.Source{}, Target: &amqp.Target{}, InitialDeliveryCount: amqp.Some[uint32](0),
				DesiredCapabilities: Symbols(queuelink.ClientIDs), Properties: claim.Properties(queuelink.NewHost("H", "broker")),
			}
			s.Conn.Do(func() { first = cmp.Or(first, s.SendAttach("", a)) })
			if time.Sleep(3 * time.Millisecond); i == 0 {
				first.Await("the detach", func() bool { return first.PeerDetach != nil })
				t.ExpectError(first.ExpectRefusal(), "no valid claim")
			}
		}
		s.Conn.Await("the close", func() bool { return s.Conn.PeerClose != nil })
		hub.Publish("news", "m")
	})
}

// QUEUE 10.6: the claims of a restricted edge router are limited.
func TestClientIDsOfRestrictedEdgeAreLimited(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const limit = 10_000
		hub, port := RestrictingHub(t, TopicSection("news"))
		Start(hub)
		s := DialAs(t, port, "E").Session()
		var links []*Link
		for i := range limit + 1 {
			claim := queuelink.IDClaim{ID: fmt.Sprint(i), Token: fmt.Sprint(i)}
			a := &amqp.Attach{
				Name: claim.ID, Role: amqp.RoleSender, Source: &amqp.Source{}, Target: &amqp.Target{}, InitialDeliveryCount: amqp.Some[uint32](0),
				DesiredCapabilities: Symbols(queuelink.ClientIDs), Properties: claim.Properties(queuelink.NewHost("H", "broker")),
			}
			s.Conn.Do(func() { links = append(links, s.SendAttach("", a)) })
		}
		links[limit].Await("the detach", func() bool { return links[limit].PeerDetach != nil })
		t.ExpectError(links[limit].ExpectRefusal(), "may hold 10000 client ids")
		links[limit-1].ExpectAttached()
	})
}
