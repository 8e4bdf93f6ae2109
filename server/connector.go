package server

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"qdrouter/amqp"
	"qdrouter/amqp/sasl"
	"qdrouter/config"
	"qdrouter/internal/safetext"
	"qdrouter/logging"
	"qdrouter/management"
	"qdrouter/router"
	"qdrouter/security"
	"qdrouter/transport"
)

// What management shows of a connector (CFG 3.3).
const (
	statusInitializing = "INITIALIZING" // not started yet
	statusConnecting   = "CONNECTING"   // trying, or waiting for the next try
	statusSuccess      = "SUCCESS"      // the peer's open came
	statusClosing      = "CLOSING"      // deleted
)

// maxConnectionMsg bounds connectionMsg, in octets (CFG 3.3).
const maxConnectionMsg = 299

// A dialFunc is one attempt of a connector: it connects to t, calls opened when
// the peer's open was accepted, with
// the text of the connection's log line, and returns when the connection has ended. A nil
// error means that it ended in an orderly way. When ctx ends it sends an AMQP
// close and gives the peer a moment to answer.
type dialFunc func(ctx context.Context, id uint64, t target, opened func(o *amqp.Open, text func() string)) error

// A connector keeps one connection alive.
type connector struct {
	identity string
	number   uint64 // among those of the server
	name     string // given, or made up from the address
	hostPort string // as configured, for log lines (CFG L14)
	uplink   bool   // of an edge router
	toBroker bool   // of role route-container
	required bool   // the router is not ready without it
	nextID   func() uint64
	dial     dialFunc
	note     func(router.Failure)
	logf     func(module string, level logging.Level, format string, args ...any)

	cancel context.CancelFunc // ends run; set when it is started
	quit   <-chan struct{}    // closed when there are to be no more attempts
	done   chan struct{}      // closed when run has returned

	mu       sync.Mutex // guards what follows, which management reads
	failover *failover
	streak   streak
	status   string
	msg      string
	attempts int64
	failures int64     // of attempts, and of the connections they made
	last     string    // why the last of them failed
	opened   time.Time // when the last connection was
	since    time.Time // it has had no connection that was more than brief
}

// A streak is the failures of a connector since it last had a connection. Each reason is told when it
// is new, and after that the number of attempts at growing intervals: 4, 16, 64 and so on (CFG L14).
type streak struct {
	failed int
	next   int      // when to tell again
	said   []string // reasons, the latest few
}

// add takes in a failure and returns whether to tell of it, and after how many: 0 of one whose reason is
// new.
func (s *streak) add(reason string) (tell bool, after int) {
	s.failed++
	due := s.failed == max(s.next, 4)
	if due {
		s.next = 4 * s.failed
	}
	if !slices.Contains(s.said, reason) {
		s.said = append(s.said, reason)
		s.said = s.said[max(0, len(s.said)-8):]
		return true, 0
	}
	return due, s.failed
}

// run tries until ctx ends, which closes the connection there is, or until quit
// is closed, which does not.
func (c *connector) run(ctx context.Context) {
	defer close(c.done)
	pause := time.NewTimer(0)
	defer pause.Stop()
	for {
		select {
		case <-ctx.Done():
			c.set(statusClosing, "")
			return
		case <-c.quit:
			return
		case <-pause.C:
			pause.Reset(c.attempt(ctx))
		}
	}
}

// attempt makes one connection, sees it to its end and returns how long to wait
// before the next one.
func (c *connector) attempt(ctx context.Context) time.Duration {
	id := c.nextID() // each attempt is a connection of its own (CFG L14)
	c.mu.Lock()
	t := c.failover.start()
	c.status = statusConnecting
	if c.since.IsZero() {
		c.since = time.Now()
	}
	c.attempts++
	c.mu.Unlock()

	c.logf(logging.Server, logging.Trace, "[C%d] Connecting to %s", id, t.hostPort())
	err := c.dial(ctx, id, t, func(open *amqp.Open, text func() string) {
		list, sent := readFailoverList(open.Properties)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.opened = time.Now()
		c.failover.open(list, sent)
		c.status = statusSuccess
		c.msg = shorten(fmt.Sprintf("[C%d] %s", id, text()))
	})
	c.mu.Lock()
	if c.failover.brief = time.Since(c.opened) < briefConnection; c.failover.opened && !c.failover.brief {
		c.streak = streak{}
		c.since = time.Now()
	}
	c.mu.Unlock()

	if err != nil && ctx.Err() == nil {
		text := fmt.Sprintf("[C%d] Connection to %s failed: %s", id, c.hostPort, failureText(err))
		setup, isSetup := errors.AsType[*security.SetupError](err)
		c.mu.Lock()
		tell, after := c.streak.add(failureText(err))
		c.mu.Unlock()
		if tell && isSetup {
			c.logf(logging.Server, logging.Error, "%s for connection [C%d] to %s: %v", setup.What(), id, c.hostPort, setup.Err)
		}
		switch {
		case !tell:
			c.logf(logging.Server, logging.Debug, "%s", text)
		case after == 0:
			c.logf(logging.Server, logging.Info, "%s", text)
		default:
			c.logf(logging.Server, logging.Info, "%s (still, after %d attempts)", text, after)
		}
		c.set(statusConnecting, text)
		if !transport.Stopped(err) {
			c.failed(id, transport.FailureReason(err))
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.status = statusConnecting
	return c.failover.end(err != nil)
}

// set changes what management shows; an empty msg leaves the last one.
func (c *connector) set(status, msg string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.status = status
	if msg != "" {
		c.msg = shorten(msg)
	}
}

// failed counts a failure and remembers why.
func (c *connector) failed(id uint64, why string) {
	c.note(router.Failure{What: router.ConnectorFailed, Reason: why, Where: c.hostPort, ConnectionID: id})
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failures++
	c.last = why
}

// connected tells whether there is a connection.
func (c *connector) connected() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.status == statusSuccess
}

// refusedWithin is how soon after its open a peer closes a connection that its policy refuses, at the latest.
const refusedWithin = time.Second

// stands tells whether there is a connection that the peer has not refused.
func (c *connector) stands() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.status == statusSuccess && time.Since(c.opened) >= refusedWithin
}

// info is the read-only part of the connector entity (CFG 3.3).
func (c *connector) info() management.ConnectorStatus {
	c.mu.Lock()
	defer c.mu.Unlock()
	return management.ConnectorStatus{
		Status: c.status, Message: c.msg, FailoverURLs: c.failover.urls(),
		Attempts: c.attempts, Failures: c.failures, LastError: c.last,
	}
}

// shorten cuts text to what connectionMsg may hold.
func shorten(text string) string { return safetext.Truncate(text, maxConnectionMsg) }

// failureText is the condition and description of a connection's end, as they
// stand in log lines.
func failureText(err error) string {
	var e *amqp.Error
	if errors.As(err, &e) {
		return string(e.Condition) + " " + e.Description
	}
	return err.Error()
}

// newConnector makes a connector, which startConnector starts. Its password is read for each attempt: a
// file may come later, or change.
func (s *Server) newConnector(e *config.Entity) *connector {
	identity, name := config.Identity(e, nil)
	o := connOptions(e)
	o.Host = hostPort(e)
	network := dialNetwork(e.Str("protocolFamily"))
	profile := s.profiles.follow(e.Str("sslProfile"))
	where := newFailover(configuredTargets(e)...)
	if o.Role == router.RoleEdge {
		where.byChance()
	}
	return &connector{
		identity: identity,
		name:     name,
		hostPort: hostPort(e),
		uplink:   o.Role == router.RoleEdge && s.mode() == router.Edge,
		toBroker: o.Role == router.RoleRouteContainer,
		required: e.Bool("required"),
		nextID:   s.router.NextConnectionID,
		note:     s.router.NoteFailure,
		logf:     s.logf,
		quit:     s.quit,
		done:     make(chan struct{}),
		failover: where,
		status:   statusInitializing,
		dial: func(ctx context.Context, id uint64, t target, opened func(*amqp.Open, func() string)) error {
			password, _, missing := e.Password()
			var err error
			var secure *tls.Config
			if profile != nil {
				if secure, err = profile().Client(t.host, e.Bool("verifyHostname")); err != nil {
					return err
				}
			}
			if missing != nil {
				password = rand.Text() // nobody's: the peer refuses us, and that is told (SEC 4.1)
			}
			nc, err := dial(ctx, network, t)
			if err != nil {
				return err
			}
			settings := connectorSecurity(e, password)
			settings.Host = t.host
			mechanisms := security.ClientMechanisms(settings)
			if missing != nil { // nor do we come in as nobody
				mechanisms = slices.DeleteFunc(mechanisms, func(m sasl.ClientMechanism) bool { return !security.TakesPassword(m.Name()) })
			}
			out := &transport.Outgoing{
				Router:     s.router,
				Options:    o,
				Mechanisms: mechanisms,
				TLS:        secure,
				User:       settings.Username,
				Limit:      defaultHandshake,
			}
			err = out.Serve(ctx, nc, id, t.host, opened)
			if refusal, ok := errors.AsType[*amqp.Error](err); ok && missing != nil && refusal.Condition == amqp.ErrCondUnauthorizedAccess {
				err = &amqp.Error{Condition: refusal.Condition, Description: refusal.Description + ": " + missing.Error()}
			}
			return err
		},
	}
}
