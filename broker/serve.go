package broker

import (
	"context"
	"fmt"
	"net"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/brokerconn"
)

// A Guard enforces policy for one peer. It is called with the broker's lock held and must not block. Its errors are sent to the
// peer.
type Guard interface {
	Open(theirs *amqp.Open, ours *amqp.ConnConfig) *amqp.Error // an error ends the connection
	Leave()                                                    // the connection has ended; called even if Open refused it

	Attach(*amqp.Attach) *amqp.Error // an error refuses the link
	Detach(peers amqp.Role)          // a link that Attach admitted has ended; the role is the peer's

	MaxMessageSize() uint64                        // bytes; 0 = no limit
	Message(payload []byte, to string) *amqp.Error // to is the message's address on an anonymous link, and "" otherwise
}

// Serve runs a connection until it ends, and closes nc. The peer must start with a protocol header. A peer that asks for SASL is
// admitted as anonymous, so the caller must authenticate it beforehand if that matters. guard decides what the peer may do; nil
// allows everything. When ctx ends, the broker sends a close frame. Serve returns the error that ended the connection, or nil after
// an orderly close.
func (b *Broker) Serve(ctx context.Context, nc net.Conn, guard Guard) error {
	return b.serve(ctx, nc, guard, false)
}

// Join is Serve for the connection to the hosting router. No policy applies to that connection, and bridges use it to reach other
// sites.
func (b *Broker) Join(ctx context.Context, nc net.Conn) error {
	b.storeJournal()
	return b.serve(ctx, nc, nil, true)
}

// serve implements Serve and Join. uplink says that the peer is the hosting router. It returns net.ErrClosed if the broker is
// closed.
func (b *Broker) serve(ctx context.Context, nc net.Conn, guard Guard, uplink bool) error {
	defer nc.Close()
	k := b.lock()
	if k.closed && b.elsewhere == nil {
		k.unlock()
		return net.ErrClosed
	}
	b.serving.Add(1)
	defer b.serving.Done()
	k.unlock()
	stop := context.AfterFunc(ctx, func() { nc.SetDeadline(time.Now()) })
	if _, supervised := guard.(brokerconn.Supervisor); !supervised { // a listener has its own handshake timeout
		nc.SetDeadline(time.Now().Add(handshakeTimeout))
	}
	err := exchangeHeaders(nc)
	if !stop() {
		return ctx.Err()
	}
	if err != nil {
		return fmt.Errorf("AMQP handshake failed: %w", err)
	}
	c := newConn(b, nc, guard)
	c.uplink = uplink
	k = b.lock()
	k.conns[c] = struct{}{}
	c.lastReadTick = k.ticks
	if k.closed && b.elsewhere == nil { // a placeholder answers the peer's open with a redirect
		c.close(k, errStopped)
	}
	k.unlock()
	defer context.AfterFunc(ctx, func() {
		k := b.lock()
		c.close(k, errStopped)
		k.unlock()
	})()
	return c.run()
}
