package queues

import (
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
