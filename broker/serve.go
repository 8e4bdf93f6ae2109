package broker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"qdrouter/amqp"
	"qdrouter/amqp/sasl"
	"qdrouter/internal/base/socket"
	"qdrouter/internal/brokerconn"
)

// A Guard enforces policy for one peer. It is called with the broker's lock held and must not
// block. Its errors are sent to the peer.
type Guard interface {
	Open(theirs *amqp.Open, ours *amqp.ConnConfig) *amqp.Error // an error ends the connection
	Leave()                                                    // the connection has ended; called even if Open refused it

	Attach(*amqp.Attach) *amqp.Error // an error refuses the link
	Detach(peers amqp.Role)          // a link that Attach admitted has ended; the role is the peer's

	MaxMessageSize() uint64                        // the size limit of the peer's messages, in bytes; 0 = no limit
	Message(payload []byte, to string) *amqp.Error // to is the message's address on an anonymous link, and "" otherwise
}

// Serve runs a connection until it ends, and closes nc. The peer must start with a protocol header.
// A peer that asks for SASL is admitted as anonymous, so the caller must authenticate it beforehand
// if that matters. guard decides what the peer may do; nil allows everything. When ctx ends, the
// broker sends a close frame. Serve returns the error that ended the connection, or nil after an
// orderly close.
func (b *Broker) Serve(ctx context.Context, nc net.Conn, guard Guard) error {
	return b.serve(ctx, nc, guard, false)
}

// Join serves the connection to the hosting router until it ends, like Serve. No policy applies to
// that connection, and bridges use it to reach other sites.
func (b *Broker) Join(ctx context.Context, nc net.Conn) error {
	b.storeJournal()
	return b.serve(ctx, nc, nil, true)
}

// serve implements Serve and Join. uplink says that the peer is the hosting router. It returns
// net.ErrClosed if the broker is closed.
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

// A wire is the socket of a connection.
type wire struct {
	nc     net.Conn
	polled socket.Socket // nc as a pollable socket; nil unless nc is a pipe or an operating system socket
	writer tryWriter     // writes without blocking; nil if every write may block

	// blockingReads selects socket.ReadBlocking even for a polled socket. It is set for guarded
	// clients, because the broker ends a connection through its deadline, and a polled loop misses
	// that while the peer keeps sending.
	blockingReads bool
}

// A tryWriter can write without blocking.
type tryWriter interface {
	TryWrite([]byte) (int, error)
}

func newWire(nc net.Conn) wire {
	w := wire{nc: nc, polled: socket.NewPolled(nc)}
	if own, ok := nc.(tryWriter); ok {
		w.writer = own
	} else if w.polled != nil {
		w.writer = w.polled
	}
	return w
}

// tryWrite writes as much of p as possible without blocking, which may be nothing. The caller continues
// with buf[n:]. buf is p, or an empty buffer if the connection has taken p itself.
func (w *wire) tryWrite(p []byte) (buf []byte, n int, err error) {
	if w.writer == nil || len(p) == 0 {
		return p, 0, nil
	}
	if x, can := w.polled.(socket.Exchanger); can {
		if empty, ok := x.TryExchange(p); ok {
			return empty, 0, nil
		}
	}
	n, err = w.writer.TryWrite(p)
	return p, n, err
}

// read passes incoming bytes to input until a read or input fails.
func (w *wire) read(input socket.InputFunc) error {
	if w.polled == nil || w.blockingReads {
		return socket.ReadBlocking(w.nc, input)
	}
	return socket.ReadPolled(w.polled, input)
}

// exchangeHeaders runs the handshake up to the AMQP protocol header, with SASL if the peer starts
// it (AMQP 1.0 part 2 §2.2).
func exchangeHeaders(nc net.Conn) error {
	h, err := readHeader(nc)
	if err != nil {
		return err
	}
	if h == amqp.HeaderSASL {
		if err := acceptAnonymous(nc); err != nil {
			return err
		}
		if h, err = readHeader(nc); err != nil {
			return err
		}
	}
	if _, err := nc.Write(amqp.HeaderAMQP[:]); err != nil {
		return err
	}
	if h != amqp.HeaderAMQP {
		return errors.New("the peer did not send the AMQP 1.0 protocol header")
	}
	return nil
}

func readHeader(nc net.Conn) (h amqp.ProtocolHeader, err error) {
	_, err = io.ReadFull(nc, h[:])
	return h, err
}

// acceptAnonymous runs a SASL exchange that offers only ANONYMOUS. Any authentication is done by
// the listener, before the connection reaches the broker.
func acceptAnonymous(nc net.Conn) error {
	server := sasl.NewServer(sasl.Offer{sasl.OfferAnonymous()})
	out := server.Start(amqp.HeaderSASL[:])
	for done := false; ; {
		if _, err := nc.Write(out); err != nil || done {
			return err
		}
		body, err := readSASLFrame(nc)
		if err != nil {
			return err
		}
		if out, done, err = server.Frame(body, nil); err != nil {
			nc.Write(out)
			return err
		}
	}
}

// readSASLFrame returns the body of the next frame. It does not read beyond the frame's end.
func readSASLFrame(nc net.Conn) ([]byte, error) {
	var head [amqp.FrameHeaderSize]byte
	if _, err := io.ReadFull(nc, head[:]); err != nil {
		return nil, err
	}
	h, _, err := amqp.ParseFrameHeader(head[:], amqp.MinMaxFrameSize)
	if err != nil {
		return nil, err
	}
	if h.Type != amqp.FrameSASL {
		return nil, errors.New("expected a SASL frame")
	}
	rest := make([]byte, h.Size-amqp.FrameHeaderSize)
	_, err = io.ReadFull(nc, rest)
	return rest[4*int(h.DataOffset)-amqp.FrameHeaderSize:], err
}
