package security

import (
	"crypto/tls"

	"qdrouter/security/routerkey"
)

// This file has the profiles of a fleet's routers, which know each other by their keys (SEC 13).

// A KeyCheck returns an error unless a peer may connect. It gets the fingerprints of the peer's key and of the router's own.
type KeyCheck func(peer, own string) error

// NewKeyProfile returns a profile that presents the key in a file, and accepts the peers that pass a check.
// It allows only TLS 1.3, and has no CA.
func NewKeyProfile(keyFile string, accept KeyCheck) *Profile {
	p := &Profile{versions: []uint16{tls.VersionTLS13}, acceptKey: accept}
	p.keyPair.files = []string{keyFile}
	p.keyPair.build = func() (tls.Certificate, error) { return routerkey.Load(keyFile) }
	return p
}

// HasKey reports whether the profile is a result of [NewKeyProfile].
func (p *Profile) HasKey() bool { return p.acceptKey != nil }

// keyConfig returns the settings of a key profile for either end. The caller holds p.mu.
func (p *Profile) keyConfig() *tls.Config {
	config := p.baseConfig(p.versions)
	// TLS proves that the peer has its key, and VerifyConnection replaces the check of a chain.
	config.ClientAuth, config.InsecureSkipVerify, config.VerifyConnection = tls.RequireAnyClientCert, true, p.refuseRevoked
	return config
}

// OwnKey rereads the file of a key profile, and returns the fingerprint of its key. It returns "" if the profile has no key.
func (p *Profile) OwnKey() string {
	if !p.HasKey() {
		return ""
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	_ = p.refresh(false) // Faults reports the error
	return p.ownKey()
}

// ownKey is OwnKey for a caller that holds p.mu, and reads no file.
func (p *Profile) ownKey() string {
	if !p.keyPair.ok {
		return ""
	}
	return routerkey.Fingerprint(p.keyPair.value.Leaf)
}
