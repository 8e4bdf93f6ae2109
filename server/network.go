package server

import (
	"context"
	"net"
)

// A Network replaces TCP for a server's listeners, connectors and cluster members, so that a test can run many servers on a
// simulated network. Addresses have the form host:port.
type Network interface {
	Listen(address string) (net.Listener, error)
	Dial(ctx context.Context, address string) (net.Conn, error)
}

// tcpNetwork is the Network of the operating system.
type tcpNetwork struct{}

// Listen implements Network.
func (tcpNetwork) Listen(address string) (net.Listener, error) { return net.Listen("tcp", address) }

// Dial implements Network.
func (tcpNetwork) Dial(ctx context.Context, address string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", address)
}

// network returns the Network between cluster members. Listeners and connectors have more settings for TCP; see listenAll and dial.
func (s *Server) network() Network {
	if s.opts.Network != nil {
		return s.opts.Network
	}
	return tcpNetwork{}
}

// dial connects to t. tcp is the result of dialNetwork.
func (s *Server) dial(ctx context.Context, tcp string, t target) (net.Conn, error) {
	if s.opts.Network != nil {
		return s.opts.Network.Dial(ctx, t.hostPort())
	}
	return dial(ctx, tcp, t)
}
