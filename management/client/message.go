package client

import (
	"context"
	"errors"

	"qdrouter/amqp"
)

// A NotSentError is an error of Send before the link had credit, so the message has certainly not left.
type NotSentError struct{ error }

func (e NotSentError) Unwrap() error { return e.error }

// Send sends one encoded message to an address, on a link that it attaches and detaches, and returns its outcome: an encoded
// accepted, rejected, released or modified. It waits for credit and for the outcome until ctx ends.
func (c *Conn) Send(ctx context.Context, address string, message []byte) (outcome amqp.Raw, err error) {
	e, err := c.wire.attach(ctx, newUUID(), amqp.RoleSender, amqp.Source{}, amqp.Target{Address: amqp.Some(address)})
	defer c.wire.detach(e)
	if err == nil {
		err = c.wire.awaitCredit(ctx, e)
	}
	if err != nil {
		return nil, NotSentError{wrapDetach(err, "sender to %s", address)}
	}
	outcome, err = c.wire.send(ctx, e, message)
	return outcome, wrapDetach(err, "sender to %s", address)
}

// Receive takes one message from an address, on a link that it attaches and detaches, and accepts it. The message and the error are
// both nil if none arrives before ctx's deadline.
func (c *Conn) Receive(ctx context.Context, address string) (message []byte, err error) {
	e, err := c.wire.attach(ctx, newUUID(), amqp.RoleReceiver, amqp.Source{Address: amqp.Some(address)}, amqp.Target{})
	if err == nil {
		message, err = c.wire.receiveAndGrant(ctx, e, 0)
	}
	c.wire.detach(e)
	if errors.Is(err, context.DeadlineExceeded) {
		return nil, nil
	}
	return message, wrapDetach(err, "receiver from %s", address)
}
