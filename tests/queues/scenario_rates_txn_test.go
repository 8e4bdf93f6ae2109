package queues

import (
	"slices"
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

// SEC 9.3: an open transaction gives new senders one bounded advance, however the client uses them.
func TestAdvanceIsBounded(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"keeps its senders", "keeps attaches waiting", "skips its credit and overdraws"} {
		forBothRoles(t, how, func(t *simulation, role string) {
			r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 20, "maxAttachesPerSecond": 2`)
			start(r.router)
			s := r.login("alice")
			s.controller().declare()
			var next []*sender
			if how == "keeps attaches waiting" {
				next = attachSenders(s, "q", 100)
			}
			sent := 0
			countFor(time.Minute, func() {
				next = append(next, attachSenders(s, "q", 1)...)
				l := next[0]
				next = next[1:]
				l.await("the answer", func() bool { return l.answer != nil })
				time.Sleep(100 * time.Millisecond)
				n := locked(l.conn, l.credit)
				if how == "skips its credit and overdraws" {
					l.conn.do(func() {
						l.deliveryCount += uint32(n)
						l.writeFlow(0, false)
						l.limit += uint32(n)
					})
				}
				sendPresettled(l, n)
				if sent += n; how != "keeps its senders" {
					l.detach()
				}
			})
			if sent > 20*60+4000+500 {
				t.Errorf("%d messages in a minute", sent)
			}
		})
	}
}

// SEC 9.3: new senders that have waited for their turn do not all get the usual credit.
func TestLateAdvancesAreBounded(t *testing.T) {
	t.Parallel()
	forBothRoles(t, "two senders a second", func(t *simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 20`)
		start(r.router)
		s, sent := r.login("alice"), 0
		s.controller().declare()
		var waiting []*sender
		countFor(10*time.Minute, func() {
			waiting = append(waiting, s.sender(named, "q"))
			time.Sleep(500 * time.Millisecond)
			waiting = slices.DeleteFunc(waiting, func(l *sender) bool {
				n := locked(l.conn, l.credit)
				if sent += n; n > 0 {
					sendPresettled(l, n)
					l.detach()
				}
				return n > 0
			})
		})
		if sent > 20*600+2*4500 {
			t.Errorf("%d messages in ten minutes", sent)
		}
	})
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
		r.far = far
		start(far)
	}
	start(append(others, r.router)...)
	time.Sleep(10 * time.Second)
}
