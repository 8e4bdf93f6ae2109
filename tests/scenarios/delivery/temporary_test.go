package delivery

import (
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// twoBrokers starts two routers with a broker each. The queue "work" is at far, and clients of near get their temporary queues at
// near.
func twoBrokers(t *testing.T) (near, far *Router) {
	far = Interior(t, "A", Section("queue", Attributes{"name": "work", "maxSize": SmallQueueSize}))
	near = Interior(t, "B", QueueSection("local"), Section("broker", Attributes{"name": "broker", "defaultQueueLimit": 1 << 20})).Join(far)
	Start(far, near)
	AwaitQueue(t, near.Clients, "work")
	AwaitQueue(t, near.Clients, "local")
	return near, far
}

func TestTransactionIncludesTemporaryQueueOfAnotherBroker(t *testing.T) {
	t.Parallel()
	near, far := twoBrokers(t)
	for place, at := range map[string]*Router{"near": near, "far": far} {
		ForEachSenderKind(t, place+"/", func(t *testing.T, kind SenderKind) {
			owner := near.Connect(t)
			address, s := owner.Temporary("temporary-queue"), owner
			if at != near {
				s = at.Connect(t)
			}
			control, toWork, toTemporary := s.Controller(), s.Sender(kind, "work"), s.Sender(kind, address)
			fromWork, fromTemporary := s.Receiver("work"), owner.Receiver(address)

			// A service may reply before or after it acknowledges the request.
			for _, replyFirst := range []bool{true, false} {
				toWork.Put(Text("request"))
				x := control.Declare()
				if replyFirst {
					x.Post(toTemporary, Text("reply"))
				}
				x.Acknowledge(fromWork.Fetch("request"))
				if !replyFirst {
					x.Post(toTemporary, Text("reply"))
				}
				x.Commit()
				fromWork.ExpectOnly()
				Accept(fromTemporary.ExpectOnly("reply")...)
			}

			if s != owner { // only the creator can acknowledge a reply
				s.Conn.Close()
				return
			}

			// A requester acknowledges a reply and sends the next request. Both follow a rollback, and a failure at either broker.
			toTemporary.Put(Text("reply"))
			for _, end := range []func(*Txn){
				(*Txn).Rollback,
				func(x *Txn) { toWork.Send(Text(LargeBody(2*SmallQueueSize)), x.Enlist); x.ExpectFailedCommit() },
				func(x *Txn) { toTemporary.Send(Text(LargeBody(2<<20)), x.Enlist); x.ExpectFailedCommit() },
			} {
				x := control.Declare()
				x.Acknowledge(fromTemporary.Fetch("reply"))
				x.Post(toWork, Text("rolled back"))
				end(x)
				ExpectNothingStored(toWork, fromWork)
			}
			x := control.Declare()
			x.Acknowledge(fromTemporary.Fetch("reply"))
			x.Post(toWork, Text("next request"))
			aborted := toTemporary.Prepare(Text(LargeBody(500<<10)), x.Enlist)
			aborted.SendUpTo(400 << 10)
			aborted.Abort()
			x.Commit()
			fromTemporary.ExpectOnly()
			Accept(fromWork.ExpectOnly("next request")...)
			s.Conn.Close()
			far.Agent(t).Await("queue", "work", Attributes{"msgDepth": 0})
		})
	}
	for _, r := range []*Router{near, far} {
		r.Agent(t).Await("broker", "broker", Attributes{"transactionsOpen": 0})
	}
}

func TestLossOfTemporaryQueueFailsCommit(t *testing.T) {
	t.Parallel()
	near, far := twoBrokers(t)
	address := near.Connect(t).Temporary("temporary-queue")
	s := far.Connect(t)
	toWork, x := s.Sender(Named, "work"), s.Controller().Declare()
	x.Post(s.Sender(Named, address), Text("reply"))
	x.Post(toWork, Text("result"))
	near.Process.Kill()
	x.ExpectFailedCommit()
	ExpectNothingStored(toWork, s.Receiver("work"))
}

// The coordinator of an external broker cannot include a temporary queue, which then works outside the transaction.
func TestExternalTransactionMayUseTemporaryQueue(t *testing.T) {
	t.Parallel()
	external := Standalone(t, QueueSection("requests"))
	externalPort := external.Listen(Attributes{"role": "broker"})
	route := func(prefix, direction string) string {
		return Section("linkRoute", Attributes{"prefix": prefix, "direction": direction, "connection": "external"})
	}
	r := Standalone(t, QueueSection("q"), route("$coordinator", "in"), route("requests", "in"), route("requests", "out"),
		Section("connector", Attributes{"name": "external", "host": "127.0.0.1", "port": externalPort, "role": "route-container"}))
	Start(external, r)
	AwaitQueue(t, r.Clients, "q")
	awaitLinkRoutes(r, t)
	ForEachSenderKind(t, "", func(t *testing.T, kind SenderKind) {
		s := r.Connect(t)
		address := s.Temporary("temporary-queue")
		replies, requests := s.Receiver(address), s.Receiver("requests")
		x := s.Controller().Declare()
		s.Sender(kind, address).Send(Text("reply"), x.Enlist).ExpectOutcome(amqp.CodeAccepted)
		x.Acknowledge(replies.Fetch("reply"))
		x.Post(s.Sender(Named, "requests"), Text("request"))
		x.Commit()
		Accept(requests.ExpectOnly("request")...)
		replies.ExpectOnly()
		s.Conn.Close()
	})
}

// awaitLinkRoutes waits until all link routes of the router are active.
func awaitLinkRoutes(r *Router, t *testing.T) {
	manager := r.Agent(t)
	for _, row := range manager.Rows("router.config.linkRoute", "name") {
		manager.Await("router.config.linkRoute", row["name"].(string), Attributes{"operStatus": "active"})
	}
}

// After a change of path, a consumer's new broker link can reach the queue before the end of the creator's former one deletes it.
func TestConsumerOfATemporaryQueueOutlastsAChangeOfPath(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host := Interior(t, "A", QueueSection("work"))
		via := Interior(t, "B").Join(host)
		near := Interior(t, "C").Join(host, via)
		healDirect := t.Network.Block(simnet.Between("A", "C"))
		Start(host, via, near)
		near.AwaitOnline(host)
		s := near.Connect(t)
		consumer := s.Receiver(s.Temporary("temporary-queue"))

		healFormer := t.Network.Block(simnet.Between("B", "C"))
		near.AwaitLog("Lost the connection to neighbour router B")
		healDirect()
		near.AwaitOnline(host)
		near.Publish("work", "over the new path")
		healFormer()
		time.Sleep(5 * time.Second)
		near.Publish(consumer.Address, "reply")
		consumer.Fetch("reply")
	})
}

// QUEUE 8.1
func TestTemporaryQueueFromAStartStoresMessages(t *testing.T) {
	t.Parallel()
	cases := map[string]func(*Simulation) (started *Router, missing []*Router){
		"a member before the first election": func(t *Simulation) (*Router, []*Router) {
			c := NewCluster(t, nil)
			Start(c.Members[0])
			return c.Members[0], c.Members[1:]
		},
		"a router that remembers a broker": func(t *Simulation) (*Router, []*Router) {
			host, access := StartHostAndAccess(t, nil)
			access.Process.Terminate(t)
			KillAndWait(host)
			Start(access)
			return access, []*Router{host}
		},
		"a router that remembers an in-memory broker": func(t *Simulation) (*Router, []*Router) {
			host := Interior(t, "A", QueueSection("q"))
			access := Interior(t, "X").Join(host)
			Start(host, access)
			AwaitQueue(t, access.Clients, "q")
			host.Process.Terminate(t)
			access.Process.Terminate(t)
			Start(access)
			return access, []*Router{host}
		},
		"a new router during an outage": func(t *Simulation) (*Router, []*Router) {
			hub := Interior(t, "H")
			host, access := Interior(t, "A", StoreSection(t), QueueSection("q")).Join(hub), Edge(t, "E").Join(hub)
			Start(hub, host)
			AwaitQueue(t, hub.Clients, "q")
			KillAndWait(host)
			Start(access)
			return access, []*Router{host}
		},
		"a router with a brokered address, beside a restricted edge router": func(t *Simulation) (*Router, []*Router) {
			hub, port := RestrictingHub(t, Section("address", Attributes{"prefix": "q", "brokered": "yes"}))
			host, site := Interior(t, "A", QueueSection("q")).Join(hub), Edge(t, "E", QueueSection("site/jobs"))
			site.ConnectTo(port)
			Start(hub, site)
			AwaitQueue(t, hub.Clients, "site/jobs")
			return hub, []*Router{host}
		},
	}
	for name, begin := range cases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			Simulate(t, time.Millisecond, func(t *Simulation) {
				started, missing := begin(t)
				s := started.Connect(t)
				creator := s.BeginTemporaryQueue()
				time.Sleep(time.Second)
				Start(missing...)
				creator.Await("the peer's attach", func() bool { return creator.Answer != nil })
				address := creator.Answer.Target.Address.V
				s.Sender(Anonymous, address).Put(Text("reply"))
				s.Receiver(address).Fetch("reply")
			})
		})
	}
}

// QUEUE 8.1
func TestTemporaryQueueWaitsForNoUselessBroker(t *testing.T) {
	t.Parallel()
	expectAnswer := func(t *Simulation, creator *Link) {
		if !creator.Within(time.Second, func() bool { return creator.Answer != nil }) {
			t.Error("the request for a temporary queue waits")
		}
	}
	Simulated(t, "it is forgotten", func(t *Simulation) {
		host, access := StartHostAndAccess(t, nil)
		access.Process.Terminate(t)
		KillAndWait(host)
		Start(access)
		creator := access.Connect(t).BeginTemporaryQueue()
		time.Sleep(time.Second)
		if Locked(creator.Conn, func() bool { return creator.Answer != nil }) {
			t.Fatal("the request does not wait for a broker that is offline")
		}
		access.Agent(t).Must("FORGET", "knownBroker", "A:broker", nil)
		expectAnswer(t, creator)
	})
	Simulated(t, "it is at an edge router under a policy", func(t *Simulation) {
		const all = `"sources": "*", "targets": "*"`
		hub := Interior(t, "H", Section("policy", Attributes{"enableVhostPolicy": "yes"}), RouterVhost("$default", all), RouterVhost("sites", all))
		site := Edge(t, "E", StoreSection(t), QueueSection("q"))
		site.ConnectTo(hub.Listen(Attributes{"role": "edge", "policyVhost": "sites"}))
		Start(hub, site)
		AwaitQueue(t, hub.Clients, "q")
		hub.Process.Terminate(t)
		Start(hub)
		hub.Publish("q", "the broker is online")
		expectAnswer(t, hub.Connect(t).BeginTemporaryQueue())

		time.Sleep(HostPatience)
		KillAndWait(site)
		expectAnswer(t, hub.Connect(t).BeginTemporaryQueue())
	})
}
