package sim

import (
	"fmt"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/history"
	. "qdrouter/tests/internal/testbed"
)

// colours are the values of the property by which readers select messages.
var colours = []string{"red", "blue"}

// A production says what the producers of a workload send.
type production struct {
	to     *history.Destination
	groups int           // the number of groups; 0 = none
	delay  time.Duration // the longest delivery delay
	ttl    time.Duration // the longest TTL, which a third of the messages have
}

func (p production) next(a *app) *history.Send {
	s := &history.Send{To: p.to, Colour: Pick(a.random, colours...)}
	if p.ttl > 0 && Chance(a.random, 3) {
		s.TTL = time.Millisecond + UpTo(a.random, p.ttl).Round(time.Millisecond)
	}
	if p.groups > 0 {
		s.Group = fmt.Sprint("group", a.random.IntN(p.groups))
	}
	if p.delay > 0 {
		s.Delay = UpTo(a.random, p.delay).Round(time.Millisecond)
		if a.history.Now() < faultPeriod && Chance(a.random, 10) {
			s.Delay += 50 * time.Second // it outlasts an outage, and ends before the run does
		}
	}
	return s
}

// A style is one way to send.
type style struct {
	name       string
	transacted bool
	send       func(production, *app, *Sender)
}

var (
	bursts      = style{"burst", false, production.bursts}
	streaming   = style{"streaming", false, production.stream}
	presettling = style{"presettled", false, production.presettled}
	transacted  = style{"transacted", true, production.transacted}
	buffering   = style{"buffering", true, production.buffered}
)

// addProducers adds one or two producers of random styles.
func (r *run) addProducers(p production) {
	for range 1 + r.random.IntN(2) {
		how := Pick(r.random, bursts, bursts, streaming, presettling, transacted, transacted, buffering)
		switch {
		case p.to.Pauses: // go-amqp takes revoked credit for unlimited, and a presettled message may be in flight at any time
			how = Pick(r.random, bursts, bursts, buffering)
		case Chance(r.random, 5):
			r.addApp(fmt.Sprintf("%s-go-amqp-sender%d", p.to.Name, len(r.apps)), &r.sending, p.withGoAMQP).only = p.to
			continue
		case how.transacted && (p.to.Kind == history.Routed || (p.to.Sharded && p.groups == 0)):
			how = bursts
		}
		r.addProducer(p, how, Pick(r.random, SenderKinds...))
	}
}

func (r *run) addProducer(p production, how style, kind SenderKind) *app {
	a := r.addApp(fmt.Sprintf("%s-%s-%s-sender%d", p.to.Name, how.name, kind, len(r.apps)), &r.sending, func(a *app) {
		for !a.try(func(s *Session) {
			a.signal(attaching, p.to)
			l := s.Sender(kind, p.to.Name)
			l.ExpectAttached()
			how.send(p, a, l)
		}) {
		}
	})
	a.only = p.to
	if how.name == buffering.name {
		a.library, a.buffers = []func(*amqp.Open){AsProton}, true
	}
	return a
}

// repeat runs a step with pauses until the application ends, and once more then.
func (a *app) repeat(pause time.Duration, step func()) {
	for last := false; !last; a.think(pause) {
		last = a.ending()
		step()
	}
}

// bursts sends a few messages at a time, and then waits for their outcomes.
func (p production) bursts(a *app, l *Sender) {
	out := a.outbox(l)
	a.repeat(1500*time.Millisecond, func() {
		for range Pick(a.random, 1, 1, 1, 2, 8) {
			out.post(p.next(a))
		}
		out.awaitOutcomes()
	})
}

// mixingSizes returns a style that sends bursts of small and streamed messages to a plain address, whose order is checked.
func mixingSizes() style {
	links := 0
	return style{name: "mixed-sizes", send: func(p production, a *app, l *Sender) {
		links++
		out := a.outbox(l)
		a.repeat(5*time.Second, func() {
			for range 4 {
				s := p.next(a)
				s.Link = links
				out.pending[s] = a.sendPadding(2, l, s)
			}
			out.awaitOutcomes()
		})
	}}
}

// stream never waits for an outcome. While some are overdue, it sends a new message at each step of a recovery.
func (p production) stream(a *app, l *Sender) {
	out := a.outbox(l)
	for !a.ending() {
		out.post(p.next(a))
		out.collect()
		if len(out.pending) > 1 && !a.slow.Load() {
			time.Sleep(a.latency)
			a.awaitRelink(time.Second)
		} else {
			a.think(time.Second)
		}
	}
	out.awaitOutcomes()
}

func (p production) presettled(a *app, l *Sender) {
	a.repeat(time.Second, func() {
		if p.to.Pauses && l.Usable() && Locked(l.Conn, l.Credit) == 0 {
			return
		}
		s := p.next(a)
		s.Result = history.Presettled
		a.send(l, s, Presettled)
	})
}

// batch returns the messages of a transaction.
func (p production) batch(a *app, x *history.Transaction) (sends []*history.Send) {
	for range 1 + a.random.IntN(4) {
		s := p.next(a)
		s.Txn, sends = x, append(sends, s)
		if p.to.Sharded { // a transaction has one broker
			s.Group = sends[0].Group
		}
	}
	return sends
}

// transacted works as Qpid JMS does: each send waits for credit, and the commit does not wait for their outcomes.
func (p production) transacted(a *app, l *Sender) {
	c := l.Session.Controller()
	a.repeat(1500*time.Millisecond, func() {
		ended := a.transact(c, p.to, func(x *Txn, record *history.Transaction) {
			for _, s := range p.batch(a, record) {
				a.send(l, s, x.Enlist)
			}
		})
		ended.OutOfCredit = a.ownPort != 0 && Locked(l.Conn, l.RanOutOfCredit)
	})
}

// buffered works as Proton does: no send waits, and the commit overtakes the messages that lack credit. The next transaction starts when
// those have left.
func (p production) buffered(a *app, l *Sender) {
	c := l.Session.Controller()
	a.repeat(1500*time.Millisecond, func() {
		var last *Delivery
		a.transact(c, p.to, func(x *Txn, record *history.Transaction) {
			for _, s := range p.batch(a, record) {
				last = l.Buffer(a.compose(s), x.Enlist)
				l.Conn.Do(func() { s.Overtaken, record.CreditRevoked = last.Offset == 0, l.Starved })
			}
		})
		l.Await("credit for the buffered messages", func() bool { return last.Offset > 0 })
	})
}
