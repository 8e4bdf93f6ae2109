package sim

import (
	"cmp"
	"context"
	"fmt"
	"runtime"
	"strings"
	"time"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/history"
	. "qdrouter/tests/internal/testbed"
)

// hopMarker is a delivery annotation of every message. Routers pass it on and brokers remove it, so it shows a bypass.
const hopMarker = amqp.Symbol("x-opt-not-stored")

// padding makes a message large enough to be streamed.
var padding = LargeBody(150 << 10)

// compose records a send and returns its message.
func (a *app) compose(s *history.Send) *amqp.Message {
	s.Producer = a.name
	s.Router = cmp.Or(a.at, a.node).ID
	a.history.AddSend(s)
	m := Durable(s.ID)
	if Chance(a.random, 200) {
		m.Body = s.ID + " " + padding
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

// recordOutcome waits for the outcome of a send outside a transaction.
func (a *app) recordOutcome(s *history.Send, d *Delivery) {
	o := d.Outcome()
	s.Answered = a.history.Now()
	switch o.Code {
	case amqp.CodeAccepted:
		s.Result = history.Accepted
	case amqp.CodeReleased:
		s.Result = history.Released
	case amqp.CodeModified:
		s.Result = history.Modified
	case amqp.CodeRejected:
		s.Result = history.Rejected
		if o.RejectedWith("qd:send-in-doubt") {
			s.Result = history.InDoubt
		}
		s.Reason = fmt.Sprint(o.Err)
	default:
		s.Result = history.NoError
	}
}

// sendOne sends a message and waits for its outcome.
func (a *app) sendOne(l *Sender, s *history.Send) { a.recordOutcome(s, l.Send(a.compose(s))) }

// transact runs work in a transaction and commits it, or sometimes rolls it back.
func (a *app) transact(c *Controller, work func(*Txn, *history.Transaction)) {
	x := c.Declare()
	record := a.history.AddTransaction(a.name)
	record.Result = history.Aborted // until the application asks for a commit
	work(x, record)
	if Chance(a.random, 100) && !a.ending() {
		time.Sleep(time.Second) // the work reaches the broker
		runtime.Goexit()        // without a close frame
	}
	abort := Chance(a.random, 10)
	if !abort {
		record.Result = history.Unknown
	}
	o := x.Discharge(abort)
	record.Ended = a.history.Now()
	switch {
	case abort:
	case o.Code == amqp.CodeAccepted:
		record.Result = history.Committed
	case o.RejectedWith("qd:transaction-in-doubt"):
		record.Reason = fmt.Sprint(o.Err)
	default:
		record.Result = history.RolledBack
		record.Reason = o.String()
	}
}

// A production says what the producers of a workload send.
type production struct {
	to     *history.Destination
	groups int           // the number of groups; 0 = none
	delay  time.Duration // the longest delivery delay
	paused bool          // the queue pauses its senders, which fails a commit after 5 s, and which go-amqp takes for unlimited credit
}

func (p production) next(a *app) *history.Send {
	s := &history.Send{To: p.to}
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

// addProducers adds one or two producers of random kinds.
func (r *run) addProducers(p production) {
	for i := range 1 + r.random.IntN(2) {
		kind := Pick(r.random, SenderKinds...)
		style, main := string(kind), func(a *app, s *Session) { p.pipeline(a, s.Sender(kind, p.to.Name)) }
		switch choice := r.random.IntN(4); {
		case p.paused:
		case choice == 0 && p.to.Kind != history.Routed && (!p.to.Sharded || p.groups > 0):
			style, main = "transacted-"+string(kind), func(a *app, s *Session) { p.transacted(a, s.Controller(), s.Sender(kind, p.to.Name)) }
		case choice == 1 && p.groups == 0 && p.delay == 0:
			r.addApp(fmt.Sprintf("%s-go-amqp-sender%d", p.to.Name, i), &r.sending, p.withGoAMQP)
			continue
		}
		r.addApp(fmt.Sprintf("%s-%s-sender%d", p.to.Name, style, i), &r.sending, func(a *app) {
			for !a.try(func(s *Session) { main(a, s) }) {
			}
		})
	}
}

// pipeline sends bursts of messages, and waits for the outcomes after each burst.
func (p production) pipeline(a *app, l *Sender) {
	l.ExpectAttached()
	for last := false; !last; a.think(1500 * time.Millisecond) {
		last = a.ending()
		sends := make([]*history.Send, Pick(a.random, 1, 1, 1, 2, 8))
		deliveries := make([]*Delivery, len(sends))
		for i := range sends {
			l.AwaitCredit()
			sends[i] = p.next(a)
			deliveries[i] = l.Send(a.compose(sends[i]))
		}
		for i, s := range sends {
			a.recordOutcome(s, deliveries[i])
		}
	}
}

// transacted sends a few messages in each transaction. Like Qpid JMS, it commits without waiting for their outcomes.
func (p production) transacted(a *app, c *Controller, l *Sender) {
	l.ExpectAttached()
	for last := false; !last; a.think(1500 * time.Millisecond) {
		last = a.ending()
		a.transact(c, func(x *Txn, record *history.Transaction) {
			group := p.next(a).Group
			for range 1 + a.random.IntN(4) {
				s := p.next(a)
				if p.to.Sharded { // a transaction has one broker
					s.Group = group
				}
				s.Txn = record
				l.Send(a.compose(s), x.Enlist)
			}
		})
	}
}

// withGoAMQP sends with a real library, and records only what its Send returns.
func (p production) withGoAMQP(a *app) {
	for {
		err := p.goAMQPConnection(a)
		if err == nil {
			return
		}
		if a.calm() {
			a.report(history.Stuck, a.history.Now(), "%v", err)
		}
		a.pauseAfterFailure()
	}
}

func (p production) goAMQPConnection(a *app) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	progress := make(chan struct{}, 1)
	go a.cancelWhenStuck(ctx, cancel, progress)
	socket, err := a.Dial(a.node.appPort)
	if err != nil {
		return err
	}
	defer socket.Close()
	c, err := goamqp.NewConn(ctx, socket, &goamqp.ConnOptions{ContainerID: a.name, IdleTimeout: -1})
	if err != nil {
		return err
	}
	defer c.Close()
	session, err := c.NewSession(ctx, nil)
	if err != nil {
		return err
	}
	l, err := session.NewSender(ctx, p.to.Name, nil)
	if err != nil {
		return err
	}
	for last := false; !last; a.think(time.Second) {
		last = a.ending()
		s := p.next(a)
		body, _, _ := strings.Cut(a.compose(s).Body.(string), " ")
		m := &goamqp.Message{Header: &goamqp.MessageHeader{Durable: true}, DeliveryAnnotations: goamqp.Annotations{string(hopMarker): true}, Value: body}
		if err := l.Send(ctx, m, nil); err != nil {
			return err
		}
		s.Result = history.NoError
		s.Answered = a.history.Now()
		select {
		case progress <- struct{}{}:
		default:
		}
	}
	return nil
}

// cancelWhenStuck gives a library's calls the patience of the test client.
func (a *app) cancelWhenStuck(ctx context.Context, cancel func(), progress <-chan struct{}) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-progress:
		case <-time.After(Patience):
			if a.calm() {
				cancel()
			}
		}
	}
}
