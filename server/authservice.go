package server

import (
	"context"
	"crypto/tls"
	"net"
	"strings"

	"qdrouter/config"
	"qdrouter/logging"
	"qdrouter/security"
	"qdrouter/transport"
)

// CreateAuthService registers an authentication service for listeners that are created later (CFG V1).
func (s *Server) CreateAuthService(e *config.Entity) {
	s.authServices.Store(e.Str("name"), e)
	s.logf(logging.ConnMgr, logging.Info, "Created SASL plugin config with name %s", e.Str("name"))
}

// DeleteAuthService unregisters an authentication service. Existing listeners continue to use it.
func (s *Server) DeleteAuthService(name string) { s.authServices.Delete(name) }

// authServiceTarget returns the address of an authentication service, from host and port or from the older authService attribute.
func authServiceTarget(e *config.Entity) target {
	t := target{host: e.Str("host"), port: e.Str("port")}
	if t.host == "" {
		t.host, t.port = e.Str("authService"), "amqp"
		if i := strings.LastIndexByte(t.host, ':'); i >= 0 {
			t.host, t.port = t.host[:i], t.host[i+1:]
		}
	}
	return t
}

// authService returns the service that authenticates the listener's clients, or nil if it has none.
func (s *Server) authService(l security.ListenerSettings) *transport.Service {
	known, ok := s.authServices.Load(l.SASLPlugin)
	if !ok {
		return nil
	}
	e := known.(*config.Entity)
	t := authServiceTarget(e)
	service := &transport.Service{
		Name:    t.hostPort(),
		Host:    t.host,
		Realm:   e.Str("realm"),
		Version: s.opts.Version,
		Dial:    func(ctx context.Context) (net.Conn, error) { return s.dial(ctx, "tcp", t) },
		Context: s.ctx,
	}
	if l.SASLMechanisms != "" {
		service.Mechanisms = strings.Fields(strings.ToUpper(l.SASLMechanisms))
	}
	if profile := s.profiles.resolver(e.Str("sslProfile")); profile != nil {
		service.TLS = func() (*tls.Config, error) { return profile().Client(t.host, false) } // verifies the chain but not the host name (CFG 6)
	}
	s.logf(logging.ConnMgr, logging.Info, "Using auth service %s from  SASL Plugin %s", service.Name, l.SASLPlugin)
	return service
}
