package transport

import (
	"errors"
	"io"
	"net"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/socket"
	"qdrouter/router"
)

// run feeds c, first with rest, until the connection ends, and then sees it off. It returns
// what ended it: nil after a close in good order.
func run(nc net.Conn, s socket.Socket, c *router.Conn, rest []byte) error {
	var err error
	if len(rest) > 0 {
		rest, err = feed(c, rest)
	}
	if err == nil {
		err = s.ReadLoop(c, rest)
	}
	nc.SetWriteDeadline(time.Now().Add(socket.LingerTimeout))
	lost := err == io.EOF && c.Error() == nil
	if lost { // the peer may still read, and learn why (CFG R32)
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
		return lostError{err}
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
	return lostError{err}
}

// feed gives what is in b to c and returns a copy of what is left.
func feed(c *router.Conn, b []byte) (rest []byte, err error) {
	c.Begin()
	n, err := c.Input(b)
	c.End()
	return append([]byte(nil), b[n:]...), err
}
