package queues

import (
	"fmt"
	"slices"

	"qdrouter/amqp"
)

// A receiver is a receiving link of the test client. It has no credit until the test grants some.
type receiver struct{ *link }

// receiver attaches a link that receives from an address. Its default outcome is that of Qpid JMS.
func (s *session) receiver(address string, options ...linkOption) *receiver {
	s.conn.t.Helper()
	source := &amqp.Source{Address: amqp.Some(address), DefaultOutcome: stateFailed}
	return &receiver{s.attach(address, &amqp.Attach{Role: amqp.RoleReceiver, Source: source, Target: &amqp.Target{}}, options)}
}

// dynamicReceiver attaches a receiver to a dynamic address.
func (s *session) dynamicReceiver() *receiver {
	s.conn.t.Helper()
	r := s.receiver("", func(a *amqp.Attach) { a.Source = &amqp.Source{Dynamic: true} })
	if r.refused() {
		r.t.Fatalf("the dynamic receiver was refused: %v", r.expectRefusal())
	}
	r.conn.do(func() { r.address = r.answer.Source.Address.V })
	return r
}

const selectorKey = amqp.Symbol("jms-selector")

func selectorFilter(expression string) amqp.MapEntry {
	return amqp.MapEntry{Key: selectorKey, Value: amqp.Described{Descriptor: uint64(0x468c00000004), Value: expression}}
}

func withFilters(filters ...amqp.MapEntry) linkOption {
	return func(a *amqp.Attach) { a.Source.Filter = amqp.AppendValue(nil, amqp.Map(filters)) }
}

func withSelector(expression string) linkOption { return withFilters(selectorFilter(expression)) }

func browsing(a *amqp.Attach) { a.Source.DistributionMode = "copy" }

// grant sets the link credit. A lower value than the current one revokes credit.
func (r *receiver) grant(credit int) { r.flow(credit, false) }

// acceptAll grants ample credit and accepts every delivery on arrival.
func (r *receiver) acceptAll() {
	r.conn.do(func() { r.autoAccept = true })
	r.grant(10000)
}

func (r *receiver) flow(credit int, drain bool) { r.conn.do(func() { r.writeFlow(credit, drain) }) }

// writeFlow queues the flow that sets a receiver's credit. The caller holds the lock.
func (l *link) writeFlow(credit int, drain bool) {
	s := l.session
	l.revoked = l.revoked || credit < l.credit()
	l.limit = l.deliveryCount + uint32(credit)
	l.conn.write(s.channel, &amqp.Flow{
		NextIncomingID: amqp.Some(s.nextIncoming), IncomingWindow: s.incomingLeft,
		NextOutgoingID: s.nextOutgoing, OutgoingWindow: wideWindow,
		Handle: amqp.Some(l.handle), DeliveryCount: amqp.Some(l.deliveryCount), LinkCredit: amqp.Some(uint32(credit)), Drain: drain,
	})
}

// receive waits for the next n deliveries. It neither grants credit nor settles.
func (r *receiver) receive(n int) []*delivery {
	r.t.Helper()
	r.await(fmt.Sprintf("%d deliveries", n), func() bool { return len(r.inbox) >= n })
	var taken []*delivery
	r.conn.do(func() { taken, r.inbox = r.inbox[:n:n], r.inbox[n:] })
	for _, d := range taken {
		var err error
		if d.message, err = amqp.DecodeMessage(d.payload); err != nil {
			r.t.Fatalf("message from %q: %v", r.address, err)
		}
	}
	return taken
}

// unread returns the deliveries that have arrived and were not taken yet.
func (r *receiver) unread() []*delivery {
	r.t.Helper()
	return r.receive(locked(r.conn, func() int { return len(r.inbox) }))
}

// drain grants credit with the drain flag and returns what has arrived when the credit is used up.
func (r *receiver) drain(credit int) []*delivery {
	r.t.Helper()
	r.flow(credit, true)
	r.await("the end of the drain", func() bool { return r.credit() == 0 && r.partial == nil })
	return r.unread()
}

// expect waits for the next deliveries and checks their bodies.
func (r *receiver) expect(want ...string) []*delivery {
	r.t.Helper()
	return r.check(r.receive(len(want)), want)
}

// fetch grants credit for one message, which must have the given body.
func (r *receiver) fetch(want string) *delivery {
	r.t.Helper()
	r.grant(1)
	return r.expect(want)[0]
}

// expectOnly drains the link and checks that exactly the given messages were available to it.
func (r *receiver) expectOnly(want ...string) []*delivery {
	r.t.Helper()
	return r.check(r.drain(len(want)+10), want)
}

func (r *receiver) check(got []*delivery, want []string) []*delivery {
	r.t.Helper()
	if !slices.Equal(bodies(got), want) {
		r.t.Fatalf("receiver for %q: got %.30q, want %.30q", r.address, bodies(got), want)
	}
	return got
}

// accept accepts and settles deliveries.
func accept(deliveries ...*delivery) {
	for _, d := range deliveries {
		d.settle(amqp.StateAccepted)
	}
}
