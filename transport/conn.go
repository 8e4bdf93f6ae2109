package transport

import (
	"errors"
	"io"
	"net"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/base/socket"
	"qdrouter/router"
)

// runConn passes rest, the bytes that the handshake read ahead, and then the data of s to c until the connection ends. It closes c
// and s; nc is the connection under s. It returns the reason, or nil after an orderly close and when the router closed the
// connection to make the client reconnect.
func runConn(nc net.Conn, s socket.Socket, c *router.Conn, rest []byte) error {
	var err error
	if len(rest) > 0 {
		rest, err = inputBuffered(c, rest)
	}
	if err == nil {
		err = s.ReadLoop(c, rest)
	}
	nc.SetWriteDeadline(time.Now().Add(socket.LingerTimeout))
	lost := err == io.EOF && c.Error() == nil
	if lost { // the peer may have closed only its sending side, and can read the error (CFG R32)
		c.Fail(errAborted)
	}
	c.Done()
	s.Close()
	var e *amqp.Error
	switch {
	case c.Disallowed() != nil:
		return c.Disallowed()
	case c.SeenOff():
		return nil
	case lost:
		return disconnectError{err}
	case err == router.ErrClosed:
		if e := c.Error(); e != nil {
			return e
		}
		return nil
	case errors.As(err, &e):
		return e
	case c.Error() != nil:
		return c.Error()
	}
	return disconnectError{err}
}

// inputBuffered passes b to c and returns a copy of the bytes that c did not consume.
func inputBuffered(c *router.Conn, b []byte) (rest []byte, err error) {
	c.Begin()
	n, err := c.Input(b)
	c.End()
	return append([]byte(nil), b[n:]...), err
}
