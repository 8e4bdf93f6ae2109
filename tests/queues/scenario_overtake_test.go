package queues

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/tests/internal/simnet"
)

// These tests cover clients whose commit overtakes the messages that lack credit.

// commitAsProton sends messages in x as far as each sender has credit, and then commits, as Proton does. It returns the outcome, and fails
// the test if the commit has succeeded without some of the messages.
func commitAsProton(x *txn, each int, senders ...*sender) outcome {
	time.Sleep(300 * time.Millisecond)
	buffered := 0
	for _, l := range senders {
		n := min(each, locked(l.conn, l.credit))
		for buffered += each - n; n > 0; n-- {
			l.send(text(""), x.enlist)
		}
	}
	got := x.discharge(false)
	if got.code == amqp.CodeAccepted && buffered > 0 {
		x.controller.t.Errorf("the commit has overtaken %d messages", buffered)
	}
	return got
}

// attachSenders attaches senders without waiting for the answers.
func attachSenders(s *session, address string, count int) (senders []*sender) {
	s.conn.do(func() {
		for range count {
			a := senderAttach()
			a.Target.Address = amqp.Some(address)
			senders = append(senders, &sender{s.sendAttach(address, a), named})
		}
	})
	return senders
}

func expectCommitted(t *simulation, got outcome) {
	if t.Helper(); got.code != amqp.CodeAccepted {
		t.Errorf("commit: outcome %v, want accepted", got)
	}
}

func expectRolledBackBy(t *simulation, limit string, got outcome) {
	if t.Helper(); !got.rejectedWith(condRollback) || !strings.Contains(got.String(), limit) {
		t.Errorf("commit: outcome %v, want a rollback that names %s", got, limit)
	}
}

// SEC 9.3: a limit never causes a partial commit.
func TestCommitOvertakesNoLimitedSender(t *testing.T) {
	t.Parallel()
	forBothRoles(t, "many new senders, and another session", func(t *simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 20`)
		start(r.router)
		s := r.login("alice")
		l, other := s.sender(named, "q"), s.conn.session().sender(named, "q")
		x := s.controller().declare()
		x.post(l, numbered(60)...)
		expectCommitted(t, commitAsProton(x, 30, append(attachSenders(s, "q", 40), other)...))
		r.agent(t).await("queue", "q", attributes{"msgDepth": 60 + 41*30})
	})
	forBothRoles(t, "beyond the advance of messages", func(t *simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 200`)
		start(r.router)
		s := r.login("alice")
		s.conn.patience = time.Minute
		c := s.controller()
		fill := func() (*txn, *sender) {
			x := c.declare()
			for range 18 {
				l := s.sender(named, "q")
				if time.Sleep(10 * time.Millisecond); locked(l.conn, l.credit) == 0 {
					return x, l
				}
				for range 250 {
					l.send(text(""), x.enlist)
				}
				l.detach()
			}
			t.Fatal("no new sender has had to wait")
			return nil, nil
		}
		x, l := fill()
		expectRolledBackBy(t, "maxMessagesPerSecond", commitAsProton(x, 5, l))
		r.agent(t).await("queue", "q", attributes{"msgDepth": 0})

		l.detach()
		x, l = fill()
		l.awaitCredit()
		expectCommitted(t, commitAsProton(x, 100, l))
	})
	forBothRoles(t, "other messages use the advance", func(t *simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 20`)
		start(r.router)
		s := r.login("alice")
		l, c := s.sender(named, "q"), s.controller()
		x := c.declare()
		l.put(numbered(240)...)
		expectRolledBackBy(t, "maxMessagesPerSecond", commitAsProton(x, 50, l))
		expectCommitted(t, commitAsProton(c.declare(), 50, l))
	})
	forBothRoles(t, "messages that are buffered at the declare", func(t *simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 20`)
		start(r.router)
		s := r.login("alice")
		l := s.sender(named, "q")
		l.put(numbered(30)...)
		x := s.controller().declare()
		sendPresettled(l, locked(l.conn, l.credit))
		commit := x.controller.prepare(command(amqp.CodeDischarge, x.id, false))
		commit.sendUpTo(5) // in two frames
		commit.finish()
		expectRolledBackBy(t, "maxMessagesPerSecond", commit.outcome())
	})
	forBothRoles(t, "a large transaction that waits for credit", func(t *simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 50`)
		start(r.router)
		s := r.login("alice")
		c := s.controller()
		for _, size := range []int{250, 500, 1000} {
			for attempt := 1; ; attempt++ { // its last message may happen to reach a ceiling
				x, l := c.declare(), s.sender(named, "q")
				if x.post(l, numbered(size)...); x.discharge(false).code == amqp.CodeAccepted {
					break
				} else if attempt == 8 {
					t.Fatalf("no transaction of %d messages has committed", size)
				}
				l.detach()
			}
		}
	})
	for name, other := range map[string]func(*session) func(){
		"a sender that is always at its limit": func(s *session) func() { return sendingOn(s.sender(named, "q"), text(""), presettled) },
		"a new sender for each other message": func(s *session) func() {
			return func() {
				l := s.sender(named, "q")
				l.put(text(""))
				l.detach()
			}
		},
	} {
		forBothRoles(t, name, func(t *simulation, role string) {
			r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 100, "maxAttachesPerSecond": 5`)
			start(r.router)
			s, own := r.login("alice"), r.login("alice")
			l, c := s.sender(named, "q"), s.controller()
			ownSender, ownController := own.sender(named, "q"), own.controller()
			failed := 0
			countFor(time.Minute, other(s), func() {
				if got := commitAsProton(c.declare(), 1, l); got.code != amqp.CodeAccepted {
					expectRolledBackBy(t, "a connection of its own", got)
					failed++
				}
				expectCommitted(t, commitAsProton(ownController.declare(), 1, ownSender))
			})
			if failed == 0 {
				t.Error("no commit beside the other sender has failed")
			}
		})
	}
	forBothRoles(t, "the limit is added after a declare in two frames", func(t *simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 0`)
		start(r.router)
		s := r.login("alice")
		l, c := s.sender(named, "q"), s.controller()
		d := c.prepare(command(amqp.CodeDeclare))
		d.sendUpTo(5)
		d.finish()
		x := &txn{c, d.outcome().txnID}
		l.awaitCredit()
		r.setLimits(`"maxMessagesPerSecond": 20`)
		for range locked(l.conn, l.credit) {
			l.send(text(""), x.enlist)
		}
		l.awaitCredit()
		expectRolledBackBy(t, "no credit", x.discharge(false))
	})
	forBothRoles(t, "the limit is removed", func(t *simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 20`)
		start(r.router)
		s := r.login("alice")
		l, x := s.sender(named, "q"), s.controller().declare()
		l.put(numbered(240)...)
		time.Sleep(310 * time.Millisecond)
		r.setLimits(`"maxMessagesPerSecond": 0`)
		for range locked(l.conn, l.credit) {
			l.send(text(""), x.enlist)
		}
		expectRolledBackBy(t, "no credit", x.discharge(false))
	})
	for _, address := range []string{"q", "routed"} {
		simulated(t, "beyond the advance of attaches/"+address, func(t *simulation) {
			r := newLimitedRouter(t, "normal", `"maxAttachesPerSecond": 2`)
			r.startFor(address)
			s := r.login("alice")
			s.conn.patience = time.Minute
			c := s.controller()
			x := c.declare()
			senders := attachSenders(s.conn.session(), address, 30)
			expectRolledBackBy(t, "maxAttachesPerSecond", commitAsProton(x, 1, senders...))
			senders[29].awaitCredit()
			expectCommitted(t, commitAsProton(c.declare(), 1, senders...))
			r.connect(t).receiver(address).expectOnly(make([]string, 30)...)
		})
	}
}

// startEdgeTransactions returns a client's sender and controller, in two sessions at an edge router that R limits.
func startEdgeTransactions(t *simulation, address string) (*limitedRouter, *sender, *controller) {
	r, site := newLimitedRouter(t, "edge", `"maxMessagesPerSecond": 20`), edge(t, "E")
	site.connectTo(r.port)
	r.startFor(address, site)
	s := site.connect(t)
	s.conn.patience = 2 * time.Minute
	l := s.conn.session().sender(named, address)
	l.awaitCredit()
	return r, l, s.controller()
}

// SEC 9.5: a link stays limited although no flow says so again.
func TestCommitAtAnEdgeRouterWithALongDebt(t *testing.T) {
	t.Parallel()
	for _, kind := range senderKinds {
		simulated(t, fmt.Sprint(kind), func(t *simulation) {
			r, site := newLimitedRouter(t, "edge", `"maxBytesPerSecond": 10000`), edge(t, "E")
			site.connectTo(r.port)
			r.startFor("q", site)
			s := site.connect(t)
			s.conn.patience = 10 * time.Minute
			l, c := s.sender(kind, "q"), s.controller()
			l.awaitCredit()
			site.connect(t).sender(named, "q").put(text(largeBody(2_000_000)))
			for range 240 {
				l.send(text(""))
			}
			time.Sleep(130 * time.Second)
			expectRolledBackBy(t, "rate limit", commitAsProton(c.declare(), 100, l))
		})
	}
}

// SEC 9.5: the limit of an interior router causes no partial commit at an edge router.
func TestCommitAtALimitedEdgeRouter(t *testing.T) {
	t.Parallel()
	for _, address := range []string{"q", "routed"} {
		simulated(t, "rate/"+address, func(t *simulation) {
			r, l, c := startEdgeTransactions(t, address)
			count := countFor(4*time.Minute, func() { expectCommitted(t, commitAsProton(c.declare(), 100, l)) })
			expectNear(t, "transactions in four minutes", count, 48)
			r.connect(t).receiver(address).expectOnly(make([]string, 100*(count+1))...)
		})
		simulated(t, "behind other messages/"+address, func(t *simulation) {
			_, l, c := startEdgeTransactions(t, address)
			sendPresettled(l, 240)
			expectRolledBackBy(t, "rate limit", commitAsProton(c.declare(), 100, l))
			time.Sleep(10 * time.Second)
			expectCommitted(t, commitAsProton(c.declare(), 100, l))
		})
	}
	simulated(t, "the uplink ends while a routed commit waits", func(t *simulation) {
		r, l, c := startEdgeTransactions(t, "routed")
		x := c.declare()
		for range 100 {
			l.send(text(""), x.enlist)
		}
		time.AfterFunc(time.Second, func() { t.network.Reset(simnet.Between(r.id, "E")) })
		expectRolledBackBy(t, "was lost", x.discharge(false))
	})
	simulated(t, "a routed transaction does not wait for another's messages", func(t *simulation) {
		_, other, c := startEdgeTransactions(t, "routed")
		x, near := c.declare(), c.session.sender(named, "routed")
		for range 150 {
			other.send(text(""), x.enlist)
			near.send(text(""), x.enlist)
		}
		began := time.Now()
		if c.declare().commit(); time.Since(began) > time.Second {
			t.Errorf("an empty transaction took %v", time.Since(began))
		}
	})
	simulated(t, "the uplink ends after Qpid JMS has sent a routed commit", func(t *simulation) {
		r, site := newLimitedRouter(t, "edge", `"maxMessagesPerSecond": 0`), edge(t, "E")
		site.connectTo(r.port)
		r.startFor("routed", site)
		c := dialAs(t, site.clients, qpidJMS).session().controller()
		x := c.declare()
		end := t.network.Block(func(from, to string) bool { return from == "R" && to == "E" })
		d := c.send(command(amqp.CodeDischarge, x.id, false))
		time.Sleep(500 * time.Millisecond)
		t.network.Reset(simnet.Between("R", "E"))
		end()
		if c.expectDetach("qd:routed-link-lost"); locked(c.conn, d.answered) {
			t.Errorf("the commit has the outcome %v, which JMS reports as a rollback", d.outcome())
		}
	})
	for _, commit := range []string{"waits", "comes later", "waits for a client that has left"} {
		simulated(t, "the broker detaches a sender, and the routed commit "+commit, func(t *simulation) {
			r, _, c := startEdgeTransactions(t, "routed")
			r.far.agent(t).must("CREATE", "queue", "routed.b", nil)
			near, l, x := c.session.sender(named, "routed"), c.conn.session().sender(named, "routed.b"), c.declare()
			sendPresettled(l, 80) // so that the broker has none of its messages of the transaction
			for range 100 {
				near.send(text(""), x.enlist)
				l.send(text(""), x.enlist)
			}
			d := c.prepare(command(amqp.CodeDischarge, x.id, false))
			if commit != "comes later" {
				d.finish()
			}
			if time.Sleep(100 * time.Millisecond); strings.HasSuffix(commit, "left") {
				c.conn.cut()
			}
			r.far.agent(t).must("DELETE", "queue", "routed.b", nil)
			if time.Sleep(20 * time.Second); strings.HasSuffix(commit, "left") {
				if links := r.query(t, "router.link", "linkName"); strings.Contains(fmt.Sprint(links), c.name) {
					t.Errorf("the link to the coordinator remains: %v", links)
				}
				return
			}
			d.finish()
			expectRolledBackBy(t, "", d.outcome())
			c.expectDetach(condRollback)
			r.far.agent(t).await("queue", "routed", attributes{"msgDepth": 0})
		})
	}
	simulated(t, "a routed command with a transactional state", func(t *simulation) {
		_, l, c := startEdgeTransactions(t, "routed")
		x := c.declare()
		for range 100 {
			l.send(text(""), x.enlist)
		}
		c.send(command(amqp.CodeDischarge, x.id, true))
		c.send(command(amqp.CodeDeclare), x.enlist).outcome()
	})
	simulated(t, "after a routed rollback", func(t *simulation) {
		_, l, c := startEdgeTransactions(t, "routed")
		x := c.declare()
		for range 150 {
			l.send(text(""), x.enlist)
		}
		x.rollback()
		expectCommitted(t, commitAsProton(c.declare(), 100, l))
	})
	simulated(t, "paused by a drain", func(t *simulation) {
		r, l, c := startEdgeTransactions(t, "q")
		r.connect(t).receiver("service").grant(10)
		l.conn.session().sender(named, "service").send(text("")) // stays unsettled, so the close takes its time
		x := c.declare()
		x.post(l, text(""))
		go r.process.(*simProcess).drain()
		expectRolledBackBy(t, "may have overtaken", commitAsProton(x, 10, l))
	})
	simulated(t, "no uplink", func(t *simulation) {
		r, l, c := startEdgeTransactions(t, "q")
		killAndWait(r.router)
		time.Sleep(time.Second)
		expectRolledBackBy(t, "was unavailable", commitAsProton(c.declare(), 10, l))
	})
	simulated(t, "after rollbacks, and beside busy senders", func(t *simulation) {
		r, site := newLimitedRouter(t, "edge", `"maxMessagesPerSecond": 10`), edge(t, "E")
		site.connectTo(r.port)
		r.startFor("q", site)
		s := site.connect(t)
		s.conn.patience = 10 * time.Minute
		l, c := s.sender(named, "q"), s.controller()
		for range 3 {
			x := c.declare()
			for range 100 {
				l.send(text(""), x.enlist)
			}
			x.rollback()
		}
		expectCommitted(t, commitAsProton(c.declare(), 100, l))
		for range 80 {
			sendPresettled(site.connect(t).sender(anonymous, "q"), 20)
		}
		for range 3 {
			expectCommitted(t, commitAsProton(c.declare(), 5, l))
		}
	})
}

// QUEUE 9.3: the credit returns while a commit is in flight, and the buffered messages of failed transactions precede those of the next.
func TestCommitAfterAnInterruption(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		c, access := startClusterAndAccess(t, queueSection("q"))
		s := access.connect(t)
		l, controller := s.sender(named, "q"), s.controller()
		l.awaitCredit()
		first := controller.declare()
		l.put(text("not in the transaction"))
		c.transferFrom(c.awaitLeader())
		time.Sleep(10 * time.Second)
		l.awaitCredit()
		expectRolledBackBy(t, "may have overtaken", first.discharge(false))

		second := controller.declare()
		l.send(text("late"), first.enlist).expectOutcome(amqp.CodeRejected)
		expectRolledBackBy(t, "may have overtaken", second.discharge(false))
		expectCommitted(t, commitAsProton(controller.declare(), 10, l))
	})
}

// SEC 8.5: a connection that is being closed can complete a transaction, but not commit a part of one.
func TestCommitWhileTheConnectionCloses(t *testing.T) {
	t.Parallel()
	forBothRoles(t, "reconnect", func(t *simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 0`)
		start(r.router)
		s := r.login("alice")
		l, c := s.sender(named, "q"), s.controller()
		x, y := c.declare(), c.declare()
		x.post(l, text(""))
		r.agent(t).must("CREATE", "reconnect", "all", attributes{"user": "alice"})
		expectCommitted(t, commitAsProton(x, 10, l))
		expectRolledBackBy(t, "closing the connection", commitAsProton(y, 300, l))
		r.agent(t).await("queue", "q", attributes{"msgDepth": 11})
	})
}

// SEC 8.5: the rule is not for the connection of an edge router, whose other clients use up their credit.
func TestRoutedCommitPassesAClosingUplink(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r, l, c := startEdgeTransactions(t, "routed")
		r.connect(t).receiver("service").grant(10)
		l.conn.session().sender(named, "service").send(text("")) // stays unsettled, so the close takes its time
		x := c.declare()
		x.post(l, text(""))
		go r.process.(*simProcess).drain()
		time.Sleep(1500 * time.Millisecond)
		x.commit()
	})
}

// SEC 9.2: the credit that a sender keeps for a transaction ends before the cut, because its next message may be presettled.
func TestFirstPresettledMessageJustBeforeTheCut(t *testing.T) {
	t.Parallel()
	simulate(t, 20*time.Millisecond, func(t *simulation) {
		r := newLimitedRouter(t, "broker", `"maxMessagesPerSecond": 0`)
		start(r.router)
		s := r.login("alice")
		l, sent := s.sender(named, "q"), 0
		l.awaitCredit()
		s.controller().declare()
		r.agent(t).mustCreate("reconnect", "all", attributes{"user": "alice"})
		time.Sleep(4900 * time.Millisecond)
		for range 100 {
			m := l.prepare(text(""), presettled)
			if locked(l.conn, func() bool { return l.conn.err == nil && m.tryWriteTransfer(&amqp.Transfer{}, m.payload) }) {
				sent++
			}
			time.Sleep(10 * time.Millisecond)
		}
		r.agent(t).await("queue", "q", attributes{"msgDepth": sent})
	})
}
