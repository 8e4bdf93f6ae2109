package security

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"time"

	"qdrouter/internal/files/safefile"
	"qdrouter/security/certs"
	"qdrouter/security/internal/crl"
	"qdrouter/security/routerkey"
)

// This file decides which certificates a profile has stopped trusting: by its crlFile (SEC 2.9), or by a change of its CAs.

// loadRevocations reads the revocation lists. The caller holds p.mu, and has loaded the CAs.
func (p *Profile) loadRevocations(file string) (crl.Set, error) {
	if !p.cas.ok {
		return crl.Set{}, errors.New("a crlFile needs a valid caCertFile with the CAs that sign its lists")
	}
	data, err := safefile.Read(file, safefile.Small)
	if err != nil {
		return crl.Set{}, err
	}
	lists, err := p.revocations.value.Update(data, p.cas.value)
	if err != nil {
		return crl.Set{}, fmt.Errorf("%s: %w", file, err)
	}
	return lists, nil
}

// revocationError wraps the error of loading the revocation lists.
func (p *Profile) revocationError() error {
	return &SetupError{partRevocation, "crlFile", p.revocations.err}
}

// lacksRevocations reports whether the profile has a crlFile that has never been valid. It then
// accepts no peer's certificate. The caller holds p.mu.
func (p *Profile) lacksRevocations() bool { return p.revocations.build != nil && !p.revocations.ok }

// revocationFaults returns the fault of the crlFile, if it has one. The caller holds p.mu.
func (p *Profile) revocationFaults(now time.Time) []Fault {
	reasons := p.revocations.value.Outdated(now)
	switch {
	case p.lacksRevocations():
		reasons = []string{p.revocationError().Error(), "every peer's certificate is refused"}
	case p.revocations.err != nil:
		reasons = append([]string{p.revocationError().Error(), "the last valid lists stay in force"}, reasons...)
	}
	if len(reasons) == 0 {
		return nil
	}
	return []Fault{{"crlFile", strings.Join(reasons, "; ")}}
}

// RevocationCheck rereads the profile's files, and returns a function that fails for the
// certificates of a revoked peer. The function keeps the lists of this moment.
func (p *Profile) RevocationCheck() func(presented []*x509.Certificate) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.revocations.build != nil || p.HasKey() {
		_ = p.refresh(false) // Faults reports the error
	}
	if p.HasKey() {
		own := p.ownKey()
		return func(presented []*x509.Certificate) error {
			return p.acceptKey(routerkey.Fingerprint(presented[0]), own)
		}
	}
	lists := p.revocations.value
	return func(presented []*x509.Certificate) error {
		if c := lists.Revoked(presented); c != nil {
			return fmt.Errorf("the certificate of %.200s, with the serial number %X, is revoked", certs.Shown(c), c.SerialNumber)
		}
		return nil
	}
}

// refuseRevoked is a tls.Config.VerifyConnection. It reads the lists during the handshake, because
// a peer may delay that, and a caller may keep the configuration.
func (p *Profile) refuseRevoked(s tls.ConnectionState) error {
	return p.RevocationCheck()(s.PeerCertificates)
}

// TrustCheck rereads the profile's files, and returns a function that fails for the certificates of a
// peer whose CA has left caCertFile. verified is the time of the peer's handshake, so a certificate
// that has only expired since then passes. Every peer passes if the profile has no usable CA (SEC 2.11).
func (p *Profile) TrustCheck() func(presented []*x509.Certificate, verified time.Time) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	_ = p.refresh(false) // Faults reports the error
	roots, isUsable := p.authorities(), len(p.cas.value) > 0
	return func(presented []*x509.Certificate, verified time.Time) error {
		// A CA's renewed certificate may not have been valid yet at the handshake.
		if !isUsable || certs.VerifyChain(presented, roots, verified) == nil || certs.VerifyChain(presented, roots, time.Now()) == nil {
			return nil
		}
		return fmt.Errorf("the CA of %.200s is no longer in the sslProfile's caCertFile", certs.Shown(presented[0]))
	}
}
