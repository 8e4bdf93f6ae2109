package server

import (
	"net"

	"qdrouter/config"
	"qdrouter/router"
	"qdrouter/transport"
)

// This file gives a listener's connections the rights that its section grants (SEC 10).

func listenerGrants(e *config.Entity) router.ListenerGrants {
	return router.ListenerGrants{Managers: e.Managers(), Anonymous: e.InvitesAnonymous(), UserIDProxy: e.Bool("allowUserIdProxy")}
}

// ownAccountTest returns the function with which a listener recognizes root and the router's own
// account, or nil if it must not.
func (s *Server) ownAccountTest(e *config.Entity) func(net.Conn) bool {
	switch {
	case !e.TrustsOwnAccount():
		return nil
	case s.opts.Network != nil: // its peers are in this process
		return func(nc net.Conn) bool { return numericAddr(nc.RemoteAddr()).Addr().IsLoopback() }
	}
	return transport.IsOwnAccount
}
