package sim

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"runtime"
	"strings"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/history"
	. "qdrouter/tests/internal/testbed"
)

// This file has the steps with which applications send, and record what they were told.

// hopMarker is a delivery annotation of every message. Routers pass it on and brokers remove it, so it shows a bypass.
const hopMarker = amqp.Symbol("x-opt-not-stored")

// padding makes a message large enough to be streamed. shortPadding makes it large, but not that large.
var padding, shortPadding = LargeBody(150 << 10), LargeBody(100 << 10)

// compose records a send and returns its message.
func (a *app) compose(s *history.Send) *amqp.Message {
	s.Producer = a.name
	s.Router = cmp.Or(a.at, a.node).ID
	a.history.AddSend(s)
	m := Durable(s.ID)
	m.Header.Durable = crc32.ChecksumIEEE([]byte(s.ID))%2 == 0 // the checker gives the flag no excuse (QUEUE 9.8)
	m.Properties.MessageID = s.ID
	if s.Colour != "" {
		m.ApplicationProperties = amqp.Map{{Key: "colour", Value: s.Colour}}
	}
	if s.TTL > 0 {
		m.Header.TTL = amqp.Some(uint32(s.TTL.Milliseconds()))
	}
	m.DeliveryAnnotations = amqp.Map{{Key: hopMarker, Value: true}}
	if s.Group != "" {
		m.Properties.GroupID = amqp.Some(s.Group)
		if strings.HasSuffix(s.ID, "7") {
			Closing(m)
		}
	}
	if s.Delay > 0 {
		m.MessageAnnotations = amqp.Map{{Key: amqp.Symbol("x-opt-delivery-delay"), Value: s.Delay.Milliseconds()}}
	}
	return m
}

func padded(m *amqp.Message) *amqp.Message {
	m.Body = fmt.Sprint(m.Body, " ", padding)
	return m
}

// send waits for credit, and records and sends a message. Now and then that is a large one, unless it is presettled or would have to
// wait for a slow link.
func (a *app) send(l *Sender, s *history.Send, options ...SendOption) *Delivery {
	return a.sendPadding(200, l, s, options...)
}

// sendPadding is send, with a large message once in so many.
func (a *app) sendPadding(oneIn int, l *Sender, s *history.Send, options ...SendOption) *Delivery {
	began := time.Now()
	l.AwaitCredit()
	l.ExpectUsable()
	s.Blocked = time.Since(began)
	m := a.compose(s)
	if Chance(a.random, oneIn) && s.Result != history.Presettled && a.congested.Load() == 0 {
		padded(m)
		a.paddedAt.Store(int64(a.history.Now()))
	}
	a.signal(sending, s.To)
	return l.Send(m, options...)
}

// interruptMessages starts large messages, and completes none. A consumer that gets a part of one reports the abort.
func interruptMessages(a *app, to *history.Destination) {
	for ; !a.ending(); a.think(time.Minute) {
		if a.congested.Load() != 0 {
			continue
		}
		a.try(func(s *Session) {
			l := s.Sender(Anonymous, to.Name)
			d := l.Prepare(padded(Text("interrupted")))
			a.paddedAt.Store(int64(a.history.Now()))
			d.SendUpTo(len(d.Payload) - 1)
			a.think(2 * time.Second)
			Pick(a.random, d.Abort, l.Detach)()
		})
	}
}

func rejection(condition amqp.Symbol) history.Result {
	switch condition {
	case "qd:send-in-doubt":
		return history.InDoubt
	case "qd:released":
		return history.Released
	case "qd:modified":
		return history.Modified
	}
	return history.Rejected
}

// recordOutcome waits for the outcome of a send outside a transaction.
func (a *app) recordOutcome(s *history.Send, d *Delivery) {
	o := d.Outcome()
	s.Answered = a.history.Now() - time.Since(Locked(d.Link.Conn, func() time.Time { return d.AnsweredAt }))
	switch o.Code {
	case amqp.CodeAccepted:
		s.Result = history.Accepted
		a.signal(accepted, s.To)
	case amqp.CodeReleased:
		s.Result = history.Released
	case amqp.CodeModified:
		s.Result = history.Modified
	case amqp.CodeRejected:
		s.Result = rejection(cmp.Or(o.Err, &amqp.Error{}).Condition)
		s.Reason = fmt.Sprint(o.Err)
	default:
		s.Result = history.NoError
	}
}

// sendOne sends a message and waits for its outcome.
func (a *app) sendOne(l *Sender, s *history.Send) { a.recordOutcome(s, a.send(l, s)) }

// An outbox is a sender with the sends whose outcomes are not recorded yet.
type outbox struct {
	*Sender
	app     *app
	pending map[*history.Send]*Delivery
}

// outbox returns an outbox for the current attempt. The outcomes that have arrived are recorded even if that fails.
func (a *app) outbox(l *Sender) *outbox {
	o := &outbox{l, a, map[*history.Send]*Delivery{}}
	a.Cleanup(o.collect)
	return o
}

// post sends a message without waiting for its outcome.
func (o *outbox) post(s *history.Send) { o.pending[s] = o.app.send(o.Sender, s) }

// collect records the outcomes that have arrived.
func (o *outbox) collect() {
	for s, d := range o.pending {
		if Locked(o.Conn, d.Answered) {
			o.app.recordOutcome(s, d)
			delete(o.pending, s)
		}
	}
}

func (o *outbox) awaitOutcomes() {
	for _, d := range o.pending {
		d.Outcome()
	}
	o.collect()
}

// transact runs work in a transaction and commits it, or sometimes rolls it back.
func (a *app) transact(c *Controller, with *history.Destination, work func(*Txn, *history.Transaction)) *history.Transaction {
	record := a.history.AddTransaction(&history.Transaction{App: a.name, Router: a.at.ID, With: with, MayBuffer: a.library == nil || a.buffers})
	record.Result = history.Aborted // until the application asks for a commit
	x := c.Declare()
	work(x, record)
	if Chance(a.random, 100) && !a.ending() {
		time.Sleep(time.Second) // the work reaches the broker
		runtime.Goexit()        // without a close frame
	}
	abort := Chance(a.random, 10)
	if !abort {
		record.Result = history.Unknown
		a.signal(committing, with)
	}
	record.Discharged = a.history.Now()
	o := discharge(x, abort)
	record.Ended = a.history.Now()
	switch {
	case abort:
	case o.Code == amqp.CodeAccepted:
		record.Result = history.Committed
		a.signal(committed, with)
	case o.RejectedWith("qd:transaction-in-doubt"):
		record.Result, record.Reason = history.InDoubt, fmt.Sprint(o.Err)
	default:
		record.Result = history.RolledBack
		record.Reason = o.String()
	}
	return record
}

// discharge returns the outcome of a commit or rollback. Qpid JMS gets a failure as the detach of its controller, and attaches another.
func discharge(x *Txn, abort bool) Outcome {
	c := x.Controller
	d := c.Send(Command(amqp.CodeDischarge, x.ID, abort))
	c.Await("the outcome of a discharge", func() bool { return d.Answered() || c.PeerDetach != nil })
	if Locked(c.Conn, d.Answered) {
		return d.Outcome()
	}
	failure := Outcome{Code: amqp.CodeRejected, Err: c.PeerDetach.Error}
	c.SendDetach()
	*c = *c.Session.Controller()
	return failure
}
