package queues

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/tests/internal/simnet"
)

func newsTopic() string { return section("topic", attributes{"name": "news"}) }

// An idNetwork is the chain A, B, C with the edge router E at C. A has a topic.
type idNetwork struct {
	a, b, c, e *router
	ports      map[string]int // one of each kind of listener
}

func startIDNetwork(t *simulation) idNetwork {
	n := idNetwork{a: interior(t, "A", storeSection(t), newsTopic())}
	n.b = interior(t, "B").join(n.a)
	n.c = interior(t, "C", queueSection("jobs")).join(n.b)
	n.e = edge(t, "E").join(n.c)
	n.ports = map[string]int{
		"the topic's router": n.a.clients, "its broker": n.a.listen(attributes{"role": "broker"}),
		"another router": n.c.clients, "another broker": n.c.listen(attributes{"role": "broker"}), "an edge router": n.e.clients,
	}
	start(n.a, n.b, n.c, n.e)
	n.e.awaitOnline(n.a)
	n.c.awaitOnline(n.a)
	return n
}

// expectNoClaims checks that no link of a claim is left.
func expectNoClaims(t *simulation, routers ...*router) {
	t.Helper()
	time.Sleep(10 * time.Second)
	for _, r := range routers {
		for _, l := range r.query(t, "router.link", "linkName") {
			if strings.HasPrefix(fmt.Sprint(l["linkName"]), "qdqueue.") {
				t.Errorf("router %s still has the link %v", r.id, l)
			}
		}
	}
}

// QUEUE 10.2, 10.4: each rule holds between any two listeners of a network.
func TestClientIDBetweenListeners(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]func(t *simulation, first, second int){
		"a live holder keeps its id": func(t *simulation, first, second int) {
			holder := claimID(t, first, "billing").expectHolder()
			claimID(t, second, "billing").expectIDRefused()
			claimID(t, second, "billing", closeExisting).expectIDRefused()
			holder.expectHolder().close()
		},
		"a silent holder loses it": func(t *simulation, first, second int) {
			holder := claimID(t, first, "billing").expectHolder()
			holder.fallSilent()
			successor := claimID(t, second, "billing").expectHolder()
			holder.expectIDTaken()
			successor.close()
		},
		"a holder can ask to be replaced": func(t *simulation, first, second int) {
			holder := claimID(t, first, "billing", closeExisting).expectHolder()
			successor := claimID(t, second, "billing").expectHolder()
			holder.expectIDTaken()
			successor.close()
		},
		"an id is free at once after a close or a cut": func(t *simulation, first, second int) {
			began := time.Now()
			claimID(t, first, "billing").expectHolder().close()
			claimID(t, second, "billing").expectHolder().cut()
			claimID(t, first, "billing").expectHolder().close()
			if took := time.Since(began); took > time.Second {
				t.Errorf("three connections took %v of simulated time", took)
			}
		},
	} {
		simulated(t, name, func(t *simulation) {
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
	simulate(t, time.Millisecond, func(t *simulation) {
		n := startIDNetwork(t)
		claimID(t, n.a.clients, "billing").expectHolder()
		began := time.Now()
		var duplicates sync.WaitGroup
		for range 30 {
			duplicates.Go(func() { claimID(t, n.e.clients, "billing").expectIDRefused() })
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
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, queueSection("jobs"))
		off := r.listen(attributes{"uniqueClientIds": "no"})
		blue := r.listen(attributes{"multiTenant": "yes", "policyVhost": "blue"})
		green := r.listen(attributes{"multiTenant": "yes", "policyVhost": "green"})
		start(r)
		expectPlain := func(c *conn) {
			t.Helper()
			c.session()
			if c.offersUniqueID() || c.peerOpen.IdleTimeout.V != 8000 {
				t.Errorf("the open offers %v with an idle timeout of %d ms, want those of 1.19", c.peerOpen.OfferedCapabilities.Symbols(), c.peerOpen.IdleTimeout.V)
			}
		}
		expectPlain(claimID(t, r.clients, "billing"))
		expectPlain(claimID(t, r.clients, "billing", enforcementPolicy("any")))

		r.sections = append(r.sections, section("topicTemplate", attributes{"prefix": "news"}))
		r.reload()
		holder := claimID(t, r.clients, "billing").expectHolder()
		expectPlain(claimID(t, off, "billing"))
		expectPlain(dialAs(t, r.clients, "billing"))
		claimID(t, blue, "billing").expectHolder()
		claimID(t, green, "billing").expectHolder()
		claimID(t, blue, "billing").expectIDRefused()
		holder.expectHolder()
	})
}

// QUEUE 10.1: a refusal names its cause, reaches the operator, and leaves the client's later frames without effect.
func TestClientIDRefusal(t *testing.T) {
	t.Parallel()
	for _, role := range []string{"normal", "broker"} {
		simulated(t, role, func(t *simulation) {
			r := standalone(t, newsTopic())
			port := r.listen(attributes{"role": role})
			start(r)
			for _, policy := range []any{uint32(2), "close-existing", amqp.List{}} {
				c := claimID(t, port, "billing", enforcementPolicy(policy))
				c.expectClosed(amqp.ErrCondInvalidField, "invalid-field", nil)
				t.expectError(c.peerClose.Error, "sole-connection-enforcement-policy must be")
			}
			holder := claimID(t, port, "billing").expectHolder()

			socket, err := t.dial(port)
			if err != nil {
				t.Fatal(err)
			}
			defer socket.Close()
			frames := amqp.HeaderAMQP[:]
			for _, p := range []amqp.Performative{
				&amqp.Open{ContainerID: "billing", DesiredCapabilities: symbols(soleConnection)}, &amqp.Begin{IncomingWindow: 1},
				&amqp.Attach{Name: "invoices", Role: amqp.RoleReceiver, Target: &amqp.Target{},
					Source: &amqp.Source{Address: amqp.Some("news"), Durable: amqp.Some[uint32](2), ExpiryPolicy: "never"}},
			} {
				frames = amqp.AppendFrame(frames, amqp.FrameAMQP, 0, p)
			}
			socket.Write(frames)
			io.Copy(io.Discard, socket)
			if made := r.query(t, "subscription", "name"); len(made) > 0 {
				t.Errorf("a refused client has created %v", made)
			}

			holder.fallSilent()
			claimID(t, port, "billing").expectHolder()
			time.Sleep(time.Second) // a failure is recorded when its connection has ended
			failures := fmt.Sprint(r.query(t, "router", "recentFailures"))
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
	for name, fault := range map[string]func(*simulation, idNetwork) (end func()){
		"the registrar is killed": func(_ *simulation, n idNetwork) func() {
			n.a.process.Kill()
			return func() { start(n.a) }
		},
		"the registrar is silent": func(t *simulation, _ idNetwork) func() { return t.network.Block(simnet.Between("A", "B")) },
		"a relay is cut off":      func(t *simulation, n idNetwork) func() { return t.cutOff(n.b) },
	} {
		simulated(t, name, func(t *simulation) {
			n := startIDNetwork(t)
			unique, older := claimID(t, n.e.clients, "unique").expectHolder(), claimID(t, n.e.clients, "twice").expectHolder()
			end := fault(t, n)
			newer := claimID(t, n.b.clients, "twice").expectHolder()
			claimID(t, n.e.clients, "unique").expectIDRefused()
			time.Sleep(time.Minute)

			lost := claimID(t, n.e.clients, "moved").expectHolder()
			lost.fallSilent()
			moved := claimID(t, n.b.clients, "moved").expectHolder()
			end()
			time.Sleep(time.Minute)
			newer.expectIDTaken()
			for _, c := range []*conn{unique, older, moved} {
				claimID(t, n.a.clients, c.container).expectIDRefused()
				c.expectHolder().close()
			}
			expectNoClaims(t, n.a, n.b, n.c, n.e)
		})
	}
}

// QUEUE 10.5: ids stay unique through a cluster's failover, and a client that a drain moves gets in.
func TestClientIDThroughFailoverAndDrain(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		c := newCluster(t, []string{newsTopic()})
		x, y := interior(t, "X").join(c.members...), interior(t, "Y").join(c.members...)
		start(c.members...)
		start(x, y)
		x.awaitOnline(c.awaitLeader())
		holder := claimID(t, x.clients, "billing").expectHolder()
		leader := c.failOver()
		x.awaitOnline(leader)
		y.awaitOnline(leader)
		claimID(t, y.clients, "billing").expectIDRefused()
		holder.expectHolder()

		drained := make(chan struct{})
		go func() {
			defer close(drained)
			x.process.(*simProcess).drain()
		}()
		holder.wait(func() bool { return false })
		claimID(t, y.clients, "billing").expectHolder()
		<-drained
	})
}

// claimAs is claimID for a user.
func claimAs(t *simulation, port int, user, id string, options ...func(*amqp.Open)) *conn {
	t.Helper()
	return loginAs(t, port, user, id, append(options, uniqueID)...)
}

// loginAs is dialAs for a user, whose password is its name.
func loginAs(t *simulation, port int, user, id string, options ...func(*amqp.Open)) *conn {
	t.Helper()
	return loginWith(t, port, user, user, id, options...)
}

// loginWith is loginAs with any password or token.
func loginWith(t *simulation, port int, user, password, id string, options ...func(*amqp.Open)) *conn {
	t.Helper()
	socket, err := t.dial(port)
	if err != nil {
		t.Fatal(err)
	}
	login := &amqp.SASLInit{Mechanism: "PLAIN", InitialResponse: amqp.Some([]byte("\x00" + user + "\x00" + password))}
	socket.Write(amqp.AppendFrame(amqp.HeaderSASL[:], amqp.FrameSASL, 0, login))
	io.CopyN(io.Discard, socket, int64(len(amqp.HeaderSASL)))
	for range 2 { // the mechanisms and the outcome
		var start [amqp.FrameHeaderSize]byte
		io.ReadFull(socket, start[:])
		header, _, _ := amqp.ParseFrameHeader(start[:], maxFrameSize)
		io.CopyN(io.Discard, socket, int64(header.Size)-amqp.FrameHeaderSize)
	}
	return openConn(t, socket, id, options...)
}

// withUsers adds a listener for alice and bob, and returns its port.
func (r *router) withUsers(vhost string) int {
	path := filepath.Join(r.t.TempDir(), "users")
	if err := os.WriteFile(path, []byte("alice:alice\nbob:bob\n"), 0o600); err != nil {
		r.t.Fatal(err)
	}
	r.settings = attributes{"usersFile": path}
	return r.listen(attributes{"authenticatePeer": "yes", "saslMechanisms": "PLAIN", "policyVhost": vhost})
}

// QUEUE 10.6: no user closes another's live connection, or occupies an id that its policy lacks.
func TestClientIDGuards(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub := interior(t, "H", newsTopic(), section("policy", attributes{"enableVhostPolicy": "yes"}),
			routerVhost("$default", `"sources": "*", "targets": "*"`),
			routerVhost("own", `"sources": "*", "targets": "*", "clientIds": "${user}"`),
			routerVhost("sites", `"sources": "site/*, _$qd.*, E", "targets": "site/*, _$qd.*, $management", `+
				`"maxSenders": 10, "clientIds": "site-*"`))
		anyID, ownID := hub.withUsers("$default"), hub.withUsers("own")
		site := edge(t, "E", section("topic", attributes{"name": "site/news"}))
		site.connectTo(hub.listen(attributes{"role": "edge", "policyVhost": "sites"}))
		atSite, otherTenant := site.withUsers("$default"), site.listen(attributes{"multiTenant": "yes", "policyVhost": "$default"})
		tenantAtHub := hub.listen(attributes{"multiTenant": "yes", "policyVhost": "$default"})
		start(hub, site)
		site.awaitOnline(hub)

		holder := claimAs(t, anyID, "alice", "site-1", closeExisting).expectHolder()
		claimAs(t, anyID, "bob", "site-1", closeExisting).expectIDRefused()
		claimID(t, hub.clients, "site-1", closeExisting).expectIDRefused()
		claimAs(t, atSite, "alice", "site-1", closeExisting).expectIDRefused() // the edge router vouches for that name
		holder.expectHolder()
		busy := claimAs(t, anyID, "alice", "site-busy").expectHolder()
		busy.fallSilent()
		claimAs(t, anyID, "bob", "site-busy").expectIDRefused()
		claimAs(t, atSite, "bob", "site-busy").expectIDRefused()
		claimAs(t, anyID, "alice", "site-busy").expectHolder()

		squatter := claimAs(t, ownID, "bob", "alice")
		if squatter.session(); squatter.offersUniqueID() {
			t.Error("bob was promised an id that is not among the clientIds")
		}
		claimAs(t, atSite, "bob", "alice").session()
		claimAs(t, ownID, "alice", "alice").expectHolder()
		claimID(t, otherTenant, "site-2").session()
		claimID(t, tenantAtHub, "site-2").expectHolder()

		for i := range 20 { // more than maxSenders
			claimID(t, site.clients, fmt.Sprint("site-many-", i)).expectHolder()
		}
		claimID(t, hub.clients, "site-many-19").expectIDRefused()
		hub.connect(t).receiver("site/jobs").grant(1)
		site.connect(t).sender(named, "site/jobs").awaitCredit()
		time.Sleep(time.Minute)
		hub.agent(t).await("topic", "news", attributes{"producerCount": 0})
		if stats := hub.query(t, "router", "linksRefused", "linksBlocked")[0]; nonZero(stats, "linksRefused", "linksBlocked") {
			t.Errorf("the links of claims count as problems: %v", stats)
		}
	})
}

// QUEUE 10.4: a holder stays the older one when it answers a challenge through a relay that renews the time.
func TestRestrictedEdgeTakesNoIDFromALiveClientOfAnother(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, port := restrictingHub(t, newsTopic(), routerVhost("others", `"sources": "other/*, _$qd.*, X", "targets": "other/*, _$qd.*"`))
		home, other := edge(t, "E"), edge(t, "X")
		home.connectTo(port)
		other.connectTo(hub.listen(attributes{"role": "edge", "policyVhost": "others"}))
		atHome, atOther := home.withUsers("$default"), other.withUsers("$default")
		start(hub, home, other)
		home.awaitOnline(hub)
		other.awaitOnline(hub)
		holder := claimAs(t, atHome, "alice", "billing").expectHolder()
		heal := t.cutOff(other)
		time.Sleep(30 * time.Second)
		rival := claimAs(t, atOther, "bob", "billing").expectHolder()
		heal()
		time.Sleep(time.Minute)
		rival.expectIDTaken()
		holder.expectHolder()
	})
}

func TestRestrictedEdgeOutlastsTheLinksOfAnotherClient(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, port := restrictingHub(t, newsTopic())
		hub.settings = attributes{"messageMemory": "64M"}
		start(hub)
		client, site := hub.connect(t), dialAs(t, port, "E").session()
		attach := func(s *session, count int) (last *link) {
			for i := range count {
				a := &amqp.Attach{Name: fmt.Sprint(i, strings.Repeat("n", 15_000)), Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some("a")}}
				s.conn.do(func() { last = s.sendAttach("", a) })
				time.Sleep(3 * time.Millisecond)
			}
			return last
		}
		attach(client, 2900).expectAttached() // just below three quarters of the memory
		attach(site, 500)
		time.Sleep(time.Second)
		if closed := locked(site.conn, func() *amqp.Close { return site.conn.peerClose }); closed != nil {
			t.Errorf("the edge router was disconnected: %v", closed.Error)
		}
	})
}

func TestRestrictedEdgeCannotUseUpTheMemoryForLinks(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, port := restrictingHub(t, newsTopic())
		hub.settings = attributes{"messageMemory": "64M"}
		start(hub)
		s := dialAs(t, port, "E").session()
		var first *link
		for i := 0; i < 9000 && locked(s.conn, func() bool { return s.conn.peerClose == nil }); i++ { // it never detaches the refused links
			claim := queuelink.IDClaim{ID: fmt.Sprint(i), Token: strings.Repeat("t", 15_000)}
			a := &amqp.Attach{
				Name: claim.ID, Role: amqp.RoleSender, Source: &amqp.Source{}, Target: &amqp.Target{}, InitialDeliveryCount: amqp.Some[uint32](0),
				DesiredCapabilities: symbols(queuelink.ClientIDs), Properties: claim.Properties(queuelink.NewHost("H", "broker")),
			}
			s.conn.do(func() { first = cmp.Or(first, s.sendAttach("", a)) })
			if time.Sleep(3 * time.Millisecond); i == 0 {
				first.await("the detach", func() bool { return first.peerDetach != nil })
				t.expectError(first.expectRefusal(), "no valid claim")
			}
		}
		s.conn.await("the close", func() bool { return s.conn.peerClose != nil })
		hub.publish("news", "m")
	})
}

// QUEUE 10.6: the claims of a restricted edge router are limited.
func TestClientIDsOfRestrictedEdgeAreLimited(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		const limit = 10_000
		hub, port := restrictingHub(t, newsTopic())
		start(hub)
		s := dialAs(t, port, "E").session()
		var links []*link
		for i := range limit + 1 {
			claim := queuelink.IDClaim{ID: fmt.Sprint(i), Token: fmt.Sprint(i)}
			a := &amqp.Attach{
				Name: claim.ID, Role: amqp.RoleSender, Source: &amqp.Source{}, Target: &amqp.Target{}, InitialDeliveryCount: amqp.Some[uint32](0),
				DesiredCapabilities: symbols(queuelink.ClientIDs), Properties: claim.Properties(queuelink.NewHost("H", "broker")),
			}
			s.conn.do(func() { links = append(links, s.sendAttach("", a)) })
		}
		links[limit].await("the detach", func() bool { return links[limit].peerDetach != nil })
		t.expectError(links[limit].expectRefusal(), "may hold 10000 client ids")
		links[limit-1].expectAttached()
	})
}
