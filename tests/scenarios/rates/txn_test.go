package rates

import (
	"slices"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// SEC 9.3: a transaction has its credit from the start, because the commit of Proton would overtake messages that wait.
func TestTransactionsAreSlowedAsAWhole(t *testing.T) {
	t.Parallel()
	ForBothRoles(t, "larger than the rate", func(t *Simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 20`)
		Start(r.Router)
		s := r.login("alice")
		l, c := s.Sender(Named, "q"), s.Controller()
		ExpectNear(t, "transactions in two minutes", countFor(2*time.Minute, func() {
			x := c.Declare()
			if credit := Locked(l.Conn, l.Credit); credit < 50 {
				t.Errorf("credit %d after the declare", credit)
			}
			x.Post(l, Numbered(50)...)
			x.Commit()
		}), 48)
	})
	ForBothRoles(t, "overlapping, and mixed with other messages", func(t *Simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 40`)
		Start(r.Router)
		s := r.login("alice")
		l, c := s.Sender(Named, "q"), s.Controller()
		l.Put(Numbered(300)...)
		fill := func() *Txn {
			x, began := c.Declare(), time.Now()
			for _, m := range Numbered(200) {
				l.Send(m, x.Enlist)
			}
			s.Sender(Named, "q").Send(Text(""), x.Enlist)
			if time.Since(began) > 100*time.Millisecond {
				t.Errorf("a transaction's messages have waited for %v", time.Since(began))
			}
			return x
		}
		for range 3 {
			x, y := fill(), fill()
			x.Commit()
			y.Commit()
			l.Put(Text(""))
		}
	})
	ForBothRoles(t, "a new sender for each", func(t *Simulation, role string) {
		r := newLimitedRouter(t, role, `"maxAttachesPerSecond": 2`)
		Start(r.Router)
		s := r.login("alice")
		c := s.Controller()
		ExpectNear(t, "transactions in a minute", countFor(time.Minute, func() {
			began := time.Now()
			l := s.Sender(Named, "q")
			if l.AwaitCredit(); time.Since(began) > 10*time.Millisecond {
				t.Errorf("the sender has waited for %v", time.Since(began))
			}
			x := c.Declare()
			x.Post(l, Text(""))
			x.Commit()
			l.Detach()
		}), 120)
	})
	ForBothRoles(t, "many coordinator links", func(t *Simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 20`)
		Start(r.Router)
		s := r.login("alice")
		l, controllers := s.Sender(Named, "q"), make([]*Controller, 30)
		for i := range controllers {
			controllers[i] = s.Controller()
		}
		sent := 0
		for _, c := range controllers {
			c.Declare()
			credit := Locked(l.Conn, l.Credit)
			l.Put(Numbered(credit)...)
			sent += credit
		}
		if sent > 3*250 {
			t.Errorf("a burst of %d messages", sent)
		}
	})
	ForBothRoles(t, "declares in two frames", func(t *Simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 20`)
		Start(r.Router)
		s := r.login("alice")
		l, c := s.Sender(Named, "q"), s.Controller()
		ExpectNear(t, "batches in a minute", countFor(time.Minute, func() {
			d := c.Prepare(Command(amqp.CodeDeclare))
			d.WriteTransfer(&amqp.Transfer{More: true}, nil)
			d.Offset++ // the next frame is a continuation
			d.WriteTransfer(&amqp.Transfer{}, d.Payload)
			l.Put(Numbered(10)...)
		}), 120)
	})
	ForBothRoles(t, "declares without discharges", func(t *Simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 20`)
		Start(r.Router)
		s := r.login("alice")
		l, c := s.Sender(Named, "q"), s.Controller()
		ExpectNear(t, "batches in a minute", countFor(time.Minute, func() { c.Declare(); l.Put(Numbered(10)...) }), 120)
	})
}

// SEC 9.3: an open transaction gives new senders one bounded advance, however the client uses them.
func TestAdvanceIsBounded(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"keeps its senders", "keeps attaches waiting", "skips its credit and overdraws"} {
		ForBothRoles(t, how, func(t *Simulation, role string) {
			r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 20, "maxAttachesPerSecond": 2`)
			Start(r.Router)
			s := r.login("alice")
			s.Controller().Declare()
			var next []*Sender
			if how == "keeps attaches waiting" {
				next = AttachSenders(s, "q", 100)
			}
			sent := 0
			countFor(time.Minute, func() {
				next = append(next, AttachSenders(s, "q", 1)...)
				l := next[0]
				next = next[1:]
				l.Await("the answer", func() bool { return l.Answer != nil })
				time.Sleep(100 * time.Millisecond)
				n := Locked(l.Conn, l.Credit)
				if how == "skips its credit and overdraws" {
					l.Conn.Do(func() {
						l.DeliveryCount += uint32(n)
						l.WriteFlow(0, false)
						l.Limit += uint32(n)
					})
				}
				SendPresettled(l, n)
				if sent += n; how != "keeps its senders" {
					l.Detach()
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
	ForBothRoles(t, "two senders a second", func(t *Simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 20`)
		Start(r.Router)
		s, sent := r.login("alice"), 0
		s.Controller().Declare()
		var waiting []*Sender
		countFor(10*time.Minute, func() {
			waiting = append(waiting, s.Sender(Named, "q"))
			time.Sleep(500 * time.Millisecond)
			waiting = slices.DeleteFunc(waiting, func(l *Sender) bool {
				n := Locked(l.Conn, l.Credit)
				if sent += n; n > 0 {
					SendPresettled(l, n)
					l.Detach()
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
func (r *limitedRouter) startFor(address string, others ...*Router) {
	if address == "routed" {
		far := Standalone(r.sim, QueueSection(address))
		r.Sections = append(slices.DeleteFunc(r.Sections, func(s string) bool { return s == QueueSection("q") }),
			Section("connector", Attributes{"name": "far", "port": far.Listen(Attributes{"role": "broker"}), "role": "route-container"}))
		for _, prefix := range []string{address, "$coordinator"} {
			for _, direction := range []string{"in", "out"} {
				r.Sections = append(r.Sections, Section("linkRoute", Attributes{"prefix": prefix, "direction": direction, "connection": "far"}))
			}
		}
		r.far = far
		Start(far)
	}
	Start(append(others, r.Router)...)
	time.Sleep(10 * time.Second)
}
