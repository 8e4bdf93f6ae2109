package transactions

import (
	"fmt"
	"testing"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

func TestTransactionAcrossTwoBrokersRollsBack(t *testing.T) {
	t.Parallel()
	a := Interior(t, "A", QueueSection("at-a"))
	b := Interior(t, "B", QueueSection("at-b")).Join(a)
	Start(a, b)
	AwaitQueue(t, b.Clients, "at-a")
	AwaitQueue(t, b.Clients, "at-b")
	ForEachSenderKind(t, "", func(t *testing.T, kind SenderKind) {
		s := b.Connect(t)
		control, toA, toB := s.Controller(), s.Sender(kind, "at-a"), s.Sender(kind, "at-b")
		fromA, fromB := s.Receiver("at-a"), s.Receiver("at-b")

		x := control.Declare()
		x.Post(toA, Text("first broker"))
		toB.Send(Text("second broker"), x.Enlist)
		x.ExpectFailedCommit()
		ExpectNothingStored(toA, fromA)
		ExpectNothingStored(toB, fromB)

		toA.Put(Text("request"))
		x = control.Declare()
		x.Post(toB, Text("result"))
		x.Acknowledge(fromA.Fetch("request"))
		x.ExpectFailedCommit()
		Accept(fromA.Fetch("request"))
		ExpectNothingStored(toB, fromB)

		// Separate transactions on one controller may use different brokers.
		first, second := control.Declare(), control.Declare()
		first.Post(toA, Text("a"))
		second.Post(toB, Text("b"))
		first.Commit()
		second.Commit()
		Accept(fromA.ExpectOnly("a")...)
		Accept(fromB.ExpectOnly("b")...)
		s.Conn.Close()
		a.Agent(t).Await("queue", "at-a", Attributes{"msgDepth": 0})
		b.Agent(t).Await("queue", "at-b", Attributes{"msgDepth": 0})
	})
}

func TestPolicyRefusalFailsCommit(t *testing.T) {
	t.Parallel()
	r := Standalone(t, QueueSection("allowed"), QueueSection("forbidden"),
		Section("policy", Attributes{"enableVhostPolicy": "yes"}),
		Section("vhost", Attributes{"hostname": "$default", "allowUnknownUser": "yes", "groups": `{
        "$default": {"remoteHosts": "*", "sources": "*", "targets": "allowed", "allowAnonymousSender": true}
    }`}))
	direct := r.Listen(Attributes{"role": "broker"})
	Start(r)
	AwaitQueue(t, r.Clients, "allowed")
	for listener, port := range map[string]int{"normal-listener": r.Clients, "broker-listener": direct} {
		for mode, options := range map[string][]SendOption{"unsettled": nil, "settled": {Presettled}} {
			t.Run(listener+"/"+mode, func(t *testing.T) {
				s := Dial(t, port).Session()
				producer := s.Sender(Anonymous, "allowed")
				x := s.Controller().Declare()
				x.Post(producer, Text("allowed"))
				denied := producer.Send(Addressed(Text("denied"), "forbidden"), append(options, x.Enlist)...)
				if !denied.Presettled {
					denied.ExpectOutcome(amqp.CodeRejected)
				}
				x.ExpectFailedCommit()
				ExpectNothingStored(producer, s.Receiver("allowed"))
				s.Receiver("forbidden").ExpectOnly()
				s.Conn.Close()
			})
		}
	}
}

func TestTransactionNeedsNoAnonymousSender(t *testing.T) {
	t.Parallel()
	r := Standalone(t, QueueSection("q"), Section("policy", Attributes{"enableVhostPolicy": "yes"}),
		Section("vhost", Attributes{"hostname": "$default", "allowUnknownUser": "yes", "groups": `{
        "$default": {"remoteHosts": "*", "sources": "q", "targets": "q"}
    }`}))
	direct := r.Listen(Attributes{"role": "broker"})
	Start(r)
	for _, port := range []int{r.Clients, direct} {
		s := Dial(t, port).Session()
		x := s.Controller().Declare()
		x.Post(s.Sender(Named, "q"), Text("a"))
		x.Commit()
		Accept(s.Receiver("q").ExpectOnly("a")...)
		s.Conn.Close()
	}
}

// nonQueueNetwork starts two routers. The first hosts the queue "q". Addresses with the prefix "topic" are multicast.
func nonQueueNetwork(t *testing.T, hostSections ...string) (host, second *Router) {
	multicast := Section("address", Attributes{"prefix": "topic", "distribution": "multicast"})
	host = Interior(t, "A", append(hostSections, QueueSection("q"), multicast)...)
	second = Interior(t, "B", multicast).Join(host)
	Start(host, second)
	AwaitQueue(t, second.Clients, "q")
	return host, second
}

func TestTransactionalSendToTopicOrDynamicAddressWaitsForCommit(t *testing.T) {
	t.Parallel()
	host, second := nonQueueNetwork(t)
	for place, at := range map[string]*Router{"local": second, "remote": host} {
		for _, address := range []string{"multicast", "dynamic"} {
			ForEachSenderKind(t, place+"/"+address+"/", func(t *testing.T, kind SenderKind) {
				var subscriber *Receiver
				if address == "dynamic" {
					subscriber = at.Connect(t).DynamicReceiver()
				} else {
					subscriber = at.Connect(t).Receiver(fmt.Sprintf("topic.%s.%s", place, kind))
				}
				s := second.Connect(t)
				control, publisher := s.Controller(), Reach(s, kind, subscriber)

				x := control.Declare()
				x.Post(publisher, Text("rolled back"))
				x.Rollback()
				ExpectNothingDelivered(publisher, subscriber)

				x = control.Declare()
				x.Post(publisher, Numbered(2)...)
				publisher.Send(Number(2), x.Enlist, Presettled)
				ExpectNothingDelivered(publisher, subscriber)
				x.Commit()
				subscriber.Expect(Numbers(0, 3)...)

				// A commit that fails for another reason publishes nothing either.
				x = control.Declare()
				x.Post(publisher, Text("failed commit"))
				s.Sender(Anonymous, "no-such-queue").Send(Text("stray"), x.Enlist)
				x.ExpectFailedCommit()
				ExpectNothingDelivered(publisher, subscriber)

				// A post to a queue and a send to the subscriber commit together.
				x = control.Declare()
				x.Post(s.Sender(kind, "q"), Text("stored"))
				x.Post(publisher, Text("published"))
				x.Commit()
				subscriber.Expect("published")
				Accept(s.Receiver("q").ExpectOnly("stored")...)
				s.Conn.Close()
			})
		}
	}
}

func TestTransactionalSendToOrdinaryAddressFailsCommit(t *testing.T) {
	t.Parallel()
	host, second := nonQueueNetwork(t)
	for place, at := range map[string]*Router{"local": second, "remote": host} {
		ForEachSenderKind(t, place+"/", func(t *testing.T, kind SenderKind) {
			service := at.Connect(t).Receiver(fmt.Sprintf("service.%s.%s", place, kind))
			s := second.Connect(t)
			control, client := s.Controller(), Reach(s, kind, service)
			producer, consumer := s.Sender(kind, "q"), s.Receiver("q")
			for _, options := range [][]SendOption{nil, {Presettled}} {
				x := control.Declare()
				x.Post(producer, Text("stored"))
				if d := client.Send(Text("request"), append(options, x.Enlist)...); !d.Presettled {
					d.ExpectOutcome(amqp.CodeRejected)
				}
				x.ExpectFailedCommit()
				ExpectNothingDelivered(client, service)
				ExpectNothingStored(producer, consumer)
			}
			s.Conn.Close()
		})
	}
}

func TestRolledBackSendIsNotDeliveredWithCoordinatorRoute(t *testing.T) {
	t.Parallel()
	host, _ := nonQueueNetwork(t, CoordinatorRoute(""))
	ForEachSenderKind(t, "", func(t *testing.T, kind SenderKind) {
		subscriber := host.Connect(t).Receiver("topic." + string(kind))
		s := host.Connect(t)
		publisher, x := Reach(s, kind, subscriber), s.Controller().Declare()
		publisher.Send(Text("rolled back"), x.Enlist)
		x.Rollback()
		ExpectNothingDelivered(publisher, subscriber)
	})
}

func TestTransactionLimitIsPerClient(t *testing.T) {
	t.Parallel()
	for name, sections := range map[string][]string{"no-route": nil, "coordinator-route": {CoordinatorRoute("")}} {
		Simulated(t, name, func(t *Simulation) {
			r := Standalone(t, append(sections, QueueSection("q"))...)
			Start(r)
			AwaitQueue(t, r.Clients, "q")

			const attempts = 1500 // more than the limit of a client
			leaky := r.Connect(t)
			control, producer := leaky.Controller(), leaky.Sender(Named, "q")
			open := 0
			for ; open < attempts; open++ {
				declared := control.Command(amqp.CodeDeclare)
				if declared.Code != amqp.CodeDeclared {
					if !declared.RejectedWith(amqp.ErrCondResourceLimitExceeded) {
						t.Fatalf("declare %d: outcome %v, want declared or %s", open, declared, amqp.ErrCondResourceLimitExceeded)
					}
					break
				}
				x := &Txn{Controller: control, ID: declared.TxnID}
				producer.Send(Text("uncommitted"), x.Enlist).Outcome() // The post binds the transaction to the broker.
			}
			if open == attempts {
				t.Errorf("one client opened %d transactions, want a limit", open)
			}

			s := r.Connect(t)
			x := s.Controller().Declare()
			x.Post(s.Sender(Named, "q"), Text("committed"))
			x.Commit()
			s.Receiver("q").ExpectOnly("committed")
		})
	}
}

func TestLinkThatEndsInAMessageFailsCommit(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*Session, *Sender){
		"detach": func(_ *Session, l *Sender) { l.Detach() },
		"end":    func(s *Session, _ *Sender) { s.End() },
	} {
		ForBothRoles(t, name, func(t *Simulation, role string) {
			r := Interior(t, "R", QueueSection("q"))
			port := r.Listen(Attributes{"role": role})
			Start(r)
			AwaitQueue(t, port, "q")
			s := Dial(t, port).Session()
			other := s.Conn.Session()
			l, x := other.Sender(Named, "q"), s.Controller().Declare()
			x.Post(l, Text("first"))
			l.Prepare(Text(LargeBody(200<<10)), x.Enlist).SendUpTo(100 << 10)
			end(other, l)
			ExpectRolledBackBy(t, "in the middle", x.Discharge(false))
			r.Agent(t).Await("queue", "q", Attributes{"msgDepth": 0})
		})
	}
}
