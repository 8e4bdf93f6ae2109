package server

import (
	"net"
	"time"

	"qdrouter/logging"
	"qdrouter/transport"
)

// An ownAccountListener accepts only the connections of root and of the router's own account. It
// protects a cluster without TLS (SEC 10.1).
type ownAccountListener struct {
	net.Listener
	logf  func(module string, level logging.Level, format string, args ...any)
	quiet transport.Quiet
}

// Accept implements net.Listener. It must not be called concurrently.
func (l *ownAccountListener) Accept() (net.Conn, error) {
	for {
		nc, err := l.Listener.Accept()
		if err != nil || transport.IsOwnAccount(nc) {
			return nc, err
		}
		nc.SetReadDeadline(time.Now().Add(time.Millisecond))
		n, _ := nc.Read(make([]byte, 1)) // a member's probe closes its socket at once, and sends nothing
		nc.Close()
		if n == 0 {
			continue
		}
		if more, ok := l.quiet.Speak(time.Now(), acceptLogInterval); ok {
			l.logf(logging.Server, logging.Warning, "Refused a connection from %s to the cluster's port %s: without an sslProfile in brokerCluster, "+
				"a member must run as root or as this router's account%s", formatAddr(nc.RemoteAddr()), formatAddr(l.Addr()), more)
		}
	}
}
