package server

import (
	"log"
	"net"
	"strings"

	"qdrouter/config"
	"qdrouter/internal/bearer"
	"qdrouter/logging"
	"qdrouter/transport"
	"qdrouter/web"
)

// newSite creates the HTTP side of a listener, and a function that closes it.
func (s *Server) newSite(e *config.Entity, p listenerPlan, in *transport.Incoming) (site *web.Site, end func()) {
	o := web.Options{
		Monitor:      s.monitor,
		Healthz:      e.Bool("healthz"),
		Metrics:      e.Bool("metrics"),
		Root:         e.Str("httpRootDir"),
		NoWebsockets: p.websocketRefusal,
		Pages:        s.pageRule(e, p, in),
		Names:        nameRule(e, in.RequireAuth),
		RequireTLS:   p.settings.RequireSSL,
		ErrorLog:     log.New(httpErrorLog{s}, "", 0),
	}
	if in.TLS != nil {
		o.Secure = in.Secure
	}
	c := s.newConsole(&o.Pages, p.settings, in)
	if e.Bool("console") {
		o.Console = c
	}
	if e.Bool("multiTenant") || in.RequireAuth {
		o.Authorizer = c
	}
	if e.Str("tokenIssuer") != "" {
		o.ExtraHeaderBytes = bearer.MaxToken
	}
	site = web.New(o)
	return site, func() {
		c.Close() // first, or site.Close could wait for a request that is blocked in the console
		site.Close()
	}
}

// pageRule returns the settings of a listener that concern web pages.
func (s *Server) pageRule(e *config.Entity, p listenerPlan, in *transport.Incoming) web.PageRule {
	origins, _ := e.AllowedOrigins() // validated with the configuration
	passwords, tokens := s.sasl.Accepts(p.settings)
	return web.PageRule{Host: e.Str("host"), OnLoopback: e.OnLoopback(), ForRouters: e.IsForRouters(), Origins: origins,
		Secrets: (passwords || tokens || in.Service != nil) && !s.opts.Development} // which takes any password
}

// nameRule returns which clients of a listener get the metrics with names (WEB 2.8).
func nameRule(e *config.Entity, requiresLogin bool) web.NameRule {
	switch {
	case e.IsGiven("metrics") && !e.Bool("multiTenant"):
		return web.NamesForAll
	case e.IsForRouters():
		return web.NamesForNone
	case requiresLogin || e.Bool("multiTenant"):
		return web.NamesForUsers
	case e.OnLoopback():
		return web.NamesForOwnHost
	}
	return web.NamesForAll
}

// httpErrorLog passes the error log of net/http, which reports handler faults and aborted requests, to the router's log.
type httpErrorLog struct{ *Server }

func (l httpErrorLog) Write(line []byte) (int, error) {
	l.logf(logging.Server, logging.Warning, "HTTP: %s", strings.TrimSpace(string(line)))
	return len(line), nil
}

// serveHTTP passes an admitted connection to the site, and serves AMQP on it if it is upgraded to a
// WebSocket. The connection counts as handshaking until an AMQP open arrives.
func (s *Server) serveHTTP(l *listener, in *transport.Incoming, site *web.Site, nc net.Conn, p *connSlot) {
	s.serving.Add(1)
	end := func() {
		s.certified.forget(nc)
		p.release()
		s.serving.Done()
	}
	site.Take(nc, web.Client{
		Refused: func(err error) { l.countFailure(in.Refuse(nc, err)) },
		Websocket: func(ws net.Conn) {
			if s.drain.started.Load() && !l.routers {
				abortConn(nc) // the handshake then fails
			}
			s.logf(logging.Server, logging.Debug, "upgraded HTTP connection from %s to AMQPWS", numericAddr(nc.RemoteAddr()).Addr())
			go func() {
				defer end()
				l.countFailure(s.serveAfterHold(in, ws, p.opened))
			}()
		},
		Ended: end,
	})
}
