package queues

import (
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/tests/internal/simnet"
)

// twoBrokers starts two routers with a broker each. The queue "work" is at far, and clients of near get their temporary queues at
// near.
func twoBrokers(t *testing.T) (near, far *router) {
	far = interior(t, "A", section("queue", attributes{"name": "work", "maxSize": smallQueueSize}))
	near = interior(t, "B", queueSection("local"), section("broker", attributes{"name": "broker", "defaultQueueLimit": 1 << 20})).join(far)
	start(far, near)
	awaitQueue(t, near.clients, "work")
	awaitQueue(t, near.clients, "local")
	return near, far
}

func TestTransactionIncludesTemporaryQueueOfAnotherBroker(t *testing.T) {
	t.Parallel()
	near, far := twoBrokers(t)
	for place, at := range map[string]*router{"near": near, "far": far} {
		forEachSenderKind(t, place+"/", func(t *testing.T, kind senderKind) {
			owner := near.connect(t)
			address, s := owner.temporary("temporary-queue"), owner
			if at != near {
				s = at.connect(t)
			}
			control, toWork, toTemporary := s.controller(), s.sender(kind, "work"), s.sender(kind, address)
			fromWork, fromTemporary := s.receiver("work"), owner.receiver(address)

			// A service may reply before or after it acknowledges the request.
			for _, replyFirst := range []bool{true, false} {
				toWork.put(text("request"))
				x := control.declare()
				if replyFirst {
					x.post(toTemporary, text("reply"))
				}
				x.acknowledge(fromWork.fetch("request"))
				if !replyFirst {
					x.post(toTemporary, text("reply"))
				}
				x.commit()
				fromWork.expectOnly()
				accept(fromTemporary.expectOnly("reply")...)
			}

			if s != owner { // only the creator can acknowledge a reply
				s.conn.close()
				return
			}

			// A requester acknowledges a reply and sends the next request. Both follow a rollback, and a failure at either broker.
			toTemporary.put(text("reply"))
			for _, end := range []func(*txn){
				(*txn).rollback,
				func(x *txn) { toWork.send(text(largeBody(2*smallQueueSize)), x.enlist); x.expectFailedCommit() },
				func(x *txn) { toTemporary.send(text(largeBody(2<<20)), x.enlist); x.expectFailedCommit() },
			} {
				x := control.declare()
				x.acknowledge(fromTemporary.fetch("reply"))
				x.post(toWork, text("rolled back"))
				end(x)
				expectNothingStored(toWork, fromWork)
			}
			x := control.declare()
			x.acknowledge(fromTemporary.fetch("reply"))
			x.post(toWork, text("next request"))
			aborted := toTemporary.prepare(text(largeBody(500<<10)), x.enlist)
			aborted.sendUpTo(400 << 10)
			aborted.abort()
			x.commit()
			fromTemporary.expectOnly()
			accept(fromWork.expectOnly("next request")...)
			s.conn.close()
			far.agent(t).await("queue", "work", attributes{"msgDepth": 0})
		})
	}
	for _, r := range []*router{near, far} {
		r.agent(t).await("broker", "broker", attributes{"transactionsOpen": 0})
	}
}

func TestLossOfTemporaryQueueFailsCommit(t *testing.T) {
	t.Parallel()
	near, far := twoBrokers(t)
	address := near.connect(t).temporary("temporary-queue")
	s := far.connect(t)
	toWork, x := s.sender(named, "work"), s.controller().declare()
	x.post(s.sender(named, address), text("reply"))
	x.post(toWork, text("result"))
	near.process.Kill()
	x.expectFailedCommit()
	expectNothingStored(toWork, s.receiver("work"))
}

// The coordinator of an external broker cannot include a temporary queue, which then works outside the transaction.
func TestExternalTransactionMayUseTemporaryQueue(t *testing.T) {
	t.Parallel()
	external := standalone(t, queueSection("requests"))
	externalPort := external.listen(attributes{"role": "broker"})
	route := func(prefix, direction string) string {
		return section("linkRoute", attributes{"prefix": prefix, "direction": direction, "connection": "external"})
	}
	r := standalone(t, queueSection("q"), route("$coordinator", "in"), route("requests", "in"), route("requests", "out"),
		section("connector", attributes{"name": "external", "host": "127.0.0.1", "port": externalPort, "role": "route-container"}))
	start(external, r)
	awaitQueue(t, r.clients, "q")
	r.awaitLinkRoutes(t)
	forEachSenderKind(t, "", func(t *testing.T, kind senderKind) {
		s := r.connect(t)
		address := s.temporary("temporary-queue")
		replies, requests := s.receiver(address), s.receiver("requests")
		x := s.controller().declare()
		s.sender(kind, address).send(text("reply"), x.enlist).expectOutcome(amqp.CodeAccepted)
		x.acknowledge(replies.fetch("reply"))
		x.post(s.sender(named, "requests"), text("request"))
		x.commit()
		accept(requests.expectOnly("request")...)
		replies.expectOnly()
		s.conn.close()
	})
}

// awaitLinkRoutes waits until all link routes of the router are active.
func (r *router) awaitLinkRoutes(t *testing.T) {
	manager := r.agent(t)
	for _, row := range manager.rows("router.config.linkRoute", "name") {
		manager.await("router.config.linkRoute", row["name"].(string), attributes{"operStatus": "active"})
	}
}

// After a change of path, a consumer's new broker link can reach the queue before the end of the creator's former one deletes it.
func TestConsumerOfATemporaryQueueOutlastsAChangeOfPath(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host := interior(t, "A", queueSection("work"))
		via := interior(t, "B").join(host)
		near := interior(t, "C").join(host, via)
		healDirect := t.network.Block(simnet.Between("A", "C"))
		start(host, via, near)
		near.awaitOnline(host)
		s := near.connect(t)
		consumer := s.receiver(s.temporary("temporary-queue"))

		healFormer := t.network.Block(simnet.Between("B", "C"))
		near.awaitLog("Lost the connection to neighbour router B")
		healDirect()
		near.awaitOnline(host)
		near.publish("work", "over the new path")
		healFormer()
		time.Sleep(5 * time.Second)
		near.publish(consumer.address, "reply")
		consumer.fetch("reply")
	})
}

// beginTemporaryQueue asks for a temporary queue, and does not wait for the answer.
func (s *session) beginTemporaryQueue() *link {
	a := senderAttach()
	a.Target.Dynamic, a.Target.Capabilities = true, symbols("temporary-queue")
	return locked(s.conn, func() *link { return s.sendAttach("a temporary queue", a) })
}

// QUEUE 8.1
func TestTemporaryQueueFromAStartStoresMessages(t *testing.T) {
	t.Parallel()
	cases := map[string]func(*simulation) (started *router, missing []*router){
		"a member before the first election": func(t *simulation) (*router, []*router) {
			c := newCluster(t, nil)
			start(c.members[0])
			return c.members[0], c.members[1:]
		},
		"a router that remembers a broker": func(t *simulation) (*router, []*router) {
			host, access := startHostAndAccess(t, nil)
			access.process.Terminate(t)
			killAndWait(host)
			start(access)
			return access, []*router{host}
		},
		"a router that remembers an in-memory broker": func(t *simulation) (*router, []*router) {
			host := interior(t, "A", queueSection("q"))
			access := interior(t, "X").join(host)
			start(host, access)
			awaitQueue(t, access.clients, "q")
			host.process.Terminate(t)
			access.process.Terminate(t)
			start(access)
			return access, []*router{host}
		},
		"a new router during an outage": func(t *simulation) (*router, []*router) {
			hub := interior(t, "H")
			host, access := interior(t, "A", storeSection(t), queueSection("q")).join(hub), edge(t, "E").join(hub)
			start(hub, host)
			awaitQueue(t, hub.clients, "q")
			killAndWait(host)
			start(access)
			return access, []*router{host}
		},
		"a router with a brokered address, beside a restricted edge router": func(t *simulation) (*router, []*router) {
			hub, port := restrictingHub(t, section("address", attributes{"prefix": "q", "brokered": "yes"}))
			host, site := interior(t, "A", queueSection("q")).join(hub), edge(t, "E", queueSection("site/jobs"))
			site.connectTo(port)
			start(hub, site)
			awaitQueue(t, hub.clients, "site/jobs")
			return hub, []*router{host}
		},
	}
	for name, begin := range cases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simulate(t, time.Millisecond, func(t *simulation) {
				started, missing := begin(t)
				s := started.connect(t)
				creator := s.beginTemporaryQueue()
				time.Sleep(time.Second)
				start(missing...)
				creator.await("the peer's attach", func() bool { return creator.answer != nil })
				address := creator.answer.Target.Address.V
				s.sender(anonymous, address).put(text("reply"))
				s.receiver(address).fetch("reply")
			})
		})
	}
}

// QUEUE 8.1
func TestTemporaryQueueWaitsForNoUselessBroker(t *testing.T) {
	t.Parallel()
	expectAnswer := func(t *simulation, creator *link) {
		if !creator.within(time.Second, func() bool { return creator.answer != nil }) {
			t.Error("the request for a temporary queue waits")
		}
	}
	simulated(t, "it is forgotten", func(t *simulation) {
		host, access := startHostAndAccess(t, nil)
		access.process.Terminate(t)
		killAndWait(host)
		start(access)
		creator := access.connect(t).beginTemporaryQueue()
		time.Sleep(time.Second)
		if locked(creator.conn, func() bool { return creator.answer != nil }) {
			t.Fatal("the request does not wait for a broker that is offline")
		}
		access.agent(t).must("FORGET", "knownBroker", "A:broker", nil)
		expectAnswer(t, creator)
	})
	simulated(t, "it is at an edge router under a policy", func(t *simulation) {
		const all = `"sources": "*", "targets": "*"`
		hub := interior(t, "H", section("policy", attributes{"enableVhostPolicy": "yes"}), routerVhost("$default", all), routerVhost("sites", all))
		site := edge(t, "E", storeSection(t), queueSection("q"))
		site.connectTo(hub.listen(attributes{"role": "edge", "policyVhost": "sites"}))
		start(hub, site)
		awaitQueue(t, hub.clients, "q")
		hub.process.Terminate(t)
		start(hub)
		hub.publish("q", "the broker is online")
		expectAnswer(t, hub.connect(t).beginTemporaryQueue())

		time.Sleep(hostPatience)
		killAndWait(site)
		expectAnswer(t, hub.connect(t).beginTemporaryQueue())
	})
}
