package server

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"qdrouter/amqp"
	"qdrouter/amqp/sasl"
	"qdrouter/config"
	"qdrouter/internal/base/safetext"
	"qdrouter/internal/problem"
	"qdrouter/internal/queuelink"
	"qdrouter/logging"
	"qdrouter/management"
	"qdrouter/router"
	"qdrouter/security"
	"qdrouter/transport"
)

// Values of a connector's connectionStatus attribute (CFG 3.3).
const (
	statusInitializing = "INITIALIZING" // not started yet
	statusConnecting   = "CONNECTING"   // connecting, or waiting for the next attempt
	statusSuccess      = "SUCCESS"      // the peer's open has arrived
	statusClosing      = "CLOSING"      // deleted
)

// maxConnectionMsg is the maximum length of connectionMsg in bytes (CFG 3.3).
const maxConnectionMsg = 299

// A dialFunc makes one connection attempt to t and returns when the connection has ended, with nil after an orderly close. If the
// connector can have several targets, it calls claim before it sends its open, and returns claim's error. It calls opened once the
// peer's open is accepted; text describes the connection for the log. When ctx ends, it sends a close frame and waits briefly for the
// reply.
type dialFunc func(ctx context.Context, id uint64, t target, claim func() error, opened func(o *amqp.Open, text func() string)) error

// A connector keeps one connection alive.
type connector struct {
	identity    string
	number      uint64 // the key in Server.connectors
	name        string // configured, or derived from the address
	hostPort    string // as configured, for log lines (CFG L14)
	uplink      bool   // connects this edge router to an interior router
	toRouter    bool   // has role inter-router or edge
	toBroker    bool   // has role route-container
	ofRoster    bool   // a site's roster section implies it
	required    bool   // the router is not ready without it
	nextID      func() uint64
	dial        dialFunc
	noteFailure func(router.Failure)
	reached     func() // called when a connection to another router opens; may be nil
	ended       func() // called after each attempt; may be nil
	logf        func(module string, level logging.Level, format string, args ...any)

	mistakes []problem.Problem // in its settings

	hub atomic.Pointer[openUplink] // of a connector that a roster section implies, its last connection

	cancel context.CancelFunc // stops run; nil until the connector is started
	quit   <-chan struct{}    // closed to stop further attempts
	done   chan struct{}      // closed when run has returned

	admitted <-chan struct{} // of an embedded broker: closed once it may serve clients

	mu        sync.Mutex // guards the fields below, which management reads
	failover  *failover
	streak    failureStreak
	status    string
	msg       string
	attempts  int64
	failures  int64     // failed attempts and failed connections
	lastError string    // the reason for the last failure
	openedAt  time.Time // when the last connection was opened
	downSince time.Time // the first attempt, or the end of the last connection that outlasted briefConnection
}

// A failureStreak limits the log lines about a connector's consecutive failures. Each new reason is logged once. Repeats are logged
// only at the 4th, 16th, 64th failure and so on (CFG L14).
type failureStreak struct {
	failed  int
	nextLog int      // the value of failed at which a repeat is logged next
	logged  []string // the last eight reasons that were logged
}

// add counts a failure and reports whether to log it. after is the number of failures so far, or 0 if the reason is new.
func (s *failureStreak) add(reason string) (shouldLog bool, after int) {
	s.failed++
	due := s.failed == max(s.nextLog, 4)
	if due {
		s.nextLog = 4 * s.failed
	}
	if !slices.Contains(s.logged, reason) {
		s.logged = append(s.logged, reason)
		s.logged = s.logged[max(0, len(s.logged)-8):]
		return true, 0
	}
	return due, s.failed
}

// run connects and reconnects until ctx ends or quit is closed. Only the end of ctx closes the current connection.
func (c *connector) run(ctx context.Context) {
	defer close(c.done)
	pause := time.NewTimer(0)
	defer pause.Stop()
	for {
		select {
		case <-ctx.Done():
			c.setStatus(statusClosing)
			return
		case <-c.quit:
			return
		case <-pause.C:
			pause.Reset(c.attempt(ctx))
			if c.ended != nil {
				c.ended()
			}
		}
	}
}

// attempt makes one connection, serves it until it ends, and returns the delay before the next attempt. It updates the connector's
// status, and logs and records a failure.
func (c *connector) attempt(ctx context.Context) time.Duration {
	c.mu.Lock()
	first, alternates := c.failover.startAttempt(), c.failover.alternates()
	c.status = statusConnecting
	if c.downSince.IsZero() {
		c.downSince = time.Now()
	}
	c.mu.Unlock()

	result := raceTargets(ctx, first, alternates, c.dialTarget, c.reportFailure)

	c.mu.Lock()
	c.status = statusConnecting
	c.failover.brief = time.Since(c.openedAt) < briefConnection
	if c.failover.opened && !c.failover.brief {
		c.streak = failureStreak{}
		c.downSince = time.Now()
	}
	c.mu.Unlock()

	if result.err != nil && ctx.Err() == nil {
		c.reportFailure(result)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.failover.endAttempt(result.err != nil)
}

// dialTarget connects to t. If claim succeeds, it makes t the current target and serves the connection until it ends.
func (c *connector) dialTarget(ctx context.Context, t target, claim func() error) dialResult {
	c.mu.Lock()
	id := c.nextID() // each attempt has its own connection id (CFG L14)
	c.attempts++
	c.mu.Unlock()

	c.logf(logging.Server, logging.Trace, "[C%d] Connecting to %s", id, t.hostPort())
	choose := func() error {
		if err := claim(); err != nil {
			return err
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.failover.moveTo(t)
		return nil
	}
	err := c.dial(ctx, id, t, choose, func(open *amqp.Open, text func() string) {
		list, sent := readFailoverList(open.Properties)
		if c.toRouter && c.reached != nil {
			c.reached()
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.openedAt = time.Now()
		c.failover.handleOpen(list, sent)
		c.status = statusSuccess
		c.msg = truncateConnectionMsg(fmt.Sprintf("[C%d] %s", id, text()))
	})
	return dialResult{id, t, err}
}

// reportFailure logs, counts and records a failure under the name of its target.
func (c *connector) reportFailure(r dialResult) {
	why, counts := transport.FailureReason(r.err), !transport.Stopped(r.err)
	where, lastError := c.hostPort, why
	c.mu.Lock()
	if r.to != c.failover.targets[0] {
		where = r.to.hostPort()
		lastError = "alternate " + where + ": " + why // the tools show it beside the connector's host
	}
	text := fmt.Sprintf("[C%d] Connection to %s failed: %s", r.id, where, transport.FailureText(r.err))
	shouldLog, after := c.streak.add(transport.FailureText(r.err))
	c.mu.Unlock()

	if setup, ok := errors.AsType[*security.SetupError](r.err); ok && shouldLog {
		c.logf(logging.Server, logging.Error, "%s for connection [C%d] to %s: %v", setup.What(), r.id, where, setup.Err)
	}
	switch {
	case !shouldLog:
		c.logf(logging.Server, logging.Debug, "%s", text)
	case after == 0:
		c.logf(logging.Server, logging.Info, "%s", text)
	default:
		c.logf(logging.Server, logging.Info, "%s (still failing after %d attempts)", text, after)
	}
	if counts {
		c.noteFailure(router.Failure{What: router.ConnectorFailed, Reason: why, Where: where, ConnectionID: r.id})
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.status != statusSuccess { // else it describes the connection to another target
		c.msg = truncateConnectionMsg(text)
	}
	if counts {
		c.failures++
		c.lastError = safetext.Redact(lastError)
	}
}

// setStatus sets connectionStatus.
func (c *connector) setStatus(status string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.status = status
}

// connected reports whether the connector has an open connection.
func (c *connector) connected() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.status == statusSuccess
}

// refusalWindow is how long after its open a peer may still refuse the connection by policy, with a close frame.
const refusalWindow = time.Second

// established reports whether the connection has been open for longer than refusalWindow.
func (c *connector) established() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.status == statusSuccess && time.Since(c.openedAt) >= refusalWindow
}

// info returns the read-only attributes of the connector entity (CFG 3.3).
func (c *connector) info() management.ConnectorStatus {
	c.mu.Lock()
	defer c.mu.Unlock()
	return management.ConnectorStatus{
		Status: c.status, Message: c.msg, FailoverURLs: c.failover.urls(),
		Attempts: c.attempts, Failures: c.failures, LastError: c.lastError,
	}
}

func truncateConnectionMsg(text string) string {
	return safetext.Truncate(safetext.Redact(text), maxConnectionMsg)
}

// newConnector creates a connector without starting it. The password or token is read for each attempt, because its file may appear or
// change later.
func (s *Server) newConnector(e *config.Entity) *connector {
	identity, name := config.Identity(e, nil)
	o := connOptions(e)
	o.Host, o.ContainerID = hostPort(e), e.Str("containerId")
	o.Compress = e.Bool("compression")
	profile := s.profiles.resolver(e.Str("sslProfile"))
	where := newFailover(configuredTargets(e)...)
	if o.Role == router.RoleEdge {
		where.useEdgeBackoff()
	}
	var c *connector
	c = &connector{
		identity:    identity,
		name:        name,
		hostPort:    hostPort(e),
		uplink:      o.Role == router.RoleEdge && s.mode() == router.Edge,
		toRouter:    o.Role.OfRouters(),
		toBroker:    o.Role == router.RoleRouteContainer,
		ofRoster:    e.IsOfRoster(),
		required:    e.Bool("required"),
		nextID:      s.router.NextConnectionID,
		noteFailure: s.router.NoteFailure,
		reached:     s.shared.reconnected,
		ended:       func() { s.router.ConnectorAttemptEnded(o.Host) },
		logf:        s.logf,
		quit:        s.quit,
		done:        make(chan struct{}),
		failover:    where,
		status:      statusInitializing,
		dial: func(ctx context.Context, id uint64, t target, claim func() error, opened func(*amqp.Open, func() string)) error {
			password, _, missing := e.Password()
			options := o
			if o.Role == router.RoleEdge && s.uplinkTargets() == 1 {
				options.OpenProperties = append(slices.Clone(o.OpenProperties), amqp.MapEntry{Key: queuelink.SoleUplink, Value: int32(1)})
			}
			var err error
			if options.OwnToken, err = connectorToken(e); err != nil {
				return err
			}
			var secure *tls.Config
			switch {
			case profile == nil:
			case e.Has("cluster"):
				secure, err = memberClientTLS(profile(), t.host)
			default:
				secure, err = profile().Client(t.host, e.Bool("verifyHostname"))
			}
			if err != nil {
				return err
			}
			if missing != nil {
				password = rand.Text() // a wrong password makes the peer refuse the connection, which is then reported (SEC 4.1)
			}
			nc, err := s.dialFor(ctx, e, t)
			if err != nil {
				return err
			}
			defer s.certified.forget(nc)
			secure = s.certified.watch(nc, secure, profile)
			if e.IsOfRoster() {
				secure, opened = c.notingHub(e, secure, opened, s.shared.notify)
			}
			settings := connectorSecurity(e, password, options.OwnToken)
			settings.Host, settings.Exposed = t.host, isExposedConnector(e, security.IsExposed(nc.RemoteAddr(), false))
			mechanisms := security.ClientMechanisms(settings)
			if secure != nil && len(secure.Certificates) == 0 && settings.Token == "" {
				mechanisms = passwordsFirst(mechanisms)
			}
			if missing != nil { // do not fall back to a mechanism without a password, such as ANONYMOUS
				mechanisms = slices.DeleteFunc(mechanisms, func(m sasl.ClientMechanism) bool { return !security.TakesPassword(m.Name()) })
			}
			out := &transport.Outgoing{
				Router:     s.router,
				Options:    options,
				Mechanisms: mechanisms,
				TLS:        secure,
				User:       settings.Username,
				Limit:      defaultHandshakeTimeout,
				BeforeOpen: claim,
				Upgrade:    websocketUpgrade(e, t),
			}
			err = out.Serve(ctx, nc, id, cmp.Or(e.Str("virtualHost"), t.vhost, t.host), opened)
			if refusal, ok := errors.AsType[*amqp.Error](err); ok && missing != nil && refusal.Condition == amqp.ErrCondUnauthorizedAccess {
				err = &amqp.Error{Condition: refusal.Condition, Description: refusal.Description + ": " + missing.Error()}
			}
			if e.IsOfRoster() {
				return s.explainRefusedKey(err)
			}
			return err
		},
	}
	return c
}

// uplinkTargets returns the number of interior routers that an edge router's connectors know, from their settings or a failover list.
func (s *Server) uplinkTargets() (count int) {
	s.mu.Lock()
	connectors := slices.Collect(s.connectors.All())
	s.mu.Unlock()
	for _, c := range connectors {
		if c.uplink {
			c.mu.Lock()
			count += len(c.failover.targets)
			c.mu.Unlock()
		}
	}
	return count
}

// passwordsFirst moves the mechanisms that take a password to the front. Brokers offer EXTERNAL to a client without a certificate too,
// and then refuse it (CFG M11).
func passwordsFirst(mechanisms []sasl.ClientMechanism) []sasl.ClientMechanism {
	var first, rest []sasl.ClientMechanism
	for _, m := range mechanisms {
		if security.TakesPassword(m.Name()) {
			first = append(first, m)
		} else {
			rest = append(rest, m)
		}
	}
	return append(first, rest...)
}

// CreateConnector adds a connector and logs the warnings about its settings. In a running server it starts the connector and
// retries the listeners that are not bound yet. It always returns nil.
func (s *Server) CreateConnector(e *config.Entity) error {
	c := s.newConnector(e)
	for _, w := range connectorWarnings(s.mode(), e, s.profiles) {
		level, _ := logging.ParseLevel(w.Level)
		s.logf(w.Module, level, "%s (connector to %s)", w.Text, c.hostPort)
		if level >= logging.Warning {
			c.mistakes = append(c.mistakes, mistake("Connector "+c.name+": "+w.Text))
		}
	}
	s.logConfigured("Connector", e)
	s.mu.Lock()
	s.lastNumber++
	c.number = s.lastNumber
	s.connectors.Add(c.number, c.identity, c)
	running := s.running
	s.mu.Unlock()
	if running {
		s.startConnector(c)
		s.bindAll()
	}
	return nil
}

// startConnector runs c on a new goroutine, unless the server is not running or c is already started or deleted.
func (s *Server) startConnector(c *connector) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if current, _ := s.connectors.Named(c.identity); !s.running || c.cancel != nil || current != c {
		return // shutting down, already started, or deleted meanwhile
	}
	var ctx context.Context
	ctx, c.cancel = context.WithCancel(s.ctx)
	s.connecting.Go(func() { c.run(ctx) })
}

// DeleteConnector removes a connector and starts to close its connection, without waiting (CFG L7). It fails if there is no such
// connector.
func (s *Server) DeleteConnector(identity string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	c, ok := s.connectors.Named(identity)
	if !ok {
		return fmt.Errorf("no connector %s", identity)
	}
	if c.cancel != nil {
		c.cancel()
	}
	s.connectors.Remove(c.number)
	return nil
}

// ConnectorStatus returns the read-only attributes of a connector entity (CFG 3.3), or the zero value if there is no such
// connector.
func (s *Server) ConnectorStatus(identity string) management.ConnectorStatus {
	s.mu.Lock()
	c, ok := s.connectors.Named(identity)
	s.mu.Unlock()
	if !ok {
		return management.ConnectorStatus{}
	}
	return c.info()
}
