package resumption

import (
	"bytes"
	"strconv"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// QUEUE 9.3: two messages are in flight when the broker dies, and only the first is stored.
func TestSendsDuringACrashAreStoredOnce(t *testing.T) {
	t.Parallel()
	ForEachSenderKind(t, "", func(t *testing.T, kind SenderKind) {
		t.Parallel()
		ForInterruptions(t, []string{"crash", "leader-kill"}, nil, func(t *Simulation, n Interruption) {
			producer, want := n.Access.Connect(t).Sender(kind, "q"), []string{"outcome lost", "message lost"}
			producer.Put(Durable("before"))
			resetAnswers := t.LoseTraffic(n.Host, n.Access)
			sent := []*Delivery{producer.Send(Durable("outcome lost"))}
			n.Host.Agent(t).Await("queue", "q", Attributes{"msgDepth": 2})
			resetMessages := t.LoseTraffic(n.Access, n.Host)
			sent = append(sent, producer.Send(Durable("message lost")))
			time.Sleep(100 * time.Millisecond)
			n.Begin()
			resetAnswers()
			resetMessages()
			time.Sleep(time.Second)
			if kind == Anonymous { // A named sender has no credit now.
				sent = append(sent, producer.Send(Durable("during")))
				want = append(want, "during")
			}
			time.Sleep(time.Second)
			n.End()
			producer.Put(Durable("after"))
			for _, d := range sent {
				d.ExpectOutcome(amqp.CodeAccepted)
			}
			consumer := n.Access.Connect(t).Receiver("q")
			consumer.Fetch("before")
			consumer.ExpectOnly(append(want, "after")...)
		})
	})
}

// QUEUE 9.3: JMS reports any other outcome to the connection's exception listener, which many applications take for the connection's end.
func TestLostTransactionalSendFailsOnlyItsCommit(t *testing.T) {
	t.Parallel()
	ForEachSenderKind(t, "", func(t *testing.T, kind SenderKind) {
		t.Parallel()
		ForInterruptions(t, []string{"crash", "leader-kill"}, nil, func(t *Simulation, n Interruption) {
			s := n.Access.Connect(t)
			producer, x := s.Sender(kind, "q"), s.Controller().Declare()
			x.Post(producer, Durable("arrived"))
			reset := t.LoseTraffic(n.Access, n.Host)
			lost := producer.Send(Durable("lost"), x.Enlist)
			time.Sleep(100 * time.Millisecond)
			n.Begin()
			reset()
			n.End()
			if got := lost.ExpectOutcome(amqp.CodeAccepted); !bytes.Equal(got.TxnID, x.ID) {
				t.Errorf("the outcome is %v, want one in the transaction", got)
			}
			x.ExpectFailedCommit()
			ExpectNothingStored(producer, s.Receiver("q"))
		})
	})
}

// QUEUE 5.5: the sender's link stays on the slow path, and the later control link takes the direct one.
func TestRollbackThatOvertakesItsSendFailsNoSend(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host := Interior(t, "A", StoreSection(t), QueueSection("q"))
		transit := Interior(t, "B").Join(host)
		access := Interior(t, "X").Join(transit, host)
		heal := t.Network.Block(simnet.Between("A", "X"))
		Start(host, transit, access)
		AwaitQueue(t, access.Clients, "q")
		s := access.Connect(t)
		producer := s.Sender(Named, "q")
		producer.AwaitCredit()
		heal()
		AwaitMesh(host, access)
		t.Network.Delay(simnet.Between("A", "B"), 100*time.Millisecond)
		x := s.Controller().Declare()
		sent := producer.Send(Durable("rolled back"), x.Enlist)
		x.Rollback()
		sent.ExpectOutcome(amqp.CodeAccepted)
		ExpectNothingStored(producer, s.Receiver("q"))
	})
}

// QUEUE 9.2: a sender does not wait for the idle timeout of the silent connection.
func TestSenderLeavesASilentPath(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host := Interior(t, "A", StoreSection(t), QueueSection("q"))
		via := Interior(t, "B").Join(host)
		access := Interior(t, "C").Join(host, via)
		Start(host, via, access)
		time.Sleep(10 * time.Second) // until the route is direct
		producer := access.Connect(t).Sender(Named, "q")
		producer.Put(Number(0))

		t.Cleanup(t.Network.Block(simnet.Between("A", "C")))
		began := time.Now()
		producer.Put(Number(1), Number(2))
		if took := time.Since(began); took > 8*time.Second {
			t.Errorf("the sends took %v, want at most 8s", took)
		}
		host.Connect(t).Receiver("q").ExpectOnly("0", "1", "2")
	})
}

func TestKeptMessagesCountAgainstMessageMemory(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const limit, size, count = 2 << 20, 32 << 10, 100
		host, access := StartHostAndAccess(t, Attributes{"messageMemory": limit})
		producer := access.Connect(t).Sender(Anonymous, "q")
		host.Process.Terminate(t)
		access.AwaitOffline(host)
		var sent []*Delivery
		for n := range count {
			m := Number(n)
			m.Properties.Subject = amqp.Some(LargeBody(size))
			sent = append(sent, producer.Send(m))
		}
		time.Sleep(time.Second)
		Start(host)

		var accepted []string
		for n, d := range sent {
			if got := d.Outcome(); got.Code == amqp.CodeAccepted {
				accepted = append(accepted, strconv.Itoa(n))
			} else if !got.RejectedWith(amqp.ErrCondResourceLimitExceeded) {
				t.Errorf("message %d: outcome %v, want accepted, or rejected with %s", n, got, amqp.ErrCondResourceLimitExceeded)
			}
		}
		if len(accepted) == 0 || len(accepted) > limit/size {
			t.Errorf("%d of %d messages were accepted, want 1 to %d", len(accepted), count, limit/size)
		}
		host.Connect(t).Receiver("q").ExpectOnly(accepted...)
	})
}

// QUEUE 9.3: the reason says whether the message may be stored.
func TestSendsAreRejectedAfterAMinute(t *testing.T) {
	t.Parallel()
	for _, kind := range SenderKinds {
		Simulated(t, string(kind), func(t *Simulation) {
			host, access := StartHostAndAccess(t, nil)
			s := access.Connect(t)
			producer, relayed := s.Sender(kind, "q"), s.Sender(Anonymous, "q")
			producer.Put(Durable("before"))
			reset := t.LoseTraffic(access, host)
			inFlight := producer.Send(Durable("in flight"))
			time.Sleep(100 * time.Millisecond)
			host.Process.Kill()
			reset()
			access.AwaitOffline(host)
			waiting := relayed.Send(Durable("waiting")) // A named sender has no credit now.

			time.Sleep(55 * time.Second)
			if Locked(producer.Conn, func() bool { return inFlight.Answered() || waiting.Answered() }) {
				t.Fatal("a message has an outcome after 55s, want none before a minute has passed")
			}
			time.Sleep(10 * time.Second)
			for want, d := range map[amqp.Symbol]*Delivery{"qd:send-in-doubt": inFlight, "qd:queue-unavailable": waiting} {
				if got := ParseOutcome(Locked(producer.Conn, func() amqp.Raw { return d.PeerState })); !got.RejectedWith(want) {
					t.Errorf("delivery %d: outcome %v after 65s, want rejected with %s", d.ID, got, want)
				}
			}
			Start(host)
			producer.Put(Durable("after"))
			consumer := access.Connect(t).Receiver("q")
			consumer.Fetch("before")
			consumer.ExpectOnly("after")
		})
	}
}

// QUEUE 5.6 also applies with the link routes that transactions needed in earlier releases.
func TestLinkRoutedCommitAtFailoverIsRolledBack(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		leader, access := StartLeaderAndFollower(t, QueueSection("routed"), CoordinatorRoute(""),
			Section("linkRoute", Attributes{"prefix": "routed", "direction": "in", "containerId": "broker"}))
		var pending []pendingCommit
		for _, address := range []string{"q", "routed"} {
			s := access.Connect(t)
			control, producer := s.Controller(), s.Sender(Named, address)
			committed, open := control.Declare(), control.Declare()
			committed.Post(producer, Durable("committed"))
			committed.Commit()
			open.Post(producer, Durable("open"))
			pending = append(pending, pendingCommit{open, producer})
		}
		reset := t.LoseTraffic(access, leader)
		commits := []*Delivery{pending[0].start(), pending[1].start()}
		leader.Process.Kill()
		reset()
		for i, commit := range commits {
			address := pending[i].producer.Address
			if got := commit.Outcome(); !got.RejectedWith(CondRollback) {
				t.Errorf("commit to %s: outcome %v, want rejected with %s", address, got, CondRollback)
			}
			consumer := access.Connect(t).Receiver(address)
			consumer.Fetch("committed")
			consumer.ExpectOnly()
		}
	})
}
