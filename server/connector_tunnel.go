package server

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"qdrouter/config"
	"qdrouter/internal/tunnel"
)

// authority returns the target as HTTP writes it.
func (t target) authority() string {
	if number, err := lookupPort(t.port); err == nil {
		t.port = strconv.Itoa(int(number))
	}
	return net.JoinHostPort(trimBrackets(t.host), t.port)
}

// dialFor connects to a target of the connector e, through its proxy if it has one (CFG L15d).
func (s *Server) dialFor(ctx context.Context, e *config.Entity, t target) (_ net.Conn, err error) {
	network := dialNetwork(e.Str("protocolFamily"))
	host, port, ok := e.Proxy()
	if !ok {
		return s.dial(ctx, network, t)
	}
	proxy := target{host: host, port: port}
	defer func() {
		if err != nil {
			err = fmt.Errorf("proxy %s: %w", proxy.authority(), err)
		}
	}()
	password, _, err := e.ProxyPassword()
	if err != nil {
		return nil, err
	}
	nc, err := s.dial(ctx, network, proxy)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { nc.Close() })
	defer stop()
	nc.SetDeadline(time.Now().Add(defaultHandshakeTimeout))
	if err := tunnel.Connect(nc, t.authority(), e.Str("proxyUsername"), password); err != nil {
		nc.Close()
		return nil, err
	}
	nc.SetDeadline(time.Time{})
	return nc, nil
}

// websocketUpgrade returns transport.Outgoing.Upgrade for a target of the connector e (CFG L15c).
func websocketUpgrade(e *config.Entity, t target) func(net.Conn) (net.Conn, error) {
	path, usualPort := e.Str("websocketPath"), ":80"
	if path == "" {
		return nil
	}
	if e.Str("sslProfile") != "" {
		usualPort = ":443"
	}
	return func(nc net.Conn) (net.Conn, error) {
		return tunnel.Upgrade(nc, strings.TrimSuffix(t.authority(), usualPort), path)
	}
}
