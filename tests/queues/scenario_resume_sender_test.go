package queues

import (
	"bytes"
	"strconv"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/tests/internal/simnet"
)

// QUEUE 9.3: two messages are in flight when the broker dies, and only the first is stored.
func TestSendsDuringACrashAreStoredOnce(t *testing.T) {
	t.Parallel()
	forEachSenderKind(t, "", func(t *testing.T, kind senderKind) {
		t.Parallel()
		forInterruptions(t, []string{"crash", "leader-kill"}, nil, func(t *simulation, n interruption) {
			producer, want := n.access.connect(t).sender(kind, "q"), []string{"outcome lost", "message lost"}
			producer.put(durable("before"))
			resetAnswers := t.loseTraffic(n.host, n.access)
			sent := []*delivery{producer.send(durable("outcome lost"))}
			n.host.agent(t).await("queue", "q", attributes{"msgDepth": 2})
			resetMessages := t.loseTraffic(n.access, n.host)
			sent = append(sent, producer.send(durable("message lost")))
			time.Sleep(100 * time.Millisecond)
			n.begin()
			resetAnswers()
			resetMessages()
			time.Sleep(time.Second)
			if kind == anonymous { // A named sender has no credit now.
				sent = append(sent, producer.send(durable("during")))
				want = append(want, "during")
			}
			time.Sleep(time.Second)
			n.end()
			producer.put(durable("after"))
			for _, d := range sent {
				d.expectOutcome(amqp.CodeAccepted)
			}
			consumer := n.access.connect(t).receiver("q")
			consumer.fetch("before")
			consumer.expectOnly(append(want, "after")...)
		})
	})
}

// QUEUE 9.3: JMS reports any other outcome to the connection's exception listener, which many applications take for the connection's end.
func TestLostTransactionalSendFailsOnlyItsCommit(t *testing.T) {
	t.Parallel()
	forEachSenderKind(t, "", func(t *testing.T, kind senderKind) {
		t.Parallel()
		forInterruptions(t, []string{"crash", "leader-kill"}, nil, func(t *simulation, n interruption) {
			s := n.access.connect(t)
			producer, x := s.sender(kind, "q"), s.controller().declare()
			x.post(producer, durable("arrived"))
			reset := t.loseTraffic(n.access, n.host)
			lost := producer.send(durable("lost"), x.enlist)
			time.Sleep(100 * time.Millisecond)
			n.begin()
			reset()
			n.end()
			if got := lost.expectOutcome(amqp.CodeAccepted); !bytes.Equal(got.txnID, x.id) {
				t.Errorf("the outcome is %v, want one in the transaction", got)
			}
			x.expectFailedCommit()
			expectNothingStored(producer, s.receiver("q"))
		})
	})
}

// QUEUE 5.5: the sender's link stays on the slow path, and the later control link takes the direct one.
func TestRollbackThatOvertakesItsSendFailsNoSend(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host := interior(t, "A", storeSection(t), queueSection("q"))
		transit := interior(t, "B").join(host)
		access := interior(t, "X").join(transit, host)
		heal := t.network.Block(simnet.Between("A", "X"))
		start(host, transit, access)
		awaitQueue(t, access.clients, "q")
		s := access.connect(t)
		producer := s.sender(named, "q")
		producer.awaitCredit()
		heal()
		awaitMesh(host, access)
		t.network.Delay(simnet.Between("A", "B"), 100*time.Millisecond)
		x := s.controller().declare()
		sent := producer.send(durable("rolled back"), x.enlist)
		x.rollback()
		sent.expectOutcome(amqp.CodeAccepted)
		expectNothingStored(producer, s.receiver("q"))
	})
}

// QUEUE 9.2: a sender does not wait for the idle timeout of the silent connection.
func TestSenderLeavesASilentPath(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host := interior(t, "A", storeSection(t), queueSection("q"))
		via := interior(t, "B").join(host)
		access := interior(t, "C").join(host, via)
		start(host, via, access)
		time.Sleep(10 * time.Second) // until the route is direct
		producer := access.connect(t).sender(named, "q")
		producer.put(number(0))

		t.Cleanup(t.network.Block(simnet.Between("A", "C")))
		began := time.Now()
		producer.put(number(1), number(2))
		if took := time.Since(began); took > 8*time.Second {
			t.Errorf("the sends took %v, want at most 8s", took)
		}
		host.connect(t).receiver("q").expectOnly("0", "1", "2")
	})
}

func TestKeptMessagesCountAgainstMessageMemory(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		const limit, size, count = 2 << 20, 32 << 10, 100
		host, access := startHostAndAccess(t, attributes{"messageMemory": limit})
		producer := access.connect(t).sender(anonymous, "q")
		host.process.Terminate(t)
		access.awaitOffline(host)
		var sent []*delivery
		for n := range count {
			m := number(n)
			m.Properties.Subject = amqp.Some(largeBody(size))
			sent = append(sent, producer.send(m))
		}
		time.Sleep(time.Second)
		start(host)

		var accepted []string
		for n, d := range sent {
			if got := d.outcome(); got.code == amqp.CodeAccepted {
				accepted = append(accepted, strconv.Itoa(n))
			} else if !got.rejectedWith(amqp.ErrCondResourceLimitExceeded) {
				t.Errorf("message %d: outcome %v, want accepted, or rejected with %s", n, got, amqp.ErrCondResourceLimitExceeded)
			}
		}
		if len(accepted) == 0 || len(accepted) > limit/size {
			t.Errorf("%d of %d messages were accepted, want 1 to %d", len(accepted), count, limit/size)
		}
		host.connect(t).receiver("q").expectOnly(accepted...)
	})
}

// QUEUE 9.3: the reason says whether the message may be stored.
func TestSendsAreRejectedAfterAMinute(t *testing.T) {
	t.Parallel()
	for _, kind := range senderKinds {
		simulated(t, string(kind), func(t *simulation) {
			host, access := startHostAndAccess(t, nil)
			s := access.connect(t)
			producer, relayed := s.sender(kind, "q"), s.sender(anonymous, "q")
			producer.put(durable("before"))
			reset := t.loseTraffic(access, host)
			inFlight := producer.send(durable("in flight"))
			time.Sleep(100 * time.Millisecond)
			host.process.Kill()
			reset()
			access.awaitOffline(host)
			waiting := relayed.send(durable("waiting")) // A named sender has no credit now.

			time.Sleep(55 * time.Second)
			if locked(producer.conn, func() bool { return inFlight.answered() || waiting.answered() }) {
				t.Fatal("a message has an outcome after 55s, want none before a minute has passed")
			}
			time.Sleep(10 * time.Second)
			for want, d := range map[amqp.Symbol]*delivery{"qd:send-in-doubt": inFlight, "qd:queue-unavailable": waiting} {
				if got := parseOutcome(locked(producer.conn, func() amqp.Raw { return d.peerState })); !got.rejectedWith(want) {
					t.Errorf("delivery %d: outcome %v after 65s, want rejected with %s", d.id, got, want)
				}
			}
			start(host)
			producer.put(durable("after"))
			consumer := access.connect(t).receiver("q")
			consumer.fetch("before")
			consumer.expectOnly("after")
		})
	}
}

// QUEUE 5.6 also applies with the link routes that transactions needed in earlier releases.
func TestLinkRoutedCommitAtFailoverIsRolledBack(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		leader, access := startLeaderAndFollower(t, queueSection("routed"), coordinatorRoute(""),
			section("linkRoute", attributes{"prefix": "routed", "direction": "in", "containerId": "broker"}))
		var pending []pendingCommit
		for _, address := range []string{"q", "routed"} {
			s := access.connect(t)
			control, producer := s.controller(), s.sender(named, address)
			committed, open := control.declare(), control.declare()
			committed.post(producer, durable("committed"))
			committed.commit()
			open.post(producer, durable("open"))
			pending = append(pending, pendingCommit{open, producer})
		}
		reset := t.loseTraffic(access, leader)
		commits := []*delivery{pending[0].start(), pending[1].start()}
		leader.process.Kill()
		reset()
		for i, commit := range commits {
			address := pending[i].producer.address
			if got := commit.outcome(); !got.rejectedWith(condRollback) {
				t.Errorf("commit to %s: outcome %v, want rejected with %s", address, got, condRollback)
			}
			consumer := access.connect(t).receiver(address)
			consumer.fetch("committed")
			consumer.expectOnly()
		}
	})
}
