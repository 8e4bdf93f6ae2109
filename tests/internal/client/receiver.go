package client

import (
	"fmt"
	"slices"
	"strings"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A Receiver is a receiving link of the test client. It has no credit until the test grants some.
type Receiver struct{ *Link }

// Receiver attaches a link that receives from an address. Its default outcome is that of Qpid JMS.
func (s *Session) Receiver(address string, options ...LinkOption) *Receiver {
	s.Conn.T.Helper()
	source := &amqp.Source{Address: amqp.Some(address), DefaultOutcome: StateFailed}
	return &Receiver{s.attach(address, &amqp.Attach{Role: amqp.RoleReceiver, Source: source, Target: &amqp.Target{}}, options)}
}

// DynamicReceiver attaches a receiver to a dynamic address.
func (s *Session) DynamicReceiver() *Receiver {
	s.Conn.T.Helper()
	r := s.Receiver("", func(a *amqp.Attach) { a.Source = &amqp.Source{Dynamic: true} })
	if r.Refused() {
		r.T.Fatalf("the dynamic receiver was refused: %v", r.ExpectRefusal())
	}
	r.Conn.Do(func() { r.Address = r.Answer.Source.Address.V })
	return r
}

const selectorKey = amqp.Symbol("jms-selector")

// SelectorFilter returns a JMS selector as an entry of a filter set.
func SelectorFilter(expression string) amqp.MapEntry {
	return amqp.MapEntry{Key: selectorKey, Value: amqp.Described{Descriptor: uint64(0x468c00000004), Value: expression}}
}

// WithFilters sets the filters of the source.
func WithFilters(filters ...amqp.MapEntry) LinkOption {
	return func(a *amqp.Attach) { a.Source.Filter = amqp.AppendValue(nil, amqp.Map(filters)) }
}

// WithSelector gives the source a JMS selector.
func WithSelector(expression string) LinkOption { return WithFilters(SelectorFilter(expression)) }

// Browsing asks for the distribution mode copy.
func Browsing(a *amqp.Attach) { a.Source.DistributionMode = "copy" }

// Grant sets the link credit. A lower value than the current one revokes credit.
func (r *Receiver) Grant(credit int) { r.flow(credit, false) }

// AcceptAll grants ample credit and accepts every delivery on arrival.
func (r *Receiver) AcceptAll() {
	r.Conn.Do(func() { r.AutoAccept = true })
	r.Grant(10000)
}

func (r *Receiver) flow(credit int, drain bool) { r.Conn.Do(func() { r.WriteFlow(credit, drain) }) }

// WriteFlow queues the flow that sets a receiver's credit. The caller holds the lock.
func (l *Link) WriteFlow(credit int, drain bool) {
	s := l.Session
	l.Revoked = l.Revoked || credit < l.Credit()
	l.Limit = l.DeliveryCount + uint32(credit)
	l.Conn.Write(s.Channel, &amqp.Flow{
		NextIncomingID: amqp.Some(s.nextIncoming), IncomingWindow: s.IncomingLeft,
		NextOutgoingID: s.nextOutgoing, OutgoingWindow: WideWindow,
		Handle: amqp.Some(l.Handle), DeliveryCount: amqp.Some(l.DeliveryCount), LinkCredit: amqp.Some(uint32(credit)), Drain: drain,
	})
}

// Receive waits for the next n deliveries. It neither grants credit nor settles.
func (r *Receiver) Receive(n int) []*Delivery {
	r.T.Helper()
	r.Await(fmt.Sprintf("%d deliveries", n), func() bool { return len(r.Inbox) >= n })
	var taken []*Delivery
	r.Conn.Do(func() { taken, r.Inbox = r.Inbox[:n:n], r.Inbox[n:] })
	for _, d := range taken {
		var err error
		if d.Message, err = amqp.DecodeMessage(d.Payload); err != nil {
			r.T.Fatalf("message from %q: %v", r.Address, err)
		}
	}
	return taken
}

// Unread returns the deliveries that have arrived and were not taken yet.
func (r *Receiver) Unread() []*Delivery {
	r.T.Helper()
	return r.Receive(Locked(r.Conn, func() int { return len(r.Inbox) }))
}

// Drain grants credit with the drain flag and returns what has arrived when the credit is used up.
func (r *Receiver) Drain(credit int) []*Delivery {
	r.T.Helper()
	r.flow(credit, true)
	r.Await("the end of the drain", func() bool { return r.Credit() == 0 && r.Partial == nil })
	return r.Unread()
}

// Expect waits for the next deliveries and checks their bodies.
func (r *Receiver) Expect(want ...string) []*Delivery {
	r.T.Helper()
	return r.Check(r.Receive(len(want)), want)
}

// Fetch grants credit for one message, which must have the given body.
func (r *Receiver) Fetch(want string) *Delivery {
	r.T.Helper()
	r.Grant(1)
	return r.Expect(want)[0]
}

// ExpectOnly drains the link and checks that exactly the given messages were available to it.
func (r *Receiver) ExpectOnly(want ...string) []*Delivery {
	r.T.Helper()
	return r.Check(r.Drain(len(want)+10), want)
}

// Check fails the test unless the deliveries have the wanted bodies, and returns them.
func (r *Receiver) Check(got []*Delivery, want []string) []*Delivery {
	r.T.Helper()
	if !slices.Equal(Bodies(got), want) {
		r.T.Fatalf("receiver for %q: got %.30q, want %.30q", r.Address, Bodies(got), want)
	}
	return got
}

// Accept accepts and settles deliveries.
func Accept(deliveries ...*Delivery) {
	for _, d := range deliveries {
		d.Settle(amqp.StateAccepted)
	}
}

// ExpectTimeOut waits until the link is detached for its queue's ackTimeout.
func (r *Receiver) ExpectTimeOut() {
	r.T.Helper()
	r.Conn.Await("the detach", func() bool { return r.PeerDetach != nil })
	if e := r.PeerDetach.Error; e == nil || e.Condition != queuelink.AckTimeout || !strings.Contains(e.Description, "ackTimeout") {
		r.T.Fatalf("the link has ended with %v, want %s", e, queuelink.AckTimeout)
	}
}

// Release settles a delivery as released.
func Release(d *Delivery) { d.Settle(amqp.StateReleased) }

// FailDelivery settles a delivery as modified, with delivery-failed.
func FailDelivery(d *Delivery) { d.Settle(StateFailed) }

// ExpectNothingStored checks that a queue is empty. A later message on the same link is the barrier.
func ExpectNothingStored(producer *Sender, consumer *Receiver) {
	producer.T.Helper()
	producer.Put(Durable("barrier"))
	Accept(consumer.ExpectOnly("barrier")...)
}

// RequestReceiver attaches a receiver, and does not wait for the answer. Once that arrives, the receiver accepts every message.
func (s *Session) RequestReceiver(address string, options ...LinkOption) *Receiver {
	a := &amqp.Attach{Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some(address)}, Target: &amqp.Target{}}
	for _, option := range options {
		option(a)
	}
	return &Receiver{Locked(s.Conn, func() *Link {
		l := s.SendAttach(address, a)
		l.AutoAccept = true
		return l
	})}
}

// ExpectNothingDelivered checks that a receiver has nothing more to get. A later message on the same link is the barrier.
func ExpectNothingDelivered(l *Sender, r *Receiver) {
	r.T.Helper()
	l.Put(Text("barrier"))
	r.Expect("barrier")
}

// ExpectRefused checks that a receiver is refused with an error that contains a text.
func (s *Session) ExpectRefused(address, text string, options ...LinkOption) {
	s.Conn.T.Helper()
	if err := s.Receiver(address, options...).ExpectRefusal(); !strings.Contains(err.Error(), text) {
		s.Conn.T.Errorf("%q was refused with %v, want %q", address, err, text)
	}
}

// Replenish restores the credit once half of the prefetch is processed.
func (r *Receiver) Replenish(prefetch int) {
	held := Locked(r.Conn, func() int { return len(r.Inbox) })
	if credit := Locked(r.Conn, r.Credit); credit+held <= prefetch/2 {
		r.Grant(prefetch - held)
	}
}
