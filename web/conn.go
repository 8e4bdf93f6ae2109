package web

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"qdrouter/transport"
)

// A conn is a connection as net/http has it. Its first read tells whether the client speaks TLS, so that the limit of
// the header is that of the handshake as well.
type conn struct {
	tcp    net.Conn
	tls    atomic.Pointer[tls.Conn] // over tcp, if the client speaks it
	site   *Site
	client Client
	ended  sync.Once

	parsing   atomic.Bool // it has the monitor's turn
	answering atomic.Bool // a page is at work, and what comes meanwhile waits

	// Owned by who reads.
	begun  bool
	due    int    // octets of that which are the rest of a header
	unread []byte // what was read and not given on: to find out, or with a header
}

type connKey struct{} // of a request's context

// stream is what HTTP goes over.
func (c *conn) stream() net.Conn {
	if tc := c.tls.Load(); tc != nil {
		return tc
	}
	return c.tcp
}

// Read is net.Conn's. What it gives to net/http is parsed while no other connection's is: a header of thousands of
// lines takes a millisecond, and thousands of those at a time would take the processors from AMQP for seconds.
func (c *conn) Read(p []byte) (int, error) {
	c.parsed()
	n, err := c.read(p)
	if n > 0 && !c.answering.Load() {
		c.site.o.Monitor.turn <- struct{}{}
		c.parsing.Store(true)
	}
	return n, err
}

// parsed gives the turn to the next, if the connection has it.
func (c *conn) parsed() {
	if c.parsing.Swap(false) {
		<-c.site.o.Monitor.turn
	}
}

func (c *conn) read(p []byte) (int, error) {
	if !c.begun {
		c.begun = true
		if err := c.begin(); err != nil {
			return 0, io.EOF // to which net/http says nothing: the client knows already
		}
	}
	if c.answering.Load() { // what comes is a body, or tells that the client has gone
		if len(c.unread) == 0 {
			return c.stream().Read(p)
		}
		n := copy(p, c.unread)
		c.unread = c.unread[n:]
		return n, nil
	}
	if c.due == 0 {
		if err := c.header(); err != nil {
			return 0, err
		}
	}
	n := copy(p, c.unread[:c.due])
	c.unread, c.due = c.unread[n:], c.due-n
	return n, nil
}

// header reads on to the empty line after a header, or to more than any header may have. What net/http makes of half a
// header takes twenty times as much memory, for as long as the rest does not come.
func (c *conn) header() error {
	piece := make([]byte, 1<<10)
	for {
		for _, end := range []string{"\n\r\n", "\n\n"} {
			if i := bytes.Index(c.unread, []byte(end)); i >= 0 {
				c.due = i + len(end)
				return nil
			}
		}
		if len(c.unread) > mostHeader {
			c.due = len(c.unread)
			return nil
		}
		n, err := c.stream().Read(piece)
		c.unread = append(c.unread, piece[:n]...)
		if n == 0 && err != nil {
			return err
		}
	}
}

// begin looks at the first octets: TLS, HTTP or, by mistake, AMQP.
func (c *conn) begin() error {
	first := make([]byte, 4)
	if _, err := io.ReadFull(c.tcp, first); err != nil {
		return err
	}
	why := ""
	switch isTLS := first[0] == 0x16; {
	case isTLS && c.site.o.Secure != nil:
		tc, err := c.site.o.Secure(c.tcp, first)
		if err != nil {
			c.client.Refused(err)
			return err
		}
		c.tls.Store(tc)
		return nil
	case isTLS:
		err := transport.PolicyError("TLS is not configured on this listener")
		c.client.Refused(err)
		return err
	case string(first) == "AMQP":
		why = "this listener is for HTTP: connect with AMQP over a websocket, or use an AMQP listener"
	case c.site.o.RequireTLS:
		why = "this listener is for https only"
	default:
		c.unread = first
		return nil
	}
	err := transport.PolicyError(why)
	c.client.Refused(err)
	fmt.Fprintf(c.tcp, "HTTP/1.1 403 Forbidden\r\nServer: %s\r\nContent-Type: text/plain\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%s\n",
		serverName, len(why)+1, why)
	transport.Dismiss(c.tcp)
	return err
}

func (c *conn) Write(p []byte) (int, error) {
	c.parsed()
	return c.stream().Write(p)
}

// CloseWrite is called by net/http after it has refused a request without reading all of it, as with status 431. The rest is
// discarded first, because closing a socket with unread data resets the connection and the client may lose the answer.
func (c *conn) CloseWrite() error {
	c.parsed()
	transport.Dismiss(c.stream())
	return nil
}

func (c *conn) Close() error {
	c.parsed()
	err := c.stream().Close()
	c.ended.Do(c.client.Ended)
	return err
}

func (c *conn) LocalAddr() net.Addr                { return c.tcp.LocalAddr() }
func (c *conn) RemoteAddr() net.Addr               { return c.tcp.RemoteAddr() }
func (c *conn) SetDeadline(t time.Time) error      { return c.stream().SetDeadline(t) }
func (c *conn) SetReadDeadline(t time.Time) error  { return c.stream().SetReadDeadline(t) }
func (c *conn) SetWriteDeadline(t time.Time) error { return c.stream().SetWriteDeadline(t) }
