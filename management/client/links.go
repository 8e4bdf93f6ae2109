package client

import (
	"context"

	"qdrouter/amqp"
)

// A Sender sends messages to one address, one at a time. It ends with its connection.
type Sender struct {
	conn    *Conn
	address string
	link    *localLink
}

// OpenSender attaches a sender to an address.
func (c *Conn) OpenSender(ctx context.Context, address string) (*Sender, error) {
	s := &Sender{conn: c, address: address}
	err := c.runStep(ctx, "Opening a sender to "+address, func(ctx context.Context) (err error) {
		s.link, err = c.wire.attach(ctx, newUUID(), amqp.RoleSender, amqp.Source{}, amqp.Target{Address: amqp.Some(address)})
		return wrapDetach(err, "sender to %s", address)
	})
	if err != nil {
		return nil, err
	}
	return s, nil
}

// Send sends an encoded message and waits for its outcome. The outcomes rejected, released and modified are errors. The
// connection's timeout applies to the wait for credit, and again to the wait for the outcome.
func (s *Sender) Send(ctx context.Context, message []byte) error {
	c := s.conn
	err := c.runStep(ctx, "no credit to send to "+s.address+": it has no consumer or queue, they take no more messages, or the user is over its rate limit",
		func(ctx context.Context) error {
			return wrapDetach(c.wire.awaitCredit(ctx, s.link), "sender to %s", s.address)
		})
	if err != nil {
		return err
	}
	return c.runStep(ctx, "no outcome for a message to "+s.address+", which may or may not have been delivered", func(ctx context.Context) error {
		outcome, err := c.wire.send(ctx, s.link, message)
		if err != nil {
			return wrapDetach(err, "sender to %s", s.address)
		}
		switch code, _ := amqp.StateCode(outcome); code {
		case amqp.CodeRejected:
			if reason, _ := amqp.DecodeRejected(outcome); reason != nil {
				return Failf(classSendFailed, "a message to %s was rejected: %s", s.address, formatCondition(reason))
			}
			return Failf(classSendFailed, "a message to %s was rejected", s.address)
		case amqp.CodeReleased:
			return Failf(classSendFailed, "a message to %s was released: no consumer or queue took it", s.address)
		case amqp.CodeModified:
			return Failf(classSendFailed, "a message to %s came back as modified: a consumer may have seen it, but did not accept it", s.address)
		}
		return nil
	})
}

// A Receiver takes messages from one address. It has credit for at most one message, so it holds back none from other consumers.
// It ends with its connection.
type Receiver struct {
	Patient bool // Receive waits without the connection's timeout

	conn    *Conn
	address string
	link    *localLink
	asked   bool // credit for the next message has been granted
}

// OpenReceiver attaches a receiver to an address, and asks for the first message.
func (c *Conn) OpenReceiver(ctx context.Context, address string) (*Receiver, error) {
	r := &Receiver{conn: c, address: address, asked: true}
	err := c.runStep(ctx, "Opening a receiver from "+address, func(ctx context.Context) (err error) {
		r.link, err = c.wire.attach(ctx, newUUID(), amqp.RoleReceiver, amqp.Source{Address: amqp.Some(address)}, amqp.Target{})
		return wrapDetach(err, "receiver from %s", address)
	})
	if err != nil {
		return nil, err
	}
	return r, nil
}

// Receive waits for a message and passes it, encoded, to handle. It accepts the message if handle succeeds, and otherwise releases
// it.
func (r *Receiver) Receive(ctx context.Context, handle func(message []byte) error) error {
	var d delivery
	w := r.conn.wire
	wait := func(ctx context.Context) error {
		return wrapDetach(w.await(ctx, r.link, func() bool {
			if r.link.err != nil || w.err != nil {
				return false // a message that has arrived can no longer be accepted
			}
			if !r.asked {
				r.link.link.Grant(1)
				r.asked = true
			}
			if len(r.link.arrived) == 0 {
				return false
			}
			d, r.link.arrived, r.asked = r.link.arrived[0], r.link.arrived[1:], false
			return true
		}), "receiver from %s", r.address)
	}
	var err error
	if r.Patient {
		err = r.conn.classify(ctx, wait(ctx))
	} else {
		err = r.conn.runStep(ctx, "no message arrived from "+r.address, wait)
	}
	if err != nil {
		return err
	}
	outcome := amqp.StateAccepted
	if err = handle(d.message); err != nil {
		outcome = amqp.StateReleased
	}
	w.mu.Lock()
	if !d.settled && w.err == nil {
		w.session.Dispose(amqp.RoleReceiver, d.id, d.id, true, outcome)
		w.conn.Prepare()
	}
	w.mu.Unlock()
	signal(w.wake)
	return err
}
