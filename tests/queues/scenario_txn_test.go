package queues

import (
	"fmt"
	"testing"

	"qdrouter/amqp"
)

// coordinatorRoute is the hand-written link route that transactions needed in earlier releases.
func coordinatorRoute(prefix string) string {
	return section("linkRoute", attributes{"prefix": prefix + "$coordinator", "direction": "in", "containerId": "broker"})
}

// forEachSenderKind runs a subtest for a named and for an anonymous sender, one after the other.
func forEachSenderKind(t *testing.T, prefix string, test func(t *testing.T, kind senderKind)) {
	for _, kind := range senderKinds {
		t.Run(prefix+string(kind), func(t *testing.T) { test(t, kind) })
	}
}

func TestTransactionAcrossTwoBrokersRollsBack(t *testing.T) {
	t.Parallel()
	a := interior(t, "A", queueSection("at-a"))
	b := interior(t, "B", queueSection("at-b")).join(a)
	start(a, b)
	awaitQueue(t, b.clients, "at-a")
	awaitQueue(t, b.clients, "at-b")
	forEachSenderKind(t, "", func(t *testing.T, kind senderKind) {
		s := b.connect(t)
		control, toA, toB := s.controller(), s.sender(kind, "at-a"), s.sender(kind, "at-b")
		fromA, fromB := s.receiver("at-a"), s.receiver("at-b")

		x := control.declare()
		x.post(toA, text("first broker"))
		toB.send(text("second broker"), x.enlist)
		x.expectFailedCommit()
		expectNothingStored(toA, fromA)
		expectNothingStored(toB, fromB)

		toA.put(text("request"))
		x = control.declare()
		x.post(toB, text("result"))
		x.acknowledge(fromA.fetch("request"))
		x.expectFailedCommit()
		accept(fromA.fetch("request"))
		expectNothingStored(toB, fromB)

		// Separate transactions on one controller may use different brokers.
		first, second := control.declare(), control.declare()
		first.post(toA, text("a"))
		second.post(toB, text("b"))
		first.commit()
		second.commit()
		accept(fromA.expectOnly("a")...)
		accept(fromB.expectOnly("b")...)
		s.conn.close()
		a.agent(t).await("queue", "at-a", attributes{"msgDepth": 0})
		b.agent(t).await("queue", "at-b", attributes{"msgDepth": 0})
	})
}

func TestPolicyRefusalFailsCommit(t *testing.T) {
	t.Parallel()
	r := standalone(t, queueSection("allowed"), queueSection("forbidden"),
		section("policy", attributes{"enableVhostPolicy": "yes"}),
		section("vhost", attributes{"hostname": "$default", "allowUnknownUser": "yes", "groups": `{
        "$default": {"remoteHosts": "*", "sources": "*", "targets": "allowed", "allowAnonymousSender": true}
    }`}))
	direct := r.listen(attributes{"role": "broker"})
	start(r)
	awaitQueue(t, r.clients, "allowed")
	for listener, port := range map[string]int{"normal-listener": r.clients, "broker-listener": direct} {
		for mode, options := range map[string][]sendOption{"unsettled": nil, "settled": {presettled}} {
			t.Run(listener+"/"+mode, func(t *testing.T) {
				s := dial(t, port).session()
				producer := s.sender(anonymous, "allowed")
				x := s.controller().declare()
				x.post(producer, text("allowed"))
				denied := producer.send(addressed(text("denied"), "forbidden"), append(options, x.enlist)...)
				if !denied.presettled {
					denied.expectOutcome(amqp.CodeRejected)
				}
				x.expectFailedCommit()
				expectNothingStored(producer, s.receiver("allowed"))
				s.receiver("forbidden").expectOnly()
				s.conn.close()
			})
		}
	}
}

// nonQueueNetwork starts two routers. The first hosts the queue "q". Addresses with the prefix "topic" are multicast.
func nonQueueNetwork(t *testing.T, hostSections ...string) (host, second *router) {
	multicast := section("address", attributes{"prefix": "topic", "distribution": "multicast"})
	host = interior(t, "A", append(hostSections, queueSection("q"), multicast)...)
	second = interior(t, "B", multicast).join(host)
	start(host, second)
	awaitQueue(t, second.clients, "q")
	return host, second
}

// reach attaches a sender to the address of a receiver and waits until its messages arrive there.
func reach(s *session, kind senderKind, r *receiver) *sender {
	r.t.Helper()
	r.acceptAll()
	l := s.sender(kind, r.address)
	l.putWithRetry(text("probe"))
	r.expect("probe")
	return l
}

// expectNothingDelivered checks that a receiver has nothing more to get. A later message on the same link is the barrier.
func expectNothingDelivered(l *sender, r *receiver) {
	r.t.Helper()
	l.put(text("barrier"))
	r.expect("barrier")
}

func TestTransactionalSendToTopicOrDynamicAddressWaitsForCommit(t *testing.T) {
	t.Parallel()
	host, second := nonQueueNetwork(t)
	for place, at := range map[string]*router{"local": second, "remote": host} {
		for _, address := range []string{"multicast", "dynamic"} {
			forEachSenderKind(t, place+"/"+address+"/", func(t *testing.T, kind senderKind) {
				var subscriber *receiver
				if address == "dynamic" {
					subscriber = at.connect(t).dynamicReceiver()
				} else {
					subscriber = at.connect(t).receiver(fmt.Sprintf("topic.%s.%s", place, kind))
				}
				s := second.connect(t)
				control, publisher := s.controller(), reach(s, kind, subscriber)

				x := control.declare()
				x.post(publisher, text("rolled back"))
				x.rollback()
				expectNothingDelivered(publisher, subscriber)

				x = control.declare()
				x.post(publisher, numbered(2)...)
				publisher.send(number(2), x.enlist, presettled)
				expectNothingDelivered(publisher, subscriber)
				x.commit()
				subscriber.expect(numbers(0, 3)...)

				// A commit that fails for another reason publishes nothing either.
				x = control.declare()
				x.post(publisher, text("failed commit"))
				s.sender(anonymous, "no-such-queue").send(text("stray"), x.enlist)
				x.expectFailedCommit()
				expectNothingDelivered(publisher, subscriber)

				// A post to a queue and a send to the subscriber commit together.
				x = control.declare()
				x.post(s.sender(kind, "q"), text("stored"))
				x.post(publisher, text("published"))
				x.commit()
				subscriber.expect("published")
				accept(s.receiver("q").expectOnly("stored")...)
				s.conn.close()
			})
		}
	}
}

func TestTransactionalSendToOrdinaryAddressFailsCommit(t *testing.T) {
	t.Parallel()
	host, second := nonQueueNetwork(t)
	for place, at := range map[string]*router{"local": second, "remote": host} {
		forEachSenderKind(t, place+"/", func(t *testing.T, kind senderKind) {
			service := at.connect(t).receiver(fmt.Sprintf("service.%s.%s", place, kind))
			s := second.connect(t)
			control, client := s.controller(), reach(s, kind, service)
			producer, consumer := s.sender(kind, "q"), s.receiver("q")
			for _, options := range [][]sendOption{nil, {presettled}} {
				x := control.declare()
				x.post(producer, text("stored"))
				if d := client.send(text("request"), append(options, x.enlist)...); !d.presettled {
					d.expectOutcome(amqp.CodeRejected)
				}
				x.expectFailedCommit()
				expectNothingDelivered(client, service)
				expectNothingStored(producer, consumer)
			}
			s.conn.close()
		})
	}
}

func TestRolledBackSendIsNotDeliveredWithCoordinatorRoute(t *testing.T) {
	t.Parallel()
	host, _ := nonQueueNetwork(t, coordinatorRoute(""))
	forEachSenderKind(t, "", func(t *testing.T, kind senderKind) {
		subscriber := host.connect(t).receiver("topic." + string(kind))
		s := host.connect(t)
		publisher, x := reach(s, kind, subscriber), s.controller().declare()
		publisher.send(text("rolled back"), x.enlist)
		x.rollback()
		expectNothingDelivered(publisher, subscriber)
	})
}

func TestTransactionLimitIsPerClient(t *testing.T) {
	t.Parallel()
	for name, sections := range map[string][]string{"no-route": nil, "coordinator-route": {coordinatorRoute("")}} {
		simulated(t, name, func(t *simulation) {
			r := standalone(t, append(sections, queueSection("q"))...)
			start(r)
			awaitQueue(t, r.clients, "q")

			const attempts = 1500 // more than the limit of a client
			leaky := r.connect(t)
			control, producer := leaky.controller(), leaky.sender(named, "q")
			open := 0
			for ; open < attempts; open++ {
				declared := control.command(amqp.CodeDeclare)
				if declared.code != amqp.CodeDeclared {
					if !declared.rejectedWith(amqp.ErrCondResourceLimitExceeded) {
						t.Fatalf("declare %d: outcome %v, want declared or %s", open, declared, amqp.ErrCondResourceLimitExceeded)
					}
					break
				}
				x := &txn{control, declared.txnID}
				producer.send(text("uncommitted"), x.enlist).outcome() // The post binds the transaction to the broker.
			}
			if open == attempts {
				t.Errorf("one client opened %d transactions, want a limit", open)
			}

			s := r.connect(t)
			x := s.controller().declare()
			x.post(s.sender(named, "q"), text("committed"))
			x.commit()
			s.receiver("q").expectOnly("committed")
		})
	}
}

func TestLinkThatEndsInAMessageFailsCommit(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*session, *sender){
		"detach": func(_ *session, l *sender) { l.detach() },
		"end":    func(s *session, _ *sender) { s.end() },
	} {
		forBothRoles(t, name, func(t *simulation, role string) {
			r := interior(t, "R", queueSection("q"))
			port := r.listen(attributes{"role": role})
			start(r)
			awaitQueue(t, port, "q")
			s := dial(t, port).session()
			other := s.conn.session()
			l, x := other.sender(named, "q"), s.controller().declare()
			x.post(l, text("first"))
			l.prepare(text(largeBody(200<<10)), x.enlist).sendUpTo(100 << 10)
			end(other, l)
			expectRolledBackBy(t, "in the middle", x.discharge(false))
			r.agent(t).await("queue", "q", attributes{"msgDepth": 0})
		})
	}
}
