package server

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"qdrouter/broker/cluster"
	"qdrouter/security"
	"qdrouter/security/certs"
)

// configureMemberTLS sets o.Dial for the connections between the members of a cluster. If profile names an sslProfile, it also sets
// o.Authorize and wraps o.Listener in TLS. Otherwise the members are on loopback, and must have this router's account.
func (s *Server) configureMemberTLS(profile string, o *cluster.Options) {
	o.Dial = s.network().Dial
	if profile == "" {
		if s.opts.Network == nil {
			o.Listener = &ownAccountListener{Listener: o.Listener, logf: s.logf}
		}
		return
	}
	t := memberTLS{profile: s.profiles.resolver(profile), network: s.network(), peers: &s.certified}
	o.Dial, o.Authorize = t.dial, t.authorize
	o.Listener = tls.NewListener(certifiedListener{o.Listener, t.peers}, &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		settings, err := t.profile().Server(true)
		return t.peers.watch(hello.Conn, settings, t.profile), err
	}})
}

// memberTLS applies one rule in both directions: a member's certificate is signed by a CA of the profile, and is valid for the host
// in the member's address.
type memberTLS struct {
	profile func() *security.Profile
	network Network
	peers   *certifiedPeers
}

// dial connects to a member. The caller performs the handshake.
func (t memberTLS) dial(ctx context.Context, address string) (net.Conn, error) {
	host, _, _ := net.SplitHostPort(address)
	settings, err := memberClientTLS(t.profile(), host)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", cluster.ErrTLS, err)
	}
	c, err := t.network.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	c = &certifiedSocket{c, t.peers}
	return tls.Client(c, t.peers.watch(c, settings, t.profile)), nil
}

// memberClientTLS returns the settings for a connection to the member at host.
func memberClientTLS(profile *security.Profile, host string) (*tls.Config, error) {
	if _, err := profile.Server(true); err != nil { // a member needs a certificate, and must not trust the system's CAs
		return nil, err
	}
	return profile.Client(host, true)
}

// authorize checks that the caller on an accepted connection is the member at an address.
func (t memberTLS) authorize(ctx context.Context, c net.Conn, address string) error {
	return t.checkCaller(ctx, c.(*tls.Conn).ConnectionState().PeerCertificates[0], address)
}

// checkCaller checks that a certificate, whose chain is already verified, belongs to the member at an address. For a client-only
// certificate it connects to that address, for up to a second, to compare certificates.
func (t memberTLS) checkCaller(ctx context.Context, caller *x509.Certificate, address string) error {
	if t.profile().HasKey() { // the handshake has admitted only a hub
		return nil
	}
	host, _, _ := net.SplitHostPort(address)
	if err := certs.VerifyHost(caller, host); err != nil {
		return err
	}
	if usableByServers(caller) {
		return nil
	}
	// A client-only certificate probably belongs to an application on the member's host, but a member may use one too.
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	presented, err := t.certificateAt(ctx, address)
	if err != nil {
		return fmt.Errorf("the certificate is for client authentication only, and cannot be compared with that of the member at %s: %w", address, err)
	}
	if !presented.Equal(caller) {
		return errors.New("the certificate is for client authentication only, and is not the one that the member presents")
	}
	return nil
}

// certificateAt returns the certificate that the member at an address presents.
func (t memberTLS) certificateAt(ctx context.Context, address string) (*x509.Certificate, error) {
	c, err := t.dial(ctx, address)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	member := c.(*tls.Conn)
	if err := member.HandshakeContext(ctx); err != nil {
		return nil, err
	}
	return member.ConnectionState().PeerCertificates[0], nil
}

func usableByServers(c *x509.Certificate) bool {
	return len(c.ExtKeyUsage) == 0 || slices.Contains(c.ExtKeyUsage, x509.ExtKeyUsageServerAuth) || slices.Contains(c.ExtKeyUsage, x509.ExtKeyUsageAny)
}
