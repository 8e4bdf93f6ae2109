package server

import (
	"fmt"
	"net"

	"qdrouter/logging"
	"qdrouter/router"
	"qdrouter/transport"
)

// recordRefusal records a connection that a listener refused before its handshake.
func (s *Server) recordRefusal(l *listener, from, reason string) {
	s.router.NoteFailure(router.Failure{What: router.ConnectionRefused, Reason: reason, Where: l.hostPort(), Host: from})
}

// serveAMQP runs an accepted connection on a new goroutine, or closes it if the connection limit is reached.
func (s *Server) serveAMQP(l *listener, in *transport.Incoming, nc net.Conn) {
	p := s.admit(l, nc)
	if p == nil {
		return
	}
	s.serving.Go(func() {
		defer p.release()
		l.countFailure(in.Serve(nc, p.opened))
	})
}

// admit counts an accepted connection against maxConnections, and returns the slot that the caller must release. At the limit it
// closes the connection, records and logs the refusal, and returns nil.
func (s *Server) admit(l *listener, nc net.Conn) *connSlot {
	p, n := s.limiter.acquire(func() { abortConn(nc) })
	if p == nil { // nothing is sent to the peer (CFG P3)
		nc.Close()
		l.countRefusal(formatAddr(nc.RemoteAddr()), fmt.Sprintf("maxConnections reached: %d connections", n))
		s.logf(logging.Policy, logging.Info, "DENY Connection '%s' based on global connection count. nConnections= %d",
			numericAddr(nc.RemoteAddr()).Addr(), n)
	}
	return p
}

// abortConn shuts down both directions of a TCP connection, because Close would wait for its reader. It closes any other kind of
// connection.
func abortConn(nc net.Conn) {
	if tcp, ok := nc.(*net.TCPConn); ok {
		tcp.CloseRead()
		tcp.CloseWrite()
		return
	}
	nc.Close()
}
