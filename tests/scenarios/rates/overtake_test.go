package rates

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// These tests cover clients whose commit overtakes the messages that lack credit.

// commitAsProton sends messages in x as far as each sender has credit, and then commits, as Proton does. It returns the outcome, and fails
// the test if the commit has succeeded without some of the messages.
func commitAsProton(x *Txn, each int, senders ...*Sender) Outcome {
	time.Sleep(300 * time.Millisecond)
	buffered := 0
	for _, l := range senders {
		n := min(each, Locked(l.Conn, l.Credit))
		for buffered += each - n; n > 0; n-- {
			l.Send(Text(""), x.Enlist)
		}
	}
	got := x.Discharge(false)
	if got.Code == amqp.CodeAccepted && buffered > 0 {
		x.Controller.T.Errorf("the commit has overtaken %d messages", buffered)
	}
	return got
}

func expectCommitted(t *Simulation, got Outcome) {
	if t.Helper(); got.Code != amqp.CodeAccepted {
		t.Errorf("commit: outcome %v, want accepted", got)
	}
}

// SEC 9.3: a limit never causes a partial commit.
func TestCommitOvertakesNoLimitedSender(t *testing.T) {
	t.Parallel()
	ForBothRoles(t, "many new senders, and another session", func(t *Simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 20`)
		Start(r.Router)
		s := r.login("alice")
		l, other := s.Sender(Named, "q"), s.Conn.Session().Sender(Named, "q")
		x := s.Controller().Declare()
		x.Post(l, Numbered(60)...)
		expectCommitted(t, commitAsProton(x, 30, append(AttachSenders(s, "q", 40), other)...))
		r.Agent(t).Await("queue", "q", Attributes{"msgDepth": 60 + 41*30})
	})
	ForBothRoles(t, "beyond the advance of messages", func(t *Simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 200`)
		Start(r.Router)
		s := r.login("alice")
		s.Conn.Patience = time.Minute
		c := s.Controller()
		fill := func() (*Txn, *Sender) {
			x := c.Declare()
			for range 18 {
				l := s.Sender(Named, "q")
				if time.Sleep(10 * time.Millisecond); Locked(l.Conn, l.Credit) == 0 {
					return x, l
				}
				for range 250 {
					l.Send(Text(""), x.Enlist)
				}
				l.Detach()
			}
			t.Fatal("no new sender has had to wait")
			return nil, nil
		}
		x, l := fill()
		ExpectRolledBackBy(t, "maxMessagesPerSecond", commitAsProton(x, 5, l))
		r.Agent(t).Await("queue", "q", Attributes{"msgDepth": 0})

		l.Detach()
		x, l = fill()
		l.AwaitCredit()
		expectCommitted(t, commitAsProton(x, 100, l))
	})
	ForBothRoles(t, "other messages use the advance", func(t *Simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 20`)
		Start(r.Router)
		s := r.login("alice")
		l, c := s.Sender(Named, "q"), s.Controller()
		x := c.Declare()
		l.Put(Numbered(240)...)
		ExpectRolledBackBy(t, "maxMessagesPerSecond", commitAsProton(x, 50, l))
		expectCommitted(t, commitAsProton(c.Declare(), 50, l))
	})
	ForBothRoles(t, "messages that are buffered at the declare", func(t *Simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 20`)
		Start(r.Router)
		s := r.login("alice")
		l := s.Sender(Named, "q")
		l.Put(Numbered(30)...)
		x := s.Controller().Declare()
		SendPresettled(l, Locked(l.Conn, l.Credit))
		commit := x.Controller.Prepare(Command(amqp.CodeDischarge, x.ID, false))
		commit.SendUpTo(5) // in two frames
		commit.Finish()
		ExpectRolledBackBy(t, "maxMessagesPerSecond", commit.Outcome())
	})
	ForBothRoles(t, "a large transaction that waits for credit", func(t *Simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 50`)
		Start(r.Router)
		s := r.login("alice")
		c := s.Controller()
		for _, size := range []int{250, 500, 1000} {
			for attempt := 1; ; attempt++ { // its last message may happen to reach a ceiling
				x, l := c.Declare(), s.Sender(Named, "q")
				if x.Post(l, Numbered(size)...); x.Discharge(false).Code == amqp.CodeAccepted {
					break
				} else if attempt == 8 {
					t.Fatalf("no transaction of %d messages has committed", size)
				}
				l.Detach()
			}
		}
	})
	for name, other := range map[string]func(*Session) func(){
		"a sender that is always at its limit": func(s *Session) func() { return sendingOn(s.Sender(Named, "q"), Text(""), Presettled) },
		"a new sender for each other message": func(s *Session) func() {
			return func() {
				l := s.Sender(Named, "q")
				l.Put(Text(""))
				l.Detach()
			}
		},
	} {
		ForBothRoles(t, name, func(t *Simulation, role string) {
			r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 100, "maxAttachesPerSecond": 5`)
			Start(r.Router)
			s, own := r.login("alice"), r.login("alice")
			l, c := s.Sender(Named, "q"), s.Controller()
			ownSender, ownController := own.Sender(Named, "q"), own.Controller()
			failed := 0
			countFor(time.Minute, other(s), func() {
				if got := commitAsProton(c.Declare(), 1, l); got.Code != amqp.CodeAccepted {
					ExpectRolledBackBy(t, "a connection of its own", got)
					failed++
				}
				expectCommitted(t, commitAsProton(ownController.Declare(), 1, ownSender))
			})
			if failed == 0 {
				t.Error("no commit beside the other sender has failed")
			}
		})
	}
	ForBothRoles(t, "the limit is added after a declare in two frames", func(t *Simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 0`)
		Start(r.Router)
		s := r.login("alice")
		l, c := s.Sender(Named, "q"), s.Controller()
		d := c.Prepare(Command(amqp.CodeDeclare))
		d.SendUpTo(5)
		d.Finish()
		x := &Txn{Controller: c, ID: d.Outcome().TxnID}
		l.AwaitCredit()
		r.setLimits(`"maxMessagesPerSecond": 20`)
		for range Locked(l.Conn, l.Credit) {
			l.Send(Text(""), x.Enlist)
		}
		l.AwaitCredit()
		ExpectRolledBackBy(t, "no credit", x.Discharge(false))
	})
	ForBothRoles(t, "the limit is removed", func(t *Simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 20`)
		Start(r.Router)
		s := r.login("alice")
		l, x := s.Sender(Named, "q"), s.Controller().Declare()
		l.Put(Numbered(240)...)
		time.Sleep(310 * time.Millisecond)
		r.setLimits(`"maxMessagesPerSecond": 0`)
		for range Locked(l.Conn, l.Credit) {
			l.Send(Text(""), x.Enlist)
		}
		ExpectRolledBackBy(t, "no credit", x.Discharge(false))
	})
	for _, address := range []string{"q", "routed"} {
		Simulated(t, "beyond the advance of attaches/"+address, func(t *Simulation) {
			r := newLimitedRouter(t, "normal", `"maxAttachesPerSecond": 2`)
			r.startFor(address)
			s := r.login("alice")
			s.Conn.Patience = time.Minute
			c := s.Controller()
			x := c.Declare()
			senders := AttachSenders(s.Conn.Session(), address, 30)
			ExpectRolledBackBy(t, "maxAttachesPerSecond", commitAsProton(x, 1, senders...))
			senders[29].AwaitCredit()
			expectCommitted(t, commitAsProton(c.Declare(), 1, senders...))
			r.Connect(t).Receiver(address).ExpectOnly(make([]string, 30)...)
		})
	}
}

// startEdgeTransactions returns a client's sender and controller, in two sessions at an edge router that R limits.
func startEdgeTransactions(t *Simulation, address string) (*limitedRouter, *Sender, *Controller) {
	r, site := newLimitedRouter(t, "edge", `"maxMessagesPerSecond": 20`), Edge(t, "E")
	site.ConnectTo(r.port)
	r.startFor(address, site)
	s := site.Connect(t)
	s.Conn.Patience = 2 * time.Minute
	l := s.Conn.Session().Sender(Named, address)
	l.AwaitCredit()
	return r, l, s.Controller()
}

// SEC 9.5: a link stays limited although no flow says so again.
func TestCommitAtAnEdgeRouterWithALongDebt(t *testing.T) {
	t.Parallel()
	for _, kind := range SenderKinds {
		Simulated(t, fmt.Sprint(kind), func(t *Simulation) {
			r, site := newLimitedRouter(t, "edge", `"maxBytesPerSecond": 10000`), Edge(t, "E")
			site.ConnectTo(r.port)
			r.startFor("q", site)
			s := site.Connect(t)
			s.Conn.Patience = 10 * time.Minute
			l, c := s.Sender(kind, "q"), s.Controller()
			l.AwaitCredit()
			site.Connect(t).Sender(Named, "q").Put(Text(LargeBody(2_000_000)))
			for range 240 {
				l.Send(Text(""))
			}
			time.Sleep(130 * time.Second)
			expectCommitted(t, commitAsProton(c.Declare(), 100, l))
		})
	}
}

// SEC 9.5: the limit of an interior router causes no partial commit at an edge router.
func TestCommitAtALimitedEdgeRouter(t *testing.T) {
	t.Parallel()
	for _, address := range []string{"q", "routed"} {
		Simulated(t, "rate/"+address, func(t *Simulation) {
			r, l, c := startEdgeTransactions(t, address)
			count := countFor(4*time.Minute, func() { expectCommitted(t, commitAsProton(c.Declare(), 100, l)) })
			ExpectNear(t, "transactions in four minutes", count, 48)
			r.Connect(t).Receiver(address).ExpectOnly(make([]string, 100*(count+1))...)
		})
		Simulated(t, "behind other messages/"+address, func(t *Simulation) {
			_, l, c := startEdgeTransactions(t, address)
			SendPresettled(l, 240)
			expectCommitted(t, commitAsProton(c.Declare(), 100, l))
		})
	}
	Simulated(t, "the uplink ends while a routed commit waits", func(t *Simulation) {
		r, l, c := startEdgeTransactions(t, "routed")
		x := c.Declare()
		for range 100 {
			l.Send(Text(""), x.Enlist)
		}
		time.AfterFunc(time.Second, func() { t.Network.Reset(simnet.Between(r.ID, "E")) })
		ExpectRolledBackBy(t, "was lost", x.Discharge(false))
	})
	Simulated(t, "a routed transaction does not wait for another's messages", func(t *Simulation) {
		_, other, c := startEdgeTransactions(t, "routed")
		x, near := c.Declare(), c.Session.Sender(Named, "routed")
		for range 150 {
			other.Send(Text(""), x.Enlist)
			near.Send(Text(""), x.Enlist)
		}
		began := time.Now()
		if c.Declare().Commit(); time.Since(began) > time.Second {
			t.Errorf("an empty transaction took %v", time.Since(began))
		}
	})
	Simulated(t, "the uplink ends after Qpid JMS has sent a routed commit", func(t *Simulation) {
		r, site := newLimitedRouter(t, "edge", `"maxMessagesPerSecond": 0`), Edge(t, "E")
		site.ConnectTo(r.port)
		r.startFor("routed", site)
		c := DialAs(t, site.Clients, QpidJMS).Session().Controller()
		x := c.Declare()
		end := t.Network.Block(func(from, to string) bool { return from == "R" && to == "E" })
		d := c.Send(Command(amqp.CodeDischarge, x.ID, false))
		time.Sleep(500 * time.Millisecond)
		t.Network.Reset(simnet.Between("R", "E"))
		end()
		if c.ExpectDetach("qd:routed-link-lost"); Locked(c.Conn, d.Answered) {
			t.Errorf("the commit has the outcome %v, which JMS reports as a rollback", d.Outcome())
		}
	})
	for _, commit := range []string{"waits", "comes later", "waits for a client that has left"} {
		Simulated(t, "the broker detaches a sender, and the routed commit "+commit, func(t *Simulation) {
			r, _, c := startEdgeTransactions(t, "routed")
			r.far.Agent(t).Must("CREATE", "queue", "routed.b", nil)
			near, l, x := c.Session.Sender(Named, "routed"), c.Conn.Session().Sender(Named, "routed.b"), c.Declare()
			SendPresettled(l, 80) // so that the broker has none of its messages of the transaction
			for range 100 {
				near.Send(Text(""), x.Enlist)
				l.Send(Text(""), x.Enlist)
			}
			d := c.Prepare(Command(amqp.CodeDischarge, x.ID, false))
			if commit != "comes later" {
				d.Finish()
			}
			if time.Sleep(100 * time.Millisecond); strings.HasSuffix(commit, "left") {
				c.Conn.Cut()
			}
			r.far.Agent(t).Must("DELETE", "queue", "routed.b", Attributes{"ifEmpty": false})
			if time.Sleep(20 * time.Second); strings.HasSuffix(commit, "left") {
				if links := r.Query(t, "router.link", "linkName"); strings.Contains(fmt.Sprint(links), c.Name) {
					t.Errorf("the link to the coordinator remains: %v", links)
				}
				return
			}
			d.Finish()
			ExpectRolledBackBy(t, "", d.Outcome())
			if commit == "waits" {
				c.ExpectDetach(CondRollback)
			} else { // it has become a rollback (RT L42)
				c.Declare().Commit()
			}
			r.far.Agent(t).Await("queue", "routed", Attributes{"msgDepth": 0})
		})
	}
	Simulated(t, "a routed command with a transactional state", func(t *Simulation) {
		_, l, c := startEdgeTransactions(t, "routed")
		x := c.Declare()
		for range 100 {
			l.Send(Text(""), x.Enlist)
		}
		c.Send(Command(amqp.CodeDischarge, x.ID, true))
		c.Send(Command(amqp.CodeDeclare), x.Enlist).Outcome()
	})
	Simulated(t, "after a routed rollback", func(t *Simulation) {
		_, l, c := startEdgeTransactions(t, "routed")
		x := c.Declare()
		for range 150 {
			l.Send(Text(""), x.Enlist)
		}
		x.Rollback()
		expectCommitted(t, commitAsProton(c.Declare(), 100, l))
	})
	Simulated(t, "paused by a drain", func(t *Simulation) {
		r, l, c := startEdgeTransactions(t, "q")
		r.Connect(t).Receiver("service").Grant(10)
		l.Conn.Session().Sender(Named, "service").Send(Text("")) // stays unsettled, so the close takes its time
		x := c.Declare()
		x.Post(l, Text(""))
		go r.Process.(*SimProcess).Drain()
		expectCommitted(t, commitAsProton(x, 10, l))
	})
	Simulated(t, "no uplink", func(t *Simulation) {
		r, l, c := startEdgeTransactions(t, "q")
		KillAndWait(r.Router)
		time.Sleep(time.Second)
		ExpectRolledBackBy(t, "has been unavailable", commitAsProton(c.Declare(), 10, l))
	})
	Simulated(t, "after rollbacks, and beside busy senders", func(t *Simulation) {
		r, site := newLimitedRouter(t, "edge", `"maxMessagesPerSecond": 10`), Edge(t, "E")
		site.ConnectTo(r.port)
		r.startFor("q", site)
		s := site.Connect(t)
		s.Conn.Patience = 10 * time.Minute
		l, c := s.Sender(Named, "q"), s.Controller()
		for range 3 {
			x := c.Declare()
			for range 100 {
				l.Send(Text(""), x.Enlist)
			}
			x.Rollback()
		}
		expectCommitted(t, commitAsProton(c.Declare(), 100, l))
		for range 80 {
			SendPresettled(site.Connect(t).Sender(Anonymous, "q"), 20)
		}
		for range 3 {
			expectCommitted(t, commitAsProton(c.Declare(), 5, l))
		}
	})
}

// QUEUE 5.10: an outage does not take the credit of a transaction.
func TestCommitAfterAnInterruption(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c, access := StartClusterAndAccess(t, QueueSection("q"))
		s := access.Connect(t)
		l, controller := s.Sender(Named, "q"), s.Controller()
		l.AwaitCredit()
		first := controller.Declare()
		l.Put(Text("not in the transaction"))
		c.TransferFrom(c.AwaitLeader())
		expectCommitted(t, commitAsProton(first, 10, l))
		l.Send(Text("late"), first.Enlist).ExpectOutcome(amqp.CodeRejected)
		expectCommitted(t, commitAsProton(controller.Declare(), 10, l))
	})
}

// SEC 8.5: a connection that is being closed can complete a transaction, but not commit a part of one.
func TestCommitWhileTheConnectionCloses(t *testing.T) {
	t.Parallel()
	ForBothRoles(t, "reconnect", func(t *Simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 0`)
		Start(r.Router)
		s := r.login("alice")
		l, c := s.Sender(Named, "q"), s.Controller()
		x, y := c.Declare(), c.Declare()
		x.Post(l, Text(""))
		r.Agent(t).Must("CREATE", "reconnect", "all", Attributes{"user": "alice"})
		expectCommitted(t, commitAsProton(x, 10, l))
		want := 11
		if commitAsProton(y, 300, l).Code == amqp.CodeAccepted {
			want += 300
		}
		r.Agent(t).Await("queue", "q", Attributes{"msgDepth": want})
	})
}

// SEC 8.5: the rule is not for the connection of an edge router, whose other clients use up their credit.
func TestRoutedCommitPassesAClosingUplink(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r, l, c := startEdgeTransactions(t, "routed")
		r.Connect(t).Receiver("service").Grant(10)
		l.Conn.Session().Sender(Named, "service").Send(Text("")) // stays unsettled, so the close takes its time
		x := c.Declare()
		x.Post(l, Text(""))
		go r.Process.(*SimProcess).Drain()
		time.Sleep(1500 * time.Millisecond)
		x.Commit()
	})
}

// SEC 9.2: the credit that a sender keeps for a transaction ends before the cut, because its next message may be presettled.
func TestFirstPresettledMessageJustBeforeTheCut(t *testing.T) {
	t.Parallel()
	Simulate(t, 20*time.Millisecond, func(t *Simulation) {
		r := newLimitedRouter(t, "broker", `"maxMessagesPerSecond": 0`)
		Start(r.Router)
		s := r.login("alice")
		l, sent := s.Sender(Named, "q"), 0
		l.AwaitCredit()
		s.Controller().Declare()
		r.Agent(t).MustCreate("reconnect", "all", Attributes{"user": "alice"})
		time.Sleep(4900 * time.Millisecond)
		for range 100 {
			m := l.Prepare(Text(""), Presettled)
			if Locked(l.Conn, func() bool { return l.Conn.Err == nil && m.TryWriteTransfer(&amqp.Transfer{}, m.Payload) }) {
				sent++
			}
			time.Sleep(10 * time.Millisecond)
		}
		r.Agent(t).Await("queue", "q", Attributes{"msgDepth": sent})
	})
}
