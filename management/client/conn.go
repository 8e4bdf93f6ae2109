package client

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"qdrouter/amqp"
	"qdrouter/amqp/sasl"
)

// Options say which router to connect to, and as whom (MG 11.1).
type Options struct {
	URL     URL           // its user and password are not looked at
	Timeout time.Duration // limit of each step that waits; 0 means DefaultTimeout

	// Connect makes the connection beneath TLS and SASL; nil means TCP to the URL's host.
	Connect func(context.Context) (net.Conn, error)

	Product string // what the connection says it is of; "" for nothing

	// TLS, used when the URL's scheme is amqps. Files are in PEM format.
	Certificate    string // file with the client's certificate, "" for none
	Key            string // file with its private key
	KeyPassword    string
	TrustFile      string // file with trusted authorities, "" for the system's
	SkipHostVerify bool   // do not compare the certificate with the host

	// SASL. Without TLS and with all of these empty there is no SASL layer.
	Mechanisms []string // those allowed, empty for all
	User       string
	Password   string
}

// DefaultTimeout is the limit of each step when Options give none.
const DefaultTimeout = 60 * time.Second

// A Conn is a connection to a router.
type Conn struct {
	anonymous   bool
	opts        Options
	containerID string
	wire        *wire
	requests    uint64          // sent so far, over all links
	addresses   map[string]bool // of the agents opened
}

// Dial connects to a router. Connecting, TLS, SASL and the exchange of open
// frames count as one step.
func Dial(ctx context.Context, opts Options) (*Conn, error) {
	if opts.Timeout == 0 {
		opts.Timeout = DefaultTimeout
	}
	c := &Conn{opts: opts, containerID: newUUID(), addresses: make(map[string]bool)}
	tlsConfig, err := opts.tlsConfig()
	if err != nil {
		return nil, err
	}
	err = c.step(ctx, "Opening connection", func(ctx context.Context) error {
		client := opts.saslClient()
		nc, err := opts.reach(ctx, tlsConfig, client)
		if err == nil {
			c.anonymous = client == nil || client.Mechanism() == sasl.Anonymous
			c.wire = newWire(nc, c.containerID, opts.URL.Host, opts.Product)
			err = c.wire.opened(ctx)
		}
		if !errors.Is(err, io.EOF) {
			return advise(err, client)
		}
		if client == nil {
			// A router that wants SASL has no word for those who come without (CFG R4).
			client = sasl.NewClient(nil)
			if nc, _ := opts.reach(ctx, tlsConfig, client); nc != nil {
				nc.Close()
			}
			if client.Offered() != nil {
				return advise(errors.New("authentication is required"), client)
			}
		}
		return fmt.Errorf("the router closed the connection: %w", err)
	})
	if err != nil {
		if c.wire != nil {
			c.wire.close()
		}
		return nil, err
	}
	return c, nil
}

// ContainerID is what the connection is known by at the router.
func (c *Conn) ContainerID() string { return c.containerID }

// Err is why the connection is over; nil while it is not.
func (c *Conn) Err() error {
	c.wire.mu.Lock()
	defer c.wire.mu.Unlock()
	return c.wire.err
}

// Anonymous reports whether we have come in without proving who we are, as happens where the router asks for no password.
func (c *Conn) Anonymous() bool { return c.anonymous }

// Close closes the connection and everything on it.
func (c *Conn) Close() { c.wire.close() }

// link is the pair of AMQP links that belongs to one agent.
type link struct {
	conn             *Conn
	address          string
	sender, receiver *end
}

// Open attaches the links to the agent at address.
func (c *Conn) Open(ctx context.Context, address string) (*Agent, error) {
	l := &link{conn: c, address: address}
	name := c.containerID + "-" + address
	if c.addresses[address] {
		name += "-" + newUUID() // the plain name is taken
	}
	c.addresses[address] = true
	err := c.step(ctx, "Opening link "+name, func(ctx context.Context) (err error) {
		l.sender, err = c.wire.attach(ctx, name, amqp.RoleSender, amqp.Source{}, amqp.Target{Address: amqp.Some(address)})
		return detached(err, "sender %s to %s", name, address)
	})
	if err != nil {
		return nil, err
	}
	name = c.containerID + "-" + newUUID()
	err = c.step(ctx, "Opening link "+name, func(ctx context.Context) (err error) {
		l.receiver, err = c.wire.attach(ctx, name, amqp.RoleReceiver, amqp.Source{Dynamic: true}, amqp.Target{})
		return detached(err, "receiver %s from a dynamic source", name)
	})
	if err != nil {
		return nil, err
	}
	return NewAgent(l.call), nil
}

// call implements Call.
func (l *link) call(ctx context.Context, r Request) (Reply, error) {
	c := l.conn
	c.requests++
	id := strconv.FormatUint(c.requests, 10)
	sender, receiver := l.sender.link.Name, l.receiver.link.Name
	request := r.message(id, l.receiver.address)
	if err := l.lookForRouter(ctx); err != nil {
		return Reply{}, err
	}

	err := c.step(ctx, "Sending on sender "+sender, func(ctx context.Context) error {
		outcome, err := c.wire.send(ctx, l.sender, request)
		if err != nil {
			return detached(err, "sender %s to %s", sender, l.address)
		}
		switch code, _ := amqp.StateCode(outcome); code {
		case amqp.CodeRejected:
			if reason, _ := amqp.DecodeRejected(outcome); reason != nil {
				return Failf(sendFailed, "REJECTED: %s", condition(reason))
			}
			return Failf(sendFailed, "REJECTED")
		case amqp.CodeReleased:
			return Failf(sendFailed, "RELEASED")
		}
		return nil
	})
	if err != nil {
		return Reply{}, err
	}

	var reply Reply
	err = c.step(ctx, "Waiting for response", func(ctx context.Context) error {
		for { // replies to requests given up before may come first
			message, err := c.wire.receive(ctx, l.receiver)
			if err != nil {
				return detached(err, "receiver %s from %s", receiver, l.receiver.address)
			}
			got, correlation, err := decodeReply(message)
			if err != nil {
				return Failf(badValue, "reply: %w", err)
			}
			if correlation == id {
				reply = got
				return nil
			}
		}
	})
	return reply, err
}

// patience is how long a router of the network may leave us without credit before we
// look whether there is such a router.
const patience = time.Second

// lookForRouter fails when the agent is that of a router that does not exist. A link
// to one is attached like any other, and never gets credit.
func (l *link) lookForRouter(ctx context.Context) error {
	id, ok := routerOf(l.address)
	if !ok {
		return nil
	}
	short, cancel := context.WithTimeout(ctx, min(patience, l.conn.opts.Timeout/2))
	defer cancel()
	if l.conn.wire.credited(short, l.sender) != context.DeadlineExceeded {
		return nil // what is wrong, if anything, the request will tell
	}
	agent, err := l.conn.Open(ctx, "$management")
	if err != nil {
		return err
	}
	routers, err := agent.Routers(ctx)
	if err != nil || slices.Contains(routers, id) {
		return err
	}
	return &StatusError{StatusNotFound, fmt.Sprintf("no router %s in the network: there is %s", id, strings.Join(routers, ", "))}
}

// step runs one step that waits, and limits it. An error it returns is told in
// terms of the tools: a Failure, or the context's own error when the caller has
// cancelled it.
func (c *Conn) step(ctx context.Context, doing string, f func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, c.opts.Timeout)
	defer cancel()
	err := f(limited)
	var failure *Failure
	var ended *ending
	var netErr net.Error
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case limited.Err() != nil || errors.As(err, &netErr) && netErr.Timeout():
		return Failf(timedOut, "Connection %s timed out: %s", c.opts.URL, doing)
	case errors.As(err, &failure):
		return err
	case errors.As(err, &ended) && ended.reason != nil:
		return Failf(connectionClosed, "Connection %s %w", c.opts.URL.Host, err)
	}
	return c.disconnected(err)
}

// disconnected says that there is no connection, and why.
func (c *Conn) disconnected(err error) error {
	var refusal *amqp.Error
	if errors.As(err, &refusal) {
		err = errors.New(condition(refusal))
	}
	return Failf(connectionFailed, "Connection %s disconnected: %w", c.opts.URL, err)
}

// detached gives the router's refusal of a link the text of the tools, and
// leaves every other error as it is. The format names the link.
func detached(err error, format string, args ...any) error {
	if ended, ok := err.(*ending); ok && ended.link {
		return Failf(linkDetached, "%s %w", fmt.Sprintf(format, args...), err)
	}
	return err
}

// condition words an error condition as the old tools do.
func condition(e *amqp.Error) string {
	if e.Description == "" {
		return fmt.Sprintf("Condition('%s')", e.Condition)
	}
	return fmt.Sprintf("Condition('%s', '%s')", e.Condition, e.Description)
}

// newUUID returns a random UUID as text. Container and link names have the
// length of those of the old tools, so that the tables they appear in have the
// same widths.
func newUUID() string {
	var b [16]byte
	rand.Read(b[:])
	b[6] = b[6]&0x0f | 0x40
	b[8] = b[8]&0x3f | 0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[0:4], b[4:6], b[6:8], b[8:10], b[10:])
}
