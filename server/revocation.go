package server

import (
	"crypto/tls"
	"crypto/x509"
	"maps"
	"net"
	"sync"
	"time"

	"qdrouter/logging"
	"qdrouter/router"
	"qdrouter/security"
)

// This file closes the open connections of peers whose credentials have been withdrawn: a revoked
// certificate, a removed CA, or a removed password or account (SEC 2.10, 2.11, 4.10).

// certifiedPeers holds the open connections whose peers have presented a certificate, by their
// sockets. It has them even without a crlFile, because a profile may get one later.
type certifiedPeers struct {
	mu       sync.Mutex
	bySocket map[net.Conn]certifiedPeer
}

type certifiedPeer struct {
	profile  func() *security.Profile
	chain    []*x509.Certificate
	since    time.Time    // of the handshake
	isListed func() error // of a site, returns an error once its login has left the roster; otherwise nil
}

// watch returns a copy of the settings for the handshake on nc that also adds the peer, once it is
// verified. The caller must call forget when the connection has ended.
func (ps *certifiedPeers) watch(nc net.Conn, settings *tls.Config, profile func() *security.Profile) *tls.Config {
	return withVerification(settings, func(s tls.ConnectionState) error {
		ps.add(nc, s, profile)
		return nil
	})
}

// add notes the peer of a handshake on nc, if it has a certificate. The caller must call forget when
// the connection has ended.
func (ps *certifiedPeers) add(nc net.Conn, s tls.ConnectionState, profile func() *security.Profile) {
	ps.addListed(nc, s, profile, nil)
}

// addListed is add with a further check for the peer.
func (ps *certifiedPeers) addListed(nc net.Conn, s tls.ConnectionState, profile func() *security.Profile, isListed func() error) {
	if len(s.PeerCertificates) == 0 {
		return
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if ps.bySocket == nil {
		ps.bySocket = map[net.Conn]certifiedPeer{}
	}
	ps.bySocket[nc] = certifiedPeer{profile, s.PeerCertificates, time.Now(), isListed}
}

func (ps *certifiedPeers) forget(nc net.Conn) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	delete(ps.bySocket, nc)
}

func (ps *certifiedPeers) all() map[net.Conn]certifiedPeer {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return maps.Clone(ps.bySocket)
}

// passwordLogins holds the open connections whose peers have logged in with a password.
type passwordLogins struct {
	mu     sync.Mutex
	open   map[*security.Login]net.Conn
	failed map[*security.Login]bool // at the last check
}

// add implements transport.Incoming.LoggedIn.
func (ls *passwordLogins) add(nc net.Conn, login *security.Login) (ended func()) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.open == nil {
		ls.open = map[*security.Login]net.Conn{}
	}
	ls.open[login] = nc
	return func() { ls.forget(login) }
}

func (ls *passwordLogins) forget(login *security.Login) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	delete(ls.open, login)
}

// takeForCheck returns the open logins, and those that have failed the last check.
func (ls *passwordLogins) takeForCheck() (open map[*security.Login]net.Conn, failed map[*security.Login]bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	failed, ls.failed = ls.failed, map[*security.Login]bool{}
	return maps.Clone(ls.open), failed
}

func (ls *passwordLogins) noteFailed(login *security.Login) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.failed[login] = true
}

// closeRevoked cuts the connections whose certificate is revoked, or whose key, password or account is gone.
func (s *Server) closeRevoked() {
	s.closeRevokedCertificates()
	s.closeWithdrawnLogins()
}

// closeRevokedCertificates cuts the connections whose certificate is revoked, or whose login has left the roster.
func (s *Server) closeRevokedCertificates() {
	s.closeCertified(func(p *security.Profile) func(certifiedPeer) error {
		check := p.RevocationCheck()
		return func(peer certifiedPeer) error {
			if err := check(peer.chain); err != nil || peer.isListed == nil {
				return err
			}
			return peer.isListed()
		}
	})
}

// closeDistrusted cuts the connections whose CA has left the profile. Only a reload calls it, so that
// renewed files can arrive in any order.
func (s *Server) closeDistrusted() {
	s.closeCertified(func(p *security.Profile) func(certifiedPeer) error {
		check := p.TrustCheck()
		return func(peer certifiedPeer) error { return check(peer.chain, peer.since) }
	})
}

// closeCertified cuts the connections that fail their profile's check. It calls newCheck once for each profile.
func (s *Server) closeCertified(newCheck func(*security.Profile) func(certifiedPeer) error) {
	checks := map[*security.Profile]func(certifiedPeer) error{}
	for nc, peer := range s.certified.all() {
		profile := peer.profile()
		if checks[profile] == nil {
			checks[profile] = newCheck(profile)
		}
		if err := checks[profile](peer); err != nil {
			s.reportCut(nc, "", err)
			s.certified.forget(nc)
			abortConn(nc)
		}
	}
}

// closeWithdrawnLogins cuts the connections whose login fails its second check in a row. The first may
// have seen a file that a script is rebuilding.
func (s *Server) closeWithdrawnLogins() {
	open, before := s.logins.takeForCheck()
	if len(open) == 0 {
		return
	}
	check := s.sasl.LoginCheck()
	for login, nc := range open {
		switch err := check(login); {
		case err == nil:
		case !before[login]:
			s.logins.noteFailed(login)
		default:
			s.reportCut(nc, login.User, err)
			s.logins.forget(login)
			s.serving.Go(func() { abortConn(nc) }) // closing a WebSocket waits for its peer
		}
	}
}

// reportCut logs and records why a connection is cut. The peer gets no close frame, which it could leave unanswered.
func (s *Server) reportCut(nc net.Conn, user string, reason error) {
	host := formatAddr(nc.RemoteAddr())
	s.logf(logging.Server, logging.Warning, "Closing the connection with %s: %v", host, reason)
	s.router.NoteFailure(router.Failure{What: router.ConnectionFailed, Reason: reason.Error(), Host: host, User: user})
}

// A certifiedSocket is a socket whose Close also removes its entry from peers. It is for connections
// whose end the server does not see otherwise.
type certifiedSocket struct {
	net.Conn
	peers *certifiedPeers
}

func (c *certifiedSocket) Close() error {
	err := c.Conn.Close()
	c.peers.forget(c)
	return err
}

// A certifiedListener accepts each connection as a certifiedSocket.
type certifiedListener struct {
	net.Listener
	peers *certifiedPeers
}

func (l certifiedListener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &certifiedSocket{nc, l.peers}, nil
}
