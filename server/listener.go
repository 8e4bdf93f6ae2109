package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"qdrouter/amqp/sasl"
	"qdrouter/config"
	"qdrouter/internal/base/safetext"
	"qdrouter/internal/problem"
	"qdrouter/logging"
	"qdrouter/management"
	"qdrouter/router"
	"qdrouter/security"
	"qdrouter/server/internal/handshakes"
	"qdrouter/transport"
)

const (
	// rebindInterval is how often a failed bind is retried. It is also retried whenever a listener or connector is created (CFG
	// L4). Open connections are checked against the revocation lists and the users at the same interval (SEC 2.10, 4.10).
	rebindInterval = 3 * time.Second

	// bindLogInterval is the minimum interval between log lines about a failed bind.
	bindLogInterval = time.Minute

	// acceptLogInterval is the minimum interval between log lines about a failed accept.
	acceptLogInterval = 10 * time.Second

	// acceptRetryDelay is the delay after a failed accept, which usually means that the process is out of file descriptors.
	acceptRetryDelay = 100 * time.Millisecond
)

var crowdedText = fmt.Sprintf("new connections wait, because the router has %d handshakes in progress", maxHandshakes)

// A listener holds the sockets and counters of one listener entity.
type listener struct {
	identity string
	number   uint64 // the key in Server.listeners
	name     string // configured, or derived from the address (CFG L2)
	host     string
	port     string
	family   string
	network  Network // nil = TCP
	http     bool
	routers  bool // has role inter-router
	// keepAlive enables TCP keepalive. It is set only if there is no AMQP idle timeout to detect dead peers, because it costs four
	// system calls per connection.
	keepAlive        bool
	cannotListen     func() string // why the listener must not listen; "" if it may
	configFault      func() string // why every connection, or every TLS connection, would fail; "" otherwise
	checkDescriptors func(net.Conn) error
	gate             *handshakeGate
	handshakes       handshakes.Listener // guarded by the gate
	unstarted        sync.WaitGroup      // counts the accepted connections that the gate has not started or dropped
	serve            func(net.Conn)
	closeSite        func()                                 // closes the HTTP site after the last accept; nil for AMQP
	noteRefusal      func(l *listener, from, reason string) // records a refused connection with the router
	noteLimit        func(l *listener, reason string)       // lists a failed accept
	logf             func(module string, level logging.Level, format string, args ...any)

	requiresLogin bool
	multiTenant   bool
	policyVhost   string

	mistakes []problem.Problem // in its settings

	mu        sync.Mutex // guards the fields below
	sockets   []net.Listener
	accepts   sync.WaitGroup // counts the accept goroutines, one per socket
	closed    bool
	bindLog   transport.Quiet // limits the log lines about a failed bind
	bindError string          // why the last bind failed; "" once bound
	lastError string          // why a connection was last refused or failed
	refusals  int64           // connections refused before their open
	failures  int64           // connections that ended with an error after their open
}

// newListener creates an unbound listener that serves AMQP or HTTP.
func (s *Server) newListener(e *config.Entity, p listenerPlan) *listener {
	identity, name := config.Identity(e, nil)
	p.options.MoreFailover = s.clusterFailoverList(name)
	in := &transport.Incoming{
		Router:      s.router,
		Options:     p.options,
		Offer:       func(peer *security.Peer) sasl.Offer { return s.sasl.Offer(p.settings, peer) },
		RequireAuth: p.settings.AuthenticatePeer,
		LoggedIn:    s.logins.add,
		OwnAccount:  s.ownAccountTest(e),
		Limit:       handshakeTimeout(e),
		Log:         routerLog{s.logs},

		RequireTLS:        p.settings.RequireSSL,
		RequireEncryption: p.settings.RequireEncryption || p.settings.RequireSSL,
		ImpliedAuth:       p.settings.LoginIsImplied,
		ImpliedTLS:        !e.IsGiven("requireSsl"),
	}
	if e.Str("role") == "broker" {
		in.Instead = s.brokerHandler(e.Str("broker"))
	}
	if p.settings.SASLPlugin != "" {
		in.Service = s.authService(p.settings)
	}
	if p.settings.TokenIssuer != "" {
		in.Tokens = s.issuers.verifier(p.settings.TokenIssuer)
	}
	l := &listener{
		identity:         identity,
		name:             name,
		host:             e.Str("host"),
		port:             e.Str("port"),
		family:           e.Str("socketAddressFamily"),
		network:          s.opts.Network,
		http:             p.settings.HTTP,
		routers:          p.options.Role == router.RoleInterRouter,
		requiresLogin:    p.settings.AuthenticatePeer,
		multiTenant:      p.options.MultiTenant,
		policyVhost:      p.options.PolicyVhost,
		keepAlive:        p.options.IdleTimeout == 0,
		cannotListen:     func() string { return listenerCannotListen(p.settings, s.sasl) },
		checkDescriptors: s.checkDescriptors,
		noteRefusal:      s.recordRefusal,
		noteLimit:        s.noteConnectionLimit,
		logf:             s.logf,
		gate:             s.gate,
		handshakes:       handshakes.Listener{Timeout: in.Limit},
	}
	if p.profile != nil {
		in.TLS = func() (*tls.Config, error) { return p.settings.TLS(p.profile()) }
		in.User = func(c *x509.Certificate) (string, rune) { return p.profile().User(c) }
		in.Secured = func(nc net.Conn, state tls.ConnectionState) { s.certified.add(nc, state, p.profile) }
		if e.Has("cluster") {
			in.TLS, in.User = s.membersOnlyTLS(e.Str("cluster"), p.profile), memberUser(p.profile)
		}
		if e.IsOfRoster() {
			s.admitOnlySites(in, p.profile)
		}
	}
	l.configFault = func() string {
		why := listenerRefusal(p.settings, s.sasl)
		if why == "" && in.TLS != nil {
			if _, err := in.TLS(); err != nil {
				why = err.Error()
			}
		}
		if why == "" && in.Tokens != nil {
			why = s.issuers.fault(p.settings.TokenIssuer)
		}
		return why
	}
	serve := func(nc net.Conn, slot *connSlot) { s.serveAMQP(l, in, nc, slot) }
	if l.http {
		site, end := s.newSite(e, p, in)
		serve, l.closeSite = func(nc net.Conn, slot *connSlot) { s.serveHTTP(l, in, site, nc, slot) }, end
	}
	l.serve = s.acceptor(e, l, in, serve)
	return l
}

func (l *listener) hostPort() string { return l.host + ":" + l.port }

// bind opens the sockets and starts accepting, unless the listener is already bound or is closed.
func (l *listener) bind(ctx context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed || l.sockets != nil {
		return nil
	}
	sockets, err := l.openSockets(ctx)
	if err != nil {
		l.bindError = systemErrorText(err)
		if _, ok := l.bindLog.Speak(time.Now(), bindLogInterval); ok {
			l.logf(logging.Server, logging.Error, "Listener error on %s: %s - listen on %s (proton:io)", l.hostPort(), systemErrorText(err), l.hostPort())
		}
		return err
	}
	l.sockets, l.bindError = sockets, ""
	l.logf(logging.Server, logging.Notice, "%s", l.listeningLogLine())
	for _, ln := range sockets {
		l.accepts.Go(func() { l.acceptLoop(ctx, ln) })
	}
	return nil
}

// openSockets binds the listener's address. It fails without binding if cannotListen gives a reason, as when none of the required
// SASL mechanisms is supported (CFG M10, SEC 4.5).
func (l *listener) openSockets(ctx context.Context) ([]net.Listener, error) {
	if why := l.cannotListen(); why != "" {
		return nil, errors.New(why)
	}
	if l.network != nil {
		socket, err := l.network.Listen(l.hostPort())
		if err != nil {
			return nil, err
		}
		return []net.Listener{socket}, nil
	}
	return listenAll(ctx, l.host, l.port, l.family, l.keepAlive)
}

// listeningLogLine returns the log line that scripts wait for (CFG L1, L2, H1).
func (l *listener) listeningLogLine() string {
	where := l.hostPort()
	if l.port == "0" {
		where = formatAddr(l.sockets[0].Addr())
	}
	switch {
	case l.http:
		return fmt.Sprintf("Listening for HTTP on %s (%s)", where, l.name)
	case l.port == "0":
		return fmt.Sprintf("Listening on %s (%s)", where, l.name)
	default:
		return "Listening on " + where
	}
}

// acceptLoop accepts connections until the socket is closed.
func (l *listener) acceptLoop(ctx context.Context, ln net.Listener) {
	var trouble transport.Quiet
	report := func(err error) {
		if more, ok := trouble.Speak(time.Now(), acceptLogInterval); ok {
			l.logf(logging.Server, logging.Error, "Listener error on %s: %s%s", l.hostPort(), systemErrorText(err), more)
		}
	}
	for {
		nc, err := ln.Accept()
		switch {
		case err == nil:
			l.logf(logging.Server, logging.Trace, "Accepting connection on %s", l.hostPort())
			if err := l.checkDescriptors(nc); err != nil {
				nc.Close()
				l.countRefusal(formatAddr(nc.RemoteAddr()), err.Error())
				report(err)
			} else {
				l.serve(nc)
			}
		case errors.Is(err, net.ErrClosed):
			l.logf(logging.Server, logging.Trace, "Listener closed on %s", l.hostPort())
			return
		default:
			report(err)
			l.noteLimit(l, systemErrorText(err))
			select {
			case <-ctx.Done():
			case <-time.After(acceptRetryDelay):
			}
		}
	}
}

// countRefusal counts and records a connection that was refused before its handshake.
func (l *listener) countRefusal(from, why string) {
	l.noteRefusal(l, from, why)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.refusals++
	l.lastError = safetext.Redact(why)
}

// countFailure counts a refused or failed connection. It does nothing if f is nil.
func (l *listener) countFailure(f *router.Failure) {
	if f == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if f.What == router.ConnectionRefused {
		l.refusals++
	} else {
		l.failures++
	}
	l.lastError = safetext.Redact(f.Reason)
}

// info returns the read-only attributes of the listener entity.
func (l *listener) info() management.ListenerStatus {
	l.mu.Lock()
	defer l.mu.Unlock()
	// A configuration error is reported even before a client has run into it.
	return management.ListenerStatus{LastError: cmp.Or(l.bindError, l.configFault(), l.lastError), Refused: l.refusals, Failed: l.failures,
		RequiresLogin: l.requiresLogin}
}

// detectProblems raises why the listener takes no connections.
func (l *listener) detectProblems(router string, raise problem.Raise) {
	for _, p := range l.mistakes {
		raise(p)
	}
	if why := l.fault(); why != "" {
		raise(problem.ListenerDown.New(problem.Critical, l.name, "Listener %s of router %s (%s): %s", l.name, router, l.hostPort(), why))
	}
	if l.gate.crowded(&l.handshakes) {
		raise(problem.HandshakeLimit.New(problem.Warning, l.name, "Listener %s of router %s (%s): %s", l.name, router, l.hostPort(), crowdedText))
	}
}

// fault returns why the listener does not listen or refuses everybody, or "".
func (l *listener) fault() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return cmp.Or(l.bindError, l.configFault())
}

// addr returns the address of the first socket, or nil if the listener is not bound.
func (l *listener) addr() net.Addr {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.sockets) == 0 {
		return nil
	}
	return l.sockets[0].Addr()
}

// close closes the sockets and the parked connections, and waits for the accept goroutines.
// Established connections stay open (CFG L7).
func (l *listener) close() {
	l.mu.Lock()
	l.closed = true
	sockets := l.sockets
	l.sockets = nil
	l.mu.Unlock()
	for _, ln := range sockets {
		ln.Close()
	}
	l.accepts.Wait()
	l.gate.dropParked(&l.handshakes)
	l.unstarted.Wait()
	if l.closeSite != nil {
		l.closeSite()
	}
	if l.http && sockets != nil {
		l.logf(logging.Server, logging.Notice, "Stopped listening for HTTP on %s", l.hostPort())
	}
}

// Addr returns the bound address of the listener with the given name or identity, or nil if it is not listening.
func (s *Server) Addr(name string) net.Addr {
	s.mu.Lock()
	defer s.mu.Unlock()
	for l := range s.listeners.All() {
		if l.name == name || l.identity == name {
			return l.addr()
		}
	}
	return nil
}

// bindAll retries every listener that is not bound yet (CFG L4).
func (s *Server) bindAll() {
	s.mu.Lock()
	listeners := slices.Collect(s.listeners.All())
	s.mu.Unlock()
	for _, l := range listeners {
		_ = l.bind(s.ctx) // bind logs the error
	}
}

// CreateListener adds a listener, and binds it if the server is running. A failure to bind is logged, not returned (CFG L7).
func (s *Server) CreateListener(e *config.Entity) error {
	if s.drain.started.Load() {
		return errDraining
	}
	if why := brokerListenerFault(e); why != "" {
		return errors.New(why)
	}
	p, err := planListener(e, s.sasl, s.nextSASL.Load(), s.profiles)
	if err != nil {
		return err
	}
	s.applyTerms(e, &p)
	l := s.newListener(e, p)
	s.logConfigured("Listener", e)
	if why := listenerRefusal(p.settings, s.sasl); why != "" && l.cannotListen() == "" {
		s.logf(logging.ConnMgr, logging.Error, "Listener %s refuses every connection: %s", l.name, why)
	}
	for _, w := range p.warnings {
		s.logf(logging.ConnMgr, logging.Warning, "Listener %s: %s", l.name, w)
		l.mistakes = append(l.mistakes, mistake("Listener "+l.name+": "+w))
	}
	s.mu.Lock()
	s.lastNumber++
	l.number = s.lastNumber
	s.listeners.Add(l.number, l.identity, l)
	running := s.running
	s.mu.Unlock()
	if running {
		s.bindAll()
	}
	return nil
}

// DeleteListener closes a listener's sockets. Its established connections stay open (CFG L7).
func (s *Server) DeleteListener(identity string) error {
	s.mu.Lock()
	l, ok := s.listeners.Named(identity)
	if ok {
		s.listeners.Remove(l.number)
	}
	s.mu.Unlock()
	if !ok {
		return fmt.Errorf("no listener %s", identity)
	}
	s.terms.remove(identity)
	l.close()
	return nil
}

// ListenerStatus returns the read-only attributes of a listener entity.
func (s *Server) ListenerStatus(identity string) management.ListenerStatus {
	s.mu.Lock()
	l, ok := s.listeners.Named(identity)
	s.mu.Unlock()
	if !ok {
		return management.ListenerStatus{}
	}
	return l.info()
}
