package queues

import (
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
)

// SEC 9.3: a transaction has its credit from the start, because the commit of Proton would overtake messages that wait.
func TestTransactionsAreSlowedAsAWhole(t *testing.T) {
	t.Parallel()
	forBothRoles(t, "larger than the rate", func(t *simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 20`)
		start(r.router)
		s := r.login("alice")
		l, c := s.sender(named, "q"), s.controller()
		expectNear(t, "transactions in two minutes", countFor(2*time.Minute, func() {
			x := c.declare()
			if credit := locked(l.conn, l.credit); credit < 50 {
				t.Errorf("credit %d after the declare", credit)
			}
			x.post(l, numbered(50)...)
			x.commit()
		}), 48)
	})
	forBothRoles(t, "overlapping, and mixed with other messages", func(t *simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 40`)
		start(r.router)
		s := r.login("alice")
		l, c := s.sender(named, "q"), s.controller()
		l.put(numbered(300)...)
		fill := func() *txn {
			x, began := c.declare(), time.Now()
			for _, m := range numbered(200) {
				l.send(m, x.enlist)
			}
			s.sender(named, "q").send(text(""), x.enlist)
			if time.Since(began) > 100*time.Millisecond {
				t.Errorf("a transaction's messages have waited for %v", time.Since(began))
			}
			return x
		}
		for range 3 {
			x, y := fill(), fill()
			x.commit()
			y.commit()
			l.put(text(""))
		}
	})
	forBothRoles(t, "a new sender for each", func(t *simulation, role string) {
		r := newLimitedRouter(t, role, `"maxAttachesPerSecond": 2`)
		start(r.router)
		s := r.login("alice")
		c := s.controller()
		expectNear(t, "transactions in a minute", countFor(time.Minute, func() {
			began := time.Now()
			l := s.sender(named, "q")
			if l.awaitCredit(); time.Since(began) > 10*time.Millisecond {
				t.Errorf("the sender has waited for %v", time.Since(began))
			}
			x := c.declare()
			x.post(l, text(""))
			x.commit()
			l.detach()
		}), 120)
	})
	forBothRoles(t, "many coordinator links", func(t *simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 20`)
		start(r.router)
		s := r.login("alice")
		l, controllers := s.sender(named, "q"), make([]*controller, 30)
		for i := range controllers {
			controllers[i] = s.controller()
		}
		sent := 0
		for _, c := range controllers {
			c.declare()
			credit := locked(l.conn, l.credit)
			l.put(numbered(credit)...)
			sent += credit
		}
		if sent > 3*250 {
			t.Errorf("a burst of %d messages", sent)
		}
	})
	forBothRoles(t, "declares in two frames", func(t *simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 20`)
		start(r.router)
		s := r.login("alice")
		l, c := s.sender(named, "q"), s.controller()
		expectNear(t, "batches in a minute", countFor(time.Minute, func() {
			d := c.prepare(command(amqp.CodeDeclare))
			d.writeTransfer(&amqp.Transfer{More: true}, nil)
			d.offset++ // the next frame is a continuation
			d.writeTransfer(&amqp.Transfer{}, d.payload)
			l.put(numbered(10)...)
		}), 120)
	})
	forBothRoles(t, "declares without discharges", func(t *simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 20`)
		start(r.router)
		s := r.login("alice")
		l, c := s.sender(named, "q"), s.controller()
		expectNear(t, "batches in a minute", countFor(time.Minute, func() { c.declare(); l.put(numbered(10)...) }), 120)
	})
}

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
		fill := func() *txn {
			x := c.declare()
			for range 18 {
				l := s.sender(named, "q")
				for range 250 {
					l.send(text(""), x.enlist)
				}
				l.detach()
			}
			return x
		}
		expectRolledBackBy(t, "maxMessagesPerSecond", commitAsProton(fill(), 5, attachSenders(s, "q", 1)...))
		r.agent(t).await("queue", "q", attributes{"msgDepth": 0})

		x, l := fill(), s.sender(named, "q")
		l.awaitCredit()
		expectCommitted(t, commitAsProton(x, 100, l))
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
		simulated(t, "at an edge router/"+address, func(t *simulation) {
			r, site := newLimitedRouter(t, "edge", `"maxMessagesPerSecond": 20`), edge(t, "E")
			site.connectTo(r.port)
			r.startFor(address, site)
			s := site.connect(t)
			l := s.sender(named, address)
			l.awaitCredit()
			c := s.controller()
			expectNear(t, "transactions in four minutes", countFor(4*time.Minute, func() {
				expectCommitted(t, commitAsProton(c.declare(), 100, l))
			}), 48)
		})
	}
}

// startFor starts the router and others. For the address "routed", the queue and the coordinator are those of an external broker.
func (r *limitedRouter) startFor(address string, others ...*router) {
	if address == "routed" {
		far := standalone(r.sim, queueSection(address))
		r.sections = append(slices.DeleteFunc(r.sections, func(s string) bool { return s == queueSection("q") }),
			section("connector", attributes{"name": "far", "port": far.listen(attributes{"role": "broker"}), "role": "route-container"}))
		for _, prefix := range []string{address, "$coordinator"} {
			for _, direction := range []string{"in", "out"} {
				r.sections = append(r.sections, section("linkRoute", attributes{"prefix": prefix, "direction": direction, "connection": "far"}))
			}
		}
		start(far)
	}
	start(append(others, r.router)...)
	time.Sleep(10 * time.Second)
}
