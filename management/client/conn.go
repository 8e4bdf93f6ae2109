package client

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"qdrouter/amqp"
	"qdrouter/amqp/sasl"
)

// Options select the router to connect to and the credentials (MG 11.1).
type Options struct {
	URL     URL           // its user and password are ignored
	Timeout time.Duration // limit for each blocking step; 0 means defaultTimeout

	// Connect opens the connection that carries TLS and SASL; nil means TCP to the URL's host.
	Connect func(context.Context) (net.Conn, error)

	Product string // the "product" connection property; "" = defaultProduct

	// TLS, used when the URL's scheme is amqps. Files are in PEM format.
	Certificate    string // file with the client's certificate, "" for none
	Key            string // file with its private key
	KeyPassword    string
	TrustFile      string // file with trusted CAs, "" for the system's
	SkipHostVerify bool   // do not compare the certificate with the host

	// SASL. Without TLS and with all of these empty there is no SASL layer.
	Mechanisms []string // allowed mechanisms; empty allows all
	User       string
	Password   string

	// A bearer token replaces every other SASL credential.
	Token     string
	TokenFile string // regular file that overrides Token; when it changes, the token is renewed on the open connection

	loadedTLS *tls.Config // the result of tlsConfig, once Dial has read the files
}

// defaultTimeout is the limit for each step if Options.Timeout is 0.
const defaultTimeout = 60 * time.Second

// A Conn is a connection to a router.
type Conn struct {
	anonymous   bool
	opts        Options
	containerID string
	wire        *wire
	steps       stepTimers
	requests    atomic.Uint64 // sent so far, over all links
	addresses   sync.Map      // its keys are the addresses of the agents opened so far
}

// Dial connects to a router. Connecting, TLS, SASL and the exchange of open
// frames count as one step.
func Dial(ctx context.Context, opts Options) (*Conn, error) {
	if opts.Timeout == 0 {
		opts.Timeout = defaultTimeout
	}
	tokens, err := opts.loadToken()
	if err != nil {
		return nil, err
	}
	c := &Conn{opts: opts, containerID: newUUID()}
	tlsConfig, err := opts.tlsConfig()
	if err != nil {
		return nil, err
	}
	c.opts.loadedTLS = tlsConfig
	err = c.runStep(ctx, "Opening connection", func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, opts.Timeout) // the socket needs a deadline
		defer cancel()
		nc, client, err := opts.dialAndNegotiate(ctx, tlsConfig, opts.saslClient)
		if err == nil {
			c.anonymous = client == nil || client.Mechanism() == sasl.Anonymous
			c.wire = newWire(nc, c.containerID, opts.URL.Host, opts.Product, tokens)
			err = c.wire.awaitOpen(ctx)
		}
		if !errors.Is(err, io.EOF) && (client != nil || !isUnauthorized(err)) {
			return opts.addTokenHint(addMechanismHint(err, client), client)
		}
		if client == nil {
			// A router that requires SASL closes a connection without it, often silently (CFG R4). Connect again to learn which
			// mechanisms it offers.
			client = sasl.NewClient(nil)
			if nc, _, _ := opts.dialAndNegotiate(ctx, tlsConfig, func(net.Conn) *sasl.Client { return client }); nc != nil {
				nc.Close()
			}
			if client.Offered() != nil {
				return addMechanismHint(errors.New("authentication is required"), client)
			}
		}
		if tlsConfig == nil && opts.Connect == nil && (c.wire == nil || isUnauthorized(err)) && client.Offered() == nil {
			return fmt.Errorf("the router closed the connection: %w; the listener probably needs TLS: try amqps://%s", err, opts.URL.HostPort())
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

// ContainerID returns the container-id by which the router knows this connection.
func (c *Conn) ContainerID() string { return c.containerID }

// Err returns the reason why the connection ended, or nil while it is open.
func (c *Conn) Err() error {
	c.wire.mu.Lock()
	defer c.wire.mu.Unlock()
	return c.wire.err
}

// Anonymous reports whether the connection was admitted without authentication: with no SASL layer, or with ANONYMOUS.
func (c *Conn) Anonymous() bool { return c.anonymous }

// Close closes the connection and everything on it.
func (c *Conn) Close() { c.wire.close() }

// An agentLinks is the pair of AMQP links to and from one agent.
type agentLinks struct {
	conn             *Conn
	address          string
	sender, receiver *localLink

	// Owned by the goroutine that uses the agent.
	awaited     map[string]*Reply // by correlation id, the requests in flight; nil until the reply arrives
	extraCredit int               // what the receiver has been granted beyond its first credit
}

// Open attaches a sender to address and a receiver with a dynamic source for the replies, and returns an Agent that uses them.
func (c *Conn) Open(ctx context.Context, address string) (*Agent, error) {
	l := &agentLinks{conn: c, address: address, awaited: map[string]*Reply{}}
	name := c.containerID + "-" + address
	_, taken := c.addresses.LoadOrStore(address, nil)
	if taken {
		name += "-" + newUUID()
	}
	err := c.runStep(ctx, "Opening link "+name, func(ctx context.Context) (err error) {
		l.sender, err = c.wire.attach(ctx, name, amqp.RoleSender, amqp.Source{}, amqp.Target{Address: amqp.Some(address)})
		return wrapDetach(err, "sender %s to %s", name, address)
	})
	if err != nil {
		l.detach()
		return nil, err
	}
	name = c.containerID + "-" + newUUID()
	err = c.runStep(ctx, "Opening link "+name, func(ctx context.Context) (err error) {
		l.receiver, err = c.wire.attach(ctx, name, amqp.RoleReceiver, amqp.Source{Dynamic: true}, amqp.Target{})
		return wrapDetach(err, "receiver %s from a dynamic source", name)
	})
	if err != nil {
		l.detach()
		return nil, err
	}
	return &Agent{start: l.start, detach: l.detach}, nil
}

func (l *agentLinks) detach() {
	l.conn.wire.detach(l.sender)
	if l.receiver != nil {
		l.conn.wire.detach(l.receiver)
	}
}

// creditWait is how long a link to another router's agent may lack credit before the client checks that the router exists.
const creditWait = time.Second

// checkRouterExists returns a not-found StatusError if the agent's address names a router that is not in the network. A link to
// such an address attaches normally, but never gets credit. So if there is no credit within creditWait, it opens links to the local
// agent and asks for the list of routers.
func (l *agentLinks) checkRouterExists(ctx context.Context) error {
	id, ok := routerOf(l.address)
	if !ok {
		return nil
	}
	short, cancel := context.WithTimeout(ctx, min(creditWait, l.conn.opts.Timeout/2))
	defer cancel()
	if l.conn.wire.awaitCredit(short, l.sender) != context.DeadlineExceeded {
		return nil // the request itself will report any error
	}
	agent, err := l.conn.Open(ctx, "$management")
	if err != nil {
		return err
	}
	defer agent.Close()
	routers, err := agent.routers(ctx)
	if err != nil || slices.Contains(routers, id) {
		return err
	}
	return &StatusError{StatusNotFound, fmt.Sprintf("no router %s in the network; known routers: %s", id, strings.Join(routers, ", "))}
}

type patienceKey struct{}

// WithPatience returns a context in which each step may take that long, even if the connection's timeout is shorter.
func WithPatience(ctx context.Context, least time.Duration) context.Context {
	return context.WithValue(ctx, patienceKey{}, least)
}

// Grace is how long an interrupted transfer of messages may take to finish those in flight.
const Grace = time.Second

// WithGrace returns a context that ends [Grace] after ctx.
func WithGrace(ctx context.Context) (context.Context, context.CancelFunc) {
	longer, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(Grace, cancel) })
	return longer, func() {
		stop()
		cancel()
	}
}

// runStep runs one blocking step with the connection's timeout. It returns any error as a Failure, or the context's error if the
// caller has cancelled. doing names the step in a timeout error.
func (c *Conn) runStep(ctx context.Context, doing string, f func(context.Context) error) error {
	patience, _ := ctx.Value(patienceKey{}).(time.Duration)
	limited, end := c.steps.begin(ctx, max(c.opts.Timeout, patience))
	err := f(limited)
	defer end(err == nil)
	var netErr net.Error
	if err != nil && ctx.Err() == nil && (limited.Err() != nil || errors.Is(err, context.DeadlineExceeded) || (errors.As(err, &netErr) && netErr.Timeout())) {
		return Failf(classTimeout, "Connection %s timed out: %s", c.opts.URL, doing)
	}
	return c.classify(ctx, err)
}

// classify returns the error of a step as a Failure, or the context's error if the caller has cancelled.
func (c *Conn) classify(ctx context.Context, err error) error {
	var failure *Failure
	var ended *remoteCloseError
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.As(err, &failure):
		return err
	case errors.As(err, &ended) && ended.reason != nil:
		return Failf(classConnectionClosed, "Connection %s %w", c.opts.URL.Host, err)
	}
	return c.disconnectedError(err)
}

// disconnectedError wraps err as a failure to connect or a lost connection.
func (c *Conn) disconnectedError(err error) error {
	if refusal, ok := errors.AsType[*amqp.Error](err); ok {
		err = errors.New(formatCondition(refusal))
	}
	return Failf(classConnectionFailed, "Connection %s disconnected: %w", c.opts.URL, err)
}

// wrapDetach converts the router's detach of a link to a LinkDetached failure, and returns any other error unchanged. format
// describes the link.
func wrapDetach(err error, format string, args ...any) error {
	if ended, ok := err.(*remoteCloseError); ok && ended.link {
		return Failf(classLinkDetached, "%s %w", fmt.Sprintf(format, args...), err)
	}
	return err
}

// formatCondition formats an AMQP error as 1.19's tools do.
func formatCondition(e *amqp.Error) string {
	if e.Description == "" {
		return fmt.Sprintf("Condition('%s')", e.Condition)
	}
	return fmt.Sprintf("Condition('%s', '%s')", e.Condition, e.Description)
}

// newUUID returns a random UUID as text. Container and link names are as long as those of 1.19's tools, so that the tables that
// show them keep their column widths.
func newUUID() string {
	var b [16]byte
	rand.Read(b[:])
	b[6] = b[6]&0x0f | 0x40
	b[8] = b[8]&0x3f | 0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[0:4], b[4:6], b[6:8], b[8:10], b[10:])
}
