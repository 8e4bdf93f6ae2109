package client

import (
	"context"

	"qdrouter/amqp"
)

// A Receiver takes messages from one address. Its caller decides how many to ask for, and accepts
// them in order.
type Receiver struct {
	Patient bool // Await waits without the connection's timeout

	conn    *Conn
	address string
	link    *localLink
	asked   int // the credit granted so far
}

// OpenReceiver attaches a receiver to an address, and asks for the first message.
func (c *Conn) OpenReceiver(ctx context.Context, address string) (*Receiver, error) {
	r := &Receiver{conn: c, address: address, asked: 1}
	err := c.runStep(ctx, "Opening a receiver from "+address, func(ctx context.Context) (err error) {
		r.link, err = c.wire.attach(ctx, newUUID(), amqp.RoleReceiver, amqp.Source{Address: amqp.Some(address)}, amqp.Target{})
		return wrapDetach(err, "receiver from %s", address)
	})
	if err != nil {
		return nil, err
	}
	c.wire.update(func() { c.wire.prefetching = r.link })
	return r, nil
}

// IsStored reports whether the source is a queue or topic, which keeps a message until it is
// accepted. A plain address cannot take back a presettled or multicast message.
func (r *Receiver) IsStored() bool { return r.link.isStored }

// AskUpTo grants credit until total messages have been asked for since the attach.
func (r *Receiver) AskUpTo(total int) {
	if total > r.asked {
		r.whileAttached(func() { r.link.link.Grant(uint32(total - r.asked)) })
		r.asked = total
	}
}

// Await waits for a message, and returns all that have arrived and are not yet accepted, encoded
// and oldest first.
func (r *Receiver) Await(ctx context.Context) (messages [][]byte, err error) {
	wait := func(ctx context.Context) error {
		return wrapDetach(r.conn.wire.await(ctx, r.link, func() bool {
			messages = r.arrived()
			return len(messages) > 0
		}), "receiver from %s", r.address)
	}
	if r.Patient {
		err = r.conn.classify(ctx, wait(ctx))
	} else {
		err = r.conn.runStep(ctx, "no message arrived from "+r.address, wait)
	}
	return messages, err
}

// Withdraw revokes the credit, and returns the messages that are not yet accepted. If there are
// none, it waits until the router has confirmed that none is in flight, or until ctx ends.
func (r *Receiver) Withdraw(ctx context.Context) (messages [][]byte) {
	r.whileAttached(func() {
		r.link.isRevoked, r.link.peerHasNoCredit = true, false
		r.link.link.Allow(0, true)
	})
	r.conn.wire.await(ctx, r.link, func() bool {
		messages = r.arrived()
		return len(messages) > 0 || r.link.peerHasNoCredit
	})
	return messages
}

// arrived returns the messages that are not yet accepted. After the end of the link, it omits the
// unsettled ones, which the router has taken back. The caller holds wire.mu.
func (r *Receiver) arrived() (messages [][]byte) {
	for _, d := range r.link.arrived {
		if !d.settled && !r.isAttached() {
			break
		}
		messages = append(messages, d.message)
	}
	return messages
}

// Accept accepts the oldest n messages.
func (r *Receiver) Accept(n int) {
	r.conn.wire.update(func() { r.settle(n, amqp.StateAccepted) })
}

// Close releases the messages that are not accepted, and closes the link. A queue counts neither
// as a delivery attempt (QUEUE 3.6).
func (r *Receiver) Close() {
	r.whileAttached(func() {
		r.link.isRevoked = true
		r.link.link.Allow(0, false) // or the released messages would be delivered here again
		r.conn.wire.conn.Prepare()
		r.settle(len(r.link.arrived), amqp.StateReleased)
	})
	r.conn.wire.update(func() { r.conn.wire.prefetching = nil })
	r.conn.wire.detach(r.link)
}

// settle gives the oldest n messages an outcome, which precedes any later credit. The caller holds
// wire.mu.
func (r *Receiver) settle(n int, outcome amqp.Raw) {
	w := r.conn.wire
	for range n {
		if d := r.link.take(); !d.settled && r.isAttached() {
			w.session.Dispose(amqp.RoleReceiver, d.id, d.id, true, outcome)
		}
	}
	w.conn.Prepare()
}

// isAttached reports whether the link and its connection are alive. The caller holds wire.mu.
func (r *Receiver) isAttached() bool { return r.link.err == nil && r.conn.wire.err == nil }

// whileAttached calls change with wire.mu held, unless the link has ended.
func (r *Receiver) whileAttached(change func()) {
	r.conn.wire.update(func() {
		if r.isAttached() {
			change()
		}
	})
}
